/* Routes that register the push endpoint of the calling device (docs/internals/push.md).
 *
 *   PUT    /v1/push       Registers {kind: "apns", topic, token, sandbox}, {kind: "fcm", token}
 *                         or {kind: "web", endpoint, keys: {p256dh, auth}}.
 *   GET    /v1/push       Returns the kind and the times of registration and the last push.
 *   DELETE /v1/push       Removes the endpoint.
 *   GET    /v1/push/key   Returns the VAPID public key for Web Push subscriptions.
 *
 * The shard stores the endpoint encrypted (push/provider/address_key.h). It is deleted with the
 * device, or when the provider reports that it has expired. The API never returns a push token. */
#include "base/assert.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "push/provider/address_key.h"
#include "push/provider/push.h"
#include "push/state/command.h"

#include <string.h>

static const struct rate_limit endpoint_limit = { "push-endpoints", 60, 60000 };

static_assert(PUSH_CMD_ENDPOINT_MAX >= PUSH_ENDPOINT_MAX,
	      "the shard must be able to store every endpoint");

static void reply_no_provider(struct http_req *r)
{
	http_problem(r, 409, "no-push-provider", "This kind of push notification is not available",
		     "no provider of this kind is configured in the [push] section");
}

/* ---- PUT --------------------------------------------------------------------------- */

static void store_endpoint(struct http_req *r, const void *endpoint, size_t len)
{
	struct push_register_request req = { rest_caller(r), { endpoint, len } };

	rest_call(r, push_register(&req, NULL));
}

static void register_endpoint(struct http_req *r, const struct push_endpoint *p)
{
	const struct push_address_keys *keys = push_address_keys(r->context);
	struct buf b = BUF_INIT;

	if (!keys->n) {
		http_problem(r, 409, "no-push-provider", "Push notifications are not available",
			     "cannot encrypt the endpoint: the server has no push.address_key");
		return;
	}
	push_endpoint_encrypt(&b, keys, p, r->claims.account, r->claims.device, r->env->io->rand);
	AN(b.len && b.len <= PUSH_CMD_ENDPOINT_MAX);
	store_endpoint(r, b.data, b.len);
	buf_release(&b);
}

static bool parse_kind(struct http_req *r, json_t *o, enum push_kind *kind)
{
	const char *name = rest_get_string(r, o, "kind", 8, true);

	if (!name)
		return false;
	for (*kind = PUSH_APNS; *kind <= PUSH_WEB; (*kind)++)
		if (!strcmp(name, push_kind_name(*kind)))
			return true;
	rest_bad_request(r, "kind must be apns, fcm or web");
	return false;
}

/* Sets *p and *len to a required string field. Returns false after responding with 400. */
static bool parse_string(struct http_req *r, json_t *o, const char *name, size_t max,
			 const char **p, uint32_t *len)
{
	*p = rest_get_string(r, o, name, max, true);
	*len = *p ? (uint32_t)strlen(*p) : 0;
	return *p;
}

static bool parse_web_keys(struct http_req *r, json_t *o, uint8_t p256dh[65], uint8_t auth[16])
{
	json_t *keys = json_object_get(o, "keys");

	if (json_is_object(keys))
		return rest_get_fixed(r, keys, "p256dh", p256dh, 65) &&
		       rest_get_fixed(r, keys, "auth", auth, 16);
	rest_bad_request(r, "keys must be an object with p256dh and auth");
	return false;
}

static bool parse_endpoint(struct http_req *r, json_t *o, struct push_endpoint *p, uint8_t keys[81])
{
	json_t *sandbox = json_object_get(o, "sandbox");

	*p = (struct push_endpoint){ .topic = "" };
	if (!parse_kind(r, o, &p->kind))
		return false;
	if (p->kind == PUSH_WEB) {
		p->p256dh = keys;
		p->auth = keys + 65;
		return parse_string(r, o, "endpoint", 2048, &p->token, &p->token_len) &&
		       parse_web_keys(r, o, keys, keys + 65);
	}
	if (p->kind == PUSH_APNS && !parse_string(r, o, "topic", 255, &p->topic, &p->topic_len))
		return false;
	if (sandbox && !json_is_boolean(sandbox)) {
		rest_bad_request(r, "sandbox must be a boolean");
		return false;
	}
	if (p->kind == PUSH_APNS && json_is_true(sandbox))
		p->flags = PUSH_SANDBOX;
	return parse_string(r, o, "token", 2048, &p->token, &p->token_len);
}

static void put_push(struct http_req *r)
{
	struct push *push = r->context;
	struct push_endpoint p;
	struct err e = { 0 };
	uint8_t keys[81];
	json_t *o;

	if (!rest_limit_account(r, &endpoint_limit))
		return;
	o = rest_parse_body(r);
	if (!o)
		return;
	if (!parse_endpoint(r, o, &p, keys)) {
		;
	} else if (!(push_available_providers(push).kinds >> p.kind & 1)) {
		reply_no_provider(r);
	} else if (push_endpoint_validate(&p, &e)) {
		rest_bad_request(r, e.msg);
	} else {
		register_endpoint(r, &p);
	}
	json_decref(o);
}

static void delete_push(struct http_req *r)
{
	if (rest_limit_account(r, &endpoint_limit))
		store_endpoint(r, NULL, 0);
}

/* ---- GET --------------------------------------------------------------------------- */

static void on_endpoint_loaded(void *arg, const struct push_get_endpoint_response *res)
{
	struct http_req *r = arg;
	enum push_kind kind = 0;

	if (res->device_epoch != r->claims.epoch || res->status == ST_DEVICE_REMOVED) {
		http_problem_status(r, res->status == ST_DEVICE_LOST ? res->status :
								       ST_DEVICE_REMOVED);
		return;
	}
	if (res->endpoint.len)
		kind = push_stored_kind(res->endpoint.data, res->endpoint.len);
	if (!kind) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	json_put_string(http_begin_json(r), "kind", push_kind_name(kind));
	rest_put_time(&r->json, "registered", res->registered_ms);
	if (res->notified_ms)
		rest_put_time(&r->json, "notified", res->notified_ms);
	http_reply_json(r, 200);
}

static void get_push(struct http_req *r)
{
	struct push_get_endpoint_request req = { r->claims.account, r->claims.device };

	rest_call(r, push_get_endpoint(&req, on_endpoint_loaded));
}

static void get_key(struct http_req *r)
{
	struct push *push = r->context;
	struct push_providers providers = push_available_providers(push);

	if (!(providers.kinds >> PUSH_WEB & 1)) {
		reply_no_provider(r);
		return;
	}
	json_put_base64url(http_begin_json(r), "key", providers.web_key, sizeof providers.web_key);
	http_reply_json(r, 200);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/push/key", get_key, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "PUT", "/v1/push", put_push, HTTP_AUTH_TOKEN, HTTP_BODY_SMALL },
	{ "GET", "/v1/push", get_push, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "DELETE", "/v1/push", delete_push, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_push(struct http *h, struct push *push)
{
	http_add_routes(h, routes, push, NULL);
}
