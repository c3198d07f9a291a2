/* Implements the bucket of tiered storage (log/tier/bucket.h) with S3 or with a directory. */
#ifndef QUIPU_MEDIA_BUCKET_H
#define QUIPU_MEDIA_BUCKET_H

#include "log/tier/bucket.h"

/* Opens one connection without accessing the bucket. `location` is an S3 URL (media/s3/config.h) or
 * the path of a directory, which must exist: it may be missing because its file system is not
 * mounted. Jobs complete on `loop`, a uv_loop_t. Returns 0, ERR_CONFIG, or an error from reading
 * the key file. */
int bucket_open(struct bucket **out, const char *location, void *loop, struct err *e);

/* Makes the current and all later operations fail within about a second. Accepts NULL. */
void bucket_interrupt(struct bucket *b);

/* Interrupts the connection and waits for its jobs, whose done() does not run. Accepts NULL. */
void bucket_close(struct bucket *b);

#endif
