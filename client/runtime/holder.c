/* The holder is the one process that runs a device's messenger and engine.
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
	return q->core->stop.code;
}

/* ---- Events of the engine and the messenger ---------------------------------------------- */

static void on_engine_event(void *arg, const struct client_event *ev)
{
	const struct client_record *r = ev->type == CLIENT_EV_RECORD ? ev->record : NULL;
	const struct content *decoded = NULL;
	struct quipu *q = arg;
	struct content content;

	if (r && r->form == CLIENT_ENCRYPTED &&
	    content_read(&content, &q->format, span_of(r->body, r->body_len)))
		decoded = &content;
	q->core->depth++;
	connection_on_engine(q, ev);
	CALL_MODULES(q, on_engine, ev, decoded);
	/* A server event means that a group or this account's device list has changed, or that
	 * this device's prekeys are running low. */
	if (r && r->cls == CLASS_EVENT && r->group)
		messenger_on_group_notice(q->messenger, r->group, r->body, r->body_len);
	else if (r && r->cls == CLASS_EVENT)
		messenger_refresh(q->messenger);
	ops_on_engine(q, ev);
	q->core->depth--;
	core_wake(q);
}

void core_replay(struct quipu *q, const struct client_record *r, const struct content *c)
{
	const struct client_event ev = { .type = CLIENT_EV_RECORD, .record = r };

	messenger_replay(q->messenger, r, c);
	CALL_MODULES(q, on_engine, &ev, c);
	core_wake(q);
}

static void report_security(struct quipu *q, const struct messenger_event *ev, const char *name,
			    const char *text)
{
	struct quipu_error error;

	core_fail(&error, QUIPU_ERR_VERIFY, name, "%s%s%s%s", text, ev->reason ? " (" : "",
		  ev->reason ? ev->reason : "", ev->reason ? ")" : "");
	if (ev->type == MESSENGER_EV_IDENTITY || ev->type == MESSENGER_EV_ALARM)
		security_store(q, ev->account, &error);
	else
		core_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_SECURITY,
						    .id = ev->account,
						    .error = &error });
}

/* The timeline shows what a stranger has sent. It cannot raise security events too, or it could
 * push those about contacts out of their queue. */
static bool is_about_stranger(struct quipu *q, const struct messenger_event *ev)
{
	struct messenger_contact_info info;

	if (!q->messenger)
		return false;
	if (ev->record)
		return !messenger_may_respond(q->messenger, ev->record);
	messenger_get_contact(q->messenger, ev->account, &info);
	return info.stranger && !timeline_is_accepted(q, ev->account);
}

static void on_messenger_event(void *arg, const struct messenger_event *ev)
{
	static const char *const notices[][2] = {
		[MESSENGER_EV_DEVICES] = { "devices-changed", "linked devices have changed" },
		[MESSENGER_EV_IDENTITY] = { "identity-changed",
					    "safety number has changed. The account was "
					    "re-registered, or someone is intercepting your "
					    "messages" },
		[MESSENGER_EV_ALARM] = { "alarm", "security alert: the server returned keys that "
						  "failed verification" },
		[MESSENGER_EV_UNLISTED] = { "not-linked",
					    "this device is not linked to its account, so it "
					    "cannot send or read encrypted messages" },
		[MESSENGER_EV_UNREADABLE] = { "unreadable", "cannot decrypt a message; asked the "
							    "sender to resend it" },
		[MESSENGER_EV_ROW_LOST] = { "record-lost", "discarded a corrupt record of the "
							   "device database" },
	};
	struct quipu *q = arg;

	if (ev->type < sizeof notices / sizeof notices[0] && notices[ev->type][0] &&
	    !is_about_stranger(q, ev))
		report_security(q, ev, notices[ev->type][0], notices[ev->type][1]);
	if (ev->type == MESSENGER_EV_ROW_RESTORED)
		core_warn(q, QUIPU_ERR_STORAGE, "repaired",
			  "repaired a corrupt record of the device database (%s)", ev->reason);
	if (!q->messenger)
		return; /* it is still loading */
	q->core->depth++;
	CALL_MODULES(q, on_messenger, ev);
	ops_on_messenger(q, ev);
	q->core->depth--;
	core_wake(q);
}

static enum messenger_consent consent(void *arg, uint64_t conversation)
{
	return timeline_is_accepted(arg, conversation) ? MESSENGER_ACCEPTED :
	       contacts_is_blocked(arg, conversation)  ? MESSENGER_BLOCKED :
							 MESSENGER_PENDING;
}

/* ---- The messenger's requests ------------------------------------------------------------ */

static const struct core_op_type key_request_type = { .size = sizeof(struct core_op) };

