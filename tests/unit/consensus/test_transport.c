/* Links between nodes of one process, over loopback sockets with real TLS: what they
 * carry, how they break and come back.  Whom they refuse: test_transport_auth.c. */
#include "log/entry.h"
#include "tests/unit/consensus/peer_fixture.h"

#include <time.h>

/* ---- the good days -------------------------------------------------------- */

static void both_ways_in_order(bool tls)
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
	/* All of it in one write. */
	assert_int_equal(after.writes, before.writes + 1);
	assert_int_equal(after.messages_out, 2000);
	WAIT(&a, &b, a.messages == 2000 && b.messages == 2000);
	assert_int_equal(a.bad + b.bad, 0);
	assert_int_equal(a.net->ops->queued(a.net, 2), 0);
	pair_close(&a, &b);
}

static void in_order_with_tls(void **state)
{
	(void)state;
	both_ways_in_order(true);
}

static void in_order_plain(void **state)
{
	(void)state;
	both_ways_in_order(false);
	assert_non_null(strstr(log_text, "event=peer_tls_disabled"));
}

/* The greatest message, made of a head and entries, some small, some large. */
static void big_messages(void **state)
{
	static const uint32_t lens[] = { 1, 100, 5000, 16384, 16385, 1 << 20, 3 << 20 };
	struct entry *entries[8];
	struct hash_part parts[9];
	struct node a, b;
	uint8_t *head;
	size_t total = 0, left;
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
		left = NET_MESSAGE_MAX - total;
		head = xmalloc(left + 1);
		rand_fill(&rand_real, head, left);
		put_u64(head, 0);
		parts[0] = (struct hash_part){ head, left };
		for (i = 0; i < 7; i++)
			parts[i + 1] = (struct hash_part){ entry_payload(entries[i]), lens[i] };
		assert_int_equal(a.net->ops->send(a.net, 2, head, left + 1, entries, 7),
				 ERR_TOO_LARGE);
		assert_int_equal(a.net->ops->send(a.net, 2, head, left, entries, 7), 0);
		/* The link holds its own references. */
		for (i = 0; i < 7; i++)
			assert_int_equal(entries[i]->refs, 2);
		WAIT(&a, &b, b.messages == 1);
		assert_int_equal(b.last_len, NET_MESSAGE_MAX);
		assert_true(b.last_hash == xxh3_parts(parts, 8));
		for (k = 0; k < 7; k++) {
			assert_int_equal(entries[k]->refs, 1);
			entry_unref(entries[k]);
		}
		free(head);
		pair_close(&a, &b);
	}
}

static void full_queue_is_an_answer(void **state)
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
	assert_int_equal(b.bad, 0);
	/* Entries leave room for what is small. */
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

static void idle_links_stay_up(void **state)
{
	struct setup s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;
	uint64_t until;

	(void)state;
	s1.keepalive_ms = s2.keepalive_ms = 20;
	s1.dead_ms = s2.dead_ms = 200;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	until = uv_hrtime() + 1000 * 1000000ull;
	WAIT(&a, &b, uv_hrtime() > until);
	assert_int_equal(a.ups[2], 1);
	assert_int_equal(b.downs[1], 0);
	assert_int_equal(a.messages + b.messages, 0); /* signs are not told */
	pair_close(&a, &b);
}

/* ---- breaks --------------------------------------------------------------- */

static void a_restarted_node_is_found_again(void **state)
{
	struct setup s2 = n2_tls;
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
		/* Nothing of before the break comes after it. */
		for (i = 0; i < 10; i++)
			assert_int_equal(send_counter(&a, 2, i, 8), 0);
		WAIT(&a, &b, b.messages == 10);
		assert_int_equal(b.bad, 0);
	}
	assert_int_equal(a.ups[2], 4);
	pair_close(&a, &b);
	/* The dialer restarts: the acceptor takes the new one. */
	pair_open(&a, &b, true);
	node_close(&a);
	WAIT(&b, NULL, b.downs[1] == 1);
	node_close(&b);
}

/* A peer that stands still (its loop does not turn) is silent: down. */
static void silence_is_noticed(void **state)
{
	struct setup s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
	struct node a, b;

	(void)state;
	s1.keepalive_ms = s2.keepalive_ms = 20;
	s1.dead_ms = 150;
	s2.dead_ms = 60000;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	WAIT(&a, NULL, a.downs[2] == 1);
	assert_non_null(strstr(log_text, "ERR_TIMEOUT"));
	/* It comes back; its old half of the link is replaced. */
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1) && b.ups[1] == 2);
	assert_int_equal(b.downs[1], 1);
	assert_int_equal(send_counter(&b, 1, 0, 8), 0);
	WAIT(&a, &b, a.messages == 1);
	pair_close(&a, &b);
}

