/* An attacker sends correctly encrypted content of every kind, with values that no honest client
 * uses. It refers to other users' messages and groups, whose IDs it is assumed to know. Some users
 * have accepted it as a contact, and others have not. */
#include "tests/system/world.h"

#include <stdlib.h>
#include <string.h>

static struct device *attacker;

static void setup(void)
{
	attacker = account_new_scripted(true);
	FOR_USERS(u)
		if (!u->scripted && one_in(2))
			account_name_contact(u->primary, attacker->user);
}

static void set_field(struct content *c, enum content_field field, const struct message *m)
{
	static uint8_t junk[256];

	rand_fill(&world.rand, junk, sizeof junk);
	if (field == CONTENT_F_TEXT) {
		c->text = bytes_text("?");
	} else if (field == CONTENT_F_REF) {
		c->ref.sender = one_in(3) ? attacker->user->id : m->from->user->id;
		memcpy(c->ref.mid, m->mid, sizeof m->mid);
	} else if (field == CONTENT_F_TIMER) {
		c->timer_s = (uint32_t)PICK(1, 86400);
	} else if (field == CONTENT_F_MESSAGES) {
		c->messages = bytes_of(m->mid, sizeof m->mid);
	} else if (field == CONTENT_F_DATA) {
		c->data = bytes_of(junk, 1 + random_below(sizeof junk));
	} else if (field == CONTENT_F_REASON) {
		c->reason = (uint32_t)(CONTENT_UNDECRYPTABLE + random_below(4));
	} else if (field == CONTENT_F_GROUP) {
		c->group = m->to ? random_below(UINT64_MAX) | 1ull << 63 : m->conversation;
	} else if (field == CONTENT_F_VERSION) {
		c->version = PICK(1, 3, UINT32_MAX);
	} else if (field == CONTENT_F_IDENTITY) {
		c->identity = PICK(1, UINT64_MAX);
	} else if (field == CONTENT_F_HASH) {
		c->hash = bytes_of(junk, SHA256_LEN);
	} else if (field == CONTENT_F_TABLE_KEY) {
		c->table_key = bytes_of(junk, PRIM_KEY);
	} else if (field == CONTENT_F_RECIPIENT) {
		c->recipient = bytes_of(junk, GROUP_IDENTITY_LEN);
	} else if (field == CONTENT_F_CALL) {
		c->call.outcome = 1 + (uint32_t)random_below(CONTENT_OUTCOME_MAX);
	} else if (field == CONTENT_F_OPTIONS) {
		c->options = bytes_text("?\n?\n");
	} else if (field == CONTENT_F_CHOICES) {
		c->choices = (uint32_t)PICK(1, UINT32_MAX);
	} else if (field == CONTENT_F_POSITION) {
		c->position.present = true;
	} else if (field == CONTENT_F_PHONE) {
		c->phone = strtoull(m->from->user->number, NULL, 10);
	} else if (field == CONTENT_F_ATTACHMENTS && c->kind == CONTENT_VIEW_ONCE) {
		c->attachments[c->attachments_n++].type = bytes_text("image/png");
	} else if (field == CONTENT_F_PROFILE) {
		c->profile_version = PICK(1, UINT32_MAX);
	}
}

static void step(void)
{
#define F(name) (1ull << CONTENT_F_##name)
	static const struct {
		enum content_kind kind;
		uint64_t needed, optional;
	} kinds[] = {
#define X(num, NAME, class, timeline, needed, optional) { CONTENT_##NAME, needed, optional },
#include "client/content/content.tbl"
	};
	const struct message *m = &world.messages[random_below(world.n_messages + 1)];
	uint64_t i = random_below(sizeof kinds / sizeof *kinds);
	uint64_t fields = kinds[i].needed | (kinds[i].optional & random_below(UINT64_MAX));
	struct content c = { .kind = kinds[i].kind };

	if (!m->from || !content_class(c.kind))
		return;
	for (enum content_field f = CONTENT_F_TEXT; f < CONTENT_FIELDS; f++)
		if (fields >> f & 1)
			set_field(&c, f, m);
	if (content_class(c.kind) == CLASS_MESSAGE) /* a false claim */
		c.number = PICK(0, 1, UINT64_MAX, strtoull(m->from->user->number, NULL, 10));
	if (one_in(4)) /* the ID of another account's message */
		memcpy(c.mid, m->mid, sizeof c.mid);
	count("hostile records: odd content");
	device_send_content(attacker, (m->to && one_in(2) ? m->to : m->from->user)->id, &c);
}

const struct workload odd_content_workload = {
	.name = "odd_content",
	.percent = 30,
	.setup = setup,
	.step = step,
	.pause_us = 500 * MS,
	.steps_in_calm = true,
};
