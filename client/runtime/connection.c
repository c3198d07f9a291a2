/* The connection as the application sees it: its state, the causes for which a device stops,
 * quipu_sync() and quipu_logout(). */
#include "client/runtime/runtime_impl.h"

#include <stdio.h>
#include <string.h>

#define DISCONNECT_MS 2000

/* ---- State ------------------------------------------------------------------------------- */

const char *quipu_state_name(enum quipu_state state)
{
	static const char *const names[] = { "no-account", "offline", "connecting", "syncing",
					     "online",	   "standby", "stopped" };

	return (unsigned)state < sizeof names / sizeof names[0] ? names[state] : "?";
}

static enum quipu_state current_state(const struct quipu *q)
{
	const struct runtime *c = q->runtime;

	if (!q->account)
		return QUIPU_STATE_NO_ACCOUNT;
	if (c->stop.code)
		return QUIPU_STATE_STOPPED;
	if (!c->want_connection || runtime_now(q) < c->lock_retry_us)
		return QUIPU_STATE_OFFLINE;
	if (!q->engine)
		return QUIPU_STATE_STANDBY;
	switch (delivery_state(q->engine)) {
	case DELIVERY_CATCHUP:
		return QUIPU_STATE_SYNCING;
	case DELIVERY_LIVE:
		return QUIPU_STATE_ONLINE;
	case DELIVERY_IDLE:
	case DELIVERY_STOPPED:
		return c->offline.code ? QUIPU_STATE_OFFLINE : QUIPU_STATE_CONNECTING;
	default:
		return QUIPU_STATE_CONNECTING;
	}
}

enum quipu_state quipu_state(struct quipu *q, struct quipu_error *reason)
{
	enum quipu_state state = current_state(q);

	if (reason && state == QUIPU_STATE_STOPPED)
		*reason = q->runtime->stop;
	else if (reason && state == QUIPU_STATE_OFFLINE && q->runtime->want_connection)
		*reason = q->runtime->offline;
	else if (reason)
		memset(reason, 0, sizeof *reason);
	return state;
}

void connection_report_state(struct quipu *q)
{
	struct quipu_error reason;
	struct quipu_event event = { .type = QUIPU_EVENT_STATE, .error = &reason };
	struct runtime *c = q->runtime;

	event.state = quipu_state(q, &reason);
	if (event.state == c->reported_state && !(c->report_outage && reason.code))
		return;
	c->reported_state = event.state;
	c->report_outage = false;
	runtime_deliver(q, &event);
}

bool runtime_caught_up(struct quipu *q)
{
	return q->engine && delivery_state(q->engine) == DELIVERY_LIVE &&
	       sessions_pending_count(q->sessions) == 0;
}

bool runtime_is_polling(const struct quipu *q)
{
	return q->engine && !q->runtime->stop.code;
}

bool runtime_wants_connection(const struct quipu *q)
{
	return q->runtime->want_connection && !q->runtime->stop.code;
}

/* ---- Stopping ---------------------------------------------------------------------------- */

bool connection_stop_is_permanent(const char *name)
{
	return strcmp(name, "rollback") == 0;
}

/* These causes last until quipu_connect() retries, even across restarts. They are not permanent,
 * because a server that has lost its data reports them for every device until it is restored. */
static bool is_removal(const char *name)
{
	return strcmp(name, "device-removed") == 0 || strcmp(name, "device-unknown") == 0;
}

static void enter_stopped(struct quipu *q, const char *name)
{
	runtime_fail(&q->runtime->stop, QUIPU_ERR_STOPPED, name, "%s", quipu_explain(name));
	ops_fail(q, RUNTIME_ACTIVE | RUNTIME_CONNECT, &q->runtime->stop);
	runtime_wake(q);
}

