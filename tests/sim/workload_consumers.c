/* The consumer workload. Two groups commit offsets in every shard, rewind them, change their
 * coordinator, and repeat old commits as a delayed network would. The checks are:
 *
 * - A read returns the latest acknowledged commit or a later one.
 * - Retention deletes no record within the minimum retention.
 * - Retention deletes no record at or after a group's offset within the bound of the hold.
 * - A group has an offset in every shard that was added after the group was created.
 *
 * A deletion is checked when it is logged, because a later rewind does not cancel it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "consensus/runtime/subsystem.h"
#include "services/audit/consumer_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>

#define GROUPS 2
#define STEP_MAX_US 80000 /* between two requests */
#define COMMITS_MAX 512	  /* of one group in one shard */

/* The commits of a group in one shard. They are numbered from 1 in the order of their creation,
 * and the shard stores the number as the leader epoch. */
struct partition {
	struct {
		uint64_t fence, sequence, offset;
	} commits[COMMITS_MAX + 1];
	uint32_t created;
	uint32_t confirmed; /* the latest that was acknowledged or that a read returned */
	uint32_t applied;   /* the latest that a replica was seen to have applied */
};

struct group {
	struct consumer_id id;
	uint64_t fence, sequence; /* of the current coordinator */
	struct partition *partitions;
	uint32_t first_inherited; /* the shard count when the group was known to exist, or 0 */
};

struct consumer_workload {
	struct group groups[GROUPS];
};

/* Indexes into router_call.priv. */
enum { CALL_GROUP, CALL_SHARD, CALL_NUMBER };

static struct group *group_of(const struct router_call *c)
{
	const struct run *r = c->arg;

	return &r->consumers->groups[c->priv[CALL_GROUP]];
}

static struct partition *partition_of(const struct router_call *c)
{
	return &group_of(c)->partitions[c->priv[CALL_SHARD]];
}

/* Checks that `state` is commit number `oldest` or a later one. It is zero for a missing group. */
static void check_state(struct run *r, const struct group *g, uint32_t shard,
			const struct consumer_state *state, uint32_t oldest)
{
	const struct partition *p = &g->partitions[shard];
	uint32_t number = state->leader_epoch;

	if (number < oldest)
		run_fail(r, "shard %u: group %s went back from commit %u to commit %u", shard,
			 g->id.name, oldest, number);
	else if (number > p->created || (number && state->offset != p->commits[number].offset))
		run_fail(r, "shard %u: group %s has offset %" PRIu64 ", which it did not commit",
			 shard, g->id.name, state->offset);
}

/* ---- requests ----------------------------------------------------------------------- */

static void start(struct router_call *c, struct op_call op, router_cb *cb)
{
	c->cb = cb;
	AZ(router_start(c->router, c, op));
}

static void on_claimed(struct router_call *c, int status, const struct fsm_result *res)
{
	struct group *g = group_of(c);

	if (!status && res->status == ST_OK && consumer_claim_decode(0, res).fence > g->fence) {
		if (!g->fence)
			g->first_inherited = ((const struct run *)c->arg)->shards;
		g->fence = consumer_claim_decode(0, res).fence;
		g->sequence = 0;
	}
	router_free(c->router, c);
}

static void claim(struct router_call *c)
{
	struct consumer_claim_request cmd = { .id = group_of(c)->id };

	c->shard = consumer_home_shard(&cmd.id,
				       shard_client_initial_shard_count(c->router->shards));
	start(c, consumer_claim(&cmd, NULL), on_claimed);
}

static void on_committed(struct router_call *c, int status, const struct fsm_result *res)
{
	struct partition *p = partition_of(c);
	struct run *r = c->arg;

	if (status || res->status == ST_DISK_FULL) {
		/* The commit is not acknowledged. */
	} else if (res->status == ST_OK) {
		p->confirmed = (uint32_t)max_u64(p->confirmed, c->priv[CALL_NUMBER]);
		r->coverage.seen[COVER_COMMIT]++;
	} else if (res->status == ST_CHANGED) {
		r->coverage.seen[COVER_FENCED]++;
	} else {
		run_fail(r, "a commit of an offset failed with status %d", res->status);
	}
	router_free(c->router, c);
}

