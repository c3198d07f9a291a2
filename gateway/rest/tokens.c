/* Tokens of devices that registered or were linked.
 *
 *   POST /v1/tokens/refresh {account, device, present, next, signature}
 *   DELETE /v1/tokens                  this device leaves
 *
 * A refresh token is 32 bytes that the device made.  It sends the present one and the
 * SHA-256 of the next, and stores the next before it does.  The shard keeps one hash:
 * present = kept: rotate; next = kept: the answer was lost, the same one again; any
 * other was used before, so two have it, and the device is removed.  The signature of
 * the device's auth key keeps those out who only found an old token:
 *   "quipu/1 refresh", 0, account u64, device u32 (big endian), present 32, next 32 */
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"
#include "services/account/auth.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <inttypes.h>
#include <string.h>

static const struct limit refreshes = { "refreshes", 60, 10000 };
static const struct limit strangers = { "refreshes-address", 600, 100 };

/* In r->keep while the device's key is asked for. */
struct refreshing {
	uint64_t account;
	uint32_t device;
	uint8_t present[32], next[32], signature[SIGN_LEN];
};

static void refreshed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct refreshing *f = (const struct refreshing *)(void *)r->keep.data;

	if (!rest_came(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	buf_u8(&r->reply, '{');
	rest_put_token(r, f->account, f->device, res->epoch);
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static bool signature_good(const struct refreshing *f, const uint8_t key[32])
{
	struct buf b = BUF_INIT;
	bool good;

	sign_u64(&b, f->account);
	sign_u32(&b, f->device);
	buf_put(&b, f->present, 32);
	buf_put(&b, f->next, 32);
	good = sign_ok(f->signature, SIGN_REFRESH, b.data, b.len, key);
	buf_release(&b);
	return good;
}

static void key_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct refreshing *f = (const struct refreshing *)(void *)r->keep.data;
	struct auth a = { .op = AUTH_REFRESH };
	struct buf b = BUF_INIT;

	if (!rest_came(r, err))
		return;
	/* Who cannot sign does not learn which devices there are. */
	if (res->status || res->records_len != AUTH_DEVICE_ANSWER ||
	    !signature_good(f, res->records + AD_KEY)) {
		http_auth_failed(r, "unknown device or invalid signature");
		return;
	}
	/* Not before: a stranger would use up the device's permits. */
	if (!rest_limit(r, &refreshes, f, 12))
		return;
	sha256(f->present, 32, a.refresh);
	memcpy(a.proof, f->next, 32);
	auth_encode(&b, &a);
	rest_propose(r, CMD_AUTH, f->account, f->device, &b, refreshed);
	buf_release(&b);
}

static void post_refresh(struct http_req *r)
{
	static const uint8_t ask = AUTH_ASK_DEVICE;
	struct refreshing *f;
	const char *account;
	json_t *o, *device;

	if (!rest_limit_address(r, &strangers))
		return;
	o = rest_body(r);
	device = json_object_get(o, "device");
	if (!o)
		return;
	buf_clear(&r->keep);
	f = (struct refreshing *)(void *)buf_extend(&r->keep, sizeof *f);
	account = rest_text(r, o, "account", 16, true);
	if (account &&
	    (!rest_id(account, &f->account) || !json_is_integer(device) ||
	     json_integer_value(device) < 1 || json_integer_value(device) > UINT32_MAX)) {
		rest_bad(r, "account is 16 hex digits, device a number");
	} else if (account && rest_fixed(r, o, "present", f->present, 32) &&
		   rest_fixed(r, o, "next", f->next, 32) &&
		   rest_fixed(r, o, "signature", f->signature, SIGN_LEN)) {
		f->device = (uint32_t)json_integer_value(device);
		rest_query(r, QUERY_AUTH, f->account, f->device, &ask, 1, key_seen);
	}
	json_decref(o);
}

static void left(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	/* Removed before: the same, and the first answer may have been lost. */
	if (res->status && res->status != ST_NOT_FOUND)
		http_problem_status(r, res->status);
	else
		http_reply(r, 204, NULL);
}

static void delete_tokens(struct http_req *r)
{
	struct route_call *c = rest_call(r, r->claims.account, left);

	if (!c)
		return;
	c->cmd.type = CMD_DEVICE_REMOVE;
	c->cmd.account = r->claims.account;
	c->cmd.device = r->claims.device;
	rest_submit(r);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/tokens/refresh", post_refresh, false, true },
	{ "DELETE", "/v1/tokens", delete_tokens, HTTP_SIGNED, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_tokens(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
