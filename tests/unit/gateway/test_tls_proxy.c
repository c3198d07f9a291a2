/* The TLS bridge with a client that speaks TLS and nothing else. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* after the headers that it needs */
#include <cmocka.h>

#include "base/alloc.h"
#include "gateway/http/peek.h"
#include "gateway/net/tls_proxy.h"
#include "tests/lib/certs.h"

#include <openssl/ssl.h>
#include <stdio.h>
#include <unistd.h>

static bool was_taken; /* by the HTTP parser */
static int parser_fd;

static bool on_first_bytes(void *arg, const void *p, size_t n, struct buf *out)
{
	return peek_reject(arg, true, p, n, out);
}

static void on_accept(void *arg, int fd, const struct sockaddr_in6 *client)
{
	(void)arg;
	(void)client;
	was_taken = true;
	parser_fd = fd;
}

static const struct tls_backend backend = { on_first_bytes, on_accept };

struct bench {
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
	struct bench *b = calloc(1, sizeof *b);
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
	b->proxy = tls_proxy_new(&b->io, &backend, &b->io);
	sched_init(&b->io.sched, b->io.clock, 64u << 20, 0, 1);
	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
	tls_proxy_accept(b->proxy, fds[1], &addr, b->server_ctx);
	b->fd = fds[0];
	b->ctx = SSL_CTX_new(TLS_client_method());
	b->ssl = SSL_new(b->ctx);
	SSL_set_fd(b->ssl, b->fd);
	was_taken = false;
	*state = b;
	return 0;
}

static int teardown(void **state)
{
	struct bench *b = *state;

	tls_proxy_free(b->proxy);
	uv_run(&b->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&b->loop), 0);
	assert_int_equal(b->io.n_sockets, 0);
	sched_release(&b->io.sched);
	tls_ctx_free(b->server_ctx);
	SSL_free(b->ssl);
	SSL_CTX_free(b->ctx);
	close(b->fd);
	if (was_taken)
		close(parser_fd);
	free(b);
	return 0;
}

static void run_loop(struct bench *b)
{
	uv_run(&b->loop, UV_RUN_NOWAIT);
	do
		sched_run(&b->io.sched);
	while (sched_deadline_us(&b->io.sched) != UINT64_MAX);
}

static void shake(struct bench *b)
{
	unsigned i;

	for (i = 0; i < 100 && SSL_connect(b->ssl) != 1; i++)
		run_loop(b);
	assert_true(SSL_is_init_finished(b->ssl));
}

/* Each key update asks for one in answer.  A client that reads none of them must
 * not make the queue of answers grow as long as it likes. */
static void answers_that_nobody_reads_stop_the_reading(void **state)
{
	struct bench *b = *state;
	unsigned i, idle = 0;

	shake(b);
	for (i = 0; i < 60000 && idle < 100; i++) {
		assert_int_equal(SSL_key_update(b->ssl, SSL_KEY_UPDATE_REQUESTED), 1);
		for (idle = 0; idle < 100 && SSL_do_handshake(b->ssl) != 1; idle++)
			run_loop(b);
	}
	assert_int_equal(idle, 100);
	assert_int_equal(b->io.n_sockets, 1); /* it waits, it has not failed */
	assert_false(was_taken);
}

/* The room for a record that never comes whole is given back (LeakSanitizer says). */
static void half_a_record_and_the_end(void **state)
{
	struct bench *b = *state;
	unsigned i;

	shake(b);
	run_loop(b);
	assert_int_equal(write(b->fd, "\x17\x03\x03\x40\x00", 5), 5);
	for (i = 0; i < 4; i++)
		assert_int_equal(write(b->fd, b->io.read_buf, 1000), 1000);
	run_loop(b);
	assert_int_equal(shutdown(b->fd, SHUT_WR), 0);
	for (i = 0; i < 100 && b->io.n_sockets; i++)
		run_loop(b);
	assert_int_equal(b->io.n_sockets, 0);
	assert_false(was_taken);
}

static void the_first_plain_bytes_go_to_the_parser(void **state)
{
	struct bench *b = *state;
	unsigned i;

	shake(b);
	assert_int_equal(SSL_write(b->ssl, "GET /", 5), 5);
	for (i = 0; i < 100 && !was_taken; i++)
		run_loop(b);
	assert_true(was_taken);
}

static void a_bridge_that_outlives_the_parser_is_counted_and_expires(void **state)
{
	struct bench *b = *state;

	the_first_plain_bytes_go_to_the_parser(state);
	tls_proxy_backend_closed(b->proxy, parser_fd);
	assert_int_equal(b->io.n_sockets, 1);
	tls_proxy_tick(b->proxy, clock_ms(b->io.clock) + IO_BODY_TIMEOUT_MS);
	assert_int_equal(b->io.n_sockets, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(answers_that_nobody_reads_stop_the_reading),
		T(a_bridge_that_outlives_the_parser_is_counted_and_expires),
		T(half_a_record_and_the_end),
		T(the_first_plain_bytes_go_to_the_parser),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
