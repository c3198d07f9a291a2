/* The life cycle of a device: opening, local calls, event delivery and runtime_run(). */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"
#include "client/sessions/account_state.h"
#include "client/sessions/manager_impl.h"

#include <stdlib.h>
#include <string.h>

#define EVENTS_MAX 4096	    /* queued events; further ones are dropped */
#define SCRUB_DELAY_MS 2000 /* how long a deleted secret may stay in the write-ahead log */

/* Names and groups come before the timeline, which consults them. Calls come after it, so
 * that their signals follow the messages that they refer to. Attachments come before it, because
 * they delete files only when no transaction is open, and its event callbacks may open one. */
static const struct runtime_module *const builtin_modules[] = {
	&account_module,       &contacts_module,	 &profiles_module,
	&groups_module,	       &attachments_module,	 &timeline_module,
	&conversations_module, &history_transfer_module, &calls_module,
};
_Static_assert(sizeof builtin_modules / sizeof builtin_modules[0] <= RUNTIME_MODULES_MAX,
	       "each module needs a slot");

/* ---- Cached data ------------------------------------------------------------------------- */

void runtime_invalidate(struct quipu *q)
{
	q->runtime->account_state_loaded = false;
	q->runtime->security_due = true;
	steady_time_load(q);
	credentials_load(q);
	CALL_MODULES(q, invalidate);
}

void runtime_notice_external(struct quipu *q)
{
	uint64_t version = db_external_version(q->db);

	if (version == q->runtime->external)
		return;
	q->runtime->external = version;
	runtime_invalidate(q);
}

static void collect_row(void *arg, const struct client_row *row)
{
	key_rows_put(arg, row);
}

const struct crdt *runtime_account_state(struct quipu *q)
{
	struct runtime *c = q->runtime;
	struct key_rows rows;

	if (q->sessions)
		return account_state_get(q->sessions);
	if (c->account_state_loaded)
		return &c->account_state;
	key_rows_init(&rows);
	/* Pending deltas come first. If the holder merges one in between, it is applied twice,
	 * which is harmless, rather than missed. */
	db_store_rows(q->db, KEYSTORE_PENDING_DELTA, DB_ANY_ID, collect_row, &rows);
	db_store_rows(q->db, KEYSTORE_ACCOUNT_STATE, DB_ANY_ID, collect_row, &rows);
	crdt_release(&c->account_state);
	account_state_read(&c->account_state, &rows, q->vault, NULL);
	key_rows_release(&rows);
	c->account_state_loaded = true;
	return &c->account_state;
}

static void read_group_row(void *arg, const struct client_row *row)
{
	struct quipu *q = arg;

	if (row->sub == 0 && sessions_read_group(q->vault, row, q->runtime->group_state))
		q->runtime->group_state->epoch = 0;
}

const struct groupstate *runtime_group_state(struct quipu *q, uint64_t group)
{
	struct runtime *c = q->runtime;

	if (q->sessions)
		return sessions_group_state(q->sessions, group);
	if (!c->group_state)
		c->group_state = xmalloc(sizeof *c->group_state);
	c->group_state->epoch = 0;
	if (group != DB_ANY_ID)
		db_store_rows(q->db, KEYSTORE_GROUP, group, read_group_row, q);
	return c->group_state->epoch ? c->group_state : NULL;
}

/* ---- Local calls ------------------------------------------------------------------------- */

void runtime_wake(struct quipu *q)
{
	q->host->ops->wake(q->host);
}

void runtime_flush_soon(struct quipu *q)
{
	q->runtime->sync_due = true;
	runtime_wake(q);
}

static bool try_commit(struct quipu *q, bool durable, struct err *e)
{
	struct runtime *c = q->runtime;
	bool wrote = db_in_transaction(q->db);

	if (db_commit(q->db, durable || c->sync_due, e))
		return false;
	c->sync_due = false;
	ops_committed(q);
	if (wrote && !c->locked && q->host->ops->notify_holder)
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
	struct runtime *c = q->runtime;
	struct quipu_error failure;
	struct err e;

	if (try_commit(q, durable, &e))
		return QUIPU_OK;
	c->sync_due = false;
	runtime_fail_err(&failure, &e);
	holder_on_storage_error(q, &failure);
	if (error)
		*error = failure;
	return failure.code;
}

int runtime_check_needs(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	struct runtime *c = q->runtime;

	if (needs & (RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_CONNECT) && !q->account)
		return runtime_fail(error, QUIPU_ERR_NO_ACCOUNT, "no-account",
				    "this device is neither registered nor linked to an account");
	if (needs & (RUNTIME_ACTIVE | RUNTIME_CONNECT) && c->stop.code) {
		if (error)
			*error = c->stop;
		return c->stop.code;
	}
	return QUIPU_OK;
}

