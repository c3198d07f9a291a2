/* Applies changes to the node table, which the metadata shard stores as one row per node.
 *
 * The command that creates the cluster adds all bootstrap nodes, so the table never lists only some
 * of them. Their rows get the versions 1 to N, by which reconcile.c recognizes an unchanged one.
 * Each later change is a compare-and-set on the row's version. The new version is the table's
 * epoch, which every change increments, so versions are never reused. Row 0 holds that epoch.
 *
 * The revoked certificates and the requested replica moves share the epoch, so that they reach
 * every node with the table. */
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/restriction.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define MOVE_ROW(shard) (NODE_ID_LIMIT + (uint64_t)(shard))

/* Row 0 of the table. */
struct nodes_row {
	uint64_t epoch;
	uint64_t bootstrap_nodes; /* one bit per node ID */
	uint64_t original_replicas;
} PACKED;

static struct nodes_row load_header(struct fsm *m)
{
	const struct nodes_row *header = row_get_id(m->store, SYSTEM_TABLE_NODE, 0, NULL);

	return header ? *header : (struct nodes_row){ 0 };
}

/* Yields zeros, and thus NODE_STATE_NONE, if the node has no row. */
static struct stored_node load_node(struct fsm *m, uint16_t id)
{
	struct stored_node node;
	uint32_t len;
	const uint8_t *value = row_get_id(m->store, SYSTEM_TABLE_NODE, id, &len);

	return value && stored_node_get(&node, value, len) ? node : (struct stored_node){ 0 };
}

bool fsm_get_node(struct fsm *m, uint16_t id, struct node_row *out)
{
	*out = load_node(m, id).row;
	return out->state != NODE_STATE_NONE;
}

/* Only NODE_REPLACE can change a recorded disk ID, and not back to the previous one. */
static bool disk_allowed(const struct cmd_node *c, const struct stored_node *old)
{
	bool same = memcmp(c->row.disk_id, old->row.disk_id, 16) == 0;

	if (c->op == NODE_REPLACE)
		return node_row_has_disk(&c->row) && !same &&
		       memcmp(c->row.disk_id, old->previous_disk_id, 16);
	return same || !node_row_has_disk(&old->row);
}

/* A departing node can change its address even if its successor is no longer active. */
static bool successor_allowed(struct fsm *m, const struct node_row *row, const struct node_row *old)
{
	if (!row->successor || (row->successor == old->successor && row->state == old->state))
		return true;
	return (row->state == NODE_STATE_LEAVING || row->state == NODE_STATE_GONE) &&
	       row->successor != row->id &&
	       load_node(m, row->successor).row.state == NODE_STATE_ACTIVE;
}

/* Increments and returns the table's epoch. */
static uint64_t raise_epoch(struct fsm *m)
{
	struct nodes_row *header = row_put_id(m->store, SYSTEM_TABLE_NODE, 0, sizeof *header);

	m->nodes_changed = true;
	return ++header->epoch;
}

static void save_node(struct fsm *m, const struct cmd_node *c, const struct stored_node *old,
		      uint64_t version)
{
	struct stored_node node = { .row = c->row };
	struct buf value = BUF_INIT;
	bool replace = c->op == NODE_REPLACE;

	node.row.version = version;
	node.row.since_ms = c->row.state == old->row.state ? old->row.since_ms : m->time_ms;
	node.row.replaced = replace || old->row.replaced;
	memcpy(node.previous_disk_id, replace ? old->row.disk_id : old->previous_disk_id, 16);
	stored_node_put(&value, &node);
	memcpy(row_put_id(m->store, SYSTEM_TABLE_NODE, c->row.id, (uint32_t)value.len), value.data,
	       value.len);
	buf_release(&value);
}

static void add_bootstrap_node(struct fsm *m, const struct bootstrap_node *node)
{
	struct cmd_node c = { NODE_SET, { .id = node->id, .state = NODE_STATE_ACTIVE } };
	struct nodes_row *header;

	memcpy(c.row.address, node->address, sizeof c.row.address);
	save_node(m, &c, &(struct stored_node){ 0 }, raise_epoch(m));
	header = row_put_id(m->store, SYSTEM_TABLE_NODE, 0, sizeof *header);
	header->bootstrap_nodes |= 1ull << node->id;
}

