/* Tests the client engine's libuv transport over real sockets, against a misbehaving TLS server. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#include "client/uv/engine.h"
#include "client/store/store_mem.h"
#include "tests/lib/certs.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

static int listen_on_free_port(unsigned *port)
{
	struct sockaddr_in a = { .sin_family = AF_INET };
	socklen_t n = sizeof a;
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), small = 4096;

	a.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &small, sizeof small);
	assert_int_equal(bind(fd, (struct sockaddr *)&a, sizeof a), 0);
	assert_int_equal(listen(fd, 1), 0);
	assert_int_equal(getsockname(fd, (struct sockaddr *)&a, &n), 0);
	*port = ntohs(a.sin_port);
	return fd;
}

/* Waits at most 1 ms for input, so that the caller can keep running the event loop. */
static void wait_readable(int fd)
{
	struct pollfd p = { .fd = fd, .events = POLLIN };

	poll(&p, 1, 1);
}

/* A frozen clock, one hour ahead of the event loop's. It prevents the client's timeouts from
 * closing the connection first, however long the test takes. */
static uint64_t frozen_mono_us(struct clock *c)
{
	static uint64_t at;

	(void)c;
	if (!at)
		at = clock_us(&clock_real) + 3600 * UINT64_C(1000000);
	return at;
}

static uint64_t real_wall_ms(struct clock *c)
{
	(void)c;
	return clock_wall_ms(&clock_real);
}

static struct clock frozen_clock = { frozen_mono_us, real_wall_ms, NULL };

/* Each TLS key update makes the client queue a reply. The server never reads the replies, so the
 * client must disconnect instead of buffering them without limit. */
static void client_disconnects_from_a_gateway_that_does_not_read(void **state)
{
	char dir[256], ca[300], cert[300], key[300], url[64];
	const char *urls[] = { url };
	struct store_mem mem;
	struct client_config cfg = {
		.account = 1,
		.device = 1,
		.token = "t",
		.agent = "test",
		.gateways = urls,
		.n_gateways = 1,
		.clock = &frozen_clock,
		.rand = &rand_real,
		.store = &mem.store,
	};
	struct client_uv *transport;
	struct client *c;
	struct err e;
	uv_loop_t loop;
	SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
	SSL *ssl;
	unsigned port, i;
	int listener = listen_on_free_port(&port), fd = -1, rv;

	(void)state;
	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_leaf(dir, "ca", "web", "localhost", NULL, 10);
	snprintf(ca, sizeof ca, "%s/ca.crt", dir);
	snprintf(cert, sizeof cert, "%s/web.crt", dir);
	snprintf(key, sizeof key, "%s/web.key", dir);
	assert_int_equal(SSL_CTX_use_certificate_file(ctx, cert, SSL_FILETYPE_PEM), 1);
	assert_int_equal(SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM), 1);
	snprintf(url, sizeof url, "wss://localhost:%u", port);
	uv_loop_init(&loop);
	store_mem_init(&mem);
	assert_int_equal(client_open(&c, &cfg, &e), 0);
	assert_int_equal(client_uv_open(&transport, &loop, c, ca, &e), 0);
	certs_remove(dir);
	for (i = 0; i < 5000 && fd < 0; i++) {
		uv_run(&loop, UV_RUN_NOWAIT);
		wait_readable(listener);
		fd = accept(listener, NULL, NULL);
	}
	assert_true(fd >= 0);
	fcntl(fd, F_SETFL, O_NONBLOCK);
	ssl = SSL_new(ctx);
	SSL_set_fd(ssl, fd);
	for (i = 0; i < 5000 && SSL_accept(ssl) != 1; i++) {
		uv_run(&loop, UV_RUN_NOWAIT);
		wait_readable(fd);
	}
	assert_true(SSL_is_init_finished(ssl));
	for (i = 0; i < 3000000 && !*client_uv_error(transport); i++) {
		SSL_key_update(ssl, SSL_KEY_UPDATE_REQUESTED);
		while ((rv = SSL_do_handshake(ssl)) != 1 &&
		       SSL_get_error(ssl, rv) == SSL_ERROR_WANT_WRITE &&
		       !*client_uv_error(transport))
			uv_run(&loop, UV_RUN_NOWAIT);
		if (rv != 1) /* the client disconnected; its error is checked below */
			break;
	}
	for (i = 0; i < 1000 && !*client_uv_error(transport); i++) {
		uv_run(&loop, UV_RUN_NOWAIT);
		wait_readable(fd);
	}
	assert_non_null(strstr(client_uv_error(transport), "not reading"));
	SSL_free(ssl);
	SSL_CTX_free(ctx);
	close(fd);
	close(listener);
	client_uv_close(transport, NULL, NULL);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
	client_free(c);
	store_mem_release(&mem);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(client_disconnects_from_a_gateway_that_does_not_read),
	};

	/* The client may disconnect between two of the server's writes. */
	signal(SIGPIPE, SIG_IGN);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
