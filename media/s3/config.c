/* Parsers for s3:// URLs and AWS credentials files. config.h describes both formats. */
#include "base/assert.h"
#include "base/crypto/secret.h"
#include "base/decimal.h"
#include "media/s3/config.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SCHEME "s3://"
/* Characters that need no escaping in paths and host names. */
#define SAFE_CHARS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

bool s3_is_url(const char *text)
{
	return !strncmp(text, SCHEME, strlen(SCHEME));
}

/* ---- Store URL --------------------------------------------------------------------------- */

/* Copies `n` characters and a NUL. Returns false if they do not fit or, unless `set` is NULL,
 * are not all in `set`. */
static bool copy_string(char *to, size_t size, const char *s, size_t n, const char *set)
{
	if (n >= size || (set && strspn(s, set) < n))
		return false;
	memcpy(to, s, n);
	to[n] = 0;
	return true;
}

static bool parse_number(uint64_t *to, const char *s, size_t n, uint64_t min, uint64_t max)
{
	return n <= 7 && decimal_parse(s, n, max, to) && *to >= min;
}

static bool parse_choice(bool *to, const char *s, size_t n, const char *yes, const char *no)
{
	*to = n == strlen(yes) && !memcmp(s, yes, n);
	return *to || (n == strlen(no) && !memcmp(s, no, n));
}

static bool parse_parameter(struct s3_config *config, const char *name, size_t name_len,
			    const char *s, size_t n)
{
	uint64_t v = 0;
	bool valid;

#define IS(text) (name_len == strlen(text) && !memcmp(name, text, name_len))
	if (IS("key"))
		return copy_string(config->key, sizeof config->key, s, n, NULL);
	if (IS("ca"))
		return copy_string(config->ca, sizeof config->ca, s, n, NULL);
	if (IS("region"))
		return n && copy_string(config->region, sizeof config->region, s, n, SAFE_CHARS);
	if (IS("server"))
		return n &&
		       copy_string(config->server, sizeof config->server, s, n, SAFE_CHARS ":/[]");
	if (IS("allow_private"))
		return parse_choice(&config->allow_private, s, n, "yes", "no");
	if (IS("direct"))
		return parse_choice(&config->direct, s, n, "yes", "no");
	if (IS("names"))
		return parse_choice(&config->virtual_hosted, s, n, "host", "path");
	if (IS("part_mib")) {
		valid = parse_number(&v, s, n, S3_PART_MIN_MIB, S3_PART_MAX_MIB);
		config->part_size = v << 20;
		return valid;
	}
	if (IS("timeout_s")) {
		valid = parse_number(&v, s, n, 1, 3600);
		config->timeout_ms = (uint32_t)v * 1000;
		return valid;
	}
#undef IS
	return false;
}

static int parse_query(struct s3_config *config, const char *s, struct err *e)
{
	size_t n, name;

	for (; *s; s += n + (s[n] == '&')) {
		n = strcspn(s, "&");
		name = strcspn(s, "=&");
		if (name == n || !parse_parameter(config, s, name, s + name + 1, n - name - 1))
			return err_set(e, ERR_CONFIG, "%.*s: unknown S3 parameter or invalid value",
				       (int)(n < 100 ? n : 100), s);
	}
	return 0;
}

