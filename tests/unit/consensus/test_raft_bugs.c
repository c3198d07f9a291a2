/* Tests the workarounds for bugs in libraft 0.22.1. test_bNN_* covers bug BNN in
 * docs/decisions/0003-guards-around-libraft.md. Each test drives one replica by injecting its
 * peers' messages. test_libraft.c demonstrates the same bugs in the bare library. */
#include "base/alloc.h"
#include "base/err.h"
#include "tests/unit/consensus/raft_steps.h"

/* The wrapper itself rejects an AppendEntries from an older term, because libraft would respond
 * with uninitialized fields. */
static void test_b01_stale_append_is_rejected(void **state)
{
	const struct sent_msg *m;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 3, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_append(&fx, 3, 4, 1, 1, 1, 2, NULL, NULL), 0);
	m = fixture_last_sent(&fx, GM_APPEND_RESULT, 3);
	assert_non_null(m);
	assert_int_equal(m->term, 5);
	assert_true(m->rejected == UINT64_MAX);
	assert_int_equal(m->last, 0);
	assert_int_equal(info().last_index, 4);
	assert_int_equal(info().dropped_stale, 1);
	/* With a previous index of 0, libraft's rejection would read as a success. */
	assert_int_equal(inject_append(&fx, 3, 4, 0, 0, 0, 0, NULL, NULL), 0);
	assert_true(fixture_last_sent(&fx, GM_APPEND_RESULT, 3)->rejected == UINT64_MAX);
	fixture_close(&fx);
}

/* The stale sender may have become leader of the current term by the time that the rejection
 * arrives. The rejection must not advance its match or commit index. */
static void test_b01_stale_rejection_is_not_an_ack(void **state)
{
	uint64_t commit;

	(void)state;
	become_leader_with_entries(0);
	assert_int_equal(fixture_submit(&fx, 10), 0);
	fixture_run_ms(&fx, 3);
	commit = info().commit_index;
	assert_int_equal(inject_ack(&fx, 3, term(), UINT64_MAX, 0), 0);
	assert_int_equal(info().commit_index, commit);
	assert_int_equal(info().match[2], 0);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	fixture_close(&fx);
}

/* A follower accepts only a snapshot that its log does not cover, and reports only its committed
 * index as matched. */
