/* Tests how a session handles ephemeral signals, presence, watch lists and the automatic acceptance
 * of contacts. The node and the clock are fakes (session_fixture.h). */
#include "base/alloc.h"
#include "base/cursor.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/messaging/deliver.h"
#include "services/contact/contact.h"
#include "tests/lib/operation.h"
#include "tests/unit/gateway/session_client.h"

enum { CAROL = 0xca201 };

/* ---- Ephemeral signals ------------------------------------------------------------------- */

static void build_signal(struct wire *w, const char *kind, size_t bytes, uint64_t ttl)
{
	static uint8_t body[2000] = "sealed";

	wire_start(w, WIRE_SIGNAL);
	wire_set(w, W_TO, BOB);
	wire_puts(w, W_KIND, kind);
	wire_put(w, W_BODY, body, (uint32_t)bytes);
	wire_set(w, W_TTL, ttl);
}

static void signal_round_trips(void **state)
{
	struct session_fixture *d = *state;
	struct ephemeral x;
	struct wire w, *got;

	establish_session(d, 1);
	build_signal(&w, "typing", 1024, 6);
	wire_set(&w, W_DEV, 3);
	send_to_session(d, &w);
	assert_int_equal(d->n_datagrams, 1);
	assert_int_equal(d->datagram.kind, EPHEMERAL_SIGNAL);
	assert_int_equal(d->datagram.to, BOB);
	assert_int_equal(d->datagram.to_device, 3);
	assert_int_equal(d->datagram.from, ALICE);
	assert_int_equal(d->datagram.from_device, 1);
	expect_nothing(d);
	/* Feed the signal back into the session, this time as its recipient. */
	x = d->datagram;
	x.from = BOB;
	x.from_device = 9;
	deliver_signal(d, &x);
	got = expect(d, WIRE_SIGNAL);
	assert_int_equal(got->u[W_FROM], BOB);
	assert_int_equal(got->u[W_DEV], 9);
	assert_int_equal(got->u[W_TO], ALICE);
	assert_int_equal(got->u[W_TTL], 6);
	assert_int_equal(got->b[W_BODY].n, 1024);
	assert_memory_equal(got->b[W_BODY].p, "sealed", 6);
	assert_int_equal(got->b[W_KIND].n, 6);
	assert_false(wire_has(got, W_GROUP));
	/* A truncated payload is dropped. */
	x.len = 3;
	deliver_signal(d, &x);
	expect_nothing(d);
}

static void signal_size_ttl_and_rate_are_limited(void **state)
{
	struct session_fixture *d = *state;
	struct wire w;
	unsigned i;

	establish_session(d, 1);
	build_signal(&w, "typing", 1025, 6);
	send_to_session(d, &w);
	expect_error(d, "bad-request", NONE, 0);
	build_signal(&w, "typing", 10, 61);
	send_to_session(d, &w);
	expect_error(d, "bad-request", NONE, 0);
	assert_int_equal(d->n_datagrams, 0);
	build_signal(&w, "ice", 10, 60);
	for (i = 0; i < 100; i++)
		send_to_session(d, &w);
	assert_int_equal(d->n_datagrams, 60);
	advance_ms(d, 2000);
	for (i = 0; i < 100; i++)
		send_to_session(d, &w);
	assert_int_equal(d->n_datagrams, 62);
	expect_nothing(d);
	assert_int_equal(d->s.state, SESSION_LIVE);
}

/* ---- Presence ---------------------------------------------------------------------------- */

static void send_presence(struct session_fixture *d, bool online)
{
	struct wire w;

	wire_start(&w, WIRE_PRESENCE);
	wire_set(&w, W_PRESENCE, online);
	send_to_session(d, &w);
}

static void watch(struct session_fixture *d, uint64_t id, const uint64_t *accounts, unsigned n)
{
	struct buf b = BUF_INIT;
	struct wire w;

	wire_make_array(&b, n);
	while (n--)
		wire_make_id(&b, *accounts++);
	wire_start(&w, WIRE_WATCH);
	wire_set(&w, W_ID, id);
	wire_put(&w, W_ACCOUNTS, b.data, b.len);
	send_to_session(d, &w);
	buf_release(&b);
}

