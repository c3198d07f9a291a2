/* Changes of groups asked for on any node: they go to the shard's leader, and what it
 * says comes back (messages: node_impl.h). */
#include "consensus/cluster/membership_change.h"
#include "base/alloc.h"
#include "base/logf.h"
#include "consensus/cluster/controller.h"
#include "consensus/leader_cache.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/replica.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define OP_TRANSFER 16
#define OP_MOVE 17 /* this and the next are orders to the meta shard's leader */
#define OP_BALANCE 18
#define WHY_MAX 200

struct change {
	struct list link;	       /* node->changes */
	struct shard *shard;	       /* whose leader is asked */
	uint32_t about;		       /* shard that is moved, if it is an order; else the same */
	struct node_change_call *call; /* of this node; NULL: of a peer */
	uint64_t peer, id;	       /* who asked, and by which number; or who was asked */
	uint32_t asked_on;	       /* node_peer(node, peer)->connection at that time */
	bool sent, done, in_group;
	struct group_change gc;
	uint8_t op;
	int status;
	char why[WHY_MAX];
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
	struct change *x = xcalloc(1, sizeof *x);

	x->shard = s;
	x->about = s ? s->id : 0;
	list_append(&state_of(n)->pending, &x->link);
	return x;
}

static void change_free(struct change *x)
{
	list_remove(&x->link);
	free(x);
}

/* True: a peer has asked and is answered; x is over.  False: its callback is due. */
static bool answer(struct node *n, struct change *x, int status, const char *why)
{
	struct buf *msg;

	x->in_group = x->sent = false;
	if (x->call) {
		x->done = true;
		x->status = status;
		snprintf(x->why, sizeof x->why, "%s", status ? why : "");
		node_request_poll(n);
		return false;
	}
	if (node_peer(n, x->peer)->connection == x->asked_on) {
		msg = node_message_begin(n, MSG_CHANGE_RESPONSE);
		buf_u64(msg, x->id);
		buf_u32(msg, (uint32_t)status);
		buf_put(msg, why, status ? strlen(why) : 0);
		node_message_send(n, x->peer);
	}
	return true;
}

static void finish(struct node *n, struct change *x, int status, const char *why)
{
	if (answer(n, x, status, why))
		change_free(x);
}

/* ---- at the leader ----------------------------------------------------------------- */

static void on_changed(struct group_change *c, int status)
{
	struct change *x = c->arg;

	finish(x->shard->node, x, status, err_text(status));
}

/* The leader tells a node without an empty replica to make one. */
static int want_replica(struct shard *s, uint64_t id, struct err *e)
{
	struct node *n = s->node;

	if (!node_peer(n, id)->connected_ms)
		return err_set(e, ERR_BUSY, "node %" PRIu64 " is not connected", id);
	replica_ask(n, s->id, id);
	return err_set(e, ERR_BUSY,
		       "node %" PRIu64 " was told to make an empty replica of "
		       "shard %u",
		       id, s->id);
}

static int transfer(struct shard *s, uint64_t to, struct err *e)
{
	int rv = group_transfer(s->group, to);

	if (rv)
		return err_set(e, rv, "shard %u to node %" PRIu64 ": %s", s->id, to, err_text(rv));
	return 0;
}

static bool is_order(uint8_t op)
{
	return op == OP_MOVE || op == OP_BALANCE;
}

static int order(struct node *n, const struct change *x, struct err *e)
{
	if (x->op == OP_BALANCE)
		return steward_balance(n, e);
	return steward_move(n, x->about, (uint8_t)x->gc.id, (uint8_t)(x->gc.id >> 8), e);
}

static void run_here(struct node *n, struct change *x)
{
	struct shard *s = x->shard;
	struct err e = { 0 };
	int rv;

	if (!shard_works(s) || replica_is_retiring(s) || s->role != GROUP_LEADER) {
		finish(n, x, ERR_NOT_LEADER, "the node asked leads it no more");
		return;
	}
	if (is_order(x->op)) {
		finish(n, x, order(n, x, &e), e.msg);
		return;
	}
	if (x->op == OP_TRANSFER) {
		finish(n, x, transfer(s, x->gc.id, &e), e.msg);
		return;
	}
	x->gc.op = (enum group_change_op)x->op;
	x->gc.cb = on_changed;
	x->gc.arg = x;
	rv = group_change(s->group, &x->gc, &e);
	if (rv == ERR_NOT_FOUND && x->op == GROUP_ADD)
		rv = want_replica(s, x->gc.id, &e);
	if (rv) {
		finish(n, x, rv, e.msg);
		return;
	}
	x->in_group = true;
	shard_refresh_deadline(s);
}

