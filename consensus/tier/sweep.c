/* Deletes obsolete objects, and finds missing and damaged ones. See sweep.h. */
#include "consensus/tier/sweep.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/logf.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MISSING_LOGGED_MAX 10
#define OTHER_FILES_MAX 100000 /* in a listing, beyond those that the state explains */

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

static void *find_number(uint64_t number, const void *array, size_t n, size_t size)
{
	return n ? bsearch(&number, array, n, size, compare_numbers) : NULL;
}

static bool add_object(void *arg, const struct tier_object *o)
{
	struct sweep *s = arg;
	uint64_t count = max_u64(s->state.n_objects, 1);

	if ((s->n + count - s->first_sample % count) % count < SWEEP_SAMPLES &&
	    s->n_samples < SWEEP_SAMPLES)
		s->samples[s->n_samples++] = *o;
	ARRAY_MAKE_ROOM(s->objects, s->n, s->cap, 64);
	s->objects[s->n++] = (struct sweep_entry){ o->number, o->base, o->kind, false };
	return true;
}

int sweep_prepare(struct sweep *s, struct store *store, struct err *e)
{
	int rv;

	s->state = store_tier_state(store);
	tier_directory(s->directory, s->shard, s->state.home);
	rv = store_walk_objects(store, add_object, s, e);
	return rv ? rv : store_list_obsolete(store, &s->obsolete, e);
}

static int on_listed(void *arg, const char *file, struct err *e)
{
	struct sweep *s = arg;
	uint64_t number = tier_parse_number(file);
	struct sweep_entry *entry = find_number(number, s->objects, s->n, sizeof *entry);

	if (++s->n_listed > s->n + s->obsolete.len / sizeof number + OTHER_FILES_MAX)
		return err_set(e, ERR_TOO_LARGE, "cannot list %s: it has too many files",
			       s->directory);
	if (entry) {
		entry->found = true;
	} else if (find_number(number, s->obsolete.data, s->obsolete.len / sizeof number,
			       sizeof number)) {
		buf_printf(&s->to_delete, "%s/%s", s->directory, file);
		buf_u8(&s->to_delete, 0);
	} else if (number && number != s->state.number) {
		s->foreign = number;
	}
	return 0;
}

/* The last block reveals a truncation. The other one changes with each round through the list. */
static void read_samples(struct sweep *s, struct bucket *b)
{
	struct buf block = BUF_INIT;
	struct err e;

	for (const struct tier_object *o = s->samples; o < s->samples + s->n_samples; o++) {
		struct sweep_entry *entry = find_number(o->number, s->objects, s->n, sizeof *entry);
		uint32_t other = (uint32_t)((s->first_sample / s->n + o->number) % o->n_blocks);

		if (entry->found &&
		    (tier_get_block(b, o, o->n_blocks - 1, &block, &e) == ERR_CHECKSUM ||
		     tier_get_block(b, o, other, &block, &e) == ERR_CHECKSUM)) {
			entry->found = false;
			s->has_damaged_sample = true;
		}
	}
	buf_release(&block);
}

/* A file that cannot be deleted does not keep the others. */
static int delete_files(const struct sweep *s, struct bucket *b, struct err *e)
{
	int rv = 0;

	for (size_t at = 0; at < s->to_delete.len;) {
		const char *name = (const char *)s->to_delete.data + at;
		struct err error;

		if (b->ops->remove(b, name, &error))
			rv = (*e = error).code;
		at += strlen(name) + 1;
	}
	return rv;
}

int sweep_list(struct sweep *s, struct bucket *b, struct err *e)
{
	int rv;

	if (s->n)
		qsort(s->objects, s->n, sizeof *s->objects, compare_numbers);
	rv = b->ops->list(b, s->directory, on_listed, s, e);
	s->listed = !rv;
	if (s->listed && s->is_current)
		read_samples(s, b);
	return rv;
}

int sweep_run(struct sweep *s, struct bucket *b, struct err *e)
{
	int rv = sweep_list(s, b, e);

	if (rv)
		return rv;
	if (s->foreign > s->state.number && !s->is_current)
		return err_set(e, ERR_AGAIN, "%s has an object that this replica does not know yet",
			       s->directory);
	if (s->foreign)
		return err_set(e, ERR_EXISTS,
			       "cannot delete obsolete objects: %s/%016" PRIx64
			       " is from another cluster, or from a history that was discarded",
			       s->directory, s->foreign);
	return delete_files(s, b, e);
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
	buf_release(&s->to_delete);
}
