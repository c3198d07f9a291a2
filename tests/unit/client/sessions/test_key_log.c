/* Attacks the session manager's use of the key transparency log: forks, frozen and foreign logs,
 * missing cosignatures and failing requests. */
#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"
#include "client/sessions/used_lists.h"
#include "tests/lib/sessions_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ALICE, BOB, CAROL, LAPTOP };

static struct sessions_fixture f;
static struct test_device *const alice = &f.devices[ALICE], *const bob = &f.devices[BOB],
				 *const carol = &f.devices[CAROL];
static struct keylog_model fork_log;

static int setup(void **state)
{
	(void)state;
	sessions_fixture_init(&f, 4, 1);
	fixture_advance_ms(&f, 1000);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	sessions_fixture_release(&f);
	keylog_model_release(&fork_log);
	return 0;
}

static uint64_t now_s(void)
{
	return clock_wall_ms(&alice->clock) / 1000;
}

/* Lets the connections and backoffs recover too. */
static void pass_time(uint64_t ms)
{
	fixture_advance_ms(&f, ms);
	for (unsigned i = 0; i < 4; i++)
		fixture_advance_ms(&f, SESSIONS_RETRY_MAX_MS + 1000);
}

static void send_text(unsigned from, unsigned to, const char *text)
{
	fixture_send_text(&f, from, to, text);
	pass_time(0);
}

static void grow(struct keylog_model *log, uint8_t label, unsigned n)
{
	while (n--)
		keylog_model_append(log, (const uint8_t[SHA256_LEN]){ label, (uint8_t)n },
				    &(struct keylog_record){ 0 });
}

static void fork_for_alice(unsigned real_entries, unsigned forked_entries)
{
	keylog_model_copy(&fork_log, &f.key_log);
	grow(&f.key_log, 1, real_entries);
	grow(&fork_log, 2, forked_entries);
	alice->key_log = &fork_log;
}

/* Lets Carol pin the real log's latest head, which her next message then carries. */
static void update_carol(void)
{
	pass_time(0);
	sessions_lookup(carol->sessions, bob->account);
	pass_time(0);
}

static void fail_lookups(unsigned status)
{
	alice->outage = (struct fixture_outage){ "/v1/transparency/", "", status, 0 };
}

static void expect_alarm(const struct test_device *d, const char *reason)
{
	assert_true(d->alarms > 0);
	if (!strstr(d->alarm, reason))
		fail_msg("the alarm is \"%s\"", d->alarm);
}

static void expect_no_alarms(void)
{
	for (unsigned i = 0; i < f.n; i++)
		if (f.devices[i].alarms)
			fail_msg("device %u raised \"%s\"", i, f.devices[i].alarm);
}

/* ---- Split views ------------------------------------------------------------------------- */

static void direct_message_exposes_a_fork_of_any_length(void **state)
{
	for (unsigned forked = 1; forked <= 3; forked++) {
		fork_for_alice(2, forked);
		update_carol();
		send_text(CAROL, ALICE, "hello");
		expect_alarm(alice, "see different key logs");
		/* The fork has valid proofs of its own, which must not end the alarm. */
		fixture_crash_device(&f, ALICE, SIZE_MAX);
		send_text(ALICE, CAROL, "blocked");
		assert_string_equal(alice->problem, "unproven");
		teardown(state);
		setup(state);
	}
}

static void group_message_exposes_a_fork(void **state)
{
	(void)state;
	fixture_create_group(&f, CAROL, 1 << ALICE);
	pass_time(0);
	fork_for_alice(1, 1);
	update_carol();
	fixture_send_group_text(&f, CAROL, f.group, "hello");
	pass_time(0);
	expect_alarm(alice, "see different key logs");
}

