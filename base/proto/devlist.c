/* Encodes, signs and verifies device lists. The format is described in devlist.h. */
#include "base/proto/devlist.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/codec/cbor.h"

/* ---- Encoding and decoding --------------------------------------------------------------- */

static unsigned count_suites(const struct devlist_device *d)
{
	unsigned n = 0;

	while (n < DEVLIST_SUITES_MAX && d->suites[n])
		n++;
	return n;
}

static void put_device(struct buf *b, const struct devlist_device *d)
{
	unsigned i, n = count_suites(d);

	cbor_put_head(b, CBOR_MAP, d->has_state_key ? 7 : 6);
	cbor_put_uint_at(b, 1, d->device);
	cbor_put_bytes_at(b, 2, d->identity, sizeof d->identity);
	cbor_put_bytes_at(b, 3, d->auth, sizeof d->auth);
	cbor_put_head(b, CBOR_UINT, 4);
	cbor_put_head(b, CBOR_ARRAY, n);
	for (i = 0; i < n; i++)
		cbor_put_head(b, CBOR_UINT, d->suites[i]);
	cbor_put_uint_at(b, 5, d->flags);
	cbor_put_bytes_at(b, 6, d->proof, sizeof d->proof);
	if (d->has_state_key)
		cbor_put_bytes_at(b, 7, d->state_key, sizeof d->state_key);
}

static void put_body(struct buf *b, const struct devlist *l)
{
	uint32_t i;

	AN(l->n <= DEVLIST_DEVICES_MAX);
	cbor_put_head(b, CBOR_MAP, l->has_succession ? 7 : 6);
	cbor_put_uint_at(b, 1, l->account);
	cbor_put_uint_at(b, 2, l->epoch);
	cbor_put_bytes_at(b, 3, l->previous, sizeof l->previous);
	cbor_put_uint_at(b, 4, l->day);
	cbor_put_bytes_at(b, 5, l->aik, sizeof l->aik);
	cbor_put_head(b, CBOR_UINT, 6);
	cbor_put_head(b, CBOR_ARRAY, l->n);
	for (i = 0; i < l->n; i++)
		put_device(b, &l->devices[i]);
	if (l->has_succession)
		cbor_put_bytes_at(b, 7, l->succession, sizeof l->succession);
}

void devlist_encode(struct buf *out, const struct devlist *l)
{
	put_body(out, l);
	buf_put(out, l->signature, sizeof l->signature);
}

static void get_suites(struct cursor *c, struct devlist_device *d)
{
	uint64_t n, v, i, k;

	cbor_expect_key(c, 4);
	n = cbor_expect(c, CBOR_ARRAY);
	if (n < 1 || n > DEVLIST_SUITES_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		v = cbor_expect(c, CBOR_UINT);
		if (v < 1 || v > UINT8_MAX)
			c->bad = true;
		for (k = 0; k < i; k++)
			if (d->suites[k] == v)
				c->bad = true;
		d->suites[i] = (uint8_t)v;
	}
}

static void get_device(struct cursor *c, struct devlist_device *d)
{
	uint64_t fields = cbor_expect(c, CBOR_MAP);

	if (fields != 6 && fields != 7)
		c->bad = true;
	d->device = (uint32_t)cbor_uint_at(c, 1, UINT32_MAX);
	cbor_bytes_at(c, 2, d->identity, sizeof d->identity);
	cbor_bytes_at(c, 3, d->auth, sizeof d->auth);
	get_suites(c, d);
	d->flags = (uint32_t)cbor_uint_at(c, 5, UINT32_MAX);
	cbor_bytes_at(c, 6, d->proof, sizeof d->proof);
	d->has_state_key = fields == 7;
	if (d->has_state_key)
		cbor_bytes_at(c, 7, d->state_key, sizeof d->state_key);
}

static void get_body(struct cursor *c, struct devlist *l)
{
	uint64_t fields = cbor_expect(c, CBOR_MAP), n;
	uint32_t i;

	if (fields != 6 && fields != 7)
		c->bad = true;
	l->account = cbor_uint_at(c, 1, UINT64_MAX);
	l->epoch = (uint32_t)cbor_uint_at(c, 2, UINT32_MAX);
	cbor_bytes_at(c, 3, l->previous, sizeof l->previous);
	l->day = (uint32_t)cbor_uint_at(c, 4, UINT32_MAX);
	cbor_bytes_at(c, 5, l->aik, sizeof l->aik);
	cbor_expect_key(c, 6);
	n = cbor_expect(c, CBOR_ARRAY);
	if (n > DEVLIST_DEVICES_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++)
		get_device(c, &l->devices[i]);
	l->n = c->bad ? 0 : (uint32_t)n;
	l->has_succession = fields == 7;
	if (l->has_succession)
		cbor_bytes_at(c, 7, l->succession, sizeof l->succession);
}

