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

	sleeper_place_cmd(&c, account, device, 1, where, (uint32_t)strlen(where), &out);
	return one(c);
}

static int told_all(uint64_t mark, const struct sleeper_told *t, unsigned n)
{
	struct cmd c;

	sleeper_told_begin(mark, &out);
	while (n--)
		sleeper_told_put(&out, t++);
	sleeper_told_end(&c, &out);
	return one(c).status;
}

static int told(struct sleeper_told t)
{
	t.account = BOB;
	t.device = t.device ? t.device : 1;
	return told_all(0, &t, 1);
}

static int dead_letter(uint32_t device, uint64_t n, const char *why)
{
	return told((struct sleeper_told){ .device = device,
					   .n = n,
					   .outcome = SLEEPER_DEAD,
					   .tries = 9,
					   .why = why,
					   .why_len = (uint32_t)strlen(why) });
}

static struct machine_sleeper sleeper(uint32_t device)
{
	struct machine_sleeper all[DEVICES_MAX];
	unsigned n = machine_sleepers(&w->m, BOB, all);

	while (n--)
		if (all[n].device == device)
			return all[n];
	return (struct machine_sleeper){ 0 };
}

static void marks(uint64_t mark, uint64_t end, uint64_t late)
{
	uint64_t m, e, l;

	assert_int_equal(machine_wake(&w->m, &m, &e, &l), mark < end || late);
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
	assert_memory_equal(machine_place(&w->m, BOB, 1, &len), "here", 4);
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
	sleeper_place_cmd(&c, BOB, 1, 2, "here", 4, &out); /* a token of another epoch */
	assert_int_equal(one(c).status, ST_DEVICE_REMOVED);
	assert_int_equal(ask("p", 1).status, ST_NOT_FOUND);
	assert_int_equal(place(BOB, 1, "here").status, ST_OK);
	assert_int_equal(ask("p", 1).records_len, SLEEPER_PLACE_HEAD + 4);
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
	assert_int_equal(told((struct sleeper_told){
				 .n = 1, .outcome = SLEEPER_LATE, .tries = 1, .newest = 1 }),
			 ST_OK);
	marks(0, 1, 1);
	assert_int_equal(dead_letter(2, 1, "refused"), ST_OK);
	assert_int_equal(one(device_remove(BOB, 1)).status, ST_OK);
	marks(0, 1, 0);
	assert_null(machine_place(&w->m, BOB, 1, &len));
	assert_int_equal(sleeper(1).device, 0);
	assert_int_equal(sleeper(2).n, 1);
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
	assert_null(machine_place(&w->m, BOB, 2, &len));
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
		told((struct sleeper_told){ .n = 2, .outcome = SLEEPER_WOKEN, .unread = 2 }),
		ST_OK);
	assert_int_equal(sleeper(1).n, 2);
	assert_int_equal(sleeper(1).woken_ms, 5000);
	assert_int_equal(sleeper(1).unread, 2);
	assert_int_equal(sleeper(1).cursor, 0);
	/* What a former leader says late takes nothing back. */
	assert_int_equal(told((struct sleeper_told){ .n = 1, .outcome = SLEEPER_WOKEN }), ST_OK);
	assert_int_equal(sleeper(1).n, 2);
	checkpoint();
	restart(true);
	assert_int_equal(sleeper(1).n, 2);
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
	assert_int_equal(told((struct sleeper_told){
				 .n = 1, .outcome = SLEEPER_GONE, .registered_ms = 2000 }),
			 ST_OK);
	assert_int_equal(sleeper(1).registered_ms, 3000);
	assert_int_equal(told((struct sleeper_told){
				 .n = 1, .outcome = SLEEPER_GONE, .registered_ms = 3000 }),
			 ST_OK);
	assert_int_equal(sleeper(1).device, 0);
	/* Of somebody who is not there any more. */
	assert_int_equal(dead_letter(1, 1, "late"), ST_OK);
	assert_int_equal(ask("d\0\0\0\0", 5).records_len, 4);
}

static void seen_late(void *arg, const struct machine_late *l)
{
	*(struct machine_late *)arg = *l;
}

static void test_dead_letters_are_bounded_and_come_back(void **state)
{
	struct machine_late l = { 0 };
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
	for (i = 0; i < SLEEPER_DEAD_MAX / 8; i++) {
		struct sleeper_told t[8];
		unsigned k;

		for (k = 0; k < 8; k++)
			t[k] = (struct sleeper_told){
				.account = BOB, .device = 2, .n = 1, .outcome = SLEEPER_DEAD
			};
		assert_int_equal(told_all(0, t, 8), ST_OK);
	}
	assert_int_equal(get_u64(ask("s", 1).records + 24), 1);
	assert_int_equal(dead_letter(1, 1, "no such topic"), ST_OK);
	assert_int_equal(get_u64(ask("s", 1).records + 24), 2);
	assert_int_equal(sleeper(1).n, 1);
	sleeper_retry_cmd(&c, ALICE, &out);
	assert_int_equal(one(c).n, 0);
	sleeper_retry_cmd(&c, BOB, &out);
	w->m.events = 0;
	r = one(c);
	assert_int_equal(r.n, 2);
	assert_true(w->m.events & EVENT_PUSH_DUE && w->m.events & EVENT_PUSH_REQUEUED);
	marks(0, 1, 2);
	assert_int_equal(sleeper(1).n, 0);
	assert_int_equal(get_u64(ask("s", 1).records + 24), 0);
	assert_int_equal(machine_late(&w->m, seen_late, &l, &e), 0);
	assert_int_equal(l.account, BOB);
	assert_int_equal(l.device, 2);
	assert_int_equal(l.n, 1);
	assert_int_equal(told((struct sleeper_told){ .n = 1, .outcome = SLEEPER_CAME }), ST_OK);
	assert_int_equal(
		told((struct sleeper_told){ .device = 2, .n = 1, .outcome = SLEEPER_WOKEN }),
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
	static const enum sleeper_call of[8] = {
		SLEEPER_SLEEPS, SLEEPER_LOUD,  SLEEPER_SLEEPS, SLEEPER_QUIET,
		SLEEPER_SLEEPS, SLEEPER_RINGS, SLEEPER_SLEEPS, SLEEPER_SLEEPS,
	};
	struct record r = { .key = BOB, .sender = ALICE, .n = 1 };

	(void)state;
	for (r.cls = 0; r.cls < 8; r.cls++)
		assert_int_equal(sleeper_call(&r), of[r.cls]);
	r.cls = 3;
	r.msg_flags = 4; /* urgent */
	assert_int_equal(sleeper_call(&r), SLEEPER_LOUD);
	r.msg_flags = 6; /* so says a stranger */
	assert_int_equal(sleeper_call(&r), SLEEPER_QUIET);
	r.cls = 1;
	assert_int_equal(sleeper_call(&r), SLEEPER_QUIET);
	r.msg_flags = 0;
	r.sender = BOB;
	assert_int_equal(sleeper_call(&r), SLEEPER_SLEEPS);
	r.cls = 7;
	r.headers = (const uint8_t *)"prekeys-low";
	r.headers_len = 11;
	assert_int_equal(sleeper_call(&r), SLEEPER_QUIET);
	r.n = 0;
	assert_int_equal(sleeper_call(&r), SLEEPER_SLEEPS);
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
