/* Tests message delivery, disconnects and reconnects between peers, using real loopback sockets
 * and TLS. test_transport_auth.c covers authentication. */
#include "log/entry.h"
#include "tests/unit/consensus/peer_fixture.h"

#include <time.h>

/* ---- Normal operation ---- */

static void check_ordered_delivery(bool tls)
{
	struct node a, b;
	struct peer_stats before, after;
	unsigned i;

	pair_open(&a, &b, tls);
	assert_int_equal(transport_stats(a.net, 2, &before), 0);
	for (i = 0; i < 2000; i++) {
		assert_int_equal(send_counter(&a, 2, i, 8 + i % 100), 0);
		assert_int_equal(send_counter(&b, 1, i, 8 + i % 300), 0);
	}
	assert_true(a.net->ops->queued(a.net, 2) > 2000 * 12);
	a.net->ops->flush(a.net);
	assert_int_equal(transport_stats(a.net, 2, &after), 0);
	/* The flush coalesces all messages into one write. */
	assert_int_equal(after.writes, before.writes + 1);
	assert_int_equal(after.messages_out, 2000);
	WAIT(&a, &b, a.messages == 2000 && b.messages == 2000);
	assert_int_equal(a.out_of_order + b.out_of_order, 0);
	assert_int_equal(a.net->ops->queued(a.net, 2), 0);
	pair_close(&a, &b);
}

static void test_messages_arrive_in_order_with_tls(void **state)
{
	(void)state;
	check_ordered_delivery(true);
}

static void test_messages_arrive_in_order_without_tls(void **state)
{
	(void)state;
	check_ordered_delivery(false);
	assert_non_null(strstr(log_text, "event=peer_tls_disabled"));
}

/* Sends a message of the maximum size, made of a header and entries of various sizes. */
static void test_maximum_size_message_is_delivered(void **state)
{
	static const uint32_t lens[] = { 1, 100, 5000, 16384, 16385, 1 << 20, 3 << 20 };
	struct entry *entries[8];
	struct hash_part parts[9];
	struct node a, b;
	uint8_t *header;
	size_t total = 0, header_len;
	unsigned i, k, tls;

	(void)state;
	for (tls = 0; tls < 2; tls++) {
		pair_open(&a, &b, tls);
		total = 0;
		for (i = 0; i < 7; i++) {
			entries[i] = entry_new(1, lens[i]);
			rand_fill(&rand_real, entry_payload(entries[i]), lens[i]);
			total += lens[i];
		}
		header_len = NET_MESSAGE_MAX - total;
		header = xmalloc(header_len + 1);
		rand_fill(&rand_real, header, header_len);
		put_u64(header, 0);
		parts[0] = (struct hash_part){ header, header_len };
		for (i = 0; i < 7; i++)
			parts[i + 1] = (struct hash_part){ entry_payload(entries[i]), lens[i] };
		assert_int_equal(a.net->ops->send(a.net, 2, header, header_len + 1, entries, 7),
				 ERR_TOO_LARGE);
		assert_int_equal(a.net->ops->send(a.net, 2, header, header_len, entries, 7), 0);
		/* The transport holds its own references to the entries. */
		for (i = 0; i < 7; i++)
			assert_int_equal(entries[i]->refs, 2);
		WAIT(&a, &b, b.messages == 1);
		assert_int_equal(b.last_len, NET_MESSAGE_MAX);
		assert_true(b.last_hash == xxh3_parts(parts, 8));
		for (k = 0; k < 7; k++) {
			assert_int_equal(entries[k]->refs, 1);
			entry_unref(entries[k]);
		}
		free(header);
		pair_close(&a, &b);
	}
}

