/* Validates the header of an HTTP request to the gateway, finds its route and verifies its access
 * token. All of this happens before the body is read. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "gateway/http/address.h"
#include "gateway/http/budget.h"
#include "gateway/http/dispatch.h"
#include "gateway/http/header_check.h"
#include "gateway/http/parts.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define ROUTE_TABLES_MAX 32

struct route_table {
	const struct http_route *routes;
	void *context;
	void (*release)(void *context);
	http_upgrade_cb *upgraded;
	bool (*has_path)(const void *context, const char *path); /* NULL if the routes have paths */
};

struct http_routes {
	struct route_table tables[ROUTE_TABLES_MAX];
	unsigned n_tables;
};

struct http_routes *http_routes_new(void)
{
	return xcalloc(1, sizeof(struct http_routes));
}

void http_routes_free(struct http_routes *routes)
{
	for (unsigned i = 0; i < routes->n_tables; i++)
		if (routes->tables[i].release)
			routes->tables[i].release(routes->tables[i].context);
	free(routes);
}

static void on_field(void *arg, const char *name, size_t name_len, const char *value,
		     size_t value_len)
{
	header_check_field(arg, name, name_len, value, value_len);
}

/* Matches `path` against a pattern in which "{}" stands for one non-empty segment. A segment
 * too long for any identifier becomes an empty parameter, which the route's handler rejects. */
static bool path_matches(const char *path, const char *pattern, char *param)
{
	for (; *pattern; pattern++, path++) {
		if (pattern[0] == '{' && pattern[1] == '*')
			return *path != 0;
		if (pattern[0] == '{' && pattern[1] == '}') {
			size_t n = strcspn(path, "/"), kept = n < HTTP_PARAM_MAX ? n : 0;

			if (n == 0)
				return false;
			memcpy(param, path, kept);
			param[kept] = 0;
			path += n - 1;
			pattern++;
		} else if (*path != *pattern) {
			return false;
		}
	}
	return *path == 0;
}

static void add_table(struct http *h, struct route_table table)
{
	for (const struct http_route *route = table.routes; route->method; route++)
		AN(route->auth &&
		   (route->body_max != HTTP_BODY_STREAM || route->auth <= HTTP_AUTH_TOKEN));
	AN(h->routes->n_tables < ROUTE_TABLES_MAX);
	h->routes->tables[h->routes->n_tables++] = table;
}

void http_add_routes(struct http *h, const struct http_route *routes, void *context,
		     void (*release)(void *context))
{
	add_table(h, (struct route_table){ routes, context, release, NULL, NULL });
}

void http_add_dynamic_routes(struct http *h, const struct http_route *routes, void *context,
			     void (*release)(void *context),
			     bool (*has_path)(const void *context, const char *path))
{
	add_table(h, (struct route_table){ routes, context, release, NULL, has_path });
}

void http_add_upgrade_routes(struct http *h, const struct http_route *routes, void *context,
			     http_upgrade_cb *upgraded)
{
	add_table(h, (struct route_table){ routes, context, NULL, upgraded, NULL });
}

static bool route_has_path(struct http_req *r, const struct route_table *table,
			   const struct http_route *route, const char *path)
{
	return table->has_path ? table->has_path(table->context, path) :
				 path_matches(path, route->path, r->param);
}

static const struct http_route *match_route(struct http_req *r, const char *method,
					    const char *path)
{
	const struct http_routes *all = r->conn->server->routes;
	unsigned i;

	for (i = 0; i < all->n_tables; i++) {
		const struct http_route *t;

		for (t = all->tables[i].routes; t->method; t++)
			if (strcmp(method, t->method) == 0 &&
			    route_has_path(r, &all->tables[i], t, path)) {
				r->context = all->tables[i].context;
				r->conn->upgraded = all->tables[i].upgraded;
				return t;
			}
	}
	return NULL;
}

/* HEAD falls back to the GET route. The library omits the body. */
static const struct http_route *find_route(struct http_req *r, const char *method, const char *path)
{
	const struct http_route *t = match_route(r, method, path);

	r->is_head = strcmp(method, "HEAD") == 0;
	return t || !r->is_head ? t : match_route(r, "GET", path);
}

/* Responds with 405 if the path has routes for other methods, and with 404 otherwise. */
static void reject_unmatched(struct http_req *r, const char *path)
{
	struct buf allowed = BUF_INIT;
	const struct http_routes *all = r->conn->server->routes;
	unsigned i;

	for (i = 0; i < all->n_tables; i++) {
		const struct http_route *t;

		for (t = all->tables[i].routes; t->method; t++)
			if (strcmp(t->method, "HEAD") != 0 &&
			    route_has_path(r, &all->tables[i], t, path))
				buf_printf(&allowed, "%s%s", allowed.len ? ", " : "",
					   strcmp(t->method, "GET") ? t->method : "GET, HEAD");
	}
	if (allowed.len) {
		buf_u8(&allowed, 0);
		http_set_header(r, "Allow", "%s", (char *)allowed.data);
		http_problem(r, 405, "method-not-allowed",
			     "The resource does not support this method", NULL);
	} else {
		http_problem(r, 404, "not-found", "No such resource", NULL);
	}
	buf_release(&allowed);
}

