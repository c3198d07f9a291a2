/* The journal over the simulator's disk: what was called back survives every crash,
 * a torn tail is cut, rot is named and never cut.  Files that go round, and what
 * happens when they are full: test_journal_ring.c. */
#include "tests/unit/log/journal_fixture.h"

static void on_crash(void *arg)
{
	((struct world *)arg)->dead = true;
}

static uint32_t len_of(uint64_t tag)
{
	return 9 + (uint32_t)(tag * 2654435761u % 1500);
}

/* One random request of one shard, as raft would make it. */
static void submit(struct world *w)
{
	static uint64_t tags;
	uint32_t s = (uint32_t)rand_below(&w->rand, SHARDS);
	struct shard_model *m = &w->shard[s];
	struct req *q = xcalloc(1, sizeof *q);
	struct entry *entries[8];
	struct shard_model before = *m;
	unsigned i;
	int rv;

	q->w = w;
	q->r.shard = s;
	q->r.cb = on_done;
	if (rand_below(&w->rand, 8) == 0) {
		q->r.has_vote = true;
		q->term = q->r.term = ++m->term;
		q->vote = q->r.vote = rand_below(&w->rand, 4);
		m->vote = q->vote;
	}
	if (rand_below(&w->rand, 12) == 0 && !m->truncating && m->last > m->mark + 3) {
		m->last -= 1 + rand_below(&w->rand, m->last - m->mark - 1);
		q->r.truncate_from = m->last + 1;
		m->truncating = true;
	}
	if (rand_below(&w->rand, w->tight ? 3 : 10) == 0 && m->durable_last > m->mark &&
	    !m->truncating && m->durable_last <= m->last) {
		q->r.has_checkpoint = true;
		q->mark = q->r.checkpoint_index =
			w->tight ? m->durable_last :
				   m->mark + 1 + rand_below(&w->rand, m->durable_last - m->mark);
		q->r.checkpoint_term = m->term_of[q->mark];
		m->mark = q->mark;
	}
	q->r.n_entries = (unsigned)rand_below(&w->rand, 9);
	if (m->last + 8 > MAX_INDEX)
		q->r.n_entries = 0;
	for (i = 0; i < q->r.n_entries; i++) {
		uint64_t tag = ++tags, index = ++m->last;

		entries[i] = entry_new(s, len_of(tag));
		payload_of(entry_payload(entries[i]), len_of(tag), tag);
		entries[i]->term = m->term + 1;
		entries[i]->index = index;
		m->term_of[index] = m->term + 1;
		m->tag_of[index] = tag;
	}
	q->r.entries = entries;
	q->last = m->last;
	rv = journal_submit(w->j, &q->r);
	for (i = 0; i < q->r.n_entries; i++)
		entry_unref(entries[i]);
	if (rv) {
		assert_int_equal(rv, ERR_FULL);
		*m = before;
		free(q);
		return;
	}
	go(w, q);
}

static void check_shard(struct world *w, uint32_t s)
{
	const struct journal_shard *js = journal_shard(w->j, s);
	struct shard_model *m = &w->shard[s];
	uint64_t i;

	assert_false(js->faulty);
	assert_true(js->term >= m->durable_term);
	if (js->term == m->durable_term && js->term)
		assert_int_equal(js->vote, m->durable_vote);
	assert_true(js->checkpoint_index >= m->durable_mark);
	assert_true(js->checkpoint_index <= m->mark);
	/* A truncation in flight may or may not have happened. */
	if (!m->truncating)
		assert_true(js->last_index >= m->durable_last ||
			    js->checkpoint_index >= m->durable_last);
	for (i = js->checkpoint_index + 1; i <= m->durable_last && !m->truncating; i++) {
		struct entry *e;
		struct err err = { 0 };
		uint8_t want[2048];

		if (journal_read(w->j, s, i, &e, &err)) {
			print_message("shard %u index %llu: %s\n", s, (unsigned long long)i,
				      err.msg);
			fail();
		}
		assert_int_equal(e->term, m->term_of[i]);
		assert_int_equal(e->index, i);
		assert_int_equal(e->len, len_of(m->tag_of[i]));
		payload_of(want, e->len, m->tag_of[i]);
		assert_memory_equal(entry_payload(e), want, e->len);
		entry_unref(e);
	}
}

