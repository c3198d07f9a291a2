/* Tests the Double Ratchet between two parties, Ann and Bob: limits on skipped keys and chains,
 * forged headers, the protobuf encoding of messages, and payload padding. */
#include "client/e2ee/pairwise/omemo.h"
#include "client/e2ee/pairwise/payload.h"
#include "client/e2ee/pairwise/ratchet.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static const uint8_t ad[] = "the associated data";
static struct ratchet ann, bob;
static struct rand rng;

static void init_ratchets(void)
{
	uint8_t secret[PRIM_KEY], sk[PRIM_KEY], pk[PRIM_KEY];

	rand_seeded(&rng, 5);
	rand_fill(&rng, secret, sizeof secret);
	prim_dh_keypair(pk, sk, &rng);
	ratchet_init_initiator(&ann, secret, pk);
	ratchet_init_responder(&bob, secret, pk, sk);
}

static void release_ratchets(void)
{
	ratchet_release(&ann);
	ratchet_release(&bob);
}

static struct buf encrypt_text(struct ratchet *ratchet_state, const char *text)
{
	struct buf b = BUF_INIT;

	assert_int_equal(ratchet_prepare_send(ratchet_state, &rng), 0);
	ratchet_encrypt(ratchet_state, ad, sizeof ad, text, strlen(text), &b);
	return b;
}

