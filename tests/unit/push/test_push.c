/* Tests the building blocks of push notifications: endpoint encoding and validation, Web Push
 * encryption (with the test vectors of RFC 8188 and RFC 8291), JWS signing, and the circuit
 * breaker. */
#include "base/codec/base64.h"
#include "push/provider/provider.h"
#include "base/crypto/jws.h"
#include "tests/lib/golden.h"
#include "tests/lib/hex.h"

#include <openssl/bn.h>
#include <openssl/ec.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void decode_base64(const char *text, void *out, size_t n)
{
	struct buf b = BUF_INIT;

	assert_true(base64url_get(&b, text, strlen(text)));
	assert_int_equal(b.len, n);
	memcpy(out, b.data, n);
	buf_release(&b);
}

static void assert_base64(const struct buf *b, const char *want)
{
	struct buf text = BUF_INIT;

	base64url_put(&text, b->data, b->len);
	buf_u8(&text, 0);
	assert_string_equal((char *)text.data, want);
	buf_release(&text);
}

/* ---- Endpoints ------------------------------------------------------------------------------ */

/* The user agent's public key and authentication secret from RFC 8291, section 5. */
#define UA_POINT                                                                   \
	"BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZ" \
	"GH6SRpkNtoIAiw4"
#define UA_AUTH "BTBZMqHH6r4Tts7J_aSIgg"

static uint8_t point[WEB_POINT_LEN], auth[WEB_AUTH_LEN];

static struct push_endpoint make_endpoint(enum push_kind kind, const char *topic, const char *token)
{
	struct push_endpoint p = { .kind = kind,
				   .topic = topic,
				   .token = token,
				   .topic_len = (uint32_t)strlen(topic),
				   .token_len = (uint32_t)strlen(token) };

	if (kind == PUSH_WEB) {
		p.p256dh = point;
		p.auth = auth;
	}
	return p;
}

#define APNS_TOKEN "00fc13adff785122b4ad28809a3420982341241421348097878e577c991de8f0"
#define FCM_TOKEN "bk3RNwTe3H0:CI2k_HHwgIpoDKCIZvvDMExUdFQ3P1-x%2F.y"

static void test_endpoint_encoding_round_trips_and_matches_golden(void **state)
{
	struct push_endpoint all[] = {
		make_endpoint(PUSH_APNS, "org.example.quipu", APNS_TOKEN),
		make_endpoint(PUSH_FCM, "", FCM_TOKEN),
		make_endpoint(PUSH_WEB, "", "https://push.example.net:8443/w/aBc?d=1"),
	};
	json_t *doc = json_array();
	struct err e = { 0 };
	unsigned i;

	(void)state;
	all[0].flags = PUSH_SANDBOX;
	for (i = 0; i < 3; i++) {
		struct buf b = BUF_INIT, reencoded = BUF_INIT;
		struct push_endpoint p;
		size_t n;

		if (push_endpoint_validate(&all[i], &e))
			fail_msg("%s", e.msg);
		push_endpoint_encode(&b, &all[i]);
		for (n = 0; n < b.len; n++)
			assert_int_equal(push_endpoint_decode(&p, b.data, n, &e), ERR_FORMAT);
		assert_int_equal(push_endpoint_decode(&p, b.data, b.len, &e), 0);
		push_endpoint_encode(&reencoded, &p);
		assert_int_equal(reencoded.len, b.len);
		assert_memory_equal(reencoded.data, b.data, b.len);
		buf_u8(&b, 0);
		assert_int_equal(push_endpoint_decode(&p, b.data, b.len, &e), ERR_FORMAT);
		json_array_append_new(doc, golden_hex(b.data, b.len - 1));
		buf_release(&b);
		buf_release(&reencoded);
	}
	assert_true(golden_matches("tests/golden/format/push.json", doc));
}

static void assert_invalid(struct push_endpoint p, const char *message)
{
	struct err e = { 0 };

	if (!push_endpoint_validate(&p, &e))
		fail_msg("%.*s was accepted", (int)p.token_len, p.token);
	assert_int_equal(e.code, ERR_INVALID);
	if (!strstr(e.msg, message))
		fail_msg("\"%s\" does not contain \"%s\"", e.msg, message);
}

