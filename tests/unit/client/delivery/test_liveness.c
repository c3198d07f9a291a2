/* Tests the detection of dead connections: the engine on a modelled link in virtual time, the
 * core's handling of late HTTP responses, and the native host's watch on the network. */
#include "base/minmax.h"
#include "client/uv/network_watch.h"
#include "tests/lib/engine_fixture.h"
#include "tests/lib/runtime_fixture.h"

#include <net/if.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define STEP_MS 50
#define RESPONSES_MAX 256
#define BOB 9

struct response {
	uint64_t due_ms, id, seq;
	enum wire_frame type; /* of the request */
};

static struct link {
	struct engine_fixture d;
	uint64_t round_trip_ms, commit_ms, bytes_per_s;
	bool dead; /* the current connection drops everything */
	uint64_t uplink_free_ms;
	struct response responses[RESPONSES_MAX];
	unsigned n_responses, connections, pings;
} l;

static void transmit(uint64_t now_ms)
{
	while (device_next_frame(&l.d)) {
		enum wire_frame type = (enum wire_frame)l.d.w.u[W_T];

		l.pings += type == WIRE_PING;
		l.uplink_free_ms = max_u64(l.uplink_free_ms, now_ms) +
				   l.d.message.len * 1000 / l.bytes_per_s;
		assert_true(l.n_responses < RESPONSES_MAX);
		l.responses[l.n_responses++] = (struct response){
			l.uplink_free_ms + l.round_trip_ms + (type == WIRE_SEND ? l.commit_ms : 0),
			wire_u(&l.d.w, W_ID), wire_u(&l.d.w, W_SEQ), type
		};
	}
}

static void respond(const struct response *r)
{
	static const enum wire_field ack_fields[] = { W_SEQ,   W_LAMPORT, W_STAMP,
						      W_SHARD, W_OFFSET,  W_TIME };
	struct wire w;

	l.d.w.u[W_ID] = r->id; /* the fixture's responses refer to d.w */
	if (r->type == WIRE_HELLO) {
		gateway_send_welcome(&l.d, l.connections > 1, "new", 0);
		wire_start(&w, WIRE_CAUGHT_UP);
		wire_set(&w, W_N, 0);
		gateway_send_frame(&l.d, &w);
	} else if (r->type == WIRE_SEND) {
		wire_start(&w, WIRE_ACK);
		for (size_t i = 0; i < sizeof ack_fields / sizeof ack_fields[0]; i++)
			wire_set(&w, ack_fields[i], r->seq);
		wire_set(&w, W_ID, r->id);
		gateway_send_frame(&l.d, &w);
	} else if (r->type == WIRE_PING) {
		gateway_send_id_frame(&l.d, WIRE_PONG, r->id);
	}
}

static void run_for(uint64_t ms)
{
	for (; ms; ms -= STEP_MS) {
		uint64_t now_ms = l.d.now_us / 1000;
		unsigned kept = 0;

		if (delivery_wants_close(l.d.client))
			device_disconnect(&l.d);
		if (delivery_wants_dial(l.d.client)) {
			l.connections++;
			l.uplink_free_ms = l.n_responses = 0;
			l.dead = false;
			delivery_on_connect(l.d.client);
		}
		transmit(now_ms);
		for (unsigned i = 0; i < l.n_responses; i++)
			if (l.responses[i].due_ms > now_ms)
				l.responses[kept++] = l.responses[i];
			else if (!l.dead)
				respond(&l.responses[i]);
		l.n_responses = kept;
		l.d.now_us += STEP_MS * 1000;
		if (delivery_deadline_us(l.d.client) <= l.d.now_us)
			delivery_tick(l.d.client);
	}
}

static int setup(void **state)
{
	(void)state;
	l = (struct link){ .round_trip_ms = 50, .bytes_per_s = 1 << 20 };
	engine_fixture_init(&l.d, 1);
	l.d.show_pings = true;
	device_open(&l.d);
	run_for(15000);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	engine_fixture_release(&l.d);
	return 0;
}

static void send_large_message(void)
{
	static char text[32768];

	memset(text, 'x', sizeof text - 1);
	device_send(&l.d, BOB, text);
}

static void expect_delivered(unsigned connections)
{
	assert_int_equal(delivery_outbox_len(l.d.client), 0);
	assert_int_equal(l.connections, connections);
}

