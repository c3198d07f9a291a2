/* `quipu-bench idle`: measures the server memory and CPU used by idle connections, including
 * their session state, and optionally the time to reconnect after a restart of the gateways.
 *
 * Child processes hold the connections, because of the per-process file descriptor limit. Each
 * child reports its connection count through a pipe. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-bench/commands.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define WARMUP_CONNECTIONS 64 /* connections open at the baseline sample */
#define SPARE_FDS 64
#define LIVE_MS 120000
#define SETTLE_MS 3000
#define PROCS_MAX 64

struct client_counts {
	unsigned live, reconnects;
};

struct client_process {
	pid_t pid;
	int pipe; /* carries the child's counts */
	struct client_counts counts;
};

/* Main loop of a child: keeps `n` devices connected until the parent exits. */
static void hold_connections(const struct options *o, struct user *u, size_t n, unsigned first,
			     int out)
{
	struct fleet f;
	struct err e = { 0 };
	struct fleet_device *p = xcalloc(n, sizeof *p);
	struct client_counts reported = { 0 };
	size_t i;

	if (fleet_init(&f, o->gateways, o->window, &e) || fleet_use_tls(&f, o->ca, &e)) {
		fprintf(stderr, "quipu-bench: %s\n", e.msg);
		_exit(1);
	}
	for (i = 0; i < n; i++) {
		device_init(&p[i], &f, u[i].account, u[i].device, u[i].token, first + (unsigned)i);
		device_connect(&p[i]);
	}
	for (;;) {
		struct pollfd pf = { out, 0, 0 };

		fleet_poll(&f, 100);
		if (f.live != reported.live || f.stats.reconnects != reported.reconnects) {
			struct client_counts counts = { f.live, (unsigned)f.stats.reconnects };

			if (write(out, &counts, sizeof counts) > 0) /* the pipe can be full */
				reported = counts;
		}
		if (poll(&pf, 1, 0) > 0 && pf.revents & (POLLERR | POLLHUP))
			_exit(0); /* the parent has exited */
	}
}

static int start_child(const struct options *o, struct client_process *children, struct user *u,
		       size_t n, unsigned first, struct err *e)
{
	int fds[2];

	if (pipe2(fds, O_CLOEXEC | O_NONBLOCK))
		return err_errno(e, errno, "cannot create a pipe for a client process");
	children->pid = fork();
	if (children->pid < 0)
		return err_errno(e, errno, "cannot start a client process");
	if (children->pid == 0) {
		close(fds[0]);
		hold_connections(o, u, n, first, fds[1]);
	}
	close(fds[1]);
	children->pipe = fds[0];
	children->counts = (struct client_counts){ 0 };
	return 0;
}

/* Returns the sum of the children's latest counts. */
static struct client_counts sum_counts(struct client_process *children, unsigned n)
{
	struct client_counts sum = { 0 }, counts;
	unsigned i;

	for (i = 0; i < n; i++) {
		while (read(children[i].pipe, &counts, sizeof counts) == sizeof counts)
			children[i].counts = counts;
		sum.live += children[i].counts.live;
		sum.reconnects += children[i].counts.reconnects;
	}
	return sum;
}

static int wait_for_counts(const struct options *o, struct client_process *children, unsigned n,
			   struct client_counts target, struct err *e)
{
	uint64_t end = bench_now_us() + LIVE_MS * 1000ull, next = 0;

	for (;; usleep(50000)) {
		struct client_counts now = sum_counts(children, n);

		if (now.live >= target.live && now.reconnects >= target.reconnects)
			return 0;
		if (bench_now_us() > end)
			return err_set(e, ERR_TIMEOUT,
				       "timed out with %u of %u devices connected, %u reconnects",
				       now.live, target.live, now.reconnects);
		if (bench_now_us() > next) {
			next = bench_now_us() + 2000000;
			log_progress(o, "idle: %u of %u devices connected", now.live, target.live);
		}
	}
}

static int measure_reconnect(const struct options *o, struct report *r,
			     struct client_process *children, unsigned n_children, unsigned n,
			     struct err *e)
{
	uint64_t begin_us = bench_now_us();

	log_progress(o, "idle: restarting the gateways");
	if (system(o->restart)) /* the option is a shell command */
		return err_set(e, ERR_UNAVAILABLE, "restart command \"%s\" failed", o->restart);
	if (wait_for_counts(o, children, n_children, (struct client_counts){ n, n }, e))
		return e->code;
	report_real(r, "reconnect_s", seconds_since(begin_us));
	report_u64(r, "reconnects", sum_counts(children, n_children).reconnects);
	return 0;
}

struct memory_sample {
	unsigned live;
	uint64_t rss, anon;
};

