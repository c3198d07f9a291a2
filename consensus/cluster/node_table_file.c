/* Encoding of the node table, used for the `members` file and in peer messages.
 *
 *   offset  size  field
 *        0     8  magic "QUIPUMB1"
 *        8     4  format version
 *       12     4  total length
 *       16    16  cluster ID
 *       32        struct nodes_result (consensus/fsm/cmd.tbl)
 *    end-8     8  XXH3-64 of all preceding bytes */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/cluster/node_table.h"
#include "consensus/fsm/cmd.h"
#include "log/checked_header.h"

#include <stdlib.h>
#include <string.h>

#define HEADER_SIZE 32

static const struct checked_format file_format = { "QUIPUMB1", "members file", NODE_TABLE_VERSION };

void node_table_encode(struct buf *out, const struct node_table *table,
		       const uint8_t cluster_id[16])
{
	size_t start = out->len;
	struct buf rows = BUF_INIT, revoked = BUF_INIT, moves = BUF_INIT;
	uint8_t *p = buf_extend(out, HEADER_SIZE);

	checked_header_init(&file_format, p, HEADER_SIZE);
	memcpy(p + 16, cluster_id, 16);
	for (unsigned id = 1; id < NODE_ID_LIMIT; id++)
		if (table->rows[id].state != NODE_STATE_NONE)
			node_row_put(&rows, &table->rows[id]);
	for (unsigned i = 0; i < table->n_revoked; i++)
		revoked_cert_put(&revoked, &table->revoked[i]);
	for (unsigned shard = 0; shard < SHARDS_MAX; shard++)
		if (table->moves[shard].version)
			replica_move_put(&moves, &table->moves[shard]);
	nodes_result_put(out,
			 &(struct nodes_result){ table->epoch, table->bootstrap_nodes,
						 buf_bytes(&rows), buf_bytes(&revoked),
						 buf_bytes(&moves), table->original_replicas });
	buf_release(&moves);
	buf_release(&revoked);
	buf_release(&rows);
	put_u32(out->data + start + 12, (uint32_t)(out->len - start + 8));
	buf_u64(out, 0);
	checked_header_finish(out->data + start, (uint32_t)(out->len - start));
}

bool node_table_fill(struct node_table *table, const uint8_t *p, size_t n)
{
	struct nodes_result nodes;
	struct revoked_cert cert;
	struct replica_move move;
	struct node_row row;

	if (!nodes_result_get(&nodes, p, n))
		return false;
	table->epoch = nodes.epoch;
	table->bootstrap_nodes = nodes.bootstrap_nodes;
	table->original_replicas = nodes.original_replicas;
	for (uint16_t last = 0; node_row_next(&nodes.rows, &row); last = row.id) {
		if (row.id <= last || !row.state || !row.version || !node_row_valid(&row))
			return false;
		table->rows[row.id] = row;
	}
	while (revoked_cert_next(&nodes.revoked, &cert))
		table->revoked[table->n_revoked++] = cert;
	for (uint32_t next = 0; replica_move_next(&nodes.moves, &move); next = move.shard + 1u) {
		if (move.shard < next || !move.version || !move.from || !move.to)
			return false;
		table->moves[move.shard] = move;
	}
	return true;
}

int node_table_decode(struct node_table *table, const uint8_t cluster_id[16], const uint8_t *p,
		      size_t n, struct err *e)
{
	int rv;

	memset(table, 0, sizeof *table);
	rv = checked_header_verify(&file_format, p, n, n < HEADER_SIZE + 8 ? HEADER_SIZE + 8 : n,
				   e);
	if (rv)
		return rv;
	if (cluster_id && memcmp(p + 16, cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "cannot decode the node table: it belongs to another cluster");
	if (!node_table_fill(table, p + HEADER_SIZE, n - HEADER_SIZE - 8) || !table->epoch) {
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
