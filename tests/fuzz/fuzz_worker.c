/* Fuzzes the messages between nodes and workers, in both directions. The input is a script of
 * forged messages, reconnections and notifications, for one simulated node and one worker.
 *
 * Nothing that a worker sends may stop the node or change its feature level or epoch, and each
 * notification must complete exactly once. */
#include "base/assert.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "consensus/cluster/feature.h"
#include "consensus/runtime/node_core.h"
#include "push/remote.h"
#include "tests/lib/sim_cluster.h"

#include <uv.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { STEPS_MAX = 64, WORKER_ID = PEER_ID_LIMIT - 1 };

static unsigned pending; /* notifications */

static void no_log(void *arg, const char *line)
{
	(void)arg, (void)line;
}

/* A worker exits if a node reports another feature level, epoch or shard count. */
static void ignore_fatal(void *arg, const struct err *e)
{
	(void)arg, (void)e;
}

static int discard(struct net *n, uint64_t peer, const void *head, size_t len,
		   struct entry *const *entries, unsigned n_entries)
{
	(void)n, (void)peer, (void)head, (void)len, (void)entries, (void)n_entries;
	return 0;
}

static void flush(struct net *n)
{
	(void)n;
}

static bool is_up(struct net *n, uint64_t peer)
{
	return node_peer(n->arg, peer)->connected_ms;
}

static size_t queued(struct net *n, uint64_t peer)
{
	(void)n, (void)peer;
	return 0;
}

static int hold(struct push_sender *sender, struct push_notification *n)
{
	(void)sender;
	return n->urgent ? 0 : ERR_FULL;
}

static void cancel(struct push_sender *sender, struct push_notification *n)
{
	(void)sender, (void)n;
}

static void on_done(struct push_notification *n, enum push_outcome outcome, uint32_t retry_ms,
		    uint64_t gone_ms, const char *reason)
{
	(void)retry_ms, (void)gone_ms;
	AN(n->done && outcome <= PUSH_RETRY && reason);
	n->done = NULL;
	pending--;
}

static void run_script(struct cursor c, struct sim_cluster *cluster, struct node *worker,
		       struct push_sender *sender)
{
	struct net *ends[2] = { node_env(cluster->nodes[1].node)->net, node_env(worker)->net };
	struct push_notification notifications[STEPS_MAX];
	const uint64_t peers[2] = { WORKER_ID, 1 };

	for (unsigned i = 0; i < 2; i++)
		ends[i]->on_up(ends[i]->arg, peers[i]);
	for (unsigned step = 0; step < STEPS_MAX && cursor_left(&c); step++) {
		uint8_t op = cursor_u8(&c), len = cursor_u8(&c);
		const uint8_t *message = cursor_bytes(&c, len);
		struct net *net = ends[op & 1];

		if (op & 2) {
			net->on_down(net->arg, peers[op & 1]);
			net->on_up(net->arg, peers[op & 1]);
		}
		if (op & 4) {
			notifications[step] = (struct push_notification){ .done = on_done };
			pending += !sender->send(sender, &notifications[step]);
		}
		if (message)
			net->on_message(net->arg, peers[op & 1], message, len);
		sim_cluster_poll(cluster, 1);
		sim_cluster_step(cluster);
		node_tick(worker);
		node_poll(worker);
	}
	ends[0]->on_down(ends[0]->arg, WORKER_ID);
	AZ(pending);
}

static struct node *start_node(struct sim_cluster *cluster)
{
	struct sim_cluster_config cfg = { .seed = 1, .nodes = 1 };
	struct node *node;

	sim_cluster_config_small(&cfg);
	cfg.node.shards = 1;
	sim_cluster_init(cluster, &cfg);
	AN(sim_cluster_start(cluster, 1));
	node = cluster->nodes[1].node;
	while (!node_ready(node))
		AN(sim_cluster_step(cluster));
	return node;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct net_ops ops = {
		.send = discard, .flush = flush, .is_up = is_up, .queued = queued
	};
	static struct sim_cluster cluster;
	static struct conf conf;
	struct net node_net, worker_net = { .ops = &ops };
	struct push_sender local = { hold, cancel };
	struct node_env env = { .net = &worker_net, .fatal = ignore_fatal };
	struct push_worker *push_worker;
	struct push_remote *remote;
	struct node *node, *worker;
	struct push *push;
	uv_loop_t loop;

	log_set_sink(no_log, NULL);
	node = start_node(&cluster);
	env.fsm = node_env(node)->fsm;
	env.clock = &cluster.nodes[1].clock;
	env.rand = node_env(node)->rand;
	AZ(node_open(&worker, &(struct node_config){ 0 }, &env, NULL));
	/* A single simulated node has no network. Its callbacks are those of the worker. */
	node_net = worker_net;
	node_net.arg = node;
	node_net.worker_roles[WORKER_ID - NODE_ID_LIMIT] = WORKER_ROLES;
	((struct node_env *)node_env(node))->net = &node_net;
	conf_init(&conf);
	AZ(uv_loop_init(&loop));
	AZ(push_open(&push, &loop, &conf, env.clock, env.rand, NULL));
	remote = push_remote_start(node, push, &(struct push_consumer_config){ 0 });
	push_worker = push_worker_start(worker, push, &local);

	run_script(cursor_of(data, size), &cluster, worker, push_remote_sender(remote));
	AZ(cluster.failure[0]);
	AN(feature_level(node) == FEATURE_MAX && node_epoch(node) == 1);

	push_worker_stop(push_worker);
	node_close(worker);
	push_remote_stop(remote);
	sim_cluster_release(&cluster);
	push_close(push);
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	return 0;
}
