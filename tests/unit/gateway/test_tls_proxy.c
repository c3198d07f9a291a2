/* Tests the TLS proxy that terminates TLS in front of the HTTP parser. An OpenSSL client connects
 * over a socket pair, and a stub takes the place of the parser. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

#include "base/alloc.h"
#include "gateway/net/tls_proxy.h"
#include "tests/lib/certs.h"

#include <openssl/ssl.h>
#include <stdio.h>
#include <unistd.h>

static bool parser_accepted; /* the proxy has passed the connection to the HTTP parser */
static int parser_fd;

static void on_accept(void *arg, int fd, const struct sockaddr_in6 *client)
{
	(void)arg;
	(void)client;
	parser_accepted = true;
	parser_fd = fd;
}

struct proxy_fixture {
	uv_loop_t loop;
	struct io_context io;
	struct tls_proxy *proxy;
	struct tls_ctx *server_ctx;
	SSL_CTX *ctx;
	SSL *ssl;
	int fd;
};

static int setup(void **state)
{
	struct proxy_fixture *b = calloc(1, sizeof *b);
	struct sockaddr_in6 addr = { .sin6_family = AF_INET6 };
	char dir[256], cert[300], key[300];
	struct tls_files files = { .cert = cert, .key = key };
	struct err e;
	int fds[2];

	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_leaf(dir, "ca", "web", "localhost", NULL, 10);
	snprintf(cert, sizeof cert, "%s/web.crt", dir);
	snprintf(key, sizeof key, "%s/web.key", dir);
	assert_int_equal(tls_ctx_new(&b->server_ctx, TLS_SERVER, &files, &e), 0);
	certs_remove(dir);
	uv_loop_init(&b->loop);
	b->io.loop = &b->loop;
	b->io.clock = &clock_real;
	b->io.rand = &rand_real;
	b->proxy = tls_proxy_new(&b->io, on_accept, NULL);
	sched_init(&b->io.sched, b->io.clock, 64u << 20, 1);
	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
	tls_proxy_accept(b->proxy, fds[1], &addr, b->server_ctx);
	b->fd = fds[0];
	b->ctx = SSL_CTX_new(TLS_client_method());
	b->ssl = SSL_new(b->ctx);
	SSL_set_fd(b->ssl, b->fd);
	parser_accepted = false;
	*state = b;
	return 0;
}

static int teardown(void **state)
{
	struct proxy_fixture *b = *state;

	tls_proxy_free(b->proxy);
	uv_run(&b->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&b->loop), 0);
	assert_int_equal(b->io.n_sockets, 0);
	sched_release(&b->io.sched);
	tls_ctx_free(b->server_ctx);
	SSL_free(b->ssl);
	SSL_CTX_free(b->ctx);
	close(b->fd);
	if (parser_accepted)
		close(parser_fd);
	free(b);
	return 0;
}

static void run_loop(struct proxy_fixture *b)
{
	uv_run(&b->loop, UV_RUN_NOWAIT);
	do
		sched_run(&b->io.sched);
	while (sched_deadline_us(&b->io.sched) != UINT64_MAX);
}

static void tls_handshake(struct proxy_fixture *b)
{
	unsigned i;

	for (i = 0; i < 100 && SSL_connect(b->ssl) != 1; i++)
		run_loop(b);
	assert_true(SSL_is_init_finished(b->ssl));
}

/* Each TLS KeyUpdate requests one in response. A client that never reads the responses must not be
 * able to grow the output queue without bound. */
static void unread_responses_pause_reading(void **state)
{
	struct proxy_fixture *b = *state;
	unsigned i, idle = 0;

	tls_handshake(b);
	for (i = 0; i < 60000 && idle < 100; i++) {
		assert_int_equal(SSL_key_update(b->ssl, SSL_KEY_UPDATE_REQUESTED), 1);
		for (idle = 0; idle < 100 && SSL_do_handshake(b->ssl) != 1; idle++)
			run_loop(b);
	}
	assert_int_equal(idle, 100);
	assert_int_equal(b->io.n_sockets, 1); /* paused, not closed */
	assert_false(parser_accepted);
}

/* LeakSanitizer checks that the buffer of the incomplete record is freed. */
static void eof_in_partial_record_closes_connection(void **state)
{
	struct proxy_fixture *b = *state;
	unsigned i;

	tls_handshake(b);
	run_loop(b);
	assert_int_equal(write(b->fd, "\x17\x03\x03\x40\x00", 5), 5);
	for (i = 0; i < 4; i++)
		assert_int_equal(write(b->fd, b->io.read_buf, 1000), 1000);
	run_loop(b);
	assert_int_equal(shutdown(b->fd, SHUT_WR), 0);
	for (i = 0; i < 100 && b->io.n_sockets; i++)
		run_loop(b);
	assert_int_equal(b->io.n_sockets, 0);
	assert_false(parser_accepted);
}

static void first_plaintext_starts_the_parser(void **state)
{
	struct proxy_fixture *b = *state;
	unsigned i;

	tls_handshake(b);
	assert_int_equal(SSL_write(b->ssl, "GET /", 5), 5);
	for (i = 0; i < 100 && !parser_accepted; i++)
		run_loop(b);
	assert_true(parser_accepted);
}

static void connection_that_outlives_the_parser_is_counted_and_times_out(void **state)
{
	struct proxy_fixture *b = *state;

	first_plaintext_starts_the_parser(state);
	tls_proxy_backend_closed(b->proxy, parser_fd);
	assert_int_equal(b->io.n_sockets, 1);
	tls_proxy_tick(b->proxy, clock_ms(b->io.clock) + IO_BODY_TIMEOUT_MS + IO_TIMER_MS);
	assert_int_equal(b->io.n_sockets, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unread_responses_pause_reading),
		T(connection_that_outlives_the_parser_is_counted_and_times_out),
		T(eof_in_partial_record_closes_connection),
		T(first_plaintext_starts_the_parser),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
