#include "consensus/replica/consistency.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/leader_cache.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/replica.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define VERIFY_WAIT_MS 15000 /* for the leader's answer, all tries together */

struct compare_asker {
	uint64_t peer, id; /* peer 0: of this node */
	uint32_t link;
};
struct compare_run {
	uint64_t id, index, term, begun_ms;
	unsigned tries, n_askers;
	bool again; /* somebody was past it */
	struct compare_poll poll;
	struct compare_asker askers[COMPARE_ASKERS_MAX];
};

/* A call of this node. */
struct verify {
	struct list link;	  /* state_of(node)->verifies */
	struct node_verify *call; /* NULL: given up */
	uint64_t id, peer, due_ms;
	bool done;
	int status;
	struct compare_result result;
};

struct compare_shard {
	struct compare_run *run; /* of the leader; NULL: none */
	uint64_t next_ms;	 /* by itself, not before */
	/* As a member: to be told when it is applied. */
	uint64_t want_index, want_run, want_peer;
	/* What was told last, to whom, in which run. */
	uint64_t told_run, told_peer;
};

struct consistency_checker {
	uint64_t every_ms; /* 0: only when asked */
	uint64_t next_run, next_id;
	struct list verifies; /* node_verify calls that wait */
	struct compare_shard shards[];
};

static struct consistency_checker *state_of(const struct node *n)
{
	return node_modules(n)->consistency_checker;
}

static struct compare_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* ---- at the member ------------------------------------------------------------------ */

static void told(struct shard *s, uint64_t peer, const struct compare_roots *r);

static void tell(struct shard *s, uint64_t peer, uint64_t run, bool past)
{
	struct node *n = s->node;
	struct compare_roots r = { .shard = s->id, .run = run, .past = past };
	struct buf *msg;

	store_roots(s->store, &r.roots);
	shard_state(s)->told_run = run;
	shard_state(s)->told_peer = peer;
	if (!peer) {
		told(s, node_id(n), &r);
		return;
	}
	msg = node_message_begin(n, MSG_HASH_RESPONSE);
	compare_roots_put(msg, &r);
	node_message_send(n, peer);
}

/* Tell now, or when the entry is applied. */
static void want(struct shard *s, uint64_t peer, uint64_t run, uint64_t index)
{
	uint64_t at = store_meta(s->store)->applied_index;

	shard_state(s)->want_index = 0;
	if (at >= index) {
		tell(s, peer, run, at > index);
		return;
	}
	shard_state(s)->want_index = index;
	shard_state(s)->want_run = run;
	shard_state(s)->want_peer = peer;
}

void compare_applied(struct shard *s, uint64_t index)
{
	if (shard_state(s)->want_index != index)
		return;
	shard_state(s)->want_index = 0;
	tell(s, shard_state(s)->want_peer, shard_state(s)->want_run, false);
}

static void on_hash_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c), index = cursor_u64(c);

	if (!cursor_done(c) || shard >= node_shards(n) || !index) {
		node_log_malformed(peer, MSG_HASH_REQUEST);
		return;
	}
	/* Who cannot say is silent, and not judged. */
	if (shard_works(node_shard(n, shard)) && !replica_is_retiring(node_shard(n, shard)))
		want(node_shard(n, shard), peer, run, index);
}

static void stop(struct shard *s, enum compare_verdict verdict)
{
	struct err why = { 0 };

	if (verdict == COMPARE_DIFFERS)
		err_set(&why, ERR_DAMAGED, "a majority of the replicas holds something else");
	else
		err_set(&why, ERR_DAMAGED,
			"no majority of the replicas holds the same: say which "
			"one is believed (quipuctl repair)");
	shard_leave(s, verdict == COMPARE_DIFFERS ? FAULT_STATE : FAULT_UNSURE, &why);
}

