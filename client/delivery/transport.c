/* The WebSocket transport of the delivery engine: the HTTP upgrade, then framing and masking as
 * specified in RFC 6455. */
#include "base/assert.h"
#include "client/delivery/link_impl.h"

#define DELIVERY_MESSAGE_MAX (256u << 10) /* largest message accepted from the gateway */

static void start_upgrade(struct delivery_engine *eng)
{
	struct gateway_url u;

	AZ(gateway_url_parse(&u, eng->link->gateways[eng->link->gateway], NULL));
	upgrade_init(&eng->link->upgrade);
	ws_reader_init(&eng->link->ws, false, DELIVERY_MESSAGE_MAX);
	upgrade_request(&eng->link->upgrade, &u, WIRE_SUBPROTOCOL_CBOR, eng->cfg.rand,
			&eng->link->out);
}

void delivery_on_connect(struct delivery_engine *eng)
{
	AN(eng->has_connection && !eng->link->connected);
	eng->link->connected = true;
	eng->link->skipped = 0;
	if (eng->state != DELIVERY_DIAL)
		return; /* the application called delivery_close() meanwhile */
	eng->since_us = delivery_now(eng);
	if (eng->cfg.message_mode)
		delivery_upgraded(eng);
	else
		start_upgrade(eng);
}

static void generate_mask(struct delivery_engine *eng, uint8_t m[4])
{
	rand_fill(eng->cfg.rand, m, 4);
}

static void queue_close_frame(struct delivery_engine *eng, unsigned code)
{
	uint8_t m[4];

	if (eng->link->close_sent || !eng->link->upgraded)
		return;
	eng->link->close_sent = true;
	generate_mask(eng, m);
	ws_close_frame(&eng->link->out, code, "", m);
}

/* ---- input ------------------------------------------------------------------------------- */

static void on_ws_message(struct delivery_engine *eng, const struct ws_message *m)
{
	uint8_t k[4];

	switch (m->op) {
	case WS_BINARY:
		delivery_handle_message(eng, m->p, m->n);
		break;
	case WS_TEXT:
		delivery_disconnect(eng, 1003, "unexpected text frame");
		break;
	case WS_PING:
		/* Limit the buffered pongs, so that a ping flood cannot exhaust memory. */
		if (eng->link->out.len < DELIVERY_MESSAGE_MAX) {
			generate_mask(eng, k);
			ws_frame(&eng->link->out, WS_PONG, m->p, m->n, k);
		}
		break;
	case WS_CLOSE:
		delivery_on_close_code(eng, m->code);
		/* Echo the code. 1005 stands for "no code" and must not be sent. */
		queue_close_frame(eng, m->code == 1005 ? 1000 : m->code);
		eng->want_close = true;
		break;
	default:
		break;
	}
}

/* Server frames are not masked, so ws_read() does not modify the input. */
static void read_frames(struct delivery_engine *eng, const void *bytes, size_t n)
{
	uint8_t *p = (uint8_t *)(uintptr_t)bytes;
	struct ws_message m;
	const char *reason = "?";
	unsigned code = 0;
	int rv;

	while (!eng->want_close &&
	       (rv = ws_read(&eng->link->ws, &p, &n, &m, &code, &reason)) != 0) {
		if (rv < 0) {
			delivery_disconnect(eng, code, reason);
			return;
		}
		on_ws_message(eng, &m);
	}
}

static void read_upgrade_response(struct delivery_engine *eng, const uint8_t *p, size_t n)
{
	struct err e;
	size_t used = 0;
	int rv = upgrade_feed(&eng->link->upgrade, p, n, &used, WIRE_SUBPROTOCOL_CBOR, &e);

	if (rv == 0)
		return;
	if (rv < 0) {
		if (eng->link->upgrade.retry_s) {
			eng->link->has_retry = true;
			eng->link->retry_ms = eng->link->upgrade.retry_s * 1000;
		}
		delivery_disconnect(eng, 1000, e.msg);
		return;
	}
	delivery_upgraded(eng);
	read_frames(eng, p + used, n - used);
}

void delivery_on_bytes(struct delivery_engine *eng, const void *p, size_t n)
{
	AN(!eng->cfg.message_mode && eng->link->connected);
	if (eng->want_close)
		return;
	if (!eng->link->upgraded) {
		if (eng->state == DELIVERY_DIAL)
			read_upgrade_response(eng, p, n);
		return;
	}
	liveness_on_input(eng); /* a large frame may take long to arrive completely */
	read_frames(eng, p, n);
}

/* ---- output ------------------------------------------------------------------------------ */

void delivery_output(struct delivery_engine *eng, struct buf *out)
{
	uint8_t m[4];

	AN(!eng->cfg.message_mode);
	if (!eng->link->connected)
		return;
	while (buf_clear(&eng->link->msg), delivery_next_message(eng, &eng->link->msg)) {
		generate_mask(eng, m);
		ws_frame(&eng->link->out, WS_BINARY, eng->link->msg.data, eng->link->msg.len, m);
	}
	if (eng->want_close)
		queue_close_frame(eng, eng->send_close_code);
	buf_put(out, eng->link->out.data, eng->link->out.len);
	buf_clear(&eng->link->out);
	/* Free large buffers so that an idle client uses little memory. */
	if (eng->link->out.cap > 4096)
		buf_release(&eng->link->out);
	if (eng->link->msg.cap > 4096)
		buf_release(&eng->link->msg);
}