static void test_invalid_endpoints_are_rejected(void **state)
{
	/* clang-format off */
	static const char *const urls[] = {
		"", "https://", "http://push.example.net/a", "https:///a", "ftp://a/b",
		"https://user@push.example.net/", "https://push.example.net@inside/",
		"https://push.example.net:0/", "https://push.example.net:99999/",
		"https://push.example.net:80a/", "https://push.example.net:/",
		"https://push.example.net/a b", "https://push.example.net/a\r\nX: y",
		"https://push.example.net/#a", "https://push.example.net\\@inside/",
		"https://PUSH.example.net/", "https://[::1", "https://[]/", "https://[::1]a/",
		"https://p\xc3\xbcsh.example.net/", "http://127.0.0.1.example.net/",
		" https://push.example.net/", "https://push.example.net/\"",
	};
	/* clang-format on */
	struct push_endpoint p;
	char big[2100];
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof urls / sizeof urls[0]; i++)
		assert_invalid(make_endpoint(PUSH_WEB, "", urls[i]), "https URL");
	memset(big, 'a', sizeof big);
	memcpy(big, "https://a/", 10);
	big[2049] = 0;
	assert_invalid(make_endpoint(PUSH_WEB, "", big), "2048");
	p = make_endpoint(PUSH_WEB, "", "https://push.example.net/");
	p.auth = NULL;
	assert_invalid(p, "auth");
	p = make_endpoint(PUSH_WEB, "", "https://push.example.net/");
	point[40] ^= 1;
	assert_invalid(p, "P-256");
	point[40] ^= 1;
	point[0] = 2;
	assert_invalid(p, "P-256");
	point[0] = 4;
	assert_int_equal(push_endpoint_validate(&p, NULL), 0);
	p.flags = PUSH_SANDBOX;
	assert_invalid(p, "sandbox");
	assert_invalid(make_endpoint(PUSH_APNS, "org.example", "abc"), "hex");
	assert_invalid(make_endpoint(PUSH_APNS, "org.example", "../../x/"), "hex");
	assert_invalid(make_endpoint(PUSH_APNS, "org.example", ""), "hex");
	assert_invalid(make_endpoint(PUSH_APNS, "", "abcd"), "bundle");
	assert_invalid(make_endpoint(PUSH_APNS, "a\r\nb: c", "abcd"), "bundle");
	assert_invalid(make_endpoint(PUSH_FCM, "", "a\"b"), "FCM");
	assert_invalid(make_endpoint(PUSH_FCM, "", ""), "FCM");
	assert_invalid(make_endpoint(PUSH_FCM, "topic", "ab"), "topic");
	assert_invalid(make_endpoint(77, "", "ab"), "unknown push provider");
}

static void assert_origin(const char *url, const char *want)
{
	size_t n = push_url_origin(url, strlen(url));

	assert_int_equal(n, strlen(want));
	assert_memory_equal(url, want, n);
}

static void test_origin_is_extracted_from_url(void **state)
{
	(void)state;
	assert_origin("https://a.example", "https://a.example");
	assert_origin("https://a.example?x", "https://a.example");
	assert_origin("https://a.example:443/x", "https://a.example");
	assert_origin("https://a.example:8443/x:1", "https://a.example:8443");
	assert_origin("https://[2001:db8::1]:444/", "https://[2001:db8::1]:444");
	assert_origin("http://127.0.0.1:80/x", "http://127.0.0.1");
	assert_origin("http://localhost:8080/x", "http://localhost:8080");
}

/* ---- Web Push encryption -------------------------------------------------------------------- */

/* RFC 8188, section 3.1. */
static void test_record_encryption_matches_rfc_8188(void **state)
{
	uint8_t key[16], salt[16];
	struct buf b = BUF_INIT;

	(void)state;
	decode_base64("yqdlZ-tYemfogSmv7Ws5PQ", key, sizeof key);
	decode_base64("I1BsxtFttlv3u_Oo94xnmw", salt, sizeof salt);
	webpush_encrypt_record(&b, key, sizeof key, salt, "", 0, "I am the walrus", 15, 0);
	assert_base64(&b,
		      "I1BsxtFttlv3u_Oo94xnmwAAEAAA-NAVub2qFgBEuQKRapoZu-IxkIva3MEB1PD-ly8Thjg");
	buf_release(&b);
}

