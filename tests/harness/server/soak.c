/* `quipu-harness soak`: tracks the servers' disk and memory use under a long, steady load with a
 * short retention time.
 *
 * Half of the recipients stay offline, so their records are deleted when the TTL expires. The
 * other records are deleted once they are acknowledged. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/server/plot.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <ftw.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LIVE_MS 30000
#define DRAIN_MS 15000
#define PAIRS 32
#define RATE 200
#define BODY 512
#define MIB 1048576.0

enum kind { JOURNAL, SEGMENTS, STATE, KINDS };
static const char *const kinds[KINDS] = { "journal", "segments", "state" };

/* Columns of the sample table. */
enum { MINUTE, DISK, RSS = DISK + KINDS, ACKS = RSS + SERVERS_MAX, P99, COLUMNS };

struct soak {
	const struct harness_options *o;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	size_t n_devices, n_users, pairs, next_sender;
	uint64_t *last_seq; /* per sender, for the `after` field */
	uint8_t *pool;
	uint32_t bytes;
	uint64_t sent, acked, start_us, paced_us, skipped; /* paced_us is the schedule's origin */
	struct hist ack, ack_total; /* since the last sample; over the entire run */
	uint64_t acked_at_sample, sampled_us;
	double *col[COLUMNS];
	size_t n, cap;
	FILE *csv;
};

/* ---- Resource usage ---------------------------------------------------------------------- */

static uint64_t on_disk[KINDS];

static int add_file(const char *path, const struct stat *st, int type, struct FTW *at)
{
	enum kind k = STATE;

	(void)at;
	if (type != FTW_F)
		return 0;
	if (strstr(path, "/journal/"))
		k = JOURNAL;
	else if (strstr(path, "/seg/"))
		k = SEGMENTS;
	else if (!strstr(path, "/state.mdb"))
		return 0;
	on_disk[k] += (uint64_t)st->st_blocks * 512;
	return 0;
}

/* Sums the disk usage of all servers. A data directory is located by its admin socket. */
static void measure_disk(const struct soak *s)
{
	unsigned i;

	memset(on_disk, 0, sizeof on_disk);
	for (i = 0; i < s->servers.n; i++) {
		char *dir = xstrdup(s->servers.node[i].path), *end = strrchr(dir, '/');

		if (end) {
			*end = 0;
			nftw(dir, add_file, 16, FTW_PHYS);
		}
		free(dir);
	}
}

static uint64_t resident_bytes(pid_t pid)
{
	unsigned long long size, pages = 0;
	char path[64];
	FILE *f;

	snprintf(path, sizeof path, "/proc/%d/statm", (int)pid);
	f = fopen(path, "re");
	if (!f)
		return 0;
	if (fscanf(f, "%llu %llu", &size, &pages) != 2)
		pages = 0;
	fclose(f);
	return pages * (uint64_t)sysconf(_SC_PAGESIZE);
}

/* ---- Samples ----------------------------------------------------------------------------- */

static void write_csv_header(struct soak *s)
{
	unsigned i;

	fputs("minutes", s->csv);
	for (i = 0; i < KINDS; i++)
		fprintf(s->csv, ",%s_mib", kinds[i]);
	for (i = 0; i < s->servers.n; i++)
		fprintf(s->csv, ",rss_%u_mib", i + 1);
	fputs(",acks_per_s,ack_p99_ms\n", s->csv);
}

