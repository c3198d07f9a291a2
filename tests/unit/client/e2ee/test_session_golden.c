/* Known-answer test of a conversation between three devices. tests/golden/e2ee/session.json records
 * the keys, prekey bundles, random bytes, messages and decryption results in order, so that another
 * implementation can replay either side.
 *
 * rows.json contains store rows in format version 1, which clients must always be able to read.
 * QUIPU_GOLDEN=write regenerates both files; do that only for a new format version. */
#include "base/assert.h"
#include "tests/lib/golden.h"
#include "tests/lib/e2ee_device.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/"
#define SET(o, name, value) AZ(json_object_set_new(o, name, value))

enum { ANN, BOB, CAT, DEVICES }; /* Cat's device supports only suite 1 */
static const char *const names[DEVICES] = { "ann", "bob", "cat" };
static struct e2ee_device devices[DEVICES];
static json_t *steps;

/* ---- a random generator that records its output */

struct recording_rng {
	struct rand r, from;
	struct buf recorded;
};

static void recording_fill(struct rand *r, void *p, size_t n)
{
	struct recording_rng *t = (struct recording_rng *)r;

	rand_fill(&t->from, p, n);
	buf_put(&t->recorded, p, n);
}

static struct recording_rng recorder = { .r = { .fill = recording_fill } };

static json_t *take_recorded_bytes(void)
{
	json_t *j = golden_hex(recorder.recorded.data, recorder.recorded.len);

	buf_clear(&recorder.recorded);
	return j;
}

/* ---- operations that append a step to the transcript */

static json_t *add_step(const char *name, unsigned actor)
{
	json_t *s = json_object();

	SET(s, "step", json_string(name));
	SET(s, "by", json_string(names[actor]));
	AZ(json_array_append_new(steps, s));
	return s;
}

/* Records the private key of one prekey in the bundle. */
static void add_secret(json_t *to, const struct e2ee_device *owner, unsigned kind, uint32_t id)
{
	const struct keyring_key *k = keyring_find(&owner->keyring, kind, id);
	json_t *o = json_object();

	AN(k != NULL);
	SET(o, "kind", json_integer(kind));
	SET(o, "id", json_integer(id));
	SET(o, "secret",
	    golden_hex(k->secret, kind < KEYRING_KEM_ONE_TIME ? PRIM_KEY : PRIM_KEM_SEED));
	AZ(json_array_append_new(to, o));
}

static void start_session(unsigned actor, unsigned peer_index)
{
	struct e2ee_device *p = &devices[actor], *owner = &devices[peer_index];
	json_t *s = add_step("begin", actor), *secrets = json_array();
	struct buf bytes = BUF_INIT;
	struct prekey_bundle b;
	struct err e;

	e2ee_device_claim_bundle(owner, suite_negotiate(p->self.suites, owner->self.suites), &b);
	assert_int_equal(session_set_initiate(&p->sessions[peer_index], &p->self, &owner->peer, &b,
					      p->now_ms, p->rand, &e),
			 0);
	prekey_bundle_encode(&bytes, &b);
	SET(s, "with", json_string(names[peer_index]));
	SET(s, "bundle", golden_hex(bytes.data, bytes.len));
	add_secret(secrets, owner, b.signed_key.suite, b.signed_key.id);
	if (b.has_one_time)
		add_secret(secrets, owner, KEYRING_ONE_TIME, b.one_time.id);
	if (b.has_kem)
		add_secret(secrets, owner,
			   b.kem.kind == PREKEY_LAST_RESORT ? KEYRING_KEM_LAST_RESORT :
							      KEYRING_KEM_ONE_TIME,
			   b.kem.id);
	SET(s, "secrets", secrets);
	SET(s, "random", take_recorded_bytes());
	buf_release(&bytes);
}

/* Encrypts a message for `to` and `second_to`. Pass the sender as `second_to` if there is only one
 * recipient. */
static void encrypt_message(unsigned actor, unsigned to, unsigned second_to, const char *text,
			    struct sent_envelope *envelopes)
{
	struct e2ee_device *both[2] = { &devices[to], &devices[second_to] };
	unsigned i, n = second_to == actor ? 1 : 2;
	json_t *s = add_step("write", actor), *keys = json_array();
	struct err e;

	assert_int_equal(e2ee_device_encrypt(&devices[actor], both, n, text, envelopes, &e), 0);
	SET(s, "content", text ? json_string(text) : json_null());
	SET(s, "random", take_recorded_bytes());
	SET(s, "body", golden_hex(envelopes[0].body.data, envelopes[0].body.len));
	for (i = 0; i < n; i++) {
		json_t *key = json_object();

		SET(key, "to", json_string(names[envelopes[i].to]));
		SET(key, "kind", json_integer(envelopes[i].kind));
		SET(key, "bytes", golden_hex(envelopes[i].key.data, envelopes[i].key.len));
		AZ(json_array_append_new(keys, key));
	}
	SET(s, "keys", keys);
}

