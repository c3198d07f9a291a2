/* Fuzzes the contact service against a reference model. The input is a script of 
 * commands, sends of every class, checkpoints and crashes.
 *
 * Messages from blocked senders must get no inbox number, and those from non-contacts must be
 * flagged as message requests. Inbox numbers must be consecutive and the contact list sorted. */
#define FSM_FIXTURE_NO_CMOCKA
#include "services/contact/contact.h"
#include "services/contact/contact_fsm.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { PEERS = 7, FIRST_PEER = 100, STEPS_MAX = 400 };

struct model {
	uint32_t flags[PEERS], settings;
	uint64_t seq[PEERS], n;
	bool filtering; /* the account has set a contact or a setting, which enables filtering */
};

static const struct caller bob = { BOB, 1, 1 };

static void apply_command(struct model *m, struct cursor *in)
{
	uint8_t op = cursor_u8(in) % 7, peer = cursor_u8(in) % 9, flags = cursor_u8(in) & 7;
	uint8_t expect = cursor_u8(in) & 3, upload = cursor_u8(in) & 3, n = cursor_u8(in) & 15;
	struct bytes sealed = bytes_of("sealed by a device", n);
	struct contact_set_response set;

	switch (op) {
	case 0:
		if (!RUN(contact_auto_accept, bob, FIRST_PEER + peer).status && peer < PEERS &&
		    !m->flags[peer])
			m->flags[peer] = CONTACT_ACCEPTED;
		break;
	case 1:
		set = RUN(contact_set, bob, FIRST_PEER + peer, flags, expect, 0);
		m->filtering |= !set.status && !set.dup;
		if (!set.status && peer < PEERS)
			m->flags[peer] = flags;
		break;
	case 2:
		if (!RUN(contact_set_settings, bob, flags, expect, 0).status) {
			m->settings = flags;
			m->filtering = true;
		}
		break;
	case 3:
		m->filtering |= !RUN(contact_set_profile, bob, sealed, expect).status;
		break;
	case 4:
		m->filtering |= !RUN(contact_upload_state, bob, upload, flags, sealed).status;
		break;
	case 5:
		m->filtering |= !RUN(contact_commit_state, bob, upload, n, expect).status;
		break;
	default:
		run_operation(OP_CMD(contact_mark_seen, bob));
	}
}

static void apply_send(struct model *m, uint8_t peer, uint8_t cls)
{
	struct cmd c = send_seq(m->seq[peer] + 1);
	uint32_t flags = m->flags[peer], expected_flags = 0;
	bool hidden;
	struct result r;

	c.send.from = FIRST_PEER + peer;
	c.send.cls = cls;
	r = apply_one(c);
	assert_int_equal(r.status, ST_OK);
	m->seq[peer]++;
	hidden = !cls || flags & CONTACT_BLOCKED;
	assert_int_equal(r.send.n, hidden ? 0 : ++m->n);
	if (m->filtering && !hidden && !(flags & CONTACT_ACCEPTED) && !(m->settings & SETTING_OPEN))
		expected_flags = CONTACT_REQUEST;
	assert_int_equal(record_at(r.send.offset).msg_flags, expected_flags);
}

static void check_contacts(const struct model *m)
{
	struct contact_get_all_response r = RUN(contact_get_all, bob);
	uint64_t last = 0;
	size_t at;

	assert_int_equal(r.status, ST_OK);
	for (at = 0; at < r.contacts.len; at += CONTACT_SIZE) {
		uint64_t peer = get_u64(r.contacts.data + at);

		assert_true(peer > last);
		last = peer;
		if (peer >= FIRST_PEER && peer < FIRST_PEER + PEERS)
			assert_int_equal(get_u32(r.contacts.data + at + 8),
					 m->flags[peer - FIRST_PEER]);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct model m = { 0 };
	unsigned i;

	fsm_fixture_new(7);
	add_users();
	for (i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		uint8_t op = cursor_u8(&in);

		if (op % 8 < 4)
			apply_command(&m, &in);
		else if (op % 8 < 7)
			apply_send(&m, (op >> 3) % PEERS, cursor_u8(&in) % 7);
		else if (op & 64)
			restart(op & 128);
		else
			checkpoint();
		check_contacts(&m);
	}
	fsm_fixture_free(fx);
	return 0;
}
