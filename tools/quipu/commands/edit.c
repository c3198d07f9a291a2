/* `quipu reply`, `edit`, `react` and `delete`, which refer to an earlier message, and `quipu
 * search`.
 *
 * Without --message, edit and delete apply to the user's newest message in the conversation,
 * while reply and react apply to the newest incoming one. */
#include "base/alloc.h"
#include "base/proto/message_class.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct edit_command {
	struct app app;
	bool rejected;
};

static void on_event(struct app *a, const struct client_event *ev)
{
	struct edit_command *cmd = a->arg;

	if (ev->type != CLIENT_EV_SETTLED)
		return;
	if (ev->settled->outcome == CLIENT_REJECTED) {
		cmd->rejected = true;
		app_fail(a->opt, ev->settled->problem, "cannot send: %s",
			 app_explain_problem(ev->settled->problem));
	}
	if (client_outbox_len(a->client) == 0)
		app_stop(a, cmd->rejected ? APP_FAILED : APP_OK);
}

static const struct msg *find_target(const struct history *history, uint64_t peer, const char *mid,
				     bool outgoing)
{
	size_t i;

	for (i = history->n; i--;) {
		const struct msg *m = history->msg[i];
		char hex[33];

		if (m->peer != peer || m->cls != CLASS_MESSAGE || m->deleted || m->plain ||
		    m->unreadable || m->state == MSG_REJECTED)
			continue;
		view_mid(hex, m->mid);
		if (mid ? strncmp(hex, mid, strlen(mid)) == 0 : m->outgoing == outgoing)
			return m;
	}
	return NULL;
}

static int send_for_target(struct edit_command *cmd, uint64_t peer, enum content_kind kind,
			   const char *text)
{
	bool own = kind == CONTENT_EDIT || kind == CONTENT_DELETE;
	const struct options *o = cmd->app.opt;
	struct content *c = xcalloc(1, sizeof *c);
	const struct msg *m;
	struct history history;
	uint64_t seq;
	struct err e;
	int rv;

	history_init(&history, cmd->app.vault);
	rv = history_load(&history, &cmd->app.profile, &e);
	history_sort(&history, cmd->app.profile.account);
	m = find_target(&history, peer, o->message, own);
	if (rv) {
		rv = app_fail(o, "store", "%s", e.msg);
	} else if (!m || (own && !m->outgoing)) {
		rv = app_fail(o, "not-found", "no such message%s",
			      own ? " among those you sent" : "");
	} else {
		c->kind = kind;
		c->text = span_text(text);
		c->ref.sender = m->outgoing ? cmd->app.profile.account : m->from;
		memcpy(c->ref.mid, m->mid, sizeof c->ref.mid);
		if (messenger_send(cmd->app.messenger, peer, c, 0, &seq, &e))
			rv = app_fail(o, "send", "%s", e.msg);
	}
	history_release(&history);
	free(c);
	return rv;
}

static int run_command(const struct options *o, const char *chat, enum content_kind kind,
		       const char *text)
{
	struct edit_command cmd = { .rejected = false };
	uint64_t peer;
	struct err e;
	int rv = app_open(&cmd.app, o, on_event, &cmd);

	if (rv)
		return rv;
	if (profile_resolve_contact(&cmd.app.profile, chat, &peer, &e))
		cmd.app.status = app_fail(o, "not-found", "%s", e.msg);
	else
		cmd.app.status = send_for_target(&cmd, peer, kind, text);
	if (cmd.app.status == APP_OK)
		app_run(&cmd.app);
	app_close(&cmd.app);
	return cmd.app.status;
}

static int run_with_text(const struct options *o, int argc, char **argv, enum content_kind kind)
{
	struct buf text = BUF_INIT;
	int i, rv;

	for (i = 2; i < argc; i++)
		buf_printf(&text, "%s%s", i > 2 ? " " : "", argv[i]);
	buf_u8(&text, 0);
	rv = run_command(o, argv[1], kind, (const char *)text.data);
	buf_release(&text);
	return rv;
}

int cmd_reply(const struct options *o, int argc, char **argv)
{
	return run_with_text(o, argc, argv, CONTENT_REPLY);
}

int cmd_edit(const struct options *o, int argc, char **argv)
{
	return run_with_text(o, argc, argv, CONTENT_EDIT);
}

int cmd_react(const struct options *o, int argc, char **argv)
{
	return run_with_text(o, argc, argv, CONTENT_REACTION);
}

int cmd_delete(const struct options *o, int argc, char **argv)
{
	(void)argc;
	return run_command(o, argv[1], CONTENT_DELETE, "");
}

/* Searches the local history. Matching is case-insensitive for ASCII letters only. */
int cmd_search(const struct options *o, int argc, char **argv)
{
	struct history history;
	struct app a;
	struct err e;
	size_t i;
	int rv;

	(void)argc;
	if (!*argv[1])
		return cli_usage_error("the search text is empty");
	rv = app_load_profile(&a, o);
	if (rv)
		return rv;
	history_init(&history, a.vault);
	if (history_load(&history, &a.profile, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	history_sort(&history, a.profile.account);
	for (i = 0; i < history.n && !rv; i++) {
		const struct msg *m = history.msg[i];

		if (m->cls != CLASS_MESSAGE || m->deleted ||
		    !strcasestr((const char *)m->body, argv[1]))
			continue;
		if (o->json)
			view_json(stdout, &a.profile, "message", m);
		else
			view_line(stdout, &a.profile, m);
	}
	history_release(&history);
	app_release(&a);
	return rv;
}
