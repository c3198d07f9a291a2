/* The messaging protocol of one simulated device: encodes its frames, and handles acks, errors
 * and deliveries. */
#include "base/assert.h"
#include "base/bytes.h"
#include "tools/quipu-bench/generator/fleet.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define RECV_DELAY_US 100000 /* delay that batches delivery acknowledgements */

static void queue_frame(struct fleet_device *dev, const struct wire *w)
{
	struct fleet *f = dev->fleet;
	uint8_t mask[4];

	buf_clear(&f->scratch);
	wire_encode(w, WIRE_CBOR, &f->scratch);
	put_u32(mask, (uint32_t)rand_u64(&f->rand));
	ws_frame(&dev->out, WS_BINARY, f->scratch.data, f->scratch.len, mask);
	fleet_mark_dirty(dev);
}

void device_send_hello(struct fleet_device *dev)
{
	struct wire w;

	wire_start(&w, WIRE_HELLO);
	wire_set(&w, W_ID, 1);
	wire_puts(&w, W_TOKEN, dev->token);
	wire_puts(&w, W_AGENT, "quipu-bench");
	wire_set(&w, W_WINDOW, dev->fleet->window);
	wire_set(&w, W_EPOCH, 1);
	wire_set(&w, W_CURSOR, dev->cursor);
	queue_frame(dev, &w);
}

static void queue_recv(struct fleet_device *dev)
{
	struct wire w;

	wire_start(&w, WIRE_RECV);
	wire_set(&w, W_CURSOR, dev->cursor);
	queue_frame(dev, &w);
	dev->acked_cursor = dev->cursor;
}

void device_send_ping(struct fleet_device *dev)
{
	struct wire w;

	wire_start(&w, WIRE_PING);
	wire_set(&w, W_ID, 1);
	queue_frame(dev, &w);
}

void device_request_page(struct fleet_device *dev, uint64_t id, uint64_t cursor, unsigned limit)
{
	struct wire w;

	wire_start(&w, WIRE_SYNC);
	wire_set(&w, W_ID, id);
	wire_set(&w, W_LIMIT, limit);
	wire_set(&w, W_CURSOR, cursor);
	queue_frame(dev, &w);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void queue_send(struct fleet_device *dev, struct pending_send *s)
{
	struct wire w;
	uint8_t mid[16];

	memcpy(mid, dev->fleet->nonce, 8);
	put_u64(mid + 8, s->tag);
	wire_start(&w, WIRE_SEND);
	wire_set(&w, W_ID, s->seq);
	wire_set(&w, W_SEQ, s->seq);
	wire_set(&w, W_AFTER, s->after);
	wire_set(&w, W_TO, s->to);
	wire_put(&w, W_MID, mid, sizeof mid);
	wire_set(&w, W_SEEN, s->seen);
	wire_set(&w, W_CLASS, 1); /* an ordinary message */
	wire_put(&w, W_BODY, s->body, s->len);
	if (dev->gepoch)
		wire_set(&w, W_GEPOCH, dev->gepoch);
	else
		wire_set(&w, W_LIST, 0);
	if (dev->fleet->edit_send)
		dev->fleet->edit_send(dev, &w);
	queue_frame(dev, &w);
	s->retry_us = 0;
	s->sent_us = dev->fleet->now_us;
	s->attempts++;
}

bool fleet_parse_tag(const struct fleet *f, struct wire_bytes mid, uint64_t *tag)
{
	if (mid.n != 16 || memcmp(mid.p, f->nonce, 8) != 0)
		return false;
	*tag = get_u64(mid.p + 8);
	return true;
}

uint64_t device_send(struct fleet_device *dev, uint64_t to, uint64_t after, const void *body,
		     uint32_t len, uint64_t tag)
{
	struct pending_send *s = &dev->ring[dev->next_seq % DEVICE_SEND_WINDOW];

	AN(device_can_send(dev));
	AN(!s->pending);
	s->pending = true;
	s->seq = dev->next_seq++;
	s->after = after;
	s->to = to;
	s->seen = dev->clock;
	s->start_us = bench_now_us();
	s->tag = tag;
	s->body = body;
	s->len = len;
	s->attempts = 0;
	s->retry_us = 0;
	dev->in_flight++;
	if (dev->state >= DEVICE_CATCHUP)
		queue_send(dev, s);
	return s->seq;
}

static void advance_clock(struct fleet_device *dev, const struct wire *w)
{
	if (wire_u(w, W_LAMPORT) > dev->clock)
		dev->clock = w->u[W_LAMPORT];
	if (wire_u(w, W_STAMP) > dev->clock)
		dev->clock = w->u[W_STAMP];
}

static void complete_send(struct fleet_device *dev, struct pending_send *s)
{
	s->pending = false;
	dev->in_flight--;
	while (dev->low_seq < dev->next_seq &&
	       !dev->ring[dev->low_seq % DEVICE_SEND_WINDOW].pending)
		dev->low_seq++;
}

static struct pending_send *find_pending(struct fleet_device *dev, uint64_t seq)
{
	struct pending_send *s = &dev->ring[seq % DEVICE_SEND_WINDOW];

	return s->pending && s->seq == seq ? s : NULL;
}

static void on_ack(struct fleet_device *dev, const struct wire *w)
{
	struct pending_send *s = find_pending(dev, w->u[W_SEQ]);

	advance_clock(dev, w);
	if (!s)
		return; /* duplicate ack for a retried send */
	dev->fleet->stats.acks++;
	dev->fleet->stats.dups += wire_u(w, W_DUP);
	complete_send(dev, s);
	if (dev->fleet->on_ack)
		dev->fleet->on_ack(dev, s, w);
}

/* Retries transient errors with the same sequence number and message ID. Any other error
 * completes the send as rejected. */
static void on_error(struct fleet_device *dev, const struct wire *w)
{
	static const char *const transient[] = {
		"no-leader", "unavailable", "busy",	     "mailbox-full", "disk-full",
		"draining",  "rate",	    "too-many-open", "gap",	     "internal",
	};
	struct fleet *f = dev->fleet;
	uint64_t seq = wire_has(w, W_SEQ) ? w->u[W_SEQ] : wire_u(w, W_ID);
	struct pending_send *s = find_pending(dev, seq);
	unsigned status, i;
	char name[40];

	wire_problem_name(w, name, sizeof name, &status);
	snprintf(f->stats.last_error, sizeof f->stats.last_error,
		 "%s (%u) for seq %" PRIu64 " of account %016" PRIx64, name, status, seq,
		 dev->account);
	if (!s)
		return; /* a session error; the gateway will close the connection */
	for (i = 0; i < sizeof transient / sizeof *transient; i++)
		if (strcmp(name, transient[i]) == 0)
			break;
	if (i < sizeof transient / sizeof *transient) {
		f->stats.retries++;
		s->retry_us = f->now_us + FLEET_RETRY_MS * 1000;
		fleet_schedule(dev, s->retry_us);
		return;
	}
	f->stats.rejected++;
	complete_send(dev, s);
	if (f->on_ack)
		f->on_ack(dev, s, NULL);
}

/* ---- Receiving --------------------------------------------------------------------------- */

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct fleet *f = dev->fleet;

	advance_clock(dev, w);
	if (w->u[W_N] <= dev->cursor) {
		f->stats.redelivered++;
		return;
	}
	if (w->u[W_N] != dev->cursor + 1)
		f->stats.gaps++;
	dev->cursor = w->u[W_N];
	f->stats.delivered++;
	if (!dev->no_recv) {
		if (dev->cursor - dev->acked_cursor >= f->window / 4)
			queue_recv(dev);
		else
			fleet_schedule(dev, f->now_us + RECV_DELAY_US);
	}
	if (f->on_deliver)
		f->on_deliver(dev, w);
}

