/* Reproduces the libraft bugs listed in docs/decisions/0003-guards-around-libraft.md by calling
 * raft_step() directly. The tests assert the buggy behavior, so a failure after an upgrade shows
 * that a workaround can be removed. The last test also proves that libraft was built with
 * assertions. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/raft/raft_impl.h"

#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

static struct raft server;
static struct raft_update update;
static raft_time now;
static char command[8];
static void *bufs[16]; /* encoded configurations */
static unsigned n_bufs;

static int step(struct raft_event *ev)
{
	memset(&update, 0, sizeof update);
	ev->time = now;
	return raft_step(&server, ev, &update);
}

/* `roles` has one letter per server, from ID 1: 'v' for voter, 's' for standby, 'p' for spare. */
static void conf_of(struct raft_configuration *c, const char *roles)
{
	char addr[24];
	unsigned i;

	raft_configuration_init(c);
	for (i = 0; roles[i]; i++)
		AZ(raft_configuration_add(c, i + 1, raft_addr(addr, i + 1),
					  roles[i] == 'v' ? RAFT_VOTER :
					  roles[i] == 's' ? RAFT_STANDBY :
							    RAFT_SPARE));
}

static void entry_of(struct raft_entry *e, raft_term term, const char *roles)
{
	struct raft_configuration c;

	memset(e, 0, sizeof *e);
	e->term = term;
	e->type = roles ? RAFT_CHANGE : RAFT_COMMAND;
	e->buf.base = command;
	e->buf.len = sizeof command;
	e->batch = command; /* any non-NULL pointer will do */
	if (roles) {
		AN(n_bufs < 16);
		conf_of(&c, roles);
		AZ(raft_configuration_encode(&c, &e->buf));
		raft_configuration_close(&c);
		bufs[n_bufs++] = e->buf.base;
	}
}

static void close_server(void)
{
	raft_close(&server, NULL);
	while (n_bufs)
		raft_free(bufs[--n_bufs]);
}

/* Starts server `id` with a log that has the configuration `roles` and n commands of term 1. */
static void start(raft_id id, const char *roles, raft_term term, unsigned n)
{
	struct raft_entry *es = raft_malloc((n + 1) * sizeof *es);
	struct raft_event ev = { .type = RAFT_START };
	char addr[24];
	unsigned i;

	now = 1000;
	memset(&server, 0, sizeof server);
	AZ(raft_init(&server, NULL, NULL, id, raft_addr(addr, id)));
	server.tracer = NULL;
	raft_seed(&server, 7);
	entry_of(&es[0], 1, roles);
	for (i = 1; i <= n; i++)
		entry_of(&es[i], 1, NULL);
	ev.start.term = term;
	ev.start.start_index = 1;
	ev.start.entries = es;
	ev.start.n_entries = n + 1;
	AZ(step(&ev));
	raft_free(es);
}

static int timeout(void)
{
	struct raft_event ev = { .type = RAFT_TIMEOUT };

	if (raft_timeout(&server) > now)
		now = raft_timeout(&server);
	return step(&ev);
}

static int persisted(raft_index index)
{
	struct raft_event ev = { .type = RAFT_PERSISTED_ENTRIES };

	ev.persisted_entries.index = index;
	return step(&ev);
}

static int receive(raft_id from, struct raft_message *m)
{
	struct raft_event ev = { .type = RAFT_RECEIVE };
	static char addr[24];

	m->server_id = from;
	m->server_address = raft_addr(addr, from);
	ev.receive.message = m;
	return step(&ev);
}

static int ack(raft_id from, raft_term term, raft_index rejected, raft_index last)
{
	struct raft_message m = { .type = RAFT_APPEND_ENTRIES_RESULT };

	m.append_entries_result.version = 2;
	m.append_entries_result.term = term;
	m.append_entries_result.rejected = rejected;
	m.append_entries_result.last_log_index = last;
	return receive(from, &m);
}

