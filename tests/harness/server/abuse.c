/* `quipu-harness abuse`: runs each attack in tests/harness/server/attack.c against a cluster while
 * ordinary accounts, the bystanders, send messages through all of its gateways. It checks that
 * the bystanders are unaffected.
 *
 * Bystanders send on a fixed schedule, whether or not earlier sends were acknowledged, so a
 * stall is not hidden by a pause in the load. Any error response or lost connection counts as a
 * failure, even if a retry succeeds. */
#include "base/alloc.h"
#include "services/command.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/server/attack.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/setup.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BYSTANDERS 48 /* senders; each has a recipient of its own */
#define USERS (2 * BYSTANDERS + ATTACK_ACCOUNTS)
#define SEND_EVERY_US 5000
#define SAMPLE_EVERY 20 /* sends between samples of the servers' memory */
#define WAIT_MS 15000
#define SETTLE_S 6 /* election-free time that shows leader balancing has finished */
#define SETTLE_MAX_S 90
#define ATTACK_BYTES_MIN 16384 /* an attack that sends less has tested nothing */
#define ACK_P99_MAX_US 100000
#define GROWTH_MAX (128u << 20)

struct abuse {
	const struct harness_options *o;
	const struct attack *attack;
	struct servers *servers;
	const uint64_t *rss_before; /* per server, before the first attack */
	struct user *users;	    /* senders, recipients, attackers */
	struct fleet fleet;
	struct fleet_device senders[BYSTANDERS];
	struct attacker attacker;
	struct hist ack;
	uint64_t sends;
	uint64_t growth; /* largest increase of one server's resident memory, in bytes */
};

static uint64_t resident_bytes(pid_t pid)
{
	char *path = xasprintf("/proc/%d/statm", (int)pid);
	FILE *f = fopen(path, "re");
	uint64_t pages = 0;

	free(path);
	if (f) {
		if (fscanf(f, "%*u %" SCNu64, &pages) != 1)
			pages = 0;
		fclose(f);
	}
	return pages * (uint64_t)sysconf(_SC_PAGESIZE);
}

/* Sums the highest Raft term of each shard. Every election raises a term. */
static int sum_terms(const struct servers *servers, uint64_t *sum, struct err *e)
{
	uint64_t terms[SHARDS_MAX] = { 0 };
	unsigned i;

	*sum = 0;
	for (i = 0; i < servers->n; i++) {
		json_t *response = admin_call(servers->node[i].path, "shards", NULL, e), *shard;
		size_t k;

		if (!response)
			return e->code;
		json_array_foreach(json_object_get(response, "shards"), k, shard) {
			uint64_t term = json_integer_value(json_object_get(shard, "term"));

			if (k < SHARDS_MAX && term > terms[k]) {
				*sum += term - terms[k];
				terms[k] = term;
			}
		}
		json_decref(response);
	}
	return 0;
}

static int wait_for_stable_leaders(const struct servers *servers, struct err *e)
{
	uint64_t previous = 0, terms;
	unsigned s, stable = 0;

	for (s = 0; s < SETTLE_MAX_S; s++, sleep(1)) {
		if (sum_terms(servers, &terms, e))
			return e->code;
		stable = terms == previous ? stable + 1 : 0;
		previous = terms;
		if (stable == SETTLE_S || servers->n == 1)
			return 0;
	}
	return err_set(e, ERR_TIMEOUT,
		       "cannot start the attacks: the idle cluster keeps holding elections");
}

static void on_ack(struct fleet_device *dev, struct pending_send *s, const struct wire *w)
{
	struct abuse *abuse = dev->fleet->arg;

	if (w)
		hist_add(&abuse->ack, bench_now_us() - s->start_us);
}

