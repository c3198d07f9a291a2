/* Tests the account state CRDT. Three devices make random changes and receive them late, reordered
 * and duplicated. Their documents must converge to identical bytes and match a reference model.
 * CRDT_SEED=n runs one seed, and CRDT_SEEDS=n sets the number of seeds. */
#include "base/assert.h"
#include "client/content/crdt.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { DEVICES = 3, SENDS = 60, KEYS = 3 };

/* An encoded change with the metadata of the message that carried it. */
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

/* One operation, recorded for the reference model in check_against_model(). */
struct operation {
	unsigned table, key, send;
	uint64_t number; /* the new counter or register value */
	bool removes;
	uint8_t seen[SENDS][CRDT_TAG]; /* the tags that a removal observed */
	unsigned seen_n;
};

static struct operation operations[SENDS * 2];
static unsigned n_operations;

static const struct {
	enum crdt_type type;
	size_t key_len;
} tables[CRDT_TABLES] = {
#define X(num, NAME, type, key) [num] = { CRDT_TYPE_##type, key },
#include "client/content/crdt.tbl"
};

static bool is_maximum(unsigned table)
{
	return tables[table].type == CRDT_TYPE_MAX;
}
static bool is_or_set(unsigned table)
{
	return tables[table].type == CRDT_TYPE_ORSET;
}

static struct bytes key_in(unsigned table, uint8_t key[CRDT_KEY_MAX], unsigned id)
{
	put_be64(key, id);
	return bytes_of(key, tables[table].key_len ? tables[table].key_len : 8);
}

static void random_operation(struct crdt *change, const struct crdt *own, unsigned send,
			     struct rand *r)
{
	struct operation *d = &operations[n_operations++];
	uint8_t key_buf[CRDT_KEY_MAX] = { 0 };
	struct bytes key;
	size_t i;

	memset(d, 0, sizeof *d);
	d->table = 1 + (unsigned)rand_below(r, CRDT_TABLES - 1);
	d->key = (unsigned)rand_below(r, KEYS);
	d->send = send;
	d->number = rand_below(r, 1000);
	key = key_in(d->table, key_buf, d->key);
	if (is_maximum(d->table)) {
		crdt_raise(change, d->table, key, d->number);
	} else if (!is_or_set(d->table)) {
		crdt_write(change, d->table, key, bytes_of(&d->number, 8));
	} else if (rand_below(r, 2)) {
		crdt_add(change, d->table, key);
	} else {
		d->removes = true;
		for (i = crdt_first(own, d->table); i < own->n; i++) {
			struct crdt_entry *entry = own->entries[i];

			if (entry->table == d->table && entry->key.len == key.len &&
			    memcmp(entry->key.data, key.data, key.len) == 0 && !entry->removed)
				memcpy(d->seen[d->seen_n++], entry->tag, CRDT_TAG);
		}
		crdt_remove(change, d->table, key, own);
	}
}

/* Returns true if a removal observed the tag `mid` of the operation `added`. */
static bool was_removed(const struct operation *added, const uint8_t mid[CRDT_TAG])
{
	unsigned i, k;

	for (i = 0; i < n_operations; i++)
		for (k = 0; k < operations[i].seen_n; k++)
			if (operations[i].table == added->table &&
			    operations[i].key == added->key &&
			    memcmp(operations[i].seen[k], mid, CRDT_TAG) == 0)
				return true;
	return false;
}

/* Computes the expected value of each key from the recorded operations and compares it with doc. */
static void check_against_model(const struct crdt *doc, const struct sent *sent)
{
	unsigned table, key, i;
	uint8_t key_buf[CRDT_KEY_MAX] = { 0 };

	for (table = 1; table < CRDT_TABLES; table++)
		for (key = 0; key < KEYS; key++) {
			struct bytes at = key_in(table, key_buf, key);
			const struct operation *last = NULL;
			const struct crdt_entry *entry;
			bool present = false;
			uint64_t max_number = 0;

			for (i = 0; i < n_operations; i++) {
				const struct operation *d = &operations[i];

				if (d->table != table || d->key != key)
					continue;
				if (!last || sent[d->send].lamport >= sent[last->send].lamport)
					last = d;
				max_number = d->number > max_number ? d->number : max_number;
				present |= !d->removes && !was_removed(d, sent[d->send].mid);
			}
			if (is_or_set(table)) {
				assert_int_equal(crdt_has(doc, table, at), present);
			} else {
				entry = crdt_find(doc, table, at);
				assert_int_equal(entry != NULL, last != NULL);
				if (entry && is_maximum(table))
					assert_int_equal(entry->number, max_number);
				else if (entry)
					assert_int_equal(get_u64(entry->value.data), last->number);
			}
		}
}

