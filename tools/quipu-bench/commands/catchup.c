/* catchup: how fast a node that was away for too long comes back, and what that
 * costs those who write meanwhile.
 *
 * The last server is down while the others get so many MiB that their journals have
 * gone past it; then it starts again, and what it lacks comes by snapshot.  Measured
 * from the first answer of its admin socket until every shard has applied there what
 * was committed when it came.  What the machine could do is measured in the same run:
 * a sequential write with one fdatasync, and bytes through a loopback socket. */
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

#define LANES 64
#define RATE 400 /* sends a second of those who write on */
#define BODY 256
#define FILL_BODY 16384
#define FILL_MIB 1024
#define LIVE_MS 30000
#define IDLE_MS 8000 /* of the foreground alone */
#define START_MS 90000
#define LOOK_US 100000 /* between two looks at the node that catches up */
#define PROBE_BYTES (256u << 20)
#define PIECE (1u << 20)

struct catchup {
	const struct options *o;
	struct fleet f;
	struct servers v;
	struct user *users;
	struct peer *peers;
	uint64_t *last_seq, *goal; /* by lane; by shard */
	size_t n, lane, shards;
	uint8_t *pool;
	uint64_t sent, acked, paced_us;
	struct hist *into; /* where acks are counted, NULL: nowhere */
};

static void on_ack(struct peer *p, struct peer_send *x, const struct wire *w)
{
	struct catchup *v = p->fleet->arg;

	v->acked++;
	if (w && v->into)
		hist_add(v->into, p->fleet->now_us - x->start_us);
}

static void send_one(struct catchup *v, size_t i, uint32_t bytes)
{
	v->last_seq[i] = peer_send(&v->peers[i], v->users[v->n + i].account, v->last_seq[i],
				   bench_body(v->pool, v->sent), bytes, v->sent);
	v->sent++;
}

/* People: at a rate, whoever has room. */
static void turn(struct catchup *v)
{
	uint64_t rate = v->o->rate ? v->o->rate : RATE, tries = 0, now = bench_now_us();

	while (v->paced_us < now && tries++ < v->n) {
		size_t i = v->lane++ % v->n;

		v->paced_us += 1000000 / rate;
		if (peer_can_send(&v->peers[i]))
			send_one(v, i, BODY);
	}
	if (v->paced_us + 1000000 < now) /* what nobody could send is not made up for */
		v->paced_us = now;
	fleet_turn(&v->f, 1);
}

static int fill(struct catchup *v, uint64_t bytes, struct err *e)
{
	uint64_t end = v->sent + bytes / FILL_BODY, stall = v->o->stall_s * 1000000ull,
		 moved_us = bench_now_us(), acked = v->acked;

	while (v->acked < end) {
		size_t i;

		for (i = 0; i < v->n && v->sent < end; i++)
			while (v->sent < end && v->peers[i].n_open < 4 &&
			       peer_can_send(&v->peers[i]))
				send_one(v, i, FILL_BODY);
		fleet_turn(&v->f, 1);
		if (v->acked != acked) {
			acked = v->acked;
			moved_us = bench_now_us();
		} else if (bench_now_us() - moved_us > stall) {
			return err_set(e, ERR_TIMEOUT, "no ack for %u s: %s", v->o->stall_s,
				       v->f.stats.last_error);
		}
	}
	return 0;
}

static void turn_for(struct catchup *v, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000;

	v->paced_us = bench_now_us();
	while (bench_now_us() < end)
		turn(v);
}

/* ---- what the machine can do ---------------------------------------------------- */

static double mib_per_s(uint64_t bytes, uint64_t us)
{
	return (double)bytes / 1048576.0 / ((double)(us ? us : 1) / 1e6);
}