static void corrupting_or_dropping_messages_does_not_hide_a_fork(void **state)
{
	struct content answer = { .kind = CONTENT_RESEND,
				  .ref.sender = 1,
				  .data = bytes_text("x") };
	uint64_t entry;

	(void)state;
	fork_for_alice(1, 1);
	update_carol();
	AZ(sessions_send(f.devices[CAROL].sessions, alice->account, &answer, 0, &entry, NULL));
	pass_time(0);
	expect_alarm(alice, "see different key logs");
	for (unsigned i = 0; i < 2; i++) {
		struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("x") };

		AZ(sessions_send(f.devices[CAROL].sessions, alice->account, &text, 0, &entry,
				 NULL));
		assert_int_equal(text.head.len, KEYLOG_GOSSIP_LEN);
	}
}

static void earlier_heads_do_not_use_up_the_checks(void **state)
{
	(void)state;
	for (uint8_t i = 0; i < 5; i++) {
		grow(&f.key_log, 10 + i, 1);
		update_carol();
		send_text(CAROL, ALICE, "before the fork");
	}
	fork_for_alice(2, 1);
	update_carol();
	send_text(CAROL, ALICE, "across the fork");
	sessions_lookup(alice->sessions, alice->account);
	pass_time(0);
	expect_alarm(alice, "see different key logs");
}

static void message_exposes_a_log_with_another_key(void **state)
{
	(void)state;
	fork_for_alice(0, 1);
	fork_log.key = fork_log.witness;
	update_carol();
	send_text(CAROL, ALICE, "hello");
	expect_alarm(alice, "another signing key");
	/* A stolen device can make this claim, so it must not block anything, or be repeated. */
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	alice->alarms = 0;
	pass_time(DAY_MS);
	send_text(CAROL, ALICE, "again");
	send_text(ALICE, CAROL, "reply");
	assert_string_equal(received_text(carol), "reply\n");
	assert_int_equal(alice->alarms, 0);
}

static void fork_of_the_same_size_needs_no_proof(void **state)
{
	(void)state;
	send_text(CAROL, ALICE, "before");
	fork_for_alice(1, 1);
	sessions_lookup(alice->sessions, bob->account);
	update_carol();
	fail_lookups(503);
	send_text(CAROL, ALICE, "after");
	expect_alarm(alice, "see different key logs");
}

static void new_list_is_accepted_despite_a_fork(void **state)
{
	(void)state;
	send_text(CAROL, ALICE, "before");
	peers_find(alice->sessions, carol->account)->flags |= PEER_FLAG_FORKED;
	fixture_link_device(&f, LAPTOP, CAROL);
	pass_time(0);
	sessions_lookup(alice->sessions, carol->account);
	pass_time(0);
	assert_int_equal(peers_find(alice->sessions, carol->account)->list.epoch, 2);
}

static void server_cannot_stall_the_check_of_a_gossiped_head(void **state)
{
	(void)state;
	send_text(CAROL, ALICE, "before");
	fork_for_alice(1, 0);
	fail_lookups(429);
	update_carol();
	send_text(CAROL, ALICE, "after");
	for (unsigned i = 0; i < 20; i++)
		pass_time(0);
	assert_int_equal(sessions_pending_count(alice->sessions), 0);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	pass_time(0);
	expect_no_alarms(); /* overload is no evidence */
	/* The one lookup that the server answers is about another account. */
	alice->outage.path = NULL;
	peers_find(alice->sessions, carol->account)->retry_us = UINT64_MAX;
	send_text(ALICE, BOB, "hello");
	expect_alarm(alice, "see different key logs");
}

/* Carol's next message carries a head that was signed before Alice's reset. */
static void prepare_reset(void)
{
	send_text(CAROL, ALICE, "before");
	fork_for_alice(1, 0);
	update_carol();
}

static void reset_and_receive(void)
{
	sessions_key_log_reset(alice->sessions, NULL);
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	send_text(CAROL, ALICE, "after");
}

static void heads_from_before_a_restore_are_ignored_after_a_reset(void **state)
{
	(void)state;
	prepare_reset();
	fork_log.epoch++;
	reset_and_receive();
	expect_no_alarms();
}

static void heads_with_the_former_key_are_ignored_after_a_reset(void **state)
{
	(void)state;
	prepare_reset();
	fork_log.key = fork_log.witness;
	reset_and_receive();
	expect_no_alarms();
}

