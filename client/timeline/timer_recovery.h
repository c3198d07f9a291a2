/* Restores the disappearing-message timer of a one-to-one conversation on a device that missed the
 * CONTENT_TIMER message, for example through a new registration or a gap in its inbox.
 *
 * Every chat message carries its sender's timer. A recipient whose own timer differs sends a
 * CONTENT_TIMER_QUERY with the Lamport timestamp of its setting. The party with the newer setting
 * then sets the timer again with an ordinary message, so a timer never changes unnoticed. */
#ifndef QUIPU_CLIENT_TIMELINE_TIMER_RECOVERY_H
#define QUIPU_CLIENT_TIMELINE_TIMER_RECOVERY_H

#include "base/map.h"
#include "client/runtime/runtime.h"

/* It starts as zeros. Nothing is stored, because the next message repeats a lost comparison. */
struct timer_recovery {
	struct map peers; /* the accounts whose timers have differed */
	bool pending;	  /* one of them awaits timer_recovery_poll() */
};

void timer_recovery_release(struct timer_recovery *t);
void timer_recovery_on_record(struct quipu *q, struct timer_recovery *t,
			      const struct client_record *r, const struct content *c);
void timer_recovery_poll(struct quipu *q, struct timer_recovery *t);

#endif
