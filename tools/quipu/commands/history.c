/* list and history: from the device's file, without a connection unless --sync. */
#include "base/alloc.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/conversation_state.h"
#include "tools/quipu/commands/contacts.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- --sync: first receive what there is ---------------------------------- */

static void on_caught_up(struct app *a)
{
	if (client_outbox_len(a->client) == 0)
		app_leave(a, APP_OK);
}

static int sync_first(const struct options *o)
{
	struct app a;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	a.caught_up = on_caught_up;
	app_run(&a);
	app_close(&a);
	return a.status;
}

int book_open(struct app *a, const struct options *o, struct book *b)
{
	struct err e;
	int rv = o->sync ? sync_first(o) : APP_OK;

	if (rv == APP_OK)
		rv = app_profile(a, o);
	if (rv)
		return rv;
	book_init(b, a->vault);
	if (book_load(b, &a->profile, &e)) {
		book_release(b);
		app_release(a);
		return app_fail(o, "store", "%s", e.msg);
	}
	if (b->over)
		app_forget(a);
	book_sort(b, a->profile.account);
	return APP_OK;
}

/* ---- --remote: pages of the inbox, newest first --------------------------- */

#define REMOTE_COUNT 100 /* without --count */
#define REMOTE_PAGE 200
#define REMOTE_MAX 100000

struct remote {
	struct book book;
	/* What was encrypted can be read once, and was: its text is here. */
	struct book local;
	struct map by_n;
	uint64_t peer, want, have;
	bool all, asked;
};

/* The server's records, with the texts that we have. */
static void fill_in(struct remote *r)
{
	size_t i;

	for (i = 0; i < r->local.n; i++)
		if (r->local.msg[i]->n)
			map_put(&r->by_n, r->local.msg[i]->n, r->local.msg[i]);
	for (i = 0; i < r->book.n; i++) {
		struct msg *m = r->book.msg[i];
		const struct msg *known = map_get(&r->by_n, m->n);

		if (!m->unreadable || !known || known->unreadable)
			continue;
		msg_say(m, known);
	}
}

static void ask_page(struct app *a, uint64_t before)
{
	struct err e;

	if (client_fetch(a->client, 0, before, REMOTE_PAGE, &e))
		app_leave(a, app_fail(a->opt, "fetch", "%s", e.msg));
}

static void on_page(struct app *a, struct remote *r, const struct client_event *ev)
{
	uint64_t lowest = UINT64_MAX;
	size_t i;

	if (ev->reason) {
		app_leave(a, app_fail(a->opt, ev->reason, "the server says: %s", ev->reason));
		return;
	}
	for (i = 0; i < ev->n_records; i++) {
		const struct client_record *rec = &ev->records[i];

		if (rec->n < lowest)
			lowest = rec->n;
		if ((r->peer && (rec->group ? rec->group : rec->from) != r->peer) ||
		    rec->flags & 16u || (rec->cls != CLASS_MESSAGE && !r->all) ||
		    r->have == r->want)
			continue;
		r->have++;
		book_add_record(&r->book, rec);
	}
	if (ev->complete || r->have == r->want || lowest <= 1 || ev->n_records == 0)
		app_leave(a, APP_OK);
	else
		ask_page(a, lowest);
}

static void on_remote(struct app *a, const struct client_event *ev)
{
	struct remote *r = a->arg;

	if (ev->type == CLIENT_EV_PAGE)
		on_page(a, r, ev);
	else if (ev->type == CLIENT_EV_RECORD)
		book_add_record(&r->local, ev->record);
	else if (ev->type == CLIENT_EV_STATE)
		r->asked = false; /* a connection that is lost takes the answer along */
}

static void on_all_here(struct app *a)
{
	struct remote *r = a->arg;

	if (r->asked)
		return;
	r->asked = true;
	book_release(&r->book);
	book_init(&r->book, NULL);
	r->have = 0;
	if (client_inbox_end(a->client))
		ask_page(a, client_inbox_end(a->client) + 1);
	else
		app_leave(a, APP_OK);
}

