/* chat: a conversation, line by line.  On a terminal the typed line is replaced by
 * the message with its tick once it is acknowledged, and the last line says whether the
 * other one is here, or typing (tools/quipu/prompt.h); elsewhere lines just follow. */
#include "base/alloc.h"
#include "base/proto/group_rules.h"
#include "client/uv/rest.h"
#include "client/messenger/expiry.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/chat_files.h"
#include "tools/quipu/input.h"
#include "tools/quipu/commands/conversation_state.h"
#include "tools/quipu/commands/contacts.h"
#include "tools/quipu/prompt.h"
#include "tools/quipu/receipts.h"
#include "tools/quipu/commands/timer.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BACKLOG 20	     /* messages shown at the start, unless --count says */
#define SLOW_MS 1500	     /* a message that waits longer is shown as waiting */
#define TYPING_S 8	     /* somebody who types is told to type so long; then it is said */
#define TYPING_EVERY_MS 5000 /* again, if it is still so */

struct chat {
	struct app app;
	const struct options *opt;
	struct input in;
	struct prompt prompt;
	struct client_rest *rest; /* for the settings */
	struct request ask;
	uv_timer_t typed; /* the peer types until then */
	uint64_t told_ms; /* when we said that we type */
	uint64_t last_ms; /* when the peer was here */
	bool here, typing, tell_typing;
	struct exchange exchange;
	struct people people;
	struct receipts receipts;
	struct reading read;
	struct book book;
	uv_timer_t slow;
	uint64_t peer;
	bool asks;	  /* the peer is a stranger who was not answered */
	bool pretty;	  /* a terminal that can move its cursor */
	bool typed_shown; /* the last typed line stands right above */
	bool reading, told_live, refused;
};

static const char *who(const struct chat *c)
{
	return profile_who(&c->app.profile, c->peer);
}

static void plain(struct chat *c)
{
	c->typed_shown = false;
}

static void put_notice(struct chat *c, const char *text)
{
	plain(c);
	prompt_hide(&c->prompt);
	printf("[%s]\n", text);
	fflush(stdout);
	prompt_show(&c->prompt);
}

static void notice(struct chat *c, const char *text)
{
	if (!c->opt->json && !c->opt->quiet)
		put_notice(c, text);
}

