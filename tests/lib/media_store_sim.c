/* Simulated media store with fault injection. See media_store_sim.h. */
#include "tests/lib/media_store_sim.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum op { PUT, HEAD, DEL, LIST, GET };

/* A request in flight. */
struct request {
	struct store_sim *s;
	struct media_store_call *call; /* NULL if cancelled */
	enum op op;
	struct store_sim_object object;
};

/* Returns the index of the first object whose name is >= `name`. */
static size_t lower_bound(const struct store_sim *s, const char *name)
{
	size_t i = 0;

	while (i < s->n && strcmp(s->all[i].name, name) < 0)
		i++;
	return i;
}

const struct store_sim_object *store_sim_find(const struct store_sim *s, const char *name)
{
	size_t i = lower_bound(s, name);

	return i < s->n && !strcmp(s->all[i].name, name) ? &s->all[i] : NULL;
}

void store_sim_put(struct store_sim *s, const char *name, uint64_t size, const uint8_t digest[32])
{
	size_t i = lower_bound(s, name);

	s->puts++;
	if (store_sim_find(s, name)) {
		s->duplicate_puts++;
		return;
	}
	if (s->n == s->cap) {
		s->cap = s->cap ? 2 * s->cap : 64;
		s->all = xrealloc(s->all, s->cap * sizeof *s->all);
	}
	memmove(&s->all[i + 1], &s->all[i], (s->n++ - i) * sizeof *s->all);
	s->all[i] = (struct store_sim_object){ .size = size };
	memcpy(s->all[i].name, name, MEDIA_NAME_SIZE);
	memcpy(s->all[i].digest, digest, 32);
}

static void del(struct store_sim *s, const char *name)
{
	size_t i = lower_bound(s, name);

	if (!store_sim_find(s, name))
		return;
	free(s->all[i].contents);
	memmove(&s->all[i], &s->all[i + 1], (--s->n - i) * sizeof *s->all);
}

/* ---- request execution ------------------------------------------------------------------- */

static void list(const struct store_sim *s, const char *after, struct media_store_call *c)
{
	size_t i = lower_bound(s, after);

	buf_clear(&c->names);
	for (; i < s->n && c->names.len < MEDIA_LIST_MAX * MEDIA_NAME_SIZE; i++)
		if (strcmp(s->all[i].name, after))
			buf_put(&c->names, s->all[i].name, MEDIA_NAME_SIZE);
	c->more = i < s->n;
}

static int head(const struct store_sim *s, const char *name, struct media_store_call *c,
		struct err *e)
{
	const struct store_sim_object *o = store_sim_find(s, name);

	c->fd = -1;
	if (!o)
		return err_set(e, ERR_NOT_FOUND, "object %s: not found", name);
	c->size = o->size;
	memcpy(c->digest, o->digest, 32);
	if (c->open && !s->keeps_contents) {
		c->fd = open("/dev/null", O_RDONLY | O_CLOEXEC); /* contents are not stored */
		AN(c->fd >= 0);
	}
	return 0;
}

static void put(struct store_sim *s, struct store_sim_object *o)
{
	bool exists = store_sim_find(s, o->name);

	store_sim_put(s, o->name, o->size, o->digest);
	if (exists)
		return;
	s->all[lower_bound(s, o->name)].contents = o->contents;
	o->contents = NULL;
}

/* Delivers the whole range at once, without regard to pauses. */
static int get(const struct store_sim *s, const char *name, struct media_store_call *c,
	       struct err *e)
{
	const struct store_sim_object *o = store_sim_find(s, name);

	AN(s->keeps_contents);
	if (!o)
		return err_set(e, ERR_NOT_FOUND, "object %s: not found", name);
	c->size = o->size;
	memcpy(c->digest, o->digest, 32);
	c->part(c, o->contents + c->from, c->len);
	return 0;
}

static bool is_rejected_name(const struct store_sim *s, const char *name)
{
	return strtoul((char[]){ name[16], 0 }, NULL, 16) < s->failing_sixteenths;
}

