/* Drives the push providers (push/provider/push.h) without a server, for test_push.py.
 *
 *	push_peer CONF < JOBS                sends each job and prints its outcome
 *	push_peer CONF SECONDS CONCURRENCY   repeats the first job and prints the throughput
 *
 * Jobs and outcomes are lines of JSON:
 *
 *	job      {"kind": "apns", "topic", "token", "p256dh", "auth" (base64url), "urgent"}
 *	outcome  {"n": line number, "outcome": "sent", "retry_ms", "gone_ms", "reason"} */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/clock.h"
#include "base/codec/base64.h"
#include "base/rand.h"
#include "base/server/conf.h"
#include "push/provider/push.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <uv.h>

struct job {
	struct push_job push;
	unsigned n;
	json_t *doc; /* owns the strings of push.endpoint */
	struct buf keys;
};

static const char *const outcomes[] = { "sent", "gone", "rejected", "retry" };
static uv_loop_t loop;
static struct push *providers;
static unsigned n_pending, n_sent;
static uint64_t deadline_us;

static const char *get_string(const json_t *doc, const char *name, uint32_t *len)
{
	const char *s = json_string_value(json_object_get(doc, name));

	*len = s ? (uint32_t)strlen(s) : 0;
	return s ? s : "";
}

static void read_keys(struct job *j)
{
	uint32_t n;
	const char *s = get_string(j->doc, "p256dh", &n);

	AN(base64url_get(&j->keys, s, n));
	s = get_string(j->doc, "auth", &n);
	AN(base64url_get(&j->keys, s, n) && j->keys.len == 65 + 16);
	j->push.endpoint.p256dh = j->keys.data;
	j->push.endpoint.auth = j->keys.data + 65;
}

static struct job *job_read(const char *line, unsigned n)
{
	struct job *j = xcalloc(1, sizeof *j);
	struct push_endpoint *to = &j->push.endpoint;
	struct err e = { 0 };
	const char *kind;
	uint32_t len;

	j->n = n;
	j->doc = json_loads(line, 0, NULL);
	AN(j->doc);
	kind = get_string(j->doc, "kind", &len);
	to->kind = !strcmp(kind, "apns") ? PUSH_APNS : !strcmp(kind, "fcm") ? PUSH_FCM : PUSH_WEB;
	to->topic = get_string(j->doc, "topic", &to->topic_len);
	to->token = get_string(j->doc, "token", &to->token_len);
	if (to->kind == PUSH_WEB)
		read_keys(j);
	if (push_endpoint_validate(to, &e)) {
		fprintf(stderr, "push_peer: line %u: %s\n", n, e.msg);
		exit(2);
	}
	rand_fill(&rand_real, j->push.id, sizeof j->push.id);
	j->push.urgent = json_is_true(json_object_get(j->doc, "urgent"));
	j->push.badge = 2;
	j->push.ttl_s = 86400;
	return j;
}

static void job_free(struct job *j)
{
	json_decref(j->doc);
	buf_release(&j->keys);
	free(j);
}

static void on_done(struct push_job *p, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		    const char *reason)
{
	struct job *j = container_of(p, struct job, push);

	printf("{\"n\":%u,\"outcome\":\"%s\",\"retry_ms\":%u,\"gone_ms\":%llu,"
	       "\"reason\":\"%s\"}\n",
	       j->n, outcomes[o], retry_ms, (unsigned long long)gone_ms, reason);
	job_free(j);
	n_pending--;
	uv_stop(&loop); /* if a timer called us, uv_run() would otherwise block in poll */
}

/* Sends the jobs one at a time. Reloading before each job resets the providers' backoff, so
 * that one job's failure does not delay the next. */
static void run_jobs(void)
{
	char line[8192];
	unsigned n = 0;

	while (fgets(line, sizeof line, stdin)) {
		struct job *j = job_read(line, ++n);

		j->push.done = on_done;
		n_pending++;
		AZ(push_reload(providers, NULL));
		AZ(push_send(providers, &j->push));
		while (n_pending)
			uv_run(&loop, UV_RUN_ONCE);
	}
}

/* ---- Throughput benchmark ----------------------------------------------------------------- */

static void on_benchmark_done(struct push_job *p, enum push_outcome o, uint32_t retry_ms,
			      uint64_t gone_ms, const char *reason)
{
	(void)retry_ms;
	(void)gone_ms;
	if (o != PUSH_SENT)
		fprintf(stderr, "push_peer: %s: %s\n", outcomes[o], reason);
	n_sent += o == PUSH_SENT;
	if (clock_us(&clock_real) < deadline_us) {
		rand_fill(&rand_real, p->id, sizeof p->id);
		AZ(push_send(providers, p));
	} else {
		n_pending--;
		uv_stop(&loop);
	}
}

static double cpu_s(void)
{
	struct rusage u;

	getrusage(RUSAGE_SELF, &u);
	return (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) +
	       (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1e6;
}

static void run_benchmark(unsigned seconds, unsigned concurrency)
{
	uint64_t begun = clock_us(&clock_real);
	struct job **jobs = xcalloc(concurrency, sizeof *jobs);
	double cpu = cpu_s(), s;
	char line[8192];
	unsigned i;

	AN(fgets(line, sizeof line, stdin));
	deadline_us = begun + seconds * 1000000ull;
	for (i = 0; i < concurrency; i++) {
		jobs[i] = job_read(line, i);
		jobs[i]->push.done = on_benchmark_done;
		AZ(push_send(providers, &jobs[i]->push));
	}
	n_pending = concurrency;
	while (n_pending)
		uv_run(&loop, UV_RUN_ONCE);
	s = (double)(clock_us(&clock_real) - begun) / 1e6;
	cpu = cpu_s() - cpu;
	printf("{\"sent\":%u,\"seconds\":%.2f,\"per_second\":%.0f,\"cpu_us_each\":%.1f}\n", n_sent,
	       s, n_sent / s, cpu * 1e6 / n_sent);
	for (i = 0; i < concurrency; i++)
		job_free(jobs[i]);
	free(jobs);
}

int main(int argc, char **argv)
{
	static struct conf conf;
	struct err e = { 0 };

	if (argc != 2 && argc != 4) {
		fputs("usage: push_peer CONF [SECONDS CONCURRENCY] < JOBS\n", stderr);
		return 2;
	}
	AZ(uv_loop_init(&loop));
	if (conf_load(&conf, argv[1], &e) ||
	    push_open(&providers, &loop, &conf, &clock_real, &rand_real, &e)) {
		fprintf(stderr, "push_peer: %s\n", e.msg);
		return 1;
	}
	if (argc == 2)
		run_jobs();
	else
		run_benchmark((unsigned)strtoul(argv[2], NULL, 10),
			      (unsigned)strtoul(argv[3], NULL, 10));
	push_close(providers);
	uv_run(&loop, UV_RUN_DEFAULT);
	return uv_loop_close(&loop) ? 1 : 0;
}
