/* Fields of the resumable upload protocol, tus 1.0.0 (tus.io/protocols/resumable-upload).
 * What is malformed is refused, never guessed at. */
#ifndef QUIPU_MEDIA_TUS_H
#define QUIPU_MEDIA_TUS_H

#include "base/crypto/hash.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define TUS_VERSION "1.0.0"
#define TUS_EXTENSIONS "creation,creation-with-upload,checksum,expiration,termination"
#define TUS_CHECKSUMS "sha256,sha1"
#define TUS_KEYS_MAX 16

/* Digits alone, at most `max`. */
bool tus_number(const char *s, uint64_t max, uint64_t *v);

/* Upload-Metadata: "key base64,key base64,key": no key twice, none empty.  `digest` is
 * that of the key "digest": 32 bytes of SHA-256, or 64 hex digits as libraries send who
 * know texts only.  false: malformed; *has: it was there. */
bool tus_metadata(const char *s, uint8_t digest[SHA256_LEN], bool *has);

/* Upload-Checksum: "sha256 base64". */
struct tus_checksum {
	enum digest_kind kind;
	uint8_t sum[DIGEST_LEN];
	size_t n;
};
bool tus_checksum(const char *s, struct tus_checksum *c);

/* As Upload-Expires has it (RFC 9110 5.6.7). */
void tus_date(char out[32], uint64_t unix_ms);

#endif
