/* Fuzzes the decoder of the node table file `members`. The version, length and checksum are
 * corrected first. Accepted input must re-encode to the same bytes. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "consensus/cluster/node_table.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct node_table *t = xcalloc(1, sizeof *t);
	struct buf out = BUF_INIT;
	uint8_t *p = xmalloc(size + 1);
	struct err e;

	memcpy(p, data, size);
	if (size >= 40) {
		if (get_u32(p + 8) < NODE_TABLE_VERSION)
			put_u32(p + 8, NODE_TABLE_VERSION);
		put_u32(p + 12, (uint32_t)size);
		put_u64(p + size - 8, xxh3(p, size - 8));
	}
	if (!node_table_decode(t, NULL, p, size, &e)) {
		node_table_encode(&out, t, p + 16);
		AN(out.len == size);
		AZ(memcmp(out.data, p, size));
	}
	buf_release(&out);
	free(p);
	free(t);
	return 0;
}
