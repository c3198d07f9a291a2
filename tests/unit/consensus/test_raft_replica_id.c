/* Tests joining replicas, removed replicas, and successive replicas on the same node, which differ
 * only in their replica IDs (docs/decisions/0010-raft-membership.md). Each test drives a single
 * replica by injecting its peers' messages. */
#include "tests/unit/consensus/raft_membership_steps.h"

/* A delayed acknowledgement from a removed replica is not credited to its successor on the same
 * node. */
static void test_ack_from_previous_replica_is_ignored(void **state)
{
	uint64_t commit;

	(void)state;
	become_leader();
	add_node4();
	promote_node4();
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 4), 0);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	/* A delayed acknowledgement arrives while node 4 is not a member. */
	ack_log(4);
	assert_int_equal(inject_joining(&fx, 4, REPLICA_B, 0, 0, 1), 0);
	fixture_clear_sent(&fx);
	assert_int_equal(request_change(RAFT_GROUP_ADD, 4), 0);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	assert_true(info().conf.members[3].replica_id == REPLICA_B);
	/* The leader resends entries that it had already sent over this connection. */
	assert_true(fixture_count_sent(&fx, GM_APPEND, 4) > 0);
	ack_log(4); /* carries the old replica ID */
	assert_int_equal(info().member_match[3], 0);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY);
	assert_true(fx.g->dropped_non_member > 0);
	fixture_set_sender_id(&fx, REPLICA_B);
	assert_int_equal(inject_ack(&fx, 4, term(), 0, info().last_index), 0);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), 0);
	fixture_run_ms(&fx, 3);
	assert_int_equal(inject_ack(&fx, 4, term(), 0, info().last_index), 0);
	fixture_set_sender_id(&fx, 0);
	/* With four voters, a commit needs nodes 1 and 2 and the current replica on node 4. */
	ack_log(2);
	fixture_run_ms(&fx, 3);
	assert_int_equal(change_status, 0);
	commit = info().commit_index;
	assert_int_equal(fixture_submit(&fx, 1), 0);
	fixture_run_ms(&fx, 3);
	ack_log(2);
	ack_log(4);
	assert_int_equal(info().commit_index, commit);
	fixture_set_sender_id(&fx, REPLICA_B);
	assert_int_equal(inject_ack(&fx, 4, term(), 0, info().last_index), 0);
	assert_int_equal(info().commit_index, commit + 1);
	fixture_close(&fx);
}

