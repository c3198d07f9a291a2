/* Verbs about the origin of media (media/cdn/origin.h): how far it is, what does not get there,
 * and another try.  Shards are asked one after the other, wherever they are led. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "gateway/admin/admin_impl.h"
#include "media/command.h"
#include "media/service.h"
#include "media/cdn/origin.h"

#include <stdlib.h>
#include <string.h>

#define SHOWN_MAX 1000 /* objects in one answer */

static json_t *num(uint64_t n)
{
	return json_integer((json_int_t)n);
}

json_t *admin_origin_json(const struct depot *d)
{
	struct origin_info oi;
	json_t *o = json_object(), *why;

	origin_info(d->origin, &oi);
	why = json_string(oi.why);
	json_object_set_new(o, "comes", num(oi.comes));
	json_object_set_new(o, "leaves", num(oi.leaves));
	json_object_set_new(o, "stuck", num(oi.stuck));
	json_object_set_new(o, "late", num(oi.late));
	json_object_set_new(o, "flying", num(oi.flying));
	json_object_set_new(o, "lag_ms", num(oi.lag_ms));
	json_object_set_new(o, "rests", json_boolean(oi.rests));
	json_object_set_new(o, "placed", num(oi.placed));
	json_object_set_new(o, "removed", num(oi.removed));
	json_object_set_new(o, "why", why ? why : json_string("not to be shown"));
	return o;
}

static bool enabled(struct admin_req *r)
{
	bool yes = r->env->depot && r->env->depot->origin_store;

	if (!yes)
		admin_fail(r, "not-enabled", "there is no media.origin");
	return yes;
}

/* ---- around the shards ----------------------------------------------------------------- */

struct round {
	uint32_t shard;
	uint64_t id;		/* some id there */
	uint8_t last[MEDIA_ID]; /* object that was seen last */
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID];
	uint32_t n;
	bool all; /* retry: not only what is stuck */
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

static void ask(struct admin_req *r, enum media_ask what, route_cb *cb)
{
	struct round *a = r->aside;
	struct route_call *c = admin_call(r, cb);

	if (!c)
		return;
	for (a->id = 2; node_shard_of(r->env->node, a->id) != a->shard;)
		a->id++;
	c->id = a->id;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_MEDIA;
	c->query.account = a->id;
	c->query.key_len = 1 + MEDIA_ID;
	c->query.key[0] = (uint8_t)what;
	memcpy(c->query.key + 1, a->last, MEDIA_ID);
	route_query(r->env->route, c);
}

/* Another page, another shard; false: those were all. */
static bool round_goes_on(struct admin_req *r, struct round *a, bool more)
{
	if (!more) {
		a->shard++;
		memset(a->last, 0, sizeof a->last);
	}
	return a->shard < node_shards(r->env->node);
}

static bool came(struct admin_req *r, int err, const struct result *res)
{
	if (!admin_came_through(r, err, res))
		return false;
	if (res->status)
		admin_refused(r, res->status);
	return !res->status;
}

/* ---- what is stuck ------------------------------------------------------------------------ */

/* One entry of the answer to MEDIA_ASK_STUCK; its id, NULL: it is malformed. */
static const uint8_t *stuck_next(struct cursor *in, json_t **out)
{
	const uint8_t *id = cursor_bytes(in, MEDIA_ID);
	uint64_t at_ms = cursor_u64(in);
	uint32_t tries = cursor_u32(in);
	size_t len;
	const char *why = (const char *)cursor_lv(in, MEDIA_WHY_MAX, &len);
	char name[2 * MEDIA_ID + 1];
	json_t *text;

	if (in->bad)
		return NULL;
	if (out) {
		media_name(name, id);
		text = json_stringn(why ? why : "", len);
		*out = json_object();
		json_object_set_new(*out, "object", json_string(name));
		json_object_set_new(*out, "at_ms", num(at_ms));
		json_object_set_new(*out, "tries", num(tries));
		json_object_set_new(*out, "why", text ? text : json_string("not to be shown"));
	}
	return id;
}

