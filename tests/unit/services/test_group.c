/* Tests group chats in the state machine: signed membership changes, sends, and the copies that
 * fan-out delivers to the members. One shard (fsm_fixture.h) holds both the group and its members,
 * and the tests apply the copy commands themselves. */
#include "base/codec/big_endian.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
#include "services/auth/auth.h"
#include "services/chat/group.h"
#include "services/chat/group_members.h"
#include "services/keys/keys.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/keychain.h"

enum { CAROL = 33, DAVE = 44, GROUP_N = 5 };
#define GROUP group_signer_id(ALICE, 0)

static struct groupstate client_state; /* the group state as a client would compute it */
static struct buf signed_change;

static void reset_client(void)
{

	memset(&client_state, 0, sizeof client_state);
	client_state.group = 0;
}

static struct cmd submit_cmd(void)
{
	return OP_CMD(chat_change_group, GROUP, buf_bytes(&signed_change), 0);
}

static struct chat_change_group_response apply_change(struct cmd c)
{
	return RESPONSE_OF(chat_change_group, apply_one(c));
}

/* Builds the next change, signed by the actor's device 1. Its encoding remains in `signed_change`.
 */
static struct cmd change_cmd_of(uint64_t actor, enum groupchange_action action,
				const uint64_t *targets, unsigned n, unsigned role)
{
	struct groupchange c;
	struct groupstate after = client_state;

	groupstate_init_change(&client_state, &c, action, actor, 1);
	c.group = GROUP;
	c.n = n;
	c.role = (uint8_t)role;
	if (n)
		memcpy(c.targets, targets, 8 * n);
	group_signer_sign(&c, NULL);
	buf_clear(&signed_change);
	groupchange_encode(&signed_change, &c);
	if (groupstate_apply(&after, &c) == GROUP_ACCEPTED)
		client_state = after;
	return submit_cmd();
}

static struct cmd change_cmd(enum groupchange_action action, const uint64_t *targets, unsigned n,
			     unsigned role)
{
	return change_cmd_of(ALICE, action, targets, n, role);
}

static void create_group(void)
{
	static const uint64_t others[] = { BOB, CAROL };
	struct chat_change_group_response r;

	reset_client();
	r = apply_change(change_cmd(GROUPCHANGE_CREATE, others, 2, 0));
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
}

static struct cmd send_cmd(uint64_t from, uint64_t seq, uint32_t gepoch)
{
	struct cmd_send s = { .to = GROUP,
			      .from = from,
			      .device = 1,
			      .cls = 1,
			      .seq = seq,
			      .after = seq - 1,
			      .ttl = 60,
			      .body = (const uint8_t *)"hello all",
			      .body_len = 9 };
	struct cmd c;

	memset(s.mid, 0x50, 16);
	put_u64(s.mid, seq);
	s.group_epoch = gepoch;
	c = (struct cmd){ .type = CMD_SEND, .send = s };
	return c;
}

static unsigned get_recipients(uint64_t offset, uint64_t *recipients)
{
	const struct record rec = record_at(offset);

	return chat_group_recipients(&fx->m, &rec, recipients);
}

static void test_changes_determine_members_and_recipients(void **state)
{
	uint64_t recipients[CHAT_RECIPIENTS_MAX], committed, end, dave = DAVE, bob = BOB;
	struct chat_change_group_response r;
	struct record rec;

	(void)state;
	create_group();
	rec = record_at(0);
	assert_int_equal(rec.kind, RECORD_DIRECTORY);
	assert_int_equal(rec.cls, 7);
	assert_int_equal(rec.key, GROUP);
	assert_int_equal(rec.n, 1);
	assert_memory_equal(rec.mid, client_state.hash, 16);
	assert_int_equal(get_recipients(0, recipients), 3);

	/* Repeating the change is reported as a duplicate and appends nothing. */
	r = apply_change(submit_cmd());
	assert_int_equal(r.status, ST_OK);
	assert_true(r.dup);
	assert_int_equal(n_records(), 1);

	r = apply_change(change_cmd(GROUPCHANGE_ADD, &dave, 1, 0));
	assert_int_equal(r.epoch, 2);
	r = apply_change(change_cmd(GROUPCHANGE_REMOVE, &bob, 1, 0));
	assert_int_equal(r.epoch, 3);
	r = apply_change(change_cmd(GROUPCHANGE_ADD, &bob, 1, 0));
	assert_int_equal(r.epoch, 4);

	/* Each record goes to the accounts that were members when it was appended. */
	assert_int_equal(get_recipients(0, recipients), 3);
	assert_int_equal(get_recipients(1, recipients), 4);
	assert_int_equal(get_recipients(2, recipients), 4);
	assert_int_equal(recipients[1], BOB | CHAT_LEAVES);
	assert_int_equal(get_recipients(3, recipients), 4);
	assert_int_equal(recipients[1], BOB);
	assert_true(chat_fanout_pending(&fx->m, &committed, &end));
	assert_int_equal(committed, 0);
	assert_int_equal(end, 4);
}

