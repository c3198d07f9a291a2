/* Evaluates the HTTP Range header (RFC 9110, section 14) of a media download. */
#ifndef QUIPU_MEDIA_TRANSFER_RANGE_H
#define QUIPU_MEDIA_TRANSFER_RANGE_H

#include <stdint.h>

enum range {
	/* Send the whole object. The header is absent or malformed, or has several ranges;
	 * section 14.2 allows a server to ignore it. */
	RANGE_ALL,
	RANGE_PART,	     /* send the non-empty range with status 206 */
	RANGE_UNSATISFIABLE, /* respond with status 416 */
};

/* Resolves the header value `s`, which may be NULL, for an object of `size` bytes. Sets *from
 * and *len to the bytes to send. */
enum range range_parse(const char *s, uint64_t size, uint64_t *from, uint64_t *len);

#endif