static int vote(raft_id from, raft_term term, bool pre)
{
	struct raft_message m = { .type = RAFT_REQUEST_VOTE_RESULT };

	m.request_vote_result.version = 2;
	m.request_vote_result.term = term;
	m.request_vote_result.pre_vote = pre;
	m.request_vote_result.vote_granted = true;
	return receive(from, &m);
}

/* Delivers an AppendEntries with n entries. The entry at position `change` is the configuration
 * `roles`, and the others are commands. */
static int append(raft_id from, raft_term term, raft_index prev, raft_term prev_term,
		  raft_index commit, unsigned n, unsigned change, const char *roles)
{
	static struct raft_entry es[64];
	struct raft_message m = { .type = RAFT_APPEND_ENTRIES };
	void *batch = n ? raft_malloc(1) : NULL;
	unsigned i;
	int rv;

	for (i = 0; i < n; i++) {
		entry_of(&es[i], term, i == change ? roles : NULL);
		es[i].batch = batch;
	}
	m.append_entries.term = term;
	m.append_entries.prev_log_index = prev;
	m.append_entries.prev_log_term = prev_term;
	m.append_entries.leader_commit = commit;
	m.append_entries.n_entries = n;
	m.append_entries.entries = es;
	rv = receive(from, &m);
	if (update.flags & (RAFT_UPDATE_ENTRIES))
		raft_free(batch); /* libraft frees the batch only if it appends nothing */
	return rv;
}

static int submit(unsigned n, unsigned change, const char *roles)
{
	static struct raft_entry es[512];
	struct raft_event ev = { .type = RAFT_SUBMIT };
	unsigned i;

	for (i = 0; i < n; i++)
		entry_of(&es[i], raft_current_term(&server), i == change ? roles : NULL);
	ev.submit.entries = es;
	ev.submit.n = n;
	return step(&ev);
}

static void elect(void)
{
	timeout();
	vote(2, raft_current_term(&server), false);
	assert_int_equal(raft_state(&server), RAFT_LEADER);
}

static struct raft_message *sent(raft_id to, int type)
{
	unsigned i;

	for (i = 0; i < update.messages.n; i++)
		if (update.messages.batch[i].server_id == to &&
		    (int)update.messages.batch[i].type == type)
			return &update.messages.batch[i];
	return NULL;
}

#define NO_CHANGE 999

/* ---- Bugs that cause incorrect behavior ---- */

static void __attribute__((noinline)) poison_stack(void)
{
	volatile unsigned char x[16384];
	size_t i;

	for (i = 0; i < sizeof x; i++)
		x[i] = 0x11;
}

static void test_b01_stale_append_is_acknowledged(void **state)
{
	struct raft_message *m;

	(void)state;
	start(2, "vvv", 3, 0);
	poison_stack();
	append(1, 1, 0, 0, 0, 0, NO_CHANGE, NULL);
	m = sent(1, RAFT_APPEND_ENTRIES_RESULT);
	assert_non_null(m);
	assert_int_equal(m->append_entries_result.rejected, 0); /* success */
	assert_int_equal(m->append_entries_result.term, 3);
	/* last_log_index contains uninitialized stack bytes. */
	close_server();
}

static void test_b03_commit_index_decreases(void **state)
{
	(void)state;
	start(2, "vvv", 1, 40);
	append(1, 1, 41, 1, 40, 0, NO_CHANGE, NULL);
	assert_int_equal(raft_commit_index(&server), 40);
	append(1, 1, 5, 1, 41, 0, NO_CHANGE, NULL);
	assert_int_equal(raft_commit_index(&server), 5);
	close_server();
}

static void test_b04_change_has_the_index_of_its_batch(void **state)
{
	(void)state;
	start(2, "vvv", 1, 0);
	append(1, 2, 1, 1, 1, 3, 2, "vvvv");
	assert_int_equal(server.configuration_uncommitted_index, 2); /* should be 4 */
	close_server();
}

