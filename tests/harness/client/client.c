/* `quipu-harness client`: measures libquipu against the targets in docs/internals/benchmarks.md,
 * through its public API, with devices on disk and texts from the corpus.
 *
 * Carol and Dave exchange a few messages, whose bytes on the wire are counted. Alice sends the
 * backlog to Bob, who is offline and has never replied, so that every message carries the
 * handshake. Bob receives it, and Alice links a tablet. Alice and Bob then converse until they have
 * the large history, which Bob searches. A sixth device stays connected and idle throughout. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "client/quipu_conversations.h"
#include "client/quipu_devices.h"
#include "client/quipu_groups.h"
#include "tests/harness/client/byte_counter.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tests/harness/common/external.h"
#include "tests/harness/common/traffic.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define SMALL_HISTORY 1000
#define BACKLOG_MAX 100000 /* the capacity of a mailbox on the server */
#define STORED_DEFAULT 1000000
#define BATCH 1000	 /* messages per transaction when sending in bulk */
#define GROUP_SHARE 10	 /* in the large history, one batch in this many goes to a group */
#define WIRE_MESSAGES 10 /* sent one at a time to count their bytes */
#define QUIET_MS 300	 /* longer than the delay of a recipient's acknowledgement */
#define RUNS 5		 /* of a short measurement, whose median is reported */

enum { ALICE, BOB, TABLET, CAROL, DAVE, IDLE, PEOPLE };

/* One device. It has an event loop of its own, so that devices can run on separate threads. */
struct person {
	struct device_pool pool;
	struct pool_device *device;
	struct byte_counter *wire; /* NULL if the device connects directly */
	const struct traffic *texts;
	char *directory;
	uint64_t peer, group; /* the destinations of its messages; `group` may be 0 */
	uint64_t queued;
	uint64_t history; /* messages received by history transfer */
	uint64_t history_complete;
	/* The work of converse() or stay_connected(), and its outcome. */
	uint64_t send_goal, receive_goal, window;
	atomic_bool stop;
	pthread_t thread;
	struct err err;
};

struct client_run {
	const struct harness_options *o;
	struct report report;
	struct servers servers;
	struct traffic texts;
	struct person people[PEOPLE];
	char *directory;
	uint64_t backlog, stored;
	unsigned missed;
};

/* ---- Results ----------------------------------------------------------------------------- */

enum bound { UNDER, OVER };

static void report_target(struct client_run *run, const char *name, double value, enum bound bound,
			  unsigned target)
{
	bool met = bound == UNDER ? value < target : value > target;
	char text[100];

	run->missed += !met;
	snprintf(text, sizeof text, "%-10.*f target %-5s %-6u %s", value < 100 ? 2 : 0, value,
		 bound == UNDER ? "under" : "over", target, met ? "met" : "MISSED");
	if (run->o->common.json)
		json_object_set_new(run->report.root, name,
				    json_pack("{s:f,s:i,s:b}", "value", value,
					      bound == UNDER ? "under" : "over", (int)target, "met",
					      met));
	else
		report_text(&run->report, name, text);
	log_progress(&run->o->common, "%s: %s", name, text);
}

/* ---- Driving devices --------------------------------------------------------------------- */

static void on_event(void *arg, size_t i, const struct quipu_event *ev)
{
	struct person *p = arg;

	(void)i;
	if (ev->type != QUIPU_EVENT_HISTORY)
		return;
	p->history = ev->done;
	p->history_complete = ev->complete;
}

static int queue_batch(struct person *p, uint64_t n, struct err *e)
{
	uint64_t to = p->group && p->queued / BATCH % GROUP_SHARE == 1 ? p->group : p->peer;
	struct quipu_error error;
	int rv = 0, status;

	quipu_batch_begin(p->device->q);
	for (; n && !rv; n--) {
		const struct corpus_message *m = &p->texts->messages[p->queued++ % p->texts->n];

		rv = pool_send(&p->pool, 0, to, p->texts->bytes.data + m->offset, m->len, NULL, e);
	}
	status = quipu_batch_end(p->device->q, &error);
	return rv ? rv : pool_check(status, &error, e);
}

