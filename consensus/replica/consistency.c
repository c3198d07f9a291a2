/* Runs consistency checks, which detect replicas of a shard whose data differs. Periodically or at
 * an operator's request, the leader collects each replica's hashes at the same applied index. A
 * replica that differs from a majority of the voters is repaired. If no majority can agree, the
 * replicas stop until an operator chooses the authoritative one. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define VERIFY_WAIT_MS 15000 /* timeout for the leader's response, including its retries */

struct requester {
	uint64_t peer, id; /* `peer` is 0 for a local request */
	uint32_t connection;
};
struct check_run {
	uint64_t id, index, term, started_ms;
	unsigned tries, n_requesters;
	bool retry; /* a replica had already passed the index */
	struct consistency_poll poll;
	struct requester requesters[CONSISTENCY_REQUESTERS_MAX];
};

/* A local node_verify() request. */
struct verify_request {
	struct list link;	  /* in consistency_checker.verifies */
	struct node_verify *call; /* NULL if cancelled */
	uint64_t id, peer, due_ms;
	bool done;
	int status;
	struct consistency_result result;
};

struct shard_check {
	struct check_run *run; /* the check that this leader runs, or NULL */
	uint64_t next_ms;      /* time of the next periodic check */
	/* The request to respond to once shard.pause_index has been applied. */
	uint64_t pending_run, pending_peer;
	/* The last request to which this replica responded. */
	uint64_t reported_run, reported_peer;
};

struct consistency_checker {
	uint64_t interval_ms; /* 0 disables periodic checks */
	uint64_t next_run, next_id;
	struct list verifies; /* pending node_verify() requests */
	struct shard_check shards[];
};

static struct consistency_checker *state_of(const struct node *n)
{
	return node_modules(n)->consistency_checker;
}

static struct shard_check *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* ---- Replica ----------------------------------------------------------------------------- */

static void record_hashes(struct shard *s, uint64_t peer, const struct consistency_hashes *r);

static void report_hashes(struct shard *s, uint64_t peer, uint64_t run, bool index_passed)
{
	struct node *n = s->node;
	struct consistency_hashes r = { .shard = s->id, .run = run, .index_passed = index_passed };
	struct buf *msg;

	store_roots(shard_store(s), &r.roots);
	shard_state(s)->reported_run = run;
	shard_state(s)->reported_peer = peer;
	if (!peer) {
		record_hashes(s, node_id(n), &r);
		return;
	}
	msg = node_message_begin(n, MSG_HASH_RESPONSE);
	consistency_hashes_put(msg, &r);
	node_message_send(n, peer);
}

/* Reports the hashes now, or as soon as `index` has been applied. */
static void report_at_index(struct shard *s, uint64_t peer, uint64_t run, uint64_t index)
{
	uint64_t applied = store_meta(shard_store(s))->applied_index;

	s->pause_index = 0;
	if (applied >= index) {
		report_hashes(s, peer, run, applied > index);
		return;
	}
	s->pause_index = index;
	shard_state(s)->pending_run = run;
	shard_state(s)->pending_peer = peer;
}

void consistency_on_applied(struct shard *s, uint64_t index)
{
	if (index != s->pause_index)
		return;
	s->pause_index = 0;
	report_hashes(s, shard_state(s)->pending_peer, shard_state(s)->pending_run, false);
}

static void on_hash_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c), index = cursor_u64(c);

	if (!cursor_done(c) || shard >= node_shard_count(n) || !index) {
		node_log_malformed(peer, MSG_HASH_REQUEST);
		return;
	}
	/* A replica that cannot respond is left out of the comparison. */
	if (shard_is_healthy(node_shard(n, shard)) && !replica_is_retiring(node_shard(n, shard)))
		report_at_index(node_shard(n, shard), peer, run, index);
}

static void stop_replica(struct shard *s, enum consistency_verdict verdict)
{
	struct err reason = { 0 };

	if (verdict == CONSISTENCY_DIFFERS)
		err_set(&reason, ERR_CORRUPT,
			"the replica differs from the majority of the replicas");
	else
		err_set(&reason, ERR_CORRUPT,
			"the replicas have diverged and no majority agrees; choose "
			"the authoritative one with quipuctl replica repair");
	shard_fail(s, verdict == CONSISTENCY_DIFFERS ? FAULT_STATE : FAULT_DIVERGED, &reason);
}

