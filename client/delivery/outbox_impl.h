/* The engine's outgoing messages, from delivery_send() until they are settled, that is,
 * acknowledged or permanently rejected. docs/decisions/0058-independent-destinations.md gives the
 * reasons for the design.
 *
 *   outbox.c           the queue of each destination, and the server's responses
 *   outbox_transmit.c  selects, numbers, encrypts and transmits the next message
 *
 * Each destination has its own queue, backoff and pipelining window. A message takes a sequence
 * number just before its first transmission, and keeps it until it is settled. Messages that are
 * merely queued therefore use nothing that other destinations need.
 *
 * A numbered message that will not be sent any more is replaced by a void: an empty record of class
 * 0 with the same sequence number. The void consumes the number, so that a delayed transmission of
 * the message cannot be accepted later. It has a different message ID, so the server reports a
 * conflict if it has already accepted the message. */
#ifndef QUIPU_CLIENT_DELIVERY_OUTBOX_IMPL_H
#define QUIPU_CLIENT_DELIVERY_OUTBOX_IMPL_H

#include "base/list.h"
#include "base/map.h"
#include "client/delivery/engine_impl.h"

enum send_state {
	SEND_QUEUED,
	SEND_PREPARED,	/* numbered, encrypted and stored; awaiting transmission */
	SEND_IN_FLIGHT, /* sent on this connection; awaiting a response */
};

/* An unsettled message. Times are monotonic. */
struct outbox_item {
	struct client_entry e; /* owns its body and envelope */
	struct outbox_destination *destination;
	struct list link;	 /* in destination->items */
	struct list state_link;	 /* in outbox.prepared or outbox.in_flight, unless it is queued */
	struct list window_link; /* in outbox.window, if its number is in the current lane */
	enum send_state state;
	size_t active_bytes; /* its share of outbox.active_bytes */
	uint64_t request_id; /* of the latest transmission */
	uint64_t sent_us;    /* time of that transmission */
	uint64_t overdue_us; /* when other destinations stop waiting for its acknowledgement */
	uint64_t
		sync_gen; /* the engine's sync_gen when last written; durable once that is higher */
	unsigned reencryptions;
	/* Its void met a conflict. Any further void has the message's own ID, and so returns the
	 * acknowledgement of the message. */
	bool conflicted;
};

struct outbox_destination {
	uint64_t to;
	struct list items; /* oldest first; the numbered ones precede the others and share a lane */
	struct list link;  /* in outbox.ready[], in outbox.delayed, or in no list */
	size_t n, n_automatic;
	unsigned window;     /* only this many of the first items may be transmitted */
	bool accepted;	     /* it has accepted a message since loading; see detect_rollback */
	bool awaits_keys;    /* until delivery_keys_ready() */
	unsigned failures;   /* temporary rejections since the last acknowledgement */
	uint64_t limited_us; /* time of the first of them for a recipient's limit, or 0 */
	uint64_t retry_us;   /* end of the backoff, or 0 */
	const char *waiting; /* see delivery_waiting() */
	bool blocked;	     /* the cause of that wait is specific to this destination */
};

/* Destinations that can transmit are listed by the kind of their next message. The lists take
 * turns, so that no kind waits for the backlog of another. */
enum outbox_ready { READY_NEW, READY_AUTOMATIC, READY_RETRY, READY_PROBE, READY_LISTS };

struct delivery_outbox {
	struct map destinations;	 /* by ID; they remain when they are empty */
	struct outbox_destination probe; /* holds only the rollback probe (engine.h) */
	struct list ready[READY_LISTS], delayed;
	unsigned turn;	   /* index of the ready list that is served next */
	uint64_t ready_us; /* when the ready destinations stop waiting for others, or 0 */
	uint64_t retry_us; /* no destination in `delayed` is due before this time */

	struct list prepared, in_flight; /* the active items, in the order of transmission */
	size_t n_active, active_bytes;
	uint64_t progress_us; /* when the oldest item in flight was last acknowledged */

	unsigned lane;			 /* in which new numbers are assigned */
	struct list window;		 /* its items, by number */
	uint32_t lane_items[SEND_LANES]; /* number of items in each lane */
	struct map by_seq;		 /* the numbered items */
	uint64_t evict_us;		 /* earliest time to vacate a lane if none is free */

	struct client_meta *meta; /* the engine's; has the highest entry ID and send counter */
	size_t n, bytes;	  /* number of items and total size of their bodies */
	size_t n_blocked;	  /* items whose destination is blocked */
	uint8_t frame_mid[16];	  /* storage for the message ID of the current send frame */
	uint64_t invalid_id;	  /* of a loaded entry that cannot be encoded, or 0 */
};

static inline struct outbox_item *outbox_first(const struct outbox_destination *d)
{
	return list_empty(&d->items) ? NULL : container_of(d->items.next, struct outbox_item, link);
}

/* Returns the previous unsettled message to the same destination, or NULL. */
static inline struct outbox_item *outbox_previous(const struct outbox_item *item)
{
	return item->link.prev == &item->destination->items ?
		       NULL :
		       container_of(item->link.prev, struct outbox_item, link);
}

/* Queues the rollback probe. */
void outbox_add_probe(struct delivery_engine *eng);
/* Writes an item to the store. On failure, stops the engine. */
void outbox_store(struct delivery_engine *eng, struct outbox_item *item);
/* Gives up a message because of `problem`. Frees the item unless it has a number. */
void outbox_withdraw(struct delivery_engine *eng, struct outbox_item *item, const char *problem);
/* Sets the cause of a destination's wait, a static string, and reports it if it has changed. */
void outbox_set_waiting(struct delivery_engine *eng, struct outbox_destination *d,
			const char *waiting, bool blocked);

/* Puts a destination into the list that its state requires. Call it after every change. */
void outbox_schedule(struct delivery_outbox *o, struct outbox_destination *d);
/* Returns an active item to SEND_QUEUED, and schedules its destination. */
void outbox_requeue(struct delivery_outbox *o, struct outbox_item *item);

/* Returns the first queued message within the destination's window, or NULL. */
struct outbox_item *outbox_next_item(const struct outbox_destination *d);
bool outbox_needs_encryption(const struct outbox_item *item);

#endif
