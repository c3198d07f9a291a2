/* Downloads attachments into the device's files with range requests, and verifies their digests.
 *
 * Any process downloads for its own readers, and the lock on the file keeps two from writing it.
 * The holder also works through the queue of automatic downloads. It runs one at a time for each
 * author, the authors take turns, and a download that keeps failing gives up its turn. No account
 * can therefore hold up the downloads from another. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/attachments/catalog.h"
#include "client/attachments/downloads.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/reading.h"
#include "client/attachments/recovery.h"
#include "client/attachments/transfers.h"
#include "client/attachments/tus.h"
#include "client/timeline/model/message.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Browsers open six HTTP/1.1 connections to a server, and uploads and the runtime need some. */
#define REQUESTED_MAX 2
#define AUTOMATIC_MAX 2
#define LOCK_RETRY_MS 100
#define AUTOMATIC_TRIES 3    /* failed requests after which an automatic download is postponed */
#define POSTPONE_MS 60000ull /* by this long */
#define RECHECK_MS 1000

enum download_step {
	DOWNLOAD_OPENING,
	DOWNLOAD_HASHING, /* the bytes of an earlier attempt */
	DOWNLOAD_FETCHING,
	DOWNLOAD_SYNCING,
};

struct download {
	struct runtime_op op;
	struct list link; /* in attachments.downloads, until it has ended */
	struct attachment_row row;
	bool automatic;	    /* it came from the queue, and continues without a reader */
	bool first_attempt; /* of its reader */
	uint8_t digest[SHA256_LEN];
	char name[ATTACHMENT_NAME_MAX + 1];
	enum download_step step;
	struct local_file *file;
	uint64_t received; /* bytes that the server has sent, which the author pays for */
	uint64_t existing; /* bytes that the file had when it was opened */
	uint64_t offset;   /* bytes that `hash` covers */
	struct digest *hash;
	bool restarted; /* after a wrong digest */
	bool direct;	/* without the CDN */
	struct progress_meter meter;
	/* The current request, and the outcome of the last. */
	struct stream request;
	bool renewing; /* it is the runtime's, and waits for a new token */
	struct buf token;
	struct retry retry;
	unsigned tries;
	bool warned;	  /* the current interruption has been reported */
	unsigned refusal; /* an HTTP status that poll() has yet to handle */
	char problem[48];
	struct err error; /* likewise */
};

#define FOR_EACH_DOWNLOAD(d, q)                                                          \
	for (struct download *d = container_of((q)->attachments->downloads->active.next, \
					       struct download, link);                   \
	     &d->link != &(q)->attachments->downloads->active;                           \
	     d = container_of(d->link.next, struct download, link))

struct downloads {
	struct list active;   /* struct download */
	bool queue_empty;     /* no attachment waits for an automatic download */
	bool recheck_due;     /* the consent or the limits may have changed since the last scan */
	uint64_t recheck_us;  /* earliest time of the next scan for that reason */
	uint64_t last_author; /* of the last automatic download; the others take turns */
};

struct downloads *downloads_new(void)
{
	struct downloads *all = xcalloc(1, sizeof *all);

	list_init(&all->active);
	return all;
}

void downloads_on_queued(struct quipu *q)
{
	q->attachments->downloads->queue_empty = false;
}

/* ---- Ending ------------------------------------------------------------------------------ */

static void stop(struct runtime_op *op)
{
	struct download *d = (struct download *)op;

	if (list_empty(&d->link))
		return;
	list_remove(&d->link);
	stream_cancel(op->q, &d->request);
	local_file_close(&d->file);
	digest_free(d->hash);
	prim_wipe_buf(&d->token);
	if (op->error.code)
		reading_on_download_failed(op->q, d->row.id, &op->error);
	runtime_op_succeed(op);
	runtime_emit_change(op->q, QUIPU_EVENT_ATTACHMENT, d->row.message);
	attachments_wake(op->q);
}

/* The size in a pointer is only a claim, so the author is charged when the attempt ends. */
static void charge(struct download *d)
{
	if (d->automatic && !d->row.wanted)
		limits_charge(d->op.q, BUDGET_DOWNLOAD, d->row.author, d->received);
}

/* Ends an attempt that has failed, and reads the row again in order to change it. Returns false if
 * the outcome no longer matters, for example because an answer has named another object. */