/* Sends and receives until both goals are reached, with at most `window` messages queued. */
static void *converse(void *arg)
{
	struct person *p = arg;
	struct device_pool *pool = &p->pool;
	int rv = 0;

	while (!rv && p->queued < p->send_goal) {
		if (p->queued - pool->sent >= p->window)
			rv = pool_wait(pool, &pool->sent, p->queued - p->window + 1,
				       "acknowledgements", &p->err);
		if (!rv)
			rv = queue_batch(p, min_u64(BATCH, p->send_goal - p->queued), &p->err);
	}
	if (!rv)
		rv = pool_wait(pool, &pool->sent, p->send_goal, "acknowledgements", &p->err);
	if (!rv)
		pool_wait(pool, &pool->received, p->receive_goal, "deliveries", &p->err);
	return NULL;
}

/* Makes two devices send n messages each, concurrently. */
static int exchange(struct person *a, struct person *b, uint64_t n, struct err *e)
{
	a->send_goal = b->receive_goal = a->queued + n;
	b->send_goal = a->receive_goal = b->queued + n;
	a->window = b->window = 2 * BATCH;
	AZ(pthread_create(&b->thread, NULL, converse, b));
	converse(a);
	AZ(pthread_join(b->thread, NULL));
	*e = a->err.code ? a->err : b->err;
	return e->code;
}

static void *stay_connected(void *arg)
{
	struct person *p = arg;

	while (!atomic_load(&p->stop))
		pool_poll(&p->pool, 100);
	return NULL;
}

static void start_background(struct person *p)
{
	atomic_store(&p->stop, false);
	AZ(pthread_create(&p->thread, NULL, stay_connected, p));
}

static void stop_background(struct person *p)
{
	atomic_store(&p->stop, true);
	AZ(pthread_join(p->thread, NULL));
}

static int sync_device(struct person *p, struct err *e)
{
	struct quipu_op op = { 0 };

	quipu_sync(p->device->q, &op);
	return pool_wait_op(&p->pool, 0, &op, e);
}

static int reopen(struct person *p, struct err *e)
{
	return pool_open_device(&p->pool, 0, e) ? e->code : sync_device(p, e);
}

/* ---- Files ------------------------------------------------------------------------------- */

/* Returns the disk space of a closed device, and evicts its files from the page cache. */
static uint64_t scan_files(const struct person *p)
{
	char *path = xasprintf("%s/0", p->directory);
	DIR *dir = opendir(path);
	const struct dirent *entry;
	uint64_t bytes = 0;
	struct stat st;

	while (dir && (entry = readdir(dir))) {
		int fd = openat(dirfd(dir), entry->d_name, O_RDONLY | O_NONBLOCK | O_CLOEXEC);

		if (fd < 0)
			continue;
		if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode)) {
			bytes += (uint64_t)st.st_blocks * 512;
			posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
		}
		close(fd);
	}
	if (dir)
		closedir(dir);
	free(path);
	return bytes;
}

/* Disconnects first: a record left unacknowledged would take the place of the backlog's last
 * message in the server's mailbox. */
static uint64_t close_and_measure(struct person *p)
{
	struct quipu_op op = { 0 };

	if (p->device->q && quipu_disconnect(p->device->q, &op) == QUIPU_OK)
		pool_wait_op(&p->pool, 0, &op, NULL);
	pool_close_device(&p->pool, 0);
	return scan_files(p);
}

/* ---- Opening ----------------------------------------------------------------------------- */

