/* Tests encrypted sessions between two devices, Ann and Bob: session setup by one or both sides,
 * replayed, late and modified messages, downgrade attempts, and session renewal. */
#include "client/e2ee/pairwise/handshake.h"
#include "tests/lib/e2ee_device.h"

#include <openssl/bn.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static struct e2ee_device ann, bob;

static void init_devices(unsigned ann_suites, unsigned bob_suites)
{
	e2ee_device_init(&ann, 0, ann_suites, 1);
	e2ee_device_init(&bob, 1, bob_suites, 1);
}

/* Adds the point of order 2 to an X25519 key, which maps u to 1/u and changes no shared secret. */
static void make_equivalent(uint8_t key[PRIM_KEY])
{
	BIGNUM *u = BN_lebin2bn(key, PRIM_KEY, NULL), *p = BN_new();

	assert_true(BN_set_bit(p, 255) && BN_sub_word(p, 19) && BN_mod_inverse(u, u, p, NULL));
	assert_int_equal(BN_bn2lebinpad(u, key, PRIM_KEY), PRIM_KEY);
	BN_free(p);
	BN_free(u);
}

static void release_devices(void)
{
	e2ee_device_release(&ann);
	e2ee_device_release(&bob);
}

static struct sent_envelope encrypt_to(struct e2ee_device *from, struct e2ee_device *to,
				       const char *text)
{
	struct sent_envelope m;
	struct err e;
	int rv = e2ee_device_encrypt(from, &to, 1, text, &m, &e);

	if (rv)
		fail_msg("%s", e.msg);
	return m;
}

/* Decrypts the message, checks that it equals `text`, and releases it. */
static struct envelope_plaintext assert_decrypts(struct e2ee_device *recipient,
						 struct e2ee_device *from, struct sent_envelope *m,
						 const char *text)
{
	struct envelope_plaintext o;
	struct err e;
	int rv = e2ee_device_decrypt(recipient, from, m, &o, &e);

	if (rv)
		fail_msg("%s: %s", text, e.msg);
	assert_int_equal(o.content.len, strlen(text));
	assert_memory_equal(o.content.data, text, o.content.len);
	prim_wipe_buf(&o.content);
	sent_envelope_release(m);
	return o;
}

static void messages_round_trip(void **state)
{
	unsigned suites = *(unsigned *)*state;
	struct envelope_plaintext o;
	struct sent_envelope m[3];
	struct err e;

	init_devices(suites, suites);
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, E2EE_START_MS),
			 SESSION_NONE);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, E2EE_START_MS),
			 SESSION_READY);
	m[0] = encrypt_to(&ann, &bob, "one");
	m[1] = encrypt_to(&ann, &bob, "two");
	assert_int_equal(m[0].kind, E2EE_KEY_EXCHANGE);
	assert_int_equal(m[1].kind, E2EE_KEY_EXCHANGE);
	o = assert_decrypts(&bob, &ann, &m[1], "two");
	assert_true(o.keyring_changed);
	o = assert_decrypts(&bob, &ann, &m[0], "one");
	assert_false(o.keyring_changed);
	assert_int_equal(bob.sessions[0].n, 1);
	m[0] = encrypt_to(&bob, &ann, "three");
	assert_int_equal(m[0].kind, E2EE_RATCHET_MESSAGE);
	assert_decrypts(&ann, &bob, &m[0], "three");
	m[0] = encrypt_to(&ann, &bob, "");
	assert_int_equal(m[0].kind, E2EE_RATCHET_MESSAGE);
	assert_decrypts(&bob, &ann, &m[0], "");
	release_devices();
}

/* Serializes the device's keyring and its sessions with one peer. */
static struct buf serialize_state(struct e2ee_device *p, const struct e2ee_device *other)
{
	struct buf b = BUF_INIT;

	session_set_encode(&p->sessions[other->number], &b);
	keyring_encode(&p->keyring, &b);
	return b;
}

/* Checks that decryption fails with `want` and does not change the recipient's state. */
static void assert_rejected(struct e2ee_device *recipient, struct e2ee_device *from,
			    const struct sent_envelope *m, int want)
{
	struct buf before = serialize_state(recipient, from), after;
	struct envelope_plaintext o;
	struct err e;
	int rv = e2ee_device_decrypt(recipient, from, m, &o, &e);

	after = serialize_state(recipient, from);
	if (rv != want)
		fail_msg("got %s, expected %s: %s", err_name(rv), err_name(want), e.msg);
	assert_int_equal(o.content.len, 0);
	assert_int_equal(before.len, after.len);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&before);
	buf_release(&after);
}

