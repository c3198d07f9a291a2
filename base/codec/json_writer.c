/* The streaming JSON writer. It encodes every frame of a JSON WebSocket, so the common values are
 * formatted without printf. */
#include "base/codec/json_writer.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/codec/utf8.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* Returns the length of the longest prefix that needs no escaping. */
static size_t plain_length(const uint8_t *p, size_t n)
{
	size_t i = 0;

	while (i < n && p[i] >= 0x20 && p[i] != 0x7f && p[i] != '"' && p[i] != '\\') {
		size_t length = p[i] < 0x80 ? 1 : utf8_char_length(p + i, n - i);

		if (!length)
			break;
		i += length;
	}
	return i;
}

/* RFC 8259, section 7. */
static void put_escape(struct buf *out, uint8_t c)
{
	static const char special[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";
	const char *found = memchr(special, c, sizeof special - 1);

	if (found)
		buf_printf(out, "\\%c", letters[found - special]);
	else
		buf_printf(out, "\\u%04x", c < 0x80 ? c : 0xfffd);
}

static void put_escaped(struct buf *out, const void *text, size_t n)
{
	const uint8_t *p = text;

	for (size_t i = 0; i < n;) {
		size_t plain = plain_length(p + i, n - i);

		buf_put(out, p + i, plain);
		i += plain;
		if (i < n)
			put_escape(out, p[i++]);
	}
}

static void put_digits(struct buf *out, uint64_t value)
{
	char digits[20];
	unsigned n = 0;

	do {
		digits[sizeof digits - ++n] = (char)('0' + value % 10);
		value /= 10;
	} while (value);
	buf_put(out, digits + sizeof digits - n, n);
}

/* ---- Structure --------------------------------------------------------------------------- */

static bool in_object(const struct json_writer *w)
{
	return w->objects & 1;
}

void json_put_name(struct json_writer *w, const void *p, size_t n)
{
	AN(in_object(w) && !w->has_name);
	buf_puts(w->out, w->needs_comma ? ",\"" : "\"");
	put_escaped(w->out, p, n);
	buf_puts(w->out, "\":");
	w->needs_comma = false;
	w->has_name = true;
}

static void begin_value(struct json_writer *w, const char *name)
{
	if (name)
		json_put_name(w, name, strlen(name));
	AN(w->has_name == in_object(w));
	AN(w->depth || !w->needs_comma);
	if (w->needs_comma)
		buf_u8(w->out, ',');
	w->needs_comma = true;
	w->has_name = false;
}

static void begin_container(struct json_writer *w, const char *name, bool is_object)
{
	AN(w->depth < JSON_WRITER_DEPTH_MAX);
	begin_value(w, name);
	buf_u8(w->out, is_object ? '{' : '[');
	w->objects = w->objects << 1 | is_object;
	w->depth++;
	w->needs_comma = false;
}

void json_begin_object(struct json_writer *w, const char *name)
{
	begin_container(w, name, true);
}

void json_begin_array(struct json_writer *w, const char *name)
{
	begin_container(w, name, false);
}

void json_end(struct json_writer *w)
{
	AN(w->depth && !w->has_name);
	buf_u8(w->out, in_object(w) ? '}' : ']');
	w->objects >>= 1;
	w->depth--;
	w->needs_comma = true;
}

struct json_writer json_writer_open(struct buf *out)
{
	struct json_writer w = { .out = out };

	json_begin_object(&w, NULL);
	return w;
}

const char *json_writer_close(struct json_writer *w)
{
	while (w->depth)
		json_end(w);
	*buf_reserve(w->out, 1) = 0;
	return (const char *)w->out->data;
}

/* ---- Values ------------------------------------------------------------------------------ */

void json_put_encoded(struct json_writer *w, const char *name, const void *p, size_t n)
{
	begin_value(w, name);
	buf_put(w->out, p, n);
}

void json_put_null(struct json_writer *w, const char *name)
{
	begin_value(w, name);
	buf_puts(w->out, "null");
}

void json_put_bool(struct json_writer *w, const char *name, bool value)
{
	begin_value(w, name);
	buf_puts(w->out, value ? "true" : "false");
}

void json_put_u64(struct json_writer *w, const char *name, uint64_t value)
{
	begin_value(w, name);
	put_digits(w->out, value);
}

void json_put_i64(struct json_writer *w, const char *name, int64_t value)
{
	begin_value(w, name);
	if (value < 0)
		buf_u8(w->out, '-');
	put_digits(w->out, value < 0 ? -(uint64_t)value : (uint64_t)value);
}

static void put_quoted(struct json_writer *w, const char *name, const void *p, size_t n,
		       void (*encode)(struct buf *out, const void *p, size_t n))
{
	begin_value(w, name);
	buf_u8(w->out, '"');
	encode(w->out, p, n);
	buf_u8(w->out, '"');
}

void json_put_text(struct json_writer *w, const char *name, const void *p, size_t n)
{
	put_quoted(w, name, p, n, put_escaped);
}

void json_put_string(struct json_writer *w, const char *name, const char *text)
{
	json_put_text(w, name, text, strlen(text));
}

void json_put_format(struct json_writer *w, const char *name, const char *fmt, ...)
{
	struct buf text = BUF_INIT;
	va_list ap;
	int n;

	va_start(ap, fmt);
	n = vsnprintf(NULL, 0, fmt, ap);
	va_end(ap);
	AN(n >= 0);
	va_start(ap, fmt);
	vsnprintf((char *)buf_reserve(&text, (size_t)n + 1), (size_t)n + 1, fmt, ap);
	va_end(ap);
	json_put_text(w, name, text.data, (size_t)n);
	buf_release(&text);
}

void json_put_hex(struct json_writer *w, const char *name, const void *p, size_t n)
{
	put_quoted(w, name, p, n, hex_append);
}

void json_put_base64(struct json_writer *w, const char *name, const void *p, size_t n)
{
	put_quoted(w, name, p, n, base64_put);
}

void json_put_base64url(struct json_writer *w, const char *name, const void *p, size_t n)
{
	put_quoted(w, name, p, n, base64url_put);
}

void json_put_id(struct json_writer *w, const char *name, uint64_t id)
{
	uint8_t bytes[8];

	put_be64(bytes, id);
	json_put_hex(w, name, bytes, sizeof bytes);
}