static int connect_bystanders(struct abuse *abuse, struct err *e)
{
	int rv = users_create(&abuse->o->common, abuse->users, USERS, e);
	struct setup_client client;
	unsigned i;

	setup_open(&client, abuse->fleet.names[0], NULL);
	abuse->fleet.on_ack = on_ack;
	abuse->fleet.arg = abuse;
	for (i = 0; i < BYSTANDERS && !rv; i++) {
		const struct user *u = &abuse->users[i];

		device_init(&abuse->senders[i], &abuse->fleet, u->account, u->device,
			    xstrdup(u->token), i);
		device_connect(&abuse->senders[i]);
		rv = setup_contact(&client, u + BYSTANDERS, u->account, false, e);
	}
	setup_close(&client);
	if (!rv && !fleet_wait_live(&abuse->fleet, BYSTANDERS, WAIT_MS))
		rv = err_set(e, ERR_TIMEOUT, "cannot connect the bystanders: %s",
			     abuse->fleet.stats.last_error);
	return rv;
}

static void sample_memory(struct abuse *abuse)
{
	unsigned i;

	for (i = 0; i < abuse->servers->n; i++) {
		uint64_t rss = resident_bytes(abuse->servers->node[i].pid);

		if (rss > abuse->rss_before[i] + abuse->growth)
			abuse->growth = rss - abuse->rss_before[i];
	}
}

/* An attack lasts for --seconds. On a slow machine it continues for up to WAIT_MS more, until it
 * has sent enough to count as an attack. */
static bool attack_continues(const struct abuse *abuse)
{
	uint64_t elapsed_ms = abuse->sends * SEND_EVERY_US / 1000,
		 duration_ms = abuse->o->common.seconds * 1000ull;

	if (atomic_load(&abuse->attacker.bytes) < ATTACK_BYTES_MIN)
		duration_ms += WAIT_MS;
	return elapsed_ms < duration_ms;
}

static void run_bystanders(struct abuse *abuse)
{
	static const uint8_t body[256];
	uint64_t start_us = bench_now_us();

	for (; attack_continues(abuse); abuse->sends++) {
		size_t i = abuse->sends % BYSTANDERS;
		struct fleet_device *dev = &abuse->senders[i];

		while (bench_now_us() < start_us + abuse->sends * SEND_EVERY_US)
			fleet_poll(&abuse->fleet, 1);
		if (device_can_send(dev))
			dev->last_to_seq = device_send(dev, abuse->users[BYSTANDERS + i].account,
						       dev->last_to_seq, body, sizeof body,
						       abuse->sends);
		if (abuse->sends % SAMPLE_EVERY == 0)
			sample_memory(abuse);
	}
	start_us = bench_now_us();
	while (abuse->ack.count < abuse->sends && bench_now_us() < start_us + WAIT_MS * 1000ull)
		fleet_poll(&abuse->fleet, 1);
}

static void *attack_thread(void *arg)
{
	struct abuse *abuse = arg;
	int rv = abuse->attack->run(&abuse->attacker);

	atomic_store(&abuse->attacker.started, true);
	return rv ? &abuse->attacker.err : NULL;
}

static void report_results(const struct abuse *abuse, struct report *r, uint64_t elections)
{
	const struct fleet_stats *own = &abuse->fleet.stats,
				 *hostile = &abuse->attacker.fleet.stats;
	uint64_t failures = abuse->sends - abuse->ack.count + own->retries + own->reconnects;
	uint64_t attacker_bytes = atomic_load(&abuse->attacker.bytes);

	report_real(r, "seconds", (double)(abuse->sends * SEND_EVERY_US) / 1e6);
	report_u64(r, "attacker_bytes", attacker_bytes);
	report_u64(r, "attacker_sends_acked", hostile->acks);
	report_u64(r, "elections", elections);
	report_u64(r, "bystander_sends", abuse->sends);
	report_u64(r, "bystander_failures", failures);
	report_hist(r, "bystander_ack", &abuse->ack);
	report_u64(r, "memory_growth_mib", abuse->growth >> 20);
	report_real(r, "server_cpu_s", (double)servers_cpu_us(abuse->servers) / 1e6);
	if (attacker_bytes < ATTACK_BYTES_MIN)
		report_fail(r, "the attack sent fewer than %d bytes", ATTACK_BYTES_MIN);
	if (elections)
		report_fail(r, "the attack caused elections");
	if (failures)
		report_fail(r, "sends of bystanders failed: %s", own->last_error);
	if (hist_percentile(&abuse->ack, 0.99) >= ACK_P99_MAX_US)
		report_fail(r, "ack p99 is not under %d ms", ACK_P99_MAX_US / 1000);
	if (abuse->growth >= GROWTH_MAX)
		report_fail(r, "memory growth is not under %u MiB per node", GROWTH_MAX >> 20);
	if (abuse->servers->exits)
		report_fail(r, "a server exited");
}

