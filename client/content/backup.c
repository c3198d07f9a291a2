/* Encodes recovery keys, and encrypts the chunks and the root of a backup. See backup.h. */
#include "client/content/backup.h"
#include "base/clock.h"

#include <ctype.h>

enum { CHECKED_LEN = RECOVERY_KEY_LEN + 2, KEY_CHARACTERS = CHECKED_LEN * 8 / 5, GROUP = 5 };

static_assert(LINKING_KEY_LOG_MAX + 1024 <= BACKUP_ROOT_MAX, "a padded root must fit");
static_assert(BACKUP_CHUNKS_MAX * sizeof(struct backup_ref) + 4096 <= BLOB_MAX,
	      "a manifest must fit in a blob");

static const char alphabet[] = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/* ---- Keys -------------------------------------------------------------------------------- */

static void add_checksum(uint8_t checked[CHECKED_LEN], const uint8_t key[RECOVERY_KEY_LEN])
{
	uint8_t hash[SHA256_LEN];

	sha256(key, RECOVERY_KEY_LEN, hash);
	memcpy(checked, key, RECOVERY_KEY_LEN);
	memcpy(checked + RECOVERY_KEY_LEN, hash, CHECKED_LEN - RECOVERY_KEY_LEN);
}

void recovery_key_format(char text[RECOVERY_KEY_TEXT_SIZE], const uint8_t key[RECOVERY_KEY_LEN])
{
	uint8_t checked[CHECKED_LEN + 1] = { 0 };

	add_checksum(checked, key);
	for (unsigned i = 0; i < KEY_CHARACTERS; i++) {
		unsigned bit = 5 * i, pair = (unsigned)checked[bit / 8] << 8 | checked[bit / 8 + 1];

		if (i && i % GROUP == 0)
			*text++ = '-';
		*text++ = alphabet[pair >> (11 - bit % 8) & 31];
	}
	*text = 0;
	prim_wipe(checked, sizeof checked);
}

/* Returns the value of a character, or -1. */
static int decode_character(unsigned char c)
{
	int upper = toupper(c);
	const char *found = strchr(alphabet, upper == 'O'		  ? '0' :
					     upper == 'I' || upper == 'L' ? '1' :
									    upper);

	return found ? (int)(found - alphabet) : -1;
}

bool recovery_key_parse(uint8_t key[RECOVERY_KEY_LEN], const char *text)
{
	uint8_t given[CHECKED_LEN + 1] = { 0 }, expected[CHECKED_LEN];
	unsigned n = 0;
	bool valid;

	for (; *text; text++) {
		int value = decode_character((unsigned char)*text);
		unsigned bit = 5 * n, pair = (unsigned)value << (11 - bit % 8);

		if (*text == '-' || isspace((unsigned char)*text))
			continue;
		if (value < 0 || n++ == KEY_CHARACTERS)
			break;
		given[bit / 8] |= (uint8_t)(pair >> 8);
		given[bit / 8 + 1] |= (uint8_t)pair;
	}
	add_checksum(expected, given);
	valid = !*text && n == KEY_CHARACTERS && prim_equal(given, expected, CHECKED_LEN);
	if (valid)
		memcpy(key, given, RECOVERY_KEY_LEN);
	prim_wipe(given, sizeof given);
	prim_wipe(expected, sizeof expected);
	return valid;
}

void backup_derive_keys(struct backup_keys *k, const uint8_t recovery_key[RECOVERY_KEY_LEN])
{
	prim_derive((uint8_t *)k, sizeof *k, recovery_key, RECOVERY_KEY_LEN, "quipu/1 backup");
}

/* ---- Chunks ------------------------------------------------------------------------------ */

static void mac_of(uint8_t mac[PRIM_MAC], const uint8_t key[PRIM_KEY], struct bytes data)
{
	prim_mac(mac, key, &(struct hash_part){ data.data, data.len }, 1);
}

bool backup_ends_chunk(const struct backup_keys *k, struct bytes record, size_t size)
{
	uint8_t mac[PRIM_MAC];

	mac_of(mac, k->boundary, record);
	return size >= BACKUP_CHUNK_MAX || get_be32(mac) % BACKUP_CHUNK_MEAN < record.len;
}

