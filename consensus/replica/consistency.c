#include "consensus/replica/consistency.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_impl.h"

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
	struct list link;	  /* node->compare.verifies */
	struct node_verify *call; /* NULL: given up */
	uint64_t id, peer, due_ms;
	bool done;
	int status;
	struct compare_result result;
};

void compare_init(struct node *n, uint64_t every_ms)
{
	n->compare.every_ms = every_ms;
	list_init(&n->compare.verifies);
}

/* ---- at the member ------------------------------------------------------------------ */

static void told(struct shard *s, uint64_t peer, const struct compare_roots *r);

static void tell(struct shard *s, uint64_t peer, uint64_t run, bool past)
{
	struct node *n = s->node;
	struct compare_roots r = { .shard = s->id, .run = run, .past = past };

	store_roots(s->store, &r.roots);
	s->compare.told_run = run;
	s->compare.told_peer = peer;
	if (!peer) {
		told(s, n->cfg.id, &r);
		return;
	}
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_COMPARE_ROOTS);
	compare_roots_put(&n->scratch, &r);
	rpc_post(n, peer);
}

/* Tell now, or when the entry is applied. */
static void want(struct shard *s, uint64_t peer, uint64_t run, uint64_t index)
{
	uint64_t at = store_meta(s->store)->applied_index;

	s->compare.want_index = 0;
	if (at >= index) {
		tell(s, peer, run, at > index);
		return;
	}
	s->compare.want_index = index;
	s->compare.want_run = run;
	s->compare.want_peer = peer;
}

void compare_applied(struct shard *s, uint64_t index)
{
	if (s->compare.want_index != index)
		return;
	s->compare.want_index = 0;
	tell(s, s->compare.want_peer, s->compare.want_run, false);
}

static void on_ask(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c), index = cursor_u64(c);

	if (!cursor_done(c) || shard >= n->n_shards || !index) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%d why=\"malformed\"", peer, MSG_COMPARE_ASK);
		return;
	}
	/* Who cannot say is silent, and not judged. */
	if (shard_works(&n->shards[shard]) && !n->shards[shard].going)
		want(&n->shards[shard], peer, run, index);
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

static void on_verdict(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t shard = cursor_u32(c);
	uint64_t run = cursor_u64(c);
	uint8_t verdict = cursor_u8(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= n->n_shards ||
	    (verdict != COMPARE_DIFFERS && verdict != COMPARE_SPLIT)) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%d why=\"malformed\"", peer, MSG_COMPARE_VERDICT);
		return;
	}
	s = &n->shards[shard];
	/* Only the leader judges, and only what it was told. */
	if (shard_works(s) && s->leader == peer && s->role != GROUP_LEADER &&
	    s->compare.told_peer == peer && s->compare.told_run == run)
		stop(s, verdict);
}

/* ---- at the leader ------------------------------------------------------------------ */

static void verified(struct node *n, const struct compare_asker *a, int status,
		     const struct compare_result *res)
{
	if (!a->peer) {
		LIST_FOREACH(it, &n->compare.verifies) {
			struct verify *v = container_of(it, struct verify, link);

			if (v->id != a->id || v->peer)
				continue;
			v->done = true;
			v->status = status;
			v->result = *res;
			n->woken = true;
		}
		return;
	}
	if (n->links[a->peer] != a->link)
		return;
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_VERIFIED);
	buf_u64(&n->scratch, a->id);
	buf_u32(&n->scratch, (uint32_t)status);
	compare_result_put(&n->scratch, res);
	rpc_post(n, a->peer);
}

static void run_end(struct shard *s, int status, const struct compare_result *res)
{
	static const struct compare_result none;
	struct compare_run *r = s->compare.run;
	unsigned i;

	s->compare.run = NULL;
	for (i = 0; i < r->n_askers; i++)
		verified(s->node, &r->askers[i], status, res ? res : &none);
	free(r);
}

