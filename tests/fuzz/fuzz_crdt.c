/* Fuzzes the CRDT that holds the state shared by an account's devices. If the first byte is odd,
 * the rest is a change, and applying it twice must equal applying it once. Otherwise the rest is
 * a document, which must re-encode to the same bytes. */
#include "base/assert.h"
#include "client/content/crdt.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(const struct crdt *d, struct buf *once, struct buf *twice)
{
	struct crdt decoded;
	struct err e;

	crdt_encode(d, once);
	crdt_init(&decoded);
	AZ(crdt_decode(&decoded, once->data, once->len, &e));
	crdt_encode(&decoded, twice);
	AN(once->len == twice->len && memcmp(once->data, twice->data, once->len) == 0);
	crdt_release(&decoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t mid[CRDT_TAG] = { 1 };
	struct buf once = BUF_INIT, twice = BUF_INIT, reapplied = BUF_INIT;
	struct crdt d;
	struct err e;
	int rv;

	if (size == 0)
		return 0;
	crdt_init(&d);
	if (data[0] & 1) {
		rv = crdt_apply(&d, data + 1, size - 1, 7, 1, mid, &e);
		if (rv == 0 && d.n) {
			check_round_trip(&d, &once, &twice);
			AZ(crdt_apply(&d, data + 1, size - 1, 7, 1, mid, &e));
			crdt_encode(&d, &reapplied);
			AN(reapplied.len == once.len);
			AZ(memcmp(reapplied.data, once.data, once.len));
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
	buf_release(&reapplied);
	return 0;
}
