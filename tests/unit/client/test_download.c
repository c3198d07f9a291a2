/* Tests attachment files on disk: encryption into a staging file for upload, and decryption of a
 * download. Covers resuming after a restart, corruption, a full disk and malicious file names. */
#include "client/uv/download_file.h"
#include "client/uv/staging.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

static char dir[] = "/tmp/quipu-download-XXXXXX";

static int setup(void **state)
{
	(void)state;
	return mkdtemp(dir) ? 0 : -1;
}

static unsigned count_files(bool remove)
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
	count_files(true);
	return rmdir(dir);
}

static char *in_dir(const char *name)
{
	char *path = malloc(strlen(dir) + strlen(name) + 2);

	sprintf(path, "%s/%s", dir, name); /* style: unbounded, the length is right above */
	return path;
}

static void write_file(const char *path, const uint8_t *p, size_t n)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);

	assert_int_equal(write(fd, p, n), n);
	close(fd);
}

static void read_file(const char *path, struct buf *out)
{
	int fd = open(path, O_RDONLY);
	ssize_t n;

	assert_true(fd >= 0);
	buf_clear(out);
	while ((n = read(fd, buf_reserve(out, 65536), 65536)) > 0)
		out->len += (size_t)n;
	close(fd);
}

static uint8_t *random_bytes(size_t n, uint64_t seed)
{
	uint8_t *p = malloc(n + 1);
	struct rand r;

	rand_seeded(&r, seed);
	rand_fill(&r, p, n);
	return p;
}

/* Encrypts n bytes with a staging job and reads the encrypted object into `out`. */
static void encrypt_via_staging(struct attachment *a, const uint8_t *p, size_t n, struct buf *out)
{
	char *from = in_dir("from"), *to = in_dir("to");
	struct staging_job s = { .path = to, .attachment = a };
	struct err e;

	memset(a, 0, sizeof *a);
	a->type = span_text("a/b");
	a->name = span_text("trip.tar.gz");
	write_file(from, p, n);
	s.fd = open(from, O_RDONLY);
	assert_int_equal(staging_job_run(&s, &e), 0);
	close(s.fd);
	assert_int_equal(s.done, n);
	assert_int_equal(a->len, n);
	read_file(to, out);
	assert_int_equal(out->len, attachment_encrypted_len(n));
	unlink(from);
	unlink(to);
	free(from);
	free(to);
}

/* Closing and reopening the download simulates a restart, which only the .part file survives. */
static void download_resumes_after_restart(void **state)
{
	static const size_t sizes[] = { 0, 1, 65535, 65536, 65537, 131072, 1000000 };
	struct buf object = BUF_INIT, got = BUF_INIT;
	struct rand rng;
	size_t i;

	(void)state;
	rand_seeded(&rng, 3);
	for (i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
		uint8_t *p = random_bytes(sizes[i], i);
		struct attachment a;
		struct download_file *download;
		uint64_t fetched = 0;
		unsigned restarts = 0;
		char *path;
		struct err e;

		encrypt_via_staging(&a, p, sizes[i], &object);
		for (;;) {
			uint64_t at, n;

			assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
			at = download_file_offset(download);
			/* At most one incomplete chunk has to be fetched again. */
			assert_true(at + ATTACHMENT_ENCRYPTED_CHUNK > fetched || at == object.len);
			n = restarts++ < 8 ? rand_below(&rng, object.len - at + 1) :
					     object.len - at;
			fetched = at + n;
			while (n) {
				size_t piece_len = 1 + (size_t)rand_below(&rng, n);

				assert_int_equal(download_file_feed(download, object.data + at,
								    piece_len, &e),
						 0);
				at += piece_len;
				n -= piece_len;
			}
			if (download_file_offset(download) == object.len)
				break;
			assert_int_equal(download_file_finish(download, &path, &e), ERR_AGAIN);
			download_file_close(download, false);
			assert_int_equal(count_files(false), 1); /* only the .part file */
		}
		assert_int_equal(download_file_finish(download, &path, &e), 0);
		download_file_close(download, false);
		assert_non_null(strstr(path, "/trip.tar.gz"));
		read_file(path, &got);
		assert_int_equal(got.len, sizes[i]);
		assert_memory_equal(got.data, p, sizes[i]);
		assert_int_equal(count_files(true), 1);
		free(path);
		free(p);
	}
	buf_release(&object);
	buf_release(&got);
}

static void existing_files_are_not_overwritten(void **state)
{
	static const char *const want[] = { "trip.tar.gz", "trip.tar (2).gz", "trip.tar (3).gz" };
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *download;
	struct err e;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		char *path, *expected = in_dir(want[i]);

		encrypt_via_staging(&a, (const uint8_t *)"x", 1, &object);
		assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
		assert_int_equal(download_file_feed(download, object.data, object.len, &e), 0);
		assert_int_equal(download_file_finish(download, &path, &e), 0);
		download_file_close(download, false);
		assert_string_equal(path, expected);
		free(path);
		free(expected);
	}
	assert_int_equal(count_files(true), 3);
	buf_release(&object);
}

