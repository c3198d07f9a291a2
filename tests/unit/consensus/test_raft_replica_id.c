/* Membership by hand: a replica that joins, one that is removed, and one that comes
 * after another on the same node (raft.md 13 to 16; docs/decisions/0010). */
#include "tests/unit/consensus/raft_membership_steps.h"

static void test_late_ack_of_a_predecessor(void **state)
{
	uint64_t commit;

	(void)state;
	lead();
	add_four();
	promote_four();
	assert_int_equal(change(RAFT_GROUP_REMOVE, 4), 0);
	acks();
	assert_int_equal(status, 0);
	/* Its late word is of no member. */
	ack(4);
	assert_int_equal(rig_joining(&r, 4, OTHER, 0, 0, 1), 0);
	rig_forget(&r);
	assert_int_equal(change(RAFT_GROUP_ADD, 4), 0);
	acks();
	assert_int_equal(status, 0);
	assert_true(info().conf.members[3].replica_id == OTHER);
	/* All of it goes out anew, whatever the link carried before. */
	assert_true(rig_count(&r, GM_APPEND, 4) > 0);
	ack(4); /* LIFE, not OTHER */
	assert_int_equal(info().member_match[3], 0);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY);
	assert_true(r.g->dropped_non_member > 0);
	rig_life(&r, OTHER);
	assert_int_equal(rig_ack(&r, 4, term(), 0, info().last_index), 0);
	assert_int_equal(change(RAFT_GROUP_PROMOTE, 4), 0);
	rig_run_ms(&r, 3);
	assert_int_equal(rig_ack(&r, 4, term(), 0, info().last_index), 0);
	rig_life(&r, 0);
	/* Four voters: 1 and the right 4 and one more commit, 1 and two wrong
	 * ones do not. */
	ack(2);
	rig_run_ms(&r, 3);
	assert_int_equal(status, 0);
	commit = info().commit_index;
	assert_int_equal(rig_submit(&r, 1), 0);
	rig_run_ms(&r, 3);
	ack(2);
	ack(4);
	assert_int_equal(info().commit_index, commit);
	rig_life(&r, OTHER);
	assert_int_equal(rig_ack(&r, 4, term(), 0, info().last_index), 0);
	assert_int_equal(info().commit_index, commit + 1);
	rig_close(&r);
}

/* The same for votes. */
static void test_vote_of_a_predecessor(void **state)
{
	struct entry *e = rig_conf("1v 2v 4v.1234567890abcdef");
	const uint64_t terms[1] = { 2 };

	(void)state;
	rig_open(&r, 2);
	assert_int_equal(rig_append(&r, 2, 2, 1, 1, 1, 1, terms, &e), 0);
	entry_unref(e);
	rig_run_ms(&r, 5);
	while (r.g->raft.state != RAFT_CANDIDATE)
		rig_timeout(&r);
	rig_life(&r, OTHER);
	assert_int_equal(rig_vote_result(&r, 4, 3, RIG_PRE | RIG_GRANTED), 0);
	assert_true(r.g->raft.candidate_state.in_pre_vote);
	rig_life(&r, 0);
	assert_int_equal(rig_vote_result(&r, 4, 3, RIG_PRE | RIG_GRANTED), 0);
	assert_true(r.g->raft.candidate_state.in_pre_vote);
	rig_life(&r, LIFE);
	assert_int_equal(rig_vote_result(&r, 4, 3, RIG_PRE | RIG_GRANTED), 0);
	assert_false(r.g->raft.candidate_state.in_pre_vote);
	rig_close(&r);
}

