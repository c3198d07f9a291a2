/* The terminal client's text output of messages, attachments and group changes. */
#include "tools/quipu/app/view.h"
#include "base/clock.h"
#include "client/quipu_calls.h"
#include "client/quipu_kinds.h"
#include "tools/lib/display.h"
#include "tools/lib/duration.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>
#include <unistd.h>

#define EXCERPT_MAX 40 /* bytes */

static const char *as_string(struct buf *b)
{
	*buf_reserve(b, 1) = 0;
	return (const char *)b->data;
}

/* Returns an empty buffer for a short-lived result. */
static struct buf *next_scratch(void)
{
	static struct buf ring[8];
	static unsigned next;
	struct buf *b = &ring[next++ % 8];

	buf_clear(b);
	return b;
}

/* ---- Escaping ---------------------------------------------------------------------------- */

const char *view_escape(struct buf *b, const char *text, size_t n, bool multiline)
{
	plain_printable(b, text, n, multiline);
	return (const char *)b->data;
}

const char *view_safe(const char *text)
{
	return view_escape(next_scratch(), text, strlen(text), false);
}

const char *view_name(struct app *a, uint64_t id)
{
	struct quipu_profile *profile = NULL;
	struct buf *b = next_scratch();
	const char *name = quipu_name(a->q, id);
	char hex[17], number[QUIPU_NUMBER_SIZE];

	snprintf(hex, sizeof hex, "%016" PRIx64, id);
	if (!a->opt.json && !quipu_is_group(id) && strcmp(name, hex) == 0) {
		name = quipu_get_number(a->q, id, number) ? number : hex;
		quipu_get_profile(a->q, id, &profile, NULL);
	}
	if (profile && *profile->name) {
		buf_u8(b, '~');
		view_escape(b, profile->name, strlen(profile->name), false);
		/* Otherwise the name could contain the ID of another account in the same form. */
		for (uint8_t *p = b->data; p < b->data + b->len; p++)
			*p = *p == '(' ? '[' : *p == ')' ? ']' : *p;
		buf_printf(b, " (%s)", name);
	} else {
		view_escape(b, name, strlen(name), false);
	}
	quipu_free(profile);
	return as_string(b);
}

const char *view_quote(const char *word)
{
	static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
				    "+,-./:=@_";
	struct buf *b;

	if (*word && !word[strspn(word, plain)])
		return word;
	b = next_scratch();
	buf_u8(b, '\'');
	for (; *word; word++)
		buf_put(b, *word == '\'' ? "'\\''" : word, *word == '\'' ? 4 : 1);
	buf_u8(b, '\'');
	return as_string(b);
}

/* ---- Values ------------------------------------------------------------------------------ */

const char *view_time(uint64_t ms)
{
	time_t t = (time_t)(ms / 1000), now = (time_t)(clock_wall_ms(&clock_real) / 1000);
	char *out = (char *)buf_reserve(next_scratch(), 32);
	struct tm at, today;

	if (!localtime_r(&t, &at) || !localtime_r(&now, &today))
		return "?";
	if (at.tm_year == today.tm_year && at.tm_yday == today.tm_yday)
		strftime(out, 32, "%H:%M", &at);
	else if (t < now && now - t < 6 * 86400)
		strftime(out, 32, "%a %H:%M", &at);
	else
		strftime(out, 32, "%Y-%m-%d %H:%M", &at);
	return out;
}

const char *view_size(uint64_t bytes)
{
	static const char *const unit[] = { "bytes", "KiB", "MiB", "GiB", "TiB" };
	struct buf *b = next_scratch();
	double v = (double)bytes;
	unsigned i = 0;

	for (; v >= 1024 && i < 4; i++)
		v /= 1024;
	buf_printf(b, i && v < 100 ? "%.1f %s" : "%.0f %s", v, unit[i]);
	return as_string(b);
}

bool view_is_terminal(void)
{
	const char *term = getenv("TERM");

	return term && strcmp(term, "dumb") != 0 && isatty(STDOUT_FILENO);
}

/* ---- Group changes ----------------------------------------------------------------------- */