static void test_invalid_changes_are_rejected(void **state)
{
	uint64_t dave = DAVE;
	struct cmd c;
	struct groupstate saved;
	struct chat_change_group_response r;

	(void)state;
	create_group();
	/* A corrupt signature. */
	saved = client_state;
	change_cmd(GROUPCHANGE_ADD, &dave, 1, 0);
	signed_change.data[signed_change.len - 1] ^= 1;
	c = submit_cmd();
	signed_change.data[signed_change.len - 1] ^= 1;
	assert_int_equal(apply_one(c).status, ST_SIGNATURE);
	client_state = saved;
	/* A change for the wrong epoch. The result contains the current epoch and its hash. */
	client_state.epoch = 7;
	r = apply_change(change_cmd(GROUPCHANGE_ADD, &dave, 1, 0));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.epoch, 1);
	assert_memory_equal(r.hash, saved.hash, 32);
	client_state = saved;
	client_state.hash[0] ^= 1;
	assert_int_equal(apply_change(change_cmd(GROUPCHANGE_ADD, &dave, 1, 0)).status,
			 ST_GROUP_HISTORY);
	client_state = saved;
	assert_int_equal(apply_change(change_cmd(GROUPCHANGE_REMOVE, &dave, 1, 0)).status,
			 ST_NO_TARGET);
	assert_int_equal(n_records(), 1);
}

/* Submits a change on top of an earlier state, or of the current one. Returns the status. */
static int submit_from(struct groupstate base, uint64_t actor, enum groupchange_action action)
{
	const struct groupstate current = client_state;
	int status;

	client_state = base;
	status = apply_change(change_cmd_of(actor, action, NULL, 0, 0)).status;
	if (status)
		client_state = current;
	return status;
}

static void test_admin_that_has_lost_a_race_gets_the_next_epoch(void **state)
{
	struct groupstate old;

	(void)state;
	create_group();
	old = client_state;
	assert_int_equal(submit_from(old, BOB, GROUPCHANGE_TIMER), ST_OK);
	assert_int_equal(submit_from(old, CAROL, GROUPCHANGE_TIMER), ST_GROUP_EPOCH);
	assert_int_equal(submit_from(client_state, BOB, GROUPCHANGE_TIMER), ST_OK);

	assert_int_equal(submit_from(old, ALICE, GROUPCHANGE_TIMER), ST_GROUP_EPOCH);
	assert_int_equal(submit_from(client_state, BOB, GROUPCHANGE_TIMER), ST_GROUP_RESERVED);
	assert_int_equal(submit_from(client_state, ALICE, GROUPCHANGE_TIMER), ST_OK);
	assert_int_equal(submit_from(client_state, BOB, GROUPCHANGE_TIMER), ST_OK);

	/* The admin can neither extend the reservation nor keep a member from leaving. */
	for (unsigned i = 0; i < 2; i++) {
		assert_int_equal(submit_from(old, ALICE, GROUPCHANGE_TIMER), ST_GROUP_EPOCH);
		fx->time_ms += 5000;
	}
	assert_int_equal(submit_from(client_state, BOB, GROUPCHANGE_TIMER), ST_OK);
	assert_int_equal(submit_from(old, ALICE, GROUPCHANGE_TIMER), ST_GROUP_EPOCH);
	assert_int_equal(submit_from(client_state, CAROL, GROUPCHANGE_LEAVE), ST_OK);
	assert_int_equal(submit_from(client_state, BOB, GROUPCHANGE_TIMER), ST_GROUP_RESERVED);
}

