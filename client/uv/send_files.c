/* Implements quipu_send_files(): opens the files, has child processes sanitize them one at a time,
 * and then lets the runtime read them (client/attachments/sending.h). */
#include "client/attachments/media_type.h"
#include "client/attachments/sending.h"
#include "client/uv/host.h"
#include "client/uv/sanitize.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

struct source {
	struct runtime_op *op;
	struct source_file file;
	char *path; /* the real path of a regular file, or NULL */
};

struct send_op {
	struct runtime_op op;
	struct sending *sending;
	struct source sources[QUIPU_ATTACHMENTS_MAX];
	unsigned n, n_sanitized;
	bool original;
	struct sanitizer sanitizer;
};

static void sanitize_next(struct send_op *op);

/* Polling comes first, because a FIFO that has had no writer yet reads as empty. */
static long read_source(void *arg, void *data, size_t size)
{
	const struct source *source = arg;
	struct pollfd input = { .fd = source->file.fd, .events = POLLIN };
	ssize_t n;

	if (poll(&input, 1, 0) <= 0)
		return QUIPU_ERR_BUSY;
	n = read(input.fd, data, size);
	if (n >= 0)
		return n;
	if (errno == EINTR || errno == EAGAIN)
		return QUIPU_ERR_BUSY;
	runtime_op_fail(source->op, QUIPU_ERR_STORAGE, "file", "cannot attach %s: %s",
			source->file.name, strerror(errno));
	return QUIPU_ERR_STORAGE;
}

static const char *terminate(char *out, size_t size, struct bytes text)
{
	snprintf(out, size, "%.*s", (int)text.len, text.len ? (const char *)text.data : "");
	return out;
}

static void stage(struct send_op *op)
{
	struct {
		char name[ATTACHMENT_NAME_MAX + 1], type[ATTACHMENT_TYPE_MAX + 1];
		char blurhash[ATTACHMENT_BLURHASH_MAX + 1];
		struct quipu_picture thumbnail;
	} copies[QUIPU_ATTACHMENTS_MAX];
	struct quipu_file files[QUIPU_ATTACHMENTS_MAX];
	unsigned uninspected = 0;
	struct stat st;

	for (unsigned i = 0; i < op->n; i++) {
		const struct source_file *f = &op->sources[i].file;
		const struct attachment *a = &f->metadata;

		copies[i].thumbnail = (struct quipu_picture){ a->thumb.data, a->thumb.len };
		files[i] = (struct quipu_file){
			.name = terminate(copies[i].name, sizeof copies[i].name, a->name),
			.media_type = terminate(copies[i].type, sizeof copies[i].type, a->type),
			.blurhash = terminate(copies[i].blurhash, sizeof copies[i].blurhash,
					      a->blurhash),
			.size = fstat(f->fd, &st) ? 0 : (uint64_t)st.st_size,
			.width = a->width,
			.height = a->height,
			.duration_ms = a->duration_ms,
			.thumbnail = &copies[i].thumbnail,
			.read = read_source,
			.arg = &op->sources[i],
		};
		uninspected |= (unsigned)(!op->original && !f->inspected) << i;
	}
	sending_stage(op->sending, files, op->n, uninspected);
}

/* ---- Sanitizing -------------------------------------------------------------------------- */

/* QUIPU_SEND_ORIGINAL would avoid this error. */
static void fail_sanitizing(struct send_op *op, const struct err *e)
{
	runtime_op_fail(&op->op, QUIPU_ERR_DENIED, "metadata", "%s: %s",
			op->sources[op->n_sanitized].file.name, e->msg);
}

static void on_sanitized(struct sanitizer *s, int status, const struct err *e)
{
	struct send_op *op = s->arg;

	if (status)
		fail_sanitizing(op, e);
	if (op->op.finished)
		return;
	if (s->no_thumbnail[0])
		runtime_warn(op->op.q, QUIPU_ERR_INVALID, "no-thumbnail",
			     "%s will be sent without a thumbnail (%s)", s->file->name,
			     s->no_thumbnail);
	op->n_sanitized++;
	sanitize_next(op);
}

