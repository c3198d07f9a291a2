/* Records and checks the disk ID of each peer, the random identifier of its data directory. A peer
 * with a different ID may have lost its Raft votes and entries, so it is rejected until an operator
 * approves the replacement. See peer_disks.h. */
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cluster/node_set.h"
#include "base/server/logf.h"
#include "consensus/transport/peer_disks.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

/* The file `peers.meta` has this layout:
 *
 *   offset  size
 *        0    16  magic "QUIPUKN1", version u32, length u32
 *       16     8  sequence number
 *       24     8  node ID
 *       32    16  cluster ID
 *       48     8  ID of a peer that rejected this node's disk, or 0
 *       64    32  per node ID: disk ID (16 bytes), flags u32, zero u32, approval serial u64
 *     end-8    8  XXH3-64 of all preceding bytes; unlisted bytes are zero */

enum { SEEN = 1, JOINED = 2, REPLACEABLE = 4, ALL_FLAGS = 7 };

static const struct checked_format file_format = { "QUIPUKN1", "peer disk file", 1 };

static unsigned count_rows(const struct peer_disks *disks)
{
	unsigned last = 0;

	for (unsigned id = 0; id < NODE_ID_LIMIT; id++)
		if (disks->peers[id].seen || disks->peers[id].serial)
			last = id;
	return (last / PEER_DISKS_ROWS_STEP + 1) * PEER_DISKS_ROWS_STEP;
}

size_t peer_disks_encode(const struct peer_disks *disks, uint8_t *out)
{
	unsigned i, rows = count_rows(disks);
	uint32_t size = PEER_DISKS_SIZE(rows);

	checked_header_init(&file_format, out, size);
	put_u64(out + 16, disks->seq);
	put_u64(out + 24, disks->self);
	memcpy(out + 32, disks->cluster_id, 16);
	put_u64(out + 48, disks->rejected_by);
	for (i = 0; i < rows; i++) {
		const struct peer_disk *p = &disks->peers[i];
		uint8_t *row = out + PEER_DISKS_ROWS_OFFSET + i * PEER_DISKS_ROW_SIZE;

		memcpy(row, p->disk_id, 16);
		put_u32(row + 16, (p->seen ? SEEN : 0) | (p->joined ? JOINED : 0) |
					  (p->replaceable ? REPLACEABLE : 0));
		put_u64(row + 24, p->serial);
	}
	checked_header_finish(out, size);
	return size;
}

int peer_disks_decode(struct peer_disks *disks, const uint8_t *p, size_t n, struct err *e)
{
	size_t rows = n > PEER_DISKS_ROWS_OFFSET && n <= PEER_DISKS_SIZE_MAX ?
			      (n - PEER_DISKS_ROWS_OFFSET) / PEER_DISKS_ROW_SIZE :
			      0;
	int rv = checked_header_verify(&file_format, p, n, PEER_DISKS_SIZE(rows), e);
	unsigned i;

	if (rv)
		return rv;
	for (i = 0; i < rows; i++)
		if (get_u32(p + PEER_DISKS_ROWS_OFFSET + i * PEER_DISKS_ROW_SIZE + 16) &
		    ~(uint32_t)ALL_FLAGS)
			return err_set(e, ERR_FORMAT,
				       "the file of peer disk IDs has unknown flags for node %u",
				       i);
	disks->seq = get_u64(p + 16);
	disks->self = get_u64(p + 24);
	memcpy(disks->cluster_id, p + 32, 16);
	disks->rejected_by = get_u64(p + 48);
	memset(disks->peers, 0, sizeof disks->peers);
	for (i = 0; i < rows; i++) {
		const uint8_t *row = p + PEER_DISKS_ROWS_OFFSET + i * PEER_DISKS_ROW_SIZE;
		uint32_t flags = get_u32(row + 16);

		memcpy(disks->peers[i].disk_id, row, 16);
		disks->peers[i].seen = flags & SEEN;
		disks->peers[i].joined = flags & JOINED;
		disks->peers[i].replaceable = flags & REPLACEABLE;
		disks->peers[i].serial = get_u64(row + 24);
	}
	return 0;
}

