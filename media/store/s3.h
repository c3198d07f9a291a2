/* The store of media (store.h) that is a bucket of a service that speaks S3: Amazon's, or
 * one of the many others (OpenStack Swift, Ceph, MinIO, R2 ...).
 *
 * An object is PREFIX/NAME, with its SHA-256 in x-amz-meta-sha256.  PREFIX/media.id says
 * whose objects they are: another cluster's are never touched.
 *
 * Requests that fail for the moment are sent again, a few times within S3_PATIENCE_MS; then
 * the call ends with ERR_UNAVAILABLE.  Memory of a call is bounded whatever it moves. */
#ifndef QUIPU_MEDIA_STORE_S3_H
#define QUIPU_MEDIA_STORE_S3_H

#include "base/clock.h"
#include "base/rand.h"
#include "media/store/io_workers.h"
#include "media/store/s3_config.h"
#include "media/store/store.h"

#define S3_CALLS_MAX 1000 /* at one time; more are ERR_UNAVAILABLE */
#define S3_TRIES 6	  /* of one request without any progress */
#define S3_PATIENCE_MS 20000
#define S3_WAIT_MS 100 /* at most, before the second try; then twice as long */
#define S3_WAIT_MAX_MS 5000
#define S3_PARTS_MAX 10000    /* the service's own limit; parts grow with the object */
#define S3_COMPLETE_MS 300000 /* putting the parts together may take minutes */

/* `place`: s3_config.h.  `loop`: uv_loop_t.  The lanes read what is put, and are borrowed
 * with all else.  ERR_CONFIG, or what is wrong with the file of the key. */
int s3_open(struct media_store **out, const char *place, void *loop, struct lanes *l,
	    const uint8_t cluster_id[16], struct clock *clock, struct rand *rand, struct err *e);
/* Ends all calls with ERR_CLOSED, at once; before the lanes end, and then the store. */
void s3_stop(struct media_store *s);
/* The key, from its file; what is in force stays if that is no good. */
int s3_reload(struct media_store *s, struct err *e);

struct s3_info {
	const struct s3_place *place;
	unsigned calls;			  /* open */
	uint64_t requests, failed, again; /* since the start: sent, without success, repeated */
	uint64_t down_ms;		  /* a call was given up, and for so long none got an
				    answer; 0: it answers */
	const char *why;		  /* the last failure, "" */
};
void s3_info(const struct media_store *s, struct s3_info *out);

#endif