static void backdated_heads_do_not_hide_a_fork_after_a_reset(void **state)
{
	(void)state;
	prepare_reset();
	reset_and_receive();
	expect_alarm(alice, "see different key logs");
}

/* Both sides of a fork would then take the other for a contact that has yet to follow a
 * restore. */
static void server_cannot_lower_the_epoch(void **state)
{
	(void)state;
	f.key_log.epoch++;
	send_text(ALICE, CAROL, "hello");
	f.key_log.epoch--;
	send_text(ALICE, BOB, "hello");
	expect_alarm(alice, "a restore has replaced");
}

static void contact_that_has_not_followed_a_restore_is_not_blocked(void **state)
{
	(void)state;
	fork_for_alice(2, 0);
	fork_log.epoch++;
	update_carol();
	send_text(CAROL, ALICE, "hello");
	expect_alarm(alice, "restored from a backup");
	send_text(ALICE, CAROL, "reply");
	assert_string_equal(received_text(carol), "reply\n");
}

/* Only Alice sees a restore, to a log that shares all its entries with the real one. */
static void fake_restore_for_alice(void)
{
	sessions_lookup(alice->sessions, carol->account);
	pass_time(0);
	fork_for_alice(0, 0);
	fork_log.epoch++;
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	assert_true(key_log_restore_is_recent(alice->sessions));
}

/* Carol's head is dated before the restore, as the server could make any head. */
static void server_cannot_excuse_a_fork_by_raising_the_epoch(void **state)
{
	(void)state;
	send_text(CAROL, ALICE, "before");
	fake_restore_for_alice();
	expect_no_alarms();
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	send_text(CAROL, ALICE, "after");
	expect_alarm(alice, "from before the restore");
	grow(&fork_log, 2, 1);
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	send_text(ALICE, CAROL, "reply");
	expect_alarm(carol, "see different key logs");
}

static void group_message_exposes_a_faked_restore_by_its_date(void **state)
{
	(void)state;
	fixture_create_group(&f, CAROL, 1 << ALICE);
	pass_time(0);
	fake_restore_for_alice();
	fixture_send_group_text(&f, CAROL, f.group, "perhaps copied late");
	pass_time(3600000);
	assert_non_null(strstr(received_text(alice), "late"));
	expect_no_alarms();
	update_carol();
	fixture_send_group_text(&f, CAROL, f.group, "after");
	pass_time(0);
	expect_alarm(alice, "from before the restore");
}

static void nothing_is_sent_while_the_server_prolongs_the_backlog_of_a_restore(void **state)
{
	(void)state;
	alice->never_caught_up = true;
	fake_restore_for_alice();
	send_text(ALICE, BOB, "hello");
	assert_string_equal(received_text(bob), "");
	alice->never_caught_up = false;
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	pass_time(0);
	assert_string_equal(received_text(bob), "hello\n");
}

static void messages_from_before_a_real_restore_raise_no_alarm(void **state)
{
	(void)state;
	send_text(CAROL, ALICE, "one");
	alice->offline = true;
	send_text(CAROL, ALICE, "in the backup");
	carol->offline = true;
	send_text(CAROL, ALICE, "queued");
	f.key_log.epoch++;
	alice->offline = false;
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	carol->offline = false;
	sessions_lookup(carol->sessions, carol->account); /* as after the gateway's welcome */
	pass_time(0);
	assert_string_equal(received_text(alice), "one\nin the backup\nqueued\n");
	expect_no_alarms();
}

/* Alice sees a restore to the log as it was before change(), and must not use Bob's list in it. */
static void restore_to_before(void (*change)(void))
{
	send_text(ALICE, BOB, "one");
	keylog_model_copy(&fork_log, &f.key_log);
	change();
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	fork_log.epoch++;
	alice->key_log = &fork_log;
	sessions_lookup(alice->sessions, carol->account);
	pass_time(0);
	assert_true(key_log_restore_is_recent(alice->sessions));
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	send_text(ALICE, BOB, "two");
	assert_string_equal(received_text(bob), "one\n");
	expect_no_alarms();
}

