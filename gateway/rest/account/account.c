/* Routes that manage the caller's own account.
 *
 *   GET    /v1/account              Returns the inbox position and the devices.
 *   PUT    /v1/accounts/me/lock     Sets the registration lock {salt, lock}; {} removes it.
 *   PUT    /v1/accounts/me/number   Moves the account to a newly verified phone number.
 *   DELETE /v1/accounts/me          Erases the account permanently and releases its number.
 *
 * The registration lock must be presented to register the number again. The device derives it
 * from a PIN with Argon2id, and the shard stores only its hash. The PIN never leaves the
 * device. */
#include "base/crypto/hash.h"
#include "gateway/auth/registration.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"
#include "services/contact/contact.h"

#include <string.h>

static void on_account_loaded(void *arg, const struct account_get_response *res)
{
	struct http_req *r = arg;
	struct json_writer *w;

	if (!rest_device_is_active(r, res->status, res->epoch))
		return;
	w = http_begin_json(r);
	json_put_id(w, "account", r->claims.account);
	json_put_u64(w, "device", r->claims.device);
	json_put_u64(w, "epoch", res->epoch);
	json_put_u64(w, "shard", res->shard);
	json_put_u64(w, "n", res->inbox_end);
	json_put_u64(w, "oldest", res->inbox_oldest);
	json_put_u64(w, "cursor", res->cursor);
	json_begin_array(w, "devices");
	for (unsigned i = 0; i < DEVICES_MAX && res->devices[i]; i++)
		json_put_u64(w, NULL, res->devices[i]);
	http_reply_json(r, 200);
}

static void get_account(struct http_req *r)
{
	rest_check_device(r, on_account_loaded);
}

/* ---- authorization ----------------------------------------------------------------------- */

static void query_account(struct http_req *r,
			  void (*cb)(void *, const struct auth_get_account_response *))
{
	rest_call(r, auth_get_account(&(struct auth_get_account_request){ rest_caller(r) }, cb));
}

/* Returns true if the caller is the device that registered the account. Otherwise responds with
 * an error. */
static bool require_primary_device(struct http_req *r, const struct auth_get_account_response *res)
{
	return !rest_failed(r, res->linked ? ST_FORBIDDEN : res->status);
}

static void reply_with_seal(struct http_req *r, const struct auth_registration *registration)
{
	http_begin_json(r);
	rest_put_seal(r, registration);
	http_reply_json(r, 200);
}

/* ---- registration lock ------------------------------------------------------------------- */

static void on_lock_set(void *r, const struct auth_set_lock_response *res)
{
	if (!rest_signed_failed(r, res->status))
		reply_with_seal(r, &res->registration);
}

static void put_lock(struct http_req *r)
{
	struct auth_set_lock_request req = { .caller = rest_caller(r),
					     .counter = r->signed_counter };
	uint8_t lock[32];
	json_t *o = rest_parse_body(r);

	if (o && json_object_size(o) && rest_get_fixed(r, o, "salt", req.pin_salt, 16) &&
	    rest_get_fixed(r, o, "lock", lock, 32))
		sha256(lock, 32, req.pin_hash);
	json_decref(o);
	if (!r->status)
		rest_call(r, auth_set_lock(&req, on_lock_set));
}

/* ---- changing the phone number ----------------------------------------------------------- */

struct number_change {
	uint8_t old_tag[16]; /* see verification_token.tag; zeros if the account had no number */
	struct verification_token token;
	struct auth_registration registration;
};

/* If this step is lost, the next registration of the number notices the stale claim and releases
 * it. Returns false if the account had no number. */
static bool release_old_number(struct http_req *r, const uint8_t tag[16],
			       void (*cb)(void *, const struct auth_release_number_response *))
{
	static const uint8_t none[16];
	struct auth_release_number_request req = { .account = r->claims.account };

	if (memcmp(tag, none, 16) == 0)
		return false;
	memcpy(req.tag, tag, 16);
	rest_call(r, auth_release_number(&req, cb));
	return true;
}

static void on_old_number_released(void *r, const struct auth_release_number_response *res)
{
	if (!rest_failed(r, res->status))
		reply_with_seal(r, &HTTP_STATE(r, number_change)->registration);
}

static void on_number_changed(void *arg, const struct auth_change_number_response *res)
{
	struct http_req *r = arg;
	struct number_change *change = HTTP_STATE(r, number_change);

	if (rest_failed(r, res->status))
		return;
	change->registration = res->registration;
	if (memcmp(change->old_tag, change->token.tag, 16) == 0 ||
	    !release_old_number(r, change->old_tag, on_old_number_released))
		reply_with_seal(r, &change->registration);
}

