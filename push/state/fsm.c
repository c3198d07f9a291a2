/* The state machine of the push service. It stores endpoints, the consumer's offset, pending
 * retries, and dead letters, which record permanently failed notifications (see command.h).
 *
 * Each account with an endpoint has one short row with the notification state of its devices.
 * The endpoints have separate rows because they are long and are read only for sending. Records
 * for accounts without an endpoint cause no work. */
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/cursor.h"
#include "base/minmax.h"
#include "push/state/command.h"
#include "push/state/fsm.h"
#include "push/state/moved_records.h"
#include "services/account/account_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/events.h"

/* The row of an account has one such entry per device. */
enum device_entry {
	ENTRY_DEVICE = 0,	  /* u32 */
	ENTRY_UNREAD = 4,	  /* u32, badge of the last notification */
	ENTRY_DEAD_LETTER = 8,	  /* u32, slot of its dead letter plus 1, or 0 */
	ENTRY_REGISTERED_MS = 16, /* u64, ms */
	ENTRY_NOTIFIED_SEQ = 24,  /* u64, last sequence number notified or abandoned */
	ENTRY_NOTIFIED_MS = 32,	  /* u64, ms */
	ENTRY_SALT = 40,	  /* 16 bytes that make notification IDs unlinkable */
	DEVICE_ENTRY_SIZE = 56,
};

/* Each shard has one progress row, under the key "position". */
enum progress_row {
	PROGRESS_COMMITTED = 0,	    /* u64, all earlier records have been handled */
	PROGRESS_END = 8,	    /* u64, offset after the last record that needs work */
	PROGRESS_RETRIES = 16,	    /* u64, number of retry rows */
	PROGRESS_DEAD_LETTERS = 24, /* u64, dead letters ever written; selects the next slot */
	PROGRESS_ROW = 32,
};

/* ---- Consumer offset --------------------------------------------------------------------- */

static uint8_t *get_progress_row(struct fsm *m, bool create)
{
	uint8_t *row = row_get(m->store, T_PUSH_PROGRESS, "position", 8, NULL);

	return row || !create ? row :
				row_put(m->store, T_PUSH_PROGRESS, "position", 8, PROGRESS_ROW);
}

static void on_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset)
{
	uint8_t *row;

	if (!(account_flags & ACCOUNT_PUSH))
		return;
	row = get_progress_row(m, true);
	/* If the consumer has caught up, skip the records in between: none of them needs work. */
	if (get_u64(row + PROGRESS_COMMITTED) == get_u64(row + PROGRESS_END))
		put_u64(row + PROGRESS_COMMITTED, offset);
	put_u64(row + PROGRESS_END, offset + 1);
	row_dirty(m->store, row);
	m->events |= EVENT_PUSH_DUE;
}

bool push_fsm_backlog(struct fsm *m, uint64_t *committed, uint64_t *end, uint64_t *retries)
{
	const uint8_t *row = get_progress_row(m, false);

	*committed = row ? get_u64(row + PROGRESS_COMMITTED) : 0;
	*end = row ? get_u64(row + PROGRESS_END) : 0;
	*retries = row ? get_u64(row + PROGRESS_RETRIES) : 0;
	return *committed < *end || *retries || push_moved_count(m);
}

/* ---- Device state ------------------------------------------------------------------------ */

static uint8_t *get_devices_row(struct fsm *m, uint64_t account, uint32_t *len)
{
	*len = 0;
	return row_get_id(m->store, T_PUSH_DEVICE_STATE, account, len);
}

static uint8_t *find_device_entry(struct fsm *m, uint64_t account, uint32_t device)
{
	uint32_t len, i;
	uint8_t *row = get_devices_row(m, account, &len);

	for (i = 0; i < len; i += DEVICE_ENTRY_SIZE)
		if (get_u32(row + i + ENTRY_DEVICE) == device)
			return row + i;
	return NULL;
}

static void mark_devices_dirty(struct fsm *m, uint64_t account)
{
	row_dirty(m->store, row_get_id(m->store, T_PUSH_DEVICE_STATE, account, NULL));
}

