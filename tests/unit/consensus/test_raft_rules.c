/* Tests vote durability, ReadIndex and input validation by injecting messages into a single Raft
 * replica. The workarounds for libraft bugs are tested in test_raft_bugs.c. */
#include "base/buf.h"
#include "base/err.h"
#include "tests/unit/consensus/raft_steps.h"

/* No message is sent until the new term and vote are durable. */
static void test_vote_is_durable_before_response(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_vote(&fx, 2, 4, 9, 3, 0), 0);
	assert_int_equal(fx.n_sent, 0);
	/* Later responses queue behind the vote response. */
	assert_int_equal(inject_append(&fx, 2, 4, 1, 1, 1, 0, NULL, NULL), 0);
	assert_int_equal(fx.n_sent, 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.sent[0].kind, GM_VOTE_RESULT);
	assert_int_equal(fx.sent[0].flags, FLAG_GRANTED);
	assert_int_equal(fixture_count_sent(&fx, GM_APPEND_RESULT, 2), 1);
	/* The vote survives a restart, so node 3 is denied in the same term. */
	fixture_restart(&fx);
	fixture_run_ms(&fx, 1001); /* outlast the period after startup in which it does not vote */
	fixture_clear_sent(&fx);
	assert_int_equal(inject_vote(&fx, 3, 4, 9, 3, 0), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE_RESULT, 3)->flags, 0);
	fixture_close(&fx);
}

/* For one election timeout after a restart, a replica ignores vote requests, except those of a
 * leadership transfer. */
static void test_restarted_replica_ignores_vote_requests(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	fixture_restart(&fx);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_vote(&fx, 2, 4, 9, 3, 0), 0);
	assert_int_equal(inject_vote(&fx, 2, 4, 9, 3, FLAG_PRE_VOTE), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.n_sent, 0);
	assert_int_equal(term(), 1);
	assert_int_equal(inject_vote(&fx, 2, 4, 9, 3, FLAG_DISRUPT), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_count_sent(&fx, GM_VOTE_RESULT, 2), 1);
	fixture_close(&fx);
}

/* A candidate that gets no votes returns to the pre-vote phase and keeps its term, so it does not
 * depose the leader when it reconnects. */
