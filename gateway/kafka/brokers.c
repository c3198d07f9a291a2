/* Maps nodes to Kafka brokers, and shards to the leaders of partitions. */
#include "base/alloc.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard_set.h"
#include "consensus/transport/message_type.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/request.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct kafka_brokers {
	struct node *node;
	/* Indexed by node ID. An entry's `id` is 0 until the node has responded. */
	struct kafka_broker nodes[NODE_ID_LIMIT];
};

static void on_request(void *arg, uint64_t peer, struct cursor *body)
{
	struct kafka_brokers *b = arg;
	const struct kafka_broker *self = &b->nodes[node_id(b->node)];
	struct buf *msg = node_message_begin(b->node, MSG_KAFKA_ADDRESS_RESPONSE);

	(void)body;
	buf_u16(msg, (uint16_t)self->port);
	buf_lv(msg, self->host, strlen(self->host));
	node_message_send(b->node, peer);
}

static void on_response(void *arg, uint64_t peer, struct cursor *body)
{
	struct kafka_brokers *b = arg;
	uint16_t port = cursor_u16(body);
	size_t len;
	const uint8_t *host = cursor_lv(body, KAFKA_HOST_MAX - 1, &len);

	if (body->bad)
		return;
	b->nodes[peer] = (struct kafka_broker){ .id = (int32_t)peer, .port = port };
	memcpy(b->nodes[peer].host, host, len);
}

static void request_addresses(void *arg, uint64_t now_ms)
{
	struct kafka_brokers *b = arg;

	(void)now_ms;
	if (!b->nodes[node_id(b->node)].port)
		return;
	for (uint64_t peer = 1; peer < NODE_ID_LIMIT; peer++) {
		if (b->nodes[peer].id || !node_can_send(b->node, peer))
			continue;
		node_message_begin(b->node, MSG_KAFKA_ADDRESS_REQUEST);
		node_message_send(b->node, peer);
	}
}

/* The peer may return with another address. */
static void forget_address(void *arg, uint64_t peer)
{
	struct kafka_brokers *b = arg;

	b->nodes[peer] = (struct kafka_broker){ 0 };
}

static const struct subsystem_ops brokers_ops = {
	.tick = request_addresses,
	.peer_down = forget_address,
};

struct kafka_brokers *kafka_brokers_new(struct node *node, const struct addr *advertised)
{
	struct kafka_brokers *b = xcalloc(1, sizeof *b);
	struct kafka_broker *self = &b->nodes[node_id(node)];

	b->node = node;
	self->id = (int32_t)node_id(node);
	if (advertised) {
		self->port = advertised->port;
		snprintf(self->host, sizeof self->host, "%s", advertised->host);
	}
	node_register(node, &brokers_ops, b);
	node_register_message(node, MSG_KAFKA_ADDRESS_REQUEST, on_request, b);
	node_register_message(node, MSG_KAFKA_ADDRESS_RESPONSE, on_response, b);
	return b;
}

void kafka_brokers_free(struct kafka_brokers *brokers)
{
	if (brokers)
		node_unregister(brokers->node, brokers);
	free(brokers);
}

const struct kafka_broker *kafka_broker(const struct kafka_env *env, uint64_t id)
{
	return id < NODE_ID_LIMIT && env->brokers->nodes[id].port ? &env->brokers->nodes[id] : NULL;
}

uint64_t kafka_shard_leader(const struct kafka_env *env, uint32_t shard, uint64_t *term)
{
	uint64_t unused;

	return leader_cache_lookup(env->node, shard, term ? term : &unused);
}

/* The bit keeps the ID from being zero, which means none. */
struct kafka_uuid kafka_topic_id(const struct kafka_env *env)
{
	struct kafka_uuid id;

	memcpy(id.bytes, node_config(env->node)->cluster_id, sizeof id.bytes);
	id.bytes[6] |= 0x80;
	return id;
}

enum kafka_error kafka_check_topic(const struct kafka_env *env, struct kafka_str name,
				   struct kafka_uuid id)
{
	const struct kafka_uuid none = { 0 }, own = kafka_topic_id(env);

	if (name.p && !memcmp(&id, &none, sizeof id))
		return kafka_str_is(name, KAFKA_TOPIC) ? KAFKA_NONE :
							 KAFKA_UNKNOWN_TOPIC_OR_PARTITION;
	return memcmp(&id, &own, sizeof id) ? KAFKA_UNKNOWN_TOPIC_ID : KAFKA_NONE;
}

bool kafka_is_partition(struct kafka_str topic, int32_t partition, uint32_t n_shards)
{
	return kafka_str_is(topic, KAFKA_TOPIC) && (uint32_t)partition < n_shards;
}

bool *kafka_named_shards(struct kafka_request *r, struct kafka_topic_indexes_array topics,
			 uint32_t n_shards)
{
	bool *named = memset(kafka_alloc(r, n_shards), topics.null, n_shards);

	for (int32_t t = 0; t < topics.n; t++) {
		const struct kafka_index_array *partitions = &topics.items[t].partitions;

		for (int32_t i = 0; i < partitions->n; i++)
			if (kafka_is_partition(topics.items[t].name, partitions->items[i].index,
					       n_shards))
				named[partitions->items[i].index] = true;
	}
	return named;
}

enum kafka_error kafka_check_partition(const struct kafka_env *env, struct kafka_str topic,
				       int32_t partition, int32_t epoch, int32_t *current)
{
	uint32_t shard = (uint32_t)partition;
	uint64_t term;

	if (!kafka_is_partition(topic, partition, node_shard_count(env->node)))
		return KAFKA_UNKNOWN_TOPIC_OR_PARTITION;
	if (kafka_shard_leader(env, shard, &term) != node_id(env->node) ||
	    !node_has_replica(env->node, shard))
		return KAFKA_NOT_LEADER_OR_FOLLOWER;
	if (epoch >= 0 && epoch != (int32_t)term)
		return epoch < (int32_t)term ? KAFKA_FENCED_LEADER_EPOCH :
					       KAFKA_UNKNOWN_LEADER_EPOCH;
	*current = (int32_t)term;
	return KAFKA_NONE;
}