const struct view_rule view_rules[VIEW_RULES] = {
	{ QUIPU_RULE_SEND, "write", "only admins can send messages" },
	{ QUIPU_RULE_ADD, "add", "only admins can add members" },
	{ QUIPU_RULE_INFO, "name", "only admins can change the name and timer" },
	{ QUIPU_RULE_JOIN, "join", "an admin must approve those who join by invitation" },
};

static const char *name_or_you(struct app *a, uint64_t account)
{
	return account == quipu_account(a->q)->id ? "you" : view_name(a, account);
}

/* Appends `verb` and the affected members, as in "added bob, carol and dave". */
static void put_targets(struct app *a, struct buf *b, const char *verb,
			const struct quipu_group_change *c)
{
	buf_puts(b, verb);
	for (size_t i = 0; i < c->n_targets; i++) {
		buf_puts(b, i == 0 ? " " : i + 1 < c->n_targets ? ", " : " and ");
		buf_puts(b, name_or_you(a, c->targets[i]));
	}
}

static void put_answer(struct app *a, struct buf *b, const char *verb,
		       const struct quipu_group_change *c)
{
	buf_printf(b, "%s ", verb);
	if (c->n_targets == 1 && c->targets[0] == quipu_account(a->q)->id)
		buf_puts(b, "your request");
	else
		put_targets(a, b, "the request of", c);
}

static void put_rules(struct buf *b, uint32_t bits)
{
	const char *separator = "";

	buf_puts(b, "changed the rules: ");
	for (size_t i = 0; i < VIEW_RULES; i++) {
		if (bits & view_rules[i].bit) {
			buf_printf(b, "%s%s", separator, view_rules[i].text);
			separator = ", ";
		}
	}
	if (!bits)
		buf_puts(b, "all members can send messages, add members, and change the name and "
			    "timer");
}

const char *view_change(struct app *a, struct buf *b, const struct quipu_message *m)
{
	const struct quipu_group_change *c = m->change;

	buf_printf(b, "%s ", name_or_you(a, m->author));
	switch (c->action) {
	case QUIPU_GROUP_CREATE:
		put_targets(a, b, c->n_targets ? "created the group with" : "created the group", c);
		break;
	case QUIPU_GROUP_ADD:
		put_targets(a, b, "added", c);
		break;
	case QUIPU_GROUP_REMOVE:
		if (c->value)
			put_answer(a, b, "denied", c);
		else
			put_targets(a, b, "removed", c);
		break;
	case QUIPU_GROUP_APPROVE:
		if (c->value)
			put_answer(a, b, "approved", c);
		else
			put_targets(a, b, "approved", c);
		break;
	case QUIPU_GROUP_ROLE:
		put_targets(a, b, "made", c);
		buf_puts(b, c->value == QUIPU_ROLE_ADMIN ? " an admin" : " a regular member");
		break;
	case QUIPU_GROUP_INFO:
		buf_puts(b, "changed the group's name, picture or description");
		break;
	case QUIPU_GROUP_TIMER:
		buf_printf(b, "changed the timer: %s", duration_describe_timer(c->value));
		break;
	case QUIPU_GROUP_RULES:
		put_rules(b, c->value);
		break;
	case QUIPU_GROUP_INVITE:
		buf_puts(b, c->value ? "created an invitation" : "revoked the invitation");
		break;
	case QUIPU_GROUP_JOIN:
		buf_puts(b, c->value ? "asked to join" : "joined by invitation");
		break;
	case QUIPU_GROUP_LEAVE:
		buf_puts(b, c->value ? "withdrew the request to join" : "left");
		break;
	case QUIPU_GROUP_EVICTED:
		buf_puts(b, "left, according to the server");
		break;
	case QUIPU_GROUP_REREGISTERED:
		buf_puts(b, "re-registered, according to the server, and lost any admin role");
		break;
	default:
		buf_puts(b, "changed the group");
		break;
	}
	if (c->other_key)
		buf_puts(b, " (with a different safety number or a removed device)");
	return as_string(b);
}

/* ---- Messages ---------------------------------------------------------------------------- */

