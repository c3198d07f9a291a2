/* Tests group encryption with sender keys: out-of-order delivery, limits, rotation, serialization,
 * redistribution of keys, and forgeries by another member or the server. */
#include "base/assert.h"
#include "client/e2ee/group/key_distribution.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define DAY 86400000ull

static struct rand rng;
static const struct sender_key_context from = {
	0x8000000000000001, 3, 0x4f0c9a1be2d37715, 2, { 7, [15] = 9 }
};

static void distribute_key(const struct sender_key *k, struct sender_key_record *s)
{
	struct sender_key_distribution o;
	struct buf b = BUF_INIT;
	struct err e;

	sender_key_encode_distribution(k, from.group, &b);
	assert_int_equal(sender_key_decode_distribution(&o, b.data, b.len, &e), 0);
	assert_true(o.group == from.group);
	assert_int_equal(sender_key_record_add(s, &o), 0);
	assert_int_equal(sender_key_decode_distribution(&o, b.data, b.len - 1, &e), ERR_FORMAT);
	prim_wipe_buf(&b);
}

static void encrypt_number(struct sender_key *k, uint32_t i, struct buf *msg)
{
	buf_init(msg);
	assert_int_equal(sender_key_encrypt(k, &from, &i, sizeof i, 0, msg), 0);
}

static int decrypt_number(struct sender_key_record *s, const struct buf *msg, uint32_t want)
{
	struct buf out = BUF_INIT;
	int rv = sender_key_decrypt(s, &from, msg->data, msg->len, &out);

	if (rv == 0) {
		assert_int_equal(out.len, 4);
		assert_int_equal(get_u32(out.data), want);
	} else {
		assert_int_equal(out.len, 0);
	}
	buf_release(&out);
	return rv;
}

static void test_round_trip_at_boundary_sizes(void **state)
{
	/* 65,407 bytes is the maximum content size (content.h). A body is limited to 64 KiB. */
	static const size_t lens[] = { 0, 1, 127, 128, 65407 };
	uint8_t *in = calloc(1, 65536);
	struct sender_key_record s;
	struct sender_key k;
	size_t i;

	(void)state;
	AN(in != NULL);
	memset(in, 0x80, 65536); /* the same byte that starts the padding */
	sender_key_generate(&k, 0, &rng);
	sender_key_record_init(&s);
	distribute_key(&k, &s);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		struct buf msg = BUF_INIT, out = BUF_INIT;

		assert_int_equal(sender_key_encrypt(&k, &from, in, lens[i], 0, &msg), 0);
		assert_true(msg.len <= 65536);
		assert_int_equal(sender_key_decrypt(&s, &from, msg.data, msg.len, &out), 0);
		assert_int_equal(out.len, lens[i]);
		assert_memory_equal(out.data, in, out.len);
		buf_release(&msg);
		buf_release(&out);
	}
	free(in);
	sender_key_record_release(&s);
}

static void test_messages_decrypt_once_in_any_order(void **state)
{
	struct buf msg[600];
	struct sender_key_record s;
	struct sender_key k;
	unsigned order[600], i, j, n = 600;

	(void)state;
	sender_key_generate(&k, 0, &rng);
	sender_key_record_init(&s);
	distribute_key(&k, &s);
	for (i = 0; i < n; i++) {
		encrypt_number(&k, i, &msg[i]);
		order[i] = i;
	}
	for (i = n - 1; i > 0; i--) {
		unsigned x = order[i];

		j = (unsigned)rand_below(&rng, i + 1);
		order[i] = order[j];
		order[j] = x;
	}
	for (i = 0; i < n; i++) {
		/* Periodically serialize and parse the record, as a restart would. */
		if (i % 50 == 0) {
			struct buf row = BUF_INIT;
			struct err e;

			sender_key_record_encode(&s, &row);
			sender_key_record_release(&s);
			assert_int_equal(sender_key_record_decode(&s, row.data, row.len, &e), 0);
			buf_release(&row);
		}
		assert_int_equal(decrypt_number(&s, &msg[order[i]], order[i]), 0);
		assert_int_equal(decrypt_number(&s, &msg[order[i]], order[i]), ERR_REPEATED);
	}
	assert_int_equal(s.chains[0].skipped.len, 0);
	for (i = 0; i < n; i++)
		buf_release(&msg[i]);
	sender_key_record_release(&s);
}

/* An independent implementation of the format described in sender_key.h. Unlike
 * sender_key_encrypt(), it ignores the rotation limit and can produce an invalid MAC. */
