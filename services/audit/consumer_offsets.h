/* The consumer service: the committed offsets of the groups that read the log, and the operator's
 * controls over them and over the built-in consumers (consensus/client/consumer.h).
 *
 * Each shard stores every group's offset in that shard. An offset holds retention back. A group is
 * identified by its auditor and its name together, so an auditor cannot reach another's groups.
 *
 * A group's home shard, which consumer_home_shard() returns, also issues its fencing tokens.
 * A coordinator obtains one with CONSUMER_CLAIM, and an operator with CONSUMER_LOCK. Each token is
 * greater than all earlier ones, and a shard rejects a command with a lower token than it has
 * seen. A deposed coordinator therefore cannot overwrite newer commits or a seek.
 *
 * These operations do not authenticate their caller. */
#ifndef QUIPU_SERVICES_AUDIT_CONSUMER_OFFSETS_H
#define QUIPU_SERVICES_AUDIT_CONSUMER_OFFSETS_H

#include "services/command.h"

#define CONSUMER_AUDITOR_MAX 32	      /* bytes in an auditor's name */
#define CONSUMER_NAME_MAX 200	      /* bytes in a group's name */
#define CONSUMER_METADATA_MAX 4096    /* bytes that a client may store with an offset */
#define CONSUMERS_PER_AUDITOR_MAX 64  /* groups of one auditor in one shard */
#define CONSUMERS_PER_SHARD_MAX 1024  /* groups in one shard */
#define CONSUMER_NO_OFFSET UINT64_MAX /* nothing has been committed */
#define CONSUMER_LEASE_MS 60000	      /* lifetime of a lock, and of a reported member count */
/* A group that is not paused is deleted once it has been unused for this time, or for the bound of
 * the retention hold if that is longer. */
#define CONSUMER_EXPIRY_MS (30 * 86400000ull)

/* Both fields are NUL-terminated. A built-in consumer has an empty `auditor`. */
struct consumer_id {
	char auditor[CONSUMER_AUDITOR_MAX + 1];
	char name[CONSUMER_NAME_MAX + 1];
};

/* Fills in `id` from a NUL-terminated auditor name and the name_len bytes of a group name. Returns
 * false if either is too long or has bytes other than printable ASCII, or if `name` is empty. */
bool consumer_id_set(struct consumer_id *id, const char *auditor, const void *name,
		     size_t name_len);

/* Returns the group's home shard. It is an initial shard, and slot moves do not change it. */
uint32_t consumer_home_shard(const struct consumer_id *id, uint32_t initial_shards);

/* All operations may be retried. Besides the listed statuses they return ST_BAD_REQUEST,
 * ST_CHANGED if `fence` is not 0 and lower than the stored token, and ST_TOO_LARGE if the group is
 * new and a CONSUMERS_*_MAX limit has been reached. */
enum consumer_op {
	/* Stores `offset`, `leader_epoch` and `metadata`, and creates the group if necessary.
	 * ST_AHEAD if the offset is beyond the end of the log. A commit that a later `sequence`
	 * with the same token has overtaken has no effect. A client without a coordinator sets
	 * only `op`, `id` and `offset`.
	 *
	 * For a built-in consumer this is a seek. ST_FORBIDDEN if the consumer cannot move there,
	 * and ST_WRONG_STATE unless it is paused. */
	CONSUMER_COMMIT = 1,
	/* Home shard: creates the group if necessary, and returns a new token in result.n.
	 * ST_WRONG_STATE while the group is locked. */
	CONSUMER_CLAIM = 2,
	/* Home shard: like CONSUMER_CLAIM, but also locks the group for CONSUMER_LEASE_MS. */
	CONSUMER_LOCK = 3,
	/* Home shard: like CONSUMER_LOCK, but ST_NOT_FOUND if the group does not exist. ST_HELD if
	 * it has members, unless the caller is its coordinator and passes its token. */
	CONSUMER_LOCK_EMPTY = 4,
	/* Marks the group as in use, stores `members`, and releases a lock. ST_NOT_FOUND. */
	CONSUMER_RENEW = 5,
	/* Set or clear the paused flag. ST_NOT_FOUND. */
	CONSUMER_PAUSE = 6,
	CONSUMER_RESUME = 7,
	/* Deletes the group from the shard. ST_NOT_FOUND. */
	CONSUMER_DELETE = 8,
	/* Added shards (consumer_inherit.h): create the group with offset 0, unless it exists or a
	 * limit has been reached. The second operation also pauses the consumer. */
	CONSUMER_INHERIT = 9,
	CONSUMER_INHERIT_PAUSED = 10,
	/* Ends the inheritance, after which those two have no effect. `id` is empty. */
	CONSUMER_INHERITED = 11,
};

struct consumer_cmd {
	enum consumer_op op;
	struct consumer_id id;
	uint64_t fence;	       /* a fencing token, or 0 to skip the check */
	uint64_t sequence;     /* orders the commits that have the same token */
	uint64_t offset;       /* of the next record to read; at most U53_MAX */
	uint32_t leader_epoch; /* the Kafka leader epoch plus 1, or 0 if it is unknown */
	uint32_t members;
	struct cursor metadata;
};

/* Fills in `out` as a CMD_CONSUMER. It points into `body`, whose contents are replaced. */
void consumer_cmd_encode(struct cmd *out, struct buf *body, const struct consumer_cmd *cmd);

/* Fills in a QUERY_CONSUMER for one consumer. If id->name is empty, it selects all groups of
 * id->auditor instead; if both are empty, all groups and the built-in consumers.
 *
 * The status is ST_OK even if nothing matches. result.records holds the matches, which
 * consumer_state_next() decodes, and result.offset is the end of the log. result.next is 1
 * while an added shard has not inherited all groups yet. */
void consumer_query(struct query *q, const struct consumer_id *id);

/* The state of a consumer in one shard. Times are Unix milliseconds. */
struct consumer_state {
	struct consumer_id id;
	uint64_t offset;	  /* or CONSUMER_NO_OFFSET */
	uint64_t lag;		  /* records after the offset, or entries in a built-in queue */
	uint64_t commit_ms;	  /* of the latest commit, or 0 */
	uint64_t used_ms;	  /* of the latest command */
	uint64_t fence, sequence; /* the highest that the shard has seen */
	uint64_t renewed_ms;	  /* when `members` was reported */
	uint64_t locked_ms;	  /* when the group was locked, or 0 */
	uint32_t leader_epoch, members;
	bool paused;
	struct cursor metadata; /* only in the response to a query for one consumer */
};

/* Returns 1 with the next state in *state, 0 at the end, or ERR_FORMAT. state->metadata points into
 * the input. */
int consumer_state_next(struct cursor *in, struct consumer_state *state);

/* Returns true if the lease that began at since_ms (renewed_ms or locked_ms) lasts at now_ms. */
bool consumer_lease_valid(uint64_t since_ms, uint64_t now_ms);

struct service_ops;
extern const struct service_ops consumer_service;

#endif
