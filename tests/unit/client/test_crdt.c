/* Device-owned state: three devices change, lose each other, hear everything in any order
 * and more than once, and end in equal bytes that say what the rules say.  CRDT_SEED=n
 * runs one seed, CRDT_SEEDS=n so many. */
#include "base/assert.h"
#include "client/content/crdt.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

enum { DEVICES = 3, SENDS = 60, KEYS = 3 };

/* A change as the shard keeps it. */
struct sent {
	struct buf change;
	uint64_t lamport;
	uint32_t device;
	uint8_t mid[CRDT_TAG];
};

static void apply(struct crdt *d, const struct sent *s)
{
	struct err e;

	if (crdt_apply(d, s->change.data, s->change.len, s->lamport, s->device, s->mid, &e))
		fail_msg("%s", e.msg);
}

/* What was done, for a judge that knows the rules and not the code. */
struct deed {
	unsigned state, key, send;
	uint64_t number; /* raised to; or a value's text */
	bool removes;
	uint8_t seen[SENDS][CRDT_TAG]; /* the tags that a removal saw */
	unsigned seen_n;
};

static struct deed deeds[SENDS * 2];
static unsigned deeds_n;

/* The others are of conversations. */
static bool of_messages(unsigned state)
{
	return state >= CRDT_SAVED && state <= CRDT_ERASED;
}

static struct span key_of(uint8_t room[24], unsigned state, unsigned key)
{
	uint8_t mid[CRDT_TAG] = { (uint8_t)key };

	if (!of_messages(state))
		return crdt_conversation_key(room, key);
	return crdt_message_key(room, 77, mid);
}

static bool is_set(unsigned state)
{
	return state == CRDT_LABEL || state == CRDT_SAVED;
}
static bool is_grow(unsigned state)
{
	return state == CRDT_HIDDEN || state == CRDT_ERASED;
}

static void act(struct crdt *change, const struct crdt *own, unsigned send, struct rand *r)
{
	struct deed *d = &deeds[deeds_n++];
	uint8_t room[24];
	struct span key;
	size_t i;

	memset(d, 0, sizeof *d);
	d->state = 1 + (unsigned)rand_below(r, CRDT_TABLES - 1);
	if (is_grow(d->state) && rand_below(r, 3)) /* or soon all is deleted */
		d->state = CRDT_SAVED;
	d->key = (unsigned)rand_below(r, KEYS);
	d->send = send;
	d->number = rand_below(r, 1000);
	key = key_of(room, d->state, d->key);
	if (d->state == CRDT_READ) {
		crdt_raise(change, CRDT_READ, key, d->number);
	} else if (is_grow(d->state)) {
		crdt_add(change, d->state, key);
	} else if (!is_set(d->state)) {
		crdt_write(change, d->state, key, span_of(&d->number, 8));
	} else if (rand_below(r, 2)) {
		crdt_add(change, d->state, key);
	} else {
		d->removes = true;
		for (i = crdt_first(own, d->state); i < own->n; i++) {
			struct crdt_entry *en = own->entries[i];

			if (en->table == d->state && en->key.n == key.n &&
			    memcmp(en->key.p, key.p, key.n) == 0 && !en->removed)
				memcpy(d->seen[d->seen_n++], en->tag, CRDT_TAG);
		}
		crdt_remove(change, d->state, key, own);
	}
}

/* Did a removal see the tag that this send added? */
static bool taken_out(const struct deed *added, const uint8_t mid[CRDT_TAG])
{
	unsigned i, k;

	for (i = 0; i < deeds_n; i++)
		for (k = 0; k < deeds[i].seen_n; k++)
			if (deeds[i].state == added->state && deeds[i].key == added->key &&
			    memcmp(deeds[i].seen[k], mid, CRDT_TAG) == 0)
				return true;
	return false;
}

