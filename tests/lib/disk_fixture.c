#include "tests/lib/disk_fixture.h"
#include "base/alloc.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

void disk_world_init(struct disk_world *w)
{
	memset(w, 0, sizeof *w);
	sim_init(&w->sim, 1);
	w->ds = disk_sim_new(&w->sim, 0, 1, &disk_sim_fast);
	w->disk = disk_sim_start(w->ds);
}

void disk_world_restart(struct disk_world *w)
{
	disk_sim_crash(w->ds);
	w->disk = disk_sim_start(w->ds);
}

void disk_world_free(struct disk_world *w)
{
	while (sim_step(&w->sim, &(int){ 0 }))
		;
	disk_sim_crash(w->ds);
	disk_sim_free(w->ds);
	sim_release(&w->sim);
}

uint8_t *disk_world_read(struct disk_world *w, const char *path, size_t *n)
{
	struct disk_file *f;
	struct err e;
	uint64_t size;
	uint8_t *p;

	assert_int_equal(w->disk->ops->open(w->disk, path, DISK_READ, &f, &e), 0);
	assert_int_equal(w->disk->ops->size(f, &size, &e), 0);
	p = xmalloc(size + 1);
	assert_int_equal(w->disk->ops->pread(f, p, size, 0, n, &e), 0);
	w->disk->ops->close(f);
	return p;
}

void disk_world_write(struct disk_world *w, const char *path, const void *p, size_t n)
{
	struct iovec iov = { (void *)(uintptr_t)p, n };
	struct disk_file *f;
	struct err e;

	assert_int_equal(w->disk->ops->open(w->disk, path, DISK_WRITE | DISK_CREATE, &f, &e), 0);
	assert_int_equal(w->disk->ops->pwritev(f, &iov, 1, 0, &e), 0);
	assert_int_equal(w->disk->ops->fdatasync(f, &e), 0);
	w->disk->ops->close(f);
	assert_int_equal(w->disk->ops->fsync_dir(w->disk, "", &e), 0);
}