/* ---- Storage ----------------------------------------------------------------------------- */

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct peer_disks disks = { 0 };
	int rv = peer_disks_decode(&disks, p, n, e);

	*seq = disks.seq;
	return rv;
}

const struct mirrored_format peer_disks_file = { { "peers.meta", "peers.meta.2" },
						 0,
						 validate_copy };

int peer_disks_save(struct peer_disks *disks, struct err *e)
{
	uint8_t bytes[PEER_DISKS_SIZE_MAX];

	disks->seq++;
	peer_disks_encode(disks, bytes);
	return mirrored_write(&peer_disks_file, disks->disk, bytes, e);
}

/* Updates one peer's row durably. On error the old row is restored in memory, and the next save
 * overwrites any partial write. */
static int save_peer(struct peer_disks *disks, uint64_t id, const struct peer_disk *row,
		     struct err *e)
{
	struct peer_disk previous = disks->peers[id];
	int rv;

	disks->peers[id] = *row;
	rv = peer_disks_save(disks, e);
	if (rv)
		disks->peers[id] = previous;
	return rv;
}

static int create_file(struct peer_disks *disks, const int rv[2], struct err *e)
{
	bool missing = rv[0] == ERR_NOT_FOUND && rv[1] == ERR_NOT_FOUND;
	bool data;
	int err = nodemeta_has_data(disks->disk, &data, e);

	if (err)
		return err;
	/* The file may be absent only if the directory has no data yet. */
	if (data)
		return err_set(e, ERR_CORRUPT,
			       "cannot verify the disks of peers: the files `peers.meta` and "
			       "`peers.meta.2` are %s; nothing was changed",
			       missing ? "missing" : "corrupt");
	return peer_disks_save(disks, e);
}

int peer_disks_open(struct peer_disks *disks, struct disk *disk, const struct nodemeta *m,
		    struct err *e)
{
	struct peer_disks loaded;
	struct mirrored_file t;
	int rv;

	memset(disks, 0, sizeof *disks);
	disks->disk = disk;
	disks->self = m->node_id;
	disks->bootstrap_nodes = m->bootstrap_nodes;
	memcpy(disks->cluster_id, m->cluster_id, 16);
	rv = mirrored_read(&t, &peer_disks_file, disk, e);
	if (rv)
		return rv;
	if (t.best < 0)
		return create_file(disks, t.status, e);
	loaded = *disks;
	AZ(peer_disks_decode(&loaded, mirrored_contents(&t), get_u32(mirrored_contents(&t) + 12),
			     e));
	if (loaded.self != disks->self || memcmp(loaded.cluster_id, disks->cluster_id, 16))
		return err_set(
			e, ERR_CONFIG,
			"file %s belongs to another node or cluster: its IDs differ from those "
			"in node.meta",
			peer_disks_file.names[t.best]);
	*disks = loaded;
	return mirrored_repair(&t, e);
}

/* ---- Admission --------------------------------------------------------------------------- */

static int reject_disk(uint64_t id, bool joined, struct err *e)
{
	if (joined)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64
			       " is joining with a different disk than the recorded one; to "
			       "approve it, run quipuctl node replace %" PRIu64,
			       id, id);
	return err_set(e, ERR_PERM,
		       "node %" PRIu64
		       " has a different disk and may not vote; run quipuctl node replace %" PRIu64
		       ", then start it with --join on an empty directory",
		       id, id);
}

static bool same_disk(const struct peer_disk *p, const uint8_t disk_id[16], bool joined)
{
	return p->seen && !memcmp(p->disk_id, disk_id, 16) && p->joined == joined;
}