static void test_send_fails_when_queue_is_full(void **state)
{
	struct node a, b;
	uint8_t *msg = xcalloc(1, 1 << 20);
	struct entry *entry;
	unsigned sent = 0;
	int rv;

	(void)state;
	pair_open(&a, &b, true);
	for (;; sent++) {
		put_u64(msg, sent);
		rv = a.net->ops->send(a.net, 2, msg, 1 << 20, NULL, 0);
		if (rv)
			break;
	}
	assert_int_equal(rv, ERR_FULL);
	assert_int_equal(sent, 31);
	assert_true(a.net->ops->queued(a.net, 2) <= NET_QUEUE_MAX);
	WAIT(&a, &b, b.messages == sent);
	assert_int_equal(b.out_of_order, 0);
	/* Messages with entries have a lower limit, which reserves space for other messages. */
	entry = entry_new(1, 1 << 20);
	memset(entry_payload(entry), 0, entry->len);
	for (sent = 0; !(rv = a.net->ops->send(a.net, 2, msg, 8, &entry, 1)); sent++)
		;
	assert_int_equal(rv, ERR_FULL);
	assert_int_equal(sent, 27);
	assert_int_equal(a.net->ops->send(a.net, 2, msg, 1 << 20, NULL, 0), 0);
	entry_unref(entry);
	assert_int_equal(a.net->ops->send(a.net, 3, msg, 8, NULL, 0), ERR_CLOSED);
	free(msg);
	pair_close(&a, &b);
}

static void test_idle_connection_stays_up(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;
	uint64_t deadline;

	(void)state;
	s1.keepalive_ms = s2.keepalive_ms = 20;
	s1.timeout_ms = s2.timeout_ms = 200;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	deadline = uv_hrtime() + 1000 * 1000000ull;
	WAIT(&a, &b, uv_hrtime() > deadline);
	assert_int_equal(a.ups[2], 1);
	assert_int_equal(b.downs[1], 0);
	assert_int_equal(a.messages + b.messages, 0); /* keepalives are not delivered */
	pair_close(&a, &b);
}

/* ---- Disconnects ---- */

static void test_reconnects_to_restarted_peer(void **state)
{
	struct node_options s2 = n2_tls;
	struct node a, b;
	char listen[32];
	unsigned i, k;

	(void)state;
	pair_open(&a, &b, true);
	snprintf(listen, sizeof listen, "127.0.0.1:%u", transport_port(b.net));
	for (k = 1; k <= 3; k++) {
		assert_int_equal(send_counter(&a, 2, 0, 8), 0);
		node_close(&b);
		WAIT(&a, NULL, a.downs[2] == k);
		assert_false(is_up(&a, 2));
		assert_int_equal(send_counter(&a, 2, 0, 8), ERR_CLOSED);
		s2.listen = listen;
		node_open(&b, 2, &s2);
		WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
		/* The message queued before the disconnect is not delivered. */
		for (i = 0; i < 10; i++)
			assert_int_equal(send_counter(&a, 2, i, 8), 0);
		WAIT(&a, &b, b.messages == 10);
		assert_int_equal(b.out_of_order, 0);
	}
	assert_int_equal(a.ups[2], 4);
	pair_close(&a, &b);
	/* The accepting node also detects it when the connecting node closes. */
	pair_open(&a, &b, true);
	node_close(&a);
	WAIT(&b, NULL, b.downs[1] == 1);
	node_close(&b);
}

/* Node 2 hangs because the test stops polling it, and node 1 times it out. */
static void test_unresponsive_peer_times_out(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;

	(void)state;
	s1.keepalive_ms = s2.keepalive_ms = 20;
	s1.timeout_ms = 150;
	s2.timeout_ms = 60000;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	WAIT(&a, NULL, a.downs[2] == 1);
	assert_non_null(strstr(log_text, "ERR_TIMEOUT"));
	/* When node 2 resumes, a new connection replaces its stale one. */
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1) && b.ups[1] == 2);
	assert_int_equal(b.downs[1], 1);
	assert_int_equal(send_counter(&b, 1, 0, 8), 0);
	WAIT(&a, &b, a.messages == 1);
	pair_close(&a, &b);
}