static void set_push_flag(struct fsm *m, uint64_t account, bool on)
{
	uint8_t *row = account_get_row(m, account);
	uint32_t flags = get_u32(row + A_FLAGS) & ~ACCOUNT_PUSH;

	put_u32(row + A_FLAGS, on ? flags | ACCOUNT_PUSH : flags);
	row_dirty(m->store, row);
}

unsigned push_fsm_devices(struct fsm *m, uint64_t account, struct push_device out[DEVICES_MAX])
{
	uint32_t len, i;
	const uint8_t *row = fsm_key_readable(m, account) ? account_get_row(m, account) : NULL;
	unsigned n = 0;

	if (!row || !(get_u32(row + A_FLAGS) & ACCOUNT_PUSH))
		return 0;
	row = get_devices_row(m, account, &len);
	for (i = 0; i < len; i += DEVICE_ENTRY_SIZE)
		out[n++] = (struct push_device){
			.device = get_u32(row + i + ENTRY_DEVICE),
			.unread = get_u32(row + i + ENTRY_UNREAD),
			.registered_ms = get_u64(row + i + ENTRY_REGISTERED_MS),
			.notified_seq = get_u64(row + i + ENTRY_NOTIFIED_SEQ),
			.notified_ms = get_u64(row + i + ENTRY_NOTIFIED_MS),
		};
	for (i = 0; i < n; i++)
		memcpy(out[i].salt, row + i * DEVICE_ENTRY_SIZE + ENTRY_SALT, 16);
	for (i = 0; i < n; i++)
		out[i].cursor = account_device_cursor(m, account, out[i].device);
	return n;
}

const uint8_t *push_fsm_endpoint(struct fsm *m, uint64_t account, uint32_t device, uint32_t *len)
{
	uint8_t key[12];

	return row_get(m->store, T_PUSH_ENDPOINT, key, account_device_key(key, account, device),
		       len);
}

/* ---- Retries and dead letters ------------------------------------------------------------ */

static void add_retry_count(struct fsm *m, int delta)
{
	uint8_t *row = get_progress_row(m, true);

	put_u64(row + PROGRESS_RETRIES, get_u64(row + PROGRESS_RETRIES) + (uint64_t)delta);
	row_dirty(m->store, row);
}

/* The row of a pending retry holds the report that requested it. */
static void put_retry(struct fsm *m, struct push_report retry)
{
	struct buf row = BUF_INIT;
	uint8_t key[12];

	retry.reason.len = 0;
	account_device_key(key, retry.account, retry.device);
	if (!row_get(m->store, T_PUSH_PROGRESS, key, 12, NULL))
		add_retry_count(m, 1);
	push_report_put(&row, &retry);
	row_set(m->store, T_PUSH_PROGRESS, key, 12, row.data, row.len);
	buf_release(&row);
}

static void delete_retry(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];

	account_device_key(key, account, device);
	if (!row_get(m->store, T_PUSH_PROGRESS, key, 12, NULL))
		return;
	row_del(m->store, T_PUSH_PROGRESS, key, 12);
	add_retry_count(m, -1);
}

/* Deletes the retry row, or resets it if it covers records that are newer than the report. */
static void resolve_retry(struct fsm *m, const struct push_report *report)
{
	uint8_t key[12], *row;
	struct push_report retry;
	uint32_t len;

	account_device_key(key, report->account, report->device);
	row = row_get(m->store, T_PUSH_PROGRESS, key, 12, &len);
	if (!row || !push_report_get(&retry, row, len) || retry.newest <= report->seq) {
		delete_retry(m, report->account, report->device);
		return;
	}
	retry.seq = retry.newest;
	retry.since_ms = m->time_ms;
	retry.attempts = 0;
	put_retry(m, retry);
}

/* Returns false if the slot is empty. The reason is valid until the next row access. */
static bool get_dead_letter(struct fsm *m, uint32_t slot, struct push_dead_letter *letter)
{
	uint32_t len;
	const void *row = row_get_id(m->store, T_PUSH_DEAD_LETTER, slot, &len);

	return row && push_dead_letter_get(letter, row, len);
}

/* Like get_dead_letter(), but hides the dead letters of accounts that the shard does not own. */
static bool get_local_dead_letter(struct fsm *m, uint32_t slot, struct push_dead_letter *letter)
{
	return get_dead_letter(m, slot, letter) && fsm_key_readable(m, letter->account);
}