/* Runs `quipu-harness open`, and returns its result or NULL. */
static json_t *run_open_command(const struct person *p)
{
	char *argv[] = { "quipu-harness", "--json", "open", xasprintf("%s/0", p->directory), NULL };
	posix_spawn_file_actions_t actions;
	json_t *result = NULL;
	int out[2], rv;
	pid_t pid;

	AZ(pipe2(out, O_CLOEXEC));
	AZ(posix_spawn_file_actions_init(&actions));
	AZ(posix_spawn_file_actions_adddup2(&actions, out[1], STDOUT_FILENO));
	rv = posix_spawn(&pid, "/proc/self/exe", &actions, NULL, argv, environ);
	close(out[1]);
	if (!rv) {
		result = json_loadfd(out[0], 0, NULL);
		waitpid(pid, NULL, 0);
	}
	close(out[0]);
	posix_spawn_file_actions_destroy(&actions);
	free(argv[3]);
	return result;
}

static uint64_t get_number(const json_t *o, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(o, name));
}

/* The time is that of the whole process, with a cold page cache for the device's files. */
static int measure_open(struct client_run *run, struct person *p, const char *size, struct err *e)
{
	uint64_t expected = p->pool.sent + p->pool.received, stored = 0, rss = 0;
	struct hist us = { 0 };
	char name[40];
	unsigned i;

	for (i = 0; i < RUNS; i++) {
		uint64_t begin_us, shown;
		json_t *result;

		close_and_measure(p);
		begin_us = bench_now_us();
		result = run_open_command(p);
		hist_add(&us, bench_now_us() - begin_us);
		rss = max_u64(rss, get_number(result, "peak_rss_bytes"));
		stored = get_number(result, "stored");
		shown = get_number(result, "shown");
		json_decref(result);
		if (stored != expected || !shown)
			return err_set(e, ERR_INVALID,
				       "a new process finds %" PRIu64 " of %" PRIu64
				       " messages in %s/0, and shows %" PRIu64,
				       stored, expected, p->directory, shown);
	}
	snprintf(name, sizeof name, "%s_history", size);
	report_u64(&run->report, name, stored);
	snprintf(name, sizeof name, "open_%s_ms", size);
	report_target(run, name, (double)hist_percentile(&us, 0.5) / 1000, UNDER, 50);
	snprintf(name, sizeof name, "open_%s_mib", size);
	report_target(run, name, (double)rss / (1 << 20), UNDER, 32);
	return 0;
}

/* ---- Bytes on the wire ------------------------------------------------------------------- */

/* Sends one message and, unless `to` is NULL, waits until that device has acknowledged it. */
static int send_single(struct person *from, struct person *to, struct err *e)
{
	uint64_t begin_us;

	if (queue_batch(from, 1, e) ||
	    pool_wait(&from->pool, &from->pool.sent, from->queued, "acknowledgements", e) ||
	    (to && pool_wait(&to->pool, &to->pool.received, from->queued, "deliveries", e)))
		return e->code;
	for (begin_us = bench_now_us(); to && seconds_since(begin_us) * 1000 < QUIET_MS;) {
		pool_poll(&from->pool, 5);
		pool_poll(&to->pool, 5);
	}
	return 0;
}

static int measure_wire(struct client_run *run, struct err *e)
{
	struct person *carol = &run->people[CAROL], *dave = &run->people[DAVE];
	uint64_t sending = 0, receiving = 0;
	unsigned i;

	/* The first message in each direction also fetches keys and the profile. */
	pool_close_device(&dave->pool, 0);
	for (i = 0; i <= WIRE_MESSAGES; i++) {
		byte_counter_take(carol->wire);
		if (send_single(carol, NULL, e))
			return e->code;
		sending += i ? byte_counter_take(carol->wire) : 0;
	}
	report_u64(&run->report, "wire_bytes_unanswered", sending / WIRE_MESSAGES);
	if (reopen(dave, e) || send_single(dave, carol, e))
		return e->code;
	for (i = 0, sending = 0; i < WIRE_MESSAGES; i++) {
		struct person *from = i % 2 ? dave : carol, *to = i % 2 ? carol : dave;

		byte_counter_take(from->wire);
		byte_counter_take(to->wire);
		if (send_single(from, to, e))
			return e->code;
		sending += byte_counter_take(from->wire);
		receiving += byte_counter_take(to->wire);
	}
	report_u64(&run->report, "wire_bytes_to_send", sending / WIRE_MESSAGES);
	report_u64(&run->report, "wire_bytes_to_receive", receiving / WIRE_MESSAGES);
	return 0;
}