static void check_follower_snapshot_rules(void)
{
	unsigned i;

	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 9, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 2, 5, 10, 5, 6, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.applied, 6);
	assert_false(raft_group_wants_snapshot(fx.g, 6, 5));
	assert_false(raft_group_wants_snapshot(fx.g, 8, 5)); /* the log has this entry */
	assert_false(raft_group_wants_snapshot(fx.g, 8, 6)); /* above the current term */
	assert_int_equal(inject_append(&fx, 2, 6, 10, 5, 6, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_true(raft_group_wants_snapshot(fx.g, 8, 6));
	assert_true(raft_group_wants_snapshot(fx.g, 11, 5));
	fx.n_sent = 0;
	raft_group_report_match(fx.g, 2);
	assert_int_equal(fx.n_sent, 1);
	assert_int_equal(fx.sent[0].kind, GM_APPEND_RESULT);
	assert_int_equal(fx.sent[0].last, 6);
	assert_int_equal(fx.sent[0].rejected, 0);
	/* A frozen replica sends neither responses nor vote requests. */
	raft_group_freeze(fx.g, true);
	fx.n_sent = 0;
	for (i = 0; i < 20; i++) {
		assert_int_equal(inject_append(&fx, 2, 5, 10, 5, 10, 0, NULL, NULL), 0);
		fixture_run_ms(&fx, 500);
	}
	assert_int_equal(fx.n_sent, 0);
	assert_true(raft_group_is_idle(fx.g));
	fixture_close(&fx);
}

/* InstallSnapshot is neither accepted nor sent. */
static void test_b02_no_install_snapshot(void **state)
{
	struct err e = { 0 };
	uint64_t i;

	(void)state;
	fixture_open(&fx, 3);
	for (i = 0; i < 256; i++) {
		uint8_t kind[40] = { (uint8_t)i };

		if (i >= GM_APPEND && i <= GM_NEEDED)
			continue;
		assert_int_equal(raft_group_receive(fx.g, 2, kind, sizeof kind, &e), ERR_PROTOCOL);
	}
	fixture_close(&fx);
	/* A follower that is behind the compaction point gets only heartbeats. */
	become_leader_with_entries(2000);
	assert_int_equal(fx.applied, info().commit_index);
	raft_group_checkpointed(fx.g, fx.applied, term());
	inject_ack(&fx, 3, term(), info().last_index, 0);
	for (i = 0; i < 30; i++) {
		inject_ack(&fx, 2, term(), 0, info().last_index);
		fixture_next_timeout(&fx);
	}
	for (i = 0; i < fx.n_sent; i++)
		assert_int_equal(fx.sent[i].kind, GM_APPEND);
	assert_false(raft_group_wants_snapshot(fx.g, 5000, term()));
	fixture_close(&fx);
	check_follower_snapshot_rules();
}

/* An AppendEntries with a low previous index does not lower the commit index. */
static void test_b03_commit_index_never_decreases(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 9, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 2, 5, 10, 5, 10, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(info().commit_index, 10);
	assert_int_equal(fx.applied, 10);
	assert_int_equal(inject_append(&fx, 3, 6, 4, 5, 11, 0, NULL, NULL), 0);
	assert_int_equal(info().commit_index, 10);
	assert_int_equal(raft_commit_index(&fx.g->raft), 10);
	fixture_run_ms(&fx, 5);
	assert_int_equal(inject_append(&fx, 3, 6, 10, 5, 11, 1, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.applied, 11);
	fixture_close(&fx);
}

/* A configuration in the middle of an AppendEntries is tracked at its own index, so it commits at
 * the right time and survives the truncation of later entries. */
static void test_b04_conf_in_batch_has_its_own_index(void **state)
{
	struct entry *es[4] = { make_command(), make_command(), make_conf_from_roles("vvvs"),
				make_command() };
	const uint64_t terms[4] = { 2, 2, 2, 2 };
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 4, terms, es), 0);
	assert_int_equal(info().last_index, 5);
	assert_int_equal(fx.g->raft.configuration.n, 4);
	assert_int_equal(fx.g->raft.configuration_uncommitted_index, 4);
	fixture_run_ms(&fx, 5);
	/* Replacing entry 5 leaves the configuration at index 4 in effect. */
	assert_int_equal(inject_append(&fx, 3, 3, 4, 2, 1, 1, NULL, NULL), 0);
	assert_int_equal(fx.g->raft.configuration.n, 4);
	assert_int_equal(inject_append(&fx, 3, 3, 5, 3, 5, 0, NULL, NULL), 0);
	assert_int_equal(fx.g->raft.configuration_uncommitted_index, 0);
	assert_int_equal(fx.g->raft.configuration_committed_index, 4);
	assert_int_equal(fx.g->raft.configuration_committed.n, 4);
	for (i = 0; i < 4; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* Truncating the log at a configuration's index restores the previous configuration. */
static void test_b04_truncated_conf_is_rolled_back(void **state)
{
	struct entry *es[3] = { make_command(), make_conf_from_roles("vvvs"), make_command() };
	const uint64_t terms[3] = { 2, 2, 2 };
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 3, terms, es), 0);
	assert_int_equal(inject_append(&fx, 3, 3, 2, 2, 2, 1, NULL, NULL), 0);
	assert_int_equal(info().last_index, 3);
	assert_int_equal(fx.g->raft.configuration.n, 3);
	assert_int_equal(fx.g->raft.configuration_uncommitted_index, 0);
	fixture_run_ms(&fx, 10);
	assert_int_equal(fx.g->durable, 3);
	for (i = 0; i < 3; i++)
		entry_unref(es[i]);
	fixture_close(&fx);
}

