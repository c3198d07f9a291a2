/* A replica report lists the shards that a node stores and, for those that it leads, the members
 * and their replication progress. This file builds the local report, polls the peers for theirs,
 * and merges them into the view of the cluster from which replica placement is planned. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/placement/replica_report.h"
#include "consensus/placement/shard_table.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

#define READY_LAG_MAX 64 /* entries; the same limit as for a promotion (docs/decisions/0010) */

enum { SHARD_BUSY = 1 };
enum { MEMBER_VOTER = 1, MEMBER_READY = 2, MEMBER_UNCONFIRMED = 4 };

struct replica_poller {
	struct list waiting; /* callers of the running poll */
	struct list queued;  /* callers that wait for the next poll */
	uint32_t round;
	bool polling;
	struct node_set pending; /* peers that have not responded yet */
	uint64_t deadline_ms;
	struct node_set unresponsive; /* peers that timed out */
	struct cluster_view view;
};

static struct replica_poller *state_of(const struct node *n)
{
	return node_modules(n)->replica_poller;
}

struct node_set node_reachable_set(const struct node *n)
{
	struct node_set up = *node_connected_nodes(n);

	if (!node_is_worker(n))
		node_set_add(&up, node_id(n));
	return up;
}

const struct shard_report *replica_report_get(const struct node *n, uint32_t shard)
{
	return &state_of(n)->view.shard[shard];
}

bool replica_report_missing(const struct node *n, uint16_t id, uint32_t shard)
{
	const struct cluster_view_node *p = &state_of(n)->view.peer[id];

	return p->responded && !(p->replicas[shard / 8] >> shard % 8 & 1);
}

/* ---- Encoding the local report ----------------------------------------------------------- */

static bool has_replica(const struct shard *s)
{
	/* An initial voter of a new shard must not be removed before it has started. */
	if (shard_table_is_unchecked(s->node, s->id) || replica_is_bootstrapping(s))
		return true;
	return (s->group || s->faulty) && !replica_loss_is_durable(s);
}

static bool is_leader(const struct shard *s)
{
	return !s->faulty && s->group && s->role == RAFT_GROUP_LEADER;
}

static bool is_caught_up(const struct node *n, const struct raft_group_info *gi, unsigned i)
{
	uint64_t id = gi->conf.members[i].id;

	return id == node_id(n) || (node_peer(n, id)->connected_ms &&
				    gi->member_match[i] + READY_LAG_MAX >= gi->last_index);
}

static void encode_shard(struct node *n, const struct shard *s, struct buf *out)
{
	struct raft_group_info gi;
	unsigned i;

	raft_group_info(s->group, &gi);
	buf_u16(out, (uint16_t)s->id);
	buf_u64(out, gi.term);
	buf_u8(out, gi.changing || gi.transferring || !gi.conf_committed ? SHARD_BUSY : 0);
	buf_u8(out, (uint8_t)gi.conf.n);
	for (i = 0; i < gi.conf.n; i++) {
		const struct raft_group_member *m = &gi.conf.members[i];

		buf_varint(out, m->id);
		buf_u8(out, (uint8_t)((m->voter ? MEMBER_VOTER : 0) |
				      (m->id == gi.unconfirmed_voter ? MEMBER_UNCONFIRMED : 0) |
				      (is_caught_up(n, &gi, i) ? MEMBER_READY : 0)));
		buf_u64(out, m->id == node_id(n) ? gi.last_index : gi.member_match[i]);
	}
}

/* Appends the body of a REPORT_RESPONSE. */
static void encode_report(struct node *n, uint32_t round, struct buf *out)
{
	uint8_t replicas[SHARDS_MAX / 8] = { 0 };
	uint16_t led = 0;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++) {
		if (has_replica(node_shard(n, i)))
			replicas[i / 8] |= (uint8_t)(1 << i % 8);
		if (is_leader(node_shard(n, i)))
			led++;
	}
	buf_u32(out, round);
	buf_put(out, node_config(n)->disk_id, 16);
	buf_put(out, replicas, sizeof replicas);
	buf_u16(out, led);
	for (i = 0; led && i < node_shard_count(n); i++)
		if (is_leader(node_shard(n, i)))
			encode_shard(n, node_shard(n, i), out);
}

/* ---- Merging reports --------------------------------------------------------------------- */

/* Merges one shard's report. If two nodes claim the leadership, the higher term wins. */
static bool merge_shard(struct cluster_view *view, uint32_t n_shards, uint64_t from,
			struct cursor *c)
{
	struct shard_report p = { .known = true, .leader = (uint16_t)from };
	uint32_t shard = cursor_u16(c);
	uint64_t term = cursor_u64(c);
	uint8_t members, k;

	p.busy = cursor_u8(c) & SHARD_BUSY;
	members = cursor_u8(c);
	for (k = 0; k < members && !c->bad; k++) {
		uint16_t id = (uint16_t)cursor_varint_max(c, NODE_ID_MAX);
		uint8_t flags = cursor_u8(c);
		uint64_t match = cursor_u64(c);

		if (!id)
			c->bad = true;
		if (flags & MEMBER_UNCONFIRMED)
			p.unconfirmed_voter = id;
		/* The planner cannot represent this many replicas, so it must skip the shard. */
		if (p.n == PLACEMENT_REPLICAS_MAX) {
			p.busy = true;
			continue;
		}
		p.member[p.n].id = id;
		p.member[p.n].voter = flags & MEMBER_VOTER;
		p.member[p.n].ready = flags & MEMBER_READY;
		p.member[p.n++].match = match;
	}
	if (c->bad || shard >= n_shards)
		return false;
	if (!view->shard[shard].known || term > view->term[shard]) {
		view->shard[shard] = p;
		view->term[shard] = term;
	}
	return true;
}

