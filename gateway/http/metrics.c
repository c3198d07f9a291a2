/* Counts and times HTTP responses by route. The labels come from the route tables and never from
 * the request, so clients cannot create series. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "gateway/http/http_impl.h"

#include <stdlib.h>
#include <string.h>

#define STATUS_CLASSES 5

/* The series of one route. Each is created when it is first needed. */
struct route_metrics {
	struct metric_series *duration, *responses[STATUS_CLASSES];
	bool is_api; /* counts towards the availability objective */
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
	struct route_metrics *m = map_get(&h->route_metrics, (uintptr_t)route);
	const char *label = route_label(route);

	if (m)
		return m;
	m = xcalloc(1, sizeof *m);
	m->duration = metric_series(M_HTTP_SECONDS, (const char *[]){ route->method, label });
	m->is_api = strncmp(label, "/v1/", 4) == 0 || strncmp(label, "/api/", 5) == 0;
	map_put(&h->route_metrics, (uintptr_t)route, m);
	return m;
}

void http_count_unrouted(unsigned status)
{
	metric_series_add(response_series("other", "unmatched", status), 1);
}

void http_count_response(struct http_req *r, unsigned status)
{
	struct route_metrics *m;
	struct metric_series **responses;

	if (!r->route) {
		http_count_unrouted(status);
		return;
	}
	AN(status >= 100 && status / 100 <= STATUS_CLASSES);
	m = metrics_of(r->server, r->route);
	responses = &m->responses[status / 100 - 1];
	if (!*responses)
		*responses = response_series(r->route->method, route_label(r->route), status);
	metric_series_add(*responses, 1);
	metric_series_observe_us(m->duration, clock_us(r->env->io->clock) - r->work_start_us);
	if (m->is_api && status < 400)
		metric_add(M_REST_OK, 1);
	else if (m->is_api)
		metric_add(r->failed ? M_REST_FAILED : M_REST_REJECTED, 1);
	if (status == 304)
		metric_add(M_CLIENT_CACHE_HITS, 1);
	else if (status == 200 && http_header(r, MHD_HTTP_HEADER_IF_NONE_MATCH))
		metric_add(M_CLIENT_CACHE_MISSES, 1);
}

void http_restart_latency(struct http_req *r)
{
	r->work_start_us = clock_us(r->env->io->clock);
}

void http_release_metrics(struct http *h)
{
	MAP_FOREACH(slot, &h->route_metrics)
		free(slot->val);
	map_release(&h->route_metrics);
}
