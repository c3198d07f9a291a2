/* Finds all retained records of an account, and keeps those that the answer needs. The search is
 * not limited to the period, because earlier records determine the devices and memberships, and
 * because times can decrease within a shard. */
#include "tools/quipu-audit/person/collect.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/person/events.h"
#include "tools/quipu-audit/reader/missing_payloads.h"

#include <stdlib.h>
#include <string.h>

#define TRIM_RETRIES 3 /* searches of a shard that a trim has overtaken */

struct found_shard {
	uint64_t start, trimmed; /* `trimmed` is the end of the latest trim that was found. */
	struct buf head, cut_proof, witnessed_proof, signers, pages;
};

struct collector {
	struct tool *tool;
	const struct account_question *question;
	struct found_shard *shards;
	size_t bytes; /* of all pages */
	struct finding *finding;
};

/* ---- Reading a shard --------------------------------------------------------------------- */

static bool fail(struct collector *c, const struct reader *r, const struct err *e)
{
	account_finding(c->finding,
			e->code == ERR_CLOSED ? FINDING_INTERRUPTED : FINDING_UNAVAILABLE, r->shard,
			FINDING_NO_OFFSET, "cannot search for the account: %s", e->msg);
	return false;
}

static bool reader_failed(struct collector *c, const struct reader *r)
{
	*c->finding = r->finding;
	return false;
}

static uint64_t trim_end(const struct record *r)
{
	struct buf storage = BUF_INIT;
	struct cmd_retain trim;
	bool valid = r->kind == RECORD_TRIM && retention_record_decode(r, &storage, &trim);

	buf_release(&storage);
	return valid ? trim.end : 0;
}

static int add_page(struct collector *c, const struct reader *r, struct bytes page, struct err *e)
{
	struct found_shard *s = &c->shards[r->shard];
	struct account_record a;

	if (!account_record_get(&a, r->shard, page))
		return err_set(e, ERR_FORMAT, "a page of records is malformed");
	if (a.r.offset >= r->end)
		return 0;
	c->bytes += page.len;
	if (c->bytes > ACCOUNT_BUNDLE_BYTES_MAX / 2)
		return err_set(e, ERR_TOO_LARGE,
			       "its records exceed %u MiB; use `replay --account`",
			       ACCOUNT_BUNDLE_BYTES_MAX >> 21);
	s->trimmed = max_u64(s->trimmed, trim_end(&a.r));
	buf_lv(&s->pages, page.data, page.len);
	return 0;
}

/* Adds the pages of a response, and advances the request. */
static int add_response(struct collector *c, const struct reader *r, struct audit_request *request,
			const struct buf *response, struct err *e)
{
	struct cursor in = cursor_of(response->data, response->len);
	uint64_t start = cursor_u64(&in), next = cursor_u64(&in);
	int rv = 0;

	if (in.bad || next <= request->from || start > TLOG_SIZE_MAX)
		return err_set(e, ERR_FORMAT, "the response is malformed");
	/* A trim of records that were already searched does not affect the answer. */
	if (!request->permanent && start > request->from)
		c->shards[r->shard].start = start;
	request->from = next;
	while (!rv && cursor_left(&in)) {
		size_t len = 0;
		const uint8_t *page = cursor_lv(&in, SIZE_MAX, &len);

		rv = add_page(c, r, bytes_of(page, page ? len : 0), e);
	}
	return rv;
}

static bool search_index(struct collector *c, struct reader *r, bool permanent)
{
	struct audit_request request = { AUDIT_Q_ACCOUNT, .size = r->checkpoint.size,
					 .account = c->question->account, .permanent = permanent };
	struct buf response = BUF_INIT;
	struct err e;
	int rv = 0;

	while (!rv && request.from < r->end)
		rv = source_query(r->source, r->shard, &request, &response, &e) ?:
			     add_response(c, r, &request, &response, &e);
	buf_release(&response);
	return !rv || fail(c, r, &e);
}

/* The proofs are read afterwards, because a file is fastest when it is read forward. */
static int add_offsets(struct collector *c, const struct reader *r, const struct buf *offsets,
		       struct err *e)
{
	struct audit_request request = { AUDIT_Q_RECORDS, .size = r->checkpoint.size, .count = 1 };
	struct buf page = BUF_INIT;
	int rv = 0;

	for (size_t at = 0; !rv && at < offsets->len; at += sizeof(uint64_t)) {
		request.from = get_u64(offsets->data + at);
		rv = source_query(r->source, r->shard, &request, &page, e) ?:
			     add_page(c, r, buf_bytes(&page), e);
	}
	buf_release(&page);
	return rv;
}