static void send_commit(struct router_call *c, uint32_t number)
{
	const struct partition *p = partition_of(c);
	struct consumer_commit_offset_request cmd = { .id = group_of(c)->id,
						      .fence = p->commits[number].fence,
						      .sequence = p->commits[number].sequence,
						      .offset = p->commits[number].offset,
						      .leader_epoch = number };

	c->priv[CALL_NUMBER] = number;
	start(c, consumer_commit_offset(&cmd, NULL), on_committed);
}

/* Creates a commit between the previous one and the end of the log, or else a rewind. */
static uint32_t create_commit(struct run *r, struct group *g, uint32_t shard)
{
	struct partition *p = &g->partitions[shard];
	uint64_t offset = p->commits[p->created].offset;
	uint32_t number = ++p->created;

	if (rand_permille(&r->rand, r->p.rewind_permille))
		offset = rand_below(&r->rand, offset + 1);
	else
		offset += rand_below(&r->rand, r->history[shard].n - offset + 1);
	p->commits[number].fence = g->fence;
	p->commits[number].sequence = ++g->sequence;
	p->commits[number].offset = offset;
	sim_trace(&r->cluster.sim, "group %s shard %u: commit %u has offset %" PRIu64, g->id.name,
		  shard, number, offset);
	return number;
}

static void on_read(struct router_call *c, int status, const struct fsm_result *res)
{
	struct partition *p = partition_of(c);
	struct consumer_state state = { 0 };

	if (!status) {
		struct consumer_list_response list = consumer_list_decode(0, res);

		consumer_state_next(&list.states, &state);
		if (list.status)
			run_fail(c->arg, "a read of an offset failed with status %d", list.status);
		check_state(c->arg, group_of(c), (uint32_t)c->priv[CALL_SHARD], &state,
			    (uint32_t)c->priv[CALL_NUMBER]);
		p->confirmed = (uint32_t)max_u64(p->confirmed, state.leader_epoch);
	}
	router_free(c->router, c);
}

static void read_offset(struct router_call *c)
{
	c->priv[CALL_NUMBER] = partition_of(c)->confirmed;
	start(c, consumer_list(&(struct consumer_list_request){ group_of(c)->id }, NULL), on_read);
}

static void send_request(struct run *r, struct router_call *c)
{
	uint32_t shard = (uint32_t)rand_below(&r->rand,
					      shard_client_shard_count(c->router->shards));
	uint64_t choice = rand_below(&r->rand, 20);
	const struct partition *p;

	c->arg = r;
	c->shard = shard;
	c->priv[CALL_GROUP] = rand_below(&r->rand, GROUPS);
	c->priv[CALL_SHARD] = shard;
	p = partition_of(c);
	if (!group_of(c)->fence || choice == 0)
		claim(c);
	else if (choice < 3 && p->created)
		send_commit(c, 1 + (uint32_t)rand_below(&r->rand, p->created));
	else if (choice < 8 || p->created == COMMITS_MAX)
		read_offset(c);
	else
		send_commit(c, create_commit(r, group_of(c), shard));
}

static void on_timer(void *arg)
{
	struct run *r = arg;
	unsigned node = 1 + (unsigned)rand_below(&r->rand, r->cluster.cfg.nodes);
	struct sim_node *sn = &r->cluster.nodes[node];
	struct router_call *c;

	if (r->quiet)
		return;
	sim_after(&r->cluster.sim, -1, 1 + rand_below(&r->rand, STEP_MAX_US), on_timer, r);
	c = sn->node && !sn->stopping ? router_alloc(&sn->route) : NULL;
	if (!c)
		return;
	send_request(r, c);
	sim_cluster_poll(&r->cluster, node);
}

