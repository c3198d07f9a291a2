/* Row layouts and internal functions of the contact service. The enums give byte offsets,
 * followed by the size of the fixed part. */
#ifndef QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H
#define QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H

#include "services/account/contact.h"
#include "services/chat/chat_impl.h"

enum people_row {
	PE_VERSION = 0,		 /* u64, version of the contact list */
	PE_SETTINGS_VERSION = 8, /* u64 */
	PE_SEEN = 16,		 /* u64, last-seen time in Unix ms; 0 if unknown or hidden */
	PE_SETTINGS = 24,	 /* u32, enum contact_setting */
	PE_COUNT = 28,		 /* u32, number of contacts; they follow, sorted by ID */
	PE_ACCEPTED = 32,	 /* u32, number of accepted contacts */
	PEOPLE_ROW = 40,
};
_Static_assert(PEOPLE_ROW + CONTACTS_MAX * CONTACT_SIZE <= 60u << 10,
	       "the largest contact list must fit into one row");

/* The account state is double-buffered: one slot holds the current parts while an upload fills
 * the other. */
enum state_row {
	SR_VERSION = 0, /* u64 */
	SR_UPLOAD = 8,	/* u64, ID of the upload that produced the current state */
	SR_NEXT = 16,	/* u64, ID of the upload in progress, or 0 */
	SR_BYTES = 24,	/* u32, size of the current state; 0 if there is none */
	SR_PLACE = 28,	/* u32, the current slot: 0 or 1 */
	STATE_ROW = 32,
};

/* Returns true if the request's version precondition holds. Version 0 means "does not exist". */
static inline bool contact_expected(const struct contact *request, uint64_t version, bool exists)
{
	return !request->expect ||
	       (request->expect == 1 ? !exists : request->expect - 1 == version);
}

/* Applies CONTACT_PROFILE, CONTACT_PART or CONTACT_STATE, and returns the status. */
int machine_sealed_apply(struct machine *m, uint64_t account, const struct contact *request,
			 struct result *r);

/* These two append a query response to `out`. They return ST_OK or ST_NOT_FOUND. */
int machine_sealed_profile(struct machine *m, uint64_t account, struct buf *out);
int machine_sealed_state(struct machine *m, uint64_t account, uint8_t part, struct buf *out);

/* Deletes the account's profile and state. */
void machine_sealed_drop(struct machine *m, uint64_t account);

#endif
