/* How the parts of a gateway session send frames and errors, close the session and arm its
 * timer. */
#ifndef QUIPU_GATEWAY_SESSION_OUTPUT_H
#define QUIPU_GATEWAY_SESSION_OUTPUT_H

#include "gateway/session/session.h"
#include "services/account/account.h"

#define SESSION_NO_ID UINT64_MAX

/* WebSocket close codes. */
enum session_close {
	CLOSE_GOING_AWAY = 1001,
	CLOSE_INTERNAL = 1011,
	CLOSE_RESTART = 1012,
	CLOSE_OVERLOADED = 1013,
	CLOSE_BAD_FRAME = 4400,
	CLOSE_TOKEN = 4401,
	CLOSE_REMOVED = 4403,
	CLOSE_LOST = 4404,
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
void session_error_result(struct ws_session *s, const struct fsm_result *res, uint64_t id,
			  uint64_t seq);

/* Sends an error frame and closes the session with `code`. */
void session_fail(struct ws_session *s, enum session_problem p, uint64_t id, unsigned code,
		  const char *detail);
void session_close(struct ws_session *s, unsigned code, const char *reason);

/* Closes a draining session if it has no more sends in flight. */
void session_close_if_drained(struct ws_session *s);

/* Compares the token's device epoch with a shard result. On a mismatch, closes the session and
 * returns false. */
bool session_check_device(struct ws_session *s, const struct account_get_response *r);

#endif
