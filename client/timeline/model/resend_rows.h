/* Updates that any client process can make to the stored requests to resend undecryptable messages,
 * and to the answers. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_RESEND_ROWS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_RESEND_ROWS_H

#include "client/timeline/model/rows.h"

#define RESEND_LOST_IN \
	" FROM resend_answers INDEXED BY resend_answers_lost WHERE lost_in <> 0 AND lost_in = ?"

void resend_on_new_device(struct quipu *q);
/* Returns true if the author of an undecryptable group message may no longer send it. Nothing binds
 * a resent message to the original, so it needs the same right as a new one. */
bool resend_author_lost_right(struct quipu *q, const struct msgrow *row);
/* Returns true until the conversation's messages that a restore has lost have been sent again. */
bool resend_has_lost_messages(struct quipu *q, uint64_t conversation);
/* Cancels the request or the answers for a row that is being replaced or erased. */
void resend_cancel(struct quipu *q, const struct msgrow *row);
/* Makes the holder cancel the answers in the outbox that their recipients may no longer get. */
void resend_recheck_answers(struct quipu *q);
/* Forgets the members of a group up to this change number, unless this device has sent there. */
void resend_discard_floors(struct quipu *q, uint64_t group, uint64_t until);
/* Resumes or cancels automatic messages after the consent to a conversation has changed. */
void timeline_on_consent(struct quipu *q, uint64_t conversation);

#endif