static void stuck_seen(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;
	struct cursor in;
	const uint8_t *id;
	json_t *o;

	if (!came(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	while (cursor_left(&in) && json_array_size(a->list) < SHOWN_MAX &&
	       (id = stuck_next(&in, &o))) {
		json_array_append_new(a->list, o);
		memcpy(a->last, id, MEDIA_ID);
	}
	if (json_array_size(a->list) < SHOWN_MAX && round_goes_on(r, a, res->records_len)) {
		ask(r, MEDIA_ASK_STUCK, stuck_seen);
		return;
	}
	o = json_object();
	json_object_set(o, "stuck", a->list);
	round_drop(r);
	admin_ok(r, o);
}

void admin_media_stuck(struct admin_req *r)
{
	if (!enabled(r))
		return;
	round_begin(r);
	ask(r, MEDIA_ASK_STUCK, stuck_seen);
}

/* ---- another try -------------------------------------------------------------------------- */

static void retry_seen(struct route_call *c, int err, const struct result *res);

static void retry_end(struct admin_req *r)
{
	struct round *a = r->aside;
	json_t *o = json_pack("{s:I}", "retried", (json_int_t)a->retried);

	round_drop(r);
	admin_ok(r, o);
}

static void retry_next(struct admin_req *r, bool more)
{
	struct round *a = r->aside;

	if (round_goes_on(r, a, more))
		ask(r, a->all ? MEDIA_ASK_LIST : MEDIA_ASK_STUCK, retry_seen);
	else
		retry_end(r);
}

static void retried(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;

	if (!came(r, err, res))
		return;
	a->retried += res->n;
	retry_next(r, true);
}

static void again(struct admin_req *r, route_cb *cb)
{
	struct round *a = r->aside;
	struct media_cmd x = { .op = MEDIA_AGAIN, .ids = a->ids, .n = a->n };
	struct route_call *c = admin_call(r, cb);
	struct buf b = BUF_INIT;
	int rv;

	if (!c)
		return;
	media_encode(&b, &x);
	rv = route_keep(r->env->route, c, b.data, b.len);
	buf_release(&b);
	if (rv) { /* requests of clients fill the route's buffers */
		admin_came_through(r, ERR_UNAVAILABLE, NULL);
		return;
	}
	c->id = media_home(a->ids);
	memset(&c->cmd, 0, sizeof c->cmd);
	c->cmd.type = CMD_MEDIA;
	c->cmd.account = c->id;
	c->cmd.bytes = c->body.data;
	c->cmd.bytes_len = (uint32_t)c->body.len;
	AZ(route_propose(r->env->route, c));
}

static void retry_seen(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;
	struct cursor in;
	const uint8_t *id, *row;

	if (!came(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	a->n = 0;
	while (cursor_left(&in) && a->n < MEDIA_IDS_MAX) {
		id = a->all ? cursor_bytes(&in, MEDIA_ID) : stuck_next(&in, NULL);
		row = a->all ? cursor_bytes(&in, MEDIA_ROW) : NULL;
		if (in.bad || !id)
			break;
		memcpy(a->last, id, MEDIA_ID);
		if (!row || get_u32(row + MR_STATE) == MEDIA_FINAL)
			memcpy(a->ids + a->n++ * MEDIA_ID, id, MEDIA_ID);
	}
	if (a->n)
		again(r, retried);
	else
		retry_next(r, res->records_len);
}

static void retried_one(struct route_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct round *a = r->aside;

	if (!came(r, err, res))
		return;
	a->retried = res->n;
	retry_end(r);
}

void admin_media_retry(struct admin_req *r)
{
	const json_t *all = json_object_get(r->in, "all"),
		     *object = json_object_get(r->in, "object");
	const char *name = json_string_value(object);
	struct round *a;

	if (!enabled(r))
		return;
	a = round_begin(r);
	a->all = json_is_true(all);
	a->n = 1;
	if ((all && !json_is_boolean(all)) ||
	    (object && (!name || strlen(name) != 2 * MEDIA_ID || !media_id(a->ids, name)))) {
		round_drop(r);
		admin_fail(r, "bad-request",
			   "\"all\" is true or false, \"object\" 32 hex "
			   "digits");
	} else if (object) {
		again(r, retried_one);
	} else {
		ask(r, a->all ? MEDIA_ASK_LIST : MEDIA_ASK_STUCK, retry_seen);
	}
}
