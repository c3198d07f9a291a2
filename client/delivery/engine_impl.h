/* Private state of the client engine, shared by these files:
 *
 *   transport.c  HTTP upgrade and WebSocket framing
 *   engine.c     connection state, timers and frame dispatch
 *   liveness.c   pings, and the detection of a dead connection
 *   outbox.h     outgoing messages and their acknowledgements
 *   inbox.c      incoming records and paging
 *   ephemeral.c  presence and signals
 *
 * There is no output queue. delivery_next_message() polls each part in priority order and builds
 * one frame at a time from its state. */
#ifndef QUIPU_CLIENT_DELIVERY_ENGINE_IMPL_H
#define QUIPU_CLIENT_DELIVERY_ENGINE_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "base/proto/wire.h"
#include "base/proto/wsframe.h"
#include "client/delivery/engine.h"
#include "client/delivery/outbox.h"
#include "client/delivery/upgrade.h"

#define DELIVERY_MESSAGE_MAX (256u << 10) /* largest message accepted from the gateway */

_Static_assert(DELIVERY_RETRY_MIN_MS < DELIVERY_RETRY_MAX_MS, "invalid backoff range");

/* A pending delivery_fetch() call, with its arguments. */
struct inbox_fetch {
	uint64_t id; /* request ID, once sent */
	uint64_t cursor, before;
	uint32_t limit;
	bool sent;
};

struct delivery_inbox {
	uint64_t stamp;	     /* see delivery_inbox_stamp() */
	uint64_t cursor;     /* last record passed to the store and the application */
	uint64_t acked;	     /* last cursor sent on this connection */
	uint64_t end;	     /* highest inbox number known to exist */
	uint64_t ack_due_us; /* when the next acknowledgement is due, or 0 */
	uint32_t epoch;	     /* cluster epoch within which the cursor is valid */
	uint32_t window;     /* records that the gateway may deliver without an acknowledgement */
	/* has_cursor is false until the inbox position is known. If start_pending is set, the
	 * first record delivered determines that position. */
	bool has_cursor, start_pending;
	struct inbox_fetch fetch[DELIVERY_FETCHES_MAX];
	unsigned n_fetch;
};

struct ephemeral_state {
	uint64_t watch[DELIVERY_WATCH_MAX]; /* accounts whose presence is subscribed to */
	unsigned n_watch;
	bool watch_due, foreground, presence_due;
	uint64_t to[DELIVERY_SIGNAL_MAX]; /* recipients of the pending signal */
	unsigned n_to;
	uint64_t group; /* that it concerns, or 0 */
	char kind[33];	/* name of that signal */
	uint32_t ttl_s;
	struct buf list; /* encoded account list of the current watch frame */
};

struct liveness {
	uint64_t received_us, sent_us; /* times of the last input and the last frame sent */
	uint64_t heartbeat_us;	       /* idle interval before a ping */
	uint64_t waiting_us;	       /* since when responses are outstanding, or 0 */
	uint64_t ping_us;	       /* time of a ping that no input has followed, or 0 */
	uint64_t last_id;	       /* of the last request sent */
	uint64_t largest_frame;	       /* bytes; 0 if the gateway is known to have all requests */
	uint64_t timed_id, timed_us;   /* the last hello or ping, and when it was sent */
	uint64_t round_trip_us;	       /* of the last one that got a response */
	unsigned timeouts;	       /* doublings of the timeout; kept across connections */
	bool extended;		       /* the current ping's timeout was restarted */
	bool dead;		       /* see delivery_connection_is_dead() */
};

/* Times are monotonic. A flag named X_due means that a frame of type X must be sent. */
struct delivery_engine {
	struct delivery_config cfg;
	char *token, *agent, *gateways[DELIVERY_GATEWAYS_MAX];
	enum delivery_state state;
	char reason[64]; /* see delivery_reason() */
	struct err err;	 /* the store error that stopped the engine */

	/* connection */
	bool has_connection;	   /* from delivery_wants_dial() to delivery_on_closed() */
	bool connected, upgraded;  /* the socket is open; the WebSocket is open */
	bool want_close;	   /* the application should close the socket */
	bool close_sent;	   /* the WebSocket close frame is queued */
	bool closing;		   /* delivery_close() was called; send the last acknowledgement */
	bool resuming;		   /* leave STOPPED once the old connection has closed */
	unsigned gateway, attempt; /* index in gateways[]; exponent of the backoff */
	unsigned code, send_close_code; /* close codes received and to be sent */
	uint64_t dial_us;		/* time of the next connection attempt */
	uint64_t since_us;		/* time of the last state change */
	uint64_t retry_ms;		/* delay requested by the gateway; overrides the backoff */
	bool has_retry;			/* retry_ms is set */
	bool error_backoff;		/* add DELIVERY_ERROR_BACKOFF_MS to the next backoff */

