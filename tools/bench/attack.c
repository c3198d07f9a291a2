/* Attacks ignore every hint to slow down, and reconnect when a gateway closes the
 * connection. docs/threat-model.md describes each of them. */
#include "tools/bench/attack.h"
#include "base/alloc.h"
#include "tools/bench/ask.h"
#include "tools/bench/setup.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define FLOOD_CONNECTIONS 190 /* per gateway; gateway.connects allows an address 200 */
#define SLOW_CONNECTIONS 1000 /* per gateway */
#define RECONNECT_US 100000
#define PIPELINE 100
#define GROUPS 101
#define GROUPS_PER_GATEWAY 50 /* within the burst of its limit on group changes */
#define PREPARE_US 20000000
#define MESSAGE_BYTES 61440
#define STATE_BYTES 1398000
#define REFRESH_BYTES 195000

/* ---- HTTP --------------------------------------------------------------------- */

struct flood {
	const char *request;  /* method and target */
	unsigned connections; /* per gateway */
	unsigned accounts;    /* whose tokens are used in turn; 0: no token */
	bool forge;           /* corrupt the token's signature */
	bool stall;           /* withhold the last byte; otherwise repeat the request */
	struct buf body;
};

struct flood_conn {
	struct buf header;
	size_t sent;          /* bytes of header and body */
	uint64_t connect_us;  /* earliest time of the next connection */
};

static void build_header(const struct attacker *a, const struct flood *f, size_t i,
			 struct buf *out)
{
	buf_printf(out, "%s HTTP/1.1\r\nHost: quipu\r\n", f->request);
	if (f->accounts) {
		buf_printf(out, "Authorization: Bearer %s", a->accounts[i % f->accounts].token);
		/* In the middle of S, where only a full verification notices. */
		if (f->forge)
			out->data[out->len - 20] = out->data[out->len - 20] == 'A' ? 'B' : 'A';
		buf_puts(out, "\r\n");
	}
	if (f->body.len)
		buf_printf(out, "Content-Type: application/json\r\nContent-Length: %zu\r\n",
			   f->body.len);
	buf_puts(out, "\r\n");
}

/* Discards responses and writes more. Returns false when the connection has ended. */
static bool pump_connection(struct attacker *a, const struct flood *f, struct flood_conn *c,
			    struct pollfd *p)
{
	size_t total = c->header.len + f->body.len - f->stall;
	bool in_header = c->sent < c->header.len;
	ssize_t n;

	if (p->revents & ~POLLOUT &&
	    recv(p->fd, a->fleet.in, FLEET_READ_BYTES, MSG_DONTWAIT | MSG_TRUNC) <= 0)
		return false;
	if (!(p->revents & POLLOUT))
		return true;
	n = send(p->fd,
		 in_header ? c->header.data + c->sent : f->body.data + (c->sent - c->header.len),
		 (in_header ? c->header.len : total) - c->sent, MSG_DONTWAIT | MSG_NOSIGNAL);
	if (n < 0)
		return errno == EAGAIN;
	a->http_bytes += (size_t)n;
	c->sent += (size_t)n;
	if (c->sent == total && f->stall)
		p->events = POLLIN;
	else if (c->sent == total)
		c->sent = 0;
	return true;
}

static int open_connection(struct attacker *a, size_t i, struct pollfd *p)
{
	/* Thousands of full default buffers would exhaust this machine's TCP memory. */
	const int buffer = 64 << 10;
	struct ask socket;
	int rv = ask_open(&socket, a->fleet.names[i % a->fleet.n_gateways], &a->err);

	*p = (struct pollfd){ .fd = socket.fd, .events = POLLIN | POLLOUT };
	if (!rv)
		setsockopt(p->fd, SOL_SOCKET, SO_SNDBUF, &buffer, sizeof buffer);
	return rv;
}

