/* A hostile server writes in a user's name without encryption, as text or as valid content. Every
 * application shows only the events and the timeline of libquipu, so neither may have it. */
#include "base/proto/message_class.h"
#include "tests/system/world.h"

#include <string.h>

/* Starts the ID of each forged message. */
[[gnu::nonstring]] static const uint8_t marker[8] = "unsigned";

static void step(void)
{
	struct device *d = random_device(NULL);
	struct content c = { .kind = CONTENT_TEXT, .sent_ms = 1, .text = bytes_text("forged") };
	const struct user *author = random_user(NULL);
	struct buf encoded = BUF_INIT;
	struct bytes body;
	struct wire w;

	if (!d)
		return;
	c.conversation = d->user->id;
	rand_fill(&world.rand, c.mid, sizeof c.mid);
	memcpy(c.mid, marker, sizeof marker);
	AZ(content_encode(&c, &encoded, NULL));
	body = one_in(2) ? buf_bytes(&encoded) : c.text;
	wire_start(&w, WIRE_DELIVER);
	wire_set(&w, W_FROM, author->id);
	wire_set(&w, W_DEV, 1);
	wire_set(&w, W_SEQ, 1);
	wire_set(&w, W_LAMPORT, 1);
	wire_set(&w, W_STAMP, 1);
	wire_set(&w, W_TIME, clock_wall_ms(d->q->clock));
	wire_set(&w, W_FLAGS, 0);
	wire_set(&w, W_CLASS, PICK(CLASS_MESSAGE, CLASS_MESSAGE, CLASS_CONTROL));
	wire_put(&w, W_MID, c.mid, sizeof c.mid);
	wire_put(&w, W_BODY, body.data, body.len);
	if (hostile_deliver(d, &w))
		count("hostile server: plain messages");
	buf_release(&encoded);
}

static void check_message(struct device *d, const struct quipu_message *m)
{
	if (memcmp(m->mid, marker, sizeof marker) == 0)
		violation("%s shows a message that was not encrypted", d->name);
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	if (event->message)
		check_message(d, event->message);
}

static void check(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d) && device_is_up(d))
			device_each_message(d, check_message);
}

const struct workload plain_messages_workload = {
	.name = "plain_messages",
	.percent = 25,
	.hostile = true,
	.step = step,
	.pause_us = 2 * SECONDS,
	.check = check,
	.on_event = on_event,
};
