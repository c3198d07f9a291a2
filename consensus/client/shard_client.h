/* Client interface of the replicated log: propose commands, run queries and subscribe to records.
 *
 * The client routes each request to the leader of its shard, on this node or on another one. It is
 * the only part of consensus/ that the gateway's data path uses.
 *
 * A client belongs to one event loop. Callbacks run on that loop, and never from inside the
 * function that started the request. Loops other than the node's get their client from a relay
 * (consensus/client/relay.h). */
#ifndef QUIPU_CONSENSUS_CLIENT_SHARD_CLIENT_H
#define QUIPU_CONSENSUS_CLIENT_SHARD_CLIENT_H

#include "base/trace/trace.h"
#include "consensus/leader/shard_subscription.h"
#include "consensus/shard/waiter.h"

#define SHARD_CLIENT_CALLS_MAX 65536 /* requests in flight per client */

struct node;
struct shard_client;

/* Returns the number of shards in the cluster. */
uint32_t shard_client_shard_count(const struct shard_client *client);

/* Returns the number of shards with which the cluster was created. */
uint32_t shard_client_initial_shard_count(const struct shard_client *client);

/* Returns the shard that owns `key`, according to the slot table. */
uint32_t shard_client_shard_of(const struct shard_client *client, uint64_t key);

/* Returns the version of the slot table, which increases with each slot move, or 0 if the table is
 * not known yet. Call it only on the node's own event loop. */
uint32_t shard_client_slot_epoch(const struct shard_client *client);

/* Returns false on a worker that has not yet received the slot table. Until then, the shard count
 * and the shard of a key are wrong, and no request may be started. */
bool shard_client_can_route(const struct shard_client *client);

/* Returns the cluster epoch. It starts at 1 and changes when acknowledged records may have been
 * lost: after a restore from a backup or an unsafe recovery. */
uint32_t shard_client_epoch(const struct shard_client *client);

/* Returns the active feature level of the cluster (consensus/cluster/feature.h). */
uint32_t shard_client_feature_level(const struct shard_client *client);

/* One attempt at a command or query. The caller owns the struct, sets `cb` and `arg`, and keeps it
 * at the same address until the callback runs or the request is cancelled.
 *
 * The callback runs exactly once. With status 0, `r` is valid during the callback. Errors:
 *   ERR_UNKNOWN_OUTCOME  the command may have been applied; retry the identical command
 *   ERR_NOT_LEADER       not applied: the leader is unknown or has changed; retry soon
 *   ERR_MOVED            not applied: look up the key's shard again, and retry soon
 *   ERR_BUSY, ERR_FULL   not applied: a queue is full or the feature level too low; retry later
 *   ERR_NOSPACE          not applied: a majority of the voters is short of disk space
 *   ERR_UNAVAILABLE      not applied: the leader is unreachable
 *   ERR_NO_LEADER        not applied: no leader has been reachable for five election timeouts
 *   ERR_FORMAT           not applied: the request is malformed */
struct shard_call {
	void (*cb)(struct shard_call *c, int status, const struct fsm_result *r);
	void *arg;
	struct trace_context trace; /* the parent of the attempt's span, or zero */
	enum deferral deferral;	    /* does not change the order of commands */
	uint16_t replica;	    /* see shard_client_query() */
	bool wants_cause;	    /* likewise */
	void *priv[10];		    /* used by the client */
};

/* Returns an empty buffer in which to encode the next request, which saves an allocation. The
 * client owns the buffer and reuses it for later requests. */
struct buf *shard_client_request_buffer(struct shard_client *client);

/* Proposes `cmd`, which is copied. Success means that the command is durable on a majority and
 * applied. `shard` must be less than the shard count. */
void shard_client_propose(struct shard_client *client, uint32_t shard, const void *cmd, size_t len,
			  struct shard_call *call);

/* Runs a linearizable query: it observes every command acknowledged before this call.
 *
 * If call->replica is not 0, the query reads the replica on that node instead, which may be behind.
 * With call->wants_cause, a replica that is damaged or waits too long for the bucket yields
 * FSM_UNREADABLE instead of ERR_UNAVAILABLE. The client of a relay supports neither. */
void shard_client_query(struct shard_client *client, uint32_t shard, const void *query, size_t len,
			struct shard_call *call);

/* Abandons a pending request. Its callback will not run, but a command may still be applied. */
void shard_client_cancel(struct shard_client *client, struct shard_call *call);

/* Starts a subscription on the shard that owns sub->key. Errors are reported through end(). */
void shard_client_subscribe(struct shard_client *client, uint32_t shard,
			    struct shard_subscription *sub);

/* Acknowledges all records up to and including `acked`, and sets the flow-control window. */
void shard_client_credit(struct shard_client *client, struct shard_subscription *sub,
			 uint64_t acked, uint32_t window);

/* Suspends or resumes delivery, for example while a socket buffer is full. */
void shard_client_pause(struct shard_client *client, struct shard_subscription *sub, bool paused);

/* Ends the subscription without any further callback. */
void shard_client_unsubscribe(struct shard_client *client, struct shard_subscription *sub);

/* Sets application-defined flags that the policy can read. They start as 0. Best effort. */
void shard_client_set_flags(struct shard_client *client, struct shard_subscription *sub,
			    uint8_t flags);

/* Sends a copy of a small message to the subscription policy of the shard's leader, bypassing the
 * log. The datagram is silently dropped if the leader is unknown or a queue is full. */
void shard_client_send_datagram(struct shard_client *client, uint32_t shard, const uint8_t *data,
				size_t len);

/* Returns the node's shard client, which is valid until node_close(). */
struct shard_client *node_client(struct node *n);

#endif
