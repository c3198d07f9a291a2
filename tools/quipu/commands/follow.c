/* `quipu follow`: prints messages as they arrive, and `quipu ack` advances its position.
 *
 * Text output is for people, so a message is acknowledged once it is printed. JSON output is for a
 * script, which may fail with messages still in the pipe, and so acknowledges them itself. */
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/output.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>

#define OUTPUT_RETRY_MS 5
#define READER_CHECK_MS 1000 /* a pipeline must end soon after its reader, to be restarted */
/* The defaults differ, so that a person's `follow` does not acknowledge a script's messages. */
#define SCRIPT_CONSUMER "follow"
#define AUTO_ACK_CONSUMER "auto-ack"

struct follower {
	uint64_t printed;
	uint64_t replayed_id; /* the highest message ID that --from has covered */
	uint64_t buffered_id; /* the message that waits in the output buffer, or 0 */
	bool deferred;	      /* its output is pending, so message events are paused */
	bool done;	      /* --count is reached, or stdout has failed */
	bool script_acks; /* it has printed a cursor, so only the script can advance the position */
	bool request_explained;
};

/* The messages that this device has sent are omitted, or a bot would answer its own. */
static bool should_print(struct app *a, const struct quipu_message *m)
{
	bool is_control = m->control || m->call || (m->notice && m->kind != QUIPU_MESSAGE_GAP);

	return !view_is_local(a, m) && (a->opt.all || !is_control);
}

static void count_message(struct app *a, const struct quipu_message *m)
{
	struct follower *f = a->arg;

	if (m->request && !f->request_explained && !a->opt.json)
		app_notice(a,
			   "message request: reply or run `quipu accept %016" PRIx64
			   "` to accept it, or `quipu block` to block the sender",
			   m->author);
	f->request_explained |= m->request;
	f->printed += m->kind != QUIPU_MESSAGE_GAP;
	f->done = a->opt.count && f->printed == a->opt.count;
}

/* Returns false unless the message has been written completely. Its event is then repeated. */
static bool print_message(struct app *a, const struct quipu_event *ev)
{
	const struct quipu_message *m = ev->message;
	struct follower *f = a->arg;

	f->script_acks = a->consumer && a->opt.json && !a->opt.auto_ack;
	view_set_cursor(f->script_acks ? ev->cursor : 0);
	if (m->id != f->buffered_id)
		view_message(a, "message", m);
	view_set_cursor(0);
	f->deferred = output_flush() != OUTPUT_WRITTEN;
	f->buffered_id = f->deferred ? m->id : 0;
	if (!f->deferred)
		count_message(a, m);
	return !f->deferred;
}

static void consume(struct app *a, const struct quipu_event *ev, bool print)
{
	struct follower *f = a->arg;

	if (f->done || (print && !print_message(a, ev)))
		quipu_defer_messages(a->q);
	else if (a->consumer && !f->script_acks)
		quipu_acknowledge(a->q, ev->cursor, NULL); /* a failure only repeats the event */
}

static void on_event(struct app *a, const struct quipu_event *ev)
{
	struct follower *f = a->arg;
	const struct quipu_message *m = ev->message;

	if (ev->type == QUIPU_EVENT_MESSAGE) {
		consume(a, ev, (m->id > f->replayed_id || m->resent) && should_print(a, m));
	} else if (ev->type == QUIPU_EVENT_UPDATED && m->kind == QUIPU_MESSAGE_GAP) {
		consume(a, ev, true); /* it has grown */
	} else if (ev->type == QUIPU_EVENT_UPDATED && a->opt.all && !f->done) {
		view_message(a, "updated", m);
		output_flush();
	} else if (ev->type == QUIPU_EVENT_STATE && a->opt.json && !f->done) {
		view_library_event(a, ev);
	}
}

static int replay(struct app *a)
{
	struct messages it = { .query.flags = QUIPU_QUERY_OLDEST |
					      (a->opt.all ? QUIPU_QUERY_CONTROL : 0) };
	struct follower *f = a->arg;
	const struct quipu_message *m;

	while (!f->done && (m = messages_next(a, &it))) {
		if (m->inbox_number >= a->opt.from && should_print(a, m)) {
			view_message(a, "message", m);
			count_message(a, m);
			f->done |= fflush(stdout) || ferror(stdout);
		}
		if (m->id > f->replayed_id)
			f->replayed_id = m->id;
	}
	return messages_end(&it);
}

static void on_retry_timer(uv_timer_t *timer)
{
	app_wake(timer->data);
}

static void run_until_done(struct app *a, const struct quipu_op *sync)
{
	static uv_timer_t retry_timer; /* it closes after this function has returned */
	struct follower *f = a->arg;

	uv_timer_init(&a->loop, &retry_timer);
	retry_timer.data = a;
	while (!app_step(a) && !f->done) {
		enum output_state output = output_flush();

		if (output == OUTPUT_FAILED || (sync->finished && !f->deferred))
			break;
		uv_timer_start(&retry_timer, on_retry_timer,
			       output == OUTPUT_PENDING ? OUTPUT_RETRY_MS : READER_CHECK_MS, 0);
		if (output == OUTPUT_WRITTEN && f->deferred) {
			f->deferred = false;
			quipu_resume_messages(a->q);
		}
	}
	uv_close((uv_handle_t *)&retry_timer, NULL);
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
	a->consumer = a->opt.consumer;
	if (!a->consumer && !a->opt.has_from)
		a->consumer = a->opt.json && !a->opt.auto_ack ? SCRIPT_CONSUMER : AUTO_ACK_CONSUMER;
	a->send_receipts = a->opt.receipts;
	a->on_event = on_event;
	a->arg = &f;
	rv = app_open(a);
	if (!rv && a->opt.has_from)
		rv = replay(a);
	if (rv || f.done)
		return rv;
	output_begin();
	app_connect(a);
	if (a->opt.sync)
		quipu_sync(a->q, &sync);
	if (!sync.finished)
		run_until_done(a, &sync);
	if (a->opt.sync && !sync.finished)
		quipu_cancel(a->q, &sync);
	else if (sync.error.code)
		a->status = app_report(a, &sync.error);
	rv = a->interrupted ? APP_OK : a->status;
	f.done = true;
	app_disconnect(a); /* while on_event() can still defer late messages */
	output_end();
	return rv;
}

int cmd_ack(struct app *a, char **argv)
{
	struct quipu_error e;
	uint64_t cursor;
	int rv;

	if (cli_parse_number(argv[0], 1, INT64_MAX, &cursor, NULL))
		return cli_usage_error("invalid cursor \"%s\": it must be a positive number",
				       view_safe(argv[0]));
	a->consumer = a->opt.consumer ? a->opt.consumer : SCRIPT_CONSUMER;
	rv = app_open(a);
	if (!rv && quipu_acknowledge(a->q, cursor, &e))
		rv = app_report(a, &e);
	return rv;
}
