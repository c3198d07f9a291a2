/* Encodes and decodes quipu.v1.cbor frames, driven by wire.tbl. A frame is a CBOR map with
 * ascending integer keys. JSON input is first transcoded to CBOR (wire_json.c), so both formats
 * share the validation in this file. */
#include "base/proto/wire.h"
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "base/proto/wire_impl.h"

const struct wire_field_def wire_fields[WIRE_FIELDS] = {
#define FIELD(key, NAME, name, type, max) [key] = { #name, WT_##type, max },
#include "base/proto/wire.tbl"
};

#define F(NAME) +BIT(W_##NAME)
const struct wire_frame_def wire_frames[WIRE_FRAMES] = {
#define FRAME(num, NAME, name, side, needed, optional) \
	[num] = { #name, WIRE_##side, needed, optional },
#include "base/proto/wire.tbl"
};
#undef F

/* True for types whose value is stored in wire.b rather than wire.u. */
#define IN_BYTES(t) ((t) >= WT_S)

const char *wire_frame_name(unsigned t)
{
	return t < WIRE_FRAMES ? wire_frames[t].name : NULL;
}

const char *wire_field_name(unsigned k)
{
	return k < WIRE_FIELDS ? wire_fields[k].name : NULL;
}

void wire_puts(struct wire *w, enum wire_field k, const char *s)
{
	wire_put(w, k, s, strlen(s));
}

/* ---- Encoding ---------------------------------------------------------------------------- */

/* Maximum size of a field's key plus the CBOR head of its value. */
#define FIELD_HEADS_MAX (2 + CBOR_HEAD_MAX)

static size_t encoded_size_bound(const struct wire *w)
{
	size_t n = CBOR_HEAD_MAX;
	uint64_t has;

	for (has = w->has; has; has &= has - 1) {
		unsigned k = (unsigned)__builtin_ctzll(has);

		n += FIELD_HEADS_MAX;
		if (IN_BYTES(wire_fields[k].type))
			n += w->b[k].n;
	}
	return n;
}

static uint8_t *write_bytes(uint8_t *p, const struct wire_bytes *b)
{
	if (b->n)
		memcpy(p, b->p, b->n);
	return p + b->n;
}

static uint8_t *write_field(uint8_t *p, const struct wire *w, unsigned k)
{
	const struct wire_field_def *f = &wire_fields[k];

	switch (f->type) {
	case WT_U:
	case WT_ID:
		return cbor_head_at(p, CBOR_UINT, w->u[k]);
	case WT_T:
		return cbor_head_at(p, CBOR_SIMPLE, w->u[k] ? CBOR_TRUE : CBOR_FALSE);
	case WT_S:
		p = cbor_head_at(p, CBOR_TEXT, w->b[k].n);
		return write_bytes(p, &w->b[k]);
	case WT_B16:
	case WT_B:
		p = cbor_head_at(p, CBOR_BYTES, w->b[k].n);
		return write_bytes(p, &w->b[k]);
	case WT_IDS:
	case WT_KEY:
	case WT_KEYS:
	case WT_ITEMS:
	case WT_PROBLEM:
	case WT_LIMITS:
	case WT_WORDS: /* Composite values are already encoded as CBOR. */
		return write_bytes(p, &w->b[k]);
	case WT_NONE:
		break;
	}
	WRONG("no such field");
}

void wire_fields_put(const struct wire *w, struct buf *out, bool with_type)
{
	uint8_t *start = buf_reserve(out, encoded_size_bound(w)), *p = start;
	uint64_t has = with_type ? w->has : w->has & ~BIT(W_T);

	for (p = cbor_head_at(p, CBOR_MAP, (unsigned)__builtin_popcountll(has)); has;
	     has &= has - 1) {
		unsigned k = (unsigned)__builtin_ctzll(has);

		p = cbor_head_at(p, CBOR_UINT, k);
		p = write_field(p, w, k);
	}
	out->len += (size_t)(p - start);
}

static bool field_is_valid(const struct wire *w, unsigned k)
{
	const struct wire_field_def *f = &wire_fields[k];

	switch (f->type) {
	case WT_U:
		return w->u[k] <= f->max;
	case WT_ID:
	case WT_T:
		return true;
	case WT_S:
		return w->b[k].n <= f->max && utf8_valid(w->b[k].p, w->b[k].n);
	case WT_B:
		return w->b[k].n <= f->max;
	case WT_B16:
		return w->b[k].n == f->max;
	default:
		return w->b[k].n > 0;
	}
}

bool wire_is_valid(const struct wire *w)
{
	uint64_t has = w->has & ~BIT(W_T);
	const struct wire_frame_def *f;

	if (w->u[W_T] >= WIRE_FRAMES)
		return false;
	f = &wire_frames[w->u[W_T]];
	if (!f->name || wire_required_fields(w) & ~has || has & ~(f->required | f->optional))
		return false;
	for (; has; has &= has - 1)
		if (!field_is_valid(w, (unsigned)__builtin_ctzll(has)))
			return false;
	return true;
}

int wire_try_encode(const struct wire *w, enum wire_format f, struct buf *out)
{
	if (!wire_has(w, W_T) || !wire_is_valid(w))
		return ERR_FORMAT;
	if (f == WIRE_JSON)
		return wire_json_put(w, out);
	wire_fields_put(w, out, true);
	return 0;
}

void wire_encode(const struct wire *w, enum wire_format f, struct buf *out)
{
	AZ(wire_try_encode(w, f, out));
}

/* ---- Decoding ---------------------------------------------------------------------------- */

/* Validates a struct wire_key: a map with the required keys 0 (device), 1 (kind) and 2 (bytes). */
static void validate_key(struct cursor *c, unsigned depth)
{
	uint64_t n = cbor_expect(c, CBOR_MAP), k, last = 0, has = 0, v;
	size_t len;
	bool first = true;

	for (; n && !c->bad; n--) {
		k = cbor_expect(c, CBOR_UINT);
		if (!first && k <= last)
			c->bad = true;
		first = false;
		last = k;
		if (k == 0) {
			v = cbor_expect(c, CBOR_UINT);
			c->bad |= v > UINT32_MAX;
		} else if (k == 1) {
			v = cbor_expect(c, CBOR_UINT);
			c->bad |= v > 2;
		} else if (k == 2) {
			cbor_string(c, CBOR_BYTES, WIRE_KEY_BYTES_MAX, &len);
		} else {
			cbor_skip(c, CBOR_ANY, depth);
		}
		if (k < 3)
			has |= BIT(k);
	}
	c->bad |= has != 7;
}

static void validate_limits(struct cursor *c, uint64_t max)
{
	struct cursor copy = *c;
	uint64_t n = cbor_expect(c, CBOR_MAP);
	size_t len;

	cbor_skip(&copy, CBOR_JSON_SAFE, 1); /* Validates the key order. */
	c->bad |= copy.bad || n > max;
	for (; n && !c->bad; n--) {
		cbor_string(c, CBOR_TEXT, WORD_MAX, &len);
		cbor_expect(c, CBOR_UINT);
	}
}

/* Validates and skips a composite value that may nest up to `depth` levels. */
static void validate_composite(struct cursor *c, const struct wire_field_def *f, unsigned depth,
			       struct err *e)
{
	uint64_t n = 1;
	struct wire item;
	size_t len;

	if (f->type == WT_PROBLEM) {
		if (cursor_left(c) && *c->p >> 5 != CBOR_MAP)
			c->bad = true;
		cbor_skip(c, CBOR_JSON_SAFE, depth);
		return;
	}
	if (f->type == WT_LIMITS) {
		validate_limits(c, f->max);
		return;
	}
	if (f->type != WT_KEY) {
		n = cbor_expect(c, CBOR_ARRAY);
		depth--;
	}
	c->bad |= n > f->max;
	for (; n && !c->bad; n--) {
		if (f->type == WT_IDS)
			cbor_expect(c, CBOR_UINT);
		else if (f->type == WT_WORDS)
			cbor_string(c, CBOR_TEXT, WORD_MAX, &len);
		else if (f->type == WT_ITEMS)
			wire_item_get(&item, c, e);
		else
			validate_key(c, depth - 1);
	}
}

/* Like cbor_expect(c, CBOR_UINT), but inline, because a frame consists mostly of integers. */
static inline uint64_t read_uint(struct cursor *c)
{
	uint64_t v;

	if (cbor_head(c, &v) != CBOR_UINT)
		c->bad = true;
	return c->bad ? 0 : v;
}

/* Decodes field k and validates it against its declared type and limit. */
static void decode_value(struct wire *w, unsigned k, struct cursor *c, unsigned depth,
			 struct err *e)
{
	const struct wire_field_def *f = &wire_fields[k];
	const uint8_t *p = c->p;
	uint64_t v;
	size_t n;

	switch (f->type) {
	case WT_U:
		w->u[k] = read_uint(c);
		c->bad |= w->u[k] > f->max;
		break;
	case WT_ID:
		w->u[k] = read_uint(c);
		break;
	case WT_T:
		if (cbor_head(c, &v) != CBOR_SIMPLE || v == CBOR_NULL)
			c->bad = true;
		w->u[k] = v == CBOR_TRUE;
		break;
	case WT_S:
	case WT_B:
	case WT_B16:
		p = cbor_string(c, f->type == WT_S ? CBOR_TEXT : CBOR_BYTES, (size_t)f->max, &n);
		if (f->type == WT_B16 && n != f->max)
			c->bad = true;
		w->b[k].p = p;
		w->b[k].n = (uint32_t)n;
		break;
	default:
		validate_composite(c, f, depth, e);
		w->b[k].p = p;
		w->b[k].n = (uint32_t)(c->p - p);
		break;
	}
	w->has |= BIT(k);
}

/* Decodes n map entries, skipping fields that are not in the `allowed` mask. Keys must be
 * ascending and greater than `last`. */
static void decode_fields(struct wire *w, struct cursor *c, uint64_t n, int64_t last,
			  uint64_t allowed, unsigned depth, struct err *e)
{
	for (; n; n--) {
		uint64_t k = read_uint(c);

		if (!c->bad && k > INT64_MAX)
			c->bad = true;
		if (!c->bad && (int64_t)k <= last)
			c->bad = true;
		if (c->bad) {
			if (!e->code)
				err_set(e, ERR_FORMAT, "a field key is malformed or out of order");
			return;
		}
		last = (int64_t)k;
		if (k < WIRE_FIELDS && allowed >> k & 1)
			decode_value(w, (unsigned)k, c, depth, e);
		else
			cbor_skip(c, CBOR_ANY, depth);
		if (c->bad) {
			const char *name =
				wire_field_name((unsigned)(k < WIRE_FIELDS ? k : WIRE_FIELDS));

			if (e->code)
				err_wrap(e, "%s", name);
			else
				err_set(e, ERR_FORMAT,
					"%s: the value is malformed, out of range or of the "
					"wrong type",
					name ? name : "unknown field");
			return;
		}
	}
}

static void check_required_fields(const struct wire *w, struct cursor *c, struct err *e)
{
	uint64_t missing = wire_required_fields(w) & ~w->has;

	if (c->bad || !missing)
		return;
	c->bad = true;
	err_set(e, ERR_FORMAT, "%s: missing required field",
		wire_field_name((unsigned)__builtin_ctzll(missing)));
}

void wire_item_get(struct wire *w, struct cursor *c, struct err *e)
{
	const struct wire_frame_def *f = &wire_frames[WIRE_DELIVER];
	uint64_t n = cbor_expect(c, CBOR_MAP);

	w->has = 0;
	w->u[W_T] = WIRE_DELIVER;
	/* The frame, the array and the item itself use three nesting levels. */
	decode_fields(w, c, n, 0, f->required | f->optional, WIRE_DEPTH_MAX - 3, e);
	check_required_fields(w, c, e);
}

static int decode_frame(struct wire *w, enum wire_side from, const void *p, size_t n, struct err *e)
{
	const struct wire_frame_def *f;
	struct cursor c = cursor_of(p, n);
	uint64_t n_fields = cbor_expect(&c, CBOR_MAP), allowed = BIT(W_ID);
	bool known;

	w->has = 0;
	if (!n_fields || cbor_expect(&c, CBOR_UINT) != W_T || c.bad)
		return err_set(e, ERR_FORMAT,
			       "a frame must be a map whose first field is the type \"t\"");
	decode_value(w, W_T, &c, 0, e);
	if (c.bad)
		return err_set(e, ERR_FORMAT, "t: invalid frame type");
	f = w->u[W_T] < WIRE_FRAMES ? &wire_frames[w->u[W_T]] : NULL;
	known = f && f->name && f->side & from;
	if (known)
		allowed = f->required | f->optional;
	decode_fields(w, &c, n_fields - 1, 0, allowed, WIRE_DEPTH_MAX - 1, e);
	if (known)
		check_required_fields(w, &c, e);
	if (!c.bad && c.p != c.end)
		err_set(e, ERR_FORMAT, "unexpected bytes after the frame");
	if (e->code)
		return e->code;
	if (!known)
		return err_set(e, ERR_NOT_FOUND, "unknown frame type %u", (unsigned)w->u[W_T]);
	return 0;
}

int wire_decode(struct wire *w, enum wire_format f, enum wire_side from, const void *p, size_t n,
		struct buf *scratch, struct err *e)
{
	struct err local_err;
	int rv;

	if (!e)
		e = &local_err;
	e->code = 0;
	w->has = 0;
	if (n > UINT32_MAX)
		return err_set(e, ERR_FORMAT, "the frame is too large");
	if (f == WIRE_JSON) {
		AN(scratch);
		buf_clear(scratch);
		rv = wire_json_to_cbor(p, n, scratch, e);
		if (rv)
			return rv;
		p = scratch->data;
		n = scratch->len;
	}
	return decode_frame(w, from, p, n, e);
}
