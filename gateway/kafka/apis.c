/* The table of supported Kafka APIs. Except for ApiVersions, each range ends before the first
 * version with tagged fields. Some ranges include versions that no client sends, because
 * librdkafka infers a broker's features from them. */
#include "gateway/kafka/group.h"
#include "gateway/kafka/handlers.h"

const struct kafka_api kafka_apis[] = {
	{ KAFKA_PRODUCE, 0, 8, kafka_produce, KAFKA_AUTHENTICATED },
	{ KAFKA_FETCH, 4, 11, kafka_fetch, KAFKA_AUTHENTICATED },
	{ KAFKA_LIST_OFFSETS, 1, 5, kafka_list_offsets, KAFKA_AUTHENTICATED },
	{ KAFKA_METADATA, 0, 8, kafka_metadata, KAFKA_AUTHENTICATED },
	{ KAFKA_OFFSET_COMMIT, 2, 7, kafka_offset_commit, KAFKA_AUTHENTICATED },
	{ KAFKA_OFFSET_FETCH, 1, 5, kafka_offset_fetch, KAFKA_AUTHENTICATED },
	{ KAFKA_FIND_COORDINATOR, 0, 2, kafka_find_coordinator, KAFKA_AUTHENTICATED },
	{ KAFKA_JOIN_GROUP, 0, 5, kafka_join_group, KAFKA_AUTHENTICATED },
	{ KAFKA_HEARTBEAT, 0, 3, kafka_heartbeat, KAFKA_AUTHENTICATED },
	{ KAFKA_LEAVE_GROUP, 0, 3, kafka_leave_group, KAFKA_AUTHENTICATED },
	{ KAFKA_SYNC_GROUP, 0, 3, kafka_sync_group, KAFKA_AUTHENTICATED },
	{ KAFKA_DESCRIBE_GROUPS, 0, 4, kafka_describe_groups, KAFKA_AUTHENTICATED },
	{ KAFKA_LIST_GROUPS, 0, 2, kafka_list_groups, KAFKA_AUTHENTICATED },
	{ KAFKA_SASL_HANDSHAKE, 0, 1, kafka_sasl_handshake, KAFKA_ANONYMOUS },
	{ KAFKA_API_VERSIONS, 0, 3, kafka_api_versions, KAFKA_ANONYMOUS },
	{ KAFKA_CREATE_TOPICS, 2, 4, kafka_create_topics, KAFKA_AUTHENTICATED },
	{ KAFKA_DELETE_TOPICS, 1, 3, kafka_delete_topics, KAFKA_AUTHENTICATED },
	{ KAFKA_DELETE_RECORDS, 0, 1, kafka_delete_records, KAFKA_AUTHENTICATED },
	{ KAFKA_INIT_PRODUCER_ID, 0, 1, kafka_init_producer_id, KAFKA_AUTHENTICATED },
	{ KAFKA_OFFSET_FOR_LEADER_EPOCH, 2, 3, kafka_offset_for_leader_epoch, KAFKA_AUTHENTICATED },
	{ KAFKA_DESCRIBE_CONFIGS, 0, 3, kafka_describe_configs, KAFKA_AUTHENTICATED },
	{ KAFKA_ALTER_CONFIGS, 0, 1, kafka_alter_configs, KAFKA_AUTHENTICATED },
	{ KAFKA_SASL_AUTHENTICATE, 0, 1, kafka_sasl_authenticate, KAFKA_ANONYMOUS },
	{ KAFKA_CREATE_PARTITIONS, 0, 1, kafka_create_partitions, KAFKA_AUTHENTICATED },
	{ KAFKA_DELETE_GROUPS, 0, 1, kafka_delete_groups, KAFKA_AUTHENTICATED },
	{ KAFKA_INCREMENTAL_ALTER_CONFIGS, 0, 0, kafka_alter_configs, KAFKA_AUTHENTICATED },
};
const unsigned kafka_n_apis = sizeof kafka_apis / sizeof *kafka_apis;
