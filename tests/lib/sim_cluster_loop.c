/* Runs a node's router and sessions as a gateway loop does: behind a relay, whose two ends wake up
 * after random delays. An end that wakes late lets the other end's queue fill. */
#include "base/alloc.h"
#include "consensus/relay/relay.h"
#include "tests/lib/sim_cluster.h"

#include <stdlib.h>

#define WAKE_MAX_US 200

struct wakeup {
	struct sim_node *sn;
	unsigned generation;
	bool server;
};

static void on_wakeup(void *arg)
{
	struct wakeup w = *(struct wakeup *)arg;

	free(arg);
	if (w.sn->generation != w.generation)
		return;
	w.sn->waking[w.server] = false;
	if (w.server)
		relay_server_poll(w.sn->relay_server);
	else
		relay_client_poll(w.sn->relay_client);
}

static void schedule_wakeup(struct sim_node *sn, bool server)
{
	const struct sim_loop_config *cfg = &sn->cluster->cfg.loop;
	struct sim *sim = &sn->cluster->sim;
	struct wakeup *w;
	uint64_t max_us;

	if (sn->waking[server])
		return;
	sn->waking[server] = true;
	w = xmalloc(sizeof *w);
	*w = (struct wakeup){ sn, sn->generation, server };
	max_us = rand_permille(&sim->rand, cfg->stall_permille) ? cfg->stall_us : WAKE_MAX_US;
	sim_after(sim, (int)sn->id, 1 + rand_below(&sim->rand, max_us), on_wakeup, w);
}

static void wake_client(void *sn)
{
	schedule_wakeup(sn, false);
}

static void wake_server(void *sn)
{
	schedule_wakeup(sn, true);
}

void sim_loop_start(struct sim_node *sn)
{
	const struct relay_config config = { .client = { wake_client, sn },
					     .server = { wake_server, sn },
					     .backlog_max = sn->cluster->cfg.loop.backlog_max };

	if (!config.backlog_max)
		return;
	sn->waking[0] = sn->waking[1] = false;
	sn->relay_server = relay_server_new(node_client(sn->node), &config);
	sn->relay_client = relay_client_new(sn->relay_server);
	sn->env.shards = sn->route.shards = relay_client_shards(sn->relay_client);
	sn->env.clock = relay_client_clock(sn->relay_client);
}

void sim_loop_flush(struct sim_node *sn)
{
	if (!sn->relay_server)
		return;
	relay_server_flush(sn->relay_server);
	relay_client_flush(sn->relay_client);
}

void sim_loop_stop(struct sim_node *sn)
{
	if (!sn->relay_server)
		return;
	relay_client_free(sn->relay_client);
	relay_server_free(sn->relay_server);
	sn->relay_server = NULL;
}