static void reference_encrypt(struct sender_key *k, uint32_t at, bool bad_mac, struct buf *msg)
{
	struct hash_part one = { "\x01", 1 }, two = { "\x02", 1 }, parts[2];
	uint8_t seed[32], keys[80], text[128] = { 0 }, mac[32], sig[64];
	struct buf b = BUF_INIT;
	size_t header;

	buf_put(&b, "quipu/1 group", 14);
	buf_reserve(&b, 24);
	put_be64(b.data + b.len, from.group);
	put_be32(b.data + b.len + 8, from.gepoch);
	put_be64(b.data + b.len + 12, from.account);
	put_be32(b.data + b.len + 20, from.device);
	b.len += 24;
	header = b.len;
	buf_put(&b, "\xa4\x01\x1a", 3);
	put_be32(buf_extend(&b, 4), k->id);
	buf_u8(&b, 2);
	cbor_put_head(&b, CBOR_UINT, at);
	buf_put(&b, "\x03\x03\x04\x50", 4);
	buf_put(&b, from.state_hash, 16);

	prim_hmac(seed, k->chain, 32, &one, 1);
	prim_hmac(k->chain, k->chain, 32, &two, 1);
	prim_derive(keys, 80, seed, 32, "Quipu Group Message");
	put_u32(text, at);
	text[4] = 0x80;
	prim_cbc_encrypt(buf_extend(&b, 144), keys, keys + 64, text, 128);
	parts[0] = (struct hash_part){ b.data, b.len };
	prim_hmac(mac, keys + 32, 32, parts, 1);
	mac[3] ^= bad_mac;
	buf_put(&b, mac, 16);
	sign_message(sig, "quipu/1 group-msg", b.data, b.len, &k->sign);
	buf_put(&b, sig, sizeof sig);
	buf_init(msg);
	buf_put(msg, b.data + header, b.len - header);
	buf_release(&b);
}

static void test_matches_reference_implementation(void **state)
{
	struct sender_key k, key_copy;
	struct buf actual, expected;
	uint32_t i;

	(void)state;
	sender_key_generate(&k, 0, &rng);
	k.id |= 1u << 16; /* four bytes in CBOR */
	key_copy = k;
	for (i = 0; i < 30; i++) {
		encrypt_number(&k, i, &actual);
		reference_encrypt(&key_copy, i, false, &expected);
		assert_int_equal(actual.len, expected.len);
		assert_memory_equal(actual.data, expected.data, expected.len);
		buf_release(&actual);
		buf_release(&expected);
	}
}

static void test_skipped_keys_are_bounded(void **state)
{
	static struct buf msg[4100];
	struct sender_key_record s;
	struct sender_key k, key_copy;
	struct buf bad;
	uint32_t i;

	(void)state;
	sender_key_generate(&k, 0, &rng);
	k.id |= 1u << 16;
	sender_key_record_init(&s);
	distribute_key(&k, &s);
	for (i = 0; i < 4100; i++) {
		key_copy = k;
		if (i == 2000)
			reference_encrypt(&key_copy, i, true, &bad);
		reference_encrypt(&k, i, false, &msg[i]);
	}
	assert_int_equal(decrypt_number(&s, &msg[2001], 2001), ERR_TOO_LARGE);
	/* A message with a valid signature but an invalid MAC does not advance the chain. */
	assert_int_equal(decrypt_number(&s, &bad, 2000), ERR_CHECKSUM);
	assert_int_equal(s.chains[0].iteration, 0);
	assert_int_equal(decrypt_number(&s, &msg[2000], 2000), 0);
	assert_int_equal(s.chains[0].skipped.len, SENDER_KEY_SKIPPED_MAX * 36);
	assert_int_equal(decrypt_number(&s, &msg[0], 0), 0);
	/* Skipping ten more messages evicts the nine oldest keys. */
	assert_int_equal(decrypt_number(&s, &msg[2011], 2011), 0);
	assert_int_equal(s.chains[0].skipped.len, SENDER_KEY_SKIPPED_MAX * 36);
	assert_int_equal(decrypt_number(&s, &msg[9], 9), ERR_REPEATED);
	assert_int_equal(decrypt_number(&s, &msg[10], 10), 0);
	assert_int_equal(decrypt_number(&s, &msg[2010], 2010), 0);
	/* A jump of the maximum length evicts all earlier skipped keys. */
	assert_int_equal(decrypt_number(&s, &msg[4012], 4012), 0);
	assert_int_equal(decrypt_number(&s, &msg[2009], 2009), ERR_REPEATED);
	assert_int_equal(decrypt_number(&s, &msg[2012], 2012), 0);
	for (i = 0; i < 4100; i++)
		buf_release(&msg[i]);
	buf_release(&bad);
	sender_key_record_release(&s);
}

