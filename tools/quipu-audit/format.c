/* Formats verified log records for the output of `quipu-audit replay`. Messages take a path without
 * printf() or allocation, because formatting would otherwise cost more than verifying. System
 * records are rare, and have no such constraint. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/proto/msglog.h"
#include "services/account/account.h"
#include "tools/lib/display.h"
#include "tools/quipu-audit/format.h"
#include "tools/quipu-audit/reader/missing_payloads.h"
#include "tools/quipu-audit/sentence.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define LINE_FIELDS_MAX 640 /* bytes in a line, without its detail and payload */
#define DAY_S 86400
#define TIME_MAX_MS 253402300799999ull /* the end of the year 9999 */

/* ---- Fields. Each function writes at `p` and returns the end. ----------------------------- */

#define PUT_LITERAL(p, text) ((char *)mempcpy(p, text, sizeof(text) - 1))

static char *put_number(char *p, uint64_t v)
{
	char digits[20], *first = digits + sizeof digits;

	do
		*--first = (char)('0' + v % 10);
	while (v /= 10);
	while (first < digits + sizeof digits)
		*p++ = *first++;
	return p;
}

static char *put_id(char *p, uint64_t id)
{
	for (int shift = 60; shift >= 0; shift -= 4)
		*p++ = "0123456789abcdef"[id >> shift & 15];
	return p;
}

static char *put_kind(char *p, const struct record *r)
{
	const char *name = record_kind_name(r->kind);

	return mempcpy(p, name, strlen(name));
}

static char *put_message_id(char *p, const struct record *r)
{
	return hex_encode(p, r->mid, sizeof r->mid) + 2 * sizeof r->mid;
}

static char *put_digits(char *p, uint64_t v, int width, char separator)
{
	for (int i = width - 1; i >= 0; i--, v /= 10)
		p[i] = (char)('0' + v % 10);
	p[width] = separator;
	return p + width + 1;
}

/* Writes a UTC time in the format of RFC 3339. */
static char *put_time(char *p, struct formatter *f, uint64_t time_ms)
{
	uint64_t ms = min_u64(time_ms, TIME_MAX_MS), s = ms / 1000;

	if (f->day != s / DAY_S || !f->date[0]) {
		time_t t = (time_t)s;
		struct tm tm;

		f->day = s / DAY_S;
		strftime(f->date, sizeof f->date, "%Y-%m-%dT", gmtime_r(&t, &tm));
	}
	p = mempcpy(p, f->date, sizeof f->date - 1);
	p = put_digits(p, s % DAY_S / 3600, 2, ':');
	p = put_digits(p, s % 3600 / 60, 2, ':');
	p = put_digits(p, s % 60, 2, '.');
	return put_digits(p, ms % 1000, 3, 'Z');
}

/* Pads the field that starts at `field` to `width` bytes, and appends the column separator. */
static char *pad_column(const char *field, char *p, long width)
{
	while (p - field < width)
		*p++ = ' ';
	return PUT_LITERAL(p, "  ");
}

/* ---- System records ---------------------------------------------------------------------- */

static bool has_detail(const struct record *r)
{
	return r->kind > RECORD_DIRECTORY;
}

/* System records have no sender or message ID. Holds and erasures have a recipient. */
static bool has_recipient(const struct record *r)
{
	return !has_detail(r) || r->key;
}

static bool has_sender(const struct record *r)
{
	static const uint8_t no_id[sizeof r->mid];

	return !has_detail(r) || r->sender || memcmp(r->mid, no_id, sizeof no_id);
}

static void describe_retention(struct buf *out, const struct record *r)
{
	struct buf command = BUF_INIT;
	struct cmd_retain c;
	unsigned n = 0;

	if (!retention_record_decode(r, &command, &c)) {
		buf_puts(out, "malformed retention entry");
	} else if (r->kind == RECORD_TRIM) {
		buf_printf(out, "deleted offsets %" PRIu64 " to %" PRIu64, c.base, c.end - 1);
	} else {
		for (uint32_t i = 0; i < c.bytes_len; i++)
			n += (unsigned)__builtin_popcount(c.bytes[i]);
		buf_printf(out, "deleted %u payloads among offsets %" PRIu64 " to %" PRIu64, n,
			   c.base, c.end - 1);
	}
	buf_release(&command);
}

