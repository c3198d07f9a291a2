/* quipu-sim: a cluster, its gateways and its clients in simulated time.
 *
 * usage: quipu-sim [--seeds N] [--first SEED] [--jobs N] [--until-failure]
 *        quipu-sim --seed SEED [--quiet]
 *        quipu-sim --describe SEED
 *
 * The seed determines the whole run, so the same seed gives the same trace hash. --seed prints
 * the trace. The exit status is 1 if a seed failed. */
#include "base/server/logf.h"
#include "tests/sim/run.h"

#include <getopt.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define JOBS_MAX 64

struct totals {
	uint64_t passed, failed, events, sim_us;
	uint64_t sends, acked, delivered, faults, crashes, reads, pages;
	uint64_t trimmed, compactions, gaps;
	uint64_t lost, duplicated, reordered;
	struct coverage coverage;
};

static void add_result(struct totals *t, const struct run_result *result)
{
	t->passed += result->ok;
	t->failed += !result->ok;
	t->events += result->events;
	t->sim_us += result->sim_us;
	t->sends += result->sends;
	t->acked += result->acked;
	t->delivered += result->delivered;
	t->faults += result->faults;
	t->crashes += result->crashes;
	t->reads += result->reads;
	t->pages += result->pages;
	t->trimmed += result->trimmed;
	t->compactions += result->compactions;
	t->gaps += result->gaps;
	t->lost += result->lost;
	t->duplicated += result->duplicated;
	t->reordered += result->reordered;
	coverage_add(&t->coverage, &result->coverage);
}

/* Adds field by field, which relies on struct totals containing only uint64_t counters. */
static void totals_add(struct totals *t, const struct totals *result)
{
	uint64_t *sum = (uint64_t *)t;
	size_t i;

	for (i = 0; i < sizeof *t / sizeof *sum; i++)
		sum[i] += ((const uint64_t *)result)[i];
}

static void describe(uint64_t seed)
{
	struct params p;

	params_draw(&p, seed);
	params_print(&p, "  ", stdout);
}

static void print_seed(uint64_t seed, const struct run_result *result, const char *program)
{
	if (result->ok) {
		printf("seed %" PRIu64 ": ok  trace %016" PRIx64 "  %" PRIu64 " acked, %" PRIu64
		       " delivered, %" PRIu64 " faults, %" PRIu64 " crashes, %" PRIu64 " events\n",
		       seed, result->trace_hash, result->acked, result->delivered, result->faults,
		       result->crashes, result->events);
	} else {
		printf("seed %" PRIu64 ": FAILED  trace %016" PRIx64 "\n  %s\n"
		       "  reproduce: %s --seed %" PRIu64 "\n",
		       seed, result->trace_hash, result->failure, program, seed);
		describe(seed);
	}
	fflush(stdout);
}

static double cpu_s(void)
{
	struct rusage self, workers;

	getrusage(RUSAGE_SELF, &self);
	getrusage(RUSAGE_CHILDREN, &workers);
	return (double)(self.ru_utime.tv_sec + workers.ru_utime.tv_sec) +
	       (double)(self.ru_utime.tv_usec + workers.ru_utime.tv_usec) / 1e6;
}

/* Runs a seed again and checks that the trace is the same, so that failures are reproducible. */
static bool is_reproducible(uint64_t seed, const struct run_result *first)
{
	struct run_result second;

	run_seed(seed, false, &second);
	if (second.trace_hash == first->trace_hash && second.events == first->events)
		return true;
	printf("seed %" PRIu64 ": FAILED  not repeatable: trace %016" PRIx64 " and %016" PRIx64
	       "\n",
	       seed, first->trace_hash, second.trace_hash);
	return false;
}

/* A failed assertion aborts the process. These let the signal handler report the seed. */
static uint64_t current_seed;
static const char *current_program;

static void on_abort(int sig)
{
	fflush(stdout);
	printf("seed %" PRIu64 ": FAILED  signal %d\n  the simulator crashed\n"
	       "  reproduce: %s --seed %" PRIu64 "\n",
	       current_seed, sig, current_program, current_seed);
	describe(current_seed);
	fflush(stdout);
	signal(sig, SIG_DFL);
	raise(sig);
}

static void run(uint64_t seed, bool verbose, struct run_result *result)
{
	current_seed = seed;
	run_seed(seed, verbose, result);
}

/* Memory shared by the worker processes. */
struct shared {
	volatile sig_atomic_t stop; /* set after a failure with --until-failure */
	_Atomic uint64_t next;	    /* index of the next seed to run */
	struct totals totals[JOBS_MAX];
};

static void run_worker(struct shared *s, unsigned self, uint64_t first, uint64_t n,
		       bool until_failure, const char *program)
{
	struct totals *t = &s->totals[self];
	uint64_t i;

	while (!s->stop && (i = s->next++) < n) {
		struct run_result result;

		run(first + i, false, &result);
		if (result.ok && i % 50 == 0)
			result.ok = is_reproducible(first + i, &result);
		add_result(t, &result);
		print_seed(first + i, &result, program);
		if (!result.ok && until_failure)
			s->stop = 1;
	}
	coverage_count(&t->coverage);
}

