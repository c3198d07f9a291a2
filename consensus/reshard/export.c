/* Builds the chunks of a slot move from three inputs: one scan of the tables, the change log, and
 * the shard's log of records. A row is always sent with its current value, so the target is up to
 * date when all three inputs are exhausted. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "consensus/fsm/former_owner.h"
#include "consensus/fsm/transfer.h"
#include "consensus/reshard/export.h"
#include "log/segment/frame.h"

#include <stdlib.h>
#include <string.h>

/* Limits on the work of one call. */
#define SCAN_ROWS_MAX 4096
#define SCAN_MATCHES_MAX 1024
#define SCAN_BYTES_MAX (1u << 20)
#define SCAN_RECORDS_MAX 8192
#define SCAN_PAGES_MAX 32

#define SENT_ROWS_MAX 65536

/* Prevents a busy row from being sent once for each of its entries in the change log. */
struct sent_row {
	uint64_t changes_end; /* the value that was sent includes all earlier changes */
	size_t len;
	uint8_t name[];
};

struct chunk {
	struct exporter *exporter;
	struct fsm *fsm;
	struct buf items, value;
	unsigned records;
	size_t large_copy; /* position in `items` of chunk_item.large_copy, or 0 */
	uint64_t read_cost_limit;
	bool full;
};

/* ---- Scanning tables --------------------------------------------------------------------- */

struct table_walk {
	struct row_scan *scan;
	const struct fsm *fsm;
	const struct table_rule *rule;
	struct buf *names;
	unsigned table, rows, matches;
	size_t bytes;
	bool stopped;
};

/* The scan starts with the inbox index, which former_owner.c must purge first. */
static unsigned scan_rank(unsigned table)
{
	return (table + ROW_TABLES - T_STORE_INBOX_INDEX) % ROW_TABLES;
}

static void seek_scan(struct row_scan *scan, unsigned table, const void *key, unsigned key_len)
{
	scan->tables_done = scan_rank(table);
	scan->key_len = key_len;
	memcpy(scan->key, key, key_len);
}

static bool on_row(void *arg, const void *key, unsigned key_len, const void *value, uint32_t len)
{
	struct table_walk *w = arg;

	(void)value;
	if (w->rows == SCAN_ROWS_MAX || w->matches == SCAN_MATCHES_MAX ||
	    w->bytes > SCAN_BYTES_MAX) {
		seek_scan(w->scan, w->table, key, key_len);
		w->stopped = true;
		return false;
	}
	w->rows++;
	w->bytes += len;
	if (w->rule->shared || transfer_has_row(w->fsm, w->rule, key, key_len)) {
		row_name_put(w->names, w->table, key, key_len);
		w->matches++;
	}
	return true;
}

int row_scan_next(struct row_scan *scan, struct fsm *m, bool shared, struct buf *names,
		  struct err *e)
{
	struct table_walk w = { .scan = scan, .fsm = m, .names = names };

	for (; scan->tables_done < ROW_TABLES; scan->tables_done++, scan->key_len = 0) {
		int rv;

		w.table = (scan->tables_done + T_STORE_INBOX_INDEX) % ROW_TABLES;
		w.rule = transfer_rule(m, w.table);
		if (!w.rule || (w.rule->shared && !shared))
			continue;
		rv = row_walk_from(m->store, w.table, scan->key, scan->key_len, on_row, &w, e);
		if (rv || w.stopped)
			return rv;
	}
	return 0;
}

/* ---- Filling a chunk --------------------------------------------------------------------- */

/* Keeps the item that starts at byte `start` if it fits. Any item fits into an empty chunk. */
static bool keep_item(struct chunk *c, size_t start)
{
	c->full = c->items.len > CHUNK_BYTES_MAX || c->records > CHUNK_RECORDS_MAX;
	if (c->full)
		c->items.len = start;
	return !c->full;
}

