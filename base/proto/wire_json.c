/* Transcodes a quipu.v1.json frame to deterministic CBOR, which wire.c then validates. Each
 * parse_*() function consumes JSON and appends CBOR. The fields of an object are written in
 * input order and then sorted within the output buffer, so no other memory is allocated.
 *
 * The parser is stricter than RFC 8259. Numbers must be unsigned integers below 2^53, and
 * duplicate names are rejected, even in unknown fields. FIELDS_MAX, NAME_MAX_BYTES and
 * WIRE_DEPTH_MAX limit the size of objects. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/codec/utf8.h"
#include "base/proto/wire_impl.h"

enum { FIELDS_MAX = 64, NAME_MAX_BYTES = 64 };

struct json_parser {
	const char *p, *end;
	struct buf *out;
	struct err *e;
};

/* Determines how an object's field names map to CBOR keys. */
enum object_kind { O_FRAME, O_ITEM, O_KEY, O_PLAIN };

/* The location of an encoded key and value in the output buffer. */
struct encoded_field {
	uint32_t at, key_len, len;
	bool unknown; /* Unknown fields are validated and then dropped. */
};

static int parse_value(struct json_parser *j, unsigned depth);
static int parse_object(struct json_parser *j, enum object_kind kind, unsigned depth);

static int syntax_error(struct json_parser *j, const char *reason)
{
	return err_set(j->e, ERR_FORMAT, "invalid JSON: %s", reason);
}

static void skip_space(struct json_parser *j)
{
	while (j->p < j->end && (*j->p == ' ' || *j->p == '\t' || *j->p == '\n' || *j->p == '\r'))
		j->p++;
}

/* Skips whitespace and returns the next byte, or 0 at the end of the input. */
static char peek(struct json_parser *j)
{
	skip_space(j);
	return j->p < j->end ? *j->p : 0;
}

static bool accept_char(struct json_parser *j, char ch)
{
	if (peek(j) != ch)
		return false;
	j->p++;
	return true;
}

static bool accept_literal(struct json_parser *j, const char *w)
{
	size_t n = strlen(w);

	if ((size_t)(j->end - j->p) < n || memcmp(j->p, w, n) != 0)
		return false;
	j->p += n;
	return true;
}

/* ---- Strings ----------------------------------------------------------------------------- */

static int parse_hex4(struct json_parser *j, uint32_t *out)
{
	unsigned i;

	*out = 0;
	if (j->end - j->p < 4)
		return syntax_error(j, "truncated escape sequence");
	for (i = 0; i < 4; i++) {
		int digit = hex_digit(*j->p++);

		if (digit < 0)
			return syntax_error(j, "invalid escape sequence");
		*out = *out << 4 | (uint32_t)digit;
	}
	return 0;
}

static void utf8_put(struct buf *b, uint32_t u)
{
	if (u < 0x80) {
		buf_u8(b, (uint8_t)u);
	} else if (u < 0x800) {
		buf_u8(b, (uint8_t)(0xc0 | u >> 6));
		buf_u8(b, (uint8_t)(0x80 | (u & 63)));
	} else if (u < 0x10000) {
		buf_u8(b, (uint8_t)(0xe0 | u >> 12));
		buf_u8(b, (uint8_t)(0x80 | (u >> 6 & 63)));
		buf_u8(b, (uint8_t)(0x80 | (u & 63)));
	} else {
		buf_u8(b, (uint8_t)(0xf0 | u >> 18));
		buf_u8(b, (uint8_t)(0x80 | (u >> 12 & 63)));
		buf_u8(b, (uint8_t)(0x80 | (u >> 6 & 63)));
		buf_u8(b, (uint8_t)(0x80 | (u & 63)));
	}
}

