/* Encodes a frame as quipu.v1.json: one object, with its fields in numeric order. Unknown
 * fields in keys and items are omitted. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/proto/wire_impl.h"

static void number_put(struct buf *out, uint64_t v)
{
	char digits[20];
	unsigned n = 0;

	do {
		digits[sizeof digits - ++n] = (char)('0' + v % 10);
		v /= 10;
	} while (v);
	buf_put(out, digits + sizeof digits - n, n);
}

static void id_put(struct buf *out, uint64_t v)
{
	static const char hex[] = "0123456789abcdef";
	uint8_t *p = buf_extend(out, 18);
	unsigned i;

	*p++ = '"';
	for (i = 0; i < 16; i++)
		*p++ = (uint8_t)hex[v >> (60 - 4 * i) & 15];
	*p = '"';
}

static void text_put(struct buf *out, const uint8_t *p, size_t n)
{
	static const char from_set[] = "\"\\\b\f\n\r\t", to_set[] = "\"\\bfnrt";
	size_t i, from = 0;
	const char *at;

	buf_u8(out, '"');
	for (i = 0; i < n; i++) {
		if (p[i] >= 0x20 && p[i] != '"' && p[i] != '\\')
			continue;
		buf_put(out, p + from, i - from);
		from = i + 1;
		at = p[i] ? strchr(from_set, p[i]) : NULL;
		if (at)
			buf_printf(out, "\\%c", to_set[at - from_set]);
		else
			buf_printf(out, "\\u%04x", p[i]);
	}
	buf_put(out, p + from, n - from);
	buf_u8(out, '"');
}

static void bytes_put(struct buf *out, const uint8_t *p, size_t n)
{
	buf_u8(out, '"');
	base64url_put(out, p, n);
	buf_u8(out, '"');
}

static void name_put(struct buf *out, const char *name, bool first)
{
	if (!first)
		buf_u8(out, ',');
	text_put(out, (const uint8_t *)name, strlen(name));
	buf_u8(out, ':');
}

/* Converts a JSON-compatible CBOR value, such as a problem, to JSON. Sets c->bad on failure. */
static void cbor_to_json(struct buf *out, struct cursor *c, unsigned depth)
{
	static const char *const simple[] = { "false", "true", "null" };
	const uint8_t *start = c->p;
	enum cbor_major major;
	uint64_t v, i;
	size_t n;

	major = cbor_head(c, &v);
	c->bad |= !depth;
	if (c->bad)
		return;
	switch (major) {
	case CBOR_UINT:
		number_put(out, v);
		break;
	case CBOR_TEXT:
		c->p = start;
		start = cbor_string(c, CBOR_TEXT, SIZE_MAX, &n);
		if (!c->bad)
			text_put(out, start, n);
		break;
	case CBOR_SIMPLE:
		buf_puts(out, simple[v - CBOR_FALSE]);
		break;
	case CBOR_ARRAY:
	case CBOR_MAP:
		buf_u8(out, major == CBOR_MAP ? '{' : '[');
		for (i = 0; i < v && !c->bad; i++) {
			if (i)
				buf_u8(out, ',');
			if (major == CBOR_MAP) {
				cbor_to_json(out, c, depth - 1);
				buf_u8(out, ':');
			}
			cbor_to_json(out, c, depth - 1);
		}
		buf_u8(out, major == CBOR_MAP ? '}' : ']');
		break;
	default:
		c->bad = true;
		break;
	}
}

void wire_problem_json(struct buf *out, const struct wire_problem *p)
{
	struct buf b = BUF_INIT;
	struct cursor c;

	wire_make_problem(&b, p);
	c = cursor_of(b.data, b.len);
	cbor_to_json(out, &c, WIRE_DEPTH_MAX);
	AZ(c.bad); /* The strings in a REST problem are literals, so they are valid UTF-8. */
	buf_release(&b);
}

static void key_put(struct buf *out, const struct wire_key *key)
{
	buf_u8(out, '{');
	name_put(out, "device", true);
	number_put(out, key->device);
	name_put(out, "kind", false);
	number_put(out, key->kind);
	name_put(out, "bytes", false);
	bytes_put(out, key->bytes.p, key->bytes.n);
	buf_u8(out, '}');
}

static bool fields_put(const struct wire *w, struct buf *out, uint64_t has);

/* Appends the next element of a list. Returns false if the element is malformed. */
static bool element_put(struct buf *out, enum wire_type type, struct wire_iter *it)
{
	struct wire_bytes text;
	struct wire_key key;
	struct wire item;
	uint64_t id;

	if (type == WT_ITEMS)
		return wire_iter_item(it, &item) && fields_put(&item, out, item.has);
	if (type == WT_IDS && wire_iter_id(it, &id))
		id_put(out, id);
	else if (type == WT_WORDS && wire_iter_word(it, &text))
		text_put(out, text.p, text.n);
	else if ((type == WT_KEY || type == WT_KEYS) && wire_iter_key(it, &key))
		key_put(out, &key);
	else
		return false;
	return true;
}

static bool field_put(const struct wire *w, struct buf *out, unsigned k)
{
	const struct wire_field_def *f = &wire_fields[k];
	const struct wire_bytes *b = &w->b[k];
	struct wire_iter it;
	struct cursor c;

	switch (f->type) {
	case WT_U:
		number_put(out, w->u[k]);
		return true;
	case WT_T:
		buf_puts(out, w->u[k] ? "true" : "false");
		return true;
	case WT_ID:
		id_put(out, w->u[k]);
		return true;
	case WT_S:
		text_put(out, b->p, b->n);
		return true;
	case WT_B16:
	case WT_B:
		bytes_put(out, b->p, b->n);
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
		buf_u8(out, '[');
		while (it.left) {
			if (!element_put(out, f->type, &it))
				return false;
			if (it.left)
				buf_u8(out, ',');
		}
		buf_u8(out, ']');
		return true;
	case WT_NONE:
		break;
	}
	WRONG("no such field");
}

static bool fields_put(const struct wire *w, struct buf *out, uint64_t has)
{
	bool first = true;

	buf_u8(out, '{');
	for (; has; has &= has - 1) {
		unsigned k = (unsigned)__builtin_ctzll(has);

		name_put(out, wire_fields[k].name, first);
		if (!field_put(w, out, k))
			return false;
		first = false;
	}
	buf_u8(out, '}');
	return true;
}

int wire_json_put(const struct wire *w, struct buf *out)
{
	size_t start = out->len;

	if (fields_put(w, out, w->has))
		return 0;
	out->len = start;
	return ERR_FORMAT;
}
