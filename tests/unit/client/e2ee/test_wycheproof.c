/* Tests the cryptographic primitives against Project Wycheproof's vectors (testvectors_v1), which
 * target known implementation mistakes. The tests are skipped unless $WYCHEPROOF names their
 * directory (docs/internals/testing.md). */
#include "base/assert.h"
#include "base/err.h"
#include "client/e2ee/primitives.h"
#include "tests/lib/hex.h"

#include <jansson.h>
#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* One test vector and its decoded fields, which run_vectors() releases. */
struct vector {
	json_t *group, *test;
	struct buf fields[8];
	unsigned n;
	bool valid; /* the result is "valid"; other results are distinguished by their flags */
};

static const struct buf *decode_hex_field(struct vector *v, json_t *from, const char *name)
{
	struct buf *b = &v->fields[v->n++];
	const char *hex = json_string_value(json_object_get(from, name));

	AN(v->n <= 8);
	if (!hex)
		fail_msg("missing field %s", name);
	buf_reserve(b, 1); /* keeps b->data non-NULL for an empty field */
	hex_put(b, hex);
	return b;
}
#define HEX(name) decode_hex_field(v, v->test, name)

static bool has_flag(struct vector *v, const char *flag)
{
	json_t *flags = json_object_get(v->test, "flags"), *f;
	size_t i;

	json_array_foreach(flags, i, f)
		if (strcmp(json_string_value(f), flag) == 0)
			return true;
	return false;
}

/* Calls `check` for every vector in the file. It returns false if the vector does not apply,
 * because Quipu does not use that key length. */
static void run_vectors(const char *file, size_t count, bool (*check)(struct vector *v))
{
	const char *dir = getenv("WYCHEPROOF");
	size_t i, k, ran = 0, skipped = 0;
	json_t *doc, *groups, *group, *test;
	json_error_t je;
	char path[512];

	if (!dir || !*dir) {
		print_message("%s: skipped, because WYCHEPROOF is not set\n", file);
		skip();
	}
	snprintf(path, sizeof path, "%s/%s", dir, file);
	doc = json_load_file(path, 0, &je);
	if (!doc)
		fail_msg("%s: %s", path, je.text);
	groups = json_object_get(doc, "testGroups");
	json_array_foreach(groups, i, group) {
		json_array_foreach(json_object_get(group, "tests"), k, test) {
			struct vector v = { .group = group, .test = test };
			const char *result = json_string_value(json_object_get(test, "result"));

			v.valid = strcmp(result, "valid") == 0;
			if (check(&v))
				ran++;
			else
				skipped++;
			while (v.n)
				buf_release(&v.fields[--v.n]);
		}
	}
	print_message("%s: %zu vectors", file, ran);
	if (skipped)
		print_message(", %zu for other key lengths", skipped);
	print_message("\n");
	/* A newer file may have more vectors. Fewer would mean that some were missed. */
	assert_true(ran + skipped >= count);
	json_decref(doc);
}

