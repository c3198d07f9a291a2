/* `quipu send` and `quipu flush`: append messages to the durable outbox and wait until the
 * server has acknowledged them. Attachments are uploaded before their message is sent.
 *
 * With --id, each message ID is derived from the key and the line number. An interrupted
 * command can therefore be repeated without sending duplicates. */
#include "base/alloc.h"
#include "tools/quipu/files.h"
#include "tools/quipu/input.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define OUTBOX_HIGH_WATER 4096 /* stop reading stdin above this many queued messages */
#define OUTBOX_LOW_WATER 1024

struct send_command {
	struct app app;
	const struct options *opt;
	struct input in;
	struct files files;
	struct history history; /* loaded with --id, to detect duplicates */
	uv_timer_t done_timer;
	uint64_t to;
	uint64_t line; /* counts input lines and messages with attachments, for --id */
	uint64_t acked, rejected, duplicates;
	bool reading, failed;
};

static struct send_command *command_state(struct app *a)
{
	return a->arg;
}

static void stop_if_done(struct send_command *s)
{
	if (!s->reading && client_outbox_len(s->app.client) == 0 && files_pending(&s->files) == 0)
		app_stop(&s->app, s->rejected || s->failed ? APP_FAILED : APP_OK);
}

static void on_done_timer(uv_timer_t *t)
{
	stop_if_done(t->data);
}

static void report_result(struct send_command *s, const struct client_settled *d)
{
	json_t *o;
	char mid[33];

	if (!s->opt->json) {
		if (d->outcome == CLIENT_REJECTED)
			fprintf(stderr, "quipu: message %" PRIu64 " to %s was rejected: %s\n",
				d->seq, profile_display_name(&s->app.profile, d->to),
				app_explain_problem(d->problem));
		return;
	}
	view_mid(mid, d->mid);
	o = json_pack("{s:s,s:o,s:s,s:I,s:s,s:s,s:b,s:I,s:I,s:I,s:I}", "event", "settled", "to",
		      view_id(d->to), "name", profile_display_name(&s->app.profile, d->to), "seq",
		      (json_int_t)d->seq, "mid", mid, "outcome",
		      d->outcome == CLIENT_ACKED ? "acked" : "refused", "dup", d->dup, "lamport",
		      (json_int_t)d->lamport, "time", (json_int_t)d->time_ms, "shard",
		      (json_int_t)d->shard, "offset", (json_int_t)d->offset);
	if (d->problem)
		json_object_set_new(o, "problem", json_string(d->problem));
	view_print_json(stdout, o);
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct send_command *s = command_state(a);

	if (ev->type != CLIENT_EV_SETTLED)
		return;
	if (ev->settled->outcome == CLIENT_ACKED)
		s->acked++;
	else
		s->rejected++;
	report_result(s, ev->settled);
	if (s->reading && client_outbox_len(a->client) < OUTBOX_LOW_WATER)
		input_pause(&s->in, false);
	stop_if_done(s);
}

/* Returns true if an earlier run submitted this message, and reports its result if known. */
static bool already_submitted(struct send_command *s, const uint8_t mid[16])
{
	const struct msg *m = history_find_outgoing(&s->history, mid);
	struct client_settled d = { .outcome = CLIENT_ACKED, .dup = true };

	if (!m)
		return false;
	if (m->state == MSG_PENDING)
		return true; /* still in the outbox; on_event() will report it */
	d.seq = m->seq;
	d.to = m->peer;
	memcpy(d.mid, m->mid, 16);
	d.lamport = m->lamport;
	d.time_ms = m->time_ms;
	if (m->state == MSG_REJECTED) {
		d.outcome = CLIENT_REJECTED;
		d.problem = m->problem;
		s->rejected++;
	} else {
		s->duplicates++;
	}
	report_result(s, &d);
	return true;
}

static void submit_text(struct send_command *s, const char *text, size_t n)
{
	uint8_t mid[16];
	struct err e;
	uint64_t seq;

	s->line++;
	if (n == 0)
		return;
	if (s->opt->id) {
		plain_mid(mid, s->app.profile.account, s->to, s->opt->id, s->line);
		if (already_submitted(s, mid))
			return;
	}
	if (app_send_text(&s->app, s->to, text, n, s->opt->id ? mid : NULL, &seq, &e)) {
		s->failed = true;
		app_fail(s->opt, "send", "line %" PRIu64 ": %s", s->line, e.msg);
	}
}

static void on_line(void *arg, char *line, size_t n)
{
	struct send_command *s = arg;

	if (!line)
		s->reading = false;
	else
		submit_text(s, line, n);
	if (s->reading && client_outbox_len(s->app.client) > OUTBOX_HIGH_WATER)
		input_pause(&s->in, true);
	app_kick(&s->app);
	stop_if_done(s);
}

/* ---- Attachments ------------------------------------------------------------------------- */

