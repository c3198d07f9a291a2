/* Delivers a device's inbox and tracks its cursor, the highest record number that the device has
 * acknowledged.
 *
 * After `hello`, the session subscribes at the shard's leader, and sends `welcome` when the
 * subscription starts. Records then arrive in order, as long as the unacknowledged ones fit
 * into the window. A `recv` frame advances the cursor, which is persisted once per second or
 * per 1000 records.
 *
 * After a leader change, the session resubscribes from the next record. A new subscription
 * treats all earlier records as acknowledged, so it is given only the unused part of the
 * window. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/auth/group_seal.h"
#include "gateway/messaging/deliver.h"
#include "gateway/session/output.h"

#include <inttypes.h>

#define RESUB_MIN_MS 10
#define RESUB_MAX_MS 200

/* ---- subscribing ------------------------------------------------------------------ */

/* Returns how many records after number `received` still fit into the client's window. */
static uint32_t remaining_window(const struct ws_session *s, uint64_t received)
{
	uint64_t limit = s->inbox.acked + s->inbox.window;

	return limit > received ? (uint32_t)(limit - received) : 0;
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result);
static void on_record(struct shard_subscription *sub, const struct record *r);
static void on_flush(struct shard_subscription *sub);
static void on_end(struct shard_subscription *sub, int reason);

static void subscribe(struct ws_session *s, uint64_t from, uint32_t window)
{
	s->inbox.sub.key = s->account;
	s->inbox.sub.reader = s->device;
	s->inbox.sub.from = from;
	s->inbox.sub.window = window;
	s->inbox.sub.start = on_start;
	s->inbox.sub.record = on_record;
	s->inbox.sub.flush = on_flush;
	s->inbox.sub.end = on_end;
	s->inbox.sub.datagram = presence_on_datagram;
	s->inbox.sub.arg = s;
	s->inbox.subscribed = true;
	s->inbox.started = false;
	s->inbox.resub_ms = 0;
	shard_client_subscribe(s->env->shards, shard_client_shard_of(s->env->shards, s->account),
			       &s->inbox.sub);
}

/* True if the cursor in `hello` is usable. A restore that rewinds the log changes the cluster
 * epoch, and invalidates the cursors of earlier epochs. */
static bool same_epoch(const struct ws_session *s)
{
	return s->inbox.has_cursor && s->inbox.has_epoch &&
	       s->inbox.hello_epoch == s->env->cluster_epoch;
}

static void subscribe_from_hello(struct ws_session *s)
{
	subscribe(s, same_epoch(s) ? s->inbox.hello_cursor + 1 : 0, s->inbox.window);
}

void session_resubscribe(struct ws_session *s)
{
	s->inbox.sub.yields = true;
	if (s->state == SESSION_OPEN) {
		subscribe_from_hello(s);
		return;
	}
	s->inbox.base = s->inbox.next_n - 1;
	s->inbox.credited = s->inbox.acked;
	subscribe(s, s->inbox.next_n,
		  s->inbox.cursor_rejected ? 0 : remaining_window(s, s->inbox.base));
}

static void unsubscribe(struct ws_session *s)
{
	if (s->inbox.subscribed)
		shard_client_unsubscribe(s->env->shards, &s->inbox.sub);
	s->inbox.subscribed = s->inbox.started = false;
}

void session_inbox_start(struct ws_session *s, const struct wire *hello)
{
	struct session_inbox *inbox = &s->inbox;

	/* Only the client knows the order of its sessions. Without its time, the first subscription
	 * has to count as the latest, because the clocks of two gateways can disagree. */
	inbox->sub.yields = wire_has(hello, W_TIME);
	inbox->sub.session_ms = inbox->sub.yields ? hello->u[W_TIME] : clock_wall_ms(s->env->clock);
	inbox->window = (uint32_t)min_u64(hello->u[W_WINDOW], s->env->window_max);
	inbox->has_cursor = wire_has(hello, W_CURSOR);
	inbox->has_epoch = wire_has(hello, W_EPOCH);
	inbox->hello_cursor = wire_u(hello, W_CURSOR);
	inbox->hello_epoch = (uint32_t)wire_u(hello, W_EPOCH);
	subscribe_from_hello(s);
}

