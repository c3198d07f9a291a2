/* Tests how the session manager uses the key directory when requests fail: the publication of
 * device lists, prekey claims, and the checks of the key transparency log. */
#include "base/codec/base64.h"
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"
#include "tests/lib/sessions_fixture.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, LAPTOP, TABLET };

static int setup(void **state)
{
	struct sessions_fixture *f = calloc(1, sizeof *f);

	sessions_fixture_init(f, 4, 1);
	fixture_advance_ms(f, 1000);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	sessions_fixture_release(*state);
	free(*state);
	return 0;
}

/* Takes the next request of a device that the fixture considers offline. */
static struct client_request expect_request(struct test_device *d, const char *path)
{
	struct client_request r;

	assert_true(sessions_next_request(d->sessions, &r));
	assert_non_null(strstr(r.path, path));
	return r;
}

/* ---- Device lists ------------------------------------------------------------------------ */

static void expect_published(struct sessions_fixture *f, uint32_t epoch, unsigned devices)
{
	struct test_device *alice = &f->devices[ALICE];
	struct devlist l;

	alice->offline = false;
	fixture_advance_ms(f, 60000);
	assert_true(sessions_published(alice->sessions));
	assert_int_equal(devlist_decode(&l, f->lists[ALICE].data, f->lists[ALICE].len, NULL), 0);
	assert_int_equal(l.epoch, epoch);
	assert_int_equal(l.n, devices);
	fixture_send_text(f, BOB, ALICE, "hello");
	fixture_advance_ms(f, 60000);
	assert_string_equal(received_text(alice), "hello\n");
	assert_int_equal(alice->alarms + f->devices[BOB].alarms, 0);
}

static void unpublished_lists_are_published_in_order_after_a_restart(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[ALICE].offline = true;
	fixture_link_device(f, LAPTOP, ALICE);
	fixture_link_device(f, TABLET, ALICE);
	assert_false(sessions_published(f->devices[ALICE].sessions));
	fixture_crash_device(f, ALICE, 0);
	expect_published(f, 3, 3);
}

static void list_whose_response_was_lost_is_extended(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];

	alice->delay_responses = true;
	fixture_link_device(f, LAPTOP, ALICE);
	assert_true(alice->response.in_transit);
	alice->response.status = 0;
	fixture_link_device(f, TABLET, ALICE);
	alice->delay_responses = false;
	fixture_run(f);
	expect_published(f, 3, 3);
}

/* The server never accepts a list that names a removed device. */
static void unpublished_list_with_a_removed_device_is_replaced(void **state)
{
	struct sessions_fixture *f = *state;

	f->devices[ALICE].offline = true;
	fixture_link_device(f, LAPTOP, ALICE);
	fixture_link_device(f, TABLET, ALICE);
	fixture_remove_device(f, LAPTOP);
	f->devices[TABLET].offline = true;
	f->devices[ALICE].offline = false;
	fixture_advance_ms(f, 60000);
	assert_true(sessions_published(f->devices[ALICE].sessions));
	assert_int_equal(
		sessions_remove_device(f->devices[ALICE].sessions, f->devices[TABLET].device, NULL),
		0);
	expect_published(f, 3, 1);
}

/* ---- Prekey claims ----------------------------------------------------------------------- */

static void fail_claim(struct sessions_fixture *f, char key[40])
{
	struct test_device *bob = &f->devices[BOB];

	fixture_advance_ms(f, 60000);
	snprintf(key, 40, "%s", expect_request(bob, "/take").idempotency_key);
	sessions_on_response(bob->sessions, 1, 0, "", 0, 0);
}

static void only_an_identical_claim_reuses_its_idempotency_key(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *bob = f->devices[BOB].sessions;
	struct sessions_peer *alice = peers_find_or_add(bob, f->devices[ALICE].account);
	char first[40], repeated[40], changed[40];

	sessions_lookup(bob, alice->account);
	fixture_run(f);
	f->devices[BOB].offline = true;
	alice->want_keys = true;
	fail_claim(f, first);
	fail_claim(f, repeated);
	assert_string_equal(first, repeated);
	fixture_link_device(f, LAPTOP, ALICE);
	assert_int_equal(device_lists_accept(bob, alice, f->lists[ALICE].data, f->lists[ALICE].len),
			 0);
	fail_claim(f, changed);
	assert_string_not_equal(first, changed);
}

/* ---- The key log ------------------------------------------------------------------------- */

