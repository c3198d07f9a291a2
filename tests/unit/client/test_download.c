/* Files on a device's disk: sealed on their way out, landing on their way in, and what a
 * kill, a full disk or a stranger's name do to them. */
#include "client/transfer/download.h"
#include "client/transfer/upload.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the headers that it needs */
#include <cmocka.h>

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

static char dir[] = "/tmp/quipu-landing-XXXXXX";

static int setup(void **state)
{
	(void)state;
	return mkdtemp(dir) ? 0 : -1;
}

static unsigned files_there(bool remove)
{
	DIR *d = opendir(dir);
	struct dirent *f;
	unsigned n = 0;

	while ((f = readdir(d)))
		if (f->d_name[0] != '.') {
			n++;
			if (remove)
				unlinkat(dirfd(d), f->d_name, 0);
		}
	closedir(d);
	return n;
}

static int teardown(void **state)
{
	(void)state;
	files_there(true);
	return rmdir(dir);
}

static char *in_dir(const char *name)
{
	char *path = malloc(strlen(dir) + strlen(name) + 2);

	sprintf(path, "%s/%s", dir, name); /* style: unbounded, the length is right above */
	return path;
}

static void put(const char *path, const uint8_t *p, size_t n)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);

	assert_int_equal(write(fd, p, n), n);
	close(fd);
}

static void get(const char *path, struct buf *out)
{
	int fd = open(path, O_RDONLY);
	ssize_t n;

	assert_true(fd >= 0);
	buf_clear(out);
	while ((n = read(fd, buf_reserve(out, 65536), 65536)) > 0)
		out->len += (size_t)n;
	close(fd);
}

static uint8_t *bytes(size_t n, uint64_t seed)
{
	uint8_t *p = malloc(n + 1);
	struct rand r;

	rand_seeded(&r, seed);
	rand_fill(&r, p, n);
	return p;
}

/* Seals n bytes by way of two files; the object is in `out`. */
static void sealed(struct attachment *a, const uint8_t *p, size_t n, struct buf *out)
{
	char *from = in_dir("from"), *to = in_dir("to");
	struct staging_job s = { .path = to, .attachment = a, .rand = &rand_real };
	struct err e;

	memset(a, 0, sizeof *a);
	a->type = span_text("a/b");
	a->name = span_text("trip.tar.gz");
	put(from, p, n);
	s.fd = open(from, O_RDONLY);
	assert_int_equal(staging_job_run(&s, &e), 0);
	close(s.fd);
	assert_int_equal(s.done, n);
	assert_int_equal(a->len, n);
	get(to, out);
	assert_int_equal(out->len, attachment_encrypted_len(n));
	unlink(from);
	unlink(to);
	free(from);
	free(to);
}

/* Killed again and again: the program forgets, the part stays. */
static void what_has_come_is_not_fetched_again(void **state)
{
	static const size_t sizes[] = { 0, 1, 65535, 65536, 65537, 131072, 1000000 };
	struct buf object = BUF_INIT, got = BUF_INIT;
	struct rand dice;
	size_t i;

	(void)state;
	rand_seeded(&dice, 3);
	for (i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
		uint8_t *p = bytes(sizes[i], i);
		struct attachment a;
		struct download_file *l;
		uint64_t fetched = 0;
		unsigned kills = 0;
		char *path;
		struct err e;

		sealed(&a, p, sizes[i], &object);
		for (;;) {
			uint64_t at, n;

			assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
			at = download_file_offset(l);
			/* No more than the chunk that was under way. */
			assert_true(at + ATTACHMENT_ENCRYPTED_CHUNK > fetched || at == object.len);
			n = kills++ < 8 ? rand_below(&dice, object.len - at + 1) : object.len - at;
			fetched = at + n;
			while (n) {
				size_t some = 1 + (size_t)rand_below(&dice, n);

				assert_int_equal(download_file_feed(l, object.data + at, some, &e),
						 0);
				at += some;
				n -= some;
			}
			if (download_file_offset(l) == object.len)
				break;
			assert_int_equal(download_file_finish(l, &path, &e), ERR_AGAIN);
			download_file_close(l, false);
			assert_int_equal(files_there(false), 1); /* the part alone */
		}
		assert_int_equal(download_file_finish(l, &path, &e), 0);
		download_file_close(l, false);
		assert_non_null(strstr(path, "/trip.tar.gz"));
		get(path, &got);
		assert_int_equal(got.len, sizes[i]);
		assert_memory_equal(got.data, p, sizes[i]);
		assert_int_equal(files_there(true), 1);
		free(path);
		free(p);
	}
	buf_release(&object);
	buf_release(&got);
}

static void no_file_takes_the_place_of_another(void **state)
{
	static const char *const want[] = { "trip.tar.gz", "trip.tar (2).gz", "trip.tar (3).gz" };
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *l;
	struct err e;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		char *path, *expected = in_dir(want[i]);

		sealed(&a, (const uint8_t *)"x", 1, &object);
		assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
		assert_int_equal(download_file_feed(l, object.data, object.len, &e), 0);
		assert_int_equal(download_file_finish(l, &path, &e), 0);
		download_file_close(l, false);
		assert_string_equal(path, expected);
		free(path);
		free(expected);
	}
	assert_int_equal(files_there(true), 3);
	buf_release(&object);
}

