/* Tests encryption at rest: store rows, the master key file, the account recovery backup, and the
 * blobs that the server stores for an account. */
#include "base/assert.h"
#include "client/content/blob.h"
#include "client/e2ee/vault.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* The minimum Argon2 cost, to keep the tests fast. */
static const struct key_wrap_cost min_cost = { 1, 8 };
static struct rand rng;

static void test_rows_are_bound_to_key_and_context(void **state)
{
	static const size_t lens[] = { 0, 1, 65535, 65536, 65537 };
	struct vault *v = vault_new(&rng), *other = vault_new(&rng);
	struct vault_context context = { 3, bytes_of("row", 3), 7 }, wrong[5];
	uint8_t *data = calloc(1, 65537);
	struct buf row = BUF_INIT, restored = BUF_INIT;
	size_t i;

	(void)state;
	AN(data != NULL);
	for (i = 0; i < 5; i++)
		wrong[i] = context;
	wrong[0].table++;
	wrong[1].version++;
	wrong[2].row = bytes_of("rox", 3);
	wrong[3].row = bytes_of("ro", 2);
	wrong[4].row = bytes_of(NULL, 0);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&row);
		buf_clear(&restored);
		vault_encrypt(v, &context, data, lens[i], &rng, &row);
		assert_int_equal(row.len, lens[i] + VAULT_OVERHEAD);
		assert_int_equal(vault_decrypt(v, &context, row.data, row.len, &restored), 0);
		assert_int_equal(restored.len, lens[i]);
		if (restored.len)
			assert_memory_equal(restored.data, data, restored.len);
	}
	for (i = 0; i < 5; i++)
		assert_int_equal(vault_decrypt(v, &wrong[i], row.data, row.len, &restored),
				 ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(other, &context, row.data, row.len, &restored),
			 ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(v, &context, row.data, row.len - 1, &restored),
			 ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(v, &context, row.data, 39, &restored), ERR_CHECKSUM);
	row.data[0] ^= 1;
	assert_int_equal(vault_decrypt(v, &context, row.data, row.len, &restored), ERR_CHECKSUM);
	assert_int_equal(restored.len, 65537);
	free(data);
	vault_free(v);
	vault_free(other);
	buf_release(&row);
	buf_release(&restored);
}

/* Checks that vault b decrypts a row that vault a encrypted. */
static void assert_same_key(struct vault *a, struct vault *b)
{
	struct vault_context context = { 0 };
	struct buf row = BUF_INIT, restored = BUF_INIT;

	vault_encrypt(a, &context, "hello", 5, &rng, &row);
	assert_int_equal(vault_decrypt(b, &context, row.data, row.len, &restored), 0);
	assert_memory_equal(restored.data, "hello", 5);
	buf_release(&row);
	buf_release(&restored);
}

static void test_master_key_export_and_import(void **state)
{
	struct vault *v = vault_new(&rng), *restored;
	struct bytes passphrase = bytes_text("korrekt Pferd Batterie"), wrong = bytes_text("k"),
		     none = bytes_of(NULL, 0);
	struct buf plain = BUF_INIT, locked = BUF_INIT;
	struct err e;
	size_t n;

	(void)state;
	assert_int_equal(vault_export_key(v, NULL, min_cost, &rng, &plain, &e), 0);
	assert_int_equal(vault_import_key(&restored, plain.data, plain.len, NULL, &e), 0);
	assert_same_key(v, restored);
	vault_free(restored);
	for (n = 0; n < plain.len; n++) /* every truncation is detected on import */
		assert_int_not_equal(vault_import_key(&restored, plain.data, n, NULL, &e), 0);
	plain.data[9] ^= 1;
	assert_int_equal(vault_import_key(&restored, plain.data, plain.len, NULL, &e), ERR_FORMAT);
	assert_null(restored);
	plain.data[2] = 2;
	assert_int_equal(vault_import_key(&restored, plain.data, plain.len, NULL, &e), ERR_VERSION);

	assert_int_equal(vault_export_key(v, &none, min_cost, &rng, &locked, &e), ERR_INVALID);
	assert_int_equal(locked.len, 0);
	assert_int_equal(vault_export_key(v, &passphrase, min_cost, &rng, &locked, &e), 0);
	assert_int_equal(vault_import_key(&restored, locked.data, locked.len, &passphrase, &e), 0);
	assert_same_key(v, restored);
	vault_free(restored);
	assert_int_equal(vault_import_key(&restored, locked.data, locked.len, &wrong, &e),
			 ERR_PERM);
	assert_int_equal(vault_import_key(&restored, locked.data, locked.len, NULL, &e), ERR_PERM);
	assert_int_equal(vault_import_key(&restored, locked.data, locked.len - 1, &passphrase, &e),
			 ERR_FORMAT);
	vault_free(v);
	prim_wipe_buf(&plain);
	buf_release(&locked);
}