int peer_disks_check(const struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16],
		     bool joined, struct err *e)
{
	const struct peer_disk *p;

	AN(id > 0 && id < NODE_ID_LIMIT);
	p = &disks->peers[id];
	if (disks->rejected_by)
		return err_set(e, ERR_FAULTY,
			       "node %" PRIu64 " accepts no peers because node %" PRIu64
			       " rejected its disk",
			       disks->self, disks->rejected_by);
	if (same_disk(p, disk_id, joined))
		return 0;
	if (p->replaceable ? !joined : p->seen)
		return reject_disk(id, joined, e);
	if (!p->seen && disks->bootstrap_nodes && !p->replaceable &&
	    joined == node_mask_has(disks->bootstrap_nodes, id))
		return err_set(e, ERR_PERM,
			       joined ? "node %" PRIu64
					" is a bootstrap node but is trying to join; run quipuctl "
					"node replace %" PRIu64 " first" :
					"node %" PRIu64
					" is not a bootstrap node; start node %" PRIu64
					" with --join on an empty directory",
			       id, id);
	return 0;
}

int peer_disks_admit(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16], bool joined,
		     struct err *e)
{
	struct peer_disk row = { .seen = true, .joined = joined };
	int rv = peer_disks_check(disks, id, disk_id, joined, e);

	if (rv || same_disk(&disks->peers[id], disk_id, joined))
		return rv;
	row.serial = disks->peers[id].serial;
	memcpy(row.disk_id, disk_id, 16);
	rv = save_peer(disks, id, &row, e);
	if (rv)
		return err_wrap(e, "cannot record the disk ID of node %" PRIu64, id);
	log_event(LOG_INFO, "peer_disk_recorded", "peer=%" PRIu64 " joined=%s", id,
		  joined ? "yes" : "no");
	return 0;
}

int peer_disks_learn(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16], bool joined,
		     struct err *e)
{
	struct peer_disk row = { .seen = true, .joined = joined };

	if (id == 0 || id >= NODE_ID_LIMIT || id == disks->self || disks->peers[id].seen ||
	    disks->peers[id].replaceable)
		return 0;
	row.serial = disks->peers[id].serial;
	memcpy(row.disk_id, disk_id, 16);
	return save_peer(disks, id, &row, e);
}

bool peer_disks_on_rejected(struct peer_disks *disks, uint64_t by)
{
	struct err e = { 0 };

	/* A joining node cannot be mistaken for an old voter, so it may retry until it is
	 * approved. */
	if (!disks->bootstrap_nodes)
		return false;
	if (disks->rejected_by)
		return true;
	disks->rejected_by = by;
	if (peer_disks_save(disks, &e))
		log_event(LOG_ERROR, "peer_disks_save_failed", "reason=%s", log_quote(e.msg));
	return true;
}

int peer_disks_approve(struct peer_disks *disks, uint64_t id, const uint8_t disk_id[16],
		       uint64_t serial, struct err *e)
{
	struct peer_disk row = { .joined = true, .serial = serial };

	if (id == 0 || id >= NODE_ID_LIMIT)
		return err_set(e, ERR_INVALID, "node ID %" PRIu64 " is outside the range 1 to %d",
			       id, NODE_ID_LIMIT - 1);
	if (id == disks->self || serial <= disks->peers[id].serial ||
	    (disk_id && same_disk(&disks->peers[id], disk_id, true)))
		return 0;
	if (disk_id) {
		row.seen = true;
		memcpy(row.disk_id, disk_id, 16);
	} else {
		/* The old disk remains acceptable until a new one joins. */
		row = disks->peers[id];
		row.replaceable = true;
		row.serial = serial;
	}
	if (save_peer(disks, id, &row, e))
		return err_wrap(e, "cannot approve a new disk for node %" PRIu64, id);
	log_event(LOG_INFO, "peer_disk_approved", "peer=%" PRIu64 " serial=%" PRIu64, id, serial);
	return 0;
}

static int admit_peer(void *arg, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e)
{
	return peer_disks_admit(arg, id, disk_id, joined, e);
}

static bool on_rejected(void *arg, uint64_t id, const char *reason)
{
	(void)reason; /* the transport has logged it */
	return peer_disks_on_rejected(arg, id);
}

struct peer_admission peer_disks_admission(struct peer_disks *disks)
{
	return (struct peer_admission){ admit_peer, on_rejected, .arg = disks };
}
