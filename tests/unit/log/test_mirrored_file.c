/* Tests files that are stored in two copies, on a simulated disk. After corruption of one copy or
 * an interrupted write, the durable contents are read and the other copy is repaired. */
#include "base/bytes.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"
#include "tests/lib/disk_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define SIZE 1600u    /* spans several sectors, so that a write can be torn */
#define WRITE_STEPS 6 /* a write, a sync and a directory sync for each of two copies */

static const struct checked_format header_format = { "QUIPUTT1", "test file", 3 };

static int validate_with_seq(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	int rv = checked_header_verify(&header_format, p, n, SIZE, e);

	*seq = rv ? 0 : get_u64(p + 16);
	return rv;
}

static int validate_without_seq(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	*seq = 0;
	return checked_header_verify(&header_format, p, n, SIZE, e);
}

static const struct mirrored_format with_seq = { { "pair", "pair.2" }, SIZE, validate_with_seq };
static const struct mirrored_format without_seq = { { "pair", "pair.2" },
						    SIZE,
						    validate_without_seq };

/* Returns valid file contents with the given sequence number and version, in a static buffer. */
static const uint8_t *make_contents(uint64_t seq, uint32_t version)
{
	static uint8_t p[SIZE];

	checked_header_init(&header_format, p, SIZE);
	put_u32(p + 8, version);
	put_u64(p + 16, seq);
	memset(p + 24, (int)(seq + 1), SIZE - 32);
	checked_header_finish(p, SIZE);
	return p;
}

static void save(struct disk_fixture *fx, uint64_t seq)
{
	struct err e;

	assert_int_equal(mirrored_write(&with_seq, fx->disk, make_contents(seq, 3), &e), 0);
}

/* Reads the file, which must have a valid copy, and returns its sequence number. */
static uint64_t read_seq(struct disk_fixture *fx, const struct mirrored_format *format,
			 struct mirrored_file *file)
{
	struct err e = { 0 };

	if (mirrored_read(file, format, fx->disk, &e))
		fail_msg("mirrored_read: %s", e.msg);
	assert_true(file->best >= 0);
	return get_u64(mirrored_contents(file) + 16);
}

/* Asserts that both copies are valid and identical, and have sequence number `seq`. */
static void assert_intact(struct disk_fixture *fx, uint64_t seq)
{
	struct mirrored_file file;

	assert_int_equal(read_seq(fx, &with_seq, &file), seq);
	assert_int_equal(file.status[0], 0);
	assert_int_equal(file.status[1], 0);
	assert_memory_equal(file.bytes[0], file.bytes[1], SIZE);
	assert_true(mirrored_is_intact(&with_seq, fx->disk, true, &(struct err){ 0 }));
}

static void repair_and_verify(struct disk_fixture *fx, uint64_t seq)
{
	struct mirrored_file file;
	struct err e;

	assert_int_equal(read_seq(fx, &with_seq, &file), seq);
	assert_int_equal(mirrored_repair(&file, &e), 0);
	disk_fixture_restart(fx); /* the repair must be durable */
	assert_intact(fx, seq);
}

static void missing_file_is_reported(void **state)
{
	struct disk_fixture fx;
	struct mirrored_file file;
	struct err e;

	(void)state;
	disk_fixture_init(&fx);
	assert_int_equal(mirrored_read(&file, &with_seq, fx.disk, &e), 0);
	assert_int_equal(file.best, -1);
	assert_int_equal(file.status[0], ERR_NOT_FOUND);
	assert_int_equal(file.status[1], ERR_NOT_FOUND);
	assert_true(mirrored_is_intact(&with_seq, fx.disk, false, &e));
	assert_false(mirrored_is_intact(&with_seq, fx.disk, true, &e));
	assert_int_equal(disk_sim_ops_done(fx.ds), 0);
	disk_fixture_free(&fx);
}

static void either_copy_is_repaired_from_the_other(void **state)
{
	struct disk_fixture fx;
	struct err e;
	int i;

	(void)state;
	disk_fixture_init(&fx);
	save(&fx, 7);
	for (i = 0; i < 2; i++) {
		const char *name = with_seq.names[i];

		assert_int_equal(fx.disk->ops->unlink(fx.disk, name, &e), 0);
		assert_false(mirrored_is_intact(&with_seq, fx.disk, false, &e));
		repair_and_verify(&fx, 7);
		assert_true(disk_sim_flip(fx.ds, name, 700, 3));
		assert_false(mirrored_is_intact(&with_seq, fx.disk, false, &e));
		repair_and_verify(&fx, 7);
		assert_true(disk_sim_zero(fx.ds, name, 0, 512));
		assert_false(mirrored_is_intact(&with_seq, fx.disk, false, &e));
		repair_and_verify(&fx, 7);
	}
	disk_fixture_free(&fx);
}