/* A follower that becomes the only voter needs no votes, so libraft would make it leader in the
 * previous leader's term. It must start a new term and persist its vote first. */
static void test_b05_sole_voter_starts_new_term(void **state)
{
	static const char *const bad[] = { "sss", "vvp" };
	struct entry *e;
	const uint64_t terms[1] = { 2 };
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	for (i = 0; i < 2; i++) {
		e = make_conf_from_roles(bad[i]);
		assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 1, terms, &e), ERR_PROTOCOL);
		entry_unref(e);
	}
	assert_int_equal(info().last_index, 1);
	e = make_conf_from_roles("vss");
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 1, terms, &e), 0);
	entry_unref(e);
	fixture_run_ms(&fx, 10);
	assert_int_equal(term(), 2);
	while (fx.role != RAFT_GROUP_LEADER)
		fixture_next_timeout(&fx);
	assert_int_equal(term(), 3);
	fixture_run_ms(&fx, 10);
	assert_int_equal(journal_shard(fx.journal, FIXTURE_SHARD)->term, 3);
	assert_int_equal(journal_shard(fx.journal, FIXTURE_SHARD)->vote, 1);
	/* It also starts a new term after a restart. */
	fixture_restart(&fx);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	assert_int_equal(term(), 4);
	fixture_close(&fx);
}

/* A spare would stop the leader's timer from advancing. Configurations with spares are rejected,
 * and the deadline is always in the future. */
static void test_b06_spares_are_rejected(void **state)
{
	struct entry *e = make_conf_from_roles("vvvp");
	const uint64_t terms[1] = { 2 };
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 1, terms, &e), ERR_PROTOCOL);
	entry_unref(e);
	fixture_elect(&fx);
	for (i = 0; i < 200; i++) {
		uint64_t now;

		fixture_next_timeout(&fx);
		now = fx.sim.now_us / 1000;
		assert_true(raft_group_deadline_ms(fx.g) > now);
		inject_ack(&fx, 2, term(), 0, info().last_index);
	}
	fixture_close(&fx);
}

/* A checkpoint at the same or a lower index is ignored. */
static void test_b08_repeated_checkpoint_is_ignored(void **state)
{
	(void)state;
	become_leader_with_entries(600);
	raft_group_checkpointed(fx.g, 300, log_term(fx.g, 300));
	raft_group_checkpointed(fx.g, 300, log_term(fx.g, 300));
	raft_group_checkpointed(fx.g, 200, log_term(fx.g, 200));
	assert_int_equal(fx.g->snap_index, 300);
	/* So is a checkpoint above the applied index. */
	raft_group_checkpointed(fx.g, fx.applied + 1, term());
	assert_int_equal(fx.g->snap_index, 300);
	raft_group_checkpointed(fx.g, fx.applied, term());
	assert_int_equal(fx.g->snap_index, fx.applied);
	fixture_close(&fx);
}

static void on_ckpt_recorded(struct journal_req *q)
{
	(void)q;
}

