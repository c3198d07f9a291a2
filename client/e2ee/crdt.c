#include "client/e2ee/crdt.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

enum { VERSION = 1, DELETED = 1 };

static const struct rule {
	bool known;
	uint8_t type, key, deleted;
} rules[CRDT_STATES_MAX] = {
#define X(num, NAME, type, key, deleted) [num] = { true, CRDT_TYPE_##type, key, deleted },
#include "client/e2ee/crdt.tbl"
};

void crdt_init(struct crdt *d)
{
	memset(d, 0, sizeof *d);
}

static void entry_free(struct crdt_entry *en)
{
	prim_wipe((uint8_t *)(en + 1), en->key.n + en->value.n);
	free(en);
}

void crdt_release(struct crdt *d)
{
	while (d->n)
		entry_free(d->entries[--d->n]);
	free(d->entries);
	crdt_init(d);
}

/* ---- the order, which is that of the encoded keys */

static int compare_bytes(struct span a, struct span b)
{
	if (a.n != b.n)
		return a.n < b.n ? -1 : 1;
	return a.n ? memcmp(a.p, b.p, a.n) : 0;
}

static int compare(const struct crdt_entry *a, const struct crdt_entry *b)
{
	int rv = a->state - b->state;

	if (rv == 0)
		rv = compare_bytes(a->key, b->key);
	return rv ? rv : memcmp(a->tag, b->tag, CRDT_TAG);
}

/* The first entry that is not below `want`. */
static size_t lower(const struct crdt *d, const struct crdt_entry *want)
{
	size_t from = 0, to = d->n;

	while (from < to) {
		size_t mid = from + (to - from) / 2;

		if (compare(d->entries[mid], want) < 0)
			from = mid + 1;
		else
			to = mid;
	}
	return from;
}

/* The first entry with that key. */
static size_t place_of(const struct crdt *d, unsigned state, struct span key)
{
	struct crdt_entry want = { .state = (uint8_t)state, .key = key };

	return lower(d, &want);
}

static bool is_at(const struct crdt *d, size_t i, unsigned state, struct span key)
{
	return i < d->n && d->entries[i]->state == state &&
	       compare_bytes(d->entries[i]->key, key) == 0;
}

size_t crdt_first(const struct crdt *d, enum crdt_state state)
{
	return place_of(d, state, span_of(NULL, 0));
}

const struct crdt_entry *crdt_find(const struct crdt *d, enum crdt_state state, struct span key)
{
	size_t i = place_of(d, state, key);

	AN(rules[state].type != CRDT_TYPE_SET);
	return is_at(d, i, state, key) ? d->entries[i] : NULL;
}

bool crdt_has(const struct crdt *d, enum crdt_state state, struct span key)
{
	size_t i;

	for (i = place_of(d, state, key); is_at(d, i, state, key); i++)
		if (!d->entries[i]->removed)
			return true;
	return false;
}

uint64_t crdt_clock(const struct crdt *d)
{
	uint64_t last = 0;
	size_t i;

	for (i = 0; i < d->n; i++)
		if (d->entries[i]->type == CRDT_TYPE_LAST && d->entries[i]->number > last)
			last = d->entries[i]->number;
	return last;
}

/* ---- joining one entry: the heart of it */

static struct crdt_entry *entry_copy(const struct crdt_entry *from)
{
	struct crdt_entry *en = xmalloc(sizeof *en + from->key.n + from->value.n);
	uint8_t *p = (uint8_t *)(en + 1);

	*en = *from;
	en->key.p = p;
	if (from->key.n)
		memcpy(p, from->key.p, from->key.n);
	en->value.p = p + from->key.n;
	if (from->value.n)
		memcpy(p + from->key.n, from->value.p, from->value.n);
	return en;
}

/* Does `a` win over `b`, which stands at the same place?  A total order, so that all
 * devices agree even about two values of one send, which nobody honest writes. */
static bool wins(const struct crdt_entry *a, const struct crdt_entry *b)
{
	if (a->removed != b->removed)
		return a->removed;
	if (a->number != b->number)
		return a->number > b->number;
	if (a->device != b->device)
		return a->device > b->device;
	return compare_bytes(a->value, b->value) > 0;
}

