/* `quipu send` and `quipu flush`: queue messages and wait for their outcome.
 *
 * `send` waits only for its own messages, which another process of this device may transmit. With
 * --id, each message's idempotency key is derived from the key and the line number, so that an
 * interrupted command can be repeated without sending duplicates. */
#include "base/alloc.h"
#include "base/map.h"
#include "client/quipu_attachments.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#define PENDING_HIGH_WATER 4096 /* stop reading stdin at this many pending messages */
#define PENDING_LOW_WATER 1024	/* and resume below this many */
#define CAUSES_MAX 16		/* distinct causes of failure that are counted separately */
#define UPLOADS_MAX (OPTIONS_FILES_MAX / QUIPU_ATTACHMENTS_MAX)

struct upload {
	struct quipu_op op;
	struct quipu_sent sent;
	bool staged;
};

struct sender {
	uint64_t to;
	struct composition composition;
	char *key;	    /* idempotency key of the current message */
	uint64_t line;	    /* counts input lines and messages with attachments */
	struct map pending; /* the set of message IDs whose outcome is awaited */
	bool flushing;	    /* report all messages of this device */
	bool upload_failed; /* in the background, while flushing */
	uint64_t acked, duplicates;
	struct {
		char name[40];
		uint64_t count;
	} causes[CAUSES_MAX];
	struct upload uploads[UPLOADS_MAX];
	size_t n_uploads;
};

/* ---- Outcomes ---------------------------------------------------------------------------- */

/* Counts a failure. Returns true if it is the first with this cause, and should be displayed. */
static bool count_failure(struct sender *s, const char *cause)
{
	for (size_t i = 0; i < CAUSES_MAX; i++) {
		if (!s->causes[i].count)
			snprintf(s->causes[i].name, sizeof s->causes[i].name, "%s", cause);
		if (strcmp(s->causes[i].name, cause) == 0)
			return s->causes[i].count++ == 0;
	}
	return true;
}

static void report_outcome(struct app *a, const struct quipu_message *m, bool duplicate)
{
	struct sender *s = a->arg;
	bool rejected = m->delivery == QUIPU_DELIVERY_REJECTED;

	if (!rejected)
		*(duplicate ? &s->duplicates : &s->acked) += 1;
	else if (count_failure(s, m->problem) && !a->opt.json)
		app_fail(a, NULL, "message to %s was rejected: %s", view_name(a, m->conversation),
			 app_explain(a, m->conversation, m->problem));
	if (a->opt.json) {
		json_t *o = view_message_json(a, m);

		json_object_set_new(o, "duplicate", json_boolean(duplicate));
		view_print_event("settled", o);
	}
}

static void on_event(struct app *a, const struct quipu_event *ev)
{
	struct sender *s = a->arg;

	if (ev->type == QUIPU_EVENT_SETTLED &&
	    (map_del(&s->pending, ev->message->id) || s->flushing))
		report_outcome(a, ev->message, false);
	if (ev->type == QUIPU_EVENT_WARNING && s->flushing &&
	    strcmp(ev->error->name, "upload-failed") == 0)
		s->upload_failed = true;
	for (size_t i = 0; ev->type == QUIPU_EVENT_STAGED && i < s->n_uploads; i++)
		s->uploads[i].staged |= ev->op == &s->uploads[i].op;
}

/* Awaits the outcome of a message that may have it already. */
static void track_message(struct app *a, const struct quipu_sent *sent)
{
	struct sender *s = a->arg;
	struct quipu_message *m = NULL;

	if (quipu_get_message(a->q, sent->id, &m, NULL))
		s->duplicates++; /* it has disappeared since */
	else if (m->delivery == QUIPU_DELIVERY_PENDING)
		map_put(&s->pending, sent->id, s);
	else
		report_outcome(a, m, sent->duplicate);
	quipu_free(m);
}

/* Prints the totals and returns the exit status. */
static int finish(struct app *a, int status, uint64_t pending)
{
	struct sender *s = a->arg;

	for (size_t i = 0; i < CAUSES_MAX; i++)
		if (s->causes[i].count > 1)
			app_fail(a, NULL, "%" PRIu64 " messages were not sent for this reason: %s",
				 s->causes[i].count, s->causes[i].name);
	app_report_pending(a, s->to, pending);
	if (!a->opt.json && !a->opt.quiet && s->acked + s->duplicates) {
		printf("%" PRIu64 " sent ✓", s->acked);
		if (s->duplicates)
			printf(", %" PRIu64 " already sent", s->duplicates);
		puts("");
	}
	map_release(&s->pending);
	buf_release(&s->composition.text);
	free(s->key);
	return status ? status : s->causes[0].count || s->upload_failed ? APP_FAILED : APP_OK;
}

/* ---- Queueing ---------------------------------------------------------------------------- */

static const struct quipu_draft *next_draft(struct app *a, const char *text, size_t n)
{
	struct sender *s = a->arg;

	compose_draft(a, &s->composition, s->to, text, n);
	free(s->key);
	s->key = a->opt.id ? xasprintf("%" PRIu64 ":%s", MAX(s->line, 1), a->opt.id) : NULL;
	s->composition.draft.idempotency_key = s->key;
	return &s->composition.draft;
}

static int queue_text(struct app *a, const char *text, size_t n, struct quipu_error *e)
{
	struct sender *s = a->arg;
	struct quipu_sent sent;
	int rv = quipu_send(a->q, s->to, next_draft(a, text, n), &sent, e);

	if (!rv && sent.duplicate)
		track_message(a, &sent);
	else if (!rv)
		map_put(&s->pending, sent.id, s);
	return rv;
}

