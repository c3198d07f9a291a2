#include "media/store/s3_config.h"
#include "base/assert.h"
#include "base/crypto/secret.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SCHEME "s3://"
/* What stands in paths and host names as it is. */
#define PLAIN "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

bool s3_is_place(const char *text)
{
	return !strncmp(text, SCHEME, strlen(SCHEME));
}

/* ---- the address ---------------------------------------------------------------------- */

/* `n` characters, all of them of `set`, into a field of `size`. */
static bool take(char *to, size_t size, const char *s, size_t n, const char *set)
{
	if (n >= size || (set && strspn(s, set) < n))
		return false;
	memcpy(to, s, n);
	to[n] = 0;
	return true;
}

static bool take_number(uint64_t *to, const char *s, size_t n, uint64_t min, uint64_t max)
{
	char text[8];

	if (!n || !take(text, sizeof text, s, n, "0123456789"))
		return false;
	*to = strtoull(text, NULL, 10);
	return *to >= min && *to <= max;
}

static bool take_choice(bool *to, const char *s, size_t n, const char *yes, const char *no)
{
	*to = n == strlen(yes) && !memcmp(s, yes, n);
	return *to || (n == strlen(no) && !memcmp(s, no, n));
}

static bool setting(struct s3_place *p, const char *name, size_t name_len, const char *s, size_t n)
{
	uint64_t v = 0;
	bool good;

#define IS(text) (name_len == strlen(text) && !memcmp(name, text, name_len))
	if (IS("key"))
		return take(p->key, sizeof p->key, s, n, NULL);
	if (IS("ca"))
		return take(p->ca, sizeof p->ca, s, n, NULL);
	if (IS("region"))
		return n && take(p->region, sizeof p->region, s, n, PLAIN);
	if (IS("server"))
		return n && take(p->server, sizeof p->server, s, n, PLAIN ":/[]");
	if (IS("near"))
		return take_choice(&p->near, s, n, "yes", "no");
	if (IS("direct"))
		return take_choice(&p->direct, s, n, "yes", "no");
	if (IS("names"))
		return take_choice(&p->in_host, s, n, "host", "path");
	if (IS("part_mib")) {
		good = take_number(&v, s, n, S3_PART_MIN_MIB, S3_PART_MAX_MIB);
		p->part = v << 20;
		return good;
	}
	if (IS("silent_s")) {
		good = take_number(&v, s, n, 1, 3600);
		p->silent_ms = (uint32_t)v * 1000;
		return good;
	}
#undef IS
	return false;
}

static int settings(struct s3_place *p, const char *s, struct err *e)
{
	size_t n, name;

	for (; *s; s += n + (s[n] == '&')) {
		n = strcspn(s, "&");
		name = strcspn(s, "=&");
		if (name == n || !setting(p, s, name, s + name + 1, n - name - 1))
			return err_set(e, ERR_CONFIG,
				       "%.*s: no such setting of a bucket, or no "
				       "such value",
				       (int)(n < 100 ? n : 100), s);
	}
	return 0;
}

/* "https://name:port" and nothing behind it. */
static int server(struct s3_place *p, struct err *e)
{
	char given[sizeof p->server], *host, *end;
	bool plain;
	size_t n;

	if (!*p->server)
		snprintf(p->server, sizeof p->server, "https://s3.%s.amazonaws.com", p->region);
	memcpy(given, p->server, sizeof given);
	plain = !strncmp(given, "http://", 7);
	if (!plain && strncmp(given, "https://", 8))
		return err_set(e, ERR_CONFIG, "server=%s: https://NAME is wanted", given);
	if (plain && !p->near)
		return err_set(e, ERR_CONFIG, "server=%s: plain http is for near=yes", given);
	host = given + (plain ? 7 : 8);
	n = strlen(host);
	if (n && host[n - 1] == '/')
		host[--n] = 0;
	/* A request does not name the port that goes without saying, and what it names is
	 * signed. */
	end = plain ? ":80" : ":443";
	if (n > strlen(end) && !strcmp(host + n - strlen(end), end))
		host[n - strlen(end)] = 0;
	if (!*host || strchr(host, '/'))
		return err_set(e, ERR_CONFIG, "server=%s: a name alone is wanted", given);
	if (snprintf(p->server, sizeof p->server, "%s%s%s%s", plain ? "http://" : "https://",
		     p->in_host ? p->bucket : "", p->in_host ? "." : "",
		     host) >= (int)sizeof p->server)
		return err_set(e, ERR_CONFIG, "server=%s: too long", given);
	p->host = p->server + (plain ? 7 : 8);
	return 0;
}

