/* The life cycle of a device: opening, local calls, event delivery and core_run(). */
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
static const struct core_module *const builtin_modules[] = {
	&account_module,       &contacts_module,	 &profiles_module,
	&groups_module,	       &attachments_module,	 &timeline_module,
	&conversations_module, &history_transfer_module, &calls_module,
};
_Static_assert(sizeof builtin_modules / sizeof builtin_modules[0] <= CORE_MODULES_MAX,
	       "each module needs a slot");

/* ---- Cached data ------------------------------------------------------------------------- */

void core_invalidate(struct quipu *q)
{
	q->core->account_state_loaded = false;
	q->core->security_due = true;
	steady_time_load(q);
	credentials_load(q);
	CALL_MODULES(q, invalidate);
}

void core_notice_external(struct quipu *q)
{
	uint64_t version = db_external_version(q->db);

	if (version == q->core->external)
		return;
	q->core->external = version;
	core_invalidate(q);
}

static void collect_row(void *arg, const struct client_row *row)
{
	key_rows_put(arg, row);
}

const struct crdt *core_account_state(struct quipu *q)
{
	struct core *c = q->core;
	struct key_rows rows;

	if (q->messenger)
		return account_state_get(q->messenger);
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

	if (row->sub == 0 && messenger_read_group(q->vault, row, q->core->group_state))
		q->core->group_state->epoch = 0;
}

const struct groupstate *core_group_state(struct quipu *q, uint64_t group)
{
	struct core *c = q->core;

	if (q->messenger)
		return messenger_group_state(q->messenger, group);
	if (!c->group_state)
		c->group_state = xmalloc(sizeof *c->group_state);
	c->group_state->epoch = 0;
	if (group != DB_ANY_ID)
		db_store_rows(q->db, KEYSTORE_GROUP, group, read_group_row, q);
	return c->group_state->epoch ? c->group_state : NULL;
}

/* ---- Local calls ------------------------------------------------------------------------- */

void core_wake(struct quipu *q)
{
	q->host->ops->wake(q->host);
}

void core_flush_soon(struct quipu *q)
{
	q->core->sync_due = true;
	core_wake(q);
}

static bool try_commit(struct quipu *q, bool durable, struct err *e)
{
	struct core *c = q->core;
	bool wrote = db_in_transaction(q->db);

	if (db_commit(q->db, durable || c->sync_due, e))
		return false;
	c->sync_due = false;
	ops_committed(q);
	if (wrote && !c->locked && q->host->ops->notify_holder)
		q->host->ops->notify_holder(q->host);
	return true;
}

void core_flush_now(struct quipu *q)
{
	db_include_external(q->db);
	try_commit(q, true, NULL);
}

int core_commit(struct quipu *q, bool durable, struct quipu_error *error)
{
	struct core *c = q->core;
	struct quipu_error failure;
	struct err e;

	if (try_commit(q, durable, &e))
		return QUIPU_OK;
	c->sync_due = false;
	core_fail_err(&failure, &e);
	holder_on_storage_error(q, &failure);
	if (error)
		*error = failure;
	return failure.code;
}

int core_check_needs(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	struct core *c = q->core;

	if (needs & (CORE_ACCOUNT | CORE_ACTIVE | CORE_CONNECT) && !q->account)
		return core_fail(error, QUIPU_ERR_NO_ACCOUNT, "no-account",
				 "this device is neither registered nor linked to an account");
	if (needs & (CORE_ACTIVE | CORE_CONNECT) && c->stop.code) {
		if (error)
			*error = c->stop;
		return c->stop.code;
	}
	return QUIPU_OK;
}

int core_enter(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	int rv;

	if (q->core->depth == 0)
		core_notice_external(q);
	if (needs & CORE_CONNECT && !q->core->want_connection)
		quipu_connect(q);
	rv = core_check_needs(q, needs, error);
	if (!rv && needs & (CORE_DEVICE | CORE_CONNECT)) {
		rv = holder_acquire(q, error);
		/* A device with damaged keys can still register or link again. */
		if (rv == QUIPU_ERR_STOPPED && needs == CORE_DEVICE)
			rv = QUIPU_OK;
		/* The previous holder may have found that the device must stop. */
		if (!rv)
			rv = core_check_needs(q, needs, error);
		core_wake(q);
	}
	q->core->depth += rv == QUIPU_OK;
	return rv;
}

/* Ends the outermost local call or batch. */
static int finish_call(struct quipu *q, struct quipu_error *error)
{
	struct core *c = q->core;
	int rv = QUIPU_OK;

	if (c->sync_due || db_error(q->db))
		rv = core_commit(q, false, error);
	if (!c->running)
		holder_release_if_due(q);
	return rv;
}

int core_leave(struct quipu *q, int rv, struct quipu_error *error)
{
	struct core *c = q->core;
	int storage_rv = QUIPU_OK;

	AN(c->depth);
	if (--c->depth == 0 && db_in_transaction(q->db)) {
		c->sync_due = true;
		core_wake(q);
	}
	if (c->depth == 0 && c->batch == 0)
		storage_rv = finish_call(q, error);
	else if (db_error(q->db))
		storage_rv = core_fail_err(error, db_error(q->db));
	return storage_rv ? storage_rv : rv;
}

void quipu_batch_begin(struct quipu *q)
{
	q->core->batch++;
}

int quipu_batch_end(struct quipu *q, struct quipu_error *error)
{
	struct core *c = q->core;

	/* While events are delivered, the outermost batch belongs to core_run(). */
	if (c->batch <= c->running)
		return core_fail(error, QUIPU_ERR_INVALID, "invalid",
				 "cannot end the batch: none is open");
	if (--c->batch > c->running)
		return db_error(q->db) ? core_fail_err(error, db_error(q->db)) : QUIPU_OK;
	return finish_call(q, error);
}