static void sanitize_next(struct send_op *op)
{
	struct runtime_host *h = op->op.q->host;

	for (; !op->original && op->n_sanitized < op->n; op->n_sanitized++) {
		struct err e;
		int rv;

		op->sanitizer = (struct sanitizer){ .children = host_children(h),
						    .temp_dir = host_files(h)->path,
						    .file = &op->sources[op->n_sanitized].file,
						    .done = on_sanitized,
						    .arg = op };
		rv = sanitizer_start(&op->sanitizer, &e);
		if (rv < 0)
			fail_sanitizing(op, &e);
		if (rv)
			return;
	}
	stage(op);
}

/* ---- Starting ---------------------------------------------------------------------------- */

/* Sets the name and type from the base name of `path`. A file name can contain any bytes, but an
 * attachment name must be printable UTF-8. */
static void set_name(struct source_file *source, const char *path)
{
	const char *slash = strrchr(path, '/');
	struct attachment *a = &source->metadata;

	snprintf(source->name, sizeof source->name, "%s", slash ? slash + 1 : path);
	a->name = bytes_text(source->name);
	a->type = bytes_text(media_type_for_name(source->name));
	for (char *c = source->name; *c && attachment_check(a, NULL); c++)
		if ((uint8_t)*c < 0x20 || (uint8_t)*c >= 0x7f)
			*c = '_';
}

static void add_source(struct send_op *op, const char *path, struct pending_upload_file *identity)
{
	struct source *source = &op->sources[op->n++];
	struct stat st;

	source->op = &op->op;
	/* Without O_NONBLOCK, opening a FIFO would block the loop until a writer appears. */
	source->file.fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
	if (source->file.fd < 0 || fstat(source->file.fd, &st)) {
		runtime_op_fail(&op->op, errno == ENOENT ? QUIPU_ERR_NOT_FOUND : QUIPU_ERR_STORAGE,
				"file", "cannot attach %s: %s", path, strerror(errno));
		return;
	}
	if (!S_ISREG(st.st_mode) && !S_ISFIFO(st.st_mode)) {
		runtime_op_fail(&op->op, QUIPU_ERR_INVALID, "file",
				"cannot attach %s: not a regular file", path);
		return;
	}
	set_name(&source->file, path);
	source->path = S_ISREG(st.st_mode) ? realpath(path, NULL) : NULL;
	if (source->path && strlen(source->path) <= UPLOAD_SOURCE_PATH_MAX)
		identity->source = bytes_text(source->path);
	identity->size = (uint64_t)st.st_size;
	identity->mtime_ns = (uint64_t)st.st_mtim.tv_sec * 1000000000 +
			     (uint64_t)st.st_mtim.tv_nsec;
}

static void poll_op(struct runtime_op *op)
{
	sending_poll(((struct send_op *)op)->sending);
}

static void release_op(struct runtime_op *base)
{
	struct send_op *op = (struct send_op *)base;

	sanitizer_cancel(&op->sanitizer);
	sending_free(op->sending);
	for (unsigned i = 0; i < op->n; i++) {
		if (op->sources[i].file.fd >= 0)
			close(op->sources[i].file.fd);
		free(op->sources[i].path);
	}
}

int quipu_send_files(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		     const char *const *paths, size_t n, struct quipu_sent *sent,
		     struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct send_op),
						     .needs = RUNTIME_ACTIVE,
						     .poll = poll_op,
						     .release = release_op };
	struct pending_upload_file identities[QUIPU_ATTACHMENTS_MAX] = { 0 };
	struct send_op *op = sending_start_op(q, &type, n, user);
	struct err e;

	if (!op)
		return user->error.code;
	op->original = draft && draft->flags & QUIPU_SEND_ORIGINAL;
	op->sending = sending_new(&op->op, conversation, draft, sent);
	for (size_t i = 0; i < n && sending_needs_files(op->sending); i++)
		add_source(op, paths[i], &identities[i]);
	if (sending_needs_files(op->sending))
		sending_set_sources(op->sending, identities, n);
	if (sending_needs_files(op->sending) && file_directory_create(host_files(q->host), &e))
		runtime_op_fail_err(&op->op, &e);
	if (sending_needs_files(op->sending))
		sanitize_next(op);
	return QUIPU_OK;
}
