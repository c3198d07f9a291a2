/* Linking a device: the code that is scanned, the grant that only the new device opens,
 * digits that are equal on both screens, and a server that exchanges the keys. */
#include "base/assert.h"
#include "client/e2ee/linking.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static struct rand dice;

static void start(struct linking_request *o, uint8_t seed[LINKING_KEM_SEED])
{
	linking_start(o, seed, &dice);
	rand_fill(&dice, o->id, sizeof o->id);
	rand_fill(&dice, o->ik, sizeof o->ik);
	rand_fill(&dice, o->auth, sizeof o->auth);
}

static void test_the_code(void **state)
{
	struct linking_request o, back;
	struct linking_code c, d;
	uint8_t seed[32];
	char qr[LINKING_QR + 1];
	struct buf b = BUF_INIT;
	struct err e;
	size_t n;

	(void)state;
	start(&o, seed);
	linking_request_encode(&o, &b);
	assert_int_equal(linking_request_decode(&back, b.data, b.len, &e), 0);
	assert_memory_equal(&back, &o, sizeof o);
	assert_int_equal(linking_request_decode(&back, b.data, b.len - 1, &e), ERR_FORMAT);
	buf_release(&b);

	linking_code_from_request(&c, &o);
	linking_qr_format(qr, &c);
	assert_int_equal(strlen(qr), LINKING_QR);
	assert_int_equal(strncmp(qr, "quipu:link?v=1&id=", 18), 0);
	assert_int_equal(linking_qr_parse(&d, qr, strlen(qr)), 0);
	assert_memory_equal(&d, &c, sizeof c);
	for (n = 0; n < LINKING_QR; n++)
		assert_int_equal(linking_qr_parse(&d, qr, n), ERR_FORMAT);
	qr[13] = '2';
	assert_int_equal(linking_qr_parse(&d, qr, strlen(qr)), ERR_VERSION);
	qr[13] = '1';
	qr[20] = '+'; /* of the other alphabet */
	assert_int_equal(linking_qr_parse(&d, qr, strlen(qr)), ERR_FORMAT);
	assert_int_equal(linking_qr_parse(&d, "https://example.org", 19), ERR_FORMAT);
}

static void test_the_grant(void **state)
{
	struct linking_grant g = { .account = 77, .aik = { 1 }, .state_key = { 2 } }, got;
	char digits[2][LINKING_DIGITS + 1];
	struct buf sealed = BUF_INIT, clear = BUF_INIT;
	struct linking_request o, evil;
	struct linking_code scanned;
	uint8_t seed[32], evil_seed[32];
	struct err e;

	(void)state;
	start(&o, seed);
	linking_code_from_request(&scanned, &o);
	g.list = span_text("a signed list");
	g.has_archive = true;
	g.archive.type = span_text("application/cbor");
	g.archive.len = 1000;
	assert_int_equal(linking_encrypt_grant(&o, &scanned, &g, &dice, &sealed, digits[0], &e), 0);
	assert_int_equal(linking_decrypt_grant(&o, seed, sealed.data, sealed.len, &clear, &got,
					       digits[1], &e),
			 0);
	assert_string_equal(digits[0], digits[1]);
	assert_int_equal(strlen(digits[0]), 6);
	assert_true(got.account == 77 && got.has_archive && got.archive.len == 1000);
	assert_memory_equal(got.aik, g.aik, 32);
	assert_memory_equal(got.state_key, g.state_key, 32);
	assert_int_equal(got.list.n, g.list.n);
	assert_memory_equal(got.list.p, g.list.p, g.list.n);

	/* For another link, by another device's key, damaged, cut. */
	o.id[0] ^= 1;
	assert_int_equal(linking_decrypt_grant(&o, seed, sealed.data, sealed.len, &clear, &got,
					       digits[1], &e),
			 ERR_CHECKSUM);
	o.id[0] ^= 1;
	start(&evil, evil_seed);
	assert_int_equal(linking_decrypt_grant(&o, evil_seed, sealed.data, sealed.len, &clear, &got,
					       digits[1], &e),
			 ERR_CHECKSUM);
	sealed.data[40] ^= 1;
	assert_int_equal(linking_decrypt_grant(&o, seed, sealed.data, sealed.len, &clear, &got,
					       digits[1], &e),
			 ERR_CHECKSUM);
	assert_int_equal(linking_decrypt_grant(&o, seed, sealed.data, LINKING_KEM_CT + 15, &clear,
					       &got, digits[1], &e),
			 ERR_FORMAT);

	/* The server puts its own keys into the offer. */
	memcpy(evil.id, o.id, sizeof o.id);
	buf_clear(&sealed);
	assert_int_equal(linking_encrypt_grant(&evil, &scanned, &g, &dice, &sealed, digits[0], &e),
			 ERR_CHECKSUM);
	evil = o;
	evil.auth[31] ^= 1;
	assert_int_equal(linking_encrypt_grant(&evil, &scanned, &g, &dice, &sealed, digits[0], &e),
			 ERR_CHECKSUM);
	assert_int_equal(sealed.len, 0);
	buf_release(&sealed);
	prim_wipe_buf(&clear);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_the_code),
		cmocka_unit_test(test_the_grant),
	};

	prim_init();
	rand_seeded(&dice, 4);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