/* Adds, removes and readdresses a peer while the transport is running. */
static void test_peers_can_change_at_runtime(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 3, .peer_port = 1 };
	struct peer_stats st;
	struct err e = { 0 };
	struct node a, b;
	char address2[32];

	(void)state;
	s2.peer = 3;
	node_open(&b, 2, &s2);
	snprintf(address2, sizeof address2, "127.0.0.1:%u", transport_port(b.net));
	node_open(&a, 1, &s1);
	assert_int_equal(transport_set_peer(a.net, 1, address2, &e), ERR_CONFIG);
	assert_int_equal(transport_set_peer(a.net, NODE_ID_LIMIT, address2, &e), ERR_CONFIG);
	assert_int_equal(transport_set_peer(a.net, 2, "nowhere", &e), ERR_CONFIG);
	assert_int_equal(transport_stats(a.net, 2, &st), ERR_NOT_FOUND);
	/* The connection is rejected until both nodes list each other. */
	assert_int_equal(transport_set_peer(a.net, 2, address2, &e), 0);
	WAIT(&a, &b, strstr(log_text, "node 1 is not one of the peers of node 2"));
	assert_int_equal(transport_set_peer(b.net, 1, "127.0.0.1:1", &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, b.messages == 1);

	/* The connecting node removes its peer. on_down() is not called synchronously. */
	transport_remove_peer(a.net, 2);
	assert_int_equal(a.downs[2], 0);
	assert_false(is_up(&a, 2));
	assert_int_equal(send_counter(&a, 2, 0, 8), ERR_CLOSED);
	assert_int_equal(transport_stats(a.net, 2, &st), ERR_NOT_FOUND);
	WAIT(&a, &b, a.downs[2] == 1 && b.downs[1] == 1);
	transport_remove_peer(a.net, 2);
	transport_remove_peer(a.net, 77);
	assert_int_equal(transport_set_peer(a.net, 2, address2, &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));

	/* The accepting node removes its peer and adds it back in the same loop iteration. */
	transport_remove_peer(b.net, 1);
	assert_int_equal(transport_set_peer(b.net, 1, "127.0.0.1:1", &e), 0);
	WAIT(&a, &b, a.ups[2] == 3 && b.ups[1] == 3 && is_up(&b, 1));

	/* After an address change, the next connection attempt uses the new address. */
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 3);
	s2.peer = 1;
	node_open(&b, 2, &s2);
	snprintf(address2, sizeof address2, "localhost:%u", transport_port(b.net));
	assert_int_equal(transport_set_peer(a.net, 2, address2, &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	pair_close(&a, &b);
}

static void test_node_with_higher_id_dials_too(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2, .peer_port = 1 };
	struct node a, b;

	(void)state;
	node_open(&a, 1, &s1);
	s2.peer_port = transport_port(a.net);
	node_open(&b, 2, &s2);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	pair_close(&a, &b);
}

static void set_peer(struct node *n, const struct node *peer)
{
	struct err e = { 0 };
	char address[32];

	snprintf(address, sizeof address, "127.0.0.1:%u", transport_port(peer->net));
	assert_int_equal(transport_set_peer(n->net, peer->id, address, &e), 0);
}

/* Both nodes dial at once, and then advance in a random order. */
static void test_crossing_handshakes_leave_one_connection(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2, .peer_port = 1 };
	struct node a, b;
	struct rand order;

	(void)state;
	s1.keepalive_ms = s2.keepalive_ms = 3; /* for a timer that dials without delay */
	for (unsigned round = 0; round < 60; round++) {
		rand_seeded(&order, round);
		log_text[0] = 0;
		node_open(&a, 1, &s1);
		node_open(&b, 2, &s2);
		set_peer(&a, &b);
		set_peer(&b, &a);
		for (unsigned i = 0; i < 100; i++)
			poll_node(rand_below(&order, 2) ? &a : &b);
		WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
		assert_int_equal(send_counter(&a, 2, 0, 8), 0);
		assert_int_equal(send_counter(&b, 1, 0, 8), 0);
		WAIT(&a, &b, a.messages == 1 && b.messages == 1);
		assert_int_equal(a.ups[2] + b.ups[1], 2);
		pair_close(&a, &b);
	}
}

