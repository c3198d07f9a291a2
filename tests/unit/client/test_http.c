/* What a device asks over HTTP, and what it takes for an answer. */
#include "client/http/http.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static int answer(struct client_response *a, const char *text)
{
	struct err e;

	client_response_init(a);
	return client_response_feed(a, text, strlen(text), &e);
}

static void a_request_has_what_the_server_wants(void **state)
{
	struct client_request r = { .method = "POST",
				    .path = "/v1/keys",
				    .token = "t",
				    .idempotency_key = "k",
				    .body = "{}",
				    .body_len = 2 };
	struct buf b = BUF_INIT;

	(void)state;
	client_request_encode(&b, &r, "host:1");
	buf_u8(&b, 0);
	assert_string_equal((const char *)b.data,
			    "POST /v1/keys HTTP/1.1\r\nHost: host:1\r\n"
			    "Connection: close\r\nAccept: application/json\r\n"
			    "Authorization: Bearer t\r\nIdempotency-Key: k\r\n"
			    "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}");
	buf_release(&b);
}

static void an_answer_is_whole_when_its_length_is_there(void **state)
{
	static const char text[] = "HTTP/1.1 503 Busy\r\ncontent-length:  5\r\n"
				   "Retry-After: 7\r\n\r\nhello";
	struct client_response a;
	struct err e;
	size_t i;

	(void)state;
	client_response_init(&a);
	for (i = 0; i + 2 < sizeof text; i++)
		assert_int_equal(client_response_feed(&a, text + i, 1, &e), 0);
	assert_int_equal(client_response_feed(&a, text + i, 1, &e), 1);
	assert_int_equal(a.status, 503);
	assert_int_equal(a.retry_s, 7);
	assert_memory_equal(client_response_body(&a), "hello", 5);
	client_response_release(&a);
}

static void what_is_no_answer_is_refused(void **state)
{
	static const char *const bad[] = {
		"SSH-2.0-OpenSSH_9.2\r\n\r\n",
		"HTTP/1.1 99 No\r\nContent-Length: 0\r\n\r\n",
		"HTTP/1.1 200 OK\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
	};
	struct client_response a;
	size_t i;

	(void)state;
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		assert_int_equal(answer(&a, bad[i]), ERR_PROTOCOL);
		client_response_release(&a);
	}
	assert_int_equal(answer(&a, "HTTP/1.1 204 No Content\r\n\r\n"), 1);
	client_response_release(&a);
}

static bool on_part(void *arg, const struct client_response *a, const void *p, size_t n)
{
	assert_true(a->streamed <= a->length);
	buf_put(arg, p, n);
	return ((struct buf *)arg)->len < 9;
}

/* However long it is, and nothing of it stays here. */
static void a_long_body_is_handed_on_in_parts(void **state)
{
	static const char head[] = "HTTP/1.1 206 Part\r\nContent-Length: 1099511627776\r\n"
				   "Content-Range: bytes 5-9/10\r\n\r\nhel";
	struct buf got = BUF_INIT;
	struct client_response a;
	struct err e;
	size_t n;

	(void)state;
	client_response_init(&a);
	a.on_body = on_part;
	a.arg = &got;
	assert_int_equal(client_response_feed(&a, head, sizeof head - 1, &e), 0);
	assert_memory_equal(client_response_header(&a, "content-range", &n), "bytes 5-9/10", 12);
	assert_int_equal(n, 12);
	assert_null(client_response_header(&a, "Content", &n));
	assert_int_equal(client_response_feed(&a, "lo", 2, &e), 0);
	assert_int_equal(a.in.len, a.header_len);
	assert_int_equal(client_response_feed(&a, " there", 6, &e), ERR_CLOSED);
	assert_memory_equal(got.data, "hello there", 11);
	client_response_release(&a);
	buf_release(&got);
	/* A refusal is kept, as always. */
	client_response_init(&a);
	a.on_body = on_part;
	assert_int_equal(
		client_response_feed(&a, "HTTP/1.1 404 No\r\nContent-Length: 2\r\n\r\n{}", 40, &e),
		1);
	assert_memory_equal(client_response_body(&a), "{}", 2);
	client_response_release(&a);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_request_has_what_the_server_wants),
		cmocka_unit_test(an_answer_is_whole_when_its_length_is_there),
		cmocka_unit_test(what_is_no_answer_is_refused),
		cmocka_unit_test(a_long_body_is_handed_on_in_parts),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
