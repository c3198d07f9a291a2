/* The WebSocket transport of the client engine: the HTTP upgrade, then framing and masking as
 * specified in RFC 6455. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/delivery/engine_impl.h"

#include <stdio.h>
#include <string.h>

void delivery_transport_start(struct delivery_engine *c)
{
	struct gateway_url u;

	AZ(gateway_url_parse(&u, c->gateways[c->gateway], NULL));
	upgrade_init(&c->upgrade);
	ws_reader_init(&c->ws, false, DELIVERY_MESSAGE_MAX);
	upgrade_request(&c->upgrade, &u, WIRE_SUBPROTOCOL_CBOR, c->cfg.rand, &c->out);
}

/* Safe to call even if the transport was never started. */
void delivery_transport_release(struct delivery_engine *c)
{
	upgrade_release(&c->upgrade);
	ws_reader_release(&c->ws);
	buf_release(&c->out);
	buf_release(&c->msg);
}

static void generate_mask(struct delivery_engine *c, uint8_t m[4])
{
	rand_fill(c->cfg.rand, m, 4);
}

static void queue_close_frame(struct delivery_engine *c, unsigned code)
{
	uint8_t m[4];

	if (c->close_sent || !c->upgraded)
		return;
	c->close_sent = true;
	generate_mask(c, m);
	ws_close_frame(&c->out, code, "", m);
}

/* ---- input ------------------------------------------------------------------------------- */

static void on_ws_message(struct delivery_engine *c, const struct ws_message *m)
{
	uint8_t k[4];

	switch (m->op) {
	case WS_BINARY:
		delivery_handle_message(c, m->p, m->n);
		break;
	case WS_TEXT:
		delivery_disconnect(c, 1003, "unexpected text frame");
		break;
	case WS_PING:
		/* Limit the buffered pongs, so that a ping flood cannot exhaust memory. */
		if (c->out.len < DELIVERY_MESSAGE_MAX) {
			generate_mask(c, k);
			ws_frame(&c->out, WS_PONG, m->p, m->n, k);
		}
		break;
	case WS_CLOSE:
		delivery_on_close_code(c, m->code);
		/* Echo the code. 1005 stands for "no code" and must not be sent. */
		queue_close_frame(c, m->code == 1005 ? 1000 : m->code);
		c->want_close = true;
		break;
	default:
		break;
	}
}

/* Server frames are not masked, so ws_read() does not modify the input. */
static void read_frames(struct delivery_engine *c, const void *bytes, size_t n)
{
	uint8_t *p = (uint8_t *)(uintptr_t)bytes;
	struct ws_message m;
	const char *reason = "?";
	unsigned code = 0;
	int rv;

	while (!c->want_close && (rv = ws_read(&c->ws, &p, &n, &m, &code, &reason)) != 0) {
		if (rv < 0) {
			delivery_disconnect(c, code, reason);
			return;
		}
		on_ws_message(c, &m);
	}
}

static void read_upgrade_response(struct delivery_engine *c, const uint8_t *p, size_t n)
{
	struct err e;
	size_t used = 0;
	int rv = upgrade_feed(&c->upgrade, p, n, &used, WIRE_SUBPROTOCOL_CBOR, &e);

	if (rv == 0)
		return;
	if (rv < 0) {
		if (c->upgrade.retry_s) {
			c->has_retry = true;
			c->retry_ms = c->upgrade.retry_s * 1000;
		}
		delivery_disconnect(c, 1000, e.msg);
		return;
	}
	delivery_upgraded(c);
	read_frames(c, p + used, n - used);
}

void delivery_on_bytes(struct delivery_engine *c, const void *p, size_t n)
{
	AN(!c->cfg.message_mode && c->connected);
	if (c->want_close)
		return;
	if (!c->upgraded) {
		if (c->state == DELIVERY_DIAL)
			read_upgrade_response(c, p, n);
		return;
	}
	liveness_on_input(c); /* a large frame may take long to arrive completely */
	read_frames(c, p, n);
}

/* ---- output ------------------------------------------------------------------------------ */

void delivery_output(struct delivery_engine *c, struct buf *out)
{
	uint8_t m[4];

	AN(!c->cfg.message_mode);
	if (!c->connected)
		return;
	while (buf_clear(&c->msg), delivery_next_message(c, &c->msg)) {
		generate_mask(c, m);
		ws_frame(&c->out, WS_BINARY, c->msg.data, c->msg.len, m);
	}
	if (c->want_close)
		queue_close_frame(c, c->send_close_code);
	buf_put(out, c->out.data, c->out.len);
	buf_clear(&c->out);
	/* Free large buffers so that an idle client uses little memory. */
	if (c->out.cap > 4096)
		buf_release(&c->out);
	if (c->msg.cap > 4096)
		buf_release(&c->msg);
}
