/* Fills the new shard directory with the files of a snapshot.
 *
 * Sealed segments that exist locally are copied from the old directory. The rest is downloaded
 * with a window of pipelined chunk requests and written in order. No file is trusted until the
 * CHECK state has verified it. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>
#include <string.h>

#define COPY_CHUNK (1u << 20)
#define COPY_BYTES_PER_JOB (64u << 20) /* bytes copied per helper thread job */

/* ---- Downloading ------------------------------------------------------------------------- */

/* Returns the number of the file at `position` in the download order: 1, 2, ..., and finally 0. */
static uint32_t file_at(const struct install *in, uint32_t position)
{
	return position + 1 < snap_files(&in->manifest) ? position + 1 : 0;
}

/* Returns the number of bytes of `file` that are already on disk and can be reused. */
static uint64_t reusable_bytes(const struct install *in, uint32_t file, uint64_t size)
{
	struct disk *d = node_env(in->node)->disk;
	struct disk_file *f;
	uint64_t existing = 0;
	char path[96];

	snap_file_path(&in->manifest, file, in->generation, path, sizeof path);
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

	in->request_file_size = in->request_offset = 0;
	while (in->request_file < snap_files(&in->manifest) &&
	       ++in->request_file < snap_files(&in->manifest)) {
		file = file_at(in, in->request_file);
		in->request_file_size = snap_file_bytes(&in->manifest, file);
		in->request_offset = reusable_bytes(in, file, in->request_file_size);
		if (in->request_offset < in->request_file_size)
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

	while (in->bytes_in_flight < SNAPSHOT_WINDOW &&
	       in->requests_in_flight < SNAPSHOT_REQUESTS_MAX &&
	       (in->request_offset < in->request_file_size || advance_request_file(in))) {
		uint64_t len = in->request_file_size - in->request_offset;

		if (len > SNAPSHOT_CHUNK_SIZE)
			len = SNAPSHOT_CHUNK_SIZE;
		b = node_message_begin(n, MSG_SNAPSHOT_GET);
		buf_u32(b, in->shard->id);
		buf_u64(b, in->manifest.id);
		buf_u32(b, file_at(in, in->request_file));
		buf_u32(b, (uint32_t)len);
		buf_u64(b, in->request_offset);
		if (node_message_send(n, in->peer))
			return;
		in->request_offset += len;
		in->bytes_in_flight += len;
		in->requests_in_flight++;
	}
}

void install_resend_requests(struct install *in)
{
	in->request_file = in->write_file;
	in->request_file_size = in->size;
	in->request_offset = in->written;
	in->bytes_in_flight = 0;
	in->requests_in_flight = 0;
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

	while (in->write_file < snap_files(&in->manifest)) {
		uint32_t file = file_at(in, in->write_file);

		in->size = snap_file_bytes(&in->manifest, file);
		in->written = 0;
		if (!in->size) {
			in->write_file++;
			continue;
		}
		snap_file_path(&in->manifest, file, in->generation, path, sizeof path);
		rv = ops->open(node_env(in->node)->disk, path,
			       DISK_WRITE | DISK_CREATE | DISK_WRITE_BEHIND, &in->out, &e);
		if (!rv)
			rv = ops->size(in->out, &in->written, &e);
		if (!rv && (in->written > in->size || !file)) {
			in->written = 0;
			rv = ops->truncate(in->out, 0, &e);
		}
		if (rv) {
			install_error(in, rv, &e);
			return;
		}
		if (in->written < in->size) {
			if (in->requests_in_flight)
				request_chunks(in);
			else
				install_resend_requests(in);
			install_check(in);
			return;
		}
		ops->close(in->out);
		in->out = NULL;
		in->write_file++;
	}
	in->state = CHECK;
	install_check(in);
}

uint64_t install_bytes_present(const struct shard *s)
{
	const struct install *in = install_slot(s)->active;
	uint64_t bytes = in && in->out ? in->written : 0;

	for (uint32_t i = 0; in && i < in->write_file; i++)
		bytes += snap_file_bytes(&in->manifest, file_at(in, i));
	return bytes;
}

static struct install *find_download(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t shard = cursor_u32(c);
	uint64_t id = cursor_u64(c);
	struct install *in;

	if (c->bad || shard >= node_shard_count(n))
		return NULL;
	in = install_slot(node_shard(n, shard))->active;
	return in && in->state == FETCH && !in->cancelled && in->peer == peer &&
			       in->manifest.id == id ?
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

	if (in && !c->bad && !len)
		in->queued_ms = node_now_ms(n);
	/* Data that is out of order belongs to a request that has since been resent. */
	if (!in || c->bad || !len || !in->out || file != file_at(in, in->write_file) ||
	    off != in->written || len > in->size - in->written)
		return;
	rv = node_env(n)->disk->ops->pwritev(in->out, &iov, 1, off, &e);
	if (rv) {
		install_error(in, rv, &e);
		return;
	}
	in->written += len;
	in->fetched += len;
	in->progress_ms = node_now_ms(n);
	in->bytes_in_flight -= len < in->bytes_in_flight ? len : in->bytes_in_flight;
	in->requests_in_flight -= in->requests_in_flight != 0;
	if (in->written < in->size) {
		request_chunks(in);
		install_check(in);
		return;
	}
	node_env(n)->disk->ops->close(in->out);
	in->out = NULL;
	in->write_file++;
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
		rv = d->ops->open(d, to, DISK_WRITE | DISK_CREATE | DISK_WRITE_BEHIND, &dst,
				  &in->err);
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
		in->status = snap_dir_create(d, shard, in->generation, &in->err);
		if (!in->status)
			in->status = snap_dir_clear(d, shard, in->generation, true, &in->err);
		return;
	}
	/* Sealed segments come first in the manifest. */
	for (; in->step <= in->manifest.n_segments && copied < COPY_BYTES_PER_JOB && !in->status;
	     in->step++) {
		/* Each segment has two files. */
		for (f = 1; f <= 2 && !in->status; f++) {
			uint32_t file = 2 * (in->step - 1) + f;
			uint64_t size = snap_file_bytes(&in->manifest, file);

			if (!size || !in->manifest.segments[in->step - 1].sealed)
				continue;
			snap_file_path(&in->manifest, file, in->generation - 1, from, sizeof from);
			snap_file_path(&in->manifest, file, in->generation, to, sizeof to);
			in->status = copy_file(in, from, to, size, &copied);
		}
	}
}

static void on_prepared(struct disk_work *w)
{
	struct install *in = w->arg;

	if (!install_work_finish(in))
		return;
	/* After a corrupt attempt, skip the copying: the old directory may have been the cause. */
	if (in->step <= in->manifest.n_segments && !install_slot(in->shard)->last_was_corrupt) {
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