static int probe_disk(const struct catchup *v, double *out, struct err *e)
{
	char *path = xasprintf("%s/bench-%d.tmp", v->o->data, (int)getpid());
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	uint64_t t0 = bench_now_us(), done;
	bool ok = fd >= 0;

	for (done = 0; ok && done < PROBE_BYTES; done += PIECE)
		ok = write(fd, v->pool + done % POOL_BYTES, PIECE) == PIECE;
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

static void *drink(void *arg)
{
	uint8_t *piece = xmalloc(PIECE);
	int fd = *(int *)arg;

	while (read(fd, piece, PIECE) > 0)
		;
	free(piece);
	return NULL;
}

static int probe_loopback(const struct catchup *v, double *out, struct err *e)
{
	struct sockaddr_in sa = { .sin_family = AF_INET, .sin_addr = { htonl(INADDR_LOOPBACK) } };
	socklen_t len = sizeof sa;
	int l = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0),
	    a = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), b = -1;
	uint64_t t0, done = 0;
	pthread_t reader;
	bool ok = l >= 0 && a >= 0 && !bind(l, (struct sockaddr *)&sa, len) && !listen(l, 1) &&
		  !getsockname(l, (struct sockaddr *)&sa, &len) &&
		  !connect(a, (struct sockaddr *)&sa, len) && (b = accept(l, NULL, NULL)) >= 0 &&
		  !pthread_create(&reader, NULL, drink, &b);

	t0 = bench_now_us();
	while (ok && done < 2ull * PROBE_BYTES) {
		ssize_t n = write(a, v->pool + done % POOL_BYTES, PIECE);

		if (n <= 0)
			break;
		done += (uint64_t)n;
	}
	if (!ok)
		err_errno(e, errno, "a loopback socket");
	if (a >= 0)
		close(a);
	if (ok)
		pthread_join(reader, NULL);
	*out = mib_per_s(done, bench_now_us() - t0);
	if (b >= 0)
		close(b);
	if (l >= 0)
		close(l);
	return ok ? 0 : e->code;
}

/* ---- the node that comes back ------------------------------------------------------- */

static uint64_t member(const json_t *o, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(o, name));
}

/* What is committed now, by shard. */
static int set_goals(struct catchup *v, struct err *e)
{
	json_t *j = admin_call(v->v.s[0].path, "{\"command\":\"shards\"}", e), *s;
	size_t i;

	if (!j)
		return e->code;
	v->shards = json_array_size(json_object_get(j, "shards"));
	free(v->goal);
	v->goal = xcalloc(v->shards + 1, sizeof *v->goal);
	json_array_foreach(json_object_get(j, "shards"), i, s)
		v->goal[i] = member(s, "commit");
	json_decref(j);
	return 0;
}