/* Resets the connection, which leaves no port in TIME_WAIT. */
static void close_connection(struct pollfd *p)
{
	const struct linger reset = { .l_onoff = 1 };

	if (p->fd < 0)
		return;
	setsockopt(p->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
	close(p->fd);
	p->fd = -1;
}

/* Releases f->body. */
static int run_flood(struct attacker *a, struct flood *f)
{
	size_t n = (size_t)f->connections * a->fleet.n_gateways, i, k;
	struct flood_conn *conns = xcalloc(n, sizeof *conns);
	struct pollfd *polls = xcalloc(n, sizeof *polls);
	int rv = 0;

	for (i = 0; i < n; i++) {
		polls[i].fd = -1;
		for (k = 0; k < (f->body.len ? 1 : PIPELINE); k++)
			build_header(a, f, i, &conns[i].header);
	}
	atomic_store(&a->started, true);
	while (!rv && !atomic_load(&a->stop)) {
		uint64_t now_us = bench_now_us();

		poll(polls, n, 10);
		for (i = 0; i < n && !rv; i++) {
			if (polls[i].fd < 0 && conns[i].connect_us <= now_us) {
				conns[i].sent = 0;
				conns[i].connect_us = now_us + RECONNECT_US;
				rv = open_connection(a, i, &polls[i]);
			} else if (!pump_connection(a, f, &conns[i], &polls[i])) {
				close_connection(&polls[i]);
			}
		}
	}
	for (i = 0; i < n; i++) {
		close_connection(&polls[i]);
		buf_release(&conns[i].header);
	}
	free(conns);
	free(polls);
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

static int stall_bodies(struct attacker *a, const char *request, unsigned accounts,
			size_t bytes)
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
	const uint64_t *targets; /* used in turn */
	unsigned n_targets;
	uint32_t gepoch;         /* of the targets, if they are groups */
	uint32_t bytes;          /* of a body */
	unsigned voids;          /* so many of every four sends are voids with 16 KB of keys */
	uint64_t count;          /* of a preparation; 0: the sends are the attack */
	struct buf keys;
};

static void make_void(struct peer *p, struct wire *w)
{
	const struct sends *s = p->arg;

	if (w->u[W_SEQ] % 4 >= s->voids)
		return;
	wire_set(w, W_CLASS, 0);
	wire_put(w, W_BODY, "", 0);
	wire_put(w, W_KEYS, s->keys.data, s->keys.len);
}

static int run_sends(struct attacker *a, struct sends *s)
{
	uint8_t *pool = bench_pool(MESSAGE_BYTES, 1); /* incompressible, like ciphertext */
	uint64_t until_us = bench_now_us() + PREPARE_US, i;
	const struct user *u = a->accounts;
	struct peer p;
	int rv = 0;

	wire_make_array(&s->keys, 8);
	for (i = 1; i <= 8; i++)
		wire_make_key(&s->keys, &(struct wire_key){ (uint32_t)i, 2,
							    { bench_body(pool, i), 2000 } });
	peer_init(&p, &a->fleet, u->account, u->device, xstrdup(u->token), 0);
	p.arg = s;
	p.gepoch = s->gepoch;
	p.no_recv = true;
	a->fleet.edit_send = make_void;
	peer_dial(&p);
	if (!fleet_wait_live(&a->fleet, 1, PREPARE_US / 1000))
		rv = err_set(&a->err, ERR_TIMEOUT, "cannot connect the attacker: %s",
			     a->fleet.stats.last_error);
	atomic_store(&a->started, !s->count);
	for (i = 0; !rv && !atomic_load(&a->stop); fleet_turn(&a->fleet, 10)) {
		for (; peer_can_send(&p) && (!s->count || i < s->count); i++)
			peer_send(&p, s->targets[i % s->n_targets], 0, bench_body(pool, i),
				  s->bytes, i);
		if (s->count && (!p.n_open || bench_now_us() > until_us))
			break;
	}
	peer_release(&p);
	buf_release(&s->keys);
	free(pool);
	return rv;
}

static int fill_inbox_and_sync(struct attacker *a, uint32_t bytes, unsigned voids,
			       uint64_t count)
{
	struct sends s = { &a->accounts->account, 1, .bytes = bytes, .voids = voids,
			   .count = count };
	struct flood f = { "GET /v1/sync?limit=500", FLOOD_CONNECTIONS, .accounts = 1 };
	int rv = run_sends(a, &s);

	return rv ? rv : run_flood(a, &f);
}

static int sync_sparse(struct attacker *a)
{
	return fill_inbox_and_sync(a, 1, 3, 2000);
}

static int sync_large(struct attacker *a)
{
	return fill_inbox_and_sync(a, 400, 0, 500);
}

static int block_attacker(struct attacker *a)
{
	return setup_contact(a->fleet.names[0], a->victim, a->accounts->account, true, &a->err);
}

static int group_flood(struct attacker *a)
{
	uint64_t groups[GROUPS];
	struct sends s = { groups, .gepoch = 1, .bytes = 1 };
	struct groupstate *state = xcalloc(1, sizeof *state);
	struct sign_key identity;
	int rv = setup_identity(a->fleet.names[0], a->accounts, &identity, &a->err);
	unsigned i;

	for (i = 0; i < GROUPS && i / GROUPS_PER_GATEWAY < a->fleet.n_gateways && !rv; i++) {
		rv = setup_group(a->fleet.names[i / GROUPS_PER_GATEWAY], a->accounts, &identity,
				 a->victim, 1, state, &a->err);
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

/* Memory growth is cumulative. Attacks that store records come last, so that the caches
 * they fill are not attributed to the attacks on buffers. */
const struct attack attacks[] = {
	{ "forged-tokens", forged_tokens },
	{ "json-values", json_values },
	{ "stalled-anonymous", stalled_anonymous },
	{ "stalled-account", stalled_account },
	{ "stalled-many-accounts", stalled_many_accounts },
	{ "sync-sparse", sync_sparse },
	{ "sync-large", sync_large },
	{ "group-flood", group_flood },
	{ "notes-to-self", notes_to_self },
	{ "voids-with-keys", voids_with_keys },
	{ NULL, NULL },
};
