/* Tests storage quotas, send limits, mailbox limits and group invitations in the state machine
 * (docs/decisions/0031-quotas-and-invitations.md). BOB is the recipient, ALICE is his contact, and
 * EVE and the accounts from STRANGERS upward are non-contacts. */
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "services/account/account_fsm.h"
#include "services/account/quota.h"
#include "services/chat/group.h"
#include "services/contact/contact.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/fsm_fixture.h"

enum { EVE = 33, STRANGERS = 1000, HOUR_MS = 3600000, FLAG_REQUEST = 2 };
#define GROUP(n) (CHAT_GROUP_BIT | (n))

static const uint8_t body[BODY_MAX];
static uint64_t serial; /* sequence numbers and source offsets */

static void set_contact(uint64_t other, uint32_t flags)
{
	assert_int_equal(RUN(contact_set, { BOB, 1, 1 }, other, flags, 0, 0).status, ST_OK);
}

/* Creates the users, and limits each non-contact to 2 messages and then one per hour. */
static void setup_recipient(void **state)
{
	(void)state;
	add_users();
	set_contact(ALICE, CONTACT_ACCEPTED);
	fx->quota.non_contact = (struct quota_rate){ 2, HOUR_MS };
}

static struct cmd message(uint64_t from, uint8_t cls, uint32_t bytes)
{
	struct cmd c = send_after(++serial, 0);

	c.send.from = from;
	c.send.cls = cls;
	c.send.body = body;
	c.send.body_len = bytes;
	return c;
}

static void queue_copy(uint64_t group, uint64_t sender, uint8_t cls, const uint8_t *p, size_t n)
{
	static const uint8_t member[8] = { BOB };
	struct chat_copy_request k = { .group = group,
				       .source.offset = ++serial,
				       .sender = sender,
				       .device = 1,
				       .flags = sender == BOB && cls == CLASS_MESSAGE ?
							CHAT_FLAG_ACCEPT :
							0,
				       .cls = cls,
				       .kind = RECORD_MESSAGE,
				       .members = { member, 8 },
				       .body = { p, n } };

	queue_cmd(encode_call(chat_copy(&k, NULL)));
}

/* The next two functions return whether BOB received the record. */
static bool group_send(uint64_t group, uint64_t sender, uint8_t cls)
{
	queue_copy(group, sender, cls, body, 4);
	apply_batch();
	return fx->m.n_recs;
}

static bool group_add(uint64_t group, uint64_t actor)
{
	struct groupchange c = { .group = group,
				 .epoch = 1,
				 .action = GROUPCHANGE_CREATE,
				 .actor = actor,
				 .device = 1,
				 .n = 1,
				 .targets = { BOB } };
	struct buf b = BUF_INIT;

	group_signer_sign(&c, NULL);
	groupchange_encode(&b, &c);
	queue_copy(group, actor, CLASS_EVENT, b.data, b.len);
	apply_batch();
	buf_release(&b);
	return fx->m.n_recs;
}

/* Applies a batch of messages, and returns the status of the last one. If `from` is STRANGERS, each
 * has a different sender. */
static int send_batch(uint64_t from, uint8_t cls, uint32_t bytes)
{
	unsigned n = bytes > 100 ? 12 : BATCH_COMMANDS_MAX;

	for (unsigned i = 0; i < n; i++) {
		struct cmd c = message(from == STRANGERS ? STRANGERS + i : from, cls, bytes);

		batch_add(&c);
	}
	apply_batch();
	return results[n - 1].status;
}

/* Sends until the shard returns `final_status`, and returns the number of delivered messages. The
 * first batch and one at the limit also run with lost rows. */
static uint64_t flood(uint64_t from, uint8_t cls, uint32_t bytes, int final_status)
{
	uint64_t before = account_inbox_end(&fx->m, BOB);
	int status;

	while ((status = send_batch(from, cls, bytes)) == ST_OK)
		fx->repeated = true;
	assert_int_equal(status, final_status);
	if (fx->repeated) {
		fx->repeated = false;
		assert_int_equal(send_batch(from, cls, bytes), final_status);
	}
	return account_inbox_end(&fx->m, BOB) - before;
}