static int execute_request(struct store_sim *s, struct request *req, struct err *e)
{
	if (req->op == PUT && is_rejected_name(s, req->object.name))
		return err_set(e, ERR_IO, "cannot store object %s: injected failure",
			       req->object.name);
	if (s->down || rand_below(&s->rand, 1000) < s->fail_permille)
		return err_set(e, ERR_UNAVAILABLE, "injected failure");
	if (req->op == PUT)
		put(s, &req->object);
	else if (req->op == DEL)
		del(s, req->object.name);
	else if (req->op == LIST && req->call)
		list(s, req->object.name, req->call);
	else if (req->op == HEAD && req->call)
		return head(s, req->object.name, req->call, e);
	else if (req->op == GET && req->call)
		return get(s, req->object.name, req->call, e);
	if (req->op <= DEL && req->op != HEAD && rand_below(&s->rand, 1000) < s->lost_permille)
		return err_set(e, ERR_TIMEOUT, "injected loss of the response");
	return 0;
}

static void on_arrival(void *arg)
{
	struct request req = *(struct request *)arg;
	struct err e = { 0 };
	int rv;

	free(arg);
	/* Half of the cancelled requests still execute. */
	rv = req.call || !rand_below(&req.s->rand, 2) ? execute_request(req.s, &req, &e) : 0;
	free(req.object.contents);
	if (!req.call)
		return;
	req.call->priv[0] = NULL;
	req.call->done(req.call, rv, rv ? &e : NULL);
}

/* ---- struct media_store operations ------------------------------------------------------- */

static void start_request(struct media_store *store, struct media_store_call *c, enum op op)
{
	const struct store_sim_handle *d = (struct store_sim_handle *)(void *)store;
	struct request *req = xcalloc(1, sizeof *req);

	req->s = d->sim;
	req->call = c;
	req->op = op;
	memcpy(req->object.name, c->name, MEDIA_NAME_SIZE);
	req->object.size = c->len;
	memcpy(req->object.digest, c->digest, 32);
	if (op == PUT && d->sim->keeps_contents) {
		req->object.contents = xmalloc(c->len);
		AN(pread(c->fd, req->object.contents, c->len, 0) == (ssize_t)c->len);
	}
	c->priv[0] = req;
	sim_after(d->sim->sim, (int)d->node, 1 + rand_below(&d->sim->rand, d->sim->delay_max_us),
		  on_arrival, req);
}

static void on_put(struct media_store *s, struct media_store_call *c)
{
	AN(c->fd >= 0);
	start_request(s, c, PUT);
}

static void on_head(struct media_store *s, struct media_store_call *c)
{
	start_request(s, c, HEAD);
}

static void on_del(struct media_store *s, struct media_store_call *c)
{
	start_request(s, c, DEL);
}

static void on_list(struct media_store *s, struct media_store_call *c)
{
	start_request(s, c, LIST);
}

static void on_cancel(struct media_store *s, struct media_store_call *c)
{
	struct request *req = c->priv[0];

	(void)s;
	AN(req && req->call == c);
	req->call = NULL;
}

static void on_get(struct media_store *s, struct media_store_call *c)
{
	start_request(s, c, GET);
}

static void on_resume(struct media_store *s, struct media_store_call *c)
{
	(void)s;
	(void)c;
}

static bool on_url(struct media_store *s, const char *name, uint32_t seconds, struct buf *out)
{
	(void)s;
	(void)name;
	(void)seconds;
	(void)out;
	return false;
}

static const struct media_store_ops ops = {
	.put = on_put,
	.get = on_get,
	.head = on_head,
	.del = on_del,
	.list = on_list,
	.resume = on_resume,
	.cancel = on_cancel,
	.url = on_url,
};

void store_sim_init(struct store_sim *s, struct sim *sim, uint64_t seed)
{
	unsigned i;

	*s = (struct store_sim){ .sim = sim, .delay_max_us = 20000 };
	rand_seeded(&s->rand, seed);
	for (i = 0; i < STORE_SIM_NODES; i++)
		s->handles[i] = (struct store_sim_handle){ { &ops }, s, i };
}

void store_sim_release(struct store_sim *s)
{
	for (size_t i = 0; i < s->n; i++)
		free(s->all[i].contents);
	free(s->all);
}

struct media_store *store_sim_for_node(struct store_sim *s, unsigned node)
{
	AN(node < STORE_SIM_NODES);
	return &s->handles[node].store;
}
