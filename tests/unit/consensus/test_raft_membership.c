/* Membership by hand: one test per rule (raft.md 8, 13 to 16; docs/decisions/0010).
 * Replicas that come and go: test_raft_replica_id.c; chaos: test_raft_membership_chaos.c. */
#include "tests/unit/consensus/raft_membership_steps.h"

static int n_other;

static void on_other(struct raft_group_change *c, int s)
{
	(void)c;
	assert_int_equal(s, 0);
	n_other++;
}

/* The whole way of a replacement. */
static void test_replacement(void **state)
{
	(void)state;
	lead();
	add_four();
	assert_int_equal(r.n_confs, 2);
	assert_int_equal(r.conf.n, 4);
	assert_int_equal(r.conf.members[3].id, 4);
	assert_true(r.conf.members[3].replica_id == LIFE);
	assert_false(r.conf.members[3].voter);
	assert_int_equal(info().n_voters, 3);
	promote_four();
	assert_true(r.conf.members[3].voter);
	assert_int_equal(info().n_voters, 4);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 2), 0);
	acks();
	ack(4);
	rig_run_ms(&r, 1);
	assert_int_equal(status, 0);
	assert_int_equal(r.conf.n, 3);
	assert_int_equal(r.conf.members[0].id, 1);
	assert_int_equal(r.conf.members[1].id, 3);
	assert_int_equal(r.conf.members[2].id, 4);
	rig_close(&r);
}

/* What cannot be is refused in words, and nothing is written. */
static void test_refusals(void **state)
{
	uint64_t last;

	(void)state;
	rig_open(&r, 3);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 2), ERR_NOT_LEADER);
	rig_close(&r);
	lead();
	last = info().last_index;
	assert_int_equal(change(RAFT_GROUP_ADD, 4), ERR_NOT_FOUND); /* nobody asked */
	assert_int_equal(change(RAFT_GROUP_ADD, 2), ERR_EXISTS);
	assert_int_equal(change(RAFT_GROUP_ADD, 64), ERR_INVALID);
	assert_int_equal(change(RAFT_GROUP_ADD, 0), ERR_INVALID);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), ERR_NOT_FOUND);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 2), ERR_EXISTS);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 7), ERR_NOT_FOUND);
	assert_int_equal(change((enum raft_group_change_op)9, 2), ERR_INVALID);
	assert_int_equal(info().last_index, last);
	assert_int_equal(n_told, 0);
	rig_close(&r);
}

/* [SELF] */
static void test_leader_stays(void **state)
{
	(void)state;
	lead();
	assert_int_equal(change(RAFT_GROUP_DEMOTE, 1), ERR_INVALID);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 1), ERR_INVALID);
	rig_close(&r);
}

/* [ONEVOTER] Two voters go down to one only when that was asked for. */
static void test_down_to_one(void **state)
{
	uint64_t before;

	(void)state;
	lead();
	assert_int_equal(change(RAFT_GROUP_REMOVE, 2), 0);
	acks();
	assert_int_equal(status, 0);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), ERR_INVALID);
	assert_int_equal(change(RAFT_GROUP_DEMOTE, 3), ERR_INVALID);
	chg = (struct raft_group_change){
		.op = RAFT_GROUP_REMOVE, .id = 3, .allow_single_voter = true, .cb = on_change
	};
	assert_int_equal(raft_group_change(r.g, &chg, &r.err), 0);
	rig_turn(&r);
	rig_run_ms(&r, 5);
	assert_int_equal(status, 0);
	assert_int_equal(r.conf.n, 1);
	/* It goes on alone, and keeps it over a restart in a new term. */
	assert_int_equal(rig_submit(&r, 1), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(info().commit_index, info().last_index);
	before = term();
	rig_reopen(&r);
	assert_int_equal(r.role, RAFT_GROUP_LEADER);
	assert_int_equal(term(), before + 1);
	rig_run_ms(&r, 5);
	assert_int_equal(r.conf.n, 1);
	rig_close(&r);
}

/* One voter grows: its term has no entry of its own after a start. */
static void test_up_from_one(void **state)
{
	(void)state;
	rig_open(&r, 1);
	assert_int_equal(r.role, RAFT_GROUP_LEADER);
	assert_int_equal(rig_joining(&r, 4, LIFE, 0, 0, 1), 0);
	assert_int_equal(change(RAFT_GROUP_ADD, 4), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(status, 0);
	ack(4);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), 0);
	rig_run_ms(&r, 5);
	assert_true(info().commit_index < info().last_index);
	ack(4);
	rig_run_ms(&r, 1);
	assert_int_equal(status, 0);
	assert_int_equal(info().n_voters, 2);
	rig_close(&r);
}

/* [OWNTERM] B20: nothing changes before an entry of this leader's term is
 * committed; it takes care of one itself. */
