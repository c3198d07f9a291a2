/* Fuzzes the client engine with arbitrary gateway frames, disconnections and crashes. The input
 * is a script in which each step is an opcode byte followed by its arguments. After each step:
 *   - A sequence number belongs to one message ID and is durable before it is sent. The numbers
 *     of a lane that are in flight span less than SEND_WINDOW.
 *   - A cursor is durable before it is sent in a `recv` or `hello` frame.
 *   - Between crashes, records are delivered in order and once, and each send settles once.
 *   - Calling delivery_tick() makes progress on any expired deadline. */
#include "base/assert.h"
#include "base/cursor.h"
#include "tests/lib/engine_fixture.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define SEQS 512

struct script {
	struct engine_fixture d;
	struct cursor in;
	uint8_t mid[SEQS][16];
	bool used[SEQS], settled[SEQS];
	uint64_t last_n;   /* last inbox number delivered to the application */
	bool cursor_reset; /* the gateway may have reset the cursor */
	struct wire send;  /* the last send frame from the engine */
	bool has_send;
};

/* The ID of a void differs from that of its message in the first byte. */
static bool same_message(const uint8_t a[16], const uint8_t b[16])
{
	return memcmp(a + 1, b + 1, 15) == 0;
}

static void check_events(struct script *p)
{
	struct engine_fixture *d = &p->d;
	size_t i;

	for (i = 0; i < d->n_events; i++) {
		const struct device_event *ev = &d->events[i];

		if (ev->type == DELIVERY_EV_RECORD) {
			AN(ev->n > p->last_n || p->cursor_reset);
			p->cursor_reset = false;
			p->last_n = ev->n;
		} else if (ev->type == DELIVERY_EV_GAP) {
			AN(ev->from <= ev->to);
		} else if (ev->type == DELIVERY_EV_SETTLED && ev->seq &&
			   seq_counter(ev->seq) < SEQS) {
			uint64_t counter = seq_counter(ev->seq);

			AN(!p->settled[counter]);
			AN(!p->used[counter] || same_message(p->mid[counter], ev->mid));
			p->settled[counter] = true;
		}
	}
	d->n_events = 0;
}

static void check_send(struct script *p, const struct wire *w)
{
	uint64_t seq = w->u[W_SEQ], counter = seq_counter(seq);
	bool durable = false;

	/* Resends after a crash must stay within the shard's deduplication window. */
	MAP_FOREACH(slot, &p->d.mem.state.entries) {
		uint64_t stored = store_mem_entry(&p->d.mem, slot->key)->seq;

		durable |= stored == seq;
		AN(!stored || seq_lane(stored) != seq_lane(seq) || seq < stored + SEND_WINDOW);
	}
	AN(durable && counter > 0 && counter <= p->d.mem.state.meta.counter);
	AN(w->u[W_AFTER] < seq && (!w->u[W_AFTER] || seq_lane(w->u[W_AFTER]) == seq_lane(seq)));
	if (counter >= SEQS)
		return;
	AN(!p->settled[counter]);
	AN(!p->used[counter] || same_message(p->mid[counter], w->b[W_MID].p));
	p->used[counter] = true;
	memcpy(p->mid[counter], w->b[W_MID].p, 16);
}

static void drain(struct script *p)
{
	struct engine_fixture *d = &p->d;
	unsigned n = 0;

	while (device_next_frame(d)) {
		/* In the server's numbering, which a restore sets back. */
		uint64_t durable = d->mem.state.meta.cursor - d->mem.state.meta.skipped;

		AN(n++ < 2 * SEND_IN_FLIGHT_MAX);
		if (d->w.u[W_T] == WIRE_SEND) {
			check_send(p, &d->w);
			p->send = d->w;
			p->has_send = true;
		} else if (d->w.u[W_T] == WIRE_RECV) {
			AN(d->w.u[W_CURSOR] <= durable);
		} else if (d->w.u[W_T] == WIRE_HELLO && wire_has(&d->w, W_CURSOR)) {
			AN(d->w.u[W_CURSOR] == durable);
		}
	}
	check_events(p);
}

/* Performs the I/O that the engine requests, as an application's event loop would. */
static void service_engine(struct script *p)
{
	struct delivery_engine *c = p->d.client;

	if (delivery_state(c) >= DELIVERY_HELLO)
		drain(p);
	if (delivery_wants_close(c)) {
		delivery_on_closed(c, 0);
		AN(!delivery_has_connection(c) && !delivery_wants_close(c));
	}
	if (delivery_wants_dial(c))
		delivery_on_connect(c);
	if (delivery_state(c) >= DELIVERY_HELLO)
		drain(p);
	check_events(p);
}

