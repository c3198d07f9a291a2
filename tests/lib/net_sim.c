/* Simulated network between nodes, with latency, partitions and reconnects. See net_sim.h. */
#include "tests/lib/net_sim.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "consensus/transport/message_type.h"
#include "base/err.h"
#include "log/entry.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PEER_TIMEOUT_US 2000000
#define RETRANSMIT_US 200000
#define RETRY_MIN_US 50000
#define RETRY_MAX_US 500000

struct endpoint {
	struct net net; /* must be first */
	struct net_sim *ns;
	unsigned node;
	unsigned generation; /* incremented at each start */
	bool alive;
	struct net_sim_handshake handshake;
	char suggested[NET_SIM_NODES + 1][NET_ADDRESS_MAX];
};

struct message {
	struct net_sim *ns;
	unsigned from, to;
	uint64_t epoch;
	size_t len;
	uint8_t data[];
};

/* One direction of a connection. */
struct pipe {
	uint64_t last_us; /* arrival time of the last message sent */
	uint64_t extra_delay_us;
	uint32_t fault_delay_us;
	size_t queued; /* bytes in flight */
	bool open;     /* the sender has been notified of the current connection */
	unsigned loss_permille;
	struct tcp_stats stats; /* of the current connection */
	bool cut;
	struct message **held; /* messages blocked by a partition, in order */
	size_t n_held, cap_held;
};

/* Connection state of two nodes, stored at pairs[a][b] with a < b. */
struct pair {
	bool up;
	bool timeout_armed; /* on_timeout() is scheduled */
	bool dialling;
	uint64_t epoch; /* incremented at each connect and disconnect */
};

struct net_sim {
	struct sim *sim;
	unsigned n;
	struct net_sim_config cfg;
	struct endpoint *ends[NET_SIM_NODES + 1];
	struct pipe pipes[NET_SIM_NODES + 1][NET_SIM_NODES + 1];
	struct pair pairs[NET_SIM_NODES + 1][NET_SIM_NODES + 1];
	uint64_t messages;
	uint32_t dropped_shard; /* plus 1, or 0 for none */
	void (*tap)(void *arg, unsigned from, unsigned to, const uint8_t *p, size_t n);
	void *tap_arg;
	char address[NET_SIM_NODES + 1][NET_ADDRESS_MAX];
	unsigned moves[NET_SIM_NODES + 1];
	bool misconfigured[NET_SIM_NODES + 1][NET_SIM_NODES + 1]; /* by node, and then by peer */
	const char *(*table)(void *arg, unsigned node, unsigned peer);
	void *table_arg;
};

struct timer {
	struct net_sim *ns;
	unsigned a, b;
	unsigned generation; /* of node a when the timer was set */
	uint64_t epoch;
};

uint64_t net_sim_id(const struct net_sim *ns, unsigned node)
{
	return node == ns->n && ns->cfg.last_node_id ? ns->cfg.last_node_id : node;
}

unsigned net_sim_node(const struct net_sim *ns, uint64_t id)
{
	if (id == net_sim_id(ns, ns->n))
		return ns->n;
	return id < ns->n ? (unsigned)id : 0;
}

static struct pair *pair_of(struct net_sim *ns, unsigned a, unsigned b)
{
	return a < b ? &ns->pairs[a][b] : &ns->pairs[b][a];
}

static bool alive(const struct net_sim *ns, unsigned node)
{
	return ns->ends[node] && ns->ends[node]->alive;
}

static bool cut_between(const struct net_sim *ns, unsigned a, unsigned b)
{
	return ns->pipes[a][b].cut || ns->pipes[b][a].cut;
}

static void pipe_clear(struct pipe *p)
{
	size_t i;

	for (i = 0; i < p->n_held; i++)
		free(p->held[i]);
	p->n_held = 0;
	p->queued = 0;
	p->open = false;
	p->stats = (struct tcp_stats){ 0 };
}

static void start_timer(struct net_sim *ns, unsigned owner, unsigned a, unsigned b,
			uint64_t delay_us, void (*fn)(void *))
{
	struct timer *t = xmalloc(sizeof *t);

	*t = (struct timer){ ns, a, b, ns->ends[a] ? ns->ends[a]->generation : 0,
			     pair_of(ns, a, b)->epoch };
	sim_after(ns->sim, (int)owner, delay_us, fn, t);
}

