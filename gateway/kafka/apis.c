/* The table of supported Kafka APIs. Each range ends before the first version with tagged fields.
 * Some ranges include versions that no client sends, because librdkafka infers a broker's
 * features from them. */
#include "gateway/kafka/request.h"

const struct kafka_api kafka_apis[] = {
	{ KAFKA_API_VERSIONS, 0, 3, NULL },
};
const unsigned kafka_n_apis = sizeof kafka_apis / sizeof *kafka_apis;
