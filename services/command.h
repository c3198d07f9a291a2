/* The statuses of the services, and the encoding of a send and its result. A send is encoded by
 * hand for speed. All other requests are operations (operation.h) or system commands.
 *
 * The *_encode functions append to `out`. cmd_decode() checks all ranges and returns 0
 * or ERR_FORMAT; its output points into its input. */
#ifndef QUIPU_SERVICES_COMMAND_H
#define QUIPU_SERVICES_COMMAND_H

#include "consensus/fsm/cmd.h"

#include <stdint.h>

#define BODY_MAX (60u << 10)	   /* bytes of a message body */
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
	/* Clients never receive these. */
	ST_UNREADABLE = FSM_UNREADABLE,
	ST_MOVED = FSM_MOVED,
	ST_ELSEWHERE = 63, /* a retried send, whose acknowledgement is in another shard */
};

/* These return the RFC 9457 problem type, title and HTTP status code of an enum status. The
 * strings are static. An unknown status maps to an internal error. */
const char *status_problem(int st);
const char *status_title(int st);
int status_http(int st);

enum cmd_type {
	CMD_SEND = 4,
	CMD_SYSTEM = 256,   /* any enum system_cmd_type; see system_command() */
	CMD_OPERATION = 31, /* see operation_cmd() */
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
	uint32_t device_epoch; /* of the sending device, whose number a restore can assign again */
};

/* A decoded command. `type` determines which of the other fields are used. */
struct cmd {
	enum cmd_type type;
	uint64_t account; /* CMD_OPERATION: the target's key, or 0 */
	struct cmd_send send;
	const struct operation *op; /* CMD_OPERATION; not set by cmd_decode() */
	const uint8_t *bytes;	    /* the whole command, if it is carried in encoded form */
	uint32_t bytes_len;
};

/* Encodes `c` into the empty buffer `out`, into which the returned command points. */
struct cmd system_command(const struct system_cmd *c, struct buf *out);
void cmd_encode(struct buf *out, const struct cmd *c);
/* Rejects system commands, which system_cmd_decode() reads. */
int cmd_decode(struct cmd *c, const uint8_t *p, size_t n, struct err *e);

/* The result of a send. Fields that do not belong to its status are zero. */
struct send_result {
	int status; /* enum status, or a negative enum err_code if the shard did not respond */

	/* ST_OK: */
	bool dup;	     /* the send was a retry and had no further effect */
	uint32_t shard;	     /* that stores the record */
	uint64_t lamport;    /* Lamport timestamp of the message; the same for both parts */
	uint64_t stamp;	     /* Lamport timestamp of this record */
	uint64_t offset;     /* the record's position in the shard's log */
	uint64_t time_ms;    /* Unix time at which it was appended */
	uint64_t n;	     /* its inbox sequence number */
	uint64_t copy_bytes; /* estimated size of the copies for a group's members */

	uint64_t retry_ms;    /* ST_RATE, ST_CLOCK: the time to wait; 0 if waiting does not help */
	uint32_t limit;	      /* ST_RATE: enum send_limit */
	uint32_t group_epoch; /* ST_GROUP_EPOCH: the current one */
	uint32_t ack_shard;   /* ST_ELSEWHERE */
};

/* Appends the data of a result. For ST_DEVICE_MISMATCH and ST_DEVICE_STALE, the data is a struct
 * keys_mismatch instead, which these two functions ignore. */
void send_result_encode(struct buf *out, const struct send_result *r);
/* Decodes the outcome of a send: an error, or else `result`. Malformed data gives the status
 * ERR_UNKNOWN_OUTCOME. */
struct send_result send_result_decode(int err, const struct fsm_result *result);

#define QUERY_LIMIT_MAX 500	     /* records in a page */
#define QUERY_BYTES_MAX (200u << 10) /* bytes of their payloads */

#endif
