/* Tests the backup directory format (docs/reference/disk-format.md, "Backup"): parsing and
 * validation of backup.json, file naming, atomic copies and encryption. */
#include "base/alloc.h"
#include "base/buf.h"
#include "base/crypto/secret.h"
#include "base/os/file.h"
#include "tools/backup/cipher.h"
#include "tools/backup/log.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/format/backup.json"

static char *read_text(const char *path, size_t *n)
{
	FILE *f = fopen(path, "rb");
	char *text = xmalloc(1u << 16);

	assert_non_null(f);
	*n = fread(text, 1, (1u << 16) - 1, f);
	text[*n] = 0;
	fclose(f);
	return text;
}

static void test_files_of_the_golden_catalog_are_found_by_number(void **state)
{
	size_t n;
	char *text = read_text(GOLDEN, &n);
	const json_t *s;
	json_t *o;

	(void)state;
	assert_int_equal(backup_parse(text, n, &o, NULL), 0);
	assert_true(backup_checksum_matches(o));
	s = json_array_get(json_object_get(o, "shard"), 1);
	assert_string_equal(backup_entry_path(backup_file(s, 3)),
			    "0001/seg/000000000000001e.1.40.open.seg");
	assert_non_null(backup_file(s, 0));
	assert_null(backup_file(s, 4));
	json_decref(o);
	free(text);
}

static void test_invalid_backup_json_is_rejected(void **state)
{
	static const struct {
		const char *original, *replacement;
		int code;
	} changes[] = {
		{ "\"format\": 9", "\"format\": 8", ERR_VERSION },
		{ "\"format\": 9", "\"format\": 10", ERR_VERSION },
		{ "\"format\": 9", "\"format\": \"9\"", ERR_FORMAT },
		{ "\"log\"", "\"other\"", ERR_FORMAT },
		{ "\"id\": \"0123", "\"id\": \"../3", ERR_FORMAT },
		{ "\"first\": 3", "\"first\": 0", ERR_FORMAT },
		{ "\"last\": 4", "\"last\": 2", ERR_FORMAT },
		{ "\"shards\": 2", "\"shards\": 3", ERR_FORMAT },
		{ "\"shards\": 2", "\"shards\": 0", ERR_FORMAT },
		{ "\"shards\": 2", "\"shards\": 4294967298", ERR_FORMAT },
		{ "\"epoch\": 1", "\"epoch\": 4294967297", ERR_FORMAT },
		{ "\"level\": 2", "\"level\": -1", ERR_FORMAT },
		{ "\"shard\": 1", "\"shard\": 0", ERR_FORMAT },
		{ "\"shard\": 1", "\"shard\": 2", ERR_FORMAT },
		{ "\"shard\": 1", "\"shard\": -1", ERR_FORMAT },
		{ "\"file\": -1", "\"file\": 0", ERR_FORMAT },
		{ "\"file\": 3", "\"file\": 1", ERR_FORMAT },
		{ "0000/manifest", "../manifest", ERR_FORMAT },
		{ "\"0000/rows", "\"/000/rows", ERR_FORMAT },
		{ "0001/seg/", "0001/../", ERR_FORMAT },
		{ "\"bytes\": 1000", "\"bytes\": -1", ERR_FORMAT },
		{ "\"bytes\": 1000", "\"bytes\": 1.5", ERR_FORMAT },
		{ "\"sha256\": \"00", "\"sha256\": \"0", ERR_FORMAT },
		{ "\"sha256\"", "\"sha512\"", ERR_FORMAT },
		{ "\"files\"", "\"shard\"", ERR_FORMAT }, /* duplicate key */
		{ "{", "[", ERR_FORMAT },
	};
	size_t n, i;
	char *text = read_text(GOLDEN, &n);
	struct err e = { 0 };
	json_t *o;

	(void)state;
	for (i = 0; i < sizeof changes / sizeof changes[0]; i++) {
		struct buf b = BUF_INIT;
		const char *at = strstr(text, changes[i].original);

		assert_non_null(at);
		buf_put(&b, text, (size_t)(at - text));
		buf_put(&b, changes[i].replacement, strlen(changes[i].replacement));
		at += strlen(changes[i].original);
		buf_put(&b, at, strlen(at));
		assert_int_equal(backup_parse(b.data, b.len, &o, &e), changes[i].code);
		assert_null(o);
		assert_true(e.msg[0]);
		buf_release(&b);
	}
	for (i = 0; i + 2 < n; i += 7)
		assert_int_equal(backup_parse(text, i, &o, &e), ERR_FORMAT);
	free(text);
}

