/* Iterators and builders for the composite fields of a client protocol frame, held as CBOR. */
#include "base/assert.h"
#include "base/proto/wire_impl.h"

#include <stdio.h>

#define PROBLEM_PREFIX "/problems/"

static struct cursor iter_cursor(const struct wire_iter *it)
{
	struct cursor c = { it->p, it->end, false };

	return c;
}

/* Advances past the element that `c` has read. If it was malformed, ends the iteration and
 * returns false. */
static bool iter_advance(struct wire_iter *it, const struct cursor *c)
{
	if (c->bad) {
		it->left = 0;
		return false;
	}
	it->p = c->p;
	it->left--;
	return true;
}

void wire_iter_init(struct wire_iter *it, const struct wire *w, enum wire_field k)
{
	struct cursor c;

	it->p = it->end = NULL;
	it->left = 0;
	if (!wire_has(w, k))
		return;
	c = cursor_of(w->b[k].p, w->b[k].n);
	it->left = 1;
	if (wire_fields[k].type != WT_KEY)
		it->left = (uint32_t)cbor_expect(&c, CBOR_ARRAY);
	it->p = c.p;
	it->end = c.end;
}

bool wire_iter_key(struct wire_iter *it, struct wire_key *key)
{
	struct cursor c = iter_cursor(it);
	uint64_t n, k;
	size_t len;

	if (!it->left)
		return false;
	memset(key, 0, sizeof *key);
	for (n = cbor_expect(&c, CBOR_MAP); n && !c.bad; n--) {
		k = cbor_expect(&c, CBOR_UINT);
		if (k == 0) {
			key->device = (uint32_t)cbor_expect(&c, CBOR_UINT);
		} else if (k == 1) {
			key->kind = (uint8_t)cbor_expect(&c, CBOR_UINT);
		} else if (k == 2) {
			key->bytes.p = cbor_string(&c, CBOR_BYTES, WIRE_KEY_BYTES_MAX, &len);
			key->bytes.n = (uint32_t)len;
		} else {
			cbor_skip(&c, CBOR_ANY, WIRE_DEPTH_MAX);
		}
	}
	return iter_advance(it, &c);
}

bool wire_iter_id(struct wire_iter *it, uint64_t *id)
{
	struct cursor c = iter_cursor(it);

	if (!it->left)
		return false;
	*id = cbor_expect(&c, CBOR_UINT);
	return iter_advance(it, &c);
}

bool wire_iter_word(struct wire_iter *it, struct wire_bytes *word)
{
	struct cursor c = iter_cursor(it);
	size_t n;

	if (!it->left)
		return false;
	word->p = cbor_string(&c, CBOR_TEXT, WORD_MAX, &n);
	word->n = (uint32_t)n;
	return iter_advance(it, &c);
}

bool wire_iter_item(struct wire_iter *it, struct wire *item)
{
	struct cursor c = iter_cursor(it);
	struct err e = { 0 };

	if (!it->left)
		return false;
	wire_item_get(item, &c, &e);
	return iter_advance(it, &c);
}

/* ---- Builders ---------------------------------------------------------------------------- */

void wire_make_array(struct buf *b, uint32_t n)
{
	cbor_put_head(b, CBOR_ARRAY, n);
}

void wire_make_key(struct buf *b, const struct wire_key *key)
{
	AN(key->kind <= 2);
	AN(key->bytes.n <= WIRE_KEY_BYTES_MAX);
	cbor_put_head(b, CBOR_MAP, 3);
	cbor_put_head(b, CBOR_UINT, 0);
	cbor_put_head(b, CBOR_UINT, key->device);
	cbor_put_head(b, CBOR_UINT, 1);
	cbor_put_head(b, CBOR_UINT, key->kind);
	cbor_put_head(b, CBOR_UINT, 2);
	cbor_put_bytes(b, CBOR_BYTES, key->bytes.p, key->bytes.n);
}

void wire_make_id(struct buf *b, uint64_t id)
{
	cbor_put_head(b, CBOR_UINT, id);
}

int wire_make_item(struct buf *b, const struct wire *deliver)
{
	AN(deliver->u[W_T] == WIRE_DELIVER);
	if (!wire_is_valid(deliver))
		return ERR_FORMAT;
	wire_fields_put(deliver, b, false);
	return 0;
}

/* Orders text keys as deterministic CBOR does: by length, then bytewise (RFC 8949, section
 * 4.2.1). */
static int compare_text_keys(const char *a, const char *b)
{
	size_t x = strlen(a), y = strlen(b);

	return x != y ? (x < y ? -1 : 1) : strcmp(a, b);
}

void wire_make_limits(struct buf *b, const struct wire_limit *l, unsigned n)
{
	const char *last = "", *next;
	unsigned i, done, at = 0;

	AN(n <= wire_fields[W_LIMITS].max);
	cbor_put_head(b, CBOR_MAP, n);
	for (done = 0; done < n; done++) {
		next = NULL;
		for (i = 0; i < n; i++)
			if (compare_text_keys(l[i].name, last) > 0 &&
			    (!next || compare_text_keys(l[i].name, next) < 0)) {
				next = l[i].name;
				at = i;
			}
		AN(next); /* Names must be unique and non-empty. */
		AN(strlen(next) <= WORD_MAX && l[at].value <= WIRE_U_MAX);
		cbor_put_text(b, next);
		cbor_put_head(b, CBOR_UINT, l[at].value);
		last = next;
	}
}

