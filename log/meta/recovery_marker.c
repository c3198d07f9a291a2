/* Reads and writes the unsafe-recovery marker. Layout, as offset, size and field:
 *
 *     0  8 magic QUIPURC1       8  4 version         12  4 file size (512)
 *    16  8 sequence number     24 16 cluster ID      40  8 node ID
 *    48  4 phase               52  4 cluster epoch   56  8 dead nodes
 *    64  8 surviving nodes     72  8 marked nodes    80  8 time
 *    96 32 kept shards        128 32 discarded shards
 *   504  8 XXH3-64 of bytes 0..503
 *
 * Version 2 is written if a shard above 255 or a node above 63 is affected. It has 1,536 bytes.
 * Its shard bitmaps have 512 bytes each, and the extensions of the three node sets follow them. */
#include "log/meta/recovery_marker.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

#define KEPT_AT 96
#define DEAD_EXTENSION_AT 1120
#define SURVIVORS_EXTENSION_AT 1240
#define MARKED_EXTENSION_AT 1360

static const struct checked_format format = { "QUIPURC1", "recovery marker file",
					      RECOVERY_MARKER_VERSION };

unsigned shard_bitmap_count(const uint8_t *bits)
{
	unsigned i, n = 0;

	for (i = 0; i < SHARDS_MAX; i++)
		n += shard_bitmap_test(bits, i);
	return n;
}

static bool needs_wide_format(const struct recovery_marker *r)
{
	for (unsigned i = SHARDS_BASE / 8; i < SHARD_BITMAP_BYTES; i++)
		if (r->kept[i] | r->discarded[i])
			return true;
	return node_set_needs_extension(&r->dead) || node_set_needs_extension(&r->survivors);
}

size_t recovery_marker_encode(const struct recovery_marker *r, uint8_t *out)
{
	bool wide = needs_wide_format(r);
	uint32_t size = wide ? RECOVERY_MARKER_SIZE_MAX : RECOVERY_MARKER_SIZE;
	size_t bitmap = wide ? SHARD_BITMAP_BYTES : SHARDS_BASE / 8;

	checked_header_init(&format, wide ? 2 : 1, out, size);
	put_u64(out + 16, r->seq);
	memcpy(out + 24, r->cluster_id, 16);
	put_u64(out + 40, r->node_id);
	put_u32(out + 48, (uint32_t)r->phase);
	put_u32(out + 52, r->epoch);
	put_u64(out + 56, node_set_mask(r->dead));
	put_u64(out + 64, node_set_mask(r->survivors));
	put_u64(out + 72, node_set_mask(r->marked));
	put_u64(out + 80, r->time_ms);
	memcpy(out + KEPT_AT, r->kept, bitmap);
	memcpy(out + KEPT_AT + bitmap, r->discarded, bitmap);
	if (wide) {
		node_set_put_extension(&r->dead, out + DEAD_EXTENSION_AT);
		node_set_put_extension(&r->survivors, out + SURVIVORS_EXTENSION_AT);
		node_set_put_extension(&r->marked, out + MARKED_EXTENSION_AT);
	}
	checked_header_finish(out, size);
	return size;
}

int recovery_marker_decode(struct recovery_marker *r, const uint8_t *p, size_t n, struct err *e)
{
	bool wide = n >= 12 && get_u32(p + 8) >= 2;
	size_t bitmap = wide ? SHARD_BITMAP_BYTES : SHARDS_BASE / 8;
	uint32_t phase, i;
	int rv = checked_header_verify(&format, p, n,
				       wide ? RECOVERY_MARKER_SIZE_MAX : RECOVERY_MARKER_SIZE, e);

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
	r->dead = node_set_from_mask(get_u64(p + 56));
	r->survivors = node_set_from_mask(get_u64(p + 64));
	r->marked = node_set_from_mask(get_u64(p + 72));
	r->time_ms = get_u64(p + 80);
	memcpy(r->kept, p + KEPT_AT, bitmap);
	memcpy(r->discarded, p + KEPT_AT + bitmap, bitmap);
	if (wide) {
		node_set_get_extension(&r->dead, p + DEAD_EXTENSION_AT);
		node_set_get_extension(&r->survivors, p + SURVIVORS_EXTENSION_AT);
		node_set_get_extension(&r->marked, p + MARKED_EXTENSION_AT);
	}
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

const struct mirrored_format recovery_marker_format = { { "recovered", "recovered.2" },
							0,
							validate_copy };

int recovery_marker_save(struct disk *disk, struct recovery_marker *r, struct err *e)
{
	uint8_t bytes[RECOVERY_MARKER_SIZE_MAX];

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
				       "no valid copy of the file `recovered` exists; nothing "
				       "was changed");
		r->seq = 0;
		r->phase = RECOVERY_NONE;
		return 0;
	}
	AZ(recovery_marker_decode(&stored, mirrored_contents(&file),
				  get_u32(mirrored_contents(&file) + 12), e));
	if (stored.node_id != r->node_id || memcmp(stored.cluster_id, r->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "the file `recovered` belongs to another cluster or node "
			       "(its node ID is %" PRIu64 ")",
			       stored.node_id);
	*r = stored;
	return mirrored_repair(&file, e);
}