static bool same_generation(const struct timer *t)
{
	return alive(t->ns, t->a) && t->ns->ends[t->a]->generation == t->generation;
}

static void pair_dial(struct net_sim *ns, unsigned a, unsigned b);

/* Each side is notified in a separate event, so that its node is polled afterwards. */
static void notify_down(void *arg)
{
	struct timer t = *(struct timer *)arg;

	free(arg);
	if (same_generation(&t) && t.ns->ends[t.a]->net.on_down)
		t.ns->ends[t.a]->net.on_down(t.ns->ends[t.a]->net.arg, net_sim_id(t.ns, t.b));
}

static void notify_up(void *arg)
{
	struct timer t = *(struct timer *)arg;

	free(arg);
	if (!same_generation(&t) || pair_of(t.ns, t.a, t.b)->epoch != t.epoch)
		return;
	t.ns->pipes[t.a][t.b].open = true;
	t.ns->ends[t.a]->net.on_up(t.ns->ends[t.a]->net.arg, net_sim_id(t.ns, t.b));
}

static void pair_down(struct net_sim *ns, unsigned a, unsigned b)
{
	struct pair *p = pair_of(ns, a, b);

	if (!p->up)
		return;
	p->up = false;
	p->timeout_armed = false;
	p->epoch++;
	pipe_clear(&ns->pipes[a][b]);
	pipe_clear(&ns->pipes[b][a]);
	start_timer(ns, a, a, b, 0, notify_down);
	start_timer(ns, b, b, a, 0, notify_down);
	pair_dial(ns, a, b);
}

/* Runs the admission check of `node` on the handshake of `peer`. */
static int check_admission(struct net_sim *ns, unsigned node, unsigned peer)
{
	const struct peer_admission *a = &ns->ends[node]->handshake.admit;
	const struct net_sim_handshake *d = &ns->ends[peer]->handshake;
	struct err e = { 0 };

	return a->admit ? a->admit(a->arg, net_sim_id(ns, peer), d->disk_id, d->joined, &e) : 0;
}

/* Notifies `node` that a peer rejected its disk ID, and disconnects `node` from all peers if
 * its callback requests that. */
static void notify_rejected(struct net_sim *ns, unsigned node, unsigned by)
{
	const struct peer_admission *a = &ns->ends[node]->handshake.admit;
	unsigned i;

	if (!a->on_rejected || !a->on_rejected(a->arg, net_sim_id(ns, by), "disk ID mismatch"))
		return;
	for (i = 1; i <= ns->n; i++)
		if (i != node)
			pair_down(ns, node, i);
}

/* Node a connects to node b, so b validates first, as in the real transport. */
static bool run_handshake(struct net_sim *ns, unsigned a, unsigned b)
{
	int acceptor_rv = check_admission(ns, b, a), dialer_rv = 0;

	if (acceptor_rv == ERR_PERM)
		notify_rejected(ns, a, b);
	if (acceptor_rv == 0 || acceptor_rv == ERR_FAULTY)
		dialer_rv = check_admission(ns, a, b);
	if (dialer_rv == ERR_PERM)
		notify_rejected(ns, b, a);
	return !acceptor_rv && !dialer_rv && alive(ns, a) && alive(ns, b);
}

static bool knows_address(const struct net_sim *ns, unsigned node, unsigned peer)
{
	const char *listed;

	if (!ns->misconfigured[node][peer] ||
	    !strcmp(ns->ends[node]->suggested[peer], ns->address[peer]))
		return true;
	listed = ns->table(ns->table_arg, node, peer);
	return listed && !strcmp(listed, ns->address[peer]);
}

static void on_dial(void *arg)
{
	struct timer t = *(struct timer *)arg;
	struct pair *p = pair_of(t.ns, t.a, t.b);

	free(arg);
	p->dialling = false;
	if (p->up || !alive(t.ns, t.a) || !alive(t.ns, t.b))
		return;
	if (cut_between(t.ns, t.a, t.b) ||
	    !(knows_address(t.ns, t.a, t.b) || knows_address(t.ns, t.b, t.a)) ||
	    !run_handshake(t.ns, t.a, t.b)) {
		pair_dial(t.ns, t.a, t.b);
		return;
	}
	p->up = true;
	p->epoch++;
	start_timer(t.ns, t.a, t.a, t.b, 0, notify_up);
	start_timer(t.ns, t.b, t.b, t.a, 0, notify_up);
}

