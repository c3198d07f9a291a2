/* quipud, the Quipu server. It opens the data directory, the peer transport, the node and the
 * subsystems on top of it (roles.h), and runs them on the main event loop. Further loops may run
 * sessions (gateway/ws/loops.h) and apply entries (consensus/shard/shard_loop.h).
 *
 * Each loop iteration handles socket and disk events, runs the node, flushes client output, and
 * blocks until the next event or deadline.
 *
 * A process without the log role is a worker, whose node has no data directory (consensus/node.h).
 *
 * A graceful shutdown waits for the load balancers, transfers leadership, drains the clients, and
 * then checkpoints the node. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/os/addr.h"
#include "base/os/process.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "base/server/process_metrics.h"
#include "base/version.h"
#include "consensus/cluster/admission.h"
#include "consensus/cluster/workers.h"
#include "consensus/node.h"
#include "consensus/node_info.h"
#include "consensus/retention/retention.h"
#include "consensus/shard/shard_threads.h"
#include "consensus/tier/tier.h"
#include "consensus/transport/peer.h"
#include "gateway/gateway.h"
#include "gateway/net/io.h"
#include "log/meta/node_meta.h"
#include "media/bucket.h"
#include "services/account/quota.h"
#include "tools/quipud/options.h"
#include "tools/quipud/platform.h"
#include "tools/quipud/roles.h"
#include "tools/quipud/service_list.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>
#include <uv.h>

#define IDLE_POLL_MS 50
#define IDLE_TIMEOUT_MS 5000

struct quipud {
	uv_loop_t loop;
	uv_prepare_t prepare;
	uv_timer_t watchdog, timer, shutdown_timer;
	uv_signal_t sigint, sigterm, sighup;
	struct conf conf;
	struct nodemeta meta;		  /* identity stored in the data directory */
	struct peer_disks peer_disks;	  /* recorded disk IDs of the peers */
	struct recovery_marker recovered; /* describes an earlier unsafe recovery, if any */
	struct peers peers;
	struct disk *disk;
	struct bucket *buckets[TIER_BUCKETS];
	struct net *net;
	struct shard_threads *shard_threads; /* NULL if the main loop applies entries */
	struct node *node;
	struct roles *roles;
	uint64_t armed_us;	   /* monotonic time for which `timer` is set */
	uint64_t idle_deadline_ms; /* until which a shutdown waits for roles_idle() */
	uint64_t reserved_shards;  /* number of shards for which descriptors are reserved */
	char description[WORKER_DESCRIPTION_MAX];
	bool ready, stopping;
};

/* Returns the node ID, which is 0 for a worker. */
static uint64_t self_id(const struct conf *c)
{
	return conf_has_role(c, ROLE_LOG) ? c->node.id : 0;
}

/* Exits without a checkpoint. After a storage failure (status 3), memory may no longer match
 * the disk. A configuration or version that conflicts with the cluster (status 1) may be
 * detected only after the node has caught up. */
static void on_fatal(void *arg, const struct err *e)
{
	bool config = e->code == ERR_CONFIG || e->code == ERR_VERSION;

	(void)arg;
	log_exit_reason(config ? "quipud" : "quipud: fatal", e->msg);
	_exit(config ? 1 : 3);
}

/* ---- event loop -------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *t);

static void arm_timer(struct quipud *q)
{
	uint64_t due = node_deadline_us(q->node), now = clock_us(&clock_real);
	uint64_t roles_due = roles_deadline_us(q->roles), ms;

	if (roles_due < due)
		due = roles_due;
	if (due == q->armed_us && uv_is_active((uv_handle_t *)&q->timer))
		return;
	q->armed_us = due;
	ms = due <= now ? 0 : (due - now + 999) / 1000;
	uv_update_time(&q->loop);
	uv_timer_start(&q->timer, on_timer, ms, 0);
}

static void run_iteration(struct quipud *q)
{
	gateway_resume(roles_gateway(q->roles));
	node_poll(q->node);
	roles_flush(q->roles);
	if (!q->ready && roles_have_started(q->roles)) {
		const char *address = gateway_info(roles_gateway(q->roles)).address;

		q->ready = true;
		log_event(LOG_INFO, "ready", "node=%" PRIu64 " gateway=%s", self_id(&q->conf),
			  address);
		notify_service_manager("READY=1");
	}
}

/* Shards that are added while the node runs take their descriptors from the clients' share. */
static void reserve_for_new_shards(struct quipud *q)
{
	if (node_shard_count(q->node) == q->reserved_shards)
		return;
	q->reserved_shards = node_shard_count(q->node);
	gateway_io(roles_gateway(q->roles))->max_slots =
		(uint32_t)platform_connection_limit(&q->conf, q->reserved_shards);
}