static void test_joiner(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 1, 2, 2 };
	const struct rig_msg *m;
	int i;

	(void)state;
	rig_open_joiner(&r, LIFE);
	assert_int_equal(info().last_index, 0);
	for (i = 0; i < 20; i++) {
		rig_run_ms(&r, 500);
		assert_int_equal(r.role, RAFT_GROUP_FOLLOWER);
	}
	assert_int_equal(r.n_sent, 0);
	raft_group_announce(r.g);
	m = rig_last(&r, GM_JOINING, 1);
	assert_non_null(m);
	assert_true(m->life == LIFE && m->flags == 1);
	rig_forget(&r);
	/* Another replica's configuration does not make it a member. */
	es[0] = rig_change("vvv");
	es[1] = rig_command();
	es[2] = rig_conf("1v 2v 3v 4s.fedcba0987654321");
	assert_int_equal(rig_append(&r, 1, 2, 0, 0, 0, 3, terms, es), 0);
	rig_run_ms(&r, 5);
	m = rig_last(&r, GM_APPEND_RESULT, 1);
	assert_non_null(m);
	assert_int_equal(m->last, 3);
	assert_true(m->life == LIFE);
	raft_group_announce(r.g);
	assert_non_null(rig_last(&r, GM_JOINING, 1));
	rig_forget(&r);
	/* The tail is replaced by one that adds it. */
	entry_unref(es[2]);
	es[2] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(rig_append(&r, 2, 3, 2, 2, 3, 1, (const uint64_t[]){ 3 }, es + 2), 0);
	rig_run_ms(&r, 5);
	raft_group_announce(r.g);
	assert_null(rig_last(&r, GM_JOINING, 1));
	assert_int_equal(r.conf.n, 4);
	assert_int_equal(r.conf.index, 3);
	/* It is still one after a restart. */
	rig_reopen(&r);
	for (i = 0; i < 20; i++) {
		rig_run_ms(&r, 500);
		assert_int_equal(r.role, RAFT_GROUP_FOLLOWER);
	}
	assert_int_equal(rig_count(&r, GM_VOTE, 1), 0);
	for (i = 0; i < 3; i++)
		entry_unref(es[i]);
	rig_close(&r);
}

