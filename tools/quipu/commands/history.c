/* `quipu chats` and `quipu history`. Both read the local store, and connect to the server only
 * with --sync or --remote. */
#include "base/alloc.h"
#include "base/proto/message_class.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/conversation_state.h"
#include "tools/quipu/commands/contacts.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- Loading the local history ----------------------------------------------------------- */

static void on_caught_up(struct app *a)
{
	if (client_outbox_len(a->client) == 0)
		app_stop(a, APP_OK);
}

static int sync_inbox(const struct options *o)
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

int history_open(struct app *a, const struct options *o, struct history *history)
{
	struct err e;
	int rv = o->sync ? sync_inbox(o) : APP_OK;

	if (rv == APP_OK)
		rv = app_load_profile(a, o);
	if (rv)
		return rv;
	history_init(history, a->vault);
	if (history_load(history, &a->profile, &e)) {
		history_release(history);
		app_release(a);
		return app_fail(o, "store", "%s", e.msg);
	}
	if (history->has_expired)
		app_purge_expired(a);
	history_sort(history, a->profile.account);
	return APP_OK;
}

/* ---- --remote: paging through the server's inbox, newest first --------------------------- */

#define REMOTE_COUNT 100 /* default for --count */
#define REMOTE_PAGE 200
#define REMOTE_MAX 100000

struct remote_fetch {
	struct history fetched;
	/* A ciphertext can be decrypted only once, so the plaintext comes from the local
	 * history. */
	struct history local;
	struct map by_n;       /* inbox number -> message in `local` */
	uint64_t peer;	       /* the conversation to show, or 0 for all */
	uint64_t limit, count; /* messages wanted, and fetched so far */
	bool all, requested;
};

/* Fills in the content of the server's encrypted records from the local history. */
static void fill_from_local(struct remote_fetch *r)
{
	size_t i;

	for (i = 0; i < r->local.n; i++)
		if (r->local.msg[i]->n)
			map_put(&r->by_n, r->local.msg[i]->n, r->local.msg[i]);
	for (i = 0; i < r->fetched.n; i++) {
		struct msg *m = r->fetched.msg[i];
		const struct msg *local = map_get(&r->by_n, m->n);

		if (!m->unreadable || !local || local->unreadable)
			continue;
		msg_copy_content(m, local);
	}
}

static void request_page(struct app *a, uint64_t before)
{
	struct err e;

	if (client_fetch(a->client, 0, before, REMOTE_PAGE, &e))
		app_stop(a, app_fail(a->opt, "fetch", "%s", e.msg));
}

static void on_page(struct app *a, struct remote_fetch *r, const struct client_event *ev)
{
	uint64_t lowest = UINT64_MAX;
	size_t i;

	if (ev->reason) {
		app_stop(a, app_fail(a->opt, ev->reason, "cannot fetch history from the server: %s",
				     ev->reason));
		return;
	}
	for (i = 0; i < ev->n_records; i++) {
		const struct client_record *rec = &ev->records[i];

		if (rec->n < lowest)
			lowest = rec->n;
		if ((r->peer && (rec->group ? rec->group : rec->from) != r->peer) ||
		    rec->flags & RECORD_CONTENT_GONE || (rec->cls != CLASS_MESSAGE && !r->all) ||
		    r->count == r->limit)
			continue;
		r->count++;
		history_add_record(&r->fetched, rec);
	}
	if (ev->complete || r->count == r->limit || lowest <= 1 || ev->n_records == 0)
		app_stop(a, APP_OK);
	else
		request_page(a, lowest);
}

static void on_remote_event(struct app *a, const struct client_event *ev)
{
	struct remote_fetch *r = a->arg;

	if (ev->type == CLIENT_EV_PAGE)
		on_page(a, r, ev);
	else if (ev->type == CLIENT_EV_RECORD)
		history_add_record(&r->local, ev->record);
	else if (ev->type == CLIENT_EV_STATE)
		r->requested = false; /* a disconnect loses the pending response */
}

static void on_remote_caught_up(struct app *a)
{
	struct remote_fetch *r = a->arg;

	if (r->requested)
		return;
	r->requested = true;
	history_release(&r->fetched);
	history_init(&r->fetched, NULL);
	r->count = 0;
	if (client_inbox_end(a->client))
		request_page(a, client_inbox_end(a->client) + 1);
	else
		app_stop(a, APP_OK);
}

