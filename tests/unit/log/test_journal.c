/* Tests journal recovery on a simulated disk. Acknowledged writes must survive every crash, a torn
 * tail is discarded, and corruption is reported without truncating the journal. See
 * test_journal_ring.c for the behavior of a full journal. */
#include "tests/unit/log/journal_fixture.h"

static uint64_t tags; /* the number of entries that have been generated */

static void on_crash(void *arg)
{
	((struct fixture *)arg)->crashed = true;
}

static uint32_t payload_len(uint64_t tag)
{
	return 9 + (uint32_t)(tag * 2654435761u % 1500);
}

/* Submits a random request for a random shard, as Raft would, and updates the model. */
static void submit_random_request(struct fixture *fx)
{
	uint32_t s = (uint32_t)rand_below(&fx->rand, SHARDS);
	struct shard_model *m = &fx->shard[s];
	struct req *q = xcalloc(1, sizeof *q);
	struct entry *entries[8];
	struct shard_model before = *m;
	unsigned i;
	int rv;

	q->fx = fx;
	q->r.shard = s;
	q->r.cb = on_done;
	if (rand_below(&fx->rand, 8) == 0) {
		q->r.has_vote = true;
		q->term = q->r.term = ++m->term;
		q->vote = q->r.vote = rand_below(&fx->rand, 4);
		m->vote = q->vote;
	}
	if (rand_below(&fx->rand, 12) == 0 && !m->truncating && m->last > m->checkpoint + 3) {
		m->last -= 1 + rand_below(&fx->rand, m->last - m->checkpoint - 1);
		q->r.truncate_from = m->last + 1;
		m->truncating = true;
	}
	if (rand_below(&fx->rand, fx->eager_checkpoints ? 3 : 10) == 0 &&
	    m->durable_last > m->checkpoint && !m->truncating && m->durable_last <= m->last) {
		q->r.has_checkpoint = true;
		q->checkpoint = q->r.checkpoint_index =
			fx->eager_checkpoints ?
				m->durable_last :
				m->checkpoint + 1 +
					rand_below(&fx->rand, m->durable_last - m->checkpoint);
		q->r.checkpoint_term = m->term_of[q->checkpoint];
		m->checkpoint = q->checkpoint;
	}
	q->r.n_entries = (unsigned)rand_below(&fx->rand, 9);
	if (m->last + 8 > MAX_INDEX)
		q->r.n_entries = 0;
	for (i = 0; i < q->r.n_entries; i++) {
		uint64_t tag = ++tags, index = ++m->last;

		entries[i] = entry_new(s, payload_len(tag));
		fill_payload(entry_payload(entries[i]), payload_len(tag), tag);
		entries[i]->term = m->term + 1;
		entries[i]->index = index;
		m->term_of[index] = m->term + 1;
		m->tag_of[index] = tag;
	}
	q->r.entries = entries;
	q->last = m->last;
	rv = journal_submit(fx->j, &q->r);
	for (i = 0; i < q->r.n_entries; i++)
		entry_unref(entries[i]);
	if (rv) {
		assert_int_equal(rv, ERR_FULL);
		*m = before;
		free(q);
		return;
	}
	track_request(fx, q);
}

static void check_shard(struct fixture *fx, uint32_t s)
{
	const struct journal_shard *js = journal_shard(fx->j, s);
	struct shard_model *m = &fx->shard[s];
	uint64_t i;

	assert_false(js->faulty);
	assert_true(js->term >= m->durable_term);
	if (js->term == m->durable_term && js->term)
		assert_int_equal(js->vote, m->durable_vote);
	assert_true(js->checkpoint_index >= m->durable_checkpoint);
	assert_true(js->checkpoint_index <= m->checkpoint);
	/* A truncation in flight may or may not have happened. */
	if (!m->truncating)
		assert_true(js->last_index >= m->durable_last ||
			    js->checkpoint_index >= m->durable_last);
	for (i = js->checkpoint_index + 1; i <= m->durable_last && !m->truncating; i++) {
		struct entry *e;
		struct err err = { 0 };
		uint8_t want[2048];

		if (journal_read(fx->j, s, i, &e, &err)) {
			print_message("shard %u index %llu: %s\n", s, (unsigned long long)i,
				      err.msg);
			fail();
		}
		assert_int_equal(e->term, m->term_of[i]);
		assert_int_equal(e->index, i);
		assert_int_equal(e->len, payload_len(m->tag_of[i]));
		fill_payload(want, e->len, m->tag_of[i]);
		assert_memory_equal(entry_payload(e), want, e->len);
		entry_unref(e);
	}
}

