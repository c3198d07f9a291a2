/* Parses the header values of the tus resumable upload protocol for the media service. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/decimal.h"
#include "media/transfer/tus.h"

#include <string.h>

bool tus_parse_number(const char *s, uint64_t max, uint64_t *v)
{
	return strlen(s) <= 15 && decimal_parse(s, strlen(s), max, v);
}

static bool parse_digest(const struct buf *b, uint8_t digest[SHA256_LEN])
{
	unsigned i;

	if (b->len == SHA256_LEN) {
		memcpy(digest, b->data, SHA256_LEN);
		return true;
	}
	if (b->len != 2 * SHA256_LEN)
		return false;
	for (i = 0; i < SHA256_LEN; i++) {
		int hi = hex_digit(b->data[2 * i]), lo = hex_digit(b->data[2 * i + 1]);

		if (hi < 0 || lo < 0)
			return false;
		digest[i] = (uint8_t)(hi << 4 | lo);
	}
	return true;
}

static bool parse_metadata_pair(const char *p, size_t n, uint8_t digest[SHA256_LEN],
				bool *has_digest)
{
	const char *space = memchr(p, ' ', n);
	size_t key = space ? (size_t)(space - p) : n;
	struct buf value = BUF_INIT;
	bool valid = true;

	if (space)
		valid = base64_get(&value, space + 1, n - key - 1);
	if (valid && key == 6 && !memcmp(p, "digest", 6))
		valid = *has_digest = parse_digest(&value, digest);
	buf_release(&value);
	return valid && key;
}

bool tus_parse_metadata(const char *s, uint8_t digest[SHA256_LEN], bool *has_digest)
{
	struct {
		const char *p;
		size_t n;
	} seen[TUS_KEYS_MAX];
	unsigned i, n = 0;

	*has_digest = false;
	for (;;) {
		size_t len, key;

		s += strspn(s, " ");
		len = strcspn(s, ",");
		key = strcspn(s, " ,");
		if (n == TUS_KEYS_MAX)
			return false;
		for (i = 0; i < n; i++)
			if (seen[i].n == key && !memcmp(seen[i].p, s, key))
				return false;
		seen[n].p = s;
		seen[n++].n = key;
		if (!parse_metadata_pair(s, len, digest, has_digest))
			return false;
		s += len;
		if (!*s)
			return true;
		s++;
	}
}

bool tus_parse_checksum(const char *s, struct tus_checksum *c)
{
	static const struct {
		const char *name;
		enum digest_kind kind;
		size_t n;
	} kinds[] = {
		{ "sha256 ", DIGEST_SHA256, SHA256_LEN },
		{ "sha1 ", DIGEST_SHA1, SHA1_LEN },
	};
	struct buf b = BUF_INIT;
	unsigned i;
	bool valid;

	for (i = 0; i < 2 && strncmp(s, kinds[i].name, strlen(kinds[i].name)); i++)
		;
	if (i == 2)
		return false;
	s += strlen(kinds[i].name);
	valid = base64_get(&b, s, strlen(s)) && b.len == kinds[i].n;
	if (valid) {
		c->kind = kinds[i].kind;
		c->n = b.len;
		memcpy(c->sum, b.data, b.len);
	}
	buf_release(&b);
	return valid;
}
