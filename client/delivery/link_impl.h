/* The state of the delivery engine's connection, which only engine.c and transport.c see. */
#ifndef QUIPU_CLIENT_DELIVERY_LINK_IMPL_H
#define QUIPU_CLIENT_DELIVERY_LINK_IMPL_H

#include "base/proto/wsframe.h"
#include "client/delivery/engine_impl.h"
#include "client/delivery/upgrade.h"

/* Times are monotonic. A flag named X_due means that a frame of type X must be sent. */
struct delivery_link {
	char *token, *agent, *gateways[DELIVERY_GATEWAYS_MAX];
	bool connected, upgraded;  /* the socket is open; the WebSocket is open */
	bool close_sent;	   /* the WebSocket close frame is queued */
	bool resuming;		   /* leave STOPPED once the old connection has closed */
	unsigned gateway, attempt; /* index in gateways[]; exponent of the backoff */
	unsigned skipped;   /* gateways that GATEWAY_SKIP_MS has ended since the last connection */
	unsigned code;	    /* close code received */
	uint64_t dial_us;   /* time of the next connection attempt */
	uint64_t retry_ms;  /* delay requested by the gateway; overrides the backoff */
	bool has_retry;	    /* retry_ms is set */
	bool error_backoff; /* add DELIVERY_ERROR_BACKOFF_MS to the next backoff */

	/* session */
	uint64_t pong_id; /* ID of the gateway's latest ping */
	bool hello_due, auth_due, pong_due;
	uint64_t welcome_ms, welcome_us; /* the server's Unix time at the last welcome, and ours */
	uint64_t drain_us;		 /* deadline for draining */
	/* takes_over: a session that claims a later time has kept this device out. It can belong to
	 * a copy or a thief, so the next hello omits the time, and replaces that session. */
	bool takes_over, hello_has_time;

	/* transport */
	struct delivery_upgrade upgrade;
	struct ws_reader ws;
	struct buf out, msg; /* bytes for the socket; the message being framed */
};

/* Decodes and dispatches one message from the gateway. */
void delivery_handle_message(struct delivery_engine *eng, const void *p, size_t n);

/* Called when the WebSocket handshake has completed. */
void delivery_upgraded(struct delivery_engine *eng);
void delivery_on_close_code(struct delivery_engine *eng, unsigned code);

#endif
