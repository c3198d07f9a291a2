/* HTTP requests that the server makes itself: to who carries text messages, wakes
 * phones or takes reports.  libcurl does the talking, on the gateway's loop: HTTP/2
 * where the server has it, then many requests at once on one connection.
 *
 *	fetch_send(f, r)  -> r->done(r, ...), once, later, never inside the call
 *	fetch_cancel(r)      no callback any more
 *
 * A URL may come from a client one day, so all are treated as if: only http and https;
 * no redirects; never to an address of this machine or its neighbours (loopback,
 * private, link-local, shared, multicast: judged at the connect, so that a name cannot
 * change in between), unless the owner said `near`; plain http to those only.
 * Certificates are checked.  A time for the whole, a size for the answer, a number for
 * those under way and for those that wait.
 *
 * What is too large for memory goes through it: give() has the body in pieces, part()
 * gets the answer so, and each may ask for a rest until fetch_go().  HTTP/1.1 then, whose
 * connections can wait without gathering. */
#ifndef QUIPU_BASE_OS_FETCH_H
#define QUIPU_BASE_OS_FETCH_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>

#define FETCH_OPEN_MAX 1000 /* requests under way */
#define FETCH_WAIT_MAX 8192
#define FETCH_ANSWER_MAX (64u << 10)
#define FETCH_HEADERS_MAX 12

struct fetch;

enum fetch_part {
	FETCH_MORE,
	FETCH_HOLD, /* this was taken, and the next one comes after fetch_go() */
	FETCH_STOP, /* done() is next, without a status */
};

struct fetch_req {
	/* The caller's, borrowed until done() or fetch_cancel() */
	const char *url;
	const char *headers[FETCH_HEADERS_MAX]; /* "Name: value", then NULL */
	const char *user;			/* "name:password", or NULL */
	const char *method;			/* NULL: POST with a body, GET without */
	const char *ca; /* PEM file of authorities besides the system's, or NULL */
	const void *body;
	size_t body_len;
	/* Without `body`: write up to `n` of its next bytes, body_len in all; 0: none yet. */
	size_t (*give)(struct fetch_req *r, void *to, size_t n);
	/* Instead of `answer`, when the status is 200 to 299; fields can be read.  Neither
	 * may cancel a request. */
	enum fetch_part (*part)(struct fetch_req *r, const void *p, size_t n);
	size_t answer_max; /* FETCH_ANSWER_MAX where 0 */
	/* 10 s where 0; with give() or part() not for the whole, but of silence */
	uint32_t timeout_ms;
	bool near;
	/* status: of HTTP; 0: none, and `why` says what went wrong.  `answer` is
	 * borrowed. */
	void (*done)(struct fetch_req *r, unsigned status, const struct buf *answer,
		     const char *why);
	void *arg;
	/* For done() */
	uint32_t retry_after_s; /* Retry-After of the answer, either form; 0: none */
	bool refused;		/* no answer: an address of this machine or its neighbours */
	bool broken;		/* no answer: the connection ended; the same may help */
	/* fetch.c's */
	struct list link;
	struct fetch *fetch;
	void *curl, *fields;
	struct buf answer;
	struct list resume;
	bool held, paused; /* no part() wanted; curl waits for fetch_go() */
	bool over;	   /* answer_max */
	char error[256];
};

/* `loop`: uv_loop_t. */
int fetch_open(struct fetch **out, void *loop, struct err *e);
/* What is under way gets no callback.  Handles end in the loop's next turns. */
void fetch_close(struct fetch *f);
/* ERR_FULL: FETCH_WAIT_MAX wait; no callback then. */
int fetch_send(struct fetch *f, struct fetch_req *r);
void fetch_cancel(struct fetch_req *r);
/* give() has more, part() wants more: they are called from the loop.  Too often is no
 * harm, nor when the request is over. */
void fetch_go(struct fetch_req *r);
/* Returns the default connection limit of a pool: 256, or less if the process may open fewer
 * than 4,096 files. Further requests wait for a connection. */
unsigned fetch_pool_size(void);
/* As many to one server at once, instead of 16: for those that last. */
void fetch_connections(struct fetch *f, unsigned n);
/* Inside part(), or done() before `r` is used again: a field of the answer, NULL: it has none. */
const char *fetch_field(const struct fetch_req *r, const char *name);

/* An address that only this machine, its site or nobody has. */
bool fetch_is_near(const struct sockaddr *sa);

#endif
