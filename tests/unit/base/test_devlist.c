/* Tests signed device lists: their encoding, the classification of one list relative to another,
 * and the rejection of forged lists. The JavaScript client is tested against the same golden file.
 *
 * AIK stands for account identity key, the key that signs a list. */
#include "base/bytes.h"
#include "base/codec/cbor.h"
#include "base/proto/devlist.h"
#include "tests/lib/golden.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/devlist.json"
#define ALICE 0x4f0c9a1be2d37715ull

/* Derives a key from a seed of 32 bytes with the value k. Keys 1 and 2 are AIKs. Device d uses
 * 16 * d as its identity key and 16 * d + 1 as its authentication key. */
static struct sign_key test_key(unsigned k)
{
	struct sign_key s;
	uint8_t seed[32];

	memset(seed, (int)k, sizeof seed);
	sign_key_from_seed(&s, seed);
	return s;
}

static void add_device(struct devlist *l, uint32_t device, const char *suites)
{
	struct devlist_device *d = &l->devices[l->n++];
	struct sign_key ik = test_key(16 * device), auth = test_key(16 * device + 1);

	d->device = device;
	d->flags = l->n == 1 ? DEVLIST_PRIMARY : 0;
	memcpy(d->identity, ik.public, 32);
	memcpy(d->auth, auth.public, 32);
	memcpy(d->suites, suites, strlen(suites));
	devlist_prove(d->proof, l->account, l->aik, d->auth, &ik);
}

/* Returns an account's initial list, which contains only device 1. */
static struct devlist initial_list(unsigned aik)
{
	struct devlist l = { .account = ALICE, .epoch = 1, .day = 20000 };
	struct sign_key k = test_key(aik);

	memcpy(l.aik, k.public, 32);
	add_device(&l, 1, "\2\1");
	devlist_sign(&l, &k);
	return l;
}

/* Returns the successor of `l`, signed by key `aik`, with the first n of the devices 1, 3, 4, 5,
 * 6 and 7. If `old_aik` is not 0, that key signs the succession to the new AIK. */
static struct devlist next_list(const struct devlist *l, unsigned aik, unsigned old_aik, unsigned n)
{
	struct devlist next = { .account = l->account, .epoch = l->epoch + 1, .day = l->day + 1 };
	struct sign_key k = test_key(aik), old_key = test_key(old_aik ? old_aik : 1);
	uint32_t i;

	memcpy(next.aik, k.public, 32);
	memcpy(next.previous, l->hash, 32);
	for (i = 0; i < n; i++)
		add_device(&next, i ? i + 2 : 1, i % 2 ? "\1" : "\2\1");
	if (old_aik)
		devlist_sign_succession(&next, &old_key);
	devlist_sign(&next, &k);
	return next;
}

/* ---- golden bytes ---------------------------------------------------------------- */

static json_t *list_to_json(const char *name, const struct devlist *l, unsigned aik)
{
	json_t *devices = json_array(), *suites;
	struct buf b = BUF_INIT;
	uint32_t i, k;
	json_t *v;

	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];

		suites = json_array();
		for (k = 0; k < DEVLIST_SUITES_MAX && d->suites[k]; k++)
			json_array_append_new(suites, json_integer(d->suites[k]));
		json_array_append_new(devices, json_pack("{s:I,s:I,s:I,s:o,s:I}", "device",
							 (json_int_t)d->device, "identity_seed",
							 (json_int_t)(16 * d->device), "auth_seed",
							 (json_int_t)(16 * d->device + 1), "suites",
							 suites, "flags", (json_int_t)d->flags));
	}
	devlist_encode(&b, l);
	v = json_pack("{s:s,s:o,s:I,s:I,s:o,s:i,s:o,s:b,s:o,s:o}", "name", name, "account",
		      golden_id(l->account), "epoch", (json_int_t)l->epoch, "day",
		      (json_int_t)l->day, "previous", golden_hex(l->previous, 32), "aik_seed",
		      (int)aik, "devices", devices, "succeeds", (int)l->has_succession, "bytes",
		      golden_hex(b.data, b.len), "hash", golden_hex(l->hash, 32));
	buf_release(&b);
	return v;
}

