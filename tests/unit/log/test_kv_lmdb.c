/* Tests that no damage to a page of an LMDB file crashes a reader, or a writer more than once. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "base/rand.h"
#include "log/kv/kv.h"

#include <fcntl.h>
#include <malloc.h>
#include <sched.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#define ROWS 200
#define PAGE 4096
#define HEADER_BYTES 160 /* a page's header and first row offsets, or a whole meta page */

static char dir[] = "/tmp/quipu-kv-XXXXXX", path[64], marker[80];
static struct disk disk = { .root = dir };
static struct buf intact;
static volatile uint8_t sink;

static void make_key(uint8_t key[8], unsigned row)
{
	snprintf((char *)key, 8, "k%06u", 2 * row % 1000000);
}

/* Several commits give the file a free list, and every 50th value needs overflow pages. */
static int create_database(void **state)
{
	static const uint8_t value[3 * PAGE] = { 1 };
	struct err e = { 0 };
	struct kv *kv;
	uint8_t key[8];

	(void)state;
	assert_non_null(mkdtemp(dir));
	snprintf(path, sizeof path, "%s/state.mdb", dir);
	snprintf(marker, sizeof marker, "%s-corrupt", path);
	assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
	for (unsigned commit = 0; commit < 4; commit++) {
		assert_int_equal(kv_lmdb.begin(kv, &e), 0);
		for (unsigned row = commit; row < ROWS; row += 4) {
			make_key(key, row);
			assert_int_equal(
				kv_lmdb.put(kv, key, 8, value, row % 50 ? 100 : sizeof value, &e),
				0);
		}
		assert_int_equal(kv_lmdb.commit(kv, &e), 0);
		kv_lmdb.renew(kv);
	}
	kv_lmdb.close(kv);
	return file_read_all(path, 16u << 20, &intact, &e);
}

static int remove_database(void **state)
{
	(void)state;
	buf_release(&intact);
	unlink(marker);
	unlink(path);
	snprintf(path, sizeof path, "%s/state.mdb-lock", dir);
	unlink(path);
	return rmdir(dir);
}

static void write_file(const void *p, size_t n)
{
	int fd = open(path, O_WRONLY | O_CLOEXEC);
	struct err e;

	assert_true(fd >= 0);
	unlink(marker);
	assert_int_equal(file_write_all(fd, p, n, path, &e), 0);
	assert_int_equal(ftruncate(fd, (off_t)n), 0);
	close(fd);
}

static void use_bytes(const void *p, size_t n)
{
	for (size_t i = 0; i < n; i += 64)
		sink = ((const uint8_t *)p)[i];
}

static bool use_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	use_bytes(key, klen);
	use_bytes(val, vlen);
	return !arg;
}

/* Reads all rows in every way. Returns the number of reads that reported corruption. */
static unsigned read_everything(struct kv *kv)
{
	struct err e = { 0 };
	unsigned corrupt = kv_lmdb.walk_all(kv, use_row, NULL, &e) == ERR_CORRUPT;

	for (unsigned row = 0; row < ROWS; row++) {
		const void *val;
		uint8_t key[8];
		size_t n;
		int rv;

		make_key(key, row);
		rv = kv_lmdb.get(kv, key, 8, &val, &n, &e);
		if (!rv)
			use_bytes(val, n);
		corrupt += rv == ERR_CORRUPT;
		key[6]++; /* After the last row of a page, this key leads to the next page. */
		corrupt += kv_lmdb.walk(kv, key, 8, use_row, "first only", &e) == ERR_CORRUPT;
		kv_lmdb.renew(kv); /* An error makes the transaction refuse further reads. */
	}
	return corrupt;
}

/* Replaces the file with a copy of which `damage` has changed one page, for each page in turn.
 * Returns the number of copies that were reported as corrupt. */
