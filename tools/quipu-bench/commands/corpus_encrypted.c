/* `quipu-bench corpus --encrypted`: sends the corpus between devices that run the real client
 * library.
 *
 * Each user registers a phone number and has one to three devices. The most active senders also
 * post in groups. Every message must be decrypted exactly once on each device that it is meant
 * for, with the right text and sender and in the sending device's order. `quipu-bench search`
 * and `tap` check separately that the servers saw no plaintext. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/rand.h"
#include "client/e2ee/vault.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/e2ee_devices.h"
#include "tools/quipu-bench/expected_messages.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#define IN_FLIGHT_DEFAULT 1024
#define CONNECTING_MAX 128 /* devices that may be starting up at once */
#define MISSING_REPORTED_MAX 15

struct encrypted_run {
	const struct options *o;
	struct report report;
	struct servers servers;
	struct message_plan plan;
	struct vault *vault; /* shared by all devices, whose stores are in memory */
	struct registered_device *registered; /* indexed by device */
	struct e2ee_pool *pool;
	uint64_t run_id; /* first half of every message ID */
	uint32_t sent, settled, done, groups_created;
	uint64_t begin_us, logged_us;
	struct registration_stats registration;
	struct hist ack, delivery;
};

static bool parse_message_id(const struct encrypted_run *run, const uint8_t *mid, uint32_t *i)
{
	uint64_t n = get_u64(mid + 8);

	*i = (uint32_t)n;
	return get_u64(mid) == run->run_id && n < run->sent;
}

static void count_if_complete(struct encrypted_run *run, const struct planned_message *msg)
{
	run->done += msg->settled && msg->received == msg->expected;
}

static void on_settled(void *arg, size_t device, const uint8_t mid[16], const char *problem)
{
	struct encrypted_run *run = arg;
	struct planned_message *msg;
	uint32_t i;

	/* Ignore control messages, such as key distribution. */
	if (!parse_message_id(run, mid, &i))
		return;
	msg = &run->plan.messages[i];
	if (problem)
		report_fail(&run->report, "message %u of device %zu was rejected: %s", i, device,
			    problem);
	msg->settled = true;
	run->settled++;
	hist_add(&run->ack, bench_now_us() - msg->start_us);
	count_if_complete(run, msg);
}

static void on_text(void *arg, size_t device, const struct received_text *received)
{
	struct encrypted_run *run = arg;
	const char *problem;
	struct registered_device *from;
	struct planned_message *msg;
	uint32_t i;

	if (!parse_message_id(run, received->mid, &i)) {
		report_fail(&run->report, "device %zu: record %" PRIu64 " was not sent by this run",
			    device, received->n);
		return;
	}
	msg = &run->plan.messages[i];
	from = &run->registered[plan_sending_device(&run->plan, msg)];
	if (received->from != from->account || received->device != from->device ||
	    received->group != (msg->to_group ? run->plan.groups[msg->to].id : 0))
		report_fail(&run->report,
			    "device %zu: message %u has the wrong sender or conversation", device,
			    i);
	problem = plan_record_delivery(&run->plan, i, (uint32_t)device, received->lamport,
				       received->text, received->len);
	if (problem) {
		report_fail(&run->report, "device %zu: message %u %s", device, i, problem);
		return;
	}
	hist_add(&run->delivery, bench_now_us() - msg->start_us);
	count_if_complete(run, msg);
}