bool view_is_local(struct app *a, const struct quipu_message *m)
{
	const struct quipu_account *me = quipu_account(a->q);

	return m->kind != QUIPU_MESSAGE_GROUP_CHANGE && m->author == me->id &&
	       m->device == me->device;
}

/* A text with its ranges. An excerpt is one line without styles. */
struct styled_text {
	const char *text;
	size_t size;
	const struct quipu_range *ranges;
	size_t n_ranges;
	bool excerpt;
};

/* A terminal gets SGR sequences (ECMA-48), and other output the markers that a user would type. */
static void put_style(struct buf *b, enum quipu_style style, bool on)
{
	static const struct {
		const char *marker, *on, *off;
	} styles[] = {
		[QUIPU_STYLE_MENTION] = { "", "", "" },
		[QUIPU_STYLE_BOLD] = { "*", "\033[1m", "\033[22m" },
		[QUIPU_STYLE_ITALIC] = { "_", "\033[3m", "\033[23m" },
		[QUIPU_STYLE_STRIKETHROUGH] = { "~", "\033[9m", "\033[29m" },
		[QUIPU_STYLE_CODE] = { "`", "\033[36m", "\033[39m" },
	};

	if (view_is_terminal())
		buf_puts(b, on ? styles[style].on : styles[style].off);
	else
		buf_puts(b, styles[style].marker);
}

static void put_mention(struct app *a, struct buf *b, uint64_t account, bool excerpt)
{
	const struct quipu_account *me = quipu_account(a->q);

	if (account != me->id)
		buf_printf(b, "@%s", view_name(a, account));
	else
		buf_printf(b, !excerpt && view_is_terminal() ? "\033[7m@%s\033[27m" : "@%s",
			   view_safe(me->name));
}

/* Appends the escaped text, with names for its mentions. */
static void put_text(struct app *a, struct buf *b, struct styled_text t)
{
	for (size_t at = 0, next; at < t.size; at = next) {
		const struct quipu_range *r;
		uint64_t account = 0;

		next = t.size;
		for (size_t i = 0; i < t.n_ranges; i++) {
			r = &t.ranges[i];
			if (r->start == at && r->account)
				account = r->account;
			if (r->start == at && !t.excerpt)
				put_style(b, r->style, true);
			if (r->start + r->length > at)
				next = MIN(next, r->start > at ? r->start : r->start + r->length);
		}
		if (account)
			put_mention(a, b, account, t.excerpt);
		else
			view_escape(b, t.text + at, next - at, !t.excerpt);
		for (size_t i = t.n_ranges; i-- && !t.excerpt;)
			if (t.ranges[i].start + t.ranges[i].length == next)
				put_style(b, t.ranges[i].style, false);
	}
}

static void put_excerpt(struct app *a, struct buf *b, const char *text, size_t size,
			const struct quipu_range *ranges, size_t n_ranges)
{
	size_t n = size < EXCERPT_MAX ? size : EXCERPT_MAX;

	while (n < size && n && (text[n] & 0xc0) == 0x80)
		n--;
	put_text(a, b, (struct styled_text){ text, n, ranges, n_ranges, true });
	if (n < size)
		buf_puts(b, "…");
}

/* Appends each attachment as "[file 3: trip.jpg, 2.3 MiB, image/jpeg]". */
static void put_attachments(struct buf *b, const struct quipu_message *m)
{
	for (size_t i = 0; i < m->n_attachments; i++) {
		const struct quipu_attachment *f = &m->attachments[i];

		buf_puts(b, m->text_size || i ? " [file" : "[file");
		if (f->id)
			buf_printf(b, " %" PRIu64, f->id);
		buf_printf(b, ": %s, %s, %s", *f->name ? view_safe(f->name) : "file",
			   view_size(f->size), view_safe(f->media_type));
		if (f->duration_ms)
			buf_printf(b, ", %u:%02u", f->duration_ms / 60000,
				   f->duration_ms / 1000 % 60);
		/* The other states change within moments, or are the usual ones. */
		if (f->state >= QUIPU_ATTACHMENT_REQUESTED)
			buf_printf(b, ", %s", quipu_attachment_state_name(f->state));
		buf_u8(b, ']');
	}
}