static void on_timer(uv_timer_t *t)
{
	struct quipud *q = t->data;

	q->armed_us = 0;
	reserve_for_new_shards(q);
	node_tick(q->node);
	roles_tick(q->roles);
}

static void on_prepare(uv_prepare_t *p)
{
	struct quipud *q = p->data;

	run_iteration(q);
	arm_timer(q);
}

/* ---- shutdown ---------------------------------------------------------------------------- */

static void on_transport_closed(void *arg)
{
	(void)arg;
}

static void on_node_stopped(void *arg)
{
	struct quipud *q = arg;

	uv_stop(&q->loop);
}

static void stop_when_idle(uv_timer_t *t)
{
	struct quipud *q = t->data;

	if (!roles_idle(q->roles) && uv_now(&q->loop) < q->idle_deadline_ms)
		return;
	uv_timer_stop(t);
	node_stop(q->node, on_node_stopped, q);
}

static void on_drained(void *arg)
{
	struct quipud *q = arg;

	/* A worker waits once for requests that the nodes sent before they saw it drain. */
	q->idle_deadline_ms = uv_now(&q->loop) + IDLE_TIMEOUT_MS;
	uv_timer_start(&q->shutdown_timer, stop_when_idle, self_id(&q->conf) ? 0 : IDLE_POLL_MS,
		       IDLE_POLL_MS);
}

/* Clients are drained only after leadership has moved, so that they do not wait for this node
 * when they reconnect. */
static void on_leadership_transferred(void *arg)
{
	struct quipud *q = arg;

	gateway_drain(roles_gateway(q->roles), on_drained, q);
}

static void on_drain_delay_over(uv_timer_t *t)
{
	struct quipud *q = t->data;

	node_drain(q->node, on_leadership_transferred, q);
}

static void begin_shutdown(void *arg)
{
	struct quipud *q = arg;

	if (q->stopping) {
		/* Exiting now is as safe as a crash: all acknowledged writes are in the
		 * journal. */
		log_event(LOG_WARN, "shutdown_forced", "reason=\"second stop signal\"");
		fflush(stderr);
		_exit(4);
	}
	q->stopping = true;
	log_event(LOG_INFO, "stopping", "node=%" PRIu64, self_id(&q->conf));
	notify_service_manager("STOPPING=1");
	if (!q->roles) { /* still waiting to join the cluster */
		uv_stop(&q->loop);
		return;
	}
	roles_set_stopping(q->roles);
	uv_timer_start(&q->shutdown_timer, on_drain_delay_over, q->conf.gateway.drain_delay_ms, 0);
}

static void on_signal(uv_signal_t *s, int signum)
{
	(void)signum;
	begin_shutdown(s->data);
}

static void on_hangup(uv_signal_t *s, int signum)
{
	struct quipud *q = s->data;
	struct err e = { 0 };

	(void)signum;
	if (q->roles && !q->stopping)
		roles_reload(q->roles, &e); /* logs its errors */
}

/* ---- startup ----------------------------------------------------------------------------- */

static unsigned default_shard_count(unsigned bootstrap_nodes)
{
	return bootstrap_nodes > 1 ? 64 : 16;
}

