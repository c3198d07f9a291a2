/* Files that are kept twice: whatever happens to one copy or between the two, what
 * was durable is read, and the other copy is mended from it. */
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"
#include "tests/lib/disk_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define SIZE 1600u    /* over several sectors, so that a copy can be torn */
#define WRITE_STEPS 6 /* of two copies: write, sync, name */

static const struct checked_format form = { "QUIPUTT1", "file of pairs", 3 };

static int look_seq(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	int rv = checked_header_verify(&form, p, n, SIZE, e);

	*seq = rv ? 0 : get_u64(p + 16);
	return rv;
}

static int look_none(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	*seq = 0;
	return checked_header_verify(&form, p, n, SIZE, e);
}

static const struct mirrored_format counted = { { "pair", "pair.2" }, SIZE, look_seq };
static const struct mirrored_format plain = { { "pair", "pair.2" }, SIZE, look_none };

static const uint8_t *pair(uint64_t seq, uint32_t version)
{
	static uint8_t p[SIZE];

	checked_header_init(&form, version, p, SIZE);
	put_u64(p + 16, seq);
	memset(p + 24, (int)(seq + 1), SIZE - 32);
	checked_header_finish(p, SIZE);
	return p;
}

static void save(struct disk_world *w, uint64_t seq)
{
	struct err e;

	assert_int_equal(mirrored_write(&counted, w->disk, pair(seq, 3), &e), 0);
}

static uint64_t read_good(struct disk_world *w, const struct mirrored_format *k,
			  struct mirrored_file *t)
{
	struct err e = { 0 };

	if (mirrored_read(t, k, w->disk, &e))
		fail_msg("twin_read: %s", e.msg);
	assert_true(t->best >= 0);
	return get_u64(mirrored_contents(t) + 16);
}

/* Both copies are good and the same, and say `seq`. */
static void assert_whole(struct disk_world *w, uint64_t seq)
{
	struct mirrored_file t;

	assert_int_equal(read_good(w, &counted, &t), seq);
	assert_int_equal(t.status[0], 0);
	assert_int_equal(t.status[1], 0);
	assert_memory_equal(t.bytes[0], t.bytes[1], SIZE);
	assert_true(mirrored_is_intact(&counted, w->disk, true, &(struct err){ 0 }));
}

static void assert_mended(struct disk_world *w, uint64_t seq)
{
	struct mirrored_file t;
	struct err e;

	assert_int_equal(read_good(w, &counted, &t), seq);
	assert_int_equal(mirrored_repair(&t, &e), 0);
	disk_world_restart(w); /* it is durable */
	assert_whole(w, seq);
}

static void nothing_there_is_said(void **state)
{
	struct disk_world w;
	struct mirrored_file t;
	struct err e;

	(void)state;
	disk_world_init(&w);
	assert_int_equal(mirrored_read(&t, &counted, w.disk, &e), 0);
	assert_int_equal(t.best, -1);
	assert_int_equal(t.status[0], ERR_NOT_FOUND);
	assert_int_equal(t.status[1], ERR_NOT_FOUND);
	assert_true(mirrored_is_intact(&counted, w.disk, false, &e));
	assert_false(mirrored_is_intact(&counted, w.disk, true, &e));
	assert_int_equal(disk_sim_ops_done(w.ds), 0);
	disk_world_free(&w);
}

static void either_copy_is_enough(void **state)
{
	struct disk_world w;
	struct err e;
	int i;

	(void)state;
	disk_world_init(&w);
	save(&w, 7);
	for (i = 0; i < 2; i++) {
		const char *name = counted.names[i];

		assert_int_equal(w.disk->ops->unlink(w.disk, name, &e), 0);
		assert_false(mirrored_is_intact(&counted, w.disk, false, &e));
		assert_mended(&w, 7);
		assert_true(disk_sim_flip(w.ds, name, 700, 3));
		assert_false(mirrored_is_intact(&counted, w.disk, false, &e));
		assert_mended(&w, 7);
		assert_true(disk_sim_zero(w.ds, name, 0, 512));
		assert_false(mirrored_is_intact(&counted, w.disk, false, &e));
		assert_mended(&w, 7);
	}
	disk_world_free(&w);
}

static void whole_copies_are_left_alone(void **state)
{
	struct disk_world w;
	struct mirrored_file t;
	struct err e;
	uint64_t ops;

	(void)state;
	disk_world_init(&w);
	save(&w, 7);
	ops = disk_sim_ops_done(w.ds);
	assert_int_equal(read_good(&w, &counted, &t), 7);
	assert_int_equal(mirrored_repair(&t, &e), 0);
	assert_int_equal(disk_sim_ops_done(w.ds), ops);
	disk_world_free(&w);
}