/* The document that the deeds add up to, looked at one key at a time. */
static void judge(const struct crdt *doc, const struct sent *sent)
{
	unsigned state, key, i;
	uint8_t room[24];

	for (state = 1; state < CRDT_TABLES; state++)
		for (key = 0; key < KEYS; key++) {
			struct span at = key_of(room, state, key);
			const struct deed *last = NULL;
			const struct crdt_entry *en;
			bool deleted = false, in = false;
			uint64_t most = 0;

			for (i = 0; i < deeds_n; i++) {
				const struct deed *d = &deeds[i];

				if (of_messages(state) && is_grow(d->state) && d->key == key)
					deleted = true;
				if (d->state != state || d->key != key)
					continue;
				if (!last || sent[d->send].lamport >= sent[last->send].lamport)
					last = d;
				most = d->number > most ? d->number : most;
				in |= !d->removes && !taken_out(d, sent[d->send].mid);
			}
			if (is_grow(state)) {
				assert_int_equal(crdt_has(doc, state, at), last != NULL);
			} else if (is_set(state)) {
				assert_int_equal(crdt_has(doc, state, at),
						 in && !(deleted && state == CRDT_SAVED));
			} else {
				en = crdt_find(doc, state, at);
				assert_int_equal(en != NULL, last && !deleted);
				if (en && state == CRDT_READ)
					assert_int_equal(en->number, most);
				else if (en)
					assert_int_equal(get_u64(en->value.p), last->number);
			}
		}
}

static void one_seed(uint64_t seed)
{
	struct crdt device[DEVICES];
	unsigned heard[DEVICES] = { 0 }, i, n, d;
	static struct sent sent[SENDS];
	struct buf first = BUF_INIT, doc = BUF_INIT;
	struct rand r;
	struct err e;

	rand_seeded(&r, seed);
	deeds_n = 0;
	for (d = 0; d < DEVICES; d++)
		crdt_init(&device[d]);
	for (n = 0; n < SENDS; n++) {
		struct crdt change;

		d = (unsigned)rand_below(&r, DEVICES);
		crdt_init(&change);
		act(&change, &device[d], n, &r);
		buf_init(&sent[n].change);
		crdt_encode(&change, &sent[n].change);
		crdt_release(&change);
		sent[n].lamport = 10 + n;
		sent[n].device = d + 1;
		rand_fill(&r, sent[n].mid, CRDT_TAG);
		apply(&device[d], &sent[n]); /* its own comes back with the ack */

		/* Some hear some of it, in any order; a partition is a long silence. */
		for (i = 0; i < rand_below(&r, 4); i++)
			apply(&device[rand_below(&r, DEVICES)], &sent[rand_below(&r, n + 1)]);
		/* Now and then one starts from another's snapshot, or merges one. */
		if (rand_below(&r, 10) == 0) {
			unsigned from = (unsigned)rand_below(&r, DEVICES);
			struct crdt snapshot;

			d = (unsigned)rand_below(&r, DEVICES);
			buf_clear(&doc);
			crdt_encode(&device[from], &doc);
			crdt_init(&snapshot);
			assert_int_equal(crdt_decode(&snapshot, doc.data, doc.len, &e), 0);
			crdt_merge(&device[d], &snapshot);
			crdt_release(&snapshot);
		}
	}
	for (d = 0; d < DEVICES; d++) {
		unsigned order[SENDS];

		for (i = 0; i < SENDS; i++)
			order[i] = i;
		for (i = SENDS - 1; i > 0; i--) {
			unsigned k = (unsigned)rand_below(&r, i + 1), x = order[i];

			order[i] = order[k];
			order[k] = x;
		}
		for (; heard[d] < SENDS; heard[d]++)
			apply(&device[d], &sent[order[heard[d]]]);
		buf_clear(&doc);
		crdt_encode(&device[d], &doc);
		if (d == 0)
			buf_put(&first, doc.data, doc.len);
		if (doc.len != first.len || memcmp(doc.data, first.data, doc.len))
			fail_msg("device %u differs; again: CRDT_SEED=%llu", d + 1,
				 (unsigned long long)seed);
	}
	judge(&device[0], sent);
	for (d = 0; d < DEVICES; d++)
		crdt_release(&device[d]);
	for (n = 0; n < SENDS; n++)
		buf_release(&sent[n].change);
	buf_release(&first);
	buf_release(&doc);
}