/* Builds the metadata with which an empty data directory would be initialized. */
static int init_node_meta(const struct conf *c, struct nodemeta *m, struct err *e)
{
	memset(m, 0, sizeof *m);
	m->node_id = c->node.id;
	m->joined = c->node.join;
	m->shards = (uint32_t)c->shards.count;
	conf_cluster_id(c, m->cluster_id);
	if (m->joined)
		return 0;
	if (!m->shards)
		m->shards = default_shard_count(c->n_peers);
	return conf_bootstrap_nodes(c, &m->bootstrap_nodes, e);
}

static int open_disk(struct quipud *q, struct err *e)
{
	struct nodemeta *m = &q->meta;
	bool created;
	int rv = disk_uv_open(&q->disk, &q->loop, q->conf.node.data, e);

	if (rv)
		return err_wrap(e, "cannot open data directory %s", q->conf.node.data);
	rv = q->disk->ops->lock(q->disk, "lock", e);
	if (rv)
		return err_wrap(e, "cannot lock data directory %s", q->conf.node.data);
	rv = init_node_meta(&q->conf, m, e);
	if (!rv)
		rv = nodemeta_open(q->disk, m, &rand_real, &created, e);
	if (!rv)
		rv = peer_disks_open(&q->peer_disks, q->disk, m, e);
	if (!rv) {
		q->recovered.node_id = m->node_id;
		memcpy(q->recovered.cluster_id, m->cluster_id, 16);
		rv = recovery_marker_open(q->disk, &q->recovered, e);
	}
	if (rv)
		return err_wrap(e, "cannot load data directory %s", q->conf.node.data);
	if (created)
		log_event(LOG_INFO, "data_dir_initialized", "node=%" PRIu64 " joins=%s", m->node_id,
			  m->joined ? "yes" : "no");
	else if (q->conf.node.join && !m->joined)
		log_event(LOG_WARN, "join_ignored", "node=%" PRIu64, m->node_id);
	if (q->conf.shards.count)
		/* The node checks it against the log. */
		m->shards = (uint32_t)q->conf.shards.count;
	return 0;
}

/* Returns the part of the transport's configuration that nodes and workers share. */
static struct transport_config common_transport_config(const struct conf *c)
{
	struct transport_config config = {
		.self = self_id(c),
		.roles = roles_parse(c->node.roles),
		.cluster_name = c->node.cluster,
		.ca = c->tls.ca[0] ? c->tls.ca : NULL,
		.cert = c->tls.cert[0] ? c->tls.cert : NULL,
		.key = c->tls.key[0] ? c->tls.key : NULL,
		.keepalive_ms = (unsigned)min_u64(PEER_KEEPALIVE_MS, c->peers.timeout_ms / 4),
		.timeout_ms = (unsigned)c->peers.timeout_ms,
		.offload_rate = platform_has_peer_thread(c) ? PEER_OFFLOAD_RATE : 0,
	};

	conf_cluster_id(c, config.cluster_id);
	return config;
}

static int open_transport(struct quipud *q, struct err *e)
{
	const struct conf *c = &q->conf;
	struct peer_address peers[CONF_PEERS_MAX];
	struct transport_config config = common_transport_config(c);
	unsigned i;

	/* A node that lists only itself in [peers] still listens, so that others can join. */
	if (c->n_peers == 0)
		return 0;
	config.listen = conf_peer_listen(c);
	config.peers = peers;
	config.n_peers = c->n_peers;
	config.joined = q->meta.joined;
	config.bootstrap_nodes = q->meta.bootstrap_nodes;
	config.shards = q->meta.shards;
	config.restore_id = q->meta.restore_id;
	config.admit = peers_admit(&q->peers);
	memcpy(config.disk_id, q->meta.disk_id, sizeof config.disk_id);
	q->peers.disks = &q->peer_disks;
	for (i = 0; i < c->n_peers; i++) {
		peers[i] = (struct peer_address){ c->peer[i].id, c->peer[i].addr };
		node_set_add(&q->peers.configured, c->peer[i].id);
	}
	return transport_open(&q->net, &q->loop, &config, &rand_real, e);
}

