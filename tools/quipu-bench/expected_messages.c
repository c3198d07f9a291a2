#include "tools/quipu-bench/expected_messages.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/map.h"
#include "base/rand.h"

#include <stdlib.h>
#include <string.h>

#define DEVICES_MAX 3

/* ---- people --------------------------------------------------------------- */

/* Users of the traffic who write or get something; `person` + 1, 0: nobody. */
static uint32_t *find_people(struct posts *p, struct rand *r)
{
	const struct traffic *t = p->t;
	uint32_t *person = xcalloc(t->n_users, sizeof *person), i, k;

	p->devices = xcalloc(t->n_users, sizeof *p->devices);
	p->first = xcalloc(t->n_users, sizeof *p->first);
	p->owner = xcalloc((size_t)t->n_users * DEVICES_MAX, sizeof *p->owner);
	for (i = 0; i < t->n_users; i++) {
		if (!t->first[i] && !t->expected[i])
			continue;
		p->devices[p->people] = (uint8_t)(1 + rand_below(r, DEVICES_MAX));
		p->first[p->people] = p->phones;
		for (k = 0; k < p->devices[p->people]; k++)
			p->owner[p->phones++] = p->people;
		person[i] = ++p->people;
	}
	return person;
}

struct busy {
	uint32_t person, n, *texts; /* of the traffic */
};

static int by_texts(const void *a, const void *b)
{
	const struct busy *x = a, *y = b;

	return x->n != y->n ? (x->n < y->n ? 1 : -1) : x->person < y->person ? -1 : 1;
}

/* All senders with their texts, the busiest first. */
static struct busy *find_busy(const struct posts *p, const uint32_t *person)
{
	struct busy *b = xcalloc(p->people, sizeof *b);
	uint32_t i;

	for (i = 0; i < p->people; i++)
		b[i].person = i;
	for (i = 0; i < p->t->n; i++) {
		struct busy *s = &b[person[p->t->texts[i].from] - 1];

		if ((s->n & (s->n - 1)) == 0)
			s->texts = xrealloc(s->texts,
					    (s->n ? 2 * (size_t)s->n : 1) * sizeof *s->texts);
		s->texts[s->n++] = i;
	}
	qsort(b, p->people, sizeof *b, by_texts);
	return b;
}

/* ---- what they say -------------------------------------------------------- */

static void add(struct posts *p, const struct post *x, struct map *chains)
{
	const uint32_t where[4] = { x->from, x->device, x->circle, x->to };
	struct post *n = &p->post[p->n++];
	unsigned i;

	*n = *x;
	n->prev = (uint32_t)(uintptr_t)map_put(chains, xxh3(where, sizeof where),
					       (void *)(uintptr_t)p->n);
	n->n = p->devices[x->to] + p->devices[x->from];
	if (x->circle) {
		const struct circle *c = &p->circles[x->to];

		for (i = 0, n->n = 0; i < c->n; i++)
			n->n += p->devices[c->member[i]];
	}
	n->want = n->n - 1; /* not where it was written */
	p->want += n->want;
}

/* A conversation is written on one of the sender's devices. */
static uint32_t device_for(const struct posts *p, uint32_t from, uint32_t to)
{
	const uint32_t pair[2] = { from, to };

	return (uint32_t)(xxh3(pair, sizeof pair) % p->devices[from]);
}

static void say_in_circle(struct posts *p, uint32_t i, const struct busy *busy, uint32_t n_busy,
			  struct rand *r, struct map *chains)
{
	const struct circle *c = &p->circles[i % p->n_circles];
	struct post x = { .circle = true, .to = i % p->n_circles };
	uint32_t k;

	x.from = c->member[rand_below(r, c->n)];
	for (k = 0; busy[k].person != x.from; k++)
		AN(k < n_busy);
	x.text = busy[k].texts[rand_below(r, busy[k].n)];
	x.device = device_for(p, x.from, ~x.to);
	add(p, &x, chains);
}

static void make_circles(struct posts *p, const struct busy *busy, uint32_t n_busy, struct rand *r)
{
	uint32_t i, k, m;

	for (i = 0; i < p->n_circles; i++) {
		struct circle *c = &p->circles[i];
		uint32_t n = 3 + (uint32_t)rand_below(r, CIRCLE_MEMBERS_MAX - 2);

		c->id = rand_u64(&rand_real) | 1ull << 63;
		c->member[c->n++] = busy[i % n_busy].person;
		while (c->n < n && c->n < n_busy) {
			m = busy[rand_below(r, n_busy)].person;
			for (k = 0; k < c->n && c->member[k] != m; k++)
				;
			if (k == c->n)
				c->member[c->n++] = m;
		}
	}
}

