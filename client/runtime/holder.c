/* The holder is the one process that runs a device's session manager and engine.
 *
 * A process takes the device lock when it needs keys or a connection, and loads both objects from
 * the database. It frees them and releases the lock when it no longer needs them, when another
 * process asks for it, or after a storage error. To the server and to the next holder, that looks
 * like a crash after the last commit, which the protocol already tolerates. */
#include "base/backoff.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#define STANDBY_POLL_MS 50 /* interval at which a waiting process checks the lock and database */
#define IDLE_POLL_MS 500   /* the same for a process that only listens for events */
/* How long a holder with interruptible work keeps the device from a process that asks for it. */
#define TIME_SLICE_MS 3000
#define STORAGE_RETRY_MIN_MS 500
#define STORAGE_RETRY_MAX_MS 10000

struct holder {
	uint64_t lock_changed_us; /* when the lock was last taken or released */
	unsigned storage_failures;
	uint64_t storage_failed_us;
	uint64_t external; /* db_external_version() as last seen */
};

void holder_open(struct quipu *q)
{
	q->runtime->holder = runtime_alloc(q, sizeof *q->runtime->holder);
	q->runtime->holder->external = db_external_version(q->db);
}

static bool awaits_key_response(const struct quipu *q)
{
	return q->sessions && sessions_awaits_response(q->sessions);
}

/* ---- Starting and stopping the engine ---------------------------------------------------- */

static int open_engine(struct quipu *q, struct err *e)
{
	const struct sessions_config sessions_config = dispatch_sessions_config(q);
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
					  .event = dispatch_delivery_event,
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
	struct runtime *rt = q->runtime;
	struct err e;

	if (q->engine || !q->account)
		return QUIPU_OK;
	if (open_engine(q, &e) == 0) {
		rt->depth++;
		connection_on_engine_started(q);
		CALL_MODULES(q, started);
		ops_resume(q);
		rt->depth--;
		return QUIPU_OK;
	}
	if (db_error(q->db))
		return runtime_commit(q, false, error);
	if (!stop_cause(q)) {
		runtime_warn(q, QUIPU_ERR_STORAGE, "store", "%s", e.msg);
		credentials_stop(q, "corrupt");
	}
	return runtime_check_needs(q, RUNTIME_ACTIVE, error);
}

void holder_stop_engine(struct quipu *q)
{
	struct runtime *rt = q->runtime;

	if (!q->engine)
		return;
	rt->depth++;
	ops_suspend(q);
	CALL_MODULES(q, stopping);
	rt->depth--;
	key_requests_cancel(q);
	connection_detach(q);
	delivery_free(q->engine);
	sessions_free(q->sessions);
	q->engine = NULL;
	q->sessions = NULL;
	key_views_invalidate(q);
}

/* ---- The device lock --------------------------------------------------------------------- */

static int take_lock(struct quipu *q, bool wait, struct quipu_error *error)
{
	struct runtime *rt = q->runtime;
	struct err e;

	/* The holder cannot hand over while this process keeps the database locked. */
	if (db_in_transaction(q->db) || db_error(q->db)) {
		int rv = runtime_commit(q, false, error);

		if (rv)
			return rv;
	}
	if (q->host->ops->lock && q->host->ops->lock(q->host, wait, &e))
		return runtime_fail_err(error, &e);
	rt->locked = true;
	rt->holder->lock_changed_us = runtime_now(q);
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
	struct runtime *rt = q->runtime;

	if (!rt->locked)
		return;
	holder_stop_engine(q);
	if (q->host->ops->unlock)
		q->host->ops->unlock(q->host);
	rt->locked = false;
	rt->holder->lock_changed_us = runtime_now(q);
}

static bool needs_device(const struct quipu *q, const struct op_counts *counts)
{
	return (q->runtime->want_connection && q->account && !stop_cause(q)) || counts->holding ||
	       counts->resumable || connection_is_closing(q);
}

static uint64_t slice_end_us(const struct quipu *q)
{
	return q->runtime->holder->lock_changed_us + TIME_SLICE_MS * US_PER_MS;
}

static bool is_lock_wanted(struct quipu *q)
{
	return q->host->ops->lock_wanted && q->host->ops->lock_wanted(q->host);
}

