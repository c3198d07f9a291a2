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
	const struct core *c = q->core;

	if (!q->account)
		return QUIPU_STATE_NO_ACCOUNT;
	if (c->stop.code)
		return QUIPU_STATE_STOPPED;
	if (!c->want_connection || core_now(q) < c->lock_retry_us)
		return QUIPU_STATE_OFFLINE;
	if (!q->engine)
		return QUIPU_STATE_STANDBY;
	switch (client_state(q->engine)) {
	case CLIENT_CATCHUP:
		return QUIPU_STATE_SYNCING;
	case CLIENT_LIVE:
		return QUIPU_STATE_ONLINE;
	case CLIENT_IDLE:
	case CLIENT_STOPPED:
		return c->offline.code ? QUIPU_STATE_OFFLINE : QUIPU_STATE_CONNECTING;
	default:
		return QUIPU_STATE_CONNECTING;
	}
}

enum quipu_state quipu_state(struct quipu *q, struct quipu_error *reason)
{
	enum quipu_state state = current_state(q);

	if (reason && state == QUIPU_STATE_STOPPED)
		*reason = q->core->stop;
	else if (reason && state == QUIPU_STATE_OFFLINE && q->core->want_connection)
		*reason = q->core->offline;
	else if (reason)
		memset(reason, 0, sizeof *reason);
	return state;
}

void connection_report_state(struct quipu *q)
{
	struct quipu_error reason;
	struct quipu_event event = { .type = QUIPU_EVENT_STATE, .error = &reason };
	struct core *c = q->core;

	event.state = quipu_state(q, &reason);
	if (event.state == c->reported_state && !(c->report_outage && reason.code))
		return;
	c->reported_state = event.state;
	c->report_outage = false;
	core_deliver(q, &event);
}

bool core_caught_up(struct quipu *q)
{
	return q->engine && client_state(q->engine) == CLIENT_LIVE &&
	       messenger_pending_count(q->messenger) == 0;
}

bool core_is_polling(const struct quipu *q)
{
	return q->engine && !q->core->stop.code;
}

bool core_wants_connection(const struct quipu *q)
{
	return q->core->want_connection && !q->core->stop.code;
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
	core_fail(&q->core->stop, QUIPU_ERR_STOPPED, name, "%s", quipu_explain(name));
	ops_fail(q, CORE_ACTIVE | CORE_CONNECT, &q->core->stop);
	core_wake(q);
}

void connection_stop(struct quipu *q, const char *name)
{
	if (connection_stop_is_permanent(q->core->stop.name))
		return;
	/* Keep the more precise cause when a retry fails because the access token has expired. */
	if (is_removal(name) && strcmp(q->core->credentials.stop, "device-removed") == 0)
		name = "device-removed";
	credentials_set_stop(q, name);
	enter_stopped(q, name);
}

void connection_on_credentials_loaded(struct quipu *q)
{
	struct core *c = q->core;

	if (!c->stop.code && (connection_stop_is_permanent(c->credentials.stop) ||
			      (!c->want_connection && is_removal(c->credentials.stop))))
		enter_stopped(q, c->credentials.stop);
}

static void on_engine_stopped(struct quipu *q, const char *reason)
{
	if (strcmp(reason, "closed") == 0 || strcmp(reason, "store") == 0)
		return; /* the next commit reports a storage error */
	if (strcmp(reason, "token") == 0)
		core_token_rejected(q, core_token(q));
	else
		connection_stop(q, reason);
}

uint64_t core_server_time_ms(struct quipu *q)
{
	uint64_t server_ms = q->engine ? client_server_time_ms(q->engine) : 0;

	return server_ms ? server_ms : clock_wall_ms(q->clock);
}

/* ---- Driving the engine ------------------------------------------------------------------ */

static void discard_connections(struct quipu *q, bool unresponsive)
{
	if (q->host->ops->discard_connections)
		q->host->ops->discard_connections(q->host, unresponsive);
}

void connection_on_engine(struct quipu *q, const struct client_event *ev)
{
	struct core *c = q->core;
	const char *cause;

	presence_on_engine(q, ev);
	if (ev->type != CLIENT_EV_STATE)
		return;
	if (ev->state == CLIENT_STOPPED) {
		on_engine_stopped(q, ev->reason ? ev->reason : "");
	} else if (ev->state == CLIENT_IDLE && ev->reason && c->attached) {
		cause = q->host->ops->connection_error ? q->host->ops->connection_error(q->host) :
							 "";
		core_fail(&c->offline, QUIPU_ERR_NETWORK, "network", "%s",
			  *cause ? cause : ev->reason);
		c->report_outage = true;
		if (client_connection_is_dead(q->engine))
			discard_connections(q, true);
	} else if (ev->state == CLIENT_CATCHUP) {
		memset(&c->offline, 0, sizeof c->offline);
		c->key_error_reported = false;
		credentials_token_accepted(q);
		messenger_on_connected(q->messenger);
		credentials_set_stop(q, "");
	} else if (ev->state == CLIENT_LIVE) {
		messenger_caught_up(q->messenger);
	}
}

void connection_on_engine_started(struct quipu *q)
{
	struct core *c = q->core;

	memset(&c->offline, 0, sizeof c->offline);
	if (c->n_watch)
		client_watch(q->engine, c->watch, c->n_watch);
	client_set_foreground(q->engine, c->foreground);
}

