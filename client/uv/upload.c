/* A message: its files sealed by a thread -> kept in a row -> for each file the calls of
 * client/transfer/tus.h -> into the outbox, row and sealed files away -> the next message.
 *
 * One call runs at a time.  A `load` lives until no thread works for it. */
#include "client/uv/upload.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/codec/utf8.h"
#include "base/os/file.h"
#include "client/store/store_file_impl.h"
#include "client/transfer/tus.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define TELL_MS 100 /* how far a thread is */

struct load {
	struct list link; /* ship.loads, the oldest first */
	struct ship *ship;
	struct shipment s;
	struct buf bytes; /* what its spans point to */
	bool sealed, sealing;
	unsigned there; /* files that the server has, from the first on */
	/* while it is sealed */
	uv_work_t work;
	int fd[CONTENT_ATTACHMENTS_MAX];
	struct sealing run;
	uint64_t total; /* bytes of all files */
	int rv;
	struct err e;
};

struct ship {
	struct ship_config cfg;
	char *token, *folder;
	struct list loads;
	unsigned n;
	uint64_t last; /* highest id */
	struct client_rest *rest;
	uv_timer_t wait, tell;
	struct load *now;
	bool uploading; /* its file number `there`: */
	struct tus tus;
	int fd;	     /* the sealed file */
	uint64_t at; /* and where it is read next */
	bool closing;
	unsigned open; /* rest, timers, threads */
	void (*closed)(void *arg);
	void *arg;
};

static void step(struct ship *x);

/* ---- loads --------------------------------------------------------------- */

static void tell(struct ship *x, enum ship_event_type type, struct load *l, uint64_t done,
		 uint64_t total, const char *why)
{
	const struct ship_event ev = { .type = type,
				       .shipment = &l->s,
				       .file = l->there,
				       .done = done,
				       .total = total,
				       .why = why };

	if (x->cfg.event && !x->closing)
		x->cfg.event(x->cfg.arg, &ev);
}

/* Its spans into bytes of its own. */
static void own(struct load *l)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, 65536);
	shipment_put(&b, &l->s);
	AZ(shipment_get(&l->s, l->s.id, b.data, b.len));
	prim_wipe_buf(&l->bytes);
	l->bytes = b;
}

static void unload(struct load *l)
{
	list_remove(&l->link);
	AN(l->ship->loads.next != &l->link);
	l->ship->n--;
	prim_wipe_buf(&l->bytes);
	prim_wipe(&l->s, sizeof l->s);
	free(l);
}

static void remove_files(const struct ship *x, const struct load *l)
{
	unsigned i;

	for (i = 0; i < l->s.n; i++) {
		char *path = shipment_path(x->folder, l->s.id, i);

		unlink(path);
		free(path);
	}
}

static struct load *add(struct ship *x, uint64_t id)
{
	struct load *l = xcalloc(1, sizeof *l);
	struct list *at = x->loads.prev;

	l->ship = x;
	l->s.id = id;
	/* Rows come in no order. */
	while (at != &x->loads && container_of(at, struct load, link)->s.id > id)
		at = at->prev;
	list_prepend(at, &l->link);
	x->n++;
	if (id > x->last)
		x->last = id;
	return l;
}

static void stop_upload(struct ship *x)
{
	if (x->fd >= 0)
		close(x->fd);
	x->fd = -1;
	x->uploading = false;
}

/* It cannot be sent, and the row goes. */
static void give_up(struct ship *x, struct load *l, const char *why)
{
	struct err e;

	stop_upload(x);
	crypt_ship_drop(x->cfg.crypt, l->s.id, &e);
	remove_files(x, l);
	tell(x, SHIP_FAILED, l, 0, 0, why);
	unload(l);
}

/* ---- sealing: in a thread, which owns the load's shipment meanwhile ------ */

static void seal_all(uv_work_t *work)
{
	struct load *l = work->data;
	unsigned i;

	for (i = 0; i < l->s.n && !l->rv; i++) {
		char *path = shipment_path(l->ship->folder, l->s.id, i);

		l->run.fd = l->fd[i];
		l->run.path = path;
		l->run.a = &l->s.file[i].a;
		l->rv = sealing_run(&l->run, &l->e);
		free(path);
	}
	if (!l->rv) {
		char *path = shipment_path(l->ship->folder, l->s.id, 0);

		l->rv = file_sync_parent(path, &l->e);
		free(path);
	}
}

