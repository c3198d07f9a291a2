/* Downloads an attachment with HTTP range requests, retrying with backoff.
 *
 * Opening the partial file and finishing it run in the thread pool, because they may read or
 * sync a large file. After a verification failure the download restarts once from the
 * beginning, in case the partial file was corrupt. */
#include "client/uv/download.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/transfer/tus.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct downloader {
	struct downloader_config cfg;
	char *token, *dir;
	struct attachment file; /* its name points to `name`; other spans are empty */
	uint8_t name[ATTACHMENT_NAME_MAX];
	uint64_t total;
	struct download_file *part;
	struct client_rest *rest;
	uv_timer_t retry_timer;
	uv_work_t work;
	bool restarted, closing, finished;
	int rv; /* result of the last file operation */
	struct err e;
	char *path;
	unsigned tries;
	char range[64];
	unsigned refs; /* held by the REST client, the timer and thread pool work */
	void (*closed)(void *arg);
	void *arg;
};

static void request_remainder(struct downloader *d);
static void release_ref(void *arg);

static void finish(struct downloader *d, const char *path)
{
	AZ(d->finished);
	d->finished = true;
	d->cfg.done(d->cfg.arg, path, &d->e);
}

/* ---- thread pool work -------------------------------------------------------------------- */

static void queue_work(struct downloader *d, uv_work_cb work, uv_after_work_cb after)
{
	d->work.data = d;
	d->refs++;
	AZ(uv_queue_work(d->cfg.loop, &d->work, work, after));
}

static void open_part(uv_work_t *w)
{
	struct downloader *d = w->data;

	d->rv = download_file_open(&d->part, d->dir, &d->file, &d->e);
}

static void finish_part(uv_work_t *w)
{
	struct downloader *d = w->data;

	d->rv = download_file_finish(d->part, &d->path, &d->e);
}

static void on_part_opened(uv_work_t *w, int status)
{
	struct downloader *d = w->data;

	(void)status;
	if (!d->closing && d->rv)
		finish(d, NULL);
	else if (!d->closing)
		request_remainder(d);
	release_ref(d);
}

/* Discards a corrupt partial file and restarts once. Other errors end the download. */
static void handle_file_error(struct downloader *d)
{
	bool restart = !d->restarted && (d->rv == ERR_CHECKSUM || d->rv == ERR_FORMAT);

	if (restart || d->rv == ERR_CHECKSUM || d->rv == ERR_FORMAT) {
		download_file_close(d->part, true);
		d->part = NULL;
	}
	d->restarted = true;
	if (restart)
		queue_work(d, open_part, on_part_opened);
	else
		finish(d, NULL);
}

static void on_part_finished(uv_work_t *w, int status)
{
	struct downloader *d = w->data;

	(void)status;
	if (!d->closing && d->rv)
		handle_file_error(d);
	else if (!d->closing)
		finish(d, d->path);
	release_ref(d);
}

/* ---- requests ---------------------------------------------------------------------------- */

static void on_retry_timer(uv_timer_t *t)
{
	request_remainder(t->data);
}

static void schedule_retry(struct downloader *d, const char *reason, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)TUS_RETRY_MIN_MS << (d->tries < 8 ? d->tries : 8);

	d->tries++;
	if (ms > TUS_RETRY_MAX_MS)
		ms = TUS_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(&rand_real, ms / 2 + 1);
	if (retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	if (d->cfg.retrying)
		d->cfg.retrying(d->cfg.arg, reason);
	if (!d->closing)
		uv_timer_start(&d->retry_timer, on_retry_timer, ms, 0);
}

/* Returns true if the received bytes start at the next offset that the file needs. */
static bool range_is_expected(const struct downloader *d, const struct client_response *response,
			      size_t len)
{
	uint64_t from = 0;
	size_t n;
	const char *p = client_response_header(response, "Content-Range", &n);

	if (response->status == 206 && (!p || n < 7 || sscanf(p, "bytes %" SCNu64 "-", &from) != 1))
		return false;
	return from + response->streamed - len == download_file_offset(d->part);
}

