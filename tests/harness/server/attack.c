/* The denial-of-service attacks of `quipu-harness abuse`, described in
 * docs/internals/threat-model.md. They ignore all back-pressure and reconnect whenever a
 * gateway closes the connection. */
#include "base/alloc.h"
#include "tests/harness/common/tcp.h"
#include "tests/harness/server/attack.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/setup.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <unistd.h>

#define FLOOD_CONNECTIONS 190 /* per gateway; just below the per-address limit of 200 */
#define SLOW_CONNECTIONS 1000 /* per gateway */
#define RECONNECT_US 100000
#define EVENTS_MAX 256
#define PIPELINE 100 /* requests without a body that are sent back to back */
#define GROUPS 101
#define GROUPS_PER_GATEWAY 50 /* within the burst of its limit on group changes */
#define PREPARE_US 20000000
#define MESSAGE_BYTES 61440
#define STATE_BYTES 1398000  /* body size for PUT /v1/state: 1 MiB in base64url */
#define REFRESH_BYTES 195000 /* body size for POST /v1/tokens/refresh */

/* ---- HTTP --------------------------------------------------------------------- */

struct flood {
	const char *request;  /* method and target */
	unsigned connections; /* per gateway */
	unsigned accounts;    /* accounts whose tokens are rotated; 0 sends no token */
	bool forge;	      /* corrupt the token's signature */
	bool stall;	      /* withhold the last byte; otherwise repeat the request */
	struct buf body;
	int epoll, file; /* set by run_flood() */
};

/* The attacker shares the machine with the servers, so its own cost would be measured as
 * theirs. It therefore uses epoll, and sends from a file in memory without copying. */
struct flood_conn {
	int fd;		      /* -1: closed */
	off_t start, at, end; /* its request in the file, and the next byte to send */
	uint64_t connect_us;  /* earliest time of the next connection */
};

static void build_header(const struct attacker *a, const struct flood *f, size_t i, struct buf *out)
{
	buf_printf(out, "%s HTTP/1.1\r\nHost: quipu\r\n", f->request);
	if (f->accounts) {
		buf_printf(out, "Authorization: Bearer %s", a->accounts[i % f->accounts].token);
		/* Corrupt the signature's S value, which only a full verification detects. */
		if (f->forge)
			out->data[out->len - 20] = out->data[out->len - 20] == 'A' ? 'B' : 'A';
		buf_puts(out, "\r\n");
	}
	if (f->body.len)
		buf_printf(out, "Content-Type: application/json\r\nContent-Length: %zu\r\n",
			   f->body.len);
	buf_puts(out, "\r\n");
}

/* Appends the request of connection `i` to the file. */
static int store_request(struct attacker *a, const struct flood *f, size_t i, struct flood_conn *c)
{
	struct buf request = BUF_INIT;
	unsigned k;
	int rv = 0;

	for (k = 0; k < (f->body.len ? 1 : PIPELINE); k++)
		build_header(a, f, i, &request);
	buf_put(&request, f->body.data, f->body.len - f->stall);
	c->fd = -1;
	c->start = lseek(f->file, 0, SEEK_END);
	c->end = c->start + (off_t)request.len;
	if (write(f->file, request.data, request.len) != (ssize_t)request.len)
		rv = err_errno(&a->err, errno,
			       "cannot write the attack's HTTP requests to a memory file");
	buf_release(&request);
	return rv;
}

static void watch_connection(const struct flood *f, struct flood_conn *c, int op, uint32_t events)
{
	AZ(epoll_ctl(f->epoll, op, c->fd, &(struct epoll_event){ events, { .ptr = c } }));
}

/* Discards responses and writes more. Returns false when the connection has ended. */
static bool pump_connection(struct attacker *a, const struct flood *f, struct flood_conn *c,
			    uint32_t events)
{
	ssize_t n;

	if (events & ~EPOLLOUT && recv(c->fd, a->fleet.in, FLEET_READ_BYTES, MSG_TRUNC) <= 0)
		return false;
	if (!(events & EPOLLOUT))
		return true;
	n = sendfile(c->fd, f->file, &c->at, (size_t)(c->end - c->at));
	if (n < 0)
		return errno == EAGAIN;
	atomic_fetch_add(&a->bytes, (size_t)n);
	if (c->at == c->end && f->stall)
		watch_connection(f, c, EPOLL_CTL_MOD, EPOLLIN);
	else if (c->at == c->end)
		c->at = c->start;
	return true;
}

static int open_connection(struct attacker *a, const struct flood *f, size_t i,
			   struct flood_conn *c)
{
	/* Thousands of full default buffers would exhaust this machine's TCP memory. */
	const int buffer = 64 << 10;

