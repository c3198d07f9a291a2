/* Commands and queries of a shard, and their results: what gateways send to
 * shard leaders and what the state machine (consensus/shard/fsm.c) executes.  Encodings are
 * little endian with varints (docs/reference/message-format.md); the same bytes go over links and
 * into raft entries.  Decoders borrow from their input and refuse anything that
 * is malformed or out of range with ERR_FORMAT. */
#ifndef QUIPU_SERVICES_COMMAND_H
#define QUIPU_SERVICES_COMMAND_H

#include "consensus/cmd.h"

#include <stdbool.h>
#include <stdint.h>

#define BODY_MAX (60u << 10)	    /* bytes of a message body */
#define CMD_BYTES_MAX (96u << 10)   /* bytes of a family's command */
#define DEVICES_MAX 6		    /* per account */
#define MAILBOX_RECORDS_MAX 100000  /* unacknowledged records of an account */
#define SEND_SPAN_MAX 32	    /* highest - lowest unsettled seq, client */
#define DEDUPE_SET_MAX 64	    /* (seq, part) kept per sending device */
#define CLOCK_SKEW_MAX (1ull << 32) /* largest Lamport step below FEATURE_ISOLATION */
#define DISK_FULL_RETRY_MS 2000	    /* what clients are told with ST_DISK_FULL */

enum status {
#define X(name, num, http, problem, title) name = num,
#include "services/status.tbl"
#undef X
};
const char *status_problem(int st); /* "seq-conflict"; "internal" if foreign */
const char *status_title(int st);
int status_http(int st);

enum cmd_type {
	CMD_ACCOUNT_ADD = 1,   /* account */
	CMD_DEVICE_ADD = 2,    /* account -> device number */
	CMD_DEVICE_REMOVE = 3, /* account, device: raises its epoch for good */
	CMD_SEND = 4,
	CMD_CURSOR = 5,			      /* account, device, cursor: highest acked number */
	CMD_META_INIT = SYSTEM_CMD_META_INIT, /* shard 0: slot table and shard count, level */
	CMD_FEATURE =
		SYSTEM_CMD_FEATURE, /* shard 0: level; it never falls (consensus/cluster/feature.h) */
	CMD_NODE_SET = SYSTEM_CMD_NODE_SET, /* shard 0: a row of a node */
	CMD_RETAIN = SYSTEM_CMD_RETAIN,	    /* enum retain_op */
					    /* account (whose shard executes it), device, bytes */
#define X(NAME, number, level) CMD_##NAME = number,
#include "services/service.tbl"
#undef X
};

struct cmd_send {
	uint64_t to; /* part 0: recipient; part 1: the sender */
	uint64_t from;
	uint32_t device;
	uint8_t part; /* 0 recipient's record, 1 sender's own copy */
	uint8_t cls;  /* protocol.md 9; 0 void */
	uint32_t flags, ttl;
	uint64_t seq, after, seen;
	uint8_t mid[16];
	uint64_t origin_offset, origin_lamport; /* part 1 */
	uint32_t origin_shard;
	const uint8_t *headers, *body;
	uint32_t headers_len, body_len;
};

/* Operations of CMD_RETAIN on one account. They extend enum retain_op. */
enum {
	RETAIN_HOLD = 7, /* sets or releases an audit hold */
	RETAIN_ERASE = 8,
};

/* The ack of one send. */
struct retain_receipt {
	uint64_t from, id, offset, lamport, stamp, time_ms, n; /* id: seq << 1 | part */
	uint32_t device;
	uint8_t mid[16];
};
void retain_receipt_put(struct buf *out, const struct retain_receipt *r);
int retain_receipt_get(struct retain_receipt *r, struct cursor *c);

struct cmd {
	enum cmd_type type;
	uint64_t account;
	uint32_t device;
	bool hold; /* RETAIN_HOLD */
	uint64_t cursor;
	uint32_t shards; /* META_INIT */
	uint32_t level;	 /* FEATURE; META_INIT: 0 as before there were any */
	struct cmd_send send;
	struct cmd_retain retain;
	struct cmd_node node;
	const uint8_t *bytes; /* of a family (services/service.tbl) */
	uint32_t bytes_len;   /* <= CMD_BYTES_MAX */
};

/* The command that makes row `m` of one with m->version; both borrow from `m`. */
struct cmd cmd_node_of(enum node_op op, const struct member *m);
/* Returns the feature level that introduced a command type of the services. */
uint32_t feature_of_cmd(unsigned type);
void cmd_encode(struct buf *out, const struct cmd *c);
int cmd_decode(struct cmd *c, const uint8_t *p, size_t n, struct err *e);

/* Result of any command or query; fields beyond `status` by kind. */
struct result {
	int status;				     /* enum status */
	bool dup;				     /* SEND: the first one's ack */
	uint64_t lamport, stamp, offset, time_ms, n; /* SEND */
	uint32_t shard;
	uint32_t device; /* DEVICE_ADD.  SEND with ST_RATE: enum send_limit */
	/* QUERY_ACCOUNT, and what a subscription starts with */
	uint64_t inbox_end, inbox_oldest; /* last number; oldest kept, 1 if all */
	uint64_t cursor;		  /* the device's, as the shard keeps it */
	uint32_t epoch;			  /* device epoch */
	uint32_t devices[DEVICES_MAX];	  /* numbers, ascending, then 0 */
	uint32_t n_devices;
	/* QUERY_PAGE: records follow, encoded by record_put_wire(), n_records.
	 * Families: n_records is 1 and `records` is what they answer. */
	uint32_t n_records;
	bool complete; /* reached the end of the inbox */
	uint64_t next; /* first number after this page.  CMD_GROUP: bytes of the
				* copies that the fan-out will make. KEYS_LIST: groups notified */
	const uint8_t *records;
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
	QUERY_ACCOUNT = 1,
	QUERY_PAGE = 2,
	QUERY_NODES =
		SYSTEM_QUERY_NODES, /* shard 0: n_records of member_put(); n: the table's epoch,
			    stamp: its founders, bits by id */
	/* Of the shard itself, account 0: n: applied index, lamport: its clock,
	 * offset: records. */
	QUERY_MARK = SYSTEM_QUERY_READ_INDEX,
/* `key` says what is asked for */
#define X(NAME, number, level) QUERY_##NAME = number,
#include "services/service.tbl"
#undef X
};
#define QUERY_KEY_MAX 248
struct query {
	enum query_type type;
	uint64_t account;
	uint32_t device;    /* 0: none asked for */
	uint64_t from;	    /* PAGE: first number wanted; with back: before */
	bool back;	    /* newest first */
	uint32_t limit;	    /* <= 500 */
	uint32_t max_bytes; /* payload bytes, <= 200 KiB */
	uint8_t key_len;    /* <= QUERY_KEY_MAX; families only */
	uint8_t key[QUERY_KEY_MAX];
};
#define QUERY_LIMIT_MAX 500
#define QUERY_BYTES_MAX (200u << 10)
void query_encode(struct buf *out, const struct query *q);
/* Decodes a trusted query without checking its limits. Returns false if it is malformed. */
bool query_parse(struct query *q, const uint8_t *p, size_t n);
int query_decode(struct query *q, const uint8_t *p, size_t n, struct err *e);

#endif
