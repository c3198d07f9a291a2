#include "tools/quipu/history_transfer.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- what there is -------------------------------------------------------- */

struct item {
	struct archived m; /* content: at this place of `bodies`, until it is opened */
	size_t at;
	bool sealed, there; /* there: the server has it */
};

struct gathering {
	const struct book *book;
	uint64_t self;
	struct item *item;
	size_t n, cap;
	struct map by_seq; /* own sends -> their place, from 1 on */
	struct buf bodies;
};

static struct item *add(struct gathering *g, const uint8_t mid[16], uint8_t cls, bool sealed,
			const void *body, size_t n)
{
	struct item *i;

	if (g->n == g->cap) {
		g->cap = g->cap ? 2 * g->cap : 1024;
		g->item = xrealloc(g->item, g->cap * sizeof *g->item);
	}
	i = &g->item[g->n++];
	memset(i, 0, sizeof *i);
	memcpy(i->m.mid, mid, 16);
	i->m.cls = cls;
	i->m.flags = sealed ? 0 : ARCHIVE_PLAIN;
	i->m.content.n = n;
	i->sealed = sealed;
	i->at = g->bodies.len;
	buf_put(&g->bodies, body, n);
	return i;
}

static void on_put(struct gathering *g, const struct client_entry *e)
{
	struct item *i = add(g, e->mid, e->cls, e->sealed, e->body, e->body_len);

	i->m.conversation = e->to;
	i->m.author = g->self;
	i->m.seq = e->seq;
	map_put(&g->by_seq, e->seq, (void *)(uintptr_t)g->n);
}

static void on_settle(struct gathering *g, const struct client_settled *d)
{
	uintptr_t place = (uintptr_t)map_get(&g->by_seq, d->seq);

	if (!place || d->outcome != CLIENT_ACKED)
		return;
	g->item[place - 1].there = true;
	g->item[place - 1].m.lamport = d->lamport;
	g->item[place - 1].m.time_ms = d->time_ms;
}

static void on_record(struct gathering *g, const struct client_record *r)
{
	struct item *i = add(g, r->mid, r->cls, r->form == CLIENT_SEALED, r->body, r->body_len);

	/* An own copy says itself where it went. */
	i->m.conversation = r->group ? r->group : r->flags & RECORD_OWN_COPY ? 0 : r->from;
	i->m.author = r->from;
	i->m.device = r->device;
	i->m.seq = r->seq;
	i->m.lamport = r->lamport;
	i->m.time_ms = r->time_ms;
	i->there = true;
}

/* Inside of a piece of history nothing could make it go at its time. */
static bool vanishes(const struct gathering *g, const struct store_op *op)
{
	uint64_t end_ms;

	return op->kind == STORE_PUT ?
		       book_fades(g->book, 0, op->put.seq, &end_ms) :
		       op->kind == STORE_RECORD && book_fades(g->book, op->record.n, 0, &end_ms);
}

static bool on_op(void *arg, const struct store_op *op)
{
	struct gathering *g = arg;

	if (vanishes(g, op))
		return true;
	if (op->kind == STORE_PUT && (op->put.cls == 1 || op->put.cls == 3))
		on_put(g, &op->put);
	else if (op->kind == STORE_SETTLE)
		on_settle(g, &op->settle);
	else if (op->kind == STORE_RECORD && (op->record.cls == 1 || op->record.cls == 3) &&
		 op->record.form != CLIENT_UNREADABLE)
		on_record(g, &op->record);
	return true;
}

static int newest_first(const void *a, const void *b)
{
	const struct item *x = a, *y = b;

	return x->m.lamport < y->m.lamport ? 1 : x->m.lamport > y->m.lamport ? -1 : 0;
}

/* ---- pieces --------------------------------------------------------------- */

struct pieces {
	struct buf *of;
	uint32_t n;
	uint64_t messages;
};

/* What the encryption said to itself is nobody's history. */
static bool is_said(const struct item *i, struct content *c)
{
	if (!i->sealed)
		return i->m.cls == CLASS_MESSAGE;
	return content_decode(c, i->m.content.p, i->m.content.n, NULL) == 0 &&
	       c->kind != CONTENT_RETRY && c->kind != CONTENT_RESET;
}