/* RFC 8291, section 5. */
static void test_message_encryption_matches_rfc_8291(void **state)
{
	static const char text[] = "When I grow up, I want to be a watermelon";
	uint8_t scalar[32], salt[16];
	struct buf b = BUF_INIT;

	(void)state;
	decode_base64("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw", scalar, sizeof scalar);
	decode_base64("DGv6ra1nlYgDCS1FRnbzlw", salt, sizeof salt);
	assert_true(webpush_encrypt(&b, point, auth, scalar, salt, text, sizeof text - 1, 0));
	assert_base64(&b, "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMo"
			  "ZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1C"
			  "XztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN");
	buf_clear(&b);
	memset(scalar, 0, sizeof scalar);
	assert_false(webpush_encrypt(&b, point, auth, scalar, salt, text, 1, 0));
	memset(scalar, 0xff, sizeof scalar);
	assert_false(webpush_encrypt(&b, point, auth, scalar, salt, text, 1, 0));
	assert_int_equal(b.len, 0);
	buf_release(&b);
}

/* ---- JWS tokens ----------------------------------------------------------------------------- */

static struct buf pem_of(EVP_PKEY *key)
{
	BIO *bio = BIO_new(BIO_s_mem());
	struct buf b = BUF_INIT;
	char *p;
	long n;

	assert_int_equal(PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL), 1);
	n = BIO_get_mem_data(bio, &p);
	buf_put(&b, p, (size_t)n);
	BIO_free(bio);
	return b;
}

/* Converts a raw ECDSA signature (r and s) to the DER form that OpenSSL verifies. */
static size_t der_of(const uint8_t rs[64], uint8_t **der)
{
	ECDSA_SIG *sig = ECDSA_SIG_new();
	int n;

	ECDSA_SIG_set0(sig, BN_bin2bn(rs, 32, NULL), BN_bin2bn(rs + 32, 32, NULL));
	*der = NULL;
	n = i2d_ECDSA_SIG(sig, der);
	ECDSA_SIG_free(sig);
	return (size_t)n;
}

static void verify(EVP_PKEY *key, const struct buf *token, bool ec)
{
	const char *text = (const char *)token->data;
	const char *dot = memrchr(text, '.', token->len);
	EVP_MD_CTX *md = EVP_MD_CTX_new();
	struct buf sig = BUF_INIT;
	uint8_t *der = NULL;
	size_t n;

	assert_true(base64url_get(&sig, dot + 1, token->len - (size_t)(dot + 1 - text)));
	assert_int_equal(sig.len, ec ? 64 : 256);
	n = ec ? der_of(sig.data, &der) : sig.len;
	assert_int_equal(EVP_DigestVerifyInit(md, NULL, EVP_sha256(), NULL, key), 1);
	assert_int_equal(
		EVP_DigestVerify(md, ec ? der : sig.data, n, token->data, (size_t)(dot - text)), 1);
	OPENSSL_free(der);
	EVP_MD_CTX_free(md);
	buf_release(&sig);
}

