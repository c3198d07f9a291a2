/* Tests the encryption of stored push endpoints. */
#include "push/provider/address_key.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#define ACCOUNT 0x1122334455667788u
#define DEVICE 3

/* An FCM endpoint with the token "abc", under the key 01 00 ... 00. */
static const char golden[] = "82887766554433221103000000546aee10"
			     "000102030405060708090a0b0c0d0e0f1011121314151617"
			     "a7cb173fd1ac1970fff576ac50f787c69eb47e01eac2c1";

static void test_stored_endpoint_decrypts_only_unchanged_and_with_its_key(void **state)
{
	static const uint8_t right[32] = { 1 }, wrong[32] = { 2 };
	struct push_address_keys keys = { 0 };
	struct buf plain = BUF_INIT;
	uint8_t stored[sizeof golden / 2];
	struct push_endpoint p;
	struct err e;

	(void)state;
	for (size_t i = 0; i < sizeof stored; i++)
		assert_int_equal(sscanf(golden + 2 * i, "%2hhx", &stored[i]), 1);
	assert_int_equal(push_stored_kind(stored, sizeof stored), PUSH_FCM);
	assert_true(push_stored_belongs_to(stored, sizeof stored, ACCOUNT, DEVICE));
	assert_false(push_stored_belongs_to(stored, sizeof stored, ACCOUNT + 1, DEVICE));
	assert_false(push_stored_belongs_to(stored, sizeof stored, ACCOUNT, DEVICE + 1));

	push_address_keys_add(&keys, wrong);
	assert_int_equal(push_endpoint_decrypt(&plain, &keys, stored, sizeof stored, &e),
			 ERR_NOT_FOUND);
	push_address_keys_add(&keys, right);
	for (size_t i = 0; i < sizeof stored; i++) {
		stored[i] ^= 1;
		assert_int_not_equal(
			push_endpoint_decrypt(&plain, &keys, stored, sizeof stored, &e), 0);
		stored[i] ^= 1;
	}
	assert_int_equal(push_endpoint_decrypt(&plain, &keys, stored, sizeof stored, &e), 0);
	assert_int_equal(push_endpoint_decode(&p, plain.data, plain.len, &e), 0);
	assert_int_equal(p.token_len, 3);
	assert_memory_equal(p.token, "abc", 3);
	buf_release(&plain);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_stored_endpoint_decrypts_only_unchanged_and_with_its_key),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
