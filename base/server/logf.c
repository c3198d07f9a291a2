/* Formats log events as logfmt or JSON lines.
 *
 * Callers write logfmt, which is truncated to FIELDS_MAX bytes. For JSON, that text is split into
 * fields again. The field names are taken from the format string, so a value cannot add a field.
 * All JSON values are strings: log stores reject a field whose type varies between lines, and an
 * ID in hexadecimal sometimes looks like a number. */
#include "base/assert.h"
#include "base/clock.h"
#include "base/codec/utf8.h"
#include "base/server/logf.h"

#include <ctype.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define FIELDS_MAX 1024
#define HEADER_MAX 160	   /* the time, the level and the event name */
#define READER_WAIT_MS 300 /* well below the election timeout */
#define JSON_ESCAPE_MAX 6  /* one byte can become \u001f */

/* A line is built on the stack, because a failed allocation is logged too. */
struct line {
	char text[HEADER_MAX + FIELDS_MAX * JSON_ESCAPE_MAX];
	size_t len;
};

static enum log_level min_level = LOG_INFO;
static enum log_format line_format = LOG_FORMAT_LOGFMT;
static void (*line_sink)(void *arg, const char *line);
static void *sink_arg;

void log_set_level(enum log_level min)
{
	min_level = min;
}

static void log_assertion(const char *message)
{
	log_event(LOG_ERROR, "assertion_failed", "reason=%s", message);
}

void log_set_format(enum log_format format)
{
	line_format = format;
	assert_set_reporter(format == LOG_FORMAT_JSON ? log_assertion : NULL);
}

void log_set_sink(void (*sink)(void *arg, const char *line), void *arg)
{
	line_sink = sink;
	sink_arg = arg;
}

static void __attribute__((format(printf, 2, 3))) put(struct line *line, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(line->text + line->len, sizeof line->text - line->len - 1, fmt, ap);
	va_end(ap);
	line->len += strlen(line->text + line->len);
}

/* ---- JSON ---- */

/* Appends the text from p to `end` as a JSON string, with U+FFFD in place of invalid UTF-8. If
 * `quoted` is set, the escapes of log_quote() are decoded first. */
static void put_json_string(struct line *line, const char *p, const char *end, bool quoted)
{
	put(line, "\"");
	while (p < end) {
		unsigned char c = (unsigned char)*p;
		size_t n = utf8_char_length(p, (size_t)(end - p));

		if (quoted && c == '\\' && end - p >= 4 && p[1] == 'x') {
			c = (unsigned char)strtoul((char[]){ p[2], p[3], 0 }, NULL, 16);
			n = c < 0x80;
			p += 3;
		} else if (quoted && c == '\\' && end - p >= 2 && (p[1] == '"' || p[1] == '\\')) {
			c = (unsigned char)*++p;
		}
		if (n == 0)
			put(line, "\\ufffd");
		else if (c < 0x20 || c == 0x7f)
			put(line, "\\u%04x", c);
		else if (n == 1)
			put(line, "%s%c", c == '"' || c == '\\' ? "\\" : "", c);
		else
			put(line, "%.*s", (int)n, p);
		p += n ? n : 1;
	}
	put(line, "\"");
}

/* Returns the next "name=" in a format string and sets *len to its length, or returns NULL. */
static const char *next_field(const char *fmt, size_t *len)
{
	for (; fmt; fmt = strchr(fmt, ' ')) {
		fmt += *fmt == ' ';
		for (*len = 0; isalnum((unsigned char)fmt[*len]) || fmt[*len] == '_'; ++*len)
			;
		if (*len && fmt[(*len)++] == '=')
			return fmt;
	}
	return NULL;
}

/* Returns the position after the quoted string at p, or p if there is no complete one. */
static const char *skip_quoted(const char *p)
{
	if (*p != '"')
		return p;
	for (const char *q = p + 1; *q; q += q[0] == '\\' && q[1] ? 2 : 1)
		if (*q == '"')
			return q + 1;
	return p;
}

