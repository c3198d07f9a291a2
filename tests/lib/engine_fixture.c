/* Fixture for tests of the client engine. See engine_fixture.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/lib/engine_fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static uint64_t fixture_mono_us(struct clock *c)
{
	return ((struct engine_fixture *)c)->now_us;
}

static uint64_t fixture_wall_ms(struct clock *c)
{
	return 1700000000000ull + ((struct engine_fixture *)c)->now_us / 1000;
}

static void on_event(void *arg, const struct delivery_event *ev)
{
	struct engine_fixture *d = arg;
	struct device_event *o;

	if (d->n_events == d->cap_events) {
		d->cap_events = d->cap_events ? 2 * d->cap_events : 16;
		d->events = xrealloc(d->events, d->cap_events * sizeof *d->events);
	}
	o = &d->events[d->n_events++];
	memset(o, 0, sizeof *o);
	o->type = ev->type;
	o->state = ev->state;
	o->from = ev->from;
	o->to = ev->to;
	o->long_absence = ev->long_absence;
	o->no_message = ev->no_message;
	o->n_records = ev->n_records;
	if (ev->reason)
		snprintf(o->reason, sizeof o->reason, "%s", ev->reason);
	if (ev->record) {
		o->n = ev->record->n;
		o->flags = ev->record->flags;
		memcpy(o->mid, ev->record->mid, 16);
	}
	if (ev->settled) {
		o->seq = ev->settled->seq;
		o->outcome = ev->settled->outcome;
		o->dup = ev->settled->dup;
		memcpy(o->mid, ev->settled->mid, 16);
		if (ev->settled->problem)
			snprintf(o->reason, sizeof o->reason, "%s", ev->settled->problem);
	}
}

void engine_fixture_init(struct engine_fixture *d, uint64_t seed)
{
	memset(d, 0, sizeof *d);
	d->clock.mono_us = fixture_mono_us;
	d->clock.wall_ms = fixture_wall_ms;
	d->now_us = 1000000;
	rand_seeded(&d->rand, seed);
	store_mem_init(&d->mem);
}

void engine_fixture_release(struct engine_fixture *d)
{
	delivery_free(d->client);
	store_mem_release(&d->mem);
	buf_release(&d->message);
	free(d->events);
}

void device_open(struct engine_fixture *d)
{
	static const char *const gateways[] = { "ws://a.example:1", "ws://b.example:2" };
	struct delivery_config cfg = {
		.account = DEVICE_ACCOUNT,
		.device = 1,
		.token = "token",
		.agent = "test/1",
		.message_mode = !d->byte_mode,
		.detect_rollback = d->detect_rollback,
		.clock = &d->clock,
		.rand = &d->rand,
		.store = &d->mem.store,
		.event = on_event,
		.arg = d,
		.gateways = gateways,
		.n_gateways = d->byte_mode ? 2 : 0,
	};

	AZ(delivery_open(&d->client, &cfg, NULL));
}

void device_crash(struct engine_fixture *d, size_t survive)
{
	delivery_free(d->client);
	store_mem_crash(&d->mem, survive);
	device_open(d);
}

void device_advance_ms(struct engine_fixture *d, uint64_t ms)
{
	d->now_us += ms * 1000;
	delivery_tick(d->client);
}

void device_connect(struct engine_fixture *d)
{
	if (delivery_deadline_us(d->client) > d->now_us)
		d->now_us = delivery_deadline_us(d->client);
	AN(delivery_wants_dial(d->client));
	delivery_on_connect(d->client);
}

void device_go_live(struct engine_fixture *d)
{
	struct wire w;

	device_connect(d);
	device_expect(d, WIRE_HELLO);
	gateway_send_welcome(d, wire_has(&d->w, W_CURSOR), "new", delivery_cursor(d->client));
	wire_start(&w, WIRE_CAUGHT_UP);
	wire_set(&w, W_N, delivery_cursor(d->client));
	gateway_send_frame(d, &w);
	AN(delivery_state(d->client) == DELIVERY_LIVE);
}

void device_disconnect(struct engine_fixture *d)
{
	delivery_on_closed(d->client, 0);
}

bool device_next_frame(struct engine_fixture *d)
{
	struct err e;

	buf_clear(&d->message);
	if (!delivery_next_message(d->client, &d->message))
		return false;
	AZ(wire_decode(&d->w, WIRE_CBOR, WIRE_CLIENT, d->message.data, d->message.len, NULL, &e));
	if (d->w.u[W_T] == WIRE_SEND)
		d->request_ids[seq_counter(d->w.u[W_SEQ]) % REQUEST_IDS] = d->w.u[W_ID];
	if (d->w.u[W_T] != WIRE_PING || d->show_pings)
		return true;
	gateway_send_id_frame(d, WIRE_PONG, d->w.u[W_ID]);
	return device_next_frame(d);
}

void device_expect(struct engine_fixture *d, enum wire_frame t)
{
	AN(device_next_frame(d));
	if (d->w.u[W_T] != t) {
		fprintf(stderr, "expected frame %s, got %s\n", wire_frame_name(t),
			wire_frame_name((unsigned)d->w.u[W_T]));
		WRONG("wrong frame type");
	}
}

void device_expect_nothing(struct engine_fixture *d)
{
	if (device_next_frame(d)) {
		fprintf(stderr, "expected no frame, got %s\n",
			wire_frame_name((unsigned)d->w.u[W_T]));
		WRONG("unexpected frame");
	}
}

uint64_t device_send(struct engine_fixture *d, uint64_t to, const char *text)
{
	struct delivery_draft draft = {
		.to = to, .cls = 1, .body = text, .body_len = strlen(text)
	};
	uint64_t seq = 0;

	AZ(delivery_send(d->client, &draft, &seq, NULL));
	return seq;
}

/* ---- frames from the gateway ---------------------------------------------- */

