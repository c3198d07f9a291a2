/* Compacts the device store file. The message history is copied, while obsolete key rows, the
 * envelopes of settled messages and erased messages are dropped.
 *
 * The copy is written to PATH.new, synced and renamed, and then the directory is synced. Both
 * files are locked. A crash or a full disk before the rename leaves the original intact, and
 * the next compaction removes PATH.new. */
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

struct compaction {
	struct client_store *to;
	const struct store_state *state;
	struct err *e;
	int rv;
};

static bool is_erased(const struct store_state *s, const struct store_op *op)
{
	return op->kind == STORE_PUT	? map_get(&s->erased_seq, op->put.seq) != NULL :
	       op->kind == STORE_SETTLE ? map_get(&s->erased_seq, op->settle.seq) != NULL :
					  op->kind == STORE_RECORD &&
						  map_get(&s->erased_n, op->record.n);
}

static bool copy_op(void *arg, const struct store_op *op)
{
	struct compaction *c = arg;
	const struct client_store_ops *o = c->to->ops;

	if (is_erased(c->state, op))
		return true;
	switch (op->kind) {
	case STORE_PUT:
		if (store_entry_is_transient(&op->put) && !map_get(&c->state->entries, op->put.seq))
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
	default: /* current rows and envelopes are copied afterwards */
		break;
	}
	return c->rv == 0;
}

static void copy_row(void *arg, const struct client_row *r)
{
	struct compaction *c = arg;

	if (c->rv == 0)
		c->rv = c->to->ops->row(c->to, r, c->e);
}

static void copy_envelope(void *arg, const struct client_entry *entry)
{
	struct compaction *c = arg;

	if (c->rv == 0 && entry->envelope.body)
		c->rv = c->to->ops->envelope(c->to, entry->seq, &entry->envelope, c->e);
}

static int copy_all(struct store_file *to, const struct store_state *state, const uint8_t *p,
		    size_t n, struct err *e)
{
	struct compaction c = { .to = &to->store, .state = state, .e = e };
	struct client_meta m;
	uint64_t account;
	uint32_t device;
	size_t end;
	int rv = store_file_parse(p, n, &account, &device, copy_op, &c, &end, e);

	if (rv || c.rv)
		return rv ? rv : c.rv;
	key_rows_each(&state->rows, copy_row, &c);
	store_state_load(state, &m, copy_envelope, &c);
	/* Erased records may have advanced the counters, so store the counters explicitly. */
	if (!c.rv && store_state_has_erased(state))
		c.rv = to->store.ops->meta(&to->store, &m, e);
	return c.rv ? c.rv : to->store.ops->sync(&to->store, e);
}

int store_file_compact(struct store_file *f, const uint8_t *p, size_t n, struct err *e)
{
	struct store_file to = { .store.ops = &store_file_ops, .fd = -1 };
	int rv;

	to.path = xasprintf("%s.new", f->path);
	unlink(to.path);
	to.fd = open(to.path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (to.fd < 0 || flock(to.fd, LOCK_EX | LOCK_NB))
		rv = err_errno(e, errno, "%s", to.path);
	else
		rv = store_file_write_header(&to, get_u64(p + 16), get_u32(p + 24), get_u64(p + 32),
					     e);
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
		f->needs_close_marker = true;
		/* If this sync fails, a power cut could restore the old file. The error
		 * therefore disables further writes. */
		rv = file_sync_parent(f->path, &f->failed);
		if (rv)
			err_set(e, rv, "%s", f->failed.msg);
	}
	buf_release(&to.pending);
	free(to.path);
	return rv;
}
