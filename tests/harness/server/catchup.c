/* `quipu-harness catchup`: measures how fast a lagging node recovers from snapshots, and how that
 * affects the latency of concurrent writes.
 *
 * The last node is killed, and the others receive enough data to truncate their journals past
 * its position. It is then restarted. Catch-up time runs from its first admin response until it
 * has applied everything that was committed at the restart. For comparison, the run also
 * measures sequential disk writes and loopback throughput. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/common/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define SENDERS 64
#define RATE 400 /* messages per second of the foreground load */
#define BODY 256
#define FILL_BODY 16384
#define FILL_MIB 1024
#define LIVE_MS 30000
#define BASELINE_MS 8000 /* duration of the latency baseline */
#define START_MS 90000
#define POLL_US 100000 /* interval between polls of the recovering node */
#define PROBE_BYTES (256u << 20)
#define CHUNK_BYTES (1u << 20)

struct catchup {
	const struct options *o;
	unsigned size_mib;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	uint64_t *last_seq, *target_index; /* per sender; per shard */
	size_t n, next_sender, shards;
	uint8_t *pool;
	uint64_t sent, acked;
	uint64_t paced_us;    /* when the next foreground message is due */
	struct hist *latency; /* receives ack latencies, unless NULL */
};

static void on_ack(struct fleet_device *dev, struct pending_send *pending, const struct wire *w)
{
	struct catchup *catchup = dev->fleet->arg;

	catchup->acked++;
	if (w && catchup->latency)
		hist_add(catchup->latency, dev->fleet->now_us - pending->start_us);
}

static void send_one(struct catchup *catchup, size_t i, uint32_t bytes)
{
	catchup->last_seq[i] = device_send(
		&catchup->devices[i], catchup->users[catchup->n + i].account, catchup->last_seq[i],
		bench_body(catchup->pool, catchup->sent), bytes, catchup->sent);
	catchup->sent++;
}

/* Sends the foreground messages that are due, then polls the connections once. */
static void drive_load(struct catchup *catchup)
{
	uint64_t rate = catchup->o->rate ? catchup->o->rate : RATE, tries = 0, now = bench_now_us();

	while (catchup->paced_us < now && tries++ < catchup->n) {
		size_t i = catchup->next_sender++ % catchup->n;

		catchup->paced_us += 1000000 / rate;
		if (device_can_send(&catchup->devices[i]))
			send_one(catchup, i, BODY);
	}
	if (catchup->paced_us + 1000000 < now) /* skip the backlog instead of sending a burst */
		catchup->paced_us = now;
	fleet_poll(&catchup->fleet, 1);
}

static int write_backlog(struct catchup *catchup, uint64_t bytes, struct err *e)
{
	uint64_t end = catchup->sent + bytes / FILL_BODY, stall = catchup->o->stall_s * 1000000ull,
		 progress_us = bench_now_us(), acked = catchup->acked;

	while (catchup->acked < end) {
		size_t i;

		for (i = 0; i < catchup->n && catchup->sent < end; i++)
			while (catchup->sent < end && catchup->devices[i].in_flight < 4 &&
			       device_can_send(&catchup->devices[i]))
				send_one(catchup, i, FILL_BODY);
		fleet_poll(&catchup->fleet, 1);
		if (catchup->acked != acked) {
			acked = catchup->acked;
			progress_us = bench_now_us();
		} else if (bench_now_us() - progress_us > stall) {
			return err_set(e, ERR_TIMEOUT,
				       "cannot write the backlog: no ack for %u s: %s",
				       catchup->o->stall_s, catchup->fleet.stats.last_error);
		}
	}
	return 0;
}

static void drive_load_for(struct catchup *catchup, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000;

	catchup->paced_us = bench_now_us();
	while (bench_now_us() < end)
		drive_load(catchup);
}

/* ---- Hardware baselines ------------------------------------------------------------------ */

