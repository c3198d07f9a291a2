/* `quipu-bench catchup`: measures how fast a lagging node recovers from snapshots, and how that
 * affects the latency of concurrent writes.
 *
 * The last node is killed, and the others receive enough data to truncate their journals past
 * its position. It is then restarted. Catch-up time runs from its first admin response until it
 * has applied everything that was committed at the restart. For comparison, the run also
 * measures sequential disk writes and loopback throughput. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-bench/bench.h"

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
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	uint64_t *last_seq, *target_index; /* per sender; per shard */
	size_t n, next_sender, shards;
	uint8_t *pool;
	uint64_t sent, acked, paced_us;
	struct hist *latency; /* receives ack latencies, unless NULL */
};

static void on_ack(struct fleet_device *p, struct pending_send *x, const struct wire *w)
{
	struct catchup *b = p->fleet->arg;

	b->acked++;
	if (w && b->latency)
		hist_add(b->latency, p->fleet->now_us - x->start_us);
}

static void send_one(struct catchup *b, size_t i, uint32_t bytes)
{
	b->last_seq[i] = device_send(&b->devices[i], b->users[b->n + i].account, b->last_seq[i],
				     bench_body(b->pool, b->sent), bytes, b->sent);
	b->sent++;
}

/* Sends the foreground messages that are due, then polls the connections once. */
static void drive_load(struct catchup *b)
{
	uint64_t rate = b->o->rate ? b->o->rate : RATE, tries = 0, now = bench_now_us();

	while (b->paced_us < now && tries++ < b->n) {
		size_t i = b->next_sender++ % b->n;

		b->paced_us += 1000000 / rate;
		if (device_can_send(&b->devices[i]))
			send_one(b, i, BODY);
	}
	if (b->paced_us + 1000000 < now) /* skip the backlog instead of sending a burst */
		b->paced_us = now;
	fleet_poll(&b->fleet, 1);
}

static int write_backlog(struct catchup *b, uint64_t bytes, struct err *e)
{
	uint64_t end = b->sent + bytes / FILL_BODY, stall = b->o->stall_s * 1000000ull,
		 progress_us = bench_now_us(), acked = b->acked;

	while (b->acked < end) {
		size_t i;

		for (i = 0; i < b->n && b->sent < end; i++)
			while (b->sent < end && b->devices[i].in_flight < 4 &&
			       device_can_send(&b->devices[i]))
				send_one(b, i, FILL_BODY);
		fleet_poll(&b->fleet, 1);
		if (b->acked != acked) {
			acked = b->acked;
			progress_us = bench_now_us();
		} else if (bench_now_us() - progress_us > stall) {
			return err_set(e, ERR_TIMEOUT, "no ack for %u s: %s", b->o->stall_s,
				       b->fleet.stats.last_error);
		}
	}
	return 0;
}

static void drive_load_for(struct catchup *b, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000;

	b->paced_us = bench_now_us();
	while (bench_now_us() < end)
		drive_load(b);
}

/* ---- Hardware baselines ------------------------------------------------------------------ */

static double mib_per_s(uint64_t bytes, uint64_t us)
{
	return (double)bytes / 1048576.0 / ((double)(us ? us : 1) / 1e6);
}

