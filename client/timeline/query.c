/* Pages of the timeline. A page is a range of an index, so its cost does not depend on the size of
 * the history. A search decrypts the candidates of the search index, and the messages it lacks. */
#include "client/content/text.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/marks.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/search_index.h"
#include "client/timeline/query.h"

#include <inttypes.h>

#define PAGE_DEFAULT 50
#define QUERY_MARKS (QUIPU_QUERY_STARRED | QUIPU_QUERY_PINNED)
#define SCAN_CALLS (1u << LANE_HIDDEN) /* among the lanes of a scan: only the records of calls */

/* ---- Scans ------------------------------------------------------------------------------- */

enum { COL_POSITION, COL_AUTHOR, COL_ID, COL_CONVERSATION, COL_MID, COL_KIND, COL_FLAGS, COL_BODY };

#define SELECT "SELECT position, author, id, conversation, mid, kind, flags, body FROM messages "
#define IN_ALL SELECT "INDEXED BY messages_order WHERE ?1 = 0"
#define IN_ONE SELECT "INDEXED BY messages_conversation WHERE conversation = ?1"
#define CALLS SELECT "INDEXED BY messages_calls WHERE kind = 11 AND ?1 IN (0, conversation)"
static_assert(QUIPU_MESSAGE_CALL == 11, "the index messages_calls has this number");
#define OLDER                                                      \
	" AND lane = ?2 AND (position, author, id) < (?3, ?4, ?5)" \
	" ORDER BY position DESC, author DESC, id DESC"
#define NEWER \
	" AND lane = ?2 AND (position, author, id) > (?3, ?4, ?5) ORDER BY position, author, id"

static void advance_lane(struct scan *s, int lane)
{
	sqlite3_stmt *st = s->lanes[lane];

	if (db_step(s->q->db, st))
		s->heads[lane] = (struct timeline_cursor){ db_u64(st, COL_POSITION),
							   db_u64(st, COL_AUTHOR),
							   db_u64(st, COL_ID) };
	else
		s->lanes[lane] = NULL;
}

static struct timeline_cursor first_cursor(bool ascending)
{
	return (struct timeline_cursor){ .position = ascending ? 0 : INT64_MAX };
}

void scan_open(struct scan *s, struct quipu *q, uint64_t conversation, unsigned lanes,
	       const struct timeline_cursor *from, bool ascending)
{
	static const char *const sql[3][2] = { { IN_ALL OLDER, IN_ALL NEWER },
					       { IN_ONE OLDER, IN_ONE NEWER },
					       { CALLS OLDER, CALLS NEWER } };
	const struct timeline_cursor end = first_cursor(ascending);
	int lane;

	*s = (struct scan){ .q = q, .ascending = ascending, .current = -1 };
	from = from ? from : &end;
	for (lane = 0; lane < LANE_HIDDEN; lane++) {
		uint64_t only = lane == LANE_GAP ? 0 : conversation;

		if (!(lanes >> lane & 1))
			continue;
		s->lanes[lane] = db_query(q->db, sql[lanes & SCAN_CALLS ? 2 : only != 0][ascending],
					  "iiiii", only, lane, from->position, from->author,
					  from->id);
		advance_lane(s, lane);
	}
}

bool scan_next(struct scan *s, struct timeline_cursor *at)
{
	int lane;

	if (s->current >= 0)
		advance_lane(s, s->current);
	s->current = -1;
	for (lane = 0; lane < LANE_HIDDEN; lane++)
		if (s->lanes[lane] &&
		    (s->current < 0 ||
		     cursor_is_before(&s->heads[lane], &s->heads[s->current]) == s->ascending))
			s->current = lane;
	if (s->current >= 0)
		*at = s->heads[s->current];
	return s->current >= 0;
}

void scan_close(struct scan *s)
{
	int lane;

	for (lane = 0; lane < LANE_HIDDEN; lane++)
		db_done(s->lanes[lane]);
}

/* ---- Filters ----------------------------------------------------------------------------- */

struct filter {
	unsigned flags;		    /* enum quipu_query_flags */
	struct search_query search; /* empty unless searching */
	struct buf needle, body, words, scratch;
	struct msgrow row; /* the columns that decrypting a body needs */
};

static bool content_matches(struct filter *f, const struct content *c)
{
	if (f->flags & QUIPU_QUERY_ATTACHMENTS && !c->attachments_n)
		return false;
	if (!f->search.n)
		return true;
	search_words(c, &f->words, &f->scratch);
	return text_contains(buf_bytes(&f->words), buf_bytes(&f->needle));
}

