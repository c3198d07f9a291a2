/* Tests the choice of a proxy from environment variables. */
#include "base/os/curl_env.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

static void test_host_list_matches_domains_and_ranges(void **state)
{
	static const char list[] = " example.org,.svc, *.Local.,10.0.0.0/8,,fd00::/8,192.0.2.1,x/9";

	(void)state;
	assert_true(host_list_contains(list, "example.org"));
	assert_true(host_list_contains(list, "a.b.EXAMPLE.org."));
	assert_true(host_list_contains(list, "minio.default.svc"));
	assert_true(host_list_contains(list, "printer.local"));
	assert_true(host_list_contains(list, "10.1.2.3"));
	assert_true(host_list_contains(list, "[fd00::1]"));
	assert_true(host_list_contains(list, "192.0.2.1"));
	assert_true(host_list_contains("*", "anything"));
	assert_false(host_list_contains(list, "badexample.org"));
	assert_false(host_list_contains(list, "example.org.evil"));
	assert_false(host_list_contains(list, "192.0.2.10"));
	assert_false(host_list_contains("2.3", "10.1.2.3"));
	assert_false(host_list_contains(". ,", "example.org"));
}

static void test_variables_select_the_proxy(void **state)
{
	(void)state;
	clearenv();
	assert_null(proxy_for_url("https://example.org/"));
	setenv("ALL_PROXY", "all", 1);
	setenv("https_proxy", "", 1);
	assert_string_equal(proxy_for_url("https://example.org/"), "all");
	setenv("HTTPS_PROXY", "upper", 1);
	assert_string_equal(proxy_for_url("https://example.org/"), "upper");
	setenv("https_proxy", "lower", 1);
	assert_string_equal(proxy_for_url("https://example.org/"), "lower");
	assert_string_equal(proxy_for_url("http://example.org/"), "all");
	assert_null(proxy_for_url("https://localhost:8080/"));
	assert_null(proxy_for_url("https://127.9.9.9/"));
	assert_null(proxy_for_url("http://[::1]:80/"));
	setenv("NO_PROXY", "example.org", 1);
	assert_null(proxy_for_url("https://user@example.org:8443/"));
	assert_non_null(proxy_for_url("https://example.org@example.com/"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_host_list_matches_domains_and_ranges),
		cmocka_unit_test(test_variables_select_the_proxy),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
