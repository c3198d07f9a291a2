/* Tests the client engine's connection handling: close codes, reconnect backoff and the WebSocket
 * upgrade. The test acts as the gateway (tests/lib/engine_fixture.h). */
#include "base/codec/base64.h"
#include "base/proto/message_class.h"
#include "base/proto/wsframe.h"
#include "client/delivery/upgrade.h"
#include "tests/lib/engine_fixture.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int setup(void **state)
{
	struct engine_fixture *d = calloc(1, sizeof *d);

	engine_fixture_init(d, 2);
	device_open(d);
	*state = d;
	return 0;
}

static int teardown(void **state)
{
	engine_fixture_release(*state);
	free(*state);
	return 0;
}

/* ---- connection ----------------------------------------------------------- */

static void close_code_selects_reconnect_or_stop(void **state)
{
	static const struct {
		unsigned code;
		const char *stopped;
		uint64_t min_ms, max_ms;
	} cases[] = {
		{ 1000, NULL, 0, 500 },	      { 1001, NULL, 0, 500 },
		{ 1012, NULL, 0, 500 },	      { 1013, NULL, 0, 500 },
		{ 4400, NULL, 0, 500 },	      { 4408, NULL, 0, 500 },
		{ 1008, NULL, 30000, 30500 }, { 1011, NULL, 30000, 30500 },
		{ 4401, "token", 0, 0 },      { 4403, "device-removed", 0, 0 },
		{ 4409, "elsewhere", 0, 0 },
	};
	size_t i;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		struct engine_fixture d;
		uint64_t delay_ms;

		engine_fixture_init(&d, i);
		device_open(&d);
		device_go_live(&d);
		delivery_on_closed(d.client, cases[i].code);
		if (cases[i].stopped) {
			assert_int_equal(delivery_state(d.client), DELIVERY_STOPPED);
			assert_string_equal(delivery_reason(d.client), cases[i].stopped);
			assert_true(delivery_deadline_us(d.client) == UINT64_MAX);
			assert_null(delivery_wants_dial(d.client));
			if (cases[i].code == 4401)
				delivery_set_token(d.client, "fresh");
			else
				delivery_resume(d.client);
			device_connect(&d);
		} else {
			assert_int_equal(delivery_state(d.client), DELIVERY_IDLE);
			delay_ms = (delivery_deadline_us(d.client) - d.now_us) / 1000;
			assert_in_range(delay_ms, cases[i].min_ms, cases[i].max_ms);
		}
		engine_fixture_release(&d);
	}
}

static void new_token_is_used_immediately(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	delivery_set_token(d->client, "fresh");
	device_expect(d, WIRE_AUTH);
	assert_memory_equal(d->w.b[W_TOKEN].p, "fresh", 5);
	gateway_send_id_frame(d, WIRE_OK, d->w.u[W_ID]);
	device_disconnect(d);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_memory_equal(d->w.b[W_TOKEN].p, "fresh", 5);
	/* The gateway rejects the token with an error frame, followed by the close code. */
	gateway_send_error(d, NULL, "token-expired", 401, 4401);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
	delivery_on_closed(d->client, 4401);
	delivery_set_token(d->client, "fresher");
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_memory_equal(d->w.b[W_TOKEN].p, "fresher", 7);
}

/* The user resumes while the old connection is still closing. */
static void resume_waits_for_the_old_connection_to_close(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	delivery_close(d->client);
	delivery_resume(d->client);
	device_expect_nothing(d);
	assert_true(delivery_wants_close(d->client));
	assert_null(delivery_wants_dial(d->client));
	delivery_on_closed(d->client, 0);
	assert_int_equal(delivery_state(d->client), DELIVERY_IDLE);
	device_go_live(d);
}

