/* The device lists of other accounts that the key log has proven to this device (decision 89).
 *
 * A restore discards the end of the log, so the owner of a false list there could never see it.
 * The new log must therefore have each of these lists again, at the same version. An owner
 * publishes only its own, so a false one either stays missing or reaches the owner's audit. */
#ifndef QUIPU_CLIENT_SESSIONS_USED_LISTS_H
#define QUIPU_CLIENT_SESSIONS_USED_LISTS_H

#include "base/proto/keylog_proof.h"
#include "client/sessions/manager.h"

#define USED_LISTS_MAX 8 /* per account; the lowest versions are dropped, proven ones first */

/* Takes a proof of the account's label under the pinned head, and remembers its latest version.
 * Emits SESSIONS_EV_WITHDRAWN, once per list, if the log has another list in the place of one that
 * a restore has discarded, or has lacked that version for a day. */
void used_lists_on_proof(struct session_manager *m, uint64_t account,
			 const struct keylog_result *r);
/* Returns the lowest version that has not been proven since the latest restore, or 0. */
uint32_t used_lists_first_unproven(const struct session_manager *m, uint64_t account);

#endif
