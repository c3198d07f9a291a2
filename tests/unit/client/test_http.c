/* Tests the client's collection of HTTP responses. */
#include "client/http/http.h"
#include "tests/lib/http_response.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static int parse_response(struct client_response *response, const char *text)
{
	client_response_init(response);
	return http_response_feed(response, text, strlen(text));
}

static void interim_responses_and_trailers_are_skipped(void **state)
{
	struct client_response response;
	size_t n;

	(void)state;
	assert_int_equal(parse_response(&response, "HTTP/2 103 \r\nLink: </a>\r\n\r\n"
						   "HTTP/2 503 \r\nretry-after:  7\r\n\r\nhello"),
			 0);
	assert_int_equal(client_response_add_header(&response, "Link: </b>\r\n", 12, NULL), 0);
	assert_null(client_response_header(&response, "Link", &n));
	assert_int_equal(response.status, 503);
	assert_int_equal(response.retry_s, 7);
	assert_int_equal(response.length, 5);
	assert_memory_equal(client_response_body(&response), "hello", 5);
	client_response_release(&response);
}

static void malformed_and_oversized_responses_are_rejected(void **state)
{
	static const char *const bad[] = { "SSH-2.0-OpenSSH_9.2\r\n\r\n", "HTTP/1.1 99 No\r\n\r\n",
					   "HTTP/1.1 2\n\n", "\r\n" };
	static const char large[CLIENT_RESPONSE_BODY_MAX] = "x";
	struct client_response response;
	size_t i;

	(void)state;
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		assert_int_equal(parse_response(&response, bad[i]), ERR_PROTOCOL);
		client_response_release(&response);
	}
	assert_int_equal(parse_response(&response, "HTTP/1.1 200 OK\r\n"), 0);
	assert_int_equal(client_response_add_body(&response, "x", 1, NULL), ERR_PROTOCOL);
	assert_int_equal(
		client_response_add_header(&response, large, CLIENT_RESPONSE_HEADER_MAX, NULL),
		ERR_PROTOCOL);
	assert_int_equal(client_response_add_header(&response, "\r\n", 2, NULL), 0);
	assert_int_equal(client_response_add_body(&response, large, sizeof large, NULL), 0);
	assert_int_equal(client_response_add_body(&response, "x", 1, NULL), ERR_PROTOCOL);
	client_response_release(&response);
}

static bool on_part(void *arg, const struct client_response *response, const void *p, size_t n)
{
	assert_true(response->streamed <= response->length);
	buf_put(arg, p, n);
	return ((struct buf *)arg)->len < 9;
}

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
	assert_int_equal(http_response_feed(&response, header, sizeof header - 1), 0);
	assert_memory_equal(client_response_header(&response, "content-range", &n), "bytes 5-9/10",
			    12);
	assert_int_equal(n, 12);
	assert_null(client_response_header(&response, "Content", &n));
	assert_int_equal(client_response_add_body(&response, "lo", 2, &e), 0);
	assert_int_equal(response.in.len, response.header_len);
	assert_int_equal(client_response_add_body(&response, " there", 6, &e), ERR_CLOSED);
	assert_memory_equal(got.data, "hello there", 11);
	client_response_release(&response);
	buf_release(&got);
	/* The body of an error response is buffered even if a callback is set. */
	client_response_init(&response);
	response.on_body = on_part;
	assert_int_equal(http_response_feed(&response, "HTTP/1.1 404 No\r\n\r\n{}", 21), 0);
	assert_memory_equal(client_response_body(&response), "{}", 2);
	client_response_release(&response);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(interim_responses_and_trailers_are_skipped),
		cmocka_unit_test(malformed_and_oversized_responses_are_rejected),
		cmocka_unit_test(long_body_is_streamed_to_the_callback),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
