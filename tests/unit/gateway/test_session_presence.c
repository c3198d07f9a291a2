/* Signals, presence and watch lists through a session, and whom writing accepts. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "services/account/contact.h"
#include "gateway/auto_accept.h"
#include "tests/unit/gateway/session_client.h"

enum { CAROL = 0xca201 };

/* ---- signals --------------------------------------------------------------------- */

static void signal_of(struct wire *w, const char *kind, size_t bytes, uint64_t ttl)
{
	static uint8_t body[2000] = "sealed";

	wire_start(w, WIRE_SIGNAL);
	wire_set(w, W_TO, BOB);
	wire_puts(w, W_KIND, kind);
	wire_put(w, W_BODY, body, (uint32_t)bytes);
	wire_set(w, W_TTL, ttl);
}

static void a_signal_comes_out_as_it_went_in(void **state)
{
	struct world *d = *state;
	struct ephemeral x;
	struct wire w, *got;

	live(d, 1);
	signal_of(&w, "typing", 1024, 6);
	wire_set(&w, W_DEV, 3);
	say(d, &w);
	assert_int_equal(d->whispers, 1);
	assert_int_equal(d->whisper.kind, EPHEMERAL_SIGNAL);
	assert_int_equal(d->whisper.to, BOB);
	assert_int_equal(d->whisper.to_device, 3);
	assert_int_equal(d->whisper.from, ANN);
	assert_int_equal(d->whisper.from_device, 1);
	expect_nothing(d);
	/* As if it were the recipient's. */
	x = d->whisper;
	x.from = BOB;
	x.from_device = 9;
	deliver_signal(d, &x);
	got = expect(d, WIRE_SIGNAL);
	assert_int_equal(got->u[W_FROM], BOB);
	assert_int_equal(got->u[W_DEV], 9);
	assert_int_equal(got->u[W_TO], ANN);
	assert_int_equal(got->u[W_TTL], 6);
	assert_int_equal(got->b[W_BODY].n, 1024);
	assert_memory_equal(got->b[W_BODY].p, "sealed", 6);
	assert_int_equal(got->b[W_KIND].n, 6);
	assert_false(wire_has(got, W_GROUP));
	/* Bytes that no gateway makes. */
	x.len = 3;
	deliver_signal(d, &x);
	expect_nothing(d);
}

static void signals_have_limits(void **state)
{
	struct world *d = *state;
	struct wire w;
	unsigned i;

	live(d, 1);
	signal_of(&w, "typing", 1025, 6);
	say(d, &w);
	expect_error(d, "bad-request", NONE, 0);
	signal_of(&w, "typing", 10, 61);
	say(d, &w);
	expect_error(d, "bad-request", NONE, 0);
	assert_int_equal(d->whispers, 0);
	signal_of(&w, "ice", 10, 60);
	for (i = 0; i < 100; i++)
		say(d, &w);
	assert_int_equal(d->whispers, 60);
	pass(d, 2000);
	for (i = 0; i < 100; i++)
		say(d, &w);
	assert_int_equal(d->whispers, 62);
	expect_nothing(d);
	assert_int_equal(d->s.state, SESSION_LIVE);
}

/* ---- presence ----------------------------------------------------------------------- */

static void put_here(struct world *d, bool here)
{
	struct wire w;

	wire_start(&w, WIRE_PRESENCE);
	wire_set(&w, W_PRESENCE, here);
	say(d, &w);
}

static void watch(struct world *d, uint64_t id, const uint64_t *accounts, unsigned n)
{
	struct buf b = BUF_INIT;
	struct wire w;

	wire_make_array(&b, n);
	while (n--)
		wire_make_id(&b, *accounts++);
	wire_start(&w, WIRE_WATCH);
	wire_set(&w, W_ID, id);
	wire_put(&w, W_ACCOUNTS, b.data, b.len);
	say(d, &w);
	buf_release(&b);
}

static void answer_here(struct world *d, uint64_t who, bool here, uint32_t last)
{
	uint8_t bytes[5] = { here };
	struct ephemeral x = { .kind = EPHEMERAL_PRESENCE,
			       .to = ANN,
			       .to_device = 1,
			       .from = who,
			       .bytes = bytes,
			       .len = sizeof bytes };

	put_u32(bytes + 1, last);
	deliver_signal(d, &x);
}

static void a_new_leader_is_told_who_is_here(void **state)
{
	struct world *d = *state;

	live(d, 1);
	put_here(d, true);
	assert_true(d->here);
	d->here = false;
	sub_end(d, ERR_NOT_LEADER);
	pass(d, 500);
	start(d, 0, 0, 1);
	assert_true(d->here);
	put_here(d, false);
	assert_false(d->here);
	expect_nothing(d);
}

