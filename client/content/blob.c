/* Encrypts the account state and profile blobs stored on the server. See blob.h. */
#include "client/content/blob.h"
#include "base/assert.h"
#include "base/err.h"
#include "client/content/attachment.h"

#define AD_LABEL "quipu/1 blob"

enum { AD_LEN = sizeof AD_LABEL + 8 };

void blob_derive_key(uint8_t key[PRIM_KEY], enum blob_kind kind, const uint8_t state_key[PRIM_KEY])
{
	prim_derive(key, PRIM_KEY, state_key, PRIM_KEY,
		    kind == BLOB_STATE ? "quipu/1 state-blob" : "quipu/1 profile-blob");
}

static void build_ad(uint8_t ad[AD_LEN], uint64_t account)
{
	memcpy(ad, AD_LABEL, sizeof AD_LABEL);
	put_be64(ad + sizeof AD_LABEL, account);
}

void blob_encrypt(const uint8_t key[PRIM_KEY], uint64_t account, const void *p, size_t n,
		  struct rand *r, struct buf *out)
{
	size_t padded = (size_t)attachment_padded_len(n + 1);
	uint8_t ad[AD_LEN], *nonce, *text;

	AN(n <= BLOB_MAX);
	nonce = buf_extend(out, PRIM_AEAD_NONCE + padded + PRIM_AEAD_TAG);
	text = nonce + PRIM_AEAD_NONCE;
	rand_fill(r, nonce, PRIM_AEAD_NONCE);
	if (n)
		memcpy(text, p, n);
	text[n] = 0x80;
	memset(text + n + 1, 0, padded - n - 1);
	build_ad(ad, account);
	prim_aead_encrypt(text, key, nonce, ad, sizeof ad, text, padded);
}

int blob_decrypt(const uint8_t key[PRIM_KEY], uint64_t account, const void *encrypted, size_t n,
		 struct buf *out)
{
	const uint8_t *nonce = encrypted;
	uint8_t ad[AD_LEN], *text;
	size_t len;

	if (n < PRIM_AEAD_NONCE + PRIM_AEAD_TAG || n > BLOB_ENCRYPTED_MAX)
		return ERR_CHECKSUM;
	len = n - PRIM_AEAD_NONCE - PRIM_AEAD_TAG;
	text = buf_reserve(out, len + 1);
	build_ad(ad, account);
	if (prim_aead_decrypt(text, key, nonce, ad, sizeof ad, nonce + PRIM_AEAD_NONCE,
			      n - PRIM_AEAD_NONCE))
		return ERR_CHECKSUM;
	/* The data is authenticated, so unpadding need not take constant time. */
	while (len && text[len - 1] == 0)
		len--;
	if (len == 0 || text[len - 1] != 0x80) {
		prim_wipe(text, n - PRIM_AEAD_NONCE - PRIM_AEAD_TAG);
		return ERR_FORMAT;
	}
	out->len += len - 1;
	return 0;
}
