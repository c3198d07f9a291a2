/* Commands and queries of the push service (CMD_PUSH and QUERY_PUSH).
 *
 * A command is its enum push_op (u8) followed by the fields below. Fixed-size integers are
 * little-endian, and a varint is an unsigned LEB128 integer. Two types are composite:
 *
 *   string    length in bytes (varint), followed by that many bytes
 *   report    account (u64), device (varint), outcome (u8), seq (varint), and then the fields of
 *             that outcome. struct push_report describes them.
 *               SENT       unread (varint)
 *               RETRY      attempts (varint), since_ms (varint), newest (varint), unread (varint)
 *               ABANDONED  attempts (varint), since_ms (varint), reason (string)
 *               GONE       registered_ms (varint)
 *               CANCELLED  no further fields
 *               HANDLED    no further fields; the device is 0
 *
 * The commands are:
 *
 *   REGISTER  device epoch (varint), endpoint (string)
 *             Sets the endpoint of cmd.account and cmd.device; an empty one removes it.
 *             result.n is the end of the inbox. Only later records cause notifications.
 *   PROGRESS  offset (varint), outcomes (zero or more reports, up to the end of the command)
 *             Commits the consumer's progress.
 *   REQUEUE   no fields
 *             Retries the dead letters (permanently failed notifications) of cmd.account, or of
 *             PUSH_ALL_ACCOUNTS. */
#ifndef QUIPU_PUSH_STATE_COMMAND_H
#define QUIPU_PUSH_STATE_COMMAND_H

#include "services/command.h"
#include "log/record.h"

#define PUSH_CMD_ENDPOINT_MAX 2560u
#define PUSH_REASON_MAX 160u
#define PUSH_DEAD_LETTERS_MAX 1000u	/* per shard; the oldest are overwritten */
#define PUSH_ALL_ACCOUNTS 1u		/* never the ID of a real account */
#define PUSH_PROGRESS_BYTES (48u << 10) /* a PROGRESS command is closed at this size */

enum push_op { PUSH_OP_REGISTER = 1, PUSH_OP_PROGRESS = 2, PUSH_OP_REQUEUE = 3 };

enum push_report_outcome {
	PUSH_REPORT_SENT = 1,	   /* notified of all records up to `seq` */
	PUSH_REPORT_RETRY = 2,	   /* failed temporarily */
	PUSH_REPORT_ABANDONED = 3, /* failed permanently; creates a dead letter */
	PUSH_REPORT_GONE = 4,	   /* the provider no longer knows the endpoint */
	PUSH_REPORT_CANCELLED = 5, /* a pending retry is no longer needed */
	PUSH_REPORT_HANDLED = 6,   /* the moved record `seq` needs no more work */
};

/* The outcome of a notification for one device. */
struct push_report {
	uint64_t account;
	uint64_t seq;	 /* inbox sequence number of the last record that the notification covers */
	uint64_t newest; /* RETRY: sequence number of the newest pending record */
	uint32_t device;
	enum push_report_outcome outcome;
	uint32_t unread; /* SENT: the badge count; RETRY: messages not yet announced */
	uint32_t attempts;
	uint64_t since_ms;	/* Unix time of the first failure */
	uint64_t registered_ms; /* GONE: an endpoint registered after this time is kept */
	const char *reason;	/* not NUL-terminated */
	uint32_t reason_len;	/* at most PUSH_REASON_MAX */
};

/* Build a REGISTER or REQUEUE command. They overwrite `out`, into which the command points. */
void push_register_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *endpoint, uint32_t len, struct buf *out);
void push_requeue_cmd(struct cmd *c, uint64_t account, struct buf *out);

/* Build a PROGRESS command in `out`: begin it, add each report, and end it. */
void push_progress_begin(uint64_t offset, struct buf *out);
void push_progress_add(struct buf *out, const struct push_report *report);
void push_progress_end(struct cmd *c, const struct buf *out);

/* A decoded command. Its reports have been validated, so decoding them cannot fail. */
struct push_cmd {
	enum push_op op;
	uint32_t epoch;	      /* REGISTER: the device epoch; an outdated one is rejected */
	uint64_t offset;      /* PROGRESS: all records before this offset have been handled */
	const uint8_t *bytes; /* the endpoint or the reports */
	uint32_t len;
};
struct cursor;
/* Decode a command or the next report, without copying. Both return false for malformed input. */
bool push_cmd_decode(struct push_cmd *s, const struct cmd *c);
bool push_report_decode(struct push_report *report, struct cursor *c);

/* ---- Priorities -------------------------------------------------------------------------- */

enum push_priority {
	PUSH_PRIORITY_NONE, /* receipts, keys, account state, own copies, most events */
	PUSH_PRIORITY_LOW,  /* reactions, edits, message requests, prekey warnings */
	PUSH_PRIORITY_HIGH, /* messages, and updates that the sender marked urgent */
	PUSH_PRIORITY_CALL, /* incoming calls, which skip the grace period */
};
/* Returns the priority of the notification that a record calls for. */
enum push_priority push_priority_of(const struct record *r);

/* ---- Queries ----------------------------------------------------------------------------- */

/* The first byte of a QUERY_PUSH key. Responses are little endian. */
enum push_query_kind {
	/* Returns the device's registered_ms (u64), notified_ms (u64), notified_seq (u64) and
	 * endpoint (the remaining bytes), or ST_NOT_FOUND. */
	PUSH_QUERY_ENDPOINT = 'p',
	/* Returns the shard's committed offset (u64), end offset (u64), retry count (u64) and dead
	 * letter count (u64). */
	PUSH_QUERY_STATUS = 's',
	/* Takes a starting slot (big-endian u32). Returns the next slot (u32, 0 at the end), then
	 * for each dead letter: account (u64), sequence number (u64), time of the first
	 * failure (u64), time of abandonment (u64), device (u32), attempts (u32), reason
	 * length (varint), reason (that many bytes). */
	PUSH_QUERY_DEAD_LETTERS = 'd',
};
#define PUSH_ENDPOINT_HEADER_LEN 24
#define PUSH_STATUS_LEN 32

#endif
