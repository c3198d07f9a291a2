/* Fills the new shard directory with the files of a snapshot.
 *
 * Sealed segments that exist locally are copied from the old directory. The rest is downloaded
 * with a window of pipelined chunk requests and written in order. No file is trusted until the
 * CHECK state has verified it. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"

#include <stdlib.h>
#include <string.h>

#define COPY_CHUNK (1u << 20)
#define COPY_BYTES_PER_JOB (64u << 20) /* bytes copied per helper thread job */

/* ---- Downloading ------------------------------------------------------------------------- */

static uint32_t file_at(const struct install *in, uint32_t position)
{
	return position + 1 < snap_files(&in->m) ? position + 1 : 0;
}

/* Returns the number of bytes of `file` that are already on disk and can be reused. */
static uint64_t reusable_bytes(const struct install *in, uint32_t file, uint64_t size)
{
	struct disk *d = node_env(in->node)->disk;
	struct disk_file *f;
	uint64_t existing = 0;
	char path[96];

	snap_file_path(&in->m, file, in->incarnation, path, sizeof path);
	if (!file || d->ops->open(d, path, DISK_READ, &f, NULL))
		return 0;
	if (d->ops->size(f, &existing, NULL) || existing > size)
		existing = 0;
	d->ops->close(f);
	return existing;
}

/* Advances the request position to the next incomplete file. Returns false if there is none. */
static bool advance_request_file(struct install *in)
{
	uint32_t file;

	in->ask_size = in->asked = 0;
	while (in->ask_nth < snap_files(&in->m) && ++in->ask_nth < snap_files(&in->m)) {
		file = file_at(in, in->ask_nth);
		in->ask_size = snap_file_bytes(&in->m, file);
		in->asked = reusable_bytes(in, file, in->ask_size);
		if (in->asked < in->ask_size)
			return true;
	}
	return false;
}

/* Fills the request window. It extends across files, so that small files do not cost a round
 * trip each. */
static void request_chunks(struct install *in)
{
	struct node *n = in->node;
	struct buf *b;

	while (in->ahead < SNAP_WINDOW && in->asks < SNAP_ASKS_MAX &&
	       (in->asked < in->ask_size || advance_request_file(in))) {
		uint64_t len = in->ask_size - in->asked;

		if (len > SNAP_CHUNK)
			len = SNAP_CHUNK;
		b = node_message_begin(n, MSG_SNAPSHOT_GET);
		buf_u32(b, in->shard->id);
		buf_u64(b, in->m.id);
		buf_u32(b, file_at(in, in->ask_nth));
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
	request_chunks(in);
}

/* Opens the next incomplete file, or starts verification if there is none. A partial segment is
 * resumed, because it was written in order and will be verified. */
static void open_next_file(struct install *in)
{
	const struct disk_ops *ops = node_env(in->node)->disk->ops;
	struct err e = { 0 };
	char path[96];
	int rv = 0;

	while (in->nth < snap_files(&in->m)) {
		uint32_t file = file_at(in, in->nth);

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
				request_chunks(in);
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

static struct install *find_download(struct node *n, uint64_t peer, struct cursor *c)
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
	struct install *in = find_download(n, peer, c);
	uint32_t file = cursor_u32(c);
	uint64_t off = cursor_u64(c);
	size_t len = cursor_left(c);
	struct err e = { 0 };
	struct iovec iov = { (void *)(uintptr_t)c->p, len };
	int rv;

	/* Data that is out of order belongs to a request that has since been resent. */
	if (!in || c->bad || !len || !in->out || file != file_at(in, in->nth) || off != in->got ||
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
		request_chunks(in);
		return;
	}
	node_env(n)->disk->ops->close(in->out);
	in->out = NULL;
	in->nth++;
	open_next_file(in);
}

void install_on_gone(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct install *in = find_download(n, peer, c);

	if (in)
		install_end(in);
}

/* ---- Reusing local segments -------------------------------------------------------------- */

static int copy_file(struct install *in, const char *from, const char *to, uint64_t size,
		     uint64_t *copied)
{
	struct disk *d = node_env(in->node)->disk;
	struct disk_file *src, *dst = NULL;
	uint64_t existing = 0, off;
	uint8_t *p;
	size_t n_read;
	int rv = d->ops->open(d, from, DISK_READ, &src, NULL);

	/* A missing or unreadable file is downloaded instead. */
	if (rv)
		return 0;
	if (!d->ops->size(src, &existing, NULL) && existing == size)
		rv = d->ops->open(d, to, DISK_WRITE | DISK_CREATE, &dst, &in->err);
	existing = 0;
	if (dst && !rv)
		rv = d->ops->size(dst, &existing, &in->err);
	p = xmalloc(COPY_CHUNK);
	for (off = existing; dst && !rv && off < size; off += n_read) {
		struct iovec iov = { p, COPY_CHUNK };

		if (d->ops->pread(src, p, COPY_CHUNK, off, &n_read, NULL) || !n_read)
			break;
		iov.iov_len = n_read;
		rv = d->ops->pwritev(dst, &iov, 1, off, &in->err);
		*copied += n_read;
	}
	free(p);
	d->ops->close(src);
	if (dst)
		d->ops->close(dst);
	return rv;
}

static void prepare_directory(struct disk_work *w)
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
	for (; in->step <= in->m.n_segments && copied < COPY_BYTES_PER_JOB && !in->status;
	     in->step++) {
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

static void on_prepared(struct disk_work *w)
{
	struct install *in = w->arg;

	if (!install_work_over(in))
		return;
	/* After a corrupt attempt, skip the copying: the old directory may have been the cause. */
	if (in->step <= in->m.n_segments && !install_slot(in->shard)->last_was_corrupt) {
		install_work(in, prepare_directory, on_prepared);
		return;
	}
	in->state = FETCH;
	open_next_file(in);
}

void install_prepare(struct install *in)
{
	install_work(in, prepare_directory, on_prepared);
}
