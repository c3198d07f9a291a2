#include "tests/lib/raft_cluster.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/raft/raft_impl.h"
#include "consensus/transport/message_type.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define FILE_BYTES (256u << 10)
#define RING_BYTES (64u << 20)
#define CKPT_WRITE_US 5000

const struct net_sim_config gw_net_calm = {
	.delay_min_us = 50,
	.delay_max_us = 400,
};

/* ---- a node -------------------------------------------------------------------- */

static void node_turn(struct gw_node *n);

struct timer {
	struct gw_node *n;
	uint64_t life, at_us;
};

static void on_timer(void *arg)
{
	struct timer t = *(struct timer *)arg;
	struct gw_node *n = t.n;

	free(arg);
	if (!n->alive || n->life != t.life || n->timer_us != t.at_us)
		return;
	n->timer_us = UINT64_MAX;
	if (n->w->sim.now_us / 1000 >= raft_group_deadline_ms(n->group))
		raft_group_timeout(n->group);
}

static void node_arm(struct gw_node *n)
{
	uint64_t now = n->w->sim.now_us, at, ms = raft_group_deadline_ms(n->group);
	struct timer *t;

	at = journal_tick(n->journal, now);
	if (ms < at / 1000)
		at = ms * 1000;
	if (at <= now)
		at = now + 1;
	if (at == UINT64_MAX || at >= n->timer_us)
		return;
	n->timer_us = at;
	t = xmalloc(sizeof *t);
	*t = (struct timer){ n, n->life, at };
	sim_after(&n->w->sim, (int)n->id, at - now, on_timer, t);
}

static void node_turn(struct gw_node *n)
{
	unsigned rounds = 0;

	if (!n->alive)
		return;
	while (raft_group_wants_run(n->group)) {
		raft_group_run(n->group);
		if (++rounds > 100000)
			gw_fail(n->w, "node %u always wants to run", n->id);
	}
	if (n->group->stopped)
		gw_fail(n->w, "node %u: its group stopped", n->id);
	journal_flush(n->journal);
	n->net->ops->flush(n->net);
	node_arm(n);
}

static void on_message(void *arg, uint64_t peer, const uint8_t *p, size_t len)
{
	struct gw_node *n = arg;
	struct err e = { 0 };

	AN(len > RAFT_MSG_HEADER && p[0] == MSG_RAFT);
	AN(get_u32(p + 1) == GW_SHARD);
	if (raft_group_receive(n->group, peer, p + RAFT_MSG_HEADER, len - RAFT_MSG_HEADER, &e))
		gw_fail(n->w, "node %u refuses a message of %" PRIu64 ": %s", n->id, peer, e.msg);
}

static void on_up(void *arg, uint64_t peer)
{
	raft_group_peer_up(((struct gw_node *)arg)->group, peer);
}

static void on_down(void *arg, uint64_t peer)
{
	raft_group_peer_down(((struct gw_node *)arg)->group, peer);
}

static void on_fatal(void *arg, const struct err *e)
{
	struct gw_node *n = arg;

	gw_fail(n->w, "node %u: journal: %s", n->id, e->msg);
}

/* ---- checkpoints --------------------------------------------------------------- */

struct ckpt {
	struct gw_node *n;
	uint64_t life, index, term, at_us;
};

static void on_mark(struct journal_req *r)
{
	struct gw_node *n = r->arg;

	n->marking = false;
	n->marked = n->mark_index;
	raft_group_checkpointed(n->group, n->mark_index, n->mark_term);
	journal_hold(n->journal, GW_SHARD, raft_group_needed_index(n->group));
}

/* With an ample ring, files are used again only behind what the slowest node has,
 * since there is no way yet to bring back a node that fell behind all journals.
 * In a small one that would stop everybody, and a node may be left behind. */
static void installs(struct gw_node *l);

static uint64_t markable(const struct gw *w, const struct gw_node *n)
{
	uint64_t low = UINT64_MAX;
	unsigned i;

	if (w->cfg.ring_bytes || w->cfg.founders)
		return n->ckpt_index;
	for (i = 1; i <= w->cfg.nodes; i++)
		if (w->n[i].ckpt_index < low)
			low = w->n[i].ckpt_index;
	return low;
}

