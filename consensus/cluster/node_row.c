/* Validation and encoding of node table rows. */
#include "consensus/cluster/node_row.h"

#include <string.h>

bool member_address_ok(const char *p, size_t n)
{
	size_t i;

	if (n > MEMBER_ADDRESS_MAX)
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

bool member_rack_ok(const char *p, size_t n)
{
	size_t i;

	if (n > PLACE_RACK_MAX)
		return false;
	for (i = 0; i < n; i++)
		if (!is_rack_char(p[i]))
			return false;
	return true;
}

bool member_has_disk(const struct member *row)
{
	static const uint8_t zero_id[16];

	return memcmp(row->disk_id, zero_id, 16) != 0;
}

bool member_may_become(enum place_state from, enum place_state to)
{
	/* A gone node returns only through NODE_REPLACE, because its old disk must never vote
	 * again. A leaving node may still be reactivated. */
	static const uint8_t allowed[PLACE_STATES] = {
		[PLACE_NONE] = 1 << PLACE_ACTIVE | 1 << PLACE_CORDONED,
		[PLACE_ACTIVE] = 1 << PLACE_ACTIVE | 1 << PLACE_CORDONED | 1 << PLACE_DRAINING |
				 1 << PLACE_LEAVING | 1 << PLACE_GONE,
		[PLACE_CORDONED] = 1 << PLACE_ACTIVE | 1 << PLACE_CORDONED | 1 << PLACE_DRAINING |
				   1 << PLACE_LEAVING | 1 << PLACE_GONE,
		[PLACE_DRAINING] = 1 << PLACE_ACTIVE | 1 << PLACE_CORDONED | 1 << PLACE_DRAINING |
				   1 << PLACE_LEAVING | 1 << PLACE_GONE,
		[PLACE_LEAVING] = 1 << PLACE_ACTIVE | 1 << PLACE_CORDONED | 1 << PLACE_DRAINING |
				  1 << PLACE_LEAVING | 1 << PLACE_GONE | 1 << PLACE_NONE,
		[PLACE_GONE] = 1 << PLACE_GONE | 1 << PLACE_NONE,
	};

	return (unsigned)from < PLACE_STATES && (unsigned)to < PLACE_STATES &&
	       allowed[from] >> to & 1;
}

void member_put(struct buf *out, const struct member *row)
{
	buf_u8(out, row->id);
	buf_u8(out, (uint8_t)row->state);
	buf_u8(out, row->successor);
	buf_u8(out, row->replaced);
	buf_put(out, row->disk_id, 16);
	buf_varint(out, row->version);
	buf_varint(out, row->since_ms);
	buf_lv(out, row->address, strlen(row->address));
	buf_lv(out, row->rack, strlen(row->rack));
}

int member_get(struct member *row, struct cursor *c)
{
	const uint8_t *disk, *p;
	uint8_t replaced;
	size_t n;

	memset(row, 0, sizeof *row);
	row->id = cursor_u8(c);
	row->state = (enum place_state)cursor_u8(c);
	row->successor = cursor_u8(c);
	replaced = cursor_u8(c);
	row->replaced = replaced;
	disk = cursor_bytes(c, 16);
	if (disk)
		memcpy(row->disk_id, disk, 16);
	row->version = cursor_varint(c);
	row->since_ms = cursor_varint(c);
	p = cursor_lv(c, MEMBER_ADDRESS_MAX, &n);
	c->bad |= !member_address_ok((const char *)p, n);
	if (n && !c->bad)
		memcpy(row->address, p, n);
	p = cursor_lv(c, PLACE_RACK_MAX, &n);
	c->bad |= !member_rack_ok((const char *)p, n);
	if (n && !c->bad)
		memcpy(row->rack, p, n);
	c->bad |= !row->id || row->id > CONF_NODE_MAX || row->state == PLACE_NONE ||
		  (unsigned)row->state >= PLACE_STATES || row->successor > CONF_NODE_MAX ||
		  replaced > 1 || !row->version;
	return c->bad ? ERR_FORMAT : 0;
}
