/* Simulated connections between clients and gateways. Each direction delivers complete messages
 * in order, with random latency. As with TCP, each side detects a failure only after a delay. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/lib/sim_cluster.h"

#include <stdlib.h>
#include <string.h>

struct sim_conn {
	struct list link;      /* in the cluster's list */
	struct list node_link; /* in the node's list while the session exists */
	struct sim_cluster *cluster;
	unsigned node, generation;
	const struct sim_conn_ops *ops;
	void *arg;
	bool client, gateway; /* whether each side is open */
	bool broken;
	bool closing; /* the session has closed; conns_sweep() releases it */
	bool paused;
	unsigned refs;			      /* held by both sides and by packets in flight */
	uint64_t to_gateway_us, to_client_us; /* arrival time of the last packet */
	size_t queued;			      /* bytes in flight to the client */
	struct buf out;
	struct ws_session session;
};

enum packet_kind {
	DIAL,
	TO_GATEWAY,
	CLIENT_CLOSED,
	DRAINED, /* this and the above go to the gateway */
	OPENED,
	TO_CLIENT,
	CLOSED, /* the last three go to the client */
};

struct packet {
	struct sim_conn *c;
	enum packet_kind kind;
	unsigned code;
	bool local; /* delivered even if the connection is broken */
	size_t len;
	uint8_t data[];
};

static void conn_unref(struct sim_conn *c)
{
	if (--c->refs)
		return;
	AN(!c->client && !c->gateway);
	list_remove(&c->link);
	buf_release(&c->out);
	free(c);
}

static void on_packet(void *arg);

static uint64_t conn_delay(struct sim_cluster *cluster)
{
	return cluster->cfg.conn_min_us +
	       rand_below(&cluster->sim.rand,
			  cluster->cfg.conn_max_us - cluster->cfg.conn_min_us + 1);
}

static struct packet *packet_new(struct sim_conn *c, enum packet_kind kind, const void *p, size_t n)
{
	struct packet *pkt = xcalloc(1, sizeof *pkt + n);

	pkt->c = c;
	pkt->kind = kind;
	pkt->len = n;
	if (n)
		memcpy(pkt->data, p, n);
	c->refs++;
	return pkt;
}

/* Schedules delivery after all earlier packets in the same direction. */
static void packet_send(struct packet *pkt)
{
	struct sim_conn *c = pkt->c;
	struct sim_cluster *cluster = c->cluster;
	bool to_gateway = pkt->kind <= DRAINED;
	uint64_t *last = to_gateway ? &c->to_gateway_us : &c->to_client_us;
	uint64_t at = cluster->sim.now_us + conn_delay(cluster);

	if (at < *last)
		at = *last;
	*last = at;
	sim_after(&cluster->sim, to_gateway ? (int)c->node : -1, at - cluster->sim.now_us,
		  on_packet, pkt);
}

/* Schedules a notification from the local operating system, which bypasses the network. */
static void packet_send_local(struct packet *pkt, uint64_t delay_us)
{
	pkt->local = true;
	sim_after(&pkt->c->cluster->sim, pkt->kind <= DRAINED ? (int)pkt->c->node : -1, delay_us,
		  on_packet, pkt);
}

static void notify_closed(struct sim_conn *c, uint64_t delay_us)
{
	struct packet *pkt = packet_new(c, CLOSED, NULL, 0);

	pkt->code = 1006;
	packet_send_local(pkt, delay_us);
}

void sim_conn_delay(struct sim_cluster *cluster, struct sim_conn *c, uint64_t us)
{
	if (c->to_client_us < cluster->sim.now_us + us)
		c->to_client_us = cluster->sim.now_us + us;
}

/* ---- gateway side ------------------------------------------------------------------------ */

static struct buf *io_begin(void *arg)
{
	struct sim_conn *c = arg;

	buf_clear(&c->out);
	return &c->out;
}