static void test_encoding_matches_golden_file(void **state)
{
	struct devlist l[4];
	struct err e = { 0 };
	json_t *lists = json_array(), *steps = json_array();
	unsigned i, k;

	(void)state;
	l[0] = initial_list(1);
	l[1] = next_list(&l[0], 1, 0, 6);
	l[2] = next_list(&l[1], 2, 1, 2);
	l[3] = next_list(&l[1], 2, 0, 2);
	json_array_append_new(lists, list_to_json("first", &l[0], 1));
	json_array_append_new(lists, list_to_json("six devices", &l[1], 1));
	json_array_append_new(lists, list_to_json("new AIK, signed by the old one", &l[2], 2));
	json_array_append_new(lists, list_to_json("new AIK, the old one is lost", &l[3], 2));
	for (i = 0; i < 4; i++) {
		assert_int_equal(devlist_verify(&l[i], &e), 0);
		for (k = 0; k < 4; k++)
			json_array_append_new(
				steps, json_pack("{s:i,s:i,s:s}", "old", i, "new", k, "step",
						 devlist_step_name(devlist_compare(&l[i], &l[k]))));
	}
	assert_true(golden_matches(
		GOLDEN,
		json_pack("{s:s,s:o,s:o}", "about",
			  "Signed device lists (docs/protocol.md). Seed k is 32 bytes of the "
			  "number k. steps: what list `new` is to one who knows `old`.",
			  "lists", lists, "steps", steps)));
}

/* Decodes the bytes stored in the golden file, independently of the lists built above. */
static void test_golden_lists_decode_and_detect_tampering(void **state)
{
	json_t *o = json_load_file(GOLDEN, 0, NULL), *v;
	struct buf b = BUF_INIT, reencoded = BUF_INIT;
	struct devlist l;
	struct err e = { 0 };
	size_t i, at;

	(void)state;
	assert_int_equal(json_array_size(json_object_get(o, "lists")), 4);
	json_array_foreach(json_object_get(o, "lists"), i, v) {
		buf_clear(&b);
		buf_clear(&reencoded);
		assert_true(golden_bytes(&b, json_object_get(v, "bytes")));
		assert_int_equal(devlist_decode(&l, b.data, b.len, &e), 0);
		assert_int_equal(devlist_verify(&l, &e), 0);
		devlist_encode(&reencoded, &l);
		assert_int_equal(reencoded.len, b.len);
		assert_memory_equal(reencoded.data, b.data, b.len);
		/* Every truncation and every modified byte must be detected. */
		for (at = 0; at < b.len; at++) {
			assert_int_equal(devlist_decode(&l, b.data, at, &e), ERR_FORMAT);
			assert_int_equal(l.n, 0);
			b.data[at] ^= 1;
			if (devlist_decode(&l, b.data, b.len, &e) == 0)
				assert_int_equal(devlist_verify(&l, &e), ERR_SIGNATURE);
			b.data[at] ^= 1;
		}
		buf_u8(&b, 0);
		assert_int_equal(devlist_decode(&l, b.data, b.len, &e), ERR_FORMAT);
	}
	buf_release(&b);
	buf_release(&reencoded);
	json_decref(o);
}

/* ---- comparing lists ------------------------------------------------------------- */

