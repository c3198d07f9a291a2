/* Reads and writes the unsafe-recovery marker. Layout, as offset, size and field:
 *
 *     0  8 magic QUIPURC1       8  4 version         12  4 file size (1536)
 *    16  8 sequence number     24 16 cluster ID      40  8 node ID
 *    48  4 phase               52  4 cluster epoch   56  8 time
 *    64 128 dead nodes        192 128 survivors     320 128 marked nodes
 *   448 512 kept shards       960 512 discarded shards
 *  1528  8 XXH3-64 of bytes 0..1527 */
#include "log/meta/recovery_marker.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

enum { DEAD_AT = 64, SURVIVORS_AT = 192, MARKED_AT = 320, KEPT_AT = 448, DISCARDED_AT = 960 };

static const struct checked_format format = { "QUIPURC1", "recovery marker file", 1 };

unsigned shard_bitmap_count(const uint8_t *bits)
{
	unsigned i, n = 0;

	for (i = 0; i < SHARDS_MAX; i++)
		n += shard_bitmap_test(bits, i);
	return n;
}

void recovery_marker_encode(const struct recovery_marker *r, uint8_t out[RECOVERY_MARKER_SIZE])
{
	checked_header_init(&format, out, RECOVERY_MARKER_SIZE);
	put_u64(out + 16, r->seq);
	memcpy(out + 24, r->cluster_id, 16);
	put_u64(out + 40, r->node_id);
	put_u32(out + 48, (uint32_t)r->phase);
	put_u32(out + 52, r->epoch);
	put_u64(out + 56, r->time_ms);
	node_set_encode(&r->dead, out + DEAD_AT);
	node_set_encode(&r->survivors, out + SURVIVORS_AT);
	node_set_encode(&r->marked, out + MARKED_AT);
	memcpy(out + KEPT_AT, r->kept, SHARD_BITMAP_BYTES);
	memcpy(out + DISCARDED_AT, r->discarded, SHARD_BITMAP_BYTES);
	checked_header_finish(out, RECOVERY_MARKER_SIZE);
}

int recovery_marker_decode(struct recovery_marker *r, const uint8_t *p, size_t n, struct err *e)
{
	uint32_t phase, i;
	int rv = checked_header_verify(&format, p, n, RECOVERY_MARKER_SIZE, e);

	memset(r, 0, sizeof *r);
	if (rv)
		return rv;
	phase = get_u32(p + 48);
	if (phase < RECOVERY_STARTED || phase > RECOVERY_ACKNOWLEDGED)
		return err_set(e, ERR_FORMAT, "invalid recovery phase %u", phase);
	r->phase = (enum recovery_phase)phase;
	r->seq = get_u64(p + 16);
	memcpy(r->cluster_id, p + 24, 16);
	r->node_id = get_u64(p + 40);
	r->epoch = get_u32(p + 52);
	r->time_ms = get_u64(p + 56);
	node_set_decode(&r->dead, p + DEAD_AT);
	node_set_decode(&r->survivors, p + SURVIVORS_AT);
	node_set_decode(&r->marked, p + MARKED_AT);
	memcpy(r->kept, p + KEPT_AT, SHARD_BITMAP_BYTES);
	memcpy(r->discarded, p + DISCARDED_AT, SHARD_BITMAP_BYTES);
	if (!r->seq || r->epoch < 2 || node_set_is_empty(r->dead) ||
	    !node_set_is_empty(node_set_intersection(r->dead, r->survivors)) ||
	    !node_set_is_empty(node_set_difference(r->marked, r->dead)) ||
	    !node_set_has(&r->survivors, r->node_id))
		return err_set(e, ERR_FORMAT, "invalid sequence number, cluster epoch or node set");
	for (i = 0; i < SHARD_BITMAP_BYTES; i++)
		if (r->kept[i] & r->discarded[i])
			return err_set(e, ERR_FORMAT,
				       "a shard is marked as both kept and discarded");
	return 0;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct recovery_marker r;
	int rv = recovery_marker_decode(&r, p, n, e);

	*seq = r.seq;
	return rv;
}

const struct mirrored_format recovery_marker_format = { { "recovery.meta", "recovery.meta.2" },
							RECOVERY_MARKER_SIZE,
							validate_copy };

int recovery_marker_save(struct disk *disk, struct recovery_marker *r, struct err *e)
{
	uint8_t bytes[RECOVERY_MARKER_SIZE];

	r->seq++;
	recovery_marker_encode(r, bytes);
	return mirrored_write(&recovery_marker_format, disk, bytes, e);
}

int recovery_marker_open(struct disk *disk, struct recovery_marker *r, struct err *e)
{
	struct recovery_marker stored;
	struct mirrored_file file;
	int rv = mirrored_read(&file, &recovery_marker_format, disk, e);

	if (rv)
		return rv;
	if (file.best < 0) {
		/* The second copy is written after the first is durable. If it is missing, no
		 * recovery has modified this directory. */
		if (file.status[1] != ERR_NOT_FOUND)
			return err_set(e, ERR_CORRUPT,
				       "cannot determine whether an unsafe recovery completed: "
				       "no valid copy of the file `recovery.meta` exists; nothing "
				       "was changed");
		r->seq = 0;
		r->phase = RECOVERY_NONE;
		return 0;
	}
	AZ(recovery_marker_decode(&stored, mirrored_contents(&file), RECOVERY_MARKER_SIZE, e));
	if (stored.node_id != r->node_id || memcmp(stored.cluster_id, r->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "the file `recovery.meta` belongs to another cluster or node "
			       "(its node ID is %" PRIu64 ")",
			       stored.node_id);
	*r = stored;
	return mirrored_repair(&file, e);
}
