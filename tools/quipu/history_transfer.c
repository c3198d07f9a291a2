/* Sends the message history to a newly linked device, and receives it there. */
#include "tools/quipu/history_transfer.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- Collecting messages from the store -------------------------------------------------- */

struct item {
	struct archive_message m; /* its content pointer is set by build_chunks() */
	size_t body_offset;	  /* in collector.bodies */
	bool encrypted, acked;	  /* stored encrypted; acknowledged by the server */
};

/* Gathers the transferable messages while the device store is scanned. */
struct collector {
	const struct history *history;
	uint64_t self; /* our account */
	struct item *item;
	size_t n, cap;
	struct map by_seq; /* sequence number of a sent message -> item index + 1 */
	struct buf bodies;
};

static struct item *add_item(struct collector *collector, const uint8_t mid[16], uint8_t cls,
			     bool encrypted, const void *body, size_t n)
{
	struct item *i;

	if (collector->n == collector->cap) {
		collector->cap = collector->cap ? 2 * collector->cap : 1024;
		collector->item = xrealloc(collector->item,
					   collector->cap * sizeof *collector->item);
	}
	i = &collector->item[collector->n++];
	memset(i, 0, sizeof *i);
	memcpy(i->m.mid, mid, 16);
	i->m.cls = cls;
	i->m.flags = encrypted ? 0 : ARCHIVE_PLAIN;
	i->m.content.n = n;
	i->encrypted = encrypted;
	i->body_offset = collector->bodies.len;
	buf_put(&collector->bodies, body, n);
	return i;
}

/* Adds a message that this device appended to its outbox. */
static void on_put(struct collector *collector, const struct client_entry *e)
{
	struct item *i = add_item(collector, e->mid, e->cls, e->encrypted, e->body, e->body_len);

	i->m.conversation = e->to;
	i->m.author = collector->self;
	i->m.seq = e->seq;
	map_put(&collector->by_seq, e->seq, (void *)(uintptr_t)collector->n);
}

/* Records the server's acknowledgment of a message that on_put() added. */
static void on_settle(struct collector *collector, const struct client_settled *d)
{
	uintptr_t position = (uintptr_t)map_get(&collector->by_seq, d->seq);

	if (!position || d->outcome != CLIENT_ACKED)
		return;
	collector->item[position - 1].acked = true;
	collector->item[position - 1].m.lamport = d->lamport;
	collector->item[position - 1].m.time_ms = d->time_ms;
}

/* Adds a message that this device received. */
static void on_record(struct collector *collector, const struct client_record *r)
{
	struct item *i = add_item(collector, r->mid, r->cls, r->form == CLIENT_ENCRYPTED, r->body,
				  r->body_len);

	/* For a message sent by another of our devices, the recipient is inside the content. */
	i->m.conversation = r->group ? r->group : r->flags & RECORD_OWN_COPY ? 0 : r->from;
	i->m.author = r->from;
	i->m.device = r->device;
	i->m.seq = r->seq;
	i->m.lamport = r->lamport;
	i->m.time_ms = r->time_ms;
	i->acked = true;
}

/* Disappearing messages are not transferred, because they could not be deleted from a chunk
 * when they expire. */
static bool is_disappearing(const struct collector *collector, const struct store_op *op)
{
	uint64_t end_ms;

	return op->kind == STORE_PUT ?
		       history_find_expiry(collector->history, 0, op->put.seq, &end_ms) :
		       op->kind == STORE_RECORD &&
			       history_find_expiry(collector->history, op->record.n, 0, &end_ms);
}

static bool on_op(void *arg, const struct store_op *op)
{
	struct collector *collector = arg;

	if (is_disappearing(collector, op))
		return true;
	if (op->kind == STORE_PUT && (op->put.cls == CLASS_MESSAGE || op->put.cls == CLASS_CONTROL))
		on_put(collector, &op->put);
	else if (op->kind == STORE_SETTLE)
		on_settle(collector, &op->settle);
	else if (op->kind == STORE_RECORD &&
		 (op->record.cls == CLASS_MESSAGE || op->record.cls == CLASS_CONTROL) &&
		 op->record.form != CLIENT_UNREADABLE)
		on_record(collector, &op->record);
	return true;
}

