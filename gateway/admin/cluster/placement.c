/* Admin commands for cluster membership and replica placement. They edit the node table and
 * preview placement plans. The node table lists the cluster's nodes and is stored in shard 0,
 * the metadata shard. The controller on that shard's leader performs the resulting replica moves
 * (consensus/placement/reconcile.h). */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "consensus/node_info.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/leader_balancer.h"
#include "consensus/placement/replica_report.h"
#include "gateway/admin/cluster/placement.h"
#include "gateway/admin/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define STEPS_SHOWN 500
#define STEPS_SHOWN_MAX 2000

static void set_hex(json_t *o, const char *name, const uint8_t *p, size_t n)
{
	char text[65] = "";

	if (p)
		hex_encode(text, p, n);
	json_object_set_new(o, name, json_string(text));
}

static bool parse_state(const char *name, enum node_state *out)
{
	enum node_state s;

	for (s = NODE_STATE_NONE; s < NODE_STATE_COUNT; s++) {
		if (name && strcmp(name, node_state_name(s)) == 0) {
			*out = s;
			return true;
		}
	}
	return false;
}

const struct reconcile_config *admin_placement_config(const struct admin_env *env)
{
	static struct reconcile_config c;

	c.replicas = (unsigned)env->conf->placement.replicas;
	c.automatic = env->conf->placement.automatic;
	return &c;
}

/* ---- Reading the node table -------------------------------------------------------------- */

struct table_read {
	void (*then)(struct admin_req *r);
};

static void on_current_table(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct table_read pending = *(struct table_read *)r->state;

	free(r->state);
	r->state = NULL;
	r->cleanup = NULL;
	if (admin_call_succeeded(r, err, res) &&
	    admin_decoded(r, node_table_update(r->env->node, res->data, res->len)))
		pending.then(r);
}

void admin_read_node_table(struct admin_req *r, void (*then)(struct admin_req *r))
{
	struct router_call *c = admin_new_call(r, on_current_table);
	struct table_read *pending;

	if (!c)
		return;
	pending = admin_state(r, sizeof *pending);
	pending->then = then;
	c->shard = 0;
	router_query(r->env->router, c, SYSTEM_QUERY_NODES);
}

/* ---- Polling the nodes for replica state ------------------------------------------------- */

struct replica_poll {
	struct replica_poll_request poll;
	struct admin_req *r;
	void (*then)(struct admin_req *r);
};

static void cancel_poll(struct admin_req *r)
{
	struct replica_poll *pending = r->state;

	replica_poll_cancel(r->env->node, &pending->poll);
	free(pending);
	r->state = NULL;
	r->cleanup = NULL;
}

static void on_poll_done(struct replica_poll_request *poll)
{
	struct replica_poll *pending = poll->arg;
	struct admin_req *r = pending->r;
	void (*then)(struct admin_req *) = pending->then;

	cancel_poll(r);
	then(r);
}

void admin_poll_replicas(struct admin_req *r, void (*then)(struct admin_req *r))
{
	struct replica_poll *pending = xcalloc(1, sizeof *pending);

	pending->r = r;
	pending->then = then;
	pending->poll = (struct replica_poll_request){ .cb = on_poll_done, .arg = pending };
	r->state = pending;
	r->cleanup = cancel_poll;
	replica_poll_start(r->env->node, &pending->poll);
}

/* ---- node-list --------------------------------------------------------------------------- */

static unsigned count_replicas(struct node *n, unsigned id, unsigned *leads)
{
	unsigned replicas = 0, k;
	uint32_t i;

	*leads = 0;
	for (i = 0; i < node_shard_count(n); i++) {
		const struct shard_report *report = replica_report_get(n, i);

		*leads += report->known && report->leader == id;
		for (k = 0; k < report->n; k++)
			replicas += report->member[k].id == id;
	}
	return replicas;
}

