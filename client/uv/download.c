/* Implements quipu_download() with HTTP range requests, retrying with backoff.
 *
 * Opening the partial file and finishing it run in the thread pool, because they may read or
 * sync a large file. After a verification failure the download restarts once from the
 * beginning, in case the partial file was corrupt. */
#include "client/uv/transfers_impl.h"
#include "base/alloc.h"
#include "client/transfer/tus.h"
#include "client/uv/download_file.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

struct download_op {
	struct core_op op;
	char **path;
	struct download *download;
};

/* Outlives its operation while the thread pool works on it. */
struct download {
	struct download_op *op; /* NULL once that is released */
	char *dir, *path;
	struct attachment file;
	struct buf storage; /* for the spans of `file` */
	uint64_t total;	    /* bytes of the encrypted object */
	struct download_file *part;
	struct client_rest *rest;
	struct buf token; /* of the last request */
	uv_timer_t retry_timer;
	uv_work_t work;
	bool working, restarted;
	bool warned; /* the current interruption has been reported */
	int rv;	     /* result of the last file operation */
	struct err e;
	unsigned tries;
	struct progress_meter meter;
};

static void request_remainder(struct download *d);

static void free_download(uv_handle_t *timer)
{
	struct download *d = timer->data;

	prim_wipe(d, sizeof *d);
	free(d);
}

/* The partial file is kept, and is unlocked at once so that the call can be repeated. */
static void close_download(struct download *d)
{
	download_file_close(d->part, false);
	prim_wipe_buf(&d->storage);
	prim_wipe_buf(&d->token);
	free(d->dir);
	free(d->path);
	uv_close((uv_handle_t *)&d->retry_timer, free_download);
}

static void release_op(struct core_op *base)
{
	struct download *d = ((struct download_op *)base)->download;

	if (!d)
		return;
	d->op = NULL;
	client_rest_close(d->rest, NULL, NULL);
	if (!d->working)
		close_download(d);
}

/* ---- Thread pool work -------------------------------------------------------------------- */

static void on_work_done(uv_work_t *work, int status);

static void queue_work(struct download *d, uv_work_cb work)
{
	d->work.data = d;
	d->working = true;
	AZ(uv_queue_work(d->retry_timer.loop, &d->work, work, on_work_done));
}

static void open_part(uv_work_t *work)
{
	struct download *d = work->data;

	d->rv = download_file_open(&d->part, d->dir, &d->file, &d->e);
}

static void finish_part(uv_work_t *work)
{
	struct download *d = work->data;

	d->rv = download_file_finish(d->part, &d->path, &d->e);
}

/* Discards a corrupt partial file and restarts once. Other errors end the download. */
static void handle_file_error(struct download *d)
{
	struct core_op *op = &d->op->op;

	if (d->rv == ERR_CHECKSUM || d->rv == ERR_FORMAT) {
		download_file_close(d->part, true);
		d->part = NULL;
		if (d->restarted)
			core_op_fail(op, QUIPU_ERR_VERIFY, "digest", "%s", d->e.msg);
		else
			queue_work(d, open_part);
		d->restarted = true;
	} else if (d->rv == ERR_PROTOCOL) {
		core_op_fail(op, QUIPU_ERR_SERVER, "protocol", "%s", d->e.msg);
	} else {
		core_op_fail(op, d->rv == ERR_LOCKED ? QUIPU_ERR_BUSY : QUIPU_ERR_STORAGE, "file",
			     "%s", d->e.msg);
	}
}

