/* The typed commands, queries and results that gateways exchange with the services of a shard.
 * The consensus layer carries them as opaque bytes.
 *
 * The *_encode functions append to `out`. The *_decode functions check all ranges and return 0
 * or ERR_FORMAT; their output points into their input. */
#ifndef QUIPU_SERVICES_COMMAND_H
#define QUIPU_SERVICES_COMMAND_H

#include "consensus/fsm/cmd.h"

#include <stdbool.h>
#include <stdint.h>

#define BODY_MAX (60u << 10)	   /* bytes of a message body */
#define CMD_BYTES_MAX (96u << 10)  /* limit of cmd.bytes_len */
#define DEVICES_MAX 6		   /* per account */
#define MAILBOX_RECORDS_MAX 100000 /* unacknowledged records of an account */
#define DEDUPE_SET_MAX 64	   /* recent sends remembered per lane of a device */
#define DISK_FULL_RETRY_MS 2000	   /* retry delay for clients after ST_DISK_FULL */

#define CHAT_GROUP_BIT (1ull << 63) /* set in group IDs, clear in account IDs */

static inline bool chat_is_group(uint64_t id)
{
	return id & CHAT_GROUP_BIT;
}

enum status {
#define X(name, num, http, problem, title) name = num,
#include "services/status.tbl"
#undef X
	/* Clients never receive these two. */
	ST_MOVED = FSM_MOVED,
	ST_ELSEWHERE = 63, /* a retried send, whose acknowledgement is in shard result.n */
};

/* These return the RFC 9457 problem type, title and HTTP status code of an enum status. The
 * strings are static. An unknown status maps to an internal error. */
const char *status_problem(int st);
const char *status_title(int st);
int status_http(int st);

enum cmd_type {
	CMD_ACCOUNT_ADD = 1,   /* creates `account` */
	CMD_DEVICE_ADD = 2,    /* adds a device to `account` */
	CMD_DEVICE_REMOVE = 3, /* permanently removes `device` */
	CMD_SEND = 4,
	CMD_CURSOR = 5, /* acknowledges the inbox of `device` up to `cursor` */
	CMD_META_INIT = SYSTEM_CMD_META_INIT,
	CMD_FEATURE = SYSTEM_CMD_FEATURE,
	CMD_NODE_SET = SYSTEM_CMD_NODE_SET,
	CMD_RETAIN = SYSTEM_CMD_RETAIN,
	CMD_MOVE = SYSTEM_CMD_MOVE, /* `bytes` is a command from consensus/fsm/move_queue.h */
	CMD_OPERATION = 31,	    /* see operation_cmd() */
#define X(NAME, number, level) CMD_##NAME = number,
#include "services/service.tbl"
#undef X
};

/* A message to append to one inbox. It can be stored twice: part 0 in the recipient's inbox,
 * and part 1 in the sender's own inbox, for the sender's other devices. */
struct cmd_send {
	uint64_t to;	 /* the inbox: the recipient's, or the sender's for part 1 */
	uint64_t from;	 /* the sending account */
	uint32_t device; /* the sending device */
	uint8_t part;	 /* 0 or 1 */
	uint8_t cls;	 /* CLASS_* */
	uint32_t flags;	 /* message flags, copied to record.msg_flags */
	uint32_t ttl;	 /* seconds; 0 selects the shard's TTL */
	uint64_t seq;	 /* the device's sequence number, for deduplication */
	uint64_t after;	 /* seq of the send that must precede this one, or 0 */
	uint64_t seen;	 /* the sender's Lamport clock */
	uint8_t mid[16]; /* message ID, chosen by the client */
	uint64_t origin_offset, origin_lamport; /* for part 1: the record that part 0 produced */
	uint32_t origin_shard;			/* and that record's shard */
	uint32_t group_epoch;			/* if `to` is a group: its current epoch */
	const uint8_t *headers, *body;		/* per-device encrypted keys; the ciphertext */
	uint32_t headers_len, body_len;
};

/* Operations of CMD_RETAIN on one account. They extend enum retain_op. */
enum {
	RETAIN_HOLD = 7, /* sets or releases an audit hold */
	RETAIN_ERASE = 8,
};

/* The acknowledgement of a send, saved so that a retry succeeds after its record is trimmed. */
struct dedupe_result {
	uint64_t from;				     /* the sending account */
	uint64_t id;				     /* cmd_send.seq << 1 | cmd_send.part */
	uint64_t offset, lamport, stamp, time_ms, n; /* as in struct result */
	uint32_t device;			     /* the sending device */
	uint8_t mid[16];			     /* message ID */
};

/* These two write and read one dedupe result. Reading returns 0 or ERR_FORMAT. */
void dedupe_result_put(struct buf *out, const struct dedupe_result *r);
int dedupe_result_get(struct dedupe_result *r, struct cursor *c);