static void on_mismatch(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c);
	uint8_t verdict = cursor_u8(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shard_count(n) ||
	    (verdict != CONSISTENCY_DIFFERS && verdict != CONSISTENCY_DIVERGED)) {
		node_log_malformed(peer, MSG_HASH_MISMATCH);
		return;
	}
	s = node_shard(n, shard);
	/* Accept a mismatch only from the current leader, and only for the hashes last sent to
	 * it. */
	if (shard_is_healthy(s) && s->leader == peer && s->role != RAFT_GROUP_LEADER &&
	    shard_state(s)->reported_peer == peer && shard_state(s)->reported_run == run)
		stop_replica(s, verdict);
}

/* ---- Leader ------------------------------------------------------------------------------ */

static void deliver_result(struct node *n, const struct requester *requester, int status,
			   const struct consistency_result *res)
{
	struct buf *msg;

	if (!requester->peer) {
		LIST_FOREACH(it, &state_of(n)->verifies) {
			struct verify_request *v = container_of(it, struct verify_request, link);

			if (v->id != requester->id || v->peer)
				continue;
			v->done = true;
			v->status = status;
			v->result = *res;
			node_request_poll(n);
		}
		return;
	}
	if (node_peer(n, requester->peer)->connection != requester->connection)
		return;
	msg = node_message_begin(n, MSG_VERIFY_RESPONSE);
	buf_u64(msg, requester->id);
	buf_u32(msg, (uint32_t)status);
	consistency_result_put(msg, res);
	node_message_send(n, requester->peer);
}

static void finish_run(struct shard *s, int status, const struct consistency_result *res)
{
	static const struct consistency_result none;
	struct check_run *r = shard_state(s)->run;
	unsigned i;

	shard_state(s)->run = NULL;
	for (i = 0; i < r->n_requesters; i++)
		deliver_result(s->node, &r->requesters[i], status, res ? res : &none);
	free(r);
}

void consistency_cancel(struct shard *s)
{
	s->pause_index = shard_state(s)->reported_run = 0;
	if (shard_state(s)->run)
		finish_run(s, ERR_NOT_LEADER, NULL);
}

static void send_mismatch(struct shard *s, uint64_t peer, uint64_t run, enum consistency_verdict v)
{
	struct node *n = s->node;
	struct buf *msg = node_message_begin(n, MSG_HASH_MISMATCH);

	buf_u32(msg, s->id);
	buf_u64(msg, run);
	buf_u8(msg, (uint8_t)v);
	node_message_send(n, peer);
}

static void enforce_result(struct shard *s, uint64_t run, const struct consistency_result *res)
{
	struct node *n = s->node;
	char same[128], differ[128], silent[128];
	struct node_set to_stop = res->diverged ? node_set_union(res->same, res->differ) :
						  res->differ;
	enum consistency_verdict v = res->diverged ? CONSISTENCY_DIVERGED : CONSISTENCY_DIFFERS;

	metric_add(M_CONSISTENCY_CHECKS, 1);
	if (node_set_is_empty(to_stop))
		return;
	metric_add(M_CONSISTENCY_MISMATCHES, 1);
	node_set_format(res->same, same, sizeof same);
	node_set_format(res->differ, differ, sizeof differ);
	node_set_format(res->unresponsive, silent, sizeof silent);
	log_event(LOG_ERROR, res->diverged ? "replicas_diverged" : "replicas_differ",
		  "shard=%u index=%" PRIu64 " same=%s differ=%s unresponsive=%s", s->id, res->index,
		  same, differ, silent);
	FOREACH_NODE(peer, &to_stop)
		if (peer != node_id(n))
			send_mismatch(s, peer, run, v);
	if (node_set_has(&to_stop, node_id(n)))
		stop_replica(s, v);
}

static void request_hashes(struct shard *s)
{
	struct node *n = s->node;
	struct check_run *r = shard_state(s)->run;
	const struct raft_group_conf *conf = raft_group_conf(s->group);
	struct raft_group_info gi;
	uint64_t run, index;
	unsigned i;
	struct buf *msg;

	raft_group_info(s->group, &gi);
	run = r->id = ++state_of(n)->next_run;
	index = r->index = gi.last_index;
	r->term = s->term;
	r->retry = false;
	memset(&r->poll, 0, sizeof r->poll);
	for (i = 0; i < conf->n; i++) {
		r->poll.replicas[i].id = conf->members[i].id;
		r->poll.replicas[i].voter = conf->members[i].voter;
	}
	r->poll.n = conf->n;
	for (i = 0; i < conf->n; i++) {
		uint64_t id = conf->members[i].id;

		if (id == node_id(n) || !node_peer(n, id)->connected_ms)
			continue;
		msg = node_message_begin(n, MSG_HASH_REQUEST);
		buf_u32(msg, s->id);
		buf_u64(msg, run);
		buf_u64(msg, index);
		node_message_send(n, id);
	}
	report_at_index(s, 0, run, index);
}

