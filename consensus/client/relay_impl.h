/* The messages between the ends of a relay, and the relay's interface to the shard client. The
 * messages never leave the process, so they are plain structs and need no validation.
 *
 * The client gives each call and subscription an ID that it never reuses. Either end ignores
 * messages for an ID that it has already finished.
 *
 * A call's ID modulo SHARD_CLIENT_CALLS_MAX is its index in an array at each end. The client reuses
 * an index only after the result, or after a cancellation that the server receives first. */
#ifndef QUIPU_CONSENSUS_CLIENT_RELAY_IMPL_H
#define QUIPU_CONSENSUS_CLIENT_RELAY_IMPL_H

#include "consensus/client/relay.h"
#include "consensus/client/shard_client.h"

/* The comments give the head of each message, and then its data. */
enum relay_request_type {
	RELAY_PROPOSE,	     /* struct relay_request; command */
	RELAY_QUERY,	     /* struct relay_request; query */
	RELAY_CANCEL,	     /* ID */
	RELAY_SUBSCRIBE,     /* struct relay_subscribe */
	RELAY_UPDATE,	     /* struct relay_update */
	RELAY_UNSUBSCRIBE,   /* ID */
	RELAY_SEND_DATAGRAM, /* shard (uint32_t); payload */
};

enum relay_response_type {
	RELAY_VIEW, /* struct relay_view; the shard of each slot (uint16_t), if the table is new */
	RELAY_RESULT,	/* struct relay_result; the result's data */
	RELAY_START,	/* the same */
	RELAY_END,	/* struct relay_result */
	RELAY_RECORD,	/* ID; record_put_wire() */
	RELAY_PAGE_END, /* ID */
	RELAY_DATAGRAM, /* ID; payload */
	RELAY_HOLD,	/* ID. The subscription is paused until an update confirms this message. */
};

struct relay_request {
	uint64_t id;
	uint32_t shard;
	enum deferral deferral;
	struct trace_context trace;
};

struct relay_subscribe {
	uint64_t id;
	uint32_t shard;
	struct shard_subscription parameters;
};

/* The complete state of a subscription, so that one update can replace several. */
struct relay_update {
	uint64_t id, acked;
	uint32_t window;
	uint8_t flags;
	bool paused, confirms_hold;
};

struct relay_result {
	uint64_t id;
	int status;
	struct fsm_result result;
};

/* The state of the node that a shard client returns without a request. */
struct relay_view {
	int64_t wall_offset_ms, expiry_offset_ms; /* relative to monotonic time */
	uint32_t shard_count, initial_shard_count, slot_epoch, cluster_epoch, feature_level;
	bool can_route, has_expiry;
};

/* The part of the server that the client copies. It never changes. */
struct relay_channel {
	struct relay_config config;
	struct batch_queue *requests, *responses;
	struct clock *system_clock;
};

struct relay_channel relay_server_channel(const struct relay_server *server);

/* ---- shard_client.c ---- */

/* Creates a shard client without a node, which passes its operations to the functions below. */
struct shard_client *shard_client_new_relayed(struct relay_client *relay);
void shard_client_free(struct shard_client *client);
/* Returns NULL for the node's own client. */
struct relay_client *shard_client_relay(const struct shard_client *client);

/* ---- relay_client.c: the operations of consensus/client/shard_client.h ---- */

const struct relay_view *relay_view(const struct relay_client *client);
uint32_t relay_shard_of(const struct relay_client *client, uint64_t key);
void relay_call(struct relay_client *client, enum relay_request_type type, uint32_t shard,
		const void *request, size_t len, struct shard_call *call);
void relay_cancel(struct relay_client *client, struct shard_call *call);
void relay_subscribe(struct relay_client *client, uint32_t shard, struct shard_subscription *sub);
void relay_unsubscribe(struct relay_client *client, struct shard_subscription *sub);
void relay_credit(struct relay_client *client, struct shard_subscription *sub, uint64_t acked);
void relay_pause(struct relay_client *client, struct shard_subscription *sub, bool paused);
void relay_set_flags(struct relay_client *client, struct shard_subscription *sub, uint8_t flags);
void relay_send_datagram(struct relay_client *client, uint32_t shard, const uint8_t *data,
			 size_t len);

#endif
