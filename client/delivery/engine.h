/* The delivery engine of one device: outbox, inbox, Lamport clock and reconnection.
 *
 * The engine performs no I/O. The application supplies the clock, the random number generator
 * and the store, and drives the connection with these functions:
 *
 *   input       delivery_on_connect(), delivery_on_bytes(), delivery_on_closed()
 *   output      delivery_output()
 *   timers      delivery_deadline_us(), delivery_tick()
 *   connection  delivery_wants_dial(), delivery_wants_close()
 *
 * After every call into the engine, the application polls the last three groups. The only
 * blocking operation is the store's sync(), which delivery_output() calls before it returns bytes
 * that depend on stored state. An engine is not thread-safe.
 *
 *        dial      upgraded       welcome        caught_up
 *   IDLE ---> DIAL -------> HELLO ------> CATCHUP -------> LIVE
 *
 * A closed connection returns the engine to IDLE. It enters STOPPED if the user must act: the
 * token was rejected, the device was removed or connected elsewhere, or the store was rolled
 * back. delivery_resume() leaves that state.
 *
 * Invariants (see docs/reference/protocol.md):
 * - A message is stored with its sequence number and message ID before it is sent. It is
 *   retransmitted with the same pair until it is settled, that is, acknowledged or permanently
 *   rejected.
 * - Within a lane, the highest sequence number sent exceeds the lowest unsettled one by less than
 *   SEND_WINDOW (base/proto/send_lane.h).
 * - A message names its unsettled predecessor to the same destination in the `after` field.
 * - A destination that does not accept messages delays no other by more than DELIVERY_OVERDUE_MS.
 * - Inbox records are delivered to the application once and in order. They are acknowledged
 *   only after the store has synced them.
 * - Inbox numbers never repeat. If a restore rewinds the inbox, the engine adds a constant to the
 *   server's numbers from then on.
 * - The Lamport clock exceeds every timestamp received. It is sent in the `seen` field. */
#ifndef QUIPU_CLIENT_DELIVERY_ENGINE_H
#define QUIPU_CLIENT_DELIVERY_ENGINE_H

#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/proto/message_class.h"
#include "base/proto/send_lane.h"
#include "base/rand.h"
#include "client/delivery/cipher.h"
#include "client/store/store.h"

#include <stdint.h>

#define DELIVERY_BACKLOG (4 * SEND_WINDOW)     /* messages that keep one destination busy */
#define DELIVERY_OUTBOX_MAX 65536	       /* unsettled messages */
#define DELIVERY_OUTBOX_BYTES_MAX (256u << 20) /* total size of their bodies */
#define DELIVERY_WINDOW 256		       /* default receive window, in records */
#define DELIVERY_GATEWAYS_MAX 8
#define DELIVERY_TOKEN_MAX 2048		 /* length of an access token, in bytes */
#define DELIVERY_FETCHES_MAX 4		 /* outstanding delivery_fetch() requests */
#define DELIVERY_RECV_DELAY_MS 200	 /* delay for batching inbox acknowledgements */
#define DELIVERY_BACKOFF_MIN_MS 500	 /* first reconnection backoff */
#define DELIVERY_BACKOFF_MAX_MS 60000	 /* limit of that backoff */
#define DELIVERY_LIVE_RESET_MS 10000	 /* time in LIVE that resets the backoff */
#define DELIVERY_DIAL_MS 10000		 /* timeout of each of connect, upgrade and welcome */
#define DELIVERY_PROBE_MS 2000		 /* silence after a request that causes a ping */
#define DELIVERY_PONG_MS 5000		 /* timeout of a ping on a fast link */
#define DELIVERY_RESEND_MS 20000	 /* retransmission timeout of a message */
#define DELIVERY_RETRY_MIN_MS 200	 /* first backoff after a temporary rejection */
#define DELIVERY_RETRY_MAX_MS 15000	 /* limit of that backoff, which doubles */
#define DELIVERY_BLOCKED_RETRY_MS 300000 /* longest backoff for a recipient's limit */
#define DELIVERY_OVERDUE_MS 500	     /* how long other destinations wait for an acknowledgement */
#define DELIVERY_REENCRYPTIONS_MAX 8 /* re-encryptions after a device mismatch */
#define DELIVERY_WATCH_MAX 200	     /* accounts per delivery_watch() call */
#define DELIVERY_DRAIN_MS 10000	     /* time allowed for draining after a goodbye frame */
#define DELIVERY_ERROR_BACKOFF_MS 30000 /* extra backoff after close code 1008 or 1011 */