/* Creates both devices and exchanges one message in each direction. */
static void establish_session(void)
{
	struct sent_envelope m;
	struct err e;

	init_devices(SUITES_ALL, SUITES_ALL);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	m = encrypt_to(&ann, &bob, "hello");
	assert_decrypts(&bob, &ann, &m, "hello");
	m = encrypt_to(&bob, &ann, "hello");
	assert_decrypts(&ann, &bob, &m, "hello");
}

static void simultaneous_handshakes_converge_on_one_session(void **state)
{
	struct sent_envelope a, b;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	assert_int_equal(e2ee_device_start_session(&bob, &ann, &e), 0);
	a = encrypt_to(&ann, &bob, "a");
	b = encrypt_to(&bob, &ann, "b");
	assert_decrypts(&bob, &ann, &a, "a");
	assert_decrypts(&ann, &bob, &b, "b");
	assert_int_equal(ann.sessions[1].n, 2);
	assert_int_equal(bob.sessions[0].n, 2);
	a = encrypt_to(&ann, &bob, "now on one");
	assert_decrypts(&bob, &ann, &a, "now on one");
	b = encrypt_to(&bob, &ann, "the same");
	assert_decrypts(&ann, &bob, &b, "the same");
	assert_memory_equal(ann.sessions[1].list[0]->ek, bob.sessions[0].list[0]->ek, PRIM_KEY);
	release_devices();
}

static void replayed_handshake_is_rejected(void **state)
{
	struct sent_envelope first, second;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	first = encrypt_to(&ann, &bob, "first");
	second = encrypt_to(&ann, &bob, "second");
	assert_true(assert_decrypts(&bob, &ann, &second, "second").keyring_changed);
	/* Bob loses the session, and an attacker replays the key exchange. */
	session_set_release(&bob.sessions[0]);
	assert_rejected(&bob, &ann, &first, ERR_NO_SESSION);
	assert_true(keyring_delete_used(&bob.keyring));
	assert_false(keyring_delete_used(&bob.keyring));
	assert_rejected(&bob, &ann, &first, ERR_PREKEY);
	sent_envelope_release(&first);
	release_devices();
}

/* The last-resort prekey is reusable, so the keyring remembers the handshakes that used it. */
static void replayed_last_resort_handshake_is_rejected(void **state)
{
	struct sent_envelope m;
	struct envelope_plaintext o;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	bob.next_one_time = bob.published.n_one_time;
	bob.next_kem = bob.published.n_kem - 1;
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	m = encrypt_to(&ann, &bob, "once");
	assert_int_equal(e2ee_device_decrypt(&bob, &ann, &m, &o, &e), 0);
	prim_wipe_buf(&o.content);
	assert_false(keyring_delete_used(&bob.keyring));
	assert_rejected(&bob, &ann, &m, ERR_REPEATED);
	session_set_release(&bob.sessions[0]);
	assert_rejected(&bob, &ann, &m, ERR_NO_SESSION);
	make_equivalent(memmem(m.key.data, m.key.len, ann.sessions[1].list[0]->ek, PRIM_KEY));
	assert_rejected(&bob, &ann, &m, ERR_NO_SESSION);
	sent_envelope_release(&m);
	release_devices();
}

/* Checks that flipping any one bit of the key or the body makes decryption fail. */
static void assert_bit_flips_rejected(struct sent_envelope *m, const char *text)
{
	struct buf before = serialize_state(&bob, &ann), after;
	struct envelope_plaintext o;
	struct err e;
	size_t i;

	for (i = 0; i < m->key.len * 8; i++) {
		m->key.data[i / 8] ^= (uint8_t)(1u << i % 8);
		assert_int_not_equal(e2ee_device_decrypt(&bob, &ann, m, &o, &e), 0);
		m->key.data[i / 8] ^= (uint8_t)(1u << i % 8);
	}
	for (i = 0; i < m->body.len * 8; i++) {
		m->body.data[i / 8] ^= (uint8_t)(1u << i % 8);
		assert_int_equal(e2ee_device_decrypt(&bob, &ann, m, &o, &e), ERR_CHECKSUM);
		m->body.data[i / 8] ^= (uint8_t)(1u << i % 8);
	}
	after = serialize_state(&bob, &ann);
	assert_int_equal(before.len, after.len);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&before);
	buf_release(&after);
	assert_decrypts(&bob, &ann, m, text);
}

