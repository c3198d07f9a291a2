/* `quipu-harness corpus --encrypted`: sends the corpus between devices that run libquipu, with
 * their databases in memory.
 *
 * Each user registers a phone number and has one to three devices. The most active senders also
 * post in groups. Every message must be decrypted exactly once on each device that it is meant
 * for, with the right text and sender and in the sending device's order, and must be in
 * that device's timeline afterwards. `quipu-harness search` and `tap` check separately that the
 * servers saw no plaintext. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/map.h"
#include "client/quipu_groups.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tests/harness/correctness/corpus_encrypted.h"
#include "tests/harness/correctness/expected_messages.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define IN_FLIGHT_DEFAULT 1024
#define MISSING_REPORTED_MAX 15

struct encrypted_run {
	const struct harness_options *o;
	struct report report;
	struct servers servers;
	struct message_plan plan;
	struct device_pool pool;
	struct map by_mid; /* first half of a message ID -> struct planned_message */
	uint32_t *stored;  /* per device: the number of texts that it has sent or received */
	uint32_t sent, settled, done;
	uint64_t begin_us;
	double registration_s;
	struct hist ack, delivery;
};

static void count_if_complete(struct encrypted_run *run, const struct planned_message *msg)
{
	run->done += msg->settled && msg->received == msg->expected;
}

static void on_settled(struct encrypted_run *run, size_t device, struct planned_message *msg,
		       const struct quipu_message *m)
{
	if (m->delivery == QUIPU_DELIVERY_REJECTED || msg->settled)
		report_fail(&run->report, "message %td of device %zu was %s%s",
			    msg - run->plan.messages, device,
			    msg->settled ? "settled twice" : "rejected: ", m->problem);
	msg->settled = true;
	run->settled++;
	hist_add(&run->ack, bench_now_us() - msg->start_us);
	count_if_complete(run, msg);
}

static uint64_t destination(const struct encrypted_run *run, const struct planned_message *msg)
{
	return msg->to_group ? run->plan.groups[msg->to].id :
			       run->pool.devices[run->plan.first_device[msg->to]].account;
}

static void on_text(struct encrypted_run *run, size_t device, struct planned_message *msg,
		    const struct quipu_message *m)
{
	const struct pool_device *from = &run->pool.devices[plan_sending_device(&run->plan, msg)];
	bool is_recipient = destination(run, msg) == run->pool.devices[device].account;
	uint32_t i = (uint32_t)(msg - run->plan.messages);
	const char *problem;

	run->stored[device]++;
	if (m->author != from->account || m->device != from->number ||
	    m->conversation != (is_recipient ? from->account : destination(run, msg)))
		report_fail(&run->report,
			    "device %zu: message %u has the wrong sender or conversation", device,
			    i);
	if (from == &run->pool.devices[device])
		return;
	problem = plan_record_delivery(&run->plan, i, (uint32_t)device, m->lamport, m->text,
				       m->text_size);
	if (problem) {
		report_fail(&run->report, "device %zu: message %u %s", device, i, problem);
		return;
	}
	hist_add(&run->delivery, bench_now_us() - msg->start_us);
	count_if_complete(run, msg);
}