static void take_sample(struct soak *s)
{
	uint64_t now = bench_now_us();
	double *c[COLUMNS];
	unsigned i;

	if (s->n == s->cap) {
		s->cap = s->cap ? 2 * s->cap : 64;
		for (i = 0; i < COLUMNS; i++)
			s->col[i] = xrealloc(s->col[i], s->cap * sizeof(double));
	}
	for (i = 0; i < COLUMNS; i++) {
		c[i] = &s->col[i][s->n];
		*c[i] = 0;
	}
	s->n++;
	measure_disk(s);
	servers_sample(&s->servers);
	*c[MINUTE] = (double)(now - s->start_us) / 60e6;
	for (i = 0; i < KINDS; i++)
		*c[DISK + i] = (double)on_disk[i] / MIB;
	for (i = 0; i < s->servers.n; i++)
		*c[RSS + i] = (double)resident_bytes(s->servers.node[i].pid) / MIB;
	*c[ACKS] = (double)(s->acked - s->acked_at_sample) * 1e6 / (double)(now - s->sampled_us);
	*c[P99] = (double)hist_percentile(&s->ack, .99) / 1e3;
	s->acked_at_sample = s->acked;
	s->sampled_us = now;
	hist_clear(&s->ack);
	if (s->csv) {
		fprintf(s->csv, "%.3f", *c[MINUTE]);
		for (i = DISK; i < COLUMNS; i++)
			if (i < RSS + s->servers.n || i >= ACKS)
				fprintf(s->csv, ",%.3f", *c[i]);
		fputc('\n', s->csv);
		fflush(s->csv);
	}
	log_progress(&s->o->common,
		     "soak: %.1f min, journal %.0f, segments %.1f, state %.1f "
		     "MiB, %.0f acks/s, p99 %.1f ms",
		     *c[MINUTE], *c[DISK + JOURNAL], *c[DISK + SEGMENTS], *c[DISK + STATE],
		     *c[ACKS], *c[P99]);
}

/* Returns the growth per hour: the least-squares slope over the second half of the run. */
static double slope_per_hour(const struct soak *s, const double *v)
{
	size_t from = s->n / 2, i;
	double n = (double)(s->n - from), x = 0, y = 0, xx = 0, xy = 0, d;

	for (i = from; i < s->n; i++) {
		x += s->col[MINUTE][i];
		y += v[i];
		xx += s->col[MINUTE][i] * s->col[MINUTE][i];
		xy += s->col[MINUTE][i] * v[i];
	}
	d = n * xx - x * x;
	return d > 0 ? 60 * (n * xy - x * y) / d : 0;
}

static double series_max(const struct soak *s, const double *v)
{
	double m = 0;
	size_t i;

	for (i = 0; i < s->n; i++)
		m = v[i] > m ? v[i] : m;
	return m;
}

static double second_half_mean(const struct soak *s, const double *v)
{
	size_t from = s->n / 2, i;
	double sum = 0;

	for (i = from; i < s->n; i++)
		sum += v[i];
	return sum / (double)(s->n - from);
}

/* ---- Load generation --------------------------------------------------------------------- */

static void on_ack(struct fleet_device *dev, struct pending_send *pending, const struct wire *w)
{
	struct soak *s = dev->fleet->arg;

	s->acked++;
	if (w) {
		hist_add(&s->ack, dev->fleet->now_us - pending->start_us);
		hist_add(&s->ack_total, dev->fleet->now_us - pending->start_us);
	}
}

/* Sends the messages that are due, skipping devices whose send window is full. */
static void send_due(struct soak *s, uint64_t rate)
{
	uint64_t due = (bench_now_us() - s->paced_us) * rate / 1000000, tries = 0;

	while (s->sent < due && tries++ < s->pairs) {
		size_t i = s->next_sender++ % s->pairs;
		struct fleet_device *dev = &s->devices[i];

		if (!device_can_send(dev))
			continue;
		tries = 0;
		s->last_seq[i] = device_send(dev, s->users[s->pairs + i].account, s->last_seq[i],
					     bench_body(s->pool, s->sent), s->bytes, s->sent);
		s->sent++;
	}
	/* When more than a second behind, skip the backlog instead of sending a burst. */
	if (s->sent + rate < due) {
		s->skipped += due - s->sent;
		s->paced_us += (due - s->sent) * 1000000 / rate;
	}
}