static void describe_signers(struct buf *out, const struct record *r)
{
	struct msglog_signers set;

	if (msglog_signers_parse(&set, r->payload, r->payload_len, NULL)) {
		buf_puts(out, "malformed signer set");
		return;
	}
	buf_printf(out, "signer set %" PRIu64 " of epoch %u: nodes", set.version, set.id.epoch);
	for (unsigned i = 0; i < set.n; i++)
		buf_printf(out, " %u", set.signer[i].node);
	if (set.n_pins)
		buf_printf(out, "; raises the shard count to %u", msglog_signed_shards(&set));
}

static void put_json(struct buf *out, const json_t *value)
{
	char *text = json_dumps(value, JSON_COMPACT | JSON_ENSURE_ASCII | JSON_ENCODE_ANY);

	/* DEL is the only control character that jansson does not escape. */
	for (const char *p = text ? text : "null"; *p; p++)
		if (*p == 0x7f)
			buf_puts(out, "\\u007f");
		else
			buf_u8(out, (uint8_t)*p);
	free(text);
}

static void describe_action(struct buf *out, const struct record *r)
{
	json_t *o = action_parse(r), *value;
	const char *action = json_string_value(json_object_get(o, "action"));
	const char *actor = json_string_value(json_object_get(o, "actor")), *key;

	if (!action || !actor) {
		buf_put(out, r->payload, r->payload_len);
	} else {
		buf_printf(out, "%s by %s", action, actor);
		json_object_foreach(o, key, value) {
			if (!strcmp(key, "action") || !strcmp(key, "actor"))
				continue;
			buf_printf(out, " %s=", key);
			put_json(out, value);
		}
	}
	json_decref(o);
}

static void describe_hold(struct buf *out, const struct record *r)
{
	struct hold hold;

	if (!hold_get(&hold, r->payload, r->payload_len))
		return;
	buf_printf(out, "%s the hold %s on %016" PRIx64 "%s", hold.released ? "released" : "placed",
		   hold.name, hold.account, hold.reason.len ? ": " : "");
	buf_put(out, hold.reason.data, hold.reason.len);
}

/* The node is the end of the signing key's name; see msglog_node_key(). */
static void describe_attestation(struct buf *out, const struct record *r)
{
	struct msglog_attestation a;
	struct cursor *in = &a.note.signatures;
	const uint8_t *name;

	if (msglog_attestation_parse(&a, r->payload, r->payload_len, NULL) ||
	    !(name = memmem(in->p, cursor_left(in), "/node/", strlen("/node/")))) {
		buf_puts(out, "malformed attestation");
		return;
	}
	in->p = name + strlen("/node/");
	buf_printf(out,
		   "node %" PRIu64 " has attested the erasures before offset %" PRIu64
		   " in round %" PRIu64,
		   note_get_number(in, UINT16_MAX), a.note.size, a.round);
}

/* Appends a description of a system record. A double quote is preceded by `escape`; so is a
 * backslash if `escape` is one. */