static int show_remote_history(const struct options *o, const char *chat)
{
	struct remote_fetch r = { .limit = o->count ? o->count : REMOTE_COUNT, .all = o->all };
	struct app a;
	struct err e;
	size_t i;
	int rv;

	if (r.limit > REMOTE_MAX)
		r.limit = REMOTE_MAX;
	rv = app_open(&a, o, on_remote_event, &r);
	if (rv)
		return rv;
	history_init(&r.fetched, NULL);
	history_init(&r.local, a.vault);
	map_init(&r.by_n);
	a.caught_up = on_remote_caught_up;
	if (history_load(&r.local, &a.profile, &e))
		a.status = app_fail(o, "store", "%s", e.msg);
	else if (chat && profile_resolve_contact(&a.profile, chat, &r.peer, &e))
		a.status = app_fail(o, "not-found", "%s", e.msg);
	else
		app_run(&a);
	fill_from_local(&r);
	history_sort(&r.fetched, a.profile.account);
	for (i = 0; i < r.fetched.n && a.status == APP_OK; i++) {
		if (o->json)
			view_json(stdout, &a.profile, "message", r.fetched.msg[i]);
		else
			view_line(stdout, &a.profile, r.fetched.msg[i]);
	}
	map_release(&r.by_n);
	history_release(&r.local);
	history_release(&r.fetched);
	app_close(&a);
	return a.status;
}

/* ---- quipu chats ------------------------------------------------------------------------- */

struct chat_summary {
	struct conversation_state state;
	uint64_t peer, received, sent, waiting, unread;
	const struct msg *last;
	bool is_request, blocked;
};

static struct chat_summary *find_or_add_chat(struct chat_summary **chats, size_t *n,
					     const struct crdt *account_state, uint64_t peer)
{
	size_t i;

	for (i = 0; i < *n; i++)
		if ((*chats)[i].peer == peer)
			return &(*chats)[i];
	*chats = xrealloc(*chats, (*n + 1) * sizeof **chats);
	memset(&(*chats)[*n], 0, sizeof **chats);
	(*chats)[*n].peer = peer;
	conversation_state_get(&(*chats)[*n].state, account_state, peer);
	return &(*chats)[(*n)++];
}

/* Orders pinned conversations first, then by the time of the last message, newest first. */
static int compare_chats(const void *a, const void *b)
{
	const struct chat_summary *x = a, *y = b;
	uint64_t tx = x->last ? x->last->time_ms : 0, ty = y->last ? y->last->time_ms : 0;

	if (x->state.pinned != y->state.pinned)
		return x->state.pinned ? -1 : 1;
	return tx < ty ? 1 : tx > ty ? -1 : 0;
}

static json_t *chat_to_json(const struct app *a, const struct chat_summary *chat,
			    const struct crdt *account_state)
{
	json_t *o = json_pack("{s:s,s:o,s:s,s:I,s:I,s:I,s:I,s:I,s:b,s:b}", "event", "conversation",
			      "account", view_id(chat->peer), "name",
			      profile_display_name(&a->profile, chat->peer), "received",
			      (json_int_t)chat->received, "sent", (json_int_t)chat->sent, "waiting",
			      (json_int_t)chat->waiting, "unread", (json_int_t)chat->unread, "time",
			      (json_int_t)(chat->last ? chat->last->time_ms : 0), "request",
			      chat->is_request, "blocked", chat->blocked);

	conversation_state_to_json(o, &chat->state, account_state, chat->peer);
	return o;
}

static void add_chat_row(struct table *table, const struct app *a, const struct chat_summary *chat)
{
	struct buf text = BUF_INIT, state = BUF_INIT;
	char at[24] = "-";

	buf_puts(&text, "");
	if (chat->last) {
		view_time(at, chat->last->time_ms);
		view_excerpt(&text, chat->last);
	}
	/* Do not preview message requests or messages from blocked accounts. */
	if (chat->is_request || chat->blocked) {
		buf_clear(&text);
		buf_puts(&text, chat->blocked ? "[blocked]" : "[message request]");
		buf_u8(&text, 0);
	}
	conversation_state_format(&state, &chat->state);
	table_cell(table, "%s", profile_display_name(&a->profile, chat->peer));
	table_cell(table, "%" PRIu64, chat->unread);
	table_cell(table, "%" PRIu64, chat->waiting);
	table_cell(table, "%s", at);
	table_cell(table, "%s%s%s%s%s",
		   chat->last && chat->last->outgoing && !chat->blocked ? "me: " : "",
		   text.len ? (const char *)text.data : "", state.len ? "  (" : "",
		   (const char *)state.data, state.len ? ")" : "");
	buf_release(&text);
	buf_release(&state);
}