static int prepare(struct soak *s, struct err *e)
{
	json_t *j;
	size_t i;
	int rv = fleet_init(&s->fleet, s->o->common.gateways, s->o->common.window, e);

	if (!rv)
		rv = servers_open(&s->servers, &s->o->common, e);
	if (rv)
		return rv;
	s->fleet.on_ack = on_ack;
	s->fleet.arg = s;
	if (!s->servers.n || !s->servers.node[0].path[0])
		return err_set(e, ERR_CONFIG, "soak requires --admin");
	if (s->o->csv) {
		s->csv = fopen(s->o->csv, "we");
		if (!s->csv)
			return err_errno(e, errno, "cannot create %s", s->o->csv);
		write_csv_header(s);
	}
	if (s->o->ttl_s) {
		j = admin_call(s->servers.node[0].path, "retention-ttl",
			       json_pack("{s:I}", "seconds", (json_int_t)s->o->ttl_s), e);
		if (!j)
			return err_wrap(e, "cannot set the retention time to %u s", s->o->ttl_s);
		json_decref(j);
	}
	s->users = xcalloc(s->n_users, sizeof *s->users);
	rv = users_create(&s->o->common, s->users, s->n_users, e);
	if (rv)
		return rv;
	s->pool = bench_pool(s->bytes, rand_u64(&s->fleet.rand));
	s->last_seq = xcalloc(s->pairs, sizeof *s->last_seq);
	s->devices = xcalloc(s->n_users, sizeof *s->devices);
	for (i = 0; i < s->n_users; i++) {
		if (i >= s->pairs && i % 2) /* this recipient stays offline */
			continue;
		device_init(&s->devices[i], &s->fleet, s->users[i].account, s->users[i].device,
			    s->users[i].token, (unsigned)i);
		s->users[i].token = NULL;
		device_connect(&s->devices[i]);
		s->n_devices++;
	}
	if (!fleet_wait_live(&s->fleet, (unsigned)s->n_devices, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       s->fleet.live, s->n_devices, s->fleet.stats.last_error);
	return 0;
}

static void run(struct soak *s)
{
	uint64_t rate = s->o->common.rate ? s->o->common.rate : RATE, interval, next, end, now;
	uint64_t us = s->o->minutes ? s->o->minutes * 60000000ull :
				      s->o->common.seconds * 1000000ull;

	/* Take about 700 samples, at least one second apart. */
	interval = us / 700 > 1000000 ? us / 700 : 1000000;
	now = s->start_us = s->paced_us = s->sampled_us = bench_now_us();
	end = now + us;
	for (next = now + interval; now < end; now = bench_now_us()) {
		send_due(s, rate);
		fleet_poll(&s->fleet, 5);
		if (now >= next) {
			take_sample(s);
			next += interval;
		}
	}
	end = bench_now_us() + DRAIN_MS * 1000ull;
	while (s->acked < s->sent && bench_now_us() < end)
		fleet_poll(&s->fleet, 10);
}

/* ---- Results ----------------------------------------------------------------------------- */

static int write_plot(struct soak *s, const double *memory, struct err *e)
{
	static const char *const server[] = { "all",	"node 1", "node 2", "node 3", "node 4",
					      "node 5", "node 6", "node 7", "node 8" };
	struct plot_panel p[4] = {
		{ .title = "Disk, all servers", .unit = "MiB" },
		{ .title = "Resident memory", .unit = "MiB" },
		{ .title = "Acknowledged sends",
		  .unit = "1/s",
		  .n_lines = 1,
		  .names = { "acks" },
		  .values = { s->col[ACKS] } },
		{ .title = "Ack latency, p99",
		  .unit = "ms",
		  .n_lines = 1,
		  .names = { "p99" },
		  .values = { s->col[P99] } },
	};
	char title[160];
	unsigned i;

	for (i = 0; i < KINDS; i++) {
		p[0].names[i] = kinds[i];
		p[0].values[i] = s->col[DISK + i];
	}
	p[0].n_lines = KINDS;
	p[1].names[0] = server[0];
	p[1].values[0] = memory;
	for (i = 1; i <= s->servers.n && i < PLOT_LINES_MAX; i++) {
		p[1].names[i] = server[i];
		p[1].values[i] = s->col[RSS + i - 1];
	}
	p[1].n_lines = i;
	snprintf(title, sizeof title,
		 "quipu-harness soak: %u servers, %u shards, records of "
		 "%u bytes kept for %u s",
		 s->servers.n, s->servers.shards, s->bytes, s->o->ttl_s);
	return plot_write(s->o->plot, title, s->col[MINUTE], s->n, p, 4, e);
}

static void report_results(struct soak *s, struct report *r)
{
	double *disk = xcalloc(s->n, sizeof *disk), *memory = xcalloc(s->n, sizeof *memory);
	struct err e = { 0 };
	char name[60];
	unsigned k;
	size_t i;

	for (i = 0; i < s->n; i++) {
		for (k = 0; k < KINDS; k++)
			disk[i] += s->col[DISK + k][i];
		for (k = 0; k < s->servers.n; k++)
			memory[i] += s->col[RSS + k][i];
	}
	for (k = 0; k < KINDS; k++) {
		snprintf(name, sizeof name, "%s_mib_max", kinds[k]);
		report_real(r, name, series_max(s, s->col[DISK + k]));
		snprintf(name, sizeof name, "%s_mib_per_hour", kinds[k]);
		report_real(r, name, slope_per_hour(s, s->col[DISK + k]));
	}
	report_real(r, "disk_mib_max", series_max(s, disk));
	report_real(r, "disk_mib_per_hour", slope_per_hour(s, disk));
	report_real(r, "memory_mib_max", series_max(s, memory));
	report_real(r, "memory_mib_per_hour", slope_per_hour(s, memory));
	/* Relative growth is the main result. It is close to zero in a steady state. */
	report_real(r, "disk_percent_per_hour",
		    second_half_mean(s, disk) > 0 ?
			    100 * slope_per_hour(s, disk) / second_half_mean(s, disk) :
			    0);
	report_real(r, "memory_percent_per_hour",
		    second_half_mean(s, memory) > 0 ?
			    100 * slope_per_hour(s, memory) / second_half_mean(s, memory) :
			    0);
	if (s->o->plot && write_plot(s, memory, &e))
		report_fail(r, "%s", e.msg);
	free(disk);
	free(memory);
}

static void free_soak(struct soak *s)
{
	size_t i;

	for (i = 0; s->devices && i < s->n_users; i++)
		if (s->devices[i].fleet)
			device_release(&s->devices[i]);
	for (i = 0; i < COLUMNS; i++)
		free(s->col[i]);
	if (s->csv)
		fclose(s->csv);
	if (s->users)
		users_free(s->users, s->n_users);
	free(s->devices);
	free(s->last_seq);
	free(s->pool);
	fleet_release(&s->fleet);
	servers_close(&s->servers);
	free(s);
}

int bench_soak(const struct harness_options *o)
{
	struct soak *s = xcalloc(1, sizeof *s);
	struct report r;
	struct err e = { 0 };

	s->o = o;
	s->pairs = o->common.connections ? o->common.connections : PAIRS;
	s->n_users = 2 * s->pairs;
	s->bytes = o->common.bytes ? o->common.bytes : BODY;
	report_init(&r, &o->common, "soak");
	report_u64(&r, "body_bytes", s->bytes);
	report_u64(&r, "ttl_s", o->ttl_s);
	if (prepare(s, &e)) {
		report_fail(&r, "%s", e.msg);
		free_soak(s);
		return report_end(&r);
	}
	run(s);
	report_u64(&r, "samples", s->n);
	report_u64(&r, "acks", s->acked);
	report_u64(&r, "sends_skipped", s->skipped);
	report_hist(&r, "ack", &s->ack_total);
	if (s->n < 2)
		report_fail(&r,
			    "the run was too short: it produced %zu samples, and 2 are required",
			    s->n);
	else
		report_results(s, &r);
	report_environment(&r, &s->servers, s->acked);
	report_u64(&r, "reconnects", s->fleet.stats.reconnects);
	if (s->fleet.stats.rejected || s->acked < s->sent)
		report_fail(&r,
			    "not all sends succeeded: %" PRIu64 " sends, %" PRIu64
			    " responses, %" PRIu64 " rejected: %s",
			    s->sent, s->acked, s->fleet.stats.rejected, s->fleet.stats.last_error);
	if (s->fleet.stats.gaps)
		report_fail(&r, "%" PRIu64 " gaps in inbox sequence numbers", s->fleet.stats.gaps);
	free_soak(s);
	return report_end(&r);
}
