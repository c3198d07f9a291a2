/* An in-memory transport for the gateway's HTTP server (gateway/http/transport.h), on a simulated
 * network. Each exchange is one connection that carries one request. */
#ifndef QUIPU_TESTS_SYSTEM_HTTP_SIM_H
#define QUIPU_TESTS_SYSTEM_HTTP_SIM_H

#include "base/buf.h"
#include "base/list.h"
#include "tests/lib/sim.h"

struct http;
struct http_exchange;

/* The listening side on one node. It outlives the node's processes. */
struct http_port {
	struct sim *sim;
	int node;
	struct http *server; /* set by the owner; NULL refuses connections */
	struct list exchanges;
};

void http_port_init(struct http_port *port, struct sim *sim, int node);
/* Advances the requests that can make progress. Returns true if there were any. */
bool http_port_poll(struct http_port *port);
/* Resets all connections and clears port->server. Call it before http_close(). */
void http_port_close(struct http_port *port);

struct http_sim_request {
	const char *method, *target; /* the target must not need percent-decoding */
	const char *headers;	     /* "Name: value\r\n" lines, without Host and Content-Length */
	const void *body;
	size_t body_len;
	uint32_t address;    /* of the client, IPv4 */
	uint64_t latency_us; /* in each direction */
	/* `header` is the response's header as text, or NULL if the connection failed. */
	void (*done)(void *arg, const char *header, const struct buf *body);
	void *arg;
};

/* Copies and sends a request. The result is valid until done() runs. */
struct http_exchange *http_exchange_start(struct http_port *port, const struct http_sim_request *r);
/* Closes the client's side, without calling done(). The server may still process the request. */
void http_exchange_abandon(struct http_exchange *x);

#endif
