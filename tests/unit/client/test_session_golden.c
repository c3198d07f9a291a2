/* A talk between three devices as tests/golden/e2ee/session.json has it: keys, bundles,
 * the random bytes that were drawn, every message, and who could read what in which
 * order.  Whoever implements the profile can play it again, from both ends.
 *
 * rows.json has the rows that a client's store keeps, as version 1 writes them: devices
 * must read them for ever.  QUIPU_GOLDEN=write makes the files anew: only for a new
 * version. */
#include "base/assert.h"
#include "tests/lib/golden.h"
#include "tests/lib/e2ee_device.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/"
#define SET(o, name, value) AZ(json_object_set_new(o, name, value))

enum { ANN, BOB, CAT, PALS }; /* Cat's device knows suite 1 alone */
static const char *const names[PALS] = { "ann", "bob", "cat" };
static struct pal pals[PALS];
static json_t *steps;

/* ---- dice that write down what they gave */

struct tape {
	struct rand r, from;
	struct buf drawn;
};

static void tape_fill(struct rand *r, void *p, size_t n)
{
	struct tape *t = (struct tape *)r;

	rand_fill(&t->from, p, n);
	buf_put(&t->drawn, p, n);
}

static struct tape tape = { .r = { .fill = tape_fill } };

static json_t *drawn(void)
{
	json_t *j = golden_hex(tape.drawn.data, tape.drawn.len);

	buf_clear(&tape.drawn);
	return j;
}

/* ---- steps of the story */

static json_t *step(const char *what, unsigned by)
{
	json_t *s = json_object();

	SET(s, "step", json_string(what));
	SET(s, "by", json_string(names[by]));
	AZ(json_array_append_new(steps, s));
	return s;
}

/* The private half of a key in the bundle, as its device has it. */
static void add_secret(json_t *to, const struct pal *of, unsigned kind, uint32_t id)
{
	const struct keyring_key *k = keyring_find(&of->keyring, kind, id);
	json_t *o = json_object();

	AN(k != NULL);
	SET(o, "kind", json_integer(kind));
	SET(o, "id", json_integer(id));
	SET(o, "secret",
	    golden_hex(k->secret, kind < KEYRING_KEM_ONE_TIME ? PRIM_KEY : PRIM_KEM_SEED));
	AZ(json_array_append_new(to, o));
}

static void begin(unsigned by, unsigned with)
{
	struct pal *p = &pals[by], *of = &pals[with];
	json_t *s = step("begin", by), *secrets = json_array();
	struct buf bytes = BUF_INIT;
	struct prekey_bundle b;
	struct err e;

	pal_hand_out(of, suite_negotiate(p->self.suites, of->self.suites), &b);
	assert_int_equal(session_set_initiate(&p->sessions[with], &p->self, &of->peer, &b,
					      p->now_ms, p->rand, &e),
			 0);
	prekey_bundle_encode(&bytes, &b);
	SET(s, "with", json_string(names[with]));
	SET(s, "bundle", golden_hex(bytes.data, bytes.len));
	add_secret(secrets, of, b.signed_key.suite, b.signed_key.id);
	if (b.has_one_time)
		add_secret(secrets, of, KEYRING_ONE_TIME, b.one_time.id);
	if (b.has_kem)
		add_secret(secrets, of,
			   b.kem.kind == PREKEY_LAST_RESORT ? KEYRING_KEM_LAST_RESORT :
							      KEYRING_KEM_ONE_TIME,
			   b.kem.id);
	SET(s, "secrets", secrets);
	SET(s, "random", drawn());
	buf_release(&bytes);
}

/* To one device, or to two. */
static void write_letter(unsigned by, unsigned to, unsigned and_to, const char *text,
			 struct mail *mails)
{
	struct pal *both[2] = { &pals[to], &pals[and_to] };
	unsigned i, n = and_to == by ? 1 : 2;
	json_t *s = step("write", by), *keys = json_array();
	struct err e;

