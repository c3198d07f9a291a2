/* Exchanges the messages that suspend and wake idle Raft groups, and monitors the nodes on which
 * those groups rely. See quiescence.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/quiescence.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

struct quiescence {
	struct node *node;
	/* The peers that have shared a quiescent group with this node on their current connection.
	 * Heartbeats are exchanged only with these. */
	struct node_set monitored;
	struct node_set silent;	   /* their heartbeats are overdue, and their groups were woken */
	struct node_set lost_wake; /* a WAKE to them could not be sent */
	uint64_t heartbeat_due_ms, timer_due_ms;
	uint64_t contact_ms[NODE_ID_LIMIT]; /* monotonic time of each peer's last heartbeat */
};

static void record_contact(struct quiescence *q, uint64_t peer)
{
	node_set_add(&q->monitored, peer);
	node_set_remove(&q->silent, peer);
	q->contact_ms[peer] = node_now_ms(q->node);
}

static void send_wake(struct quiescence *q, uint32_t shard, uint64_t peer)
{
	struct net *net = node_env(q->node)->net;
	/* A replica can fail while another message is being built in the node's shared buffer. */
	uint8_t message[5] = { MSG_WAKE };

	put_u32(message + 1, shard);
	if (net->ops->send(net, peer, message, sizeof message, NULL, 0) == ERR_FULL)
		node_set_add(&q->lost_wake, peer);
}

uint64_t quiescence_wake_peer(void *arg, uint64_t peer)
{
	struct shard *s = arg;
	struct quiescence *q = node_modules(s->node)->quiescence;

	send_wake(q, s->id, peer);
	return q->contact_ms[peer];
}

void quiescence_try(struct shard *s)
{
	struct quiescence *q = node_modules(s->node)->quiescence;
	struct raft_group_info info;
	bool failed = false;
	struct buf *msg;

	if (shard_has_open_batch(s) || !raft_group_quiesce_leader(s->group))
		return;
	raft_group_info(s->group, &info);
	msg = node_message_begin(s->node, MSG_QUIESCE);
	buf_u32(msg, s->id);
	buf_u64(msg, info.term);
	buf_u64(msg, info.commit_index);
	FOREACH_NODE(peer, raft_group_quiescent_peers(s->group)) {
		/* The follower has just responded to the group's own heartbeats. */
		if (!node_set_has(&q->monitored, peer) || node_set_has(&q->silent, peer))
			record_contact(q, peer);
		failed |= node_message_send(s->node, peer) != 0;
	}
	if (failed)
		raft_group_wake(s->group);
}

static void on_quiesce(void *arg, uint64_t peer, struct cursor *c)
{
	struct quiescence *q = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t term = cursor_u64(c), index = cursor_u64(c);
	struct shard *s = node_find_shard(q->node, shard);

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_QUIESCE);
		return;
	}
	record_contact(q, peer);
	if (!s || !shard_is_healthy(s) || !raft_group_quiesce_follower(s->group, peer, term, index))
		send_wake(q, shard, peer);
}

static void wake_if_relying_on(struct shard *s, uint64_t peer)
{
	const struct node_set *peers = shard_is_healthy(s) ? raft_group_quiescent_peers(s->group) :
							     NULL;

	if (peers && node_set_has(peers, peer))
		raft_group_wake(s->group);
}

static void wake_all_relying_on(struct quiescence *q, uint64_t peer)
{
	for (uint32_t i = 0; i < node_shard_count(q->node); i++)
		wake_if_relying_on(node_shard(q->node, i), peer);
}

static void on_wake(void *arg, uint64_t peer, struct cursor *c)
{
	struct quiescence *q = arg;
	struct shard *s = node_find_shard(q->node, cursor_u32(c));

	if (!cursor_done(c))
		node_log_malformed(peer, MSG_WAKE);
	else if (s)
		wake_if_relying_on(s, peer);
}

/* ---- Node heartbeats --------------------------------------------------------------------- */

static void on_heartbeat(void *arg, uint64_t peer, struct cursor *c)
{
	bool wake_all = cursor_u8(c);

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_NODE_HEARTBEAT);
		return;
	}
	record_contact(arg, peer);
	if (wake_all)
		wake_all_relying_on(arg, peer);
}

static void send_heartbeats(struct quiescence *q, uint64_t now_ms)
{
	uint64_t interval_ms = node_config(q->node)->heartbeat_ms;

	q->heartbeat_due_ms = now_ms - now_ms % interval_ms + interval_ms;
	FOREACH_NODE(peer, &q->monitored) {
		buf_u8(node_message_begin(q->node, MSG_NODE_HEARTBEAT),
		       node_set_has(&q->lost_wake, peer) || node_set_has(&q->silent, peer));
		if (!node_message_send(q->node, peer))
			node_set_remove(&q->lost_wake, peer);
	}
}

/* A node in the last phase of shutdown ignores its peers, so it must not appear to be alive. */
static uint64_t next_deadline_ms(void *arg)
{
	struct quiescence *q = arg;

	return node_set_next(&q->monitored, 0) && !node_is_detached(q->node) ? q->timer_due_ms :
									       UINT64_MAX;
}

static void on_timer(void *arg, uint64_t now_ms)
{
	struct quiescence *q = arg;

	if (now_ms < next_deadline_ms(q))
		return;
	if (now_ms >= q->heartbeat_due_ms)
		send_heartbeats(q, now_ms);
	q->timer_due_ms = q->heartbeat_due_ms;
	FOREACH_NODE(peer, &q->monitored) {
		uint64_t overdue_ms = q->contact_ms[peer] + node_config(q->node)->election_ms / 2;

		if (now_ms < overdue_ms) {
			q->timer_due_ms = min_u64(q->timer_due_ms, overdue_ms);
		} else if (!node_set_has(&q->silent, peer)) {
			node_set_add(&q->silent, peer);
			wake_all_relying_on(q, peer);
		}
	}
}

/* raft_group_peer_down() wakes the groups. */
static void on_peer_down(void *arg, uint64_t peer)
{
	struct quiescence *q = arg;

	node_set_remove(&q->monitored, peer);
	node_set_remove(&q->lost_wake, peer);
}

static const struct subsystem_ops handlers = {
	.deadline_ms = next_deadline_ms,
	.timer = on_timer,
	.peer_down = on_peer_down,
	.close = free,
};

struct quiescence *quiescence_create(struct node *n)
{
	struct quiescence *q = xcalloc(1, sizeof *q);

	q->node = n;
	node_register(n, &handlers, q);
	node_register_message(n, MSG_QUIESCE, on_quiesce, q);
	node_register_message(n, MSG_WAKE, on_wake, q);
	node_register_message(n, MSG_NODE_HEARTBEAT, on_heartbeat, q);
	return q;
}