void session_inbox_stop(struct ws_session *s)
{
	s->inbox.resub_ms = s->inbox.stall_ms = 0;
	unsubscribe(s);
}

void session_inbox_extend(struct ws_session *s, uint64_t end)
{
	s->inbox.end = max_u64(s->inbox.end, end);
}

static void grant_credit(struct ws_session *s)
{
	uint64_t received = s->inbox.acked > s->inbox.base ? s->inbox.acked : s->inbox.base;

	s->inbox.credited = s->inbox.acked;
	shard_client_credit(s->env->shards, &s->inbox.sub, received, remaining_window(s, received));
}

/* ---- stalls ------------------------------------------------------------------------- */

/* Runs the stall timer while the window or the socket is full. `progress` restarts it. */
static void update_stall_timer(struct ws_session *s, bool progress)
{
	bool blocked = s->inbox.paused || (s->inbox.subscribed && s->inbox.started &&
					   s->inbox.next_n > s->inbox.acked + s->inbox.window);

	if (!blocked || s->state == SESSION_CLOSED) {
		s->inbox.stall_ms = 0;
	} else if (!s->inbox.stall_ms || progress) {
		s->inbox.stall_ms = session_now(s) + SESSION_STALL_MS;
		session_arm_timer(s, s->inbox.stall_ms);
	}
}

void session_pause(struct ws_session *s, bool paused)
{
	bool changed = s->inbox.paused != paused;

	if (s->state == SESSION_CLOSED)
		return;
	s->inbox.paused = paused;
	if (changed && s->inbox.subscribed)
		shard_client_pause(s->env->shards, &s->inbox.sub, paused);
	update_stall_timer(s, true);
}

/* ---- welcome -------------------------------------------------------------------------- */

static void check_caught_up(struct ws_session *s)
{
	struct wire w;

	if (s->state != SESSION_CATCHING_UP || s->inbox.cursor_rejected ||
	    s->inbox.next_n <= s->inbox.welcome_n)
		return;
	s->state = SESSION_LIVE;
	wire_start(&w, WIRE_CAUGHT_UP);
	wire_set(&w, W_N, s->inbox.welcome_n);
	session_send_frame(s, &w);
}

/* Sets the position from which delivery starts. Returns NULL if the client's cursor is
 * accepted, or else the `reason` field of the welcome frame. */
static const char *choose_start(struct ws_session *s, const struct account_get_response *r)
{
	if (same_epoch(s)) {
		s->inbox.acked = s->inbox.client_cursor = s->inbox.hello_cursor;
		s->inbox.next_n = s->inbox.hello_cursor + 1;
		if (s->inbox.hello_cursor < r->cursor)
			return "rollback";
		if (s->inbox.hello_cursor > r->inbox_end)
			return "ahead";
		return NULL;
	}
	s->inbox.acked = s->inbox.client_cursor = r->cursor;
	s->inbox.next_n = r->cursor + 1;
	return s->inbox.has_cursor ? "epoch" : "new";
}

/* Truncated records count as acknowledged, so that they do not fill the window. The persisted
 * cursor does not move: a client that disconnects before it learns of the gap returns with its
 * old cursor, which must not look like a rollback. */
static void skip_to(struct ws_session *s, uint64_t oldest)
{
	s->inbox.next_n = oldest;
	if (s->inbox.acked < oldest - 1)
		s->inbox.acked = oldest - 1;
}

static void put_limits(struct wire *w, struct buf *scratch)
{
	static const struct wire_limit limits[] = {
		{ "message", SESSION_MESSAGE_MAX }, { "body", BODY_MAX },
		{ "sends", SESSION_SENDS_MAX },	    { "send_bytes", SESSION_SEND_BYTES_MAX },
		{ "pages", SESSION_PAGES_MAX },
	};

	buf_clear(scratch);
	wire_make_limits(scratch, limits, sizeof limits / sizeof limits[0]);
	wire_put(w, W_LIMITS, scratch->data, scratch->len);
}

