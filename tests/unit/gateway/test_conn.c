/* Tests a WebSocket connection: framing, control frames, closing, slow readers and timers. The
 * socket pair and the event loop are real, and the node and the clock are fakes. Except for the
 * TLS-specific tests, each test runs both in plaintext and over TLS. */
#include "base/alloc.h"
#include "base/proto/wsframe.h"
#include "gateway/net/tls_conn.h"
#include "gateway/ws/conn.h"
#include "tests/lib/certs.h"
#include "tests/lib/session_fixture.h"

#include <sys/socket.h>
#include <unistd.h>

struct conn_fixture {
	struct session_fixture w; /* provides the fake clock and node */
	uv_loop_t loop;
	struct io_context io;
	struct router router;
	struct session_env env;
	struct ws_server *server;
	int fd;			       /* the client's end */
	bool secure, got_close_notify; /* uses TLS; the server's close_notify has arrived */
	struct tls *tls;
	struct ws_reader reader;
	struct buf in;	     /* plaintext received from the server */
	size_t parsed;	     /* bytes of `in` that have been parsed */
	struct ws_message m; /* the last message parsed */
};

/* ---- TLS ------------------------------------------------------------------------- */

static struct tls_ctx *server_ctx, *client_ctx;

/* Performs the TLS handshake in memory and returns the server's end. The server's last handshake
 * bytes and a stand-in for the HTTP 101 response remain queued for the socket. */
static struct tls_conn *tls_handshake(struct conn_fixture *b)
{
	struct buf to_server = BUF_INIT, to_client = BUF_INIT, none = BUF_INIT;
	struct tls *server;
	struct tls_conn *t;
	struct err e;

	tls_free(b->tls);
	assert_int_equal(tls_new(&server, server_ctx, NULL, &e), 0);
	assert_int_equal(tls_new(&b->tls, client_ctx, "localhost", &e), 0);
	assert_int_equal(tls_start(b->tls, &to_server, &e), 0);
	while (to_server.len) {
		buf_clear(&to_client);
		assert_int_equal(
			tls_feed(server, to_server.data, to_server.len, &none, &to_client, &e), 0);
		buf_clear(&to_server);
		if (tls_is_established(b->tls))
			break;
		assert_int_equal(
			tls_feed(b->tls, to_client.data, to_client.len, &none, &to_server, &e), 0);
	}
	assert_true(tls_is_established(server) && tls_is_established(b->tls));
	assert_int_equal(tls_write(server, "101", 3, &to_client, &e), 0);
	t = tls_conn_new(server, &to_client);
	buf_release(&to_server);
	buf_release(&none);
	return t;
}

static int make_contexts(void **state)
{
	char dir[256], ca[300], cert[300], key[300];
	struct tls_files files = { .ca = ca, .cert = cert, .key = key };
	struct err e;

	(void)state;
	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_leaf(dir, "ca", "web", "localhost", NULL, 10);
	snprintf(ca, sizeof ca, "%s/ca.crt", dir);
	snprintf(cert, sizeof cert, "%s/web.crt", dir);
	snprintf(key, sizeof key, "%s/web.key", dir);
	assert_int_equal(tls_ctx_new(&server_ctx, TLS_SERVER, &files, &e), 0);
	assert_int_equal(tls_ctx_new(&client_ctx, TLS_CLIENT, &files, &e), 0);
	certs_remove(dir);
	return 0;
}

static int free_contexts(void **state)
{
	(void)state;
	tls_ctx_free(server_ctx);
	tls_ctx_free(client_ctx);
	return 0;
}

static bool read_available(struct conn_fixture *b);

static void open_with(struct conn_fixture *b, void *extra, size_t n)
{
	struct tls_conn *t = b->secure ? tls_handshake(b) : NULL;
	int fds[2];

	b->got_close_notify = false;
	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
	b->fd = fds[0];
	ws_server_accept(b->server, fds[1], t, 1, WIRE_CBOR, extra, n);
	ws_reader_init(&b->reader, false, 1u << 20);
	if (t) {
		/* The queued HTTP response must arrive before any WebSocket data. */
		ws_server_flush(b->server);
		read_available(b);
		assert_true(b->in.len >= 3);
		assert_memory_equal(b->in.data, "101", 3);
		buf_consume(&b->in, 3);
	}
}

