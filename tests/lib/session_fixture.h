/* Runs one WebSocket session against a fake node, clock and transport. The fixture records the
 * session's commands, queries and outgoing frames, and the test completes each call explicitly.
 * It defines service_propose(), shard_client_subscribe() and related functions in place of the
 * real ones, so only one source file of a program may include it. */
#ifndef QUIPU_TESTS_LIB_SESSION_FIXTURE_H
#define QUIPU_TESTS_LIB_SESSION_FIXTURE_H

#include "base/server/metric.h"
#include "gateway/session/session.h"
#include "tests/lib/operation.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#ifdef SESSION_FIXTURE_NO_CMOCKA /* for fuzz targets: a failed assertion aborts */
#include "base/assert.h"
#define assert_true(x) AN(x)
#define assert_false(x) AZ(x)
#define assert_null(x) AZ(x)
#define assert_non_null(x) AN(x)
#define assert_int_equal(a, b) AN((uint64_t)(a) == (uint64_t)(b))
#define assert_ptr_equal(a, b) AN((a) == (b))
#define assert_string_equal(a, b) AZ(strcmp(a, b))
#define print_message printf
#else
/* cmocka.h needs the headers above. */
#include <cmocka.h>
#endif

#define ALICE 0xa11ceull
#define BOB 0xb0bull
#define CALLS_MAX 64
#define FRAMES_MAX 4096

/* A command or query that the session has submitted and the test has not yet completed. */
struct pending_call {
	struct service_call *call;
	bool is_query;
	uint32_t shard;
	struct cmd cmd;
	uint8_t body[256], headers[256]; /* copies of cmd.send.body and cmd.send.headers */
};

struct session_fixture {
	struct clock clock;
	uint64_t now_us, wall_ms, armed_ms;
	struct rand rand;
	struct router router;
	struct session_env env;
	struct shard_subscription *observer; /* the latest one */
	unsigned n_observers;
	struct ws_session s; /* the session under test */
	enum wire_format format;

	struct pending_call calls[CALLS_MAX]; /* oldest first */
	unsigned n_calls, canceled;
	struct shard_subscription *sub; /* NULL: not subscribed */
	unsigned subs, unsubs;
	uint64_t credit_acked;
	uint32_t credit_window;
	unsigned credits;
	bool sub_paused, online;
	unsigned n_datagrams;
	struct ephemeral datagram; /* the last ephemeral signal that the session sent */
	uint8_t datagram_payload[EPHEMERAL_PAYLOAD_MAX];

	struct buf frames[FRAMES_MAX]; /* sent by the session */
	unsigned n_frames, frame;      /* `frame` is the next one that expect() reads */
	bool in_frame;
	struct wire w;	    /* the frame that expect() decoded last */
	struct buf scratch; /* backing storage of `w` */
	unsigned code;	    /* WebSocket close code, or 0 while open */
	char reason[128];
};
static struct session_fixture *current_fixture;

/* ---- Fake node --------------------------------------------------------------------------- */

static struct pending_call *record_call(struct service_call *c, uint32_t shard)
{
	struct session_fixture *d = current_fixture;
	struct pending_call *a;

	assert_true(d->n_calls < CALLS_MAX);
	a = &d->calls[d->n_calls++];
	memset(a, 0, sizeof *a);
	a->call = c;
	a->shard = shard;
	return a;
}

void service_propose(struct shard_client *n, uint32_t shard, const struct cmd *cmd,
		     struct service_call *c)
{
	struct pending_call *a = record_call(c, shard);

	(void)n;
	a->cmd = *cmd;
	a->is_query = cmd->op && cmd->op->is_query;
	if (cmd->type != CMD_SEND)
		return;
	if (cmd->send.body_len && cmd->send.body_len <= sizeof a->body)
		memcpy(a->body, cmd->send.body, cmd->send.body_len);
	if (cmd->send.headers_len && cmd->send.headers_len <= sizeof a->headers)
		memcpy(a->headers, cmd->send.headers, cmd->send.headers_len);
}

void service_query(struct shard_client *n, uint32_t shard, enum system_query_type type,
		   struct service_call *c)
{
	(void)n;
	(void)type;
	record_call(c, shard)->is_query = true;
}

static void remove_call(struct session_fixture *d, unsigned i)
{
	d->n_calls--;
	memmove(&d->calls[i], &d->calls[i + 1], (d->n_calls - i) * sizeof d->calls[0]);
}

void service_cancel(struct shard_client *n, struct service_call *c)
{
	struct session_fixture *d = current_fixture;
	unsigned i;

	(void)n;
	for (i = 0; i < d->n_calls; i++)
		if (d->calls[i].call == c)
			break;
	assert_true(i < d->n_calls); /* only a pending call may be canceled */
	remove_call(d, i);
	d->canceled++;
}