/* Decodes the escape sequence that follows a backslash. */
static int parse_escape(struct json_parser *j)
{
	static const char from[] = "\"\\/bfnrt", to[] = "\"\\/\b\f\n\r\t";
	uint32_t u, low;
	const char *at;
	char ch;

	if (j->p == j->end)
		return syntax_error(j, "truncated escape sequence");
	ch = *j->p++;
	if (ch != 'u') {
		at = ch ? strchr(from, ch) : NULL;
		if (!at)
			return syntax_error(j, "invalid escape sequence");
		buf_u8(j->out, (uint8_t)to[at - from]);
		return 0;
	}
	if (parse_hex4(j, &u))
		return j->e->code;
	if (u >= 0xd800 && u < 0xdc00) { /* A low surrogate must follow (RFC 8259, section 7). */
		if (!accept_literal(j, "\\u"))
			return syntax_error(j, "unpaired surrogate");
		if (parse_hex4(j, &low))
			return j->e->code;
		if (low < 0xdc00 || low > 0xdfff)
			return syntax_error(j, "unpaired surrogate");
		u = 0x10000 + ((u - 0xd800) << 10) + (low - 0xdc00);
	} else if (u >= 0xdc00 && u < 0xe000) {
		return syntax_error(j, "unpaired surrogate");
	}
	utf8_put(j->out, u);
	return 0;
}

/* Appends the unescaped contents of a string, without a CBOR head. */
static int unescape_string(struct json_parser *j)
{
	const char *run;

	if (!accept_char(j, '"'))
		return syntax_error(j, "expected a string");
	for (;;) {
		run = j->p;
		while (j->p < j->end && *j->p != '"' && *j->p != '\\' && (uint8_t)*j->p >= 0x20)
			j->p++;
		if (!utf8_valid(run, (size_t)(j->p - run)))
			return syntax_error(j, "text is not UTF-8");
		buf_put(j->out, run, (size_t)(j->p - run));
		if (j->p == j->end)
			return syntax_error(j, "unterminated string");
		if (*j->p == '"') {
			j->p++;
			return 0;
		}
		if (*j->p++ != '\\')
			return syntax_error(j, "unescaped control character in a string");
		if (parse_escape(j))
			return j->e->code;
	}
}

/* Inserts a CBOR head at offset `at`. */
static void insert_head(struct buf *out, size_t at, enum cbor_major major, uint64_t v)
{
	uint8_t head[CBOR_HEAD_MAX];
	size_t size = (size_t)(cbor_head_at(head, major, v) - head);
	size_t n = out->len - at;

	buf_extend(out, size);
	memmove(out->data + at + size, out->data + at, n);
	memcpy(out->data + at, head, size);
}

static int parse_text(struct json_parser *j)
{
	size_t at = j->out->len;

	if (unescape_string(j))
		return j->e->code;
	insert_head(j->out, at, CBOR_TEXT, j->out->len - at);
	return 0;
}

static int parse_bytes(struct json_parser *j)
{
	size_t at = j->out->len;
	const char *run;

	if (!accept_char(j, '"'))
		return syntax_error(j, "expected a string");
	run = j->p; /* Base64url never needs escape sequences. */
	while (j->p < j->end && *j->p != '"')
		j->p++;
	if (j->p == j->end)
		return syntax_error(j, "unterminated string");
	if (!base64url_get(j->out, run, (size_t)(j->p - run)))
		return syntax_error(j, "expected unpadded base64url");
	j->p++;
	insert_head(j->out, at, CBOR_BYTES, j->out->len - at);
	return 0;
}

/* ---- Numbers and literals ---------------------------------------------------------------- */

static int parse_id(struct json_parser *j)
{
	uint32_t part[4];
	unsigned i;

	if (!accept_char(j, '"'))
		return syntax_error(j, "expected an ID of 16 hex digits");
	for (i = 0; i < 4; i++)
		if (parse_hex4(j, &part[i]))
			return syntax_error(j, "expected an ID of 16 hex digits");
	if (j->p == j->end || *j->p++ != '"')
		return syntax_error(j, "expected an ID of 16 hex digits");
	cbor_put_head(j->out, CBOR_UINT,
		      (uint64_t)part[0] << 48 | (uint64_t)part[1] << 32 | (uint64_t)part[2] << 16 |
			      part[3]);
	return 0;
}

static int parse_number(struct json_parser *j)
{
	const char *start;
	uint64_t v = 0;

	if (!peek(j) || *j->p < '0' || *j->p > '9')
		return syntax_error(j, "expected an unsigned integer");
	start = j->p;
	for (; j->p < j->end && *j->p >= '0' && *j->p <= '9'; j->p++) {
		v = v * 10 + (uint64_t)(*j->p - '0');
		if (v > WIRE_U_MAX)
			return syntax_error(j, "number above 2^53 - 1");
	}
	if (*start == '0' && j->p - start > 1)
		return syntax_error(j, "number with a leading zero");
	if (j->p < j->end && (*j->p == '.' || *j->p == 'e' || *j->p == 'E'))
		return syntax_error(j, "the number is not an integer");
	cbor_put_head(j->out, CBOR_UINT, v);
	return 0;
}

