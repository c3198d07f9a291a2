/* The operations of the media service (media.tbl).
 *
 * The log holds one metadata row per object; the bytes are in a media store. The row is created
 * before the first byte is written and removed after the last copy is deleted, so a stored file
 * without a row is an orphan.
 *
 *   media_create                -> PENDING
 *   media_finish                -> FINAL
 *   media_drop, media_sweep     -> PENDING_DELETE
 *   media_mark_deleted          -> ORIGIN_DELETE, and then no row
 *
 * An object whose owner is under a hold goes through the same states, so that clients cannot detect
 * the hold. When it leaves FINAL, it gets a "held copy": a second object with a secret ID.
 *
 *   the original becomes PENDING_DELETE     -> HELD_PENDING
 *   media_mark_deleted of the original      -> HELD
 *   media_sweep after the last hold's end   -> PENDING_DELETE
 *
 * The objects of an account's backup have their own quota, do not expire, and stay out of the CDN.
 *
 * A row lives in its owner's shard. Object IDs are chosen to hash to the same slot (routing hash
 * bucket) as the owner's account ID, so the ID alone locates the row. */
#ifndef QUIPU_MEDIA_METADATA_COMMAND_H
#define QUIPU_MEDIA_METADATA_COMMAND_H

#include "base/crypto/hash.h"
#include "base/proto/backup.h"
#include "media/store/object_id.h"
#include "services/operation.h"

#include <stdint.h>

#define MEDIA_SIZE_MAX (1ull << 40) /* bytes per object */
#define MEDIA_IDS_MAX 256	    /* IDs per command or response */
#define MEDIA_QUERY_IDS_MAX 15	    /* IDs per query */
#define MEDIA_TTL_MAX_S (400u * 86400)
#define MEDIA_REASON_MAX 200 /* length of a failure reason */

enum media_state {
	MEDIA_NONE = 0,
	MEDIA_PENDING = 1,
	MEDIA_FINAL = 2,
	MEDIA_PENDING_DELETE = 3,
	MEDIA_ORIGIN_DELETE = 4, /* deleted from the store, not yet from the origin */
	MEDIA_HELD_PENDING = 5,	 /* a held copy whose bytes may still be under the original's ID */
	MEDIA_HELD = 6,
};

/* The kinds of entry in a shard's queue of work for the CDN origin. */
enum origin_action {
	ORIGIN_UPLOAD = 1,
	ORIGIN_DELETE = 2,
};
/* The row of the queue whose key is a single zero byte. */
struct origin_counts {
	uint64_t last;		     /* the last position that was assigned */
	uint64_t uploads, deletions; /* queued entries */
	uint64_t stuck;		     /* uploads that were abandoned after too many failures */
} PACKED;
/* An object's row, as stored and as returned by queries. */
struct media_row {
	uint64_t account;
	uint64_t size;
	uint64_t created_ms;
	uint64_t expires_ms; /* 0 means immediately */
	uint8_t digest[SHA256_LEN];
	uint32_t state;		    /* enum media_state */
	uint16_t location;	    /* enum media_location */
	uint16_t backup;	    /* 1 if it is part of the account's backup */
	uint64_t queue_position;    /* in the origin queue, or 0 */
	uint8_t original[MEDIA_ID]; /* of a held copy: the ID that clients knew */
} PACKED;

/* An entry in the response to media_get_origin_queue. */
struct origin_entry {
	uint64_t position;
	uint64_t queued_ms;
	uint8_t id[MEDIA_ID];
	struct media_row row;
} PACKED;

/* Whether a final object has been uploaded to the CDN origin. */
enum media_location {
	LOCATION_STORE = 0,  /* only in the main store */
	LOCATION_ORIGIN = 1, /* uploaded; for a deleted object, the origin may have a copy */
	LOCATION_STUCK = 2,  /* the upload failed too often, and waits for an operator */
};

#define TABLE "media/metadata/media.tbl"
#include "services/operation_declare.inc"

#endif
