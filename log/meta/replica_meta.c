#include "log/meta/replica_meta.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

/*    0  8 magic QUIPURP1       8  4 version         12  4 length 4608
 *   16  8 generation          24 16 cluster id      40  8 node id
 *   64 16 each shard, 256: state u8, zero, damaged u32, life u64
 * 4600  8 XXH3-64 over 0..4599 */
#define SHARDS_AT 64u
#define ROW 16u
#define SUM_AT (REPLICAMETA_SIZE - 8)

_Static_assert(SHARDS_AT + JOURNAL_SHARDS_MAX * ROW <= SUM_AT, "all shards fit");

_Static_assert(REPLICAMETA_SIZE <= TWIN_SIZE_MAX, "twin.c reads it");

static const struct seal form = { "QUIPURP1", "replicas.meta file", REPLICAMETA_VERSION };

void replicameta_encode(const struct replicameta *m, uint8_t out[REPLICAMETA_SIZE])
{
	uint32_t i;

	seal_begin(&form, 1, out, REPLICAMETA_SIZE);
	put_u64(out + 16, m->generation);
	memcpy(out + 24, m->cluster_id, 16);
	put_u64(out + 40, m->node_id);
	for (i = 0; i < JOURNAL_SHARDS_MAX; i++) {
		out[SHARDS_AT + i * ROW] = (uint8_t)m->shard[i].state;
		/* An older program would open it, and let it vote. */
		if (m->shard[i].state == REPLICA_FORGOT)
			put_u32(out + 8, 2);
		put_u32(out + SHARDS_AT + i * ROW + 4, m->shard[i].damaged);
		put_u64(out + SHARDS_AT + i * ROW + 8, m->shard[i].life);
	}
	seal_end(out, REPLICAMETA_SIZE);
}

int replicameta_decode(struct replicameta *m, const uint8_t *p, size_t n, struct err *e)
{
	uint32_t i;
	int rv = seal_check(&form, p, n, REPLICAMETA_SIZE, e);

	memset(m, 0, sizeof *m);
	if (rv)
		return rv;
	m->generation = get_u64(p + 16);
	memcpy(m->cluster_id, p + 24, 16);
	m->node_id = get_u64(p + 40);
	if (!m->generation)
		return err_set(e, ERR_FORMAT, "generation 0");
	for (i = 0; i < JOURNAL_SHARDS_MAX; i++) {
		uint8_t state = p[SHARDS_AT + i * ROW];
		uint64_t life = get_u64(p + SHARDS_AT + i * ROW + 8);

		if (state > REPLICA_FORGOT || (state == REPLICA_FORGOT && get_u32(p + 8) < 2) ||
		    (state != REPLICA_FORGOT && (state == REPLICA_HERE) != (life != 0)))
			return err_set(e, ERR_FORMAT, "shard %u: state %u with life %016" PRIx64, i,
				       state, life);
		m->shard[i].state = (enum replica_state)state;
		m->shard[i].life = life;
		m->shard[i].damaged = get_u32(p + SHARDS_AT + i * ROW + 4);
	}
	return 0;
}

static int look(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct replicameta m;
	int rv = replicameta_decode(&m, p, n, e);

	*seq = m.generation;
	return rv;
}

const struct twin_kind replicameta_twin = { { "replicas.meta", "replicas.meta.2" },
					    REPLICAMETA_SIZE,
					    look };

int replicameta_save(struct disk *disk, const struct replicameta *m, struct err *e)
{
	uint8_t bytes[REPLICAMETA_SIZE];

	replicameta_encode(m, bytes);
	return twin_write(&replicameta_twin, disk, bytes, e);
}

int replicameta_open(struct disk *disk, struct replicameta *m, struct err *e)
{
	struct replicameta got;
	struct twin t;
	int rv = twin_read(&t, &replicameta_twin, disk, e);

	if (rv)
		return rv;
	if (t.best < 0) {
		/* The second copy is begun when the first is durable: without
		 * it the power went while the first was made, of which nobody
		 * was told. */
		if (t.status[1] != ERR_NOT_FOUND)
			return err_set(e, ERR_DAMAGED,
				       "no copy of replicas.meta is good; "
				       "nothing was changed");
		m->generation = 0;
		memset(m->shard, 0, sizeof m->shard);
		return 0;
	}
	AZ(replicameta_decode(&got, twin_best(&t), REPLICAMETA_SIZE, e));
	if (got.node_id != m->node_id || memcmp(got.cluster_id, m->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "replicas.meta is of node %" PRIu64 " or of another cluster",
			       got.node_id);
	*m = got;
	return twin_mend(&t, e);
}