/* Go on from what the disk holds, as a restarted node would. */
static void adopt(struct world *w)
{
	uint32_t s;

	for (s = 0; s < SHARDS; s++) {
		const struct journal_shard *js = journal_shard(w->j, s);
		struct shard_model *m = &w->shard[s];
		uint64_t i;

		check_shard(w, s);
		m->truncating = false;
		m->term = m->durable_term = js->term;
		m->vote = m->durable_vote = js->vote;
		m->mark = m->durable_mark = js->checkpoint_index;
		m->last = js->last_index > js->checkpoint_index ? js->last_index :
								  js->checkpoint_index;
		m->durable_last = m->last;
		for (i = js->checkpoint_index + 1; i <= m->last; i++) {
			struct entry *e;
			struct err err;

			assert_int_equal(journal_read(w->j, s, i, &e, &err), 0);
			m->term_of[i] = e->term;
			m->tag_of[i] = get_u64(entry_payload(e) + 1);
			entry_unref(e);
		}
	}
}

/* `shrink`: the ring is to be half as large after a time, and larger again. */
static unsigned run_seed(uint64_t seed, bool shrink)
{
	struct world *w = xmalloc(sizeof *w);
	unsigned round, i, fewer = 0;

	if (shrink)
		world_sized(w, seed, 8 * JF_HEADER, 8, 1u << 20);
	else
		world_init(w, seed);
	for (round = 0; round < 6; round++) {
		struct journal_stats st;
		struct err e = { 0 };
		uint64_t files;
		int rv;

		journal_stats(w->j, &st);
		files = st.files;

		disk_sim_crash_at(w->ds, 1 + rand_below(&w->rand, shrink ? 400 : 120), on_crash, w);
		for (i = 0; i < (shrink ? 9000 : 3000) && !w->dead; i++) {
			if (w->in_flight < 12)
				submit(w);
			if (rand_below(&w->rand, 3))
				step(w);
		}
		journal_stats(w->j, &st);
		fewer += st.files < files;
		w->dead = true;
		disk_sim_crash(w->ds);
		journal_close(w->j);
		w->j = NULL;
		while (sim_step(&w->sim, &(int){ 0 }))
			;
		forget_live(w);
		w->dead = false;
		w->tight = shrink && round % 2 == 0;
		if (shrink)
			w->cfg.max_bytes = (w->tight ? 2 : 8) * w->cfg.file_size;
		rv = reopen(w, &e);
		if (rv)
			print_message("seed %llu: %s\n", (unsigned long long)seed, e.msg);
		assert_int_equal(rv, 0);
		adopt(w);
	}
	assert_true(w->acked > 20);
	world_free(w);
	free(w);
	return fewer;
}

static void test_crashes(void **state)
{
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++)
		run_seed(seed, false);
}

static void test_crashes_of_a_ring_that_shrinks(void **state)
{
	unsigned fewer = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 60; seed++)
		fewer += run_seed(seed, true);
	print_message("a file was removed in %u lives\n", fewer);
	assert_true(fewer > 20);
}

/* Entries of two shards in groups of their own, all called back. */
static void fill(struct world *w, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++) {
		struct req *q = xcalloc(1, sizeof *q);
		struct shard_model *m = &w->shard[i % 2];
		struct entry *e = entry_new(i % 2, 600);

		payload_of(entry_payload(e), 600, i);
		e->term = 1;
		e->index = ++m->last;
		q->w = w;
		q->r.shard = i % 2;
		q->r.entries = &e;
		q->r.n_entries = 1;
		q->r.cb = on_done;
		q->last = m->last;
		assert_int_equal(journal_submit(w->j, &q->r), 0);
		entry_unref(e);
		go(w, q);
		while (w->in_flight)
			step(w);
	}
}

