/* Messages that wait for their files, as rows of the key store (client/transfer/upload.h). */
#include "client/messenger/messenger_impl.h"
#include "client/transfer/upload.h"
#include "base/alloc.h"

#include <stdlib.h>

#define LOG_HEAD 64 /* crypt_log_tell() adds as much */

struct each {
	const struct crypt *x;
	void (*each)(void *arg, uint64_t id, struct buf *bytes);
	void *arg;
};

static void on_row(void *arg, const struct client_row *r)
{
	struct each *e = arg;
	struct buf b = BUF_INIT;

	if (r->table != CRYPT_SHIPMENT)
		return;
	if (crypt_row_get(e->x, CRYPT_SHIPMENT, r->id, 0, &b) == 0)
		e->each(e->arg, r->id, &b);
	prim_wipe_buf(&b);
}

void crypt_ship_each(const struct crypt *x, void (*each)(void *arg, uint64_t id, struct buf *bytes),
		     void *arg)
{
	struct each e = { x, each, arg };

	keyrows_each(&x->rows, on_row, &e);
}

/* Better now than when all of it is uploaded. */
static int check(const struct shipment *s, struct err *e)
{
	struct content *c = xmalloc(sizeof *c);
	struct buf b = BUF_INIT;
	int rv;

	shipment_content(c, s);
	rv = content_encode(c, &b, e);
	if (!rv && b.len > CLIENT_BODY_MAX - 256 - LOG_HEAD)
		rv = err_set(e, ERR_TOO_LARGE,
			     "text and previews together are too long for "
			     "one message");
	prim_wipe_buf(&b);
	free(c);
	return rv;
}

int crypt_ship_keep(struct crypt *x, const struct shipment *s, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = check(s, e);

	if (rv)
		return rv;
	shipment_put(&b, s);
	crypt_row_put(x, CRYPT_SHIPMENT, s->id, 0, b.data, b.len);
	prim_wipe_buf(&b);
	return x->cfg.store->ops->sync(x->cfg.store, e);
}

int crypt_ship_drop(struct crypt *x, uint64_t id, struct err *e)
{
	crypt_row_put(x, CRYPT_SHIPMENT, id, 0, NULL, 0);
	return x->cfg.store->ops->sync(x->cfg.store, e);
}

int crypt_ship_send(struct crypt *x, const struct shipment *s, uint64_t *seq, struct err *e)
{
	struct client_store *store = x->cfg.store;
	struct content *c = xmalloc(sizeof *c);
	int rv, done;

	shipment_content(c, s);
	store->ops->begin(store);
	rv = crypt_send_part(x, s->to, c, 0, seq, e);
	if (!rv)
		crypt_row_put(x, CRYPT_SHIPMENT, s->id, 0, NULL, 0);
	done = store->ops->commit(store, rv ? NULL : e);
	free(c);
	if (!rv)
		rv = done ? done : store->ops->sync(store, e);
	return rv;
}
