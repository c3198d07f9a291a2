/* Asks other devices for the attachments that the server has deleted, and answers them. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_RECOVERY_H
#define QUIPU_CLIENT_ATTACHMENTS_RECOVERY_H

#include "client/timeline/model/rows.h"
#include "client/attachments/catalog.h"

struct recovery *recovery_new(void);

void recovery_on_record(struct quipu *q, const struct client_record *r, const struct content *c);
/* After a failed download, switches to the copy in the account's backup, or from that copy to the
 * sender's object. Returns false if there is none. With `retry`, it may have failed before. */
bool recovery_try_other_copy(struct quipu *q, struct attachment_row *row, bool retry);
/* Writes the row of an attachment whose object the server does not have. */
void recovery_on_expired(struct quipu *q, struct attachment_row *row);
/* The same for an object that does not have the digest of its pointer. */
void recovery_on_wrong_data(struct quipu *q, struct attachment_row *row);
/* Makes sure that the server has a forwarded attachment. */
void recovery_on_forward(struct quipu *q, const struct msgrow *message, const struct attachment *a);
/* Returns true if a forward of this device may still have to upload the file. */
bool recovery_is_forwarding(struct quipu *q, uint64_t file);
/* Resumes the answers that wait for the download of a file. */
void recovery_on_fetch_ended(struct quipu *q, uint64_t file);
bool recovery_has_other_devices(struct quipu *q);
/* Only in the holder. */
void recovery_poll(struct quipu *q);
void recovery_stop(struct quipu *q);
bool recovery_busy(struct quipu *q);

#endif
