/* Deletes obsolete objects, and finds missing ones. See sweep.h. */
#include "consensus/tier/sweep.h"
#include "base/alloc.h"
#include "base/server/logf.h"
#include "log/store/row_format.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MISSING_LOGGED_MAX 10

struct sweep_entry {
	uint64_t number, base; /* `number` must be first */
	enum tier_kind kind;
	bool found;
};

static int compare_numbers(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return (x > y) - (x < y);
}

static bool add_object(void *arg, const struct tier_object *o)
{
	struct sweep *s = arg;

	ARRAY_MAKE_ROOM(s->objects, s->n, s->cap, 64);
	s->objects[s->n++] = (struct sweep_entry){ o->number, o->base, o->kind, false };
	return true;
}

int sweep_prepare(struct sweep *s, struct store *store, uint32_t shard, struct err *e)
{
	struct tier_state state = store_tier_state(store);
	int rv = store_walk_objects(store, add_object, s, e);

	tier_directory(s->directory, shard, state.home);
	s->end = state.open_kind ? state.number : state.number + 1;
	s->n_garbage = state.n_garbage;
	/* A row that corruption hides must not cost its object. */
	if (!rv && s->n != state.n_objects)
		store_report_missing_row(store, T_STORE_TIER);
	return rv ? rv : store_check(store, e);
}

static void on_listed(void *arg, const char *file)
{
	struct sweep *s = arg;
	uint64_t number = tier_parse_number(file);
	struct sweep_entry *entry =
		s->n ? bsearch(&number, s->objects, s->n, sizeof *entry, compare_numbers) : NULL;

	if (entry) {
		entry->found = true;
		s->n_found++;
	} else if (number && number < s->end) {
		buf_printf(&s->obsolete, "%s/%s", s->directory, file);
		buf_u8(&s->obsolete, 0);
	}
}

int sweep_run(struct sweep *s, struct bucket *b, struct err *e)
{
	int rv;

	if (s->n)
		qsort(s->objects, s->n, sizeof *s->objects, compare_numbers);
	rv = b->ops->list(b, s->directory, on_listed, s, e);
	for (size_t at = 0; !rv && at < s->obsolete.len;) {
		const char *name = (const char *)s->obsolete.data + at;

		rv = b->ops->remove(b, name, e);
		at += strlen(name) + 1;
	}
	return rv;
}

uint64_t sweep_report_missing(const struct sweep *s, struct store *store)
{
	uint64_t count = 0;
	struct tier_object o;

	for (uint32_t i = 0; i < s->n; i++) {
		const struct sweep_entry *entry = &s->objects[i];

		if (!entry->found && store_get_object(store, entry->kind, entry->base, &o) &&
		    o.number == entry->number && count++ < MISSING_LOGGED_MAX)
			log_event(LOG_ERROR, "tier_object_missing",
				  "object=%s base=%" PRIu64 " end=%" PRIu64, o.name, o.base, o.end);
	}
	return count;
}

void sweep_release(struct sweep *s)
{
	free(s->objects);
	buf_release(&s->obsolete);
}
