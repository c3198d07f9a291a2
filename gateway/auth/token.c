/* Tokens and their keys.  The JSON of both is written by this file and read by the
 * same small strict reader: one flat object of texts and whole numbers, no escapes
 * in texts, no member twice.  Whatever else a foreign token holds, it is refused. */
#include "gateway/auth/token.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/clock.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "base/crypto/sign.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KID_LEN 43 /* SHA-256 in base64url */
#define FIELDS_MAX 16
#define INTEGER_MAX (1ull << 53)

struct token_key {
	struct sign_key pair;
	char x[KID_LEN + 1]; /* public key, base64url */
	char kid[KID_LEN + 1];
};

struct token_keys {
	struct token_key key[TOKEN_KEYS_MAX];
	unsigned n;
	char issuer[TOKEN_NAME_MAX + 1], audience[TOKEN_NAME_MAX + 1];
};

const char *token_problem(enum token_verdict v)
{
	switch (v) {
	case TOKEN_MISSING:
		return "token-missing";
	case TOKEN_EXPIRED:
		return "token-expired";
	default:
		return "token-invalid";
	}
}

/* ---- JSON ---- */

/* Parses JSON without escapes, non-ASCII characters, minus signs or duplicate keys, so that no
 * value has two spellings. max_containers bounds the work spent on unauthenticated input.
 * Returns NULL on error. */
static json_t *parse_strict(const struct buf *text, size_t max_containers)
{
	size_t i, containers = 0;
	bool in_string = false;

	for (i = 0; i < text->len; i++) {
		uint8_t c = text->data[i];

		in_string ^= c == '"';
		containers += !in_string && (c == '{' || c == '[');
		if (!c || c == '\\' || c >= 0x7f || (c == '-' && !in_string))
			return NULL;
	}
	if (containers > max_containers)
		return NULL;
	return json_loadb((const char *)text->data, text->len, JSON_REJECT_DUPLICATES, NULL);
}

static bool get_integer(const json_t *o, const char *name, uint64_t max, uint64_t *out)
{
	const json_t *value = json_object_get(o, name);

	*out = (uint64_t)json_integer_value(value);
	return json_is_integer(value) && *out <= max;
}

static bool has_string(const json_t *o, const char *name, const char *expected)
{
	const char *value = json_string_value(json_object_get(o, name));

	return value && strcmp(value, expected) == 0;
}

/* True if `o` is a small object that contains only strings and integers. */
static bool is_flat_object(json_t *o)
{
	const char *name;
	json_t *value;
	uint64_t n;

	if (!json_is_object(o) || json_object_size(o) > FIELDS_MAX)
		return false;
	json_object_foreach(o, name, value) {
		if (!json_is_string(value) && !get_integer(o, name, INTEGER_MAX, &n))
			return false;
	}
	return true;
}

/* ---- keys ------------------------------------------------------------------- */

/* RFC 7638: the required members in order, no blanks (RFC 8037 A.3). */
static void thumbprint(struct token_key *k)
{
	char json[128];
	uint8_t hash[SHA256_LEN];
	struct buf b = BUF_INIT;
	int n = snprintf(json, sizeof json, "{\"crv\":\"Ed25519\",\"kty\":\"OKP\",\"x\":\"%s\"}",
			 k->x);

	sha256(json, (size_t)n, hash);
	base64url_put(&b, hash, sizeof hash);
	memcpy(k->kid, b.data, KID_LEN);
	k->kid[KID_LEN] = 0;
	buf_release(&b);
}

/* Derives `x` and `kid` from the key pair. */
static void key_set_names(struct token_key *k)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, k->pair.public, SIGN_PUBLIC_LEN);
	memcpy(k->x, b.data, KID_LEN);
	k->x[KID_LEN] = 0;
	buf_release(&b);
	thumbprint(k);
}

