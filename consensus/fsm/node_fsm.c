/* Applies changes to the node table, which the metadata shard stores as one row per node.
 *
 * Each change is a compare-and-set on the row's version. The new version is the table's epoch,
 * which every change increments, so versions are never reused. Row 0 holds that epoch. */
#include "consensus/fsm/fsm_impl.h"

#include <string.h>

/* Byte offsets of the fields in a node's row. NODE_ROW is the size of the row. */
enum node_row_layout {
	N_VERSION = 0,	      /* u64 */
	N_SINCE = 8,	      /* u64, Unix ms of the last state change */
	N_DISK = 16,	      /* 16 bytes, disk ID; zeros if not yet known */
	N_PREVIOUS_DISK = 32, /* 16 bytes, ID of the replaced disk */
	N_STATE = 48,	      /* u8, enum node_state */
	N_REPLACED = 49,      /* u8, 1 if the disk was ever replaced */
	N_SUCCESSOR = 50,     /* u16, node that should take over the replicas, or 0 */
	N_RACK = 56,	      /* 32 bytes, zero-padded */
	N_ADDRESS = 88,	      /* 304 bytes, zero-padded */
	NODE_ROW = 392,
};
_Static_assert(N_ADDRESS - N_RACK >= NODE_RACK_MAX,
	       "the longest rack name must fit into its field");
_Static_assert(NODE_ROW - N_ADDRESS >= NODE_ADDRESS_MAX,
	       "the longest address must fit into its field");

/* Byte offsets of the fields in row 0. NODES_ROW is the size of the row. */
enum nodes_row {
	NS_EPOCH = 0,		/* u64 */
	NS_BOOTSTRAP_NODES = 8, /* u64, one bit per node ID */
	NODES_ROW = 16,
};

static uint8_t *node_row(struct fsm *m, uint64_t id)
{
	uint64_t key = __builtin_bswap64(id);
	uint32_t len;

	return row_get(m->store, SYSTEM_TABLE_NODE, &key, 8, &len);
}

uint64_t fsm_node_table_epoch(struct fsm *m, uint64_t *bootstrap_nodes)
{
	uint8_t *header = node_row(m, 0);

	*bootstrap_nodes = header ? get_u64(header + NS_BOOTSTRAP_NODES) : 0;
	return header ? get_u64(header + NS_EPOCH) : 0;
}

static bool is_zero(const uint8_t disk[16])
{
	static const uint8_t none[16];

	return memcmp(disk, none, 16) == 0;
}

bool fsm_get_node(struct fsm *m, uint16_t id, struct node_row *out)
{
	const uint8_t *row = node_row(m, id);

	if (!row)
		return false;
	memset(out, 0, sizeof *out);
	out->id = id;
	out->state = (enum node_state)row[N_STATE];
	out->successor = get_u16(row + N_SUCCESSOR);
	memcpy(out->disk_id, row + N_DISK, 16);
	out->replaced = row[N_REPLACED];
	out->version = get_u64(row + N_VERSION);
	out->since_ms = get_u64(row + N_SINCE);
	memcpy(out->rack, row + N_RACK, NODE_RACK_MAX);
	memcpy(out->address, row + N_ADDRESS, NODE_ADDRESS_MAX);
	return true;
}

static enum node_state state_of(struct fsm *m, uint64_t id)
{
	const uint8_t *row = node_row(m, id);

	return row ? (enum node_state)row[N_STATE] : NODE_STATE_NONE;
}

/* Only NODE_REPLACE can change a recorded disk ID, and not back to the previous one. */
static bool disk_allowed(const struct cmd_node *c, const uint8_t *row)
{
	static const uint8_t none[16];
	const uint8_t *disk = row ? row + N_DISK : none;

	if (c->op == NODE_REPLACE)
		return row && !is_zero(c->disk_id) && memcmp(c->disk_id, disk, 16) &&
		       memcmp(c->disk_id, row + N_PREVIOUS_DISK, 16);
	return is_zero(disk) || memcmp(c->disk_id, disk, 16) == 0;
}

static bool successor_allowed(struct fsm *m, const struct cmd_node *c)
{
	if (!c->successor)
		return true;
	return (c->state == NODE_STATE_LEAVING || c->state == NODE_STATE_GONE) &&
	       c->successor != c->id && state_of(m, c->successor) == NODE_STATE_ACTIVE;
}