static void intact_copies_are_not_rewritten(void **state)
{
	struct disk_fixture fx;
	struct mirrored_file file;
	struct err e;
	uint64_t ops;

	(void)state;
	disk_fixture_init(&fx);
	save(&fx, 7);
	ops = disk_sim_ops_done(fx.ds);
	assert_int_equal(read_seq(&fx, &with_seq, &file), 7);
	assert_int_equal(mirrored_repair(&file, &e), 0);
	assert_int_equal(disk_sim_ops_done(fx.ds), ops);
	disk_fixture_free(&fx);
}

static void corruption_of_both_copies_is_reported(void **state)
{
	struct disk_fixture fx;
	struct mirrored_file file;
	struct err e;

	(void)state;
	disk_fixture_init(&fx);
	save(&fx, 7);
	assert_true(disk_sim_flip(fx.ds, "pair", 700, 3));
	assert_true(disk_sim_flip(fx.ds, "pair.2", 0, 3));
	assert_int_equal(mirrored_read(&file, &with_seq, fx.disk, &e), 0);
	assert_int_equal(file.best, -1);
	assert_int_equal(file.status[0], ERR_CHECKSUM);
	assert_int_equal(file.status[1], ERR_FORMAT);
	assert_string_equal(e.msg, "pair.2: not a test file");
	disk_fixture_free(&fx);
}

static void higher_sequence_number_wins(void **state)
{
	struct disk_fixture fx;
	struct mirrored_file file;
	struct err e;
	int i;

	(void)state;
	disk_fixture_init(&fx);
	for (i = 0; i < 2; i++) {
		save(&fx, 7);
		disk_fixture_write(&fx, with_seq.names[i], make_contents(8, 3), SIZE);
		repair_and_verify(&fx, 8);
	}
	/* If the format has no sequence number, the first copy wins. */
	disk_fixture_write(&fx, "pair.2", make_contents(9, 3), SIZE);
	assert_int_equal(read_seq(&fx, &without_seq, &file), 8);
	assert_int_equal(mirrored_repair(&file, &e), 0);
	assert_intact(&fx, 8);
	disk_fixture_free(&fx);
}

static void other_format_version_is_rejected_unmodified(void **state)
{
	struct disk_fixture fx;
	struct mirrored_file file;
	struct err e;
	uint64_t ops;
	int i;

	(void)state;
	disk_fixture_init(&fx);
	for (i = 0; i < 2; i++) {
		save(&fx, 7);
		disk_fixture_write(&fx, with_seq.names[i], make_contents(8, 4), SIZE);
		ops = disk_sim_ops_done(fx.ds);
		assert_int_equal(mirrored_read(&file, &with_seq, fx.disk, &e), ERR_VERSION);
		assert_non_null(strstr(e.msg, with_seq.names[i]));
		assert_non_null(strstr(e.msg, "unsupported format version 4"));
		assert_int_equal(disk_sim_ops_done(fx.ds), ops);
	}
	/* An older version is rejected too. Version 0 is invalid. */
	save(&fx, 7);
	disk_fixture_write(&fx, "pair", make_contents(9, 1), SIZE);
	assert_int_equal(mirrored_read(&file, &with_seq, fx.disk, &e), ERR_VERSION);
	disk_fixture_write(&fx, "pair", make_contents(10, 0), SIZE);
	repair_and_verify(&fx, 7);
	disk_fixture_free(&fx);
}

static void wrong_length_counts_as_corruption(void **state)
{
	struct disk_fixture fx;
	struct disk_file *f;
	struct err e;
	struct mirrored_file file;
	int i;

	(void)state;
	disk_fixture_init(&fx);
	save(&fx, 7);
	for (i = 0; i < 2; i++) {
		static const uint64_t sizes[] = { 0, 15, SIZE - 1, SIZE + 1 };
		unsigned format;

		for (format = 0; format < 4; format++) {
			assert_int_equal(
				fx.disk->ops->open(fx.disk, with_seq.names[i], DISK_WRITE, &f, &e),
				0);
			assert_int_equal(fx.disk->ops->truncate(f, sizes[format], &e), 0);
			fx.disk->ops->close(f);
			assert_int_equal(read_seq(&fx, &with_seq, &file), 7);
			assert_int_not_equal(file.status[i], 0);
			repair_and_verify(&fx, 7);
		}
	}
	disk_fixture_free(&fx);
}

static int failing_pread(struct disk_file *f, void *p, size_t n, uint64_t off, size_t *got,
			 struct err *e)
{
	(void)f;
	(void)p;
	(void)n;
	(void)off;
	*got = 0;
	return err_set(e, ERR_IO, "read: injected");
}

/* An unreadable copy might be the newer one, so the read fails. */
static void read_error_is_not_treated_as_corruption(void **state)
{
	struct disk_fixture fx;
	struct disk_ops ops;
	const struct disk_ops *real;
	struct mirrored_file file;
	struct err e;

	(void)state;
	disk_fixture_init(&fx);
	save(&fx, 7);
	real = fx.disk->ops;
	ops = *real;
	ops.pread = failing_pread;
	fx.disk->ops = &ops;
	assert_int_equal(mirrored_read(&file, &with_seq, fx.disk, &e), ERR_IO);
	fx.disk->ops = real;
	assert_intact(&fx, 7);
	disk_fixture_free(&fx);
}