void posts_make(struct posts *p, const struct traffic *t, uint32_t circles, uint64_t seed)
{
	uint32_t *person, i, said = 0, n_busy, place = 0;
	struct map chains;
	struct busy *busy;
	struct rand r;

	memset(p, 0, sizeof *p);
	p->t = t;
	rand_seeded(&r, seed);
	map_init(&chains);
	person = find_people(p, &r);
	AN(p->people); /* traffic has messages */
	busy = find_busy(p, person);
	for (n_busy = 0; n_busy < BUSIEST_MAX && n_busy < p->people && busy[n_busy].n; n_busy++)
		;
	p->n_circles = n_busy > 1 ? circles : 0;
	p->circles = xcalloc(p->n_circles + 1, sizeof *p->circles);
	make_circles(p, busy, n_busy, &r);
	p->post = xcalloc(t->n + (size_t)p->n_circles * CIRCLE_POSTS, sizeof *p->post);
	for (i = 0; i < t->n; i++) {
		struct post x = { .text = i,
				  .from = person[t->texts[i].from] - 1,
				  .to = person[t->texts[i].to] - 1 };

		/* One of the corpus was sent to its own number; devices have other ways to
		 * keep notes. */
		if (x.to == x.from)
			x.to = (x.from + 1) % p->people;
		x.device = device_for(p, x.from, x.to);
		add(p, &x, &chains);
		/* Groups talk all the time. */
		while ((uint64_t)said * t->n < (uint64_t)p->n_circles * CIRCLE_POSTS * (i + 1))
			say_in_circle(p, said++, busy, n_busy, &r, &chains);
	}
	for (i = 0; i < p->n; i++) {
		p->post[i].place = place;
		place += p->post[i].n;
	}
	p->places = xcalloc(place, sizeof *p->places);
	for (i = 0; i < p->people; i++)
		free(busy[i].texts);
	free(busy);
	free(person);
	map_release(&chains);
}

void posts_release(struct posts *p)
{
	free(p->devices);
	free(p->first);
	free(p->owner);
	free(p->circles);
	free(p->post);
	free(p->places);
}

/* ---- what arrives --------------------------------------------------------- */

/* The place of post x on a device; NULL: it has nothing to do there. */
static uint64_t *place_of(const struct posts *p, const struct post *x, uint32_t phone)
{
	uint32_t owner = p->owner[phone], device = phone - p->first[owner], at = x->place, i;
	const struct circle *c = &p->circles[x->to];

	if (phone == post_phone(p, x))
		return NULL;
	if (!x->circle && owner != x->to && owner != x->from)
		return NULL;
	if (!x->circle)
		return &p->places[at + device + (owner == x->to ? 0 : p->devices[x->to])];
	for (i = 0; i < c->n && c->member[i] != owner; i++)
		at += p->devices[c->member[i]];
	return i < c->n ? &p->places[at + device] : NULL;
}

const char *post_arrived(struct posts *p, uint32_t i, uint32_t phone, uint64_t lamport,
			 const void *text, size_t len)
{
	struct post *x = &p->post[i];
	const struct text *t = &p->t->texts[x->text];
	uint64_t *place = place_of(p, x, phone);

	if (!place) {
		p->astray++;
		return "is not for this device";
	}
	if (*place) {
		p->doubled++;
		return "came twice";
	}
	*place = lamport;
	x->got++;
	p->got++;
	if (len != t->len || memcmp(text, p->t->bytes.data + t->at, len) != 0) {
		p->changed++;
		return "has another text";
	}
	return NULL;
}

void posts_judge(const struct posts *p, uint64_t *lost, uint64_t *reordered)
{
	uint32_t i, k;

	*lost = *reordered = 0;
	for (i = 0; i < p->n; i++) {
		const struct post *x = &p->post[i];
		const uint64_t *at = p->places + x->place, *before;

		*lost += x->want - x->got;
		if (!x->prev)
			continue;
		/* To the same ones, from the same device: the same places. */
		before = p->places + p->post[x->prev - 1].place;
		for (k = 0; k < x->n; k++)
			*reordered += at[k] && before[k] && at[k] <= before[k];
	}
}

bool posts_missing(const struct posts *p, uint32_t *i, uint32_t *phone)
{
	for (; *i < p->n; ++*i, *phone = 0) {
		const struct post *x = &p->post[*i];

		for (; x->got < x->want && *phone < p->phones; ++*phone) {
			const uint64_t *place = place_of(p, x, *phone);

			if (place && !*place)
				return true;
		}
	}
	return false;
}
