/* Executes linearizable queries on the leader of a shard. A query first waits until Raft has
 * confirmed the leadership (ReadIndex), and then for its share of the read budget. */
#ifndef QUIPU_CONSENSUS_LEADER_QUERY_H
#define QUIPU_CONSENSUS_LEADER_QUERY_H

#include "consensus/shard/shard.h"

/* Starts a query. Unless it is `linearizable`, it reads the applied state without a confirmation,
 * also on a follower. Returns as shard_propose() does. */
int shard_query(struct shard *s, const void *query, size_t len, const struct waiter *w,
		bool linearizable);

/* Executes confirmed queries, up to SHARD_ROUND_READ_MAX. Returns false if there were none. */
bool shard_serve_queries(struct shard *s);

/* Clears waiter.call where it equals `call`. */
void shard_cancel_query(struct shard *s, const void *call);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct query_server *query_server_create(struct node *n);

#endif
