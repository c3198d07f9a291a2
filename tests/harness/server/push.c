/* `quipu-harness push`: measures push notifications from one node to a mock APNs. The mock is
 * nghttpd, whose verbose output reveals each request as it arrives.
 *
 *  latency    time from the sender's ack to the push request, minus the grace period
 *  backlog    throughput when the node starts with --devices pending notifications
 *  populate   only creates that backlog, and leaves the node stopped
 *
 * The backlog test kills the node halfway through and again at the end. A repeated notification
 * must keep its ID, and none may be repeated after the second restart.
 *
 * tests/bench/single.py generates the keys and the node's configuration. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/external.h"
#include "tests/harness/server/push_targets.h"
#include "tools/lib/http_client.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LATENCY_MESSAGES 500
#define BACKLOG_DEVICES 100000
#define SETTLE_MS 6000 /* a new leader sends no notifications for this long */
#define QUIET_MS 12000 /* time to watch for repeats after the last restart */
#define APNS_ID_LEN 36

struct notification {
	uint64_t at_us; /* arrival of the first request, or 0 */
	char id[APNS_ID_LEN];
};

struct push_run {
	const struct harness_options *o;
	struct servers servers;
	struct external_server provider;
	pthread_t thread;
	bool listening;
	/* Written by the listener thread. The main thread polls the atomic counters. */
	struct notification *received;
	size_t n;
	_Atomic uint64_t devices, requests, changed; /* changed: repeats with a new ID */
};

/* ---- Mock provider ----------------------------------------------------------------------- */

static const char *text_after(const char *line, const char *marker)
{
	const char *at = strstr(line, marker);

	return at ? at + strlen(marker) : NULL;
}

static void record_notification(struct push_run *run, uint64_t index, const char *id)
{
	struct notification *entry = &run->received[index];

	if (!entry->at_us) {
		entry->at_us = bench_now_us();
		memcpy(entry->id, id, APNS_ID_LEN);
		run->devices++;
	} else if (memcmp(entry->id, id, APNS_ID_LEN)) {
		run->changed++;
	}
	run->requests++;
}

/* Parses nghttpd's output. Each request has a line such as "[id=1] [  0.598] recv (stream_id=1)
 * :path: /3/device/0000...", followed later by one with "apns-id: 0123...". */
static void *listener_thread(void *arg)
{
	struct push_run *run = arg;
	FILE *f = fdopen(run->provider.out, "r");
	uint64_t index = UINT64_MAX;
	char *line = NULL;
	const char *at;
	size_t size = 0;

	while (f && getline(&line, &size, f) > 0) {
		line[strcspn(line, "\r\n")] = 0;
		if ((at = text_after(line, ":path: /3/device/"))) {
			index = push_target_index(at);
		} else if (index < run->n && (at = text_after(line, " apns-id: ")) &&
			   strlen(at) == APNS_ID_LEN) {
			record_notification(run, index, at);
			index = UINT64_MAX;
		}
	}
	free(line);
	if (f)
		fclose(f);
	return NULL;
}

static int start_provider(struct push_run *run, size_t n, struct err *e)
{
	char key[400], cert[400];
	int rv;

	snprintf(key, sizeof key, "%s/tls.key", run->o->tls_dir);
	snprintf(cert, sizeof cert, "%s/tls.crt", run->o->tls_dir);
	run->n = n;
	run->received = xcalloc(n, sizeof *run->received);
	run->devices = run->requests = run->changed = 0;
	rv = nghttpd_start(&run->provider, run->o->port, key, cert, 1, e);
	if (rv)
		return rv;
	run->listening = !pthread_create(&run->thread, NULL, listener_thread, run);
	AN(run->listening);
	return 0;
}

static void stop_provider(struct push_run *run)
{
	int out = run->provider.out;

	run->provider.out = -1; /* the listener thread closes it */
	external_server_stop(&run->provider);
	if (run->listening)
		pthread_join(run->thread, NULL);
	else if (out >= 0)
		close(out);
	run->listening = false;
	free(run->received);
	run->received = NULL;
}

static bool wait_for_notifications(struct push_run *run, uint64_t devices)
{
	uint64_t last = 0, progress_us = bench_now_us();

	while (run->devices < devices) {
		if (run->devices != last) {
			last = run->devices;
			progress_us = bench_now_us();
		}
		if (bench_now_us() > progress_us + run->o->common.stall_s * 1000000ull)
			return false;
		usleep(1000);
	}
	return true;
}