void connection_detach(struct quipu *q)
{
	if (!q->core->attached)
		return;
	q->core->attached = false;
	q->host->ops->detach(q->host);
}

void connection_poll(struct quipu *q)
{
	struct core *c = q->core;

	if (!q->engine)
		return;
	if (core_wants_connection(q) && !c->disconnect && !credentials_renewing(q) &&
	    !c->token_rejected) {
		if (client_state(q->engine) == CLIENT_STOPPED)
			client_resume(q->engine);
		if (!c->attached) {
			c->attached = true;
			q->host->ops->attach(q->host, q->engine);
		}
	}
	if (c->stop.code)
		client_close(q->engine);
	if (!c->attached)
		return;
	presence_poll(q);
	q->host->ops->pump(q->host);
}

void quipu_connect(struct quipu *q)
{
	struct core *c = q->core;

	if (!connection_stop_is_permanent(c->stop.name))
		memset(&c->stop, 0, sizeof c->stop);
	if (c->disconnect)
		core_op_succeed(c->disconnect);
	c->disconnect = NULL;
	c->want_connection = true;
	c->lock_retry_us = c->renew_retry_us = 0;
	if (q->engine && client_state(q->engine) == CLIENT_IDLE)
		client_resume(q->engine);
	core_wake(q);
}

void quipu_check_connection(struct quipu *q)
{
	discard_connections(q, false);
	if (!core_wants_connection(q))
		return;
	if (q->engine)
		client_check_connection(q->engine);
	quipu_connect(q);
}

void core_on_late_response(struct quipu *q)
{
	discard_connections(q, true);
	if (q->engine)
		client_check_connection(q->engine);
}

/* ---- Operations -------------------------------------------------------------------------- */

struct disconnect {
	struct core_op op;
	uint64_t deadline_us;
};

static void poll_disconnect(struct core_op *op)
{
	struct quipu *q = op->q;

	if (q->core->attached && client_has_connection(q->engine) &&
	    core_now(q) < ((struct disconnect *)op)->deadline_us)
		return;
	core_op_succeed(op);
}

static void release_disconnect(struct core_op *op)
{
	if (op->q->core->disconnect == op)
		op->q->core->disconnect = NULL;
}

int quipu_disconnect(struct quipu *q, struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct disconnect),
						  .poll = poll_disconnect,
						  .release = release_disconnect };
	struct disconnect *d = core_op_start(q, &type, user);
	struct quipu_error error;

	if (!d)
		return user->error.code;
	core_fail(&error, QUIPU_ERR_NETWORK, "disconnected", "the application has disconnected");
	ops_fail(q, CORE_CONNECT, &error);
	d->deadline_us = core_now(q) + DISCONNECT_MS * US_PER_MS;
	q->core->want_connection = false;
	q->core->disconnect = &d->op;
	if (q->engine)
		client_close(q->engine);
	return QUIPU_OK;
}

uint64_t connection_deadline_us(struct quipu *q)
{
	const struct disconnect *d = (const struct disconnect *)q->core->disconnect;

	return d ? d->deadline_us : UINT64_MAX;
}

static void poll_sync(struct core_op *op)
{
	struct quipu *q = op->q;
	const struct core_module **m;

	if (!core_caught_up(q) || client_outbox_unblocked(q->engine) ||
	    messenger_awaits_response(q->messenger))
		return;
	for (m = q->core->modules; *m; m++)
		if ((*m)->busy && (*m)->busy(q))
			return;
	core_op_succeed(op);
}

/* All progress is in the database, so there is nothing to restore. */
static void resume_sync(struct core_op *op)
{
	(void)op;
}

int quipu_sync(struct quipu *q, struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct core_op),
						  .needs = CORE_CONNECT,
						  .resume = resume_sync,
						  .poll = poll_sync };

	return core_op_start(q, &type, user) ? QUIPU_OK : user->error.code;
}

/* The server also closes the connection, which can stop the device before the response arrives. */
static void poll_logout(struct core_op *op)
{
	const struct quipu_error *stop = &op->q->core->stop;

	if (!stop->code)
		return;
	if (is_removal(stop->name))
		core_op_succeed(op);
	else
		core_op_fail(op, stop->code, stop->name, "cannot log out: %s", stop->message);
}

static void on_logout_response(struct core_op *op, const struct core_response *r)
{
	if (r->ok) {
		core_op_succeed(op);
		connection_stop(op->q, "device-removed");
	} else {
		core_op_fail_response(op, r, "cannot log out");
	}
}

int quipu_logout(struct quipu *q, struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct core_op),
						  .needs = CORE_ACCOUNT | CORE_DEVICE,
						  .poll = poll_logout };
	struct core_op *op = core_op_start(q, &type, user);
	char path[32];
	const struct core_request request = { .method = "DELETE", .path = path, .sign = true };

	if (!op)
		return user->error.code;
	snprintf(path, sizeof path, "/v1/devices/%u", q->device);
	if (q->core->stop.code)
		poll_logout(op);
	else
		core_op_request(op, &request, on_logout_response);
	return QUIPU_OK;
}
