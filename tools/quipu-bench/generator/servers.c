/* Measures a benchmark's environment: the servers' CPU time and memory, and the disk's sync
 * latency. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/lib/admin_client.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define PAGE 4096
#define DISK_PAGES 1024
#define DISK_INTERVAL_US 10000

/* ---- Processes --------------------------------------------------------------------------- */

/* Reads the CPU time and start time of a process. Returns false if it does not exist. */
static bool proc_stat(pid_t pid, uint64_t *cpu_us, uint64_t *start)
{
	char path[64], text[1024], *at;
	unsigned long long utime, stime, started;
	size_t n;
	FILE *f;

	snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
	f = fopen(path, "re");
	if (!f)
		return false;
	n = fread(text, 1, sizeof text - 1, f);
	fclose(f);
	text[n] = 0;
	at = strrchr(text, ')'); /* skip the command name, which may contain spaces */
	if (!at || sscanf(at + 1,
			  " %*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u "
			  "%llu %llu %*d %*d %*d %*d %*d %*d %llu",
			  &utime, &stime, &started) != 3)
		return false;
	*cpu_us = (utime + stime) * 1000000u / (uint64_t)sysconf(_SC_CLK_TCK);
	*start = started;
	return true;
}

/* Returns the PID of the process that listens on a Unix socket, or 0. */
static pid_t pid_of_socket(const char *path)
{
	struct sockaddr_un sa = { .sun_family = AF_UNIX };
	struct ucred cred = { 0, 0, 0 };
	socklen_t len = sizeof cred;
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0)
		return 0;
	snprintf(sa.sun_path, sizeof sa.sun_path, "%s", path);
	if (connect(fd, (struct sockaddr *)&sa, sizeof sa) ||
	    getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &len))
		cred.pid = 0;
	close(fd);
	return cred.pid;
}

static void sample_server(struct servers *servers, struct server *s)
{
	uint64_t cpu, start;

	if (!s->pid || !proc_stat(s->pid, &cpu, &start) || start != s->start_time) {
		pid_t pid = s->path[0] ? pid_of_socket(s->path) : 0;

		servers->exits += s->pid != 0;
		s->pid = 0;
		if (!pid || !proc_stat(pid, &cpu, &start))
			return;
		s->pid = pid;
		s->start_time = start;
		s->last_us = 0; /* count all CPU time of a new process */
	}
	s->cpu_us += cpu - s->last_us;
	s->last_us = cpu;
}

void servers_sample(struct servers *servers)
{
	unsigned i;

	for (i = 0; i < servers->n; i++)
		sample_server(servers, &servers->node[i]);
}

static uint64_t journal_syncs(const struct server *s)
{
	json_t *j = json_object_get(s->status, "journal");

	return (uint64_t)json_integer_value(json_object_get(j, "syncs"));
}

static void fetch_status(struct server *s)
{
	struct err e;

	if (!s->path[0])
		return;
	json_decref(s->status);
	s->status = admin_call(s->path, "status", NULL, &e);
}

void servers_reset_counters(struct servers *servers)
{
	unsigned i;

	servers_sample(servers);
	for (i = 0; i < servers->n; i++) {
		struct server *s = &servers->node[i];

		s->cpu_us = 0;
		fetch_status(s);
		s->last_syncs = journal_syncs(s);
	}
}

uint64_t servers_cpu_us(const struct servers *servers)
{
	uint64_t sum = 0;
	unsigned i;

	for (i = 0; i < servers->n; i++)
		sum += servers->node[i].cpu_us;
	return sum;
}

void servers_memory(const struct servers *servers, uint64_t *rss, uint64_t *anon)
{
	unsigned i;

	*rss = *anon = 0;
	for (i = 0; i < servers->n; i++) {
		char path[64], line[128];
		unsigned long long kb;
		FILE *f;

		snprintf(path, sizeof path, "/proc/%d/smaps_rollup", (int)servers->node[i].pid);
		f = fopen(path, "re");
		if (!f)
			continue;
		while (fgets(line, sizeof line, f)) {
			if (sscanf(line, "Rss: %llu kB", &kb) == 1)
				*rss += kb << 10;
			else if (sscanf(line, "Anonymous: %llu kB", &kb) == 1)
				*anon += kb << 10;
		}
		fclose(f);
	}
}