static void on_join_peer_up(void *arg, uint64_t peer)
{
	struct quipud *q = arg;
	struct peer_stats st;

	if (transport_stats(q->net, peer, &st) || !st.shards || q->meta.shards)
		return;
	q->meta.shards = st.shards;
	log_event(LOG_INFO, "join_accepted", "peer=%" PRIu64 " shards=%u", peer, st.shards);
	uv_stop(&q->loop);
}

static void on_join_transport_closed(void *arg)
{
	struct quipud *q = arg;

	q->net = NULL;
	uv_stop(&q->loop);
}

/* On its first start, a joining node waits until a peer admits it, and learns the shard count
 * from that peer's handshake. The transport is then reopened with this count. */
static int learn_shard_count(struct quipud *q, struct err *e)
{
	if (!q->meta.joined || q->meta.shards || !q->net)
		return 0;
	log_event(LOG_INFO, "join_waiting", "node=%" PRIu64, q->conf.node.id);
	q->net->on_up = on_join_peer_up;
	q->net->arg = q;
	uv_run(&q->loop, UV_RUN_DEFAULT);
	if (q->stopping)
		return 0;
	transport_close(q->net, on_join_transport_closed, q);
	while (q->net)
		uv_run(&q->loop, UV_RUN_DEFAULT);
	if (nodemeta_save(q->disk, &q->meta, e))
		return err_wrap(e, "cannot update data directory %s", q->conf.node.data);
	return open_transport(q, e);
}

static int open_node(struct quipud *q, struct err *e)
{
	const struct conf *c = &q->conf;
	struct node_config nc = {
		.id = c->node.id,
		.address = conf_peer_addr(c, c->node.id),
		.rack = c->node.rack,
		.shards = q->meta.shards,
		.joined = q->meta.joined,
		.election_ms = (unsigned)c->raft.election_timeout_ms,
		.heartbeat_ms = (unsigned)c->raft.heartbeat_interval_ms,
		.journal = { .node_id = c->node.id,
			     .file_size = c->journal.file_size,
			     .max_bytes = c->journal.max,
			     .queue_bytes = c->journal.queue,
			     .purge_delay_us = c->journal.purge_delay_s * 1000000 },
		.store = { .segment_bytes = c->store.segment_size,
			   .dirty_max_bytes = c->store.dirty_max,
			   .cache = { c->cache.rows, c->cache.log, c->cache.index } },
		.checkpoint_bytes = c->checkpoint.applied_size,
		.checkpoint_journal_bytes = c->checkpoint.journal_growth,
		.checkpoint_age_ms = c->checkpoint.age_s * 1000,
		.batch_bytes = NODE_BATCH_BYTES,
		.batch_records = BATCH_COMMANDS_MAX,
		.batch_inflight = NODE_BATCHES_IN_FLIGHT,
		.settings = quota_to_settings((struct quota_config){
			.sends = { (uint32_t)c->sends.burst, (uint32_t)c->sends.refill_ms },
			.non_contact = { (uint32_t)c->sends.non_contact_burst,
					 (uint32_t)c->sends.non_contact_refill_s * 1000 },
			.storage_bytes = c->quota.storage }),
		.disk_pressure = { .warn = (unsigned)c->disk.warn,
				   .refuse = (unsigned)c->disk.refuse,
				   .readonly = (unsigned)c->disk.readonly,
				   .reserve = c->disk.reserve },
		.snapshot_rate = c->snapshot.rate,
		.retention = { .enabled = c->retain.enabled,
			       .period_ms = c->retain.period_s * 1000,
			       .rate = c->retain.rate,
			       .roll_ms = c->retain.roll_age_s * 1000,
			       .min_live_percent = RETENTION_MIN_LIVE_PERCENT },
		.tier = { c->tier.age_s * 1000, c->cache.tier, TIER_MIN_BLOCK_BYTES },
		.max_downtime_ms = c->clock.max_downtime_s * 1000,
		.scrub = { .interval_ms = c->scrub.interval_s * 1000, .rate = c->scrub.rate },
		.consistency_check_ms = c->scrub.consistency_interval_s * 1000,
		.placement = { .replicas = (unsigned)c->placement.replicas,
			       .automatic = c->placement.automatic },
		.meta = q->meta,
		.recovered = q->recovered,
		.feature_auto = c->feature.auto_raise,
		.feature_max = (uint32_t)c->feature.max,
	};
	struct node_env env = {
		.disk = q->disk,
		.fsm = &services_fsm,
		.fsm_arg = quipu_services,
		.kv = &kv_lmdb,
		.net = q->net,
		.shard_threads = q->shard_threads,
		.buckets = q->buckets[0] ? q->buckets : NULL,
		.clock = &clock_real,
		.rand = &rand_real,
		.thread_cpu_us = process_thread_cpu_us,
		.peer_disks = &q->peer_disks,
		.fatal = on_fatal,
		.fatal_arg = q,
	};
	unsigned i;

	conf_cluster_id(c, nc.cluster_id);
	memcpy(nc.journal.cluster_id, nc.cluster_id, 16);
	memcpy(nc.store.cluster_id, nc.cluster_id, 16);
	memcpy(nc.disk_id, q->meta.disk_id, 16);
	for (i = 1; i < NODE_ID_LIMIT && nc.n_bootstrap_nodes < RAFT_GROUP_VOTERS_MAX; i++) {
		if (!node_mask_has(q->meta.bootstrap_nodes, i))
			continue;
		nc.addresses[nc.n_bootstrap_nodes] = conf_peer_addr(c, i);
		nc.bootstrap_nodes[nc.n_bootstrap_nodes++] = i;
	}
	if (node_open(&q->node, &nc, &env, e))
		return e->code;
	quipu_services_start(q->node);
	return 0;
}

