/* The cryptography for linking a new device to an account. The new device posts a link request with
 * its public keys, and shows their hash in a QR code. The primary device scans the code and
 * responds with a grant: the account's secrets, encrypted to the new device. linking.h describes
 * the formats. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "client/e2ee/account/linking.h"

#include <sodium.h>
#include <stdio.h>

#define KEY_LABEL "quipu/1 link"
#define DIGITS_LABEL "quipu/1 link-confirm"

#define ASSERT_SIZE(actual, expected) \
	_Static_assert((actual) == (expected), "size must match libsodium")
ASSERT_SIZE(LINKING_KEM_PK, crypto_kem_xwing_PUBLICKEYBYTES);
ASSERT_SIZE(LINKING_KEM_CT, crypto_kem_xwing_CIPHERTEXTBYTES);
ASSERT_SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SECRETKEYBYTES);
ASSERT_SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SEEDBYTES);
ASSERT_SIZE(PRIM_KEY, crypto_kem_xwing_SHAREDSECRETBYTES);

/* ---- the link request -------------------------------------------------------------------- */

void linking_start(struct linking_request *request, uint8_t seed[LINKING_KEM_SEED], struct rand *r)
{
	uint8_t sk[crypto_kem_xwing_SECRETKEYBYTES];

	memset(request, 0, sizeof *request);
	rand_fill(r, seed, LINKING_KEM_SEED);
	AZ(crypto_kem_xwing_seed_keypair(request->kem, sk, seed));
	/* X-Wing's private key is its seed. */
	AN(prim_equal(sk, seed, sizeof sk));
	prim_wipe(sk, sizeof sk);
}

/* ---- the QR code */

#define QR_PREFIX "quipu:link?v="
#define QR_VERSION "1"
#define QR_ID "&id="
#define QR_HASH "&h="
enum { ID_CHARS = 22, HASH_CHARS = 43 }; /* base64url of 16 and of 32 bytes */

void linking_code_from_request(struct linking_code *c, const struct linking_request *request)
{
	const struct hash_part parts[] = { { request->kem, sizeof request->kem },
					   { request->ik, sizeof request->ik },
					   { request->auth, sizeof request->auth } };

	memcpy(c->id, request->id, sizeof c->id);
	sha256_parts(parts, 3, c->h);
}

void linking_qr_format(char out[LINKING_QR + 1], const struct linking_code *c)
{
	struct buf b = BUF_INIT;

	buf_puts(&b, QR_PREFIX QR_VERSION QR_ID);
	base64url_put(&b, c->id, sizeof c->id);
	buf_puts(&b, QR_HASH);
	base64url_put(&b, c->h, sizeof c->h);
	AN(b.len == LINKING_QR);
	memcpy(out, b.data, b.len);
	out[b.len] = 0;
	buf_release(&b);
}

/* Decodes `chars` base64url characters, which must yield exactly `len` bytes. */
static bool parse_base64(struct cursor *c, size_t chars, uint8_t *out, size_t len)
{
	const uint8_t *p = cursor_bytes(c, chars);
	struct buf b = BUF_INIT;
	bool ok = p && base64url_get(&b, (const char *)p, chars) && b.len == len;

	if (ok)
		memcpy(out, b.data, len);
	buf_release(&b);
	return ok;
}

static bool expect_literal(struct cursor *c, const char *text)
{
	size_t n = strlen(text);
	const uint8_t *p = cursor_bytes(c, n);

	return p && memcmp(p, text, n) == 0;
}

int linking_qr_parse(struct linking_code *c, const char *text, size_t n)
{
	struct cursor cur = cursor_of(text, n);
	size_t version_len;

	if (!expect_literal(&cur, QR_PREFIX))
		return ERR_FORMAT;
	while (cursor_left(&cur) && *cur.p >= '0' && *cur.p <= '9')
		cur.p++;
	version_len = (size_t)((const char *)cur.p - text) - strlen(QR_PREFIX);
	if (version_len && (version_len != strlen(QR_VERSION) || cur.p[-1] != *QR_VERSION))
		return ERR_VERSION;
	if (version_len == 0 || !expect_literal(&cur, QR_ID) ||
	    !parse_base64(&cur, ID_CHARS, c->id, sizeof c->id) || !expect_literal(&cur, QR_HASH) ||
	    !parse_base64(&cur, HASH_CHARS, c->h, sizeof c->h) || !cursor_done(&cur))
		return ERR_FORMAT;
	return 0;
}

/* ---- the grant */

