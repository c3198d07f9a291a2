/* Encrypts, writes and reads the rows of a device's key store. driver/row_repair.c explains the
 * spare copies. */
#include "base/assert.h"
#include "client/sessions/manager_impl.h"

static const struct {
	const char *content;
	bool has_spare;
	bool on_demand; /* other accounts determine its size, so it is not kept in memory */
} tables[SPARE_OFFSET] = {
	[KEYSTORE_IDENTITY] = { .content = "this device's identity", .has_spare = true },
	[KEYSTORE_ACCOUNT_KEY] = { .content = "the account's identity key", .has_spare = true },
	[KEYSTORE_KEYRING] = { .content = "this device's prekeys", .has_spare = true },
	[KEYSTORE_SESSIONS] = { .content = "a session", .on_demand = true },
	[KEYSTORE_PEER] = { .content = "a contact's pinned identity", .has_spare = true },
	[KEYSTORE_DEFERRED] = { .content = "a received message awaiting decryption",
				.on_demand = true },
	[KEYSTORE_PUBLISHED] = { .content = "the state of the published device list",
				 .has_spare = true },
	[KEYSTORE_STATE_KEY] = { .content = "the account's state key", .has_spare = true },
	[KEYSTORE_GROUP] = { .content = "a group's verified state", .has_spare = true },
	[KEYSTORE_SENDER_KEY] = { .content = "this device's key for a group" },
	[KEYSTORE_SENDER_KEYS] = { .content = "a group member's key", .on_demand = true },
	[KEYSTORE_GROUP_EPOCHS] = { .content = "a group's recent history", .has_spare = true },
	[KEYSTORE_KEY_LOG] = { .content = "the pinned key log", .has_spare = true },
	[KEYSTORE_INVITATION] = { .content = "a group's invitation", .has_spare = true },
	[KEYSTORE_ACCOUNT_STATE] = { .content = "the account's settings", .has_spare = true },
	[KEYSTORE_PENDING_DELTA] = { .content = "an unsent change of the account's settings" },
	[KEYSTORE_GOSSIP] = { .content = "a contact's unchecked view of the key log" },
	[KEYSTORE_LABEL] = { .content = "a verified entry of the key log", .has_spare = true },
	[KEYSTORE_FORMER_IDENTITIES] = { .content = "a contact's former identities",
					 .has_spare = true },
	[KEYSTORE_UNPINNED_LIST] = { .content = "a contact's newest device list",
				     .has_spare = true },
	[KEYSTORE_SEALED_CHANGE] = { .content = "a group's recent change", .on_demand = true },
	[KEYSTORE_USED_LISTS] = { .content = "a contact's proven device lists", .has_spare = true },
	[KEYSTORE_EARLY_KEYS] = { .content = "a key for an unknown group", .on_demand = true },
};

const char *sessions_table_content(uint8_t table)
{
	return table < SPARE_OFFSET ? tables[table].content : NULL;
}

bool sessions_table_has_spare(uint8_t table)
{
	return table < SPARE_OFFSET && tables[table].has_spare;
}

bool sessions_table_is_cached(uint8_t table)
{
	return table >= SPARE_OFFSET || !tables[table].on_demand;
}

void sessions_write_spare(struct session_manager *m, struct client_row row)
{
	row.table += SPARE_OFFSET;
	m->cfg.store->ops->row(m->cfg.store, &row, NULL);
}

int sessions_write_row(struct session_manager *m, const struct client_row *row)
{
	int rv;

	/* Outside a transaction, this order keeps a crash from leaving only the spare. */
	if (sessions_table_has_spare(row->table) && row->len == 0)
		sessions_write_spare(m, *row);
	rv = m->cfg.store->ops->row(m->cfg.store, row, NULL);
	if (sessions_table_has_spare(row->table) && row->len)
		sessions_write_spare(m, *row);
	if (sessions_table_is_cached(row->table))
		key_rows_put(&m->rows, row);
	return rv;
}

struct vault_context sessions_row_context(uint8_t key[12], enum sessions_table t, uint64_t id,
					  uint32_t sub)
{
	put_be64(key, id);
	put_be32(key + 8, sub);
	return (struct vault_context){ .table = t, .row = bytes_of(key, 12) };
}

int sessions_row_put(struct session_manager *m, enum sessions_table t, uint64_t id, uint32_t sub,
		     const void *p, size_t n)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	struct vault_context context;
	uint8_t key[12];
	int rv;

	context = sessions_row_context(key, t, id, sub);
	if (n)
		vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, &stored);
	AN(stored.len <= CLIENT_ROW_MAX);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	/* Callers may ignore this error, because it also fails the next sync. */
	rv = sessions_write_row(m, &row);
	buf_release(&stored);
	return rv;
}

int sessions_decrypt_row(const struct vault *v, const struct client_row *row,
			 enum sessions_table table, struct buf *out)
{
	struct vault_context context;
	uint8_t key[12];

	if (row->table != table || !row->len)
		return ERR_NOT_FOUND;
	context = sessions_row_context(key, table, row->id, row->sub);
	buf_reserve(out, row->len);
	return vault_decrypt(v, &context, row->value, row->len, out);
}

int sessions_row_decrypt(const struct key_rows *rows, const struct vault *v, enum sessions_table t,
			 uint64_t id, uint32_t sub, struct buf *out)
{
	const struct client_row *row = key_rows_get(rows, (uint8_t)t, id, sub);

	return row ? sessions_decrypt_row(v, row, t, out) : ERR_NOT_FOUND;
}

int sessions_row_get(const struct session_manager *m, enum sessions_table t, uint64_t id,
		     uint32_t sub, struct buf *out)
{
	struct client_row row = { .table = (uint8_t)t, .id = id, .sub = sub };
	struct buf stored = BUF_INIT;
	int rv;

	if (sessions_table_is_cached(row.table))
		return sessions_row_decrypt(&m->rows, m->cfg.vault, t, id, sub, out);
	m->cfg.store->ops->get_row(m->cfg.store, row.table, id, sub, &stored);
	row.value = stored.data;
	row.len = (uint32_t)stored.len;
	rv = sessions_decrypt_row(m->cfg.vault, &row, t, out);
	buf_release(&stored);
	return rv;
}

static struct vault_context content_context(const uint8_t mid[16])
{
	return (struct vault_context){ .table = KEYSTORE_CONTENT, .row = bytes_of(mid, 16) };
}

void sessions_encrypt_stored(struct session_manager *m, const uint8_t mid[16], const void *p,
			     size_t n, struct buf *out)
{
	const struct vault_context context = content_context(mid);

	vault_encrypt(m->cfg.vault, &context, p, n, m->cfg.rand, out);
}

int sessions_decrypt_stored(const struct vault *v, const uint8_t mid[16], const void *stored,
			    size_t n, struct buf *content)
{
	const struct vault_context context = content_context(mid);

	buf_reserve(content, n);
	return vault_decrypt(v, &context, stored, n, content);
}
