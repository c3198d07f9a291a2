/* Fuzzes the decoders of the values that the device database holds in its outbox, its counters,
 * its credentials and its deferred envelopes. Accepted input must re-encode to the same bytes. */
#include "base/assert.h"
#include "client/runtime/credentials_impl.h"
#include "client/store/store.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(const struct schema *schema, const uint8_t *data, size_t size)
{
	struct schema_reader reader = { .in = cursor_of(data, size) };
	struct buf again = BUF_INIT;
	union {
		union schema_storage any;
		struct credentials credentials;
	} value;

	if (schema_read_all(&reader, schema, &value))
		return;
	schema_encode(&again, schema, &value);
	AN(bytes_equal(buf_bytes(&again), bytes_of(data, size)));
	buf_release(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	check_round_trip(client_entry_schema(), data, size);
	check_round_trip(stored_envelope_schema(), data, size);
	check_round_trip(client_record_schema(), data, size);
	check_round_trip(client_meta_schema(), data, size);
	check_round_trip(credentials_schema(), data, size);
	return 0;
}