static int remote_history(const struct options *o, const char *who)
{
	struct remote r = { .want = o->count ? o->count : REMOTE_COUNT, .all = o->all };
	struct app a;
	struct err e;
	size_t i;
	int rv;

	if (r.want > REMOTE_MAX)
		r.want = REMOTE_MAX;
	rv = app_open(&a, o, on_remote, &r);
	if (rv)
		return rv;
	book_init(&r.book, NULL);
	book_init(&r.local, a.vault);
	map_init(&r.by_n);
	a.caught_up = on_all_here;
	if (book_load(&r.local, &a.profile, &e))
		a.status = app_fail(o, "store", "%s", e.msg);
	else if (who && profile_contact(&a.profile, who, &r.peer, &e))
		a.status = app_fail(o, "not-found", "%s", e.msg);
	else
		app_run(&a);
	fill_in(&r);
	book_sort(&r.book, a.profile.account);
	for (i = 0; i < r.book.n && a.status == APP_OK; i++) {
		if (o->json)
			view_json(stdout, &a.profile, "message", r.book.msg[i]);
		else
			view_line(stdout, &a.profile, r.book.msg[i]);
	}
	map_release(&r.by_n);
	book_release(&r.local);
	book_release(&r.book);
	app_close(&a);
	return a.status;
}

/* ---- list ----------------------------------------------------------------- */

struct talk {
	struct marks marks;
	uint64_t peer, received, sent, waiting, unread;
	const struct msg *last;
	bool asks, blocked;
};

static struct talk *talk_of(struct talk **t, size_t *n, const struct crdt *shared, uint64_t peer)
{
	size_t i;

	for (i = 0; i < *n; i++)
		if ((*t)[i].peer == peer)
			return &(*t)[i];
	*t = xrealloc(*t, (*n + 1) * sizeof **t);
	memset(&(*t)[*n], 0, sizeof **t);
	(*t)[*n].peer = peer;
	marks_of(&(*t)[*n].marks, shared, peer);
	return &(*t)[(*n)++];
}

/* Below the pinned ones. */
static int latest_first(const void *a, const void *b)
{
	const struct talk *x = a, *y = b;
	uint64_t tx = x->last ? x->last->time_ms : 0, ty = y->last ? y->last->time_ms : 0;

	if (x->marks.pinned != y->marks.pinned)
		return x->marks.pinned ? -1 : 1;
	return tx < ty ? 1 : tx > ty ? -1 : 0;
}

static json_t *talk_json(const struct app *a, const struct talk *t, const struct crdt *shared)
{
	json_t *o = json_pack("{s:s,s:o,s:s,s:I,s:I,s:I,s:I,s:I,s:b,s:b}", "event", "conversation",
			      "account", view_id(t->peer), "name",
			      profile_who(&a->profile, t->peer), "received",
			      (json_int_t)t->received, "sent", (json_int_t)t->sent, "waiting",
			      (json_int_t)t->waiting, "unread", (json_int_t)t->unread, "time",
			      (json_int_t)(t->last ? t->last->time_ms : 0), "request", t->asks,
			      "blocked", t->blocked);

	marks_json(o, &t->marks, shared, t->peer);
	return o;
}

static void talk_row(struct table *table, const struct app *a, const struct talk *t)
{
	struct buf text = BUF_INIT, marks = BUF_INIT;
	char at[24] = "-";

	buf_puts(&text, "");
	if (t->last) {
		view_time(at, t->last->time_ms);
		view_excerpt(&text, t->last);
	}
	/* What a stranger says is not shown before somebody wants to see it. */
	if (t->asks || t->blocked) {
		buf_clear(&text);
		buf_puts(&text, t->blocked ? "[blocked]" : "[asks to write to you]");
		buf_u8(&text, 0);
	}
	marks_text(&marks, &t->marks);
	table_cell(table, "%s", profile_who(&a->profile, t->peer));
	table_cell(table, "%" PRIu64, t->unread);
	table_cell(table, "%" PRIu64, t->waiting);
	table_cell(table, "%s", at);
	table_cell(table, "%s%s%s%s%s", t->last && t->last->mine && !t->blocked ? "me: " : "",
		   text.len ? (const char *)text.data : "", marks.len ? "  (" : "",
		   (const char *)marks.data, marks.len ? ")" : "");
	buf_release(&text);
	buf_release(&marks);
}