static void send_welcome(struct ws_session *s, const struct account_get_response *r)
{
	const char *reason = choose_start(s, r);
	uint8_t session_id[16];
	struct wire w;

	s->inbox.base = s->inbox.next_n - 1;
	s->inbox.credited = s->inbox.acked;
	s->inbox.proposed = r->cursor;
	s->inbox.welcome_n = s->inbox.end = r->inbox_end;
	/* The reasons "rollback" and "ahead" reject the cursor. */
	s->inbox.cursor_rejected = reason && (reason[0] == 'r' || reason[0] == 'a');
	rand_fill(s->env->rand, session_id, sizeof session_id);
	wire_start(&w, WIRE_WELCOME);
	wire_set(&w, W_ID, s->hello_id);
	wire_put(&w, W_SESSION, session_id, sizeof session_id);
	wire_set(&w, W_EPOCH, s->env->cluster_epoch);
	wire_set(&w, W_N, r->inbox_end);
	wire_set(&w, W_RESUMED, !reason);
	wire_set(&w, W_HEARTBEAT, s->env->heartbeat_s);
	wire_set(&w, W_WINDOW, s->inbox.window);
	wire_set(&w, W_TIME, clock_wall_ms(s->env->clock));
	put_limits(&w, &s->env->scratch);
	if (!s->inbox.cursor_rejected && s->inbox.next_n < r->inbox_oldest) {
		wire_set(&w, W_TRUNCATED, r->inbox_oldest);
		skip_to(s, r->inbox_oldest);
	}
	if (reason) {
		wire_puts(&w, W_REASON, reason);
		wire_set(&w, W_CURSOR, r->cursor);
	}
	s->state = SESSION_CATCHING_UP;
	metric_set(M_SESSIONS, ++s->env->live);
	session_send_frame(s, &w);
	session_arm_timer(s, s->activity_ms + s->env->heartbeat_s * 2500ull);
	if (s->inbox.cursor_rejected) {
		/* Clamping the cursor would hide data loss. The client must register as a new
		 * device, and an operator should investigate. */
		log_event(LOG_ERROR, "cursor_rejected",
			  "account=%016" PRIx64 " device=%u reason=%s cursor=%" PRIu64
			  " stored=%" PRIu64 " end=%" PRIu64,
			  s->account, s->device, reason, s->inbox.hello_cursor, r->cursor,
			  r->inbox_end);
		/* Stay subscribed with an empty window, to learn when the device is removed or
		 * connects elsewhere. */
		shard_client_credit(s->env->shards, &s->inbox.sub, 0, 0);
		return;
	}
	if (s->inbox.client_cursor > s->inbox.proposed) {
		s->inbox.cursor_ms = session_now(s) + SESSION_CURSOR_MS;
		session_arm_timer(s, s->inbox.cursor_ms);
	}
	check_caught_up(s);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	struct ws_session *s = sub->arg;
	const struct account_get_response account = account_get_decode(0, result), *r = &account;

	if (r->status < 0) {
		shard_client_unsubscribe(s->env->shards, sub);
		on_end(sub, ERR_UNAVAILABLE);
		return;
	}
	s->inbox.subscribe_attempts = 0;
	s->inbox.started = true;
	if (!session_check_device(s, r))
		return;
	session_set_device_count(s, r->n_devices);
	s->inbox.has_other_devices = r->n_devices > 1;
	if (s->state == SESSION_OPEN) {
		send_welcome(s, r);
	} else if (!s->inbox.cursor_rejected) {
		session_inbox_extend(s, r->inbox_end);
		/* Undelivered records have expired. The next welcome reports the truncation. */
		if (s->inbox.next_n < r->inbox_oldest) {
			session_close(s, CLOSE_GOING_AWAY, "inbox truncated");
			return;
		}
		grant_credit(s); /* covers acknowledgments received while resubscribing */
		check_caught_up(s);
	}
	if (s->inbox.subscribed)
		session_presence_start(s);
	if (s->inbox.paused && s->inbox.subscribed)
		shard_client_pause(s->env->shards, &s->inbox.sub, true);
	update_stall_timer(s, false);
}

/* ---- records ----------------------------------------------------------------------------- */

static void on_end(struct shard_subscription *sub, int reason);

