#include "client/e2ee/linking.h"
#include "base/assert.h"
#include "base/codec/base64.h"

#include <sodium.h>
#include <stdio.h>

#define KEY_LABEL "quipu/1 link"
#define DIGITS_LABEL "quipu/1 link-confirm"

#define SIZE(ours, theirs) _Static_assert((ours) == (theirs), "libsodium's size")
SIZE(LINKING_KEM_PK, crypto_kem_xwing_PUBLICKEYBYTES);
SIZE(LINKING_KEM_CT, crypto_kem_xwing_CIPHERTEXTBYTES);
SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SECRETKEYBYTES);
SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SEEDBYTES);
SIZE(PRIM_KEY, crypto_kem_xwing_SHAREDSECRETBYTES);

/* ---- the offer */

void linking_start(struct linking_offer *o, uint8_t seed[LINKING_KEM_SEED], struct rand *r)
{
	uint8_t sk[crypto_kem_xwing_SECRETKEYBYTES];

	memset(o, 0, sizeof *o);
	rand_fill(r, seed, LINKING_KEM_SEED);
	AZ(crypto_kem_xwing_seed_keypair(o->kem, sk, seed));
	/* X-Wing's private key is its seed. */
	AN(prim_equal(sk, seed, sizeof sk));
	prim_wipe(sk, sizeof sk);
}

void linking_offer_put(const struct linking_offer *o, struct buf *out)
{
	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_bytes(out, 1, o->id, sizeof o->id);
	fields_put_bytes(out, 2, o->kem, sizeof o->kem);
	fields_put_bytes(out, 3, o->ik, sizeof o->ik);
	fields_put_bytes(out, 4, o->auth, sizeof o->auth);
}

int linking_offer_get(struct linking_offer *o, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_of(&c);

	fields_need(&f, 1);
	fields_exact(&f, o->id, sizeof o->id);
	fields_need(&f, 2);
	fields_exact(&f, o->kem, sizeof o->kem);
	fields_need(&f, 3);
	fields_exact(&f, o->ik, sizeof o->ik);
	fields_need(&f, 4);
	fields_exact(&f, o->auth, sizeof o->auth);
	fields_end(&f);
	return cursor_done(&c) ? 0 : err_set(e, ERR_FORMAT, "no offer to link a device");
}

/* ---- the QR code */

#define QR_HEAD "quipu:link?v="
#define QR_VERSION "1"
#define QR_ID "&id="
#define QR_HASH "&h="
enum { ID_CHARS = 22, HASH_CHARS = 43 }; /* base64url of 16 and of 32 bytes */

void linking_code_of(struct linking_code *c, const struct linking_offer *o)
{
	const struct hash_part parts[] = { { o->kem, sizeof o->kem },
					   { o->ik, sizeof o->ik },
					   { o->auth, sizeof o->auth } };

	memcpy(c->id, o->id, sizeof c->id);
	sha256_parts(parts, 3, c->h);
}

void linking_qr(char out[LINKING_QR + 1], const struct linking_code *c)
{
	struct buf b = BUF_INIT;

	buf_puts(&b, QR_HEAD QR_VERSION QR_ID);
	base64url_put(&b, c->id, sizeof c->id);
	buf_puts(&b, QR_HASH);
	base64url_put(&b, c->h, sizeof c->h);
	AN(b.len == LINKING_QR);
	memcpy(out, b.data, b.len);
	out[b.len] = 0;
	buf_release(&b);
}

/* Characters that stand for exactly `len` bytes. */
static bool take_base64(struct cursor *c, size_t chars, uint8_t *out, size_t len)
{
	const uint8_t *p = cursor_bytes(c, chars);
	struct buf b = BUF_INIT;
	bool ok = p && base64url_get(&b, (const char *)p, chars) && b.len == len;

	if (ok)
		memcpy(out, b.data, len);
	buf_release(&b);
	return ok;
}

static bool take_text(struct cursor *c, const char *text)
{
	size_t n = strlen(text);
	const uint8_t *p = cursor_bytes(c, n);

	return p && memcmp(p, text, n) == 0;
}

int linking_qr_read(struct linking_code *c, const char *text, size_t n)
{
	struct cursor cur = cursor_of(text, n);
	size_t version; /* its digits */

	if (!take_text(&cur, QR_HEAD))
		return ERR_FORMAT;
	while (cursor_left(&cur) && *cur.p >= '0' && *cur.p <= '9')
		cur.p++;
	version = (size_t)((const char *)cur.p - text) - strlen(QR_HEAD);
	if (version && (version != strlen(QR_VERSION) || cur.p[-1] != *QR_VERSION))
		return ERR_VERSION;
	if (version == 0 || !take_text(&cur, QR_ID) ||
	    !take_base64(&cur, ID_CHARS, c->id, sizeof c->id) || !take_text(&cur, QR_HASH) ||
	    !take_base64(&cur, HASH_CHARS, c->h, sizeof c->h) || !cursor_done(&cur))
		return ERR_FORMAT;
	return 0;
}