	if (tcp_connect(a->fleet.names[i % a->fleet.n_gateways], &c->fd, &a->err))
		return a->err.code;
	c->at = c->start;
	c->connect_us = bench_now_us() + RECONNECT_US;
	setsockopt(c->fd, SOL_SOCKET, SO_SNDBUF, &buffer, sizeof buffer);
	fcntl(c->fd, F_SETFL, O_NONBLOCK);
	watch_connection(f, c, EPOLL_CTL_ADD, EPOLLIN | EPOLLOUT);
	return 0;
}

/* Resets the connection, which leaves no port in TIME_WAIT. */
static void close_connection(struct flood_conn *c)
{
	const struct linger reset = { .l_onoff = 1 };

	if (c->fd < 0)
		return;
	setsockopt(c->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
	close(c->fd);
	c->fd = -1;
}

static void poll_connections(struct attacker *a, const struct flood *f)
{
	struct epoll_event events[EVENTS_MAX];
	int i, n = epoll_wait(f->epoll, events, EVENTS_MAX, 10);

	for (i = 0; i < n; i++)
		if (!pump_connection(a, f, events[i].data.ptr, events[i].events))
			close_connection(events[i].data.ptr);
}

/* Releases f->body. */
static int run_flood(struct attacker *a, struct flood *f)
{
	size_t n = (size_t)f->connections * a->fleet.n_gateways, i;
	size_t distinct = f->accounts ? f->accounts : 1;
	struct flood_conn *conns = xcalloc(n, sizeof *conns);
	int rv = 0;

	f->epoll = epoll_create1(EPOLL_CLOEXEC);
	f->file = memfd_create("requests", MFD_CLOEXEC);
	for (i = 0; i < n; i++) {
		if (i < distinct && !rv)
			rv = store_request(a, f, i, &conns[i]);
		else
			conns[i] = conns[rv ? 0 : i % distinct];
	}
	atomic_store(&a->started, true);
	while (!rv && !atomic_load(&a->stop)) {
		uint64_t now_us = bench_now_us();

		for (i = 0; i < n && !rv; i++)
			if (conns[i].fd < 0 && conns[i].connect_us <= now_us)
				rv = open_connection(a, f, i, &conns[i]);
		poll_connections(a, f);
	}
	for (i = 0; i < n; i++)
		close_connection(&conns[i]);
	close(f->epoll);
	close(f->file);
	free(conns);
	buf_release(&f->body);
	return rv;
}

static int forged_tokens(struct attacker *a)
{
	struct flood f = { "GET /v1/account", FLOOD_CONNECTIONS, .accounts = 1, .forge = true };

	return run_flood(a, &f);
}

static int json_values(struct attacker *a)
{
	struct flood f = { "POST /v1/tokens/refresh", .connections = FLOOD_CONNECTIONS };

	buf_puts(&f.body, "{\"a\":[{}");
	while (f.body.len < REFRESH_BYTES)
		buf_puts(&f.body, ",{}");
	buf_puts(&f.body, "]}");
	return run_flood(a, &f);
}

static int stall_bodies(struct attacker *a, const char *request, unsigned accounts, size_t bytes)
{
	struct flood f = { request, SLOW_CONNECTIONS, accounts, .stall = true };

	memset(buf_extend(&f.body, bytes), ' ', bytes);
	return run_flood(a, &f);
}

static int stalled_anonymous(struct attacker *a)
{
	return stall_bodies(a, "POST /v1/tokens/refresh", 0, REFRESH_BYTES);
}

static int stalled_account(struct attacker *a)
{
	return stall_bodies(a, "PUT /v1/state", 1, STATE_BYTES);
}

static int stalled_many_accounts(struct attacker *a)
{
	return stall_bodies(a, "PUT /v1/state", ATTACK_ACCOUNTS, STATE_BYTES);
}

/* ---- WebSocket ---------------------------------------------------------------- */

struct sends {
	const uint64_t *targets; /* recipients, used round-robin */
	unsigned n_targets;
	uint32_t gepoch; /* group epoch, if the targets are groups */
	uint32_t bytes;	 /* body size */
	unsigned voids;	 /* how many of every four sends make_void() converts */
	uint64_t count;	 /* messages to send as preparation; 0 sends until stopped */
	struct buf keys;
};

/* Turns a send into a void (class 0) with 16 KB of keys. A void uses up a sequence number, but
 * is never delivered. */
static void make_void(struct fleet_device *dev, struct wire *w)
{
	const struct sends *s = dev->arg;

	if (w->u[W_SEQ] % 4 >= s->voids)
		return;
	wire_set(w, W_CLASS, 0);
	wire_put(w, W_BODY, "", 0);
	wire_put(w, W_KEYS, s->keys.data, s->keys.len);
}

static void poll_sends(struct attacker *a, const struct sends *s)
{
	fleet_poll(&a->fleet, 10);
	if (!s->count)
		atomic_store(&a->bytes, a->fleet.stats.bytes_out);
}

static int run_sends(struct attacker *a, struct sends *s)
{
	uint8_t *pool = bench_pool(MESSAGE_BYTES, 1); /* incompressible, like ciphertext */
	uint64_t until_us = bench_now_us() + PREPARE_US, i;
	const struct user *u = a->accounts;
	struct fleet_device dev;
	int rv = 0;

	wire_make_array(&s->keys, 8);
	for (i = 1; i <= 8; i++)
		wire_make_key(&s->keys,
			      &(struct wire_key){ (uint32_t)i, 2, { bench_body(pool, i), 2000 } });
	device_init(&dev, &a->fleet, u->account, u->device, xstrdup(u->token), 0);
	dev.arg = s;
	dev.gepoch = s->gepoch;
	dev.no_recv = true;
	a->fleet.edit_send = make_void;
	device_connect(&dev);
	if (!fleet_wait_live(&a->fleet, 1, PREPARE_US / 1000))
		rv = err_set(&a->err, ERR_TIMEOUT, "cannot connect the attacker: %s",
			     a->fleet.stats.last_error);
	atomic_store(&a->started, !s->count);
	for (i = 0; !rv && !atomic_load(&a->stop); poll_sends(a, s)) {
		for (; device_can_send(&dev) && (!s->count || i < s->count); i++)
			device_send(&dev, s->targets[i % s->n_targets], 0, bench_body(pool, i),
				    s->bytes, i);
		if (s->count && (!dev.in_flight || bench_now_us() > until_us))
			break;
	}
	device_release(&dev);
	buf_release(&s->keys);
	free(pool);
	return rv;
}

static int fill_inbox_and_sync(struct attacker *a, uint32_t bytes, unsigned voids, uint64_t count)
{
	struct sends s = { &a->accounts->account, 1, .bytes = bytes, .voids = voids,
			   .count = count };
	struct flood f = { "GET /v1/sync?limit=500", FLOOD_CONNECTIONS, .accounts = 1 };
	int rv = run_sends(a, &s);

	return rv ? rv : run_flood(a, &f);
}

/* Reads an inbox whose one-byte messages lie between large voids in the log. */
static int sync_sparse(struct attacker *a)
{
	return fill_inbox_and_sync(a, 1, 3, 2000);
}

/* Reads an inbox in pages of the maximum size. */
static int sync_large(struct attacker *a)
{
	return fill_inbox_and_sync(a, 400, 0, 500);
}

static int block_attacker(struct attacker *a)
{
	struct setup_client client;
	int rv;

	setup_open(&client, a->fleet.names[0], NULL);
	rv = setup_contact(&client, a->victim, a->accounts->account, true, &a->err);
	setup_close(&client);
	return rv;
}

/* Adds the victim to many groups, gets blocked by the victim, and writes to all of them. */
static int group_flood(struct attacker *a)
{
	uint64_t groups[GROUPS];
	struct sends s = { groups, .gepoch = 1, .bytes = 1 };
	struct groupstate *state = xcalloc(1, sizeof *state);
	struct setup_signer identity;
	struct setup_client client;
	unsigned i;
	int rv;

	setup_open(&client, a->fleet.names[0], NULL);
	rv = setup_identity(&client, a->accounts, &identity, &a->err);
	setup_close(&client);
	for (i = 0; i < GROUPS && i / GROUPS_PER_GATEWAY < a->fleet.n_gateways && !rv; i++) {
		setup_open(&client, a->fleet.names[i / GROUPS_PER_GATEWAY], NULL);
		rv = setup_group(&client, a->accounts, &identity, a->victim, 1, state, &a->err);
		setup_close(&client);
		groups[s.n_targets++] = state->group;
	}
	free(state);
	if (!rv)
		rv = block_attacker(a);
	return rv ? rv : run_sends(a, &s);
}

static int notes_to_self(struct attacker *a)
{
	struct sends s = { &a->accounts->account, 1, .bytes = MESSAGE_BYTES };

	return run_sends(a, &s);
}

static int voids_with_keys(struct attacker *a)
{
	struct sends s = { &a->victim->account, 1, .voids = 4 };
	int rv = block_attacker(a);

	return rv ? rv : run_sends(a, &s);
}

/* Memory growth is cumulative. The attacks on buffers come last, when the others have filled
 * the caches, because that is the worst case. */
const struct attack attacks[] = {
	{ "forged-tokens", forged_tokens },
	{ "json-values", json_values },
	{ "sync-sparse", sync_sparse },
	{ "sync-large", sync_large },
	{ "group-flood", group_flood },
	{ "notes-to-self", notes_to_self },
	{ "voids-with-keys", voids_with_keys },
	{ "stalled-anonymous", stalled_anonymous },
	{ "stalled-account", stalled_account },
	{ "stalled-many-accounts", stalled_many_accounts },
	{ NULL, NULL },
};