static void test_rot_is_named(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	uint64_t off = JF_HEADER + 4 * JF_BLOCK; /* the fifth group: shard 0 */
	struct err e = { 0 };
	struct entry *entry;

	(void)state;
	world_init(w, 5);
	fill(w, 12);
	assert_true(disk_sim_flip(w->ds, "journal/00000000.jnl", off + 200, 3));
	e = restart(w);
	assert_int_equal(e.code, 0);
	assert_true(journal_shard(w->j, 0)->faulty);
	assert_non_null(strstr(journal_shard(w->j, 0)->fault_reason, "batch 5"));
	assert_false(journal_shard(w->j, 1)->faulty);
	assert_int_equal(journal_shard(w->j, 1)->last_index, 6);
	assert_int_equal(journal_read(w->j, 1, 6, &entry, &e), 0);
	entry_unref(entry);
	/* The bit back, and all of it is there: nothing was cut. */
	assert_true(disk_sim_flip(w->ds, "journal/00000000.jnl", off + 200, 3));
	e = restart(w);
	assert_int_equal(e.code, 0);
	assert_false(journal_shard(w->j, 0)->faulty);
	assert_int_equal(journal_shard(w->j, 0)->last_index, 6);
	world_free(w);
	free(w);
}

static void write_gone(struct world *w, uint32_t shard, uint32_t incarnation)
{
	struct req *q = xcalloc(1, sizeof *q);

	q->w = w;
	q->r.shard = shard;
	q->r.install_generation = incarnation;
	q->r.cb = on_done;
	assert_int_equal(journal_submit(w->j, &q->r), 0);
	go(w, q);
	while (w->in_flight)
		step(w);
}

/* What was promised in front of the record that a replica is gone, was promised under a
 * life that is over: its damage concerns the shard no more, now or after a start. */
static void test_rot_of_a_life_that_is_over(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	uint64_t off = JF_HEADER + 4 * JF_BLOCK; /* the fifth group: shard 0 */
	struct err e = { 0 };
	unsigned whole;

	(void)state;
	for (whole = 0; whole < 2; whole++) {
		world_init(w, 5);
		fill(w, 12);
		/* One record of shard 0, or a group that is as good as gone. */
		assert_true(
			disk_sim_flip(w->ds, "journal/00000000.jnl", off + (whole ? 9 : 200), 3));
		e = restart(w);
		assert_int_equal(e.code, 0);
		assert_true(journal_shard(w->j, 0)->faulty);
		assert_int_equal(journal_shard(w->j, 1)->faulty, whole);
		write_gone(w, 0, 3);
		assert_false(journal_shard(w->j, 0)->faulty);
		w->shard[0].last = 0;
		w->shard[1].last = 6;
		e = restart(w);
		assert_int_equal(e.code, 0);
		assert_false(journal_shard(w->j, 0)->faulty);
		assert_int_equal(journal_shard(w->j, 0)->last_index, 0);
		assert_int_equal(journal_shard(w->j, 0)->generation, 3);
		/* Another shard's promises are what they were. */
		assert_int_equal(journal_shard(w->j, 1)->faulty, whole);
		/* The new life is as easily hit as the old one. */
		fill(w, 4);
		assert_true(disk_sim_flip(w->ds, "journal/00000000.jnl",
					  JF_HEADER + 13 * JF_BLOCK + 200, 3));
		e = restart(w);
		assert_int_equal(e.code, 0);
		assert_true(journal_shard(w->j, 0)->faulty);
		world_free(w);
	}
	free(w);
}

