/* The metrics that quipud computes when they are read: the identity of the process, its resource
 * usage, and the state of the shards and their consumers. Call from the node's event loop. */
#ifndef QUIPU_TOOLS_QUIPUD_GAUGES_H
#define QUIPU_TOOLS_QUIPUD_GAUGES_H

#include "base/server/conf.h"

struct node;

/* Creates the series that must exist from startup. Call it once. */
void gauges_init(const struct conf *conf);

/* Updates the gauges. `ready` is the result of the readiness check. */
void gauges_update(struct node *node, const struct conf *conf, bool ready);

#endif
