/* Reads and writes replicas.meta. Layout, as offset, size and field:
 *
 *      0  8 magic QUIPURP1       8  4 version         12  4 file size (4608)
 *     16  8 sequence number     24 16 cluster ID      40  8 node ID
 *     64 16 for each of 256 shards: state u8, 3 zeros, corrupt generation u32, replica ID u64
 *   4600  8 XXH3-64 of bytes 0..4599 */
#include "log/meta/replica_meta.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

#define SHARDS_AT 64u
#define ROW_SIZE 16u
#define CHECKSUM_AT (REPLICAMETA_SIZE - 8)

_Static_assert(SHARDS_AT + SHARDS_MAX * ROW_SIZE <= CHECKSUM_AT, "all shards must fit in the file");

_Static_assert(REPLICAMETA_SIZE <= MIRRORED_SIZE_MAX,
	       "the file must fit in a struct mirrored_file");

static const struct checked_format format = { "QUIPURP1", "replicas.meta file",
					      REPLICAMETA_VERSION };

void replicameta_encode(const struct replicameta *m, uint8_t out[REPLICAMETA_SIZE])
{
	uint32_t i;

	checked_header_init(&format, 1, out, REPLICAMETA_SIZE);
	put_u64(out + 16, m->seq);
	memcpy(out + 24, m->cluster_id, 16);
	put_u64(out + 40, m->node_id);
	for (i = 0; i < SHARDS_MAX; i++) {
		out[SHARDS_AT + i * ROW_SIZE] = (uint8_t)m->shard[i].state;
		/* Version 2 keeps an older server from opening the replica and letting it vote. */
		if (m->shard[i].state == REPLICA_STATE_LOST)
			put_u32(out + 8, 2);
		put_u32(out + SHARDS_AT + i * ROW_SIZE + 4, m->shard[i].corrupt_generation);
		put_u64(out + SHARDS_AT + i * ROW_SIZE + 8, m->shard[i].replica_id);
	}
	checked_header_finish(out, REPLICAMETA_SIZE);
}

int replicameta_decode(struct replicameta *m, const uint8_t *p, size_t n, struct err *e)
{
	uint32_t i;
	int rv = checked_header_verify(&format, p, n, REPLICAMETA_SIZE, e);

	memset(m, 0, sizeof *m);
	if (rv)
		return rv;
	m->seq = get_u64(p + 16);
	memcpy(m->cluster_id, p + 24, 16);
	m->node_id = get_u64(p + 40);
	if (!m->seq)
		return err_set(e, ERR_FORMAT, "invalid sequence number 0");
	for (i = 0; i < SHARDS_MAX; i++) {
		uint8_t state = p[SHARDS_AT + i * ROW_SIZE];
		uint64_t replica_id = get_u64(p + SHARDS_AT + i * ROW_SIZE + 8);

		if (state > REPLICA_STATE_LOST ||
		    (state == REPLICA_STATE_LOST && get_u32(p + 8) < 2) ||
		    (state != REPLICA_STATE_LOST &&
		     (state == REPLICA_PRESENT) != (replica_id != 0)))
			return err_set(e, ERR_FORMAT,
				       "shard %u: invalid state %u for replica ID %016" PRIx64, i,
				       state, replica_id);
		m->shard[i].state = (enum replica_state)state;
		m->shard[i].replica_id = replica_id;
		m->shard[i].corrupt_generation = get_u32(p + SHARDS_AT + i * ROW_SIZE + 4);
	}
	return 0;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct replicameta m;
	int rv = replicameta_decode(&m, p, n, e);

	*seq = m.seq;
	return rv;
}

const struct mirrored_format replicameta_format = { { "replicas.meta", "replicas.meta.2" },
						    REPLICAMETA_SIZE,
						    validate_copy };

int replicameta_save(struct disk *disk, const struct replicameta *m, struct err *e)
{
	uint8_t bytes[REPLICAMETA_SIZE];

	replicameta_encode(m, bytes);
	return mirrored_write(&replicameta_format, disk, bytes, e);
}

int replicameta_open(struct disk *disk, struct replicameta *m, struct err *e)
{
	struct replicameta stored;
	struct mirrored_file file;
	int rv = mirrored_read(&file, &replicameta_format, disk, e);

	if (rv)
		return rv;
	if (file.best < 0) {
		/* The second copy is written after the first is durable. If it is missing, no
		 * save has ever completed and the initial state applies. */
		if (file.status[1] != ERR_NOT_FOUND)
			return err_set(e, ERR_CORRUPT,
				       "no valid copy of replicas.meta exists; nothing was "
				       "changed");
		m->seq = 0;
		memset(m->shard, 0, sizeof m->shard);
		return 0;
	}
	AZ(replicameta_decode(&stored, mirrored_contents(&file), REPLICAMETA_SIZE, e));
	if (stored.node_id != m->node_id || memcmp(stored.cluster_id, m->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "replicas.meta belongs to another cluster or node (its node "
			       "ID is %" PRIu64 ")",
			       stored.node_id);
	*m = stored;
	return mirrored_repair(&file, e);
}