static void ckpt_written(void *arg)
{
	struct ckpt c = *(struct ckpt *)arg;
	struct gw_node *n = c.n;
	uint64_t low;

	free(arg);
	if (!n->alive || n->life != c.life)
		return;
	if (n->installing)
		return;
	n->ckpt_index = c.index;
	n->ckpt_term = c.term;
	low = markable(n->w, n);
	if (n->marking || !low || low > n->applied || low == n->marked)
		return;
	n->marking = true;
	n->mark_index = low;
	n->mark_term = n->w->history[low].term;
	n->mark = (struct journal_req){ .shard = GW_SHARD,
					.has_checkpoint = true,
					.checkpoint_index = low,
					.checkpoint_term = n->mark_term,
					.cb = on_mark,
					.arg = n };
	AZ(journal_submit(n->journal, &n->mark));
}

static void on_ckpt(void *arg)
{
	struct ckpt *c = arg;
	struct gw_node *n = c->n;

	if (!n->alive || n->life != c->life) {
		free(c);
		return;
	}
	if (n->w->cfg.founders)
		installs(n);
	raft_group_send_needed_index(n->group);
	journal_hold(n->journal, GW_SHARD, raft_group_needed_index(n->group));
	/* As the product does: now and then, and when the journal fills up.  Also
	 * without news: others may have moved the mark. */
	if (n->applied &&
	    (n->w->sim.now_us >= c->at_us || journal_pinned_by(n->journal) == GW_SHARD)) {
		struct ckpt *w = xmalloc(sizeof *w);

		*w = (struct ckpt){ n, n->life, n->applied, n->applied_term, 0 };
		sim_after(&n->w->sim, (int)n->id, CKPT_WRITE_US, ckpt_written, w);
	}
	if (n->w->sim.now_us >= c->at_us)
		c->at_us = n->w->sim.now_us +
			   1000 * (n->w->cfg.checkpoint_ms / 2 +
				   rand_below(&n->rand, n->w->cfg.checkpoint_ms));
	sim_after(&n->w->sim, (int)n->id, 50000, on_ckpt, c);
}

/* ---- the cluster --------------------------------------------------------------- */

static unsigned founders(const struct gw *w)
{
	return w->cfg.founders ? w->cfg.founders : w->cfg.nodes;
}

static void reads_forget(struct group_reads *q)
{
	struct raft_group_read *r, *next;

	for (r = q->head; r; r = next) {
		next = r->next;
		free(r); /* first in struct read */
	}
}

/* ---- snapshots, imitated: the leader's checkpoint, by way of the journal's INSTALL
 * record, group closed and opened anew ------------------------------------------- */

static int open_group(struct gw *w, struct gw_node *n, struct err *e);

static void install_reopen(void *arg)
{
	struct ckpt c = *(struct ckpt *)arg;
	struct gw_node *n = c.n;
	struct err e = { 0 };

	free(arg);
	if (!n->alive || n->life != c.life)
		return;
	reads_forget(&n->group->reads_new);
	reads_forget(&n->group->reads_probing);
	reads_forget(&n->group->reads_ok);
	reads_forget(&n->group->reads_failed);
	raft_group_close(n->group);
	n->ckpt_index = n->marked = c.index;
	n->ckpt_term = c.term;
	if (open_group(n->w, n, &e))
		gw_fail(n->w, "node %u: group_open after an install: %s", n->id, e.msg);
	raft_group_report_match_later(n->group);
	n->installing = false;
	n->w->stats.installs++;
}

static void install_recorded(struct journal_req *r)
{
	sim_after(&((struct ckpt *)r->arg)->n->w->sim, (int)((struct ckpt *)r->arg)->n->id, 1,
		  install_reopen, r->arg);
}

