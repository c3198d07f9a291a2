/* Builds download URLs for nginx secure_link and Amazon CloudFront. signed_url.h gives the
 * formats. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/json_writer.h"
#include "base/crypto/hash.h"
#include "base/crypto/jws.h"
#include "base/crypto/secret.h"
#include "media/cdn/signed_url.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SECRET_MIN 16
#define SECRET_MAX 200

struct url_signer {
	char *url;
	const char *path; /* the path within `url`; may be empty */
	char *key;	  /* path of the key file; empty for unsigned URLs */
	char *key_id;	  /* CloudFront key ID, or empty */
	struct buf secret;
	struct jws_key *rsa; /* CloudFront private key */
	bool flat;	     /* objects are at URL/NAME instead of URL/ab/NAME */
};

/* Returns true if `s` needs no quoting in a URL or an nginx configuration file. */
static bool is_safe_string(const char *s, const char *extra)
{
	for (; *s; s++)
		if (!strchr("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_",
			    *s) &&
		    !strchr(extra, *s))
			return false;
	return true;
}

static int parse_secret(struct url_signer *s, struct buf *b, struct err *e)
{
	while (b->len && (b->data[b->len - 1] == '\n' || b->data[b->len - 1] == '\r'))
		b->len--;
	buf_u8(b, 0);
	if (b->len <= SECRET_MIN || b->len > SECRET_MAX + 1 ||
	    strlen((char *)b->data) != b->len - 1 || !is_safe_string((char *)b->data, ""))
		return err_set(e, ERR_CONFIG,
			       "%s: expected one line of %u to %u letters, digits, - and _", s->key,
			       SECRET_MIN, SECRET_MAX);
	return 0;
}

int url_signer_reload(struct url_signer *s, struct err *e)
{
	struct buf b = BUF_INIT, old = s->secret;
	struct jws_key *rsa = NULL;
	int rv;

	if (!*s->key)
		return 0;
	rv = secret_read(s->key, &b, e);
	if (!rv && *s->key_id) {
		rv = jws_key_read(&rsa, JWS_RS256, b.data, b.len, e);
		if (rv)
			err_wrap(e, "%s", s->key);
	} else if (!rv) {
		rv = parse_secret(s, &b, e);
	}
	if (!rv) {
		jws_key_free(s->rsa);
		s->rsa = rsa;
		s->secret = b;
		b = old;
	}
	secret_release(&b);
	return rv ? err_wrap(e, "media.origin_key") : 0;
}

int url_signer_open(struct url_signer **out, const char *url, const char *key, const char *key_id,
		    bool flat, struct err *e)
{
	const char *host = !strncmp(url, "https://", 8) ? url + 8 :
			   !strncmp(url, "http://", 7)	? url + 7 :
							  "";
	struct url_signer *s;
	size_t n;
	int rv;

	if (!*host || *host == '/' || !is_safe_string(host, ".:/[]~"))
		return err_set(e, ERR_CONFIG,
			       "media.origin_url: expected http://HOST/PATH or "
			       "https://HOST/PATH, without a query or special characters");
	if (!is_safe_string(key_id, "") || (*key_id && !*key))
		return err_set(e, ERR_CONFIG,
			       "media.origin_key_id: the ID must consist of letters and "
			       "digits, and requires a private key file in media.origin_key");
	s = xcalloc(1, sizeof *s);
	s->url = xstrdup(url);
	s->key = xstrdup(key);
	s->key_id = xstrdup(key_id);
	s->flat = flat;
	for (n = strlen(s->url); s->url[n - 1] == '/'; n--)
		s->url[n - 1] = 0;
	s->path = strchr(s->url + (host - url), '/');
	if (!s->path)
		s->path = "";
	rv = url_signer_reload(s, e);
	if (rv) {
		url_signer_free(s);
		return rv;
	}
	*out = s;
	return 0;
}

void url_signer_free(struct url_signer *s)
{
	if (!s)
		return;
	secret_release(&s->secret);
	jws_key_free(s->rsa);
	free(s->key_id);
	free(s->url);
	free(s->key);
	free(s);
}

/* Appends the query string for nginx secure_link. */
static void put_md5(const struct url_signer *s, const struct buf *path, uint64_t expires_s,
		    struct buf *out)
{
	struct digest *d = digest_new(DIGEST_MD5);
	uint8_t sum[DIGEST_LEN];
	char expires[24];

	snprintf(expires, sizeof expires, "%" PRIu64, expires_s);
	digest_put(d, expires, strlen(expires));
	digest_put(d, s->path, strlen(s->path));
	digest_put(d, path->data, path->len);
	digest_put(d, " ", 1);
	digest_put(d, s->secret.data, s->secret.len - 1);
	digest_end(d, sum);
	buf_printf(out, "?expires=%s&md5=", expires);
	base64url_put(out, sum, MD5_LEN);
}

/* Signs the URL that starts at offset url_start of `out`. CloudFront's base64 uses '-', '~' and
 * '_' in place of '+', '/' and '='. */
static void put_cloudfront(const struct url_signer *s, uint64_t expires_s, size_t url_start,
			   struct buf *out)
{
	struct buf policy = BUF_INIT, sig = BUF_INIT;
	struct json_writer w = json_writer_open(&policy);
	size_t at;

	json_begin_array(&w, "Statement");
	json_begin_object(&w, NULL);
	json_put_text(&w, "Resource", out->data + url_start, out->len - url_start);
	json_begin_object(&w, "Condition");
	json_begin_object(&w, "DateLessThan");
	json_put_u64(&w, "AWS:EpochTime", expires_s);
	json_writer_close(&w);
	jws_sign(&sig, s->rsa, policy.data, policy.len);
	buf_printf(out, "?Expires=%" PRIu64 "&Key-Pair-Id=%s&Signature=", expires_s, s->key_id);
	at = out->len;
	base64_put(out, sig.data, sig.len);
	for (; at < out->len; at++)
		out->data[at] = out->data[at] == '+' ? '-' :
				out->data[at] == '/' ? '~' :
				out->data[at] == '=' ? '_' :
						       out->data[at];
	buf_puts(out, "&Hash-Algorithm=SHA256");
	buf_release(&sig);
	buf_release(&policy);
}

void url_signer_sign(const struct url_signer *s, const char *name, uint64_t expires_s,
		     struct buf *out)
{
	struct buf path = BUF_INIT;
	size_t url_start = out->len;

	if (s->flat)
		buf_printf(&path, "/%s", name);
	else
		buf_printf(&path, "/%.2s/%s", name, name);
	buf_puts(out, s->url);
	buf_put(out, path.data, path.len);
	if (s->rsa)
		put_cloudfront(s, expires_s, url_start, out);
	else if (*s->key)
		put_md5(s, &path, expires_s, out);
	buf_release(&path);
}