static int key_read(struct token_keys *k, json_t *o, struct err *e)
{
	struct token_key *key = &k->key[k->n];
	const char *d = json_string_value(json_object_get(o, "d"));
	struct buf seed = BUF_INIT;
	int rv = 0;

	if (!is_flat_object(o))
		return err_set(e, ERR_FORMAT, "key %u is not a flat object", k->n + 1);
	if (!has_string(o, "kty", "OKP") || !has_string(o, "crv", "Ed25519") || !d ||
	    !base64url_get(&seed, d, strlen(d)) || seed.len != SIGN_SEED_LEN)
		rv = err_set(e, ERR_FORMAT, "key %u is not a private Ed25519 JWK", k->n + 1);
	else
		sign_key_from_seed(&key->pair, seed.data);
	secret_release(&seed);
	if (rv)
		return rv;
	key_set_names(key);
	k->n++;
	if (!has_string(o, "x", key->x) ||
	    (json_object_get(o, "kid") && !has_string(o, "kid", key->kid)))
		return err_set(e, ERR_FORMAT,
			       "key %u: public key or kid do not belong to the "
			       "private one",
			       k->n);
	return 0;
}

static int keys_read(struct token_keys *k, const struct buf *text, struct err *e)
{
	json_t *set = parse_strict(text, SIZE_MAX), *keys = json_object_get(set, "keys");
	size_t i, n = json_array_size(keys);
	int rv = 0;

	if (json_object_size(set) != 1 || !n)
		rv = err_set(e, ERR_FORMAT, "not a JWK Set");
	else if (n > TOKEN_KEYS_MAX)
		rv = err_set(e, ERR_TOO_LARGE, "more than %d keys", TOKEN_KEYS_MAX);
	for (i = 0; i < n; i++) {
		json_t *key = json_array_get(keys, i), *seed = json_object_get(key, "d");

		if (!rv)
			rv = key_read(k, key, e);
		/* jansson does not wipe the strings that it frees. */
		if (json_is_string(seed))
			explicit_bzero((void *)(uintptr_t)json_string_value(seed),
				       json_string_length(seed));
	}
	json_decref(set);
	return rv;
}

static void key_new(struct token_key *key, struct rand *rand)
{
	sign_key_make(&key->pair, rand);
	key_set_names(key);
}

static void key_put(struct buf *out, const struct token_key *key, const char *comma)
{
	struct buf d = BUF_INIT;

	base64url_put(&d, key->pair.secret, SIGN_SEED_LEN);
	buf_printf(out,
		   "%s{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"kid\":\"%s\","
		   "\"x\":\"%s\",\"d\":\"%.*s\"}",
		   comma, key->kid, key->x, (int)d.len, (const char *)d.data);
	secret_release(&d);
}

/* A JWK Set of one new key. */
static int key_file_make(const char *path, struct rand *rand, struct err *e)
{
	struct token_key key = { 0 };
	struct buf b = BUF_INIT;
	int rv;

	key_new(&key, rand);
	buf_puts(&b, "{\"keys\":[");
	key_put(&b, &key, "");
	buf_puts(&b, "]}\n");
	rv = secret_make(path, b.data, b.len, e);
	sign_key_wipe(&key.pair);
	secret_release(&b);
	return rv;
}

int token_keys_open(struct token_keys **out, const char *path, bool create, struct rand *rand,
		    struct err *e)
{
	struct token_keys *k;
	struct buf text = BUF_INIT;
	struct err own;
	int rv;

	if (!e)
		e = &own;
	rv = secret_read(path, &text, e);
	if (rv == ERR_NOT_FOUND && create) {
		rv = key_file_make(path, rand, e);
		if (!rv)
			rv = secret_read(path, &text, e);
	}
	if (rv) {
		secret_release(&text);
		return err_wrap(e, "token keys");
	}
	k = xcalloc(1, sizeof *k);
	snprintf(k->issuer, sizeof k->issuer, "%s", TOKEN_ISSUER);
	snprintf(k->audience, sizeof k->audience, "%s", TOKEN_AUDIENCE);
	rv = keys_read(k, &text, e);
	secret_release(&text);
	if (rv) {
		token_keys_free(k);
		return err_wrap(e, "token keys %s", path);
	}
	*out = k;
	return 0;
}

