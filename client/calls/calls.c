/* Implements client/quipu_calls.h by connecting the state machine to the engine and the timeline.
 *
 * A call lives in memory. While this device takes part in one, DB_VALUE_CALL holds the status that
 * ends it: peer u64, caller u64, message ID (16), outcome u8. The next holder of the device sends
 * that status, so the peer does not wait for a process that has exited. */
#include "base/alloc.h"
#include "base/codec/utf8.h"
#include "client/calls/machine.h"
#include "client/contacts/contact_list.h"
#include "client/runtime/runtime.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/model/call_records.h"

#include <inttypes.h>
#include <stdlib.h>

#define SIGNAL_TTL_S 120 /* the maximum of CLASS_CALL */
#define LOST_CALL_SIZE 33

static_assert(QUIPU_CALL_DATA_MAX == CONTENT_TEXT_MAX &&
		      (int)QUIPU_OUTCOME_ANSWERED == (int)CONTENT_OUTCOME_MAX,
	      "the limits of the API are those of the content format");

struct calls {
	struct call_machine machine; /* must be first */
	struct quipu *q;
	bool enabled, abandoning;
	bool changed;		     /* since `published` was copied from the machine */
	struct quipu_call published; /* the call as the application sees it */
};

/* ---- The machine's callbacks ------------------------------------------------------------- */

static void send_status(struct call_machine *m, uint64_t to, struct content *status)
{
	uint64_t id;

	timeline_queue(((struct calls *)m)->q, to, status, 0, &id, NULL);
}

static void store_lost_status(struct calls *c)
{
	const struct call_machine *m = &c->machine;
	uint8_t value[LOST_CALL_SIZE];

	put_u64(value, m->call.peer);
	put_u64(value + 8, m->call.outgoing ? m->account : m->call.peer);
	memcpy(value + 16, m->mid, sizeof m->mid);
	value[32] = (uint8_t)call_machine_outcome_if_lost(m);
	db_value_put(c->q->db, DB_VALUE_CALL, 0, value, value[32] ? sizeof value : 0);
}

static void send_lost_status(struct calls *c)
{
	struct content status = { .kind = CONTENT_CALL_STATUS };
	struct buf b = BUF_INIT;

	if (db_value_get(c->q->db, DB_VALUE_CALL, 0, &b) == 0 && b.len == LOST_CALL_SIZE) {
		status.ref.sender = get_u64(b.data + 8);
		memcpy(status.ref.mid, b.data + 16, sizeof status.ref.mid);
		status.call.outcome = b.data[32];
		send_status(&c->machine, get_u64(b.data), &status);
		db_value_put(c->q->db, DB_VALUE_CALL, 0, NULL, 0);
	}
	buf_release(&b);
}

static void on_state(struct call_machine *m)
{
	struct calls *c = (struct calls *)m;

	c->changed = true;
	if (!c->abandoning)
		store_lost_status(c);
}

/* A call rings only after the inbox has been fetched, because a later record may end it. */
static void publish(struct calls *c)
{
	const struct quipu_call *call = &c->machine.call;
	struct delivery_engine *engine = c->q->engine;

	if (!c->changed || (call->state == QUIPU_CALL_RINGING && engine &&
			    delivery_state(engine) == DELIVERY_CATCHUP))
		return;
	c->changed = false;
	/* A call that ended before the application saw it is of no interest. */
	if (call->state == QUIPU_CALL_ENDED &&
	    (c->published.state == QUIPU_CALL_NONE || c->published.state == QUIPU_CALL_ENDED))
		return;
	c->published = *call;
	runtime_emit(c->q, &(struct quipu_event){ .type = QUIPU_EVENT_CALL, .id = call->id });
}

static void on_data(struct call_machine *m, struct bytes text)
{
	struct calls *c = (struct calls *)m;
	char *copy = memcpy(xcalloc(1, text.len + 1), text.data, text.len);

	publish(c);
	runtime_emit(c->q, &(struct quipu_event){
				   .type = QUIPU_EVENT_CALL_DATA, .id = m->call.id, .name = copy });
	free(copy);
}

/* ---- The module's hooks ------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	static const struct call_machine_ops ops = { send_status, on_state, on_data };

	q->calls = xcalloc(1, sizeof *q->calls);
	q->calls->machine.ops = &ops;
	q->calls->q = q;
}

static void on_close(struct quipu *q)
{
	free(q->calls);
}

static void on_started(struct quipu *q)
{
	q->calls->machine.account = q->account;
	q->calls->machine.device = q->device;
	send_lost_status(q->calls);
}

/* The stored status remains for the next holder. */
static void on_stopping(struct quipu *q)
{
	q->calls->abandoning = true;
	call_machine_abandon(&q->calls->machine);
	q->calls->abandoning = false;
	publish(q->calls);
}

static void on_ring(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct call_invitation ring = { .caller = r->from, .device = r->device };

	memcpy(ring.mid, c->ref.mid, sizeof ring.mid);
	if (q->calls->enabled && r->device && r->from != q->account && c->ref.sender == r->from &&
	    !contacts_is_blocked(q, r->from) && timeline_find_open_call(q, &ring))
		call_machine_on_ring(&q->calls->machine, &ring, clock_us(q->clock));
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	struct call_machine *m = &q->calls->machine;

	if (ev->type == DELIVERY_EV_SETTLED)
		call_machine_on_settled(m, ev->settled->mid, ev->settled->outcome == CLIENT_ACKED);
	if (ev->type != DELIVERY_EV_RECORD || !c || ev->record->group)
		return;
	if (c->kind == CONTENT_CALL_RING)
		on_ring(q, ev->record, c);
	else
		call_machine_on_content(m, ev->record->from, ev->record->device, c,
					clock_us(q->clock));
}