static int measure_attack(struct abuse *abuse, struct report *r, struct err *e)
{
	uint64_t terms_before, terms;
	pthread_t thread;
	void *failed;

	if (fleet_init(&abuse->fleet, abuse->o->common.gateways, abuse->o->common.window, e) ||
	    fleet_init(&abuse->attacker.fleet, abuse->o->common.gateways, abuse->o->common.window,
		       e) ||
	    connect_bystanders(abuse, e) || sum_terms(abuse->servers, &terms_before, e))
		return e->code;
	abuse->attacker.victim = &abuse->users[BYSTANDERS];
	abuse->attacker.accounts = &abuse->users[USERS - ATTACK_ACCOUNTS];
	AZ(pthread_create(&thread, NULL, attack_thread, abuse));
	servers_reset_counters(abuse->servers);
	while (!atomic_load(&abuse->attacker.started))
		fleet_poll(&abuse->fleet, 1);
	run_bystanders(abuse);
	atomic_store(&abuse->attacker.stop, true);
	pthread_join(thread, &failed);
	if (failed)
		report_fail(r, "cannot run the attack: %s", abuse->attacker.err.msg);
	servers_sample(abuse->servers);
	if (sum_terms(abuse->servers, &terms, e))
		return e->code;
	report_results(abuse, r, terms - terms_before);
	return 0;
}

/* Returns an exit status. */
static int run_attack(const struct harness_options *o, const struct attack *attack,
		      struct servers *servers, const uint64_t *rss_before)
{
	struct abuse *abuse = xcalloc(1, sizeof *abuse);
	struct err e = { 0 };
	struct report r;
	unsigned i;

	abuse->o = o;
	abuse->attack = attack;
	abuse->servers = servers;
	abuse->rss_before = rss_before;
	abuse->users = xcalloc(USERS, sizeof *abuse->users);
	report_init(&r, &o->common, "abuse");
	report_text(&r, "attack", attack->name);
	if (measure_attack(abuse, &r, &e))
		report_fail(&r, "%s", e.msg);
	for (i = 0; i < BYSTANDERS && abuse->senders[i].fleet; i++)
		device_release(&abuse->senders[i]);
	fleet_release(&abuse->fleet);
	if (abuse->attacker.fleet.in)
		fleet_release(&abuse->attacker.fleet);
	users_free(abuse->users, USERS);
	free(abuse);
	return report_end(&r);
}

static bool is_selected(const struct harness_options *o, const struct attack *a)
{
	return !o->common.only || strcmp(o->common.only, a->name) == 0;
}

static bool validate_selection(const struct harness_options *o)
{
	const struct attack *a;

	for (a = attacks; a->name; a++)
		if (is_selected(o, a))
			return true;
	fprintf(stderr, "quipu-harness: unknown attack \"%s\"; --only accepts:\n", o->common.only);
	for (a = attacks; a->name; a++)
		fprintf(stderr, "  %s\n", a->name);
	return false;
}

int bench_abuse(const struct harness_options *o)
{
	uint64_t rss_before[SERVERS_MAX];
	const struct attack *a;
	struct servers servers;
	struct err e = { 0 };
	int status = 0;
	unsigned i;

	if (!validate_selection(o))
		return 2;
	if (servers_open(&servers, &o->common, &e) || wait_for_stable_leaders(&servers, &e)) {
		fprintf(stderr, "quipu-harness: abuse: %s\n", e.msg);
		servers_close(&servers);
		return 1;
	}
	/* One baseline for all attacks: memory that the allocator kept after one attack
	 * would hide the growth during the next. */
	for (i = 0; i < servers.n; i++)
		rss_before[i] = resident_bytes(servers.node[i].pid);
	for (a = attacks; a->name; a++)
		if (is_selected(o, a))
			status |= run_attack(o, a, &servers, rss_before);
	servers_close(&servers);
	return status;
}