static void test_b05_one_voter_leads_without_a_new_term(void **state)
{
	(void)state;
	/* Server 2, the leader of term 2, replicates its own demotion to standby. */
	start(1, "vv", 2, 0);
	append(2, 2, 1, 1, 1, 1, 0, "vs");
	persisted(2);
	now += 3000;
	timeout();
	assert_int_equal(raft_state(&server), RAFT_LEADER);
	assert_int_equal(raft_current_term(&server), 2);
	close_server();
}

static void test_b06_spare_stalls_leader_timer(void **state)
{
	unsigned i, past = 0;

	(void)state;
	start(1, "vvv", 1, 0);
	elect();
	ack(2, 2, 0, 1);
	ack(3, 2, 0, 1);
	assert_int_equal(submit(1, 0, "vvp"), 0);
	persisted(2);
	ack(2, 2, 0, 2);
	now += 200;
	for (i = 0; i < 20; i++) {
		struct raft_event ev = { .type = RAFT_TIMEOUT };

		ack(2, 2, 0, 2);
		step(&ev);
		past += raft_timeout(&server) <= now;
	}
	assert_true(past > 15);
	close_server();
}

static void test_b13_truncated_write_is_acknowledged(void **state)
{
	struct raft_message *m;

	(void)state;
	start(2, "vvv", 1, 0);
	append(1, 2, 1, 1, 1, 4, NO_CHANGE, NULL);
	append(3, 3, 2, 2, 1, 3, NO_CHANGE, NULL);
	persisted(5); /* completion of the first write, which was truncated */
	m = sent(3, RAFT_APPEND_ENTRIES_RESULT);
	assert_non_null(m);
	assert_int_equal(m->append_entries_result.last_log_index, 5);
	close_server();
}

static void test_b14_failed_submit_leaves_entries(void **state)
{
	raft_index last;

	(void)state;
	start(1, "vvv", 1, 0);
	elect();
	ack(2, 2, 0, 1);
	assert_int_equal(submit(1, 0, "vvvv"), 0);
	last = raft_last_index(&server);
	assert_int_equal(submit(3, 1, "vvvvv"), RAFT_CANTCHANGE);
	assert_int_equal(raft_last_index(&server), last + 1);
	close_server();
}

static void test_b15_full_window_sends_empty_appends(void **state)
{
	unsigned i, k, empty = 0;

	(void)state;
	start(1, "vvv", 1, 0);
	raft_set_max_inflight_entries(&server, 4);
	elect();
	ack(2, 2, 0, 1);
	ack(3, 2, 0, 1);
	for (i = 0; i < 20; i++) {
		submit(1, NO_CHANGE, NULL);
		for (k = 0; k < update.messages.n; k++)
			empty += !update.messages.batch[k].append_entries.n_entries;
	}
	assert_int_equal(empty, 2 * (20 - 4));
	close_server();
}

static void test_b17_standby_never_votes(void **state)
{
	struct raft_message m = { .type = RAFT_REQUEST_VOTE };
	struct raft_message *r;
	const char *address;
	raft_id leader;
	unsigned i;

	(void)state;
	start(2, "vsv", 1, 0);
	append(1, 1, 1, 1, 1, 0, NO_CHANGE, NULL);
	for (i = 0; i < 20; i++) {
		now += 2000;
		timeout();
	}
	raft_leader(&server, &leader, &address);
	assert_int_equal(leader, 1);
	m.request_vote.version = 2;
	m.request_vote.term = 2;
	m.request_vote.candidate_id = 3;
	m.request_vote.last_log_index = 9;
	m.request_vote.last_log_term = 1;
	receive(3, &m);
	r = sent(3, RAFT_REQUEST_VOTE_RESULT);
	assert_false(r->request_vote_result.vote_granted);
	close_server();
}

