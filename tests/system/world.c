/* Runs one seed. Each seed has its own configuration, subset of the workloads and pace for each of
 * them (swarm testing), so that frequent actions do not mask rare combinations. */
#include "consensus/node_info.h"
#include "services/account/quota.h"
#include "tests/system/world.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define CHECK_PAUSE_US (2 * SECONDS) /* doubles up to the next value */
#define CHECK_PAUSE_MAX_US (64 * SECONDS)
#define AFTERMATH_US (70 * SECONDS) /* for which the final state must stay as it is */
#define DRAWS_MAX 100		    /* the options may exclude every hostile workload */

struct world world;

const struct workload *const all_workloads[] = {
#define WORKLOAD(name) &name##_workload,
#include "tests/system/workloads.tbl"
#undef WORKLOAD
	NULL
};

static struct outcome *outcome;
static char unmet[300];	    /* the first expectation that the current check has not met */
static unsigned n_tasks[2]; /* running steps that end with the storm, and with the calm */

/* ---- Helpers for workloads --------------------------------------------------------------- */

uint64_t now_us(void)
{
	return world.cluster.sim.now_us;
}

uint64_t random_below(uint64_t n)
{
	return rand_below(&world.rand, n);
}

bool one_in(unsigned n)
{
	return !random_below(n);
}

bool world_has(const struct workload *workload)
{
	FOR_WORKLOADS(w)
		if (*w == workload)
			return true;
	return false;
}

void coverage_add(struct counter counters[COUNTERS_MAX], const char *name, uint64_t n)
{
	struct counter *c = counters;

	while (c->name[0] && strncmp(c->name, name, sizeof c->name - 1))
		AN(++c < counters + COUNTERS_MAX - 1);
	snprintf(c->name, sizeof c->name, "%.47s", name);
	c->n += n;
}

void count(const char *fmt, ...)
{
	char name[sizeof outcome->counters[0].name];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(name, sizeof name, fmt, ap);
	va_end(ap);
	coverage_add(outcome->counters, name, 1);
}

void expect(bool condition, const char *fmt, ...)
{
	va_list ap;

	if (condition || unmet[0])
		return;
	va_start(ap, fmt);
	vsnprintf(unmet, sizeof unmet, fmt, ap);
	va_end(ap);
}

static bool holds(void (*check)(void))
{
	unmet[0] = 0;
	check();
	if (unmet[0])
		trace("not yet: %s", unmet);
	return !unmet[0];
}

bool eventually(void (*check)(void))
{
	uint64_t waited = 0, pause = CHECK_PAUSE_US;

	for (; !holds(check); waited += pause) {
		if (waited >= PATIENCE_US) {
			violation("%s", unmet);
			return false;
		}
		pause = waited && pause < CHECK_PAUSE_MAX_US ? 2 * pause : pause;
		task_sleep(pause);
	}
	return true;
}

/* ---- Configuration ----------------------------------------------------------------------- */

static bool list_has(const char *list, const char *name)
{
	for (size_t n; list && *list; list += n + (list[n] == ',')) {
		n = strcspn(list, ",");
		if (n == strlen(name) && !strncmp(list, name, n))
			return true;
	}
	return false;
}

static bool is_selected(const struct workload *w, const struct run_options *options)
{
	bool drawn = (!w->hostile || options->hostile) && !w->known_fault &&
		     random_below(100) < w->percent;

	return !list_has(options->without, w->name) &&
	       (list_has(options->with, w->name) || (drawn && !options->only));
}

static void select_workloads(const struct run_options *options)
{
	char *names = outcome->workloads;
	unsigned draws = 0;

	do {
		const struct workload **next = world.workloads;

		for (const struct workload *const *w = all_workloads; *w; w++)
			if (is_selected(*w, options)) {
				*next++ = *w;
				world.hostile |= (*w)->hostile;
			}
		*next = NULL;
	} while (options->hostile && !world.hostile && ++draws < DRAWS_MAX);
	FOR_WORKLOADS(w) {
		count("seeds with %s", (*w)->name);
		snprintf(names + strlen(names), sizeof outcome->workloads - strlen(names), "%s%s",
			 *names ? "," : "", (*w)->name);
	}
}

static void configure_cluster(struct sim_cluster_config *c)
{
	sim_cluster_config_small(c);
	c->nodes = (unsigned)PICK(1, 1, 3);
	c->node.shards = (uint32_t)PICK(1, 2, 3);
	c->node.election_ms = 1000;
	c->node.heartbeat_ms = 200;
	c->node.settings = quota_to_settings((struct quota_config){ .sends = { 1000, 1000 },
								    .non_contact = { 20, 1000 },
								    .storage_bytes = 128u << 20 });
	c->node.disk_pressure =
		(struct disk_pressure_config){ .warn = 85, .refuse = 92, .readonly = 97 };
	c->node.retention = (struct retention_config){ .enabled = true,
						       .period_ms = PICK(5000, 60000),
						       .rate = 64u << 20,
						       .roll_ms = PICK(10000, 86400000),
						       .min_live_percent = 30 };
	c->net = (struct net_sim_config){ .delay_min_us = 50, .delay_max_us = PICK(200, 5000) };
	c->conn_min_us = 200;
	c->conn_max_us = PICK(2 * MS, 30 * MS, 100 * MS);
}