enum delivery_state {
	DELIVERY_IDLE,
	DELIVERY_DIAL,
	DELIVERY_HELLO,
	DELIVERY_CATCHUP,
	DELIVERY_LIVE,
	DELIVERY_STOPPED
};
const char *delivery_state_name(enum delivery_state st);

enum delivery_event_type {
	DELIVERY_EV_STATE,     /* the state changed; see `state` and `reason` */
	DELIVERY_EV_RECORD,    /* `record` is the next inbox record */
	DELIVERY_EV_SETTLED,   /* `settled` is the outcome of an outgoing message */
	DELIVERY_EV_WAITING,   /* delivery_waiting() of destination `to` is now `reason` */
	DELIVERY_EV_GAP,       /* inbox records `from` to `to` are no longer available */
	DELIVERY_EV_PAGE,      /* `records` is the response to delivery_fetch() */
	DELIVERY_EV_EPHEMERAL, /* `ephemeral` is a presence update or a signal */
};

/* A presence update or a signal such as "typing". Delivery is best effort. */
struct delivery_ephemeral {
	uint64_t account, group;
	char kind[33];	/* signal name; empty for a presence update */
	uint32_t ttl_s; /* lifetime of the signal */
	bool online;
	uint64_t last_seen_ms; /* last seen, rounded to the minute; 0 if not disclosed */
};

struct delivery_event {
	enum delivery_event_type type;
	enum delivery_state state;
	const char *reason;
	const struct client_record *record;
	struct bytes seal; /* of a group's notice, if the server has sent one */
	const struct client_settled *settled;
	uint64_t from, to;
	bool long_absence; /* retention has caused the gap, and not one record's own TTL */
	bool no_message;   /* the gap is one record, such as a receipt, that no timeline needs */
	/* The next four fields are set for DELIVERY_EV_PAGE. */
	const struct client_record *records;
	size_t n_records;
	uint64_t next; /* continue with cursor = next - 1, or before = next */
	bool complete; /* no further page follows */
	const struct delivery_ephemeral *ephemeral;
};

struct delivery_config {
	uint64_t account;
	uint32_t device;	     /* informational; the token identifies the device */
	const char *token;	     /* copied, as are `agent` and `gateways` */
	const char *agent;	     /* client name, like an HTTP User-Agent; at most 64 bytes */
	const char *const *gateways; /* ws://host:port or wss://host:port */
	unsigned n_gateways;	     /* 1..DELIVERY_GATEWAYS_MAX; 0 in message mode */
	uint32_t window;	     /* receive window; 0 selects DELIVERY_WINDOW */
	/* If set, the engine omits the HTTP upgrade and WebSocket framing. The application
	 * exchanges complete messages through delivery_on_message() and delivery_next_message(). */
	bool message_mode;
	/* Guards against a store that was restored from an older copy, whose next sequence numbers
	 * are already used. Only the shard that accepted a number can report that, so:
	 * - The first number after delivery_close() goes to a probe, a void to the device's own
	 *   account, which later messages wait for. Probes cause no events.
	 * - After loading, a destination gets one message at a time until it has accepted one. */
	bool detect_rollback;
	struct clock *clock;
	struct rand *rand;
	struct client_store *store;
	struct delivery_cipher *cipher; /* NULL disables end-to-end encryption */
	/* Called from the input functions, delivery_tick() and delivery_output(). The callback may
	 * call only delivery_send() and delivery_fetch(). The event is valid only during the
	 * call. */
	void (*event)(void *arg, const struct delivery_event *ev);
	void *arg;
};

struct delivery_engine;

/* Creates an engine and loads its state from the store. The clock, generator, store and cipher
 * must outlive it. Returns 0, ERR_INVALID for a bad configuration, or a store error. */
int delivery_open(struct delivery_engine **out, const struct delivery_config *cfg, struct err *e);
void delivery_free(struct delivery_engine *eng);