/* Answers the device's lookup of its own account with the valid proof of an empty log. */
static void present_empty_log(struct test_device *d)
{
	struct keylog_head head = { .shards = 1 };
	const struct keylog_proof proof = { .root = head.root };
	struct buf note = BUF_INIT, bytes = BUF_INIT, encoded = BUF_INIT, public = BUF_INIT;
	struct sign_key key;
	json_t *o;
	char *body;

	sign_key_generate(&key, &d->rand);
	keylog_empty_root(head.root);
	keylog_head_sign(&note, &head, &key);
	keylog_proof_put(&bytes, &proof);
	base64url_put(&encoded, bytes.data, bytes.len);
	base64url_put(&public, key.public, sizeof key.public);
	o = json_pack("{s:s%,s:s%,s:s%,s:[]}", "head", note.data, note.len, "key", public.data,
		      public.len, "proof", encoded.data, encoded.len, "lists");
	body = json_dumps(o, 0);
	d->offline = true;
	d->sessions->log->unsupported = false;
	sessions_lookup(d->sessions, d->account);
	expect_request(d, "/v1/transparency/search");
	sessions_on_response(d->sessions, 1, 200, body, strlen(body), 0);
	free(body);
	json_decref(o);
	buf_release(&note);
	buf_release(&bytes);
	buf_release(&encoded);
	buf_release(&public);
}

static void own_list_missing_from_the_log_raises_an_alarm(void **state)
{
	static const unsigned devices[] = { ALICE, LAPTOP };
	struct sessions_fixture *f = *state;
	unsigned i;

	fixture_link_device(f, LAPTOP, ALICE);
	for (i = 0; i < 2; i++) {
		struct test_device *d = &f->devices[devices[i]];

		present_empty_log(d);
		assert_int_equal(d->alarms, 1);
		assert_non_null(strstr(d->alarm, "missing from the key log"));
	}
}

static void fail_consistency_check(struct sessions_fixture *f, unsigned status)
{
	struct test_device *alice = &f->devices[ALICE];
	struct client_request r;

	expect_request(alice, "/v1/transparency/consistency");
	sessions_on_response(alice->sessions, 1, status, "", 0, 0);
	assert_false(sessions_next_request(alice->sessions, &r));
	assert_int_equal(sessions_pending_count(alice->sessions), 0);
	fixture_advance_ms(f, SESSIONS_RETRY_MAX_MS);
}

static void failing_consistency_check_is_repeated_and_then_raises_an_alarm(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	struct sessions_peer_info bob;
	unsigned i;

	present_empty_log(alice);
	fixture_advance_ms(f, 1); /* closes the connection */
	alice->alarms = 0;
	transparency_on_gossip(alice->sessions,
			       peers_find_or_add(alice->sessions, f->devices[BOB].account),
			       &(struct content){ .head_size = 5 });
	for (i = 0; i < 20; i++)
		fail_consistency_check(f, 0); /* an outage is no evidence against the server */
	for (i = 0; i < 8; i++) {
		assert_int_equal(alice->alarms, 0);
		fail_consistency_check(f, 500);
	}
	assert_int_equal(alice->alarms, 1);
	sessions_get_peer(alice->sessions, f->devices[BOB].account, &bob);
	assert_true(bob.unproven);
}

static void consistency_check_and_its_failures_survive_restarts(void **state)
{
	struct sessions_fixture *f = *state;
	struct test_device *alice = &f->devices[ALICE];
	struct client_request r;
	unsigned i;

	present_empty_log(alice);
	transparency_on_gossip(alice->sessions,
			       peers_find_or_add(alice->sessions, f->devices[BOB].account),
			       &(struct content){ .head_size = 5 });
	for (i = 0; i < 8; i++) {
		fixture_crash_device(f, ALICE, 1000);
		/* A session manager makes other requests too when it starts. */
		while (sessions_next_request(alice->sessions, &r) && !strstr(r.path, "consistency"))
			sessions_on_response(alice->sessions, 1, 503, "", 0, 0);
		assert_int_equal(alice->sessions->request->call, CALL_GET_CONSISTENCY);
		alice->alarms = 0;
		sessions_on_response(alice->sessions, 1, 500, "", 0, 0);
		assert_int_equal(alice->alarms, i == 7);
		fixture_advance_ms(f, 10000);
	}
	fixture_crash_device(f, ALICE, 1000);
	assert_false(peers_find_or_add(alice->sessions, f->devices[BOB].account)->want_consistency);
}

static void unanswered_consistency_check_counts_while_the_stream_is_up(void **state)
{
	struct sessions_fixture *f = *state;
	struct session_manager *m = f->devices[ALICE].sessions;
	struct sessions_peer *bob = peers_find_or_add(m, f->devices[BOB].account);

	present_empty_log(&f->devices[ALICE]);
	transparency_on_gossip(m, bob, &(struct content){ .head_size = 5 });
	assert_int_equal(delivery_state(m->engine), DELIVERY_LIVE);
	assert_false(transparency_on_consistency(m, bob, 0, "", 0));
	assert_int_equal(bob->consistency_failures, 1);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(unpublished_lists_are_published_in_order_after_a_restart),
		T(list_whose_response_was_lost_is_extended),
		T(unpublished_list_with_a_removed_device_is_replaced),
		T(only_an_identical_claim_reuses_its_idempotency_key),
		T(own_list_missing_from_the_log_raises_an_alarm),
		T(failing_consistency_check_is_repeated_and_then_raises_an_alarm),
		T(consistency_check_and_its_failures_survive_restarts),
		T(unanswered_consistency_check_counts_while_the_stream_is_up),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