/* The delay is random(0, min(60 s, 0.5 s * 2^k)). Checks its bound and its mean over 200 seeds. */
static void reconnect_backoff_is_exponential_with_jitter(void **state)
{
	uint64_t cap = DELIVERY_BACKOFF_MIN_MS, sum, delay_ms, seed;
	unsigned k;

	(void)state;
	for (k = 0; k < 10; k++) {
		sum = 0;
		for (seed = 0; seed < 200; seed++) {
			struct engine_fixture d;
			unsigned i;

			engine_fixture_init(&d, seed);
			device_open(&d);
			for (i = 0; i <= k; i++) {
				device_connect(&d);
				device_disconnect(&d);
			}
			delay_ms = (delivery_deadline_us(d.client) - d.now_us) / 1000;
			assert_true(delay_ms <= cap);
			sum += delay_ms;
			engine_fixture_release(&d);
		}
		assert_in_range(sum / 200, cap * 4 / 10, cap * 6 / 10);
		cap = cap * 2 < DELIVERY_BACKOFF_MAX_MS ? cap * 2 : DELIVERY_BACKOFF_MAX_MS;
	}
}

static void stable_connection_resets_the_backoff(void **state)
{
	struct engine_fixture *d = *state;
	unsigned i;

	for (i = 0; i < 8; i++) {
		device_connect(d);
		device_disconnect(d);
	}
	device_go_live(d);
	device_advance_ms(d, DELIVERY_LIVE_RESET_MS);
	device_disconnect(d);
	assert_true(delivery_deadline_us(d->client) - d->now_us <= DELIVERY_BACKOFF_MIN_MS * 1000);
}

static void goodbye_drains_sends_and_sets_the_reconnect_delay(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, 9, "1");
	device_expect(d, WIRE_SEND);
	gateway_send_goodbye(d, 1012, 7000);
	device_send(d, 9, "2");
	device_expect_nothing(d);
	assert_false(delivery_wants_close(d->client));
	gateway_send_deliver(d, 1, 4);
	device_expect(d, WIRE_RECV);
	gateway_send_ack(d, 1, 9, false);
	device_expect_nothing(d);
	assert_true(delivery_wants_close(d->client));
	delivery_on_closed(d->client, 1012);
	assert_int_equal(delivery_deadline_us(d->client), d->now_us + 7000000);
	device_go_live(d);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 2);
}

static void draining_after_goodbye_times_out(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	device_send(d, 9, "1");
	device_expect(d, WIRE_SEND);
	gateway_send_goodbye(d, 1012, 1);
	device_advance_ms(d, DELIVERY_DRAIN_MS);
	assert_true(delivery_wants_close(d->client));
}

static void idle_connection_is_pinged_and_closed_without_a_pong(void **state)
{
	struct engine_fixture *d = *state;

	d->show_pings = true;
	device_go_live(d);
	device_advance_ms(d, 59999);
	device_expect_nothing(d);
	device_advance_ms(d, 1);
	device_expect(d, WIRE_PING);
	gateway_send_id_frame(d, WIRE_PONG, d->w.u[W_ID]);
	device_advance_ms(d, DELIVERY_PONG_MS);
	assert_false(delivery_wants_close(d->client));
	device_advance_ms(d, 60000);
	device_expect(d, WIRE_PING);
	device_advance_ms(d, DELIVERY_PONG_MS);
	assert_true(delivery_wants_close(d->client));
	gateway_send_id_frame(d, WIRE_PING, 77);
	device_expect_nothing(d);
}

static void ping_gets_a_pong(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_id_frame(d, WIRE_PING, 77);
	device_expect(d, WIRE_PONG);
	assert_int_equal(d->w.u[W_ID], 77);
}

static void dial_and_hello_time_out(void **state)
{
	struct engine_fixture *d = *state;

	assert_non_null(delivery_wants_dial(d->client));
	assert_null(delivery_wants_dial(d->client));
	device_advance_ms(d, DELIVERY_DIAL_MS);
	assert_true(delivery_wants_close(d->client));
	delivery_on_closed(d->client, 0);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	device_advance_ms(d, DELIVERY_DIAL_MS - 1);
	assert_false(delivery_wants_close(d->client));
	device_advance_ms(d, 1);
	assert_true(delivery_wants_close(d->client));
}

