/* Insides of waking: consumer.c reads the log and writes into it, delivery.c deals with
 * carriers, timers.c knows who is due when, and up to where all is settled. */
#ifndef QUIPU_PUSH_CONSUMER_IMPL_H
#define QUIPU_PUSH_CONSUMER_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "consensus/node_impl.h"
#include "push/command.h"
#include "push/consumer.h"
#include "services/client.h"

/* ---- who is due when (one for the node) ------------------------------------------- */

#define WHEEL_SLOTS 1024
#define WHEEL_MS 20 /* of a slot: the node's timers go by such a grid */

struct waker {
	struct wake_out *out;
	struct wake_config cfg;
	struct list wheel[WHEEL_SLOTS]; /* sleepers; who is due later than it turns once
					   is put back */
	uint64_t slot;			/* absolute: the next to look at */
	uint64_t next_ms;		/* the first with somebody; UINT64_MAX: none */
	struct list due;		/* they leave as carriers take more */
	unsigned flying;
	uint64_t full_ms; /* carriers were full: not before */
};

/* ---- up to where all is settled ------------------------------------------------------ */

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
	struct list link;     /* wheel, due, wakes->told or wakes->asked */
	struct sleeper *next; /* of the same account */
	struct wakes *of;
	uint64_t account;
	uint32_t device;
	enum sleep state;
	uint64_t due_ms;       /* mono, as all that is not said to be wall */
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
	struct list link; /* node->wakes */
	struct node *node;
	struct shard *shard; /* NULL: it leads no more; waits for its call */
	struct map sleepers; /* account -> struct sleeper list */
	unsigned n;
	struct list spans;
	struct list told, asked;  /* outcomes that wait; that were proposed */
	uint64_t next;		  /* first record that was not read */
	uint64_t marked, mark;	  /* as the log says; as it was asked to */
	uint64_t ask_ms, mark_ms; /* no proposal before; no mark alone before */
	unsigned fails;
	struct service_call call;
	bool asking, more; /* more: there may be records behind `next` */
	bool loaded;	   /* it knows who was late under others */
	struct buf out;
};

static inline uint64_t max_u64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}
static inline uint64_t min_u64(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

/* consumer.c */
void sleeper_free(struct sleeper *s);

/* delivery.c */
void flight_end(struct wakes *k, struct sleeper *s, bool cancel);
/* The device has a live subscription. */
bool sleeper_follows(const struct shard *s, uint64_t account, uint32_t device);
void sleeper_wait(struct sleeper *s, uint64_t due_ms);
/* What came of it goes into the log. */
void sleeper_tell(struct sleeper *s, enum sleeper_outcome o);
void holds_move(struct sleeper *s);

/* timers.c */
void wheel_init(struct waker *w, uint64_t now_ms);
void wheel_put(struct waker *w, struct sleeper *s);	  /* by s->due_ms */
void wheel_turn(struct waker *w, uint64_t now_ms);	  /* who is due goes to w->due */
struct span *span_hold(struct wakes *k, uint64_t offset); /* rising */
void span_release(struct wakes *k, struct span **p);	  /* *p may be NULL; it is after */
uint64_t span_mark(const struct wakes *k);

#endif