/* A delayed AppendEntries that starts below the compaction point is trimmed and acknowledged. */
static void test_b09_append_below_the_compaction_point(void **state)
{
	struct journal_req ckpt_req = { .shard = FIXTURE_SHARD,
					.has_checkpoint = true,
					.checkpoint_index = 1000,
					.checkpoint_term = 2,
					.cb = on_ckpt_recorded };
	struct entry *es[50], *big = entry_new(FIXTURE_SHARD, 2000);
	const struct sent_msg *m;
	uint64_t terms[50], i, low;

	(void)state;
	memset(entry_payload(big), RAFT_GROUP_COMMAND, 2000);
	for (i = 0; i < 50; i++) {
		es[i] = big;
		terms[i] = 2;
	}
	fixture_open(&fx, 3);
	for (i = 1; i < 2000; i += 50) {
		assert_int_equal(inject_append(&fx, 2, 2, i, i == 1 ? 1 : 2, i, 50, terms, es), 0);
		fixture_run_ms(&fx, 2);
		/* Let the journal release about the first 1000 entries. */
		if (i == 1501)
			assert_int_equal(journal_submit(fx.journal, &ckpt_req), 0);
	}
	assert_int_equal(inject_append(&fx, 2, 2, 2001, 2, 2001, 0, NULL, NULL), 0);
	fixture_run_ms(&fx, 50);
	assert_int_equal(fx.applied, 2001);
	raft_group_checkpointed(fx.g, 2001, 2);
	low = fx.g->trail_first;
	assert_true(low > 100);
	assert_int_equal(low + 1, journal_shard(fx.journal, FIXTURE_SHARD)->first_index);
	for (i = 0; i <= low; i++) {
		fixture_clear_sent(&fx);
		assert_int_equal(inject_append(&fx, 2, 2, i,
					       i == 0 ? 0 :
					       i == 1 ? 1 :
							2,
					       2001, i ? 20 : 0, NULL, NULL),
				 0);
		m = fixture_last_sent(&fx, GM_APPEND_RESULT, 2);
		assert_non_null(m);
		assert_int_equal(m->rejected, 0);
		assert_true(m->last >= (i ? i + 20 : 2001));
	}
	assert_int_equal(info().last_index, 2001);
	entry_unref(big);
	fixture_close(&fx);
}

/* A delayed rejection at or below the match index is dropped. */
static void test_b11_delayed_rejection_is_dropped(void **state)
{
	uint64_t last;
	unsigned i;

	(void)state;
	become_leader_with_entries(10);
	last = info().last_index;
	/* Node 3 stops responding, so the leader probes it from its match index. */
	for (i = 0; i < 30; i++) {
		fixture_next_timeout(&fx);
		assert_int_equal(inject_ack(&fx, 2, term(), 0, last), 0);
	}
	assert_int_equal(inject_ack(&fx, 3, term(), last, last - 1), 0);
	assert_int_equal(inject_ack(&fx, 3, term(), 3, 2), 0);
	assert_int_equal(info().dropped_rejections, 2);
	assert_int_equal(info().match[2], last);
	/* A rejection above the match index is processed. */
	assert_int_equal(fixture_submit(&fx, 1), 0);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_ack(&fx, 3, term(), last + 1, last), 0);
	assert_int_equal(info().dropped_rejections, 2);
	fixture_close(&fx);
}

/* A follower has lost entries that it acknowledged. Unlike a delayed rejection, its rejections
 * keep coming. The leader then transfers leadership, which resets the match indexes. */
static void test_b11_lost_entries_trigger_transfer(void **state)
{
	uint64_t last, since;

	(void)state;
	become_leader_with_entries(10);
	last = info().last_index;
	assert_int_equal(fixture_submit(&fx, 1), 0);
	fixture_run_ms(&fx, 3);
	assert_int_equal(inject_ack(&fx, 2, term(), 0, last + 1), 0);
	/* Both rejections report a last index below the match index. */
	assert_int_equal(inject_ack(&fx, 3, term(), last, last - 4), 0);
	assert_int_equal(inject_ack(&fx, 3, term(), last + 1, last - 4), 0);
	assert_int_equal(info().dropped_rejections, 2);
	assert_false(info().transferring);
	/* A successful response shows that those rejections were only delayed. */
	assert_int_equal(inject_ack(&fx, 3, term(), 0, last), 0);
	since = group_now(fx.g);
	do {
		assert_true(group_now(fx.g) - since < 10000);
		fixture_next_timeout(&fx);
		inject_ack(&fx, 2, term(), 0, last + 1);
		inject_ack(&fx, 3, term(), last, last - 4);
	} while (!fixture_count_sent(&fx, GM_TIMEOUT_NOW, 2));
	assert_true(group_now(fx.g) - since >= 2000);
	assert_int_equal(fixture_count_sent(&fx, GM_TIMEOUT_NOW, 3), 0);
	assert_int_equal(info().match[2], last);
	fixture_close(&fx);
}

