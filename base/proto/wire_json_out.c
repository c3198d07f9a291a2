/* Encodes a frame as quipu.v1.json: one object, with its fields in numeric order. Unknown
 * fields in keys and items are omitted. */
#include "base/assert.h"
#include "base/proto/wire_impl.h"

/* Converts a JSON-compatible CBOR value, such as a problem, to JSON. On failure, it sets c->bad
 * and leaves the writer in an unspecified state. */
static void cbor_to_json(struct json_writer *out, struct cursor *c, unsigned depth);

static void cbor_members_to_json(struct json_writer *out, struct cursor *c, uint64_t count,
				 unsigned depth)
{
	for (; count && !c->bad; count--) {
		size_t n;
		const uint8_t *name = cbor_string(c, CBOR_TEXT, SIZE_MAX, &n);

		if (c->bad)
			return;
		json_put_name(out, name, n);
		cbor_to_json(out, c, depth);
	}
}

static void cbor_to_json(struct json_writer *out, struct cursor *c, unsigned depth)
{
	const uint8_t *start = c->p;
	enum cbor_major major;
	uint64_t v;
	size_t n;

	major = cbor_head(c, &v);
	c->bad |= !depth;
	if (c->bad)
		return;
	switch (major) {
	case CBOR_UINT:
		json_put_u64(out, NULL, v);
		return;
	case CBOR_TEXT:
		c->p = start;
		start = cbor_string(c, CBOR_TEXT, SIZE_MAX, &n);
		if (!c->bad)
			json_put_text(out, NULL, start, n);
		return;
	case CBOR_SIMPLE:
		if (v == CBOR_TRUE || v == CBOR_FALSE)
			json_put_bool(out, NULL, v == CBOR_TRUE);
		else
			json_put_null(out, NULL);
		return;
	case CBOR_ARRAY:
		json_begin_array(out, NULL);
		for (; v && !c->bad; v--)
			cbor_to_json(out, c, depth - 1);
		break;
	case CBOR_MAP:
		json_begin_object(out, NULL);
		cbor_members_to_json(out, c, v, depth - 1);
		break;
	default:
		c->bad = true;
	}
	if (!c->bad)
		json_end(out);
}

void wire_problem_json(struct json_writer *out, const struct wire_problem *p)
{
	struct buf b = BUF_INIT;
	struct cursor c;

	wire_make_problem(&b, p);
	c = cursor_of(b.data, b.len);
	cbor_members_to_json(out, &c, cbor_expect(&c, CBOR_MAP), WIRE_DEPTH_MAX);
	AZ(c.bad);
	buf_release(&b);
}

static void key_put(struct json_writer *out, const struct wire_key *key)
{
	json_begin_object(out, NULL);
	json_put_u64(out, "device", key->device);
	json_put_u64(out, "kind", key->kind);
	json_put_base64url(out, "bytes", key->bytes.p, key->bytes.n);
	json_end(out);
}

static bool fields_put(const struct wire *w, struct json_writer *out, uint64_t has);

/* Appends the next element of a list. Returns false if the element is malformed. */
static bool element_put(struct json_writer *out, enum wire_type type, struct wire_iter *it)
{
	struct wire_bytes text;
	struct wire_key key;
	struct wire item;
	uint64_t id;

	if (type == WT_ITEMS)
		return wire_iter_item(it, &item) && fields_put(&item, out, item.has);
	if (type == WT_IDS && wire_iter_id(it, &id))
		json_put_id(out, NULL, id);
	else if (type == WT_WORDS && wire_iter_word(it, &text))
		json_put_text(out, NULL, text.p, text.n);
	else if ((type == WT_KEY || type == WT_KEYS) && wire_iter_key(it, &key))
		key_put(out, &key);
	else
		return false;
	return true;
}

static bool field_put(const struct wire *w, struct json_writer *out, unsigned k)
{
	const struct wire_field_def *f = &wire_fields[k];
	const struct wire_bytes *b = &w->b[k];
	struct wire_iter it;
	struct cursor c;

	switch (f->type) {
	case WT_U:
		json_put_u64(out, NULL, w->u[k]);
		return true;
	case WT_T:
		json_put_bool(out, NULL, w->u[k]);
		return true;
	case WT_ID:
		json_put_id(out, NULL, w->u[k]);
		return true;
	case WT_S:
		json_put_text(out, NULL, b->p, b->n);
		return true;
	case WT_B16:
	case WT_B:
		json_put_base64url(out, NULL, b->p, b->n);
		return true;
	case WT_PROBLEM:
	case WT_LIMITS:
		c = cursor_of(b->p, b->n);
		cbor_to_json(out, &c, WIRE_DEPTH_MAX);
		return !c.bad;
	case WT_KEY:
		wire_iter_init(&it, w, (enum wire_field)k);
		return element_put(out, WT_KEY, &it);
	case WT_IDS:
	case WT_KEYS:
	case WT_ITEMS:
	case WT_WORDS:
		wire_iter_init(&it, w, (enum wire_field)k);
		json_begin_array(out, NULL);
		while (it.left)
			if (!element_put(out, f->type, &it))
				return false;
		json_end(out);
		return true;
	case WT_NONE:
		break;
	}
	WRONG("no such field");
}

static bool fields_put(const struct wire *w, struct json_writer *out, uint64_t has)
{
	json_begin_object(out, NULL);
	for (; has; has &= has - 1) {
		unsigned k = (unsigned)__builtin_ctzll(has);

		json_put_name(out, wire_fields[k].name, strlen(wire_fields[k].name));
		if (!field_put(w, out, k))
			return false;
	}
	json_end(out);
	return true;
}

int wire_json_put(const struct wire *w, struct buf *out)
{
	struct json_writer json = { .out = out };
	size_t start = out->len;

	if (fields_put(w, &json, w->has))
		return 0;
	out->len = start;
	return ERR_FORMAT;
}