/* Returns a description of the first invalid field, or NULL if the list is valid. */
static const char *validate_fields(const struct devlist *l)
{
	static const uint8_t zeros[SHA256_LEN];
	bool primary = false, first = memcmp(l->previous, zeros, sizeof zeros) == 0;
	uint32_t i, k;

	if (l->account == 0 || l->account >> 63)
		return "the account ID is out of range";
	if (l->epoch == 0 || first != (l->epoch == 1))
		return "the epoch is 0 or inconsistent with the previous-list hash";
	if (l->has_succession && first)
		return "the first list must not have a succession signature";
	if (l->n == 0)
		return "no devices are listed";
	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];

		if (d->device <= (i ? l->devices[i - 1].device : 0))
			return "the device IDs are not in ascending order";
		if (d->flags & DEVLIST_PRIMARY)
			primary = true;
		for (k = 0; k < i; k++)
			if (!memcmp(d->identity, l->devices[k].identity, 32) ||
			    !memcmp(d->auth, l->devices[k].auth, 32))
				return "two devices share a key";
	}
	return primary ? NULL : "no primary device";
}

static void set_hashes(struct devlist *l, const void *encoding, size_t n)
{
	uint8_t account[8], hash[SHA256_LEN];

	sha256(encoding, n, l->hash);
	put_be64(account, l->account);
	sha256_parts((const struct hash_part[]){ { account, 8 }, { l->aik, sizeof l->aik } }, 2,
		     hash);
	memcpy(l->fingerprint, hash, sizeof l->fingerprint);
}

int devlist_decode(struct devlist *l, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *sig;
	const char *reason;

	memset(l, 0, sizeof *l);
	if (n > DEVLIST_BYTES_MAX)
		return err_set(e, ERR_FORMAT,
			       "invalid device list: %zu bytes exceeds the size limit", n);
	get_body(&c, l);
	sig = cursor_bytes(&c, SIGN_LEN);
	reason = cursor_done(&c) ? validate_fields(l) : "malformed or non-canonical encoding";
	if (reason) {
		memset(l, 0, sizeof *l);
		return err_set(e, ERR_FORMAT, "invalid device list: %s", reason);
	}
	memcpy(l->signature, sig, SIGN_LEN);
	set_hashes(l, p, n);
	return 0;
}

/* ---- Signing ----------------------------------------------------------------------------- */

static void build_proof_body(struct buf *b, uint64_t account, const uint8_t *aik,
			     const uint8_t *auth)
{
	buf_init(b);
	sign_u64(b, account);
	buf_put(b, aik, SIGN_PUBLIC_LEN);
	buf_put(b, auth, SIGN_PUBLIC_LEN);
}

void devlist_prove(uint8_t proof[SIGN_LEN], uint64_t account, const uint8_t aik[SIGN_PUBLIC_LEN],
		   const uint8_t auth[SIGN_PUBLIC_LEN], const struct sign_key *identity)
{
	struct buf b;

	build_proof_body(&b, account, aik, auth);
	sign_message(proof, SIGN_DEVICE, b.data, b.len, identity);
	buf_release(&b);
}

struct recovery_body {
	uint8_t list_hash[SHA256_LEN], identity[SIGN_PUBLIC_LEN], auth[SIGN_PUBLIC_LEN];
};

static struct recovery_body recovery_body(const struct devlist *l, const uint8_t *identity,
					  const uint8_t *auth)
{
	struct recovery_body body;

	memcpy(body.list_hash, l->hash, sizeof body.list_hash);
	memcpy(body.identity, identity, sizeof body.identity);
	memcpy(body.auth, auth, sizeof body.auth);
	return body;
}

void devlist_prove_recovery(uint8_t proof[SIGN_LEN], const struct devlist *l,
			    const uint8_t identity[SIGN_PUBLIC_LEN],
			    const uint8_t auth[SIGN_PUBLIC_LEN], const struct sign_key *aik)
{
	const struct recovery_body body = recovery_body(l, identity, auth);

	sign_message(proof, SIGN_RECOVERY, &body, sizeof body, aik);
}

bool devlist_recovery_valid(const uint8_t proof[SIGN_LEN], const struct devlist *l,
			    const uint8_t identity[SIGN_PUBLIC_LEN],
			    const uint8_t auth[SIGN_PUBLIC_LEN])
{
	const struct recovery_body body = recovery_body(l, identity, auth);

	return sign_verify(proof, SIGN_RECOVERY, &body, sizeof body, l->aik);
}

/* Includes the hash of the previous list, so that the signature cannot be replayed later. */
static void build_succession_body(struct buf *b, const struct devlist *l, const uint8_t *old_aik)
{
	buf_init(b);
	sign_u64(b, l->account);
	buf_put(b, old_aik, SIGN_PUBLIC_LEN);
	buf_put(b, l->aik, SIGN_PUBLIC_LEN);
	buf_put(b, l->previous, SHA256_LEN);
}

void devlist_sign_succession(struct devlist *l, const struct sign_key *old_aik)
{
	struct buf b;

	build_succession_body(&b, l, old_aik->public);
	sign_message(l->succession, SIGN_SUCCESSION, b.data, b.len, old_aik);
	l->has_succession = true;
	buf_release(&b);
}

