/* Tests the journal when its ring of files is full: which requests take priority, which free space,
 * and when the ring grows. A shard "pins" a file, preventing its reuse, while the file holds
 * entries above the shard's checkpoint index. */
#include "base/server/logf.h"
#include "tests/unit/log/journal_fixture.h"

static void count_completion(struct journal_req *r)
{
	if (r->arg)
		++*(unsigned *)r->arg;
}

static void write_queue(struct fixture *fx)
{
	do
		journal_flush(fx->j);
	while (sim_step(&fx->sim, &(int){ 0 }));
}

/* The journal stalls only when the first queued request does not fit. It must write as much of the
 * queue as it can, because those requests may lead to space being freed. */
static void test_journal_stalls_only_when_next_request_does_not_fit(void **state)
{
	enum { REQS = 400, LEN_MAX = 40000 };
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 20; seed++) {
		struct fixture *fx = xmalloc(sizeof *fx);
		struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
		const struct jreq_priv *first;
		uint64_t end, last[2] = { 0 };
		unsigned n = 0;

		fixture_init(fx, seed);
		end = fx->cfg.file_size / 4 * 3;
		for (;;) {
			uint32_t len = 500 + (uint32_t)rand_below(&fx->rand, LEN_MAX);
			/* Only shard 0 writes to the first file, and so pins it. */
			uint32_t shard = journal_ring(fx->j)->cur && journal_ring(fx->j)->cur < 8;
			struct entry *e = entry_new(shard, len);
			int rv;

			assert_true(n < REQS);
			fill_payload(entry_payload(e), len, n);
			e->term = 1;
			e->index = last[shard] + 1;
			reqs[n] = (struct journal_req){ .shard = shard,
							.entries = &e,
							.n_entries = 1,
							.cb = count_completion };
			rv = journal_submit(fx->j, &reqs[n]);
			entry_unref(e);
			n += !rv;
			last[shard] += !rv;
			if (!rv && rand_below(&fx->rand, 9))
				continue;
			write_queue(fx);
			if (rv && journal_queue(fx->j)->head)
				break;
		}
		assert_true(journal_stalled(fx->j));
		first = jreq_priv(journal_queue(fx->j)->head);
		if (journal_ring(fx->j)->cur_off + jf_round(first->bytes + JB_HEADER + JB_ROW) <=
		    end)
			fail_msg("seed %" PRIu64 ": %" PRIu64
				 " queued bytes would fit at offset %" PRIu64 " of %" PRIu64,
				 seed, first->bytes, journal_ring(fx->j)->cur_off, end);
		fixture_free(fx);
		free(reqs);
		free(fx);
	}
}

/* Truncated entries no longer pin a file. A truncation therefore overtakes requests that are
 * waiting for space, except earlier requests of its own shard. */
