/* Fuzzes the contact service against a reference model. The input is a script of structured or
 * raw commands, sends of every class, checkpoints and crashes.
 *
 * Messages from blocked senders must get no inbox number, and those from non-contacts must be
 * flagged as message requests. Inbox numbers must be consecutive and the contact list sorted. */
#define FSM_FIXTURE_NO_CMOCKA
#include "services/account/contact.h"
#include "services/chat/chat_impl.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { PEERS = 7, FIRST_PEER = 100, STEPS_MAX = 400 };

struct model {
	uint32_t flags[PEERS], settings;
	uint64_t seq[PEERS], n;
	bool filtering; /* the account has set a contact or a setting, which enables filtering */
};

static void update_model(struct model *m, const struct contact_cmd *x, const struct result *r)
{
	uint64_t i = x->other - FIRST_PEER;

	if (r->status)
		return;
	if (x->op != CONTACT_AUTO_ACCEPT && x->op != CONTACT_SEEN &&
	    !(x->op == CONTACT_SET && r->dup))
		m->filtering = true;
	if (x->op == CONTACT_SETTINGS)
		m->settings = x->flags;
	if (i >= PEERS)
		return;
	if (x->op == CONTACT_SET)
		m->flags[i] = x->flags;
	else if (x->op == CONTACT_AUTO_ACCEPT && !m->flags[i])
		m->flags[i] = CONTACT_ACCEPTED;
}

static void apply_command(struct model *m, struct cursor *in, bool raw)
{
	struct contact_cmd x = { .epoch = 1 };
	struct buf b = BUF_INIT, reencoded = BUF_INIT;
	struct result r;
	size_t len;

	if (raw) {
		const uint8_t *p = cursor_lv(in, 300, &len);

		if (p)
			buf_put(&b, p, len);
	} else {
		x.op = (enum contact_op)(1 + cursor_u8(in) % 7);
		x.other = FIRST_PEER + cursor_u8(in) % 9;
		x.flags = cursor_u8(in) & 7;
		x.expect = cursor_u8(in) & 3;
		x.upload = cursor_u8(in) & 3;
		x.n = cursor_u8(in) & 15;
		x.bytes = (const uint8_t *)"sealed by a device";
		x.bytes_len = (uint32_t)x.n;
		contact_encode(&b, &x);
	}
	r = apply_one((struct cmd){ .type = CMD_CONTACT,
				    .account = BOB,
				    .device = 1,
				    .bytes = b.data,
				    .bytes_len = (uint32_t)b.len });
	if (contact_decode(&x, b.data, b.len)) {
		contact_encode(&reencoded, &x);
		/* The input may use overlong varints, so the encoding can be shorter. */
		assert_true(reencoded.len <= b.len);
		update_model(m, &x, &r);
	} else {
		assert_int_equal(r.status, ST_BAD_REQUEST);
	}
	buf_release(&b);
	buf_release(&reencoded);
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
	hidden = !cls || flags & CONTACT_BLOCKED || (cls == 2 && m->settings & SETTING_NO_RECEIPTS);
	assert_int_equal(r.n, hidden ? 0 : ++m->n);
	if (m->filtering && !hidden && !(flags & CONTACT_ACCEPTED) && !(m->settings & SETTING_OPEN))
		expected_flags = CONTACT_REQUEST;
	assert_int_equal(record_at(r.offset).msg_flags, expected_flags);
}

static void check_contacts(const struct model *m)
{
	struct query q = { .type = QUERY_CONTACT,
			   .account = BOB,
			   .device = 1,
			   .key_len = 1,
			   .key = { CONTACT_QUERY_ALL } };
	struct buf out = BUF_INIT;
	struct result r;
	struct err e;
	uint64_t last = 0;
	size_t at;

	assert_int_equal(services_query_local(&fx->m, &q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	for (at = 8; at < r.records_len; at += CONTACT_SIZE) {
		uint64_t peer = get_u64(r.records + at);

		assert_true(peer > last);
		last = peer;
		if (peer >= FIRST_PEER && peer < FIRST_PEER + PEERS)
			assert_int_equal(get_u32(r.records + at + 8), m->flags[peer - FIRST_PEER]);
	}
	buf_release(&out);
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

		if (op % 8 < 3)
			apply_command(&m, &in, false);
		else if (op % 8 == 3)
			apply_command(&m, &in, true);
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