	assert_int_equal(pal_write(&pals[by], both, n, text, mails, &e), 0);
	SET(s, "content", text ? json_string(text) : json_null());
	SET(s, "random", drawn());
	SET(s, "body", golden_hex(mails[0].body.data, mails[0].body.len));
	for (i = 0; i < n; i++) {
		json_t *key = json_object();

		SET(key, "to", json_string(names[mails[i].to]));
		SET(key, "kind", json_integer(mails[i].kind));
		SET(key, "bytes", golden_hex(mails[i].key.data, mails[i].key.len));
		AZ(json_array_append_new(keys, key));
	}
	SET(s, "keys", keys);
}

static void read_letter(const struct mail *m, int want)
{
	json_t *s = step("read", m->to);
	struct envelope_plaintext o;
	struct err e;

	assert_int_equal(pal_read(&pals[m->to], &pals[m->from], m, &o, &e), want);
	SET(s, "from", json_string(names[m->from]));
	SET(s, "kind", json_integer(m->kind));
	SET(s, "bytes", golden_hex(m->key.data, m->key.len));
	SET(s, "body", golden_hex(m->body.data, m->body.len));
	if (want) {
		SET(s, "error", json_string(err_name(want)));
		return;
	}
	SET(s, "content",
	    o.empty ? json_null() : json_stringn((char *)o.content.data, o.content.len));
	prim_wipe_buf(&o.content);
}

/* ---- the story */

static json_t *device(const struct pal *p)
{
	json_t *d = json_object(), *suites = json_array();
	unsigned i;

	for (i = SUITE_HYBRID; i >= SUITE_CLASSIC; i--)
		if (p->self.suites & 1u << i)
			AZ(json_array_append_new(suites, json_integer(i)));
	SET(d, "name", json_string(names[p->number]));
	SET(d, "account", golden_id(p->self.account));
	SET(d, "device", json_integer(p->self.device));
	SET(d, "suites", suites);
	SET(d, "ikSeed", golden_hex(p->self.ik.secret, SIGN_SEED_LEN));
	SET(d, "ik", golden_hex(p->self.ik.public, PRIM_KEY));
	return d;
}

static json_t *people(void)
{
	json_t *devices = json_array();
	unsigned i;

	rand_seeded(&tape.from, 2026);
	for (i = 0; i < PALS; i++) {
		pal_init(&pals[i], i, i == CAT ? 1u << SUITE_CLASSIC : SUITES_ALL, 7);
		pals[i].rand = &tape.r;
		AZ(json_array_append_new(devices, device(&pals[i])));
	}
	return devices;
}

static void talk(void)
{
	struct mail first[2], m[8];
	unsigned i;

	begin(ANN, BOB);
	begin(ANN, CAT);
	write_letter(ANN, BOB, CAT, "Hello, both of you", first);
	write_letter(ANN, BOB, ANN, "and one for Bob", &m[0]);
	read_letter(&m[0], 0); /* the second one first: the exchange is in both */
	read_letter(&first[0], 0);
	read_letter(&first[1], 0);
	read_letter(&first[0], ERR_REPEATED);
	write_letter(BOB, ANN, BOB, "Hello, Ann", &m[1]);
	write_letter(CAT, ANN, CAT, "", &m[2]);
	read_letter(&m[1], 0);
	read_letter(&m[2], 0);
	mail_release(&first[0]);
	mail_release(&first[1]);
	write_letter(ANN, CAT, BOB, "one body, two suites", first);
	write_letter(ANN, BOB, ANN, "early", &m[3]);
	write_letter(ANN, BOB, ANN, "late", &m[4]);
	read_letter(&m[4], 0);
	write_letter(BOB, ANN, BOB, NULL, &m[5]); /* an empty one */
	read_letter(&m[5], 0);
	write_letter(ANN, BOB, ANN, "in the next chain", &m[6]);
	read_letter(&m[6], 0);
	read_letter(&m[3], 0); /* out of the chain before */
	read_letter(&first[0], 0);
	read_letter(&first[1], 0);
	mail_release(&first[0]);
	mail_release(&first[1]);
	for (i = 0; i < 7; i++)
		mail_release(&m[i]);
}