static void install_try(void *arg)
{
	struct ckpt *c = arg;
	struct gw_node *n = c->n;

	if (!n->alive || n->life != c->life) {
		free(c);
		return;
	}
	if (!raft_group_wants_snapshot(n->group, c->index, c->term)) {
		raft_group_freeze(n->group, false);
		n->installing = false;
		free(c);
		return;
	}
	if (n->marking || !raft_group_is_idle(n->group)) {
		sim_after(&n->w->sim, (int)n->id, 5000, install_try, c);
		return;
	}
	raft_group_discard(n->group);
	n->install = (struct journal_req){ .shard = GW_SHARD,
					   .install_generation = ++n->incarnation,
					   .install_index = c->index,
					   .install_term = c->term,
					   .cb = install_recorded,
					   .arg = c };
	AZ(journal_submit(n->journal, &n->install));
}

static void installs(struct gw_node *l)
{
	uint64_t lagging = raft_group_take_lagging(l->group);
	unsigned i;

	for (i = 1; i <= l->w->cfg.nodes; i++) {
		struct gw_node *n = &l->w->n[i];
		struct ckpt *c;

		if (!(lagging >> i & 1) || !n->alive || n->installing || !l->marked ||
		    !l->net->ops->is_up(l->net, i))
			continue;
		raft_group_snapshot_offered(l->group, i, l->marked);
		if (!raft_group_wants_snapshot(n->group, l->marked, l->w->history[l->marked].term))
			continue;
		c = xcalloc(1, sizeof *c);
		c->n = n;
		c->life = n->life;
		c->index = l->marked;
		c->term = l->w->history[l->marked].term;
		n->installing = true;
		raft_group_freeze(n->group, true);
		sim_after(&l->w->sim, (int)i, 20000, install_try, c);
	}
}

static void on_joining(void *arg)
{
	struct ckpt *c = arg;
	struct gw_node *n = c->n;

	if (!n->alive || n->life != c->life) {
		free(c);
		return;
	}
	raft_group_announce(n->group);
	sim_after(&n->w->sim, (int)n->id, 200000, on_joining, c);
}

bool gw_is_member(const struct gw *w, unsigned node)
{
	return w->n[node].holds &&
	       (!w->conf.index || conf_view_has(&w->conf, node, w->n[node].name));
}

void gw_join(struct gw *w, unsigned node)
{
	struct gw_node *n = &w->n[node];

	if (n->alive)
		gw_crash(w, node, false);
	AN(w->n_old < GW_OLD_MEDIA_MAX);
	w->old[w->n_old++] = n->medium;
	n->medium = disk_sim_new(&w->sim, (int)node, rand_u64(&n->rand), &w->cfg.disk);
	n->name = rand_u64(&n->rand) | 1;
	n->holds = true;
	n->ckpt_index = n->ckpt_term = n->mark_index = n->mark_term = 0;
	n->dead_last = 0;
	n->incarnation = 0;
	gw_start(w, node);
}

static int open_group(struct gw *w, struct gw_node *n, struct err *e)
{
	struct raft_group_config gc = { .shard = GW_SHARD,
					.self = n->id,
					.replica_id = n->name,
					.election_ms = w->cfg.election_ms,
					.heartbeat_ms = w->cfg.heartbeat_ms,
					.cache_bytes = w->cfg.cache_bytes };
	struct raft_group_boot boot = { .applied_index = n->ckpt_index,
					.applied_term = n->ckpt_term };
	unsigned i;

	if (!n->name)
		for (; boot.n_voters < founders(w); boot.n_voters++)
			boot.voters[boot.n_voters] = boot.n_voters + 1;
	for (i = 0; i < w->n_confs && w->confs[i].index <= n->ckpt_index; i++) {
		boot.conf = w->confs[i].bytes;
		boot.conf_len = w->confs[i].len;
		boot.conf_index = w->confs[i].index;
	}
	n->role = RAFT_GROUP_FOLLOWER;
	n->term = n->leader = 0;
	n->applied = n->ckpt_index;
	n->applied_term = n->ckpt_term;
	return raft_group_open(&n->group, &gc, &boot, n->journal, n->net, &w->sim.clock, &n->rand,
			       &gw_ops, n, e);
}