static bool scan_records(struct collector *c, struct reader *r)
{
	enum reader_event event = READER_END;
	struct buf offsets = BUF_INIT;
	struct record record;
	struct err e;
	int rv = 0;

	r->read_permanent = true;
	reader_seek(r, 0);
	while (!rv && (event = reader_next(r, &record)) > READER_END) {
		if (event == READER_GAP)
			c->shards[r->shard].start = r->gap.end;
		else if (!audit_concerns_account(&record, c->question->account))
			continue;
		else if (event == READER_PERMANENT)
			rv = add_page(c, r, r->permanent_page, &e);
		else
			buf_u64(&offsets, record.offset);
	}
	if (!rv && event != READER_FAILED)
		rv = add_offsets(c, r, &offsets, &e);
	buf_release(&offsets);
	return event == READER_FAILED ? reader_failed(c, r) : !rv || fail(c, r, &e);
}

static int read_proof(const struct reader *r, uint64_t size, struct buf *out, struct err *e)
{
	struct audit_request request = { AUDIT_Q_CONSISTENCY, size, .size = r->checkpoint.size };

	return size && size < request.size ? source_query(r->source, r->shard, &request, out, e) :
					     0;
}

static bool read_notes(struct collector *c, const struct reader *r)
{
	const struct audit_cut *cut = &c->tool->cut;
	struct audit_request request = { .op = AUDIT_Q_SIGNERS };
	struct found_shard *s = &c->shards[r->shard];
	uint64_t cut_size = r->shard < cut->n_shards ? cut->shards[r->shard].size : 0;
	struct buf note = BUF_INIT;
	struct err e;
	int rv = read_proof(r, cut_size, &s->cut_proof, &e) ?:
			 read_proof(r, r->end, &s->witnessed_proof, &e);

	buf_put(&s->head, r->head.data, r->head.len);
	for (request.from = 1; !rv && request.from <= r->signers.version; request.from++) {
		rv = source_query(r->source, r->shard, &request, &note, &e);
		buf_lv(&s->signers, note.data, note.len);
	}
	buf_release(&note);
	return !rv || fail(c, r, &e);
}

static bool read_shard(struct collector *c, struct reader *r, bool scan)
{
	struct found_shard *s = &c->shards[r->shard];
	struct source *source = r->source;
	struct err e;

	for (unsigned retries = 0;; retries++) {
		buf_clear(&s->pages);
		if (reader_update(r, source->bounds[r->shard].end) ||
		    reader_check_cut(r, &c->tool->cut))
			return reader_failed(c, r);
		if (!(scan ? scan_records(c, r) :
			     search_index(c, r, true) && search_index(c, r, false)))
			return false;
		/* Without the trim that has deleted them, the missing records have no date. */
		if (s->start <= s->trimmed || !source->live || retries == TRIM_RETRIES)
			return read_notes(c, r);
		if (source_refresh(source, NULL, &e))
			return fail(c, r, &e);
	}
}

static bool read_shards(struct collector *c, bool scan)
{
	struct tool *t = c->tool;
	bool ok = tool_read_cut(t, c->finding) && tool_add_shards(t, 0, c->finding);

	for (uint32_t shard = 0; ok && shard < t->end_shard; shard++) {
		struct reader r;

		tool_reader_init(t, &r, shard);
		ok = read_shard(c, &r, scan) &&
		     (shard || tool_add_shards(t, msglog_signed_shards(&r.signers), c->finding));
		reader_release(&r);
	}
	return ok;
}

/* ---- Selecting records ------------------------------------------------------------------- */

struct selection {
	struct account_record *records; /* Ordered by shard and offset. */
	size_t n;
	bool *keep;
};

static int compare_positions(const void *x, const void *y)
{
	const struct account_record *a = x, *b = y;

	if (a->shard != b->shard)
		return a->shard < b->shard ? -1 : 1;
	return (a->r.offset > b->r.offset) - (a->r.offset < b->r.offset);
}

static struct selection decode_found(const struct collector *c)
{
	struct selection s = { .records = xmalloc(sizeof *s.records) };
	size_t cap = 1, len;

	for (uint32_t shard = 0; shard < c->tool->end_shard; shard++) {
		const struct buf *pages = &c->shards[shard].pages;

		for (struct cursor in = cursor_of(pages->data, pages->len); cursor_left(&in);) {
			const uint8_t *page = cursor_lv(&in, SIZE_MAX, &len);

			ARRAY_MAKE_ROOM(s.records, s.n, cap, 1);
			account_record_get(&s.records[s.n++], shard, bytes_of(page, len));
		}
	}
	qsort(s.records, s.n, sizeof *s.records, compare_positions);
	s.keep = xcalloc(s.n + 1, sizeof *s.keep);
	return s;
}

