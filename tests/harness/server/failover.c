/* `quipu-harness failover`: stops and restarts one node after another under load.
 *
 * After SIGKILL it measures the time until every device receives acks again. After SIGTERM,
 * when the node transfers its leaderships first, it measures ack latency during the shutdown.
 * Both are measured at the devices and include reconnecting to another gateway. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/common/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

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
#define AFTER_MS 1000  /* time between the recovery and the node's restart */

struct failover {
	const struct options *o;
	unsigned rounds;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	uint64_t *last_seq;
	bool *resumed; /* per sender: a send started after the signal was acked */
	size_t n, next_sender, n_resumed;
	uint8_t *pool;
	uint64_t sent, acked;
	uint64_t paced_us;	      /* origin of the sending schedule */
	uint64_t event_us, resume_us; /* event_us is the time of the signal, or 0 */
	struct hist baseline, during, resume;
};

static void on_ack(struct fleet_device *dev, struct pending_send *pending, const struct wire *w)
{
	struct failover *failover = dev->fleet->arg;
	uint64_t now = dev->fleet->now_us, us = now - pending->start_us;
	size_t i = (size_t)(dev - failover->devices);

	failover->acked++;
	if (!w)
		return;
	hist_add(failover->event_us ? &failover->during : &failover->baseline, us);
	if (!failover->event_us || failover->resumed[i] || pending->start_us < failover->event_us)
		return;
	failover->resumed[i] = true;
	failover->n_resumed++;
	failover->resume_us = now - failover->event_us;
}

static void send_due(struct failover *failover)
{
	uint64_t rate = failover->o->rate ? failover->o->rate : RATE, tries = 0;
	uint64_t due = (bench_now_us() - failover->paced_us) * rate / 1000000;

	while (failover->sent < due && tries++ < failover->n) {
		size_t i = failover->next_sender++ % failover->n;
		struct fleet_device *dev = &failover->devices[i];

		if (!device_can_send(dev)) { /* skip this send */
			failover->paced_us += 1000000 / rate;
			due--;
			continue;
		}
		failover->last_seq[i] = device_send(
			dev, failover->users[failover->n + i].account, failover->last_seq[i],
			bench_body(failover->pool, failover->sent), BODY, failover->sent);
		failover->sent++;
	}
}

static void drive_load(struct failover *failover)
{
	send_due(failover);
	fleet_poll(&failover->fleet, 1);
}

static void drive_load_for(struct failover *failover, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000;

	while (bench_now_us() < end)
		drive_load(failover);
}

static bool await_resumed(struct failover *failover)
{
	uint64_t end = bench_now_us() + RESUME_MS * 1000ull;

	while (failover->n_resumed < failover->n && bench_now_us() < end)
		drive_load(failover);
	return failover->n_resumed == failover->n;
}

