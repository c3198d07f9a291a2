/* Opens and closes a node: its built-in subsystems, its journal and its shards. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/cluster/workers.h"
#include "consensus/metadata/bootstrap.h"
#include "consensus/node.h"
#include "consensus/node_impl.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/leader_balancer.h"
#include "consensus/placement/membership_change.h"
#include "consensus/placement/replica_report.h"
#include "consensus/placement/shard_table.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/reshard/driver.h"
#include "consensus/retention/retention.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/quiescence.h"

#include <stdlib.h>

void node_fatal(struct node *n, const struct err *e)
{
	if (n->halted)
		return;
	n->halted = true;
	log_event(LOG_ERROR, "fatal", "code=%s reason=%s", err_name(e->code), log_quote(e->msg));
	n->env.fatal(n->env.fatal_arg, e);
}

static void on_journal_failure(void *arg, const struct err *e)
{
	node_fatal(arg, e);
}

uint32_t node_shard_count(const struct node *n)
{
	return n->n_shards;
}

uint32_t node_initial_shard_count(const struct node *n)
{
	return n->cfg.shards;
}

static void init_shard(struct node *n, uint32_t id)
{
	n->loop.shards[id].node = n;
	n->loop.shards[id].id = id;
	n->loop.shards[id].loop = shard_loops_get(n->loop.shard_loops, id);
}

static void add_absent_shard(struct node *n)
{
	uint32_t id = n->n_shards++;

	init_shard(n, id);
	n->loop.shards[id].absent = true;
	AZ(shard_open(&n->loop.shards[id], NULL));
	FOREACH_HANDLER(h, n, shard_added)
		h->ops->shard_added(h->arg, id);
}

void node_extend_shards(struct node *n, uint32_t count)
{
	AN(count <= SHARDS_MAX);
	if (count <= n->n_shards)
		return;
	while (n->n_shards < count)
		add_absent_shard(n);
	shard_table_on_growth(n);
}

void node_set_initial_shard_count(struct node *n, uint32_t count)
{
	AN(node_is_worker(n) && count);
	n->cfg.shards = count;
	node_extend_shards(n, count);
}

uint32_t node_shard_of(const struct node *n, uint64_t id)
{
	return slot_table_lookup(n, slot_of_key(id));
}

void node_load_metadata(struct node *n)
{
	struct err e = { 0 };

	if (slot_table_load(n, &e))
		node_fatal(n, &e);
	else
		feature_load(n);
}

static void init_loop(struct node *n)
{
	n->loop.shard_loops = shard_loops_new(n);
	cold_read_queue_init(&n->loop.cold_reads);
	n->loop.checkpoint_shard = UINT32_MAX;
	list_init(&n->loop.ready);
	list_init(&n->loop.blocked);
	timer_wheel_init(&n->loop.raft_timers, NODE_TICK_MS, node_now_ms(n));
	n->loop.shards = xcalloc(SHARDS_MAX, sizeof *n->loop.shards);
	for (uint32_t i = 0; i < n->n_shards; i++)
		init_shard(n, i);
}

/* Creates the built-in subsystems. Their handlers run in this order. */
static void create_modules(struct node *n)
{
	struct node_modules *m = &n->modules;

	m->shard_client = shard_client_create(n);
	m->bootstrap = bootstrap_create(n);
	m->feature_gate = feature_gate_create(n);
	m->time_sync = time_sync_create(n);
	n->env.clock = node_clock(n); /* Everything else uses cluster time. */
	m->node_table_cache = node_table_cache_create(n);
	m->shard_table = shard_table_create(n);
	m->replica_poller = replica_poller_create(n);
	m->replica_manager = replica_manager_create(n);
	m->recovery_state = recovery_state_create(n);
	m->controller = controller_create(n);
	m->change_router = change_router_create(n);
	m->consistency_checker = consistency_checker_create(n);
	m->scrubber = scrubber_create(n);
	m->file_scrubber = file_scrubber_create(n);
	m->leader_cache = leader_cache_create(n);
	m->slot_table = slot_table_create(n);
	m->leader_balancer = leader_balancer_create(n);
	m->disk_monitor = disk_monitor_create(n);
	m->repairer = repairer_create(n);
	m->installer = installer_create(n);
	m->snapshot_sender = snapshot_sender_create(n);
	m->retention = retention_create(n);
	m->quiescence = quiescence_create(n);
	m->subscription_server = subscription_server_create(n);
	m->subscription_client = subscription_client_create(n);
	m->worker_list = worker_list_create(n);
	rpc_server_register(n);
	shard_trace_register(n);
}

