/* Damage in the journal that nobody reads: found by a pass of the scrubber, and gone
 * before a start would have to believe it. */
#include "tests/unit/log/journal_fixture.h"

#define ENTRIES 150
#define LEN 3000

static void on_written(struct journal_req *r)
{
	(void)r;
}

static void settle(struct world *w)
{
	journal_flush(w->j);
	while (sim_step(&w->sim, &(int){ 0 }))
		;
}

static void submit(struct world *w, struct journal_req *r)
{
	r->cb = on_written;
	assert_int_equal(journal_submit(w->j, r), 0);
	settle(w);
}

/* A vote of each shard, then entries of all: two files and a bit. */
static void fill(struct world *w)
{
	struct journal_req r;
	uint32_t s, i;

	for (s = 0; s < SHARDS; s++) {
		r = (struct journal_req){ .shard = s, .has_vote = true, .term = 7, .vote = s + 1 };
		submit(w, &r);
	}
	for (i = 0; i < ENTRIES; i++) {
		struct entry *e = entry_new(i % SHARDS, LEN);

		payload_of(entry_payload(e), LEN, i);
		e->term = 7;
		e->index = 1 + i / SHARDS;
		r = (struct journal_req){ .shard = i % SHARDS, .entries = &e, .n_entries = 1 };
		submit(w, &r);
		entry_unref(e);
	}
	assert_true(w->j->n_files > 1 && w->j->cur_off > JF_HEADER);
}

/* The first damage it finds, or none. */
static struct err pass(struct world *w, uint64_t budget, uint64_t *bytes)
{
	struct err first = { 0 };
	struct journal_check c;

	journal_check_begin(w->j, &c);
	while (journal_check_next(w->j, &c)) {
		journal_check_read(&c, w->disk, budget);
		if (journal_check_result(w->j, &c) && !first.code)
			first = c.error;
	}
	if (bytes)
		*bytes = c.bytes;
	return first;
}

static void mark_all(struct world *w)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		struct journal_req r = {
			.shard = s,
			.has_checkpoint = true,
			.checkpoint_term = 7,
			.checkpoint_index = journal_shard(w->j, s)->last_index,
		};

		submit(w, &r);
	}
}

static unsigned faulty(const struct world *w)
{
	unsigned s, n = 0;

	for (s = 0; s < SHARDS; s++)
		n += journal_shard(w->j, s)->faulty;
	return n;
}

static void votes_are_kept(const struct world *w)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		assert_int_equal(journal_shard(w->j, s)->term, 7);
		assert_int_equal(journal_shard(w->j, s)->vote, s + 1);
		assert_int_equal(journal_shard(w->j, s)->checkpoint_index, ENTRIES / SHARDS);
	}
}

static void test_all_is_read(void **state)
{
	uint64_t seed, bytes, want;
	uint32_t i;

	(void)state;
	for (seed = 1; seed <= 4; seed++) {
		struct world *w = xmalloc(sizeof *w);

		world_init(w, seed);
		assert_int_equal(pass(w, 0, &bytes).code, 0);
		assert_int_equal(bytes, 0);
		fill(w);
		for (i = 0, want = 0; i < w->j->n_files; i++)
			want += w->j->files[i].end;
		assert_int_equal(pass(w, seed % 2 ? 0 : 1 << 20, &bytes).code, 0);
		assert_int_equal(bytes, want);
		/* A start knows where each ends, too. */
		assert_int_equal(restart(w).code, 0);
		assert_int_equal(pass(w, 0, &bytes).code, 0);
		assert_int_equal(bytes, want);
		assert_false(journal_recycle_pending(w->j));
		world_free(w);
		free(w);
	}
}

