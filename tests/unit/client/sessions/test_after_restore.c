/* Tests how the session manager treats refusals and deferred messages after a restore of the
 * server. test_key_log.c tests how it verifies the restore. */
#include "client/sessions/deferred.h"
#include "tests/unit/client/sessions/group_fixture.h"

#define STRANGER_BYTES_MAX (1 << 20) /* of deferred messages */

static void allow_retries(unsigned n)
{
	for (unsigned i = 0; i < n; i++)
		fixture_advance_ms(&f, SESSIONS_RETRY_MAX_MS);
}

static void restore_server(void)
{
	sessions_lookup(alice->sessions, f.devices[MEMBER].account); /* pins the key log */
	fixture_run(&f);
	f.key_log.epoch++;
	sessions_lookup(alice->sessions, f.devices[OWNER].account);
	allow_retries(4);
	assert_true(sessions_is_after_restore(alice->sessions));
}

/* Alice's message needs a change that she has missed, and her fetch gets status 404. */
static void send_and_get_refused(const char *problem)
{
	append_silently(make_change(GROUPCHANGE_ADD, OWNER, LAPTOP));
	alice->outage =
		(struct fixture_outage){ .path = "/changes", .status = 404, .body = problem };
	fixture_send_group_text(&f, ALICE, f.group, "hello");
	allow_retries(2 * SESSIONS_TRIES_MAX);
}

static void refusal_from_a_later_cluster_epoch_is_retried(void **state)
{
	(void)state;
	send_and_get_refused("{\"cluster_epoch\":2}");
	assert_int_equal(alice->rejected, 0);
	assert_true(alice->outage.failures > SESSIONS_TRIES_MAX);
	alice->outage.path = NULL;
	allow_retries(1);
	assert_string_equal(received_text(&f.devices[MEMBER]), "hello\n");
}

static void refusal_from_the_known_cluster_epoch_is_final(void **state)
{
	(void)state;
	send_and_get_refused("{\"cluster_epoch\":1}");
	assert_int_equal(alice->rejected, 1);
}

static void claim_that_precedes_the_return_of_a_lost_account_is_repeated(void **state)
{
	const uint64_t lost = f.devices[LAPTOP].account;

	(void)state;
	sessions_lookup(alice->sessions, lost);
	fixture_run(&f);
	alice->outage = (struct fixture_outage){ .path = "/take", .status = 404, .body = "{}" };
	alice->delay_responses = true;
	fixture_send_text(&f, ALICE, LAPTOP, "hello");
	fixture_run(&f);
	assert_int_equal(alice->outage.failures, 1);
	peers_find(alice->sessions, lost)->flags |= PEER_FLAG_RESTORED;
	alice->outage.path = NULL;
	alice->delay_responses = false;
	fixture_deliver_response(&f, ALICE);
	allow_retries(2);
	assert_int_equal(alice->rejected, 0);
	assert_string_equal(received_text(&f.devices[LAPTOP]), "hello\n");
}

/* Sends Alice a message that the restore has supposedly lost. */
static void resend_claiming(uint64_t group, unsigned from, uint32_t epoch, unsigned cls)
{
	static const uint8_t hash[SHA256_LEN];
	struct test_device *sender = &f.devices[from];
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = group,
				.text = bytes_text("x") };
	struct content answer = { .kind = CONTENT_RESEND,
				  .ref.sender = sender->account,
				  .version = epoch,
				  .hash = bytes_of(hash, sizeof hash),
				  .lamport = 1,
				  .cls = cls };
	struct buf body = BUF_INIT;
	uint64_t entry;

	AZ(content_encode(&text, &body, NULL));
	answer.data = buf_bytes(&body);
	AZ(sessions_send(sender->sessions, alice->account, &answer, 0, &entry, NULL));
	fixture_run(&f);
	buf_release(&body);
}

static void resend_in(uint64_t group, unsigned from)
{
	resend_claiming(group, from, 1, CLASS_MESSAGE);
}

static void resent_text_cannot_claim_a_class_that_its_sender_may_send(void **state)
{
	(void)state;
	set_rules(GROUPRULES_SEND);
	restore_server();
	resend_claiming(f.group, MEMBER, 99, CLASS_CONTROL);
	assert_int_equal(groups_find(alice->sessions, f.group)->deferred.n, 1);
}

static void timestamp_waits_for_the_group_state_like_a_resent_message(void **state)
{
	static const uint8_t hash[SHA256_LEN];
	struct test_device *sender = &f.devices[INTRUDER];
	struct content answer = { .kind = CONTENT_RESEND,
				  .ref.sender = sender->account,
				  .group = f.group,
				  .version = 99,
				  .hash = bytes_of(hash, sizeof hash),
				  .lamport = 1 };
	uint64_t entry;

	(void)state;
	restore_server();
	AZ(sessions_send(sender->sessions, alice->account, &answer, 0, &entry, NULL));
	fixture_run(&f);
	assert_int_equal(groups_find(alice->sessions, f.group)->deferred.n, 1);
}

