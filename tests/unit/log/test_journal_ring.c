/* The journal's ring when it is full: what is written first, what makes room, and
 * when it grows. */
#include "tests/unit/log/journal_fixture.h"

static void on_filled(struct journal_req *r)
{
	if (r->arg)
		++*(unsigned *)r->arg;
}

/* What waits before a full ring is written as far as it goes: the first of it may be
 * what makes room. */
static void test_a_full_ring_is_filled(void **state)
{
	enum { REQS = 400, LEN_MAX = 40000 };
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 20; seed++) {
		struct world *w = xmalloc(sizeof *w);
		struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
		const struct jreq_priv *first;
		uint64_t end, last[2] = { 0 };
		unsigned n = 0;

		world_init(w, seed);
		end = w->cfg.file_size / 4 * 3;
		for (;;) {
			uint32_t len = 500 + (uint32_t)rand_below(&w->rand, LEN_MAX);
			/* The first file's shard, and it alone, pins it. */
			uint32_t shard = w->j->cur && w->j->cur < 8;
			struct entry *e = entry_new(shard, len);
			int rv;

			assert_true(n < REQS);
			payload_of(entry_payload(e), len, n);
			e->term = 1;
			e->index = last[shard] + 1;
			reqs[n] = (struct journal_req){
				.shard = shard, .entries = &e, .n_entries = 1, .cb = on_filled
			};
			rv = journal_submit(w->j, &reqs[n]);
			entry_unref(e);
			n += !rv;
			last[shard] += !rv;
			if (!rv && rand_below(&w->rand, 9))
				continue;
			journal_flush(w->j);
			while (sim_step(&w->sim, &(int){ 0 }))
				;
			if (rv && w->j->q_head)
				break;
		}
		assert_true(journal_stalled(w->j));
		first = jreq_priv(w->j->q_head);
		if (w->j->cur_off + jf_round(first->bytes + JB_HEADER + JB_ROW) <= end)
			fail_msg("seed %" PRIu64 ": %" PRIu64 " bytes wait at %" PRIu64
				 " of %" PRIu64,
				 seed, first->bytes, w->j->cur_off, end);
		world_free(w);
		free(reqs);
		free(w);
	}
}

/* What a shard voids pins no file: the truncation passes what waits for room, save
 * what its own shard wrote before it. */