static void fork_workers(struct shared *s, unsigned jobs, uint64_t first, uint64_t n,
			 bool until_failure, const char *program)
{
	pid_t pids[JOBS_MAX];
	unsigned i;
	int status;

	fflush(stdout);
	for (i = 0; i < jobs; i++) {
		pids[i] = fork();
		if (pids[i] < 0) {
			perror("quipu-sim: fork");
			exit(2);
		}
		if (!pids[i]) {
			run_worker(s, i, first, n, until_failure, program);
			fflush(stdout);
			_exit(0);
		}
	}
	for (i = 0; i < jobs; i++)
		if (waitpid(pids[i], &status, 0) != pids[i] || status)
			s->totals[i].failed++; /* on_abort() has printed the seed */
}

static int run_many(uint64_t first, uint64_t n, unsigned jobs, bool until_failure,
		    const char *program)
{
	struct shared *s = mmap(NULL, sizeof *s, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS,
				-1, 0);
	struct totals t;
	unsigned i;

	if (s == MAP_FAILED) {
		perror("quipu-sim: mmap");
		return 2;
	}
	if (jobs > 1)
		fork_workers(s, jobs, first, n, until_failure, program);
	else
		run_worker(s, 0, first, n, until_failure, program);
	t = s->totals[0];
	for (i = 1; i < jobs; i++)
		totals_add(&t, &s->totals[i]);
	munmap(s, sizeof *s);
	printf("%" PRIu64 " seeds, %.0f s simulated, %" PRIu64 " events, %" PRIu64
	       " faults, %" PRIu64 " crashes, %.1f s of CPU\n",
	       t.passed + t.failed, (double)t.sim_us / 1e6, t.events, t.faults, t.crashes, cpu_s());
	printf("%" PRIu64 " sent, %" PRIu64 " acked, %" PRIu64 " delivered, %" PRIu64
	       " pages, %" PRIu64 " linearizable reads\n",
	       t.sends, t.acked, t.delivered, t.pages, t.reads);
	printf("%" PRIu64 " records trimmed, %" PRIu64 " segments compacted, %" PRIu64
	       " gaps reported\n",
	       t.trimmed, t.compactions, t.gaps);
	coverage_print(&t.coverage, stdout);
	printf("%" PRIu64 " lost, %" PRIu64 " duplicated, %" PRIu64 " reordered\n", t.lost,
	       t.duplicated, t.reordered);
	printf("%" PRIu64 " passed, %" PRIu64 " failed\n", t.passed, t.failed);
	return t.failed != 0;
}

static void print_line(void *arg, const char *line)
{
	(void)arg;
	printf("            %s\n", line);
}

static void drop_line(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static int usage(void)
{
	fprintf(stderr, "usage: quipu-sim [--seeds N] [--first SEED] [--jobs N] "
			"[--until-failure]\n"
			"       quipu-sim --seed SEED [--quiet]\n"
			"       quipu-sim --describe SEED\n");
	return 2;
}

int main(int argc, char **argv)
{
	static const struct option options[] = {
		{ "seed", required_argument, NULL, 's' },
		{ "describe", required_argument, NULL, 'd' },
		{ "seeds", required_argument, NULL, 'n' },
		{ "first", required_argument, NULL, 'f' },
		{ "quiet", no_argument, NULL, 'q' },
		{ "jobs", required_argument, NULL, 'j' },
		{ "until-failure", no_argument, NULL, 'u' },
		{ NULL, 0, NULL, 0 },
	};
	uint64_t seed = 0, first = 1, n = 60, jobs = 1;
	bool single_seed = false, quiet = false, until_failure = false;
	struct run_result result;
	int c;

	while ((c = getopt_long(argc, argv, "", options, NULL)) != -1) {
		switch (c) {
		case 's':
			seed = strtoull(optarg, NULL, 10);
			single_seed = true;
			break;
		case 'd':
			printf("seed %s\n", optarg);
			describe(strtoull(optarg, NULL, 10));
			return 0;
		case 'n':
			n = strtoull(optarg, NULL, 10);
			break;
		case 'f':
			first = strtoull(optarg, NULL, 10);
			break;
		case 'j':
			jobs = strtoul(optarg, NULL, 10);
			if (!jobs || jobs > JOBS_MAX)
				return usage();
			break;
		case 'q':
			quiet = true;
			break;
		case 'u':
			until_failure = true;
			break;
		default:
			return usage();
		}
	}
	if (optind < argc)
		return usage();
	current_program = argv[0];
	signal(SIGABRT, on_abort);
	signal(SIGSEGV, on_abort);
	setvbuf(stdout, NULL, _IOFBF, 1 << 16);
	log_set_sink(single_seed && !quiet ? print_line : drop_line, NULL);
	if (!single_seed)
		return run_many(first, n, (unsigned)jobs, until_failure, argv[0]);
	run(seed, !quiet, &result);
	if (result.ok)
		result.ok = is_reproducible(seed, &result);
	print_seed(seed, &result, argv[0]);
	return !result.ok;
}