int runtime_enter(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	int rv;

	if (q->runtime->depth == 0)
		runtime_notice_external(q);
	if (needs & RUNTIME_CONNECT && !q->runtime->want_connection)
		quipu_connect(q);
	rv = runtime_check_needs(q, needs, error);
	if (!rv && needs & (RUNTIME_DEVICE | RUNTIME_CONNECT)) {
		rv = holder_acquire(q, error);
		/* A device with damaged keys can still register or link again. */
		if (rv == QUIPU_ERR_STOPPED && needs == RUNTIME_DEVICE)
			rv = QUIPU_OK;
		/* The previous holder may have found that the device must stop. */
		if (!rv)
			rv = runtime_check_needs(q, needs, error);
		runtime_wake(q);
	}
	q->runtime->depth += rv == QUIPU_OK;
	return rv;
}

/* Ends the outermost local call or batch. */
static int finish_call(struct quipu *q, struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	int rv = QUIPU_OK;

	if (c->sync_due || db_error(q->db))
		rv = runtime_commit(q, false, error);
	if (!c->running)
		holder_release_if_due(q);
	return rv;
}

int runtime_leave(struct quipu *q, int rv, struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	int storage_rv = QUIPU_OK;

	AN(c->depth);
	if (--c->depth == 0 && db_in_transaction(q->db)) {
		c->sync_due = true;
		runtime_wake(q);
	}
	if (c->depth == 0 && c->batch == 0)
		storage_rv = finish_call(q, error);
	else if (db_error(q->db))
		storage_rv = runtime_fail_err(error, db_error(q->db));
	return storage_rv ? storage_rv : rv;
}

void quipu_batch_begin(struct quipu *q)
{
	q->runtime->batch++;
}

int quipu_batch_end(struct quipu *q, struct quipu_error *error)
{
	struct runtime *c = q->runtime;

	/* While events are delivered, the outermost batch belongs to runtime_run(). */
	if (c->batch <= c->running)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot end the batch: none is open");
	if (--c->batch > c->running)
		return db_error(q->db) ? runtime_fail_err(error, db_error(q->db)) : QUIPU_OK;
	return finish_call(q, error);
}

void runtime_prepare_outgoing(struct quipu *q, uint64_t to, struct content *c)
{
	CALL_MODULES(q, on_outgoing, to, c);
}

/* ---- Events ------------------------------------------------------------------------------ */

struct queued_event {
	struct list link;
	struct quipu_event event;
	struct quipu_error error;
	char name[];
};

bool runtime_has_listener(const struct quipu *q)
{
	return q->runtime->on_event;
}

void runtime_emit(struct quipu *q, const struct quipu_event *event)
{
	size_t name_len = event->name ? strlen(event->name) : 0;
	struct runtime *c = q->runtime;
	struct queued_event *copy;

	AN(!event->message);
	if (!c->on_event ||
	    c->n_events >= (event->type == QUIPU_EVENT_SECURITY ? 2 * EVENTS_MAX : EVENTS_MAX))
		return;
	copy = xcalloc(1, sizeof *copy + name_len + 1);
	copy->event = *event;
	if (event->name)
		copy->event.name = memcpy(copy->name, event->name, name_len);
	if (event->error) {
		copy->error = *event->error;
		copy->event.error = &copy->error;
	}
	list_append(&c->events, &copy->link);
	c->n_events++;
	runtime_wake(q);
}

void runtime_emit_change(struct quipu *q, enum quipu_event_type type, uint64_t id)
{
	/* The application must not miss these, so in a long queue one event stands for all IDs. */
	if (type != QUIPU_EVENT_PROFILE && q->runtime->n_events >= EVENTS_MAX / 8)
		id = 0;
	LIST_FOREACH(it, &q->runtime->events) {
		const struct quipu_event *e = &container_of(it, struct queued_event, link)->event;

		if (e->type == type && e->id == id)
			return;
	}
	runtime_emit(q, &(struct quipu_event){ .type = type, .id = id });
}

void runtime_warn(struct quipu *q, int code, const char *name, const char *fmt, ...)
{
	struct quipu_error error;
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(&error, code, name, fmt, ap);
	va_end(ap);
	runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_WARNING, .error = &error });
}

void runtime_deliver(struct quipu *q, const struct quipu_event *event)
{
	struct runtime *c = q->runtime;
	unsigned depth = c->depth;

	if (!c->on_event)
		return;
	c->depth = 0;
	c->on_event(q, event, c->arg);
	c->depth = depth;
}

static void deliver_queued_events(struct quipu *q)
{
	struct runtime *c = q->runtime;
	unsigned n;

	/* Events that the callback causes wait for the next commit. */
	for (n = c->n_events; n; n--) {
		struct queued_event *queued = container_of(list_pop(&c->events),
							   struct queued_event, link);

		c->n_events--;
		runtime_deliver(q, &queued->event);
		free(queued);
	}
}

/* ---- Running ----------------------------------------------------------------------------- */

static void scrub_if_due(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (c->scrub_us && runtime_now(q) >= c->scrub_us) {
		c->scrub_us = 0;
		db_scrub(q->db);
	}
	if (!c->scrub_us && db_scrub_due(q->db))
		c->scrub_us = runtime_now(q) + SCRUB_DELAY_MS * US_PER_MS;
}

