/* Fuzzes the decoder of the store operations that the device database holds in its outbox, its
 * counters and its deferred envelopes. */
#include "base/assert.h"
#include "client/store/store_op.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf again = BUF_INIT;
	struct store_op op;

	if (!store_decode(&op, data, size))
		return 0;
	store_encode(&again, &op);
	AN(again.len <= size && store_decode(&op, again.data, again.len));
	buf_release(&again);
	return 0;
}
