/* Encrypts and decrypts the files of a cluster backup in chunks. cipher.h has the format. */
#include "base/assert.h"
#include "base/crypto/secret.h"
#include "tools/backup/cipher.h"

#include <inttypes.h>
#include <string.h>

#define MAGIC "QUIPUBE1" /* also the context of the key derivation */
#define MAGIC_LEN 8
#define KEY_ID_LEN 16
#define HEADER_LEN (MAGIC_LEN + KEY_ID_LEN + crypto_secretstream_xchacha20poly1305_HEADERBYTES)
#define OVERHEAD crypto_secretstream_xchacha20poly1305_ABYTES /* per chunk */
#define TAG_MESSAGE crypto_secretstream_xchacha20poly1305_TAG_MESSAGE
#define TAG_FINAL crypto_secretstream_xchacha20poly1305_TAG_FINAL

void backup_key_derive(struct backup_key *key, const uint8_t secret[32])
{
	AN(sodium_init() >= 0);
	AZ(crypto_kdf_derive_from_key(key->id, sizeof key->id, 1, MAGIC, secret));
	AZ(crypto_kdf_derive_from_key(key->stream, sizeof key->stream, 2, MAGIC, secret));
}

bool backup_is_encrypted(const void *p, size_t n)
{
	return n >= MAGIC_LEN && !memcmp(p, MAGIC, MAGIC_LEN);
}

uint64_t backup_encrypted_size(uint64_t bytes)
{
	return HEADER_LEN + bytes + (bytes / BACKUP_CHUNK + 1) * OVERHEAD;
}

void backup_cipher_release(struct backup_cipher *c)
{
	secret_release(&c->pending);
	sodium_memzero(&c->state, sizeof c->state);
}

static void encrypt_chunk(struct backup_cipher *c, const uint8_t *p, size_t n, uint8_t tag,
			  struct buf *out)
{
	AZ(crypto_secretstream_xchacha20poly1305_push(&c->state, buf_extend(out, n + OVERHEAD),
						      NULL, p, n, (const uint8_t *)c->path,
						      strlen(c->path), tag));
}

void backup_encrypt(struct backup_cipher *c, const void *p, size_t n, bool last, struct buf *out)
{
	size_t at = 0;

	if (!c->started) {
		uint8_t *header = buf_extend(out, HEADER_LEN);

		memcpy(header, MAGIC, MAGIC_LEN);
		memcpy(header + MAGIC_LEN, c->key->id, KEY_ID_LEN);
		AZ(crypto_secretstream_xchacha20poly1305_init_push(
			&c->state, header + MAGIC_LEN + KEY_ID_LEN, c->key->stream));
		buf_reserve(&c->pending, BACKUP_CHUNK);
		c->started = true;
	}
	buf_put(&c->pending, p, n);
	for (; c->pending.len - at >= BACKUP_CHUNK; at += BACKUP_CHUNK)
		encrypt_chunk(c, c->pending.data + at, BACKUP_CHUNK, TAG_MESSAGE, out);
	buf_consume(&c->pending, at);
	if (last)
		encrypt_chunk(c, c->pending.data, c->pending.len, TAG_FINAL, out);
}

static int read_header(struct backup_cipher *c, struct err *e)
{
	const uint8_t *header = c->pending.data;

	if (!backup_is_encrypted(header, c->pending.len))
		return err_set(e, ERR_FORMAT, "the file is not encrypted, but a key was given");
	if (c->pending.len < HEADER_LEN)
		return err_set(e, ERR_CORRUPT, "the file is truncated");
	if (memcmp(header + MAGIC_LEN, c->key->id, KEY_ID_LEN))
		return err_set(e, ERR_PERM, "the file was encrypted with a different key");
	AZ(crypto_secretstream_xchacha20poly1305_init_pull(
		&c->state, header + MAGIC_LEN + KEY_ID_LEN, c->key->stream));
	buf_consume(&c->pending, HEADER_LEN);
	c->started = true;
	return 0;
}

static int decrypt_chunk(struct backup_cipher *c, const uint8_t *p, size_t n, uint8_t expected_tag,
			 struct buf *out, struct err *e)
{
	uint8_t tag;

	if (n < OVERHEAD)
		return err_set(e, ERR_CORRUPT, "the file is truncated");
	if (crypto_secretstream_xchacha20poly1305_pull(&c->state, buf_reserve(out, n), NULL, &tag,
						       p, n, (const uint8_t *)c->path,
						       strlen(c->path)) ||
	    tag != expected_tag)
		return err_set(e, ERR_CORRUPT,
			       "authentication failed at byte %" PRIu64
			       ": the file was modified, truncated or replaced with another",
			       HEADER_LEN + c->chunks * (BACKUP_CHUNK + OVERHEAD));
	out->len += n - OVERHEAD;
	c->chunks++;
	return 0;
}

int backup_decrypt(struct backup_cipher *c, const void *p, size_t n, bool last, struct buf *out,
		   struct err *e)
{
	const size_t full = BACKUP_CHUNK + OVERHEAD;
	size_t at = 0;
	int rv = 0;

	buf_put(&c->pending, p, n);
	if (!c->started && (last || c->pending.len >= HEADER_LEN))
		rv = read_header(c, e);
	for (; !rv && c->pending.len - at >= full; at += full)
		rv = decrypt_chunk(c, c->pending.data + at, full, TAG_MESSAGE, out, e);
	buf_consume(&c->pending, at);
	if (!rv && last)
		rv = decrypt_chunk(c, c->pending.data, c->pending.len, TAG_FINAL, out, e);
	return rv;
}