static int measure_small_history(struct client_run *run, struct err *e)
{
	struct person *carol = &run->people[CAROL], *dave = &run->people[DAVE];

	if (exchange(carol, dave, (SMALL_HISTORY - carol->queued - dave->queued) / 2, e))
		return e->code;
	pool_close_device(&dave->pool, 0);
	return measure_open(run, carol, "small", e);
}

/* ---- The backlog ------------------------------------------------------------------------- */

static int measure_backlog(struct client_run *run, struct err *e)
{
	struct person *alice = &run->people[ALICE], *bob = &run->people[BOB];
	uint64_t alice_empty = close_and_measure(alice), bob_empty = close_and_measure(bob),
		 begin_us;
	double n = (double)run->backlog;
	uint64_t cpu_us;

	if (reopen(alice, e))
		return e->code;
	alice->send_goal = alice->window = run->backlog;
	begin_us = bench_now_us();
	cpu_us = own_cpu_us();
	converse(alice);
	*e = alice->err;
	if (e->code)
		return e->code;
	report_target(run, "sent_per_s", n / seconds_since(begin_us), OVER, 5000);
	report_real(&run->report, "send_cpu_us", (double)(own_cpu_us() - cpu_us) / n);
	report_target(run, "sender_disk_bytes",
		      ((double)close_and_measure(alice) - (double)alice_empty) / n, UNDER, 600);

	begin_us = bench_now_us();
	if (pool_open_device(&bob->pool, 0, e))
		return e->code;
	quipu_connect(bob->device->q);
	if (pool_wait(&bob->pool, &bob->pool.received, run->backlog, "deliveries", e) ||
	    sync_device(bob, e))
		return e->code;
	report_target(run, "received_per_s", n / seconds_since(begin_us), OVER, 10000);
	report_target(run, "recipient_disk_bytes",
		      ((double)close_and_measure(bob) - (double)bob_empty) / n, UNDER, 600);
	return 0;
}

static int time_search(struct client_run *run, const char *text, uint64_t *us, struct err *e)
{
	const struct quipu_query query = { .search = text };
	uint64_t begin_us = bench_now_us();
	struct quipu_error error;
	struct quipu_page *page;
	int rv = quipu_get_messages(run->people[BOB].device->q, &query, &page, &error);

	quipu_free(page);
	*us = bench_now_us() - begin_us;
	return pool_check(rv, &error, e);
}

/* Reports the median time of the slowest query. The first search starts with a cold page cache. */
static int measure_search(struct client_run *run, struct err *e)
{
	static const char *const queries[] = { "Zwölf Boxkämpfer",    "e",	   "you the",
					       "tomorrow sorry call", "theandyou", "鑫",
					       "明天 见面",	      "привет",	   "مرحبا" };
	struct person *bob = &run->people[BOB];
	uint64_t us = bench_now_us(), slowest_us = 0;
	struct quipu_error error;

	if (pool_check(quipu_update_search_index(bob->device->q, &error), &error, e))
		return e->code;
	report_real(&run->report, "search_index_s", seconds_since(us));
	close_and_measure(bob);
	if (pool_open_device(&bob->pool, 0, e) || time_search(run, queries[0], &us, e))
		return e->code;
	report_real(&run->report, "search_cold_ms", (double)us / 1000);
	for (size_t i = 0; i < sizeof queries / sizeof queries[0]; i++) {
		struct hist times = { 0 };

		for (unsigned repeat = 0; repeat < RUNS; repeat++) {
			if (time_search(run, queries[i], &us, e))
				return e->code;
			hist_add(&times, us);
		}
		slowest_us = max_u64(slowest_us, hist_percentile(&times, 0.5));
	}
	report_target(run, "search_ms", (double)slowest_us / 1000, UNDER, 200);
	return 0;
}

