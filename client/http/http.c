/* Encodes HTTP/1.1 requests and incrementally parses responses (RFC 9112). */
#include "client/http/http.h"
#include "base/proto/signed_request.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

void client_request_encode(struct buf *out, const struct client_request *r, const char *authority)
{
	buf_printf(out, "%s %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n%s", r->method, r->path,
		   authority, r->headers ? r->headers : "Accept: application/json\r\n");
	if (r->token)
		buf_printf(out, "Authorization: Bearer %s\r\n", r->token);
	if (r->signature)
		buf_printf(out, SIGNATURE_HEADER ": %s\r\n", r->signature);
	if (r->idempotency_key)
		buf_printf(out, "Idempotency-Key: %s\r\n", r->idempotency_key);
	if (r->body && !r->headers)
		buf_puts(out, "Content-Type: application/json\r\n");
	if (r->body || r->body_len)
		buf_printf(out, "Content-Length: %zu\r\n", r->body_len);
	buf_puts(out, "\r\n");
	if (r->body)
		buf_put(out, r->body, r->body_len);
}

void client_response_init(struct client_response *response)
{
	memset(response, 0, sizeof *response);
}

void client_response_release(struct client_response *response)
{
	if (response->in.data)
		explicit_bzero(response->in.data, response->in.cap);
	buf_release(&response->in);
}

static const char *trim(const char *p, size_t *n)
{
	while (*n && (*p == ' ' || *p == '\t')) {
		p++;
		(*n)--;
	}
	while (*n && (p[*n - 1] == ' ' || p[*n - 1] == '\t' || p[*n - 1] == '\r'))
		(*n)--;
	return p;
}

/* Parses a decimal number with optional surrounding whitespace. */
static bool parse_number(const char *p, size_t n, uint64_t *v)
{
	size_t digits = 0;

	p = trim(p, &n);
	for (*v = 0; n && *p >= '0' && *p <= '9' && digits < 13; p++, n--, digits++)
		*v = *v * 10 + (uint64_t)(*p - '0');
	return digits && n == 0;
}

static bool has_header_name(const char *line, size_t n, const char *name)
{
	size_t len = strlen(name);

	return n > len && line[len] == ':' && strncasecmp(line, name, len) == 0;
}

static bool is_streamed(const struct client_response *response)
{
	return response->on_body && (response->status == 200 || response->status == 206);
}

static int parse_header_line(struct client_response *response, const char *p, size_t n,
			     bool *has_length, struct err *e)
{
	if (has_header_name(p, n, "Transfer-Encoding"))
		return err_set(e, ERR_PROTOCOL,
			       "cannot parse HTTP response: Transfer-Encoding is not supported");
	if (has_header_name(p, n, "Content-Length")) {
		uint64_t v;

		if (!parse_number(p + 15, n - 15, &v) || (*has_length && v != response->length))
			return err_set(e, ERR_PROTOCOL,
				       "cannot parse HTTP response: malformed Content-Length");
		if (v > CLIENT_RESPONSE_BODY_MAX && !response->bodyless && !is_streamed(response))
			return err_set(e, ERR_PROTOCOL,
				       "cannot read HTTP response: the body is %llu bytes, the "
				       "limit is %u",
				       (unsigned long long)v, CLIENT_RESPONSE_BODY_MAX);
		response->length = v;
		*has_length = true;
	} else if (has_header_name(p, n, "Retry-After") &&
		   !parse_number(p + 12, n - 12, &response->retry_s)) {
		response->retry_s = 0; /* ignore the date form; the caller's backoff applies */
	}
	return 0;
}

static int parse_header(struct client_response *response, struct err *e)
{
	const char *p = (const char *)response->in.data, *end = p + response->header_len, *nl;
	bool has_length = false;
	uint64_t status;
	int rv = 0;

	if (response->header_len < 14 || memcmp(p, "HTTP/1.", 7) != 0 || p[8] != ' ' ||
	    !parse_number(p + 9, 3, &status) || status < 200 || status > 599)
		return err_set(e, ERR_PROTOCOL, "cannot parse HTTP response: invalid status line");
	response->status = (unsigned)status;
	p = (const char *)memchr(p, '\n', response->header_len) + 1;
	while (!rv && p < end && (nl = memchr(p, '\n', (size_t)(end - p)))) {
		size_t n = (size_t)(nl - p);

		if (n && p[n - 1] == '\r')
			n--;
		if (n)
			rv = parse_header_line(response, p, n, &has_length, e);
		p = nl + 1;
	}
	if (response->bodyless)
		response->length = 0;
	else if (!rv && !has_length && status != 204 && status != 304)
		return err_set(e, ERR_PROTOCOL,
			       "cannot parse HTTP response: Content-Length is missing");
	return rv;
}

const char *client_response_header(const struct client_response *response, const char *name,
				   size_t *n)
{
	const char *p = (const char *)response->in.data, *end = p + response->header_len, *nl;

	for (; response->header_len && (nl = memchr(p, '\n', (size_t)(end - p))); p = nl + 1) {
		if (!has_header_name(p, (size_t)(nl - p), name))
			continue;
		p += strlen(name) + 1;
		*n = (size_t)(nl - p);
		return trim(p, n);
	}
	return NULL;
}

bool client_response_header_u64(const struct client_response *response, const char *name,
				uint64_t *v)
{
	size_t n;
	const char *p = client_response_header(response, name, &n);

	return p && parse_number(p, n, v);
}

/* Passes the buffered part of the body to the streaming callback. */
static int stream_body(struct client_response *response, struct err *e)
{
	uint64_t left = response->length - response->streamed;
	size_t n = response->in.len - response->header_len;

	if (n > left)
		n = (size_t)left;
	response->in.len = response->header_len;
	response->streamed += n;
	if (n && !response->on_body(response->arg, response,
				    response->in.data + response->header_len, n))
		return err_set(e, ERR_CLOSED, "the transfer was canceled");
	return response->streamed == response->length;
}

int client_response_feed(struct client_response *response, const void *p, size_t n, struct err *e)
{
	size_t from = response->in.len > 3 ? response->in.len - 3 : 0;
	const uint8_t *end;
	int rv;

	if (n > CLIENT_RESPONSE_HEADER_MAX + CLIENT_RESPONSE_BODY_MAX - response->in.len)
		return err_set(e, ERR_PROTOCOL,
			       "cannot read HTTP response: the size limit is exceeded");
	buf_put(&response->in, p, n);
	if (!response->header_len) {
		end = response->in.len ? memmem(response->in.data + from, response->in.len - from,
						"\r\n\r\n", 4) :
					 NULL;
		if (!end)
			return response->in.len <= CLIENT_RESPONSE_HEADER_MAX ?
				       0 :
				       err_set(e, ERR_PROTOCOL,
					       "cannot read HTTP response: "
					       "the header exceeds %u bytes",
					       CLIENT_RESPONSE_HEADER_MAX);
		response->header_len = (size_t)(end - response->in.data) + 4;
		rv = parse_header(response, e);
		if (rv)
			return rv;
	}
	if (is_streamed(response))
		return stream_body(response, e);
	return response->in.len - response->header_len >= response->length;
}
