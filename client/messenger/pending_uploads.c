/* Persists messages whose attachments are still being uploaded (client/transfer/upload.h). */
#include "client/messenger/messenger_impl.h"
#include "client/transfer/upload.h"
#include "base/alloc.h"

#include <stdlib.h>

#define TREE_HEAD_RESERVE 64 /* bytes reserved for the gossiped tree head */

struct upload_visitor {
	const struct messenger *messenger;
	void (*each)(void *arg, uint64_t id, struct buf *bytes);
	void *arg;
};

static void on_row(void *arg, const struct client_row *r)
{
	struct upload_visitor *visitor = arg;
	struct buf b = BUF_INIT;

	if (r->table != KEYSTORE_UPLOAD)
		return;
	if (messenger_row_get(visitor->messenger, KEYSTORE_UPLOAD, r->id, 0, &b) == 0)
		visitor->each(visitor->arg, r->id, &b);
	prim_wipe_buf(&b);
}

void pending_upload_each(const struct messenger *m,
			 void (*each)(void *arg, uint64_t id, struct buf *bytes), void *arg)
{
	struct upload_visitor visitor = { m, each, arg };

	key_rows_each(&m->rows, on_row, &visitor);
}

/* Validates the message before its attachments are uploaded, so that it fails early. */
static int validate_message(const struct pending_upload *upload, struct err *e)
{
	struct content *c = xmalloc(sizeof *c);
	struct buf b = BUF_INIT;
	int rv;

	pending_upload_content(c, upload);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256 - TREE_HEAD_RESERVE)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot send: the text and the attachment previews are too "
			     "long for one message");
	prim_wipe_buf(&b);
	free(c);
	return rv;
}

int pending_upload_store(struct messenger *m, const struct pending_upload *upload, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = validate_message(upload, e);

	if (rv)
		return rv;
	pending_upload_encode(&b, upload);
	messenger_row_put(m, KEYSTORE_UPLOAD, upload->id, 0, b.data, b.len);
	prim_wipe_buf(&b);
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

int pending_upload_delete(struct messenger *m, uint64_t id, struct err *e)
{
	messenger_row_put(m, KEYSTORE_UPLOAD, id, 0, NULL, 0);
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

int pending_upload_send(struct messenger *m, const struct pending_upload *upload, uint64_t *seq,
			struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct content *c = xmalloc(sizeof *c);
	int rv, commit_rv;

	pending_upload_content(c, upload);
	store->ops->begin(store);
	rv = messenger_send_in_transaction(m, upload->to, c, 0, seq, e);
	if (!rv)
		messenger_row_put(m, KEYSTORE_UPLOAD, upload->id, 0, NULL, 0);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	free(c);
	if (!rv)
		rv = commit_rv ? commit_rv : store->ops->sync(store, e);
	return rv;
}