void core_prepare_outgoing(struct quipu *q, uint64_t to, struct content *c)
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

bool core_has_listener(const struct quipu *q)
{
	return q->core->on_event;
}

void core_emit(struct quipu *q, const struct quipu_event *event)
{
	size_t name_len = event->name ? strlen(event->name) : 0;
	struct core *c = q->core;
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
	core_wake(q);
}

void core_emit_change(struct quipu *q, enum quipu_event_type type, uint64_t id)
{
	/* The application must not miss these, so in a long queue one event stands for all IDs. */
	if (type != QUIPU_EVENT_PROFILE && q->core->n_events >= EVENTS_MAX / 8)
		id = 0;
	LIST_FOREACH(it, &q->core->events) {
		const struct quipu_event *e = &container_of(it, struct queued_event, link)->event;

		if (e->type == type && e->id == id)
			return;
	}
	core_emit(q, &(struct quipu_event){ .type = type, .id = id });
}

void core_warn(struct quipu *q, int code, const char *name, const char *fmt, ...)
{
	struct quipu_error error;
	va_list ap;

	va_start(ap, fmt);
	core_vfail(&error, code, name, fmt, ap);
	va_end(ap);
	core_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_WARNING, .error = &error });
}

void core_deliver(struct quipu *q, const struct quipu_event *event)
{
	struct core *c = q->core;
	unsigned depth = c->depth;

	if (!c->on_event)
		return;
	c->depth = 0;
	c->on_event(q, event, c->arg);
	c->depth = depth;
}

static void deliver_queued_events(struct quipu *q)
{
	struct core *c = q->core;
	unsigned n;

	/* Events that the callback causes wait for the next commit. */
	for (n = c->n_events; n; n--) {
		struct queued_event *queued = container_of(list_pop(&c->events),
							   struct queued_event, link);

		c->n_events--;
		core_deliver(q, &queued->event);
		free(queued);
	}
}

/* ---- Running ----------------------------------------------------------------------------- */

static void scrub_if_due(struct quipu *q)
{
	struct core *c = q->core;

	if (c->scrub_us && core_now(q) >= c->scrub_us) {
		c->scrub_us = 0;
		db_scrub(q->db);
	}
	if (!c->scrub_us && db_scrub_due(q->db))
		c->scrub_us = core_now(q) + SCRUB_DELAY_MS * US_PER_MS;
}

static void do_work(struct quipu *q)
{
	struct core *c = q->core;
	struct op_counts counts;

	core_notice_external(q);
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
	core_commit(q, counts.unsent || counts.finished, NULL);
	ops_start_requests(q);
}

static void deliver_all(struct quipu *q)
{
	struct core *c = q->core;

	c->batch++;
	security_deliver(q);
	deliver_queued_events(q);
	c->depth++;
	CALL_MODULES(q, committed);
	c->depth--;
	connection_report_state(q);
	ops_reap(q);
	c->batch = 0; /* even if a callback left a batch open */
	core_commit(q, false, NULL);
}

void core_run(struct quipu *q)
{
	struct core *c = q->core;

	if (c->running || c->batch)
		return;
	c->running = true;
	do_work(q);
	deliver_all(q);
	holder_release_if_due(q);
	scrub_if_due(q);
	c->running = false;
}

uint64_t core_deadline_us(struct quipu *q)
{
	uint64_t deadline = min_u64(holder_deadline_us(q), credentials_deadline_us(q));
	const struct core_module **m;

	deadline = min_u64(deadline, connection_deadline_us(q));
	deadline = min_u64(deadline, ops_deadline_us(q));
	for (m = q->core->modules; *m; m++)
		if ((*m)->deadline_us)
			deadline = min_u64(deadline, (*m)->deadline_us(q));
	return q->core->scrub_us ? min_u64(deadline, q->core->scrub_us) : deadline;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

static struct core *new_core(const struct core_config *config)
{
	const struct quipu_options *o = config->options;
	struct core *c = xcalloc(1, sizeof *c);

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

int core_open(struct quipu **out, const struct core_config *config, struct quipu_error *error)
{
	struct quipu *q;
	int rv = QUIPU_OK;

	if (config->options->agent && !is_valid_agent(config->options->agent))
		return core_fail(error, QUIPU_ERR_INVALID, "invalid",
				 "cannot open the device: the agent name must be at most 64 "
				 "printable ASCII characters");
	prim_init();
	q = xcalloc(1, sizeof *q);
	*out = q; /* the host's callbacks may need it from here on */
	q->core = new_core(config);
	q->host = config->host;
	q->files = config->attachments;
	q->db = config->db;
	q->vault = config->vault;
	q->clock = config->clock;
	q->rand = config->rand;
	q->format = config->format;
	q->consumer = q->core->consumer;
	q->send_receipts = config->options->send_receipts;
	q->core->external = db_external_version(q->db);
	steady_time_load(q);
	credentials_load(q);

	q->core->depth++;
	security_open(q);
	CALL_MODULES(q, open);
	if (config->token)
		rv = credentials_adopt_token(q, config->token, config->name, error);
	rv = core_leave(q, rv, error);
	q->core->reported_state = quipu_state(q, NULL);
	if (!rv) {
		core_wake(q); /* a consumer may have events waiting */
		return QUIPU_OK;
	}
	core_close(q);
	*out = NULL;
	return rv;
}

void core_close(struct quipu *q)
{
	struct core *c = q->core;
	struct list *l;

	AN(!c->running);
	c->on_event = NULL;
	ops_free_all(q);
	memset(c->key_requests, 0, sizeof c->key_requests); /* they were among the operations */
	core_commit(q, db_in_transaction(q->db), NULL);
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
