/* Fuzzes the decoder of Kafka requests, without the server that fuzz_kafka.c needs. The input is a
 * request without its length. The memory for it must be bounded, and a request that decodes must
 * encode to bytes that do not change in another round. */
#include "base/assert.h"
#include "gateway/kafka/protocol/messages.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define POOL_MAX (1u << 20)

static bool recode(struct cursor in, const struct kafka_api *api, int version, struct buf *out)
{
	union kafka_any_request request;
	struct kafka_pool pool = { 0 };
	bool valid;

	memset(&request, 0, sizeof request);
	valid = kafka_decode(in, api, version, KAFKA_REQUEST, &request, &pool);
	AN(pool.bytes <= POOL_MAX);
	if (valid)
		kafka_encode(out, api, version, KAFKA_REQUEST, &request);
	kafka_pool_release(&pool);
	return valid;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct buf first = BUF_INIT, second = BUF_INIT;
	struct kafka_header header;

	if (!kafka_decode_header(&in, &header))
		return 0;
	for (unsigned i = 0; i < KAFKA_APIS; i++) {
		const struct kafka_api *api = kafka_apis[i];

		if (api->key != header.key || header.version < 0 ||
		    header.version > api->max_version || !recode(in, api, header.version, &first))
			continue;
		AN(recode(cursor_of(first.data, first.len), api, header.version, &second));
		AN(bytes_equal(buf_bytes(&first), buf_bytes(&second)));
	}
	buf_release(&first);
	buf_release(&second);
	return 0;
}
