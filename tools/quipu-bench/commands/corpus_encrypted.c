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

static bool parse_message_id(const struct encrypted_run *c, const uint8_t *mid, uint32_t *i)
{
	uint64_t n = get_u64(mid + 8);

	*i = (uint32_t)n;
	return get_u64(mid) == c->run_id && n < c->sent;
}

static void count_if_complete(struct encrypted_run *c, const struct planned_message *msg)
{
	c->done += msg->settled && msg->received == msg->expected;
}

static void on_settled(void *arg, size_t device, const uint8_t mid[16], const char *problem)
{
	struct encrypted_run *c = arg;
	struct planned_message *msg;
	uint32_t i;

	/* Ignore control messages, such as key distribution. */
	if (!parse_message_id(c, mid, &i))
		return;
	msg = &c->plan.messages[i];
	if (problem)
		report_fail(&c->report, "message %u of device %zu was rejected: %s", i, device,
			    problem);
	msg->settled = true;
	c->settled++;
	hist_add(&c->ack, bench_now_us() - msg->start_us);
	count_if_complete(c, msg);
}

static void on_text(void *arg, size_t device, const struct received_text *p)
{
	struct encrypted_run *c = arg;
	const char *problem;
	struct registered_device *from;
	struct planned_message *msg;
	uint32_t i;

	if (!parse_message_id(c, p->mid, &i)) {
		report_fail(&c->report, "device %zu: record %" PRIu64 " was not sent by this run",
			    device, p->n);
		return;
	}
	msg = &c->plan.messages[i];
	from = &c->registered[plan_sending_device(&c->plan, msg)];
	if (p->from != from->account || p->device != from->device ||
	    p->group != (msg->to_group ? c->plan.groups[msg->to].id : 0))
		report_fail(&c->report,
			    "device %zu: message %u has the wrong sender or conversation", device,
			    i);
	problem = plan_record_delivery(&c->plan, i, (uint32_t)device, p->lamport, p->text, p->len);
	if (problem) {
		report_fail(&c->report, "device %zu: message %u %s", device, i, problem);
		return;
	}
	hist_add(&c->delivery, bench_now_us() - msg->start_us);
	count_if_complete(c, msg);
}