void shard_client_subscribe(struct shard_client *n, uint32_t shard, struct shard_subscription *s)
{
	(void)n;
	if (s->reader == SUBSCRIPTION_OBSERVER) {
		current_fixture->observer = s;
		current_fixture->n_observers++;
		return;
	}
	assert_null(current_fixture->sub);
	assert_int_equal(shard, s->key % 16);
	current_fixture->sub = s;
	current_fixture->subs++;
	current_fixture->sub_paused = false;
}

void shard_client_credit(struct shard_client *n, struct shard_subscription *s, uint64_t acked,
			 uint32_t window)
{
	(void)n;
	assert_ptr_equal(current_fixture->sub, s);
	current_fixture->credit_acked = acked;
	current_fixture->credit_window = window;
	current_fixture->credits++;
}

void shard_client_pause(struct shard_client *n, struct shard_subscription *s, bool paused)
{
	(void)n;
	assert_ptr_equal(current_fixture->sub, s);
	current_fixture->sub_paused = paused;
}

void shard_client_set_flags(struct shard_client *n, struct shard_subscription *s, uint8_t flags)
{
	(void)n;
	assert_ptr_equal(current_fixture->sub, s);
	current_fixture->online = flags & SUBSCRIBER_ONLINE;
}

static inline void start_subscription(struct shard_subscription *sub,
				      const struct account_get_response *r)
{
	struct buf data = BUF_INIT;

	schema_encode(&data, account_get_response_schema(), r);
	sub->start(sub, &(struct fsm_result){ r->status, data.data, data.len });
	buf_release(&data);
}

static inline void deliver_signal(struct session_fixture *d, const struct ephemeral *signal)
{
	uint8_t data[EPHEMERAL_ENCODED_MAX];

	d->sub->datagram(d->sub, data, ephemeral_encode(data, signal));
}

uint32_t shard_client_shard_count(const struct shard_client *client)
{
	(void)client;
	return 16;
}

uint32_t shard_client_shard_of(const struct shard_client *client, uint64_t key)
{
	(void)client;
	return (uint32_t)(key % 16);
}

void shard_client_send_datagram(struct shard_client *n, uint32_t shard, const uint8_t *data,
				size_t len)
{
	struct ephemeral *w = &current_fixture->datagram;

	(void)n;
	current_fixture->n_datagrams++;
	assert_true(ephemeral_decode(w, data, len));
	assert_int_equal(shard, w->to % 16);
	assert_true(w->len <= sizeof current_fixture->datagram_payload);
	if (w->len)
		memcpy(current_fixture->datagram_payload, w->bytes, w->len);
	current_fixture->datagram.bytes = current_fixture->datagram_payload;
}

void shard_client_unsubscribe(struct shard_client *n, struct shard_subscription *s)
{
	(void)n;
	if (s->reader == SUBSCRIPTION_OBSERVER) {
		current_fixture->n_observers--;
		return;
	}
	assert_ptr_equal(current_fixture->sub, s);
	current_fixture->sub = NULL;
	current_fixture->unsubs++;
}

/* Removes pending call `i` and invokes its callback. `response` is a struct send_result, the
 * response of the call's operation, or NULL with an error. */
static void complete_call(struct session_fixture *d, unsigned i, int err, const void *response)
{
	struct service_call *c = d->calls[i].call;
	struct buf data = BUF_INIT;

	assert_true(i < d->n_calls);
	if (response && d->calls[i].cmd.op)
		schema_encode(&data, d->calls[i].cmd.op->response(), response);
	else if (response)
		send_result_encode(&data, response);
	remove_call(d, i);
	c->cb(c, err,
	      response ? &(struct fsm_result){ *(const int *)response, data.data, data.len } :
			 NULL);
	buf_release(&data);
}

static inline void complete_call_with_status(struct session_fixture *d, unsigned i, int st)
{
	static union schema_storage response;

	memcpy(&response, &st, sizeof st);
	complete_call(d, i, 0, &response);
}

static inline void end_subscription(struct session_fixture *d, int reason)
{
	struct shard_subscription *s = d->sub;

	assert_non_null(s);
	d->sub = NULL;
	s->end(s, reason);
}

static struct record record_of(uint64_t n)
{
	return (struct record){
		.kind = RECORD_MESSAGE,
		.cls = 1,
		.key = ALICE,
		.n = n,
		.offset = 100 + n,
		.time_ms = 5000 + n,
		.lamport = 10 * n,
		.sender = BOB,
		.device = 1,
		.seq = n,
		.payload = (const uint8_t *)"hello",
		.payload_len = 5,
	};
}

/* Delivers the records numbered `from` to `to`, inclusive, and flushes the subscription. */
static inline void deliver_records(struct session_fixture *d, uint64_t from, uint64_t to)
{
	for (; from <= to && d->sub; from++) {
		struct record r = record_of(from);

		d->sub->record(d->sub, &r);
	}
	if (d->sub)
		d->sub->flush(d->sub);
}

/* ---- Fake clock, token verifier and transport -------------------------------------------- */

static uint64_t fake_mono_us(struct clock *c)
{
	(void)c;
	return current_fixture->now_us;
}