static void test_isolated_candidate_keeps_its_term(void **state)
{
	uint64_t t;
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	while (fx.g->raft.state != RAFT_CANDIDATE)
		fixture_next_timeout(&fx);
	t = term();
	assert_int_equal(inject_vote_result(&fx, 2, t + 1, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	assert_int_equal(term(), t + 1);
	for (i = 0; i < 5; i++)
		fixture_next_timeout(&fx);
	assert_int_equal(term(), t + 1);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE, 2)->flags, FLAG_PRE_VOTE);
	/* It can still win once a peer responds. */
	assert_int_equal(inject_vote_result(&fx, 2, t + 2, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	assert_int_equal(term(), t + 2);
	fixture_run_ms(&fx, 5);
	assert_int_equal(inject_vote_result(&fx, 2, t + 2, FLAG_GRANTED), 0);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	fixture_close(&fx);
}

static int read_status;
static uint64_t read_index;

static void on_read(struct raft_group_read *rd, int status, uint64_t index)
{
	(void)rd;
	read_status = status;
	read_index = index;
}

static int inject_probe_result(uint64_t from, uint64_t t, uint64_t seq)
{
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	int rv;

	buf_u8(&b, GM_PROBE_RESULT);
	buf_u64(&b, t);
	buf_u64(&b, seq);
	buf_u64(&b, 0);
	rv = raft_group_receive(fx.g, from, b.data, b.len, &e);
	buf_release(&b);
	fixture_poll(&fx);
	return rv;
}

/* A read completes only when a majority responds to its probe in the leader's term. */
static void test_read_needs_majority_in_current_term(void **state)
{
	struct raft_group_read rd = { .cb = on_read };
	uint64_t seq;

	(void)state;
	become_leader_with_entries(3);
	read_status = 1;
	raft_group_read_index(fx.g, &rd);
	fixture_poll(&fx);
	seq = fixture_last_sent(&fx, GM_PROBE, 2)->seq;
	assert_int_equal(fixture_last_sent(&fx, GM_PROBE, 3)->seq, seq);
	assert_int_equal(inject_probe_result(2, term(), seq - 1), 0);
	assert_int_equal(inject_probe_result(2, term() + 1, seq), 0);
	assert_int_equal(inject_probe_result(4, term(), seq), 0); /* not a voter */
	assert_int_equal(read_status, 1);
	assert_int_equal(inject_probe_result(3, term(), seq), 0);
	assert_int_equal(read_status, 0);
	assert_int_equal(read_index, info().commit_index);
	/* Pending and new reads fail once leadership is lost. */
	raft_group_read_index(fx.g, &rd);
	fixture_poll(&fx);
	assert_int_equal(
		inject_append(&fx, 2, term() + 1, info().last_index, term(), 1, 0, NULL, NULL), 0);
	assert_int_equal(read_status, ERR_NOT_LEADER);
	raft_group_read_index(fx.g, &rd);
	fixture_poll(&fx);
	assert_int_equal(read_status, ERR_NOT_LEADER);
	fixture_close(&fx);
}

static void confirm_read(struct raft_group_read *rd)
{
	read_status = 1;
	raft_group_read_index(fx.g, rd);
	fixture_poll(&fx);
	assert_int_equal(inject_probe_result(2, term(), fixture_last_sent(&fx, GM_PROBE, 2)->seq),
			 0);
}

static void test_read_waits_briefly_for_its_wanted_index(void **state)
{
	struct raft_group_read rd = { .cb = on_read };

	(void)state;
	become_leader_with_entries(3);
	assert_int_equal(fixture_submit(&fx, 1), 0);
	fixture_run_ms(&fx, 5);
	rd.wanted_index = info().last_index;
	confirm_read(&rd);
	assert_int_equal(read_status, 1);
	assert_int_equal(inject_ack(&fx, 2, term(), 0, rd.wanted_index), 0);
	assert_int_equal(read_status, 0);
	/* This index never commits. */
	rd.wanted_index++;
	confirm_read(&rd);
	assert_int_equal(read_status, 1);
	fixture_run_ms(&fx, 2 * fx.g->cfg.heartbeat_ms);
	assert_int_equal(read_status, 0);
	fixture_close(&fx);
}

/* A new leader serves no reads until the entries that it inherited are committed. */
static void test_read_waits_for_the_first_commit(void **state)
{
	struct raft_group_read rd = { .cb = on_read };

	(void)state;
	fixture_open(&fx, 3);
	/* Append two entries that the previous leader may have committed. */
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 2, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	fixture_elect(&fx);
	fixture_clear_sent(&fx);
	read_status = 1;
	raft_group_read_index(fx.g, &rd);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_count_sent(&fx, GM_PROBE, 2), 0);
	assert_int_equal(inject_ack(&fx, 2, term(), 0, 3), 0); /* old terms only */
	assert_int_equal(fixture_count_sent(&fx, GM_PROBE, 2), 0);
	assert_int_equal(inject_ack(&fx, 2, term(), 0, 4), 0);
	assert_int_equal(fixture_count_sent(&fx, GM_PROBE, 2), 1);
	assert_int_equal(inject_probe_result(2, term(), fixture_last_sent(&fx, GM_PROBE, 2)->seq),
			 0);
	assert_int_equal(read_status, 0);
	assert_int_equal(read_index, 4);
	fixture_close(&fx);
}

/* A malformed message returns ERR_PROTOCOL and changes neither the term nor the log. */
static void test_malformed_messages_are_rejected(void **state)
{
	const uint64_t decreasing[2] = { 3, 2 }, future[1] = { 9 };
	static const unsigned valid_len[] = { 0, 37, 33, 26, 18, 25, 9, 25, 17 };
	int kind;
	unsigned n;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 2, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 2, 5, 3, 5, 1, 2, decreasing, NULL), ERR_PROTOCOL);
	assert_int_equal(inject_append(&fx, 2, 5, 3, 5, 1, 1, future, NULL), ERR_PROTOCOL);
	assert_int_equal(inject_append(&fx, 2, 5, 0, 3, 1, 0, NULL, NULL), ERR_PROTOCOL);
	assert_int_equal(inject_append(&fx, 2, 0, 0, 0, 0, 0, NULL, NULL), ERR_PROTOCOL);
	assert_int_equal(inject_append(&fx, 1, 5, 3, 5, 1, 0, NULL, NULL),
			 ERR_PROTOCOL); /* from the replica's own node ID */
	assert_int_equal(inject_vote(&fx, 2, 6, 1, 1, 4), ERR_PROTOCOL);
	assert_int_equal(inject_vote_result(&fx, 2, 0, 1), ERR_PROTOCOL);
	assert_int_equal(inject_ack(&fx, 2, 0, 0, 0), ERR_PROTOCOL);
	for (kind = GM_APPEND; kind <= GM_NEEDED; kind++)
		for (n = 1; n < 48; n++) {
			uint8_t bytes[48] = { (uint8_t)kind, 1 };
			struct err e = { 0 };

			if (n != valid_len[kind])
				assert_int_equal(raft_group_receive(fx.g, 2, bytes, n, &e),
						 ERR_PROTOCOL);
		}
	assert_int_equal(term(), 5);
	assert_int_equal(info().last_index, 3);
	fixture_close(&fx);
}

static int reopen_at(uint64_t applied, uint64_t applied_term)
{
	static const struct raft_group_ops none;
	struct raft_group_config gc = { .shard = FIXTURE_SHARD, .self = 1 };
	struct raft_group_boot boot = { .applied_index = applied,
					.applied_term = applied_term,
					.voters = { 1, 2, 3 },
					.n_voters = 3 };
	struct raft_group *g;
	struct err e = { 0 };
	int rv = raft_group_open(&g, &gc, &boot, fx.journal, &fx.net, &fx.sim.clock, &fx.rand,
				 &none, NULL, &e);

	if (!rv)
		raft_group_close(g);
	else
		assert_true(e.msg[0]);
	return rv;
}

/* A group does not open if the store's applied index and term do not match the journal. */
static void test_open_fails_if_store_and_journal_disagree(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 5, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(reopen_at(0, 0), 0);
	assert_int_equal(reopen_at(4, 2), 0);
	assert_int_equal(reopen_at(6, 2), 0);
	assert_int_equal(reopen_at(4, 1), ERR_FAULTY); /* wrong term */
	assert_int_equal(reopen_at(7, 2), ERR_FAULTY); /* beyond the end of the log */
	assert_int_equal(reopen_at(6, 9), ERR_FAULTY);
	fixture_close(&fx);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_vote_is_durable_before_response),
	T(test_restarted_replica_ignores_vote_requests),
	T(test_isolated_candidate_keeps_its_term),
	T(test_read_needs_majority_in_current_term),
	T(test_read_waits_briefly_for_its_wanted_index),
	T(test_read_waits_for_the_first_commit),
	T(test_malformed_messages_are_rejected),
	T(test_open_fails_if_store_and_journal_disagree),
};

int main(void)
{
	init_raft_tests();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
