/* Programs that do one job each: what they answer, how they fail, and that nothing of
 * them is left. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* after the headers that it needs */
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
	unsigned ended;
	int status;
	struct err why;
};

static uv_loop_t loop;
static struct child_pool *all;

static int setup(void **state)
{
	(void)state;
	assert_int_equal(uv_loop_init(&loop), 0);
	all = child_pool_open(&loop, 2);
	return 0;
}

/* Every handle has ended, and every process was waited for. */
static int teardown(void **state)
{
	(void)state;
	child_pool_close(all);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
	assert_int_equal(waitpid(-1, NULL, WNOHANG), -1);
	assert_int_equal(errno, ECHILD);
	return 0;
}

static void on_end(struct child *c, int status, const struct err *e)
{
	struct job *j = c->arg;

	j->ended++;
	j->status = status;
	j->why = *e;
}

#define SHELL(text)                         \
	(const char *const[])               \
	{                                   \
		"/bin/sh", "-c", text, NULL \
	}

static void begin(struct job *j, const char *const *argv)
{
	j->child.argv = argv;
	j->child.fd = -1;
	if (!j->child.out_max)
		j->child.out_max = 1 << 20;
	j->child.done = on_end;
	j->child.arg = j;
	assert_int_equal(child_pool_run(all, &j->child), 0);
	assert_int_equal(j->ended, 0); /* never inside the call */
}

static void finish(struct job *j)
{
	while (!j->ended)
		uv_run(&loop, UV_RUN_ONCE);
	assert_int_equal(j->ended, 1);
}

static void answers(struct job *j, const char *text)
{
	finish(j);
	assert_int_equal(j->status, 0);
	assert_int_equal(j->child.out.len, strlen(text));
	assert_memory_equal(j->child.out.data, text, strlen(text));
	buf_release(&j->child.out);
}

static void bytes_go_through(void **state)
{
	struct job j = { 0 };
	size_t n = 1 << 20, i;
	uint8_t *in = malloc(n);

	(void)state;
	for (i = 0; i < n; i++)
		in[i] = (uint8_t)(i * 31 + (i >> 10));
	j.child.in = in;
	j.child.in_len = n;
	begin(&j, SHELL("exec cat"));
	finish(&j);
	assert_int_equal(j.status, 0);
	assert_int_equal(j.child.code, 0);
	assert_int_equal(j.child.out.len, n);
	assert_memory_equal(j.child.out.data, in, n);
	buf_release(&j.child.out);
	free(in);
}

static void owners_take_turns(void **state)
{
	const char *const *slow = SHELL("exec sleep 600"), *const *quick = SHELL("printf x");
	struct job hostile[6] = { 0 }, honest = { .child.owner = 3 };
	unsigned i;

	(void)state;
	for (i = 0; i < 6; i++) {
		hostile[i].child.owner = 1 + i / 3;
		begin(&hostile[i], slow);
	}
	begin(&honest, quick);
	while (!hostile[0].child.process)
		uv_run(&loop, UV_RUN_NOWAIT);
	assert_non_null(hostile[3].child.process);
	child_cancel(&hostile[0].child);
	answers(&honest, "x");
	for (i = 0; i < 6; i++) {
		assert_int_equal(hostile[i].ended, 0);
		child_cancel(&hostile[i].child);
	}
}

static void into_a_file(void **state)
{
	struct job j = { 0 };
	char text[16] = "";
	FILE *f = tmpfile();

	(void)state;
	j.child.out_fd = fileno(f);
	j.child.out_max = 1; /* of what it answers to us */
	begin(&j, SHELL("echo a new file; echo a word >&2"));
	answers(&j, "");
	assert_string_equal(j.child.stderr_text, "a word");
	assert_int_equal(pread(fileno(f), text, sizeof text - 1, 0), 11);
	assert_string_equal(text, "a new file\n");
	fclose(f);
}

static void a_file_is_read_from_where_it_stands(void **state)
{
	struct job j = { 0 };
	FILE *f = tmpfile();

	(void)state;
	fputs("skipped, read", f);
	fflush(f);
	lseek(fileno(f), 9, SEEK_SET);
	j.child = (struct child){
		.argv = SHELL("exec cat"), .fd = fileno(f), .out_max = 9, .done = on_end, .arg = &j
	};
	assert_int_equal(child_pool_run(all, &j.child), 0);
	answers(&j, "read");
	fclose(f);
}

static void it_gets_nothing_of_ours(void **state)
{
	struct job j = { 0 };

	(void)state;
	setenv("SECRET", "of ours", 1);
	begin(&j, SHELL("pwd; echo \"$SECRET.\""));
	answers(&j, "/\n.\n");
}

static void it_says_why(void **state)
{
	struct job j = { 0 };

	(void)state;
	begin(&j, SHELL("echo a; echo no such luck >&2; exit 7"));
	answers(&j, "a\n");
	assert_int_equal(j.child.code, 7);
	assert_string_equal(j.child.stderr_text, "no such luck");
}