static void put_detail(struct buf *out, const struct record *r, char escape)
{
	struct buf text = BUF_INIT, safe = BUF_INIT;

	if (r->kind == RECORD_ERASE)
		buf_printf(&text, "erased account %016" PRIx64, r->key);
	else if (r->kind == RECORD_ERASE_DEFERRED)
		buf_printf(&text, "a hold on %016" PRIx64 " defers the erasure of %016" PRIx64,
			   r->sender, r->key);
	else if (r->kind == RECORD_ERASE_COMMITTED)
		buf_printf(&text, "ordered the deletion of all payloads of %016" PRIx64, r->key);
	else if (r->flags & RECORD_REDACTED)
		buf_puts(&text, "the payload was deleted");
	else if (r->kind == RECORD_HOLD)
		describe_hold(&text, r);
	else if (r->kind == RECORD_ATTESTATION)
		describe_attestation(&text, r);
	else if (r->kind == RECORD_TRIM || r->kind == RECORD_REDACT)
		describe_retention(&text, r);
	else if (r->kind == RECORD_SIGNERS)
		describe_signers(&text, r);
	else if (r->kind == RECORD_OPERATOR)
		describe_action(&text, r);
	plain_printable(&safe, text.data, text.len, false);
	/* A spreadsheet would evaluate such a CSV field as a formula. */
	if (escape == '"' && safe.len && strchr("=+-@ ", safe.data[0]))
		buf_u8(out, '\'');
	for (size_t i = 0; i < safe.len; i++) {
		if (escape && (safe.data[i] == '"' || safe.data[i] == (uint8_t)escape))
			buf_u8(out, (uint8_t)escape);
		buf_u8(out, safe.data[i]);
	}
	buf_release(&text);
	buf_release(&safe);
}

/* ---- Lines ------------------------------------------------------------------------------- */

static void end_fields(struct buf *out, const char *p)
{
	out->len = (size_t)((const uint8_t *)p - out->data);
}

static void put_jsonl(struct formatter *f, struct buf *out, uint32_t shard, const struct record *r)
{
	char *p = (char *)buf_reserve(out, LINE_FIELDS_MAX);
	json_t *action = action_parse(r);

	p = put_number(PUT_LITERAL(p, "{\"shard\":"), shard);
	p = put_number(PUT_LITERAL(p, ",\"offset\":"), r->offset);
	p = put_number(PUT_LITERAL(p, ",\"lamport\":"), r->lamport);
	p = put_time(PUT_LITERAL(p, ",\"time\":\""), f, r->time_ms);
	p = put_kind(PUT_LITERAL(p, "\",\"kind\":\""), r);
	if (has_sender(r))
		p = put_id(PUT_LITERAL(p, "\",\"from\":\""), r->sender);
	if (has_recipient(r))
		p = put_id(PUT_LITERAL(p, "\",\"to\":\""), r->key);
	if (has_sender(r))
		p = put_message_id(PUT_LITERAL(p, "\",\"mid\":\""), r);
	p = put_number(PUT_LITERAL(p, "\",\"device\":"), r->device);
	p = put_number(PUT_LITERAL(p, ",\"seq\":"), r->seq);
	p = put_number(PUT_LITERAL(p, ",\"n\":"), r->n);
	p = put_number(PUT_LITERAL(p, ",\"class\":"), r->cls);
	if (r->flags & RECORD_HAS_SOURCE) {
		p = put_number(PUT_LITERAL(p, ",\"source_shard\":"), r->source_shard);
		p = put_number(PUT_LITERAL(p, ",\"source_offset\":"), r->source_offset);
	}
	if (r->flags & RECORD_MOVED && r->n) {
		p = put_number(PUT_LITERAL(p, ",\"first_shard\":"), r->first_shard);
		p = put_number(PUT_LITERAL(p, ",\"first_offset\":"), r->first_offset);
	}
	if (r->flags & RECORD_REDACTED)
		p = PUT_LITERAL(p, ",\"redacted\":true");
	else
		p = put_number(PUT_LITERAL(p, ",\"size\":"), r->payload_len);
	end_fields(out, p);
	if (has_detail(r)) {
		buf_puts(out, ",\"detail\":\"");
		put_detail(out, r, '\\');
		buf_u8(out, '"');
	}
	if (action) {
		buf_puts(out, ",\"operator\":");
		put_json(out, action);
		json_decref(action);
	}
	if (f->payload && !(r->flags & RECORD_REDACTED)) {
		buf_puts(out, ",\"payload\":\"");
		base64_put(out, r->payload, r->payload_len);
		buf_u8(out, '"');
	}
	buf_u8(out, '}');
}