/* A fellow recipient has the key and can make chunks that open; an old part can be
 * damaged.  Neither becomes a file. */
static void only_what_was_sent_becomes_a_file(void **state)
{
	uint8_t *p = bytes(200000, 9);
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *l;
	char *path, *part;
	char name[64] = "quipu-";
	struct err e;
	unsigned i;
	int fd;

	(void)state;
	sealed(&a, p, 200000, &object);
	object.data[70000] ^= 1;
	assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
	assert_int_equal(download_file_feed(l, object.data, object.len, &e), ERR_CHECKSUM);
	assert_int_equal(download_file_offset(l), ATTACHMENT_ENCRYPTED_CHUNK);
	download_file_close(l, false);
	object.data[70000] ^= 1;

	for (i = 0; i < 16; i++)
		snprintf(name + 6 + 2 * i, 3, "%02x", a.object[i]);
	snprintf(name + 38, sizeof name - 38, ".part");
	part = in_dir(name);
	fd = open(part, O_WRONLY);
	assert_int_equal(pwrite(fd, "?", 1, 5), 1);
	close(fd);
	assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
	assert_int_equal(download_file_offset(l), ATTACHMENT_ENCRYPTED_CHUNK);
	assert_int_equal(download_file_feed(l, object.data + ATTACHMENT_ENCRYPTED_CHUNK,
					    object.len - ATTACHMENT_ENCRYPTED_CHUNK, &e),
			 0);
	assert_int_equal(download_file_finish(l, &path, &e), ERR_CHECKSUM);
	download_file_close(l, true);
	assert_int_equal(files_there(false), 0);
	free(part);
	free(p);
	buf_release(&object);
}

static void a_full_disk_is_an_answer(void **state)
{
	struct rlimit before, small = { 100000, RLIM_INFINITY };
	uint8_t *p = bytes(300000, 4);
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *l;
	char *from = in_dir("from"), *to = in_dir("to"), *path;
	struct staging_job s = { .path = to, .attachment = &a, .rand = &rand_real };
	struct err e;

	(void)state;
	sealed(&a, p, 300000, &object);
	put(from, p, 300000);
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	small.rlim_max = before.rlim_max;
	setrlimit(RLIMIT_FSIZE, &small);
	assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
	assert_true(download_file_feed(l, object.data, object.len, &e) < 0);
	download_file_close(l, false);
	s.fd = open(from, O_RDONLY);
	assert_true(staging_job_run(&s, &e) < 0);
	assert_int_equal(access(to, F_OK), -1); /* nothing half done is left */
	close(s.fd);
	setrlimit(RLIMIT_FSIZE, &before);
	/* With room again it goes on. */
	sealed(&a, p, 300000, &object);
	assert_int_equal(download_file_open(&l, dir, &a, &e), 0);
	assert_int_equal(download_file_feed(l, object.data + download_file_offset(l),
					    object.len - download_file_offset(l), &e),
			 0);
	assert_int_equal(download_file_finish(l, &path, &e), 0);
	download_file_close(l, false);
	files_there(true);
	free(path);
	free(from);
	free(to);
	free(p);
	buf_release(&object);
}

static void names_are_harmless(void **state)
{
	/* clang-format off */
	static const char *const names[][2] = {
		{ "photo.jpg", "photo.jpg" }, { "", "file" }, { ".", "file" }, { "..", "file" },
		{ ".bashrc", "_bashrc" }, { "-rf", "_rf" }, { "a b.txt ", "a b.txt" },
		{ "a\\b", "a_b" }, { "Füße.png", "Füße.png" },
		{ "photo\xe2\x80\xaegpj.exe", "photo_gpj.exe" }, { "a\xc2\x9b" "b", "a_b" },
	};
	/* clang-format on */
	char out[DOWNLOAD_NAME_MAX + 1], is_long[256];
	size_t i;

	(void)state;
	for (i = 0; i < sizeof names / sizeof names[0]; i++) {
		download_sanitize_name(out, span_text(names[i][0]));
		assert_string_equal(out, names[i][1]);
	}
	for (i = 0; i < 125; i++)
		memcpy(is_long + 2 * i, "ü", 2);
	snprintf(is_long + 250, 6, ".jpeg");
	download_sanitize_name(out, span_text(is_long));
	assert_int_equal(strlen(out), DOWNLOAD_NAME_MAX - 1); /* no half ü */
	assert_string_equal(out + strlen(out) - 5, ".jpeg");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(what_has_come_is_not_fetched_again),
		cmocka_unit_test(no_file_takes_the_place_of_another),
		cmocka_unit_test(only_what_was_sent_becomes_a_file),
		cmocka_unit_test(a_full_disk_is_an_answer),
		cmocka_unit_test(names_are_harmless),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
