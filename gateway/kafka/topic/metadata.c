/* The Kafka requests that describe the cluster: ApiVersions, Metadata, DescribeConfigs and
 * DescribeLogDirs. */
#include "base/codec/hex.h"
#include "consensus/fsm/fsm.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "gateway/kafka/quota.h"

#define CLUSTER_OPERATIONS (KAFKA_MAY_DESCRIBE | KAFKA_MAY_DESCRIBE_CONFIGS)
#define TOPIC_OPERATIONS (KAFKA_MAY_READ | KAFKA_MAY_DESCRIBE | KAFKA_MAY_DESCRIBE_CONFIGS)
#define CONFIG_SOURCE_DEFAULT 5
#define CONFIG_TYPE_STRING 2
#define COST_SEGMENT 16 /* of adding one segment to the size of a replica */

void kafka_api_versions(struct kafka_request *r)
{
	auto ranges = KAFKA_NEW(r, r->res.api_versions.apis, KAFKA_APIS);

	for (unsigned i = 0; i < KAFKA_APIS; i++)
		ranges[i] = (struct kafka_api_range){ kafka_apis[i]->key,
						      kafka_apis[i]->min_version,
						      kafka_apis[i]->max_version };
	kafka_respond(r);
}

/* ---- Metadata ----------------------------------------------------------------------------- */

static struct kafka_broker_metadata_array list_brokers(struct kafka_request *r)
{
	struct kafka_broker_metadata_array list = { 0 };

	list.items = kafka_alloc(r, NODE_ID_LIMIT * sizeof *list.items);
	for (uint64_t id = 1; id < NODE_ID_LIMIT; id++) {
		const struct kafka_broker *broker = kafka_broker(r->env, id);

		if (broker)
			list.items[list.n++] = (struct kafka_broker_metadata){
				broker->id, kafka_text(broker->host), .port = broker->port
			};
	}
	return list;
}

static struct kafka_node_array list_nodes(struct kafka_request *r, struct node_set nodes)
{
	struct kafka_node_array list = { 0 };
	struct kafka_node *next = KAFKA_NEW(r, list, node_set_count(nodes));

	FOREACH_NODE(id, &nodes)
		next++->id = id;
	return list;
}

/* A node without a replica of the shard knows only its leader. Reachable replicas count as being
 * in sync. */
static struct kafka_partition_metadata describe_partition(struct kafka_request *r, uint32_t shard)
{
	uint64_t term, leader = kafka_shard_leader(r->env, shard, &term);
	bool available = kafka_broker(r->env, leader) != NULL;
	struct node_set replicas = node_shard_voters(r->env->node, shard), online = { 0 };

	if (available)
		node_set_add(&replicas, leader);
	FOREACH_NODE(id, &replicas)
		if (kafka_broker(r->env, id))
			node_set_add(&online, id);
	return (struct kafka_partition_metadata){
		.error_code = available ? KAFKA_NONE : KAFKA_LEADER_NOT_AVAILABLE,
		.index = (int32_t)shard,
		.leader_id = available ? (int32_t)leader : -1,
		.leader_epoch = (int32_t)term,
		.replicas = list_nodes(r, replicas),
		.in_sync_replicas = list_nodes(r, online),
		.offline_replicas = list_nodes(r, node_set_difference(replicas, online)),
	};
}

static void describe_topic(struct kafka_request *r, struct kafka_topic_metadata *topic)
{
	topic->name = kafka_text(KAFKA_TOPIC);
	topic->id = kafka_topic_id(r->env);
	KAFKA_NEW(r, topic->partitions, node_shard_count(r->env->node));
	for (int32_t i = 0; i < topic->partitions.n; i++)
		topic->partitions.items[i] = describe_partition(r, (uint32_t)i);
	topic->authorized_operations = r->req.metadata.include_topic_authorized_operations ?
					       TOPIC_OPERATIONS :
					       KAFKA_OPERATIONS_OMITTED;
}

/* The real topic is listed once, however often the request names it. */
static struct kafka_topic_metadata_array list_topics(struct kafka_request *r)
{
	auto named = r->req.metadata.topics;
	/* Version 0 has no null, and selects all topics with an empty array. */
	bool wanted = named.null || (!named.n && r->version == 0);
	struct kafka_topic_metadata_array list = { 0 };

	list.items = kafka_alloc(r, (size_t)(named.n + 1) * sizeof *list.items);
	for (int32_t i = 0; i < named.n; i++) {
		const struct kafka_metadata_topic *topic = &named.items[i];
		enum kafka_error error = kafka_check_topic(r->env, topic->name, topic->id);

		wanted |= !error;
		if (error)
			list.items[list.n++] = (struct kafka_topic_metadata){
				error, topic->name, topic->id,
				.authorized_operations = KAFKA_OPERATIONS_OMITTED
			};
	}
	if (wanted)
		describe_topic(r, &list.items[list.n++]);
	return list;
}