bool cluster_view_merge(struct cluster_view *view, uint32_t n_shards, const struct node_row *m,
			uint64_t from, struct cursor *c)
{
	static const uint8_t zero_id[16];
	struct cluster_view_node *p = &view->peer[from];
	const uint8_t *disk = cursor_bytes(c, 16);
	const uint8_t *replicas = cursor_bytes(c, sizeof p->replicas);
	uint16_t led = cursor_u16(c);

	if (c->bad)
		return false;
	while (led && merge_shard(view, n_shards, from, c))
		led--;
	if (led || !cursor_done(c))
		return false;
	/* A missing replica is meaningful only if the report is about the node's registered
	 * disk. */
	if (!memcmp(disk, zero_id, 16) || !node_row_has_disk(m) || !memcmp(disk, m->disk_id, 16)) {
		memcpy(p->replicas, replicas, sizeof p->replicas);
		p->responded = true;
	}
	return true;
}

static void merge_report(struct node *n, uint64_t from, struct cursor *c)
{
	if (!cluster_view_merge(&state_of(n)->view, node_shard_count(n),
				&node_table_get(n)->rows[from], from, c))
		node_log_malformed(from, MSG_REPORT_RESPONSE);
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t round = cursor_u32(c);
	struct buf *msg;

	if (!cursor_done(c))
		return;
	msg = node_message_begin(n, MSG_REPORT_RESPONSE);
	encode_report(n, round, msg);
	node_message_send(n, peer);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct replica_poller *poller = state_of(n);

	/* Even a late response shows that the peer is alive. */
	node_set_remove(&poller->unresponsive, peer);
	if (cursor_u32(c) != poller->round || !poller->polling ||
	    !node_set_has(&poller->pending, peer))
		return;
	node_set_remove(&poller->pending, peer);
	merge_report(n, peer, c);
	if (node_set_is_empty(poller->pending))
		node_request_tick(n);
}

/* ---- Polling ----------------------------------------------------------------------------- */

static void start_poll(struct node *n, uint64_t now_ms)
{
	struct replica_poller *poller = state_of(n);
	struct cursor c;
	struct buf *msg;

	poller->polling = true;
	poller->round++;
	poller->pending = *node_connected_nodes(n);
	poller->deadline_ms = now_ms + REPLICA_POLL_TIMEOUT_MS;
	for (unsigned id = 1; id < NODE_ID_LIMIT; id++)
		if (poller->view.peer[id].responded)
			poller->view.peer[id] = (struct cluster_view_node){ 0 };
	memset(poller->view.shard, 0, node_shard_count(n) * sizeof poller->view.shard[0]);
	/* Process the local report like a response from a peer. */
	msg = node_message_begin(n, MSG_REPORT_RESPONSE);
	encode_report(n, 0, msg);
	c = cursor_of(msg->data + 1, msg->len - 1);
	cursor_u32(&c);
	merge_report(n, node_id(n), &c);
	FOREACH_NODE(id, &poller->pending) {
		msg = node_message_begin(n, MSG_REPORT_REQUEST);
		buf_u32(msg, poller->round);
		if (node_message_send(n, id))
			node_set_remove(&poller->pending, id);
	}
}

void replica_poll_start(struct node *n, struct replica_poll_request *request)
{
	list_append(&state_of(n)->queued, &request->link);
	node_request_tick(n);
	node_request_poll(n);
}

void replica_poll_cancel(struct node *n, struct replica_poll_request *request)
{
	(void)n;
	list_remove(&request->link);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct replica_poller *poller = state_of(n);
	struct list *it;
	struct node_set awaited;
	char ids[128];

	poller->pending = node_set_intersection(poller->pending, *node_connected_nodes(n));
	awaited = node_set_difference(poller->pending, poller->unresponsive);
	if (poller->polling && (node_set_is_empty(awaited) || now_ms >= poller->deadline_ms)) {
		poller->polling = false;
		if (!node_set_is_empty(awaited))
			log_event(LOG_INFO, "replica_report_timeout", "peers=%s",
				  node_set_format(awaited, ids, sizeof ids));
		poller->unresponsive = node_set_union(poller->unresponsive, awaited);
		while ((it = list_pop(&poller->waiting))) {
			struct replica_poll_request *request =
				container_of(it, struct replica_poll_request, link);

			request->cb(request);
		}
	}
	if (poller->polling || list_empty(&poller->queued))
		return;
	while ((it = list_pop(&poller->queued)))
		list_append(&poller->waiting, it);
	start_poll(n, now_ms);
	if (node_set_is_empty(poller->pending))
		node_request_tick(n);
}

/* A peer that reconnects may have restarted, so polls wait for it again. */
static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;

	node_set_remove(&state_of(n)->unresponsive, peer);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.peer_up = on_peer_up,
	.close = on_close,
};

struct replica_poller *replica_poller_create(struct node *n)
{
	struct replica_poller *state = xcalloc(1, sizeof *state);

	list_init(&state->waiting);
	list_init(&state->queued);
	node_register(n, &handlers, n);
	node_register_message(n, MSG_REPORT_REQUEST, on_request, n);
	node_register_message(n, MSG_REPORT_RESPONSE, on_response, n);
	return state;
}