/* That transfer targets an up-to-date follower instead of the first connected one. A transfer to a
 * lagging follower would time out repeatedly and block writes meanwhile. */
static void test_b11_transfer_targets_up_to_date_follower(void **state)
{
	uint64_t last, since;
	unsigned i;

	(void)state;
	fixture_open(&fx, 5);
	while (fx.g->raft.state != RAFT_CANDIDATE)
		fixture_next_timeout(&fx);
	for (i = 2; i <= 3; i++)
		assert_int_equal(
			inject_vote_result(&fx, i, term() + 1, FLAG_PRE_VOTE | FLAG_GRANTED), 0);
	fixture_run_ms(&fx, 5);
	for (i = 2; i <= 3; i++)
		assert_int_equal(inject_vote_result(&fx, i, term(), FLAG_GRANTED), 0);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	assert_int_equal(fixture_submit(&fx, 10), 0);
	fixture_run_ms(&fx, 3);
	last = info().last_index;
	assert_int_equal(inject_ack(&fx, 4, term(), 0, last), 0);
	assert_int_equal(inject_ack(&fx, 5, term(), 0, last), 0);
	fixture_clear_sent(&fx);
	since = group_now(fx.g);
	do {
		assert_true(group_now(fx.g) - since < 10000);
		fixture_next_timeout(&fx);
		/* Node 2 lags, node 3 does not respond, and node 5 has lost entries. */
		inject_ack(&fx, 2, term(), 0, 2);
		inject_ack(&fx, 4, term(), 0, last);
		inject_ack(&fx, 5, term(), last, last - 4);
	} while (!info().transferring);
	assert_true(group_now(fx.g) - since >= 2000);
	assert_int_equal(fixture_count_sent(&fx, GM_TIMEOUT_NOW, 4), 1);
	fixture_close(&fx);
}

/* Entries are reported to libraft as persisted only once, even if they are received again. */
static void test_b12_entries_are_reported_persisted_once(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 5, NULL, NULL), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fx.g->raft.last_stored, 6);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 5, NULL, NULL), 0);
	/* A write that contains only a vote must not report them again either. */
	assert_int_equal(inject_vote(&fx, 3, 9, 50, 8, FLAG_DISRUPT), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(fixture_last_sent(&fx, GM_VOTE_RESULT, 3)->flags, FLAG_GRANTED);
	assert_int_equal(fx.g->raft.last_stored, 6);
	fixture_close(&fx);
}

static uint64_t highest_ack(uint64_t peer)
{
	uint64_t high = 0;
	unsigned i;

	for (i = 0; i < fx.n_sent; i++)
		if (fx.sent[i].kind == GM_APPEND_RESULT && fx.sent[i].peer == peer &&
		    !fx.sent[i].rejected && fx.sent[i].last > high)
			high = fx.sent[i].last;
	return high;
}

/* A write that was in flight during a truncation does not make the replacement entries durable. */
static void test_b13_stale_write_after_truncation(void **state)
{
	(void)state;
	fixture_open(&fx, 3);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 4, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 3, 3, 2, 2, 1, 3, NULL, NULL), 0);
	assert_int_equal(info().last_index, 5);
	assert_int_equal(fx.g->durable, 1);
	/* When the first write completes, only its entry 2 is still in the log. */
	while (fx.g->durable == 1)
		fixture_run_ms(&fx, 1);
	assert_int_equal(fx.g->durable, 2);
	assert_true(highest_ack(3) <= 2);
	fixture_run_ms(&fx, 10);
	assert_int_equal(fx.g->durable, 5);
	assert_int_equal(highest_ack(3), 5);
	fixture_close(&fx);
}

/* This holds even if identical entries are appended again, because the journal contains the
 * truncation between the two writes. */
