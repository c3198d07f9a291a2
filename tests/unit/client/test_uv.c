/* Tests the client's connections over real sockets, and the device lock. SIGPIPE is not ignored. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#include "base/clock.h"
#include "client/uv/conn.h"
#include "client/uv/lock.h"
#include "client/uv/rest.h"
#include "tests/lib/certs.h"

#include <arpa/inet.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define WAIT_MS 60000

struct fixture {
	uv_loop_t loop;
	char dir[256], ca[300], url[64], error[300];
	int listener, fd;
	SSL *ssl;
	struct client_conn *conn;
	struct client_rest *rest;
	size_t received;
	unsigned status, responses, notifications;
	bool connected, closed;
};

/* Runs the loop until `condition` holds. */
#define RUN_UNTIL(f, condition)                                                     \
	for (uint64_t end = clock_ms(&clock_real) + WAIT_MS; !(condition); step(f)) \
	assert_true(clock_ms(&clock_real) < end)

static void step(struct fixture *f)
{
	struct pollfd p = { .fd = uv_backend_fd(&f->loop), .events = POLLIN };

	poll(&p, 1, 1);
	uv_run(&f->loop, UV_RUN_NOWAIT);
}

static int set_up(void **state)
{
	struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
	struct fixture *f = *state = calloc(1, sizeof *f);
	socklen_t n = sizeof a;

	uv_loop_init(&f->loop);
	certs_dir(f->dir, sizeof f->dir);
	f->fd = -1;
	f->listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
	assert_int_equal(bind(f->listener, (struct sockaddr *)&a, sizeof a), 0);
	assert_int_equal(listen(f->listener, 4), 0);
	assert_int_equal(getsockname(f->listener, (struct sockaddr *)&a, &n), 0);
	snprintf(f->url, sizeof f->url, "wss://localhost:%u/prefix", ntohs(a.sin_port));
	snprintf(f->ca, sizeof f->ca, "%s/ca.crt", f->dir);
	certs_ca(f->dir, "ca");
	certs_leaf(f->dir, "ca", "web", "localhost", NULL, 10);
	return setenv("no_proxy", "*", 1);
}

static int tear_down(void **state)
{
	struct fixture *f = *state;

	uv_run(&f->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&f->loop), 0);
	SSL_free(f->ssl);
	close(f->fd);
	close(f->listener);
	certs_remove(f->dir);
	free(f);
	return 0;
}

static void accept_tls(struct fixture *f)
{
	SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
	char path[300];

	snprintf(path, sizeof path, "%s/web.crt", f->dir);
	assert_int_equal(SSL_CTX_use_certificate_file(ctx, path, SSL_FILETYPE_PEM), 1);
	snprintf(path, sizeof path, "%s/web.key", f->dir);
	assert_int_equal(SSL_CTX_use_PrivateKey_file(ctx, path, SSL_FILETYPE_PEM), 1);
	RUN_UNTIL(f, (f->fd = accept4(f->listener, NULL, NULL, SOCK_NONBLOCK)) >= 0);
	SSL_free(f->ssl);
	f->ssl = SSL_new(ctx);
	SSL_CTX_free(ctx);
	SSL_set_fd(f->ssl, f->fd);
	RUN_UNTIL(f, SSL_accept(f->ssl) == 1);
}

/* ---- The stream's connection ------------------------------------------------------------- */

static void on_connected(void *arg)
{
	((struct fixture *)arg)->connected = true;
}

static void on_received(void *arg, const void *p, size_t n)
{
	(void)p;
	((struct fixture *)arg)->received += n;
}

static void on_idle(void *arg)
{
	(void)arg;
}

static void on_closed(void *arg, const char *error)
{
	struct fixture *f = arg;

	f->closed = true;
	snprintf(f->error, sizeof f->error, "%s", error);
}

static void connect_stream(struct fixture *f)
{
	static const struct client_conn_events events = { on_connected, on_received, on_idle,
							  on_closed };

	f->conn = client_conn_open(&f->loop, f->url, f->ca, &events, f);
	accept_tls(f);
	RUN_UNTIL(f, f->connected);
}

/* Reads what is available, and checks that byte i has the value i % 251. */
static size_t read_pattern(struct fixture *f, size_t *total)
{
	uint8_t chunk[16384];
	int i, n;

	while ((n = SSL_read(f->ssl, chunk, sizeof chunk)) > 0)
		for (i = 0; i < n; i++)
			if (chunk[i] != (*total)++ % 251)
				fail();
	return *total;
}