static json_t *node_json(struct node *n, const struct node_row *row, uint64_t self)
{
	unsigned leads, replicas = count_replicas(n, row->id, &leads);
	struct node_set up = node_reachable_set(n);
	json_t *o = json_object();

	admin_set_uint(o, "id", row->id);
	admin_set_string(o, "state", node_state_name(row->state));
	admin_set_string(o, "address", row->address);
	admin_set_string(o, "rack", row->rack);
	set_hex(o, "disk", node_row_has_disk(row) ? row->disk_id : NULL, 16);
	admin_set_bool(o, "up", node_set_has(&up, row->id));
	admin_set_bool(o, "self", row->id == self);
	admin_set_uint(o, "successor", row->successor);
	admin_set_uint(o, "version", row->version);
	admin_set_uint(o, "since_ms", row->since_ms);
	admin_set_uint(o, "replicas", replicas);
	admin_set_uint(o, "leads", leads);
	set_hex(o, "pending_disk", node_rejected_disk(n, row->id), 16);
	return o;
}

/* Counts the under-replicated shards that would lose their quorum if one more node failed. */
static unsigned count_shards_at_risk(const struct node *n, unsigned factor)
{
	unsigned at_risk = 0, k;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++) {
		const struct shard_report *report = replica_report_get(n, i);
		unsigned voters = 0, ready = 0;

		for (k = 0; k < report->n; k++) {
			voters += report->member[k].voter;
			ready += report->member[k].voter && report->member[k].ready;
		}
		at_risk += report->known && (voters < factor || ready < voters) &&
			   ready < voters / 2 + 2;
	}
	return at_risk;
}

/* Lists the shards that would have no majority of their voters without the nodes in `lost`. */
static json_t *shards_stopped_without(const struct node *n, const struct node_set *lost)
{
	json_t *list = json_array();

	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		const struct shard_report *report = replica_report_get(n, i);
		unsigned voters = 0, left = 0;

		for (unsigned k = 0; k < report->n; k++) {
			voters += report->member[k].voter;
			left += report->member[k].voter &&
				!node_set_has(lost, report->member[k].id);
		}
		if (report->known && left <= voters / 2)
			json_array_append_new(list, json_integer(i));
	}
	return list;
}

static json_t *racks_json(const struct node *n)
{
	const struct node_row *rows = node_table_get(n)->rows;
	struct node_set listed = { 0 };
	json_t *racks = json_array();

	for (unsigned first = 1; first < NODE_ID_LIMIT; first++) {
		struct node_set members = { 0 };
		json_t *ids;

		if (!rows[first].rack[0] || node_set_has(&listed, first))
			continue;
		ids = json_array();
		for (unsigned id = first; id < NODE_ID_LIMIT; id++) {
			if (strcmp(rows[id].rack, rows[first].rack) != 0)
				continue;
			node_set_add(&members, id);
			json_array_append_new(ids, json_integer(id));
		}
		listed = node_set_union(listed, members);
		json_array_append_new(racks,
				      json_pack("{s:s,s:o,s:o}", "name", rows[first].rack, "nodes",
						ids, "stops", shards_stopped_without(n, &members)));
	}
	return racks;
}

static void respond_with_nodes(struct admin_req *r)
{
	struct node *n = r->env->node;
	const struct node_table *t = node_table_get(n);
	json_t *o = json_object(), *list = json_array();
	struct node_info ni;
	unsigned id, factor = 0, moving = 0;

	node_info(n, &ni);
	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (t->rows[id].state != NODE_STATE_NONE)
			json_array_append_new(list, node_json(n, &t->rows[id], ni.id));
	if (t->epoch)
		factor = reconcile_factor(t, admin_placement_config(r->env)->replicas);
	for (uint32_t i = 0; i < node_shard_count(n); i++)
		moving += replica_report_get(n, i)->n > factor;
	admin_set_uint(o, "epoch", t->epoch);
	admin_set_uint(o, "factor", factor);
	admin_set_uint(o, "moving", moving);
	admin_set_uint(o, "at_risk", count_shards_at_risk(n, factor));
	admin_set_bool(o, "managed", controller_manages_placement(n));
	admin_set_bool(o, "automatic", admin_placement_config(r->env)->automatic);
	json_object_set_new(o, "nodes", list);
	json_object_set_new(o, "racks", racks_json(n));
	admin_ok(r, o);
}