static void pair_dial(struct net_sim *ns, unsigned a, unsigned b)
{
	struct pair *p = pair_of(ns, a, b);

	if (p->dialling || p->up)
		return;
	p->dialling = true;
	start_timer(ns, a, a, b,
		    RETRY_MIN_US + rand_below(&ns->sim->rand, RETRY_MAX_US - RETRY_MIN_US),
		    on_dial);
}

static void on_timeout(void *arg)
{
	struct timer t = *(struct timer *)arg;
	struct pair *p = pair_of(t.ns, t.a, t.b);

	free(arg);
	if (p->epoch != t.epoch || !p->timeout_armed)
		return;
	p->timeout_armed = false;
	if (cut_between(t.ns, t.a, t.b) || !alive(t.ns, t.a) || !alive(t.ns, t.b))
		pair_down(t.ns, t.a, t.b);
}

static void pair_arm_timeout(struct net_sim *ns, unsigned a, unsigned b, uint64_t us)
{
	struct pair *p = pair_of(ns, a, b);

	if (!p->up || p->timeout_armed)
		return;
	p->timeout_armed = true;
	start_timer(ns, a, a, b, us, on_timeout);
}

/* ---- messages ---------------------------------------------------------------- */

static void deliver_message(struct message *m)
{
	struct net_sim *ns = m->ns;
	struct endpoint *e = ns->ends[m->to];

	ns->pipes[m->from][m->to].queued -= m->len;
	ns->messages++;
	e->net.on_message(e->net.arg, net_sim_id(ns, m->from), m->data, m->len);
	free(m);
}

static void hold_message(struct pipe *p, struct message *m)
{
	if (p->n_held == p->cap_held) {
		p->cap_held = p->cap_held ? 2 * p->cap_held : 16;
		p->held = xrealloc(p->held, p->cap_held * sizeof *p->held);
	}
	p->held[p->n_held++] = m;
}

static void on_arrival(void *arg)
{
	struct message *m = arg;
	struct net_sim *ns = m->ns;
	struct pipe *p = &ns->pipes[m->from][m->to];

	if (pair_of(ns, m->from, m->to)->epoch != m->epoch || !alive(ns, m->to)) {
		free(m);
		return;
	}
	if (p->cut || p->n_held)
		hold_message(p, m);
	else
		deliver_message(m);
}

static void on_release(void *arg)
{
	struct timer t = *(struct timer *)arg;
	struct pipe *p = &t.ns->pipes[t.a][t.b];
	struct message **held = p->held;
	size_t i, n = p->n_held;

	free(arg);
	if (p->cut || pair_of(t.ns, t.a, t.b)->epoch != t.epoch)
		return;
	p->held = NULL;
	p->n_held = p->cap_held = 0;
	for (i = 0; i < n; i++) {
		if (alive(t.ns, t.b) && held[i]->epoch == pair_of(t.ns, t.a, t.b)->epoch)
			deliver_message(held[i]);
		else
			free(held[i]);
	}
	free(held);
}

static int ns_send(struct net *net, uint64_t id, const void *head, size_t len,
		   struct entry *const *entries, unsigned n_entries)
{
	struct endpoint *e = (struct endpoint *)(void *)net;
	unsigned peer = net_sim_node(e->ns, id);
	struct net_sim *ns = e->ns;
	struct pipe *p = &ns->pipes[e->node][peer];
	const struct net_sim_config *c = &ns->cfg;
	struct message *m;
	size_t total = len, at = len;
	uint64_t us;
	unsigned i;

