/* Helpers for membership tests on a single Raft replica. Nodes 1 to 3 are the bootstrap voters,
 * and node 4 joins later. */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_RAFT_MEMBERSHIP_STEPS_H
#define QUIPU_TESTS_UNIT_CONSENSUS_RAFT_MEMBERSHIP_STEPS_H

#include "base/err.h"
#include "tests/unit/consensus/raft_steps.h"

/* Two replica IDs for node 4. */
#define REPLICA_A 0x1234567890abcdefull
#define REPLICA_B 0xfedcba0987654321ull

/* The current membership change. change_status is 1 until its callback runs. */
static struct raft_group_change chg;
static int change_status, n_callbacks;

static inline void on_change(struct raft_group_change *c, int s)
{
	assert_ptr_equal(c, &chg);
	change_status = s;
	n_callbacks++;
}

static inline int request_change(enum raft_group_change_op op, uint64_t id)
{
	int rv;

	memset(&fx.err, 0, sizeof fx.err);
	chg = (struct raft_group_change){ .op = op, .id = id, .cb = on_change };
	change_status = 1;
	n_callbacks = 0;
	rv = raft_group_change(fx.g, &chg, &fx.err);
	assert_true(!rv || (fx.err.code == rv && fx.err.msg[0]));
	fixture_poll(&fx);
	return rv;
}

/* Injects a response in which `from` acknowledges the leader's entire log. */
static inline void ack_log(uint64_t from)
{
	fixture_set_sender_id(&fx, from == 4 ? REPLICA_A : 0);
	assert_int_equal(inject_ack(&fx, from, term(), 0, info().last_index), 0);
	fixture_set_sender_id(&fx, 0);
}

static inline void persist_and_ack(void)
{
	fixture_run_ms(&fx, 3);
	ack_log(2);
	ack_log(3);
	fixture_run_ms(&fx, 3);
}

/* Makes the replica leader of nodes 1 to 3 and commits an entry in its term. */
static inline void become_leader(void)
{
	fixture_open(&fx, 3);
	fixture_elect(&fx);
	assert_int_equal(fixture_submit(&fx, 1), 0);
	persist_and_ack();
	assert_int_equal(info().commit_index, info().last_index);
	fixture_clear_sent(&fx);
}

/* Adds node 4 as a standby and lets it catch up. */
static inline void add_node4(void)
{
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 0, 0, 1), 0);
	assert_int_equal(request_change(RAFT_GROUP_ADD, 4), 0);
	persist_and_ack();
	assert_int_equal(n_callbacks, 1);
	assert_int_equal(change_status, 0);
	ack_log(4);
}

static inline void promote_node4(void)
{
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), 0);
	persist_and_ack();
	assert_int_equal(n_callbacks, 0);
	ack_log(4);
	fixture_run_ms(&fx, 1);
	assert_int_equal(n_callbacks, 1);
	assert_int_equal(change_status, 0);
}

#endif