/* -1: it does not answer; else how many shards have got there. */
static int level(const struct catchup *v)
{
	struct err e;
	json_t *j = admin_call(v->v.s[v->v.n - 1].path, "{\"command\":\"shards\"}", &e), *s;
	int there = 0;
	size_t i;

	if (!j)
		return -1;
	json_array_foreach(json_object_get(j, "shards"), i, s)
		there += i < v->shards && member(s, "applied") >= v->goal[i];
	json_decref(j);
	return there;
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

/* Of all shards of the last server, as they lie on the disk. */
static uint64_t shard_bytes(const struct catchup *v)
{
	const char *socket = v->v.s[v->v.n - 1].path, *slash = strrchr(socket, '/');
	char *dir = xasprintf("%.*s/shards", slash ? (int)(slash - socket) : 1,
			      slash ? socket : ".");

	disk_bytes = 0;
	nftw(dir, add_file, 16, FTW_PHYS);
	free(dir);
	return disk_bytes;
}

static pid_t start_last(const struct catchup *v)
{
	char *command = xasprintf("%s %u >/dev/null 2>&1", v->o->restart, v->v.n);
	pid_t pid = fork();

	if (pid == 0) {
		execl("/bin/sh", "sh", "-c", command, (char *)NULL);
		_exit(127);
	}
	free(command);
	return pid;
}

static int catch_up(struct catchup *v, uint64_t *us, struct err *e)
{
	uint64_t begin = 0, end = bench_now_us() + START_MS * 1000ull, look = 0;
	int there = -1, status = 0;
	pid_t pid;

	if (set_goals(v, e))
		return e->code;
	pid = start_last(v);
	if (pid < 0)
		return err_errno(e, errno, "fork");
	v->paced_us = bench_now_us();
	while (there < (int)v->shards) {
		uint64_t now = bench_now_us();

		turn(v);
		if (now < look)
			continue;
		look = now + LOOK_US;
		there = level(v);
		if (there >= 0 && !begin)
			begin = now;
		if (now > end) {
			err_set(e, ERR_TIMEOUT,
				"%d of %zu shards are level %u s after the "
				"start",
				there, v->shards, START_MS / 1000);
			break;
		}
	}
	*us = bench_now_us() - begin;
	waitpid(pid, &status, 0);
	return there < (int)v->shards ? e->code : 0;
}

/* ---- a run ------------------------------------------------------------------------- */

static int prepare(struct catchup *v, struct err *e)
{
	size_t i;
	int rv = fleet_init(&v->f, v->o->gateways, v->o->window, e);

	if (!rv)
		rv = servers_open(&v->v, v->o, e);
	if (rv)
		return rv;
	if (!v->o->restart || v->v.n < 3 || !v->v.s[0].path[0])
		return err_set(e, ERR_CONFIG,
			       "catchup: --admin of three servers or more, "
			       "in the order of their numbers, and --restart COMMAND");
	v->f.on_ack = on_ack;
	v->f.arg = v;
	v->users = xcalloc(2 * v->n, sizeof *v->users);
	rv = users_make(v->o, v->users, 2 * v->n, e);
	if (rv)
		return rv;
	v->pool = bench_pool(FILL_BODY > PIECE ? FILL_BODY : PIECE, rand_u64(&v->f.rand));
	v->last_seq = xcalloc(v->n, sizeof *v->last_seq);
	v->peers = xcalloc(v->n, sizeof *v->peers);
	/* It goes before anybody is connected to it. */
	servers_sample(&v->v);
	if (!v->v.s[v->v.n - 1].pid || kill(v->v.s[v->v.n - 1].pid, SIGKILL))
		return err_set(e, ERR_CLOSED, "server %u does not run", v->v.n);
	for (i = 0; i < v->n; i++) {
		peer_init(&v->peers[i], &v->f, v->users[i].account, v->users[i].device,
			  v->users[i].token, (unsigned)(i % (v->v.n - 1)));
		v->users[i].token = NULL;
		peer_dial(&v->peers[i]);
	}
	if (!fleet_wait_live(&v->f, (unsigned)v->n, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "%u of %zu devices are live: %s", v->f.live, v->n,
			       v->f.stats.last_error);
	return 0;
}

static int run(struct catchup *v, struct report *r, struct err *e)
{
	uint64_t mib = v->o->messages ? v->o->messages : FILL_MIB, bytes, us = 0;
	struct hist *before = xcalloc(1, sizeof *before), *during = xcalloc(1, sizeof *during);
	double disk = 0, loopback = 0, rate, least;
	int rv = prepare(v, e);

	progress(v->o, "catchup: %" PRIu64 " MiB are written", mib);
	if (!rv)
		rv = fill(v, mib << 20, e);
	if (!rv)
		rv = probe_disk(v, &disk, e);
	if (!rv)
		rv = probe_loopback(v, &loopback, e);
	if (rv)
		goto out;
	bytes = shard_bytes(v);
	turn_for(v, 2000);
	v->into = before;
	turn_for(v, IDLE_MS);
	v->into = during;
	progress(v->o, "catchup: server %u starts", v->v.n);
	rv = catch_up(v, &us, e);
	v->into = NULL;
	servers_sample(&v->v);
	if (rv)
		goto out;
	bytes = shard_bytes(v) - bytes;
	rate = mib_per_s(bytes, us);
	least = disk < loopback ? disk : loopback;
	report_real(r, "caught_up_mib", (double)bytes / 1048576.0);
	report_real(r, "seconds", (double)us / 1e6);
	report_real(r, "mib_per_s", rate);
	report_real(r, "disk_write_mib_per_s", disk);
	report_real(r, "loopback_mib_per_s", loopback);
	report_real(r, "percent_of_the_slower", 100 * rate / least);
	report_u64(r, "sends_per_s", v->o->rate ? v->o->rate : RATE);
	report_hist(r, "ack_before", before);
	report_hist(r, "ack_during", during);
	report_real(r, "p99_times",
		    (double)hist_percentile(during, 0.99) / (double)hist_percentile(before, 0.99));
out:
	free(before);
	free(during);
	return rv;
}

int bench_catchup(const struct options *o)
{
	struct catchup *v = xcalloc(1, sizeof *v);
	struct err e = { 0 };
	struct report r;
	size_t i;

	v->o = o;
	v->n = o->connections ? o->connections : LANES;
	report_init(&r, o, "catchup");
	if (run(v, &r, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_ground(&r, &v->v, v->acked);
	if (v->f.stats.refused)
		report_fail(&r, "%" PRIu64 " refused: %s", v->f.stats.refused,
			    v->f.stats.last_error);
	for (i = 0; v->peers && i < v->n; i++)
		peer_release(&v->peers[i]);
	if (v->users)
		users_free(v->users, 2 * v->n);
	free(v->peers);
	free(v->last_seq);
	free(v->goal);
	free(v->pool);
	fleet_release(&v->f);
	servers_close(&v->v);
	free(v);
	return report_end(&r);
}