void admin_node_list(struct admin_req *r)
{
	admin_poll_replicas(r, respond_with_nodes);
}

/* ---- node-set: a compare-and-swap update of one row of the node table -------------------- */

static bool read_text_field(struct admin_req *r, const char *name, char *out, size_t size,
			    bool (*is_valid)(const char *p, size_t n))
{
	const json_t *v = json_object_get(r->in, name);
	const char *s = json_string_value(v);
	size_t n = json_string_length(v);

	if (!v)
		return true;
	if (!s || n >= size || !is_valid(s, n)) {
		admin_fail(r, "bad-request", "\"%s\" is too long or contains an invalid character",
			   name);
		return false;
	}
	memset(out, 0, size);
	memcpy(out, s, n);
	return true;
}

/* Takes the disk ID from the request. When a node's disk is replaced, the default is the new ID,
 * which this node rejected when that node last tried to connect. */
static bool read_disk_id(struct admin_req *r, struct node_row *row, bool replace)
{
	const char *hex = json_string_value(json_object_get(r->in, "disk"));
	const uint8_t *pending = node_rejected_disk(r->env->node, row->id);

	if (hex) {
		if (hex_decode(row->disk_id, 16, hex))
			return true;
		admin_fail(r, "bad-request", "\"disk\" must be 32 hex digits");
		return false;
	}
	if (!replace)
		return true;
	if (pending) {
		memcpy(row->disk_id, pending, 16);
		return true;
	}
	admin_fail(r, "not-found",
		   "node %u has not tried to connect with a new disk: start it on the "
		   "empty disk first",
		   row->id);
	return false;
}

/* Fails the request if it would create an existing node or change a missing one. */
static bool check_existence(struct admin_req *r, unsigned id, bool exists)
{
	bool create = json_is_true(json_object_get(r->in, "create"));

	if (create && exists)
		admin_fail(r, "exists", "node %u is already in the cluster", id);
	else if (!create && !exists)
		admin_fail(r, "not-found", "the cluster has no node %u", id);
	return create != exists;
}

/* Fails the request if it would skip a decommission, or end a decommission or a cordon as a side
 * effect. */
static bool check_state_change(struct admin_req *r, unsigned id, enum node_state from,
			       enum node_state to)
{
	if (to == NODE_STATE_NONE && !node_transition_allowed(from, to)) {
		admin_fail(r, "wrong-state",
			   "cannot forget node %u: it is %s; run `quipuctl node decommission %u` "
			   "first",
			   id, node_state_name(from), id);
		return false;
	}
	if (json_is_true(json_object_get(r->in, "undrain")) && from != NODE_STATE_DRAINING &&
	    from != NODE_STATE_ACTIVE) {
		admin_fail(r, "wrong-state", "cannot undrain node %u: it is %s, not draining", id,
			   node_state_name(from));
		return false;
	}
	if (from != NODE_STATE_LEAVING || (to != NODE_STATE_CORDONED && to != NODE_STATE_DRAINING))
		return true;
	admin_fail(r, "wrong-state",
		   "cannot cordon or drain node %u: it is being decommissioned; `quipuctl node "
		   "uncordon %u` cancels that",
		   id, id);
	return false;
}

#define NODE_UPDATE_ATTEMPTS 4 /* reads of the table per request */

struct node_update {
	struct node_row row; /* the proposed command points into it */
	enum node_state previous;
	enum node_op op;
	unsigned attempts;
};

static void read_row(struct admin_req *r);