/* On stderr it would tear the line that is being typed. */
static void on_tell(struct app *a, const char *text)
{
	struct chat *c = a->arg;

	if (c->prompt.open)
		put_notice(c, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
}

static void show(struct chat *c, const struct msg *m)
{
	prompt_hide(&c->prompt);
	if (c->opt->json)
		view_json(stdout, &c->app.profile, "message", m);
	else
		view_line(stdout, &c->app.profile, m);
	fflush(stdout);
	prompt_show(&c->prompt);
}

/* ---- the other side --------------------------------------------------------- */

static void status(struct chat *c)
{
	char text[96] = "", at[24];

	if (c->typing) {
		snprintf(text, sizeof text, "%s is typing", who(c));
	} else if (c->here) {
		snprintf(text, sizeof text, "%s is here", who(c));
	} else if (c->last_ms) {
		view_time(at, c->last_ms);
		snprintf(text, sizeof text, "%s was here %s", who(c), at);
	}
	if (c->prompt.open)
		prompt_status(&c->prompt, text);
	else if (*text && !c->typing && !c->opt->json && isatty(1))
		notice(c, text);
}

static void on_typed(uv_timer_t *t)
{
	struct chat *c = t->data;

	c->typing = false;
	status(c);
}

static void on_hint(struct chat *c, const struct client_hint *h)
{
	bool typing = strcmp(h->kind, "typing") == 0 && !h->group;

	if (c->opt->json && (typing || !*h->kind))
		view_print_json(stdout,
				json_pack("{s:s,s:o,s:s,s:b,s:I}", "event",
					  typing ? "typing" : "presence", "account",
					  view_id(h->account), "name",
					  profile_who(&c->app.profile, h->account), "here",
					  typing || h->here, "last", (json_int_t)h->last_ms));
	if (h->account != c->peer || (!typing && *h->kind))
		return;
	if (typing) {
		c->typing = true;
		uv_timer_start(&c->typed, on_typed, h->ttl_s * 1000, 0);
	} else {
		c->here = h->here;
		c->last_ms = h->last_ms;
	}
	status(c);
}

static void on_typing(void *arg)
{
	struct chat *c = arg;
	uint64_t now = uv_now(&c->app.loop);

	/* A stranger does not learn that he is being read. */
	if (!c->tell_typing || c->asks || (c->told_ms && now < c->told_ms + TYPING_EVERY_MS))
		return;
	c->told_ms = now;
	client_signal(c->app.client, c->peer, "typing", TYPING_S);
	app_kick(&c->app);
}

/* Who does not show when he is here does not show what he does either. */
static void on_settings(void *arg, const struct answer *a, const char *why)
{
	struct chat *c = arg;
	json_t *o = a && a->status == 200 ? json_loadb(answer_body(a), a->length, 0, NULL) : NULL;

	(void)why;
	c->tell_typing = json_is_true(json_object_get(o, "presence"));
	json_decref(o);
	if (c->prompt.line.len)
		on_typing(c);
}

/* A person is at this terminal: others may know, and he may know of others. */
static void appear(struct chat *c)
{
	const struct profile *p = &c->app.profile;
	struct err e;

	if (group_is(c->peer))
		return;
	client_watch(c->app.client, &c->peer, 1);
	if (!c->prompt.open || c->opt->no_receipts)
		return;
	client_front(c->app.client, true);
	c->ask = (struct request){ .method = "GET", .path = "/v1/settings", .token = p->token };
	if (client_rest_open(&c->rest, &c->app.loop, p->gateways, p->n_gateways, p->ca, &e))
		c->rest = NULL;
	else
		client_rest_call(c->rest, &c->ask, on_settings, c);
}

/* ---- from the engine ------------------------------------------------------ */

static void maybe_done(struct chat *c)
{
	if (!c->reading)
		reading_tell(&c->read);
	if (!c->reading && client_outbox_len(c->app.client) == 0 && !c->people.busy &&
	    exchange_waiting(&c->exchange) == 0)
		app_leave(&c->app, c->refused ? APP_FAILED : APP_OK);
}

static void on_settled(struct chat *c, const struct client_settled *d)
{
	struct store_op op = { .kind = STORE_SETTLE, .settle = *d };
	struct msg *m = book_own(&c->book, d->mid);

	book_add(&c->book, &op);
	if (!m || m->cls != CLASS_MESSAGE)
		return;
	c->refused |= m->state == MSG_REFUSED;
	prompt_hide(&c->prompt);
	if (c->pretty && c->typed_shown)
		fputs("\033[A\033[2K", stdout); /* up, and the typed line away */
	plain(c);
	show(c, m);
}

/* In a group people are told when the last one has read it, not each time. */
static bool all_read(const struct chat *c, const struct msg *m)
{
	const struct groupstate *s = crypt_group(c->app.crypt, m->peer);

	return m->peer == c->peer && s && msg_read_by(m) + 1 >= s->n;
}

/* "✓✓ read: the text", for the newest message that the receipt names. */
static void on_receipt(struct chat *c, const struct client_record *r)
{
	struct said said;
	struct msg *m;

	said_read(&said, r->cls, r->form == CLIENT_PLAIN, r->body, r->body_len);
	if (said.mids.n < 16)
		return;
	m = book_own(&c->book, said.mids.p + said.mids.n - 16);
	if (!m || (group_is(m->peer) ? !c->opt->json && !all_read(c, m) : m->peer != r->from))
		return;
	plain(c);
	prompt_hide(&c->prompt);
	if (c->opt->json)
		view_json(stdout, &c->app.profile, "ticks", m);
	else
		view_line(stdout, &c->app.profile, m);
	fflush(stdout);
	prompt_show(&c->prompt);
}

/* Judged, which the server's word of it is not. */
static void on_change(struct app *a, const struct groupchange *g)
{
	struct chat *c = a->arg;

	if (g->group != c->peer || g->action == GROUPCHANGE_DEVICE)
		return;
	plain(c);
	prompt_hide(&c->prompt);
	(c->opt->json ? view_change_json : view_change)(stdout, &a->profile, g,
							clock_wall_ms(&clock_real));
	fflush(stdout);
	prompt_show(&c->prompt);
}

static bool muted(struct chat *c, uint64_t peer)
{
	struct marks m;

	marks_of(&m, crypt_shared(c->app.crypt), peer);
	buf_release(&m.labels);
	return m.muted_ms;
}

/* The peer may be a stranger: once is enough to know what to do. */
static void maybe_asks(struct chat *c, const struct msg *m)
{
	if (c->asks || m->peer != c->peer || !view_asks(&c->app.profile, m))
		return;
	c->asks = true;
	notice(c, "a stranger: /accept NAME lets him in, and so does an answer; /block keeps "
		  "him out");
}

static void on_timer_set(struct chat *c)
{
	char text[160];

	timer_text(text, sizeof text, crypt_timer(c->app.crypt, c->peer));
	notice(c, text);
}

static void on_record(struct chat *c, const struct client_record *r)
{
	const struct msg *last;
	struct msg m;

	book_add_record(&c->book, r);
	if (r->cls == CLASS_RECEIPT) {
		on_receipt(c, r);
		return;
	}
	view_of_record(&m, r);
	if (m.kind == CONTENT_TIMER && m.peer == c->peer)
		on_timer_set(c);
	if (r->cls != CLASS_MESSAGE)
		return;
	m.request = m.request && !book_wrote(&c->book, m.peer);
	book_answered(&c->book, &m, c->app.profile.account);
	last = c->book.msg[c->book.n - 1];
	if (memcmp(last->mid, m.mid, sizeof m.mid) == 0)
		m.file_no = last->file_no;
	if (!c->opt->no_receipts)
		receipts_owe(&c->receipts, m.peer == c->peer ? RECEIPT_READ : RECEIPT_DELIVERED,
			     &m);
	reading_saw(&c->read, &m);
	plain(c);
	if (m.peer == c->peer && c->typing) {
		uv_timer_stop(&c->typed);
		on_typed(&c->typed);
	}
	if (m.peer == c->peer || c->opt->json) {
		show(c, &m);
		maybe_asks(c, &m);
	} else if (!c->opt->quiet && !muted(c, m.peer)) {
		char text[PROFILE_NAME_MAX + 64];

		snprintf(text, sizeof text, "%s %s; `quipu history` shows it",
			 profile_who(&c->app.profile, r->from),
			 view_asks(&c->app.profile, &m) ? "asks to write to you" : "wrote");
		notice(c, text);
	}
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct chat *c = a->arg;

	switch (ev->type) {
	case CLIENT_EV_RECORD:
		on_record(c, ev->record);
		break;
	case CLIENT_EV_SETTLED:
		on_settled(c, ev->settled);
		maybe_done(c);
		break;
	case CLIENT_EV_HOLE:
		notice(c, "some messages are gone");
		break;
	case CLIENT_EV_STATE:
		if (ev->state == CLIENT_LIVE)
			notice(c, c->told_live ? "connected again" : "connected");
		c->told_live |= ev->state == CLIENT_LIVE;
		break;
	case CLIENT_EV_HINT:
		on_hint(c, ev->hint);
		break;
	default:
		break;
	}
}

/* ---- from the person ------------------------------------------------------ */

static void on_slow(uv_timer_t *t)
{
	struct chat *c = t->data;

	if (client_outbox_len(c->app.client) && !c->opt->json)
		notice(c, client_state(c->app.client) < CLIENT_CATCHUP ?
				  "not connected; kept, and sent later" :
				  "waiting for the server");
}

/* ---- files ------------------------------------------------------------------ */

static void on_file_notice(void *arg, const char *text)
{
	notice(arg, text);
}

static void on_file_status(void *arg, const char *text)
{
	struct chat *c = arg;

	if (!*text)
		status(c);
	else if (c->prompt.open)
		prompt_status(&c->prompt, text);
}

static void on_file_sent(void *arg, const struct shipment *s, uint64_t seq)
{
	static struct said said;
	struct chat *c = arg;
	unsigned i;

	said.kind = CONTENT_TEXT;
	said.text = s->text;
	said.n_files = s->n;
	for (i = 0; i < s->n; i++)
		said.files[i] = s->file[i].a;
	book_add_own(&c->book, s->mid, s->to, seq, &said);
}

static void on_file_idle(void *arg)
{
	maybe_done(arg);
}

static void on_people(void *arg)
{
	struct chat *c = arg;

	c->asks = c->asks && c->people.to != STANDING_ACCEPTED;
	maybe_done(c);
}

static int open_exchange(struct chat *c)
{
	struct exchange *x = &c->exchange;

	x->peer = c->peer;
	x->book = &c->book;
	x->notice = on_file_notice;
	x->status = on_file_status;
	x->sent = on_file_sent;
	x->idle = on_file_idle;
	x->arg = c;
	c->people = (struct people){
		.app = &c->app, .notice = on_file_notice, .done = on_people, .arg = c
	};
	return exchange_open(x, &c->app);
}

/* ---- texts ------------------------------------------------------------------ */

static void say(struct chat *c, const char *text, size_t n)
{
	struct said said = { 0 };
	uint8_t mid[16];
	uint64_t seq;
	struct err e;

	rand_fill(&rand_real, mid, sizeof mid);
	if (app_say(&c->app, c->peer, text, n, mid, &seq, &e)) {
		app_fault(&c->app, "send", "%s", e.msg);
		return;
	}
	c->asks = false;
	said.kind = CONTENT_TEXT;
	said.plain = c->opt->plain;
	said.text = span_of(text, n);
	book_add_own(&c->book, mid, c->peer, seq, &said);
	uv_timer_start(&c->slow, on_slow, SLOW_MS, 0);
}

static void command(struct chat *c, const char *line)
{
	if (strcmp(line, "/quit") == 0 || strcmp(line, "/q") == 0)
		app_leave(&c->app, APP_OK);
	else if (strcmp(line, "/who") == 0)
		notice(c, client_state_name(client_state(c->app.client)));
	else if (!exchange_command(&c->exchange, line) &&
		 !people_command(&c->people, c->peer, line))
		notice(c, "/file PATH sends a file (/file --original PATH with all that it says "
			  "of place and time), /get NUMBER fetches one; /block, /unblock and "
			  "/accept NAME say whether you want to hear from the other; /quit leaves, "
			  "/who says whether you are connected; a line that begins with // "
			  "is sent with one /");
}

static void on_line(void *arg, char *line, size_t n)
{
	struct chat *c = arg;

	if (!line) {
		c->reading = false;
	} else if (line[0] == '/' && line[1] != '/') {
		command(c, line);
	} else if (n) {
		c->typed_shown = true;
		c->told_ms = 0; /* what comes next is typed anew */
		say(c, line[0] == '/' ? line + 1 : line, line[0] == '/' ? n - 1 : n);
	}
	app_kick(&c->app);
	maybe_done(c);
}

/* ---- the command ---------------------------------------------------------- */

/* The last messages with this person; that they are read now is told once. */
static void backlog(struct chat *c)
{
	uint64_t max = c->opt->count ? c->opt->count : BACKLOG, n = 0;
	size_t i, from = 0;

	book_sort(&c->book, c->app.profile.account);
	for (i = c->book.n; i && n < max; i--) {
		const struct msg *m = c->book.msg[i - 1];

		n += m->peer == c->peer && (m->cls == CLASS_MESSAGE || m->news);
		from = i - 1;
	}
	for (i = from; i < c->book.n; i++) {
		const struct msg *m = c->book.msg[i];

		if (m->peer != c->peer || (m->cls != CLASS_MESSAGE && !m->news))
			continue;
		show(c, m);
		reading_saw(&c->read, m);
		if (!m->mine && !m->news && !c->opt->no_receipts && !book_told(&c->book, m->mid))
			receipts_owe(&c->receipts, RECEIPT_READ, m);
	}
	for (i = from; i < c->book.n; i++)
		maybe_asks(c, c->book.msg[i]);
}

int cmd_chat(const struct options *o, int argc, char **argv)
{
	static struct chat c;
	const char *term = getenv("TERM");
	struct err e;
	size_t waiting;
	int rv;

	c.opt = o;
	if (argc != 2)
		return app_usage("chat takes one WHO");
	rv = app_open(&c.app, o, on_event, &c);
	if (rv)
		return rv;
	c.app.tell = on_tell;
	c.app.group_changed = on_change;
	book_init(&c.book, c.app.vault);
	c.pretty = !o->json && isatty(0) && isatty(1) && term && strcmp(term, "dumb");
	if (profile_contact(&c.app.profile, argv[1], &c.peer, &e) ||
	    book_load(&c.book, &c.app.profile, &e)) {
		c.app.status = app_fail(o, "not-found", "%s", e.msg);
	} else if (!(c.app.status = open_exchange(&c))) {
		receipts_open(&c.receipts, &c.app, &c.book);
		reading_open(&c.read, &c.app, c.peer);
		if (crypt_timer(c.app.crypt, c.peer))
			on_timer_set(&c);
		uv_timer_init(&c.app.loop, &c.slow);
		c.slow.data = &c;
		uv_timer_init(&c.app.loop, &c.typed);
		c.typed.data = &c;
		backlog(&c);
		if (!o->json && !o->quiet && isatty(1))
			printf("[%s with %s; a line is a message, /quit leaves]\n",
			       c.app.profile.name, who(&c));
		fflush(stdout);
		c.reading = true;
		if (!c.pretty || !prompt_open(&c.prompt, &c.app.loop, on_line, on_typing, &c))
			input_open(&c.in, &c.app.loop, false, on_line, &c);
		appear(&c);
		app_run(&c.app);
		prompt_close(&c.prompt);
		if (c.rest)
			client_rest_close(c.rest, NULL, NULL);
		people_close(&c.people);
	}
	waiting = client_outbox_len(c.app.client) + files_waiting(&c.exchange.files) -
		  files_unsealed(&c.exchange.files);
	if (waiting && !o->quiet)
		fprintf(stderr, "quipu: %zu not acknowledged yet; kept in the outbox\n", waiting);
	if (c.read.app)
		reading_tell(&c.read); /* it goes out with the next run */
	exchange_close(&c.exchange);
	receipts_release(&c.receipts);
	book_release(&c.book);
	app_close(&c.app);
	input_release(&c.in);
	return c.app.status;
}
