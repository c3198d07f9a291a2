/* Routes membership changes to the shard's leader, executes them there and returns the outcome. */
#include "base/alloc.h"
#include "consensus/leader/proposal.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/membership_change.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define OP_TRANSFER 16
#define OP_BALANCE 18 /* goes to the controller, which leads shard 0 */
#define REASON_MAX 200

struct change {
	struct list link;	       /* in change_router.pending */
	struct shard *shard;	       /* the shard whose leader executes the request */
	struct node_change_call *call; /* NULL if the request came from a peer */
	uint64_t peer, id;	       /* the other node, and the request ID */
	uint32_t connection;	       /* the requester's connection counter */
	bool sent;		       /* forwarded to `peer`, which has not responded yet */
	bool in_raft;		       /* running in the local Raft group */
	bool done;		       /* the local callback is due */
	struct raft_group_change raft;
	uint8_t op; /* enum raft_group_change_op, or one of OP_* */
	int status;
	char reason[REASON_MAX];
};

struct change_router {
	struct list pending;
	uint64_t last_id;
};

static struct change_router *state_of(const struct node *n)
{
	return node_modules(n)->change_router;
}

static struct change *change_new(struct node *n, struct shard *s)
{
	struct change *change = xcalloc(1, sizeof *change);

	change->shard = s;
	list_append(&state_of(n)->pending, &change->link);
	return change;
}

static void change_free(struct change *change)
{
	list_remove(&change->link);
	free(change);
}

/* Delivers the outcome. Returns true if the request came from a peer and can be freed, or false
 * if its local callback is now scheduled. */
static bool deliver_outcome(struct node *n, struct change *change, int status, const char *reason)
{
	struct buf *msg;

	change->in_raft = change->sent = false;
	if (change->call) {
		change->done = true;
		change->status = status;
		snprintf(change->reason, sizeof change->reason, "%s", status ? reason : "");
		node_request_poll(n);
		return false;
	}
	if (node_peer(n, change->peer)->connection == change->connection) {
		msg = node_message_begin(n, MSG_CHANGE_RESPONSE);
		buf_u64(msg, change->id);
		buf_u32(msg, (uint32_t)status);
		buf_put(msg, reason, status ? strlen(reason) : 0);
		node_message_send(n, change->peer);
	}
	return true;
}

static void finish_change(struct node *n, struct change *change, int status, const char *reason)
{
	if (deliver_outcome(n, change, status, reason))
		change_free(change);
}

/* ---- Execution on the leader ------------------------------------------------------------- */

static void on_raft_change_done(struct raft_group_change *c, int status)
{
	struct change *change = c->arg;

	finish_change(change->shard->node, change, status, err_text(status));
}

/* Asks node `id` to create an empty replica. Always returns ERR_BUSY, so that the caller
 * retries. */
static int request_empty_replica(struct shard *s, uint64_t id, struct err *e)
{
	struct node *n = s->node;

	if (!node_peer(n, id)->connected_ms)
		return err_set(e, ERR_BUSY, "node %" PRIu64 " is not connected", id);
	replica_request_creation(n, s->id, id);
	return err_set(e, ERR_BUSY,
		       "node %" PRIu64 " is still creating an empty replica of shard %u", id,
		       s->id);
}

static int transfer_leadership(struct shard *s, uint64_t to, struct err *e)
{
	int rv;

	if (node_can_send(s->node, to) && shard_transfer_is_harmful(s, to))
		return err_set(
			e, ERR_BUSY,
			"cannot transfer the leadership of shard %u to node %" PRIu64
			": the node is degraded, or its links to the other replicas are poor",
			s->id, to);
	rv = proposal_transfer_leadership(s, to);
	if (rv)
		return err_set(e, rv,
			       "cannot transfer the leadership of shard %u to node %" PRIu64 ": %s",
			       s->id, to, err_text(rv));
	return 0;
}

static bool subsystem_delays_change(struct node *n, uint32_t shard)
{
	FOREACH_HANDLER(h, n, delays_membership_change)
		if (h->ops->delays_membership_change(h->arg, shard))
			return true;
	return false;
}

