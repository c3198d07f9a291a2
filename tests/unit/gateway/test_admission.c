/* Tests the connection rate limit, which keeps one token bucket per client address. */
#include "base/ipaddr.h"
#include "gateway/limits/admission.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

#define BURST 200

static bool connect_from(struct admit *a, const char *text, uint64_t now_ms)
{
	struct in6_addr client;

	assert_true(ipaddr_parse(&client, text, strlen(text)));
	return admit_connect(a, &client, now_ms);
}

static void assert_admitted(struct admit *a, const char *text, uint64_t now_ms, unsigned n)
{
	while (n--)
		assert_true(connect_from(a, text, now_ms));
}

static void admits_a_burst_then_one_connection_per_second(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 1);
	assert_admitted(&a, "192.0.2.1", 5000, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 5000));
	assert_false(connect_from(&a, "192.0.2.1", 5999));
	assert_true(connect_from(&a, "192.0.2.1", 6000));
	assert_false(connect_from(&a, "192.0.2.1", 6000));
	/* Fractional tokens accumulate: two waits of 1.5 s yield three tokens. */
	assert_true(connect_from(&a, "192.0.2.1", 7500));
	assert_false(connect_from(&a, "192.0.2.1", 7500));
	assert_true(connect_from(&a, "192.0.2.1", 9000));
	assert_true(connect_from(&a, "192.0.2.1", 9000));
	assert_false(connect_from(&a, "192.0.2.1", 9000));
	admit_release(&a);
}

static void refill_is_capped_at_burst_size(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 2);
	assert_admitted(&a, "192.0.2.1", 0, BURST);
	assert_admitted(&a, "192.0.2.1", 100000000, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 100000000));
	admit_release(&a);
}

static void refill_rate_scales_with_burst_and_zero_disables_limit(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, 2000, 0, 2);
	assert_admitted(&a, "192.0.2.1", 0, 2000);
	assert_false(connect_from(&a, "192.0.2.1", 99));
	assert_admitted(&a, "192.0.2.1", 1000, 10);
	assert_false(connect_from(&a, "192.0.2.1", 1000));
	admit_release(&a);
	admit_init(&a, 0, 0, 2);
	assert_admitted(&a, "192.0.2.1", 0, 10000);
	admit_release(&a);
}

static void addresses_have_their_own_buckets(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 3);
	assert_admitted(&a, "192.0.2.1", 0, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 0));
	assert_true(connect_from(&a, "192.0.2.2", 0));
	assert_true(connect_from(&a, "2001:db8::1", 0));
	admit_release(&a);
}

/* An ISP assigns a whole /64 to a customer, so a client can choose the low 64 bits freely. */
static void an_ipv6_network_shares_one_bucket(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 4);
	assert_admitted(&a, "2001:db8:0:1::1", 0, BURST - 1);
	assert_true(connect_from(&a, "2001:db8:0:1:ffff::2", 0));
	assert_false(connect_from(&a, "2001:db8:0:1::3", 0));
	assert_true(connect_from(&a, "2001:db8:0:2::1", 0));
	admit_release(&a);
}

static void ipv4_mapped_address_shares_the_ipv4_bucket(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 5);
	assert_admitted(&a, "::ffff:192.0.2.1", 0, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 0));
	admit_release(&a);
}

static void an_ipv6_prefix_never_shares_a_bucket_with_ipv4(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 0, 6);
	assert_admitted(&a, "32.1.13.184", 0, BURST); /* 0x20010db8 */
	assert_true(connect_from(&a, "2001:db8::1", 0));
	assert_true(connect_from(&a, "2001:db8:400::1", 0));
	admit_release(&a);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(admits_a_burst_then_one_connection_per_second),
		cmocka_unit_test(refill_is_capped_at_burst_size),
		cmocka_unit_test(refill_rate_scales_with_burst_and_zero_disables_limit),
		cmocka_unit_test(addresses_have_their_own_buckets),
		cmocka_unit_test(an_ipv6_network_shares_one_bucket),
		cmocka_unit_test(ipv4_mapped_address_shares_the_ipv4_bucket),
		cmocka_unit_test(an_ipv6_prefix_never_shares_a_bucket_with_ipv4),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