/* Both begin at once; one of them gets the last resort and no one-time key. */
static void crossed(void)
{
	struct mail m[4];
	unsigned i;

	pals[BOB].next_one = pals[BOB].shard.n_one_time;
	pals[BOB].next_kem = pals[BOB].shard.n_kem - 1;
	begin(ANN, BOB);
	begin(BOB, ANN);
	write_letter(ANN, BOB, ANN, "Ann begins", &m[0]);
	write_letter(BOB, ANN, BOB, "Bob begins", &m[1]);
	read_letter(&m[0], 0);
	read_letter(&m[1], 0);
	write_letter(ANN, BOB, ANN, "on whose session?", &m[2]);
	read_letter(&m[2], 0);
	write_letter(BOB, ANN, BOB, "on the same", &m[3]);
	read_letter(&m[3], 0);
	for (i = 0; i < 4; i++)
		mail_release(&m[i]);
}

static json_t *rows(void)
{
	static const char *const what[] = { "identity", "keyring", "sessions" };
	json_t *o = json_object();
	struct buf b[3] = { BUF_INIT, BUF_INIT, BUF_INIT };
	unsigned i;

	identity_encode(&pals[ANN].self, &b[0]);
	pals[ANN].keyring.n = 12; /* a few of them do */
	keyring_encode(&pals[ANN].keyring, &b[1]);
	session_set_encode(&pals[ANN].sessions[BOB], &b[2]);
	for (i = 0; i < 3; i++) {
		SET(o, what[i], golden_hex(b[i].data, b[i].len));
		buf_release(&b[i]);
	}
	return o;
}

static void talk_is_as_published(void **state)
{
	json_t *doc = json_object();
	unsigned i;

	(void)state;
	steps = json_array();
	SET(doc, "devices", people());
	SET(doc, "steps", steps);
	talk();
	crossed();
	assert_true(golden_same(GOLDEN "session.json", doc));
	assert_true(golden_same(GOLDEN "rows.json", rows()));
	for (i = 0; i < PALS; i++)
		pal_release(&pals[i]);
	buf_release(&tape.drawn);
}

/* What version 1 wrote is read, and written again to the same bytes. */
static void rows_of_version_1_are_read(void **state)
{
	json_error_t e;
	json_t *doc = json_load_file(GOLDEN "rows.json", 0, &e);
	struct buf in = BUF_INIT, out = BUF_INIT;
	struct device_identity identity;
	struct session_set sessions;
	struct keyring keyring;

	(void)state;
	assert_non_null(doc);
	assert_true(golden_bytes(&in, json_object_get(doc, "identity")));
	assert_int_equal(identity_decode(&identity, in.data, in.len, NULL), 0);
	identity_encode(&identity, &out);
	assert_true(golden_bytes(&in, json_object_get(doc, "keyring")));
	assert_int_equal(keyring_decode(&keyring, in.data + out.len, in.len - out.len, NULL), 0);
	keyring_encode(&keyring, &out);
	assert_true(golden_bytes(&in, json_object_get(doc, "sessions")));
	assert_int_equal(session_set_decode(&sessions, in.data + out.len, in.len - out.len, NULL),
			 0);
	assert_true(sessions.n > 1);
	session_set_encode(&sessions, &out);
	assert_int_equal(in.len, out.len);
	assert_memory_equal(in.data, out.data, in.len);
	identity_release(&identity);
	keyring_release(&keyring);
	session_set_release(&sessions);
	buf_release(&in);
	buf_release(&out);
	json_decref(doc);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(talk_is_as_published),
		cmocka_unit_test(rows_of_version_1_are_read),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
