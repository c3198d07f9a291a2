/* Rows of devices that can be woken: places come and go with their devices, and what the
 * leader says of wake-ups is kept where the next one finds it. */
#include "base/cursor.h"
#include "push/command.h"
#include "push/fsm.h"
#include "services/events.h"
#include "tests/unit/services/fsm_fixture.h"

static struct buf out;

static struct result place(uint64_t account, uint32_t device, const char *where)
{
	struct cmd c;

	push_register_cmd(&c, account, device, 1, where, (uint32_t)strlen(where), &out);
	return one(c);
}

static int told_all(uint64_t mark, const struct push_report *t, unsigned n)
{
	struct cmd c;

	push_progress_begin(mark, &out);
	while (n--)
		push_progress_add(&out, t++);
	push_progress_end(&c, &out);
	return one(c).status;
}

static int told(struct push_report t)
{
	t.account = BOB;
	t.device = t.device ? t.device : 1;
	return told_all(0, &t, 1);
}

static int dead_letter(uint32_t device, uint64_t n, const char *why)
{
	return told((struct push_report){ .device = device,
					  .seq = n,
					  .outcome = PUSH_REPORT_ABANDONED,
					  .attempts = 9,
					  .reason = why,
					  .reason_len = (uint32_t)strlen(why) });
}

static struct push_device sleeper(uint32_t device)
{
	struct push_device all[DEVICES_MAX];
	unsigned n = push_fsm_devices(&w->m, BOB, all);

	while (n--)
		if (all[n].device == device)
			return all[n];
	return (struct push_device){ 0 };
}

static void marks(uint64_t mark, uint64_t end, uint64_t late)
{
	uint64_t m, e, l;

	assert_int_equal(push_fsm_backlog(&w->m, &m, &e, &l), mark < end || late);
	assert_int_equal(m, mark);
	assert_int_equal(e, end);
	assert_int_equal(l, late);
}

static struct result ask(const void *key, uint8_t len)
{
	struct query q = { .type = QUERY_PUSH, .account = BOB, .device = 1, .key_len = len };
	struct result r;
	struct err e;

	memcpy(q.key, key, len);
	assert_int_equal(run_query(&q, &r, &out, &e), 0);
	return r;
}

/* ---- places ---------------------------------------------------------------------- */

static void test_a_place_makes_records_due(void **state)
{
	uint32_t len;

	(void)state;
	people();
	assert_int_equal(one(send_seq(1)).status, ST_OK);
	marks(0, 0, 0);
	assert_int_equal(place(BOB, 1, "here").n, 1);
	assert_memory_equal(push_fsm_endpoint(&w->m, BOB, 1, &len), "here", 4);
	assert_int_equal(len, 4);
	w->m.events = 0;
	assert_int_equal(one(send_seq(2)).status, ST_OK);
	assert_true(w->m.events & EVENT_PUSH_DUE);
	assert_int_equal(one(send_seq(3)).status, ST_OK);
	marks(1, 3, 0);
	/* Nobody to wake: its sender. */
	assert_int_equal(one(own_copy(4, 1)).status, ST_OK);
	marks(1, 3, 0);
	assert_int_equal(told_all(3, NULL, 0), ST_OK);
	marks(3, 3, 0);
	assert_int_equal(told_all(4, NULL, 0), ST_BAD_REQUEST);
	assert_int_equal(one(send_seq(5)).status, ST_GAP);
	assert_int_equal(one(send_after(5, 3)).status, ST_OK);
	marks(4, 5, 0); /* not what lies between */
}

static void test_only_the_device_itself_registers(void **state)
{
	struct cmd c;

	(void)state;
	people();
	assert_int_equal(place(BOB, 2, "here").status, ST_DEVICE_REMOVED);
	assert_int_equal(place(NOBODY, 1, "here").status, ST_DEVICE_REMOVED);
	push_register_cmd(&c, BOB, 1, 2, "here", 4, &out); /* a token of another epoch */
	assert_int_equal(one(c).status, ST_DEVICE_REMOVED);
	assert_int_equal(ask("p", 1).status, ST_NOT_FOUND);
	assert_int_equal(place(BOB, 1, "here").status, ST_OK);
	assert_int_equal(ask("p", 1).records_len, PUSH_ENDPOINT_HEADER_LEN + 4);
	assert_int_equal(ask("x", 1).status, ST_BAD_REQUEST);
}

