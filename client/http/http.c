/* Signs libquipu's REST requests, and collects their responses from the host's HTTP client. */
#include "base/codec/base64.h"
#include "base/decimal.h"
#include "base/proto/signed_request.h"
#include "client/e2ee/pairwise/identity.h"
#include "client/http/http.h"

#include <string.h>
#include <strings.h>

bool client_status_is_transient(unsigned status)
{
	return status == 0 || status == 401 || status == 408 || status == 425 || status == 429 ||
	       status >= 500;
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
	p = trim(p, &n);
	return n <= 13 && decimal_parse(p, n, UINT64_MAX, v);
}

static bool has_header_name(const char *line, size_t n, const char *name)
{
	size_t len = strlen(name);

	return n > len && line[len] == ':' && strncasecmp(line, name, len) == 0;
}

const char *client_response_header(const struct client_response *response, const char *name,
				   size_t *n)
{
	const char *p = (const char *)response->in.data, *end, *nl;

	if (!response->header_len)
		return NULL;
	for (end = p + response->header_len; (nl = memchr(p, '\n', (size_t)(end - p)));
	     p = nl + 1) {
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

static bool parse_status_line(struct client_response *response, const char *line, size_t n)
{
	const char *space = memchr(line, ' ', n);
	uint64_t status;

	if (!space || line + n - space < 4 || strncmp(line, "HTTP/", 5) != 0 ||
	    !parse_number(space + 1, 3, &status) || status < 100 || status > 599)
		return false;
	response->status = (unsigned)status;
	return true;
}

int client_response_add_header(struct client_response *response, const char *line, size_t n,
			       struct err *e)
{
	if (response->header_len || n == 0)
		return 0;
	if (n > CLIENT_RESPONSE_HEADER_MAX - response->in.len)
		return err_set(e, ERR_PROTOCOL,
			       "cannot read HTTP response: the header exceeds %u bytes",
			       CLIENT_RESPONSE_HEADER_MAX);
	if (!response->in.len && !parse_status_line(response, line, n))
		return err_set(e, ERR_PROTOCOL, "cannot parse HTTP response: invalid status line");
	buf_put(&response->in, line, n);
	if (*line != '\r' && *line != '\n')
		return 0;
	if (response->status < 200)
		buf_clear(&response->in);
	response->header_len = response->in.len;
	/* Ignore the date form; the caller's backoff applies. */
	if (!client_response_header_u64(response, "Retry-After", &response->retry_s))
		response->retry_s = 0;
	return 0;
}

int client_response_add_body(struct client_response *response, const void *p, size_t n,
			     struct err *e)
{
	if (!response->header_len)
		return err_set(e, ERR_PROTOCOL, "cannot parse HTTP response: incomplete header");
	if (response->on_body && (response->status == 200 || response->status == 206)) {
		response->length = response->streamed += n;
		if (n && !response->on_body(response->arg, response, p, n))
			return err_set(e, ERR_CLOSED, "the transfer was canceled");
		return 0;
	}
	if (n > CLIENT_RESPONSE_BODY_MAX - response->length)
		return err_set(e, ERR_PROTOCOL,
			       "cannot read HTTP response: the body exceeds the limit of %u bytes",
			       CLIENT_RESPONSE_BODY_MAX);
	buf_put(&response->in, p, n);
	response->length += n;
	return 0;
}

int client_response_parse(struct client_response *response, const char *header, const void *body,
			  size_t n, struct err *e)
{
	int rv = 0;

	for (const char *end; !rv && (end = strchr(header, '\n')); header = end + 1)
		rv = client_response_add_header(response, header, (size_t)(end + 1 - header), e);
	return rv ? rv : client_response_add_body(response, body, n, e);
}

bool client_request_sign(const struct client_request *r, const struct client_response *response,
			 struct buf *signature)
{
	struct buf raw = BUF_INIT;
	const char *text;
	bool valid;
	size_t n;

	if (!r->signer || response->status != 403)
		return false;
	text = client_response_header(response, CHALLENGE_HEADER, &n);
	valid = text && base64url_get(&raw, text, n) && raw.len == CHALLENGE_LEN;
	if (valid) {
		uint8_t *out = buf_extend(&raw, SIGN_LEN);
		/* A reverse proxy strips the prefix, so the gateway sees exactly r->path. */
		const struct signed_request request = {
			.account = r->signer->account,
			.device = r->signer->device,
			.challenge = raw.data,
			.method = r->method,
			.target = r->path,
			.body = r->body,
			.body_len = r->body_len,
		};

		signed_request_sign(out, &request, &r->signer->auth);
		buf_clear(signature);
		base64url_put(signature, raw.data, raw.len);
		buf_u8(signature, 0);
	}
	buf_release(&raw);
	return valid;
}
