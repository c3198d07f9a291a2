/* The operations of the push service (push.tbl), and the priorities of notifications. */
#ifndef QUIPU_PUSH_STATE_COMMAND_H
#define QUIPU_PUSH_STATE_COMMAND_H

#include "services/operation.h"
#include "log/record.h"

#define PUSH_CMD_ENDPOINT_MAX 2560u
#define PUSH_REASON_MAX 160u
#define PUSH_DEAD_LETTERS_MAX 1000u	/* per shard; the oldest are overwritten */
#define PUSH_PROGRESS_BYTES (48u << 10) /* a push_progress command is closed at this size */

enum push_report_outcome {
	PUSH_REPORT_SENT = 1,	   /* notified of all records up to `seq` */
	PUSH_REPORT_RETRY = 2,	   /* failed temporarily */
	PUSH_REPORT_ABANDONED = 3, /* failed permanently; creates a dead letter */
	PUSH_REPORT_GONE = 4,	   /* the provider no longer knows the endpoint */
	PUSH_REPORT_CANCELLED = 5, /* a pending retry is no longer needed */
	PUSH_REPORT_HANDLED = 6,   /* the moved record `seq` needs no more work */
};

#define TABLE "push/state/push.tbl"
#include "services/operation_declare.inc"

enum push_priority {
	PUSH_PRIORITY_NONE, /* receipts, keys, account state, own copies, most events */
	PUSH_PRIORITY_LOW,  /* reactions, edits, message requests, prekey warnings */
	PUSH_PRIORITY_HIGH, /* messages, and updates that the sender marked urgent */
	PUSH_PRIORITY_CALL, /* incoming calls, which skip the grace period */
};
/* Returns the priority of the notification that a record calls for. */
enum push_priority push_priority_of(const struct record *r);

#endif
