/* Encrypts and verifies group titles. title.h describes the format. */
#include "base/assert.h"
#include "base/proto/group_change.h"
#include "client/e2ee/group/title.h"

#define AD_LABEL "quipu/1 group-title"

enum { PAD_BLOCK = 64, AD_LEN = sizeof AD_LABEL + 8 };

static_assert(TITLE_MAX / PAD_BLOCK * PAD_BLOCK + PAD_BLOCK + PRIM_AEAD_TAG <= GROUPCHANGE_DATA_MAX,
	      "an encrypted title must fit in a group change");

void title_encrypt(const uint8_t key[PRIM_KEY], uint64_t group, struct bytes text,
		   const uint8_t *extras_hash, struct buf *out)
{
	static const uint8_t nonce[PRIM_AEAD_NONCE];
	size_t padded = text.len / PAD_BLOCK * PAD_BLOCK + PAD_BLOCK;
	uint8_t ad[AD_LEN + SHA256_LEN], *data = buf_extend(out, padded + PRIM_AEAD_TAG);

	AN(text.len <= TITLE_MAX);
	memset(data, 0, padded);
	if (text.len)
		memcpy(data, text.data, text.len);
	data[text.len] = 0x80;
	memcpy(ad, AD_LABEL, sizeof AD_LABEL);
	put_be64(ad + sizeof AD_LABEL, group);
	if (extras_hash)
		memcpy(ad + AD_LEN, extras_hash, SHA256_LEN);
	prim_aead_encrypt(data, key, nonce, ad, extras_hash ? sizeof ad : AD_LEN, data, padded);
}

/* Encryption is deterministic, so comparing ciphertexts is sufficient. */
bool title_matches(const void *ciphertext, size_t n, const struct bytes *key, uint64_t group,
		   struct bytes text, const uint8_t *extras_hash)
{
	struct buf b = BUF_INIT;
	bool same;

	if (key->len != PRIM_KEY || text.len > TITLE_MAX)
		return false;
	title_encrypt(key->data, group, text, extras_hash, &b);
	same = b.len == n && memcmp(b.data, ciphertext, n) == 0;
	buf_release(&b);
	return same;
}
