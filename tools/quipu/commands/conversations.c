/* `quipu chats`, and the commands that change the state of a chat: `read`, `unread`, `mute`, `pin`,
 * `archive`, `label` and `timer`. A change takes effect on this device even while it is offline. */
#include "base/clock.h"
#include "tools/lib/duration.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <string.h>

/* ---- Display ----------------------------------------------------------------------------- */

static void put_item(struct buf *b, const char *text, const char *value)
{
	buf_printf(b, "%s%s%s", b->len ? ", " : "", text, value);
}

/* Fills the empty `b` with a text such as "pinned, muted #work", and returns it. */
static const char *describe_state(struct buf *b, const struct quipu_conversation *c)
{
	if (c->n_join_requests)
		put_item(b, "has requests to join", "");
	if (c->marked_unread)
		put_item(b, "marked as unread", "");
	if (c->pinned)
		put_item(b, "pinned", "");
	if (c->archived)
		put_item(b, "archived", "");
	if (c->muted_until_ms == QUIPU_FOREVER)
		put_item(b, "muted", "");
	else if (c->muted_until_ms)
		put_item(b, "muted until ", view_time(c->muted_until_ms));
	if (c->timer_s)
		put_item(b, "messages disappear after ", duration_format(c->timer_s));
	for (size_t i = 0; i < c->n_labels; i++)
		buf_printf(b, "%s#%s", b->len ? " " : "", view_safe(c->labels[i]));
	return b->len ? (const char *)b->data : "";
}

static void add_chat_row(struct app *a, struct table *t, const struct quipu_conversation *c)
{
	struct buf excerpt = BUF_INIT, buffer = BUF_INIT;
	const char *state = describe_state(&buffer, c), *preview = "";

	/* Text that the user has not agreed to receive is not previewed. */
	if (c->blocked) {
		preview = "[blocked]";
	} else if (c->lapsed) {
		preview = "[closed invitation]";
	} else if (c->request || c->invitation) {
		preview = c->request ? "[message request]" : "[invitation]";
	} else if (c->reaction) {
		buf_printf(&excerpt, "%s reacted with ", view_name(a, c->reaction->author));
		preview = view_escape(&excerpt, c->reaction->text, c->reaction->text_size, false);
	} else if (c->last) {
		if (c->last->delivery != QUIPU_DELIVERY_INCOMING && !c->last->change)
			buf_puts(&excerpt, "me: ");
		preview = view_excerpt(a, &excerpt, c->last);
	}
	table_cell(t, "%s", view_name(a, c->id));
	table_cell(t, "%" PRIu64 "%s", c->n_unread, c->mentioned ? " @" : "");
	table_cell(t, "%" PRIu64, c->n_pending);
	table_cell(t, "%s", c->last ? view_time(c->last->time_ms) : "-");
	table_cell(t, "%s%s%s%s", preview, *state ? "  (" : "", state, *state ? ")" : "");
	buf_release(&excerpt);
	buf_release(&buffer);
}

static void print_chats(struct app *a, const struct quipu_conversations *list)
{
	size_t hidden = 0, requests = 0, invitations = 0;
	struct table t;

	table_init(&t, "chat unread pending when last");
	for (const struct quipu_conversation *c = list->items; c < list->items + list->n; c++) {
		if (c->archived && !a->opt.all)
			hidden++;
		else if (a->opt.json)
			view_print_event("conversation", view_parse(quipu_conversation_json(c)));
		else if (!c->hidden || a->opt.all)
			add_chat_row(a, &t, c);
		requests += c->request && !c->blocked && !c->hidden;
		invitations += c->invitation;
	}
	if (a->opt.json) {
		table_drop(&t);
		return;
	}
	table_print(&t, stdout);
	if (hidden && !a->opt.quiet)
		printf("%zu archived; show them with `quipu chats --all`\n", hidden);
	fflush(stdout);
	if (requests)
		app_notice(a, "you have message requests; read one with `quipu history ACCOUNT`, "
			      "then run `quipu accept ACCOUNT` or `quipu block ACCOUNT`");
	if (invitations)
		app_notice(a, "you have group invitations; run `quipu group accept GROUP` or "
			      "`quipu group decline GROUP`");
}

int cmd_chats(struct app *a, char **argv)
{
	struct quipu_conversations *list;
	struct quipu_op op = app_op(a);
	struct quipu_error e;
	int rv = app_open(a);

	(void)argv;
	if (!rv && a->opt.sync)
		rv = app_sync(a);
	if (!rv && a->opt.sync) {
		quipu_refresh_contacts(a->q, &op);
		rv = app_wait(a, &op);
	}
	if (rv)
		return rv;
	app_disconnect(a);
	if (quipu_get_conversations(a->q, &list, &e))
		return app_report(a, &e);
	print_chats(a, list);
	quipu_free(list);
	return APP_OK;
}

/* Prints the state of a chat, or in its place `confirmation` unless that is NULL. */
static int show_state(struct app *a, uint64_t id, const char *confirmation)
{
	struct quipu_conversation *c;
	struct buf b = BUF_INIT;
	struct quipu_error e;
	const char *text;

	if (quipu_get_conversation(a->q, id, &c, &e))
		return app_report(a, &e);
	text = confirmation ? confirmation : describe_state(&b, c);
	if (a->opt.json)
		view_print_event("conversation", view_parse(quipu_conversation_json(c)));
	else if (!a->opt.quiet)
		printf("%s: %s\n", view_name(a, c->id),
		       *text ? text : "not pinned, muted, archived or labeled");
	fflush(stdout);
	buf_release(&b);
	quipu_free(c);
	return APP_OK;
}

