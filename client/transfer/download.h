/* A file that arrives: chunk by chunk into a part, which becomes the file when all of it
 * is there and is what the sender sent.  Nothing of that name before, or the whole.
 *
 *	DIR/quipu-OBJECT.part    as far as it has come; a later try goes on there
 *	DIR/NAME                 the file; "NAME (2)" where there is one already
 *
 * No loop and no socket: calls block for the disk's time. */
#ifndef QUIPU_CLIENT_TRANSFER_DOWNLOAD_H
#define QUIPU_CLIENT_TRANSFER_DOWNLOAD_H

#include "client/e2ee/attachment.h"

#define LANDING_NAME_MAX 200 /* bytes; there is room for " (2)" behind it */

struct landing;

/* Begin, or go on: what is there of an earlier try is read and counts again.  ERR_LOCKED:
 * somebody else fetches it. */
int landing_open(struct landing **out, const char *dir, const struct attachment *a, struct err *e);
/* The byte of the object that is wanted next; attachment_sealed_len(): none. */
uint64_t landing_next(const struct landing *l);
/* Bytes of the object in their order.  ERR_CHECKSUM, ERR_FORMAT: they are not of it. */
int landing_feed(struct landing *l, const void *p, size_t n, struct err *e);
/* All is there: compared, synced, and under its name, which *path says (the caller's).
 * ERR_AGAIN: more is wanted; ERR_CHECKSUM: it is another file. */
int landing_end(struct landing *l, char **path, struct err *e);
/* `drop`: what has come is of no use. */
void landing_close(struct landing *l, bool drop);

/* A name that a stranger chose, as that of a file: no folder, not hidden, no option of a
 * command, nothing that makes it look like another one. */
void landing_name(char out[LANDING_NAME_MAX + 1], struct span name);

#endif
