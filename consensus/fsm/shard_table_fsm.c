/* The metadata shard's record of the added shards (shard_table.h), in SYSTEM_TABLE_META:
 *
 *   "shards"                    the current shard count, u32; absent until a shard is added
 *   "shard-" and four digits    the SHARD_ADD command that added this shard */
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/policy.h"

#include <stdio.h>
#include <string.h>

#define KEY_MAX 20

static unsigned format_key(char key[KEY_MAX], uint32_t shard)
{
	return (unsigned)snprintf(key, KEY_MAX, "shard-%04u", shard);
}

uint32_t fsm_shard_count(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, SYSTEM_TABLE_META, "shards", 6, NULL);

	if (row)
		return get_u32(row);
	row = row_get(m->store, SYSTEM_TABLE_META, "slots", 5, NULL);
	return row ? get_u32(row + 4) : 0;
}

/* `shard` exceeds the count only if an unsafe recovery has removed earlier additions from this
 * log. Those shards still exist, so their numbers must not get a second set of voters. */
int shard_table_fsm_add(struct fsm *m, uint32_t shard, const uint8_t *cmd, size_t len)
{
	uint32_t count = fsm_shard_count(m);
	char key[KEY_MAX];
	unsigned key_len = format_key(key, shard);

	if (!count)
		return FSM_BAD_REQUEST;
	if (shard < count)
		return FSM_EXISTS;
	memcpy(row_put(m->store, SYSTEM_TABLE_META, key, key_len, (uint32_t)len), cmd, len);
	put_u32(row_put(m->store, SYSTEM_TABLE_META, "shards", 6, 4), shard + 1);
	policy_touch(m);
	return FSM_OK;
}

static bool has_voter(const struct cmd_shard *c, uint16_t node, const uint8_t disk_id[16])
{
	for (unsigned i = 0; i < c->n_voters; i++)
		if (c->voters[i].node == node && !memcmp(c->voters[i].disk_id, disk_id, 16))
			return true;
	return false;
}

int shard_table_fsm_query(struct fsm *m, const uint8_t query[SHARD_QUERY_SIZE], struct buf *out)
{
	uint32_t count = fsm_shard_count(m), len;
	struct system_cmd c;
	char key[KEY_MAX];

	for (uint32_t shard = get_u32(query + 1); shard < count; shard++) {
		unsigned key_len = format_key(key, shard);
		const uint8_t *row = row_get(m->store, SYSTEM_TABLE_META, key, key_len, &len);

		if (row && !system_cmd_decode(&c, row, len, NULL) &&
		    has_voter(&c.added, get_u16(query + 5), query + 7)) {
			buf_put(out, row, len);
			return FSM_OK;
		}
	}
	return FSM_NOT_FOUND;
}