/* Appends "[video call: answered, 2:05]". */
static void put_call(struct buf *b, const struct quipu_call_record *call)
{
	buf_printf(b, "[%s call: %s", call->video ? "video" : "voice",
		   quipu_call_outcome_name(call->outcome));
	if (call->duration_ms)
		buf_printf(b, ", %u:%02u", call->duration_ms / 60000,
			   call->duration_ms / 1000 % 60);
	buf_u8(b, ']');
}

static void put_accounts(struct app *a, struct buf *b, const uint64_t *accounts, size_t n)
{
	for (size_t i = 0; i < n; i++)
		buf_printf(b, "%s%s", i ? ", " : "", name_or_you(a, accounts[i]));
}

/* Appends "[poll] Lunch? [1. Pizza: bob, you] [2. 'Hot soup']". */
static void put_poll(struct app *a, struct buf *b, const struct quipu_message *m)
{
	buf_printf(b, "[%spoll%s] %s", m->poll->closed ? "closed " : "",
		   m->poll->multiple ? ", multiple choice" : "", view_safe(m->text));
	for (size_t i = 0; i < m->poll->n_options; i++) {
		const struct quipu_tally_option *o = &m->poll->options[i];

		/* Quoting sets the author's text apart from the names of the voters. */
		buf_printf(b, " [%zu. %s%s", i + 1, view_quote(view_safe(o->text)),
			   o->n_voters ? ": " : "");
		put_accounts(a, b, o->voters, o->n_voters);
		buf_u8(b, ']');
	}
}

/* Appends a geo URI (RFC 5870), which many terminals can open. */
static void put_location(struct buf *b, const struct quipu_message *m)
{
	buf_printf(b, "[location geo:%.7f,%.7f", m->location->latitude, m->location->longitude);
	if (m->location->accuracy_m)
		buf_printf(b, ";u=%u", m->location->accuracy_m);
	buf_printf(b, "]%s%s", m->text_size ? " " : "", view_safe(m->text));
}

static void put_view_once(struct app *a, struct buf *b, const struct quipu_message *m)
{
	static const char *const media[] = { [QUIPU_MEDIA_UNKNOWN] = "message",
					     [QUIPU_MEDIA_PHOTO] = "photo",
					     [QUIPU_MEDIA_VIDEO] = "video",
					     [QUIPU_MEDIA_AUDIO] = "audio" };
	const struct quipu_view_once *v = m->view_once;

	buf_printf(b, "[view-once %s", media[v->media]);
	if (v->state == QUIPU_VIEW_OPENED)
		buf_puts(b, v->n_opened_by ? ": opened by " : ": opened");
	else if (v->state == QUIPU_VIEW_ELSEWHERE)
		buf_puts(b, ": not on this device");
	else if (m->delivery == QUIPU_DELIVERY_INCOMING)
		buf_puts(b, ": see `quipu open`");
	put_accounts(a, b, v->opened_by, v->n_opened_by);
	buf_u8(b, ']');
}

