/* XXH3-64 (accidents) and SHA-256 (tampering, FIPS 180-4). */
#ifndef QUIPU_BASE_CRYPTO_HASH_H
#define QUIPU_BASE_CRYPTO_HASH_H

#include <stddef.h>
#include <stdint.h>

#define SHA256_LEN 32

uint64_t xxh3(const void *p, size_t n);
/* XXH3-64 of the concatenation of n parts, without copying. */
struct hash_part {
	const void *p;
	size_t n;
};
uint64_t xxh3_parts(const struct hash_part *parts, size_t n);
/* SHA-256 of the concatenation.  Not for signal handlers; one reused context
 * per thread. */
void sha256_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA256_LEN]);
void sha256(const void *p, size_t n, uint8_t out[SHA256_LEN]);
/* HMAC-SHA-256 (RFC 2104) with a key of any length over the concatenation of 1 to
 * HMAC_PARTS_MAX parts. */
#define HMAC_PARTS_MAX 4
void hmac_sha256(uint8_t out[SHA256_LEN], const void *key, size_t key_len,
		 const struct hash_part *parts, size_t n);
/* SHA-1, for RFC 6455's handshake and the checksums of tus: nothing rests on its strength. */
#define SHA1_LEN 20
void sha1_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA1_LEN]);

/* The same of what comes in pieces; MD5 is for others that have nothing better.
 * digest_end() gives DIGEST_LEN bytes, of shorter ones the first, and frees; digest_free()
 * frees without an answer (NULL: nothing). */
#define DIGEST_LEN 32
#define MD5_LEN 16
enum digest_kind { DIGEST_SHA256, DIGEST_SHA1, DIGEST_MD5 };
struct digest;
struct digest *digest_new(enum digest_kind kind);
void digest_put(struct digest *d, const void *p, size_t n);
void digest_end(struct digest *d, uint8_t out[DIGEST_LEN]);
void digest_free(struct digest *d);

#endif
