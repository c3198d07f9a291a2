/* Validates and encodes push endpoints. Providers insert the strings into URLs and headers
 * without escaping, so validation allows only characters that are safe there.
 *
 * The encoding is encrypted (push/provider/address_key.h) and then stored in the log
 * ("lv" is a length-prefixed string):
 *
 *   kind u8, flags u8, topic lv, token lv [, Web Push only: p256dh 65, auth 16] */
#include "base/alloc.h"
#include "base/cursor.h"
#include "push/provider/provider.h"

#include <stdlib.h>
#include <string.h>

#define TOPIC_MAX 255
#define TOKEN_MAX 2048
#define APNS_TOKEN_MAX 200 /* hex digits; Apple uses 64 but documents the length as variable */
#define P256DH_LEN 65
#define AUTH_LEN 16

static_assert(2 + 2 + TOPIC_MAX + 2 + TOKEN_MAX + P256DH_LEN + AUTH_LEN +
			      PUSH_ENCRYPTION_OVERHEAD <=
		      PUSH_ENDPOINT_MAX,
	      "the largest valid endpoint must fit into PUSH_ENDPOINT_MAX");

/* ---- Strings ----------------------------------------------------------------------------- */

static bool is_digit(char c)
{
	return c >= '0' && c <= '9';
}

static bool is_lower(char c)
{
	return c >= 'a' && c <= 'z';
}

static bool is_alnum(char c)
{
	return is_digit(c) || is_lower(c) || (c >= 'A' && c <= 'Z');
}

/* Returns true if `s` has 1 to `max` characters, each alphanumeric or listed in `extra`. */
static bool is_safe_string(const char *s, size_t n, size_t max, const char *extra)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!s[i] || (!is_alnum(s[i]) && !strchr(extra, s[i])))
			return false;
	return n > 0 && n <= max;
}

static bool is_apns_token(const char *s, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!is_digit(s[i]) && !((s[i] | 0x20) >= 'a' && (s[i] | 0x20) <= 'f'))
			return false;
	return n > 0 && n % 2 == 0 && n <= APNS_TOKEN_MAX;
}

/* ---- URLs -------------------------------------------------------------------------- */

/* Returns the length of the lowercase host name or IP literal at the start of `s`, or 0. */
static size_t host_len(const char *s, size_t n)
{
	size_t i = 0;

	if (n && s[0] == '[') {
		for (i = 1; i < n && (is_digit(s[i]) || (s[i] >= 'a' && s[i] <= 'f') ||
				      s[i] == ':' || s[i] == '.');
		     i++)
			;
		return i > 1 && i < n && s[i] == ']' ? i + 1 : 0;
	}
	while (i < n && (is_digit(s[i]) || is_lower(s[i]) || (s[i] && strchr("-._", s[i]))))
		i++;
	return i <= PUSH_HOST_MAX ? i : 0;
}

/* Parses ":PORT". Returns its length, 0 if it is absent, or SIZE_MAX if it is invalid. */
static size_t port_len(const char *s, size_t n, uint32_t *port)
{
	size_t i;

	if (!n || *s != ':')
		return 0;
	for (*port = 0, i = 1; i < n && i < 7 && is_digit(s[i]); i++)
		*port = *port * 10 + (uint32_t)(s[i] - '0');
	return i > 1 && s[1] != '0' && *port <= 65535 ? i : SIZE_MAX;
}

/* Browsers trust plain HTTP on loopback hosts (W3C Secure Contexts, section 3.1), and tests
 * rely on that. Sending to them still requires push.allow_private_hosts. */
static bool is_loopback(const char *host, size_t n)
{
	static const char *const loopback_hosts[] = { "localhost", "127.0.0.1", "[::1]" };
	unsigned i;

	for (i = 0; i < sizeof loopback_hosts / sizeof loopback_hosts[0]; i++)
		if (n == strlen(loopback_hosts[i]) && memcmp(host, loopback_hosts[i], n) == 0)
			return true;
	return false;
}

/* Rejects fragments and the characters that RFC 3986 does not allow in a URL. */
static bool is_valid_path(const char *s, size_t n)
{
	size_t i;

	if (n && *s != '/' && *s != '?')
		return false;
	for (i = 0; i < n; i++)
		if (s[i] <= ' ' || s[i] > '~' || strchr("\"#<>\\^`{|}", s[i]))
			return false;
	return true;
}

size_t push_url_origin(const char *url, size_t n)
{
	static const char http[] = "http://", https[] = "https://";
	bool is_https = n >= sizeof https && memcmp(url, https, sizeof https - 1) == 0;
	size_t at = is_https ? sizeof https - 1 : sizeof http - 1, host, colon;
	uint32_t default_port = is_https ? 443 : 80, port = default_port;

	if (n <= at || (!is_https && memcmp(url, http, at)))
		return 0;
	host = host_len(url + at, n - at);
	if (!host || (!is_https && !is_loopback(url + at, host)))
		return 0;
	colon = port_len(url + at + host, n - at - host, &port);
	if (colon == SIZE_MAX || !is_valid_path(url + at + host + colon, n - at - host - colon))
		return 0;
	return at + host + (port == default_port ? 0 : colon);
}

