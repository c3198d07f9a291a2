/* Tests the child process pool: input and output, failures, limits and cancellation. Each test
 * runs shell commands in a new pool that allows two concurrent processes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#include "base/os/child.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

struct job {
	struct child child;
	unsigned completions;
	int status;
	struct err error;
};

static uv_loop_t loop;
static struct child_pool *pool;

static int setup(void **state)
{
	(void)state;
	assert_int_equal(uv_loop_init(&loop), 0);
	pool = child_pool_open(&loop, 2);
	return 0;
}

/* Checks that every libuv handle was closed and every child process was reaped. */
static int teardown(void **state)
{
	(void)state;
	child_pool_close(pool);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
	assert_int_equal(waitpid(-1, NULL, WNOHANG), -1);
	assert_int_equal(errno, ECHILD);
	return 0;
}

static void on_done(struct child *c, int status, const struct err *e)
{
	struct job *j = c->arg;

	j->completions++;
	j->status = status;
	j->error = *e;
}

#define SHELL(text)                         \
	(const char *const[])               \
	{                                   \
		"/bin/sh", "-c", text, NULL \
	}

static void start_job(struct job *j, const char *const *argv)
{
	j->child.argv = argv;
	j->child.fd = -1;
	if (!j->child.out_max)
		j->child.out_max = 1 << 20;
	j->child.done = on_done;
	j->child.arg = j;
	assert_int_equal(child_pool_run(pool, &j->child), 0);
	assert_int_equal(j->completions, 0); /* the callback must not run synchronously */
}

static void wait_for_job(struct job *j)
{
	while (!j->completions)
		uv_run(&loop, UV_RUN_ONCE);
	assert_int_equal(j->completions, 1);
}

static void expect_output(struct job *j, const char *text)
{
	wait_for_job(j);
	assert_int_equal(j->status, 0);
	assert_int_equal(j->child.out.len, strlen(text));
	assert_memory_equal(j->child.out.data, text, strlen(text));
	buf_release(&j->child.out);
}

static void stdin_and_stdout_are_piped(void **state)
{
	struct job j = { 0 };
	size_t n = 1 << 20, i;
	uint8_t *in = malloc(n);

	(void)state;
	for (i = 0; i < n; i++)
		in[i] = (uint8_t)(i * 31 + (i >> 10));
	j.child.in = in;
	j.child.in_len = n;
	start_job(&j, SHELL("exec cat"));
	wait_for_job(&j);
	assert_int_equal(j.status, 0);
	assert_int_equal(j.child.code, 0);
	assert_int_equal(j.child.out.len, n);
	assert_memory_equal(j.child.out.data, in, n);
	buf_release(&j.child.out);
	free(in);
}

static void owners_are_scheduled_round_robin(void **state)
{
	const char *const *slow = SHELL("exec sleep 600"), *const *quick = SHELL("printf x");
	struct job slow_jobs[6] = { 0 }, quick_job = { .child.owner = 3 };
	unsigned i;

	(void)state;
	for (i = 0; i < 6; i++) {
		slow_jobs[i].child.owner = 1 + i / 3;
		start_job(&slow_jobs[i], slow);
	}
	start_job(&quick_job, quick);
	while (!slow_jobs[0].child.process)
		uv_run(&loop, UV_RUN_NOWAIT);
	assert_non_null(slow_jobs[3].child.process);
	child_cancel(&slow_jobs[0].child);
	expect_output(&quick_job, "x");
	for (i = 0; i < 6; i++) {
		assert_int_equal(slow_jobs[i].completions, 0);
		child_cancel(&slow_jobs[i].child);
	}
}

static void stdout_can_be_redirected_to_a_file(void **state)
{
	struct job j = { 0 };
	char text[16] = "";
	FILE *f = tmpfile();

	(void)state;
	j.child.out_fd = fileno(f);
	j.child.out_max = 1; /* limits only captured output, not output to a file */
	start_job(&j, SHELL("echo a new file; echo warning >&2"));
	expect_output(&j, "");
	assert_string_equal(j.child.stderr_text, "warning");
	assert_int_equal(pread(fileno(f), text, sizeof text - 1, 0), 11);
	assert_string_equal(text, "a new file\n");
	fclose(f);
}

static void input_file_is_read_from_its_current_offset(void **state)
{
	struct job j = { 0 };
	FILE *f = tmpfile();

	(void)state;
	fputs("skipped, read", f);
	fflush(f);
	lseek(fileno(f), 9, SEEK_SET);
	j.child = (struct child){
		.argv = SHELL("exec cat"), .fd = fileno(f), .out_max = 9, .done = on_done, .arg = &j
	};
	assert_int_equal(child_pool_run(pool, &j.child), 0);
	expect_output(&j, "read");
	fclose(f);
}

static void environment_and_cwd_are_not_inherited(void **state)
{
	struct job j = { 0 };

	(void)state;
	setenv("SECRET", "parent only", 1);
	start_job(&j, SHELL("pwd; echo \"$SECRET.\""));
	expect_output(&j, "/\n.\n");
}

static void exit_code_and_stderr_are_reported(void **state)
{
	struct job j = { 0 };

	(void)state;
	start_job(&j, SHELL("echo a; echo invalid input >&2; exit 7"));
	expect_output(&j, "a\n");
	assert_int_equal(j.child.code, 7);
	assert_string_equal(j.child.stderr_text, "invalid input");
}