/* Checks the recovered state against the model, then resets the model to that state. */
static void verify_and_resync_model(struct fixture *fx)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		const struct journal_shard *js = journal_shard(fx->j, s);
		struct shard_model *m = &fx->shard[s];
		uint64_t i;

		check_shard(fx, s);
		m->truncating = false;
		m->term = m->durable_term = js->term;
		m->vote = m->durable_vote = js->vote;
		m->checkpoint = m->durable_checkpoint = js->checkpoint_index;
		m->last = js->last_index > js->checkpoint_index ? js->last_index :
								  js->checkpoint_index;
		m->durable_last = m->last;
		for (i = js->checkpoint_index + 1; i <= m->last; i++) {
			struct entry *e;
			struct err err;

			assert_int_equal(journal_read(fx->j, s, i, &e, &err), 0);
			m->term_of[i] = e->term;
			m->tag_of[i] = get_u64(entry_payload(e) + 1);
			entry_unref(e);
		}
	}
}

/* Runs six rounds of random requests, each ending in a crash and recovery. With `shrink`, the
 * journal's size limit alternates between 8 and 2 files. Returns the number of rounds in which the
 * number of files decreased. */
static unsigned run_seed(uint64_t seed, bool shrink)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned round, i, shrunk = 0;

	if (shrink)
		fixture_init_sized(fx, seed, 8 * JF_HEADER, 8, 1u << 20);
	else
		fixture_init(fx, seed);
	for (round = 0; round < 6; round++) {
		struct journal_stats st;
		struct err e = { 0 };
		uint64_t files;
		int rv;

		journal_stats(fx->j, &st);
		files = st.files;

		disk_sim_crash_at(fx->ds, 1 + rand_below(&fx->rand, shrink ? 400 : 120), on_crash,
				  fx);
		for (i = 0; i < (shrink ? 9000 : 3000) && !fx->crashed; i++) {
			if (fx->in_flight < 12)
				submit_random_request(fx);
			if (rand_below(&fx->rand, 3))
				step(fx);
		}
		journal_stats(fx->j, &st);
		shrunk += st.files < files;
		fx->crashed = true;
		disk_sim_crash(fx->ds);
		journal_close(fx->j);
		fx->j = NULL;
		while (sim_step(&fx->sim, &(int){ 0 }))
			;
		free_pending_requests(fx);
		fx->crashed = false;
		fx->eager_checkpoints = shrink && round % 2 == 0;
		if (shrink)
			fx->cfg.max_bytes = (fx->eager_checkpoints ? 2 : 8) * fx->cfg.file_size;
		rv = reopen(fx, &e);
		if (rv)
			print_message("seed %llu: %s\n", (unsigned long long)seed, e.msg);
		assert_int_equal(rv, 0);
		verify_and_resync_model(fx);
	}
	assert_true(fx->acked > 20);
	fixture_free(fx);
	free(fx);
	return shrunk;
}

static void test_acknowledged_writes_survive_crashes(void **state)
{
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++)
		run_seed(seed, false);
}

static void test_writes_survive_crashes_while_ring_shrinks(void **state)
{
	unsigned shrunk = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++)
		shrunk += run_seed(seed, true);
	print_message("the ring shrank in %u rounds\n", shrunk);
	assert_true(shrunk > 20);
}

/* ---- Purging ----------------------------------------------------------------------------- */

/* Returns true if any journal file has the start of a payload whose tag is at most `last_tag`. */
static bool has_payload_up_to(struct fixture *fx, uint64_t last_tag)
{
	const struct jring *ring = journal_ring(fx->j);
	uint8_t *bytes = xmalloc(fx->cfg.file_size), want[32];
	bool found = false;

	for (const struct jfile *f = ring->files; f < ring->files + ring->n_files; f++) {
		size_t n;

		assert_int_equal(
			fx->disk->ops->pread(f->file, bytes, fx->cfg.file_size, 0, &n, NULL), 0);
		for (size_t at = 0; at + sizeof want <= n; at += 8) {
			if (bytes[at] != 1 || get_u64(bytes + at + 1) > last_tag)
				continue;
			fill_payload(want, sizeof want, get_u64(bytes + at + 1));
			found |= !memcmp(bytes + at, want, sizeof want);
		}
	}
	free(bytes);
	return found;
}

static void finish_requests(struct fixture *fx)
{
	while (fx->in_flight && !fx->crashed)
		step(fx);
}

