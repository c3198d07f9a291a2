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
#include "base/server/logf.h"
#include "gateway/session/session_impl.h"

#include <inttypes.h>
#include <string.h>

#define RESUB_MIN_MS 10
#define RESUB_MAX_MS 200

/* ---- subscribing ------------------------------------------------------------------ */

/* Returns how many records after number `received` still fit into the client's window. */
static uint32_t remaining_window(const struct ws_session *s, uint64_t received)
{
	uint64_t limit = s->acked + s->window;

	return limit > received ? (uint32_t)(limit - received) : 0;
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result);
static void on_record(struct shard_subscription *sub, const struct record *r);
static void on_flush(struct shard_subscription *sub);
static void on_end(struct shard_subscription *sub, int reason);

static void subscribe(struct ws_session *s, uint64_t from, uint32_t window)
{
	s->sub.key = s->account;
	s->sub.reader = s->device;
	s->sub.from = from;
	s->sub.window = window;
	s->sub.start = on_start;
	s->sub.record = on_record;
	s->sub.flush = on_flush;
	s->sub.end = on_end;
	s->sub.datagram = presence_on_datagram;
	s->sub.arg = s;
	s->subscribed = true;
	s->started = false;
	s->resub_ms = 0;
	shard_client_subscribe(s->env->shards, shard_client_shard_of(s->env->shards, s->account),
			       &s->sub);
}

/* True if the cursor in `hello` is usable. A restore that rewinds the log changes the cluster
 * epoch, and invalidates the cursors of earlier epochs. */
static bool same_epoch(const struct ws_session *s)
{
	return s->has_cursor && s->has_epoch && s->hello_epoch == s->env->cluster_epoch;
}

void session_subscribe(struct ws_session *s)
{
	subscribe(s, same_epoch(s) ? s->hello_cursor + 1 : 0, s->window);
}

void session_resubscribe(struct ws_session *s)
{
	s->sub.yields = true;
	if (s->state == SESSION_OPEN) {
		session_subscribe(s);
		return;
	}
	s->base = s->next_n - 1;
	s->credited = s->acked;
	subscribe(s, s->next_n, s->cursor_rejected ? 0 : remaining_window(s, s->base));
}

void session_unsubscribe(struct ws_session *s)
{
	if (s->subscribed)
		shard_client_unsubscribe(s->env->shards, &s->sub);
	s->subscribed = s->started = false;
}

static void grant_credit(struct ws_session *s)
{
	uint64_t received = s->acked > s->base ? s->acked : s->base;

	s->credited = s->acked;
	shard_client_credit(s->env->shards, &s->sub, received, remaining_window(s, received));
}

/* ---- stalls ------------------------------------------------------------------------- */

/* Runs the stall timer while the window or the socket is full. `progress` restarts it. */
void session_update_stall_timer(struct ws_session *s, bool progress)
{
	bool blocked = s->paused ||
		       (s->subscribed && s->started && s->next_n > s->acked + s->window);

	if (!blocked || s->state == SESSION_CLOSED) {
		s->stall_ms = 0;
	} else if (!s->stall_ms || progress) {
		s->stall_ms = session_now(s) + SESSION_STALL_MS;
		session_arm_timer(s, s->stall_ms);
	}
}

/* ---- welcome -------------------------------------------------------------------------- */

static void check_caught_up(struct ws_session *s)
{
	struct wire w;

	if (s->state != SESSION_CATCHING_UP || s->cursor_rejected || s->next_n <= s->welcome_n)
		return;
	s->state = SESSION_LIVE;
	wire_start(&w, WIRE_CAUGHT_UP);
	wire_set(&w, W_N, s->welcome_n);
	session_send_frame(s, &w);
}

/* Sets the position from which delivery starts. Returns NULL if the client's cursor is
 * accepted, or else the `reason` field of the welcome frame. */
static const char *choose_start(struct ws_session *s, const struct result *r)
{
	if (same_epoch(s)) {
		s->acked = s->client_cursor = s->hello_cursor;
		s->next_n = s->hello_cursor + 1;
		if (s->hello_cursor < r->cursor)
			return "rollback";
		if (s->hello_cursor > r->inbox_end)
			return "ahead";
		return NULL;
	}
	s->acked = s->client_cursor = r->cursor;
	s->next_n = r->cursor + 1;
	return s->has_cursor ? "epoch" : "new";
}

/* Truncated records count as acknowledged, so that they do not fill the window. The persisted
 * cursor does not move: a client that disconnects before it learns of the gap returns with its
 * old cursor, which must not look like a rollback. */
