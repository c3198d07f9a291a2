/* Fuzzes the prekey decoders. An even first byte selects the prekeys that a device publishes, and
 * an odd one a prekey bundle. Accepted input must re-encode to the same bytes. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/prekey.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_prekeys(const uint8_t *data, size_t size, struct buf *out)
{
	static const uint8_t zero_key[SIGN_PUBLIC_LEN];
	struct prekeys *k = xmalloc(sizeof *k);
	struct err e = { 0 };
	int rv = prekeys_decode(k, data, size, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && !k->n_one_time && !k->n_kem));
	if (rv == 0) {
		prekeys_encode(out, k);
		AN(out->len == size && memcmp(out->data, data, size) == 0);
		AN(size <= PREKEYS_BYTES_MAX);
		rv = prekeys_verify(k, zero_key, &e);
		AN(rv == (k->n_signed || k->n_kem ? ERR_SIGNATURE : 0));
	}
	free(k);
}

static void fuzz_bundle(const uint8_t *data, size_t size, struct buf *out)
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
		fuzz_bundle(data + 1, size - 1, &out);
	else if (size)
		fuzz_prekeys(data + 1, size - 1, &out);
	buf_release(&out);
	return 0;
}