void gw_start(struct gw *w, unsigned node)
{
	struct gw_node *n = &w->n[node];
	struct journal_config jc = {
		.node_id = node,
		.file_size = w->cfg.ring_bytes ? w->cfg.ring_bytes / 4 : FILE_BYTES,
		.max_bytes = w->cfg.ring_bytes ? w->cfg.ring_bytes : RING_BYTES,
		.queue_bytes = 8u << 20
	};
	const struct journal_shard *js;
	struct err e = { 0 };

	AN(!n->alive && n->holds);
	memcpy(jc.cluster_id, "group-world-test", 16);
	n->life++;
	n->timer_us = UINT64_MAX;
	n->marking = n->installing = false;
	n->disk = disk_sim_start(n->medium);
	if (journal_open(&n->journal, n->disk, &w->sim.clock, &jc, on_fatal, n, &e))
		gw_fail(w, "node %u: journal_open: %s", node, e.msg);
	js = journal_shard(n->journal, GW_SHARD);
	n->marked = js->checkpoint_index;
	/* An install that the journal has recorded is in force. */
	if (js->generation && js->checkpoint_index > n->ckpt_index) {
		n->ckpt_index = js->checkpoint_index;
		n->ckpt_term = js->checkpoint_term;
	}
	n->net = net_sim_start(w->net, node);
	n->net->on_up = on_up;
	n->net->on_down = on_down;
	n->net->on_message = on_message;
	n->net->arg = n;
	if (open_group(w, n, &e))
		gw_fail(w, "node %u: group_open: %s", node, e.msg);
	n->alive = true;
	sim_trace(&w->sim, "node %u starts, applied %" PRIu64, node, n->ckpt_index);
	if (w->cfg.founders) {
		struct ckpt *c = xcalloc(1, sizeof *c);

		c->n = n;
		c->life = n->life;
		sim_after(&w->sim, (int)node, 1000, on_joining, c);
	}
	if (w->cfg.checkpoint_ms) {
		struct ckpt *c = xcalloc(1, sizeof *c);

		c->n = n;
		c->life = n->life;
		sim_after(&w->sim, (int)node, 1000 * w->cfg.checkpoint_ms, on_ckpt, c);
	}
	node_turn(n);
}

void gw_start_all(struct gw *w)
{
	unsigned i;

	for (i = 1; i <= founders(w); i++)
		gw_start(w, i);
}

static void node_stop(struct gw_node *n)
{
	struct raft_group *g = n->group;

	n->alive = false;
	reads_forget(&g->reads_new);
	reads_forget(&g->reads_probing);
	reads_forget(&g->reads_ok);
	reads_forget(&g->reads_failed);
	journal_close(n->journal); /* forgets what is in flight */
	raft_group_close(n->group);
	n->journal = NULL;
	n->group = NULL;
}

void gw_crash(struct gw *w, unsigned node, bool power)
{
	struct gw_node *n = &w->n[node];
	uint64_t i;

	AN(n->alive);
	sim_trace(&w->sim, "node %u %s", node, power ? "loses power" : "dies");
	w->stats.crashes++;
	n->dead_last = n->group->durable;
	n->dead_terms = xrealloc(n->dead_terms, (n->dead_last + 1) * sizeof(uint64_t));
	for (i = 1; i <= n->dead_last; i++)
		n->dead_terms[i] = i <= n->group->snap_index ? w->history[i].term :
							       log_term(n->group, i);
	if (power)
		disk_sim_crash(n->medium);
	else
		disk_sim_kill(n->medium);
	net_sim_stop(w->net, node, !power);
	node_stop(n);
}

void gw_init(struct gw *w, const struct gw_config *cfg)
{
	unsigned i;

	AN(cfg->nodes >= 1 && cfg->nodes <= GW_NODES);
	memset(w, 0, sizeof *w);
	w->cfg = *cfg;
	sim_init(&w->sim, cfg->seed);
	w->sim.verbose = cfg->verbose;
	w->net = net_sim_new(&w->sim, cfg->nodes, &cfg->net);
	for (i = 1; i <= cfg->nodes; i++) {
		struct gw_node *n = &w->n[i];

		n->w = w;
		n->id = i;
		n->holds = i <= founders(w);
		rand_seeded(&n->rand, cfg->seed * 1000 + i);
		n->medium = disk_sim_new(&w->sim, (int)i, cfg->seed * 77 + i, &cfg->disk);
	}
}

