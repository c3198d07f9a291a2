/* Tests the worker threads of the real (libuv) disk in a temporary directory. Completion callbacks
 * run on the event loop, unless the disk has been stopped. */
#include "base/alloc.h"
#include "base/rand.h"
#include "log/disk.h"
#include "log/write_buffer.h"

#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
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

static struct disk_file *open_write_behind(void)
{
	struct disk_file *f;

	assert_int_equal(
		fx->disk->ops->open(fx->disk, "file", DISK_WRITE | DISK_WRITE_BEHIND, &f, NULL), 0);
	return f;
}

static int write_at(struct disk_file *f, void *p, size_t n, uint64_t off)
{
	return fx->disk->ops->pwritev(f, &(struct iovec){ p, n }, 1, off, NULL);
}

static void check_range(struct disk_file *f, const uint8_t *model, size_t size, size_t off,
			size_t n)
{
	uint8_t *p = xmalloc(n);
	size_t n_read;

	assert_int_equal(fx->disk->ops->pread(f, p, n, off, &n_read, NULL), 0);
	assert_int_equal(n_read, off + n < size ? n : size - off);
	assert_false(memcmp(p, model + off, n_read));
	free(p);
}

/* The reads race with the flusher, so their data may span the file and both buffers. */
static void test_write_behind_file_reads_its_own_writes(void **state)
{
	enum { TOTAL = 32 << 20, WRITE_MAX = 40000, TAIL = 3 * WRITE_BUFFER_CHUNK };
	struct disk_file *f = open_write_behind();
	uint8_t *model = xmalloc(TOTAL + WRITE_MAX);
	uint64_t size = 0, reported;
	struct rand r;

	(void)state;
	rand_seeded(&r, 1);
	while (size < TOTAL) {
		size_t n = 1 + rand_below(&r, WRITE_MAX), back;
		uint64_t off = size > n && rand_permille(&r, 10) ? size - n / 2 : size;

		rand_fill(&r, model + off, n);
		assert_int_equal(write_at(f, model + off, n, off), 0);
		size = off + n;
		if (rand_permille(&r, 10))
			assert_int_equal(fx->disk->ops->truncate(f, size -= n / 2, NULL), 0);
		assert_int_equal(fx->disk->ops->size(f, &reported, NULL), 0);
		assert_int_equal(reported, size);
		back = 1 + rand_below(&r, size < TAIL ? size : TAIL);
		check_range(f, model, size, size - back, 1 + rand_below(&r, back + 1000));
	}
	assert_int_equal(fx->disk->ops->fdatasync(f, NULL), 0);
	check_range(fx->file, model, size, 0, size);
	fx->disk->ops->close(f);
	free(model);
}

static void test_write_behind_error_is_never_forgotten(void **state)
{
	struct disk_file *f = open_write_behind();
	struct rlimit limit;
	uint8_t data[] = "data";
	int rv;

	(void)state;
	assert_int_equal(write_at(f, data, sizeof data, 0), 0);
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &limit);
	setrlimit(RLIMIT_FSIZE, &(struct rlimit){ 2, limit.rlim_max });
	rv = fx->disk->ops->fdatasync(f, NULL);
	setrlimit(RLIMIT_FSIZE, &limit);
	assert_int_not_equal(rv, 0);
	assert_int_equal(fx->disk->ops->fdatasync(f, NULL), rv);
	assert_int_equal(write_at(f, data, 1, sizeof data), rv);
	check_range(f, data, sizeof data, 0, sizeof data);
	fx->disk->ops->close(f);
}

static void set_flag(struct disk_work *w)
{
	*(bool *)w->arg = true;
}

static void test_cold_read_succeeds_after_its_load(void **state)
{
	enum { ATTEMPTS = 10 };
	static uint8_t data[8 << 20], copy[sizeof data];
	char *path = xasprintf("%s/file", fx->dir);
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	bool loaded = false;
	struct disk_work barrier = { .done = set_flag, .arg = &loaded };
	size_t n_read;
	int rv = ERR_AGAIN;

	(void)state;
	memset(data, 7, sizeof data);
	assert_int_equal(write_at(fx->file, data, sizeof data, 0), 0);
	assert_int_equal(fdatasync(fd) || posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED), 0);
	close(fd);
	free(path);
	if (!fx->disk->ops->try_pread(fx->file, copy, sizeof copy, 0, &n_read, NULL))
		skip(); /* tmpfs, or a file system without RWF_NOWAIT */
	/* The kernel may evict a loaded page before the read, so callers retry. */
	for (int attempt = 0; rv == ERR_AGAIN && attempt < ATTEMPTS; attempt++) {
		loaded = false;
		fx->disk->ops->after_loads(fx->disk, &barrier);
		uv_run(&fx->loop, UV_RUN_DEFAULT);
		assert_true(loaded);
		rv = fx->disk->ops->try_pread(fx->file, copy, sizeof copy, 0, &n_read, NULL);
	}
	assert_int_equal(rv, 0);
	assert_false(memcmp(copy, data, sizeof data));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_callbacks_run_on_the_loop, setup, teardown),
		cmocka_unit_test_setup_teardown(test_stop_finishes_work_without_callbacks, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_write_behind_file_reads_its_own_writes, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_write_behind_error_is_never_forgotten, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_cold_read_succeeds_after_its_load, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
