/* Local names of groups, and the display of their members, rules and changes. */
#ifndef QUIPU_TOOLS_QUIPU_GROUPS_H
#define QUIPU_TOOLS_QUIPU_GROUPS_H

#include "base/buf.h"
#include "tools/quipu/app.h"

/* A permission that a group can restrict to its admins. */
struct group_permission {
	const char *name, *text; /* command-line name, and description when restricted */
	uint32_t bit;		 /* GROUPRULES_* */
};
#define N_GROUP_PERMISSIONS 3
extern const struct group_permission group_permissions[N_GROUP_PERMISSIONS];

/* Saves a local name for the group, derived from the `n` bytes of `title`, in place of any
 * previous name.
 *
 * The name gets the suffix "-group" if it is already in use or if the title does not come from
 * a contact (`trusted` is false). This prevents a group titled "carol" from receiving messages
 * that the user meant for a person. */
void groups_set_name(struct profile *p, uint64_t group, const char *title, size_t n, bool trusted);

/* Like profile_add_contact(), but first renames a group that has the same name. */
int groups_claim_contact_name(struct profile *p, const char *name, uint64_t account, struct err *e);

/* Prints a group's verified members and rules. Returns an APP_* exit status. */
int groups_show(const struct app *a, uint64_t group);

/* Prints the groups that this account belongs to. Returns an APP_* exit status. */
int groups_list(const struct app *a);

/* Appends a description such as "ann made bob an admin" to `b` and NUL-terminates it. */
void groups_describe_change(struct buf *b, const struct profile *p, const struct groupchange *c);

#endif