/* False: there is room for no more. */
static bool put_in(struct pieces *p, const struct archived *m)
{
	struct buf one = BUF_INIT, *last = p->n ? &p->of[p->n - 1] : NULL;

	if (m->content.n > ARCHIVE_CONTENT_MAX)
		return true;
	archive_put(m, &one);
	if (!last || last->len + one.len > ARCHIVE_PIECE_MAX) {
		if (p->n == ARCHIVE_PIECES_MAX) {
			prim_wipe_buf(&one);
			return false;
		}
		p->of = xrealloc(p->of, (p->n + 1) * sizeof *p->of);
		last = &p->of[p->n++];
		buf_init(last);
		buf_reserve(last, ARCHIVE_PIECE_MAX);
	}
	buf_put(last, one.data, one.len);
	prim_wipe_buf(&one);
	p->messages++;
	return true;
}

static void cut(struct app *a, struct gathering *g, const struct book *b, struct pieces *p)
{
	struct content *c = xmalloc(sizeof *c);
	struct buf clear = BUF_INIT;
	bool room = true;
	size_t k;

	if (g->n)
		qsort(g->item, g->n, sizeof *g->item, newest_first);
	for (k = 0; k < g->n && room; k++) {
		struct item *i = &g->item[k];
		const uint8_t *body = g->bodies.data + i->at;
		const struct msg *known = book_own(b, i->m.mid);

		buf_clear(&clear);
		if (!i->there ||
		    (i->sealed && crypt_unseal(a->vault, i->m.mid, body, i->m.content.n, &clear)))
			continue;
		i->m.content = i->sealed ? span_of(clear.data, clear.len) :
					   span_of(body, i->m.content.n);
		if (!is_said(i, c))
			continue;
		if (!i->m.conversation)
			i->m.conversation = i->sealed ? c->conversation : 0;
		if (i->m.author == g->self && known)
			i->m.flags |= (known->delivered ? ARCHIVE_DELIVERED : 0) |
				      (known->read ? ARCHIVE_READ : 0);
		if (i->m.author == g->self && !i->m.device)
			i->m.device = a->profile.device;
		room = put_in(p, &i->m);
	}
	prim_wipe_buf(&clear);
	free(c);
}

static int gather(struct app *a, struct pieces *p, struct err *e)
{
	struct book b;
	struct gathering g = { .self = a->profile.account, .book = &b };
	char *path = app_log_path(&a->profile);
	int rv;

	map_init(&g.by_seq);
	book_init(&b, a->vault);
	rv = book_load(&b, &a->profile, e); /* it knows what was read */
	if (!rv)
		rv = store_file_scan(path, on_op, &g, e);
	if (!rv)
		cut(a, &g, &b, p);
	if (!rv && p->n == 0) { /* one that says that there is nothing */
		p->of = xcalloc(1, sizeof *p->of);
		p->n = 1;
	}
	book_release(&b);
	map_release(&g.by_seq);
	buf_release(&g.bodies);
	free(g.item);
	free(path);
	return rv;
}

/* ---- sending -------------------------------------------------------------- */

struct sending {
	uv_timer_t now; /* outside of the engine's calls */
	uint32_t device;
	bool begun;
};

static void on_sent(struct app *a, const struct client_event *ev)
{
	struct sending *s = a->arg;

	if (ev->type != CLIENT_EV_SETTLED || !s->begun)
		return;
	if (ev->settled->outcome == CLIENT_REFUSED && ev->settled->to == a->profile.account)
		app_leave(a, app_fail(a->opt, ev->settled->problem,
				      "the new device did not "
				      "get the history: %s; `quipu link history %u` sends it "
				      "again",
				      app_problem(ev->settled->problem), s->device));
	if (client_outbox_len(a->client) == 0)
		app_leave(a, APP_OK);
}

static int put_in_outbox(struct app *a, struct pieces *p, uint32_t device, struct err *e)
{
	uint32_t i;
	int rv = 0;

	for (i = 0; i < p->n; i++) {
		const struct archive_head h = { device, i, p->n };
		struct content c = { .kind = CONTENT_HISTORY };
		struct buf b = BUF_INIT;
		uint64_t seq;

		buf_reserve(&b, p->of[i].len + 32);
		archive_head_put(&h, &b);
		buf_put(&b, p->of[i].data, p->of[i].len);
		c.data = span_of(b.data, b.len);
		if (!rv)
			rv = crypt_send(a->crypt, a->profile.account, &c, OLD_TTL_S, &seq, e);
		prim_wipe_buf(&b);
		prim_wipe_buf(&p->of[i]);
	}
	free(p->of);
	return rv;
}