static void unresponsive_gateway_is_skipped_but_a_slow_link_gets_time(void **state)
{
	struct engine_fixture d;
	const char *first, *second;

	(void)state;
	engine_fixture_init(&d, 3);
	d.byte_mode = true;
	device_open(&d);
	first = delivery_wants_dial(d.client);
	assert_int_equal(delivery_deadline_us(d.client), d.now_us + GATEWAY_SKIP_MS * 1000ull);
	device_advance_ms(&d, GATEWAY_SKIP_MS);
	assert_true(delivery_wants_close(d.client));
	delivery_on_closed(d.client, 0);
	second = delivery_wants_dial(d.client);
	assert_non_null(second);
	assert_string_not_equal(first, second);
	device_advance_ms(&d, DELIVERY_DIAL_MS - 1);
	assert_false(delivery_wants_close(d.client));
	delivery_on_connect(d.client);
	device_advance_ms(&d, DELIVERY_DIAL_MS - 1);
	assert_false(delivery_wants_close(d.client));
	engine_fixture_release(&d);
}

static void cursor_mismatch_stops_the_client(void **state)
{
	static const char *const reason[] = { "rollback", "ahead" };
	unsigned i;

	(void)state;
	for (i = 0; i < 2; i++) {
		struct engine_fixture d;

		engine_fixture_init(&d, i);
		device_open(&d);
		device_go_live(&d);
		gateway_send_deliver(&d, 1, 5);
		device_disconnect(&d);
		device_connect(&d);
		device_expect(&d, WIRE_HELLO);
		gateway_send_welcome(&d, false, reason[i], 0);
		assert_int_equal(delivery_state(d.client), DELIVERY_STOPPED);
		assert_string_equal(delivery_reason(d.client), reason[i]);
		assert_int_equal(delivery_cursor(d.client), 1);
		engine_fixture_release(&d);
	}
}

static void new_epoch_continues_the_numbers_and_resends(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	gateway_send_deliver(d, 2, 6);
	device_send(d, 9, "1");
	device_expect(d, WIRE_SEND);
	device_disconnect(d);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	gateway_send_welcome(d, false, "epoch", 0);
	assert_int_equal(delivery_state(d->client), DELIVERY_CATCHUP);
	assert_int_equal(delivery_cursor(d->client), 2);
	device_expect(d, WIRE_SEND);
	assert_int_equal(d->w.u[W_SEQ], 1);
	gateway_send_deliver(d, 1, 7);
	assert_int_equal(delivery_cursor(d->client), 3);
	device_disconnect(d);
	device_connect(d);
	device_expect(d, WIRE_HELLO);
	assert_int_equal(d->w.u[W_CURSOR], 1);
}

static void close_acknowledges_stored_records(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	gateway_send_deliver(d, 1, 5);
	delivery_close(d->client);
	device_expect(d, WIRE_RECV);
	assert_int_equal(d->w.u[W_CURSOR], 1);
	device_expect_nothing(d);
	assert_true(delivery_wants_close(d->client));
	delivery_on_closed(d->client, 0);
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
}

static void malformed_frame_causes_a_reconnect(void **state)
{
	struct engine_fixture *d = *state;

	device_go_live(d);
	delivery_on_message(d->client, "\xff\x00", 2);
	assert_true(delivery_wants_close(d->client));
	delivery_on_closed(d->client, 0);
	assert_int_equal(delivery_state(d->client), DELIVERY_IDLE);
	device_go_live(d);
	delivery_on_message(d->client, "\xa1\x00\x18\xc8",
			    4); /* unknown frame type 200 is ignored */
	assert_false(delivery_wants_close(d->client));
}

/* ---- WebSocket transport -------------------------------------------------- */

#define UPGRADE_RESPONSE                                                  \
	"HTTP/1.1 101 Switching Protocols\r\nupgrade: WebSocket\r\n"      \
	"Connection: keep-alive, Upgrade\r\nSec-WebSocket-Accept: %s\r\n" \
	"Sec-WebSocket-Protocol: quipu.v1.cbor\r\n\r\n"

static const struct gateway_url test_url = { .authority = "h:1" };

