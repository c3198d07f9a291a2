/* The Kafka requests that describe the cluster: ApiVersions, Metadata and DescribeConfigs. */
#include "base/codec/hex.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "gateway/kafka/handlers.h"

#define API_VERSIONS_COMPACT 3 /* the version with compact arrays and tagged fields */
#define RESOURCE_BROKER 4
#define CONFIG_SOURCE_DEFAULT 5
#define CONFIG_TYPE_STRING 2
#define CONFIG_KEYS_MAX 1024

/* The request has no field that the server needs. For an unknown version, the response has the
 * format of version 0, from which the client selects another one (KIP-511). */
void kafka_api_versions(struct kafka_request *r)
{
	bool supported = r->version <= API_VERSIONS_COMPACT;
	bool compact = r->version == API_VERSIONS_COMPACT;
	struct buf *out = &r->out;

	kafka_put_i16(out, supported ? KAFKA_NONE : KAFKA_UNSUPPORTED_VERSION);
	if (compact)
		buf_varint(out, kafka_n_apis + 1);
	else
		kafka_put_i32(out, (int32_t)kafka_n_apis);
	for (unsigned i = 0; i < kafka_n_apis; i++) {
		kafka_put_i16(out, kafka_apis[i].key);
		kafka_put_i16(out, kafka_apis[i].min_version);
		kafka_put_i16(out, kafka_apis[i].max_version);
		if (compact)
			buf_varint(out, 0); /* tagged fields */
	}
	if (supported && r->version >= 1)
		kafka_put_i32(out, 0); /* throttle_time_ms */
	if (compact)
		buf_varint(out, 0);
	kafka_respond(r);
}

/* ---- Metadata ----------------------------------------------------------------------------- */

static void put_brokers(struct kafka_request *r)
{
	size_t count_at = r->out.len;
	int32_t n = 0;

	kafka_put_i32(&r->out, 0);
	for (uint64_t id = 1; id < NODE_ID_LIMIT; id++) {
		const struct kafka_broker *broker = kafka_broker(r->env, id);

		if (!broker)
			continue;
		kafka_put_i32(&r->out, broker->id);
		kafka_put_string(&r->out, broker->host);
		kafka_put_i32(&r->out, broker->port);
		if (r->version >= 1)
			kafka_put_string(&r->out, NULL); /* rack */
		n++;
	}
	kafka_set_i32(&r->out, count_at, n);
}

static void put_nodes(struct buf *out, struct node_set nodes)
{
	kafka_put_i32(out, (int32_t)node_set_count(nodes));
	FOREACH_NODE(id, &nodes)
		kafka_put_i32(out, id);
}

/* A node without a replica of the shard knows only its leader. Reachable replicas count as being
 * in sync. */
static void put_partition(struct kafka_request *r, uint32_t shard)
{
	uint64_t term, leader = kafka_shard_leader(r->env, shard, &term);
	bool available = kafka_broker(r->env, leader) != NULL;
	struct node_set replicas = node_shard_voters(r->env->node, shard), online = { 0 };

	if (available)
		node_set_add(&replicas, leader);
	FOREACH_NODE(id, &replicas)
		if (kafka_broker(r->env, id))
			node_set_add(&online, id);
	kafka_put_i16(&r->out, available ? KAFKA_NONE : KAFKA_LEADER_NOT_AVAILABLE);
	kafka_put_i32(&r->out, (int32_t)shard);
	kafka_put_i32(&r->out, available ? (int32_t)leader : -1);
	if (r->version >= 7)
		kafka_put_i32(&r->out, (int32_t)term);
	put_nodes(&r->out, replicas);
	put_nodes(&r->out, online);
	if (r->version >= 5)
		put_nodes(&r->out, node_set_difference(replicas, online));
}

static void put_topic(struct kafka_request *r, struct kafka_str name)
{
	uint32_t shards = kafka_str_is(name, KAFKA_TOPIC) ? node_shard_count(r->env->node) : 0;

	kafka_put_i16(&r->out, shards ? KAFKA_NONE : KAFKA_UNKNOWN_TOPIC_OR_PARTITION);
	kafka_put_str(&r->out, name);
	if (r->version >= 1)
		kafka_put_i8(&r->out, false); /* is_internal */
	kafka_put_i32(&r->out, (int32_t)shards);
	for (uint32_t shard = 0; shard < shards; shard++)
		put_partition(r, shard);
	if (r->version >= 8)
		kafka_put_i32(&r->out, KAFKA_OPERATIONS_OMITTED);
}