/* A node that joins, moves, and leaves, while links run. */
static void peers_come_and_go(void **state)
{
	struct setup s2 = n2_tls, s1 = { .cert = "n1", .peer = 3, .peer_port = 1 };
	struct peer_stats st;
	struct err e = { 0 };
	struct node a, b;
	char at2[32];

	(void)state;
	s2.peer = 3;
	node_open(&b, 2, &s2);
	snprintf(at2, sizeof at2, "127.0.0.1:%u", transport_port(b.net));
	node_open(&a, 1, &s1);
	assert_int_equal(transport_set_peer(a.net, 1, at2, &e), ERR_CONFIG);
	assert_int_equal(transport_set_peer(a.net, 64, at2, &e), ERR_CONFIG);
	assert_int_equal(transport_set_peer(a.net, 2, "nowhere", &e), ERR_CONFIG);
	assert_int_equal(transport_stats(a.net, 2, &st), ERR_NOT_FOUND);
	/* Only one of them knows of it. */
	assert_int_equal(transport_set_peer(a.net, 2, at2, &e), 0);
	WAIT(&a, &b, strstr(log_text, "node 1 is not one of the peers of node 2"));
	assert_int_equal(transport_set_peer(b.net, 1, "127.0.0.1:1", &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, b.messages == 1);

	/* The one that dialled lets go; nothing is told from inside the call. */
	transport_remove_peer(a.net, 2);
	assert_int_equal(a.downs[2], 0);
	assert_false(is_up(&a, 2));
	assert_int_equal(send_counter(&a, 2, 0, 8), ERR_CLOSED);
	assert_int_equal(transport_stats(a.net, 2, &st), ERR_NOT_FOUND);
	WAIT(&a, &b, a.downs[2] == 1 && b.downs[1] == 1);
	transport_remove_peer(a.net, 2);
	transport_remove_peer(a.net, 77);
	assert_int_equal(transport_set_peer(a.net, 2, at2, &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));

	/* Then the one that was dialled; a word of it back in the same turn. */
	transport_remove_peer(b.net, 1);
	assert_int_equal(transport_set_peer(b.net, 1, "127.0.0.1:1", &e), 0);
	WAIT(&a, &b, a.ups[2] == 3 && b.ups[1] == 3 && is_up(&b, 1));

	/* It moves: the next dial goes to the new address. */
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 3);
	s2.peer = 1;
	node_open(&b, 2, &s2);
	snprintf(at2, sizeof at2, "localhost:%u", transport_port(b.net));
	assert_int_equal(transport_set_peer(a.net, 2, at2, &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	pair_close(&a, &b);
}

/* Closing in the middle of everything leaves nothing behind (ASan looks). */
static void close_at_any_time(void **state)
{
	struct setup s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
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
			turn(&a);
			turn(&b);
		}
		pair_close(&a, &b);
	}
}

/* ---- how fast --------------------------------------------------------------- */

static void throughput(bool tls, size_t len, unsigned total)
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
		turn(&a);
		turn(&b);
		assert_true(uv_hrtime() - t0 < 60 * 1000000000ull);
	}
	s = (double)(uv_hrtime() - t0) / 1e9;
	cpu = (uint64_t)clock() - cpu;
	print_message("link %s: %u messages of %zu B: %.0f/s, %.0f MB/s, "
		      "%.2f us of CPU each for both ends\n",
		      tls ? "TLS" : "plain", total, len, total / s, total * (double)len / s / 1e6,
		      (double)cpu * 1e6 / CLOCKS_PER_SEC / total);
	assert_int_equal(b.bytes, (uint64_t)total * (len + 4));
	entry_unref(e);
	pair_close(&a, &b);
}

static void figures(void **state)
{
	(void)state;
	throughput(true, 256, 100000);
	throughput(true, 131072, 2000);
	throughput(false, 256, 100000);
	throughput(false, 131072, 2000);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(in_order_with_tls, setup_one),
		cmocka_unit_test_setup(in_order_plain, setup_one),
		cmocka_unit_test_setup(big_messages, setup_one),
		cmocka_unit_test_setup(full_queue_is_an_answer, setup_one),
		cmocka_unit_test_setup(idle_links_stay_up, setup_one),
		cmocka_unit_test_setup(a_restarted_node_is_found_again, setup_one),
		cmocka_unit_test_setup(silence_is_noticed, setup_one),
		cmocka_unit_test_setup(peers_come_and_go, setup_one),
		cmocka_unit_test_setup(close_at_any_time, setup_one),
		cmocka_unit_test_setup(figures, setup_one),
	};

	return cmocka_run_group_tests(tests, setup_all, teardown_all);
}