static void on_verdict(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c);
	uint8_t verdict = cursor_u8(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shards(n) ||
	    (verdict != COMPARE_DIFFERS && verdict != COMPARE_SPLIT)) {
		node_log_malformed(peer, MSG_HASH_MISMATCH);
		return;
	}
	s = node_shard(n, shard);
	/* Only the leader judges, and only what it was told. */
	if (shard_works(s) && s->leader == peer && s->role != GROUP_LEADER &&
	    shard_state(s)->told_peer == peer && shard_state(s)->told_run == run)
		stop(s, verdict);
}

/* ---- at the leader ------------------------------------------------------------------ */

static void verified(struct node *n, const struct compare_asker *a, int status,
		     const struct compare_result *res)
{
	struct buf *msg;

	if (!a->peer) {
		LIST_FOREACH(it, &state_of(n)->verifies) {
			struct verify *v = container_of(it, struct verify, link);

			if (v->id != a->id || v->peer)
				continue;
			v->done = true;
			v->status = status;
			v->result = *res;
			node_request_poll(n);
		}
		return;
	}
	if (node_peer(n, a->peer)->connection != a->link)
		return;
	msg = node_message_begin(n, MSG_VERIFY_RESPONSE);
	buf_u64(msg, a->id);
	buf_u32(msg, (uint32_t)status);
	compare_result_put(msg, res);
	node_message_send(n, a->peer);
}

static void run_end(struct shard *s, int status, const struct compare_result *res)
{
	static const struct compare_result none;
	struct compare_run *r = shard_state(s)->run;
	unsigned i;

	shard_state(s)->run = NULL;
	for (i = 0; i < r->n_askers; i++)
		verified(s->node, &r->askers[i], status, res ? res : &none);
	free(r);
}

void compare_gone(struct shard *s)
{
	shard_state(s)->want_index = shard_state(s)->told_run = 0;
	if (shard_state(s)->run)
		run_end(s, ERR_NOT_LEADER, NULL);
}

static void ids(uint64_t bits, char out[128])
{
	size_t at = 0;
	unsigned i;

	out[0] = '-';
	out[1] = 0;
	for (i = 1; i < NET_NODE_MAX && at < 120; i++)
		if (bits >> i & 1)
			at += (size_t)snprintf(out + at, 128 - at, "%s%u", at ? "," : "", i);
}

static void say(struct shard *s, uint64_t peer, uint64_t run, enum compare_verdict v)
{
	struct node *n = s->node;
	struct buf *msg = node_message_begin(n, MSG_HASH_MISMATCH);

	buf_u32(msg, s->id);
	buf_u64(msg, run);
	buf_u8(msg, (uint8_t)v);
	node_message_send(n, peer);
}

static void act(struct shard *s, uint64_t run, const struct compare_result *res)
{
	struct node *n = s->node;
	char same[128], differ[128], silent[128];
	uint64_t who = res->split ? res->same | res->differ : res->differ, peer;
	enum compare_verdict v = res->split ? COMPARE_SPLIT : COMPARE_DIFFERS;

	metric_add(M_CONSISTENCY_CHECKS, 1);
	if (!who)
		return;
	metric_add(M_CONSISTENCY_MISMATCHES, 1);
	ids(res->same, same);
	ids(res->differ, differ);
	ids(res->silent, silent);
	log_event(LOG_ERROR, res->split ? "replicas_diverged" : "replicas_differ",
		  "shard=%u index=%" PRIu64 " same=%s differ=%s silent=%s", s->id, res->index, same,
		  differ, silent);
	for (peer = 1; peer < NET_NODE_MAX; peer++)
		if (who >> peer & 1 && peer != node_id(n))
			say(s, peer, run, v);
	if (who >> node_id(n) & 1)
		stop(s, v);
}

