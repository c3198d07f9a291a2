/* Hash functions. XXH3-64 is a checksum that detects accidental corruption; use SHA-256 (FIPS
 * 180-4) where an attacker may modify the data. The functions are thread-safe. */
#ifndef QUIPU_BASE_CRYPTO_HASH_H
#define QUIPU_BASE_CRYPTO_HASH_H

#include <stddef.h>
#include <stdint.h>

#define SHA256_LEN 32

uint64_t xxh3(const void *p, size_t n);

/* One piece of input. The *_parts() functions hash the concatenation of n pieces. */
struct hash_part {
	const void *p;
	size_t n;
};
uint64_t xxh3_parts(const struct hash_part *parts, size_t n);

/* These allocate no memory, and wipe their state, so they are suitable for secrets. */
void sha256_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA256_LEN]);
void sha256(const void *p, size_t n, uint8_t out[SHA256_LEN]);

/* Computes HMAC-SHA-256 (RFC 2104) over n pieces. The key may have any length, and `out` may
 * overlap it. */
void hmac_sha256(uint8_t out[SHA256_LEN], const void *key, size_t key_len,
		 const struct hash_part *parts, size_t n);

/* SHA-1 is required by the WebSocket handshake and tus checksums. Do not use it for security. */
#define SHA1_LEN 20
void sha1_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA1_LEN]);

/* Incremental hashing. digest_end() writes the hash to the start of `out` and frees the state.
 * digest_free() discards the state and accepts NULL. MD5 is only for external services that
 * require it. */
#define DIGEST_LEN 32
#define MD5_LEN 16
enum digest_kind { DIGEST_SHA256, DIGEST_SHA1, DIGEST_MD5 };
struct digest;
struct digest *digest_new(enum digest_kind kind);
void digest_put(struct digest *d, const void *p, size_t n);
void digest_end(struct digest *d, uint8_t out[DIGEST_LEN]);
void digest_free(struct digest *d);

#endif