void token_keys_free(struct token_keys *k)
{
	unsigned i;

	if (!k)
		return;
	for (i = 0; i < k->n; i++)
		sign_key_wipe(&k->key[i].pair);
	free(k);
}

unsigned token_keys_count(const struct token_keys *k)
{
	return k->n;
}

int token_keys_change(const char *path, enum token_step step, struct rand *rand, struct err *e)
{
	struct token_keys *k;
	struct token_key last;
	struct buf b = BUF_INIT;
	unsigned i, n;
	int rv = token_keys_open(&k, path, false, rand, e);

	if (rv)
		return rv;
	n = k->n;
	if (step == TOKEN_KEYS_ADD) {
		if (n == TOKEN_KEYS_MAX)
			rv = err_set(e, ERR_TOO_LARGE, "%s has %d keys: retire some", path,
				     TOKEN_KEYS_MAX);
		else
			key_new(&k->key[k->n++], rand);
		n = k->n;
	} else if (n == 1) {
		rv = err_set(e, ERR_INVALID,
			     "%s has one key, which signs: add "
			     "another first",
			     path);
	} else if (step == TOKEN_KEYS_SWITCH) {
		last = k->key[n - 1];
		memmove(&k->key[1], &k->key[0], (n - 1) * sizeof last);
		k->key[0] = last;
		sign_key_wipe(&last.pair);
	} else {
		n = 1;
	}
	buf_puts(&b, "{\"keys\":[");
	for (i = 0; !rv && i < n; i++)
		key_put(&b, &k->key[i], i ? ",\n" : "");
	buf_puts(&b, "]}\n");
	if (!rv)
		rv = secret_replace(path, b.data, b.len, e);
	secret_release(&b);
	token_keys_free(k);
	return rv;
}

static bool name_fits(const char *s)
{
	size_t n = strlen(s), i;

	for (i = 0; i < n; i++) {
		unsigned char c = (unsigned char)s[i];

		if (c < 0x20 || c >= 0x7f || c == '"' || c == '\\')
			return false;
	}
	return n > 0 && n <= TOKEN_NAME_MAX;
}

int token_keys_names(struct token_keys *k, const char *issuer, const char *audience, struct err *e)
{
	if (!name_fits(issuer) || !name_fits(audience))
		return err_set(e, ERR_INVALID,
			       "issuer and audience of tokens are 1 to %d plain "
			       "ASCII characters",
			       TOKEN_NAME_MAX);
	snprintf(k->issuer, sizeof k->issuer, "%s", issuer);
	snprintf(k->audience, sizeof k->audience, "%s", audience);
	return 0;
}

void token_keys_jwks(const struct token_keys *k, struct buf *out)
{
	unsigned i;

	buf_puts(out, "{\"keys\":[");
	for (i = 0; i < k->n; i++)
		buf_printf(out,
			   "%s{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"%s\","
			   "\"kid\":\"%s\",\"use\":\"sig\",\"alg\":\"EdDSA\"}",
			   i ? "," : "", k->key[i].x, k->key[i].kid);
	buf_puts(out, "]}");
}

/* ---- tokens ----------------------------------------------------------------- */

void token_make(const struct token_keys *k, const struct token_claims *c, struct rand *rand,
		struct buf *out)
{
	const struct token_key *key = &k->key[0];
	struct buf part = BUF_INIT;
	uint8_t jti[12], sig[SIGN_LEN];
	size_t start = out->len;

	buf_printf(&part,
		   "{\"alg\":\"EdDSA\",\"kid\":\"%s\","
		   "\"typ\":\"quipu-at+jwt\"}",
		   key->kid);
	base64url_put(out, part.data, part.len);
	buf_u8(out, '.');
	buf_clear(&part);
	rand_fill(rand, jti, sizeof jti);
	buf_printf(&part,
		   "{\"aud\":\"%s\",\"dep\":%u,\"did\":%u,"
		   "\"exp\":%" PRIu64 ",\"iat\":%" PRIu64 ",\"iss\":\"%s\","
		   "\"jti\":\"",
		   k->audience, c->epoch, c->device, c->expires_s, c->issued_s, k->issuer);
	base64url_put(&part, jti, sizeof jti);
	buf_printf(&part, "\",\"scope\":\"device\",\"sub\":\"%016" PRIx64 "\"}", c->account);
	base64url_put(out, part.data, part.len);
	buf_release(&part);
	sign_text_make(sig, out->data + start, out->len - start, &k->key[0].pair);
	buf_u8(out, '.');
	base64url_put(out, sig, sizeof sig);
}

