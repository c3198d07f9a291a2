/* Where the device of the token can be woken when it is not connected (docs/internals/push.md).
 *
 *   PUT /v1/push        {kind: "apns", topic, token, sandbox}, {kind: "fcm", token} or
 *                       {kind: "web", endpoint, keys: {p256dh, auth}}, as a browser's
 *                       PushSubscription has them
 *   GET /v1/push        {kind, registered, woken}
 *   DELETE /v1/push     nowhere
 *   GET /v1/push/key    {key}: what browsers must subscribe with
 *
 * The shard keeps the place as opaque bytes (push/command.h); it goes with the device,
 * and when its carrier says that it is gone.  Tokens are given to nobody again. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "push/command.h"
#include "gateway/rest/rest.h"
#include "push/push.h"
#include "gateway/rest/routes.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

static const struct limit places = { "push-places", 60, 60000 };

_Static_assert(SLEEPER_PLACE_MAX >= PUSH_PLACE_MAX, "the shard takes every place");

static const char *const kinds[] = { [PUSH_APNS] = "apns", [PUSH_FCM] = "fcm", [PUSH_WEB] = "web" };

static void no_carrier(struct http_req *r)
{
	http_problem(r, 409, "no-carrier", "This cluster wakes no such devices",
		     "no carrier of that kind is configured ([push])");
}

/* ---- PUT --------------------------------------------------------------------------- */

static void changed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_done(r, err, res))
		http_reply(r, 204, NULL);
}

static void keep(struct http_req *r, const void *place, size_t len)
{
	struct buf b = BUF_INIT;
	struct cmd c;

	sleeper_place_cmd(&c, r->claims.account, r->claims.device, r->claims.epoch, place,
			  (uint32_t)len, &b);
	AN(c.bytes == b.data && c.bytes_len == b.len);
	rest_propose(r, c.type, c.account, c.device, &b, changed);
	buf_release(&b);
}

static bool kind_of(struct http_req *r, json_t *o, enum push_kind *kind)
{
	const char *name = rest_text(r, o, "kind", 8, true);

	if (!name)
		return false;
	for (*kind = PUSH_APNS; *kind <= PUSH_WEB; (*kind)++)
		if (!strcmp(name, kinds[*kind]))
			return true;
	rest_bad(r, "kind is apns, fcm or web");
	return false;
}

/* A text into the place; false: answered. */
static bool text(struct http_req *r, json_t *o, const char *name, size_t max, const char **p,
		 uint32_t *len)
{
	*p = rest_text(r, o, name, max, true);
	*len = *p ? (uint32_t)strlen(*p) : 0;
	return *p;
}

static bool web_keys(struct http_req *r, json_t *o, uint8_t p256dh[65], uint8_t auth[16])
{
	json_t *keys = json_object_get(o, "keys");

	if (json_is_object(keys))
		return rest_fixed(r, keys, "p256dh", p256dh, 65) &&
		       rest_fixed(r, keys, "auth", auth, 16);
	rest_bad(r, "keys is an object with p256dh and auth");
	return false;
}

static bool place_of(struct http_req *r, json_t *o, struct push_place *p, uint8_t keys[81])
{
	json_t *sandbox = json_object_get(o, "sandbox");

	*p = (struct push_place){ .topic = "" };
	if (!kind_of(r, o, &p->kind))
		return false;
	if (p->kind == PUSH_WEB) {
		p->p256dh = keys;
		p->auth = keys + 65;
		return text(r, o, "endpoint", 2048, &p->token, &p->token_len) &&
		       web_keys(r, o, keys, keys + 65);
	}
	if (p->kind == PUSH_APNS && !text(r, o, "topic", 255, &p->topic, &p->topic_len))
		return false;
	if (sandbox && !json_is_boolean(sandbox)) {
		rest_bad(r, "sandbox is true or false");
		return false;
	}
	if (p->kind == PUSH_APNS && json_is_true(sandbox))
		p->flags = PUSH_SANDBOX;
	return text(r, o, "token", 2048, &p->token, &p->token_len);
}

static void put_push(struct http_req *r)
{
	struct push *push = r->state;
	struct buf b = BUF_INIT;
	struct push_place p;
	struct err e = { 0 };
	uint8_t keys[81];
	json_t *o;

	if (!rest_limit(r, &places, &r->claims.account, 8))
		return;
	o = rest_body(r);
	if (!o)
		return;
	if (!place_of(r, o, &p, keys)) {
		;
	} else if (!push_has(push, p.kind)) {
		no_carrier(r);
	} else if (push_place_check(&p, &e)) {
		rest_bad(r, e.msg);
	} else {
		push_place_put(&b, &p);
		AN(b.len && b.len <= SLEEPER_PLACE_MAX);
		keep(r, b.data, b.len);
	}
	buf_release(&b);
	json_decref(o);
}

static void delete_push(struct http_req *r)
{
	if (rest_limit(r, &places, &r->claims.account, 8))
		keep(r, NULL, 0);
}

/* ---- GET --------------------------------------------------------------------------- */

static void put_when(struct buf *out, const char *name, uint64_t ms)
{
	time_t s = (time_t)(ms / 1000);
	struct tm tm;
	char text_of[32];

	gmtime_r(&s, &tm);
	strftime(text_of, sizeof text_of, "%Y-%m-%dT%H:%M:%SZ", &tm);
	buf_printf(out, ",\"%s\":\"%s\"", name, text_of);
}

static void place_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct push_place p;
	struct err e;

	if (!rest_came(r, err))
		return;
	if (res->epoch != r->claims.epoch || res->status == ST_DEVICE_REMOVED) {
		http_problem_status(r, ST_DEVICE_REMOVED);
		return;
	}
	if (res->status || res->records_len < SLEEPER_PLACE_HEAD ||
	    push_place_get(&p, res->records + SLEEPER_PLACE_HEAD,
			   res->records_len - SLEEPER_PLACE_HEAD, &e)) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	buf_printf(&r->reply, "{\"kind\":\"%s\"", kinds[p.kind]);
	put_when(&r->reply, "registered", get_u64(res->records));
	if (get_u64(res->records + 8))
		put_when(&r->reply, "woken", get_u64(res->records + 8));
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static void get_push(struct http_req *r)
{
	static const uint8_t ask = SLEEPER_ASK_PLACE;

	rest_query(r, QUERY_PUSH, r->claims.account, r->claims.device, &ask, 1, place_seen);
}

static void get_key(struct http_req *r)
{
	struct push *push = r->state;
	uint8_t key[65];

	if (!push_web_key(push, key)) {
		no_carrier(r);
		return;
	}
	buf_puts(&r->reply, "{\"key\":");
	rest_put_bytes(r, key, sizeof key);
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static const struct http_route routes[] = {
	{ "GET", "/v1/push/key", get_key, false, false },
	{ "PUT", "/v1/push", put_push, true, 8192 },
	{ "GET", "/v1/push", get_push, true, false },
	{ "DELETE", "/v1/push", delete_push, true, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_push(struct http *h, struct push *push)
{
	http_add_routes(h, routes, push, NULL);
}
