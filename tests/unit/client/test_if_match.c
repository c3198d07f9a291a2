/* Tests the preconditions that the client derives from a response. */
#include "client/runtime/if_match.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

static void check(unsigned status, const char *etag, const char *expected)
{
	struct client_response http;
	const struct runtime_response r = { .ok = status == 200, .status = status, .http = &http };
	char response[100], headers[IF_MATCH_SIZE];

	snprintf(response, sizeof response, "HTTP/1.1 %u X\r\nETag: %s\r\n\r\n", status, etag);
	client_response_init(&http);
	assert_int_equal(client_response_parse(&http, response, "", 0, NULL), 0);
	assert_int_equal(if_match_headers(headers, &r), *expected != 0);
	assert_string_equal(strchr(headers, '\n') + 1, expected);
	client_response_release(&http);
}

static void version_survives_a_compressing_proxy(void **state)
{
	(void)state;
	check(200, "\"17\"", "If-Match: \"17\"\r\n");
	check(200, "W/\"17\"", "If-Match: \"17\"\r\n");
	check(200, "\"17-gzip\"", "If-Match: \"17\"\r\n");
	check(200, "\"x\"", "");
}

static void first_write_replaces_nothing(void **state)
{
	(void)state;
	check(404, "", "If-None-Match: *\r\n");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(version_survives_a_compressing_proxy),
		cmocka_unit_test(first_write_replaces_nothing),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
