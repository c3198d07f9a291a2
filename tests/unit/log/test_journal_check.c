/* Tests journal scrubbing on a simulated disk. A scrub finds corruption in data that a running node
 * never reads, and the corrupt file is recycled before a restart would depend on it. */
#include "tests/unit/log/journal_fixture.h"

#define ENTRIES 150
#define LEN 3000

static void on_written(struct journal_req *r)
{
	(void)r;
}

static void run_until_idle(struct fixture *fx)
{
	journal_flush(fx->j);
	while (sim_step(&fx->sim, &(int){ 0 }))
		;
}

static void submit(struct fixture *fx, struct journal_req *r)
{
	r->cb = on_written;
	assert_int_equal(journal_submit(fx->j, r), 0);
	run_until_idle(fx);
}

/* Writes a vote for each shard, then enough entries to fill a little more than two files. */
static void fill_journal(struct fixture *fx)
{
	struct journal_req r;
	uint32_t s, i;

	for (s = 0; s < SHARDS; s++) {
		r = (struct journal_req){ .shard = s, .has_vote = true, .term = 7, .vote = s + 1 };
		submit(fx, &r);
	}
	for (i = 0; i < ENTRIES; i++) {
		struct entry *e = entry_new(i % SHARDS, LEN);

		fill_payload(entry_payload(e), LEN, i);
		e->term = 7;
		e->index = 1 + i / SHARDS;
		r = (struct journal_req){ .shard = i % SHARDS, .entries = &e, .n_entries = 1 };
		submit(fx, &r);
		entry_unref(e);
	}
	assert_true(journal_ring(fx->j)->n_files > 1 && journal_ring(fx->j)->cur_off > JF_HEADER);
}

/* Runs a full scrub pass. Returns the first corruption found, or an error with code 0. */
static struct err scrub(struct fixture *fx, uint64_t budget, uint64_t *bytes)
{
	struct err first = { 0 };
	struct journal_check c;

	journal_check_begin(fx->j, &c);
	while (journal_check_next(fx->j, &c)) {
		journal_check_read(&c, fx->disk, budget);
		if (journal_check_result(fx->j, &c) && !first.code)
			first = c.error;
	}
	if (bytes)
		*bytes = c.bytes;
	return first;
}

static void checkpoint_all_shards(struct fixture *fx)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		struct journal_req r = {
			.shard = s,
			.has_checkpoint = true,
			.checkpoint_term = 7,
			.checkpoint_index = journal_shard(fx->j, s)->last_index,
		};

		submit(fx, &r);
	}
}

static unsigned count_faulty(const struct fixture *fx)
{
	unsigned s, n = 0;

	for (s = 0; s < SHARDS; s++)
		n += journal_shard(fx->j, s)->faulty;
	return n;
}

static void assert_votes_preserved(const struct fixture *fx)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		assert_int_equal(journal_shard(fx->j, s)->term, 7);
		assert_int_equal(journal_shard(fx->j, s)->vote, s + 1);
		assert_int_equal(journal_shard(fx->j, s)->checkpoint_index, ENTRIES / SHARDS);
	}
}

static void test_scrub_reads_every_durable_byte(void **state)
{
	uint64_t seed, bytes, want;
	uint32_t i;

	(void)state;
	for (seed = 1; seed <= 4; seed++) {
		struct fixture *fx = xmalloc(sizeof *fx);

		fixture_init(fx, seed);
		assert_int_equal(scrub(fx, 0, &bytes).code, 0);
		assert_int_equal(bytes, 0);
		fill_journal(fx);
		for (i = 0, want = 0; i < journal_ring(fx->j)->n_files; i++)
			want += journal_ring(fx->j)->files[i].end;
		assert_int_equal(scrub(fx, seed % 2 ? 0 : 1 << 20, &bytes).code, 0);
		assert_int_equal(bytes, want);
		/* Recovery finds the same end offset for each file. */
		assert_int_equal(restart(fx).code, 0);
		assert_int_equal(scrub(fx, 0, &bytes).code, 0);
		assert_int_equal(bytes, want);
		assert_false(journal_recycle_pending(fx->j));
		fixture_free(fx);
		free(fx);
	}
}

/* Picks a random checksummed byte in a file header, a batch header or an entry. */
static uint64_t pick_random_byte(struct fixture *fx, const struct jfile **f)
{
	uint32_t s = (uint32_t)rand_below(&fx->rand, SHARDS);
	const struct jindex *x = &journal_ring(fx->j)->shards[s];
	const struct jlocation *p = jindex_lookup(x,
						  x->s.first_index + rand_below(&fx->rand, x->n));

	*f = &journal_ring(fx->j)->files[p->file];
	switch (rand_below(&fx->rand, 4)) {
	case 0:
		return rand_below(&fx->rand, JF_HEADER);
	case 1:
		return JF_HEADER + rand_below(&fx->rand, JB_HEADER);
	default:
		return p->off + rand_below(&fx->rand, LEN);
	}
}

