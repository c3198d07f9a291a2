/* The user's consent to conversations, without which they cause no automatic message. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_CONSENT_H
#define QUIPU_CLIENT_TIMELINE_MODEL_CONSENT_H

#include "client/contacts/group_info.h"
#include "client/timeline/model/rows.h"

/* Returns true if the user has not consented to the group's record with this timestamp. */
bool invitations_lacks_consent(struct quipu *q, const struct summary *s, uint64_t lamport);
/* Returns true if the user has yet to accept or decline the group. */
bool invitations_is_open(struct quipu *q, const struct summary *s);
/* Returns true if a conversation's request or invitation at this timestamp is still open. */
bool message_is_request(struct quipu *q, const struct summary *s, uint64_t lamport);
/* Returns true if the user has consented to the conversation with an account or a group. Otherwise
 * it is a message request, an invitation or blocked, and must cause no automatic message. Safe to
 * call from inside the session manager. */
bool timeline_is_accepted(struct quipu *q, uint64_t conversation);
/* Like timeline_is_accepted(), but ignores the server's flags and its list of contacts, because a
 * secret depends on it. The user must have accepted, joined, changed or written to the group, or
 * have named or written to its inviter. May start a lookup of that account. */
bool group_was_chosen(struct quipu *q, const struct group_info *info);
/* Returns the timestamp up to which a group is accepted (CRDT_INVITATION) or declined. */
uint64_t invitation_answered_until(struct quipu *q, enum crdt_table table, uint64_t group);

#endif
