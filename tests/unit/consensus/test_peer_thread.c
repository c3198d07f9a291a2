/* Tests peer connections that run on the peer thread, using real loopback sockets. */
#include "base/server/metric.h"
#include "consensus/transport/peer_uv.h"
#include "log/entry.h"
#include "tests/unit/consensus/peer_fixture.h"

#include <glob.h>
#include <signal.h>
#include <unistd.h>

#define LARGE (256u << 10)

static uint64_t offloaded(void)
{
	return metric_get(M_PEER_OFFLOADED);
}

/* At a rate of 1, a connection moves to the thread after one message, and never returns. */
static void open_pair(struct node *a, struct node *b, bool tls, uint64_t rate, unsigned timeout_ms)
{
	struct node_options s = { .keepalive_ms = 20,
				  .timeout_ms = timeout_ms,
				  .offload_rate = rate };

	s.cert = tls ? "n2" : NULL;
	s.peer = s.peer_port = 1;
	node_open(b, 2, &s);
	s.cert = tls ? "n1" : NULL;
	s.peer = 2;
	s.peer_port = transport_port(b->net);
	node_open(a, 1, &s);
	WAIT(a, b, is_up(a, 2) && is_up(b, 1));
}

static void offload_pair(struct node *a, struct node *b)
{
	assert_int_equal(a->net->ops->send(a->net, 2, "x", 1, NULL, 0), 0);
	WAIT(a, b, offloaded() == 2);
	b->messages = 0;
}

/* Returns false if the queue is full. Otherwise the queue references `e`. */
static bool send_numbered(struct node *n, uint64_t to, uint64_t *number, struct entry *e)
{
	uint8_t head[8];
	int rv;

	put_u64(head, *number);
	rv = n->net->ops->send(n->net, to, head, sizeof head, &e, 1);
	assert_true(rv == 0 || rv == ERR_FULL);
	*number += !rv;
	return !rv;
}

static struct entry *random_entry(uint32_t len)
{
	struct entry *e = entry_new(1, len);

	rand_fill(&rand_real, entry_payload(e), len);
	return e;
}

static void test_main_loop_does_not_write_an_offloaded_connection(void **state)
{
	struct peer_stats before, after;
	struct node a, b;

	(void)state;
	for (unsigned tls = 0; tls < 2; tls++) {
		open_pair(&a, &b, tls, 1, 0);
		offload_pair(&a, &b);
		b.echo = true;
		assert_int_equal(transport_stats(a.net, 2, &before), 0);
		for (unsigned i = 0; i < 5000; i++) {
			assert_int_equal(send_counter(&a, 2, i, 8 + i % 500), 0);
			if (i % 7 == 0)
				poll_both(&a, &b);
		}
		WAIT(&a, &b, a.messages == 5000);
		assert_int_equal(a.out_of_order + b.out_of_order, 0);
		assert_int_equal(transport_stats(a.net, 2, &after), 0);
		assert_int_equal(after.writes, before.writes);
		pair_close(&a, &b);
	}
}

/* Node 2 does not run its main loop, so its thread must stop reading. Node 1 then becomes quiet,
 * and takes the connection back in the middle of a TLS record. */
static void test_backlog_is_bounded_and_survives_the_return_to_the_main_loop(void **state)
{
	struct entry *e = random_entry(LARGE);
	uint64_t sent = 0;
	struct node a, b;

	(void)state;
	open_pair(&a, &b, true, 1000, WAIT_MS);
	assert_true(send_numbered(&a, 2, &sent, e));
	WAIT(&a, &b, offloaded() == 2);
	WAIT(&a, NULL, !send_numbered(&a, 2, &sent, e) && offloaded() == 1);
	assert_true(sent * LARGE < 2 * NET_QUEUE_MAX);
	assert_true(a.net->ops->queued(a.net, 2) > NET_QUEUE_MAX / 2);
	WAIT(&a, &b, b.messages == sent);
	assert_int_equal(b.out_of_order, 0);
	assert_int_equal(b.bytes, sent * (8 + LARGE));
	WAIT(&a, &b, offloaded() == 0);
	assert_int_equal(send_counter(&a, 2, sent, 8), 0);
	WAIT(&a, &b, b.messages == sent + 1);
	assert_int_equal(a.ups[2], 1);
	pair_close(&a, &b);
	entry_unref(e);
}

/* Nothing but the threads themselves continues the writes after the only flush. */
static void test_one_flush_writes_a_long_queue(void **state)
{
	struct entry *e = random_entry(LARGE);
	uint64_t sent = 0;
	struct node a, b;

	(void)state;
	open_pair(&a, &b, true, 1, WAIT_MS);
	offload_pair(&a, &b);
	while (send_numbered(&a, 2, &sent, e))
		if (sent == 50)
			a.net->ops->flush(a.net);
	a.net->ops->flush(a.net);
	WAIT(&b, NULL, b.messages == sent);
	assert_int_equal(b.out_of_order, 0);
	assert_int_equal(a.net->ops->queued(a.net, 2), 0);
	pair_close(&a, &b);
	entry_unref(e);
}

static void test_messages_flushed_before_a_shutdown_arrive_before_the_disconnect(void **state)
{
	struct node a, b;

	(void)state;
	open_pair(&a, &b, true, 1, 0);
	offload_pair(&a, &b);
	for (unsigned i = 0; i < 10; i++)
		assert_int_equal(send_counter(&a, 2, i, 100), 0);
	a.net->ops->flush(a.net);
	node_close(&a);
	WAIT(&b, NULL, b.downs[1] == 1);
	assert_int_equal(b.messages, 10);
	assert_int_equal(offloaded(), 0);
	node_close(&b);
}

