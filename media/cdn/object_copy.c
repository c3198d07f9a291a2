/* Copies a media object (object_copy.h). If the source can provide a local file, that file is
 * passed to the destination's PUT. Otherwise the object is first downloaded into the staging
 * directory, in the same way as a client's upload (media/transfer/upload.h). */
#include "media/cdn/object_copy.h"
#include "media/transfer/upload.h"

#include <string.h>
#include <unistd.h>

static const char *destination_name(const struct object_copy *copy)
{
	return copy->to == copy->from ? copy->new_name : copy->name;
}

static void prepare_call(struct object_copy *copy, struct media_store *s,
			 void (*done)(struct media_store_call *, int, const struct err *))
{
	memset(&copy->call, 0, sizeof copy->call);
	memcpy(copy->call.name, copy->name, MEDIA_NAME_SIZE);
	copy->call.fd = -1;
	copy->call.done = done;
	copy->call.arg = copy;
	copy->active_store = s;
}

static void release_resources(struct object_copy *copy, bool remove_staged)
{
	if (copy->fd >= 0)
		close(copy->fd);
	if (copy->staging)
		upload_end(copy->staging, remove_staged);
	copy->fd = -1;
	copy->staging = NULL;
	copy->active_store = NULL;
	buf_release(&copy->pending);
}

static void finish_copy(struct object_copy *copy, int status, bool from_source, const struct err *e)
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

static void write_pending(struct object_copy *copy)
{
	size_t n = upload_put(copy->staging, copy->pending.data, copy->pending.len);

	memmove(copy->pending.data, copy->pending.data + n, copy->pending.len - n);
	copy->pending.len -= n;
}

static void on_writable(void *arg)
{
	struct object_copy *copy = arg;

	if (copy->pending.len)
		write_pending(copy);
	if (copy->pending.len)
		return;
	if (copy->downloaded)
		upload_finish(copy->staging);
	else
		copy->from->ops->resume(copy->from, &copy->call);
}

static bool on_part(struct media_store_call *call, const void *p, size_t n)
{
	struct object_copy *copy = call->arg;

	buf_put(&copy->pending, p, n);
	write_pending(copy);
	return !copy->pending.len;
}

static void on_downloaded(struct media_store_call *call, int status, const struct err *e)
{
	struct object_copy *copy = call->arg;

	copy->active_store = NULL;
	if (status) {
		finish_copy(copy, status, true, e);
		return;
	}
	copy->downloaded = true;
	if (!copy->pending.len)
		upload_finish(copy->staging);
}

/* Called when the staged file has been opened, and again when the copy has ended. */
static void on_staging_done(void *arg, int status, const struct err *e)
{
	struct object_copy *copy = arg;
	uint64_t offset = status ? 0 : upload_offset(copy->staging);

	if (status || copy->downloaded) {
		finish_copy(copy, status, status == ERR_CHECKSUM, e);
	} else if (offset == copy->size) { /* an earlier attempt completed the download */
		copy->downloaded = true;
		upload_finish(copy->staging);
	} else {
		prepare_call(copy, copy->from, on_downloaded);
		copy->call.from = offset;
		copy->call.len = copy->size - offset;
		copy->call.part = on_part;
		copy->from->ops->get(copy->from, &copy->call);
	}
}

static void start_staging(struct object_copy *copy)
{
	const struct upload_callbacks callbacks = { .done = on_staging_done,
						    .writable = on_writable,
						    .arg = copy };

	copy->active_store = NULL;
	copy->staging = upload_new(copy->workers, copy->to, destination_name(copy), copy->size,
				   copy->digest, &callbacks);
	upload_open(copy->staging);
}

/* ---- Starting and cancelling ------------------------------------------------------------- */

static void on_head(struct media_store_call *call, int status, const struct err *e)
{
	struct object_copy *copy = call->arg;
	struct err mismatch = { 0 };

	copy->fd = status ? -1 : call->fd;
	if (!status && (call->size != copy->size || memcmp(call->digest, copy->digest, 32))) {
		status = err_set(
			&mismatch, ERR_CORRUPT,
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
	memcpy(copy->call.name, destination_name(copy), MEDIA_NAME_SIZE);
	copy->call.fd = copy->fd;
	copy->call.len = copy->size;
	memcpy(copy->call.digest, copy->digest, 32);
	copy->to->ops->put(copy->to, &copy->call);
}

static void on_linked(struct media_store_call *call, int status, const struct err *e)
{
	finish_copy(call->arg, status, status == ERR_NOT_FOUND, e);
}

void object_copy_start(struct object_copy *copy)
{
	copy->fd = -1;
	if (copy->to == copy->from && copy->to->ops->link) {
		prepare_call(copy, copy->to, on_linked);
		memcpy(copy->call.name, copy->new_name, MEDIA_NAME_SIZE);
		copy->call.source = copy->name;
		copy->to->ops->link(copy->to, &copy->call);
		return;
	}
	prepare_call(copy, copy->from, on_head);
	copy->call.open = true;
	copy->from->ops->head(copy->from, &copy->call);
}

void object_copy_delete(struct object_copy *copy)
{
	prepare_call(copy, copy->to, on_destination_done);
	copy->fd = -1;
	copy->to->ops->del(copy->to, &copy->call);
}

void object_copy_cancel(struct object_copy *copy)
{
	if (copy->active_store)
		copy->active_store->ops->cancel(copy->active_store, &copy->call);
	release_resources(copy, false);
}
