/* What operators and their machines ask for: alive, ready, figures, public keys;
 * and the door to the stream. */
#include "base/metric.h"
#include "gateway/http/http.h"
#include "gateway/rest/routes.h"

#include <string.h>

/* The process turns its loop: that is all that a restart could mend. */
static void livez(struct http_req *r)
{
	buf_puts(&r->reply, "live\n");
	http_reply(r, 200, "text/plain; charset=utf-8");
}

/* May clients be sent here? */
static void readyz(struct http_req *r)
{
	const struct health_source *health = r->state;
	char why[READINESS_DETAIL_MAX];
	enum readiness readiness = health->readiness(health->arg, why);

	if (readiness == READINESS_OK) {
		buf_puts(&r->reply, "ready\n");
		http_reply(r, 200, "text/plain; charset=utf-8");
		return;
	}
	r->retry_s = 1;
	if (readiness == READINESS_DRAINING)
		http_problem(r, 503, "draining", "The server is going away", NULL);
	else if (readiness == READINESS_DISK_REJECTED)
		http_problem(r, 503, "disk-refused",
			     "Peers know another disk "
			     "of this node",
			     why);
	else
		http_problem(r, 503, "no-leader",
			     "Some shard has no leader, or a replica is faulty", NULL);
}

/* On a quiet server each message is a count that moves: who watches them all the time
 * learns when somebody writes, and who answers. */
static void metrics(struct http_req *r)
{
	const struct health_source *health = r->state;
	const char *accept = http_field(r, "Accept");
	bool open = accept && strstr(accept, "application/openmetrics-text");

	if (!http_client_is_private(r)) {
		http_problem(r, 403, "forbidden", "Not from there", NULL);
		return;
	}
	health->update_gauges(health->arg);
	metric_render(&r->reply, open);
	http_reply(r, 200,
		   open ? "application/openmetrics-text; version=1.0.0; "
			  "charset=utf-8" :
			  "text/plain; version=0.0.4; charset=utf-8");
}

static void jwks(struct http_req *r)
{
	token_keys_jwks(r->env->keys, &r->reply);
	http_reply(r, 200, "application/jwk-set+json");
}

static const struct http_route routes[] = {
	{ "GET", "/livez", livez, false, false },
	{ "GET", "/readyz", readyz, false, false },
	{ "GET", "/metrics", metrics, false, false },
	{ "GET", "/.well-known/jwks.json", jwks, false, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_system(struct http *h, struct health_source *health)
{
	http_add_routes(h, routes, health, NULL);
}