/* Validates and normalizes the server URL, which must have no path. */
static int normalize_server(struct s3_config *config, struct err *e)
{
	char given[sizeof config->server], *host, *end;
	bool is_http;
	size_t n;

	if (!*config->server)
		snprintf(config->server, sizeof config->server, "https://s3.%s.amazonaws.com",
			 config->region);
	memcpy(given, config->server, sizeof given);
	is_http = !strncmp(given, "http://", 7);
	if (!is_http && strncmp(given, "https://", 8))
		return err_set(e, ERR_CONFIG, "server=%s: expected https://HOST", given);
	if (is_http && !config->allow_private)
		return err_set(e, ERR_CONFIG, "server=%s: plain http requires allow_private=yes",
			       given);
	host = given + (is_http ? 7 : 8);
	n = strlen(host);
	if (n && host[n - 1] == '/')
		host[--n] = 0;
	/* libcurl omits the default port from the Host header, and the signature must cover the
	 * header as sent. */
	end = is_http ? ":80" : ":443";
	if (n > strlen(end) && !strcmp(host + n - strlen(end), end))
		host[n - strlen(end)] = 0;
	if (!*host || strchr(host, '/'))
		return err_set(e, ERR_CONFIG, "server=%s: expected a host name without a path",
			       given);
	if (snprintf(config->server, sizeof config->server, "%s%s%s%s",
		     is_http ? "http://" : "https://", config->virtual_hosted ? config->bucket : "",
		     config->virtual_hosted ? "." : "", host) >= (int)sizeof config->server)
		return err_set(e, ERR_CONFIG, "server=%s: the URL is too long", given);
	config->host = config->server + (is_http ? 7 : 8);
	return 0;
}

int s3_config_parse(struct s3_config *config, const char *text, struct err *e)
{
	const char *s = text + strlen(SCHEME);
	size_t n = strcspn(s, "/?"), add_slash;
	int rv;

	AN(s3_is_url(text));
	memset(config, 0, sizeof *config);
	memcpy(config->region, "us-east-1", 10);
	config->part_size = 16u << 20;
	config->timeout_ms = 10000;
	if (n < 3 || !copy_string(config->bucket, sizeof config->bucket, s, n, SAFE_CHARS))
		return err_set(e, ERR_CONFIG,
			       "%.100s: expected s3://BUCKET/PREFIX?key=FILE, where BUCKET "
			       "has 3 to 63 letters, digits, dots and dashes",
			       text);
	s += n;
	s += *s == '/';
	n = strcspn(s, "?");
	add_slash = n && s[n - 1] != '/';
	if (n + add_slash >= sizeof config->prefix || strspn(s, SAFE_CHARS "/") < n || *s == '/')
		return err_set(e, ERR_CONFIG,
			       "%.100s: the prefix must consist of up to 254 letters, "
			       "digits, dots, dashes and slashes",
			       text);
	memcpy(config->prefix, s, n);
	if (add_slash)
		config->prefix[n] = '/';
	s += n;
	rv = parse_query(config, s + (*s == '?'), e);
	if (!rv && !*config->key)
		rv = err_set(e, ERR_CONFIG, "%.100s: key=FILE is missing", text);
	return rv ? rv : normalize_server(config, e);
}

/* ---- Credentials file -------------------------------------------------------------------- */

/* Accepts only printable ASCII without spaces, because the value may be sent in a header. */
static bool copy_header_value(char *to, size_t size, const char *s, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (s[i] <= ' ' || s[i] > '~')
			return false;
	return n && copy_string(to, size, s, n, NULL);
}

static void parse_key_line(struct s3_key *k, const char *s, size_t n, bool *valid)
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
	if (!to) /* ignore settings for other tools, such as region */
		return;
	v += strspn(v, blank);
	if (*v != '=') {
		*valid = false;
		return;
	}
	v++;
	v += strspn(v, blank);
	n -= (size_t)(v - s);
	while (n && strchr(blank, v[n - 1]))
		n--;
	/* Reject a repeated setting: the file has several profiles, and the choice would be
	 * ambiguous. */
	*valid = *valid && !*to && copy_header_value(to, size, v, n);
}

int s3_key_parse(struct s3_key *k, const char *text, size_t n, struct err *e)
{
	struct buf b = BUF_INIT;
	bool valid = !memchr(text, 0, n);
	const char *s;

	memset(k, 0, sizeof *k);
	buf_put(&b, text, n);
	buf_u8(&b, 0);
	for (s = (char *)b.data; *s; s += strcspn(s, "\n"), s += *s == '\n')
		parse_key_line(k, s, strcspn(s, "\n"), &valid);
	secret_release(&b);
	if (valid && *k->id && *k->secret)
		return 0;
	explicit_bzero(k, sizeof *k);
	return err_set(e, ERR_FORMAT,
		       "expected exactly one aws_access_key_id = ID and one "
		       "aws_secret_access_key = SECRET");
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
