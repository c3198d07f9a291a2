/* The holder is the one process that runs a device's session manager and engine.
 *
 * A process takes the device lock when it needs keys or a connection, and loads both objects from
 * the database. It frees them and releases the lock when it no longer needs them, when another
 * process asks for it, or after a storage error. To the server and to the next holder, that looks
 * like a crash after the last commit, which the protocol already tolerates. */
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#include <string.h>

#define STANDBY_POLL_MS 50 /* interval at which a waiting process checks the lock and database */
#define IDLE_POLL_MS 500   /* the same for a process that only listens for events */
/* How long a holder with interruptible work keeps the device from a process that asks for it. */
#define TIME_SLICE_MS 3000
#define STORAGE_RETRY_MIN_MS 500
#define STORAGE_RETRY_MAX_MS 10000

static bool is_stopped(const struct quipu *q)
{
	return q->runtime->stop.code;
}

/* ---- Events of the engine and the session manager ----------------------------------------- */

static void on_delivery_event(void *arg, const struct delivery_event *ev)
{
	const struct client_record *r = ev->type == DELIVERY_EV_RECORD ? ev->record : NULL;
	const struct content *decoded = NULL;
	struct quipu *q = arg;
	struct content content;

	if (r && r->form == CLIENT_ENCRYPTED &&
	    content_read(&content, &q->format, span_of(r->body, r->body_len)))
		decoded = &content;
	q->runtime->depth++;
	connection_on_delivery(q, ev);
	CALL_MODULES(q, on_delivery, ev, decoded);
	/* A server event means that a group or this account's device list has changed, or that
	 * this device's prekeys are running low. */
	if (r && r->cls == CLASS_EVENT && r->group)
		sessions_on_group_notice(q->sessions, r->group, r->body, r->body_len);
	else if (r && r->cls == CLASS_EVENT)
		sessions_refresh(q->sessions);
	ops_on_delivery(q, ev);
	q->runtime->depth--;
	runtime_wake(q);
}

void runtime_replay(struct quipu *q, const struct client_record *r, const struct content *c)
{
	const struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = r };

	sessions_replay(q->sessions, r, c);
	CALL_MODULES(q, on_delivery, &ev, c);
	runtime_wake(q);
}

static void report_security(struct quipu *q, const struct sessions_event *ev, const char *name,
			    const char *text)
{
	struct quipu_error error;

	runtime_fail(&error, QUIPU_ERR_VERIFY, name, "%s%s%s%s", text, ev->reason ? " (" : "",
		     ev->reason ? ev->reason : "", ev->reason ? ")" : "");
	if (ev->type == SESSIONS_EV_IDENTITY || ev->type == SESSIONS_EV_ALARM)
		security_store(q, ev->account, &error);
	else
		runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_SECURITY,
						       .id = ev->account,
						       .error = &error });
}

/* The timeline shows what a stranger has sent. It cannot raise security events too, or it could
 * push those about contacts out of their queue. */
static bool is_about_stranger(struct quipu *q, const struct sessions_event *ev)
{
	struct sessions_contact_info info;

	if (!q->sessions)
		return false;
	if (ev->record)
		return !sessions_may_respond(q->sessions, ev->record);
	sessions_get_contact(q->sessions, ev->account, &info);
	return info.stranger && !timeline_is_accepted(q, ev->account);
}

static void on_sessions_event(void *arg, const struct sessions_event *ev)
{
	static const char *const notices[][2] = {
		[SESSIONS_EV_DEVICES] = { "devices-changed", "linked devices have changed" },
		[SESSIONS_EV_IDENTITY] = { "identity-changed",
					   "safety number has changed. The account was "
					   "re-registered, or someone is intercepting your "
					   "messages" },
		[SESSIONS_EV_ALARM] = { "alarm", "security alert: the server returned keys that "
						 "failed verification" },
		[SESSIONS_EV_UNLISTED] = { "not-linked",
					   "this device is not linked to its account, so it "
					   "cannot send or read encrypted messages" },
		[SESSIONS_EV_UNREADABLE] = { "unreadable", "cannot decrypt a message; asked the "
							   "sender to resend it" },
		[SESSIONS_EV_ROW_LOST] = { "record-lost", "discarded a corrupt record of the "
							  "device database" },
	};
	struct quipu *q = arg;

	if (ev->type < sizeof notices / sizeof notices[0] && notices[ev->type][0] &&
	    !is_about_stranger(q, ev))
		report_security(q, ev, notices[ev->type][0], notices[ev->type][1]);
	if (ev->type == SESSIONS_EV_ROW_RESTORED)
		runtime_warn(q, QUIPU_ERR_STORAGE, "repaired",
			     "repaired a corrupt record of the device database (%s)", ev->reason);
	if (!q->sessions)
		return; /* it is still loading */
	q->runtime->depth++;
	CALL_MODULES(q, on_sessions, ev);
	ops_on_sessions(q, ev);
	q->runtime->depth--;
	runtime_wake(q);
}