static bool apply_request_to_row(struct admin_req *r, struct node_row *row, enum node_op *op)
{
	const char *op_name = json_string_value(json_object_get(r->in, "op"));
	const char *state = json_string_value(json_object_get(r->in, "state"));
	bool replace = op_name && strcmp(op_name, "replace") == 0;
	uint64_t n = 0;

	*op = replace ? NODE_REPLACE : NODE_SET;
	if (op_name && !replace && strcmp(op_name, "set")) {
		admin_fail(r, "bad-request", "\"op\" must be \"set\" or \"replace\"");
		return false;
	}
	if (!check_existence(r, row->id, row->version))
		return false;
	if (json_object_get(r->in, "version")) {
		if (!admin_require_uint(r, "version", 0, UINT32_MAX, &n))
			return false;
		if (n != row->version) {
			admin_fail(r, "version-conflict",
				   "cannot update node %u: it was modified concurrently", row->id);
			return false;
		}
	}
	if (!row->version)
		row->state = NODE_STATE_ACTIVE;
	if (state && !parse_state(state, &row->state)) {
		admin_fail(r, "bad-request", "unknown node state \"%s\"", state);
		return false;
	}
	n = row->successor;
	if (json_object_get(r->in, "successor") &&
	    !admin_require_uint(r, "successor", 0, NODE_ID_MAX, &n))
		return false;
	row->successor = row->state == NODE_STATE_LEAVING || row->state == NODE_STATE_GONE ?
				 (uint16_t)n :
				 0;
	if (replace)
		row->state = NODE_STATE_ACTIVE;
	return read_text_field(r, "address", row->address, sizeof row->address,
			       node_address_valid) &&
	       read_text_field(r, "rack", row->rack, sizeof row->rack, rack_name_valid) &&
	       read_disk_id(r, row, replace);
}

static void explain_wrong_state(struct admin_req *r, const struct node_update *update)
{
	const struct node_row *row = &update->row;

	if (update->op == NODE_SET && !node_transition_allowed(update->previous, row->state))
		admin_fail(r, "wrong-state", "cannot change node %u from %s to %s", row->id,
			   node_state_name(update->previous), node_state_name(row->state));
	else if (row->successor)
		admin_fail(r, "wrong-state",
			   "cannot replace node %u: node %u is not another active node", row->id,
			   row->successor);
	else
		admin_fail(r, "wrong-state",
			   "cannot change the disk of node %u: only `quipuctl node replace` does "
			   "that, and only to a disk that the node has not had",
			   row->id);
}

static void on_row_written(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	bool retried = c->outcome_unknown, conflict;
	const struct node_update *update = r->state;
	struct node_set_result written;

	/* An earlier attempt may have succeeded before the cause of this rejection arose. */
	if (!err && retried && res->status && res->status != ST_EXISTS)
		err = ERR_UNKNOWN_OUTCOME;
	if (!admin_finish_call(r, err, res))
		return;
	node_table_refresh(r->env->node);
	/* Another request, or the node's registration, has changed the row since it was read. */
	conflict = res->status == ST_CHANGED || (res->status == ST_EXISTS && !retried);
	if (res->status == ST_WRONG_STATE)
		explain_wrong_state(r, update);
	else if (conflict && update->attempts < NODE_UPDATE_ATTEMPTS)
		read_row(r);
	else if (conflict)
		admin_fail_status(r, ST_CHANGED);
	else if (res->status && res->status != ST_EXISTS)
		admin_fail_status(r, res->status);
	else if (admin_decoded(r, node_set_result_get(&written, res->data, res->len)))
		admin_ok(r, json_pack("{s:I,s:s}", "version", (json_int_t)written.version,
				      "previous_state", node_state_name(update->previous)));
}