static void on_crash(void *arg)
{
	*(bool *)arg = true;
}

/* The power fails before each step of a write, and then of the subsequent repair. */
static void power_failure_leaves_old_or_new_contents(void **state)
{
	uint64_t n, m;

	(void)state;
	for (n = 1; n <= WRITE_STEPS + 1; n++) {
		for (m = 1; m <= WRITE_STEPS / 2 + 1; m++) {
			struct disk_fixture fx;
			bool crashed = false;
			struct mirrored_file file;
			struct err e;
			uint64_t seq;

			disk_fixture_init(&fx);
			save(&fx, 7);
			disk_sim_crash_at(fx.ds, n, on_crash, &crashed);
			save(&fx, 8);
			disk_sim_crash_at(fx.ds, 0, NULL, NULL);
			assert_int_equal(crashed, n <= WRITE_STEPS);
			disk_fixture_restart(&fx);
			seq = read_seq(&fx, &with_seq, &file);
			assert_true(seq == 7 || seq == 8);
			/* Once the first copy is durable, the new contents must be read. */
			if (n > WRITE_STEPS / 2)
				assert_int_equal(seq, 8);
			disk_sim_crash_at(fx.ds, m, on_crash, &crashed);
			assert_int_equal(mirrored_repair(&file, &e), 0);
			disk_sim_crash_at(fx.ds, 0, NULL, NULL);
			disk_fixture_restart(&fx);
			repair_and_verify(&fx, seq);
			disk_fixture_free(&fx);
		}
	}
}

static void write_error_leaves_old_or_new_contents(void **state)
{
	static const int codes[] = { ERR_IO, ERR_NOSPACE };
	unsigned c;
	uint64_t n;

	(void)state;
	for (c = 0; c < 2; c++) {
		for (n = 1; n <= WRITE_STEPS; n++) {
			struct disk_fixture fx;
			struct mirrored_file file;
			struct err e;
			uint64_t seq;

			disk_fixture_init(&fx);
			save(&fx, 7);
			disk_sim_fail_at(fx.ds, n, codes[c]);
			assert_int_equal(
				mirrored_write(&with_seq, fx.disk, make_contents(8, 3), &e),
				codes[c]);
			disk_sim_fail_at(fx.ds, 0, 0);
			assert_int_equal(read_seq(&fx, &with_seq, &file), n == 1 ? 7 : 8);
			/* The second copy is not written until the first is durable. */
			if (n <= WRITE_STEPS / 2)
				assert_memory_equal(file.bytes[1], make_contents(7, 3), SIZE);
			disk_fixture_restart(&fx);
			seq = read_seq(&fx, &with_seq, &file);
			assert_true(seq == 7 || seq == 8);
			repair_and_verify(&fx, seq);
			/* The same error during a repair must be harmless too. */
			assert_true(disk_sim_flip(fx.ds, "pair", 700, 3));
			read_seq(&fx, &with_seq, &file);
			disk_sim_fail_at(fx.ds, 1 + n % 3, codes[c]);
			assert_int_equal(mirrored_repair(&file, &e), codes[c]);
			disk_sim_fail_at(fx.ds, 0, 0);
			repair_and_verify(&fx, seq);
			disk_fixture_free(&fx);
		}
	}
}

static void checked_header_covers_every_byte(void **state)
{
	uint8_t p[SIZE];
	struct err e;
	size_t i;
	int rv;

	(void)state;
	memcpy(p, make_contents(7, 3), SIZE);
	assert_int_equal(checked_header_verify(&header_format, p, SIZE, SIZE, &e), 0);
	for (i = 0; i < SIZE; i++) {
		p[i] ^= 0x10;
		rv = checked_header_verify(&header_format, p, SIZE, SIZE, &e);
		assert_true(rv == ERR_FORMAT || rv == ERR_VERSION || rv == ERR_CHECKSUM);
		p[i] ^= 0x10;
	}
	for (i = 0; i < SIZE; i++) {
		assert_int_not_equal(checked_header_verify(&header_format, p, i, SIZE, &e), 0);
		assert_int_not_equal(checked_header_verify(&header_format, p, i, i, &e), 0);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(missing_file_is_reported),
		cmocka_unit_test(either_copy_is_repaired_from_the_other),
		cmocka_unit_test(intact_copies_are_not_rewritten),
		cmocka_unit_test(corruption_of_both_copies_is_reported),
		cmocka_unit_test(higher_sequence_number_wins),
		cmocka_unit_test(other_format_version_is_rejected_unmodified),
		cmocka_unit_test(wrong_length_counts_as_corruption),
		cmocka_unit_test(read_error_is_not_treated_as_corruption),
		cmocka_unit_test(power_failure_leaves_old_or_new_contents),
		cmocka_unit_test(write_error_leaves_old_or_new_contents),
		cmocka_unit_test(checked_header_covers_every_byte),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
