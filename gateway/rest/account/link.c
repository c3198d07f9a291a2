/* Routes that link a new device to an account, with the approval of an existing device.
 *
 *   POST /v1/devices/link            The new device posts its keys, and receives a request ID.
 *   GET  /v1/devices/link/{id}       Returns the public keys and the messages so far.
 *   PUT  /v1/devices/link/{id}/STEP  Stores an encrypted message for the other device.
 *   PUT  /v1/devices/link/{id}       The primary device adds the new one, and receives its number.
 *   DELETE /v1/devices/link/{id}     Either device refuses the link.
 *
 * The request ID is secret, and passes between the devices in a QR code. Once added, the new device
 * obtains an access token with the refresh token whose hash it posted (tokens.c). */
#include "base/bytes.h"
#include "base/codec/base64.h"
#include "base/crypto/sign.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"

#include <string.h>

#define XWING_LEN 1216 /* bytes of an X-Wing public key */
#define WAIT_MAX_S 25
#define POLL_INTERVAL_MS 250

static const struct rate_limit request_limit = { "device-offers", 30, 10000 };
static const struct rate_limit poll_limit = { "device-offers-read", 60, 1000 };
static const struct rate_limit approval_limit = { "device-links", 6, 120000 };

static const char *const step_names[AUTH_LINK_STEPS] = { "offer", "acceptance", "grant" };

/* Byte offsets in a stored link request. */
enum {
	REQ_XWING = 0,
	REQ_IDENTITY = XWING_LEN,
	REQ_AUTH = REQ_IDENTITY + 32,
	REQ_REFRESH = REQ_AUTH + 32,
	REQ_LEN = REQ_REFRESH + 32
};
static_assert(REQ_LEN <= AUTH_LINK_REQUEST_MAX, "the shard must be able to store a link request");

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

static void on_request_stored(void *arg, const struct auth_create_link_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	http_begin_json(r);
	json_put_base64url(&r->json, "id", HTTP_STATE(r, new_link)->id, 16);
	json_put_u64(&r->json, "expires_in", AUTH_LINK_MS / 1000);
	http_reply_json(r, 201);
}

static void post_link(struct http_req *r)
{
	uint8_t keys[REQ_LEN];
	struct auth_create_link_request req = { .keys = { keys, sizeof keys } };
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
			rand_fill(r->env->io->rand, req.link_id, 16);
			memcpy(HTTP_STATE(r, new_link)->id, req.link_id, 16);
			rest_call(r, auth_create_link(&req, on_request_stored));
		} else {
			rest_bad_request(r,
					 "identity and auth_key must be valid Ed25519 public keys");
		}
	}
	json_decref(in);
}

/* ---- both devices ------------------------------------------------------------------------ */

struct link_poll {
	unsigned step; /* the awaited message */
	uint64_t deadline_ms;
};

static void poll_request(struct http_req *r);

static void on_request_loaded(void *arg, const struct auth_get_link_response *res)
{
	struct http_req *r = arg;
	uint64_t wall_ms = http_wall_ms(r);
	const struct link_poll *poll = HTTP_STATE(r, link_poll);
	const struct bytes messages[AUTH_LINK_STEPS] = { res->offer, res->acceptance, res->grant };
	const uint8_t *keys = res->keys.data;

	if (res->status || res->keys.len != REQ_LEN || res->expires_ms <= wall_ms) {
		http_problem_status(r, res->status == ST_FORBIDDEN ? ST_FORBIDDEN : ST_NOT_FOUND);
		return;
	}
	if (!messages[poll->step].len && http_may_wait(r, poll->deadline_ms) &&
	    !http_client_disconnected(r)) {
		http_set_timer(r, POLL_INTERVAL_MS, poll_request);
		return;
	}
	http_begin_json(r);
	json_put_base64url(&r->json, "xwing", keys + REQ_XWING, XWING_LEN);
	json_put_base64url(&r->json, "identity", keys + REQ_IDENTITY, 32);
	json_put_base64url(&r->json, "auth_key", keys + REQ_AUTH, 32);
	json_put_u64(&r->json, "expires_in", (res->expires_ms - wall_ms) / 1000);
	for (unsigned i = 0; i < AUTH_LINK_STEPS && messages[i].len; i++)
		json_put_base64url(&r->json, step_names[i], messages[i].data, messages[i].len);
	http_reply_json(r, 200);
}

static void poll_request(struct http_req *r)
{
	struct auth_get_link_request req;

	if (parse_link_id(r, req.link_id))
		rest_call(r, auth_get_link(&req, on_request_loaded));
}

static void get_link(struct http_req *r)
{
	struct link_poll *poll = HTTP_STATE(r, link_poll);
	const char *awaited = http_query_param(r, "for");
	uint64_t wait_s = 0;
	bool invalid = false;

	if (!rest_limit_address(r, &poll_limit))
		return;
	http_query_u64(r, "wait", WAIT_MAX_S, &wait_s, &invalid);
	if (invalid) {
		rest_bad_request(r, "wait must be 0 to 25 seconds");
		return;
	}
	while (awaited && poll->step < AUTH_LINK_STEPS &&
	       strcmp(awaited, step_names[poll->step]) != 0)
		poll->step++;
	if (poll->step == AUTH_LINK_STEPS) {
		rest_bad_request(r, "for must be offer, acceptance or grant");
		return;
	}
	poll->deadline_ms = http_now_ms(r) + wait_s * 1000;
	poll_request(r);
}

