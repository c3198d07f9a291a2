/* Merges and encodes the account state: the read markers, drafts, labels and similar data that an
 * account's devices share. The state is a conflict-free replicated data type (CRDT), so devices
 * converge regardless of the order of updates. crdt.h describes the types and the format. */
#include "client/content/crdt.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"

#include <stdlib.h>

enum { VERSION = 1 };

static const struct rule {
	bool known;
	uint8_t type, key_len;
} rules[CRDT_TABLES_MAX] = {
#define X(num, NAME, type, key) [num] = { true, CRDT_TYPE_##type, key },
#include "client/content/crdt.tbl"
};

void crdt_init(struct crdt *d)
{
	memset(d, 0, sizeof *d);
}

static void entry_free(struct crdt_entry *entry)
{
	prim_wipe((uint8_t *)(entry + 1), entry->key.len + entry->value.len);
	free(entry);
}

void crdt_release(struct crdt *d)
{
	while (d->n)
		entry_free(d->entries[--d->n]);
	free(d->entries);
	crdt_init(d);
}

/* ---- lookup; entries are sorted like their CBOR keys ------------------------------------- */

static int compare_bytes(struct bytes a, struct bytes b)
{
	if (a.len != b.len)
		return a.len < b.len ? -1 : 1;
	return a.len ? memcmp(a.data, b.data, a.len) : 0;
}

static int compare_entries(const struct crdt_entry *a, const struct crdt_entry *b)
{
	int rv = a->table - b->table;

	if (rv == 0)
		rv = compare_bytes(a->key, b->key);
	return rv ? rv : memcmp(a->tag, b->tag, CRDT_TAG);
}

/* Returns the index of the first entry that is not less than `target`. */
static size_t lower_bound(const struct crdt *d, const struct crdt_entry *target)
{
	size_t from = 0, to = d->n;

	while (from < to) {
		size_t mid = from + (to - from) / 2;

		if (compare_entries(d->entries[mid], target) < 0)
			from = mid + 1;
		else
			to = mid;
	}
	return from;
}

/* Returns the index of the first entry with this key, or its insertion point. */
static size_t find_index(const struct crdt *d, unsigned table, struct bytes key)
{
	struct crdt_entry target = { .table = (uint8_t)table, .key = key };

	return lower_bound(d, &target);
}

static bool entry_has_key(const struct crdt *d, size_t i, unsigned table, struct bytes key)
{
	return i < d->n && d->entries[i]->table == table &&
	       compare_bytes(d->entries[i]->key, key) == 0;
}

size_t crdt_first(const struct crdt *d, enum crdt_table table)
{
	return find_index(d, table, bytes_of(NULL, 0));
}

const struct crdt_entry *crdt_find(const struct crdt *d, enum crdt_table table, struct bytes key)
{
	size_t i = find_index(d, table, key);

	AN(rules[table].type != CRDT_TYPE_ORSET);
	return entry_has_key(d, i, table, key) ? d->entries[i] : NULL;
}

bool crdt_has(const struct crdt *d, enum crdt_table table, struct bytes key)
{
	size_t i;

	for (i = find_index(d, table, key); entry_has_key(d, i, table, key); i++)
		if (!d->entries[i]->removed)
			return true;
	return false;
}

bool crdt_is_timestamp(const struct crdt_entry *entry)
{
	return entry->type == CRDT_TYPE_LWW || entry->table == CRDT_READ ||
	       entry->table == CRDT_INVITATION || entry->table == CRDT_DECLINED ||
	       (entry->table == CRDT_DELETED && entry->key.data[8] != LIMIT_TIME);
}

uint64_t crdt_max_lamport(const struct crdt *d)
{
	uint64_t last = 0;
	size_t i;

	for (i = 0; i < d->n; i++)
		if (crdt_is_timestamp(d->entries[i]) && d->entries[i]->number > last)
			last = d->entries[i]->number;
	return last;
}

/* ---- merging ----------------------------------------------------------------------------- */

static struct crdt_entry *entry_copy(const struct crdt_entry *from)
{
	struct crdt_entry *entry = xmalloc(sizeof *entry + from->key.len + from->value.len);
	uint8_t *p = (uint8_t *)(entry + 1);

	*entry = *from;
	entry->key.data = p;
	if (from->key.len)
		memcpy(p, from->key.data, from->key.len);
	entry->value.data = p + from->key.len;
	if (from->value.len)
		memcpy(p + from->key.len, from->value.data, from->value.len);
	return entry;
}