static void remove_laptop(void)
{
	assert_int_equal(sessions_remove_device(bob->sessions, f.devices[LAPTOP].device, NULL), 0);
	pass_time(0);
}

static void restore_does_not_revive_a_removed_device(void **state)
{
	(void)state;
	fixture_link_device(&f, LAPTOP, BOB);
	pass_time(0);
	restore_to_before(remove_laptop);
	keylog_model_release(&fork_log);
	keylog_model_copy(&fork_log, &f.key_log);
	fork_log.epoch++;
	pass_time(0);
	assert_string_equal(received_text(bob), "one\ntwo\n");
	assert_null(strstr(received_text(&f.devices[LAPTOP]), "two"));
}

static void link_laptop(void)
{
	fixture_link_device(&f, LAPTOP, BOB);
	pass_time(0);
}

static void look_up_bob_after(uint64_t ms)
{
	pass_time(ms);
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
}

static void list_that_stays_missing_after_a_restore_is_reported(void **state)
{
	(void)state;
	restore_to_before(link_laptop);
	look_up_bob_after(DAY_MS / 2);
	assert_int_equal(alice->withdrawn, 0);
	fork_log.epoch++; /* another restore does not extend the time */
	look_up_bob_after(DAY_MS / 2);
	look_up_bob_after(0);
	assert_int_equal(alice->withdrawn, 1);
}

static void step_back_of_the_clock_reports_no_missing_list(void **state)
{
	(void)state;
	alice->clock_ahead_ms = 60000;
	restore_to_before(link_laptop);
	look_up_bob_after(0);
	alice->clock_ahead_ms = 0;
	look_up_bob_after(0);
	assert_int_equal(alice->withdrawn, 0);
	look_up_bob_after(DAY_MS);
	assert_int_equal(alice->withdrawn, 1);
}

static void message_does_not_wait_for_ever_for_a_lost_list(void **state)
{
	(void)state;
	restore_to_before(link_laptop);
	pass_time(29 * DAY_MS);
	assert_int_equal(alice->rejected, 0);
	pass_time(DAY_MS);
	assert_string_equal(alice->problem, "not-restored");
}

static void list_that_is_replaced_after_a_restore_is_reported(void **state)
{
	struct devlist other;
	struct sign_key aik;
	struct buf b = BUF_INIT;

	(void)state;
	restore_to_before(link_laptop);
	other = peers_find(alice->sessions, bob->account)->list;
	aik = *sessions_account_key(bob->sessions);
	other.day++;
	devlist_sign(&other, &aik);
	devlist_encode(&b, &other);
	keylog_model_add_list(&fork_log, bob->account, buf_bytes(&b));
	buf_release(&b);
	look_up_bob_after(0);
	assert_int_equal(alice->withdrawn, 1);
}

static void link_and_remove_laptop(void)
{
	link_laptop();
	look_up_bob_after(0);
	remove_laptop();
}

/* The audit asks for that version, so a real list cannot cover up a false one before it. */
static void every_list_that_was_used_must_return_after_a_restore(void **state)
{
	(void)state;
	restore_to_before(link_and_remove_laptop);
	keylog_model_release(&fork_log);
	keylog_model_copy(&fork_log, &f.key_log);
	fork_log.epoch++;
	look_up_bob_after(2 * DAY_MS);
	assert_int_equal(alice->withdrawn, 0);
	assert_int_equal(used_lists_first_unproven(alice->sessions, bob->account), 2);
}

/* Shows Alice a proof of a version of some account's list, whose hash starts with `hash`. */
static void prove_list(uint32_t version, uint8_t hash)
{
	static struct keylog_result r;

	r = (struct keylog_result){ .first = version, .n_records = 1, .state.versions = version };
	r.records[0].value[0] = hash;
	used_lists_on_proof(alice->sessions, UINT32_MAX, &r);
}