void gateway_send_frame(struct engine_fixture *d, struct wire *w)
{
	struct buf b = BUF_INIT;

	wire_encode(w, WIRE_CBOR, &b);
	delivery_on_message(d->client, b.data, b.len);
	buf_release(&b);
}

void gateway_send_welcome(struct engine_fixture *d, bool resumed, const char *reason, uint64_t n)
{
	struct buf limits = BUF_INIT;
	struct wire w;

	wire_make_limits(&limits, NULL, 0);
	wire_start(&w, WIRE_WELCOME);
	wire_set(&w, W_ID, d->w.u[W_ID]);
	wire_put(&w, W_SESSION, "0123456789abcdef", 16);
	wire_set(&w, W_EPOCH, 1);
	wire_set(&w, W_N, n);
	wire_set(&w, W_RESUMED, resumed);
	wire_set(&w, W_HEARTBEAT, 60);
	wire_set(&w, W_WINDOW, 8);
	wire_put(&w, W_LIMITS, limits.data, limits.len);
	wire_set(&w, W_TIME, d->server_ms ? d->server_ms : 1);
	if (!resumed) {
		wire_puts(&w, W_REASON, reason);
		wire_set(&w, W_CURSOR, n);
	}
	gateway_send_frame(d, &w);
	buf_release(&limits);
}

void gateway_send_ack(struct engine_fixture *d, uint64_t seq, uint64_t lamport, bool dup)
{
	struct wire w;

	wire_start(&w, WIRE_ACK);
	wire_set(&w, W_ID, d->request_ids[seq_counter(seq) % REQUEST_IDS]);
	wire_set(&w, W_SEQ, seq);
	wire_set(&w, W_LAMPORT, lamport);
	wire_set(&w, W_STAMP, lamport);
	wire_set(&w, W_SHARD, 3);
	wire_set(&w, W_OFFSET, 100 + seq_counter(seq));
	wire_set(&w, W_TIME, 5);
	if (dup)
		wire_set(&w, W_DUP, 1);
	gateway_send_frame(d, &w);
}

void gateway_send_deliver(struct engine_fixture *d, uint64_t n, uint64_t lamport)
{
	gateway_send_deliver_from(d, n, lamport, 9, 0);
}

void gateway_make_deliver(struct wire *w, uint64_t n, uint64_t lamport, uint64_t from,
			  uint32_t flags)
{
	static uint8_t mid[16];

	memcpy(mid, &n, sizeof n);
	wire_start(w, WIRE_DELIVER);
	wire_set(w, W_N, n);
	wire_set(w, W_FROM, from);
	wire_set(w, W_DEV, 1);
	wire_set(w, W_SEQ, n);
	wire_put(w, W_MID, mid, 16);
	wire_set(w, W_LAMPORT, lamport);
	wire_set(w, W_STAMP, lamport);
	wire_set(w, W_TIME, 5);
	wire_set(w, W_CLASS, 1);
	wire_set(w, W_FLAGS, flags);
	wire_put(w, W_BODY, "hello", 5);
}

void gateway_send_deliver_from(struct engine_fixture *d, uint64_t n, uint64_t lamport,
			       uint64_t from, uint32_t flags)
{
	struct wire w;

	gateway_make_deliver(&w, n, lamport, from, flags);
	gateway_send_frame(d, &w);
}

void gateway_send_error(struct engine_fixture *d, const struct wire *send, const char *name,
			unsigned status, unsigned code)
{
	gateway_send_error_retry(d, send, name, status, code, 0);
}

void gateway_send_error_retry(struct engine_fixture *d, const struct wire *send, const char *name,
			      unsigned status, unsigned code, uint64_t retry_ms)
{
	const struct wire_problem p = { .type = name, .title = "t", .status = status };

	gateway_send_problem(d, send, &p, code, retry_ms);
}

void gateway_send_problem(struct engine_fixture *d, const struct wire *send,
			  const struct wire_problem *p, unsigned code, uint64_t retry_ms)
{
	struct buf b = BUF_INIT;
	struct wire w;

	wire_make_problem(&b, p);
	wire_start(&w, WIRE_ERROR);
	wire_put(&w, W_PROBLEM, b.data, b.len);
	if (send) {
		wire_set(&w, W_ID, send->u[W_ID]);
		if (wire_has(send, W_SEQ))
			wire_set(&w, W_SEQ, send->u[W_SEQ]);
	}
	if (code)
		wire_set(&w, W_CODE, code);
	if (retry_ms)
		wire_set(&w, W_RETRY_MS, retry_ms);
	gateway_send_frame(d, &w);
	buf_release(&b);
}

void gateway_send_goodbye(struct engine_fixture *d, unsigned code, uint64_t retry_ms)
{
	struct wire w;

	wire_start(&w, WIRE_GOODBYE);
	wire_set(&w, W_CODE, code);
	wire_set(&w, W_RETRY_MS, retry_ms);
	gateway_send_frame(d, &w);
}

void gateway_send_id_frame(struct engine_fixture *d, enum wire_frame t, uint64_t id)
{
	struct wire w;

	wire_start(&w, t);
	wire_set(&w, W_ID, id);
	gateway_send_frame(d, &w);
}

/* ---- recorded events ------------------------------------------------------ */

const struct device_event *device_last(const struct engine_fixture *d,
				       enum delivery_event_type type)
{
	size_t i;

	for (i = d->n_events; i--;)
		if (d->events[i].type == type)
			return &d->events[i];
	return NULL;
}

size_t device_count(const struct engine_fixture *d, enum delivery_event_type type)
{
	size_t i, n = 0;

	for (i = 0; i < d->n_events; i++)
		n += d->events[i].type == type;
	return n;
}
