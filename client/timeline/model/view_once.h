/* The state of view-once messages in a device's timeline. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_VIEW_ONCE_H
#define QUIPU_CLIENT_TIMELINE_MODEL_VIEW_ONCE_H

#include "client/quipu_kinds.h"
#include "client/timeline/model/rows.h"

/* Erases the content of a stored view-once message that no device needs any more, and writes the
 * row. Call it for any row after it is inserted or settled, or gets ROW_PLAYED or a control. */
void view_once_erase_if_opened(struct quipu *q, struct msgrow *row);
/* Returns the description in memory of `result`. `c` is empty if the row is spent. */
const struct quipu_view_once *view_once_describe(struct quipu *q, void *result,
						 const struct msgrow *row, const struct content *c);

#endif