/* Queues one line. An invalid line is skipped, and any other error is fatal. */
static int queue_line(struct app *a, const struct input_item *line)
{
	struct sender *s = a->arg;
	struct quipu_error e;

	s->line++;
	if (!line->size)
		return APP_OK;
	if (!compose_check_input(line, &e) && !queue_text(a, line->text, line->size, &e))
		return APP_OK;
	if (e.code != QUIPU_ERR_INVALID)
		return app_report(a, &e);
	if (count_failure(s, e.name) || a->opt.json)
		app_fail(a, "send", "line %" PRIu64 ": %s", s->line, e.message);
	return APP_OK;
}

/* Queues the lines that have already been read, in one batch. */
static int queue_available_lines(struct app *a)
{
	struct sender *s = a->arg;
	struct input_item line;
	struct quipu_error e;
	int rv = APP_OK;

	if (!input_next(a, INPUT_LINE, &line))
		return APP_OK;
	quipu_batch_begin(a->q);
	do
		rv = queue_line(a, &line);
	while (!rv && s->pending.len < PENDING_HIGH_WATER && input_next(a, INPUT_LINE, &line));
	if (quipu_batch_end(a->q, &e)) {
		map_release(&s->pending); /* some of these messages no longer exist */
		map_init(&s->pending);
		return rv ? rv : app_report(a, &e);
	}
	return rv;
}

static int queue_lines(struct app *a)
{
	struct sender *s = a->arg;
	int rv = APP_OK;

	while (!rv && !input_ended()) {
		if (s->pending.len < PENDING_LOW_WATER)
			rv = queue_available_lines(a);
		if (!rv && !input_ended())
			rv = app_step(a);
	}
	return rv;
}

static int queue_whole_input(struct app *a)
{
	struct input_item all = { .text = NULL };
	struct quipu_error e;

	while (!input_next(a, INPUT_ALL, &all) && !input_ended())
		if (app_step(a))
			return a->status;
	if (compose_check_input(&all, &e) || queue_text(a, all.text ? all.text : "", all.size, &e))
		return app_report(a, &e);
	return APP_OK;
}

/* Splits the files over as many messages as needed, and waits until those are queued. The first
 * one carries the text. */
static int queue_files(struct app *a, const char *text)
{
	struct sender *s = a->arg;
	int rv = APP_OK;

	for (size_t at = 0; at < a->opt.n_files; at += QUIPU_ATTACHMENTS_MAX, text = "") {
		struct upload *u = &s->uploads[s->n_uploads++];

		s->line++;
		u->op = app_op(a);
		quipu_send_files(a->q, s->to, next_draft(a, text, strlen(text)), a->opt.file + at,
				 MIN(a->opt.n_files - at, QUIPU_ATTACHMENTS_MAX), &u->sent, &u->op);
	}
	for (struct upload *u = s->uploads; u < s->uploads + s->n_uploads; u++) {
		if (app_await(a, &u->op)) {
			rv = a->status;
			if (!u->staged)
				app_fail(a, NULL,
					 "interrupted before the files were saved to the outbox; "
					 "send them again");
			continue;
		}
		u->staged = false;
		if (u->op.error.code) {
			app_report(a, &u->op.error);
			count_failure(s, u->op.error.name);
		} else {
			track_message(a, &u->sent);
		}
	}
	return rv;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static int queue_messages(struct app *a, char **words)
{
	char *text = compose_join(words);
	struct quipu_error e;
	struct sender *s = a->arg;
	int rv;

	s->composition.piped = !words[0];
	if (a->opt.n_files)
		rv = queue_files(a, text);
	else if (words[0])
		rv = queue_text(a, text, strlen(text), &e) ? app_report(a, &e) : APP_OK;
	else
		rv = a->opt.multiline ? queue_whole_input(a) : queue_lines(a);
	free(text);
	return rv;
}

/* A device that has stopped queues no message until the server has accepted the device again. */
static int connect_to_send(struct app *a)
{
	bool was_stopped = quipu_state(a->q, NULL) == QUIPU_STATE_STOPPED;
	struct quipu_op op = app_op(a);

	app_connect(a);
	if (a->status || !was_stopped)
		return a->status;
	quipu_sync(a->q, &op);
	return app_wait(a, &op);
}

int cmd_send(struct app *a, char **argv)
{
	struct sender s = { 0 };
	uint64_t pending;
	int rv;

	rv = app_open_chat(a, argv[0], &s.to);
	if (rv)
		return rv;
	map_init(&s.pending);
	a->arg = &s;
	a->on_event = on_event;
	rv = connect_to_send(a);
	if (!rv)
		rv = queue_messages(a, argv + 1);
	app_explain_wait(a, s.to);
	while (!rv && s.pending.len)
		rv = app_step(a);
	if (!rv)
		rv = app_flush_group_keys(a, s.to);
	pending = s.pending.len;
	for (size_t i = 0; i < s.n_uploads; i++)
		pending += s.uploads[i].staged;
	return finish(a, rv, pending);
}

int cmd_flush(struct app *a, char **argv)
{
	struct sender s = { .flushing = true };
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	map_init(&s.pending);
	a->arg = &s;
	a->on_event = on_event;
	rv = app_sync(a);
	/* quipu_sync() does not wait for a conversation that cannot take messages now. */
	if (!rv && quipu_pending_count(a->q)) {
		app_explain_wait(a, 0);
		while (!rv && quipu_pending_count(a->q))
			rv = app_step(a);
		if (!rv)
			rv = app_sync(a);
	}
	return finish(a, rv, quipu_pending_count(a->q));
}