static int setup(void **state)
{
	struct conn_fixture *b = calloc(1, sizeof *b);
	struct io_context *io = &b->io;

	current_fixture = &b->w;
	b->w.clock = (struct clock){ fake_mono_us, fake_wall_ms, NULL };
	b->w.now_us = 50000000;
	b->w.wall_ms = 1700000000000;
	rand_seeded(&b->w.rand, 7);
	uv_loop_init(&b->loop);
	io->loop = &b->loop;
	io->clock = &b->w.clock;
	io->rand = &b->w.rand;
	sched_init(&io->sched, io->clock, 64u << 20, 1);
	router_init(&b->router, NULL, io->clock, io->rand);
	b->env = (struct session_env){
		.router = &b->router,
		.clock = io->clock,
		.rand = io->rand,
		.verify = fake_verify_token,
		.hello_timeout_ms = 5000,
		.heartbeat_s = 60,
		.window_max = 1024,
		.cluster_epoch = 1,
	};
	b->server = ws_server_new(io, &b->env);
	*state = b;
	return 0;
}

static int setup_secure(void **state)
{
	setup(state);
	((struct conn_fixture *)*state)->secure = true;
	return 0;
}

static int teardown(void **state)
{
	struct conn_fixture *b = *state;

	ws_server_free(b->server);
	assert_int_equal(b->io.n_sockets, 0);
	uv_run(&b->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&b->loop), 0);
	while (b->w.n_calls)
		complete_call_with_status(&b->w, 0, ST_OK);
	sched_release(&b->io.sched);
	router_release(&b->router);
	buf_release(&b->env.scratch);
	ws_reader_release(&b->reader);
	buf_release(&b->in);
	tls_free(b->tls);
	if (b->fd >= 0)
		close(b->fd);
	free(b);
	return 0;
}

/* Runs a few event loop iterations in the same way as quipud. */
static void run_loop(struct conn_fixture *b)
{
	unsigned i;

	for (i = 0; i < 4; i++) {
		sched_run(&b->io.sched);
		ws_server_flush(b->server);
		uv_run(&b->loop, UV_RUN_NOWAIT);
	}
	ws_server_flush(b->server);
}

static void wait_ms(struct conn_fixture *b, uint64_t ms)
{
	uint64_t until = b->w.now_us / 1000 + ms, due;

	while ((due = ws_server_deadline_ms(b->server)) <= until) {
		if (due * 1000 > b->w.now_us)
			b->w.now_us = due * 1000;
		ws_server_tick(b->server, b->w.now_us / 1000);
		run_loop(b);
	}
	b->w.now_us = until * 1000;
}

/* ---- Client side ------------------------------------------------------------------------- */

static const uint8_t mask[4] = { 1, 2, 3, 4 };

static void client_write_raw(struct conn_fixture *b, const void *p, size_t n)
{
	assert_int_equal(send(b->fd, p, n, MSG_NOSIGNAL), n);
}

static void client_write(struct conn_fixture *b, const void *p, size_t n)
{
	struct buf ciphertext = BUF_INIT;
	struct err e;

	if (!b->secure) {
		client_write_raw(b, p, n);
		return;
	}
	assert_int_equal(tls_write(b->tls, p, n, &ciphertext, &e), 0);
	client_write_raw(b, ciphertext.data, ciphertext.len);
	buf_release(&ciphertext);
}

static void write_frame(struct conn_fixture *b, enum ws_op op, const void *p, size_t n)
{
	struct buf f = BUF_INIT;

	ws_frame(&f, op, p, n, mask);
	client_write(b, f.data, f.len);
	buf_release(&f);
}

static void write_hello(struct conn_fixture *b)
{
	struct buf f = BUF_INIT;
	struct wire w;

	wire_start(&w, WIRE_HELLO);
	wire_set(&w, W_ID, 1);
	wire_puts(&w, W_TOKEN, "good a11ce 1 1 ffffffffff");
	wire_puts(&w, W_AGENT, "test");
	wire_set(&w, W_WINDOW, 1024);
	wire_encode(&w, WIRE_CBOR, &f);
	write_frame(b, WS_BINARY, f.data, f.len);
	buf_release(&f);
}

static void sub_start(struct conn_fixture *b, uint64_t end)
{
	struct account_get_response r = {
		.inbox_end = end, .inbox_oldest = 1, .epoch = 1, .n_devices = 1
	};

	assert_non_null(b->w.sub);
	start_subscription(b->w.sub, &r);
}

