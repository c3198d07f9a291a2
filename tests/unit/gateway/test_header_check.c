/* Tests the strict validation of HTTP request headers, which rejects malformed or ambiguous
 * requests that the HTTP library would accept. */
#include "gateway/http/header_check.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

struct field {
	const char *name, *value;
};

static const char *check(const char *method, const char *version, const char *target,
			 const struct field *f, size_t n)
{
	struct header_check h;
	size_t i;

	header_check_begin(&h, method, version, target, strlen(target));
	for (i = 0; i < n; i++)
		header_check_field(&h, f[i].name, strlen(f[i].name), f[i].value,
				   strlen(f[i].value));
	return header_check_end(&h);
}

static const struct field host[] = { { "Host", "localhost:8080" } };

static const char *check_target(const char *t)
{
	return check("GET", "HTTP/1.1", t, host, 1);
}

static const char *check_fields(const struct field *f, size_t n)
{
	return check("GET", "HTTP/1.1", "/livez", f, n);
}
#define FIELDS(...)                                         \
	check_fields((const struct field[]){ __VA_ARGS__ }, \
		     sizeof((const struct field[]){ __VA_ARGS__ }) / sizeof(struct field))
#define HOST { "Host", "localhost" }

static void valid_headers_are_accepted(void **state)
{
	(void)state;
	assert_null(check_target("/"));
	assert_null(check_target("/v1/sync?cursor=10&limit=100"));
	assert_null(check_target("/v1/messages/4f0c9a1be2d37715"));
	assert_null(check_target("/a.b/..c/c../...?x=../.."));
	assert_null(check_target("/%41%7e"));
	assert_null(check_target("/v1/sync?cursor=1%2B1"));
	assert_null(FIELDS(HOST, { "Accept", "*/*" }, { "Accept", "text/html" }));
	assert_null(FIELDS(HOST, { "Content-Length", "12" }));
	assert_null(FIELDS({ "hOST", "[::1]:80" }, { "X-Tab", "a\tb" }));
	assert_null(FIELDS(HOST, { "Transfer-Encoding", "Chunked" }));
	assert_null(check("GET", "HTTP/1.0", "/", NULL, 0));
}

static void ambiguous_targets_are_rejected(void **state)
{
	static const char *const bad[] = {
		"",	      "*",
		"livez",      "http://other/livez",
		"//..",	      "/.",
		"/..",	      "/./livez",
		"/../livez",  "/a/./b",
		"/a/../b",    "/a/..",
		"/a/..?x",    "/%2e%2e/livez",
		"/%2E/livez", "/a/.%2e/b",
		"/a%2fb",     "/a%5Cb",
		"/a%00b",     "/a%0d%0ab",
		"/a%7f",      "/%",
		"/%4",	      "/%zz",
		"/a b",	      "/a\\b",
		"/a<b",	      "/a\"b",
		"/a#b",	      "/a{b",
		"/a|b",	      "/a^b",
		"/a`b",	      "/caf\xc3\xa9",
		"/a\x01",     "/a\x7f",
		"/x?a b",     "/x?%00",
	};
	size_t i;

	(void)state;
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++)
		if (!check_target(bad[i]))
			fail_msg("target \"%s\" passed", bad[i]);
}

static void target_length_is_limited(void **state)
{
	char t[HTTP_TARGET_MAX + 2];

	(void)state;
	memset(t, 'a', sizeof t);
	t[0] = '/';
	t[HTTP_TARGET_MAX] = 0;
	assert_null(check_target(t));
	t[HTTP_TARGET_MAX] = 'a';
	t[HTTP_TARGET_MAX + 1] = 0;
	assert_non_null(check_target(t));
}

static void nul_in_target_is_rejected(void **state)
{
	struct header_check h;

	(void)state;
	header_check_begin(&h, "GET", "HTTP/1.1", "/livez\0x", 8);
	header_check_field(&h, "Host", 4, "a", 1);
	assert_non_null(header_check_end(&h));
}

static void invalid_methods_and_versions_are_rejected(void **state)
{
	(void)state;
	assert_null(check("PATCH", "HTTP/1.1", "/", host, 1));
	assert_non_null(check("", "HTTP/1.1", "/", host, 1));
	assert_non_null(check("G ET", "HTTP/1.1", "/", host, 1));
	assert_non_null(check("GET(", "HTTP/1.1", "/", host, 1));
	assert_non_null(check("ABCDEFGHIJKLMNOPQ", "HTTP/1.1", "/", host, 1));
	assert_non_null(check("GET", "HTTP/1.2", "/", host, 1));
	assert_non_null(check("GET", "HTTP/2.0", "/", host, 1));
	assert_non_null(check("GET", "HTTP/0.9", "/", host, 1));
	assert_non_null(check("GET", "http/1.1", "/", host, 1));
	assert_non_null(check("GET", "HTTP/1.1 ", "/", host, 1));
}

