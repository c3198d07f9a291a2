/* Runs a node's router and sessions as a gateway loop does: behind a relay, whose two ends wake up
 * after random delays. An end that wakes late lets the other end's queue fill.
 *
 * The job of a shard loop runs after such a delay too, or when the node waits for it. */
#include "base/alloc.h"
#include "consensus/client/relay.h"
#include "tests/lib/sim_cluster.h"

#include <stdlib.h>
#include <string.h>

#define WAKE_MAX_US 200

struct wakeup {
	struct sim_node *sn;
	unsigned generation;
	bool server;
	unsigned shard_loop;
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

static void schedule(void (*fn)(void *arg), struct wakeup wakeup)
{
	const struct sim_loop_config *cfg = &wakeup.sn->cluster->cfg.loop;
	struct sim *sim = &wakeup.sn->cluster->sim;
	struct wakeup *w = xmalloc(sizeof *w);
	uint64_t max_us;

	*w = wakeup;
	w->generation = w->sn->generation;
	max_us = rand_permille(&sim->rand, cfg->stall_permille) ? cfg->stall_us : WAKE_MAX_US;
	sim_after(sim, (int)w->sn->id, 1 + rand_below(&sim->rand, max_us), fn, w);
}

static void schedule_wakeup(struct sim_node *sn, bool server)
{
	if (!sn->waking[server])
		schedule(on_wakeup, (struct wakeup){ .sn = sn, .server = server });
	sn->waking[server] = true;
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

/* ---- Shard loops ---- */

static void run_job(struct shard_threads *threads, unsigned index)
{
	struct sim_node *sn = container_of(threads, struct sim_node, shard_threads);

	if (sn->holds_jobs || !sn->shard_jobs[index])
		return;
	shard_loop_run(sn->shard_jobs[index]);
	sn->shard_jobs[index] = NULL;
}

static void on_job_due(void *arg)
{
	struct wakeup *w = arg;

	if (w->sn->generation == w->generation)
		run_job(&w->sn->shard_threads, w->shard_loop);
	free(w);
}

static void start_job(struct shard_threads *threads, unsigned index, struct shard_loop *loop)
{
	struct sim_node *sn = container_of(threads, struct sim_node, shard_threads);

	AZ(sn->shard_jobs[index]);
	sn->shard_jobs[index] = loop;
	schedule(on_job_due, (struct wakeup){ .sn = sn, .shard_loop = index });
}

struct shard_threads *sim_shard_threads_start(struct sim_node *sn)
{
	unsigned count = sn->cluster->cfg.loop.shard_loops;

	AN(count <= SIM_SHARD_LOOPS_MAX);
	sn->shard_threads = (struct shard_threads){ count, start_job, run_job };
	memset(sn->shard_jobs, 0, sizeof sn->shard_jobs);
	sn->holds_jobs = false;
	return count ? &sn->shard_threads : NULL;
}