static int probe_disk(const struct catchup *b, double *out, struct err *e)
{
	char *path = xasprintf("%s/bench-%d.tmp", b->o->data, (int)getpid());
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	uint64_t t0 = bench_now_us(), done;
	bool ok = fd >= 0;

	for (done = 0; ok && done < PROBE_BYTES; done += CHUNK_BYTES)
		ok = write(fd, b->pool + done % POOL_BYTES, CHUNK_BYTES) == CHUNK_BYTES;
	ok = ok && fdatasync(fd) == 0;
	*out = mib_per_s(PROBE_BYTES, bench_now_us() - t0);
	if (!ok)
		err_errno(e, errno, "%s", path);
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

static int probe_loopback(const struct catchup *b, double *out, struct err *e)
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
		ssize_t n = write(client_fd, b->pool + done % POOL_BYTES, CHUNK_BYTES);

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
static int record_targets(struct catchup *b, struct err *e)
{
	json_t *j = admin_call(b->servers.node[0].path, "{\"command\":\"shards\"}", e), *s;
	size_t i;

	if (!j)
		return e->code;
	b->shards = json_array_size(json_object_get(j, "shards"));
	free(b->target_index);
	b->target_index = xcalloc(b->shards + 1, sizeof *b->target_index);
	json_array_foreach(json_object_get(j, "shards"), i, s)
		b->target_index[i] = get_number(s, "commit");
	json_decref(j);
	return 0;
}

/* Returns the number of shards that have reached their target, or -1 if the node does not
 * respond. */
static int count_caught_up(const struct catchup *b)
{
	struct err e;
	json_t *j = admin_call(b->servers.node[b->servers.n - 1].path, "{\"command\":\"shards\"}",
			       &e),
	       *s;
	int caught_up = 0;
	size_t i;

	if (!j)
		return -1;
	json_array_foreach(json_object_get(j, "shards"), i, s)
		caught_up += i < b->shards && get_number(s, "applied") >= b->target_index[i];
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
static uint64_t shard_bytes(const struct catchup *b)
{
	const char *socket = b->servers.node[b->servers.n - 1].path, *slash = strrchr(socket, '/');
	char *dir = xasprintf("%.*s/shards", slash ? (int)(slash - socket) : 1,
			      slash ? socket : ".");

	disk_bytes = 0;
	nftw(dir, add_file, 16, FTW_PHYS);
	free(dir);
	return disk_bytes;
}

static pid_t restart_last_node(const struct catchup *b)
{
	char *command = xasprintf("%s %u >/dev/null 2>&1", b->o->restart, b->servers.n);
	pid_t pid = fork();

	if (pid == 0) {
		execl("/bin/sh", "sh", "-c", command, (char *)NULL);
		_exit(127);
	}
	free(command);
	return pid;
}

static int catch_up(struct catchup *b, uint64_t *us, struct err *e)
{
	uint64_t begin = 0, end = bench_now_us() + START_MS * 1000ull, next_poll = 0;
	int caught_up = -1, status = 0;
	pid_t pid;

	if (record_targets(b, e))
		return e->code;
	pid = restart_last_node(b);
	if (pid < 0)
		return err_errno(e, errno, "fork");
	b->paced_us = bench_now_us();
	while (caught_up < (int)b->shards) {
		uint64_t now = bench_now_us();

		drive_load(b);
		if (now < next_poll)
			continue;
		next_poll = now + POLL_US;
		caught_up = count_caught_up(b);
		if (caught_up >= 0 && !begin)
			begin = now;
		if (now > end) {
			err_set(e, ERR_TIMEOUT, "only %d of %zu shards caught up within %u s",
				caught_up, b->shards, START_MS / 1000);
			break;
		}
	}
	*us = bench_now_us() - begin;
	waitpid(pid, &status, 0);
	return caught_up < (int)b->shards ? e->code : 0;
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static int prepare(struct catchup *b, struct err *e)
{
	size_t i;
	int rv = fleet_init(&b->fleet, b->o->gateways, b->o->window, e);

	if (!rv)
		rv = servers_open(&b->servers, b->o, e);
	if (rv)
		return rv;
	if (!b->o->restart || b->servers.n < 3 || !b->servers.node[0].path[0])
		return err_set(e, ERR_CONFIG,
			       "catchup requires --restart, and --admin with at least three "
			       "sockets in node ID order");
	b->fleet.on_ack = on_ack;
	b->fleet.arg = b;
	b->users = xcalloc(2 * b->n, sizeof *b->users);
	rv = users_create(b->o, b->users, 2 * b->n, e);
	if (rv)
		return rv;
	b->pool = bench_pool(FILL_BODY > CHUNK_BYTES ? FILL_BODY : CHUNK_BYTES,
			     rand_u64(&b->fleet.rand));
	b->last_seq = xcalloc(b->n, sizeof *b->last_seq);
	b->devices = xcalloc(b->n, sizeof *b->devices);
	/* Kill the node before any device connects to it. */
	servers_sample(&b->servers);
	if (!b->servers.node[b->servers.n - 1].pid ||
	    kill(b->servers.node[b->servers.n - 1].pid, SIGKILL))
		return err_set(e, ERR_CLOSED, "node %u is not running", b->servers.n);
	for (i = 0; i < b->n; i++) {
		device_init(&b->devices[i], &b->fleet, b->users[i].account, b->users[i].device,
			    b->users[i].token, (unsigned)(i % (b->servers.n - 1)));
		b->users[i].token = NULL;
		device_connect(&b->devices[i]);
	}
	if (!fleet_wait_live(&b->fleet, (unsigned)b->n, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       b->fleet.live, b->n, b->fleet.stats.last_error);
	return 0;
}

static int run(struct catchup *b, struct report *r, struct err *e)
{
	uint64_t mib = b->o->size_mib ? b->o->size_mib : FILL_MIB, bytes, us = 0;
	struct hist *before = xcalloc(1, sizeof *before), *during = xcalloc(1, sizeof *during);
	double disk = 0, loopback = 0, rate, bottleneck;
	int rv = prepare(b, e);

	log_progress(b->o, "catchup: writing %" PRIu64 " MiB", mib);
	if (!rv)
		rv = write_backlog(b, mib << 20, e);
	if (!rv)
		rv = probe_disk(b, &disk, e);
	if (!rv)
		rv = probe_loopback(b, &loopback, e);
	if (rv)
		goto out;
	bytes = shard_bytes(b);
	drive_load_for(b, 2000);
	b->latency = before;
	drive_load_for(b, BASELINE_MS);
	b->latency = during;
	log_progress(b->o, "catchup: restarting node %u", b->servers.n);
	rv = catch_up(b, &us, e);
	b->latency = NULL;
	servers_sample(&b->servers);
	if (rv)
		goto out;
	bytes = shard_bytes(b) - bytes;
	rate = mib_per_s(bytes, us);
	bottleneck = disk < loopback ? disk : loopback;
	report_real(r, "caught_up_mib", (double)bytes / 1048576.0);
	report_real(r, "seconds", (double)us / 1e6);
	report_real(r, "mib_per_s", rate);
	report_real(r, "disk_write_mib_per_s", disk);
	report_real(r, "loopback_mib_per_s", loopback);
	report_real(r, "percent_of_bottleneck", 100 * rate / bottleneck);
	report_u64(r, "sends_per_s", b->o->rate ? b->o->rate : RATE);
	report_hist(r, "ack_before", before);
	report_hist(r, "ack_during", during);
	report_real(r, "ack_p99_ratio",
		    (double)hist_percentile(during, 0.99) / (double)hist_percentile(before, 0.99));
out:
	free(before);
	free(during);
	return rv;
}

int bench_catchup(const struct options *o)
{
	struct catchup *b = xcalloc(1, sizeof *b);
	struct err e = { 0 };
	struct report r;
	size_t i;

	b->o = o;
	b->n = o->connections ? o->connections : SENDERS;
	report_init(&r, o, "catchup");
	if (run(b, &r, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_environment(&r, &b->servers, b->acked);
	if (b->fleet.stats.rejected)
		report_fail(&r, "%" PRIu64 " sends were rejected: %s", b->fleet.stats.rejected,
			    b->fleet.stats.last_error);
	for (i = 0; b->devices && i < b->n; i++)
		device_release(&b->devices[i]);
	if (b->users)
		users_free(b->users, 2 * b->n);
	free(b->devices);
	free(b->last_seq);
	free(b->target_index);
	free(b->pool);
	fleet_release(&b->fleet);
	servers_close(&b->servers);
	free(b);
	return report_end(&r);
}
