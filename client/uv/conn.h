/* One connection to a gateway on a libuv loop, under the engine's stream (engine.c) and
 * under calls (rest.c):
 *
 *   open -> name looked up -> address by address connected -> (TLS up) -> up, bytes both
 *   ways -> end, close, their EOF or a fault -> socket closed -> closed
 *
 * Its events come from the loop, never from inside a call of this header; `closed` is the
 * last one.  Within them all of this may be called. */
#ifndef QUIPU_CLIENT_UV_CONN_H
#define QUIPU_CLIENT_UV_CONN_H

#include "base/buf.h"
#include "client/engine/upgrade.h"

#include <uv.h>

struct os_conn;
struct tls_ctx;

struct os_conn_events {
	void (*up)(struct os_conn *c);
	void (*heard)(struct os_conn *c, const void *p, size_t n);
	void (*wrote)(struct os_conn *c);  /* there is room again; NULL: no matter */
	void (*closed)(struct os_conn *c); /* the struct is its owner's again */
};

struct os_conn {
	const struct os_conn_events *on;
	struct gateway_url url;
	char why[200]; /* what went wrong, for people; "": they or we have closed it */
	bool hears_on; /* set by the owner, after os_conn_open(): a write that fails is
			     no fault, for who wants no more may have said so */

	/* its own */
	uv_loop_t *loop;
	struct tls_ctx *ctx;
	uv_tcp_t tcp;
	uv_timer_t limit;
	uv_getaddrinfo_t lookup;
	uv_connect_t connect;
	uv_write_t write;
	uv_shutdown_t shutdown;
	struct addrinfo *found, *next; /* addresses left to try */
	struct tls *tls;
	struct buf out;	  /* for the socket */
	struct buf sent;  /* that libuv is writing */
	struct buf clear; /* out of TLS */
	char *read;
	size_t answers;	  /* of TLS itself, since all was written */
	unsigned handles; /* tcp, limit, lookup: not closed yet */
	bool looking, tcp_open, up, writing, mute, ending, dead;
};

/* Starts connecting. A malformed URL fails like an unreachable host. `ctx` is borrowed. */
void os_conn_open(struct os_conn *c, uv_loop_t *loop, struct tls_ctx *ctx, const char *gateway,
		  const struct os_conn_events *on);
/* It is a fault when it is not closed by then. */
void os_conn_limit(struct os_conn *c, uint64_t ms);
/* Are bytes taken that will go out? */
bool os_conn_is_up(const struct os_conn *c);
void os_conn_write(struct os_conn *c, const void *p, size_t n);
size_t os_conn_unsent(const struct os_conn *c);
/* In good order: what is written goes out, theirs is ignored. */
void os_conn_end(struct os_conn *c);
/* At once. */
void os_conn_close(struct os_conn *c);
/* The same, and `why` says "HOST:PORT: what: why"; `what` may be "". */
void os_conn_fail(struct os_conn *c, const char *what, const char *why);

#endif