static void test_sends_require_membership_order_and_current_epoch(void **state)
{
	uint64_t bob = BOB;
	struct result first, r;

	(void)state;
	reset_client();
	assert_int_equal(apply_one(send_cmd(ALICE, 1, 1)).status, ST_NOT_MEMBER);
	create_group();
	first = apply_one(send_cmd(ALICE, 1, 1));
	assert_int_equal(first.status, ST_OK);
	assert_int_equal(first.send.n, 2);
	r = apply_one(send_cmd(ALICE, 1, 1));
	assert_same_ack(&r, &first);
	assert_int_equal(apply_one(send_cmd(ALICE, 3, 1)).status, ST_GAP);
	assert_int_equal(apply_one(send_cmd(DAVE, 1, 1)).status, ST_NOT_MEMBER);
	r = apply_one(send_cmd(ALICE, 2, 9));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.send.group_epoch, 1);
	assert_int_equal(apply_one(send_cmd(BOB, 1, 1)).status, ST_OK);
	assert_int_equal(apply_change(change_cmd(GROUPCHANGE_REMOVE, &bob, 1, 0)).status, ST_OK);
	assert_int_equal(apply_one(send_cmd(BOB, 2, 2)).status, ST_NOT_MEMBER);
	/* A retry of a send from before the removal is still acknowledged. */
	assert_true(apply_one(send_cmd(BOB, 1, 1)).send.dup);
	assert_int_equal(apply_one(send_cmd(ALICE, 2, 2)).status, ST_OK);
	restart(true);
	assert_int_equal(apply_one(send_cmd(ALICE, 3, 2)).status, ST_OK);
	assert_int_equal(record_at(n_records() - 1).n, 6);
}

/* ---- Copies --------------------------------------------------------------------------------- */

static uint32_t cluster_epoch = 1; /* stored in the commands that copy_cmd() builds */

#define SIGNATURE "the 64 bytes at the end of a group message are its signature...."

static struct cmd copy_cmd(uint64_t offset, struct chat_position prev, const uint64_t *members,
			   unsigned n, uint8_t cls)
{
	static uint8_t list[8 * 16], headers[CHAT_HEADERS];
	struct chat_copy_request k = { .group = GROUP,
				       .source = { 3, cluster_epoch, offset, .prev = prev },
				       .lamport = 1000 + offset,
				       .sender = ALICE,
				       .device = 1,
				       .seq = offset,
				       .cls = cls,
				       .kind = RECORD_MESSAGE,
				       .members = { list, 8 * n },
				       .headers = { headers, CHAT_HEADERS },
				       .body = bytes_text("hi" SIGNATURE) };
	struct cmd c;
	unsigned i;

	chat_headers(headers, GROUP, 0);
	for (i = 0; i < n; i++)
		put_u64(list + 8 * i, members[i]);
	c = encode_call(chat_copy(&k, NULL));
	return c;
}

static const struct chat_position no_predecessor;

static void test_copies_are_applied_exactly_once_and_in_order(void **state)
{
	static const uint64_t both[] = { ALICE, BOB }, all[] = { ALICE, BOB, CAROL };
	struct record r;

	(void)state;
	add_users();
	assert_int_equal(apply_one(copy_cmd(5, no_predecessor, both, 2, 1)).status, ST_OK);
	assert_int_equal(n_records(), 2);
	r = record_at(0);
	assert_int_equal(r.key, ALICE);
	assert_int_equal(r.n, 1);
	assert_int_equal(r.msg_flags, CHAT_FLAG_OWN);
	assert_int_equal(r.source_shard, 3);
	assert_int_equal(r.source_offset, 5);
	assert_int_equal(r.source_lamport, 1005);
	assert_int_equal(r.lamport, 1006);
	assert_int_equal(record_at(1).lamport, 1007);
	assert_int_equal(record_at(1).msg_flags, 0);

	/* A retry with other recipients skips those already served. CAROL has no account. */
	assert_int_equal(apply_one(copy_cmd(5, no_predecessor, both, 1, 1)).status, ST_OK);
	assert_int_equal(apply_one(copy_cmd(5, no_predecessor, all, 3, 1)).status, ST_OK);
	assert_int_equal(n_records(), 2);

	/* A copy that arrives before its predecessor is rejected until the gap is filled. */
	assert_int_equal(
		apply_one(copy_cmd(9, (struct chat_position){ 7, BOB }, both, 2, 1)).status,
		ST_COPY_GAP);
	assert_int_equal(
		apply_one(copy_cmd(7, (struct chat_position){ 5, CAROL }, both, 2, 1)).status,
		ST_OK);
	assert_int_equal(
		apply_one(copy_cmd(9, (struct chat_position){ 7, BOB }, both, 2, 1)).status, ST_OK);
	restart(true);
	assert_int_equal(apply_one(copy_cmd(7, no_predecessor, both, 2, 1)).status, ST_OK);
	assert_int_equal(n_records(), 6);
}