/* Increments and returns the table's epoch. Also records bootstrap_id, unless it is 0. */
static uint64_t raise_epoch(struct fsm *m, uint64_t bootstrap_id)
{
	const uint64_t key = 0;
	uint8_t *header = node_row(m, 0);
	uint64_t epoch;

	if (!header)
		header = row_put(m->store, SYSTEM_TABLE_NODE, &key, 8, NODES_ROW);
	epoch = get_u64(header + NS_EPOCH) + 1;
	put_u64(header + NS_EPOCH, epoch);
	if (bootstrap_id)
		put_u64(header + NS_BOOTSTRAP_NODES,
			get_u64(header + NS_BOOTSTRAP_NODES) | 1ull << bootstrap_id);
	row_dirty(m->store, header);
	return epoch;
}

static void write_node_row(struct fsm *m, const struct cmd_node *c, uint64_t version)
{
	uint64_t key = __builtin_bswap64((uint64_t)c->id);
	uint8_t *row = node_row(m, c->id);

	if (!row) {
		row = row_put(m->store, SYSTEM_TABLE_NODE, &key, 8, NODE_ROW);
		memset(row, 0, NODE_ROW); /* the ID may have been used before */
		put_u64(row + N_SINCE, m->time_ms);
	}
	if (row[N_STATE] != (uint8_t)c->state)
		put_u64(row + N_SINCE, m->time_ms);
	if (c->op == NODE_REPLACE) {
		memcpy(row + N_PREVIOUS_DISK, row + N_DISK, 16);
		row[N_REPLACED] = 1;
	}
	put_u64(row + N_VERSION, version);
	memcpy(row + N_DISK, c->disk_id, 16);
	row[N_STATE] = (uint8_t)c->state;
	put_u16(row + N_SUCCESSOR, c->successor);
	memset(row + N_RACK, 0, NODE_ROW - N_RACK);
	memcpy(row + N_RACK, c->rack, c->rack_len);
	memcpy(row + N_ADDRESS, c->address, c->address_len);
	row_dirty(m->store, row);
}

int node_fsm_apply(struct fsm *m, const struct cmd_node *c, struct node_set_result *r)
{
	uint8_t *row;
	enum node_state old_state;
	uint64_t version, bootstrap_nodes, key = __builtin_bswap64((uint64_t)c->id);

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	row = node_row(m, c->id);
	old_state = row ? (enum node_state)row[N_STATE] : NODE_STATE_NONE;
	version = row ? get_u64(row + N_VERSION) : 0;
	r->version = version;
	if (c->op == NODE_BOOTSTRAP) {
		/* A bootstrap node is added only once, even if it is removed later. */
		fsm_node_table_epoch(m, &bootstrap_nodes);
		if (bootstrap_nodes >> c->id & 1)
			return FSM_EXISTS;
		if (row) {
			raise_epoch(m, c->id);
			m->nodes_changed = true;
			return FSM_EXISTS;
		}
	}
	if (version != c->expect)
		return FSM_CHANGED;
	if (c->op != NODE_SET && c->state != NODE_STATE_ACTIVE)
		return FSM_BAD_REQUEST;
	if (c->op == NODE_REPLACE) {
		if (!row)
			return FSM_NOT_FOUND;
	} else if (!node_transition_allowed(old_state, c->state)) {
		return row ? FSM_WRONG_STATE : FSM_NOT_FOUND;
	}
	if (c->state == NODE_STATE_NONE) {
		raise_epoch(m, 0);
		row_del(m->store, SYSTEM_TABLE_NODE, &key, 8);
		r->version = 0;
		m->nodes_changed = true;
		return FSM_OK;
	}
	row = node_row(m, c->id);
	if (!disk_allowed(c, row) || !successor_allowed(m, c))
		return FSM_WRONG_STATE;
	r->version = raise_epoch(m, c->op == NODE_BOOTSTRAP ? c->id : 0);
	write_node_row(m, c, r->version);
	m->nodes_changed = true;
	return FSM_OK;
}

int node_fsm_query(struct fsm *m, struct buf *out)
{
	struct buf rows = BUF_INIT;
	struct nodes_result r;
	struct node_row node;

	if (m->shard != 0)
		return FSM_BAD_REQUEST;
	r.epoch = fsm_node_table_epoch(m, &r.bootstrap_nodes);
	for (uint16_t id = 1; id <= NODE_ID_MAX; id++)
		if (fsm_get_node(m, id, &node))
			node_row_encode(&rows, &node);
	r.rows = buf_bytes(&rows);
	nodes_result_put(out, &r);
	buf_release(&rows);
	return FSM_OK;
}