/* Asserts x and reports the vector's ID on failure. */
#define EXPECT(x)                                                                                \
	do {                                                                                     \
		if (!(x))                                                                        \
			fail_msg("tcId %d: %s",                                                  \
				 (int)json_integer_value(json_object_get(v->test, "tcId")), #x); \
	} while (0)

static bool equals_buf(const void *p, size_t n, const struct buf *want)
{
	return n == want->len && (n == 0 || memcmp(p, want->data, n) == 0);
}

static bool x25519(struct vector *v)
{
	const struct buf *pk = HEX("public"), *sk = HEX("private");
	const struct buf *want = HEX("shared");
	uint8_t out[32];
	int rv = prim_dh(out, sk->data, pk->data);
	bool zero = has_flag(v, "ZeroSharedSecret"), non_canonical = !prim_dh_canonical(pk->data);

	/* Of the "acceptable" vectors, non-canonical keys and zero secrets must be rejected. */
	EXPECT(zero || non_canonical == has_flag(v, "NonCanonicalPublic"));
	EXPECT(zero == prim_is_zero(want->data, 32));
	EXPECT(!v->valid || (!zero && !non_canonical));
	if (zero || non_canonical)
		EXPECT(rv == ERR_INVALID && prim_is_zero(out, 32));
	else
		EXPECT(rv == 0 && equals_buf(out, 32, want));
	return true;
}

static bool ed25519(struct vector *v)
{
	const struct buf *pk = decode_hex_field(v, json_object_get(v->group, "publicKey"), "pk");
	const struct buf *msg = HEX("msg"), *sig = HEX("sig");
	/* Call libsodium directly, because base/crypto/sign.h always prefixes a label. */
	bool ok = sig->len == crypto_sign_BYTES &&
		  crypto_sign_verify_detached(sig->data, msg->data, msg->len, pk->data) == 0;

	EXPECT(ok == v->valid);
	return true;
}

static bool hkdf(struct vector *v)
{
	const struct buf *ikm = HEX("ikm"), *salt = HEX("salt"), *info = HEX("info");
	const struct buf *want = HEX("okm");
	size_t size = (size_t)json_integer_value(json_object_get(v->test, "size"));
	uint8_t *out = malloc(size);
	int rv;

	AN(out != NULL);
	rv = prim_hkdf(out, size, salt->data, salt->len, ikm->data, ikm->len, info->data,
		       info->len);
	EXPECT((rv == 0) == v->valid);
	EXPECT(rv || equals_buf(out, size, want));
	free(out);
	return true;
}

static bool hmac(struct vector *v)
{
	const struct buf *key = HEX("key"), *msg = HEX("msg"), *want = HEX("tag");
	struct hash_part part = { msg->data, msg->len };
	uint8_t out[PRIM_HMAC];

	prim_hmac(out, key->data, key->len, &part, 1);
	EXPECT((memcmp(out, want->data, want->len) == 0) == v->valid);
	return true;
}

static bool aes_cbc(struct vector *v)
{
	const struct buf *key = HEX("key"), *iv = HEX("iv"), *msg = HEX("msg");
	const struct buf *ct = HEX("ct");
	uint8_t *out = malloc(ct->len + 32);
	size_t n;
	int rv;

	AN(out != NULL);
	if (key->len != PRIM_KEY) {
		free(out);
		return false;
	}
	rv = prim_cbc_decrypt(out, &n, key->data, iv->data, ct->data, ct->len);
	EXPECT((rv == 0) == v->valid);
	if (rv == 0) {
		EXPECT(equals_buf(out, n, msg));
		EXPECT(prim_cbc_len(msg->len) == ct->len);
		prim_cbc_encrypt(out, key->data, iv->data, msg->data, msg->len);
		EXPECT(equals_buf(out, ct->len, ct));
	}
	free(out);
	return true;
}

static bool xchacha(struct vector *v)
{
	const struct buf *key = HEX("key"), *iv = HEX("iv"), *aad = HEX("aad");
	const struct buf *msg = HEX("msg"), *ct = HEX("ct"), *tag = HEX("tag");
	struct buf box = BUF_INIT;
	uint8_t *out;
	int rv;

	if (iv->len != PRIM_AEAD_NONCE) { /* the API accepts only this nonce length */
		EXPECT(!v->valid);
		return true;
	}
	buf_put(&box, ct->data, ct->len);
	buf_put(&box, tag->data, tag->len);
	out = malloc(box.len + PRIM_AEAD_TAG);
	AN(out != NULL);
	rv = prim_aead_decrypt(out, key->data, iv->data, aad->data, aad->len, box.data, box.len);
	EXPECT((rv == 0) == v->valid);
	if (rv == 0) {
		EXPECT(equals_buf(out, ct->len, msg));
		prim_aead_encrypt(out, key->data, iv->data, aad->data, aad->len, msg->data,
				  msg->len);
		EXPECT(equals_buf(out, box.len, &box));
	}
	free(out);
	buf_release(&box);
	return true;
}

static bool kem_keygen(struct vector *v)
{
	const struct buf *seed = HEX("seed"), *ek = HEX("ek"), *dk = HEX("dk");
	uint8_t pk[PRIM_KEM_PK], sk[PRIM_KEM_SK];

	EXPECT(seed->len == PRIM_KEM_SEED);
	prim_kem_from_seed(pk, sk, seed->data);
	EXPECT(equals_buf(pk, sizeof pk, ek) && equals_buf(sk, sizeof sk, dk));
	return true;
}

static bool kem_encaps(struct vector *v)
{
	const struct buf *m = HEX("m"), *ek = HEX("ek"), *c = HEX("c"), *k = HEX("K");
	uint8_t ct[PRIM_KEM_CT], secret[32];
	int rv = prim_kem_encaps_deterministic(ct, secret, ek->data, ek->len, m->data);

	EXPECT((rv == 0) == v->valid);
	EXPECT(rv || (equals_buf(ct, sizeof ct, c) && equals_buf(secret, 32, k)));
	return true;
}

static bool kem_decaps(struct vector *v)
{
	const struct buf *seed = HEX("seed"), *c = HEX("c"), *k = HEX("K");
	uint8_t secret[32];
	int rv = seed->len == PRIM_KEM_SEED ? prim_kem_decaps(secret, c->data, c->len, seed->data) :
					      ERR_INVALID;

	EXPECT((rv == 0) == v->valid);
	EXPECT(rv || equals_buf(secret, 32, k));
	return true;
}

#define FILES(X)                                              \
	X(x25519, "x25519_test.json", 518)                    \
	X(ed25519, "ed25519_test.json", 151)                  \
	X(hkdf, "hkdf_sha256_test.json", 86)                  \
	X(hmac, "hmac_sha256_test.json", 174)                 \
	X(aes_cbc, "aes_cbc_pkcs5_test.json", 216)            \
	X(xchacha, "xchacha20_poly1305_test.json", 315)       \
	X(kem_keygen, "mlkem_768_keygen_seed_test.json", 100) \
	X(kem_encaps, "mlkem_768_encaps_test.json", 265)      \
	X(kem_decaps, "mlkem_768_test.json", 193)

#define X(check, file, count)                    \
	static void test_##check(void **state)   \
	{                                        \
		(void)state;                     \
		run_vectors(file, count, check); \
	}
FILES(X)
#undef X

int main(void)
{
#define X(check, file, count) cmocka_unit_test(test_##check),
	const struct CMUnitTest tests[] = { FILES(X) };
#undef X

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