static double mib_per_s(uint64_t bytes, uint64_t us)
{
	return (double)bytes / 1048576.0 / ((double)(us ? us : 1) / 1e6);
}

static int probe_disk(const struct catchup *catchup, double *out, struct err *e)
{
	char *path = xasprintf("%s/bench-%d.tmp", catchup->o->data, (int)getpid());
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	uint64_t t0 = bench_now_us(), done;
	bool ok = fd >= 0;

	for (done = 0; ok && done < PROBE_BYTES; done += CHUNK_BYTES)
		ok = write(fd, catchup->pool + done % POOL_BYTES, CHUNK_BYTES) == CHUNK_BYTES;
	ok = ok && fdatasync(fd) == 0;
	*out = mib_per_s(PROBE_BYTES, bench_now_us() - t0);
	if (!ok)
		err_errno(e, errno, "cannot measure disk throughput with %s", path);
	if (fd >= 0) {
		unlink(path);
		close(fd);
	}
	free(path);
	return ok ? 0 : e->code;
}

static void *discard_input(void *arg)
{
	uint8_t *chunk = xmalloc(CHUNK_BYTES);
	int fd = *(int *)arg;

	while (read(fd, chunk, CHUNK_BYTES) > 0)
		;
	free(chunk);
	return NULL;
}

static int probe_loopback(const struct catchup *catchup, double *out, struct err *e)
{
	struct sockaddr_in sa = { .sin_family = AF_INET, .sin_addr = { htonl(INADDR_LOOPBACK) } };
	socklen_t len = sizeof sa;
	int listen_fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0),
	    client_fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), server_fd = -1;
	uint64_t t0, done = 0;
	pthread_t reader;
	bool ok = listen_fd >= 0 && client_fd >= 0 &&
		  !bind(listen_fd, (struct sockaddr *)&sa, len) && !listen(listen_fd, 1) &&
		  !getsockname(listen_fd, (struct sockaddr *)&sa, &len) &&
		  !connect(client_fd, (struct sockaddr *)&sa, len) &&
		  (server_fd = accept(listen_fd, NULL, NULL)) >= 0 &&
		  !pthread_create(&reader, NULL, discard_input, &server_fd);

	t0 = bench_now_us();
	while (ok && done < 2ull * PROBE_BYTES) {
		ssize_t n = write(client_fd, catchup->pool + done % POOL_BYTES, CHUNK_BYTES);

		if (n <= 0)
			break;
		done += (uint64_t)n;
	}
	if (!ok)
		err_errno(e, errno, "cannot open a loopback connection");
	if (client_fd >= 0)
		close(client_fd);
	if (ok)
		pthread_join(reader, NULL);
	*out = mib_per_s(done, bench_now_us() - t0);
	if (server_fd >= 0)
		close(server_fd);
	if (listen_fd >= 0)
		close(listen_fd);
	return ok ? 0 : e->code;
}

/* ---- The recovering node ----------------------------------------------------------------- */

static uint64_t get_number(const json_t *o, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(o, name));
}

/* Records each shard's current commit index as the catch-up target. */
static int record_targets(struct catchup *catchup, struct err *e)
{
	json_t *j = admin_call(catchup->servers.node[0].path, "shards", NULL, e), *s;
	size_t i;

	if (!j)
		return e->code;
	catchup->shards = json_array_size(json_object_get(j, "shards"));
	free(catchup->target_index);
	catchup->target_index = xcalloc(catchup->shards + 1, sizeof *catchup->target_index);
	json_array_foreach(json_object_get(j, "shards"), i, s)
		catchup->target_index[i] = get_number(s, "commit");
	json_decref(j);
	return 0;
}

/* Returns the number of shards that have reached their target, or -1 if the node does not
 * respond. */
static int count_caught_up(const struct catchup *catchup)
{
	struct err e;
	json_t *j = admin_call(catchup->servers.node[catchup->servers.n - 1].path, "shards", NULL,
			       &e),
	       *s;
	int caught_up = 0;
	size_t i;

	if (!j)
		return -1;
	json_array_foreach(json_object_get(j, "shards"), i, s)
		caught_up += i < catchup->shards &&
			     get_number(s, "applied") >= catchup->target_index[i];
	json_decref(j);
	return caught_up;
}

