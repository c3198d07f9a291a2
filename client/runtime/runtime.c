/* The life cycle of a device: opening, runtime_run() and closing. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#include <stdlib.h>

#define SCRUB_DELAY_MS 2000 /* how long a deleted secret may stay in the write-ahead log */

/* ---- Running ----------------------------------------------------------------------------- */

static void scrub_if_due(struct quipu *q)
{
	struct runtime *rt = q->runtime;

	if (rt->scrub_us && runtime_now(q) >= rt->scrub_us) {
		rt->scrub_us = 0;
		db_scrub(q->db);
	}
	if (!rt->scrub_us && db_scrub_due(q->db))
		rt->scrub_us = runtime_now(q) + SCRUB_DELAY_MS * US_PER_MS;
}

static void do_work(struct quipu *q)
{
	struct runtime *rt = q->runtime;
	struct op_counts counts;

	runtime_notice_external(q);
	rt->depth++;
	if (!db_error(q->db)) {
		requests_check_late(q);
		holder_poll(q);
		steady_time_poll(q);
		renewal_poll(q);
		connection_poll(q);
		ops_poll(q);
	}
	rt->depth--;
	/* What a request or a reported outcome depends on must survive a power failure. */
	counts = ops_count(q);
	runtime_commit(q, counts.unsent || counts.finished, NULL);
	requests_start(q);
}

static void deliver_all(struct quipu *q)
{
	struct runtime *rt = q->runtime;

	rt->batch++;
	security_deliver(q);
	event_queue_deliver(q);
	rt->depth++;
	CALL_MODULES(q, committed);
	rt->depth--;
	connection_report_state(q);
	ops_reap(q);
	rt->batch = 0; /* even if a callback left a batch open */
	runtime_commit(q, false, NULL);
}

void runtime_run(struct quipu *q)
{
	struct runtime *rt = q->runtime;

	if (rt->running || rt->batch)
		return;
	rt->running = true;
	do_work(q);
	deliver_all(q);
	holder_release_if_due(q);
	scrub_if_due(q);
	rt->running = false;
}

uint64_t runtime_deadline_us(struct quipu *q)
{
	uint64_t deadline = min_u64(holder_deadline_us(q), credentials_deadline_us(q));
	const struct runtime_module *const *m;

	deadline = min_u64(deadline, connection_deadline_us(q));
	deadline = min_u64(deadline, requests_deadline_us(q));
	for (m = q->runtime->modules; *m; m++)
		if ((*m)->deadline_us)
			deadline = min_u64(deadline, (*m)->deadline_us(q));
	return q->runtime->scrub_us ? min_u64(deadline, q->runtime->scrub_us) : deadline;
}

static void poll_sync(struct runtime_op *op)
{
	struct quipu *q = op->q;
	const struct runtime_module *const *m;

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

/* ---- Opening and closing ----------------------------------------------------------------- */

static struct runtime *new_runtime(const struct runtime_config *config)
{
	const struct quipu_options *o = config->options;
	struct runtime *rt = result_new(sizeof *rt);

	rt->modules = config->modules;
	rt->gateways = config->gateways;
	rt->n_gateways = config->n_gateways;
	rt->ca_file = config->ca_file;
	rt->message_mode = config->message_mode;
	rt->agent = xstrdup(o->agent ? o->agent : "libquipu");
	rt->consumer = o->consumer ? xstrdup(o->consumer) : NULL;
	return rt;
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
	event_queue_open(q, config->options);
	holder_open(q);
	ops_open(q);
	key_requests_open(q);
	key_views_open(q);
	connection_open(q);
	steady_time_open(q);
	credentials_open(q);
	security_open(q);

	q->runtime->depth++;
	CALL_MODULES(q, open);
	if (config->token)
		rv = setup_adopt_token(q, config->token, config->name, error);
	rv = runtime_leave(q, rv, error);
	connection_skip_report(q);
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
	struct runtime *rt = q->runtime;

	AN(!rt->running);
	event_queue_close(q);
	key_requests_cancel(q);
	ops_free_all(q);
	runtime_commit(q, db_in_transaction(q->db), NULL);
	holder_release(q);
	CALL_MODULES(q, close);
	ops_free_all(q);
	key_views_close(q);
	free(rt->agent);
	free(rt->consumer);
	quipu_free(rt);
	free(q);
}