static void io_end(void *arg)
{
	struct sim_conn *c = arg;

	c->queued += c->out.len;
	packet_send(packet_new(c, TO_CLIENT, c->out.data, c->out.len));
}

static void io_close(void *arg, unsigned code, const char *reason)
{
	struct sim_conn *c = arg;
	struct packet *pkt = packet_new(c, CLOSED, NULL, 0);

	AN(!c->closing);
	c->closing = true;
	sim_trace(&c->cluster->sim, "node %u closes a connection: %u %s", c->node, code,
		  reason ? reason : "");
	pkt->code = code;
	packet_send(pkt);
}

static void io_arm(void *arg, uint64_t deadline_ms)
{
	(void)arg; /* deadlines are recomputed after each poll */
	(void)deadline_ms;
}

static const struct session_io conn_io = { io_begin, io_end, io_close, io_arm };

static void close_gateway_side(struct sim_conn *c)
{
	if (!c->gateway)
		return;
	session_release(&c->session);
	c->gateway = false;
	list_remove(&c->node_link);
	conn_unref(c);
}

static void accept_connection(struct sim_conn *c)
{
	struct sim_node *sn = &c->cluster->nodes[c->node];
	struct sim *s = &c->cluster->sim;

	if (!sn->node || !sn->env.shards || sn->stopping) {
		/* The connection is either refused quickly or times out. */
		notify_closed(c, rand_below(&s->rand, 2) ? 1000 : rand_below(&s->rand, 5000000));
		return;
	}
	if (rand_permille(&s->rand, c->cluster->cfg.conn_refused_permille)) {
		c->cluster->refused++;
		notify_closed(c, 1000);
		return;
	}
	c->generation = sn->generation;
	c->gateway = true;
	c->refs++;
	list_append(&sn->conns, &c->node_link);
	session_init(&c->session, sn->role ? sn->role->sessions : &sn->env, WIRE_CBOR, &conn_io, c);
	packet_send(packet_new(c, OPENED, NULL, 0));
}

bool conns_sweep(struct sim_node *sn)
{
	bool changed = false;

	LIST_FOREACH_SAFE(it, &sn->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, node_link);

		if (c->closing) {
			close_gateway_side(c);
			changed = true;
		} else if (!c->paused && c->queued > SIM_CONN_HIGH_WATER) {
			c->paused = true;
			session_pause(&c->session, true);
			changed = true;
		}
	}
	return changed;
}

void conns_tick(struct sim_node *sn)
{
	uint64_t now_ms = clock_ms(&sn->clock);

	LIST_FOREACH_SAFE(it, &sn->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, node_link);

		if (!c->closing && session_deadline_ms(&c->session) <= now_ms)
			session_tick(&c->session);
	}
}

void conns_drain(struct sim_node *sn)
{
	LIST_FOREACH_SAFE(it, &sn->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, node_link);

		if (!c->closing)
			session_drain(&c->session, 500);
	}
}

uint64_t conns_deadline_us(const struct sim_node *sn)
{
	uint64_t ms = UINT64_MAX;

	LIST_FOREACH(it, &sn->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, node_link);
		uint64_t at = session_deadline_ms(&c->session);

		if (!c->closing && at < ms)
			ms = at;
	}
	return ms > UINT64_MAX / 1000 ? UINT64_MAX : ms * 1000;
}

void conns_node_down(struct sim_node *sn, bool reset)
{
	struct sim *s = &sn->cluster->sim;

	LIST_FOREACH_SAFE(it, &sn->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, node_link);

		c->broken = true;
		if (c->client)
			notify_closed(c, reset ? rand_below(&s->rand, 50000) :
						 2000000 + rand_below(&s->rand, 8000000));
		close_gateway_side(c);
	}
}

unsigned sim_cluster_conn_count(const struct sim_cluster *cluster, unsigned node)
{
	unsigned n = 0;

	LIST_FOREACH(it, &cluster->nodes[node].conns)
		n++;
	return n;
}

