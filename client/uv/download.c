/* Implements quipu_download(): saves what the runtime reads (client/attachments/reading.h). */
#include "base/alloc.h"
#include "client/attachments/reading.h"
#include "client/runtime/runtime.h"
#include "client/timeline/model/message.h"
#include "client/uv/download_file.h"
#include "client/uv/host.h"

#include <stdlib.h>

struct download_op {
	struct runtime_op op;
	char **path;
	struct reading *reading;
	struct output *output;
};

/* Outlives its operation while the thread pool syncs and renames the file. */
struct output {
	struct download_op *op; /* NULL once that is released */
	struct download_file *file;
	uv_work_t work;
	bool finishing;
	char *path;
	struct err error;
};

static void fail(struct runtime_op *op, const struct err *e)
{
	runtime_op_fail(op, e->code == ERR_LOCKED ? QUIPU_ERR_BUSY : QUIPU_ERR_STORAGE, "file",
			"%s", e->msg);
}

static void free_output(struct output *o)
{
	download_file_close(o->file);
	free(o->path);
	free(o);
}

static bool write_output(void *arg, const void *data, size_t size)
{
	struct output *o = arg;

	if (download_file_write(o->file, data, size, &o->error))
		fail(&o->op->op, &o->error);
	return !o->error.code;
}

static void finish_in_thread(uv_work_t *work)
{
	struct output *o = work->data;

	download_file_finish(o->file, &o->path, &o->error);
}

static void on_finished(uv_work_t *work, int status)
{
	struct output *o = work->data;

	(void)status;
	o->finishing = false;
	if (!o->op) {
		free_output(o);
	} else if (o->error.code) {
		fail(&o->op->op, &o->error);
	} else if (!o->op->op.finished) {
		if (o->op->path)
			*o->op->path = result_string(o->path);
		runtime_op_succeed(&o->op->op);
	}
}

static void poll_op(struct runtime_op *base)
{
	struct download_op *op = (struct download_op *)base;
	struct output *o = op->output;

	if (o->finishing || !reading_poll(op->reading))
		return;
	o->finishing = true;
	o->work.data = o;
	AZ(uv_queue_work(host_loop(base->q->host), &o->work, finish_in_thread, on_finished));
}

static void release_op(struct runtime_op *base)
{
	struct download_op *op = (struct download_op *)base;

	reading_free(op->reading);
	op->output->op = NULL;
	if (!op->output->finishing)
		free_output(op->output);
}

int quipu_download(struct quipu *q, uint64_t attachment, const char *directory, char **path,
		   struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct download_op),
						     .needs = RUNTIME_ACCOUNT,
						     .poll = poll_op,
						     .release = release_op };
	struct download_op *op = runtime_op_start(q, &type, user);
	struct buf storage = BUF_INIT;
	struct attachment a;
	struct output *o;

	if (path)
		*path = NULL;
	if (!op)
		return user->error.code;
	o = op->output = xcalloc(1, sizeof *o);
	o->op = op;
	op->path = path;
	op->reading = reading_new(&op->op, attachment, write_output, o);
	if (timeline_get_attachment(q, attachment, &a, &storage) &&
	    download_file_open(&o->file, directory ? directory : ".", &a, &o->error))
		fail(&op->op, &o->error);
	prim_wipe(&a, sizeof a);
	prim_wipe_buf(&storage);
	return QUIPU_OK;
}
