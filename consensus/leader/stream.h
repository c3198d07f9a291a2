/* The interface between the two ends of a subscription, and their entry points for the node.
 *
 * subscription_client.c runs on the subscriber's node and subscription.c on the shard's leader. On
 * the same node they call each other. Otherwise they exchange these little-endian messages:
 *
 *   To the leader
 *     SUB           id u64, shard u32, key u64, reader u32, window u32, from u64,
 *                   session_ms u64, yields u8
 *     CREDIT        id u64, acked u64, window u32, enum stream_pause u8
 *     SUB_FLAGS     id u64, flags u8
 *     UNSUB         id u64
 *     DATAGRAM      shard u32, payload
 *   To the client
 *     START         id u64, result
 *     RECORDS       id u64, records (record_put_wire)
 *     SUB_DATAGRAM  id u64, payload
 *     END           id u64, status i32
 *
 * A traced record ends its page, and the RECORDS message then has an envelope with that record's
 * context (consensus/runtime/trace.h).
 *
 * The client chooses the IDs. A lost connection ends all subscriptions that used it. */
#ifndef QUIPU_CONSENSUS_LEADER_STREAM_H
#define QUIPU_CONSENSUS_LEADER_STREAM_H

#include "base/list.h"
#include "base/map.h"
#include "consensus/client/shard_client.h"

enum stream_pause { STREAM_RESUME = 0, STREAM_PAUSE = 1, STREAM_UNCHANGED = 2 };

struct node;
struct shard;
struct stream; /* the leader's state of one subscription */

/* ---- The leader's end (subscription.c) --------------------------------------------------- */

/* The streams of one shard. */
struct shard_streams {
	struct map by_key;     /* key -> chain of struct stream */
	struct list ready;     /* streams that may have records to send */
	struct buf event_keys; /* written while entries are applied */
	struct buf datagrams;  /* for the policy, each preceded by its length */
	unsigned count;
};

/* Registers the subsystem, which node_close() frees. */
struct subscription_server *subscription_server_create(struct node *n);

void shard_streams_init(struct shard *s);
/* Wakes the streams of keys that have new records. */
void shard_streams_notify(struct shard *s, const uint64_t *keys, size_t n_keys);
/* Passes the queued datagrams to the policy, and sends one page to each ready stream, within the
 * read budget. Returns false if there was nothing to do. */
bool shard_streams_serve(struct shard *s);
/* Frees all streams without notifying their clients. */
void shard_streams_release(struct shard *s);

/* Equivalents of SUB, CREDIT, SUB_FLAGS, UNSUB and DATAGRAM for a local client. */
struct stream *stream_open_local(struct shard *s, struct shard_subscription *sub);
void stream_credit(struct stream *st, uint64_t acked, uint32_t window, enum stream_pause pause);
void stream_set_flags(struct stream *st, uint8_t flags);
void stream_close(struct stream *st);
void shard_receive_datagram(struct shard *s, const uint8_t *data, size_t len);

/* Returns true if the peer's send queue is too long for records and datagrams. */
bool subscription_peer_congested(struct node *n, uint64_t peer);
/* Returns true if it is so long that a wave of subscriptions could crowd out Raft messages. */
bool subscription_peer_overloaded(struct node *n, uint64_t peer);

/* ---- The client's end (subscription_client.c) -------------------------------------------- */

/* Registers the subsystem, which node_close() frees. */
struct subscription_client *subscription_client_create(struct node *n);
/* Detaches `sub` from its leader and schedules its end() callback. */
void subscription_client_end(struct node *n, struct shard_subscription *sub, int status);
/* Passes a record to sub->record(), in a span if `trace` is sampled. */
void subscription_deliver(struct shard_subscription *sub, const struct record *record,
			  const struct trace_context *trace);
/* Returns the number of subscriptions of local clients. */
uint64_t subscription_client_count(const struct node *n);
/* Returns the ID of a subscription that a peer serves, or 0. */
uint64_t subscription_client_id(struct shard_subscription *sub);

#endif