/* ---- the grant */

static void grant_put(const struct linking_grant *g, struct buf *out)
{
	buf_reserve(out, 1024 + g->list.n + ATTACHMENT_THUMB_MAX);
	cbor_put_head(out, CBOR_MAP, g->has_archive ? 5 : 4);
	fields_put_uint(out, 1, g->account);
	fields_put_bytes(out, 2, g->aik, sizeof g->aik);
	fields_put_bytes(out, 3, g->list.p, g->list.n);
	fields_put_bytes(out, 4, g->state_key, sizeof g->state_key);
	if (g->has_archive) {
		cbor_put_head(out, CBOR_UINT, 5);
		attachment_put(out, &g->archive);
	}
}

static int grant_get(struct linking_grant *g, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_of(&c);

	memset(g, 0, sizeof *g);
	fields_need(&f, 1);
	g->account = fields_uint(&f, UINT64_MAX);
	fields_need(&f, 2);
	fields_exact(&f, g->aik, sizeof g->aik);
	fields_need(&f, 3);
	g->list = fields_bytes(&f, LINKING_LIST_MAX);
	fields_need(&f, 4);
	fields_exact(&f, g->state_key, sizeof g->state_key);
	if (fields_take(&f, 5)) {
		attachment_get(&c, &g->archive);
		g->has_archive = true;
	}
	fields_end(&f);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

static void derive(uint8_t key[PRIM_KEY], char digits[LINKING_DIGITS + 1],
		   const uint8_t secret[PRIM_KEY])
{
	uint8_t four[4];

	prim_derive(key, PRIM_KEY, secret, PRIM_KEY, KEY_LABEL);
	prim_derive(four, sizeof four, secret, PRIM_KEY, DIGITS_LABEL);
	snprintf(digits, LINKING_DIGITS + 1, "%06u", get_be32(four) % 1000000);
}

/* The key belongs to one grant, so its nonce may be fixed. */
static const uint8_t nonce[PRIM_AEAD_NONCE];

int linking_seal(const struct linking_offer *o, const struct linking_code *scanned,
		 const struct linking_grant *g, struct rand *r, struct buf *out,
		 char digits[LINKING_DIGITS + 1], struct err *e)
{
	uint8_t secret[PRIM_KEY], key[PRIM_KEY], dice[64];
	struct linking_code code;
	struct buf clear = BUF_INIT;
	int rv;

	AN(g->list.n <= LINKING_LIST_MAX);
	linking_code_of(&code, o);
	if (!prim_equal(&code, scanned, sizeof code))
		return err_set(e, ERR_CHECKSUM,
			       "the keys are not those of the device that was scanned");
	rand_fill(r, dice, sizeof dice);
	rv = crypto_kem_xwing_enc_deterministic(buf_reserve(out, LINKING_KEM_CT), secret, o->kem,
						dice);
	prim_wipe(dice, sizeof dice);
	if (rv)
		return err_set(e, ERR_INVALID, "the new device's key is none");
	out->len += LINKING_KEM_CT;
	derive(key, digits, secret);
	grant_put(g, &clear);
	prim_aead_seal(buf_extend(out, clear.len + PRIM_AEAD_TAG), key, nonce, &code, sizeof code,
		       clear.data, clear.len);
	prim_wipe_buf(&clear);
	prim_wipe(secret, sizeof secret);
	prim_wipe(key, sizeof key);
	return 0;
}

int linking_open(const struct linking_offer *o, const uint8_t seed[LINKING_KEM_SEED],
		 const void *sealed, size_t n, struct buf *clear, struct linking_grant *g,
		 char digits[LINKING_DIGITS + 1], struct err *e)
{
	uint8_t secret[PRIM_KEY], key[PRIM_KEY], *text;
	const uint8_t *p = sealed;
	struct linking_code code;
	size_t len;
	int rv;

	if (n < LINKING_KEM_CT + PRIM_AEAD_TAG)
		return err_set(e, ERR_FORMAT, "no grant for a new device");
	len = n - LINKING_KEM_CT;
	linking_code_of(&code, o);
	if (crypto_kem_xwing_dec(secret, p, seed))
		return err_set(e, ERR_CHECKSUM, "a grant for another device");
	derive(key, digits, secret);
	prim_wipe(secret, sizeof secret);
	text = buf_reserve(clear, len);
	rv = prim_aead_open(text, key, nonce, &code, sizeof code, p + LINKING_KEM_CT, len);
	prim_wipe(key, sizeof key);
	if (rv)
		return err_set(e, ERR_CHECKSUM, "a grant for another device");
	clear->len += len - PRIM_AEAD_TAG;
	if (grant_get(g, text, len - PRIM_AEAD_TAG))
		return err_set(e, ERR_FORMAT, "a grant that is damaged");
	return 0;
}
