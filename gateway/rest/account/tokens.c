/* Routes that refresh and revoke a device's credentials.
 *
 *   POST   /v1/tokens/refresh   Takes {account, device, present, next, signature} and returns an
 *                               access token.
 *   DELETE /v1/tokens           Removes the calling device.
 *
 * A refresh token is 32 random bytes that the device generates. The device saves the next
 * token, then sends the current token (`present`) and the SHA-256 of the next one. If `present`
 * matches the stored hash, the shard rotates it. If `next` matches, the request is a retry.
 * Anything else gets "token-used". A device that receives this for its current token has been
 * copied, and sends a `next` of zeros, which removes it. If the stored hash is from before a
 * restore, the response is "token-lost", with the value to send as `present` instead.
 *
 * So that a leaked token alone is useless, the device's auth key signs:
 *
 *   "quipu/1 refresh", 0, account u64, device u32 (big endian), present 32, next 32 */
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"

#include <string.h>

static const struct rate_limit device_limit = { "refreshes", 60, 10000 };
static const struct rate_limit address_limit = { "refreshes-address", 600, 100 };

struct refresh_request {
	struct auth_refresh_request command;
	uint8_t present[32]; /* the current refresh token */
	uint8_t signature[SIGN_LEN];
};

static void reply_with_token(struct http_req *r, uint32_t device_epoch)
{
	const struct auth_refresh_request *command = &HTTP_STATE(r, refresh_request)->command;

	http_begin_json(r);
	rest_put_token(r, command->account, command->device, device_epoch);
	http_reply_json(r, 200);
}

static void on_refreshed(void *r, const struct auth_refresh_response *res)
{
	if (!rest_failed(r, res->status))
		reply_with_token(r, res->epoch);
}

static bool signature_is_valid(const struct refresh_request *refresh, const uint8_t key[32])
{
	struct buf b = BUF_INIT;
	bool valid;

	sign_u64(&b, refresh->command.account);
	sign_u32(&b, refresh->command.device);
	buf_put(&b, refresh->present, 32);
	buf_put(&b, refresh->command.next_hash, 32);
	valid = sign_verify(refresh->signature, SIGN_REFRESH, b.data, b.len, key);
	buf_release(&b);
	return valid;
}

static void reply_token_lost(struct http_req *r, uint32_t cluster_epoch)
{
	uint8_t token[32];

	auth_epoch_token(cluster_epoch, token);
	json_put_base64url(http_begin_json(r), "present", token, sizeof token);
	http_problem_extended(r, ST_TOKEN_LOST);
}

/* Only authenticated rotations count, and each address has its own bucket. Otherwise a copy of the
 * device could keep the device from rotating its token, or from learning that it has been used. */
static bool limit_rotations(struct http_req *r, const struct auth_refresh_request *command)
{
	uint8_t key[20] = { 0 };

	put_u64(key, command->account);
	put_u32(key + 8, command->device);
	http_address(r, key + 12);
	/* An IPv6 site has 65,536 networks, which share a bucket. An IPv4 key starts with zeros. */
	if (get_u16(key + 12))
		put_u16(key + 18, 0);
	return rest_limit(r, &device_limit, key, sizeof key);
}

static void check_refresh(struct http_req *r, struct refresh_request *refresh);

static void on_refresh_checked(void *arg, const struct auth_check_refresh_response *res)
{
	struct http_req *r = arg;
	struct refresh_request *refresh = HTTP_STATE(r, refresh_request);

	/* The two failures get the same response, so that devices cannot be enumerated. */
	if (res->status == ST_DEVICE_LOST)
		http_problem_status(r, res->status);
	else if (res->status || !signature_is_valid(refresh, res->auth_key))
		http_auth_failed(r, "The token was rejected",
				 "unknown device or invalid signature");
	else if (refresh->command.cluster_epoch != rest_cluster_epoch(r))
		check_refresh(r, refresh); /* the query has waited for a restored cluster */
	else if (res->effect == AUTH_REFRESH_USED)
		http_problem_status(r, ST_TOKEN_USED);
	else if (res->effect == AUTH_REFRESH_LOST)
		reply_token_lost(r, refresh->command.cluster_epoch);
	else if (res->effect == AUTH_REFRESH_REPEATS)
		reply_with_token(r, res->epoch);
	else if (res->effect == AUTH_REFRESH_REMOVES || limit_rotations(r, &refresh->command))
		rest_call(r, auth_refresh(&refresh->command, on_refreshed));
}

static void check_refresh(struct http_req *r, struct refresh_request *refresh)
{
	struct auth_refresh_request *command = &refresh->command;
	struct auth_check_refresh_request req = { .account = command->account,
						  .device = command->device };

	sha256(refresh->present, 32, command->current_hash);
	memcpy(req.current_hash, command->current_hash, 32);
	memcpy(req.next_hash, command->next_hash, 32);
	req.cluster_epoch = command->cluster_epoch = rest_cluster_epoch(r);
	rest_call(r, auth_check_refresh(&req, on_refresh_checked));
}

static void post_refresh(struct http_req *r)
{
	struct refresh_request *refresh = HTTP_STATE(r, refresh_request);
	const char *account;
	json_t *o, *device;

	if (!rest_limit_address(r, &address_limit))
		return;
	o = rest_parse_body(r);
	device = json_object_get(o, "device");
	if (!o)
		return;
	account = rest_get_string(r, o, "account", 16, true);
	if (account &&
	    (!rest_parse_id(account, &refresh->command.account) || !json_is_integer(device) ||
	     json_integer_value(device) < 1 || json_integer_value(device) > UINT32_MAX)) {
		rest_bad_request(r, "account must be 16 hex digits, and device a positive integer");
	} else if (account && rest_get_fixed(r, o, "present", refresh->present, 32) &&
		   rest_get_fixed(r, o, "next", refresh->command.next_hash, 32) &&
		   rest_get_fixed(r, o, "signature", refresh->signature, SIGN_LEN)) {
		refresh->command.device = (uint32_t)json_integer_value(device);
		check_refresh(r, refresh);
	}
	json_decref(o);
}

static void on_device_removed(void *arg, const struct device_remove_response *res)
{
	struct http_req *r = arg;

	/* ST_NOT_FOUND counts as success, because this may be a retry. */
	if (res->status && res->status != ST_NOT_FOUND)
		http_problem_status(r, res->status);
	else
		http_reply(r, 204, NULL);
}

static void delete_tokens(struct http_req *r)
{
	struct device_remove_request req = { r->claims.account, r->claims.device, 0 };

	rest_call(r, device_remove(&req, on_device_removed));
}

static const struct http_route routes[] = {
	{ "POST", "/v1/tokens/refresh", post_refresh, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "DELETE", "/v1/tokens", delete_tokens, HTTP_AUTH_SIGNED, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_tokens(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