int s3_place(struct s3_place *p, const char *text, struct err *e)
{
	const char *s = text + strlen(SCHEME);
	size_t n = strcspn(s, "/?"), more;
	int rv;

	AN(s3_is_place(text));
	memset(p, 0, sizeof *p);
	memcpy(p->region, "us-east-1", 10);
	p->part = 16u << 20;
	p->silent_ms = 10000;
	if (n < 3 || !take(p->bucket, sizeof p->bucket, s, n, PLAIN))
		return err_set(e, ERR_CONFIG,
			       "%.100s: s3://BUCKET/PREFIX?key=FILE is wanted, "
			       "a bucket of 3 to 63 letters, digits, dots and dashes",
			       text);
	s += n;
	s += *s == '/';
	n = strcspn(s, "?");
	more = n && s[n - 1] != '/';
	if (n + more >= sizeof p->prefix || strspn(s, PLAIN "/") < n || *s == '/')
		return err_set(e, ERR_CONFIG,
			       "%.100s: a prefix is letters, digits, dots, dashes "
			       "and slashes",
			       text);
	memcpy(p->prefix, s, n);
	if (more)
		p->prefix[n] = '/';
	s += n;
	rv = settings(p, s + (*s == '?'), e);
	if (!rv && !*p->key)
		rv = err_set(e, ERR_CONFIG, "%.100s: key=FILE is missing", text);
	return rv ? rv : server(p, e);
}

/* ---- the key -------------------------------------------------------------------------- */

/* It goes into a field of a request. */
static bool take_word(char *to, size_t size, const char *s, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (s[i] <= ' ' || s[i] > '~')
			return false;
	return n && take(to, size, s, n, NULL);
}

static void line(struct s3_key *k, const char *s, size_t n, bool *good)
{
	static const char blank[] = " \t\r";
	size_t name = strcspn(s, " \t=\n");
	const char *v = s + name;
	char *to = NULL;
	size_t size = sizeof k->id;

#define IS(text) (name == strlen(text) && !memcmp(s, text, name))
	if (IS("aws_access_key_id")) {
		to = k->id;
	} else if (IS("aws_secret_access_key")) {
		to = k->secret;
	} else if (IS("aws_session_token")) {
		to = k->token;
		size = sizeof k->token;
	}
#undef IS
	if (!to) /* region, output and the like, of other tools */
		return;
	v += strspn(v, blank);
	if (*v != '=') {
		*good = false;
		return;
	}
	v++;
	v += strspn(v, blank);
	n -= (size_t)(v - s);
	while (n && strchr(blank, v[n - 1]))
		n--;
	/* Two of one name: of two people, and who knows which is meant. */
	*good = *good && !*to && take_word(to, size, v, n);
}

int s3_key_parse(struct s3_key *k, const char *text, size_t n, struct err *e)
{
	struct buf b = BUF_INIT;
	bool good = !memchr(text, 0, n);
	const char *s;

	memset(k, 0, sizeof *k);
	buf_put(&b, text, n);
	buf_u8(&b, 0);
	for (s = (char *)b.data; *s; s += strcspn(s, "\n"), s += *s == '\n')
		line(k, s, strcspn(s, "\n"), &good);
	secret_release(&b);
	if (good && *k->id && *k->secret)
		return 0;
	explicit_bzero(k, sizeof *k);
	return err_set(e, ERR_FORMAT,
		       "one aws_access_key_id = ID and one aws_secret_access_key = "
		       "SECRET are wanted");
}

int s3_key_read(struct s3_key *k, const char *path, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = secret_read(path, &b, e);

	if (!rv && s3_key_parse(k, (char *)b.data, b.len, e))
		rv = err_wrap(e, "%s", path);
	secret_release(&b);
	return rv;
}
