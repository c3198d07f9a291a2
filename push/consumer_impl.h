/* State shared by push/consumer.c, which reads the log and commits progress, and
 * push/delivery.c, which sends notifications. Times are monotonic unless they are marked as
 * Unix time. */
#ifndef QUIPU_PUSH_CONSUMER_IMPL_H
#define QUIPU_PUSH_CONSUMER_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "base/minmax.h"
#include "consensus/consumer.h"
#include "push/command.h"
#include "push/consumer.h"

struct waker {
	struct consumer consumer;
	struct wake_out *out;
	struct wake_config cfg;
	unsigned flying;
	uint64_t full_ms;	   /* the sender's queue was full: wait until this time */
	uint64_t log_abandoned_ms; /* earliest time to log push_abandoned again */
	struct buf scratch;
};

/* A span is a range of up to SPAN_RECORDS offsets, with a count of the targets that still
 * depend on it. The committed offset never passes the oldest span, so a new leader rereads its
 * records. */
#define SPAN_RECORDS 1024
struct span {
	struct list link; /* in the task's `spans`, ordered by offset */
	uint64_t from;
	unsigned held;
};

enum sleep {
	SLEEP_WAITS, /* scheduled or due */
	SLEEP_FLIES, /* a notification is in flight */
	SLEEP_TOLD,  /* its outcome is being committed */
};

struct flight;

/* A device that may need a notification. */
struct sleeper {
	struct wheel_timer timer; /* scheduled, or in the task's `finished` or `committing` list */
	struct sleeper *next;	  /* next device of the same account */
	struct wakes *of;
	uint64_t account;
	uint32_t device;
	enum sleep state;
	uint64_t want_ms;      /* earliest due time of its unsent records */
	uint64_t quiet_ms;     /* the same for low-priority records, or UINT64_MAX */
	uint64_t deaf_ms;      /* notify at this time even if the device is connected */
	uint64_t until_ms;     /* Unix time at which its last record expires */
	uint64_t newest;       /* inbox sequence number of its newest record */
	uint64_t loud, rings;  /* of its newest urgent record, and its newest call */
	uint64_t cursor;       /* the device's acknowledgement at the last check */
	uint32_t unread, sent; /* messages since the last push; badge of this attempt */
	/* The current attempt. */
	uint64_t n;	   /* the sequence number that the notification covers */
	uint64_t since_ms; /* Unix time of the first failure */
	uint32_t tries;
	bool late;		   /* a retry row is committed for the device */
	uint64_t row_newest;	   /* newest sequence number covered by that row */
	uint64_t edge;		   /* last sequence number held by `span`, or UINT64_MAX */
	struct span *span, *later; /* `next_span` holds the records after span_last_seq */
	struct flight *flight;
	struct sleeper_told told;
	char *why;
};

/* The push work of one shard. */
struct wakes {
	struct consumer_task task;
	struct waker *waker;
	struct map sleepers; /* account -> chain of struct push_target */
	unsigned n;
	struct list spans;
	struct list told, asked; /* targets whose outcome awaits a commit; is being committed */
	uint64_t marked, mark;	 /* offsets of the last applied and the last proposed commit */
	uint64_t mark_ms;	 /* earliest time to commit an offset without outcomes */
};

/* Cancels the target's attempt, releases its spans and frees it. */
void sleeper_free(struct sleeper *target);

/* Drops the reference in *p, if there is one, and sets *p to NULL. */
void span_release(struct span **p);

/* Frees the target's attempt, if there is one, and optionally cancels its notification. */
void flight_end(struct wakes *pt, struct sleeper *target, bool cancel);

/* Processes due targets while the sender has capacity. Implements consumer_ops.dispatch. */
bool wakes_go(struct consumer *consumer);

/* Schedules the target for due_ms. */
void sleeper_wait(struct sleeper *target, uint64_t due_ms);

/* Queues the target's outcome for the next commit. */
void sleeper_tell(struct sleeper *target, enum sleeper_outcome outcome);

/* Releases the span of the records that have been handled, and keeps that of later records. */
void holds_move(struct sleeper *target);

#endif