/* Reads all available bytes into b->in. Returns false at EOF. */
static bool read_available(struct conn_fixture *b)
{
	static uint8_t raw[65536];
	struct buf none = BUF_INIT;
	struct err e;
	ssize_t n;
	int rv;

	while ((n = read(b->fd, raw, sizeof raw)) > 0) {
		if (!b->secure) {
			buf_put(&b->in, raw, (size_t)n);
			continue;
		}
		assert_false(b->got_close_notify);
		rv = tls_feed(b->tls, raw, (size_t)n, &b->in, &none, &e);
		b->got_close_notify = rv == ERR_CLOSED;
		assert_true(rv == 0 || b->got_close_notify);
	}
	buf_release(&none);
	return n != 0;
}

/* Parses the next message of b->in into b->m. Returns false if no complete message is left. */
static bool parse_next(struct conn_fixture *b)
{
	uint8_t *p = b->in.data + b->parsed;
	size_t n = b->in.len - b->parsed;
	const char *reason;
	unsigned code;
	int rv = n ? ws_read(&b->reader, &p, &n, &b->m, &code, &reason) : 0;

	assert_true(rv >= 0);
	b->parsed = b->in.len - n;
	return rv;
}

static void expect_frame_of(struct conn_fixture *b, enum ws_op op)
{
	run_loop(b);
	read_available(b);
	assert_true(parse_next(b));
	assert_int_equal(b->m.op, op);
}

static void expect_wire(struct conn_fixture *b, unsigned t)
{
	struct err e;

	expect_frame_of(b, WS_BINARY);
	assert_int_equal(wire_decode(&b->w.w, WIRE_CBOR, WIRE_SERVER, b->m.p, b->m.n, NULL, &e), 0);
	assert_int_equal(b->w.w.u[W_T], t);
}

static void expect_closed(struct conn_fixture *b, unsigned code)
{
	expect_frame_of(b, WS_CLOSE);
	assert_int_equal(b->m.code, code);
}

static void expect_eof(struct conn_fixture *b)
{
	run_loop(b);
	assert_false(read_available(b));
	assert_false(parse_next(b));
	assert_int_equal(b->io.n_sockets, 0);
}

static void establish_session(struct conn_fixture *b)
{
	open_with(b, NULL, 0);
	write_hello(b);
	run_loop(b);
	sub_start(b, 0);
	expect_wire(b, WIRE_WELCOME);
	expect_wire(b, WIRE_CAUGHT_UP);
}

/* ---- Framing ----------------------------------------------------------------------------- */

static void pings_are_answered_and_fragments_joined(void **state)
{
	static const uint8_t ping_frame[] = { 0xa2, 0, 17, 1, 9 }; /* {0: 17, 1: 9} */
	struct buf f = BUF_INIT;
	struct conn_fixture *b = *state;
	size_t i;

	establish_session(b);
	/* Send two fragments with a ping between them, one byte at a time. */
	ws_frame(&f, WS_BINARY, ping_frame, 2, mask);
	f.data[0] &= 0x7f;
	ws_frame(&f, WS_PING, "abc", 3, mask);
	i = f.len;
	ws_frame(&f, WS_CONT, ping_frame + 2, 3, mask);
	f.data[i] = 0x80;
	for (i = 0; i < f.len; i++) {
		client_write(b, f.data + i, 1);
		run_loop(b);
	}
	expect_frame_of(b, WS_PONG);
	assert_int_equal(b->m.n, 3);
	assert_memory_equal(b->m.p, "abc", 3);
	expect_wire(b, WIRE_PONG);
	assert_int_equal(b->w.w.u[W_ID], 9);
	buf_release(&f);
}

static void bytes_after_upgrade_request_are_processed(void **state)
{
	struct conn_fixture *b = *state;
	struct buf f = BUF_INIT;

	ws_frame(&f, WS_PING, "x", 1, mask);
	open_with(b, f.data, f.len);
	buf_release(&f);
	expect_frame_of(b, WS_PONG);
}

static void framing_errors_close_with_their_code(void **state)
{
	static const struct {
		const char *bytes;
		size_t n;
		unsigned code;
	} rows[] = {
		{ "\x82\x01x", 3, 1002 },			  /* no mask */
		{ "\xc2\x81\1\2\3\4x", 7, 1002 },		  /* reserved bit */
		{ "\x83\x81\1\2\3\4x", 7, 1002 },		  /* opcode */
		{ "\x80\x81\1\2\3\4x", 7, 1002 },		  /* nothing to continue */
		{ "\x81\x81\0\0\0\0\xff", 7, 1007 },		  /* text not UTF-8 */
		{ "\x82\xff\0\0\0\0\0\2\0\1\0\0\0\0", 14, 1009 }, /* 128 KiB + 1 */
		{ "\x81\x81\0\0\0\0x", 7, 4400 },		  /* text in a CBOR session */
		{ "\x82\x81\0\0\0\0\xff", 7, 4400 },		  /* invalid CBOR */
	};
	struct conn_fixture *b = *state;
	unsigned i;

	for (i = 0; i < sizeof rows / sizeof rows[0]; i++) {
		open_with(b, NULL, 0);
		client_write(b, rows[i].bytes, rows[i].n);
		if (rows[i].code == 4400)
			expect_wire(b, WIRE_ERROR);
		expect_closed(b, rows[i].code);
		write_frame(b, WS_CLOSE, "\x03\xe8", 2);
		close(b->fd);
		run_loop(b);
		assert_int_equal(b->io.n_sockets, 0);
		b->in.len = b->parsed = 0;
	}
	b->fd = -1;
}