static bool on_body(void *arg, const struct client_response *response, const void *p, size_t n)
{
	struct downloader *d = arg;

	if (!range_is_expected(d, response, n)) {
		d->rv = err_set(&d->e, ERR_PROTOCOL,
				"cannot download attachment: the server returned the "
				"wrong byte range");
		return false;
	}
	d->rv = download_file_feed(d->part, p, n, &d->e);
	d->tries = 0;
	if (d->cfg.progress)
		d->cfg.progress(d->cfg.arg, download_file_offset(d->part), d->total);
	return d->rv == 0 && !d->closing;
}

static void on_response(void *arg, const struct client_response *response, const char *reason)
{
	struct downloader *d = arg;
	char problem[48];

	if (d->rv) {
		handle_file_error(d);
	} else if (download_file_offset(d->part) == d->total) {
		queue_work(d, finish_part, on_part_finished);
	} else if (!response || response->status / 100 == 2) {
		schedule_retry(d, response ? "the response was incomplete" : reason, 0);
	} else if (response->status == 404 || response->status == 410) {
		err_set(&d->e, ERR_NOT_FOUND,
			"cannot download attachment: it is no longer on the server");
		finish(d, NULL);
	} else {
		tus_problem(problem, sizeof problem, response);
		if (response->status >= 500 || response->status == 401 || response->status == 408 ||
		    response->status == 429) {
			schedule_retry(d, problem, response->retry_s);
			return;
		}
		err_set(&d->e, ERR_PERM,
			"cannot download attachment: the server rejected the request (%s)",
			problem);
		finish(d, NULL);
	}
}

static void request_remainder(struct downloader *d)
{
	const struct client_stream stream = { .on_body = on_body, .arg = d };
	struct client_request request = { .method = "GET", .token = d->token, .headers = d->range };
	char path[64];

	if (download_file_offset(d->part) == d->total) {
		queue_work(d, finish_part, on_part_finished);
		return;
	}
	tus_object_path(path, d->file.object);
	request.path = path;
	snprintf(d->range, sizeof d->range, "Range: bytes=%" PRIu64 "-\r\n",
		 download_file_offset(d->part));
	AN(client_rest_stream(d->rest, &request, &stream, on_response, d));
}

/* ---- setup and shutdown ------------------------------------------------------------------ */

void downloader_set_token(struct downloader *d, const char *token)
{
	explicit_bzero(d->token, strlen(d->token));
	free(d->token);
	d->token = xstrdup(token);
}

int downloader_open(struct downloader **out, const struct downloader_config *cfg, struct err *e)
{
	struct downloader *d = xcalloc(1, sizeof *d);
	int rv = client_rest_open(&d->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca, e);

	if (rv) {
		free(d);
		return rv;
	}
	d->cfg = *cfg;
	d->token = xstrdup(cfg->token);
	d->dir = xstrdup(cfg->dir);
	d->file = *cfg->file;
	d->file.type = d->file.blurhash = d->file.thumb = span_of(NULL, 0);
	if (d->file.name.n)
		memcpy(d->name, d->file.name.p, d->file.name.n);
	d->file.name.p = d->name;
	d->total = attachment_encrypted_len(d->file.len);
	AZ(uv_timer_init(cfg->loop, &d->retry_timer));
	d->retry_timer.data = d;
	d->refs = 2;
	queue_work(d, open_part, on_part_opened);
	*out = d;
	return 0;
}

static void release_ref(void *arg)
{
	struct downloader *d = arg;
	void (*closed)(void *) = d->closed;

	if (--d->refs)
		return;
	AN(d->closing);
	download_file_close(d->part, false);
	explicit_bzero(d->token, strlen(d->token));
	free(d->token);
	free(d->dir);
	free(d->path);
	arg = d->arg;
	prim_wipe(d, sizeof *d);
	free(d);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	release_ref(h->data);
}

void downloader_close(struct downloader *d, void (*closed)(void *arg), void *arg)
{
	AZ(d->closing);
	d->closing = true;
	d->closed = closed;
	d->arg = arg;
	uv_close((uv_handle_t *)&d->retry_timer, on_handle_closed);
	client_rest_close(d->rest, release_ref, d);
}