static void two_bad_ones_are_said(void **state)
{
	struct disk_world w;
	struct mirrored_file t;
	struct err e;

	(void)state;
	disk_world_init(&w);
	save(&w, 7);
	assert_true(disk_sim_flip(w.ds, "pair", 700, 3));
	assert_true(disk_sim_flip(w.ds, "pair.2", 0, 3));
	assert_int_equal(mirrored_read(&t, &counted, w.disk, &e), 0);
	assert_int_equal(t.best, -1);
	assert_int_equal(t.status[0], ERR_CHECKSUM);
	assert_int_equal(t.status[1], ERR_FORMAT);
	assert_string_equal(e.msg, "pair.2: not a file of pairs");
	disk_world_free(&w);
}

static void the_newer_one_counts(void **state)
{
	struct disk_world w;
	struct mirrored_file t;
	struct err e;
	int i;

	(void)state;
	disk_world_init(&w);
	for (i = 0; i < 2; i++) {
		save(&w, 7);
		disk_world_write(&w, counted.names[i], pair(8, 3), SIZE);
		assert_mended(&w, 8);
	}
	/* Without a sequence it is the first. */
	disk_world_write(&w, "pair.2", pair(9, 3), SIZE);
	assert_int_equal(read_good(&w, &plain, &t), 8);
	assert_int_equal(mirrored_repair(&t, &e), 0);
	assert_whole(&w, 8);
	disk_world_free(&w);
}

static void a_newer_version_is_not_touched(void **state)
{
	struct disk_world w;
	struct mirrored_file t;
	struct err e;
	uint64_t ops;
	int i;

	(void)state;
	disk_world_init(&w);
	for (i = 0; i < 2; i++) {
		save(&w, 7);
		disk_world_write(&w, counted.names[i], pair(8, 4), SIZE);
		ops = disk_sim_ops_done(w.ds);
		assert_int_equal(mirrored_read(&t, &counted, w.disk, &e), ERR_VERSION);
		assert_non_null(strstr(e.msg, counted.names[i]));
		assert_non_null(strstr(e.msg, "format version 4 is newer"));
		assert_int_equal(disk_sim_ops_done(w.ds), ops);
	}
	/* An earlier one is read, and mended as it is; 0 never was one. */
	save(&w, 7);
	disk_world_write(&w, "pair", pair(9, 1), SIZE);
	assert_mended(&w, 9);
	assert_int_equal(read_good(&w, &counted, &t), 9);
	assert_int_equal(get_u32(mirrored_contents(&t) + 8), 1);
	disk_world_write(&w, "pair", pair(10, 0), SIZE);
	assert_mended(&w, 9);
	disk_world_free(&w);
}

static void a_wrong_length_is_damage(void **state)
{
	struct disk_world w;
	struct disk_file *f;
	struct err e;
	struct mirrored_file t;
	int i;

	(void)state;
	disk_world_init(&w);
	save(&w, 7);
	for (i = 0; i < 2; i++) {
		static const uint64_t sizes[] = { 0, 15, SIZE - 1, SIZE + 1 };
		unsigned k;

		for (k = 0; k < 4; k++) {
			assert_int_equal(
				w.disk->ops->open(w.disk, counted.names[i], DISK_WRITE, &f, &e), 0);
			assert_int_equal(w.disk->ops->truncate(f, sizes[k], &e), 0);
			w.disk->ops->close(f);
			assert_int_equal(read_good(&w, &counted, &t), 7);
			assert_int_not_equal(t.status[i], 0);
			assert_mended(&w, 7);
		}
	}
	disk_world_free(&w);
}

static int no_read(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *got, struct err *e)
{
	(void)f;
	(void)p;
	(void)n;
	(void)off;
	*got = 0;
	return err_set(e, ERR_IO, "read: injected");
}

/* It may be the newer one: no answer without it. */
static void one_that_cannot_be_read_may_be_good(void **state)
{
	struct disk_world w;
	struct disk_ops ops;
	const struct disk_ops *real;
	struct mirrored_file t;
	struct err e;

	(void)state;
	disk_world_init(&w);
	save(&w, 7);
	real = w.disk->ops;
	ops = *real;
	ops.pread = no_read;
	w.disk->ops = &ops;
	assert_int_equal(mirrored_read(&t, &counted, w.disk, &e), ERR_IO);
	w.disk->ops = real;
	assert_whole(&w, 7);
	disk_world_free(&w);
}