void compare_gone(struct shard *s)
{
	s->compare.want_index = s->compare.told_run = 0;
	if (s->compare.run)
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

	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_COMPARE_VERDICT);
	buf_u32(&n->scratch, s->id);
	buf_u64(&n->scratch, run);
	buf_u8(&n->scratch, (uint8_t)v);
	rpc_post(n, peer);
}

static void act(struct shard *s, uint64_t run, const struct compare_result *res)
{
	struct node *n = s->node;
	char same[128], differ[128], silent[128];
	uint64_t who = res->split ? res->same | res->differ : res->differ, peer;
	enum compare_verdict v = res->split ? COMPARE_SPLIT : COMPARE_DIFFERS;

	metric_add(M_CONSISTENCY_CHECKS, 1);
	s->compare.done++;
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
		if (who >> peer & 1 && peer != n->cfg.id)
			say(s, peer, run, v);
	if (who >> n->cfg.id & 1)
		stop(s, v);
}

static void ask_all(struct shard *s)
{
	struct node *n = s->node;
	struct compare_run *r = s->compare.run;
	const struct group_conf *conf = group_conf(s->group);
	struct group_info gi;
	uint64_t run, index;
	unsigned i;

	group_info(s->group, &gi);
	run = r->id = ++n->compare.next_run;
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

		if (id == n->cfg.id || !n->up_since_ms[id])
			continue;
		buf_clear(&n->scratch);
		buf_u8(&n->scratch, MSG_COMPARE_ASK);
		buf_u32(&n->scratch, s->id);
		buf_u64(&n->scratch, run);
		buf_u64(&n->scratch, index);
		rpc_post(n, id);
	}
	want(s, 0, run, index); /* may end it */
}

/* 0: it runs, and the asker is told. */
static int begin(struct shard *s, const struct compare_asker *a, uint64_t now_ms)
{
	struct compare_run *r = s->compare.run;
	bool fresh = !r;

	if (!shard_works(s) || s->role != GROUP_LEADER || s->node->stopping)
		return ERR_NOT_LEADER;
	if (!group_conf(s->group)->n || (r && r->n_askers == COMPARE_ASKERS_MAX))
		return ERR_BUSY;
	if (fresh) {
		r = s->compare.run = xcalloc(1, sizeof *r);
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
		if (!r->poll.of[i].told &&
		    (r->poll.of[i].id == n->cfg.id || n->up_since_ms[r->poll.of[i].id]))
			return false;
	return true;
}

static void look(struct shard *s, uint64_t now_ms)
{
	struct compare_run *r = s->compare.run;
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
	struct compare_run *r = s->compare.run;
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

static void on_roots(struct node *n, uint64_t peer, struct cursor *c)
{
	struct compare_roots r;

	if (!compare_roots_get(&r, c) || r.shard >= n->n_shards) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%d why=\"malformed\"", peer, MSG_COMPARE_ROOTS);
		return;
	}
	told(&n->shards[r.shard], peer, &r);
}

/* ---- asked for ---------------------------------------------------------------------- */

static void on_verify(struct node *n, uint64_t peer, struct cursor *c)
{
	static const struct compare_result none;
	struct compare_asker a = { .peer = peer, .link = n->links[peer] };
	uint32_t shard;
	int rv;

	a.id = cursor_u64(c);
	shard = cursor_u32(c);
	if (!cursor_done(c) || shard >= n->n_shards) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%d why=\"malformed\"", peer, MSG_VERIFY);
		return;
	}
	rv = begin(&n->shards[shard], &a, clock_ms(n->env.clock));
	if (rv == ERR_NOT_LEADER)
		lead_redirect(n, &n->shards[shard], peer);
	if (rv)
		verified(n, &a, rv, &none);
}

