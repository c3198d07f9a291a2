/* Routes that link a new device to an account, with the approval of an existing device.
 *
 *   POST /v1/devices/link        The new device posts {xwing, identity, auth_key, refresh} and
 *                                receives the ID of its link request.
 *   GET  /v1/devices/link/{id}   Returns the public keys and, after approval, `sealed`.
 *   PUT  /v1/devices/link/{id}   The existing device approves with {sealed} and receives the new
 *                                device's ID.
 *
 * The request ID is secret. It passes between the devices in a QR code, together with a hash of
 * the keys. `sealed` is the existing device's response, encrypted to the new device's X-Wing KEM
 * key (`xwing`). The new device then obtains an access token with the refresh token whose hash it
 * posted (tokens.c).
 *
 * A PUT without `sealed` only allocates the device ID, so that a second PUT can include the ID
 * in the encrypted data. */
#include "base/codec/base64.h"
#include "base/bytes.h"
#include "base/crypto/sign.h"
#include "services/account/auth.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <string.h>

#define XWING_LEN 1216 /* bytes of an X-Wing public key */
#define WAIT_MAX_S 25
#define POLL_INTERVAL_MS 500

static const struct rate_limit request_limit = { "device-offers", 30, 10000 };
static const struct rate_limit poll_limit = { "device-offers-read", 60, 1000 };
static const struct rate_limit approval_limit = { "device-links", 6, 120000 };

/* Byte offsets in a stored link request. */
enum {
	REQ_XWING = 0,
	REQ_IDENTITY = XWING_LEN,
	REQ_AUTH = REQ_IDENTITY + 32,
	REQ_REFRESH = REQ_AUTH + 32,
	REQ_LEN = REQ_REFRESH + 32
};
_Static_assert(REQ_LEN <= AUTH_LINK_REQUEST_MAX, "the shard must be able to store a link request");

static void propose_auth(struct http_req *r, uint64_t account, const struct auth_cmd *a,
			 router_cb *cb)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	rest_propose(r, CMD_AUTH, account, r->claims.device, &b, cb);
	buf_release(&b);
}

static bool parse_link_id(struct http_req *r, uint8_t id[16])
{
	struct buf b = BUF_INIT;
	bool valid = base64url_get(&b, r->param, strlen(r->param)) && b.len == 16;

	if (valid)
		memcpy(id, b.data, 16);
	else
		http_problem_status(r, ST_NOT_FOUND);
	buf_release(&b);
	return valid;
}

/* ---- the new device --------------------------------------------------------- */

struct new_link {
	uint8_t id[16];
};

static void on_request_stored(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_call_succeeded(r, err, res))
		return;
	http_begin_json(r);
	json_put_base64url(&r->json, "id", HTTP_STATE(r, new_link)->id, 16);
	json_put_u64(&r->json, "expires_in", AUTH_LINK_MS / 1000);
	http_reply_json(r, 201);
}

static void post_link(struct http_req *r)
{
	struct auth_cmd a = { .op = AUTH_LINK_REQUEST, .bytes_len = REQ_LEN };
	uint8_t keys[REQ_LEN];
	json_t *in;

	if (!rest_limit_address(r, &request_limit))
		return;
	in = rest_parse_body(r);
	if (in && rest_get_fixed(r, in, "xwing", keys + REQ_XWING, XWING_LEN) &&
	    rest_get_fixed(r, in, "identity", keys + REQ_IDENTITY, 32) &&
	    rest_get_fixed(r, in, "auth_key", keys + REQ_AUTH, 32) &&
	    rest_get_fixed(r, in, "refresh", keys + REQ_REFRESH, 32)) {
		if (sign_public_key_valid(keys + REQ_IDENTITY) &&
		    sign_public_key_valid(keys + REQ_AUTH)) {
			rand_fill(r->env->io->rand, a.id, 16);
			memcpy(HTTP_STATE(r, new_link)->id, a.id, 16);
			a.bytes = keys;
			propose_auth(r, auth_link_shard_key(a.id), &a, on_request_stored);
		} else {
			rest_bad_request(r,
					 "identity and auth_key must be valid Ed25519 public keys");
		}
	}
	json_decref(in);
}

struct link_poll {
	uint64_t deadline_ms;
};

static void poll_request(struct http_req *r);

