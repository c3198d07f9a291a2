/* Safety numbers and their QR codes, compatible with Signal's fingerprints. See safety.h. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/cursor.h"
#include "base/err.h"
#include "client/e2ee/account/safety.h"

#include <sodium.h>
#include <stdio.h>

enum { ITERATIONS = 5200, VERSION = 1 };

void safety_fingerprint_raw(uint8_t fingerprint[SAFETY_HASH], const void *key, size_t key_len,
			    const void *id, size_t id_len)
{
	uint8_t h[crypto_hash_sha512_BYTES], first[2 + 256] = { 0, 0 };
	crypto_hash_sha512_state st;
	int i;

	AN(key_len + id_len > 0 && key_len + id_len <= 256);
	memcpy(first + 2, key, key_len);
	memcpy(first + 2 + key_len, id, id_len);
	for (i = 0; i < ITERATIONS; i++) {
		crypto_hash_sha512_init(&st);
		if (i == 0)
			crypto_hash_sha512_update(&st, first, 2 + key_len + id_len);
		else
			crypto_hash_sha512_update(&st, h, sizeof h);
		crypto_hash_sha512_update(&st, key, key_len);
		crypto_hash_sha512_final(&st, h);
	}
	memcpy(fingerprint, h, SAFETY_HASH);
}

void safety_fingerprint(uint8_t fingerprint[SAFETY_HASH], const uint8_t aik[PRIM_KEY],
			uint64_t account)
{
	uint8_t id[8];

	put_be64(id, account);
	safety_fingerprint_raw(fingerprint, aik, PRIM_KEY, id, sizeof id);
}

/* Formats one fingerprint as 30 digits. */
static void format_fingerprint(char out[31], const uint8_t fingerprint[SAFETY_HASH])
{
	uint64_t v;
	int i, k;

	for (i = 0; i < 6; i++) {
		for (v = 0, k = 0; k < 5; k++)
			v = v << 8 | fingerprint[5 * i + k];
		snprintf(out + 5 * i, 6, "%05u", (unsigned)(v % 100000));
	}
}

void safety_digits(char out[SAFETY_DIGITS + 1], const uint8_t a[SAFETY_HASH],
		   const uint8_t b[SAFETY_HASH])
{
	char x[31], y[31];
	bool x_first;

	format_fingerprint(x, a);
	format_fingerprint(y, b);
	x_first = strcmp(x, y) <= 0;
	memcpy(out, x_first ? x : y, 30);
	memcpy(out + 30, x_first ? y : x, 31);
}

/* The constant protobuf tags and lengths that precede the two fingerprints. */
static const uint8_t frame[] = { 0x08, VERSION, 0x12, 34, 0x0a, 32, /* own */
				 0x1a, 34,	0x0a, 32 /* peer */ };

void safety_qr(uint8_t out[SAFETY_QR], const uint8_t own[SAFETY_HASH],
	       const uint8_t peer[SAFETY_HASH])
{
	static_assert(sizeof frame + 2 * SAFETY_HASH == SAFETY_QR,
		      "SAFETY_QR must match the layout");
	memcpy(out, frame, 6);
	memcpy(out + 6, own, SAFETY_HASH);
	memcpy(out + 6 + SAFETY_HASH, frame + 6, 4);
	memcpy(out + 10 + SAFETY_HASH, peer, SAFETY_HASH);
}

int safety_qr_check(const void *scanned, size_t n, const uint8_t own[SAFETY_HASH],
		    const uint8_t peer[SAFETY_HASH])
{
	uint8_t expected[SAFETY_QR];
	struct cursor c = cursor_of(scanned, n);
	uint64_t version;

	if (cursor_u8(&c) != frame[0] || c.bad)
		return ERR_FORMAT;
	version = cursor_varint(&c);
	if (c.bad)
		return ERR_FORMAT;
	if (version != VERSION)
		return ERR_VERSION;
	safety_qr(expected, peer, own); /* the contact lists its own fingerprint first */
	if (n != SAFETY_QR || memcmp(scanned, expected, 6) ||
	    memcmp((const uint8_t *)scanned + 6 + SAFETY_HASH, frame + 6, 4))
		return ERR_FORMAT;
	return prim_equal(scanned, expected, SAFETY_QR) ? 0 : ERR_CHECKSUM;
}

#define SCHEME "quipu:safety?c="

void safety_text(char out[SAFETY_TEXT + 1], const uint8_t own[SAFETY_HASH],
		 const uint8_t peer[SAFETY_HASH])
{
	uint8_t code[SAFETY_QR];
	struct buf b = BUF_INIT;

	safety_qr(code, own, peer);
	buf_put(&b, SCHEME, strlen(SCHEME));
	base64url_put(&b, code, sizeof code);
	buf_u8(&b, 0);
	AN(b.len == SAFETY_TEXT + 1);
	memcpy(out, b.data, b.len);
	buf_release(&b);
}

int safety_text_check(const char *text, const uint8_t own[SAFETY_HASH],
		      const uint8_t peer[SAFETY_HASH])
{
	struct buf b = BUF_INIT;
	int rv = ERR_FORMAT;

	if (strncmp(text, SCHEME, strlen(SCHEME)) == 0 &&
	    base64url_get(&b, text + strlen(SCHEME), strlen(text + strlen(SCHEME))))
		rv = safety_qr_check(b.data, b.len, own, peer);
	buf_release(&b);
	return rv;
}
