/* Tests device linking: the QR code, the grant that only the new device can decrypt, the
 * confirmation digits shown on both devices, and key substitution by the server. */
#include "base/assert.h"
#include "client/e2ee/account/linking.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static struct rand rng;

static void make_request(struct linking_request *request, uint8_t seed[LINKING_KEM_SEED])
{
	linking_start(request, seed, &rng);
	rand_fill(&rng, request->id, sizeof request->id);
	rand_fill(&rng, request->ik, sizeof request->ik);
	rand_fill(&rng, request->auth, sizeof request->auth);
}

static void test_qr_code_round_trip(void **state)
{
	struct linking_request request;
	struct linking_code c, d;
	uint8_t seed[32];
	char qr[LINKING_QR + 1];
	size_t n;

	(void)state;
	make_request(&request, seed);
	linking_code_from_request(&c, &request);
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
	qr[20] = '+'; /* valid in base64 but not in base64url */
	assert_int_equal(linking_qr_parse(&d, qr, strlen(qr)), ERR_FORMAT);
	assert_int_equal(linking_qr_parse(&d, "https://example.org", 19), ERR_FORMAT);
}

static void test_only_the_scanned_device_can_decrypt_the_grant(void **state)
{
	struct linking_grant g = { .account = 77, .aik = { 1 }, .state_key = { 2 } }, got;
	char digits[2][LINKING_DIGITS + 1];
	struct buf ciphertext = BUF_INIT, plaintext = BUF_INIT;
	struct linking_request request, forged;
	struct linking_code scanned;
	uint8_t seed[32], forged_seed[32];
	struct err e;

	(void)state;
	make_request(&request, seed);
	linking_code_from_request(&scanned, &request);
	g.list = bytes_text("a signed list");
	assert_int_equal(
		linking_encrypt_grant(&request, &scanned, &g, &rng, &ciphertext, digits[0], &e), 0);
	assert_int_equal(linking_decrypt_grant(&request, seed, ciphertext.data, ciphertext.len,
					       &plaintext, &got, digits[1], &e),
			 0);
	assert_string_equal(digits[0], digits[1]);
	assert_int_equal(strlen(digits[0]), 6);
	assert_int_equal(got.account, 77);
	assert_memory_equal(got.aik, g.aik, 32);
	assert_memory_equal(got.state_key, g.state_key, 32);
	assert_int_equal(got.list.len, g.list.len);
	assert_memory_equal(got.list.data, g.list.data, g.list.len);

	/* Wrong link ID, wrong device key, corrupt ciphertext and truncated ciphertext. */
	request.id[0] ^= 1;
	assert_int_equal(linking_decrypt_grant(&request, seed, ciphertext.data, ciphertext.len,
					       &plaintext, &got, digits[1], &e),
			 ERR_CHECKSUM);
	request.id[0] ^= 1;
	make_request(&forged, forged_seed);
	assert_int_equal(linking_decrypt_grant(&request, forged_seed, ciphertext.data,
					       ciphertext.len, &plaintext, &got, digits[1], &e),
			 ERR_CHECKSUM);
	ciphertext.data[40] ^= 1;
	assert_int_equal(linking_decrypt_grant(&request, seed, ciphertext.data, ciphertext.len,
					       &plaintext, &got, digits[1], &e),
			 ERR_CHECKSUM);
	assert_int_equal(linking_decrypt_grant(&request, seed, ciphertext.data, LINKING_KEM_CT + 15,
					       &plaintext, &got, digits[1], &e),
			 ERR_FORMAT);

	/* The server substitutes its own keys in the link request. */
	memcpy(forged.id, request.id, sizeof request.id);
	buf_clear(&ciphertext);
	assert_int_equal(
		linking_encrypt_grant(&forged, &scanned, &g, &rng, &ciphertext, digits[0], &e),
		ERR_CHECKSUM);
	forged = request;
	forged.auth[31] ^= 1;
	assert_int_equal(
		linking_encrypt_grant(&forged, &scanned, &g, &rng, &ciphertext, digits[0], &e),
		ERR_CHECKSUM);
	assert_int_equal(ciphertext.len, 0);
	buf_release(&ciphertext);
	prim_wipe_buf(&plaintext);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_qr_code_round_trip),
		cmocka_unit_test(test_only_the_scanned_device_can_decrypt_the_grant),
	};

	prim_init();
	rand_seeded(&rng, 4);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