static void test_scrub_recycles_corrupt_file_before_restart(void **state)
{
	unsigned faulty_restarts = 0, tries;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++) {
		struct fixture *fx = xmalloc(sizeof *fx);
		const struct jfile *f;
		char path[64], name[16];
		struct err e;
		uint64_t at;

		fixture_init(fx, seed);
		fill_journal(fx);
		at = pick_random_byte(fx, &f);
		snprintf(path, sizeof path, "journal/%08u.jnl", f->number);
		snprintf(name, sizeof name, "%08u", f->number);
		assert_true(disk_sim_flip(fx->ds, path, at, seed % 8));
		/* A restart without a preceding scrub usually leaves shards faulty. */
		if (seed % 3 == 0) {
			assert_int_equal(restart(fx).code, 0);
			faulty_restarts += count_faulty(fx) != 0;
			/* The corrupt file is the only evidence of that, so it is not recycled. */
			scrub(fx, 0, NULL);
			checkpoint_all_shards(fx);
			for (tries = 0; tries < 20; tries++) {
				journal_recycle_corrupt(fx->j);
				run_until_idle(fx);
			}
			assert_int_equal(journal_recycle_pending(fx->j), count_faulty(fx) != 0);
			fixture_free(fx);
			free(fx);
			continue;
		}
		e = scrub(fx, rand_below(&fx->rand, 1 << 20), NULL);
		assert_int_equal(e.code, ERR_CORRUPT);
		assert_non_null(strstr(e.msg, name));
		assert_true(journal_recycle_pending(fx->j));
		/* The file is not recycled while it holds entries that no checkpoint covers. */
		for (tries = 0; tries < 20; tries++) {
			journal_recycle_corrupt(fx->j);
			run_until_idle(fx);
		}
		assert_true(journal_recycle_pending(fx->j));
		assert_int_not_equal(journal_pinned_by(fx->j), UINT32_MAX);
		checkpoint_all_shards(fx);
		for (tries = 0; journal_recycle_pending(fx->j); tries++) {
			assert_true(tries < 20);
			journal_recycle_corrupt(fx->j);
			run_until_idle(fx);
		}
		assert_int_equal(scrub(fx, 0, NULL).code, 0);
		assert_int_equal(restart(fx).code, 0);
		assert_int_equal(count_faulty(fx), 0);
		assert_votes_preserved(fx);
		assert_int_equal(scrub(fx, 0, NULL).code, 0);
		fixture_free(fx);
		free(fx);
	}
	assert_true(faulty_restarts > 10);
}

/* The power fails at various points while the corrupt file is being recycled. */
static void test_recycling_survives_power_failure(void **state)
{
	unsigned interrupted = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++) {
		struct fixture *fx = xmalloc(sizeof *fx);
		unsigned i, steps = (unsigned)(seed % 12);
		const struct jfile *f;
		char path[64];
		bool recycled;
		uint64_t at;

		fixture_init(fx, seed);
		fill_journal(fx);
		checkpoint_all_shards(fx);
		at = pick_random_byte(fx, &f);
		snprintf(path, sizeof path, "journal/%08u.jnl", f->number);
		assert_true(disk_sim_flip(fx->ds, path, at, seed % 8));
		assert_int_equal(scrub(fx, 1 << 20, NULL).code, ERR_CORRUPT);
		for (i = 0; i < steps; i++) {
			journal_recycle_corrupt(fx->j);
			sim_step(&fx->sim, &(int){ 0 });
		}
		recycled = !journal_recycle_pending(fx->j);
		interrupted += !recycled;
		assert_int_equal(restart(fx).code, 0);
		if (recycled) {
			assert_int_equal(count_faulty(fx), 0);
			assert_votes_preserved(fx);
		}
		fixture_free(fx);
		free(fx);
	}
	assert_true(interrupted > 4 && interrupted < 56);
}

static void test_file_header_preserves_votes_of_all_shards(void **state)
{
	struct fixture *fx = xmalloc(sizeof *fx);
	uint32_t s;

	(void)state;
	fixture_init_sized(fx, 1, 1u << 20, 2, 1u << 20);
	for (s = 0; s < SHARDS_MAX; s++)
		submit(fx, &(struct journal_req){
				   .shard = s, .has_vote = true, .term = s + 1, .vote = 2 });
	assert_true(journal_ring(fx->j)->next_file_seq >
		    4); /* The files with the early votes were recycled. */
	assert_int_equal(scrub(fx, 0, NULL).code, 0);
	assert_int_equal(restart(fx).code, 0);
	for (s = 0; s < SHARDS_MAX; s++) {
		assert_false(journal_shard(fx->j, s)->faulty);
		assert_int_equal(journal_shard(fx->j, s)->term, s + 1);
	}
	assert_true(disk_sim_flip(fx->ds, "journal/00000000.jnl", 8 * JF_HEADER, 0));
	assert_int_equal(scrub(fx, 0, NULL).code, ERR_CORRUPT);
	fixture_free(fx);
	free(fx);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_file_header_preserves_votes_of_all_shards),
		cmocka_unit_test(test_scrub_reads_every_durable_byte),
		cmocka_unit_test(test_scrub_recycles_corrupt_file_before_restart),
		cmocka_unit_test(test_recycling_survives_power_failure),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