static bool add_row(struct chunk *c, struct moved_row *row)
{
	const struct table_rule *rule = transfer_rule(c->fsm, row->table);
	size_t start = c->items.len;

	row->value = row_get(c->fsm->store, row->table, row->key, row->key_len, &row->len);
	buf_u8(&c->items, row->value ? ITEM_ROW : ITEM_DELETED_ROW);
	row_name_put(&c->items, row->table, row->key, row->key_len);
	if (row->value && rule->export_row) {
		buf_clear(&c->value);
		rule->export_row(c->fsm, row, &c->value);
		buf_lv(&c->items, c->value.data, c->value.len);
	} else if (row->value) {
		buf_lv(&c->items, row->value, row->len);
	}
	if (!keep_item(c, start))
		return false;
	c->exporter->position.rows++;
	return true;
}

static int add_scanned_rows(struct chunk *c, struct err *e)
{
	struct row_scan *scan = &c->exporter->position.scan;
	struct buf names = BUF_INIT;
	int rv = row_scan_next(scan, c->fsm, true, &names, e);
	struct cursor in = cursor_of(names.data, names.len);
	struct moved_row row;

	while (!rv && !c->full && row_name_next(&row, &in))
		if (!add_row(c, &row))
			seek_scan(scan, row.table, row.key, row.key_len);
	buf_release(&names);
	return rv;
}

/* Handles the entry of the change log at the exporter's position. Returns false if the chunk is
 * full. */
static bool add_changed_row(struct chunk *c, struct moved_row *row, const uint8_t *name, size_t len)
{
	struct exporter *x = c->exporter;
	uint64_t hash = xxh3(name, len);
	struct sent_row *sent = map_get(&x->sent, hash);

	if (scan_rank(row->table) > x->position.scan.tables_done)
		return true; /* the scan will send it */
	if (sent && x->position.change < sent->changes_end && sent->len == len &&
	    !memcmp(sent->name, name, len))
		return true;
	if (!add_row(c, row))
		return false;
	if (x->sent.len == SENT_ROWS_MAX)
		exporter_release(x);
	sent = xmalloc(sizeof *sent + len);
	sent->changes_end = c->fsm->slots->changes_end;
	sent->len = len;
	memcpy(sent->name, name, len);
	free(map_put(&x->sent, hash, sent));
	return true;
}

static int add_changed_rows(struct chunk *c, struct err *e)
{
	uint64_t *position = &c->exporter->position.change, end = c->fsm->slots->changes_end;

	for (unsigned pages = 0; pages < SCAN_PAGES_MAX && *position < end; pages++) {
		uint32_t len = 0, at = *position % CHANGE_PAGE;
		const uint8_t *stored = transfer_change_page(c->fsm, *position, &len);
		uint8_t page[CHANGE_PAGE + 1] = { 0 };
		struct cursor in = cursor_of(page + at, CHANGE_PAGE - at);
		struct moved_row row;

		if (len != CHANGE_PAGE)
			return err_set(e, ERR_CORRUPT,
				       "shard %u: a page of the change log is missing",
				       c->fsm->shard);
		memcpy(page, stored, CHANGE_PAGE);
		for (const uint8_t *name = in.p; *name && row_name_next(&row, &in); name = in.p) {
			if (!add_changed_row(c, &row, name, (size_t)(in.p - name)))
				return 0;
			*position += (size_t)(in.p - name);
		}
		*position = min_u64(end, (*position / CHANGE_PAGE + 1) * CHANGE_PAGE);
	}
	return 0;
}

static void put_record(struct chunk *c, const struct record *r, bool pending)
{
	if (c->large_copy && record_is_large_copy(r)) {
		struct cursor in = cursor_of(c->items.data + c->large_copy,
					     c->items.len - c->large_copy);
		struct record full;

		AZ(record_decode(&full, &in));
		if (record_can_refer_to(r, &full)) {
			buf_u8(&c->items, pending ? ITEM_PENDING_COPY : ITEM_COPY);
			record_put_difference(&c->items, r, &full);
			return;
		}
	}
	buf_u8(&c->items, pending ? ITEM_PENDING_RECORD : ITEM_RECORD);
	if (record_is_large_copy(r))
		c->large_copy = c->items.len;
	record_encode(&c->items, r);
}