static void test_torn_tail(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	struct journal_stats st;
	struct err e;

	(void)state;
	world_init(w, 6);
	fill(w, 5);
	/* The last group, not followed by any: as after a cut in mid-write. */
	assert_true(
		disk_sim_flip(w->ds, "journal/00000000.jnl", JF_HEADER + 4 * JF_BLOCK + 300, 1));
	e = restart(w);
	assert_int_equal(e.code, 0);
	journal_stats(w->j, &st);
	assert_int_equal(st.torn_tails, 1);
	assert_false(journal_shard(w->j, 0)->faulty);
	assert_int_equal(journal_shard(w->j, 0)->last_index, 2);
	assert_int_equal(journal_shard(w->j, 1)->last_index, 2);
	world_free(w);
	free(w);
}

static void test_newer_format(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	struct err e;

	(void)state;
	world_init(w, 7);
	fill(w, 3);
	/* Version 1 becomes 3. */
	assert_true(disk_sim_flip(w->ds, "journal/00000000.jnl", 8, 1));
	e = restart(w);
	assert_int_equal(e.code, ERR_VERSION);
	assert_non_null(strstr(e.msg, "nothing was changed"));
	w->j = NULL;
	world_free(w);
	free(w);
}

static void write_vote(struct world *w, uint64_t term, uint64_t vote)
{
	struct req *q = xcalloc(1, sizeof *q);

	q->w = w;
	q->r.has_vote = true;
	q->r.term = q->term = term;
	q->r.vote = q->vote = vote;
	q->r.cb = on_done;
	assert_int_equal(journal_submit(w->j, &q->r), 0);
	go(w, q);
	while (w->in_flight)
		step(w);
}

/* A vote may reach the disk before an older one that waits with entries, when the
 * ring is full: the older one takes back neither term nor vote. */
static void test_older_vote_comes_later(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	unsigned round;
	struct err e;

	(void)state;
	world_init(w, 9);
	write_vote(w, 7, 2);
	write_vote(w, 7, 0);
	write_vote(w, 6, 3);
	for (round = 0; round < 2; round++) {
		assert_int_equal(journal_shard(w->j, 0)->term, 7);
		assert_int_equal(journal_shard(w->j, 0)->vote, 2);
		e = restart(w);
		assert_int_equal(e.code, 0);
	}
	write_vote(w, 8, 0);
	assert_int_equal(journal_shard(w->j, 0)->vote, 0);
	world_free(w);
	free(w);
}

static void count_event(void *arg, const struct journal_walk_event *ev)
{
	unsigned *n = arg;

	n[ev->kind]++;
	if (ev->kind == JW_FILE && ev->corruption)
		n[JW_FILE]--; /* never used */
}

static void test_walk(void **state)
{
	struct world *w = xmalloc(sizeof *w);
	unsigned n[4] = { 0 };
	struct err e;

	(void)state;
	world_init(w, 8);
	fill(w, 12);
	assert_int_equal(journal_walk(w->disk, "journal", count_event, n, &e), 0);
	assert_int_equal(n[JW_FILE], 1);
	assert_int_equal(n[JW_BATCH], 12);
	assert_int_equal(n[JW_RECORD], 12);
	assert_int_equal(n[JW_CORRUPTION], 0);
	assert_true(
		disk_sim_flip(w->ds, "journal/00000000.jnl", JF_HEADER + 4 * JF_BLOCK + 200, 3));
	memset(n, 0, sizeof n);
	assert_int_equal(journal_walk(w->disk, "journal", count_event, n, &e), 0);
	assert_int_equal(n[JW_RECORD], 11);
	assert_int_equal(n[JW_CORRUPTION], 1);
	world_free(w);
	free(w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_crashes),
		cmocka_unit_test(test_crashes_of_a_ring_that_shrinks),
		cmocka_unit_test(test_rot_is_named),
		cmocka_unit_test(test_rot_of_a_life_that_is_over),
		cmocka_unit_test(test_torn_tail),
		cmocka_unit_test(test_newer_format),
		cmocka_unit_test(test_older_vote_comes_later),
		cmocka_unit_test(test_walk),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