static void test_truncation_frees_space_in_full_ring(void **state)
{
	enum { REQS = 2000, LEN = 3000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct journal_req truncation[2] = {
		{ .shard = 0, .truncate_from = 1, .cb = count_completion },
		{ .shard = 1, .truncate_from = 1, .cb = count_completion }
	};
	struct fixture *fx = xmalloc(sizeof *fx);
	uint64_t last[2] = { 0 };
	unsigned n = 0, done = 0;

	(void)state;
	fixture_init(fx, 3);
	while (!journal_queue(fx->j)->head) {
		struct entry *e;
		uint32_t shard = journal_ring(fx->j)->n_files == 8 &&
						 journal_ring(fx->j)->cur == 7 &&
						 journal_ring(fx->j)->cur_off > 150000 ?
					 0 :
					 1;

		assert_true(n < REQS);
		e = entry_new(shard, LEN);
		fill_payload(entry_payload(e), LEN, n);
		e->term = 1;
		e->index = ++last[shard];
		reqs[n] = (struct journal_req){ .shard = shard,
						.entries = &e,
						.n_entries = 1,
						.cb = count_completion,
						.arg = &done };
		assert_int_equal(journal_submit(fx->j, &reqs[n++]), 0);
		entry_unref(e);
		write_queue(fx);
	}
	assert_int_equal(done, n - 1);
	truncation[0].arg = truncation[1].arg = &done;
	assert_int_equal(journal_submit(fx->j, &truncation[0]), 0);
	write_queue(fx);
	assert_int_equal(done, n - 1);
	assert_int_equal(journal_submit(fx->j, &truncation[1]), 0);
	write_queue(fx);
	assert_int_equal(done, n + 2);
	assert_true(journal_idle(fx->j));
	assert_int_equal(journal_shard(fx->j, 0)->last_index, 0);
	assert_int_equal(journal_shard(fx->j, 1)->last_index, 0);
	fixture_free(fx);
	free(reqs);
	free(fx);
}

static void run_until_idle(struct fixture *fx)
{
	write_queue(fx);
}

static int submit_entry(struct fixture *fx, struct journal_req *r, uint32_t shard, uint64_t index,
			uint32_t len, unsigned *done)
{
	struct entry *e = entry_new(shard, len);
	int rv;

	fill_payload(entry_payload(e), len, (unsigned)index);
	e->term = 1;
	e->index = index;
	*r = (struct journal_req){
		.shard = shard, .entries = &e, .n_entries = 1, .cb = count_completion, .arg = done
	};
	rv = journal_submit(fx->j, r);
	entry_unref(e);
	return rv;
}

/* The shard that pins the oldest file may need to append new entries to commit its old ones. Its
 * entries overtake those of other shards and may use part of the reserved space. The rest of that
 * space stays available for votes and checkpoints. */
static void test_pinning_shard_has_priority(void **state)
{
	enum { REQS = 2000, LEN = 8000, BIG = 60000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct journal_req pinned[16], vote[16],
		checkpoint[2] = {
			{ .shard = 0,
			  .has_checkpoint = true,
			  .checkpoint_term = 1,
			  .cb = count_completion },
			{ .shard = 1,
			  .has_checkpoint = true,
			  .checkpoint_term = 1,
			  .cb = count_completion },
		};
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned n = 0, done = 0, freed = 0, votes = 0, own_votes = 0, k;
	uint64_t last = 0;

	(void)state;
	fixture_init(fx, 4);
	/* Shard 0 writes the first entry. Shard 1 fills the rest of the ring and checkpoints most
	 * of its entries. */
	assert_int_equal(submit_entry(fx, &pinned[0], 0, 1, LEN, &done), 0);
	run_until_idle(fx);
	assert_int_equal(done, 1);
	while (!journal_queue(fx->j)->head) {
		assert_true(n < REQS);
		assert_int_equal(submit_entry(fx, &reqs[n++], 1, ++last,
					      journal_ring(fx->j)->cur == 7 ? BIG : LEN, NULL),
				 0);
		run_until_idle(fx);
		if (journal_ring(fx->j)->cur != 7 || checkpoint[1].checkpoint_index)
			continue;
		checkpoint[1].checkpoint_index = last - 1;
		assert_int_equal(journal_submit(fx->j, &checkpoint[1]), 0);
		run_until_idle(fx);
	}
	assert_true(journal_stalled(fx->j));
	assert_int_equal(journal_pinned_by(fx->j), 0);
	assert_int_equal(submit_entry(fx, &reqs[n], 1, last + 1, LEN, NULL), ERR_FULL);
	/* Shard 0's entries are accepted while they fit. The next one is rejected, not queued. */
	for (k = 1; !submit_entry(fx, &pinned[k], 0, k + 1, LEN, &done); k++) {
		run_until_idle(fx);
		assert_int_equal(done, k + 1);
		assert_true(k < 15);
	}
	assert_true(k > 1);
	assert_true(journal_ring(fx->j)->cur_off <= fx->cfg.file_size / 16 * 13);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, k);
	assert_int_equal(journal_shard(fx->j, 1)->last_index, last - 1);
	/* Votes of other shards eventually stall, but a vote of shard 0 is still written. */
	for (k = 0; k < 15 && votes == k; k++) {
		vote[k] = (struct journal_req){ .shard = 1,
						.has_vote = true,
						.term = 2 + k,
						.vote = 1,
						.cb = count_completion,
						.arg = &votes };
		assert_int_equal(journal_submit(fx->j, &vote[k]), 0);
		run_until_idle(fx);
	}
	assert_true(votes > 1 && votes < 15);
	vote[15] = (struct journal_req){ .shard = 0,
					 .has_vote = true,
					 .term = 2,
					 .vote = 1,
					 .cb = count_completion,
					 .arg = &own_votes };
	assert_int_equal(journal_submit(fx->j, &vote[15]), 0);
	run_until_idle(fx);
	assert_int_equal(own_votes, 1);
	assert_int_equal(votes, k - 1);
	/* Once shard 0 checkpoints its entries, it no longer pins the file. */
	checkpoint[0].checkpoint_index = journal_shard(fx->j, 0)->last_index;
	checkpoint[0].arg = &freed;
	assert_int_equal(journal_submit(fx->j, &checkpoint[0]), 0);
	run_until_idle(fx);
	assert_int_equal(freed, 1);
	assert_int_not_equal(journal_pinned_by(fx->j), 0);
	fixture_free(fx);
	free(reqs);
	free(fx);
}

/* The pinning shard's queued entries are split into several batches, so that the record count in a
 * batch header does not overflow. */
static void test_priority_entries_are_split_into_batches(void **state)
{
	enum { REQS = 70, EACH = 1000, MIB = 1 << 20 };
	struct journal_req *reqs = xcalloc(REQS + 32, sizeof *reqs);
	struct journal_req checkpoint = {
		.shard = 1, .has_checkpoint = true, .checkpoint_term = 1, .cb = count_completion
	};
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned done = 0, n = REQS, i, k;
	struct entry *e[EACH];
	uint64_t last = 0;

	(void)state;
	fixture_init_sized(fx, 5, 16 * MIB, 2, 64 * MIB);
	/* Shard 0 writes the first entry, then shard 1 fills the ring into its second file. */
	assert_int_equal(submit_entry(fx, &reqs[n++], 0, 1, 9, NULL), 0);
	run_until_idle(fx);
	while (journal_ring(fx->j)->cur != 1 || journal_ring(fx->j)->cur_off < 5 * MIB) {
		assert_int_equal(submit_entry(fx, &reqs[n++], 1, ++last, MIB, NULL), 0);
		run_until_idle(fx);
	}
	checkpoint.checkpoint_index = last;
	assert_int_equal(journal_submit(fx->j, &checkpoint), 0);
	run_until_idle(fx);
	for (i = 0; i < 5; i++)
		assert_int_equal(submit_entry(fx, &reqs[n++], 1, ++last, MIB, NULL), 0);
	for (k = 0; k < REQS; k++) {
		for (i = 0; i < EACH; i++) {
			e[i] = entry_new(0, 1);
			*entry_payload(e[i]) = 1;
			e[i]->term = 1;
			e[i]->index = 2 + k * EACH + i;
		}
		reqs[k] = (struct journal_req){
			.entries = e, .n_entries = EACH, .cb = count_completion, .arg = &done
		};
		assert_int_equal(journal_submit(fx->j, &reqs[k]), 0);
		for (i = 0; i < EACH; i++)
			entry_unref(e[i]);
	}
	run_until_idle(fx);
	assert_int_equal(done, REQS);
	assert_int_equal(restart(fx).code, 0);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, 1 + REQS * EACH);
	fixture_free(fx);
	free(reqs);
	free(fx);
}