static void upgrade_response_is_validated(void **state)
{
	static const struct {
		const char *response;
		int rv;
	} cases[] = {
		{ UPGRADE_RESPONSE, 1 },
		{ "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 x\r\nLink: a\r\n\r\n" UPGRADE_RESPONSE,
		  1 },
		{ "HTTP/1.1 503 Unavailable\r\nRetry-After: 7\r\n\r\n", ERR_UNAVAILABLE },
		{ "SSH-2.0-x\r\n\r\n", ERR_PROTOCOL },
		{ "HTTP/1.1 101 x\r\nConnection: upgrade\r\nSec-WebSocket-Accept: %s\r\n"
		  "Sec-WebSocket-Protocol: quipu.v1.cbor\r\n\r\n",
		  ERR_PROTOCOL },
		{ "HTTP/1.1 101 x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n"
		  "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"
		  "Sec-WebSocket-Protocol: quipu.v1.cbor\r\n\r\n",
		  ERR_PROTOCOL },
		{ "HTTP/1.1 101 x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n"
		  "Sec-WebSocket-Accept: %s\r\nSec-WebSocket-Protocol: chat\r\n\r\n",
		  ERR_PROTOCOL },
		{ "HTTP/1.1 101 x\r\nno colon\r\n\r\n", ERR_PROTOCOL },
		{ "HTTP/1.1 101 x\nUpgrade: websocket\n\r\n\r\n", ERR_PROTOCOL },
	};
	size_t i, cut;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		char text[512], accept[29];
		size_t n, used;

		for (cut = 1; cut < 200; cut += 7) {
			struct buf out = BUF_INIT;
			struct delivery_upgrade u;
			struct err e;
			int rv;

			upgrade_init(&u);
			upgrade_request(&u, &test_url, "quipu.v1.cbor", &rand_real, &out);
			buf_release(&out);
			ws_accept(u.key, 24, accept);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
			n = (size_t)snprintf(text, sizeof text, cases[i].response, accept);
#pragma GCC diagnostic pop
			memcpy(text + n, "rest", 4);
			if (cut >= n)
				break;
			used = 0;
			rv = upgrade_feed(&u, text, cut, &used, "quipu.v1.cbor", &e);
			if (rv == 0) {
				rv = upgrade_feed(&u, text + cut, n + 4 - cut, &used,
						  "quipu.v1.cbor", &e);
				if (rv == 1)
					assert_int_equal(cut + used, n);
			}
			assert_int_equal(rv, cases[i].rv);
			if (rv == ERR_UNAVAILABLE)
				assert_int_equal(u.retry_s, 7);
			upgrade_release(&u);
		}
	}
}

static void oversized_upgrade_header_is_rejected(void **state)
{
	struct buf out = BUF_INIT;
	struct delivery_upgrade u;
	size_t used, n = 0;
	int rv = 0;

	(void)state;
	upgrade_init(&u);
	upgrade_request(&u, &test_url, "p", &rand_real, &out);
	buf_release(&out);
	while (rv == 0 && n++ < UPGRADE_HEADER_MAX)
		rv = upgrade_feed(&u, "x: y\r\n", 6, &used, "p", NULL);
	assert_int_equal(rv, ERR_PROTOCOL);
	assert_in_range(n, UPGRADE_HEADER_MAX / 6, UPGRADE_HEADER_MAX / 6 + 2);
	upgrade_release(&u);
}