static void on_message_stored(void *arg, const struct auth_relay_link_response *res)
{
	if (!rest_failed(arg, res->status))
		http_reply(arg, 204, NULL);
}

static void put_message(struct http_req *r, enum auth_link_step step, uint64_t account)
{
	struct auth_relay_link_request req = { .account = account, .step = (uint8_t)step };
	struct buf *message = http_buffer(r);
	const char *text;
	json_t *o;

	if (!parse_link_id(r, req.link_id) || !rest_limit_address(r, &poll_limit))
		return;
	o = rest_parse_body(r);
	text = o ? rest_get_string(r, o, "message", AUTH_LINK_MESSAGE_MAX / 3 * 4, true) : NULL;
	if (text && (!*text || !base64url_get(message, text, strlen(text))))
		rest_bad_request(r, "message must be a non-empty base64url string");
	json_decref(o);
	if (r->status)
		return;
	req.message = buf_bytes(message);
	rest_call(r, auth_relay_link(&req, on_message_stored));
}

static void put_offer(struct http_req *r)
{
	put_message(r, AUTH_LINK_OFFER, r->claims.account);
}

static void put_acceptance(struct http_req *r)
{
	put_message(r, AUTH_LINK_ACCEPTANCE, 0);
}

static void put_grant(struct http_req *r)
{
	put_message(r, AUTH_LINK_GRANT, r->claims.account);
}

static void on_refused(void *arg, const struct auth_refuse_link_response *res)
{
	if (!rest_failed(arg, res->status))
		http_reply(arg, 204, NULL);
}

static void delete_link(struct http_req *r)
{
	struct auth_refuse_link_request req;

	if (parse_link_id(r, req.link_id) && rest_limit_address(r, &poll_limit))
		rest_call(r, auth_refuse_link(&req, on_refused));
}

/* ---- the primary device ------------------------------------------------------------------ */

struct approval {
	uint8_t id[16];	     /* of the link request */
	uint64_t list_epoch; /* of the caller's device list, or 0 */
	int refusal;	     /* the status with which the account's shard has refused the device */
};

static void on_refusal_recorded(void *arg, const struct auth_refuse_link_response *res)
{
	struct http_req *r = arg;

	(void)res;
	http_problem_status(r, HTTP_STATE(r, approval)->refusal);
}

/* The new device is waiting for its grant, and learns of a limit only through its link request. */
static void on_device_added(void *arg, const struct auth_link_device_response *res)
{
	struct http_req *r = arg;
	struct approval *approval = HTTP_STATE(r, approval);
	struct auth_refuse_link_request req;

	if (res->status == ST_TOO_MANY_DEVICES || res->status == ST_STORAGE_QUOTA) {
		approval->refusal = res->status;
		memcpy(req.link_id, approval->id, sizeof req.link_id);
		rest_call(r, auth_refuse_link(&req, on_refusal_recorded));
	} else if (!rest_signed_failed(r, res->status)) {
		json_put_u64(http_begin_json(r), "device", res->device);
		http_reply_json(r, 200);
	}
}

static void on_request_claimed(void *arg, const struct auth_claim_link_response *res)
{
	struct http_req *r = arg;
	const struct approval *approval = HTTP_STATE(r, approval);
	struct auth_link_device_request req = { .caller = rest_caller(r),
						.cluster_epoch = rest_cluster_epoch(r),
						.list_epoch = (uint32_t)approval->list_epoch,
						.counter = r->signed_counter };

	if (res->status || res->keys.len != REQ_LEN) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	memcpy(req.link_id, approval->id, 16);
	memcpy(req.auth_key, res->keys.data + REQ_AUTH, 32);
	memcpy(req.refresh_hash, res->keys.data + REQ_REFRESH, 32);
	rest_call(r, auth_link_device(&req, on_device_added));
}

static void put_link(struct http_req *r)
{
	struct auth_claim_link_request req = { .account = r->claims.account };
	struct approval *approval = HTTP_STATE(r, approval);
	bool invalid = false;

	http_query_u64(r, "list", UINT32_MAX, &approval->list_epoch, &invalid);
	if (invalid) {
		rest_bad_request(r, "list must be the epoch of a device list");
		return;
	}
	if (!parse_link_id(r, approval->id) || !rest_limit_account(r, &approval_limit))
		return;
	memcpy(req.link_id, approval->id, 16);
	rest_call(r, auth_claim_link(&req, on_request_claimed));
}

static const struct http_route routes[] = {
	{ "POST", "/v1/devices/link", post_link, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "GET", "/v1/devices/link/{}", get_link, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "PUT", "/v1/devices/link/{}", put_link, HTTP_AUTH_SIGNED, HTTP_BODY_NONE },
	{ "PUT", "/v1/devices/link/{}/offer", put_offer, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "PUT", "/v1/devices/link/{}/acceptance", put_acceptance, HTTP_AUTH_NONE,
	  HTTP_BODY_SMALL },
	{ "PUT", "/v1/devices/link/{}/grant", put_grant, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "DELETE", "/v1/devices/link/{}", delete_link, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_link(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
