/* Tests safety numbers against the vectors published with Signal's libraries (the digits of
 * fingerprint versions 0 and 1, and the QR code of version 1), and the checks of a scanned code. */
#include "base/err.h"
#include "client/e2ee/account/safety.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define DIGITS "300354477692869396892869876765458257569162576843440918079131"

static void signal_vector_fingerprints(uint8_t alice[32], uint8_t bob[32])
{
	uint8_t key[33];

	hex_read(key, 33,
		 "0506863bc66d02b40d27b8d49ca7c09e92"
		 "39236f9d7d25d6fcca5ce13c7064d868");
	safety_fingerprint_raw(alice, key, 33, "+14152222222", 12);
	hex_read(key, 33,
		 "05f781b6fb32fed9ba1cf2de978d4d5da2"
		 "8dc34046ae814402b5c0dbd96fda907b");
	safety_fingerprint_raw(bob, key, 33, "+14153333333", 12);
}

static void test_matches_signal_vectors(void **state)
{
	static const char a[] = "1e301a0353dce3dbe7684cb8336e85136cdc0ee96219494ada305d62a7bd61df";
	static const char b[] = "d62cbf73a11592015b6b9f1682ac306fea3aaf3885b84d12bca631e9d4fb3a4d";
	char digits[SAFETY_DIGITS + 1], hex[2 * SAFETY_QR + 1];
	uint8_t alice[32], bob[32], qr[SAFETY_QR];

	(void)state;
	signal_vector_fingerprints(alice, bob);
	assert_true(hex_equals(alice, 32, a) && hex_equals(bob, 32, b));
	safety_digits(digits, alice, bob);
	assert_string_equal(digits, DIGITS);
	safety_digits(digits, bob, alice);
	assert_string_equal(digits, DIGITS);

	snprintf(hex, sizeof hex, "080112220a20%s1a220a20%s", a, b);
	safety_qr(qr, alice, bob);
	assert_true(hex_equals(qr, sizeof qr, hex));
}

static void test_scanned_code_is_verified(void **state)
{
	uint8_t aik[32] = { 1 }, other[32] = { 2 }, a[32], b[32], eve[32], qr[SAFETY_QR];
	char text[SAFETY_TEXT + 1];
	size_t n;

	(void)state;
	safety_fingerprint(a, aik, 1);
	safety_fingerprint(b, other, 2);
	safety_fingerprint(eve, other, 1); /* Alice's account with a key that is not hers */
	safety_qr(qr, a, b);
	assert_int_equal(safety_qr_check(qr, sizeof qr, b, a), 0);
	assert_int_equal(safety_qr_check(qr, sizeof qr, a, b), ERR_CHECKSUM);
	assert_int_equal(safety_qr_check(qr, sizeof qr, b, eve), ERR_CHECKSUM);
	for (n = 0; n < sizeof qr; n++)
		assert_int_equal(safety_qr_check(qr, n, b, a), ERR_FORMAT);
	qr[1] = 2;
	assert_int_equal(safety_qr_check(qr, sizeof qr, b, a), ERR_VERSION);
	assert_int_equal(safety_qr_check("https://quipu", 13, b, a), ERR_FORMAT);

	safety_text(text, a, b);
	assert_int_equal(safety_text_check(text, b, a), 0);
	assert_int_equal(safety_text_check(text, b, eve), ERR_CHECKSUM);
	assert_int_equal(safety_text_check(text + 1, b, a), ERR_FORMAT);
	text[SAFETY_TEXT - 1] = 0;
	assert_int_equal(safety_text_check(text, b, a), ERR_FORMAT);
	assert_int_equal(safety_text_check("quipu:safety?c=", b, a), ERR_FORMAT);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_matches_signal_vectors),
		cmocka_unit_test(test_scanned_code_is_verified),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
