/* push: a node wakes devices that sleep, by an nghttpd (HTTP/2 with TLS) in Apple's place.
 * It prints every field of a request, so that each wake-up is seen at its arrival.
 *
 *	late     messages one after the other, each to another device: from the sender's ack
 *	         to the request, beyond the grace time
 *	many     --messages devices sleep over a message when the node starts.  It gets
 *	         SIGKILL when half of them are woken, and starts again; and once more when
 *	         all are.  Nobody is woken twice but by the same id, and then never
 *	make     only those devices; the node stays down
 *
 * tools/dev/bench makes keys and settings, and says how the node is started. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-bench/http_client.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/external.h"
#include "tools/quipu-bench/push_targets.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LATE 500
#define MANY 100000
#define SETTLE_MS 6000 /* for so long a new leader wakes nobody */
#define QUIET_MS 12000
#define ID 36

struct heard {
	uint64_t at_us; /* of the first request; 0: none */
	char id[ID];
};

struct wakes {
	const struct options *o;
	struct servers v;
	struct beside apple;
	pthread_t thread;
	bool listens;
	/* The thread's, but for the counts */
	struct heard *heard;
	size_t n;
	_Atomic uint64_t devices, requests, changed; /* changed: a repeat with another id */
};

/* ---- in Apple's place ------------------------------------------------------------------- */

static const char *after(const char *line, const char *what)
{
	const char *at = strstr(line, what);

	return at ? at + strlen(what) : NULL;
}

static void hear(struct wakes *w, uint64_t no, const char *id)
{
	struct heard *h = &w->heard[no];

	if (!h->at_us) {
		h->at_us = bench_now_us();
		memcpy(h->id, id, ID);
		w->devices++;
	} else if (memcmp(h->id, id, ID)) {
		w->changed++;
	}
	w->requests++;
}

/* "[id=1] [  0.598] recv (stream_id=1) :path: /3/device/0000..." and, further down in the
 * same block, "apns-id: 0123...". */
static void *listen_on(void *arg)
{
	struct wakes *w = arg;
	FILE *f = fdopen(w->apple.out, "r");
	uint64_t no = UINT64_MAX;
	char *line = NULL;
	const char *at;
	size_t size = 0;

	while (f && getline(&line, &size, f) > 0) {
		line[strcspn(line, "\r\n")] = 0;
		if ((at = after(line, ":path: /3/device/"))) {
			no = sleeper_no(at);
		} else if (no < w->n && (at = after(line, " apns-id: ")) && strlen(at) == ID) {
			hear(w, no, at);
			no = UINT64_MAX;
		}
	}
	free(line);
	if (f)
		fclose(f);
	return NULL;
}

static int listen_begin(struct wakes *w, size_t n, struct err *e)
{
	char key[400], cert[400];
	int rv;

	snprintf(key, sizeof key, "%s/tls.key", w->o->in);
	snprintf(cert, sizeof cert, "%s/ca.pem", w->o->in);
	w->n = n;
	w->heard = xcalloc(n, sizeof *w->heard);
	w->devices = w->requests = w->changed = 0;
	rv = nghttpd_start(&w->apple, w->o->port, key, cert, 1, e);
	if (rv)
		return rv;
	w->listens = !pthread_create(&w->thread, NULL, listen_on, w);
	AN(w->listens);
	return 0;
}

static void listen_end(struct wakes *w)
{
	int out = w->apple.out;

	w->apple.out = -1; /* the thread closes it */
	beside_end(&w->apple);
	if (w->listens)
		pthread_join(w->thread, NULL);
	else if (out >= 0)
		close(out);
	w->listens = false;
	free(w->heard);
	w->heard = NULL;
}

static bool await(struct wakes *w, uint64_t devices)
{
	uint64_t last = 0, moved = bench_now_us();

	while (w->devices < devices) {
		if (w->devices != last) {
			last = w->devices;
			moved = bench_now_us();
		}
		if (bench_now_us() > moved + w->o->stall_s * 1000000ull)
			return false;
		usleep(1000);
	}
	return true;
}

/* ---- late --------------------------------------------------------------------------------- */

