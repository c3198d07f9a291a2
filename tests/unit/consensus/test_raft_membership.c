/* Tests the rules for membership changes in docs/decisions/0010-raft-membership.md by injecting
 * messages into a single replica. test_raft_replica_id.c covers joining and removed replicas, and
 * test_raft_membership_chaos.c has the randomized tests. */
#include "tests/unit/consensus/raft_membership_steps.h"

static int n_removals_done;

static void on_removal_done(struct raft_group_change *c, int s)
{
	(void)c;
	assert_int_equal(s, 0);
	n_removals_done++;
}

/* Replaces node 2 with node 4: add as standby, promote, remove. */
static void test_voter_is_replaced(void **state)
{
	(void)state;
	become_leader();
	add_node4();
	assert_int_equal(fx.n_confs, 2);
	assert_int_equal(fx.conf.n, 4);
	assert_int_equal(fx.conf.members[3].id, 4);
	assert_true(fx.conf.members[3].replica_id == REPLICA_A);
	assert_false(fx.conf.members[3].voter);
	assert_int_equal(info().n_voters, 3);
	promote_node4();
	assert_true(fx.conf.members[3].voter);
	assert_int_equal(info().n_voters, 4);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 2), 0);
	persist_and_ack();
	ack_log(4);
	fixture_run_ms(&fx, 1);
	assert_int_equal(change_status, 0);
	assert_int_equal(fx.conf.n, 3);
	assert_int_equal(fx.conf.members[0].id, 1);
	assert_int_equal(fx.conf.members[1].id, 3);
	assert_int_equal(fx.conf.members[2].id, 4);
	fixture_close(&fx);
}

/* An invalid change fails with an error message and appends no entry. */
static void test_invalid_changes_are_rejected(void **state)
{
	uint64_t last;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 2), ERR_NOT_LEADER);
	fixture_close(&fx);
	become_leader();
	last = info().last_index;
	assert_int_equal(request_change(RAFT_GROUP_ADD, 4),
			 ERR_NOT_FOUND); /* has not announced itself */
	assert_int_equal(request_change(RAFT_GROUP_ADD, 2), ERR_EXISTS);
	assert_int_equal(request_change(RAFT_GROUP_ADD, NODE_ID_LIMIT), ERR_INVALID);
	assert_int_equal(request_change(RAFT_GROUP_ADD, 0), ERR_INVALID);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), ERR_NOT_FOUND);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 2), ERR_EXISTS);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 7), ERR_NOT_FOUND);
	assert_int_equal(request_change((enum raft_group_change_op)9, 2), ERR_INVALID);
	assert_int_equal(info().last_index, last);
	assert_int_equal(n_callbacks, 0);
	fixture_close(&fx);
}

static void test_leader_cannot_remove_or_demote_itself(void **state)
{
	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_DEMOTE, 1), ERR_INVALID);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 1), ERR_INVALID);
	fixture_close(&fx);
}

/* Shrinking from two voters to one requires allow_single_voter. */
static void test_shrinking_to_one_voter_needs_flag(void **state)
{
	uint64_t before;

	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 2), 0);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), ERR_INVALID);
	assert_int_equal(request_change(RAFT_GROUP_DEMOTE, 3), ERR_INVALID);
	chg = (struct raft_group_change){
		.op = RAFT_GROUP_REMOVE, .id = 3, .allow_single_voter = true, .cb = on_change
	};
	assert_int_equal(raft_group_change(fx.g, &chg, &fx.err), 0);
	fixture_poll(&fx);
	fixture_run_ms(&fx, 5);
	assert_int_equal(change_status, 0);
	assert_int_equal(fx.conf.n, 1);
	/* The sole voter commits alone, and leads in a new term after a restart. */
	assert_int_equal(fixture_submit(&fx, 1), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(info().commit_index, info().last_index);
	before = term();
	fixture_restart(&fx);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	assert_int_equal(term(), before + 1);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.conf.n, 1);
	fixture_close(&fx);
}

/* A sole voter can add a member although it has not yet appended an entry in its term. */
static void test_sole_voter_grows_to_two(void **state)
{
	(void)state;
	fixture_open(&fx, 1);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 0, 0, 1), 0);
	assert_int_equal(request_change(RAFT_GROUP_ADD, 4), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(change_status, 0);
	ack_log(4);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), 0);
	fixture_run_ms(&fx, 5);
	assert_true(info().commit_index < info().last_index);
	ack_log(4);
	fixture_run_ms(&fx, 1);
	assert_int_equal(change_status, 0);
	assert_int_equal(info().n_voters, 2);
	fixture_close(&fx);
}

/* A change waits until an entry of the leader's term has committed (libraft bug B20). The leader
 * appends a barrier entry for that purpose. */