static void encode_grant(const struct linking_grant *g, struct buf *out)
{
	buf_reserve(out, 1024 + g->list.len);
	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_uint(out, 1, g->account);
	fields_put_bytes(out, 2, g->aik, sizeof g->aik);
	fields_put_bytes(out, 3, g->list.data, g->list.len);
	fields_put_bytes(out, 4, g->state_key, sizeof g->state_key);
}

static int decode_grant(struct linking_grant *g, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_begin(&c);

	memset(g, 0, sizeof *g);
	fields_require(&f, 1);
	g->account = fields_uint(&f, UINT64_MAX);
	fields_require(&f, 2);
	fields_exact(&f, g->aik, sizeof g->aik);
	fields_require(&f, 3);
	g->list = fields_bytes(&f, LINKING_LIST_MAX);
	fields_require(&f, 4);
	fields_exact(&f, g->state_key, sizeof g->state_key);
	fields_skip_rest(&f, 4);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

static void derive_key_and_digits(uint8_t key[PRIM_KEY], char digits[LINKING_DIGITS + 1],
				  const uint8_t secret[PRIM_KEY])
{
	uint8_t bytes[4];

	prim_derive(key, PRIM_KEY, secret, PRIM_KEY, KEY_LABEL);
	prim_derive(bytes, sizeof bytes, secret, PRIM_KEY, DIGITS_LABEL);
	snprintf(digits, LINKING_DIGITS + 1, "%06u", get_be32(bytes) % 1000000);
}

/* Each key encrypts a single grant, so a constant nonce is safe. */
static const uint8_t nonce[PRIM_AEAD_NONCE];

int linking_encrypt_grant(const struct linking_request *request, const struct linking_code *scanned,
			  const struct linking_grant *g, struct rand *r, struct buf *out,
			  char digits[LINKING_DIGITS + 1], struct err *e)
{
	uint8_t secret[PRIM_KEY], key[PRIM_KEY], kem_randomness[64];
	struct linking_code code;
	struct buf plaintext = BUF_INIT;
	int rv;

	AN(g->list.len <= LINKING_LIST_MAX);
	linking_code_from_request(&code, request);
	if (!prim_equal(&code, scanned, sizeof code))
		return err_set(e, ERR_CHECKSUM,
			       "cannot link device: the keys from the server do not match "
			       "the scanned code");
	rand_fill(r, kem_randomness, sizeof kem_randomness);
	rv = crypto_kem_xwing_enc_deterministic(buf_reserve(out, LINKING_KEM_CT), secret,
						request->kem, kem_randomness);
	prim_wipe(kem_randomness, sizeof kem_randomness);
	if (rv)
		return err_set(e, ERR_INVALID,
			       "cannot link device: the new device's KEM key is invalid");
	out->len += LINKING_KEM_CT;
	derive_key_and_digits(key, digits, secret);
	encode_grant(g, &plaintext);
	prim_aead_encrypt(buf_extend(out, plaintext.len + PRIM_AEAD_TAG), key, nonce, &code,
			  sizeof code, plaintext.data, plaintext.len);
	prim_wipe_buf(&plaintext);
	prim_wipe(secret, sizeof secret);
	prim_wipe(key, sizeof key);
	return 0;
}

int linking_decrypt_grant(const struct linking_request *request,
			  const uint8_t seed[LINKING_KEM_SEED], const void *encrypted, size_t n,
			  struct buf *plaintext, struct linking_grant *g,
			  char digits[LINKING_DIGITS + 1], struct err *e)
{
	uint8_t secret[PRIM_KEY], key[PRIM_KEY], *text;
	const uint8_t *p = encrypted;
	struct linking_code code;
	size_t len;
	int rv;

	if (n < LINKING_KEM_CT + PRIM_AEAD_TAG)
		return err_set(e, ERR_FORMAT,
			       "cannot link device: the primary device's response is truncated");
	len = n - LINKING_KEM_CT;
	linking_code_from_request(&code, request);
	if (crypto_kem_xwing_dec(secret, p, seed))
		return err_set(
			e, ERR_CHECKSUM,
			"cannot link device: the response was not encrypted for this device");
	derive_key_and_digits(key, digits, secret);
	prim_wipe(secret, sizeof secret);
	text = buf_reserve(plaintext, len);
	rv = prim_aead_decrypt(text, key, nonce, &code, sizeof code, p + LINKING_KEM_CT, len);
	prim_wipe(key, sizeof key);
	if (rv)
		return err_set(
			e, ERR_CHECKSUM,
			"cannot link device: the response was not encrypted for this device");
	plaintext->len += len - PRIM_AEAD_TAG;
	if (decode_grant(g, text, len - PRIM_AEAD_TAG))
		return err_set(e, ERR_FORMAT,
			       "cannot link device: the primary device's response is malformed");
	return 0;
}
