/* Issues and verifies access tokens, and manages their key file. Token headers, payloads and
 * keys must be flat JSON objects of ASCII strings and non-negative integers. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/clock.h"
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/codec/json_writer.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "base/crypto/sign.h"
#include "gateway/auth/token.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define KID_LEN 43	    /* SHA-256 in base64url */
#define PRIVATE_JWK_MAX 256 /* bytes per key in a key file that this code writes */
#define FIELDS_MAX 16
#define INTEGER_MAX (1ull << 53)

struct token_key {
	struct sign_key pair; /* on a media worker, only its public key */
	struct sign_key url;  /* signs media URLs */
	char x[KID_LEN + 1];  /* public key, base64url */
	char kid[KID_LEN + 1];
};

struct token_keys {
	struct token_key key[TOKEN_KEYS_MAX]; /* key[0] signs */
	unsigned n;
	bool for_media; /* the keys may lack their private parts */
};

const char *token_problem(enum token_status v)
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

/* Writes the required members of a JWK, in the order that its thumbprint needs. */
static void put_public_key(struct json_writer *w, const struct token_key *key)
{
	json_put_string(w, "crv", "Ed25519");
	json_put_string(w, "kty", "OKP");
	json_put_string(w, "x", key->x);
}

/* Sets `kid` to the JWK thumbprint (RFC 7638; RFC 8037 appendix A.3). */
static void compute_thumbprint(struct token_key *k)
{
	uint8_t hash[SHA256_LEN];
	struct buf b = BUF_INIT;
	struct json_writer w = json_writer_open(&b);

	put_public_key(&w, k);
	json_writer_close(&w);
	sha256(b.data, b.len, hash);
	buf_clear(&b);
	base64url_put(&b, hash, sizeof hash);
	memcpy(k->kid, b.data, KID_LEN);
	k->kid[KID_LEN] = 0;
	buf_release(&b);
}

/* Derives `x` and `kid` from the key pair. */
static void derive_public_fields(struct token_key *k)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, k->pair.public, SIGN_PUBLIC_LEN);
	memcpy(k->x, b.data, KID_LEN);
	k->x[KID_LEN] = 0;
	buf_release(&b);
	compute_thumbprint(k);
}

static void derive_url_key(struct token_key *k)
{
	static const char label[] = "quipu media url key";
	uint8_t seed[SHA256_LEN];

	hmac_sha256(seed, k->pair.secret, SIGN_SEED_LEN,
		    &(const struct hash_part){ label, sizeof label }, 1);
	sign_key_from_seed(&k->url, seed);
	explicit_bzero(seed, sizeof seed);
}

/* Decodes a member that holds a seed or a public key. */
static bool get_key_bytes(const json_t *o, const char *name, uint8_t out[SIGN_SEED_LEN])
{
	const char *text = json_string_value(json_object_get(o, name));
	struct buf b = BUF_INIT;
	bool valid = text && base64url_get(&b, text, strlen(text)) && b.len == SIGN_SEED_LEN;

	if (valid)
		memcpy(out, b.data, b.len);
	secret_release(&b);
	return valid;
}

static bool get_key_pair(const json_t *o, const char *name, struct sign_key *out)
{
	uint8_t seed[SIGN_SEED_LEN];
	bool valid = get_key_bytes(o, name, seed);

	if (valid)
		sign_key_from_seed(out, seed);
	explicit_bzero(seed, sizeof seed);
	return valid;
}

static int parse_key(struct token_keys *k, json_t *o, struct err *e)
{
	struct token_key *key = &k->key[k->n];
	bool is_ed25519 = has_string(o, "kty", "OKP") && has_string(o, "crv", "Ed25519");

	if (!is_flat_object(o))
		return err_set(e, ERR_FORMAT, "key %u is not a JSON object of strings and integers",
			       k->n + 1);
	if (is_ed25519 && get_key_pair(o, "d", &key->pair))
		derive_url_key(key);
	else if (!is_ed25519 || !k->for_media || !get_key_bytes(o, "x", key->pair.public) ||
		 !get_key_pair(o, "url", &key->url))
		return err_set(e, ERR_FORMAT, "key %u is not a private Ed25519 JWK", k->n + 1);
	derive_public_fields(key);
	k->n++;
	if (!has_string(o, "x", key->x) ||
	    (json_object_get(o, "kid") && !has_string(o, "kid", key->kid)))
		return err_set(e, ERR_FORMAT,
			       "key %u: the public key or kid does not match the private key",
			       k->n);
	return 0;
}

