/* Validates the rows of the node table, which is the replicated list of the cluster's
 * nodes. A row holds one node's ID, peer address, rack, lifecycle state and disk ID (the random
 * identifier of its data directory). */
#include "consensus/fsm/node_row.h"
#include "consensus/fsm/cmd.h"

#include <string.h>

#define TABLE "consensus/fsm/node_row.tbl"
#include "base/codec/schema_define.inc"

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

bool node_row_has_disk(const struct node_row *row)
{
	static const uint8_t zero_id[16];

	return memcmp(row->disk_id, zero_id, 16) != 0;
}

bool node_row_same_identity(const struct node_row *a, const struct node_row *b)
{
	return !memcmp(a->disk_id, b->disk_id, 16) && !strcmp(a->address, b->address) &&
	       !strcmp(a->rack, b->rack);
}

bool node_transition_allowed(enum node_state from, enum node_state to)
{
	if ((unsigned)from >= NODE_STATE_COUNT || (unsigned)to >= NODE_STATE_COUNT)
		return false;
	if (from == NODE_STATE_NONE)
		return to == NODE_STATE_ACTIVE || to == NODE_STATE_CORDONED;
	if (to == NODE_STATE_NONE)
		return from == NODE_STATE_LEAVING || from == NODE_STATE_GONE;
	/* A gone node returns only through NODE_REPLACE, because its old disk must never vote
	 * again. A leaving node may still be reactivated. */
	return from != NODE_STATE_GONE || to == NODE_STATE_GONE;
}

bool node_row_valid(const struct node_row *row)
{
	return node_address_valid(row->address, strlen(row->address)) &&
	       rack_name_valid(row->rack, strlen(row->rack));
}

const char *node_state_name(enum node_state s)
{
	static const char *const names[NODE_STATE_COUNT] = {
		"none", "active", "cordoned", "draining", "leaving", "gone",
	};

	return (unsigned)s < NODE_STATE_COUNT ? names[s] : "?";
}
