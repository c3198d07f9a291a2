/* Encoding of the node table, used for the `members` file and in peer messages.
 *
 *   offset  size  field
 *        0     8  magic "QUIPUMB1"
 *        8     4  format version
 *       12     4  total length
 *       16    16  cluster ID
 *       32     8  table epoch
 *       40     8  bootstrap nodes, one bit per node ID
 *       48     4  number of rows
 *       52     4  zero
 *       56        rows (node_row_encode()), in ascending order of node ID
 *    end-8     8  XXH3-64 of all preceding bytes */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/cluster/node_table.h"
#include "log/checked_header.h"

#include <stdlib.h>
#include <string.h>

#define HEADER_SIZE 56

static const struct checked_format file_format = { "QUIPUMB1", "members file", NODE_TABLE_VERSION };

void node_table_encode(struct buf *out, const struct node_table *table,
		       const uint8_t cluster_id[16])
{
	size_t start = out->len;
	uint32_t rows = 0;
	uint8_t *p;
	unsigned id;

	p = buf_extend(out, HEADER_SIZE);
	checked_header_init(&file_format, p, HEADER_SIZE);
	memcpy(p + 16, cluster_id, 16);
	put_u64(p + 32, table->epoch);
	put_u64(p + 40, table->bootstrap_nodes);
	for (id = 1; id < NODE_ID_LIMIT; id++) {
		if (table->rows[id].state == NODE_STATE_NONE)
			continue;
		node_row_encode(out, &table->rows[id]);
		rows++;
	}
	p = out->data + start;
	put_u32(p + 12, (uint32_t)(out->len - start + 8));
	put_u32(p + 48, rows);
	buf_u64(out, 0);
	checked_header_finish(out->data + start, (uint32_t)(out->len - start));
}

int node_table_decode(struct node_table *table, const uint8_t cluster_id[16], const uint8_t *p,
		      size_t n, struct err *e)
{
	struct cursor c;
	uint32_t rows;
	uint16_t last = 0;
	int rv;

	memset(table, 0, sizeof *table);
	rv = checked_header_verify(&file_format, p, n, n < HEADER_SIZE + 8 ? HEADER_SIZE + 8 : n,
				   e);
	if (rv)
		return rv;
	if (cluster_id && memcmp(p + 16, cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "cannot decode the node table: it belongs to another cluster");
	table->epoch = get_u64(p + 32);
	table->bootstrap_nodes = get_u64(p + 40);
	c = cursor_of(p + HEADER_SIZE, n - HEADER_SIZE - 8);
	for (rows = get_u32(p + 48); rows && !c.bad; rows--) {
		struct node_row m;

		if (node_row_decode(&m, &c) || m.id <= last) {
			c.bad = true;
			break;
		}
		last = m.id;
		table->rows[m.id] = m;
	}
	if (!cursor_done(&c) || !table->epoch) {
		memset(table, 0, sizeof *table);
		return err_set(e, ERR_FORMAT, "cannot decode the node table: a row is malformed");
	}
	return 0;
}

int node_table_load(struct node_table *table, struct disk *disk, const uint8_t cluster_id[16],
		    struct err *e)
{
	struct disk_file *f;
	uint8_t *p;
	size_t len;
	int rv;

	memset(table, 0, sizeof *table);
	rv = disk->ops->open(disk, "members", DISK_READ, &f, e);
	if (rv)
		return rv == ERR_NOT_FOUND ? 0 : rv;
	p = xmalloc(NODE_TABLE_FILE_MAX + 1);
	rv = disk->ops->pread(f, p, NODE_TABLE_FILE_MAX + 1, 0, &len, e);
	disk->ops->close(f);
	if (!rv)
		rv = node_table_decode(table, cluster_id, p, len, e);
	free(p);
	if (rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_CONFIG) {
		log_event(LOG_WARN, "node_table_corrupt", "reason=%s", log_quote(e->msg));
		return 0;
	}
	return rv ? err_wrap(e, "cannot load the node table from the file `members`") : 0;
}
