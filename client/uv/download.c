/* The part is opened (in a thread: an earlier try may have left a lot to read) -> GET with
 * the range that is missing, again and again -> compared, synced and named (a thread) ->
 * done.  Bytes that are not of the file: once everything is fetched anew, as the part may
 * have been damaged where it lay; the second time the file is refused. */
#include "client/uv/download.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/transfer/tus.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct land {
	struct land_config cfg;
	char *token, *dir;
	struct attachment file; /* its name points to `name`; no other text is used */
	uint8_t name[ATTACHMENT_NAME_MAX];
	uint64_t total;
	struct landing *part;
	struct client_rest *rest;
	uv_timer_t wait;
	uv_work_t work;
	bool anew, closing, over;
	int rv; /* of the thread, or of bytes that came */
	struct err e;
	char *path;
	unsigned tries;
	char range[64];
	unsigned open; /* rest, timer, thread */
	void (*closed)(void *arg);
	void *arg;
};

static void ask(struct land *l);
static void gone(void *arg);

static void over(struct land *l, const char *path)
{
	AZ(l->over);
	l->over = true;
	l->cfg.done(l->cfg.arg, path, &l->e);
}

/* ---- in a thread --------------------------------------------------------- */

static void in_thread(struct land *l, uv_work_cb work, uv_after_work_cb after)
{
	l->work.data = l;
	l->open++;
	AZ(uv_queue_work(l->cfg.loop, &l->work, work, after));
}

static void open_part(uv_work_t *w)
{
	struct land *l = w->data;

	l->rv = landing_open(&l->part, l->dir, &l->file, &l->e);
}

static void end_part(uv_work_t *w)
{
	struct land *l = w->data;

	l->rv = landing_end(l->part, &l->path, &l->e);
}

static void on_open(uv_work_t *w, int status)
{
	struct land *l = w->data;

	(void)status;
	if (!l->closing && l->rv)
		over(l, NULL);
	else if (!l->closing)
		ask(l);
	gone(l);
}

/* What came is not the file. */
static void wrong(struct land *l)
{
	bool again = !l->anew && (l->rv == ERR_CHECKSUM || l->rv == ERR_FORMAT);

	if (again || l->rv == ERR_CHECKSUM || l->rv == ERR_FORMAT) {
		landing_close(l->part, true);
		l->part = NULL;
	}
	l->anew = true;
	if (again)
		in_thread(l, open_part, on_open);
	else
		over(l, NULL);
}

static void on_end(uv_work_t *w, int status)
{
	struct land *l = w->data;

	(void)status;
	if (!l->closing && l->rv)
		wrong(l);
	else if (!l->closing)
		over(l, l->path);
	gone(l);
}

/* ---- calls --------------------------------------------------------------- */

static void on_wait(uv_timer_t *t)
{
	ask(t->data);
}

static void later(struct land *l, const char *why, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)TUS_RETRY_MIN_MS << (l->tries < 8 ? l->tries : 8);

	l->tries++;
	if (ms > TUS_RETRY_MAX_MS)
		ms = TUS_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(&rand_real, ms / 2 + 1);
	if (retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	if (l->cfg.waits)
		l->cfg.waits(l->cfg.arg, why);
	if (!l->closing)
		uv_timer_start(&l->wait, on_wait, ms, 0);
}

/* 206 says where its bytes belong; 200 begins at the beginning. */
static bool fits(const struct land *l, const struct answer *a, size_t part)
{
	uint64_t from = 0;
	size_t n;
	const char *p = answer_field(a, "Content-Range", &n);

	if (a->status == 206 && (!p || n < 7 || sscanf(p, "bytes %" SCNu64 "-", &from) != 1))
		return false;
	return from + a->parted - part == landing_next(l->part);
}

static bool take(void *arg, const struct answer *a, const void *p, size_t n)
{
	struct land *l = arg;

	if (!fits(l, a, n)) {
		l->rv = err_set(&l->e, ERR_PROTOCOL,
				"the server sends another part of the "
				"file than was asked for");
		return false;
	}
	l->rv = landing_feed(l->part, p, n, &l->e);
	l->tries = 0;
	if (l->cfg.progress)
		l->cfg.progress(l->cfg.arg, landing_next(l->part), l->total);
	return l->rv == 0 && !l->closing;
}

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct land *l = arg;
	char problem[48];

	if (l->rv) {
		wrong(l);
	} else if (landing_next(l->part) == l->total) {
		in_thread(l, end_part, on_end);
	} else if (!a || a->status / 100 == 2) {
		later(l, a ? "the server ended too early" : why, 0);
	} else if (a->status == 404 || a->status == 410) {
		err_set(&l->e, ERR_NOT_FOUND, "the server does not have it any more");
		over(l, NULL);
	} else {
		tus_problem(problem, sizeof problem, a);
		if (a->status >= 500 || a->status == 401 || a->status == 408 || a->status == 429) {
			later(l, problem, a->retry_s);
			return;
		}
		err_set(&l->e, ERR_PERM, "refused: %s", problem);
		over(l, NULL);
	}
}

static void ask(struct land *l)
{
	const struct client_flow flow = { .take = take, .arg = l };
	struct request q = { .method = "GET", .token = l->token, .fields = l->range };
	char path[64];

	if (landing_next(l->part) == l->total) {
		in_thread(l, end_part, on_end);
		return;
	}
	tus_object_path(path, l->file.object);
	q.path = path;
	snprintf(l->range, sizeof l->range, "Range: bytes=%" PRIu64 "-\r\n", landing_next(l->part));
	AN(client_rest_flow(l->rest, &q, &flow, on_answer, l));
}

/* ---- life ---------------------------------------------------------------- */

void land_token(struct land *l, const char *token)
{
	explicit_bzero(l->token, strlen(l->token));
	free(l->token);
	l->token = xstrdup(token);
}

int land_open(struct land **out, const struct land_config *cfg, struct err *e)
{
	struct land *l = xcalloc(1, sizeof *l);
	int rv = client_rest_open(&l->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca, e);

	if (rv) {
		free(l);
		return rv;
	}
	l->cfg = *cfg;
	l->token = xstrdup(cfg->token);
	l->dir = xstrdup(cfg->dir);
	l->file = *cfg->file;
	l->file.type = l->file.blurhash = l->file.thumb = span_of(NULL, 0);
	if (l->file.name.n)
		memcpy(l->name, l->file.name.p, l->file.name.n);
	l->file.name.p = l->name;
	l->total = attachment_sealed_len(l->file.len);
	AZ(uv_timer_init(cfg->loop, &l->wait));
	l->wait.data = l;
	l->open = 2;
	in_thread(l, open_part, on_open);
	*out = l;
	return 0;
}

static void gone(void *arg)
{
	struct land *l = arg;
	void (*closed)(void *) = l->closed;

	if (--l->open)
		return;
	AN(l->closing);
	landing_close(l->part, false);
	explicit_bzero(l->token, strlen(l->token));
	free(l->token);
	free(l->dir);
	free(l->path);
	arg = l->arg;
	prim_wipe(l, sizeof *l);
	free(l);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	gone(h->data);
}

void land_close(struct land *l, void (*closed)(void *arg), void *arg)
{
	AZ(l->closing);
	l->closing = true;
	l->closed = closed;
	l->arg = arg;
	uv_close((uv_handle_t *)&l->wait, on_handle_closed);
	client_rest_close(l->rest, gone, l);
}