static int decrypt_expecting(struct ratchet *ratchet_state, const struct buf *m, const char *text)
{
	uint8_t out[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	struct ratchet_update update;
	size_t len;
	int rv = ratchet_try_decrypt(ratchet_state, ad, sizeof ad, m->data, m->len, out, &len,
				     &update);

	if (rv)
		return rv;
	assert_int_equal(len, strlen(text));
	assert_memory_equal(out, text, len);
	ratchet_commit(ratchet_state, &update);
	return 0;
}

/* Encrypts a message and checks that the recipient decrypts it. */
static void exchange_message(struct ratchet *from, struct ratchet *to)
{
	struct buf m = encrypt_text(from, "x");

	assert_int_equal(decrypt_expecting(to, &m, "x"), 0);
	buf_release(&m);
}

static void send_lost_messages(struct ratchet *ratchet_state, unsigned n)
{
	while (n-- > 0) {
		struct buf m = encrypt_text(ratchet_state, "lost");

		buf_release(&m);
	}
}

static void skipping_is_limited_to_max_skip(void **state)
{
	struct buf early, far, farther;

	(void)state;
	init_ratchets();
	early = encrypt_text(&ann, "early");
	send_lost_messages(&ann, RATCHET_MAX_SKIP - 1);
	far = encrypt_text(&ann, "far");
	farther = encrypt_text(&ann, "farther");
	assert_int_equal(decrypt_expecting(&bob, &farther, ""), ERR_TOO_LARGE);
	assert_int_equal(bob.n_skipped, 0);
	assert_int_equal(decrypt_expecting(&bob, &far, "far"), 0);
	assert_int_equal(bob.n_skipped, RATCHET_SKIPPED_MAX);
	assert_int_equal(decrypt_expecting(&bob, &farther, "farther"), 0);
	assert_int_equal(decrypt_expecting(&bob, &early, "early"), 0);
	assert_int_equal(decrypt_expecting(&bob, &early, ""), ERR_REPEATED);
	buf_release(&early);
	buf_release(&far);
	buf_release(&farther);
	release_ratchets();
}

static void oldest_skipped_key_is_evicted_first(void **state)
{
	struct buf first, second, last;

	(void)state;
	init_ratchets();
	first = encrypt_text(&ann, "first");
	second = encrypt_text(&ann, "second");
	send_lost_messages(&ann, RATCHET_SKIPPED_MAX - 2);
	exchange_message(&ann, &bob);
	last = encrypt_text(&ann, "last"); /* skipping this message evicts the key of `first` */
	exchange_message(&ann, &bob);
	assert_int_equal(bob.n_skipped, RATCHET_SKIPPED_MAX);
	assert_int_equal(decrypt_expecting(&bob, &first, ""), ERR_REPEATED);
	assert_int_equal(decrypt_expecting(&bob, &second, "second"), 0);
	assert_int_equal(decrypt_expecting(&bob, &last, "last"), 0);
	buf_release(&first);
	buf_release(&second);
	buf_release(&last);
	release_ratchets();
}

static void evicting_a_chain_deletes_its_skipped_keys(void **state)
{
	struct buf late[2], other;
	unsigned i;

	(void)state;
	init_ratchets();
	late[0] = encrypt_text(&ann, "late");
	late[1] = encrypt_text(&ann, "later");
	exchange_message(&ann, &bob);
	for (i = 1; i < RATCHET_CHAINS; i++) {
		exchange_message(&bob, &ann);
		exchange_message(&ann, &bob);
	}
	assert_int_equal(bob.n_chains, RATCHET_CHAINS);
	assert_int_equal(decrypt_expecting(&bob, &late[0], "late"), 0);
	exchange_message(&bob, &ann);
	other = encrypt_text(&ann, "other");
	exchange_message(&ann, &bob); /* the sixth chain */
	assert_int_equal(bob.n_chains, RATCHET_CHAINS);
	assert_int_equal(bob.n_skipped, 1); /* the key of `other` */
	assert_int_equal(decrypt_expecting(&bob, &late[1], ""), ERR_CHECKSUM);
	assert_int_equal(decrypt_expecting(&bob, &other, "other"), 0);
	buf_release(&late[0]);
	buf_release(&late[1]);
	buf_release(&other);
	release_ratchets();
}

/* The header's `pn` gives the length of the previous chain. The skip limit applies to it too. */
static void previous_chain_is_closed_at_pn(void **state)
{
	struct buf late, last;

	(void)state;
	init_ratchets();
	exchange_message(&ann, &bob);
	exchange_message(&bob, &ann);
	exchange_message(&ann, &bob);
	late = encrypt_text(&ann, "late");
	send_lost_messages(&ann, 9);
	exchange_message(&bob, &ann);
	exchange_message(&ann, &bob);
	assert_int_equal(bob.n_skipped, 10);
	assert_true(bob.chains[1].closed);
	assert_true(prim_is_zero(bob.chains[1].key, PRIM_KEY));
	assert_int_equal(decrypt_expecting(&bob, &late, "late"), 0);
	send_lost_messages(&ann, RATCHET_MAX_SKIP + 1);
	exchange_message(&bob, &ann);
	last = encrypt_text(&ann, "last");
	assert_int_equal(decrypt_expecting(&bob, &last, ""), ERR_TOO_LARGE);
	buf_release(&late);
	buf_release(&last);
	release_ratchets();
}

/* Gives Bob a message with an attacker-chosen `n`, `pn` and ratchet key, and returns the error. */
static int decrypt_forged(uint32_t n, uint32_t pn, const uint8_t *dh)
{
	static const uint8_t text[16], mac[PRIM_MAC];
	struct omemo_message m = { n, pn, dh, text, sizeof text };
	struct buf message = BUF_INIT, out = BUF_INIT;
	int rv;

	omemo_encode_message(&message, &m);
	omemo_encode_authenticated(&out,
				   &(struct omemo_authenticated){ mac, message.data, message.len });
	rv = decrypt_expecting(&bob, &out, "");
	buf_release(&message);
	buf_release(&out);
	return rv;
}

static void forged_headers_are_rejected(void **state)
{
	/* A non-canonical encoding of 9 (p + 9), and the small-order points 0, 1, p - 1, p. */
	static const uint8_t other[PRIM_KEY] = { 0xf6, [1 ... 30] = 0xff, 0x7f };
	static const uint8_t zero[PRIM_KEY], one[PRIM_KEY] = { 1 };
	static const uint8_t minus[PRIM_KEY] = { 0xec, [1 ... 30] = 0xff, 0x7f };
	static const uint8_t p[PRIM_KEY] = { 0xed, [1 ... 30] = 0xff, 0x7f };
	uint8_t good[PRIM_KEY], sk[PRIM_KEY], high[PRIM_KEY];

	(void)state;
	init_ratchets();
	exchange_message(&ann, &bob);
	prim_dh_keypair(good, sk, &rng);
	/* Forgeries in the current chain. */
	assert_int_equal(decrypt_forged(0, 0, ann.pk), ERR_REPEATED);
	assert_int_equal(decrypt_forged(1, 0, ann.pk), ERR_CHECKSUM);
	assert_int_equal(decrypt_forged(UINT32_MAX, 0, ann.pk), ERR_TOO_LARGE);
	/* Ann cannot have a new chain before Bob has replied. */
	assert_int_equal(decrypt_forged(0, 1, good), ERR_CHECKSUM);
	exchange_message(&bob, &ann);
	assert_int_equal(decrypt_forged(0, 1, good), ERR_CHECKSUM);
	assert_int_equal(decrypt_forged(UINT32_MAX, 1, good), ERR_TOO_LARGE);
	assert_int_equal(decrypt_forged(0, UINT32_MAX, good), ERR_TOO_LARGE);
	assert_int_equal(decrypt_forged(0, 1, other), ERR_FORMAT);
	assert_int_equal(decrypt_forged(0, 1, zero), ERR_FORMAT);
	assert_int_equal(decrypt_forged(0, 1, one), ERR_FORMAT);
	assert_int_equal(decrypt_forged(0, 1, minus), ERR_FORMAT);
	assert_int_equal(decrypt_forged(0, 1, p), ERR_FORMAT);
	memcpy(high, good, PRIM_KEY);
	high[31] |= 0x80;
	assert_int_equal(decrypt_forged(0, 1, high), ERR_FORMAT);
	exchange_message(&ann, &bob); /* the session still works */
	release_ratchets();
}

/* Protobuf allows several encodings of one message. Only the canonical one is accepted. */
static void non_canonical_protobuf_is_rejected(void **state)
{
	static const uint8_t dh[PRIM_KEY], text[16];
	struct omemo_message m = { 5, 0, dh, text, 16 }, got;
	struct buf b = BUF_INIT, c = BUF_INIT;

	(void)state;
	omemo_encode_message(&b, &m);
	assert_int_equal(b.len, 2 + 2 + 34 + 18);
	assert_int_equal(omemo_decode_message(&got, b.data, b.len), 0);
	assert_int_equal(got.n, 5);
	buf_put(&c, "\x08\x85\x00", 3); /* n = 5 as an overlong varint */
	buf_put(&c, b.data + 2, b.len - 2);
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_clear(&c);
	buf_put(&c, b.data + 2, 2); /* pn before n */
	buf_put(&c, b.data, 2);
	buf_put(&c, b.data + 4, b.len - 4);
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_clear(&c);
	buf_put(&c, b.data + 2, b.len - 2); /* n omitted; other parsers would default to 0 */
	assert_int_equal(omemo_decode_message(&got, c.data, c.len), ERR_FORMAT);
	buf_puts(&b, "\x28\x01"); /* a fifth field */
	assert_int_equal(omemo_decode_message(&got, b.data, b.len), ERR_FORMAT);
	buf_release(&b);
	buf_release(&c);
}

static void payloads_are_padded_and_authenticated(void **state)
{
	static const size_t lens[] = { 0, 1, 127, 128, 129, 255, 256, 60000 };
	uint8_t key[PAYLOAD_KEY], *text = calloc(1, 60000);
	struct buf body = BUF_INIT, got = BUF_INIT;
	size_t i;

	(void)state;
	assert_non_null(text);
	rand_seeded(&rng, 6);
	rand_fill(&rng, text, 59999); /* the last byte is a zero */
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		buf_clear(&body);
		buf_clear(&got);
		payload_encrypt(text, lens[i], &rng, &body, key);
		assert_int_equal(body.len,
				 (lens[i] / PAYLOAD_PAD + 1) * PAYLOAD_PAD + PRIM_AES_BLOCK);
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
		cmocka_unit_test(skipping_is_limited_to_max_skip),
		cmocka_unit_test(oldest_skipped_key_is_evicted_first),
		cmocka_unit_test(evicting_a_chain_deletes_its_skipped_keys),
		cmocka_unit_test(previous_chain_is_closed_at_pn),
		cmocka_unit_test(forged_headers_are_rejected),
		cmocka_unit_test(non_canonical_protobuf_is_rejected),
		cmocka_unit_test(payloads_are_padded_and_authenticated),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
