/* Reads and writes recovery.meta, which is a struct recovery_marker behind a checked header. */
#include "log/meta/recovery_marker.h"
#include "base/assert.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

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
	checked_encode(&format, out, RECOVERY_MARKER_SIZE, r, sizeof *r);
}

int recovery_marker_decode(struct recovery_marker *r, const uint8_t *p, size_t n, struct err *e)
{
	int rv = checked_decode(&format, bytes_of(p, n), RECOVERY_MARKER_SIZE, r, sizeof *r, e);

	if (rv)
		return rv;
	if (r->phase < RECOVERY_STARTED || r->phase > RECOVERY_ACKNOWLEDGED)
		return err_set(e, ERR_FORMAT, "invalid recovery phase %u", r->phase);
	node_set_remove(&r->dead, 0);
	node_set_remove(&r->survivors, 0);
	node_set_remove(&r->marked, 0);
	if (!r->seq || r->epoch < 2 || node_set_is_empty(r->dead) ||
	    !node_set_is_empty(node_set_intersection(r->dead, r->survivors)) ||
	    !node_set_is_empty(node_set_difference(r->marked, r->dead)) ||
	    !node_set_has(&r->survivors, r->node_id))
		return err_set(e, ERR_FORMAT, "invalid sequence number, cluster epoch or node set");
	for (unsigned i = 0; i < SHARD_BITMAP_BYTES; i++)
		if (r->kept[i] & r->discarded[i])
			return err_set(e, ERR_FORMAT,
				       "a shard is marked as both kept and discarded");
	return 0;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct recovery_marker r = { 0 };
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
