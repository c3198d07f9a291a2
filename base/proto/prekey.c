/* Encodes, signs and validates prekeys and prekey bundles. The formats are described in
 * prekey.h. */
#include "base/proto/prekey.h"
#include "base/assert.h"

enum { HAS_ONE_TIME = 1, HAS_KEM = 2 };

/* ---- Key validation ---------------------------------------------------------------------- */

bool prekey_dh_key_ok(const uint8_t key[PREKEY_DH_LEN])
{
	/* Small-order points on the curve or its twist. The range check below excludes p - 1. */
	static const uint8_t small[][PREKEY_DH_LEN] = {
		{ 0 },
		{ 1 },
		{ 0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3,
		  0xfa, 0xf1, 0x9f, 0xc4, 0x6a, 0xda, 0x09, 0x8d, 0xeb, 0x9c, 0x32,
		  0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49, 0xb8, 0x00 },
		{ 0x5f, 0x9c, 0x95, 0xbc, 0xa3, 0x50, 0x8c, 0x24, 0xb1, 0xd0, 0xb1,
		  0x55, 0x9c, 0x83, 0xef, 0x5b, 0x04, 0x44, 0x5c, 0xc4, 0x58, 0x1c,
		  0x8e, 0x86, 0xd8, 0x22, 0x4e, 0xdd, 0xd0, 0x9f, 0x11, 0x57 },
	};
	unsigned i;

	for (i = 0; i < sizeof small / sizeof *small; i++)
		if (memcmp(key, small[i], PREKEY_DH_LEN) == 0)
			return false;
	/* The little-endian value must be below p - 1 = 2^255 - 20 = 0x7fff...ffec. */
	if (key[31] != 0x7f)
		return key[31] < 0x7f;
	for (i = 30; i > 0; i--)
		if (key[i] != 0xff)
			return true;
	return key[0] < 0xec;
}

bool prekey_kem_key_ok(const uint8_t key[PREKEY_KEM_LEN])
{
	enum { Q = 3329, COEFFICIENT_BYTES = 1152 }; /* The matrix seed follows the coefficients. */
	unsigned i;

	for (i = 0; i < COEFFICIENT_BYTES; i += 3) {
		unsigned a = key[i] | (key[i + 1] & 15u) << 8;
		unsigned b = key[i + 1] >> 4 | (unsigned)key[i + 2] << 4;

		if (a >= Q || b >= Q)
			return false;
	}
	return true;
}

/* ---- Encoding and decoding --------------------------------------------------------------- */

static void prekey_signed_get(struct cursor *c, struct prekey_signed *k)
{
	cursor_copy(c, k, sizeof *k);
	if (k->id == 0 || !prekey_dh_key_ok(k->key) ||
	    (k->suite != PREKEY_SUITE_CLASSIC && k->suite != PREKEY_SUITE_HYBRID))
		c->bad = true;
}

static void prekey_one_time_get(struct cursor *c, struct prekey_one_time *k)
{
	cursor_copy(c, k, sizeof *k);
	if (k->id == 0 || !prekey_dh_key_ok(k->key))
		c->bad = true;
}

static void prekey_kem_get(struct cursor *c, struct prekey_kem *k)
{
	cursor_copy(c, k, sizeof *k);
	if (k->id == 0 || !prekey_kem_key_ok(k->key) ||
	    (k->kind != PREKEY_ONE_TIME && k->kind != PREKEY_LAST_RESORT))
		c->bad = true;
}

static unsigned get_count(struct cursor *c, unsigned max)
{
	unsigned n = cursor_u8(c);

	if (n > max)
		c->bad = true;
	return c->bad ? 0 : n;
}

/* Returns true if `b` may follow `a`: keys are sorted by kind and ID, with at most one
 * last-resort key. */
static bool kem_keys_ordered(const struct prekey_kem *a, const struct prekey_kem *b)
{
	if (a->kind != b->kind)
		return a->kind < b->kind;
	return a->kind == PREKEY_ONE_TIME && a->id < b->id;
}

int prekeys_decode(struct prekeys *k, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	unsigned i;

	memset(k, 0, sizeof *k);
	k->n_signed = get_count(&c, PREKEYS_SIGNED_MAX);
	for (i = 0; i < k->n_signed && !c.bad; i++) {
		prekey_signed_get(&c, &k->signed_keys[i]);
		if (i && k->signed_keys[i].suite <= k->signed_keys[i - 1].suite)
			c.bad = true;
	}
	k->n_kem = get_count(&c, PREKEYS_KEM_MAX);
	for (i = 0; i < k->n_kem && !c.bad; i++) {
		prekey_kem_get(&c, &k->kem[i]);
		if (i && !kem_keys_ordered(&k->kem[i - 1], &k->kem[i]))
			c.bad = true;
	}
	k->n_one_time = get_count(&c, PREKEYS_ONE_TIME_MAX);
	for (i = 0; i < k->n_one_time && !c.bad; i++) {
		prekey_one_time_get(&c, &k->one_time[i]);
		if (i && k->one_time[i].id <= k->one_time[i - 1].id)
			c.bad = true;
	}
	if (cursor_done(&c))
		return 0;
	memset(k, 0, sizeof *k);
	return err_set(e, ERR_FORMAT, "the prekeys are malformed or contain an invalid key");
}

