/* Per-conversation state that is synchronized between the user's devices: pinned, muted,
 * archived, labels and the read position. See client/messenger/account_state.h. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_CONVERSATION_STATE_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_CONVERSATION_STATE_H

#include "client/content/crdt.h"
#include "tools/quipu/message_history.h"

#include <jansson.h>

#define MUTED_FOREVER UINT64_MAX

struct conversation_state {
	bool pinned, archived;
	uint64_t muted_until_ms; /* Unix time at which muting ends; 0 if not muted */
	uint32_t timer_s;	 /* disappearing-message timer of a direct chat; 0 if off */
	uint64_t read_lamport;	 /* Lamport timestamp of the last message read */
	struct buf labels;	 /* NUL-terminated display text, such as "#work #bike" */
};

/* Reads the state of the conversation with `peer`. The caller releases state->labels. */
void conversation_state_get(struct conversation_state *state, const struct crdt *account_state,
			    uint64_t peer);

/* Adds the state's fields to the JSON object `o`. */
void conversation_state_to_json(json_t *o, const struct conversation_state *state,
				const struct crdt *account_state, uint64_t peer);

/* Appends a summary such as "pinned, muted until 18:00 #work" to `b` and NUL-terminates it. */
void conversation_state_format(struct buf *b, const struct conversation_state *state);

/* Returns true if `msg` is an incoming message that none of the user's devices has read. */
bool conversation_state_is_unread(const struct conversation_state *state,
				  const struct history *history, const struct msg *msg);

/* Tracks the read position in one conversation and sends it to the user's other devices, at
 * most once per second. */
struct read_marker {
	struct app *app;
	uv_timer_t timer;
	uint64_t peer; /* the conversation: an account or a group */
	uint64_t seen; /* Lamport timestamp of the newest message displayed */
	uint64_t sent; /* the last value of `seen` that was appended to the outbox */
};

/* Starts tracking the conversation with `peer`. app_close() closes the timer. */
void read_marker_open(struct read_marker *r, struct app *a, uint64_t peer);

/* Advances the read position to `m`. Safe to call from an engine callback. */
void read_marker_advance(struct read_marker *r, const struct msg *m);

/* Appends the read position to the outbox now, if it has changed. */
void read_marker_flush(struct read_marker *r);

#endif
