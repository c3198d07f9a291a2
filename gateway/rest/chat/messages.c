/* Routes for sending and receiving messages without a WebSocket. Bodies are the JSON frames of
 * base/proto/wire.tbl; requests omit the fields `t`, `id` and `to`.
 *
 *   PUT  /v1/messages/{account}             takes `send`, returns `ack`
 *   PUT  /api/messages/{account}            an alias of the previous route
 *   PUT  /v1/groups/{group}/messages        takes `send`, returns `ack`
 *   GET  /v1/sync?cursor|before,limit,wait  returns `page`
 *   POST /v1/sync/ack                       takes `recv`, returns 204
 *
 * The shard deduplicates sends, so a client may retry over either transport. */
#include "base/assert.h"
#include "base/server/metric.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/messaging/message.h"
#include "gateway/messaging/send_validation.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/account/quota.h"
#include "services/chat/group.h"

#include <string.h>

#define SYNC_WAIT_MAX_S 25
#define SYNC_POLL_MS 250 /* interval between the queries of a long poll */
#define SYNC_LIMIT 100	 /* default number of records per page */

/* ---- helpers ----------------------------------------------------------------------------- */

/* Begins a frame with the fields that the path implies, and leaves its object open. */
static void put_implied_fields(struct buf *out, unsigned type, uint64_t to)
{
	struct json_writer w = json_writer_open(out);

	json_put_u64(&w, "t", type);
	if (type == WIRE_SEND) {
		json_put_u64(&w, "id", 0);
		json_put_id(&w, "to", to);
	}
}

/* Decodes the body as a frame. `to` is the recipient of a WIRE_SEND. A body that repeats an implied
 * field is rejected for its duplicate key. */
static bool decode_body(struct http_req *r, unsigned type, uint64_t to, struct wire *w,
			struct buf *scratch)
{
	const char *p = (const char *)r->body.data;
	size_t n = r->body.len, i = 0;
	struct buf text = BUF_INIT;
	struct err e = { 0 };
	int rv = ERR_FORMAT;

	while (i < n && strchr(" \t\r\n", p[i]) && p[i])
		i++;
	if (i < n && p[i] == '{') {
		i++;
		put_implied_fields(&text, type, to);
		while (i < n && strchr(" \t\r\n", p[i]) && p[i])
			i++;
		if (i < n && p[i] != '}')
			buf_u8(&text, ',');
		buf_put(&text, p + i, n - i);
		rv = wire_decode(w, WIRE_JSON, WIRE_CLIENT, text.data, text.len, scratch, &e);
	} else {
		err_set(&e, ERR_FORMAT, "the body must be a JSON object");
	}
	buf_release(&text);
	if (rv)
		rest_bad_request(r, e.msg);
	return !rv;
}

/* ---- send ------------------------------------------------------------------- */

struct send_request {
	uint64_t to;
	bool has_other_devices;	       /* of the sender */
	unsigned gaps;		       /* ST_GAP results so far */
	struct send_position position; /* of the recipient's record, once it exists */
};

static void on_send_applied(struct router_call *c, int err, const struct fsm_result *res);

/* Decodes the body again, so that no decoded copy is held during the query for the sender. */
static void propose_send(struct http_req *r)
{
	struct send_request *send = HTTP_STATE(r, send_request);
	struct auto_accept *auto_accept = r->context;
	struct buf scratch = BUF_INIT;
	struct router_call *c;
	struct wire w;
	bool accepts;
	int rv;

	if (!decode_body(r, WIRE_SEND, send->to, &w, &scratch))
		goto out;
	c = rest_begin_call(r, send->to, on_send_applied);
	if (!c)
		goto out;
	rv = send_build_command(c, &w, rest_caller(r));
	if (rv == ERR_TOO_LARGE) {
		rest_end_call(r, 0);
		http_problem(r, 413, "too-large", "Too large",
			     "the per-device keys exceed the size limit");
	} else if (rv) {
		rest_end_call(r, 0);
		r->retry_s = 1;
		http_problem(r, 503, "busy", "The server is busy", NULL);
	} else {
		accepts = send_accepts_recipient(&c->cmd.send);
		if (rest_submit(r) && accepts)
			auto_accept_recipient(auto_accept, r->env->router, r->claims.account,
					      r->claims.device, r->claims.epoch, send->to);
	}
out:
	buf_release(&scratch);
}

static void reply_with_ack(struct http_req *r, uint64_t seq, uint64_t own_n)
{
	const struct send_position position = HTTP_STATE(r, send_request)->position;
	struct wire w;

	metric_add(M_ACKS, 1);
	if (position.dup)
		metric_add(M_DUP_ACKS, 1);
	metric_observe_us(M_ACK_SECONDS, clock_us(r->env->io->clock) - r->start_us);
	send_build_ack(&w, 0, seq, &position, own_n);
	rest_reply_frame(r, &w);
}

static void on_send_applied(struct router_call *c, int err, const struct fsm_result *res)
{
	const struct send_result sent = send_result_decode(err, res);
	struct http_req *r = c->arg;
	const struct cmd_send *s = &c->cmd.send;
	struct send_request *send = HTTP_STATE(r, send_request);

	if (sent.status == ST_GAP && send->gaps++ < SEND_GAP_RETRIES &&
	    router_retry(r->env->router, c))
		return;
	if (sent.status < 0) {
		http_problem_call(r, sent.status);
	} else if (sent.status) {
		metric_add_label(M_SENDS_REJECTED, status_problem(sent.status), 1);
		if (sent.status == ST_RATE)
			http_rate_limited(r, send_limit_name(sent.limit), sent.retry_ms);
		else
			http_problem_result(r, res);
	} else if (s->part) {
		reply_with_ack(r, s->seq, sent.n);
	} else {
		send->position = send_position_of(&sent);
		if (send->has_other_devices && send_needs_own_copy(s)) {
			send_build_own_copy(c, &send->position);
			AZ(router_propose(r->env->router, c));
			return;
		}
		reply_with_ack(r, s->seq, s->to == s->from ? sent.n : 0);
	}
	rest_end_call(r, 0);
}

