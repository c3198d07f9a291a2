/* Three devices write to each other over a post that loses, doubles and swaps letters,
 * begin sessions at the same time or for no reason, and forget what they may forget.
 * Whatever arrives within the limits opens, once, and says what was written.
 *
 *   E2EE_SEED=17 E2EE_STEPS=1000000 build/release/tests/unit/test_sessions_chaos */
#include "tests/lib/e2ee_device.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

enum {
	PALS = 3,
	POST_MAX = 64,
	LATE = 8 /* deliveries that may overtake a letter: within 5 chains */
};

struct parcel {
	struct mail mail;
	char text[40];
	unsigned overtaken;
	bool again; /* a copy of one that was opened */
};

static struct pal pals[PALS];
static struct parcel post[POST_MAX]; /* in the order of sending */
static unsigned waiting;
static struct rand dice;
static unsigned long written, opened, doubled, lost, begun, crossed, beats;

static void take_out(unsigned i)
{
	waiting--;
	memmove(post + i, post + i + 1, (waiting - i) * sizeof *post);
}

static void write_letter(unsigned from, const char *text)
{
	struct pal *to[PALS_MAX];
	struct mail mails[PALS_MAX];
	struct err e;
	unsigned i, n = 0;
	int rv;

	for (i = 0; i < PALS; i++)
		if (i != from && (n == 0 || rand_below(&dice, 2)))
			to[n++] = &pals[i];
	if (n == 1 && rand_below(&dice, 2))
		to[0] = &pals[from ? 0 : PALS - 1];
	if (waiting + n > POST_MAX)
		return;
	for (i = 0; i < n; i++) {
		struct pal *p = &pals[from];
		struct session_set *s = &p->sessions[to[i]->number];
		enum session_set_status need = session_set_status(s, &p->self, &to[i]->peer,
								  p->now_ms);

		if (need != SESSIONS_READY || rand_below(&dice, 100) == 0) {
			if (pal_runs_low(to[i])) /* the shard tells it */
				pal_tend(to[i]);
			assert_int_equal(pal_begin(p, to[i], &e), 0);
			begun++;
		}
	}
	rv = pal_write(&pals[from], to, n, text, mails, &e);
	if (rv)
		fail_msg("%s", e.msg);
	for (i = 0; i < n; i++) {
		struct parcel *l = &post[waiting++];

		memset(l, 0, sizeof *l);
		l->mail = mails[i];
		snprintf(l->text, sizeof l->text, "%s", text ? text : "");
		written++;
	}
}

/* The letter stays in the post as a copy that must not open. */
static void open_letter(unsigned i)
{
	struct parcel *l = &post[i];
	struct pal *by = &pals[l->mail.to], *from = &pals[l->mail.from];
	struct envelope_plaintext o;
	struct err e;
	unsigned sessions = by->sessions[from->number].n, k;
	int rv = pal_read(by, from, &l->mail, &o, &e);

	if (l->again) {
		if (rv != ERR_REPEATED && rv != ERR_NO_SESSION && rv != ERR_CHECKSUM &&
		    rv != ERR_PREKEY)
			fail_msg("opened twice: %s, %s", l->text, err_name(rv));
		doubled++;
		mail_release(&l->mail);
		take_out(i);
		return;
	}
	if (rv)
		fail_msg("%s from %u to %u: %s (%s)", l->text, l->mail.from, l->mail.to,
			 err_name(rv), e.msg);
	assert_int_equal(o.content.len, strlen(l->text));
	assert_memory_equal(o.content.data, l->text, o.content.len);
	assert_int_equal(o.empty, l->text[0] == 0);
	prim_wipe_buf(&o.content);
	opened++;
	crossed += o.keyring_changed && sessions > 0;
	if (rand_below(&dice, 8) == 0) {
		l->again = true;
	} else {
		mail_release(&l->mail);
		take_out(i);
	}
	for (k = 0; k < waiting; k++)
		post[k].overtaken++;
	if (o.heartbeat) {
		write_letter(by->number, NULL);
		beats++;
	}
}

static void deliver(void)
{
	unsigned i = (unsigned)rand_below(&dice, waiting), k;

	if (i > 6)
		i = (unsigned)rand_below(&dice, 3);
	for (k = 0; k < waiting; k++)
		if (post[k].overtaken > LATE && !post[k].again) {
			i = k;
			break;
		}
	if (rand_below(&dice, 20) == 0) {
		lost += !post[i].again;
		mail_release(&post[i].mail);
		take_out(i);
	} else {
		open_letter(i);
	}
}

static void live_on(struct pal *p)
{
	keyring_delete_used(&p->keyring);
	p->now_ms += rand_below(&dice, KEYRING_DAY_MS / 4);
	pal_tend(p);
}

static void any_order_opens_once(void **state)
{
	const char *seed_text = getenv("E2EE_SEED"), *steps_text = getenv("E2EE_STEPS");
	uint64_t seed = seed_text ? strtoull(seed_text, NULL, 0) : rand_u64(&rand_real);
	unsigned long step, steps = steps_text ? strtoul(steps_text, NULL, 0) : 100000;
	char text[40];
	unsigned i;

	(void)state;
	print_message("E2EE_SEED=%" PRIu64 "\n", seed);
	rand_seeded(&dice, seed);
	for (i = 0; i < PALS; i++) {
		/* One of them knows suite 1 alone. */
		pal_init(&pals[i], i, i == 2 ? 1u << SUITE_CLASSIC : SUITES_ALL, seed);
		pals[i].lazy = true;
	}
	for (step = 0; step < steps; step++) {
		for (i = 0; i < PALS; i++) /* rows are written and read now and then */
			pals[i].lazy = rand_below(&dice, 16) != 0;
		if (waiting == 0 || (waiting < POST_MAX / 2 && rand_below(&dice, 2))) {
			snprintf(text, sizeof text, "letter %lu", step);
			write_letter((unsigned)rand_below(&dice, PALS), text);
		} else {
			deliver();
		}
		if (rand_below(&dice, 1000) == 0)
			live_on(&pals[rand_below(&dice, PALS)]);
	}
	while (waiting > 0)
		open_letter(0);
	print_message("written %lu, opened %lu, lost %lu, refused copies %lu, sessions "
		      "begun %lu, met another %lu, heartbeats %lu\n",
		      written, opened, lost, doubled, begun, crossed, beats);
	assert_int_equal(opened + lost, written);
	assert_true(steps < 10000 || (doubled > 0 && lost > 0 && crossed > 0));
	for (i = 0; i < PALS; i++)
		pal_release(&pals[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(any_order_opens_once),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
