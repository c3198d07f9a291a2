#include "client/e2ee/title.h"
#include "base/assert.h"
#include "base/proto/group_change.h"
#include "client/e2ee/content.h"

#define AD_LABEL "quipu/1 group-title"

enum { STEP = 64, AD_LEN = sizeof AD_LABEL + 8 };

_Static_assert(CONTENT_TITLE_MAX / STEP * STEP + STEP + PRIM_AEAD_TAG <= GROUPCHANGE_DATA_MAX,
	       "a sealed title fits a change");

void title_seal(const uint8_t key[PRIM_KEY], uint64_t group, struct span text, struct buf *out)
{
	static const uint8_t nonce[PRIM_AEAD_NONCE];
	size_t padded = text.n / STEP * STEP + STEP;
	uint8_t ad[AD_LEN], *box = buf_extend(out, padded + PRIM_AEAD_TAG);

	AN(text.n <= CONTENT_TITLE_MAX);
	memset(box, 0, padded);
	if (text.n)
		memcpy(box, text.p, text.n);
	box[text.n] = 0x80;
	memcpy(ad, AD_LABEL, sizeof AD_LABEL);
	put_be64(ad + sizeof AD_LABEL, group);
	prim_aead_seal(box, key, nonce, ad, sizeof ad, box, padded);
}

/* One text and one key make one box: there is nothing to open. */
bool title_is(const void *sealed, size_t n, const struct span *key, uint64_t group,
	      struct span text)
{
	struct buf b = BUF_INIT;
	bool same;

	if (key->n != PRIM_KEY || text.n > CONTENT_TITLE_MAX)
		return false;
	title_seal(key->p, group, text, &b);
	same = b.len == n && memcmp(b.data, sealed, n) == 0;
	buf_release(&b);
	return same;
}
