/* `quipu chat`: an interactive conversation in which each input line is a message.
 *
 * On a terminal, the typed line is replaced by the formatted message once the server has
 * acknowledged it, and the prompt shows whether the peer is online or typing. Otherwise output
 * is only appended. */
#include "base/alloc.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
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

#define BACKLOG 20		/* messages shown at startup without --count */
#define SLOW_SEND_MS 1500	/* wait for an ack before showing a notice */
#define TYPING_TTL_S 8		/* lifetime of a typing indicator */
#define TYPING_INTERVAL_MS 5000 /* interval at which the indicator is refreshed */

struct chat {
	struct app app;
	const struct options *opt;
	struct input in;
	struct prompt prompt;
	struct client_rest *rest; /* fetches the account's settings */
	struct client_request settings_request;
	uv_timer_t typing_timer; /* expires the peer's typing indicator */
	uint64_t typing_sent_ms; /* when we last sent a typing indicator */
	uint64_t last_seen_ms;	 /* when the peer was last online */
	bool online, typing, share_typing;
	struct chat_files transfers;
	struct chat_contacts contacts;
	struct receipts receipts;
	struct read_marker read_marker;
	struct history history;
	uv_timer_t slow_timer;
	uint64_t peer;
	bool request_pending; /* the peer's message request has not been accepted */
	bool interactive;     /* the terminal supports cursor movement */
	bool can_erase_input; /* the last typed line is directly above the prompt */
	bool input_active, was_connected, rejected;
};

static const char *peer_name(const struct chat *c)
{
	return profile_display_name(&c->app.profile, c->peer);
}

/* Records that other output follows the last typed line, so that line must not be erased. */
static void keep_typed_line(struct chat *c)
{
	c->can_erase_input = false;
}

static void print_notice(struct chat *c, const char *text)
{
	keep_typed_line(c);
	prompt_hide(&c->prompt);
	printf("[%s]\n", text);
	fflush(stdout);
	prompt_show(&c->prompt);
}

static void show_notice(struct chat *c, const char *text)
{
	if (!c->opt->json && !c->opt->quiet)
		print_notice(c, text);
}