static enum sessions_consent consent(void *arg, uint64_t conversation)
{
	return timeline_is_accepted(arg, conversation) ? SESSIONS_ACCEPTED :
	       contacts_is_blocked(arg, conversation)  ? SESSIONS_BLOCKED :
							 SESSIONS_PENDING;
}

/* ---- The session manager's requests ------------------------------------------------------- */

static const struct runtime_op_type key_request_type = { .size = sizeof(struct runtime_op) };

unsigned holder_request_number(const struct quipu *q, const struct runtime_op *op)
{
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		if (q->runtime->key_requests[i] == op)
			return i + 1;
	return 0;
}

static bool awaits_key_response(const struct quipu *q)
{
	return q->sessions && sessions_awaits_response(q->sessions);
}

static void on_key_response(struct runtime_op *op, const struct runtime_response *r)
{
	struct quipu *q = op->q;
	struct runtime *c = q->runtime;
	unsigned request = holder_request_number(q, op);

	/* During an outage the state event has already given the cause. */
	if (!r->ok && !sessions_failure_expected(q->sessions, request, r->status) &&
	    !c->offline.code && !c->key_error_reported &&
	    (r->status || !c->want_connection || runtime_caught_up(q))) {
		c->key_error_reported = true;
		if (r->status)
			runtime_warn(q, QUIPU_ERR_SERVER, "key-directory",
				     "key directory request failed: HTTP status %u %s", r->status,
				     r->problem);
		else
			runtime_warn(q, QUIPU_ERR_NETWORK, "key-directory", "%s", r->detail);
	}
	c->key_requests[request - 1] = NULL;
	runtime_op_succeed(op);
	if (r->http)
		sessions_on_response(q->sessions, request, r->status, client_response_body(r->http),
				     (size_t)r->http->length, r->http->retry_s);
	else
		sessions_on_response(q->sessions, request, 0, "", 0, 0);
}

static bool may_use_network(const struct quipu *q)
{
	struct op_counts counts = ops_count(q);

	return !is_stopped(q) &&
	       (q->runtime->want_connection || counts.holding || counts.resumable);
}

static void start_key_requests(struct quipu *q)
{
	struct client_request r;
	unsigned request;

	while (may_use_network(q) && (request = sessions_next_request(q->sessions, &r))) {
		struct runtime_op *op = runtime_op_start(q, &key_request_type, NULL);

		q->runtime->key_requests[request - 1] = op;
		runtime_op_request(op,
				   &(struct runtime_request){ .method = r.method,
							      .path = r.path,
							      .body = r.body,
							      .body_len = r.body_len,
							      .idempotency_key = r.idempotency_key,
							      .repeatable = true },
				   on_key_response);
	}
}

/* ---- Starting and stopping the engine ---------------------------------------------------- */

struct sessions_config holder_sessions_config(struct quipu *q)
{
	return (struct sessions_config){ .account = q->account,
					 .device = q->device,
					 .vault = q->vault,
					 .store = db_store(q->db),
					 .clock = q->clock,
					 .rand = q->rand,
					 .format = q->format,
					 .event = on_sessions_event,
					 .consent = consent,
					 .arg = q };
}

static int open_engine(struct quipu *q, struct err *e)
{
	const struct sessions_config sessions_config = holder_sessions_config(q);
	struct delivery_config config = { .account = q->account,
					  .device = q->device,
					  .token = *runtime_token(q) ? runtime_token(q) : "-",
					  .agent = q->runtime->agent,
					  .gateways = q->runtime->gateways,
					  .n_gateways = q->runtime->n_gateways,
					  .message_mode = q->runtime->message_mode,
					  .detect_rollback = true,
					  .clock = q->clock,
					  .rand = q->rand,
					  .store = sessions_config.store,
					  .event = on_delivery_event,
					  .arg = q };
	struct session_manager *sessions;
	int rv = sessions_open(&sessions, &sessions_config, e);

	if (rv)
		return rv;
	config.cipher = sessions_cipher(sessions);
	rv = delivery_open(&q->engine, &config, e);
	if (rv) {
		sessions_free(sessions);
		return rv;
	}
	q->sessions = sessions;
	sessions_attach(sessions, q->engine);
	return 0;
}

int holder_start_engine(struct quipu *q, struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	struct err e;

	if (q->engine || !q->account)
		return QUIPU_OK;
	if (open_engine(q, &e) == 0) {
		c->depth++;
		connection_on_engine_started(q);
		CALL_MODULES(q, started);
		ops_resume(q);
		c->depth--;
		return QUIPU_OK;
	}
	if (db_error(q->db))
		return runtime_commit(q, false, error);
	if (!is_stopped(q)) {
		runtime_warn(q, QUIPU_ERR_STORAGE, "store", "%s", e.msg);
		connection_stop(q, "corrupt");
	}
	return runtime_check_needs(q, RUNTIME_ACTIVE, error);
}

void holder_stop_engine(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (!q->engine)
		return;
	c->depth++;
	ops_suspend(q);
	CALL_MODULES(q, stopping);
	c->depth--;
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++) {
		if (c->key_requests[i])
			runtime_op_succeed(c->key_requests[i]);
		c->key_requests[i] = NULL;
	}
	connection_detach(q);
	delivery_free(q->engine);
	sessions_free(q->sessions);
	q->engine = NULL;
	q->sessions = NULL;
	c->account_state_loaded = false;
}

