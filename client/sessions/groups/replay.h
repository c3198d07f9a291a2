/* Returns to the server the changes of a group that a restore has lost (decision 86).
 *
 * The device offers its latest change. If the server is further behind, the device continues from
 * the server's epoch. A replay precedes a fetch, so all that waits for the fetch waits for it. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_REPLAY_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_REPLAY_H

#include "client/sessions/group_table.h"

#define REPLAY_CHANGES_MAX 256 /* that a device keeps per group */

/* Keeps a change with the server's seal, if it is a recent one of the verified history. */
void replay_keep(struct session_manager *m, const struct sessions_group *g, struct bytes change,
		 struct bytes seal);
/* Does so for each change of a fetched page, or for the one that this device has submitted. */
void replay_keep_page(struct session_manager *m, const struct sessions_group *g, struct bytes page);
void replay_keep_submitted(struct session_manager *m, const struct sessions_group *g,
			   struct bytes response);
void replay_forget(struct session_manager *m, const struct sessions_group *g);

/* Call it when the server has refused a message for its group epoch. */
void replay_on_mismatch(struct session_manager *m, struct sessions_group *g);
/* Call it when the server waits for lost changes. Reports that once for a pending change. */
void replay_on_hold(struct session_manager *m, struct sessions_group *g);
/* Fills in m->request and returns true, if there is a change to offer. */
bool replay_prepare_request(struct session_manager *m, struct sessions_group *g);
/* Returns false if the next request needs a backoff. */
bool replay_on_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			struct bytes body);

#endif
