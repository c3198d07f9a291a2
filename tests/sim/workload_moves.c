/* Adds shards, moves random sets of slots between shards, and cancels some of the moves. The other
 * workloads check that their guarantees hold meanwhile. This one checks that every move ends, and
 * that each account is then in exactly one shard. */
#include "base/assert.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/fsm/former_owner.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/runtime/node_core.h"
#include "services/account/account_fsm.h"
#include "tests/lib/operation.h"
#include "tests/sim/run.h"

#include <inttypes.h>

#define CANCEL_ODDS 5
#define UNFINISHED_MAX 3 /* more would only prolong the run after its faults have ended */

static void on_result(struct router_call *c, int status, const struct fsm_result *res)
{
	struct run *r = c->arg;
	struct move_result move;

	if (!status && res->status)
		r->coverage.seen[COVER_MOVE_REFUSED]++;
	else if (!status && move_result_get(&move, res->data, res->len) && move.id > r->last_move)
		r->last_move = move.id;
	router_free(c->router, c);
}

/* Counts the moves in each phase, according to a replica of the metadata shard. */
static unsigned count_unfinished(struct fsm *m, unsigned phases[MOVE_CANCELLED + 1])
{
	struct moves_result queue;
	struct buf rows = BUF_INIT;
	struct slot_move move;

	move_queue_query(m, &rows);
	AN(moves_result_get(&queue, rows.data, rows.len));
	while (slot_move_next(&queue.moves, &move))
		phases[move.phase]++;
	buf_release(&rows);
	return phases[MOVE_QUEUED] + phases[MOVE_COPYING] + phases[MOVE_PURGING];
}

/* The node's slot table may be outdated, and the move is then refused. */
static void encode_random_move(struct run *r, struct node *n, struct buf *out)
{
	uint32_t shards = node_shard_count(n), eighths = 2 + (uint32_t)rand_below(&r->rand, 7);
	uint32_t source = slot_table_lookup(n, (uint32_t)rand_below(&r->rand, SLOT_COUNT));
	uint32_t step = shards > 1 ? 1 + (uint32_t)rand_below(&r->rand, shards - 1) : 0;
	uint64_t token = rand_u64(&r->rand);
	struct slot_set slots = { 0 };

	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		if (slot_table_lookup(n, slot) == source && slot_of_key(token + slot) % 8 < eighths)
			slot_set_add(&slots, slot);
	move_encode_add(out, token, source, (source + step) % shards, &slots, false);
}

static void on_shard_added(struct shard_call *call, int status, const struct fsm_result *result)
{
	unsigned *adding = call->arg;

	(void)status;
	(void)result;
	*adding = 0;
}

/* Like the initial shards, an added shard has a voter on every node. */
static void add_shard(struct run *r, struct sim_node *sn)
{
	struct system_cmd c = { .type = SYSTEM_CMD_SHARD_ADD, .added = r->voters };

	if (r->shards == r->p.cluster.node.shards + r->p.added_shards ||
	    r->adding[sn->id] == sn->generation)
		return;
	c.added.shard = r->shards;
	r->adding[sn->id] = sn->generation;
	r->add_shard[sn->id] = (struct shard_call){ .cb = on_shard_added,
						    .arg = &r->adding[sn->id] };
	node_propose_system(sn->node, 0, &c, &r->add_shard[sn->id]);
}

