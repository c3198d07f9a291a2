/* Strict validation of HTTP request headers. Even at its strictest setting, libmicrohttpd
 * accepts duplicate Host and Content-Length fields and other constructs that enable request
 * smuggling.
 *
 * For a parsed header, call header_check_begin(), header_check_field() for each field, and
 * header_check_end(). header_check_raw() validates unparsed bytes. */
#ifndef QUIPU_GATEWAY_HTTP_HEADER_CHECK_H
#define QUIPU_GATEWAY_HTTP_HEADER_CHECK_H

#include <stdbool.h>
#include <stddef.h>

#define HEAD_FIELDS_MAX 64
#define HEAD_TARGET_MAX 2048
#define HEAD_LENGTH_DIGITS_MAX 15
#define HEAD_MAX 8192 /* bytes, including the request line */

struct head {
	const char *why;
	unsigned fields;
	bool v10;
	unsigned seen; /* bit set of the unique fields seen so far */
};

/* Checks the request line. `target` is the request target before percent-decoding. */
void head_begin(struct head *h, const char *method, const char *version, const char *target,
		size_t target_len);

/* Checks the next field. Does nothing after an error. */
void head_field(struct head *h, const char *name, size_t name_len, const char *value,
		size_t value_len);

/* Returns NULL if the header is valid, or a static description of the first error. After an
 * error, the caller responds with 400 and closes the connection. */
const char *head_end(const struct head *h);

enum head_state {
	HEAD_PART, /* more bytes are needed */
	HEAD_GOOD,
	HEAD_BAD, /* *status and *reason describe the error response */
};

/* Validates the first n bytes of a connection. In addition to the checks above, it enforces the
 * grammar of RFC 9112 without obsolete line folding or bare line feeds. */
enum head_state head_look(const char *p, size_t n, unsigned *status, const char **reason);

#endif
