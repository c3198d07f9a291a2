/* What stands in the log of a device's place, the encryption of Web Push by the vectors
 * of its RFCs, signed tokens, and servers that are left alone. */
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

static void unbase64(const char *text, void *out, size_t n)
{
	struct buf b = BUF_INIT;

	assert_true(base64url_get(&b, text, strlen(text)));
	assert_int_equal(b.len, n);
	memcpy(out, b.data, n);
	buf_release(&b);
}

static void is_base64(const struct buf *b, const char *want)
{
	struct buf text = BUF_INIT;

	base64url_put(&text, b->data, b->len);
	buf_u8(&text, 0);
	assert_string_equal((char *)text.data, want);
	buf_release(&text);
}

/* ---- places -------------------------------------------------------------------------- */

/* RFC 8291, 5 */
#define UA_POINT                                                                   \
	"BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZ" \
	"GH6SRpkNtoIAiw4"
#define UA_AUTH "BTBZMqHH6r4Tts7J_aSIgg"

static uint8_t point[WEB_POINT_LEN], auth[WEB_AUTH_LEN];

static struct push_endpoint place(enum push_kind kind, const char *topic, const char *token)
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

static void test_bytes(void **state)
{
	struct push_endpoint all[] = {
		place(PUSH_APNS, "org.example.quipu", APNS_TOKEN),
		place(PUSH_FCM, "", FCM_TOKEN),
		place(PUSH_WEB, "", "https://push.example.net:8443/w/aBc?d=1"),
	};
	json_t *doc = json_array();
	struct err e = { 0 };
	unsigned i;

	(void)state;
	all[0].flags = PUSH_SANDBOX;
	for (i = 0; i < 3; i++) {
		struct buf b = BUF_INIT, again = BUF_INIT;
		struct push_endpoint p;
		size_t n;

		if (push_endpoint_validate(&all[i], &e))
			fail_msg("%s", e.msg);
		push_endpoint_encode(&b, &all[i]);
		for (n = 0; n < b.len; n++)
			assert_int_equal(push_endpoint_decode(&p, b.data, n, &e), ERR_FORMAT);
		assert_int_equal(push_endpoint_decode(&p, b.data, b.len, &e), 0);
		push_endpoint_encode(&again, &p);
		assert_int_equal(again.len, b.len);
		assert_memory_equal(again.data, b.data, b.len);
		buf_u8(&b, 0);
		assert_int_equal(push_endpoint_decode(&p, b.data, b.len, &e), ERR_FORMAT);
		json_array_append_new(doc, golden_hex(b.data, b.len - 1));
		buf_release(&b);
		buf_release(&again);
	}
	assert_true(golden_same("tests/golden/format/push.json", doc));
}

static void refused(struct push_endpoint p, const char *why)
{
	struct err e = { 0 };

	if (!push_endpoint_validate(&p, &e))
		fail_msg("%.*s was taken", (int)p.token_len, p.token);
	assert_int_equal(e.code, ERR_INVALID);
	if (!strstr(e.msg, why))
		fail_msg("\"%s\" does not say \"%s\"", e.msg, why);
}

static void test_what_is_no_place(void **state)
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
		refused(place(PUSH_WEB, "", urls[i]), "https URL");
	memset(big, 'a', sizeof big);
	memcpy(big, "https://a/", 10);
	big[2049] = 0;
	refused(place(PUSH_WEB, "", big), "2048");
	p = place(PUSH_WEB, "", "https://push.example.net/");
	p.auth = NULL;
	refused(p, "auth");
	p = place(PUSH_WEB, "", "https://push.example.net/");
	point[40] ^= 1;
	refused(p, "P-256");
	point[40] ^= 1;
	point[0] = 2;
	refused(p, "P-256");
	point[0] = 4;
	assert_int_equal(push_endpoint_validate(&p, NULL), 0);
	p.flags = PUSH_SANDBOX;
	refused(p, "sandbox");
	refused(place(PUSH_APNS, "org.example", "abc"), "hex");
	refused(place(PUSH_APNS, "org.example", "../../x/"), "hex");
	refused(place(PUSH_APNS, "org.example", ""), "hex");
	refused(place(PUSH_APNS, "", "abcd"), "bundle");
	refused(place(PUSH_APNS, "a\r\nb: c", "abcd"), "bundle");
	refused(place(PUSH_FCM, "", "a\"b"), "FCM");
	refused(place(PUSH_FCM, "", ""), "FCM");
	refused(place(PUSH_FCM, "topic", "ab"), "topic");
	refused(place(77, "", "ab"), "unknown push provider");
}

static void origin(const char *url, const char *want)
{
	size_t n = push_url_origin(url, strlen(url));

	assert_int_equal(n, strlen(want));
	assert_memory_equal(url, want, n);
}