/* Reads the device's dead letter, unless its slot has been reused. `dead` is the slot plus 1. */
static bool find_dead_letter(struct fsm *m, uint64_t account, uint32_t device, uint32_t dead,
			     struct push_dead_letter *letter)
{
	return dead && get_dead_letter(m, dead - 1, letter) && letter->account == account &&
	       letter->device == device;
}

static void delete_dead_letter(struct fsm *m, uint64_t account, uint32_t device, uint32_t dead)
{
	struct push_dead_letter letter;

	if (find_dead_letter(m, account, device, dead, &letter))
		row_del_id(m->store, T_PUSH_DEAD_LETTER, dead - 1);
}

/* Stores a dead letter in the next slot of the ring, and returns the slot plus 1. */
static uint32_t put_dead_letter(struct fsm *m, const struct push_dead_letter *letter)
{
	uint8_t *progress = get_progress_row(m, true);
	uint64_t n = get_u64(progress + PROGRESS_DEAD_LETTERS);
	uint32_t slot = (uint32_t)(n % PUSH_DEAD_LETTERS_MAX);
	struct buf row = BUF_INIT;

	put_u64(progress + PROGRESS_DEAD_LETTERS, n + 1);
	row_dirty(m->store, progress);
	push_dead_letter_put(&row, letter);
	memcpy(row_put_id(m->store, T_PUSH_DEAD_LETTER, slot, (uint32_t)row.len), row.data,
	       row.len);
	buf_release(&row);
	return slot + 1;
}

static uint32_t abandon_notification(struct fsm *m, const struct push_report *report)
{
	return put_dead_letter(m, &(struct push_dead_letter){ .account = report->account,
							      .device = report->device,
							      .seq = report->seq,
							      .attempts = report->attempts,
							      .since_ms = report->since_ms,
							      .abandoned_ms = m->time_ms,
							      .reason = report->reason });
}

/* ---- Endpoints --------------------------------------------------------------------------- */

static void remove_endpoint(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t device_key[12], *row = account_get_row(m, account), *entry;
	uint32_t len;

	if (!row) {
		store_report_missing_row(m->store, T_ACCOUNT);
		return;
	}
	entry = get_u32(row + A_FLAGS) & ACCOUNT_PUSH ? find_device_entry(m, account, device) :
							NULL;
	if (!entry)
		return;
	delete_retry(m, account, device);
	entry = find_device_entry(m, account, device); /* changing a row invalidates row pointers */
	delete_dead_letter(m, account, device, get_u32(entry + ENTRY_DEAD_LETTER));
	row_del(m->store, T_PUSH_ENDPOINT, device_key,
		account_device_key(device_key, account, device));
	row = get_devices_row(m, account, &len);
	entry = find_device_entry(m, account, device);
	if (len == DEVICE_ENTRY_SIZE) {
		row_del_id(m->store, T_PUSH_DEVICE_STATE, account);
		set_push_flag(m, account, false);
		return;
	}
	memmove(entry, entry + DEVICE_ENTRY_SIZE, (size_t)(row + len - entry) - DEVICE_ENTRY_SIZE);
	row_put_id(m->store, T_PUSH_DEVICE_STATE, account, len - DEVICE_ENTRY_SIZE);
}

/* Registering the same endpoint again updates its timestamp, so that a GONE report about the
 * earlier registration does not remove it. */
OP_HANDLER(push_register)
{
	const struct caller *c = &req->caller;
	uint8_t device_key[12], *entry;
	uint32_t len;

	if (!req->endpoint.len) {
		remove_endpoint(m, c->account, c->device);
		return ST_OK;
	}
	row_set(m->store, T_PUSH_ENDPOINT, device_key,
		account_device_key(device_key, c->account, c->device), req->endpoint.data,
		req->endpoint.len);
	entry = find_device_entry(m, c->account, c->device);
	if (!entry) {
		get_devices_row(m, c->account, &len);
		entry = row_put_id(m->store, T_PUSH_DEVICE_STATE, c->account,
				   len + DEVICE_ENTRY_SIZE);
		entry += len;
		put_u32(entry + ENTRY_DEVICE, c->device);
		memcpy(entry + ENTRY_SALT, ctx->nonce, 16);
		set_push_flag(m, c->account, true);
		entry = find_device_entry(m, c->account, c->device);
	}
	put_u64(entry + ENTRY_REGISTERED_MS, m->time_ms);
	mark_devices_dirty(m, c->account);
	res->inbox_end = account_inbox_end(m, c->account);
	return ST_OK;
}

