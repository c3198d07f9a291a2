/* Issues short-lived credentials for the operator's TURN servers, which relay the media of calls.
 *
 *   GET /v1/calls/relay
 *
 * The scheme is that of draft-uberti-behave-turn-rest, which coturn calls use-auth-secret. The
 * user name is "EXPIRY:RANDOM", and the password is base64(HMAC-SHA1(secret, user name)). The
 * logs of a TURN server therefore do not identify accounts. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define URLS_MAX 8
#define SECRET_MIN 16
#define SHA1_BLOCK 64 /* also the longest secret, so that HMAC need not hash the key */

static const struct rate_limit relay_limit = { "relay-credentials", 60, 30000 };

struct relay {
	struct buf urls;	    /* the elements of a JSON array */
	uint8_t secret[SHA1_BLOCK]; /* padded with zeros */
};

/* RFC 2104 */
static void sign_username(const struct relay *relay, const char *username, uint8_t out[SHA1_LEN])
{
	uint8_t pad[SHA1_BLOCK], inner[SHA1_LEN];
	struct hash_part parts[] = { { pad, sizeof pad }, { username, strlen(username) } };

	for (size_t i = 0; i < sizeof pad; i++)
		pad[i] = relay->secret[i] ^ 0x36;
	sha1_parts(parts, 2, inner);
	for (size_t i = 0; i < sizeof pad; i++)
		pad[i] = relay->secret[i] ^ 0x5c;
	parts[1] = (struct hash_part){ inner, sizeof inner };
	sha1_parts(parts, 2, out);
	explicit_bzero(pad, sizeof pad);
}

static void on_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct relay *relay = r->state;
	uint64_t lifetime_s = r->env->conf->turn.lifetime_s, nonce;
	uint8_t password[SHA1_LEN];
	char username[48] = "";

	if (!rest_device_is_active(r, err, res))
		return;
	buf_puts(&r->reply, "{\"urls\":[");
	buf_put(&r->reply, relay->urls.data, relay->urls.len);
	buf_puts(&r->reply, "],\"password\":\"");
	if (*relay->secret) {
		rand_fill(r->env->io->rand, &nonce, sizeof nonce);
		snprintf(username, sizeof username, "%" PRIu64 ":%016" PRIx64,
			 clock_wall_ms(r->env->io->clock) / 1000 + lifetime_s, nonce);
		sign_username(relay, username, password);
		base64_put(&r->reply, password, sizeof password);
	}
	buf_printf(&r->reply, "\",\"username\":\"%s\",\"expires_in\":%" PRIu64 "}", username,
		   lifetime_s);
	http_reply(r, 200, "application/json");
}

static void get_relay(struct http_req *r)
{
	if (rest_limit(r, &relay_limit, &r->claims.account, sizeof r->claims.account))
		rest_check_device(r, on_authorized);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/calls/relay", get_relay, true, false },
	{ NULL, NULL, NULL, false, false },
};

/* Checks the scheme (RFC 7064 and RFC 7065), and that the URL needs no escaping in JSON. */
static bool is_valid_url(const char *url, size_t n)
{
	size_t scheme;

	if (strncmp(url, "stun", 4) != 0 && strncmp(url, "turn", 4) != 0)
		return false;
	scheme = url[4] == 's' ? 5 : 4;
	for (size_t i = 0; i < n; i++)
		if (!isalnum((unsigned char)url[i]) && !strchr(".-:[]?=", url[i]))
			return false;
	return url[scheme] == ':' && n > scheme + 1;
}

static int parse_urls(struct relay *relay, const struct conf *conf, struct err *e)
{
	const char *url = conf->turn.urls;
	unsigned count = 0;

	for (size_t n; *(url += strspn(url, ", ")); url += n) {
		n = strcspn(url, ", ");
		if (!is_valid_url(url, n))
			return err_set(e, ERR_INVALID,
				       "cannot use turn.urls: \"%.*s\" is not a URL such as "
				       "turn:HOST:PORT",
				       (int)n, url);
		if (*url == 't' && !*conf->turn.secret)
			return err_set(e, ERR_INVALID,
				       "cannot use turn.urls: a TURN server requires turn.secret");
		if (++count > URLS_MAX)
			return err_set(e, ERR_INVALID, "cannot use turn.urls: the limit is %d URLs",
				       URLS_MAX);
		buf_printf(&relay->urls, "%s\"%.*s\"", count > 1 ? "," : "", (int)n, url);
	}
	return 0;
}

static int load_secret(struct relay *relay, const char *path, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = secret_read(path, &b, e);

	while (!rv && b.len && isspace(b.data[b.len - 1]))
		b.len--;
	if (!rv && (b.len < SECRET_MIN || b.len > SHA1_BLOCK || memchr(b.data, 0, b.len)))
		rv = err_set(e, ERR_FORMAT, "%s must hold %d to %d characters", path, SECRET_MIN,
			     SHA1_BLOCK);
	if (!rv)
		memcpy(relay->secret, b.data, b.len);
	if (b.len)
		explicit_bzero(b.data, b.len);
	buf_release(&b);
	return rv ? err_wrap(e, "cannot load turn.secret") : 0;
}

static void free_relay(void *state)
{
	struct relay *relay = state;

	buf_release(&relay->urls);
	explicit_bzero(relay, sizeof *relay);
	free(relay);
}

int rest_add_calls(struct http *h, const struct conf *conf, struct err *e)
{
	struct relay *relay = xcalloc(1, sizeof *relay);
	int rv = parse_urls(relay, conf, e);

	if (!rv && *conf->turn.secret)
		rv = load_secret(relay, conf->turn.secret, e);
	if (rv)
		free_relay(relay);
	else
		http_add_routes(h, routes, relay, free_relay);
	return rv;
}