static void test_non_contacts_and_groups_do_not_use_the_mailbox_limit_of_contacts(void **state)
{
	unsigned i;

	setup_recipient(state);
	fx->quota.non_contact.burst = 0;
	assert_int_equal(flood(STRANGERS, 1, 4, ST_RATE), MAILBOX_REQUESTS_MAX);
	assert_int_equal(flood(STRANGERS, 4, 4, ST_RATE), MAILBOX_QUIET_MAX);
	assert_false(group_add(GROUP(1), EVE));
	assert_false(group_send(GROUP(1), EVE, 1));
	assert_true(group_add(GROUP(2), ALICE));
	for (i = 1; i <= MAILBOX_RECORDS_MAX; i++) {
		queue_copy(GROUP(2), EVE, 1, body, 4);
		fx->repeated = i > 1000 && i < MAILBOX_RECORDS_MAX;
		if (i % 1000 == 0)
			apply_batch();
	}
	assert_int_equal(recs[998].msg_flags, 0);
	assert_int_equal(recs[999].msg_flags, CHAT_FLAG_POINTER);
	assert_int_equal(flood(ALICE, 1, 4, ST_MAILBOX_FULL), MAILBOX_RECORDS_MAX);
	apply_one(cursor_to(BOB, 1, MAILBOX_REQUESTS_MAX / 2));
	assert_int_equal(flood(STRANGERS, 1, 4, ST_RATE), MAILBOX_REQUESTS_MAX / 2);
}

static void test_non_contacts_share_a_byte_limit(void **state)
{
	setup_recipient(state);
	fx->quota.non_contact.burst = 0;
	assert_int_equal(flood(STRANGERS, 1, BODY_MAX, ST_RATE),
			 MAILBOX_POOL_BYTES_MAX / BODY_MAX + 1);
	set_contact(EVE, CONTACT_BLOCKED);
	assert_int_equal(apply_one(message(EVE, 1, 4)).send.limit, SEND_LIMIT_POOL);
	assert_int_equal(apply_one(message(ALICE, 1, BODY_MAX)).status, ST_OK);
}

static void test_send_limits_refill_and_recover_from_a_clock_step(void **state)
{
	setup_recipient(state);
	fx->time_ms = 10000ull * HOUR_MS;
	assert_int_equal(flood(EVE, 1, 4, ST_RATE), 2);
	assert_int_equal(flood(EVE, 2, 4, ST_RATE), 100);
	fx->time_ms += HOUR_MS;
	restart(true);
	assert_int_equal(flood(EVE, 3, 4, ST_RATE), 1);
	assert_int_equal(flood(EVE, 4, BODY_MAX, ST_RATE), 3);
	fx->time_ms = HOUR_MS;
	assert_int_equal(flood(EVE, 1, 4, ST_RATE), 2);
}

static void test_a_dropped_message_is_charged_but_not_stored(void **state)
{
	struct cmd c = message(EVE, 1, 16000);
	struct result first, retry;

	setup_recipient(state);
	set_contact(EVE, CONTACT_BLOCKED);
	fx->quota.storage_bytes = 16000;
	first = apply_one(c);
	assert_int_equal(record_at(first.send.offset).payload_len, 0);
	assert_int_equal(apply_one(message(EVE, 1, 4)).status, ST_STORAGE_QUOTA);
	retry = apply_one(c);
	assert_same_ack(&retry, &first);
	assert_int_equal(apply_one(message(EVE, 0, 0)).status, ST_OK);
	flood(EVE, 0, 0, ST_STORAGE_QUOTA);
}

static void test_storage_quota_refills_over_thirty_days(void **state)
{
	setup_recipient(state);
	fx->quota.storage_bytes = 30 * (1000 + QUOTA_RECORD_OVERHEAD);
	assert_int_equal(flood(BOB, 6, 1000, ST_STORAGE_QUOTA), 30);
	fx->time_ms += 24 * HOUR_MS;
	assert_int_equal(flood(BOB, 6, 1000, ST_STORAGE_QUOTA), 1);
	fx->time_ms += 10000ull * HOUR_MS;
	assert_int_equal(flood(BOB, 6, 1000, ST_STORAGE_QUOTA), 30);
	fx->time_ms = HOUR_MS; /* the clock is corrected */
	assert_int_equal(flood(BOB, 6, 1000, ST_STORAGE_QUOTA), 0);
	fx->time_ms += 24 * HOUR_MS;
	assert_int_equal(flood(BOB, 6, 1000, ST_STORAGE_QUOTA), 1);
}

