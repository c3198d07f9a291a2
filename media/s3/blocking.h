/* Blocking access to the objects under a prefix of an S3 bucket, for command-line tools and for
 * the threads of tiered storage.
 *
 * Unlike in the media store (s3.h), objects may have any name and may be replaced, and the prefix
 * has no ownership marker. Requests are signed and retried in the same way. Names are relative to
 * the prefix. Functions that return int return 0, ERR_UNAVAILABLE if the service failed or
 * rejected the request, or a listed error. */
#ifndef QUIPU_MEDIA_S3_BLOCKING_H
#define QUIPU_MEDIA_S3_BLOCKING_H

#include "base/buf.h"
#include "base/err.h"

struct s3_client;

/* Fails like s3_open(). on_wait(arg) is called about once a second while a request is pending. */
int s3_client_open(struct s3_client **out, const char *url, void (*on_wait)(void *arg), void *arg,
		   struct err *e);
void s3_client_close(struct s3_client *c);

/* Fails the pending request with ERR_CLOSED. Call it from on_wait(). */
void s3_client_abort(struct s3_client *c);

/* Like s3_reload(). */
int s3_client_reload(struct s3_client *c, struct err *e);

/* Calls `cb` for each object in `directory`, which is empty or ends with a slash, and which is not
 * part of the names. An error of `cb` ends the listing and is returned. */
int s3_client_list(struct s3_client *c, const char *directory,
		   int (*cb)(void *arg, const char *name, struct err *e), void *arg, struct err *e);

/* Appends up to `max` bytes (at least 1) from `offset` to `out`, and sets *size to the size of the
 * object. Returns ERR_NOT_FOUND if the object does not exist. */
int s3_client_get(struct s3_client *c, const char *name, uint64_t offset, size_t max,
		  struct buf *out, uint64_t *size, struct err *e);

/* Sets *enabled if the bucket keeps old versions of its objects. A service that does not answer the
 * question, or not for this key, counts as one that keeps none. */
int s3_client_has_versioning(struct s3_client *c, bool *enabled, struct err *e);

/* Succeeds also if the object does not exist. */
int s3_client_delete(struct s3_client *c, const char *name, struct err *e);

/* These upload one non-empty object of `size` bytes at a time, holding one part of it in memory.
 * The object appears when s3_upload_finish() succeeds. Every upload must end with
 * s3_upload_discard(), which aborts an unfinished one. Other requests may be sent meanwhile. */
void s3_upload_begin(struct s3_client *c, const char *name, uint64_t size);
int s3_upload_append(struct s3_client *c, const void *p, size_t n, struct err *e);
int s3_upload_finish(struct s3_client *c, struct err *e);
void s3_upload_discard(struct s3_client *c);

#endif