static uint64_t fake_wall_ms(struct clock *c)
{
	(void)c;
	return current_fixture->wall_ms;
}

/* Accepts tokens of the form "good ACCOUNT DEVICE EPOCH EXPIRES_S", with hexadecimal numbers. */
static enum token_status fake_verify_token(void *arg, const char *token, size_t len, uint64_t now_s,
					   struct token_claims *claims, const char **reason)
{
	char text[128] = { 0 };
	unsigned long long account, device, epoch, expires;

	(void)arg;
	*reason = "test token";
	if (len == 0)
		return TOKEN_MISSING;
	assert_true(len < sizeof text);
	memcpy(text, token, len);
	if (sscanf(text, "good %llx %llx %llx %llx", &account, &device, &epoch, &expires) != 4)
		return TOKEN_INVALID;
	if (expires <= now_s)
		return TOKEN_EXPIRED;
	*claims = (struct token_claims){ .account = account,
					 .device = (uint32_t)device,
					 .epoch = (uint32_t)epoch,
					 .expires_s = expires };
	return TOKEN_OK;
}

static struct buf *io_begin(void *arg)
{
	struct session_fixture *d = arg;

	assert_int_equal(d->code, 0);
	assert_false(d->in_frame);
	assert_true(d->n_frames < FRAMES_MAX);
	d->in_frame = true;
	return &d->frames[d->n_frames++];
}

static void io_end(void *arg)
{
	((struct session_fixture *)arg)->in_frame = false;
}

static void io_close(void *arg, unsigned code, const char *reason)
{
	struct session_fixture *d = arg;

	assert_int_equal(d->code, 0);
	assert_int_equal(d->s.state, SESSION_CLOSED);
	d->code = code;
	snprintf(d->reason, sizeof d->reason, "%s", reason ? reason : "");
}

static void io_arm(void *arg, uint64_t deadline_ms)
{
	struct session_fixture *d = arg;

	if (deadline_ms < d->armed_ms)
		d->armed_ms = deadline_ms;
}

static const struct session_io fake_io = { io_begin, io_end, io_close, io_arm };

/* Advances the clock and runs each timer at its deadline, as gateway/ws/conn.c does. */
static inline void advance_ms(struct session_fixture *d, uint64_t ms)
{
	uint64_t until_us = d->now_us + ms * 1000;

	for (;;) {
		uint64_t due = d->armed_ms * 1000, router = router_deadline_us(&d->router);
		uint64_t next = router < due ? router : due;

		if (d->armed_ms == UINT64_MAX)
			next = router;
		if (next > until_us)
			break;
		if (next > d->now_us) {
			d->wall_ms += (next - d->now_us) / 1000;
			d->now_us = next;
		}
		router_tick(&d->router);
		if (d->armed_ms > d->now_us / 1000)
			continue;
		d->armed_ms = UINT64_MAX;
		if (session_deadline_ms(&d->s) <= d->now_us / 1000)
			session_tick(&d->s);
		if (session_deadline_ms(&d->s) < d->armed_ms)
			d->armed_ms = session_deadline_ms(&d->s);
	}
	d->wall_ms += (until_us - d->now_us) / 1000;
	d->now_us = until_us;
}

/* ---- Client side ------------------------------------------------------------------------- */

static inline void send_to_session(struct session_fixture *d, const struct wire *w)
{
	struct buf b = BUF_INIT;

	wire_encode(w, d->format, &b);
	session_on_message(&d->s, b.data, b.len);
	buf_release(&b);
}

/* Decodes the next frame that the session sent, and asserts that its type is `t`. */
static struct wire *expect(struct session_fixture *d, unsigned t)
{
	struct buf *b = &d->frames[d->frame];
	struct err e = { 0 };
	int rv;

	assert_true(d->frame < d->n_frames);
	d->frame++;
	rv = wire_decode(&d->w, d->format, WIRE_SERVER, b->data, b->len, &d->scratch, &e);
	if (rv)
		print_message("%s\n", e.msg);
	assert_int_equal(rv, 0);
	assert_int_equal(d->w.u[W_T], t);
	return &d->w;
}

static inline void expect_nothing(struct session_fixture *d)
{
	assert_int_equal(d->frame, d->n_frames);
}

static inline void expect_error(struct session_fixture *d, const char *name, uint64_t id,
				unsigned code)
{
	struct wire *w = expect(d, WIRE_ERROR);
	char got[64];

	wire_problem_name(w, got, sizeof got, NULL);
	assert_string_equal(got, name);
	if (id == UINT64_MAX)
		assert_false(wire_has(w, W_ID));
	else
		assert_int_equal(w->u[W_ID], id);
	assert_int_equal(wire_u(w, W_CODE), code);
}

static inline void expect_close(struct session_fixture *d, unsigned code)
{
	expect_nothing(d);
	assert_int_equal(d->code, code);
	assert_int_equal(d->s.state, SESSION_CLOSED);
	assert_null(d->sub);
	assert_int_equal(session_deadline_ms(&d->s), UINT64_MAX);
}

#endif