int push_url_check(const struct push *p, const char *url, struct err *e)
{
	static const char plain_http[] = "http://";
	char *https = NULL;
	bool valid;

	if (p->conf->push.allow_private_hosts &&
	    strncmp(url, plain_http, sizeof plain_http - 1) == 0)
		https = xasprintf("https://%s", url + sizeof plain_http - 1);
	valid = push_url_origin(https ? https : url, strlen(https ? https : url)) != 0;
	free(https);
	return valid ? 0 :
		       err_set(e, ERR_CONFIG, "\"%s\" is not an https URL%s", url,
			       p->conf->push.allow_private_hosts ?
				       "" :
				       " (plain http requires push.allow_private_hosts)");
}

char *push_server_name(const char *url)
{
	size_t n = strlen(url);

	return xasprintf("%.*s", (int)(n - (n && url[n - 1] == '/')), url);
}

/* ---- Endpoints --------------------------------------------------------------------------- */

static int check_apns(const struct push_endpoint *p, struct err *e)
{
	if (!is_apns_token(p->token, p->token_len))
		return err_set(e, ERR_INVALID,
			       "the APNs token must be an even number of hex digits, at "
			       "most %d",
			       APNS_TOKEN_MAX);
	if (!is_safe_string(p->topic, p->topic_len, TOPIC_MAX, "-."))
		return err_set(e, ERR_INVALID,
			       "the APNs topic must be the app's bundle id: up to %d "
			       "letters, digits, dashes and dots",
			       TOPIC_MAX);
	return 0;
}

static int check_fcm(const struct push_endpoint *p, struct err *e)
{
	if (!is_safe_string(p->token, p->token_len, TOKEN_MAX, "-_:.%"))
		return err_set(e, ERR_INVALID,
			       "the FCM token must consist of letters, digits and -_:.%%, "
			       "at most %d characters",
			       TOKEN_MAX);
	return 0;
}

static int check_web(const struct push_endpoint *p, struct err *e)
{
	if (p->token_len > TOKEN_MAX || !push_url_origin(p->token, p->token_len))
		return err_set(e, ERR_INVALID,
			       "the Web Push endpoint must be an https URL of at most %d "
			       "bytes, without user information or a fragment",
			       TOKEN_MAX);
	if (!p->p256dh || !p->auth)
		return err_set(e, ERR_INVALID, "Web Push needs the keys p256dh and auth");
	if (!webpush_point_is_valid(p->p256dh))
		return err_set(e, ERR_INVALID,
			       "p256dh is not a public key on P-256 "
			       "(65 bytes, uncompressed)");
	return 0;
}

int push_endpoint_validate(const struct push_endpoint *p, struct err *e)
{
	if (p->flags & ~(p->kind == PUSH_APNS ? PUSH_SANDBOX : 0))
		return err_set(e, ERR_INVALID, "the sandbox flag is valid only for APNs");
	if (p->kind != PUSH_APNS && p->topic_len)
		return err_set(e, ERR_INVALID, "a topic is valid only for APNs");
	switch (p->kind) {
	case PUSH_APNS:
		return check_apns(p, e);
	case PUSH_FCM:
		return check_fcm(p, e);
	case PUSH_WEB:
		return check_web(p, e);
	}
	return err_set(e, ERR_INVALID, "unknown push provider %d", p->kind);
}

void push_endpoint_encode(struct buf *out, const struct push_endpoint *p)
{
	buf_u8(out, (uint8_t)p->kind);
	buf_u8(out, p->flags);
	buf_lv(out, p->topic, p->topic_len);
	buf_lv(out, p->token, p->token_len);
	if (p->kind == PUSH_WEB) {
		buf_put(out, p->p256dh, P256DH_LEN);
		buf_put(out, p->auth, AUTH_LEN);
	}
}

int push_endpoint_decode(struct push_endpoint *p, const void *bytes, size_t n, struct err *e)
{
	struct cursor c = cursor_of(bytes, n);
	struct err cause = { 0 };
	size_t len;

	memset(p, 0, sizeof *p);
	p->kind = cursor_u8(&c);
	p->flags = cursor_u8(&c);
	p->topic = (const char *)cursor_lv(&c, TOPIC_MAX, &len);
	p->topic_len = (uint32_t)len;
	p->token = (const char *)cursor_lv(&c, TOKEN_MAX, &len);
	p->token_len = (uint32_t)len;
	if (p->kind == PUSH_WEB) {
		p->p256dh = cursor_bytes(&c, P256DH_LEN);
		p->auth = cursor_bytes(&c, AUTH_LEN);
	}
	if (!cursor_done(&c))
		err_set(&cause, ERR_FORMAT, "the data is truncated or has trailing bytes");
	else
		push_endpoint_validate(p, &cause);
	if (!cause.code)
		return 0;
	memset(p, 0, sizeof *p);
	return err_set(e, ERR_FORMAT, "cannot decode push endpoint: %s", cause.msg);
}

const char *push_kind_name(enum push_kind kind)
{
	return kind == PUSH_APNS ? "apns" : kind == PUSH_FCM ? "fcm" : "web";
}

const char *push_outcome_name(enum push_outcome outcome)
{
	static const char *const names[] = { "sent", "gone", "rejected", "retry" };

	return names[outcome];
}