static void gone(void *arg);

static void on_sealed(uv_work_t *work, int status)
{
	struct load *l = work->data;
	struct ship *x = l->ship;
	unsigned i;

	for (i = 0; i < l->s.n; i++)
		close(l->fd[i]);
	l->sealing = false;
	if (status)
		l->rv = err_set(&l->e, ERR_CLOSED, "given up");
	if (!l->rv) {
		own(l);
		l->rv = crypt_ship_keep(x->cfg.crypt, &l->s, &l->e);
	}
	if (l->rv) {
		remove_files(x, l);
		tell(x, SHIP_FAILED, l, 0, 0, l->e.msg);
		unload(l);
	} else {
		l->sealed = true;
		tell(x, SHIP_KEPT, l, 0, 0, NULL);
	}
	if (!x->closing)
		step(x);
	gone(x);
}

static void on_tell(uv_timer_t *t)
{
	struct ship *x = t->data;
	bool some = false;

	LIST_FOREACH(at, &x->loads) {
		struct load *l = container_of(at, struct load, link);

		if (!l->sealing)
			continue;
		some = true;
		tell(x, SHIP_SEALING, l, __atomic_load_n(&l->run.done, __ATOMIC_RELAXED), l->total,
		     NULL);
	}
	if (!some)
		uv_timer_stop(t);
}

static int check(const struct ship *x, struct span text, const struct ship_source *src, unsigned n,
		 struct err *e)
{
	unsigned i;

	if (x->n == SHIP_MAX)
		return err_set(e, ERR_FULL, "%d messages wait for their files", SHIP_MAX);
	if (n == 0 || n > CONTENT_ATTACHMENTS_MAX || text.n > CONTENT_TEXT_MAX)
		return err_set(e, ERR_INVALID,
			       "a message has at most %d files and %d bytes of "
			       "text",
			       CONTENT_ATTACHMENTS_MAX, CONTENT_TEXT_MAX);
	if (!utf8_valid(text.p, text.n))
		return err_set(e, ERR_INVALID, "a text that is not UTF-8");
	for (i = 0; i < n; i++) {
		if (attachment_check(&src[i].about, e))
			return ERR_INVALID;
		if (strlen(src[i].path) > SHIPMENT_SOURCE_MAX)
			return err_set(e, ERR_INVALID, "a path of more than %d bytes",
				       SHIPMENT_SOURCE_MAX);
	}
	return 0;
}

int ship_send(struct ship *x, uint64_t to, const uint8_t *mid, struct span text,
	      const struct ship_source *src, unsigned n, uint64_t *id, struct err *e)
{
	int rv = check(x, text, src, n, e);
	struct load *l;
	unsigned i;

	if (rv) {
		for (i = 0; i < n; i++)
			close(src[i].fd);
		return rv;
	}
	l = add(x, x->last + 1);
	l->s.to = to;
	l->s.text = text;
	l->s.n = n;
	if (mid)
		memcpy(l->s.mid, mid, sizeof l->s.mid);
	else
		rand_fill(&rand_real, l->s.mid, sizeof l->s.mid);
	for (i = 0; i < n; i++) {
		struct shipment_file *f = &l->s.file[i];
		struct stat st;

		l->total += fstat(src[i].fd, &st) ? 0 : (uint64_t)st.st_size;
		f->a = src[i].about;
		f->source = span_text(src[i].path);
		f->size = src[i].size;
		f->mtime_ns = src[i].mtime_ns;
		l->fd[i] = src[i].fd;
	}
	own(l);
	*id = l->s.id;
	l->run.rand = &rand_real;
	l->sealing = true;
	l->work.data = l;
	x->open++;
	AZ(uv_queue_work(x->cfg.loop, &l->work, seal_all, on_sealed));
	uv_timer_start(&x->tell, on_tell, TELL_MS, TELL_MS);
	return 0;
}

/* ---- uploading ----------------------------------------------------------- */

static struct load *first(const struct ship *x)
{
	LIST_FOREACH(at, &x->loads)
		if (container_of(at, struct load, link)->sealed)
			return container_of(at, struct load, link);
	return NULL;
}

