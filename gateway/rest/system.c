/* Routes for health checks, Prometheus metrics and the public token keys. */
#include "base/server/metric.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <string.h>

/* Liveness only shows that the event loop runs, because a restart would not fix any other
 * fault. */
static void get_livez(struct http_req *r)
{
	buf_puts(&r->reply, "live\n");
	http_reply(r, 200, "text/plain; charset=utf-8");
}

/* Readiness shows whether a load balancer should send clients to this node. */
static void get_readyz(struct http_req *r)
{
	const struct health_source *health = r->context;
	char detail[READINESS_DETAIL_MAX];
	enum readiness readiness = health->readiness(health->arg, detail);

	if (readiness == READINESS_WRONG_KEY && rest_refuse_wrong_key(r))
		return;
	if (readiness == READINESS_OK) {
		buf_puts(&r->reply, "ready\n");
		http_reply(r, 200, "text/plain; charset=utf-8");
		return;
	}
	r->retry_s = 1;
	if (readiness == READINESS_DRAINING)
		http_problem(r, 503, "draining", "The server is shutting down", NULL);
	else if (readiness == READINESS_DISK_REJECTED)
		http_problem(r, 503, "disk-rejected",
			     "Peers have recorded a different disk ID for this node", detail);
	else if (readiness == READINESS_WORKER_REFUSED)
		http_problem(r, 503, "worker-refused", "The log nodes refuse this worker", detail);
	else if (readiness == READINESS_DEGRADED)
		http_problem(r, 503, "degraded", "This node is much slower than the others",
			     detail);
	else
		http_problem(r, 503, "no-leader",
			     "This process is starting, or reaches no shard leader", NULL);
}

/* Metrics are not public: on a quiet server, the counters reveal the timing of individual
 * messages. */
static void get_metrics(struct http_req *r)
{
	const struct health_source *health = r->context;
	const char *accept = http_header(r, "Accept");
	bool openmetrics = accept && strstr(accept, "application/openmetrics-text");

	if (!http_client_is_private(r)) {
		http_problem(r, 403, "forbidden",
			     "Metrics are available only directly, from private networks", NULL);
		return;
	}
	health->update_gauges(health->arg);
	metric_render(&r->reply, openmetrics);
	http_reply(r, 200,
		   openmetrics ? "application/openmetrics-text; version=1.0.0; "
				 "charset=utf-8" :
				 "text/plain; version=0.0.4; charset=utf-8");
}

static void get_jwks(struct http_req *r)
{
	token_keys_jwks(r->env->keys, &r->reply);
	http_reply(r, 200, "application/jwk-set+json");
}

static const struct http_route routes[] = {
	{ "GET", "/livez", get_livez, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/readyz", get_readyz, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/metrics", get_metrics, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

static const struct http_route key_routes[] = {
	{ "GET", "/.well-known/jwks.json", get_jwks, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_jwks(struct http *h)
{
	http_add_routes(h, key_routes, NULL, NULL);
}

void rest_add_system(struct http *h, struct health_source *health)
{
	http_add_routes(h, routes, health, NULL);
}