/* A byte that counts: of a file's header, a group's, or an entry. */
static uint64_t some_byte(struct world *w, const struct jfile **f)
{
	uint32_t s = (uint32_t)rand_below(&w->rand, SHARDS);
	const struct jindex *x = &w->j->shards[s];
	const struct jlocation *p = jindex_lookup(x, x->s.first_index + rand_below(&w->rand, x->n));

	*f = &w->j->files[p->file];
	switch (rand_below(&w->rand, 4)) {
	case 0:
		return rand_below(&w->rand, JF_HEADER);
	case 1:
		return JF_HEADER + rand_below(&w->rand, JB_HEADER);
	default:
		return p->off + rand_below(&w->rand, LEN);
	}
}

static void test_damage_is_cured_before_a_start(void **state)
{
	unsigned unseen = 0, tries;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++) {
		struct world *w = xmalloc(sizeof *w);
		const struct jfile *f;
		char path[64], name[16];
		struct err e;
		uint64_t at;

		world_init(w, seed);
		fill(w);
		at = some_byte(w, &f);
		snprintf(path, sizeof path, "journal/%08u.jnl", f->number);
		snprintf(name, sizeof name, "%08u", f->number);
		assert_true(disk_sim_flip(w->ds, path, at, seed % 8));
		/* Without the scrubber a start finds replicas that may have forgotten. */
		if (seed % 3 == 0) {
			assert_int_equal(restart(w).code, 0);
			unseen += faulty(w) != 0;
			/* It is the only witness of that, and stays. */
			pass(w, 0, NULL);
			mark_all(w);
			for (tries = 0; tries < 20; tries++) {
				journal_recycle_corrupt(w->j);
				settle(w);
			}
			assert_int_equal(journal_recycle_pending(w->j), faulty(w) != 0);
			world_free(w);
			free(w);
			continue;
		}
		e = pass(w, rand_below(&w->rand, 1 << 20), NULL);
		assert_int_equal(e.code, ERR_CORRUPT);
		assert_non_null(strstr(e.msg, name));
		assert_true(journal_recycle_pending(w->j));
		/* Entries that no checkpoint has are nowhere else. */
		for (tries = 0; tries < 20; tries++) {
			journal_recycle_corrupt(w->j);
			settle(w);
		}
		assert_true(journal_recycle_pending(w->j));
		assert_int_not_equal(journal_pinned_by(w->j), UINT32_MAX);
		mark_all(w);
		for (tries = 0; journal_recycle_pending(w->j); tries++) {
			assert_true(tries < 20);
			journal_recycle_corrupt(w->j);
			settle(w);
		}
		assert_int_equal(pass(w, 0, NULL).code, 0);
		assert_int_equal(restart(w).code, 0);
		assert_int_equal(faulty(w), 0);
		votes_are_kept(w);
		assert_int_equal(pass(w, 0, NULL).code, 0);
		world_free(w);
		free(w);
	}
	assert_true(unseen > 10);
}

/* The power goes at any moment of the cure, which a file begun anew must survive. */
static void test_power_may_go_while_it_is_cured(void **state)
{
	unsigned cut = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++) {
		struct world *w = xmalloc(sizeof *w);
		unsigned i, steps = (unsigned)(seed % 12);
		const struct jfile *f;
		char path[64];
		bool renewed;
		uint64_t at;

		world_init(w, seed);
		fill(w);
		mark_all(w);
		at = some_byte(w, &f);
		snprintf(path, sizeof path, "journal/%08u.jnl", f->number);
		assert_true(disk_sim_flip(w->ds, path, at, seed % 8));
		assert_int_equal(pass(w, 1 << 20, NULL).code, ERR_CORRUPT);
		for (i = 0; i < steps; i++) {
			journal_recycle_corrupt(w->j);
			sim_step(&w->sim, &(int){ 0 });
		}
		renewed = !journal_recycle_pending(w->j);
		cut += !renewed;
		assert_int_equal(restart(w).code, 0);
		if (renewed) {
			assert_int_equal(faulty(w), 0);
			votes_are_kept(w);
		}
		world_free(w);
		free(w);
	}
	assert_true(cut > 4 && cut < 56);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_all_is_read),
		cmocka_unit_test(test_damage_is_cured_before_a_start),
		cmocka_unit_test(test_power_may_go_while_it_is_cured),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
