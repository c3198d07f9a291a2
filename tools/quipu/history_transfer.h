/* Transfers the message history to a newly linked device.
 *
 * The sending device splits its history into chunks (client/content/archive.h) and sends them to
 * its own account as encrypted messages. The server deletes them when all devices have
 * acknowledged them, or after a week. */
#ifndef QUIPU_TOOLS_QUIPU_HISTORY_TRANSFER_H
#define QUIPU_TOOLS_QUIPU_HISTORY_TRANSFER_H

#include "client/content/archive.h"
#include "tools/quipu/app.h"

#define HISTORY_TRANSFER_TTL_S (7 * 86400)
#define HISTORY_TRANSFER_IDLE_MS 30000 /* how long the new device waits for a chunk */

/* Sends the history to `device` and waits for the acknowledgments. `a` must be open and must
 * not have run yet. An interrupted transfer resumes from the outbox on the next connection.
 * Returns an APP_* exit status. */
int history_transfer_send(struct app *a, uint32_t device);

/* Receives the history on the new device and prints the number of messages. Returns an APP_*
 * exit status. */
int history_transfer_receive(const struct options *o);

/* Saves the group names found in `r`, if it is a history chunk. */
void history_transfer_learn_names(struct app *a, const struct client_record *r);

#endif