/* ---- Setup ------------------------------------------------------------------------------- */

static void fetch_topology(struct servers *servers, const char *path)
{
	json_t *j, *shards;
	struct err e;

	j = admin_call(path, "shards", NULL, &e);
	shards = json_object_get(j, "shards");
	servers->shards = (unsigned)json_array_size(shards);
	servers->replicas =
		(unsigned)json_array_size(json_object_get(json_array_get(shards, 0), "voters"));
	json_decref(j);
	if (servers->replicas)
		return;
	/* A follower may not report the voters, so fall back to the number of nodes. */
	j = admin_call(path, "nodes", NULL, &e);
	servers->replicas = (unsigned)json_array_size(json_object_get(j, "nodes"));
	json_decref(j);
}

static int probe_open(struct servers *servers, const char *dir);

int servers_open(struct servers *servers, const struct options *o, struct err *e)
{
	char *copy = xstrdup(o->pids ? o->pids : o->admins ? o->admins : "");
	char *save, *t;

	memset(servers, 0, sizeof *servers);
	servers->disk_fd = -1;
	servers->open = true;
	for (t = strtok_r(copy, ",", &save); t && servers->n < SERVERS_MAX;
	     t = strtok_r(NULL, ",", &save)) {
		struct server *s = &servers->node[servers->n++];

		if (!o->pids) {
			snprintf(s->path, sizeof s->path, "%s", t);
			if (!servers->shards)
				fetch_topology(servers, s->path);
		} else {
			uint64_t cpu;

			s->pid = (pid_t)strtol(t, NULL, 10);
			if (!proc_stat(s->pid, &cpu, &s->start_time)) {
				free(copy);
				return err_set(e, ERR_CONFIG,
					       "invalid --pids: process %s does not exist", t);
			}
			s->last_us = cpu;
		}
	}
	free(copy);
	if (o->data && probe_open(servers, o->data) == 0)
		disk_measure(servers, DISK_SAMPLES);
	servers_reset_counters(servers);
	return 0;
}

void servers_close(struct servers *servers)
{
	unsigned i;

	for (i = 0; i < servers->n; i++)
		json_decref(servers->node[i].status);
	if (servers->open && servers->disk_fd >= 0)
		close(servers->disk_fd);
	free(servers->page);
}

/* ---- Disk latency ------------------------------------------------------------------------ */

/* Creates and fills the probe file. Like the journal, the probe overwrites allocated pages, so
 * a sync has no metadata to write. */
static int probe_open(struct servers *servers, const char *dir)
{
	char *path = xasprintf("%s/bench-%d.tmp", dir, (int)getpid());
	unsigned i;
	int rv = -1;

	servers->disk_fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (servers->disk_fd < 0)
		goto out;
	unlink(path);
	if (posix_memalign((void **)&servers->page, PAGE, PAGE))
		goto out;
	memset(servers->page, 0x5a, PAGE);
	for (i = 0; i < DISK_PAGES; i++)
		if (pwrite(servers->disk_fd, servers->page, PAGE, (off_t)i * PAGE) != PAGE)
			goto out;
	rv = fsync(servers->disk_fd);
out:
	if (rv)
		snprintf(servers->disk_error, sizeof servers->disk_error, "%.100s: %s", path,
			 strerror(errno));
	free(path);
	return rv;
}

