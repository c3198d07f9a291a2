/* Decides whether the author of a group message or change was authorized to write it.
 *
 * The server can deliver anything late, and a signature does not show when it was made. A message
 * that was written just before its sender's removal thus looks the same as one that was written
 * afterwards and backdated. The device accepts both until a cutoff, by which an honest server has
 * delivered all genuine ones. There are three cutoffs:
 *
 * - For a member that loses the right to send: the notice of that change in the inbox, which
 *   follows all messages of earlier epochs. If the notice is withheld, a timeout replaces it.
 * - For the messages of a removed device, or of a replaced identity key: see removals.h.
 * - For their changes: the server should add a statement about the new device list to the group's
 *   history. If the device learns of the list but sees no statement, it waits two minutes for
 *   requests in flight, and fetches the group's changes. After that fetch, it rejects changes
 *   signed under an older list. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_RIGHTS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_RIGHTS_H

#include "client/sessions/group_table.h"

void rights_load(struct session_manager *m, struct sessions_group *g);
void rights_store(struct session_manager *m, const struct sessions_group *g);
void rights_release(struct group_rights *r);

/* Like groupstate_apply(), but also rejects a change by a revoked key, and remembers the roles and
 * rules that the change replaces. The caller stores the result. */
enum group_verdict rights_apply(struct session_manager *m, struct sessions_group *g,
				const struct groupchange *c);
/* Records that the notice of an applied change has arrived. The caller stores the result. */
void rights_on_notice(const struct session_manager *m, struct sessions_group *g, uint32_t epoch);
/* Call it when a group message arrives. Returns the message's cutoff epoch: a sender that has lost
 * its right may not claim an earlier epoch. */
uint32_t rights_on_message(struct session_manager *m, struct sessions_group *g);
/* Call it for each device list that the server has accepted, and again for the last one of an
 * erased account. The account must have a peer entry. */
void rights_on_list(struct session_manager *m, const struct devlist *l);
/* Call it when a fetch has reached the group's last change. */
void rights_on_fetched(struct session_manager *m, struct sessions_group *g);
/* Handles the timeouts of the cutoffs for members and changes. */
void rights_poll(struct session_manager *m, struct sessions_group *g);

/* Returns true if the account that sent a record was authorized in `epoch`, which the record
 * claims. Sets *identity to that account's identity in that epoch. */
bool rights_account_may_send(const struct sessions_group *g, const struct client_record *r,
			     uint32_t epoch, uint32_t cutoff_epoch,
			     struct group_identity *identity);
/* Returns true if the group names a newer list than the pinned one, and that list may remove the
 * device that sent the record. */
bool rights_need_newer_list(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t cutoff_epoch);
/* Returns false if the device that sent the record is removed, and past its cutoff. */
bool rights_device_may_send(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t cutoff_epoch);

#endif