/* jansson does not wipe the strings that it frees. */
static void wipe_string(const json_t *value)
{
	if (json_is_string(value))
		explicit_bzero((void *)(uintptr_t)json_string_value(value),
			       json_string_length(value));
}

static int parse_key_set(struct token_keys *k, const struct buf *text, struct err *e)
{
	json_t *set = parse_strict(text, SIZE_MAX), *keys = json_object_get(set, "keys");
	size_t i, n = json_array_size(keys);
	int rv = 0;

	if (json_object_size(set) != 1 || !n)
		rv = err_set(e, ERR_FORMAT, "the file is not a JWK Set");
	else if (n > TOKEN_KEYS_MAX)
		rv = err_set(e, ERR_TOO_LARGE, "the file has more than %d keys", TOKEN_KEYS_MAX);
	for (i = 0; i < n; i++) {
		json_t *key = json_array_get(keys, i);

		if (!rv)
			rv = parse_key(k, key, e);
		wipe_string(json_object_get(key, "d"));
		wipe_string(json_object_get(key, "url"));
	}
	json_decref(set);
	return rv;
}

static void generate_key(struct token_key *key, struct rand *rand)
{
	sign_key_generate(&key->pair, rand);
	derive_public_fields(key);
}

static void put_key_file(struct buf *out, const struct token_key *keys, unsigned n, bool for_media)
{
	struct json_writer w = json_writer_open(out);

	buf_reserve(out, (size_t)n * PRIVATE_JWK_MAX); /* growing it would leave copies of keys */
	json_begin_array(&w, "keys");
	for (unsigned i = 0; i < n; i++) {
		json_begin_object(&w, NULL);
		put_public_key(&w, &keys[i]);
		json_put_string(&w, "kid", keys[i].kid);
		if (for_media)
			json_put_base64url(&w, "url", keys[i].url.secret, SIGN_SEED_LEN);
		else
			json_put_base64url(&w, "d", keys[i].pair.secret, SIGN_SEED_LEN);
		json_end(&w);
	}
	json_writer_close(&w);
	buf_u8(out, '\n');
}

/* Creates a key file with one new key. */
static int create_key_file(const char *path, struct rand *rand, struct err *e)
{
	struct token_key key = { 0 };
	struct buf b = BUF_INIT;
	int rv;

	generate_key(&key, rand);
	put_key_file(&b, &key, 1, false);
	rv = secret_create(path, b.data, b.len, e);
	sign_key_wipe(&key.pair);
	secret_release(&b);
	return rv;
}

/* `create` is the generator for a file that is missing, or NULL if that is an error. */
static int open_key_file(struct token_keys **out, const char *path, struct rand *create,
			 bool for_media, struct err *e)
{
	struct token_keys *k;
	struct buf text = BUF_INIT;
	struct err ignored;
	int rv;

	if (!e)
		e = &ignored;
	rv = secret_read(path, &text, e);
	if (rv == ERR_NOT_FOUND && create) {
		rv = create_key_file(path, create, e);
		if (!rv)
			rv = secret_read(path, &text, e);
	}
	if (rv) {
		secret_release(&text);
		return err_wrap(e, "cannot load token keys");
	}
	k = xcalloc(1, sizeof *k);
	k->for_media = for_media;
	rv = parse_key_set(k, &text, e);
	secret_release(&text);
	if (rv) {
		token_keys_free(k);
		return err_wrap(e, "cannot load token keys %s", path);
	}
	*out = k;
	return 0;
}

int token_keys_open(struct token_keys **out, const char *path, bool create, struct rand *rand,
		    struct err *e)
{
	return open_key_file(out, path, create ? rand : NULL, false, e);
}

int token_keys_open_media(struct token_keys **out, const char *path, struct err *e)
{
	return open_key_file(out, path, NULL, true, e);
}

struct token_keys *token_keys_copy(const struct token_keys *k)
{
	return memcpy(xmalloc(sizeof *k), k, sizeof *k);
}

