/* Persists messages whose attachments are still being uploaded (client/attachments/upload.h).
 *
 * These are the only key store rows that any process may write, so they bypass the session
 * manager's copy of the key store. */
#include "client/attachments/upload.h"
#include "client/sessions/key_store.h"

struct id_scan {
	uint64_t after, next, count;
};

static void scan_id(void *arg, const struct client_row *r)
{
	struct id_scan *scan = arg;

	scan->count++;
	if (r->id > scan->after && (!scan->next || r->id < scan->next))
		scan->next = r->id;
}

static struct id_scan scan_ids(struct db *db, uint64_t id, uint64_t after)
{
	struct id_scan scan = { .after = after };

	db_store_rows(db, KEYSTORE_UPLOAD, id, scan_id, &scan);
	return scan;
}

uint64_t pending_upload_next(struct db *db, uint64_t after)
{
	return scan_ids(db, DB_ANY_ID, after).next;
}

uint64_t pending_upload_count(struct db *db)
{
	return scan_ids(db, DB_ANY_ID, 0).count;
}

bool pending_upload_exists(struct db *db, uint64_t id)
{
	return scan_ids(db, id, 0).count > 0;
}

static void copy_value(void *arg, const struct client_row *r)
{
	buf_put(arg, r->value, r->len);
}

int pending_upload_load(struct db *db, const struct vault *v, uint64_t id,
			struct pending_upload *upload, struct buf *storage)
{
	uint8_t key[12];
	struct vault_context context = sessions_row_context(key, KEYSTORE_UPLOAD, id, 0);
	struct buf stored = BUF_INIT;
	int rv;

	prim_wipe_buf(storage);
	db_store_rows(db, KEYSTORE_UPLOAD, id, copy_value, &stored);
	rv = vault_decrypt(v, &context, stored.data, stored.len, storage);
	buf_release(&stored);
	return rv ? rv : pending_upload_decode(upload, id, storage->data, storage->len);
}

static void put_row(struct db *db, uint64_t id, const struct buf *value)
{
	const struct client_row row = { .table = KEYSTORE_UPLOAD,
					.id = id,
					.value = value->data,
					.len = (uint32_t)value->len };
	struct client_store *store = db_store(db);

	store->ops->row(store, &row, NULL);
}

void pending_upload_store(struct db *db, const struct vault *v, struct rand *rand,
			  const struct pending_upload *upload)
{
	uint8_t key[12];
	struct vault_context context = sessions_row_context(key, KEYSTORE_UPLOAD, upload->id, 0);
	struct buf plain = BUF_INIT, stored = BUF_INIT;

	buf_reserve(&plain, 2 * CONTENT_MAX); /* growing would leave unwiped copies */
	pending_upload_encode(&plain, upload);
	vault_encrypt(v, &context, plain.data, plain.len, rand, &stored);
	put_row(db, upload->id, &stored);
	prim_wipe_buf(&plain);
	buf_release(&stored);
}

void pending_upload_delete(struct db *db, uint64_t id)
{
	put_row(db, id, &(struct buf)BUF_INIT);
}