/* ---- Latency ----------------------------------------------------------------------------- */

static int register_endpoint(struct http_client *http, const char *gateway, const struct user *u,
			     uint64_t index, struct err *e)
{
	char token[PUSH_TARGET_TOKEN_SIZE], body[200];

	push_target_token(token, index);
	snprintf(body, sizeof body,
		 "{\"kind\":\"apns\",\"topic\":\"org.example.quipu\","
		 "\"token\":\"%s\"}",
		 token);
	return http_client_call(
		http,
		&(struct http_client_request){ gateway, "PUT", "/v1/push", u->token, .json = body },
		NULL, e);
}

/* Sends the first and only message of `u` through the REST API. */
static int send_message(struct http_client *http, const char *gateway, const struct user *u,
			const struct user *to, struct err *e)
{
	char path[60], body[200];

	snprintf(body, sizeof body,
		 "{\"seq\":1,\"after\":0,\"seen\":0,\"class\":1,"
		 "\"mid\":\"%021" PRIu64 "A\",\"body\":\"aGVsbG8\"}",
		 to->account);

	snprintf(path, sizeof path, "/v1/messages/%016" PRIx64, to->account);
	return http_client_call(
		http, &(struct http_client_request){ gateway, "PUT", path, u->token, .json = body },
		NULL, e);
}

static int run_latency(struct push_run *run, struct user *u, size_t n, uint64_t *acked_us,
		       struct err *e)
{
	const char *gateway = run->o->common.gateways;
	char address[64];
	struct http_client http;
	size_t i;
	int rv;

	snprintf(address, sizeof address, "%.*s", (int)strcspn(gateway, ","), gateway);
	rv = users_create(&run->o->common, u, n, e);
	if (rv)
		return rv;
	http_client_open(&http);
	for (i = 0; i < n && !rv; i++)
		rv = register_endpoint(&http, address, &u[i], i, e);
	usleep(SETTLE_MS * 1000);
	servers_reset_counters(&run->servers);
	disk_sampling_start(&run->servers);
	for (i = 0; i < n && !rv; i++) {
		rv = send_message(&http, address, &u[(i + 1) % n], &u[i], e);
		acked_us[i] = bench_now_us();
	}
	http_client_close(&http);
	if (!rv && !wait_for_notifications(run, n))
		rv = err_set(e, ERR_TIMEOUT, "only %" PRIu64 " of %zu devices were notified",
			     (uint64_t)run->devices, n);
	disk_sampling_stop(&run->servers);
	servers_sample(&run->servers);
	return rv;
}

static int measure_latency(struct push_run *run)
{
	size_t n = LATENCY_MESSAGES, i;
	uint64_t *acked_us = xcalloc(n, sizeof *acked_us), grace_us = run->o->grace_ms * 1000ull;
	struct user *u = xcalloc(n, sizeof *u);
	struct err e = { 0 };
	struct hist h;
	struct report r;
	int rv;

	hist_clear(&h);
	report_init(&r, &run->o->common, "push");
	report_text(&r, "part", "latency");
	report_u64(&r, "messages", n);
	report_u64(&r, "grace_ms", run->o->grace_ms);
	rv = start_provider(run, n, &e);
	if (!rv)
		rv = run_latency(run, u, n, acked_us, &e);
	for (i = 0; i < n && !rv; i++) {
		uint64_t due = acked_us[i] + grace_us, at = run->received[i].at_us;

		hist_add(&h, at > due ? at - due : 0);
	}
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		report_hist(&r, "commit_to_request", &h);
	report_environment(&r, &run->servers, 0);
	stop_provider(run);
	users_free(u, n);
	free(acked_us);
	return report_end(&r);
}

/* ---- Backlog ----------------------------------------------------------------------------- */

static void on_populate_progress(void *arg, size_t created)
{
	log_progress(arg, "push: created %zu offline devices", created);
}

static void stop_node(struct push_run *run, int signal)
{
	pid_t pid = run->servers.node[0].pid;

	if (pid && !kill(pid, signal))
		while (!kill(pid, 0))
			usleep(10000);
}

