/* The Double Ratchet by itself: its limits, headers that a malicious peer could write,
 * and the protobuf and payload around it. */
#include "client/e2ee/omemo.h"
#include "client/e2ee/payload.h"
#include "client/e2ee/ratchet.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static const uint8_t ad[] = "who talks with whom";
static struct ratchet ann, bob;
static struct rand dice;

static void begin(void)
{
	uint8_t secret[PRIM_KEY], sk[PRIM_KEY], pk[PRIM_KEY];

	rand_seeded(&dice, 5);
	rand_fill(&dice, secret, sizeof secret);
	prim_dh_keypair(pk, sk, &dice);
	ratchet_init_initiator(&ann, secret, pk);
	ratchet_init_responder(&bob, secret, pk, sk);
}

static void end(void)
{
	ratchet_release(&ann);
	ratchet_release(&bob);
}

static struct buf seal(struct ratchet *by, const char *text)
{
	struct buf b = BUF_INIT;

	assert_int_equal(ratchet_prepare_send(by, &dice), 0);
	ratchet_encrypt(by, ad, sizeof ad, text, strlen(text), &b);
	return b;
}

static int open_by(struct ratchet *by, const struct buf *m, const char *text)
{
	uint8_t out[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	struct ratchet_update step;
	size_t len;
	int rv = ratchet_try_decrypt(by, ad, sizeof ad, m->data, m->len, out, &len, &step);

	if (rv)
		return rv;
	assert_int_equal(len, strlen(text));
	assert_memory_equal(out, text, len);
	ratchet_commit(by, &step);
	return 0;
}

/* Seal, open, release. */
static void pass(struct ratchet *from, struct ratchet *to)
{
	struct buf m = seal(from, "x");

	assert_int_equal(open_by(to, &m, "x"), 0);
	buf_release(&m);
}

static void lose(struct ratchet *by, unsigned n)
{
	while (n-- > 0) {
		struct buf m = seal(by, "lost");

		buf_release(&m);
	}
}

static void a_jump_has_an_end(void **state)
{
	struct buf early, far, farther;

	(void)state;
	begin();
	early = seal(&ann, "early");
	lose(&ann, RATCHET_MAX_SKIP - 1);
	far = seal(&ann, "far");
	farther = seal(&ann, "farther");
	assert_int_equal(open_by(&bob, &farther, ""), ERR_TOO_LARGE);
	assert_int_equal(bob.n_skipped, 0);
	assert_int_equal(open_by(&bob, &far, "far"), 0);
	assert_int_equal(bob.n_skipped, RATCHET_SKIPPED_MAX);
	assert_int_equal(open_by(&bob, &farther, "farther"), 0);
	assert_int_equal(open_by(&bob, &early, "early"), 0);
	assert_int_equal(open_by(&bob, &early, ""), ERR_REPEATED);
	buf_release(&early);
	buf_release(&far);
	buf_release(&farther);
	end();
}

static void oldest_keys_go_first(void **state)
{
	struct buf first, second, last;

	(void)state;
	begin();
	first = seal(&ann, "first");
	second = seal(&ann, "second");
	lose(&ann, RATCHET_SKIPPED_MAX - 2);
	pass(&ann, &bob);
	last = seal(&ann, "last"); /* passed over: the first one's key goes */
	pass(&ann, &bob);
	assert_int_equal(bob.n_skipped, RATCHET_SKIPPED_MAX);
	assert_int_equal(open_by(&bob, &first, ""), ERR_REPEATED);
	assert_int_equal(open_by(&bob, &second, "second"), 0);
	assert_int_equal(open_by(&bob, &last, "last"), 0);
	buf_release(&first);
	buf_release(&second);
	buf_release(&last);
	end();
}

static void chains_take_their_keys_along(void **state)
{
	struct buf late[2], other;
	unsigned i;

	(void)state;
	begin();
	late[0] = seal(&ann, "late");
	late[1] = seal(&ann, "later");
	pass(&ann, &bob);
	for (i = 1; i < RATCHET_CHAINS; i++) {
		pass(&bob, &ann);
		pass(&ann, &bob);
	}
	assert_int_equal(bob.n_chains, RATCHET_CHAINS);
	assert_int_equal(open_by(&bob, &late[0], "late"), 0);
	pass(&bob, &ann);
	other = seal(&ann, "other");
	pass(&ann, &bob); /* the sixth chain */
	assert_int_equal(bob.n_chains, RATCHET_CHAINS);
	assert_int_equal(bob.n_skipped, 1); /* of `other` */
	assert_int_equal(open_by(&bob, &late[1], ""), ERR_CHECKSUM);
	assert_int_equal(open_by(&bob, &other, "other"), 0);
	buf_release(&late[0]);
	buf_release(&late[1]);
	buf_release(&other);
	end();
}

/* What is passed over in the old chain is known by `pn`, and bounded too. */
static void old_chains_end_where_the_peer_says(void **state)
{
	struct buf late, last;

	(void)state;
	begin();
	pass(&ann, &bob);
	pass(&bob, &ann);
	pass(&ann, &bob);
	late = seal(&ann, "late");
	lose(&ann, 9);
	pass(&bob, &ann);
	pass(&ann, &bob);
	assert_int_equal(bob.n_skipped, 10);
	assert_true(bob.chains[1].closed);
	assert_true(prim_is_zero(bob.chains[1].key, PRIM_KEY));
	assert_int_equal(open_by(&bob, &late, "late"), 0);
	lose(&ann, RATCHET_MAX_SKIP + 1);
	pass(&bob, &ann);
	last = seal(&ann, "last");
	assert_int_equal(open_by(&bob, &last, ""), ERR_TOO_LARGE);
	buf_release(&late);
	buf_release(&last);
	end();
}

/* A header that says anything: `n`, `pn` and the ratchet key are the attacker's. */
static int forged(uint32_t n, uint32_t pn, const uint8_t *dh)
{
	static const uint8_t text[16], mac[PRIM_MAC];
	struct omemo_message m = { n, pn, dh, text, sizeof text };
	struct buf message = BUF_INIT, out = BUF_INIT;
	int rv;

	omemo_encode_message(&message, &m);
	omemo_encode_authenticated(&out,
				   &(struct omemo_authenticated){ mac, message.data, message.len });
	rv = open_by(&bob, &out, "");
	buf_release(&message);
	buf_release(&out);
	return rv;
}

static void headers_of_attackers_are_refused(void **state)
{
	/* p + 9 for 9, and the points of small order: 0, 1, p - 1, p. */
	static const uint8_t other[PRIM_KEY] = { 0xf6, [1 ... 30] = 0xff, 0x7f };
	static const uint8_t zero[PRIM_KEY], one[PRIM_KEY] = { 1 };
	static const uint8_t minus[PRIM_KEY] = { 0xec, [1 ... 30] = 0xff, 0x7f };
	static const uint8_t p[PRIM_KEY] = { 0xed, [1 ... 30] = 0xff, 0x7f };
	uint8_t good[PRIM_KEY], sk[PRIM_KEY], high[PRIM_KEY];

	(void)state;
	begin();
	pass(&ann, &bob);
	prim_dh_keypair(good, sk, &dice);
	/* In the known chain. */
	assert_int_equal(forged(0, 0, ann.pk), ERR_REPEATED);
	assert_int_equal(forged(1, 0, ann.pk), ERR_CHECKSUM);
	assert_int_equal(forged(UINT32_MAX, 0, ann.pk), ERR_TOO_LARGE);
	/* While it is Bob's turn nobody can have a new chain. */
	assert_int_equal(forged(0, 1, good), ERR_CHECKSUM);
	pass(&bob, &ann);
	assert_int_equal(forged(0, 1, good), ERR_CHECKSUM);
	assert_int_equal(forged(UINT32_MAX, 1, good), ERR_TOO_LARGE);
	assert_int_equal(forged(0, UINT32_MAX, good), ERR_TOO_LARGE);
	assert_int_equal(forged(0, 1, other), ERR_FORMAT);
	assert_int_equal(forged(0, 1, zero), ERR_FORMAT);
	assert_int_equal(forged(0, 1, one), ERR_FORMAT);
	assert_int_equal(forged(0, 1, minus), ERR_FORMAT);
	assert_int_equal(forged(0, 1, p), ERR_FORMAT);
	memcpy(high, good, PRIM_KEY);
	high[31] |= 0x80;
	assert_int_equal(forged(0, 1, high), ERR_FORMAT);
	pass(&ann, &bob); /* and nothing of it has done any harm */
	end();
}

/* Protobuf has other spellings of the same message; one is taken. */
static void messages_have_one_spelling(void **state)
{
	static const uint8_t dh[PRIM_KEY], text[16];
	struct omemo_message m = { 5, 0, dh, text, 16 }, got;
	struct buf b = BUF_INIT, c = BUF_INIT;

	(void)state;
	omemo_encode_message(&b, &m);
	assert_int_equal(b.len, 2 + 2 + 34 + 18);
	assert_int_equal(omemo_decode_message(&got, b.data, b.len), 0);
	assert_int_equal(got.n, 5);
	buf_put(&c, "\x08\x85\x00", 3); /* 5, longer */
	buf_put(&c, b.data + 2, b.len - 2);
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_clear(&c);
	buf_put(&c, b.data + 2, 2); /* pn before n */
	buf_put(&c, b.data, 2);
	buf_put(&c, b.data + 4, b.len - 4);
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_clear(&c);
	buf_put(&c, b.data + 2, b.len - 2); /* no n, which is 0 elsewhere */
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_puts(&b, "\x28\x01"); /* a fifth field */
	assert_int_equal(omemo_decode_message(&got, b.data, b.len), ERR_FORMAT);
	buf_release(&b);
	buf_release(&c);
}

static void payloads_hide_their_length(void **state)
{
	static const size_t lens[] = { 0, 1, 127, 128, 129, 255, 256, 60000 };
	uint8_t key[PAYLOAD_KEY], *text = calloc(1, 60000);
	struct buf body = BUF_INIT, got = BUF_INIT;
	size_t i;

	(void)state;
	assert_non_null(text);
	rand_seeded(&dice, 6);
	rand_fill(&dice, text, 59999); /* the last byte is a zero */
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&body);
		buf_clear(&got);
		payload_encrypt(text, lens[i], &dice, &body, key);
		assert_int_equal(body.len, payload_body_len(lens[i]));
		assert_int_equal(body.len % PAYLOAD_PAD, PRIM_AES_BLOCK);
		assert_int_equal(payload_decrypt(body.data, body.len, key, &got), 0);
		assert_int_equal(got.len, lens[i]);
		if (got.len)
			assert_memory_equal(got.data, text, got.len);
		key[PRIM_KEY] ^= 1;
		assert_int_equal(payload_decrypt(body.data, body.len, key, &got), ERR_CHECKSUM);
		assert_int_equal(got.len, lens[i]);
	}
	free(text);
	buf_release(&body);
	buf_release(&got);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_jump_has_an_end),
		cmocka_unit_test(oldest_keys_go_first),
		cmocka_unit_test(chains_take_their_keys_along),
		cmocka_unit_test(old_chains_end_where_the_peer_says),
		cmocka_unit_test(headers_of_attackers_are_refused),
		cmocka_unit_test(messages_have_one_spelling),
		cmocka_unit_test(payloads_hide_their_length),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
