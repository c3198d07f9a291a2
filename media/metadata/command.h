/* Commands and queries of the media service (CMD_MEDIA and QUERY_MEDIA).
 *
 * The log holds one metadata row per object; the bytes are in a media store. The row is created
 * before the first byte is written and removed after the last copy is deleted, so a stored file
 * without a row is an orphan.
 *
 *   CREATE         starts an upload and charges the quota        -> PENDING
 *   FINISH         the object is stored; queues it for the CDN   -> FINAL
 *   DROP           the owner deletes the object                  -> PENDING_DELETE
 *   SWEEP          the object expired or its owner was erased    -> PENDING_DELETE
 *   STORE_DELETED  only the CDN origin may still have a copy     -> ORIGIN_DELETE
 *   DELETED        no copy remains; removes the row
 *
 * UPLOADED, STUCK and REQUEUE track the upload to the CDN origin (media/cdn/origin.h).
 *
 * A row lives in its owner's shard. Object IDs are chosen to hash to the same slot (routing hash
 * bucket) as the owner's account ID, so the ID alone locates the row. Commands that the server
 * issues set cmd.account to the routing key of their first ID. CREATE carries the quota so that
 * all replicas apply the same limits. */
#ifndef QUIPU_MEDIA_METADATA_COMMAND_H
#define QUIPU_MEDIA_METADATA_COMMAND_H

#include "base/buf.h"
#include "base/crypto/hash.h"
#include "media/store/object_id.h"

#include <stdbool.h>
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
};

/* The comments list the fields of struct media_cmd that each operation uses. */
enum media_op {
	MEDIA_CREATE = 1,	 /* id, digest, size, ttl_s, quota, objects, epoch */
	MEDIA_FINISH = 2,	 /* id, ttl_s (0: slightly longer than the message TTL) */
	MEDIA_DROP = 3,		 /* id, epoch */
	MEDIA_SWEEP = 4,	 /* ids; returns a byte each, 1 if it may be deleted */
	MEDIA_DELETED = 5,	 /* ids */
	MEDIA_UPLOADED = 6,	 /* ids; returns a byte each, 0 if it was deleted meanwhile */
	MEDIA_STORE_DELETED = 7, /* ids */
	MEDIA_STUCK = 8,	 /* id, reason, and the attempt count in `objects` */
	MEDIA_REQUEUE = 9,	 /* ids; result.n counts those that were queued */
	MEDIA_OPS = 10,
};

struct media_cmd {
	enum media_op op;
	uint32_t epoch;	       /* of the requesting device; ST_DEVICE_REMOVED if stale */
	uint32_t objects;      /* the account's limit of objects */
	uint32_t n;	       /* number of IDs */
	uint64_t size;	       /* of the object, in bytes */
	uint64_t ttl_s;	       /* time until the upload or the object expires */
	uint64_t quota;	       /* the account's limit of bytes */
	const uint8_t *digest; /* SHA-256; all pointers are borrowed */
	const uint8_t *ids;    /* MEDIA_ID bytes each */
	const char *reason;    /* not NUL-terminated */
	uint32_t reason_len;
};

/* Appends the encoding of `cmd`. A varint is an unsigned LEB128 integer, and a string is a length
 * in bytes (varint) followed by that many bytes. The fields are: op (u8), epoch (varint),
 * objects (varint), size (varint), ttl_s (varint), quota (varint), digest (string of 0 or 32
 * bytes), ids (string of 16 bytes per ID) and, only for MEDIA_STUCK, reason (string). */
void media_encode(struct buf *out, const struct media_cmd *cmd);

/* Decodes and validates a command without copying. Returns false if it is malformed. */
bool media_decode(struct media_cmd *cmd, const uint8_t *p, size_t n);

/* Returns true if the encoded command starts an upload, and thus needs disk space. */
bool media_cmd_needs_space(const uint8_t *p, size_t n);