static void on_request_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint64_t wall_ms = http_wall_ms(r);
	const uint8_t *header, *keys;
	size_t sealed_len;

	if (!rest_end_call(r, err))
		return;
	if (res->status || res->records_len < AUTH_LINK_HEADER_SIZE + REQ_LEN ||
	    get_u64(res->records + AL_EXPIRES) <= wall_ms) {
		http_problem_status(r, ST_NOT_FOUND);
		return;
	}
	header = res->records;
	keys = header + AUTH_LINK_HEADER_SIZE;
	sealed_len = res->records_len - AUTH_LINK_HEADER_SIZE - REQ_LEN;
	if (!sealed_len && http_may_wait(r, HTTP_STATE(r, link_poll)->deadline_ms) &&
	    !http_client_disconnected(r)) {
		http_set_timer(r, POLL_INTERVAL_MS, poll_request);
		return;
	}
	http_begin_json(r);
	json_put_base64url(&r->json, "xwing", keys + REQ_XWING, XWING_LEN);
	json_put_base64url(&r->json, "identity", keys + REQ_IDENTITY, 32);
	json_put_base64url(&r->json, "auth_key", keys + REQ_AUTH, 32);
	json_put_u64(&r->json, "expires_in", (get_u64(header + AL_EXPIRES) - wall_ms) / 1000);
	if (sealed_len) {
		json_put_id(&r->json, "account", get_u64(header + AL_ACCOUNT));
		json_put_u64(&r->json, "device", get_u32(header + AL_DEVICE));
		json_put_base64url(&r->json, "sealed", keys + REQ_LEN, sealed_len);
	}
	http_reply_json(r, 200);
}

static void poll_request(struct http_req *r)
{
	uint8_t key[17] = { AUTH_QUERY_LINK };

	if (parse_link_id(r, key + 1))
		rest_query(r, QUERY_AUTH, auth_link_shard_key(key + 1), 0, key, 17,
			   on_request_loaded);
}

static void get_link(struct http_req *r)
{
	uint64_t wait_s = 0;
	bool invalid = false;

	if (!rest_limit_address(r, &poll_limit))
		return;
	http_query_u64(r, "wait", WAIT_MAX_S, &wait_s, &invalid);
	if (invalid) {
		rest_bad_request(r, "wait must be 0 to 25 seconds");
		return;
	}
	HTTP_STATE(r, link_poll)->deadline_ms = http_now_ms(r) + wait_s * 1000;
	poll_request(r);
}

/* ---- the approving device ---------------------------------------------------------------- */

struct approval {
	uint8_t id[16];	 /* of the link request */
	uint32_t device; /* the new device */
	struct buf *sealed;
};

static void on_approval_stored(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct approval *approval = HTTP_STATE(r, approval);

	if (!rest_call_succeeded(r, err, res))
		return;
	json_put_u64(http_begin_json(r), "device", approval->device);
	http_reply_json(r, 200);
}

static void on_device_added(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct approval *approval = HTTP_STATE(r, approval);
	struct auth_cmd a = { .op = AUTH_LINK_RESPOND, .n = r->claims.account };

	if (!rest_call_succeeded(r, err, res))
		return;
	approval->device = res->device;
	memcpy(a.id, approval->id, 16);
	a.m = approval->device;
	a.bytes = approval->sealed->data;
	a.bytes_len = (uint32_t)approval->sealed->len;
	propose_auth(r, auth_link_shard_key(approval->id), &a, on_approval_stored);
}

static void on_request_claimed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct approval *approval = HTTP_STATE(r, approval);
	struct auth_cmd a = { .op = AUTH_LINK, .n = r->claims.epoch };

	if (!rest_end_call(r, err))
		return;
	if (res->status || res->records_len != REQ_LEN) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	memcpy(a.id, approval->id, 16);
	memcpy(a.key, res->records + REQ_AUTH, 32);
	memcpy(a.refresh, res->records + REQ_REFRESH, 32);
	propose_auth(r, r->claims.account, &a, on_device_added);
}

static void put_link(struct http_req *r)
{
	struct auth_cmd a = { .op = AUTH_LINK_CLAIM, .n = r->claims.account };
	struct approval *approval = HTTP_STATE(r, approval);
	const char *text;
	json_t *o;

	approval->sealed = http_buffer(r);
	if (!parse_link_id(r, approval->id) || !rest_limit_account(r, &approval_limit))
		return;
	o = rest_parse_body(r);
	text = o ? rest_get_string(r, o, "sealed", AUTH_LINK_RESPONSE_MAX / 3 * 4, false) : NULL;
	if (text && (!*text || !base64url_get(approval->sealed, text, strlen(text))))
		rest_bad_request(r, "sealed must be a non-empty base64url string");
	json_decref(o);
	if (r->status)
		return;
	memcpy(a.id, approval->id, 16);
	propose_auth(r, auth_link_shard_key(approval->id), &a, on_request_claimed);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/devices/link", post_link, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "GET", "/v1/devices/link/{}", get_link, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "PUT", "/v1/devices/link/{}", put_link, HTTP_AUTH_SIGNED, HTTP_BODY_KEYS },
	{ 0 },
};

void rest_add_link(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
