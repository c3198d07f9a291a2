/* Rows of the CONTACT family, for the machine's files of it: people (contact_fsm.c),
 * what they keep sealed (encrypted_state.c). */
#ifndef QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H
#define QUIPU_SERVICES_ACCOUNT_CONTACT_IMPL_H

#include "services/account/contact.h"
#include "services/chat/chat_impl.h"

enum people_row {
	PE_VERSION = 0,		 /* u64, of the contacts */
	PE_SETTINGS_VERSION = 8, /* u64 */
	PE_SEEN = 16,		 /* u64, ms; 0: never, or it hides */
	PE_SETTINGS = 24,	 /* u32, enum contact_setting */
	PE_COUNT = 28,		 /* u32, contacts, which follow, ascending */
	PE_ACCEPTED = 32,	 /* u32, of them */
	PEOPLE_ROW = 40,
};
_Static_assert(PEOPLE_ROW + CONTACTS_MAX * CONTACT_SIZE <= 60u << 10, "a row holds them");

/* Parts lie in two places by turns: one is in force, the other is being filled. */
enum state_row {
	SR_VERSION = 0, /* u64 */
	SR_UPLOAD = 8,	/* u64, that made it */
	SR_NEXT = 16,	/* u64, the upload that goes on; 0: none */
	SR_BYTES = 24,	/* u32; 0: there is none */
	SR_PLACE = 28,	/* u32, 0 or 1: in force */
	STATE_ROW = 32,
};

/* Was the change made from what is there? */
static inline bool contact_expected(const struct contact *x, uint64_t version, bool there)
{
	return !x->expect || (x->expect == 1 ? !there : x->expect - 1 == version);
}

int machine_sealed_apply(struct machine *m, uint64_t account, const struct contact *x,
			 struct result *r);
int machine_sealed_profile(struct machine *m, uint64_t account, struct buf *out);
int machine_sealed_state(struct machine *m, uint64_t account, uint8_t part, struct buf *out);
void machine_sealed_drop(struct machine *m, uint64_t account);

#endif
