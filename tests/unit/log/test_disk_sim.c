/* Tests the simulated disk and the in-memory key-value store. Synced data must survive a crash, and
 * unsynced data must sometimes be lost; otherwise the simulation could not find durability bugs. */
#include "tests/lib/disk_sim.h"
#include "tests/lib/kv_mem.h"

#include <inttypes.h>
#include <stdarg.h>
#include <setjmp.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

struct fixture {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *d;
};

static void fixture_init(struct fixture *fx, uint64_t seed)
{
	sim_init(&fx->sim, seed);
	fx->ds = disk_sim_new(&fx->sim, 1, seed, &disk_sim_fast);
	fx->d = disk_sim_start(fx->ds);
}

static void run_until_idle(struct fixture *fx)
{
	int owner;

	while (sim_step(&fx->sim, &owner))
		;
}

static void fixture_free(struct fixture *fx)
{
	disk_sim_crash(fx->ds);
	run_until_idle(fx);
	disk_sim_free(fx->ds);
	sim_release(&fx->sim);
}

static void reboot(struct fixture *fx)
{
	disk_sim_crash(fx->ds);
	fx->d = disk_sim_start(fx->ds);
}

static struct disk_file *open_file(struct fixture *fx, const char *path, int flags)
{
	struct disk_file *f;

	assert_int_equal(fx->d->ops->open(fx->d, path, flags, &f, NULL), 0);
	return f;
}

static void write_bytes(struct fixture *fx, struct disk_file *f, uint64_t off, int c, size_t n)
{
	uint8_t *p = malloc(n);
	struct iovec iov = { p, n };

	memset(p, c, n);
	assert_int_equal(fx->d->ops->pwritev(f, &iov, 1, off, NULL), 0);
	free(p);
}

/* Counts the bytes in [off, off + n) that equal c. Returns 0 if the file does not exist. */
static size_t count_bytes(struct fixture *fx, const char *path, uint64_t off, int c, size_t n)
{
	struct disk_file *f;
	uint8_t *p;
	size_t got, i, k = 0;

	if (fx->d->ops->open(fx->d, path, DISK_READ, &f, NULL))
		return 0;
	p = malloc(n);
	assert_int_equal(fx->d->ops->pread(f, p, n, off, &got, NULL), 0);
	for (i = 0; i < got; i++)
		k += p[i] == (uint8_t)c;
	fx->d->ops->close(f);
	free(p);
	return k;
}

static void unsynced_pages_are_kept_lost_or_torn(void **state)
{
	unsigned kept = 0, lost = 0, torn = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 200; seed++) {
		struct fixture fx;
		struct disk_file *f;
		size_t n;

		fixture_init(&fx, seed);
		f = open_file(&fx, "a", DISK_WRITE | DISK_CREATE);
		write_bytes(&fx, f, 0, 1, 8192);
		assert_int_equal(fx.d->ops->fdatasync(f, NULL), 0);
		assert_int_equal(fx.d->ops->fsync_dir(fx.d, ".", NULL), 0);
		write_bytes(&fx, f, 4096, 2, 4096);
		assert_int_equal(count_bytes(&fx, "a", 0, 2, 8192), 4096);
		reboot(&fx);
		fx.d->ops->close(f);
		assert_int_equal(count_bytes(&fx, "a", 0, 1, 4096), 4096);
		n = count_bytes(&fx, "a", 4096, 2, 4096);
		assert_int_equal(n + count_bytes(&fx, "a", 4096, 1, 4096), 4096);
		assert_int_equal(n % 512, 0);
		kept += n == 4096;
		lost += n == 0;
		torn += n && n < 4096;
		/* Data that survived one crash is durable, so a second crash changes nothing. */
		reboot(&fx);
		assert_int_equal(count_bytes(&fx, "a", 4096, 2, 4096), n);
		fixture_free(&fx);
	}
	assert_true(kept > 20 && lost > 20 && torn > 20);
}

