#include "consensus/transport/peer_disks.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/logf.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

/*    0  8 magic QUIPUKN1      8  4 version        12  4 length 4096
 *   16  8 sequence           24  8 node id        32 16 cluster id
 *   48  8 refused by (node id; 0: nobody)         56  8 zero
 *   64 32 for each node id 0..63:
 *          0 16 disk id   16  4 flags   20  4 zero   24  8 serial
 * 2112    zero
 * 4088  8 XXH3-64 over 0..4087 */

enum { SEEN = 1, JOINED = 2, ANY = 4, ALL_FLAGS = 7 };

static const struct seal form = { "QUIPUKN1", "file of known peers", KNOWN_VERSION };

void known_encode(const struct known *k, uint8_t out[KNOWN_SIZE])
{
	unsigned i;

	seal_begin(&form, KNOWN_VERSION, out, KNOWN_SIZE);
	put_u64(out + 16, k->seq);
	put_u64(out + 24, k->self);
	memcpy(out + 32, k->cluster_id, 16);
	put_u64(out + 48, k->refused_by);
	for (i = 0; i < NET_NODE_MAX; i++) {
		const struct known_peer *p = &k->peers[i];
		uint8_t *row = out + KNOWN_ROWS + i * KNOWN_ROW;

		memcpy(row, p->disk_id, 16);
		put_u32(row + 16,
			(p->seen ? SEEN : 0) | (p->joined ? JOINED : 0) | (p->any ? ANY : 0));
		put_u64(row + 24, p->serial);
	}
	seal_end(out, KNOWN_SIZE);
}

int known_decode(struct known *k, const uint8_t *p, size_t n, struct err *e)
{
	unsigned i;
	int rv = seal_check(&form, p, n, KNOWN_SIZE, e);

	if (rv)
		return rv;
	for (i = 0; i < NET_NODE_MAX; i++)
		if (get_u32(p + KNOWN_ROWS + i * KNOWN_ROW + 16) & ~(uint32_t)ALL_FLAGS)
			return err_set(e, ERR_FORMAT, "unknown flags of node %u", i);
	k->seq = get_u64(p + 16);
	k->self = get_u64(p + 24);
	memcpy(k->cluster_id, p + 32, 16);
	k->refused_by = get_u64(p + 48);
	for (i = 0; i < NET_NODE_MAX; i++) {
		const uint8_t *row = p + KNOWN_ROWS + i * KNOWN_ROW;
		uint32_t flags = get_u32(row + 16);

		memcpy(k->peers[i].disk_id, row, 16);
		k->peers[i].seen = flags & SEEN;
		k->peers[i].joined = flags & JOINED;
		k->peers[i].any = flags & ANY;
		k->peers[i].serial = get_u64(row + 24);
	}
	return 0;
}

/* ---- the two copies --------------------------------------------------------- */

static int look(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct known k = { 0 };
	int rv = known_decode(&k, p, n, e);

	*seq = k.seq;
	return rv;
}

const struct twin_kind known_twin = { { "known", "known.2" }, KNOWN_SIZE, look };

int known_save(struct known *k, struct err *e)
{
	uint8_t bytes[KNOWN_SIZE];

	k->seq++;
	known_encode(k, bytes);
	return twin_write(&known_twin, k->disk, bytes, e);
}

/* What the disk has not taken is not known: the old row comes back, and the next
 * save writes it over what may have got there. */
static int save_peer(struct known *k, uint64_t id, const struct known_peer *now, struct err *e)
{
	struct known_peer was = k->peers[id];
	int rv;

	k->peers[id] = *now;
	rv = known_save(k, e);
	if (rv)
		k->peers[id] = was;
	return rv;
}

static int begin(struct known *k, const struct nodemeta *m, const int rv[2], struct err *e)
{
	bool gone = rv[0] == ERR_NOT_FOUND && rv[1] == ERR_NOT_FOUND;
	bool data;
	int err = nodemeta_data(k->disk, &data, e);

	if (err)
		return err;
	/* Without data, the power went while this node was made. */
	if (data && !(gone && m->version < 2))
		return err_set(e, ERR_DAMAGED,
			       "the files `known` and `known.2` "
			       "are %s: this node cannot tell a peer that lost "
			       "its disk from the one it was; nothing was "
			       "changed",
			       gone ? "gone" : "damaged");
	return known_save(k, e);
}

int known_open(struct known *k, struct disk *disk, const struct nodemeta *m, struct err *e)
{
	struct known got;
	struct twin t;
	int rv;

	memset(k, 0, sizeof *k);
	k->disk = disk;
	k->self = m->node_id;
	k->founders = m->founders;
	memcpy(k->cluster_id, m->cluster_id, 16);
	rv = twin_read(&t, &known_twin, disk, e);
	if (rv)
		return rv;
	if (t.best < 0)
		return begin(k, m, t.status, e);
	got = *k;
	AZ(known_decode(&got, twin_best(&t), KNOWN_SIZE, e));
	if (got.self != k->self || memcmp(got.cluster_id, k->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "%s: of another node or cluster "
			       "than node.meta",
			       known_twin.names[t.best]);
	*k = got;
	return twin_mend(&t, e);
}

/* ---- who may come ------------------------------------------------------------ */

static int refuse_disk(uint64_t id, bool joined, struct err *e)
{
	if (joined)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " joins with another "
			       "disk than the one known here; to let it in: "
			       "quipuctl node replace %" PRIu64,
			       id, id);
	return err_set(e, ERR_PERM,
		       "node %" PRIu64 " came with another disk (an "
		       "empty one?): it may not vote; quipuctl node replace %" PRIu64
		       ", and start it with --join on an empty folder",
		       id, id);
}