static void test_compare_classifies_list_transitions(void **state)
{
	struct devlist a = initial_list(1), b = next_list(&a, 1, 0, 3), c = next_list(&b, 1, 0, 2),
		       x;
	struct sign_key aik = test_key(1), ik = test_key(99);

	(void)state;
	assert_int_equal(devlist_compare(&a, &a), DEVLIST_SAME);
	assert_int_equal(devlist_compare(&a, &b), DEVLIST_NEXT);
	assert_int_equal(devlist_compare(&a, &c), DEVLIST_GAP);
	assert_int_equal(devlist_compare(&c, &a), DEVLIST_OLDER);
	x = next_list(&a, 2, 1, 3);
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_ROTATED);
	x = next_list(&a, 2, 0, 3);
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_REPLACED);

	/* Two validly signed lists with the same epoch but different contents are a fork. */
	x = b;
	x.day++;
	devlist_sign(&x, &aik);
	assert_int_equal(devlist_verify(&x, NULL), 0);
	assert_int_equal(devlist_compare(&b, &x), DEVLIST_FORKED);
	assert_int_equal(devlist_compare(&x, &c), DEVLIST_FORKED);

	/* The succession is signed by an unrelated key, or does not change the AIK. */
	x = next_list(&a, 2, 3, 3);
	assert_int_equal(devlist_verify(&x, NULL), 0);
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_FOREIGN);
	x = next_list(&a, 1, 1, 3);
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_FOREIGN);
	/* The succession signature is replayed at a different position in the chain. */
	x = next_list(&a, 2, 1, 3);
	memcpy(x.previous, b.hash, 32);
	x.epoch = 3;
	aik = test_key(2);
	devlist_sign(&x, &aik);
	assert_int_equal(devlist_compare(&b, &x), DEVLIST_FOREIGN);
	aik = test_key(1);

	/* Device ID 1 is reused with a different identity key. */
	x = next_list(&a, 1, 0, 3);
	memcpy(x.devices[0].identity, ik.public, 32);
	devlist_prove(x.devices[0].proof, x.account, x.aik, x.devices[0].auth, &ik);
	devlist_sign(&x, &aik);
	assert_int_equal(devlist_verify(&x, NULL), 0);
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_REUSED);

	x = initial_list(1);
	x.account++;
	assert_int_equal(devlist_compare(&a, &x), DEVLIST_FOREIGN);
}

/* ---- forged lists ---------------------------------------------------------------- */

/* Signs `l` with AIK 1 and encodes it. Returns the result of decoding and verifying it. */
static int sign_and_verify(struct devlist *l)
{
	struct sign_key aik = test_key(1);
	struct buf b = BUF_INIT;
	struct devlist got;
	struct err e = { 0 };
	int rv;

	devlist_sign(l, &aik);
	devlist_encode(&b, l);
	assert_true(b.len <= DEVLIST_BYTES_MAX);
	rv = devlist_decode(&got, b.data, b.len, &e);
	if (rv == 0) {
		assert_memory_equal(got.hash, l->hash, 32);
		rv = devlist_verify(&got, &e);
	}
	assert_true(rv == 0 || e.msg[0]);
	buf_release(&b);
	return rv;
}

