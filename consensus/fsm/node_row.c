/* Validates and encodes the rows of the node table, which is the replicated list of the cluster's
 * nodes. A row holds one node's ID, peer address, rack, lifecycle state and disk ID (the random
 * identifier of its data directory). */
#include "consensus/fsm/node_row.h"

#include <string.h>

bool node_address_valid(const char *p, size_t n)
{
	size_t i;

	if (n > NODE_ADDRESS_MAX)
		return false;
	for (i = 0; i < n; i++)
		if (p[i] <= ' ' || p[i] > '~' || p[i] == '"' || p[i] == '\\')
			return false;
	return true;
}

static bool is_rack_char(char c)
{
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
	       c == '.' || c == '_' || c == '-';
}

bool node_rack_valid(const char *p, size_t n)
{
	size_t i;

	if (n > NODE_RACK_MAX)
		return false;
	for (i = 0; i < n; i++)
		if (!is_rack_char(p[i]))
			return false;
	return true;
}

bool node_row_has_disk(const struct node_row *row)
{
	static const uint8_t zero_id[16];

	return memcmp(row->disk_id, zero_id, 16) != 0;
}

bool node_transition_allowed(enum node_state from, enum node_state to)
{
	/* A gone node returns only through NODE_REPLACE, because its old disk must never vote
	 * again. A leaving node may still be reactivated. */
	static const uint8_t allowed[NODE_STATE_COUNT] = {
		[NODE_STATE_NONE] = 1 << NODE_STATE_ACTIVE | 1 << NODE_STATE_CORDONED,
		[NODE_STATE_ACTIVE] = 1 << NODE_STATE_ACTIVE | 1 << NODE_STATE_CORDONED |
				      1 << NODE_STATE_DRAINING | 1 << NODE_STATE_LEAVING |
				      1 << NODE_STATE_GONE,
		[NODE_STATE_CORDONED] = 1 << NODE_STATE_ACTIVE | 1 << NODE_STATE_CORDONED |
					1 << NODE_STATE_DRAINING | 1 << NODE_STATE_LEAVING |
					1 << NODE_STATE_GONE,
		[NODE_STATE_DRAINING] = 1 << NODE_STATE_ACTIVE | 1 << NODE_STATE_CORDONED |
					1 << NODE_STATE_DRAINING | 1 << NODE_STATE_LEAVING |
					1 << NODE_STATE_GONE,
		[NODE_STATE_LEAVING] = 1 << NODE_STATE_ACTIVE | 1 << NODE_STATE_CORDONED |
				       1 << NODE_STATE_DRAINING | 1 << NODE_STATE_LEAVING |
				       1 << NODE_STATE_GONE | 1 << NODE_STATE_NONE,
		[NODE_STATE_GONE] = 1 << NODE_STATE_GONE | 1 << NODE_STATE_NONE,
	};

	return (unsigned)from < NODE_STATE_COUNT && (unsigned)to < NODE_STATE_COUNT &&
	       allowed[from] >> to & 1;
}

void node_row_encode(struct buf *out, const struct node_row *row)
{
	buf_varint(out, row->id);
	buf_u8(out, (uint8_t)row->state);
	buf_varint(out, row->successor);
	buf_u8(out, row->replaced);
	buf_put(out, row->disk_id, 16);
	buf_varint(out, row->version);
	buf_varint(out, row->since_ms);
	buf_lv(out, row->address, strlen(row->address));
	buf_lv(out, row->rack, strlen(row->rack));
}

int node_row_decode(struct node_row *row, struct cursor *c)
{
	const uint8_t *disk, *p;
	uint8_t replaced;
	size_t n;

	memset(row, 0, sizeof *row);
	row->id = (uint16_t)cursor_varint_max(c, NODE_ID_MAX);
	row->state = (enum node_state)cursor_u8(c);
	row->successor = (uint16_t)cursor_varint_max(c, NODE_ID_MAX);
	replaced = cursor_u8(c);
	row->replaced = replaced;
	disk = cursor_bytes(c, 16);
	if (disk)
		memcpy(row->disk_id, disk, 16);
	row->version = cursor_varint(c);
	row->since_ms = cursor_varint(c);
	p = cursor_lv(c, NODE_ADDRESS_MAX, &n);
	c->bad |= !node_address_valid((const char *)p, n);
	if (n && !c->bad)
		memcpy(row->address, p, n);
	p = cursor_lv(c, NODE_RACK_MAX, &n);
	c->bad |= !node_rack_valid((const char *)p, n);
	if (n && !c->bad)
		memcpy(row->rack, p, n);
	c->bad |= !row->id || row->state == NODE_STATE_NONE ||
		  (unsigned)row->state >= NODE_STATE_COUNT || replaced > 1 || !row->version;
	return c->bad ? ERR_FORMAT : 0;
}

const char *node_state_name(enum node_state s)
{
	static const char *const names[NODE_STATE_COUNT] = {
		"none", "active", "cordoned", "draining", "leaving", "gone",
	};

	return (unsigned)s < NODE_STATE_COUNT ? names[s] : "?";
}
