/* REST calls of a device on a libuv loop: one connection each, one call at a time, from
 * one gateway to the next when there is no answer.  Whoever asks decides what a status
 * means and asks again.
 *
 * A GET may be sent elsewhere, where files lie (docs/internals/media.md): it goes there without the
 * token, and back to the gateway, with ?here=1, if that is of no use. */
#ifndef QUIPU_CLIENT_UV_REST_H
#define QUIPU_CLIENT_UV_REST_H

#include "client/http/http.h"

#include <uv.h>

#define REST_CALL_MS 10000	/* for one gateway */
#define REST_IDLE_MS 30000	/* a flow: so long without a byte either way */
#define REST_PIECE (128u << 10) /* of a flow, in memory */

struct client_rest;

/* `ca`: as client_os_open().  The gateways are borrowed: "ws://HOST:PORT" and so on. */
int client_rest_open(struct client_rest **out, uv_loop_t *loop, const char *const *gateways,
		     unsigned n_gateways, const char *ca, struct err *e);
/* Begin; false while another call runs.  `done` runs once in a later turn of the loop:
 * `a` is NULL when no gateway answered, then `why` says it. */
bool client_rest_call(struct client_rest *r, const struct request *q,
		      void (*done)(void *arg, const struct answer *a, const char *why), void *arg);
/* What is too long for memory, or for REST_CALL_MS. */
struct client_flow {
	/* The next n bytes (1 to REST_PIECE) of the request's body, whose body_len says how
	 * many there are; false: there are no more, which ends the call.  NULL: no body. */
	bool (*give)(void *arg, void *p, size_t n);
	/* A part of the answer's body, as struct answer has it; NULL: it is kept. */
	bool (*take)(void *arg, const struct answer *a, const void *p, size_t n);
	void *arg;
};
/* As client_rest_call(), with one gateway only: what had begun there goes on at the next
 * one by another call, which goes there by itself. */
bool client_rest_flow(struct client_rest *r, const struct request *q, const struct client_flow *f,
		      void (*done)(void *arg, const struct answer *a, const char *why), void *arg);
bool client_rest_busy(const struct client_rest *r);
/* A call that runs is given up, its `done` does not come. `closed` runs when the memory
 * is free. */
void client_rest_close(struct client_rest *r, void (*closed)(void *arg), void *arg);

#endif