static uint64_t disk_bytes;

static int add_file(const char *path, const struct stat *st, int type, struct FTW *at)
{
	(void)path;
	(void)at;
	if (type == FTW_F)
		disk_bytes += (uint64_t)st->st_blocks * 512;
	return 0;
}

/* Returns the disk space used by the recovering node's shards. */
static uint64_t shard_bytes(const struct catchup *catchup)
{
	const char *socket = catchup->servers.node[catchup->servers.n - 1].path,
		   *slash = strrchr(socket, '/');
	char *dir = xasprintf("%.*s/shards", slash ? (int)(slash - socket) : 1,
			      slash ? socket : ".");

	disk_bytes = 0;
	nftw(dir, add_file, 16, FTW_PHYS);
	free(dir);
	return disk_bytes;
}

static pid_t restart_last_node(const struct catchup *catchup)
{
	char *command = xasprintf("%s %u >/dev/null 2>&1", catchup->o->restart, catchup->servers.n);
	pid_t pid = fork();

	if (pid == 0) {
		execl("/bin/sh", "sh", "-c", command, (char *)NULL);
		_exit(127);
	}
	free(command);
	return pid;
}

static int catch_up(struct catchup *catchup, uint64_t *us, struct err *e)
{
	uint64_t begin = 0, end = bench_now_us() + START_MS * 1000ull, next_poll = 0;
	int caught_up = -1, status = 0;
	pid_t pid;

	if (record_targets(catchup, e))
		return e->code;
	pid = restart_last_node(catchup);
	if (pid < 0)
		return err_errno(e, errno, "cannot run the --restart command");
	catchup->paced_us = bench_now_us();
	while (caught_up < (int)catchup->shards) {
		uint64_t now = bench_now_us();

		drive_load(catchup);
		if (now < next_poll)
			continue;
		next_poll = now + POLL_US;
		caught_up = count_caught_up(catchup);
		if (caught_up >= 0 && !begin)
			begin = now;
		if (now > end) {
			err_set(e, ERR_TIMEOUT, "only %d of %zu shards caught up within %u s",
				caught_up, catchup->shards, START_MS / 1000);
			break;
		}
	}
	*us = bench_now_us() - begin;
	waitpid(pid, &status, 0);
	return caught_up < (int)catchup->shards ? e->code : 0;
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static int prepare(struct catchup *catchup, struct err *e)
{
	size_t i;
	int rv = fleet_init(&catchup->fleet, catchup->o->gateways, catchup->o->window, e);

	if (!rv)
		rv = servers_open(&catchup->servers, catchup->o, e);
	if (rv)
		return rv;
	if (!catchup->o->restart || catchup->servers.n < 3 || !catchup->servers.node[0].path[0])
		return err_set(e, ERR_CONFIG,
			       "catchup requires --restart, and --admin with at least three "
			       "sockets in node ID order");
	catchup->fleet.on_ack = on_ack;
	catchup->fleet.arg = catchup;
	catchup->users = xcalloc(2 * catchup->n, sizeof *catchup->users);
	rv = users_create(catchup->o, catchup->users, 2 * catchup->n, e);
	if (rv)
		return rv;
	catchup->pool = bench_pool(FILL_BODY > CHUNK_BYTES ? FILL_BODY : CHUNK_BYTES,
				   rand_u64(&catchup->fleet.rand));
	catchup->last_seq = xcalloc(catchup->n, sizeof *catchup->last_seq);
	catchup->devices = xcalloc(catchup->n, sizeof *catchup->devices);
	/* Kill the node before any device connects to it. */
	servers_sample(&catchup->servers);
	if (!catchup->servers.node[catchup->servers.n - 1].pid ||
	    kill(catchup->servers.node[catchup->servers.n - 1].pid, SIGKILL))
		return err_set(e, ERR_CLOSED, "cannot kill node %u: it is not running",
			       catchup->servers.n);
	for (i = 0; i < catchup->n; i++) {
		device_init(&catchup->devices[i], &catchup->fleet, catchup->users[i].account,
			    catchup->users[i].device, catchup->users[i].token,
			    (unsigned)(i % (catchup->servers.n - 1)));
		catchup->users[i].token = NULL;
		device_connect(&catchup->devices[i]);
	}
	if (!fleet_wait_live(&catchup->fleet, (unsigned)catchup->n, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       catchup->fleet.live, catchup->n, catchup->fleet.stats.last_error);
	return 0;
}

static int run(struct catchup *catchup, struct report *r, struct err *e)
{
	uint64_t mib = catchup->size_mib ? catchup->size_mib : FILL_MIB, bytes, us = 0;
	struct hist *before = xcalloc(1, sizeof *before), *during = xcalloc(1, sizeof *during);
	double disk = 0, loopback = 0, rate, bottleneck;
	int rv = prepare(catchup, e);

	log_progress(catchup->o, "catchup: writing %" PRIu64 " MiB", mib);
	if (!rv)
		rv = write_backlog(catchup, mib << 20, e);
	if (!rv)
		rv = probe_disk(catchup, &disk, e);
	if (!rv)
		rv = probe_loopback(catchup, &loopback, e);
	if (rv)
		goto out;
	bytes = shard_bytes(catchup);
	drive_load_for(catchup, 2000);
	catchup->latency = before;
	drive_load_for(catchup, BASELINE_MS);
	catchup->latency = during;
	log_progress(catchup->o, "catchup: restarting node %u", catchup->servers.n);
	rv = catch_up(catchup, &us, e);
	catchup->latency = NULL;
	servers_sample(&catchup->servers);
	if (rv)
		goto out;
	bytes = shard_bytes(catchup) - bytes;
	rate = mib_per_s(bytes, us);
	bottleneck = disk < loopback ? disk : loopback;
	report_real(r, "caught_up_mib", (double)bytes / 1048576.0);
	report_real(r, "seconds", (double)us / 1e6);
	report_real(r, "mib_per_s", rate);
	report_real(r, "disk_write_mib_per_s", disk);
	report_real(r, "loopback_mib_per_s", loopback);
	report_real(r, "percent_of_bottleneck", 100 * rate / bottleneck);
	report_u64(r, "sends_per_s", catchup->o->rate ? catchup->o->rate : RATE);
	report_hist(r, "ack_before", before);
	report_hist(r, "ack_during", during);
	report_real(r, "ack_p99_ratio",
		    (double)hist_percentile(during, 0.99) / (double)hist_percentile(before, 0.99));
out:
	free(before);
	free(during);
	return rv;
}

int bench_catchup(const struct harness_options *o)
{
	struct catchup *catchup = xcalloc(1, sizeof *catchup);
	struct err e = { 0 };
	struct report r;
	size_t i;

	catchup->o = &o->common;
	catchup->size_mib = o->size_mib;
	catchup->n = o->common.connections ? o->common.connections : SENDERS;
	report_init(&r, &o->common, "catchup");
	if (run(catchup, &r, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_environment(&r, &catchup->servers, catchup->acked);
	if (catchup->fleet.stats.rejected)
		report_fail(&r, "%" PRIu64 " sends were rejected: %s",
			    catchup->fleet.stats.rejected, catchup->fleet.stats.last_error);
	for (i = 0; catchup->devices && i < catchup->n; i++)
		device_release(&catchup->devices[i]);
	if (catchup->users)
		users_free(catchup->users, 2 * catchup->n);
	free(catchup->devices);
	free(catchup->last_seq);
	free(catchup->target_index);
	free(catchup->pool);
	fleet_release(&catchup->fleet);
	servers_close(&catchup->servers);
	free(catchup);
	return report_end(&r);
}
