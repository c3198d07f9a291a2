/* The way out of the shards' leaders to those who carry wake-ups: push/consumer.h on one
 * side, push/push.h on the other. */
#ifndef QUIPU_PUSH_DISPATCHER_H
#define QUIPU_PUSH_DISPATCHER_H

#include "base/err.h"

struct gateway;

/* g->push, if there is a carrier in [push]; from then on this node's leaders wake. */
int waker_open(struct gateway *g, struct err *e);
void waker_close(struct gateway *g);

#endif
