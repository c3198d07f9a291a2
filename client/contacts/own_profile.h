/* What profiles.c needs from own_profile.c. */
#ifndef QUIPU_CLIENT_CONTACTS_OWN_PROFILE_H
#define QUIPU_CLIENT_CONTACTS_OWN_PROFILE_H

#include "client/contacts/profile_store.h"

/* Stores a profile from a backup or from another device, if it is newer. */
void own_profile_import(struct quipu *q, const struct user_profile *p);
/* Implements quipu_refresh_profile() for this account. */
int own_profile_refresh(struct quipu *q, struct quipu_op *user);

#endif
