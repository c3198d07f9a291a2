/* A media store (store.h) backed by a bucket of Amazon S3 or a compatible service.
 *
 * An object is stored as PREFIX/NAME, with its SHA-256 in x-amz-meta-sha256. PREFIX/media.id
 * identifies the owning cluster; the store never touches another cluster's prefix.
 *
 * Transient failures are retried for up to S3_RETRY_DEADLINE_MS, after which the call fails
 * with ERR_UNAVAILABLE. Objects are streamed, so a call uses a bounded amount of memory. */
#ifndef QUIPU_MEDIA_S3_S3_H
#define QUIPU_MEDIA_S3_S3_H

#include "base/clock.h"
#include "base/rand.h"
#include "media/s3/config.h"
#include "media/store/io_workers.h"
#include "media/store/store.h"

#define S3_CALLS_MAX 1000 /* concurrent calls; further calls fail with ERR_UNAVAILABLE */
#define S3_ATTEMPTS_MAX 6 /* attempts per request without progress */
#define S3_RETRY_DEADLINE_MS 20000
#define S3_BACKOFF_MIN_MS 100 /* limit of the first backoff; doubles with each retry */
#define S3_BACKOFF_MAX_MS 5000
#define S3_PARTS_MAX 10000    /* imposed by S3; larger objects get larger parts */
#define S3_COMPLETE_MS 300000 /* CompleteMultipartUpload can take minutes */

/* Opens the store at `url` (see config.h) without contacting the server. `loop` is a
 * uv_loop_t. `workers`, which read the files to upload, `clock` and `rand` must outlive the
 * store. Returns 0, ERR_CONFIG, or an error from reading the key file. */
int s3_open(struct media_store **out, const char *url, void *loop, struct io_workers *workers,
	    const uint8_t cluster_id[16], struct clock *clock, struct rand *rand, struct err *e);

/* Fails all calls with ERR_CLOSED before returning. To shut down, call this function, close the
 * I/O workers, and then close the store. */
void s3_stop(struct media_store *s);

/* Reloads the key file. On error, the previous key remains in use. */
int s3_reload(struct media_store *s, struct err *e);

/* Reports the store's status. The pointers in *out belong to the store. */
struct s3_info {
	const struct s3_config *config;
	unsigned calls;			    /* calls in progress */
	uint64_t requests, failed, retries; /* request counters since startup */
	uint64_t down_ms;		    /* duration of the current outage, or 0 */
	const char *last_error;		    /* the most recent failure, or "" */
};
void s3_info(const struct media_store *s, struct s3_info *out);

#endif