int conversation_show_timer(struct app *a, uint64_t conversation)
{
	struct quipu_conversation *c;
	struct quipu_error e;

	if (quipu_get_conversation(a->q, conversation, &c, &e))
		return app_report(a, &e);
	if (a->opt.json)
		view_print_event("conversation", view_parse(quipu_conversation_json(c)));
	else if (!a->opt.quiet)
		printf("%s: %s\n", view_name(a, c->id), duration_describe_timer(c->timer_s));
	quipu_free(c);
	return APP_OK;
}

/* ---- Changes ----------------------------------------------------------------------------- */

/* Shows the result of a change, and sends the change to the account's other devices. */
static int share_change(struct app *a, uint64_t id, const char *confirmation)
{
	int rv = show_state(a, id, confirmation);

	return rv ? rv : app_try_sync(a);
}

int cmd_read(struct app *a, char **argv)
{
	struct quipu_error e;
	uint64_t id;
	int rv = app_open_chat(a, argv[0], &id);

	if (rv)
		return rv;
	if (quipu_mark_read(a->q, id, NULL, 0, false, &e))
		return app_report(a, &e);
	return share_change(a, id, "marked as read");
}

int cmd_unread(struct app *a, char **argv)
{
	struct quipu_error e;
	uint64_t id;
	int rv = app_open_chat(a, argv[0], &id);

	if (rv)
		return rv;
	return quipu_set_unread(a->q, id, true, &e) ? app_report(a, &e) : share_change(a, id, NULL);
}

int cmd_chats_delete(struct app *a, char **argv)
{
	struct quipu_error e;
	uint64_t id;
	int rv = app_open_chat(a, argv[0], &id);

	if (rv)
		return rv;
	return quipu_delete_conversation(a->q, id, &e) ? app_report(a, &e) :
							 share_change(a, id, "deleted");
}

int cmd_mute(struct app *a, char **argv)
{
	uint64_t id, until_ms = QUIPU_FOREVER;
	struct quipu_error e;
	uint32_t seconds = 0;
	int rv = argv[1] ? duration_parse_argument(argv[1], &seconds) : APP_OK;

	if (!rv)
		rv = app_open_chat(a, argv[0], &id);
	if (rv)
		return rv;
	if (argv[1])
		until_ms = seconds ? clock_wall_ms(&clock_real) + seconds * 1000ull : 0;
	return quipu_set_muted(a->q, id, until_ms, &e) ? app_report(a, &e) :
							 share_change(a, id, NULL);
}

static int check_off(const char *word)
{
	if (word && strcmp(word, "off") != 0)
		return cli_usage_error("unexpected argument \"%s\": expected off or nothing", word);
	return APP_OK;
}

static int set_flag(struct app *a, char **argv,
		    int (*set)(struct quipu *q, uint64_t id, bool on, struct quipu_error *error))
{
	struct quipu_error e;
	uint64_t id;
	int rv = check_off(argv[1]);

	if (!rv)
		rv = app_open_chat(a, argv[0], &id);
	if (rv)
		return rv;
	return set(a->q, id, !argv[1], &e) ? app_report(a, &e) : share_change(a, id, NULL);
}

int cmd_pin(struct app *a, char **argv)
{
	return set_flag(a, argv, quipu_set_pinned);
}

int cmd_archive(struct app *a, char **argv)
{
	return set_flag(a, argv, quipu_set_archived);
}

int cmd_label(struct app *a, char **argv)
{
	const char *label = argv[1];
	struct quipu_error e;
	uint64_t id;
	int rv = label ? check_off(argv[2]) : APP_OK;

	if (!rv && label && (!*label || strlen(label) > QUIPU_LABEL_MAX))
		rv = cli_usage_error("a label must be 1 to %d bytes long", QUIPU_LABEL_MAX);
	if (!rv)
		rv = app_open_chat(a, argv[0], &id);
	if (rv)
		return rv;
	if (!label)
		return show_state(a, id, NULL);
	if (quipu_set_label(a->q, id, label, !argv[2], &e))
		return app_report(a, &e);
	return share_change(a, id, NULL);
}

static void on_timer_event(struct app *a, const struct quipu_event *ev)
{
	const struct quipu_sent *sent = a->arg;
	const struct quipu_message *m = ev->message;

	if (ev->type == QUIPU_EVENT_SETTLED && m->id == sent->id &&
	    m->delivery == QUIPU_DELIVERY_REJECTED)
		a->status = app_fail(a, m->problem, "cannot set the timer: %s",
				     app_explain(a, m->conversation, m->problem));
}

static int set_timer(struct app *a, uint64_t id, uint32_t seconds)
{
	struct quipu_op op = app_op(a);
	struct quipu_sent sent;
	struct quipu_error e;
	int rv;

	if (quipu_is_group(id)) {
		quipu_group_set_timer(a->q, id, seconds, &op);
		return app_wait(a, &op);
	}
	if (quipu_set_timer(a->q, id, seconds, &sent, &e))
		return app_report(a, &e);
	a->arg = &sent;
	a->on_event = on_timer_event;
	rv = app_try_sync(a);
	a->on_event = NULL;
	return rv ? rv : a->status;
}

int cmd_timer(struct app *a, char **argv)
{
	uint32_t seconds = 0;
	uint64_t id;
	int rv = argv[1] ? duration_parse_argument(argv[1], &seconds) : APP_OK;

	if (!rv)
		rv = app_open_chat(a, argv[0], &id);
	if (!rv && argv[1])
		rv = set_timer(a, id, seconds);
	return rv ? rv : conversation_show_timer(a, id);
}