/* Neither a corrupt chunk from the server nor a corrupt .part file may produce an output file. */
static void corrupt_download_produces_no_file(void **state)
{
	uint8_t *p = random_bytes(200000, 9);
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *download;
	char *path, *part;
	char name[64] = "quipu-";
	struct err e;
	unsigned i;
	int fd;

	(void)state;
	encrypt_via_staging(&a, p, 200000, &object);
	object.data[70000] ^= 1;
	assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
	assert_int_equal(download_file_feed(download, object.data, object.len, &e), ERR_CHECKSUM);
	assert_int_equal(download_file_offset(download), ATTACHMENT_ENCRYPTED_CHUNK);
	download_file_close(download, false);
	object.data[70000] ^= 1;

	for (i = 0; i < 16; i++)
		snprintf(name + 6 + 2 * i, 3, "%02x", a.object[i]);
	snprintf(name + 38, sizeof name - 38, ".part");
	part = in_dir(name);
	fd = open(part, O_WRONLY);
	assert_int_equal(pwrite(fd, "?", 1, 5), 1);
	close(fd);
	assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
	assert_int_equal(download_file_offset(download), ATTACHMENT_ENCRYPTED_CHUNK);
	assert_int_equal(download_file_feed(download, object.data + ATTACHMENT_ENCRYPTED_CHUNK,
					    object.len - ATTACHMENT_ENCRYPTED_CHUNK, &e),
			 0);
	assert_int_equal(download_file_finish(download, &path, &e), ERR_CHECKSUM);
	download_file_close(download, true);
	assert_int_equal(count_files(false), 0);
	free(part);
	free(p);
	buf_release(&object);
}

static void full_disk_returns_an_error(void **state)
{
	struct rlimit before, small = { 100000, RLIM_INFINITY };
	uint8_t *p = random_bytes(300000, 4);
	struct buf object = BUF_INIT;
	struct attachment a;
	struct download_file *download;
	char *from = in_dir("from"), *to = in_dir("to"), *path;
	struct staging_job s = { .path = to, .attachment = &a };
	struct err e;

	(void)state;
	encrypt_via_staging(&a, p, 300000, &object);
	write_file(from, p, 300000);
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	small.rlim_max = before.rlim_max;
	setrlimit(RLIMIT_FSIZE, &small);
	assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
	assert_true(download_file_feed(download, object.data, object.len, &e) < 0);
	download_file_close(download, false);
	s.fd = open(from, O_RDONLY);
	assert_true(staging_job_run(&s, &e) < 0);
	assert_int_equal(access(to, F_OK), -1); /* the incomplete staging file was deleted */
	close(s.fd);
	setrlimit(RLIMIT_FSIZE, &before);
	/* Downloads succeed again once space is available. */
	encrypt_via_staging(&a, p, 300000, &object);
	assert_int_equal(download_file_open(&download, dir, &a, &e), 0);
	assert_int_equal(download_file_feed(download, object.data + download_file_offset(download),
					    object.len - download_file_offset(download), &e),
			 0);
	assert_int_equal(download_file_finish(download, &path, &e), 0);
	download_file_close(download, false);
	count_files(true);
	free(path);
	free(from);
	free(to);
	free(p);
	buf_release(&object);
}

static void file_names_are_sanitized(void **state)
{
	/* clang-format off */
	static const char *const names[][2] = {
		{ "photo.jpg", "photo.jpg" }, { "", "file" }, { ".", "file" }, { "..", "file" },
		{ ".bashrc", "_bashrc" }, { "-rf", "_rf" }, { "a b.txt ", "a b.txt" },
		{ "a\\b", "a_b" }, { "Füße.png", "Füße.png" },
		{ "photo\xe2\x80\xaegpj.exe", "photo_gpj.exe" }, { "a\xc2\x9b" "b", "a_b" },
	};
	/* clang-format on */
	char out[DOWNLOAD_NAME_MAX + 1], long_name[256];
	size_t i;

	(void)state;
	for (i = 0; i < sizeof names / sizeof names[0]; i++) {
		download_sanitize_name(out, span_text(names[i][0]));
		assert_string_equal(out, names[i][1]);
	}
	for (i = 0; i < 125; i++)
		memcpy(long_name + 2 * i, "ü", 2);
	snprintf(long_name + 250, 6, ".jpeg");
	download_sanitize_name(out, span_text(long_name));
	assert_int_equal(strlen(out), DOWNLOAD_NAME_MAX - 1); /* cut at a UTF-8 boundary */
	assert_string_equal(out + strlen(out) - 5, ".jpeg");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(download_resumes_after_restart),
		cmocka_unit_test(existing_files_are_not_overwritten),
		cmocka_unit_test(corrupt_download_produces_no_file),
		cmocka_unit_test(full_disk_returns_an_error),
		cmocka_unit_test(file_names_are_sanitized),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