static void print_chats(const struct app *a, const struct chat_summary *chats, size_t n,
			const struct crdt *account_state)
{
	size_t i, hidden = 0, requests = 0;
	struct table table = { 0 };

	if (!a->opt->json)
		table_init(&table, "chat unread pending when last");
	for (i = 0; i < n; i++) {
		if (chats[i].state.archived && !a->opt->all)
			hidden++;
		else if (a->opt->json)
			view_print_json(stdout, chat_to_json(a, &chats[i], account_state));
		else
			add_chat_row(&table, a, &chats[i]);
		requests += chats[i].is_request && !chats[i].blocked;
	}
	if (a->opt->json)
		return;
	table_print(&table, stdout);
	if (hidden && !a->opt->quiet)
		printf("%zu archived; show them with `quipu chats --all`\n", hidden);
	if (requests && !a->opt->quiet)
		fputs("You have message requests. Read one with `quipu history ACCOUNT`, "
		      "then run `quipu accept ACCOUNT NAME` or `quipu block ACCOUNT`.\n",
		      stderr);
}

int cmd_chats(const struct options *o, int argc, char **argv)
{
	struct chat_summary *chats = NULL;
	struct history history;
	struct app a;
	size_t i, n = 0;
	const char *name;
	json_t *v;
	int rv;

	(void)argc;
	(void)argv;
	rv = history_open(&a, o, &history);
	if (rv)
		return rv;
	if (o->sync)
		rv = contacts_fetch_blocked(&a);
	for (i = 0; i < history.n; i++) {
		struct chat_summary *summary;

		if (history.msg[i]->cls != CLASS_MESSAGE)
			continue;
		summary = find_or_add_chat(&chats, &n, &history.account_state,
					   history.msg[i]->peer);
		summary->received += !history.msg[i]->outgoing;
		summary->sent += history.msg[i]->outgoing && history.msg[i]->state == MSG_ACKED;
		summary->waiting += history.msg[i]->state == MSG_PENDING;
		summary->unread += conversation_state_is_unread(&summary->state, &history,
								history.msg[i]);
		summary->last = history.msg[i];
		summary->is_request = view_is_request(&a.profile, history.msg[i]);
	}
	json_object_foreach(json_object_get(a.profile.json, "contacts"), name, v) {
		uint64_t id;

		if (account_parse(json_string_value(v), &id))
			find_or_add_chat(&chats, &n, &history.account_state, id);
	}
	for (i = 0; i < n; i++)
		chats[i].blocked = contacts_is_blocked(&a.profile, chats[i].peer);
	if (n)
		qsort(chats, n, sizeof *chats, compare_chats);
	print_chats(&a, chats, n, &history.account_state);
	for (i = 0; i < n; i++)
		buf_release(&chats[i].state.labels);
	free(chats);
	history_release(&history);
	app_release(&a);
	return rv;
}

/* ---- quipu history ----------------------------------------------------------------------- */

static bool is_shown(const struct options *o, uint64_t peer, const struct msg *m)
{
	return (peer == 0 || m->peer == peer) &&
	       (m->cls == CLASS_MESSAGE || m->is_group_change || o->all);
}

int cmd_history(const struct options *o, int argc, char **argv)
{
	uint64_t peer = 0, skip, shown = 0;
	struct history history;
	struct app a;
	struct err e;
	size_t i;
	int rv;

	if (o->remote)
		return show_remote_history(o, argc == 2 ? argv[1] : NULL);
	rv = history_open(&a, o, &history);
	if (rv)
		return rv;
	if (argc == 2 && profile_resolve_contact(&a.profile, argv[1], &peer, &e))
		rv = app_fail(o, "not-found", "%s", e.msg);
	/* With --count, skip all but the newest messages. */
	for (i = 0; i < history.n; i++)
		shown += is_shown(o, peer, history.msg[i]);
	skip = o->count && o->count < shown ? shown - o->count : 0;
	for (i = 0; i < history.n && rv == APP_OK; i++) {
		const struct msg *m = history.msg[i];

		if (!is_shown(o, peer, m) || (skip && skip--))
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