static void test_b13_stale_write_of_identical_entries(void **state)
{
	const uint64_t old[3] = { 2, 2, 2 };

	(void)state;
	fixture_open(&fx, 3);
	fixture_clear_sent(&fx);
	assert_int_equal(inject_append(&fx, 2, 2, 1, 1, 1, 3, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 3, 3, 1, 1, 1, 1, NULL, NULL), 0);
	assert_int_equal(inject_append(&fx, 2, 4, 1, 1, 1, 3, old, NULL), 0);
	assert_int_equal(info().last_index, 4);
	fixture_run_ms(&fx, 1);
	assert_int_equal(fx.g->durable, 1);
	assert_int_equal(highest_ack(2), 0);
	fixture_run_ms(&fx, 10);
	assert_int_equal(fx.g->durable, 4);
	assert_int_equal(highest_ack(2), 4);
	fixture_restart(&fx);
	assert_int_equal(info().last_index, 4);
	assert_int_equal(log_term(fx.g, 4), 2);
	fixture_close(&fx);
}

/* raft_group_submit() rejects configuration entries, so libraft can never reject one in the middle
 * of a batch. Callers therefore cannot bypass the workarounds for B17, B20 and B21 either. */
static void test_b14_submit_rejects_conf_entries(void **state)
{
	struct entry *es[2];

	(void)state;
	become_leader_with_entries(1);
	es[0] = make_command();
	es[1] = make_conf_from_roles("vvvv");
	assert_int_equal(raft_group_submit(fx.g, es, 2), ERR_INVALID);
	assert_int_equal(info().last_index, raft_last_index(&fx.g->raft));
	entry_unref(es[0]);
	entry_unref(es[1]);
	fixture_close(&fx);
}

/* A follower whose window is full gets one empty AppendEntries per tick instead of one per submit.
 * The leader rejects submits before its uncommitted entries fill the window. */
static void test_b15_full_window_limits_empty_appends(void **state)
{
	unsigned i, empty = 0;

	(void)state;
	become_leader_with_entries(1);
	/* Node 3 responds but makes no progress. Node 2 provides the quorum. */
	while (info().last_index - info().match[2] < RAFT_GROUP_INFLIGHT_MAX) {
		assert_int_equal(fixture_submit(&fx, 64), 0);
		fixture_run_ms(&fx, 2);
		inject_ack(&fx, 2, term(), 0, info().last_index);
		inject_ack(&fx, 3, term(), 0, info().match[2]);
	}
	fixture_clear_sent(&fx);
	for (i = 0; i < 50; i++)
		assert_int_equal(fixture_submit(&fx, 1), 0);
	for (i = 0; i < fx.n_sent; i++) {
		if (fx.sent[i].kind != GM_APPEND || fx.sent[i].peer != 3)
			continue;
		assert_int_equal(fx.sent[i].n, 0);
		empty++;
	}
	assert_int_equal(empty, 1);
	/* Without acknowledgements, submits stop before the window is full. */
	while (fixture_submit(&fx, 1) == 0)
		assert_true(info().last_index - info().commit_index < RAFT_GROUP_INFLIGHT_MAX);
	assert_int_equal(raft_group_capacity(fx.g), 0);
	fixture_close(&fx);
}

/* Regression test for a bug in the wrapper. Each incoming message restarted the retry timer of a
 * write that lacked disk space, so heartbeats postponed the retry forever. */
static void test_write_is_retried_despite_heartbeats(void **state)
{
	unsigned i;

	(void)state;
	fixture_open(&fx, 3);
	journal_set_disk_limits(fx.journal, UINT64_MAX, false);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 1, NULL, NULL), 0);
	fixture_run_ms(&fx, 100);
	assert_int_equal(fx.g->durable, 1);
	journal_set_disk_limits(fx.journal, UINT64_MAX, true);
	for (i = 0; i < 5; i++) {
		assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 0, NULL, NULL), 0);
		fixture_run_ms(&fx, GROUP_DISK_RETRY_MS - 1);
	}
	assert_int_equal(fx.g->durable, 2);
	fixture_close(&fx);
}

