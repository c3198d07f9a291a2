/* The parts of the gateway's HTTP server. Each is private to the file that implements it. */
#ifndef QUIPU_GATEWAY_HTTP_PARTS_H
#define QUIPU_GATEWAY_HTTP_PARTS_H

#include "gateway/http/transport.h"

struct http {
	const struct http_env *env;
	struct http_daemon *daemon;   /* server.c */
	struct http_conns *conns;     /* request.c */
	struct http_routes *routes;   /* dispatch.c */
	struct http_budget *budget;   /* budget.c */
	struct http_metrics *metrics; /* metrics.c */
};

#endif