static void who_is_watched_is_told_when_it_changes(void **state)
{
	static const uint64_t who[] = { BOB, ANN, 0, CAROL };
	struct world *d = *state;
	struct wire *w;

	live(d, 1);
	watch(d, 7, who, 4);
	assert_int_equal(expect(d, WIRE_OK)->u[W_ID], 7);
	assert_int_equal(d->whispers, 2);
	assert_int_equal(d->whisper.kind, EPHEMERAL_PRESENCE_REQUEST);
	assert_int_equal(d->whisper.to, CAROL);
	assert_int_equal(d->whisper.from, ANN);
	assert_int_equal(d->whisper.from_device, 1);
	answer_here(d, BOB, true, 0);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_FROM], BOB);
	assert_int_equal(w->u[W_PRESENCE], 1);
	assert_false(wire_has(w, W_LAST));
	answer_here(d, BOB, true, 0);
	answer_here(d, 5, true, 0); /* nobody asked */
	expect_nothing(d);
	pass(d, 10000);
	assert_int_equal(d->whispers, 4);
	answer_here(d, BOB, false, 28000000);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_PRESENCE], 0);
	assert_int_equal(w->u[W_LAST], 28000000);
	watch(d, 8, NULL, 0);
	expect(d, WIRE_OK);
	answer_here(d, BOB, true, 0);
	pass(d, 20000);
	assert_int_equal(d->whispers, 4);
	expect_nothing(d);
}

/* It hides now, or its shard has no leader: the client must not believe that it is here
 * for ever. */
static void who_does_not_answer_is_away(void **state)
{
	static const uint64_t who[] = { BOB };
	struct world *d = *state;
	struct wire *w;

	live(d, 1);
	watch(d, 7, who, 1);
	expect(d, WIRE_OK);
	answer_here(d, BOB, true, 0);
	expect(d, WIRE_PRESENCE);
	pass(d, 30000);
	expect_nothing(d);
	pass(d, 10000);
	w = expect(d, WIRE_PRESENCE);
	assert_int_equal(w->u[W_PRESENCE], 0);
	assert_false(wire_has(w, W_LAST));
	pass(d, 40000);
	expect_nothing(d);
}

/* ---- whom writing accepts -------------------------------------------------------------- */

static bool told(struct world *d, unsigned i, enum contact_op op, uint64_t other)
{
	const struct asked *a = &d->asked[i];
	struct contact_cmd x;

	assert_true(i < d->n_asked);
	assert_false(a->is_query);
	assert_int_equal(a->cmd.type, CMD_CONTACT);
	assert_int_equal(a->shard, ANN % 16);
	assert_int_equal(a->cmd.account, ANN);
	assert_int_equal(a->cmd.device, 1);
	assert_true(contact_decode(&x, a->cmd.bytes, a->cmd.bytes_len));
	assert_int_equal(x.epoch, 1);
	return x.op == op && x.other == other;
}

static void writing_to_somebody_accepts_them(void **state)
{
	struct world *d = *state;
	struct wire w;

	d->env.auto_accept = xcalloc(1, sizeof *d->env.auto_accept);
	live(d, 1);
	send_one(d, 2, 7, 0);
	assert_int_equal(d->n_asked, 2);
	assert_true(told(d, 1, CONTACT_AUTO_ACCEPT, BOB));
	appended(d, 0, 50, 3);
	expect(d, WIRE_ACK); /* waits for nothing */
	answer_status(d, 0, ST_OK);
	send_one(d, 3, 8, 7);
	assert_int_equal(d->n_asked, 1);
	appended(d, 0, 51, 4);
	expect(d, WIRE_ACK);
	/* A receipt accepts nobody. */
	auto_accept_invalidate(d->env.auto_accept, ANN, BOB);
	send_start(&w, 4, 9, 8);
	wire_set(&w, W_CLASS, 2);
	say(d, &w);
	assert_int_equal(d->n_asked, 1);
	appended(d, 0, 52, 5);
	expect(d, WIRE_ACK);
	/* When the app leaves the screen, that is written down. */
	put_here(d, true);
	assert_int_equal(d->n_asked, 0);
	put_here(d, false);
	assert_true(told(d, 0, CONTACT_SEEN, 0));
	answer_status(d, 0, ST_NOT_FOUND);
	/* The account has no rules: nothing more is told. */
	send_one(d, 5, 10, 9);
	assert_int_equal(d->n_asked, 1);
	appended(d, 0, 53, 6);
	expect(d, WIRE_ACK);
	session_release(&d->s);
	assert_int_equal(d->n_asked, 0);
	free(d->env.auto_accept);
	d->env.auto_accept = NULL;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_signal_comes_out_as_it_went_in),
		J(a_signal_comes_out_as_it_went_in),
		T(signals_have_limits),
		T(a_new_leader_is_told_who_is_here),
		T(who_is_watched_is_told_when_it_changes),
		J(who_is_watched_is_told_when_it_changes),
		T(who_does_not_answer_is_away),
		T(writing_to_somebody_accepts_them),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