static void ask_all(struct shard *s)
{
	struct node *n = s->node;
	struct compare_run *r = shard_state(s)->run;
	const struct group_conf *conf = group_conf(s->group);
	struct group_info gi;
	uint64_t run, index;
	unsigned i;
	struct buf *msg;

	group_info(s->group, &gi);
	run = r->id = ++state_of(n)->next_run;
	index = r->index = gi.last_index;
	r->term = s->term;
	r->again = false;
	memset(&r->poll, 0, sizeof r->poll);
	for (i = 0; i < conf->n; i++) {
		r->poll.of[i].id = conf->members[i].id;
		r->poll.of[i].voter = conf->members[i].voter;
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
	want(s, 0, run, index); /* may end it */
}

/* 0: it runs, and the asker is told. */
static int begin(struct shard *s, const struct compare_asker *a, uint64_t now_ms)
{
	struct compare_run *r = shard_state(s)->run;
	bool fresh = !r;

	if (!shard_works(s) || s->role != GROUP_LEADER || node_is_stopping(s->node))
		return ERR_NOT_LEADER;
	if (!group_conf(s->group)->n || (r && r->n_askers == COMPARE_ASKERS_MAX))
		return ERR_BUSY;
	if (fresh) {
		r = shard_state(s)->run = xcalloc(1, sizeof *r);
		r->begun_ms = now_ms;
	}
	if (a)
		r->askers[r->n_askers++] = *a;
	if (fresh)
		ask_all(s);
	return 0;
}

static bool all_told(const struct node *n, const struct compare_run *r)
{
	unsigned i;

	for (i = 0; i < r->poll.n; i++)
		if (!r->poll.of[i].told && (r->poll.of[i].id == node_id(n) ||
					    node_peer(n, r->poll.of[i].id)->connected_ms))
			return false;
	return true;
}

static void look(struct shard *s, uint64_t now_ms)
{
	struct compare_run *r = shard_state(s)->run;
	struct compare_result res;
	uint64_t id = r->id;

	if (!shard_works(s) || s->role != GROUP_LEADER || s->term != r->term) {
		run_end(s, ERR_NOT_LEADER, NULL);
		return;
	}
	if (!r->again && !all_told(s->node, r) && now_ms - r->begun_ms < COMPARE_WAIT_MS)
		return;
	if (r->again && ++r->tries < COMPARE_TRIES) {
		r->begun_ms = now_ms;
		ask_all(s);
		return;
	}
	compare_judge(&r->poll, &res);
	res.index = r->index;
	run_end(s, 0, &res);
	act(s, id, &res);
}

static void told(struct shard *s, uint64_t peer, const struct compare_roots *in)
{
	struct compare_run *r = shard_state(s)->run;
	unsigned i;

	if (!r || in->run != r->id)
		return;
	for (i = 0; i < r->poll.n && r->poll.of[i].id != peer; i++)
		;
	if (i == r->poll.n)
		return;
	if (in->past || in->roots.index != r->index) {
		r->again = true;
		return;
	}
	r->poll.of[i].told = true;
	r->poll.of[i].roots = in->roots;
}

static void on_hash_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct compare_roots r;

	if (!compare_roots_get(&r, c) || r.shard >= node_shards(n)) {
		node_log_malformed(peer, MSG_HASH_RESPONSE);
		return;
	}
	told(node_shard(n, r.shard), peer, &r);
}

/* ---- asked for ---------------------------------------------------------------------- */

static void on_verify_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	static const struct compare_result none;
	struct compare_asker a = { .peer = peer, .link = node_peer(n, peer)->connection };
	uint32_t shard;
	int rv;

	a.id = cursor_u64(c);
	shard = cursor_u32(c);
	if (!cursor_done(c) || shard >= node_shards(n)) {
		node_log_malformed(peer, MSG_VERIFY_REQUEST);
		return;
	}
	rv = begin(node_shard(n, shard), &a, node_now_ms(n));
	if (rv == ERR_NOT_LEADER)
		lead_redirect(n, node_shard(n, shard), peer);
	if (rv)
		verified(n, &a, rv, &none);
}