	AN(peer >= 1 && peer <= ns->n && peer != e->node);
	for (i = 0; i < n_entries; i++)
		total += entries[i]->len;
	AN(total <= NET_MESSAGE_MAX);
	if (!e->alive || !p->open)
		return ERR_CLOSED;
	if (p->queued + total > NET_QUEUE_MAX - (n_entries ? NET_QUEUE_RESERVE : 0))
		return ERR_FULL;
	if (ns->dropped_shard && *(const uint8_t *)head == MSG_RAFT &&
	    get_u32((const uint8_t *)head + 1) == ns->dropped_shard - 1)
		return 0;
	m = xmalloc(sizeof *m + total);
	*m = (struct message){ ns, e->node, peer, pair_of(ns, e->node, peer)->epoch, total };
	memcpy(m->data, head, len);
	for (i = 0; i < n_entries; i++) {
		memcpy(m->data + at, entry_payload(entries[i]), entries[i]->len);
		at += entries[i]->len;
	}
	if (ns->tap)
		ns->tap(ns->tap_arg, e->node, peer, m->data, total);
	us = c->delay_min_us + p->extra_delay_us + p->fault_delay_us +
	     rand_below(&ns->sim->rand, c->delay_max_us - c->delay_min_us + 1);
	if (rand_permille(&ns->sim->rand, c->slow_permille))
		us += rand_below(&ns->sim->rand, c->slow_us + 1);
	p->stats.sent++;
	p->stats.rtt_us = 1000 + p->fault_delay_us + ns->pipes[peer][e->node].fault_delay_us;
	while (p->loss_permille && rand_permille(&ns->sim->rand, p->loss_permille)) {
		p->stats.lost++;
		us += RETRANSMIT_US;
	}
	us += ns->sim->now_us;
	if (us < p->last_us)
		us = p->last_us; /* preserve the order of messages */
	p->last_us = us;
	p->queued += total;
	sim_after(ns->sim, (int)peer, us - ns->sim->now_us, on_arrival, m);
	return 0;
}

static void ns_flush(struct net *net)
{
	(void)net;
}

static bool ns_is_up(struct net *net, uint64_t id)
{
	struct endpoint *e = (struct endpoint *)(void *)net;
	unsigned peer = net_sim_node(e->ns, id);

	return e->alive && peer >= 1 && peer <= e->ns->n && peer != e->node &&
	       e->ns->pipes[e->node][peer].open;
}

static size_t ns_queued(struct net *net, uint64_t id)
{
	struct endpoint *e = (struct endpoint *)(void *)net;
	unsigned peer = net_sim_node(e->ns, id);

	return e->ns->pipes[e->node][peer].queued;
}

static void ns_link_stats(struct net *net, uint64_t id, struct tcp_stats *out)
{
	struct endpoint *e = (struct endpoint *)(void *)net;

	if (ns_is_up(net, id))
		*out = e->ns->pipes[e->node][net_sim_node(e->ns, id)].stats;
}

static bool ns_local_address(struct net *net, uint64_t id, char out[NET_ADDRESS_MAX])
{
	struct endpoint *e = (struct endpoint *)(void *)net;

	(void)id;
	memcpy(out, e->ns->address[e->node], NET_ADDRESS_MAX);
	return true;
}

static void ns_suggest_address(struct net *net, uint64_t id, const char *address)
{
	struct endpoint *e = (struct endpoint *)(void *)net;

	snprintf(e->suggested[net_sim_node(e->ns, id)], NET_ADDRESS_MAX, "%s", address);
}

static const struct net_ops net_sim_ops = {
	.send = ns_send,
	.flush = ns_flush,
	.is_up = ns_is_up,
	.queued = ns_queued,
	.link_stats = ns_link_stats,
	.local_address = ns_local_address,
	.suggest_address = ns_suggest_address,
};

/* ---- public interface -------------------------------------------------------------------- */

struct net_sim *net_sim_new(struct sim *s, unsigned n, const struct net_sim_config *cfg)
{
	struct net_sim *ns = xcalloc(1, sizeof *ns);
	unsigned a, b;

	AN(n <= NET_SIM_NODES);
	ns->sim = s;
	ns->n = n;
	ns->cfg = *cfg;
	for (a = 1; a <= n; a++)
		snprintf(ns->address[a], NET_ADDRESS_MAX, NET_SIM_FIRST_ADDRESS);
	for (a = 1; cfg->far_us && a <= n; a++)
		for (b = 1; b <= n; b++)
			if (rand_below(&s->rand, 2))
				ns->pipes[a][b].extra_delay_us = rand_below(&s->rand, cfg->far_us);
	return ns;
}

/* Call only after the last sim_step(): queued events refer to `ns`. */
void net_sim_free(struct net_sim *ns)
{
	unsigned a, b;

	for (a = 1; a <= ns->n; a++) {
		free(ns->ends[a]);
		for (b = 1; b <= ns->n; b++) {
			pipe_clear(&ns->pipes[a][b]);
			free(ns->pipes[a][b].held);
		}
	}
	free(ns);
}