static void every_bit_is_authenticated(void **state)
{
	struct sent_envelope m;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	bob.lazy = true;
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	m = encrypt_to(&ann, &bob, "a key exchange");
	assert_bit_flips_rejected(&m, "a key exchange");
	m = encrypt_to(&bob, &ann, "reply");
	assert_decrypts(&ann, &bob, &m, "reply");
	m = encrypt_to(&ann, &bob, "a new chain");
	assert_bit_flips_rejected(&m, "a new chain");
	m = encrypt_to(&ann, &bob, "the same chain");
	assert_bit_flips_rejected(&m, "the same chain");
	release_devices();
}

static void swapped_or_truncated_body_is_rejected(void **state)
{
	struct sent_envelope a, b;
	struct buf body;

	(void)state;
	establish_session();
	a = encrypt_to(&ann, &bob, "one");
	b = encrypt_to(&ann, &bob, "other");
	body = a.body;
	a.body = b.body;
	assert_rejected(&bob, &ann, &a, ERR_CHECKSUM);
	b.body = body;
	body = a.body;
	a.body = b.body;
	b.body = body;
	a.body.len -= 16;
	assert_rejected(&bob, &ann, &a, ERR_CHECKSUM);
	a.body.len = 0;
	assert_rejected(&bob, &ann, &a, ERR_CHECKSUM);
	a.body.len = b.body.len;
	assert_decrypts(&bob, &ann, &a, "one");
	assert_decrypts(&bob, &ann, &b, "other");
	release_devices();
}

/* A quantum computer yields every X25519 private key, but not that of the KEM prekey. */
static void handshake_is_secret_from_a_holder_of_all_x25519_keys(void **state)
{
	uint8_t spk[PRIM_KEY], spk_sk[PRIM_KEY], kem[PRIM_KEM_PK], seed[PRIM_KEM_SEED] = { 0 };
	struct handshake sent, derived;
	const struct handshake_secret keys = { spk_sk, NULL, seed, sent.ek, sent.kem_ct };
	struct rand rand;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	rand_seeded(&rand, 1);
	prim_dh_keypair(spk, spk_sk, &rand);
	prim_kem_from_seed(kem, (uint8_t[PRIM_KEM_SK]){ 0 }, seed);
	assert_int_equal(handshake_initiate(&sent, SUITE_HYBRID, &ann.self, &bob.peer,
					    &(struct handshake_public){ spk, NULL, kem }, &rand),
			 0);
	for (; seed[0] < 2; seed[0]++) {
		assert_int_equal(
			handshake_respond(&derived, SUITE_HYBRID, &bob.self, &ann.peer, &keys), 0);
		assert_int_equal(!memcmp(derived.secret, sent.secret, PRIM_KEY), seed[0] == 0);
	}
	release_devices();
}

static void suite_downgrade_is_rejected(void **state)
{
	struct prekey_bundle b;
	struct sent_envelope m;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	/* The server serves a suite 1 bundle although both devices support suite 2. */
	e2ee_device_claim_bundle(&bob, SUITE_CLASSIC, &b);
	assert_int_equal(session_set_initiate(&ann.sessions[1], &ann.self, &bob.peer, &b,
					      E2EE_START_MS, ann.rand, &e),
			 ERR_DOWNGRADE);
	/* The server shows Ann a device list in which Bob lacks suite 2. */
	bob.peer.suites = 1u << SUITE_CLASSIC;
	assert_int_equal(session_set_initiate(&ann.sessions[1], &ann.self, &bob.peer, &b,
					      E2EE_START_MS, ann.rand, &e),
			 0);
	m = encrypt_to(&ann, &bob, "downgraded");
	assert_rejected(&bob, &ann, &m, ERR_DOWNGRADE);
	sent_envelope_release(&m);
	/* A suite 1 session is not used for sending once the peer lists suite 2. */
	bob.peer.suites = SUITES_ALL;
	assert_int_equal(session_set_status(&ann.sessions[1], &ann.self, &bob.peer, E2EE_START_MS),
			 SESSION_NONE);
	release_devices();
	init_devices(1u << SUITE_CLASSIC, 1u << SUITE_CLASSIC);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	m = encrypt_to(&ann, &bob, "x");
	m.key.data[0] = SUITE_HYBRID;
	assert_rejected(&bob, &ann, &m, ERR_VERSION);
	m.key.data[0] = 3;
	assert_rejected(&bob, &ann, &m, ERR_VERSION);
	m.key.data[0] = 0;
	assert_rejected(&bob, &ann, &m, ERR_FORMAT);
	sent_envelope_release(&m);
	release_devices();
}

