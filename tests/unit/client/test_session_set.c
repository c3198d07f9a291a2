/* Letters between devices: sessions that begin on one side or both, messages that are
 * lost, doubled and late, and what a device refuses. */
#include "tests/lib/e2ee_device.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static struct pal ann, bob;

static void meet(unsigned anns, unsigned bobs)
{
	pal_init(&ann, 0, anns, 1);
	pal_init(&bob, 1, bobs, 1);
}

static void part(void)
{
	pal_release(&ann);
	pal_release(&bob);
}

static struct mail write_to(struct pal *from, struct pal *to, const char *text)
{
	struct mail m;
	struct err e;
	int rv = pal_write(from, &to, 1, text, &m, &e);

	if (rv)
		fail_msg("%s", e.msg);
	return m;
}

/* Reads and releases; the text must be that one. */
static struct envelope_plaintext read_as(struct pal *by, struct pal *from, struct mail *m,
					 const char *text)
{
	struct envelope_plaintext o;
	struct err e;
	int rv = pal_read(by, from, m, &o, &e);

	if (rv)
		fail_msg("%s: %s", text, e.msg);
	assert_int_equal(o.content.len, strlen(text));
	assert_memory_equal(o.content.data, text, o.content.len);
	prim_wipe_buf(&o.content);
	mail_release(m);
	return o;
}

static void talk(void **state)
{
	unsigned suites = *(unsigned *)*state;
	struct envelope_plaintext o;
	struct mail m[3];
	struct err e;

	meet(suites, suites);
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, PAL_NOW),
			 SESSIONS_NONE);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, PAL_NOW),
			 SESSIONS_READY);
	m[0] = write_to(&ann, &bob, "one");
	m[1] = write_to(&ann, &bob, "two");
	assert_int_equal(m[0].kind, E2EE_KEY_EXCHANGE);
	assert_int_equal(m[1].kind, E2EE_KEY_EXCHANGE);
	o = read_as(&bob, &ann, &m[1], "two");
	assert_true(o.keyring_changed);
	o = read_as(&bob, &ann, &m[0], "one");
	assert_false(o.keyring_changed);
	assert_int_equal(bob.sessions[0].n, 1);
	m[0] = write_to(&bob, &ann, "three");
	assert_int_equal(m[0].kind, E2EE_RATCHET_MESSAGE);
	read_as(&ann, &bob, &m[0], "three");
	m[0] = write_to(&ann, &bob, "");
	assert_int_equal(m[0].kind, E2EE_RATCHET_MESSAGE);
	read_as(&bob, &ann, &m[0], "");
	part();
}

/* Both rows, as the store would have them. */
static struct buf rows_of(struct pal *p, const struct pal *with)
{
	struct buf b = BUF_INIT;

	session_set_encode(&p->sessions[with->number], &b);
	keyring_encode(&p->keyring, &b);
	return b;
}

/* It does not open, and leaves no trace. */
static void refused(struct pal *by, struct pal *from, const struct mail *m, int want)
{
	struct buf before = rows_of(by, from), after;
	struct envelope_plaintext o;
	struct err e;
	int rv = pal_read(by, from, m, &o, &e);

	after = rows_of(by, from);
	if (rv != want)
		fail_msg("%s, not %s: %s", err_name(rv), err_name(want), e.msg);
	assert_int_equal(o.content.len, 0);
	assert_int_equal(before.len, after.len);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&before);
	buf_release(&after);
}

/* A session that has gone both ways. */
static void meet_and_talk(void)
{
	struct mail m;
	struct err e;

	meet(SUITES_ALL, SUITES_ALL);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	m = write_to(&ann, &bob, "hello");
	read_as(&bob, &ann, &m, "hello");
	m = write_to(&bob, &ann, "hello");
	read_as(&ann, &bob, &m, "hello");
}

static void crossed_handshakes_meet(void **state)
{
	struct mail a, b;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	assert_int_equal(pal_begin(&bob, &ann, &e), 0);
	a = write_to(&ann, &bob, "a");
	b = write_to(&bob, &ann, "b");
	read_as(&bob, &ann, &a, "a");
	read_as(&ann, &bob, &b, "b");
	assert_int_equal(ann.sessions[1].n, 2);
	assert_int_equal(bob.sessions[0].n, 2);
	a = write_to(&ann, &bob, "now on one");
	read_as(&bob, &ann, &a, "now on one");
	b = write_to(&bob, &ann, "the same");
	read_as(&ann, &bob, &b, "the same");
	assert_memory_equal(ann.sessions[1].list[0]->ek, bob.sessions[0].list[0]->ek, PRIM_KEY);
	part();
}