static void power_went(void *arg)
{
	*(bool *)arg = true;
}

/* The power goes before each step of a write, and of the mending after it. */
static void power_cuts_leave_the_old_or_the_new(void **state)
{
	uint64_t n, m;

	(void)state;
	for (n = 1; n <= WRITE_STEPS + 1; n++) {
		for (m = 1; m <= WRITE_STEPS / 2 + 1; m++) {
			struct disk_world w;
			bool frozen = false;
			struct mirrored_file t;
			struct err e;
			uint64_t seq;

			disk_world_init(&w);
			save(&w, 7);
			disk_sim_crash_at(w.ds, n, power_went, &frozen);
			save(&w, 8);
			disk_sim_crash_at(w.ds, 0, NULL, NULL);
			assert_int_equal(frozen, n <= WRITE_STEPS);
			disk_world_restart(&w);
			seq = read_good(&w, &counted, &t);
			assert_true(seq == 7 || seq == 8);
			/* The first copy was durable: it is the new one. */
			if (n > WRITE_STEPS / 2)
				assert_int_equal(seq, 8);
			disk_sim_crash_at(w.ds, m, power_went, &frozen);
			assert_int_equal(mirrored_repair(&t, &e), 0);
			disk_sim_crash_at(w.ds, 0, NULL, NULL);
			disk_world_restart(&w);
			assert_mended(&w, seq);
			disk_world_free(&w);
		}
	}
}

static void failing_writes_leave_the_old_or_the_new(void **state)
{
	static const int codes[] = { ERR_IO, ERR_NOSPACE };
	unsigned c;
	uint64_t n;

	(void)state;
	for (c = 0; c < 2; c++) {
		for (n = 1; n <= WRITE_STEPS; n++) {
			struct disk_world w;
			struct mirrored_file t;
			struct err e;
			uint64_t seq;

			disk_world_init(&w);
			save(&w, 7);
			disk_sim_fail_at(w.ds, n, codes[c]);
			assert_int_equal(mirrored_write(&counted, w.disk, pair(8, 3), &e),
					 codes[c]);
			disk_sim_fail_at(w.ds, 0, 0);
			assert_int_equal(read_good(&w, &counted, &t), n == 1 ? 7 : 8);
			/* The second is not begun before the first is durable. */
			if (n <= WRITE_STEPS / 2)
				assert_memory_equal(t.bytes[1], pair(7, 3), SIZE);
			disk_world_restart(&w);
			seq = read_good(&w, &counted, &t);
			assert_true(seq == 7 || seq == 8);
			assert_mended(&w, seq);
			/* And of the mending. */
			assert_true(disk_sim_flip(w.ds, "pair", 700, 3));
			read_good(&w, &counted, &t);
			disk_sim_fail_at(w.ds, 1 + n % 3, codes[c]);
			assert_int_equal(mirrored_repair(&t, &e), codes[c]);
			disk_sim_fail_at(w.ds, 0, 0);
			assert_mended(&w, seq);
			disk_world_free(&w);
		}
	}
}

static void each_byte_is_sealed(void **state)
{
	uint8_t p[SIZE];
	struct err e;
	size_t i;
	int rv;

	(void)state;
	memcpy(p, pair(7, 3), SIZE);
	assert_int_equal(checked_header_verify(&form, p, SIZE, SIZE, &e), 0);
	for (i = 0; i < SIZE; i++) {
		p[i] ^= 0x10;
		rv = checked_header_verify(&form, p, SIZE, SIZE, &e);
		assert_true(rv == ERR_FORMAT || rv == ERR_VERSION || rv == ERR_CHECKSUM);
		p[i] ^= 0x10;
	}
	for (i = 0; i < SIZE; i++) {
		assert_int_not_equal(checked_header_verify(&form, p, i, SIZE, &e), 0);
		assert_int_not_equal(checked_header_verify(&form, p, i, i, &e), 0);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(nothing_there_is_said),
		cmocka_unit_test(either_copy_is_enough),
		cmocka_unit_test(whole_copies_are_left_alone),
		cmocka_unit_test(two_bad_ones_are_said),
		cmocka_unit_test(the_newer_one_counts),
		cmocka_unit_test(a_newer_version_is_not_touched),
		cmocka_unit_test(a_wrong_length_is_damage),
		cmocka_unit_test(one_that_cannot_be_read_may_be_good),
		cmocka_unit_test(power_cuts_leave_the_old_or_the_new),
		cmocka_unit_test(failing_writes_leave_the_old_or_the_new),
		cmocka_unit_test(each_byte_is_sealed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