static void unsynced_directory_changes_may_be_lost(void **state)
{
	unsigned created = 0, renamed = 0, unlinked = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 200; seed++) {
		struct fixture fx;
		struct disk_file *f;
		size_t old, new;

		fixture_init(&fx, seed);
		assert_int_equal(fx.d->ops->mkdir(fx.d, "d", NULL), 0);
		f = open_file(&fx, "d/kept", DISK_WRITE | DISK_CREATE);
		write_bytes(&fx, f, 0, 1, 512);
		assert_int_equal(fx.d->ops->fdatasync(f, NULL), 0);
		fx.d->ops->close(f);
		fx.d->ops->close(open_file(&fx, "d/gone", DISK_WRITE | DISK_CREATE));
		assert_int_equal(fx.d->ops->fsync_dir(fx.d, "d", NULL), 0);

		fx.d->ops->close(open_file(&fx, "d/new", DISK_WRITE | DISK_CREATE));
		assert_int_equal(fx.d->ops->rename(fx.d, "d/kept", "d/moved", NULL), 0);
		assert_int_equal(fx.d->ops->unlink(fx.d, "d/gone", NULL), 0);
		reboot(&fx);
		old = count_bytes(&fx, "d/kept", 0, 1, 512);
		new = count_bytes(&fx, "d/moved", 0, 1, 512);
		assert_int_equal(old + new, 512); /* exactly one of the two names exists */
		renamed += new == 512;
		if (!fx.d->ops->open(fx.d, "d/new", DISK_READ, &f, NULL)) {
			created++;
			fx.d->ops->close(f);
		}
		if (!fx.d->ops->open(fx.d, "d/gone", DISK_READ, &f, NULL))
			fx.d->ops->close(f);
		else
			unlinked++;
		fixture_free(&fx);
	}
	assert_in_range(created, 20, 180);
	assert_in_range(renamed, 20, 180);
	assert_in_range(unlinked, 20, 180);
}

struct write_request {
	struct disk_write w;
	struct iovec iov;
	uint8_t bytes[4096];
	int calls, status;
};

static void on_written(struct disk_write *w, int status, const struct err *e)
{
	struct write_request *x = w->arg;

	(void)e;
	x->calls++;
	x->status = status;
}

static void write_sync(struct fixture *fx, struct write_request *x, struct disk_file *f,
		       uint64_t off, int c)
{
	memset(x, 0, sizeof *x);
	memset(x->bytes, c, sizeof x->bytes);
	x->iov = (struct iovec){ x->bytes, sizeof x->bytes };
	x->w = (struct disk_write){
		.file = f, .iov = &x->iov, .iovcnt = 1, .offset = off, .cb = on_written, .arg = x
	};
	fx->d->ops->write_sync(fx->d, &x->w);
	assert_int_equal(x->calls, 0);
}

static void completed_writes_are_durable_and_ordered(void **state)
{
	unsigned second_without_first = 0, lost = 0;
	uint64_t seed;

	(void)state;
	for (seed = 1; seed <= 200; seed++) {
		struct fixture fx;
		struct disk_file *f;
		struct write_request x[2];
		int owner;
		size_t n0, n1;

		fixture_init(&fx, seed);
		f = open_file(&fx, "j", DISK_WRITE | DISK_CREATE);
		assert_int_equal(fx.d->ops->fsync_dir(fx.d, ".", NULL), 0);
		write_sync(&fx, &x[0], f, 0, 1);
		write_sync(&fx, &x[1], f, 4096, 2);
		if (seed % 2) {
			while (!x[0].calls)
				assert_true(sim_step(&fx.sim, &owner));
		}
		disk_sim_crash(fx.ds);
		run_until_idle(&fx);
		assert_int_equal(x[0].calls, seed % 2);
		assert_int_equal(x[1].calls, 0);
		fx.d->ops->close(f);
		fx.d = disk_sim_start(fx.ds);
		n0 = count_bytes(&fx, "j", 0, 1, 4096);
		n1 = count_bytes(&fx, "j", 4096, 2, 4096);
		if (x[0].calls)
			assert_int_equal(n0, 4096);
		second_without_first += n1 && n0 < 4096;
		lost += !n1;
		fixture_free(&fx);
	}
	assert_int_equal(second_without_first, 0);
	assert_in_range(lost, 50, 199);
}

static void on_crash(void *arg)
{
	++*(int *)arg;
}

static void crash_can_be_scheduled_before_any_operation(void **state)
{
	uint64_t n;

	(void)state;
	for (n = 1; n <= 4; n++) {
		struct fixture fx;
		struct disk_file *f;
		int calls = 0;
		size_t k;

		fixture_init(&fx, n);
		disk_sim_crash_at(fx.ds, n, on_crash, &calls);
		f = open_file(&fx, "a", DISK_WRITE | DISK_CREATE); /* 1 */
		fx.d->ops->fsync_dir(fx.d, ".", NULL);		   /* 2 */
		write_bytes(&fx, f, 0, 1, 512);			   /* 3 */
		fx.d->ops->fdatasync(f, NULL);			   /* 4 */
		assert_int_equal(calls, 1);
		fx.d->ops->close(f);
		reboot(&fx);
		k = count_bytes(&fx, "a", 0, 1, 512);
		if (n <= 3)
			assert_int_equal(k, 0);
		fixture_free(&fx);
	}
}

