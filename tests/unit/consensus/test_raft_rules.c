/* Rules of use that have no bug's number (raft.md, docs/decisions/0003): votes,
 * reads, and what is refused. */
#include "base/buf.h"
#include "base/err.h"
#include "tests/unit/consensus/raft_steps.h"

/* Rule 2: no message of an update leaves before its term and vote are durable. */
static void test_vote_is_durable_first(void **state)
{
	(void)state;
	rig_open(&r, 3);
	rig_forget(&r);
	assert_int_equal(rig_vote(&r, 2, 4, 9, 3, 0), 0);
	assert_int_equal(r.n_sent, 0);
	/* What follows waits behind it. */
	assert_int_equal(rig_append(&r, 2, 4, 1, 1, 1, 0, NULL, NULL), 0);
	assert_int_equal(r.n_sent, 0);
	rig_run_ms(&r, 5);
	assert_int_equal(r.sent[0].kind, GM_VOTE_RESULT);
	assert_int_equal(r.sent[0].flags, RIG_GRANTED);
	assert_int_equal(rig_count(&r, GM_APPEND_RESULT, 2), 1);
	/* And it is remembered: 3 gets nothing in this term. */
	rig_reopen(&r);
	rig_run_ms(&r, 1001); /* [HOLD] */
	rig_forget(&r);
	assert_int_equal(rig_vote(&r, 3, 4, 9, 3, 0), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_last(&r, GM_VOTE_RESULT, 3)->flags, 0);
	rig_close(&r);
}

/* Rule 20 [HOLD]: a restarted server answers no vote for an election timeout. */
static void test_restarted_server_holds_its_vote(void **state)
{
	(void)state;
	rig_open(&r, 3);
	rig_reopen(&r);
	rig_forget(&r);
	assert_int_equal(rig_vote(&r, 2, 4, 9, 3, 0), 0);
	assert_int_equal(rig_vote(&r, 2, 4, 9, 3, RIG_PRE), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(r.n_sent, 0);
	assert_int_equal(term(), 1);
	assert_int_equal(rig_vote(&r, 2, 4, 9, 3, RIG_DISRUPT), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_count(&r, GM_VOTE_RESULT, 2), 1);
	rig_close(&r);
}

/* A candidate whose votes do not come asks for pre-votes again and leaves its term
 * as it is: on its return it deposes nobody. */
static void test_candidate_cut_off_keeps_its_term(void **state)
{
	uint64_t t;
	unsigned i;

	(void)state;
	rig_open(&r, 3);
	while (r.g->raft.state != RAFT_CANDIDATE)
		rig_timeout(&r);
	t = term();
	assert_int_equal(rig_vote_result(&r, 2, t + 1, RIG_PRE | RIG_GRANTED), 0);
	assert_int_equal(term(), t + 1);
	for (i = 0; i < 5; i++)
		rig_timeout(&r);
	assert_int_equal(term(), t + 1);
	assert_int_equal(rig_last(&r, GM_VOTE, 2)->flags, RIG_PRE);
	/* It still wins when somebody answers. */
	assert_int_equal(rig_vote_result(&r, 2, t + 2, RIG_PRE | RIG_GRANTED), 0);
	assert_int_equal(term(), t + 2);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_vote_result(&r, 2, t + 2, RIG_GRANTED), 0);
	assert_int_equal(r.role, RAFT_GROUP_LEADER);
	rig_close(&r);
}

static int read_status;
static uint64_t read_index;

static void on_read(struct raft_group_read *rd, int status, uint64_t index)
{
	(void)rd;
	read_status = status;
	read_index = index;
}

static int probe_result(uint64_t from, uint64_t t, uint64_t seq)
{
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	int rv;

	buf_u8(&b, GM_PROBE_RESULT);
	buf_u64(&b, t);
	buf_u64(&b, seq);
	rv = raft_group_receive(r.g, from, b.data, b.len, &e);
	buf_release(&b);
	rig_turn(&r);
	return rv;
}

/* Rule 20: a read waits for a majority that is still in our term. */
static void test_read_needs_a_majority_in_our_term(void **state)
{
	struct raft_group_read rd = { .cb = on_read };
	uint64_t seq;

	(void)state;
	lead_with(3);
	read_status = 1;
	raft_group_read_index(r.g, &rd);
	rig_turn(&r);
	seq = rig_last(&r, GM_PROBE, 2)->seq;
	assert_int_equal(rig_last(&r, GM_PROBE, 3)->seq, seq);
	assert_int_equal(probe_result(2, term(), seq - 1), 0);
	assert_int_equal(probe_result(2, term() + 1, seq), 0);
	assert_int_equal(probe_result(4, term(), seq), 0); /* no voter */
	assert_int_equal(read_status, 1);
	assert_int_equal(probe_result(3, term(), seq), 0);
	assert_int_equal(read_status, 0);
	assert_int_equal(read_index, info().commit_index);
	/* Leadership lost: the read fails. */
	raft_group_read_index(r.g, &rd);
	rig_turn(&r);
	assert_int_equal(rig_append(&r, 2, term() + 1, info().last_index, term(), 1, 0, NULL, NULL),
			 0);
	assert_int_equal(read_status, ERR_NOT_LEADER);
	raft_group_read_index(r.g, &rd);
	rig_turn(&r);
	assert_int_equal(read_status, ERR_NOT_LEADER);
	rig_close(&r);
}