static void advance_ms(struct script *p, uint64_t ms)
{
	struct delivery_engine *c = p->d.client;
	unsigned i;

	p->d.now_us += ms * 1000;
	for (i = 0; delivery_deadline_us(c) <= p->d.now_us; i++) {
		AN(i < 16);
		delivery_tick(c);
		service_engine(p);
	}
}

static void crash(struct script *p, size_t surviving_ops)
{
	delivery_free(p->d.client);
	store_mem_crash(&p->d.mem, surviving_ops);
	memset(p->settled, 0, sizeof p->settled);
	p->d.n_events = 0;
	device_open(&p->d);
	/* A sequence number that was not durable was never sent, so it may be reused. */
	p->last_n = delivery_cursor(p->d.client);
	p->has_send = false;
}

static void send_welcome(struct script *p)
{
	static const char *const reason[] = { "new", "epoch", "rollback", "ahead" };
	uint8_t bits = cursor_u8(&p->in);
	bool hello = delivery_state(p->d.client) == DELIVERY_HELLO;

	p->d.w.u[W_ID] = 1;
	if (hello && !(bits & 1))
		p->cursor_reset = true;
	gateway_send_welcome(&p->d, bits & 1, reason[bits >> 1 & 3], cursor_u8(&p->in));
}

static void send_raw_bytes(struct script *p)
{
	size_t n = cursor_u8(&p->in), left = cursor_left(&p->in);
	const uint8_t *b = cursor_bytes(&p->in, n < left ? n : left);

	/* The bytes may form a welcome frame with any cursor. */
	p->cursor_reset = true;
	delivery_on_message(p->d.client, b, n < left ? n : left);
}

static void send_error(struct script *p)
{
	static const char *const name[] = { "unavailable",	 "gap",	      "seq-conflict",
					    "unknown-recipient", "forbidden", "rate",
					    "settled",		 "internal" };
	static const unsigned status[] = { 503, 409, 409, 404, 403, 429, 409, 500 };
	uint8_t bits = cursor_u8(&p->in);

	if (p->has_send)
		gateway_send_error(&p->d, bits & 128 ? NULL : &p->send, name[bits & 7],
				   status[bits & 7], bits & 64 ? 4401 : 0);
}

static void step(struct script *p)
{
	struct engine_fixture *d = &p->d;
	struct delivery_engine *c = d->client;
	uint8_t op = cursor_u8(&p->in);

	switch (op & 15) {
	case 0:
	case 1: /* send to one of three recipients, or cancel */
		if (op == 0xf1)
			delivery_cancel(c, 1 + d->mem.state.meta.id % 3, cursor_u8(&p->in));
		else if (delivery_outbox_len(c) < 100)
			device_send(d, 1 + cursor_u8(&p->in) % 3, "text");
		break;
	case 2:
		gateway_send_ack(d, cursor_u8(&p->in), cursor_u8(&p->in), op & 16);
		break;
	case 3:
		if (p->has_send)
			gateway_send_ack(d, p->send.u[W_SEQ], op, op & 16);
		break;
	case 4:
		gateway_send_deliver(d, cursor_u8(&p->in), cursor_u8(&p->in));
		break;
	case 5:
		gateway_send_deliver(d, delivery_cursor(c) + 1, op);
		break;
	case 6:
		send_welcome(p);
		break;
	case 7:
		send_error(p);
		break;
	case 8:
		advance_ms(p, cursor_u8(&p->in));
		break;
	case 9:
		advance_ms(p, 250ull * cursor_u8(&p->in));
		break;
	case 10:
		crash(p, cursor_u8(&p->in));
		break;
	case 11:
		if (delivery_has_connection(c))
			delivery_on_closed(c, cursor_u16(&p->in));
		break;
	case 12:
		gateway_send_goodbye(d, 1012, cursor_u16(&p->in));
		break;
	case 13:
		delivery_resume(c);
		break;
	case 14:
		send_raw_bytes(p);
		break;
	case 15:
		if (op & 16)
			delivery_close(c);
		else if (op & 32)
			delivery_set_token(c, "another");
		else if (op & 64)
			delivery_fetch(c, cursor_u8(&p->in), cursor_u8(&p->in), 5, NULL);
		else
			gateway_send_id_frame(d, op & 128 ? WIRE_PING : WIRE_PONG, 5);
		break;
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct script *p = calloc(1, sizeof *p);

	AN(p);
	engine_fixture_init(&p->d, 1);
	device_open(&p->d);
	p->in = cursor_of(data, size < 4096 ? size : 4096);
	while (!p->in.bad && cursor_left(&p->in)) {
		step(p);
		service_engine(p);
	}
	engine_fixture_release(&p->d);
	free(p);
	return 0;
}
