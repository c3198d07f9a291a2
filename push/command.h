/* Commands and queries of the push service (CMD_PUSH and QUERY_PUSH).
 *
 * A command starts with its enum push_op as one byte. Integers are varints unless noted, and
 * "lv" is a length-prefixed string.
 *
 *   REGISTER  device epoch, endpoint lv
 *             Sets the endpoint of cmd.account and cmd.device; an empty one removes it.
 *             result.n is the end of the inbox. Only later records cause notifications.
 *   PROGRESS  offset, then any number of reports
 *             Commits the consumer's progress. A report is account u64, device,
 *             outcome u8 and sequence number, followed by:
 *               SENT       unread
 *               RETRY      attempts, since_ms, newest, unread
 *               ABANDONED  attempts, since_ms, reason lv
 *               GONE       registered_ms
 *   REQUEUE   Retries the dead letters of cmd.account, or of PUSH_ALL_ACCOUNTS. */
#ifndef QUIPU_PUSH_COMMAND_H
#define QUIPU_PUSH_COMMAND_H

#include "services/command.h"
#include "log/record.h"

#define SLEEPER_PLACE_MAX 2560u
#define SLEEPER_WHY_MAX 160u
#define SLEEPER_DEAD_MAX 1000u	       /* per shard; the oldest are overwritten */
#define SLEEPER_ALL 1u		       /* never the ID of a real account */
#define SLEEPER_TOLD_BYTES (48u << 10) /* a PROGRESS command is closed at this size */

enum sleeper_op { SLEEPER_PLACE = 1, SLEEPER_TOLD = 2, SLEEPER_RETRY = 3 };

enum sleeper_outcome {
	SLEEPER_WOKEN = 1, /* notified of all records up to `seq` */
	SLEEPER_LATE = 2,  /* failed temporarily */
	SLEEPER_DEAD = 3,  /* failed permanently; creates a dead letter */
	SLEEPER_GONE = 4,  /* the provider no longer knows the endpoint */
	SLEEPER_CAME = 5,  /* a pending retry is no longer needed */
};

/* The outcome of a notification for one device. */
struct sleeper_told {
	uint64_t account, n;
	uint64_t newest; /* RETRY: sequence number of the newest pending record */
	uint32_t device;
	enum sleeper_outcome outcome;
	uint32_t unread; /* SENT: the badge; RETRY: messages not yet announced */
	uint32_t tries;
	uint64_t since_ms;	/* Unix time of the first failure */
	uint64_t registered_ms; /* GONE: an endpoint registered after this time is kept */
	const char *why;	/* not NUL-terminated */
	uint32_t why_len;	/* at most PUSH_REASON_MAX */
};

/* Build a REGISTER or REQUEUE command. They overwrite `out`, into which the command points. */
void sleeper_place_cmd(struct cmd *c, uint64_t account, uint32_t device, uint32_t epoch,
		       const void *endpoint, uint32_t len, struct buf *out);
void sleeper_retry_cmd(struct cmd *c, uint64_t account, struct buf *out);

/* Build a PROGRESS command in `out`: begin it, add each report, and end it. */
void sleeper_told_begin(uint64_t offset, struct buf *out);
void sleeper_told_put(struct buf *out, const struct sleeper_told *report);
void sleeper_told_end(struct cmd *c, const struct buf *out);

/* A decoded command. Its reports have been validated, so decoding them cannot fail. */
struct sleeper_cmd {
	enum sleeper_op op;
	uint32_t epoch;
	uint64_t mark;
	const uint8_t *bytes; /* the endpoint or the reports */
	uint32_t len;
};
struct cursor;
/* Decode a command or the next report, without copying. Both return false for malformed input. */
bool sleeper_cmd_get(struct sleeper_cmd *s, const struct cmd *c);
bool sleeper_told_get(struct sleeper_told *report, struct cursor *c);

/* ---- Priorities -------------------------------------------------------------------------- */

enum sleeper_call {
	SLEEPER_SLEEPS, /* receipts, keys, account state, own copies, most events */
	SLEEPER_QUIET,	/* reactions, edits, message requests, prekey warnings */
	SLEEPER_LOUD,	/* messages, and updates that the sender marked urgent */
	SLEEPER_RINGS,	/* incoming calls, which skip the grace period */
};
enum sleeper_call sleeper_call(const struct record *r);

/* ---- Queries ----------------------------------------------------------------------------- */

/* The first byte of a QUERY_PUSH key. Responses are little endian. */
enum sleeper_ask {
	/* Returns the device's registered_ms, notified_ms and notified_seq (u64 each) and its
	 * endpoint, or ST_NOT_FOUND. */
	SLEEPER_ASK_PLACE = 'p',
	/* Returns the shard's committed offset, end offset, retry count and dead letter count
	 * (u64 each). */
	SLEEPER_ASK_STATUS = 's',
	/* Takes a starting slot (big-endian u32). Returns the next slot (u32, 0 at the end),
	 * then for each dead letter: account, sequence number, first failure and abandonment
	 * time (u64 each), device and attempts (u32 each), reason lv. */
	SLEEPER_ASK_DEAD = 'd',
};
#define SLEEPER_PLACE_HEAD 24
#define SLEEPER_STATUS 32

#endif
