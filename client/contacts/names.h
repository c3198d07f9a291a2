/* Assigns a unique name to each contact and group, and finds the owner of a name.
 *
 * Two names are the same if they differ only in case or Unicode normalization. If the user has
 * given one name to several contacts, it refers to none of them, and each becomes "NAME (ID)". A
 * name that the user has chosen always wins over a group title. That comes from other users, so it
 * must never capture a name that the user might type for a person: it gets the suffix "-group",
 * "-group-2" and so on if the name is taken or reserved, or if a non-contact chose it. Profile
 * names are never used.
 *
 * The index is a cache of the account state and of the group records, and rebuilds itself when
 * either has changed. */
#ifndef QUIPU_CLIENT_CONTACTS_NAMES_H
#define QUIPU_CLIENT_CONTACTS_NAMES_H

#include "client/contacts/group_info.h"

#define NAME_SIZE (QUIPU_NAME_MAX + sizeof " (0123456789abcdef)")

struct names;

struct names *names_new(void);
void names_free(struct names *names);

/* Returns the name of an account or group, or NULL if it has none. The result is valid until the
 * next call of a function of this header. */
const char *names_get(struct quipu *q, uint64_t id);

/* Returns the name as the user has chosen it, which need not be unique, or an empty range. The
 * result is valid as long as that of names_get(). */
struct bytes names_get_chosen(struct quipu *q, uint64_t id);

/* Returns the account or group that a name, "me", a hex ID or a verified phone number refers to, or
 * 0. Sets *ambiguous if several contacts have the name. */
uint64_t names_resolve(struct quipu *q, const char *name, bool *ambiguous);

/* Returns true for "me", for hex IDs, for international phone numbers, and for the form
 * "~NAME (ID)" in which applications display a profile name, in any spelling. */
bool name_is_reserved(const char *name);

/* Like group_info_replace(), but gives a new title the first suffix, from `min_suffix` on, that
 * makes an unused name. 0 stands for no suffix, and 1 for "-group". */
void names_set_group_info(struct quipu *q, struct group_info *info, const struct group_details *d,
			  unsigned min_suffix);

/* Records the suffixes of the groups that contacts have displaced, so that a later change of the
 * contacts cannot move a name from one group to another. */
void names_keep_suffixes(struct quipu *q);

/* Returns true if the user has saved this account as a contact, with or without a name. Safe to
 * call from inside the session manager. */
bool contacts_is_saved(struct quipu *q, uint64_t account);

#endif
