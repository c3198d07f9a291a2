/* Attachments: their files on the device, their transfer, and their recovery after the server has
 * deleted them. docs/internals/media.md describes the design. This header is for the timeline;
 * applications use client/quipu_attachments.h. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_H
#define QUIPU_CLIENT_ATTACHMENTS_ATTACHMENTS_H

#include "client/attachments/upload.h"
#include "client/runtime/runtime.h"

struct msgrow;

/* Record that a message with attachments was inserted with this body, or has lost it, in the open
 * transaction. A file is deleted soon after the last message that refers to it. */
void attachments_add(struct quipu *q, const struct msgrow *row, struct span body);
void attachments_remove(struct quipu *q, const struct msgrow *row);

enum quipu_attachment_state attachments_state(struct quipu *q, uint64_t attachment);

#endif