static void drop(struct crdt *d, unsigned state, struct span key)
{
	size_t from = place_of(d, state, key), to = from;

	while (is_at(d, to, state, key))
		entry_free(d->entries[to++]);
	if (to == from)
		return;
	memmove(d->entries + from, d->entries + to, (d->n - to) * sizeof *d->entries);
	d->n -= to - from;
}

static bool deletes(unsigned state)
{
	return state == CRDT_HIDDEN || state == CRDT_ERASED;
}

static void join(struct crdt *d, const struct crdt_entry *en)
{
	unsigned i;
	size_t at;

	/* Deleting beats everything, whatever comes first. */
	if (rules[en->state].deleted &&
	    (crdt_has(d, CRDT_HIDDEN, en->key) || crdt_has(d, CRDT_ERASED, en->key)))
		return;
	for (i = 0; deletes(en->state) && i < CRDT_STATES_MAX; i++)
		if (rules[i].deleted)
			drop(d, i, en->key);

	/* Only of a state that we do not know can there be two types: one stays. */
	at = place_of(d, en->state, en->key);
	if (is_at(d, at, en->state, en->key) && d->entries[at]->type != en->type) {
		if (d->entries[at]->type > en->type)
			return;
		drop(d, en->state, en->key);
	}
	at = lower(d, en);
	if (at < d->n && compare(d->entries[at], en) == 0) {
		if (wins(en, d->entries[at])) {
			struct crdt_entry *old = d->entries[at];

			d->entries[at] = entry_copy(en);
			entry_free(old);
		}
		return;
	}
	if (d->n == d->cap) {
		d->cap = d->cap ? 2 * d->cap : 16;
		d->entries = xrealloc(d->entries, d->cap * sizeof *d->entries);
	}
	memmove(d->entries + at + 1, d->entries + at, (d->n - at) * sizeof *d->entries);
	d->entries[at] = entry_copy(en);
	d->n++;
}

void crdt_merge(struct crdt *d, const struct crdt *other)
{
	size_t i;

	for (i = 0; i < other->n; i++)
		join(d, other->entries[i]);
}

/* ---- changes */

static struct crdt_entry entry_of(enum crdt_state state, struct span key)
{
	const struct rule *r = &rules[state];
	struct crdt_entry en = { .state = (uint8_t)state, .type = r->type, .key = key };

	AN(r->known && key.n <= CRDT_KEY_MAX && (r->key == 0 || r->key == key.n));
	return en;
}

void crdt_raise(struct crdt *d, enum crdt_state state, struct span key, uint64_t number)
{
	struct crdt_entry en = entry_of(state, key);

	AN(en.type == CRDT_TYPE_MAX);
	en.number = number;
	join(d, &en);
}

void crdt_write(struct crdt *d, enum crdt_state state, struct span key, struct span value)
{
	struct crdt_entry en = entry_of(state, key);

	AN(en.type == CRDT_TYPE_LAST && value.n <= CRDT_VALUE_MAX);
	en.value = value;
	drop(d, state, key); /* the later of two in one change */
	join(d, &en);
}

void crdt_add(struct crdt *d, enum crdt_state state, struct span key)
{
	struct crdt_entry en = entry_of(state, key);

	AN(en.type == CRDT_TYPE_SET || en.type == CRDT_TYPE_GROW);
	join(d, &en);
}

void crdt_remove(struct crdt *d, enum crdt_state state, struct span key, const struct crdt *seen)
{
	struct crdt_entry en = entry_of(state, key);
	size_t i;

	AN(en.type == CRDT_TYPE_SET);
	drop(d, state, key); /* what the same change had added */
	for (i = place_of(seen, state, key); is_at(seen, i, state, key); i++) {
		if (seen->entries[i]->removed)
			continue;
		memcpy(en.tag, seen->entries[i]->tag, CRDT_TAG);
		en.removed = true;
		join(d, &en);
	}
}