static bool begin_update(struct download *d, struct attachment_row *row)
{
	struct quipu *q = d->op.q;

	charge(d);
	return db_write(q->db) && catalog_get(q, d->row.id, row) && !row->stored &&
	       memcmp(row->object, d->row.object, sizeof row->object) == 0;
}

/* Leaves the attachment in the queue, if it is there. The failure may be temporary. */
static void postpone(struct download *d)
{
	struct attachment_row row;

	if (begin_update(d, &row) && row.step == FETCH_QUEUED)
		catalog_set_step(d->op.q, &row, FETCH_QUEUED,
				 runtime_steady_ms(d->op.q) + POSTPONE_MS);
	stop(&d->op);
}

static void give_up(struct download *d)
{
	struct attachment_row row;

	if (begin_update(d, &row) && !recovery_try_other_copy(d->op.q, &row, d->first_attempt))
		recovery_on_wrong_data(d->op.q, &row);
	stop(&d->op);
}

static void on_expired(struct download *d)
{
	struct quipu *q = d->op.q;
	struct attachment_row row;

	if (begin_update(d, &row)) {
		row.wanted |= reading_find_op(q, row.file) != NULL;
		if (d->first_attempt)
			row.answers = 0;
		if (!recovery_try_other_copy(q, &row, d->first_attempt))
			recovery_on_expired(q, &row);
	}
	stop(&d->op);
}

static void rewind_file(struct download *d)
{
	d->existing = d->offset = 0;
	digest_free(d->hash);
	d->hash = digest_new(DIGEST_SHA256);
	d->error.code = local_file_clear(d->file, &d->error);
}

/* The partial file or the copy in a CDN may be damaged, so the gateway gets a second attempt. */
static void on_wrong_data(struct download *d)
{
	rewind_file(d);
	if (!d->restarted) {
		d->restarted = d->direct = true;
		d->retry = (struct retry){ 0 };
		runtime_wake(d->op.q);
		return;
	}
	runtime_op_fail(&d->op, QUIPU_ERR_VERIFY, "digest",
			"cannot download %s: the data failed authentication", d->name);
	give_up(d);
}

static void on_file_error(struct download *d)
{
	struct quipu *q = d->op.q;
	bool full = d->error.code == ERR_NOSPACE;

	runtime_op_fail(&d->op, QUIPU_ERR_STORAGE, full ? "storage-full" : "file",
			"cannot download %s: %s", d->name, d->error.msg);
	/* The database needs the space more than an incomplete file does. */
	if (full && d->step >= DOWNLOAD_FETCHING)
		rewind_file(d);
	if (full && d->automatic) {
		limits_pause_downloads(q, POSTPONE_MS);
		limits_report_space(q);
	} else if (d->automatic) {
		runtime_warn(q, QUIPU_ERR_STORAGE, "file", "%s", d->op.error.message);
	}
	postpone(d);
}

/* ---- Requests ---------------------------------------------------------------------------- */

/* Returns the offset in the object at which the body starts. A proxy may ignore the range. */
static uint64_t body_start(const struct client_response *response)
{
	char range[32] = "";
	uint64_t from = 0;
	size_t n;
	const char *p = client_response_header(response, "Content-Range", &n);

	if (p) /* the value is not NUL-terminated */
		memcpy(range, p, n < sizeof range ? n : sizeof range - 1);
	if (response->status == 206 && sscanf(range, "bytes %" SCNu64 "-", &from) != 1)
		return UINT64_MAX;
	return from;
}

static bool on_body(void *arg, const struct client_response *response, const void *p, size_t n)
{
	struct download *d = arg;
	uint64_t start = body_start(response), at;
	size_t skip;

	/* An error page must not count as wrong data. A CDN may use another type for objects. */
	if (d->direct ? !tus_is_from_gateway(response) : tus_has_type(response, "text/html")) {
		d->direct = true;
		return false;
	}
	d->received += n;
	/* A CDN need not expose Content-Range to a browser. Wrong data fails the digest. */
	at = (start == UINT64_MAX ? d->existing : start) + response->streamed - n;
	skip = at < d->offset ? (size_t)min_u64(d->offset - at, n) : 0;
	if (at > d->offset || n - skip > d->row.size - d->offset) {
		d->error.code = ERR_CHECKSUM;
		return false;
	}
	p = (const uint8_t *)p + skip;
	n -= skip;
	if (!n)
		return true;
	if (local_file_write(d->file, d->offset, p, n, &d->error))
		return false;
	digest_put(d->hash, p, n);
	d->offset += n;
	stream_on_received(d->op.q, &d->request);
	d->tries = 0;
	d->warned = false;
	attachments_report(d->op.q, &d->meter, bytes_text(d->name),
			   (struct quipu_event){ .op = reading_find_op(d->op.q, d->row.file),
						 .id = d->row.id,
						 .phase = QUIPU_PHASE_DOWNLOAD,
						 .done = d->offset,
						 .total = d->row.size });
	return true;
}

