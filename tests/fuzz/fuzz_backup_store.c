/* Fuzzes the decoders of a cluster backup: the catalog, the log, and the encryption of its files.
 *
 * The fuzzer cannot forge ciphertext, so an encrypted file that is accepted must be the seed. */
#include "base/assert.h"
#include "tools/backup/cipher.h"
#include "tools/backup/log.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void parse_catalog(const uint8_t *data, size_t size)
{
	const json_t *shard, *entry;
	json_t *catalog;
	size_t i, k;

	if (backup_parse(data, size, &catalog, NULL))
		return;
	backup_set_checksum(catalog);
	AN(backup_checksum_matches(catalog));
	json_array_foreach(json_object_get(catalog, "shard"), i, shard) {
		json_array_foreach(json_object_get(shard, "files"), k, entry) {
			const char *path = backup_entry_path(entry);

			AN(*path != '/' && !strstr(path, "..") && backup_entry_bytes(entry));
			AN(strlen(backup_entry_sha(entry)) == BACKUP_SHA - 1);
			AN(!backup_is_snapshot_file(path) || path[4] == '/');
		}
		backup_file(shard, 1);
	}
	json_decref(catalog);
}

/* The input is the part of a log file between its magic string and its checksum. */
static void parse_log_file(const uint8_t *data, size_t size)
{
	struct backup_log_item item = { 0 };
	uint8_t checksum[SHA256_LEN];
	struct backup_run run;
	struct bytes payload;
	uint64_t term;

	buf_puts(&item.stored, "QUIPUBL1");
	buf_put(&item.stored, data, size);
	sha256(item.stored.data, item.stored.len, checksum);
	buf_put(&item.stored, checksum, sizeof checksum);
	if (!backup_log_decode(&item, NULL)) {
		AN(backup_point_shards(&item.file.point) <= SHARDS_MAX);
		while (backup_run_next(&item.file.runs, &run))
			while (backup_take_entry(&run.entries, &term, &payload))
				AN(term && payload.len && payload.len < size);
	}
	buf_release(&item.stored);
}

static void decrypt_file(const uint8_t *data, size_t size)
{
	static const uint8_t secret[32];
	struct backup_key key;
	struct backup_cipher cipher = { .key = &key, .path = "0000/a.seg" };
	size_t split = size ? data[size - 1] % size : 0;
	struct buf text = BUF_INIT;

	backup_key_derive(&key, secret);
	if (!backup_decrypt(&cipher, data, split, false, &text, NULL) &&
	    !backup_decrypt(&cipher, data + split, size - split, true, &text, NULL))
		AN(size == backup_encrypted_size(5) && text.len == 5 &&
		   !memcmp(text.data, "Hello", 5));
	else
		AZ(text.len);
	backup_cipher_release(&cipher);
	buf_release(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	parse_catalog(data, size);
	parse_log_file(data, size);
	decrypt_file(data, size);
	return 0;
}