/* Each file has a distinct name. A segment's name includes its end offset, chain hash and size, so
 * it changes whenever the contents do. */
static void test_file_names_identify_their_contents(void **state)
{
	struct snap_segment segs[2] = {
		{ .base = 4096,
		  .end = 5000,
		  .bytes = 5000,
		  .idx_bytes = 200,
		  .generation = 7,
		  .sealed = true,
		  .chain = { 1, 2, 3, 4, 5, 6, 7, 8, 9 } },
		{ .base = 5000, .end = UINT64_MAX, .bytes = UINT64_MAX, .generation = UINT32_MAX },
	};
	struct snap_manifest m = {
		.id = UINT64_MAX, .shard = 255, .base = 4096, .n_segments = 2, .segments = segs
	};
	static const char *const names[] = {
		"0255/rows-ffffffffffffffff.snap",
		"0255/seg/0000000000001000.7.5000.0102030405060708.5000.seg",
		"0255/seg/0000000000001000.7.5000.0102030405060708.5000.200.idx",
		"0255/seg/0000000000001388.4294967295.18446744073709551615.0000000000000000."
		"18446744073709551615.open.seg",
		"0255/seg/0000000000001388.4294967295.18446744073709551615.0000000000000000."
		"18446744073709551615.open.0.idx",
	};
	char name[BACKUP_PATH_MAX];
	uint32_t i;

	(void)state;
	assert_int_equal(snap_files(&m), 5);
	for (i = 0; i < 5; i++) {
		backup_name(&m, i, name);
		assert_string_equal(name, names[i]);
		assert_true(backup_is_snapshot_file(name));
	}
	backup_manifest_name(&m, name);
	assert_string_equal(name, "0255/manifest-ffffffffffffffff.snap");
}

static struct backup_store *open_store(const char *dir, const char *key_file)
{
	struct backup_options options = { .location = dir, .key_file = key_file };
	struct backup_store *store;

	assert_int_equal(backup_store_open(&store, &options, NULL), 0);
	return store;
}

static int copy(struct backup_store *from, uint64_t bytes, const char *sha, struct backup_store *to)
{
	json_t *entry = json_pack("{s:s,s:I,s:s}", "path", "from", "bytes", (json_int_t)bytes,
				  "sha256", sha);
	struct err e;
	int rv = backup_copy(from, entry, to, "to", NULL, &e);

	json_decref(entry);
	return rv;
}

/* The sizes include the boundaries of a chunk, and of the 8 MiB that one read returns. */
static void test_only_intact_files_are_copied(void **state)
{
	static const size_t sizes[] = { 3, BACKUP_CHUNK, (8u << 20) - 2224, (8u << 20) - 2223,
					8u << 20 };
	char dir[] = "/tmp/quipu-backup-XXXXXX", key[64], from[64], to[64], sha[BACKUP_SHA];
	struct buf contents = BUF_INIT, copied = BUF_INIT;
	struct backup_store *encrypted, *plain;
	uint8_t secret[32];

	(void)state;
	assert_non_null(mkdtemp(dir));
	snprintf(key, sizeof key, "%s/key", dir);
	snprintf(from, sizeof from, "%s/from", dir);
	snprintf(to, sizeof to, "%s/to", dir);
	assert_int_equal(secret_load_key(key, secret, true, &rand_real, NULL), 0);
	encrypted = open_store(dir, key);
	plain = open_store(dir, NULL);
	assert_int_equal(backup_encrypted_size(sizes[2]), 8u << 20);
	for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
		buf_clear(&contents);
		buf_clear(&copied);
		rand_fill(&rand_real, buf_extend(&contents, sizes[i]), sizes[i]);
		assert_int_equal(backup_put(encrypted, "from", &contents, sha, NULL), 0);
		assert_int_equal(copy(encrypted, sizes[i] + 1, sha, plain), ERR_CORRUPT);
		sha[0] ^= 1;
		assert_int_equal(copy(encrypted, sizes[i], sha, plain), ERR_CORRUPT);
		assert_int_equal(access(to, F_OK), -1);
		sha[0] ^= 1;
		assert_int_equal(copy(encrypted, sizes[i], sha, plain), 0);
		assert_int_equal(file_read_all(to, sizes[i], &copied, NULL), 0);
		assert_int_equal(copied.len, sizes[i]);
		assert_memory_equal(copied.data, contents.data, sizes[i]);
		assert_int_equal(unlink(to) | unlink(from), 0);
	}
	assert_int_equal(copy(encrypted, 3, sha, plain), ERR_NOT_FOUND);
	assert_int_equal(unlink(key) | rmdir(dir), 0); /* no temporary file is left */
	backup_store_close(encrypted);
	backup_store_close(plain);
	buf_release(&contents);
	buf_release(&copied);
}

