/* Queues delivery and read receipts, and sends them in batches at most once per second. */
#ifndef QUIPU_TOOLS_QUIPU_RECEIPTS_H
#define QUIPU_TOOLS_QUIPU_RECEIPTS_H

#include "tools/lib/plain.h"
#include "tools/quipu/message_history.h"

#define RECEIPTS_QUEUE_MAX 4096 /* receipts are best effort; any excess is dropped */
#define RECEIPTS_INTERVAL_MS 1000
/* Larger groups get no receipts, because each message would cause two from every member. */
#define RECEIPTS_MEMBERS_MAX 64

struct receipt {
	uint64_t to;
	uint8_t mid[16];
	enum receipt_kind kind;
	bool plain; /* the message was unencrypted, so the receipt is too */
};

struct receipts {
	struct app *app;
	uv_timer_t timer;
	struct receipt queue[RECEIPTS_QUEUE_MAX];
	unsigned n;
	bool timer_active;
	const struct history *history; /* if NULL, all groups are trusted */
	size_t scanned;		   /* messages of `history` already scanned for trusted groups */
	struct map trusted_groups; /* groups that we created, posted in, or a contact added us to */
};

/* Initializes the queue. `history` is the sorted history, which may grow afterwards, or NULL. */
void receipts_open(struct receipts *r, struct app *a, const struct history *history);
void receipts_release(struct receipts *r);

/* Queues a receipt for `m`. Safe to call from an engine callback.
 *
 * Receipts reveal when the user is active, so they are sent only to contacts and to members of
 * trusted groups. */
void receipts_enqueue(struct receipts *r, enum receipt_kind kind, const struct msg *m);

#endif
