/* Header values of the resumable upload protocol tus 1.0.0 (tus.io/protocols/resumable-upload).
 * The parsers are strict, and return false for a malformed value. */
#ifndef QUIPU_MEDIA_TRANSFER_TUS_H
#define QUIPU_MEDIA_TRANSFER_TUS_H

#include "base/crypto/hash.h"

#include <stddef.h>
#include <stdint.h>

#define TUS_VERSION "1.0.0"
#define TUS_EXTENSIONS "creation,creation-with-upload,checksum,expiration,termination"
#define TUS_CHECKSUMS "sha256,sha1"
#define TUS_KEYS_MAX 16 /* keys in Upload-Metadata */

/* Parses an unsigned decimal number of at most `max`. */
bool tus_parse_number(const char *s, uint64_t max, uint64_t *v);

/* Parses Upload-Metadata ("key base64,key base64,key"), whose keys must be unique and not
 * empty. If the key "digest" is present, sets *has_digest and `digest`. Its value is a SHA-256,
 * either raw or as 64 hex digits for client libraries that support only text. */
bool tus_parse_metadata(const char *s, uint8_t digest[SHA256_LEN], bool *has_digest);

/* The value of Upload-Checksum, such as "sha256 BASE64". */
struct tus_checksum {
	enum digest_kind kind;
	uint8_t sum[DIGEST_LEN];
	size_t n; /* bytes in `sum` */
};
bool tus_parse_checksum(const char *s, struct tus_checksum *c);

#endif
