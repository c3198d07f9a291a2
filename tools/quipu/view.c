/* Text and JSON output of messages, attachments and group changes. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "base/proto/message_class.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

void view_time(char out[24], uint64_t ms)
{
	time_t t = (time_t)(ms / 1000), now = (time_t)(clock_wall_ms(&clock_real) / 1000);
	struct tm at, today;

	localtime_r(&t, &at);
	localtime_r(&now, &today);
	if (at.tm_year == today.tm_year && at.tm_yday == today.tm_yday)
		strftime(out, 24, "%H:%M", &at);
	else if (t < now && now - t < 6 * 86400)
		strftime(out, 24, "%a %H:%M", &at);
	else
		strftime(out, 24, "%Y-%m-%d %H:%M", &at);
}

static void print_reaction(FILE *f, const char *text)
{
	struct buf b = BUF_INIT;

	if (!*text)
		return;
	plain_printable(&b, text, strlen(text), false);
	fprintf(f, " [%s]", (const char *)b.data);
	buf_release(&b);
}

void view_size(char out[16], uint64_t bytes)
{
	static const char *const unit[] = { "bytes", "KiB", "MiB", "GiB", "TiB" };
	double v = (double)bytes;
	unsigned i = 0;

	for (; v >= 1024 && i < 4; i++)
		v /= 1024;
	snprintf(out, 16, i && v < 100 ? "%.1f %s" : "%.0f %s", v, unit[i]);
}

void view_file_name(struct buf *b, const struct attachment *a)
{
	if (a->name.n)
		plain_printable(b, a->name.p, a->name.n, false);
	else
		buf_puts(b, "file");
	buf_u8(b, 0);
	b->len--;
}

void view_excerpt(struct buf *b, const struct msg *m)
{
	size_t n = m->len < 40 ? m->len : 40;

	while (n < m->len && n && (m->body[n] & 0xc0) == 0x80)
		n--;
	buf_clear(b);
	if (m->len == 0 && m->n_files && !m->deleted) {
		view_file_name(b, &m->files[0]);
		return;
	}
	plain_printable(b, m->body, n, false);
	if (n < m->len) {
		buf_put(b, "\xe2\x80\xa6", 4);
		b->len--;
	}
}

/* Prints the quotation in a line such as: bob, replying to "Who drives?": I do */
static void print_reply_target(FILE *f, const struct msg *m)
{
	struct buf b = BUF_INIT;

	if (m->reply_to)
		view_excerpt(&b, m->reply_to);
	if (b.len)
		fprintf(f, ", replying to \"%s\"", (const char *)b.data);
	else
		fputs(", replying to an earlier message", f);
	buf_release(&b);
}

/* Prints each attachment as "[file 3: trip.jpg, 2.3 MiB, image/jpeg]". */
static void print_files(FILE *f, const struct msg *m)
{
	struct buf b = BUF_INIT;
	char size[16];
	unsigned i;

	for (i = 0; i < m->n_files; i++) {
		const struct attachment *a = &m->files[i];

		buf_clear(&b);
		buf_puts(&b, m->len || i ? " [file" : "[file");
		if (m->file_no)
			buf_printf(&b, " %u", m->file_no + i);
		buf_puts(&b, ": ");
		view_file_name(&b, a);
		view_size(size, a->len);
		buf_printf(&b, ", %s, ", size);
		plain_printable(&b, a->type.p, a->type.n, false);
		if (a->duration_ms)
			buf_printf(&b, ", %u:%02u", a->duration_ms / 60000,
				   a->duration_ms / 1000 % 60);
		fprintf(f, "%s]", (const char *)b.data);
	}
	buf_release(&b);
}

void view_change(FILE *f, const struct profile *p, const struct groupchange *c, uint64_t time_ms)
{
	struct buf text = BUF_INIT;
	char at[24];

	view_time(at, time_ms);
	groups_describe_change(&text, p, c);
	fprintf(f, "%s in %s: %s\n", at, profile_display_name(p, c->group),
		(const char *)text.data);
	buf_release(&text);
}

void view_change_json(FILE *f, const struct profile *p, const struct groupchange *c,
		      uint64_t time_ms)
{
	static const char *const action[] = {
		"",	 "create", "add",  "remove", "leave", "role",	      "title",	"timer",
		"rules", "link",   "join", "device", "gone",  "reregistered", "approve"
	};
	struct buf text = BUF_INIT;
	json_t *targets = json_array();
	uint32_t i;

	for (i = 0; i < c->n; i++)
		json_array_append_new(targets, view_id(c->targets[i]));
	groups_describe_change(&text, p, c);
	view_print_json(f, json_pack("{s:s,s:o,s:s,s:s,s:o,s:o,s:I,s:I,s:s}", "event", "change",
				     "group", view_id(c->group), "group_name",
				     profile_display_name(p, c->group), "action", action[c->action],
				     "by", view_id(c->actor), "targets", targets, "gepoch",
				     (json_int_t)c->epoch, "time", (json_int_t)time_ms, "text",
				     (const char *)text.data));
	buf_release(&text);
}