static void test_places_go_with_their_devices(void **state)
{
	uint32_t len;

	(void)state;
	people();
	assert_int_equal(one(device_add(BOB)).status, ST_OK);
	assert_int_equal(place(BOB, 1, "one").status, ST_OK);
	assert_int_equal(place(BOB, 2, "two").status, ST_OK);
	assert_int_equal(one(send_seq(1)).status, ST_OK);
	assert_int_equal(
		told((struct push_report){
			.seq = 1, .outcome = PUSH_REPORT_RETRY, .attempts = 1, .newest = 1 }),
		ST_OK);
	marks(0, 1, 1);
	assert_int_equal(dead_letter(2, 1, "refused"), ST_OK);
	assert_int_equal(one(device_remove(BOB, 1)).status, ST_OK);
	marks(0, 1, 0);
	assert_null(push_fsm_endpoint(&w->m, BOB, 1, &len));
	assert_int_equal(sleeper(1).device, 0);
	assert_int_equal(sleeper(2).notified_seq, 1);
	assert_int_equal(place(BOB, 2, "").status, ST_OK); /* it takes it back */
	assert_int_equal(ask("d\0\0\0\0", 5).records_len, 4);
	assert_int_equal(told_all(1, NULL, 0), ST_OK);
	assert_int_equal(one(send_seq(2)).status, ST_OK);
	marks(1, 1, 0);
	assert_int_equal(place(BOB, 2, "again").status, ST_OK);
	assert_int_equal(one((struct cmd){ .type = CMD_RETAIN,
					   .account = BOB,
					   .retain = { .op = RETAIN_ERASE } })
				 .status,
			 ST_OK);
	assert_null(push_fsm_endpoint(&w->m, BOB, 2, &len));
	assert_int_equal(sleeper(2).device, 0);
}

/* ---- outcomes ------------------------------------------------------------------------ */

static void test_woken_is_kept(void **state)
{
	(void)state;
	people();
	assert_int_equal(place(BOB, 1, "here").status, ST_OK);
	assert_int_equal(one(send_seq(1)).status, ST_OK);
	assert_int_equal(one(send_seq(2)).status, ST_OK);
	w->time_ms = 5000;
	assert_int_equal(
		told((struct push_report){ .seq = 2, .outcome = PUSH_REPORT_SENT, .unread = 2 }),
		ST_OK);
	assert_int_equal(sleeper(1).notified_seq, 2);
	assert_int_equal(sleeper(1).notified_ms, 5000);
	assert_int_equal(sleeper(1).unread, 2);
	assert_int_equal(sleeper(1).cursor, 0);
	/* What a former leader says late takes nothing back. */
	assert_int_equal(told((struct push_report){ .seq = 1, .outcome = PUSH_REPORT_SENT }),
			 ST_OK);
	assert_int_equal(sleeper(1).notified_seq, 2);
	checkpoint();
	restart(true);
	assert_int_equal(sleeper(1).notified_seq, 2);
	assert_int_equal(one(cursor_to(BOB, 1, 2)).status, ST_OK);
	assert_int_equal(sleeper(1).cursor, 2);
}

static void test_a_place_that_is_gone(void **state)
{
	(void)state;
	people();
	w->time_ms = 2000;
	assert_int_equal(place(BOB, 1, "old").status, ST_OK);
	w->time_ms = 3000;
	assert_int_equal(place(BOB, 1, "new").status, ST_OK);
	assert_int_equal(told((struct push_report){
				 .seq = 1, .outcome = PUSH_REPORT_GONE, .registered_ms = 2000 }),
			 ST_OK);
	assert_int_equal(sleeper(1).registered_ms, 3000);
	assert_int_equal(told((struct push_report){
				 .seq = 1, .outcome = PUSH_REPORT_GONE, .registered_ms = 3000 }),
			 ST_OK);
	assert_int_equal(sleeper(1).device, 0);
	/* Of somebody who is not there any more. */
	assert_int_equal(dead_letter(1, 1, "late"), ST_OK);
	assert_int_equal(ask("d\0\0\0\0", 5).records_len, 4);
}

static void seen_late(void *arg, const struct push_retry *l)
{
	*(struct push_retry *)arg = *l;
}