void token_keys_free(struct token_keys *k)
{
	if (k)
		explicit_bzero(k, sizeof *k);
	free(k);
}

const char *token_keys_id(const struct token_keys *k, unsigned i)
{
	AN(i < k->n);
	return k->key[i].kid;
}

unsigned token_keys_count(const struct token_keys *k)
{
	return k->n;
}

/* If `path` is a symbolic link, the link stays and the file that it points to is replaced. */
static int replace_link_target(const char *path, const struct buf *text, struct err *e)
{
	char *target = realpath(path, NULL);
	int rv = secret_replace(target ? target : path, text->data, text->len, e);

	free(target);
	return rv;
}

int token_keys_rotate(const char *path, enum token_step step, struct rand *rand, struct err *e)
{
	struct token_keys *k;
	struct token_key last;
	struct buf b = BUF_INIT;
	unsigned n;
	int rv = token_keys_open(&k, path, false, rand, e);

	if (rv)
		return rv;
	n = k->n;
	if (step == TOKEN_KEYS_ADD) {
		if (n == TOKEN_KEYS_MAX)
			rv = err_set(e, ERR_TOO_LARGE,
				     "cannot add a key: %s already has %d keys; retire the old "
				     "ones first",
				     path, TOKEN_KEYS_MAX);
		else
			generate_key(&k->key[k->n++], rand);
		n = k->n;
	} else if (n == 1) {
		rv = err_set(e, ERR_INVALID,
			     "cannot rotate keys: %s has only one key; add another first", path);
	} else if (step == TOKEN_KEYS_SWITCH) {
		last = k->key[n - 1];
		memmove(&k->key[1], &k->key[0], (n - 1) * sizeof last);
		k->key[0] = last;
		explicit_bzero(&last, sizeof last);
	} else {
		n = 1;
	}
	put_key_file(&b, k->key, n, false);
	if (!rv)
		rv = replace_link_target(path, &b, e);
	secret_release(&b);
	token_keys_free(k);
	return rv;
}

int token_keys_export_media(const char *path, const char *output, struct err *e)
{
	struct token_keys *k = NULL;
	struct buf b = BUF_INIT;
	int rv;

	/* Overwriting a file with private keys could destroy their only copy. */
	if (!token_keys_open(&k, output, false, NULL, e)) {
		token_keys_free(k);
		return err_set(e, ERR_EXISTS, "cannot replace %s: it has private token keys",
			       output);
	}
	rv = token_keys_open(&k, path, false, NULL, e);
	if (rv)
		return rv;
	put_key_file(&b, k->key, k->n, true);
	rv = replace_link_target(output, &b, e);
	secret_release(&b);
	token_keys_free(k);
	return rv;
}

void token_keys_jwks(const struct token_keys *k, struct buf *out)
{
	struct json_writer w = json_writer_open(out);

	json_begin_array(&w, "keys");
	for (unsigned i = 0; i < k->n; i++) {
		json_begin_object(&w, NULL);
		put_public_key(&w, &k->key[i]);
		json_put_string(&w, "kid", k->key[i].kid);
		json_put_string(&w, "use", "sig");
		json_put_string(&w, "alg", "EdDSA");
		json_end(&w);
	}
	json_writer_close(&w);
}

/* ---- tokens ----------------------------------------------------------------- */

void token_create(const struct token_keys *k, const struct token_claims *c, struct rand *rand,
		  struct buf *out)
{
	const struct token_key *key = &k->key[0];
	struct buf part = BUF_INIT;
	struct json_writer w = json_writer_open(&part);
	uint8_t jti[12], sig[SIGN_LEN];
	size_t start = out->len;

