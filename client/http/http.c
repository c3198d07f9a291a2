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

void answer_init(struct answer *a)
{
	memset(a, 0, sizeof *a);
}

void answer_release(struct answer *a)
{
	if (a->in.data)
		explicit_bzero(a->in.data, a->in.cap);
	buf_release(&a->in);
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

/* Decimal digits and blanks around them; false when it is no number. */
static bool number(const char *p, size_t n, uint64_t *v)
{
	size_t digits = 0;

	p = trim(p, &n);
	for (*v = 0; n && *p >= '0' && *p <= '9' && digits < 13; p++, n--, digits++)
		*v = *v * 10 + (uint64_t)(*p - '0');
	return digits && n == 0;
}

static bool named(const char *line, size_t n, const char *name)
{
	size_t len = strlen(name);

	return n > len && line[len] == ':' && strncasecmp(line, name, len) == 0;
}

static bool in_parts(const struct answer *a)
{
	return a->part && (a->status == 200 || a->status == 206);
}

static int header(struct answer *a, const char *p, size_t n, bool *has_length, struct err *e)
{
	if (named(p, n, "Transfer-Encoding"))
		return err_set(e, ERR_PROTOCOL, "an answer in chunks was not asked for");
	if (named(p, n, "Content-Length")) {
		uint64_t v;

		if (!number(p + 15, n - 15, &v) || (*has_length && v != a->length))
			return err_set(e, ERR_PROTOCOL, "malformed Content-Length");
		if (v > ANSWER_BODY_MAX && !a->bodyless && !in_parts(a))
			return err_set(e, ERR_PROTOCOL,
				       "an answer of %llu bytes is over "
				       "%u",
				       (unsigned long long)v, ANSWER_BODY_MAX);
		a->length = v;
		*has_length = true;
	} else if (named(p, n, "Retry-After") && !number(p + 12, n - 12, &a->retry_s)) {
		a->retry_s = 0; /* a date: our own patience will do */
	}
	return 0;
}

static int parse_head(struct answer *a, struct err *e)
{
	const char *p = (const char *)a->in.data, *end = p + a->head, *nl;
	bool has_length = false;
	uint64_t status;
	int rv = 0;

	if (a->head < 14 || memcmp(p, "HTTP/1.", 7) != 0 || p[8] != ' ' ||
	    !number(p + 9, 3, &status) || status < 200 || status > 599)
		return err_set(e, ERR_PROTOCOL, "not an HTTP/1.1 server");
	a->status = (unsigned)status;
	p = (const char *)memchr(p, '\n', a->head) + 1;
	while (!rv && p < end && (nl = memchr(p, '\n', (size_t)(end - p)))) {
		size_t n = (size_t)(nl - p);

		if (n && p[n - 1] == '\r')
			n--;
		if (n)
			rv = header(a, p, n, &has_length, e);
		p = nl + 1;
	}
	if (a->bodyless)
		a->length = 0;
	else if (!rv && !has_length && status != 204 && status != 304)
		return err_set(e, ERR_PROTOCOL, "an answer without a length");
	return rv;
}

const char *answer_field(const struct answer *a, const char *name, size_t *n)
{
	const char *p = (const char *)a->in.data, *end = p + a->head, *nl;

	for (; a->head && (nl = memchr(p, '\n', (size_t)(end - p))); p = nl + 1) {
		if (!named(p, (size_t)(nl - p), name))
			continue;
		p += strlen(name) + 1;
		*n = (size_t)(nl - p);
		return trim(p, n);
	}
	return NULL;
}

bool answer_number(const struct answer *a, const char *name, uint64_t *v)
{
	size_t n;
	const char *p = answer_field(a, name, &n);

	return p && number(p, n, v);
}

/* What of the body is here goes to who takes it in parts. */
static int hand_on(struct answer *a, struct err *e)
{
	uint64_t left = a->length - a->parted;
	size_t n = a->in.len - a->head;

	if (n > left)
		n = (size_t)left;
	a->in.len = a->head;
	a->parted += n;
	if (n && !a->part(a->arg, a, a->in.data + a->head, n))
		return err_set(e, ERR_CLOSED, "given up");
	return a->parted == a->length;
}

int answer_feed(struct answer *a, const void *p, size_t n, struct err *e)
{
	size_t from = a->in.len > 3 ? a->in.len - 3 : 0;
	const uint8_t *end;
	int rv;

	if (n > ANSWER_HEAD_MAX + ANSWER_BODY_MAX - a->in.len)
		return err_set(e, ERR_PROTOCOL, "the answer has no end");
	buf_put(&a->in, p, n);
	if (!a->head) {
		end = a->in.len ? memmem(a->in.data + from, a->in.len - from, "\r\n\r\n", 4) : NULL;
		if (!end)
			return a->in.len <= ANSWER_HEAD_MAX ? 0 :
							      err_set(e, ERR_PROTOCOL,
								      "HTTP answer's head "
								      "is over %u bytes",
								      ANSWER_HEAD_MAX);
		a->head = (size_t)(end - a->in.data) + 4;
		rv = parse_head(a, e);
		if (rv)
			return rv;
	}
	if (in_parts(a))
		return hand_on(a, e);
	return a->in.len - a->head >= a->length;
}