static void test_unusable_catalog_is_not_committed(void **state)
{
	char dir[] = "/tmp/quipu-backup-XXXXXX", path[64], sha[BACKUP_SHA];
	json_t *catalog = json_pack("{s:i,s:i,s:i,s:i,s:i,s:[]}", "format", BACKUP_FORMAT,
				    "initial_shards", 1, "shards", 0, "level", 1, "epoch", 1,
				    "shard");
	struct buf manifest = BUF_INIT;
	struct backup_store *store;
	struct err e;

	(void)state;
	assert_non_null(mkdtemp(dir));
	store = open_store(dir, NULL);
	assert_int_equal(backup_update_commit(store, catalog, &e), ERR_FORMAT);
	assert_non_null(strstr(e.msg, "number of shard entries"));

	buf_puts(&manifest, "not a manifest");
	assert_int_equal(backup_put(store, "0000/m.snap", &manifest, sha, &e), 0);
	json_object_set_new(catalog, "shards", json_integer(1));
	json_object_set_new(
		catalog, "log",
		json_pack("{s:s,s:i,s:i}", "id", "0123456789abcdef", "first", 1, "last", 1));
	json_array_append_new(json_object_get(catalog, "shard"),
			      json_pack("{s:i,s:[{s:i,s:s,s:i,s:s}]}", "shard", 0, "files", "file",
					-1, "path", "0000/m.snap", "bytes", (int)manifest.len,
					"sha256", sha));
	assert_int_equal(backup_update_commit(store, catalog, &e), ERR_FORMAT);
	assert_non_null(strstr(e.msg, "0000/m.snap"));

	snprintf(path, sizeof path, "%s/0000/m.snap", dir);
	assert_int_equal(unlink(path), 0);
	*strrchr(path, '/') = 0;
	assert_int_equal(rmdir(path), 0);
	assert_int_equal(rmdir(dir), 0); /* it has no catalog */
	backup_store_close(store);
	buf_release(&manifest);
	json_decref(catalog);
}

static void test_golden_log_file_is_decoded_unless_it_is_damaged(void **state)
{
	struct backup_log_item item = { 0 };
	struct backup_position position;
	struct restriction restriction;
	struct backup_run run;
	struct bytes payload;
	uint64_t term;

	(void)state;
	item.stored.data = (uint8_t *)read_text("tests/golden/format/backup.log", &item.stored.len);
	assert_int_equal(backup_log_decode(&item, NULL), 0);
	assert_true(backup_run_next(&item.file.runs, &run));
	assert_true(backup_take_entry(&run.entries, &term, &payload));
	assert_true(run.shard == 1 && run.first == 5 && term == 2 && payload.len == 1);
	assert_false(backup_take_entry(&run.entries, &term, &payload));
	assert_true(restriction_next(&item.file.restrictions, &restriction));
	assert_true(restriction.key == 9 && restriction.time_ms == 7 &&
		    restriction.command.len == 1);
	assert_string_equal(restriction.subject, "hold");
	assert_int_equal(item.file.point.time_ms, 1000);
	assert_true(backup_position_next(&item.file.point.positions, &position));
	assert_int_equal(position.index, 4);
	for (size_t i = 0; i < item.stored.len; i++) {
		item.stored.data[i] ^= 1;
		assert_int_not_equal(backup_log_decode(&item, NULL), 0);
		item.stored.data[i] ^= 1;
	}
	free(item.stored.data);
}