static void restores_do_not_displace_the_newest_used_list(void **state)
{
	const uint32_t newest = 20 + USED_LISTS_MAX;

	(void)state;
	send_text(ALICE, BOB, "one");
	for (uint32_t version = 21; version <= newest; version++)
		prove_list(version, 1);
	for (uint32_t version = 20; version >= 20 - USED_LISTS_MAX; version--) {
		f.key_log.epoch++;
		look_up_bob_after(0);
		prove_list(version, 1);
	}
	assert_int_equal(alice->withdrawn, 0);
	prove_list(newest, 2);
	assert_int_equal(alice->withdrawn, 1);
}

static void erase_bob(void)
{
	keylog_model_add_list(&f.key_log, bob->account, bytes_of(NULL, 0));
}

static void restore_does_not_revive_an_erased_account(void **state)
{
	(void)state;
	restore_to_before(erase_bob);
	assert_string_equal(alice->problem, "unknown-recipient");
}

static void link_laptop_and_erase_bob(void)
{
	link_laptop();
	look_up_bob_after(0);
	erase_bob();
}

static void false_erasure_does_not_excuse_a_missing_list(void **state)
{
	(void)state;
	restore_to_before(link_laptop_and_erase_bob);
	look_up_bob_after(DAY_MS);
	look_up_bob_after(DAY_MS);
	assert_int_equal(alice->withdrawn, 1);
}

static void repeated_erasure_excuses_a_missing_list(void **state)
{
	(void)state;
	restore_to_before(link_laptop_and_erase_bob);
	keylog_model_add_list(&fork_log, bob->account, bytes_of(NULL, 0));
	look_up_bob_after(DAY_MS);
	look_up_bob_after(DAY_MS);
	assert_int_equal(alice->withdrawn, 0);
	assert_int_equal(used_lists_first_unproven(alice->sessions, bob->account), 0);
}

/* ---- Contradictions ---------------------------------------------------------------------- */

static void own_list_missing_from_the_log_raises_an_alarm(void **state)
{
	(void)state;
	keylog_model_copy(&fork_log, &f.key_log);
	alice->key_log = f.devices[LAPTOP].key_log = &fork_log;
	fixture_link_device(&f, LAPTOP, ALICE);
	for (struct test_device *d = alice; d <= alice + LAPTOP; d += LAPTOP) {
		sessions_lookup(d->sessions, d->account);
		pass_time(0);
		expect_alarm(d, "missing from the key log");
	}
}

/* ---- Recency ----------------------------------------------------------------------------- */

static void replayed_head_makes_the_first_message_wait(void **state)
{
	(void)state;
	f.key_log.replays = true;
	send_text(ALICE, BOB, "hello");
	assert_string_equal(received_text(bob), "");
	assert_true(peers_find(alice->sessions, bob->account)->no_recent_proof);
	f.key_log.replays = false;
	pass_time(0);
	assert_string_equal(received_text(bob), "hello\n");
	expect_no_alarms();
}

static void outdated_head_suffices_for_reading(void **state)
{
	(void)state;
	fork_for_alice(0, 0);
	fork_log.replays = true;
	send_text(BOB, ALICE, "hello");
	assert_string_equal(received_text(alice), "hello\n");
	send_text(ALICE, BOB, "reply");
	assert_string_equal(received_text(bob), "");
}

static void outdated_head_does_not_prove_a_new_list(void **state)
{
	(void)state;
	send_text(ALICE, BOB, "one");
	fixture_link_device(&f, LAPTOP, BOB);
	fork_for_alice(0, 0);
	fork_log.replays = true;
	pass_time(0);
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	send_text(ALICE, BOB, "two");
	assert_string_equal(received_text(bob), "one\n");
}

static void proof_outlasts_an_outage_for_a_week(void **state)
{
	(void)state;
	send_text(ALICE, BOB, "one");
	fail_lookups(503);
	pass_time(6 * DAY_MS);
	send_text(ALICE, BOB, "two");
	pass_time(DAY_MS);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	send_text(ALICE, BOB, "three");
	assert_string_equal(received_text(bob), "one\ntwo\n");
	alice->outage.path = NULL;
	pass_time(0);
	assert_string_equal(received_text(bob), "one\ntwo\nthree\n");
	expect_no_alarms();
}

