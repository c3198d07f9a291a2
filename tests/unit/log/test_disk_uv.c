/* The real disk's threads: what they do comes back on the loop, until they are stopped. */
#include "log/disk.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <uv.h>

#include <cmocka.h>

enum { JOBS = 20 };

struct job {
	struct disk_work work;
	struct disk_write write;
	struct iovec iov;
	bool ran, back, written;
};

static struct world {
	char dir[64];
	uv_loop_t loop;
	struct disk *disk;
	struct disk_file *file;
	struct job job[JOBS];
	char byte;
} *w;

static int setup(void **state)
{
	struct err e;

	(void)state;
	w = calloc(1, sizeof *w);
	assert_non_null(w);
	snprintf(w->dir, sizeof w->dir, "/tmp/quipu-disk-XXXXXX");
	assert_non_null(mkdtemp(w->dir));
	assert_int_equal(uv_loop_init(&w->loop), 0);
	assert_int_equal(disk_uv_open(&w->disk, &w->loop, w->dir, &e), 0);
	assert_int_equal(
		w->disk->ops->open(w->disk, "file", DISK_WRITE | DISK_CREATE, &w->file, &e), 0);
	return 0;
}

static int teardown(void **state)
{
	char path[80];

	(void)state;
	w->disk->ops->close(w->file);
	disk_uv_close(w->disk);
	uv_run(&w->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&w->loop), 0);
	snprintf(path, sizeof path, "%s/file", w->dir);
	assert_int_equal(unlink(path), 0);
	assert_int_equal(rmdir(w->dir), 0);
	free(w);
	return 0;
}

static void run_job(struct disk_work *work)
{
	((struct job *)work->arg)->ran = true;
}

static void job_back(struct disk_work *work)
{
	((struct job *)work->arg)->back = true;
}

static void job_written(struct disk_write *write, int status, const struct err *e)
{
	(void)e;
	assert_int_equal(status, 0);
	((struct job *)write->arg)->written = true;
}

static void submit_all(void)
{
	unsigned i;

	for (i = 0; i < JOBS; i++) {
		struct job *j = &w->job[i];

		j->work = (struct disk_work){ .run = run_job, .done = job_back, .arg = j };
		w->disk->ops->work(w->disk, &j->work);
		j->iov = (struct iovec){ &w->byte, 1 };
		j->write = (struct disk_write){ .file = w->file,
						.iov = &j->iov,
						.iovcnt = 1,
						.offset = i,
						.cb = job_written,
						.arg = j };
		w->disk->ops->write_sync(w->disk, &j->write);
	}
}

static void test_comes_back(void **state)
{
	unsigned i;

	(void)state;
	submit_all();
	uv_run(&w->loop, UV_RUN_DEFAULT);
	for (i = 0; i < JOBS; i++)
		assert_true(w->job[i].ran && w->job[i].back && w->job[i].written);
}

/* All is done, nobody is told, and who would have been may be gone. */
static void test_stopped(void **state)
{
	struct err e;
	uint64_t size;
	unsigned i;

	(void)state;
	submit_all();
	disk_uv_stop(w->disk);
	for (i = 0; i < JOBS; i++)
		assert_true(w->job[i].ran);
	uv_run(&w->loop, UV_RUN_DEFAULT);
	for (i = 0; i < JOBS; i++)
		assert_false(w->job[i].back || w->job[i].written);
	assert_int_equal(w->disk->ops->size(w->file, &size, &e), 0);
	assert_int_equal(size, JOBS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_comes_back, setup, teardown),
		cmocka_unit_test_setup_teardown(test_stopped, setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
