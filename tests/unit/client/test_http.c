/* Tests the client's HTTP request encoder and response parser. */
#include "client/http/http.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int parse_response(struct client_response *response, const char *text)
{
	struct err e;

	client_response_init(response);
	return client_response_feed(response, text, strlen(text), &e);
}

static void request_has_the_required_headers(void **state)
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

static void response_completes_at_content_length(void **state)
{
	static const char text[] = "HTTP/1.1 503 Busy\r\ncontent-length:  5\r\n"
				   "Retry-After: 7\r\n\r\nhello";
	struct client_response response;
	struct err e;
	size_t i;

	(void)state;
	client_response_init(&response);
	for (i = 0; i + 2 < sizeof text; i++)
		assert_int_equal(client_response_feed(&response, text + i, 1, &e), 0);
	assert_int_equal(client_response_feed(&response, text + i, 1, &e), 1);
	assert_int_equal(response.status, 503);
	assert_int_equal(response.retry_s, 7);
	assert_memory_equal(client_response_body(&response), "hello", 5);
	client_response_release(&response);
}

static void malformed_responses_are_rejected(void **state)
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
	struct client_response response;
	size_t i;

	(void)state;
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		assert_int_equal(parse_response(&response, bad[i]), ERR_PROTOCOL);
		client_response_release(&response);
	}
	assert_int_equal(parse_response(&response, "HTTP/1.1 204 No Content\r\n\r\n"), 1);
	client_response_release(&response);
}

static bool on_part(void *arg, const struct client_response *response, const void *p, size_t n)
{
	assert_true(response->streamed <= response->length);
	buf_put(arg, p, n);
	return ((struct buf *)arg)->len < 9;
}

/* The parser passes a body of any length to the callback without buffering it. */
static void long_body_is_streamed_to_the_callback(void **state)
{
	static const char header[] = "HTTP/1.1 206 Part\r\nContent-Length: 1099511627776\r\n"
				     "Content-Range: bytes 5-9/10\r\n\r\nhel";
	struct buf got = BUF_INIT;
	struct client_response response;
	struct err e;
	size_t n;

	(void)state;
	client_response_init(&response);
	response.on_body = on_part;
	response.arg = &got;
	assert_int_equal(client_response_feed(&response, header, sizeof header - 1, &e), 0);
	assert_memory_equal(client_response_header(&response, "content-range", &n), "bytes 5-9/10",
			    12);
	assert_int_equal(n, 12);
	assert_null(client_response_header(&response, "Content", &n));
	assert_int_equal(client_response_feed(&response, "lo", 2, &e), 0);
	assert_int_equal(response.in.len, response.header_len);
	assert_int_equal(client_response_feed(&response, " there", 6, &e), ERR_CLOSED);
	assert_memory_equal(got.data, "hello there", 11);
	client_response_release(&response);
	buf_release(&got);
	/* The body of an error response is buffered even if a callback is set. */
	client_response_init(&response);
	response.on_body = on_part;
	assert_int_equal(client_response_feed(&response,
					      "HTTP/1.1 404 No\r\nContent-Length: 2\r\n\r\n{}", 40,
					      &e),
			 1);
	assert_memory_equal(client_response_body(&response), "{}", 2);
	client_response_release(&response);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(request_has_the_required_headers),
		cmocka_unit_test(response_completes_at_content_length),
		cmocka_unit_test(malformed_responses_are_rejected),
		cmocka_unit_test(long_body_is_streamed_to_the_callback),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