/* After an unsafe recovery, the group's shard reuses offsets that it has already copied. The new
 * cluster epoch distinguishes these copies from duplicates. */
static void test_copies_from_a_new_cluster_epoch_are_not_duplicates(void **state)
{
	static const uint64_t both[] = { ALICE, BOB };

	(void)state;
	add_users();
	apply_one(copy_cmd(5, no_predecessor, both, 2, 1));
	apply_one(copy_cmd(9, no_predecessor, both, 2, 1));
	assert_int_equal(n_records(), 4);
	cluster_epoch = 1u << 16;
	assert_int_equal(apply_one(copy_cmd(6, no_predecessor, both, 2, 1)).status, ST_OK);
	assert_int_equal(apply_one(copy_cmd(6, no_predecessor, both, 2, 1)).status, ST_OK);
	assert_int_equal(n_records(), 6);
	assert_int_equal(record_at(5).source_offset, 6);
	/* A copy from the old epoch is rejected. */
	cluster_epoch = 1;
	assert_int_equal(apply_one(copy_cmd(10, no_predecessor, both, 2, 1)).status, ST_COPY_GAP);
	assert_int_equal(n_records(), 6);
}

static void test_full_mailbox_receives_pointer_instead_of_body(void **state)
{
	uint64_t bob = BOB, i;
	struct record r;

	(void)state;
	add_users();
	store_start_key(fx->m.store, BOB, MAILBOX_RECORDS_MAX + 1);
	for (i = 1; i <= 2; i++) {
		assert_int_equal(apply_one(copy_cmd(i, no_predecessor, &bob, 1, 1)).status, ST_OK);
		r = record_at(i - 1);
		assert_int_equal(r.msg_flags, CHAT_FLAG_POINTER);
		assert_int_equal(r.payload_len, strlen(SIGNATURE));
		assert_memory_equal(r.payload, SIGNATURE, r.payload_len);
		assert_int_equal(r.n, MAILBOX_RECORDS_MAX + i);
	}
}

/* ---- Device removal ------------------------------------------------------------------------- */

static void test_device_removal_increments_the_group_epoch(void **state)
{
	uint64_t leaves = ALICE | CHAT_LEAVES, alice = ALICE, committed, end;
	uint8_t groups[8];
	struct result r;
	struct cmd c;

	(void)state;
	add_users();
	/* No notice is needed while the account is in no group. */
	apply_one(OP_CMD(device_remove, ALICE, .device = 1));
	assert_false(chat_fanout_pending(&fx->m, &committed, &end));
	apply_one(OP_CMD(device_add, ALICE));
	apply_one(copy_cmd(1, no_predecessor, &alice, 1, 7));
	apply_one(OP_CMD(device_remove, ALICE, .device = 2));
	assert_true(chat_fanout_pending(&fx->m, &committed, &end));
	assert_int_equal(record_at(committed).msg_flags, CHAT_FLAG_NOTICE);
	assert_int_equal(record_at(committed).n, 0);
	apply_one(copy_cmd(2, no_predecessor, &leaves, 1, 7));
	apply_one(OP_CMD(device_add, ALICE));
	apply_one(OP_CMD(device_remove, ALICE, .device = 3));
	assert_true(chat_fanout_pending(&fx->m, &committed, &end));
	assert_int_equal(end, committed + 1);

	/* The group's shard receives the notice. */
	create_group();
	put_u64(groups, GROUP);
	c = OP_CMD(chat_notice, BOB, { 2, .offset = 70 }, { groups, 8 }, .list_epoch = 4);
	assert_int_equal(apply_one(c).status, ST_OK);
	assert_int_equal(apply_one(c).status,
			 ST_OK); /* a duplicate does not increment the epoch again */
	r = apply_one(send_cmd(ALICE, 1, 1));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.send.group_epoch, 2);
}

