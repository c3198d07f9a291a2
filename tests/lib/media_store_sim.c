#include "tests/lib/media_store_sim.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

enum op { PUT, HEAD, DEL, LIST };

/* A call on its way there and back. */
struct trip {
	struct store_sim *s;
	struct media_store_call *call; /* NULL: nobody waits for it */
	enum op op;
	struct store_sim_object object;
};

/* The first that is not before it. */
static size_t place_of(const struct store_sim *s, const char *name)
{
	size_t i = 0;

	while (i < s->n && strcmp(s->all[i].name, name) < 0)
		i++;
	return i;
}

const struct store_sim_object *store_sim_find(const struct store_sim *s, const char *name)
{
	size_t i = place_of(s, name);

	return i < s->n && !strcmp(s->all[i].name, name) ? &s->all[i] : NULL;
}

void store_sim_put(struct store_sim *s, const char *name, uint64_t size, const uint8_t digest[32])
{
	size_t i = place_of(s, name);

	s->puts++;
	if (store_sim_find(s, name)) {
		s->again++;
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
	size_t i = place_of(s, name);

	if (store_sim_find(s, name))
		memmove(&s->all[i], &s->all[i + 1], (--s->n - i) * sizeof *s->all);
}

/* ---- there ------------------------------------------------------------------------------ */

static void list(const struct store_sim *s, const char *after, struct media_store_call *c)
{
	size_t i = place_of(s, after);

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
	if (c->open) {
		c->fd = open("/dev/null", O_RDONLY | O_CLOEXEC); /* whoever puts it here
								    knows no bytes */
		AN(c->fd >= 0);
	}
	return 0;
}

static bool is_poison(const struct store_sim *s, const char *name)
{
	return strtoul((char[]){ name[16], 0 }, NULL, 16) < s->poison;
}

static int act(struct store_sim *s, const struct trip *t, struct err *e)
{
	if (t->op == PUT && is_poison(s, t->object.name))
		return err_set(e, ERR_IO, "object %s: not this one", t->object.name);
	if (s->down || rand_below(&s->rand, 1000) < s->fails)
		return err_set(e, ERR_UNAVAILABLE, "as the dice fell");
	if (t->op == PUT)
		store_sim_put(s, t->object.name, t->object.size, t->object.digest);
	else if (t->op == DEL)
		del(s, t->object.name);
	else if (t->op == LIST && t->call)
		list(s, t->object.name, t->call);
	else if (t->op == HEAD && t->call)
		return head(s, t->object.name, t->call, e);
	if (t->op <= DEL && t->op != HEAD && rand_below(&s->rand, 1000) < s->lost)
		return err_set(e, ERR_TIMEOUT, "no answer");
	return 0;
}

static void on_arrival(void *arg)
{
	struct trip t = *(struct trip *)arg;
	struct err e = { 0 };
	int rv;

	free(arg);
	if (!t.call && rand_below(&t.s->rand, 2)) /* it was broken off in time */
		return;
	rv = act(t.s, &t, &e);
	if (!t.call)
		return;
	t.call->priv[0] = NULL;
	t.call->done(t.call, rv, rv ? &e : NULL);
}

/* ---- the calls ---------------------------------------------------------------------------- */

static void begin(struct media_store *store, struct media_store_call *c, enum op op)
{
	const struct store_sim_door *d = (struct store_sim_door *)(void *)store;
	struct trip *t = xcalloc(1, sizeof *t);

	t->s = d->sim;
	t->call = c;
	t->op = op;
	memcpy(t->object.name, c->name, MEDIA_NAME_SIZE);
	t->object.size = c->len;
	memcpy(t->object.digest, c->digest, 32);
	c->priv[0] = t;
	sim_after(d->sim->sim, (int)d->node, 1 + rand_below(&d->sim->rand, d->sim->delay_max_us),
		  on_arrival, t);
}

static void on_put(struct media_store *s, struct media_store_call *c)
{
	AN(c->fd >= 0);
	begin(s, c, PUT);
}

static void on_head(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, HEAD);
}

static void on_del(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, DEL);
}

static void on_list(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, LIST);
}

static void on_cancel(struct media_store *s, struct media_store_call *c)
{
	struct trip *t = c->priv[0];

	(void)s;
	AN(t && t->call == c);
	t->call = NULL;
}

/* Nobody reads bytes of it. */
static const struct media_store_ops ops = {
	.put = on_put,
	.head = on_head,
	.del = on_del,
	.list = on_list,
	.cancel = on_cancel,
};

void store_sim_init(struct store_sim *s, struct sim *sim, uint64_t seed)
{
	unsigned i;

	*s = (struct store_sim){ .sim = sim, .delay_max_us = 20000 };
	rand_seeded(&s->rand, seed);
	for (i = 0; i < STORE_SIM_NODES; i++)
		s->door[i] = (struct store_sim_door){ { &ops }, s, i };
}

void store_sim_release(struct store_sim *s)
{
	free(s->all);
}

struct media_store *store_sim_of(struct store_sim *s, unsigned node)
{
	AN(node < STORE_SIM_NODES);
	return &s->door[node].store;
}
