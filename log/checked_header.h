/* The header and trailing checksum shared by the small metadata files, and by the headers and
 * footers of segments.
 *
 *   offset  size  field
 *        0     8  magic
 *        8     4  format version
 *       12     4  file size
 *    end-8     8  XXH3-64 of all preceding bytes */
#ifndef QUIPU_LOG_CHECKED_HEADER_H
#define QUIPU_LOG_CHECKED_HEADER_H

#include "base/bytes.h"
#include "base/err.h"

#define CHECKED_HEADER 16u

struct checked_format {
	const char *magic;	 /* Exactly 8 characters. */
	const char *description; /* The file type, for error messages. */
	uint32_t version;	 /* The only version that is read and written. */
};

/* Zeroes `size` bytes and writes the header. */
void checked_header_init(const struct checked_format *s, uint8_t *p, uint32_t size);

/* Writes the trailing checksum. Call it after filling in the contents. */
void checked_header_finish(uint8_t *p, uint32_t size);

/* Validates n bytes as a file of format `s` and the expected `size`. Returns 0, ERR_FORMAT,
 * ERR_CHECKSUM, or ERR_VERSION for another version, which the caller must not modify. */
int checked_header_verify(const struct checked_format *s, const uint8_t *p, size_t n, size_t size,
			  struct err *e);

/* Writes a file of `size` bytes, in which `body` follows the header. */
void checked_encode(const struct checked_format *s, uint8_t *p, uint32_t size, const void *body,
		    size_t body_len);

/* Calls checked_header_verify(), and copies the body if the file is valid. */
int checked_decode(const struct checked_format *s, struct bytes file, size_t size, void *body,
		   size_t body_len, struct err *e);

#endif