/* Followers and leaders drop vote responses. */
static void test_b16_non_candidate_drops_vote_response(void **state)
{
	unsigned flags;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_append(&fx, 2, 5, 1, 1, 1, 1, NULL, NULL), 0);
	for (flags = 0; flags < 4; flags++)
		assert_int_equal(inject_vote_result(&fx, 3, 6, flags), 0);
	assert_int_equal(term(), 5);
	assert_int_equal(fx.role, RAFT_GROUP_FOLLOWER);
	fixture_close(&fx);
	become_leader_with_entries(1);
	for (flags = 0; flags < 4; flags++)
		assert_int_equal(inject_vote_result(&fx, 3, term() + 1, flags), 0);
	assert_int_equal(fx.role, RAFT_GROUP_LEADER);
	fixture_close(&fx);
}

/* The response to a pre-vote request from an older term carries the responder's term. */
static void test_b18_pre_vote_response_carries_term(void **state)
{
	const struct sent_msg *m;
	uint64_t t;

	(void)state;
	fixture_open(&fx, 3);
	assert_int_equal(inject_vote(&fx, 2, 19, 0, 0, 0), 0);
	fixture_run_ms(&fx, 5);
	assert_int_equal(term(), 19);
	assert_int_equal(inject_vote(&fx, 3, 14, 99, 13, FLAG_PRE_VOTE), 0);
	m = fixture_last_sent(&fx, GM_VOTE_RESULT, 3);
	assert_int_equal(m->term, 19);
	assert_int_equal(m->flags, FLAG_PRE_VOTE);
	assert_int_equal(term(), 19);
	/* A candidate that receives such a response adopts the term. */
	while (fx.g->raft.state != RAFT_CANDIDATE)
		fixture_next_timeout(&fx);
	t = term();
	assert_int_equal(inject_vote_result(&fx, 2, t + 7, FLAG_PRE_VOTE), 0);
	assert_int_equal(term(), t + 7);
	/* A request from a higher term gets its own term back, as in libraft. */
	fixture_clear_sent(&fx);
	assert_int_equal(inject_vote(&fx, 3, 90, 99, 80, FLAG_PRE_VOTE), 0);
	fixture_run_ms(&fx, 5);
	m = fixture_last_sent(&fx, GM_VOTE_RESULT, 3);
	assert_int_equal(m->term, 90);
	assert_int_equal(m->flags, FLAG_PRE_VOTE | FLAG_GRANTED);
	fixture_close(&fx);
}

/* A leadership transfer blocks submits, and sends TimeoutNow only when the target has caught up. */
static void test_b19_transfer_waits_for_the_log(void **state)
{
	const struct sent_msg *m;
	uint64_t last;

	(void)state;
	become_leader_with_entries(5);
	assert_int_equal(fixture_submit(&fx, 10), 0);
	fixture_run_ms(&fx, 3);
	last = info().last_index;
	assert_int_equal(inject_ack(&fx, 2, term(), 0, last), 0);
	assert_int_equal(raft_group_transfer(fx.g, 3), 0);
	assert_int_equal(raft_group_transfer(fx.g, 2), ERR_BUSY);
	assert_int_equal(raft_group_capacity(fx.g), 0);
	assert_int_equal(fixture_submit(&fx, 1), ERR_BUSY);
	assert_int_equal(inject_ack(&fx, 3, term(), 0, last - 5), 0);
	assert_int_equal(fixture_count_sent(&fx, GM_TIMEOUT_NOW, 3), 0);
	assert_int_equal(inject_ack(&fx, 3, term(), 0, last), 0);
	assert_int_equal(fixture_count_sent(&fx, GM_TIMEOUT_NOW, 3), 1);
	m = fixture_last_sent(&fx, GM_TIMEOUT_NOW, 3);
	assert_int_equal(m->last, last);
	assert_int_equal(m->term, term());
	assert_true(info().transferring);
	/* The target never campaigns, so the transfer is abandoned after an election timeout. */
	while (info().transferring) {
		fixture_next_timeout(&fx);
		inject_ack(&fx, 2, term(), 0, last);
	}
	assert_int_equal(fixture_submit(&fx, 1), 0);
	assert_int_equal(raft_group_transfer(fx.g, 1), ERR_NOT_FOUND);
	assert_int_equal(raft_group_transfer(fx.g, 4), ERR_NOT_FOUND);
	fixture_close(&fx);
}