	AZ(k->for_media);
	json_put_string(&w, "alg", "EdDSA");
	json_put_string(&w, "kid", key->kid);
	json_put_string(&w, "typ", "quipu-at+jwt");
	json_writer_close(&w);
	base64url_put(out, part.data, part.len);
	buf_u8(out, '.');
	buf_clear(&part);
	rand_fill(rand, jti, sizeof jti);
	w = json_writer_open(&part);
	json_put_string(&w, "aud", TOKEN_AUDIENCE);
	json_put_u64(&w, "dep", c->epoch);
	json_put_u64(&w, "did", c->device);
	json_put_u64(&w, "exp", c->expires_s);
	json_put_u64(&w, "iat", c->issued_s);
	json_put_string(&w, "iss", TOKEN_ISSUER);
	json_put_base64url(&w, "jti", jti, sizeof jti);
	json_put_string(&w, "scope", "device");
	if (c->sole)
		json_put_u64(&w, "sole", 1);
	json_put_id(&w, "sub", c->account);
	json_writer_close(&w);
	base64url_put(out, part.data, part.len);
	buf_release(&part);
	sign_text(sig, out->data + start, out->len - start, &k->key[0].pair);
	buf_u8(out, '.');
	base64url_put(out, sig, sizeof sig);
}

void token_sign_text(const struct token_keys *k, const void *p, size_t n, struct buf *out)
{
	uint8_t sig[SIGN_LEN];

	sign_text(sig, p, n, &k->key[0].url);
	buf_printf(out, "%s.", k->key[0].kid);
	base64url_put(out, sig, sizeof sig);
}

bool token_verify_text(const struct token_keys *k, const void *p, size_t n, const char *sig)
{
	const char *dot = strchr(sig, '.');
	struct buf raw = BUF_INIT;
	bool valid = false;
	unsigned i;

	if (!dot || !base64url_get(&raw, dot + 1, strlen(dot + 1)) || raw.len != SIGN_LEN) {
		buf_release(&raw);
		return false;
	}
	for (i = 0; i < k->n && !valid; i++)
		valid = strlen(k->key[i].kid) == (size_t)(dot - sig) &&
			!memcmp(k->key[i].kid, sig, (size_t)(dot - sig)) &&
			sign_verify_text(raw.data, p, n, k->key[i].url.public);
	buf_release(&raw);
	return valid;
}

/* Returns the account in the `sub` claim, or 0 if the claim is missing or malformed. */
static uint64_t get_subject(const json_t *o)
{
	const char *text = json_string_value(json_object_get(o, "sub"));
	uint8_t id[8];

	return text && hex_decode(id, sizeof id, text) ? get_be64(id) : 0;
}

/* Decodes the header or payload of a token into a flat object. Returns NULL on error. */
static json_t *decode_part(const char *p, size_t n, struct buf *scratch)
{
	json_t *o;

	buf_clear(scratch);
	if (!base64url_get(scratch, p, n))
		return NULL;
	o = parse_strict(scratch, 1);
	if (is_flat_object(o) && scratch->data[scratch->len - 1] == '}')
		return o;
	json_decref(o);
	return NULL;
}

/* Validates the JOSE header and returns the key that `kid` names, or NULL. The token can
 * neither choose the algorithm nor supply a key (RFC 8725 section 3.1). */
static const struct token_key *select_key(const struct token_keys *k, const json_t *o,
					  const char **reason)
{
	static const char *const forbidden[] = { "jwk",	 "jku", "x5u", "x5c",
						 "crit", "b64", "zip", "enc" };
	unsigned i;

	for (i = 0; i < sizeof forbidden / sizeof forbidden[0]; i++)
		if (json_object_get(o, forbidden[i])) {
			*reason = "the token header contains a forbidden parameter";
			return NULL;
		}
	if (!has_string(o, "typ", "quipu-at+jwt")) {
		*reason = "the token is not an access token (typ)";
		return NULL;
	}
	if (!has_string(o, "alg", "EdDSA")) {
		*reason = "the token algorithm must be EdDSA (alg)";
		return NULL;
	}
	for (i = 0; i < k->n; i++)
		if (has_string(o, "kid", k->key[i].kid))
			return &k->key[i];
	*reason = "the token was signed with an unknown key (kid)";
	return NULL;
}

