/* Devices lose sessions and the sender keys of others, so that messages must be requested again:
 * from contacts, from the account's other devices and in groups. A message request is asked for
 * only once its recipient has accepted it. */
#include "client/sessions/key_store.h"
#include "tests/system/world.h"

#include <string.h>

#define LOSSES_MAX 6 /* below the daily limit on new sessions */

static void step(void)
{
	static unsigned n_losses;
	struct device *d = random_device(NULL);
	unsigned table = one_in(3) ? KEYSTORE_SENDER_KEYS : KEYSTORE_SESSIONS;
	uint64_t rows;

	if (!d || n_losses == LOSSES_MAX || db_in_transaction(d->db))
		return;
	rows = db_exec(d->db, "DELETE FROM key_store WHERE tbl = ?", "i", table);
	if (db_commit(d->db, true, NULL) || !rows)
		return;
	n_losses++;
	trace("%s: loses the key store table %u", d->name, table);
	count(table == KEYSTORE_SESSIONS ? "losses of sessions" : "losses of sender keys");
}

static uint32_t unaccepted; /* users */

static void find_unaccepted(struct device *d, const struct quipu_message *row)
{
	const struct user *author = user_of(row->author);

	(void)d;
	if (author && !author->scripted && !strcmp(row->problem, "not-accepted") &&
	    !quipu_is_group(row->conversation))
		unaccepted |= BIT(author);
}

/* Users accept the requests whose messages they could not read. */
static void check(void)
{
	FOR_DEVICES(d) {
		if (!device_is_active(d) || !device_is_up(d))
			continue;
		unaccepted = 0;
		device_each_message(d, find_unaccepted);
		FOR_USERS(u)
			if (unaccepted & BIT(u) && device_is_up(d) && !account_name_contact(d, u))
				count("requests accepted to get them resent");
	}
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	(void)d;
	if (event->type == QUIPU_EVENT_MESSAGE && event->message->resent)
		count("events for resent messages");
}

const struct workload lost_keys_workload = {
	.name = "lost_keys",
	.percent = 40,
	.step = step,
	.pause_us = 5 * SECONDS,
	.check = check,
	.on_event = on_event,
};
