/* What a device does when the server has been restored from a backup (decision 85).
 *
 * A device never goes back. It keeps every device list, removal and group state that it has
 * verified, and offers the server what it has lost. It sends nothing under a list or a group state
 * until the server has that one again. A server that only claims a restore thus gains nothing. */
#ifndef QUIPU_CLIENT_SESSIONS_RESTORE_H
#define QUIPU_CLIENT_SESSIONS_RESTORE_H

#include "client/sessions/manager_impl.h"

/* Starts the recovery, after the key log has proven a later cluster epoch. lost_since_ms is the
 * server's claim of the time of its backup, or 0. It only limits the work. */
void restore_begin(struct session_manager *m, uint64_t lost_since_ms);
/* Returns true while a lookup checks the gateway's report of a restore. */
bool restore_is_unconfirmed(const struct session_manager *m);

#endif
