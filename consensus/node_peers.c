/* Passes the transport's connection events and messages to the Raft groups and subsystems. */
#include "base/server/logf.h"
#include "consensus/client/proxy.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/cluster/workers.h"
#include "consensus/node_peers.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/install.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/owner.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>

static void on_raft_message(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct shard *s = node_find_shard(n, cursor_u32(c));
	struct err e = { 0 };
	int rv;

	if (!s || !shard_is_healthy(s) || c->bad || !reversion_trusts(n, peer) ||
	    !conflict_is_compatible(s, peer))
		return;
	rv = raft_group_receive(s->group, peer, c->p, cursor_left(c), &e);
	if (rv == ERR_CORRUPT)
		conflict_suspect(s, peer);
	if (rv)
		log_event(LOG_WARN, "peer_message_invalid", "peer=%" PRIu64 " shard=%u reason=%s",
			  peer, s->id, log_quote(e.msg));
}

static void on_features(void *arg, uint64_t peer, struct cursor *c)
{
	feature_on_announcement(arg, peer, c);
	time_sync_peer_ready(arg);
}

void node_dispatch_message(void *arg, uint64_t peer, const uint8_t *p, size_t len)
{
	struct node *n = arg;
	struct cursor c = cursor_of(p, len);

	if (node_is_halted(n) || node_is_detached(n))
		return;
	if (peer < NODE_ID_LIMIT && feature_peer_fenced(n, peer) && (!len || p[0] != MSG_FEATURES))
		return;
	if (!proxy_handle_response(n, peer, p, len))
		peer_table_dispatch(n, peer, &c);
}

void node_announce_draining(struct node *n, uint64_t to)
{
	uint64_t peer;

	for (peer = 1; peer < NODE_ID_LIMIT && !node_is_worker(n); peer++) {
		if (!node_peer(n, peer)->connected_ms || (to && peer != to))
			continue;
		node_message_begin(n, MSG_DRAINING);
		node_message_send(n, peer);
	}
}

static void on_worker_up(struct node *n, uint64_t peer)
{
	feature_worker_up(n, peer);
	node_table_peer_up(n, peer);
	FOREACH_HANDLER(h, n, worker_up)
		h->ops->worker_up(h->arg, peer);
}

/* Runs on a worker when it has connected to a node. */
static void on_node_up(struct node *n, uint64_t peer)
{
	feature_peer_up(n, peer);
	worker_send_info(n, peer);
	FOREACH_HANDLER(h, n, peer_up)
		h->ops->peer_up(h->arg, peer);
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	if (node_is_halted(n))
		return;
	peer_table_connect(n, peer);
	if (peer >= NODE_ID_LIMIT) {
		on_worker_up(n, peer);
		return;
	}
	log_event(LOG_INFO, "peer_up", "peer=%" PRIu64, peer);
	if (node_is_worker(n)) {
		on_node_up(n, peer);
		return;
	}
	/* The order of these calls is the order of the first messages on the connection. The
	 * peer needs the feature level and epoch before anything that depends on them. */
	feature_peer_up(n, peer);
	reversion_peer_up(n, peer);
	if (node_is_draining(n))
		node_announce_draining(n, peer);
	disk_monitor_peer_up(n, peer);
	node_table_peer_up(n, peer);
	for (i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);

		if (!shard_is_healthy(s))
			continue;
		raft_group_peer_up(s->group, peer);
	}
	install_peer_up(n, peer);
	FOREACH_HANDLER(h, n, peer_up)
		h->ops->peer_up(h->arg, peer);
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	if (node_is_halted(n))
		return;
	peer_table_disconnect(n, peer);
	if (peer >= NODE_ID_LIMIT) {
		FOREACH_HANDLER(h, n, worker_down)
			h->ops->worker_down(h->arg, peer);
		return;
	}
	log_event(LOG_INFO, "peer_down", "peer=%" PRIu64, peer);
	feature_peer_down(n, peer);
	if (!node_is_worker(n))
		disk_monitor_update_shards(n);
	FOREACH_HANDLER(h, n, peer_down)
		h->ops->peer_down(h->arg, peer);
	for (i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);

		if (!shard_is_healthy(s))
			continue;
		raft_group_peer_down(s->group, peer);
	}
}

void node_attach_network(struct node *n)
{
	struct net *net = node_env(n)->net;

	node_register_message(n, MSG_RAFT, on_raft_message, n);
	node_register_message(n, MSG_FEATURES, on_features, n);
	if (!net)
		return;
	net->on_up = on_peer_up;
	net->on_down = on_peer_down;
	net->on_message = node_dispatch_message;
	net->arg = n;
}
