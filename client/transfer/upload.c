/* Serializes pending uploads, and encrypts attachments into staging files. See upload.h. */
#include "client/transfer/upload.h"
#include "base/alloc.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

/* ---- serialization ----------------------------------------------------------------------- */

void pending_upload_encode(struct buf *out, const struct pending_upload *upload)
{
	unsigned i;

	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_uint(out, 1, upload->to);
	fields_put_bytes(out, 2, upload->mid, sizeof upload->mid);
	fields_put_text(out, 3, upload->text);
	cbor_put_head(out, CBOR_UINT, 4);
	cbor_put_head(out, CBOR_ARRAY, upload->n);
	for (i = 0; i < upload->n; i++) {
		const struct pending_upload_file *f = &upload->file[i];

		cbor_put_head(out, CBOR_MAP, 5);
		cbor_put_head(out, CBOR_UINT, 1);
		attachment_encode(out, &f->attachment);
		fields_put_uint(out, 2, f->created);
		fields_put_bytes(out, 3, f->source.p, f->source.n);
		fields_put_uint(out, 4, f->size);
		fields_put_uint(out, 5, f->mtime_ns);
	}
}

static void decode_file(struct cursor *c, struct pending_upload_file *f)
{
	struct fields m = fields_begin(c);

	fields_require(&m, 1);
	attachment_decode(c, &f->attachment);
	fields_require(&m, 2);
	f->created = fields_uint(&m, 1);
	fields_require(&m, 3);
	f->source = fields_bytes(&m, UPLOAD_SOURCE_PATH_MAX);
	fields_require(&m, 4);
	f->size = fields_uint(&m, UINT64_MAX);
	fields_require(&m, 5);
	f->mtime_ns = fields_uint(&m, UINT64_MAX);
	fields_end(&m);
}

int pending_upload_decode(struct pending_upload *upload, uint64_t id, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	struct fields m = fields_begin(&c);
	uint64_t files;

	memset(upload, 0, sizeof *upload);
	upload->id = id;
	fields_require(&m, 1);
	upload->to = fields_uint(&m, UINT64_MAX);
	fields_require(&m, 2);
	fields_exact(&m, upload->mid, sizeof upload->mid);
	fields_require(&m, 3);
	upload->text = fields_text(&m, CONTENT_TEXT_MAX);
	fields_require(&m, 4);
	files = cbor_expect(&c, CBOR_ARRAY);
	if (files == 0 || files > CONTENT_ATTACHMENTS_MAX)
		c.bad = true;
	for (; upload->n < files && !c.bad; upload->n++)
		decode_file(&c, &upload->file[upload->n]);
	fields_end(&m);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void pending_upload_content(struct content *c, const struct pending_upload *upload)
{
	unsigned i;

	memset(c, 0, sizeof *c);
	c->kind = CONTENT_TEXT;
	c->conversation = upload->to;
	memcpy(c->mid, upload->mid, sizeof c->mid);
	c->text = upload->text;
	c->attachments_n = upload->n;
	for (i = 0; i < upload->n; i++)
		c->attachments[i] = upload->file[i].attachment;
}

/* ---- staging files ----------------------------------------------------------------------- */

char *pending_upload_path(const char *dir, uint64_t id, unsigned index)
{
	return xasprintf("%s/%" PRIu64 "-%u", dir, id, index);
}

struct staging_buffers {
	struct attachment_encryptor encryptor;
	uint8_t in[ATTACHMENT_CHUNK], out[ATTACHMENT_ENCRYPTED_CHUNK];
};

/* Reads and encrypts one block. Sets *eof at the end of the input. */
static int encrypt_block(struct staging_job *job, struct staging_buffers *buffers, int out_fd,
			 bool *eof, struct err *e)
{
	ssize_t n_read = read(job->fd, buffers->in, sizeof buffers->in);
	size_t offset = 0, consumed, n;
	int rv = 0;

	if (n_read < 0 && errno == EINTR)
		return 0;
	if (n_read < 0)
		return err_errno(e, errno, "cannot read attachment");
	*eof = n_read == 0;
	while (!rv && offset < (size_t)n_read) {
		n = attachment_encrypt_update(&buffers->encryptor, buffers->in + offset,
					      (size_t)n_read - offset, &consumed, buffers->out);
		if (consumed == 0 && n == 0)
			return err_set(e, ERR_TOO_LARGE,
				       "cannot attach file: it exceeds %llu bytes",
				       ATTACHMENT_LEN_MAX);
		offset += consumed;
		rv = file_write_all(out_fd, buffers->out, n, job->path, e);
	}
	__atomic_fetch_add(&job->done, (uint64_t)n_read, __ATOMIC_RELAXED);
	return rv;
}

static int encrypt_file(struct staging_job *job, struct staging_buffers *buffers, int out_fd,
			struct err *e)
{
	bool eof = false;
	size_t n;
	int rv = 0;

	attachment_encrypt_init(&buffers->encryptor, job->attachment, job->rand);
	while (!rv && !eof) {
		if (__atomic_load_n(&job->stop, __ATOMIC_RELAXED))
			return err_set(e, ERR_CLOSED, "the upload was canceled");
		rv = encrypt_block(job, buffers, out_fd, &eof, e);
	}
	while (!rv && (n = attachment_encrypt_final(&buffers->encryptor, buffers->out)) > 0)
		rv = file_write_all(out_fd, buffers->out, n, job->path, e);
	if (!rv && fsync(out_fd))
		rv = err_errno(e, errno, "cannot sync %s", job->path);
	return rv;
}

int staging_job_run(struct staging_job *job, struct err *e)
{
	struct staging_buffers *buffers;
	int rv, out_fd;

	unlink(job->path); /* a crashed process may have left the file */
	out_fd = open(job->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (out_fd < 0)
		return err_errno(e, errno, "cannot create %s", job->path);
	buffers = xmalloc(sizeof *buffers);
	rv = encrypt_file(job, buffers, out_fd, e);
	close(out_fd);
	if (rv)
		unlink(job->path);
	prim_wipe(buffers, sizeof *buffers);
	free(buffers);
	return rv;
}