/* ---- writing: three levels of maps, each with its count before it */

static size_t run(const struct crdt *d, size_t from, bool same_key)
{
	const struct crdt_entry *first = d->entries[from];
	size_t i = from;

	while (i < d->n && d->entries[i]->state == first->state &&
	       (!same_key || compare_bytes(d->entries[i]->key, first->key) == 0))
		i++;
	return i;
}

static void put_value(const struct crdt *d, size_t from, size_t to, struct buf *out)
{
	const struct crdt_entry *en = d->entries[from];

	switch ((enum crdt_type)en->type) {
	case CRDT_TYPE_MAX:
		cbor_put_head(out, CBOR_UINT, en->number);
		break;
	case CRDT_TYPE_LAST:
		cbor_put_head(out, CBOR_ARRAY, 3);
		cbor_put_head(out, CBOR_UINT, en->number);
		cbor_put_head(out, CBOR_UINT, en->device);
		cbor_put_bytes(out, CBOR_BYTES, en->value.p, en->value.n);
		break;
	case CRDT_TYPE_SET:
		cbor_put_head(out, CBOR_MAP, to - from);
		for (; from < to; from++) {
			en = d->entries[from];
			cbor_put_bytes(out, CBOR_BYTES, en->tag, CRDT_TAG);
			cbor_put_head(out, CBOR_SIMPLE, en->removed ? CBOR_FALSE : CBOR_TRUE);
		}
		break;
	case CRDT_TYPE_GROW:
		cbor_put_head(out, CBOR_SIMPLE, CBOR_TRUE);
		break;
	}
}

void crdt_put(const struct crdt *d, struct buf *out)
{
	size_t i, k, end, next, count = 1;

	for (i = 0; i < d->n; i = run(d, i, false))
		count++;
	cbor_put_head(out, CBOR_MAP, count);
	fields_put_uint(out, 0, VERSION);
	for (i = 0; i < d->n; i = end) {
		end = run(d, i, false);
		for (count = 0, k = i; k < end; k = run(d, k, true))
			count++;
		cbor_put_head(out, CBOR_UINT, d->entries[i]->state);
		cbor_put_head(out, CBOR_MAP, count);
		for (k = i; k < end; k = next) {
			next = run(d, k, true);
			cbor_put_bytes(out, CBOR_BYTES, d->entries[k]->key.p, d->entries[k]->key.n);
			put_value(d, k, next, out);
		}
	}
}

/* ---- reading: a whole document, or a change that gets its place now */

struct reader {
	struct crdt *d;
	struct cursor c;
	bool change;
	uint64_t lamport;
	uint32_t device;
	const uint8_t *mid;
	size_t count; /* entries; fewer stay when the document was not a merged one */
};

static void take(struct reader *r, const struct crdt_entry *en)
{
	if (r->c.bad)
		return;
	r->count++;
	join(r->d, en);
}

static void get_last(struct reader *r, struct crdt_entry *en)
{
	struct fields f = { &r->c, 0 };

	if (cbor_want(&r->c, CBOR_ARRAY) != 3)
		r->c.bad = true;
	en->number = fields_uint(&f, UINT64_MAX);
	en->device = (uint32_t)fields_uint(&f, UINT32_MAX);
	en->value = fields_bytes(&f, CRDT_VALUE_MAX);
	if (r->change ? en->number || en->device : !en->number)
		r->c.bad = true;
	if (r->change) {
		en->number = r->lamport;
		en->device = r->device;
	}
	take(r, en);
}

static void get_tags(struct reader *r, struct crdt_entry *en)
{
	uint64_t n = cbor_want(&r->c, CBOR_MAP), is;
	struct fields f = { &r->c, 0 };
	uint8_t last[CRDT_TAG];
	bool first = true, zero;

	if (n == 0)
		r->c.bad = true;
	for (; n && !r->c.bad; n--, first = false) {
		fields_exact(&f, en->tag, CRDT_TAG);
		if (!first && memcmp(en->tag, last, CRDT_TAG) <= 0)
			r->c.bad = true;
		memcpy(last, en->tag, CRDT_TAG);
		if (cbor_head(&r->c, &is) != CBOR_SIMPLE || is == CBOR_NULL)
			r->c.bad = true;
		en->removed = is == CBOR_FALSE;
		zero = prim_is_zero(en->tag, CRDT_TAG);
		/* In a change, what is added has no tag yet, and what is removed has. */
		if (zero != (r->change && !en->removed))
			r->c.bad = true;
		if (zero && r->change)
			memcpy(en->tag, r->mid, CRDT_TAG);
		take(r, en);
	}
}