/* The output is returned even if the child exits before reading all of its input. */
static void child_may_exit_without_reading_its_input(void **state)
{
	struct job j = { 0 };

	(void)state;
	j.child.in_len = 8 << 20;
	j.child.in = calloc(1, j.child.in_len);
	start_job(&j, SHELL("echo refused"));
	expect_output(&j, "refused\n");
	free((void *)j.child.in);
}

static void crash_fails_only_its_own_job(void **state)
{
	struct job j = { 0 }, next = { 0 };

	(void)state;
	start_job(&j, SHELL("echo partial; kill -SEGV $$"));
	start_job(&next, SHELL("echo complete"));
	wait_for_job(&j);
	assert_int_equal(j.status, ERR_CORRUPT);
	assert_non_null(strstr(j.error.msg, "crashed"));
	assert_int_equal(j.child.out.len, 0);
	expect_output(&next, "complete\n");
}

static void slow_job_times_out(void **state)
{
	struct job j = { .child.timeout_ms = 50 }, held = { .child.timeout_ms = 200 };

	(void)state;
	start_job(&j, SHELL("exec sleep 1000"));
	wait_for_job(&j);
	assert_int_equal(j.status, ERR_TIMEOUT);
	/* The shell exits immediately, but a background process keeps its stdout open. */
	start_job(&held, SHELL("sleep 3 & echo gone"));
	wait_for_job(&held);
	assert_int_equal(held.status, ERR_TIMEOUT);
}

static void stdout_and_stderr_sizes_are_limited(void **state)
{
	struct job j = { .child.out_max = 100000 }, noisy = { 0 };

	(void)state;
	start_job(&j, SHELL("exec cat /dev/zero"));
	wait_for_job(&j);
	assert_int_equal(j.status, ERR_TOO_LARGE);
	start_job(&noisy, SHELL("head -c 300000 /dev/zero | tr '\\0' x >&2"));
	expect_output(&noisy, "");
	assert_int_equal(strlen(noisy.child.stderr_text), CHILD_STDERR_MAX);
}

static void missing_program_is_reported(void **state)
{
	struct job j = { 0 };

	(void)state;
	start_job(&j, (const char *const[]){ "/no/such/program", NULL });
	wait_for_job(&j);
	assert_int_equal(j.status, ERR_NOT_FOUND);
	assert_non_null(strstr(j.error.msg, "/no/such/program"));
}

static unsigned count_running(struct job *jobs, unsigned n)
{
	unsigned i, count = 0;

	for (i = 0; i < n; i++)
		count += jobs[i].child.process != NULL;
	return count;
}

static void concurrency_is_limited_to_pool_size(void **state)
{
	const char *const *argv = SHELL("echo x"); /* must outlive the jobs */
	struct job jobs[9] = { 0 };
	unsigned i, peak = 0, current;

	(void)state;
	for (i = 0; i < 9; i++)
		start_job(&jobs[i], argv);
	for (i = 0; i < 9; i++) {
		while (!jobs[i].completions) {
			uv_run(&loop, UV_RUN_ONCE);
			current = count_running(jobs, 9);
			peak = current > peak ? current : peak;
		}
		expect_output(&jobs[i], "x\n");
	}
	assert_int_equal(peak, 2);
}

static void full_queue_rejects_new_jobs(void **state)
{
	static const char *const argv[] = { "/bin/sleep", "1000", NULL };
	static struct job jobs[CHILD_WAIT_MAX], last;
	unsigned i;

	(void)state;
	for (i = 0; i < CHILD_WAIT_MAX; i++)
		start_job(&jobs[i], argv);
	last = jobs[0];
	assert_int_equal(child_pool_run(pool, &last.child), ERR_FULL);
	/* teardown() kills the running jobs without a callback and drops the queued ones. */
	while (!count_running(jobs, CHILD_WAIT_MAX))
		uv_run(&loop, UV_RUN_ONCE);
}

static void canceled_job_gets_no_callback(void **state)
{
	struct job active = { 0 }, queued = { 0 }, next = { 0 }, other = { 0 };

	(void)state;
	start_job(&active, SHELL("exec sleep 1000"));
	start_job(&other, SHELL("exec sleep 1000"));
	start_job(&queued, SHELL("echo never"));
	start_job(&next, SHELL("echo next"));
	while (!active.child.process)
		uv_run(&loop, UV_RUN_ONCE);
	child_cancel(&queued.child);
	child_cancel(&active.child);
	child_cancel(&active.child); /* a second call has no effect */
	expect_output(&next, "next\n");
	child_cancel(&other.child);
	assert_int_equal(active.completions + queued.completions + other.completions, 0);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(stdin_and_stdout_are_piped),
		T(owners_are_scheduled_round_robin),
		T(stdout_can_be_redirected_to_a_file),
		T(input_file_is_read_from_its_current_offset),
		T(environment_and_cwd_are_not_inherited),
		T(exit_code_and_stderr_are_reported),
		T(child_may_exit_without_reading_its_input),
		T(crash_fails_only_its_own_job),
		T(slow_job_times_out),
		T(stdout_and_stderr_sizes_are_limited),
		T(missing_program_is_reported),
		T(concurrency_is_limited_to_pool_size),
		T(full_queue_rejects_new_jobs),
		T(canceled_job_gets_no_callback),
	};

	signal(SIGPIPE, SIG_IGN);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
