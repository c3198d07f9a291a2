/* The commands that act on one message, such as `quipu reply`, `edit`, `delete` and `forward`. */
#include "base/codec/hex.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <stdlib.h>
#include <string.h>

static bool is_target(const struct quipu_message *m, const char *prefix)
{
	return m->composed && !m->deleted_by &&
	       (m->delivery != QUIPU_DELIVERY_REJECTED || !strcmp(m->problem, "outcome-unknown")) &&
	       messages_id_matches(m, prefix);
}

/* Opens the device and finds the message that --message selects, or else the newest one. The
 * search is limited by the query flags `always`, and without --message also by `by_default`.
 * `waiting_mid` receives the `mid` of a waiting message in hex. If it is NULL, a message that waits
 * for its upload is an error. */
static int open_target(struct app *a, const char *chat, unsigned always, unsigned by_default,
		       uint64_t *conversation, uint64_t *id, char *waiting_mid)
{
	struct messages it = { .query.flags = always | (a->opt.message ? 0 : by_default) };
	const struct quipu_message *m;
	int rv;

	*conversation = *id = 0;
	if (a->opt.message && !*a->opt.message)
		return cli_usage_error("the value of --message is empty");
	rv = app_open_chat(a, chat, conversation);
	if (rv)
		return rv;
	it.query.conversation = *conversation;
	while ((m = messages_next_with_uploads(a, &it)) && !is_target(m, a->opt.message))
		;
	*id = m ? m->id : 0;
	if (m && waiting_mid && m->delivery == QUIPU_DELIVERY_PENDING)
		hex_encode(waiting_mid, m->mid, sizeof m->mid);
	rv = messages_end(&it);
	if (rv || *id || (it.upload && waiting_mid))
		return rv;
	if (it.upload)
		return app_fail(
			a, "uploading",
			"the message is waiting for its upload; run `quipu flush` first, or "
			"`quipu cancel`");
	if (it.query.flags & QUIPU_QUERY_OUTGOING)
		return app_fail(a, "not-found", "no such message among those you sent");
	return app_fail(a, "not-found",
			"no such message on this device; `quipu history --sync` fetches new ones");
}

struct awaited {
	uint64_t id;
	bool settled, upload_failed;
};

static void on_event(struct app *a, const struct quipu_event *ev)
{
	struct awaited *awaited = a->arg;

	awaited->upload_failed |= ev->type == QUIPU_EVENT_WARNING && ev->id == awaited->id;
	if (ev->type != QUIPU_EVENT_SETTLED || ev->message->id != awaited->id)
		return;
	awaited->settled = true;
	if (ev->message->delivery == QUIPU_DELIVERY_REJECTED)
		a->status =
			app_fail(a, ev->message->problem, "cannot send: %s",
				 app_explain(a, ev->message->conversation, ev->message->problem));
}

int await_outcome(struct app *a, uint64_t conversation, uint64_t id, bool with_files)
{
	struct awaited awaited = { .id = id, .settled = !id };
	int rv;

	a->arg = &awaited;
	a->on_event = on_event;
	app_connect(a);
	app_explain_wait(a, conversation);
	while (!awaited.settled && !app_step(a))
		;
	app_report_pending(a, conversation, !awaited.settled);
	if (a->status)
		rv = a->status;
	else if (with_files && quipu_state(a->q, NULL) != QUIPU_STATE_STANDBY)
		rv = app_try_sync(a); /* this also sends the group's keys */
	else
		rv = app_flush_group_keys(a, conversation);
	a->on_event = NULL;
	a->arg = NULL;
	return !rv && with_files && awaited.upload_failed ? APP_FAILED : rv;
}