static void test_converge(void **state)
{
	const char *one = getenv("CRDT_SEED"), *many = getenv("CRDT_SEEDS");
	uint64_t seed, n = many ? strtoull(many, NULL, 10) : 500;

	(void)state;
	if (one) {
		one_seed(strtoull(one, NULL, 10));
		return;
	}
	for (seed = 1; seed <= n; seed++)
		one_seed(seed);
}

static int decode(const char *hex, bool change)
{
	static const uint8_t mid[CRDT_TAG] = { 9 };
	struct buf b = BUF_INIT;
	struct crdt d;
	struct err e;
	int rv;

	crdt_init(&d);
	hex_put(&b, hex);
	rv = change ? crdt_apply(&d, b.data, b.len, 5, 1, mid, &e) :
		      crdt_decode(&d, b.data, b.len, &e);
	assert_true(rv == 0 || d.n == 0);
	crdt_release(&d);
	buf_release(&b);
	return rv;
}

#define KEY "480000000000000001"
#define TAG(x) "50000000000000000000000000000000" x

static void test_strict(void **state)
{
	(void)state;
	assert_int_equal(decode("a10001", false), 0);
	assert_int_equal(decode("a10002", false), ERR_VERSION);
	assert_int_equal(decode("a2000101a1" KEY "05", false), 0);
	assert_int_equal(decode("a2000101a1" KEY "1805", false), ERR_FORMAT);
	assert_int_equal(decode("a2000101a0", false), ERR_FORMAT);
	assert_int_equal(decode("a2000101a1"
				"4101"
				"05",
				false),
			 ERR_FORMAT); /* its key */
	assert_int_equal(decode("a2000101a2" KEY "05" KEY "05", false), ERR_FORMAT);
	assert_int_equal(decode("a2000101a1" KEY "f5", false), ERR_FORMAT); /* its type */
	/* A change has no place yet, a document has nothing without. */
	assert_int_equal(decode("a2000102a1" KEY "83000040", true), 0);
	assert_int_equal(decode("a2000102a1" KEY "83000040", false), ERR_FORMAT);
	assert_int_equal(decode("a2000102a1" KEY "83040140", false), 0);
	assert_int_equal(decode("a2000102a1" KEY "83040140", true), ERR_FORMAT);
	assert_int_equal(decode("a2000106a1" KEY "a1" TAG("00") "f5", true), 0);
	assert_int_equal(decode("a2000106a1" KEY "a1" TAG("00") "f5", false), ERR_FORMAT);
	assert_int_equal(decode("a2000106a1" KEY "a1" TAG("01") "f5", true), ERR_FORMAT);
	assert_int_equal(decode("a2000106a1" KEY "a1" TAG("01") "f4", true), 0);
	assert_int_equal(decode("a2000106a1" KEY "a2" TAG("02") "f4" TAG("01") "f4", true),
			 ERR_FORMAT);
	assert_int_equal(decode("a2000106a1" KEY "a0", false), ERR_FORMAT);
}

/* A newer program's state is kept and merged by who does not know it. */
static void test_the_future(void **state)
{
	static const char both[] = "a30001"
				   "01a1" KEY "05"
				   "14a1"
				   "4101"
				   "07";
	struct buf b = BUF_INIT, out = BUF_INIT;
	struct crdt d;
	struct err e;

	(void)state;
	crdt_init(&d);
	hex_put(&b, both);
	assert_int_equal(crdt_decode(&d, b.data, b.len, &e), 0);
	buf_clear(&b);
	hex_put(&b, "a20001"
		    "14a1"
		    "4101"
		    "06");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	crdt_encode(&d, &out);
	assert_true(hex_is(out.data, out.len, both));
	/* It changed its mind about the type: the same one stays everywhere. */
	buf_clear(&b);
	hex_put(&b, "a20001"
		    "14a1"
		    "4101"
		    "f5");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	buf_clear(&b);
	hex_put(&b, "a20001"
		    "14a1"
		    "4101"
		    "08");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	buf_clear(&out);
	crdt_encode(&d, &out);
	assert_true(hex_is(out.data, out.len,
			   "a30001"
			   "01a1" KEY "05"
			   "14a1"
			   "4101"
			   "f5"));
	crdt_release(&d);
	buf_release(&b);
	buf_release(&out);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_converge),
		cmocka_unit_test(test_strict),
		cmocka_unit_test(test_the_future),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
