/* Where a device can be woken.  What is checked here goes into URLs, fields and JSON of
 * carriers as it is: so texts are of letters that mean nothing there.
 *
 * Bytes, in the log for as long as the device is registered:
 *
 *	kind u8, flags u8, topic lv, token lv [, p256dh 65, auth 16]
 *
 * A place has one spelling, so equal places are equal bytes. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "push/provider/provider.h"

#include <stdlib.h>
#include <string.h>

#define TOPIC_MAX 255
#define TOKEN_MAX 2048
#define APNS_TOKEN_MAX 200 /* letters; 64 today, and Apple says: it may change */
#define P256DH_LEN 65
#define AUTH_LEN 16

_Static_assert(2 + 2 + TOPIC_MAX + 2 + TOKEN_MAX + P256DH_LEN + AUTH_LEN <= PUSH_PLACE_MAX,
	       "every place that passes has room");

/* ---- texts ------------------------------------------------------------------------ */

static bool is_digit(char c)
{
	return c >= '0' && c <= '9';
}

static bool is_lower(char c)
{
	return c >= 'a' && c <= 'z';
}

static bool is_word(char c)
{
	return is_digit(c) || is_lower(c) || (c >= 'A' && c <= 'Z');
}

/* Are there 1 to `max` letters, all of them words' or of `more`? */
static bool plain(const char *s, size_t n, size_t max, const char *more)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!s[i] || (!is_word(s[i]) && !strchr(more, s[i])))
			return false;
	return n > 0 && n <= max;
}

static bool hex(const char *s, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!is_digit(s[i]) && !((s[i] | 0x20) >= 'a' && (s[i] | 0x20) <= 'f'))
			return false;
	return n > 0 && n % 2 == 0 && n <= APNS_TOKEN_MAX;
}

/* ---- URLs -------------------------------------------------------------------------- */

/* Length of a host as browsers write it: a name in lower case, or an address. */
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

/* Of ":8443"; 0: there is none, SIZE_MAX: it is no port. */
static size_t port_len(const char *s, size_t n, uint32_t *port)
{
	size_t i;

	if (!n || *s != ':')
		return 0;
	for (*port = 0, i = 1; i < n && i < 7 && is_digit(s[i]); i++)
		*port = *port * 10 + (uint32_t)(s[i] - '0');
	return i > 1 && s[1] != '0' && *port <= 65535 ? i : SIZE_MAX;
}

/* Where browsers take plain http for safe too (W3C Secure Contexts, 3.1): services of
 * tests.  Requests go there only with push.allow_private_hosts. */
static bool is_here(const char *host, size_t n)
{
	static const char *const here[] = { "localhost", "127.0.0.1", "[::1]" };
	unsigned i;

	for (i = 0; i < sizeof here / sizeof here[0]; i++)
		if (n == strlen(here[i]) && memcmp(host, here[i], n) == 0)
			return true;
	return false;
}

/* RFC 3986, less strict: what is not in it, and the fragment, which goes nowhere. */
static bool path_ok(const char *s, size_t n)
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
	bool safe = n >= sizeof https && memcmp(url, https, sizeof https - 1) == 0;
	size_t at = safe ? sizeof https - 1 : sizeof http - 1, host, colon;
	uint32_t usual = safe ? 443 : 80, port = usual;

	if (n <= at || (!safe && memcmp(url, http, at)))
		return 0;
	host = host_len(url + at, n - at);
	if (!host || (!safe && !is_here(url + at, host)))
		return 0;
	colon = port_len(url + at + host, n - at - host, &port);
	if (colon == SIZE_MAX || !path_ok(url + at + host + colon, n - at - host - colon))
		return 0;
	return at + host + (port == usual ? 0 : colon);
}

int push_url_check(const struct push *p, const char *url, struct err *e)
{
	static const char plain_http[] = "http://";
	char *https = NULL;
	bool good;

	if (p->conf->push.allow_private_hosts &&
	    strncmp(url, plain_http, sizeof plain_http - 1) == 0)
		https = xasprintf("https://%s", url + sizeof plain_http - 1);
	good = push_url_origin(https ? https : url, strlen(https ? https : url)) != 0;
	free(https);
	return good ? 0 :
		      err_set(e, ERR_CONFIG, "\"%s\" is not an https URL%s", url,
			      p->conf->push.allow_private_hosts ?
				      "" :
				      " (plain http is for push.allow_private_hosts)");
}

char *push_server_name(const char *url)
{
	size_t n = strlen(url);

	return xasprintf("%.*s", (int)(n - (n && url[n - 1] == '/')), url);
}

/* ---- places ------------------------------------------------------------------------ */

static int check_apns(const struct push_place *p, struct err *e)
{
	if (!hex(p->token, p->token_len))
		return err_set(e, ERR_INVALID,
			       "the token of APNs is an even number of hex "
			       "digits, at most %d",
			       APNS_TOKEN_MAX);
	if (!plain(p->topic, p->topic_len, TOPIC_MAX, "-."))
		return err_set(e, ERR_INVALID,
			       "the topic of APNs is the app's bundle id: "
			       "letters, digits, dashes and dots, at most %d",
			       TOPIC_MAX);
	return 0;
}

static int check_fcm(const struct push_place *p, struct err *e)
{
	if (!plain(p->token, p->token_len, TOKEN_MAX, "-_:.%"))
		return err_set(e, ERR_INVALID,
			       "the token of FCM is of letters, digits and "
			       "-_:.%%, at most %d",
			       TOKEN_MAX);
	return 0;
}

static int check_web(const struct push_place *p, struct err *e)
{
	if (p->token_len > TOKEN_MAX || !push_url_origin(p->token, p->token_len))
		return err_set(e, ERR_INVALID,
			       "the endpoint of Web Push is an https URL "
			       "without user and fragment, at most %d bytes",
			       TOKEN_MAX);
	if (!p->p256dh || !p->auth)
		return err_set(e, ERR_INVALID, "Web Push needs the keys p256dh and auth");
	if (!web_point_ok(p->p256dh))
		return err_set(e, ERR_INVALID,
			       "p256dh is not a public key on P-256 "
			       "(65 bytes, uncompressed)");
	return 0;
}

int push_place_check(const struct push_place *p, struct err *e)
{
	if (p->flags & ~(p->kind == PUSH_APNS ? PUSH_SANDBOX : 0))
		return err_set(e, ERR_INVALID, "only APNs has a sandbox");
	if (p->kind != PUSH_APNS && p->topic_len)
		return err_set(e, ERR_INVALID, "only APNs has a topic");
	switch (p->kind) {
	case PUSH_APNS:
		return check_apns(p, e);
	case PUSH_FCM:
		return check_fcm(p, e);
	case PUSH_WEB:
		return check_web(p, e);
	}
	return err_set(e, ERR_INVALID, "no such carrier: %d", p->kind);
}

void push_place_put(struct buf *out, const struct push_place *p)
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

int push_place_get(struct push_place *p, const void *bytes, size_t n, struct err *e)
{
	struct cursor c = cursor_of(bytes, n);
	struct err why = { 0 };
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
		err_set(&why, ERR_FORMAT, "a place is cut short or goes on");
	else
		push_place_check(p, &why);
	if (!why.code)
		return 0;
	memset(p, 0, sizeof *p);
	return err_set(e, ERR_FORMAT, "place: %s", why.msg);
}
