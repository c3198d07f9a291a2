/* Setup, teardown and helpers that send client frames, shared by the session unit tests. */
#ifndef QUIPU_TESTS_UNIT_GATEWAY_SESSION_CLIENT_H
#define QUIPU_TESTS_UNIT_GATEWAY_SESSION_CLIENT_H

#include "tests/lib/session_fixture.h"

static inline int setup_as(void **state, enum wire_format format)
{
	struct session_fixture *d = calloc(1, sizeof *d);

	current_fixture = d;
	d->clock = (struct clock){ fake_mono_us, fake_wall_ms, NULL };
	d->now_us = 50000000;
	d->wall_ms = 1700000000000;
	d->armed_ms = UINT64_MAX;
	d->format = format;
	rand_seeded(&d->rand, 7);
	router_init(&d->router, NULL, &d->clock, &d->rand);
	d->env = (struct session_env){
		.router = &d->router,
		.clock = &d->clock,
		.rand = &d->rand,
		.verify = fake_verify_token,
		.hello_timeout_ms = 5000,
		.heartbeat_s = 60,
		.window_max = 1024,
		.cluster_epoch = 1,
	};
	session_init(&d->s, &d->env, format, &fake_io, d);
	d->armed_ms = session_deadline_ms(&d->s);
	*state = d;
	return 0;
}

static inline int setup(void **state)
{
	return setup_as(state, WIRE_CBOR);
}

static inline int setup_json(void **state)
{
	return setup_as(state, WIRE_JSON);
}

static inline int teardown(void **state)
{
	struct session_fixture *d = *state;
	unsigned i;

	session_release(&d->s);
	session_release(&d->s); /* must be idempotent */
	assert_null(d->sub);
	assert_int_equal(d->env.live, 0);
	while (d->n_calls) /* cursor commands that outlive the session */
		complete_call_with_status(d, 0, ST_OK);
	assert_int_equal(d->router.n_open, 0);
	assert_int_equal(d->router.bytes, 0);
	router_release(&d->router);
	for (i = 0; i < d->n_frames; i++)
		buf_release(&d->frames[i]);
	buf_release(&d->scratch);
	buf_release(&d->env.scratch);
	free(d);
	return 0;
}

/* ---- Client frames ----------------------------------------------------------------------- */

#define NONE UINT64_MAX

static inline void token_text(char text[96], uint64_t account, uint32_t device, uint32_t epoch,
			      uint64_t ttl_s)
{
	snprintf(text, 96, "good %llx %x %x %llx", (unsigned long long)account, device, epoch,
		 (unsigned long long)(current_fixture->wall_ms / 1000 + ttl_s));
}

static inline void send_hello_with(struct session_fixture *d, const char *token, uint64_t window,
				   uint64_t cursor, uint64_t epoch)
{
	struct wire w;

	wire_start(&w, WIRE_HELLO);
	wire_set(&w, W_ID, 1);
	wire_puts(&w, W_TOKEN, token);
	wire_puts(&w, W_AGENT, "test");
	wire_set(&w, W_WINDOW, window);
	if (cursor != NONE)
		wire_set(&w, W_CURSOR, cursor);
	if (epoch != NONE)
		wire_set(&w, W_EPOCH, epoch);
	send_to_session(d, &w);
}

static inline void send_hello(struct session_fixture *d, uint64_t window, uint64_t cursor)
{
	char token[96];

	token_text(token, ALICE, 1, 1, 600);
	send_hello_with(d, token, window, cursor, cursor == NONE ? NONE : 1);
}

/* Confirms the subscription: the inbox has `end` records, and the shard has stored `cursor`. */
static inline void confirm_subscription(struct session_fixture *d, uint64_t end, uint64_t cursor,
					uint32_t devices)
{
	struct account_get_response r = { .inbox_end = end,
					  .inbox_oldest = 1,
					  .cursor = cursor,
					  .epoch = 1,
					  .n_devices = devices };

	assert_non_null(d->sub);
	start_subscription(d->sub, &r);
}

/* Brings the session to SESSION_LIVE, with an empty inbox and `devices` devices in the account. */
static inline void establish_session(struct session_fixture *d, uint32_t devices)
{
	send_hello(d, 256, NONE);
	confirm_subscription(d, 0, 0, devices);
	expect(d, WIRE_WELCOME);
	expect(d, WIRE_CAUGHT_UP);
	assert_int_equal(d->s.state, SESSION_LIVE);
}

static inline void ack_up_to(struct session_fixture *d, uint64_t cursor)
{
	struct wire w;

	wire_start(&w, WIRE_RECV);
	wire_set(&w, W_CURSOR, cursor);
	send_to_session(d, &w);
}

static inline void build_send(struct wire *w, uint64_t id, uint64_t seq, uint64_t after)
{
	static const uint8_t mid[16] = "a message's id.";

	wire_start(w, WIRE_SEND);
	wire_set(w, W_ID, id);
	wire_set(w, W_SEQ, seq);
	wire_set(w, W_AFTER, after);
	wire_put(w, W_MID, mid, 16);
	wire_set(w, W_TO, BOB);
	wire_set(w, W_SEEN, 77);
	wire_set(w, W_CLASS, 1);
	wire_put(w, W_BODY, "hi", 2);
}

static inline void send_one(struct session_fixture *d, uint64_t id, uint64_t seq, uint64_t after)
{
	struct wire w;

	build_send(&w, id, seq, after);
	send_to_session(d, &w);
}

static inline void send_ping(struct session_fixture *d)
{
	struct wire w;

	wire_start(&w, WIRE_PING);
	wire_set(&w, W_ID, 9);
	send_to_session(d, &w);
}

/* Completes pending call `i` as a send that was appended at `offset` with inbox number `n`. */
static inline void complete_send(struct session_fixture *d, unsigned i, uint64_t offset, uint64_t n)
{
	struct send_result r = { .lamport = 1000 + offset,
				 .stamp = 1001 + offset,
				 .offset = offset,
				 .time_ms = 123456,
				 .n = n,
				 .shard = d->calls[i].shard };

	complete_call(d, i, 0, &r);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
/* Runs a test with the JSON encoding instead of CBOR. */
#define J(f) { #f " in JSON", f, setup_json, teardown, NULL }

#endif