static int compare_newest_first(const void *a, const void *b)
{
	const struct item *x = a, *y = b;

	return x->m.lamport < y->m.lamport ? 1 : x->m.lamport > y->m.lamport ? -1 : 0;
}

/* ---- Building chunks --------------------------------------------------------------------- */

struct chunks {
	struct buf *chunk;
	uint32_t n;
	uint64_t messages;
};

/* Returns false for session control messages, which are not part of the history. */
static bool is_user_content(const struct item *i, struct content *c)
{
	if (!i->encrypted)
		return i->m.cls == CLASS_MESSAGE;
	return content_decode(c, i->m.content.p, i->m.content.n, NULL) == 0 &&
	       c->kind != CONTENT_RETRY && c->kind != CONTENT_RESET;
}

/* Appends a message, or skips an oversized one. Returns false when all chunks are full. */
static bool append_message(struct chunks *chunks, const struct archive_message *m)
{
	struct buf encoded = BUF_INIT, *last = chunks->n ? &chunks->chunk[chunks->n - 1] : NULL;

	if (m->content.n > ARCHIVE_CONTENT_MAX)
		return true;
	archive_encode_message(m, &encoded);
	if (!last || last->len + encoded.len > ARCHIVE_CHUNK_MAX) {
		if (chunks->n == ARCHIVE_CHUNKS_MAX) {
			prim_wipe_buf(&encoded);
			return false;
		}
		chunks->chunk = xrealloc(chunks->chunk, (chunks->n + 1) * sizeof *chunks->chunk);
		last = &chunks->chunk[chunks->n++];
		buf_init(last);
		buf_reserve(last, ARCHIVE_CHUNK_MAX);
	}
	buf_put(last, encoded.data, encoded.len);
	prim_wipe_buf(&encoded);
	chunks->messages++;
	return true;
}

static void build_chunks(struct app *a, struct collector *collector, const struct history *history,
			 struct chunks *chunks)
{
	struct content *c = xmalloc(sizeof *c);
	struct buf plaintext = BUF_INIT;
	bool has_space = true;
	size_t k;

	if (collector->n)
		qsort(collector->item, collector->n, sizeof *collector->item, compare_newest_first);
	for (k = 0; k < collector->n && has_space; k++) {
		struct item *i = &collector->item[k];
		const uint8_t *body = collector->bodies.data + i->body_offset;
		const struct msg *sent = history_find_outgoing(history, i->m.mid);

		buf_clear(&plaintext);
		if (!i->acked ||
		    (i->encrypted && messenger_decrypt_stored(a->vault, i->m.mid, body,
							      i->m.content.n, &plaintext)))
			continue;
		i->m.content = i->encrypted ? span_of(plaintext.data, plaintext.len) :
					      span_of(body, i->m.content.n);
		if (!is_user_content(i, c))
			continue;
		if (!i->m.conversation)
			i->m.conversation = i->encrypted ? c->conversation : 0;
		if (i->m.author == collector->self && sent)
			i->m.flags |= (sent->delivered ? ARCHIVE_DELIVERED : 0) |
				      (sent->read ? ARCHIVE_READ : 0);
		if (i->m.author == collector->self && !i->m.device)
			i->m.device = a->profile.device;
		has_space = append_message(chunks, &i->m);
	}
	prim_wipe_buf(&plaintext);
	free(c);
}