static void test_wrapped_key_needs_room_its_purpose_and_a_bounded_cost(void **state)
{
	static const uint8_t r[64];
	struct bytes passphrase = bytes_text("tausend Sterne sind ein Dom");
	struct buf wrapped = BUF_INIT, expensive = BUF_INIT;
	struct cursor c;
	uint8_t secret[32];
	struct err e;
	size_t n;

	(void)state;
	assert_int_equal(key_wrap_encrypt(&wrapped, "one", passphrase, min_cost, r, 64, &rng, &e),
			 0);

	/* Unwrapping fails if the output buffer is too small or the purpose label differs. */
	c = cursor_of(wrapped.data, wrapped.len);
	assert_int_equal(key_wrap_decrypt(&c, "one", passphrase, secret, 32, &n, &e),
			 ERR_FORMAT); /* the secret is longer than 32 bytes */
	buf_clear(&wrapped);
	assert_int_equal(key_wrap_encrypt(&wrapped, "one", passphrase, min_cost, "x", 1, &rng, &e),
			 0);
	c = cursor_of(wrapped.data, wrapped.len);
	assert_int_equal(key_wrap_decrypt(&c, "other", passphrase, secret, 32, &n, &e), ERR_PERM);

	/* A malicious file cannot make the client run Argon2 with 64 GiB of memory. */
	cbor_put_head(&expensive, CBOR_MAP, 6);
	fields_put_uint(&expensive, 1, 1);
	fields_put_uint(&expensive, 2, 4);
	fields_put_uint(&expensive, 3, 64 << 20);
	fields_put_bytes(&expensive, 4, &r, 16);
	fields_put_bytes(&expensive, 5, &r, 24);
	fields_put_bytes(&expensive, 6, &r, 32);
	c = cursor_of(expensive.data, expensive.len);
	assert_int_equal(key_wrap_decrypt(&c, "one", passphrase, secret, 32, &n, &e),
			 ERR_TOO_LARGE);
	buf_release(&expensive);
	buf_release(&wrapped);
}

static void test_blobs_are_bound_to_kind_and_account(void **state)
{
	static const size_t lens[] = { 0, 1, 1000, 65535, BLOB_MAX };
	uint8_t key[2][32], state_key[32] = { 1 }, *data = calloc(1, BLOB_MAX);
	struct buf blob = BUF_INIT, restored = BUF_INIT;
	size_t i;

	(void)state;
	AN(data != NULL);
	memset(data, 0x80, 1000); /* the same byte that starts the padding */
	blob_derive_key(key[0], BLOB_STATE, state_key);
	blob_derive_key(key[1], BLOB_PROFILE, state_key);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&blob);
		buf_clear(&restored);
		blob_encrypt(key[0], 7, data, lens[i], &rng, &blob);
		assert_true(blob.len <= BLOB_ENCRYPTED_MAX);
		assert_int_equal(blob_decrypt(key[0], 7, blob.data, blob.len, &restored), 0);
		assert_int_equal(restored.len, lens[i]);
		assert_int_equal(memcmp(restored.data, data, restored.len), 0);
	}
	buf_clear(&restored);
	assert_int_equal(blob_decrypt(key[1], 7, blob.data, blob.len, &restored), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 8, blob.data, blob.len, &restored), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 7, blob.data, blob.len - 1, &restored), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 7, blob.data, 39, &restored), ERR_CHECKSUM);
	assert_int_equal(restored.len, 0);
	free(data);
	buf_release(&blob);
	buf_release(&restored);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_rows_are_bound_to_key_and_context),
		cmocka_unit_test(test_master_key_export_and_import),
		cmocka_unit_test(test_wrapped_key_needs_room_its_purpose_and_a_bounded_cost),
		cmocka_unit_test(test_blobs_are_bound_to_kind_and_account),
	};

	prim_init();
	rand_seeded(&rng, 12);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