static void on_work_done(uv_work_t *work, int status)
{
	struct download *d = work->data;

	(void)status;
	d->working = false;
	if (!d->op) {
		close_download(d);
		return;
	}
	if (d->op->op.finished)
		return;
	if (d->rv) {
		handle_file_error(d);
	} else if (d->path) {
		if (d->op->path)
			*d->op->path = result_string(d->path);
		core_op_succeed(&d->op->op);
	} else {
		request_remainder(d);
	}
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_retry_timer(uv_timer_t *timer)
{
	request_remainder(timer->data);
}

/* Reports `reason` unless it is NULL. */
static void schedule_retry(struct download *d, const char *reason, uint64_t retry_s)
{
	struct quipu *q = d->op->op.q;

	uv_timer_start(&d->retry_timer, on_retry_timer,
		       tus_retry_delay_ms(d->tries++, retry_s, q->rand), 0);
	if (reason && !d->warned) {
		d->warned = true;
		core_warn(q, QUIPU_ERR_NETWORK, "download-interrupted",
			  "download interrupted (%s); trying again", reason);
	}
}

static void on_token_checked(struct core_op *op, const struct core_response *response)
{
	if (response->status == 401)
		core_op_fail_response(op, response, "cannot download attachment");
	else
		schedule_retry(((struct download_op *)op)->download, NULL, 0);
}

/* A request through the core waits for the new token, and fails if there can be none. */
static void renew_token(struct download *d)
{
	char path[64];
	const struct core_request request = { .method = "HEAD",
					      .path = path,
					      .headers = TUS_VERSION_HEADER };

	core_token_rejected(d->op->op.q, (const char *)d->token.data);
	tus_object_path(path, d->file.object);
	core_op_request(&d->op->op, &request, on_token_checked);
}

/* Returns true if the received bytes start at the next offset that the file needs. */
static bool range_is_expected(const struct download *d, const struct client_response *response,
			      size_t len)
{
	char range[32] = "";
	uint64_t from = 0;
	size_t n;
	const char *p = client_response_header(response, "Content-Range", &n);

	if (p) /* the value is not NUL-terminated */
		memcpy(range, p, n < sizeof range ? n : sizeof range - 1);
	if (response->status == 206 && sscanf(range, "bytes %" SCNu64 "-", &from) != 1)
		return false;
	return from + response->streamed - len == download_file_offset(d->part);
}

static bool on_body(void *arg, const struct client_response *response, const void *p, size_t n)
{
	struct download *d = arg;

	if (!range_is_expected(d, response, n)) {
		d->rv = err_set(&d->e, ERR_PROTOCOL,
				"cannot download attachment: the server returned the "
				"wrong byte range");
		return false;
	}
	d->rv = download_file_feed(d->part, p, n, &d->e);
	d->tries = 0;
	d->warned = false;
	transfers_report_progress(d->op->op.q, &d->meter, d->file.name,
				  (struct quipu_event){ .op = d->op->op.user,
							.phase = QUIPU_PHASE_DOWNLOAD,
							.done = download_file_offset(d->part),
							.total = d->total });
	return d->rv == 0;
}

static void handle_error_status(struct download *d, const struct client_response *response)
{
	unsigned status = response->status;
	char problem[48];

	tus_problem(problem, sizeof problem, response);
	if (status == 401)
		renew_token(d);
	else if (status == 404 || status == 410)
		core_op_fail(&d->op->op, QUIPU_ERR_NOT_FOUND, "gone",
			     "cannot download attachment: it is no longer on the server");
	else if (status >= 500 || status == 408 || status == 429)
		schedule_retry(d, problem, response->retry_s);
	else
		core_op_fail(&d->op->op, QUIPU_ERR_SERVER, problem,
			     "cannot download attachment: the server rejected the request (%s)",
			     problem);
}

static void on_response(void *arg, const struct client_response *response, const char *reason)
{
	struct download *d = arg;

	if (d->op->op.finished)
		return;
	if (d->rv)
		handle_file_error(d);
	else if (download_file_offset(d->part) == d->total)
		queue_work(d, finish_part);
	else if (!response || response->status / 100 == 2)
		schedule_retry(d, response ? "the response was incomplete" : reason, 0);
	else
		handle_error_status(d, response);
}

static void request_remainder(struct download *d)
{
	const struct client_stream stream = { .on_body = on_body, .arg = d };
	char path[64], range[64];
	struct client_request request = { .method = "GET", .path = path, .headers = range };

	prim_wipe_buf(&d->token);
	buf_printf(&d->token, "%s%c", core_token(d->op->op.q), 0);
	request.token = (const char *)d->token.data;
	tus_object_path(path, d->file.object);
	snprintf(range, sizeof range, "Range: bytes=%" PRIu64 "-\r\n",
		 download_file_offset(d->part));
	AN(client_rest_stream(d->rest, &request, &stream, on_response, d));
}

int quipu_download(struct quipu *q, uint64_t attachment, const char *directory, char **path,
		   struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct download_op),
						  .needs = CORE_ACCOUNT,
						  .release = release_op };
	struct download_op *op = core_op_start(q, &type, user);
	struct download *d;

	if (path)
		*path = NULL;
	if (!op)
		return user->error.code;
	d = op->download = xcalloc(1, sizeof *d);
	op->path = path;
	d->op = op;
	d->dir = xstrdup(directory ? directory : ".");
	d->rest = host_open_rest(q);
	AZ(uv_timer_init(host_loop(q), &d->retry_timer));
	d->retry_timer.data = d;
	if (timeline_get_attachment(q, attachment, &d->file, &d->storage)) {
		d->total = attachment_encrypted_len(d->file.len);
		queue_work(d, open_part);
	} else {
		core_op_fail(&op->op, QUIPU_ERR_NOT_FOUND, "not-found",
			     "no such attachment %" PRIu64, attachment);
	}
	return QUIPU_OK;
}
