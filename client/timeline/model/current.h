/* The content of a message after its edits and deletion. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_CURRENT_H
#define QUIPU_CLIENT_TIMELINE_MODEL_CURRENT_H

#include "client/timeline/model/rows.h"

/* SQL that selects the control messages of a conversation and a target key. */
#define OF_TARGET                                   \
	" FROM messages INDEXED BY messages_target" \
	" WHERE conversation = ? AND target <> 0 AND target = ?"

/* The content of a row with its latest edit applied. It is empty unless `readable` is set. */
struct current {
	bool readable, corrupt, edited;
	uint64_t deleted_by; /* includes a deletion that is only queued here, or only reported */
	struct content content;
	struct buf body, edit; /* the storage of `content` */
};

/* Returns the ID of the account's latest control message with this effect, or 0. */
uint64_t controls_latest(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			 uint64_t account);
/* Returns the lowest account above `after` that has a control message with this effect, or 0. */
uint64_t controls_next_account(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			       uint64_t after);
void current_load(struct quipu *q, const struct msgrow *row, struct current *c);
void current_release(struct current *c);

#endif
