/* Fuzzes a gateway session with arbitrary client frames and out-of-order shard responses. The
 * input is a script in which each step is an opcode byte followed by its arguments. After each
 * step the session must be within its limits, have at most one subscription, and have delivered
 * records in order. At the end it must have released all its resources. */
#define SESSION_FIXTURE_NO_CMOCKA
#include "base/cursor.h"
#include "base/server/logf.h"
#include "tests/lib/session_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static const int outcomes[] = {
	0, ERR_NOT_LEADER, ERR_UNKNOWN_OUTCOME, ERR_UNAVAILABLE, ERR_FORMAT,
};
static const int end_reasons[] = {
	ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_TRUNCATED, ERR_CORRUPT, ERR_EXISTS, ERR_PERM,
};

static void open_session(struct session_fixture *d, uint8_t bits)
{
	memset(d, 0, sizeof *d);
	current_fixture = d;
	d->clock = (struct clock){ fake_mono_us, fake_wall_ms, NULL };
	d->now_us = 50000000;
	d->wall_ms = 1700000000000;
	d->format = bits & 1 ? WIRE_JSON : WIRE_CBOR;
	rand_seeded(&d->rand, bits);
	router_init(&d->router, NULL, &d->clock, &d->rand);
	d->env = (struct session_env){
		.observers_max = 4,
		.router = &d->router,
		.clock = &d->clock,
		.rand = &d->rand,
		.verify = fake_verify_token,
		.hello_timeout_ms = 5000,
		.heartbeat_s = 60,
		.window_max = 1024,
		.cluster_epoch = 1,
	};
	session_init(&d->s, &d->env, d->format, &fake_io, d);
	d->armed_ms = session_deadline_ms(&d->s);
}

/* Checks that the session's output decodes and has increasing inbox numbers, then discards it. */
static void check_frames(struct session_fixture *d, uint64_t *last_n)
{
	for (; d->frame < d->n_frames; d->frame++) {
		struct buf *b = &d->frames[d->frame];
		struct err e;

		AZ(wire_decode(&d->w, d->format, WIRE_SERVER, b->data, b->len, &d->scratch, &e));
		if (d->w.u[W_T] == WIRE_DELIVER) {
			AN(d->w.u[W_N] > *last_n);
			*last_n = d->w.u[W_N];
		}
		buf_release(b);
	}
	d->n_frames = d->frame = 0;
}

static void send_scripted_hello(struct session_fixture *d, struct cursor *in)
{
	uint8_t bits = cursor_u8(in);
	struct wire w;

	wire_start(&w, WIRE_HELLO);
	wire_set(&w, W_ID, 1);
	wire_puts(&w, W_TOKEN, bits & 1 ? "good a11ce 1 1 ffffffffff" : "bad");
	wire_puts(&w, W_AGENT, "fuzz");
	wire_set(&w, W_WINDOW, bits >> 1 & 15);
	if (bits & 64)
		wire_set(&w, W_CURSOR, cursor_u8(in));
	if (bits & 128)
		wire_set(&w, W_EPOCH, 1);
	send_to_session(d, &w);
}

static void send_scripted_frame(struct session_fixture *d, struct cursor *in)
{
	static const uint8_t mid[16] = { 1 };
	uint8_t bits = cursor_u8(in);
	struct wire w;

	switch (bits % 6) {
	case 0:
		wire_start(&w, WIRE_SEND);
		wire_set(&w, W_ID, 7);
		wire_set(&w, W_SEQ, cursor_u8(in));
		wire_set(&w, W_AFTER, cursor_u8(in));
		wire_put(&w, W_MID, mid, 16);
		wire_set(&w, W_TO, bits & 64 ? ALICE : BOB);
		wire_set(&w, W_SEEN, 1);
		wire_set(&w, W_CLASS, bits >> 3 & 7);
		if (bits & 128)
			wire_put(&w, W_BODY, mid, 5);
		break;
	case 1:
		wire_start(&w, WIRE_RECV);
		wire_set(&w, W_CURSOR, cursor_u8(in));
		break;
	case 2:
		wire_start(&w, WIRE_CREDIT);
		wire_set(&w, W_WINDOW, cursor_u8(in));
		break;
	case 3:
		wire_start(&w, WIRE_SYNC);
		wire_set(&w, W_ID, 8);
		wire_set(&w, W_LIMIT, 10);
		wire_set(&w, bits & 64 ? W_BEFORE : W_CURSOR, cursor_u8(in));
		break;
	case 4:
		wire_start(&w, WIRE_PING);
		wire_set(&w, W_ID, 9);
		break;
	default:
		wire_start(&w, WIRE_AUTH);
		wire_set(&w, W_ID, 2);
		wire_puts(&w, W_TOKEN, "good a11ce 1 1 ffffffffff");
	}
	send_to_session(d, &w);
}

static void complete_scripted_call(struct session_fixture *d, struct cursor *in)
{
	uint8_t which = cursor_u8(in), bits = cursor_u8(in);
	struct account_get_response r = {
		.inbox_end = cursor_u8(in), .inbox_oldest = 1, .epoch = 1, .n_devices = bits >> 6
	};
	struct inbox_read_response page = { .epoch = 1,
					    .inbox_end = r.inbox_end,
					    .inbox_oldest = 1 };
	struct send_result sent = { .n = 5, .dup = bits & 32 };
	const void *response = &sent;
	const struct operation *op;
	int status = outcomes[bits % 5];

	if (!d->n_calls)
		return;
	if (bits & 16)
		r.status = page.status = sent.status = which % 14;
	op = d->calls[which % d->n_calls].cmd.op;
	if (op == &account_get_op)
		response = &r;
	else if (op == &inbox_read_op)
		response = &page;
	else if (op && !status) {
		complete_call_with_status(d, which % d->n_calls, r.status);
		return;
	}
	complete_call(d, which % d->n_calls, status, status ? NULL : response);
}

