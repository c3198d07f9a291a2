/* The part of a gateway session that delivers the device's inbox: welcome, deliver, recv and
 * credit. */
#ifndef QUIPU_GATEWAY_SESSION_INBOX_H
#define QUIPU_GATEWAY_SESSION_INBOX_H

#include "base/proto/wire.h"
#include "consensus/client/shard_client.h"

struct ws_session;

struct session_inbox {
	struct shard_subscription sub;	 /* to the account's inbox */
	struct router_call *cursor_call; /* persists client_cursor; NULL if not in flight */
	uint64_t cursor_in_flight;	 /* the value that cursor_call persists */
	uint64_t hello_cursor;		 /* of the `hello` frame */
	/* Positions in the inbox, whose records are numbered consecutively from 1. */
	uint64_t next_n;	     /* next inbox sequence number to deliver */
	uint64_t base;		     /* last number before the start of the current subscription */
	uint64_t client_cursor;	     /* highest number that the client has acknowledged */
	uint64_t acked;		     /* client_cursor, advanced past any truncated records */
	uint64_t credited, proposed; /* last cursors given to the subscription and the shard */
	uint64_t welcome_n, end;     /* end of the inbox at `welcome`, and its latest known end */
	/* Monotonic deadlines; 0 means inactive. */
	uint64_t cursor_ms; /* when to persist the cursor */
	uint64_t stall_ms;  /* when to close a session that makes no progress */
	uint64_t resub_ms;  /* when to resubscribe */

	uint32_t hello_epoch; /* cluster epoch to which hello_cursor belongs */
	uint32_t window;      /* records that may be delivered but not yet acknowledged */
	uint8_t subscribe_attempts;
	bool has_cursor, has_epoch; /* `hello` contained these fields */
	/* `started` is set once the leader has accepted the subscription. */
	bool subscribed, started;
	bool has_other_devices; /* valid while `started`, because a change ends the subscription */
	bool cursor_rejected;	/* the session stays subscribed but delivers no records */
	bool paused;		/* see session_pause() */
};

/* Subscribes at the cursor in `hello`, whose window must not be 0. */
void session_inbox_start(struct ws_session *s, const struct wire *hello);
/* Ends delivery. The client may still acknowledge records. */
void session_inbox_stop(struct ws_session *s);
/* Proposes the client's cursor without waiting for the result. */
void session_flush_cursor(struct ws_session *s);

void session_on_recv(struct ws_session *s, const struct wire *w);
void session_on_credit(struct ws_session *s, const struct wire *w);
/* Lets the client acknowledge the records up to number `end`. */
void session_inbox_extend(struct ws_session *s, uint64_t end);

void session_resubscribe(struct ws_session *s); /* at resub_ms */
void session_cursor_tick(struct ws_session *s, uint64_t now_ms);

#endif
