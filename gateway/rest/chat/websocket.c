/* GET /v1/stream: the server side of the WebSocket opening handshake (RFC 6455 section 4.2).
 * Upgraded connections continue in gateway/ws/. */
#include "base/proto/wsframe.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "gateway/ws/loops.h"

#include <string.h>
#include <strings.h>

#define KEY_LEN 24 /* 16 bytes in base64 */

/* Returns the next element of a comma-separated list without surrounding whitespace, or NULL at
 * the end. */
static const char *next_element(const char **list, size_t *n)
{
	const char *p = *list + strspn(*list, " \t,"), *end;

	if (!*p)
		return NULL;
	end = p + strcspn(p, ",");
	*list = end;
	while (end > p && (end[-1] == ' ' || end[-1] == '\t'))
		end--;
	*n = (size_t)(end - p);
	return p;
}

static bool has_token(const char *list, const char *token)
{
	const char *p;
	size_t n;

	while (list && (p = next_element(&list, &n)) != NULL)
		if (n == strlen(token) && strncasecmp(p, token, n) == 0)
			return true;
	return false;
}

static bool key_is_valid(const char *key)
{
	size_t i;

	if (!key || strlen(key) != KEY_LEN || strcmp(key + KEY_LEN - 2, "==") != 0)
		return false;
	for (i = 0; i < KEY_LEN - 2; i++) {
		char c = key[i];

		if (!((c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') ||
		      c == '+' || c == '/'))
			return false;
	}
	return true;
}

/* Prevents cross-site WebSocket hijacking. Browsers always send a truthful Origin, which must
 * match Host or gateway.origins. Other clients send none. */
static bool origin_is_allowed(struct http_req *r)
{
	const char *origin = http_header(r, "Origin");
	const char *host = http_header(r, "Host");
	const char *list = r->env->conf->gateway.origins, *p, *separator;
	size_t n;

	if (!origin)
		return true;
	separator = strstr(origin, "://");
	if (separator && host && strcasecmp(separator + 3, host) == 0)
		return true;
	while ((p = next_element(&list, &n)) != NULL)
		if (n == strlen(origin) && strncasecmp(p, origin, n) == 0)
			return true;
	return false;
}

/* Returns the first supported subprotocol in the client's list, or NULL. */
static const char *select_subprotocol(const char *list, enum wire_format *format)
{
	const char *p;
	size_t n;

	while (list && (p = next_element(&list, &n)) != NULL) {
		if (n == strlen(WIRE_SUBPROTOCOL_CBOR) &&
		    memcmp(p, WIRE_SUBPROTOCOL_CBOR, n) == 0) {
			*format = WIRE_CBOR;
			return WIRE_SUBPROTOCOL_CBOR;
		}
		if (n == strlen(WIRE_SUBPROTOCOL_JSON) &&
		    memcmp(p, WIRE_SUBPROTOCOL_JSON, n) == 0) {
			*format = WIRE_JSON;
			return WIRE_SUBPROTOCOL_JSON;
		}
	}
	return NULL;
}

static bool is_websocket_upgrade(struct http_req *r)
{
	const char *version = http_header(r, "Sec-WebSocket-Version");

	return has_token(http_header(r, "Upgrade"), "websocket") &&
	       has_token(http_header(r, "Connection"), "upgrade") && version &&
	       strcmp(version, "13") == 0;
}

struct upgrade {
	enum wire_format format;
};

static void handle_upgrade(struct http_req *r)
{
	const char *key = http_header(r, "Sec-WebSocket-Key"), *protocol;
	enum wire_format format = WIRE_CBOR;
	char accept[29];

	if (strcmp(r->version, "HTTP/1.0") == 0 || r->is_head || !is_websocket_upgrade(r)) {
		http_problem(r, 426, "upgrade-required",
			     "This resource requires an upgrade to WebSocket version 13", NULL);
		return;
	}
	if (!key_is_valid(key)) {
		rest_bad_request(r, "Sec-WebSocket-Key must be 16 bytes in base64");
		return;
	}
	if (!origin_is_allowed(r)) {
		http_problem(r, 403, "forbidden", "This origin may not open a stream", NULL);
		return;
	}
	protocol = select_subprotocol(http_header(r, "Sec-WebSocket-Protocol"), &format);
	if (!protocol) {
		http_problem(r, 400, "subprotocol",
			     "None of the requested subprotocols is supported",
			     "supported subprotocols: " WIRE_SUBPROTOCOL_CBOR
			     ", " WIRE_SUBPROTOCOL_JSON);
		return;
	}
	if (r->env->io->draining) {
		r->retry_s = 1;
		http_problem(r, 503, "draining", "The server is shutting down", NULL);
		return;
	}
	ws_accept(key, KEY_LEN, accept);
	HTTP_STATE(r, upgrade)->format = format;
	http_upgrade(r, accept, protocol);
}

static void on_upgraded(struct http_req *r, int fd, struct tls_conn *tls, uint64_t client,
			const struct buf *in)
{
	gateway_loops_accept(r->context, fd, tls, client, HTTP_STATE(r, upgrade)->format, in->data,
			     in->len);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/stream", handle_upgrade, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_websocket(struct http *h, struct gateway_loops *loops)
{
	http_add_upgrade_routes(h, routes, loops, on_upgraded);
}