/* Prints `m` with `view` and returns true if it is a verified group change. */
static bool print_if_group_change(FILE *f, const struct profile *p, const struct msg *m,
				  void (*view)(FILE *f, const struct profile *p,
					       const struct groupchange *c, uint64_t time_ms))
{
	struct groupchange c;

	if (!m->is_group_change || groupchange_decode(&c, m->body, m->len, NULL))
		return false;
	view(f, p, &c, m->time_ms);
	return true;
}

bool view_is_request(const struct profile *p, const struct msg *m)
{
	return m->request && !profile_has_contact(p, m->from);
}

void view_line(FILE *f, const struct profile *p, const struct msg *m)
{
	static const char *const cls[] = { "void",	"message", "receipt", "control",
					   "group key", "call",	   "state",   "event" };
	struct buf text = BUF_INIT;
	char at[24];

	if (print_if_group_change(f, p, m, view_change))
		return;
	view_time(at, m->time_ms);
	plain_printable(&text, m->body, m->len, true);
	fprintf(f, "%s %s", at, m->outgoing ? "me" : profile_display_name(p, m->from));
	if (is_group_id(m->peer))
		fprintf(f, " in %s", profile_display_name(p, m->peer));
	if (m->kind == CONTENT_REPLY && !m->deleted)
		print_reply_target(f, m);
	fputs(view_is_request(p, m) ? " (message request): " : ": ", f);
	if (m->unreadable)
		fputs("[could not be decrypted]", f);
	else if (m->deleted)
		fputs("[deleted]", f);
	else if (m->kind == CONTENT_TEXT || m->kind == CONTENT_REPLY) {
		fputs((const char *)text.data, f);
		print_files(f, m);
	} else if (m->kind == 0)
		fprintf(f, "[%s of %u bytes]", cls[m->cls & 7], m->len);
	else
		fprintf(f, "[%s %s]", cls[m->cls & 7], (const char *)text.data);
	if (m->edited && !m->deleted)
		fputs(" (edited)", f);
	if (m->invited)
		fputs(" (invitation; see `quipu group invitations`)", f);
	print_reaction(f, m->peer_reaction);
	print_reaction(f, m->own_reaction);
	if (m->plain && m->cls == CLASS_MESSAGE)
		fputs("  [not encrypted]", f);
	if (m->outgoing)
		fprintf(f, "  %s", msg_delivery_status(m));
	if (m->state == MSG_REJECTED)
		fprintf(f, " not sent: %s",
			m->problem[0] ? app_explain_problem(m->problem) : "rejected");
	fputc('\n', f);
	buf_release(&text);
}

json_t *view_id(uint64_t account)
{
	char text[17];

	snprintf(text, sizeof text, "%016" PRIx64, account);
	return json_string(text);
}

void view_mid(char out[33], const uint8_t mid[16])
{
	hex_encode(out, mid, 16);
}

void view_body(json_t *o, const void *p, size_t n)
{
	json_t *text = json_stringn(n ? p : "", n);
	struct buf b = BUF_INIT;

	if (text) {
		json_object_set_new(o, "text", text);
		return;
	}
	base64url_put(&b, p, n);
	json_object_set_new(o, "body64", json_stringn((const char *)b.data, b.len));
	buf_release(&b);
}

void msg_from_record(struct msg *m, const struct client_record *r)
{
	static struct msg_content content;

	msg_content_decode(&content, r->cls, r->form == CLIENT_PLAIN, r->body, r->body_len);
	memset(m, 0, sizeof *m);
	m->outgoing = r->flags & RECORD_OWN_COPY;
	m->peer = m->outgoing ? content.conversation : r->group ? r->group : r->from;
	m->from = m->outgoing ? 0 : r->from;
	m->device = r->device;
	m->n = r->n;
	m->seq = r->seq;
	m->lamport = r->lamport;
	m->time_ms = r->time_ms;
	m->cls = r->cls;
	m->kind = content.kind;
	m->ref_sender = content.ref_sender;
	memcpy(m->ref, content.ref, 16);
	m->plain = content.plain;
	m->unreadable = r->form == CLIENT_UNREADABLE;
	m->request = r->flags & RECORD_REQUEST && !r->group;
	m->invited = r->flags & RECORD_REQUEST && r->group;
	m->state = MSG_ACKED;
	m->len = (uint32_t)content.text.n;
	m->body = (uint8_t *)(uintptr_t)content.text.p;
	m->n_files = content.n_files;
	m->files = content.files;
	memcpy(m->mid, r->mid, 16);
}

void view_print_json(FILE *f, json_t *o)
{
	json_dumpf(o, f, JSON_COMPACT);
	fputc('\n', f);
	fflush(f);
	json_decref(o);
}