static bool current_matches(struct quipu *q, struct filter *f, const struct msgrow *row)
{
	struct current current;
	bool matches;

	current_load(q, row, &current);
	matches = current.readable && content_matches(f, &current.content);
	current_release(&current);
	return matches;
}

/* Most messages have no edits, and can be tested with the columns of the scan alone. */
static bool body_matches(struct scan *s, struct filter *f, const struct timeline_cursor *at)
{
	sqlite3_stmt *st = s->lanes[s->current];
	struct bytes mid = db_blob(st, COL_MID);
	struct content c;
	struct msgrow *row = &f->row;

	row->kind = (enum quipu_message_kind)db_u64(st, COL_KIND);
	if (!message_kind(row->kind).searchable)
		return false;
	row->conversation = db_u64(st, COL_CONVERSATION);
	row->author = at->author;
	row->flags = (unsigned)db_u64(st, COL_FLAGS);
	if (row->flags & ROW_TARGETED || s->current != LANE_VISIBLE || mid.len != sizeof row->mid)
		return msgrow_get(s->q, at->id, row) && current_matches(s->q, f, row);
	memcpy(row->mid, mid.data, sizeof row->mid);
	buf_clear(&f->body);
	return msgrow_decrypt_body(s->q, row, db_blob(st, COL_BODY), &f->body) &&
	       msgrow_decode_body(s->q, row, &f->body, &c) && content_matches(f, &c);
}

static bool author_matches(const struct quipu *q, const struct filter *f, uint64_t author)
{
	return !(f->flags & (author == q->account ? QUIPU_QUERY_INCOMING : QUIPU_QUERY_OUTGOING));
}

static bool row_matches(struct scan *s, struct filter *f, const struct timeline_cursor *at)
{
	return author_matches(s->q, f, at->author) &&
	       ((!f->search.n && !(f->flags & QUIPU_QUERY_ATTACHMENTS)) || body_matches(s, f, at));
}

/* ---- Pages ------------------------------------------------------------------------------- */

static void reverse(struct quipu_message *items, size_t n)
{
	size_t i;

	for (i = 0; i < n / 2; i++) {
		struct quipu_message m = items[i];

		items[i] = items[n - 1 - i];
		items[n - 1 - i] = m;
	}
}

static unsigned lanes_of(const struct quipu_query *query)
{
	if (query->flags & QUIPU_QUERY_CALLS)
		return 1u << LANE_VISIBLE | SCAN_CALLS;
	return 1u << LANE_VISIBLE | (query->flags & QUIPU_QUERY_CONTROL ? 1u << LANE_CONTROL : 0) |
	       (!query->conversation || query->flags & QUIPU_QUERY_GAPS ? 1u << LANE_GAP : 0);
}

struct reader {
	struct quipu *q;
	const struct quipu_query *query;
	struct filter filter;
	struct buf marked; /* with QUERY_MARKS, the IDs of the only candidates */
	struct quipu_page *page;
	struct quipu_message *items;
};

/* The messages on one side of a query's cursor, nearest first. */
struct side {
	struct reader *reader;
	bool ascending;
	struct timeline_cursor done; /* the rows up to here have been examined */
	size_t limit, n, text_size;
	bool has_more;
};

static bool is_beyond(const struct side *s, const struct timeline_cursor *a,
		      const struct timeline_cursor *b)
{
	return s->ascending ? cursor_is_before(b, a) : cursor_is_before(a, b);
}

static bool disappears(const struct msgrow *row)
{
	return msgrow_is_chat(row) && row->timer_s;
}

static void add_match(struct side *s, uint64_t id)
{
	struct reader *r = s->reader;
	struct quipu_message *m = r->items + r->page->n + s->n;
	bool lasting = r->query->flags & QUIPU_QUERY_LASTING;
	struct msgrow row;

	if (!msgrow_get(r->q, id, &row) || (lasting && disappears(&row)))
		return;
	s->has_more = s->n == s->limit ||
		      (r->query->text_budget && s->text_size >= r->query->text_budget);
	if (s->has_more)
		return;
	message_fill(r->q, r->page, &row, m);
	if (lasting && msgrow_get(r->q, m->target.id, &row) && disappears(&row)) {
		m->target.excerpt = "";
		m->target.id = m->target.n_ranges = 0;
	}
	s->text_size += m->text_size;
	s->n++;
}