/* Rule 20: no read before what the log held at the election is committed. */
static void test_read_waits_for_the_first_commit(void **state)
{
	struct raft_group_read rd = { .cb = on_read };

	(void)state;
	rig_open(&r, 3);
	/* Two entries that may have been committed by an older leader */
	assert_int_equal(rig_append(&r, 2, 2, 1, 1, 1, 2, NULL, NULL), 0);
	rig_run_ms(&r, 5);
	rig_elect(&r);
	rig_forget(&r);
	read_status = 1;
	raft_group_read_index(r.g, &rd);
	rig_run_ms(&r, 5);
	assert_int_equal(rig_count(&r, GM_PROBE, 2), 0);
	assert_int_equal(rig_ack(&r, 2, term(), 0, 3), 0); /* old terms only */
	assert_int_equal(rig_count(&r, GM_PROBE, 2), 0);
	assert_int_equal(rig_ack(&r, 2, term(), 0, 4), 0);
	assert_int_equal(rig_count(&r, GM_PROBE, 2), 1);
	assert_int_equal(probe_result(2, term(), rig_last(&r, GM_PROBE, 2)->seq), 0);
	assert_int_equal(read_status, 0);
	assert_int_equal(read_index, 4);
	rig_close(&r);
}

/* Bytes that no group sends close the link and change nothing. */
static void test_malformed_messages(void **state)
{
	const uint64_t falling[2] = { 3, 2 }, future[1] = { 9 };
	static const unsigned whole[] = { 0, 37, 25, 26, 10, 25, 9, 17, 17 };
	int kind;
	unsigned n;

	(void)state;
	rig_open(&r, 3);
	assert_int_equal(rig_append(&r, 2, 5, 1, 1, 1, 2, NULL, NULL), 0);
	assert_int_equal(rig_append(&r, 2, 5, 3, 5, 1, 2, falling, NULL), ERR_PROTOCOL);
	assert_int_equal(rig_append(&r, 2, 5, 3, 5, 1, 1, future, NULL), ERR_PROTOCOL);
	assert_int_equal(rig_append(&r, 2, 5, 0, 3, 1, 0, NULL, NULL), ERR_PROTOCOL);
	assert_int_equal(rig_append(&r, 2, 0, 0, 0, 0, 0, NULL, NULL), ERR_PROTOCOL);
	assert_int_equal(rig_append(&r, 1, 5, 3, 5, 1, 0, NULL, NULL),
			 ERR_PROTOCOL); /* from ourselves */
	assert_int_equal(rig_vote(&r, 2, 6, 1, 1, 4), ERR_PROTOCOL);
	assert_int_equal(rig_vote_result(&r, 2, 0, 1), ERR_PROTOCOL);
	assert_int_equal(rig_ack(&r, 2, 0, 0, 0), ERR_PROTOCOL);
	for (kind = GM_APPEND; kind <= GM_NEEDED; kind++)
		for (n = 1; n < 48; n++) {
			uint8_t bytes[48] = { (uint8_t)kind, 1 };
			struct err e = { 0 };

			if (n != whole[kind])
				assert_int_equal(raft_group_receive(r.g, 2, bytes, n, &e),
						 ERR_PROTOCOL);
		}
	assert_int_equal(term(), 5);
	assert_int_equal(info().last_index, 3);
	rig_close(&r);
}

static int reopen_at(uint64_t applied, uint64_t applied_term)
{
	static const struct raft_group_ops none;
	struct raft_group_config gc = { .shard = RIG_SHARD, .self = 1 };
	struct raft_group_boot boot = { .applied_index = applied,
					.applied_term = applied_term,
					.voters = { 1, 2, 3 },
					.n_voters = 3 };
	struct raft_group *g;
	struct err e = { 0 };
	int rv = raft_group_open(&g, &gc, &boot, r.journal, &r.net, &r.sim.clock, &r.rand, &none,
				 NULL, &e);

	if (!rv)
		raft_group_close(g);
	else
		assert_true(e.msg[0]);
	return rv;
}

/* A store and a journal that do not belong together start no group. */
static void test_store_and_journal_disagree(void **state)
{
	(void)state;
	rig_open(&r, 3);
	assert_int_equal(rig_append(&r, 2, 2, 1, 1, 1, 5, NULL, NULL), 0);
	rig_run_ms(&r, 5);
	assert_int_equal(reopen_at(0, 0), 0);
	assert_int_equal(reopen_at(4, 2), 0);
	assert_int_equal(reopen_at(6, 2), 0);
	assert_int_equal(reopen_at(4, 1), ERR_FAULTY); /* another entry */
	assert_int_equal(reopen_at(7, 2), ERR_FAULTY); /* behind its end */
	assert_int_equal(reopen_at(6, 9), ERR_FAULTY);
	rig_close(&r);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_vote_is_durable_first),
	T(test_restarted_server_holds_its_vote),
	T(test_candidate_cut_off_keeps_its_term),
	T(test_read_needs_a_majority_in_our_term),
	T(test_read_waits_for_the_first_commit),
	T(test_malformed_messages),
	T(test_store_and_journal_disagree),
};

int main(void)
{
	group_story_begin();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
