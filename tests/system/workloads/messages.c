/* Direct messages between contacts and strangers, singly and in bursts, and read receipts. */
#include "tests/system/world.h"

#include <string.h>

#define BURST_MAX 40 /* exceeds the engine's send window */

/* The library accepts any message as a voice note, and reports it to the linked devices. */
static void play_last_message(struct device *d, const struct user *with)
{
	struct quipu_conversation *c = NULL;

	if (!CALL(d, quipu_get_conversation, with->id, &c) && c->last && c->last->composed)
		CALL(d, quipu_mark_played, c->last->id, true);
	quipu_free(c);
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *to = d ? random_user(d->user) : NULL;

	if (!to)
		return;
	if (one_in(5)) {
		if (one_in(4))
			play_last_message(d, to);
		else
			CALL(d, quipu_mark_read, to->id, NULL, 0, true);
		return;
	}
	for (uint64_t n = 1 + random_below(one_in(30) ? BURST_MAX : 2); n && device_is_up(d); n--)
		message_send(d, to);
}

/* The server limits the messages that an account sends before the recipient has accepted it. */
static bool explains(const struct message *m)
{
	return m->to && !(m->to->friends & BIT(m->from->user)) && !strcmp(m->problem, "unanswered");
}

const struct workload messages_workload = {
	.name = "messages",
	.percent = 100,
	.step = step,
	.pause_us = 700 * MS,
	.explains = explains,
};