void devlist_sign(struct devlist *l, const struct sign_key *aik)
{
	struct buf b = BUF_INIT;

	put_body(&b, l);
	sign_message(l->signature, SIGN_DEVICE_LIST, b.data, b.len, aik);
	buf_put(&b, l->signature, SIGN_LEN);
	set_hashes(l, b.data, b.len);
	buf_release(&b);
}

/* ---- Verification ------------------------------------------------------------------------ */

bool devlist_proof_valid(const uint8_t proof[SIGN_LEN], uint64_t account,
			 const uint8_t aik[SIGN_PUBLIC_LEN], const uint8_t auth[SIGN_PUBLIC_LEN],
			 const uint8_t identity[SIGN_PUBLIC_LEN])
{
	struct buf b;
	bool ok;

	if (!sign_public_key_valid(identity) || !sign_public_key_valid(auth))
		return false;
	build_proof_body(&b, account, aik, auth);
	ok = sign_verify(proof, SIGN_DEVICE, b.data, b.len, identity);
	buf_release(&b);
	return ok;
}

static bool verify_device(const struct devlist *l, const struct devlist_device *d)
{
	return devlist_proof_valid(d->proof, l->account, l->aik, d->auth, d->identity);
}

bool devlist_signature_valid(const struct devlist *l)
{
	struct buf b = BUF_INIT;
	bool ok;

	put_body(&b, l);
	ok = sign_verify(l->signature, SIGN_DEVICE_LIST, b.data, b.len, l->aik);
	buf_release(&b);
	return ok;
}

int devlist_verify(const struct devlist *l, struct err *e)
{
	uint32_t i;

	if (!sign_public_key_valid(l->aik) || !devlist_signature_valid(l))
		return err_set(e, ERR_SIGNATURE,
			       "the device list is not signed by its account identity key");
	for (i = 0; i < l->n; i++)
		if (!verify_device(l, &l->devices[i]))
			return err_set(e, ERR_SIGNATURE,
				       "invalid device list: device %u has an invalid key or "
				       "ownership proof",
				       l->devices[i].device);
	return 0;
}

static bool verify_succession(const struct devlist *old, const struct devlist *l)
{
	struct buf b;
	bool ok;

	build_succession_body(&b, l, old->aik);
	ok = sign_verify(l->succession, SIGN_SUCCESSION, b.data, b.len, old->aik);
	buf_release(&b);
	return ok;
}

enum devlist_step devlist_compare(const struct devlist *old, const struct devlist *l)
{
	bool same_aik = memcmp(old->aik, l->aik, SIGN_PUBLIC_LEN) == 0;
	uint32_t i;

	if (l->account != old->account)
		return DEVLIST_FOREIGN;
	if (l->epoch == old->epoch)
		return memcmp(l->hash, old->hash, SHA256_LEN) ? DEVLIST_FORKED : DEVLIST_SAME;
	if (l->epoch < old->epoch)
		return DEVLIST_OLDER;
	if (l->epoch - old->epoch > 1)
		return DEVLIST_GAP;
	if (memcmp(l->previous, old->hash, SHA256_LEN))
		return DEVLIST_FORKED;
	if (l->has_succession && (same_aik || !verify_succession(old, l)))
		return DEVLIST_FOREIGN;
	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];
		const struct devlist_device *old_device = devlist_device(old, d->device);

		if (old_device && (memcmp(old_device->identity, d->identity, SIGN_PUBLIC_LEN) ||
				   memcmp(old_device->auth, d->auth, SIGN_PUBLIC_LEN)))
			return DEVLIST_REUSED;
	}
	return same_aik ? DEVLIST_NEXT : l->has_succession ? DEVLIST_ROTATED : DEVLIST_REPLACED;
}

const char *devlist_step_name(enum devlist_step s)
{
	static const char *const names[] = {
		[DEVLIST_SAME] = "same",	 [DEVLIST_NEXT] = "next",
		[DEVLIST_ROTATED] = "succeeded", [DEVLIST_REPLACED] = "replaced",
		[DEVLIST_OLDER] = "older",	 [DEVLIST_GAP] = "gap",
		[DEVLIST_FORKED] = "forked",	 [DEVLIST_REUSED] = "reused",
		[DEVLIST_FOREIGN] = "foreign"
	};

	return (unsigned)s < sizeof names / sizeof *names ? names[s] : "?";
}

const struct devlist_device *devlist_device(const struct devlist *l, uint32_t device)
{
	uint32_t i;

	for (i = 0; i < l->n; i++)
		if (l->devices[i].device == device)
			return &l->devices[i];
	return NULL;
}

const struct devlist_device *devlist_find_identity(const struct devlist *l,
						   const uint8_t ik[SIGN_PUBLIC_LEN])
{
	for (uint32_t i = 0; i < l->n; i++)
		if (memcmp(l->devices[i].identity, ik, SIGN_PUBLIC_LEN) == 0)
			return &l->devices[i];
	return NULL;
}