/* Grows from `current` to `n` connections, waits until they are live, and samples the servers'
 * memory. */
static int add_connections(const struct options *o, struct user *u, unsigned current, unsigned n,
			   unsigned per_child, struct client_process *children,
			   unsigned *n_children, struct servers *servers,
			   struct memory_sample *sample, struct err *e)
{
	unsigned step;
	int rv;

	for (; current < n; current += step) {
		step = n - current < per_child ? n - current : per_child;
		if (*n_children == PROCS_MAX)
			return err_set(e, ERR_CONFIG, "cannot start more than %d client processes",
				       PROCS_MAX);
		rv = start_child(o, &children[*n_children], u + current, step, current, e);
		if (rv)
			return rv;
		(*n_children)++;
	}
	if (wait_for_counts(o, children, *n_children, (struct client_counts){ .live = n }, e))
		return e->code;
	sleep(SETTLE_MS / 1000);
	servers_sample(servers);
	servers_memory(servers, &sample->rss, &sample->anon);
	sample->live = n;
	return 0;
}

/* Connects in two halves. The first half uses up memory that the servers had freed, so the
 * second shows the cost per connection. Use fresh servers: a large free heap would hide the
 * cost entirely. */
static int measure(const struct options *o, struct report *r, struct servers *servers,
		   struct client_process *children, unsigned *n_children, struct err *e)
{
	unsigned n = o->connections ? o->connections : 15000, per_child;
	struct memory_sample sample[3] = { 0 };
	struct user *u;
	struct client_counts counts;
	struct rlimit rl;
	int rv;

	n = n < 4 * WARMUP_CONNECTIONS ? 4 * WARMUP_CONNECTIONS : n;
	u = xcalloc(n, sizeof *u);
	rv = users_create(o, u, n, e);
	getrlimit(RLIMIT_NOFILE, &rl);
	per_child = (unsigned)(rl.rlim_cur < 20000 ? rl.rlim_cur : 20000) - SPARE_FDS;
	if (o->procs && n / o->procs + 1 < per_child)
		per_child = n / o->procs + 1;
	if (!rv)
		rv = add_connections(o, u, 0, WARMUP_CONNECTIONS, per_child, children, n_children,
				     servers, &sample[0], e);
	if (!rv)
		rv = add_connections(o, u, WARMUP_CONNECTIONS, n / 2, per_child, children,
				     n_children, servers, &sample[1], e);
	if (!rv)
		rv = add_connections(o, u, n / 2, n, per_child, children, n_children, servers,
				     &sample[2], e);
	if (rv)
		goto out;
	report_u64(r, "connections", n);
	report_u64(r, "client_processes", *n_children);
	report_real(r, "bytes_per_connection",
		    ((double)sample[2].anon - (double)sample[1].anon) /
			    (sample[2].live - sample[1].live));
	report_real(r, "rss_bytes_per_connection",
		    ((double)sample[2].rss - (double)sample[1].rss) /
			    (sample[2].live - sample[1].live));
	report_real(r, "bytes_per_connection_first_half",
		    ((double)sample[1].anon - (double)sample[0].anon) /
			    (sample[1].live - sample[0].live));
	report_u64(r, "anonymous_before", sample[0].anon);
	report_u64(r, "anonymous_after", sample[2].anon);
	/* Idle connections should not use CPU either. */
	servers_reset_counters(servers);
	sleep(o->seconds);
	servers_sample(servers);
	report_real(r, "server_cpu_permille_of_a_core",
		    (double)servers_cpu_us(servers) / 1000.0 / o->seconds);
	counts = sum_counts(children, *n_children);
	if (counts.live != n || counts.reconnects)
		rv = err_set(e, ERR_CLOSED, "%u of %u connections were lost",
			     n - counts.live + counts.reconnects, n);
	else if (o->restart)
		rv = measure_reconnect(o, r, children, *n_children, n, e);
out:
	users_free(u, n);
	return rv;
}

int bench_idle(const struct options *o)
{
	struct client_process children[PROCS_MAX];
	struct servers servers;
	struct report r;
	struct err e = { 0 };
	unsigned n_children = 0, i;
	int rv = servers_open(&servers, o, &e);

	report_init(&r, o, "idle");
	if (!rv)
		rv = measure(o, &r, &servers, children, &n_children, &e);
	if (rv)
		report_fail(&r, "%s", e.msg);
	for (i = 0; i < n_children; i++) {
		kill(children[i].pid, SIGKILL);
		waitpid(children[i].pid, NULL, 0);
		close(children[i].pipe);
	}
	if (!rv)
		report_environment(&r, &servers, 0);
	servers_close(&servers);
	return report_end(&r);
}
