/* Tests the worker threads of the real (libuv) disk in a temporary directory. Completion callbacks
 * run on the event loop, unless the disk has been stopped. */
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
	bool ran, completed, written;
};

static struct fixture {
	char dir[64];
	uv_loop_t loop;
	struct disk *disk;
	struct disk_file *file;
	struct job job[JOBS];
	char byte;
} *fx;

static int setup(void **state)
{
	struct err e;

	(void)state;
	fx = calloc(1, sizeof *fx);
	assert_non_null(fx);
	snprintf(fx->dir, sizeof fx->dir, "/tmp/quipu-disk-XXXXXX");
	assert_non_null(mkdtemp(fx->dir));
	assert_int_equal(uv_loop_init(&fx->loop), 0);
	assert_int_equal(disk_uv_open(&fx->disk, &fx->loop, fx->dir, &e), 0);
	assert_int_equal(
		fx->disk->ops->open(fx->disk, "file", DISK_WRITE | DISK_CREATE, &fx->file, &e), 0);
	return 0;
}

static int teardown(void **state)
{
	char path[80];

	(void)state;
	fx->disk->ops->close(fx->file);
	disk_uv_close(fx->disk);
	uv_run(&fx->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&fx->loop), 0);
	snprintf(path, sizeof path, "%s/file", fx->dir);
	assert_int_equal(unlink(path), 0);
	assert_int_equal(rmdir(fx->dir), 0);
	free(fx);
	return 0;
}

static void run_job(struct disk_work *work)
{
	((struct job *)work->arg)->ran = true;
}

static void on_job_done(struct disk_work *work)
{
	((struct job *)work->arg)->completed = true;
}

static void on_job_written(struct disk_write *write, int status, const struct err *e)
{
	(void)e;
	assert_int_equal(status, 0);
	((struct job *)write->arg)->written = true;
}

static void submit_all(void)
{
	unsigned i;

	for (i = 0; i < JOBS; i++) {
		struct job *j = &fx->job[i];

		j->work = (struct disk_work){ .run = run_job, .done = on_job_done, .arg = j };
		fx->disk->ops->work(fx->disk, &j->work);
		j->iov = (struct iovec){ &fx->byte, 1 };
		j->write = (struct disk_write){ .file = fx->file,
						.iov = &j->iov,
						.iovcnt = 1,
						.offset = i,
						.cb = on_job_written,
						.arg = j };
		fx->disk->ops->write_sync(fx->disk, &j->write);
	}
}

static void test_callbacks_run_on_the_loop(void **state)
{
	unsigned i;

	(void)state;
	submit_all();
	uv_run(&fx->loop, UV_RUN_DEFAULT);
	for (i = 0; i < JOBS; i++)
		assert_true(fx->job[i].ran && fx->job[i].completed && fx->job[i].written);
}

/* Stopping finishes the queued work but runs no callbacks, whose owners may no longer exist. */
static void test_stop_finishes_work_without_callbacks(void **state)
{
	struct err e;
	uint64_t size;
	unsigned i;

	(void)state;
	submit_all();
	disk_uv_stop(fx->disk);
	for (i = 0; i < JOBS; i++)
		assert_true(fx->job[i].ran);
	uv_run(&fx->loop, UV_RUN_DEFAULT);
	for (i = 0; i < JOBS; i++)
		assert_false(fx->job[i].completed || fx->job[i].written);
	assert_int_equal(fx->disk->ops->size(fx->file, &size, &e), 0);
	assert_int_equal(size, JOBS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_callbacks_run_on_the_loop, setup, teardown),
		cmocka_unit_test_setup_teardown(test_stop_finishes_work_without_callbacks, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
