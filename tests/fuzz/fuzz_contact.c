/* Whom an account knows against a second spelling of the rules: commands with fields or
 * bytes of the script's own, sends of all classes, crashes.  Held: who is blocked has no
 * place in the inbox, who is not known makes requests, numbers have no hole, contacts are
 * ascending; a decoded command encodes to what it was decoded from. */
#define MACHINE_WORLD_ASSERTS
#include "base/logf.h"
#include "services/account/contact.h"
#include "tests/unit/services/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { OTHERS = 7, FIRST = 100, STEPS_MAX = 400 };

struct model {
	uint32_t flags[OTHERS], settings;
	uint64_t seq[OTHERS], n;
	bool rules;
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void tell(struct model *m, const struct contact_cmd *x, const struct result *r)
{
	uint64_t i = x->other - FIRST;

	if (r->status)
		return;
	if (x->op != CONTACT_AUTO_ACCEPT && x->op != CONTACT_SEEN &&
	    !(x->op == CONTACT_SET && r->dup))
		m->rules = true;
	if (x->op == CONTACT_SETTINGS)
		m->settings = x->flags;
	if (i >= OTHERS)
		return;
	if (x->op == CONTACT_SET)
		m->flags[i] = x->flags;
	else if (x->op == CONTACT_AUTO_ACCEPT && !m->flags[i])
		m->flags[i] = CONTACT_ACCEPTED;
}

static void command(struct model *m, struct cursor *in, bool raw)
{
	struct contact_cmd x = { .epoch = 1 };
	struct buf b = BUF_INIT, again = BUF_INIT;
	struct result r;
	size_t len;

	if (raw) {
		const uint8_t *p = cursor_lv(in, 300, &len);

		if (p)
			buf_put(&b, p, len);
	} else {
		x.op = (enum contact_op)(1 + cursor_u8(in) % 7);
		x.other = FIRST + cursor_u8(in) % 9;
		x.flags = cursor_u8(in) & 7;
		x.expect = cursor_u8(in) & 3;
		x.upload = cursor_u8(in) & 3;
		x.n = cursor_u8(in) & 15;
		x.bytes = (const uint8_t *)"sealed by a device";
		x.bytes_len = (uint32_t)x.n;
		contact_encode(&b, &x);
	}
	r = one((struct cmd){ .type = CMD_CONTACT,
			      .account = BOB,
			      .device = 1,
			      .bytes = b.data,
			      .bytes_len = (uint32_t)b.len });
	if (contact_decode(&x, b.data, b.len)) {
		contact_encode(&again, &x);
		/* Numbers may have been longer than they had to be. */
		assert_true(again.len <= b.len);
		tell(m, &x, &r);
	} else {
		assert_int_equal(r.status, ST_BAD_REQUEST);
	}
	buf_release(&b);
	buf_release(&again);
}

static void send(struct model *m, uint8_t who, uint8_t cls)
{
	struct cmd c = send_seq(m->seq[who] + 1);
	uint32_t flags = m->flags[who], want = 0;
	bool unseen;
	struct result r;

	c.send.from = FIRST + who;
	c.send.cls = cls;
	r = one(c);
	assert_int_equal(r.status, ST_OK);
	m->seq[who]++;
	unseen = !cls || flags & CONTACT_BLOCKED || (cls == 2 && m->settings & SETTING_NO_RECEIPTS);
	assert_int_equal(r.n, unseen ? 0 : ++m->n);
	if (m->rules && !unseen && !(flags & CONTACT_ACCEPTED) && !(m->settings & SETTING_OPEN) &&
	    (cls == 1 || cls == 3 || cls == 5))
		want = 2;
	assert_int_equal(record_at(r.offset).msg_flags, want);
}

static void look(const struct model *m)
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

	assert_int_equal(services_query_local(&w->m, &q, &r, &out, &e), 0);
	assert_int_equal(r.status, ST_OK);
	for (at = 8; at < r.records_len; at += CONTACT_SIZE) {
		uint64_t who = get_u64(r.records + at);

		assert_true(who > last);
		last = who;
		if (who >= FIRST && who < FIRST + OTHERS)
			assert_int_equal(get_u32(r.records + at + 8), m->flags[who - FIRST]);
	}
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct model m = { 0 };
	unsigned i;

	log_set_sink(no_log, NULL);
	world_new(7);
	people();
	for (i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		uint8_t op = cursor_u8(&in);

		if (op % 8 < 3)
			command(&m, &in, false);
		else if (op % 8 == 3)
			command(&m, &in, true);
		else if (op % 8 < 7)
			send(&m, (op >> 3) % OTHERS, cursor_u8(&in) % 7);
		else if (op & 64)
			restart(op & 128);
		else
			checkpoint();
		look(&m);
	}
	world_free(w);
	return 0;
}
