/* `quipu-harness flood`: sends to offline recipients at the least cost to the client, so that
 * a server on the same machine is the bottleneck.
 *
 * Each connection writes a full send window at once, and reads all its acks before it writes again.
 * The frames are encoded once, with a zero mask; only their sequence numbers are rewritten. The
 * connections are served in turn with blocking calls. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "client/delivery/upgrade.h"
#include "tests/harness/common/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define CONNECTIONS_DEFAULT 256
#define BYTES_DEFAULT 256
#define WARMUP_S 1
#define TIMEOUT_S 15
#define FIRST_SEQ 1234567890 /* its successors have the same length in both encodings */
#define SEQ_DIGITS 10

struct connection {
	int fd;
	struct ws_reader reader;
	struct buf window; /* DEVICE_SEND_WINDOW frames of equal length */
	size_t seq_at;	   /* offset of the sequence number in each frame */
	uint32_t next_seq;
};

struct flood {
	enum wire_format format;
	struct fleet fleet; /* only for its addresses, buffers and random numbers */
	struct connection *connections;
	unsigned n, n_open, bytes;
	uint8_t *pool;
	struct err e;
};

static void put_frame(struct flood *f, struct buf *out, const struct wire *w)
{
	static const uint8_t mask[4];
	struct buf *scratch = &f->fleet.scratch;

	buf_clear(scratch);
	wire_encode(w, f->format, scratch);
	ws_frame(out, f->format == WIRE_JSON ? WS_TEXT : WS_BINARY, scratch->data, scratch->len,
		 mask);
}

/* Returns the number of bytes written. */
static size_t put_seq(const struct flood *f, uint8_t *out, uint32_t seq)
{
	if (f->format == WIRE_CBOR) {
		put_be32(out, seq);
		return sizeof seq;
	}
	for (unsigned i = SEQ_DIGITS; i--; seq /= 10)
		out[i] = (uint8_t)('0' + seq % 10);
	return SEQ_DIGITS;
}

static int write_window(struct flood *f, struct connection *c)
{
	if (send(c->fd, c->window.data, c->window.len, 0) != (ssize_t)c->window.len)
		return err_errno(&f->e, errno, "cannot write to the gateway");
	return 0;
}

static int read_input(struct flood *f, struct connection *c, size_t *len)
{
	ssize_t n = recv(c->fd, f->fleet.in, FLEET_READ_BYTES, 0);

	*len = n > 0 ? (size_t)n : 0;
	return n > 0 ? 0 : err_errno(&f->e, n ? errno : ECONNRESET, "cannot read from the gateway");
}

static bool is_frame(struct flood *f, const struct ws_message *m, unsigned type)
{
	struct wire w;

	return !wire_decode(&w, f->format, WIRE_SERVER, m->p, m->n, &f->fleet.scratch, &f->e) &&
	       w.u[W_T] == type && !wire_has(&w, W_DUP);
}

/* Reads `count` frames. Only the last is decoded, and must be of `type`. The others are searched
 * for the problem type that every error frame contains. */
static int read_frames(struct flood *f, struct connection *c, unsigned count, unsigned type)
{
	static const char problem[] = "/problems/";
	struct ws_message m;
	const char *reason;
	unsigned code;
	size_t len;

	while (count) {
		uint8_t *p = f->fleet.in;

		if (read_input(f, c, &len))
			return f->e.code;
		while (count && ws_read(&c->reader, &p, &len, &m, &code, &reason) > 0) {
			bool failed = memchr(m.p, '/', m.n) &&
				      memmem(m.p, m.n, problem, strlen(problem));

			if (failed || (!--count && !is_frame(f, &m, type)))
				return err_set(&f->e, ERR_PROTOCOL,
					       "the gateway sent another frame instead of `%s`; "
					       "are its rate limits disabled?",
					       wire_frame_name(type));
		}
	}
	return 0;
}