void holder_release_if_due(struct quipu *q)
{
	struct runtime *rt = q->runtime;
	struct op_counts counts;

	if (!rt->locked || db_in_transaction(q->db))
		return;
	counts = ops_count(q);
	if (needs_device(q, &counts) &&
	    (!is_lock_wanted(q) || counts.holding || connection_is_closing(q) ||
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

void holder_poll(struct quipu *q)
{
	struct runtime *rt = q->runtime;
	struct op_counts counts = ops_count(q);

	if (!rt->locked) {
		if (!needs_device(q, &counts) || runtime_now(q) < rt->lock_retry_us)
			return;
		/* A suspended operation takes the device back when the other's time is up. */
		if (take_lock(q, counts.resumable && runtime_now(q) >= slice_end_us(q), NULL))
			return;
	}
	if (stop_cause(q) || holder_start_engine(q, NULL) || !q->engine)
		return;
	if (sessions_poll(q->sessions))
		runtime_wake(q);
	CALL_MODULES(q, poll);
	if (q->engine)
		key_requests_start(q);
}

uint64_t holder_deadline_us(struct quipu *q)
{
	struct op_counts counts = ops_count(q);
	uint64_t now = runtime_now(q), deadline = UINT64_MAX;
	struct runtime *rt = q->runtime;

	if (!rt->locked && needs_device(q, &counts))
		return max_u64(now + STANDBY_POLL_MS * US_PER_MS, rt->lock_retry_us);
	if (!rt->locked)
		return runtime_has_listener(q) ? now + IDLE_POLL_MS * US_PER_MS : UINT64_MAX;
	if (q->sessions && key_requests_allowed(q))
		deadline = max_u64(sessions_deadline_us(q->sessions), now + US_PER_MS);
	if (now < slice_end_us(q) && (counts.resumable || awaits_key_response(q)))
		deadline = min_u64(deadline, slice_end_us(q));
	return deadline;
}

/* ---- Commits and cached data -------------------------------------------------------------- */

void runtime_invalidate(struct quipu *q)
{
	key_views_invalidate(q);
	security_invalidate(q);
	steady_time_load(q);
	credentials_load(q);
	CALL_MODULES(q, invalidate);
}

void runtime_notice_external(struct quipu *q)
{
	uint64_t version = db_external_version(q->db);

	if (version == q->runtime->holder->external)
		return;
	q->runtime->holder->external = version;
	runtime_invalidate(q);
}

static void on_storage_error(struct quipu *q, const struct quipu_error *error)
{
	struct runtime *rt = q->runtime;
	uint64_t now = runtime_now(q), delay_ms;

	if (now - rt->holder->storage_failed_us > 3 * STORAGE_RETRY_MAX_MS * US_PER_MS)
		rt->holder->storage_failures = 0;
	rt->holder->storage_failed_us = now;
	/* The session manager and the engine are ahead of the database, so they must be
	 * reloaded. */
	db_rollback(q->db);
	ops_fail_uncommitted(q, error);
	holder_release(q);
	db_scrub(q->db); /* truncating the write-ahead log may free some space */
	db_rollback(q->db);
	runtime_invalidate(q);
	db_rollback(q->db);
	connection_set_outage(q, error, false);
	if (rt->holder->storage_failures == 0 && rt->running)
		runtime_warn(q, error->code, error->name, "%s", error->message);
	delay_ms = backoff_delay(STORAGE_RETRY_MIN_MS, STORAGE_RETRY_MAX_MS,
				 rt->holder->storage_failures++);
	rt->lock_retry_us = now + delay_ms * US_PER_MS;
}

static bool try_commit(struct quipu *q, bool durable, struct err *e)
{
	struct runtime *rt = q->runtime;
	bool wrote = db_in_transaction(q->db);

	if (db_commit(q->db, durable || rt->sync_due, e))
		return false;
	rt->sync_due = false;
	ops_committed(q);
	if (wrote && !rt->locked && q->host->ops->notify_holder)
		q->host->ops->notify_holder(q->host);
	return true;
}

void runtime_flush_now(struct quipu *q)
{
	db_include_external(q->db);
	try_commit(q, true, NULL);
}

int runtime_commit(struct quipu *q, bool durable, struct quipu_error *error)
{
	struct runtime *rt = q->runtime;
	struct quipu_error failure;
	struct err e;

	if (try_commit(q, durable, &e))
		return QUIPU_OK;
	rt->sync_due = false;
	runtime_fail_err(&failure, &e);
	on_storage_error(q, &failure);
	if (error)
		*error = failure;
	return failure.code;
}
