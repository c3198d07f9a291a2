/* The Kafka request handlers that apis.c lists, other than those of the group coordinator. */
#ifndef QUIPU_GATEWAY_KAFKA_HANDLERS_H
#define QUIPU_GATEWAY_KAFKA_HANDLERS_H

#include "gateway/kafka/request.h"

/* server.c */
kafka_handler kafka_sasl_handshake, kafka_sasl_authenticate;

/* metadata.c. kafka_api_versions() also accepts versions that it does not support. */
kafka_handler kafka_api_versions, kafka_metadata, kafka_describe_configs;

/* offsets.c */
kafka_handler kafka_list_offsets, kafka_offset_for_leader_epoch;

/* fetch.c */
kafka_handler kafka_fetch;
/* Creates the state that all Fetch requests share. Borrows `env`. */
struct kafka_fetcher *kafka_fetcher_new(const struct kafka_env *env);
/* No Fetch request may be in progress. */
void kafka_fetcher_free(struct kafka_fetcher *fetcher);

/* writes.c */
kafka_handler kafka_produce, kafka_init_producer_id, kafka_create_topics, kafka_delete_topics,
	kafka_delete_records, kafka_create_partitions, kafka_alter_configs;

/* The resource type of a topic in the configuration APIs. */
#define KAFKA_RESOURCE_TOPIC 2

#endif