static void text_put(struct buf *b, const char *name, const char *text)
{
	if (text) {
		cbor_put_text(b, name);
		cbor_put_text(b, text);
	}
}

static void number_put(struct buf *b, const char *name, uint64_t v)
{
	if (v) {
		cbor_put_text(b, name);
		cbor_put_head(b, CBOR_UINT, v);
	}
}

static void numbers_put(struct buf *b, const char *name, const struct wire_numbers *l)
{
	uint32_t i;

	if (!l->n)
		return;
	cbor_put_text(b, name);
	cbor_put_head(b, CBOR_ARRAY, l->n);
	for (i = 0; i < l->n; i++)
		cbor_put_head(b, CBOR_UINT, l->v[i]);
}

/* The fields must be written in compare_text_keys() order. */
void wire_make_problem(struct buf *b, const struct wire_problem *p)
{
	cbor_put_head(b, CBOR_MAP,
		      2u + p->own + !!p->list + !!p->extra.n + !!p->stale.n + !!p->title +
			      !!p->bucket + !!p->detail + !!p->gepoch + !!p->missing.n +
			      !!p->outcome + !!p->instance);
	if (p->own) {
		cbor_put_text(b, "own");
		cbor_put_head(b, CBOR_SIMPLE, CBOR_TRUE);
	}
	number_put(b, "list", p->list);
	cbor_put_text(b, "type");
	cbor_put_head(b, CBOR_TEXT, strlen(PROBLEM_PREFIX) + strlen(p->type));
	buf_puts(b, PROBLEM_PREFIX);
	buf_puts(b, p->type);
	numbers_put(b, "extra", &p->extra);
	numbers_put(b, "stale", &p->stale);
	text_put(b, "title", p->title);
	text_put(b, "bucket", p->bucket);
	text_put(b, "detail", p->detail);
	number_put(b, "gepoch", p->gepoch);
	cbor_put_text(b, "status");
	cbor_put_head(b, CBOR_UINT, p->status);
	numbers_put(b, "missing", &p->missing);
	text_put(b, "outcome", p->outcome);
	text_put(b, "instance", p->instance);
}

/* Positions `c` at the value of a problem field. Returns false if the field is absent. */
static bool find_problem_field(const struct wire *w, const char *name, struct cursor *c)
{
	uint64_t n;
	size_t len;

	if (!wire_has(w, W_PROBLEM))
		return false;
	*c = cursor_of(w->b[W_PROBLEM].p, w->b[W_PROBLEM].n);
	for (n = cbor_expect(c, CBOR_MAP); n; n--) {
		const uint8_t *key = cbor_string(c, CBOR_TEXT, SIZE_MAX, &len);

		if (c->bad)
			return false;
		if (len == strlen(name) && memcmp(key, name, len) == 0)
			return true;
		cbor_skip(c, CBOR_JSON_SAFE, WIRE_DEPTH_MAX);
	}
	return false;
}

struct wire_bytes wire_problem_text(const struct wire *w, const char *name)
{
	struct wire_bytes text = { NULL, 0 };
	struct cursor c;
	size_t n;

	if (find_problem_field(w, name, &c)) {
		text.p = cbor_string(&c, CBOR_TEXT, SIZE_MAX, &n);
		text.n = (uint32_t)n;
	}
	return text;
}

uint32_t wire_problem_numbers(const struct wire *w, const char *name, uint32_t *v, uint32_t max)
{
	struct cursor c;
	uint64_t n, value;
	uint32_t i;

	if (!find_problem_field(w, name, &c))
		return 0;
	n = cbor_expect(&c, CBOR_ARRAY);
	for (i = 0; i < n && i < max; i++) {
		value = cbor_expect(&c, CBOR_UINT);
		if (c.bad || value > UINT32_MAX)
			return 0;
		v[i] = (uint32_t)value;
	}
	return i;
}

bool wire_problem_flag(const struct wire *w, const char *name)
{
	struct cursor c;

	return find_problem_field(w, name, &c) && cbor_expect(&c, CBOR_SIMPLE) == CBOR_TRUE &&
	       !c.bad;
}

/* Problem types are displayed and logged, so only lowercase letters, digits and hyphens are
 * accepted. */
static bool is_valid_problem_type(const uint8_t *p, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		if (!((p[i] >= 'a' && p[i] <= 'z') || (p[i] >= '0' && p[i] <= '9') || p[i] == '-'))
			return false;
	return n > 0;
}

void wire_problem_name(const struct wire *w, char *name, size_t size, unsigned *status)
{
	const size_t skip = strlen(PROBLEM_PREFIX);
	struct wire_bytes type = wire_problem_text(w, "type");
	struct cursor c;

	if (status) {
		*status = 0;
		if (find_problem_field(w, "status", &c))
			*status = (unsigned)cbor_expect(&c, CBOR_UINT);
	}
	if (type.n > skip && memcmp(type.p, PROBLEM_PREFIX, skip) == 0 &&
	    is_valid_problem_type(type.p + skip, type.n - skip))
		snprintf(name, size, "%.*s", (int)(type.n - skip), (const char *)type.p + skip);
	else
		snprintf(name, size, "internal");
}

/* ---- Size bounds ------------------------------------------------------------------------- */

size_t wire_deliver_max(size_t body, size_t keys)
{
	/* JSON is the larger format. This covers every field's name, digits and punctuation,
	 * and a fully escaped `kind`. */
	enum { FIXED = 16 * (12 + 24) + 6 * 32 + 96 };

	return FIXED + (body + 2) / 3 * 4 + (keys + 2) / 3 * 4;
}