/* Starts a check or joins the running one. On success, `requester`, if not NULL, later receives
 * the result. */
static int start_check(struct shard *s, const struct requester *requester, uint64_t now_ms)
{
	struct check_run *r = shard_state(s)->run;
	bool fresh = !r;

	if (!shard_is_healthy(s) || s->role != RAFT_GROUP_LEADER || node_is_stopping(s->node))
		return ERR_NOT_LEADER;
	if (!raft_group_conf(s->group)->n || (r && r->n_requesters == CONSISTENCY_REQUESTERS_MAX))
		return ERR_BUSY;
	if (fresh) {
		r = shard_state(s)->run = xcalloc(1, sizeof *r);
		node_activate_shard(s->node, s->id);
		r->started_ms = now_ms;
	}
	if (requester)
		r->requesters[r->n_requesters++] = *requester;
	if (fresh)
		request_hashes(s);
	return 0;
}

static bool all_responded(const struct node *n, const struct check_run *r)
{
	unsigned i;

	for (i = 0; i < r->poll.n; i++)
		if (!r->poll.replicas[i].responded &&
		    (r->poll.replicas[i].id == node_id(n) ||
		     node_peer(n, r->poll.replicas[i].id)->connected_ms))
			return false;
	return true;
}

static void advance_check(struct shard *s, uint64_t now_ms)
{
	struct check_run *r = shard_state(s)->run;
	struct consistency_result res;
	uint64_t id = r->id;

	if (!shard_is_healthy(s) || s->role != RAFT_GROUP_LEADER || s->term != r->term) {
		finish_run(s, ERR_NOT_LEADER, NULL);
		return;
	}
	node_activate_shard(s->node, s->id);
	if (!r->retry && !all_responded(s->node, r) &&
	    now_ms - r->started_ms < CONSISTENCY_TIMEOUT_MS)
		return;
	if (r->retry && ++r->tries < CONSISTENCY_ATTEMPTS) {
		r->started_ms = now_ms;
		request_hashes(s);
		return;
	}
	consistency_evaluate(&r->poll, &res);
	res.index = r->index;
	finish_run(s, 0, &res);
	enforce_result(s, id, &res);
}

static void record_hashes(struct shard *s, uint64_t peer, const struct consistency_hashes *in)
{
	struct check_run *r = shard_state(s)->run;
	unsigned i;

	if (!r || in->run != r->id)
		return;
	for (i = 0; i < r->poll.n && r->poll.replicas[i].id != peer; i++)
		;
	if (i == r->poll.n)
		return;
	if (in->index_passed || in->roots.index != r->index) {
		r->retry = true;
		return;
	}
	r->poll.replicas[i].responded = true;
	r->poll.replicas[i].roots = in->roots;
}

static void on_hash_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct consistency_hashes r;

	if (!consistency_hashes_get(&r, c->p, cursor_left(c)) || r.shard >= node_shard_count(n)) {
		node_log_malformed(peer, MSG_HASH_RESPONSE);
		return;
	}
	record_hashes(node_shard(n, r.shard), peer, &r);
}

/* ---- Operator requests ------------------------------------------------------------------- */

static void on_verify_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	static const struct consistency_result none;
	struct requester requester = { .peer = peer, .connection = node_peer(n, peer)->connection };
	uint32_t shard;
	int rv;

	requester.id = cursor_u64(c);
	shard = cursor_u32(c);
	if (!cursor_done(c) || shard >= node_shard_count(n)) {
		node_log_malformed(peer, MSG_VERIFY_REQUEST);
		return;
	}
	rv = start_check(node_shard(n, shard), &requester, node_now_ms(n));
	if (rv == ERR_NOT_LEADER)
		leader_cache_redirect(n, node_shard(n, shard), peer);
	if (rv)
		deliver_result(n, &requester, rv, &none);
}

static void on_verify_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	struct consistency_result res;

	if (c->bad || !consistency_result_get(&res, c->p, cursor_left(c)) || status > 0) {
		node_log_malformed(peer, MSG_VERIFY_RESPONSE);
		return;
	}
	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify_request *v = container_of(it, struct verify_request, link);

		if (v->id != id || v->peer != peer || v->done)
			continue;
		v->done = true;
		v->status = status;
		v->result = res;
		node_request_poll(n);
	}
}

