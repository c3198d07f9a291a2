/* What an install fetches: the files of the new folder (install.h).
 *
 * Sealed segments that are here already are copied out of the old folder; the rest
 * comes in pieces of SNAP_CHUNK, SNAP_WINDOW bytes of them asked for ahead, and is
 * written in order.  Nothing of it counts before CHECK has read it again. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"

#include <stdlib.h>
#include <string.h>

#define COPY_CHUNK (1u << 20)
#define SLICE (64u << 20) /* bytes copied before others have their turn */

/* ---- fetch ---------------------------------------------------------------------- */

static uint32_t file_no(const struct install *in, uint32_t nth)
{
	return nth + 1 < snap_files(&in->m) ? nth + 1 : 0;
}

/* What is here of a file that may be whole already. */
static uint64_t bytes_here(const struct install *in, uint32_t file, uint64_t size)
{
	struct disk *d = node_env(in->node)->disk;
	struct disk_file *f;
	uint64_t have = 0;
	char path[96];

	snap_file_path(&in->m, file, in->incarnation, path, sizeof path);
	if (!file || d->ops->open(d, path, DISK_READ, &f, NULL))
		return 0;
	if (d->ops->size(f, &have, NULL) || have > size)
		have = 0;
	d->ops->close(f);
	return have;
}

/* To the next file of which something is missing. */
static bool ask_on(struct install *in)
{
	uint32_t file;

	in->ask_size = in->asked = 0;
	while (in->ask_nth < snap_files(&in->m) && ++in->ask_nth < snap_files(&in->m)) {
		file = file_no(in, in->ask_nth);
		in->ask_size = snap_file_bytes(&in->m, file);
		in->asked = bytes_here(in, file, in->ask_size);
		if (in->asked < in->ask_size)
			return true;
	}
	return false;
}

/* Also beyond the end of the file that is being written, or each small one would cost
 * the way there and back. */
static void ask(struct install *in)
{
	struct node *n = in->node;
	struct buf *b;

	while (in->ahead < SNAP_WINDOW && in->asks < SNAP_ASKS_MAX &&
	       (in->asked < in->ask_size || ask_on(in))) {
		uint64_t len = in->ask_size - in->asked;

		if (len > SNAP_CHUNK)
			len = SNAP_CHUNK;
		b = node_message_begin(n, MSG_SNAPSHOT_GET);
		buf_u32(b, in->shard->id);
		buf_u64(b, in->m.id);
		buf_u32(b, file_no(in, in->ask_nth));
		buf_u32(b, (uint32_t)len);
		buf_u64(b, in->asked);
		if (node_message_send(n, in->peer))
			return;
		in->asked += len;
		in->ahead += len;
		in->asks++;
	}
}

void install_ask_again(struct install *in)
{
	in->ask_nth = in->nth;
	in->ask_size = in->size;
	in->asked = in->got;
	in->ahead = 0;
	in->asks = 0;
	ask(in);
}

/* The next file that is not here whole; of a segment what is here is kept, since it
 * was written in order and is read again before it counts. */
static void next_file(struct install *in)
{
	const struct disk_ops *ops = node_env(in->node)->disk->ops;
	struct err e = { 0 };
	char path[96];
	int rv = 0;

	while (in->nth < snap_files(&in->m)) {
		uint32_t file = file_no(in, in->nth);

		in->size = snap_file_bytes(&in->m, file);
		in->got = 0;
		if (!in->size) {
			in->nth++;
			continue;
		}
		snap_file_path(&in->m, file, in->incarnation, path, sizeof path);
		rv = ops->open(node_env(in->node)->disk, path, DISK_WRITE | DISK_CREATE, &in->out,
			       &e);
		if (!rv)
			rv = ops->size(in->out, &in->got, &e);
		if (!rv && (in->got > in->size || !file)) {
			in->got = 0;
			rv = ops->truncate(in->out, 0, &e);
		}
		if (rv) {
			install_error(in, rv, &e);
			return;
		}
		if (in->got < in->size) {
			if (in->asks)
				ask(in);
			else
				install_ask_again(in);
			return;
		}
		ops->close(in->out);
		in->out = NULL;
		in->nth++;
	}
	install_check(in);
}

static struct install *install_of(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t shard = cursor_u32(c);
	uint64_t id = cursor_u64(c);
	struct install *in;

	if (c->bad || shard >= node_shards(n))
		return NULL;
	in = install_slot(node_shard(n, shard))->active;
	return in && in->state == FETCH && !in->dropped && in->peer == peer && in->m.id == id ?
		       in :
		       NULL;
}

