/* Private interfaces between the parts of a session:
 *
 *   session.c           states, timers, errors and frame dispatch
 *   inbox.c     the inbox subscription: welcome, deliver, recv and credit
 *   send.c      send and ack
 *   sync.c      paged reads of the inbox
 *   presence.c  ephemeral signals, and the presence of this device
 *   watch.c     the presence of other accounts */
#ifndef QUIPU_GATEWAY_SESSION_SESSION_IMPL_H
#define QUIPU_GATEWAY_SESSION_SESSION_IMPL_H

#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/metric.h"
#include "gateway/messaging/deliver.h"
#include "gateway/messaging/problem.h"
#include "gateway/session/session.h"

#define SESSION_NO_ID UINT64_MAX
#define SESSION_PAGE_BYTES (240u << 10) /* maximum page size; clients accept 256 KiB */

/* WebSocket close codes. */
enum session_close {
	CLOSE_GOING_AWAY = 1001,
	CLOSE_INTERNAL = 1011,
	CLOSE_RESTART = 1012,
	CLOSE_OVERLOADED = 1013,
	CLOSE_BAD_FRAME = 4400,
	CLOSE_TOKEN = 4401,
	CLOSE_REMOVED = 4403,
	CLOSE_NO_HELLO = 4408,
	CLOSE_REPLACED = 4409,
};

/* Errors that originate in the gateway. Errors from shards are listed in status.tbl. */
enum session_problem {
	P_BAD_FRAME,
	P_UNKNOWN_FRAME,
	P_BAD_REQUEST,
	P_TOKEN_MISSING,
	P_TOKEN_EXPIRED,
	P_TOKEN_INVALID,
	P_DEVICE_REMOVED,
	P_TOO_LARGE,
	P_TOO_MANY_OPEN,
	P_INTERNAL,
	P_NO_LEADER,
	P_UNAVAILABLE,
	P_BUSY,
	P_DRAINING,
};

static inline uint64_t session_now(const struct ws_session *s)
{
	return clock_ms(s->env->clock);
}
/* Ensures that session_tick() runs no later than deadline_ms. */
void session_arm_timer(struct ws_session *s, uint64_t deadline_ms);

/* Sends a frame, which may borrow from env->scratch. A frame that cannot be encoded ends the
 * session at its next tick, so the caller's state remains valid. */
void session_send_frame(struct ws_session *s, const struct wire *w);

/* Sends an error frame. `id` and `seq` repeat the fields of the failed request, or are
 * SESSION_NO_ID. `outcome` is "none" if the request was not applied, or "unknown". `detail` and
 * `outcome` may be NULL. Overwrites env->scratch, which invalidates a decoded JSON frame. */
void session_error(struct ws_session *s, enum session_problem p, uint64_t id, uint64_t seq,
		   const char *detail, const char *outcome);

/* Sends the error frame for a shard status code. */
void session_error_status(struct ws_session *s, int status, uint64_t id, uint64_t seq);

/* Sends a rate limit error, with the time until a retry can succeed. */
void session_error_rate(struct ws_session *s, const char *bucket, uint64_t wait_ms, uint64_t id,
			uint64_t seq);

/* Sends the error frame for a shard result, including its extension fields. */
void session_error_result(struct ws_session *s, const struct result *res, uint64_t id,
			  uint64_t seq);

/* Sends an error frame and closes the session with `code`. */
void session_fail(struct ws_session *s, enum session_problem p, uint64_t id, unsigned code,
		  const char *detail);
void session_close(struct ws_session *s, unsigned code, const char *reason);

/* Closes a draining session if it has no more sends in flight. */
void session_close_if_drained(struct ws_session *s);

/* Compares the token's device epoch with a shard result. On a mismatch, closes the session and
 * returns false. */
bool session_check_device(struct ws_session *s, const struct result *r);

/* inbox.c */
void session_subscribe(struct ws_session *s);	/* after hello */
void session_resubscribe(struct ws_session *s); /* at resub_ms */
void session_unsubscribe(struct ws_session *s);
void session_on_recv(struct ws_session *s, const struct wire *w);
void session_on_credit(struct ws_session *s, const struct wire *w);
void session_update_stall_timer(struct ws_session *s, bool progress);
void session_cursor_tick(struct ws_session *s, uint64_t now_ms);

/* Proposes the client's cursor without waiting for the result. */
void session_flush_cursor(struct ws_session *s);

/* send.c */
void session_on_send(struct ws_session *s, const struct wire *w);
void session_cancel_sends(struct ws_session *s);

/* sync.c */
void session_on_sync(struct ws_session *s, const struct wire *w);
void session_cancel_syncs(struct ws_session *s);

/* presence.c */
void session_on_signal(struct ws_session *s, const struct wire *w);
void session_on_watch(struct ws_session *s, const struct wire *w);
void session_on_presence(struct ws_session *s, const struct wire *w);
void presence_on_datagram(struct shard_subscription *sub, const uint8_t *data, size_t len);
void session_presence_start(struct ws_session *s); /* after each start of the subscription */
void session_presence_stop(struct ws_session *s);

/* watch.c */
void session_watch_replace(struct ws_session *s, const struct wire *w);
void session_watch_update(struct ws_session *s, const struct ephemeral *response);
/* Repeats the unanswered requests soon, after the inbox subscription has restarted. */
void session_watch_resume(struct ws_session *s);
void session_watch_tick(struct ws_session *s, uint64_t now_ms);
void session_watch_stop(struct ws_session *s);

#endif
