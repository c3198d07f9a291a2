/* The connection as the application sees it: its state, the causes for which a device stops,
 * quipu_sync(), and presence. */
#include "client/core/core_impl.h"

#include <string.h>

#define DISCONNECT_MS 2000
/* After a handover, the previous holder's last connection attempt can reach the server late and
 * displace this one. Within this time, that is not taken for a copy of the device. */
#define HANDOVER_RACE_MS 1000
#define TYPING_TTL_S 8
#define TYPING_INTERVAL_MS 5000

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
	return strcmp(name, "rollback") == 0 || strcmp(name, "device-removed") == 0;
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
	credentials_set_stop(q, name);
	enter_stopped(q, name);
}

void connection_on_credentials_loaded(struct quipu *q)
{
	struct core *c = q->core;

	/* An unknown device is almost certainly a removed one, so only quipu_connect() retries. */
	if (!c->stop.code &&
	    (connection_stop_is_permanent(c->credentials.stop) ||
	     (!c->want_connection && strcmp(c->credentials.stop, "device-unknown") == 0)))
		enter_stopped(q, c->credentials.stop);
}

static void on_engine_stopped(struct quipu *q, const char *reason)
{
	struct core *c = q->core;

	if (strcmp(reason, "closed") == 0 || strcmp(reason, "store") == 0)
		return; /* the next commit reports a storage error */
	if (strcmp(reason, "token") == 0)
		core_token_rejected(q, core_token(q));
	else if (strcmp(reason, "elsewhere") == 0 && !c->reconnected &&
		 core_now(q) < c->lock_changed_us + HANDOVER_RACE_MS * US_PER_MS)
		c->reconnected = true; /* connection_poll() resumes the engine */
	else
		connection_stop(q, reason);
}

/* ---- Driving the engine ------------------------------------------------------------------ */

static void on_ephemeral(struct quipu *q, const struct client_ephemeral *signal)
{
	struct quipu_event event = { .type = QUIPU_EVENT_PRESENCE,
				     .id = signal->account,
				     .online = signal->online,
				     .time_ms = signal->last_seen_ms };

	if (strcmp(signal->kind, "typing") == 0 && !signal->group) {
		event.type = QUIPU_EVENT_TYPING;
		event.time_ms = clock_wall_ms(q->clock) + signal->ttl_s * 1000ull;
	} else if (*signal->kind) {
		return;
	}
	core_emit(q, &event);
}

void connection_on_engine(struct quipu *q, const struct client_event *ev)
{
	struct core *c = q->core;
	const char *cause;

	if (ev->type == CLIENT_EV_EPHEMERAL)
		on_ephemeral(q, ev->ephemeral);
	/* A message ends the typing indicator, so the next keystroke must renew it. */
	if (ev->type == CLIENT_EV_SETTLED && ev->settled->to == c->typing_to)
		c->typing_to = 0;
	if (ev->type != CLIENT_EV_STATE)
		return;
	if (ev->state == CLIENT_STOPPED) {
		on_engine_stopped(q, ev->reason ? ev->reason : "");
	} else if (ev->state == CLIENT_IDLE && ev->reason && c->attached) {
		cause = q->host->ops->connection_error(q->host);
		core_fail(&c->offline, QUIPU_ERR_NETWORK, "network", "%s",
			  *cause ? cause : ev->reason);
		c->report_outage = true;
	} else if (ev->state == CLIENT_CATCHUP) {
		memset(&c->offline, 0, sizeof c->offline);
		c->key_error_reported = false;
		credentials_token_accepted(q);
		credentials_set_stop(q, "");
	} else if (ev->state == CLIENT_LIVE) {
		messenger_caught_up(q->messenger);
	}
}

void connection_on_engine_started(struct quipu *q)
{
	struct core *c = q->core;

	c->reconnected = false;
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

static void send_typing_signal(struct quipu *q)
{
	struct core *c = q->core;

	if (!c->typing_due || client_state(q->engine) != CLIENT_LIVE || !account_shares_presence(q))
		return;
	if (core_now(q) < c->typing_us + TYPING_INTERVAL_MS * US_PER_MS)
		client_signal(q->engine, c->typing_due, "typing", TYPING_TTL_S);
	c->typing_due = 0;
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
	send_typing_signal(q);
	q->host->ops->pump(q->host);
	if (client_rate_limited(q->engine) && !c->rate_limit_reported)
		core_warn(
			q, QUIPU_ERR_SERVER, "rate-limited",
			"the server's rate limit delays the remaining messages; they stay queued");
	c->rate_limit_reported = client_rate_limited(q->engine);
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

	if (!core_caught_up(q) || client_outbox_len(q->engine) || q->core->key_request)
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

/* ---- Presence ---------------------------------------------------------------------------- */

void quipu_watch_presence(struct quipu *q, const uint64_t *accounts, size_t n)
{
	struct core *c = q->core;
	size_t i;

	c->n_watch = 0;
	for (i = 0; i < n && c->n_watch < CLIENT_WATCH_MAX; i++)
		if (accounts[i] && !is_group_id(accounts[i]))
			c->watch[c->n_watch++] = accounts[i];
	if (q->engine)
		client_watch(q->engine, c->watch, c->n_watch);
	core_wake(q);
}

void quipu_set_foreground(struct quipu *q, bool foreground)
{
	q->core->foreground = foreground;
	if (q->engine)
		client_set_foreground(q->engine, foreground);
	core_wake(q);
}

void quipu_typing(struct quipu *q, uint64_t account)
{
	struct quipu_conversation *conversation;
	struct core *c = q->core;
	bool request;

	if (!account || is_group_id(account) || !q->engine ||
	    (account == c->typing_to &&
	     core_now(q) < c->typing_us + TYPING_INTERVAL_MS * US_PER_MS))
		return;
	if (quipu_get_conversation(q, account, &conversation, NULL))
		conversation = NULL;
	request = conversation && conversation->request;
	quipu_free(conversation);
	/* The sender of a pending message request must not learn that it was seen. */
	if (request)
		return;
	c->typing_to = c->typing_due = account;
	c->typing_us = core_now(q);
	core_wake(q);
}
