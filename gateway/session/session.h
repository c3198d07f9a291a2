/* The stream protocol for one connected device (docs/reference/protocol.md). A session performs
 * no I/O: it receives complete messages and sends through struct session_io. The server runs it
 * on a WebSocket (conn.c), and the simulator on its virtual network.
 *
 *   OPEN          waits for `hello`, and then for the inbox subscription to start
 *   CATCHING_UP   delivers the records that existed at the time of `welcome`
 *   LIVE          delivers new records
 *   DRAINING      has sent `goodbye` and waits for the sends in flight
 *   CLOSED        reachable from every state
 *
 * A session queues no records. The subscription delivers them as the client's window and the
 * socket allow. After a leader change, the session resubscribes from the next record, and the
 * client notices only a pause. */
#ifndef QUIPU_GATEWAY_SESSION_SESSION_H
#define QUIPU_GATEWAY_SESSION_SESSION_H

#include "base/list.h"
#include "base/proto/send_lane.h"
#include "base/proto/wire.h"
#include "consensus/client/shard_client.h"
#include "gateway/auth/token.h"
#include "gateway/routing/router.h"
#include "gateway/session/inbox.h"
#include "gateway/session/presence.h"
#include "gateway/session/send.h"
#include "gateway/session/sync.h"
#include "gateway/session/watch.h"

#define SESSION_SENDS_MAX SEND_IN_FLIGHT_MAX /* sends in flight */
#define SESSION_SEND_BYTES_MAX (1u << 20)    /* their total size */
#define SESSION_WINDOW_MAX 1024		     /* unacknowledged records sent to a device */
#define SESSION_STALL_MS 30000		     /* time without progress before closing with 1013 */
#define SESSION_DRAIN_MS 10000		     /* longest time in the DRAINING state */
#define SESSION_TOKEN_GRACE_S 30	     /* time after expiry before closing with 4401 */
#define SESSION_TOKEN_NOTICE_S 60	     /* time before expiry at which the client is warned */
#define SESSION_CURSOR_MS 1000		     /* longest delay before a cursor is persisted */
#define SESSION_CURSOR_RECORDS 1000	     /* acknowledgments that persist it immediately */
#define SESSION_INFO_MS 5000		 /* age limit of a device count without a subscription */
#define SESSION_PAGES_MAX 4		 /* sync requests in flight */
#define SESSION_MESSAGE_MAX (128u << 10) /* bytes of an incoming message */

enum session_state {
	SESSION_OPEN,
	SESSION_CATCHING_UP,
	SESSION_LIVE,
	SESSION_DRAINING,
	SESSION_CLOSED,
};

struct auto_accept;

/* State that all sessions of an event loop share. The owner initializes it. */
struct session_env {
	struct shard_client *shards;
	struct router *router;
	struct clock *clock;
	struct rand *rand;
	enum token_status (*verify)(void *arg, const char *token, size_t len, uint64_t now_s,
				    struct token_claims *claims, const char **reason);
	void *verify_arg;
	const struct sign_key *log_key; /* seals group changes; may be NULL */
	uint32_t hello_timeout_ms, heartbeat_s;
	uint32_t window_max;		 /* upper bound for session_inbox.window */
	uint32_t cluster_epoch;		 /* see shard_client_epoch() */
	struct buf scratch;		 /* for encoding and decoding; the owner releases it */
	struct auto_accept *auto_accept; /* NULL disables automatic contact updates */
	struct map observers;		 /* by account; see watch.c */
	uint64_t observers_max;		 /* the presence of further accounts is polled */
	uint64_t now_us;		 /* arrival time of the current message */
	uint64_t live;			 /* number of sessions between welcome and close */
};

struct session_io {
	/* Returns the buffer to which the session appends one message before it calls end().
	 * This cannot fail; the message is dropped if the socket is closed. */
	struct buf *(*begin)(void *arg);
	void (*end)(void *arg);
	/* Closes the transport after the queued output. This is the session's last call. */
	void (*close)(void *arg, unsigned code, const char *reason);
	/* Requests a call of session_tick() no later than this monotonic time. */
	void (*arm)(void *arg, uint64_t deadline_ms);
};

struct ws_session {
	struct session_env *env;
	const struct session_io *io;
	void *arg;
	uint64_t account;
	uint32_t device, epoch; /* from the token */
	uint64_t hello_id;	/* request ID of the `hello` frame */
	/* Times are monotonic. */
	uint64_t activity_ms;  /* last input from the client */
	uint64_t state_ms;     /* deadline of the OPEN or DRAINING state */
	uint64_t token_ms;     /* token expiry plus the grace period */
	uint64_t notice_ms;    /* when to warn of token expiry, or 0 */
	uint16_t drain_code;   /* WebSocket close code that ends the DRAINING state */
	uint8_t state, format; /* enum session_state, enum wire_format */
	bool hello_received;
	bool encode_failed; /* frames are dropped until the next tick closes the session */

	/* The parts are embedded, so that a connection is one allocation. Each is changed only by
	 * the file of its header. */
	struct session_inbox inbox;
	struct session_sends sends;
	struct session_pages pages;
	struct session_presence presence;
	struct session_watch watch;
};

/* Starts a session in the OPEN state. Borrows `env` and `io`. `format` is the negotiated
 * encoding. */
void session_init(struct ws_session *s, struct session_env *env, enum wire_format format,
		  const struct session_io *io, void *arg);

/* Ends the session without calling `io`, cancels its requests and proposes its final cursor. It
 * is idempotent and does not free `s`. */
void session_release(struct ws_session *s);

/* Processes one complete message, which is borrowed during the call. */
void session_on_message(struct ws_session *s, const uint8_t *p, size_t n);

/* Closes the session with `code` after a transport error, such as invalid framing or UTF-8. */
void session_abort(struct ws_session *s, unsigned code, const char *reason);

/* Pauses or resumes delivery for backpressure. Pausing a paused session reports that the socket
 * made progress, and resets the stall timer. */
void session_pause(struct ws_session *s, bool paused);

/* Resets the heartbeat timeout, for example after a WebSocket ping or pong. */
void session_on_activity(struct ws_session *s);

/* Sends `goodbye` with a reconnection delay of retry_ms, and closes with 1012 once the sends in
 * flight have completed. */
void session_drain(struct ws_session *s, uint64_t retry_ms);

/* Returns the monotonic time at which session_tick() is due, or UINT64_MAX. */
uint64_t session_deadline_ms(const struct ws_session *s);
void session_tick(struct ws_session *s);

#endif
