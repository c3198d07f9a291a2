/* Tests the saving of attachments as files: existing files, a full disk and malicious names. */
#include "client/uv/download_file.h"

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

static const struct attachment trip = { .name = { (const uint8_t *)"trip.tar.gz", 11 } };

static void existing_files_are_not_overwritten(void **state)
{
	static const char *const want[] = { "trip.tar.gz", "trip.tar (2).gz", "trip.tar (3).gz" };
	struct download_file *download, *second;
	struct err e;

	(void)state;
	for (unsigned i = 0; i < 3; i++) {
		char *path, *expected = in_dir(want[i]);

		assert_int_equal(download_file_open(&download, dir, &trip, &e), 0);
		assert_int_equal(download_file_open(&second, dir, &trip, &e), ERR_LOCKED);
		assert_int_equal(download_file_write(download, "x", 1, &e), 0);
		assert_int_equal(download_file_finish(download, &path, &e), 0);
		download_file_close(download);
		assert_string_equal(path, expected);
		free(path);
		free(expected);
	}
	assert_int_equal(count_files(true), 3);
}

static void full_disk_returns_an_error_and_leaves_no_file(void **state)
{
	struct rlimit before, small = { 100000, RLIM_INFINITY };
	static const uint8_t data[300000];
	struct download_file *download;
	struct err e;

	(void)state;
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	small.rlim_max = before.rlim_max;
	setrlimit(RLIMIT_FSIZE, &small);
	assert_int_equal(download_file_open(&download, dir, &trip, &e), 0);
	assert_true(download_file_write(download, data, sizeof data, &e) < 0);
	download_file_close(download);
	setrlimit(RLIMIT_FSIZE, &before);
	assert_int_equal(count_files(false), 0);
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
		download_sanitize_name(out, bytes_text(names[i][0]));
		assert_string_equal(out, names[i][1]);
	}
	for (i = 0; i < 125; i++)
		memcpy(long_name + 2 * i, "ü", 2);
	snprintf(long_name + 250, 6, ".jpeg");
	download_sanitize_name(out, bytes_text(long_name));
	assert_int_equal(strlen(out), DOWNLOAD_NAME_MAX - 1); /* cut at a UTF-8 boundary */
	assert_string_equal(out + strlen(out) - 5, ".jpeg");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(existing_files_are_not_overwritten),
		cmocka_unit_test(full_disk_returns_an_error_and_leaves_no_file),
		cmocka_unit_test(file_names_are_sanitized),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
