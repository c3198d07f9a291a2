/* Tests the keys and formats of an account's backup. A backup must stay readable for as long as its
 * recovery key exists, so the expected values were computed with Python's hashlib and hmac. */
#include "client/content/backup.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define ACCOUNT 0x4f0c9a1be2d37715u
#define KEY_TEXT "000G4-0R40M-30E20-9185G-R38E1-W8124-GK2GA-HDXN9" /* the bytes 0 to 22 */

static struct backup_keys keys;
static struct rand rng;

static int setup(void **state)
{
	uint8_t key[RECOVERY_KEY_LEN];

	(void)state;
	rand_seeded(&rng, 1);
	assert_true(recovery_key_parse(key, KEY_TEXT));
	backup_derive_keys(&keys, key);
	return 0;
}

static void test_keys_and_names_have_their_known_values(void **state)
{
	uint8_t key[RECOVERY_KEY_LEN], name[PRIM_MAC];
	char text[RECOVERY_KEY_TEXT_SIZE];

	(void)state;
	for (size_t i = 0; i < sizeof key; i++)
		key[i] = (uint8_t)i;
	recovery_key_format(text, key);
	assert_string_equal(text, KEY_TEXT);
	assert_true(hex_equals(keys.id, sizeof keys.id, "5b3c5505e6a29660"));
	backup_name_chunk(name, &keys, bytes_text("records"));
	assert_true(hex_equals(name, sizeof name, "ef2fda6770457b81a71a22e7db5ef873"));
}

static void test_mistyped_recovery_key_is_rejected(void **state)
{
	uint8_t key[RECOVERY_KEY_LEN];

	(void)state;
	assert_true(recovery_key_parse(key, " oOog4 0r40m30e20-9l85g-r38eI-w8124-gk2ga-hdxn9\n"));
	assert_false(recovery_key_parse(key, ""));
	assert_false(recovery_key_parse(key, KEY_TEXT "0"));
	assert_false(recovery_key_parse(key, &KEY_TEXT[1]));
	for (size_t i = 0; i < strlen(KEY_TEXT); i++) {
		char text[] = KEY_TEXT;

		text[i] = 'Z';
		assert_false(recovery_key_parse(key, text));
	}
}

static void test_chunk_is_bound_to_its_name_and_account(void **state)
{
	struct buf records = BUF_INIT, chunk = BUF_INIT, out = BUF_INIT;
	uint8_t name[PRIM_MAC];

	(void)state;
	archive_put(&records, ARCHIVE_MESSAGE, bytes_text("a message"));
	backup_name_chunk(name, &keys, buf_bytes(&records));
	assert_int_equal(backup_encrypt_chunk(&keys, ACCOUNT, buf_bytes(&records), &rng, &chunk),
			 0);
	assert_true(backup_decrypt_chunk(&keys, ACCOUNT, name, buf_bytes(&chunk), &out));
	assert_int_equal(out.len, records.len);
	assert_memory_equal(out.data, records.data, records.len);
	for (size_t n = 0; n < chunk.len; n++)
		assert_false(
			backup_decrypt_chunk(&keys, ACCOUNT, name, bytes_of(chunk.data, n), &out));
	assert_false(backup_decrypt_chunk(&keys, ACCOUNT + 1, name, buf_bytes(&chunk), &out));
	name[0] ^= 1;
	assert_false(backup_decrypt_chunk(&keys, ACCOUNT, name, buf_bytes(&chunk), &out));
	buf_release(&records);
	buf_release(&chunk);
	buf_release(&out);
}

static void test_root_tells_another_key_from_damage(void **state)
{
	struct backup_root root = { .sequence = 7, .key_log_len = LINKING_KEY_LOG_MAX }, out;
	struct buf b = BUF_INIT;

	(void)state;
	backup_encrypt_root(&keys, ACCOUNT, &root, &rng, &b);
	assert_true(b.len <= BACKUP_ROOT_MAX);
	assert_int_equal(backup_decrypt_root(&keys, ACCOUNT, buf_bytes(&b), &out), 0);
	assert_int_equal(out.sequence, 7);
	assert_int_equal(backup_decrypt_root(&keys, ACCOUNT + 1, buf_bytes(&b), &out), ERR_CORRUPT);
	for (size_t i = 0; i < b.len; i++) {
		assert_int_not_equal(backup_decrypt_root(&keys, ACCOUNT, bytes_of(b.data, i), &out),
				     0);
		b.data[i] ^= 1;
		assert_int_equal(backup_decrypt_root(&keys, ACCOUNT, buf_bytes(&b), &out),
				 i < sizeof keys.id ? ERR_PERM : ERR_CORRUPT);
		b.data[i] ^= 1;
	}
	buf_release(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_keys_and_names_have_their_known_values),
		cmocka_unit_test(test_mistyped_recovery_key_is_rejected),
		cmocka_unit_test(test_chunk_is_bound_to_its_name_and_account),
		cmocka_unit_test(test_root_tells_another_key_from_damage),
	};

	return cmocka_run_group_tests(tests, setup, NULL);
}