static void ignore_timer(void *arg)
{
	(void)arg;
}

static void advance_time(struct fixture *fx, uint64_t us)
{
	sim_after(&fx->sim, 0, us, ignore_timer, NULL);
	run_until_idle(fx);
}

/* A ring that stays full for several seconds grows, up to twice its size plus the queue limit. It
 * shrinks again once checkpoints have freed the space. */
static void test_full_ring_grows_and_shrinks_again(void **state)
{
	enum { REQS = 4000, LEN = 8000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct fixture *fx = xmalloc(sizeof *fx);
	struct journal_stats st;
	unsigned n = 0, tries;
	uint64_t last = 0, t;
	struct err e;

	(void)state;
	fixture_init(fx, 11);
	for (tries = 0; tries < 400 && n < REQS; tries++) {
		t = fx->sim.now_us;
		while (n < REQS && !submit_entry(fx, &reqs[n], 0, last + 1, LEN, NULL)) {
			n++;
			last++;
			run_until_idle(fx);
			if (tries)
				journal_tick(fx->j, fx->sim.now_us);
		}
		journal_stats(fx->j, &st);
		if (!tries) {
			assert_int_equal(st.files, 8);
			for (t += 4000000; fx->sim.now_us < t;) {
				journal_tick(fx->j, fx->sim.now_us);
				advance_time(fx, 100000);
				submit_entry(fx, &reqs[n], 0, last + 1, LEN, NULL);
			}
			journal_stats(fx->j, &st);
			assert_int_equal(st.files, 8);
		}
		journal_tick(fx->j, fx->sim.now_us);
		advance_time(fx, 150000);
	}
	journal_stats(fx->j, &st);
	assert_int_equal(st.files, 20); /* twice the 8 files, plus the queue */
	e = restart(fx);
	assert_int_equal(e.code, 0);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, last);
	/* Once half of the ring is free, each checkpoint removes at most one file. */
	for (tries = 1; tries <= 40; tries++) {
		uint64_t files = st.files;

		reqs[0] = (struct journal_req){ .has_checkpoint = true,
						.checkpoint_term = 1,
						.checkpoint_index = last * tries / 40,
						.cb = count_completion };
		assert_int_equal(journal_submit(fx->j, &reqs[0]), 0);
		run_until_idle(fx);
		journal_stats(fx->j, &st);
		assert_true(st.files == files || st.files == files - 1);
		assert_true(tries > 15 || st.files == 20);
	}
	assert_int_equal(st.files, 8);
	e = restart(fx);
	assert_int_equal(e.code, 0);
	assert_int_equal(journal_shard(fx->j, 0)->last_index, last);
	journal_stats(fx->j, &st);
	assert_int_equal(st.files, 8);
	fixture_free(fx);
	free(reqs);
	free(fx);
}

