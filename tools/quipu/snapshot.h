/* The snapshot of what this account's devices share (client/messenger/account_state.h), at the server: a new
 * device begins with it, and one that was away for too long to hear all changes. */
#ifndef QUIPU_TOOLS_QUIPU_SNAPSHOT_H
#define QUIPU_TOOLS_QUIPU_SNAPSHOT_H

#include "tools/quipu/app.h"

/* Fetch and merge it; keep ours there when it has more.  Waits for the server. */
int snapshot_exchange(struct app *a, struct err *e);

#endif
