/* Requests of the server against one that speaks TLS: connections are shared, but those
 * to inside addresses never with who must not go there; methods, fields, the end of
 * time. */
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

/* ---- the server: a thread for each connection ------------------------------------------- */

static char dir[256], ca[300], url[80];
static SSL_CTX *ctx;
static int listener;
static atomic_uint connections, requests;
static sem_t gone;
static char last[4096]; /* request; read when its answer is there */

/* "GET /PATH HTTP/1.1": an answer that says Retry-After: PATH, with %20 for blanks. */
static int answer(SSL *ssl)
{
	char text[400], after[100], *path = strchr(last, '/') + 1, *blank;

	snprintf(after, sizeof after, "%.*s", (int)strcspn(path, " "), path);
	while ((blank = strstr(after, "%20")) != NULL) {
		*blank = ' ';
		memmove(blank + 1, blank + 3, strlen(blank + 3) + 1);
	}
	snprintf(text, sizeof text,
		 "HTTP/1.1 200 OK\r\nContent-Length: %s\r\n%s%s%s"
		 "X-Who: a, b\r\n\r\n%s",
		 strncmp(last, "HEAD", 4) ? "2" : "1000", *after ? "Retry-After: " : "", after,
		 *after ? "\r\n" : "", strncmp(last, "HEAD", 4) ? "ok" : "");
	atomic_fetch_add(&requests, 1);
	return SSL_write(ssl, text, (int)strlen(text));
}

static void *serve_one(void *arg)
{
	int fd = (int)(intptr_t)arg, n = 0, got;
	SSL *ssl = SSL_new(ctx);

	SSL_set_fd(ssl, fd);
	if (SSL_accept(ssl) == 1) {
		while ((got = SSL_read(ssl, last + n, (int)sizeof last - 1 - n)) > 0) {
			n += got;
			last[n] = 0;
			if (strstr(last, "\r\n\r\n") && (n = 0, answer(ssl) <= 0))
				break;
		}
	}
	SSL_free(ssl);
	close(fd);
	sem_post(&gone);
	return NULL;
}

static void *serve(void *arg)
{
	pthread_t t;
	int fd;

	(void)arg;
	while ((fd = accept(listener, NULL, NULL)) >= 0) {
		atomic_fetch_add(&connections, 1);
		pthread_create(&t, NULL, serve_one, (void *)(intptr_t)fd);
		pthread_detach(t);
	}
	return NULL;
}

/* ---- us ------------------------------------------------------------------------------------ */

static uv_loop_t loop;
static struct fetch *fetch;
static pthread_t server;

static int set_up(void **state)
{
	struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
	socklen_t n = sizeof a;
	char cert[300], key[300];

	(void)state;
	signal(SIGPIPE, SIG_IGN);
	sem_init(&gone, 0, 0);
	certs_dir(dir, sizeof dir);
	certs_ca(dir, "ca");
	certs_leaf(dir, "ca", "here", "localhost", NULL, 2);
	snprintf(ca, sizeof ca, "%s/ca.crt", dir);
	snprintf(cert, sizeof cert, "%s/here.crt", dir);
	snprintf(key, sizeof key, "%s/here.key", dir);
	ctx = SSL_CTX_new(TLS_server_method());
	assert_int_equal(SSL_CTX_use_certificate_file(ctx, cert, SSL_FILETYPE_PEM), 1);
	assert_int_equal(SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM), 1);
	listener = socket(AF_INET, SOCK_STREAM, 0);
	assert_int_equal(bind(listener, (struct sockaddr *)&a, sizeof a), 0);
	assert_int_equal(listen(listener, 8), 0);
	getsockname(listener, (struct sockaddr *)&a, &n);
	snprintf(url, sizeof url, "https://localhost:%d/", ntohs(a.sin_port));
	pthread_create(&server, NULL, serve, NULL);
	uv_loop_init(&loop);
	return fetch_open(&fetch, &loop, NULL);
}

static int tear_down(void **state)
{
	unsigned n;

	(void)state;
	fetch_close(fetch);
	uv_run(&loop, UV_RUN_DEFAULT);
	shutdown(listener, SHUT_RDWR);
	pthread_join(server, NULL);
	close(listener);
	for (n = atomic_load(&connections); n; n--)
		sem_wait(&gone);
	SSL_CTX_free(ctx);
	certs_remove(dir);
	return uv_loop_close(&loop);
}