static int open_stream(struct flood *f, struct connection *c, unsigned gateway)
{
	const char *protocol = f->format == WIRE_JSON ? WIRE_SUBPROTOCOL_JSON :
							WIRE_SUBPROTOCOL_CBOR;
	const struct sockaddr_in *address = &f->fleet.gateways[gateway];
	const struct timeval timeout = { .tv_sec = TIMEOUT_S };
	struct gateway_url url = { 0 };
	struct delivery_upgrade upgrade;
	size_t len, used;
	int rv, one = 1;

	ws_reader_init(&c->reader, false, FLEET_READ_BYTES);
	snprintf(url.authority, sizeof url.authority, "%s", f->fleet.names[gateway]);
	c->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (c->fd < 0 || connect(c->fd, (const struct sockaddr *)address, sizeof *address))
		return err_errno(&f->e, errno, "cannot connect to %s", url.authority);
	setsockopt(c->fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
	setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	upgrade_init(&upgrade);
	upgrade_request(&upgrade, &url, protocol, &f->fleet.rand, &c->window);
	rv = write_window(f, c);
	while (!rv && !(rv = read_input(f, c, &len)))
		rv = upgrade_feed(&upgrade, f->fleet.in, len, &used, protocol, &f->e);
	upgrade_release(&upgrade);
	return rv < 0 ? rv : 0;
}

static int start_session(struct flood *f, struct connection *c, const char *token)
{
	struct wire w;

	wire_start(&w, WIRE_HELLO);
	wire_set(&w, W_ID, 1);
	wire_puts(&w, W_TOKEN, token);
	wire_puts(&w, W_AGENT, "quipu-harness");
	wire_set(&w, W_WINDOW, 1);
	buf_clear(&c->window);
	put_frame(f, &c->window, &w);
	return write_window(f, c) ? f->e.code : read_frames(f, c, 2, WIRE_CAUGHT_UP);
}

static void encode_window(struct flood *f, struct connection *c, uint64_t to)
{
	uint8_t mid[16], seq[SEQ_DIGITS];
	const uint8_t *found;
	struct wire w;

	buf_clear(&c->window);
	for (unsigned i = 0; i < DEVICE_SEND_WINDOW; i++) {
		rand_fill(&f->fleet.rand, mid, sizeof mid);
		wire_start(&w, WIRE_SEND);
		wire_set(&w, W_ID, 100 + i);
		wire_set(&w, W_SEQ, FIRST_SEQ);
		wire_set(&w, W_AFTER, 0);
		wire_put(&w, W_MID, mid, sizeof mid);
		wire_set(&w, W_TO, to);
		wire_set(&w, W_SEEN, 0);
		wire_set(&w, W_CLASS, 1);
		wire_put(&w, W_BODY, bench_body(f->pool, to + i), f->bytes);
		put_frame(f, &c->window, &w);
	}
	found = memmem(c->window.data, c->window.len, seq, put_seq(f, seq, FIRST_SEQ));
	AN(found);
	c->seq_at = (size_t)(found - c->window.data);
	c->next_seq = FIRST_SEQ;
}

static int connect_all(struct flood *f, const struct harness_options *o)
{
	size_t n_users = 2 * (size_t)f->n;
	struct user *users = xcalloc(n_users, sizeof *users);
	int rv = users_create(&o->common, users, n_users, &f->e);

	for (unsigned i = 0; !rv && i < f->n; i++) {
		struct connection *c = &f->connections[f->n_open++];

		rv = open_stream(f, c, i % f->fleet.n_gateways);
		if (!rv)
			rv = start_session(f, c, users[i].token);
		encode_window(f, c, users[f->n + i].account);
	}
	users_free(users, n_users);
	return rv;
}

static int run_for(struct flood *f, unsigned seconds, uint64_t *acks)
{
	uint64_t begin_us = bench_now_us();

	for (*acks = 0; seconds_since(begin_us) < seconds;
	     *acks += (uint64_t)f->n * DEVICE_SEND_WINDOW) {
		for (struct connection *c = f->connections; c < f->connections + f->n; c++) {
			size_t frame_len = c->window.len / DEVICE_SEND_WINDOW;

			if (c->next_seq != FIRST_SEQ &&
			    read_frames(f, c, DEVICE_SEND_WINDOW, WIRE_ACK))
				return f->e.code;
			for (size_t at = c->seq_at; at < c->window.len; at += frame_len)
				put_seq(f, c->window.data + at, c->next_seq++);
			if (write_window(f, c))
				return f->e.code;
		}
	}
	return 0;
}

static int measure(struct flood *f, struct servers *servers, struct report *r)
{
	uint64_t acks, begin_us, cpu_us;

	if (run_for(f, WARMUP_S, &acks))
		return f->e.code;
	servers_reset_counters(servers);
	begin_us = bench_now_us();
	cpu_us = own_cpu_us();
	if (run_for(f, r->o->seconds, &acks))
		return f->e.code;
	report_real(r, "acks_per_s", (double)acks / seconds_since(begin_us));
	report_real(r, "client_cpu_us_per_message", (double)(own_cpu_us() - cpu_us) / (double)acks);
	servers_sample(servers);
	report_environment(r, servers, acks);
	return 0;
}

int bench_flood(const struct harness_options *o)
{
	struct flood f = { .format = o->json_frames ? WIRE_JSON : WIRE_CBOR,
			   .n = o->common.connections ? o->common.connections : CONNECTIONS_DEFAULT,
			   .bytes = o->common.bytes ? o->common.bytes : BYTES_DEFAULT };
	struct servers servers = { 0 };
	struct report r;

	f.connections = xcalloc(f.n, sizeof *f.connections);
	f.pool = bench_pool(f.bytes, 1);
	report_init(&r, &o->common, "flood");
	report_text(&r, "encoding", o->json_frames ? "JSON" : "CBOR");
	report_u64(&r, "connections", f.n);
	report_u64(&r, "body_bytes", f.bytes);
	if (fleet_init(&f.fleet, o->common.gateways, 1, &f.e) ||
	    servers_open(&servers, &o->common, &f.e) || connect_all(&f, o) ||
	    measure(&f, &servers, &r))
		report_fail(&r, "%s", f.e.msg);
	for (struct connection *c = f.connections; c < f.connections + f.n_open; c++) {
		close(c->fd);
		ws_reader_release(&c->reader);
		buf_release(&c->window);
	}
	free(f.connections);
	free(f.pool);
	fleet_release(&f.fleet);
	servers_close(&servers);
	return report_end(&r);
}