/* Starts the node, and reports its startup time and memory under the prefix `phase`. */
static int start_node(struct push_run *run, const char *phase, struct report *r, struct err *e)
{
	char *command = xasprintf("%s 1 >/dev/null 2>&1", run->o->common.restart), key[60];
	uint64_t t0 = bench_now_us(), rss, anon;
	int rv = system(command);

	free(command);
	if (rv)
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot start the node: the --restart command failed");
	snprintf(key, sizeof key, "%s_ready_ms", phase);
	report_u64(r, key, (bench_now_us() - t0) / 1000);
	servers_reset_counters(&run->servers);
	servers_memory(&run->servers, &rss, &anon);
	snprintf(key, sizeof key, "%s_rss_mib", phase);
	report_u64(r, key, rss >> 20);
	return 0;
}

static int run_backlog(struct push_run *run, size_t n, struct report *r, struct err *e)
{
	uint64_t t0, cpu, notified, rss, anon, before;
	int rv;

	stop_node(run, SIGTERM);
	rv = push_targets_create(run->o->common.file, n, on_populate_progress,
				 (void *)&run->o->common, e);
	if (run->o->common.only && !strcmp(run->o->common.only, "populate"))
		return rv;
	if (!rv)
		rv = start_node(run, "pending", r, e);
	if (rv)
		return rv;
	if (!wait_for_notifications(run, n / 100))
		return err_set(e, ERR_TIMEOUT, "timed out waiting for the first notifications");
	servers_reset_counters(&run->servers);
	notified = run->devices;
	t0 = bench_now_us();
	if (!wait_for_notifications(run, n / 2))
		return err_set(e, ERR_TIMEOUT, "notifications stalled after %" PRIu64 " devices",
			       (uint64_t)run->devices);
	servers_sample(&run->servers);
	cpu = servers_cpu_us(&run->servers);
	notified = run->devices - notified;
	report_real(r, "pushes_per_s", (double)notified * 1e6 / (double)(bench_now_us() - t0));
	report_real(r, "server_cpu_us_per_push", (double)cpu / (double)notified);
	report_real(r, "pushes_per_cpu_s", (double)notified * 1e6 / (double)cpu);
	servers_memory(&run->servers, &rss, &anon);
	report_u64(r, "pushing_rss_mib", rss >> 20);
	stop_node(run, SIGKILL);
	rv = start_node(run, "half", r, e);
	if (rv)
		return rv;
	if (!wait_for_notifications(run, n))
		return err_set(e, ERR_TIMEOUT,
			       "notifications stalled after %" PRIu64 " of %zu devices",
			       (uint64_t)run->devices, n);
	report_u64(r, "repeated_with_same_id", run->requests - run->devices);
	usleep(2000000); /* let the node commit the last results */
	before = run->requests;
	stop_node(run, SIGKILL);
	rv = start_node(run, "complete", r, e);
	usleep(QUIET_MS * 1000);
	if (run->requests != before)
		report_fail(r, "%" PRIu64 " notifications were repeated after all had completed",
			    run->requests - before);
	if (run->changed)
		report_fail(r, "%" PRIu64 " notifications were repeated with a different ID",
			    (uint64_t)run->changed);
	return rv;
}

static int measure_backlog(struct push_run *run)
{
	size_t n = run->o->common.devices ? run->o->common.devices : BACKLOG_DEVICES;
	struct err e = { 0 };
	struct report r;

	report_init(&r, &run->o->common, "push");
	report_text(&r, "part", "backlog");
	report_u64(&r, "devices", n);
	if (start_provider(run, n, &e) || run_backlog(run, n, &r, &e))
		report_fail(&r, "%s", e.msg);
	report_environment(&r, &run->servers, 0);
	stop_provider(run);
	return report_end(&r);
}

int bench_push(const struct harness_options *o)
{
	struct push_run *run = xcalloc(1, sizeof *run);
	struct err e = { 0 };
	struct report r;
	int rv = 0;

	run->o = o;
	run->provider.out = -1;
	if (!o->tls_dir || !o->port || !o->common.file || !o->common.restart ||
	    servers_open(&run->servers, &o->common, &e)) {
		report_init(&r, &o->common, "push");
		report_fail(&r, "%s",
			    e.code ? e.msg :
				     "push requires --tls-dir, --port and --restart; `make "
				     "bench ARGS=push` sets them up");
		rv = report_end(&r);
	} else {
		if (!o->common.only || !strcmp(o->common.only, "latency"))
			rv |= measure_latency(run);
		if (!o->common.only || strcmp(o->common.only, "latency"))
			rv |= measure_backlog(run);
	}
	servers_close(&run->servers);
	free(run);
	return rv;
}
