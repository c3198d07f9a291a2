/* Implements shard_client.h on a local node. */
#include "consensus/shard_client.h"
#include "consensus/node_impl.h"

struct shard_client *node_client(struct node *n)
{
	return &n->client;
}

uint32_t shard_client_shard_count(const struct shard_client *client)
{
	return node_shards(client->node);
}

uint32_t shard_client_shard_of(const struct shard_client *client, uint64_t key)
{
	return node_shard_of(client->node, key);
}

bool shard_client_ready(const struct shard_client *client)
{
	return node_ready(client->node);
}

uint32_t shard_client_epoch(const struct shard_client *client)
{
	return node_epoch(client->node);
}

uint32_t shard_client_feature_level(const struct shard_client *client)
{
	return client->node->feature.level;
}

struct buf *shard_client_request_buffer(struct shard_client *client)
{
	buf_clear(&client->request);
	return &client->request;
}

void shard_client_propose(struct shard_client *client, uint32_t shard, const void *cmd, size_t len,
			  struct node_call *call)
{
	node_propose(client->node, shard, cmd, len, call);
}

void shard_client_query(struct shard_client *client, uint32_t shard, const void *query, size_t len,
			struct node_call *call)
{
	node_query(client->node, shard, query, len, call);
}

void shard_client_cancel(struct shard_client *client, struct node_call *call)
{
	node_call_cancel(client->node, call);
}