static json_t *files_json(const struct msg *m)
{
	json_t *all = json_array();
	struct buf thumb = BUF_INIT;
	char object[33];
	unsigned i;

	for (i = 0; i < m->n_files; i++) {
		const struct attachment *a = &m->files[i];
		json_t *o = json_pack("{s:s%,s:s%,s:I}", "name",
				      a->name.n ? (const char *)a->name.p : "", a->name.n, "type",
				      (const char *)a->type.p, a->type.n, "size",
				      (json_int_t)a->len);

		view_mid(object, a->object);
		json_object_set_new(o, "object", json_string(object));
		if (m->file_no)
			json_object_set_new(o, "number", json_integer(m->file_no + i));
		if (a->width && a->height) {
			json_object_set_new(o, "width", json_integer(a->width));
			json_object_set_new(o, "height", json_integer(a->height));
		}
		if (a->duration_ms)
			json_object_set_new(o, "duration", json_integer(a->duration_ms));
		if (a->blurhash.n)
			json_object_set_new(
				o, "blurhash",
				json_stringn((const char *)a->blurhash.p, a->blurhash.n));
		if (a->thumb.n) { /* WebP, as produced by quipu-image */
			buf_clear(&thumb);
			base64url_put(&thumb, a->thumb.p, a->thumb.n);
			json_object_set_new(o, "thumbnail",
					    json_stringn((const char *)thumb.data, thumb.len));
		}
		json_array_append_new(all, o);
	}
	buf_release(&thumb);
	return all;
}

static void set_readers(json_t *o, const struct msg *m)
{
	json_t *delivered = json_array(), *read = json_array();
	unsigned i;

	for (i = 0; i < m->n_readers; i++) {
		json_array_append_new(delivered, view_id(m->readers[i].account));
		if (m->readers[i].read)
			json_array_append_new(read, view_id(m->readers[i].account));
	}
	json_object_set_new(o, "delivered_to", delivered);
	json_object_set_new(o, "read_by", read);
}

void view_json(FILE *f, const struct profile *p, const char *event, const struct msg *m)
{
	static const char *const state[] = { "open", "acked", "refused" };
	json_t *o;
	char mid[33];

	if (print_if_group_change(f, p, m, view_change_json))
		return;
	o = json_object();
	view_mid(mid, m->mid);
	json_object_set_new(o, "event", json_string(event));
	json_object_set_new(o, m->outgoing ? "to" : "from",
			    view_id(m->outgoing ? m->peer : m->from));
	json_object_set_new(o, "name",
			    json_string(profile_display_name(p, m->outgoing ? m->peer : m->from)));
	if (is_group_id(m->peer)) {
		json_object_set_new(o, "group", view_id(m->peer));
		json_object_set_new(o, "group_name", json_string(profile_display_name(p, m->peer)));
	}
	if (!m->outgoing)
		json_object_set_new(o, "n", json_integer((json_int_t)m->n));
	json_object_set_new(o, "seq", json_integer((json_int_t)m->seq));
	json_object_set_new(o, "mid", json_string(mid));
	json_object_set_new(o, "lamport", json_integer((json_int_t)m->lamport));
	json_object_set_new(o, "time", json_integer((json_int_t)m->time_ms));
	json_object_set_new(o, "class", json_integer(m->cls));
	json_object_set_new(o, "encrypted", json_boolean(!m->plain));
	if (m->unreadable)
		json_object_set_new(o, "unreadable", json_true());
	if (m->kind == CONTENT_REPLY) {
		view_mid(mid, m->ref);
		json_object_set_new(o, "reply_to", json_string(mid));
	}
	if (view_is_request(p, m))
		json_object_set_new(o, "request", json_true());
	if (m->invited)
		json_object_set_new(o, "invited", json_true());
	if (m->edited)
		json_object_set_new(o, "edited", json_true());
	if (m->deleted)
		json_object_set_new(o, "deleted", json_true());
	if (m->peer_reaction[0])
		json_object_set_new(o, "reaction", json_string(m->peer_reaction));
	if (m->own_reaction[0])
		json_object_set_new(o, "own_reaction", json_string(m->own_reaction));
	if (m->outgoing) {
		json_object_set_new(o, "state", json_string(state[m->state]));
		json_object_set_new(o, "delivered", json_boolean(m->delivered));
		json_object_set_new(o, "read", json_boolean(m->read));
		if (is_group_id(m->peer))
			set_readers(o, m);
	}
	if (m->expires_ms)
		json_object_set_new(o, "expires", json_integer((json_int_t)m->expires_ms));
	if (m->problem[0])
		json_object_set_new(o, "problem", json_string(m->problem));
	if (m->n_files && !m->deleted)
		json_object_set_new(o, "files", files_json(m));
	view_body(o, m->body, m->len);
	view_print_json(f, o);
}