static void on_table_read(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct node_update *update = r->state;
	struct node_row *row = &update->row, stored;
	struct nodes_result table;

	if (!admin_call_succeeded(r, err, res) ||
	    !admin_decoded(r, nodes_result_get(&table, res->data, res->len)))
		return;
	if (!table.epoch) {
		admin_fail(r, "unavailable",
			   "the cluster's node table has not been created yet; retry");
		return;
	}
	while (node_row_next(&table.rows, &stored))
		if (stored.id == row->id && node_row_valid(&stored))
			*row = stored;
	update->previous = row->state;
	if (!apply_request_to_row(r, row, &update->op) ||
	    !check_state_change(r, row->id, update->previous, row->state))
		return;
	c = admin_new_call(r, on_row_written);
	if (!c)
		return;
	/* Version 0 recurs after a removal, which a retried creation could therefore undo. */
	c->at_most_once = !row->version;
	router_propose_system(
		c, 0, &(struct system_cmd){ SYSTEM_CMD_NODE_SET, .node = { update->op, *row } });
}

static void read_row(struct admin_req *r)
{
	struct node_update *update = r->state;
	struct router_call *c = admin_new_call(r, on_table_read);

	if (!c)
		return;
	update->attempts++;
	update->row = (struct node_row){ .id = update->row.id };
	c->shard = 0;
	router_query(r->env->router, c, SYSTEM_QUERY_NODES);
}

static void update_node(struct admin_req *r, uint64_t id)
{
	struct node_update *update = admin_state(r, sizeof *update);

	update->row.id = (uint16_t)id;
	read_row(r);
}

/* Removes a node from the table only if every shard is known to have no replica on it. */
static void remove_node_if_empty(struct admin_req *r)
{
	struct node *n = r->env->node;
	uint64_t id = (uint64_t)json_integer_value(json_object_get(r->in, "id"));
	unsigned leads, replicas = count_replicas(n, (unsigned)id, &leads), unknown = 0;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++)
		unknown += !replica_report_get(n, i)->known;
	if (replicas)
		admin_fail(r, "in-use",
			   "cannot forget node %" PRIu64
			   ": it still has %u replicas; run `quipuctl "
			   "node decommission %" PRIu64 " --wait` first",
			   id, replicas, id);
	else if (unknown)
		admin_fail(r, "unavailable",
			   "cannot remove the node: %u shards have no reachable leader "
			   "and may still have a replica on it",
			   unknown);
	else
		update_node(r, id);
}

void admin_node_set(struct admin_req *r)
{
	const char *state = json_string_value(json_object_get(r->in, "state"));
	uint64_t id;

	if (!admin_require_uint(r, "id", 1, NODE_ID_MAX, &id))
		return;
	if (state && strcmp(state, "none") == 0)
		admin_poll_replicas(r, remove_node_if_empty);
	else
		update_node(r, id);
}

/* ---- placement --------------------------------------------------------------------------- */

static json_t *shard_placement_json(const struct node *n, uint32_t shard)
{
	const struct shard_report *report = replica_report_get(n, shard);
	const struct replica_move *move = &node_table_get(n)->moves[shard];
	json_t *o = json_object(), *list = json_array();
	unsigned k;

	for (k = 0; k < report->n; k++) {
		json_t *m = json_object();

		admin_set_uint(m, "id", report->member[k].id);
		admin_set_bool(m, "voter", report->member[k].voter);
		admin_set_bool(m, "ready", report->member[k].ready);
		admin_set_uint(m, "match", report->member[k].match);
		json_array_append_new(list, m);
	}
	admin_set_uint(o, "shard", shard);
	admin_set_uint(o, "leader", report->known ? report->leader : 0);
	admin_set_bool(o, "busy", report->busy);
	json_object_set_new(o, "members", list);
	if (move->version)
		json_object_set_new(o, "move",
				    json_pack("{s:i,s:i}", "from", move->from, "to", move->to));
	return o;
}