/* Runs the --restart command while the load continues. */
static int restart_node(struct failover *failover, unsigned node, struct err *e)
{
	char *command = xasprintf("%s %u >/dev/null 2>&1", failover->o->restart, node);
	uint64_t end = bench_now_us() + START_MS * 1000ull;
	pid_t pid = fork();
	int status = 1, rv;

	if (pid == 0) {
		execl("/bin/sh", "sh", "-c", command, (char *)NULL);
		_exit(127);
	}
	while (pid > 0 && waitpid(pid, &status, WNOHANG) == 0 && bench_now_us() < end)
		drive_load(failover);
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
static int run_round(struct failover *failover, unsigned i, int sig, struct err *e)
{
	struct server *s = &failover->servers.node[i];
	uint64_t end;

	servers_sample(&failover->servers);
	if (!s->pid)
		return err_set(e, ERR_CLOSED, "cannot stop node %u: it is not running", i + 1);
	memset(failover->resumed, 0, failover->n * sizeof *failover->resumed);
	failover->n_resumed = 0;
	failover->event_us = bench_now_us();
	if (kill(s->pid, sig))
		return err_errno(e, errno, "cannot signal process %d", (int)s->pid);
	/* Wait for a graceful shutdown to finish. */
	end = bench_now_us() + START_MS * 1000ull;
	while (sig != SIGKILL && is_running(s->pid) && bench_now_us() < end)
		drive_load(failover);
	if (!await_resumed(failover))
		return err_set(e, ERR_TIMEOUT,
			       "%zu of %zu devices received no ack within %u s after node "
			       "%u stopped: %s",
			       failover->n - failover->n_resumed, failover->n, RESUME_MS / 1000,
			       i + 1, failover->fleet.stats.last_error);
	if (sig == SIGKILL) {
		hist_add(&failover->resume, failover->resume_us);
		log_progress(failover->o, "failover: node %u: %.0f ms", i + 1,
			     (double)failover->resume_us / 1e3);
	}
	drive_load_for(failover, AFTER_MS);
	failover->event_us = 0;
	if (restart_node(failover, i + 1, e))
		return e->code;
	drive_load_for(failover, SETTLE_MS);
	return 0;
}

static int prepare(struct failover *failover, struct err *e)
{
	size_t i;
	int rv = fleet_init(&failover->fleet, failover->o->gateways, failover->o->window, e);

	if (!rv)
		rv = servers_open(&failover->servers, failover->o, e);
	if (rv)
		return rv;
	if (!failover->o->restart || failover->servers.n < 3 || !failover->servers.node[0].path[0])
		return err_set(e, ERR_CONFIG,
			       "failover requires --restart, and --admin with at least "
			       "three sockets in node ID order");
	failover->fleet.on_ack = on_ack;
	failover->fleet.arg = failover;
	failover->users = xcalloc(2 * failover->n, sizeof *failover->users);
	rv = users_create(failover->o, failover->users, 2 * failover->n, e);
	if (rv)
		return rv;
	failover->pool = bench_pool(BODY, rand_u64(&failover->fleet.rand));
	failover->last_seq = xcalloc(failover->n, sizeof *failover->last_seq);
	failover->resumed = xcalloc(failover->n, sizeof *failover->resumed);
	failover->devices = xcalloc(failover->n, sizeof *failover->devices);
	for (i = 0; i < failover->n; i++) {
		device_init(&failover->devices[i], &failover->fleet, failover->users[i].account,
			    failover->users[i].device, failover->users[i].token, (unsigned)i);
		failover->users[i].token = NULL;
		device_connect(&failover->devices[i]);
	}
	if (!fleet_wait_live(&failover->fleet, (unsigned)failover->n, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       failover->fleet.live, failover->n, failover->fleet.stats.last_error);
	failover->paced_us = bench_now_us();
	drive_load_for(failover, SETTLE_MS);
	return 0;
}

static int run(struct failover *failover, struct report *r, struct err *e)
{
	unsigned n = failover->rounds ? failover->rounds : 10, i;
	bool kills = !failover->o->only || strcmp(failover->o->only, "kill") == 0,
	     stops = !failover->o->only || strcmp(failover->o->only, "stop") == 0;
	int rv = prepare(failover, e);

	for (i = 0; kills && i < n && !rv; i++)
		rv = run_round(failover, i % failover->servers.n, SIGKILL, e);
	if (rv)
		return rv;
	if (kills) {
		report_u64(r, "kills", n);
		report_hist(r, "resume", &failover->resume);
		hist_clear(&failover->during);
	}
	for (i = 0; stops && i < n && !rv; i++)
		rv = run_round(failover, i % failover->servers.n, SIGTERM, e);
	if (!rv && stops) {
		report_u64(r, "stops", n);
		report_hist(r, "ack_during_stop", &failover->during);
	}
	report_hist(r, "ack_baseline", &failover->baseline);
	return rv;
}

int bench_failover(const struct harness_options *o)
{
	struct failover *failover = xcalloc(1, sizeof *failover);
	struct err e = { 0 };
	struct report r;
	size_t i;

	failover->o = &o->common;
	failover->rounds = o->rounds;
	failover->n = o->common.connections ? o->common.connections : SENDERS;
	report_init(&r, &o->common, "failover");
	report_u64(&r, "connections", failover->n);
	if (run(failover, &r, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_environment(&r, &failover->servers, failover->acked);
	report_u64(&r, "acks", failover->acked);
	report_u64(&r, "reconnects", failover->fleet.stats.reconnects);
	if (failover->fleet.stats.rejected)
		report_fail(&r, "%" PRIu64 " sends were rejected: %s",
			    failover->fleet.stats.rejected, failover->fleet.stats.last_error);
	for (i = 0; failover->devices && i < failover->n; i++)
		device_release(&failover->devices[i]);
	if (failover->users)
		users_free(failover->users, 2 * failover->n);
	free(failover->devices);
	free(failover->last_seq);
	free(failover->resumed);
	free(failover->pool);
	fleet_release(&failover->fleet);
	servers_close(&failover->servers);
	free(failover);
	return report_end(&r);
}