/* ---- The device lock --------------------------------------------------------------------- */

static int take_lock(struct quipu *q, bool wait, struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	struct err e;

	/* The holder cannot hand over while this process keeps the database locked. */
	if (db_in_transaction(q->db) || db_error(q->db)) {
		int rv = runtime_commit(q, false, error);

		if (rv)
			return rv;
	}
	if (q->host->ops->lock && q->host->ops->lock(q->host, wait, &e))
		return runtime_fail_err(error, &e);
	c->locked = true;
	c->lock_changed_us = runtime_now(q);
	runtime_notice_external(q);
	return QUIPU_OK;
}

int holder_acquire(struct quipu *q, struct quipu_error *error)
{
	int rv = q->runtime->locked ? QUIPU_OK : take_lock(q, true, error);

	return rv ? rv : holder_start_engine(q, error);
}

void holder_release(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (!c->locked)
		return;
	holder_stop_engine(q);
	if (q->host->ops->unlock)
		q->host->ops->unlock(q->host);
	c->locked = false;
	c->lock_changed_us = runtime_now(q);
}

static bool needs_device(const struct quipu *q, const struct op_counts *counts)
{
	return (q->runtime->want_connection && q->account && !is_stopped(q)) || counts->holding ||
	       counts->resumable || (q->runtime->disconnect && q->runtime->attached);
}

static uint64_t slice_end_us(const struct quipu *q)
{
	return q->runtime->lock_changed_us + TIME_SLICE_MS * US_PER_MS;
}

static bool is_lock_wanted(struct quipu *q)
{
	return q->host->ops->lock_wanted && q->host->ops->lock_wanted(q->host);
}

void holder_release_if_due(struct quipu *q)
{
	struct runtime *c = q->runtime;
	struct op_counts counts;

	if (!c->locked || db_in_transaction(q->db))
		return;
	counts = ops_count(q);
	if (needs_device(q, &counts) &&
	    (!is_lock_wanted(q) || counts.holding || c->disconnect ||
	     ((counts.resumable || awaits_key_response(q)) && runtime_now(q) < slice_end_us(q))))
		return;
	holder_release(q);
	runtime_wake(q); /* to report the state */
}

bool quipu_release(struct quipu *q)
{
	if (q->runtime->running || q->runtime->batch || ops_count(q).holding)
		return false;
	runtime_commit(q, false, NULL);
	holder_release(q);
	runtime_wake(q);
	return true;
}

void holder_on_storage_error(struct quipu *q, const struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	uint64_t now = runtime_now(q), delay_ms;

	if (now - c->storage_failed_us > 3 * STORAGE_RETRY_MAX_MS * US_PER_MS)
		c->storage_failures = 0;
	c->storage_failed_us = now;
	/* The session manager and the engine are ahead of the database, so they must be
	 * reloaded. */
	db_rollback(q->db);
	ops_fail_uncommitted(q, error);
	holder_release(q);
	db_scrub(q->db); /* truncating the write-ahead log may free some space */
	db_rollback(q->db);
	runtime_invalidate(q);
	db_rollback(q->db);
	c->offline = *error;
	if (c->storage_failures == 0 && c->running)
		runtime_warn(q, error->code, error->name, "%s", error->message);
	delay_ms = backoff_delay(STORAGE_RETRY_MIN_MS, STORAGE_RETRY_MAX_MS, c->storage_failures++);
	c->lock_retry_us = now + delay_ms * US_PER_MS;
}

void holder_poll(struct quipu *q)
{
	struct runtime *c = q->runtime;
	struct op_counts counts = ops_count(q);

	if (!c->locked) {
		if (!needs_device(q, &counts) || runtime_now(q) < c->lock_retry_us)
			return;
		/* A suspended operation takes the device back when the other's time is up. */
		if (take_lock(q, counts.resumable && runtime_now(q) >= slice_end_us(q), NULL))
			return;
	}
	if (is_stopped(q) || holder_start_engine(q, NULL) || !q->engine)
		return;
	if (sessions_poll(q->sessions))
		runtime_wake(q);
	CALL_MODULES(q, poll);
	if (q->engine)
		start_key_requests(q);
}

uint64_t holder_deadline_us(struct quipu *q)
{
	struct op_counts counts = ops_count(q);
	uint64_t now = runtime_now(q), deadline = UINT64_MAX;
	struct runtime *c = q->runtime;

	if (!c->locked && needs_device(q, &counts))
		return max_u64(now + STANDBY_POLL_MS * US_PER_MS, c->lock_retry_us);
	if (!c->locked)
		return c->on_event ? now + IDLE_POLL_MS * US_PER_MS : UINT64_MAX;
	if (q->sessions && may_use_network(q))
		deadline = max_u64(sessions_deadline_us(q->sessions), now + US_PER_MS);
	if (now < slice_end_us(q) && (counts.resumable || awaits_key_response(q)))
		deadline = min_u64(deadline, slice_end_us(q));
	return deadline;
}