static void on_sender_loaded(void *arg, const struct account_get_response *res)
{
	struct http_req *r = arg;

	if (rest_device_is_active(r, res->status, res->epoch)) {
		HTTP_STATE(r, send_request)->has_other_devices = res->n_devices > 1;
		propose_send(r);
	}
}

static void handle_send(struct http_req *r, bool to_group)
{
	struct send_request *send = HTTP_STATE(r, send_request);
	struct buf scratch = BUF_INIT;
	const char *error;
	struct wire w;

	metric_add(M_SENDS, 1);
	if (r->env->io->draining) {
		r->retry_s = 1;
		http_problem(r, 503, "draining", "The server is shutting down", NULL);
	} else if (!rest_parse_id(r->param, &send->to)) {
		rest_bad_request(r, "the account ID must be 16 hex digits and nonzero");
	} else if (chat_is_group(send->to) != to_group) {
		rest_bad_request(r, to_group ? "the path must name a group, not an account" :
					       "the path must name an account, not a group");
	} else if (decode_body(r, WIRE_SEND, send->to, &w, &scratch)) {
		error = send_validate(&w, r->claims.account);
		if (error)
			rest_bad_request(r, error);
		else
			rest_check_device(r, on_sender_loaded);
	}
	buf_release(&scratch);
}

static void put_message(struct http_req *r)
{
	handle_send(r, false);
}

static void put_group_message(struct http_req *r)
{
	handle_send(r, true);
}

/* ---- sync ------------------------------------------------------------------- */

struct sync_request {
	struct inbox_read_request query; /* a long poll repeats it */
	uint64_t deadline_ms;
};

static void load_page(struct http_req *r);

static void reply_with_page(struct http_req *r, const struct inbox_read_response *res)
{
	const struct page_options o = { .format = WIRE_JSON,
					.max_bytes = SIZE_MAX,
					.expiry_ms = clock_expiry_ms(r->env->io->clock) };
	struct buf items = BUF_INIT;
	struct wire w;

	if (sync_build_page(&w, &items, &HTTP_STATE(r, sync_request)->query, res, &o))
		http_problem_call(r, ERR_FORMAT);
	else
		rest_reply_frame(r, &w);
	buf_release(&items);
}

static void on_page_loaded(void *arg, const struct inbox_read_response *res)
{
	struct http_req *r = arg;

	if (!rest_device_is_active(r, res->status, res->epoch))
		return;
	if (!res->n_records && http_may_wait(r, HTTP_STATE(r, sync_request)->deadline_ms) &&
	    !http_client_disconnected(r))
		http_set_timer(r, SYNC_POLL_MS, load_page);
	else
		reply_with_page(r, res);
}

static void load_page(struct http_req *r)
{
	rest_call(r, inbox_read(&HTTP_STATE(r, sync_request)->query, on_page_loaded));
}

static void get_sync(struct http_req *r)
{
	static const enum wire_field args[] = { W_CURSOR, W_BEFORE, W_LIMIT };
	uint64_t value, wait_s = 0;
	const char *error;
	bool invalid = false;
	struct sync_request *sync = HTTP_STATE(r, sync_request);
	struct wire w;
	unsigned i;

	wire_start(&w, WIRE_SYNC);
	wire_set(&w, W_LIMIT, SYNC_LIMIT);
	if (!http_query_param(r, "before"))
		wire_set(&w, W_CURSOR, 0);
	for (i = 0; i < sizeof args / sizeof args[0]; i++)
		if (http_query_u64(r, wire_field_name(args[i]), UINT64_MAX, &value, &invalid))
			wire_set(&w, args[i], value);
	http_query_u64(r, "wait", SYNC_WAIT_MAX_S, &wait_s, &invalid);
	error = invalid ? "parameters must have 1 to 16 digits, and wait must not exceed 25" :
			  sync_build_query(&sync->query, &w, r->claims.account, r->claims.device);
	if (error) {
		rest_bad_request(r, error);
		return;
	}
	sync->deadline_ms = sync->query.back ? 0 : http_now_ms(r) + wait_s * 1000;
	load_page(r);
}

/* ---- recv ------------------------------------------------------------------- */

static void post_ack(struct http_req *r)
{
	struct buf scratch = BUF_INIT;
	struct wire w;

	if (decode_body(r, WIRE_RECV, 0, &w, &scratch)) {
		struct inbox_acknowledge_request req = { r->claims.account, r->claims.device,
							 w.u[W_CURSOR] };

		rest_call(r, inbox_acknowledge(&req, NULL));
		metric_add(M_DEVICE_ACKS, 1);
	}
	buf_release(&scratch);
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/messages/{}", put_message, HTTP_AUTH_TOKEN, HTTP_BODY_MESSAGE },
	{ "PUT", "/api/messages/{}", put_message, HTTP_AUTH_TOKEN, HTTP_BODY_MESSAGE },
	{ "PUT", "/v1/groups/{}/messages", put_group_message, HTTP_AUTH_TOKEN, HTTP_BODY_MESSAGE },
	{ "GET", "/v1/sync", get_sync, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "POST", "/v1/sync/ack", post_ack, HTTP_AUTH_TOKEN, HTTP_BODY_SMALL },
	{ 0 },
};

void rest_add_messages(struct http *h, struct auto_accept *auto_accept)
{
	http_add_routes(h, routes, auto_accept, NULL);
}