static int parse_literal(struct json_parser *j, bool allow_null)
{
	unsigned v = 0;

	skip_space(j);
	if (accept_literal(j, "false"))
		v = CBOR_FALSE;
	else if (accept_literal(j, "true"))
		v = CBOR_TRUE;
	else if (allow_null && accept_literal(j, "null"))
		v = CBOR_NULL;
	else
		return syntax_error(j, "expected true or false");
	cbor_put_head(j->out, CBOR_SIMPLE, v);
	return 0;
}

/* ---- Objects and arrays ------------------------------------------------------------------ */

static int parse_array(struct json_parser *j, enum wire_type type, unsigned depth)
{
	size_t at = j->out->len;
	uint32_t n = 0;
	int rv;

	if (!accept_char(j, '['))
		return syntax_error(j, "expected an array");
	if (depth == 0)
		return syntax_error(j, "nesting is too deep");
	if (!accept_char(j, ']')) {
		do {
			n++;
			switch (type) {
			case WT_IDS:
				rv = parse_id(j);
				break;
			case WT_WORDS:
				rv = parse_text(j);
				break;
			case WT_KEYS:
				rv = parse_object(j, O_KEY, depth - 1);
				break;
			case WT_ITEMS:
				rv = parse_object(j, O_ITEM, depth - 1);
				break;
			default:
				rv = parse_value(j, depth - 1);
				break;
			}
			if (rv)
				return rv;
		} while (accept_char(j, ','));
		if (!accept_char(j, ']'))
			return syntax_error(j, "expected a comma or ]");
	}
	insert_head(j->out, at, CBOR_ARRAY, n);
	return 0;
}

/* Parses a value that has no declared type. */
static int parse_value(struct json_parser *j, unsigned depth)
{
	switch (peek(j)) {
	case '{':
		return parse_object(j, O_PLAIN, depth);
	case '[':
		return parse_array(j, WT_NONE, depth);
	case '"':
		return parse_text(j);
	case 't':
	case 'f':
	case 'n':
		return parse_literal(j, true);
	default:
		return parse_number(j);
	}
}

static int parse_typed_value(struct json_parser *j, enum wire_type type, unsigned depth)
{
	switch (type) {
	case WT_U:
		return parse_number(j);
	case WT_T:
		return parse_literal(j, false);
	case WT_ID:
		return parse_id(j);
	case WT_S:
		return parse_text(j);
	case WT_B:
	case WT_B16:
		return parse_bytes(j);
	case WT_KEY:
		return parse_object(j, O_KEY, depth);
	case WT_PROBLEM:
	case WT_LIMITS:
		return parse_object(j, O_PLAIN, depth);
	case WT_IDS:
	case WT_KEYS:
	case WT_ITEMS:
	case WT_WORDS:
		return parse_array(j, type, depth);
	case WT_NONE:
		break;
	}
	WRONG("no such field");
}

/* Returns the CBOR key for a field name and sets *type, or returns -1 if the name is unknown. */
static int64_t name_lookup(enum object_kind kind, const void *name, size_t n, enum wire_type *type)
{
	static const struct {
		const char *name;
		enum wire_type type;
	} key_names[] = { { "device", WT_U }, { "kind", WT_U }, { "bytes", WT_B } };
	unsigned k;

	if (kind == O_KEY) {
		for (k = 0; k < 3; k++) {
			*type = key_names[k].type;
			if (strlen(key_names[k].name) == n &&
			    memcmp(key_names[k].name, name, n) == 0)
				return k;
		}
	} else if (kind != O_PLAIN) {
		for (k = 0; k < WIRE_FIELDS; k++) {
			*type = wire_fields[k].type;
			if (strlen(wire_fields[k].name) == n &&
			    memcmp(wire_fields[k].name, name, n) == 0)
				return k;
		}
	}
	return -1;
}

