/* The client's WebSocket opening handshake (RFC 6455, 4.1), with a minimal parser for HTTP/1.1
 * response headers (RFC 9112). */
#include "base/codec/base64.h"
#include "base/decimal.h"
#include "base/proto/wsframe.h"
#include "client/delivery/upgrade.h"

#include <arpa/inet.h>
#include <string.h>
#include <strings.h>

void upgrade_init(struct delivery_upgrade *u)
{
	memset(u, 0, sizeof *u);
}

void upgrade_release(struct delivery_upgrade *u)
{
	buf_release(&u->header);
}

void upgrade_request(struct delivery_upgrade *u, const struct gateway_url *url,
		     const char *protocol, struct rand *rand, struct buf *out)
{
	struct buf key = BUF_INIT;
	uint8_t nonce[16];

	rand_fill(rand, nonce, sizeof nonce);
	base64_put(&key, nonce, sizeof nonce);
	memcpy(u->key, key.data, 24);
	u->key[24] = 0;
	buf_release(&key);
	buf_printf(out,
		   "GET %s" UPGRADE_PATH " HTTP/1.1\r\n"
		   "Host: %s\r\n"
		   "User-Agent: quipu\r\n"
		   "Upgrade: websocket\r\n"
		   "Connection: Upgrade\r\n"
		   "Sec-WebSocket-Key: %s\r\n"
		   "Sec-WebSocket-Version: 13\r\n"
		   "Sec-WebSocket-Protocol: %s\r\n"
		   "\r\n",
		   url->prefix, url->authority, u->key, protocol);
}

/* ---- response parsing -------------------------------------------------------------------- */

struct line {
	const char *p;
	size_t n;
};

static bool equals_nocase(struct line l, const char *word)
{
	return l.n == strlen(word) && strncasecmp(l.p, word, l.n) == 0;
}

static struct line trim(struct line l)
{
	while (l.n && (*l.p == ' ' || *l.p == '\t')) {
		l.p++;
		l.n--;
	}
	while (l.n && (l.p[l.n - 1] == ' ' || l.p[l.n - 1] == '\t'))
		l.n--;
	return l;
}

/* Returns true if the comma-separated list contains `word`. */
static bool list_contains(struct line l, const char *word)
{
	while (l.n) {
		const char *comma = memchr(l.p, ',', l.n);
		struct line item = { l.p, comma ? (size_t)(comma - l.p) : l.n };

		if (equals_nocase(trim(item), word))
			return true;
		if (!comma)
			break;
		l.n -= item.n + 1;
		l.p = comma + 1;
	}
	return false;
}

static bool next_line(const char **p, const char *end, struct line *l)
{
	const char *nl = memchr(*p, '\n', (size_t)(end - *p));

	if (!nl || nl == *p || nl[-1] != '\r')
		return false;
	l->p = *p;
	l->n = (size_t)(nl - 1 - *p);
	*p = nl + 1;
	return true;
}

static bool parse_number(struct line l, uint64_t max, uint64_t *v)
{
	return l.n <= 9 && decimal_parse(l.p, l.n, max, v);
}

/* Parses a line such as "HTTP/1.1 101 Switching Protocols". */
static bool parse_status_line(struct delivery_upgrade *u, struct line l)
{
	uint64_t status;

	if (l.n < 12 || memcmp(l.p, "HTTP/1.1 ", 9) != 0 || (l.n > 12 && l.p[12] != ' ') ||
	    !parse_number((struct line){ l.p + 9, 3 }, 599, &status) || status < 100)
		return false;
	u->status = (unsigned)status;
	return true;
}

/* Returns like upgrade_feed(), with 0 for an interim response (RFC 9110, 15.2). */
static int parse_header(struct delivery_upgrade *u, size_t size, const char *protocol,
			struct err *e)
{
	const char *p = (const char *)u->header.data + u->start;
	const char *end = (const char *)u->header.data + size;
	bool upgrade = false, connection = false, accept = false, proto = false;
	char expected[29];
	struct line l;

	if (!next_line(&p, end, &l) || !parse_status_line(u, l))
		return err_set(e, ERR_PROTOCOL, "upgrade failed: the response is not HTTP/1.1");
	if (u->status < 200 && u->status != 101)
		return 0;
	ws_accept(u->key, 24, expected);
	while (next_line(&p, end, &l) && l.n) {
		const char *colon = memchr(l.p, ':', l.n);
		struct line name, value;
		uint64_t s;

		if (!colon || colon == l.p)
			return err_set(e, ERR_PROTOCOL, "upgrade failed: malformed HTTP header");
		name = (struct line){ l.p, (size_t)(colon - l.p) };
		value = trim((struct line){ colon + 1, l.n - name.n - 1 });
		if (equals_nocase(name, "Upgrade"))
			upgrade = upgrade || list_contains(value, "websocket");
		else if (equals_nocase(name, "Connection"))
			connection = connection || list_contains(value, "upgrade");
		else if (equals_nocase(name, "Sec-WebSocket-Accept"))
			accept = value.n == 28 && memcmp(value.p, expected, 28) == 0;
		else if (equals_nocase(name, "Sec-WebSocket-Protocol"))
			proto = value.n == strlen(protocol) &&
				memcmp(value.p, protocol, value.n) == 0;
		else if (equals_nocase(name, "Sec-WebSocket-Extensions"))
			return err_set(e, ERR_PROTOCOL,
				       "upgrade failed: unrequested WebSocket extension");
		else if (equals_nocase(name, "Retry-After") && parse_number(value, 86400, &s))
			u->retry_s = s;
	}
	if (u->status != 101)
		return err_set(e, ERR_UNAVAILABLE, "upgrade failed: HTTP status %u", u->status);
	if (!upgrade || !connection || !accept || !proto)
		return err_set(e, ERR_PROTOCOL, "upgrade failed: bad or missing %s header",
			       !upgrade	   ? "Upgrade" :
			       !connection ? "Connection" :
			       !accept	   ? "Sec-WebSocket-Accept" :
					     "Sec-WebSocket-Protocol");
	return 1;
}