/* A vote counts only if it carries the replica ID from the configuration. */
static void test_vote_from_previous_replica_is_ignored(void **state)
{
	struct entry *e = make_conf("1v 2v 4v.1234567890abcdef");
	const uint64_t terms[1] = { 2 };

	(void)state;
	fixture_open(&fx, 2);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 1, terms, &e), 0);
	entry_unref(e);
	fixture_run_ms(&fx, 5);
	while (fx.g->raft.state != RAFT_CANDIDATE)
		fixture_next_timeout(&fx);
	fixture_set_sender_id(&fx, REPLICA_B);
	assert_int_equal(inject_vote_result(&fx, 4, 3, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	assert_true(fx.g->raft.candidate_state.in_pre_vote);
	fixture_set_sender_id(&fx, 0);
	assert_int_equal(inject_vote_result(&fx, 4, 3, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	assert_true(fx.g->raft.candidate_state.in_pre_vote);
	fixture_set_sender_id(&fx, REPLICA_A);
	assert_int_equal(inject_vote_result(&fx, 4, 3, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	assert_false(fx.g->raft.candidate_state.in_pre_vote);
	fixture_close(&fx);
}

/* An empty replica never campaigns. It announces itself until a configuration contains its ID. */
static void test_joiner_announces_itself_until_added(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 1, 2, 2 };
	const struct sent_msg *m;
	int i;

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	assert_int_equal(info().last_index, 0);
	for (i = 0; i < 20; i++) {
		fixture_run_ms(&fx, 500);
		assert_int_equal(fx.role, RAFT_GROUP_FOLLOWER);
	}
	assert_int_equal(fx.n_sent, 0);
	raft_group_announce(fx.g);
	m = fixture_last_sent(&fx, GM_JOINING, 1);
	assert_non_null(m);
	assert_true(m->replica_id == REPLICA_A && m->flags == 1);
	fixture_clear_sent(&fx);
	/* This configuration has a different replica ID for node 4, so announcements continue. */
	es[0] = make_conf_from_roles("vvv");
	es[1] = make_command();
	es[2] = make_conf("1v 2v 3v 4s.fedcba0987654321");
	assert_int_equal(inject_append(&fx, 1, 2, 0, 0, 0, 3, terms, es), 0);
	fixture_run_ms(&fx, 5);
	m = fixture_last_sent(&fx, GM_APPEND_RESULT, 1);
	assert_non_null(m);
	assert_int_equal(m->last, 3);
	assert_true(m->replica_id == REPLICA_A);
	raft_group_announce(fx.g);
	assert_non_null(fixture_last_sent(&fx, GM_JOINING, 1));
	fixture_clear_sent(&fx);
	/* A new leader replaces that entry with one that adds this replica. */
	entry_unref(es[2]);
	es[2] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 2, 3, 2, 2, 3, 1, (const uint64_t[]){ 3 }, es + 2), 0);
	fixture_run_ms(&fx, 5);
	raft_group_announce(fx.g);
	assert_null(fixture_last_sent(&fx, GM_JOINING, 1));
	assert_int_equal(fx.conf.n, 4);
	assert_int_equal(fx.conf.index, 3);
	/* After a restart it is still a standby and does not campaign. */
	fixture_restart(&fx);
	for (i = 0; i < 20; i++) {
		fixture_run_ms(&fx, 500);
		assert_int_equal(fx.role, RAFT_GROUP_FOLLOWER);
	}
	assert_int_equal(fixture_count_sent(&fx, GM_VOTE, 1), 0);
	for (i = 0; i < 3; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* A joining replica restarts when it has only the first entry, in which an earlier replica of its
 * node is the sole voter. It must not mistake that voter for itself and become leader. */
static void test_joiner_is_not_its_nodes_former_sole_voter(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	es[0] = make_conf("4v");
	es[1] = make_conf("2v 4v");
	es[2] = make_conf("2v");
	es[3] = make_conf("2v 4s.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 2, 2, 0, 0, 1, 1, terms, es), 0);
	fixture_run_ms(&fx, 5);
	for (i = 0; i < 2; i++) {
		fixture_restart(&fx);
		assert_int_equal(info().last_index, 1);
		assert_int_equal(term(), 2);
		fixture_run_ms(&fx, 5000);
		assert_int_equal(fx.role, RAFT_GROUP_FOLLOWER);
		assert_int_equal(term(), 2);
	}
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 4, 3, terms + 1, es + 1), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.conf.index, 4);
	assert_int_equal(fixture_last_sent(&fx, GM_APPEND_RESULT, 2)->last, 4);
	assert_false(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* A standby may have been promoted without knowing it, and an election may depend on its vote
 * (libraft bug B17). It therefore votes like a voter, unless it has a current leader. */
static void test_standby_grants_votes(void **state)
{
	struct entry *e = make_conf("1v 2v 4s.1234567890abcdef");
	const uint64_t terms[1] = { 1 };
	const struct sent_msg *m;

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	fixture_run_ms(&fx, 2500); /* outlast the period after startup in which it does not vote */
	assert_int_equal(inject_append(&fx, 1, 1, 0, 0, 1, 1, terms, &e), 0);
	fixture_run_ms(&fx, 10);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_vote(&fx, 2, 2, 5, 1, FLAG_PRE_VOTE), 0);
	m = fixture_last_sent(&fx, GM_VOTE_RESULT, 2);
	assert_int_equal(m->flags & FLAG_GRANTED, 0);
	fixture_run_ms(&fx, 2500);
	assert_int_equal(inject_vote(&fx, 2, 2, 5, 1, FLAG_PRE_VOTE), 0);
	m = fixture_last_sent(&fx, GM_VOTE_RESULT, 2);
	assert_int_equal(m->flags & FLAG_GRANTED, FLAG_GRANTED);
	assert_true(m->replica_id == REPLICA_A);
	assert_int_equal(inject_vote(&fx, 2, 2, 5, 1, 0), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE_RESULT, 2)->flags, FLAG_GRANTED);
	assert_int_equal(journal_shard(fx.journal, FIXTURE_SHARD)->vote, 2);
	/* It votes neither twice in a term nor for a candidate with a shorter log. */
	assert_int_equal(inject_vote(&fx, 1, 2, 5, 1, 0), 0);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE_RESULT, 1)->flags, 0);
	assert_int_equal(inject_vote(&fx, 1, 3, 0, 0, 0), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE_RESULT, 1)->flags, 0);
	/* Voting has left the configuration unchanged. */
	assert_int_equal(info().conf.n, 3);
	entry_unref(e);
	fixture_close(&fx);
}