/* ---- client side ------------------------------------------------------------------------- */

struct sim_conn *sim_conn_open(struct sim_cluster *cluster, unsigned node,
			       const struct sim_conn_ops *ops, void *arg)
{
	struct sim_conn *c = xcalloc(1, sizeof *c);

	c->cluster = cluster;
	c->node = node;
	c->ops = ops;
	c->arg = arg;
	c->client = true;
	c->refs = 1;
	list_append(&cluster->conns, &c->link);
	list_init(&c->node_link);
	packet_send(packet_new(c, DIAL, NULL, 0));
	return c;
}

void sim_conn_send(struct sim_conn *c, const void *p, size_t n)
{
	AN(c->client);
	packet_send(packet_new(c, TO_GATEWAY, p, n));
}

static void close_client_side(struct sim_conn *c)
{
	c->client = false;
	conn_unref(c);
}

void sim_conn_close(struct sim_conn *c, bool silent)
{
	AN(c->client);
	if (silent)
		c->broken = true;
	else
		packet_send(packet_new(c, CLIENT_CLOSED, NULL, 0));
	close_client_side(c);
}

void sim_conn_silence(struct sim_conn *c)
{
	c->broken = true;
}

void sim_conn_break(struct sim_cluster *cluster, struct sim_conn *c)
{
	struct sim *s = &cluster->sim;

	if (c->broken)
		return;
	c->broken = true;
	cluster->breaks++;
	if (c->client)
		notify_closed(c, rand_below(&s->rand, 3000000));
	packet_send_local(packet_new(c, CLIENT_CLOSED, NULL, 0), rand_below(&s->rand, 3000000));
}

/* ---- packet delivery --------------------------------------------------------------------- */

static void deliver_to_gateway(struct sim_conn *c, struct packet *pkt)
{
	if (pkt->kind == DIAL) {
		accept_connection(c);
		return;
	}
	if (!c->gateway || c->closing)
		return;
	AN(c->generation == c->cluster->nodes[c->node].generation);
	switch (pkt->kind) {
	case TO_GATEWAY:
		session_on_message(&c->session, pkt->data, pkt->len);
		break;
	case CLIENT_CLOSED:
		close_gateway_side(c);
		break;
	case DRAINED:
		c->paused = false;
		session_pause(&c->session, false);
		break;
	default:
		WRONG("client-bound packet delivered to the gateway");
	}
}

static void deliver_to_client(struct sim_conn *c, struct packet *pkt)
{
	switch (pkt->kind) {
	case OPENED:
		c->ops->opened(c->arg, c);
		break;
	case TO_CLIENT:
		c->ops->message(c->arg, c, pkt->data, pkt->len);
		break;
	case CLOSED:
		c->ops->closed(c->arg, c, pkt->code);
		if (c->client)
			close_client_side(c);
		break;
	default:
		WRONG("gateway-bound packet delivered to the client");
	}
}

static void on_packet(void *arg)
{
	struct packet *pkt = arg;
	struct sim_conn *c = pkt->c;

	if (pkt->kind == TO_CLIENT) {
		c->queued -= pkt->len;
		if (c->paused && c->queued < SIM_CONN_LOW_WATER && c->gateway)
			packet_send_local(packet_new(c, DRAINED, NULL, 0), 0);
	}
	if (!c->broken || pkt->local) {
		if (pkt->kind <= DRAINED)
			deliver_to_gateway(c, pkt);
		else if (c->client)
			deliver_to_client(c, pkt);
	}
	free(pkt);
	conn_unref(c);
}

void conns_release(struct sim_cluster *cluster)
{
	LIST_FOREACH_SAFE(it, &cluster->conns) {
		struct sim_conn *c = container_of(it, struct sim_conn, link);

		c->broken = true;
		if (c->client)
			close_client_side(c);
	}
}
