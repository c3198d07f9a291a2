/* Encodes HTTP/1.1 requests and incrementally parses responses (RFC 9112). */
#include "client/http/http.h"
#include "base/proto/signed_request.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

void request_put(struct buf *out, const struct request *r, const char *authority)
{
	buf_printf(out, "%s %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n%s", r->method, r->path,
		   authority, r->fields ? r->fields : "Accept: application/json\r\n");
	if (r->token)
		buf_printf(out, "Authorization: Bearer %s\r\n", r->token);
	if (r->signature)
		buf_printf(out, SIGNATURE_HEADER ": %s\r\n", r->signature);
	if (r->idempotency_key)
		buf_printf(out, "Idempotency-Key: %s\r\n", r->idempotency_key);
	if (r->body && !r->fields)
		buf_puts(out, "Content-Type: application/json\r\n");
	if (r->body || r->body_len)
		buf_printf(out, "Content-Length: %zu\r\n", r->body_len);
	buf_puts(out, "\r\n");
	if (r->body)
		buf_put(out, r->body, r->body_len);
}

void answer_init(struct answer *response)
{
	memset(response, 0, sizeof *response);
}

void answer_release(struct answer *response)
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

static bool is_streamed(const struct answer *response)
{
	return response->part && (response->status == 200 || response->status == 206);
}

static int parse_header_line(struct answer *response, const char *p, size_t n, bool *has_length,
			     struct err *e)
{
	if (has_header_name(p, n, "Transfer-Encoding"))
		return err_set(e, ERR_PROTOCOL,
			       "cannot parse HTTP response: Transfer-Encoding is not supported");
	if (has_header_name(p, n, "Content-Length")) {
		uint64_t v;

		if (!parse_number(p + 15, n - 15, &v) || (*has_length && v != response->length))
			return err_set(e, ERR_PROTOCOL,
				       "cannot parse HTTP response: malformed Content-Length");
		if (v > ANSWER_BODY_MAX && !response->bodyless && !is_streamed(response))
			return err_set(e, ERR_PROTOCOL,
				       "cannot read HTTP response: the body is %llu bytes, the "
				       "limit is %u",
				       (unsigned long long)v, ANSWER_BODY_MAX);
		response->length = v;
		*has_length = true;
	} else if (has_header_name(p, n, "Retry-After") &&
		   !parse_number(p + 12, n - 12, &response->retry_s)) {
		response->retry_s = 0; /* ignore the date form; the caller's backoff applies */
	}
	return 0;
}

static int parse_header(struct answer *response, struct err *e)
{
	const char *p = (const char *)response->in.data, *end = p + response->head, *nl;
	bool has_length = false;
	uint64_t status;
	int rv = 0;

	if (response->head < 14 || memcmp(p, "HTTP/1.", 7) != 0 || p[8] != ' ' ||
	    !parse_number(p + 9, 3, &status) || status < 200 || status > 599)
		return err_set(e, ERR_PROTOCOL, "cannot parse HTTP response: invalid status line");
	response->status = (unsigned)status;
	p = (const char *)memchr(p, '\n', response->head) + 1;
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

const char *answer_field(const struct answer *response, const char *name, size_t *n)
{
	const char *p = (const char *)response->in.data, *end = p + response->head, *nl;

	for (; response->head && (nl = memchr(p, '\n', (size_t)(end - p))); p = nl + 1) {
		if (!has_header_name(p, (size_t)(nl - p), name))
			continue;
		p += strlen(name) + 1;
		*n = (size_t)(nl - p);
		return trim(p, n);
	}
	return NULL;
}

bool answer_number(const struct answer *response, const char *name, uint64_t *v)
{
	size_t n;
	const char *p = answer_field(response, name, &n);

	return p && parse_number(p, n, v);
}

/* Passes the buffered part of the body to the streaming callback. */
static int stream_body(struct answer *response, struct err *e)
{
	uint64_t left = response->length - response->parted;
	size_t n = response->in.len - response->head;

	if (n > left)
		n = (size_t)left;
	response->in.len = response->head;
	response->parted += n;
	if (n && !response->part(response->arg, response, response->in.data + response->head, n))
		return err_set(e, ERR_CLOSED, "the transfer was cancelled");
	return response->parted == response->length;
}

int answer_feed(struct answer *response, const void *p, size_t n, struct err *e)
{
	size_t from = response->in.len > 3 ? response->in.len - 3 : 0;
	const uint8_t *end;
	int rv;

	if (n > ANSWER_HEAD_MAX + ANSWER_BODY_MAX - response->in.len)
		return err_set(e, ERR_PROTOCOL,
			       "cannot read HTTP response: the size limit is exceeded");
	buf_put(&response->in, p, n);
	if (!response->head) {
		end = response->in.len ? memmem(response->in.data + from, response->in.len - from,
						"\r\n\r\n", 4) :
					 NULL;
		if (!end)
			return response->in.len <= ANSWER_HEAD_MAX ?
				       0 :
				       err_set(e, ERR_PROTOCOL,
					       "cannot read HTTP response: "
					       "the header exceeds %u bytes",
					       ANSWER_HEAD_MAX);
		response->head = (size_t)(end - response->in.data) + 4;
		rv = parse_header(response, e);
		if (rv)
			return rv;
	}
	if (is_streamed(response))
		return stream_body(response, e);
	return response->in.len - response->head >= response->length;
}
