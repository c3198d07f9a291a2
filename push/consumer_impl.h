/* State shared by push/consumer.c, which reads the log and commits progress, and
 * push/delivery.c, which sends notifications. Times are monotonic unless they are marked as
 * Unix time. */
#ifndef QUIPU_PUSH_CONSUMER_IMPL_H
#define QUIPU_PUSH_CONSUMER_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "base/minmax.h"
#include "consensus/client/consumer.h"
#include "push/consumer.h"
#include "push/state/command.h"
#include "push/state/moved_records.h"

struct push_consumer {
	struct consumer consumer;
	struct push_sender *sender;
	struct push_consumer_config cfg;
	unsigned in_flight;
	uint64_t resume_ms;	   /* the sender's queue was full: wait until this time */
	uint64_t log_abandoned_ms; /* earliest time to log push_abandoned again */
	struct buf scratch;
};

/* A span is a range of up to SPAN_RECORDS offsets, with a count of the targets that still
 * depend on it. The committed offset never passes the oldest span, so a new leader rereads its
 * records. */
#define SPAN_RECORDS 1024
struct span {
	struct list link; /* in the task's `spans`, ordered by offset */
	uint64_t first_offset;
	unsigned refs;
};

enum push_target_state {
	TARGET_WAITING,	   /* scheduled or due */
	TARGET_SENDING,	   /* a notification is in flight */
	TARGET_COMMITTING, /* its outcome is being committed */
};

struct push_attempt;

/* A device that may need a notification. */
struct push_target {
	struct wheel_timer timer; /* scheduled, or in the task's `finished` or `committing` list */
	struct push_target *next; /* next device of the same account */
	struct push_task *owner;
	uint64_t account;
	uint32_t device;
	enum push_target_state state;
	uint64_t record_due_ms;	      /* earliest due time of its unsent records */
	uint64_t low_priority_due_ms; /* the same for low-priority records, or UINT64_MAX */
	uint64_t ack_deadline_ms;     /* notify at this time even if the device is connected */
	uint64_t expires_ms;	      /* Unix time at which its last record expires */
	uint64_t newest;	      /* inbox sequence number of its newest record */
	uint64_t newest_urgent;	      /* the same for its newest high-priority record or call */
	uint64_t newest_call;	      /* the same for its newest call */
	uint64_t newest_moved;	      /* the same for its newest moved record */
	uint64_t cursor; /* the device's acknowledged sequence number at the last check */
	uint32_t unread; /* messages since the last notification */
	uint32_t badge;	 /* badge count of the current attempt */
	/* The current attempt. */
	uint64_t seq;	   /* the sequence number that the notification covers */
	uint64_t since_ms; /* Unix time of the first failure */
	uint32_t attempts;
	bool has_retry_row;	       /* a retry row is committed for the device */
	uint64_t row_newest;	       /* newest sequence number covered by that row */
	uint64_t span_last_seq;	       /* last sequence number held by `span`, or UINT64_MAX */
	struct span *span, *next_span; /* `next_span` holds the records after span_last_seq */
	struct push_attempt *attempt;
	struct push_report report;  /* the outcome to commit */
	struct trace_context trace; /* of the newest sampled record that is not yet notified */
	char *reason;		    /* owns the text of report.reason */
};

/* The push work of one shard. */
struct push_task {
	struct consumer_task task;
	struct push_consumer *push;
	struct map targets; /* account -> chain of struct push_target */
	unsigned n_targets;
	struct list spans;
	struct list finished;	      /* targets whose outcome awaits the next commit */
	struct list committing;	      /* targets in the commit that is in flight */
	uint64_t committed, proposed; /* offsets of the last applied and the last proposed commit */
	uint64_t next_commit_ms;      /* earliest time to commit an offset without outcomes */
	/* Pending records of accounts that have moved here (moved_records.h). */
	struct list moved_batches; /* loaded, and not yet reported as handled */
	unsigned n_moved_batches;
	bool loading_moved; /* there may be more rows after last_moved */
	struct push_record last_moved;
};

/* Cancels the target's attempt, releases its spans and frees it. */
void push_target_free(struct push_target *target);

/* Drops the reference in *p, if there is one, and sets *p to NULL. */
void push_span_release(struct span **p);

/* Frees the target's attempt, if there is one, and optionally cancels its notification. */
void push_target_end_attempt(struct push_task *pt, struct push_target *target, bool cancel);

/* Processes due targets while the sender has capacity. Implements consumer_ops.dispatch. */
bool push_dispatch_targets(struct consumer *consumer);

/* Schedules the target for due_ms. */
void push_target_schedule(struct push_target *target, uint64_t due_ms);

/* Queues the target's outcome for the next commit. */
void push_target_report(struct push_target *target, enum push_report_outcome outcome);

/* Releases the span of the records that have been handled, and keeps that of later records. */
void push_target_shift_spans(struct push_target *target);

#endif