static void respond_with_placement(struct admin_req *r)
{
	struct node *n = r->env->node;
	json_t *list = json_array();
	uint64_t first = 0, last = node_shard_count(n) - 1, i;

	if (json_object_get(r->in, "shard"))
		first = last = (uint64_t)json_integer_value(json_object_get(r->in, "shard"));
	for (i = first; i <= last; i++)
		json_array_append_new(list, shard_placement_json(n, (uint32_t)i));
	admin_ok(r, json_pack("{s:I,s:o}", "epoch", (json_int_t)node_table_get(n)->epoch, "shards",
			      list));
}

void admin_placement(struct admin_req *r)
{
	uint64_t shard;

	if (!json_object_get(r->in, "shard") ||
	    admin_require_uint(r, "shard", 0, node_shard_count(r->env->node) - 1, &shard))
		admin_poll_replicas(r, respond_with_placement);
}

/* ---- plan -------------------------------------------------------------------------------- */

void admin_collect_step(void *arg, const struct placement_step *s)
{
	struct admin_steps *steps = arg;
	json_t *o;

	if (steps->transfers_only && s->op != PLACEMENT_TRANSFER)
		return;
	steps->total++;
	if (json_array_size(steps->list) >= steps->max)
		return;
	o = json_object();
	admin_set_string(o, "op", placement_op_name(s->op));
	admin_set_uint(o, "shard", s->shard);
	admin_set_uint(o, "node", s->node);
	admin_set_uint(o, "from", s->from);
	admin_set_string(o, "reason", s->reason);
	json_array_append_new(steps->list, o);
}

uint64_t admin_planner_input(struct admin_req *r, const struct node_table *t, struct node_set up,
			     struct placement_cluster *cluster)
{
	struct node *n = r->env->node;
	uint64_t unknown = 0;
	uint32_t i;

	memset(cluster, 0, sizeof *cluster);
	cluster->n_shards = node_shard_count(n);
	cluster->shard = xcalloc(cluster->n_shards, sizeof *cluster->shard);
	for (i = 0; i < cluster->n_shards; i++) {
		struct placement_shard *s = &cluster->shard[i];

		unknown += !reconcile_shard(s, replica_report_get(n, i));
		s->held = t->moves[i].version;
		/* The controller abandons a move whose target stops being active too early. */
		if (t->rows[t->moves[i].to].state == NODE_STATE_ACTIVE ||
		    placement_find_replica(s, t->moves[i].to) >= 0) {
			s->from = t->moves[i].from;
			s->to = t->moves[i].to;
		}
	}
	reconcile_nodes(cluster, t, up, controller_ineligible_nodes(n),
			admin_placement_config(r->env)->replicas);
	return unknown;
}

void admin_respond_with_plan(struct admin_req *r, json_t *plan)
{
	const struct node_table *t = node_table_get(r->env->node);
	struct node_set reachable = node_reachable_set(r->env->node);
	json_t *down = json_array();

	for (unsigned id = 1; id < NODE_ID_LIMIT; id++)
		if (t->rows[id].state == NODE_STATE_ACTIVE && !node_set_has(&reachable, id))
			json_array_append_new(down, json_integer(id));
	json_object_set_new(plan, "down", down);
	admin_ok(r, plan);
}

/* Applies the request's hypothetical node change to `t`, a copy of the node table. A new node
 * is assumed to be up. */
static bool apply_hypothetical_change(struct admin_req *r, struct node_table *t,
				      struct node_set *up)
{
	const char *state = json_string_value(json_object_get(r->in, "state"));
	uint64_t id, successor = 0;
	struct node_row *row;

