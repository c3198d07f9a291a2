/* Chat groups in the state machine: signed changes, sends, and copies in the shards of
 * the members. */
#include "base/proto/group_rules.h"
#include "services/account/auth.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"
#include "services/keys/keys.h"
#include "tests/lib/keychain.h"
#include "tests/unit/services/fsm_fixture.h"

enum { CAROL = 33, DAVE = 44, GROUP_N = 5 };
static const uint64_t GROUP = CHAT_GROUP_BIT | GROUP_N;

static struct sign_key ik;
static struct groupstate known; /* as a client would follow the chain */
static struct buf made, bytes;

static void fresh(void)
{
	static const uint8_t seed[32] = { 7 };

	memset(&known, 0, sizeof known);
	known.group = 0;
	sign_key_from_seed(&ik, seed);
}

/* The next change by ALICE's device 1; `made` has it. */
static struct cmd change(enum groupchange_action action, const uint64_t *targets, unsigned n,
			 unsigned role)
{
	struct chat_change ch = { .key = ik.public };
	struct groupchange c;
	struct groupstate after = known;
	struct cmd cmd;

	groupstate_init_change(&known, &c, action, ALICE, 1);
	c.group = GROUP;
	c.n = n;
	c.role = (uint8_t)role;
	if (n)
		memcpy(c.targets, targets, 8 * n);
	groupchange_sign(&c, &ik, NULL);
	buf_clear(&made);
	groupchange_encode(&made, &c);
	if (groupstate_apply(&after, &c) == GROUP_ACCEPTED)
		known = after;
	ch.bytes = made.data;
	ch.len = made.len;
	chat_change_cmd(&cmd, GROUP, 1, &ch, &bytes);
	return cmd;
}

static void create(void)
{
	static const uint64_t others[] = { BOB, CAROL };
	struct result r;

	fresh();
	r = one(change(GROUPCHANGE_CREATE, others, 2, 0));
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
}

static struct cmd say_as(uint64_t from, uint64_t seq, uint32_t gepoch)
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
	chat_send_cmd(&c, &s, gepoch, &bytes);
	return c;
}

static unsigned told(uint64_t offset, uint64_t *who)
{
	return chat_group_recipients(&w->m, GROUP, offset, who);
}

static void test_a_group_is_what_its_changes_say(void **state)
{
	uint64_t who[CHAT_RECIPIENTS_MAX], mark, end, dave = DAVE, bob = BOB;
	struct result r;
	struct record rec;

	(void)state;
	create();
	rec = record_at(0);
	assert_int_equal(rec.kind, RECORD_DIRECTORY);
	assert_int_equal(rec.cls, 7);
	assert_int_equal(rec.key, GROUP);
	assert_int_equal(rec.n, 1);
	assert_memory_equal(rec.mid, known.hash, 16);
	assert_int_equal(told(0, who), 3);

	/* The same again is the same; another on top of nothing is refused. */
	r = one((struct cmd){ .type = CMD_GROUP,
			      .account = GROUP,
			      .device = 1,
			      .bytes = bytes.data,
			      .bytes_len = (uint32_t)bytes.len });
	assert_int_equal(r.status, ST_OK);
	assert_true(r.dup);
	assert_int_equal(n_records(), 1);

	r = one(change(GROUPCHANGE_ADD, &dave, 1, 0));
	assert_int_equal(r.epoch, 2);
	r = one(change(GROUPCHANGE_REMOVE, &bob, 1, 0));
	assert_int_equal(r.epoch, 3);
	r = one(change(GROUPCHANGE_ADD, &bob, 1, 0));
	assert_int_equal(r.epoch, 4);

	/* Each record goes to those who were there then. */
	assert_int_equal(told(0, who), 3);
	assert_int_equal(told(1, who), 4);
	assert_int_equal(told(2, who), 4);
	assert_int_equal(who[1], BOB | CHAT_LEAVES);
	assert_int_equal(told(3, who), 4);
	assert_int_equal(who[1], BOB);
	assert_true(chat_fanout_pending(&w->m, &mark, &end));
	assert_int_equal(mark, 0);
	assert_int_equal(end, 4);
}

