/* Transfers the leadership of a Raft group to another voter (Raft dissertation, section 3.10).
 *
 * A transfer is passed to libraft only when the target has the whole log, because libraft sends
 * TimeoutNow just once, at the first acknowledgement (bug B19 in docs/decisions/0003). */
#include "base/alloc.h"
#include "consensus/raft/raft_impl.h"

struct group_transfer {
	uint64_t to; /* the target node, or 0 */
	uint64_t deadline_ms;
	bool sent; /* the transfer has been passed to libraft */
};

struct group_transfer *transfer_new(void)
{
	return xcalloc(1, sizeof(struct group_transfer));
}

void transfer_poll(struct raft_group *g)
{
	struct raft_event ev = { 0 };
	raft_index match = 0;

	if (!g->transfer->to)
		return;
	if (!group_is_leader(g) || group_now(g) >= g->transfer->deadline_ms) {
		g->transfer->to = 0;
		return;
	}
	if (g->transfer->sent || raft_match_index(&g->raft, g->transfer->to, &match) ||
	    match != raft_last_index(&g->raft))
		return;
	g->transfer->sent = true;
	ev.type = RAFT_TRANSFER;
	ev.transfer.server_id = g->transfer->to;
	if (core_step(g, &ev))
		g->transfer->to = 0;
}

int raft_group_transfer(struct raft_group *g, uint64_t to)
{
	/* A transfer would leave the outcome of a pending membership change unknown. */
	if (group_is_leader(g) && change_is_unapplied(g))
		return ERR_BUSY;
	return raft_group_transfer_urgently(g, to);
}

int raft_group_transfer_urgently(struct raft_group *g, uint64_t to)
{
	if (!group_is_leader(g))
		return ERR_NOT_LEADER;
	if (g->transfer->to || raft_transferee(&g->raft))
		return ERR_BUSY;
	if (to == g->cfg.self || !conf_has_voter(&g->raft.configuration, to))
		return ERR_NOT_FOUND;
	raft_group_wake(g);
	g->transfer->to = to;
	group_notify(g);
	g->transfer->sent = false;
	g->transfer->deadline_ms = group_now(g) + g->cfg.election_ms;
	transfer_poll(g);
	return 0;
}

void transfer_cancel(struct raft_group *g)
{
	g->transfer->to = 0;
}

bool transfer_is_running(const struct raft_group *g)
{
	return g->transfer->to != 0;
}

uint64_t transfer_deadline_ms(const struct raft_group *g)
{
	return g->transfer->to ? g->transfer->deadline_ms : UINT64_MAX;
}