static void on_event(void *arg, size_t device, const struct quipu_event *ev)
{
	struct encrypted_run *run = arg;
	struct planned_message *msg;

	/* The pool counts the messages of other kinds as faults. */
	if ((ev->type != QUIPU_EVENT_MESSAGE && ev->type != QUIPU_EVENT_SETTLED) ||
	    ev->message->kind != QUIPU_MESSAGE_TEXT)
		return;
	msg = map_get(&run->by_mid, get_u64(ev->message->mid));
	if (!msg)
		report_fail(&run->report,
			    "device %zu: message %" PRIu64 " was not sent by this run", device,
			    ev->message->id);
	else if (ev->type == QUIPU_EVENT_SETTLED)
		on_settled(run, device, msg, ev->message);
	else
		on_text(run, device, msg, ev->message);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

/* A device keeps only a few messages of a stranger while it fetches the keys, and the senders of
 * the corpus write hundreds at once. */
static int disable_requests(struct encrypted_run *run, struct err *e)
{
	int rv = 0;

	for (uint32_t i = 0; !rv && i < run->plan.n_accounts; i++) {
		uint32_t device = run->plan.first_device[i];
		struct quipu_op op = { 0 };

		quipu_set_setting(run->pool.devices[device].q, QUIPU_SETTING_REQUESTS, false, &op);
		rv = pool_wait_op(&run->pool, device, &op, e);
	}
	return rv;
}

static int create_groups(struct encrypted_run *run, struct err *e)
{
	const struct message_plan *plan = &run->plan;
	uint64_t accounts[PLAN_GROUP_MEMBERS_MAX];
	uint32_t i, k;
	int rv = 0;

	for (i = 0; !rv && i < plan->n_groups; i++) {
		struct planned_group *g = &plan->groups[i];
		uint32_t creator = plan->first_device[g->member[0]];
		struct quipu_op op = { 0 };
		char title[32];

		for (k = 0; k < g->n; k++)
			accounts[k] = run->pool.devices[plan->first_device[g->member[k]]].account;
		snprintf(title, sizeof title, "Group %u", i);
		quipu_group_create(run->pool.devices[creator].q, title, NULL, accounts + 1,
				   g->n - 1, &g->id, &op);
		rv = pool_wait_op(&run->pool, creator, &op, e);
	}
	return rv;
}

static bool may_send(const struct encrypted_run *run)
{
	uint64_t us = bench_now_us() - run->begin_us;

	return run->sent < run->plan.n &&
	       run->sent - run->done <
		       (run->o->common.inflight ? run->o->common.inflight : IN_FLIGHT_DEFAULT) &&
	       (!run->o->common.rate || run->sent < us * run->o->common.rate / 1000000);
}

static void send_next(struct encrypted_run *run)
{
	struct planned_message *msg = &run->plan.messages[run->sent++];
	const struct corpus_message *text = &run->plan.traffic->messages[msg->text];
	uint32_t device = plan_sending_device(&run->plan, msg);
	struct quipu_error error;
	struct quipu_message *m;
	struct err e;
	uint64_t id;

	msg->start_us = bench_now_us();
	if (pool_send(&run->pool, device, destination(run, msg),
		      run->plan.traffic->bytes.data + text->offset, text->len, &id, &e) ||
	    pool_check(quipu_get_message(run->pool.devices[device].q, id, &m, &error), &error,
		       &e)) {
		report_fail(&run->report, "cannot send message %u: %s", run->sent - 1, e.msg);
		return;
	}
	map_put(&run->by_mid, get_u64(m->mid), msg);
	quipu_free(m);
}

/* Runs until every message is acknowledged and decrypted everywhere, or progress stalls. */
static void send_all(struct encrypted_run *run)
{
	struct stall_detector stall = { 0 };
	uint64_t next;

	servers_reset_counters(&run->servers);
	if (run->o->ready_file) {
		FILE *f = fopen(run->o->ready_file, "we");

		if (f)
			fclose(f);
	}
	run->begin_us = bench_now_us();
	next = run->begin_us + 1000000;
	while (run->done < run->plan.n &&
	       is_progressing(&run->o->common, &stall, run->settled + run->plan.received)) {
		uint64_t now;

		while (may_send(run))
			send_next(run);
		pool_poll(&run->pool, run->o->common.rate ? 1 : 10);
		now = bench_now_us();
		if (now < next)
			continue;
		next = now + 1000000;
		servers_sample(&run->servers);
		log_progress(&run->o->common,
			     "%3.0f s: %u sent, %u acked, %u complete; %" PRIu64 " of %" PRIu64
			     " envelopes decrypted",
			     (double)(now - run->begin_us) / 1e6, run->sent, run->settled,
			     run->done, run->plan.received, run->plan.expected);
	}
	servers_sample(&run->servers);
}

/* Returns the number of texts in a device's timeline. */
static uint64_t count_stored(struct quipu *q)
{
	struct quipu_query query = { .limit = QUIPU_PAGE_MAX };
	struct quipu_page *page;
	uint64_t n = 0;
	size_t i;

	while (quipu_get_messages(q, &query, &page, NULL) == QUIPU_OK) {
		for (i = 0; i < page->n; i++)
			n += page->items[i].kind == QUIPU_MESSAGE_TEXT;
		query.before = page->older;
		quipu_free(page);
		if (i < QUIPU_PAGE_MAX)
			break;
	}
	return n;
}

static void verify_timelines(struct encrypted_run *run)
{
	size_t i;

	for (i = 0; i < run->pool.n; i++) {
		uint64_t n = count_stored(run->pool.devices[i].q);

		if (n != run->stored[i])
			report_fail(&run->report,
				    "device %zu reported %u messages, but has stored %" PRIu64, i,
				    run->stored[i], n);
	}
}

static void report_population(struct encrypted_run *run)
{
	const struct message_plan *p = &run->plan;
	uint32_t i, n = 0;

	for (i = 0; i < p->n_groups; i++)
		n += p->groups[i].n;
	report_u64(&run->report, "accounts", p->n_accounts);
	report_u64(&run->report, "devices", p->n_devices);
	report_u64(&run->report, "groups", p->n_groups);
	report_u64(&run->report, "group_members", n);
	report_real(&run->report, "devices_set_up_per_s", p->n_devices / run->registration_s);
}

static void report_missing(struct encrypted_run *run)
{
	uint32_t i = 0, device = 0, reported;

	for (reported = 0;
	     reported < MISSING_REPORTED_MAX && plan_next_missing(&run->plan, &i, &device);
	     reported++, device++) {
		const struct planned_message *msg = &run->plan.messages[i];

		report_fail(&run->report,
			    "message %u from device %u of %016" PRIx64
			    " to %s did not reach device %u of %016" PRIx64,
			    i, msg->device + 1,
			    run->pool.devices[plan_sending_device(&run->plan, msg)].account,
			    msg->to_group ? "a group" : "an account",
			    run->pool.devices[device].number, run->pool.devices[device].account);
	}
}

static void report_results(struct encrypted_run *run, uint64_t cpu_us)
{
	double s = seconds_since(run->begin_us);
	const struct message_plan *p = &run->plan;
	uint64_t lost, reordered;

	plan_verify(p, &lost, &reordered);
	report_u64(&run->report, "messages", p->traffic->n);
	report_u64(&run->report, "messages_to_groups", p->n - p->traffic->n);
	report_u64(&run->report, "envelopes", p->expected);
	report_u64(&run->report, "decrypted", p->received);
	report_u64(&run->report, "undecryptable", run->pool.faults);
	report_u64(&run->report, "lost", lost);
	report_u64(&run->report, "duplicated", p->duplicated);
	report_u64(&run->report, "reordered", reordered);
	report_u64(&run->report, "corrupted", p->corrupted + p->misdelivered);
	report_u64(&run->report, "servers_killed", run->servers.exits);
	report_real(&run->report, "seconds", s);
	report_real(&run->report, "messages_per_s", run->done / s);
	report_real(&run->report, "envelopes_per_s", (double)p->received / s);
	report_real(&run->report, "device_cpu_us_per_envelope",
		    (double)cpu_us / (double)(p->received ? p->received : 1));
	report_hist(&run->report, "ack", &run->ack);
	report_hist(&run->report, "delivery", &run->delivery);
	report_u64(&run->report, "reconnects", run->pool.reconnects);
	report_environment(&run->report, &run->servers, run->settled);
	if (run->done < p->n || lost)
		report_fail(&run->report,
			    "of %u messages, %u were acked and %u fully delivered; %" PRIu64
			    " envelopes are missing: %s",
			    p->n, run->settled, run->done, lost, run->pool.last_error);
	report_missing(run);
	if (reordered)
		report_fail(&run->report, "%" PRIu64 " envelopes are out of order", reordered);
	if (run->pool.faults)
		report_fail(&run->report, "%" PRIu64 " messages were undecryptable or invalid: %s",
			    run->pool.faults, run->pool.last_error);
	verify_timelines(run);
}

static int prepare(struct encrypted_run *run, const struct traffic *t, struct err *e)
{
	uint64_t begin_us = bench_now_us();

	if (servers_open(&run->servers, &run->o->common, e))
		return e->code;
	plan_build(&run->plan, t, run->o->groups, run->o->seed);
	run->stored = xcalloc(run->plan.n_devices, sizeof *run->stored);
	run->pool = (struct device_pool){
		.o = &run->o->common, .n = run->plan.n_devices, .on_event = on_event, .arg = run
	};
	pool_open(&run->pool);
	if (pool_register(&run->pool, run->plan.devices, run->plan.n_accounts, e))
		return e->code;
	run->registration_s = seconds_since(begin_us);
	log_progress(&run->o->common, "%zu devices connected", run->pool.online);
	return disable_requests(run, e) ? e->code : create_groups(run, e);
}

int bench_corpus_encrypted(const struct harness_options *o, struct traffic *t)
{
	struct encrypted_run *run = xcalloc(1, sizeof *run);
	struct err e = { 0 };
	int rv;

	run->o = o;
	map_init(&run->by_mid);
	report_init(&run->report, &o->common, "corpus --encrypted");
	report_text(&run->report, "traffic",
		    o->common.file ? o->common.file : "synthetic, modeled on the NUS SMS corpus");
	if (prepare(run, t, &e)) {
		report_fail(&run->report, "%s", e.msg);
	} else {
		uint64_t cpu_us = own_cpu_us();

		report_population(run);
		send_all(run);
		report_results(run, own_cpu_us() - cpu_us);
	}
	pool_close(&run->pool);
	map_release(&run->by_mid);
	free(run->stored);
	plan_release(&run->plan);
	servers_close(&run->servers);
	rv = report_end(&run->report);
	free(run);
	return rv;
}