static int place(struct ask *a, const struct user *u, uint64_t no, struct err *e)
{
	char token[SLEEPER_TOKEN], body[200], head[700];
	int n;

	sleeper_token(token, no);
	n = snprintf(body, sizeof body,
		     "{\"kind\":\"apns\",\"topic\":\"org.example.quipu\","
		     "\"token\":\"%s\"}",
		     token);
	snprintf(head, sizeof head,
		 "Authorization: Bearer %s\r\n"
		 "Content-Type: application/json\r\n",
		 u->token);
	return ask(a, "PUT", "/v1/push", head, body, (size_t)n, e);
}

/* Each user writes to the next one, once. */
static int say(struct ask *a, const struct user *u, const struct user *to, struct err *e)
{
	char path[60], body[200], head[700];
	int n = snprintf(body, sizeof body,
			 "{\"seq\":1,\"after\":0,\"seen\":0,\"class\":1,"
			 "\"mid\":\"%021" PRIu64 "A\",\"body\":\"aGVsbG8\"}",
			 to->account);

	snprintf(path, sizeof path, "/v1/messages/%016" PRIx64, to->account);
	snprintf(head, sizeof head,
		 "Authorization: Bearer %s\r\n"
		 "Content-Type: application/json\r\n",
		 u->token);
	return ask(a, "PUT", path, head, body, (size_t)n, e);
}

static int run_late(struct wakes *w, struct user *u, size_t n, uint64_t *acked_us, struct err *e)
{
	const char *gateway = w->o->gateways;
	char address[64];
	struct ask a;
	size_t i;
	int rv;

	snprintf(address, sizeof address, "%.*s", (int)strcspn(gateway, ","), gateway);
	rv = users_make(w->o, u, n, e);
	if (!rv)
		rv = ask_open(&a, address, e);
	if (rv)
		return rv;
	for (i = 0; i < n && !rv; i++)
		rv = place(&a, &u[i], i, e);
	usleep(SETTLE_MS * 1000);
	servers_mark(&w->v);
	disk_begin(&w->v);
	for (i = 0; i < n && !rv; i++) {
		rv = say(&a, &u[(i + 1) % n], &u[i], e);
		acked_us[i] = bench_now_us();
	}
	ask_close(&a);
	if (!rv && !await(w, n))
		rv = err_set(e, ERR_TIMEOUT, "%" PRIu64 " of %zu devices were woken",
			     (uint64_t)w->devices, n);
	disk_end(&w->v);
	servers_sample(&w->v);
	return rv;
}

static int late(struct wakes *w)
{
	size_t n = LATE, i;
	uint64_t *acked_us = xcalloc(n, sizeof *acked_us), grace_us = w->o->grace_ms * 1000ull;
	struct user *u = xcalloc(n, sizeof *u);
	struct err e = { 0 };
	struct hist h;
	struct report r;
	int rv;

	hist_clear(&h);
	report_init(&r, w->o, "push");
	report_text(&r, "part", "late");
	report_u64(&r, "messages", n);
	report_u64(&r, "grace_ms", w->o->grace_ms);
	rv = listen_begin(w, n, &e);
	if (!rv)
		rv = run_late(w, u, n, acked_us, &e);
	for (i = 0; i < n && !rv; i++) {
		uint64_t due = acked_us[i] + grace_us, at = w->heard[i].at_us;

		hist_add(&h, at > due ? at - due : 0);
	}
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		report_hist(&r, "commit_to_request", &h);
	report_ground(&r, &w->v, 0);
	listen_end(w);
	users_free(u, n);
	free(acked_us);
	return report_end(&r);
}

/* ---- many ---------------------------------------------------------------------------------- */

static void on_made(void *arg, size_t made)
{
	progress(arg, "push: %zu devices sleep", made);
}

static void gone(struct wakes *w, int signal)
{
	pid_t pid = w->v.s[0].pid;

	if (pid && !kill(pid, signal))
		while (!kill(pid, 0))
			usleep(10000);
}

