#include "log/meta/node_meta.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

/*   0  8 magic QUIPUNM1       8  4 version         12  4 length 512
 *  16  8 node id             24 16 cluster id      40 16 disk id
 * since version 2, zero before:
 *  56  4 flags, 1: joined    60  4 feature level   64  8 history epoch
 *  72  8 founders            80  4 shards
 * 504  8 XXH3-64 over 0..503 */

#define JOINED 1u

static const struct seal form = { "QUIPUNM1", "node.meta file", NODEMETA_VERSION };

void nodemeta_encode(const struct nodemeta *m, uint8_t out[NODEMETA_SIZE])
{
	uint32_t version = m->version ? m->version : NODEMETA_VERSION;

	seal_begin(&form, version, out, NODEMETA_SIZE);
	put_u64(out + 16, m->node_id);
	memcpy(out + 24, m->cluster_id, 16);
	memcpy(out + 40, m->disk_id, 16);
	if (version >= 2) {
		put_u32(out + 56, m->joined ? JOINED : 0);
		put_u32(out + 60, m->feature_level);
		put_u64(out + 64, m->history_epoch);
		put_u64(out + 72, m->founders);
		put_u32(out + 80, m->shards);
	}
	seal_end(out, NODEMETA_SIZE);
}

int nodemeta_decode(struct nodemeta *m, const uint8_t *p, size_t n, struct err *e)
{
	int rv = seal_check(&form, p, n, NODEMETA_SIZE, e);

	if (rv)
		return rv;
	memset(m, 0, sizeof *m);
	m->version = get_u32(p + 8);
	m->node_id = get_u64(p + 16);
	memcpy(m->cluster_id, p + 24, 16);
	memcpy(m->disk_id, p + 40, 16);
	if (m->version < 2)
		return 0;
	if (get_u32(p + 56) & ~JOINED)
		return err_set(e, ERR_FORMAT, "unknown flags %x", get_u32(p + 56));
	m->joined = get_u32(p + 56) & JOINED;
	m->feature_level = get_u32(p + 60);
	m->history_epoch = get_u64(p + 64);
	m->founders = get_u64(p + 72);
	m->shards = get_u32(p + 80);
	return 0;
}

static int look(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct nodemeta m;

	*seq = 0; /* the first is the newer one */
	return nodemeta_decode(&m, p, n, e);
}

const struct twin_kind nodemeta_twin = { { "node.meta", "node.meta.2" }, NODEMETA_SIZE, look };

static void see_name(void *arg, const char *name, bool is_dir)
{
	bool *data = arg;

	if (is_dir && (!strcmp(name, "journal") || !strcmp(name, "shards")))
		*data = true;
}

int nodemeta_data(struct disk *disk, bool *data, struct err *e)
{
	*data = false;
	return disk->ops->list(disk, "", see_name, data, e);
}

int nodemeta_save(struct disk *disk, struct nodemeta *m, struct err *e)
{
	uint8_t bytes[NODEMETA_SIZE];

	m->version = NODEMETA_VERSION;
	nodemeta_encode(m, bytes);
	return twin_write(&nodemeta_twin, disk, bytes, e);
}

int nodemeta_read(struct disk *disk, struct nodemeta *m, struct err *e)
{
	struct twin t;
	int rv = twin_read(&t, &nodemeta_twin, disk, e);

	if (rv)
		return rv;
	if (t.best < 0)
		return t.status[0] == ERR_NOT_FOUND && t.status[1] == ERR_NOT_FOUND ?
			       err_set(e, ERR_NOT_FOUND, "there is no node.meta") :
			       err_set(e, ERR_DAMAGED, "no copy of node.meta is good");
	AZ(nodemeta_decode(m, twin_best(&t), NODEMETA_SIZE, e));
	return 0;
}

int nodemeta_open(struct disk *disk, struct nodemeta *m, struct rand *rand, bool *made,
		  struct err *e)
{
	struct nodemeta it;
	struct twin t;
	bool data;
	int rv;

	*made = false;
	rv = twin_read(&t, &nodemeta_twin, disk, e);
	if (rv)
		return rv;
	if (t.best < 0) {
		rv = nodemeta_data(disk, &data, e);
		if (rv)
			return rv;
		/* The second copy is written when the first is durable.  Without
		 * it and without data, the power went while this node was made. */
		if (data || t.status[1] != ERR_NOT_FOUND)
			return err_set(e, ERR_DAMAGED,
				       "node.meta is %s, but the folder is not "
				       "new; nothing was changed",
				       t.status[0] == ERR_NOT_FOUND ? "missing" : "damaged");
		rand_fill(rand, m->disk_id, sizeof m->disk_id);
		*made = true;
		return nodemeta_save(disk, m, e);
	}
	AZ(nodemeta_decode(&it, twin_best(&t), NODEMETA_SIZE, e));
	if (it.node_id != m->node_id)
		return err_set(e, ERR_CONFIG,
			       "the data is of node %" PRIu64
			       ", the configuration says node %" PRIu64,
			       it.node_id, m->node_id);
	if (memcmp(it.cluster_id, m->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "the data is of another cluster than the "
			       "configuration says");
	if (it.version < 2) {
		it.founders = m->founders;
		it.shards = m->shards;
	}
	*m = it;
	return twin_mend(&t, e);
}