static void test_a_change_is_checked(void **state)
{
	uint64_t dave = DAVE;
	struct cmd c;
	struct groupstate was;
	struct result r;

	(void)state;
	create();
	/* By nobody's key. */
	was = known;
	c = change(GROUPCHANGE_ADD, &dave, 1, 0);
	bytes.data[3] ^= 1;
	assert_int_equal(one(c).status, ST_SIGNATURE);
	known = was;
	/* For another epoch: the answer has the present one and its hash. */
	known.epoch = 7;
	r = one(change(GROUPCHANGE_ADD, &dave, 1, 0));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.epoch, 1);
	assert_int_equal(r.records_len, 32);
	assert_memory_equal(r.records, was.hash, 32);
	known = was;
	known.hash[0] ^= 1;
	assert_int_equal(one(change(GROUPCHANGE_ADD, &dave, 1, 0)).status, ST_GROUP_HISTORY);
	known = was;
	assert_int_equal(one(change(GROUPCHANGE_REMOVE, &dave, 1, 0)).status, ST_NO_TARGET);
	assert_int_equal(n_records(), 1);
}

static void test_sends_pass_the_checks_in_order(void **state)
{
	uint64_t bob = BOB;
	struct result first, r;

	(void)state;
	fresh();
	assert_int_equal(one(say_as(ALICE, 1, 1)).status, ST_NOT_MEMBER);
	create();
	first = one(say_as(ALICE, 1, 1));
	assert_int_equal(first.status, ST_OK);
	assert_int_equal(first.n, 2);
	r = one(say_as(ALICE, 1, 1));
	same_ack(&r, &first);
	assert_int_equal(one(say_as(ALICE, 3, 1)).status, ST_GAP);
	assert_int_equal(one(say_as(DAVE, 1, 1)).status, ST_NOT_MEMBER);
	r = one(say_as(ALICE, 2, 9));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.epoch, 1);
	assert_int_equal(one(say_as(BOB, 1, 1)).status, ST_OK);
	assert_int_equal(one(change(GROUPCHANGE_REMOVE, &bob, 1, 0)).status, ST_OK);
	assert_int_equal(one(say_as(BOB, 2, 2)).status, ST_NOT_MEMBER);
	/* What was acked before is still known. */
	assert_true(one(say_as(BOB, 1, 1)).dup);
	assert_int_equal(one(say_as(ALICE, 2, 2)).status, ST_OK);
	restart(true);
	assert_int_equal(one(say_as(ALICE, 3, 2)).status, ST_OK);
	assert_int_equal(record_at(n_records() - 1).n, 6);
}

/* ---- copies ------------------------------------------------------------------------ */

static uint32_t history = 1; /* its epoch */

static struct cmd copy(uint64_t offset, struct chat_position prev, const uint64_t *members,
		       unsigned n, uint8_t cls)
{
	static uint8_t list[8 * 16], headers[CHAT_HEADERS];
	struct chat_copy k = { .source = 3,
			       .epoch = history,
			       .offset = offset,
			       .lamport = 1000 + offset,
			       .prev = prev,
			       .sender = ALICE,
			       .device = 1,
			       .seq = offset,
			       .cls = cls,
			       .kind = RECORD_MESSAGE,
			       .members = list,
			       .n_members = n,
			       .headers = headers,
			       .headers_len = CHAT_HEADERS,
			       .body = (const uint8_t *)"hi",
			       .body_len = 2 };
	struct cmd c;
	unsigned i;

	chat_headers(headers, GROUP);
	for (i = 0; i < n; i++)
		put_u64(list + 8 * i, members[i]);
	chat_copy_cmd(&c, GROUP, &k, &bytes);
	return c;
}

static const struct chat_position none;

static void test_copies_come_exactly_once_and_in_order(void **state)
{
	static const uint64_t both[] = { ALICE, BOB }, all[] = { ALICE, BOB, CAROL };
	struct record r;

	(void)state;
	people();
	assert_int_equal(one(copy(5, none, both, 2, 1)).status, ST_OK);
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

	/* Again, cut differently: only who is new.  CAROL has no account here. */
	assert_int_equal(one(copy(5, none, both, 1, 1)).status, ST_OK);
	assert_int_equal(one(copy(5, none, all, 3, 1)).status, ST_OK);
	assert_int_equal(n_records(), 2);

	/* One that overtook another waits. */
	assert_int_equal(one(copy(9, (struct chat_position){ 7, BOB }, both, 2, 1)).status,
			 ST_COPY_GAP);
	assert_int_equal(one(copy(7, (struct chat_position){ 5, CAROL }, both, 2, 1)).status,
			 ST_OK);
	assert_int_equal(one(copy(9, (struct chat_position){ 7, BOB }, both, 2, 1)).status, ST_OK);
	restart(true);
	assert_int_equal(one(copy(7, none, both, 2, 1)).status, ST_OK);
	assert_int_equal(n_records(), 6);
}