int upgrade_feed(struct delivery_upgrade *u, const void *p, size_t n, size_t *used,
		 const char *protocol, struct err *e)
{
	size_t buffered = u->header.len, room = UPGRADE_HEADER_MAX - buffered;
	size_t from = buffered > u->start + 3 ? buffered - 3 : u->start;
	const uint8_t *end;

	buf_put(&u->header, p, n < room ? n : room);
	while (from < u->header.len &&
	       (end = memmem(u->header.data + from, u->header.len - from, "\r\n\r\n", 4))) {
		size_t size = (size_t)(end - u->header.data) + 4;
		int rv = parse_header(u, size, protocol, e);

		if (rv) {
			*used = size - buffered;
			buf_release(&u->header);
			u->start = 0;
			return rv;
		}
		from = u->start = size;
	}
	if (u->header.len == UPGRADE_HEADER_MAX)
		return err_set(e, ERR_PROTOCOL,
			       "upgrade failed: the response header exceeds %u bytes",
			       UPGRADE_HEADER_MAX);
	return 0;
}

/* ---- gateway URLs ------------------------------------------------------------------------ */

static bool skip_prefix(const char **p, const char *prefix)
{
	size_t n = strlen(prefix);

	if (strncasecmp(*p, prefix, n) != 0)
		return false;
	*p += n;
	return true;
}

/* Accepts only the characters of host names and IP addresses, which are safe in a header. */
static bool host_is_valid(const char *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++) {
		unsigned char ch = (unsigned char)p[i];

		if (!((ch >= '0' && ch <= '9') || ((ch | 32) >= 'a' && (ch | 32) <= 'z') ||
		      ch == '-' || ch == '.' || ch == '_' || ch == ':'))
			return false;
	}
	return n > 0;
}

/* Accepts the characters of a path (RFC 3986, 3.3), and so no query or fragment. */
static bool parse_prefix(struct gateway_url *u, const char *path)
{
	size_t n = strspn(path, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
				"-._~%!$&'()*+,;=:@/");

	if (path[n] || n >= sizeof u->prefix)
		return false;
	while (n && path[n - 1] == '/')
		n--;
	memcpy(u->prefix, path, n);
	return true;
}

int gateway_url_parse(struct gateway_url *u, const char *text, struct err *e)
{
	const char *p = text, *host, *end, *port = NULL;
	uint64_t v;
	size_t n;

	memset(u, 0, sizeof *u);
	if (skip_prefix(&p, "wss://") || skip_prefix(&p, "https://"))
		u->tls = true;
	else if (!skip_prefix(&p, "ws://") && !skip_prefix(&p, "http://"))
		return err_set(e, ERR_CONFIG,
			       "invalid gateway URL \"%.200s\": expected ws://HOST:PORT or "
			       "wss://HOST:PORT",
			       text);
	end = p + strcspn(p, "/?#");
	if (!parse_prefix(u, end))
		return err_set(e, ERR_CONFIG,
			       "invalid gateway URL \"%.200s\": the path must have at most 255 "
			       "URL characters, and no query or fragment",
			       text);
	host = p;
	if (*p == '[') {
		const char *close = memchr(p, ']', (size_t)(end - p));

		if (!close)
			return err_set(e, ERR_CONFIG,
				       "invalid gateway URL \"%.200s\": missing ] after the IPv6 "
				       "address",
				       text);
		host = p + 1;
		n = (size_t)(close - host);
		if (close + 1 < end)
			port = close[1] == ':' ? close + 2 : end;
	} else {
		const char *colon = memchr(p, ':', (size_t)(end - p));

		n = colon ? (size_t)(colon - p) : (size_t)(end - p);
		if (colon)
			port = colon + 1;
	}
	if (!host_is_valid(host, n) || n >= sizeof u->host ||
	    (size_t)(end - p) >= sizeof u->authority)
		return err_set(e, ERR_CONFIG, "invalid gateway URL \"%.200s\": malformed host name",
			       text);
	v = u->tls ? 443 : 80;
	if (port &&
	    (!parse_number((struct line){ port, (size_t)(end - port) }, 65535, &v) || v == 0))
		return err_set(e, ERR_CONFIG,
			       "invalid gateway URL \"%.200s\": the port must be from 1 to 65535",
			       text);
	memcpy(u->host, host, n);
	memcpy(u->authority, p, (size_t)(end - p));
	u->port = (uint16_t)v;
	return 0;
}

int gateway_urls_check(const char *const *urls, unsigned n, struct err *e)
{
	struct gateway_url u;
	unsigned i;
	int rv = 0;

	for (i = 0; i < n && !rv; i++)
		rv = gateway_url_parse(&u, urls[i], e);
	return rv;
}