static void on_record(struct shard_subscription *sub, const struct record *r)
{
	struct ws_session *s = sub->arg;
	uint8_t seal[GROUPCHANGE_SEAL_LEN];
	struct wire w;

	/* Drop duplicates, and records that were in flight when the cursor was rejected. */
	if (s->inbox.cursor_rejected || r->n < s->inbox.next_n)
		return;
	if (r->n > s->inbox.next_n) {
		/* Never skip a record, because the next `recv` would acknowledge it unseen. */
		log_event(LOG_ERROR, "inbox_gap",
			  "account=%016" PRIx64 " expected=%" PRIu64 " received=%" PRIu64,
			  s->account, s->inbox.next_n, r->n);
		unsubscribe(s);
		on_end(sub, ERR_UNAVAILABLE);
		return;
	}
	s->inbox.next_n = r->n + 1;
	session_inbox_extend(s, r->n);
	/* The client may already have fetched and acknowledged the record through `sync`. */
	if (r->n > s->inbox.acked) {
		deliver_build_frame(&w, r, s->device, r->ttl ? clock_expiry_ms(s->env->clock) : 0,
				    &s->env->scratch);
		if (r->cls == CLASS_EVENT && wire_has(&w, W_GROUP) && wire_has(&w, W_BODY) &&
		    s->env->log_key) {
			group_seal(seal, s->env->log_key, bytes_of(r->payload, r->payload_len));
			wire_put(&w, W_SEAL, seal, sizeof seal);
		}
		session_send_frame(s, &w);
		metric_add(M_DELIVERIES, 1);
	}
	check_caught_up(s);
	if (s->inbox.next_n > s->inbox.acked + s->inbox.window)
		update_stall_timer(s, false);
}

static void on_flush(struct shard_subscription *sub)
{
	(void)sub; /* the transport writes at the end of the loop iteration */
}

static void on_end(struct shard_subscription *sub, int reason)
{
	struct ws_session *s = sub->arg;
	uint64_t ms;

	s->inbox.subscribed = s->inbox.started = false;
	switch (reason) {
	case ERR_EXISTS:
		session_close(s, CLOSE_REPLACED, "connected elsewhere");
		return;
	case ERR_NO_SESSION:
		session_close(s, CLOSE_LOST, "lost in a restore");
		return;
	case ERR_PERM:
	case ERR_NOT_FOUND:
		session_fail(s, P_DEVICE_REMOVED, SESSION_NO_ID, CLOSE_REMOVED, NULL);
		return;
	case ERR_NO_LEADER:
		/* The attempts leave time for a peer to name the leader. */
		if (s->state != SESSION_OPEN || s->inbox.subscribe_attempts < 2)
			break;
		session_fail(s, P_NO_LEADER, s->hello_id, CLOSE_OVERLOADED, NULL);
		return;
	case ERR_NOT_LEADER:
	case ERR_MOVED:
	case ERR_UNAVAILABLE:
	case ERR_TRUNCATED:
		break;
	default: /* for example a read error; another replica may succeed */
		log_event(LOG_WARN, "subscription_ended", "account=%016" PRIx64 " reason=%s",
			  s->account, err_name(reason));
	}
	ms = (uint64_t)RESUB_MIN_MS
	     << (s->inbox.subscribe_attempts < 5 ? s->inbox.subscribe_attempts : 5);
	if (ms > RESUB_MAX_MS)
		ms = RESUB_MAX_MS;
	if (s->inbox.subscribe_attempts < UINT8_MAX)
		s->inbox.subscribe_attempts++;
	ms = ms / 2 + rand_below(s->env->rand, ms / 2 + 1);
	s->inbox.resub_ms = session_now(s) + ms;
	session_arm_timer(s, s->inbox.resub_ms);
	update_stall_timer(s, false);
}

/* ---- recv and credit ---------------------------------------------------------------------- */

void session_on_recv(struct ws_session *s, const struct wire *w)
{
	uint64_t cursor = w->u[W_CURSOR];

	if (cursor <= s->inbox.client_cursor)
		return;
	if (cursor > s->inbox.end || s->inbox.cursor_rejected) {
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME,
			     "cursor is beyond the end of the inbox");
		return;
	}
	metric_add(M_DEVICE_ACKS, cursor - s->inbox.client_cursor);
	s->inbox.client_cursor = cursor;
	if (s->inbox.acked < cursor)
		s->inbox.acked = cursor;
	/* Grant credit in batches of a quarter window, or when the subscription is blocked. */
	if (s->inbox.subscribed && s->inbox.started &&
	    (s->inbox.acked - s->inbox.credited >= s->inbox.window / 4 + 1 ||
	     s->inbox.next_n > s->inbox.credited + s->inbox.window))
		grant_credit(s);
	update_stall_timer(s, true);
	if (!s->inbox.cursor_ms) {
		s->inbox.cursor_ms = session_now(s) + SESSION_CURSOR_MS;
		session_arm_timer(s, s->inbox.cursor_ms);
	}
	if (s->inbox.client_cursor - s->inbox.proposed >= SESSION_CURSOR_RECORDS)
		session_cursor_tick(s, s->inbox.cursor_ms);
}

