/* Tests the outbound HTTP client: connection reuse, blocking of private addresses, methods,
 * response headers and certificate verification. The fixture runs an HTTPS server on localhost. */
#include "base/os/fetch.h"
#include "base/alloc.h"
#include "tests/lib/certs.h"

#include <netinet/in.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>
#include <uv.h>

#include <cmocka.h>

/* ---- test server, with one thread per connection ---------------------------------------- */

static char dir[256], ca[300], url[80];
static SSL_CTX *ctx;
static int listener;
static atomic_uint connections, requests;
static sem_t connection_closed;
static char last_request[4096]; /* tests may read it once the response has arrived */

/* Responds with 200 and echoes the request path in Retry-After, decoding %20 as a space. */
static int send_response(SSL *ssl)
{
	char text[400], retry_after[100], *path = strchr(last_request, '/') + 1, *space;

	snprintf(retry_after, sizeof retry_after, "%.*s", (int)strcspn(path, " "), path);
	while ((space = strstr(retry_after, "%20")) != NULL) {
		*space = ' ';
		memmove(space + 1, space + 3, strlen(space + 3) + 1);
	}
	snprintf(text, sizeof text,
		 "HTTP/1.1 200 OK\r\nContent-Length: %s\r\n%s%s%s"
		 "X-Test: a, b\r\n\r\n%s",
		 strncmp(last_request, "HEAD", 4) ? "2" : "1000",
		 *retry_after ? "Retry-After: " : "", retry_after, *retry_after ? "\r\n" : "",
		 strncmp(last_request, "HEAD", 4) ? "ok" : "");
	atomic_fetch_add(&requests, 1);
	return SSL_write(ssl, text, (int)strlen(text));
}

static void *serve_connection(void *arg)
{
	int fd = (int)(intptr_t)arg, n = 0, got;
	SSL *ssl = SSL_new(ctx);

	SSL_set_fd(ssl, fd);
	if (SSL_accept(ssl) == 1) {
		while ((got = SSL_read(ssl, last_request + n, (int)sizeof last_request - 1 - n)) >
		       0) {
			n += got;
			last_request[n] = 0;
			if (strstr(last_request, "\r\n\r\n") && (n = 0, send_response(ssl) <= 0))
				break;
		}
	}
	SSL_free(ssl);
	close(fd);
	sem_post(&connection_closed);
	return NULL;
}

static void *accept_connections(void *arg)
{
	pthread_t t;
	int fd;

	(void)arg;
	while ((fd = accept(listener, NULL, NULL)) >= 0) {
		atomic_fetch_add(&connections, 1);
		pthread_create(&t, NULL, serve_connection, (void *)(intptr_t)fd);
		pthread_detach(t);
	}
	return NULL;
}

/* ---- client and tests ---------------------------------------------------------------------- */

static uv_loop_t loop;
static struct fetch *fetch;
static pthread_t server;

static int setup(void **state)
{
	struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
	socklen_t n = sizeof a;
	char cert[300], key[300];

	(void)state;
	signal(SIGPIPE, SIG_IGN);
	sem_init(&connection_closed, 0, 0);
	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_leaf(dir, "ca", "server", "localhost", NULL, 2);
	snprintf(ca, sizeof ca, "%s/ca.crt", dir);
	snprintf(cert, sizeof cert, "%s/server.crt", dir);
	snprintf(key, sizeof key, "%s/server.key", dir);
	ctx = SSL_CTX_new(TLS_server_method());
	assert_int_equal(SSL_CTX_use_certificate_file(ctx, cert, SSL_FILETYPE_PEM), 1);
	assert_int_equal(SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM), 1);
	listener = socket(AF_INET, SOCK_STREAM, 0);
	assert_int_equal(bind(listener, (struct sockaddr *)&a, sizeof a), 0);
	assert_int_equal(listen(listener, 8), 0);
	getsockname(listener, (struct sockaddr *)&a, &n);
	snprintf(url, sizeof url, "https://localhost:%d/", ntohs(a.sin_port));
	pthread_create(&server, NULL, accept_connections, NULL);
	uv_loop_init(&loop);
	return fetch_open(&fetch, &loop, NULL);
}

static int teardown(void **state)
{
	unsigned n;

	(void)state;
	fetch_close(fetch);
	uv_run(&loop, UV_RUN_DEFAULT);
	shutdown(listener, SHUT_RDWR);
	pthread_join(server, NULL);
	close(listener);
	for (n = atomic_load(&connections); n; n--)
		sem_wait(&connection_closed);
	SSL_CTX_free(ctx);
	certs_remove(dir);
	return uv_loop_close(&loop);
}

struct result {
	unsigned status;
	size_t len;
	char error[256], test_header[20];
	uint32_t retry_after_s;
	bool address_rejected;
};

