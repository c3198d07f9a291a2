/* `quipu outbox` and `quipu cancel`: list and cancel the messages that wait to be sent. */
#include "base/map.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>

struct cancellation {
	struct map awaited; /* the set of message IDs without an outcome */
	uint64_t too_late;
};

/* Pending messages come last in the timeline, with only rejected ones between them. An upload can
 * be older than messages that were sent. */
static const struct quipu_message *next_pending(struct app *a, struct messages *it)
{
	const struct quipu_message *m;

	while ((m = messages_next_with_uploads(a, it)) && m->delivery != QUIPU_DELIVERY_PENDING)
		if (m->delivery != QUIPU_DELIVERY_REJECTED && !it->uploads->n)
			return NULL;
	return m;
}

static bool is_pending(struct app *a, uint64_t id)
{
	struct quipu_message *m = NULL;
	bool pending = !quipu_get_message(a->q, id, &m, NULL) &&
		       m->delivery == QUIPU_DELIVERY_PENDING;

	quipu_free(m);
	return pending;
}

/* Cancelling only the edit of a waiting message would send the text that the user has replaced. */
const struct quipu_message *outbox_next_waiting(struct app *a, struct messages *it)
{
	const struct quipu_message *m;

	while ((m = next_pending(a, it)) && m->kind == QUIPU_MESSAGE_EDIT &&
	       is_pending(a, m->target.id))
		;
	return m;
}

/* ---- Selecting --------------------------------------------------------------------------- */

struct entry {
	uint64_t id, upload;		     /* one of them is 0 */
	const struct quipu_message *preview; /* of an upload */
};

/* Collects `struct entry`, newest first. They are valid until messages_end(). */
static size_t select_entries(struct app *a, struct messages *it, const char *prefix, bool all,
			     struct buf *entries)
{
	const struct quipu_message *m;

	while ((all || !entries->len) && (m = outbox_next_waiting(a, it)))
		if (messages_id_matches(m, prefix))
			buf_put(entries,
				&(struct entry){ m->id, it->upload, it->upload ? m : NULL },
				sizeof(struct entry));
	return it->status ? 0 : entries->len / sizeof(struct entry);
}

/* Returns NULL if the message no longer waits. The caller frees *owned. */
static const struct quipu_message *load_entry(struct app *a, const struct entry *entry,
					      struct quipu_message **owned)
{
	*owned = NULL;
	if (entry->upload || quipu_get_message(a->q, entry->id, owned, NULL))
		return entry->preview;
	return (*owned)->delivery == QUIPU_DELIVERY_PENDING ? *owned : NULL;
}

/* ---- Listing ----------------------------------------------------------------------------- */

static void print_waiting(struct app *a, const struct quipu_message *m)
{
	struct quipu_message shown = *m;
	struct buf b = BUF_INIT;

	shown.waiting = *m->waiting ? m->waiting : "queued";
	if (a->opt.json)
		view_message(a, "message", &shown);
	else
		printf("%s  … waiting: %s\n", view_outgoing(a, &b, m),
		       app_explain(a, m->conversation, shown.waiting));
	buf_release(&b);
}

int cmd_outbox(struct app *a, char **argv)
{
	struct messages it = { .query.flags = QUIPU_QUERY_CONTROL };
	int rv = app_open_chat(a, argv[0], &it.query.conversation);
	struct buf entries = BUF_INIT;

	if (rv)
		return rv;
	for (size_t i = select_entries(a, &it, NULL, true, &entries); i--;) {
		const struct entry *all = (const void *)entries.data;
		struct quipu_message *owned;
		const struct quipu_message *m = load_entry(a, &all[i], &owned);

		if (m)
			print_waiting(a, m);
		quipu_free(owned);
	}
	if (!it.status && !entries.len && !a->opt.json)
		app_notice(a, "no messages are waiting");
	buf_release(&entries);
	return messages_end(&it);
}

/* ---- Cancelling -------------------------------------------------------------------------- */

