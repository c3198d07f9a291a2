/* `quipu-bench failover`: stops and restarts one node after another under load.
 *
 * After SIGKILL it measures the time until every device receives acks again. After SIGTERM,
 * when the node transfers its leaderships first, it measures ack latency during the shutdown.
 * Both are measured at the devices and include reconnecting to another gateway. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-bench/bench.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define SENDERS 96
#define RATE 1000 /* messages per second, about ten per sender */
#define BODY 256
#define LIVE_MS 30000
#define RESUME_MS 30000 /* the run fails if recovery takes longer */
#define START_MS 90000
#define SETTLE_MS 6000 /* time for leaderships to rebalance */
#define AFTER_MS 1000

struct failover {
	const struct options *o;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	uint64_t *last_seq;
	bool *resumed; /* per sender: a send started after the signal was acked */
	size_t n, next_sender, n_resumed;
	uint8_t *pool;
	uint64_t sent, acked, paced_us;
	uint64_t event_us, resume_us; /* event_us is the time of the signal, or 0 */
	struct hist baseline, during, resume;
};

static void on_ack(struct fleet_device *p, struct pending_send *x, const struct wire *w)
{
	struct failover *b = p->fleet->arg;
	uint64_t now = p->fleet->now_us, us = now - x->start_us;
	size_t i = (size_t)(p - b->devices);

	b->acked++;
	if (!w)
		return;
	hist_add(b->event_us ? &b->during : &b->baseline, us);
	if (!b->event_us || b->resumed[i] || x->start_us < b->event_us)
		return;
	b->resumed[i] = true;
	b->n_resumed++;
	b->resume_us = now - b->event_us;
}

static void send_due(struct failover *b)
{
	uint64_t rate = b->o->rate ? b->o->rate : RATE, tries = 0;
	uint64_t due = (bench_now_us() - b->paced_us) * rate / 1000000;

	while (b->sent < due && tries++ < b->n) {
		size_t i = b->next_sender++ % b->n;
		struct fleet_device *p = &b->devices[i];

		if (!device_can_send(p)) { /* skip this send */
			b->paced_us += 1000000 / rate;
			due--;
			continue;
		}
		b->last_seq[i] = device_send(p, b->users[b->n + i].account, b->last_seq[i],
					     bench_body(b->pool, b->sent), BODY, b->sent);
		b->sent++;
	}
}

static void drive_load(struct failover *b)
{
	send_due(b);
	fleet_poll(&b->fleet, 1);
}

static void drive_load_for(struct failover *b, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000;

	while (bench_now_us() < end)
		drive_load(b);
}

static bool await_resumed(struct failover *b)
{
	uint64_t end = bench_now_us() + RESUME_MS * 1000ull;

	while (b->n_resumed < b->n && bench_now_us() < end)
		drive_load(b);
	return b->n_resumed == b->n;
}

/* Runs the --restart command while the load continues. */
static int restart_node(struct failover *b, unsigned node, struct err *e)
{
	char *command = xasprintf("%s %u >/dev/null 2>&1", b->o->restart, node);
	uint64_t end = bench_now_us() + START_MS * 1000ull;
	pid_t pid = fork();
	int status = 1, rv;

	if (pid == 0) {
		execl("/bin/sh", "sh", "-c", command, (char *)NULL);
		_exit(127);
	}
	while (pid > 0 && waitpid(pid, &status, WNOHANG) == 0 && bench_now_us() < end)
		drive_load(b);
	rv = pid < 0 || status ?
		     err_set(e, ERR_UNAVAILABLE, "restart command \"%s\" failed", command) :
		     0;
	free(command);
	return rv;
}

/* Returns true if the process exists and is not a zombie. */
static bool is_running(pid_t pid)
{
	char path[64], text[256], *at;
	size_t n;
	FILE *f;

	snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
	f = fopen(path, "re");
	if (!f)
		return false;
	n = fread(text, 1, sizeof text - 1, f);
	fclose(f);
	text[n] = 0;
	at = strrchr(text, ')');
	return at && strncmp(at, ") Z", 3) != 0;
}

