/* Whom an account knows, and what follows for what is sent to it; settings, profile and
 * state with their versions. */
#include "services/account/contact.h"
#include "services/chat/chat_fsm.h"
#include "tests/unit/services/fsm_fixture.h"

enum { CAROL = 33, REQUEST = 2 };

static struct result contact_by(uint64_t account, uint32_t device, struct contact_cmd x)
{
	struct buf b = BUF_INIT;
	struct result r;

	x.epoch = x.epoch ? x.epoch : 1;
	contact_encode(&b, &x);
	r = one((struct cmd){ .type = CMD_CONTACT,
			      .account = account,
			      .device = device,
			      .bytes = b.data,
			      .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	return r;
}

static struct result by_bob(struct contact_cmd x)
{
	return contact_by(BOB, 1, x);
}

static struct result relate(uint64_t other, uint32_t flags)
{
	return by_bob((struct contact_cmd){ .op = CONTACT_SET, .other = other, .flags = flags });
}

static struct result meet(uint64_t other)
{
	return by_bob((struct contact_cmd){ .op = CONTACT_AUTO_ACCEPT, .other = other });
}

static struct result choose(uint32_t settings, uint64_t expect)
{
	return by_bob((struct contact_cmd){
		.op = CONTACT_SETTINGS, .flags = settings, .expect = expect });
}

/* The answer stays in `answer`. */
static struct buf answer;

static struct result ask_as(uint64_t account, uint32_t device, const void *key, uint8_t n)
{
	struct query q = {
		.type = QUERY_CONTACT, .account = account, .device = device, .key_len = n
	};
	struct result r;
	struct err e;

	memcpy(q.key, key, n);
	assert_int_equal(run_query(&q, &r, &answer, &e), 0);
	return r;
}

static struct result ask(const void *key, uint8_t n)
{
	return ask_as(BOB, 1, key, n);
}

static struct result profile_for(uint64_t who)
{
	uint8_t key[9] = { CONTACT_QUERY_PROFILE };

	who = __builtin_bswap64(who);
	memcpy(key + 1, &who, 8);
	return ask_as(BOB, 0, key, 9);
}

/* ---- sends --------------------------------------------------------------------- */

static void sent(uint64_t seq, uint8_t cls, uint64_t n, uint32_t flags)
{
	struct cmd c = send_seq(seq);
	struct result r;

	c.send.cls = cls;
	r = one(c);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, n);
	assert_int_equal(record_at(r.offset).msg_flags, flags);
	assert_int_equal(record_at(r.offset).n, n);
}

static void test_accounts_without_rules(void **state)
{
	(void)state;
	people();
	sent(1, 1, 1, 0);
	assert_int_equal(meet(ALICE).status, ST_NOT_FOUND);
	sent(2, 1, 2, 0);
}

static void test_requests(void **state)
{
	(void)state;
	people();
	assert_int_equal(choose(0, 0).status, ST_OK);
	sent(1, 1, 1, REQUEST);
	sent(2, 2, 2, 0); /* a receipt, a group's key: not for people's eyes */
	sent(3, 4, 3, 0);
	sent(4, 5, 4, REQUEST);
	assert_int_equal(meet(ALICE).status, ST_OK);
	assert_true(meet(ALICE).dup);
	sent(5, 1, 5, 0);
	assert_int_equal(relate(ALICE, 0).status, ST_OK);
	sent(6, 1, 6, REQUEST);
	assert_int_equal(choose(SETTING_OPEN, 0).status, ST_OK);
	sent(7, 1, 7, 0);
}

/* Appended, acked, provable, and nobody sees it. */
static void test_blocked(void **state)
{
	struct result first, again;

	(void)state;
	people();
	sent(1, 1, 1, 0);
	assert_int_equal(relate(ALICE, CONTACT_BLOCKED).status, ST_OK);
	first = one(send_seq(2));
	assert_int_equal(first.status, ST_OK);
	assert_int_equal(first.n, 0);
	assert_int_equal(n_records(), 2);
	again = one(send_seq(2));
	same_ack(&again, &first);
	assert_int_equal(account_of(BOB, 1).inbox_end, 1);
	/* Writing to somebody does not unblock them. */
	assert_int_equal(meet(ALICE).status, ST_OK);
	assert_int_equal(one(send_seq(3)).n, 0);
	checkpoint();
	restart(true);
	assert_int_equal(one(send_seq(4)).n, 0);
	assert_int_equal(relate(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	sent(5, 1, 2, 0); /* numbers have no hole */
	assert_int_equal(choose(SETTING_NO_RECEIPTS, 0).status, ST_OK);
	sent(6, 2, 0, 0);
	sent(7, 1, 3, 0);
}

static void test_notes_to_self(void **state)
{
	struct cmd c = send_seq(1);

	(void)state;
	people();
	assert_int_equal(relate(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(relate(BOB, CONTACT_BLOCKED).status, ST_BAD_REQUEST);
	assert_int_equal(relate(0, CONTACT_BLOCKED).status, ST_BAD_REQUEST);
	c.send.from = BOB;
	assert_int_equal(one(c).n, 1);
	assert_int_equal(record_at(0).msg_flags, 0);
}

/* ---- contacts -------------------------------------------------------------------- */

static void test_many(void **state)
{
	struct result r;
	uint64_t i, last = 0;

	(void)state;
	people();
	/* Neither ascending nor descending. */
	for (i = 0; i < CONTACTS_ACCEPTED_MAX; i++) {
		struct buf b = BUF_INIT;
		struct contact_cmd x = { .op = CONTACT_SET,
					 .epoch = 1,
					 .flags = CONTACT_ACCEPTED,
					 .other = 1000 + i * 7919 % 100003 };

		contact_encode(&b, &x);
		add(&(struct cmd){ .type = CMD_CONTACT,
				   .account = BOB,
				   .device = 1,
				   .bytes = b.data,
				   .bytes_len = (uint32_t)b.len });
		buf_release(&b);
		if (w->n_batch == 500)
			batch();
	}
	assert_int_equal(w->n_batch, 0);
	assert_int_equal(relate(7, CONTACT_ACCEPTED).status, ST_CONTACTS_FULL);
	for (i = 0; i < CONTACTS_MAX - CONTACTS_ACCEPTED_MAX; i++) {
		if (i < 200) /* entries are few here */
			assert_int_equal(relate(200000 + i, CONTACT_BLOCKED).status, ST_OK);
	}
	r = ask("c", 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 8 + (CONTACTS_ACCEPTED_MAX + 200) * CONTACT_SIZE);
	for (i = 8; i < r.records_len; i += CONTACT_SIZE) {
		assert_true(get_u64(r.records + i) > last);
		last = get_u64(r.records + i);
	}
	/* One goes, another comes. */
	assert_int_equal(relate(1000, 0).status, ST_OK);
	assert_int_equal(relate(7, CONTACT_ACCEPTED).status, ST_OK);
	checkpoint();
	restart(true);
	r = ask("c", 1);
	assert_int_equal(get_u64(r.records + 8), 7);
}

static void test_versions(void **state)
{
	struct result r;

	(void)state;
	people();
	r = ask("s", 1);
	assert_int_equal(get_u64(r.records), 0);
	assert_int_equal(get_u32(r.records + 8), SETTING_OPEN);
	r = choose(SETTING_HIDE_PRESENCE, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, 2);
	assert_int_equal(choose(SETTING_HIDE_PRESENCE, 1).status, ST_OK); /* said twice */
	r = choose(0, 1);
	assert_int_equal(r.status, ST_IF_MATCH);
	assert_int_equal(r.n, 2);
	assert_int_equal(choose(0, 3).n, 3);
	r = by_bob((struct contact_cmd){
		.op = CONTACT_SET, .other = ALICE, .expect = 9, .flags = CONTACT_BLOCKED });
	assert_int_equal(r.status, ST_IF_MATCH);
	r = by_bob((struct contact_cmd){
		.op = CONTACT_SET, .other = ALICE, .expect = r.n + 1, .flags = CONTACT_BLOCKED });
	assert_int_equal(r.status, ST_OK);
}

static void test_only_its_devices(void **state)
{
	struct contact_cmd x = { .op = CONTACT_SETTINGS, .flags = SETTING_HIDE_PRESENCE };

	(void)state;
	people();
	assert_int_equal(contact_by(BOB, 2, x).status, ST_DEVICE_REMOVED);
	assert_int_equal(contact_by(NOBODY, 1, x).status, ST_DEVICE_REMOVED);
	x.epoch = 2;
	assert_int_equal(contact_by(BOB, 1, x).status, ST_DEVICE_REMOVED);
	x.epoch = 1;
	assert_int_equal(one(device_remove(BOB, 1)).status, ST_OK);
	assert_int_equal(contact_by(BOB, 1, x).status, ST_DEVICE_REMOVED);
	assert_int_equal(ask("s", 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(ask_as(NOBODY, 1, "s", 1).status, ST_NOT_FOUND);
}

static void test_last_seen(void **state)
{
	uint32_t settings;
	uint64_t seen;

	(void)state;
	people();
	assert_int_equal(relate(ALICE, CONTACT_ACCEPTED).status, ST_OK);
	w->time_ms = 77000;
	assert_int_equal(by_bob((struct contact_cmd){ .op = CONTACT_SEEN }).status, ST_OK);
	assert_int_equal(contact_lookup(&w->m, BOB, ALICE, &settings, &seen), CONTACT_ACCEPTED);
	assert_int_equal(seen, 77000);
	assert_int_equal(settings, 0);
	assert_int_equal(choose(SETTING_HIDE_PRESENCE, 0).status, ST_OK);
	assert_int_equal(by_bob((struct contact_cmd){ .op = CONTACT_SEEN }).status, ST_OK);
	assert_int_equal(contact_lookup(&w->m, BOB, CAROL, &settings, &seen), 0);
	assert_int_equal(seen, 0);
}

/* ---- what is sealed ----------------------------------------------------------------- */

static struct result profile(const char *text, uint64_t expect)
{
	return by_bob((struct contact_cmd){ .op = CONTACT_PROFILE,
					    .expect = expect,
					    .bytes = (const uint8_t *)text,
					    .bytes_len = (uint32_t)strlen(text) });
}

static void test_profile(void **state)
{
	static char big[CONTACT_PROFILE_MAX + 2];
	struct result r;

	(void)state;
	people();
	assert_int_equal(profile_for(ALICE).status, ST_NOT_FOUND);
	assert_int_equal(profile("one", 2).status, ST_IF_MATCH);
	assert_int_equal(profile("one", 1).n, 1);
	assert_int_equal(profile("two", 1).status, ST_IF_MATCH);
	assert_int_equal(profile("longer than one", 2).n, 2);
	r = profile_for(ALICE);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 8 + 15);
	assert_memory_equal(r.records + 8, "longer than one", 15);
	assert_int_equal(relate(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(profile_for(ALICE).status, ST_NOT_FOUND);
	assert_int_equal(profile_for(CAROL).status, ST_OK);
	memset(big, 'x', CONTACT_PROFILE_MAX + 1);
	assert_int_equal(profile(big, 0).status, ST_TOO_LARGE);
	big[CONTACT_PROFILE_MAX] = 0;
	assert_int_equal(profile(big, 0).status, ST_OK);
	assert_int_equal(profile("", 0).n, 4);
	assert_int_equal(profile_for(CAROL).status, ST_NOT_FOUND);
	assert_int_equal(profile("again", 1).n, 5); /* there is none: as good as new */
}

static uint8_t blob[CONTACT_STATE_MAX + 1];

static struct result part(uint64_t upload, uint64_t i, size_t bytes, uint8_t salt)
{
	size_t at = i * CONTACT_PART_MAX, k;
	size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;

	for (k = 0; k < n; k++)
		blob[at + k] = (uint8_t)((at + k) * 31 >> 3 ^ salt);
	return by_bob((struct contact_cmd){ .op = CONTACT_PART,
					    .upload = upload,
					    .n = i,
					    .bytes = blob + at,
					    .bytes_len = (uint32_t)n });
}

static struct result upload(uint64_t id, size_t bytes, uint64_t expect)
{
	uint64_t i;

	for (i = 0; i * CONTACT_PART_MAX < bytes; i++)
		assert_int_equal(part(id, i, bytes, (uint8_t)id).status, ST_OK);
	return by_bob((struct contact_cmd){
		.op = CONTACT_STATE, .upload = id, .n = bytes, .expect = expect });
}

static void holds(uint64_t version, size_t bytes)
{
	size_t at;

	for (at = 0; at < bytes; at += CONTACT_PART_MAX) {
		uint8_t key[2] = { CONTACT_QUERY_STATE, (uint8_t)(at / CONTACT_PART_MAX) };
		size_t n = bytes - at < CONTACT_PART_MAX ? bytes - at : CONTACT_PART_MAX;
		struct result r = ask(key, 2);

		assert_int_equal(r.status, ST_OK);
		assert_int_equal(get_u64(r.records), version);
		assert_int_equal(get_u32(r.records + 8), bytes);
		assert_int_equal(r.records_len, 12 + n);
		assert_memory_equal(r.records + 12, blob + at, n);
	}
}

static bool count(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	(void)key;
	(void)klen;
	(void)val;
	(void)len;
	++*(unsigned *)arg;
	return true;
}

static unsigned n_rows(unsigned table)
{
	unsigned n = 0;
	struct err e;

	assert_int_equal(row_walk(w->m.store, table, count, &n, &e), 0);
	return n;
}

static void test_state(void **state)
{
	struct result r;

	(void)state;
	people();
	assert_int_equal(ask("t\0", 2).status, ST_NOT_FOUND);
	assert_int_equal(upload(5, CONTACT_STATE_MAX, 1).n, 1);
	holds(1, CONTACT_STATE_MAX);
	assert_int_equal(n_rows(T_STATE_PART), CONTACT_PARTS);
	/* The commit whose answer was lost. */
	r = by_bob((struct contact_cmd){
		.op = CONTACT_STATE, .upload = 5, .expect = 1, .n = CONTACT_STATE_MAX });
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.n, 1);
	assert_int_equal(upload(6, 100, 1).status, ST_IF_MATCH);
	assert_int_equal(upload(7, 60000, 2).n, 2);
	assert_int_equal(n_rows(T_STATE_PART), 2);
	checkpoint();
	restart(true);
	holds(2, 60000);
	assert_int_equal(upload(8, 0, 0).n, 3);
	assert_int_equal(n_rows(T_STATE_PART), 0);
	assert_int_equal(ask("t\0", 2).status, ST_NOT_FOUND);
	assert_int_equal(by_bob((struct contact_cmd){ .op = CONTACT_STATE,
						      .upload = 9,
						      .n = CONTACT_STATE_MAX + 1 })
				 .status,
			 ST_TOO_LARGE);
}

/* Two devices at one time: one of them wins, whole. */
static void test_two_uploads(void **state)
{
	(void)state;
	people();
	assert_int_equal(part(1, 0, 60000, 1).status, ST_OK);
	assert_int_equal(part(2, 0, 60000, 2).status, ST_OK);
	assert_int_equal(part(1, 1, 60000, 1).status, ST_CHANGED);
	assert_int_equal(
		by_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 1, .n = 60000 }).status,
		ST_CHANGED);
	assert_int_equal(
		by_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 2, .n = 60000 }).status,
		ST_BAD_REQUEST); /* its second part is not there */
	assert_int_equal(part(2, 1, 60000, 2).status, ST_OK);
	assert_int_equal(
		by_bob((struct contact_cmd){ .op = CONTACT_STATE, .upload = 2, .n = 60000 }).n, 1);
	holds(1, 60000);
	assert_int_equal(by_bob((struct contact_cmd){ .op = CONTACT_PART,
						      .upload = 3,
						      .n = CONTACT_PARTS,
						      .bytes = blob,
						      .bytes_len = 1 })
				 .status,
			 ST_BAD_REQUEST);
}

/* ---- the end of an account, and its next owner ------------------------------------------ */

static void test_erased(void **state)
{
	struct cmd c = { .type = CMD_RETAIN };

	(void)state;
	people();
	assert_int_equal(relate(ALICE, CONTACT_BLOCKED).status, ST_OK);
	assert_int_equal(profile("one", 1).n, 1);
	assert_int_equal(upload(5, 70000, 1).n, 1);
	c.retain = (struct cmd_retain){ .op = RETAIN_ERASE };
	c.account = BOB;
	assert_int_equal(one(c).status, ST_OK);
	assert_int_equal(n_rows(T_CONTACTS), 0);
	assert_int_equal(n_rows(T_PROFILE), 0);
	assert_int_equal(n_rows(T_STATE), 0);
	assert_int_equal(n_rows(T_STATE_PART), 0);
	assert_int_equal(profile_for(CAROL).status, ST_NOT_FOUND);
	assert_int_equal(relate(CAROL, 0).status, ST_DEVICE_REMOVED);
}

int main(void)
{
	/* clang-format off */
	const struct CMUnitTest tests[] = {
		T(accounts_without_rules), T(requests), T(blocked), T(notes_to_self),
		T(many), T(versions), T(only_its_devices), T(last_seen), T(profile),
		T(state), T(two_uploads), T(erased),
	};
	/* clang-format on */

	return cmocka_run_group_tests(tests, NULL, NULL);
}
