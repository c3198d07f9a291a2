/* Verbs about devices that are woken: how far each shard is, who was given up, and a try
 * by hand.  Shards are asked one after the other, wherever they are led. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/crypto/hash.h"
#include "push/command.h"
#include "push/consumer.h"
#include "gateway/admin/admin_impl.h"
#include "push/push.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SHOWN_MAX 1000 /* dead letters in one answer */
#define DEAD_HEAD 40   /* of a letter: push/command.h */
#define TEST_TTL_S 600

/* Of a request that goes around: r->aside. */
struct round {
	uint32_t shard, slot;
	uint64_t id; /* some account there */
	json_t *list;
	uint64_t retried;
};

static void round_drop(struct admin_req *r)
{
	struct round *a = r->aside;

	json_decref(a->list);
	free(a);
	r->aside = NULL;
	r->drop = NULL;
}

static struct round *round_begin(struct admin_req *r)
{
	struct round *a = xcalloc(1, sizeof *a);

	a->list = json_array();
	r->aside = a;
	r->drop = round_drop;
	return a;
}

/* Calls find their shard by an id: any that lives there. */
static bool round_goes_on(struct admin_req *r, struct round *a)
{
	if (a->shard >= node_shards(r->env->node))
		return false;
	for (a->id = 2; node_shard_of(r->env->node, a->id) != a->shard;)
		a->id++;
	return true;
}

static void ask(struct admin_req *r, const void *key, uint8_t len, route_cb *cb)
{
	struct round *a = r->aside;
	struct route_call *c = admin_call(r, cb);

	if (!c)
		return;
	c->id = a->id;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_PUSH;
	c->query.account = a->id;
	c->query.key_len = len;
	memcpy(c->query.key, key, len);
	route_query(r->env->route, c);
}

static json_t *num(uint64_t n)
{
	return json_integer((json_int_t)n);
}

static json_t *id_text(uint64_t account)
{
	return json_sprintf("%016" PRIx64, account);
}

/* ---- status --------------------------------------------------------------------------- */

static void status_next(struct admin_req *r);

/* What has to be the same on all nodes, in one word: who we are for carriers, and when
 * devices are woken.  Files of keys may lie elsewhere. */
static json_t *settings(const struct admin_env *env)
{
	const struct conf *c = env->conf;
	uint8_t hash[SHA256_LEN], web[65] = { 0 };
	struct buf b = BUF_INIT;
	json_t *o;

	push_web_key(env->push, web);
	buf_put(&b, web, sizeof web);
	buf_printf(&b, "%d %d %s %s %s %s %s ", push_has(env->push, PUSH_APNS),
		   push_has(env->push, PUSH_FCM), c->push.apns_key_id, c->push.apns_team,
		   c->push.apns_url, c->push.fcm_url, c->push.web_contact);
	buf_printf(&b, "%" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64, c->push.grace_ms,
		   c->push.min_interval_s, c->push.low_priority_delay_s, c->push.max_attempts);
	sha256(b.data, b.len, hash);
	buf_release(&b);
	o = json_sprintf("%02x%02x%02x%02x", hash[0], hash[1], hash[2], hash[3]);
	return o;
}

static void status_end(struct admin_req *r)
{
	static const struct {
		enum push_kind kind;
		const char *name;
	} all[] = { { PUSH_APNS, "apns" }, { PUSH_FCM, "fcm" }, { PUSH_WEB, "web" } };
	struct round *a = r->aside;
	json_t *o = json_object(), *carriers = json_array(), *rest = json_array();
	struct wake_info wi;
	unsigned i;

	for (i = 0; i < 3; i++) {
		if (push_has(r->env->push, all[i].kind))
			json_array_append_new(carriers, json_string(all[i].name));
		if (push_rests(r->env->push, all[i].kind))
			json_array_append_new(rest, json_string(all[i].name));
	}
	node_wake_info(r->env->node, &wi);
	json_object_set_new(o, "carriers", carriers);
	json_object_set_new(o, "resting", rest);
	json_object_set_new(o, "settings", settings(r->env));
	json_object_set_new(o, "waiting", num(wi.sleepers));
	json_object_set_new(o, "flying", num(wi.flying));
	json_object_set_new(o, "lag_ms", num(wi.lag_ms));
	json_object_set(o, "shards", a->list);
	round_drop(r);
	admin_ok(r, o);
}