static unsigned damage_each_page(void (*damage)(uint8_t *page, struct rand *r), struct rand *r)
{
	uint8_t *copy = xmalloc(intact.len);
	unsigned reported = 0;

	for (size_t offset = 0; offset < intact.len; offset += PAGE) {
		struct err e = { 0 };
		struct kv *kv;
		int rv;

		memcpy(copy, intact.data, intact.len);
		damage(copy + offset, r);
		write_file(copy, intact.len);
		rv = kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e);
		if (rv && rv != ERR_CORRUPT)
			fail_msg("page %zu: %s", offset / PAGE, e.msg);
		reported += rv || read_everything(kv) > 0;
		if (!rv)
			kv_lmdb.close(kv);
	}
	free(copy);
	return reported;
}

static void zero_page(uint8_t *page, struct rand *r)
{
	(void)r;
	memset(page, 0, PAGE);
}

static void randomize_rows(uint8_t *page, struct rand *r)
{
	rand_fill(r, page + 16, PAGE - 16);
}

static void change_header_byte(uint8_t *page, struct rand *r)
{
	page[rand_below(r, HEADER_BYTES)] = (uint8_t)rand_u64(r);
}

static void test_zeroed_page_is_reported(void **state)
{
	(void)state;
	assert_true(damage_each_page(zero_page, NULL) >= ROWS * 100 / PAGE);
}

static void test_page_with_random_rows_is_reported(void **state)
{
	struct rand r;

	(void)state;
	rand_seeded(&r, 1);
	for (int i = 0; i < 4; i++)
		assert_true(damage_each_page(randomize_rows, &r) > 0);
}

static void test_damaged_page_header_does_not_crash_a_reader(void **state)
{
	unsigned reported = 0;
	struct rand r;

	(void)state;
	rand_seeded(&r, 2);
	for (int i = 0; i < 30; i++)
		reported += damage_each_page(change_header_byte, &r);
	assert_true(reported > 0);
}

/* Lets a child process die of a fault, without a core file. */
static void forget_test_handlers(void)
{
	setrlimit(RLIMIT_CORE, &(struct rlimit){ 0, 0 });
	signal(SIGSEGV, SIG_DFL);
	signal(SIGBUS, SIG_DFL);
	signal(SIGFPE, SIG_DFL);
}

/* Opens the database and changes every row in a child process. Returns its wait status, which is 0
 * unless a write has crashed or reported corruption. */
static int write_in_child(void)
{
	static const uint8_t value[120];
	int status;
	pid_t pid = fork();

	if (!pid) {
		struct err e = { 0 };
		struct kv *kv;
		uint8_t key[8];
		int rv;

		forget_test_handlers();
		if (kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e))
			_exit(0);
		rv = kv_lmdb.begin(kv, &e);
		for (unsigned row = 0; row < ROWS && !rv; row++) {
			make_key(key, row);
			rv = row % 3 ? kv_lmdb.del(kv, key, 8, &e) :
				       kv_lmdb.put(kv, key, 8, value, sizeof value, &e);
		}
		if (!rv)
			rv = kv_lmdb.commit(kv, &e);
		_exit(rv == ERR_CORRUPT);
	}
	assert_int_equal(waitpid(pid, &status, 0), pid);
	return status;
}

/* Damages a page's flags and free space, and the flags of both databases. */
static void test_write_that_meets_corruption_is_not_repeated(void **state)
{
	static const struct {
		unsigned offset;
		uint8_t mask;
	} flips[] = { { 10, 2 }, { 10, 4 }, { 10, 16 }, { 15, 128 }, { 44, 4 }, { 92, 4 } };
	unsigned crashed = 0, failed = 0;

	(void)state;
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
	skip(); /* the sanitizer would end the child itself when LMDB overruns a page */
#endif
	for (size_t page = 0; page < intact.len; page += PAGE) {
		for (size_t i = 0; i < sizeof flips / sizeof flips[0]; i++) {
			uint8_t *byte = intact.data + page + flips[i].offset;
			struct err e = { 0 };
			struct kv *kv;
			int status;

			*byte ^= flips[i].mask;
			write_file(intact.data, intact.len);
			*byte ^= flips[i].mask;
			status = write_in_child();
			/* EIO and ENOMEM also occur with intact files, so they leave no marker. */
			if (!status) {
				assert_int_equal(access(marker, F_OK), -1);
				continue;
			}
			crashed += WIFSIGNALED(status);
			failed += WIFEXITED(status);
			assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e),
					 ERR_CORRUPT);
		}
	}
	assert_true(crashed && failed);
}