static void put_content(struct app *a, struct buf *b, const struct quipu_message *m)
{
	if (m->deleted_by) {
		if (m->deleted_by == m->author)
			buf_puts(b, "[deleted]");
		else
			buf_printf(b, "[deleted by %s]", name_or_you(a, m->deleted_by));
		return;
	}
	switch (m->kind) {
	case QUIPU_MESSAGE_TEXT:
		put_text(a, b,
			 (struct styled_text){ m->text, m->text_size, m->ranges, m->n_ranges,
					       false });
		put_attachments(b, m);
		break;
	case QUIPU_MESSAGE_POLL:
		if (m->poll)
			put_poll(a, b, m);
		break;
	case QUIPU_MESSAGE_LOCATION:
		if (m->location)
			put_location(b, m);
		break;
	case QUIPU_MESSAGE_CARD:
		if (m->card)
			buf_printf(b, "[contact card %s] %s", m->card->number, view_safe(m->text));
		break;
	case QUIPU_MESSAGE_VIEW_ONCE:
		if (m->view_once)
			put_view_once(a, b, m);
		break;
	case QUIPU_MESSAGE_VOTE:
		buf_puts(b, "[vote]");
		break;
	case QUIPU_MESSAGE_POLL_CLOSE:
		buf_puts(b, "[closing of a poll]");
		break;
	case QUIPU_MESSAGE_OPENED:
		buf_puts(b, "[opened a view-once message]");
		break;
	case QUIPU_MESSAGE_TIMER:
		buf_printf(b, "[%s]", duration_describe_timer(m->timer_s));
		break;
	case QUIPU_MESSAGE_UNDECRYPTABLE:
		buf_printf(b, "[could not be decrypted%s%s]", *m->problem ? ": " : "",
			   quipu_explain(m->problem));
		break;
	case QUIPU_MESSAGE_CORRUPT:
		buf_puts(b, "[the stored copy of this message is corrupt]");
		break;
	case QUIPU_MESSAGE_EDIT:
		buf_puts(b, "[edit: ");
		put_text(a, b,
			 (struct styled_text){ m->text, m->text_size, m->ranges, m->n_ranges,
					       true });
		buf_u8(b, ']');
		break;
	case QUIPU_MESSAGE_REACTION:
		buf_printf(b, "[reaction: %s]", m->text_size ? view_safe(m->text) : "none");
		break;
	case QUIPU_MESSAGE_DELETE:
		buf_puts(b, "[deletion]");
		break;
	case QUIPU_MESSAGE_CALL:
		if (m->call)
			put_call(b, m->call);
		break;
	case QUIPU_MESSAGE_CALL_STATUS:
		buf_puts(b, "[call status]");
		break;
	case QUIPU_MESSAGE_PIN:
	case QUIPU_MESSAGE_UNPIN:
		buf_puts(b, m->kind == QUIPU_MESSAGE_PIN ? "[pinned: " : "[unpinned: ");
		put_excerpt(a, b, m->target.excerpt, strlen(m->target.excerpt), m->target.ranges,
			    m->target.n_ranges);
		buf_u8(b, ']');
		break;
	case QUIPU_MESSAGE_IDENTITY_CHANGE:
		buf_puts(b, "[safety number changed]");
		break;
	case QUIPU_MESSAGE_UNSUPPORTED:
		buf_puts(b, "[cannot be displayed: malformed, or sent by a newer client]");
		break;
	case QUIPU_MESSAGE_GROUP_CHANGE:
		if (m->change)
			view_change(a, b, m);
		break;
	case QUIPU_MESSAGE_GAP:
		/* The range also counts receipts and notices, so it is only an upper bound. */
		buf_printf(b,
			   "[up to %" PRIu64 " message(s) from any chat are missing here: they "
			   "expired on the server before this device fetched them]",
			   m->gap_end - m->inbox_number + 1);
		break;
	}
}

const char *view_excerpt(struct app *a, struct buf *b, const struct quipu_message *m)
{
	if ((m->kind != QUIPU_MESSAGE_TEXT && !m->poll) || m->deleted_by)
		put_content(a, b, m);
	else if (m->text_size || !m->n_attachments)
		put_excerpt(a, b, m->text, m->text_size, m->ranges, m->n_ranges);
	else
		buf_puts(b, *m->attachments[0].name ? view_safe(m->attachments[0].name) : "file");
	return as_string(b);
}

const char *view_outgoing(struct app *a, struct buf *b, const struct quipu_message *m)
{
	buf_printf(b, "%s to %s: ", view_time(m->time_ms), view_name(a, m->conversation));
	put_content(a, b, m);
	return as_string(b);
}

