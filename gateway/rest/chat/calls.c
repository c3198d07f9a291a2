/* Issues short-lived credentials for the operator's TURN servers, which relay the media of calls.
 *
 *   GET /v1/calls/relay
 *
 * The scheme is that of draft-uberti-behave-turn-rest, which coturn calls use-auth-secret. The
 * user name is "EXPIRY:PSEUDONYM", and the password is base64(HMAC-SHA1(secret, user name)). coturn
 * applies its quota to the pseudonym, which is the same for an account throughout a day. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <ctype.h>
#include <inttypes.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MS_PER_DAY 86400000
#define URLS_MAX 8
#define SECRET_MIN 16
#define SECRET_MAX 64

static const struct rate_limit relay_limit = { "relay-credentials", 60, 30000 };

struct relay {
	char *urls[URLS_MAX];
	unsigned n_urls;
	char secret[SECRET_MAX + 1]; /* empty if there are only STUN servers */
};

/* The relay knows its own secret, so with that key it could compute an account's pseudonyms. */
static uint64_t daily_pseudonym(struct http_req *r)
{
	char text[64];

	snprintf(text, sizeof text, "quipu/1 relay %016" PRIx64 " %" PRIu64, r->claims.account,
		 http_wall_ms(r) / MS_PER_DAY);
	return token_keys_hash(r->env->keys, text);
}

static void get_relay(struct http_req *r)
{
	const struct relay *relay = r->context;
	uint64_t lifetime_s = r->env->conf->turn.lifetime_s;
	uint8_t password[SHA1_LEN] = { 0 };
	unsigned password_len = 0;
	char username[48] = "";
	struct json_writer *w;

	if (!rest_limit_account(r, &relay_limit))
		return;
	if (*relay->secret) {
		snprintf(username, sizeof username, "%" PRIu64 ":%016" PRIx64,
			 http_wall_ms(r) / 1000 + lifetime_s, daily_pseudonym(r));
		AN(HMAC(EVP_sha1(), relay->secret, (int)strlen(relay->secret), (uint8_t *)username,
			strlen(username), password, &password_len));
	}
	w = http_begin_json(r);
	json_put_string(w, "username", username);
	json_put_base64(w, "password", password, password_len);
	json_put_u64(w, "expires_in", lifetime_s);
	json_begin_array(w, "urls");
	for (unsigned i = 0; i < relay->n_urls; i++)
		json_put_string(w, NULL, relay->urls[i]);
	http_reply_json(r, 200);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/calls/relay", get_relay, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ 0 },
};

/* Checks the scheme and the characters of a URL (RFC 7064 and RFC 7065). */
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
		if (relay->n_urls == URLS_MAX)
			return err_set(e, ERR_INVALID, "cannot use turn.urls: the limit is %d URLs",
				       URLS_MAX);
		relay->urls[relay->n_urls++] = xasprintf("%.*s", (int)n, url);
	}
	return 0;
}

static int load_secret(struct relay *relay, const char *path, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = secret_read(path, &b, e);

	while (!rv && b.len && isspace(b.data[b.len - 1]))
		b.len--;
	if (!rv && (b.len < SECRET_MIN || b.len > SECRET_MAX || memchr(b.data, 0, b.len)))
		rv = err_set(e, ERR_FORMAT, "%s must hold %d to %d characters", path, SECRET_MIN,
			     SECRET_MAX);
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

	for (unsigned i = 0; i < relay->n_urls; i++)
		free(relay->urls[i]);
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