static void request_move(void *arg)
{
	struct run *r = arg;
	struct sim_node *sn = &r->cluster.nodes[1 + rand_below(&r->rand, r->cluster.cfg.nodes)];
	unsigned phases[MOVE_CANCELLED + 1] = { 0 }, unfinished = 0;
	struct buf command = BUF_INIT;
	struct router_call *c;

	if (r->quiet)
		return;
	sim_after(&r->cluster.sim, -1, rand_below(&r->rand, 2 * r->p.move_mean_us), request_move,
		  r);
	if (!sn->node || sn->stopping || sn->corrupt)
		return;
	if (node_local_fsm(sn->node, 0))
		unfinished = count_unfinished(node_local_fsm(sn->node, 0), phases);
	c = unfinished < UNFINISHED_MAX ? router_alloc(&sn->route) : NULL;
	if (!c)
		return;
	add_shard(r, sn);
	if (unfinished && !rand_below(&r->rand, CANCEL_ODDS))
		move_encode_cancel(&command, r->last_move);
	else
		encode_random_move(r, sn->node, &command);
	AZ(router_append_body(&sn->route, c, command.data, command.len));
	buf_release(&command);
	c->shard = 0;
	c->cmd = (struct cmd){ .type = CMD_SYSTEM,
			       .bytes = c->body.data,
			       .bytes_len = (uint32_t)c->body.len };
	c->cb = on_result;
	c->arg = r;
	AZ(router_propose(&sn->route, c));
	sim_cluster_poll(&r->cluster, sn->id);
}

void move_workload_start(struct run *r)
{
	r->voters.n_voters = r->cluster.cfg.nodes;
	for (unsigned i = 0; i < r->voters.n_voters; i++) {
		const struct node *n = r->cluster.nodes[i + 1].node;

		r->voters.voters[i].node = (uint16_t)node_id(n);
		memcpy(r->voters.voters[i].disk_id, node_config(n)->disk_id, 16);
	}
	if (r->p.move_mean_us)
		sim_after(&r->cluster.sim, -1, r->p.move_mean_us, request_move, r);
}

bool move_workload_converged(struct run *r)
{
	struct node *n = r->cluster.nodes[1].node;
	unsigned phases[MOVE_CANCELLED + 1] = { 0 };

	if (!r->p.move_mean_us)
		return true;
	for (uint32_t shard = 0; shard < node_shard_count(n); shard++) {
		struct fsm *m = node_local_fsm(n, shard);
		struct move_cmd verdict;

		if (!m || fsm_transfer(m) ||
		    former_owner_next_erasure(m, &(struct erasure_queue_scan){ 0 }, &verdict,
					      NULL) ||
		    verdict.op)
			return false;
	}
	return fsm_shard_count(node_local_fsm(n, 0)) == node_shard_count(n) &&
	       !count_unfinished(node_local_fsm(n, 0), phases);
}

/* The former owners of an erased account must delete the payloads that it left behind. */
static void check_erasure(struct run *r, struct fsm *m)
{
	const struct history *h = &r->history[m->shard];

	for (size_t i = h->trimmed; r->erasure_acked && i < h->n; i++) {
		const struct record_info *k = &h->v[i];
		struct record_summary record = {
			.offset = i, .key = k->key, .n = k->n, .moved = k->moved
		};

		if (k->key == r->erased && k->n &&
		    m->ops->retention->classify(m, &record, 0, r->p.ttl_ms) != VERDICT_ERASED)
			run_fail(r, "shard %u keeps record %zu of the erased account", m->shard, i);
	}
}

void move_workload_check_end(struct run *r)
{
	struct node *n = r->cluster.nodes[1].node;
	unsigned phases[MOVE_CANCELLED + 1] = { 0 };

	if (!r->p.move_mean_us)
		return;
	count_unfinished(node_local_fsm(n, 0), phases);
	r->coverage.seen[COVER_SHARD_ADDED] = r->shards - r->p.cluster.node.shards;
	r->coverage.seen[COVER_MOVE_DONE] = phases[MOVE_DONE];
	r->coverage.seen[COVER_MOVE_CANCELLED] = phases[MOVE_CANCELLED];
	for (uint32_t shard = 0; shard < node_shard_count(n); shard++) {
		struct fsm *m = node_local_fsm(n, shard);

		check_erasure(r, m);
		for (unsigned i = 0; i < r->p.accounts; i++) {
			bool owns = node_shard_of(n, r->ids[i]) == shard;

			if (owns != (account_get_row(m, r->ids[i]) != NULL))
				run_fail(r, "shard %u %s the row of account %u", shard,
					 owns ? "lacks" : "still has", i);
		}
	}
}