static void put_delivery(struct app *a, struct buf *b, const struct quipu_message *m)
{
	static const char *const mark[] = {
		[QUIPU_DELIVERY_INCOMING] = "",	     [QUIPU_DELIVERY_PENDING] = "  …",
		[QUIPU_DELIVERY_REJECTED] = "  ✗",   [QUIPU_DELIVERY_SENT] = "  ✓",
		[QUIPU_DELIVERY_DELIVERED] = "  ✓✓", [QUIPU_DELIVERY_READ] = "  ✓✓ read",
	};
	size_t read = 0;

	for (size_t i = 0; i < m->n_receipts; i++)
		read += m->receipts[i].read;
	if (m->n_receipts)
		buf_printf(b, "  ✓✓ delivered to %zu", m->n_receipts);
	else
		buf_puts(b, mark[m->delivery]);
	if (read)
		buf_printf(b, ", read by %zu", read);
	if (strcmp(m->problem, "cancelled") == 0)
		buf_puts(b, " cancelled");
	else if (m->delivery == QUIPU_DELIVERY_REJECTED && strcmp(m->problem, "outcome-unknown"))
		buf_printf(b, " not sent: %s",
			   view_safe(app_explain(a, m->conversation, m->problem)));
	else if (*m->waiting)
		buf_printf(b, " waiting: %s",
			   view_safe(app_explain(a, m->conversation, m->waiting)));
	else if (*m->problem && m->kind != QUIPU_MESSAGE_UNDECRYPTABLE)
		buf_printf(b, " (%s)", view_safe(app_explain(a, m->conversation, m->problem)));
}

/* Appends the part before the colon in a line such as: bob, replying to "Who drives?": I do */
static void put_heading(struct app *a, struct buf *b, const struct quipu_message *m)
{
	bool is_reply = m->composed && m->target.author && !m->deleted_by;

	buf_puts(b, view_name(a, m->author));
	if (quipu_is_group(m->conversation))
		buf_printf(b, " in %s", view_name(a, m->conversation));
	if (is_reply && *m->target.excerpt) {
		buf_puts(b, ", replying to \"");
		put_excerpt(a, b, m->target.excerpt, strlen(m->target.excerpt), m->target.ranges,
			    m->target.n_ranges);
		buf_u8(b, '"');
	} else if (is_reply) {
		buf_puts(b, ", replying to an earlier message");
	}
	buf_puts(b, m->forwarded ? " (forwarded)" : "");
	buf_puts(b, m->mentions_me ? " (mentions you)" : "");
	buf_puts(b, m->request ? " (message request): " : ": ");
}

static bool is_pending_invitation(struct app *a, uint64_t group)
{
	struct quipu_conversation *c;
	bool pending = !quipu_get_conversation(a->q, group, &c, NULL) && c->invitation;

	quipu_free(c);
	return pending;
}

static void put_message(struct app *a, struct buf *b, const struct quipu_message *m)
{
	put_heading(a, b, m);
	put_content(a, b, m);
	if (m->edited && !m->deleted_by)
		buf_puts(b, " (edited)");
	if (m->starred)
		buf_puts(b, " (starred)");
	if (m->pinned_by)
		buf_printf(b, " (pinned by %s)", name_or_you(a, m->pinned_by));
	if (m->invitation && is_pending_invitation(a, m->conversation))
		buf_puts(b, " (invitation; see `quipu group invitations`)");
	for (size_t i = 0; i < m->n_reactions; i++)
		buf_printf(b, " [%s]", view_safe(m->reactions[i].emoji));
	put_delivery(a, b, m);
}

const char *view_line(struct app *a, struct buf *b, const struct quipu_message *m)
{
	if (m->kind == QUIPU_MESSAGE_GAP) {
		put_content(a, b, m);
	} else if (m->kind == QUIPU_MESSAGE_IDENTITY_CHANGE) {
		buf_printf(b, "[your safety number with %s changed]", view_name(a, m->author));
	} else if (m->change) {
		buf_printf(b, "in %s: ", view_name(a, m->conversation));
		view_change(a, b, m);
	} else {
		put_message(a, b, m);
	}
	return as_string(b);
}

void view_message(struct app *a, const char *event, const struct quipu_message *m)
{
	struct buf b = BUF_INIT;

	if (a->opt.json) {
		view_print_event(m->notice ? "notice" : event, view_message_json(a, m));
		return;
	}
	buf_printf(&b, "%s ", view_time(m->time_ms));
	puts(view_line(a, &b, m));
	buf_release(&b);
}
