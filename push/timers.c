#include "push/consumer_impl.h"
#include "base/alloc.h"

#include <stdlib.h>

/* ---- the wheel --------------------------------------------------------------------- */

void wheel_init(struct waker *w, uint64_t now_ms)
{
	unsigned i;

	for (i = 0; i < WHEEL_SLOTS; i++)
		list_init(&w->wheel[i]);
	list_init(&w->due);
	w->slot = now_ms / WHEEL_MS;
	w->next_ms = UINT64_MAX;
}

void wheel_put(struct waker *w, struct sleeper *s)
{
	uint64_t slot = (s->due_ms + WHEEL_MS - 1) / WHEEL_MS;

	if (slot < w->slot)
		slot = w->slot;
	if (slot >= w->slot + WHEEL_SLOTS)
		slot = w->slot + WHEEL_SLOTS - 1;
	list_remove(&s->link);
	list_append(&w->wheel[slot % WHEEL_SLOTS], &s->link);
	if (slot * WHEEL_MS < w->next_ms)
		w->next_ms = slot * WHEEL_MS;
}

static void next_find(struct waker *w)
{
	unsigned i;

	w->next_ms = UINT64_MAX;
	for (i = 0; i < WHEEL_SLOTS; i++)
		if (!list_empty(&w->wheel[(w->slot + i) % WHEEL_SLOTS])) {
			w->next_ms = (w->slot + i) * WHEEL_MS;
			return;
		}
}

void wheel_turn(struct waker *w, uint64_t now_ms)
{
	uint64_t last = now_ms / WHEEL_MS;
	struct list *l, round;

	if (now_ms < w->next_ms)
		return;
	if (last >= w->slot + WHEEL_SLOTS) /* once around is all of it */
		w->slot = last - WHEEL_SLOTS + 1;
	list_init(&round);
	for (; w->slot <= last; w->slot++)
		while ((l = list_pop(&w->wheel[w->slot % WHEEL_SLOTS])))
			list_append(&round, l);
	while ((l = list_pop(&round))) {
		struct sleeper *s = container_of(l, struct sleeper, link);

		if (s->due_ms <= now_ms)
			list_append(&w->due, l);
		else
			wheel_put(w, s);
	}
	next_find(w);
}

/* ---- spans ------------------------------------------------------------------------- */

struct span *span_hold(struct wakes *k, uint64_t offset)
{
	struct span *s = list_empty(&k->spans) ? NULL :
						 container_of(k->spans.prev, struct span, link);

	if (!s || offset - s->from >= SPAN_RECORDS) {
		s = xcalloc(1, sizeof *s);
		s->from = offset;
		list_append(&k->spans, &s->link);
	}
	s->held++;
	return s;
}

void span_release(struct wakes *k, struct span **p)
{
	struct span *s = *p;

	(void)k;
	*p = NULL;
	if (!s || --s->held)
		return;
	list_remove(&s->link);
	free(s);
}

uint64_t span_mark(const struct wakes *k)
{
	return list_empty(&k->spans) ? k->next :
				       container_of(k->spans.next, struct span, link)->from;
}