/* An outgoing message, as passed to delivery_send(). */
struct delivery_draft {
	uint64_t to;	/* account or group */
	uint8_t cls;	/* CLASS_MESSAGE to CLASS_STATE */
	uint32_t ttl;	/* retention on the server in seconds; 0 selects the default */
	uint32_t flags; /* record flags (docs/reference/protocol.md) */
	bool encrypted; /* the cipher produced the body and will build its envelope */
	/* No user has asked for this message. It expires in the outbox after its TTL, with the
	 * problem "expired", and is refused unless delivery_has_room() is true. */
	bool automatic;
	const void *body;
	size_t body_len;    /* at most CLIENT_BODY_MAX, or CLIENT_ENCRYPTED_MAX if encrypted */
	const uint8_t *mid; /* message ID; NULL generates one */
};
/* Copies a message into the outbox and sets *id to the ID of its entry, which is unique on this
 * device. Returns 0, ERR_FULL, ERR_TOO_LARGE, ERR_INVALID or a store error. */
int delivery_send(struct delivery_engine *eng, const struct delivery_draft *d, uint64_t *id,
		  struct err *e);

/* Returns true if a further message to `to` leaves enough of the outbox for other destinations. A
 * caller with a queue of its own should keep its messages there while this is false. */
bool delivery_has_room(const struct delivery_engine *eng, uint64_t to, bool automatic);

/* Stops sending entry `id`, if it is unsettled. It is settled as rejected with "cancelled": at once
 * if it was never transmitted, and otherwise when the server has confirmed that it will not accept
 * the message. If the server had accepted it already, it is settled as acknowledged. */
void delivery_cancel(struct delivery_engine *eng, uint64_t to, uint64_t id);

/* Does the same for all automatic messages to `to`. */
void delivery_cancel_automatic(struct delivery_engine *eng, uint64_t to);

/* Returns the number of unsettled messages to `to`. */
size_t delivery_backlog(const struct delivery_engine *eng, uint64_t to);
/* Returns true if one of them is not automatic. */
bool delivery_has_user_message(const struct delivery_engine *eng, uint64_t to);
/* Returns the static name of the reason for which they wait (client/runtime/problem.tbl), or "". */
const char *delivery_waiting(const struct delivery_engine *eng, uint64_t to);
/* Returns true if that reason is specific to the destination, and so may last indefinitely. */
bool delivery_is_blocked(const struct delivery_engine *eng, uint64_t to);

/* Resumes the messages to account `to` (0 for all accounts) that were waiting for keys. Call it
 * when the keys have arrived or are known not to exist. */
void delivery_keys_ready(struct delivery_engine *eng, uint64_t to);

/* Retries the decryption of an envelope that the cipher deferred. */
void delivery_decrypt_deferred(struct delivery_engine *eng,
			       const struct delivery_in_envelope *envelope);

/* Requests up to `limit` (1 to 500) inbox records without acknowledging anything: those below
 * number `before` or, if that is 0, those from cursor + 1. Returns ERR_UNAVAILABLE outside
 * CATCHUP and LIVE, ERR_INVALID, or ERR_FULL if DELIVERY_FETCHES_MAX requests are pending.
 *
 * The response is a DELIVERY_EV_PAGE event, with `reason` set if the gateway rejected the
 * request. No event follows if the connection is lost. */
int delivery_fetch(struct delivery_engine *eng, uint64_t cursor, uint64_t before, uint32_t limit,
		   struct err *e);

/* Subscribes to the presence of the given accounts, replacing the previous list. */
void delivery_watch(struct delivery_engine *eng, const uint64_t *accounts, unsigned n);

/* Sets whether the application is in the foreground, which contacts see as "online". */
void delivery_set_foreground(struct delivery_engine *eng, bool foreground);

/* Sends an ephemeral signal. `kind` has at most 32 lowercase letters, for example "typing". The
 * signal is dropped while disconnected, and replaces any signal not yet sent. */
void delivery_signal(struct delivery_engine *eng, uint64_t to, const char *kind, uint32_t ttl_s);
/* Sends it to up to DELIVERY_SIGNAL_MAX members of a group, skipping this account. */
#define DELIVERY_SIGNAL_MAX 16
void delivery_signal_group(struct delivery_engine *eng, uint64_t group, const uint64_t *members,
			   unsigned n, const char *kind, uint32_t ttl_s);

