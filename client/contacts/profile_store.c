/* Stores the profiles of accounts, and their keys, in the device database. See profile_store.h. */
#include "client/contacts/profile_store.h"

enum { KEY_VALUE_LEN = PROFILE_KEY_LEN + 8 + 1 };

void profile_key_decode(struct profile_key *k, struct bytes value)
{
	memset(k, 0, sizeof *k);
	if (value.len != KEY_VALUE_LEN)
		return;
	memcpy(k->key, value.data, sizeof k->key);
	k->version = get_u64(value.data + PROFILE_KEY_LEN);
	k->pending = value.data[KEY_VALUE_LEN - 1] & 1;
	k->replaced = value.data[KEY_VALUE_LEN - 1] & 2;
}

void profile_key_get(struct quipu *q, uint64_t account, struct profile_key *k)
{
	struct buf b = BUF_INIT;
	int rv = db_value_get(q->db, DB_VALUE_PROFILE_KEY, account, &b);

	profile_key_decode(k, bytes_of(b.data, rv ? 0 : b.len));
	prim_wipe_buf(&b);
}

void profile_key_put(struct quipu *q, uint64_t account, const struct profile_key *k)
{
	uint8_t value[KEY_VALUE_LEN];

	memcpy(value, k->key, sizeof k->key);
	put_u64(value + PROFILE_KEY_LEN, k->version);
	value[KEY_VALUE_LEN - 1] = (uint8_t)(k->pending | k->replaced << 1);
	db_value_put(q->db, DB_VALUE_PROFILE_KEY, account, value, sizeof value);
	prim_wipe(value, sizeof value);
}

void profile_get(struct quipu *q, uint64_t account, struct user_profile *p, struct buf *storage)
{
	memset(p, 0, sizeof *p);
	if (db_value_get(q->db, DB_VALUE_PROFILE, account, storage) == 0)
		profile_decode(p, bytes_of(storage->data, storage->len));
}

uint64_t profile_version(struct quipu *q, uint64_t account)
{
	struct buf storage = BUF_INIT;
	struct user_profile p;

	profile_get(q, account, &p, &storage);
	prim_wipe_buf(&storage);
	return p.version;
}

static void emit_change(struct quipu *q, uint64_t account)
{
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, account);
}

void profile_put(struct quipu *q, uint64_t account, const struct user_profile *p)
{
	struct buf b = BUF_INIT;

	profile_encode(p, &b);
	db_value_put(q->db, DB_VALUE_PROFILE, account, b.data, b.len);
	prim_wipe_buf(&b);
	emit_change(q, account);
}

void profile_forget(struct quipu *q, uint64_t account)
{
	if (profile_version(q, account))
		emit_change(q, account);
	db_value_put(q->db, DB_VALUE_PROFILE, account, NULL, 0);
	db_value_put(q->db, DB_VALUE_PROFILE_KEY, account, NULL, 0);
}