static void blocked_output_is_sent_in_order_before_a_graceful_close(void **state)
{
	struct fixture *f = *state;
	uint8_t block[251 * 100];
	size_t i, written = 0, total = 0;

	for (i = 0; i < sizeof block; i++)
		block[i] = (uint8_t)(i % 251);
	connect_stream(f);
	for (; client_conn_unsent(f->conn) < 1 << 20; written += sizeof block)
		client_conn_write(f->conn, block, sizeof block);
	assert_int_equal(SSL_write(f->ssl, "input", 5), 5);
	RUN_UNTIL(f, f->received == 5);
	RUN_UNTIL(f, read_pattern(f, &total) + 2 * sizeof block >= written);
	client_conn_write(f->conn, block, sizeof block);
	client_conn_shutdown(f->conn);
	RUN_UNTIL(f, read_pattern(f, &total) == written + sizeof block);
	shutdown(f->fd, SHUT_RDWR);
	RUN_UNTIL(f, f->closed);
	assert_string_equal(f->error, "");
}

static void writing_to_a_closed_connection_raises_no_signal(void **state)
{
	struct fixture *f = *state;

	connect_stream(f);
	close(f->fd);
	f->fd = -1;
	while (client_conn_is_up(f->conn))
		client_conn_write(f->conn, "x", 1);
	RUN_UNTIL(f, f->closed);
	assert_non_null(strstr(f->error, "localhost:"));
}

/* ---- REST -------------------------------------------------------------------------------- */

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct fixture *f = arg;

	f->responses++;
	f->status = response ? response->status : 0;
	snprintf(f->error, sizeof f->error, "%s", error);
}

static void respond(struct fixture *f, const char *request_line, const char *response)
{
	char request[1000] = "";

	RUN_UNTIL(f, SSL_read(f->ssl, request, sizeof request - 1) > 0);
	assert_memory_equal(request, request_line, strlen(request_line));
	assert_true(SSL_write(f->ssl, response, (int)strlen(response)) > 0);
}

static void clients_share_a_connection_and_the_working_gateway(void **state)
{
	const struct client_request request = { .method = "GET", .path = "/v1/x" };
	struct fixture *f = *state;
	const char *urls[] = { "ws://127.0.0.1:1", f->url };
	struct client_rest *second;
	int discarded;

	assert_int_equal(client_rest_open(&f->rest, &f->loop, urls, 2, f->ca, NULL), 0);
	second = client_rest_share(f->rest);
	assert_true(client_rest_call(f->rest, &request, on_response, f));
	accept_tls(f);
	respond(f, "GET /prefix/v1/x HTTP/1.1", "HTTP/1.1 204 x\r\n\r\n");
	RUN_UNTIL(f, f->responses == 1);
	client_rest_close(f->rest, NULL, NULL);
	assert_true(client_rest_call(second, &request, on_response, f));
	respond(f, "GET /prefix/v1/x HTTP/1.1", "HTTP/1.1 404 x\r\nContent-Length: 0\r\n\r\n");
	RUN_UNTIL(f, f->responses == 2);
	assert_int_equal(f->status, 404);
	/* The first connection stays open, but must not be used again. */
	client_rest_discard_connections(second);
	discarded = f->fd;
	assert_true(client_rest_call(second, &request, on_response, f));
	accept_tls(f);
	close(discarded);
	client_rest_close(second, NULL, NULL);
}

static void gateway_that_does_not_connect_is_skipped_early(void **state)
{
	const struct client_request request = { .method = "GET", .path = "/v1/x" };
	struct fixture *f = *state;
	const char *urls[] = { f->url, f->url };

	assert_int_equal(client_rest_open(&f->rest, &f->loop, urls, 2, f->ca, NULL), 0);
	for (unsigned call = 1; call <= 2; call++) {
		uint64_t started_ms = clock_ms(&clock_real);
		int ignored;

		assert_true(client_rest_call(f->rest, &request, on_response, f));
		RUN_UNTIL(f, (ignored = accept(f->listener, NULL, NULL)) >= 0);
		accept_tls(f);
		assert_true(clock_ms(&clock_real) - started_ms < REST_CALL_MS);
		respond(f, "GET /prefix/v1/x HTTP/1.1",
			"HTTP/1.1 204 x\r\nConnection: close\r\n\r\n");
		RUN_UNTIL(f, f->responses == call);
		assert_int_equal(f->status, 204);
		close(ignored);
	}
	client_rest_close(f->rest, NULL, NULL);
}