unsigned holder_request_number(const struct quipu *q, const struct core_op *op)
{
	for (unsigned i = 0; i < MESSENGER_REQUESTS_MAX; i++)
		if (q->core->key_requests[i] == op)
			return i + 1;
	return 0;
}

static bool awaits_key_response(const struct quipu *q)
{
	return q->messenger && messenger_awaits_response(q->messenger);
}

static void on_key_response(struct core_op *op, const struct core_response *r)
{
	struct quipu *q = op->q;
	struct core *c = q->core;
	unsigned request = holder_request_number(q, op);

	/* During an outage the state event has already given the cause. */
	if (!r->ok && !messenger_failure_expected(q->messenger, request, r->status) &&
	    !c->offline.code && !c->key_error_reported &&
	    (r->status || !c->want_connection || core_caught_up(q))) {
		c->key_error_reported = true;
		if (r->status)
			core_warn(q, QUIPU_ERR_SERVER, "key-directory",
				  "key directory request failed: HTTP status %u %s", r->status,
				  r->problem);
		else
			core_warn(q, QUIPU_ERR_NETWORK, "key-directory", "%s", r->detail);
	}
	c->key_requests[request - 1] = NULL;
	core_op_succeed(op);
	if (r->http)
		messenger_on_response(q->messenger, request, r->status,
				      client_response_body(r->http), (size_t)r->http->length,
				      r->http->retry_s);
	else
		messenger_on_response(q->messenger, request, 0, "", 0, 0);
}

static bool may_use_network(const struct quipu *q)
{
	struct op_counts counts = ops_count(q);

	return !is_stopped(q) && (q->core->want_connection || counts.holding || counts.resumable);
}

static void start_key_requests(struct quipu *q)
{
	struct client_request r;
	unsigned request;

	while (may_use_network(q) && (request = messenger_next_request(q->messenger, &r))) {
		struct core_op *op = core_op_start(q, &key_request_type, NULL);

		q->core->key_requests[request - 1] = op;
		core_op_request(op,
				&(struct core_request){ .method = r.method,
							.path = r.path,
							.body = r.body,
							.body_len = r.body_len,
							.idempotency_key = r.idempotency_key,
							.repeatable = true },
				on_key_response);
	}
}

/* ---- Starting and stopping the engine ---------------------------------------------------- */

struct messenger_config holder_messenger_config(struct quipu *q)
{
	return (struct messenger_config){ .account = q->account,
					  .device = q->device,
					  .vault = q->vault,
					  .store = db_store(q->db),
					  .clock = q->clock,
					  .rand = q->rand,
					  .format = q->format,
					  .event = on_messenger_event,
					  .consent = consent,
					  .arg = q };
}

static int open_engine(struct quipu *q, struct err *e)
{
	const struct messenger_config messenger_config = holder_messenger_config(q);
	struct client_config config = { .account = q->account,
					.device = q->device,
					.token = *core_token(q) ? core_token(q) : "-",
					.agent = q->core->agent,
					.gateways = q->core->gateways,
					.n_gateways = q->core->n_gateways,
					.message_mode = q->core->message_mode,
					.detect_rollback = true,
					.clock = q->clock,
					.rand = q->rand,
					.store = messenger_config.store,
					.event = on_engine_event,
					.arg = q };
	struct messenger *messenger;
	int rv = messenger_open(&messenger, &messenger_config, e);

	if (rv)
		return rv;
	config.cipher = messenger_cipher(messenger);
	rv = client_open(&q->engine, &config, e);
	if (rv) {
		messenger_free(messenger);
		return rv;
	}
	q->messenger = messenger;
	messenger_attach(messenger, q->engine);
	return 0;
}

int holder_start_engine(struct quipu *q, struct quipu_error *error)
{
	struct core *c = q->core;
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
		return core_commit(q, false, error);
	if (!is_stopped(q)) {
		core_warn(q, QUIPU_ERR_STORAGE, "store", "%s", e.msg);
		connection_stop(q, "corrupt");
	}
	return core_check_needs(q, CORE_ACTIVE, error);
}

void holder_stop_engine(struct quipu *q)
{
	struct core *c = q->core;

	if (!q->engine)
		return;
	c->depth++;
	ops_suspend(q);
	CALL_MODULES(q, stopping);
	c->depth--;
	for (unsigned i = 0; i < MESSENGER_REQUESTS_MAX; i++) {
		if (c->key_requests[i])
			core_op_succeed(c->key_requests[i]);
		c->key_requests[i] = NULL;
	}
	connection_detach(q);
	client_free(q->engine);
	messenger_free(q->messenger);
	q->engine = NULL;
	q->messenger = NULL;
	c->account_state_loaded = false;
}

/* ---- The device lock --------------------------------------------------------------------- */