static void decrypt_message(const struct sent_envelope *m, int want)
{
	json_t *s = add_step("read", m->to);
	struct envelope_plaintext o;
	struct err e;

	assert_int_equal(e2ee_device_decrypt(&devices[m->to], &devices[m->from], m, &o, &e), want);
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

/* ---- the conversation */

static json_t *device_json(const struct e2ee_device *p)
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

static json_t *init_devices(void)
{
	json_t *list = json_array();
	unsigned i;

	rand_seeded(&recorder.from, 2026);
	for (i = 0; i < DEVICES; i++) {
		e2ee_device_init(&devices[i], i, i == CAT ? 1u << SUITE_CLASSIC : SUITES_ALL, 7);
		devices[i].rand = &recorder.r;
		AZ(json_array_append_new(list, device_json(&devices[i])));
	}
	return list;
}

static void run_conversation(void)
{
	struct sent_envelope first[2], m[8];
	unsigned i;

	start_session(ANN, BOB);
	start_session(ANN, CAT);
	encrypt_message(ANN, BOB, CAT, "Hello, both of you", first);
	encrypt_message(ANN, BOB, ANN, "and one for Bob", &m[0]);
	decrypt_message(&m[0], 0); /* out of order; both messages carry the key exchange */
	decrypt_message(&first[0], 0);
	decrypt_message(&first[1], 0);
	decrypt_message(&first[0], ERR_REPEATED);
	encrypt_message(BOB, ANN, BOB, "Hello, Ann", &m[1]);
	encrypt_message(CAT, ANN, CAT, "", &m[2]);
	decrypt_message(&m[1], 0);
	decrypt_message(&m[2], 0);
	sent_envelope_release(&first[0]);
	sent_envelope_release(&first[1]);
	encrypt_message(ANN, CAT, BOB, "one body, two suites", first);
	encrypt_message(ANN, BOB, ANN, "early", &m[3]);
	encrypt_message(ANN, BOB, ANN, "late", &m[4]);
	decrypt_message(&m[4], 0);
	encrypt_message(BOB, ANN, BOB, NULL, &m[5]); /* an empty message */
	decrypt_message(&m[5], 0);
	encrypt_message(ANN, BOB, ANN, "in the next chain", &m[6]);
	decrypt_message(&m[6], 0);
	decrypt_message(&m[3], 0); /* a late message from the previous chain */
	decrypt_message(&first[0], 0);
	decrypt_message(&first[1], 0);
	sent_envelope_release(&first[0]);
	sent_envelope_release(&first[1]);
	for (i = 0; i < 7; i++)
		sent_envelope_release(&m[i]);
}

/* Ann and Bob start sessions simultaneously. Bob's one-time prekeys are exhausted, so Ann gets the
 * last-resort key. */
static void run_simultaneous_start(void)
{
	struct sent_envelope m[4];
	unsigned i;

	devices[BOB].next_one_time = devices[BOB].published.n_one_time;
	devices[BOB].next_kem = devices[BOB].published.n_kem - 1;
	start_session(ANN, BOB);
	start_session(BOB, ANN);
	encrypt_message(ANN, BOB, ANN, "Ann begins", &m[0]);
	encrypt_message(BOB, ANN, BOB, "Bob begins", &m[1]);
	decrypt_message(&m[0], 0);
	decrypt_message(&m[1], 0);
	encrypt_message(ANN, BOB, ANN, "on whose session?", &m[2]);
	decrypt_message(&m[2], 0);
	encrypt_message(BOB, ANN, BOB, "on the same", &m[3]);
	decrypt_message(&m[3], 0);
	for (i = 0; i < 4; i++)
		sent_envelope_release(&m[i]);
}

static json_t *rows_json(void)
{
	static const char *const name[] = { "identity", "keyring", "sessions" };
	json_t *o = json_object();
	struct buf b[3] = { BUF_INIT, BUF_INIT, BUF_INIT };
	unsigned i;

	identity_encode(&devices[ANN].self, &b[0]);
	devices[ANN].keyring.n = 12; /* a few keys are enough for the golden file */
	keyring_encode(&devices[ANN].keyring, &b[1]);
	session_set_encode(&devices[ANN].sessions[BOB], &b[2]);
	for (i = 0; i < 3; i++) {
		SET(o, name[i], golden_hex(b[i].data, b[i].len));
		buf_release(&b[i]);
	}
	return o;
}

static void conversation_matches_golden_file(void **state)
{
	json_t *doc = json_object();
	unsigned i;

	(void)state;
	steps = json_array();
	SET(doc, "devices", init_devices());
	SET(doc, "steps", steps);
	run_conversation();
	run_simultaneous_start();
	assert_true(golden_matches(GOLDEN "session.json", doc));
	assert_true(golden_matches(GOLDEN "rows.json", rows_json()));
	for (i = 0; i < DEVICES; i++)
		e2ee_device_release(&devices[i]);
	buf_release(&recorder.recorded);
}

/* Rows of version 1 decode, and encode to the same bytes again. */
static void version_1_rows_round_trip(void **state)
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
		cmocka_unit_test(conversation_matches_golden_file),
		cmocka_unit_test(version_1_rows_round_trip),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
