/* Group invitations: groups that a non-contact added this account to (docs/reference/protocol.md,
 * "Group invitations"). Both functions block on one REST request, print any error, and return
 * an APP_* exit status. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_INVITATIONS_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_INVITATIONS_H

#include "tools/quipu/app.h"

/* Prints the pending invitations. */
int invitations_list(const struct app *a);
/* Accepts or declines one. Declining stops delivery, but does not leave the group. */
int invitations_respond(const struct app *a, uint64_t group, bool accept);

#endif