/* Shutdown waits for journal_idle(), which must be false while a file is being added: the helper
 * thread still uses memory that closing the journal would free. */
static void test_growing_ring_is_not_idle(void **state)
{
	enum { REQS = 400, LEN = 8000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct fixture *fx = xmalloc(sizeof *fx);
	unsigned n, grows = 0;

	(void)state;
	fixture_init(fx, 12);
	for (n = 0; n < REQS; n++) {
		if (submit_entry(fx, &reqs[n], 0, n + 1, LEN, NULL))
			break;
		journal_flush(fx->j);
		do {
			if (jring_is_resizing(journal_ring(fx->j))) {
				struct journal_stats stats;

				journal_stats(fx->j, &stats);
				assert_false(journal_idle(fx->j));
				grows += stats.syncs == stats.batches &&
					 !journal_queue(fx->j)->head;
			}
		} while (sim_step(&fx->sim, &(int){ 0 }));
		assert_true(journal_idle(fx->j) || journal_queue(fx->j)->head);
	}
	assert_true(grows);
	fixture_free(fx);
	free(reqs);
	free(fx);
}

static void write_control(struct fixture *fx, struct journal_req r)
{
	r.cb = count_completion;
	assert_int_equal(journal_submit(fx->j, &r), 0);
	run_until_idle(fx);
}

static void write_checkpoint(struct fixture *fx, uint32_t shard)
{
	write_control(fx, (struct journal_req){
				  .shard = shard,
				  .has_checkpoint = true,
				  .checkpoint_index = journal_shard(fx->j, shard)->last_index,
				  .checkpoint_term = 1 });
}

static void write_entry(struct fixture *fx, uint32_t shard)
{
	struct journal_req r;

	assert_int_equal(submit_entry(fx, &r, shard, journal_shard(fx->j, shard)->last_index + 1,
				      2000, NULL),
			 0);
	run_until_idle(fx);
}

static void test_checkpoints_are_requested_before_the_ring_is_nearly_full(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);

	(void)state;
	fixture_init(fx, 1);
	while (journal_ring(fx->j)->n_files < 8)
		write_entry(fx, 0);
	write_checkpoint(fx, 0);
	for (unsigned i = 0; i < 2000; i++) {
		write_entry(fx, i % SHARDS);
		assert_false(journal_nearly_full(fx->j));
		if (journal_pinned_by(fx->j) != UINT32_MAX)
			write_checkpoint(fx, journal_pinned_by(fx->j));
	}
	fixture_free(fx);
	free(fx);
}