void prekeys_encode(struct buf *out, const struct prekeys *k)
{
	AN(k->n_signed <= PREKEYS_SIGNED_MAX && k->n_kem <= PREKEYS_KEM_MAX &&
	   k->n_one_time <= PREKEYS_ONE_TIME_MAX);
	buf_u8(out, (uint8_t)k->n_signed);
	buf_put(out, k->signed_keys, k->n_signed * sizeof *k->signed_keys);
	buf_u8(out, (uint8_t)k->n_kem);
	buf_put(out, k->kem, k->n_kem * sizeof *k->kem);
	buf_u8(out, (uint8_t)k->n_one_time);
	buf_put(out, k->one_time, k->n_one_time * sizeof *k->one_time);
}

int prekey_bundle_decode(struct prekey_bundle *b, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	uint8_t flags;

	memset(b, 0, sizeof *b);
	b->device = cursor_u32(&c);
	b->list_epoch = cursor_u32(&c);
	cursor_copy(&c, b->identity, sizeof b->identity);
	prekey_signed_get(&c, &b->signed_key);
	flags = cursor_u8(&c);
	b->has_one_time = flags & HAS_ONE_TIME;
	b->has_kem = flags & HAS_KEM;
	if (b->has_one_time)
		prekey_one_time_get(&c, &b->one_time);
	if (b->has_kem)
		prekey_kem_get(&c, &b->kem);
	if (flags > (HAS_ONE_TIME | HAS_KEM) || b->device == 0 || b->list_epoch == 0 ||
	    (b->signed_key.suite == PREKEY_SUITE_CLASSIC ? flags != HAS_ONE_TIME : !b->has_kem))
		c.bad = true;
	if (cursor_done(&c))
		return 0;
	memset(b, 0, sizeof *b);
	return err_set(e, ERR_FORMAT, "malformed prekey bundle");
}

void prekey_bundle_encode(struct buf *out, const struct prekey_bundle *b)
{
	buf_u32(out, b->device);
	buf_u32(out, b->list_epoch);
	buf_put(out, b->identity, sizeof b->identity);
	buf_put(out, &b->signed_key, sizeof b->signed_key);
	buf_u8(out, (uint8_t)((b->has_one_time ? HAS_ONE_TIME : 0) | (b->has_kem ? HAS_KEM : 0)));
	if (b->has_one_time)
		buf_put(out, &b->one_time, sizeof b->one_time);
	if (b->has_kem)
		buf_put(out, &b->kem, sizeof b->kem);
}

/* ---- Signatures -------------------------------------------------------------------------- */

/* `type` is the suite of a signed prekey or the kind of a KEM prekey. */
static void build_signed_body(struct buf *b, uint8_t type, uint32_t id, const void *key, size_t n)
{
	buf_init(b);
	buf_u8(b, type);
	sign_u32(b, id);
	buf_put(b, key, n);
}

void prekey_signed_sign(struct prekey_signed *k, const struct sign_key *identity)
{
	struct buf b;

	if (k->suite == PREKEY_SUITE_CLASSIC) {
		sign_key32(k->signature, k->key, identity);
		return;
	}
	build_signed_body(&b, k->suite, k->id, k->key, sizeof k->key);
	sign_message(k->signature, SIGN_SPK, b.data, b.len, identity);
	buf_release(&b);
}

bool prekey_signed_verify(const struct prekey_signed *k, const uint8_t identity[SIGN_PUBLIC_LEN])
{
	struct buf b;
	bool ok;

	if (k->suite == PREKEY_SUITE_CLASSIC)
		return sign_verify_key32(k->signature, k->key, identity);
	build_signed_body(&b, k->suite, k->id, k->key, sizeof k->key);
	ok = sign_verify(k->signature, SIGN_SPK, b.data, b.len, identity);
	buf_release(&b);
	return ok;
}

void prekey_kem_sign(struct prekey_kem *k, const struct sign_key *identity)
{
	struct buf b;

	build_signed_body(&b, k->kind, k->id, k->key, sizeof k->key);
	sign_message(k->signature, SIGN_KEM_PREKEY, b.data, b.len, identity);
	buf_release(&b);
}

bool prekey_kem_verify(const struct prekey_kem *k, const uint8_t identity[SIGN_PUBLIC_LEN])
{
	struct buf b;
	bool ok;

	build_signed_body(&b, k->kind, k->id, k->key, sizeof k->key);
	ok = sign_verify(k->signature, SIGN_KEM_PREKEY, b.data, b.len, identity);
	buf_release(&b);
	return ok;
}

int prekeys_verify(const struct prekeys *k, const uint8_t identity[SIGN_PUBLIC_LEN], struct err *e)
{
	unsigned i;

	for (i = 0; i < k->n_signed; i++)
		if (!prekey_signed_verify(&k->signed_keys[i], identity))
			return err_set(e, ERR_SIGNATURE,
				       "invalid signature on the signed prekey of suite %u",
				       k->signed_keys[i].suite);
	for (i = 0; i < k->n_kem; i++)
		if (!prekey_kem_verify(&k->kem[i], identity))
			return err_set(e, ERR_SIGNATURE, "invalid signature on KEM prekey %u",
				       k->kem[i].id);
	return 0;
}