static void test_a_truncation_makes_room(void **state)
{
	enum { REQS = 2000, LEN = 3000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct journal_req cut[2] = { { .shard = 0, .truncate_from = 1, .cb = on_filled },
				      { .shard = 1, .truncate_from = 1, .cb = on_filled } };
	struct world *w = xmalloc(sizeof *w);
	uint64_t last[2] = { 0 };
	unsigned n = 0, done = 0;

	(void)state;
	world_init(w, 3);
	while (!w->j->q_head) {
		struct entry *e;
		uint32_t shard = w->j->n_files == 8 && w->j->cur == 7 && w->j->cur_off > 150000 ?
					 0 :
					 1;

		assert_true(n < REQS);
		e = entry_new(shard, LEN);
		payload_of(entry_payload(e), LEN, n);
		e->term = 1;
		e->index = ++last[shard];
		reqs[n] = (struct journal_req){
			.shard = shard, .entries = &e, .n_entries = 1, .cb = on_filled, .arg = &done
		};
		assert_int_equal(journal_submit(w->j, &reqs[n++]), 0);
		entry_unref(e);
		journal_flush(w->j);
		while (sim_step(&w->sim, &(int){ 0 }))
			;
	}
	assert_int_equal(done, n - 1);
	cut[0].arg = cut[1].arg = &done;
	assert_int_equal(journal_submit(w->j, &cut[0]), 0);
	journal_flush(w->j);
	while (sim_step(&w->sim, &(int){ 0 }))
		;
	assert_int_equal(done, n - 1);
	assert_int_equal(journal_submit(w->j, &cut[1]), 0);
	journal_flush(w->j);
	while (sim_step(&w->sim, &(int){ 0 }))
		;
	assert_int_equal(done, n + 2);
	assert_true(journal_idle(w->j));
	assert_int_equal(journal_shard(w->j, 0)->last_index, 0);
	assert_int_equal(journal_shard(w->j, 1)->last_index, 0);
	world_free(w);
	free(reqs);
	free(w);
}

static void settle(struct world *w)
{
	journal_flush(w->j);
	while (sim_step(&w->sim, &(int){ 0 }))
		;
}

static int submit_entry(struct world *w, struct journal_req *r, uint32_t shard, uint64_t index,
			uint32_t len, unsigned *done)
{
	struct entry *e = entry_new(shard, len);
	int rv;

	payload_of(entry_payload(e), len, (unsigned)index);
	e->term = 1;
	e->index = index;
	*r = (struct journal_req){
		.shard = shard, .entries = &e, .n_entries = 1, .cb = on_filled, .arg = done
	};
	rv = journal_submit(w->j, r);
	entry_unref(e);
	return rv;
}

/* Entries of the shard that pins the oldest file are what may commit the ones that pin
 * it: they pass what other shards wait with, into the space kept for marks, and what
 * votes and marks need stays. */
static void test_what_pins_goes_first(void **state)
{
	enum { REQS = 2000, LEN = 8000, BIG = 60000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct journal_req pinned[16], vote[16],
		mark[2] = {
			{ .shard = 0,
			  .has_checkpoint = true,
			  .checkpoint_term = 1,
			  .cb = on_filled },
			{ .shard = 1,
			  .has_checkpoint = true,
			  .checkpoint_term = 1,
			  .cb = on_filled },
		};
	struct world *w = xmalloc(sizeof *w);
	unsigned n = 0, done = 0, freed = 0, votes = 0, own_votes = 0, k;
	uint64_t last = 0;

	(void)state;
	world_init(w, 4);
	/* Shard 0 has the first entry of the ring, and shard 1 all the others, most of
	 * them in a checkpoint. */
	assert_int_equal(submit_entry(w, &pinned[0], 0, 1, LEN, &done), 0);
	settle(w);
	assert_int_equal(done, 1);
	while (!w->j->q_head) {
		assert_true(n < REQS);
		assert_int_equal(
			submit_entry(w, &reqs[n++], 1, ++last, w->j->cur == 7 ? BIG : LEN, NULL),
			0);
		settle(w);
		if (w->j->cur != 7 || mark[1].checkpoint_index)
			continue;
		mark[1].checkpoint_index = last - 1;
		assert_int_equal(journal_submit(w->j, &mark[1]), 0);
		settle(w);
	}
	assert_true(journal_stalled(w->j));
	assert_int_equal(journal_pinned_by(w->j), 0);
	assert_int_equal(submit_entry(w, &reqs[n], 1, last + 1, LEN, NULL), ERR_FULL);
	/* As many as there is room for; the next one is refused, not queued. */
	for (k = 1; !submit_entry(w, &pinned[k], 0, k + 1, LEN, &done); k++) {
		settle(w);
		assert_int_equal(done, k + 1);
		assert_true(k < 15);
	}
	assert_true(k > 1);
	assert_true(w->j->cur_off <= w->cfg.file_size / 16 * 13);
	assert_int_equal(journal_shard(w->j, 0)->last_index, k);
	assert_int_equal(journal_shard(w->j, 1)->last_index, last - 1);
	/* Votes of the others end where one of its own still goes. */
	for (k = 0; k < 15 && votes == k; k++) {
		vote[k] = (struct journal_req){ .shard = 1,
						.has_vote = true,
						.term = 2 + k,
						.vote = 1,
						.cb = on_filled,
						.arg = &votes };
		assert_int_equal(journal_submit(w->j, &vote[k]), 0);
		settle(w);
	}
	assert_true(votes > 1 && votes < 15);
	vote[15] = (struct journal_req){ .shard = 0,
					 .has_vote = true,
					 .term = 2,
					 .vote = 1,
					 .cb = on_filled,
					 .arg = &own_votes };
	assert_int_equal(journal_submit(w->j, &vote[15]), 0);
	settle(w);
	assert_int_equal(own_votes, 1);
	assert_int_equal(votes, k - 1);
	/* Committed, applied and in a checkpoint: the ring goes on. */
	mark[0].checkpoint_index = journal_shard(w->j, 0)->last_index;
	mark[0].arg = &freed;
	assert_int_equal(journal_submit(w->j, &mark[0]), 0);
	settle(w);
	assert_int_equal(freed, 1);
	assert_int_not_equal(journal_pinned_by(w->j), 0);
	world_free(w);
	free(reqs);
	free(w);
}

/* However many of them wait: a group has no more records than its header can count. */
static void test_what_pins_comes_in_groups(void **state)
{
	enum { REQS = 70, EACH = 1000, MIB = 1 << 20 };
	struct journal_req *reqs = xcalloc(REQS + 32, sizeof *reqs);
	struct journal_req mark = {
		.shard = 1, .has_checkpoint = true, .checkpoint_term = 1, .cb = on_filled
	};
	struct world *w = xmalloc(sizeof *w);
	unsigned done = 0, n = REQS, i, k;
	struct entry *e[EACH];
	uint64_t last = 0;

	(void)state;
	world_sized(w, 5, 16 * MIB, 2, 64 * MIB);
	/* The first entry of the ring is shard 0's, and its second file has begun. */
	assert_int_equal(submit_entry(w, &reqs[n++], 0, 1, 9, NULL), 0);
	settle(w);
	while (w->j->cur != 1 || w->j->cur_off < 5 * MIB) {
		assert_int_equal(submit_entry(w, &reqs[n++], 1, ++last, MIB, NULL), 0);
		settle(w);
	}
	mark.checkpoint_index = last;
	assert_int_equal(journal_submit(w->j, &mark), 0);
	settle(w);
	for (i = 0; i < 5; i++)
		assert_int_equal(submit_entry(w, &reqs[n++], 1, ++last, MIB, NULL), 0);
	for (k = 0; k < REQS; k++) {
		for (i = 0; i < EACH; i++) {
			e[i] = entry_new(0, 1);
			*entry_payload(e[i]) = 1;
			e[i]->term = 1;
			e[i]->index = 2 + k * EACH + i;
		}
		reqs[k] = (struct journal_req){
			.entries = e, .n_entries = EACH, .cb = on_filled, .arg = &done
		};
		assert_int_equal(journal_submit(w->j, &reqs[k]), 0);
		for (i = 0; i < EACH; i++)
			entry_unref(e[i]);
	}
	settle(w);
	assert_int_equal(done, REQS);
	assert_int_equal(restart(w).code, 0);
	assert_int_equal(journal_shard(w->j, 0)->last_index, 1 + REQS * EACH);
	world_free(w);
	free(reqs);
	free(w);
}

static void on_passed(void *arg)
{
	(void)arg;
}

static void pass(struct world *w, uint64_t us)
{
	sim_after(&w->sim, 0, us, on_passed, NULL);
	settle(w);
}

/* A ring that stays full, whoever could empty it: after seconds it grows, to twice
 * its size plus the queue and no more; and gives it back when it is emptied at last. */
static void test_a_ring_that_stays_full_grows(void **state)
{
	enum { REQS = 4000, LEN = 8000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct world *w = xmalloc(sizeof *w);
	struct journal_stats st;
	unsigned n = 0, tries;
	uint64_t last = 0, t;
	struct err e;

	(void)state;
	world_init(w, 11);
	for (tries = 0; tries < 400 && n < REQS; tries++) {
		t = w->sim.now_us;
		while (n < REQS && !submit_entry(w, &reqs[n], 0, last + 1, LEN, NULL)) {
			n++;
			last++;
			settle(w);
			if (tries)
				journal_tick(w->j, w->sim.now_us);
		}
		journal_stats(w->j, &st);
		if (!tries) {
			assert_int_equal(st.files, 8);
			for (t += 4000000; w->sim.now_us < t;) {
				journal_tick(w->j, w->sim.now_us);
				pass(w, 100000);
				submit_entry(w, &reqs[n], 0, last + 1, LEN, NULL);
			}
			journal_stats(w->j, &st);
			assert_int_equal(st.files, 8);
		}
		journal_tick(w->j, w->sim.now_us);
		pass(w, 150000);
	}
	journal_stats(w->j, &st);
	assert_int_equal(st.files, 20); /* twice the 8 files, plus the queue */
	e = restart(w);
	assert_int_equal(e.code, 0);
	assert_int_equal(journal_shard(w->j, 0)->last_index, last);
	/* One with each mark, from when half of it is free. */
	for (tries = 1; tries <= 40; tries++) {
		uint64_t files = st.files;

		reqs[0] = (struct journal_req){ .has_checkpoint = true,
						.checkpoint_term = 1,
						.checkpoint_index = last * tries / 40,
						.cb = on_filled };
		assert_int_equal(journal_submit(w->j, &reqs[0]), 0);
		settle(w);
		journal_stats(w->j, &st);
		assert_true(st.files == files || st.files == files - 1);
		assert_true(tries > 15 || st.files == 20);
	}
	assert_int_equal(st.files, 8);
	e = restart(w);
	assert_int_equal(e.code, 0);
	assert_int_equal(journal_shard(w->j, 0)->last_index, last);
	journal_stats(w->j, &st);
	assert_int_equal(st.files, 8);
	world_free(w);
	free(reqs);
	free(w);
}

/* Who stops waits for a file that comes, too: it is written by somebody else's thread
 * into what would be freed. */
static void test_a_growing_ring_is_not_idle(void **state)
{
	enum { REQS = 400, LEN = 8000 };
	struct journal_req *reqs = xcalloc(REQS, sizeof *reqs);
	struct world *w = xmalloc(sizeof *w);
	unsigned n, grows = 0;

	(void)state;
	world_init(w, 12);
	for (n = 0; n < REQS; n++) {
		if (submit_entry(w, &reqs[n], 0, n + 1, LEN, NULL))
			break;
		journal_flush(w->j);
		do {
			if (w->j->growing || w->j->shrinking) {
				assert_false(journal_idle(w->j));
				grows += !w->j->writing && !w->j->q_head;
			}
		} while (sim_step(&w->sim, &(int){ 0 }));
		assert_true(journal_idle(w->j) || w->j->q_head);
	}
	assert_true(grows);
	world_free(w);
	free(reqs);
	free(w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_a_full_ring_is_filled),
		cmocka_unit_test(test_a_truncation_makes_room),
		cmocka_unit_test(test_what_pins_goes_first),
		cmocka_unit_test(test_what_pins_comes_in_groups),
		cmocka_unit_test(test_a_ring_that_stays_full_grows),
		cmocka_unit_test(test_a_growing_ring_is_not_idle),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
