/* What registration, backups and profiles.c need from own_profile.c. */
#ifndef QUIPU_CLIENT_CONTACTS_OWN_PROFILE_H
#define QUIPU_CLIENT_CONTACTS_OWN_PROFILE_H

#include "client/contacts/profile_store.h"

/* Sets this account's profile name unless it has one, and publishes it in the background. */
void own_profile_set_initial_name(struct quipu *q, const char *name);
/* Stores a profile from a backup or from another device, if it is newer. */
void own_profile_import(struct quipu *q, const struct user_profile *p);
/* Implements quipu_refresh_profile() for this account. */
int own_profile_refresh(struct quipu *q, struct quipu_op *user);

#endif