static void test_groups_are_notified_of_a_reregistration(void **state)
{
	struct auth_register_request a = { ALICE, .auth_key = { 1 }, .refresh_hash = { 1 },
					   .generation = 1 };
	uint64_t alice = ALICE, committed, end;

	(void)state;
	a.identity[0] = 1;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
	apply_one(copy_cmd(1, no_predecessor, &alice, 1, 7));
	a.generation++;
	assert_int_equal(RUN_REQUEST(auth_register, &a).status, ST_OK);
	assert_true(chat_fanout_pending(&fx->m, &committed, &end));
	assert_int_equal(record_at(end - 1).msg_flags, CHAT_FLAG_NOTICE | CHAT_FLAG_REREGISTERED);
}

/* Delivers the creation, which names Bob's first list, and returns the last record. */
static struct record copy_creation_to_bob(uint64_t offset)
{
	uint8_t member[8], headers[CHAT_HEADERS];

	put_u64(member, BOB);
	chat_headers(headers, GROUP, 0);
	assert_int_equal(
		RUN(chat_copy, .group = GROUP, .source = { 3, 1, offset }, .members = { member, 8 },
		    .sender = ALICE, .device = 1, .cls = CLASS_EVENT, .kind = RECORD_DIRECTORY,
		    .headers = { headers, CHAT_HEADERS }, .body = buf_bytes(&signed_change))
			.status,
		ST_OK);
	return record_at(n_records() - 1);
}

static void test_group_is_notified_of_what_happened_during_an_admission(void **state)
{
	const uint32_t notice = CHAT_FLAG_NOTICE | CHAT_FLAG_ONE_GROUP;
	struct buf list = BUF_INIT;
	struct groupchange c;
	struct keychain bob;
	struct record r;

	(void)state;
	add_users();
	create_group();
	AZ(groupchange_decode(&c, signed_change.data, signed_change.len, NULL));
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	for (unsigned i = 0; i < 2; i++) {
		assert_false(copy_creation_to_bob(1 + i).msg_flags & notice);
		buf_clear(&list);
		keychain_list(&bob, &list);
		assert_int_equal(RUN(keys_store_list, BOB, 1, .list = buf_bytes(&list)).status,
				 ST_OK);
	}
	assert_int_equal(copy_creation_to_bob(3).msg_flags, notice | CHAT_FLAG_REREGISTERED);

	memcpy(c.identities[0].fingerprint, bob.list.fingerprint, sizeof bob.list.fingerprint);
	buf_clear(&signed_change);
	groupchange_encode(&signed_change, &c);
	r = copy_creation_to_bob(4);
	assert_int_equal(r.msg_flags, notice);
	assert_int_equal(r.after, 2);
	buf_release(&list);
}

/* ---- Queries -------------------------------------------------------------------------------- */