/* Reports `reason` unless it is NULL. */
static void schedule_retry(struct download *d, const char *reason, uint64_t retry_s)
{
	struct quipu *q = d->op.q;

	d->retry = attachments_retry_after(q, tus_retry_delay_ms(d->tries++, retry_s, q->rand));
	if (reason && !d->warned && reading_find_op(q, d->row.file)) {
		d->warned = true;
		runtime_warn(q, QUIPU_ERR_NETWORK, "download-interrupted",
			     "download interrupted (%s); trying again", reason);
	}
}

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct download *d = arg;
	unsigned status = response ? response->status : 0;

	d->request.handle = NULL;
	runtime_wake(d->op.q);
	if (d->error.code || d->offset == d->row.size)
		return;
	if (response)
		tus_problem(d->problem, sizeof d->problem, response);
	if (status < 300)
		schedule_retry(d, response ? "the response was incomplete" : error, 0);
	else if (status >= 500 || status == 408 || status == 429 || !tus_is_from_gateway(response))
		schedule_retry(d, d->problem, response->retry_s);
	else
		d->refusal = status;
}

static void request_remainder(struct download *d)
{
	const struct attachment_stream stream = { .on_body = on_body,
						  .done = on_response,
						  .arg = d };
	struct quipu *q = d->op.q;
	char object[64], path[80], range[64];
	struct client_request request = { .method = "GET", .path = path, .headers = range };

	prim_wipe_buf(&d->token);
	buf_printf(&d->token, "%s%c", runtime_token(q), 0);
	request.token = (const char *)d->token.data;
	tus_object_path(object, d->row.object);
	snprintf(path, sizeof path, "%s%s", object, d->direct ? "?direct=1" : "");
	snprintf(range, sizeof range, "Range: bytes=%" PRIu64 "-\r\n", d->offset);
	d->existing = d->offset;
	stream_start(q, &d->request, &request, &stream);
}

static void on_token_checked(struct runtime_op *op, const struct runtime_response *response)
{
	struct download *d = (struct download *)op;

	d->renewing = false;
	schedule_retry(d, NULL, 0);
	if (response->status == 401) {
		runtime_op_fail_response(op, response, "cannot download attachment");
		postpone(d);
	}
}

/* A request through the runtime waits for the new token, and fails if there can be none. */
static void renew_token(struct download *d)
{
	char path[64];

	runtime_token_rejected(d->op.q, (const char *)d->token.data);
	tus_object_path(path, d->row.object);
	d->renewing = true;
	runtime_op_request(&d->op, &(struct runtime_request){ .method = "HEAD", .path = path },
			   on_token_checked);
}

static void handle_refusal(struct download *d)
{
	unsigned status = d->refusal;

	d->refusal = 0;
	if (status == 401) {
		renew_token(d);
	} else if (status == 404 || status == 410) {
		on_expired(d);
	} else if (status == 416) { /* the object is shorter than its pointer claims */
		on_wrong_data(d);
	} else {
		runtime_op_fail(&d->op, QUIPU_ERR_SERVER, d->problem,
				"cannot download %s: the server rejected the request (%s)", d->name,
				d->problem);
		postpone(d);
	}
}

/* ---- Steps ------------------------------------------------------------------------------- */

static void open_file(struct download *d)
{
	struct quipu *q = d->op.q;
	struct attachment_row row;
	struct err e;
	int rv = local_file_ready(d->file, &d->existing, &e);

	if (rv == ERR_LOCKED) {
		d->retry = attachments_retry_after(q, LOCK_RETRY_MS);
		attachments_may_retry(q, &d->retry);
	} else if (rv && rv != ERR_AGAIN) {
		d->error = e;
	} else if (!rv && (!catalog_get(q, d->row.id, &row) || row.stored)) {
		stop(&d->op); /* the process that had the lock has completed it */
	} else if (!rv) {
		d->step = DOWNLOAD_HASHING;
		d->hash = digest_new(DIGEST_SHA256);
		if (d->existing > d->row.size)
			rewind_file(d);
		if (!limits_has_space(q, d->row.size - d->existing))
			err_set(&d->error, ERR_NOSPACE, "the storage is full");
	}
}