static void test_jws_signatures_verify_with_openssl(void **state)
{
	EVP_PKEY *ec = EVP_EC_gen("P-256"), *other = EVP_EC_gen("P-384");
	EVP_PKEY *rsa = EVP_RSA_gen(2048);
	struct buf pems[] = { pem_of(ec), pem_of(rsa), pem_of(other) };
	struct buf t = BUF_INIT;
	struct jws_key *k;
	struct err e = { 0 };
	uint8_t pub[65], want[65];
	size_t n;
	unsigned i;

	(void)state;
	assert_int_equal(jws_key_read(&k, JWS_ES256, pems[0].data, pems[0].len, &e), 0);
	for (i = 0; i < 50; i++) { /* repeated, because r or s occasionally has leading zeros */
		buf_clear(&t);
		jws_put(&t, k, "K", "{\"iss\":\"T\"}");
		assert_memory_equal(t.data,
				    "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCIsImtpZCI6IksifQ."
				    "eyJpc3MiOiJUIn0.",
				    67);
		verify(ec, &t, true);
	}
	jws_key_point(k, pub);
	assert_int_equal(EVP_PKEY_get_octet_string_param(ec, "pub", want, 65, &n), 1);
	assert_memory_equal(pub, want, 65);
	jws_key_free(k);
	assert_int_equal(jws_key_read(&k, JWS_RS256, pems[1].data, pems[1].len, &e), 0);
	buf_clear(&t);
	jws_put(&t, k, NULL, "{}");
	verify(rsa, &t, false);
	jws_key_free(k);
	assert_int_equal(jws_key_read(&k, JWS_ES256, pems[1].data, pems[1].len, &e), ERR_FORMAT);
	assert_int_equal(jws_key_read(&k, JWS_ES256, pems[2].data, pems[2].len, &e), ERR_FORMAT);
	assert_int_equal(jws_key_read(&k, JWS_RS256, pems[0].data, pems[0].len, &e), ERR_FORMAT);
	assert_int_equal(jws_key_read(&k, JWS_ES256, "no key", 6, &e), ERR_FORMAT);
	for (i = 0; i < 3; i++)
		buf_release(&pems[i]);
	buf_release(&t);
	EVP_PKEY_free(ec);
	EVP_PKEY_free(other);
	EVP_PKEY_free(rsa);
}

/* ---- Circuit breaker ------------------------------------------------------------------------ */

static void test_circuit_breaker_opens_backs_off_and_closes(void **state)
{
	struct circuit_breaker breaker = { 0 };
	struct rand rng;
	uint64_t now = 1000000, last = 0;
	unsigned i;

	(void)state;
	rand_seeded(&rng, 1);
	/* Failures with successes in between do not open the breaker. */
	for (i = 0; i < 20; i++) {
		assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
		assert_false(breaker_record_failure(&breaker, now, 0, &rng));
		if (i % 4 == 3)
			breaker_record_success(&breaker, now);
	}
	for (i = 1; i < BREAKER_FAILURES; i++)
		assert_false(breaker_record_failure(&breaker, now, 0, &rng));
	assert_true(breaker_record_failure(&breaker, now, 0, &rng));
	/* Results of requests that were already in flight do not affect an open breaker. */
	assert_false(breaker_record_failure(&breaker, now, 0, &rng));
	breaker_record_success(&breaker, now);
	/* After each backoff one probe is admitted. The backoff grows up to a maximum. */
	for (i = 0; i < 12; i++) {
		uint64_t backoff = breaker.until_ms - now;

		assert_true(backoff <= BREAKER_BACKOFF_MAX_MS &&
			    backoff >= BREAKER_BACKOFF_MIN_MS / 2);
		assert_true(backoff * 4 > last);
		last = backoff;
		assert_true(breaker_admit(&breaker, now, &rng) >= backoff);
		now = breaker.until_ms;
		assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
		assert_true(breaker_admit(&breaker, now, &rng) > 0);
		assert_true(breaker_record_failure(&breaker, now, 0, &rng));
	}
	assert_true(last >= BREAKER_BACKOFF_MAX_MS / 2);
	now = breaker.until_ms;
	assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
	breaker_record_cancel(&breaker);
	assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
	breaker_record_success(&breaker, now);
	assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
	assert_int_equal(breaker_admit(&breaker, now, &rng), 0);
	/* Retry-After opens the breaker immediately, but its duration is capped. */
	assert_true(breaker_record_failure(&breaker, now, 20000, &rng));
	assert_int_equal(breaker.until_ms, now + 20000);
	breaker_record_failure(&breaker, now, UINT32_MAX, &rng);
	assert_int_equal(breaker.until_ms, now + BREAKER_RETRY_AFTER_MAX_MS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_endpoint_encoding_round_trips_and_matches_golden),
		cmocka_unit_test(test_invalid_endpoints_are_rejected),
		cmocka_unit_test(test_origin_is_extracted_from_url),
		cmocka_unit_test(test_record_encryption_matches_rfc_8188),
		cmocka_unit_test(test_message_encryption_matches_rfc_8291),
		cmocka_unit_test(test_jws_signatures_verify_with_openssl),
		cmocka_unit_test(test_circuit_breaker_opens_backs_off_and_closes),
	};

	decode_base64(UA_POINT, point, sizeof point);
	decode_base64(UA_AUTH, auth, sizeof auth);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