static void checkpoint_all(struct fixture *fx)
{
	finish_requests(fx);
	for (uint32_t s = 0; s < SHARDS && !fx->crashed; s++) {
		struct shard_model *m = &fx->shard[s];
		struct req *q;

		if (m->checkpoint == m->durable_last)
			continue;
		q = xcalloc(1, sizeof *q);
		q->fx = fx;
		q->checkpoint = m->checkpoint = m->durable_last;
		q->r = (struct journal_req){ .shard = s,
					     .has_checkpoint = true,
					     .checkpoint_index = m->checkpoint,
					     .checkpoint_term = m->term_of[m->checkpoint],
					     .cb = on_done };
		assert_int_equal(journal_submit(fx->j, &q->r), 0);
		track_request(fx, q);
	}
	finish_requests(fx);
}

static void write_randomly(struct fixture *fx, unsigned requests)
{
	for (unsigned i = 0; i < requests && !fx->crashed; i++) {
		submit_random_request(fx);
		if (i % 8 == 7)
			checkpoint_all(fx);
	}
	checkpoint_all(fx);
}

/* Returns true if the purge ends within 200 steps. A `busy` journal is written meanwhile. */
static bool run_purge(struct fixture *fx, uint64_t mark, bool busy)
{
	for (unsigned i = 0; i < 200 && !fx->crashed && !journal_is_purged(fx->j, mark); i++) {
		if (busy && rand_below(&fx->rand, 2))
			submit_random_request(fx);
		journal_flush(fx->j);
		journal_continue_purge(fx->j);
		if (busy)
			write_randomly(fx, (unsigned)rand_below(&fx->rand, 20));
		while (!busy && sim_step(&fx->sim, &(int){ 0 }))
			;
	}
	return !fx->crashed && journal_is_purged(fx->j, mark);
}

static void test_purge_destroys_earlier_payloads_and_survives_crashes(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned completed = 0, interrupted = 0;

	(void)state;
	for (uint64_t seed = 1; seed <= 60; seed++) {
		fixture_init(fx, seed);
		for (unsigned round = 0; round < 6; round++) {
			uint64_t last_tag;
			bool purged;

			write_randomly(fx, 10 + (unsigned)rand_below(&fx->rand, 200));
			last_tag = tags;
			assert_true(has_payload_up_to(fx, last_tag));
			disk_sim_crash_at(fx->ds, 1 + rand_below(&fx->rand, seed % 2 ? 200 : 40),
					  on_crash, fx);
			purged = run_purge(fx, journal_request_purge(fx->j), seed % 2);
			assert_true(purged || fx->crashed);
			disk_sim_crash_at(fx->ds, 0, NULL, NULL);
			fx->crashed = true;
			assert_int_equal(restart(fx).code, 0);
			fx->crashed = false;
			verify_and_resync_model(fx);
			assert_false(purged && has_payload_up_to(fx, last_tag));
			completed += purged;
			interrupted += !purged;
		}
		fixture_free(fx);
	}
	print_message("%u purges completed, %u were interrupted\n", completed, interrupted);
	assert_true(completed > 60 && interrupted > 60);
	free(fx);
}

static void advance_clock(struct fixture *fx, uint64_t us)
{
	fx->sim.now_us += us;
	journal_tick(fx->j, fx->sim.now_us);
}

static void test_purge_waits_for_its_delay_for_followers_and_for_backups(void **state)
{
	const uint64_t delay_us = JOURNAL_KEEP_MIN_US;
	struct fixture *fx = xmalloc(sizeof *fx);
	uint64_t mark, ops;

	(void)state;
	fixture_init(fx, 1);
	fx->cfg.purge_delay_us = delay_us;
	assert_int_equal(restart(fx).code, 0);
	write_randomly(fx, 20);
	advance_clock(fx, delay_us);
	assert_false(run_purge(fx, 1, false)); /* nothing was requested */
	ops = disk_sim_ops_done(fx->ds);
	mark = journal_request_purge(fx->j);
	assert_false(run_purge(fx, mark, false));
	assert_int_equal(disk_sim_ops_done(fx->ds), ops);

	journal_hold(fx->j, 0, 1);
	advance_clock(fx, delay_us);
	assert_false(run_purge(fx, mark, false));
	assert_int_equal(journal_shard(fx->j, 0)->first_index, 1);
	journal_keep_recent(fx->j, fx->sim.now_us);
	advance_clock(fx, delay_us);
	assert_false(run_purge(fx, mark, false));
	assert_int_equal(journal_shard(fx->j, 0)->first_index, 1);
	advance_clock(fx, JOURNAL_KEEP_LEASE_US);
	assert_true(run_purge(fx, mark, false)); /* in spite of the follower */

	/* The next purge waits again, and does not enlarge the ring. */
	journal_continue_purge(fx->j);
	mark = journal_request_purge(fx->j);
	assert_false(run_purge(fx, mark, false));
	advance_clock(fx, delay_us);
	assert_true(run_purge(fx, mark, false));
	assert_int_equal(journal_ring(fx->j)->n_files, 2);
	fixture_free(fx);
	free(fx);
}

