/* Commands, queries and results, as far as the consensus layer interprets them.
 *
 * A command or a query is a byte string whose first byte is its type. The consensus layer
 * reserves a few "system" types for cluster metadata and log retention. It passes all other
 * types unchanged to the application's state machine (consensus/fsm/fsm.h).
 *
 * The same bytes are sent to peers and stored in Raft entries. Integers are little-endian or
 * varints. Decoded structures point into the decoder's input. */
#ifndef QUIPU_CONSENSUS_FSM_CMD_H
#define QUIPU_CONSENSUS_FSM_CMD_H

#include "base/buf.h"
#include "base/cluster/limits.h"
#include "base/codec/schema.h"
#include "base/cursor.h"
#include "base/err.h"
#include "consensus/fsm/node_row.h"
#include "log/record.h"

#include <stdint.h>

#define RESTRICTION_SUBJECT_MAX 95 /* characters */
#define CMD_MAX (100u << 10)	   /* bytes in an encoded command */
#define RESULT_DATA_MAX (1u << 20) /* bytes of data in a result */
#define TTL_MAX_S (30u * 86400)	   /* longest lifetime of a record, and the default */
#define RETAIN_TTL_MIN_MS 1000u
#define RETAIN_KEEP_MAX_S (3660u * 86400) /* limit of RETAIN_MINIMUM and RETAIN_CONSUMER_HOLD */
#define HELD_KEYS_MAX 7000		  /* their list must fit into a row */
#define FEATURE_MIN 1u			  /* lowest feature level that this program supports */
#define FEATURE_MAX 1u			  /* highest one; see consensus/cluster/feature.h */
#define FEATURE_LEVEL_MAX 65535u	  /* limit of its encoding */
#define U53_MAX ((1ull << 53) - 1)	  /* largest integer that JSON carries exactly */
/* Growth rate and limit of the Lamport ceiling, the highest Lamport timestamp that a client may
 * claim to have seen (consensus/cluster/time_sync.h). The limit keeps the last 2^50 timestamps
 * out of reach, so that a client cannot exhaust a shard's clock. */
#define LAMPORT_PER_MS 2048
#define LAMPORT_CEILING_MAX (7ull << 50)

/* Statuses of system commands and queries. The application may use these and add its own. */
enum fsm_status {
	FSM_OK = 0,
	FSM_OBSOLETE = 3, /* the retention policy changed after the command was proposed */
	FSM_EXISTS = 7,
	FSM_BAD_REQUEST = 10,
	FSM_NOT_FOUND = 11,
	FSM_HELD = 15,	  /* the application still needs the records */
	FSM_CHANGED = 16, /* a compare-and-set found another version */
	FSM_WRONG_STATE = 17,
	FSM_MOVED = 62,	     /* the shard does not serve the key; the caller receives ERR_MOVED */
	FSM_UNREADABLE = 68, /* a query has failed for the cause in an unreadable_result */
};

/* The result of a command or query, whose type defines the encoding of `data`. */
struct fsm_result {
	int status; /* 0 means success */
	const uint8_t *data;
	size_t len; /* at most RESULT_DATA_MAX */
};

#define TABLE "consensus/fsm/cmd.tbl"
#include "base/codec/schema_declare.inc"

/* Appends the encoding of `r` to `out`. */
void fsm_result_encode(struct buf *out, const struct fsm_result *r);
/* Decodes a result. Returns 0 or ERR_FORMAT. */
int fsm_result_decode(struct fsm_result *r, const uint8_t *p, size_t n, struct err *e);

/* Only the metadata shard (shard 0) accepts the first five. */
enum system_cmd_type {
	SYSTEM_CMD_META_INIT = 6,     /* creates the slot table and the node table */
	SYSTEM_CMD_FEATURE = 7,	      /* raises the feature level */
	SYSTEM_CMD_NODE_SET = 16,     /* changes a node's row */
	SYSTEM_CMD_REVOKE = 17,	      /* revokes or reinstates a certificate */
	SYSTEM_CMD_REPLICA_MOVE = 18, /* stores or deletes a request to move a replica */
	SYSTEM_CMD_RETAIN = 20,	      /* see enum retain_op */
	SYSTEM_CMD_MOVE = 21,	      /* a step of a slot move (consensus/reshard/) */
	SYSTEM_CMD_SHARD_ADD = 24,    /* adds an empty shard; for the metadata shard only */
	SYSTEM_CMD_POLICY = 25,	      /* updates a shard's copy of the retention policy */
};

/* Only the metadata shard accepts those that concern the policy (consensus/fsm/policy.h). The
 * leader's segment scan proposes the others (consensus/retention/retention.h). */
