/* Encodes and decodes unencrypted receipts. plain.h describes the format. */
#include "client/content/plain.h"

enum { PLAIN_DELIVERED = 1, PLAIN_READ = 2 };

void plain_encode_receipt(const struct content *c, struct buf *out)
{
	buf_u8(out, c->kind == CONTENT_READ ? PLAIN_READ : PLAIN_DELIVERED);
	buf_put(out, c->messages.p, c->messages.n);
}

bool plain_decode_receipt(struct content *c, struct span body)
{
	if (body.n < 1 + CONTENT_MID_LEN || (body.n - 1) % CONTENT_MID_LEN ||
	    (body.n - 1) / CONTENT_MID_LEN > CONTENT_MESSAGES_MAX ||
	    (body.p[0] != PLAIN_DELIVERED && body.p[0] != PLAIN_READ))
		return false;
	memset(c, 0, sizeof *c);
	c->kind = body.p[0] == PLAIN_READ ? CONTENT_READ : CONTENT_DELIVERED;
	c->messages = span_of(body.p + 1, body.n - 1);
	return true;
}