static void on_verified(struct node *n, uint64_t peer, struct cursor *c)
{
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	struct compare_result res;

	if (!compare_result_get(&res, c) || status > 0) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%d why=\"malformed\"", peer, MSG_VERIFIED);
		return;
	}
	LIST_FOREACH(it, &n->compare.verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (v->id != id || v->peer != peer || v->done)
			continue;
		v->done = true;
		v->status = status;
		v->result = res;
		n->woken = true;
	}
}

void node_verify(struct node *n, uint32_t shard, struct node_verify *call)
{
	struct verify *v = xcalloc(1, sizeof *v);
	uint64_t now_ms = clock_ms(n->env.clock);
	struct compare_asker a = { .id = ++n->compare.next_id };
	struct shard *s = shard < n->n_shards ? &n->shards[shard] : NULL;

	v->call = call;
	v->id = a.id;
	v->due_ms = now_ms + VERIFY_WAIT_MS;
	call->priv = v;
	list_append(&n->compare.verifies, &v->link);
	n->woken = true;
	if (!s) {
		v->status = ERR_NOT_FOUND;
	} else if (s->role == GROUP_LEADER) {
		v->status = begin(s, &a, now_ms);
	} else {
		v->peer = lead_of(n, s);
		buf_clear(&n->scratch);
		buf_u8(&n->scratch, MSG_VERIFY);
		buf_u64(&n->scratch, v->id);
		buf_u32(&n->scratch, shard);
		v->status = !v->peer ? ERR_NOT_LEADER : rpc_post(n, v->peer) ? ERR_UNAVAILABLE : 0;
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

bool compare_done(struct node *n)
{
	bool did = false;

	LIST_FOREACH_SAFE(it, &n->compare.verifies) {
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

bool compare_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c)
{
	switch (type) {
	case MSG_COMPARE_ASK:
		on_ask(n, peer, c);
		return true;
	case MSG_COMPARE_ROOTS:
		on_roots(n, peer, c);
		return true;
	case MSG_COMPARE_VERDICT:
		on_verdict(n, peer, c);
		return true;
	case MSG_VERIFY:
		on_verify(n, peer, c);
		return true;
	case MSG_VERIFIED:
		on_verified(n, peer, c);
		return true;
	default:
		return false;
	}
}

void compare_on_down(struct node *n, uint64_t peer)
{
	LIST_FOREACH(it, &n->compare.verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (v->peer != peer || v->done)
			continue;
		v->done = true;
		v->status = ERR_UNAVAILABLE;
		n->woken = true;
	}
}

/* The first time somewhere in the period, so that shards and restarts spread. */
static void by_itself(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	uint64_t every = n->compare.every_ms;

	if (!s->compare.next_ms)
		s->compare.next_ms = now_ms + rand_below(n->env.rand, every) + 1;
	if (now_ms < s->compare.next_ms)
		return;
	s->compare.next_ms = now_ms + every;
	if (s->role == GROUP_LEADER && shard_has_peers(s))
		begin(s, NULL, now_ms);
}

void compare_tick(struct node *n, uint64_t now_ms)
{
	uint32_t i;

	LIST_FOREACH(it, &n->compare.verifies) {
		struct verify *v = container_of(it, struct verify, link);

		if (v->done || now_ms < v->due_ms)
			continue;
		v->done = true;
		v->status = ERR_TIMEOUT;
		n->woken = true;
	}
	for (i = 0; i < n->n_shards; i++) {
		struct shard *s = &n->shards[i];

		if (s->compare.run)
			look(s, now_ms);
		else if (n->compare.every_ms && shard_works(s) && !n->stopping)
			by_itself(s, now_ms);
	}
}

void compare_close(struct node *n)
{
	struct list *it;
	uint32_t i;

	for (i = 0; i < n->n_shards; i++) {
		free(n->shards[i].compare.run);
		n->shards[i].compare.run = NULL;
	}
	while ((it = list_pop(&n->compare.verifies)))
		free(container_of(it, struct verify, link));
}
