/* Copies an object between two stores. If the source can provide a local file, that file is
 * passed to the destination's PUT. Otherwise the object is first downloaded into the staging
 * directory, in the same way as a client's upload (media/upload.h). */
#include "media/cdn/object_copy.h"
#include "media/upload.h"

#include <string.h>
#include <unistd.h>

static void prepare_call(struct carry *copy, struct media_store *s,
			 void (*done)(struct media_store_call *, int, const struct err *))
{
	memset(&copy->call, 0, sizeof copy->call);
	memcpy(copy->call.name, copy->name, MEDIA_NAME);
	copy->call.fd = -1;
	copy->call.done = done;
	copy->call.arg = copy;
	copy->asked = s;
}

static void release_resources(struct carry *copy, bool remove_staged)
{
	if (copy->fd >= 0)
		close(copy->fd);
	if (copy->down)
		upload_end(copy->down, remove_staged);
	copy->fd = -1;
	copy->down = NULL;
	copy->asked = NULL;
	buf_release(&copy->rest);
}

static void finish_copy(struct carry *copy, int status, bool from_source, const struct err *e)
{
	struct err error = { 0 }; /* `e` may point into memory that is released below */

	if (e)
		error = *e;
	release_resources(copy, !status);
	copy->done(copy, status, from_source, &error);
}

static void on_destination_done(struct media_store_call *call, int status, const struct err *e)
{
	finish_copy(call->arg, status, false, e);
}

/* ---- Copying through a staged file ------------------------------------------------------- */

static void write_pending(struct carry *copy)
{
	size_t n = upload_put(copy->down, copy->rest.data, copy->rest.len);

	memmove(copy->rest.data, copy->rest.data + n, copy->rest.len - n);
	copy->rest.len -= n;
}

static void on_writable(void *arg)
{
	struct carry *copy = arg;

	if (copy->rest.len)
		write_pending(copy);
	if (copy->rest.len)
		return;
	if (copy->read)
		upload_finish(copy->down);
	else
		copy->from->ops->go(copy->from, &copy->call);
}

static bool on_part(struct media_store_call *call, const void *p, size_t n)
{
	struct carry *copy = call->arg;

	buf_put(&copy->rest, p, n);
	write_pending(copy);
	return !copy->rest.len;
}

static void on_downloaded(struct media_store_call *call, int status, const struct err *e)
{
	struct carry *copy = call->arg;

	copy->asked = NULL;
	if (status) {
		finish_copy(copy, status, true, e);
		return;
	}
	copy->read = true;
	if (!copy->rest.len)
		upload_finish(copy->down);
}

/* Called when the staged file has been opened, and again when the copy has ended. */
static void on_staging_done(void *arg, int status, const struct err *e)
{
	struct carry *copy = arg;
	uint64_t offset = status ? 0 : upload_at(copy->down);

	if (status || copy->read) {
		finish_copy(copy, status, status == ERR_CHECKSUM, e);
	} else if (offset == copy->size) { /* an earlier attempt completed the download */
		copy->read = true;
		upload_finish(copy->down);
	} else {
		prepare_call(copy, copy->from, on_downloaded);
		copy->call.from = offset;
		copy->call.len = copy->size - offset;
		copy->call.part = on_part;
		copy->from->ops->get(copy->from, &copy->call);
	}
}

static void start_staging(struct carry *copy)
{
	const struct upload_user callbacks = { .done = on_staging_done,
					       .room = on_writable,
					       .arg = copy };

	copy->asked = NULL;
	copy->down = upload_new(copy->lanes, copy->to, copy->name, copy->size, copy->digest,
				&callbacks);
	upload_open(copy->down);
}

/* ---- Starting and cancelling ------------------------------------------------------------- */

static void on_head(struct media_store_call *call, int status, const struct err *e)
{
	struct carry *copy = call->arg;
	struct err mismatch = { 0 };

	copy->fd = status ? -1 : call->fd;
	if (!status && (call->size != copy->size || memcmp(call->digest, copy->digest, 32))) {
		status = err_set(
			&mismatch, ERR_DAMAGED,
			"stored object %s does not match the size or digest in its metadata",
			copy->name);
		e = &mismatch;
	}
	if (status) {
		finish_copy(copy, status, true, e);
		return;
	}
	if (copy->fd < 0) {
		start_staging(copy);
		return;
	}
	prepare_call(copy, copy->to, on_destination_done);
	copy->call.fd = copy->fd;
	copy->call.len = copy->size;
	memcpy(copy->call.digest, copy->digest, 32);
	copy->to->ops->put(copy->to, &copy->call);
}

void carry_begin(struct carry *copy)
{
	prepare_call(copy, copy->from, on_head);
	copy->fd = -1;
	copy->call.open = true;
	copy->from->ops->head(copy->from, &copy->call);
}

void carry_remove(struct carry *copy)
{
	prepare_call(copy, copy->to, on_destination_done);
	copy->fd = -1;
	copy->to->ops->del(copy->to, &copy->call);
}

void carry_cancel(struct carry *copy)
{
	if (copy->asked)
		copy->asked->ops->cancel(copy->asked, &copy->call);
	release_resources(copy, false);
}
