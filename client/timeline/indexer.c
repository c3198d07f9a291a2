/* Decides when to extend the search index, and which rows form the next segment.
 *
 * Storing a message does no indexing, and the indexer waits for a pause in the changes, so that it
 * slows down neither a backlog nor an import. */
#include "base/minmax.h"
#include "client/timeline/expiry.h"
#include "client/timeline/indexer.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/search_index.h"
#include "client/timeline/model/state.h"
#include "client/timeline/query.h"

#define TAIL_ROWS 256 /* fewer of the newest rows are cheaper to scan than to index */
#define QUIET_US 2000000
#define POSTPONE_MAX_US 60000000
#define PAUSE_US 100000	   /* between segments, for the application's calls */
#define RETRY_US 600000000 /* after a storage error, such as a full disk */

struct indexer {
	uint64_t changes;   /* COUNTER_CHANGES at the last run */
	uint64_t latest_us; /* the start is not postponed beyond this; 0 if there is no work */
	uint64_t quiet_us, resume_us;
};

void indexer_open(struct quipu *q)
{
	q->timeline->indexer = runtime_alloc(q, sizeof *q->timeline->indexer);
}

/* ---- Choosing the rows ------------------------------------------------------------------- */

/* Returns true if at least n rows lie between two cursors. */
static bool has_rows(struct quipu *q, const struct timeline_cursor *after,
		     const struct timeline_cursor *before, unsigned n)
{
	struct timeline_cursor at;
	struct scan scan;

	scan_open(&scan, q, 0, 1u << LANE_VISIBLE, after, true);
	while (n && scan_next(&scan, &at) && cursor_is_before(&at, before))
		n--;
	scan_close(&scan);
	return !n;
}

/* Finds the oldest rows that need a segment, and sets *from to the place after which it starts.
 * That is the end of a full segment, so that partial ones are merged. */
static bool find_hole(struct quipu *q, struct timeline_cursor *from)
{
	static const struct timeline_cursor pending = { .position = POSITION_PENDING };
	struct timeline_cursor covered = { 0 };
	struct search_segment s;

	for (*from = covered; search_segment_next(q, &covered, true, &s); covered = s.last) {
		if (has_rows(q, &covered, &s.first, 1))
			return true;
		if (s.full)
			*from = s.last;
	}
	return has_rows(q, &covered, &pending, TAIL_ROWS);
}

static void add_row(struct quipu *q, struct search_builder *b, const struct msgrow *row)
{
	struct current c;

	if (!message_kind(row->kind).searchable) {
		search_builder_add(b, row, NULL);
		return;
	}
	current_load(q, row, &c);
	search_builder_add(b, row, c.readable ? &c.content : NULL);
	current_release(&c);
}

/* The segment ends when it is full, or before the next full one. */
static void build_segment(struct quipu *q, const struct timeline_cursor *from)
{
	struct timeline_cursor at, end = { .position = POSITION_PENDING };
	struct search_builder b;
	struct search_segment s;
	struct msgrow row;
	struct scan scan;

	while (search_segment_next(q, from, true, &s)) {
		if (s.full) {
			end = s.first;
			break;
		}
		search_segment_delete(q, s.id);
	}
	search_builder_init(q, &b);
	scan_open(&scan, q, 0, 1u << LANE_VISIBLE, from, true);
	while (!b.segment.full && scan_next(&scan, &at) && cursor_is_before(&at, &end) &&
	       msgrow_get(q, at.id, &row))
		add_row(q, &b, &row);
	scan_close(&scan);
	search_builder_finish(q, &b);
}

/* Each new row counts as a change, and deleting a segment resets COUNTER_INDEXED. */
static bool may_have_hole(struct quipu *q, uint64_t changes)
{
	return changes >= counter_get(q, COUNTER_INDEXED) + TAIL_ROWS;
}

/* Builds one segment. Returns false if the index is complete instead. */
static bool extend_index(struct quipu *q)
{
	struct timeline_cursor from;

	if (!may_have_hole(q, counter_get(q, COUNTER_CHANGES)) || !db_write(q->db))
		return false;
	if (!find_hole(q, &from)) {
		counter_set(q, COUNTER_INDEXED, counter_get(q, COUNTER_CHANGES));
		return false;
	}
	build_segment(q, &from);
	return true;
}

int quipu_update_search_index(struct quipu *q, struct quipu_error *error)
{
	int rv = QUIPU_OK;

	for (bool more = true; more && !rv;) {
		rv = expiry_enter(q, RUNTIME_ACCOUNT, error);
		if (rv)
			return rv;
		more = extend_index(q);
		rv = runtime_leave(q, QUIPU_OK, error);
	}
	return rv;
}

/* ---- Scheduling -------------------------------------------------------------------------- */

uint64_t indexer_deadline_us(struct quipu *q)
{
	const struct indexer *x = q->timeline->indexer;

	return x->latest_us ? max_u64(min_u64(x->quiet_us, x->latest_us), x->resume_us) :
			      UINT64_MAX;
}

void indexer_run(struct quipu *q)
{
	struct indexer *x = q->timeline->indexer;
	uint64_t now_us = clock_us(q->clock), changes = counter_get(q, COUNTER_CHANGES);
	uint64_t pause_us;

	if (!runtime_is_polling(q) || !may_have_hole(q, changes)) {
		x->latest_us = 0;
		return;
	}
	if (!x->latest_us)
		x->latest_us = now_us + POSTPONE_MAX_US;
	if (changes != x->changes)
		x->quiet_us = now_us + QUIET_US;
	x->changes = changes;
	if (now_us < indexer_deadline_us(q))
		return;
	if (!extend_index(q))
		x->latest_us = 0;
	runtime_flush_now(q);
	/* While rows keep arriving, most steps only build a partial segment again. */
	pause_us = now_us < x->quiet_us ? QUIET_US : PAUSE_US;
	x->resume_us = clock_us(q->clock) + (db_error(q->db) ? RETRY_US : pause_us);
}