static int collect_history(struct app *a, struct chunks *chunks, struct err *e)
{
	struct history history;
	struct collector collector = { .self = a->profile.account, .history = &history };
	char *path = app_store_path(&a->profile);
	int rv;

	map_init(&collector.by_seq);
	history_init(&history, a->vault);
	rv = history_load(&history, &a->profile, e); /* provides receipts and expiry times */
	if (!rv)
		rv = store_file_scan(path, on_op, &collector, e);
	if (!rv)
		build_chunks(a, &collector, &history, chunks);
	if (!rv && chunks->n == 0) { /* an empty chunk signals an empty history */
		chunks->chunk = xcalloc(1, sizeof *chunks->chunk);
		chunks->n = 1;
	}
	history_release(&history);
	map_release(&collector.by_seq);
	buf_release(&collector.bodies);
	free(collector.item);
	free(path);
	return rv;
}

/* ---- Sending ----------------------------------------------------------------------------- */

struct transfer_sender {
	uv_timer_t start_timer; /* starts the transfer outside the engine's callbacks */
	uint32_t device;
	bool started;
};

static void on_sent(struct app *a, const struct client_event *ev)
{
	struct transfer_sender *s = a->arg;

	if (ev->type != CLIENT_EV_SETTLED || !s->started)
		return;
	if (ev->settled->outcome == CLIENT_REJECTED && ev->settled->to == a->profile.account)
		app_stop(a, app_fail(a->opt, ev->settled->problem,
				     "cannot transfer the history: %s; retry with `quipu link "
				     "history %u`",
				     app_explain_problem(ev->settled->problem), s->device));
	if (client_outbox_len(a->client) == 0)
		app_stop(a, APP_OK);
}

static int send_chunks(struct app *a, struct chunks *chunks, uint32_t device, struct err *e)
{
	uint32_t i;
	int rv = 0;

	for (i = 0; i < chunks->n; i++) {
		const struct archive_header h = { device, i, chunks->n };
		struct content c = { .kind = CONTENT_HISTORY };
		struct buf b = BUF_INIT;
		uint64_t seq;

		buf_reserve(&b, chunks->chunk[i].len + 32);
		archive_encode_header(&h, &b);
		buf_put(&b, chunks->chunk[i].data, chunks->chunk[i].len);
		c.data = span_of(b.data, b.len);
		if (!rv)
			rv = messenger_send(a->messenger, a->profile.account, &c,
					    HISTORY_TRANSFER_TTL_S, &seq, e);
		prim_wipe_buf(&b);
		prim_wipe_buf(&chunks->chunk[i]);
	}
	free(chunks->chunk);
	return rv;
}

static void on_start_timer(uv_timer_t *t)
{
	struct app *a = t->data;
	struct client_store *store = store_file_store(a->store);
	struct transfer_sender *s = a->arg;
	struct chunks chunks = { 0 };
	struct err e;

	s->started = true;
	if (store->ops->sync(store, &e) || collect_history(a, &chunks, &e) ||
	    send_chunks(a, &chunks, s->device, &e)) {
		app_stop(a, app_fail(a->opt, "history", "cannot transfer the history: %s", e.msg));
		return;
	}
	if (a->opt->json)
		view_print_json(stdout, json_pack("{s:s,s:I,s:I}", "event", "history", "messages",
						  (json_int_t)chunks.messages, "pieces",
						  (json_int_t)chunks.n));
	else if (chunks.messages && !a->opt->quiet)
		printf("Transferring %" PRIu64
		       " messages. If interrupted, the transfer resumes on the next "
		       "connection.\n",
		       chunks.messages);
	fflush(stdout);
	app_kick(a);
}

/* Starts after the inbox is fully received, so that the history includes the newest messages. */
static void on_caught_up(struct app *a)
{
	struct transfer_sender *s = a->arg;

	if (!s->started && !uv_is_active((uv_handle_t *)&s->start_timer))
		uv_timer_start(&s->start_timer, on_start_timer, 0, 0);
}

int history_transfer_send(struct app *a, uint32_t device)
{
	static struct transfer_sender s; /* static because the timer lives until app_close() */

	s = (struct transfer_sender){ .device = device };
	AZ(uv_timer_init(&a->loop, &s.start_timer));
	s.start_timer.data = a;
	a->arg = &s;
	a->event = on_sent;
	a->caught_up = on_caught_up;
	return app_run(a);
}