static void test_own_term_first(void **state)
{
	unsigned i;

	(void)state;
	rig_open(&r, 3);
	rig_elect(&r); /* the log is committed: the core adds no barrier */
	rig_forget(&r);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), ERR_BUSY); /* 3 alone is heard.. */
	ack(2);
	ack(3);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), 0);
	rig_run_ms(&r, 3);
	for (i = 1; i <= info().last_index; i++) {
		struct entry *e = log_get(r.g, i);

		assert_true(i == 1 || entry_payload(e)[0] == RAFT_GROUP_BARRIER);
		entry_unref(e);
	}
	assert_int_equal(info().conf.n, 3);
	assert_int_equal(n_told, 0);
	ack(2);
	rig_run_ms(&r, 3);
	assert_int_equal(info().conf.n, 2);
	ack(2);
	rig_run_ms(&r, 3);
	assert_int_equal(status, 0);
	rig_close(&r);
}

/* One at a time, also while a barrier is awaited. */
static void test_one_at_a_time(void **state)
{
	struct raft_group_change second = { .op = RAFT_GROUP_REMOVE, .id = 3, .cb = on_change };

	(void)state;
	lead();
	assert_int_equal(change(RAFT_GROUP_REMOVE, 2), 0);
	assert_int_equal(raft_group_change(r.g, &second, &r.err), ERR_BUSY);
	rig_run_ms(&r, 3);
	assert_true(info().changing);
	assert_int_equal(raft_group_change(r.g, &second, &r.err), ERR_BUSY);
	assert_int_equal(raft_group_transfer(r.g, 3), ERR_BUSY);
	acks();
	assert_int_equal(status, 0);
	assert_false(info().changing);
	rig_close(&r);
}

/* A standby is promoted when it has the log, and speaks. */
static void test_promote_waits_for_the_log(void **state)
{
	unsigned i;

	(void)state;
	lead();
	for (i = 0; i < 3; i++) {
		assert_int_equal(rig_submit(&r, 60), 0);
		acks();
	}
	assert_int_equal(rig_joining(&r, 4, LIFE, 0, 0, 1), 0);
	assert_int_equal(change(RAFT_GROUP_ADD, 4), 0);
	acks();
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY); /* silent */
	rig_life(&r, LIFE);
	assert_int_equal(rig_ack(&r, 4, term(), 0, 50), 0);
	rig_life(&r, 0);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY); /* behind */
	/* By its log it is no member yet, and may go again. */
	rig_life(&r, LIFE);
	assert_int_equal(rig_ack(&r, 4, term(), 0, info().last_index - 1), 0);
	rig_life(&r, 0);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY);
	ack(4);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), 0);
	rig_close(&r);
}

/* Until the new voter knows that it is one nothing else is changed, save that it
 * may go again. */
static void test_promotion_is_heard(void **state)
{
	struct raft_group_change go = { .op = RAFT_GROUP_REMOVE, .id = 2, .cb = on_other };
	int i;

	(void)state;
	lead();
	add_four();
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), 0);
	acks();
	assert_int_equal(info().commit_index, info().last_index);
	assert_int_equal(raft_group_change(r.g, &go, &r.err), ERR_BUSY);
	assert_int_equal(n_told, 0);
	for (i = 0; i < 5; i++) { /* 4 falls silent, the others do not */
		rig_run_ms(&r, 300);
		ack(2);
		ack(3);
	}
	go.id = 4;
	n_other = 0;
	assert_int_equal(raft_group_change(r.g, &go, &r.err), 0);
	rig_turn(&r);
	assert_int_equal(n_told, 1);
	assert_int_equal(status, ERR_TIMEOUT);
	acks();
	assert_int_equal(n_other, 1);
	assert_int_equal(info().conf.n, 3);
	rig_close(&r);
}

/* A group is not made smaller or larger than who is alive can carry. */
static void test_enough_must_live(void **state)
{
	int i;

	(void)state;
	lead();
	for (i = 0; i < 5; i++) { /* 3 falls silent */
		rig_run_ms(&r, 300);
		ack(2);
	}
	assert_int_equal(r.role, RAFT_GROUP_LEADER);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 2), ERR_BUSY);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), 0);
	rig_close(&r);
}

/* Leadership is lost in the middle: nobody can say what became of it. */
static void test_outcome_unknown(void **state)
{
	(void)state;
	lead();
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), 0);
	rig_run_ms(&r, 3);
	assert_int_equal(rig_append(&r, 2, term() + 1, 1, 1, 1, 0, NULL, NULL), 0);
	rig_run_ms(&r, 3);
	assert_int_equal(n_told, 1);
	assert_int_equal(status, ERR_UNKNOWN_OUTCOME);
	rig_close(&r);
	/* Before it was submitted nothing was done. */
	rig_open(&r, 3);
	rig_elect(&r);
	ack(2);
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), 0);
	assert_int_equal(rig_append(&r, 2, term() + 1, 1, 1, 1, 0, NULL, NULL), 0);
	rig_run_ms(&r, 3);
	assert_int_equal(n_told, 1);
	assert_int_equal(status, ERR_NOT_LEADER);
	rig_close(&r);
}

