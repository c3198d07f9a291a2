/* Records what each connected worker (a quipud without the log role) has reported to this node. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/workers.h"
#include "consensus/runtime/node_core.h"

#include <stdlib.h>

struct worker_list {
	struct node *node;
	struct worker_info *by_peer[PEER_ID_LIMIT];
};

const struct worker_info *worker_get(const struct node *n, uint64_t peer)
{
	return node_modules(n)->worker_list->by_peer[peer];
}

uint32_t workers_feature_level(const struct node *n)
{
	uint32_t level = UINT32_MAX;

	for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++)
		if (worker_get(n, peer) && worker_get(n, peer)->feature_max < level)
			level = worker_get(n, peer)->feature_max;
	return level;
}

void worker_send_info(struct node *n, uint64_t peer)
{
	struct buf *msg = node_message_begin(n, MSG_WORKER_INFO);

	buf_u32(msg, feature_supported(n));
	if (node_config(n)->description)
		buf_puts(msg, node_config(n)->description);
	node_message_send(n, peer); /* The queue of a new connection is empty. */
}

void worker_report_load(struct node *n, const struct worker_load *load)
{
	struct buf *msg = node_message_begin(n, MSG_WORKER_LOAD);

	buf_u32(msg, load->acks_s);
	buf_u32(msg, load->sends_s);
	buf_u32(msg, load->deliveries_s);
	buf_u32(msg, load->ack_p99_us);
	buf_u32(msg, load->connections);
	buf_puts(msg, load->keys);
	for (uint64_t peer = 1; peer < NODE_ID_LIMIT; peer++)
		if (node_can_send(n, peer))
			node_message_send(n, peer);
}

static void on_load(void *arg, uint64_t peer, struct cursor *c)
{
	struct worker_list *list = arg;
	struct worker_load load = { 0 };

	load.acks_s = cursor_u32(c);
	load.sends_s = cursor_u32(c);
	load.deliveries_s = cursor_u32(c);
	load.ack_p99_us = cursor_u32(c);
	load.connections = cursor_u32(c);
	cursor_printable(c, load.keys, sizeof load.keys);
	if (!c->bad && list->by_peer[peer])
		list->by_peer[peer]->load = load;
}

static void on_info(void *arg, uint64_t peer, struct cursor *c)
{
	struct worker_list *list = arg;
	uint32_t feature_max = cursor_u32(c);
	struct worker_info *info;

	if (c->bad || peer < NODE_ID_LIMIT || list->by_peer[peer]) {
		node_log_malformed(peer, MSG_WORKER_INFO);
		return;
	}
	info = list->by_peer[peer] = xcalloc(1, sizeof *info);
	info->connected_ms = node_now_ms(list->node);
	info->feature_max = feature_max;
	cursor_printable(c, info->description, sizeof info->description);
	metric_add(M_WORKERS, 1);
}

static void on_worker_down(void *arg, uint64_t peer)
{
	struct worker_list *list = arg;

	if (list->by_peer[peer])
		metric_sub(M_WORKERS, 1);
	free(list->by_peer[peer]);
	list->by_peer[peer] = NULL;
}

static void on_close(void *arg)
{
	for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++)
		on_worker_down(arg, peer);
	free(arg);
}

struct worker_list *worker_list_create(struct node *n)
{
	static const struct subsystem_ops ops = { .worker_down = on_worker_down,
						  .close = on_close };
	struct worker_list *list = xcalloc(1, sizeof *list);

	list->node = n;
	node_register(n, &ops, list);
	node_register_worker_message(n, MSG_WORKER_INFO, WORKER_ROLES, on_info, list);
	node_register_worker_message(n, MSG_WORKER_LOAD, WORKER_ROLES, on_load, list);
	return list;
}