void backup_name_chunk(uint8_t name[PRIM_MAC], const struct backup_keys *k, struct bytes records)
{
	mac_of(name, k->name, records);
}

int backup_encrypt_chunk(const struct backup_keys *k, uint64_t account, struct bytes records,
			 struct rand *r, struct buf *out)
{
	struct archive_writer *w = archive_begin(2 * records.len + 1024);
	struct cursor c = cursor_of(records.data, records.len);
	struct archive_record record;
	struct buf block = BUF_INIT;
	bool fits = true;

	while (archive_next(&c, &record))
		fits &= archive_add(w, record.kind, record.data);
	archive_finish(w, &block);
	fits &= block.len <= BLOB_MAX;
	if (fits)
		blob_encrypt(k->chunk, account, block.data, block.len, r, out);
	prim_wipe_buf(&block);
	return fits ? 0 : ERR_TOO_LARGE;
}

bool backup_decrypt_chunk(const struct backup_keys *k, uint64_t account,
			  const uint8_t name[PRIM_MAC], struct bytes chunk, struct buf *records)
{
	struct buf block = BUF_INIT;
	uint8_t actual[PRIM_MAC];
	bool valid = !blob_decrypt(k->chunk, account, chunk.data, chunk.len, &block) &&
		     !archive_unpack(buf_bytes(&block), records);

	prim_wipe_buf(&block);
	if (valid)
		backup_name_chunk(actual, k, buf_bytes(records));
	return valid && prim_equal(actual, name, sizeof actual);
}

/* ---- The root ---------------------------------------------------------------------------- */

void backup_encrypt_root(const struct backup_keys *k, uint64_t account,
			 const struct backup_root *root, struct rand *r, struct buf *out)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, BACKUP_ROOT_MAX);
	cbor_put_head(&b, CBOR_MAP, 7);
	fields_put_uint(&b, 1, root->sequence);
	fields_put_uint(&b, 2, root->time_ms);
	fields_put_uint(&b, 3, root->messages);
	fields_put_bytes(&b, 4, &root->manifest, sizeof root->manifest);
	fields_put_bytes(&b, 5, root->aik_seed, sizeof root->aik_seed);
	fields_put_uint(&b, 6, root->list_epoch);
	fields_put_bytes(&b, 7, root->key_log, root->key_log_len);
	buf_put(out, k->id, sizeof k->id);
	blob_encrypt(k->root, account, b.data, b.len, r, out);
	prim_wipe_buf(&b);
}

static bool decode_root(struct backup_root *root, struct bytes encoded)
{
	struct cursor c = cursor_of(encoded.data, encoded.len);
	struct fields f = fields_begin(&c);
	struct bytes key_log;

	fields_require(&f, 1);
	root->sequence = fields_uint(&f, INT64_MAX);
	fields_require(&f, 2);
	root->time_ms = fields_uint(&f, CLOCK_UNIX_MAX_MS);
	fields_require(&f, 3);
	root->messages = fields_uint(&f, UINT32_MAX);
	fields_require(&f, 4);
	fields_exact(&f, &root->manifest, sizeof root->manifest);
	fields_require(&f, 5);
	fields_exact(&f, root->aik_seed, sizeof root->aik_seed);
	fields_require(&f, 6);
	root->list_epoch = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 7);
	key_log = fields_bytes(&f, sizeof root->key_log);
	fields_skip_rest(&f, 7);
	if (!cursor_done(&c))
		return false;
	memcpy(root->key_log, key_log.data, key_log.len);
	root->key_log_len = key_log.len;
	return true;
}

int backup_decrypt_root(const struct backup_keys *k, uint64_t account, struct bytes encrypted,
			struct backup_root *root)
{
	struct buf b = BUF_INIT;
	bool valid;

	memset(root, 0, sizeof *root);
	if (encrypted.len < sizeof k->id)
		return ERR_CORRUPT;
	if (!prim_equal(encrypted.data, k->id, sizeof k->id))
		return ERR_PERM;
	valid = !blob_decrypt(k->root, account, encrypted.data + sizeof k->id,
			      encrypted.len - sizeof k->id, &b) &&
		decode_root(root, buf_bytes(&b));
	prim_wipe_buf(&b);
	return valid ? 0 : ERR_CORRUPT;
}