/* The first byte of a QUERY_MEDIA key; the arguments follow it. Responses are little endian.
 * Only ROW and USAGE use the query's account; the others accept any nonzero value. STATES and
 * LOCATIONS fail with ERR_MOVED if one of the objects has moved to another shard. */
enum media_query_kind {
	/* Takes an ID. Returns its row, or ST_NOT_FOUND unless the account owns the object. */
	MEDIA_QUERY_ROW = 'r',
	/* Returns the account's usage: bytes (u64), objects (u32), rows (u32). */
	MEDIA_QUERY_USAGE = 'u',
	/* Returns the usage of the whole shard, in the same format. */
	MEDIA_QUERY_SHARD_USAGE = 'a',
	/* Takes a Unix time in ms (u64). Returns up to MEDIA_IDS_MAX IDs that are due for
	 * deletion. */
	MEDIA_QUERY_EXPIRED = 'd',
	/* Takes up to MEDIA_QUERY_IDS_MAX IDs. Returns an enum media_state byte for each. */
	MEDIA_QUERY_STATES = 'k',
	/* Takes an ID. Returns the ID and row of up to MEDIA_IDS_MAX objects that follow it. */
	MEDIA_QUERY_LIST = 'l',
	/* Takes up to MEDIA_QUERY_IDS_MAX IDs. Returns an enum media_location byte for each. */
	MEDIA_QUERY_LOCATIONS = 'w',
	/* Takes an enum origin_action (u8) and a queue position (u64). Returns the queue's last
	 * position (u64), then up to MEDIA_IDS_MAX later entries. */
	MEDIA_QUERY_ORIGIN_QUEUE = 't',
	/* Takes an ID. Returns a page of the stuck objects that follow it. Each has: ID (16 bytes),
	 * time (u64), attempts (u32), reason length (varint), reason (that many bytes). */
	MEDIA_QUERY_STUCK = 's',
	/* Returns: queued uploads (u64), queued deletions (u64), stuck objects (u64), time at which
	 * the oldest upload was queued (u64, 0 if there is none). */
	MEDIA_QUERY_ORIGIN_STATUS = 'o',
};

/* The kinds of entry in a shard's queue of work for the CDN origin. */
enum origin_action {
	ORIGIN_UPLOAD = 1,
	ORIGIN_DELETE = 2,
};
struct origin_counts {
	uint64_t last;		     /* the last position that was assigned */
	uint64_t uploads, deletions; /* queued entries */
	uint64_t stuck;		     /* uploads that were abandoned after too many failures */
};
/* Field offsets of an entry in the response to MEDIA_QUERY_ORIGIN_QUEUE. */
enum origin_entry {
	ORIGIN_ENTRY_POSITION = 0, /* u64 */
	ORIGIN_ENTRY_QUEUED = 8,   /* u64, ms */
	ORIGIN_ENTRY_ID = 16,	   /* MEDIA_ID bytes */
	ORIGIN_ENTRY_ROW = 32,	   /* the object's row */
};

/* Field offsets of an object's row, as stored and as returned by queries. */
enum media_row {
	MR_ACCOUNT = 0,		/* u64 */
	MR_SIZE = 8,		/* u64 */
	MR_CREATED = 16,	/* u64, ms */
	MR_EXPIRES = 24,	/* u64, expiry time in ms; 0 means immediately */
	MR_DIGEST = 32,		/* SHA-256 */
	MR_STATE = 64,		/* u32, enum media_state */
	MR_LOCATION = 68,	/* u32, enum media_location */
	MR_QUEUE_POSITION = 72, /* u64, position in the origin queue, or 0 */
	MEDIA_ROW = 80,
};
#define ORIGIN_ENTRY_SIZE (ORIGIN_ENTRY_ROW + MEDIA_ROW)

/* Whether a final object has been uploaded to the CDN origin. */
enum media_location {
	LOCATION_STORE = 0,  /* only in the main store */
	LOCATION_ORIGIN = 1, /* uploaded; for a deleted object, the origin may have a copy */
	LOCATION_STUCK = 2,  /* the upload failed too often, and waits for an operator */
};

#endif
