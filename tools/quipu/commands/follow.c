/* follow: what arrives, as it arrives.  Each record is printed before it is
 * acknowledged, so a reader that was killed sees it again or has seen it; `n` tells
 * a script what it has had. */
#include "tools/quipu/receipts.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct following {
	struct app app;
	const struct options *opt;
	struct receipts receipts;
	uint64_t printed;
	bool told; /* what to do with strangers */
};

static void explain(struct following *f, const struct msg *m)
{
	if (f->told || f->opt->json || f->opt->quiet || !view_asks(&f->app.profile, m))
		return;
	f->told = true;
	fprintf(stderr,
		"quipu: `quipu accept %016" PRIx64 " NAME` lets a stranger in, `quipu "
		"block` keeps him out; who is answered is let in, too\n",
		m->from);
}

/* What is answered is mostly in the file; what came just before may be there later. */
static void show(struct following *f, struct msg *m)
{
	const struct profile *p = &f->app.profile;
	struct book b;

	book_init(&b, f->app.vault);
	b.only = m->ref;
	if (m->kind == CONTENT_REPLY && book_load(&b, p, NULL) == 0)
		book_answered(&b, m, p->account);
	view_line(stdout, p, m);
	book_release(&b);
}

static void print(struct following *f, struct msg *m)
{
	if (f->opt->count && f->printed >= f->opt->count)
		return;
	f->printed++;
	if (f->opt->json)
		view_json(stdout, &f->app.profile, "message", m);
	else
		show(f, m);
	explain(f, m);
	if (fflush(stdout))
		app_leave(&f->app, APP_FAILED); /* nobody reads any more */
	if (f->opt->count && f->printed == f->opt->count)
		app_leave(&f->app, APP_OK);
}

static bool wanted(const struct following *f, uint8_t cls)
{
	return cls == CLASS_MESSAGE || (f->opt->all && cls != 6);
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct following *f = a->arg;
	struct msg m;

	switch (ev->type) {
	case CLIENT_EV_RECORD:
		view_of_record(&m, ev->record);
		if (!wanted(f, m.cls))
			break;
		print(f, &m);
		if (f->opt->receipts && m.cls == CLASS_MESSAGE)
			receipts_owe(&f->receipts, RECEIPT_DELIVERED, &m);
		break;
	case CLIENT_EV_HOLE:
		if (f->opt->json)
			view_print_json(stdout,
					json_pack("{s:s,s:I,s:I}", "event", "hole", "from",
						  (json_int_t)ev->from, "to", (json_int_t)ev->to));
		else
			printf("[messages %" PRIu64 " to %" PRIu64 " are gone]\n", ev->from,
			       ev->to);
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

/* --sync */
static void on_caught_up(struct app *a)
{
	app_leave(a, APP_OK);
}

/* --from N: what is stored already. */
static bool on_stored(void *arg, const struct store_op *op)
{
	struct following *f = arg;
	struct client_record r = op->record;
	struct buf body = BUF_INIT;
	struct msg m;

	if (op->kind != STORE_RECORD || r.n < f->opt->from || !wanted(f, r.cls))
		return true;
	if (r.form == CLIENT_SEALED) {
		if (crypt_unseal(f->app.vault, r.mid, r.body, r.body_len, &body))
			r.form = CLIENT_UNREADABLE;
		r.body = body.data;
		r.body_len = (uint32_t)body.len;
	}
	view_of_record(&m, &r);
	print(f, &m);
	prim_wipe_buf(&body);
	return !f->app.leaving;
}

int cmd_follow(const struct options *o, int argc, char **argv)
{
	static struct following f;
	struct err e;
	int rv;

	f.opt = o;
	if (argc != 1)
		return app_usage("follow takes no \"%s\"", argv[1]);
	rv = app_open(&f.app, o, on_event, &f);
	if (rv)
		return rv;
	if (o->sync)
		f.app.caught_up = on_caught_up;
	receipts_open(&f.receipts, &f.app, NULL); /* who wants them has asked for them */
	if (o->has_from) {
		char *path = app_log_path(&f.app.profile);

		rv = store_file_scan(path, on_stored, &f, &e);
		free(path);
		if (rv)
			app_leave(&f.app, app_fail(o, "store", "%s", e.msg));
	}
	if (!f.app.leaving)
		app_run(&f.app);
	receipts_release(&f.receipts);
	app_close(&f.app);
	return f.app.status;
}