void token_sign_text(const struct token_keys *k, const void *p, size_t n, struct buf *out)
{
	uint8_t sig[SIGN_LEN];

	sign_text_make(sig, p, n, &k->key[0].pair);
	buf_printf(out, "%s.", k->key[0].kid);
	base64url_put(out, sig, sizeof sig);
}

bool token_text_ok(const struct token_keys *k, const void *p, size_t n, const char *sig)
{
	const char *dot = strchr(sig, '.');
	struct buf raw = BUF_INIT;
	bool good = false;
	unsigned i;

	if (!dot || !base64url_get(&raw, dot + 1, strlen(dot + 1)) || raw.len != SIGN_LEN) {
		buf_release(&raw);
		return false;
	}
	for (i = 0; i < k->n && !good; i++)
		good = strlen(k->key[i].kid) == (size_t)(dot - sig) &&
		       !memcmp(k->key[i].kid, sig, (size_t)(dot - sig)) &&
		       sign_text_ok(raw.data, p, n, k->key[i].pair.public);
	buf_release(&raw);
	return good;
}

/* Returns the account in the `sub` claim, or 0 if the claim is missing or malformed. */
static uint64_t get_subject(const json_t *o)
{
	const char *text = json_string_value(json_object_get(o, "sub"));
	uint8_t id[8];

	return text && hex_decode(id, sizeof id, text) ? get_be64(id) : 0;
}

/* Decodes the header or payload of a token into a flat object. Returns NULL on error. */
static json_t *decode_part(const char *p, size_t n, struct buf *space)
{
	json_t *o;

	buf_clear(space);
	if (!base64url_get(space, p, n))
		return NULL;
	o = parse_strict(space, 1);
	if (is_flat_object(o) && space->data[space->len - 1] == '}')
		return o;
	json_decref(o);
	return NULL;
}

/* alg is the key's or nothing; the kid chooses among our own keys. */
static const struct token_key *header_key(const struct token_keys *k, const json_t *o,
					  const char **why)
{
	static const char *const foreign[] = { "jwk",  "jku", "x5u", "x5c",
					       "crit", "b64", "zip", "enc" };
	unsigned i;

	for (i = 0; i < sizeof foreign / sizeof foreign[0]; i++)
		if (json_object_get(o, foreign[i])) {
			*why = "a header member that is never accepted";
			return NULL;
		}
	if (!has_string(o, "typ", "quipu-at+jwt")) {
		*why = "not an access token (typ)";
		return NULL;
	}
	if (!has_string(o, "alg", "EdDSA")) {
		*why = "the algorithm is not the key's";
		return NULL;
	}
	for (i = 0; i < k->n; i++)
		if (has_string(o, "kid", k->key[i].kid))
			return &k->key[i];
	*why = "unknown key (kid)";
	return NULL;
}

static enum token_verdict claims_read(const struct token_keys *k, const json_t *o, uint64_t now_s,
				      struct token_claims *c, const char **why)
{
	uint64_t sub = get_subject(o), did, dep, exp, iat, nbf = 0;