static void drive_subscription(struct session_fixture *d, struct cursor *in)
{
	uint8_t bits = cursor_u8(in), n = cursor_u8(in);
	struct account_get_response r = { .inbox_end = n,
					  .inbox_oldest = 1 + (bits & 3),
					  .cursor = bits >> 4,
					  .epoch = 1,
					  .n_devices = 2 };

	if (!d->sub)
		return;
	if (bits % 3 == 0 && !d->s.inbox.started) {
		start_subscription(d->sub, &r);
	} else if (bits % 3 == 1 && d->s.inbox.started) {
		uint64_t from = d->s.inbox.next_n, to = from + n % 32;

		/* A shard never delivers beyond the flow control window. */
		if (to > d->s.inbox.acked + d->s.inbox.window)
			to = d->s.inbox.acked + d->s.inbox.window;
		deliver_records(d, from, to);
	} else if (bits % 3 == 2) {
		end_subscription(d, end_reasons[n % 6]);
	}
}

/* Delivers an ephemeral signal with an arbitrary payload, as any other gateway could forward. */
static void deliver_scripted_signal(struct session_fixture *d, struct cursor *in)
{
	struct ephemeral w = { .kind = 1 + cursor_u8(in) % 3,
			       .to = ALICE,
			       .from = cursor_u8(in) & 1 ? BOB : 5 };
	size_t n;

	w.bytes = cursor_lv(in, EPHEMERAL_PAYLOAD_MAX, &n);
	w.len = (uint32_t)n;
	if (w.bytes && d->sub && d->s.inbox.started)
		deliver_signal(d, &w);
}

static void send_ephemeral_frame(struct session_fixture *d, struct cursor *in)
{
	static const uint8_t body[8];
	uint8_t bits = cursor_u8(in);
	struct buf ids = BUF_INIT;
	struct wire w;

	if (bits & 1) {
		wire_start(&w, WIRE_PRESENCE);
		wire_set(&w, W_PRESENCE, bits >> 1 & 1);
	} else if (bits & 2) {
		wire_start(&w, WIRE_SIGNAL);
		wire_set(&w, W_TO, bits & 4 ? BOB : ALICE);
		wire_puts(&w, W_KIND, "typing");
		wire_put(&w, W_BODY, body, bits >> 5);
		wire_set(&w, W_TTL, bits);
	} else {
		wire_make_array(&ids, 2);
		wire_make_id(&ids, bits & 4 ? BOB : 0);
		wire_make_id(&ids, 5);
		wire_start(&w, WIRE_WATCH);
		wire_set(&w, W_ID, 3);
		wire_put(&w, W_ACCOUNTS, ids.data, ids.len);
	}
	send_to_session(d, &w);
	buf_release(&ids);
}

static void step(struct session_fixture *d, struct cursor *in)
{
	uint8_t op = cursor_u8(in);
	const uint8_t *p;
	size_t n;

	if (op >= 248) {
		if (op & 1)
			deliver_scripted_signal(d, in);
		else
			send_ephemeral_frame(d, in);
		return;
	}
	switch (op % 9) {
	case 0:
		p = cursor_lv(in, 4096, &n);
		if (p)
			session_on_message(&d->s, p, n);
		break;
	case 1:
		send_scripted_hello(d, in);
		break;
	case 2:
	case 3:
		send_scripted_frame(d, in);
		break;
	case 4:
		complete_scripted_call(d, in);
		break;
	case 5:
		drive_subscription(d, in);
		break;
	case 6:
		advance_ms(d, cursor_u8(in) * 50ull);
		break;
	case 7:
		if (d->s.state != SESSION_CLOSED)
			session_pause(&d->s, cursor_u8(in) & 1);
		break;
	default:
		if (cursor_u8(in) & 1)
			session_drain(&d->s, 7);
		else
			session_abort(&d->s, 1002, "fuzz");
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct session_fixture session_fixture;
	struct session_fixture *d = &session_fixture;
	struct cursor in = cursor_of(data, size);
	uint64_t last_n = 0;

	log_set_sink(no_log, NULL);
	open_session(d, cursor_u8(&in));
	while (!in.bad && cursor_left(&in)) {
		step(d, &in);
		check_frames(d, &last_n);
		AN(d->s.sends.count <= SESSION_SENDS_MAX);
		AN(d->s.pages.count <= SESSION_PAGES_MAX);
		AN(!d->code == (d->s.state != SESSION_CLOSED));
		AN(!d->sub == !d->s.inbox.subscribed);
		AN(d->s.inbox.proposed <= d->s.inbox.acked || d->s.inbox.cursor_rejected);
	}
	session_release(&d->s);
	AZ(d->sub);
	AZ(d->env.live);
	/* A final cursor update may still be in flight or awaiting a retry. */
	while (d->router.n_open) {
		while (d->n_calls)
			complete_call_with_status(d, 0, ST_OK);
		advance_ms(d, 100);
	}
	AZ(d->router.bytes);
	router_release(&d->router);
	buf_release(&d->scratch);
	buf_release(&d->env.scratch);
	return 0;
}