static void incoming_message_renews_the_senders_list(void **state)
{
	(void)state;
	send_text(BOB, ALICE, "one");
	pass_time(2 * DAY_MS);
	assert_true(peers_proof_age_ms(alice->sessions, peers_find(alice->sessions, bob->account)) >
		    DAY_MS);
	send_text(BOB, ALICE, "two");
	assert_true(peers_proof_age_ms(alice->sessions, peers_find(alice->sessions, bob->account)) <
		    DAY_MS);
}

/* ---- Witnesses --------------------------------------------------------------------------- */

static void expect_first_message_to_wait(void)
{
	send_text(ALICE, BOB, "hello");
	assert_string_equal(received_text(bob), "");
	alice->key_log = NULL;
	pass_time(0);
	assert_string_equal(received_text(bob), "hello\n");
	expect_no_alarms();
}

static void pin_witness(void)
{
	f.key_log.has_witness = true;
	send_text(ALICE, CAROL, "hello");
	fixture_crash_device(&f, ALICE, SIZE_MAX);
}

static void pinned_witness_cannot_be_dropped(void **state)
{
	(void)state;
	pin_witness();
	fork_for_alice(0, 1);
	fork_log.has_witness = false;
	expect_first_message_to_wait();
}

static void pinned_witness_cannot_be_replaced(void **state)
{
	(void)state;
	pin_witness();
	fork_for_alice(0, 1);
	fork_log.witness = fork_log.key;
	expect_first_message_to_wait();
}

static void cosignature_must_be_recent(void **state)
{
	(void)state;
	pin_witness();
	fork_for_alice(0, 0);
	fork_log.cosigned_s = now_s() - KEY_LOG_COSIGNATURE_MAX_AGE_S - 1;
	expect_first_message_to_wait();
}

static void restore_needs_the_pinned_witness(void **state)
{
	(void)state;
	pin_witness();
	fork_for_alice(0, 0);
	fork_log.epoch++;
	fork_log.witness = fork_log.key;
	send_text(ALICE, BOB, "hello");
	assert_false(key_log_restore_is_recent(alice->sessions));
	assert_string_equal(received_text(bob), "");
	fork_log.witness = f.key_log.witness;
	pass_time(0);
	assert_true(key_log_restore_is_recent(alice->sessions));
	assert_string_equal(received_text(bob), "hello\n");
}

/* ---- Linking ----------------------------------------------------------------------------- */

/* The server shows the laptop fork_log from its first request on. */
static struct test_device *link_laptop_to_fork(void)
{
	f.devices[LAPTOP].key_log = &fork_log;
	fixture_link_device(&f, LAPTOP, ALICE);
	send_text(LAPTOP, BOB, "hello");
	return &f.devices[LAPTOP];
}

static void linked_device_accepts_no_other_log(void **state)
{
	(void)state;
	send_text(ALICE, CAROL, "hello");
	keylog_model_copy(&fork_log, &f.key_log);
	sign_key_generate(&fork_log.key, &alice->rand);
	assert_string_equal(link_laptop_to_fork()->problem, "unproven");
	assert_string_equal(received_text(bob), "");
}

static void linked_device_requires_the_pinned_witness(void **state)
{
	(void)state;
	pin_witness();
	keylog_model_copy(&fork_log, &f.key_log);
	fork_log.has_witness = false;
	link_laptop_to_fork();
	assert_string_equal(received_text(bob), "");
	f.devices[LAPTOP].key_log = NULL;
	pass_time(0);
	assert_string_equal(received_text(bob), "hello\n");
}

/* Logs another version of the key for phone numbers, and lets the device search for it. */
static enum key_log_verdict search_new_number_key(struct test_device *d)
{
	const struct keylog_label label = { .kind = KEYLOG_OPRF_KEY };
	struct buf response = BUF_INIT;
	char path[KEY_LOG_PATH_SIZE];
	uint8_t label_path[SHA256_LEN];
	struct key_log_answer answer;
	struct key_log_search search;
	enum key_log_verdict verdict;