/* The real topic is listed once, however often the request names it. */
static void put_topics(struct kafka_request *r)
{
	int32_t n = kafka_get_count(&r->in, KAFKA_TOPICS_MAX), unknown = 0;
	bool wanted = n < 0 || (n == 0 && r->version == 0);
	size_t count_at = r->out.len;

	kafka_put_i32(&r->out, 0);
	for (; n > 0; n--) {
		struct kafka_str name = kafka_get_string(&r->in);

		if (kafka_str_is(name, KAFKA_TOPIC)) {
			wanted = true;
		} else {
			put_topic(r, name);
			unknown++;
		}
	}
	if (wanted)
		put_topic(r, (struct kafka_str){ KAFKA_TOPIC, sizeof KAFKA_TOPIC - 1 });
	kafka_set_i32(&r->out, count_at, unknown + wanted);
}

void kafka_metadata(struct kafka_request *r)
{
	const struct node_config *config = node_config(r->env->node);
	char cluster[2 * sizeof config->cluster_id + 1];

	hex_encode(cluster, config->cluster_id, sizeof config->cluster_id);
	if (r->version >= 3)
		kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	put_brokers(r);
	if (r->version >= 2)
		kafka_put_string(&r->out, cluster);
	/* Admin clients send their requests to the controller. Any node can refuse them. */
	if (r->version >= 1)
		kafka_put_i32(&r->out, (int32_t)config->id);
	put_topics(r);
	if (r->version >= 4)
		kafka_get_i8(&r->in); /* allow_auto_topic_creation */
	if (r->version >= 8) {
		cursor_bytes(&r->in, 2); /* include the authorized operations */
		kafka_put_i32(&r->out, KAFKA_OPERATIONS_OMITTED);
	}
	if (kafka_decoded(r))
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

/* Returns the requested entries of topic_configs[], one bit each. */
static unsigned get_config_keys(struct cursor *in)
{
	int32_t n = kafka_get_count(in, CONFIG_KEYS_MAX);
	unsigned keys = n > 0 ? 0 : (1u << N_TOPIC_CONFIGS) - 1;

	for (; n > 0 && !in->bad; n--) {
		struct kafka_str key = kafka_get_string(in);

		for (unsigned i = 0; i < N_TOPIC_CONFIGS; i++)
			keys |= (unsigned)kafka_str_is(key, topic_configs[i].name) << i;
	}
	return keys;
}

static void put_config(struct kafka_request *r, const char *name, const char *value)
{
	kafka_put_string(&r->out, name);
	kafka_put_string(&r->out, value);
	kafka_put_i8(&r->out, true);					  /* read_only */
	kafka_put_i8(&r->out, r->version ? CONFIG_SOURCE_DEFAULT : true); /* or is_default */
	kafka_put_i8(&r->out, false);					  /* is_sensitive */
	if (r->version >= 1)
		kafka_put_i32(&r->out, 0); /* synonyms */
	if (r->version >= 3) {
		kafka_put_i8(&r->out, CONFIG_TYPE_STRING);
		kafka_put_string(&r->out, NULL); /* documentation */
	}
}

/* A broker has no entries, because auditors may not read a node's settings. */
static void describe_resource(struct kafka_request *r)
{
	int8_t type = kafka_get_i8(&r->in);
	struct kafka_str name = kafka_get_string(&r->in);
	unsigned keys = get_config_keys(&r->in);
	enum kafka_error error = type == RESOURCE_BROKER ? KAFKA_NONE : KAFKA_INVALID_REQUEST;

	if (type == KAFKA_RESOURCE_TOPIC)
		error = kafka_str_is(name, KAFKA_TOPIC) ? KAFKA_NONE :
							  KAFKA_UNKNOWN_TOPIC_OR_PARTITION;
	if (error || type != KAFKA_RESOURCE_TOPIC)
		keys = 0;
	kafka_put_i16(&r->out, error);
	kafka_put_string(&r->out, NULL); /* error_message */
	kafka_put_i8(&r->out, type);
	kafka_put_str(&r->out, name);
	kafka_put_i32(&r->out, __builtin_popcount(keys));
	for (unsigned i = 0; i < N_TOPIC_CONFIGS; i++)
		if (keys >> i & 1)
			put_config(r, topic_configs[i].name, topic_configs[i].value);
}

void kafka_describe_configs(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	for (int32_t n = kafka_echo_count(r, KAFKA_TOPICS_MAX); n > 0; n--)
		describe_resource(r);
	if (r->version >= 1)
		kafka_get_i8(&r->in); /* include_synonyms */
	if (r->version >= 3)
		kafka_get_i8(&r->in); /* include_documentation */
	if (kafka_decoded(r))
		kafka_respond(r);
}
