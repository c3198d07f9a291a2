/* Uploads the staged files of the oldest pending upload with tus, one request at a time, and then
 * queues its message.
 *
 * The database row is the only durable state, so the uploader can be discarded at any time: when
 * the device is handed over, or when a write fails and the core reloads. The next one asks the
 * server how much of each file has arrived. All writes happen in on_timer(), outside the core and
 * the REST client, and any of them can stop the uploader. */
#include "client/uv/transfers_impl.h"
#include "base/alloc.h"
#include "client/transfer/upload_queue.h"
#include "client/uv/staging.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#define STORAGE_RETRY_MS 2000

struct uploader {
	struct quipu *q; /* NULL once stopped */
	struct pending_upload upload;
	struct buf storage; /* for the spans of `upload` */
	bool damaged;	    /* the row cannot be read, so only upload.id is valid */
	unsigned file;	    /* index of the current file; upload.n when all are uploaded */
	int fd;		    /* its staging file, or -1 */
	uint64_t offset;    /* read position in `fd` */
	int read_errno;	    /* why `fd` cannot be read, or 0 */
	struct tus tus;
	struct buf token; /* of the last request */
	struct client_rest *rest;
	uv_timer_t timer; /* runs the next step */
	struct progress_meter meter;
	bool warned; /* the current interruption has been reported */
};

static void on_timer(uv_timer_t *timer);

static void schedule(struct uploader *u, uint64_t delay_ms)
{
	if (u->q)
		uv_timer_start(&u->timer, on_timer, delay_ms, 0);
}

static void report_progress(struct uploader *u, uint64_t done)
{
	transfers_report_progress(
		u->q, &u->meter, u->upload.file[u->file].attachment.name,
		(struct quipu_event){ .op = send_files_find_op(u->q, u->upload.id),
				      .phase = QUIPU_PHASE_UPLOAD,
				      .done = done,
				      .total = u->tus.len });
}

static void select_file(struct uploader *u, unsigned index)
{
	if (u->fd >= 0)
		close(u->fd);
	u->fd = -1;
	u->file = index;
	u->meter = (struct progress_meter){ 0 };
	if (index < u->upload.n)
		upload_queue_start_file(u->q, &u->tus, &u->upload.file[index]);
}

/* ---- Writes ------------------------------------------------------------------------------ */

static bool begin_write(struct uploader *u)
{
	if (core_enter(u->q, 0, NULL) == QUIPU_OK)
		return true;
	schedule(u, STORAGE_RETRY_MS);
	return false;
}

/* Deletes the row, in the transaction that queues the message unless there is a `failure`. */
static void end_upload(struct uploader *u, const struct quipu_error *failure)
{
	struct quipu *q = u->q;
	struct quipu_error error;
	uint64_t id = u->upload.id, message = 0;

	if (!begin_write(u))
		return;
	if (!failure && upload_queue_send(q, &u->upload, &message, &error))
		failure = &error;
	pending_upload_delete(q->db, id);
	if (core_leave(q, QUIPU_OK, NULL)) {
		schedule(u, STORAGE_RETRY_MS);
		return;
	}
	staging_remove(q->transfers->staging_dir, id);
	if (failure && !send_files_find_op(q, id))
		core_warn(q, failure->code, "upload-failed", "not sent: %s", failure->message);
	send_files_finish(q, id, message, failure);
	uploader_stop(q);
}

static void fail_upload(struct uploader *u, int code, const char *name, const char *cause)
{
	struct span file = u->damaged ? span_of(NULL, 0) : u->upload.file[u->file].attachment.name;
	struct quipu_error error;

	core_fail(&error, code, name, "cannot upload %.*s: %s", file.n ? (int)file.n : 6,
		  file.n ? (const char *)file.p : "a file", cause);
	end_upload(u, &error);
}

/* Persists the server's object ID before any data is sent, so that the upload can resume. Returns
 * false if the upload cannot continue now. */
static bool store_object_id(struct uploader *u)
{
	struct pending_upload_file *f = &u->upload.file[u->file];
	struct quipu *q = u->q;

	if (!upload_queue_adopt_object(f, &u->tus))
		return true;
	if (!begin_write(u)) {
		f->created = false;
		return false;
	}
	pending_upload_store(q->db, q->vault, q->rand, &u->upload);
	if (core_leave(q, QUIPU_OK, NULL) == QUIPU_OK)
		return u->q != NULL;
	f->created = false;
	schedule(u, STORAGE_RETRY_MS);
	return false;
}

/* ---- Requests ---------------------------------------------------------------------------- */