void node_fsm_create(struct fsm *m, struct bytes nodes)
{
	struct bootstrap_node node;

	while (bootstrap_node_next(&nodes, &node))
		add_bootstrap_node(m, &node);
}

/* Compares the fields that a command sets. */
static bool already_applied(const struct node_row *wanted, const struct node_row *stored)
{
	if (wanted->state != stored->state)
		return false;
	return wanted->state == NODE_STATE_NONE ||
	       (wanted->successor == stored->successor && node_row_same_identity(wanted, stored));
}

int node_fsm_apply(struct fsm *m, const struct cmd_node *c, struct node_set_result *r)
{
	struct stored_node old = load_node(m, c->row.id);
	bool exists = old.row.state != NODE_STATE_NONE;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	r->version = old.row.version;
	if (old.row.version != c->row.version)
		return already_applied(&c->row, &old.row) ? FSM_EXISTS : FSM_CHANGED;
	if (c->op != NODE_SET && c->row.state != NODE_STATE_ACTIVE)
		return FSM_BAD_REQUEST;
	if (c->op == NODE_REPLACE) {
		if (!exists)
			return FSM_NOT_FOUND;
	} else if (!node_transition_allowed(old.row.state, c->row.state)) {
		return exists ? FSM_WRONG_STATE : FSM_NOT_FOUND;
	}
	if (c->row.state == NODE_STATE_NONE) {
		raise_epoch(m);
		row_del_id(m->store, SYSTEM_TABLE_NODE, c->row.id);
		r->version = 0;
		return FSM_OK;
	}
	if (!disk_allowed(c, &old) || !successor_allowed(m, &c->row, &old.row))
		return FSM_WRONG_STATE;
	r->version = raise_epoch(m);
	save_node(m, c, &old, r->version);
	return FSM_OK;
}

unsigned node_default_replicas(uint64_t bootstrap_nodes, unsigned original_replicas)
{
	unsigned n = (unsigned)__builtin_popcountll(bootstrap_nodes);

	return original_replicas ? original_replicas : n > 1 ? n : 3;
}

void fsm_reset_node_table(struct fsm *m, uint64_t bootstrap_nodes)
{
	struct nodes_row old = load_header(m), *header;

	for (uint64_t row = 0; row < MOVE_ROW(SHARDS_MAX); row++)
		if (row_get_id(m->store, SYSTEM_TABLE_NODE, row, NULL))
			row_del_id(m->store, SYSTEM_TABLE_NODE, row);
	for (uint16_t id = 1; id <= BOOTSTRAP_ID_MAX; id++)
		if (node_mask_has(bootstrap_nodes, id))
			add_bootstrap_node(m, &(struct bootstrap_node){ .id = id });
	header = row_put_id(m->store, SYSTEM_TABLE_NODE, 0, sizeof *header);
	header->original_replicas = node_default_replicas(old.bootstrap_nodes,
							  (unsigned)old.original_replicas);
}

/* Returns a LIST of revoked_cert, which is valid until the next access to the store. */
static struct bytes load_revoked(struct fsm *m)
{
	struct stored_revocations list;
	uint32_t len;
	const uint8_t *value = row_get(m->store, SYSTEM_TABLE_META, "revoked", 7, &len);

	return value && stored_revocations_get(&list, value, len) ? list.certs :
								    (struct bytes){ 0 };
}

static void save_revoked(struct fsm *m, const struct buf *certs)
{
	struct buf value = BUF_INIT;

	stored_revocations_put(&value, &(struct stored_revocations){ buf_bytes(certs) });
	if (certs->len)
		memcpy(row_put(m->store, SYSTEM_TABLE_META, "revoked", 7, (uint32_t)value.len),
		       value.data, value.len);
	else
		row_del(m->store, SYSTEM_TABLE_META, "revoked", 7);
	buf_release(&value);
	raise_epoch(m);
}