/* Fills one more file with entries that a checkpoint covers. */
static void fill_file(struct fixture *fx)
{
	uint64_t seq = journal_ring(fx->j)->next_file_seq;

	while (journal_ring(fx->j)->next_file_seq == seq) {
		write_entry(fx, 0);
		write_checkpoint(fx, 0);
	}
}

/* Fills enough files to recycle all that are not held. Returns true if the entry remains. */
static bool survives_recycling(struct fixture *fx, uint64_t index)
{
	for (unsigned i = journal_ring(fx->j)->n_files + 1; i; i--)
		fill_file(fx);
	return journal_term(fx->j, 0, index) != 0;
}

static void test_entries_are_kept_for_a_backup_until_it_advances_or_its_lease_ends(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	uint64_t recent;

	(void)state;
	fixture_init_sized(fx, 1, 256u << 10, 200, 1u << 20);
	journal_keep_recent(fx->j, fx->sim.now_us);
	fill_file(fx);
	assert_true(survives_recycling(fx, 1));

	recent = journal_shard(fx->j, 0)->last_index + 1;
	journal_keep_recent(fx->j, fx->sim.now_us + JOURNAL_KEEP_MIN_US);
	assert_true(survives_recycling(fx, 1));
	journal_keep_recent(fx->j, fx->sim.now_us + 3 * JOURNAL_KEEP_MIN_US);
	journal_keep_recent(fx->j, fx->sim.now_us + 3 * JOURNAL_KEEP_MIN_US + 1);
	assert_false(survives_recycling(fx, 1));
	assert_int_not_equal(journal_term(fx->j, 0, recent), 0);

	journal_tick(fx->j, fx->sim.now_us + 4 * JOURNAL_KEEP_MIN_US + JOURNAL_KEEP_LEASE_US);
	assert_false(survives_recycling(fx, recent));
	fixture_free(fx);
	free(fx);
}

/* Shard 0 has one entry in the first file, which is never checkpointed. `discard` is written to the
 * same file or to the next. Returns true if damage to a later batch of the first file, as from a
 * power failure during its recycling, makes a shard faulty. */
static bool torn_reuse_causes_fault(struct journal_req discard, bool in_same_file)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	bool faulty;

	fixture_init(fx, 1);
	write_entry(fx, 0);
	if (in_same_file)
		write_control(fx, discard);
	while (journal_ring(fx->j)->cur == 0)
		write_entry(fx, 1);
	if (!in_same_file)
		write_control(fx, discard);
	write_checkpoint(fx, 1);
	assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl", JF_HEADER + JF_BLOCK + 8, 0));
	assert_int_equal(restart(fx).code, 0);
	faulty = journal_shard(fx->j, 0)->faulty || journal_shard(fx->j, 1)->faulty;
	fixture_free(fx);
	free(fx);
	return faulty;
}

static void test_torn_reuse_of_a_file_with_discarded_entries_is_not_corruption(void **state)
{
	const struct journal_req truncate = { .truncate_from = 1 };
	const struct journal_req remove = { .install_generation = 2 };
	const struct journal_req keep = { .has_vote = true, .term = 1 };

	(void)state;
	for (int in_same_file = 0; in_same_file <= 1; in_same_file++) {
		assert_false(torn_reuse_causes_fault(truncate, in_same_file));
		assert_false(torn_reuse_causes_fault(remove, in_same_file));
		assert_true(torn_reuse_causes_fault(keep, in_same_file));
	}
}

static void write_random_request(struct fixture *fx)
{
	struct journal_req r = { .shard = (uint32_t)rand_below(&fx->rand, 2) };
	const struct journal_shard *s = journal_shard(fx->j, r.shard);
	uint64_t kind = rand_below(&fx->rand, 12), live = s->last_index - s->checkpoint_index;
	uint64_t index = live ? s->last_index - rand_below(&fx->rand, live) : 0;

	if (kind < 3) {
		write_entry(fx, r.shard);
		return;
	}
	if (kind < 5 && live) {
		r.truncate_from = index;
	} else if (kind == 5 && live) {
		r.has_checkpoint = true;
		r.checkpoint_index = index;
	} else {
		r.has_vote = true;
		r.term = s->term + 1;
		r.shard = kind == 6 ? r.shard : 2; /* Shard 2 only fills the files. */
	}
	write_control(fx, r);
}