static void handshakes_are_answered_once(void **state)
{
	struct mail first, second;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	first = write_to(&ann, &bob, "first");
	second = write_to(&ann, &bob, "second");
	assert_true(read_as(&bob, &ann, &second, "second").keyring_changed);
	/* The session is lost, and somebody plays an old message again. */
	session_set_release(&bob.sessions[0]);
	refused(&bob, &ann, &first, ERR_NO_SESSION);
	assert_true(keyring_delete_used(&bob.keyring));
	assert_false(keyring_delete_used(&bob.keyring));
	refused(&bob, &ann, &first, ERR_PREKEY);
	mail_release(&first);
	part();
}

/* The last resort is used again and again; its handshakes are remembered with it. */
static void last_resort_is_not_played_again(void **state)
{
	struct mail m;
	struct envelope_plaintext o;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	bob.next_one = bob.shard.n_one_time;
	bob.next_kem = bob.shard.n_kem - 1;
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	m = write_to(&ann, &bob, "once");
	assert_int_equal(pal_read(&bob, &ann, &m, &o, &e), 0);
	prim_wipe_buf(&o.content);
	assert_false(keyring_delete_used(&bob.keyring));
	refused(&bob, &ann, &m, ERR_REPEATED);
	session_set_release(&bob.sessions[0]);
	refused(&bob, &ann, &m, ERR_NO_SESSION);
	mail_release(&m);
	part();
}

/* Each bit of a key and of a body, one after the other. */
static void every_bit_of(struct mail *m, const char *text)
{
	struct buf before = rows_of(&bob, &ann), after;
	struct envelope_plaintext o;
	struct err e;
	size_t i;

	for (i = 0; i < m->key.len * 8; i++) {
		m->key.data[i / 8] ^= (uint8_t)(1u << i % 8);
		assert_int_not_equal(pal_read(&bob, &ann, m, &o, &e), 0);
		m->key.data[i / 8] ^= (uint8_t)(1u << i % 8);
	}
	for (i = 0; i < m->body.len * 8; i++) {
		m->body.data[i / 8] ^= (uint8_t)(1u << i % 8);
		assert_int_equal(pal_read(&bob, &ann, m, &o, &e), ERR_CHECKSUM);
		m->body.data[i / 8] ^= (uint8_t)(1u << i % 8);
	}
	after = rows_of(&bob, &ann);
	assert_int_equal(before.len, after.len);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&before);
	buf_release(&after);
	read_as(&bob, &ann, m, text);
}

static void every_bit_counts(void **state)
{
	struct mail m;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	bob.lazy = true;
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	m = write_to(&ann, &bob, "a key exchange");
	every_bit_of(&m, "a key exchange");
	m = write_to(&bob, &ann, "answer");
	read_as(&ann, &bob, &m, "answer");
	m = write_to(&ann, &bob, "a new chain");
	every_bit_of(&m, "a new chain");
	m = write_to(&ann, &bob, "the same chain");
	every_bit_of(&m, "the same chain");
	part();
}

static void bodies_belong_to_their_keys(void **state)
{
	struct mail a, b;
	struct buf body;

	(void)state;
	meet_and_talk();
	a = write_to(&ann, &bob, "one");
	b = write_to(&ann, &bob, "other");
	body = a.body;
	a.body = b.body;
	refused(&bob, &ann, &a, ERR_CHECKSUM);
	b.body = body;
	body = a.body;
	a.body = b.body;
	b.body = body;
	a.body.len -= 16;
	refused(&bob, &ann, &a, ERR_CHECKSUM);
	a.body.len = 0;
	refused(&bob, &ann, &a, ERR_CHECKSUM);
	a.body.len = b.body.len;
	read_as(&bob, &ann, &a, "one");
	read_as(&bob, &ann, &b, "other");
	part();
}

