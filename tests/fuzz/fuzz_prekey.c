/* Prekeys.  The first byte chooses: even, what a device publishes; odd, a bundle.  What
 * is accepted has one spelling. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/prekey.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void published(const uint8_t *data, size_t size, struct buf *out)
{
	static const uint8_t nobody[SIGN_PUBLIC_LEN];
	struct prekeys *k = xmalloc(sizeof *k);
	struct err e = { 0 };
	int rv = prekeys_decode(k, data, size, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && !k->n_one_time && !k->n_kem));
	if (rv == 0) {
		prekeys_encode(out, k);
		AN(out->len == size && memcmp(out->data, data, size) == 0);
		AN(size <= PREKEYS_BYTES_MAX);
		rv = prekeys_verify(k, nobody, &e);
		AN(rv == (k->n_signed || k->n_kem ? ERR_SIGNATURE : 0));
	}
	free(k);
}

static void handed_out(const uint8_t *data, size_t size, struct buf *out)
{
	struct prekey_bundle b;
	struct err e = { 0 };
	int rv = prekey_bundle_decode(&b, data, size, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && b.device == 0));
	if (rv)
		return;
	prekey_bundle_encode(out, &b);
	AN(out->len == size && memcmp(out->data, data, size) == 0);
	AN(size <= PREKEY_BUNDLE_BYTES_MAX);
	AN(b.signed_key.suite == PREKEY_SUITE_CLASSIC ? b.has_one_time && !b.has_kem : b.has_kem);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;

	if (size && data[0] & 1)
		handed_out(data + 1, size - 1, &out);
	else if (size)
		published(data + 1, size - 1, &out);
	buf_release(&out);
	return 0;
}
