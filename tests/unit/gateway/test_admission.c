/* Who may connect: a bucket per address. */
#include "gateway/net/admission.h"
#include "base/ipaddr.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

#define BURST 200

static bool connect_from(struct admit *a, const char *text, uint64_t now_ms)
{
	struct in6_addr client;

	assert_true(ipaddr_parse(&client, text, strlen(text)));
	return admit_connect(a, &client, now_ms);
}

static void spend(struct admit *a, const char *text, uint64_t now_ms, unsigned n)
{
	while (n--)
		assert_true(connect_from(a, text, now_ms));
}

static void a_burst_is_let_in_and_then_one_a_second(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 1);
	spend(&a, "192.0.2.1", 5000, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 5000));
	assert_false(connect_from(&a, "192.0.2.1", 5999));
	assert_true(connect_from(&a, "192.0.2.1", 6000));
	assert_false(connect_from(&a, "192.0.2.1", 6000));
	/* Fractions of a permit are not lost: 1.5 s twice are three. */
	assert_true(connect_from(&a, "192.0.2.1", 7500));
	assert_false(connect_from(&a, "192.0.2.1", 7500));
	assert_true(connect_from(&a, "192.0.2.1", 9000));
	assert_true(connect_from(&a, "192.0.2.1", 9000));
	assert_false(connect_from(&a, "192.0.2.1", 9000));
	admit_release(&a);
}

static void a_bucket_fills_up_to_its_size(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 2);
	spend(&a, "192.0.2.1", 0, BURST);
	spend(&a, "192.0.2.1", 100000000, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 100000000));
	admit_release(&a);
}

static void others_have_other_sizes(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, 2000, 2);
	spend(&a, "192.0.2.1", 0, 2000);
	assert_false(connect_from(&a, "192.0.2.1", 99));
	spend(&a, "192.0.2.1", 1000, 10);
	assert_false(connect_from(&a, "192.0.2.1", 1000));
	admit_release(&a);
	admit_init(&a, 0, 2);
	spend(&a, "192.0.2.1", 0, 10000);
	admit_release(&a);
}

static void addresses_have_their_own_buckets(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 3);
	spend(&a, "192.0.2.1", 0, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 0));
	assert_true(connect_from(&a, "192.0.2.2", 0));
	assert_true(connect_from(&a, "2001:db8::1", 0));
	admit_release(&a);
}

/* A subscriber owns a /64: its lower half is free to choose. */
static void an_ipv6_network_shares_one_bucket(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 4);
	spend(&a, "2001:db8:0:1::1", 0, BURST - 1);
	assert_true(connect_from(&a, "2001:db8:0:1:ffff::2", 0));
	assert_false(connect_from(&a, "2001:db8:0:1::3", 0));
	assert_true(connect_from(&a, "2001:db8:0:2::1", 0));
	admit_release(&a);
}

static void a_mapped_address_is_the_ipv4_one(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 5);
	spend(&a, "::ffff:192.0.2.1", 0, BURST);
	assert_false(connect_from(&a, "192.0.2.1", 0));
	admit_release(&a);
}

static void an_ipv6_prefix_never_shares_a_bucket_with_ipv4(void **state)
{
	struct admit a;

	(void)state;
	admit_init(&a, BURST, 6);
	spend(&a, "32.1.13.184", 0, BURST); /* 0x20010db8 */
	assert_true(connect_from(&a, "2001:db8::1", 0));
	assert_true(connect_from(&a, "2001:db8:400::1", 0));
	admit_release(&a);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_burst_is_let_in_and_then_one_a_second),
		cmocka_unit_test(a_bucket_fills_up_to_its_size),
		cmocka_unit_test(others_have_other_sizes),
		cmocka_unit_test(addresses_have_their_own_buckets),
		cmocka_unit_test(an_ipv6_network_shares_one_bucket),
		cmocka_unit_test(a_mapped_address_is_the_ipv4_one),
		cmocka_unit_test(an_ipv6_prefix_never_shares_a_bucket_with_ipv4),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