	keylog_label_path(&label, label_path);
	keylog_model_append(&f.key_log, label_path,
			    &(struct keylog_record){ .value = { (uint8_t)f.key_log.size } });
	key_log_prepare(d->sessions, &search, label, 0);
	key_log_format_path(&search, path);
	keylog_model_search(&f.key_log, path, now_s(), &response);
	verdict = key_log_verify(d->sessions, &search, buf_bytes(&response), &answer, NULL);
	buf_release(&answer.storage);
	buf_release(&response);
	return verdict;
}

static void linked_device_accepts_no_other_key_for_numbers(void **state)
{
	(void)state;
	pass_time(0);
	assert_int_equal(search_new_number_key(alice), KEY_LOG_PROVEN);
	fixture_link_device(&f, LAPTOP, ALICE);
	pass_time(0);
	assert_int_equal(search_new_number_key(&f.devices[LAPTOP]), KEY_LOG_CONTRADICTED);
}

/* ---- Concurrency ------------------------------------------------------------------------- */

static enum key_log_verdict answer(const struct key_log_search *s, const struct keylog_model *log)
{
	struct key_log_answer a;
	struct buf response = BUF_INIT;
	char path[KEY_LOG_PATH_SIZE];
	enum key_log_verdict verdict;

	key_log_format_path(s, path);
	keylog_model_search(log, path, now_s(), &response);
	verdict = key_log_verify(alice->sessions, s, buf_bytes(&response), &a, NULL);
	buf_release(&a.storage);
	buf_release(&response);
	return verdict;
}

static void overlapping_searches_cannot_accept_two_forks(void **state)
{
	struct key_log_search first, second;

	for (unsigned forked = 1; forked <= 3; forked++) {
		send_text(ALICE, CAROL, "hello");
		fork_for_alice(2, forked);
		key_log_prepare(alice->sessions, &first, keylog_account_label(carol->account), 0);
		key_log_prepare(alice->sessions, &second, keylog_account_label(bob->account), 0);
		assert_int_equal(answer(&first, &f.key_log), KEY_LOG_PROVEN);
		assert_int_equal(answer(&second, &fork_log),
				 forked == 2 ? KEY_LOG_CONTRADICTED : KEY_LOG_SUPERSEDED);
		teardown(state);
		setup(state);
	}
}

/* Changes whenever `from` encrypts for `to`. The fixture delivers no copies to own devices. */
static uint64_t session_digest(const struct test_device *from, const struct test_device *to)
{
	uint8_t hash[SHA256_LEN];
	struct buf b = BUF_INIT;

	sessions_row_get(from->sessions, KEYSTORE_SESSIONS, to->account, to->device, &b);
	sha256(b.data, b.len, hash);
	buf_release(&b);
	return get_u64(hash);
}

static void unproven_own_list_is_used_for_a_week_only(void **state)
{
	struct test_device *laptop = &f.devices[LAPTOP];

	(void)state;
	fixture_link_device(&f, LAPTOP, ALICE);
	sessions_lookup(laptop->sessions, alice->account);
	pass_time(0);
	peers_mark_unproven(laptop->sessions, peers_find(laptop->sessions, alice->account),
			    "forged");
	for (unsigned week = 0; week < 2; week++) {
		uint64_t before = session_digest(laptop, alice);

		send_text(LAPTOP, BOB, "hello");
		assert_int_equal(session_digest(laptop, alice) == before, week);
		pass_time(7 * DAY_MS);
	}
	assert_string_equal(received_text(bob), "hello\nhello\n");
}

