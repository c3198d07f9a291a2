/* An account's consent to groups. These functions may invalidate row pointers. */
#ifndef QUIPU_SERVICES_CONTACT_INVITATION_H
#define QUIPU_SERVICES_CONTACT_INVITATION_H

#include "base/proto/group_change.h"
#include "services/service.h"

/* A group's record on its way into one member's mailbox. */
struct group_delivery {
	uint64_t group, account; /* the group, and the member that receives the record */
	uint64_t sender;
	bool is_event;	      /* the record has CLASS_EVENT */
	bool sender_consents; /* a device of the sender changed the group, or accepted it */
	const struct groupchange *change; /* NULL unless the record is a group change */
	bool leaves;			  /* the member leaves the group with this record */
};

struct invitation_entry {
	uint64_t inviter; /* 0 if no invitation is pending */
	uint32_t version; /* the epoch of the group change that added the account */
};

/* Returns the pending invitation to a group. Changes no row. */
struct invitation_entry invitation_get(struct fsm *m, uint64_t account, uint64_t group);
/* Updates the member's groups and invitations, and decides whether the record is delivered.
 * Returns false to drop it. Otherwise *inviter is 0 if the member has accepted the group, or
 * else the inviting account, against whose rate limit the record counts. */
bool invitation_filter(struct fsm *m, const struct group_delivery *d, uint64_t *inviter);
/* Accepts a group whatever its state, even if the account has yet to be added. */
void invitation_accept(struct fsm *m, uint64_t account, uint64_t group);
/* Accepts or declines an invitation. Has no effect on an accepted group.
 * Returns ST_OK, ST_NOT_FOUND if the group is neither pending nor accepted, or ST_IF_MATCH if it is
 * pending and does not meet `expect` (contact.tbl). */
int invitation_resolve(struct fsm *m, uint64_t account, uint64_t group, bool accept,
		       uint64_t expect);
/* Appends the pending invitations to `out` (contact_get_invitations). Changes no row. */
void invitation_list(struct fsm *m, uint64_t account, struct buf *out);

#endif
