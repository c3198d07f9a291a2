/* A shard's copy of the profile and the state of an account, which its devices encrypt. */
#ifndef QUIPU_SERVICES_CONTACT_ENCRYPTED_STATE_H
#define QUIPU_SERVICES_CONTACT_ENCRYPTED_STATE_H

#include "services/service.h"

/* Deletes the account's profile and state. */
void encrypted_state_clear(struct fsm *m, uint64_t account);

#endif
