/* The rules by which the authentication service's tables follow a slot move. */
#include "services/auth/link_request.h"
#include "services/auth/rows.h"

static uint32_t slot_by_tag(const uint8_t *key, unsigned key_len)
{
	return key_len == 16 ? slot_of_key(auth_number_shard_key(key)) : SLOT_NONE;
}

static uint32_t slot_by_tag_prefix(const uint8_t *key, unsigned key_len)
{
	return key_len == 5 ? slot_of_key(auth_number_shard_key(key + 1)) : SLOT_NONE;
}

static uint32_t slot_by_link_id(const uint8_t *key, unsigned key_len)
{
	return key_len == 16 ? slot_of_key(auth_link_shard_key(key)) : SLOT_NONE;
}

/* Each shard has its own expiry queue. */
static void import_expiring_row(struct fsm *m, const struct moved_row *row)
{
	if (row->value && !row_get(m->store, row->table, row->key, row->key_len, NULL))
		auth_schedule_expiry(m, row->table, row->key, m->time_ms + AUTH_CODE_MS);
	fsm_store_row(m, row);
}

const struct table_rule auth_table_rules[] = {
	{ .table = T_PHONE_NUMBER, .slot = slot_by_tag },
	{ .table = T_VERIFICATION, .slot = slot_by_tag, .import_row = import_expiring_row },
	{ .table = T_LINK_REQUEST, .slot = slot_by_link_id, .import_row = import_expiring_row },
	{ .table = T_DISCOVERY, .slot = slot_by_tag_prefix },
	{ 0 },
};
