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
#include "consensus/fsm/cmd.h"

#define SHARD_CLIENT_CALLS_MAX 65536 /* requests in flight per client */
#define SUBSCRIPTIONS_MAX (1u << 24) /* of a process, and those that it serves to peers */

/* A subscription with this `reader` is an observer. It bypasses the policy and receives no records.
 * Instead, it receives an empty datagram after the flags of the key's subscribers have changed, or
 * a command has raised an event for the key (fsm_raise()). These datagrams may be merged, but none
 * is lost while the subscription lasts. It ends with ERR_FULL if the leader serves half of
 * SUBSCRIPTIONS_MAX. */
#define SUBSCRIPTION_OBSERVER UINT32_MAX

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
 *   ERR_BUSY, ERR_FULL   not applied: a queue is full; retry later
 *   ERR_NOSPACE          not applied: a majority of the voters is short of disk space
 *   ERR_UNAVAILABLE      not applied: the leader is unreachable
 *   ERR_FORMAT           not applied: the request is malformed */
struct shard_call {
	void (*cb)(struct shard_call *c, int status, const struct fsm_result *r);
	void *arg;
	struct trace_context trace; /* the parent of the attempt's span, or zero */
	void *priv[10];		    /* used by the client */
};

/* Returns an empty buffer in which to encode the next request, which saves an allocation. The
 * client owns the buffer and reuses it for later requests. */
struct buf *shard_client_request_buffer(struct shard_client *client);

/* Proposes `cmd`, which is copied. Success means that the command is durable on a majority and
 * applied. `shard` must be less than the shard count. */
void shard_client_propose(struct shard_client *client, uint32_t shard, const void *cmd, size_t len,
			  struct shard_call *call);

/* Runs a linearizable query: it observes every command acknowledged before this call. */
void shard_client_query(struct shard_client *client, uint32_t shard, const void *query, size_t len,
			struct shard_call *call);

/* Abandons a pending request. Its callback will not run, but a command may still be applied. */
void shard_client_cancel(struct shard_client *client, struct shard_call *call);

/* A subscription to the records of one key, served by the leader of the key's shard. The caller
 * owns the struct and keeps it at the same address until end() or shard_client_unsubscribe().
 *
 * start() runs first, once the leader's policy (consensus/leader/subscription.h) has admitted the reader.
 * record() then receives the records in sequence order, and flush() follows each page of them.
 * end() is the last callback. It reports an error of the policy or the store, or one of these:
 *   ERR_NOT_LEADER, ERR_UNAVAILABLE  subscribe again, from the next sequence number
 *   ERR_MOVED                        likewise, after looking up the key's shard again
 *   ERR_TRUNCATED                    retention has deleted the next record */
struct shard_subscription {
	uint64_t key;
	uint64_t from;	 /* first sequence number, or 0 to let the policy choose */
	uint32_t window; /* limit of unacknowledged records */

	/* Only the policy interprets these fields. */
	uint32_t reader;     /* distinguishes the readers of a key */
	uint64_t session_ms; /* orders the reader's sessions; the reader may choose it */
	bool yields;	     /* must not replace a session that began later */

	void (*start)(struct shard_subscription *sub, const struct fsm_result *result);
	void (*record)(struct shard_subscription *sub, const struct record *record);
	void (*flush)(struct shard_subscription *sub);
	void (*end)(struct shard_subscription *sub, int status);
	/* Receives a datagram from the policy, between start() and end(). May be NULL. */
	void (*datagram)(struct shard_subscription *sub, const uint8_t *data, size_t len);
	void *arg;
	void *priv[8];
};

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

#endif