/* ---- Receiving --------------------------------------------------------------------------- */

struct transfer_receiver {
	struct app app;
	uv_timer_t idle;
	uint32_t n_received, n_chunks;
	uint64_t messages;
	bool received[ARCHIVE_CHUNKS_MAX];
};

/* Gives up waiting, but only once our keys are published: nothing can arrive before that. */
static void on_idle(uv_timer_t *t)
{
	struct app *a = t->data;

	if (messenger_ready(a->messenger))
		app_stop(a, APP_OK);
	else
		uv_timer_start(t, on_idle, HISTORY_TRANSFER_IDLE_MS, 0);
}

/* If `r` is a history chunk, decodes its header, points `at` to its first message and returns
 * true. */
static bool decode_chunk(const struct client_record *r, struct content *c, struct cursor *at,
			 struct archive_header *h)
{
	return r->cls == CLASS_STATE && r->form == CLIENT_ENCRYPTED &&
	       content_decode(c, r->body, r->body_len, NULL) == 0 && c->kind == CONTENT_HISTORY &&
	       archive_open(at, h, c->data.p, c->data.n) == 0;
}

static void on_receiver_event(struct app *a, const struct client_event *ev)
{
	struct transfer_receiver *r = a->arg;
	struct archive_header h;
	struct content *c;
	struct archive_message m;
	struct cursor at;

	if (ev->type != CLIENT_EV_RECORD)
		return;
	c = xmalloc(sizeof *c);
	if (decode_chunk(ev->record, c, &at, &h) && !r->received[h.index]) {
		r->received[h.index] = true;
		r->n_received++;
		r->n_chunks = h.n_chunks;
		while (archive_next(&at, &m))
			r->messages++;
		uv_timer_start(&r->idle, on_idle, HISTORY_TRANSFER_IDLE_MS, 0);
	}
	free(c);
	if (r->n_chunks && r->n_received == r->n_chunks)
		app_stop(a, APP_OK);
}

int history_transfer_receive(const struct options *o)
{
	struct transfer_receiver *r = xcalloc(1, sizeof *r);
	bool complete;
	int rv = app_open(&r->app, o, on_receiver_event, r);

	if (rv) {
		free(r);
		return rv;
	}
	AZ(uv_timer_init(&r->app.loop, &r->idle));
	r->idle.data = &r->app;
	uv_timer_start(&r->idle, on_idle, HISTORY_TRANSFER_IDLE_MS, 0);
	app_run(&r->app);
	complete = r->n_chunks && r->n_received == r->n_chunks;
	if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:I,s:b}", "event", "history", "messages",
						  (json_int_t)r->messages, "complete", complete));
	else if (!o->quiet && (r->messages || !complete))
		printf("Received %" PRIu64 " earlier messages%s\n", r->messages,
		       complete ? "." :
				  ". The rest will arrive after both devices have been online.");
	app_close(&r->app);
	/* Linking has succeeded even if the transfer timed out. */
	rv = r->app.status == APP_TIMEOUT ? APP_OK : r->app.status;
	free(r);
	return rv;
}

void history_transfer_learn_names(struct app *a, const struct client_record *r)
{
	struct content *c = xmalloc(sizeof *c);
	struct archive_header h;
	struct archive_message m;
	struct cursor at;

	if (decode_chunk(r, c, &at, &h))
		while (archive_next(&at, &m)) {
			const struct client_record record = {
				.from = m.author,
				.group = m.conversation,
				.cls = m.cls,
				.form = CLIENT_ENCRYPTED,
				.body = m.content.p,
				.body_len = (uint32_t)m.content.n,
			};

			if (is_group_id(m.conversation) && !(m.flags & ARCHIVE_PLAIN))
				groups_learn_name(a, &record);
		}
	free(c);
}
