/* The encrypted values of the device database, and the check of the vault's key. */
#include "base/codec/big_endian.h"
#include "client/store/db_impl.h"

/* The tables of vault contexts up to 255 belong to the key store and to message content. */
#define CONTEXT_TABLE 0x76616c75u /* "valu" */
#define KEY_CHECK_COPIES 2	  /* so that one corrupt row is not mistaken for a wrong key */

static struct vault_context value_context(uint8_t key[12], enum db_value_kind kind, uint64_t id)
{
	put_be32(key, kind);
	put_be64(key + 4, id);
	return (struct vault_context){ .table = CONTEXT_TABLE, .row = bytes_of(key, 12) };
}

static int decrypt_value(const struct db *db, enum db_value_kind kind, uint64_t id,
			 struct bytes stored, struct buf *out)
{
	uint8_t key[12];
	const struct vault_context context = value_context(key, kind, id);

	buf_reserve(out, stored.len);
	return vault_decrypt(db->vault, &context, stored.data, stored.len, out);
}

int db_value_get(struct db *db, enum db_value_kind kind, uint64_t id, struct buf *out)
{
	sqlite3_stmt *s = db_query(db, "SELECT data FROM value WHERE kind = ? AND id = ?", "ii",
				   kind, id);
	int rv;

	if (!db_step(db, s))
		return db->err.code ? db->err.code : ERR_NOT_FOUND;
	rv = decrypt_value(db, kind, id, db_blob(s, 0), out);
	db_done(s);
	return rv;
}

void db_value_put(struct db *db, enum db_value_kind kind, uint64_t id, const void *p, size_t n)
{
	uint8_t key[12];
	const struct vault_context context = value_context(key, kind, id);
	struct buf stored = BUF_INIT;

	if (db_exec(db, "DELETE FROM value WHERE kind = ? AND id = ?", "ii", kind, id))
		db_mark_scrub(db);
	if (n == 0)
		return;
	vault_encrypt(db->vault, &context, p, n, db->rand, &stored);
	db_exec(db, "INSERT INTO value (kind, id, data) VALUES (?, ?, ?)", "iib", kind, id,
		DB_BLOB(stored.data, stored.len));
	buf_release(&stored);
}

void db_value_each(struct db *db, enum db_value_kind kind,
		   void (*each)(void *arg, uint64_t id, struct bytes value), void *arg)
{
	/* IDs with the top bit set are stored as negative numbers. */
	sqlite3_stmt *s = db_query(
		db, "SELECT id, data FROM value WHERE kind = ? ORDER BY id < 0, id", "i", kind);

	while (db_step(db, s)) {
		struct buf plain = BUF_INIT;
		uint64_t id = db_u64(s, 0);

		if (decrypt_value(db, kind, id, db_blob(s, 1), &plain) == 0)
			each(arg, id, buf_bytes(&plain));
		prim_wipe_buf(&plain);
	}
}

void db_key_check_create(struct db *db)
{
	for (uint64_t copy = 0; copy < KEY_CHECK_COPIES; copy++)
		db_value_put(db, DB_VALUE_KEY_CHECK, copy, "", 1);
}

bool db_key_check_passes(struct db *db)
{
	struct buf plain = BUF_INIT;
	bool passes = false;

	for (uint64_t copy = 0; copy < KEY_CHECK_COPIES && !passes; copy++)
		passes = db_value_get(db, DB_VALUE_KEY_CHECK, copy, &plain) == 0;
	buf_release(&plain);
	return passes;
}