/* It ends before it has read what it was given: its answer counts all the same. */
static void it_need_not_read_all(void **state)
{
	struct job j = { 0 };

	(void)state;
	j.child.in_len = 8 << 20;
	j.child.in = calloc(1, j.child.in_len);
	begin(&j, SHELL("echo refused"));
	answers(&j, "refused\n");
	free((void *)j.child.in);
}

static void a_crash_costs_one_job(void **state)
{
	struct job j = { 0 }, next = { 0 };

	(void)state;
	begin(&j, SHELL("echo half; kill -SEGV $$"));
	begin(&next, SHELL("echo whole"));
	finish(&j);
	assert_int_equal(j.status, ERR_CORRUPT);
	assert_non_null(strstr(j.why.msg, "crashed"));
	assert_int_equal(j.child.out.len, 0);
	answers(&next, "whole\n");
}

static void time_is_up(void **state)
{
	struct job j = { .child.timeout_ms = 50 }, held = { .child.timeout_ms = 200 };

	(void)state;
	begin(&j, SHELL("exec sleep 1000"));
	finish(&j);
	assert_int_equal(j.status, ERR_TIMEOUT);
	/* It ends at once, but leaves somebody behind who holds its output open. */
	begin(&held, SHELL("sleep 3 & echo gone"));
	finish(&held);
	assert_int_equal(held.status, ERR_TIMEOUT);
}

static void too_much_is_not_kept(void **state)
{
	struct job j = { .child.out_max = 100000 }, loud = { 0 };

	(void)state;
	begin(&j, SHELL("exec cat /dev/zero"));
	finish(&j);
	assert_int_equal(j.status, ERR_TOO_LARGE);
	begin(&loud, SHELL("head -c 300000 /dev/zero | tr '\\0' x >&2"));
	answers(&loud, "");
	assert_int_equal(strlen(loud.child.stderr_text), CHILD_STDERR_MAX);
}

static void no_such_program(void **state)
{
	struct job j = { 0 };

	(void)state;
	begin(&j, (const char *const[]){ "/no/such/program", NULL });
	finish(&j);
	assert_int_equal(j.status, ERR_NOT_FOUND);
	assert_non_null(strstr(j.why.msg, "/no/such/program"));
}

static unsigned running(struct job *jobs, unsigned n)
{
	unsigned i, count = 0;

	for (i = 0; i < n; i++)
		count += jobs[i].child.process != NULL;
	return count;
}

static void two_at_once(void **state)
{
	const char *const *argv = SHELL("echo x"); /* it lives as long as the jobs */
	struct job jobs[9] = { 0 };
	unsigned i, most = 0, now;

	(void)state;
	for (i = 0; i < 9; i++)
		begin(&jobs[i], argv);
	for (i = 0; i < 9; i++) {
		while (!jobs[i].ended) {
			uv_run(&loop, UV_RUN_ONCE);
			now = running(jobs, 9);
			most = now > most ? now : most;
		}
		answers(&jobs[i], "x\n");
	}
	assert_int_equal(most, 2);
}

static void a_queue_has_an_end(void **state)
{
	static const char *const argv[] = { "/bin/sleep", "1000", NULL };
	static struct job jobs[CHILD_WAIT_MAX], last;
	unsigned i;

	(void)state;
	for (i = 0; i < CHILD_WAIT_MAX; i++)
		begin(&jobs[i], argv);
	last = jobs[0];
	assert_int_equal(child_pool_run(all, &last.child), ERR_FULL);
	/* teardown() ends those that run, without a callback, and drops the others */
	while (!running(jobs, CHILD_WAIT_MAX))
		uv_run(&loop, UV_RUN_ONCE);
}

static void cancelled_is_never_heard_of(void **state)
{
	struct job runs = { 0 }, waits = { 0 }, next = { 0 }, other = { 0 };

	(void)state;
	begin(&runs, SHELL("exec sleep 1000"));
	begin(&other, SHELL("exec sleep 1000"));
	begin(&waits, SHELL("echo never"));
	begin(&next, SHELL("echo next"));
	while (!runs.child.process)
		uv_run(&loop, UV_RUN_ONCE);
	child_cancel(&waits.child);
	child_cancel(&runs.child);
	child_cancel(&runs.child); /* twice is harmless */
	answers(&next, "next\n");
	child_cancel(&other.child);
	assert_int_equal(runs.ended + waits.ended + other.ended, 0);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(bytes_go_through),
		T(owners_take_turns),
		T(into_a_file),
		T(a_file_is_read_from_where_it_stands),
		T(it_gets_nothing_of_ours),
		T(it_says_why),
		T(it_need_not_read_all),
		T(a_crash_costs_one_job),
		T(time_is_up),
		T(too_much_is_not_kept),
		T(no_such_program),
		T(two_at_once),
		T(a_queue_has_an_end),
		T(cancelled_is_never_heard_of),
	};

	signal(SIGPIPE, SIG_IGN);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