/* How long until the node serves. */
static int start(struct wakes *w, const char *what, struct report *r, struct err *e)
{
	char *command = xasprintf("%s 1 >/dev/null 2>&1", w->o->restart), key[60];
	uint64_t t0 = bench_now_us(), rss, anon;
	int rv = system(command);

	free(command);
	if (rv)
		return err_set(e, ERR_UNAVAILABLE, "--restart did not start the node");
	snprintf(key, sizeof key, "%s_ready_ms", what);
	report_u64(r, key, (bench_now_us() - t0) / 1000);
	servers_mark(&w->v);
	servers_memory(&w->v, &rss, &anon);
	snprintf(key, sizeof key, "%s_rss_mib", what);
	report_u64(r, key, rss >> 20);
	return 0;
}

static int run_many(struct wakes *w, size_t n, struct report *r, struct err *e)
{
	uint64_t t0, cpu, from, rss, anon, before;
	int rv;

	gone(w, SIGTERM);
	rv = sleepers_make(w->o->file, n, on_made, (void *)w->o, e);
	if (w->o->only && !strcmp(w->o->only, "make"))
		return rv;
	if (!rv)
		rv = start(w, "pending", r, e);
	if (rv)
		return rv;
	if (!await(w, n / 100))
		return err_set(e, ERR_TIMEOUT, "nobody is woken");
	servers_mark(&w->v);
	from = w->devices;
	t0 = bench_now_us();
	if (!await(w, n / 2))
		return err_set(e, ERR_TIMEOUT, "%" PRIu64 " are woken, no more",
			       (uint64_t)w->devices);
	servers_sample(&w->v);
	cpu = servers_cpu_us(&w->v);
	from = w->devices - from;
	report_real(r, "woken_per_s", (double)from * 1e6 / (double)(bench_now_us() - t0));
	report_real(r, "server_cpu_us_per_wake", (double)cpu / (double)from);
	report_real(r, "woken_per_s_and_core", (double)from * 1e6 / (double)cpu);
	servers_memory(&w->v, &rss, &anon);
	report_u64(r, "waking_rss_mib", rss >> 20);
	gone(w, SIGKILL);
	rv = start(w, "half", r, e);
	if (rv)
		return rv;
	if (!await(w, n))
		return err_set(e, ERR_TIMEOUT, "%" PRIu64 " of %zu are woken, no more",
			       (uint64_t)w->devices, n);
	report_u64(r, "asked_again_by_the_same_id", w->requests - w->devices);
	usleep(2000000); /* what came of the last ones goes into the log */
	before = w->requests;
	gone(w, SIGKILL);
	rv = start(w, "woken", r, e);
	usleep(QUIET_MS * 1000);
	if (w->requests != before)
		report_fail(r, "%" PRIu64 " wake-ups after all were woken", w->requests - before);
	if (w->changed)
		report_fail(r, "%" PRIu64 " wake-ups came again by another id",
			    (uint64_t)w->changed);
	return rv;
}

static int many(struct wakes *w)
{
	size_t n = w->o->messages ? w->o->messages : MANY;
	struct err e = { 0 };
	struct report r;

	report_init(&r, w->o, "push");
	report_text(&r, "part", "many");
	report_u64(&r, "devices", n);
	if (listen_begin(w, n, &e) || run_many(w, n, &r, &e))
		report_fail(&r, "%s", e.msg);
	report_ground(&r, &w->v, 0);
	listen_end(w);
	return report_end(&r);
}

int bench_push(const struct options *o)
{
	struct wakes *w = xcalloc(1, sizeof *w);
	struct err e = { 0 };
	struct report r;
	int rv = 0;

	w->o = o;
	w->apple.out = -1;
	if (!o->in || !o->port || !o->file || !o->restart || servers_open(&w->v, o, &e)) {
		report_init(&r, o, "push");
		report_fail(
			&r, "%s",
			e.code ? e.msg :
				 "it needs --in, --port, --restart and the node's file of settings "
				 "(make bench ARGS=push)");
		rv = report_end(&r);
	} else {
		if (!o->only || !strcmp(o->only, "late"))
			rv |= late(w);
		if (!o->only || strcmp(o->only, "late"))
			rv |= many(w);
	}
	servers_close(&w->v);
	free(w);
	return rv;
}
