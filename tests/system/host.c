/* The simulated host of libquipu (client/runtime/host.h). The engine runs in message mode on a
 * simulated connection, and requests fail over and are signed as in client/uv/rest.c. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/signed_request.h"
#include "tests/system/world.h"

#include <stdlib.h>
#include <string.h>

#define WAKE_US 100
#define REQUEST_TIMEOUT_US (10 * SECONDS)
#define RUNS_PER_MINUTE_MAX 30000 /* a deadline that is always due causes twice as many */

struct host {
	struct memory_host memory; /* must be first */
	struct device *d;
	struct delivery_engine *engine; /* NULL unless attached */
	struct list requests;
	unsigned gateway; /* the node that requests try first, from 0 */
	uint64_t due_us;  /* of the next run, or UINT64_MAX */
	bool dial_failed; /* the engine has yet to be told */
	uint64_t minute;
	unsigned runs; /* in that minute */
};

struct request {
	struct list link;
	struct host *host;
	struct client_request r; /* owns its strings and body */
	struct buf signature;
	struct http_exchange *exchange; /* NULL if the network has dropped the attempt */
	uint64_t timeout_us;
	unsigned gateway, tried, challenges;
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
	bool (*on_body)(void *arg, const struct client_response *response, const void *p, size_t n);
};

static struct host *host_of(struct runtime_host *base)
{
	return (struct host *)base;
}

/* ---- Running the runtime -------------------------------------------------------------------- */

static void on_due(void *arg);
static void expire_requests(struct host *h);

static void run_at(struct host *h, uint64_t at_us)
{
	if (at_us >= h->due_us)
		return;
	h->due_us = at_us;
	sim_after(&world.cluster.sim, -1, at_us - now_us(), on_due, h);
}

static void wake(struct runtime_host *base)
{
	run_at(host_of(base), now_us() + WAKE_US);
}

static uint64_t next_deadline_us(struct host *h)
{
	uint64_t at_us = runtime_deadline_us(h->d->q);

	if (h->engine)
		at_us = min_u64(at_us, delivery_deadline_us(h->engine));
	LIST_FOREACH(it, &h->requests)
		at_us = min_u64(at_us, container_of(it, struct request, link)->timeout_us);
	return max_u64(at_us, now_us() + MS);
}