static void test_only_members_can_query_the_group(void **state)
{
	struct groupstate gs;
	uint64_t bob = BOB;
	struct chat_get_changes_response r;
	struct chat_signed_change item;
	struct bytes encoded;
	struct err e;

	(void)state;
	create_group();
	apply_one(send_cmd(ALICE, 1, 1));
	apply_change(change_cmd(GROUPCHANGE_REMOVE, &bob, 1, 0));
	assert_int_equal(RUN(chat_get_group, GROUP, BOB).status, ST_NOT_FOUND);
	encoded = RUN(chat_get_group, GROUP, CAROL).state;
	assert_int_equal(groupstate_decode(&gs, encoded.data, encoded.len, &e), 0);
	assert_int_equal(gs.epoch, 2);
	assert_memory_equal(&gs, &client_state, sizeof gs);
	r = RUN(chat_get_changes, GROUP, CAROL, 2, 100);
	assert_true(r.complete);
	assert_true(chat_signed_change_next(&r.changes, &item) && !r.changes.len);
	assert_true(bytes_equal(item.change, buf_bytes(&signed_change)));
	assert_true(RUN(chat_get_record, GROUP, CAROL, 1, 0).record.len > 0);
	assert_int_equal(RUN(chat_get_record, GROUP, CAROL, 99, 0).status, ST_NOT_FOUND);
	assert_int_equal(RUN(chat_get_record, GROUP, DAVE, 1, 0).status, ST_NOT_FOUND);
	/* A missing group row must not crash the node. */
	row_del(fx->m.store, T_GROUP, &(uint64_t){ __builtin_bswap64(GROUP) }, 8);
	assert_int_equal(RUN(chat_get_group, GROUP, CAROL).status, ST_NOT_FOUND);
	assert_int_equal(RUN(chat_get_changes, GROUP, CAROL, 1, 100).status, ST_NOT_FOUND);
}

static int put_profile_key(uint64_t requester, uint32_t epoch, uint64_t account, uint8_t value)
{
	uint8_t entry[CHAT_PROFILE_ENTRY_LEN] = { [8] = value };

	put_be64(entry, account);
	return RUN(chat_put_profile_keys, GROUP, requester, epoch, bytes_of(entry, sizeof entry))
		.status;
}

/* Returns the value of the only entry after a position, or 0 if there is none. */
static unsigned only_profile_key(uint64_t after)
{
	struct bytes entries = RUN(chat_get_profile_keys, GROUP, CAROL, after).entries;

	assert_true(entries.len <= CHAT_PROFILE_ENTRY_LEN);
	return entries.len ? entries.data[8] : 0;
}

static void test_only_its_owner_replaces_a_profile_key(void **state)
{
	const uint64_t bob = BOB;

	(void)state;
	create_group();
	assert_int_equal(put_profile_key(DAVE, 1, BOB, 1), ST_NOT_FOUND);
	assert_int_equal(RUN(chat_get_profile_keys, GROUP, DAVE, 0).status, ST_NOT_FOUND);
	assert_int_equal(put_profile_key(ALICE, 2, BOB, 1), ST_GROUP_EPOCH);
	assert_int_equal(put_profile_key(ALICE, 1, DAVE, 1), ST_OK);
	assert_int_equal(put_profile_key(ALICE, 1, BOB, 2), ST_OK);
	assert_int_equal(put_profile_key(CAROL, 1, BOB, 3), ST_OK);
	assert_int_equal(only_profile_key(0), 2);
	assert_int_equal(only_profile_key(3), 0);
	assert_int_equal(put_profile_key(BOB, 1, BOB, 4), ST_OK);
	assert_int_equal(only_profile_key(3), 4);

	apply_change(change_cmd(GROUPCHANGE_REMOVE, &bob, 1, 0));
	assert_int_equal(put_profile_key(ALICE, 2, ALICE, 5), ST_OK);
	assert_int_equal(only_profile_key(0), 5);
	assert_int_equal(apply_change(change_cmd(GROUPCHANGE_TITLE, NULL, 0, 0)).status, ST_OK);
	assert_int_equal(only_profile_key(0), 0);
}

static int release_buffers(void **state)
{
	(void)state;
	buf_release(&signed_change);
	buf_release(&reply);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(changes_determine_members_and_recipients),
		T(invalid_changes_are_rejected),
		T(admin_that_has_lost_a_race_gets_the_next_epoch),
		T(sends_require_membership_order_and_current_epoch),
		T(copies_are_applied_exactly_once_and_in_order),
		T(copies_from_a_new_cluster_epoch_are_not_duplicates),
		T(full_mailbox_receives_pointer_instead_of_body),
		T(device_removal_increments_the_group_epoch),
		T(groups_are_notified_of_a_reregistration),
		T(group_is_notified_of_what_happened_during_an_admission),
		T(only_members_can_query_the_group),
		T(only_its_owner_replaces_a_profile_key),
	};

	return cmocka_run_group_tests(tests, NULL, release_buffers);
}