/* ---- Linking ----------------------------------------------------------------------------- */

/* The new device is usable when it is online and shows the newest messages. */
static int receive_history(struct client_run *run, uint64_t begin_us, struct err *e)
{
	struct person *tablet = &run->people[TABLET];
	struct quipu_conversation *c;
	struct quipu_error error;
	uint64_t n;

	if (pool_wait(&tablet->pool, &tablet->history, 1, "transferred messages", e))
		return e->code;
	report_target(run, "link_usable_s", seconds_since(begin_us), UNDER, 2);
	if (pool_wait(&tablet->pool, &tablet->history, run->backlog, "transferred messages", e) ||
	    pool_wait(&tablet->pool, &tablet->history_complete, 1, "complete transfers", e))
		return e->code;
	report_target(run, "link_complete_s", seconds_since(begin_us), UNDER, 20);
	report_u64(&run->report, "link_wire_bytes_per_message",
		   byte_counter_take(tablet->wire) / run->backlog);
	if (pool_check(
		    quipu_get_conversation(tablet->device->q, run->people[ALICE].peer, &c, &error),
		    &error, e))
		return e->code;
	n = c->n_sent;
	quipu_free(c);
	if (n == run->backlog)
		return 0;
	return err_set(e, ERR_INVALID, "the linked device has %" PRIu64 " of %" PRIu64 " messages",
		       n, run->backlog);
}

static int measure_linking(struct client_run *run, struct err *e)
{
	struct person *alice = &run->people[ALICE], *tablet = &run->people[TABLET];
	struct quipu_op op = { 0 };
	uint64_t begin_us;
	int rv;

	if (reopen(alice, e))
		return e->code;
	begin_us = bench_now_us();
	if (pool_link(&tablet->pool, 0, alice->device, e))
		return e->code;
	start_background(alice);
	rv = receive_history(run, begin_us, e);
	stop_background(alice);
	if (rv)
		return rv;
	pool_close_device(&tablet->pool, 0);
	quipu_remove_device(alice->device->q, tablet->device->number, &op);
	return pool_wait_op(&alice->pool, 0, &op, e);
}

/* ---- The large history ------------------------------------------------------------------- */