/* Returns true if `a` replaces `b`, which has the same key and tag. The order is total, so that
 * devices converge even if a faulty writer gives two values the same timestamp. */
static bool supersedes(const struct crdt_entry *a, const struct crdt_entry *b)
{
	if (a->removed != b->removed)
		return a->removed;
	if (a->number != b->number)
		return a->number > b->number;
	if (a->device != b->device)
		return a->device > b->device;
	return compare_bytes(a->value, b->value) > 0;
}

/* Adds an entry to its table's checksum, or removes it if it was added before. */
static void toggle_checksum(struct crdt *d, const struct crdt_entry *entry)
{
	const struct hash_part parts[] = {
		{ entry->key.data, entry->key.len },	    { entry->value.data, entry->value.len },
		{ &entry->number, sizeof entry->number },   { entry->tag, CRDT_TAG },
		{ &entry->removed, sizeof entry->removed },
	};

	d->checksums[entry->table] ^= xxh3_parts(parts, sizeof parts / sizeof *parts);
}

static void remove_key(struct crdt *d, unsigned table, struct bytes key)
{
	size_t from = find_index(d, table, key), to = from;

	while (entry_has_key(d, to, table, key)) {
		toggle_checksum(d, d->entries[to]);
		entry_free(d->entries[to++]);
	}
	if (to == from)
		return;
	memmove(d->entries + from, d->entries + to, (d->n - to) * sizeof *d->entries);
	d->n -= to - from;
}

static void merge_entry(struct crdt *d, const struct crdt_entry *entry)
{
	size_t at;

	/* Types can conflict only in an unknown table. The higher type number wins. */
	at = find_index(d, entry->table, entry->key);
	if (entry_has_key(d, at, entry->table, entry->key) && d->entries[at]->type != entry->type) {
		if (d->entries[at]->type > entry->type)
			return;
		remove_key(d, entry->table, entry->key);
	}
	at = lower_bound(d, entry);
	if (at < d->n && compare_entries(d->entries[at], entry) == 0) {
		if (supersedes(entry, d->entries[at])) {
			struct crdt_entry *old = d->entries[at];

			d->entries[at] = entry_copy(entry);
			toggle_checksum(d, d->entries[at]);
			toggle_checksum(d, old);
			entry_free(old);
		}
		return;
	}
	ARRAY_MAKE_ROOM(d->entries, d->n, d->cap, 16);
	memmove(d->entries + at + 1, d->entries + at, (d->n - at) * sizeof *d->entries);
	d->entries[at] = entry_copy(entry);
	toggle_checksum(d, d->entries[at]);
	d->n++;
}

void crdt_merge(struct crdt *d, const struct crdt *other)
{
	size_t i;

	for (i = 0; i < other->n; i++)
		merge_entry(d, other->entries[i]);
}

/* ---- deltas ------------------------------------------------------------------------------ */

static struct crdt_entry make_entry(enum crdt_table table, struct bytes key)
{
	const struct rule *r = &rules[table];
	struct crdt_entry entry = { .table = (uint8_t)table, .type = r->type, .key = key };

	AN(r->known && key.len <= CRDT_KEY_MAX && (r->key_len == 0 || r->key_len == key.len));
	return entry;
}

void crdt_raise(struct crdt *d, enum crdt_table table, struct bytes key, uint64_t number)
{
	struct crdt_entry entry = make_entry(table, key);

	AN(entry.type == CRDT_TYPE_MAX);
	entry.number = number;
	merge_entry(d, &entry);
}

void crdt_write(struct crdt *d, enum crdt_table table, struct bytes key, struct bytes value)
{
	struct crdt_entry entry = make_entry(table, key);

	AN(entry.type == CRDT_TYPE_LWW && value.len <= CRDT_VALUE_MAX);
	entry.value = value;
	remove_key(d, table, key); /* the last write within a delta wins */
	merge_entry(d, &entry);
}

void crdt_add(struct crdt *d, enum crdt_table table, struct bytes key)
{
	struct crdt_entry entry = make_entry(table, key);

	AN(entry.type == CRDT_TYPE_ORSET);
	merge_entry(d, &entry);
}