void node_verify(struct node *n, uint32_t shard, struct node_verify *call)
{
	struct verify_request *v = xcalloc(1, sizeof *v);
	uint64_t now_ms = node_now_ms(n);
	struct requester requester = { .id = ++state_of(n)->next_id };
	struct shard *s = shard < node_shard_count(n) ? node_shard(n, shard) : NULL;
	struct buf *msg;

	v->call = call;
	v->id = requester.id;
	v->due_ms = now_ms + VERIFY_WAIT_MS;
	call->priv = v;
	list_append(&state_of(n)->verifies, &v->link);
	node_request_poll(n);
	if (!s) {
		v->status = ERR_NOT_FOUND;
	} else if (s->role == RAFT_GROUP_LEADER) {
		v->status = start_check(s, &requester, now_ms);
	} else {
		v->peer = leader_cache_route_directly(s);
		msg = node_message_begin(n, MSG_VERIFY_REQUEST);
		buf_u64(msg, v->id);
		buf_u32(msg, shard);
		v->status = !v->peer			  ? ERR_NOT_LEADER :
			    node_message_send(n, v->peer) ? ERR_UNAVAILABLE :
							    0;
	}
	v->done |= v->status != 0;
}

void node_verify_cancel(struct node *n, struct node_verify *call)
{
	struct verify_request *v = call->priv;

	(void)n;
	v->call = NULL;
	v->done = true;
}

static bool on_poll(void *arg)
{
	struct node *n = arg;
	bool progress = false;

	LIST_FOREACH_SAFE(it, &state_of(n)->verifies) {
		struct verify_request *v = container_of(it, struct verify_request, link);

		if (!v->done)
			continue;
		list_remove(&v->link);
		if (v->call)
			v->call->cb(v->call, v->status, &v->result);
		free(v);
		progress = true;
	}
	return progress;
}

/* ---- Event handlers ---------------------------------------------------------------------- */

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;

	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify_request *v = container_of(it, struct verify_request, link);

		if (v->peer != peer || v->done)
			continue;
		v->done = true;
		v->status = ERR_UNAVAILABLE;
		node_request_poll(n);
	}
}

/* The first check runs at a random point in the interval, which spreads the shards over time. */
static void start_periodic_check(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	uint64_t interval_ms = state_of(n)->interval_ms;

	if (!shard_state(s)->next_ms)
		shard_state(s)->next_ms = now_ms + rand_below(node_env(n)->rand, interval_ms) + 1;
	if (now_ms < shard_state(s)->next_ms)
		return;
	shard_state(s)->next_ms = now_ms + interval_ms;
	if (s->role == RAFT_GROUP_LEADER && shard_has_peers(s))
		start_check(s, NULL, now_ms);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;

	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify_request *v = container_of(it, struct verify_request, link);

		if (v->done || now_ms < v->due_ms)
			continue;
		v->done = true;
		v->status = ERR_TIMEOUT;
		node_request_poll(n);
	}
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);

		if (shard_state(s)->run)
			advance_check(s, now_ms);
		else if (state_of(n)->interval_ms && shard_is_healthy(s) && !node_is_stopping(n))
			start_periodic_check(s, now_ms);
	}
}

static void on_close(void *arg)
{
	struct node *n = arg;
	struct list *it;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++) {
		free(shard_state(node_shard(n, i))->run);
		shard_state(node_shard(n, i))->run = NULL;
	}
	while ((it = list_pop(&state_of(n)->verifies)))
		free(container_of(it, struct verify_request, link));
	free(state_of(n));
}

uint64_t consistency_last_started(const struct node *n)
{
	return state_of(n)->next_run;
}

uint64_t consistency_last_reported(const struct shard *s)
{
	return shard_state(s)->reported_run;
}

static const struct subsystem_ops handlers = {
	.poll = on_poll,
	.tick = on_tick,
	.peer_down = on_peer_down,
	.close = on_close,
};

struct consistency_checker *consistency_checker_create(struct node *n)
{
	struct consistency_checker *state =
		xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	state->interval_ms = node_config(n)->consistency_check_ms;
	list_init(&state->verifies);
	node_register(n, &handlers, n);
	node_register_message(n, MSG_HASH_REQUEST, on_hash_request, n);
	node_register_message(n, MSG_HASH_RESPONSE, on_hash_response, n);
	node_register_message(n, MSG_HASH_MISMATCH, on_mismatch, n);
	node_register_message(n, MSG_VERIFY_REQUEST, on_verify_request, n);
	node_register_message(n, MSG_VERIFY_RESPONSE, on_verify_response, n);
	return state;
}