static int take_lock(struct quipu *q, bool wait, struct quipu_error *error)
{
	struct core *c = q->core;
	struct err e;

	/* The holder cannot hand over while this process keeps the database locked. */
	if (db_in_transaction(q->db) || db_error(q->db)) {
		int rv = core_commit(q, false, error);

		if (rv)
			return rv;
	}
	if (q->host->ops->lock && q->host->ops->lock(q->host, wait, &e))
		return core_fail_err(error, &e);
	c->locked = true;
	c->lock_changed_us = core_now(q);
	core_notice_external(q);
	return QUIPU_OK;
}

int holder_acquire(struct quipu *q, struct quipu_error *error)
{
	int rv = q->core->locked ? QUIPU_OK : take_lock(q, true, error);

	return rv ? rv : holder_start_engine(q, error);
}

void holder_release(struct quipu *q)
{
	struct core *c = q->core;

	if (!c->locked)
		return;
	holder_stop_engine(q);
	if (q->host->ops->unlock)
		q->host->ops->unlock(q->host);
	c->locked = false;
	c->lock_changed_us = core_now(q);
}

static bool needs_device(const struct quipu *q, const struct op_counts *counts)
{
	return (q->core->want_connection && q->account && !is_stopped(q)) || counts->holding ||
	       counts->resumable || (q->core->disconnect && q->core->attached);
}

static uint64_t slice_end_us(const struct quipu *q)
{
	return q->core->lock_changed_us + TIME_SLICE_MS * US_PER_MS;
}

static bool is_lock_wanted(struct quipu *q)
{
	return q->host->ops->lock_wanted && q->host->ops->lock_wanted(q->host);
}

void holder_release_if_due(struct quipu *q)
{
	struct core *c = q->core;
	struct op_counts counts;

	if (!c->locked || db_in_transaction(q->db))
		return;
	counts = ops_count(q);
	if (needs_device(q, &counts) &&
	    (!is_lock_wanted(q) || counts.holding || c->disconnect ||
	     ((counts.resumable || awaits_key_response(q)) && core_now(q) < slice_end_us(q))))
		return;
	holder_release(q);
	core_wake(q); /* to report the state */
}

bool quipu_release(struct quipu *q)
{
	if (q->core->running || q->core->batch || ops_count(q).holding)
		return false;
	core_commit(q, false, NULL);
	holder_release(q);
	core_wake(q);
	return true;
}

void holder_on_storage_error(struct quipu *q, const struct quipu_error *error)
{
	struct core *c = q->core;
	uint64_t now = core_now(q), delay_ms;

	if (now - c->storage_failed_us > 3 * STORAGE_RETRY_MAX_MS * US_PER_MS)
		c->storage_failures = 0;
	c->storage_failed_us = now;
	/* The messenger and the engine are ahead of the database, so they must be reloaded. */
	db_rollback(q->db);
	ops_fail_uncommitted(q, error);
	holder_release(q);
	db_scrub(q->db); /* truncating the write-ahead log may free some space */
	db_rollback(q->db);
	core_invalidate(q);
	db_rollback(q->db);
	c->offline = *error;
	if (c->storage_failures == 0 && c->running)
		core_warn(q, error->code, error->name, "%s", error->message);
	delay_ms = backoff_delay(STORAGE_RETRY_MIN_MS, STORAGE_RETRY_MAX_MS, c->storage_failures++);
	c->lock_retry_us = now + delay_ms * US_PER_MS;
}

void holder_poll(struct quipu *q)
{
	struct core *c = q->core;
	struct op_counts counts = ops_count(q);

	if (!c->locked) {
		if (!needs_device(q, &counts) || core_now(q) < c->lock_retry_us)
			return;
		/* A suspended operation takes the device back when the other's time is up. */
		if (take_lock(q, counts.resumable && core_now(q) >= slice_end_us(q), NULL))
			return;
	}
	if (is_stopped(q) || holder_start_engine(q, NULL) || !q->engine)
		return;
	if (messenger_poll(q->messenger))
		core_wake(q);
	CALL_MODULES(q, poll);
	if (q->engine)
		start_key_requests(q);
}

uint64_t holder_deadline_us(struct quipu *q)
{
	struct op_counts counts = ops_count(q);
	uint64_t now = core_now(q), deadline = UINT64_MAX;
	struct core *c = q->core;

	if (!c->locked && needs_device(q, &counts))
		return max_u64(now + STANDBY_POLL_MS * US_PER_MS, c->lock_retry_us);
	if (!c->locked)
		return c->on_event ? now + IDLE_POLL_MS * US_PER_MS : UINT64_MAX;
	if (q->messenger && may_use_network(q))
		deadline = max_u64(messenger_deadline_us(q->messenger), now + US_PER_MS);
	if (now < slice_end_us(q) && (counts.resumable || awaits_key_response(q)))
		deadline = min_u64(deadline, slice_end_us(q));
	return deadline;
}
