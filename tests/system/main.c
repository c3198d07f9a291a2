/* quipu-system-sim: devices, gateways and a cluster in simulated time. See world.h.
 *
 * Each seed runs in a process of its own, so a failed assertion ends only that seed. The exit
 * status is 1 if a seed failed. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "tests/system/world.h"

#include <ftw.h>
#include <getopt.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define JOBS_MAX 64
#define REPEAT_EVERY 25 /* seeds; these run twice, and must give the same trace */
#define CPU_SECONDS_MAX 600

static const char usage[] =
	"usage: quipu-system-sim [--seeds N] [--first SEED] [--jobs N] [--until-failure] [MIX]\n"
	"       quipu-system-sim --seed SEED [--quiet] [MIX]\n"
	"MIX changes the workloads that each seed selects:\n"
	"       --with A,B  --without A,B  --only A,B\n"
	"       --hostile: each seed has a hostile server\n";

struct job {
	pid_t pid; /* 0 if the slot is free */
	uint64_t seed;
	bool repeating;
	uint64_t first_hash; /* of the first run, while repeating */
	char *directory;
	struct outcome *outcome;
};

static struct {
	struct run_options run;
	uint64_t first, seeds, jobs;
	bool until_failure;
	const char *program;
	char mix[600]; /* the options that a reproduction needs */
} options = { .first = 1, .seeds = 30, .jobs = 1 };

static struct counter totals[COUNTERS_MAX];
static uint64_t passed, failed;

static void on_log_line(void *arg, const char *line)
{
	(void)arg;
	if (options.run.verbose)
		printf("            %s\n", line);
}

static void start_job(struct job *j)
{
	/* The servers sync their key files, which is slow on a disk. */
	const char *parent = getenv("TMPDIR") ?: access("/dev/shm", W_OK) ? "/tmp" : "/dev/shm";

	j->directory = xasprintf("%s/quipu-system-sim.XXXXXX", parent);
	memset(j->outcome, 0, sizeof *j->outcome);
	fflush(stdout);
	if (!mkdtemp(j->directory) || (j->pid = fork()) < 0) {
		perror("quipu-system-sim: cannot start a seed");
		exit(2);
	}
	if (j->pid)
		return;
	setrlimit(RLIMIT_CPU, &(struct rlimit){ CPU_SECONDS_MAX, CPU_SECONDS_MAX });
	options.run.directory = j->directory;
	options.run.verbose &= !j->repeating;
	/* Shifts the heap, so that a dependence on addresses changes the trace. */
	for (size_t size = 16; j->repeating && size < 100000; size += size / 4)
		memset(xmalloc(size), 1, size);
	world_run(j->seed, &options.run, j->outcome);
	fflush(stdout);
	_exit(0);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
	(void)st;
	(void)type;
	(void)ftw;
	return remove(path);
}

static void report_seed(const struct job *j)
{
	const struct outcome *o = j->outcome;

	for (const struct counter *c = o->counters; c->name[0]; c++)
		coverage_add(totals, c->name, c->n);
	printf("seed %" PRIu64 ": %s  trace %016" PRIx64 "\n", j->seed,
	       o->failure[0] ? "FAILED" : "ok", o->trace_hash);
	if (o->failure[0])
		printf("  %s\n  workloads: %s\n  reproduce: %s --seed %" PRIu64 "%s%s\n",
		       o->failure, o->workloads, options.program, j->seed,
		       options.run.hostile ? " --hostile" : "", options.mix);
	*(o->failure[0] ? &failed : &passed) += 1;
}

