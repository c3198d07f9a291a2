/* Strict validation of HTTP request headers. Even at its strictest setting, libmicrohttpd
 * accepts duplicate Host and Content-Length fields and other constructs that enable request
 * smuggling.
 *
 * Call header_check_begin(), header_check_field() for each field, and header_check_end(). */
#ifndef QUIPU_GATEWAY_HTTP_HEADER_CHECK_H
#define QUIPU_GATEWAY_HTTP_HEADER_CHECK_H

#include <stddef.h>

#define HTTP_FIELDS_MAX 64
#define HTTP_TARGET_MAX 2048
#define HTTP_LENGTH_DIGITS_MAX 15
#define HTTP_HEADER_MAX 8192 /* bytes, including the request line */

struct header_check {
	const char *error;
	unsigned fields;
	bool http_1_0;
	unsigned seen; /* bit set of the unique fields seen so far */
};

/* Checks the request line. `target` is the request target before percent-decoding. */
void header_check_begin(struct header_check *h, const char *method, const char *version,
			const char *target, size_t target_len);

/* Checks the next field. Does nothing after an error. */
void header_check_field(struct header_check *h, const char *name, size_t name_len,
			const char *value, size_t value_len);

/* Returns NULL if the header is valid, or a static description of the first error. After an
 * error, the caller responds with 400 and closes the connection. */
const char *header_check_end(const struct header_check *h);

#endif
