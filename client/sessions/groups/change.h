/* Signs the group change that the user has requested, and submits it to the server. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_CHANGE_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_CHANGE_H

#include "client/sessions/group_table.h"
#include "client/sessions/in_flight.h"

/* Returns true if a change is pending or due (upkeep.h), and has the device lists that it needs. */
bool groups_change_is_ready(const struct session_manager *m, const struct sessions_group *g);
enum sessions_call groups_prepare_change_request(struct session_manager *m,
						 struct sessions_group *g);
void groups_on_change_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			       const char *body, size_t n);

#endif