static void do_work(struct quipu *q)
{
	struct runtime *c = q->runtime;
	struct op_counts counts;

	runtime_notice_external(q);
	c->depth++;
	if (!db_error(q->db)) {
		ops_check_requests(q);
		holder_poll(q);
		steady_time_poll(q);
		credentials_poll(q);
		connection_poll(q);
		ops_poll(q);
	}
	c->depth--;
	/* What a request or a reported outcome depends on must survive a power failure. */
	counts = ops_count(q);
	runtime_commit(q, counts.unsent || counts.finished, NULL);
	ops_start_requests(q);
}

static void deliver_all(struct quipu *q)
{
	struct runtime *c = q->runtime;

	c->batch++;
	security_deliver(q);
	deliver_queued_events(q);
	c->depth++;
	CALL_MODULES(q, committed);
	c->depth--;
	connection_report_state(q);
	ops_reap(q);
	c->batch = 0; /* even if a callback left a batch open */
	runtime_commit(q, false, NULL);
}

void runtime_run(struct quipu *q)
{
	struct runtime *c = q->runtime;

	if (c->running || c->batch)
		return;
	c->running = true;
	do_work(q);
	deliver_all(q);
	holder_release_if_due(q);
	scrub_if_due(q);
	c->running = false;
}

uint64_t runtime_deadline_us(struct quipu *q)
{
	uint64_t deadline = min_u64(holder_deadline_us(q), credentials_deadline_us(q));
	const struct runtime_module **m;

	deadline = min_u64(deadline, connection_deadline_us(q));
	deadline = min_u64(deadline, ops_deadline_us(q));
	for (m = q->runtime->modules; *m; m++)
		if ((*m)->deadline_us)
			deadline = min_u64(deadline, (*m)->deadline_us(q));
	return q->runtime->scrub_us ? min_u64(deadline, q->runtime->scrub_us) : deadline;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

static struct runtime *new_runtime(const struct runtime_config *config)
{
	const struct quipu_options *o = config->options;
	struct runtime *c = xcalloc(1, sizeof *c);

	memcpy(c->modules, builtin_modules, sizeof builtin_modules);
	c->gateways = config->gateways;
	c->n_gateways = config->n_gateways;
	c->ca_file = config->ca_file;
	c->message_mode = config->message_mode;
	c->agent = xstrdup(o->agent ? o->agent : "libquipu");
	c->consumer = o->consumer ? xstrdup(o->consumer) : NULL;
	c->on_event = o->on_event;
	c->arg = o->arg;
	list_init(&c->events);
	list_init(&c->ops);
	crdt_init(&c->account_state);
	return c;
}

static bool is_valid_agent(const char *agent)
{
	size_t n = 0;

	while (agent[n] >= ' ' && agent[n] < 0x7f)
		n++;
	return !agent[n] && n <= 64;
}

int runtime_open(struct quipu **out, const struct runtime_config *config, struct quipu_error *error)
{
	struct quipu *q;
	int rv = QUIPU_OK;

	if (config->options->agent && !is_valid_agent(config->options->agent))
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot open the device: the agent name must be at most 64 "
				    "printable ASCII characters");
	prim_init();
	q = xcalloc(1, sizeof *q);
	*out = q; /* the host's callbacks may need it from here on */
	q->runtime = new_runtime(config);
	q->host = config->host;
	q->files = config->attachments;
	q->db = config->db;
	q->vault = config->vault;
	q->clock = config->clock;
	q->rand = config->rand;
	q->format = config->format;
	q->consumer = q->runtime->consumer;
	q->send_receipts = config->options->send_receipts;
	q->runtime->external = db_external_version(q->db);
	steady_time_load(q);
	credentials_load(q);

	q->runtime->depth++;
	security_open(q);
	CALL_MODULES(q, open);
	if (config->token)
		rv = credentials_adopt_token(q, config->token, config->name, error);
	rv = runtime_leave(q, rv, error);
	q->runtime->reported_state = quipu_state(q, NULL);
	if (!rv) {
		runtime_wake(q); /* a consumer may have events waiting */
		return QUIPU_OK;
	}
	runtime_close(q);
	*out = NULL;
	return rv;
}

void runtime_close(struct quipu *q)
{
	struct runtime *c = q->runtime;
	struct list *l;

	AN(!c->running);
	c->on_event = NULL;
	ops_free_all(q);
	memset(c->key_requests, 0, sizeof c->key_requests); /* they were among the operations */
	runtime_commit(q, db_in_transaction(q->db), NULL);
	holder_release(q);
	CALL_MODULES(q, close);
	ops_free_all(q);
	while ((l = list_pop(&c->events)))
		free(container_of(l, struct queued_event, link));
	crdt_release(&c->account_state);
	free(c->group_state);
	free(c->agent);
	free(c->consumer);
	prim_wipe(c, sizeof *c);
	free(c);
	free(q);
}
