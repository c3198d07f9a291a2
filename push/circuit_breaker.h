/* A server that fails is left alone for a while, so that it gets well and so that what
 * waits for it does not come all at once.
 *
 *	        GATE_FAILURES in a row             time is over
 *	OPEN --------------------------> SHUT -------------------> TRIAL: one request
 *	 ^                                ^                          |      |
 *	 |                                +------- it failed --------+      |
 *	 +----------------------------- it was answered --------------------+
 *
 * A server may say how long it wants to rest (Retry-After): then it is shut at once.
 * Times are of the clock that never goes back, in ms. */
#ifndef QUIPU_PUSH_CIRCUIT_BREAKER_H
#define QUIPU_PUSH_CIRCUIT_BREAKER_H

#include "base/rand.h"

#include <stdbool.h>

#define GATE_FAILURES 5
#define GATE_FIRST_MS 1000   /* of the first rest; each next one is twice as long */
#define GATE_REST_MS 300000  /* at most, by itself */
#define GATE_SAID_MS 3600000 /* at most, as the server says */

struct gate {
	unsigned failures; /* in a row, while it is open */
	unsigned rests;	   /* in a row; 0: it is open */
	uint64_t until_ms; /* shut before it */
	bool trial;	   /* one request is under way to see */
};

/* 0: go; gate_well(), gate_ill() or gate_left() is due then.  Else so many ms later,
 * for everybody another time. */
uint32_t gate_enter(struct gate *g, uint64_t now_ms, struct rand *rand);
/* It answered, whatever it said of the one request. */
void gate_well(struct gate *g, uint64_t now_ms);
/* It did not, or said that it cannot.  said_ms: Retry-After, 0: none.  True: it is shut
 * by this. */
bool gate_ill(struct gate *g, uint64_t now_ms, uint32_t said_ms, struct rand *rand);
/* Nothing was learnt. */
void gate_left(struct gate *g);

#endif