static void weaker_suites_are_refused(void **state)
{
	struct prekey_bundle b;
	struct mail m;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	/* The server hands out keys of suite 1 to a device that could do better. */
	pal_hand_out(&bob, SUITE_CLASSIC, &b);
	assert_int_equal(session_set_initiate(&ann.sessions[1], &ann.self, &bob.peer, &b, PAL_NOW,
					      ann.rand, &e),
			 ERR_DOWNGRADE);
	/* Or it shows one side a list without suite 2. */
	bob.peer.suites = 1u << SUITE_CLASSIC;
	assert_int_equal(session_set_initiate(&ann.sessions[1], &ann.self, &bob.peer, &b, PAL_NOW,
					      ann.rand, &e),
			 0);
	m = write_to(&ann, &bob, "talked down");
	refused(&bob, &ann, &m, ERR_DOWNGRADE);
	mail_release(&m);
	/* A session of suite 1 does not send once the peer lists suite 2. */
	bob.peer.suites = SUITES_ALL;
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, PAL_NOW),
			 SESSIONS_NONE);
	part();
	meet(1u << SUITE_CLASSIC, 1u << SUITE_CLASSIC);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	m = write_to(&ann, &bob, "x");
	m.key.data[0] = SUITE_HYBRID;
	refused(&bob, &ann, &m, ERR_VERSION);
	m.key.data[0] = 3;
	refused(&bob, &ann, &m, ERR_VERSION);
	m.key.data[0] = 0;
	refused(&bob, &ann, &m, ERR_FORMAT);
	mail_release(&m);
	part();
}

static void changed_bundles_are_refused(void **state)
{
	struct prekey_bundle good, b;
	struct session_set *s = &ann.sessions[1];
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	pal_hand_out(&bob, SUITE_HYBRID, &good);
#define BEGIN() session_set_initiate(s, &ann.self, &bob.peer, &b, PAL_NOW, ann.rand, &e)
	b = good;
	b.has_kem = false;
	assert_int_equal(BEGIN(), ERR_INVALID);
	b = good;
	b.kem = ann.shard.kem[0]; /* signed, by somebody else */
	assert_int_equal(BEGIN(), ERR_SIGNATURE);
	b = good;
	b.kem.id++;
	assert_int_equal(BEGIN(), ERR_SIGNATURE);
	b = good;
	b.kem.kind = PREKEY_LAST_RESORT;
	assert_int_equal(BEGIN(), ERR_SIGNATURE);
	b = good;
	b.signed_key.key[3] ^= 1;
	assert_int_equal(BEGIN(), ERR_SIGNATURE);
	b = good;
	b.identity[0] ^= 1;
	assert_int_equal(BEGIN(), ERR_IDENTITY);
	b = good;
	b.device++;
	assert_int_equal(BEGIN(), ERR_IDENTITY);
	b = good;
	memset(b.one_time.key, 0, PRIM_KEY); /* of small order */
	assert_int_equal(BEGIN(), ERR_INVALID);
	memset(b.one_time.key, 0xff, PRIM_KEY); /* another spelling of 2^255 - 1 mod p */
	assert_int_equal(BEGIN(), ERR_INVALID);
	assert_int_equal(s->n, 0);
	b = good;
	b.has_one_time = false; /* allowed: none may be left */
	assert_int_equal(BEGIN(), 0);
#undef BEGIN
	part();
}

static void identity_is_the_lists(void **state)
{
	struct mail m;
	struct err e;

	(void)state;
	meet(SUITES_ALL, SUITES_ALL);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	m = write_to(&ann, &bob, "x");
	ann.peer.ik[0] ^= 1;
	refused(&bob, &ann, &m, ERR_IDENTITY);
	ann.peer.ik[0] ^= 1;
	ann.peer.account++; /* suite 2 binds account and device too */
	refused(&bob, &ann, &m, ERR_CHECKSUM);
	ann.peer.account--;
	read_as(&bob, &ann, &m, "x");
	/* A device that became another one is no more spoken to. */
	ann.peer.ik[0] ^= 1;
	assert_int_equal(session_set_status(&bob.sessions[0], &bob.self, &ann.peer, PAL_NOW),
			 SESSIONS_NONE);
	part();
}

static void sessions_age(void **state)
{
	const uint64_t month = 30 * KEYRING_DAY_MS;
	struct session_set *s = &ann.sessions[1];
	struct mail m;
	struct err e;

	(void)state;
#define NEED(now) session_set_status(s, &ann.self, &bob.peer, now)
	meet(SUITES_ALL, SUITES_ALL);
	assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	assert_int_equal(NEED(PAL_NOW + month), SESSIONS_READY);
	assert_int_equal(NEED(PAL_NOW + month + 1), SESSIONS_NONE); /* no answer */
	m = write_to(&ann, &bob, "x");
	read_as(&bob, &ann, &m, "x");
	m = write_to(&bob, &ann, "y");
	read_as(&ann, &bob, &m, "y");
	assert_int_equal(NEED(PAL_NOW + month), SESSIONS_READY);
	assert_int_equal(NEED(PAL_NOW + month + 1), SESSIONS_STALE);
	assert_int_equal(NEED(PAL_NOW - month), SESSIONS_READY); /* a clock set back */
	s->list[0]->sent = SESSIONS_RENEW_MESSAGES;
	assert_int_equal(NEED(PAL_NOW), SESSIONS_STALE);
#undef NEED
	part();
}