static void test_change_waits_for_commit_in_own_term(void **state)
{
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	fixture_elect(&fx); /* the log is committed, so libraft adds no barrier */
	fixture_clear_sent(&fx);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3),
			 ERR_BUSY); /* no peer has responded yet */
	ack_log(2);
	ack_log(3);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), 0);
	fixture_run_ms(&fx, 3);
	for (i = 1; i <= info().last_index; i++) {
		struct entry *e = log_get(fx.g, i);

		assert_true(i == 1 || entry_payload(e)[0] == RAFT_GROUP_BARRIER);
		entry_unref(e);
	}
	assert_int_equal(info().conf.n, 3);
	assert_int_equal(n_callbacks, 0);
	ack_log(2);
	fixture_run_ms(&fx, 3);
	assert_int_equal(info().conf.n, 2);
	ack_log(2);
	fixture_run_ms(&fx, 3);
	assert_int_equal(change_status, 0);
	fixture_close(&fx);
}

/* A pending change blocks other changes and leadership transfers. */
static void test_only_one_change_at_a_time(void **state)
{
	struct raft_group_change second = { .op = RAFT_GROUP_REMOVE, .id = 3, .cb = on_change };

	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 2), 0);
	assert_int_equal(raft_group_change(fx.g, &second, &fx.err), ERR_BUSY);
	fixture_run_ms(&fx, 3);
	assert_true(info().changing);
	assert_int_equal(raft_group_change(fx.g, &second, &fx.err), ERR_BUSY);
	assert_int_equal(raft_group_transfer(fx.g, 3), ERR_BUSY);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	assert_false(info().changing);
	fixture_close(&fx);
}

/* If the leader lost the entry in a crash after sending it, the demoted replica would have the
 * longer log. It would neither campaign nor vote for the former leader. */
static void test_change_is_durable_before_it_is_sent(void **state)
{
	const struct sent_msg *m;

	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_DEMOTE, 2), 0);
	assert_int_equal(fixture_count_sent(&fx, GM_APPEND, 2), 0);
	fixture_run_ms(&fx, 3); /* completes the journal write */
	m = fixture_last_sent(&fx, GM_APPEND, 2);
	assert_non_null(m);
	assert_int_equal(m->n, 1);
	assert_int_equal(m->prev + 1, info().last_index);
	persist_and_ack();
	assert_int_equal(change_status, 0);
	fixture_close(&fx);
}

/* A standby can be promoted only when it is responsive and has caught up. */
static void test_promotion_requires_caught_up_standby(void **state)
{
	unsigned i;

	(void)state;
	become_leader();
	for (i = 0; i < 3; i++) {
		assert_int_equal(fixture_submit(&fx, 60), 0);
		persist_and_ack();
	}
	assert_int_equal(inject_joining(&fx, 4, REPLICA_A, 0, 0, 1), 0);
	assert_int_equal(request_change(RAFT_GROUP_ADD, 4), 0);
	persist_and_ack();
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY); /* has not responded */
	fixture_set_sender_id(&fx, REPLICA_A);
	assert_int_equal(inject_ack(&fx, 4, term(), 0, 50), 0);
	fixture_set_sender_id(&fx, 0);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY); /* too far behind */
	/* Nearly caught up, but it still lacks the entry that added it. */
	fixture_set_sender_id(&fx, REPLICA_A);
	assert_int_equal(inject_ack(&fx, 4, term(), 0, info().last_index - 1), 0);
	fixture_set_sender_id(&fx, 0);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), ERR_BUSY);
	ack_log(4);
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), 0);
	fixture_close(&fx);
}

/* Until the new voter acknowledges its promotion, the only change allowed is its own removal. */
static void test_promotion_waits_for_new_voter(void **state)
{
	struct raft_group_change removal = { .op = RAFT_GROUP_REMOVE,
					     .id = 2,
					     .cb = on_removal_done };
	int i;

	(void)state;
	become_leader();
	add_node4();
	assert_int_equal(request_change(RAFT_GROUP_PROMOTE, 4), 0);
	persist_and_ack();
	assert_int_equal(info().commit_index, info().last_index);
	assert_int_equal(raft_group_change(fx.g, &removal, &fx.err), ERR_BUSY);
	assert_int_equal(n_callbacks, 0);
	for (i = 0; i < 5; i++) { /* node 4 stops responding */
		fixture_run_ms(&fx, 300);
		ack_log(2);
		ack_log(3);
	}
	assert_int_equal(info().unconfirmed_voter, 4);
	removal.id = 4;
	n_removals_done = 0;
	assert_int_equal(raft_group_change(fx.g, &removal, &fx.err), 0);
	fixture_poll(&fx);
	assert_int_equal(n_callbacks, 1);
	assert_int_equal(change_status, ERR_TIMEOUT);
	assert_int_equal(info().unconfirmed_voter, 0);
	persist_and_ack();
	assert_int_equal(n_removals_done, 1);
	assert_int_equal(info().conf.n, 3);
	fixture_close(&fx);
}