/* ---- Progress reports -------------------------------------------------------------------- */

/* The sequence number only increases, so a delayed report from a former leader cannot rewind
 * it. */
static void record_outcome(struct fsm *m, const struct push_report *report, uint32_t dead)
{
	uint8_t *entry = find_device_entry(m, report->account, report->device);

	if (report->seq > get_u64(entry + ENTRY_NOTIFIED_SEQ))
		put_u64(entry + ENTRY_NOTIFIED_SEQ, report->seq);
	if (report->outcome == PUSH_REPORT_SENT) {
		put_u64(entry + ENTRY_NOTIFIED_MS, m->time_ms);
		put_u32(entry + ENTRY_UNREAD, report->badge);
	}
	put_u32(entry + ENTRY_DEAD_LETTER, dead);
	mark_devices_dirty(m, report->account);
}

static void apply_report(struct fsm *m, const struct push_report *report)
{
	const uint8_t *entry = find_device_entry(m, report->account, report->device);

	if (!entry) /* the endpoint has been removed since */
		return;
	if (report->outcome == PUSH_REPORT_GONE) {
		if (get_u64(entry + ENTRY_REGISTERED_MS) <= report->registered_ms)
			remove_endpoint(m, report->account, report->device);
		return;
	}
	if (report->outcome == PUSH_REPORT_RETRY) {
		put_retry(m, *report);
		return;
	}
	if (report->outcome == PUSH_REPORT_CANCELLED) {
		delete_retry(m, report->account, report->device);
		return;
	}
	delete_dead_letter(m, report->account, report->device, get_u32(entry + ENTRY_DEAD_LETTER));
	resolve_retry(m, report);
	record_outcome(m, report,
		       report->outcome == PUSH_REPORT_ABANDONED ? abandon_notification(m, report) :
								  0);
}

static bool reports_are_valid(struct bytes reports)
{
	struct push_report report;

	while (push_report_next(&reports, &report))
		if ((report.outcome == PUSH_REPORT_HANDLED) != (report.device == 0))
			return false;
	return true;
}

static bool reports_frozen_account(struct fsm *m, struct bytes reports)
{
	struct push_report report;

	while (fsm_transfer(m) && push_report_next(&reports, &report))
		if (fsm_key_state(m, report.account) == SLOT_FROZEN)
			return true;
	return false;
}

OP_HANDLER(push_progress)
{
	struct bytes reports = req->reports;
	struct push_report report;
	uint8_t *row = get_progress_row(m, true);

	if (req->offset > get_u64(row + PROGRESS_END) || !reports_are_valid(reports))
		return ST_BAD_REQUEST;
	/* Each change of a frozen row would prolong the pause of the move. The consumer retries. */
	if (reports_frozen_account(m, reports))
		return ST_MOVED;
	if (req->offset > get_u64(row + PROGRESS_COMMITTED)) {
		put_u64(row + PROGRESS_COMMITTED, req->offset);
		row_dirty(m->store, row);
	}
	while (push_report_next(&reports, &report)) {
		if (!fsm_key_readable(m, report.account))
			continue; /* the account's new shard repeats the work */
		if (report.outcome == PUSH_REPORT_HANDLED)
			push_moved_delete(m, report.account, report.seq);
		else
			apply_report(m, &report);
	}
	return ST_OK;
}

static void requeue_dead_letter(struct fsm *m, uint32_t slot, const struct push_dead_letter *letter)
{
	struct push_report report = { .account = letter->account,
				      .device = letter->device,
				      .outcome = PUSH_REPORT_RETRY,
				      .seq = letter->seq,
				      .newest = letter->seq,
				      .unread = 1, /* a lower bound */
				      .since_ms = m->time_ms };
	uint8_t *entry;

	delete_dead_letter(m, report.account, report.device, slot + 1);
	entry = find_device_entry(m, report.account, report.device);
	if (!entry || get_u32(entry + ENTRY_DEAD_LETTER) != slot + 1)
		return; /* superseded by a newer outcome */
	put_u32(entry + ENTRY_DEAD_LETTER, 0);
	/* Make the record eligible for a notification again. */
	if (get_u64(entry + ENTRY_NOTIFIED_SEQ) == report.seq)
		put_u64(entry + ENTRY_NOTIFIED_SEQ, report.seq - 1);
	mark_devices_dirty(m, report.account);
	put_retry(m, report);
}

