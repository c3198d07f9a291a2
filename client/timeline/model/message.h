/* Describes the rows of a device's timeline to the application, as struct quipu_message. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_MESSAGE_H
#define QUIPU_CLIENT_TIMELINE_MODEL_MESSAGE_H

#include "client/content/ranges.h"
#include "client/timeline/model/current.h"

/* Fills *m with memory of `result`. message_fill_metadata() reads nothing from the database. */
void message_fill(struct quipu *q, void *result, const struct msgrow *row, struct quipu_message *m);
void message_fill_metadata(struct quipu *q, const struct msgrow *row, struct quipu_message *m);
/* Returns a copy of the ranges in `result`, and sets *n to their number. */
const struct quipu_range *message_copy_ranges(void *result, const struct ranges *ranges, size_t *n);
/* Decodes an attachment's pointer, whose ranges then point into `storage`, which the caller wipes.
 * Returns false if there is no such attachment. That of a view-once message does not count, so
 * that no code reads, backs up or supplies it by accident. */
bool timeline_get_attachment(struct quipu *q, uint64_t id, struct attachment *a,
			     struct buf *storage);
/* Also finds that of a view-once message, in order to download or open it. */
bool timeline_get_any_attachment(struct quipu *q, uint64_t id, struct attachment *a,
				 struct buf *storage);
/* Describes outgoing content that is not queued yet as a pending message, allocated in `result`. */
struct quipu_message *timeline_preview(struct quipu *q, void *result, const struct content *c);
/* Loads the message that has an attachment, unless it is a view-once message. On success the
 * caller releases *current. */
bool message_find_attachment(struct quipu *q, uint64_t id, struct msgrow *row,
			     struct current *current);

#endif