static void skip_to(struct ws_session *s, uint64_t oldest)
{
	s->next_n = oldest;
	if (s->acked < oldest - 1)
		s->acked = oldest - 1;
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

static void send_welcome(struct ws_session *s, const struct result *r)
{
	const char *reason = choose_start(s, r);
	uint8_t session_id[16];
	struct wire w;

	s->base = s->next_n - 1;
	s->credited = s->acked;
	s->proposed = r->cursor;
	s->welcome_n = s->end = r->inbox_end;
	/* The reasons "rollback" and "ahead" reject the cursor. */
	s->cursor_rejected = reason && (reason[0] == 'r' || reason[0] == 'a');
	rand_fill(s->env->rand, session_id, sizeof session_id);
	wire_start(&w, WIRE_WELCOME);
	wire_set(&w, W_ID, s->hello_id);
	wire_put(&w, W_SESSION, session_id, sizeof session_id);
	wire_set(&w, W_EPOCH, s->env->cluster_epoch);
	wire_set(&w, W_N, r->inbox_end);
	wire_set(&w, W_RESUMED, !reason);
	wire_set(&w, W_HEARTBEAT, s->env->heartbeat_s);
	wire_set(&w, W_WINDOW, s->window);
	wire_set(&w, W_TIME, clock_wall_ms(s->env->clock));
	put_limits(&w, &s->env->scratch);
	if (!s->cursor_rejected && s->next_n < r->inbox_oldest) {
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
	if (s->cursor_rejected) {
		/* Clamping the cursor would hide data loss. The client must register as a new
		 * device, and an operator should investigate. */
		log_event(LOG_ERROR, "cursor_rejected",
			  "account=%016" PRIx64 " device=%u reason=%s cursor=%" PRIu64
			  " stored=%" PRIu64 " end=%" PRIu64,
			  s->account, s->device, reason, s->hello_cursor, r->cursor, r->inbox_end);
		/* Stay subscribed with an empty window, to learn when the device is removed or
		 * connects elsewhere. */
		shard_client_credit(s->env->shards, &s->sub, 0, 0);
		return;
	}
	if (s->client_cursor > s->proposed) {
		s->cursor_ms = session_now(s) + SESSION_CURSOR_MS;
		session_arm_timer(s, s->cursor_ms);
	}
	check_caught_up(s);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	struct ws_session *s = sub->arg;
	struct result account, *r = &account;

	if (!result_unpack(r, result)) {
		shard_client_unsubscribe(s->env->shards, sub);
		on_end(sub, ERR_UNAVAILABLE);
		return;
	}
	s->subscribe_attempts = 0;
	s->started = true;
	if (!session_check_device(s, r))
		return;
	s->n_devices = r->n_devices;
	s->info_ms = session_now(s);
	if (s->state == SESSION_OPEN) {
		send_welcome(s, r);
	} else if (!s->cursor_rejected) {
		if (r->inbox_end > s->end)
			s->end = r->inbox_end;
		/* Undelivered records have expired. The next welcome reports the truncation. */
		if (s->next_n < r->inbox_oldest) {
			session_close(s, CLOSE_GOING_AWAY, "inbox truncated");
			return;
		}
		grant_credit(s); /* covers acknowledgments received while resubscribing */
		check_caught_up(s);
	}
	if (s->subscribed)
		session_presence_start(s);
	if (s->paused && s->subscribed)
		shard_client_pause(s->env->shards, &s->sub, true);
	session_update_stall_timer(s, false);
}

/* ---- records ----------------------------------------------------------------------------- */

static void on_end(struct shard_subscription *sub, int reason);

static void on_record(struct shard_subscription *sub, const struct record *r)
{
	struct ws_session *s = sub->arg;
	struct wire w;

	/* Drop duplicates, and records that were in flight when the cursor was rejected. */
	if (s->cursor_rejected || r->n < s->next_n)
		return;
	if (r->n > s->next_n) {
		/* Never skip a record, because the next `recv` would acknowledge it unseen. */
		log_event(LOG_ERROR, "inbox_gap",
			  "account=%016" PRIx64 " expected=%" PRIu64 " received=%" PRIu64,
			  s->account, s->next_n, r->n);
		session_unsubscribe(s);
		on_end(sub, ERR_UNAVAILABLE);
		return;
	}
	s->next_n = r->n + 1;
	if (r->n > s->end)
		s->end = r->n;
	/* The client may already have fetched and acknowledged the record through `sync`. */
	if (r->n > s->acked) {
		deliver_build_frame(&w, r, s->device, r->ttl ? clock_expiry_ms(s->env->clock) : 0,
				    &s->env->scratch);
		session_send_frame(s, &w);
		metric_add(M_DELIVERIES, 1);
	}
	check_caught_up(s);
	if (s->next_n > s->acked + s->window)
		session_update_stall_timer(s, false);
}

static void on_flush(struct shard_subscription *sub)
{
	(void)sub; /* the transport writes at the end of the loop iteration */
}

static void on_end(struct shard_subscription *sub, int reason)
{
	struct ws_session *s = sub->arg;
	uint64_t ms;

	s->subscribed = s->started = false;
	switch (reason) {
	case ERR_EXISTS:
		session_close(s, CLOSE_REPLACED, "connected elsewhere");
		return;
	case ERR_PERM:
	case ERR_NOT_FOUND:
		session_fail(s, P_DEVICE_REMOVED, SESSION_NO_ID, CLOSE_REMOVED, NULL);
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
	ms = (uint64_t)RESUB_MIN_MS << (s->subscribe_attempts < 5 ? s->subscribe_attempts : 5);
	if (ms > RESUB_MAX_MS)
		ms = RESUB_MAX_MS;
	if (s->subscribe_attempts < UINT8_MAX)
		s->subscribe_attempts++;
	ms = ms / 2 + rand_below(s->env->rand, ms / 2 + 1);
	s->resub_ms = session_now(s) + ms;
	session_arm_timer(s, s->resub_ms);
	session_update_stall_timer(s, false);
}

/* ---- recv and credit ---------------------------------------------------------------------- */

void session_on_recv(struct ws_session *s, const struct wire *w)
{
	uint64_t cursor = w->u[W_CURSOR];

	if (cursor <= s->client_cursor)
		return;
	if (cursor > s->end || s->cursor_rejected) {
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME,
			     "cursor is beyond the end of the inbox");
		return;
	}
	metric_add(M_DEVICE_ACKS, cursor - s->client_cursor);
	s->client_cursor = cursor;
	if (s->acked < cursor)
		s->acked = cursor;
	/* Grant credit in batches of a quarter window, or when the subscription is blocked. */
	if (s->subscribed && s->started &&
	    (s->acked - s->credited >= s->window / 4 + 1 || s->next_n > s->credited + s->window))
		grant_credit(s);
	session_update_stall_timer(s, true);
	if (!s->cursor_ms) {
		s->cursor_ms = session_now(s) + SESSION_CURSOR_MS;
		session_arm_timer(s, s->cursor_ms);
	}
	if (s->client_cursor - s->proposed >= SESSION_CURSOR_RECORDS)
		session_cursor_tick(s, s->cursor_ms);
}

void session_on_credit(struct ws_session *s, const struct wire *w)
{
	uint64_t window = w->u[W_WINDOW];

	if (window == 0) {
		session_fail(s, P_BAD_FRAME, SESSION_NO_ID, CLOSE_BAD_FRAME,
			     "window must not be 0");
		return;
	}
	s->window = (uint32_t)(window > s->env->window_max ? s->env->window_max : window);
	if (s->subscribed && s->started && !s->cursor_rejected)
		grant_credit(s);
	session_update_stall_timer(s, true);
}

/* ---- persisting the cursor --------------------------------------------------------------- */

static void on_cursor_stored(struct router_call *c, int status, const struct result *res)
{
	struct ws_session *s = c->arg;
	uint64_t cursor = c->cmd.cursor;

	s->cursor_call = NULL;
	router_free(s->env->router, c);
	if (status == 0 && res->status == ST_OK) {
		s->proposed = cursor;
	} else if (status == 0 && res->status != ST_DISK_FULL) {
		if (res->status == ST_DEVICE_REMOVED || res->status == ST_NOT_FOUND) {
			session_fail(s, P_DEVICE_REMOVED, SESSION_NO_ID, CLOSE_REMOVED, NULL);
			return;
		}
		log_event(LOG_ERROR, "cursor_rejected",
			  "account=%016" PRIx64 " device=%u reason=%s cursor=%" PRIu64, s->account,
			  s->device, status_problem(res->status), cursor);
		s->proposed = cursor; /* do not retry this value */
	}
	s->cursor_ms = s->client_cursor > s->proposed ? session_now(s) + SESSION_CURSOR_MS : 0;
	if (s->cursor_ms)
		session_arm_timer(s, s->cursor_ms);
}

static void on_final_cursor_stored(struct router_call *c, int status, const struct result *res)
{
	(void)status; /* after a failure, the next hello supplies the cursor again */
	(void)res;
	router_free(c->router, c);
}

static struct router_call *propose_cursor(struct ws_session *s, router_cb *cb)
{
	struct router_call *c = router_alloc(s->env->router);

	if (!c)
		return NULL;
	c->id = c->payer = s->account;
	c->cb = cb;
	c->arg = s;
	c->cmd.type = CMD_CURSOR;
	c->cmd.account = s->account;
	c->cmd.device = s->device;
	c->cmd.cursor = s->client_cursor;
	AZ(router_propose(s->env->router, c));
	return c;
}

void session_cursor_tick(struct ws_session *s, uint64_t now_ms)
{
	if (s->cursor_call || !s->cursor_ms || now_ms < s->cursor_ms)
		return;
	s->cursor_ms = 0;
	if (s->client_cursor <= s->proposed)
		return;
	s->cursor_call = propose_cursor(s, on_cursor_stored);
	if (!s->cursor_call) {
		s->cursor_ms = now_ms + SESSION_CURSOR_MS;
		session_arm_timer(s, s->cursor_ms);
	}
}

void session_flush_cursor(struct ws_session *s)
{
	bool reported = s->client_cursor <= s->proposed || !s->hello_received || s->cursor_rejected;

	if (s->cursor_call) {
		reported |= s->cursor_call->cmd.cursor == s->client_cursor;
		s->cursor_call->cb = on_final_cursor_stored;
		s->cursor_call = NULL;
	}
	if (!reported)
		propose_cursor(s, on_final_cursor_stored);
}
