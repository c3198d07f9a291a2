/* Rates each connection from the transport's statistics, and exchanges the ratings. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/health/link_health.h"
#include "consensus/runtime/hold_down.h"
#include "consensus/runtime/node_core.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SAMPLE_MS 100
#define SILENT_SAMPLES 10
/* The counts of segments decay by this fraction per sample, so they cover about three seconds. */
#define DECAY (1.0 / 32)
#define LOSS_SHARE 0.01
#define LOSS_SEGMENTS_MIN 4.0 /* fewer losses do not make a link lossy, but keep it so */
#define RTT_MAX_US 300000
/* A shorter round trip is a fault if it has grown by this ratio. Delayed acknowledgements alone can
 * add 40 ms. */
#define RTT_GROWTH 8
#define RTT_GROWN_MIN_US 80000
#define CUT_MS 2000   /* for the other nodes to report that they have lost a peer too */
#define FLAP_MS 30000 /* a second timeout of a link within this time makes it lossy */

struct link {
	/* These outlast a connection, because heavy loss breaks it repeatedly. */
	struct hold_down lossy;
	uint32_t best_rtt_us; /* 0 if unknown */
	uint64_t flap_until_ms;
	bool flapped; /* since the last sample */

	double sent, lost;
	struct tcp_stats stats; /* at the last sample */
	uint64_t received;	/* likewise; see struct node_peer */
	unsigned silent_samples;
	bool lost_while_silent;
	uint64_t down_ms;   /* when the last connection ended */
	bool host_responds; /* its kernel has sent segments during the silence */
	bool stuck;	    /* see link_peer_is_stuck() */
	bool lossy_for_peer;
	bool report_due;
	uint8_t *reported; /* the peer's enum link_state per node, or NULL before its first LINKS */
};

struct link_health {
	struct node *node;
	uint64_t next_sample_ms, version;
	unsigned n_poor;
	struct link links[PEER_ID_LIMIT];
};

const char *link_state_name(enum link_state state)
{
	static const char *const names[] = { "good", "lossy", "silent", "down" };

	return names[state];
}

static enum link_state own_state(const struct link_health *h, uint64_t peer)
{
	const struct link *l = &h->links[peer];

	if (!node_can_send(h->node, peer))
		return LINK_DOWN;
	if (l->lossy.active || l->lossy_for_peer)
		return LINK_LOSSY;
	return l->silent_samples >= SILENT_SAMPLES ? LINK_SILENT : LINK_GOOD;
}

enum link_state link_get(const struct node *n, uint64_t from, uint64_t to)
{
	const struct link_health *h = node_modules(n)->link_health;

	if (from == to)
		return LINK_GOOD;
	if (from == node_id(n))
		return own_state(h, to);
	if (!h->links[from].reported)
		return LINK_DOWN;
	return max_u64(h->links[from].reported[to],
		       h->links[from].silent_samples >= SILENT_SAMPLES ? LINK_SILENT : LINK_GOOD);
}

bool link_is_cut(const struct node *n, uint64_t id)
{
	if (link_get(n, node_id(n), id) != LINK_DOWN ||
	    node_now_ms(n) < node_modules(n)->link_health->links[id].down_ms + CUT_MS)
		return false;
	FOREACH_NODE(other, node_connected_nodes(n))
		if (link_get(n, other, id) < LINK_SILENT)
			return true;
	return false;
}

bool link_peer_is_stuck(const struct node *n, uint64_t id)
{
	return node_modules(n)->link_health->links[id].stuck && !link_is_cut(n, id);
}

bool link_any_poor(const struct node *n)
{
	return node_modules(n)->link_health->n_poor > 0;
}

uint64_t link_version(const struct node *n)
{
	return node_modules(n)->link_health->version;
}

/* ---- Reports ----------------------------------------------------------------------------- */

static void send_report(struct link_health *h, uint64_t peer)
{
	struct buf *msg = node_message_begin(h->node, MSG_LINKS);

	buf_u8(msg, h->links[peer].lossy.active);
	FOREACH_NODE(id, node_connected_nodes(h->node)) {
		buf_u16(msg, id);
		buf_u8(msg, (uint8_t)own_state(h, id));
	}
	h->links[peer].report_due = node_message_send(h->node, peer) != 0;
}

static void on_own_link_changed(struct link_health *h)
{
	unsigned n_lossy = 0;

	h->version++;
	h->n_poor = 0;
	FOREACH_NODE(id, node_connected_nodes(h->node)) {
		h->n_poor += own_state(h, id) != LINK_GOOD;
		n_lossy += own_state(h, id) == LINK_LOSSY;
	}
	metric_set(M_LINKS_LOSSY, n_lossy);
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++)
		h->links[peer].report_due = !node_is_worker(h->node);
}

static void on_report(void *arg, uint64_t peer, struct cursor *c)
{
	struct link_health *h = arg;
	struct link *l = &h->links[peer];
	bool lossy = cursor_u8(c);

	if (c->bad || cursor_left(c) % 3) {
		node_log_malformed(peer, MSG_LINKS);
		return;
	}
	if (!l->reported)
		l->reported = xmalloc(NODE_ID_LIMIT);
	memset(l->reported, LINK_DOWN, NODE_ID_LIMIT);
	while (cursor_left(c)) {
		uint16_t id = cursor_u16(c);
		uint8_t state = cursor_u8(c);

		if (id < NODE_ID_LIMIT && state < LINK_DOWN)
			l->reported[id] = state;
	}
	h->version++;
	if (l->lossy_for_peer == lossy)
		return;
	l->lossy_for_peer = lossy;
	on_own_link_changed(h);
}

