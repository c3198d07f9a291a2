/* libquipu's connection to the gateway as the application sees it: its state, and when the host
 * connects the delivery engine. */
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#include <string.h>

#define DISCONNECT_MS 2000

struct connection {
	bool attached; /* the host drives the engine */
	struct runtime_op *disconnect;
	struct quipu_error offline; /* cause of the current outage */
	enum quipu_state reported_state;
	bool report_outage, key_error_reported;
};

/* ---- State ------------------------------------------------------------------------------- */

static enum quipu_state current_state(const struct quipu *q)
{
	const struct connection *c = q->runtime->connection;

	if (!q->account)
		return QUIPU_STATE_NO_ACCOUNT;
	if (stop_cause(q))
		return QUIPU_STATE_STOPPED;
	if (!q->runtime->want_connection || runtime_now(q) < q->runtime->lock_retry_us)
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
		*reason = *stop_cause(q);
	else if (reason && state == QUIPU_STATE_OFFLINE && q->runtime->want_connection)
		*reason = q->runtime->connection->offline;
	else if (reason)
		memset(reason, 0, sizeof *reason);
	return state;
}

void connection_open(struct quipu *q)
{
	q->runtime->connection = runtime_alloc(q, sizeof *q->runtime->connection);
}

void connection_skip_report(struct quipu *q)
{
	q->runtime->connection->reported_state = current_state(q);
}

void connection_set_outage(struct quipu *q, const struct quipu_error *cause, bool report)
{
	q->runtime->connection->offline = *cause;
	q->runtime->connection->report_outage |= report;
}

bool connection_take_key_warning(struct quipu *q)
{
	struct connection *c = q->runtime->connection;

	if (c->offline.code || c->key_error_reported)
		return false;
	c->key_error_reported = true;
	return true;
}

void connection_report_state(struct quipu *q)
{
	struct quipu_error reason;
	struct quipu_event event = { .type = QUIPU_EVENT_STATE, .error = &reason };
	struct connection *c = q->runtime->connection;

	event.state = quipu_state(q, &reason);
	if (event.state == c->reported_state && !(c->report_outage && reason.code))
		return;
	c->reported_state = event.state;
	c->report_outage = false;
	runtime_deliver(q, &event);
}

bool runtime_is_connected(const struct quipu *q)
{
	return q->engine && (delivery_state(q->engine) == DELIVERY_CATCHUP ||
			     delivery_state(q->engine) == DELIVERY_LIVE);
}

bool runtime_caught_up(struct quipu *q)
{
	return q->engine && delivery_state(q->engine) == DELIVERY_LIVE &&
	       sessions_pending_count(q->sessions) == 0;
}

bool runtime_is_polling(const struct quipu *q)
{
	return q->engine && !stop_cause(q);
}

bool runtime_wants_connection(const struct quipu *q)
{
	return q->runtime->want_connection && !stop_cause(q);
}

static void on_engine_stopped(struct quipu *q, const char *reason)
{
	if (strcmp(reason, "closed") == 0 || strcmp(reason, "store") == 0)
		return; /* the next commit reports a storage error */
	if (strcmp(reason, "token") == 0)
		runtime_token_rejected(q, runtime_token(q));
	else
		credentials_stop(q, reason);
}

uint64_t runtime_server_time_ms(struct quipu *q)
{
	uint64_t server_ms = q->engine ? delivery_server_time_ms(q->engine) : 0;

	return server_ms ? server_ms : clock_wall_ms(q->clock);
}

uint64_t runtime_earliest_time_ms(struct quipu *q)
{
	return min_u64(runtime_server_time_ms(q), clock_wall_ms(q->clock));
}

/* ---- Driving the engine ------------------------------------------------------------------ */

static void discard_connections(struct quipu *q, bool unresponsive)
{
	if (q->host->ops->discard_connections)
		q->host->ops->discard_connections(q->host, unresponsive);
}

void connection_on_delivery(struct quipu *q, const struct delivery_event *ev)
{
	struct connection *c = q->runtime->connection;
	const char *cause;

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
		if (strcmp(ev->reason, "device-lost") == 0) {
			runtime_fail(
				&c->offline, QUIPU_ERR_NETWORK, "network",
				"the server was restored from a backup that lacks this device, "
				"and waits for the account's primary device");
			c->report_outage = !credentials_replay(q);
			runtime_stop_if_removed(q, 0, ev->reason);
		}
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
	struct connection *c = q->runtime->connection;

	memset(&c->offline, 0, sizeof c->offline);
}

void connection_detach(struct quipu *q)
{
	if (!q->runtime->connection->attached)
		return;
	q->runtime->connection->attached = false;
	q->host->ops->detach(q->host);
}

void connection_poll(struct quipu *q)
{
	struct connection *c = q->runtime->connection;

	if (!q->engine)
		return;
	if (runtime_wants_connection(q) && !c->disconnect && !credentials_renewing(q) &&
	    !credentials_token_error(q)) {
		if (delivery_state(q->engine) == DELIVERY_STOPPED)
			delivery_resume(q->engine);
		if (!c->attached) {
			c->attached = true;
			q->host->ops->attach(q->host, q->engine);
		}
	}
	if (stop_cause(q))
		delivery_close(q->engine);
	if (c->attached)
		q->host->ops->pump(q->host);
}

void quipu_connect(struct quipu *q)
{
	struct connection *c = q->runtime->connection;

	credentials_retry(q);
	if (c->disconnect)
		runtime_op_succeed(c->disconnect);
	c->disconnect = NULL;
	q->runtime->want_connection = true;
	credentials_contest_removal(q);
	q->runtime->lock_retry_us = 0;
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

/* ---- Disconnecting ----------------------------------------------------------------------- */

struct disconnect {
	struct runtime_op op;
	uint64_t deadline_us;
};

static void poll_disconnect(struct runtime_op *op)
{
	struct quipu *q = op->q;

	if (q->runtime->connection->attached && delivery_has_connection(q->engine) &&
	    runtime_now(q) < ((struct disconnect *)op)->deadline_us)
		return;
	runtime_op_succeed(op);
}

static void release_disconnect(struct runtime_op *op)
{
	if (op->q->runtime->connection->disconnect == op)
		op->q->runtime->connection->disconnect = NULL;
}

int quipu_disconnect(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct disconnect),
						     .poll = poll_disconnect,
						     .release = release_disconnect };
	struct disconnect *d = ops_add(q, &type, user);
	struct quipu_error error;

	runtime_fail(&error, QUIPU_ERR_NETWORK, "disconnected", "the application has disconnected");
	ops_fail(q, RUNTIME_CONNECT, &error);
	d->deadline_us = runtime_now(q) + DISCONNECT_MS * US_PER_MS;
	q->runtime->want_connection = false;
	q->runtime->connection->disconnect = &d->op;
	if (q->engine)
		delivery_close(q->engine);
	runtime_wake(q);
	return QUIPU_OK;
}

uint64_t connection_deadline_us(struct quipu *q)
{
	const struct disconnect *d = (const struct disconnect *)q->runtime->connection->disconnect;

	return d ? d->deadline_us : UINT64_MAX;
}

bool connection_is_closing(const struct quipu *q)
{
	return q->runtime->connection->disconnect && q->runtime->connection->attached;
}