static void on_group(void *arg, size_t device, uint64_t group, const char *problem)
{
	struct encrypted_run *run = arg;

	if (problem)
		report_fail(&run->report, "device %zu cannot create group %016" PRIx64 ": %s",
			    device, group, problem);
	run->groups_created++;
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static void on_registration_progress(void *arg, size_t accounts, size_t devices)
{
	struct encrypted_run *run = arg;

	if (bench_now_us() - run->logged_us < 1000000)
		return;
	run->logged_us = bench_now_us();
	log_progress(run->o, "registered %zu of %u accounts, %zu of %u devices", accounts,
		     run->plan.n_accounts, devices, run->plan.n_devices);
}

struct stall_detector {
	uint64_t last, progress_us;
};

/* Returns false once `counter` has not changed for --stall seconds. */
static bool is_progressing(const struct encrypted_run *run, struct stall_detector *stall,
			   uint64_t counter)
{
	if (stall->last != counter || !stall->progress_us)
		stall->progress_us = bench_now_us();
	stall->last = counter;
	return bench_now_us() - stall->progress_us < run->o->stall_s * 1000000ull;
}

/* Connects all devices, then creates the groups. */
static int connect_and_create_groups(struct encrypted_run *run, struct err *e)
{
	struct stall_detector stall = { 0 };
	struct e2ee_pool_stats stats;
	uint32_t i = 0, k;
	int rv = 0;

	do {
		e2ee_pool_get_stats(run->pool, &stats);
		while (!rv && i < run->plan.n_devices && i < stats.ready + CONNECTING_MAX) {
			rv = e2ee_pool_add(run->pool, i, &run->registered[i], e);
			i++;
		}
		e2ee_pool_poll(run->pool, 10);
		if (!rv && !is_progressing(run, &stall, stats.live + stats.ready))
			rv = err_set(e, ERR_TIMEOUT, "only %zu of %u devices connected: %s",
				     stats.live, run->plan.n_devices, stats.last_error);
	} while (!rv && (stats.live < run->plan.n_devices || stats.ready < run->plan.n_devices));
	log_progress(run->o, "%zu devices connected", stats.live);
	for (i = 0; !rv && i < run->plan.n_groups; i++) {
		const struct planned_group *g = &run->plan.groups[i];
		uint64_t accounts[PLAN_GROUP_MEMBERS_MAX];

		for (k = 0; k < g->n; k++)
			accounts[k] = run->registered[run->plan.first_device[g->member[k]]].account;
		rv = e2ee_pool_create_group(run->pool, run->plan.first_device[g->member[0]], g->id,
					    accounts + 1, g->n - 1, e);
	}
	while (!rv && run->groups_created < run->plan.n_groups) {
		e2ee_pool_poll(run->pool, 10);
		if (!is_progressing(run, &stall, run->groups_created))
			rv = err_set(e, ERR_TIMEOUT, "only %u of %u groups were created",
				     run->groups_created, run->plan.n_groups);
	}
	return rv;
}

static bool may_send(const struct encrypted_run *run)
{
	uint64_t us = bench_now_us() - run->begin_us;

	return run->sent < run->plan.n &&
	       run->sent - run->done < (run->o->inflight ? run->o->inflight : IN_FLIGHT_DEFAULT) &&
	       (!run->o->rate || run->sent < us * run->o->rate / 1000000);
}

static void send_next(struct encrypted_run *run)
{
	uint32_t i = run->sent++;
	struct planned_message *msg = &run->plan.messages[i];
	const struct corpus_message *text = &run->plan.traffic->messages[msg->text];
	uint64_t to = msg->to_group ? run->plan.groups[msg->to].id :
				      run->registered[run->plan.first_device[msg->to]].account;
	uint8_t mid[16];
	struct err e;

	put_u64(mid, run->run_id);
	put_u64(mid + 8, i);
	msg->start_us = bench_now_us();
	if (e2ee_pool_send(run->pool, plan_sending_device(&run->plan, msg), to, mid,
			   run->plan.traffic->bytes.data + text->offset, text->len, &e))
		report_fail(&run->report, "cannot send message %u: %s", i, e.msg);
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
	       is_progressing(run, &stall, run->settled + run->plan.received)) {
		uint64_t now;

		while (may_send(run))
			send_next(run);
		e2ee_pool_poll(run->pool, run->o->rate ? 1 : 10);
		now = bench_now_us();
		if (now < next)
			continue;
		next = now + 1000000;
		servers_sample(&run->servers);
		log_progress(run->o,
			     "%3.0f s: %u sent, %u acked, %u complete; %" PRIu64 " of %" PRIu64
			     " envelopes decrypted",
			     (double)(now - run->begin_us) / 1e6, run->sent, run->settled,
			     run->done, run->plan.received, run->plan.expected);
	}
	servers_sample(&run->servers);
}

static double cpu_s(void)
{
	struct rusage u;

	getrusage(RUSAGE_SELF, &u);
	return (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) +
	       (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1e6;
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
	report_real(&run->report, "registered_per_s",
		    (double)run->registration.accounts / run->registration.register_s);
	report_real(&run->report, "devices_with_keys_per_s",
		    p->n_devices / run->registration.devices_s);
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
			    run->registered[plan_sending_device(&run->plan, msg)].account,
			    msg->to_group ? "a group" : "an account",
			    run->registered[device].device, run->registered[device].account);
	}
}