/* ---- Phases ------------------------------------------------------------------------------ */

static bool cluster_is_ready(void *arg)
{
	(void)arg;
	for (unsigned i = 1; i <= world.config.nodes; i++)
		if (!world.cluster.nodes[i].node || !node_ready(world.cluster.nodes[i].node))
			return false;
	return true;
}

/* The first two users are always friends. Of the other pairs, about half start as strangers. */
static void create_users(void)
{
	for (unsigned n = (unsigned)PICK(3, 3, 4, 5); n; n--)
		account_register(device_new(user_new()));
	FOR_USERS(a)
		for (struct user *b = world.users; b < a; b++) {
			if (a->index > 1 && one_in(2))
				continue;
			account_name_contact(a->primary, b);
			account_name_contact(b->primary, a);
			a->friends |= BIT(b);
			b->friends |= BIT(a);
		}
	FOR_USERS(u)
		AWAIT(u->primary, quipu_sync);
}

static void repeat_step(void *arg)
{
	const struct workload *w = *(const struct workload **)arg;
	enum phase last = w->steps_in_calm ? PHASE_CALM : PHASE_STORM;
	uint64_t pause_us = w->pause_us * PICK(1, 2, 2, 4) / 2;

	for (;;) {
		task_sleep(random_below(2 * pause_us));
		if (world.phase > last)
			break;
		w->step();
	}
	n_tasks[w->steps_in_calm]--;
}

static bool is_zero(void *n)
{
	return !*(unsigned *)n;
}

static void enter_phase(enum phase phase, const char *name)
{
	trace("phase: %s", name);
	world.phase = phase;
	if (phase >= PHASE_CALM &&
	    !task_until(is_zero, &n_tasks[phase - PHASE_CALM], 2 * PATIENCE_US))
		violation("a workload did not complete its last action");
}

static void check_all(void)
{
	ledger_check();
	CALL_WORKLOADS(check);
}

static void run_phases(void *arg)
{
	(void)arg;
	if (!task_until(cluster_is_ready, NULL, PATIENCE_US))
		violation("the cluster did not become ready");
	create_users();
	CALL_WORKLOADS(setup);

	enter_phase(PHASE_STORM, "storm");
	for (const struct workload **w = world.workloads; *w; w++) {
		if (!(*w)->step)
			continue;
		n_tasks[(*w)->steps_in_calm]++;
		task_start(&world.cluster.sim, repeat_step, w);
	}
	task_sleep(PICK(15, 30, 60) * SECONDS);

	sim_faults_heal(&world.faults);
	world.media.fail_permille = world.media.lost_permille = 0;
	FOR_DEVICES(d)
		sqlite_sim_crash_at(d->disk, 0, false);
	enter_phase(PHASE_CALM, "calm");
	CALL_WORKLOADS(calm);

	enter_phase(PHASE_FINISH, "finish");
	CALL_WORKLOADS(finish);
	if (eventually(check_all)) {
		CALL_WORKLOADS(after_checks);
		task_sleep(AFTERMATH_US);
		eventually(check_all);
	}
	outcome->finished = true;
}

static void forbid_real_randomness(struct rand *r, void *p, size_t n)
{
	(void)r;
	(void)p;
	(void)n;
	WRONG("simulated code has used rand_real");
}

void world_run(uint64_t seed, const struct run_options *options, struct outcome *out)
{
	outcome = out;
	rand_real.fill = forbid_real_randomness;
	rand_seeded(&world.rand, seed ^ 0x73797374656dull);
	world.directory = options->directory;
	world.config.seed = seed;
	world.faults = (struct sim_faults){ .cluster = &world.cluster, .rand = &world.rand };
	select_workloads(options);
	configure_cluster(&world.config);
	conf_init(&world.conf);
	CALL_WORKLOADS(configure);

	sim_cluster_init(&world.cluster, &world.config);
	world.cluster.sim.verbose = options->verbose;
	trace("%u nodes, %u shards; workloads %s", world.config.nodes, world.config.node.shards,
	      out->workloads);
	servers_init();
	task_start(&world.cluster.sim, run_phases, NULL);
	while (!out->finished && !world.cluster.failure[0] && sim_cluster_step(&world.cluster))
		continue;

	for (enum fault f = 0; f < FAULTS; f++) {
		char name[sizeof out->counters[0].name];

		snprintf(name, sizeof name, "server fault: %s", fault_name(f));
		if (world.faults.injected[f])
			coverage_add(out->counters, name, world.faults.injected[f]);
	}
	coverage_add(out->counters, "events", world.cluster.sim.events);
	memcpy(out->failure, world.cluster.failure, sizeof out->failure);
	out->trace_hash = world.cluster.sim.trace_hash;
	out->finished = true;
}