void kafka_metadata(struct kafka_request *r)
{
	const struct node_config *config = node_config(r->env->node);
	char cluster[2 * sizeof config->cluster_id + 1];

	hex_encode(cluster, config->cluster_id, sizeof config->cluster_id);
	r->res.metadata = (struct kafka_metadata_response){
		.brokers = list_brokers(r),
		.cluster_id = kafka_text(cluster),
		/* Admin clients send their requests to the controller. Any node can refuse them. */
		.controller_id = (int32_t)config->id,
		.topics = list_topics(r),
		.cluster_authorized_operations =
			r->req.metadata.include_cluster_authorized_operations ?
				CLUSTER_OPERATIONS :
				KAFKA_OPERATIONS_OMITTED,
	};
	kafka_respond(r);
}

/* ---- DescribeConfigs ---------------------------------------------------------------------- */

static const struct {
	const char *name, *value;
} topic_configs[] = {
	{ "cleanup.policy", "delete" },
	{ "compression.type", "uncompressed" },
	{ "message.timestamp.type", "CreateTime" },
};
#define N_TOPIC_CONFIGS (sizeof topic_configs / sizeof *topic_configs)

static struct kafka_described_config_array list_configs(struct kafka_request *r,
							struct kafka_name_array keys)
{
	struct kafka_described_config_array list = { 0 };

	list.items = kafka_alloc(r, N_TOPIC_CONFIGS * sizeof *list.items);
	for (unsigned i = 0; i < N_TOPIC_CONFIGS; i++) {
		bool wanted = !keys.n;

		for (int32_t k = 0; k < keys.n; k++)
			wanted |= kafka_str_is(keys.items[k].name, topic_configs[i].name);
		if (wanted)
			list.items[list.n++] =
				(struct kafka_described_config){ kafka_text(topic_configs[i].name),
								 kafka_text(topic_configs[i].value),
								 .source = CONFIG_SOURCE_DEFAULT,
								 .type = CONFIG_TYPE_STRING };
	}
	return list;
}

/* A broker has no entries, because auditors may not read a node's settings. */
void kafka_describe_configs(struct kafka_request *r)
{
	auto resources = r->req.describe_configs.resources;
	auto results = KAFKA_NEW(r, r->res.describe_configs.results, resources.n);

	for (int32_t i = 0; i < resources.n; i++) {
		const struct kafka_config_resource *resource = &resources.items[i];

		results[i].type = resource->type;
		results[i].name = resource->name;
		if (resource->type == KAFKA_RESOURCE_BROKER)
			continue;
		if (resource->type != KAFKA_RESOURCE_TOPIC)
			results[i].error_code = KAFKA_INVALID_REQUEST;
		else if (!kafka_str_is(resource->name, KAFKA_TOPIC))
			results[i].error_code = KAFKA_UNKNOWN_TOPIC_OR_PARTITION;
		else
			results[i].configs = list_configs(r, resource->keys);
	}
	kafka_respond(r);
}

/* ---- DescribeLogDirs ---------------------------------------------------------------------- */

static int64_t segment_bytes(struct kafka_request *r, const struct store *store)
{
	struct store_segment segment;
	uint64_t bytes = 0;

	kafka_charge(r, KAFKA_COST_STEP + (size_t)COST_SEGMENT * store_segments(store));
	for (uint32_t i = 0; i < store_segments(store); i++) {
		store_segment_info(store, i, &segment);
		bytes += segment.remote ? 0 : segment.bytes;
	}
	return (int64_t)bytes;
}

/* Auditors learn neither the path of the data directory nor the size of its disk. */
void kafka_describe_log_dirs(struct kafka_request *r)
{
	auto topics = r->req.describe_log_dirs.topics;
	uint32_t n_shards = node_shard_count(r->env->node);
	const bool *named = kafka_named_shards(r, topics, n_shards);
	struct kafka_log_dir *dir = KAFKA_NEW(r, r->res.describe_log_dirs.log_dirs, 1);
	struct kafka_partition_size_array sizes = { 0 };

	sizes.items = kafka_alloc(r, n_shards * sizeof *sizes.items);
	for (uint32_t shard = 0; shard < n_shards; shard++) {
		struct fsm *fsm = named[shard] ? node_local_fsm(r->env->node, shard) : NULL;

		if (fsm)
			sizes.items[sizes.n++] = (struct kafka_partition_size){
				.index = (int32_t)shard, .size = segment_bytes(r, fsm->store)
			};
	}
	dir->name = kafka_text("/");
	if (sizes.n)
		*KAFKA_NEW(r, dir->topics, 1) = (struct kafka_topic_sizes){ kafka_text(KAFKA_TOPIC),
									    sizes };
	kafka_respond(r);
}
