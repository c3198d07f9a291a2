/* What the parts of the delivery engine share. Each has private state, and calls only those above:
 *
 *   state.c        state transitions, stored counters and the Lamport clock
 *   outbox_impl.h  outgoing messages and their acknowledgements
 *   inbox.c        incoming records and paging
 *   ephemeral.c    presence and signals
 *   liveness.c     pings, and the detection of a dead connection
 *   engine.c       reconnection, timers and frame dispatch
 *   transport.c    HTTP upgrade and WebSocket framing
 *
 * There is no output queue. delivery_next_message() polls each part in priority order and builds
 * one frame at a time from its state. */
#ifndef QUIPU_CLIENT_DELIVERY_ENGINE_IMPL_H
#define QUIPU_CLIENT_DELIVERY_ENGINE_IMPL_H

#include "base/proto/wire.h"
#include "client/delivery/engine.h"

static_assert(DELIVERY_RETRY_MIN_MS < DELIVERY_RETRY_MAX_MS, "invalid backoff range");

/* Times are monotonic. */
struct delivery_engine {
	struct delivery_config cfg;
	enum delivery_state state;
	char reason[64]; /* see delivery_reason() */
	struct err err;	 /* the store error that stopped the engine */

	/* connection */
	bool has_connection; /* from delivery_wants_dial() to delivery_on_closed() */
	bool want_close;     /* the application should close the socket */
	bool closing;	     /* delivery_close() was called; send the last acknowledgement */
	unsigned send_close_code;
	uint64_t since_us; /* time of the last state change */

	/* session */
	uint64_t id, first_id; /* latest request ID, and its value when connecting */
	bool ping_due;
	bool draining; /* the gateway sent goodbye; await outstanding acks */

	struct client_meta meta; /* the current values; see delivery_store_meta() */
	uint64_t sync_gen;	 /* number of store syncs plus 1 */
	bool dirty;		 /* the store has unsynced writes */

	struct wire w; /* the frame being decoded or built */

	struct delivery_outbox *outbox;
	struct delivery_inbox *inbox;
	struct ephemeral_state *ephemeral;
	struct liveness *liveness;
	struct delivery_link *link;
};

static inline uint64_t delivery_now(const struct delivery_engine *eng)
{
	return clock_us(eng->cfg.clock);
}

void delivery_emit(struct delivery_engine *eng, const struct delivery_event *ev);
/* Changes eng->state and emits DELIVERY_EV_STATE. No other function may write the state. */
void delivery_set_state(struct delivery_engine *eng, enum delivery_state st, const char *reason);

/* Enters STOPPED and requests that the connection be closed. */
void delivery_stop(struct delivery_engine *eng, const char *reason);

/* Records a store error and stops the engine permanently. */
void delivery_store_failed(struct delivery_engine *eng, const struct err *e);

/* Closes the connection with `code` (RFC 6455, 7.4). The engine reconnects after a backoff. */
void delivery_disconnect(struct delivery_engine *eng, unsigned code, const char *reason);

/* Makes all store writes durable. On failure, stops the engine and returns false. */
bool delivery_sync(struct delivery_engine *eng);
/* Advances the Lamport clock past both timestamps of a record or an ack. */
void delivery_observe_timestamps(struct delivery_engine *eng, uint64_t lamport, uint64_t stamp);

/* Writes the counters to the store. On failure, stops the engine and returns false. */
bool delivery_store_meta(struct delivery_engine *eng);

void outbox_open(struct delivery_engine *eng);
void outbox_free(struct delivery_outbox *o);
/* Loads the entries and eng->meta. Returns 0, ERR_CORRUPT or a store error. */
int outbox_load(struct delivery_engine *eng, struct err *e);
/* Builds the next send frame in eng->w. Returns false if no message can be sent now. */
bool outbox_next(struct delivery_engine *eng);
void outbox_on_ack(struct delivery_engine *eng, const struct wire *w);
/* Returns true if the error frame refers to an outgoing message. */
bool outbox_on_error(struct delivery_engine *eng, const struct wire *w);
/* Makes the cipher encrypt each message again. Call it while none is in flight. */
void outbox_discard_envelopes(struct delivery_engine *eng);
void outbox_disconnected(struct delivery_engine *eng);
size_t outbox_in_flight(const struct delivery_engine *eng);
uint64_t outbox_deadline(const struct delivery_engine *eng);
void outbox_tick(struct delivery_engine *eng);

void inbox_open(struct delivery_engine *eng);
/* Converts an inbox number of this device to the server's. */
uint64_t inbox_to_server(const struct delivery_engine *eng, uint64_t n);
bool inbox_is_fetching(const struct delivery_engine *eng);
uint64_t inbox_deadline_us(const struct delivery_engine *eng);
void inbox_on_welcome(struct delivery_engine *eng, const struct wire *w);
void inbox_on_deliver(struct delivery_engine *eng, const struct wire *w);
void inbox_on_page(struct delivery_engine *eng, const struct wire *w);
bool inbox_on_error(struct delivery_engine *eng, const struct wire *w);
void inbox_disconnected(struct delivery_engine *eng);

/* Builds a recv or sync frame in eng->w. Returns false if none is due. */
bool inbox_next(struct delivery_engine *eng);

void ephemeral_open(struct delivery_engine *eng);
void ephemeral_free(struct delivery_engine *eng);
void ephemeral_on_welcome(struct delivery_engine *eng);
void ephemeral_on_frame(struct delivery_engine *eng, const struct wire *w);

/* Builds a presence, watch or signal frame in eng->w. Returns false if none is due. */
bool ephemeral_next(struct delivery_engine *eng);

void liveness_open(struct delivery_engine *eng);
void liveness_on_dial(struct delivery_engine *eng);
/* These four report a new connection, a frame of `size` bytes that was sent, any
 * input, and a frame that has been dispatched. */
void liveness_on_upgrade(struct delivery_engine *eng);
void liveness_on_sent(struct delivery_engine *eng, const struct wire *w, size_t size);
void liveness_on_input(struct delivery_engine *eng);
void liveness_on_frame(struct delivery_engine *eng, const struct wire *w);
uint64_t liveness_deadline_us(const struct delivery_engine *eng);
void liveness_tick(struct delivery_engine *eng);

#endif
