/* A group with an honest member, Alice, whose server is hostile. Only admins may add members. The
 * tests sign changes and messages with the keys of any other device. */
#ifndef QUIPU_TESTS_UNIT_CLIENT_SESSIONS_GROUP_FIXTURE_H
#define QUIPU_TESTS_UNIT_CLIENT_SESSIONS_GROUP_FIXTURE_H

#include "base/assert.h"
#include "base/proto/message_class.h"
#include "client/sessions/group_table.h"
#include "client/sessions/own_keys.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/sessions_fixture_impl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, OWNER, MEMBER, INTRUDER, LAPTOP, NO_ONE };
#define HOUR_MS 3600000ull

static struct sessions_fixture f;
static struct test_device *const alice = &f.devices[ALICE];

static inline void set_rules(uint32_t rules)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_RULES,
							.number = rules };

	AZ(sessions_group_change(f.devices[OWNER].sessions, f.group, &request, NULL));
	fixture_run(&f);
}

static inline int setup(void **state)
{
	(void)state;
	sessions_fixture_init(&f, NO_ONE, 1);
	fixture_advance_ms(&f, 1000);
	fixture_create_group(&f, OWNER, 1 << ALICE | 1 << MEMBER);
	fixture_run(&f);
	set_rules(GROUPRULES_ADD);
	return 0;
}

static inline int teardown(void **state)
{
	(void)state;
	sessions_fixture_release(&f);
	return 0;
}

static inline struct devlist *list_of(unsigned i)
{
	return &peers_find(f.devices[i].sessions, f.devices[i].account)->list;
}

static inline const struct groupstate *alices_view(void)
{
	return sessions_group_state(alice->sessions, f.group);
}

static inline enum group_member_role role_of(unsigned i)
{
	return groupstate_role(&f.group_state, f.devices[i].account);
}

/* Returns the next change, as the device would sign it or the server would issue it. */
static inline struct groupchange make_change(enum groupchange_action action, unsigned actor,
					     unsigned target)
{
	const struct test_device *d = &f.devices[actor];
	struct groupchange c;

	groupstate_init_change(&f.group_state, &c, action, d->account, 0);
	c.device = groupchange_is_server_issued(&c) ? 0 : d->device;
	c.list = *list_of(actor);
	if (target != NO_ONE) {
		c.identities[0] = group_identity_of(list_of(target));
		c.targets[c.n++] = f.devices[target].account;
	}
	groupchange_sign(&c, c.device ? &d->sessions->own->self.ik : NULL, NULL);
	return c;
}

/* Appends a change, valid or not. */
static inline void append_silently(struct groupchange c)
{
	struct buf b = BUF_INIT;

	groupstate_apply(&f.group_state, &c);
	groupchange_encode(&b, &c);
	buf_lv(&f.changes, b.data, b.len);
	buf_release(&b);
}

/* Also makes Alice fetch the change. She gets no notice. */
static inline void append(struct groupchange c)
{
	append_silently(c);
	sessions_on_group_notice(alice->sessions, f.group, NULL, 0);
	fixture_advance_ms(&f, 1000);
}

/* Appends a change, and gives its notice to one device. */
static inline void notify(unsigned i, struct groupchange c)
{
	struct buf b = BUF_INIT;

	AZ(groupstate_apply(&f.group_state, &c));
	groupchange_encode(&b, &c);
	buf_lv(&f.changes, b.data, b.len);
	sessions_on_group_notice(f.devices[i].sessions, f.group, b.data, b.len);
	buf_release(&b);
	fixture_advance_ms(&f, 1000);
}

/* Returns the server's statement about the list that the device has signed last. */
static inline struct groupchange list_statement(unsigned i)
{
	struct groupchange c = make_change(GROUPCHANGE_DEVICE, i, NO_ONE);

	c.number = list_of(i)->epoch;
	groupchange_sign(&c, NULL, NULL);
	return c;
}

static inline bool alice_shares_key_with(unsigned i)
{
	fixture_send_group_text(&f, ALICE, f.group, "secret");
	fixture_advance_ms(&f, 1000);
	return key_dist_find(&groups_find(alice->sessions, f.group)->sender_key,
			     f.devices[i].account);
}

/* A sender key that Alice has received, and the state that its messages claim. */
struct writer {
	struct sender_key key;
	struct sender_key_context context;
};

static inline void share_key(const struct writer *w, unsigned i)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf distribution = BUF_INIT;
	uint64_t entry;

	sender_key_encode_distribution(&w->key, f.group, &distribution);
	c.data = buf_bytes(&distribution);
	AZ(sessions_send(f.devices[i].sessions, alice->account, &c, 0, &entry, NULL));
	fixture_advance_ms(&f, 1000);
	buf_release(&distribution);
}

static inline void claim_current_state(struct writer *w)
{
	w->context.gepoch = f.group_state.epoch;
	memcpy(w->context.state_hash, f.group_state.hash, sizeof w->context.state_hash);
}

static inline struct writer new_writer(unsigned i)
{
	struct test_device *d = &f.devices[i];
	struct writer w = {
		.context = { .group = f.group, .account = d->account, .device = d->device }
	};

	claim_current_state(&w);
	sender_key_generate(&w.key, 0, &d->rand);
	share_key(&w, i);
	return w;
}

static inline struct inbox_record *put_message(struct writer *w)
{
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = f.group,
				.text = bytes_text("x") };
	struct inbox_record *r = mock_server_append_record(&f, alice->account);
	struct buf plain = BUF_INIT;

	r->from = w->context.account;
	r->device = w->context.device;
	r->group = f.group;
	r->cls = CLASS_MESSAGE;
	r->mid[0] = text.mid[0] = (uint8_t)f.n_records;
	AZ(content_encode(&text, &plain, NULL));
	AZ(sender_key_encrypt(&w->key, &w->context, plain.data, plain.len, 0, &r->body));
	buf_release(&plain);
	buf_clear(&alice->received);
	return r;
}

/* Returns what Alice shows for the next message. */
static inline const char *inject(struct writer *w)
{
	put_message(w);
	fixture_advance_ms(&f, 1000);
	return received_text(alice);
}

/* Returns the index of the latest group record in the inbox of a device's account. */
static inline size_t last_group_record(unsigned i)
{
	size_t at = f.n_records - 1;

	while (!f.records[at].group || f.records[at].to != f.devices[i].account)
		at--;
	return at;
}

static inline void replay(size_t at)
{
	const struct inbox_record original = f.records[at];
	struct inbox_record *r = mock_server_append_record(&f, original.to);

	r->from = original.from;
	r->device = original.device;
	r->group = original.group;
	r->cls = original.cls;
	memcpy(r->mid, original.mid, sizeof r->mid);
	buf_put(&r->body, original.body.data, original.body.len);
}

static inline void refuse_requests(const char *path)
{
	alice->outage.path = path;
	alice->outage.status = 503;
	alice->outage.body = "";
}

static inline void pass_hours(unsigned hours)
{
	for (unsigned i = 0; i < hours * 360; i++)
		fixture_advance_ms(&f, HOUR_MS / 360);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

#endif
