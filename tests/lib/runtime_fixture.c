/* A libquipu device without a network. See runtime_fixture.h. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "tests/lib/engine_fixture.h"
#include "tests/lib/runtime_fixture.h"

#include <inttypes.h>
#include <stdio.h>

#define START_MS 1800000000000ull

static uint64_t mono_us(struct clock *c)
{
	return (((struct runtime_fixture *)c)->now_ms - START_MS + 1) * 1000;
}

static uint64_t wall_ms(struct clock *c)
{
	const struct runtime_fixture *f = (struct runtime_fixture *)c;

	return f->now_ms + (uint64_t)f->clock_error_ms;
}

/* ---- The host ---------------------------------------------------------------------------- */

static void wake(struct runtime_host *h)
{
	((struct runtime_process *)h)->woken = true;
}

/* No request is ever answered. */
static void *request(struct runtime_host *h, const struct client_request *r,
		     void (*done)(void *arg, const struct client_response *response,
				  const char *error),
		     void *arg)
{
	struct runtime_fixture *f = ((struct runtime_process *)h)->fixture;

	(void)r;
	f->last_request.done = done;
	f->last_request.arg = arg;
	f->in_flight++;
	f->requests++;
	return h;
}

static void *start_transfer(struct runtime_host *h, const struct client_request *r,
			    const struct attachment_stream *stream)
{
	struct runtime_fixture *f = ((struct runtime_process *)h)->fixture;
	struct runtime_transfer *t = f->transfers;

	while (*t->path)
		AN(++t < f->transfers + sizeof f->transfers / sizeof *t);
	snprintf(t->path, sizeof t->path, "%s", r->path);
	t->stream = *stream;
	return t;
}

static void cancel_transfer(struct runtime_host *h, void *transfer)
{
	(void)h;
	*((struct runtime_transfer *)transfer)->path = 0;
}

void runtime_fixture_respond(struct runtime_transfer *t, unsigned status, struct bytes body)
{
	struct client_response response;
	char header[80];
	int rv;

	snprintf(header, sizeof header, "HTTP/1.1 %u\r\nContent-Type: application/%s\r\n\r\n",
		 status, status < 300 ? "octet-stream" : "problem+json");
	client_response_init(&response);
	response.on_body = t->stream.on_body;
	response.arg = t->stream.arg;
	rv = client_response_parse(&response, header, body.data, body.len, NULL);
	*t->path = 0;
	t->stream.done(t->stream.arg, rv ? NULL : &response, rv ? "aborted" : "");
	client_response_release(&response);
}

static void cancel(struct runtime_host *h, void *handle)
{
	(void)handle;
	((struct runtime_process *)h)->fixture->in_flight--;
}

static void discard_connections(struct runtime_host *h, bool unresponsive)
{
	(void)unresponsive;
	((struct runtime_process *)h)->fixture->discards++;
}

static void attach(struct runtime_host *h, struct delivery_engine *engine)
{
	(void)h;
	(void)engine;
}

static void ignore(struct runtime_host *h)
{
	(void)h;
}

static int lock(struct runtime_host *h, bool wait, struct err *e)
{
	struct runtime_process *p = (struct runtime_process *)h;

	(void)wait;
	if (p->fixture->lock_holder)
		return err_set(e, ERR_LOCKED, "another process holds the device");
	p->fixture->lock_holder = p;
	return 0;
}

static void unlock(struct runtime_host *h)
{
	((struct runtime_process *)h)->fixture->lock_holder = NULL;
}

static bool lock_wanted(struct runtime_host *h)
{
	return ((struct runtime_process *)h)->fixture->lock_wanted;
}

static const struct runtime_host_ops host_ops = {
	.wake = wake,
	.request = request,
	.cancel = cancel,
	.discard_connections = discard_connections,
	.attach = attach,
	.detach = ignore,
	.pump = ignore,
	.lock = lock,
	.unlock = unlock,
	.lock_wanted = lock_wanted,
};

/* ---- Processes --------------------------------------------------------------------------- */

static const char *terminate(struct buf *b)
{
	*buf_reserve(b, 1) = 0;
	return (const char *)b->data;
}