static void on_client_closed(void *arg)
{
	((struct fixture *)arg)->closed = true;
}

static bool close_on_body(void *arg, const struct client_response *r, const void *p, size_t n)
{
	struct fixture *f = arg;

	(void)r, (void)p, (void)n;
	client_rest_close(f->rest, on_client_closed, f);
	return true;
}

static void client_can_be_closed_from_a_streaming_callback(void **state)
{
	const struct client_request request = { .method = "GET", .path = "/v1/x" };
	struct fixture *f = *state;
	const struct client_stream stream = { .on_body = close_on_body, .arg = f };
	const char *url = f->url;

	assert_int_equal(client_rest_open(&f->rest, &f->loop, &url, 1, f->ca, NULL), 0);
	assert_true(client_rest_stream(f->rest, &request, &stream, on_response, f));
	accept_tls(f);
	respond(f, "GET",
		"HTTP/1.1 200 x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n");
	RUN_UNTIL(f, f->closed);
	assert_int_equal(f->responses, 0);
}

/* ---- The device lock --------------------------------------------------------------------- */

static void on_notified(void *arg)
{
	((struct fixture *)arg)->notifications++;
}

/* Starts a process that waits for the lock, and keeps it until it is killed. */
static pid_t start_waiter(struct fixture *f)
{
	pid_t pid = fork();
	uv_loop_t loop;

	if (pid)
		return pid;
	uv_loop_init(&loop);
	alarm(2 * WAIT_MS / 1000);
	if (device_lock_acquire(device_lock_new(&loop, f->dir, on_notified, f), WAIT_MS, NULL) == 0)
		pause();
	_exit(1);
}

static void kill_process(pid_t pid)
{
	kill(pid, SIGKILL);
	waitpid(pid, NULL, 0);
}

static void keep_running(uv_timer_t *t)
{
	(void)t;
}

static void check_handover(struct fixture *f)
{
	struct device_lock *l = device_lock_new(&f->loop, f->dir, on_notified, f);
	uv_timer_t timer;
	pid_t waiter;

	/* The lock's own handle does not keep the loop alive. */
	uv_timer_init(&f->loop, &timer);
	uv_timer_start(&timer, keep_running, WAIT_MS, WAIT_MS);
	assert_int_equal(device_lock_acquire(l, 0, NULL), 0);
	assert_false(device_lock_wanted(l));
	waiter = start_waiter(f);
	RUN_UNTIL(f, device_lock_wanted(l));
	kill_process(waiter);
	assert_false(device_lock_wanted(l));

	waiter = start_waiter(f);
	RUN_UNTIL(f, device_lock_wanted(l));
	device_lock_release(l);
	assert_int_equal(device_lock_acquire(l, 0, NULL), ERR_LOCKED);
	assert_int_equal(device_lock_acquire(l, 20, NULL), ERR_LOCKED);
	kill_process(waiter);
	assert_int_equal(device_lock_acquire(l, 0, NULL), 0);
	device_lock_free(l);
	uv_close((uv_handle_t *)&timer, NULL);
	uv_run(&f->loop, UV_RUN_DEFAULT);
}

static void lock_is_handed_over_and_survives_killed_processes(void **state)
{
	check_handover(*state);
}

static void lock_works_without_its_fifo(void **state)
{
	struct fixture *f = *state;
	char path[300];

	snprintf(path, sizeof path, "%s/wake.fifo", f->dir);
	assert_int_equal(mkdir(path, 0700), 0);
	check_handover(f);
	rmdir(path);
}

#define T(test) cmocka_unit_test_setup_teardown(test, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(lock_is_handed_over_and_survives_killed_processes),
		T(lock_works_without_its_fifo),
		T(blocked_output_is_sent_in_order_before_a_graceful_close),
		T(writing_to_a_closed_connection_raises_no_signal),
		T(clients_share_a_connection_and_the_working_gateway),
		T(gateway_that_does_not_connect_is_skipped_early),
		T(client_can_be_closed_from_a_streaming_callback),
	};

	signal(SIGPIPE, SIG_DFL);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
