/* Admin commands for resharding. tools/quipuctl/cluster/reshard.c combines them into splits.
 *
 *   slots         Returns the slot table and the queue of moves.
 *   shard-add     Adds an empty shard.
 *   slots-move    Queues a move of the slots that one shard owns within a range.
 *   slots-cancel  Asks the source of a move to keep its slots.
 *
 * Each of them can be repeated safely after an unknown outcome. */
#include "base/assert.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/placement/replica_report.h"
#include "consensus/placement/shard_table.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/disk_monitor.h"
#include "gateway/admin/cluster/placement.h"
#include "gateway/admin/commands.h"

#include <inttypes.h>
#include <sys/resource.h>

/* Returns a request field that has been validated. */
static uint32_t field(const struct admin_req *r, const char *name)
{
	return (uint32_t)json_integer_value(json_object_get(r->in, name));
}

static uint64_t token_of(const struct admin_req *r)
{
	return (uint64_t)json_integer_value(json_object_get(r->in, "token"));
}

static bool is_dry_run(const struct admin_req *r)
{
	return json_is_true(json_object_get(r->in, "dry_run"));
}

static bool require_slot_table(struct admin_req *r)
{
	if (slot_table_epoch(r->env->node))
		return true;
	admin_fail(r, "unavailable", "this node has not loaded the slot table yet");
	return false;
}

static void query_shard(struct admin_req *r, uint32_t shard, enum system_query_type type,
			router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	c->shard = shard;
	router_query(r->env->router, c, type);
}

/* Proposes an encoded command to the metadata shard, and releases `cmd`. */
static void propose(struct admin_req *r, struct buf *cmd, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (c && router_append_body(c->router, c, cmd->data, cmd->len)) {
		admin_finish_call(r, ERR_BUSY, NULL);
	} else if (c) {
		c->shard = 0;
		c->cmd = (struct cmd){ .type = CMD_SYSTEM,
				       .bytes = c->body.data,
				       .bytes_len = (uint32_t)cmd->len };
		AZ(router_propose(c->router, c));
	}
	buf_release(cmd);
}

/* Handles the result of SYSTEM_QUERY_MOVES. Returns true if this node's slot table and shard count
 * are those of the result. */
static bool finish_moves_query(struct admin_req *r, int err, const struct fsm_result *res,
			       struct moves_result *queue)
{
	if (!admin_finish_call(r, err, res))
		return false;
	if (res->status || !moves_result_get(queue, res->data, res->len) ||
	    queue->epoch != slot_table_epoch(r->env->node)) {
		admin_fail(r, "unavailable", "the slot table is changing; try again");
		return false;
	}
	node_extend_shards(r->env->node, queue->shards);
	return true;
}

/* ---- Listing ----------------------------------------------------------------------------- */

static json_t *move_json(const struct slot_move *move)
{
	json_t *o = json_pack("{s:s,s:b,s:b}", "phase", move_phase_name(move->phase), "finished",
			      move->phase >= MOVE_DONE, "cancel_requested", move->cancel_requested);
	uint32_t first = 0, last = SLOT_COUNT - 1;

	while (first < last && !slot_set_has(&move->slots, first))
		first++;
	while (first < last && !slot_set_has(&move->slots, last))
		last--;
	admin_set_uint(o, "id", move->id);
	admin_set_uint(o, "source", move->source);
	admin_set_uint(o, "target", move->target);
	admin_set_uint(o, "slots", slot_set_count(&move->slots));
	admin_set_uint(o, "first", first);
	admin_set_uint(o, "last", last);
	admin_set_uint(o, "created_ms", move->created_ms);
	admin_set_uint(o, "percent", move->percent);
	admin_set_uint(o, "rows", move->rows);
	admin_set_uint(o, "records", move->records);
	admin_set_uint(o, "bytes", move->bytes);
	admin_set_uint(o, "pause_ms", move->pause_ms);
	return o;
}

static json_t *owners_json(const struct node *n)
{
	json_t *owners = json_array();

	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		json_array_append_new(owners, json_integer(slot_table_lookup(n, slot)));
	return owners;
}