void crdt_remove(struct crdt *d, enum crdt_table table, struct bytes key,
		 const struct crdt *observed)
{
	struct crdt_entry entry = make_entry(table, key);
	size_t i;

	AN(entry.type == CRDT_TYPE_ORSET);
	remove_key(d, table, key); /* cancel an addition in the same delta */
	for (i = find_index(observed, table, key); entry_has_key(observed, i, table, key); i++) {
		if (observed->entries[i]->removed)
			continue;
		memcpy(entry.tag, observed->entries[i]->tag, CRDT_TAG);
		entry.removed = true;
		merge_entry(d, &entry);
	}
}

/* Returns the end of the run of entries that share a table, and optionally a key, with entry
 * `from`. The encoder needs it because each CBOR map starts with its size. */
static size_t run_end(const struct crdt *d, size_t from, bool same_key)
{
	const struct crdt_entry *first = d->entries[from];
	size_t i = from;

	while (i < d->n && d->entries[i]->table == first->table &&
	       (!same_key || compare_bytes(d->entries[i]->key, first->key) == 0))
		i++;
	return i;
}

static void encode_value(const struct crdt *d, size_t from, size_t to, struct buf *out)
{
	const struct crdt_entry *entry = d->entries[from];

	switch ((enum crdt_type)entry->type) {
	case CRDT_TYPE_MAX:
		cbor_put_head(out, CBOR_UINT, entry->number);
		break;
	case CRDT_TYPE_LWW:
		cbor_put_head(out, CBOR_ARRAY, 3);
		cbor_put_head(out, CBOR_UINT, entry->number);
		cbor_put_head(out, CBOR_UINT, entry->device);
		cbor_put_bytes(out, CBOR_BYTES, entry->value.data, entry->value.len);
		break;
	case CRDT_TYPE_ORSET:
		cbor_put_head(out, CBOR_MAP, to - from);
		for (; from < to; from++) {
			entry = d->entries[from];
			cbor_put_bytes(out, CBOR_BYTES, entry->tag, CRDT_TAG);
			cbor_put_head(out, CBOR_SIMPLE, entry->removed ? CBOR_FALSE : CBOR_TRUE);
		}
		break;
	}
}

void crdt_encode(const struct crdt *d, struct buf *out)
{
	size_t i, k, end, next, count = 1;

	for (i = 0; i < d->n; i = run_end(d, i, false))
		count++;
	cbor_put_head(out, CBOR_MAP, count);
	fields_put_uint(out, 0, VERSION);
	for (i = 0; i < d->n; i = end) {
		end = run_end(d, i, false);
		for (count = 0, k = i; k < end; k = run_end(d, k, true))
			count++;
		cbor_put_head(out, CBOR_UINT, d->entries[i]->table);
		cbor_put_head(out, CBOR_MAP, count);
		for (k = i; k < end; k = next) {
			next = run_end(d, k, true);
			cbor_put_bytes(out, CBOR_BYTES, d->entries[k]->key.data,
				       d->entries[k]->key.len);
			encode_value(d, k, next, out);
		}
	}
}

/* ---- decoding of documents and deltas ---------------------------------------------------- */

struct reader {
	struct crdt *d;
	struct cursor c;
	bool is_delta; /* if set, the next three fields come from the message with the delta */
	uint64_t lamport;
	uint32_t device;
	const uint8_t *mid;
	size_t count; /* entries read; exceeds d->n if the input is not canonical */
};

static void accept_entry(struct reader *r, const struct crdt_entry *entry)
{
	if (r->c.bad)
		return;
	r->count++;
	merge_entry(r->d, entry);
}

static void decode_register(struct reader *r, struct crdt_entry *entry)
{
	struct fields f = { .c = &r->c };

	if (cbor_expect(&r->c, CBOR_ARRAY) != 3)
		r->c.bad = true;
	entry->number = fields_uint(&f, UINT64_MAX);
	entry->device = (uint32_t)fields_uint(&f, UINT32_MAX);
	entry->value = fields_bytes(&f, CRDT_VALUE_MAX);
	if (r->is_delta ? entry->number || entry->device : !entry->number)
		r->c.bad = true;
	if (r->is_delta) {
		entry->number = r->lamport;
		entry->device = r->device;
	}
	accept_entry(r, entry);
}

