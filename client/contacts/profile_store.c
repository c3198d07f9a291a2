/* Stores the profiles of accounts, and their keys, in the device database. See profile_store.h. */
#include "client/contacts/profile_store.h"

enum { KEY_PENDING = 1, KEY_REPLACED = 2, KEY_DIRECT = 4 };

void profile_key_encode(const struct profile_key *k, struct buf *out)
{
	buf_put(out, k->key, sizeof k->key);
	buf_u64(out, k->version);
	buf_u8(out, (uint8_t)((k->pending ? KEY_PENDING : 0) | (k->replaced ? KEY_REPLACED : 0) |
			      (k->direct ? KEY_DIRECT : 0)));
	group_identity_put(out, &k->signer);
}

void profile_key_decode(struct profile_key *k, struct bytes value)
{
	struct cursor c = cursor_of(value.data, value.len);
	uint8_t flags;

	cursor_copy(&c, k->key, sizeof k->key);
	k->version = cursor_u64(&c);
	flags = cursor_u8(&c);
	k->pending = flags & KEY_PENDING;
	k->replaced = flags & KEY_REPLACED;
	k->direct = flags & KEY_DIRECT;
	group_identity_get(&c, &k->signer);
	if (c.bad)
		memset(k, 0, sizeof *k);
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
	struct buf b = BUF_INIT;

	profile_key_encode(k, &b);
	db_value_put(q->db, DB_VALUE_PROFILE_KEY, account, b.data, b.len);
	prim_wipe_buf(&b);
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
