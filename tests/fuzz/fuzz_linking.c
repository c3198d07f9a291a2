/* What a camera sees when it looks for a linking code or an invitation into a group, and
 * what the server hands out as the new device's offer: whatever is accepted has one spelling.
 * And a grant that nobody sealed opens nothing. */
#include "base/assert.h"
#include "client/e2ee/invitation.h"
#include "client/e2ee/linking.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void grant(const uint8_t *data, size_t size)
{
	static struct linking_request offer;
	static uint8_t seed[LINKING_KEM_SEED];
	char digits[LINKING_DIGITS + 1];
	struct buf clear = BUF_INIT;
	struct linking_grant g;
	struct rand r;
	struct err e;

	if (offer.id[0] == 0) {
		rand_seeded(&r, 1);
		linking_start(&offer, seed, &r);
		offer.id[0] = 1;
	}
	AN(linking_decrypt_grant(&offer, seed, data, size, &clear, &g, digits, &e));
	AZ(clear.len);
	buf_release(&clear);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct linking_request o;
	struct linking_code c;
	struct invitation i;
	char qr[LINKING_QR + 1];
	struct err e;

	if (linking_qr_parse(&c, (const char *)data, size) == 0) {
		linking_qr_format(qr, &c);
		AN(size == LINKING_QR && memcmp(qr, data, size) == 0);
	}
	if (invitation_parse_link(&i, (const char *)data, size) == 0) {
		invitation_format_link(&i, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
		buf_clear(&out);
	}
	if (linking_request_decode(&o, data, size, &e) == 0) {
		linking_request_encode(&o, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	grant(data, size);
	buf_release(&out);
	return 0;
}
