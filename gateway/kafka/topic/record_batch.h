/* Converts log records to Kafka record batches of version 2
 * (https://kafka.apache.org/documentation/#recordbatch). docs/reference/kafka.md describes the
 * mapping. */
#ifndef QUIPU_GATEWAY_KAFKA_TOPIC_RECORD_BATCH_H
#define QUIPU_GATEWAY_KAFKA_TOPIC_RECORD_BATCH_H

#include "base/buf.h"
#include "log/record.h"

/* A batch that is being appended to `out`. Set `out` and `epoch`, and zero the rest. */
struct kafka_batch {
	struct buf *out;
	int32_t epoch; /* the partition's leader epoch */
	uint32_t count;
	size_t start; /* position of the batch in `out` */
	uint64_t base_offset, base_time_ms, max_time_ms;
};

/* Appends a record, whose offset must follow that of the previous one. Returns false and appends
 * nothing if out->len could exceed `limit`. */
bool kafka_batch_add(struct kafka_batch *batch, const struct record *r, size_t limit);

/* Completes the header of the batch. An empty batch has no bytes. */
void kafka_batch_end(struct kafka_batch *batch);

#endif