void gw_release(struct gw *w)
{
	unsigned i;

	for (i = 1; i <= w->cfg.nodes; i++) {
		if (w->n[i].alive) {
			disk_sim_kill(w->n[i].medium);
			net_sim_stop(w->net, i, true);
			node_stop(&w->n[i]);
		}
	}
	/* Events own memory of their own: let them find everybody dead. */
	while (w->sim.n) {
		int owner;

		sim_step(&w->sim, &owner);
	}
	for (i = 1; i <= w->cfg.nodes; i++) {
		disk_sim_free(w->n[i].medium);
		free(w->n[i].dead_terms);
	}
	for (i = 0; i < w->n_old; i++)
		disk_sim_free(w->old[i]);
	net_sim_free(w->net);
	sim_release(&w->sim);
	free(w->history);
	free(w->leader_of);
}

static void step(struct gw *w)
{
	int owner = -1;

	if (sim_step(&w->sim, &owner) && owner > 0)
		node_turn(&w->n[owner]);
}

void gw_run_ms(struct gw *w, uint64_t ms)
{
	uint64_t end = w->sim.now_us + ms * 1000;

	while (w->sim.n && w->sim.heap[0].at_us <= end)
		step(w);
	w->sim.now_us = end;
}

bool gw_run_until(struct gw *w, bool (*cond)(struct gw *w), uint64_t max_ms)
{
	uint64_t end = w->sim.now_us + max_ms * 1000;

	while (!cond(w)) {
		if (!w->sim.n || w->sim.heap[0].at_us > end)
			return false;
		step(w);
	}
	return true;
}

unsigned gw_leader(const struct gw *w)
{
	unsigned i, best = 0;

	for (i = 1; i <= w->cfg.nodes; i++)
		if (w->n[i].alive && w->n[i].role == RAFT_GROUP_LEADER &&
		    (!best || w->n[i].term > w->n[best].term))
			best = i;
	return best;
}

bool gw_has_leader(struct gw *w)
{
	return gw_leader(w) != 0;
}

bool gw_settled(struct gw *w)
{
	unsigned i, l = gw_leader(w);
	struct raft_group_info info;

	if (!l)
		return false;
	raft_group_info(w->n[l].group, &info);
	for (i = 1; i <= w->cfg.nodes; i++)
		if (w->n[i].alive && w->n[i].applied != info.last_index &&
		    !gw_left_behind(w, &w->n[i]))
			return false;
	return true;
}

int gw_submit(struct gw *w, unsigned node, unsigned n, unsigned bytes)
{
	struct entry *es[GROUP_SUBMIT_MAX];
	unsigned i;
	int rv;

	AN(n <= GROUP_SUBMIT_MAX && w->n[node].alive);
	for (i = 0; i < n; i++) {
		uint8_t *p;

		es[i] = entry_new(GW_SHARD, 9 + bytes);
		p = entry_payload(es[i]);
		p[0] = RAFT_GROUP_COMMAND;
		put_u64(p + 1, ++w->next_id);
		memset(p + 9, (int)w->next_id, bytes);
	}
	rv = raft_group_submit(w->n[node].group, es, n);
	if (rv) {
		w->stats.refused += n;
		for (i = 0; i < n; i++)
			entry_unref(es[i]);
	} else {
		w->stats.submitted += n;
	}
	node_turn(&w->n[node]);
	return rv;
}

struct read {
	struct raft_group_read r; /* first */
	struct gw *w;
	uint64_t floor;
};

static void on_read(struct raft_group_read *r, int status, uint64_t index)
{
	struct read *rd = (struct read *)(void *)r;

	if (status) {
		rd->w->stats.reads_failed++;
	} else {
		rd->w->stats.reads_ok++;
		if (index < rd->floor)
			gw_fail(rd->w, "stale read: index %" PRIu64 ", a client knew %" PRIu64,
				index, rd->floor);
	}
	free(rd);
}

void gw_read(struct gw *w, unsigned node)
{
	struct read *rd = xcalloc(1, sizeof *rd);

	rd->r.cb = on_read;
	rd->w = w;
	rd->floor = w->told;
	raft_group_read_index(w->n[node].group, &rd->r);
	node_turn(&w->n[node]);
}