struct told {
	unsigned status;
	size_t len;
	char why[256], who[20];
	uint32_t retry_after_s;
	bool refused;
};

static void on_done(struct fetch_req *r, unsigned status, const struct buf *answered,
		    const char *why)
{
	struct told *t = r->arg;
	const char *who = fetch_response_header(r, "x-who");

	assert_null(fetch_response_header(r, "x-none"));
	t->status = status;
	t->len = answered->len;
	t->retry_after_s = r->retry_after_s;
	t->refused = r->address_rejected;
	snprintf(t->why, sizeof t->why, "%s", why ? why : "");
	snprintf(t->who, sizeof t->who, "%s", who ? who : "");
	uv_stop(&loop);
}

static struct told ask(struct fetch_req r)
{
	struct told t = { .status = UINT32_MAX };

	r.done = on_done;
	r.arg = &t;
	assert_int_equal(fetch_send(fetch, &r), 0);
	while (t.status == UINT32_MAX)
		uv_run(&loop, UV_RUN_ONCE);
	atomic_load(&requests); /* and `last` is as it was then */
	return t;
}

/* The second request has the first one's connection; who must stay outside has neither it
 * nor another one. */
static void test_whose_connection(void **state)
{
	struct fetch_req near = { .url = url, .ca = ca, .allow_private = true };
	struct fetch_req far = { .url = url, .ca = ca };
	struct told t;

	(void)state;
	assert_int_equal(ask(near).status, 200);
	assert_int_equal(ask(near).status, 200);
	assert_int_equal(atomic_load(&connections), 1);
	t = ask(far);
	assert_int_equal(t.status, 0);
	assert_true(t.refused);
	assert_non_null(strstr(t.why, "private or reserved"));
	assert_int_equal(atomic_load(&connections), 1);
	assert_int_equal(atomic_load(&requests), 2);
}

static void test_methods(void **state)
{
	struct fetch_req r = { .url = url, .ca = ca, .allow_private = true, .method = "HEAD" };
	struct told t = ask(r);

	(void)state;
	assert_int_equal(t.status, 200);
	assert_int_equal(t.len, 0);
	assert_string_equal(t.who, "a, b");
	assert_memory_equal(last, "HEAD / ", 7);
	r.method = "DELETE";
	assert_int_equal(ask(r).len, 2);
	assert_memory_equal(last, "DELETE / ", 9);
	r.method = "PUT";
	r.body = "";
	ask(r);
	assert_memory_equal(last, "PUT / ", 6);
	assert_non_null(strstr(last, "Content-Length: 0\r\n"));
}

static void test_retry_after(void **state)
{
	struct fetch_req r = { .ca = ca, .allow_private = true };
	char text[200], date[64];
	time_t then = time(NULL) + 600;
	struct told t;

	(void)state;
	snprintf(text, sizeof text, "%s17", url);
	r.url = text;
	assert_int_equal(ask(r).retry_after_s, 17);
	strftime(date, sizeof date, "%a,%%20%d%%20%b%%20%Y%%20%H:%M:%S%%20GMT", gmtime(&then));
	snprintf(text, sizeof text, "%s%s", url, date);
	t = ask(r);
	assert_true(t.retry_after_s > 500 && t.retry_after_s <= 600);
	snprintf(text, sizeof text, "%ssoon", url);
	assert_int_equal(ask(r).retry_after_s, 0);
}

/* Not signed by who is trusted, whatever the address. */
static void test_certificates(void **state)
{
	struct fetch_req r = { .url = url, .allow_private = true };
	unsigned before = atomic_load(&requests);

	(void)state;
	assert_int_equal(ask(r).status, 0);
	assert_int_equal(atomic_load(&requests), before);
}

static void test_connections_follow_the_descriptor_limit(void **state)
{
	unsigned i, before = atomic_load(&connections);
	struct fetch_req reqs[6];
	struct told results[6];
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
		cmocka_unit_test(test_whose_connection),
		cmocka_unit_test(test_methods),
		cmocka_unit_test(test_retry_after),
		cmocka_unit_test(test_certificates),
		cmocka_unit_test(test_connections_follow_the_descriptor_limit),
	};

	return cmocka_run_group_tests(tests, set_up, tear_down);
}