/* The group's shard lost its end with a majority and writes on, at offsets that were
 * copied before.  Here nothing was lost. */
static void test_another_history_is_no_repetition(void **state)
{
	static const uint64_t both[] = { ALICE, BOB };

	(void)state;
	people();
	one(copy(5, none, both, 2, 1));
	one(copy(9, none, both, 2, 1));
	assert_int_equal(n_records(), 4);
	history = 1u << 16;
	assert_int_equal(one(copy(6, none, both, 2, 1)).status, ST_OK);
	assert_int_equal(one(copy(6, none, both, 2, 1)).status, ST_OK);
	assert_int_equal(n_records(), 6);
	assert_int_equal(record_at(5).source_offset, 6);
	/* Who lives in the past is not believed. */
	history = 1;
	assert_int_equal(one(copy(10, none, both, 2, 1)).status, ST_COPY_GAP);
	assert_int_equal(n_records(), 6);
}

static void test_a_full_mailbox_gets_a_pointer(void **state)
{
	uint64_t bob = BOB, i;
	struct record r;
	uint8_t *row;

	(void)state;
	people();
	row = row_get(w->m.store, T_ACCOUNT, &(uint64_t){ __builtin_bswap64(BOB) }, 8,
		      &(uint32_t){ 0 });
	put_u64(row + 8, MAILBOX_RECORDS_MAX); /* A_LAST_N */
	row_dirty(w->m.store, row);
	for (i = 1; i <= 2; i++) {
		assert_int_equal(one(copy(i, none, &bob, 1, 1)).status, ST_OK);
		r = record_at(i - 1);
		assert_int_equal(r.msg_flags, CHAT_FLAG_POINTER);
		assert_int_equal(r.payload_len, 0);
		assert_int_equal(r.n, MAILBOX_RECORDS_MAX + i);
	}
}

/* ---- a device that is lost ----------------------------------------------------------- */

static void test_a_lost_device_raises_the_epoch(void **state)
{
	uint64_t leaves = ALICE | CHAT_LEAVES, alice = ALICE, mark, end;
	uint8_t groups[8];
	struct chat_copy k = {
		.source = 2, .offset = 70, .list_epoch = 4, .members = groups, .n_members = 1
	};
	struct result r;
	struct cmd c;

	(void)state;
	people();
	/* Nobody has to hear of it while it is in no group. */
	one(device_remove(ALICE, 1));
	assert_false(chat_fanout_pending(&w->m, &mark, &end));
	one(device_add(ALICE));
	one(copy(1, none, &alice, 1, 7));
	one(device_remove(ALICE, 2));
	assert_true(chat_fanout_pending(&w->m, &mark, &end));
	assert_int_equal(record_at(mark).msg_flags, CHAT_FLAG_NOTICE);
	assert_int_equal(record_at(mark).n, 0);
	one(copy(2, none, &leaves, 1, 7));
	one(device_add(ALICE));
	one(device_remove(ALICE, 3));
	assert_true(chat_fanout_pending(&w->m, &mark, &end));
	assert_int_equal(end, mark + 1);

	/* In the group's home. */
	create();
	put_u64(groups, GROUP);
	chat_notice_cmd(&c, BOB, &k, &bytes);
	assert_int_equal(one(c).status, ST_OK);
	assert_int_equal(one(c).status, ST_OK); /* told twice, raised once */
	r = one(say_as(ALICE, 1, 1));
	assert_int_equal(r.status, ST_GROUP_EPOCH);
	assert_int_equal(r.epoch, 2);
}

/* Applies the command in `bytes` for ALICE. */
static int apply_for_alice(enum cmd_type type, uint32_t device)
{
	return one((struct cmd){ .type = type,
				 .account = ALICE,
				 .device = device,
				 .bytes = bytes.data,
				 .bytes_len = (uint32_t)bytes.len })
		.status;
}

static void apply_auth(const struct auth_cmd *a, uint32_t device)
{
	buf_clear(&bytes);
	auth_encode(&bytes, a);
	assert_int_equal(apply_for_alice(CMD_AUTH, device), ST_OK);
}

