/* Tests how the client address is determined behind a proxy: CIDR lists, X-Forwarded-For and the
 * PROXY protocol v2. The headers in tests/golden/proxy/ were produced by HAProxy 2.6. */
#include "gateway/net/proxy_decode.h"

#include <arpa/inet.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define COUNT(a) (sizeof(a) / sizeof((a)[0]))

static void assert_address(const struct in6_addr *a, const char *want)
{
	char text[INET6_ADDRSTRLEN];

	assert_string_equal(inet_ntop(AF_INET6, a, text, sizeof text), want);
}

static void ranges_end_at_their_prefix_length(void **state)
{
	static const struct {
		const char *list, *inside, *outside;
	} cases[] = {
		{ "172.16.0.0/12", "172.31.255.255", "172.32.0.0" },
		{ "::1, 10.0.0.1", "::ffff:10.0.0.1", "10.0.0.0" },
		{ "::ffff:10.0.0.0/104", "10.9.9.9", "11.0.0.0" },
		{ "2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::" },
		{ "0.0.0.0/0", "255.255.255.255", "2001:db8::1" },
		{ "::/0", "2001:db8::1", "10.0.0.1" },
	};
	static const char *const malformed[] = {
		"10.0.0.0/33",	       "::/129",      "10.0.0.0/", "/8", "10/8", "10.0.0.0/-1",
		"10.0.0.0/4294967304", "10.0.0.1:80", "localhost"
	};
	struct cidr_list list;
	struct in6_addr a;
	size_t i;

	(void)state;
	for (i = 0; i < COUNT(cases); i++) {
		assert_int_equal(cidr_list_parse(&list, cases[i].list, NULL), 0);
		assert_true(ipaddr_parse(&a, cases[i].inside, strlen(cases[i].inside)));
		assert_true(cidr_list_contains(&list, &a));
		assert_true(ipaddr_parse(&a, cases[i].outside, strlen(cases[i].outside)));
		assert_false(cidr_list_contains(&list, &a));
	}
	for (i = 0; i < COUNT(malformed); i++)
		assert_int_equal(cidr_list_parse(&list, malformed[i], NULL), ERR_CONFIG);
}

static void the_client_is_the_rightmost_untrusted_entry(void **state)
{
	static const char *const cases[][2] = {
		{ "1.1.1.1, 192.0.2.1", "::ffff:192.0.2.1" },
		{ "x,\t192.0.2.1:65535 ,10.0.0.1,[::ffff:10.0.0.2]:1", "::ffff:192.0.2.1" },
		{ "10.0.0.1, 10.0.0.2", "::ffff:10.0.0.1" },
		{ "2001:db8::1:80", "2001:db8::1:80" },
		{ "[2001:db8::1]:80", "2001:db8::1" },
		{ "[2001:db8::1]", "2001:db8::1" },
		{ "1.1.1.1, unknown, 10.0.0.1", "::" },
		{ "1.1.1.1,", "::" },
		{ "1.1.1.1:65536", "::" },
		{ "1.1.1.1 2.2.2.2", "::" },
		{ "[1.1.1.1]", "::" },
		{ "[::1", "::" },
		{ "", "::" },
	};
	struct cidr_list trusted;
	size_t i;

	(void)state;
	assert_int_equal(cidr_list_parse(&trusted, "10.0.0.0/8", NULL), 0);
	for (i = 0; i < COUNT(cases); i++) {
		struct forwarded_chain chain = { .client = in6addr_loopback };

		forwarded_chain_add(&chain, &trusted, cases[i][0], strlen(cases[i][0]));
		assert_address(&chain.client, cases[i][1]);
	}
}

static size_t read_golden(const char *name, uint8_t out[PROXY_V2_MAX])
{
	char path[64];
	size_t len;
	FILE *f;

	snprintf(path, sizeof path, "tests/golden/proxy/%s", name);
	f = fopen(path, "rb");
	assert_non_null(f);
	len = fread(out, 1, PROXY_V2_MAX, f);
	fclose(f);
	return len;
}

static void golden_headers_decode_without_reading_past_their_end(void **state)
{
	static const char *const cases[][2] = { { "tcp4", "::ffff:192.0.2.1" },
						{ "tcp4-tlv", "::ffff:192.0.2.1" },
						{ "tcp6", "2001:db8::1" },
						{ "local", "::" } };
	uint8_t header[PROXY_V2_MAX];
	size_t i, n;

	(void)state;
	for (i = 0; i < COUNT(cases); i++) {
		size_t len = read_golden(cases[i][0], header);
		struct in6_addr source = in6addr_loopback;

		for (n = 0; n < len; n++)
			assert_in_range(proxy_v2_decode(header, n, &source, NULL), 1, len - n);
		assert_int_equal(proxy_v2_decode(header, len, &source, NULL), 0);
		assert_address(&source, cases[i][1]);
	}
}

static void malformed_headers_are_rejected(void **state)
{
	/* Each pair is an offset in a valid header and the invalid byte to write there. */
	static const uint8_t edits[][2] = { { 0, 'P' },	  { 11, 0 },	{ 12, 0x11 },
					    { 12, 0x22 }, { 13, 0x41 }, { 13, 0x13 },
					    { 13, 0x21 }, { 14, 0x10 }, { 15, 11 } };
	uint8_t header[PROXY_V2_MAX];
	struct in6_addr source;
	size_t i;

	(void)state;
	for (i = 0; i < COUNT(edits); i++) {
		size_t len = read_golden("tcp4", header);

		header[edits[i][0]] = edits[i][1];
		assert_int_equal(proxy_v2_decode(header, len, &source, NULL), ERR_FORMAT);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(ranges_end_at_their_prefix_length),
		cmocka_unit_test(the_client_is_the_rightmost_untrusted_entry),
		cmocka_unit_test(golden_headers_decode_without_reading_past_their_end),
		cmocka_unit_test(malformed_headers_are_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