void disk_measure(struct servers *servers, unsigned n)
{
	unsigned i;

	if (servers->disk_error[0] || servers->disk_fd < 0)
		return;
	for (i = 0; i < n; i++) {
		uint64_t t0 = bench_now_us();
		off_t at = (off_t)(servers->disk.count % DISK_PAGES) * PAGE;

		memcpy(servers->page, &t0, sizeof t0);
		if (pwrite(servers->disk_fd, servers->page, PAGE, at) != PAGE ||
		    fdatasync(servers->disk_fd)) {
			snprintf(servers->disk_error, sizeof servers->disk_error, "%s",
				 strerror(errno));
			return;
		}
		hist_add(&servers->disk, bench_now_us() - t0);
	}
}

static void *disk_loop(void *arg)
{
	struct servers *servers = arg;

	while (!atomic_load(&servers->disk_stop)) {
		disk_measure(servers, 1);
		usleep(DISK_INTERVAL_US);
	}
	return NULL;
}

void disk_sampling_start(struct servers *servers)
{
	if (servers->disk_fd < 0 || servers->disk_error[0])
		return;
	hist_clear(&servers->disk);
	atomic_store(&servers->disk_stop, false);
	servers->disk_sampling = pthread_create(&servers->disk_thread, NULL, disk_loop, servers) ==
				 0;
}

void disk_sampling_stop(struct servers *servers)
{
	if (!servers->disk_sampling)
		return;
	atomic_store(&servers->disk_stop, true);
	pthread_join(servers->disk_thread, NULL);
	servers->disk_sampling = false;
}

/* Shards may have been added since the start, and some nodes may be down. */
static size_t current_shards(const struct servers *servers)
{
	size_t count = 0;
	struct err e;

	for (unsigned i = 0; i < servers->n && !count; i++) {
		json_t *j = admin_call(servers->node[i].path, "shards", NULL, &e);

		count = json_array_size(json_object_get(j, "shards"));
		json_decref(j);
	}
	return count > servers->shards ? count : servers->shards;
}

void report_environment(struct report *r, const struct servers *servers, uint64_t messages)
{
	uint64_t syncs = 0, cpu = servers_cpu_us(servers);
	unsigned i;

	if (servers->replicas) {
		report_u64(r, "replicas", servers->replicas);
		report_u64(r, "shards", current_shards(servers));
	}
	for (i = 0; i < servers->n; i++) {
		struct err e;
		json_t *st = NULL;
		uint64_t now;

		if (!servers->node[i].path[0])
			continue;
		st = admin_call(servers->node[i].path, "status", NULL, &e);
		now = (uint64_t)json_integer_value(
			json_object_get(json_object_get(st, "journal"), "syncs"));
		if (now > servers->node[i].last_syncs)
			syncs += now - servers->node[i].last_syncs;
		json_decref(st);
	}
	report_text(r, "fsync",
		    syncs ? "every ack after fdatasync on a quorum" :
			    "no fdatasync was seen in the run");
	report_u64(r, "server_fdatasyncs", syncs);
	if (servers->disk.count) {
		report_u64(r, "fdatasync_4k_p50_us", hist_percentile(&servers->disk, 0.5));
		report_u64(r, "fdatasync_4k_p99_us", hist_percentile(&servers->disk, 0.99));
	} else {
		report_text(r, "fdatasync_4k",
			    servers->disk_error[0] ? servers->disk_error :
						     "not measured: no --data");
	}
	if (servers->n) {
		report_u64(r, "server_processes", servers->n);
		report_real(r, "server_cpu_s", (double)cpu / 1e6);
		if (messages)
			report_real(r, "server_cpu_us_per_message", (double)cpu / (double)messages);
	}
}

json_t *admin_call(const char *path, const char *command, json_t *fields, struct err *e)
{
	json_t *request = fields ? fields : json_object();
	struct admin_client *client;
	char error_name[ADMIN_NAME_MAX];
	json_t *response = NULL;
	int rv;

	if (admin_client_open(&client, path, e)) {
		json_decref(request);
		return NULL;
	}
	json_object_set_new(request, "command", json_string(command));
	rv = admin_client_call(client, request, &response, error_name, e);
	admin_client_free(client);
	return rv ? NULL : response;
}
