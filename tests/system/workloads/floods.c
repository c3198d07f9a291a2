/* A contact sends a user megabytes of content that the user never sees. The devices of that user
 * must keep only a bounded part of it. */
#include "tests/system/world.h"

#include <inttypes.h>
#include <string.h>

#define FLOOD_BYTES (9u << 20)
#define DATABASE_BYTES_MAX (7u << 20) /* including everything else */

static struct device *attacker;
static struct user *victim;

static void setup(void)
{
	victim = random_user(NULL);
	attacker = account_new_scripted(true);
	account_name_contact(victim->primary, attacker->user);
}

static void step(void)
{
	static char text[CONTENT_TEXT_MAX];
	static bool done;
	enum content_kind kind = (enum content_kind)PICK(CONTENT_EDIT, CONTENT_EDIT,
							 CONTENT_SENDER_KEY);

	if (done)
		return;
	done = true;
	memset(text, 'x', sizeof text);
	count("hostile floods: %s", content_kind_name(kind));
	for (size_t sent = 0; sent < FLOOD_BYTES; sent += sizeof text) {
		struct content c = { .kind = kind };

		if (kind == CONTENT_EDIT) { /* of a message that never arrives */
			c.text = bytes_of(text, sizeof text);
			c.ref.sender = attacker->user->id;
			rand_fill(&world.rand, c.ref.mid, sizeof c.ref.mid);
		} else {
			c.data = bytes_of(text, sizeof text);
		}
		device_send_content(attacker, victim->id, &c);
	}
}

static void finish(void)
{
	AWAIT(attacker, quipu_sync);
}

static void check(void)
{
	FOR_DEVICES(d) {
		uint64_t bytes;

		if (d->user != victim || !device_is_active(d) || !device_is_up(d))
			continue;
		bytes = db_scalar(d->db, "PRAGMA page_size", "") *
			(db_scalar(d->db, "PRAGMA page_count", "") -
			 db_scalar(d->db, "PRAGMA freelist_count", ""));
		expect(bytes <= DATABASE_BYTES_MAX, "%s stores %" PRIu64 " KiB after a flood",
		       d->name, bytes >> 10);
	}
}

const struct workload floods_workload = {
	.name = "floods",
	.percent = 8,
	.setup = setup,
	.step = step,
	.pause_us = 3 * SECONDS,
	.finish = finish,
	.check = check,
};