static void test_wrong_addresses_do_not_hide_the_configured_one(void **state)
{
	struct node_options s1 = { .cert = "n1", .peer = 2 }, s3 = { .cert = "n3", .peer = 1 };
	struct err e = { 0 };
	struct node a, b, impostor;
	char address[32];

	(void)state;
	node_open(&b, 2, &n2_tls);
	node_open(&impostor, 3, &s3);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	assert_int_equal(transport_set_peer(a.net, 2, "127.0.0.1:1", &e), 0);
	snprintf(address, sizeof address, "127.0.0.1:%u", transport_port(impostor.net));
	a.net->ops->suggest_address(a.net, 2, address);
	WAIT(&a, &impostor, strstr(log_text, "is for node-3.t.quipu, not for node-2.t.quipu"));
	assert_int_equal(a.ups[2], 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	node_close(&impostor);
	pair_close(&a, &b);
}

/* Closes the nodes at each stage of the handshake. AddressSanitizer detects any leak. */
static void test_close_during_handshake_leaks_nothing(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;
	unsigned i, k;

	(void)state;
	for (i = 0; i < 30; i++) {
		node_open(&b, 2, &s2);
		s1.peer_port = transport_port(b.net);
		node_open(&a, 1, &s1);
		for (k = 0; k < i; k++) {
			if (is_up(&a, 2))
				send_counter(&a, 2, k, 300);
			poll_node(&a);
			poll_node(&b);
		}
		pair_close(&a, &b);
	}
}

/* The accepting node removes its peer just before the last message of the handshake. */
static void test_peer_removed_during_handshake_stays_out(void **state)
{
	struct node_options s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;

	(void)state;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&b, &a, is_up(&a, 2));
	assert_false(is_up(&b, 1));
	transport_remove_peer(b.net, 1);
	WAIT(&a, &b, a.downs[2] == 1);
	assert_int_equal(b.ups[0] + b.ups[1], 0);
	pair_close(&a, &b);
}

/* ---- Throughput ---- */

static void measure_throughput(bool tls, size_t len, unsigned total)
{
	struct entry *e = entry_new(1, (uint32_t)len);
	struct node a, b;
	unsigned sent = 0, i;
	uint64_t t0, cpu;
	double s;

	pair_open(&a, &b, tls);
	memset(entry_payload(e), 1, len);
	t0 = uv_hrtime();
	cpu = (uint64_t)clock();
	while (b.messages < total) {
		for (i = 0; i < 256 && sent < total; i++)
			if (a.net->ops->send(a.net, 2, "head", 4, &e, 1) == 0)
				sent++;
		poll_node(&a);
		poll_node(&b);
		assert_true(uv_hrtime() - t0 < 60 * 1000000000ull);
	}
	s = (double)(uv_hrtime() - t0) / 1e9;
	cpu = (uint64_t)clock() - cpu;
	print_message("transport %s: %u messages of %zu B: %.0f/s, %.0f MB/s, "
		      "%.2f us of CPU each for both ends\n",
		      tls ? "TLS" : "plain", total, len, total / s, total * (double)len / s / 1e6,
		      (double)cpu * 1e6 / CLOCKS_PER_SEC / total);
	assert_int_equal(b.bytes, (uint64_t)total * (len + 4));
	entry_unref(e);
	pair_close(&a, &b);
}

static void test_throughput(void **state)
{
	(void)state;
	measure_throughput(true, 256, 100000);
	measure_throughput(true, 131072, 2000);
	measure_throughput(false, 256, 100000);
	measure_throughput(false, 131072, 2000);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_messages_arrive_in_order_with_tls, setup_one),
		cmocka_unit_test_setup(test_messages_arrive_in_order_without_tls, setup_one),
		cmocka_unit_test_setup(test_maximum_size_message_is_delivered, setup_one),
		cmocka_unit_test_setup(test_send_fails_when_queue_is_full, setup_one),
		cmocka_unit_test_setup(test_idle_connection_stays_up, setup_one),
		cmocka_unit_test_setup(test_reconnects_to_restarted_peer, setup_one),
		cmocka_unit_test_setup(test_unresponsive_peer_times_out, setup_one),
		cmocka_unit_test_setup(test_peers_can_change_at_runtime, setup_one),
		cmocka_unit_test_setup(test_node_with_higher_id_dials_too, setup_one),
		cmocka_unit_test_setup(test_crossing_handshakes_leave_one_connection, setup_one),
		cmocka_unit_test_setup(test_wrong_addresses_do_not_hide_the_configured_one,
				       setup_one),
		cmocka_unit_test_setup(test_peer_removed_during_handshake_stays_out, setup_one),
		cmocka_unit_test_setup(test_close_during_handshake_leaks_nothing, setup_one),
		cmocka_unit_test_setup(test_throughput, setup_one),
	};

	return cmocka_run_group_tests(tests, setup_all, teardown_all);
}