/* Sends `sig` to node `i`, waits for the cluster to recover, and restarts the node. */
static int run_round(struct failover *b, unsigned i, int sig, struct err *e)
{
	struct server *s = &b->servers.node[i];
	uint64_t end;

	servers_sample(&b->servers);
	if (!s->pid)
		return err_set(e, ERR_CLOSED, "node %u is not running", i + 1);
	memset(b->resumed, 0, b->n * sizeof *b->resumed);
	b->n_resumed = 0;
	b->event_us = bench_now_us();
	if (kill(s->pid, sig))
		return err_errno(e, errno, "cannot signal process %d", (int)s->pid);
	/* Wait for a graceful shutdown to finish. */
	end = bench_now_us() + START_MS * 1000ull;
	while (sig != SIGKILL && is_running(s->pid) && bench_now_us() < end)
		drive_load(b);
	if (!await_resumed(b))
		return err_set(e, ERR_TIMEOUT,
			       "%zu of %zu devices received no ack within %u s after node "
			       "%u stopped: %s",
			       b->n - b->n_resumed, b->n, RESUME_MS / 1000, i + 1,
			       b->fleet.stats.last_error);
	if (sig == SIGKILL) {
		hist_add(&b->resume, b->resume_us);
		log_progress(b->o, "failover: node %u: %.0f ms", i + 1, (double)b->resume_us / 1e3);
	}
	drive_load_for(b, AFTER_MS);
	b->event_us = 0;
	if (restart_node(b, i + 1, e))
		return e->code;
	drive_load_for(b, SETTLE_MS);
	return 0;
}

static int prepare(struct failover *b, struct err *e)
{
	size_t i;
	int rv = fleet_init(&b->fleet, b->o->gateways, b->o->window, e);

	if (!rv)
		rv = servers_open(&b->servers, b->o, e);
	if (rv)
		return rv;
	if (!b->o->restart || b->servers.n < 3 || !b->servers.node[0].path[0])
		return err_set(e, ERR_CONFIG,
			       "failover requires --restart, and --admin with at least "
			       "three sockets in node ID order");
	b->fleet.on_ack = on_ack;
	b->fleet.arg = b;
	b->users = xcalloc(2 * b->n, sizeof *b->users);
	rv = users_create(b->o, b->users, 2 * b->n, e);
	if (rv)
		return rv;
	b->pool = bench_pool(BODY, rand_u64(&b->fleet.rand));
	b->last_seq = xcalloc(b->n, sizeof *b->last_seq);
	b->resumed = xcalloc(b->n, sizeof *b->resumed);
	b->devices = xcalloc(b->n, sizeof *b->devices);
	for (i = 0; i < b->n; i++) {
		device_init(&b->devices[i], &b->fleet, b->users[i].account, b->users[i].device,
			    b->users[i].token, (unsigned)i);
		b->users[i].token = NULL;
		device_connect(&b->devices[i]);
	}
	if (!fleet_wait_live(&b->fleet, (unsigned)b->n, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       b->fleet.live, b->n, b->fleet.stats.last_error);
	b->paced_us = bench_now_us();
	drive_load_for(b, SETTLE_MS);
	return 0;
}

static int run(struct failover *b, struct report *r, struct err *e)
{
	unsigned n = b->o->rounds ? b->o->rounds : 10, i;
	bool kills = !b->o->only || strcmp(b->o->only, "kill") == 0,
	     stops = !b->o->only || strcmp(b->o->only, "stop") == 0;
	int rv = prepare(b, e);

	for (i = 0; kills && i < n && !rv; i++)
		rv = run_round(b, i % b->servers.n, SIGKILL, e);
	if (rv)
		return rv;
	if (kills) {
		report_u64(r, "kills", n);
		report_hist(r, "resume", &b->resume);
		hist_clear(&b->during);
	}
	for (i = 0; stops && i < n && !rv; i++)
		rv = run_round(b, i % b->servers.n, SIGTERM, e);
	if (!rv && stops) {
		report_u64(r, "stops", n);
		report_hist(r, "ack_during_stop", &b->during);
	}
	report_hist(r, "ack_baseline", &b->baseline);
	return rv;
}

int bench_failover(const struct options *o)
{
	struct failover *b = xcalloc(1, sizeof *b);
	struct err e = { 0 };
	struct report r;
	size_t i;

	b->o = o;
	b->n = o->connections ? o->connections : SENDERS;
	report_init(&r, o, "failover");
	report_u64(&r, "connections", b->n);
	if (run(b, &r, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_environment(&r, &b->servers, b->acked);
	report_u64(&r, "acks", b->acked);
	report_u64(&r, "reconnects", b->fleet.stats.reconnects);
	if (b->fleet.stats.rejected)
		report_fail(&r, "%" PRIu64 " sends were rejected: %s", b->fleet.stats.rejected,
			    b->fleet.stats.last_error);
	for (i = 0; b->devices && i < b->n; i++)
		device_release(&b->devices[i]);
	if (b->users)
		users_free(b->users, 2 * b->n);
	free(b->devices);
	free(b->last_seq);
	free(b->resumed);
	free(b->pool);
	fleet_release(&b->fleet);
	servers_close(&b->servers);
	free(b);
	return report_end(&r);
}