static void decode_tags(struct reader *r, struct crdt_entry *entry)
{
	uint64_t n = cbor_expect(&r->c, CBOR_MAP), simple;
	struct fields f = { .c = &r->c };
	uint8_t last[CRDT_TAG];
	bool first = true, zero;

	if (n == 0)
		r->c.bad = true;
	for (; n && !r->c.bad; n--, first = false) {
		fields_exact(&f, entry->tag, CRDT_TAG);
		if (!first && memcmp(entry->tag, last, CRDT_TAG) <= 0)
			r->c.bad = true;
		memcpy(last, entry->tag, CRDT_TAG);
		if (cbor_head(&r->c, &simple) != CBOR_SIMPLE || simple == CBOR_NULL)
			r->c.bad = true;
		entry->removed = simple == CBOR_FALSE;
		zero = prim_is_zero(entry->tag, CRDT_TAG);
		/* A tag is zero if and only if it is an addition in a delta. */
		if (zero != (r->is_delta && !entry->removed))
			r->c.bad = true;
		if (zero && r->is_delta)
			memcpy(entry->tag, r->mid, CRDT_TAG);
		accept_entry(r, entry);
	}
}

static void decode_value(struct reader *r, struct crdt_entry *entry)
{
	unsigned major = cursor_left(&r->c) ? *r->c.p >> 5 : 0;

	entry->type = major == CBOR_UINT  ? CRDT_TYPE_MAX :
		      major == CBOR_ARRAY ? CRDT_TYPE_LWW :
					    CRDT_TYPE_ORSET;
	if (rules[entry->table].known && rules[entry->table].type != entry->type)
		r->c.bad = true;
	if (r->c.bad)
		return;
	switch ((enum crdt_type)entry->type) {
	case CRDT_TYPE_MAX:
		entry->number = cbor_expect(&r->c, CBOR_UINT);
		accept_entry(r, entry);
		break;
	case CRDT_TYPE_LWW:
		decode_register(r, entry);
		break;
	case CRDT_TYPE_ORSET:
		decode_tags(r, entry);
		break;
	}
}

static void decode_table(struct reader *r, unsigned table)
{
	uint64_t n = cbor_expect(&r->c, CBOR_MAP);
	struct fields f = { .c = &r->c };
	struct bytes last = { NULL, 0 };
	bool first = true;

	if (n == 0)
		r->c.bad = true;
	for (; n && !r->c.bad; n--, first = false) {
		struct crdt_entry entry = { .table = (uint8_t)table };

		entry.key = fields_bytes(&f, CRDT_KEY_MAX);
		if (!first && compare_bytes(entry.key, last) <= 0)
			r->c.bad = true;
		if (rules[table].key_len && rules[table].key_len != entry.key.len)
			r->c.bad = true;
		last = entry.key;
		decode_value(r, &entry);
	}
}

static int decode_document(struct reader *r, const void *p, size_t n, struct err *e)
{
	struct fields f;
	uint64_t version;
	unsigned table;

	if (n > CRDT_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot decode account state: %zu bytes exceed the size limit", n);
	r->c = cursor_of(p, n);
	f = fields_begin(&r->c);
	fields_require(&f, 0);
	version = fields_uint(&f, UINT64_MAX);
	if (!r->c.bad && version != VERSION)
		return err_set(e, ERR_VERSION,
			       "cannot decode account state: unsupported version %llu",
			       (unsigned long long)version);
	for (table = 1; table < CRDT_TABLES_MAX; table++)
		if (fields_take(&f, table))
			decode_table(r, table);
	fields_end(&f);
	return cursor_done(&r->c) && r->count == r->d->n ?
		       0 :
		       err_set(e, ERR_FORMAT, "cannot decode account state: the data is corrupt");
}

int crdt_decode(struct crdt *d, const void *p, size_t n, struct err *e)
{
	struct reader r = { .d = d };
	int rv;

	AZ(d->n);
	rv = decode_document(&r, p, n, e);
	if (rv)
		crdt_release(d);
	return rv;
}

int crdt_apply(struct crdt *d, const void *delta, size_t n, uint64_t lamport, uint32_t device,
	       const uint8_t mid[CRDT_TAG], struct err *e)
{
	struct crdt decoded;
	struct reader r = {
		.d = &decoded, .is_delta = true, .lamport = lamport, .device = device, .mid = mid
	};
	int rv;

	crdt_init(&decoded);
	rv = decode_document(&r, delta, n, e);
	if (rv == 0)
		crdt_merge(d, &decoded);
	crdt_release(&decoded);
	return rv;
}
