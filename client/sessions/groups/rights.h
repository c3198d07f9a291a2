/* Decides whether the author of a group's message or change had the right to it.
 *
 * A signature does not show when it was made, and the server can deliver anything late. A right
 * that has ended therefore counts only until the device has seen everything that preceded its end:
 *
 * - A message names the epoch in which it was written. Its sender must have had the right then. If
 *   the sender has lost it since, the message must also precede the notice of the next change. An
 *   hour after the device has applied a change, an empty inbox replaces that notice.
 * - The server should report each new device list to the account's groups. If the device knows a
 *   list that a group has not recorded, it fetches the group's changes two minutes later. From then
 *   on it rejects anything that is signed under an older list. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_RIGHTS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_RIGHTS_H

#include "client/sessions/group_table.h"

void rights_load(struct session_manager *m, struct sessions_group *g);
void rights_store(struct session_manager *m, const struct sessions_group *g);
void rights_delete(struct session_manager *m, const struct sessions_group *g);
void rights_release(struct group_rights *r);

/* Like groupstate_apply(), and remembers what the change replaces. The caller stores the result. */
enum group_verdict rights_apply(struct session_manager *m, struct sessions_group *g,
				const struct groupchange *c);
/* Records that the inbox has reached an applied change. The caller stores the result. */
void rights_on_notice(const struct session_manager *m, struct sessions_group *g, uint32_t epoch);

/* Call it for each device list that the server has accepted. */
void rights_on_list(struct session_manager *m, const struct devlist *l);
/* Call it when a fetch has reached the group's last change. */
void rights_on_fetched(struct session_manager *m, struct sessions_group *g);
void rights_poll(struct session_manager *m, struct sessions_group *g);

/* Returns true if the sender of a record could send it in `epoch`, and sets *identity to the
 * sender's at that time. `notified` was g->rights.notified when the record arrived. */
bool rights_may_send(const struct sessions_group *g, const struct client_record *r, uint32_t epoch,
		     uint32_t notified, struct group_identity *identity);
/* Likewise for the sending device, which must have been on a list of that identity. */
bool rights_device_may_send(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t notified);

/* Raises an alarm and returns false if this device knows that epoch under another hash. */
bool rights_check_hash(struct session_manager *m, struct sessions_group *g, uint32_t epoch,
		       const uint8_t hash[SENDER_KEY_STATE_HASH]);

#endif