static void test_joiner_behind_a_lone_founder(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	rig_open_joiner(&r, LIFE);
	es[0] = rig_conf("4v");
	es[1] = rig_conf("2v 4v");
	es[2] = rig_conf("2v");
	es[3] = rig_conf("2v 4s.1234567890abcdef");
	assert_int_equal(rig_append(&r, 2, 2, 0, 0, 1, 1, terms, es), 0);
	rig_run_ms(&r, 5);
	for (i = 0; i < 2; i++) {
		rig_reopen(&r);
		assert_int_equal(info().last_index, 1);
		assert_int_equal(term(), 2);
		rig_run_ms(&r, 5000);
		assert_int_equal(r.role, RAFT_GROUP_FOLLOWER);
		assert_int_equal(term(), 2);
	}
	assert_int_equal(rig_append(&r, 2, 2, 1, 1, 4, 3, terms + 1, es + 1), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(r.conf.index, 4);
	assert_int_equal(rig_last(&r, GM_APPEND_RESULT, 2)->last, 4);
	assert_false(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	rig_close(&r);
}

static void test_standby_votes_when_asked(void **state)
{
	struct entry *e = rig_conf("1v 2v 4s.1234567890abcdef");
	const uint64_t terms[1] = { 1 };
	const struct rig_msg *m;

	(void)state;
	rig_open_joiner(&r, LIFE);
	rig_run_ms(&r, 2500); /* no hold any more */
	assert_int_equal(rig_append(&r, 1, 1, 0, 0, 1, 1, terms, &e), 0);
	rig_run_ms(&r, 10);
	rig_forget(&r);
	assert_int_equal(rig_vote(&r, 2, 2, 5, 1, RIG_PRE), 0);
	m = rig_last(&r, GM_VOTE_RESULT, 2);
	assert_int_equal(m->flags & RIG_GRANTED, 0);
	rig_run_ms(&r, 2500);
	assert_int_equal(rig_vote(&r, 2, 2, 5, 1, RIG_PRE), 0);
	m = rig_last(&r, GM_VOTE_RESULT, 2);
	assert_int_equal(m->flags & RIG_GRANTED, RIG_GRANTED);
	assert_true(m->life == LIFE);
	assert_int_equal(rig_vote(&r, 2, 2, 5, 1, 0), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_last(&r, GM_VOTE_RESULT, 2)->flags, RIG_GRANTED);
	assert_int_equal(journal_shard(r.journal, RIG_SHARD)->vote, 2);
	/* Not to a shorter log, and not twice. */
	assert_int_equal(rig_vote(&r, 1, 2, 5, 1, 0), 0);
	assert_int_equal(rig_last(&r, GM_VOTE_RESULT, 1)->flags, 0);
	assert_int_equal(rig_vote(&r, 1, 3, 0, 0, 0), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_last(&r, GM_VOTE_RESULT, 1)->flags, 0);
	/* What it showed the core is gone again. */
	assert_int_equal(info().conf.n, 3);
	entry_unref(e);
	rig_close(&r);
}

/* A removed replica never gets the entry that removes it: it asks. */
static void test_removed_is_told(void **state)
{
	const struct rig_msg *m;
	int i;

	(void)state;
	lead();
	assert_int_equal(change(RAFT_GROUP_REMOVE, 3), 0);
	acks();
	assert_int_equal(status, 0);
	rig_forget(&r);
	/* One that knows more than we do is let be. */
	assert_int_equal(rig_joining(&r, 3, 0, info().last_index, term(), 0), 0);
	assert_null(rig_last(&r, GM_REMOVED, 3));
	assert_int_equal(rig_joining(&r, 2, 0, 1, 1, 0), 0);
	assert_null(rig_last(&r, GM_REMOVED, 2));
	assert_int_equal(rig_joining(&r, 3, 0, 1, 1, 0), 0);
	m = rig_last(&r, GM_REMOVED, 3);
	assert_non_null(m);
	assert_int_equal(m->last, info().conf.index);
	assert_int_equal(m->term, term());
	rig_close(&r);
	/* The other end. */
	rig_open(&r, 3);
	assert_int_equal(rig_removed(&r, 2, LIFE, 9, 2), 0); /* somebody else */
	assert_false(raft_group_is_removed(r.g));
	assert_int_equal(rig_removed(&r, 2, 0, 1, 1), 0); /* old news */
	assert_false(raft_group_is_removed(r.g));
	assert_int_equal(rig_removed(&r, 2, 0, 9, 2), 0);
	assert_true(raft_group_is_removed(r.g));
	rig_forget(&r);
	for (i = 0; i < 20; i++)
		rig_run_ms(&r, 500);
	assert_int_equal(rig_count(&r, GM_VOTE, 2), 0);
	rig_close(&r);
}

static void test_removed_behind_a_dead_end(void **state)
{
	struct entry *es[7];
	const uint64_t terms[7] = { 1, 2, 2, 2, 2, 2, 3 };
	int i;

	(void)state;
	rig_open_joiner(&r, LIFE);
	es[0] = rig_change("vvv");
	es[1] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	es[2] = rig_command();
	es[3] = rig_conf("1v 2v 3v 4v.1234567890abcdef");
	es[4] = rig_command();
	es[5] = rig_command();
	es[6] = rig_conf("1v 2v 4v.1234567890abcdef"); /* a leader that lost */
	assert_int_equal(rig_append(&r, 1, 3, 0, 0, 0, 7, terms, es), 0);
	rig_run_ms(&r, 5);
	rig_reopen(&r);
	assert_int_equal(info().last_index, 7);
	assert_int_equal(r.conf.index, 1);
	assert_false(info().removed);
	/* From a replica that is behind: before it was added. */
	assert_int_equal(rig_removed(&r, 2, LIFE, 1, 1), 0);
	assert_false(info().removed);
	rig_run_ms(&r, 3000);
	rig_forget(&r);
	raft_group_announce(r.g);
	assert_non_null(rig_last(&r, GM_JOINING, 2));
	assert_int_equal(rig_last(&r, GM_JOINING, 2)->last, 4);
	assert_int_equal(rig_last(&r, GM_JOINING, 2)->term, 2);
	assert_int_equal(rig_last(&r, GM_JOINING, 2)->flags, 0);
	assert_int_equal(rig_removed(&r, 2, LIFE, 5, 4), 0);
	assert_true(info().removed);
	/* Added again under the same name: with that it comes to have its removal. */
	entry_unref(es[4]);
	entry_unref(es[5]);
	es[4] = rig_change("vvv");
	es[5] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(rig_append(&r, 2, 4, 4, 2, 4, 2, (const uint64_t[]){ 4, 4 }, es + 4), 0);
	assert_int_equal(info().last_index, 6);
	assert_false(info().removed);
	assert_int_equal(rig_removed(&r, 3, LIFE, 5, 4), 0);
	assert_false(info().removed);
	for (i = 0; i < 7; i++)
		entry_unref(es[i]);
	rig_close(&r);
}

static void test_added_at_a_dead_end(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	/* Those that know. */
	lead();
	assert_int_equal(term(), 2);
	assert_int_equal(rig_joining(&r, 4, LIFE, 9, 2, 0), 0); /* it may be */
	assert_null(rig_last(&r, GM_REMOVED, 4));
	assert_int_equal(rig_joining(&r, 4, LIFE, 9, 0, 0), 0);
	assert_null(rig_last(&r, GM_REMOVED, 4));
	assert_int_equal(rig_joining(&r, 4, LIFE, 9, 1, 0), 0);
	assert_non_null(rig_last(&r, GM_REMOVED, 4));
	assert_int_equal(rig_last(&r, GM_REMOVED, 4)->last, info().last_index);
	rig_close(&r);
	/* The other end. */
	rig_open_joiner(&r, LIFE);
	es[0] = rig_change("vvv");
	es[1] = rig_command();
	es[2] = rig_command();
	es[3] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(rig_append(&r, 1, 2, 0, 0, 1, 4, terms, es), 0);
	rig_run_ms(&r, 3000);
	rig_forget(&r);
	raft_group_announce(r.g);
	assert_int_equal(rig_last(&r, GM_JOINING, 1)->last, 4);
	assert_int_equal(rig_last(&r, GM_JOINING, 1)->term, 2);
	assert_int_equal(rig_last(&r, GM_JOINING, 1)->flags, 0);
	assert_int_equal(rig_removed(&r, 2, LIFE, 3, 2), 0);
	assert_false(info().removed);
	assert_int_equal(rig_removed(&r, 2, LIFE, 3, 3), 0);
	assert_true(info().removed);
	/* The next leader adds it. */
	assert_int_equal(rig_append(&r, 2, 3, 3, 2, 3, 1, (const uint64_t[]){ 3 }, es + 3), 0);
	assert_false(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	rig_close(&r);
}

static void test_removal_is_old_before_it_is_applied(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	rig_open_joiner(&r, LIFE);
	es[0] = rig_change("vvv");
	es[1] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	es[2] = rig_change("vvv");
	es[3] = rig_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(rig_append(&r, 1, 2, 0, 0, 2, 2, terms, es), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(r.conf.index, 2);
	assert_int_equal(rig_append(&r, 1, 2, 2, 2, 4, 2, terms + 2, es + 2), 0);
	assert_int_equal(info().commit_index, 4);
	assert_int_equal(r.conf.index, 2);
	assert_int_equal(rig_removed(&r, 2, LIFE, 3, 2), 0);
	assert_false(info().removed);
	rig_run_ms(&r, 5);
	assert_int_equal(r.conf.index, 4);
	assert_false(info().removed);
	assert_int_equal(rig_removed(&r, 2, LIFE, 5, 2), 0);
	assert_true(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	rig_close(&r);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_late_ack_of_a_predecessor),
	T(test_vote_of_a_predecessor),
	T(test_joiner),
	T(test_joiner_behind_a_lone_founder),
	T(test_standby_votes_when_asked),
	T(test_removed_is_told),
	T(test_removed_behind_a_dead_end),
	T(test_added_at_a_dead_end),
	T(test_removal_is_old_before_it_is_applied),
};

int main(void)
{
	group_story_begin();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