static void test_origins(void **state)
{
	(void)state;
	origin("https://a.example", "https://a.example");
	origin("https://a.example?x", "https://a.example");
	origin("https://a.example:443/x", "https://a.example");
	origin("https://a.example:8443/x:1", "https://a.example:8443");
	origin("https://[2001:db8::1]:444/", "https://[2001:db8::1]:444");
	origin("http://127.0.0.1:80/x", "http://127.0.0.1");
	origin("http://localhost:8080/x", "http://localhost:8080");
}

/* ---- Web Push ---------------------------------------------------------------------------- */

/* RFC 8188, 3.1 */
static void test_a_record(void **state)
{
	uint8_t key[16], salt[16];
	struct buf b = BUF_INIT;

	(void)state;
	unbase64("yqdlZ-tYemfogSmv7Ws5PQ", key, sizeof key);
	unbase64("I1BsxtFttlv3u_Oo94xnmw", salt, sizeof salt);
	webpush_encrypt_record(&b, key, sizeof key, salt, "", 0, "I am the walrus", 15, 0);
	is_base64(&b, "I1BsxtFttlv3u_Oo94xnmwAAEAAA-NAVub2qFgBEuQKRapoZu-IxkIva3MEB1PD-ly8Thjg");
	buf_release(&b);
}

/* RFC 8291, 5 */
static void test_a_message(void **state)
{
	static const char text[] = "When I grow up, I want to be a watermelon";
	uint8_t scalar[32], salt[16];
	struct buf b = BUF_INIT;

	(void)state;
	unbase64("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw", scalar, sizeof scalar);
	unbase64("DGv6ra1nlYgDCS1FRnbzlw", salt, sizeof salt);
	assert_true(webpush_encrypt(&b, point, auth, scalar, salt, text, sizeof text - 1, 0));
	is_base64(&b, "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMo"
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

/* ---- tokens ------------------------------------------------------------------------------- */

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

/* r and s as OpenSSL wants them. */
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

static void test_tokens(void **state)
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
	for (i = 0; i < 50; i++) { /* r and s have zeros in front at times */
		buf_clear(&t);
		jws_put(&t, k, ",\"kid\":\"K\"", "{\"iss\":\"T\"}");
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
	jws_put(&t, k, "", "{}");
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

/* ---- gates ---------------------------------------------------------------------------------- */

static void test_gate(void **state)
{
	struct circuit_breaker g = { 0 };
	struct rand dice;
	uint64_t now = 1000000, last = 0;
	unsigned i;

	(void)state;
	rand_seeded(&dice, 1);
	/* Some failures between answers are nothing. */
	for (i = 0; i < 20; i++) {
		assert_int_equal(breaker_admit(&g, now, &dice), 0);
		assert_false(breaker_record_failure(&g, now, 0, &dice));
		if (i % 4 == 3)
			breaker_record_success(&g, now);
	}
	for (i = 1; i < BREAKER_FAILURES; i++)
		assert_false(breaker_record_failure(&g, now, 0, &dice));
	assert_true(breaker_record_failure(&g, now, 0, &dice));
	/* What was under way meanwhile makes it neither better nor worse. */
	assert_false(breaker_record_failure(&g, now, 0, &dice));
	breaker_record_success(&g, now);
	/* One may try when the time is over; each rest is longer, to a limit. */
	for (i = 0; i < 12; i++) {
		uint64_t rest = g.until_ms - now;

		assert_true(rest <= BREAKER_BACKOFF_MAX_MS && rest >= BREAKER_BACKOFF_MIN_MS / 2);
		assert_true(rest * 4 > last);
		last = rest;
		assert_true(breaker_admit(&g, now, &dice) >= rest);
		now = g.until_ms;
		assert_int_equal(breaker_admit(&g, now, &dice), 0);
		assert_true(breaker_admit(&g, now, &dice) > 0);
		assert_true(breaker_record_failure(&g, now, 0, &dice));
	}
	assert_true(last >= BREAKER_BACKOFF_MAX_MS / 2);
	now = g.until_ms;
	assert_int_equal(breaker_admit(&g, now, &dice), 0);
	breaker_record_cancel(&g);
	assert_int_equal(breaker_admit(&g, now, &dice), 0);
	breaker_record_success(&g, now);
	assert_int_equal(breaker_admit(&g, now, &dice), 0);
	assert_int_equal(breaker_admit(&g, now, &dice), 0);
	/* What the server says counts at once, but not for ever. */
	assert_true(breaker_record_failure(&g, now, 20000, &dice));
	assert_int_equal(g.until_ms, now + 20000);
	breaker_record_failure(&g, now, UINT32_MAX, &dice);
	assert_int_equal(g.until_ms, now + BREAKER_RETRY_AFTER_MAX_MS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_bytes),	  cmocka_unit_test(test_what_is_no_place),
		cmocka_unit_test(test_origins),	  cmocka_unit_test(test_a_record),
		cmocka_unit_test(test_a_message), cmocka_unit_test(test_tokens),
		cmocka_unit_test(test_gate),
	};

	unbase64(UA_POINT, point, sizeof point);
	unbase64(UA_AUTH, auth, sizeof auth);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