static void end_job(struct job *j, int status)
{
	struct outcome *o = j->outcome;

	j->pid = 0;
	nftw(j->directory, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
	free(j->directory);
	if (status || !o->finished)
		snprintf(o->failure, sizeof o->failure, "the simulator crashed: %s",
			 WIFSIGNALED(status) ? strsignal(WTERMSIG(status)) : "see its output");
	else if (j->repeating && o->trace_hash != j->first_hash)
		snprintf(o->failure, sizeof o->failure,
			 "not repeatable: the first trace was %016" PRIx64, j->first_hash);
	j->repeating = !j->repeating && !o->failure[0] &&
		       (j->seed - options.first) % REPEAT_EVERY == 0;
	j->first_hash = o->trace_hash;
	if (j->repeating)
		start_job(j);
	else
		report_seed(j);
}

static void run_seeds(void)
{
	struct outcome *outcomes = mmap(NULL, options.jobs * sizeof *outcomes,
					PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	struct job jobs[JOBS_MAX] = { 0 };
	uint64_t started = 0;
	int status;
	pid_t pid;

	AN(outcomes != MAP_FAILED);
	do {
		for (unsigned i = 0; i < options.jobs; i++) {
			if (jobs[i].pid || started == options.seeds ||
			    (failed && options.until_failure))
				continue;
			jobs[i] = (struct job){ .seed = options.first + started++,
						.outcome = &outcomes[i] };
			start_job(&jobs[i]);
		}
		pid = wait(&status);
		for (unsigned i = 0; i < options.jobs; i++)
			if (jobs[i].pid == pid)
				end_job(&jobs[i], status);
	} while (pid > 0);
}

static int compare_counters(const void *a, const void *b)
{
	return strcmp(((const struct counter *)a)->name, ((const struct counter *)b)->name);
}

static void print_summary(void)
{
	struct rusage children;
	size_t n = 0, rows;

	for (const struct workload *const *w = all_workloads; *w; w++) {
		char name[sizeof totals[0].name];

		snprintf(name, sizeof name, "seeds with %s", (*w)->name);
		if (!(*w)->hostile || options.run.hostile)
			coverage_add(totals, name, 0);
	}
	while (totals[n].name[0])
		n++;
	qsort(totals, n, sizeof *totals, compare_counters);
	rows = (n + 1) / 2;
	printf("coverage:\n");
	for (size_t i = 0; i < rows; i++) {
		printf("%10" PRIu64 " %-42s", totals[i].n, totals[i].name);
		if (i + rows < n)
			printf("%10" PRIu64 " %s", totals[i + rows].n, totals[i + rows].name);
		putchar('\n');
	}
	for (const struct workload *const *w = all_workloads; *w; w++)
		if ((*w)->known_fault)
			printf("KNOWN FAULT, run only by --with %s: %s\n", (*w)->name,
			       (*w)->known_fault);
	getrusage(RUSAGE_CHILDREN, &children);
	printf("%ld s of CPU\n%" PRIu64 " passed, %" PRIu64 " failed\n",
	       (long)(children.ru_utime.tv_sec + children.ru_stime.tv_sec), passed, failed);
}

/* Returns false if the list names an unknown workload. */
static bool set_mix(const char **field, const char *option, const char *list)
{
	size_t used = strlen(options.mix);

	*field = list;
	snprintf(options.mix + used, sizeof options.mix - used, " --%s %s", option, list);
	for (size_t n; *list; list += n + (list[n] == ',')) {
		const struct workload *const *w = all_workloads;

		n = strcspn(list, ",");
		while (*w && (strlen((*w)->name) != n || strncmp((*w)->name, list, n)))
			w++;
		if (!*w) {
			fprintf(stderr,
				"quipu-system-sim: unknown workload %.*s; "
				"tests/system/workloads.tbl lists them\n",
				(int)n, list);
			return false;
		}
	}
	return true;
}

static bool parse_options(int argc, char **argv)
{
	static const struct option table[] = {
		{ "seed", required_argument, NULL, 's' },
		{ "seeds", required_argument, NULL, 'n' },
		{ "first", required_argument, NULL, 'f' },
		{ "jobs", required_argument, NULL, 'j' },
		{ "with", required_argument, NULL, 'w' },
		{ "without", required_argument, NULL, 'x' },
		{ "only", required_argument, NULL, 'o' },
		{ "hostile", no_argument, NULL, 'h' },
		{ "quiet", no_argument, NULL, 'q' },
		{ "until-failure", no_argument, NULL, 'u' },
		{ "help", no_argument, NULL, '?' },
		{ NULL, 0, NULL, 0 },
	};
	bool valid = true, single = false, quiet = false;
	int c, i;

	while (valid && (c = getopt_long(argc, argv, "", table, &i)) != -1) {
		single |= c == 's';
		quiet |= c == 'q';
		options.run.only |= c == 'o';
		options.run.hostile |= c == 'h';
		options.until_failure |= c == 'u';
		if (c == 's' || c == 'f')
			options.first = strtoull(optarg, NULL, 10);
		else if (c == 'n')
			options.seeds = strtoull(optarg, NULL, 10);
		else if (c == 'j')
			options.jobs = strtoull(optarg, NULL, 10);
		else if (c == 'w' || c == 'o' || c == 'x')
			valid = set_mix(c == 'x' ? &options.run.without : &options.run.with,
					table[i].name, optarg);
		else
			valid = c != '?';
	}
	options.program = argv[0];
	options.seeds = single ? 1 : options.seeds;
	options.run.verbose = single && !quiet;
	return valid && optind == argc && options.jobs && options.jobs <= JOBS_MAX;
}

int main(int argc, char **argv)
{
	if (!parse_options(argc, argv)) {
		fputs(usage, stderr);
		return 2;
	}
	setvbuf(stdout, NULL, _IOLBF, 0); /* an abort must not lose the end of the trace */
	log_set_sink(on_log_line, NULL);
	run_seeds();
	if (options.seeds > 1)
		print_summary();
	return failed != 0;
}