struct net *net_sim_start(struct net_sim *ns, unsigned node)
{
	struct endpoint *e = ns->ends[node];
	unsigned b;

	if (!e)
		e = ns->ends[node] = xcalloc(1, sizeof *e);
	memset(&e->net, 0, sizeof e->net);
	memset(&e->handshake, 0, sizeof e->handshake);
	memset(e->suggested, 0, sizeof e->suggested);
	e->net.ops = &net_sim_ops;
	e->ns = ns;
	e->node = node;
	e->alive = true;
	e->generation++;
	for (b = 1; b <= ns->n; b++) {
		if (b == node)
			continue;
		/* The peer may not have detected the exit of the previous process yet. */
		pair_down(ns, node, b);
		pair_dial(ns, node < b ? node : b, node < b ? b : node);
	}
	return &e->net;
}

void net_sim_set_handshake(struct net_sim *ns, unsigned node, const struct net_sim_handshake *d)
{
	ns->ends[node]->handshake = *d;
}

void net_sim_stop(struct net_sim *ns, unsigned node, bool reset)
{
	unsigned b;

	if (!alive(ns, node))
		return;
	ns->ends[node]->alive = false;
	for (b = 1; b <= ns->n; b++) {
		struct pair *p;

		if (b == node)
			continue;
		p = pair_of(ns, node, b);
		if (!p->up)
			continue;
		if (reset) {
			pair_down(ns, node, b);
		} else {
			p->timeout_armed = false;
			pair_arm_timeout(ns, node, b, PEER_TIMEOUT_US);
		}
	}
}

void net_sim_set_table(struct net_sim *ns,
		       const char *(*table)(void *arg, unsigned node, unsigned peer), void *arg)
{
	ns->table = table;
	ns->table_arg = arg;
}

void net_sim_move(struct net_sim *ns, unsigned node)
{
	AN(ns->table && !alive(ns, node));
	snprintf(ns->address[node], NET_ADDRESS_MAX, "moved-%u:1", ++ns->moves[node]);
	for (unsigned other = 1; other <= ns->n; other++)
		ns->misconfigured[other][node] = true;
}

const char *net_sim_new_address(const struct net_sim *ns, unsigned node)
{
	return ns->moves[node] ? ns->address[node] : NULL;
}

void net_sim_configure(struct net_sim *ns, unsigned node, unsigned peer)
{
	ns->misconfigured[node][peer] = false;
}

void net_sim_cut(struct net_sim *ns, unsigned a, unsigned b, bool cut)
{
	struct pipe *p = &ns->pipes[a][b];

	if (p->cut == cut)
		return;
	p->cut = cut;
	if (cut)
		pair_arm_timeout(ns, a, b, PEER_TIMEOUT_US);
	else if (p->n_held)
		start_timer(ns, b, a, b, 0, on_release);
}

void net_sim_set_loss(struct net_sim *ns, unsigned a, unsigned b, unsigned permille)
{
	ns->pipes[a][b].loss_permille = permille;
}

void net_sim_set_delay(struct net_sim *ns, unsigned a, unsigned b, uint32_t us)
{
	ns->pipes[a][b].fault_delay_us = us;
}

void net_sim_heal_all(struct net_sim *ns)
{
	unsigned a, b;

	for (a = 1; a <= ns->n; a++)
		for (b = 1; b <= ns->n; b++)
			if (a != b)
				net_sim_cut(ns, a, b, false);
}

bool net_sim_is_cut(const struct net_sim *ns, unsigned a, unsigned b)
{
	return ns->pipes[a][b].cut;
}

bool net_sim_is_up(const struct net_sim *ns, unsigned a, unsigned b)
{
	return a < b ? ns->pairs[a][b].up : ns->pairs[b][a].up;
}

void net_sim_tap(struct net_sim *ns,
		 void (*tap)(void *arg, unsigned from, unsigned to, const uint8_t *p, size_t n),
		 void *arg)
{
	ns->tap = tap;
	ns->tap_arg = arg;
}

void net_sim_drop_shard(struct net_sim *ns, int shard)
{
	ns->dropped_shard = (uint32_t)(shard + 1);
}

uint64_t net_sim_messages(const struct net_sim *ns)
{
	return ns->messages;
}