static void strongest_common_suite_is_chosen(void **state)
{
	const unsigned classic = 1u << SUITE_CLASSIC, hybrid = 1u << SUITE_HYBRID;

	(void)state;
	assert_int_equal(suite_negotiate(SUITES_ALL, SUITES_ALL), SUITE_HYBRID);
	assert_int_equal(suite_negotiate(SUITES_ALL, classic), SUITE_CLASSIC);
	assert_int_equal(suite_negotiate(hybrid, SUITES_ALL), SUITE_HYBRID);
	assert_int_equal(suite_negotiate(hybrid, classic), 0);
}

static void modified_prekey_bundles_are_rejected(void **state)
{
	struct prekey_bundle good, b;
	struct session_set *s = &ann.sessions[1];
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	e2ee_device_claim_bundle(&bob, SUITE_HYBRID, &good);
#define INITIATE() session_set_initiate(s, &ann.self, &bob.peer, &b, E2EE_START_MS, ann.rand, &e)
	b = good;
	b.has_kem = false;
	assert_int_equal(INITIATE(), ERR_INVALID);
	b = good;
	b.kem = ann.published.kem[0]; /* signed by another device */
	assert_int_equal(INITIATE(), ERR_SIGNATURE);
	b = good;
	b.kem.id++;
	assert_int_equal(INITIATE(), ERR_SIGNATURE);
	b = good;
	b.kem.kind = PREKEY_LAST_RESORT;
	assert_int_equal(INITIATE(), ERR_SIGNATURE);
	b = good;
	b.signed_key.key[3] ^= 1;
	assert_int_equal(INITIATE(), ERR_SIGNATURE);
	b = good;
	b.identity[0] ^= 1;
	assert_int_equal(INITIATE(), ERR_IDENTITY);
	b = good;
	b.device++;
	assert_int_equal(INITIATE(), ERR_IDENTITY);
	b = good;
	ann.self.suites = 1u << SUITE_CLASSIC; /* the server cannot upgrade the suite either */
	assert_int_equal(INITIATE(), ERR_DOWNGRADE);
	ann.self.suites = SUITES_ALL;
	b = good;
	memset(b.one_time.key, 0, PRIM_KEY); /* a point of small order */
	assert_int_equal(INITIATE(), ERR_INVALID);
	memset(b.one_time.key, 0xff, PRIM_KEY); /* a non-canonical encoding */
	assert_int_equal(INITIATE(), ERR_INVALID);
	assert_int_equal(s->n, 0);
	b = good;
	b.has_one_time = false; /* allowed, because one-time prekeys can run out */
	assert_int_equal(INITIATE(), 0);
#undef INITIATE
	release_devices();
}

static void identity_must_match_the_device_list(void **state)
{
	struct sent_envelope m;
	struct err e;

	(void)state;
	init_devices(SUITES_ALL, SUITES_ALL);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	m = encrypt_to(&ann, &bob, "x");
	ann.peer.ik[0] ^= 1;
	assert_rejected(&bob, &ann, &m, ERR_IDENTITY);
	ann.peer.ik[0] ^= 1;
	ann.peer.account++; /* suite 2 binds account and device too */
	assert_rejected(&bob, &ann, &m, ERR_CHECKSUM);
	ann.peer.account--;
	assert_decrypts(&bob, &ann, &m, "x");
	/* A session is no longer used for sending once the peer's identity key changes. */
	ann.peer.ik[0] ^= 1;
	assert_int_equal(session_set_status(&bob.sessions[0], &bob.self, &ann.peer, E2EE_START_MS),
			 SESSION_NONE);
	release_devices();
}

static void sessions_expire_by_age_and_message_count(void **state)
{
	const uint64_t month = 30 * KEYRING_DAY_MS;
	struct session_set *s = &ann.sessions[1];
	struct sent_envelope m;
	struct err e;

	(void)state;
#define STATUS_AT(now) session_set_status(s, &ann.self, &bob.peer, now)
	init_devices(SUITES_ALL, SUITES_ALL);
	assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	assert_int_equal(STATUS_AT(E2EE_START_MS + month), SESSION_READY);
	assert_int_equal(STATUS_AT(E2EE_START_MS + month + 1),
			 SESSION_NONE); /* Bob never replied */
	m = encrypt_to(&ann, &bob, "x");
	assert_decrypts(&bob, &ann, &m, "x");
	m = encrypt_to(&bob, &ann, "y");
	assert_decrypts(&ann, &bob, &m, "y");
	assert_int_equal(STATUS_AT(E2EE_START_MS + month), SESSION_READY);
	assert_int_equal(STATUS_AT(E2EE_START_MS + month + 1), SESSION_STALE);
	assert_int_equal(STATUS_AT(E2EE_START_MS - month), SESSION_READY); /* a clock set back */
	s->list[0]->sent = SESSION_RENEW_MESSAGES;
	assert_int_equal(STATUS_AT(E2EE_START_MS), SESSION_STALE);
#undef STATUS_AT
	release_devices();
}