static int send_signal(struct quipu *q, enum content_kind kind, const char *text, struct err *e)
{
	struct content c = call_machine_content(&q->calls->machine, kind);
	uint64_t seq;

	c.text = bytes_text(text);
	return sessions_send(q->sessions, q->calls->machine.call.peer, &c, SIGNAL_TTL_S, &seq, e);
}

static void on_poll(struct quipu *q)
{
	struct call_machine *m = &q->calls->machine;

	if (clock_us(q->clock) >= call_machine_deadline_us(m)) {
		call_machine_tick(m, clock_us(q->clock));
		timeline_announce_call(q, m->call.id);
	}
	/* If this fails, the call times out. */
	if (m->signal_due)
		send_signal(q, m->signal_due, "", NULL);
	m->signal_due = 0;
	publish(q->calls);
}

/* A stopped device is not polled, so its call would never time out. */
static void on_committed(struct quipu *q)
{
	if (!runtime_is_polling(q) && call_machine_in_call(&q->calls->machine))
		on_stopping(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	const struct call_machine *m = &q->calls->machine;

	if (!runtime_is_polling(q))
		return UINT64_MAX;
	return m->signal_due ? 0 : call_machine_deadline_us(m);
}

const struct runtime_module calls_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.stopping = on_stopping,
	.on_delivery = on_delivery,
	.poll = on_poll,
	.committed = on_committed,
	.deadline_us = deadline_us,
};

/* ---- The API ----------------------------------------------------------------------------- */

void quipu_enable_calls(struct quipu *q)
{
	q->calls->enabled = true;
}

const struct quipu_call *quipu_get_call(struct quipu *q)
{
	return &q->calls->published;
}

static int leave(struct quipu *q, int rv, struct quipu_error *error)
{
	publish(q->calls);
	return runtime_leave(q, rv, error);
}

static int start_call(struct quipu *q, uint64_t account, bool video, struct quipu_error *error)
{
	struct content c = { .kind = CONTENT_CALL, .flags = video ? CONTENT_VIDEO : 0 };
	uint64_t id;
	int rv;

	if (!account || is_group_id(account) || account == q->account)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot call %016" PRIx64 ": it is not another account",
				    account);
	if (contacts_is_blocked(q, account))
		return runtime_fail(error, QUIPU_ERR_DENIED, "denied",
				    "cannot call %016" PRIx64 ": the account is blocked", account);
	if (call_machine_in_call(&q->calls->machine))
		return runtime_fail(error, QUIPU_ERR_BUSY, "busy",
				    "cannot call %016" PRIx64 ": another call is in progress",
				    account);
	rand_fill(q->rand, c.mid, sizeof c.mid);
	rv = timeline_queue(q, account, &c, 0, &id, error);
	if (!rv)
		call_machine_start(&q->calls->machine, id, c.mid, account, video,
				   clock_us(q->clock));
	return rv;
}

int quipu_call_start(struct quipu *q, uint64_t account, bool video, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_CONNECT, error);

	return rv ? rv : leave(q, start_call(q, account, video, error), error);
}

static int reject_state(const char *verb, uint64_t id, struct quipu_error *error)
{
	return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
			    "cannot %s call %" PRIu64 ": no such call is in a suitable state", verb,
			    id);
}

int quipu_call_answer(struct quipu *q, uint64_t id, struct quipu_error *error)
{
	struct call_machine *m = &q->calls->machine;
	int rv = runtime_enter(q, RUNTIME_ACTIVE, error);

	if (rv)
		return rv;
	if (id != m->call.id || !call_machine_answer(m, clock_us(q->clock)))
		rv = reject_state("answer", id, error);
	return leave(q, rv, error);
}

int quipu_call_end(struct quipu *q, uint64_t id, bool failed, struct quipu_error *error)
{
	struct call_machine *m = &q->calls->machine;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);

	if (rv)
		return rv;
	if (id != m->call.id || !call_machine_end(m, failed, clock_us(q->clock)))
		rv = reject_state("end", id, error);
	return leave(q, rv, error);
}

static int send_data(struct quipu *q, uint64_t id, const char *text, struct quipu_error *error)
{
	const struct quipu_call *call = &q->calls->machine.call;
	size_t size = strlen(text);
	struct err e;

	if (id != call->id || call->state != QUIPU_CALL_ACTIVE)
		return reject_state("send data in", id, error);
	if (!size || size > QUIPU_CALL_DATA_MAX || !utf8_valid(text, size))
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot send call data: it must be 1 to %d bytes of UTF-8",
				    QUIPU_CALL_DATA_MAX);
	/* While the outbox has room the timeline's queue is empty, so the data cannot overtake the
	 * CALL_STATUS that selects its recipient. */
	if (!delivery_has_room(q->engine, call->peer, false) ||
	    delivery_backlog(q->engine, call->peer) >= DELIVERY_BACKLOG)
		return runtime_fail(error, QUIPU_ERR_BUSY, "busy",
				    "cannot send call data: too many messages are waiting");
	return send_signal(q, CONTENT_CALL_DATA, text, &e) ? runtime_fail_err(error, &e) : QUIPU_OK;
}

int quipu_call_send(struct quipu *q, uint64_t id, const char *text, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACTIVE, error);

	return rv ? rv : runtime_leave(q, send_data(q, id, text, error), error);
}