static void hash_slice(struct download *d)
{
	size_t n = (size_t)min_u64(d->existing - d->offset, SLICE_BYTES);
	uint8_t *slice = xmalloc(n + 1);

	if (n && local_file_read(d->file, d->offset, slice, n, NULL)) {
		rewind_file(d);
	} else {
		digest_put(d->hash, slice, n);
		d->offset += n;
	}
	free(slice);
	if (d->offset == d->existing)
		d->step = DOWNLOAD_FETCHING;
	else
		runtime_wake(d->op.q);
}

static unsigned count_requested(struct quipu *q)
{
	unsigned n = 0;

	FOR_EACH_DOWNLOAD(d, q)
		n += d->request.handle && !d->automatic;
	return n;
}

static void fetch(struct download *d)
{
	struct quipu *q = d->op.q;
	uint8_t digest[SHA256_LEN];

	if (d->refusal) {
		handle_refusal(d);
	} else if (d->offset == d->row.size) {
		digest_end(d->hash, digest);
		d->hash = NULL;
		if (memcmp(digest, d->digest, sizeof digest) == 0)
			d->step = DOWNLOAD_SYNCING;
		else
			on_wrong_data(d);
	} else if (d->tries >= AUTOMATIC_TRIES && !reading_find_op(q, d->row.file)) {
		postpone(d);
	} else if (attachments_may_retry(q, &d->retry) &&
		   (d->automatic || count_requested(q) < REQUESTED_MAX)) {
		request_remainder(d);
	}
}

static void complete(struct download *d)
{
	struct err e;
	int rv = local_file_sync(d->file, &e);

	if (rv == 0) {
		charge(d);
		catalog_set_stored(d->op.q, d->row.file, true);
		stop(&d->op);
	} else if (rv != ERR_AGAIN) {
		d->error = e;
	}
}

static bool is_needed(struct download *d)
{
	struct quipu *q = d->op.q;
	struct attachment_row row;

	if (!catalog_get(q, d->row.id, &row) || row.stored)
		return false;
	return reading_find_op(q, row.file) ||
	       (d->automatic &&
		(row.wanted || limits_has_consent(q, row.conversation, row.author)));
}

static bool is_running(const struct download *d, enum download_step step)
{
	return d->step == step && !d->op.finished && !d->error.code;
}

static void poll_download(struct runtime_op *op)
{
	struct download *d = (struct download *)op;

	if (!is_needed(d)) {
		charge(d); /* the author may have deleted the message */
		stop(op);
	}
	if (stream_cancel_if_dead(op->q, &d->request))
		on_response(d, NULL, "the connection is dead");
	if (op->finished || d->request.handle || d->renewing)
		return;
	if (is_running(d, DOWNLOAD_OPENING) && attachments_may_retry(op->q, &d->retry))
		open_file(d);
	if (is_running(d, DOWNLOAD_HASHING))
		hash_slice(d);
	if (is_running(d, DOWNLOAD_FETCHING))
		fetch(d);
	if (is_running(d, DOWNLOAD_SYNCING))
		complete(d);
	if (op->finished || !d->error.code)
		return;
	if (d->error.code == ERR_CHECKSUM)
		on_wrong_data(d);
	else
		on_file_error(d);
}

/* ---- Starting ---------------------------------------------------------------------------- */

bool downloads_is_active(struct quipu *q, uint64_t file)
{
	FOR_EACH_DOWNLOAD(d, q)
		if (d->row.file == file)
			return true;
	return false;
}

/* Returns NULL if the message has expired or is corrupt. */
static struct download *start(struct quipu *q, const struct attachment_row *row, bool automatic)
{
	static const struct runtime_op_type type = { .size = sizeof(struct download),
						     .needs = RUNTIME_ACCOUNT,
						     .poll = poll_download,
						     .release = stop };
	struct buf storage = BUF_INIT;
	struct attachment a;
	struct download *d = timeline_get_any_attachment(q, row->id, &a, &storage) ?
				     runtime_op_start(q, &type, NULL) :
				     NULL;