/* Replaces the access token, on the current connection too. Leaves STOPPED if its reason is
 * "token". The caller must enforce DELIVERY_TOKEN_MAX. */
void delivery_set_token(struct delivery_engine *eng, const char *token);

/* Advances the Lamport clock so that later messages are ordered after `lamport`, a timestamp
 * that the application obtained outside the engine. */
void delivery_advance_clock(struct delivery_engine *eng, uint64_t lamport);

/* Leaves STOPPED, or skips the reconnection backoff, for example when the network returns. */
void delivery_resume(struct delivery_engine *eng);

/* Sends a ping, so that a dead connection is replaced without waiting for the next heartbeat. Does
 * nothing outside CATCHUP and LIVE, or while an earlier ping is unanswered. */
void delivery_check_connection(struct delivery_engine *eng);

/* Closes the connection gracefully and enters STOPPED with reason "closed". The next
 * delivery_output() still includes the acknowledgements of stored records. */
void delivery_close(struct delivery_engine *eng);

enum delivery_state delivery_state(const struct delivery_engine *eng);
const char *delivery_reason(
	const struct delivery_engine *eng); /* cause of the last stop or close */
size_t delivery_outbox_len(const struct delivery_engine *eng);
/* Counts only the messages whose destination is not blocked. */
size_t delivery_outbox_unblocked(const struct delivery_engine *eng);
uint64_t delivery_cursor(
	const struct delivery_engine *eng); /* number of the last inbox record processed */
/* Converts an inbox number of the server to that of this device. */
uint64_t delivery_inbox_number(const struct delivery_engine *eng, uint64_t n);
uint64_t delivery_lamport(const struct delivery_engine *eng);
/* Returns the cluster epoch that the gateway has last reported, without a proof, or 0. */
uint32_t delivery_epoch(const struct delivery_engine *eng);
/* Estimates the server's Unix time without the local wall clock. Returns 0 until connected. */
uint64_t delivery_server_time_ms(const struct delivery_engine *eng);
uint64_t delivery_inbox_end(
	const struct delivery_engine *eng); /* highest inbox number known to exist */
/* Returns the `stamp` of the last record that this engine has received, or 0. */
uint64_t delivery_inbox_stamp(const struct delivery_engine *eng);

/* ---- transport ------------------------------------------------------------ */

/* Returns the URL of the gateway to connect to ("" in message mode), or NULL. Each attempt is
 * returned once, and the caller must report its result with delivery_on_connect() or
 * delivery_on_closed(). */
const char *delivery_wants_dial(struct delivery_engine *eng);

/* Returns true if the caller should close the connection and call delivery_on_closed(). */
bool delivery_wants_close(const struct delivery_engine *eng);

/* Returns true from a ping timeout until the next connection attempt. A graceful close would then
 * only cause delay. */
bool delivery_connection_is_dead(const struct delivery_engine *eng);

/* Returns true from the start of a connection attempt until delivery_on_closed(). */
bool delivery_has_connection(const struct delivery_engine *eng);
void delivery_on_connect(struct delivery_engine *eng);
void delivery_on_bytes(struct delivery_engine *eng, const void *p, size_t n);

/* Reports that the connection closed or could not be opened. `code` is the WebSocket close code
 * in message mode, and 0 otherwise. */
void delivery_on_closed(struct delivery_engine *eng, unsigned code);

/* Appends the bytes that the caller must write to the connection. */
void delivery_output(struct delivery_engine *eng, struct buf *out);

/* Input and output in message mode. delivery_next_message() returns false if there is nothing to
 * send. */
void delivery_on_message(struct delivery_engine *eng, const void *p, size_t n);
bool delivery_next_message(struct delivery_engine *eng, struct buf *out);

/* Returns the monotonic time at which delivery_tick() is due, or UINT64_MAX if no timer is set. */
uint64_t delivery_deadline_us(const struct delivery_engine *eng);
void delivery_tick(struct delivery_engine *eng);

/* Returns the store error that stopped the engine with reason "store". */
const struct err *delivery_error(const struct delivery_engine *eng);

#endif