static int measure_large_history(struct client_run *run, struct err *e)
{
	struct person *alice = &run->people[ALICE], *bob = &run->people[BOB];
	uint64_t more = run->stored > run->backlog ? run->stored - run->backlog : 0;
	struct quipu_op op = { 0 };

	log_progress(&run->o->common, "exchanging %" PRIu64 " more messages", more);
	quipu_group_create(alice->device->q, "Both", NULL, &alice->peer, 1, &alice->group, &op);
	if (pool_wait_op(&alice->pool, 0, &op, e) || sync_device(bob, e))
		return e->code;
	bob->group = alice->group;
	if (exchange(alice, bob, (more + 1) / 2, e))
		return e->code;
	pool_close_device(&alice->pool, 0);
	return measure_search(run, e) ? e->code : measure_open(run, bob, "large", e);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static int set_up_person(struct client_run *run, unsigned i, struct err *e)
{
	struct person *p = &run->people[i];

	p->texts = &run->texts;
	p->directory = xasprintf("%s/%u", run->directory, i);
	if (mkdir(p->directory, 0700))
		return err_set(e, ERR_IO, "cannot create %s: %s", p->directory, strerror(errno));
	if (i != ALICE && i != BOB && byte_counter_start(&p->wire, run->o->common.gateways, e))
		return e->code;
	p->pool = (struct device_pool){
		.o = &run->o->common,
		.n = 1,
		.gateways = p->wire ? byte_counter_address(p->wire) : NULL,
		.directory = p->directory,
		.on_event = on_event,
		.arg = p,
	};
	pool_open(&p->pool);
	p->device = p->pool.devices;
	if (i == TABLET)
		return 0;
	return pool_register(&p->pool, NULL, 1, e) ? e->code : sync_device(p, e);
}

static int add_contact(struct person *p, const struct person *contact, struct err *e)
{
	struct quipu_error error;

	p->peer = contact->device->account;
	if (pool_check(quipu_set_contact(p->device->q, p->peer, "peer", &error), &error, e))
		return e->code;
	return sync_device(p, e);
}

static int prepare(struct client_run *run, struct err *e)
{
	struct person *p = run->people;
	unsigned i;

	if (traffic_from_options(&run->texts, run->o, e) ||
	    servers_open(&run->servers, &run->o->common, e))
		return e->code;
	report_text(&run->report, "texts", run->o->common.file ? run->o->common.file : "synthetic");
	report_u64(&run->report, "mean_text_bytes", run->texts.bytes.len / run->texts.n);
	report_u64(&run->report, "backlog", run->backlog);
	run->directory = xasprintf("%s/bench-client.XXXXXX", run->o->common.data);
	if (!mkdtemp(run->directory))
		return err_set(e, ERR_IO, "cannot create %s: %s", run->directory, strerror(errno));
	for (i = 0; i < PEOPLE; i++)
		if (set_up_person(run, i, e))
			return e->code;
	if (add_contact(&p[ALICE], &p[BOB], e) || add_contact(&p[BOB], &p[ALICE], e) ||
	    add_contact(&p[CAROL], &p[DAVE], e) || add_contact(&p[DAVE], &p[CAROL], e))
		return e->code;
	return 0;
}

static int measure_all(struct client_run *run, struct err *e)
{
	struct person *idle = &run->people[IDLE];
	uint64_t begin_us = bench_now_us();
	bool failed;

	byte_counter_take(idle->wire);
	start_background(idle);
	failed = measure_wire(run, e) || measure_small_history(run, e) || measure_backlog(run, e) ||
		 pool_open_device(&run->people[BOB].pool, 0, e) || measure_linking(run, e) ||
		 measure_large_history(run, e);
	stop_background(idle);
	if (failed)
		return e->code;
	while (seconds_since(begin_us) < run->o->common.seconds)
		pool_poll(&idle->pool, 100);
	report_real(&run->report, "idle_observed_s", seconds_since(begin_us));
	report_real(&run->report, "wire_bytes_per_idle_hour",
		    (double)byte_counter_take(idle->wire) * 3600 / seconds_since(begin_us));
	report_u64(&run->report, "targets_missed", run->missed);
	servers_sample(&run->servers);
	report_environment(&run->report, &run->servers, 0);
	return 0;
}

int bench_client(const struct harness_options *o)
{
	struct client_run *run = xcalloc(1, sizeof *run);
	struct err e = { 0 };
	unsigned i;
	int rv;

	run->o = o;
	run->backlog = o->common.messages ? min_u64(o->common.messages, BACKLOG_MAX) : BACKLOG_MAX;
	run->stored = o->stored ? o->stored : STORED_DEFAULT;
	report_init(&run->report, &o->common, "client");
	if (prepare(run, &e) || measure_all(run, &e))
		report_fail(&run->report, "%s", e.msg);
	for (i = 0; i < PEOPLE; i++) {
		pool_close(&run->people[i].pool);
		byte_counter_stop(run->people[i].wire);
		free(run->people[i].directory);
	}
	/* After a failure, the devices are kept for inspection. */
	if (run->directory && !run->report.failed)
		remove_tree(run->directory);
	free(run->directory);
	servers_close(&run->servers);
	traffic_release(&run->texts);
	rv = report_end(&run->report);
	free(run);
	return rv;
}
