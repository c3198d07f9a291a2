/* Tests the file helpers in base/os/file.h. Each test runs in its own temporary directory. */
#include "base/os/file.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static char dir[32];

static int setup(void **state)
{
	(void)state;
	umask(027);
	memcpy(dir, "/tmp/quipu-file-XXXXXX", sizeof "/tmp/quipu-file-XXXXXX");
	return !mkdtemp(dir) || chdir(dir);
}

/* Fails if the test left any file other than "f", such as a temporary file. */
static int teardown(void **state)
{
	(void)state;
	unlink("f");
	return chdir("/") || rmdir(dir);
}

static int write_text(const char *text, mode_t mode, unsigned flags)
{
	return file_write_atomic("f", ".new", text, strlen(text), mode, flags, NULL);
}

static void assert_file(const char *text, mode_t mode)
{
	char actual[16] = "";
	struct stat st;
	int fd = open("f", O_RDONLY | O_NOFOLLOW);

	assert_int_equal(fstat(fd, &st), 0);
	assert_int_equal(st.st_mode & 0777, mode);
	assert_int_equal(read(fd, actual, sizeof actual - 1), strlen(text));
	assert_string_equal(actual, text);
	close(fd);
}

static void test_atomic_write_replaces_contents_and_mode(void **state)
{
	(void)state;
	assert_int_equal(write_text("first", 0644, FILE_KEEP_OWNER), 0);
	assert_file("first", 0640);
	assert_int_equal(write_text("new", 0644, FILE_KEEP_OWNER | FILE_EXACT_MODE), 0);
	assert_file("new", 0644);
}

static void test_no_replace_keeps_existing_file(void **state)
{
	(void)state;
	assert_int_equal(write_text("first", 0600, FILE_NO_REPLACE), 0);
	assert_int_equal(write_text("new", 0600, FILE_NO_REPLACE), ERR_EXISTS);
	assert_file("first", 0600);
}

static void test_stale_temporary_symlink_is_not_followed(void **state)
{
	(void)state;
	assert_int_equal(symlink("target", "f.new"), 0);
	assert_int_equal(write_text("secret", 0600, 0), 0);
	assert_file("secret", 0600);
}

static void test_pwrite_advances_offset(void **state)
{
	int fd = open("f", O_WRONLY | O_CREAT, 0600);
	uint64_t offset = 1;

	(void)state;
	assert_int_equal(file_write_all(fd, "abcd", 4, "f", NULL), 0);
	assert_int_equal(file_pwrite_all(fd, "XY", 2, &offset, "f", NULL), 0);
	assert_int_equal(offset, 3);
	close(fd);
	assert_file("aXYd", 0600);
}

static void test_system_errors_are_reported(void **state)
{
	int fd = open("/dev/full", O_WRONLY);
	struct err e;

	(void)state;
	assert_int_equal(file_write_all(fd, "x", 1, "output", &e), ERR_NOSPACE);
	assert_non_null(strstr(e.msg, "cannot write output"));
	close(fd);
	assert_int_equal(file_sync_parent("missing/f", &e), ERR_NOT_FOUND);
}

static void test_parent_dir_handles_root_and_bare_names(void **state)
{
	static const char *const cases[][2] = { { "f", "." }, { "/f", "/" }, { "a/b/f", "a/b" } };
	size_t i;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof *cases; i++) {
		char *parent = file_parent_dir(cases[i][0]);

		assert_string_equal(parent, cases[i][1]);
		free(parent);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_atomic_write_replaces_contents_and_mode, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_no_replace_keeps_existing_file, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_stale_temporary_symlink_is_not_followed, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_pwrite_advances_offset, setup, teardown),
		cmocka_unit_test_setup_teardown(test_system_errors_are_reported, setup, teardown),
		cmocka_unit_test_setup_teardown(test_parent_dir_handles_root_and_bare_names, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