static void describe(struct buf *b, const struct quipu_message *m)
{
	size_t i;

	if (m->kind == QUIPU_MESSAGE_GAP)
		buf_printf(b, "gap:%" PRIu64 "-%" PRIu64, m->inbox_number, m->gap_end);
	else if (m->kind == QUIPU_MESSAGE_TIMER)
		buf_printf(b, "timer:%u", m->timer_s);
	else if (m->kind == QUIPU_MESSAGE_IDENTITY_CHANGE)
		buf_puts(b, "identity");
	else if (m->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		buf_printf(b, "change:%u", m->change->epoch);
	else
		buf_puts(b, m->deleted_by			   ? "-" :
			    m->kind == QUIPU_MESSAGE_UNDECRYPTABLE ? "?" :
			    m->kind == QUIPU_MESSAGE_UNSUPPORTED   ? "!" :
			    m->kind == QUIPU_MESSAGE_CORRUPT	   ? "#" :
			    m->kind == QUIPU_MESSAGE_DELETE	   ? "delete" :
								     m->text);
	buf_puts(b, m->edited ? "*" : "");
	for (i = 0; i < m->n_reactions; i++)
		buf_printf(b, "+%s", m->reactions[i].emoji);
	if (m->delivery == QUIPU_DELIVERY_REJECTED)
		buf_printf(b, "/%s", m->problem);
}

static void on_event(struct quipu *q, const struct quipu_event *event, void *arg)
{
	struct runtime_process *p = arg;

	if (p->on_event)
		p->on_event(q, event, p);
	if (event->type == QUIPU_EVENT_EXPIRED)
		buf_puts(&p->events, "expired\n");
	if (event->type == QUIPU_EVENT_SECURITY ||
	    (event->type == QUIPU_EVENT_WARNING && strcmp(event->error->name, "storage-low") == 0))
		buf_printf(&p->events, "%s\n", event->error->name);
	if (!event->message)
		return;
	if (p->defer_at && strcmp(event->message->text, p->defer_at) == 0) {
		quipu_defer_messages(q);
		return;
	}
	p->cursor = event->cursor;
	if (q->consumer && !p->withhold_acks)
		quipu_acknowledge(q, event->cursor, NULL);
	buf_puts(&p->events, event->type == QUIPU_EVENT_MESSAGE ? "message " :
			     event->type == QUIPU_EVENT_SETTLED ? "settled " :
								  "updated ");
	describe(&p->events, event->message);
	buf_puts(&p->events, "\n");
}

void runtime_process_open(struct runtime_process *p, struct runtime_fixture *f,
			  const char *consumer)
{
	const struct quipu_options options = {
		.consumer = consumer, .send_receipts = p == &f->main, .on_event = on_event, .arg = p
	};
	struct runtime_config config = { .modules = api_modules,
					 .host = &p->host.base,
					 .attachments = &f->attachment_ops,
					 .options = &options,
					 .db = f->db,
					 .vault = f->vault,
					 .clock = &f->clock,
					 .rand = &f->rand,
					 .message_mode = true,
					 .format = f->format,
					 .name = "test" };
	struct buf token = BUF_INIT;
	char claims[64];

	*p = (struct runtime_process){ .host = { { &host_ops }, &f->files }, .fixture = f };
	snprintf(claims, sizeof claims, "{\"sub\":\"%016x\",\"did\":1}", RUNTIME_FIXTURE_ACCOUNT);
	buf_puts(&token, "e30.");
	base64url_put(&token, claims, strlen(claims));
	buf_puts(&token, ".c2ln");
	config.token = terminate(&token);
	AZ(runtime_open(&p->q, &config, NULL));
	buf_release(&token);
}

void runtime_process_run(struct runtime_process *p)
{
	unsigned rounds = 0;

	do {
		AN(rounds++ < 100);
		p->woken = false;
		runtime_run(p->q);
	} while (p->woken || runtime_deadline_us(p->q) <= clock_us(&p->fixture->clock));
}

void runtime_process_close(struct runtime_process *p)
{
	runtime_close(p->q);
	buf_release(&p->events);
}

const char *runtime_fixture_events(struct runtime_process *p)
{
	runtime_process_run(p);
	terminate(&p->events);
	buf_clear(&p->events);
	return (const char *)p->events.data;
}

static void open_main(struct runtime_fixture *f)
{
	static const struct runtime_op_type hold = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACCOUNT | RUNTIME_DEVICE };

	runtime_process_open(&f->main, f, NULL);
	f->q = f->main.q;
	AN(runtime_op_start(f->q, &hold, NULL));
	runtime_process_run(&f->main);
}

void runtime_fixture_init(struct runtime_fixture *f, uint64_t seed)
{
	*f = (struct runtime_fixture){ .clock = { .mono_us = mono_us, .wall_ms = wall_ms },
				       .now_ms = START_MS };
	rand_seeded(&f->rand, seed);
	f->attachment_ops = memory_files_ops();
	f->attachment_ops.request = start_transfer;
	f->attachment_ops.cancel = cancel_transfer;
	f->vault = vault_new(&f->rand);
	AZ(db_open(&f->db, NULL, f->vault, &f->rand, NULL));
	open_main(f);
}

void runtime_fixture_release(struct runtime_fixture *f)
{
	runtime_process_close(&f->main);
	db_close(f->db);
	vault_free(f->vault);
	memory_files_release(&f->files);
}

void runtime_fixture_restart(struct runtime_fixture *f, uint64_t down_ms)
{
	runtime_process_close(&f->main);
	f->now_ms += down_ms;
	open_main(f);
}

void runtime_fixture_advance(struct runtime_fixture *f, uint64_t ms)
{
	f->now_ms += ms;
	runtime_process_run(&f->main);
	AZ(db_error(f->db));
}

