/* Deletes the objects of this device's canceled and failed attachment uploads from the server. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_ABANDONED_H
#define QUIPU_CLIENT_ATTACHMENTS_ABANDONED_H

#include "client/attachments/upload.h"
#include "client/runtime/runtime.h"

struct abandoned *abandoned_new(void);

/* Records the objects of an upload whose message will not be sent. */
void abandoned_add(struct quipu *q, const struct pending_upload *upload);
/* Call it from poll(). Returns true if a deletion that has failed should be repeated now. */
bool abandoned_retry_is_due(struct quipu *q);
/* Starts a deletion, unless there is nothing to delete or an attempt has just failed. */
void abandoned_delete_next(struct quipu *q);
bool abandoned_is_deleting(struct quipu *q);
/* Gives up the deletion that is in progress, if any. It is repeated later. */
void abandoned_stop(struct quipu *q);

#endif