/* ---- Corruption -------------------------------------------------------------------------- */

/* Writes n entries, alternating between shards 0 and 1, each in its own commit batch. */
static void write_entries(struct fixture *fx, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++) {
		struct req *q = xcalloc(1, sizeof *q);
		struct shard_model *m = &fx->shard[i % 2];
		struct entry *e = entry_new(i % 2, 600);

		fill_payload(entry_payload(e), 600, i);
		e->term = 1;
		e->index = ++m->last;
		q->fx = fx;
		q->r.shard = i % 2;
		q->r.entries = &e;
		q->r.n_entries = 1;
		q->r.cb = on_done;
		q->last = m->last;
		assert_int_equal(journal_submit(fx->j, &q->r), 0);
		entry_unref(e);
		track_request(fx, q);
		while (fx->in_flight)
			step(fx);
	}
}

static void test_corruption_marks_only_the_affected_shard_faulty(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	uint64_t off = JF_HEADER + 4 * JF_BLOCK; /* the fifth batch, which belongs to shard 0 */
	struct err e = { 0 };
	struct entry *entry;

	(void)state;
	fixture_init(fx, 5);
	write_entries(fx, 12);
	assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl", off + 200, 3));
	e = restart(fx);
	assert_int_equal(e.code, 0);
	assert_true(journal_shard(fx->j, 0)->faulty);
	assert_non_null(strstr(journal_shard(fx->j, 0)->fault_reason, "batch 5"));
	assert_false(journal_shard(fx->j, 1)->faulty);
	assert_int_equal(journal_shard(fx->j, 1)->last_index, 6);
	assert_int_equal(journal_read(fx->j, 1, 6, &entry, &e), 0);
	entry_unref(entry);
	/* Restoring the bit restores all entries, which shows that nothing was truncated. */
	assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl", off + 200, 3));
	e = restart(fx);
	assert_int_equal(e.code, 0);
	assert_false(journal_shard(fx->j, 0)->faulty);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, 6);
	fixture_free(fx);
	free(fx);
}

/* Records that the shard's replica was removed: an install at index 0. */
static void write_removal(struct fixture *fx, uint32_t shard, uint32_t generation)
{
	struct req *q = xcalloc(1, sizeof *q);

	q->fx = fx;
	q->r.shard = shard;
	q->r.install_generation = generation;
	q->r.cb = on_done;
	assert_int_equal(journal_submit(fx->j, &q->r), 0);
	track_request(fx, q);
	while (fx->in_flight)
		step(fx);
}

/* Corruption that precedes a replica's removal record affects only the removed replica. It no
 * longer makes the shard faulty, either immediately or after a restart. */
static void test_corruption_before_replica_removal_is_ignored(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	uint64_t off = JF_HEADER + 4 * JF_BLOCK; /* the fifth batch, which belongs to shard 0 */
	struct err e = { 0 };
	unsigned in_header;

	(void)state;
	for (in_header = 0; in_header < 2; in_header++) {
		fixture_init(fx, 5);
		write_entries(fx, 12);
		/* Corrupt one record of shard 0, or the batch header, which affects all shards. */
		assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl",
					  off + (in_header ? 9 : 200), 3));
		e = restart(fx);
		assert_int_equal(e.code, 0);
		assert_true(journal_shard(fx->j, 0)->faulty);
		assert_int_equal(journal_shard(fx->j, 1)->faulty, in_header);
		write_removal(fx, 0, 3);
		assert_false(journal_shard(fx->j, 0)->faulty);
		fx->shard[0].last = 0;
		fx->shard[1].last = 6;
		e = restart(fx);
		assert_int_equal(e.code, 0);
		assert_false(journal_shard(fx->j, 0)->faulty);
		assert_int_equal(journal_shard(fx->j, 0)->last_index, 0);
		assert_int_equal(journal_shard(fx->j, 0)->generation, 3);
		/* The other shard's status is unchanged. */
		assert_int_equal(journal_shard(fx->j, 1)->faulty, in_header);
		/* Corruption after the removal record makes the shard faulty again. */
		write_entries(fx, 4);
		assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl",
					  JF_HEADER + 13 * JF_BLOCK + 200, 3));
		e = restart(fx);
		assert_int_equal(e.code, 0);
		assert_true(journal_shard(fx->j, 0)->faulty);
		fixture_free(fx);
	}
	free(fx);
}