	if (d) {
		list_append(&q->attachments->downloads->active, &d->link);
		d->row = *row;
		d->automatic = automatic;
		d->file = local_file_open(q, row->file, true);
		memcpy(d->digest, a.digest, sizeof d->digest);
		a.name = a.name.len ? a.name : bytes_text("a file");
		memcpy(d->name, a.name.data, a.name.len);
		runtime_emit_change(q, QUIPU_EVENT_ATTACHMENT, row->message);
	}
	prim_wipe(&a, sizeof a);
	prim_wipe_buf(&storage);
	return d;
}

bool downloads_request(struct quipu *q, const struct attachment_row *row, bool first_attempt)
{
	struct download *d = start(q, row, false);

	if (d)
		d->first_attempt = first_attempt;
	return d;
}

static unsigned count_automatic(struct quipu *q, uint64_t author)
{
	unsigned n = 0;

	FOR_EACH_DOWNLOAD(d, q)
		n += d->automatic && (!author || d->row.author == author);
	return n;
}

/* Starts an attachment unless a limit prevents that. */
static bool try_start(struct quipu *q, uint64_t id)
{
	struct attachment_row row;

	if (!catalog_get(q, id, &row) || downloads_is_active(q, row.file) ||
	    !(row.wanted || limits_may_download(q, &row)))
		return false;
	if (!start(q, &row, true)) {
		catalog_set_step(q, &row, FETCH_FAILED, 0);
		return false;
	}
	return true;
}

#define OF_QUEUE " FROM attachments INDEXED BY attachments_queue WHERE step = 1"

/* The limits are the same for all attachments of an author in a conversation, so only the best of
 * each needs to be tried: a wanted one, or else the newest. */
static bool start_for_author(struct quipu *q, uint64_t author)
{
	uint64_t now_ms = runtime_steady_ms(q), conversation = (uint64_t)INT64_MIN;

	while ((conversation = db_scalar(q->db,
					 "SELECT conversation" OF_QUEUE
					 " AND author = ? AND conversation > ? ORDER BY 1",
					 "ii", author, conversation)))
		if (try_start(q,
			      db_scalar(q->db,
					"SELECT id" OF_QUEUE " AND author = ? AND conversation = ?"
					" AND due_ms <= ? ORDER BY wanted DESC, id DESC",
					"iii", author, conversation, now_ms)))
			return true;
	return false;
}

static void start_for_authors(struct quipu *q, uint64_t after, uint64_t last)
{
	while (count_automatic(q, 0) < AUTOMATIC_MAX &&
	       (after = db_scalar(q->db,
				  "SELECT author" OF_QUEUE
				  " AND author > ? AND author <= ? ORDER BY 1",
				  "ii", after, last)))
		if (!count_automatic(q, after) && start_for_author(q, after))
			q->attachments->downloads->last_author = after;
}

static void scan_queue(struct quipu *q)
{
	struct downloads *all = q->attachments->downloads;
	uint64_t turn = all->last_author;

	q->attachments->downloads_due = all->recheck_due = false;
	all->recheck_us = attachments_after_ms(q, RECHECK_MS);
	all->queue_empty = !db_scalar(q->db, "SELECT 1" OF_QUEUE, "");
	if (all->queue_empty)
		return;
	limits_report_space(q);
	start_for_authors(q, turn, INT64_MAX);
	start_for_authors(q, 0, turn);
}

/* Consent, budgets and free space change in many places and without notice. While attachments are
 * held back, any activity therefore leads to another scan, but at most one per RECHECK_MS. The
 * heartbeats of the connection provide that activity on an idle device. */
void downloads_poll(struct quipu *q)
{
	struct downloads *all = q->attachments->downloads;

	all->recheck_due = !all->queue_empty;
	if (quipu_state(q, NULL) == QUIPU_STATE_ONLINE &&
	    (q->attachments->downloads_due ||
	     (all->recheck_due && attachments_reached(q, all->recheck_us))))
		scan_queue(q);
}

void downloads_stop(struct quipu *q)
{
	LIST_FOREACH_SAFE(it, &q->attachments->downloads->active) {
		struct download *d = container_of(it, struct download, link);

		d->automatic = false;
		if (!reading_find_op(q, d->row.file))
			stop(&d->op);
	}
}

bool downloads_busy(struct quipu *q)
{
	if (q->attachments->downloads_due || q->attachments->downloads->recheck_due)
		scan_queue(q);
	FOR_EACH_DOWNLOAD(d, q)
		if (d->automatic && !d->tries)
			return true;
	return false;
}