static void test_key_expires_by_age_count_or_retirement(void **state)
{
	struct buf msg = BUF_INIT, row = BUF_INIT;
	struct sender_key k, decoded;
	struct err e;
	unsigned i;

	(void)state;
	sender_key_generate(&k, 100 * DAY, &rng);
	assert_false(sender_key_needs_rotation(&k, 107 * DAY - 1));
	assert_true(sender_key_needs_rotation(&k, 107 * DAY));
	assert_false(sender_key_needs_rotation(&k, 99 * DAY)); /* a clock that was set back */
	for (i = 0; i < SENDER_KEY_MESSAGES_MAX; i++) {
		buf_clear(&msg);
		assert_int_equal(sender_key_encrypt(&k, &from, "x", 1, 100 * DAY, &msg), 0);
	}
	buf_clear(&msg);
	assert_int_equal(sender_key_encrypt(&k, &from, "x", 1, 100 * DAY, &msg), ERR_CLOSED);
	assert_int_equal(msg.len, 0);

	sender_key_generate(&k, 100 * DAY, &rng);
	sender_key_retire(&k);
	sender_key_encode(&k, &row);
	assert_int_equal(sender_key_decode(&decoded, row.data, row.len, &e), 0);
	assert_memory_equal(&decoded, &k, sizeof k);
	assert_int_equal(sender_key_encrypt(&decoded, &from, "x", 1, 100 * DAY, &msg), ERR_CLOSED);
	assert_int_equal(sender_key_decode(&decoded, row.data, row.len - 1, &e), ERR_FORMAT);
	assert_true(prim_is_zero(&decoded, sizeof decoded));
	row.data[2]++;
	assert_int_equal(sender_key_decode(&decoded, row.data, row.len, &e), ERR_VERSION);
	buf_release(&msg);
	buf_release(&row);
}

static void test_late_join_and_chain_eviction(void **state)
{
	struct sender_key_record old, new;
	struct buf first, second, msg;
	struct sender_key k[6];
	struct sender_key_distribution o;
	struct buf b = BUF_INIT;
	struct err e;
	unsigned i;

	(void)state;
	sender_key_record_init(&old);
	sender_key_record_init(&new);
	sender_key_generate(&k[0], 0, &rng);
	distribute_key(&k[0], &old);
	encrypt_number(&k[0], 1, &first);
	distribute_key(&k[0], &new); /* a new member joins after the first message */
	encrypt_number(&k[0], 2, &second);
	assert_int_equal(decrypt_number(&new, &first, 1), ERR_REPEATED);
	assert_int_equal(decrypt_number(&new, &second, 2), 0);
	assert_int_equal(decrypt_number(&old, &second, 2), 0);
	distribute_key(&k[0], &old); /* a repeated distribution keeps the skipped keys */
	assert_int_equal(decrypt_number(&old, &first, 1), 0);

	/* A known key ID with another signing key is a forgery or a 1 in 2^32 collision. */
	sender_key_encode_distribution(&k[0], from.group, &b);
	assert_int_equal(sender_key_decode_distribution(&o, b.data, b.len, &e), 0);
	o.sign_pk[0] ^= 1;
	assert_int_equal(sender_key_record_add(&old, &o), ERR_EXISTS);

	for (i = 1; i < 6; i++) {
		sender_key_generate(&k[i], 0, &rng);
		distribute_key(&k[i], &old);
		assert_int_equal(old.n, i < 5 ? i + 1 : 5);
	}
	encrypt_number(&k[0], 3, &msg);
	assert_int_equal(decrypt_number(&old, &msg, 3), ERR_NO_SESSION);
	buf_release(&msg);
	encrypt_number(&k[1], 4, &msg);
	assert_int_equal(decrypt_number(&old, &msg, 4), 0);
	buf_release(&msg);
	buf_release(&first);
	buf_release(&second);
	prim_wipe_buf(&b);
	sender_key_record_release(&old);
	sender_key_record_release(&new);
}