/* The server keeps relaying for the account, whose device may be stolen. */
static void erasure_ends_the_use_of_the_last_list(void **state)
{
	(void)state;
	send_text(ALICE, BOB, "one");
	keylog_model_add_list(&f.key_log, bob->account, bytes_of(NULL, 0));
	sessions_lookup(alice->sessions, bob->account);
	pass_time(0);
	fixture_crash_device(&f, ALICE, SIZE_MAX);
	send_text(ALICE, BOB, "two");
	assert_string_equal(alice->problem, "unknown-recipient");
	assert_string_equal(received_text(bob), "one\n");
	pass_time(30 * DAY_MS);
	send_text(BOB, ALICE, "backlog");
	pass_time(2 * DAY_MS);
	send_text(BOB, ALICE, "late");
	assert_non_null(strstr(received_text(alice), "backlog"));
	assert_null(strstr(received_text(alice), "late"));
	assert_int_equal(alice->alarms, 0);
}

static void unsigned_list_does_not_renew_the_previous_one(void **state)
{
	struct devlist forged = peers_find(bob->sessions, bob->account)->list;
	struct buf b = BUF_INIT;

	(void)state;
	send_text(ALICE, BOB, "one");
	forged.epoch++;
	memcpy(forged.previous, forged.hash, sizeof forged.hash);
	devlist_encode(&b, &forged);
	keylog_model_add_list(&f.key_log, bob->account, buf_bytes(&b));
	buf_release(&b);
	pass_time(8 * DAY_MS);
	send_text(ALICE, BOB, "two");
	expect_alarm(alice, "did not sign");
	assert_string_equal(alice->problem, "unproven");
	assert_string_equal(received_text(bob), "one\n");
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(direct_message_exposes_a_fork_of_any_length),
		T(group_message_exposes_a_fork),
		T(corrupting_or_dropping_messages_does_not_hide_a_fork),
		T(earlier_heads_do_not_use_up_the_checks),
		T(message_exposes_a_log_with_another_key),
		T(fork_of_the_same_size_needs_no_proof),
		T(new_list_is_accepted_despite_a_fork),
		T(server_cannot_stall_the_check_of_a_gossiped_head),
		T(heads_from_before_a_restore_are_ignored_after_a_reset),
		T(heads_with_the_former_key_are_ignored_after_a_reset),
		T(backdated_heads_do_not_hide_a_fork_after_a_reset),
		T(server_cannot_lower_the_epoch),
		T(contact_that_has_not_followed_a_restore_is_not_blocked),
		T(server_cannot_excuse_a_fork_by_raising_the_epoch),
		T(group_message_exposes_a_faked_restore_by_its_date),
		T(nothing_is_sent_while_the_server_prolongs_the_backlog_of_a_restore),
		T(messages_from_before_a_real_restore_raise_no_alarm),
		T(restore_does_not_revive_a_removed_device),
		T(step_back_of_the_clock_reports_no_missing_list),
		T(message_does_not_wait_for_ever_for_a_lost_list),
		T(list_that_stays_missing_after_a_restore_is_reported),
		T(list_that_is_replaced_after_a_restore_is_reported),
		T(every_list_that_was_used_must_return_after_a_restore),
		T(restores_do_not_displace_the_newest_used_list),
		T(restore_does_not_revive_an_erased_account),
		T(false_erasure_does_not_excuse_a_missing_list),
		T(repeated_erasure_excuses_a_missing_list),
		T(own_list_missing_from_the_log_raises_an_alarm),
		T(replayed_head_makes_the_first_message_wait),
		T(outdated_head_suffices_for_reading),
		T(outdated_head_does_not_prove_a_new_list),
		T(proof_outlasts_an_outage_for_a_week),
		T(incoming_message_renews_the_senders_list),
		T(pinned_witness_cannot_be_dropped),
		T(pinned_witness_cannot_be_replaced),
		T(cosignature_must_be_recent),
		T(restore_needs_the_pinned_witness),
		T(linked_device_accepts_no_other_log),
		T(linked_device_requires_the_pinned_witness),
		T(linked_device_accepts_no_other_key_for_numbers),
		T(overlapping_searches_cannot_accept_two_forks),
		T(unproven_own_list_is_used_for_a_week_only),
		T(erasure_ends_the_use_of_the_last_list),
		T(unsigned_list_does_not_renew_the_previous_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
