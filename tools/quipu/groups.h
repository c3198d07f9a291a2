/* Groups as this program shows them: their names among the contacts, who is in them, and what
 * was changed, in words. */
#ifndef QUIPU_TOOLS_QUIPU_GROUPS_H
#define QUIPU_TOOLS_QUIPU_GROUPS_H

#include "base/buf.h"
#include "tools/quipu/app.h"

/* Who may do something: everybody, or only admins. */
struct rooms_rule {
	const char *name, *text; /* of the rule; "only admins write" */
	uint32_t bit;		 /* GROUPRULES_* */
};
#define ROOMS_RULES 3
extern const struct rooms_rule rooms_rules[ROOMS_RULES];

/* The group is a contact by this title.  It is "carol-group" where there is a carol, or where
 * nobody whom we know has named it (not trusted): what is sent to carol is for a person whom
 * the user has called so.  The contact that it was is gone. */
void rooms_name(struct profile *p, uint64_t group, const char *title, size_t n, bool trusted);
/* profile_add_contact(), and a group that has the name gets another one. */
int rooms_make_way(struct profile *p, const char *name, uint64_t account, struct err *e);
/* Members, rules and invitation, as the group's signed changes made them. */
int rooms_show(const struct app *a, uint64_t group);
int rooms_list(const struct app *a);
/* "ann made bob an admin", appended with a zero that is not counted. */
void rooms_change(struct buf *b, const struct profile *p, const struct groupchange *c);

#endif
