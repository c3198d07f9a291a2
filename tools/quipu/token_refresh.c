/* Tokens of registered devices live for minutes.  The profile has a secret that is good
 * for one renewal: the next one is kept before the server hears its hash, so that whatever
 * is lost, one of the two is good. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/app.h"

#include <string.h>

#define EARLY_S 90	   /* before it is over */
#define LIFETIME_MS 600000 /* of a renewable token */

static uint64_t expires_s(const char *token)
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

static bool secret(const json_t *profile, const char *name, uint8_t out[32])
{
	const char *s = json_string_value(json_object_get(profile, name));
	struct buf b = BUF_INIT;
	bool good = s && base64url_get(&b, s, strlen(s)) && b.len == 32;

	if (good)
		memcpy(out, b.data, 32);
	prim_wipe_buf(&b);
	return good;
}

static void put(json_t *o, const char *name, const void *p, size_t n)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, p, n);
	json_object_set_new(o, name, json_stringn((const char *)b.data, b.len));
	prim_wipe_buf(&b);
}

uint64_t app_renew_ms(const struct app *a)
{
	uint64_t now = clock_wall_ms(&clock_real), at = expires_s(a->profile.token) * 1000;

	if (!json_object_get(a->profile.json, "refresh"))
		return UINT64_MAX;
	return at > now + EARLY_S * 1000 ? at - now - EARLY_S * 1000 : 0;
}

bool app_token_is_stale(const struct app *a)
{
	uint64_t ms = app_renew_ms(a);

	return ms == 0 || (ms > LIFETIME_MS && ms != UINT64_MAX);
}

int app_renew(struct app *a, struct err *e)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	uint8_t present[32], next[32], hash[SHA256_LEN], sig[SIGN_LEN];
	json_t *profile = a->profile.json, *body, *o;
	struct request r = { .method = "POST", .path = "/v1/tokens/refresh" };
	unsigned status;
	char *text;
	int rv;

	if (!secret(profile, "refresh", present))
		return err_set(e, ERR_TOKEN, "the profile has no secret to renew its token with");
	if (!secret(profile, "refresh_next", next)) {
		rand_fill(&rand_real, next, sizeof next);
		put(profile, "refresh_next", next, sizeof next);
		profile_reread(&a->profile);
		rv = profile_save(&a->profile, e);
		if (rv)
			return rv;
	}
	sha256(next, sizeof next, hash);
	crypt_sign_refresh(a->crypt, present, hash, sig);
	body = json_pack("{s:O,s:O}", "account", json_object_get(profile, "account"), "device",
			 json_object_get(profile, "device"));
	put(body, "present", present, sizeof present);
	put(body, "next", hash, sizeof hash);
	put(body, "signature", sig, sizeof sig);
	text = json_dumps(body, JSON_COMPACT);
	r.body = text;
	r.body_len = strlen(text);
	rv = once_call(&once, &r, &status, &o, e);
	explicit_bzero(text, strlen(text));
	free(text);
	json_decref(body);
	if (!rv && (!json_is_string(json_object_get(o, "token")) ||
		    json_string_length(json_object_get(o, "token")) > CLIENT_TOKEN_MAX))
		rv = err_set(e, ERR_FORMAT, "the refresh response has no token of at most %d bytes",
			     CLIENT_TOKEN_MAX);
	if (!rv) {
		json_object_set(profile, "token", json_object_get(o, "token"));
		a->profile.token = json_string_value(json_object_get(profile, "token"));
		put(profile, "refresh", next, sizeof next);
		json_object_del(profile, "refresh_next");
		profile_reread(&a->profile);
		rv = profile_save(&a->profile, e);
	}
	json_decref(o);
	prim_wipe(present, sizeof present);
	prim_wipe(next, sizeof next);
	return rv;
}

int app_signed_in(struct app *a, const struct options *o)
{
	struct err e;
	int rv = app_profile(a, o);

	if (!rv && app_fresh_token(a, &e)) {
		rv = app_fail(o, "token", "%s", e.msg);
		app_release(a);
	}
	return rv;
}
