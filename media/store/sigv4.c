/* canonical request -> its hash in the string to sign -> HMAC with a key that is made for
 * the day, the region and the service. */
#include "media/store/sigv4.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"

#include <inttypes.h>
#include <stdbool.h>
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

/* All but the unreserved characters of RFC 3986; slashes stay in paths. */
static void encode(struct buf *out, const char *s, bool path)
{
	for (; *s; s++)
		if ((*s >= '0' && *s <= '9') || (*s >= 'A' && *s <= 'Z') ||
		    (*s >= 'a' && *s <= 'z') || strchr(path ? "-._~/" : "-._~", *s))
			buf_u8(out, (uint8_t)*s);
		else
			buf_printf(out, "%%%02X", (uint8_t)*s);
}

static int compare(const struct sigv4_pair *a, const struct sigv4_pair *b)
{
	int rv = strcmp(a->name, b->name);

	return rv ? rv : strcmp(a->value, b->value);
}

static void sort(struct sigv4_pair *pairs, unsigned n)
{
	unsigned i, k;

	AN(n <= SIGV4_PAIRS_MAX);
	for (i = 1; i < n; i++)
		for (k = i; k && compare(&pairs[k], &pairs[k - 1]) < 0; k--) {
			struct sigv4_pair pair = pairs[k];

			pairs[k] = pairs[k - 1];
			pairs[k - 1] = pair;
		}
}

/* Names of ours are plain words, whose order is that of their encoded form. */
static void put_query(struct buf *out, const struct sigv4 *s)
{
	struct sigv4_pair pairs[SIGV4_PAIRS_MAX];
	unsigned i;

	memcpy(pairs, s->query, sizeof pairs);
	sort(pairs, s->n_query);
	for (i = 0; i < s->n_query; i++) {
		if (i)
			buf_u8(out, '&');
		encode(out, pairs[i].name, false);
		buf_u8(out, '=');
		encode(out, pairs[i].value, false);
	}
}

void sigv4_target(struct buf *out, const struct sigv4 *s)
{
	encode(out, s->path, true);
	if (s->n_query) {
		buf_u8(out, '?');
		put_query(out, s);
	}
}

static void put_names(struct buf *out, const struct sigv4_pair *fields, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++)
		buf_printf(out, "%s%s", i ? ";" : "", fields[i].name);
}

static void put_scope(struct buf *out, const struct sigv4 *s, const char *date)
{
	buf_printf(out, "%.8s/%s/%s/aws4_request", date, s->region, s->service);
}

static void canonical_hash(const struct sigv4 *s, const struct sigv4_pair *fields,
			   uint8_t out[SHA256_LEN])
{
	struct buf b = BUF_INIT;
	unsigned i;

	buf_printf(&b, "%s\n", s->method);
	encode(&b, s->path, true);
	buf_u8(&b, '\n');
	put_query(&b, s);
	buf_u8(&b, '\n');
	for (i = 0; i < s->n_fields; i++)
		buf_printf(&b, "%s:%s\n", fields[i].name, fields[i].value);
	buf_u8(&b, '\n');
	put_names(&b, fields, s->n_fields);
	buf_printf(&b, "\n%s", s->payload);
	sha256(b.data, b.len, out);
	buf_release(&b);
}

static void derive(uint8_t key[SHA256_LEN], const char *text, size_t n)
{
	hmac_sha256(key, key, SHA256_LEN, &(struct hash_part){ text, n }, 1);
}

static void signature(struct buf *out, const struct sigv4 *s, const struct sigv4_pair *fields,
		      const char *date)
{
	uint8_t key[SHA256_LEN], hash[SHA256_LEN];
	struct buf text = BUF_INIT, first = BUF_INIT;

	canonical_hash(s, fields, hash);
	buf_printf(&text, ALGORITHM "\n%s\n", date);
	put_scope(&text, s, date);
	buf_u8(&text, '\n');
	hex_append(&text, hash, sizeof hash);
	buf_printf(&first, "AWS4%s", s->secret);
	hmac_sha256(key, first.data, first.len, &(struct hash_part){ date, 8 }, 1);
	derive(key, s->region, strlen(s->region));
	derive(key, s->service, strlen(s->service));
	derive(key, "aws4_request", 12);
	derive(key, (char *)text.data, text.len);
	hex_append(out, key, sizeof key);
	explicit_bzero(first.data, first.cap);
	buf_release(&first);
	buf_release(&text);
}

void sigv4_authorization(struct buf *out, const struct sigv4 *s)
{
	struct sigv4_pair fields[SIGV4_PAIRS_MAX];
	char date[SIGV4_DATE];

	memcpy(fields, s->fields, sizeof fields);
	sort(fields, s->n_fields);
	sigv4_date(date, s->time_s);
	buf_printf(out, ALGORITHM " Credential=%s/", s->id);
	put_scope(out, s, date);
	buf_puts(out, ",SignedHeaders=");
	put_names(out, fields, s->n_fields);
	buf_puts(out, ",Signature=");
	signature(out, s, fields, date);
}

static void add(struct sigv4 *s, const char *name, const char *value)
{
	AN(s->n_query < SIGV4_PAIRS_MAX);
	s->query[s->n_query++] = (struct sigv4_pair){ name, value };
}

void sigv4_presign(struct buf *out, const struct sigv4 *from, uint32_t seconds, const char *token)
{
	struct buf credential = BUF_INIT, names = BUF_INIT;
	char date[SIGV4_DATE], expires[12];
	struct sigv4 s = *from;

	sort(s.fields, s.n_fields);
	sigv4_date(date, s.time_s);
	snprintf(expires, sizeof expires, "%" PRIu32, seconds);
	buf_printf(&credential, "%s/", s.id);
	put_scope(&credential, &s, date);
	buf_u8(&credential, 0);
	put_names(&names, s.fields, s.n_fields);
	buf_u8(&names, 0);
	s.payload = SIGV4_UNSIGNED;
	add(&s, "X-Amz-Algorithm", ALGORITHM);
	add(&s, "X-Amz-Credential", (char *)credential.data);
	add(&s, "X-Amz-Date", date);
	add(&s, "X-Amz-Expires", expires);
	add(&s, "X-Amz-SignedHeaders", (char *)names.data);
	if (token)
		add(&s, "X-Amz-Security-Token", token);
	sigv4_target(out, &s);
	buf_puts(out, "&X-Amz-Signature=");
	signature(out, &s, s.fields, date);
	buf_release(&credential);
	buf_release(&names);
}