OP_HANDLER(push_requeue)
{
	struct push_dead_letter letter;

	for (uint32_t slot = 0; slot < PUSH_DEAD_LETTERS_MAX; slot++) {
		if (!get_local_dead_letter(m, slot, &letter) ||
		    (req->account && letter.account != req->account))
			continue;
		requeue_dead_letter(m, slot, &letter);
		res->requeued++;
	}
	if (res->requeued)
		m->events |= EVENT_PUSH_DUE | EVENT_PUSH_REQUEUED;
	return ST_OK;
}

/* ---- Listing retries --------------------------------------------------------------------- */

struct retry_walk {
	void (*cb)(void *arg, const struct push_report *retry);
	void *arg;
};

static bool on_retry_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	const struct retry_walk *w = arg;
	struct push_report retry;

	(void)key;
	if (klen == 12 && push_report_get(&retry, val, len))
		w->cb(w->arg, &retry);
	return true;
}

int push_fsm_list_retries(struct fsm *m, void (*cb)(void *arg, const struct push_report *retry),
			  void *arg, struct err *e)
{
	struct retry_walk w = { cb, arg };

	return row_walk(m->store, T_PUSH_PROGRESS, on_retry_row, &w, e);
}

/* ---- Queries ----------------------------------------------------------------------------- */

OP_HANDLER(push_get_endpoint)
{
	const uint8_t *entry, *p;
	uint32_t len;

	res->device_epoch = account_device_epoch(m, req->account, req->device);
	if (!res->device_epoch)
		return ST_DEVICE_REMOVED;
	entry = find_device_entry(m, req->account, req->device);
	if (!entry)
		return ST_NOT_FOUND;
	res->registered_ms = get_u64(entry + ENTRY_REGISTERED_MS);
	res->notified_ms = get_u64(entry + ENTRY_NOTIFIED_MS);
	res->notified_seq = get_u64(entry + ENTRY_NOTIFIED_SEQ);
	p = push_fsm_endpoint(m, req->account, req->device, &len);
	if (p)
		res->endpoint = bytes_of(p, len);
	return ST_OK;
}

OP_HANDLER(push_get_status)
{
	struct push_dead_letter letter;

	push_fsm_backlog(m, &res->committed, &res->end, &res->retries);
	for (uint32_t slot = 0; slot < PUSH_DEAD_LETTERS_MAX; slot++)
		res->dead_letters += get_local_dead_letter(m, slot, &letter);
	return ST_OK;
}

OP_HANDLER(push_get_dead_letters)
{
	struct buf *out = &ctx->scratch;
	uint32_t slot = req->from;
	struct push_dead_letter letter;

	for (; slot < PUSH_DEAD_LETTERS_MAX && out->len < QUERY_BYTES_MAX; slot++)
		if (get_local_dead_letter(m, slot, &letter))
			push_dead_letter_put(out, &letter);
	res->letters = buf_bytes(out);
	res->next = slot < PUSH_DEAD_LETTERS_MAX ? slot : 0;
	return ST_OK;
}

static void consumer_position(struct fsm *m, struct consumer_state *state)
{
	uint64_t committed, end, retries;

	push_fsm_backlog(m, &committed, &end, &retries);
	if (committed == end)
		return;
	state->offset = committed;
	state->lag = end - committed;
}

static void skip_records(struct fsm *m, uint64_t offset)
{
	uint8_t *row = get_progress_row(m, false);

	if (!row || offset <= get_u64(row + PROGRESS_COMMITTED))
		return;
	put_u64(row + PROGRESS_COMMITTED, min_u64(offset, get_u64(row + PROGRESS_END)));
	row_dirty(m->store, row);
}

static const struct builtin_consumer push_consumer = {
	.name = "push",
	.event = EVENT_PUSH_DUE,
	.position = consumer_position,
	.skip = skip_records,
	.seek_rule =
		"it can only skip forward, because a device is never notified of a record twice",
};