static void test_forged_messages_are_rejected(void **state)
{
	struct sender_key_context other;
	struct buf msg, out = BUF_INIT;
	struct sender_key_record s;
	struct sender_key k, member;
	size_t i;

	(void)state;
	sender_key_record_init(&s);
	sender_key_generate(&k, 0, &rng);
	distribute_key(&k, &s);
	member = k; /* every member knows the chain key, but not the private signing key */
	sign_key_generate(&member.sign, &rng);
	encrypt_number(&member, 1, &msg);
	assert_int_equal(decrypt_number(&s, &msg, 1), ERR_SIGNATURE);
	buf_release(&msg);

	encrypt_number(&k, 1, &msg);
#define ASSERT_FIELD_IS_SIGNED(field)                                                     \
	do {                                                                              \
		other = from;                                                             \
		other.field++;                                                            \
		assert_int_equal(sender_key_decrypt(&s, &other, msg.data, msg.len, &out), \
				 ERR_SIGNATURE);                                          \
	} while (0)
	ASSERT_FIELD_IS_SIGNED(group);
	ASSERT_FIELD_IS_SIGNED(gepoch);
	ASSERT_FIELD_IS_SIGNED(account);
	ASSERT_FIELD_IS_SIGNED(device);
#undef ASSERT_FIELD_IS_SIGNED
	for (i = 0; i < msg.len; i++) {
		msg.data[i] ^= 4;
		assert_int_not_equal(decrypt_number(&s, &msg, 1), 0);
		msg.data[i] ^= 4;
		assert_int_not_equal(sender_key_decrypt(&s, &from, msg.data, i, &out), 0);
	}
	assert_int_equal(s.chains[0].iteration, 0);
	assert_int_equal(decrypt_number(&s, &msg, 1), 0);
	buf_release(&msg);
	buf_release(&out);
	sender_key_record_release(&s);
}

static int decrypt_with_distribution(const struct buf *distribution, const struct buf *msg,
				     uint32_t want)
{
	struct sender_key_distribution o;
	struct sender_key_record s;
	struct err e;
	int rv;

	sender_key_record_init(&s);
	assert_int_equal(
		sender_key_decode_distribution(&o, distribution->data, distribution->len, &e), 0);
	assert_int_equal(sender_key_record_add(&s, &o), 0);
	rv = decrypt_number(&s, msg, want);
	sender_key_record_release(&s);
	return rv;
}

/* A member that requests the key again cannot decrypt earlier messages with the response. */
static void test_redistribution_starts_at_the_current_iteration(void **state)
{
	struct buf msg[3], row = BUF_INIT, first = BUF_INIT, later = BUF_INIT, x = BUF_INIT;
	struct key_dist dist;
	uint32_t i;

	(void)state;
	key_dist_generate(&dist, 0, &rng);
	assert_true(key_dist_add_recipient(&dist, 9, 1, from.group, &first));
	for (i = 0; i < 3; i++) {
		if (i == 2)
			assert_true(key_dist_add_recipient(&dist, 5, 4, from.group, &later));
		encrypt_number(&dist.key, i, &msg[i]);
	}
	key_dist_encode(&dist, &row);
	key_dist_release(&dist);
	assert_int_equal(key_dist_decode(&dist, row.data, row.len - 1), ERR_FORMAT);
	assert_int_equal(key_dist_decode(&dist, row.data, row.len), 0);
	assert_int_equal(key_dist_find(&dist, 5)->list_epoch, 4);
	assert_null(key_dist_find(&dist, 6));
	assert_int_equal(decrypt_with_distribution(&first, &msg[0], 0), 0);
	assert_int_equal(decrypt_with_distribution(&later, &msg[1], 1), ERR_REPEATED);
	assert_int_equal(decrypt_with_distribution(&later, &msg[2], 2), 0);
	assert_true(key_dist_add_recipient(&dist, 9, 2, from.group, &x));
	assert_int_equal(decrypt_with_distribution(&x, &msg[2], 2), ERR_REPEATED);
	key_dist_remove_recipient(&dist, 5);
	assert_null(key_dist_find(&dist, 5));
	assert_non_null(key_dist_find(&dist, 9));
	key_dist_release(&dist);
	for (i = 0; i < 3; i++)
		buf_release(&msg[i]);
	buf_release(&row);
	buf_release(&first);
	buf_release(&later);
	buf_release(&x);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_round_trip_at_boundary_sizes),
		cmocka_unit_test(test_messages_decrypt_once_in_any_order),
		cmocka_unit_test(test_matches_reference_implementation),
		cmocka_unit_test(test_skipped_keys_are_bounded),
		cmocka_unit_test(test_key_expires_by_age_count_or_retirement),
		cmocka_unit_test(test_late_join_and_chain_eviction),
		cmocka_unit_test(test_forged_messages_are_rejected),
		cmocka_unit_test(test_redistribution_starts_at_the_current_iteration),
	};

	prim_init();
	rand_seeded(&rng, 8);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