static void resends_cannot_make_an_invented_group_known(void **state)
{
	(void)state;
	restore_server();
	for (unsigned i = 0; i < 2; i++)
		resend_claiming(f.group + 1, INTRUDER, 0, CLASS_MESSAGE);
	assert_int_equal(groups_find(alice->sessions, f.group + 1)->deferred.n, 2);
}

static enum sessions_consent accept_none(void *arg, uint64_t conversation)
{
	(void)arg;
	(void)conversation;
	return SESSIONS_PENDING;
}

static void invented_groups_count_against_the_limit_of_their_sender(void **state)
{
	const uint64_t groups_max = STRANGER_BYTES_MAX / sizeof(struct sessions_group);
	uint64_t invented = f.group;

	(void)state;
	restore_server();
	f.record_flags = CLIENT_RECORD_REQUEST;
	for (unsigned restarts = 0; restarts < 2; restarts++) {
		alice->sessions->cfg.consent = accept_none;
		for (unsigned i = 0; i <= groups_max; i++)
			resend_in(++invented, INTRUDER);
		assert_in_range(alice->sessions->groups.len - 1, 1, groups_max);
		fixture_crash_device(&f, ALICE, SIZE_MAX);
	}
}

static void invented_group_is_freed_with_its_last_message(void **state)
{
	(void)state;
	restore_server();
	fixture_link_device(&f, LAPTOP, INTRUDER);
	allow_retries(2);
	resend_in(f.group + 1, LAPTOP);
	resend_in(f.group + 2, INTRUDER);
	assert_non_null(groups_find(alice->sessions, f.group + 1));
	/* The sender makes Alice drop a deferred message by removing its device. */
	fixture_remove_device(&f, LAPTOP);
	AZ(sessions_remove_device(f.devices[INTRUDER].sessions, f.devices[LAPTOP].device, NULL));
	allow_retries(1);
	sessions_lookup(alice->sessions, f.devices[INTRUDER].account);
	allow_retries(2);
	assert_null(groups_find(alice->sessions, f.group + 1));
	assert_non_null(groups_find(alice->sessions, f.group + 2));
}

static void readable_message_does_not_wait_for_a_fetch_behind_a_deferred_one(void **state)
{
	struct writer prompt, late, sending;

	(void)state;
	restore_server();
	prompt = new_writer(OWNER);
	late = new_writer(MEMBER);
	sender_key_generate(&late.key, 0, &f.devices[MEMBER].rand);
	refuse_requests("/changes");
	append(make_change(GROUPCHANGE_ADD, OWNER, LAPTOP));
	sending = late;
	assert_string_equal(inject(&sending), "");
	share_key(&late, MEMBER); /* The deferred message now waits only for the fetch. */
	assert_string_equal(inject(&prompt), "x\n");
	alice->outage.path = NULL;
	allow_retries(1);
	assert_string_equal(received_text(alice), "x\nx\n");
}

/* The restart charges the pointer for its unknown group, so it can cost more than its body. */
static void fetched_message_of_an_unknown_group_stays_deferred_after_a_restart(void **state)
{
	struct test_device *joiner = &f.devices[LAPTOP];
	const struct deferred_queue *queue;

	(void)state;
	joiner->outage = (struct fixture_outage){ .path = "/groups", .status = 503, .body = "" };
	f.drop_sender_keys = 100;
	f.full_mailbox_account = joiner->account;
	append(make_change(GROUPCHANGE_ADD, OWNER, LAPTOP));
	fixture_send_group_text(&f, ALICE, f.group, "hello");
	fixture_advance_ms(&f, 1000);
	fixture_crash_device(&f, LAPTOP, SIZE_MAX);
	joiner->outage.path = NULL;
	fixture_advance_ms(&f, 1000);
	assert_string_equal(received_text(joiner), "");
	queue = &groups_find(joiner->sessions, f.group)->deferred;
	assert_true(queue->n == 1 && queue->entries[0].key_id);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(refusal_from_a_later_cluster_epoch_is_retried),
		T(refusal_from_the_known_cluster_epoch_is_final),
		T(claim_that_precedes_the_return_of_a_lost_account_is_repeated),
		T(resent_text_cannot_claim_a_class_that_its_sender_may_send),
		T(timestamp_waits_for_the_group_state_like_a_resent_message),
		T(resends_cannot_make_an_invented_group_known),
		T(invented_groups_count_against_the_limit_of_their_sender),
		T(invented_group_is_freed_with_its_last_message),
		T(readable_message_does_not_wait_for_a_fetch_behind_a_deferred_one),
		T(fetched_message_of_an_unknown_group_stays_deferred_after_a_restart),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