static void test_a_pending_group_uses_the_budget_of_its_inviter(void **state)
{
	setup_recipient(state);
	assert_true(group_add(GROUP(1), EVE));
	assert_true(group_add(GROUP(2), EVE));
	assert_false(group_add(GROUP(3), EVE));
	assert_true(group_send(GROUP(1), STRANGERS, 1));
	assert_true(group_send(GROUP(2), STRANGERS + 1, 1));
	assert_int_equal(recs[0].msg_flags, FLAG_REQUEST);
	group_send(GROUP(1), BOB, CLASS_CONTROL); /* without the flag, it does not accept */
	assert_false(group_send(GROUP(1), STRANGERS + 2, 1));
	assert_true(group_send(GROUP(1), BOB, 1));
	assert_true(group_send(GROUP(1), STRANGERS + 2, 1));
	assert_false(group_send(GROUP(2), EVE, 1));
	set_contact(EVE, CONTACT_ACCEPTED);
	assert_true(group_send(GROUP(2), EVE, 1));
	assert_int_equal(recs[0].msg_flags, 0);
}

static void test_a_blocked_account_delivers_nothing_through_groups(void **state)
{
	setup_recipient(state);
	assert_true(group_add(GROUP(1), EVE));
	set_contact(EVE, CONTACT_BLOCKED);
	assert_false(group_send(GROUP(1), STRANGERS, 1));
	assert_false(group_add(GROUP(2), EVE));
	assert_false(group_send(GROUP(2), STRANGERS, CLASS_EVENT));
	assert_true(group_add(GROUP(3), ALICE));
	assert_false(group_send(GROUP(3), EVE, 1));
	assert_true(group_send(GROUP(3), EVE, CLASS_EVENT));
}

static void test_invitations_cannot_fill_the_list_of_groups(void **state)
{
	uint64_t groups[CHAT_GROUPS_MAX], i;

	setup_recipient(state);
	for (i = 1; i <= INVITATIONS_MAX; i++)
		assert_true(group_add(GROUP(i), STRANGERS + i));
	assert_false(group_add(GROUP(i), EVE));
	assert_true(group_send(GROUP(1), EVE, 1)); /* the oldest invitation was not evicted */
	set_contact(STRANGERS + 1, CONTACT_BLOCKED);
	assert_true(group_add(GROUP(i), EVE));
	assert_int_equal(chat_account_groups(&fx->m, BOB, groups), INVITATIONS_MAX + 1);
	assert_false(group_send(GROUP(1), EVE, 1));
	assert_true(group_send(GROUP(2), EVE, 1));
}

static void test_account_leaves_group_when_ignore_list_is_full(void **state)
{
	uint64_t groups[CHAT_GROUPS_MAX], i;

	setup_recipient(state);
	set_contact(EVE, CONTACT_BLOCKED);
	assert_true(group_add(GROUP(1), ALICE));
	for (i = 2; i < 2 + CHAT_IGNORED_MAX; i++)
		assert_false(group_add(GROUP(i), EVE));
	group_add(GROUP(i), EVE);
	assert_int_equal(fx->m.n_recs, 1);
	assert_int_equal(recs[0].msg_flags, CHAT_FLAG_NOTICE | CHAT_FLAG_ONE_GROUP);
	assert_int_equal(get_u64(recs[0].mid), GROUP(i));
	assert_true(group_send(GROUP(5), BOB, 1)); /* accepting adds no second entry */
	assert_int_equal(chat_account_groups(&fx->m, BOB, groups), CHAT_IGNORED_MAX + 1);
	for (i = 0; i <= CHAT_IGNORED_MAX; i++)
		assert_int_equal(groups[i], GROUP(i + 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(non_contacts_and_groups_do_not_use_the_mailbox_limit_of_contacts),
		T(non_contacts_share_a_byte_limit),
		T(send_limits_refill_and_recover_from_a_clock_step),
		T(a_dropped_message_is_charged_but_not_stored),
		T(storage_quota_refills_over_thirty_days),
		T(a_pending_group_uses_the_budget_of_its_inviter),
		T(a_blocked_account_delivers_nothing_through_groups),
		T(invitations_cannot_fill_the_list_of_groups),
		T(account_leaves_group_when_ignore_list_is_full),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