static void report_results(struct encrypted_run *run, double cpu)
{
	double s = (double)(bench_now_us() - run->begin_us) / 1e6;
	const struct message_plan *p = &run->plan;
	uint64_t lost, reordered;
	struct e2ee_pool_stats stats;

	e2ee_pool_get_stats(run->pool, &stats);
	plan_verify(p, &lost, &reordered);
	report_u64(&run->report, "messages", p->traffic->n);
	report_u64(&run->report, "messages_to_groups", p->n - p->traffic->n);
	report_u64(&run->report, "envelopes", p->expected);
	report_u64(&run->report, "decrypted", p->received);
	report_u64(&run->report, "undecryptable", stats.unreadable + stats.lost);
	report_u64(&run->report, "resend_requests", stats.retries);
	report_u64(&run->report, "lost", lost);
	report_u64(&run->report, "duplicated", p->duplicated);
	report_u64(&run->report, "reordered", reordered);
	report_u64(&run->report, "corrupted", p->corrupted + p->misdelivered);
	report_u64(&run->report, "servers_killed", run->servers.exits);
	report_real(&run->report, "seconds", s);
	report_real(&run->report, "messages_per_s", run->done / s);
	report_real(&run->report, "envelopes_per_s", (double)p->received / s);
	report_real(&run->report, "device_cpu_us_per_envelope",
		    cpu * 1e6 / (double)(p->received ? p->received : 1));
	report_hist(&run->report, "ack", &run->ack);
	report_hist(&run->report, "delivery", &run->delivery);
	report_u64(&run->report, "reconnects", stats.reconnects);
	report_u64(&run->report, "key_directory_requests", stats.key_requests);
	report_environment(&run->report, &run->servers, run->settled);
	if (run->done < p->n || lost)
		report_fail(&run->report,
			    "of %u messages, %u were acked and %u fully delivered; %" PRIu64
			    " envelopes are missing and %zu are waiting for keys: %s",
			    p->n, run->settled, run->done, lost, stats.waiting, stats.last_error);
	report_missing(run);
	if (reordered)
		report_fail(&run->report, "%" PRIu64 " envelopes are out of order", reordered);
	/* Resend requests are not failures: they are the normal recovery from a late key. */
	if (stats.unreadable || stats.lost || stats.invalid || stats.plain)
		report_fail(&run->report,
			    "%" PRIu64 " undecryptable, %" PRIu64 " with invalid content, %" PRIu64
			    " not encrypted: %s",
			    stats.unreadable + stats.lost, stats.invalid, stats.plain,
			    stats.last_error);
}

static int prepare(struct encrypted_run *run, const struct traffic *t, struct err *e)
{
	struct registration_config registration = {
		.gateways = run->o->gateways,
		.admins = run->o->admins,
		.progress = on_registration_progress,
		.arg = run,
	};
	struct e2ee_pool_config cfg = {
		.gateways = run->o->gateways,
		.text = on_text,
		.settled = on_settled,
		.group = on_group,
		.arg = run,
	};
	int rv = servers_open(&run->servers, run->o, e);

	if (rv)
		return rv;
	/* The run does not use TLS. Loading the system's CA certificates for each of thousands
	 * of devices would take minutes and gigabytes. */
	setenv("SSL_CERT_FILE", "/dev/null", 1);
	run->run_id = rand_u64(&rand_real);
	plan_build(&run->plan, t, run->o->groups, run->o->seed);
	run->registered = xcalloc(run->plan.n_devices, sizeof *run->registered);
	cfg.vault = registration.vault = run->vault = vault_new(&rand_real);
	cfg.n = run->plan.n_devices;
	registration.accounts = run->plan.n_accounts;
	registration.devices = run->plan.devices;
	rv = register_accounts(&registration, run->registered, &run->registration, e);
	if (!rv)
		rv = e2ee_pool_open(&run->pool, &cfg, e);
	return rv ? rv : connect_and_create_groups(run, e);
}

int bench_corpus_encrypted(const struct options *o, struct traffic *t)
{
	struct encrypted_run *run = xcalloc(1, sizeof *run);
	struct err e = { 0 };
	uint32_t i;
	int rv;

	run->o = o;
	report_init(&run->report, o, "corpus --encrypted");
	report_text(&run->report, "traffic",
		    o->file ? o->file : "synthetic, modeled on the NUS SMS corpus");
	if (prepare(run, t, &e)) {
		report_fail(&run->report, "%s", e.msg);
	} else {
		double cpu = cpu_s();

		report_population(run);
		send_all(run);
		report_results(run, cpu_s() - cpu);
	}
	e2ee_pool_close(run->pool);
	for (i = 0; run->registered && i < run->plan.n_devices; i++)
		registered_device_release(&run->registered[i]);
	free(run->registered);
	vault_free(run->vault);
	plan_release(&run->plan);
	servers_close(&run->servers);
	rv = report_end(&run->report);
	free(run);
	return rv;
}