static void gateway_urls_are_parsed_and_validated(void **state)
{
	struct gateway_url u;

	(void)state;
	assert_int_equal(gateway_url_parse(&u, "ws://127.0.0.1:8080", NULL), 0);
	assert_string_equal(u.host, "127.0.0.1");
	assert_int_equal(u.port, 8080);
	assert_false(u.tls);
	assert_int_equal(gateway_url_parse(&u, "wss://[::1]:9/", NULL), 0);
	assert_string_equal(u.host, "::1");
	assert_string_equal(u.authority, "[::1]:9");
	assert_true(u.tls);
	assert_int_equal(gateway_url_parse(&u, "https://chat.example", NULL), 0);
	assert_int_equal(u.port, 443);
	assert_int_equal(gateway_url_parse(&u, "ftp://a:1", NULL), ERR_CONFIG);
	assert_string_equal(u.prefix, "");
	assert_int_equal(gateway_url_parse(&u, "ws://a:1/some/path/", NULL), 0);
	assert_string_equal(u.prefix, "/some/path");
	assert_int_equal(gateway_url_parse(&u, "ws://a:1/path?query", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://a:1/a b", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://a:0", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://a:70000", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://a\r\nb:1", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://:1", NULL), ERR_CONFIG);
	assert_int_equal(gateway_url_parse(&u, "ws://[::1", NULL), ERR_CONFIG);
}

/* In byte mode the engine sends the upgrade request, then the hello in a masked WebSocket frame. */
static void byte_mode_uses_websocket_framing(void **state)
{
	struct engine_fixture d;
	struct buf out = BUF_INIT;
	struct ws_reader r;
	struct ws_message m;
	char response[512], accept[29];
	const char *key;
	uint8_t *p;
	unsigned code;
	const char *reason;
	size_t n;

	(void)state;
	engine_fixture_init(&d, 3);
	d.byte_mode = true;
	device_open(&d);
	assert_non_null(delivery_wants_dial(d.client));
	delivery_on_connect(d.client);
	delivery_output(d.client, &out);
	key = memmem(out.data, out.len, "Sec-WebSocket-Key: ", 19);
	assert_non_null(key);
	ws_accept(key + 19, 24, accept);
	snprintf(response, sizeof response, UPGRADE_RESPONSE, accept);
	delivery_on_bytes(d.client, response, strlen(response));
	assert_int_equal(delivery_state(d.client), DELIVERY_HELLO);
	buf_clear(&out);
	delivery_output(d.client, &out);
	ws_reader_init(&r, true, 1 << 17);
	p = out.data;
	n = out.len;
	assert_int_equal(ws_read(&r, &p, &n, &m, &code, &reason), 1);
	assert_int_equal(m.op, WS_BINARY);
	assert_int_equal(wire_decode(&d.w, WIRE_CBOR, WIRE_CLIENT, m.p, m.n, NULL, NULL), 0);
	assert_int_equal(d.w.u[W_T], WIRE_HELLO);
	/* The client acts on the code of the gateway's close frame and echoes it. */
	buf_clear(&out);
	ws_close_frame(&out, 4403, "removed", NULL);
	delivery_on_bytes(d.client, out.data, out.len);
	assert_string_equal(delivery_reason(d.client), "device-removed");
	assert_true(delivery_wants_close(d.client));
	buf_clear(&out);
	delivery_output(d.client, &out);
	p = out.data;
	n = out.len;
	assert_int_equal(ws_read(&r, &p, &n, &m, &code, &reason), 1);
	assert_int_equal(m.op, WS_CLOSE);
	assert_int_equal(m.code, 4403);
	ws_reader_release(&r);
	buf_release(&out);
	engine_fixture_release(&d);
}

static void refused_hello_is_repeated_once_without_its_time(void **state)
{
	struct engine_fixture *d = *state;

	for (unsigned i = 0; i < 2; i++) {
		device_connect(d);
		device_expect(d, WIRE_HELLO);
		assert_int_equal(wire_has(&d->w, W_TIME), i == 0);
		delivery_on_closed(d->client, 4409);
	}
	assert_int_equal(delivery_state(d->client), DELIVERY_STOPPED);
	assert_string_equal(delivery_reason(d->client), "elsewhere");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(close_code_selects_reconnect_or_stop),
		T(new_token_is_used_immediately),
		T(resume_waits_for_the_old_connection_to_close),
		cmocka_unit_test(reconnect_backoff_is_exponential_with_jitter),
		T(stable_connection_resets_the_backoff),
		T(goodbye_drains_sends_and_sets_the_reconnect_delay),
		T(draining_after_goodbye_times_out),
		T(idle_connection_is_pinged_and_closed_without_a_pong),
		T(ping_gets_a_pong),
		T(dial_and_hello_time_out),
		cmocka_unit_test(unresponsive_gateway_is_skipped_but_a_slow_link_gets_time),
		cmocka_unit_test(cursor_mismatch_stops_the_client),
		T(new_epoch_continues_the_numbers_and_resends),
		T(close_acknowledges_stored_records),
		T(malformed_frame_causes_a_reconnect),
		cmocka_unit_test(upgrade_response_is_validated),
		cmocka_unit_test(oversized_upgrade_header_is_rejected),
		cmocka_unit_test(gateway_urls_are_parsed_and_validated),
		cmocka_unit_test(byte_mode_uses_websocket_framing),
		T(refused_hello_is_repeated_once_without_its_time),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