static void on_listing(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct moves_result queue;
	struct slot_move move = { 0 };
	json_t *o, *moves;
	uint64_t unfinished = 0;

	if (!finish_moves_query(r, err, res, &queue))
		return;
	moves = json_array();
	while (slot_move_next(&queue.moves, &move)) {
		json_array_append_new(moves, move_json(&move));
		unfinished += move.phase < MOVE_DONE;
	}
	o = json_pack("{s:o}", "moves", moves);
	admin_set_uint(o, "epoch", queue.epoch);
	admin_set_uint(o, "shards", node_shard_count(r->env->node));
	admin_set_uint(o, "initial_shards", node_initial_shard_count(r->env->node));
	admin_set_uint(o, "last_move", move.id);
	admin_set_uint(o, "unfinished", unfinished);
	if (json_is_true(json_object_get(r->in, "owners")))
		json_object_set_new(o, "owners", owners_json(r->env->node));
	admin_ok(r, o);
}

void admin_slots(struct admin_req *r)
{
	if (require_slot_table(r))
		query_shard(r, 0, SYSTEM_QUERY_MOVES, on_listing);
}

/* ---- Adding a shard ---------------------------------------------------------------------- */

static void on_shard_added(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && res->status != ST_EXISTS) {
		admin_fail_status(r, res->status);
		return;
	}
	node_extend_shards(r->env->node, field(r, "shard") + 1);
	admin_ok(r, NULL);
}

/* A node that cannot open a replica's files stops, also after a restart. The limit of this node
 * stands for those of the others. */
static int check_descriptors(const struct node *n, uint32_t shards, struct err *e)
{
	enum { PER_REPLICA = 8, OTHER = 256 };
	uint64_t needed = OTHER + PER_REPLICA * shard_table_replicas_per_node(n, shards);
	struct rlimit limit;

	needed += needed / 3; /* Clients may always use a quarter of the limit. */
	if (getrlimit(RLIMIT_NOFILE, &limit) || limit.rlim_cur >= needed)
		return 0;
	return err_set(e, ERR_FULL,
		       "cannot grow to %u shards: the node needs %" PRIu64
		       " open files, but is limited to %" PRIu64 " (ulimit -n, LimitNOFILE=)",
		       shards, needed, (uint64_t)limit.rlim_cur);
}

static void on_count_known(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct moves_result queue;
	struct buf encoded = BUF_INIT;
	struct system_cmd cmd;
	uint64_t shard, count;
	struct err e;

	if (!finish_moves_query(r, err, res, &queue) ||
	    !admin_require_uint(r, "shard", 0, node_shard_count(r->env->node), &shard))
		return;
	count = shard + 1;
	if (json_object_get(r->in, "count") &&
	    !admin_require_uint(r, "count", shard + 1, SHARDS_MAX, &count))
		return;
	if (shard < node_shard_count(r->env->node)) {
		admin_ok(r, NULL);
	} else if (check_descriptors(r->env->node, (uint32_t)count, &e) ||
		   shard_table_plan(r->env->node, (uint32_t)shard, &cmd, &e)) {
		admin_fail(r, e.code == ERR_FULL ? "rejected" : "unavailable", "%s", e.msg);
	} else if (is_dry_run(r)) {
		admin_ok(r, NULL);
	} else {
		system_cmd_encode(&encoded, &cmd);
		propose(r, &encoded, on_shard_added);
	}
}

static void query_shard_count(struct admin_req *r)
{
	query_shard(r, 0, SYSTEM_QUERY_MOVES, on_count_known);
}

void admin_shard_add(struct admin_req *r)
{
	if (require_slot_table(r))
		admin_read_node_table(r, query_shard_count);
}

/* ---- Moving slots; the steps run from the bottom up -------------------------------------- */

static void respond_with_id(struct admin_req *r, uint64_t id)
{
	admin_ok(r, id ? json_pack("{s:I}", "id", (json_int_t)id) : NULL);
}

static void on_queue_changed(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct move_result move;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && res->len)
		admin_fail(r, "rejected", "%.*s", (int)res->len, (const char *)res->data);
	else if (res->status)
		admin_fail_status(r, res->status);
	else if (admin_decoded(r, move_result_get(&move, res->data, res->len)))
		respond_with_id(r, move.id);
}