static int send_text(struct app *a, char **argv, bool is_edit)
{
	struct composition c = { 0 };
	uint64_t conversation, target;
	struct quipu_sent sent;
	struct quipu_error e;
	char *text;
	int rv = open_target(a, argv[0], is_edit ? QUIPU_QUERY_OUTGOING : 0,
			     is_edit ? 0 : QUIPU_QUERY_INCOMING, &conversation, &target, NULL);

	if (rv)
		return rv;
	text = compose_join(argv + 1);
	compose_draft(a, &c, conversation, text, strlen(text));
	c.draft.reply_to = is_edit ? 0 : target;
	rv = is_edit ? quipu_edit(a->q, target, &c.draft, &sent, &e) :
		       quipu_send(a->q, conversation, &c.draft, &sent, &e);
	buf_release(&c.text);
	free(text);
	return rv ? app_report(a, &e) : await_outcome(a, conversation, sent.id, false);
}

int cmd_reply(struct app *a, char **argv)
{
	return send_text(a, argv, false);
}

int cmd_edit(struct app *a, char **argv)
{
	return send_text(a, argv, true);
}

int cmd_react(struct app *a, char **argv)
{
	uint64_t conversation, target;
	struct quipu_sent sent;
	struct quipu_error e;
	int rv = open_target(a, argv[0], 0, QUIPU_QUERY_INCOMING, &conversation, &target, NULL);

	if (rv)
		return rv;
	if (quipu_react(a->q, target, argv[1], &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, conversation, sent.id, false);
}

static int set_star(struct app *a, const char *chat, bool on)
{
	uint64_t conversation, target;
	struct quipu_error e;
	int rv = open_target(a, chat, on ? 0 : QUIPU_QUERY_STARRED, 0, &conversation, &target,
			     NULL);

	if (rv)
		return rv;
	return quipu_star_message(a->q, target, on, &e) ? app_report(a, &e) : app_try_sync(a);
}

int cmd_stars_add(struct app *a, char **argv)
{
	return set_star(a, argv[0], true);
}

int cmd_stars_remove(struct app *a, char **argv)
{
	return set_star(a, argv[0], false);
}

static int set_pin(struct app *a, const char *chat, bool on)
{
	uint64_t conversation, target;
	struct quipu_sent sent;
	struct quipu_error e;
	int rv = open_target(a, chat, on ? 0 : QUIPU_QUERY_PINNED, 0, &conversation, &target, NULL);

	if (rv)
		return rv;
	if (quipu_pin_message(a->q, target, on, &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, conversation, sent.id, false);
}

int cmd_pins_add(struct app *a, char **argv)
{
	return set_pin(a, argv[0], true);
}

int cmd_pins_remove(struct app *a, char **argv)
{
	return set_pin(a, argv[0], false);
}

int cmd_delete(struct app *a, char **argv)
{
	char waiting_mid[33] = "";
	uint64_t conversation, target;
	struct quipu_sent sent;
	struct quipu_error e;
	int rv = open_target(a, argv[0], 0, a->opt.local ? 0 : QUIPU_QUERY_OUTGOING, &conversation,
			     &target, waiting_mid);

	if (rv)
		return rv;
	if (*waiting_mid)
		return outbox_cancel(a, conversation, waiting_mid);
	if (a->opt.local)
		return quipu_delete_locally(a->q, target, &e) ? app_report(a, &e) : APP_OK;
	if (quipu_delete(a->q, target, &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, conversation, sent.id, false);
}

int cmd_forward(struct app *a, char **argv)
{
	uint64_t from, to, target;
	struct quipu_sent sent;
	struct quipu_error e;
	int rv = open_target(a, argv[0], 0, 0, &from, &target, NULL);

	if (!rv)
		rv = app_resolve(a, argv[1], &to);
	if (rv)
		return rv;
	if (quipu_forward(a->q, target, to, &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, to, sent.id, true);
}

int cmd_prove(struct app *a, char **argv)
{
	uint64_t conversation, target;
	struct quipu_op op;
	char *proof = NULL;
	int rv = open_target(a, argv[0], QUIPU_QUERY_OUTGOING, 0, &conversation, &target, NULL);

	if (rv)
		return rv;
	op = app_op(a);
	quipu_get_proof(a->q, target, &proof, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		view_event("proof", "{s:o}", "text", view_string(proof));
	else if (!rv)
		for (char *rest = proof; rest && *rest;)
			puts(view_safe(strsep(&rest, "\n")));
	quipu_free(proof);
	return rv;
}
