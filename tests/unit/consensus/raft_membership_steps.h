/* A group by hand whose members change: 1, 2, 3 are founders, 4 comes later. */
#ifndef QUIPU_TESTS_UNIT_CONSENSUS_RAFT_MEMBERSHIP_STEPS_H
#define QUIPU_TESTS_UNIT_CONSENSUS_RAFT_MEMBERSHIP_STEPS_H

#include "base/err.h"
#include "tests/unit/consensus/raft_steps.h"

#define LIFE 0x1234567890abcdefull
#define OTHER 0xfedcba0987654321ull

/* What became of the changes that were asked for. */
static struct raft_group_change chg;
static int status, n_told;

static inline void on_change(struct raft_group_change *c, int s)
{
	assert_ptr_equal(c, &chg);
	status = s;
	n_told++;
}

static inline int change(enum raft_group_change_op op, uint64_t id)
{
	int rv;

	memset(&r.err, 0, sizeof r.err);
	chg = (struct raft_group_change){ .op = op, .id = id, .cb = on_change };
	status = 1;
	n_told = 0;
	rv = raft_group_change(r.g, &chg, &r.err);
	assert_true(!rv || (r.err.code == rv && r.err.msg[0]));
	rig_turn(&r);
	return rv;
}

static inline void ack(uint64_t from)
{
	rig_life(&r, from == 4 ? LIFE : 0);
	assert_int_equal(rig_ack(&r, from, term(), 0, info().last_index), 0);
	rig_life(&r, 0);
}

static inline void acks(void)
{
	rig_run_ms(&r, 3);
	ack(2);
	ack(3);
	rig_run_ms(&r, 3);
}

/* Leads founders 1, 2, 3; an entry of its term is committed. */
static inline void lead(void)
{
	rig_open(&r, 3);
	rig_elect(&r);
	assert_int_equal(rig_submit(&r, 1), 0);
	acks();
	assert_int_equal(info().commit_index, info().last_index);
	rig_forget(&r);
}

/* 4 is a standby, and has the log. */
static inline void add_four(void)
{
	assert_int_equal(rig_joining(&r, 4, LIFE, 0, 0, 1), 0);
	assert_int_equal(change(RAFT_GROUP_ADD, 4), 0);
	acks();
	assert_int_equal(n_told, 1);
	assert_int_equal(status, 0);
	ack(4);
}

static inline void promote_four(void)
{
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), 0);
	acks();
	assert_int_equal(n_told, 0);
	ack(4);
	rig_run_ms(&r, 1);
	assert_int_equal(n_told, 1);
	assert_int_equal(status, 0);
}

#endif