static void execute_change(struct node *n, struct change *change)
{
	struct shard *s = change->shard;
	struct err e = { 0 };
	int rv;

	if (!shard_is_healthy(s) || replica_is_retiring(s) || s->role != RAFT_GROUP_LEADER) {
		finish_change(n, change, ERR_NOT_LEADER, "the node no longer leads the shard");
		return;
	}
	if (change->op == OP_BALANCE) {
		finish_change(n, change, controller_balance(n, &e), e.msg);
		return;
	}
	if (change->op == OP_TRANSFER) {
		finish_change(n, change, transfer_leadership(s, change->raft.id, &e), e.msg);
		return;
	}
	if (change->op != RAFT_GROUP_ADD && subsystem_delays_change(n, s->id)) {
		finish_change(n, change, ERR_BUSY, "the previous change is still being recorded");
		return;
	}
	change->raft.op = (enum raft_group_change_op)change->op;
	change->raft.cb = on_raft_change_done;
	change->raft.arg = change;
	rv = raft_group_change(s->group, &change->raft, &e);
	if (rv == ERR_NOT_FOUND && change->op == RAFT_GROUP_ADD)
		rv = request_empty_replica(s, change->raft.id, &e);
	if (rv) {
		finish_change(n, change, rv, e.msg);
		return;
	}
	change->in_raft = true;
}

static bool is_valid_request(uint8_t op, uint64_t id)
{
	if (op == OP_BALANCE)
		return id == 0;
	return (op <= RAFT_GROUP_REMOVE || op == OP_TRANSFER) && id && id < NODE_ID_LIMIT;
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c), node;
	uint32_t shard = cursor_u32(c);
	uint8_t op = cursor_u8(c), allow_single_voter;
	struct change *change;

	node = cursor_u64(c);
	allow_single_voter = cursor_u8(c);
	if (!cursor_done(c) || shard >= node_shard_count(n) || allow_single_voter > 1 ||
	    !is_valid_request(op, node)) {
		node_log_malformed(peer, MSG_CHANGE_REQUEST);
		return;
	}
	change = change_new(n, node_shard(n, shard));
	change->peer = peer;
	change->id = id;
	change->connection = node_peer(n, peer)->connection;
	change->op = op;
	change->raft.id = node;
	change->raft.allow_single_voter = allow_single_voter;
	if (change->shard->role != RAFT_GROUP_LEADER)
		leader_cache_redirect(n, change->shard, peer);
	node_request_poll(n);
	execute_change(n, change);
}

/* ---- Requesting node --------------------------------------------------------------------- */

static void forward_change(struct node *n, struct change *change, uint64_t peer)
{
	struct buf *msg;

	change->peer = peer;
	change->id = ++state_of(n)->last_id;
	change->sent = true;
	msg = node_message_begin(n, MSG_CHANGE_REQUEST);
	buf_u64(msg, change->id);
	buf_u32(msg, change->shard->id);
	buf_u8(msg, change->op);
	buf_u64(msg, change->raft.id);
	buf_u8(msg, change->raft.allow_single_voter);
	if (node_message_send(n, peer))
		finish_change(n, change, ERR_UNAVAILABLE, "the shard's leader is unreachable");
}

static void submit_change(struct node *n, uint32_t shard, uint8_t op, uint64_t id,
			  bool allow_single_voter, struct node_change_call *call)
{
	struct change *change;
	uint64_t peer;

	change = change_new(n, shard < node_shard_count(n) ? node_shard(n, shard) : NULL);
	change->call = call;
	change->op = op;
	change->raft.id = id;
	change->raft.allow_single_voter = allow_single_voter;
	node_request_poll(n);
	if (!change->shard || !is_valid_request(op, id)) {
		finish_change(n, change, ERR_INVALID,
			      change->shard ? "no such node" : "no such shard");
		return;
	}
	if (change->shard->role == RAFT_GROUP_LEADER) {
		execute_change(n, change);
		return;
	}
	peer = leader_cache_route_directly(change->shard);
	if (peer)
		forward_change(n, change, peer);
	else
		finish_change(n, change, ERR_NOT_LEADER, "the shard has no known leader");
}

