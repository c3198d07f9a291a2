/* Encodes unencrypted receipts, derives message IDs and escapes untrusted text for terminals. */
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "tools/lib/plain.h"

#include <string.h>

void plain_receipt(struct buf *b, enum receipt_kind kind, const uint8_t *mids, unsigned n)
{
	buf_u8(b, (uint8_t)kind);
	buf_put(b, mids, 16u * n);
}

bool plain_receipt_parse(const uint8_t *p, size_t n, enum receipt_kind *kind, const uint8_t **mids,
			 unsigned *count)
{
	if (n < 17 || (n - 1) % 16 || (n - 1) / 16 > PLAIN_RECEIPT_MAX ||
	    (p[0] != RECEIPT_DELIVERED && p[0] != RECEIPT_READ))
		return false;
	*kind = p[0];
	*mids = p + 1;
	*count = (unsigned)(n - 1) / 16;
	return true;
}

void plain_mid(uint8_t mid[16], uint64_t from, uint64_t to, const char *name, uint64_t line)
{
	const struct hash_part part[] = {
		{ "quipu-send", 10 }, { &from, 8 }, { &to, 8 }, { &line, 8 }, { name, strlen(name) }
	};
	uint8_t h[SHA256_LEN];

	sha256_parts(part, 5, h);
	memcpy(mid, h, 16);
}