static void deliver_presence(struct session_fixture *d, uint64_t account, bool online,
			     uint32_t last)
{
	uint8_t bytes[5] = { online };
	struct ephemeral x = { .kind = EPHEMERAL_PRESENCE,
			       .to = ALICE,
			       .to_device = 1,
			       .from = account,
			       .bytes = bytes,
			       .len = sizeof bytes };

	put_u32(bytes + 1, last);
	deliver_signal(d, &x);
}

static void online_flag_is_resent_after_leader_change(void **state)
{
	struct session_fixture *d = *state;

	establish_session(d, 1);
	send_presence(d, true);
	assert_true(d->online);
	d->online = false;
	end_subscription(d, ERR_NOT_LEADER);
	advance_ms(d, 500);
	confirm_subscription(d, 0, 0, 1);
	assert_true(d->online);
	send_presence(d, false);
	assert_false(d->online);
	expect_nothing(d);
}

static void presence_without_an_observer_is_polled(void **state)
{
	static const uint64_t account_ids[] = { BOB, ALICE, 0, CAROL };
	struct session_fixture *d = *state;
	struct wire *w;

	establish_session(d, 1);
	watch(d, 7, account_ids, 4);
	assert_int_equal(expect(d, WIRE_OK)->u[W_ID], 7);
	assert_int_equal(d->n_datagrams, 3); /* one is for the own account */
	assert_int_equal(d->datagram.kind, EPHEMERAL_PRESENCE_REQUEST);
	assert_int_equal(d->datagram.to, CAROL);
	assert_int_equal(d->datagram.from, ALICE);
	assert_int_equal(d->datagram.from_device, 1);
	deliver_presence(d, BOB, true, 0);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_FROM], BOB);
	assert_int_equal(w->u[W_PRESENCE], 1);
	assert_false(wire_has(w, W_LAST));
	deliver_presence(d, BOB, true, 0);
	deliver_presence(d, 5, true, 0); /* not on the watch list */
	expect_nothing(d);
	advance_ms(d, 10000);
	assert_int_equal(d->n_datagrams, 6);
	deliver_presence(d, BOB, false, 28000000);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_PRESENCE], 0);
	assert_int_equal(w->u[W_LAST], 28000000);
	watch(d, 8, NULL, 0);
	expect(d, WIRE_OK);
	deliver_presence(d, BOB, true, 0);
	advance_ms(d, 20000);
	assert_int_equal(d->n_datagrams, 6);
	expect_nothing(d);
}

static void observed_presence_is_requested_only_after_a_change(void **state)
{
	static const uint64_t account_ids[] = { BOB };
	struct session_fixture *d = *state;

	d->env.observers_max = 2;
	establish_session(d, 1);
	watch(d, 7, account_ids, 1);
	expect(d, WIRE_OK);
	assert_int_equal(d->observer->key, BOB);
	deliver_presence(d, ALICE, false, 0);
	deliver_presence(d, BOB, true, 0);
	expect(d, WIRE_PRESENCE);
	advance_ms(d, 60000);
	assert_int_equal(d->n_datagrams, 2);
	/* Announcements are merged, and an earlier response does not cancel their request. */
	d->observer->datagram(d->observer, NULL, 0);
	d->observer->datagram(d->observer, NULL, 0);
	deliver_presence(d, BOB, true, 0);
	advance_ms(d, 500);
	assert_int_equal(d->n_datagrams, 3);
	/* A lost request is repeated. */
	advance_ms(d, 10000);
	assert_int_equal(d->n_datagrams, 4);
	deliver_presence(d, BOB, true, 0);
	/* After a leader change, the observer subscribes again. */
	d->n_observers--;
	d->observer->end(d->observer, ERR_NOT_LEADER);
	advance_ms(d, 2000);
	assert_int_equal(d->n_observers, 2);
	assert_int_equal(d->n_datagrams, 5);
	expect_nothing(d);
	session_release(&d->s);
	assert_int_equal(d->n_observers, 0);
}

