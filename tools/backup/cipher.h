/* Authenticated encryption of the files of a cluster backup (docs/reference/disk-format.md), with
 * libsodium's crypto_secretstream_xchacha20poly1305.
 *
 *   file   "QUIPUBE1" | key ID (16) | stream header (24) | full chunk... | final chunk
 *
 * A full chunk has BACKUP_CHUNK bytes of plaintext. The final chunk has fewer, possibly none, and
 * the tag FINAL, which makes truncation evident. The file's path within the backup is the
 * associated data of every chunk, so a file cannot stand in for another. */
#ifndef QUIPU_TOOLS_BACKUP_CIPHER_H
#define QUIPU_TOOLS_BACKUP_CIPHER_H

#include "base/buf.h"
#include "base/err.h"

#include <sodium.h>

#define BACKUP_CHUNK (64u << 10)

struct backup_key {
	uint8_t id[16]; /* public; distinguishes a wrong key from a corrupt file */
	uint8_t stream[32];
};

/* Derives the key from the 32 bytes of a key file. */
void backup_key_derive(struct backup_key *key, const uint8_t secret[32]);

/* Returns true if the first n bytes of a file start with the magic string. */
bool backup_is_encrypted(const void *p, size_t n);

/* Returns the size of the encrypted file for `bytes` of plaintext. */
uint64_t backup_encrypted_size(uint64_t bytes);

/* Encrypts or decrypts one file. The caller sets `key` and `path`, which are borrowed, zeroes the
 * rest, and finally calls backup_cipher_release(). */
struct backup_cipher {
	const struct backup_key *key;
	const char *path;
	bool started;	    /* the header has been written or read */
	uint64_t chunks;    /* number of chunks that were decrypted */
	struct buf pending; /* input that does not fill a chunk yet */
	crypto_secretstream_xchacha20poly1305_state state;
};
void backup_cipher_release(struct backup_cipher *c);

/* Consumes the next n bytes of plaintext, and appends the ciphertext that is complete to `out`.
 * `last` ends the file. */
void backup_encrypt(struct backup_cipher *c, const void *p, size_t n, bool last, struct buf *out);

/* The inverse of backup_encrypt(). Appends only authenticated plaintext, but the file is known to
 * be complete only when the call with `last` succeeds. Returns 0, ERR_FORMAT if the file is not
 * encrypted, ERR_PERM if it was encrypted with another key, or ERR_CORRUPT. */
int backup_decrypt(struct backup_cipher *c, const void *p, size_t n, bool last, struct buf *out,
		   struct err *e);

#endif