static void on_group(void *arg, size_t device, uint64_t group, const char *problem)
{
	struct encrypted_run *c = arg;

	if (problem)
		report_fail(&c->report, "device %zu cannot create group %016" PRIx64 ": %s", device,
			    group, problem);
	c->groups_created++;
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static void on_registration_progress(void *arg, size_t accounts, size_t devices)
{
	struct encrypted_run *c = arg;

	if (bench_now_us() - c->logged_us < 1000000)
		return;
	c->logged_us = bench_now_us();
	log_progress(c->o, "registered %zu of %u accounts, %zu of %u devices", accounts,
		     c->plan.n_accounts, devices, c->plan.n_devices);
}

struct stall_detector {
	uint64_t last, progress_us;
};

/* Returns false once `counter` has not changed for --stall seconds. */
static bool is_progressing(const struct encrypted_run *c, struct stall_detector *p,
			   uint64_t counter)
{
	if (p->last != counter || !p->progress_us)
		p->progress_us = bench_now_us();
	p->last = counter;
	return bench_now_us() - p->progress_us < c->o->stall_s * 1000000ull;
}

/* Connects all devices, then creates the groups. */
static int connect_and_create_groups(struct encrypted_run *c, struct err *e)
{
	struct stall_detector p = { 0 };
	struct e2ee_pool_stats n;
	uint32_t i = 0, k;
	int rv = 0;

	do {
		e2ee_pool_get_stats(c->pool, &n);
		while (!rv && i < c->plan.n_devices && i < n.ready + CONNECTING_MAX) {
			rv = e2ee_pool_add(c->pool, i, &c->registered[i], e);
			i++;
		}
		e2ee_pool_poll(c->pool, 10);
		if (!rv && !is_progressing(c, &p, n.live + n.ready))
			rv = err_set(e, ERR_TIMEOUT, "only %zu of %u devices connected: %s", n.live,
				     c->plan.n_devices, n.last_error);
	} while (!rv && (n.live < c->plan.n_devices || n.ready < c->plan.n_devices));
	log_progress(c->o, "%zu devices connected", n.live);
	for (i = 0; !rv && i < c->plan.n_groups; i++) {
		const struct planned_group *g = &c->plan.groups[i];
		uint64_t accounts[PLAN_GROUP_MEMBERS_MAX];

		for (k = 0; k < g->n; k++)
			accounts[k] = c->registered[c->plan.first_device[g->member[k]]].account;
		rv = e2ee_pool_create_group(c->pool, c->plan.first_device[g->member[0]], g->id,
					    accounts + 1, g->n - 1, e);
	}
	while (!rv && c->groups_created < c->plan.n_groups) {
		e2ee_pool_poll(c->pool, 10);
		if (!is_progressing(c, &p, c->groups_created))
			rv = err_set(e, ERR_TIMEOUT, "only %u of %u groups were created",
				     c->groups_created, c->plan.n_groups);
	}
	return rv;
}

static bool may_send(const struct encrypted_run *c)
{
	uint64_t us = bench_now_us() - c->begin_us;

	return c->sent < c->plan.n &&
	       c->sent - c->done < (c->o->inflight ? c->o->inflight : IN_FLIGHT_DEFAULT) &&
	       (!c->o->rate || c->sent < us * c->o->rate / 1000000);
}

static void send_next(struct encrypted_run *c)
{
	uint32_t i = c->sent++;
	struct planned_message *msg = &c->plan.messages[i];
	const struct corpus_message *t = &c->plan.traffic->messages[msg->text];
	uint64_t to = msg->to_group ? c->plan.groups[msg->to].id :
				      c->registered[c->plan.first_device[msg->to]].account;
	uint8_t mid[16];
	struct err e;

	put_u64(mid, c->run_id);
	put_u64(mid + 8, i);
	msg->start_us = bench_now_us();
	if (e2ee_pool_send(c->pool, plan_sending_device(&c->plan, msg), to, mid,
			   c->plan.traffic->bytes.data + t->offset, t->len, &e))
		report_fail(&c->report, "cannot send message %u: %s", i, e.msg);
}

/* Runs until every message is acknowledged and decrypted everywhere, or progress stalls. */
static void send_all(struct encrypted_run *c)
{
	struct stall_detector p = { 0 };
	uint64_t next;

	servers_reset_counters(&c->servers);
	if (c->o->ready_file) {
		FILE *f = fopen(c->o->ready_file, "we");

		if (f)
			fclose(f);
	}
	c->begin_us = bench_now_us();
	next = c->begin_us + 1000000;
	while (c->done < c->plan.n && is_progressing(c, &p, c->settled + c->plan.received)) {
		uint64_t now;

		while (may_send(c))
			send_next(c);
		e2ee_pool_poll(c->pool, c->o->rate ? 1 : 10);
		now = bench_now_us();
		if (now < next)
			continue;
		next = now + 1000000;
		servers_sample(&c->servers);
		log_progress(c->o,
			     "%3.0f s: %u sent, %u acked, %u complete; %" PRIu64 " of %" PRIu64
			     " envelopes decrypted",
			     (double)(now - c->begin_us) / 1e6, c->sent, c->settled, c->done,
			     c->plan.received, c->plan.expected);
	}
	servers_sample(&c->servers);
}

static double cpu_s(void)
{
	struct rusage u;

	getrusage(RUSAGE_SELF, &u);
	return (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) +
	       (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1e6;
}

static void report_population(struct encrypted_run *c)
{
	const struct message_plan *p = &c->plan;
	uint32_t i, n = 0;

	for (i = 0; i < p->n_groups; i++)
		n += p->groups[i].n;
	report_u64(&c->report, "accounts", p->n_accounts);
	report_u64(&c->report, "devices", p->n_devices);
	report_u64(&c->report, "groups", p->n_groups);
	report_u64(&c->report, "group_members", n);
	report_real(&c->report, "registered_per_s",
		    (double)c->registration.accounts / c->registration.register_s);
	report_real(&c->report, "devices_with_keys_per_s",
		    p->n_devices / c->registration.devices_s);
}

static void report_missing(struct encrypted_run *c)
{
	uint32_t i = 0, device = 0, reported;

	for (reported = 0;
	     reported < MISSING_REPORTED_MAX && plan_next_missing(&c->plan, &i, &device);
	     reported++, device++) {
		const struct planned_message *msg = &c->plan.messages[i];

		report_fail(&c->report,
			    "message %u from device %u of %016" PRIx64
			    " to %s did not reach device %u of %016" PRIx64,
			    i, msg->device + 1,
			    c->registered[plan_sending_device(&c->plan, msg)].account,
			    msg->to_group ? "a group" : "an account", c->registered[device].device,
			    c->registered[device].account);
	}
}

static void report_results(struct encrypted_run *c, double cpu)
{
	double s = (double)(bench_now_us() - c->begin_us) / 1e6;
	const struct message_plan *p = &c->plan;
	uint64_t lost, reordered;
	struct e2ee_pool_stats n;

	e2ee_pool_get_stats(c->pool, &n);
	plan_verify(p, &lost, &reordered);
	report_u64(&c->report, "messages", p->traffic->n);
	report_u64(&c->report, "messages_to_groups", p->n - p->traffic->n);
	report_u64(&c->report, "envelopes", p->expected);
	report_u64(&c->report, "decrypted", p->received);
	report_u64(&c->report, "undecryptable", n.unreadable + n.lost);
	report_u64(&c->report, "resend_requests", n.retries);
	report_u64(&c->report, "lost", lost);
	report_u64(&c->report, "duplicated", p->duplicated);
	report_u64(&c->report, "reordered", reordered);
	report_u64(&c->report, "corrupted", p->corrupted + p->misdelivered);
	report_u64(&c->report, "servers_killed", c->servers.exits);
	report_real(&c->report, "seconds", s);
	report_real(&c->report, "messages_per_s", c->done / s);
	report_real(&c->report, "envelopes_per_s", (double)p->received / s);
	report_real(&c->report, "device_cpu_us_per_envelope",
		    cpu * 1e6 / (double)(p->received ? p->received : 1));
	report_hist(&c->report, "ack", &c->ack);
	report_hist(&c->report, "delivery", &c->delivery);
	report_u64(&c->report, "reconnects", n.reconnects);
	report_u64(&c->report, "key_directory_requests", n.key_requests);
	report_environment(&c->report, &c->servers, c->settled);
	if (c->done < p->n || lost)
		report_fail(&c->report,
			    "of %u messages, %u were acked and %u fully delivered; %" PRIu64
			    " envelopes are missing and %zu are waiting for keys: %s",
			    p->n, c->settled, c->done, lost, n.waiting, n.last_error);
	report_missing(c);
	if (reordered)
		report_fail(&c->report, "%" PRIu64 " envelopes are out of order", reordered);
	/* Resend requests are not failures: they are the normal recovery from a late key. */
	if (n.unreadable || n.lost || n.device_mismatches || n.plain)
		report_fail(&c->report,
			    "%" PRIu64 " undecryptable, %" PRIu64 " device mismatches, %" PRIu64
			    " not encrypted: %s",
			    n.unreadable + n.lost, n.device_mismatches, n.plain, n.last_error);
}

static int prepare(struct encrypted_run *c, const struct traffic *t, struct err *e)
{
	struct registration_config registration = {
		.gateways = c->o->gateways,
		.admins = c->o->admins,
		.progress = on_registration_progress,
		.arg = c,
	};
	struct e2ee_pool_config cfg = {
		.gateways = c->o->gateways,
		.text = on_text,
		.settled = on_settled,
		.group = on_group,
		.arg = c,
	};
	int rv = servers_open(&c->servers, c->o, e);

	if (rv)
		return rv;
	/* The run does not use TLS. Loading the system's CA certificates for each of thousands
	 * of devices would take minutes and gigabytes. */
	setenv("SSL_CERT_FILE", "/dev/null", 1);
	c->run_id = rand_u64(&rand_real);
	plan_build(&c->plan, t, c->o->groups, c->o->seed);
	c->registered = xcalloc(c->plan.n_devices, sizeof *c->registered);
	cfg.vault = registration.vault = c->vault = vault_new(&rand_real);
	cfg.n = c->plan.n_devices;
	registration.accounts = c->plan.n_accounts;
	registration.devices = c->plan.devices;
	rv = register_accounts(&registration, c->registered, &c->registration, e);
	if (!rv)
		rv = e2ee_pool_open(&c->pool, &cfg, e);
	return rv ? rv : connect_and_create_groups(c, e);
}

int bench_corpus_encrypted(const struct options *o, struct traffic *t)
{
	struct encrypted_run *c = xcalloc(1, sizeof *c);
	struct err e = { 0 };
	uint32_t i;
	int rv;

	c->o = o;
	report_init(&c->report, o, "corpus --encrypted");
	report_text(&c->report, "traffic",
		    o->file ? o->file : "synthetic, modelled on the NUS SMS corpus");
	if (prepare(c, t, &e)) {
		report_fail(&c->report, "%s", e.msg);
	} else {
		double cpu = cpu_s();

		report_population(c);
		send_all(c);
		report_results(c, cpu_s() - cpu);
	}
	e2ee_pool_close(c->pool);
	for (i = 0; c->registered && i < c->plan.n_devices; i++)
		registered_device_release(&c->registered[i]);
	free(c->registered);
	vault_free(c->vault);
	plan_release(&c->plan);
	servers_close(&c->servers);
	rv = report_end(&c->report);
	free(c);
	return rv;
}