static void unanswered_send_replaces_the_connection_each_time(void **state)
{
	(void)state;
	for (unsigned i = 2; i < 8; i++) {
		l.dead = true;
		device_send(&l.d, BOB, "hello");
		run_for(8500);
		expect_delivered(i);
		run_for(15000);
	}
}

static void unanswered_fetch_or_watch_replaces_the_connection(void **state)
{
	(void)state;
	l.dead = true;
	assert_int_equal(delivery_fetch(l.d.client, 0, 0, 1, NULL), 0);
	run_for(8500);
	assert_int_equal(l.connections, 2);
	run_for(15000);
	l.dead = true;
	delivery_watch(l.d.client, &(uint64_t){ BOB }, 1);
	run_for(8500);
	assert_int_equal(l.connections, 3);
}

static void unrelated_input_does_not_answer_a_request(void **state)
{
	(void)state;
	l.dead = true;
	delivery_check_connection(l.d.client);
	run_for(100);
	gateway_send_deliver(&l.d, 1, 1);
	run_for(8500);
	assert_int_equal(l.connections, 2);
}

static void connection_that_dies_during_a_commit_is_replaced(void **state)
{
	(void)state;
	l.commit_ms = 5000;
	device_send(&l.d, BOB, "hello");
	run_for(3000);
	l.dead = true;
	run_for(8000);
	assert_int_equal(l.connections, 2);
}

static void wake_up_sends_one_ping_and_replaces_only_a_dead_connection(void **state)
{
	(void)state;
	delivery_check_connection(l.d.client);
	run_for(20000);
	assert_int_equal(l.pings, 1);
	assert_int_equal(l.connections, 1);
	l.dead = true;
	for (unsigned i = 0; i < 5; i++) {
		delivery_check_connection(l.d.client);
		run_for(1000);
	}
	run_for(1500);
	assert_int_equal(l.pings, 2);
	assert_int_equal(l.connections, 2);
}

static void healthy_connection_is_pinged_only_when_idle_for_a_minute(void **state)
{
	(void)state;
	for (unsigned i = 0; i < 100; i++) {
		device_send(&l.d, BOB, "hello");
		run_for(3000);
	}
	assert_int_equal(l.pings, 0);
	run_for(605000);
	assert_int_equal(l.pings, 10);
	expect_delivered(1);
}

static void slow_commit_keeps_the_connection(void **state)
{
	(void)state;
	l.commit_ms = 45000;
	device_send(&l.d, BOB, "hello");
	run_for(46000);
	expect_delivered(1);
}

static void large_message_on_a_slow_uplink_keeps_the_connection(void **state)
{
	(void)state;
	l.bytes_per_s = 4000;
	send_large_message();
	run_for(20000);
	expect_delivered(1);
}

static void large_message_gets_through_a_very_slow_uplink(void **state)
{
	(void)state;
	l.bytes_per_s = 1000;
	send_large_message();
	run_for(100000);
	expect_delivered(3);
}

static void long_round_trip_costs_at_most_one_connection(void **state)
{
	(void)state;
	l.round_trip_ms = 9000;
	for (unsigned i = 0; i < 10; i++) {
		device_send(&l.d, BOB, "hello");
		run_for(90000);
	}
	expect_delivered(2);
}

static void stalled_process_reads_its_input_before_giving_up(void **state)
{
	(void)state;
	delivery_check_connection(l.d.client);
	device_expect(&l.d, WIRE_PING);
	device_advance_ms(&l.d, 30000);
	assert_false(delivery_wants_close(l.d.client));
	device_advance_ms(&l.d, 30000);
	assert_true(delivery_connection_is_dead(l.d.client));
}

static const struct runtime_op_type plain_op = { .size = sizeof(struct runtime_op),
						 .needs = RUNTIME_ACTIVE };

static void fail_with_response(struct runtime_op *op, const struct runtime_response *r)
{
	runtime_op_fail_response(op, r, "cannot check");
}