/* Node 2's thread still runs, but it sends no keepalives of its own. */
static void test_peer_with_a_hung_main_loop_times_out(void **state)
{
	struct entry *e = random_entry(LARGE);
	uint64_t sent = 0;
	struct node a, b;

	(void)state;
	open_pair(&a, &b, true, 1, 300);
	offload_pair(&a, &b);
	while (send_numbered(&a, 2, &sent, e))
		;
	WAIT(&a, NULL, a.downs[2] == 1);
	assert_non_null(strstr(log_text, "ERR_TIMEOUT"));
	assert_int_equal(e->refs, 1);
	pair_close(&a, &b);
	entry_unref(e);
}

static atomic_bool thread_is_stalled, stall_has_ended;

static void stall(int signal)
{
	(void)signal;
	thread_is_stalled = true;
	uv_sleep(150); /* style: sleep, this is the injected fault */
	thread_is_stalled = false;
	stall_has_ended = true;
}

static void stall_peer_thread(void)
{
	glob_t found;

	signal(SIGUSR1, stall);
	AZ(glob("/proc/self/task/*/comm", 0, NULL, &found));
	for (size_t i = 0; i < found.gl_pathc; i++) {
		FILE *f = fopen(found.gl_pathv[i], "r");
		char name[16];

		if (fgets(name, sizeof name, f) && !strcmp(name, "peer-io\n"))
			AZ(tgkill(getpid(),
				  (pid_t)strtol(found.gl_pathv[i] + strlen("/proc/self/task/"),
						NULL, 10),
				  SIGUSR1));
		fclose(f);
	}
	globfree(&found);
}

static void test_stalled_thread_stalls_the_main_loop(void **state)
{
	struct node_options s = { .peer = 1, .peer_port = 1 };
	const struct peer_transport *t;
	unsigned ticks = 0;
	struct node a, b;

	(void)state;
	node_open(&b, 2, &s);
	s = (struct node_options){
		.peer = 2, .peer_port = transport_port(b.net), .keepalive_ms = 20, .offload_rate = 1
	};
	node_open(&a, 1, &s);
	t = container_of(a.net, struct peer_transport, net);
	WAIT(&a, &b, is_up(&a, 2));
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, offloaded() == 1);
	assert_int_equal(send_counter(&a, 2, 1, 8), 0);
	WAIT(&a, &b, b.messages == 2); /* the thread has started */
	stall_peer_thread();
	for (uint64_t last_ms = t->ticked_ms; !stall_has_ended; last_ms = t->ticked_ms) {
		poll_node(&a);
		ticks += thread_is_stalled && t->ticked_ms != last_ms;
	}
	assert_true(ticks <= 2);
	pair_close(&a, &b);
}

static void test_reload_keeps_the_connection_and_corruption_replaces_it(void **state)
{
	static const uint8_t forged_record[5 + 32] = { 23, 3, 3, 0, 32 };
	char ca[512], cert[512], key[512];
	struct err e = { 0 };
	struct node a, b;
	uv_os_fd_t fd;

	(void)state;
	snprintf(ca, sizeof ca, "%s/ca.crt", dir);
	snprintf(cert, sizeof cert, "%s/later1.crt", dir);
	snprintf(key, sizeof key, "%s/later1.key", dir);
	open_pair(&a, &b, true, 1, 0);
	offload_pair(&a, &b);
	for (unsigned i = 0; i < 3; i++) {
		assert_int_equal(send_counter(&a, 2, i, 100), 0);
		a.net->ops->flush(a.net);
		assert_int_equal(transport_reload(a.net, &(struct tls_files){ ca, cert, key }, &e),
				 0);
	}
	WAIT(&a, &b, b.messages == 3);
	assert_int_equal(a.downs[2], 0);

	AZ(uv_fileno(
		(uv_handle_t *)&container_of(a.net, struct peer_transport, net)->peers[2].conn->tcp,
		&fd));
	assert_int_equal(write(fd, forged_record, sizeof forged_record), sizeof forged_record);
	WAIT(&a, &b, a.ups[2] == 2 && b.ups[1] == 2);
	assert_non_null(strstr(log_text, "ERR_TLS"));
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, b.messages == 4);
	assert_int_equal(b.out_of_order, 0);
	pair_close(&a, &b);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_main_loop_does_not_write_an_offloaded_connection,
				       setup_one),
		cmocka_unit_test_setup(
			test_backlog_is_bounded_and_survives_the_return_to_the_main_loop,
			setup_one),
		cmocka_unit_test_setup(test_one_flush_writes_a_long_queue, setup_one),
		cmocka_unit_test_setup(
			test_messages_flushed_before_a_shutdown_arrive_before_the_disconnect,
			setup_one),
		cmocka_unit_test_setup(test_peer_with_a_hung_main_loop_times_out, setup_one),
		cmocka_unit_test_setup(test_stalled_thread_stalls_the_main_loop, setup_one),
		cmocka_unit_test_setup(test_reload_keeps_the_connection_and_corruption_replaces_it,
				       setup_one),
	};

	return cmocka_run_group_tests(tests, setup_all, teardown_all);
}