static bool same_disk(const struct known_peer *p, const uint8_t disk_id[16], bool joined)
{
	return p->seen && !memcmp(p->disk_id, disk_id, 16) && p->joined == joined;
}

int known_check(const struct known *k, uint64_t id, const uint8_t disk_id[16], bool joined,
		struct err *e)
{
	const struct known_peer *p;

	AN(id > 0 && id < NET_NODE_MAX);
	p = &k->peers[id];
	if (k->refused_by)
		return err_set(e, ERR_FAULTY,
			       "node %" PRIu64 " was refused by "
			       "node %" PRIu64 " for its disk and talks to "
			       "nobody",
			       k->self, k->refused_by);
	if (!disk_id && p->seen)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " has named a disk "
			       "before and names none now: an older version is "
			       "not let in again",
			       id);
	if (!disk_id || same_disk(p, disk_id, joined))
		return 0;
	if (p->any ? !joined : p->seen)
		return refuse_disk(id, joined, e);
	if (!p->seen && k->founders && !p->any && joined == (k->founders >> id & 1))
		return err_set(e, ERR_PERM,
			       joined ? "node %" PRIu64 " was to be there when the cluster "
					"was made, and joins now: quipuctl node replace "
					"%" PRIu64 " first" :
					"node %" PRIu64 " was not there when the cluster "
					"was made: start it with --join on an empty "
					"folder (node %" PRIu64 ")",
			       id, id);
	return 0;
}

int known_admit(struct known *k, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e)
{
	struct known_peer now = { .seen = true, .joined = joined };
	int rv = known_check(k, id, disk_id, joined, e);

	if (rv || !disk_id || same_disk(&k->peers[id], disk_id, joined))
		return rv;
	now.serial = k->peers[id].serial;
	memcpy(now.disk_id, disk_id, 16);
	rv = save_peer(k, id, &now, e);
	if (rv)
		return err_wrap(e, "node %" PRIu64 " cannot be written down", id);
	log_event(LOG_INFO, "peer_disk_recorded", "peer=%" PRIu64 " joined=%s", id,
		  joined ? "yes" : "no");
	return 0;
}

int known_learn(struct known *k, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e)
{
	struct known_peer now = { .seen = true, .joined = joined };

	if (id == 0 || id >= NET_NODE_MAX || id == k->self || k->peers[id].seen || k->peers[id].any)
		return 0;
	now.serial = k->peers[id].serial;
	memcpy(now.disk_id, disk_id, 16);
	return save_peer(k, id, &now, e);
}

bool known_refused(struct known *k, uint64_t by)
{
	struct err e = { 0 };

	/* Who joined has no replica that promised anything: it asks again until
	 * it is approved. */
	if (!k->founders)
		return false;
	if (k->refused_by)
		return true;
	k->refused_by = by;
	if (known_save(k, &e))
		log_event(LOG_ERROR, "peer_disks_save_failed", "why=%s", log_quote(e.msg));
	return true;
}

int known_approve(struct known *k, uint64_t id, const uint8_t disk_id[16], uint64_t serial,
		  struct err *e)
{
	struct known_peer now = { .joined = true, .serial = serial };

	if (id == 0 || id >= NET_NODE_MAX)
		return err_set(e, ERR_INVALID, "node id %" PRIu64 " is not 1 to %d", id,
			       NET_NODE_MAX - 1);
	if (id == k->self || serial <= k->peers[id].serial ||
	    (disk_id && same_disk(&k->peers[id], disk_id, true)))
		return 0;
	if (disk_id) {
		now.seen = true;
		memcpy(now.disk_id, disk_id, 16);
	} else {
		/* Until then the old one may come, if it is not lost after all. */
		now = k->peers[id];
		now.any = true;
		now.serial = serial;
	}
	if (save_peer(k, id, &now, e))
		return err_wrap(e, "node %" PRIu64 " cannot be approved", id);
	log_event(LOG_INFO, "peer_disk_approved", "peer=%" PRIu64 " serial=%" PRIu64, id, serial);
	return 0;
}

static int link_may(void *arg, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e)
{
	return known_admit(arg, id, disk_id, joined, e);
}

static bool link_was_refused(void *arg, uint64_t id, const char *why)
{
	(void)why; /* the link has logged it */
	return known_refused(arg, id);
}

struct link_admit known_link_admit(struct known *k)
{
	return (struct link_admit){ link_may, link_was_refused, k };
}