/* Presence responses stop when the account's shard has no leader. The client
 * must not show the account as online forever. */
static void unresponsive_account_is_reported_offline(void **state)
{
	static const uint64_t account_ids[] = { BOB };
	struct session_fixture *d = *state;
	struct wire *w;

	establish_session(d, 1);
	watch(d, 7, account_ids, 1);
	expect(d, WIRE_OK);
	deliver_presence(d, BOB, true, 0);
	expect(d, WIRE_PRESENCE);
	advance_ms(d, 30000);
	expect_nothing(d);
	advance_ms(d, 10000);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_PRESENCE], 0);
	assert_false(wire_has(w, W_LAST));
	advance_ms(d, 40000);
	expect_nothing(d);
}

/* ---- Automatic acceptance of contacts ---------------------------------------------------- */

/* Asserts that pending call `i` is the command `expected`, sent to the shard of ALICE. */
static void assert_command(struct session_fixture *d, unsigned i, struct cmd expected)
{
	const struct pending_call *a = &d->calls[i];

	assert_true(i < d->n_calls);
	assert_false(a->is_query);
	assert_int_equal(a->shard, ALICE % 16);
	assert_int_equal(a->cmd.bytes_len, expected.bytes_len);
	assert_memory_equal(a->cmd.bytes, expected.bytes, expected.bytes_len);
}

static void send_accepting(struct session_fixture *d, uint64_t id, uint64_t seq, uint64_t after)
{
	struct wire w;

	build_send(&w, id, seq, after);
	wire_set(&w, W_FLAGS, DELIVER_ACCEPT);
	send_to_session(d, &w);
}

static void only_a_send_with_the_accept_flag_accepts_the_recipient(void **state)
{
	struct session_fixture *d = *state;

	d->env.auto_accept = auto_accept_new(0, 0);
	establish_session(d, 1);
	send_accepting(d, 2, 7, 0);
	assert_int_equal(d->n_calls, 2);
	assert_command(d, 1, OP_CMD(contact_auto_accept, { ALICE, 1, 1 }, BOB));
	assert_int_equal(d->calls[1].call->raw.deferral, DEFER_UNTIL_READ);
	complete_send(d, 0, 50, 3);
	expect(d, WIRE_ACK); /* the ack does not wait for the contact command */
	complete_call_with_status(d, 0, ST_OK);
	send_accepting(d, 3, 8, 7);
	assert_int_equal(d->n_calls, 1);
	complete_send(d, 0, 51, 4);
	expect(d, WIRE_ACK);
	auto_accept_invalidate(d->env.auto_accept, ALICE, BOB);
	send_one(d, 4, 9, 8);
	assert_int_equal(d->n_calls, 1);
	complete_send(d, 0, 52, 5);
	expect(d, WIRE_ACK);
	/* Going offline records the last-seen time. */
	send_presence(d, true);
	assert_int_equal(d->n_calls, 0);
	send_presence(d, false);
	assert_command(d, 0, OP_CMD(contact_mark_seen, { ALICE, 1, 1 }));
	assert_int_equal(d->calls[0].call->raw.deferral, DEFER_FULLY);
	complete_call_with_status(d, 0, ST_NOT_FOUND);
	/* ST_NOT_FOUND means that the account has no contact rules, so no more commands follow. */
	send_accepting(d, 5, 10, 9);
	assert_int_equal(d->n_calls, 1);
	complete_send(d, 0, 53, 6);
	expect(d, WIRE_ACK);
	session_release(&d->s);
	assert_int_equal(d->n_calls, 0);
	free(d->env.auto_accept);
	d->env.auto_accept = NULL;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(signal_round_trips),
		J(signal_round_trips),
		T(signal_size_ttl_and_rate_are_limited),
		T(online_flag_is_resent_after_leader_change),
		T(presence_without_an_observer_is_polled),
		J(presence_without_an_observer_is_polled),
		T(observed_presence_is_requested_only_after_a_change),
		T(unresponsive_account_is_reported_offline),
		T(only_a_send_with_the_accept_flag_accepts_the_recipient),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