static bool is_change(uint8_t op, uint64_t id)
{
	if (op == OP_BALANCE)
		return id == 0;
	if (op == OP_MOVE)
		return id < 1u << 16; /* looked at by whom it is for */
	return (op <= GROUP_REMOVE || op == OP_TRANSFER) && id && id < NET_NODE_MAX;
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c), node;
	uint32_t shard = cursor_u32(c);
	uint8_t op = cursor_u8(c), to_one;
	struct change *x;

	node = cursor_u64(c);
	to_one = cursor_u8(c);
	if (!cursor_done(c) || shard >= node_shards(n) || to_one > 1 || !is_change(op, node)) {
		node_log_malformed(peer, MSG_CHANGE_REQUEST);
		return;
	}
	x = change_new(n, node_shard(n, is_order(op) ? 0 : shard));
	x->about = shard;
	x->peer = peer;
	x->id = id;
	x->asked_on = node_peer(n, peer)->connection;
	x->op = op;
	x->gc.id = node;
	x->gc.to_one = to_one;
	if (x->shard->role != GROUP_LEADER)
		lead_redirect(n, x->shard, peer);
	node_request_poll(n);
	run_here(n, x);
}

/* ---- where it was asked for --------------------------------------------------------- */

static void send_to(struct node *n, struct change *x, uint64_t peer)
{
	struct buf *msg;

	x->peer = peer;
	x->id = ++state_of(n)->last_id;
	x->sent = true;
	msg = node_message_begin(n, MSG_CHANGE_REQUEST);
	buf_u64(msg, x->id);
	buf_u32(msg, x->about);
	buf_u8(msg, x->op);
	buf_u64(msg, x->gc.id);
	buf_u8(msg, x->gc.to_one);
	if (node_message_send(n, peer))
		finish(n, x, ERR_UNAVAILABLE, "no way to the leader");
}

static void ask(struct node *n, uint32_t shard, uint8_t op, uint64_t id, bool to_one,
		struct node_change_call *call)
{
	struct change *x;
	uint64_t peer;

	if (shard >= node_shards(n))
		shard = node_shards(n); /* no such one: answered all the same */
	x = change_new(n, shard < node_shards(n) ? node_shard(n, is_order(op) ? 0 : shard) : NULL);
	x->about = shard;
	x->call = call;
	x->op = op;
	x->gc.id = id;
	x->gc.to_one = to_one;
	node_request_poll(n);
	if (!x->shard || !is_change(op, id)) {
		finish(n, x, ERR_INVALID, x->shard ? "no such node" : "no such shard");
		return;
	}
	if (x->shard->role == GROUP_LEADER) {
		run_here(n, x);
		return;
	}
	peer = lead_of(n, x->shard);
	if (peer)
		send_to(n, x, peer);
	else
		finish(n, x, ERR_NOT_LEADER, "no leader is known");
}

void node_change(struct node *n, uint32_t shard, enum group_change_op op, uint64_t id, bool to_one,
		 struct node_change_call *c)
{
	ask(n, shard, (uint8_t)op, id, to_one, c);
}

void node_transfer_to(struct node *n, uint32_t shard, uint64_t to, struct node_change_call *c)
{
	ask(n, shard, OP_TRANSFER, to, false, c);
}

void node_move(struct node *n, uint32_t shard, uint8_t from, uint8_t to, struct node_change_call *c)
{
	ask(n, shard, OP_MOVE, from | (uint64_t)to << 8, false, c);
}

void node_balance(struct node *n, struct node_change_call *c)
{
	ask(n, 0, OP_BALANCE, 0, false, c);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	size_t len = cursor_left(c);
	char why[WHY_MAX];

	if (c->bad)
		return;
	if (len >= sizeof why)
		len = sizeof why - 1;
	memcpy(why, c->p, len);
	why[len] = 0;
	LIST_FOREACH(it, &state_of(n)->pending) {
		struct change *x = container_of(it, struct change, link);

		if (!x->sent || x->peer != peer || x->id != id)
			continue;
		lead_was_wrong(n, x->shard->id, peer, status);
		finish(n, x, status, why);
		return;
	}
}

/* ---- ends ---------------------------------------------------------------------------- */

static struct change *take(struct node *n)
{
	struct list *it = list_pop(&state_of(n)->pending);

	return it ? container_of(it, struct change, link) : NULL;
}

static unsigned count(struct node *n)
{
	unsigned k = 0;

	LIST_FOREACH(it, &state_of(n)->pending)
		k++;
	return k;
}

static bool on_poll(void *arg)
{
	struct node *n = arg;

	/* What a callback asks for waits for the next round. */
	unsigned left = count(n);
	struct change *x;
	bool did = false;

	while (left-- && (x = take(n)) != NULL) {
		struct node_change_call *call = x->call;
		char why[WHY_MAX];
		int status = x->status;

		if (!x->done) {
			list_append(&state_of(n)->pending, &x->link);
			continue;
		}
		memcpy(why, x->why, sizeof why);
		free(x);
		call->cb(call, status, why);
		did = true;
	}
	return did;
}

/* The group of `s` is closed, or where that is NULL the link to `peer` is. */
static void gone(struct node *n, const struct shard *s, uint64_t peer, const char *why)
{
	unsigned left = count(n);
	struct change *x;

	while (left-- && (x = take(n)) != NULL) {
		bool is = s ? x->in_group && x->shard == s : x->sent && x->peer == peer;

		if (is && answer(n, x, ERR_UNKNOWN_OUTCOME, why))
			free(x);
		else
			list_append(&state_of(n)->pending, &x->link);
	}
}

void changes_gone(struct shard *s)
{
	gone(s->node, s, 0, "the replica stopped");
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;

	gone(n, NULL, peer, "the leader's link broke");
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