void node_change(struct node *n, uint32_t shard, enum raft_group_change_op op, uint64_t id,
		 bool allow_single_voter, struct node_change_call *c)
{
	submit_change(n, shard, (uint8_t)op, id, allow_single_voter, c);
}

int node_transfer(struct node *n, uint32_t shard, uint64_t to)
{
	if (shard >= node_shard_count(n) || !shard_is_healthy(node_shard(n, shard)))
		return ERR_NOT_FOUND;
	return proposal_transfer_leadership(node_shard(n, shard), to);
}

void node_transfer_to(struct node *n, uint32_t shard, uint64_t to, struct node_change_call *c)
{
	submit_change(n, shard, OP_TRANSFER, to, false, c);
}

void node_balance(struct node *n, struct node_change_call *c)
{
	submit_change(n, 0, OP_BALANCE, 0, false, c);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	char reason[REASON_MAX];

	if (c->bad)
		return;
	cursor_printable(c, reason, sizeof reason);
	LIST_FOREACH(it, &state_of(n)->pending) {
		struct change *change = container_of(it, struct change, link);

		if (!change->sent || change->peer != peer || change->id != id)
			continue;
		leader_cache_on_status(n, change->shard->id, peer, status);
		finish_change(n, change, status, reason);
		return;
	}
}

/* ---- Completion -------------------------------------------------------------------------- */

static struct change *pop_pending(struct node *n)
{
	struct list *it = list_pop(&state_of(n)->pending);

	return it ? container_of(it, struct change, link) : NULL;
}

static unsigned count_pending(struct node *n)
{
	unsigned k = 0;

	LIST_FOREACH(it, &state_of(n)->pending)
		k++;
	return k;
}

static bool on_poll(void *arg)
{
	struct node *n = arg;

	/* Requests that a callback submits wait for the next round. */
	unsigned remaining = count_pending(n);
	struct change *change;
	bool progress = false;

	while (remaining-- && (change = pop_pending(n)) != NULL) {
		struct node_change_call *call = change->call;
		char reason[REASON_MAX];
		int status = change->status;

		if (!change->done) {
			list_append(&state_of(n)->pending, &change->link);
			continue;
		}
		memcpy(reason, change->reason, sizeof reason);
		free(change);
		call->cb(call, status, reason);
		progress = true;
	}
	return progress;
}

/* Fails the changes that run in the Raft group of `s` or, if `s` is NULL, those sent to `peer`. */
static void fail_changes(struct node *n, const struct shard *s, uint64_t peer, const char *reason)
{
	unsigned remaining = count_pending(n);
	struct change *change;

	while (remaining-- && (change = pop_pending(n)) != NULL) {
		bool affected = s ? change->in_raft && change->shard == s :
				    change->sent && change->peer == peer;

		if (affected && deliver_outcome(n, change, ERR_UNKNOWN_OUTCOME, reason))
			free(change);
		else
			list_append(&state_of(n)->pending, &change->link);
	}
}

static void on_replica_stopped(void *arg, uint32_t shard)
{
	fail_changes(arg, node_shard(arg, shard), 0,
		     "the leader's replica stopped during the change");
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;

	fail_changes(n, NULL, peer, "the connection to the leader was lost");
}

static void on_close(void *arg)
{
	struct node *n = arg;
	struct list *it;

	while ((it = list_pop(&state_of(n)->pending)))
		free(container_of(it, struct change, link));
	free(state_of(n));
}

static const struct subsystem_ops handlers = {
	.poll = on_poll,
	.peer_down = on_peer_down,
	.replica_failed = on_replica_stopped,
	.replica_closing = on_replica_stopped,
	.close = on_close,
};

struct change_router *change_router_create(struct node *n)
{
	struct change_router *state = xcalloc(1, sizeof *state);

	list_init(&state->pending);
	node_register(n, &handlers, n);
	node_register_message(n, MSG_CHANGE_REQUEST, on_request, n);
	node_register_message(n, MSG_CHANGE_RESPONSE, on_response, n);
	return state;
}