/* Examines each row before `end`, or all of the rest if that is NULL. */
static void scan_rows(struct side *s, const struct timeline_cursor *end)
{
	struct reader *r = s->reader;
	struct timeline_cursor at;
	struct scan scan;

	scan_open(&scan, r->q, r->query->conversation, lanes_of(r->query), &s->done, s->ascending);
	while (!s->has_more && scan_next(&scan, &at) && (!end || is_beyond(s, end, &at)))
		if (row_matches(&scan, &r->filter, &at))
			add_match(s, at.id);
	scan_close(&scan);
}

static void check_candidates(struct side *s, const struct buf *ids)
{
	struct reader *r = s->reader;
	struct timeline_cursor at;
	struct msgrow row;

	for (size_t i = 0; i < ids->len && !s->has_more; i += 8) {
		if (!msgrow_get(r->q, get_u64(ids->data + (s->ascending ? i : ids->len - 8 - i)),
				&row))
			continue;
		at = msgrow_cursor(&row);
		if (is_beyond(s, &at, &s->done) && author_matches(r->q, &r->filter, row.author) &&
		    (!r->query->conversation || row.conversation == r->query->conversation) &&
		    current_matches(r->q, &r->filter, &row))
			add_match(s, row.id);
	}
}

/* Examines the rows up to the last segment of the index. A corrupt segment is scanned. */
static void search_segments(struct side *s)
{
	struct reader *r = s->reader;
	struct timeline_cursor passed = s->done;
	struct search_segment segment;
	struct buf ids = BUF_INIT;

	while (!s->has_more && search_segment_next(r->q, &passed, s->ascending, &segment)) {
		passed = s->ascending ? segment.last : segment.first;
		if (!search_lookup(r->q, segment.id, &r->filter.search, &ids))
			continue;
		scan_rows(s, s->ascending ? &segment.first : &segment.last);
		check_candidates(s, &ids);
		s->done = passed;
	}
	buf_release(&ids);
}

/* Appends up to `limit` matching messages next to `from`, oldest first, and records whether there
 * are more in that direction. */
static void read_side(struct reader *r, const struct timeline_cursor *from, bool ascending,
		      size_t limit)
{
	struct side s = { r, ascending, from ? *from : first_cursor(ascending), .limit = limit };
	sqlite3_stmt *snapshot = NULL;

	/* The index covers neither control messages nor calls. */
	if (r->filter.search.n &&
	    !(r->query->flags & (QUIPU_QUERY_CONTROL | QUIPU_QUERY_CALLS | QUERY_MARKS))) {
		snapshot = db_snapshot(r->q->db);
		search_segments(&s);
	}
	if (r->query->flags & QUERY_MARKS)
		check_candidates(&s, &r->marked);
	else
		scan_rows(&s, NULL);
	db_done(snapshot);
	if (!ascending)
		reverse(r->items + r->page->n, s.n);
	r->page->n += s.n;
	*(ascending ? &r->page->has_newer : &r->page->has_older) = s.has_more;
}

/* Returns the place before the first message of `time_ms` or later. It bisects the positions,
 * because the times rise with them, apart from the differences between the servers' clocks. */
static struct timeline_cursor find_time(struct quipu *q, uint64_t conversation, uint64_t time_ms)
{
	uint64_t low = 0, high = INT64_MAX;

	while (low < high) {
		struct timeline_cursor middle = { .position = low + (high - low) / 2 }, at;
		struct msgrow row;
		struct scan scan;

		scan_open(&scan, q, conversation, 1u << LANE_VISIBLE, &middle, true);
		if (scan_next(&scan, &at) && msgrow_get(q, at.id, &row) && row.time_ms < time_ms)
			low = at.position + 1;
		else
			high = middle.position;
		scan_close(&scan);
	}
	return (struct timeline_cursor){ .position = low };
}

/* `row` is the message that the query's cursor names, or NULL. A scan excludes its starting point,
 * so starting at the adjacent ID includes the row. */