/* ---- Slot moves -------------------------------------------------------------------------- */

/* The table also holds the shard's progress row, which stays. */
static uint32_t retry_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == 12 ? row_slot_by_id(key, key_len) : SLOT_NONE;
}

static void purge_retry(struct fsm *m, const struct moved_row *row)
{
	if (row_get(m->store, T_PUSH_PROGRESS, row->key, row->key_len, NULL))
		add_retry_count(m, -1);
}

static void import_retry(struct fsm *m, const struct moved_row *row)
{
	purge_retry(m, row);
	fsm_store_row(m, row);
	if (row->value)
		add_retry_count(m, 1);
}

/* Dead letters are keyed by their place in the shard's ring, so they travel with the device state:
 * each entry is followed by its dead letter, whose account is 0 if there is none. */
static void export_devices(struct fsm *m, const struct moved_row *row, struct buf *value)
{
	uint8_t entries[DEVICES_MAX * DEVICE_ENTRY_SIZE];
	uint32_t size = (uint32_t)min_u64(row->len, sizeof entries);
	uint64_t account = get_be64(row->key);

	memcpy(entries, row->value, size);
	for (const uint8_t *entry = entries; entry < entries + size; entry += DEVICE_ENTRY_SIZE) {
		struct push_dead_letter letter;

		if (!find_dead_letter(m, account, get_u32(entry + ENTRY_DEVICE),
				      get_u32(entry + ENTRY_DEAD_LETTER), &letter))
			letter = (struct push_dead_letter){ 0 };
		buf_put(value, entry, DEVICE_ENTRY_SIZE);
		push_dead_letter_put(value, &letter);
	}
}

static void purge_devices(struct fsm *m, const struct moved_row *row)
{
	uint64_t account = get_be64(row->key);
	const uint8_t *entries;
	uint32_t at, len;

	for (at = 0; (entries = get_devices_row(m, account, &len)) && at < len;
	     at += DEVICE_ENTRY_SIZE)
		delete_dead_letter(m, account, get_u32(entries + at + ENTRY_DEVICE),
				   get_u32(entries + at + ENTRY_DEAD_LETTER));
}

static void import_devices(struct fsm *m, const struct moved_row *row)
{
	struct schema_reader reader = { .in = cursor_of(row->value, row->len) };
	uint32_t size = 0;

	purge_devices(m, row);
	row_del(m->store, T_PUSH_DEVICE_STATE, row->key, 8);
	while (cursor_left(&reader.in) && size < DEVICES_MAX * DEVICE_ENTRY_SIZE) {
		const uint8_t *entry = cursor_bytes(&reader.in, DEVICE_ENTRY_SIZE);
		struct push_dead_letter letter;
		uint32_t dead;
		uint8_t *entries;

		if (!entry || schema_read(&reader, push_dead_letter_schema(), &letter))
			return;
		dead = letter.account ? put_dead_letter(m, &letter) : 0;
		entries = row_put(m->store, T_PUSH_DEVICE_STATE, row->key, 8,
				  size + DEVICE_ENTRY_SIZE);
		memcpy(entries + size, entry, DEVICE_ENTRY_SIZE);
		put_u32(entries + size + ENTRY_DEAD_LETTER, dead);
		size += DEVICE_ENTRY_SIZE;
	}
}

static const struct table_rule tables[] = {
	{ .table = T_PUSH_DEVICE_STATE,
	  .slot = row_slot_by_id,
	  .export_row = export_devices,
	  .import_row = import_devices,
	  .purge_row = purge_devices },
	{ .table = T_PUSH_PROGRESS,
	  .slot = retry_slot,
	  .import_row = import_retry,
	  .purge_row = purge_retry },
	{ .table = T_PUSH_MOVED,
	  .slot = row_slot_by_id,
	  .import_row = push_moved_import,
	  .purge_row = push_moved_purge },
	{ 0 },
};

#define TABLE "push/state/push.tbl"
#include "services/operation_define.inc"

const struct service_ops push_service = {
	.operations = operations,
	.consumer = &push_consumer,
	.record_appended = on_record_appended,
	.device_removed = remove_endpoint,
	.tables = tables,
	.record_pending = push_record_pending,
	.record_imported = push_record_imported,
};