/* A removed replica never receives the entry that removes it, so it has to query its peers. */
static void test_removed_replica_learns_of_removal(void **state)
{
	const struct sent_msg *m;
	int i;

	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), 0);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	fixture_clear_sent(&fx);
	/* No removal notice goes to a replica added after the latest change, or to a member. */
	assert_int_equal(inject_joining(&fx, 3, 0, info().last_index, term(), 0), 0);
	assert_null(fixture_last_sent(&fx, GM_REMOVED, 3));
	assert_int_equal(inject_joining(&fx, 2, 0, 1, 1, 0), 0);
	assert_null(fixture_last_sent(&fx, GM_REMOVED, 2));
	assert_int_equal(inject_joining(&fx, 3, 0, 1, 1, 0), 0);
	m = fixture_last_sent(&fx, GM_REMOVED, 3);
	assert_non_null(m);
	assert_int_equal(m->last, info().conf.index);
	assert_int_equal(m->term, term());
	fixture_close(&fx);
	/* Now test the replica that receives the notice. */
	fixture_open(&fx, 3);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 9, 2), 0); /* for a different replica */
	assert_false(raft_group_is_removed(fx.g));
	assert_int_equal(inject_removed(&fx, 2, 0, 1, 1), 0); /* stale */
	assert_false(raft_group_is_removed(fx.g));
	assert_int_equal(inject_removed(&fx, 2, 0, 9, 2), 0);
	assert_true(raft_group_is_removed(fx.g));
	fixture_clear_sent(&fx);
	for (i = 0; i < 20; i++)
		fixture_run_ms(&fx, 500);
	assert_int_equal(fixture_count_sent(&fx, GM_VOTE, 2), 0);
	fixture_close(&fx);
}

/* An uncommitted configuration at the end of the log does not override a removal notice, even if
 * its index is higher. After the restart, no configuration with this replica has been applied. */