static void on_verify_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	struct compare_result res;

	if (!compare_result_get(&res, c) || status > 0) {
		node_log_malformed(peer, MSG_VERIFY_RESPONSE);
		return;
	}
	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify *v = container_of(it, struct verify, link);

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
	struct verify *v = xcalloc(1, sizeof *v);
	uint64_t now_ms = node_now_ms(n);
	struct compare_asker a = { .id = ++state_of(n)->next_id };
	struct shard *s = shard < node_shards(n) ? node_shard(n, shard) : NULL;
	struct buf *msg;

	v->call = call;
	v->id = a.id;
	v->due_ms = now_ms + VERIFY_WAIT_MS;
	call->priv = v;
	list_append(&state_of(n)->verifies, &v->link);
	node_request_poll(n);
	if (!s) {
		v->status = ERR_NOT_FOUND;
	} else if (s->role == GROUP_LEADER) {
		v->status = begin(s, &a, now_ms);
	} else {
		v->peer = lead_of(n, s);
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
	struct verify *v = call->priv;

	(void)n;
	v->call = NULL;
	v->done = true;
}

static bool on_poll(void *arg)
{
	struct node *n = arg;
	bool did = false;

	LIST_FOREACH_SAFE(it, &state_of(n)->verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (!v->done)
			continue;
		list_remove(&v->link);
		if (v->call)
			v->call->cb(v->call, v->status, &v->result);
		free(v);
		did = true;
	}
	return did;
}

/* ---- for the node ------------------------------------------------------------------- */

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;

	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (v->peer != peer || v->done)
			continue;
		v->done = true;
		v->status = ERR_UNAVAILABLE;
		node_request_poll(n);
	}
}

/* The first time somewhere in the period, so that shards and restarts spread. */
static void by_itself(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	uint64_t every = state_of(n)->every_ms;

	if (!shard_state(s)->next_ms)
		shard_state(s)->next_ms = now_ms + rand_below(node_env(n)->rand, every) + 1;
	if (now_ms < shard_state(s)->next_ms)
		return;
	shard_state(s)->next_ms = now_ms + every;
	if (s->role == GROUP_LEADER && shard_has_peers(s))
		begin(s, NULL, now_ms);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint32_t i;

	LIST_FOREACH(it, &state_of(n)->verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (v->done || now_ms < v->due_ms)
			continue;
		v->done = true;
		v->status = ERR_TIMEOUT;
		node_request_poll(n);
	}
	for (i = 0; i < node_shards(n); i++) {
		struct shard *s = node_shard(n, i);

		if (shard_state(s)->run)
			look(s, now_ms);
		else if (state_of(n)->every_ms && shard_works(s) && !node_is_stopping(n))
			by_itself(s, now_ms);
	}
}

static void on_close(void *arg)
{
	struct node *n = arg;
	struct list *it;
	uint32_t i;

	for (i = 0; i < node_shards(n); i++) {
		free(shard_state(node_shard(n, i))->run);
		shard_state(node_shard(n, i))->run = NULL;
	}
	while ((it = list_pop(&state_of(n)->verifies)))
		free(container_of(it, struct verify, link));
	free(state_of(n));
}

uint64_t consistency_last_started(const struct node *n)
{
	return state_of(n)->next_run;
}

uint64_t consistency_last_reported(const struct shard *s)
{
	return shard_state(s)->told_run;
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
		xcalloc(1, sizeof *state + node_shards(n) * sizeof state->shards[0]);

	state->every_ms = node_config(n)->compare_ms;
	list_init(&state->verifies);
	node_register(n, &handlers, n);
	node_register_message(n, MSG_HASH_REQUEST, on_hash_request, n);
	node_register_message(n, MSG_HASH_RESPONSE, on_hash_response, n);
	node_register_message(n, MSG_HASH_MISMATCH, on_verdict, n);
	node_register_message(n, MSG_VERIFY_REQUEST, on_verify_request, n);
	node_register_message(n, MSG_VERIFY_RESPONSE, on_verify_response, n);
	return state;
}
