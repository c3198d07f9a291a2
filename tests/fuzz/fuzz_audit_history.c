/* Fuzzes the state file of `quipu-audit verify`. Accepted input must survive a round trip. */
#include "base/assert.h"
#include "tools/quipu-audit/reader/history.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns whether the input is a valid state file, and then writes it again to `out`. */
static bool rewrite(const uint8_t *data, size_t size, struct buf *out)
{
	static const struct msglog_trust trust = { .shards = 2 };
	struct history h;
	struct err e;
	bool valid;

	AZ(history_open(&h, NULL, &trust, &e));
	valid = !history_parse(&h, data, size, &e);
	if (valid)
		AZ(history_put(out, &h, &e));
	history_close(&h);
	return valid;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf first = BUF_INIT, second = BUF_INIT;

	if (size && rewrite(data, size, &first)) {
		AN(rewrite(first.data, first.len, &second));
		AN(first.len == second.len && !memcmp(first.data, second.data, first.len));
	}
	buf_release(&first);
	buf_release(&second);
	return 0;
}
