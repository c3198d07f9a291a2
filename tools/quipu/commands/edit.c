/* reply, edit, react and delete: what is said about an earlier message; and search.  Without
 * --message it is the newest one of that conversation: one's own to edit or to delete, the
 * other's to answer or to react to. */
#include "base/alloc.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct amending {
	struct app app;
	bool refused;
};

static void on_event(struct app *a, const struct client_event *ev)
{
	struct amending *s = a->arg;

	if (ev->type != CLIENT_EV_SETTLED)
		return;
	if (ev->settled->outcome == CLIENT_REFUSED) {
		s->refused = true;
		app_fail(a->opt, ev->settled->problem, "refused: %s",
			 app_problem(ev->settled->problem));
	}
	if (client_outbox_len(a->client) == 0)
		app_leave(a, s->refused ? APP_FAILED : APP_OK);
}

static const struct msg *chosen(const struct book *b, uint64_t peer, const char *mid, bool mine)
{
	size_t i;

	for (i = b->n; i--;) {
		const struct msg *m = b->msg[i];
		char hex[33];

		if (m->peer != peer || m->cls != CLASS_MESSAGE || m->deleted || m->plain ||
		    m->unreadable || m->state == MSG_REFUSED)
			continue;
		view_mid(hex, m->mid);
		if (mid ? strncmp(hex, mid, strlen(mid)) == 0 : m->mine == mine)
			return m;
	}
	return NULL;
}

static int say(struct amending *s, uint64_t peer, enum content_kind kind, const char *text)
{
	bool own = kind == CONTENT_EDIT || kind == CONTENT_DELETE;
	const struct options *o = s->app.opt;
	struct content *c = xcalloc(1, sizeof *c);
	const struct msg *m;
	struct book b;
	uint64_t seq;
	struct err e;
	int rv;

	book_init(&b, s->app.vault);
	rv = book_load(&b, &s->app.profile, &e);
	book_sort(&b, s->app.profile.account);
	m = chosen(&b, peer, o->message, own);
	if (rv) {
		rv = app_fail(o, "store", "%s", e.msg);
	} else if (!m || (own && !m->mine)) {
		rv = app_fail(o, "not-found", "there is no such message%s",
			      own ? " of your own" : "");
	} else {
		c->kind = kind;
		c->text = span_text(text);
		c->ref.sender = m->mine ? s->app.profile.account : m->from;
		memcpy(c->ref.mid, m->mid, sizeof c->ref.mid);
		if (crypt_send(s->app.crypt, peer, c, 0, &seq, &e))
			rv = app_fail(o, "send", "%s", e.msg);
	}
	book_release(&b);
	free(c);
	return rv;
}

static int amend(const struct options *o, const char *who, enum content_kind kind, const char *text)
{
	struct amending s = { .refused = false };
	uint64_t peer;
	struct err e;
	int rv = app_open(&s.app, o, on_event, &s);

	if (rv)
		return rv;
	if (profile_contact(&s.app.profile, who, &peer, &e))
		s.app.status = app_fail(o, "not-found", "%s", e.msg);
	else
		s.app.status = say(&s, peer, kind, text);
	if (s.app.status == APP_OK)
		app_run(&s.app);
	app_close(&s.app);
	return s.app.status;
}

static int with_text(const struct options *o, int argc, char **argv, enum content_kind kind)
{
	struct buf text = BUF_INIT;
	int i, rv;

	for (i = 2; i < argc; i++)
		buf_printf(&text, "%s%s", i > 2 ? " " : "", argv[i]);
	buf_u8(&text, 0);
	rv = amend(o, argv[1], kind, (const char *)text.data);
	buf_release(&text);
	return rv;
}

int cmd_reply(const struct options *o, int argc, char **argv)
{
	return argc < 3 ? app_usage("reply takes WHO and your answer") :
			  with_text(o, argc, argv, CONTENT_REPLY);
}

int cmd_edit(const struct options *o, int argc, char **argv)
{
	return argc < 3 ? app_usage("edit takes WHO and the new text") :
			  with_text(o, argc, argv, CONTENT_EDIT);
}

int cmd_react(const struct options *o, int argc, char **argv)
{
	return argc > 3 || argc < 2 ? app_usage("react takes WHO and one emoji; without it "
						"the reaction is taken back") :
				      with_text(o, argc, argv, CONTENT_REACTION);
}

int cmd_delete(const struct options *o, int argc, char **argv)
{
	return argc != 2 ? app_usage("delete takes WHO") : amend(o, argv[1], CONTENT_DELETE, "");
}

/* ASCII letters match in both cases, all else as it is. */
int cmd_search(const struct options *o, int argc, char **argv)
{
	struct book b;
	struct app a;
	struct err e;
	size_t i;
	int rv;

	if (argc != 2 || !*argv[1])
		return app_usage("search takes one text");
	rv = app_profile(&a, o);
	if (rv)
		return rv;
	book_init(&b, a.vault);
	if (book_load(&b, &a.profile, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	book_sort(&b, a.profile.account);
	for (i = 0; i < b.n && !rv; i++) {
		const struct msg *m = b.msg[i];

		if (m->cls != CLASS_MESSAGE || m->deleted ||
		    !strcasestr((const char *)m->body, argv[1]))
			continue;
		if (o->json)
			view_json(stdout, &a.profile, "message", m);
		else
			view_line(stdout, &a.profile, m);
	}
	book_release(&b);
	app_release(&a);
	return rv;
}
