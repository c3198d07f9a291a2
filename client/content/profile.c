/* Encodes and encrypts an account's name and picture. profile.h describes the format. */
#include "client/content/profile.h"
#include "client/content/blob.h"

enum { FIELD_VERSION = 1, FIELD_NAME, FIELD_PICTURE };
enum { SIGNED_PROFILE = 1, SIGNED_LIST, SIGNED_DEVICE };

#define VERSION_MAX ((1ull << 53) - 1) /* leaves room to count on, also in JavaScript */

void profile_encode(const struct user_profile *p, struct buf *out)
{
	cbor_put_head(out, CBOR_MAP,
		      1u + (p->name.len != 0) + (p->picture.len != 0) + p->n_unknown);
	fields_put_uint(out, FIELD_VERSION, p->version);
	if (p->name.len)
		fields_put_text(out, FIELD_NAME, p->name);
	if (p->picture.len)
		fields_put_bytes(out, FIELD_PICTURE, p->picture.data, p->picture.len);
	if (p->n_unknown)
		buf_put(out, p->unknown.data, p->unknown.len);
}

int profile_decode(struct user_profile *p, struct bytes bytes)
{
	struct cursor c = cursor_of(bytes.data, bytes.len);
	struct fields f = fields_begin(&c);

	memset(p, 0, sizeof *p);
	fields_require(&f, FIELD_VERSION);
	p->version = fields_uint(&f, VERSION_MAX);
	if (fields_take(&f, FIELD_NAME)) {
		p->name = fields_text(&f, PROFILE_NAME_LEN_MAX);
		c.bad |= p->name.len == 0;
	}
	if (fields_take(&f, FIELD_PICTURE)) {
		p->picture = fields_bytes(&f, CONTENT_PICTURE_MAX);
		c.bad |= p->picture.len == 0;
	}
	p->n_unknown = f.left;
	p->unknown = fields_skip_rest(&f, FIELD_PICTURE);
	if (cursor_done(&c) && p->version)
		return 0;
	memset(p, 0, sizeof *p);
	return ERR_FORMAT;
}

void profile_derive_key(uint8_t key[PROFILE_KEY_LEN], const uint8_t state_key[PRIM_KEY])
{
	uint8_t derived[PRIM_KEY];

	blob_derive_key(derived, BLOB_PROFILE, state_key);
	memcpy(key, derived, PROFILE_KEY_LEN);
	prim_wipe(derived, sizeof derived);
}

static void derive_blob_key(uint8_t blob_key[PRIM_KEY], const uint8_t key[PROFILE_KEY_LEN])
{
	prim_derive(blob_key, PRIM_KEY, key, PROFILE_KEY_LEN, "quipu/1 profile");
}

static void put_signed(const struct user_profile *p, const struct profile_signer *signer,
		       const struct sign_key *ik, struct buf *out)
{
	struct buf profile = BUF_INIT, list = BUF_INIT;
	uint8_t signature[SIGN_LEN];

	profile_encode(p, &profile);
	devlist_encode(&list, &signer->list);
	cbor_put_head(out, CBOR_MAP, 3);
	fields_put_bytes(out, SIGNED_PROFILE, profile.data, profile.len);
	fields_put_bytes(out, SIGNED_LIST, list.data, list.len);
	fields_put_uint(out, SIGNED_DEVICE, signer->device);
	sign_message(signature, SIGN_PROFILE, out->data, out->len, ik);
	buf_put(out, signature, sizeof signature);
	prim_wipe_buf(&profile);
	buf_release(&list);
}

int profile_verify(struct user_profile *p, struct profile_signer *signer, struct bytes plaintext)
{
	size_t n = plaintext.len < SIGN_LEN ? 0 : plaintext.len - SIGN_LEN;
	struct cursor c = cursor_of(plaintext.data, n);
	struct fields f = fields_begin(&c);
	const struct devlist_device *d;
	struct bytes profile, list;

	fields_require(&f, SIGNED_PROFILE);
	profile = fields_bytes(&f, n);
	fields_require(&f, SIGNED_LIST);
	list = fields_bytes(&f, DEVLIST_BYTES_MAX);
	fields_require(&f, SIGNED_DEVICE);
	signer->device = fields_nonzero_u32(&f);
	fields_skip_rest(&f, SIGNED_DEVICE);
	if (!cursor_done(&c) || devlist_decode(&signer->list, list.data, list.len, NULL))
		return ERR_FORMAT;
	d = devlist_device(&signer->list, signer->device);
	if (!d || !devlist_signature_valid(&signer->list) ||
	    !sign_verify(plaintext.data + n, SIGN_PROFILE, plaintext.data, n, d->identity))
		return ERR_SIGNATURE;
	return profile_decode(p, profile);
}

void profile_encrypt(const uint8_t key[PROFILE_KEY_LEN], const struct user_profile *p,
		     const struct profile_signer *signer, const struct sign_key *ik, struct rand *r,
		     struct buf *out)
{
	struct buf plain = BUF_INIT;
	uint8_t blob_key[PRIM_KEY];

	derive_blob_key(blob_key, key);
	put_signed(p, signer, ik, &plain);
	blob_encrypt(blob_key, signer->list.account, plain.data, plain.len, r, out);
	prim_wipe(blob_key, sizeof blob_key);
	prim_wipe_buf(&plain);
}

int profile_decrypt(const uint8_t key[PROFILE_KEY_LEN], uint64_t account, struct bytes blob,
		    struct user_profile *p, struct profile_signer *signer, struct buf *storage)
{
	uint8_t blob_key[PRIM_KEY];
	int rv;

	derive_blob_key(blob_key, key);
	rv = blob_decrypt(blob_key, account, blob.data, blob.len, storage);
	prim_wipe(blob_key, sizeof blob_key);
	return rv ? rv : profile_verify(p, signer, buf_bytes(storage));
}
