/* What lies at rest: a device's rows, the file of its master key, what the server keeps
 * for an account, and the box that brings an account back. */
#include "base/assert.h"
#include "client/content/blob.h"
#include "client/e2ee/recovery.h"
#include "client/e2ee/vault.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

/* Argon2's least: the tests are about the box, not about the price. */
static const struct key_wrap_cost cheap = { 1, 8 };
static struct rand dice;

static void test_rows(void **state)
{
	static const size_t lens[] = { 0, 1, 65535, 65536, 65537 };
	struct vault *v = vault_new(&dice), *other = vault_new(&dice);
	struct vault_context at = { 3, span_of("row", 3), 7 }, wrong[5];
	uint8_t *data = calloc(1, 65537);
	struct buf row = BUF_INIT, back = BUF_INIT;
	size_t i;

	(void)state;
	AN(data != NULL);
	for (i = 0; i < 5; i++)
		wrong[i] = at;
	wrong[0].table++;
	wrong[1].version++;
	wrong[2].row = span_of("rox", 3);
	wrong[3].row = span_of("ro", 2);
	wrong[4].row = span_of(NULL, 0);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&row);
		buf_clear(&back);
		vault_encrypt(v, &at, data, lens[i], &dice, &row);
		assert_int_equal(row.len, lens[i] + VAULT_OVERHEAD);
		assert_int_equal(vault_decrypt(v, &at, row.data, row.len, &back), 0);
		assert_int_equal(back.len, lens[i]);
		if (back.len)
			assert_memory_equal(back.data, data, back.len);
	}
	for (i = 0; i < 5; i++)
		assert_int_equal(vault_decrypt(v, &wrong[i], row.data, row.len, &back),
				 ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(other, &at, row.data, row.len, &back), ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(v, &at, row.data, row.len - 1, &back), ERR_CHECKSUM);
	assert_int_equal(vault_decrypt(v, &at, row.data, 39, &back), ERR_CHECKSUM);
	row.data[0] ^= 1;
	assert_int_equal(vault_decrypt(v, &at, row.data, row.len, &back), ERR_CHECKSUM);
	assert_int_equal(back.len, 65537);
	free(data);
	vault_free(v);
	vault_free(other);
	buf_release(&row);
	buf_release(&back);
}

/* The key that came back opens what the first one closed. */
static void expect_same(struct vault *a, struct vault *b)
{
	struct vault_context at = { 0 };
	struct buf row = BUF_INIT, back = BUF_INIT;

	vault_encrypt(a, &at, "hello", 5, &dice, &row);
	assert_int_equal(vault_decrypt(b, &at, row.data, row.len, &back), 0);
	assert_memory_equal(back.data, "hello", 5);
	buf_release(&row);
	buf_release(&back);
}

static void test_key_file(void **state)
{
	struct vault *v = vault_new(&dice), *back;
	struct span pass = span_text("korrekt Pferd Batterie"), wrong = span_text("k"),
		    none = span_of(NULL, 0);
	struct buf plain = BUF_INIT, locked = BUF_INIT;
	struct err e;
	size_t n;

	(void)state;
	assert_int_equal(vault_export_key(v, NULL, cheap, &dice, &plain, &e), 0);
	assert_int_equal(vault_import_key(&back, plain.data, plain.len, NULL, &e), 0);
	expect_same(v, back);
	vault_free(back);
	for (n = 0; n < plain.len; n++) /* any damage is noticed before a row is read */
		assert_int_not_equal(vault_import_key(&back, plain.data, n, NULL, &e), 0);
	plain.data[9] ^= 1;
	assert_int_equal(vault_import_key(&back, plain.data, plain.len, NULL, &e), ERR_FORMAT);
	assert_null(back);
	plain.data[2] = 2;
	assert_int_equal(vault_import_key(&back, plain.data, plain.len, NULL, &e), ERR_VERSION);

	assert_int_equal(vault_export_key(v, &none, cheap, &dice, &locked, &e), ERR_INVALID);
	assert_int_equal(locked.len, 0);
	assert_int_equal(vault_export_key(v, &pass, cheap, &dice, &locked, &e), 0);
	assert_int_equal(vault_import_key(&back, locked.data, locked.len, &pass, &e), 0);
	expect_same(v, back);
	vault_free(back);
	assert_int_equal(vault_import_key(&back, locked.data, locked.len, &wrong, &e), ERR_PERM);
	assert_int_equal(vault_import_key(&back, locked.data, locked.len, NULL, &e), ERR_PERM);
	assert_int_equal(vault_import_key(&back, locked.data, locked.len - 1, &pass, &e),
			 ERR_FORMAT);
	vault_free(v);
	prim_wipe_buf(&plain);
	buf_release(&locked);
}