/* ---- Closing ----------------------------------------------------------------------------- */

static void client_close_is_echoed_then_socket_closes(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	write_frame(b, WS_CLOSE,
		    "\x0f\xa0"
		    "bye",
		    5);
	expect_closed(b, 4000);
	assert_null(b->w.sub);
	expect_eof(b);
	assert_int_equal(b->got_close_notify, b->secure);
}

static void server_close_waits_for_client_close(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	end_subscription(&b->w, ERR_EXISTS);
	expect_closed(b, 4409);
	write_frame(b, WS_BINARY, "late", 4); /* ignored */
	run_loop(b);
	assert_int_equal(b->io.n_sockets, 1);
	write_frame(b, WS_CLOSE, "\x0f\xa0", 2);
	expect_eof(b);
}

static void server_close_times_out_without_client_close(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	end_subscription(&b->w, ERR_EXISTS);
	expect_closed(b, 4409);
	wait_ms(b, CONN_LINGER_MS - 200);
	assert_int_equal(b->io.n_sockets, 1);
	wait_ms(b, 200 + 2 * CONN_TIMER_MS);
	expect_eof(b);
}

static void broken_socket_ends_the_session(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	close(b->fd);
	b->fd = -1;
	run_loop(b);
	assert_null(b->w.sub);
	assert_int_equal(b->io.n_sockets, 0);
}

static void hello_timeout_closes_4408(void **state)
{
	struct conn_fixture *b = *state;

	open_with(b, NULL, 0);
	wait_ms(b, 4900);
	read_available(b);
	assert_false(parse_next(b));
	wait_ms(b, 100 + 2 * CONN_TIMER_MS);
	expect_closed(b, 4408);
}

static void idle_timeout_spans_many_timer_wheel_rotations(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	wait_ms(b, 149000);
	write_frame(b, WS_PING, "", 0); /* restarts the idle timeout */
	expect_frame_of(b, WS_PONG);
	wait_ms(b, 149000);
	run_loop(b);
	read_available(b);
	assert_false(parse_next(b));
	wait_ms(b, 1000 + 2 * CONN_TIMER_MS);
	expect_closed(b, 1001);
}

static void drain_sends_goodbye_and_closes_1012(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	assert_int_equal(ws_server_connections(b->server), 1);
	ws_server_drain(b->server, 1);
	expect_wire(b, WIRE_GOODBYE);
	assert_int_equal(b->w.w.u[W_CODE], 1012);
	expect_closed(b, 1012);
}

/* ---- Output ------------------------------------------------------------------------------ */

static void idle_connections_hold_no_buffer(void **state)
{
	struct conn_fixture *b = *state;

	establish_session(b);
	run_loop(b);
	/* The buffer that carried the welcome frame has been returned to the pool. */
	assert_int_equal(ws_server_spare_buffers(b->server), 1);
}

static void slow_reader_pauses_subscription_without_loss(void **state)
{
	static uint8_t body[8192];
	struct conn_fixture *b = *state;
	uint64_t sent = 0, got = 0;

	establish_session(b);
	/* Deliver records until both the socket buffer and the output queue are full. */
	while (!b->w.sub_paused && sent < 1024) {
		struct record r = record_of(++sent);

		r.payload = body;
		r.payload_len = sizeof body;
		b->w.sub->record(b->w.sub, &r);
		run_loop(b);
	}
	assert_true(b->w.sub_paused);
	assert_in_range(sent, CONN_QUEUE_MAX / sizeof body, 1023);
	while (got < sent) {
		run_loop(b);
		read_available(b);
		while (parse_next(b)) {
			struct err e;

			assert_int_equal(wire_decode(&b->w.w, WIRE_CBOR, WIRE_SERVER, b->m.p,
						     b->m.n, NULL, &e),
					 0);
			assert_int_equal(b->w.w.u[W_N], ++got);
		}
		assert_true(b->w.sub_paused || got);
	}
	assert_false(b->w.sub_paused);
	assert_int_equal(b->w.code, 0);
}

