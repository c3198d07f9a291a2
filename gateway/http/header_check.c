/* Validates HTTP request headers against a strict subset of RFC 9110 and RFC 9112. */
#include "base/codec/hex.h"
#include "gateway/http/header_check.h"

#include <stdint.h>
#include <string.h>
#include <strings.h>

/* Token characters, as defined in RFC 9110 section 5.6.2. */
static bool is_tchar(char ch)
{
	unsigned char c = (unsigned char)ch;

	return (c >= '0' && c <= '9') || (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') ||
	       (c != 0 && strchr("!#$%&'*+-.^_`|~", c) != NULL);
}

static bool is_token(const char *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!is_tchar(p[i]))
			return false;
	return n > 0;
}

/* `dots` is the number of dots in a path segment, or UINT32_MAX if it has other characters. */
static bool is_dot_segment(uint32_t dots)
{
	return dots == 1 || dots == 2;
}

/* Accepts only the origin-form (RFC 9112 section 3.2.1). To prevent path traversal, it also
 * rejects dot segments and percent-encoded slashes, backslashes and control characters. */
static const char *check_target(const char *p, size_t n)
{
	bool query = false;
	uint32_t dots = 0;
	size_t i;

	if (n == 0 || p[0] != '/')
		return "the request target is not an absolute path";
	if (n > HTTP_TARGET_MAX)
		return "the request target is too long";
	for (i = 1; i < n; i++) {
		unsigned char c = (unsigned char)p[i];

		if (c <= 0x20 || c >= 0x7f || strchr("\"<>\\^`{|}#", c))
			return "the request target contains an illegal character";
		if (c == '%') {
			int hi = i + 2 < n ? hex_digit(p[i + 1]) : -1;
			int lo = i + 2 < n ? hex_digit(p[i + 2]) : -1;

			if (hi < 0 || lo < 0)
				return "the request target contains a malformed percent escape";
			c = (unsigned char)(hi << 4 | lo);
			if (c < 0x20 || c == 0x7f || c == '/' || c == '\\')
				return "the request target contains an escaped slash, backslash "
				       "or control character";
			i += 2;
		} else if (c == '?') {
			if (!query && is_dot_segment(dots))
				return "the request target contains a dot segment";
			query = true;
			continue;
		} else if (c == '/' && !query) {
			if (is_dot_segment(dots))
				return "the request target contains a dot segment";
			dots = 0;
			continue;
		}
		dots = c == '.' && dots < 3 ? dots + 1 : UINT32_MAX;
	}
	return !query && is_dot_segment(dots) ? "the request target contains a dot segment" : NULL;
}

void header_check_begin(struct header_check *h, const char *method, const char *version,
			const char *target, size_t target_len)
{
	memset(h, 0, sizeof *h);
	if (!is_token(method, strlen(method)) || strlen(method) > 16)
		h->error = "the request method is invalid";
	else if (strcmp(version, "HTTP/1.1") == 0)
		h->http_1_0 = false;
	else if (strcmp(version, "HTTP/1.0") == 0)
		h->http_1_0 = true;
	else
		h->error = "the HTTP version is not recognized";
	if (!h->error)
		h->error = check_target(target, target_len);
}

/* The header fields that may appear only once. */
enum unique_field {
	HOST,
	LENGTH,
	ENCODING,
	AUTH,
	ORIGIN,
	KEY,
	VERSION,
	PROTOCOL,
	UPGRADE,
	TYPE,
	EXPECT,
	UNIQUE_FIELDS
};
static const char *const unique_fields[UNIQUE_FIELDS] = {
	[HOST] = "host",
	[LENGTH] = "content-length",
	[ENCODING] = "transfer-encoding",
	[AUTH] = "authorization",
	[ORIGIN] = "origin",
	[KEY] = "sec-websocket-key",
	[VERSION] = "sec-websocket-version",
	[PROTOCOL] = "sec-websocket-protocol",
	[UPGRADE] = "upgrade",
	[TYPE] = "content-type",
	[EXPECT] = "expect",
};

static bool is_valid_host(const char *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!((p[i] >= '0' && p[i] <= '9') || ((p[i] | 32) >= 'a' && (p[i] | 32) <= 'z') ||
		      memchr(".-_:[]%~", p[i], 8)))
			return false;
	return n > 0 && n <= 262;
}

static const char *check_unique_field(enum unique_field s, const char *p, size_t n)
{
	size_t i;

	switch (s) {
	case HOST:
		return is_valid_host(p, n) ? NULL : "the Host header is malformed";
	case LENGTH:
		for (i = 0; i < n; i++)
			if (p[i] < '0' || p[i] > '9')
				return "the Content-Length header is malformed";
		return n > 0 && n <= HTTP_LENGTH_DIGITS_MAX ?
			       NULL :
			       "the Content-Length header is malformed";
	case ENCODING:
		return n == 7 && strncasecmp(p, "chunked", 7) == 0 ?
			       NULL :
			       "the Transfer-Encoding is not supported";
	default:
		return NULL;
	}
}

void header_check_field(struct header_check *h, const char *name, size_t name_len,
			const char *value, size_t value_len)
{
	size_t i;
	unsigned s;

	if (h->error)
		return;
	if (++h->fields > HTTP_FIELDS_MAX) {
		h->error = "the request has too many header fields";
		return;
	}
	if (!is_token(name, name_len)) {
		h->error = "a header field name is invalid";
		return;
	}
	for (i = 0; i < value_len; i++) {
		unsigned char c = (unsigned char)value[i];

		if ((c < 0x20 && c != '\t') || c == 0x7f) {
			h->error = "a header field contains a control character";
			return;
		}
	}
	for (s = 0; s < UNIQUE_FIELDS; s++) {
		if (strlen(unique_fields[s]) != name_len ||
		    strncasecmp(unique_fields[s], name, name_len) != 0)
			continue;
		if (h->seen & 1u << s) {
			h->error = "a header field that must be unique appears twice";
			return;
		}
		h->seen |= 1u << s;
		h->error = check_unique_field((enum unique_field)s, value, value_len);
		return;
	}
}

const char *header_check_end(const struct header_check *h)
{
	if (h->error)
		return h->error;
	if (!h->http_1_0 && !(h->seen & 1u << HOST))
		return "the Host header is missing";
	if (h->seen & 1u << ENCODING && h->seen & 1u << LENGTH)
		return "Content-Length and Transfer-Encoding must not be used together";
	if (h->seen & 1u << ENCODING && h->http_1_0)
		return "Transfer-Encoding is not allowed in HTTP/1.0";
	return NULL;
}
