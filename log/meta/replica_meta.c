/* Reads and writes replicas.meta. Layout, as offset, size and field:
 *
 *      0  8 magic QUIPURP1       8  4 version         12  4 file size
 *     16  8 sequence number     24 16 cluster ID      40  8 node ID
 *     64 36 for each shard: state u8, keep files u8, 2 zeros, corrupt generation u32, replica ID
 *           u64, and the node IDs of the initial voters as u16, padded with zeros
 *  end-8  8 XXH3-64 of all preceding bytes */
#include "log/meta/replica_meta.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SHARDS_AT 64u
#define ROW_VOTERS_AT 16u
#define ROW_SIZE 36u

static_assert(REPLICAMETA_SIZE_MAX <= MIRRORED_SIZE_MAX,
	      "the file must fit in a struct mirrored_file");

static const struct checked_format format = { "QUIPURP1", "replicas.meta file", 1 };

unsigned replicameta_voters(const struct replicameta *m, uint32_t shard, uint64_t *out)
{
	unsigned n;

	for (n = 0; n < SHARD_VOTERS_MAX && m->shard[shard].voters[n]; n++)
		if (out)
			out[n] = m->shard[shard].voters[n];
	return n;
}

static uint32_t count_rows(const struct replicameta *m)
{
	uint32_t last = 0;

	for (uint32_t i = 0; i < SHARDS_MAX; i++)
		if (m->shard[i].state || m->shard[i].corrupt_generation || m->shard[i].voters[0])
			last = i;
	return (last / REPLICAMETA_ROWS_STEP + 1) * REPLICAMETA_ROWS_STEP;
}

static uint32_t file_size(uint32_t rows)
{
	return SHARDS_AT + rows * ROW_SIZE + 8;
}

size_t replicameta_encode(const struct replicameta *m, uint8_t *out)
{
	uint32_t rows = count_rows(m), size = file_size(rows);

	checked_header_init(&format, out, size);
	put_u64(out + 16, m->seq);
	memcpy(out + 24, m->cluster_id, 16);
	put_u64(out + 40, m->node_id);
	for (uint32_t i = 0; i < rows; i++) {
		uint8_t *row = out + SHARDS_AT + i * ROW_SIZE;

		row[0] = (uint8_t)m->shard[i].state;
		row[1] = m->shard[i].keep_files;
		put_u32(row + 4, m->shard[i].corrupt_generation);
		put_u64(row + 8, m->shard[i].replica_id);
		for (unsigned k = replicameta_voters(m, i, NULL); k--;)
			put_u16(row + ROW_VOTERS_AT + 2 * k, m->shard[i].voters[k]);
	}
	checked_header_finish(out, size);
	return size;
}

/* Returns false if a node ID is out of range or repeated. */
static bool decode_voters(uint16_t voters[SHARD_VOTERS_MAX], const uint8_t *p)
{
	for (unsigned i = 0; i < SHARD_VOTERS_MAX && get_u16(p + 2 * i); i++) {
		voters[i] = get_u16(p + 2 * i);
		if (voters[i] > NODE_ID_MAX)
			return false;
		for (unsigned k = 0; k < i; k++)
			if (voters[k] == voters[i])
				return false;
	}
	return true;
}

int replicameta_decode(struct replicameta *m, const uint8_t *p, size_t n, struct err *e)
{
	uint32_t rows = n > SHARDS_AT && n <= REPLICAMETA_SIZE_MAX ?
				(uint32_t)(n - SHARDS_AT) / ROW_SIZE :
				0;
	int rv = checked_header_verify(&format, p, n, file_size(rows), e);

	memset(m, 0, sizeof *m);
	if (rv)
		return rv;
	m->seq = get_u64(p + 16);
	memcpy(m->cluster_id, p + 24, 16);
	m->node_id = get_u64(p + 40);
	if (!m->seq)
		return err_set(e, ERR_FORMAT, "invalid sequence number 0");
	for (uint32_t i = 0; i < rows; i++) {
		const uint8_t *row = p + SHARDS_AT + i * ROW_SIZE;
		uint8_t state = row[0];
		uint64_t replica_id = get_u64(row + 8);

		if (state > REPLICA_REVERTED ||
		    (state < REPLICA_STATE_LOST && (state == REPLICA_PRESENT) != (replica_id != 0)))
			return err_set(e, ERR_FORMAT,
				       "shard %u: invalid state %u for replica ID %016" PRIx64, i,
				       state, replica_id);
		m->shard[i].state = (enum replica_state)state;
		m->shard[i].keep_files = row[1];
		m->shard[i].replica_id = replica_id;
		m->shard[i].corrupt_generation = get_u32(row + 4);
		if (!decode_voters(m->shard[i].voters, row + ROW_VOTERS_AT))
			return err_set(e, ERR_FORMAT, "shard %u: invalid initial voters", i);
	}
	return 0;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct replicameta *m = xmalloc(sizeof *m);
	int rv = replicameta_decode(m, p, n, e);

	*seq = m->seq;
	free(m);
	return rv;
}

const struct mirrored_format replicameta_format = { { "replicas.meta", "replicas.meta.2" },
						    0,
						    validate_copy };

int replicameta_save(struct disk *disk, const struct replicameta *m, struct err *e)
{
	uint8_t *bytes = xmalloc(REPLICAMETA_SIZE_MAX);
	int rv;

	replicameta_encode(m, bytes);
	rv = mirrored_write(&replicameta_format, disk, bytes, e);
	free(bytes);
	return rv;
}

int replicameta_open(struct disk *disk, struct replicameta *m, struct err *e)
{
	const uint8_t *stored;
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
	stored = mirrored_contents(&file);
	if (get_u64(stored + 40) != m->node_id || memcmp(stored + 24, m->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "replicas.meta belongs to another cluster or node (its node "
			       "ID is %" PRIu64 ")",
			       get_u64(stored + 40));
	AZ(replicameta_decode(m, stored, get_u32(stored + 12), e));
	return mirrored_repair(&file, e);
}
