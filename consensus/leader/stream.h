/* A stream is a shard leader's end of a subscription to the records of one key.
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

#include "base/bytes.h"
#include "base/list.h"
#include "base/map.h"
#include "base/trace/trace.h"
#include "consensus/leader/shard_subscription.h"

/* Delivery to a peer's subscribers pauses while its send queue exceeds this many bytes. */
#define SUB_NET_BACKLOG_MAX (4u << 20)

/* Marks the IDs that a proxy (consensus/client/proxy.h) has chosen for another client. */
#define PROXY_ID_BIT (1ull << 63)

enum stream_pause { STREAM_RESUME = 0, STREAM_PAUSE = 1, STREAM_UNCHANGED = 2 };

struct applied_entry;
struct node;
struct shard;
struct stream; /* the leader's state of one subscription */

/* Registers the subsystem, which node_close() frees. */
struct subscription_server *subscription_server_create(struct node *n);

/* Sends the records of an entry to the streams that have caught up, which runs client callbacks,
 * and wakes the other streams of their keys. */
void shard_streams_notify(struct shard *s, const struct applied_entry *applied);
/* Passes the queued datagrams to the policy, and sends one page to each ready stream, within the
 * read budget. Returns false if there was nothing to do. */
bool shard_streams_serve(struct shard *s);

typedef void stream_end_fn(struct node *n, struct shard_subscription *sub, int status);

/* Equivalents of SUB, CREDIT, SUB_FLAGS, UNSUB and DATAGRAM for a local client. Instead of END,
 * the leader calls end(), which must close the stream. */
struct stream *stream_open_local(struct shard *s, struct shard_subscription *sub,
				 stream_end_fn *end);
void stream_credit(struct stream *st, uint64_t acked, uint32_t window, enum stream_pause pause);
void stream_set_flags(struct stream *st, uint8_t flags);
void stream_close(struct stream *st);
void shard_receive_datagram(struct shard *s, const uint8_t *data, size_t len);

/* Returns true if the peer's send queue is too long for records and datagrams. */
bool subscription_peer_congested(struct node *n, uint64_t peer);
/* Returns true if it is so long that a wave of subscriptions could crowd out Raft messages. */
bool subscription_peer_overloaded(struct node *n, uint64_t peer);

/* Passes a record to sub->record(), in a span if `trace` is sampled. */
void subscription_deliver(struct shard_subscription *sub, const struct record *record,
			  const struct trace_context *trace);

#endif