	/* session */
	uint64_t id, first_id; /* latest request ID, and its value when connecting */
	uint64_t pong_id;      /* ID of the gateway's latest ping */
	bool hello_due, auth_due, ping_due, pong_due;
	bool draining;			 /* the gateway sent goodbye; await outstanding acks */
	uint64_t welcome_ms, welcome_us; /* the server's Unix time at the last welcome, and ours */
	uint64_t drain_us;		 /* deadline for draining */

	struct liveness liveness;
	struct delivery_outbox outbox;
	struct delivery_inbox inbox;
	struct ephemeral_state ephemeral;
	uint64_t lamport;
	uint64_t session_ms; /* `time` of the latest hello frame */
	/* takes_over: a session that claims a later time has kept this device out. It can belong to
	 * a copy or a thief, so the next hello omits the time, and replaces that session. */
	bool takes_over, hello_has_time;
	uint64_t sync_gen; /* number of store syncs plus 1 */
	bool dirty;	   /* the store has unsynced writes */

	/* transport */
	struct delivery_upgrade upgrade;
	struct ws_reader ws;
	struct buf out, msg; /* bytes for the socket; the message being framed */
	struct wire w;	     /* the frame being decoded or built */
};

static inline uint64_t delivery_now(const struct delivery_engine *c)
{
	return clock_us(c->cfg.clock);
}
/* Changes c->state and emits DELIVERY_EV_STATE. No other function may write the state. */
void delivery_set_state(struct delivery_engine *c, enum delivery_state st, const char *reason);

/* Enters STOPPED and requests that the connection be closed. */
void delivery_stop(struct delivery_engine *c, const char *reason);

/* Records a store error and stops the engine permanently. */
void delivery_store_failed(struct delivery_engine *c, const struct err *e);

/* Closes the connection with `code` (RFC 6455, 7.4). The engine reconnects after a backoff. */
void delivery_disconnect(struct delivery_engine *c, unsigned code, const char *reason);

/* Makes all store writes durable. On failure, stops the engine and returns false. */
bool delivery_sync(struct delivery_engine *c);
/* Advances the Lamport clock past both timestamps of a record or an ack. */
void delivery_observe_timestamps(struct delivery_engine *c, uint64_t lamport, uint64_t stamp);

/* Decodes and dispatches one message from the gateway. */
void delivery_handle_message(struct delivery_engine *c, const void *p, size_t n);

/* Called when the WebSocket handshake has completed. */
void delivery_upgraded(struct delivery_engine *c);
void delivery_on_close_code(struct delivery_engine *c, unsigned code);

/* Writes the counters to the store. On failure, stops the engine and returns false. */
bool delivery_store_meta(struct delivery_engine *c);

void inbox_on_welcome(struct delivery_engine *c, const struct wire *w);
void inbox_on_deliver(struct delivery_engine *c, const struct wire *w);
void inbox_on_page(struct delivery_engine *c, const struct wire *w);
bool inbox_on_error(struct delivery_engine *c, const struct wire *w);
void inbox_disconnected(struct delivery_engine *c);
bool inbox_ack_due(const struct delivery_engine *c, uint64_t now);

/* Builds a recv or sync frame in c->w. Returns false if none is due. */
bool inbox_next(struct delivery_engine *c);

void ephemeral_on_welcome(struct delivery_engine *c);
void ephemeral_on_frame(struct delivery_engine *c, const struct wire *w);

/* Builds a presence, watch or signal frame in c->w. Returns false if none is due. */
bool ephemeral_next(struct delivery_engine *c);

/* liveness.c. The first four report a new connection, a frame of `size` bytes that was sent, any
 * input, and a frame that has been dispatched. */
void liveness_on_upgrade(struct delivery_engine *c);
void liveness_on_sent(struct delivery_engine *c, const struct wire *w, size_t size);
void liveness_on_input(struct delivery_engine *c);
void liveness_on_frame(struct delivery_engine *c, const struct wire *w);
uint64_t liveness_deadline_us(const struct delivery_engine *c);
void liveness_tick(struct delivery_engine *c);

/* transport.c */
void delivery_transport_start(struct delivery_engine *c);
void delivery_transport_release(struct delivery_engine *c);

#endif
