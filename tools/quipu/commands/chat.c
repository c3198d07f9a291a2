/* `quipu chat`: an interactive conversation in which each input line is a message.
 *
 * On a terminal, the typed line is replaced by the formatted message once the server has
 * acknowledged it, and the prompt shows whether the peer is online or typing. Otherwise output
 * is only appended. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/map.h"
#include "base/minmax.h"
#include "client/quipu_attachments.h"
#include "client/quipu_kinds.h"
#include "tools/lib/display.h"
#include "tools/lib/duration.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/prompt.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BACKLOG 20	  /* messages shown at startup without --count, unless more are unread */
#define SLOW_SEND_MS 1500 /* wait for an ack before showing a notice */
#define UNSEEN_MAX 65536  /* messages that are remembered until the terminal has the focus */
#define JOBS_MAX 16	  /* slash commands in progress */
#define PENDING_MAX 4096  /* input pauses at this many unacknowledged messages */

/* A slash command that needs the server. */
struct job {
	enum { JOB_FREE, JOB_UPLOAD, JOB_DOWNLOAD, JOB_BLOCK, JOB_UNBLOCK } kind;
	struct quipu_op op;
	struct quipu_sent sent;
	char *path;
	bool staged; /* the outbox has the upload */
};

struct chat {
	struct app *app;
	uint64_t peer;
	struct prompt prompt;
	struct composition composition;
	struct map pending;   /* the set of IDs of messages from this chat without an outcome */
	struct buf displayed; /* IDs of the messages that are displayed but not marked as read */
	struct job jobs[JOBS_MAX];
	unsigned n_jobs;
	uv_timer_t typing_timer; /* active while the peer is typing */
	uv_timer_t slow_timer;
	uint64_t last_seen_ms; /* when the peer was last online */
	uint64_t receipt_id;   /* the newest message whose new receipt is not displayed yet */
	uint64_t typed_id;     /* the message whose typed line is directly above the prompt */
	uint64_t shown_id;     /* the message that was displayed last */
	enum quipu_delivery shown_delivery;
	bool online, request_explained, was_connected, lost_connection, failed, ended, quit;
};

/* ---- Output ------------------------------------------------------------------------------ */

static void print_notice(struct chat *c, const char *text)
{
	c->typed_id = 0;
	prompt_hide(&c->prompt);
	printf("[%s]\n", text);
	fflush(stdout);
	prompt_show(&c->prompt);
}

static void show_notice(struct chat *c, const char *text)
{
	if (!c->app->opt.json && !c->app->opt.quiet)
		print_notice(c, text);
}

