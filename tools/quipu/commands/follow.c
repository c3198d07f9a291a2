/* `quipu follow`: prints messages as they arrive.
 *
 * Each record is printed before it is acknowledged, so output is at least once even if the
 * process is killed. Scripts can detect duplicates by the inbox sequence number `n`. */
#include "base/proto/message_class.h"
#include "tools/quipu/receipts.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct follow_command {
	struct app app;
	const struct options *opt;
	struct receipts receipts;
	uint64_t printed;
	bool request_explained; /* the hint about message requests has been printed */
};

static void explain_message_request(struct follow_command *f, const struct msg *m)
{
	if (f->request_explained || f->opt->json || f->opt->quiet ||
	    !view_is_request(&f->app.profile, m))
		return;
	f->request_explained = true;
	fprintf(stderr,
		"quipu: message request: reply or run `quipu accept %016" PRIx64
		" NAME` to accept it, or `quipu block` to block the sender\n",
		m->from);
}

/* Prints a message as text. A reply quotes its target if that has already been written to the
 * store. */
static void print_text(struct follow_command *f, struct msg *m)
{
	const struct profile *p = &f->app.profile;
	struct history history;

	history_init(&history, f->app.vault);
	history.only_mid = m->ref;
	if (m->kind == CONTENT_REPLY && history_load(&history, p, NULL) == 0)
		history_link_reply(&history, m, p->account);
	view_line(stdout, p, m);
	history_release(&history);
}

static void print_message(struct follow_command *f, struct msg *m)
{
	if (f->opt->count && f->printed >= f->opt->count)
		return;
	f->printed++;
	if (f->opt->json)
		view_json(stdout, &f->app.profile, "message", m);
	else
		print_text(f, m);
	explain_message_request(f, m);
	if (fflush(stdout))
		app_stop(&f->app, APP_FAILED); /* stdout was closed */
	if (f->opt->count && f->printed == f->opt->count)
		app_stop(&f->app, APP_OK);
}

static bool should_print(const struct follow_command *f, uint8_t cls)
{
	return cls == CLASS_MESSAGE || (f->opt->all && cls != CLASS_STATE);
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct follow_command *f = a->arg;
	struct msg m;

	switch (ev->type) {
	case CLIENT_EV_RECORD:
		msg_from_record(&m, ev->record);
		if (!should_print(f, m.cls))
			break;
		print_message(f, &m);
		if (f->opt->receipts && m.cls == CLASS_MESSAGE)
			receipts_enqueue(&f->receipts, RECEIPT_DELIVERED, &m);
		break;
	case CLIENT_EV_GAP:
		if (f->opt->json)
			view_print_json(stdout,
					json_pack("{s:s,s:I,s:I}", "event", "hole", "from",
						  (json_int_t)ev->from, "to", (json_int_t)ev->to));
		else
			printf("[messages %" PRIu64 " to %" PRIu64
			       " are no longer available on the server]\n",
			       ev->from, ev->to);
		break;
	case CLIENT_EV_STATE:
		if (f->opt->json)
			view_print_json(stdout,
					json_pack("{s:s,s:s,s:I}", "event", "state", "state",
						  client_state_name(ev->state), "cursor",
						  (json_int_t)client_cursor(a->client)));
		break;
	default:
		break;
	}
}

/* With --sync, exits once the inbox is fully received. */
static void on_caught_up(struct app *a)
{
	app_stop(a, APP_OK);
}

/* With --from, replays the records in the local store. */
static bool on_stored(void *arg, const struct store_op *op)
{
	struct follow_command *f = arg;
	struct client_record r = op->record;
	struct buf body = BUF_INIT;
	struct msg m;

	if (op->kind != STORE_RECORD || r.n < f->opt->from || !should_print(f, r.cls))
		return true;
	if (r.form == CLIENT_ENCRYPTED) {
		if (messenger_decrypt_stored(f->app.vault, r.mid, r.body, r.body_len, &body))
			r.form = CLIENT_UNREADABLE;
		r.body = body.data;
		r.body_len = (uint32_t)body.len;
	}
	msg_from_record(&m, &r);
	print_message(f, &m);
	prim_wipe_buf(&body);
	return !f->app.stopping;
}

int cmd_follow(const struct options *o, int argc, char **argv)
{
	static struct follow_command f;
	struct err e;
	int rv;

	(void)argc;
	(void)argv;
	f.opt = o;
	rv = app_open(&f.app, o, on_event, &f);
	if (rv)
		return rv;
	if (o->sync)
		f.app.caught_up = on_caught_up;
	receipts_open(&f.receipts, &f.app, NULL); /* explicit --receipts covers all groups */
	if (o->has_from) {
		char *path = app_store_path(&f.app.profile);

		rv = store_file_scan(path, on_stored, &f, &e);
		free(path);
		if (rv)
			app_stop(&f.app, app_fail(o, "store", "%s", e.msg));
	}
	if (!f.app.stopping)
		app_run(&f.app);
	receipts_release(&f.receipts);
	app_close(&f.app);
	return f.app.status;
}