/* A worker has only the subsystems that route requests, and all of its shards are absent. */
static void open_worker(struct node *n)
{
	struct node_modules *m = &n->modules;

	n->n_shards = n->cfg.shards = 1;
	n->cfg.meta = (struct nodemeta){ .joined = true };
	n->cfg.joined = true;
	init_loop(n);
	m->shard_client = shard_client_create(n);
	m->feature_gate = feature_gate_create(n);
	m->time_sync = time_sync_create(n);
	n->env.clock = node_clock(n);
	m->node_table_cache = node_table_cache_create(n);
	m->shard_table = shard_table_create(n);
	m->leader_cache = leader_cache_create(n);
	m->slot_table = slot_table_create(n);
	m->subscription_client = subscription_client_create(n);
	node_attach_network(n);
	AZ(feature_open(n, NULL));
	n->loop.shards[0].absent = true;
	AZ(shard_open(&n->loop.shards[0], NULL));
}

static int open_shards(struct node *n, struct err *e)
{
	uint32_t i;
	int rv;

	rv = n->env.disk->ops->mkdir(n->env.disk, "shards", e);
	if (rv)
		return rv;
	rv = replica_manager_load(n, e);
	if (rv)
		n->n_shards = 0;
	for (i = 0; i < n->n_shards && !rv; i++) {
		rv = shard_open(&n->loop.shards[i], e);
		/* Validate the shard count before any further shard is created. */
		if (!rv && i == 0 && shard_is_healthy(&n->loop.shards[0]))
			rv = slot_table_load(n, e);
		if (!rv && i == 0 && shard_is_healthy(&n->loop.shards[0]))
			feature_load(n);
		if (rv) {
			n->n_shards = i + 1;
			return rv;
		}
	}
	return rv ? rv : replica_manager_flush(n, e);
}

int node_open(struct node **out, const struct node_config *cfg, const struct node_env *env,
	      struct err *e)
{
	struct node *n = xcalloc(1, sizeof *n);
	uint32_t i;
	int rv;

	*out = NULL;
	n->cfg = *cfg;
	n->env = *env;
	if (!cfg->election_ms)
		n->cfg.election_ms = RAFT_GROUP_ELECTION_MS;
	if (!cfg->heartbeat_ms)
		n->cfg.heartbeat_ms = RAFT_GROUP_HEARTBEAT_MS;
	if (node_is_worker(n)) {
		open_worker(n);
		*out = n;
		return 0;
	}
	if (!cfg->shards)
		n->cfg.shards = cfg->n_bootstrap_nodes > 1 || cfg->joined ? 64 : 16;
	if ((uint64_t)n->cfg.shards + cfg->meta.added_shards > SHARDS_MAX) {
		free(n);
		return err_set(
			e, ERR_CONFIG,
			"%u initial and %u added shards exceed the limit of %u; check shards.count",
			cfg->shards, cfg->meta.added_shards, SHARDS_MAX);
	}
	n->n_shards = n->cfg.journal.shards = n->cfg.shards + cfg->meta.added_shards;
	AN(cfg->batch_inflight <= SHARD_INFLIGHT_MAX);
	/* Every replica must be able to apply this node's batches. A record is slightly larger
	 * than its command, and the records of a batch must fit into one frame. */
	AN(cfg->batch_records <= BATCH_COMMANDS_MAX);
	AN(cfg->batch_bytes <= FRAME_RAW_MAX / 2);
	init_loop(n);
	create_modules(n);
	node_attach_network(n);
	rv = feature_open(n, e);
	if (!rv)
		rv = recovery_state_load(n, e);
	if (!rv)
		rv = node_table_open(n, e);
	if (!rv)
		rv = journal_open(&n->loop.journal, env->disk, env->clock, &n->cfg.journal,
				  on_journal_failure, n, e);
	if (rv)
		n->n_shards = 0;
	else
		rv = open_shards(n, e);
	if (rv) {
		node_close(n);
		return rv;
	}
	time_sync_load(n);
	move_driver_start(n);
	n->loop.next_tick_ms = clock_ms(env->clock);
	/* The disk may already be full, so poll it before accepting any entry. */
	disk_monitor_tick(n, n->loop.next_tick_ms);
	/* Retain all journal entries until the leaders report which ones are still needed. */
	for (i = 0; i < n->n_shards; i++)
		if (!n->loop.shards[i].absent)
			journal_hold(n->loop.journal, i, 0);
	*out = n;
	return 0;
}

static void close_storage(struct node *n)
{
	retention_close(n);
	scrub_close(n);
	/* Close the journal first: after a simulated crash it still refers to requests of the
	 * shards. */
	if (n->loop.journal)
		journal_close(n->loop.journal);
	for (uint32_t i = 0; i < n->n_shards; i++)
		shard_close(&n->loop.shards[i]);
}

void node_close(struct node *n)
{
	n->halted = true;
	shard_loops_abandon(n->loop.shard_loops);
	if (!node_is_worker(n))
		close_storage(n);
	for (unsigned i = n->n_subsystems; i-- > 0;)
		if (n->subsystems[i].ops->close)
			n->subsystems[i].ops->close(n->subsystems[i].arg);
	buf_release(&n->loop.message);
	buf_release(&n->loop.page);
	shard_loops_free(n->loop.shard_loops);
	free(n->loop.shards);
	free(n);
}