	if (!json_object_get(r->in, "id"))
		return true;
	if (!admin_require_uint(r, "id", 1, NODE_ID_MAX, &id))
		return false;
	row = &t->rows[id];
	row->id = (uint16_t)id;
	if (!check_existence(r, row->id, row->state != NODE_STATE_NONE))
		return false;
	if (row->state == NODE_STATE_NONE)
		node_set_add(up, id);
	if (!parse_state(state, &row->state)) {
		admin_fail(r, "bad-request", "\"state\" must be a node state, such as \"active\"");
		return false;
	}
	if (!check_state_change(r, row->id, node_table_get(r->env->node)->rows[id].state,
				row->state))
		return false;
	if (json_object_get(r->in, "successor") &&
	    !admin_require_uint(r, "successor", 0, NODE_ID_MAX, &successor))
		return false;
	if (successor && (successor == id || t->rows[successor].state != NODE_STATE_ACTIVE)) {
		admin_fail(r, "bad-request",
			   "node %u cannot replace node %u: it must be another active node",
			   (unsigned)successor, row->id);
		return false;
	}
	row->successor = (uint16_t)successor;
	row->version = t->epoch + 1;
	return read_text_field(r, "rack", row->rack, sizeof row->rack, rack_name_valid);
}

static json_t *stuck_json(const struct placement_plan *p)
{
	const unsigned max = sizeof p->stuck / sizeof p->stuck[0];
	json_t *list = json_array();
	unsigned i;

	for (i = 0; i < p->n_stuck && i < max; i++)
		json_array_append_new(list,
				      json_pack("{s:I,s:s}", "shard", (json_int_t)p->stuck[i].shard,
						"reason", p->stuck[i].reason));
	return list;
}

/* Removes the replicas that their nodes have lost from the model, as the controller will, so that
 * the plan includes their reconstruction. */
static void plan_lost_replicas(const struct node *n, struct placement_cluster *cluster,
			       struct admin_steps *steps)
{
	struct placement_step step = { .op = PLACEMENT_REMOVE };

	for (; step.shard < cluster->n_shards; step.shard++) {
		const struct placement_shard *s = &cluster->shard[step.shard];
		unsigned k = s->n;

		while (k--) {
			step.node = s->replica[k].node;
			if (step.node == s->leader ||
			    !replica_report_missing(n, step.node, step.shard))
				continue;
			snprintf(step.reason, sizeof step.reason, "node %u has lost its replica",
				 step.node);
			placement_apply(cluster, &step);
			admin_collect_step(steps, &step);
		}
	}
}

static void respond_with_plan(struct admin_req *r)
{
	struct node *n = r->env->node;
	struct node_table *t = xmalloc(sizeof *t);
	struct placement_cluster cluster;
	struct admin_steps steps = { .max = STEPS_SHOWN };
	struct placement_plan last = { 0 };
	struct node_set up = node_reachable_set(n);
	uint64_t unknown;
	json_t *o;

	*t = *node_table_get(n);
	if ((json_object_get(r->in, "max") &&
	     !admin_require_uint(r, "max", 0, STEPS_SHOWN_MAX, &steps.max)) ||
	    !apply_hypothetical_change(r, t, &up)) {
		free(t);
		return;
	}
	steps.list = json_array();
	unknown = admin_planner_input(r, t, up, &cluster);
	if (t->epoch && reconcile_is_managed(t, admin_placement_config(r->env)->replicas)) {
		plan_lost_replicas(n, &cluster, &steps);
		reconcile_dry_run(&cluster,
				  admin_placement_config(r->env)->automatic ? RECONCILE_ALL :
									      RECONCILE_REQUIRED,
				  admin_collect_step, &steps, &last);
	} else {
		leader_balancer_dry_run(&cluster, admin_collect_step, &steps);
	}
	o = json_object();
	admin_set_uint(o, "total", steps.total);
	admin_set_uint(o, "stuck", last.n_stuck);
	admin_set_uint(o, "unknown", unknown);
	json_object_set_new(o, "steps", steps.list);
	json_object_set_new(o, "blocked", stuck_json(&last));
	free(cluster.shard);
	free(t);
	admin_respond_with_plan(r, o);
}

static void poll_for_plan(struct admin_req *r)
{
	admin_poll_replicas(r, respond_with_plan);
}

void admin_plan(struct admin_req *r)
{
	if (json_object_get(r->in, "id")) /* the dry run of a node change */
		admin_read_node_table(r, poll_for_plan);
	else
		poll_for_plan(r);
}