static void status_seen(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;
	json_t *s;

	if (!admin_came_through(r, err, res))
		return;
	if (res->status || res->records_len < SLEEPER_STATUS) {
		admin_refused(r, res->status ? res->status : ST_BAD_REQUEST);
		return;
	}
	s = json_object();
	json_object_set_new(s, "shard", num(a->shard));
	json_object_set_new(s, "mark", num(get_u64(res->records)));
	json_object_set_new(s, "end", num(get_u64(res->records + 8)));
	json_object_set_new(s, "late", num(get_u64(res->records + 16)));
	json_object_set_new(s, "dead", num(get_u64(res->records + 24)));
	json_array_append_new(a->list, s);
	a->shard++;
	status_next(r);
}

static void status_next(struct admin_req *r)
{
	if (round_goes_on(r, r->aside))
		ask(r, "s", 1, status_seen);
	else
		status_end(r);
}

void admin_push_status(struct admin_req *r)
{
	round_begin(r);
	status_next(r);
}

/* ---- dead letters ------------------------------------------------------------------------ */

static void dead_next(struct admin_req *r);

static void dead_add(struct round *a, struct cursor *in)
{
	const uint8_t *p = cursor_bytes(in, DEAD_HEAD);
	size_t len;
	const char *why = (const char *)cursor_lv(in, SLEEPER_WHY_MAX, &len);
	json_t *o = json_object(), *text;

	if (!in->bad) {
		text = json_stringn(why ? why : "", len);
		json_object_set_new(o, "shard", num(a->shard));
		json_object_set_new(o, "account", id_text(get_u64(p)));
		json_object_set_new(o, "device", num(get_u32(p + 32)));
		json_object_set_new(o, "n", num(get_u64(p + 8)));
		json_object_set_new(o, "since_ms", num(get_u64(p + 16)));
		json_object_set_new(o, "at_ms", num(get_u64(p + 24)));
		json_object_set_new(o, "tries", num(get_u32(p + 36)));
		json_object_set_new(o, "why", text ? text : json_string("not to be shown"));
		json_array_append(a->list, o);
	}
	json_decref(o);
}

static void dead_seen(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;
	struct cursor in;

	if (!admin_came_through(r, err, res))
		return;
	if (res->status || res->records_len < 4) {
		admin_refused(r, res->status ? res->status : ST_BAD_REQUEST);
		return;
	}
	in = cursor_of(res->records, res->records_len);
	a->slot = cursor_u32(&in);
	while (cursor_left(&in) && !in.bad && json_array_size(a->list) < SHOWN_MAX)
		dead_add(a, &in);
	a->shard += !a->slot;
	dead_next(r);
}

static void dead_next(struct admin_req *r)
{
	struct round *a = r->aside;
	uint8_t key[5] = { SLEEPER_ASK_DEAD };
	json_t *o;

	if (json_array_size(a->list) < SHOWN_MAX && round_goes_on(r, a)) {
		put_u32(key + 1, __builtin_bswap32(a->slot));
		ask(r, key, sizeof key, dead_seen);
		return;
	}
	o = json_object();
	json_object_set(o, "dead", a->list);
	round_drop(r);
	admin_ok(r, o);
}

void admin_push_dead(struct admin_req *r)
{
	round_begin(r);
	dead_next(r);
}

/* ---- retry --------------------------------------------------------------------------------- */

static void retry_next(struct admin_req *r);

static void retry_done(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;

	if (!admin_came_through(r, err, res))
		return;
	if (res->status) {
		admin_refused(r, res->status);
		return;
	}
	a->retried += res->n;
	a->shard = r->account ? UINT32_MAX : a->shard + 1;
	retry_next(r);
}