static void test_dead_letters_are_bounded_and_come_back(void **state)
{
	struct push_retry l = { 0 };
	struct err e;
	struct result r;
	struct cmd c;
	unsigned i;

	(void)state;
	people();
	assert_int_equal(one(device_add(BOB)).status, ST_OK);
	assert_int_equal(place(BOB, 1, "one").status, ST_OK);
	assert_int_equal(place(BOB, 2, "two").status, ST_OK);
	assert_int_equal(one(send_seq(1)).status, ST_OK);
	/* One a device, and the newest ones of all. */
	assert_int_equal(dead_letter(1, 1, "no such topic"), ST_OK);
	for (i = 0; i < PUSH_DEAD_LETTERS_MAX / 8; i++) {
		struct push_report t[8];
		unsigned k;

		for (k = 0; k < 8; k++)
			t[k] = (struct push_report){ .account = BOB,
						     .device = 2,
						     .seq = 1,
						     .outcome = PUSH_REPORT_ABANDONED };
		assert_int_equal(told_all(0, t, 8), ST_OK);
	}
	assert_int_equal(get_u64(ask("s", 1).records + 24), 1);
	assert_int_equal(dead_letter(1, 1, "no such topic"), ST_OK);
	assert_int_equal(get_u64(ask("s", 1).records + 24), 2);
	assert_int_equal(sleeper(1).notified_seq, 1);
	push_requeue_cmd(&c, ALICE, &out);
	assert_int_equal(one(c).n, 0);
	push_requeue_cmd(&c, BOB, &out);
	w->m.events = 0;
	r = one(c);
	assert_int_equal(r.n, 2);
	assert_true(w->m.events & EVENT_PUSH_DUE && w->m.events & EVENT_PUSH_REQUEUED);
	marks(0, 1, 2);
	assert_int_equal(sleeper(1).notified_seq, 0);
	assert_int_equal(get_u64(ask("s", 1).records + 24), 0);
	assert_int_equal(push_fsm_list_retries(&w->m, seen_late, &l, &e), 0);
	assert_int_equal(l.account, BOB);
	assert_int_equal(l.device, 2);
	assert_int_equal(l.seq, 1);
	assert_int_equal(told((struct push_report){ .seq = 1, .outcome = PUSH_REPORT_CANCELLED }),
			 ST_OK);
	assert_int_equal(
		told((struct push_report){ .device = 2, .seq = 1, .outcome = PUSH_REPORT_SENT }),
		ST_OK);
	marks(0, 1, 0);
}

static void test_malformed_commands(void **state)
{
	static const char *const bad[] = {
		"", "\4", "\1", "\2", "\3x", "\2\0x", "\2\0\1\0\0\0\0\0\0\0\1\11\1"
	};
	unsigned i;

	(void)state;
	people();
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++)
		assert_int_equal(one((struct cmd){ .type = CMD_PUSH,
						   .account = BOB,
						   .device = 1,
						   .bytes = (const uint8_t *)bad[i],
						   .bytes_len = (uint32_t)strlen(bad[i]) })
					 .status,
				 ST_BAD_REQUEST);
}

/* ---- what wakes ------------------------------------------------------------------------ */

static void test_what_wakes(void **state)
{
	static const enum push_priority of[8] = {
		PUSH_PRIORITY_NONE, PUSH_PRIORITY_HIGH, PUSH_PRIORITY_NONE, PUSH_PRIORITY_LOW,
		PUSH_PRIORITY_NONE, PUSH_PRIORITY_CALL, PUSH_PRIORITY_NONE, PUSH_PRIORITY_NONE,
	};
	struct record r = { .key = BOB, .sender = ALICE, .n = 1 };

	(void)state;
	for (r.cls = 0; r.cls < 8; r.cls++)
		assert_int_equal(push_priority_of(&r), of[r.cls]);
	r.cls = 3;
	r.msg_flags = 4; /* urgent */
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_HIGH);
	r.msg_flags = 6; /* so says a stranger */
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.cls = 1;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.msg_flags = 0;
	r.sender = BOB;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_NONE);
	r.cls = 7;
	r.headers = (const uint8_t *)"prekeys-low";
	r.headers_len = 11;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_LOW);
	r.n = 0;
	assert_int_equal(push_priority_of(&r), PUSH_PRIORITY_NONE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_place_makes_records_due),	 T(only_the_device_itself_registers),
		T(places_go_with_their_devices), T(woken_is_kept),
		T(a_place_that_is_gone),	 T(dead_letters_are_bounded_and_come_back),
		T(malformed_commands),		 T(what_wakes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
