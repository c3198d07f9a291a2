/* A device's file without what later records took the place of: old states of
 * ratchets, and ciphertexts that have arrived.  The history is copied as it is, but for
 * what was forgotten: of that not a word stays.
 *
 * A new file is written beside the old one, synced, and takes its name; the folder is
 * synced.  A crash before the rename leaves the old file and a PATH.new that the next
 * time begins by removing; the lock is on both files.  Where there is no room for a new
 * one, the old one is as good as it was, and the next time tries again. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/os/file.h"
#include "client/store/store_file_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

struct copy {
	struct client_store *to;
	const struct store_state *sum;
	struct err *e;
	int rv;
};

static bool is_gone(const struct store_state *s, const struct store_op *op)
{
	return op->kind == STORE_PUT	? map_get(&s->gone_seq, op->put.seq) != NULL :
	       op->kind == STORE_SETTLE ? map_get(&s->gone_seq, op->settle.seq) != NULL :
					  op->kind == STORE_RECORD &&
						  map_get(&s->gone_n, op->record.n);
}

static bool copy_op(void *arg, const struct store_op *op)
{
	struct copy *c = arg;
	const struct client_store_ops *o = c->to->ops;

	if (is_gone(c->sum, op))
		return true;
	switch (op->kind) {
	case STORE_PUT:
		if (store_passes(&op->put) && !map_get(&c->sum->entries, op->put.seq))
			break;
		c->rv = o->put(c->to, &op->put, c->e);
		break;
	case STORE_SETTLE:
		c->rv = o->settle(c->to, &op->settle, c->e);
		break;
	case STORE_RECORD:
		c->rv = o->record(c->to, &op->record, c->e);
		break;
	case STORE_META:
		c->rv = o->meta(c->to, &op->meta, c->e);
		break;
	default: /* the last of each follows */
		break;
	}
	return c->rv == 0;
}

static void copy_row(void *arg, const struct client_row *r)
{
	struct copy *c = arg;

	if (c->rv == 0)
		c->rv = c->to->ops->row(c->to, r, c->e);
}

static void copy_parcel(void *arg, const struct client_entry *entry)
{
	struct copy *c = arg;

	if (c->rv == 0 && entry->parcel.body)
		c->rv = c->to->ops->parcel(c->to, entry->seq, &entry->parcel, c->e);
}

static int copy_all(struct store_file *to, const struct store_state *sum, const uint8_t *p,
		    size_t n, struct err *e)
{
	struct copy c = { .to = &to->store, .sum = sum, .e = e };
	struct client_meta m;
	uint64_t account;
	uint32_t device;
	size_t end;
	int rv = store_file_parse(p, n, &account, &device, copy_op, &c, &end, e);

	if (rv || c.rv)
		return rv ? rv : c.rv;
	keyrows_each(&sum->rows, copy_row, &c);
	store_state_load(sum, &m, copy_parcel, &c);
	/* Numbers and clock moved on with what is not there any more. */
	if (!c.rv && store_state_forgot(sum))
		c.rv = to->store.ops->meta(&to->store, &m, e);
	return c.rv ? c.rv : to->store.ops->sync(&to->store, e);
}

int store_file_tidy(struct store_file *f, const uint8_t *p, size_t n, struct err *e)
{
	struct store_file to = { .store.ops = &store_file_ops, .fd = -1 };
	int rv;

	to.path = xasprintf("%s.new", f->path);
	unlink(to.path);
	to.fd = open(to.path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (to.fd < 0 || flock(to.fd, LOCK_EX | LOCK_NB))
		rv = err_errno(e, errno, "%s", to.path);
	else
		rv = store_file_make(&to, get_u64(p + 16), get_u32(p + 24), get_u64(p + 32), e);
	if (!rv)
		rv = copy_all(&to, &f->state, p, n, e);
	if (!rv && rename(to.path, f->path))
		rv = err_errno(e, errno, "%s", to.path);
	if (rv && to.fd >= 0) {
		close(to.fd);
		unlink(to.path); /* the disk may be full */
	} else if (!rv) {
		close(f->fd);
		f->fd = to.fd;
		f->size = to.size;
		f->durable = to.durable;
		f->unmarked = true;
		/* The old one has no name any more, and may have it again after a power cut:
		 * nothing goes on from here. */
		rv = file_sync_parent(f->path, &f->failed);
		if (rv)
			err_set(e, rv, "%s", f->failed.msg);
	}
	buf_release(&to.pending);
	free(to.path);
	return rv;
}