static bool read_body(void *arg, void *p, size_t n)
{
	struct uploader *u = arg;

	for (uint8_t *to = p; n;) {
		ssize_t r = pread(u->fd, to, n, (off_t)u->offset);

		if (r < 0 && errno == EINTR)
			continue;
		if (r <= 0) {
			u->read_errno = r < 0 ? errno : ENODATA;
			return false;
		}
		to += r;
		n -= (size_t)r;
		u->offset += (uint64_t)r;
	}
	report_progress(u, u->offset);
	return true;
}

static void on_response(void *arg, const struct client_response *response, const char *reason)
{
	struct uploader *u = arg;
	bool token_rejected = response && response->status == 401;

	tus_on_response(&u->tus, response);
	schedule(u, u->tus.state == TUS_REJECTED ? 0 : u->tus.wait_ms);
	if (token_rejected) {
		core_token_rejected(u->q, (const char *)u->token.data);
	} else if (!u->tus.wait_ms) {
		u->warned = false;
	} else if (!u->warned && !u->read_errno && u->tus.state != TUS_REJECTED) {
		u->warned = true;
		core_warn(u->q, QUIPU_ERR_NETWORK, "upload-interrupted",
			  "upload interrupted (%s); trying again",
			  response ? u->tus.problem : reason);
	}
}

static void send_request(struct uploader *u)
{
	const struct client_stream stream = { .read_body = read_body, .arg = u };
	struct client_request request;

	prim_wipe_buf(&u->token);
	buf_printf(&u->token, "%s%c", core_token(u->q), 0);
	tus_next_request(&u->tus, &request);
	request.token = (const char *)u->token.data;
	u->offset = u->tus.offset;
	if (u->tus.state == TUS_SEND)
		AN(client_rest_stream(u->rest, &request, &stream, on_response, u));
	else
		AN(client_rest_call(u->rest, &request, on_response, u));
}

/* The file is opened only when its data is needed. After a power failure, a row can reappear whose
 * files were uploaded and deleted. */
static void open_staging_file(struct uploader *u)
{
	char *path = staging_path(u->q->transfers->staging_dir, u->upload.id, u->file);

	u->fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	u->read_errno = u->fd < 0 ? errno : 0;
	free(path);
}

static void on_timer(uv_timer_t *timer)
{
	struct uploader *u = timer->data;

	if (u->damaged) {
		fail_upload(u, QUIPU_ERR_STORAGE, "damaged", "its database record is damaged");
	} else if (u->file == u->upload.n) {
		end_upload(u, NULL);
	} else if (u->read_errno == EMFILE || u->read_errno == ENFILE) {
		u->read_errno = 0;
		schedule(u, STORAGE_RETRY_MS);
	} else if (u->read_errno) {
		fail_upload(u, QUIPU_ERR_STORAGE, "damaged", "its encrypted copy cannot be read");
	} else if (u->tus.state == TUS_REJECTED) {
		fail_upload(u, QUIPU_ERR_SERVER, u->tus.problem, quipu_explain(u->tus.problem));
	} else if (!store_object_id(u)) {
		return;
	} else if (u->tus.state == TUS_DONE) {
		report_progress(u, u->tus.len);
		select_file(u, u->file + 1);
		schedule(u, 0);
	} else if (u->tus.state == TUS_SEND && u->fd < 0) {
		open_staging_file(u);
		schedule(u, 0);
	} else {
		send_request(u);
	}
}

/* ---- Starting and stopping --------------------------------------------------------------- */

void uploader_poll(struct quipu *q)
{
	struct transfers *t = q->transfers;
	struct uploader *u;
	uint64_t id;

	if (t->uploader || t->no_uploads || !core_wants_connection(q) ||
	    quipu_state(q, NULL) == QUIPU_STATE_STOPPED)
		return;
	id = pending_upload_next(q->db, 0);
	t->no_uploads = !id;
	if (!id)
		return;
	u = t->uploader = xcalloc(1, sizeof *u);
	u->q = q;
	u->fd = -1;
	u->rest = host_open_rest(q);
	AZ(uv_timer_init(host_loop(q), &u->timer));
	u->timer.data = u;
	u->damaged = pending_upload_load(q->db, q->vault, id, &u->upload, &u->storage) != 0;
	u->upload.id = id;
	if (db_error(q->db)) {
		uploader_stop(q);
		return;
	}
	if (!u->damaged)
		select_file(u, 0);
	schedule(u, 0);
}

static void free_uploader(uv_handle_t *timer)
{
	struct uploader *u = timer->data;

	if (u->fd >= 0)
		close(u->fd);
	prim_wipe_buf(&u->storage);
	prim_wipe_buf(&u->token);
	prim_wipe(u, sizeof *u);
	free(u);
}

void uploader_stop(struct quipu *q)
{
	struct uploader *u = q->transfers->uploader;

	if (!u)
		return;
	q->transfers->uploader = NULL;
	u->q = NULL;
	client_rest_close(u->rest, NULL, NULL);
	uv_close((uv_handle_t *)&u->timer, free_uploader);
}
