/* Reads the stored privacy settings. See settings_cache.h. */
#include "client/contacts/settings_cache.h"

#define TABLE "client/contacts/settings_cache.tbl"
#include "base/codec/schema_define.inc"

struct settings_cache settings_cache_read(struct quipu *q)
{
	struct settings_cache cache;
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_SETTINGS, 0, &b) ||
	    !settings_cache_get(&cache, b.data, b.len))
		cache = (struct settings_cache){ 0 };
	buf_release(&b);
	return cache;
}

bool settings_allow_read_receipts(struct quipu *q)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_NO_READ_RECEIPTS,
						   crdt_conversation_key(key, q->account));
	struct settings_cache cache;

	if (entry)
		return !entry->value.len;
	cache = settings_cache_read(q);
	return cache.receipts || !cache.time_ms;
}