static void report_outcome(struct app *a, const struct quipu_message *m, bool too_late)
{
	struct cancellation *c = a->arg;

	c->too_late += too_late;
	if (a->opt.json)
		view_event("cancelled", "{s:o,s:o,s:b}", "conversation", view_id(m->conversation),
			   "mid", view_hex(m->mid, sizeof m->mid), "tooLate", too_late);
}

static void on_event(struct app *a, const struct quipu_event *ev)
{
	struct cancellation *c = a->arg;

	if (ev->type == QUIPU_EVENT_SETTLED && map_del(&c->awaited, ev->message->id))
		report_outcome(a, ev->message, ev->message->delivery != QUIPU_DELIVERY_REJECTED);
}

/* Appends a line to `report`, which the caller must print only after the batch is committed. */
static int cancel_entry(struct app *a, const struct entry *entry, struct buf *report,
			struct quipu_error *e)
{
	struct cancellation *c = a->arg;
	struct quipu_message *owned;
	const struct quipu_message *m = load_entry(a, entry, &owned);
	int rv = entry->upload ? quipu_cancel_upload(a->q, entry->upload, e) :
				 quipu_cancel_message(a->q, entry->id, e);

	if (!rv && m) {
		buf_puts(report, "cancelled: ");
		view_outgoing(a, report, m);
		buf_u8(report, '\n');
	}
	if (!rv && entry->id)
		map_put(&c->awaited, entry->id, c);
	quipu_free(owned);
	return rv;
}

static int cancel_entries(struct app *a, struct entry *entries, size_t n)
{
	struct buf report = BUF_INIT;
	struct quipu_error e;
	int rv = QUIPU_OK;

	quipu_batch_begin(a->q);
	for (size_t i = 0; !rv && i < n; i++) {
		rv = cancel_entry(a, &entries[i], &report, &e);
		if (n > 1 && (rv == QUIPU_ERR_DENIED || rv == QUIPU_ERR_NOT_FOUND)) {
			rv = QUIPU_OK; /* another process has sent it meanwhile */
			entries[i].preview = NULL;
		}
	}
	if (quipu_batch_end(a->q, rv ? NULL : &e) || rv)
		rv = app_report(a, &e);
	else if (report.len && !a->opt.json && !a->opt.quiet)
		fwrite(report.data, 1, report.len, stdout);
	for (size_t i = 0; !rv && i < n; i++)
		if (entries[i].preview)
			report_outcome(a, entries[i].preview, false);
	buf_release(&report);
	return rv;
}

int outbox_cancel(struct app *a, uint64_t conversation, const char *prefix)
{
	struct messages it = { .query = { .conversation = conversation,
					  .flags = QUIPU_QUERY_CONTROL } };
	struct cancellation c = { 0 };
	struct buf entries = BUF_INIT;
	size_t n = select_entries(a, &it, prefix, a->opt.all, &entries);
	int rv = it.status;

	map_init(&c.awaited);
	a->arg = &c;
	a->on_event = on_event;
	if (!rv)
		rv = n ? cancel_entries(a, (void *)entries.data, n) :
			 app_fail(a, "not-found",
				  "no %smessage to %s is waiting; see `quipu outbox`",
				  prefix ? "such " : "", view_name(a, conversation));
	buf_release(&entries);
	messages_end(&it);
	/* Only the server knows whether it has stored a message that was transmitted. */
	if (!rv && c.awaited.len)
		rv = app_try_sync(a);
	a->on_event = NULL;
	a->arg = NULL;
	if (c.too_late)
		app_notice(a,
			   "%" PRIu64 " message(s) had already been sent; texts among them are "
			   "deleted for everyone",
			   c.too_late);
	if (c.awaited.len)
		app_notice(a,
			   "%zu message(s) will not be sent again; a text that has reached the "
			   "server already is deleted for everyone when this device next connects",
			   c.awaited.len);
	map_release(&c.awaited);
	return rv;
}

int cmd_cancel(struct app *a, char **argv)
{
	uint64_t conversation;
	int rv;

	if (a->opt.message && (a->opt.all || !*a->opt.message))
		return cli_usage_error("--message needs an ID, and cannot be combined with --all");
	rv = app_open_chat(a, argv[0], &conversation);
	return rv ? rv : outbox_cancel(a, conversation, a->opt.message);
}
