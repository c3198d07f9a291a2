/* Receipts that are owed: gathered, and sent at most once a second for each person
 * (protocol.md 9). */
#ifndef QUIPU_TOOLS_QUIPU_RECEIPTS_H
#define QUIPU_TOOLS_QUIPU_RECEIPTS_H

#include "tools/lib/plain.h"
#include "tools/quipu/message_history.h"

#define RECEIPTS_OWED_MAX 4096 /* more are not told: ticks are a courtesy */
#define RECEIPTS_EVERY_MS 1000
/* In larger groups nothing is told: each message would come back as two from each member. */
#define RECEIPTS_MEMBERS_MAX 64

struct receipt {
	uint64_t to;
	uint8_t mid[16];
	enum receipt_kind kind;
	bool plain; /* as the message was */
};

struct receipts {
	struct app *app;
	uv_timer_t timer;
	struct receipt owed[RECEIPTS_OWED_MAX];
	unsigned n;
	bool waiting;
	const struct book *book; /* NULL: it does not matter who put us into a group */
	size_t seen;		 /* messages of the book that were looked at for: */
	struct map homes;	 /* groups where we wrote, or into which a contact put us */
};

/* The book is sorted, and grows while messages come; or NULL. */
void receipts_open(struct receipts *r, struct app *a, const struct book *b);
void receipts_release(struct receipts *r);
/* From an event of the engine.  Only messages of contacts are told of, and those of groups, but
 * for one into which a stranger put us: all its members would learn when we read. */
void receipts_owe(struct receipts *r, enum receipt_kind kind, const struct msg *m);

#endif