void connection_stop(struct quipu *q, const char *name)
{
	if (connection_stop_is_permanent(q->runtime->stop.name))
		return;
	/* Keep the more precise cause when a retry fails because the access token has expired. */
	if (is_removal(name) && strcmp(q->runtime->credentials.stop, "device-removed") == 0)
		name = "device-removed";
	credentials_set_stop(q, name);
	enter_stopped(q, name);
}

void connection_on_credentials_loaded(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (!c->stop.code && (connection_stop_is_permanent(c->credentials.stop) ||
			      (!c->want_connection && is_removal(c->credentials.stop))))
		enter_stopped(q, c->credentials.stop);
}

static void on_engine_stopped(struct quipu *q, const char *reason)
{
	if (strcmp(reason, "closed") == 0 || strcmp(reason, "store") == 0)
		return; /* the next commit reports a storage error */
	if (strcmp(reason, "token") == 0)
		runtime_token_rejected(q, runtime_token(q));
	else
		connection_stop(q, reason);
}

uint64_t runtime_server_time_ms(struct quipu *q)
{
	uint64_t server_ms = q->engine ? delivery_server_time_ms(q->engine) : 0;

	return server_ms ? server_ms : clock_wall_ms(q->clock);
}

/* ---- Driving the engine ------------------------------------------------------------------ */

static void discard_connections(struct quipu *q, bool unresponsive)
{
	if (q->host->ops->discard_connections)
		q->host->ops->discard_connections(q->host, unresponsive);
}

void connection_on_delivery(struct quipu *q, const struct delivery_event *ev)
{
	struct runtime *c = q->runtime;
	const char *cause;

	presence_on_delivery(q, ev);
	if (ev->type != DELIVERY_EV_STATE)
		return;
	if (ev->state == DELIVERY_STOPPED) {
		on_engine_stopped(q, ev->reason ? ev->reason : "");
	} else if (ev->state == DELIVERY_IDLE && ev->reason && c->attached) {
		cause = q->host->ops->connection_error ? q->host->ops->connection_error(q->host) :
							 "";
		runtime_fail(&c->offline, QUIPU_ERR_NETWORK, "network", "%s",
			     *cause ? cause : ev->reason);
		c->report_outage = true;
		if (delivery_connection_is_dead(q->engine))
			discard_connections(q, true);
	} else if (ev->state == DELIVERY_CATCHUP) {
		memset(&c->offline, 0, sizeof c->offline);
		c->key_error_reported = false;
		credentials_token_accepted(q);
		sessions_on_connected(q->sessions);
		credentials_set_stop(q, "");
	} else if (ev->state == DELIVERY_LIVE) {
		sessions_caught_up(q->sessions);
	}
}

void connection_on_engine_started(struct quipu *q)
{
	struct runtime *c = q->runtime;

	memset(&c->offline, 0, sizeof c->offline);
	if (c->n_watch)
		delivery_watch(q->engine, c->watch, c->n_watch);
	delivery_set_foreground(q->engine, c->foreground);
}

void connection_detach(struct quipu *q)
{
	if (!q->runtime->attached)
		return;
	q->runtime->attached = false;
	q->host->ops->detach(q->host);
}

void connection_poll(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (!q->engine)
		return;
	if (runtime_wants_connection(q) && !c->disconnect && !credentials_renewing(q) &&
	    !c->token_rejected) {
		if (delivery_state(q->engine) == DELIVERY_STOPPED)
			delivery_resume(q->engine);
		if (!c->attached) {
			c->attached = true;
			q->host->ops->attach(q->host, q->engine);
		}
	}
	if (c->stop.code)
		delivery_close(q->engine);
	if (!c->attached)
		return;
	presence_poll(q);
	q->host->ops->pump(q->host);
}

void quipu_connect(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (!connection_stop_is_permanent(c->stop.name))
		memset(&c->stop, 0, sizeof c->stop);
	if (c->disconnect)
		runtime_op_succeed(c->disconnect);
	c->disconnect = NULL;
	c->want_connection = true;
	c->lock_retry_us = c->renew_retry_us = 0;
	if (q->engine && delivery_state(q->engine) == DELIVERY_IDLE)
		delivery_resume(q->engine);
	runtime_wake(q);
}