static void test_torn_tail_is_discarded(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	struct journal_stats st;
	struct err e;

	(void)state;
	fixture_init(fx, 6);
	write_entries(fx, 5);
	/* Corruption in the last batch is indistinguishable from an interrupted write. */
	assert_true(
		disk_sim_flip(fx->ds, "journal/00000000.jnl", JF_HEADER + 4 * JF_BLOCK + 300, 1));
	e = restart(fx);
	assert_int_equal(e.code, 0);
	journal_stats(fx->j, &st);
	assert_int_equal(st.torn_tails, 1);
	assert_false(journal_shard(fx->j, 0)->faulty);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, 2);
	assert_int_equal(journal_shard(fx->j, 1)->last_index, 2);
	fixture_free(fx);
	free(fx);
}

static void test_newer_format_version_is_rejected(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	struct err e;

	(void)state;
	fixture_init(fx, 7);
	write_entries(fx, 3);
	/* Change the format version from 1 to 3. */
	assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl", 8, 1));
	e = restart(fx);
	assert_int_equal(e.code, ERR_VERSION);
	assert_non_null(strstr(e.msg, "nothing was changed"));
	fx->j = NULL;
	fixture_free(fx);
	free(fx);
}

static void write_vote(struct fixture *fx, uint64_t term, uint64_t vote)
{
	struct req *q = xcalloc(1, sizeof *q);

	q->fx = fx;
	q->r.has_vote = true;
	q->r.term = q->term = term;
	q->r.vote = q->vote = vote;
	q->r.cb = on_done;
	assert_int_equal(journal_submit(fx->j, &q->r), 0);
	track_request(fx, q);
	while (fx->in_flight)
		step(fx);
}

/* When the ring is full, a vote can overtake an older one that is queued together with entries.
 * The older vote must not roll back the term or the vote. */
static void test_stale_vote_does_not_override_newer_vote(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned round;
	struct err e;

	(void)state;
	fixture_init(fx, 9);
	write_vote(fx, 7, 2);
	write_vote(fx, 7, 0);
	write_vote(fx, 6, 3);
	for (round = 0; round < 2; round++) {
		assert_int_equal(journal_shard(fx->j, 0)->term, 7);
		assert_int_equal(journal_shard(fx->j, 0)->vote, 2);
		e = restart(fx);
		assert_int_equal(e.code, 0);
	}
	write_vote(fx, 8, 0);
	assert_int_equal(journal_shard(fx->j, 0)->vote, 0);
	fixture_free(fx);
	free(fx);
}

static void count_event(void *arg, const struct journal_walk_event *ev)
{
	unsigned *n = arg;

	n[ev->kind]++;
	if (ev->kind == JW_FILE && ev->corruption)
		n[JW_FILE]--; /* an unused file has no valid header */
}

static void test_walk_reports_records_and_corruption(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned n[4] = { 0 };
	struct err e;

	(void)state;
	fixture_init(fx, 8);
	write_entries(fx, 12);
	assert_int_equal(journal_walk(fx->disk, "journal", count_event, n, &e), 0);
	assert_int_equal(n[JW_FILE], 1);
	assert_int_equal(n[JW_BATCH], 12);
	assert_int_equal(n[JW_RECORD], 12);
	assert_int_equal(n[JW_CORRUPTION], 0);
	assert_true(
		disk_sim_flip(fx->ds, "journal/00000000.jnl", JF_HEADER + 4 * JF_BLOCK + 200, 3));
	memset(n, 0, sizeof n);
	assert_int_equal(journal_walk(fx->disk, "journal", count_event, n, &e), 0);
	assert_int_equal(n[JW_RECORD], 11);
	assert_int_equal(n[JW_CORRUPTION], 1);
	fixture_free(fx);
	free(fx);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_acknowledged_writes_survive_crashes),
		cmocka_unit_test(test_writes_survive_crashes_while_ring_shrinks),
		cmocka_unit_test(test_purge_destroys_earlier_payloads_and_survives_crashes),
		cmocka_unit_test(test_purge_waits_for_its_delay_for_followers_and_for_backups),
		cmocka_unit_test(test_corruption_marks_only_the_affected_shard_faulty),
		cmocka_unit_test(test_corruption_before_replica_removal_is_ignored),
		cmocka_unit_test(test_torn_tail_is_discarded),
		cmocka_unit_test(test_newer_format_version_is_rejected),
		cmocka_unit_test(test_stale_vote_does_not_override_newer_vote),
		cmocka_unit_test(test_walk_reports_records_and_corruption),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
