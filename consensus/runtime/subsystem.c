/* The interface between a node and its subsystems. A subsystem is a module, such as the disk
 * monitor, that keeps its own state and runs on the node's event loop. This file registers their
 * event and message handlers, and gives them access to the node's shards, peers and helper
 * thread. */
#include "base/assert.h"
#include "consensus/node_impl.h"
#include "consensus/runtime/subsystem.h"

void node_register(struct node *n, const struct subsystem_ops *ops, void *arg)
{
	AN(n->n_subsystems < NODE_SUBSYSTEMS_MAX);
	n->subsystems[n->n_subsystems++] = (struct subsystem){ ops, arg };
}

void *node_next_subsystem(const struct node *n, const struct subsystem_ops *ops, unsigned *position)
{
	while (*position < n->n_subsystems) {
		const struct subsystem *s = &n->subsystems[(*position)++];

		if (s->ops == ops)
			return s->arg;
	}
	return NULL;
}

void node_unregister(struct node *n, void *arg)
{
	unsigned i, kept = 0;

	for (i = 0; i < n->n_subsystems; i++)
		if (n->subsystems[i].arg != arg)
			n->subsystems[kept++] = n->subsystems[i];
	n->n_subsystems = kept;
	for (i = 0; i <= UINT8_MAX; i++)
		if (n->message_handlers[i].arg == arg)
			n->message_handlers[i] = (struct message_handler){ 0 };
}

void node_register_message(struct node *n, uint8_t type, peer_message_fn *handler, void *arg)
{
	AN(!n->message_handlers[type].fn);
	n->message_handlers[type] = (struct message_handler){ .fn = handler, .arg = arg };
}

void node_register_worker_message(struct node *n, uint8_t type, peer_message_fn *handler, void *arg)
{
	node_register_message(n, type, handler, arg);
	n->message_handlers[type].from_workers = true;
}

bool node_is_worker(const struct node *n)
{
	return !n->cfg.id;
}

void node_notify_leadership(struct node *n, uint32_t shard, bool leading)
{
	FOREACH_HANDLER(h, n, leadership)
		h->ops->leadership(h->arg, shard, leading);
}

struct buf *node_message_begin(struct node *n, uint8_t type)
{
	buf_clear(&n->loop.message);
	buf_u8(&n->loop.message, type);
	return &n->loop.message;
}

int node_message_send(struct node *n, uint64_t peer)
{
	return n->env.net->ops->send(n->env.net, peer, n->loop.message.data, n->loop.message.len,
				     NULL, 0);
}

void node_request_poll(struct node *n)
{
	n->loop.poll_requested = true;
}

const struct node_config *node_config(const struct node *n)
{
	return &n->cfg;
}

const struct node_env *node_env(const struct node *n)
{
	return &n->env;
}

struct fsm *node_local_fsm(const struct node *n, uint32_t shard)
{
	struct shard *s = node_shard(n, shard);

	return shard_is_healthy(s) ? shard_fsm(s) : NULL;
}

bool node_shard_is_busy(const struct node *n, uint32_t shard)
{
	return shard_loop_is_busy(node_shard(n, shard)->loop);
}

bool node_has_replica(const struct node *n, uint32_t shard)
{
	return shard_is_healthy(node_shard(n, shard));
}

uint64_t node_log_end(const struct node *n, uint32_t shard)
{
	return node_has_replica(n, shard) ? node_shard(n, shard)->log_end : 0;
}

bool node_leads(const struct node *n, uint32_t shard)
{
	return node_has_replica(n, shard) && node_shard(n, shard)->role == RAFT_GROUP_LEADER;
}

struct node_set node_shard_voters(const struct node *n, uint32_t shard)
{
	const struct raft_group_conf *conf;
	struct node_set voters = { 0 };

	if (!node_has_replica(n, shard))
		return voters;
	conf = raft_group_conf(node_shard(n, shard)->group);
	for (unsigned i = 0; i < conf->n; i++)
		if (conf->members[i].voter)
			node_set_add(&voters, conf->members[i].id);
	return voters;
}

bool node_delays_membership_change(struct node *n, uint32_t shard)
{
	FOREACH_HANDLER(h, n, delays_membership_change)
		if (h->ops->delays_membership_change(h->arg, shard))
			return true;
	return false;
}

bool node_is_stopping(const struct node *n)
{
	return n->stopping;
}

uint64_t node_id(const struct node *n)
{
	return n->cfg.id;
}

uint64_t node_now_ms(const struct node *n)
{
	return clock_ms(n->env.clock);
}

bool node_is_draining(const struct node *n)
{
	return n->draining;
}

void node_notify_events(struct node *n, uint32_t shard, uint32_t events)
{
	FOREACH_HANDLER(h, n, fsm_events)
		h->ops->fsm_events(h->arg, shard, events);
}

bool node_is_detached(const struct node *n)
{
	return n->detached;
}

bool node_is_halted(const struct node *n)
{
	return n->halted;
}

const struct node_modules *node_modules(const struct node *n)
{
	return &n->modules;
}

struct shard *node_shard(const struct node *n, uint32_t id)
{
	return &n->loop.shards[id];
}

struct shard *node_find_shard(const struct node *n, uint32_t id)
{
	return id < n->n_shards ? node_shard(n, id) : NULL;
}

struct journal *node_journal(const struct node *n)
{
	return n->loop.journal;
}

struct nodemeta *node_stored_meta(struct node *n)
{
	return &n->cfg.meta;
}

bool node_checkpoint_running(const struct node *n)
{
	return n->loop.checkpoint_shard != UINT32_MAX;
}

void node_request_tick(struct node *n)
{
	n->loop.next_tick_ms = 0;
}

void node_work_submit(struct node *n, struct disk_work *work)
{
	n->loop.helper_jobs++;
	n->env.disk->ops->work(n->env.disk, work);
}

void node_work_finished(struct node *n)
{
	n->loop.helper_jobs--;
}