static void get_value(struct reader *r, struct crdt_entry *en)
{
	unsigned major = cursor_left(&r->c) ? *r->c.p >> 5 : 0;
	uint64_t v;

	en->type = major == CBOR_UINT  ? CRDT_TYPE_MAX :
		   major == CBOR_ARRAY ? CRDT_TYPE_LAST :
		   major == CBOR_MAP   ? CRDT_TYPE_SET :
					 CRDT_TYPE_GROW;
	if (rules[en->state].known && rules[en->state].type != en->type)
		r->c.bad = true;
	if (r->c.bad)
		return;
	switch ((enum crdt_type)en->type) {
	case CRDT_TYPE_MAX:
		en->number = cbor_want(&r->c, CBOR_UINT);
		break;
	case CRDT_TYPE_LAST:
		get_last(r, en);
		return;
	case CRDT_TYPE_SET:
		get_tags(r, en);
		return;
	case CRDT_TYPE_GROW:
		if (cbor_head(&r->c, &v) != CBOR_SIMPLE || v != CBOR_TRUE)
			r->c.bad = true;
		break;
	}
	take(r, en);
}

static void get_state(struct reader *r, unsigned state)
{
	uint64_t n = cbor_want(&r->c, CBOR_MAP);
	struct fields f = { &r->c, 0 };
	struct span last = { NULL, 0 };
	bool first = true;

	if (n == 0)
		r->c.bad = true;
	for (; n && !r->c.bad; n--, first = false) {
		struct crdt_entry en = { .state = (uint8_t)state };

		en.key = fields_bytes(&f, CRDT_KEY_MAX);
		if (!first && compare_bytes(en.key, last) <= 0)
			r->c.bad = true;
		if (rules[state].key && rules[state].key != en.key.n)
			r->c.bad = true;
		last = en.key;
		get_value(r, &en);
	}
}

static int read_all(struct reader *r, const void *p, size_t n, struct err *e)
{
	struct fields f;
	uint64_t version;
	unsigned state;

	if (n > CRDT_MAX)
		return err_set(e, ERR_FORMAT, "device state of %zu bytes", n);
	r->c = cursor_of(p, n);
	f = fields_of(&r->c);
	fields_need(&f, 0);
	version = fields_uint(&f, UINT64_MAX);
	if (!r->c.bad && version != VERSION)
		return err_set(e, ERR_VERSION, "device state of version %llu",
			       (unsigned long long)version);
	for (state = 1; state < CRDT_STATES_MAX; state++)
		if (fields_take(&f, state))
			get_state(r, state);
	fields_end(&f);
	return cursor_done(&r->c) && r->count == r->d->n ?
		       0 :
		       err_set(e, ERR_FORMAT, "device state that is damaged");
}

int crdt_get(struct crdt *d, const void *p, size_t n, struct err *e)
{
	struct reader r = { .d = d };
	int rv;

	AZ(d->n);
	rv = read_all(&r, p, n, e);
	if (rv)
		crdt_release(d);
	return rv;
}

int crdt_apply(struct crdt *d, const void *change, size_t n, uint64_t lamport, uint32_t device,
	       const uint8_t mid[CRDT_TAG], struct err *e)
{
	struct crdt one;
	struct reader r = {
		.d = &one, .change = true, .lamport = lamport, .device = device, .mid = mid
	};
	int rv;

	crdt_init(&one);
	rv = read_all(&r, change, n, e);
	if (rv == 0)
		crdt_merge(d, &one);
	crdt_release(&one);
	return rv;
}