static void on_done(struct fetch_req *r, unsigned status, const struct buf *body, const char *error)
{
	struct result *t = r->arg;
	const char *test_header = fetch_response_header(r, "x-test");

	assert_null(fetch_response_header(r, "x-none"));
	t->status = status;
	t->len = body->len;
	t->retry_after_s = r->retry_after_s;
	t->address_rejected = r->address_rejected;
	snprintf(t->error, sizeof t->error, "%s", error ? error : "");
	snprintf(t->test_header, sizeof t->test_header, "%s", test_header ? test_header : "");
	uv_stop(&loop);
}

static struct result send_request(struct fetch_req r)
{
	struct result t = { .status = UINT32_MAX };

	r.done = on_done;
	r.arg = &t;
	assert_int_equal(fetch_send(fetch, &r), 0);
	while (t.status == UINT32_MAX)
		uv_run(&loop, UV_RUN_ONCE);
	atomic_load(&requests); /* synchronizes with the server thread's write to last_request */
	return t;
}

/* The second request reuses the first one's connection. A request without allow_private must
 * neither reuse that connection nor open a new one. */
static void test_pooled_connection_does_not_bypass_address_check(void **state)
{
	struct fetch_req allowed = { .url = url, .ca = ca, .allow_private = true };
	struct fetch_req restricted = { .url = url, .ca = ca };
	struct result t;

	(void)state;
	assert_int_equal(send_request(allowed).status, 200);
	assert_int_equal(send_request(allowed).status, 200);
	assert_int_equal(atomic_load(&connections), 1);
	t = send_request(restricted);
	assert_int_equal(t.status, 0);
	assert_true(t.address_rejected);
	assert_non_null(strstr(t.error, "private or reserved"));
	assert_int_equal(atomic_load(&connections), 1);
	assert_int_equal(atomic_load(&requests), 2);
}

static void test_head_delete_and_put_requests(void **state)
{
	struct fetch_req r = { .url = url, .ca = ca, .allow_private = true, .method = "HEAD" };
	struct result t = send_request(r);

	(void)state;
	assert_int_equal(t.status, 200);
	assert_int_equal(t.len, 0);
	assert_string_equal(t.test_header, "a, b");
	assert_memory_equal(last_request, "HEAD / ", 7);
	r.method = "DELETE";
	assert_int_equal(send_request(r).len, 2);
	assert_memory_equal(last_request, "DELETE / ", 9);
	r.method = "PUT";
	r.body = "";
	send_request(r);
	assert_memory_equal(last_request, "PUT / ", 6);
	assert_non_null(strstr(last_request, "Content-Length: 0\r\n"));
}

static void test_retry_after_accepts_seconds_and_dates(void **state)
{
	struct fetch_req r = { .ca = ca, .allow_private = true };
	char text[200], date[64];
	time_t retry_time = time(NULL) + 600;
	struct result t;

	(void)state;
	snprintf(text, sizeof text, "%s17", url);
	r.url = text;
	assert_int_equal(send_request(r).retry_after_s, 17);
	strftime(date, sizeof date, "%a,%%20%d%%20%b%%20%Y%%20%H:%M:%S%%20GMT",
		 gmtime(&retry_time));
	snprintf(text, sizeof text, "%s%s", url, date);
	t = send_request(r);
	assert_true(t.retry_after_s > 500 && t.retry_after_s <= 600);
	snprintf(text, sizeof text, "%ssoon", url);
	assert_int_equal(send_request(r).retry_after_s, 0);
}

/* The request does not name the test CA, so the handshake fails even for an allowed address. */
static void test_untrusted_certificate_is_rejected(void **state)
{
	struct fetch_req r = { .url = url, .allow_private = true };
	unsigned before = atomic_load(&requests);

	(void)state;
	assert_int_equal(send_request(r).status, 0);
	assert_int_equal(atomic_load(&requests), before);
}

static void test_connections_follow_the_descriptor_limit(void **state)
{
	unsigned i, before = atomic_load(&connections);
	struct fetch_req reqs[6];
	struct result results[6];
	struct rlimit limit;
	struct fetch *f;

	(void)state;
	assert_int_equal(getrlimit(RLIMIT_NOFILE, &limit), 0);
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 31, limit.rlim_max }), 0);
	assert_int_equal(fetch_open(&f, &loop, NULL), 0);
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &limit), 0);
	for (i = 0; i < 6; i++) {
		results[i].status = UINT32_MAX;
		reqs[i] = (struct fetch_req){ .url = url,
					      .ca = ca,
					      .allow_private = true,
					      .done = on_done,
					      .arg = &results[i] };
		assert_int_equal(fetch_send(f, &reqs[i]), 0);
	}
	for (i = 0; i < 6; i++) {
		while (results[i].status == UINT32_MAX)
			uv_run(&loop, UV_RUN_ONCE);
		assert_int_equal(results[i].status, 200);
	}
	fetch_close(f);
	assert_int_equal(atomic_load(&connections), before + 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_pooled_connection_does_not_bypass_address_check),
		cmocka_unit_test(test_head_delete_and_put_requests),
		cmocka_unit_test(test_retry_after_accepts_seconds_and_dates),
		cmocka_unit_test(test_untrusted_certificate_is_rejected),
		cmocka_unit_test(test_connections_follow_the_descriptor_limit),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