/* A decoded command. `type` determines which of the other fields are used. */
struct cmd {
	enum cmd_type type;
	uint64_t account;
	uint32_t device;
	bool hold;	 /* RETAIN_HOLD: true sets the hold, false releases it */
	uint64_t cursor; /* CMD_CURSOR: the inbox sequence number to acknowledge */
	uint32_t shards; /* META_INIT */
	uint32_t level;	 /* FEATURE and META_INIT */
	struct cmd_send send;
	struct cmd_retain retain;
	struct cmd_node node;
	const struct operation *op; /* CMD_OPERATION; not set by cmd_decode() */
	const uint8_t *bytes;	    /* the encoded operation of a type in service.tbl */
	uint32_t bytes_len;	    /* <= CMD_BYTES_MAX */
};

/* Returns a CMD_NODE_SET command; see system_cmd_set_node(). */
struct cmd cmd_set_node(enum node_op op, const struct node_row *m);
void cmd_encode(struct buf *out, const struct cmd *c);
int cmd_decode(struct cmd *c, const uint8_t *p, size_t n, struct err *e);

/* The result of any command or query. Each service's header lists the fields that it sets. */
struct result {
	int status; /* enum status */
	bool dup;   /* the command was a retry and had no further effect */
	/* The acknowledgement of a send. Other commands reuse these fields, especially `n`. */
	uint64_t lamport; /* Lamport timestamp of the message; the same for both parts */
	uint64_t stamp;	  /* Lamport timestamp of this record */
	uint64_t offset;  /* the record's position in the shard's log */
	uint64_t time_ms; /* Unix time at which it was appended */
	uint64_t n;	  /* its inbox sequence number */
	uint32_t shard;
	uint32_t device; /* the new device, or the enum send_limit of ST_RATE */
	/* Set by QUERY_ACCOUNT and at the start of a subscription: */
	uint64_t inbox_end, inbox_oldest; /* latest and oldest retained sequence numbers */
	uint64_t cursor;		  /* highest sequence number that the device acknowledged */
	uint32_t epoch;			  /* device epoch; changes when its tokens are revoked */
	uint32_t devices[DEVICES_MAX];	  /* ascending, padded with zeros */
	uint32_t n_devices;
	/* For QUERY_PAGE, the number of records in `records` (see record_put_wire()). Other
	 * types set it to 1 if `records` holds a response. */
	uint32_t n_records;
	bool complete; /* reached the end of the inbox */
	/* Where the next page starts. CMD_GROUP instead returns the total size of the members'
	 * copies, and KEYS_LIST the number of groups to notify. */
	uint64_t next;
	const uint8_t *records; /* the result's data: records, or a service's response */
	size_t records_len;
};

/* Fills in the status and the values of `out`, but not its data. If `r` has no records, device
 * numbers that do not fit into the values are appended to `data`. */
void result_pack(struct fsm_result *out, const struct result *r, struct buf *data);
/* Converts a generic result; `r` points into its data. Returns false if it is malformed. */
bool result_unpack(struct result *r, const struct fsm_result *in);
void result_encode(struct buf *out, const struct result *r);
int result_decode(struct result *r, const uint8_t *p, size_t n, struct err *e);

enum query_type {
	QUERY_ACCOUNT = 1, /* returns an account's devices and the bounds of its inbox */
	QUERY_PAGE = 2,	   /* returns a page of inbox records */
	/* Returns the node table, with its epoch in n and the bootstrap nodes in stamp. */
	QUERY_NODES = SYSTEM_QUERY_NODES,
	QUERY_POLICIES = SYSTEM_QUERY_POLICIES, /* `n` is 1 if the shard has all policies */
	/* Returns the shard's applied index in n, its clock in lamport, and its next offset. */
	QUERY_READ_INDEX = SYSTEM_QUERY_READ_INDEX,
	/* Returns n_records slot moves, and the epoch of the slot table in n. */
	QUERY_MOVES = SYSTEM_QUERY_MOVES,
/* The arguments of these types are in query.key. */
#define X(NAME, number, level) QUERY_##NAME = number,
#include "services/service.tbl"
#undef X
};
#define QUERY_KEY_MAX 248
struct query {
	enum query_type type;
	uint64_t account;
	uint32_t device;    /* 0 if the query is not on behalf of a device */
	uint64_t from;	    /* first sequence number; with `back`, the exclusive upper bound */
	bool back;	    /* newest first */
	uint32_t limit;	    /* records; at most QUERY_LIMIT_MAX */
	uint32_t max_bytes; /* payload bytes; at most QUERY_BYTES_MAX */
	uint8_t key_len;    /* 0 unless the type is in service.tbl */
	uint8_t key[QUERY_KEY_MAX];
};
#define QUERY_LIMIT_MAX 500
#define QUERY_BYTES_MAX (200u << 10)
void query_encode(struct buf *out, const struct query *q);
/* Decodes a trusted query without checking its limits. Returns false if it is malformed. */
bool query_parse(struct query *q, const uint8_t *p, size_t n);
int query_decode(struct query *q, const uint8_t *p, size_t n, struct err *e);

#endif