static bool event_is_needed(const struct collector *c, const struct account_record *a)
{
	const struct account_question *q = c->question;
	const struct found_shard *s = &c->shards[a->shard];
	uint64_t time_ms = event_time_ms(&a->r);

	switch (event_type_of(&a->r, q->account)) {
	case EVENT_TYPE_SENT:
	case EVENT_TYPE_RECEIVED:
		return question_covers(q, time_ms);
	case EVENT_TYPE_CONTROL:
		return q->all && question_covers(q, time_ms);
	case EVENT_TYPE_DEVICES:
	case EVENT_TYPE_MEMBERSHIP:
		return !q->until_ms || time_ms < q->until_ms;
	case EVENT_TYPE_TRIM:
		return s->start && trim_end(&a->r) == s->start;
	case EVENT_TYPE_OPERATOR:
		break;
	}
	return a->r.kind != RECORD_OPERATOR;
}

/* A kept copy needs its original, because the verifier follows the reference. */
static void keep_originals(struct selection *s, const struct account_record *const *event, size_t n)
{
	bool kept = false;

	for (size_t i = 0; i < n; i++)
		kept |= s->keep[event[i] - s->records];
	for (size_t i = 0; i < n && kept; i++)
		if (!(event[i]->r.flags & RECORD_HAS_SOURCE)) {
			s->keep[event[i] - s->records] = true;
			break;
		}
}

static void select_records(const struct collector *c, struct selection *s)
{
	struct record_list inbox = events_inbox(s->records, s->n, c->question);
	struct record_list events = events_sort(s->records, s->n);
	json_t *ids = json_object();

	for (size_t i = 0; i < s->n; i++)
		s->keep[i] = s->records[i].r.kind == RECORD_OPERATOR &&
			     event_action_concerns(&s->records[i].r, c->question->account, ids);
	for (size_t i = 0; i < inbox.n; i++)
		s->keep[inbox.at[i] - s->records] = true;
	for (size_t first = 0, end = 0; first < events.n; first = end) {
		while (end < events.n && event_same(events.at[first], events.at[end]))
			end++;
		s->keep[events.at[first] - s->records] |= event_is_needed(c, events.at[first]);
		keep_originals(s, events.at + first, end - first);
	}
	json_decref(ids);
	free(inbox.at);
	free(events.at);
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* Omits the payloads that the report does not read: ciphertexts, and changes of other members. */
static void put_page(struct buf *pages, const struct account_record *a, uint64_t account)
{
	enum event_type type = event_type_of(&a->r, account);
	struct buf record = BUF_INIT, bytes = BUF_INIT;
	struct audit_page page = a->page;

	if (type == EVENT_TYPE_SENT || type == EVENT_TYPE_RECEIVED || type == EVENT_TYPE_CONTROL)
		audit_put_without_payload(&record, &a->r);
	else
		record_encode(&record, &a->r);
	page.records = cursor_of(record.data, record.len);
	audit_page_put(&bytes, &page);
	buf_lv(pages, bytes.data, bytes.len);
	buf_release(&record);
	buf_release(&bytes);
}

static void put_bundle(struct buf *out, const struct collector *c)
{
	const struct tool *t = c->tool;
	struct selection s = decode_found(c);
	struct buf pages = BUF_INIT;
	size_t i = 0;

	select_records(c, &s);
	account_bundle_put_header(out, t->trust.cluster, c->question, buf_bytes(&t->cut_text),
				  t->end_shard);
	for (uint32_t shard = 0; shard < t->end_shard; shard++) {
		const struct found_shard *found = &c->shards[shard];

		for (buf_clear(&pages); i < s.n && s.records[i].shard == shard; i++)
			if (s.keep[i])
				put_page(&pages, &s.records[i], c->question->account);
		account_bundle_put_shard(
			out, &(struct account_shard){
				     .start = found->start,
				     .head = buf_bytes(&found->head),
				     .cut_proof = buf_bytes(&found->cut_proof),
				     .witnessed_proof = buf_bytes(&found->witnessed_proof),
				     .signers = buf_bytes(&found->signers),
				     .pages = buf_bytes(&pages) });
	}
	buf_release(&pages);
	free(s.records);
	free(s.keep);
}

enum finding_class collect_account(struct tool *t, const struct account_question *q, bool scan,
				   struct buf *out, struct finding *f)
{
	struct collector c = { t, q, xcalloc(MSGLOG_SHARDS_MAX, sizeof *c.shards), 0, f };

	if (read_shards(&c, scan))
		put_bundle(out, &c);
	for (struct found_shard *s = c.shards; s < c.shards + t->end_shard; s++) {
		buf_release(&s->head);
		buf_release(&s->cut_proof);
		buf_release(&s->witnessed_proof);
		buf_release(&s->signers);
		buf_release(&s->pages);
	}
	free(c.shards);
	return f->class;
}