static int open_buckets(struct quipud *q, struct err *e)
{
	for (unsigned i = 0; *q->conf.tier.location && i < TIER_BUCKETS; i++)
		if (bucket_open(&q->buckets[i], q->conf.tier.location, &q->loop, e))
			return err_wrap(e, "tier.location");
	return 0;
}

static void close_buckets(struct quipud *q)
{
	for (unsigned i = 0; i < TIER_BUCKETS; i++)
		bucket_interrupt(q->buckets[i]);
	for (unsigned i = 0; i < TIER_BUCKETS; i++)
		bucket_close(q->buckets[i]);
}

static int start_node(struct quipud *q, struct err *e)
{
	if (open_disk(q, e) || open_buckets(q, e) || open_transport(q, e) ||
	    learn_shard_count(q, e))
		return e->code;
	if (conf_shard_loops(&q->conf) &&
	    shard_threads_open(&q->shard_threads, &q->loop, conf_shard_loops(&q->conf), e))
		return e->code;
	return q->stopping ? 0 : open_node(q, e);
}

static int start_worker(struct quipud *q, struct err *e)
{
	const struct conf *c = &q->conf;
	struct conf_peer seeds[CONF_PEERS_MAX];
	struct peer_address addresses[CONF_PEERS_MAX];
	struct transport_config config = common_transport_config(c);
	struct node_config nc = { .description = q->description,
				  .feature_max = (uint32_t)c->feature.max };
	struct node_env env = { .fsm = &services_fsm,
				.fsm_arg = quipu_services,
				.clock = &clock_real,
				.rand = &rand_real,
				.fatal = on_fatal,
				.fatal_arg = q };
	char host[48] = "";

	if (conf_seeds(c, seeds, &config.n_peers, e))
		return e->code;
	for (unsigned i = 0; i < config.n_peers; i++)
		addresses[i] = (struct peer_address){ 0, seeds[i].addr };
	config.peers = addresses;
	if (transport_open(&q->net, &q->loop, &config, &rand_real, e))
		return e->code;
	env.net = q->net;
	conf_cluster_id(c, nc.cluster_id);
	gethostname(host, sizeof host - 1);
	snprintf(q->description, sizeof q->description, "%s %s/%d %.100s", QUIPU_VERSION, host,
		 (int)getpid(), c->node.roles);
	return node_open(&q->node, &nc, &env, e);
}