static void print_talks(const struct app *a, const struct talk *t, size_t n,
			const struct crdt *shared)
{
	size_t i, hidden = 0, asked = 0;
	struct table table = { 0 };

	if (!a->opt->json)
		table_init(&table, "who unread waiting when last");
	for (i = 0; i < n; i++) {
		if (t[i].marks.archived && !a->opt->all)
			hidden++;
		else if (a->opt->json)
			view_print_json(stdout, talk_json(a, &t[i], shared));
		else
			talk_row(&table, a, &t[i]);
		asked += t[i].asks && !t[i].blocked;
	}
	if (a->opt->json)
		return;
	table_print(&table, stdout);
	if (hidden && !a->opt->quiet)
		printf("%zu archived: quipu --all chats\n", hidden);
	if (asked && !a->opt->quiet)
		fputs("a stranger asks: `quipu history WHO` shows it, `quipu accept WHO NAME` "
		      "lets him in, `quipu block WHO` keeps him out\n",
		      stderr);
}

int cmd_list(const struct options *o, int argc, char **argv)
{
	struct talk *t = NULL;
	struct book b;
	struct app a;
	size_t i, n = 0;
	const char *name;
	json_t *v;
	int rv;

	if (argc != 1)
		return app_usage("%s takes no \"%s\"", argv[0], argv[1]);
	rv = book_open(&a, o, &b);
	if (rv)
		return rv;
	if (o->sync)
		rv = people_learn(&a);
	for (i = 0; i < b.n; i++) {
		struct talk *k;

		if (b.msg[i]->cls != CLASS_MESSAGE)
			continue;
		k = talk_of(&t, &n, &b.shared, b.msg[i]->peer);
		k->received += !b.msg[i]->mine;
		k->sent += b.msg[i]->mine && b.msg[i]->state == MSG_ACKED;
		k->waiting += b.msg[i]->state == MSG_OPEN;
		k->unread += marks_unread(&k->marks, &b, b.msg[i]);
		k->last = b.msg[i];
		k->asks = view_asks(&a.profile, b.msg[i]);
	}
	json_object_foreach(json_object_get(a.profile.json, "contacts"), name, v) {
		uint64_t id;

		if (account_parse(json_string_value(v), &id))
			talk_of(&t, &n, &b.shared, id);
	}
	for (i = 0; i < n; i++)
		t[i].blocked = people_blocked(&a.profile, t[i].peer);
	if (n)
		qsort(t, n, sizeof *t, latest_first);
	print_talks(&a, t, n, &b.shared);
	for (i = 0; i < n; i++)
		buf_release(&t[i].marks.labels);
	free(t);
	book_release(&b);
	app_release(&a);
	return rv;
}

/* ---- history -------------------------------------------------------------- */

static bool is_shown(const struct options *o, uint64_t peer, const struct msg *m)
{
	return (peer == 0 || m->peer == peer) && (m->cls == CLASS_MESSAGE || m->news || o->all);
}

int cmd_history(const struct options *o, int argc, char **argv)
{
	uint64_t peer = 0, skip, shown = 0;
	struct book b;
	struct app a;
	struct err e;
	size_t i;
	int rv;

	if (argc > 2)
		return app_usage("history takes one WHO");
	if (o->remote)
		return remote_history(o, argc == 2 ? argv[1] : NULL);
	rv = book_open(&a, o, &b);
	if (rv)
		return rv;
	if (argc == 2 && profile_contact(&a.profile, argv[1], &peer, &e))
		rv = app_fail(o, "not-found", "%s", e.msg);
	/* Only the last ones, when a number is given. */
	for (i = 0; i < b.n; i++)
		shown += is_shown(o, peer, b.msg[i]);
	skip = o->count && o->count < shown ? shown - o->count : 0;
	for (i = 0; i < b.n && rv == APP_OK; i++) {
		const struct msg *m = b.msg[i];

		if (!is_shown(o, peer, m) || (skip && skip--))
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