static bool give(void *arg, void *p, size_t n)
{
	struct ship *x = arg;
	uint8_t *q = p;

	while (n) {
		ssize_t r = pread(x->fd, q, n, (off_t)x->at);

		if (r < 0 && errno == EINTR)
			continue;
		if (r <= 0)
			return false;
		q += r;
		n -= (size_t)r;
		x->at += (uint64_t)r;
	}
	tell(x, SHIP_UPLOAD, x->now, x->at, x->tus.len, NULL);
	return true;
}

static void on_wait(uv_timer_t *t)
{
	step(t->data);
}

/* The server's name for it is kept before the first byte goes there. */
static int created(struct ship *x, struct load *l, struct err *e)
{
	struct shipment_file *f = &l->s.file[l->there];

	if (f->made && memcmp(f->a.object, x->tus.object, sizeof f->a.object) == 0)
		return 0;
	memcpy(f->a.object, x->tus.object, sizeof f->a.object);
	f->made = true;
	return crypt_ship_keep(x->cfg.crypt, &l->s, e);
}

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct ship *x = arg;
	struct load *l = x->now;
	struct tus *t = &x->tus;
	struct err e;

	tus_answer(t, a);
	if (t->state == TUS_REFUSED) {
		give_up(x, l, t->problem);
	} else if (t->state != TUS_CREATE && created(x, l, &e)) {
		tell(x, SHIP_WAITS, l, 0, 0, e.msg); /* the device's file: nothing goes on */
		return;
	} else if (t->state == TUS_DONE) {
		tell(x, SHIP_UPLOAD, l, t->len, t->len, NULL);
		stop_upload(x);
		l->there++;
	} else if (t->wait_ms) {
		tell(x, SHIP_WAITS, l, 0, 0, a ? t->problem : why);
		uv_timer_start(&x->wait, on_wait, t->wait_ms, 0);
		return;
	}
	step(x);
}

static void begin_file(struct ship *x, struct load *l)
{
	const struct shipment_file *f = &l->s.file[l->there];
	char *path = shipment_path(x->folder, l->s.id, l->there);

	x->fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	free(path);
	if (x->fd < 0) {
		give_up(x, l, "its sealed file is gone");
		return;
	}
	tus_init(&x->tus, attachment_sealed_len(f->a.len), f->a.digest,
		 f->made ? f->a.object : NULL, &rand_real);
	x->uploading = true;
}

/* All of its files are there. */
static bool send_it(struct ship *x, struct load *l)
{
	struct ship_event ev = { .type = SHIP_SENT, .shipment = &l->s };
	struct err e;
	int rv = crypt_ship_send(x->cfg.crypt, &l->s, &ev.seq, &e);

	if (rv == ERR_FULL) { /* the outbox has to go first */
		uv_timer_start(&x->wait, on_wait, TUS_RETRY_MIN_MS, 0);
		return false;
	}
	if (rv) {
		give_up(x, l, e.msg);
		return true;
	}
	remove_files(x, l);
	if (x->cfg.event)
		x->cfg.event(x->cfg.arg, &ev);
	unload(l);
	return true;
}

/* What is next, if nothing runs or waits. */
static void step(struct ship *x)
{
	const struct client_flow flow = { .give = give, .arg = x };
	struct request q;

	if (x->closing || client_rest_busy(x->rest) || uv_is_active((uv_handle_t *)&x->wait))
		return;
	while (!x->uploading) {
		x->now = first(x);
		if (!x->now)
			return;
		if (x->now->there < x->now->s.n)
			begin_file(x, x->now);
		else if (!send_it(x, x->now))
			return;
	}
	tus_next(&x->tus, &q);
	q.token = x->token;
	x->at = x->tus.offset;
	if (x->tus.state == TUS_SEND)
		AN(client_rest_flow(x->rest, &q, &flow, on_answer, x));
	else
		AN(client_rest_call(x->rest, &q, on_answer, x));
}

/* ---- life ---------------------------------------------------------------- */

static void on_row(void *arg, uint64_t id, struct buf *bytes)
{
	struct ship *x = arg;
	struct load *l = add(x, id);

	l->bytes = *bytes;
	buf_init(bytes);
	if (shipment_get(&l->s, id, l->bytes.data, l->bytes.len))
		unload(l); /* of a newer program: its row stays */
	else
		l->sealed = true;
}

static bool known(const struct ship *x, const char *name)
{
	char *end;
	uint64_t id = strtoull(name, &end, 10);

	LIST_FOREACH(at, &x->loads)
		if (container_of(at, struct load, link)->s.id == id && *end == '-')
			return true;
	return false;
}