/* Prints above the prompt if there is one, because stderr output would garble the input line. */
static void on_app_notice(struct app *a, const char *text)
{
	struct chat *c = a->arg;

	if (c->prompt.open)
		print_notice(c, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
}

static void show_message(struct chat *c, const struct msg *m)
{
	prompt_hide(&c->prompt);
	if (c->opt->json)
		view_json(stdout, &c->app.profile, "message", m);
	else
		view_line(stdout, &c->app.profile, m);
	fflush(stdout);
	prompt_show(&c->prompt);
}

/* ---- Presence and typing indicators ------------------------------------------------------ */

static void update_status(struct chat *c)
{
	char text[96] = "", at[24];

	if (c->typing) {
		snprintf(text, sizeof text, "%s is typing", peer_name(c));
	} else if (c->online) {
		snprintf(text, sizeof text, "%s is online", peer_name(c));
	} else if (c->last_seen_ms) {
		view_time(at, c->last_seen_ms);
		snprintf(text, sizeof text, "%s last seen %s", peer_name(c), at);
	}
	if (c->prompt.open)
		prompt_set_status(&c->prompt, text);
	else if (*text && !c->typing && !c->opt->json && isatty(1))
		show_notice(c, text);
}

static void on_typing_expired(uv_timer_t *t)
{
	struct chat *c = t->data;

	c->typing = false;
	update_status(c);
}

static void on_ephemeral_signal(struct chat *c, const struct client_ephemeral *event)
{
	bool typing = strcmp(event->kind, "typing") == 0 && !event->group;

	if (c->opt->json && (typing || !*event->kind))
		view_print_json(stdout,
				json_pack("{s:s,s:o,s:s,s:b,s:I}", "event",
					  typing ? "typing" : "presence", "account",
					  view_id(event->account), "name",
					  profile_display_name(&c->app.profile, event->account),
					  "here", typing || event->online, "last",
					  (json_int_t)event->last_seen_ms));
	if (event->account != c->peer || (!typing && *event->kind))
		return;
	if (typing) {
		c->typing = true;
		uv_timer_start(&c->typing_timer, on_typing_expired, event->ttl_s * 1000, 0);
	} else {
		c->online = event->online;
		c->last_seen_ms = event->last_seen_ms;
	}
	update_status(c);
}

static void on_typing(void *arg)
{
	struct chat *c = arg;
	uint64_t now = uv_now(&c->app.loop);

	/* The sender of a pending message request must not learn that it was seen. */
	if (!c->share_typing || c->request_pending ||
	    (c->typing_sent_ms && now < c->typing_sent_ms + TYPING_INTERVAL_MS))
		return;
	c->typing_sent_ms = now;
	client_signal(c->app.client, c->peer, "typing", TYPING_TTL_S);
	app_kick(&c->app);
}

/* Typing indicators are sent only if the account shares its presence. */
static void on_settings(void *arg, const struct client_response *response, const char *error)
{
	struct chat *c = arg;
	json_t *o = response && response->status == 200 ?
			    json_loadb(client_response_body(response), response->length, 0, NULL) :
			    NULL;

	(void)error;
	c->share_typing = json_is_true(json_object_get(o, "presence"));
	json_decref(o);
	if (c->prompt.line.len)
		on_typing(c);
}

/* Subscribes to the peer's presence and, on an interactive terminal, publishes our own. */
static void start_presence(struct chat *c)
{
	const struct profile *p = &c->app.profile;
	struct err e;

	if (is_group_id(c->peer))
		return;
	client_watch(c->app.client, &c->peer, 1);
	if (!c->prompt.open || c->opt->no_receipts)
		return;
	client_set_foreground(c->app.client, true);
	c->settings_request = (struct client_request){ .method = "GET",
						       .path = "/v1/settings",
						       .token = p->token };
	if (client_rest_open(&c->rest, &c->app.loop, p->gateways, p->n_gateways, p->ca, &e))
		c->rest = NULL;
	else
		client_rest_call(c->rest, &c->settings_request, on_settings, c);
}

/* ---- Engine events ----------------------------------------------------------------------- */

static void stop_if_done(struct chat *c)
{
	if (!c->input_active)
		read_marker_flush(&c->read_marker);
	if (!c->input_active && client_outbox_len(c->app.client) == 0 && !c->contacts.busy &&
	    chat_files_pending(&c->transfers) == 0)
		app_stop(&c->app, c->rejected ? APP_FAILED : APP_OK);
}

static void on_settled(struct chat *c, const struct client_settled *d)
{
	struct store_op op = { .kind = STORE_SETTLE, .settle = *d };
	struct msg *m = history_find_outgoing(&c->history, d->mid);

	history_add(&c->history, &op);
	if (!m || m->cls != CLASS_MESSAGE)
		return;
	c->rejected |= m->state == MSG_REJECTED;
	prompt_hide(&c->prompt);
	if (c->interactive && c->can_erase_input)
		fputs("\033[A\033[2K", stdout); /* move up and erase the typed line */
	keep_typed_line(c);
	show_message(c, m);
}

/* A group message is redisplayed only when all other members have read it. */
static bool read_by_all(const struct chat *c, const struct msg *m)
{
	const struct groupstate *s = messenger_group_state(c->app.messenger, m->peer);

	return m->peer == c->peer && s && msg_read_count(m) + 1 >= s->n;
}

/* Redisplays the newest message that the receipt covers, with its new delivery status. */
static void on_receipt(struct chat *c, const struct client_record *r)
{
	struct msg_content content;
	struct msg *m;

	msg_content_decode(&content, r->cls, r->form == CLIENT_PLAIN, r->body, r->body_len);
	if (content.mids.n < 16)
		return;
	m = history_find_outgoing(&c->history, content.mids.p + content.mids.n - 16);
	if (!m || (is_group_id(m->peer) ? !c->opt->json && !read_by_all(c, m) : m->peer != r->from))
		return;
	keep_typed_line(c);
	prompt_hide(&c->prompt);
	if (c->opt->json)
		view_json(stdout, &c->app.profile, "ticks", m);
	else
		view_line(stdout, &c->app.profile, m);
	fflush(stdout);
	prompt_show(&c->prompt);
}

/* Displays a verified group change. The server's unverified event records are not displayed. */
static void on_group_change(struct app *a, const struct groupchange *g)
{
	struct chat *c = a->arg;

	if (g->group != c->peer || g->action == GROUPCHANGE_DEVICE)
		return;
	keep_typed_line(c);
	prompt_hide(&c->prompt);
	(c->opt->json ? view_change_json : view_change)(stdout, &a->profile, g,
							clock_wall_ms(&clock_real));
	fflush(stdout);
	prompt_show(&c->prompt);
}

static bool is_muted(struct chat *c, uint64_t peer)
{
	struct conversation_state state;

	conversation_state_get(&state, account_state_get(c->app.messenger), peer);
	buf_release(&state.labels);
	return state.muted_until_ms;
}

/* Explains once how to respond to a message request from the peer. */
static void explain_message_request(struct chat *c, const struct msg *m)
{
	if (c->request_pending || m->peer != c->peer || !view_is_request(&c->app.profile, m))
		return;
	c->request_pending = true;
	show_notice(c, "Message request: reply or type /accept NAME to accept it, or /block to "
		       "block the sender");
}

static void show_expiry_timer(struct chat *c)
{
	char text[160];

	timer_format(text, sizeof text, expiry_get_timer(c->app.messenger, c->peer));
	show_notice(c, text);
}

static void on_record(struct chat *c, const struct client_record *r)
{
	const struct msg *last;
	struct msg m;

	history_add_record(&c->history, r);
	if (r->cls == CLASS_RECEIPT) {
		on_receipt(c, r);
		return;
	}
	msg_from_record(&m, r);
	if (m.kind == CONTENT_TIMER && m.peer == c->peer)
		show_expiry_timer(c);
	if (r->cls != CLASS_MESSAGE)
		return;
	m.request = m.request && !history_has_sent_to(&c->history, m.peer);
	history_link_reply(&c->history, &m, c->app.profile.account);
	last = c->history.msg[c->history.n - 1];
	if (memcmp(last->mid, m.mid, sizeof m.mid) == 0)
		m.file_no = last->file_no;
	if (!c->opt->no_receipts)
		receipts_enqueue(&c->receipts, m.peer == c->peer ? RECEIPT_READ : RECEIPT_DELIVERED,
				 &m);
	read_marker_advance(&c->read_marker, &m);
	keep_typed_line(c);
	if (m.peer == c->peer && c->typing) {
		uv_timer_stop(&c->typing_timer);
		on_typing_expired(&c->typing_timer);
	}
	if (m.peer == c->peer || c->opt->json) {
		show_message(c, &m);
		explain_message_request(c, &m);
	} else if (!c->opt->quiet && !is_muted(c, m.peer)) {
		char text[PROFILE_NAME_MAX + 64];

		snprintf(text, sizeof text, "%s %s; see `quipu history`",
			 profile_display_name(&c->app.profile, r->from),
			 view_is_request(&c->app.profile, &m) ? "sent a message request" :
								"sent a message");
		show_notice(c, text);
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
		stop_if_done(c);
		break;
	case CLIENT_EV_GAP:
		show_notice(c, "Some messages are no longer available on the server");
		break;
	case CLIENT_EV_STATE:
		if (ev->state == CLIENT_LIVE)
			show_notice(c, c->was_connected ? "reconnected" : "connected");
		c->was_connected |= ev->state == CLIENT_LIVE;
		break;
	case CLIENT_EV_EPHEMERAL:
		on_ephemeral_signal(c, ev->ephemeral);
		break;
	default:
		break;
	}
}

/* ---- Slow sends -------------------------------------------------------------------------- */

static void on_slow_send(uv_timer_t *t)
{
	struct chat *c = t->data;

	if (client_outbox_len(c->app.client) && !c->opt->json)
		show_notice(c, client_state(c->app.client) < CLIENT_CATCHUP ?
				       "not connected; messages will be sent after reconnecting" :
				       "waiting for the server");
}

/* ---- File and contact commands ----------------------------------------------------------- */

static void on_file_notice(void *arg, const char *text)
{
	show_notice(arg, text);
}

static void on_file_status(void *arg, const char *text)
{
	struct chat *c = arg;

	if (!*text)
		update_status(c);
	else if (c->prompt.open)
		prompt_set_status(&c->prompt, text);
}

static void on_file_sent(void *arg, const struct pending_upload *s, uint64_t seq)
{
	static struct msg_content content;
	struct chat *c = arg;
	unsigned i;

	content.kind = CONTENT_TEXT;
	content.text = s->text;
	content.n_files = s->n;
	for (i = 0; i < s->n; i++)
		content.files[i] = s->file[i].attachment;
	history_add_outgoing(&c->history, s->mid, s->to, seq, &content);
}

static void on_file_idle(void *arg)
{
	stop_if_done(arg);
}

static void on_contact_updated(void *arg)
{
	struct chat *c = arg;

	c->request_pending = c->request_pending &&
			     c->contacts.new_status != CONTACT_STATUS_ACCEPTED;
	stop_if_done(c);
}

static int open_slash_commands(struct chat *c)
{
	struct chat_files *cf = &c->transfers;

	cf->peer = c->peer;
	cf->history = &c->history;
	cf->notice = on_file_notice;
	cf->status = on_file_status;
	cf->sent = on_file_sent;
	cf->idle = on_file_idle;
	cf->arg = c;
	c->contacts = (struct chat_contacts){
		.app = &c->app, .notice = on_file_notice, .done = on_contact_updated, .arg = c
	};
	return chat_files_open(cf, &c->app);
}

/* ---- User input -------------------------------------------------------------------------- */

static void send_text(struct chat *c, const char *text, size_t n)
{
	struct msg_content content = { 0 };
	uint8_t mid[16];
	uint64_t seq;
	struct err e;

	rand_fill(&rand_real, mid, sizeof mid);
	if (app_send_text(&c->app, c->peer, text, n, mid, &seq, &e)) {
		app_report_error(&c->app, "send", "%s", e.msg);
		return;
	}
	c->request_pending = false;
	content.kind = CONTENT_TEXT;
	content.plain = c->opt->plain;
	content.text = span_of(text, n);
	history_add_outgoing(&c->history, mid, c->peer, seq, &content);
	uv_timer_start(&c->slow_timer, on_slow_send, SLOW_SEND_MS, 0);
}

static void run_slash_command(struct chat *c, const char *line)
{
	if (strcmp(line, "/quit") == 0 || strcmp(line, "/q") == 0)
		app_stop(&c->app, APP_OK);
	else if (strcmp(line, "/status") == 0)
		show_notice(c, client_state_name(client_state(c->app.client)));
	else if (!chat_files_command(&c->transfers, line) &&
		 !chat_contacts_command(&c->contacts, c->peer, line))
		show_notice(c,
			    "Commands: /file [--original] PATH sends a file, /get [NUMBER] "
			    "downloads one, /accept NAME accepts a message request, /block and "
			    "/unblock apply to this contact, /status shows the connection state, "
			    "/quit exits. Type // to start a message with a slash");
}

static void on_line(void *arg, char *line, size_t n)
{
	struct chat *c = arg;

	if (!line) {
		c->input_active = false;
	} else if (line[0] == '/' && line[1] != '/') {
		run_slash_command(c, line);
	} else if (n) {
		c->can_erase_input = true;
		c->typing_sent_ms = 0; /* the next keystroke sends a new indicator */
		send_text(c, line[0] == '/' ? line + 1 : line, line[0] == '/' ? n - 1 : n);
	}
	app_kick(&c->app);
	stop_if_done(c);
}

/* ---- Startup ----------------------------------------------------------------------------- */

/* Prints the conversation's latest messages and queues the read receipts not yet sent. */
static void show_backlog(struct chat *c)
{
	uint64_t max = c->opt->count ? c->opt->count : BACKLOG, n = 0;
	size_t i, from = 0;

	history_sort(&c->history, c->app.profile.account);
	for (i = c->history.n; i && n < max; i--) {
		const struct msg *m = c->history.msg[i - 1];

		n += m->peer == c->peer && (m->cls == CLASS_MESSAGE || m->is_group_change);
		from = i - 1;
	}
	for (i = from; i < c->history.n; i++) {
		const struct msg *m = c->history.msg[i];

		if (m->peer != c->peer || (m->cls != CLASS_MESSAGE && !m->is_group_change))
			continue;
		show_message(c, m);
		read_marker_advance(&c->read_marker, m);
		if (!m->outgoing && !m->is_group_change && !c->opt->no_receipts &&
		    !history_read_receipt_sent(&c->history, m->mid))
			receipts_enqueue(&c->receipts, RECEIPT_READ, m);
	}
	for (i = from; i < c->history.n; i++)
		explain_message_request(c, c->history.msg[i]);
}

int cmd_chat(const struct options *o, int argc, char **argv)
{
	static struct chat c;
	const char *term = getenv("TERM");
	struct err e;
	size_t waiting;
	int rv;

	(void)argc;
	c.opt = o;
	rv = app_open(&c.app, o, on_event, &c);
	if (rv)
		return rv;
	c.app.notice = on_app_notice;
	c.app.group_changed = on_group_change;
	history_init(&c.history, c.app.vault);
	c.interactive = !o->json && isatty(0) && isatty(1) && term && strcmp(term, "dumb");
	if (profile_resolve_contact(&c.app.profile, argv[1], &c.peer, &e) ||
	    history_load(&c.history, &c.app.profile, &e)) {
		c.app.status = app_fail(o, "not-found", "%s", e.msg);
	} else if (!(c.app.status = open_slash_commands(&c))) {
		receipts_open(&c.receipts, &c.app, &c.history);
		read_marker_open(&c.read_marker, &c.app, c.peer);
		if (expiry_get_timer(c.app.messenger, c.peer))
			show_expiry_timer(&c);
		uv_timer_init(&c.app.loop, &c.slow_timer);
		c.slow_timer.data = &c;
		uv_timer_init(&c.app.loop, &c.typing_timer);
		c.typing_timer.data = &c;
		show_backlog(&c);
		if (!o->json && !o->quiet && isatty(1))
			printf("[%s, chatting with %s. Press Enter to send, /help for "
			       "commands, /quit to exit]\n",
			       c.app.profile.name, peer_name(&c));
		fflush(stdout);
		c.input_active = true;
		if (!c.interactive || !prompt_open(&c.prompt, &c.app.loop, on_line, on_typing, &c))
			input_open(&c.in, &c.app.loop, false, on_line, &c);
		start_presence(&c);
		app_run(&c.app);
		prompt_close(&c.prompt);
		if (c.rest)
			client_rest_close(c.rest, NULL, NULL);
		chat_contacts_close(&c.contacts);
	}
	waiting = client_outbox_len(c.app.client) + files_pending(&c.transfers.files) -
		  files_unsaved(&c.transfers.files);
	if (waiting && !o->quiet)
		fprintf(stderr,
			"quipu: %zu message(s) not acknowledged yet; kept in the outbox "
			"(retry with `quipu flush`)\n",
			waiting);
	if (c.read_marker.app)
		read_marker_flush(&c.read_marker); /* the next run sends it from the outbox */
	chat_files_close(&c.transfers);
	receipts_release(&c.receipts);
	history_release(&c.history);
	app_close(&c.app);
	input_release(&c.in);
	return c.app.status;
}
