/* Counts and times HTTP responses by route. The labels come from the route tables and never from
 * the request, so clients cannot create series. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "gateway/http/metrics.h"
#include "gateway/http/parts.h"
#include "gateway/http/request.h"

#include <stdlib.h>
#include <string.h>

#define STATUS_CLASSES 5

/* The series of one route. Each is created when it is first needed. */
struct route_metrics {
	struct metric_series *duration, *responses[STATUS_CLASSES];
	bool is_api; /* counts towards the availability objective */
};

struct http_metrics {
	struct map routes; /* address of a route -> struct route_metrics */
};

static const char *route_label(const struct http_route *route)
{
	return route->path ? route->path : "web";
}

static struct metric_series *response_series(const char *method, const char *route, unsigned status)
{
	const char status_class[] = { (char)('0' + status / 100), 'x', 'x', 0 };

	return metric_series(M_HTTP_REQUESTS, (const char *[]){ method, route, status_class });
}

static struct route_metrics *metrics_of(struct http *h, const struct http_route *route)
{
	struct route_metrics *m = map_get(&h->metrics->routes, (uintptr_t)route);
	const char *label = route_label(route);

	if (m)
		return m;
	m = xcalloc(1, sizeof *m);
	m->duration = metric_series(M_HTTP_SECONDS, (const char *[]){ route->method, label });
	m->is_api = strncmp(label, "/v1/", 4) == 0 || strncmp(label, "/api/", 5) == 0;
	map_put(&h->metrics->routes, (uintptr_t)route, m);
	return m;
}

void http_count_response(struct http_req *r, bool failed)
{
	unsigned status = r->status;
	struct route_metrics *m;
	struct metric_series **responses;

	if (!r->route) {
		metric_series_add(response_series("other", "unmatched", status), 1);
		return;
	}
	AN(status >= 100 && status / 100 <= STATUS_CLASSES);
	m = metrics_of(r->conn->server, r->route);
	responses = &m->responses[status / 100 - 1];
	if (!*responses)
		*responses = response_series(r->route->method, route_label(r->route), status);
	metric_series_add(*responses, 1);
	metric_series_observe_us(m->duration, http_latency_us(r));
	if (m->is_api && status < 400)
		metric_add(M_REST_OK, 1);
	else if (m->is_api)
		metric_add(failed ? M_REST_FAILED : M_REST_REJECTED, 1);
	if (status == 304)
		metric_add(M_CLIENT_CACHE_HITS, 1);
	else if (status == 200 && http_header(r, "If-None-Match"))
		metric_add(M_CLIENT_CACHE_MISSES, 1);
}

struct http_metrics *http_metrics_new(void)
{
	return xcalloc(1, sizeof(struct http_metrics));
}

void http_metrics_free(struct http_metrics *metrics)
{
	MAP_FOREACH(slot, &metrics->routes)
		free(slot->val);
	map_release(&metrics->routes);
	free(metrics);
}