void runtime_fixture_go_live(struct runtime_fixture *f)
{
	struct engine_fixture gateway = { .client = f->q->engine, .server_ms = f->now_ms };

	AZ(runtime_enter(f->q, 0, NULL));
	device_go_live(&gateway);
	buf_release(&gateway.message);
	AZ(runtime_leave(f->q, 0, NULL));
}

/* ---- Messages ---------------------------------------------------------------------------- */

struct client_record runtime_fixture_record(struct runtime_fixture *f, uint64_t from,
					    uint64_t conversation)
{
	struct client_record r = { .n = ++f->inbox,
				   .from = from,
				   .device = 2,
				   .lamport = ++f->lamport,
				   .time_ms = f->now_ms,
				   .group = is_group_id(conversation) ? conversation : 0,
				   .cls = CLASS_MESSAGE,
				   .form = CLIENT_ENCRYPTED };

	rand_fill(&f->rand, r.mid, sizeof r.mid);
	return r;
}

static void check_database(struct runtime_fixture *f)
{
	if (db_error(f->db))
		fprintf(stderr, "%s\n", db_error(f->db)->msg);
	AZ(db_error(f->db));
}

void runtime_fixture_deliver_encoded(struct runtime_fixture *f, struct client_record r,
				     struct bytes body)
{
	const struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = &r };
	struct content decoded, *c = NULL;

	r.body = bytes_of(body.data, body.len);
	if (r.form == CLIENT_ENCRYPTED && content_read(&decoded, &f->format, body))
		c = &decoded;
	delivery_advance_clock(f->q->engine, r.lamport);
	AZ(runtime_enter(f->q, 0, NULL));
	numbers_module.on_delivery(f->q, &ev, c);
	timeline_module.on_delivery(f->q, &ev, c);
	calls_module.on_delivery(f->q, &ev, c);
	attachments_module.on_delivery(f->q, &ev, c);
	check_database(f);
	AZ(runtime_leave(f->q, 0, NULL));
}

void runtime_fixture_deliver(struct runtime_fixture *f, struct client_record r, struct content *c)
{
	struct buf body = BUF_INIT;

	if (c) {
		r.cls = (uint8_t)content_class(c->kind);
		memcpy(c->mid, r.mid, sizeof c->mid);
		AZ(content_encode(c, &body, NULL));
	}
	runtime_fixture_deliver_encoded(
		f, r, c ? bytes_of(body.data, body.len) : bytes_of(r.body.data, r.body.len));
	buf_release(&body);
}

void runtime_fixture_engine_event(struct runtime_fixture *f, const struct delivery_event *ev)
{
	AZ(runtime_enter(f->q, 0, NULL));
	timeline_module.on_delivery(f->q, ev, NULL);
	calls_module.on_delivery(f->q, ev, NULL);
	check_database(f);
	AZ(runtime_leave(f->q, 0, NULL));
}

static void settle(struct runtime_fixture *f, uint64_t id, struct client_settled *d)
{
	struct quipu_message *m;

	runtime_fixture_advance(f, 0);
	AZ(quipu_get_message(f->q, id, &m, NULL));
	d->id = d->seq = db_scalar(f->q->db, "SELECT seq FROM messages WHERE id = ?", "i", id);
	d->to = m->conversation;
	d->composed_ms = m->time_ms;
	memcpy(d->mid, m->mid, sizeof d->mid);
	quipu_free(m);
	runtime_fixture_engine_event(
		f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = d });
}

void runtime_fixture_accept_at(struct runtime_fixture *f, uint64_t id, uint64_t server_ms)
{
	struct client_settled d = { .outcome = CLIENT_ACKED, .time_ms = server_ms };

	runtime_fixture_advance(f, 0);
	/* The server's timestamp exceeds the clock that the device sent. */
	if (f->lamport < delivery_lamport(f->q->engine))
		f->lamport = delivery_lamport(f->q->engine);
	d.lamport = ++f->lamport;
	settle(f, id, &d);
}

void runtime_fixture_settle(struct runtime_fixture *f, uint64_t id, const char *problem)
{
	if (problem)
		settle(f, id,
		       &(struct client_settled){ .outcome = CLIENT_REJECTED, .problem = problem });
	else
		runtime_fixture_accept_at(f, id, f->now_ms);
}

uint64_t runtime_fixture_send(struct runtime_fixture *f, uint64_t to, const char *text)
{
	struct quipu_sent sent;

	AZ(quipu_send(f->q, to, &(struct quipu_draft){ .text = text }, &sent, NULL));
	return sent.id;
}

const char *runtime_fixture_page(struct quipu *q, struct quipu_query query)
{
	static char text[4096];
	struct buf b = BUF_INIT;
	struct quipu_error error;
	struct quipu_page *page;
	size_t i;

	if (quipu_get_messages(q, &query, &page, &error)) {
		snprintf(text, sizeof text, "error: %s", error.message);
		return text;
	}
	for (i = 0; i < page->n; i++) {
		buf_puts(&b, i ? " " : "");
		describe(&b, &page->items[i]);
	}
	snprintf(text, sizeof text, "%s", terminate(&b));
	quipu_free(page);
	buf_release(&b);
	return text;
}