/* What a replica acknowledged that was there before is not what its successor
 * has, on the same node and the same link. */
/* A joiner: empty, silent, no candidate; it says that it waits, and once it has a
 * configuration with its life, it stops saying so. */
/* A joiner on the node of a founder that was once alone comes back when it has not
 * got further than that: the only voter is another replica.  It waits as before. */
/* [VOTE] B17: a promoted voter that does not know it yet is asked for its vote, and
 * the group hangs on it.  While a leader is heard it refuses as all do. */
/* B4: a tail with a second change is cut: the first one, which it proved to be
 * committed, is what is left. */
static void test_cut_back_to_the_change_before(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 2, 2, 2 };

	(void)state;
	rig_open(&r, 3);
	es[0] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	es[1] = rig_command();
	es[2] = rig_conf("1v 2v 3v 4v.1234567890abcdef");
	/* The new leader does not know yet what is committed. */
	assert_int_equal(rig_append(&r, 2, 2, 1, 1, 1, 3, terms, es), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(info().n_voters, 4);
	assert_int_equal(rig_append(&r, 3, 3, 3, 2, 1, 1, (const uint64_t[]){ 3 }, es + 1), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(info().conf.n, 4);
	assert_int_equal(info().n_voters, 3);
	assert_true(info().conf_committed);
	assert_int_equal(info().conf.index, 2);
	entry_unref(es[0]);
	entry_unref(es[1]);
	entry_unref(es[2]);
	rig_close(&r);
}

/* An end of the log that nobody committed, with a configuration of its own, is not
 * newer than a removal, whatever the indexes.  After a restart the replica has
 * applied none of the configurations that have it. */
/* The change that added it is at the end of a dead leader's log, and the others have
 * not written as much since: no index says so, but the terms do. */
/* A removal and what came after it are committed, and the disk is slow: neither is
 * applied.  The word of one that knows only of the removal is old news. */
/* Old configurations come again after a link broke, also those with one voter. */
static void test_resends_are_taken(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 1, 2, 2 };

	(void)state;
	rig_open_joiner(&r, LIFE);
	es[0] = rig_change("v");
	es[1] = rig_conf("1v 4s.1234567890abcdef");
	es[2] = rig_conf("1v 4v.1234567890abcdef");
	assert_int_equal(rig_append(&r, 1, 2, 0, 0, 3, 3, terms, es), 0);
	assert_int_equal(rig_append(&r, 1, 2, 0, 0, 3, 3, terms, es), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_append(&r, 1, 2, 1, 1, 3, 2, terms + 1, es + 1), 0);
	assert_int_equal(info().n_voters, 2);
	assert_int_equal(r.applied, 3);
	assert_int_equal(r.n_confs, 3);
	entry_unref(es[0]);
	entry_unref(es[1]);
	entry_unref(es[2]);
	rig_close(&r);
}

/* Bytes of configurations that nobody wrote are refused, not read. */
static void test_configurations_as_bytes(void **state)
{
	struct raft_group_conf c;
	uint8_t p[200];
	unsigned i, k;

	(void)state;
	for (k = 0; k < 3; k++) {
		struct entry *e = rig_conf(k == 0 ? "1v 2s.1" :
					   k == 1 ? "63v.ffffffffffffffff" :
						    "9v 10v 11v 12s.10");
		const uint8_t *b = entry_payload(e) + 1;
		size_t n = e->len - 1;

		assert_true(n <= sizeof p);
		assert_int_equal(raft_group_conf_decode(&c, 7, b, n), 0);
		assert_int_equal(c.index, 7);
		for (i = 0; i < n; i++)
			assert_int_equal(raft_group_conf_decode(&c, 7, b, i / 8 * 8), ERR_FORMAT);
		memcpy(p, b, n);
		for (i = 0; i < n * 8; i++) {
			p[i / 8] ^= (uint8_t)(1 << i % 8);
			/* Where it still is one, it is written in one way. */
			if (!raft_group_conf_decode(&c, 0, p, n))
				assert_true(c.n >= 1 && c.n <= 4);
			p[i / 8] ^= (uint8_t)(1 << i % 8);
		}
		entry_unref(e);
	}
	assert_int_equal(raft_group_conf_decode(&c, 0, NULL, 0), ERR_FORMAT);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_replacement),	    T(test_refusals),
	T(test_leader_stays),	    T(test_down_to_one),
	T(test_up_from_one),	    T(test_own_term_first),
	T(test_one_at_a_time),	    T(test_promote_waits_for_the_log),
	T(test_promotion_is_heard), T(test_enough_must_live),
	T(test_outcome_unknown),    T(test_cut_back_to_the_change_before),
	T(test_resends_are_taken),  T(test_configurations_as_bytes),
};

int main(void)
{
	group_story_begin();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