static void on_due(void *arg)
{
	struct host *h = arg;

	if (now_us() < h->due_us)
		return;
	h->due_us = UINT64_MAX;
	if (!device_is_up(h->d))
		return;
	h->runs = h->minute == now_us() / MINUTES ? h->runs + 1 : 0;
	h->minute = now_us() / MINUTES;
	if (h->runs > RUNS_PER_MINUTE_MAX)
		violation("%s is in a busy loop", h->d->name);
	if (h->dial_failed)
		delivery_on_closed(h->engine, 0);
	h->dial_failed = false;
	expire_requests(h);
	if (h->engine && delivery_deadline_us(h->engine) <= now_us())
		delivery_tick(h->engine);
	runtime_run(h->d->q);
	run_at(h, next_deadline_us(h));
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_response(void *arg, const char *header, const struct buf *body);

static bool is_withheld(const struct request *r)
{
	const char *withheld = r->host->d->withheld;
	char line[64];

	snprintf(line, sizeof line, "%s %s", r->r.method, r->r.path);
	return withheld && !strncmp(line, withheld, strlen(withheld));
}

/* No simulated history fills a page, so some seeds ask for short ones. The caller frees the result.
 */
static char *target_of(const char *path)
{
	const char *limit = strstr(path, "/changes?") ? strstr(path, "&limit=") : NULL;

	if (!limit || world.config.seed % 8 != 7)
		return xstrdup(path);
	count("requests for short pages of group changes");
	return xasprintf("%.*s&limit=3", (int)(limit - path), path);
}

static void start_attempt(struct request *r)
{
	const struct device *d = r->host->d;
	const struct client_request *q = &r->r;
	bool fails = d->offline || is_withheld(r);
	struct buf headers = BUF_INIT;
	struct http_sim_request request;
	char *target;

	r->timeout_us = now_us() + (fails ? MS : REQUEST_TIMEOUT_US);
	run_at(r->host, r->timeout_us);
	if (d->crashed || fails || d->silenced)
		return;
	buf_puts(&headers, q->headers ? q->headers :
			   q->body    ? "Content-Type: application/json\r\n" :
					"");
	if (q->token)
		buf_printf(&headers, "Authorization: Bearer %s\r\n", q->token);
	if (r->signature.len)
		buf_printf(&headers, SIGNATURE_HEADER ": %s\r\n", (char *)r->signature.data);
	if (q->idempotency_key)
		buf_printf(&headers, "Idempotency-Key: %s\r\n", q->idempotency_key);
	buf_u8(&headers, 0);
	target = target_of(q->path);
	request =
		(struct http_sim_request){ .method = q->method,
					   .target = target,
					   .headers = (char *)headers.data,
					   .body = q->body,
					   .body_len = q->body ? q->body_len : 0,
					   .address = 0xc6336401 + d->index,
					   .latency_us = 1 + random_below(world.config.conn_max_us),
					   .done = on_response,
					   .arg = r };
	CALL_WORKLOADS(on_request, r->host->d, &request);
	r->exchange = http_exchange_start(server_port(1 + r->gateway), &request);
	buf_release(&headers);
	free(target);
}

static void abandon_attempt(struct request *r)
{
	if (r->exchange)
		http_exchange_abandon(r->exchange);
	r->exchange = NULL;
}

static void cancel_request(struct runtime_host *base, void *handle)
{
	struct request *r = handle;
	const void *owned[] = { r->r.method,	      r->r.path, r->r.token, r->r.headers,
				r->r.idempotency_key, r->r.body };

	(void)base;
	abandon_attempt(r);
	list_remove(&r->link);
	for (size_t i = 0; i < sizeof owned / sizeof *owned; i++)
		free((void *)(uintptr_t)owned[i]);
	buf_release(&r->signature);
	free(r);
}

/* The status of `response` is 0 if there is none. */
static void complete(struct request *r, struct client_response *response, const char *error)
{
	struct host *h = r->host;

	if (!r->on_body)
		hostile_filter_response(h->d, &r->r, response);
	trace("%s: %s %.60s: %u %s", h->d->name, r->r.method, r->r.path, response->status, error);
	if (response->status >= 400)
		trace("    %.*s", (int)response->length, client_response_body(response));
	if (response->status == 429)
		count("requests over a rate limit");
	list_remove(&r->link);
	r->done(r->arg, response->status ? response : NULL, error);
	cancel_request(&h->memory.base, r);
	wake(&h->memory.base);
}

static void fail_over(struct request *r, const char *error)
{
	struct client_response none;

	client_response_init(&none);
	abandon_attempt(r);
	r->host->gateway = r->gateway = (r->gateway + 1) % world.config.nodes;
	if (++r->tried < world.config.nodes)
		start_attempt(r);
	else
		complete(r, &none, error);
	client_response_release(&none);
}

static void on_response(void *arg, const char *header, const struct buf *body)
{
	struct request *r = arg;
	const struct device *d = r->host->d;
	struct client_response response;
	struct err e;

	r->exchange = NULL;
	if (d->crashed || d->silenced)
		return;
	client_response_init(&response);
	response.on_body = r->on_body;
	response.arg = r->arg;
	if (!header || d->offline) {
		fail_over(r, "the connection failed");
	} else if (r->on_body && world.phase == PHASE_STORM && one_in(5)) {
		client_response_parse(&response, header, body->data, random_below(body->len + 1),
				      NULL);
		count("downloads interrupted");
		fail_over(r, "the connection failed");
	} else if (client_response_parse(&response, header, body->data, body->len, &e)) {
		fail_over(r, e.msg);
	} else if (r->challenges < CLIENT_CHALLENGES_MAX &&
		   client_request_sign(&r->r, &response, &r->signature)) {
		r->challenges++;
		start_attempt(r);
	} else {
		complete(r, &response, "");
	}
	client_response_release(&response);
}

static void expire_requests(struct host *h)
{
	/* A callback may cancel any other request, so the search starts again after each. */
	for (struct list *it = h->requests.next; it != &h->requests; it = it->next) {
		struct request *r = container_of(it, struct request, link);

		if (r->timeout_us > now_us())
			continue;
		fail_over(r, "no response");
		it = &h->requests;
	}
}

static const char *copy_string(const char *s)
{
	return s ? xstrdup(s) : NULL;
}

static void *start_request(struct runtime_host *base, const struct client_request *q,
			   void (*done)(void *arg, const struct client_response *response,
					const char *error),
			   void *arg)
{
	struct host *h = host_of(base);
	struct request *r = xmalloc(sizeof *r);

	*r = (struct request){
		.host = h, .r = *q, .gateway = h->gateway, .done = done, .arg = arg
	};
	r->r.method = copy_string(q->method);
	r->r.path = copy_string(q->path);
	r->r.token = copy_string(q->token);
	r->r.headers = copy_string(q->headers);
	r->r.idempotency_key = copy_string(q->idempotency_key);
	if (q->body)
		r->r.body = memcpy(xmalloc(q->body_len + 1), q->body, q->body_len);
	list_append(&h->requests, &r->link);
	start_attempt(r);
	return r;
}

/* An upload is sent in parts of random size, as a browser may do. */
static void *start_stream(struct runtime_host *base, const struct client_request *q,
			  const struct attachment_stream *stream)
{
	struct client_request copy = *q;
	void *body = NULL;
	struct request *r;

	if (stream->read_body) {
		copy.body_len = min_u64(q->body_len, PICK(40000, 1 << 20, 4 << 20));
		copy.body = body = xmalloc(copy.body_len);
		AN(stream->read_body(stream->arg, body, copy.body_len));
	}
	r = start_request(base, &copy, stream->done, stream->arg);
	r->on_body = stream->on_body;
	r->tried = world.config.nodes - 1;
	free(body);
	return r;
}

const struct attachment_host_ops *host_attachment_ops(void)
{
	static struct attachment_host_ops ops;

	ops = memory_files_ops();
	ops.request = start_stream;
	ops.cancel = cancel_request;
	return &ops;
}

/* ---- The engine's connection ------------------------------------------------------------- */

static void on_opened(void *arg, struct sim_conn *c)
{
	struct host *h = arg;

	(void)c;
	delivery_on_connect(h->engine);
	wake(&h->memory.base);
}

void host_deliver(struct device *d, const struct wire *frame)
{
	struct buf b = BUF_INIT;

	wire_encode(frame, WIRE_CBOR, &b);
	delivery_on_message(d->host->engine, b.data, b.len);
	buf_release(&b);
	wake(&d->host->memory.base);
}

static void on_message(void *arg, struct sim_conn *c, const uint8_t *p, size_t n)
{
	struct host *h = arg;
	struct wire w;

	(void)c;
	AZ(wire_decode(&w, WIRE_CBOR, WIRE_SERVER, p, n, NULL, NULL));
	if (hostile_on_server_frame(h->d, &w))
		host_deliver(h->d, &w);
}

static void on_closed(void *arg, struct sim_conn *c, unsigned code)
{
	struct host *h = arg;

	(void)c;
	h->d->conn = NULL;
	delivery_on_closed(h->engine, code);
	wake(&h->memory.base);
}

static void close_connection(struct device *d, bool silently)
{
	if (d->conn)
		sim_conn_close(d->conn, silently);
	d->conn = NULL;
}

static void dial(struct host *h)
{
	static const struct sim_conn_ops ops = { on_opened, on_message, on_closed };
	struct device *d = h->d;

	if (d->offline) {
		h->dial_failed = true;
		wake(&h->memory.base);
		return;
	}
	d->conn = sim_conn_open(&world.cluster, 1 + (unsigned)random_below(world.config.nodes),
				&ops, h);
	if (d->silenced)
		sim_conn_silence(d->conn);
}

static void transmit(struct device *d, const struct buf *frame)
{
	struct buf b = BUF_INIT;
	struct wire w;

	AZ(wire_decode(&w, WIRE_CBOR, WIRE_CLIENT, frame->data, frame->len, NULL, NULL));
	if (w.u[W_T] == WIRE_SEND)
		CALL_WORKLOADS(on_transmit, d, wire_u(&w, W_TO), (unsigned)wire_u(&w, W_CLASS));
	hostile_on_client_frame(d, &w);
	wire_encode(&w, WIRE_CBOR, &b);
	sim_conn_send(d->conn, b.data, b.len);
	buf_release(&b);
}

static void pump(struct runtime_host *base)
{
	struct host *h = host_of(base);
	struct device *d = h->d;
	struct buf message = BUF_INIT;

	/* Producing a message can write to the disk, and so crash the device. */
	for (; delivery_next_message(h->engine, &message) && d->conn && !d->crashed;
	     buf_clear(&message))
		transmit(d, &message);
	buf_release(&message);
	if (d->crashed)
		return;
	if (delivery_wants_close(h->engine)) {
		close_connection(d, false);
		h->dial_failed = false;
		delivery_on_closed(h->engine, 0);
		wake(base);
	} else if (delivery_wants_dial(h->engine)) {
		dial(h);
	}
}

static void attach(struct runtime_host *base, struct delivery_engine *engine)
{
	host_of(base)->engine = engine;
	wake(base);
}

static void detach(struct runtime_host *base)
{
	struct host *h = host_of(base);

	h->engine = NULL;
	h->dial_failed = false;
	close_connection(h->d, false);
}

void host_disconnect(struct device *d, bool silently)
{
	close_connection(d, silently);
	LIST_FOREACH(it, &d->host->requests)
		abandon_attempt(container_of(it, struct request, link));
}

struct runtime_host *host_open(struct device *d)
{
	static const struct runtime_host_ops ops = {
		.wake = wake,
		.request = start_request,
		.cancel = cancel_request,
		.attach = attach,
		.detach = detach,
		.pump = pump,
	};

	/* The host outlives the application, because events still refer to it. */
	if (!d->host) {
		d->host = xmalloc(sizeof *d->host);
		*d->host = (struct host){ .memory = { { &ops }, &d->files },
					  .d = d,
					  .due_us = UINT64_MAX };
		d->host->gateway = (unsigned)random_below(world.config.nodes);
		list_init(&d->host->requests);
	}
	return &d->host->memory.base;
}