static void test_b18_pre_vote_response_echoes_request_term(void **state)
{
	struct raft_message m = { .type = RAFT_REQUEST_VOTE };
	struct raft_message *r;

	(void)state;
	start(2, "vvv", 19, 0);
	m.request_vote.version = 2;
	m.request_vote.term = 14;
	m.request_vote.candidate_id = 3;
	m.request_vote.last_log_index = 9;
	m.request_vote.last_log_term = 13;
	m.request_vote.pre_vote = true;
	receive(3, &m);
	r = sent(3, RAFT_REQUEST_VOTE_RESULT);
	assert_int_equal(r->request_vote_result.term, 14);
	close_server();
}

static void test_b19_timeout_now_is_sent_too_early(void **state)
{
	struct raft_event ev = { .type = RAFT_TRANSFER };
	bool when_behind, when_caught_up;

	(void)state;
	start(1, "vvv", 1, 0);
	raft_set_max_inflight_entries(&server, 64);
	elect();
	ack(2, 2, 0, 1);
	ack(3, 2, 0, 1);
	submit(10, NO_CHANGE, NULL);
	persisted(11);
	ack(2, 2, 0, 11);
	ev.transfer.server_id = 3;
	assert_int_equal(step(&ev), 0);
	ack(3, 2, 0, 5);
	when_behind = sent(3, RAFT_TIMEOUT_NOW) != NULL;
	ack(3, 2, 0, 11);
	when_caught_up = sent(3, RAFT_TIMEOUT_NOW) != NULL;
	assert_true(when_behind);
	assert_false(when_caught_up);
	close_server();
}

static void test_b20_change_is_accepted_before_commit_in_term(void **state)
{
	(void)state;
	start(1, "vvv", 1, 0);
	elect();
	assert_int_equal(submit(1, 0, "vvvv"), 0);
	assert_true(raft_commit_index(&server) < raft_last_index(&server));
	close_server();
}

static void test_b22_window_is_resent_on_every_heartbeat(void **state)
{
	unsigned i, entries = 0;

	(void)state;
	start(1, "vvv", 1, 0);
	raft_set_max_inflight_entries(&server, 64);
	elect();
	ack(2, 2, 0, 1);
	ack(3, 2, 0, 1);
	submit(50, NO_CHANGE, NULL);
	persisted(51);
	ack(2, 2, 0, 51);
	for (i = 0; i < 9; i++) {
		struct raft_message *m;

		timeout();
		m = sent(3, RAFT_APPEND_ENTRIES);
		entries += m ? m->append_entries.n_entries : 0;
		now++;
		ack(2, 2, 0, 51);
	}
	assert_true(entries >= 350);
	close_server();
}

/* ---- Bugs that crash the process ---- */

/* Runs fn in a child process. Returns the signal that killed the child, or 0 if it exited. */
static int exit_signal(void (*fn)(void))
{
	int st = 0;
	pid_t pid;

	fflush(NULL);
	pid = fork();
	AN(pid >= 0);
	if (!pid) {
		const struct rlimit none = { 0, 0 };
		int null = open("/dev/null", O_WRONLY);

		setrlimit(RLIMIT_CORE, &none);
		signal(SIGABRT, SIG_DFL);
		signal(SIGSEGV, SIG_DFL);
		dup2(null, 2);
		fn();
		_exit(0);
	}
	AN(waitpid(pid, &st, 0) == pid);
	return WIFSIGNALED(st) ? WTERMSIG(st) : 0;
}

static void snapshot_at(raft_index index, unsigned trailing)
{
	struct raft_event ev = { .type = RAFT_SNAPSHOT };

	ev.snapshot.metadata.index = index;
	ev.snapshot.metadata.term = 1;
	conf_of(&ev.snapshot.metadata.configuration, "vvv");
	ev.snapshot.metadata.configuration_index = 1;
	ev.snapshot.trailing = trailing;
	step(&ev);
}