/* ---- retention ---------------------------------------------------------------------- */

void consumer_workload_observe(struct run *r, struct fsm *m)
{
	for (unsigned i = 0; r->consumers && i < GROUPS; i++) {
		struct group *g = &r->consumers->groups[i];
		struct partition *p = &g->partitions[m->shard];
		struct consumer_state state;

		if (p->applied == p->created || !consumer_fsm_get(m, &g->id, &state))
			continue;
		check_state(r, g, m->shard, &state, 0);
		p->applied = (uint32_t)max_u64(p->applied, state.leader_epoch);
	}
}

/* Returns the highest offset that the group can have now. Any commit after the one that was last
 * observed may have been applied since. */
static uint64_t highest_offset(const struct partition *p)
{
	uint64_t offset = 0;

	if (!p->applied)
		return CONSUMER_NO_OFFSET;
	for (uint32_t number = p->applied; number <= p->created; number++)
		offset = max_u64(offset, p->commits[number].offset);
	return offset;
}

void consumer_workload_check_deletion(struct run *r, const struct record_info *k, uint64_t now_ms,
				      const char *action)
{
	if (!r->consumers)
		return;
	if (r->p.minimum_ms && now_ms < k->time_ms + r->p.minimum_ms)
		run_fail(r, "shard %u: record %" PRIu64 " was %s within the minimum retention",
			 k->shard, k->offset, action);
	for (unsigned i = 0; i < GROUPS; i++) {
		const struct group *g = &r->consumers->groups[i];

		if (k->offset < highest_offset(&g->partitions[k->shard]))
			continue;
		if (now_ms < k->time_ms + r->p.consumer_hold_ms)
			run_fail(r, "shard %u: record %" PRIu64 " was %s before group %s read it",
				 k->shard, k->offset, action, g->id.name);
		r->coverage.seen[COVER_HOLD_EXCEEDED]++;
	}
}

/* ---- life cycle --------------------------------------------------------------------- */

void consumer_workload_start(struct run *r)
{
	if (!r->p.consumers)
		return;
	r->consumers = xcalloc(1, sizeof *r->consumers);
	for (unsigned i = 0; i < GROUPS; i++) {
		struct group *g = &r->consumers->groups[i];

		g->id = (struct consumer_id){ "sim", { (char)('a' + i) } };
		g->partitions = xcalloc(RUN_SHARDS_MAX, sizeof *g->partitions);
	}
	on_timer(r);
}

bool consumer_workload_converged(struct run *r)
{
	struct node *n = r->cluster.nodes[1].node;

	for (uint32_t shard = 0; r->consumers && shard < r->shards; shard++) {
		struct fsm *m = n && shard < node_shard_count(n) ? node_local_fsm(n, shard) : NULL;

		if (!m || consumer_fsm_is_inheriting(m))
			return false;
	}
	return true;
}

void consumer_workload_check_end(struct run *r)
{
	for (unsigned i = 0; r->consumers && i < GROUPS; i++) {
		const struct group *g = &r->consumers->groups[i];

		for (uint32_t shard = 0; shard < r->shards; shard++) {
			const struct partition *p = &g->partitions[shard];
			struct fsm *m = node_local_fsm(r->cluster.nodes[1].node, shard);
			struct consumer_state state = { 0 };

			if (!consumer_fsm_get(m, &g->id, &state) && g->first_inherited &&
			    shard >= g->first_inherited)
				run_fail(r, "shard %u did not inherit group %s", shard, g->id.name);
			check_state(r, g, shard, &state,
				    (uint32_t)max_u64(p->confirmed, p->applied));
		}
	}
}

void consumer_workload_release(struct run *r)
{
	for (unsigned i = 0; r->consumers && i < GROUPS; i++)
		free(r->consumers->groups[i].partitions);
	free(r->consumers);
}
