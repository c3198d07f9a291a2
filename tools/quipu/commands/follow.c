/* `quipu follow`: prints messages as they arrive.
 *
 * The library advances the consumer's position only after a message has been printed, so output
 * is at least once even if the process is killed. Scripts can detect duplicates by `n` or `mid`. */
#include "tools/quipu/commands/commands.h"
#include "tools/quipu/messages.h"
#include "tools/quipu/view.h"

#include <inttypes.h>

struct follower {
	uint64_t printed;
	uint64_t replayed_id; /* the highest message ID that --from has covered */
	bool done;	      /* --count is reached, or stdout has failed */
	bool request_explained;
};

/* The messages that this device has sent are omitted, or a bot would answer its own. */
static bool should_print(struct app *a, const struct quipu_message *m)
{
	bool is_control = m->kind == QUIPU_MESSAGE_GROUP_CHANGE || m->kind == QUIPU_MESSAGE_TIMER ||
			  m->kind >= QUIPU_MESSAGE_EDIT;

	return !view_is_local(a, m) && (a->opt.all || !is_control);
}

/* Returns false if the message could not be written. */
static bool print_message(struct app *a, const struct quipu_message *m)
{
	struct follower *f = a->arg;

	view_message(a, "message", m);
	if (fflush(stdout) || ferror(stdout)) {
		f->done = true;
		return false;
	}
	if (m->request && !f->request_explained && !a->opt.json)
		app_notice(a,
			   "message request: reply or run `quipu accept %016" PRIx64
			   " NAME` to accept it, or `quipu block` to block the sender",
			   m->author);
	f->request_explained |= m->request;
	f->printed += m->kind != QUIPU_MESSAGE_GAP;
	f->done = a->opt.count && f->printed == a->opt.count;
	return true;
}

static void on_event(struct app *a, const struct quipu_event *ev)
{
	static const char *const state[] = {
		[QUIPU_STATE_NO_ACCOUNT] = "idle", [QUIPU_STATE_OFFLINE] = "idle",
		[QUIPU_STATE_CONNECTING] = "dial", [QUIPU_STATE_SYNCING] = "catchup",
		[QUIPU_STATE_ONLINE] = "live",	   [QUIPU_STATE_STANDBY] = "standby",
		[QUIPU_STATE_STOPPED] = "stopped",
	};
	struct follower *f = a->arg;
	const struct quipu_message *m = ev->message;

	if (ev->type == QUIPU_EVENT_MESSAGE) {
		if (f->done ||
		    (m->id > f->replayed_id && should_print(a, m) && !print_message(a, m)))
			quipu_defer_messages(a->q);
	} else if (ev->type == QUIPU_EVENT_UPDATED && a->opt.all && !f->done) {
		view_message(a, "updated", m);
		fflush(stdout);
	} else if (ev->type == QUIPU_EVENT_STATE && a->opt.json && !f->done) {
		view_event("state", "{s:s}", "state", state[ev->state]);
	}
}

static int replay(struct app *a)
{
	struct messages it = { .query.flags = QUIPU_QUERY_OLDEST |
					      (a->opt.all ? QUIPU_QUERY_CONTROL : 0) };
	struct follower *f = a->arg;
	const struct quipu_message *m;

	while (!f->done && (m = messages_next(a, &it))) {
		if (m->inbox_number >= a->opt.from && should_print(a, m))
			print_message(a, m);
		if (m->id > f->replayed_id)
			f->replayed_id = m->id;
	}
	return messages_end(&it);
}

int cmd_follow(struct app *a, char **argv)
{
	struct quipu_op sync = app_op(a);
	struct follower f = { 0 };
	int rv;

	(void)argv;
	if (a->opt.has_from && a->opt.consumer)
		return cli_usage_error("cannot combine --from with --consumer");
	/* With --from, the caller keeps the position. */
	a->consumer = a->opt.has_from ? NULL : a->opt.consumer ? a->opt.consumer : "follow";
	a->send_receipts = a->opt.receipts;
	a->on_event = on_event;
	a->arg = &f;
	rv = app_open(a);
	if (!rv && a->opt.has_from)
		rv = replay(a);
	if (rv || f.done)
		return rv;
	app_connect(a);
	if (a->opt.sync)
		quipu_sync(a->q, &sync);
	while (!f.done && !sync.finished && !app_step(a))
		;
	if (a->opt.sync && !sync.finished)
		quipu_cancel(a->q, &sync);
	else if (sync.error.code)
		a->status = app_report(a, &sync.error);
	rv = a->interrupted ? APP_OK : a->status;
	f.done = true;
	app_disconnect(a); /* while on_event() can still defer late messages */
	return rv;
}