/* Prints above the prompt if there is one, because stderr output would garble the input line. */
static void on_notice(struct app *a, const char *text)
{
	struct chat *c = a->arg;

	if (c->prompt.open)
		print_notice(c, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
}

static void on_progress(struct app *a, const char *label, unsigned percent)
{
	struct chat *c = a->arg;
	char text[sizeof c->prompt.status];

	snprintf(text, sizeof text, "%u %% %s", percent, label);
	prompt_set_status(&c->prompt, text);
}

static void show_message(struct chat *c, const char *event, const struct quipu_message *m)
{
	prompt_hide(&c->prompt);
	if (c->typed_id == m->id)
		fputs("\033[A\033[2K", stdout); /* move up and erase the typed line */
	c->typed_id = 0;
	c->shown_id = m->id;
	c->shown_delivery = m->delivery;
	if (m->conversation == c->peer && m->delivery == QUIPU_DELIVERY_INCOMING &&
	    c->displayed.len < UNSEEN_MAX * sizeof m->id)
		buf_put(&c->displayed, &m->id, sizeof m->id);
	view_message(c->app, event, m);
	fflush(stdout);
	prompt_show(&c->prompt);
}

static void update_status(struct chat *c)
{
	const char *name = view_name(c->app, c->peer);
	bool typing = uv_is_active((uv_handle_t *)&c->typing_timer);
	char text[sizeof c->prompt.status] = "";

	if (typing || c->online)
		snprintf(text, sizeof text, "%s is %s", name, typing ? "typing" : "online");
	else if (c->last_seen_ms)
		snprintf(text, sizeof text, "%s last seen %s", name, view_time(c->last_seen_ms));
	prompt_set_status(&c->prompt, text);
}

/* Explains once how to respond to a message request from the peer. */
static void explain_request(struct chat *c)
{
	if (!c->request_explained)
		show_notice(c,
			    "Message request: reply or type /accept [NAME] to accept it, or /block "
			    "to block the sender");
	c->request_explained = true;
}

/* ---- Events ------------------------------------------------------------------------------ */

static void on_typing_expired(uv_timer_t *timer)
{
	update_status(timer->data);
}

static void on_presence(struct chat *c, const struct quipu_event *ev)
{
	bool typing = ev->type == QUIPU_EVENT_TYPING;
	uint64_t now = clock_wall_ms(&clock_real);

	if (typing && quipu_is_group(ev->conversation))
		return;
	if (c->app->opt.json)
		view_library_event(c->app, ev);
	if (ev->id != c->peer)
		return;
	if (typing) {
		uv_timer_start(&c->typing_timer, on_typing_expired,
			       ev->time_ms > now ? ev->time_ms - now : 0, 0);
	} else {
		c->online = ev->online;
		c->last_seen_ms = ev->time_ms;
	}
	update_status(c);
}

static void announce_other_chat(struct chat *c, const struct quipu_message *m)
{
	struct quipu_conversation *other = NULL;
	char *text;

	if (m->delivery != QUIPU_DELIVERY_INCOMING || m->change ||
	    m->kind == QUIPU_MESSAGE_IDENTITY_CHANGE ||
	    quipu_get_conversation(c->app->q, m->conversation, &other, NULL))
		return;
	text = xasprintf("%s %s; see `quipu history`", view_name(c->app, m->author),
			 m->mentions_me ? "mentioned you" :
			 m->request	? "sent a message request" :
					  "sent a message");
	if (!other->muted_until_ms)
		show_notice(c, text);
	free(text);
	quipu_free(other);
}

static void on_message(struct chat *c, const struct quipu_message *m)
{
	bool here = m->conversation == c->peer;

	/* A local message is displayed once it is settled, and a control message as an update. */
	if (view_is_local(c->app, m) || m->control)
		return;
	if (here && m->author == c->peer) {
		uv_timer_stop(&c->typing_timer);
		update_status(c);
	}
	if (here || m->kind == QUIPU_MESSAGE_GAP || (c->app->opt.json && !m->change))
		show_message(c, "message", m);
	else
		announce_other_chat(c, m);
	if (here && m->request)
		explain_request(c);
}

static bool is_read_by_all(struct chat *c, const struct quipu_message *m)
{
	struct quipu_group *group;
	size_t read = 1; /* the author */
	bool all;

	if (quipu_get_group(c->app->q, m->conversation, &group, NULL))
		return false;
	for (size_t i = 0; i < m->n_receipts; i++)
		read += m->receipts[i].read;
	all = read >= group->n_members;
	quipu_free(group);
	return all;
}

/* Redisplays a changed message. Of those that one receipt covers only the newest is displayed,
 * and in a group only when all members have read it. */
static void on_updated(struct chat *c, const struct quipu_message *m)
{
	bool has_receipt = m->delivery >= QUIPU_DELIVERY_DELIVERED;

	if (c->app->opt.json)
		show_message(c, has_receipt ? "ticks" : "updated", m);
	else if (m->conversation != c->peer ||
		 (m->delivery == QUIPU_DELIVERY_PENDING && !m->edited))
		return; /* a notice explains a wait */
	else if (!has_receipt || m->edited || m->deleted_by || m->n_reactions || m->poll ||
		 m->view_once)
		show_message(c, "updated", m);
	else if (m->id > c->receipt_id && (!quipu_is_group(c->peer) || is_read_by_all(c, m)))
		c->receipt_id = m->id;
}

static void show_receipt(struct chat *c)
{
	struct quipu_message *m = NULL;

	/* Events carry a message's current form, so the last line may already show the receipt. */
	if (c->receipt_id && !quipu_get_message(c->app->q, c->receipt_id, &m, NULL) &&
	    (m->id != c->shown_id || m->delivery != c->shown_delivery))
		show_message(c, "ticks", m);
	quipu_free(m);
	c->receipt_id = 0;
}

static void on_settled(struct chat *c, const struct quipu_message *m)
{
	bool cancelled = strcmp(m->problem, "cancelled") == 0;

	if (map_del(&c->pending, m->id) && m->delivery == QUIPU_DELIVERY_REJECTED && !cancelled)
		c->failed = true;
	if (m->control || (m->conversation != c->peer && !c->app->opt.json))
		return;
	if (cancelled && !c->app->opt.json)
		show_notice(c, "Message cancelled");
	else
		show_message(c, "message", m);
}

/* Returns the conversation, if its last message is pending. The caller frees it. */
static struct quipu_conversation *get_backlog(struct chat *c)
{
	struct quipu_conversation *state = NULL;

	if (!quipu_get_conversation(c->app->q, c->peer, &state, NULL) && state->last &&
	    state->last->delivery == QUIPU_DELIVERY_PENDING)
		return state;
	quipu_free(state);
	return NULL;
}

static void on_event(struct app *a, const struct quipu_event *ev)
{
	const struct quipu_message *m = ev->message;
	struct chat *c = a->arg;

	for (size_t i = 0; ev->type == QUIPU_EVENT_STAGED && i < JOBS_MAX; i++)
		c->jobs[i].staged |= ev->op == &c->jobs[i].op;
	if (ev->type == QUIPU_EVENT_MESSAGE) {
		on_message(c, m);
	} else if (ev->type == QUIPU_EVENT_SETTLED) {
		on_settled(c, m);
	} else if (ev->type == QUIPU_EVENT_UPDATED) {
		on_updated(c, m);
	} else if (ev->type == QUIPU_EVENT_PRESENCE || ev->type == QUIPU_EVENT_TYPING) {
		on_presence(c, ev);
	} else if (ev->type == QUIPU_EVENT_STATE &&
		   (ev->state == QUIPU_STATE_ONLINE || ev->state == QUIPU_STATE_STANDBY)) {
		/* Handing the device to another process and back is not worth a notice. */
		if (!c->was_connected || c->lost_connection)
			show_notice(c, c->was_connected ? "reconnected" : "connected");
		c->was_connected = true;
		c->lost_connection = false;
	}
	c->lost_connection |= a->offline;
}

static void on_slow_send(uv_timer_t *timer)
{
	struct chat *c = timer->data;
	struct quipu_conversation *state = get_backlog(c);
	char *text;

	if (!state)
		return;
	text = xasprintf("%s; /cancel withdraws the message",
			 c->app->offline ?
				 "not connected; messages will be sent after reconnecting" :
			 *state->last->waiting ? quipu_explain(state->last->waiting) :
						 "waiting for the server");
	show_notice(c, text);
	free(text);
	quipu_free(state);
}

/* ---- Slash commands ---------------------------------------------------------------------- */

static void on_job_done(struct quipu_op *op)
{
	struct job *job = (struct job *)((char *)op - offsetof(struct job, op));
	struct chat *c = op->arg;
	struct quipu_message *m = NULL;
	char *text;

	if (op->error.code) {
		if (strcmp(op->error.name, "cancelled") != 0)
			app_report(c->app, &op->error);
	} else if (job->kind == JOB_UPLOAD) {
		if (!quipu_get_message(c->app->q, job->sent.id, &m, NULL) &&
		    m->delivery == QUIPU_DELIVERY_PENDING)
			map_put(&c->pending, m->id, c);
	} else if (job->kind == JOB_DOWNLOAD) {
		text = xasprintf("Saved as %s", view_safe(job->path));
		show_notice(c, text);
		free(text);
	} else {
		contacts_show_status(c->app, c->peer, job->kind == JOB_BLOCK);
	}
	quipu_free(m);
	quipu_free(job->path);
	job->kind = JOB_FREE;
	c->n_jobs--;
	update_status(c);
	app_wake(c->app);
}

/* Input pauses while all jobs are in use, so there is always a free one. */
static struct job *new_job(struct chat *c, int kind)
{
	struct job *job = c->jobs;

	while (job->kind != JOB_FREE)
		job++;
	*job = (struct job){ .kind = kind, .op = { .done = on_job_done, .arg = c } };
	c->n_jobs++;
	return job;
}

/* Returns the text after `word` if `line` starts with that word, and otherwise NULL. */
static const char *skip_word(const char *line, const char *word)
{
	size_t n = strlen(word);

	if (strncmp(line, word, n) != 0 || (line[n] && line[n] != ' '))
		return NULL;
	return line + n + strspn(line + n, " ");
}

/* Expands a leading "~/" in the path, as a shell would. */
static void send_file(struct chat *c, const char *args)
{
	const char *original = skip_word(args, "--original"), *home = getenv("HOME");
	const char *path = original ? original : args;
	bool expand = home && strncmp(path, "~/", 2) == 0;
	struct job *job;
	char *full;

	if (!*path) {
		show_notice(c, "usage: /file [--original] PATH");
		return;
	}
	full = xasprintf("%s%s", expand ? home : "", path + expand);
	compose_draft(c->app, &c->composition, c->peer, "", 0);
	c->composition.draft.flags |= original ? QUIPU_SEND_ORIGINAL : 0;
	job = new_job(c, JOB_UPLOAD);
	if (quipu_send_files(c->app->q, c->peer, &c->composition.draft, (const char *[]){ full }, 1,
			     &job->sent, &job->op))
		on_job_done(&job->op);
	free(full);
}

/* Without a number, downloads the last file received in this chat. */
static void get_file(struct chat *c, const char *number)
{
	struct messages it = { .query = { .conversation = c->peer,
					  .flags = QUIPU_QUERY_ATTACHMENTS |
						   QUIPU_QUERY_INCOMING } };
	const struct quipu_message *m = *number ? NULL : messages_next(c->app, &it);
	uint64_t id = m && m->n_attachments ? m->attachments[m->n_attachments - 1].id : 0;
	struct job *job;

	messages_end(&it);
	if (!id && cli_parse_number(number, 1, UINT64_MAX, &id, NULL)) {
		show_notice(c, "no such attachment");
		return;
	}
	job = new_job(c, JOB_DOWNLOAD);
	if (quipu_download(c->app->q, id, ".", &job->path, &job->op))
		on_job_done(&job->op);
}

static void set_blocked(struct chat *c, bool blocked)
{
	struct job *job = new_job(c, blocked ? JOB_BLOCK : JOB_UNBLOCK);

	if (quipu_block(c->app->q, c->peer, blocked, &job->op))
		on_job_done(&job->op);
}

static void accept_request(struct chat *c, const char *name)
{
	if (!contacts_set_name(c->app, c->peer, name))
		set_blocked(c, false);
}

static bool is_staging(const struct chat *c)
{
	for (size_t i = 0; i < JOBS_MAX; i++)
		if (c->jobs[i].kind == JOB_UPLOAD && !c->jobs[i].staged)
			return true;
	return false;
}

static void cancel_last_message(struct chat *c)
{
	struct messages it = { .query.conversation = c->peer };
	const struct quipu_message *m = outbox_next_waiting(c->app, &it);
	struct quipu_error e;

	if (is_staging(c))
		show_notice(c, "Nothing was cancelled: a file is still being encrypted; try again");
	else if (!m)
		show_notice(c, "No message is waiting");
	else if (it.upload ? quipu_cancel_upload(c->app->q, it.upload, &e) :
			     quipu_cancel_message(c->app->q, m->id, &e))
		app_report(c->app, &e);
	else if (it.upload)
		show_notice(c, "Upload cancelled");
	messages_end(&it);
}

static void vote(struct chat *c, const char *numbers)
{
	struct messages it = { .query.conversation = c->peer };
	const struct quipu_message *m;
	struct quipu_sent sent;
	struct quipu_error e;
	uint32_t choices = 0;

	while ((m = messages_next(c->app, &it)) && !is_unrejected_poll(m))
		;
	if (!poll_add_choices(&choices, numbers))
		show_notice(c, "Nothing was sent: /vote takes the numbers of options");
	else if (!m)
		show_notice(c, "This chat has no poll");
	else if (quipu_vote(c->app->q, m->id, choices, &sent, &e))
		app_report(c->app, &e);
	messages_end(&it);
}

static void show_help(struct chat *c, bool requested)
{
	if (!requested)
		show_notice(c, "Unknown command; nothing was sent");
	show_notice(c, "Commands: /file [--original] PATH sends a file, /get [NUMBER] "
		       "downloads one, /cancel withdraws the last message that is still waiting, "
		       "/vote [NUMBER...] votes on the last poll, "
		       "/accept [NAME] accepts a message request, /block and "
		       "/unblock apply to this contact, /status shows the connection state, "
		       "/quit exits. Type // to start a message with a slash");
}

static void run_slash_command(struct chat *c, const char *line)
{
	const char *args;

	if (strcmp(line, "/quit") == 0 || strcmp(line, "/q") == 0)
		c->quit = true;
	else if (strcmp(line, "/status") == 0)
		show_notice(c, quipu_state_name(quipu_state(c->app->q, NULL)));
	else if (strcmp(line, "/cancel") == 0)
		cancel_last_message(c);
	else if ((args = skip_word(line, "/file")))
		send_file(c, args);
	else if ((args = skip_word(line, "/get")))
		get_file(c, args);
	else if ((args = skip_word(line, "/vote")))
		vote(c, args);
	else if ((args = skip_word(line, "/accept")))
		accept_request(c, args);
	else if (strcmp(line, "/block") == 0 || strcmp(line, "/unblock") == 0)
		set_blocked(c, line[1] == 'b');
	else
		show_help(c, strcmp(line, "/help") == 0);
}

/* ---- Input ------------------------------------------------------------------------------- */

static void handle_line(struct chat *c, const struct input_item *line)
{
	bool slash = line->text[0] == '/';
	struct quipu_sent sent;
	struct quipu_error e;

	c->typed_id = 0;
	if (slash && line->text[1] != '/') {
		run_slash_command(c, line->text);
		return;
	}
	if (!line->size)
		return;
	compose_draft(c->app, &c->composition, c->peer, line->text + slash, line->size - slash);
	if (compose_check_input(line, &e) ||
	    quipu_send(c->app->q, c->peer, &c->composition.draft, &sent, &e)) {
		app_report(c->app, &e);
		c->failed = true;
		return;
	}
	map_put(&c->pending, sent.id, c);
	/* A typed line that has wrapped stays, because erasing would remove only its last row. */
	if (c->prompt.open && display_width(line->text, line->size) < prompt_columns())
		c->typed_id = sent.id;
	uv_timer_start(&c->slow_timer, on_slow_send, SLOW_SEND_MS, 0);
}

static void handle_key(struct chat *c, uint8_t key)
{
	struct buf *line = &c->prompt.line;
	enum prompt_result result = prompt_feed(&c->prompt, key);

	c->ended = result == PROMPT_END;
	if (result != PROMPT_LINE)
		return;
	handle_line(c, &(struct input_item){ .text = (char *)line->data, .size = line->len });
	buf_clear(line);
}

static void handle_input(struct chat *c)
{
	enum input_unit unit = c->prompt.open ? INPUT_BYTE : INPUT_LINE;
	struct input_item item;
	bool edited = false;

	while (!c->quit && !c->ended && c->n_jobs < JOBS_MAX && c->pending.len < PENDING_MAX &&
	       input_next(c->app, unit, &item)) {
		size_t before = c->prompt.line.len;

		if (c->prompt.open)
			handle_key(c, (uint8_t)item.text[0]);
		else
			handle_line(c, &item);
		/* A focus report is not typing. */
		edited |= c->prompt.open && (c->prompt.line.len != before || !c->prompt.shown);
	}
	c->ended |= input_ended();
	if (!edited)
		return;
	prompt_show(&c->prompt);
	if (c->prompt.line.len && c->prompt.line.data[0] != '/' && !c->app->opt.no_receipts &&
	    !quipu_is_group(c->peer))
		quipu_typing(c->app->q, c->peer);
}

/* ---- Main loop --------------------------------------------------------------------------- */

/* Returns the number of messages that include all unread ones. Others can lie between those. */
static uint64_t backlog_length(struct app *a, struct quipu_query query, uint64_t first_unread)
{
	struct messages it = { .query = query };
	const struct quipu_message *m = NULL;
	uint64_t n = 1;

	while (first_unread && (m = messages_next(a, &it)) && m->id != first_unread)
		n++;
	n = m ? max_u64(n, BACKLOG) : BACKLOG;
	messages_end(&it);
	return n;
}

static int show_backlog(struct chat *c)
{
	const struct quipu_query query = { .conversation = c->peer, .flags = QUIPU_QUERY_GAPS };
	struct app *a = c->app;
	struct quipu_conversation *state;
	struct quipu_error e;
	int rv;

	if (quipu_get_conversation(a->q, c->peer, &state, &e))
		return app_report(a, &e);
	if (state->timer_s)
		show_notice(c, duration_describe_timer(state->timer_s));
	rv = messages_print(a, query,
			    a->opt.count ? a->opt.count :
					   backlog_length(a, query, state->first_unread),
			    &c->displayed);
	if (state->request)
		explain_request(c);
	quipu_free(state);
	if (!a->opt.json && !a->opt.quiet && isatty(STDOUT_FILENO))
		printf("[%s, chatting with %s. Press Enter to send, /help for commands, /quit to "
		       "exit]\n",
		       view_safe(quipu_account(a->q)->name), view_name(a, c->peer));
	fflush(stdout);
	return rv;
}

static void mark_displayed_as_read(struct chat *c)
{
	struct quipu_error e;

	if (!c->displayed.len || c->prompt.unfocused || ferror(stdout))
		return;
	if (quipu_mark_read(c->app->q, c->peer, (const void *)c->displayed.data,
			    c->displayed.len / sizeof(uint64_t), !c->app->opt.no_receipts, &e))
		app_report(c->app, &e);
	buf_release(&c->displayed);
}

static void on_suspend(struct app *a, bool suspended)
{
	prompt_report_focus(&((struct chat *)a->arg)->prompt, !suspended);
}

static void run_chat(struct chat *c)
{
	struct app *a = c->app;

	if (!a->opt.json && isatty(STDIN_FILENO) && view_is_terminal())
		prompt_open(&c->prompt);
	app_connect(a);
	if (!quipu_is_group(c->peer))
		quipu_watch_presence(a->q, &c->peer, 1);
	quipu_set_foreground(a->q, c->prompt.open && !a->opt.no_receipts);
	while (!a->status) {
		show_receipt(c);
		handle_input(c);
		mark_displayed_as_read(c);
		if (c->quit || (c->ended && !c->pending.len && !c->n_jobs))
			break;
		app_step(a);
	}
	prompt_close(&c->prompt);
}

int cmd_chat(struct app *a, char **argv)
{
	static struct chat c; /* static because closing the timers completes in app_exit() */
	int rv;

	c = (struct chat){ .app = a };
	a->send_receipts = !a->opt.no_receipts;
	rv = app_open_chat(a, argv[0], &c.peer);
	if (!rv)
		rv = show_backlog(&c);
	if (rv)
		return rv;
	map_init(&c.pending);
	uv_timer_init(&a->loop, &c.typing_timer);
	uv_timer_init(&a->loop, &c.slow_timer);
	c.typing_timer.data = c.slow_timer.data = a->arg = &c;
	a->on_event = on_event;
	a->on_notice = on_notice;
	a->on_progress = on_progress;
	a->on_suspend = on_suspend;
	run_chat(&c);
	for (size_t i = 0; i < JOBS_MAX; i++)
		if (c.jobs[i].kind != JOB_FREE)
			quipu_cancel(a->q, &c.jobs[i].op);
	/* Send the receipts and the read position. /quit does not wait for a slow server. */
	if (!a->status && !c.n_jobs && (!c.quit || quipu_state(a->q, NULL) == QUIPU_STATE_ONLINE))
		app_try_sync(a);
	app_report_pending(a, c.peer, c.pending.len);
	uv_close((uv_handle_t *)&c.typing_timer, NULL);
	uv_close((uv_handle_t *)&c.slow_timer, NULL);
	map_release(&c.pending);
	buf_release(&c.displayed);
	buf_release(&c.composition.text);
	rv = a->interrupted ? APP_OK : a->status;
	return rv ? rv : c.failed && !c.quit ? APP_FAILED : APP_OK;
}