static void test_forged_lists_are_rejected(void **state)
{
	struct devlist a = initial_list(1), good = next_list(&a, 1, 0, 6), x;
	struct devlist_device d;

	(void)state;
#define FORGED(want, ...)                                    \
	do {                                                 \
		x = good;                                    \
		__VA_ARGS__;                                 \
		assert_int_equal(sign_and_verify(&x), want); \
	} while (0)
	FORGED(0, (void)0);
	FORGED(ERR_FORMAT, x.account = 0);
	FORGED(ERR_FORMAT, x.account |= 1ull << 63);
	FORGED(ERR_FORMAT, x.epoch = 0);
	FORGED(ERR_FORMAT, x.epoch = 1);
	FORGED(ERR_FORMAT, memset(x.previous, 0, 32));
	FORGED(ERR_FORMAT, x.n = 0);
	FORGED(ERR_FORMAT, x.devices[0].flags = 0);
	FORGED(ERR_FORMAT, x.devices[0].device = 0);
	FORGED(ERR_FORMAT, x.devices[2].device = x.devices[1].device);
	FORGED(ERR_FORMAT, d = x.devices[2]; x.devices[2] = x.devices[3]; x.devices[3] = d);
	FORGED(ERR_FORMAT, x.devices[1].suites[0] = 0);
	FORGED(ERR_FORMAT, memcpy(x.devices[1].suites, "\1\2\1", 3));
	/* The same keys appear under two device IDs. */
	FORGED(ERR_FORMAT, x.devices[5] = x.devices[4]; x.devices[5].device++);
	FORGED(ERR_FORMAT, memcpy(x.devices[5].auth, x.devices[4].auth, 32));
	/* Proofs that are swapped, belong to another account, or do not match the keys. */
	FORGED(ERR_SIGNATURE, memcpy(x.devices[1].proof, good.devices[2].proof, 64);
	       memcpy(x.devices[2].proof, good.devices[1].proof, 64));
	FORGED(ERR_SIGNATURE, x.account++);
	FORGED(ERR_SIGNATURE, memcpy(x.devices[1].auth, x.aik, 32));
	FORGED(ERR_SIGNATURE, memset(x.devices[1].identity, 0, 32));
	FORGED(ERR_SIGNATURE, memset(x.devices[1].auth, 0, 32));
#undef FORGED
	/* The list's signature is made with the wrong key, or is a device proof instead. */
	x = good;
	devlist_sign(&x, &(struct sign_key){ 0 }); /* all-zero secret key */
	assert_int_equal(devlist_verify(&x, NULL), ERR_SIGNATURE);
	x = good;
	d = x.devices[0];
	devlist_prove(x.signature, x.account, x.aik, d.auth, &(struct sign_key){ 0 });
	assert_int_equal(devlist_verify(&x, NULL), ERR_SIGNATURE);
}

/* CBOR that the encoder never produces is rejected, even with a valid signature. */
static void test_noncanonical_encoding_is_rejected(void **state)
{
	struct devlist a = initial_list(1), l;
	struct sign_key aik = test_key(1);
	struct buf b = BUF_INIT, x = BUF_INIT;
	uint8_t sig[64];
	struct err e;

	(void)state;
	devlist_encode(&b, &a);
	/* Map header 0xa7 declares a seventh field, the succession, which is missing. */
	b.data[0] = 0xa7;
	assert_int_equal(devlist_decode(&l, b.data, b.len, &e), ERR_FORMAT);
	/* Epoch 1 is encoded in two bytes (0x18 0x01) instead of one. */
	b.data[0] = 0xa6;
	assert_int_equal(b.data[12], 1);
	buf_put(&x, b.data, 12);
	buf_put(&x, "\x18\x01", 2);
	buf_put(&x, b.data + 13, b.len - 13 - 64);
	sign_message(sig, SIGN_DEVICE_LIST, x.data, x.len, &aik);
	buf_put(&x, sig, 64);
	assert_int_equal(devlist_decode(&l, x.data, x.len, &e), ERR_FORMAT);
	buf_release(&b);
	buf_release(&x);
}

static void test_largest_list_matches_size_limit(void **state)
{
	struct devlist l = { .account = UINT64_MAX >> 1,
			     .epoch = UINT32_MAX,
			     .day = UINT32_MAX,
			     .has_succession = true,
			     .n = DEVLIST_DEVICES_MAX };
	struct buf b = BUF_INIT;
	uint32_t i;

	(void)state;
	for (i = 0; i < l.n; i++) {
		l.devices[i].device = l.devices[i].flags = UINT32_MAX;
		l.devices[i].has_state_key = true;
		memset(l.devices[i].suites, 255, DEVLIST_SUITES_MAX);
	}
	devlist_encode(&b, &l);
	assert_int_equal(b.len, DEVLIST_BYTES_MAX);
	buf_release(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_encoding_matches_golden_file),
		cmocka_unit_test(test_golden_lists_decode_and_detect_tampering),
		cmocka_unit_test(test_compare_classifies_list_transitions),
		cmocka_unit_test(test_forged_lists_are_rejected),
		cmocka_unit_test(test_noncanonical_encoding_is_rejected),
		cmocka_unit_test(test_largest_list_matches_size_limit),
	};
	return cmocka_run_group_tests(tests, NULL, NULL);
}