static void record_revocation(struct fsm *m, const struct cmd_revoke *c)
{
	struct restriction r = { 0 };

	snprintf(r.subject, sizeof r.subject, "revocation of %s", c->name);
	for (char *p = r.subject; *p; p++)
		*p = (char)tolower((unsigned char)*p);
	restriction_record_system(m, r, &(struct system_cmd){ SYSTEM_CMD_REVOKE, .revoke = *c });
}

int node_fsm_revoke(struct fsm *m, const struct cmd_revoke *c)
{
	struct buf certs = BUF_INIT;
	struct revoked_cert cert;
	unsigned n = 0;
	bool listed = false;
	int status = FSM_OK;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	if (!load_header(m).epoch)
		return FSM_WRONG_STATE;
	for (struct bytes old = load_revoked(m); revoked_cert_next(&old, &cert); n++) {
		if (strcasecmp(cert.name, c->name) == 0)
			listed = true;
		else
			revoked_cert_put(&certs, &cert);
	}
	if (listed != c->reinstate) {
		status = listed ? FSM_EXISTS : FSM_NOT_FOUND;
	} else if (!c->reinstate && n == REVOKED_CERTS_MAX) {
		status = FSM_HELD;
	} else if (!c->reinstate) {
		cert.since_ms = m->time_ms;
		memcpy(cert.name, c->name, sizeof cert.name);
		revoked_cert_put(&certs, &cert);
	}
	if (status == FSM_OK) {
		save_revoked(m, &certs);
		record_revocation(m, c);
	}
	buf_release(&certs);
	return status;
}

/* Yields zeros if the shard has no request. */
static struct replica_move load_move(struct fsm *m, uint32_t shard)
{
	struct replica_move move;
	uint32_t len;
	const uint8_t *value = row_get_id(m->store, SYSTEM_TABLE_NODE, MOVE_ROW(shard), &len);

	return value && replica_move_get(&move, value, len) ? move : (struct replica_move){ 0 };
}

int node_fsm_set_move(struct fsm *m, const struct replica_move *c)
{
	struct replica_move old = load_move(m, c->shard), move = *c;
	struct buf value = BUF_INIT;
	bool deletes = !c->from && !c->to;

	if (m->shard != 0 || c->shard >= fsm_shard_count(m))
		return FSM_BAD_REQUEST;
	if (old.version && old.version != c->version)
		return old.from == c->from && old.to == c->to ? FSM_EXISTS : FSM_CHANGED;
	if (deletes && !old.version)
		return FSM_NOT_FOUND;
	if (!deletes && (!c->from || !c->to || c->from == c->to))
		return FSM_BAD_REQUEST;
	move.version = raise_epoch(m);
	if (deletes) {
		row_del_id(m->store, SYSTEM_TABLE_NODE, MOVE_ROW(c->shard));
		return FSM_OK;
	}
	replica_move_put(&value, &move);
	memcpy(row_put_id(m->store, SYSTEM_TABLE_NODE, MOVE_ROW(c->shard), (uint32_t)value.len),
	       value.data, value.len);
	buf_release(&value);
	return FSM_OK;
}

int node_fsm_query(struct fsm *m, struct buf *out)
{
	struct buf rows = BUF_INIT, moves = BUF_INIT;
	struct nodes_row header;
	struct nodes_result r;
	struct node_row node;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	header = load_header(m);
	r.epoch = header.epoch;
	r.bootstrap_nodes = header.bootstrap_nodes;
	r.original_replicas = (uint32_t)header.original_replicas;
	for (uint16_t id = 1; id <= NODE_ID_MAX; id++)
		if (fsm_get_node(m, id, &node))
			node_row_put(&rows, &node);
	for (uint32_t shard = 0, n = fsm_shard_count(m); shard < n; shard++) {
		struct replica_move move = load_move(m, shard);

		if (move.version)
			replica_move_put(&moves, &move);
	}
	r.rows = buf_bytes(&rows);
	r.moves = buf_bytes(&moves);
	r.revoked = load_revoked(m);
	nodes_result_put(out, &r);
	buf_release(&moves);
	buf_release(&rows);
	return FSM_OK;
}