static void read_sides(struct reader *r, const struct msgrow *row, size_t limit)
{
	struct timeline_cursor at, below, above;

	if (!row && r->query->since_ms) {
		at = find_time(r->q, r->query->conversation, r->query->since_ms);
		read_side(r, &at, false, 0);
		read_side(r, &at, true, limit);
		return;
	}
	if (!row) {
		read_side(r, NULL, r->query->flags & QUIPU_QUERY_OLDEST, limit);
		return;
	}
	at = below = above = msgrow_cursor(row);
	below.id--;
	above.id++;
	if (r->query->after) {
		read_side(r, &above, false, 0);
		read_side(r, &at, true, limit);
	} else {
		read_side(r, &at, false, r->query->around ? limit / 2 : limit);
		read_side(r, &below, true, r->query->around ? limit / 2 + 1 : 0);
	}
}

static void read_page(struct quipu *q, const struct quipu_query *query, const struct msgrow *row,
		      struct quipu_page *page)
{
	size_t limit = query->limit ? query->limit : PAGE_DEFAULT;
	struct reader r = { .q = q, .query = query, .page = page };
	struct filter *f = &r.filter;

	page->items = r.items = result_alloc(page, (limit + 1) * sizeof *r.items);
	f->flags = query->flags;
	if (query->search) {
		text_fold_for_search(&f->needle, bytes_text(query->search));
		search_query_init(&f->search, buf_bytes(&f->needle), query->conversation);
		buf_reserve(&f->words, CONTENT_MAX);
	}
	if (query->search || query->flags & QUIPU_QUERY_ATTACHMENTS)
		buf_reserve(&f->body, 2 * CONTENT_MAX);
	if (query->flags & QUERY_MARKS)
		marks_list(q, query->conversation, query->flags, &r.marked);
	read_sides(&r, row, limit);
	buf_release(&r.marked);
	prim_wipe_buf(&f->needle);
	prim_wipe(&f->search, sizeof f->search);
	prim_wipe_buf(&f->body);
	prim_wipe_buf(&f->words);
	prim_wipe_buf(&f->scratch);
	page->older = page->n ? r.items[0].id : 0;
	page->newer = page->n ? r.items[page->n - 1].id : 0;
}

/* A cursor is the ID of a row. It survives the message's expiry as long as the tombstone does. */
static int run_query(struct quipu *q, const struct quipu_query *query, struct quipu_page *page,
		     struct quipu_error *error)
{
	uint64_t cursor = query->before | query->after | query->around;
	struct msgrow row;

	if (query->limit > QUIPU_PAGE_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot read %u messages: the limit of a page is %d",
				    query->limit, QUIPU_PAGE_MAX);
	if (!!query->before + !!query->after + !!query->around > 1)
		return runtime_fail(
			error, QUIPU_ERR_INVALID, "invalid",
			"cannot read messages: `before`, `after` and `around` exclude each "
			"other");
	if (cursor && !msgrow_get(q, cursor, &row))
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot read messages: the cursor %" PRIu64 " is unknown",
				    cursor);
	read_page(q, query, cursor ? &row : NULL, page);
	return QUIPU_OK;
}

int quipu_get_messages(struct quipu *q, const struct quipu_query *query, struct quipu_page **page,
		       struct quipu_error *error)
{
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*page = NULL;
	if (rv)
		return rv;
	*page = result_new(sizeof **page);
	rv = runtime_leave(q, run_query(q, query, *page, error), error);
	if (rv) {
		quipu_free(*page);
		*page = NULL;
	}
	return rv;
}

/* ---- Single messages ---------------------------------------------------------------------- */

static int return_message(struct quipu *q, const struct msgrow *row, struct quipu_message **message,
			  struct quipu_error *error)
{
	struct quipu_message *m = result_new(sizeof *m);
	int rv;

	message_fill(q, m, row, m);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(m);
	else
		*message = m;
	return rv;
}

int quipu_get_message(struct quipu *q, uint64_t id, struct quipu_message **message,
		      struct quipu_error *error)
{
	struct msgrow row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*message = NULL;
	if (rv)
		return rv;
	if (msgrow_get(q, id, &row) && row.lane != LANE_HIDDEN)
		return return_message(q, &row, message, error);
	rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
			  "cannot read message %" PRIu64 ": no such message", id);
	return runtime_leave(q, rv, error);
}

int quipu_get_attachment_message(struct quipu *q, uint64_t attachment,
				 struct quipu_message **message, struct quipu_error *error)
{
	struct current current;
	struct msgrow row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*message = NULL;
	if (rv)
		return rv;
	if (message_find_attachment(q, attachment, &row, &current)) {
		current_release(&current);
		return return_message(q, &row, message, error);
	}
	rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
			  "cannot find file %" PRIu64 ": no such file", attachment);
	return runtime_leave(q, rv, error);
}