/* Runs the given number of heartbeats while node 2 responds. Returns the number of entries sent to
 * node 3. */
static unsigned entries_sent_to_node3(unsigned heartbeats)
{
	unsigned i, n = 0;

	while (heartbeats--) {
		inject_ack(&fx, 2, term(), 0, info().last_index);
		fixture_next_timeout(&fx);
	}
	for (i = 0; i < fx.n_sent; i++)
		if (fx.sent[i].kind == GM_APPEND && fx.sent[i].peer == 3)
			n += fx.sent[i].n;
	fixture_clear_sent(&fx);
	return n;
}

/* Unacknowledged entries are not resent with every heartbeat. They are resent after a reconnect,
 * after a rejection, and once per election timeout. */
static void test_b22_window_is_sent_once(void **state)
{
	(void)state;
	become_leader_with_entries(1);
	assert_int_equal(fixture_submit(&fx, 50), 0);
	assert_int_equal(entries_sent_to_node3(3), 50);
	raft_group_peer_down(fx.g, 3);
	raft_group_peer_up(fx.g, 3);
	assert_int_equal(entries_sent_to_node3(3), 50);
	assert_int_equal(inject_ack(&fx, 3, term(), info().match[2], info().match[2] - 1), 0);
	assert_int_equal(entries_sent_to_node3(3), 50);
	assert_int_equal(entries_sent_to_node3(5), 0);
	assert_int_equal(entries_sent_to_node3(10), 50);
	fixture_close(&fx);
}

/* Node 3 is silent, so its heartbeats cause timeouts between those of node 2. */
static void test_b23_idle_follower_gets_entries_at_once(void **state)
{
	(void)state;
	become_leader_with_entries(1);
	for (unsigned idle_ms = 10; idle_ms < 400; idle_ms += 13) {
		const struct sent_msg *sent;

		for (unsigned ms = 0; ms < idle_ms; ms++) {
			if (fixture_count_sent(&fx, GM_APPEND, 2))
				inject_ack(&fx, 2, term(), 0, info().last_index);
			fixture_clear_sent(&fx);
			fixture_run_ms(&fx, 1);
		}
		assert_int_equal(fixture_submit(&fx, 1), 0);
		sent = fixture_last_sent(&fx, GM_APPEND, 2);
		assert_true(sent && sent->n == 1);
	}
	fixture_close(&fx);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_b01_stale_append_is_rejected),
	T(test_b01_stale_rejection_is_not_an_ack),
	T(test_b02_no_install_snapshot),
	T(test_b03_commit_index_never_decreases),
	T(test_b04_conf_in_batch_has_its_own_index),
	T(test_b04_truncated_conf_is_rolled_back),
	T(test_b05_sole_voter_starts_new_term),
	T(test_b06_spares_are_rejected),
	T(test_b08_repeated_checkpoint_is_ignored),
	T(test_b09_append_below_the_compaction_point),
	T(test_b11_delayed_rejection_is_dropped),
	T(test_b11_lost_entries_trigger_transfer),
	T(test_b11_transfer_targets_up_to_date_follower),
	T(test_b12_entries_are_reported_persisted_once),
	T(test_b13_stale_write_after_truncation),
	T(test_b13_stale_write_of_identical_entries),
	T(test_b14_submit_rejects_conf_entries),
	T(test_b15_full_window_limits_empty_appends),
	T(test_write_is_retried_despite_heartbeats),
	T(test_b16_non_candidate_drops_vote_response),
	T(test_b18_pre_vote_response_carries_term),
	T(test_b19_transfer_waits_for_the_log),
	T(test_b22_window_is_sent_once),
	T(test_b23_idle_follower_gets_entries_at_once),
};

int main(void)
{
	init_raft_tests();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