static void test_a_new_holder_cannot_publish_keys_before_the_demotion(void **state)
{
	struct auth_cmd a = { .op = AUTH_REGISTER, .key = { 1 }, .refresh = { 1 }, .n = 1 };
	uint64_t alice = ALICE, mark, end;
	struct keychain keys;
	struct cmd c;

	(void)state;
	keychain_init(&keys, ALICE);
	keychain_add(&keys, 3, true);
	buf_clear(&made);
	keychain_list(&keys, &made);
	memcpy(a.identity, keys.aik.public, 32);
	apply_auth(&a, 0);
	one(copy(1, none, &alice, 1, 7));
	a.n++;
	apply_auth(&a, 0);
	assert_true(chat_fanout_pending(&w->m, &mark, &end));
	assert_int_equal(record_at(end - 1).msg_flags, CHAT_FLAG_NOTICE | CHAT_FLAG_REREGISTERED);

	/* Setting a PIN and registering with it does not lift the restriction. */
	apply_auth(&(struct auth_cmd){ .op = AUTH_LOCK, .proof = { 9 }, .n = 1 }, 2);
	a.n++;
	a.proof[0] = 9;
	apply_auth(&a, 0);
	for (; mark <= end; mark++) {
		chat_fanout_offset_cmd(&c, mark, &bytes);
		assert_int_equal(one(c).status, ST_OK);
		buf_clear(&bytes);
		keys_list_put(&bytes, made.data, made.len);
		assert_int_equal(apply_for_alice(CMD_KEYS, 3), mark < end ? ST_GROUP_BUSY : ST_OK);
	}
}

/* ---- questions ----------------------------------------------------------------------- */

static struct result ask(enum chat_query_kind what, uint64_t account, uint64_t from,
			 struct buf *out)
{
	struct query q;
	struct result r;
	struct err e;

	chat_query(&q, what, GROUP, account);
	q.from = from;
	assert_int_equal(run_query(&q, &r, out, &e), 0);
	return r;
}

static void test_members_may_ask(void **state)
{
	struct buf out = BUF_INIT;
	struct groupstate gs;
	uint64_t bob = BOB;
	struct cursor in;
	struct result r;
	struct err e;
	size_t len;

	(void)state;
	create();
	one(say_as(ALICE, 1, 1));
	one(change(GROUPCHANGE_REMOVE, &bob, 1, 0));
	assert_int_equal(ask(CHAT_STATE, BOB, 0, &out).status, ST_NOT_FOUND);
	r = ask(CHAT_STATE, CAROL, 0, &out);
	assert_int_equal(r.epoch, 2);
	assert_int_equal(groupstate_decode(&gs, r.records, r.records_len, &e), 0);
	assert_memory_equal(&gs, &known, sizeof gs);
	r = ask(CHAT_CHANGES, CAROL, 2, &out);
	assert_true(r.complete);
	in = cursor_of(r.records, r.records_len);
	assert_memory_equal(cursor_lv(&in, 4096, &len), made.data, made.len);
	assert_true(cursor_done(&in));
	assert_int_equal(ask(CHAT_RECORD, CAROL, 1, &out).n_records, 1);
	assert_int_equal(ask(CHAT_RECORD, CAROL, 99, &out).status, ST_NOT_FOUND);
	assert_int_equal(ask(CHAT_RECORD, DAVE, 1, &out).status, ST_NOT_FOUND);
	/* Its row cannot be read: that ends the replica, not the node. */
	row_del(w->m.store, T_GROUP, &(uint64_t){ __builtin_bswap64(GROUP) }, 8);
	assert_int_equal(ask(CHAT_STATE, CAROL, 0, &out).status, ST_NOT_FOUND);
	assert_int_equal(ask(CHAT_CHANGES, CAROL, 1, &out).status, ST_NOT_FOUND);
	buf_release(&out);
}

static int leave(void **state)
{
	(void)state;
	buf_release(&made);
	buf_release(&bytes);
	buf_release(&reply);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_group_is_what_its_changes_say),
		T(a_change_is_checked),
		T(sends_pass_the_checks_in_order),
		T(copies_come_exactly_once_and_in_order),
		T(another_history_is_no_repetition),
		T(a_full_mailbox_gets_a_pointer),
		T(a_lost_device_raises_the_epoch),
		T(a_new_holder_cannot_publish_keys_before_the_demotion),
		T(members_may_ask),
	};

	return cmocka_run_group_tests(tests, NULL, leave);
}