static bool is_json(const char *type)
{
	static const char json[] = "application/json";
	size_t n = sizeof json - 1;

	return type && strncasecmp(type, json, n) == 0 &&
	       (type[n] == 0 || type[n] == ';' || type[n] == ' ');
}

bool http_authenticate(struct http_req *r)
{
	const char *auth = http_header(r, "Authorization");
	const char *reason = "the request has no bearer token";
	enum token_status v = TOKEN_MISSING;

	if (auth && strncasecmp(auth, "Bearer ", 7) == 0)
		v = token_verify(r->env->keys, auth + 7, strlen(auth + 7), http_wall_ms(r) / 1000,
				 &r->claims, &reason);
	if (v == TOKEN_OK)
		return http_admit_device(r);
	metric_add_label(M_TOKENS_REJECTED, token_problem(v), 1);
	if (v == TOKEN_INVALID)
		http_auth_failed(r, "The token was rejected", reason);
	else
		http_problem(r, 401, token_problem(v), "The token was rejected", reason);
	return false;
}

static void reject_large_body(struct http_req *r)
{
	char detail[128];

	snprintf(detail, sizeof detail, "the body is %llu bytes, the limit of this route is %u",
		 (unsigned long long)r->length, r->route->body_max);
	http_problem(r, 413, "too-large", "The body is too large", detail);
}

/* Checks the declared length and type of the body. Returns false after responding with an
 * error. */
static bool check_body_headers(struct http_req *r)
{
	const char *length = http_header(r, "Content-Length");
	bool stream = r->route->body_max == HTTP_BODY_STREAM;

	r->length = length ? strtoull(length, NULL, 10) : 0;
	if (http_header(r, "Transfer-Encoding") || (r->route->body_max && !stream && !length))
		http_problem(r, 411, "length-required",
			     "The request requires a Content-Length header", NULL);
	else if (!stream && r->length > r->route->body_max)
		reject_large_body(r);
	else if (r->route->body_max && !stream && !is_json(http_header(r, "Content-Type")))
		http_problem(r, 415, "media-type", "The Content-Type must be application/json",
			     NULL);
	return !r->status;
}

/* A worker serves only its health checks until it knows which shard holds an account. */
static bool reject_while_starting(struct http_req *r, const char *path)
{
	if (shard_client_can_route(r->env->router->shards) || !strcmp(path, "/livez") ||
	    !strcmp(path, "/readyz") || !strcmp(path, "/metrics"))
		return false;
	r->retry_s = 1;
	http_problem(r, 503, "unavailable", "The server is starting",
		     "this process has not reached the cluster yet");
	return true;
}

/* Only /readyz receives the error. Other requests end without a response, as at the listener,
 * so that a proxy can try another gateway. It would pass a 503 on to its client. The metrics
 * still record the 503, because the request has failed. */
static bool reject_in_probe_slot(struct http_req *r, const char *path)
{
	if (!r->conn->in_probe_slot || !strcmp(path, "/livez") || !strcmp(path, "/metrics"))
		return false;
	http_problem(r, 503, "unavailable", "The server is full",
		     "this process has reached gateway.max_connections");
	if (strcmp(path, "/readyz") != 0) {
		metric_add(M_CONNECTIONS_REJECTED, 1);
		r->conn->transport->shutdown(r->conn);
	}
	return true;
}

/* Probes, scrapes and the files of the web app are not traced. */
static void sample_request(struct http_req *r)
{
	const char *path = r->route->path;

	if (path && (strncmp(path, "/v1/", 4) == 0 || strncmp(path, "/api/", 5) == 0))
		trace_sample(&r->span,
			     trace_accepts_parents() ? http_header(r, "traceparent") : NULL);
}

void http_process_header(struct http_req *r)
{
	const char *url = r->url, *reason;
	struct header_check h;
	size_t size;

	header_check_begin(&h, r->method, r->version, r->target, strlen(r->target));
	size = r->conn->transport->fields(r->conn, on_field, &h);
	reason = header_check_end(&h);
	if (size > HTTP_HEADER_MAX) {
		r->conn->close = true;
		http_problem(r, 431, "bad-request", "Malformed request header",
			     "the request header is too long");
		return;
	}
	if (reason) {
		r->conn->close = true;
		http_problem(r, 400, "bad-request", "Malformed request header", reason);
		return;
	}
	if (!http_admit_proxied(r, url))
		return;
	r->route = find_route(r, r->method, url);
	if (!r->route) {
		r->conn->close |= http_header(r, "Content-Length") ||
				  http_header(r, "Transfer-Encoding");
		reject_unmatched(r, url);
		return;
	}
	sample_request(r);
	if (reject_in_probe_slot(r, url) || reject_while_starting(r, url) || !check_body_headers(r))
		r->conn->close = true;
	else if (http_is_token_route(r->route) && !http_authenticate(r))
		/* Do not read the body of an unauthenticated request. */
		r->conn->close |= r->length > 0;
	else if (r->route->body_max != HTTP_BODY_STREAM && !http_reserve_body(r))
		r->conn->close = true;
}