static void archived_sessions_are_limited(void **state)
{
	struct sent_envelope m, old;
	unsigned i;
	struct err e;

	(void)state;
	establish_session();
	old = encrypt_to(&bob, &ann, "first session");
	for (i = 0; i < SESSION_ARCHIVED; i++) {
		assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
		m = encrypt_to(&ann, &bob, "new session");
		assert_decrypts(&bob, &ann, &m, "new session");
	}
	assert_int_equal(ann.sessions[1].n, 1 + SESSION_ARCHIVED);
	assert_decrypts(&ann, &bob, &old, "first session");
	m = encrypt_to(&bob, &ann, "last session"); /* makes the last session active again */
	assert_decrypts(&ann, &bob, &m, "last session");
	old = encrypt_to(&bob, &ann, "too late");
	for (i = 0; i < 1 + SESSION_ARCHIVED; i++)
		assert_int_equal(e2ee_device_start_session(&ann, &bob, &e), 0);
	assert_rejected(&ann, &bob, &old, ERR_CHECKSUM);
	sent_envelope_release(&old);
	release_devices();
}

static void one_way_traffic_triggers_a_heartbeat(void **state)
{
	struct envelope_plaintext o;
	struct sent_envelope m;
	unsigned i, heartbeats = 0;

	(void)state;
	establish_session();
	for (i = 0; i < 3 * SESSION_HEARTBEAT; i++) {
		m = encrypt_to(&ann, &bob, "one-way");
		o = assert_decrypts(&bob, &ann, &m, "one-way");
		assert_int_equal(o.heartbeat, i == SESSION_HEARTBEAT);
		heartbeats += o.heartbeat;
	}
	assert_int_equal(heartbeats, 1);
	m = encrypt_to(&bob, &ann, NULL);
	assert_int_equal(m.body.len, 0);
	assert_true(assert_decrypts(&ann, &bob, &m, "").empty);
	release_devices();
}

static void encryption_for_several_devices_is_atomic(void **state)
{
	struct envelope_recipient recipients[2] = {
		{ &bob.peer, &ann.sessions[1], 0, BUF_INIT, false },
		{ &ann.peer, &ann.sessions[0], 0, BUF_INIT, false }
	};
	struct buf body = BUF_INIT, before, after;
	unsigned failed = 9;
	struct err e;

	(void)state;
	establish_session();
	before = serialize_state(&ann, &bob);
	buf_puts(&body, "before");
	/* There is no session with the second device. */
	assert_int_equal(envelope_encrypt(&ann.self, recipients, 2, "x", 1, E2EE_START_MS, ann.rand,
					  &body, &failed, &e),
			 ERR_NO_SESSION);
	assert_int_equal(failed, 1);
	assert_int_equal(body.len, 6);
	assert_int_equal(recipients[0].key.len + recipients[1].key.len, 0);
	after = serialize_state(&ann, &bob);
	assert_memory_equal(before.data, after.data, after.len);
	buf_release(&body);
	buf_release(&before);
	buf_release(&after);
	release_devices();
}

int main(void)
{
	static unsigned classic = 1u << SUITE_CLASSIC, all = SUITES_ALL;
	const struct CMUnitTest tests[] = {
		{ "messages_round_trip_in_suite_1", messages_round_trip, NULL, NULL, &classic },
		{ "messages_round_trip_in_suite_2", messages_round_trip, NULL, NULL, &all },
		cmocka_unit_test(simultaneous_handshakes_converge_on_one_session),
		cmocka_unit_test(replayed_handshake_is_rejected),
		cmocka_unit_test(replayed_last_resort_handshake_is_rejected),
		cmocka_unit_test(every_bit_is_authenticated),
		cmocka_unit_test(swapped_or_truncated_body_is_rejected),
		cmocka_unit_test(handshake_is_secret_from_a_holder_of_all_x25519_keys),
		cmocka_unit_test(suite_downgrade_is_rejected),
		cmocka_unit_test(strongest_common_suite_is_chosen),
		cmocka_unit_test(modified_prekey_bundles_are_rejected),
		cmocka_unit_test(identity_must_match_the_device_list),
		cmocka_unit_test(sessions_expire_by_age_and_message_count),
		cmocka_unit_test(archived_sessions_are_limited),
		cmocka_unit_test(one_way_traffic_triggers_a_heartbeat),
		cmocka_unit_test(encryption_for_several_devices_is_atomic),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
