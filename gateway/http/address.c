/* Determines the client address of an HTTP request, and applies the rules that depend on it.
 *
 * The address of the connection is the TCP peer, or the source in the PROXY header. If
 * that address is a trusted proxy and gateway.forwarded is set, X-Forwarded-For overrides
 * it for each request. */
#include "gateway/http/http_impl.h"
#include "base/metric.h"
#include "base/os/addr.h"
#include "gateway/net/proxy_decode.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#define FORWARDED_FOR "X-Forwarded-For"

struct header_scan {
	struct forwarded_chain chain;
	const struct cidr_list *trusted;
};

static struct in6_addr connection_address(const struct http_req *r)
{
	const union MHD_ConnectionInfo *info =
		MHD_get_connection_info(r->mc, MHD_CONNECTION_INFO_CLIENT_ADDRESS);

	return info ? ipaddr_from_sockaddr(info->client_addr) : in6addr_any;
}

static enum MHD_Result scan_header(void *arg, enum MHD_ValueKind kind, const char *name,
				   const char *value)
{
	struct header_scan *scan = arg;

	(void)kind;
	if (strcasecmp(name, FORWARDED_FOR) == 0)
		forwarded_chain_add(&scan->chain, scan->trusted, value, strlen(value));
	return MHD_YES;
}

static struct forwarded_chain resolve_client(const struct http_req *r)
{
	struct header_scan scan = { { .client = connection_address(r) }, &r->env->admit->trusted };

	if (r->env->conf->gateway.forwarded && cidr_list_contains(scan.trusted, &scan.chain.client))
		MHD_get_connection_values(r->mc, MHD_HEADER_KIND, scan_header, &scan);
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
	struct in6_addr client = connection_address(r);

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
	struct in6_addr client = connection_address(r);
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
	struct http_conn *conn = http_conn_of(r);
	struct in6_addr a = connection_address(r);

	if (!conn || !admit_is_shared_address(admit, &a))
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
	r->close = true;
	http_rate_limited(r, "connections",
			  (ADMIT_REFILL_S * 1000 + admit->burst - 1) / admit->burst);
	return false;
}
