/* What the user's devices share of a conversation (client/messenger/account_state.h): whether it is pinned,
 * muted or archived, its labels, and how far it was read. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_CONVERSATION_STATE_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_CONVERSATION_STATE_H

#include "client/e2ee/crdt.h"
#include "tools/quipu/message_history.h"

#include <jansson.h>

#define MUTED_FOR_EVER UINT64_MAX

struct marks {
	bool pinned, archived;
	uint64_t muted_ms; /* until then; 0: it is not muted now */
	uint32_t timer_s;  /* of two people: texts vanish so long after reading; 0: no */
	uint64_t read;	   /* greatest Lamport number that was read */
	struct buf labels; /* "#work #bike": printable, with a zero that is not counted */
};
/* Release `labels`. */
void marks_of(struct marks *m, const struct crdt *shared, uint64_t peer);
/* Members for a conversation's JSON. */
void marks_json(json_t *o, const struct marks *m, const struct crdt *shared, uint64_t peer);
/* "pinned, muted until 18:00 #work"; appended, with a zero that is not counted. */
void marks_text(struct buf *b, const struct marks *m);
/* Did it come, and has nobody seen it? */
bool marks_unread(const struct marks *m, const struct book *b, const struct msg *msg);

/* How far a conversation was read on this device: told to the others at most once a second. */
struct reading {
	struct app *app;
	uv_timer_t timer;
	uint64_t peer, seen, told;
};
void reading_open(struct reading *r, struct app *a, uint64_t peer);
/* From an event of the engine. */
void reading_saw(struct reading *r, const struct msg *m);
/* What was not told yet goes into the outbox now. */
void reading_tell(struct reading *r);

#endif
