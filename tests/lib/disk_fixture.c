/* Test fixture with one simulated disk. See disk_fixture.h. */
#include "tests/lib/disk_fixture.h"
#include "base/alloc.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

void disk_fixture_init(struct disk_fixture *fx)
{
	memset(fx, 0, sizeof *fx);
	sim_init(&fx->sim, 1);
	fx->ds = disk_sim_new(&fx->sim, 0, 1, &disk_sim_fast);
	fx->disk = disk_sim_start(fx->ds);
}

void disk_fixture_restart(struct disk_fixture *fx)
{
	disk_sim_crash(fx->ds);
	fx->disk = disk_sim_start(fx->ds);
}

void disk_fixture_free(struct disk_fixture *fx)
{
	while (sim_step(&fx->sim, &(int){ 0 }))
		;
	disk_sim_crash(fx->ds);
	disk_sim_free(fx->ds);
	sim_release(&fx->sim);
}

uint8_t *disk_fixture_read(struct disk_fixture *fx, const char *path, size_t *n)
{
	struct disk_file *f;
	struct err e;
	uint64_t size;
	uint8_t *p;

	assert_int_equal(fx->disk->ops->open(fx->disk, path, DISK_READ, &f, &e), 0);
	assert_int_equal(fx->disk->ops->size(f, &size, &e), 0);
	p = xmalloc(size + 1);
	assert_int_equal(fx->disk->ops->pread(f, p, size, 0, n, &e), 0);
	fx->disk->ops->close(f);
	return p;
}

void disk_fixture_write(struct disk_fixture *fx, const char *path, const void *p, size_t n)
{
	struct iovec iov = { (void *)(uintptr_t)p, n };
	struct disk_file *f;
	struct err e;

	assert_int_equal(fx->disk->ops->open(fx->disk, path, DISK_WRITE | DISK_CREATE, &f, &e), 0);
	assert_int_equal(fx->disk->ops->pwritev(f, &iov, 1, 0, &e), 0);
	assert_int_equal(fx->disk->ops->fdatasync(f, &e), 0);
	fx->disk->ops->close(f);
	assert_int_equal(fx->disk->ops->fsync_dir(fx->disk, "", &e), 0);
}