static void put_csv(struct formatter *f, struct buf *out, uint32_t shard, const struct record *r)
{
	char *p = (char *)buf_reserve(out, LINE_FIELDS_MAX);

	p = PUT_LITERAL(put_number(p, shard), ",");
	p = PUT_LITERAL(put_number(p, r->offset), ",");
	p = PUT_LITERAL(put_number(p, r->lamport), ",");
	p = PUT_LITERAL(put_time(p, f, r->time_ms), ",");
	p = PUT_LITERAL(put_kind(p, r), ",");
	p = PUT_LITERAL(has_sender(r) ? put_id(p, r->sender) : p, ",");
	p = PUT_LITERAL(has_recipient(r) ? put_id(p, r->key) : p, ",");
	p = PUT_LITERAL(has_sender(r) ? put_message_id(p, r) : p, ",");
	p = PUT_LITERAL(put_number(p, r->device), ",");
	p = PUT_LITERAL(put_number(p, r->seq), ",");
	p = PUT_LITERAL(put_number(p, r->n), ",");
	p = PUT_LITERAL(put_number(p, r->cls), ",");
	if (r->flags & RECORD_HAS_SOURCE)
		p = put_number(PUT_LITERAL(put_number(p, r->source_shard), ","), r->source_offset);
	else
		*p++ = ',';
	*p++ = ',';
	if (!(r->flags & RECORD_REDACTED))
		p = put_number(p, r->payload_len);
	end_fields(out, PUT_LITERAL(p, ","));
	if (has_detail(r)) {
		buf_u8(out, '"');
		put_detail(out, r, '"');
		buf_u8(out, '"');
	}
	if (f->payload) {
		buf_u8(out, ',');
		base64_put(out, r->payload, r->payload_len);
	}
}

static void put_table(struct formatter *f, struct buf *out, uint32_t shard, const struct record *r)
{
	char *p = (char *)buf_reserve(out, LINE_FIELDS_MAX);

	p = pad_column(p, put_number(p, shard), 5);
	p = pad_column(p, put_number(p, r->offset), 9);
	p = pad_column(p, put_time(p, f, r->time_ms), 0);
	p = pad_column(p, put_kind(p, r), 9);
	if (has_detail(r)) {
		end_fields(out, p);
		put_detail(out, r, 0);
		return;
	}
	p = PUT_LITERAL(put_id(p, r->sender), " -> ");
	p = PUT_LITERAL(put_id(p, r->key), ", ");
	if (r->flags & RECORD_REDACTED)
		p = PUT_LITERAL(p, "payload deleted");
	else
		p = PUT_LITERAL(put_number(p, r->payload_len), " bytes");
	if (r->flags & RECORD_HAS_SOURCE) {
		p = put_number(PUT_LITERAL(p, ", copy of "), r->source_shard);
		p = put_number(PUT_LITERAL(p, ":"), r->source_offset);
	}
	end_fields(out, p);
	if (f->payload && r->payload_len) {
		buf_puts(out, ": ");
		base64_put(out, r->payload, r->payload_len);
	}
}

void format_header(const struct formatter *f, struct buf *out)
{
	if (f->format == FORMAT_TABLE)
		buf_printf(out, "%-5s  %-9s  %-24s  %-9s  %s\n", "SHARD", "OFFSET", "TIME", "KIND",
			   "DETAIL");
	else if (f->format == FORMAT_CSV)
		buf_printf(out,
			   "shard,offset,lamport,time,kind,from,to,mid,device,seq,n,class,"
			   "source_shard,source_offset,size,detail%s\n",
			   f->payload ? ",payload" : "");
}

void format_record(struct formatter *f, struct buf *out, uint32_t shard, const struct record *r)
{
	if (f->format == FORMAT_JSONL)
		put_jsonl(f, out, shard, r);
	else if (f->format == FORMAT_CSV)
		put_csv(f, out, shard, r);
	else
		put_table(f, out, shard, r);
	buf_u8(out, '\n');
}
