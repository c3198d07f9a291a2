/* Helpers for tests that drive a single Raft replica by injecting its peers' messages
 * (tests/lib/raft_fixture.h). */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_RAFT_STEPS_H
#define QUIPU_TESTS_UNIT_CONSENSUS_RAFT_STEPS_H

#include "tests/lib/raft_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static struct raft_fixture fx;

static inline uint64_t term(void)
{
	return raft_current_term(&fx.g->raft);
}

static inline struct raft_group_info info(void)
{
	struct raft_group_info i;

	raft_group_info(fx.g, &i);
	return i;
}

/* Makes the replica leader of three voters and replicates n commands to all of them. */
static inline void become_leader_with_entries(unsigned n)
{
	uint64_t last;

	fixture_open(&fx, 3);
	fixture_elect(&fx);
	while (n) {
		unsigned k = n < GROUP_SUBMIT_MAX ? n : GROUP_SUBMIT_MAX;

		assert_int_equal(fixture_submit(&fx, k), 0);
		n -= k;
		fixture_run_ms(&fx, 3);
		last = info().last_index;
		assert_int_equal(inject_ack(&fx, 2, term(), 0, last), 0);
		assert_int_equal(inject_ack(&fx, 3, term(), 0, last), 0);
	}
	fixture_clear_sent(&fx);
}

/* Silences logging. If GROUP_ONLY is set, only the test with that name runs. */
static inline void init_raft_tests(void)
{
	sim_quiet();
	if (getenv("GROUP_ONLY"))
		cmocka_set_test_filter(getenv("GROUP_ONLY"));
}

#endif