/* Files of a run that was killed while it sealed them, or before it removed them. */
static int tidy(struct ship *x, struct err *e)
{
	struct dirent *d;
	DIR *dir;

	if (mkdir(x->folder, 0700) == 0) {
		if (file_sync_parent(x->folder, e))
			return e->code;
	} else if (errno != EEXIST) {
		return err_errno(e, errno, "%s", x->folder);
	}
	dir = opendir(x->folder);
	if (!dir)
		return err_errno(e, errno, "%s", x->folder);
	while ((d = readdir(dir)))
		if (d->d_name[0] != '.' && !known(x, d->d_name))
			unlinkat(dirfd(dir), d->d_name, 0);
	closedir(dir);
	return 0;
}

int ship_open(struct ship **out, const struct ship_config *cfg, struct err *e)
{
	struct ship *x = xcalloc(1, sizeof *x);
	int rv;

	x->cfg = *cfg;
	x->fd = -1;
	x->folder = xstrdup(cfg->folder);
	x->token = xstrdup(cfg->token);
	list_init(&x->loads);
	crypt_ship_each(cfg->crypt, on_row, x);
	rv = tidy(x, e);
	if (!rv)
		rv = client_rest_open(&x->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca,
				      e);
	if (rv) {
		x->closing = true;
		x->open = 1;
		gone(x);
		return rv;
	}
	AZ(uv_timer_init(cfg->loop, &x->wait));
	AZ(uv_timer_init(cfg->loop, &x->tell));
	x->wait.data = x->tell.data = x;
	x->open = 3;
	/* No event inside of this call. */
	uv_timer_start(&x->wait, on_wait, 0, 0);
	*out = x;
	return 0;
}

static bool same(const struct shipment *s, struct span text, const struct ship_source *src,
		 unsigned n)
{
	unsigned i;

	if (s->n != n || s->text.n != text.n || (text.n && memcmp(s->text.p, text.p, text.n)))
		return false;
	for (i = 0; i < n; i++) {
		const struct shipment_file *f = &s->file[i];

		if (f->size != src[i].size || f->mtime_ns != src[i].mtime_ns ||
		    f->source.n != strlen(src[i].path) ||
		    memcmp(f->source.p, src[i].path, f->source.n))
			return false;
	}
	return true;
}

uint64_t ship_find(const struct ship *x, uint64_t to, const uint8_t *mid, struct span text,
		   const struct ship_source *src, unsigned n)
{
	LIST_FOREACH(at, &x->loads) {
		const struct load *l = container_of(at, struct load, link);

		if (l->s.to == to &&
		    (mid ? memcmp(l->s.mid, mid, sizeof l->s.mid) == 0 : same(&l->s, text, src, n)))
			return l->s.id;
	}
	return 0;
}

unsigned ship_waiting(const struct ship *x)
{
	return x->n;
}

unsigned ship_unsealed(const struct ship *x)
{
	unsigned n = 0;

	LIST_FOREACH(at, &x->loads)
		n += !container_of(at, struct load, link)->sealed;
	return n;
}

void ship_token(struct ship *x, const char *token)
{
	explicit_bzero(x->token, strlen(x->token));
	free(x->token);
	x->token = xstrdup(token);
}

static void gone(void *arg)
{
	struct ship *x = arg;
	void (*closed)(void *) = x->closed;

	AN(x->open > 0);
	if (--x->open)
		return;
	AN(x->closing);
	LIST_FOREACH_SAFE(at, &x->loads)
		unload(container_of(at, struct load, link));
	stop_upload(x);
	explicit_bzero(x->token, strlen(x->token));
	free(x->token);
	free(x->folder);
	arg = x->arg;
	free(x);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	gone(h->data);
}

void ship_close(struct ship *x, void (*closed)(void *arg), void *arg)
{
	x->closing = true;
	x->closed = closed;
	x->arg = arg;
	LIST_FOREACH(at, &x->loads)
		__atomic_store_n(&container_of(at, struct load, link)->run.stop, true,
				 __ATOMIC_RELAXED);
	uv_close((uv_handle_t *)&x->wait, on_handle_closed);
	uv_close((uv_handle_t *)&x->tell, on_handle_closed);
	client_rest_close(x->rest, gone, x);
}