static enum token_status validate_claims(const json_t *o, uint64_t now_s, struct token_claims *c,
					 const char **reason)
{
	uint64_t sub = get_subject(o), did, dep, exp, iat, nbf = 0;

	if (!has_string(o, "iss", TOKEN_ISSUER) || !has_string(o, "aud", TOKEN_AUDIENCE)) {
		*reason = "the token has the wrong issuer or audience (iss, aud)";
		return TOKEN_INVALID;
	}
	if (!has_string(o, "scope", "device")) {
		*reason = "the token is not a device token (scope)";
		return TOKEN_INVALID;
	}
	if (!sub || !get_integer(o, "did", UINT32_MAX, &did) || !did ||
	    !get_integer(o, "dep", UINT32_MAX, &dep) || !get_integer(o, "exp", UINT64_MAX, &exp) ||
	    !get_integer(o, "iat", UINT64_MAX, &iat) ||
	    (json_object_get(o, "nbf") && !get_integer(o, "nbf", UINT64_MAX, &nbf))) {
		*reason = "a claim is missing or malformed";
		return TOKEN_INVALID;
	}
	if (iat > now_s + TOKEN_SKEW_S || nbf > now_s + TOKEN_SKEW_S || exp < iat ||
	    exp - iat > TOKEN_TTL_MAX_S) {
		*reason = "the token is not valid yet, or its lifetime is out of range (iat, "
			  "nbf, exp)";
		return TOKEN_INVALID;
	}
	if (exp + TOKEN_SKEW_S <= now_s) {
		*reason = "the token has expired";
		return TOKEN_EXPIRED;
	}
	c->account = sub;
	c->device = (uint32_t)did;
	c->epoch = (uint32_t)dep;
	c->issued_s = iat;
	c->expires_s = exp;
	c->sole = json_integer_value(json_object_get(o, "sole")) == 1;
	*reason = "the token is valid";
	return TOKEN_OK;
}

static enum token_status verify_parts(const struct token_keys *k, const char *token, size_t len,
				      uint64_t now_s, struct buf *scratch,
				      struct token_claims *claims, const char **reason)
{
	const struct token_key *key;
	const char *dot1, *dot2;
	enum token_status status;
	json_t *o;

	dot1 = memchr(token, '.', len);
	dot2 = dot1 ? memchr(dot1 + 1, '.', len - (size_t)(dot1 + 1 - token)) : NULL;
	if (!dot2) {
		*reason = "the token does not have three parts";
		return TOKEN_INVALID;
	}
	o = decode_part(token, (size_t)(dot1 - token), scratch);
	if (!o) {
		*reason = "the token header is malformed";
		return TOKEN_INVALID;
	}
	key = select_key(k, o, reason);
	json_decref(o);
	if (!key)
		return TOKEN_INVALID;
	buf_clear(scratch);
	if (!base64url_get(scratch, dot2 + 1, len - (size_t)(dot2 + 1 - token)) ||
	    scratch->len != SIGN_LEN) {
		*reason = "the token signature is malformed";
		return TOKEN_INVALID;
	}
	if (!sign_verify_text(scratch->data, token, (size_t)(dot2 - token), key->pair.public)) {
		*reason = "the token signature is invalid";
		return TOKEN_INVALID;
	}
	o = decode_part(dot1 + 1, (size_t)(dot2 - dot1 - 1), scratch);
	if (!o) {
		*reason = "the token payload is malformed";
		return TOKEN_INVALID;
	}
	status = validate_claims(o, now_s, claims, reason);
	json_decref(o);
	return status;
}

enum token_status token_verify(const struct token_keys *k, const char *token, size_t len,
			       uint64_t now_s, struct token_claims *claims, const char **reason)
{
	struct buf scratch = BUF_INIT;
	enum token_status v;

	if (!len) {
		*reason = "the token is missing";
		return TOKEN_MISSING;
	}
	if (len > TOKEN_MAX) {
		*reason = "the token is too long";
		return TOKEN_INVALID;
	}
	v = verify_parts(k, token, len, now_s, &scratch, claims, reason);
	buf_release(&scratch);
	return v;
}

uint64_t token_keys_hash(const struct token_keys *k, const char *text)
{
	uint8_t mac[SHA256_LEN];

	AZ(k->for_media);
	hmac_sha256(mac, k->key[0].pair.secret, SIGN_SEED_LEN,
		    &(const struct hash_part){ text, strlen(text) }, 1);
	return get_u64(mac);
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
			"cannot issue a token: the account and device must be "
			"nonzero, and the lifetime must be 1 to %d s",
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
	token_create(k, &c, &rand_real, &b);
	buf_u8(&b, 0);
	token_keys_free(k);
	return (char *)buf_take(&b, &len);
}