static void on_now(uv_timer_t *t)
{
	struct app *a = t->data;
	struct client_store *store = store_file_store(a->store);
	struct sending *s = a->arg;
	struct pieces p = { 0 };
	struct err e;

	s->begun = true;
	if (store->ops->sync(store, &e) || gather(a, &p, &e) ||
	    put_in_outbox(a, &p, s->device, &e)) {
		app_leave(a, app_fail(a->opt, "history", "%s", e.msg));
		return;
	}
	if (a->opt->json)
		view_print_json(stdout,
				json_pack("{s:s,s:I,s:I}", "event", "history", "messages",
					  (json_int_t)p.messages, "pieces", (json_int_t)p.n));
	else if (p.messages && !a->opt->quiet)
		printf("Sending %" PRIu64 " old messages; what is interrupted goes on with the "
		       "next command.\n",
		       p.messages);
	fflush(stdout);
	app_kick(a);
}

/* What has come since is part of it. */
static void on_all_here(struct app *a)
{
	struct sending *s = a->arg;

	if (!s->begun && !uv_is_active((uv_handle_t *)&s->now))
		uv_timer_start(&s->now, on_now, 0, 0);
}

int old_send(struct app *a, uint32_t device)
{
	static struct sending s; /* its timer is closed with the loop */

	s = (struct sending){ .device = device };
	AZ(uv_timer_init(&a->loop, &s.now));
	s.now.data = a;
	a->arg = &s;
	a->event = on_sent;
	a->caught_up = on_all_here;
	return app_run(a);
}

/* ---- receiving ------------------------------------------------------------ */

struct receiving {
	struct app app;
	uv_timer_t idle;
	uint32_t have, pieces;
	uint64_t messages;
	bool got[ARCHIVE_PIECES_MAX];
};

/* Nobody can send anything before our keys are there. */
static void on_idle(uv_timer_t *t)
{
	struct app *a = t->data;

	if (crypt_ready(a->crypt))
		app_leave(a, APP_OK);
	else
		uv_timer_start(t, on_idle, OLD_IDLE_MS, 0);
}

/* The data of a piece, with the cursor before its messages. */
static bool piece_of(const struct client_record *r, struct content *c, struct cursor *at,
		     struct archive_head *h)
{
	return r->cls == 6 && r->form == CLIENT_SEALED &&
	       content_decode(c, r->body, r->body_len, NULL) == 0 && c->kind == CONTENT_HISTORY &&
	       archive_open(at, h, c->data.p, c->data.n) == 0;
}

static void on_piece(struct app *a, const struct client_event *ev)
{
	struct receiving *r = a->arg;
	struct archive_head h;
	struct content *c;
	struct archived m;
	struct cursor at;

	if (ev->type != CLIENT_EV_RECORD)
		return;
	c = xmalloc(sizeof *c);
	if (piece_of(ev->record, c, &at, &h) && !r->got[h.number]) {
		r->got[h.number] = true;
		r->have++;
		r->pieces = h.pieces;
		while (archive_next(&at, &m))
			r->messages++;
		uv_timer_start(&r->idle, on_idle, OLD_IDLE_MS, 0);
	}
	free(c);
	if (r->pieces && r->have == r->pieces)
		app_leave(a, APP_OK);
}

int old_receive(const struct options *o)
{
	struct receiving *r = xcalloc(1, sizeof *r);
	bool whole;
	int rv = app_open(&r->app, o, on_piece, r);

	if (rv) {
		free(r);
		return rv;
	}
	AZ(uv_timer_init(&r->app.loop, &r->idle));
	r->idle.data = &r->app;
	uv_timer_start(&r->idle, on_idle, OLD_IDLE_MS, 0);
	app_run(&r->app);
	whole = r->pieces && r->have == r->pieces;
	if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:I,s:b}", "event", "history", "messages",
						  (json_int_t)r->messages, "whole", whole));
	else if (!o->quiet && (r->messages || !whole))
		printf("%" PRIu64 " old messages came%s\n", r->messages,
		       whole ? "." : "; the others come when both devices are there.");
	app_close(&r->app);
	/* It is linked, whatever came. */
	rv = r->app.status == APP_TIME ? APP_OK : r->app.status;
	free(r);
	return rv;
}

void old_learn(struct app *a, const struct client_record *r)
{
	struct content *c = xmalloc(sizeof *c);
	struct archive_head h;
	struct archived m;
	struct cursor at;

	if (piece_of(r, c, &at, &h))
		while (archive_next(&at, &m)) {
			const struct client_record old = {
				.from = m.author,
				.group = m.conversation,
				.cls = m.cls,
				.form = CLIENT_SEALED,
				.body = m.content.p,
				.body_len = (uint32_t)m.content.n,
			};

			if (group_is(m.conversation) && !(m.flags & ARCHIVE_PLAIN))
				group_learn(a, &old);
		}
	free(c);
}
