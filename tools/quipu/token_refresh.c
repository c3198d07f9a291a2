/* Renews the short-lived access token of a registered device.
 *
 * Each refresh secret can be used once. The next secret is saved in the profile before its hash
 * is sent to the server, so one of the two is still valid after a crash or a lost response. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/app.h"

#include <string.h>

#define RENEW_MARGIN_S 90  /* renew this long before the token expires */
#define LIFETIME_MS 600000 /* lifetime of a renewable token */

static uint64_t token_expiry_s(const char *token)
{
	const char *a = strchr(token, '.'), *b = a ? strchr(a + 1, '.') : NULL;
	struct buf json = BUF_INIT;
	json_int_t exp = 0;

	if (b && base64url_get(&json, a + 1, (size_t)(b - a - 1))) {
		json_t *o = json_loadb((const char *)json.data, json.len, 0, NULL);

		exp = json_integer_value(json_object_get(o, "exp"));
		json_decref(o);
	}
	buf_release(&json);
	return exp > 0 ? (uint64_t)exp : 0;
}

static bool read_secret(const json_t *profile, const char *name, uint8_t out[32])
{
	const char *s = json_string_value(json_object_get(profile, name));
	struct buf b = BUF_INIT;
	bool ok = s && base64url_get(&b, s, strlen(s)) && b.len == 32;

	if (ok)
		memcpy(out, b.data, 32);
	prim_wipe_buf(&b);
	return ok;
}

static void set_base64url(json_t *o, const char *name, const void *p, size_t n)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, p, n);
	json_object_set_new(o, name, json_stringn((const char *)b.data, b.len));
	prim_wipe_buf(&b);
}

uint64_t app_renew_delay_ms(const struct app *a)
{
	uint64_t now = clock_wall_ms(&clock_real), at = token_expiry_s(a->profile.token) * 1000;

	if (!json_object_get(a->profile.json, "refresh"))
		return UINT64_MAX;
	return at > now + RENEW_MARGIN_S * 1000 ? at - now - RENEW_MARGIN_S * 1000 : 0;
}

bool app_token_is_stale(const struct app *a)
{
	uint64_t ms = app_renew_delay_ms(a);

	return ms == 0 || (ms > LIFETIME_MS && ms != UINT64_MAX);
}

int app_renew_token(struct app *a, struct err *e)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	uint8_t current[32], next[32], hash[SHA256_LEN], sig[SIGN_LEN];
	json_t *profile = a->profile.json, *body, *o;
	struct client_request r = { .method = "POST", .path = "/v1/tokens/refresh" };
	unsigned status;
	char *text;
	int rv;

	if (!read_secret(profile, "refresh", current))
		return err_set(e, ERR_TOKEN, "the profile has no refresh secret");
	if (!read_secret(profile, "refresh_next", next)) {
		rand_fill(&rand_real, next, sizeof next);
		set_base64url(profile, "refresh_next", next, sizeof next);
		profile_reload_contacts(&a->profile);
		rv = profile_save(&a->profile, e);
		if (rv)
			return rv;
	}
	sha256(next, sizeof next, hash);
	messenger_sign_refresh(a->messenger, current, hash, sig);
	body = json_pack("{s:O,s:O}", "account", json_object_get(profile, "account"), "device",
			 json_object_get(profile, "device"));
	set_base64url(body, "present", current, sizeof current);
	set_base64url(body, "next", hash, sizeof hash);
	set_base64url(body, "signature", sig, sizeof sig);
	text = json_dumps(body, JSON_COMPACT);
	r.body = text;
	r.body_len = strlen(text);
	rv = rest_sync_call(&server, &r, &status, &o, e);
	explicit_bzero(text, strlen(text));
	free(text);
	json_decref(body);
	if (!rv && (!json_is_string(json_object_get(o, "token")) ||
		    json_string_length(json_object_get(o, "token")) > CLIENT_TOKEN_MAX))
		rv = err_set(e, ERR_FORMAT,
			     "the token in the refresh response is missing or longer than %d bytes",
			     CLIENT_TOKEN_MAX);
	if (!rv) {
		json_object_set(profile, "token", json_object_get(o, "token"));
		a->profile.token = json_string_value(json_object_get(profile, "token"));
		set_base64url(profile, "refresh", next, sizeof next);
		json_object_del(profile, "refresh_next");
		profile_reload_contacts(&a->profile);
		rv = profile_save(&a->profile, e);
	}
	json_decref(o);
	prim_wipe(current, sizeof current);
	prim_wipe(next, sizeof next);
	return rv;
}

int app_load_authenticated(struct app *a, const struct options *o)
{
	struct err e;
	int rv = app_load_profile(a, o);

	if (!rv && app_ensure_fresh_token(a, &e)) {
		rv = app_fail(o, "token", "cannot renew the access token: %s", e.msg);
		app_release(a);
	}
	return rv;
}