static void on_target_policy(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct policy_result policy;
	uint32_t source = field(r, "source"), target = field(r, "target"), last = field(r, "last");
	struct slot_set slots = { { 0 } };
	struct buf cmd = BUF_INIT;

	if (!admin_finish_call(r, err, res) ||
	    !admin_decoded(r, policy_result_get(&policy, res->data, res->len)))
		return;
	/* Without the policy, the target could delete records before the minimum retention. */
	if (target >= node_initial_shard_count(r->env->node) && !policy.version) {
		admin_fail(r, "unavailable", "cannot move slots: shard %u is still starting",
			   target);
		return;
	}
	for (uint32_t slot = field(r, "first"); slot <= last; slot++)
		if (slot_table_lookup(r->env->node, slot) == source)
			slot_set_add(&slots, slot);
	move_encode_add(&cmd, token_of(r), source, target, &slots, is_dry_run(r));
	propose(r, &cmd, on_queue_changed);
}

static bool require_leader(struct admin_req *r, uint32_t shard)
{
	if (shard >= node_shard_count(r->env->node))
		admin_fail(r, "rejected", "cannot move slots: shard %u does not exist", shard);
	else if (!replica_report_get(r->env->node, shard)->known)
		admin_fail(r, "unavailable", "cannot move slots: shard %u has no reachable leader",
			   shard);
	else
		return true;
	return false;
}

static bool require_disk_space(struct admin_req *r, uint32_t shard)
{
	const struct node *n = r->env->node;
	const struct shard_report *report = replica_report_get(n, shard);

	for (unsigned i = 0; i < report->n; i++) {
		uint64_t id = report->member[i].id;
		enum disk_pressure level = id == node_id(n) ? disk_monitor_level(n) :
							      disk_monitor_peer_level(n, id);

		if (level < PRESSURE_REFUSE)
			continue;
		admin_fail(r, "rejected",
			   "cannot move slots to shard %u: the disk of node %" PRIu64
			   " is too full",
			   shard, id);
		return false;
	}
	return true;
}

static void check_replicas(struct admin_req *r)
{
	uint32_t target = field(r, "target");

	if (!require_leader(r, field(r, "source")))
		return;
	/* The dry run of a split names a target that has yet to be added. */
	if (is_dry_run(r) && json_is_true(json_object_get(r->in, "new_target")))
		admin_ok(r, NULL);
	else if (require_leader(r, target) && require_disk_space(r, target))
		query_shard(r, target, SYSTEM_QUERY_POLICY, on_target_policy);
}

/* The source no longer owns the slots of a finished move, so only the token identifies a retry. */
static void on_queue_known(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct moves_result queue;
	struct slot_move move;

	if (!finish_moves_query(r, err, res, &queue))
		return;
	while (slot_move_next(&queue.moves, &move)) {
		if (move.token == token_of(r)) {
			respond_with_id(r, move.id);
			return;
		}
	}
	admin_poll_replicas(r, check_replicas);
}

void admin_slots_move(struct admin_req *r)
{
	uint64_t first, unused;

	if (require_slot_table(r) && admin_require_uint(r, "source", 0, SHARDS_MAX - 1, &unused) &&
	    admin_require_uint(r, "target", 0, SHARDS_MAX - 1, &unused) &&
	    admin_require_uint(r, "first", 0, SLOT_COUNT - 1, &first) &&
	    admin_require_uint(r, "last", first, SLOT_COUNT - 1, &unused) &&
	    admin_require_uint(r, "token", 1, U53_MAX, &unused))
		query_shard(r, 0, SYSTEM_QUERY_MOVES, on_queue_known);
}

void admin_slots_cancel(struct admin_req *r)
{
	struct buf cmd = BUF_INIT;
	uint64_t id;

	if (!require_slot_table(r) || !admin_require_uint(r, "id", 1, U53_MAX, &id))
		return;
	move_encode_cancel(&cmd, id);
	propose(r, &cmd, on_queue_changed);
}