static void test_removal_overrides_uncommitted_conf(void **state)
{
	struct entry *es[7];
	const uint64_t terms[7] = { 1, 2, 2, 2, 2, 2, 3 };
	int i;

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	es[0] = make_conf_from_roles("vvv");
	es[1] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	es[2] = make_command();
	es[3] = make_conf("1v 2v 3v 4v.1234567890abcdef");
	es[4] = make_command();
	es[5] = make_command();
	es[6] = make_conf("1v 2v 4v.1234567890abcdef"); /* never commits */
	assert_int_equal(inject_append(&fx, 1, 3, 0, 0, 0, 7, terms, es), 0);
	fixture_run_ms(&fx, 5);
	fixture_restart(&fx);
	assert_int_equal(info().last_index, 7);
	assert_int_equal(fx.conf.index, 1);
	assert_false(info().removed);
	/* This notice is from a peer whose state predates the entry that added the replica. */
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 1, 1), 0);
	assert_false(info().removed);
	fixture_run_ms(&fx, 3000);
	fixture_clear_sent(&fx);
	raft_group_announce(fx.g);
	assert_non_null(fixture_last_sent(&fx, GM_JOINING, 2));
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 2)->last, 4);
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 2)->term, 2);
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 2)->flags, 0);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 5, 4), 0);
	assert_true(info().removed);
	/* A leader adds the replica again with the same ID, which supersedes the removal. */
	entry_unref(es[4]);
	entry_unref(es[5]);
	es[4] = make_conf_from_roles("vvv");
	es[5] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 2, 4, 4, 2, 4, 2, (const uint64_t[]){ 4, 4 }, es + 4),
			 0);
	assert_int_equal(info().last_index, 6);
	assert_false(info().removed);
	assert_int_equal(inject_removed(&fx, 3, REPLICA_A, 5, 4), 0);
	assert_false(info().removed);
	for (i = 0; i < 7; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* The entry that added a replica is in the uncommitted tail of a deposed leader's log. The other
 * logs have not reached its index, so only the terms show that the entry can never commit. */
static void test_addition_by_deposed_leader_counts_as_removal(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	/* First test the peer that confirms the removal. */
	become_leader();
	assert_int_equal(term(), 2);
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 9, 2, 0), 0); /* may still commit */
	assert_null(fixture_last_sent(&fx, GM_REMOVED, 4));
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 9, 0, 0), 0);
	assert_null(fixture_last_sent(&fx, GM_REMOVED, 4));
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 9, 1, 0), 0);
	assert_non_null(fixture_last_sent(&fx, GM_REMOVED, 4));
	assert_int_equal(fixture_last_sent(&fx, GM_REMOVED, 4)->last, info().last_index);
	fixture_close(&fx);
	/* Now test the replica that receives the notice. */
	fixture_open_joiner(&fx, REPLICA_A);
	es[0] = make_conf_from_roles("vvv");
	es[1] = make_command();
	es[2] = make_command();
	es[3] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 1, 2, 0, 0, 1, 4, terms, es), 0);
	fixture_run_ms(&fx, 3000);
	fixture_clear_sent(&fx);
	raft_group_announce(fx.g);
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 1)->last, 4);
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 1)->term, 2);
	assert_int_equal(fixture_last_sent(&fx, GM_JOINING, 1)->flags, 0);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 3, 2), 0);
	assert_false(info().removed);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 3, 3), 0);
	assert_true(info().removed);
	/* The next leader adds the replica again. */
	assert_int_equal(inject_append(&fx, 2, 3, 3, 2, 3, 1, (const uint64_t[]){ 3 }, es + 3), 0);
	assert_false(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* A removal and a later re-addition are committed, but neither is applied yet because the disk is
 * slow. A notice from a peer that has applied only the removal is ignored. */
static void test_superseded_removal_notice_is_ignored(void **state)
{
	struct entry *es[4];
	const uint64_t terms[4] = { 1, 2, 2, 2 };
	int i;

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	es[0] = make_conf_from_roles("vvv");
	es[1] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	es[2] = make_conf_from_roles("vvv");
	es[3] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 1, 2, 0, 0, 2, 2, terms, es), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.conf.index, 2);
	assert_int_equal(inject_append(&fx, 1, 2, 2, 2, 4, 2, terms + 2, es + 2), 0);
	assert_int_equal(info().commit_index, 4);
	assert_int_equal(fx.conf.index, 2);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 3, 2), 0);
	assert_false(info().removed);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.conf.index, 4);
	assert_false(info().removed);
	assert_int_equal(inject_removed(&fx, 2, REPLICA_A, 5, 2), 0);
	assert_true(info().removed);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_ack_from_previous_replica_is_ignored),
	T(test_vote_from_previous_replica_is_ignored),
	T(test_joiner_announces_itself_until_added),
	T(test_joiner_is_not_its_nodes_former_sole_voter),
	T(test_standby_grants_votes),
	T(test_removed_replica_learns_of_removal),
	T(test_removal_overrides_uncommitted_conf),
	T(test_addition_by_deposed_leader_counts_as_removal),
	T(test_superseded_removal_notice_is_ignored),
};

int main(void)
{
	init_raft_tests();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
