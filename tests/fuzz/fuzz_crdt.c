/* Device-owned state: a document is written as it was read, and a change may come twice.
 * The first byte says which of the two the rest is. */
#include "base/assert.h"
#include "client/content/crdt.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void write_both(const struct crdt *d, struct buf *once, struct buf *twice)
{
	struct crdt back;
	struct err e;

	crdt_encode(d, once);
	crdt_init(&back);
	AZ(crdt_decode(&back, once->data, once->len, &e));
	crdt_encode(&back, twice);
	AN(once->len == twice->len && memcmp(once->data, twice->data, once->len) == 0);
	crdt_release(&back);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t mid[CRDT_TAG] = { 1 };
	struct buf once = BUF_INIT, twice = BUF_INIT, again = BUF_INIT;
	struct crdt d;
	struct err e;
	int rv;

	if (size == 0)
		return 0;
	crdt_init(&d);
	if (data[0] & 1) {
		rv = crdt_apply(&d, data + 1, size - 1, 7, 1, mid, &e);
		if (rv == 0 && d.n) {
			write_both(&d, &once, &twice);
			AZ(crdt_apply(&d, data + 1, size - 1, 7, 1, mid, &e));
			crdt_encode(&d, &again);
			AN(again.len == once.len);
			AZ(memcmp(again.data, once.data, once.len));
		}
	} else {
		rv = crdt_decode(&d, data + 1, size - 1, &e);
		if (rv == 0) {
			crdt_encode(&d, &once);
			AN(once.len == size - 1 && !memcmp(once.data, data + 1, once.len));
		}
	}
	AN(rv == 0 || ((rv == ERR_FORMAT || rv == ERR_VERSION) && d.n == 0));
	crdt_release(&d);
	buf_release(&once);
	buf_release(&twice);
	buf_release(&again);
	return 0;
}