/* A device that has missed the response may repeat its request after the verification has expired,
 * and must still learn whether the change was made. A 404 could not show that, because it also
 * results from a gateway without registration, or from an ingress. */
static void confirm_earlier_change(struct http_req *r)
{
	const struct number_change *change = HTTP_STATE(r, number_change);

	if (memcmp(change->old_tag, change->token.tag, 16) == 0)
		reply_with_seal(r, &change->registration);
	else
		http_problem_status(r, ST_NOT_VERIFIED);
}

static void on_number_claimed(void *arg, const struct auth_claim_number_response *res)
{
	struct http_req *r = arg;
	const struct number_change *change = HTTP_STATE(r, number_change);
	struct auth_change_number_request req = { .caller = rest_caller(r),
						  .generation = res->generation };

	if (res->status == ST_NOT_FOUND || res->status == ST_NOT_VERIFIED) {
		confirm_earlier_change(r);
		return;
	}
	if (res->status || res->account != r->claims.account) {
		/* If the number belongs to another account, that account must be erased first. */
		http_problem_status(r, res->status ? res->status : ST_EXISTS);
		return;
	}
	memcpy(req.tag, change->token.tag, 16);
	memcpy(req.mask, change->token.mask, 8);
	rest_call(r, auth_change_number(&req, on_number_changed));
}

/* The new number inherits the account's discovery setting. */
static void on_settings_loaded(void *arg, const struct contact_get_settings_response *res)
{
	struct http_req *r = arg;
	const struct number_change *change = HTTP_STATE(r, number_change);
	struct auth_claim_number_request req = { .account = r->claims.account };

	if (rest_failed(r, res->status))
		return;
	req.undiscoverable = res->settings & SETTING_UNDISCOVERABLE;
	memcpy(req.tag, change->token.tag, 16);
	memcpy(req.verification_id, change->token.id, 16);
	memcpy(req.mask, change->token.mask, 8);
	rest_call(r, auth_claim_number(&req, on_number_claimed));
}

static void on_account_for_number_change(void *arg, const struct auth_get_account_response *res)
{
	struct http_req *r = arg;
	struct contact_get_settings_request req = { rest_caller(r) };
	struct number_change *change = HTTP_STATE(r, number_change);

	if (!require_primary_device(r, res))
		return;
	memcpy(change->old_tag, res->tag, 16);
	change->registration = res->registration;
	if (change->token.expired)
		confirm_earlier_change(r);
	else
		rest_call(r, contact_get_settings(&req, on_settings_loaded));
}

static void put_number(struct http_req *r)
{
	const struct registration *reg = r->context;
	struct number_change *change = HTTP_STATE(r, number_change);
	const char *text;
	json_t *o = rest_require_keys(r) ? rest_parse_body(r) : NULL;

	text = o ? rest_get_string(r, o, "verification", VERIFICATION_TOKEN_LEN, true) : NULL;
	if (text && reg->key &&
	    verification_token_decrypt(reg->key, text, http_wall_ms(r) / 1000, &change->token))
		query_account(r, on_account_for_number_change);
	else if (text)
		http_problem_status(r, ST_NOT_FOUND);
	json_decref(o);
}

/* ---- erasing the account ----------------------------------------------------------------- */

struct erasure {
	uint8_t number_tag[16];
};

static void on_erased(void *arg, const struct account_erase_response *res)
{
	struct http_req *r = arg;

	if (res->status && res->status != ST_EXISTS)
		http_problem_status(r, res->status);
	else if (!release_old_number(r, HTTP_STATE(r, erasure)->number_tag, NULL))
		http_reply(r, 204, NULL);
}

static void on_account_for_erase(void *arg, const struct auth_get_account_response *res)
{
	struct http_req *r = arg;
	struct account_erase_request req = { .account = r->claims.account };

	if (!require_primary_device(r, res))
		return;
	memcpy(HTTP_STATE(r, erasure)->number_tag, res->tag, 16);
	rest_call(r, account_erase(&req, on_erased));
}

static void delete_account(struct http_req *r)
{
	query_account(r, on_account_for_erase);
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/accounts/me/lock", put_lock, HTTP_AUTH_SIGNED, HTTP_BODY_SMALL },
	{ "PUT", "/v1/accounts/me/number", put_number, HTTP_AUTH_SIGNED, HTTP_BODY_SMALL },
	{ "DELETE", "/v1/accounts/me", delete_account, HTTP_AUTH_SIGNED, HTTP_BODY_NONE },
	{ "GET", "/v1/account", get_account, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_account(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