static void archive_has_an_end(void **state)
{
	struct mail m, old;
	unsigned i;
	struct err e;

	(void)state;
	meet_and_talk();
	old = write_to(&bob, &ann, "of the first session");
	for (i = 0; i < SESSIONS_ARCHIVED; i++) {
		assert_int_equal(pal_begin(&ann, &bob, &e), 0);
		m = write_to(&ann, &bob, "begun again");
		read_as(&bob, &ann, &m, "begun again");
	}
	assert_int_equal(ann.sessions[1].n, 1 + SESSIONS_ARCHIVED);
	read_as(&ann, &bob, &old, "of the first session");
	m = write_to(&bob, &ann, "of the last"); /* makes that one active again */
	read_as(&ann, &bob, &m, "of the last");
	old = write_to(&bob, &ann, "too late");
	for (i = 0; i < 1 + SESSIONS_ARCHIVED; i++)
		assert_int_equal(pal_begin(&ann, &bob, &e), 0);
	refused(&ann, &bob, &old, ERR_CHECKSUM);
	mail_release(&old);
	part();
}

static void silence_is_answered_by_a_heartbeat(void **state)
{
	struct envelope_plaintext o;
	struct mail m;
	unsigned i, beats = 0;

	(void)state;
	meet_and_talk();
	for (i = 0; i < 3 * SESSIONS_HEARTBEAT; i++) {
		m = write_to(&ann, &bob, "no answer?");
		o = read_as(&bob, &ann, &m, "no answer?");
		assert_int_equal(o.heartbeat, i == SESSIONS_HEARTBEAT);
		beats += o.heartbeat;
	}
	assert_int_equal(beats, 1);
	m = write_to(&bob, &ann, NULL);
	assert_int_equal(m.body.len, 0);
	assert_true(read_as(&ann, &bob, &m, "").empty);
	part();
}

static void one_body_for_all_or_none(void **state)
{
	struct envelope_recipient each[2] = { { &bob.peer, &ann.sessions[1], 0, BUF_INIT },
					      { &ann.peer, &ann.sessions[0], 0, BUF_INIT } };
	struct buf body = BUF_INIT, before, after;
	unsigned failed = 9;
	struct err e;

	(void)state;
	meet_and_talk();
	before = rows_of(&ann, &bob);
	buf_puts(&body, "before");
	/* There is no session with the second device. */
	assert_int_equal(
		envelope_encrypt(&ann.self, each, 2, "x", 1, PAL_NOW, ann.rand, &body, &failed, &e),
		ERR_NO_SESSION);
	assert_int_equal(failed, 1);
	assert_int_equal(body.len, 6);
	assert_int_equal(each[0].key.len + each[1].key.len, 0);
	after = rows_of(&ann, &bob);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&body);
	buf_release(&before);
	buf_release(&after);
	part();
}

int main(void)
{
	static unsigned classic = 1u << SUITE_CLASSIC, all = SUITES_ALL;
	const struct CMUnitTest tests[] = {
		{ "talk in suite 1", talk, NULL, NULL, &classic },
		{ "talk in suite 2", talk, NULL, NULL, &all },
		cmocka_unit_test(crossed_handshakes_meet),
		cmocka_unit_test(handshakes_are_answered_once),
		cmocka_unit_test(last_resort_is_not_played_again),
		cmocka_unit_test(every_bit_counts),
		cmocka_unit_test(bodies_belong_to_their_keys),
		cmocka_unit_test(weaker_suites_are_refused),
		cmocka_unit_test(changed_bundles_are_refused),
		cmocka_unit_test(identity_is_the_lists),
		cmocka_unit_test(sessions_age),
		cmocka_unit_test(archive_has_an_end),
		cmocka_unit_test(silence_is_answered_by_a_heartbeat),
		cmocka_unit_test(one_body_for_all_or_none),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
