/* Old messages for a device that was just linked (client/e2ee/archive.h): sent by the one
 * that let it in, to the own account, as any other content; the server deletes them a week
 * later, or when all devices have them. */
#ifndef QUIPU_TOOLS_QUIPU_HISTORY_TRANSFER_H
#define QUIPU_TOOLS_QUIPU_HISTORY_TRANSFER_H

#include "client/e2ee/archive.h"
#include "tools/quipu/app.h"

#define OLD_TTL_S (7 * 86400)
#define OLD_IDLE_MS 30000 /* the new device waits so long for the next piece */

/* Put this home's messages into the outbox and see them off.  The app is open and did not
 * run yet.  What is interrupted goes on when the app next connects.  An exit status. */
int old_send(struct app *a, uint32_t device);
/* On the new device: receive what comes, and tell how much it was.  An exit status. */
int old_receive(const struct options *o);
/* Names of groups that are in a piece. */
void old_learn(struct app *a, const struct client_record *r);

#endif
