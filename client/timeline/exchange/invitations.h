/* Records invitations to the groups of non-contacts, and the answers to them. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_INVITATIONS_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_INVITATIONS_H

#include "client/timeline/model/rows.h"

void invitations_open(struct quipu *q);
void invitations_close(struct quipu *q);
/* Record a notice with the request flag that adds this account, and any other such group record.
 * is_repeated means that this device has had a notice of the same addition. */
void invitations_on_added(struct quipu *q, const struct client_record *r, uint64_t inviter,
			  bool is_repeated);
void invitations_on_request(struct quipu *q, const struct client_record *r);
/* Accepts the accepted groups on the server again. */
void invitations_on_restore(struct quipu *q);
/* Records an addition without the request flag, which accepts the group. */
void invitations_on_added_by_contact(struct quipu *q, uint64_t group, uint64_t lamport);
/* Records implied acceptances, and discards excess groups. Only in the holder. */
void invitations_poll(struct quipu *q);
/* Records on all devices that the invitation to a group, if there is one, was accepted or declined.
 * Only in the holder. Begins the write transaction if necessary. */
void timeline_answer_invitation(struct quipu *q, uint64_t group, bool accept);
/* Records that the server has accepted an invitation for the user. The records up to this inbox
 * number still have the request flag, and must not open the invitation again when they arrive. */
void timeline_on_group_accepted(struct quipu *q, uint64_t group, uint64_t last_record);
/* Records that the user has accepted a group, or asked to join or change it. See
 * group_was_chosen(). */
void timeline_choose_group(struct quipu *q, uint64_t group);

#endif