void session_on_credit(struct ws_session *s, const struct wire *w)
{
	uint64_t window = w->u[W_WINDOW];

	if (window == 0) {
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME,
			     "window must not be 0");
		return;
	}
	s->inbox.window = (uint32_t)(window > s->env->window_max ? s->env->window_max : window);
	if (s->inbox.subscribed && s->inbox.started && !s->inbox.cursor_rejected)
		grant_credit(s);
	update_stall_timer(s, true);
}

/* ---- persisting the cursor --------------------------------------------------------------- */

static void on_cursor_stored(struct router_call *c, int status, const struct fsm_result *res)
{
	struct ws_session *s = c->arg;
	uint64_t cursor = s->inbox.cursor_in_flight;

	s->inbox.cursor_call = NULL;
	router_free(s->env->router, c);
	if (status == 0 && res->status == ST_OK) {
		s->inbox.proposed = cursor;
	} else if (status == 0 && res->status != ST_DISK_FULL) {
		if (res->status == ST_DEVICE_REMOVED || res->status == ST_NOT_FOUND) {
			session_fail(s, P_DEVICE_REMOVED, SESSION_NO_ID, CLOSE_REMOVED, NULL);
			return;
		}
		log_event(LOG_ERROR, "cursor_rejected",
			  "account=%016" PRIx64 " device=%u reason=%s cursor=%" PRIu64, s->account,
			  s->device, status_problem(res->status), cursor);
		s->inbox.proposed = cursor; /* do not retry this value */
	}
	s->inbox.cursor_ms = s->inbox.client_cursor > s->inbox.proposed ?
				     session_now(s) + SESSION_CURSOR_MS :
				     0;
	if (s->inbox.cursor_ms)
		session_arm_timer(s, s->inbox.cursor_ms);
}

static void on_final_cursor_stored(struct router_call *c, int status, const struct fsm_result *res)
{
	(void)status; /* after a failure, the next hello supplies the cursor again */
	(void)res;
	router_free(c->router, c);
}

static struct router_call *propose_cursor(struct ws_session *s, router_cb *cb)
{
	struct inbox_acknowledge_request req = { s->account, s->device, s->inbox.client_cursor };
	struct router_call *c = router_alloc(s->env->router);

	if (!c)
		return NULL;
	c->payer = s->account;
	c->cb = cb;
	router_defer(c, DEFER_FULLY);
	c->arg = s;
	s->inbox.cursor_in_flight = req.cursor;
	if (router_start(s->env->router, c, inbox_acknowledge(&req, NULL))) {
		router_free(s->env->router, c);
		return NULL;
	}
	return c;
}

void session_cursor_tick(struct ws_session *s, uint64_t now_ms)
{
	if (s->inbox.cursor_call || !s->inbox.cursor_ms || now_ms < s->inbox.cursor_ms)
		return;
	s->inbox.cursor_ms = 0;
	if (s->inbox.client_cursor <= s->inbox.proposed)
		return;
	s->inbox.cursor_call = propose_cursor(s, on_cursor_stored);
	if (!s->inbox.cursor_call) {
		s->inbox.cursor_ms = now_ms + SESSION_CURSOR_MS;
		session_arm_timer(s, s->inbox.cursor_ms);
	}
}

void session_flush_cursor(struct ws_session *s)
{
	bool reported = s->inbox.client_cursor <= s->inbox.proposed || !s->hello_received ||
			s->inbox.cursor_rejected;

	if (s->inbox.cursor_call) {
		reported |= s->inbox.cursor_in_flight == s->inbox.client_cursor;
		s->inbox.cursor_call->cb = on_final_cursor_stored;
		s->inbox.cursor_call = NULL;
	}
	if (!reported)
		propose_cursor(s, on_final_cursor_stored);
}