static void test_recovery(void **state)
{
	struct recovery r = { 0x4f0c9a1be2d37715, { 1, 2 }, { 3, 4 } }, back;
	struct span pass = span_text("tausend Sterne sind ein Dom");
	struct buf box = BUF_INIT, greedy = BUF_INIT;
	struct cursor c;
	uint8_t secret[32];
	struct err e;
	size_t n;

	(void)state;
	assert_int_equal(recovery_encrypt(&r, pass, cheap, &dice, &box, &e), 0);
	assert_int_equal(recovery_decrypt(&back, box.data, box.len, pass, &e), 0);
	assert_memory_equal(&back, &r, sizeof r);
	assert_int_equal(recovery_decrypt(&back, box.data, box.len, span_text("t"), &e), ERR_PERM);
	assert_true(prim_is_zero(&back, sizeof back));
	buf_u8(&box, 0);
	assert_int_equal(recovery_decrypt(&back, box.data, box.len, pass, &e), ERR_FORMAT);
	assert_true(prim_is_zero(&back, sizeof back));

	/* A box for one purpose is none for another. */
	c = cursor_of(box.data, box.len);
	assert_int_equal(key_wrap_decrypt(&c, "quipu/1 recovery", pass, secret, 32, &n, &e),
			 ERR_FORMAT); /* longer than wanted */
	buf_clear(&box);
	assert_int_equal(key_wrap_encrypt(&box, "one", pass, cheap, "x", 1, &dice, &e), 0);
	c = cursor_of(box.data, box.len);
	assert_int_equal(key_wrap_decrypt(&c, "other", pass, secret, 32, &n, &e), ERR_PERM);

	/* A server that hands out a box for 64 GiB makes nobody's phone hot. */
	cbor_put_head(&greedy, CBOR_MAP, 6);
	fields_put_uint(&greedy, 1, 1);
	fields_put_uint(&greedy, 2, 4);
	fields_put_uint(&greedy, 3, 64 << 20);
	fields_put_bytes(&greedy, 4, &r, 16);
	fields_put_bytes(&greedy, 5, &r, 24);
	fields_put_bytes(&greedy, 6, &r, 32);
	assert_int_equal(recovery_decrypt(&back, greedy.data, greedy.len, pass, &e), ERR_TOO_LARGE);
	buf_release(&greedy);
	buf_release(&box);
}

static void test_blob(void **state)
{
	static const size_t lens[] = { 0, 1, 1000, 65535, BLOB_MAX };
	uint8_t key[2][32], state_key[32] = { 1 }, *data = calloc(1, BLOB_MAX);
	struct buf blob = BUF_INIT, back = BUF_INIT;
	size_t i;

	(void)state;
	AN(data != NULL);
	memset(data, 0x80, 1000); /* looks like padding */
	blob_derive_key(key[0], BLOB_STATE, state_key);
	blob_derive_key(key[1], BLOB_PROFILE, state_key);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&blob);
		buf_clear(&back);
		blob_encrypt(key[0], 7, data, lens[i], &dice, &blob);
		assert_true(blob.len <= BLOB_ENCRYPTED_MAX);
		assert_int_equal(blob_decrypt(key[0], 7, blob.data, blob.len, &back), 0);
		assert_int_equal(back.len, lens[i]);
		assert_int_equal(memcmp(back.data, data, back.len), 0);
	}
	buf_clear(&back);
	assert_int_equal(blob_decrypt(key[1], 7, blob.data, blob.len, &back), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 8, blob.data, blob.len, &back), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 7, blob.data, blob.len - 1, &back), ERR_CHECKSUM);
	assert_int_equal(blob_decrypt(key[0], 7, blob.data, 39, &back), ERR_CHECKSUM);
	assert_int_equal(back.len, 0);
	free(data);
	buf_release(&blob);
	buf_release(&back);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_rows),
		cmocka_unit_test(test_key_file),
		cmocka_unit_test(test_recovery),
		cmocka_unit_test(test_blob),
	};

	prim_init();
	rand_seeded(&dice, 12);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