static void on_file_failed(void *arg)
{
	struct send_command *s = arg;

	s->failed = true;
	/* Check later, because the message counts as pending until this callback returns. */
	uv_timer_start(&s->done_timer, on_done_timer, 0, 0);
}

static int open_files(struct send_command *s)
{
	s->files.failed = on_file_failed;
	s->files.arg = s;
	uv_timer_init(&s->app.loop, &s->done_timer);
	s->done_timer.data = s;
	return files_open(&s->files, &s->app);
}

/* Splits the attachments over as many messages as needed. The first one carries the text. */
static void submit_files(struct send_command *s, struct span text)
{
	const struct options *o = s->opt;
	unsigned at, n;
	uint8_t mid[16];

	for (at = 0; at < o->n_files; at += n) {
		n = o->n_files - at;
		if (n > CONTENT_ATTACHMENTS_MAX)
			n = CONTENT_ATTACHMENTS_MAX;
		s->line++;
		if (o->id) {
			plain_mid(mid, s->app.profile.account, s->to, o->id, s->line);
			if (already_submitted(s, mid))
				continue;
		}
		if (files_send(&s->files, s->to, o->id ? mid : NULL, text, o->file + at, n,
			       o->original))
			s->failed = true;
		text = span_of(NULL, 0);
	}
}

/* ---- Commands ---------------------------------------------------------------------------- */

static int report_and_close(struct send_command *s)
{
	unsigned unsaved = files_unsaved(&s->files);
	size_t pending = client_outbox_len(s->app.client) + files_pending(&s->files) - unsaved;
	int status = s->app.status;

	if (pending && !s->opt->quiet)
		fprintf(stderr,
			"quipu: %zu message(s) not acknowledged yet; kept in the outbox (retry "
			"with `quipu flush`)\n",
			pending);
	if (unsaved)
		fprintf(stderr,
			"quipu: interrupted before the files were saved to the outbox; send "
			"them again\n");
	if ((pending || unsaved) && status == APP_OK)
		status = APP_TIMEOUT; /* interrupted */
	if (!s->opt->json && !s->opt->quiet && s->acked + s->duplicates) {
		printf("%" PRIu64 " sent \xe2\x9c\x93", s->acked);
		if (s->duplicates)
			printf(", %" PRIu64 " already sent", s->duplicates);
		puts("");
	}
	s->app.status = status;
	history_release(&s->history);
	files_close(&s->files);
	app_close(&s->app);
	input_release(&s->in);
	return s->app.status;
}

int cmd_flush(const struct options *o, int argc, char **argv)
{
	struct send_command s = { .opt = o };
	int rv;

	(void)argc;
	(void)argv;
	rv = app_open(&s.app, o, on_event, &s);
	if (rv)
		return rv;
	history_init(&s.history, s.app.vault);
	s.app.status = open_files(&s);
	if (!s.app.status && (client_outbox_len(s.app.client) || files_pending(&s.files)))
		app_run(&s.app);
	return report_and_close(&s);
}

int cmd_send(const struct options *o, int argc, char **argv)
{
	struct send_command s = { .opt = o };
	struct buf text = BUF_INIT;
	struct err e;
	int rv, i;

	if (o->plain && o->n_files)
		return cli_usage_error(
			"cannot combine --file with --plain: files are always encrypted");
	if (o->plain && o->ttl_s)
		return cli_usage_error(
			"cannot combine --ttl with --plain: only encrypted messages can "
			"disappear");
	if (o->n_files && o->ttl_s)
		return cli_usage_error(
			"cannot combine --ttl with --file; use `quipu timer %s 1d` to make "
			"files disappear",
			argv[1]);
	rv = app_open(&s.app, o, on_event, &s);
	if (rv)
		return rv;
	history_init(&s.history, s.app.vault);
	if (profile_resolve_contact(&s.app.profile, argv[1], &s.to, &e)) {
		s.app.status = app_fail(o, "not-found", "%s", e.msg);
		return report_and_close(&s);
	}
	if (o->id && history_load(&s.history, &s.app.profile, &e)) {
		s.app.status = app_fail(o, "store", "%s", e.msg);
		return report_and_close(&s);
	}
	s.app.status = open_files(&s);
	if (s.app.status)
		return report_and_close(&s);
	for (i = 2; i < argc; i++)
		buf_printf(&text, "%s%s", i > 2 ? " " : "", argv[i]);
	if (o->n_files) {
		submit_files(&s, span_of(text.data, text.len));
	} else if (argc > 2) {
		submit_text(&s, (const char *)text.data, text.len);
	} else {
		s.reading = true;
		input_open(&s.in, &s.app.loop, o->multiline, on_line, &s);
	}
	buf_release(&text);
	stop_if_done(&s);
	app_run(&s.app);
	return report_and_close(&s);
}