/* Decrypts a file with a key whose 32 bytes are all `key_byte`, in pieces of 1,000 bytes. */
static int decrypt(const uint8_t *p, size_t n, uint8_t key_byte, const char *path, struct buf *out)
{
	struct backup_key key;
	struct backup_cipher cipher = { .key = &key, .path = path };
	uint8_t secret[32];
	int rv = 0;

	backup_key_derive(&key, memset(secret, key_byte, sizeof secret));
	buf_clear(out);
	for (; !rv && n > 1000; p += 1000, n -= 1000)
		rv = backup_decrypt(&cipher, p, 1000, false, out, NULL);
	if (!rv)
		rv = backup_decrypt(&cipher, p, n, true, out, NULL);
	backup_cipher_release(&cipher);
	return rv;
}

static void test_golden_encrypted_file_needs_its_key_and_its_path(void **state)
{
	size_t n;
	uint8_t *file = (uint8_t *)read_text("tests/golden/format/backup-encrypted.bin", &n);
	struct buf text = BUF_INIT;

	(void)state;
	assert_int_equal(decrypt(file, n, 0, "0000/a.seg", &text), 0);
	assert_int_equal(text.len, 5);
	assert_memory_equal(text.data, "Hello", 5);
	assert_int_equal(decrypt(file, n, 1, "0000/a.seg", &text), ERR_PERM);
	assert_int_equal(decrypt(file, n, 0, "0001/a.seg", &text), ERR_CORRUPT);
	assert_int_equal(decrypt(file, n + 1, 0, "0000/a.seg", &text), ERR_CORRUPT);
	for (size_t i = 0; i < n; i++) {
		assert_int_not_equal(decrypt(file, i, 0, "0000/a.seg", &text), 0);
		file[i] ^= 1;
		assert_int_not_equal(decrypt(file, n, 0, "0000/a.seg", &text), 0);
		assert_int_equal(text.len, 0);
		file[i] ^= 1;
	}
	buf_release(&text);
	free(file);
}

static void test_chunks_cannot_be_dropped_or_reordered(void **state)
{
	static const uint8_t zeros[2 * BACKUP_CHUNK];
	const size_t header = 48, chunk = BACKUP_CHUNK + 17;
	struct buf file = BUF_INIT, text = BUF_INIT;
	struct backup_key key;
	struct backup_cipher cipher = { .key = &key, .path = "a" };

	(void)state;
	backup_key_derive(&key, zeros);
	backup_encrypt(&cipher, zeros, sizeof zeros, true, &file);
	assert_int_equal(file.len, backup_encrypted_size(sizeof zeros));
	assert_int_equal(decrypt(file.data, file.len, 0, "a", &text), 0);
	assert_int_equal(text.len, sizeof zeros);
	for (size_t i = 0; i <= 2; i++)
		assert_int_equal(decrypt(file.data, header + i * chunk, 0, "a", &text),
				 ERR_CORRUPT);
	memcpy(file.data + header, file.data + header + chunk, chunk);
	assert_int_equal(decrypt(file.data, file.len, 0, "a", &text), ERR_CORRUPT);
	assert_int_equal(text.len, 0);
	backup_cipher_release(&cipher);
	buf_release(&file);
	buf_release(&text);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_files_of_the_golden_catalog_are_found_by_number),
		cmocka_unit_test(test_invalid_backup_json_is_rejected),
		cmocka_unit_test(test_file_names_identify_their_contents),
		cmocka_unit_test(test_only_intact_files_are_copied),
		cmocka_unit_test(test_unusable_catalog_is_not_committed),
		cmocka_unit_test(test_golden_log_file_is_decoded_unless_it_is_damaged),
		cmocka_unit_test(test_golden_encrypted_file_needs_its_key_and_its_path),
		cmocka_unit_test(test_chunks_cannot_be_dropped_or_reordered),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