static int open_roles(struct quipud *q, struct err *e)
{
	const struct roles_env env = {
		.loop = &q->loop,
		.conf = &q->conf,
		.node = q->node,
		.net = q->net,
		.stop = begin_shutdown,
		.arg = q,
	};

	return roles_open(&q->roles, &env, e);
}

static void on_walk_close(uv_handle_t *h, void *arg)
{
	(void)arg;
	if (!uv_is_closing(h))
		uv_close(h, NULL);
}

static void run_loop(struct quipud *q)
{
	peers_watch(&q->peers, q->net, q->node);
	uv_prepare_init(&q->loop, &q->prepare);
	uv_timer_init(&q->loop, &q->timer);
	uv_timer_init(&q->loop, &q->shutdown_timer);
	q->prepare.data = q->timer.data = q->shutdown_timer.data = q;
	uv_prepare_start(&q->prepare, on_prepare);
	uv_run(&q->loop, UV_RUN_DEFAULT);
	uv_prepare_stop(&q->prepare);
}

/* Runs before anything is opened, so that an early signal is handled once the loop runs. */
static void catch_signals(struct quipud *q)
{
	uv_signal_init(&q->loop, &q->sigint);
	uv_signal_init(&q->loop, &q->sigterm);
	uv_signal_init(&q->loop, &q->sighup);
	q->sigint.data = q->sigterm.data = q->sighup.data = q;
	uv_signal_start(&q->sigint, on_signal, SIGINT);
	uv_signal_start(&q->sigterm, on_signal, SIGTERM);
	uv_signal_start(&q->sighup, on_hangup, SIGHUP);
}

static int serve(struct quipud *q)
{
	struct err e = { 0 };
	uint64_t shards = q->conf.shards.count ? q->conf.shards.count :
						 default_shard_count(q->conf.n_peers);
	int rv;

	platform_choose_loops(&q->conf);
	platform_raise_descriptor_limit(&q->conf, shards);
	if (platform_check_limits(&q->conf, &e)) {
		log_exit_reason("quipud", e.msg);
		return 1;
	}
	platform_wait_for_own_name(&q->conf);
	uv_loop_init(&q->loop);
	catch_signals(q);
	watchdog_start(&q->loop, &q->watchdog);
	rv = self_id(&q->conf) ? start_node(q, &e) : start_worker(q, &e);
	q->reserved_shards = q->node ? node_shard_count(q->node) : shards;
	q->conf.gateway.max_connections = platform_connection_limit(&q->conf, q->reserved_shards);
	if (!rv && !q->stopping)
		rv = open_roles(q, &e);
	if (rv)
		log_exit_reason("quipud", e.msg);
	else if (q->roles)
		run_loop(q);
	shard_threads_close(q->shard_threads);
	close_buckets(q);
	roles_close(q->roles);
	q->roles = NULL;
	if (q->net)
		transport_close(q->net, on_transport_closed, q);
	/* After a failed start, disk operations may still be in flight to the node. */
	if (q->disk)
		disk_uv_stop(q->disk);
	if (q->node)
		node_close(q->node);
	if (q->disk)
		disk_uv_close(q->disk);
	uv_walk(&q->loop, on_walk_close, NULL);
	uv_run(&q->loop, UV_RUN_DEFAULT);
	uv_loop_close(&q->loop);
	if (!rv)
		log_event(LOG_INFO, "stopped", "node=%" PRIu64, self_id(&q->conf));
	return rv ? 1 : 0;
}

int main(int argc, char **argv)
{
	struct quipud *q = xcalloc(1, sizeof *q);
	int rv;

	process_init();
	options_load(&q->conf, argc, argv);
	log_set_level(q->conf.node.loglevel);
	signal(SIGPIPE, SIG_IGN);
#ifndef __SANITIZE_ADDRESS__ /* LeakSanitizer needs ptrace */
	/* Keys and tokens are in memory, so disable core dumps and ptrace. */
	prctl(PR_SET_DUMPABLE, 0);
#endif
	rv = serve(q);
	free(q);
	return rv;
}
