/* Fetches the bodies of group messages that were not stored in the inbox. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUPS_POINTERS_H
#define QUIPU_CLIENT_SESSIONS_GROUPS_POINTERS_H

#include "client/sessions/group_table.h"

void group_pointers_release(struct group_pointers *p);
void group_pointers_add(struct group_pointers *p, const struct delivery_in_envelope *envelope);
/* Returns true if the envelope must wait for the body of an earlier record. */
bool group_pointers_must_wait(const struct group_pointers *p,
			      const struct delivery_in_envelope *envelope);
bool groups_prepare_body_request(struct session_manager *m, const struct sessions_group *g);
void groups_on_body_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			     const char *json, size_t n);

#endif
