/* Encrypts stored rows under the device's master key, and encodes the key file. See vault.h. */
#include "client/e2ee/vault.h"
#include "base/assert.h"

#include <sodium.h>

#define AD_LABEL "quipu/1 store"
#define PURPOSE "quipu/1 master-key"

enum { VERSION = 1, CHECKSUM_LEN = 8 };

struct vault {
	uint8_t key[PRIM_KEY];
};

static struct vault *vault_alloc(void)
{
	struct vault *v;

	prim_init(); /* sodium_malloc() requires an initialized library */
	v = sodium_malloc(sizeof *v);
	AN(v != NULL);
	return v;
}

struct vault *vault_new(struct rand *r)
{
	struct vault *v = vault_alloc();

	rand_fill(r, v->key, sizeof v->key);
	return v;
}

void vault_free(struct vault *v)
{
	sodium_free(v); /* wipes the key and accepts NULL */
}

void vault_derive(const struct vault *v, const char *label, uint8_t *out, size_t n)
{
	prim_derive(out, n, v->key, sizeof v->key, label);
}

/* ---- rows */

struct ad {
	uint8_t bytes[sizeof AD_LABEL + 4 + VAULT_ROW_KEY_MAX + 8];
	size_t n;
};

/* The encoding is unambiguous, because only the row key has a variable length. */
static void build_ad(struct ad *ad, const struct vault_context *context)
{
	uint8_t *p = ad->bytes + sizeof AD_LABEL;

	AN(context->row.len <= VAULT_ROW_KEY_MAX);
	memcpy(ad->bytes, AD_LABEL, sizeof AD_LABEL);
	put_be32(p, context->table);
	p += 4;
	if (context->row.len)
		memcpy(p, context->row.data, context->row.len);
	p += context->row.len;
	put_be64(p, context->version);
	ad->n = (size_t)(p + 8 - ad->bytes);
}

void vault_encrypt(const struct vault *v, const struct vault_context *context, const void *data,
		   size_t n, struct rand *r, struct buf *out)
{
	uint8_t *p = buf_extend(out, n + VAULT_OVERHEAD);
	struct ad ad;

	build_ad(&ad, context);
	rand_fill(r, p, PRIM_AEAD_NONCE);
	prim_aead_encrypt(p + PRIM_AEAD_NONCE, v->key, p, ad.bytes, ad.n, data, n);
}

int vault_decrypt(const struct vault *v, const struct vault_context *context, const void *encrypted,
		  size_t n, struct buf *out)
{
	const uint8_t *p = encrypted;
	struct ad ad;

	if (n < VAULT_OVERHEAD)
		return ERR_CHECKSUM;
	build_ad(&ad, context);
	if (prim_aead_decrypt(buf_reserve(out, n - VAULT_OVERHEAD), v->key, p, ad.bytes, ad.n,
			      p + PRIM_AEAD_NONCE, n - PRIM_AEAD_NONCE))
		return ERR_CHECKSUM;
	out->len += n - VAULT_OVERHEAD;
	return 0;
}

/* ---- the key file */

int vault_export_key(const struct vault *v, const struct bytes *passphrase,
		     struct key_wrap_cost cost, struct rand *r, struct buf *out, struct err *e)
{
	uint8_t sum[SHA256_LEN];
	size_t start = out->len;

	buf_reserve(out, 256);
	cbor_put_head(out, CBOR_MAP, passphrase ? 2 : 3);
	fields_put_uint(out, 1, VERSION);
	if (passphrase) {
		int rv;

		cbor_put_head(out, CBOR_UINT, 4);
		rv = key_wrap_encrypt(out, PURPOSE, *passphrase, cost, v->key, sizeof v->key, r, e);
		if (rv)
			out->len = start;
		return rv;
	}
	fields_put_bytes(out, 2, v->key, sizeof v->key);
	sha256(v->key, sizeof v->key, sum);
	fields_put_bytes(out, 3, sum, CHECKSUM_LEN);
	return 0;
}

static int decode_key(struct fields *f, uint8_t key[PRIM_KEY], const struct bytes *passphrase,
		      struct err *e)
{
	uint8_t sum[SHA256_LEN], check[CHECKSUM_LEN];
	size_t n;
	int rv;

	if (fields_take(f, 4)) {
		if (!passphrase)
			return err_set(e, ERR_PERM,
				       "cannot read key file: a passphrase is required");
		rv = key_wrap_decrypt(f->c, PURPOSE, *passphrase, key, PRIM_KEY, &n, e);
		if (rv == 0 && n != PRIM_KEY)
			f->c->bad = true;
		return rv;
	}
	fields_require(f, 2);
	fields_exact(f, key, PRIM_KEY);
	fields_require(f, 3);
	fields_exact(f, check, CHECKSUM_LEN);
	sha256(key, PRIM_KEY, sum);
	if (!prim_equal(sum, check, CHECKSUM_LEN))
		f->c->bad = true;
	return 0;
}

int vault_import_key(struct vault **out, const void *file, size_t n, const struct bytes *passphrase,
		     struct err *e)
{
	struct cursor c = cursor_of(file, n);
	struct fields f = fields_begin(&c);
	struct vault *v;
	uint64_t version;
	int rv;

	*out = NULL;
	fields_require(&f, 1);
	version = fields_uint(&f, UINT64_MAX);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION, "cannot read key file: unsupported version %llu",
			       (unsigned long long)version);
	v = vault_alloc();
	rv = decode_key(&f, v->key, passphrase, e);
	fields_end(&f);
	if (rv == 0 && !cursor_done(&c))
		rv = err_set(e, ERR_FORMAT, "cannot read key file: the file is corrupt");
	if (rv) {
		vault_free(v);
		return rv;
	}
	*out = v;
	return 0;
}
