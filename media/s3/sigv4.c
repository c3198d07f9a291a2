/* AWS Signature Version 4. The hash of the canonical request goes into the string to sign,
 * which is authenticated with an HMAC key derived from the secret, date, region and service. */
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "media/s3/sigv4.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define ALGORITHM "AWS4-HMAC-SHA256"

void sigv4_date(char out[SIGV4_DATE], uint64_t time_s)
{
	time_t t = (time_t)time_s;
	struct tm tm;

	gmtime_r(&t, &tm);
	AN(strftime(out, SIGV4_DATE, "%Y%m%dT%H%M%SZ", &tm));
}

/* Percent-encodes all but the unreserved characters of RFC 3986. Paths keep their slashes. */
static void uri_encode(struct buf *out, const char *s, bool path)
{
	for (; *s; s++)
		if ((*s >= '0' && *s <= '9') || (*s >= 'A' && *s <= 'Z') ||
		    (*s >= 'a' && *s <= 'z') || strchr(path ? "-._~/" : "-._~", *s))
			buf_u8(out, (uint8_t)*s);
		else
			buf_printf(out, "%%%02X", (uint8_t)*s);
}

static int compare_pairs(const struct sigv4_pair *a, const struct sigv4_pair *b)
{
	int rv = strcmp(a->name, b->name);

	return rv ? rv : strcmp(a->value, b->value);
}

static void sort_pairs(struct sigv4_pair *pairs, unsigned n)
{
	unsigned i, k;

	AN(n <= SIGV4_PAIRS_MAX);
	for (i = 1; i < n; i++)
		for (k = i; k && compare_pairs(&pairs[k], &pairs[k - 1]) < 0; k--) {
			struct sigv4_pair pair = pairs[k];

			pairs[k] = pairs[k - 1];
			pairs[k - 1] = pair;
		}
}

/* Sorting before encoding is correct here because the parameter names need no encoding. */
static void put_query(struct buf *out, const struct sigv4 *s)
{
	struct sigv4_pair pairs[SIGV4_PAIRS_MAX];
	unsigned i;

	memcpy(pairs, s->query, sizeof pairs);
	sort_pairs(pairs, s->n_query);
	for (i = 0; i < s->n_query; i++) {
		if (i)
			buf_u8(out, '&');
		uri_encode(out, pairs[i].name, false);
		buf_u8(out, '=');
		uri_encode(out, pairs[i].value, false);
	}
}

void sigv4_target(struct buf *out, const struct sigv4 *s)
{
	uri_encode(out, s->path, true);
	if (s->n_query) {
		buf_u8(out, '?');
		put_query(out, s);
	}
}

static void put_header_names(struct buf *out, const struct sigv4_pair *headers, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++)
		buf_printf(out, "%s%s", i ? ";" : "", headers[i].name);
}

static void put_scope(struct buf *out, const struct sigv4 *s, const char *date)
{
	buf_printf(out, "%.8s/%s/%s/aws4_request", date, s->region, s->service);
}

static void canonical_hash(const struct sigv4 *s, const struct sigv4_pair *headers,
			   uint8_t out[SHA256_LEN])
{
	struct buf b = BUF_INIT;
	unsigned i;

	buf_printf(&b, "%s\n", s->method);
	uri_encode(&b, s->path, true);
	buf_u8(&b, '\n');
	put_query(&b, s);
	buf_u8(&b, '\n');
	for (i = 0; i < s->n_headers; i++)
		buf_printf(&b, "%s:%s\n", headers[i].name, headers[i].value);
	buf_u8(&b, '\n');
	put_header_names(&b, headers, s->n_headers);
	buf_printf(&b, "\n%s", s->payload);
	sha256(b.data, b.len, out);
	buf_release(&b);
}

static void chain_hmac(uint8_t key[SHA256_LEN], const char *text, size_t n)
{
	hmac_sha256(key, key, SHA256_LEN, &(struct hash_part){ text, n }, 1);
}

static void put_signature(struct buf *out, const struct sigv4 *s, const struct sigv4_pair *headers,
			  const char *date)
{
	uint8_t key[SHA256_LEN], hash[SHA256_LEN];
	struct buf text = BUF_INIT, root_key = BUF_INIT;

	canonical_hash(s, headers, hash);
	buf_printf(&text, ALGORITHM "\n%s\n", date);
	put_scope(&text, s, date);
	buf_u8(&text, '\n');
	hex_append(&text, hash, sizeof hash);
	buf_printf(&root_key, "AWS4%s", s->secret);
	hmac_sha256(key, root_key.data, root_key.len, &(struct hash_part){ date, 8 }, 1);
	chain_hmac(key, s->region, strlen(s->region));
	chain_hmac(key, s->service, strlen(s->service));
	chain_hmac(key, "aws4_request", 12);
	chain_hmac(key, (char *)text.data, text.len);
	hex_append(out, key, sizeof key);
	explicit_bzero(root_key.data, root_key.cap);
	buf_release(&root_key);
	buf_release(&text);
}

void sigv4_authorization(struct buf *out, const struct sigv4 *s)
{
	struct sigv4_pair headers[SIGV4_PAIRS_MAX];
	char date[SIGV4_DATE];

	memcpy(headers, s->headers, sizeof headers);
	sort_pairs(headers, s->n_headers);
	sigv4_date(date, s->time_s);
	buf_printf(out, ALGORITHM " Credential=%s/", s->id);
	put_scope(out, s, date);
	buf_puts(out, ",SignedHeaders=");
	put_header_names(out, headers, s->n_headers);
	buf_puts(out, ",Signature=");
	put_signature(out, s, headers, date);
}

static void add_query(struct sigv4 *s, const char *name, const char *value)
{
	AN(s->n_query < SIGV4_PAIRS_MAX);
	s->query[s->n_query++] = (struct sigv4_pair){ name, value };
}

void sigv4_presign(struct buf *out, const struct sigv4 *from, uint32_t seconds, const char *token)
{
	struct buf credential = BUF_INIT, names = BUF_INIT;
	char date[SIGV4_DATE], expires[12];
	struct sigv4 s = *from;

	sort_pairs(s.headers, s.n_headers);
	sigv4_date(date, s.time_s);
	snprintf(expires, sizeof expires, "%" PRIu32, seconds);
	buf_printf(&credential, "%s/", s.id);
	put_scope(&credential, &s, date);
	buf_u8(&credential, 0);
	put_header_names(&names, s.headers, s.n_headers);
	buf_u8(&names, 0);
	s.payload = SIGV4_UNSIGNED;
	add_query(&s, "X-Amz-Algorithm", ALGORITHM);
	add_query(&s, "X-Amz-Credential", (char *)credential.data);
	add_query(&s, "X-Amz-Date", date);
	add_query(&s, "X-Amz-Expires", expires);
	add_query(&s, "X-Amz-SignedHeaders", (char *)names.data);
	if (token)
		add_query(&s, "X-Amz-Security-Token", token);
	sigv4_target(out, &s);
	buf_puts(out, "&X-Amz-Signature=");
	put_signature(out, &s, s.headers, date);
	buf_release(&credential);
	buf_release(&names);
}