static void install(void)
{
	struct raft_message m = { .type = RAFT_INSTALL_SNAPSHOT };

	m.install_snapshot.term = 2;
	m.install_snapshot.last_index = 50;
	m.install_snapshot.last_term = 2;
	m.install_snapshot.conf_index = 1;
	conf_of(&m.install_snapshot.conf, "vvv");
	receive(1, &m);
}

static void b07_persist_during_install(void)
{
	start(2, "vvv", 1, 0);
	append(1, 2, 1, 1, 1, 2, NO_CHANGE, NULL);
	install();
	persisted(3);
}

static void b08_snapshot_during_install(void)
{
	start(2, "vvv", 1, 2);
	install();
	snapshot_at(3, 0);
}

static void b08_repeated_snapshot(void)
{
	start(2, "vvv", 1, 30);
	append(1, 1, 31, 1, 31, 0, NO_CHANGE, NULL);
	snapshot_at(20, 4);
	snapshot_at(20, 4);
}

static void b09_append_below_snapshot(void)
{
	start(2, "vvv", 1, 30);
	append(1, 1, 31, 1, 31, 0, NO_CHANGE, NULL);
	snapshot_at(31, 4);
	append(1, 1, 0, 0, 31, 4, 0, "vvv");
}

static void b10_catch_up_on_follower(void)
{
	struct raft_event ev = { .type = RAFT_CATCH_UP };

	start(2, "vvv", 1, 0);
	append(1, 2, 1, 1, 1, 0, NO_CHANGE, NULL);
	ev.catch_up.server_id = 3;
	step(&ev);
}

static void b11_rejection_below_match(void)
{
	unsigned i;

	start(1, "vvv", 1, 4);
	timeout();
	vote(2, raft_current_term(&server), false);
	persisted(6);
	ack(2, 2, 0, 6);
	ack(3, 2, 0, 3);
	for (i = 0; i < 4; i++) {
		timeout();
		now++;
		ack(2, 2, 0, 6);
	}
	ack(3, 2, 3, 2);
}

static void b12_persisted_twice(void)
{
	start(2, "vvv", 1, 0);
	append(1, 2, 1, 1, 1, 2, NO_CHANGE, NULL);
	persisted(3);
	persisted(3);
}

static void test_b07_to_b12_crash(void **state)
{
	(void)state;
	assert_int_equal(exit_signal(b07_persist_during_install), SIGABRT);
	assert_int_equal(exit_signal(b08_snapshot_during_install), SIGABRT);
	assert_int_equal(exit_signal(b08_repeated_snapshot), SIGABRT);
	assert_int_equal(exit_signal(b09_append_below_snapshot), SIGABRT);
	assert_int_not_equal(exit_signal(b10_catch_up_on_follower), 0);
	assert_int_equal(exit_signal(b11_rejection_below_match), SIGABRT);
	assert_int_equal(exit_signal(b12_persisted_twice), SIGABRT);
}

#define T(name) cmocka_unit_test(name)
static const struct CMUnitTest tests[] = {
	T(test_b01_stale_append_is_acknowledged),
	T(test_b03_commit_index_decreases),
	T(test_b04_change_has_the_index_of_its_batch),
	T(test_b05_one_voter_leads_without_a_new_term),
	T(test_b06_spare_stalls_leader_timer),
	T(test_b13_truncated_write_is_acknowledged),
	T(test_b14_failed_submit_leaves_entries),
	T(test_b15_full_window_sends_empty_appends),
	T(test_b17_standby_never_votes),
	T(test_b18_pre_vote_response_echoes_request_term),
	T(test_b19_timeout_now_is_sent_too_early),
	T(test_b20_change_is_accepted_before_commit_in_term),
	T(test_b22_window_is_resent_on_every_heartbeat),
	T(test_b07_to_b12_crash),
};

int main(void)
{
	return cmocka_run_group_tests(tests, NULL, NULL);
}