static void duplicate_singleton_fields_are_rejected(void **state)
{
	static const char *const singletons[] = {
		"Host",
		"Content-Length",
		"Authorization",
		"Origin",
		"Sec-WebSocket-Key",
		"Sec-WebSocket-Version",
		"Sec-WebSocket-Protocol",
		"Upgrade",
		"Content-Type",
		"Expect",
	};
	size_t i;

	(void)state;
	for (i = 0; i < sizeof singletons / sizeof singletons[0]; i++) {
		struct field f[3] = { { "Host", "1" },
				      { singletons[i], "1" },
				      { singletons[i], "1" } };

		if (!(i ? check_fields(f, 3) : check_fields(f + 1, 2)))
			fail_msg("%s passed twice", singletons[i]);
		assert_null(i ? check_fields(f, 2) : check_fields(f, 1));
	}
	assert_non_null(FIELDS(HOST, { "Transfer-Encoding", "chunked" },
			       { "transfer-encoding", "chunked" }));
}

static void ambiguous_body_length_is_rejected(void **state)
{
	static const char *const lengths[] = {
		"", "+1", "-1", "1,1", "1 1", "0x10", "1234567890123456"
	};
	static const char *const codings[] = { "", "gzip", "chunked, gzip", "chunked,chunked",
					       "xchunked" };
	size_t i;

	(void)state;
	for (i = 0; i < sizeof lengths / sizeof lengths[0]; i++) {
		struct field f[2] = { { "Host", "a" }, { "Content-Length", lengths[i] } };

		if (!check_fields(f, 2))
			fail_msg("Content-Length \"%s\" passed", lengths[i]);
	}
	for (i = 0; i < sizeof codings / sizeof codings[0]; i++) {
		struct field f[2] = { { "Host", "a" }, { "Transfer-Encoding", codings[i] } };

		if (!check_fields(f, 2))
			fail_msg("Transfer-Encoding \"%s\" passed", codings[i]);
	}
	assert_non_null(
		FIELDS(HOST, { "Content-Length", "3" }, { "Transfer-Encoding", "chunked" }));
	assert_non_null(check("GET", "HTTP/1.0", "/",
			      (const struct field[]){ { "Transfer-Encoding", "chunked" } }, 1));
}

static void missing_or_invalid_host_is_rejected(void **state)
{
	(void)state;
	assert_non_null(check("GET", "HTTP/1.1", "/", NULL, 0));
	assert_non_null(FIELDS({ "Host", "" }));
	assert_non_null(FIELDS({ "Host", "a/b" }));
	assert_non_null(FIELDS({ "Host", "a b" }));
	assert_non_null(FIELDS({ "Host", "user@a" }));
	assert_non_null(FIELDS({ "Host", "a,b" }));
}

static void invalid_field_characters_are_rejected(void **state)
{
	struct header_check h;

	(void)state;
	assert_non_null(FIELDS(HOST, { "X Y", "1" }));
	assert_non_null(FIELDS(HOST, { "X:Y", "1" }));
	assert_non_null(FIELDS(HOST, { "", "1" }));
	assert_non_null(FIELDS(HOST, { "X-\xc3\xa4", "1" }));
	assert_non_null(FIELDS(HOST, { "X", "a\rb" }));
	assert_non_null(FIELDS(HOST, { "X", "a\nb" }));
	assert_non_null(FIELDS(HOST, { "X", "\x01" }));
	assert_non_null(FIELDS(HOST, { "X", "\x7f" }));
	header_check_begin(&h, "GET", "HTTP/1.1", "/", 1);
	header_check_field(&h, "Host", 4, "a", 1);
	header_check_field(&h, "X", 1, "a\0b", 3);
	assert_non_null(header_check_end(&h));
}

static void field_count_is_limited(void **state)
{
	struct header_check h;
	unsigned i;

	(void)state;
	header_check_begin(&h, "GET", "HTTP/1.1", "/", 1);
	header_check_field(&h, "Host", 4, "a", 1);
	for (i = 1; i < HTTP_FIELDS_MAX; i++)
		header_check_field(&h, "X", 1, "1", 1);
	assert_null(header_check_end(&h));
	header_check_field(&h, "X", 1, "1", 1);
	assert_non_null(header_check_end(&h));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(valid_headers_are_accepted),
		cmocka_unit_test(ambiguous_targets_are_rejected),
		cmocka_unit_test(target_length_is_limited),
		cmocka_unit_test(nul_in_target_is_rejected),
		cmocka_unit_test(invalid_methods_and_versions_are_rejected),
		cmocka_unit_test(duplicate_singleton_fields_are_rejected),
		cmocka_unit_test(ambiguous_body_length_is_rejected),
		cmocka_unit_test(missing_or_invalid_host_is_rejected),
		cmocka_unit_test(invalid_field_characters_are_rejected),
		cmocka_unit_test(field_count_is_limited),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