	if (!has_string(o, "iss", k->issuer) || !has_string(o, "aud", k->audience)) {
		*why = "issued by or for somebody else (iss, aud)";
		return TOKEN_INVALID;
	}
	if (!has_string(o, "scope", "device")) {
		*why = "not for a device (scope)";
		return TOKEN_INVALID;
	}
	if (!sub || !get_integer(o, "did", UINT32_MAX, &did) || !did ||
	    !get_integer(o, "dep", UINT32_MAX, &dep) || !get_integer(o, "exp", UINT64_MAX, &exp) ||
	    !get_integer(o, "iat", UINT64_MAX, &iat) ||
	    (json_object_get(o, "nbf") && !get_integer(o, "nbf", UINT64_MAX, &nbf))) {
		*why = "a claim is missing or malformed";
		return TOKEN_INVALID;
	}
	if (iat > now_s + TOKEN_SKEW_S || nbf > now_s + TOKEN_SKEW_S || exp < iat ||
	    exp - iat > TOKEN_TTL_MAX_S) {
		*why = "not valid yet, or for too long (iat, nbf, exp)";
		return TOKEN_INVALID;
	}
	if (exp + TOKEN_SKEW_S <= now_s) {
		*why = "expired";
		return TOKEN_EXPIRED;
	}
	c->account = sub;
	c->device = (uint32_t)did;
	c->epoch = (uint32_t)dep;
	c->issued_s = iat;
	c->expires_s = exp;
	*why = "good";
	return TOKEN_OK;
}

static enum token_verdict verify(const struct token_keys *k, const char *token, size_t len,
				 uint64_t now_s, struct buf *space, struct token_claims *claims,
				 const char **why)
{
	const struct token_key *key;
	const char *dot1, *dot2;
	enum token_verdict verdict;
	json_t *o;

	dot1 = memchr(token, '.', len);
	dot2 = dot1 ? memchr(dot1 + 1, '.', len - (size_t)(dot1 + 1 - token)) : NULL;
	if (!dot2) {
		*why = "not three parts";
		return TOKEN_INVALID;
	}
	o = decode_part(token, (size_t)(dot1 - token), space);
	if (!o) {
		*why = "malformed header";
		return TOKEN_INVALID;
	}
	key = header_key(k, o, why);
	json_decref(o);
	if (!key)
		return TOKEN_INVALID;
	buf_clear(space);
	if (!base64url_get(space, dot2 + 1, len - (size_t)(dot2 + 1 - token)) ||
	    space->len != SIGN_LEN) {
		*why = "malformed signature";
		return TOKEN_INVALID;
	}
	if (!sign_text_ok(space->data, token, (size_t)(dot2 - token), key->pair.public)) {
		*why = "wrong signature";
		return TOKEN_INVALID;
	}
	o = decode_part(dot1 + 1, (size_t)(dot2 - dot1 - 1), space);
	if (!o) {
		*why = "malformed claims";
		return TOKEN_INVALID;
	}
	verdict = claims_read(k, o, now_s, claims, why);
	json_decref(o);
	return verdict;
}

enum token_verdict token_verify(const struct token_keys *k, const char *token, size_t len,
				uint64_t now_s, struct token_claims *claims, const char **why)
{
	struct buf space = BUF_INIT;
	enum token_verdict v;

	if (!len) {
		*why = "no token";
		return TOKEN_MISSING;
	}
	if (len > TOKEN_MAX) {
		*why = "too long";
		return TOKEN_INVALID;
	}
	v = verify(k, token, len, now_s, &space, claims, why);
	buf_release(&space);
	return v;
}

char *token_issue(const char *key_file, uint64_t account, uint32_t device, uint32_t device_epoch,
		  uint32_t ttl_s, struct err *e)
{
	struct token_keys *k;
	struct token_claims c = { 0 };
	struct buf b = BUF_INIT;
	size_t len;

	if (!account || !device || !ttl_s || ttl_s > TOKEN_TTL_MAX_S) {
		err_set(e, ERR_INVALID,
			"account and device are not 0, lifetime "
			"is 1 to %d s",
			TOKEN_TTL_MAX_S);
		return NULL;
	}
	if (token_keys_open(&k, key_file, false, &rand_real, e))
		return NULL;
	c.account = account;
	c.device = device;
	c.epoch = device_epoch;
	c.issued_s = clock_wall_ms(&clock_real) / 1000;
	c.expires_s = c.issued_s + ttl_s;
	token_make(k, &c, &rand_real, &b);
	buf_u8(&b, 0);
	token_keys_free(k);
	return (char *)buf_take(&b, &len);
}
