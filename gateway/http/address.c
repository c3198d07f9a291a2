/* Determines the client address of an HTTP request, and applies the rules that depend on it.
 *
 * The address of the connection is the TCP peer, or the source in the PROXY header. If
 * that address is a trusted proxy and gateway.forwarded is set, X-Forwarded-For overrides
 * it for each request. */
#include "base/os/addr.h"
#include "base/server/metric.h"
#include "gateway/http/address.h"
#include "gateway/net/proxy_decode.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#define FORWARDED_FOR "X-Forwarded-For"

struct header_scan {
	struct forwarded_chain chain;
	const struct cidr_list *trusted;
};

static void scan_header(void *arg, const char *name, size_t name_len, const char *value,
			size_t value_len)
{
	struct header_scan *scan = arg;

	if (name_len == strlen(FORWARDED_FOR) && strncasecmp(name, FORWARDED_FOR, name_len) == 0)
		forwarded_chain_add(&scan->chain, scan->trusted, value, value_len);
}

static struct forwarded_chain resolve_client(const struct http_req *r)
{
	struct header_scan scan = { { .client = r->conn->peer }, &r->env->admit->trusted };

	if (r->env->conf->gateway.forwarded && cidr_list_contains(scan.trusted, &scan.chain.client))
		r->conn->transport->fields(r->conn, scan_header, &scan);
	return scan.chain;
}

bool http_address(const struct http_req *r, uint8_t out[8])
{
	struct in6_addr client = resolve_client(r).client;

	admit_key(&client, out);
	return admit_limits_apply(r->env->admit, &client);
}

bool http_client_is_private(struct http_req *r)
{
	struct in6_addr client = r->conn->peer;

	/* Even a trusted HTTP proxy reports a private address for a public client if NAT precedes
	 * it, which is the default for the Service of a Kubernetes ingress controller. */
	if (http_header(r, FORWARDED_FOR) || http_header(r, "Forwarded"))
		return false;
	return ipaddr_is_private(&client);
}

static bool is_loopback_host(const char *host)
{
	char with_port[ADDR_HOST_MAX + 8];
	struct addr a;
	struct err e;

	snprintf(with_port, sizeof with_port, "%s:80", host);
	return (!addr_parse(&a, host, &e) || !addr_parse(&a, with_port, &e)) &&
	       addr_is_loopback(&a);
}

bool http_client_is_local(struct http_req *r)
{
	static const char *const proxy_headers[] = {
		"Forwarded",	     FORWARDED_FOR, "X-Forwarded-Host",
		"X-Forwarded-Proto", "X-Real-IP",   "Via",
	};
	const char *host = http_header(r, "Host"), *origin = http_header(r, "Origin");
	const char *origin_host = origin ? strstr(origin, "://") : NULL;
	struct in6_addr client = r->conn->peer;
	size_t i;

	for (i = 0; i < sizeof proxy_headers / sizeof *proxy_headers; i++)
		if (http_header(r, proxy_headers[i]))
			return false;
	return ipaddr_is_loopback(&client) && host && is_loopback_host(host) &&
	       (!origin || (origin_host && strcasecmp(origin_host + 3, host) == 0));
}

bool http_admit_proxied(struct http_req *r, const char *path)
{
	struct admit *admit = r->env->admit;
	struct http_conn *conn = r->conn;
	struct in6_addr a = r->conn->peer;

	if (!admit_is_shared_address(admit, &a))
		return true; /* a direct connection, to which the listener has applied the limit */
	/* A proxy reuses its connections, so only the first request on each is counted. An upgrade
	 * is counted even on a reused connection, because the client then keeps it for itself. */
	if (conn->charged && !http_header(r, "Upgrade"))
		return true;
	a = resolve_client(r).client;
	/* A rate-limited health check would take this node out of service. */
	if (admit_is_shared_address(admit, &a) &&
	    (strcmp(path, "/readyz") == 0 || strcmp(path, "/livez") == 0))
		return true;
	conn->charged = admit_connect(admit, &a, http_now_ms(r));
	if (conn->charged)
		return true;
	metric_add(M_CONNECTIONS_REJECTED, 1);
	r->conn->close = true;
	http_rate_limited(r, "connections",
			  (ADMIT_REFILL_S * 1000 + admit->burst - 1) / admit->burst);
	return false;
}