static void on_caught_up(struct fleet_device *dev)
{
	struct fleet *f = dev->fleet;

	if (dev->state == DEVICE_LIVE)
		return;
	dev->state = DEVICE_LIVE;
	dev->attempts = 0;
	f->live++;
	f->connecting--;
	if (dev->was_live)
		f->stats.reconnects++;
	dev->was_live = true;
	if (f->on_live)
		f->on_live(dev);
}

static void on_welcome(struct fleet_device *dev)
{
	uint64_t seq;

	if (dev->state != DEVICE_HELLO)
		return;
	dev->state = DEVICE_CATCHUP;
	dev->acked_cursor = dev->cursor;
	for (seq = dev->low_seq; seq < dev->next_seq; seq++) {
		struct pending_send *s = &dev->ring[seq % DEVICE_SEND_WINDOW];

		if (!s->pending)
			continue;
		if (s->attempts)
			dev->fleet->stats.retries++;
		queue_send(dev, s);
	}
}

void device_handle_message(struct fleet_device *dev, const struct ws_message *m)
{
	struct fleet *f = dev->fleet;
	struct err e = { 0 };
	struct wire w;
	uint8_t mask[4];
	char reason[160];

	switch (m->op) {
	case WS_PING:
		put_u32(mask, (uint32_t)rand_u64(&f->rand));
		ws_frame(&dev->out, WS_PONG, m->p, m->n, mask);
		fleet_mark_dirty(dev);
		return;
	case WS_CLOSE:
		snprintf(reason, sizeof reason, "closed by the gateway: %u %.*s", m->code,
			 m->n > 2 && m->n < 120 ? (int)m->n - 2 : 0, m->p + 2);
		device_connection_lost(dev, reason);
		return;
	case WS_BINARY:
		break;
	default:
		return;
	}
	if (wire_decode(&w, WIRE_CBOR, WIRE_SERVER, m->p, m->n, NULL, &e)) {
		if (e.code == ERR_NOT_FOUND)
			return; /* the protocol requires ignoring unknown frames */
		snprintf(reason, sizeof reason, "cannot decode frame: %.100s", e.msg);
		f->stats.rejected++;
		device_connection_lost(dev, reason);
		return;
	}
	switch (w.u[W_T]) {
	case WIRE_WELCOME:
		on_welcome(dev);
		break;
	case WIRE_ACK:
		on_ack(dev, &w);
		break;
	case WIRE_DELIVER:
		on_deliver(dev, &w);
		break;
	case WIRE_PAGE:
		if (f->on_page)
			f->on_page(dev, &w);
		break;
	case WIRE_CAUGHT_UP:
		on_caught_up(dev);
		break;
	case WIRE_ERROR:
		on_error(dev, &w);
		break;
	default:
		break;
	}
}

/* Runs the device's scheduled work: acknowledges deliveries and retries sends. */
void device_tick(struct fleet_device *dev)
{
	struct fleet *f = dev->fleet;
	uint64_t seq, next = UINT64_MAX;

	if (dev->state < DEVICE_CATCHUP)
		return;
	if (dev->cursor > dev->acked_cursor && !dev->no_recv)
		queue_recv(dev);
	for (seq = dev->low_seq; seq < dev->next_seq; seq++) {
		struct pending_send *s = &dev->ring[seq % DEVICE_SEND_WINDOW];

		if (!s->pending || !s->retry_us)
			continue;
		if (s->retry_us <= f->now_us)
			queue_send(dev, s);
		else if (s->retry_us < next)
			next = s->retry_us;
	}
	if (next != UINT64_MAX)
		fleet_schedule(dev, next);
}
