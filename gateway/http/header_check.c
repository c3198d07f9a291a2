/* Validates HTTP request headers against a strict subset of RFC 9110 and RFC 9112. */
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

static int hex_digit_value(char c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	if (c >= 'a' && c <= 'f')
		return c - 'a' + 10;
	if (c >= 'A' && c <= 'F')
		return c - 'A' + 10;
	return -1;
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
			int hi = i + 2 < n ? hex_digit_value(p[i + 1]) : -1;
			int lo = i + 2 < n ? hex_digit_value(p[i + 2]) : -1;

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

/* ---- unparsed headers -------------------------------------------------------------------- */

/* Returns the offset after the empty line that ends the header, or 0 if there is none yet. */
static size_t find_header_end(const char *p, size_t offset, size_t n)
{
	const char *nl;

	while ((nl = memchr(p + offset, '\n', n - offset)) != NULL) {
		size_t line = (size_t)(nl - p) - offset;

		if (line == 0 || (line == 1 && p[offset] == '\r'))
			return (size_t)(nl - p) + 1;
		offset = (size_t)(nl - p) + 1;
	}
	return 0;
}

/* Extracts the next line without its CRLF. Returns false if the line ends in a bare LF. */
static bool next_line(const char **p, const char *end, const char **line, size_t *len)
{
	const char *nl = memchr(*p, '\n', (size_t)(end - *p));

	*line = *p;
	*len = (size_t)(nl - *p);
	*p = nl + 1;
	if (*len == 0 || nl[-1] != '\r')
		return false;
	--*len;
	return true;
}

/* Copies a method or version. Returns false if it is empty, too long or contains a NUL. */
static bool copy_word(char out[24], const char *p, size_t n)
{
	if (n == 0 || n >= 24 || memchr(p, 0, n))
		return false;
	memcpy(out, p, n);
	out[n] = 0;
	return true;
}

static const char *check_request_line(struct header_check *h, const char *p, size_t n,
				      unsigned *status)
{
	const char *first = memchr(p, ' ', n), *second = NULL;
	char method[24], version[24];
	size_t target_len;

	if (first)
		second = memchr(first + 1, ' ', n - (size_t)(first + 1 - p));
	if (!second)
		return "the request line is malformed";
	target_len = (size_t)(second - first) - 1;
	if (!copy_word(method, p, (size_t)(first - p)))
		return "the request method is invalid";
	if (!copy_word(version, second + 1, n - (size_t)(second + 1 - p)))
		return "the HTTP version is not recognized";
	if (strlen(version) == 8 && strncmp(version, "HTTP/", 5) == 0 && version[5] >= '2' &&
	    version[5] <= '9' && version[6] == '.') {
		*status = 505;
		return "only HTTP/1.0 and HTTP/1.1 are supported";
	}
	header_check_begin(h, method, version, first + 1, target_len);
	return h->error;
}

static const char *check_field_line(struct header_check *h, const char *p, size_t n)
{
	const char *colon = memchr(p, ':', n), *end = p + n, *value;

	if (p[0] == ' ' || p[0] == '\t')
		return "folded header lines are not allowed";
	if (!colon)
		return "a header line has no colon";
	value = colon + 1;
	while (value < end && (*value == ' ' || *value == '\t'))
		value++;
	while (end > value && (end[-1] == ' ' || end[-1] == '\t'))
		end--;
	header_check_field(h, p, (size_t)(colon - p), value, (size_t)(end - value));
	return h->error;
}

static const char *check_lines(const char *p, const char *end, unsigned *status)
{
	static const char bare_line_feed[] =
		"a header line ends in a line feed without a carriage return";
	struct header_check h = { 0 };
	const char *line, *reason;
	size_t n;

	if (!next_line(&p, end, &line, &n))
		return bare_line_feed;
	reason = check_request_line(&h, line, n, status);
	while (!reason) {
		if (!next_line(&p, end, &line, &n))
			return bare_line_feed;
		if (n == 0)
			return header_check_end(&h);
		reason = check_field_line(&h, line, n);
	}
	return reason;
}

enum header_result header_check_raw(const char *p, size_t n, unsigned *status, const char **reason)
{
	/* Ignore one leading empty line (RFC 9112 section 2.2). */
	size_t start = n >= 2 && p[0] == '\r' && p[1] == '\n' ? 2 : 0, end;

	end = find_header_end(p, start, n < HTTP_HEADER_MAX ? n : HTTP_HEADER_MAX);
	*status = 400;
	if (!end) {
		if (n < HTTP_HEADER_MAX)
			return HEADER_INCOMPLETE;
		*status = 431;
		*reason = "the request header is too long";
		return HEADER_INVALID;
	}
	*reason = check_lines(p + start, p + end, status);
	return *reason ? HEADER_INVALID : HEADER_VALID;
}
