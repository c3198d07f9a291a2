/* A copy of a request reaches a gateway long after the device has had its response. That happens
 * when an attempt times out at a stalled gateway or proxy, and the device repeats it elsewhere. */
#include "base/alloc.h"
#include "tests/system/world.h"

#include <string.h>

#define KEPT_MAX 1024

static struct http_sim_request kept[KEPT_MAX];
static unsigned n_kept;

static void ignore_response(void *arg, const char *header, const struct buf *body)
{
	(void)arg;
	(void)header;
	(void)body;
}

static void on_request(struct device *d, const struct http_sim_request *r)
{
	struct http_sim_request *copy = &kept[n_kept];

	if (n_kept == KEPT_MAX || d->user->scripted || !strcmp(r->method, "GET"))
		return;
	*copy = *r;
	copy->method = xstrdup(r->method);
	copy->target = xstrdup(r->target);
	copy->headers = xstrdup(r->headers);
	if (r->body)
		copy->body = memcpy(xmalloc(r->body_len + 1), r->body, r->body_len);
	copy->done = ignore_response;
	n_kept++;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct http_sim_request *r = n_kept ? &kept[random_below(n_kept)] : NULL;

	/* A token outlasts the storm, so a refresh would otherwise be rare. */
	if (d && one_in(8))
		runtime_token_rejected(d->q, runtime_token(d->q));
	if (!r)
		return;
	trace("a late copy of %s %.60s arrives", r->method, r->target);
	count("late copies of requests");
	http_exchange_start(server_port(1 + (unsigned)random_below(world.config.nodes)), r);
	*r = kept[--n_kept];
}

/* A restore brings back the versions that conditional requests name, and the verification that a
 * registration has used. It takes minutes, and no proxy holds a request for that long. */
static void on_restore(uint64_t backup_us)
{
	(void)backup_us;
	for (unsigned i = n_kept; i--;)
		if (strstr(kept[i].headers, "-Match:") || !strcmp(kept[i].target, "/v1/accounts"))
			kept[i] = kept[--n_kept];
}

const struct workload late_requests_workload = {
	.name = "late_requests",
	.percent = 25,
	.step = step,
	.pause_us = SECONDS / 2,
	.on_request = on_request,
	.on_restore = on_restore,
};
