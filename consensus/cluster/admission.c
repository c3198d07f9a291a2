/* Decides which peers the transport dials and admits. A peer must be in the node table and present
 * its recorded disk ID, the random identifier of its data directory. A different ID means that the
 * peer may have lost its Raft votes and entries. */
#include "base/server/logf.h"
#include "consensus/cluster/admission.h"
#include "consensus/cluster/node_table.h"
#include "consensus/runtime/subsystem.h"

#include <string.h>

/* ---- admission --------------------------------------------------------------------------- */

/* Checks a peer against the node table. ERR_PERM is reserved for a disk mismatch; an absent or
 * removed node gets ERR_NOT_FOUND. */
static int check_node_table(struct peers *p, uint64_t id, const uint8_t disk_id[16], struct err *e)
{
	const struct node_row *m = &node_table_get(p->node)->rows[id];
	bool disk_differs = node_row_has_disk(m) && memcmp(m->disk_id, disk_id, 16);
	int rv = node_admit(p->node, id, disk_id, e);

	if (rv == ERR_PERM && !disk_differs)
		rv = e->code = ERR_NOT_FOUND;
	return rv;
}

/* Checks the locally recorded disk ID and then the node table, and records the ID only if both
 * agree. The table check also registers a joining node as a candidate replacement. A bootstrap
 * node that lost its disk is not a candidate, so it is rejected before that check. */
static int admit_peer(void *arg, uint64_t id, const uint8_t disk_id[16], bool joined, struct err *e)
{
	struct peers *p = arg;
	struct err table_error = { 0 };
	int local_rv = peer_disks_check(p->disks, id, disk_id, joined, e), rv = 0;

	if (local_rv && (local_rv != ERR_PERM || !joined))
		return local_rv;
	if (p->node)
		rv = check_node_table(p, id, disk_id, &table_error);
	if (local_rv)
		return local_rv;
	if (rv) {
		*e = table_error;
		return rv;
	}
	return peer_disks_admit(p->disks, id, disk_id, joined, e);
}

static bool on_rejected(void *arg, uint64_t id, const char *reason)
{
	struct peers *p = arg;

	(void)reason; /* the transport has logged it */
	return peer_disks_on_rejected(p->disks, id);
}

static bool is_revoked(void *arg, const char *name)
{
	struct peers *p = arg;

	return p->node && node_table_revokes(node_table_get(p->node), name);
}

struct peer_admission peers_admit(struct peers *p)
{
	return (struct peer_admission){ admit_peer, on_rejected, p, is_revoked };
}

/* ---- node table changes ------------------------------------------------------------------ */

static void record_disk(struct peers *p, const struct node_table *t, const struct node_row *m)
{
	bool joined = m->replaced || !node_mask_has(t->bootstrap_nodes, m->id);
	const uint8_t *disk = node_row_has_disk(m) ? m->disk_id : NULL;
	struct err e = { 0 };
	int rv = 0;

	if (m->replaced)
		rv = peer_disks_approve(p->disks, m->id, disk, m->version, &e);
	else if (disk)
		rv = peer_disks_learn(p->disks, m->id, disk, joined, &e);
	if (rv)
		log_event(LOG_WARN, "peer_disks_save_failed", "reason=%s", log_quote(e.msg));
}

static void on_table_changed(void *arg)
{
	struct peers *p = arg;
	const struct node_table *t = node_table_get(p->node);
	unsigned id;

	if (!t->epoch)
		return;
	transport_close_revoked(p->net);
	for (id = 1; id < NODE_ID_LIMIT; id++) {
		const struct node_row *m = &t->rows[id];
		struct err e = { 0 };

		if (id == node_id(p->node))
			continue;
		if (m->state == NODE_STATE_GONE ||
		    (m->state == NODE_STATE_NONE && !node_set_has(&p->configured, id))) {
			transport_remove_peer(p->net, id);
			continue;
		}
		if (m->state == NODE_STATE_NONE)
			continue;
		if (p->disks)
			record_disk(p, t, m);
		if (m->address[0] && transport_set_peer(p->net, id, m->address, &e))
			log_event(LOG_WARN, "peer_address_invalid", "peer=%u reason=%s", id,
				  log_quote(e.msg));
	}
}

void peers_watch(struct peers *p, struct net *net, struct node *node)
{
	p->net = net;
	p->node = node;
	if (!net)
		return;
	node_table_watch(node, on_table_changed, p);
	on_table_changed(p);
}