static void discard_line(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

/* Corruption of the oldest file can resemble a torn reuse. Each shard must be intact or faulty, or
 * have a gap before its entries, which Raft rejects. */
static void test_corruption_of_the_oldest_file_loses_nothing_silently(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);

	(void)state;
	log_set_sink(discard_line, NULL);
	for (uint64_t seed = 1; seed <= 3000; seed++) {
		struct journal_shard before[2];
		uint64_t block;

		fixture_init_sized(fx, seed, 8 * JF_HEADER, 8, 1u << 20);
		while (journal_ring(fx->j)->cur != 1 ||
		       journal_ring(fx->j)->cur_off < JF_HEADER + 8 * JF_BLOCK)
			write_random_request(fx);
		for (uint32_t i = 0; i < 2; i++)
			before[i] = *journal_shard(fx->j, i);
		block = rand_below(&fx->rand,
				   (journal_ring(fx->j)->files[0].end - JF_HEADER) / JF_BLOCK);
		assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl",
					  JF_HEADER + block * JF_BLOCK + 8, 0));
		if (seed % 4 == 0)
			assert_true(disk_sim_flip(fx->ds, "journal/00000001.jnl", 40, 0));
		assert_int_equal(restart(fx).code, 0);
		for (uint32_t i = 0; i < 2; i++) {
			const struct journal_shard *s = journal_shard(fx->j, i);

			if (s->faulty || (journal_ring(fx->j)->shards[i].n &&
					  s->first_index > before[i].checkpoint_index + 1))
				continue;
			assert_int_equal(s->term, before[i].term);
			assert_true(s->last_index <= before[i].last_index);
			for (uint64_t k = before[i].last_index; k > before[i].checkpoint_index; k--)
				assert_int_equal(journal_term(fx->j, i, k), 1);
		}
		fixture_free(fx);
	}
	log_set_sink(NULL, NULL);
	free(fx);
}

/* Returns the number of syncs with which a file of 8 MiB is added. */
static uint64_t count_syncs_of_growth(bool becomes_urgent)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	struct disk_sim_stats before, after;

	fixture_init_sized(fx, 1, 8u << 20, 4, 1u << 20);
	disk_sim_stats(fx->ds, &before);
	jring_grow(journal_ring(fx->j), false);
	jring_grow(journal_ring(fx->j), becomes_urgent);
	run_until_idle(fx);
	assert_int_equal(journal_ring(fx->j)->n_files, 2);
	disk_sim_stats(fx->ds, &after);
	fixture_free(fx);
	free(fx);
	return after.syncs - before.syncs;
}

static void test_preallocation_syncs_small_steps_unless_urgent(void **state)
{
	(void)state;
	assert_in_range(count_syncs_of_growth(false), 64, 65);
	assert_in_range(count_syncs_of_growth(true), 4, 5);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_journal_stalls_only_when_next_request_does_not_fit),
		cmocka_unit_test(test_truncation_frees_space_in_full_ring),
		cmocka_unit_test(test_pinning_shard_has_priority),
		cmocka_unit_test(test_priority_entries_are_split_into_batches),
		cmocka_unit_test(test_full_ring_grows_and_shrinks_again),
		cmocka_unit_test(
			test_entries_are_kept_for_a_backup_until_it_advances_or_its_lease_ends),
		cmocka_unit_test(test_growing_ring_is_not_idle),
		cmocka_unit_test(test_checkpoints_are_requested_before_the_ring_is_nearly_full),
		cmocka_unit_test(
			test_torn_reuse_of_a_file_with_discarded_entries_is_not_corruption),
		cmocka_unit_test(test_corruption_of_the_oldest_file_loses_nothing_silently),
		cmocka_unit_test(test_preallocation_syncs_small_steps_unless_urgent),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