static int parse_field(struct json_parser *j, enum object_kind kind, struct encoded_field *m,
		       unsigned depth)
{
	struct buf *out = j->out;
	enum wire_type type = WT_NONE;
	size_t at = out->len, n;
	int64_t k;
	int rv;

	if (peek(j) != '"')
		return syntax_error(j, "expected a field name");
	if (unescape_string(j))
		return j->e->code;
	n = out->len - at;
	if (n > NAME_MAX_BYTES)
		return syntax_error(j, "field name too long");
	k = name_lookup(kind, out->data + at, n, &type);
	if (k >= 0) {
		out->len = at;
		cbor_put_head(out, CBOR_UINT, (uint64_t)k);
	} else {
		insert_head(out, at, CBOR_TEXT, n);
	}
	m->at = (uint32_t)at;
	m->key_len = (uint32_t)(out->len - at);
	m->unknown = k < 0 && kind != O_PLAIN;
	if (!accept_char(j, ':'))
		return syntax_error(j, "expected a colon");
	rv = k >= 0 ? parse_typed_value(j, type, depth) : parse_value(j, depth);
	if (rv && k >= 0)
		return err_wrap(j->e, "%s", kind == O_KEY ? "key" : wire_fields[k].name);
	m->len = (uint32_t)(out->len - at);
	return rv;
}

/* Compares encoded keys bytewise, which is the order of deterministic CBOR. */
static int compare_keys(const uint8_t *base, const struct encoded_field *a,
			const struct encoded_field *b)
{
	uint32_t n = a->key_len < b->key_len ? a->key_len : b->key_len;
	int rv = memcmp(base + a->at, base + b->at, n);

	return rv ? rv : (a->key_len > b->key_len) - (a->key_len < b->key_len);
}

static int parse_fields(struct json_parser *j, enum object_kind kind, struct encoded_field *m,
			unsigned *n, unsigned depth)
{
	*n = 0;
	if (accept_char(j, '}'))
		return 0;
	do {
		struct encoded_field next = { 0 };
		unsigned i;
		int rv;

		if (*n == FIELDS_MAX)
			return syntax_error(j, "too many fields in an object");
		rv = parse_field(j, kind, &next, depth);
		if (rv)
			return rv;
		for (i = *n; i > 0; i--) {
			rv = compare_keys(j->out->data, &m[i - 1], &next);
			if (rv == 0)
				return syntax_error(j, "duplicate field name");
			if (rv < 0)
				break;
			m[i] = m[i - 1];
		}
		m[i] = next;
		++*n;
	} while (accept_char(j, ','));
	return accept_char(j, '}') ? 0 : syntax_error(j, "expected a comma or }");
}

static int parse_object(struct json_parser *j, enum object_kind kind, unsigned depth)
{
	struct encoded_field m[FIELDS_MAX];
	struct buf *out = j->out;
	size_t at = out->len, unsorted_end, size = 0;
	unsigned i, n, known = 0;

	if (!accept_char(j, '{'))
		return syntax_error(j, "expected an object");
	if (depth == 0)
		return syntax_error(j, "nesting is too deep");
	if (parse_fields(j, kind, m, &n, depth - 1))
		return j->e->code;
	for (i = 0; i < n; i++)
		if (!m[i].unknown) {
			known++;
			size += m[i].len;
		}
	unsorted_end = out->len;
	/* The buffer is copied into itself below, so it must not move. */
	buf_reserve(out, CBOR_HEAD_MAX + size);
	cbor_put_head(out, CBOR_MAP, known);
	for (i = 0; i < n; i++)
		if (!m[i].unknown)
			buf_put(out, out->data + m[i].at, m[i].len);
	memmove(out->data + at, out->data + unsorted_end, out->len - unsorted_end);
	out->len = at + (out->len - unsorted_end);
	return 0;
}

int wire_json_to_cbor(const void *p, size_t n, struct buf *out, struct err *e)
{
	struct json_parser j = { (const char *)p, (const char *)p + n, out, e };

	/* Offsets must fit in 32 bits. The output is at most slightly larger than the input,
	 * and sorting temporarily doubles it. */
	if (n > UINT32_MAX / 4)
		return syntax_error(&j, "the frame is too large");
	buf_reserve(out, n + CBOR_HEAD_MAX);
	if (parse_object(&j, O_FRAME, WIRE_DEPTH_MAX))
		return e->code;
	skip_space(&j);
	return j.p == j.end ? 0 : syntax_error(&j, "unexpected data after the object");
}