/* A change is rejected unless a majority of the resulting voters is responsive. */
static void test_change_requires_responsive_majority(void **state)
{
	int i;

	(void)state;
	become_leader();
	for (i = 0; i < 5; i++) { /* node 3 stops responding */
		fixture_run_ms(&fx, 300);
		ack_log(2);
	}
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 2), ERR_BUSY);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), 0);
	fixture_close(&fx);
}

/* If leadership is lost after the change was appended, its outcome is unknown. */
static void test_leadership_loss_fails_pending_change(void **state)
{
	(void)state;
	become_leader();
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), 0);
	fixture_run_ms(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, term() + 1, 1, 1, 1, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 3);
	assert_int_equal(n_callbacks, 1);
	assert_int_equal(change_status, ERR_UNKNOWN_OUTCOME);
	fixture_close(&fx);
	/* If it is lost before that, the change has definitely failed. */
	fixture_open(&fx, 3);
	fixture_elect(&fx);
	ack_log(2);
	assert_int_equal(request_change(RAFT_GROUP_REMOVE, 3), 0);
	assert_int_equal(inject_append(&fx, 2, term() + 1, 1, 1, 1, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 3);
	assert_int_equal(n_callbacks, 1);
	assert_int_equal(change_status, ERR_NOT_LEADER);
	fixture_close(&fx);
}

/* The log has two configurations and the second is truncated (libraft bug B4). The first takes
 * effect again. It counts as committed, because a leader appended the second after it. */
static void test_truncation_restores_previous_conf(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 2, 2, 2 };

	(void)state;
	fixture_open(&fx, 3);
	es[0] = make_conf("1v 2v 3v 4s.1234567890abcdef");
	es[1] = make_command();
	es[2] = make_conf("1v 2v 3v 4v.1234567890abcdef");
	/* The leader's commit index is still 1. */
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 3, terms, es), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(info().n_voters, 4);
	assert_int_equal(inject_append(&fx, 3, 3, 3, 2, 1, 1, (const uint64_t[]){ 3 }, es + 1), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(info().conf.n, 4);
	assert_int_equal(info().n_voters, 3);
	assert_true(info().conf_committed);
	assert_int_equal(info().conf.index, 2);
	entry_unref(es[0]);
	entry_unref(es[1]);
	entry_unref(es[2]);
	fixture_close(&fx);
}

/* After a reconnect the leader may resend old configurations, including one with a single voter.
 * The follower accepts them and applies each only once. */
static void test_resent_confs_are_accepted(void **state)
{
	struct entry *es[3];
	const uint64_t terms[3] = { 1, 2, 2 };

	(void)state;
	fixture_open_joiner(&fx, REPLICA_A);
	es[0] = make_conf_from_roles("v");
	es[1] = make_conf("1v 4s.1234567890abcdef");
	es[2] = make_conf("1v 4v.1234567890abcdef");
	assert_int_equal(inject_append(&fx, 1, 2, 0, 0, 3, 3, terms, es), 0);
	assert_int_equal(inject_append(&fx, 1, 2, 0, 0, 3, 3, terms, es), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(inject_append(&fx, 1, 2, 1, 1, 3, 2, terms + 1, es + 1), 0);
	assert_int_equal(info().n_voters, 2);
	assert_int_equal(fx.applied, 3);
	assert_int_equal(fx.n_confs, 3);
	entry_unref(es[0]);
	entry_unref(es[1]);
	entry_unref(es[2]);
	fixture_close(&fx);
}

/* Decoding rejects truncated configurations and tolerates any single bit flip. */
static void test_decoding_corrupt_conf_is_safe(void **state)
{
	struct raft_group_conf c;
	uint8_t p[200];
	unsigned i, k;

	(void)state;
	for (k = 0; k < 3; k++) {
		struct entry *e = make_conf(k == 0 ? "1v 2s.1" :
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
			/* The result may still be a valid configuration. */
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
	T(test_voter_is_replaced),
	T(test_invalid_changes_are_rejected),
	T(test_leader_cannot_remove_or_demote_itself),
	T(test_shrinking_to_one_voter_needs_flag),
	T(test_sole_voter_grows_to_two),
	T(test_change_waits_for_commit_in_own_term),
	T(test_only_one_change_at_a_time),
	T(test_change_is_durable_before_it_is_sent),
	T(test_promotion_requires_caught_up_standby),
	T(test_promotion_waits_for_new_voter),
	T(test_change_requires_responsive_majority),
	T(test_leadership_loss_fails_pending_change),
	T(test_truncation_restores_previous_conf),
	T(test_resent_confs_are_accepted),
	T(test_decoding_corrupt_conf_is_safe),
};

int main(void)
{
	init_raft_tests();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