static uint64_t read_number(size_t offset, size_t bytes)
{
	uint64_t n = 0;

	memcpy(&n, intact.data + offset, bytes);
	return n;
}

static void test_free_list_with_a_wrong_count_or_page_number_is_reported(void **state)
{
	/* Offsets in a meta page, a leaf page and a row with an 8-byte key. */
	enum { FREE_LIST_ROOT = 80, TRANSACTION_ID = 144, FIRST_ROW = 16, VALUE = 16 };
	static const unsigned damaged_bytes[] = { 1, 7, 8 + 2, 8 + 4, 8 + 7 };
	size_t meta = read_number(TRANSACTION_ID, 8) > read_number(PAGE + TRANSACTION_ID, 8) ? 0 :
											       PAGE;
	size_t leaf = read_number(meta + FREE_LIST_ROOT, 8) * PAGE;
	uint8_t *list = intact.data + leaf + read_number(leaf + FIRST_ROW, 2) + VALUE;

	(void)state;
	for (size_t i = 0; i < sizeof damaged_bytes / sizeof damaged_bytes[0]; i++) {
		struct err e = { 0 };
		struct kv *kv;

		list[damaged_bytes[i]] ^= 1;
		write_file(intact.data, intact.len);
		list[damaged_bytes[i]] ^= 1;
		assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), ERR_CORRUPT);
	}
}

/* Large deletions produce free lists that span several rows and overflow pages. */
static void test_free_list_of_an_intact_file_is_accepted(void **state)
{
	static const uint8_t value[5 * PAGE];
	struct err e = { 0 };
	struct rand r;
	struct kv *kv;
	uint8_t key[8];

	(void)state;
	rand_seeded(&r, 3);
	write_file(intact.data, intact.len);
	for (unsigned commit = 0; commit < 60; commit++) {
		bool deleting = rand_below(&r, 2);

		assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
		assert_int_equal(kv_lmdb.begin(kv, &e), 0);
		for (unsigned row = 1u << rand_below(&r, 10); row; row--) {
			make_key(key, row);
			assert_int_equal(
				kv_lmdb.put(kv, key, 8, value, rand_below(&r, sizeof value), &e),
				0);
			if (deleting)
				assert_int_equal(kv_lmdb.del(kv, key, 8, &e), 0);
		}
		assert_int_equal(kv_lmdb.commit(kv, &e), 0);
		kv_lmdb.close(kv);
	}
}

/* This raises the same signal as an unreadable sector. */
static void test_truncation_of_an_open_file_is_reported(void **state)
{
	struct err e = { 0 };
	struct kv *kv;

	(void)state;
	write_file(intact.data, intact.len);
	assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
	assert_int_equal(read_everything(kv), 0);
	assert_int_equal(truncate(path, 2 * sysconf(_SC_PAGESIZE)), 0);
	assert_int_equal(read_everything(kv), 1 + 2 * ROWS);
	kv_lmdb.close(kv);
}

static bool write_to_map(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	(void)arg, (void)klen, (void)val, (void)vlen;
	*(volatile char *)(uintptr_t)key = 0; /* the map is read-only */
	return false;
}

static void test_fault_in_a_callback_still_terminates_the_process(void **state)
{
	int status;
	pid_t pid;

	(void)state;
	write_file(intact.data, intact.len);
	pid = fork();
	if (!pid) {
		struct err e = { 0 };
		struct kv *kv;

		forget_test_handlers();
		if (!kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e))
			kv_lmdb.walk_all(kv, write_to_map, NULL, &e);
		_exit(0);
	}
	assert_int_equal(waitpid(pid, &status, 0), pid);
	assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGSEGV);
	assert_int_equal(access(marker, F_OK), -1);
}