static void late_request_is_repeated_once_if_that_is_safe(void **state)
{
	struct quipu_settings settings = { 0 };
	struct quipu_op get = { 0 }, put = { 0 };
	struct runtime_fixture f;
	unsigned before;

	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_advance(&f, 10000); /* the session manager's request */
	assert_int_equal(f.requests, 2);
	assert_int_equal(f.in_flight, 1);
	before = f.discards;
	assert_int_equal(quipu_get_settings(f.q, &settings, &get), QUIPU_OK);
	runtime_fixture_advance(&f, 0);
	runtime_fixture_advance(&f, 2900);
	assert_int_equal(f.requests, 3);
	runtime_fixture_advance(&f, 200);
	runtime_fixture_advance(&f, 6000);
	assert_int_equal(f.requests, 4);
	assert_int_equal(f.discards, before + 1);
	runtime_op_request(runtime_op_start(f.q, &plain_op, &put),
			   &(struct runtime_request){ .method = "PUT", .path = "/v1/settings" },
			   fail_with_response);
	runtime_fixture_advance(&f, 0);
	runtime_fixture_advance(&f, 6000);
	assert_int_equal(f.requests, 5);
	assert_int_equal(f.discards, before + 2);
	runtime_fixture_release(&f);
}

/* The fixture's token cannot be renewed, so its rejection stops the device. */
static void rejection_of_the_token_is_recognized_without_a_body(void **state)
{
	static struct runtime_fixture f;
	struct client_response response;
	struct quipu_op op = { 0 };

	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_advance(&f, 0);
	runtime_op_request(runtime_op_start(f.q, &plain_op, &op),
			   &(struct runtime_request){ .method = "HEAD", .path = "/v1/media/1" },
			   fail_with_response);
	runtime_fixture_advance(&f, 0);
	client_response_init(&response);
	assert_int_equal(client_response_parse(&response, "HTTP/1.1 401 No\r\n\r\n", "", 0, NULL),
			 0);
	f.last_request.done(f.last_request.arg, &response, "");
	client_response_release(&response);
	runtime_fixture_advance(&f, 0);
	assert_string_equal(op.error.name, "token");
	runtime_fixture_release(&f);
}

static void count_change(void *arg)
{
	++*(unsigned *)arg;
}

/* The kernel queues its notifications before the ioctl returns. */
static void change_loopback(uv_loop_t *loop, unsigned long request, struct ifreq value)
{
	int fd = socket(AF_INET, SOCK_DGRAM, 0);
	uv_timer_t keep_alive; /* the watch alone does not make the loop poll */

	memcpy(value.ifr_name, "lo", 3);
	assert_int_equal(ioctl(fd, request, &value), 0);
	close(fd);
	uv_timer_init(loop, &keep_alive);
	uv_close((uv_handle_t *)&keep_alive, NULL);
	uv_run(loop, UV_RUN_NOWAIT);
}

static void only_a_change_of_addresses_is_reported(void **state)
{
	struct network_watch *watch;
	unsigned changes = 0;
	uv_loop_t loop;

	(void)state;
	/* Some systems grant a user namespace, but no capabilities in it. */
	if (unshare(CLONE_NEWUSER | CLONE_NEWNET) || unshare(CLONE_NEWNET))
		skip();
	assert_int_equal(uv_loop_init(&loop), 0);
	watch = network_watch_open(&loop, count_change, &changes);
	change_loopback(&loop, SIOCSIFFLAGS, (struct ifreq){ .ifr_flags = IFF_UP });
	assert_int_equal(changes, 1);
	change_loopback(&loop, SIOCSIFMTU, (struct ifreq){ .ifr_mtu = 9000 });
	assert_int_equal(changes, 1);
	change_loopback(&loop, SIOCSIFFLAGS, (struct ifreq){ .ifr_flags = 0 });
	assert_int_equal(changes, 2);
	network_watch_close(watch);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unanswered_send_replaces_the_connection_each_time),
		T(unanswered_fetch_or_watch_replaces_the_connection),
		T(unrelated_input_does_not_answer_a_request),
		T(connection_that_dies_during_a_commit_is_replaced),
		T(wake_up_sends_one_ping_and_replaces_only_a_dead_connection),
		T(healthy_connection_is_pinged_only_when_idle_for_a_minute),
		T(slow_commit_keeps_the_connection),
		T(large_message_on_a_slow_uplink_keeps_the_connection),
		T(large_message_gets_through_a_very_slow_uplink),
		T(long_round_trip_costs_at_most_one_connection),
		T(stalled_process_reads_its_input_before_giving_up),
		cmocka_unit_test(late_request_is_repeated_once_if_that_is_safe),
		cmocka_unit_test(rejection_of_the_token_is_recognized_without_a_body),
		cmocka_unit_test(only_a_change_of_addresses_is_reported),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