void quipu_check_connection(struct quipu *q)
{
	discard_connections(q, false);
	if (!runtime_wants_connection(q))
		return;
	if (q->engine)
		delivery_check_connection(q->engine);
	quipu_connect(q);
}

void runtime_on_late_response(struct quipu *q)
{
	discard_connections(q, true);
	if (q->engine)
		delivery_check_connection(q->engine);
}

/* ---- Operations -------------------------------------------------------------------------- */

struct disconnect {
	struct runtime_op op;
	uint64_t deadline_us;
};

static void poll_disconnect(struct runtime_op *op)
{
	struct quipu *q = op->q;

	if (q->runtime->attached && delivery_has_connection(q->engine) &&
	    runtime_now(q) < ((struct disconnect *)op)->deadline_us)
		return;
	runtime_op_succeed(op);
}

static void release_disconnect(struct runtime_op *op)
{
	if (op->q->runtime->disconnect == op)
		op->q->runtime->disconnect = NULL;
}

int quipu_disconnect(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct disconnect),
						     .poll = poll_disconnect,
						     .release = release_disconnect };
	struct disconnect *d = runtime_op_start(q, &type, user);
	struct quipu_error error;

	if (!d)
		return user->error.code;
	runtime_fail(&error, QUIPU_ERR_NETWORK, "disconnected", "the application has disconnected");
	ops_fail(q, RUNTIME_CONNECT, &error);
	d->deadline_us = runtime_now(q) + DISCONNECT_MS * US_PER_MS;
	q->runtime->want_connection = false;
	q->runtime->disconnect = &d->op;
	if (q->engine)
		delivery_close(q->engine);
	return QUIPU_OK;
}

uint64_t connection_deadline_us(struct quipu *q)
{
	const struct disconnect *d = (const struct disconnect *)q->runtime->disconnect;

	return d ? d->deadline_us : UINT64_MAX;
}

static void poll_sync(struct runtime_op *op)
{
	struct quipu *q = op->q;
	const struct runtime_module **m;

	if (!runtime_caught_up(q) || delivery_outbox_unblocked(q->engine) ||
	    sessions_awaits_response(q->sessions))
		return;
	for (m = q->runtime->modules; *m; m++)
		if ((*m)->busy && (*m)->busy(q))
			return;
	runtime_op_succeed(op);
}

/* All progress is in the database, so there is nothing to restore. */
static void resume_sync(struct runtime_op *op)
{
	(void)op;
}

int quipu_sync(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_CONNECT,
						     .resume = resume_sync,
						     .poll = poll_sync };

	return runtime_op_start(q, &type, user) ? QUIPU_OK : user->error.code;
}

/* The server also closes the connection, which can stop the device before the response arrives. */
static void poll_logout(struct runtime_op *op)
{
	const struct quipu_error *stop = &op->q->runtime->stop;

	if (!stop->code)
		return;
	if (is_removal(stop->name))
		runtime_op_succeed(op);
	else
		runtime_op_fail(op, stop->code, stop->name, "cannot log out: %s", stop->message);
}

static void on_logout_response(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok) {
		runtime_op_succeed(op);
		connection_stop(op->q, "device-removed");
	} else {
		runtime_op_fail_response(op, r, "cannot log out");
	}
}

int quipu_logout(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACCOUNT | RUNTIME_DEVICE,
						     .poll = poll_logout };
	struct runtime_op *op = runtime_op_start(q, &type, user);
	char path[32];
	const struct runtime_request request = { .method = "DELETE", .path = path, .sign = true };

	if (!op)
		return user->error.code;
	snprintf(path, sizeof path, "/v1/devices/%u", q->device);
	if (q->runtime->stop.code)
		poll_logout(op);
	else
		runtime_op_request(op, &request, on_logout_response);
	return QUIPU_OK;
}
