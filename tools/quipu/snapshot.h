/* The server stores an encrypted snapshot of the account state
 * (client/messenger/account_state.h). It initializes new devices and updates those that were
 * offline long enough to miss changes. */
#ifndef QUIPU_TOOLS_QUIPU_SNAPSHOT_H
#define QUIPU_TOOLS_QUIPU_SNAPSHOT_H

#include "tools/quipu/app.h"

/* Downloads and merges the snapshot, then uploads the result if the local state adds to it.
 * Blocks. Returns 0 or an ERR_* code. */
int snapshot_sync(struct app *a, struct err *e);

#endif