static void stalled_reader_is_disconnected(void **state)
{
	static uint8_t body[8192];
	struct conn_fixture *b = *state;
	uint64_t n = 0;

	establish_session(b);
	while (!b->w.sub_paused && n < 1024) {
		struct record r = record_of(++n);

		r.payload = body;
		r.payload_len = sizeof body;
		b->w.sub->record(b->w.sub, &r);
		run_loop(b);
	}
	wait_ms(b, SESSION_STALL_MS + 2 * CONN_TIMER_MS);
	assert_null(b->w.sub);
	wait_ms(b, CONN_LINGER_MS + 2 * CONN_TIMER_MS);
	assert_int_equal(b->io.n_sockets, 0);
}

/* ---- TLS only ------------------------------------------------------------------------- */

static void invalid_tls_record_triggers_alert(void **state)
{
	struct conn_fixture *b = *state;
	struct buf none = BUF_INIT;
	uint8_t raw[256];
	struct err e;
	ssize_t n;

	establish_session(b);
	client_write_raw(b, "not a TLS record", 16);
	run_loop(b);
	assert_int_equal(b->io.n_sockets, 0);
	assert_null(b->w.sub);
	n = read(b->fd, raw, sizeof raw);
	assert_true(n > 0);
	assert_int_equal(tls_feed(b->tls, raw, (size_t)n, &b->in, &none, &e), ERR_TLS);
	buf_release(&none);
}

static void tampered_tls_record_closes_connection(void **state)
{
	struct conn_fixture *b = *state;
	struct buf ciphertext = BUF_INIT;
	struct err e;

	establish_session(b);
	assert_int_equal(tls_write(b->tls, "x", 1, &ciphertext, &e), 0);
	ciphertext.data[ciphertext.len - 1] ^= 1;
	client_write_raw(b, ciphertext.data, ciphertext.len);
	buf_release(&ciphertext);
	run_loop(b);
	assert_int_equal(b->io.n_sockets, 0);
}

static void write_close_notify(struct conn_fixture *b, struct buf *ciphertext)
{
	tls_close(b->tls, ciphertext);
	client_write_raw(b, ciphertext->data, ciphertext->len);
	buf_release(ciphertext);
}

static void client_close_notify_closes_connection(void **state)
{
	struct conn_fixture *b = *state;
	struct buf ciphertext = BUF_INIT;

	establish_session(b);
	write_close_notify(b, &ciphertext);
	run_loop(b);
	assert_null(b->w.sub);
	assert_int_equal(b->io.n_sockets, 0);
}

static void close_frame_before_close_notify_is_echoed(void **state)
{
	struct conn_fixture *b = *state;
	struct buf frame = BUF_INIT, ciphertext = BUF_INIT;
	struct err e;

	establish_session(b);
	ws_frame(&frame, WS_CLOSE, "\x0f\xa0", 2, mask);
	assert_int_equal(tls_write(b->tls, frame.data, frame.len, &ciphertext, &e), 0);
	write_close_notify(b, &ciphertext);
	expect_closed(b, 4000);
	expect_eof(b);
	assert_true(b->got_close_notify);
	buf_release(&frame);
}

#define PLAIN(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
#define SECURE(f) { #f ", TLS", f, setup_secure, teardown, NULL }
#define T(f) PLAIN(f), SECURE(f)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(pings_are_answered_and_fragments_joined),
		T(bytes_after_upgrade_request_are_processed),
		T(framing_errors_close_with_their_code),
		T(client_close_is_echoed_then_socket_closes),
		T(server_close_waits_for_client_close),
		T(server_close_times_out_without_client_close),
		T(broken_socket_ends_the_session),
		T(hello_timeout_closes_4408),
		T(idle_timeout_spans_many_timer_wheel_rotations),
		T(drain_sends_goodbye_and_closes_1012),
		T(idle_connections_hold_no_buffer),
		T(slow_reader_pauses_subscription_without_loss),
		T(stalled_reader_is_disconnected),
		SECURE(invalid_tls_record_triggers_alert),
		SECURE(tampered_tls_record_closes_connection),
		SECURE(client_close_notify_closes_connection),
		SECURE(close_frame_before_close_notify_is_echoed),
	};

	return cmocka_run_group_tests(tests, make_contexts, free_contexts);
}
