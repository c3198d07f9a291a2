/* Insides of waking: consumer.c reads the log and writes into it, delivery.c deals with
 * carriers, timers.c knows who is due when, and up to where all is settled. */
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

/* Records in a row, from one that somebody may have to be woken for: the mark stands
 * before the first that is held. */
#define SPAN_RECORDS 1024
struct span {
	struct list link; /* wakes->spans, by place */
	uint64_t from;
	unsigned held;
};

/* ---- a device -------------------------------------------------------------------------- */

enum sleep {
	SLEEP_WAITS, /* in the wheel, or due */
	SLEEP_FLIES, /* with a carrier */
	SLEEP_TOLD,  /* what came of it is on its way into the log */
};

struct flight;
struct sleeper {
	struct wheel_timer timer; /* wheel, due, wakes->told or wakes->asked */
	struct sleeper *next;	  /* of the same account */
	struct wakes *of;
	uint64_t account;
	uint32_t device;
	enum sleep state;
	uint64_t want_ms;      /* when its records want it woken */
	uint64_t quiet_ms;     /* when the quiet ones do; UINT64_MAX: there are none */
	uint64_t deaf_ms;      /* connected or not, it is woken then */
	uint64_t until_ms;     /* wall: no record lives longer */
	uint64_t newest;       /* numbers: of its newest record, of the newest loud one, */
	uint64_t loud, rings;  /* and call */
	uint64_t cursor;       /* acknowledged, at the last look */
	uint32_t unread, sent; /* messages since it was woken; of them, told now */
	/* Of what is under way, or late */
	uint64_t n;	   /* it is woken for this number */
	uint64_t since_ms; /* wall: of the first try */
	uint32_t tries;
	bool late;		   /* the log has a row of it, */
	uint64_t row_newest;	   /* up to this number */
	uint64_t edge;		   /* `span` holds what is not above this number, */
	struct span *span, *later; /* `later` the rest */
	struct flight *flight;
	struct sleeper_told told;
	char *why;
};

/* Of a shard that this node leads. */
struct wakes {
	struct consumer_task task;
	struct waker *waker;
	struct map sleepers; /* account -> struct sleeper list */
	unsigned n;
	struct list spans;
	struct list told, asked; /* outcomes that wait; that were proposed */
	uint64_t marked, mark;	 /* as the log says; as it was asked to */
	uint64_t mark_ms;	 /* earliest time to commit an offset without outcomes */
};

/* consumer.c */
void sleeper_free(struct sleeper *s);
void span_release(struct span **p);

/* delivery.c */
void flight_end(struct wakes *k, struct sleeper *s, bool cancel);
bool wakes_go(struct consumer *consumer);
void sleeper_wait(struct sleeper *s, uint64_t due_ms);
/* What came of it goes into the log. */
void sleeper_tell(struct sleeper *s, enum sleeper_outcome o);
void holds_move(struct sleeper *s);

#endif