static bool on_record(void *arg, const struct record *record)
{
	struct chunk *c = arg;
	struct fsm *m = c->fsm;

	if (record->n && slot_set_has(&m->slots->transfer.slots, slot_of_key(record->key)) &&
	    record->offset >= former_owner_end(m, record->key)) {
		struct record copy = *record;
		size_t start = c->items.len;

		record_mark_moved(&copy, m->shard);
		put_record(c, &copy, m->ops->move->record_pending(m, record));
		c->records++;
		if (!keep_item(c, start))
			return false;
		c->exporter->position.records++;
	}
	c->exporter->position.offset = record->offset + 1;
	return store_read_cost(m->store) < c->read_cost_limit;
}

static int add_records(struct chunk *c, struct err *e)
{
	struct store *store = c->fsm->store;
	uint64_t *offset = &c->exporter->position.offset;

	/* The start of the inboxes does not change while slots are copied. */
	*offset = max_u64(*offset, store_inbox_start(store));
	c->read_cost_limit = store_read_cost(store) + SCAN_BYTES_MAX;
	return store_read(store, *offset, SCAN_RECORDS_MAX, on_record, c, e);
}

/* ---- The exporter ------------------------------------------------------------------------ */

static void encode_position(struct buf *out, const struct copy_position *p)
{
	buf_varint(out, p->offset);
	buf_varint(out, p->change);
	buf_varint(out, p->rows);
	buf_varint(out, p->records);
	buf_varint(out, p->bytes);
	buf_varint(out, p->scan.tables_done);
	buf_lv(out, p->scan.key, p->scan.key_len);
}

bool exporter_resume(struct exporter *x, const uint8_t *position, size_t len)
{
	struct cursor in = cursor_of(position, len);
	struct copy_position *p = &x->position;
	const uint8_t *key;

	exporter_release(x);
	*p = (struct copy_position){ 0 };
	if (!len)
		return true;
	p->offset = cursor_varint_max(&in, U53_MAX);
	p->change = cursor_varint(&in);
	p->rows = cursor_varint(&in);
	p->records = cursor_varint(&in);
	p->bytes = cursor_varint(&in);
	p->scan.tables_done = (unsigned)cursor_varint_max(&in, ROW_TABLES);
	key = cursor_lv(&in, ROW_KEY_MAX, &len);
	if (!cursor_done(&in))
		return false;
	memcpy(p->scan.key, key, len);
	p->scan.key_len = (unsigned)len;
	return true;
}

void exporter_release(struct exporter *x)
{
	MAP_FOREACH(slot, &x->sent)
		free(slot->val);
	map_release(&x->sent);
	map_init(&x->sent);
}

bool exporter_caught_up(const struct exporter *x, const struct fsm *m)
{
	return x->position.scan.tables_done == ROW_TABLES &&
	       x->position.offset >= m->slots->records_end &&
	       x->position.change >= m->slots->changes_end;
}

unsigned exporter_percent(const struct exporter *x, const struct fsm *m)
{
	uint64_t start = store_inbox_start(m->store), end = m->slots->records_end;
	uint64_t offset = max_u64(x->position.offset, start);
	uint64_t records = offset >= end ? 60 : 60 * (offset - start) / (end - start);

	return (unsigned)records + 30 * x->position.scan.tables_done / ROW_TABLES;
}

int exporter_next_chunk(struct exporter *x, struct fsm *m, struct buf *out, struct err *e)
{
	static int (*const inputs[3])(struct chunk *, struct err *) = {
		add_records,
		add_scanned_rows,
		add_changed_rows,
	};
	struct chunk c = { .exporter = x, .fsm = m };
	int rv = 0;

	/* After an unsafe recovery, the target can lack changes that have been trimmed. */
	if (x->position.change < m->slots->changes_start) {
		x->position.change = m->slots->changes_end;
		x->position.scan = (struct row_scan){ 0 };
	}
	/* The inputs take turns at being first, so that none can starve another. */
	for (unsigned i = 0; i < 3 && !rv && !c.full; i++)
		rv = inputs[(x->chunks + i) % 3](&c, e);
	x->chunks++;
	x->position.bytes += c.items.len;
	buf_clear(&c.value);
	encode_position(&c.value, &x->position);
	buf_lv(out, c.value.data, c.value.len);
	buf_put(out, c.items.data, c.items.len);
	buf_release(&c.items);
	buf_release(&c.value);
	/* A corrupt row reads as a missing row, which must not be sent as a deletion. */
	return store_check(m->store, e) ? ERR_CORRUPT : rv;
}