/* Defined only under a sanitizer, which replaces the allocator. */
size_t __sanitizer_get_current_allocated_bytes(void) __attribute__((weak));

static size_t heap_bytes(void)
{
	return __sanitizer_get_current_allocated_bytes ? __sanitizer_get_current_allocated_bytes() :
							 mallinfo2().uordblks;
}

enum { LARGE_ROWS = 8000, LARGE_VALUE = PAGE / 3 };

static void commit_large_rows(struct kv *kv, size_t len)
{
	static const uint8_t value[LARGE_VALUE] = { 2 };
	struct err e = { 0 };
	uint8_t key[8];

	assert_int_equal(kv_lmdb.begin(kv, &e), 0);
	for (unsigned row = 0; row < LARGE_ROWS; row++) {
		make_key(key, row);
		assert_int_equal(kv_lmdb.put(kv, key, 8, value, len, &e), 0);
	}
	assert_int_equal(kv_lmdb.commit(kv, &e), 0);
}

static void assert_large_rows(struct kv *kv, size_t expected_len)
{
	struct err e = { 0 };
	const void *val;
	uint8_t key[8];
	size_t len;

	make_key(key, LARGE_ROWS - 1);
	assert_int_equal(kv_lmdb.get(kv, key, 8, &val, &len, &e), 0);
	assert_int_equal(len, expected_len);
}

/* The first commit inserts the rows, and the second replaces them. */
static void test_writing_many_pages_retains_no_memory(void **state)
{
	struct err e = { 0 };
	struct kv *kv;
	size_t before;

	(void)state;
	write_file(intact.data, intact.len);
	assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
	before = heap_bytes();
	for (unsigned commit = 0; commit < 2; commit++) {
		commit_large_rows(kv, LARGE_VALUE - commit);
		kv_lmdb.renew(kv);
		assert_large_rows(kv, LARGE_VALUE - commit);
		assert_in_range(heap_bytes(), 1, before + LARGE_ROWS * LARGE_VALUE / 2);
	}
	kv_lmdb.close(kv);
}

static struct rlimit file_limit;

static void restore_file_limit(int signal)
{
	(void)signal;
	setrlimit(RLIMIT_NOFILE, &file_limit);
}

static void test_reopening_outlasts_a_brief_lack_of_descriptors(void **state)
{
	struct err e = { 0 };
	struct kv *kv;

	(void)state;
	write_file(intact.data, intact.len);
	assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
	commit_large_rows(kv, LARGE_VALUE);
	assert_int_equal(getrlimit(RLIMIT_NOFILE, &file_limit), 0);
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 0, file_limit.rlim_max }), 0);
	signal(SIGALRM, restore_file_limit);
	ualarm(50000, 0);
	kv_lmdb.renew(kv);
	ualarm(0, 0);
	restore_file_limit(0);
	assert_large_rows(kv, LARGE_VALUE);
	kv_lmdb.close(kv);
}

static void test_failed_write_of_the_meta_page_is_reported(void **state)
{
	struct err e = { 0 };
	struct kv *kv;
	int read_only;

	(void)state;
	write_file(intact.data, intact.len);
	assert_int_equal(kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e), 0);
	/* LMDB writes meta pages through a separate, synchronous descriptor. */
	read_only = open(path, O_RDONLY | O_CLOEXEC);
	for (int fd = STDERR_FILENO + 1; fd < read_only; fd++)
		if (fcntl(fd, F_GETFL) & O_DSYNC)
			assert_int_equal(dup2(read_only, fd), fd);
	close(read_only);
	assert_int_equal(kv_lmdb.begin(kv, &e), 0);
	assert_int_equal(kv_lmdb.put(kv, "k", 1, "v", 1, &e), 0);
	assert_int_equal(kv_lmdb.commit(kv, &e), ERR_IO);
	kv_lmdb.renew(kv);
	assert_int_equal(kv_lmdb.begin(kv, &e), ERR_IO);
	kv_lmdb.close(kv);
}

