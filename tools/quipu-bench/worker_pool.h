/* Threads that make REST calls, each one after the other: for what people do step by step,
 * many people at once. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_WORKER_POOL_H
#define QUIPU_TOOLS_QUIPU_BENCH_WORKER_POOL_H

#include "base/buf.h"
#include "client/http/http.h"

#include <jansson.h>

#define CREW_HANDS 64

struct hand {
	void *arg;		       /* as given to crew_open() */
	unsigned number;	       /* 0 .. CREW_HANDS - 1 */
	struct err err;		       /* why a step failed */
	const struct identity *signer; /* signs the requests of hand_ask(); may be NULL */
	/* the last answer; status 0: there was none, and the body says why */
	unsigned status;
	uint64_t retry_s;
	struct buf body;
};

struct crew;

/* `gateways`: host:port, several by comma. */
int crew_open(struct crew **out, const char *gateways, void *arg, struct err *e);
void crew_close(struct crew *c);
/* step() for 0 .. n - 1, by whoever is free.  The first one that fails is the last one.
 * `turn` is called meanwhile, by the caller's thread; may be NULL. */
int crew_run(struct crew *c, size_t n, int (*step)(struct hand *h, size_t i),
	     void (*turn)(void *arg, size_t done), double *seconds, struct err *e);

void hand_call(struct hand *h, const struct request *r);
/* Takes `body`, and asks until it is answered for good.  The answer's JSON is the caller's;
 * NULL: refused, see h->err. */
json_t *hand_ask(struct hand *h, const char *method, const char *path, const char *token,
		 json_t *body);
json_t *json_bytes(const void *p, size_t n); /* as base64url */
/* A member that is a text; "" when there is none. */
const char *json_text(const json_t *o, const char *name);

#endif