void install_on_data(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct install *in = install_of(n, peer, c);
	uint32_t file = cursor_u32(c);
	uint64_t off = cursor_u64(c);
	size_t len = cursor_left(c);
	struct err e = { 0 };
	struct iovec iov = { (void *)(uintptr_t)c->p, len };
	int rv;

	/* Not in order: an answer to a question that was given up. */
	if (!in || c->bad || !len || !in->out || file != file_no(in, in->nth) || off != in->got ||
	    len > in->size - in->got)
		return;
	rv = node_env(n)->disk->ops->pwritev(in->out, &iov, 1, off, &e);
	if (rv) {
		install_error(in, rv, &e);
		return;
	}
	in->got += len;
	in->fetched += len;
	in->heard_ms = node_now_ms(n);
	in->ahead -= len < in->ahead ? len : in->ahead;
	in->asks -= in->asks != 0;
	if (in->got < in->size) {
		ask(in);
		return;
	}
	node_env(n)->disk->ops->close(in->out);
	in->out = NULL;
	in->nth++;
	next_file(in);
}

void install_on_gone(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct install *in = install_of(n, peer, c);

	if (in)
		install_end(in);
}

/* ---- prepare -------------------------------------------------------------------- */

static int copy_file(struct install *in, const char *from, const char *to, uint64_t size,
		     uint64_t *copied)
{
	struct disk *d = node_env(in->node)->disk;
	struct disk_file *a, *b = NULL;
	uint64_t have = 0, off;
	uint8_t *p;
	size_t got;
	int rv = d->ops->open(d, from, DISK_READ, &a, NULL);

	/* Not here, or not readable: to be fetched. */
	if (rv)
		return 0;
	if (!d->ops->size(a, &have, NULL) && have == size)
		rv = d->ops->open(d, to, DISK_WRITE | DISK_CREATE, &b, &in->err);
	have = 0;
	if (b && !rv)
		rv = d->ops->size(b, &have, &in->err);
	p = xmalloc(COPY_CHUNK);
	for (off = have; b && !rv && off < size; off += got) {
		struct iovec iov = { p, COPY_CHUNK };

		if (d->ops->pread(a, p, COPY_CHUNK, off, &got, NULL) || !got)
			break;
		iov.iov_len = got;
		rv = d->ops->pwritev(b, &iov, 1, off, &in->err);
		*copied += got;
	}
	free(p);
	d->ops->close(a);
	if (b)
		d->ops->close(b);
	return rv;
}

static void prepare_run(struct disk_work *w)
{
	struct install *in = w->arg;
	struct disk *d = node_env(in->node)->disk;
	uint32_t shard = in->shard->id;
	uint64_t copied = 0;
	char from[96], to[96];
	unsigned f;

	in->status = 0;
	memset(&in->err, 0, sizeof in->err);
	if (!in->step) {
		in->step = 1;
		in->status = snap_folder_make(d, shard, in->incarnation, &in->err);
		if (!in->status)
			in->status = snap_folder_clear(d, shard, in->incarnation, true, &in->err);
		return;
	}
	/* Sealed segments come first in the manifest. */
	for (; in->step <= in->m.n_segments && copied < SLICE && !in->status; in->step++) {
		for (f = 1; f <= 2 && !in->status; f++) {
			uint32_t file = 2 * (in->step - 1) + f;
			uint64_t size = snap_file_bytes(&in->m, file);

			if (!size || !in->m.segments[in->step - 1].sealed)
				continue;
			snap_file_path(&in->m, file, in->incarnation - 1, from, sizeof from);
			snap_file_path(&in->m, file, in->incarnation, to, sizeof to);
			in->status = copy_file(in, from, to, size, &copied);
		}
	}
}

static void prepare_done(struct disk_work *w)
{
	struct install *in = w->arg;

	if (!install_work_over(in))
		return;
	/* Bad bytes may have come from the old folder: then all are fetched. */
	if (in->step <= in->m.n_segments && !install_slot(in->shard)->last_was_corrupt) {
		install_work(in, prepare_run, prepare_done);
		return;
	}
	in->state = FETCH;
	next_file(in);
}

void install_prepare(struct install *in)
{
	install_work(in, prepare_run, prepare_done);
}
