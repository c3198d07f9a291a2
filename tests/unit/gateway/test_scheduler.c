/* Tests that the gateway's scheduler shares CPU time, memory and connections fairly among clients.
 * Each fake connection simulates work by advancing a fake clock by its `cost_us`. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
/* cmocka.h needs the headers above. */
#include <cmocka.h>

#include "gateway/limits/scheduler.h"

enum { CONNS = 400, BYTES_MAX = 8000, HOSTILE = 1, HONEST = 2 };

static struct test_conn {
	struct sched_conn sched;
	uint64_t cost_us, used_us;
} conns[CONNS];
static unsigned n_conns;
static struct scheduler s;
static uint64_t now_us;

static uint64_t read_clock(struct clock *c)
{
	(void)c;
	return now_us;
}

/* The connection always has more input. */
static void on_resume(struct sched_conn *sc)
{
	struct test_conn *c = container_of(sc, struct test_conn, sched);

	now_us += c->cost_us;
	c->used_us += c->cost_us;
	sched_defer(&s, sc);
}

static void on_evict(struct sched_conn *sc)
{
	sched_remove(&s, sc);
}

static struct test_conn *add_conn(uint64_t key, uint64_t cost_us, size_t bytes)
{
	static const struct sched_ops ops = { on_resume, on_evict };
	struct test_conn *c = &conns[n_conns++];

	*c = (struct test_conn){ .cost_us = cost_us };
	sched_add(&s, &c->sched, &ops, key);
	sched_set_buffered(&s, &c->sched, bytes);
	if (cost_us)
		sched_defer(&s, &c->sched);
	return c;
}

static int setup(void **state)
{
	static struct clock clock = { .mono_us = read_clock };

	(void)state;
	now_us = 0;
	sched_init(&s, &clock, BYTES_MAX, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	for (; n_conns; n_conns--)
		if (!conns[n_conns - 1].sched.evicted)
			sched_remove(&s, &conns[n_conns - 1].sched);
	assert_int_equal(s.bytes, 0);
	assert_int_equal(sched_deadline_us(&s), UINT64_MAX);
	sched_release(&s);
	return 0;
}

static void test_share_is_independent_of_connection_count_and_request_cost(void **state)
{
	struct test_conn *honest = add_conn(HONEST, 10, 0);
	unsigned i;

	(void)state;
	for (i = 0; i < 190; i++)
		add_conn(HOSTILE, 5000, 0);
	for (i = 0; i < 4000; i++)
		sched_run(&s);
	assert_in_range(honest->used_us * 100 / now_us, 49, 51);
}

static void test_iteration_is_bounded_and_no_client_starves(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < CONNS; i++)
		add_conn(i + 1, 50, 0);
	for (i = 0; i <= CONNS * SCHED_QUANTUM_US / SCHED_BUDGET_US; i++) {
		uint64_t before = now_us;

		sched_run(&s);
		assert_true(now_us - before < SCHED_BUDGET_US + SCHED_QUANTUM_US);
	}
	for (i = 0; i < CONNS; i++)
		assert_in_range(conns[i].used_us, SCHED_QUANTUM_US, 2 * SCHED_QUANTUM_US);
}

static void test_idle_client_runs_ahead_of_the_backlog(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < 100; i++)
		add_conn(100 + i, 500, 0);
	sched_run(&s);
	assert_false(sched_begin(&s, &add_conn(100, 0, 0)->sched));
	assert_true(sched_begin(&s, &add_conn(HONEST, 0, 0)->sched));
	now_us += SCHED_BUDGET_US;
	sched_end(&s);
	assert_false(sched_begin(&s, &add_conn(3, 0, 0)->sched));
}

static void set_quota(unsigned percent)
{
	sched_release(&s);
	sched_init(&s, s.clock, BYTES_MAX, 1);
	sched_set_quota(&s, percent, 0);
}

/* Runs the loop, which sleeps until each deadline. Returns the time slept. */
static uint64_t run_until(uint64_t end_us)
{
	uint64_t slept_us = 0;

	while (now_us < end_us) {
		uint64_t deadline_us = sched_deadline_us(&s);

		if (deadline_us > now_us) {
			slept_us += deadline_us - now_us;
			now_us = deadline_us;
		}
		now_us++;
		sched_run(&s);
	}
	return slept_us;
}

static void test_loop_sleeps_while_an_account_is_over_its_quota(void **state)
{
	(void)state;
	set_quota(10);
	add_conn(HOSTILE, 300, 0);
	assert_in_range(run_until(9000000), 7900000, 8000000);
	assert_in_range(conns[0].used_us, 990000, 1010000); /* 10% of 9 s, plus the burst */
}

static void test_address_has_no_quota(void **state)
{
	(void)state;
	set_quota(10);
	add_conn(sched_address_key(&s, (uint8_t[8]){ 1 }), 300, 0);
	add_conn(HOSTILE, 300, 0);
	assert_int_equal(run_until(8000000), 0);
}

static void test_quota_outlives_connections_and_ignores_a_stall(void **state)
{
	unsigned i;

	(void)state;
	set_quota(10);
	now_us = 60000000;
	for (i = 0; i < 20; i++)
		sched_charge_quota(&s, HOSTILE, now_us - SCHED_CHARGE_MAX_US);
	sched_charge_quota(&s, HONEST, 0);
	assert_false(sched_begin(&s, &add_conn(HOSTILE, 0, 0)->sched));
	assert_true(sched_begin(&s, &add_conn(HONEST, 0, 0)->sched));
	sched_end(&s);
}

static void test_client_with_most_buffered_bytes_is_evicted_first(void **state)
{
	struct test_conn *honest = add_conn(HONEST, 0, 1000);
	unsigned i;

	(void)state;
	for (i = 0; i < 100; i++)
		sched_assign(&s, &add_conn(100 + i, 0, 100)->sched, HOSTILE);
	assert_int_equal(sched_deadline_us(&s), 0);
	sched_run(&s);
	assert_in_range(s.bytes, BYTES_MAX / 2, BYTES_MAX);
	assert_false(honest->sched.evicted);
	assert_true(conns[1].sched.evicted);
	assert_true(sched_may_buffer(&s, &honest->sched, 1000));
	assert_false(sched_may_buffer(&s, &conns[100].sched, 1000));
	now_us += 1000000;
	assert_true(sched_may_buffer(&s, &conns[100].sched, 1000));
}

static void test_shedding_spares_clients_with_few_connections(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < CONNS; i++)
		add_conn(i < SCHED_CONNECTIONS_KEPT ? HONEST : HOSTILE, 0, 0);
	for (i = 0; i < 10; i++)
		sched_shed_connections(&s, CONNS);
	assert_false(conns[0].sched.evicted);
	assert_int_equal(conns[CONNS - 1].sched.client->connections, SCHED_CONNECTIONS_KEPT);
}

static void test_eviction_releases_more_than_four_gibibytes(void **state)
{
	(void)state;
	add_conn(1, 0, SIZE_MAX / 2);
	sched_run(&s);
	assert_int_equal(s.bytes, 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(test_share_is_independent_of_connection_count_and_request_cost),
		TEST(test_iteration_is_bounded_and_no_client_starves),
		TEST(test_idle_client_runs_ahead_of_the_backlog),
		TEST(test_loop_sleeps_while_an_account_is_over_its_quota),
		TEST(test_address_has_no_quota),
		TEST(test_eviction_releases_more_than_four_gibibytes),
		TEST(test_quota_outlives_connections_and_ignores_a_stall),
		TEST(test_client_with_most_buffered_bytes_is_evicted_first),
		TEST(test_shedding_spares_clients_with_few_connections),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