static bool write_text(const char *file, const char *text)
{
	int fd = open(file, O_WRONLY | O_CLOEXEC);
	bool written = fd >= 0 && write(fd, text, strlen(text)) > 0;

	close(fd);
	return written;
}

/* Mounts 4 MiB over `dir`, for this process only. */
static bool mount_small_disk(void)
{
	char uid_map[32], gid_map[32];

	snprintf(uid_map, sizeof uid_map, "0 %u 1", geteuid());
	snprintf(gid_map, sizeof gid_map, "0 %u 1", getegid());
	return !unshare(CLONE_NEWUSER | CLONE_NEWNS) &&
	       write_text("/proc/self/setgroups", "deny") &&
	       write_text("/proc/self/uid_map", uid_map) &&
	       write_text("/proc/self/gid_map", gid_map) &&
	       !mount("none", dir, "tmpfs", 0, "size=4m");
}

static int commit_large_row(struct kv *kv)
{
	static const uint8_t value[100 * PAGE];
	struct err e = { 0 };
	int rv;

	kv_lmdb.renew(kv);
	rv = kv_lmdb.begin(kv, &e);
	if (!rv)
		rv = kv_lmdb.put(kv, "k", 1, value, sizeof value, &e);
	return rv ? rv : kv_lmdb.commit(kv, &e);
}

static bool commit_fails_until_space_is_freed(void)
{
	int filler = open(dir, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
	struct err e = { 0 };
	struct kv *kv;

	if (filler < 0 || posix_fallocate(filler, 0, (4 << 20) - 50 * PAGE) ||
	    kv_lmdb.open(NULL, &disk, "state.mdb", &kv, &e) || commit_large_row(kv) != ERR_NOSPACE)
		return false;
	close(filler);
	if (commit_large_row(kv))
		return false;
	/* A short write with another cause remains an I/O error. */
	signal(SIGXFSZ, SIG_IGN);
	return !setrlimit(RLIMIT_FSIZE, &(struct rlimit){ 150 * PAGE, 150 * PAGE }) &&
	       commit_large_row(kv) == ERR_IO;
}

static void test_disk_that_fills_during_a_write_is_reported_as_full(void **state)
{
	enum { UNSUPPORTED = 77 };
	pid_t child = fork();
	int status;

	(void)state;
	if (!child)
		_exit(mount_small_disk() ? !commit_fails_until_space_is_freed() : UNSUPPORTED);
	assert_int_equal(waitpid(child, &status, 0), child);
	if (WIFEXITED(status) && WEXITSTATUS(status) == UNSUPPORTED)
		skip();
	assert_int_equal(status, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_zeroed_page_is_reported),
		cmocka_unit_test(test_page_with_random_rows_is_reported),
		cmocka_unit_test(test_damaged_page_header_does_not_crash_a_reader),
		cmocka_unit_test(test_write_that_meets_corruption_is_not_repeated),
		cmocka_unit_test(test_free_list_with_a_wrong_count_or_page_number_is_reported),
		cmocka_unit_test(test_free_list_of_an_intact_file_is_accepted),
		cmocka_unit_test(test_truncation_of_an_open_file_is_reported),
		cmocka_unit_test(test_fault_in_a_callback_still_terminates_the_process),
		cmocka_unit_test(test_writing_many_pages_retains_no_memory),
		cmocka_unit_test(test_reopening_outlasts_a_brief_lack_of_descriptors),
		cmocka_unit_test(test_failed_write_of_the_meta_page_is_reported),
		cmocka_unit_test(test_disk_that_fills_during_a_write_is_reported_as_full),
	};

	return cmocka_run_group_tests(tests, create_database, remove_database);
}
