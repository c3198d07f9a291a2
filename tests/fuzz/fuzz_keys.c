/* Fuzzes the encodings of the key directory's commands and results. The first byte selects the
 * decoder. Accepted input must survive a round trip. */
#include "base/assert.h"
#include "services/keys/keys.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_equal(const struct buf *b, const uint8_t *p, size_t n)
{
	AN(b->len == n);
	AN(n == 0 || memcmp(b->data, p, n) == 0);
}

static void try_publish(const uint8_t *p, size_t n, struct buf *out)
{
	struct keys_publish k;
	struct err e;

	if (keys_publish_get(&k, p, n, &e))
		return;
	keys_publish_put(out, &k);
	check_equal(out, p, n);
}

static void try_claim(const uint8_t *p, size_t n, struct buf *out)
{
	struct keys_claim k;
	struct err e;

	if (keys_claim_get(&k, p, n, &e))
		return;
	AN(k.n <= DEVICES_MAX);
	keys_claim_put(out, &k);
	check_equal(out, p, n);
}

static void try_bundles(const uint8_t *p, size_t n, struct buf *out)
{
	struct keys_bundles b;
	uint32_t i;

	if (keys_bundles_get(&b, p, n))
		return;
	AN(b.n <= DEVICES_MAX);
	for (i = 0; i < b.n; i++)
		buf_put(out, b.devices[i].bytes, b.devices[i].len); /* ASan checks the bounds */
}

static void try_mismatch(const uint8_t *p, size_t n, struct buf *out)
{
	struct keys_mismatch m, decoded;

	if (keys_mismatch_get(&m, p, n))
		return;
	AN(m.n_missing <= DEVICES_MAX && m.n_extra <= KEYS_ADDRESSED_MAX);
	keys_mismatch_put(out, &m);
	AZ(keys_mismatch_get(&decoded, out->data, out->len));
	AN(m.list_epoch == decoded.list_epoch && m.own == decoded.own);
	AN(m.n_missing == decoded.n_missing && m.n_extra == decoded.n_extra);
	AZ(memcmp(m.missing, decoded.missing, sizeof m.missing));
	AZ(memcmp(m.extra, decoded.extra, sizeof m.extra));
}

static void try_counts(const uint8_t *p, size_t n, struct buf *out)
{
	struct keys_counts k;

	if (keys_counts_get(&k, p, n))
		return;
	keys_counts_put(out, &k);
	check_equal(out, p, n);
}

static void try_devices(const uint8_t *p, size_t n, struct buf *out)
{
	struct cursor c = cursor_of(p, n);
	struct keys_device d;

	while (cursor_left(&c) && keys_device_get(&d, &c))
		keys_device_put(out, &d);
	AN(out->len <= n);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static void (*const decoders[])(const uint8_t *, size_t,
					struct buf *) = { try_publish,	try_claim,  try_bundles,
							  try_mismatch, try_counts, try_devices };
	struct buf out = BUF_INIT;

	if (size < 1)
		return 0;
	decoders[data[0] % 6](data + 1, size - 1, &out);
	buf_release(&out);
	return 0;
}