static void enospc_and_injected_errors_are_reported(void **state)
{
	struct fixture fx;
	struct disk_file *f;
	struct iovec iov = { (void *)"x", 1 };
	struct write_request x;
	uint64_t free_bytes, total;

	(void)state;
	fixture_init(&fx, 1);
	disk_sim_set_total(fx.ds, 8192);
	f = open_file(&fx, "a", DISK_WRITE | DISK_CREATE);
	write_bytes(&fx, f, 0, 1, 8192);
	assert_int_equal(fx.d->ops->pwritev(f, &iov, 1, 8192, NULL), ERR_NOSPACE);
	assert_int_equal(fx.d->ops->space(fx.d, &free_bytes, &total, NULL), 0);
	assert_true(free_bytes == 0 && total == 8192);
	write_bytes(&fx, f, 0, 2, 8192); /* overwriting needs no new space */
	disk_sim_fail_at(fx.ds, 1, ERR_IO);
	assert_int_equal(fx.d->ops->fdatasync(f, NULL), ERR_IO);
	disk_sim_fail_at(fx.ds, 1, ERR_IO);
	write_sync(&fx, &x, f, 0, 3);
	run_until_idle(&fx);
	assert_int_equal(x.calls, 1);
	assert_int_equal(x.status, ERR_IO);
	assert_int_equal(fx.d->ops->unlink(fx.d, "a", NULL), 0);
	fx.d->ops->close(f);
	assert_int_equal(fx.d->ops->fsync_dir(fx.d, ".", NULL), 0);
	fx.d->ops->space(fx.d, &free_bytes, &total, NULL);
	assert_true(free_bytes == 8192);
	fixture_free(&fx);
}

/* ---- key-value store --------------------------------------------------------------- */

static bool format_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	char *out = arg;

	snprintf(out + strlen(out), 100 - strlen(out), "%.*s=%.*s ", (int)klen, (const char *)key,
		 (int)vlen, (const char *)val);
	return true;
}

static const char *dump_rows(struct kv *kv, const char *from)
{
	static char out[100];

	out[0] = 0;
	assert_int_equal(kv_mem.walk(kv, from, strlen(from), format_row, out, NULL), 0);
	return out;
}

static void kv_put(struct kv *kv, const char *k, const char *v)
{
	assert_int_equal(kv_mem.put(kv, k, strlen(k), v, strlen(v), NULL), 0);
}

static void kv_commits_are_atomic_and_readers_are_isolated(void **state)
{
	struct fixture fx;
	struct kv *kv;
	const void *val;
	size_t vlen;

	(void)state;
	fixture_init(&fx, 3);
	assert_int_equal(kv_mem.open(NULL, fx.d, "kv", &kv, NULL), 0);
	assert_int_equal(fx.d->ops->fsync_dir(fx.d, ".", NULL), 0);
	assert_int_equal(kv_mem.begin(kv, NULL), 0);
	kv_put(kv, "b", "1");
	kv_put(kv, "a", "2");
	kv_put(kv, "b", "3");
	kv_put(kv, "c", "4");
	assert_int_equal(kv_mem.del(kv, "c", 1, NULL), 0);
	assert_int_equal(kv_mem.commit(kv, NULL), 0);
	assert_string_equal(dump_rows(kv, ""), "");
	kv_mem.renew(kv);
	assert_string_equal(dump_rows(kv, ""), "a=2 b=3 ");
	assert_string_equal(dump_rows(kv, "aa"), "b=3 ");
	assert_int_equal(kv_mem.get(kv, "c", 1, &val, &vlen, NULL), ERR_NOT_FOUND);
	assert_int_equal(kv_mem.get(kv, "b", 1, &val, &vlen, NULL), 0);
	assert_memory_equal(val, "3", 1);

	assert_int_equal(kv_mem.begin(kv, NULL), 0);
	assert_int_equal(kv_mem.del(kv, "a", 1, NULL), 0);
	kv_put(kv, "z", "5");
	reboot(&fx); /* crash before the commit */
	kv_mem.close(kv);
	assert_int_equal(kv_mem.open(NULL, fx.d, "kv", &kv, NULL), 0);
	assert_string_equal(dump_rows(kv, ""), "a=2 b=3 ");
	assert_int_equal(kv_mem.begin(kv, NULL), 0);
	assert_int_equal(kv_mem.del(kv, "a", 1, NULL), 0);
	kv_put(kv, "z", "5");
	assert_int_equal(kv_mem.commit(kv, NULL), 0);
	reboot(&fx);
	kv_mem.close(kv);
	assert_int_equal(kv_mem.open(NULL, fx.d, "kv", &kv, NULL), 0);
	assert_string_equal(dump_rows(kv, ""), "b=3 z=5 ");
	kv_mem.close(kv);
	fixture_free(&fx);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(unsynced_pages_are_kept_lost_or_torn),
		cmocka_unit_test(unsynced_directory_changes_may_be_lost),
		cmocka_unit_test(completed_writes_are_durable_and_ordered),
		cmocka_unit_test(crash_can_be_scheduled_before_any_operation),
		cmocka_unit_test(enospc_and_injected_errors_are_reported),
		cmocka_unit_test(kv_commits_are_atomic_and_readers_are_isolated),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
