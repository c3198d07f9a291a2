/* Tests the rate limit on TLS handshakes of the Kafka port. */
#include "gateway/kafka/handshake_limit.h"

#include <setjmp.h>
#include <stdarg.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

#define AUDITOR 1
#define ATTACKER 2 /* the first of its addresses */
#define FLOOD_MS 20000

static unsigned count_admitted(struct handshake_limit *l, uint64_t address, uint64_t now_ms,
			       unsigned attempts)
{
	unsigned n = 0;

	while (attempts--)
		n += handshake_limit_admit(l, address, now_ms);
	return n;
}

/* Makes ten attempts per millisecond, and checks that the total rate holds. */
static void flood(struct handshake_limit *l, unsigned addresses)
{
	unsigned n = 0;

	for (unsigned i = 0; i < FLOOD_MS * 10; i++)
		n += handshake_limit_admit(l, ATTACKER + i % addresses, i / 10);
	assert_in_range(n, 1, HANDSHAKE_SHARED_BURST + FLOOD_MS / HANDSHAKE_SHARED_REFILL_MS);
}

static void an_address_has_a_burst_and_then_a_low_rate(void **state)
{
	struct handshake_limit l;

	(void)state;
	handshake_limit_init(&l, 1);
	assert_int_equal(count_admitted(&l, AUDITOR, 0, 1000), 128);
	assert_int_equal(count_admitted(&l, AUDITOR, 1000, 1000), 1);
	handshake_limit_mark_known(&l, AUDITOR);
	assert_int_equal(count_admitted(&l, AUDITOR, 1000, 1000), 128);
	assert_int_equal(count_admitted(&l, AUDITOR, 2000, 1000), 10);
	handshake_limit_release(&l);
}

static void a_flood_from_40_addresses_leaves_room_for_a_new_one(void **state)
{
	struct handshake_limit l;

	(void)state;
	handshake_limit_init(&l, 1);
	flood(&l, 40);
	assert_int_equal(count_admitted(&l, AUDITOR, FLOOD_MS, 32), 32);
	handshake_limit_release(&l);
}

static void no_flood_affects_a_known_address(void **state)
{
	struct handshake_limit l;

	(void)state;
	handshake_limit_init(&l, 1);
	handshake_limit_mark_known(&l, AUDITOR);
	flood(&l, 1000000);
	assert_int_equal(count_admitted(&l, AUDITOR, FLOOD_MS, 128), 128);
	handshake_limit_release(&l);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(an_address_has_a_burst_and_then_a_low_rate),
		cmocka_unit_test(a_flood_from_40_addresses_leaves_room_for_a_new_one),
		cmocka_unit_test(no_flood_affects_a_known_address),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