static void run_seed(uint64_t seed)
{
	struct crdt device[DEVICES];
	unsigned n_applied[DEVICES] = { 0 }, i, n, d;
	static struct sent sent[SENDS];
	struct buf first = BUF_INIT, doc = BUF_INIT;
	struct rand r;
	struct err e;

	rand_seeded(&r, seed);
	n_operations = 0;
	for (d = 0; d < DEVICES; d++)
		crdt_init(&device[d]);
	for (n = 0; n < SENDS; n++) {
		struct crdt change;

		d = (unsigned)rand_below(&r, DEVICES);
		crdt_init(&change);
		random_operation(&change, &device[d], n, &r);
		buf_init(&sent[n].change);
		crdt_encode(&change, &sent[n].change);
		crdt_release(&change);
		sent[n].lamport = 10 + n;
		sent[n].device = d + 1;
		rand_fill(&r, sent[n].mid, CRDT_TAG);
		apply(&device[d], &sent[n]); /* the sender applies its change on the ack */

		/* Deliver a few random earlier changes to random devices. */
		for (i = 0; i < rand_below(&r, 4); i++)
			apply(&device[rand_below(&r, DEVICES)], &sent[rand_below(&r, n + 1)]);
		/* Occasionally merge one device's snapshot into another device. */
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
		for (; n_applied[d] < SENDS; n_applied[d]++)
			apply(&device[d], &sent[order[n_applied[d]]]);
		buf_clear(&doc);
		crdt_encode(&device[d], &doc);
		if (d == 0)
			buf_put(&first, doc.data, doc.len);
		if (doc.len != first.len || memcmp(doc.data, first.data, doc.len))
			fail_msg("device %u diverged; reproduce with CRDT_SEED=%llu", d + 1,
				 (unsigned long long)seed);
	}
	check_against_model(&device[0], sent);
	for (d = 0; d < DEVICES; d++)
		crdt_release(&device[d]);
	for (n = 0; n < SENDS; n++)
		buf_release(&sent[n].change);
	buf_release(&first);
	buf_release(&doc);
}

static void test_devices_converge(void **state)
{
	const char *seed_text = getenv("CRDT_SEED"), *count_text = getenv("CRDT_SEEDS");
	uint64_t seed, n = count_text ? strtoull(count_text, NULL, 10) : 500;

	(void)state;
	if (seed_text) {
		run_seed(strtoull(seed_text, NULL, 10));
		return;
	}
	for (seed = 1; seed <= n; seed++)
		run_seed(seed);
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

static void test_decoder_rejects_invalid_documents(void **state)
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
			 ERR_FORMAT); /* wrong key length */
	assert_int_equal(decode("a2000101a2" KEY "05" KEY "05", false), ERR_FORMAT);
	assert_int_equal(decode("a2000101a1" KEY "f5", false), ERR_FORMAT);   /* wrong value type */
	assert_int_equal(decode("a20001183fa1" KEY "f5", false), ERR_FORMAT); /* no such type */
	/* Timestamps and new tags must be zero in a change, and nonzero in a document. */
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

/* A table that was added by a newer client is preserved and merged. */
static void test_unknown_tables_are_preserved(void **state)
{
	static const char both[] = "a30001"
				   "01a1" KEY "05"
				   "183fa1"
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
		    "183fa1"
		    "4101"
		    "06");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	crdt_encode(&d, &out);
	assert_true(hex_equals(out.data, out.len, both));
	/* If the values of an unknown table differ in type, a fixed precedence picks the winner. */
	buf_clear(&b);
	hex_put(&b, "a20001"
		    "183fa1"
		    "4101"
		    "83000040");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	buf_clear(&b);
	hex_put(&b, "a20001"
		    "183fa1"
		    "4101"
		    "08");
	assert_int_equal(crdt_apply(&d, b.data, b.len, 1, 1, b.data, &e), 0);
	buf_clear(&out);
	crdt_encode(&d, &out);
	assert_true(hex_equals(out.data, out.len,
			       "a30001"
			       "01a1" KEY "05"
			       "183fa1"
			       "4101"
			       "83010140"));
	crdt_release(&d);
	buf_release(&b);
	buf_release(&out);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_devices_converge),
		cmocka_unit_test(test_decoder_rejects_invalid_documents),
		cmocka_unit_test(test_unknown_tables_are_preserved),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
