/* Loads, fetches and verifies a group's signed changes for the client's session manager. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_HISTORY_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_HISTORY_H

#include "client/sessions/group_table.h"

#define GROUP_CHANGES_PAGE 500 /* the server's limit for one response */

int groups_load(struct session_manager *m, uint64_t group);
void groups_store(struct session_manager *m, const struct sessions_group *g);
void groups_free(struct sessions_group *g);
/* Raises an alarm, and refuses sends and changes other than a leave. */
void groups_reject_history(struct session_manager *m, struct sessions_group *g, const char *reason);
/* Resumes the fetch that a KEYSTORE_GROUP_EPOCHS row shows to be unfinished. */
void groups_load_behind(struct session_manager *m, const struct client_row *row);
/* Applies the change in m->request->body after the server has accepted it. */
void groups_on_change_committed(struct session_manager *m, struct sessions_group *g);
/* Completes the pending change and notifies the application. `problem` is NULL on success. */
void groups_finish_change(struct session_manager *m, struct sessions_group *g, const char *problem);
/* Handles the response to a fetch, or its failure. A page is held if more follow, and otherwise is
 * verified and applied with the held ones. Returns false if the response is no page, which is not
 * evidence of an attack. */
bool groups_on_changes_response(struct session_manager *m, struct sessions_group *g,
				unsigned status, const char *body, size_t n);

#endif
