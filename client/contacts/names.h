/* Assigns a unique name to each contact and group, and finds the owner of a name.
 *
 * Two names are the same if they differ only in case or Unicode normalization. A name that the user
 * has chosen always wins. A group title comes from other users, so it must never capture a name
 * that the user might type for a person: it gets the suffix "-group", "-group-2" and so on if the
 * name is taken or reserved, or if a non-contact chose it. Profile names are never used.
 *
 * The index is a cache of the account state and of the group records, and rebuilds itself when
 * either has changed. */
#ifndef QUIPU_CLIENT_CONTACTS_NAMES_H
#define QUIPU_CLIENT_CONTACTS_NAMES_H

#include "client/contacts/group_info.h"

#define NAME_SIZE (QUIPU_NAME_MAX + sizeof "-group-255")

struct names;

struct names *names_new(void);
void names_free(struct names *names);

/* Returns the name of an account or group, or NULL if it has none. The result is valid until the
 * next call of a function of this header. */
const char *names_get(struct quipu *q, uint64_t id);

/* Returns the account or group that a name, "me" or a hex ID refers to, or 0. */
uint64_t names_resolve(struct quipu *q, const char *name);

/* Returns true for "me", for hex IDs, and for the form "~NAME (ID)" in which applications display a
 * profile name, in any spelling. */
bool name_is_reserved(const char *name);

/* Like group_info_replace(), but gives a new title the first suffix, from `min_suffix` on, that
 * makes an unused name. 0 stands for no suffix, and 1 for "-group". */
void names_set_group_info(struct quipu *q, struct group_info *info, const struct group_details *d,
			  unsigned min_suffix);

/* Records the suffixes of the groups that contacts have displaced, so that a later change of the
 * contacts cannot move a name from one group to another. */
void names_keep_suffixes(struct quipu *q);

/* Returns true if the user has named this account. Safe to call from inside the session manager. */
bool contacts_is_named(struct quipu *q, uint64_t account);

#endif