enum retain_op {
	RETAIN_TRIM = 1,	   /* deletes the records before `end` */
	RETAIN_DEAD = 2,	   /* stores one block of a segment's bitmap of dead records */
	RETAIN_COMPACT = 3,	   /* requests compaction of a segment with that bitmap */
	RETAIN_ROLL = 4,	   /* seals the open segment */
	RETAIN_SUMMARIES = 5,	   /* saves summaries of records that are about to be trimmed */
	RETAIN_TTL = 6,		   /* sets the policy's ttl_ms */
	RETAIN_MINIMUM = 16,	   /* sets its minimum_ms */
	RETAIN_CONSUMER_HOLD = 17, /* sets its consumer_hold_ms */
	RETAIN_EXPIRE = 18,	   /* hides the records before `end` from inboxes, but keeps them */
	RETAIN_DISTRIBUTED = 19,   /* records that every shard has a version of the policy */
	RETAIN_ERASURE = 20,	   /* defers or commits an erasure (consensus/fsm/erasure.h) */
	RETAIN_COLD = 21,   /* allows the segments before `end` to be uploaded (consensus/tier/) */
	RETAIN_UPLOAD = 22, /* assigns a number to the upload of an object */
	RETAIN_UPLOADED = 23, /* adds the verified object to the state */
};

#define RETAIN_BITS_MAX 8192u		 /* bytes in a bitmap block: 65,536 records */
#define RETAIN_SUMMARIES_MAX (48u << 10) /* bytes of summaries in one command */

struct cmd_retain {
	unsigned op;	      /* enum retain_op */
	uint64_t base, end;   /* the segment holds offsets [base, end) */
	uint64_t epoch;	      /* epoch of the retention policy that the scan used */
	uint64_t newest_ms;   /* RETAIN_TRIM: the latest Unix time of the segment's records */
	uint32_t gen, block;  /* the segment's next generation; index of the bitmap block */
	const uint8_t *bytes; /* the bitmap block, the summaries or a struct tier_object */
	uint32_t bytes_len;
	uint64_t ttl_ms;	/* the new value of a policy */
	uint64_t version;	/* DISTRIBUTED: of the policy; `epoch` is then the cluster epoch */
	uint64_t key, held_key; /* ERASURE: see struct erasure, whose `offset` is `end` */
	const uint8_t *raw;	/* set by the decoder: the command without its type byte */
	uint32_t raw_len;
};

/* A new shard and its initial voters. The disk ID keeps a node whose disk has been replaced from
 * creating the same replica again, without its votes and entries. */
struct cmd_shard {
	uint32_t shard;
	unsigned n_voters;
	struct {
		uint16_t node;
		uint8_t disk_id[16];
	} voters[SHARD_VOTERS_MAX];
};

struct system_cmd {
	enum system_cmd_type type;
	uint32_t shards;    /* META_INIT: the number of shards */
	uint32_t level;	    /* FEATURE, META_INIT: the feature level */
	struct bytes nodes; /* META_INIT: a LIST of bootstrap_node */
	struct cmd_retain retain;
	struct cmd_node node;
	struct cmd_revoke revoke;
	struct replica_move replica_move;
	const uint8_t *bytes; /* MOVE: the whole command, including its type byte */
	uint32_t bytes_len;
	struct cmd_shard added;
	struct retention_policy policy;
};

/* Returns true if the encoded command belongs to the consensus layer. It may be malformed. */
bool cmd_is_system(const uint8_t *p, size_t n);
/* Appends the encoding of `c` to `out`. */
void system_cmd_encode(struct buf *out, const struct system_cmd *c);
/* Decodes and validates a system command. Returns 0 or ERR_FORMAT. */
int system_cmd_decode(struct system_cmd *c, const uint8_t *p, size_t n, struct err *e);

/* A system query is its type byte. cmd.tbl declares the results. */
enum system_query_type {
	SYSTEM_QUERY_NODES = 3,	     /* the metadata shard's node table */
	SYSTEM_QUERY_READ_INDEX = 4, /* how far a shard has applied its log */
	SYSTEM_QUERY_MOVES = 21,     /* the metadata shard's latest slot moves */
	/* Is followed by a shard u32, a node ID u16 and a disk ID. Returns the first SHARD_ADD
	 * command from that shard on that has this voter, or FSM_NOT_FOUND. */
	SYSTEM_QUERY_ADDED_SHARD = 24,
	SYSTEM_QUERY_POLICY = 25, /* the version of a shard's retention policy */
};
#define SHARD_QUERY_SIZE 23 /* of SYSTEM_QUERY_ADDED_SHARD */

/* Appends a record in the format used for subscribers and in results. The nonce is omitted,
 * because it only salts the Merkle leaf. */
void record_put_wire(struct buf *out, const struct record *r);
/* Reads a record that record_put_wire() wrote. Returns 0 or ERR_FORMAT. */
int record_get_wire(struct record *r, struct cursor *c);

#endif
