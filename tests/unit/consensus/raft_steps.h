/* One raft group by hand: its peers are the test (tests/lib/raft_fixture.h). */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_RAFT_STEPS_H
#define QUIPU_TESTS_UNIT_CONSENSUS_RAFT_STEPS_H

#include "tests/lib/raft_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static struct rig r;

static inline uint64_t term(void)
{
	return raft_current_term(&r.g->raft);
}

static inline struct raft_group_info info(void)
{
	struct raft_group_info i;

	raft_group_info(r.g, &i);
	return i;
}

/* Leads three voters; `n` entries are on all of them. */
static inline void lead_with(unsigned n)
{
	uint64_t last;

	rig_open(&r, 3);
	rig_elect(&r);
	while (n) {
		unsigned k = n < GROUP_SUBMIT_MAX ? n : GROUP_SUBMIT_MAX;

		assert_int_equal(rig_submit(&r, k), 0);
		n -= k;
		rig_run_ms(&r, 3);
		last = info().last_index;
		assert_int_equal(rig_ack(&r, 2, term(), 0, last), 0);
		assert_int_equal(rig_ack(&r, 3, term(), 0, last), 0);
	}
	rig_forget(&r);
}

/* GROUP_ONLY=NAME: that one of them. */
static inline void group_story_begin(void)
{
	sim_quiet();
	if (getenv("GROUP_ONLY"))
		cmocka_set_test_filter(getenv("GROUP_ONLY"));
}

#endif