static void retry_next(struct admin_req *r)
{
	static const uint8_t bytes = SLEEPER_RETRY;
	struct round *a = r->aside;
	struct route_call *c;
	json_t *o;

	if (!round_goes_on(r, a)) {
		o = json_object();
		json_object_set_new(o, "retried", num(a->retried));
		round_drop(r);
		admin_ok(r, o);
		return;
	}
	c = admin_call(r, retry_done);
	if (!c)
		return;
	c->id = r->account ? r->account : a->id;
	memset(&c->cmd, 0, sizeof c->cmd);
	c->cmd.type = CMD_PUSH;
	c->cmd.account = r->account ? r->account : SLEEPER_ALL;
	c->cmd.bytes = &bytes;
	c->cmd.bytes_len = 1;
	AZ(route_propose(r->env->route, c));
}

void admin_push_retry(struct admin_req *r)
{
	if (json_object_get(r->in, "account") && !admin_want_account(r))
		return;
	round_begin(r);
	retry_next(r);
}

/* ---- a try by hand --------------------------------------------------------------------------- */

struct trial {
	struct push_job job;
	struct admin_req *req;
	struct buf place;
	uint64_t begun_us;
};

static void trial_drop(struct admin_req *r)
{
	struct trial *t = r->aside;

	push_cancel(&t->job);
	buf_release(&t->place);
	free(t);
}

static void tried(struct push_job *j, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		  const char *why)
{
	static const char *const names[] = { "sent", "gone", "refused", "later" };
	struct trial *t = container_of(j, struct trial, job);
	struct admin_req *r = t->req;
	json_t *a = json_object(), *text = json_string(why ? why : "");

	(void)retry_ms;
	(void)gone_ms; /* the log hears of it when somebody writes */
	json_object_set_new(a, "outcome", json_string(names[o]));
	json_object_set_new(a, "why", text ? text : json_string("not to be shown"));
	json_object_set_new(a, "ms", num((clock_us(r->env->clock) - t->begun_us) / 1000));
	r->aside = NULL;
	r->drop = NULL;
	buf_release(&t->place);
	free(t);
	admin_ok(r, a);
}

static void trial_begin(struct admin_req *r, const uint8_t *place, size_t len)
{
	struct trial *t = xcalloc(1, sizeof *t);
	struct err e = { 0 };
	int rv;

	t->req = r;
	t->begun_us = clock_us(r->env->clock);
	buf_put(&t->place, place, len);
	t->job = (struct push_job){
		.urgent = true, .badge = UINT32_MAX, .ttl_s = TEST_TTL_S, .done = tried
	};
	rand_fill(r->env->rand, t->job.id, sizeof t->job.id);
	rv = push_place_get(&t->job.place, t->place.data, t->place.len, &e);
	if (!rv)
		rv = push_send(r->env->push, &t->job);
	if (!rv) {
		r->aside = t;
		r->drop = trial_drop;
		return;
	}
	buf_release(&t->place);
	free(t);
	if (rv == ERR_FULL)
		admin_fail(r, "busy", "carriers have as much as they take");
	else
		admin_fail(r, "not-enabled", "there is no carrier for this device's place: [push]");
}

static void place_seen(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_came_through(r, err, res))
		return;
	if (res->status == ST_NOT_FOUND)
		admin_fail(r, "not-found",
			   "the device has not said where it can be woken "
			   "(PUT /v1/push)");
	else if (res->status || res->records_len < SLEEPER_PLACE_HEAD)
		admin_refused(r, res->status ? res->status : ST_BAD_REQUEST);
	else
		trial_begin(r, res->records + SLEEPER_PLACE_HEAD,
			    res->records_len - SLEEPER_PLACE_HEAD);
}

void admin_push_test(struct admin_req *r)
{
	struct route_call *c;
	uint64_t device;

	if (!admin_want_account(r) || !admin_want_num(r, "device", 1, UINT32_MAX, &device))
		return;
	c = admin_call(r, place_seen);
	if (!c)
		return;
	c->id = r->account;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_PUSH;
	c->query.account = r->account;
	c->query.device = (uint32_t)device;
	c->query.key_len = 1;
	c->query.key[0] = SLEEPER_ASK_PLACE;
	route_query(r->env->route, c);
}
