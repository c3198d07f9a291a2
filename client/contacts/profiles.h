/* Lets registration, backups and linking store account profiles through libquipu's profiles.c. */
#ifndef QUIPU_CLIENT_CONTACTS_PROFILES_H
#define QUIPU_CLIENT_CONTACTS_PROFILES_H

#include "client/contacts/profile_store.h"

/* Merges a profile from a backup or from another device of this account. `key` may be NULL. */
void profiles_import(struct quipu *q, uint64_t account, const struct user_profile *p,
		     const uint8_t *key);

/* Sets this account's profile name unless it has one, and publishes it in the background. */
void profiles_set_initial_name(struct quipu *q, const char *name);

#endif