/* Converts `text`, which was formatted from `fmt` and may be truncated, to JSON members. */
static void put_json_fields(struct line *line, const char *fmt, const char *text)
{
	size_t len;
	const char *name = next_field(fmt, &len);

	while (name && strncmp(text, name, len) == 0) {
		const char *value = text + len, *after_quotes = skip_quoted(value), *end;

		put(line, ",\"%.*s\":", (int)len - 1, name);
		name = next_field(strchr(name, ' '), &len);
		for (end = after_quotes; *end; end++)
			if (name && *end == ' ' && strncmp(end + 1, name, len) == 0)
				break;
		if (end == after_quotes && end > value)
			put_json_string(line, value + 1, end - 1, true);
		else
			put_json_string(line, value, end, false);
		text = *end ? end + 1 : end;
	}
}

/* ---- Events ---- */

/* Returns false if the line must be dropped, because stderr is a full pipe or socket. Only the
 * first such line waits for the reader. The caller holds the lock of stderr. */
static bool reader_keeps_up(void)
{
	static unsigned dropped;
	struct pollfd out = { .fd = STDERR_FILENO, .events = POLLOUT };
	unsigned lines = dropped;

	if (!poll(&out, 1, dropped ? 0 : READER_WAIT_MS)) {
		dropped++;
		return false;
	}
	if (!lines)
		return true;
	dropped = 0;
	log_event(LOG_ERROR, "log_lines_dropped", "lines=%u", lines);
	return reader_keeps_up();
}

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
	static const char *const names[] = { "debug", "info", "warn", "error" };
	char fields[FIELDS_MAX], date[32];
	struct line line;
	uint64_t ms;
	time_t sec;
	struct tm tm;
	va_list ap;

	if (level < min_level)
		return;
	ms = clock_wall_ms(&clock_real);
	sec = (time_t)(ms / 1000);
	gmtime_r(&sec, &tm);
	strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", &tm);
	va_start(ap, fmt);
	vsnprintf(fields, sizeof fields, fmt, ap);
	va_end(ap);
	line.len = 0;
	if (line_format == LOG_FORMAT_JSON) {
		put(&line, "{\"ts\":\"%s.%03dZ\",\"level\":\"%s\",\"event\":\"%s\"", date,
		    (int)(ms % 1000), names[level], event);
		put_json_fields(&line, fmt, fields);
		put(&line, "}");
	} else {
		put(&line, "ts=%s.%03dZ level=%s event=%s %s", date, (int)(ms % 1000), names[level],
		    event, fields);
	}
	if (line_sink) {
		line_sink(sink_arg, line.text);
		return;
	}
	line.text[line.len] = '\n';
	flockfile(stderr); /* Another thread could otherwise take the last space. */
	if (reader_keeps_up())
		fwrite(line.text, 1, line.len + 1, stderr);
	funlockfile(stderr);
}

void log_exit_reason(const char *prefix, const char *reason)
{
	if (line_format == LOG_FORMAT_JSON)
		log_event(LOG_ERROR, "exiting", "reason=%s", reason);
	else
		fprintf(stderr, "%s: %s\n", prefix, reason);
}

const char *log_quote(const char *s)
{
	static __thread char ring[4][256];
	static __thread unsigned at;
	static const char hex[] = "0123456789abcdef";
	char *out = ring[at++ & 3], *q = out;

	*q++ = '"';
	while (*s && q < out + sizeof ring[0] - 6) {
		unsigned char c = (unsigned char)*s;
		size_t n = utf8_char_length(s, strnlen(s, 4));

		if (n == 0 || c < 0x20 || c == 0x7f) {
			*q++ = '\\';
			*q++ = 'x';
			*q++ = hex[c >> 4];
			*q++ = hex[c & 15];
			s++;
			continue;
		}
		if (c == '"' || c == '\\')
			*q++ = '\\';
		while (n--)
			*q++ = *s++;
	}
	*q++ = '"';
	*q = 0;
	return out;
}