/* ---- Measurements ------------------------------------------------------------------------ */

/* Returns true if the verdict has changed. */
static bool sample_loss(struct link_health *h, uint64_t peer, uint64_t now_ms)
{
	struct net *net = node_env(h->node)->net;
	struct link *l = &h->links[peer];
	struct tcp_stats stats = l->stats;
	bool loses, slow, flapped = l->flapped;

	if (net->ops->link_stats)
		net->ops->link_stats(net, peer, &stats);
	l->sent += (uint32_t)(stats.sent - l->stats.sent) - l->sent * DECAY;
	l->lost += (int32_t)(stats.lost - l->stats.lost) - l->lost * DECAY;
	l->lost_while_silent = l->silent_samples &&
			       (l->lost_while_silent || stats.lost != l->stats.lost);
	l->host_responds = l->silent_samples >= SILENT_SAMPLES / 2 &&
			   (l->host_responds || stats.received != l->stats.received);
	l->stats = stats;
	loses = l->lost >= l->sent * LOSS_SHARE &&
		l->lost >= (l->lossy.active ? 1 : LOSS_SEGMENTS_MIN);
	if (stats.rtt_us && (!l->best_rtt_us || stats.rtt_us < l->best_rtt_us))
		l->best_rtt_us = stats.rtt_us;
	slow = stats.rtt_us > RTT_MAX_US ||
	       stats.rtt_us > max_u64(RTT_GROWN_MIN_US, RTT_GROWTH * (uint64_t)l->best_rtt_us);
	l->flapped = false;
	if (!hold_down_update(&l->lossy, loses || slow || flapped, now_ms))
		return false;
	if (l->lossy.active)
		log_event(LOG_WARN, "link_lossy", "peer=%" PRIu64 " lost=%.0f sent=%.0f rtt_ms=%u",
			  peer, l->lost, l->sent, stats.rtt_us / 1000);
	else
		log_event(LOG_INFO, "link_recovered", "peer=%" PRIu64, peer);
	return true;
}

/* Every node sends HEALTH several times per second. Silence is counted in samples, not in time,
 * because after a stall of this process the peer's messages are still unread. */
static bool sample_silence(struct link_health *h, uint64_t peer)
{
	struct link *l = &h->links[peer];
	bool was_silent = l->silent_samples >= SILENT_SAMPLES;

	if (l->received != node_peer(h->node, peer)->received)
		l->silent_samples = 0;
	else if (!was_silent)
		l->silent_samples++;
	l->received = node_peer(h->node, peer)->received;
	return was_silent != (l->silent_samples >= SILENT_SAMPLES);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct link_health *h = arg;
	bool changed = false;

	if (now_ms < h->next_sample_ms)
		return;
	h->next_sample_ms = now_ms + SAMPLE_MS;
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++) {
		if (!node_peer(h->node, peer)->connected_ms)
			continue;
		changed |= sample_loss(h, peer, now_ms);
		if (peer < NODE_ID_LIMIT)
			changed |= sample_silence(h, peer);
	}
	if (changed)
		on_own_link_changed(h);
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++)
		if (node_peer(h->node, peer)->connected_ms && h->links[peer].report_due)
			send_report(h, peer);
}

/* ---- Connections ------------------------------------------------------------------------- */

static void on_peer_up(void *arg, uint64_t peer)
{
	struct link_health *h = arg;
	struct link *l = &h->links[peer];

	l->stuck = false;
	/* A node that has restarted or been away for long may have moved. */
	if (node_now_ms(h->node) >= l->flap_until_ms)
		l->best_rtt_us = 0;
	l->flapped &= node_now_ms(h->node) < l->flap_until_ms;
	/* The verdict ages while there is no connection to sample. */
	hold_down_update(&l->lossy, false, node_now_ms(h->node));
	on_own_link_changed(h);
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct link_health *h = arg;
	struct link *l = &h->links[peer];
	uint64_t now_ms = node_now_ms(h->node);
	bool timed_out = l->silent_samples >= SILENT_SAMPLES;

	free(l->reported);
	*l = (struct link){ .lossy = l->lossy,
			    .best_rtt_us = l->best_rtt_us,
			    .down_ms = now_ms,
			    .flap_until_ms = timed_out ? now_ms + FLAP_MS : l->flap_until_ms,
			    .flapped = timed_out && now_ms < l->flap_until_ms,
			    .stuck = timed_out && l->host_responds && !l->lost_while_silent };
	on_own_link_changed(h);
}

/* A worker's peer ID passes to other workers. */
static void on_worker_up(void *arg, uint64_t peer)
{
	struct link_health *h = arg;

	h->links[peer] = (struct link){ .report_due = true };
}

static void on_close(void *arg)
{
	struct link_health *h = arg;

	for (uint64_t id = 1; id < NODE_ID_LIMIT; id++)
		free(h->links[id].reported);
	free(h);
}

struct link_health *link_health_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick,
						  .peer_up = on_peer_up,
						  .peer_down = on_peer_down,
						  .worker_up = on_worker_up,
						  .close = on_close };
	struct link_health *h = xcalloc(1, sizeof *h);

	h->node = n;
	node_register(n, &ops, h);
	node_register_message(n, MSG_LINKS, on_report, h);
	return h;
}
