/* The state machine of the push service. It stores endpoints, the consumer's offset, pending
 * retries, and dead letters, which record permanently failed notifications (see command.h).
 *
 * Each account with an endpoint has one short row with the notification state of its devices.
 * The endpoints have separate rows because they are long and are read only for sending. Records
 * for accounts without an endpoint cause no work. */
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
struct device_entry {
	uint32_t device;
	uint32_t unread;      /* badge of the last notification */
	uint32_t dead_letter; /* its slot plus 1, or 0 */
	uint32_t zero;
	uint64_t registered_ms;
	uint64_t notified_seq; /* last sequence number notified or abandoned */
	uint64_t notified_ms;
	uint8_t salt[16]; /* makes notification IDs unlinkable */
} PACKED;

/* Each shard has one progress row, under the key "position". */
struct progress_row {
	uint64_t committed;    /* all earlier records have been handled */
	uint64_t end;	       /* offset after the last record that needs work */
	uint64_t retries;      /* number of retry rows */
	uint64_t dead_letters; /* ever written; selects the next slot */
} PACKED;

/* ---- Consumer offset --------------------------------------------------------------------- */

static struct progress_row *get_progress_row(struct fsm *m, bool create)
{
	struct progress_row *row = row_get(m->store, T_PUSH_PROGRESS, "position", 8, NULL);

	return row || !create ? row :
				row_put(m->store, T_PUSH_PROGRESS, "position", 8, sizeof *row);
}

static void on_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset)
{
	struct progress_row *row;

	if (!(account_flags & ACCOUNT_PUSH))
		return;
	row = get_progress_row(m, true);
	/* If the consumer has caught up, skip the records in between: none of them needs work. */
	if (row->committed == row->end)
		row->committed = offset;
	row->end = offset + 1;
	row_dirty(m->store, row);
	m->events |= EVENT_PUSH_DUE;
}

bool push_fsm_backlog(struct fsm *m, uint64_t *committed, uint64_t *end, uint64_t *retries)
{
	const struct progress_row *row = get_progress_row(m, false);

	*committed = row ? row->committed : 0;
	*end = row ? row->end : 0;
	*retries = row ? row->retries : 0;
	return *committed < *end || *retries || push_moved_count(m);
}

/* ---- Device state ------------------------------------------------------------------------ */

static struct device_entry *get_devices_row(struct fsm *m, uint64_t account, uint32_t *count)
{
	struct device_entry *row = row_get_id(m->store, T_PUSH_DEVICE_STATE, account, count);

	*count = row ? *count / sizeof *row : 0;
	return row;
}

static struct device_entry *find_device_entry(struct fsm *m, uint64_t account, uint32_t device)
{
	uint32_t n;
	struct device_entry *row = get_devices_row(m, account, &n);

	for (uint32_t i = 0; i < n; i++)
		if (row[i].device == device)
			return &row[i];
	return NULL;
}

static void mark_devices_dirty(struct fsm *m, uint64_t account)
{
	row_dirty(m->store, row_get_id(m->store, T_PUSH_DEVICE_STATE, account, NULL));
}

unsigned push_fsm_devices(struct fsm *m, uint64_t account, struct push_device out[DEVICES_MAX])
{
	const struct account_row *row = fsm_key_readable(m, account) ? account_get_row(m, account) :
								       NULL;
	const struct device_entry *entry;
	uint32_t n, i;

	if (!row || !(row->flags & ACCOUNT_PUSH))
		return 0;
	entry = get_devices_row(m, account, &n);
	for (i = 0; i < n; i++, entry++) {
		out[i] = (struct push_device){ .device = entry->device,
					       .unread = entry->unread,
					       .registered_ms = entry->registered_ms,
					       .notified_seq = entry->notified_seq,
					       .notified_ms = entry->notified_ms };
		memcpy(out[i].salt, entry->salt, 16);
	}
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
	struct progress_row *row = get_progress_row(m, true);

	row->retries += (uint64_t)delta;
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
	struct progress_row *progress = get_progress_row(m, true);
	uint64_t n = progress->dead_letters;
	uint32_t slot = (uint32_t)(n % PUSH_DEAD_LETTERS_MAX);
	struct buf row = BUF_INIT;

	progress->dead_letters = n + 1;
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
	uint8_t device_key[12];
	struct account_row *row = account_get_row(m, account);
	struct device_entry *entries, *entry;
	uint32_t n;

	if (!row) {
		store_report_missing_row(m->store, T_ACCOUNT);
		return;
	}
	entry = row->flags & ACCOUNT_PUSH ? find_device_entry(m, account, device) : NULL;
	if (!entry)
		return;
	delete_retry(m, account, device);
	entry = find_device_entry(m, account, device); /* changing a row invalidates row pointers */
	delete_dead_letter(m, account, device, entry->dead_letter);
	row_del(m->store, T_PUSH_ENDPOINT, device_key,
		account_device_key(device_key, account, device));
	entries = get_devices_row(m, account, &n);
	entry = find_device_entry(m, account, device);
	if (--n == 0) {
		row_del_id(m->store, T_PUSH_DEVICE_STATE, account);
		account_set_flag(m, account, ACCOUNT_PUSH, false);
		return;
	}
	memmove(entry, entry + 1, (size_t)(entries + n - entry) * sizeof *entry);
	row_put_id(m->store, T_PUSH_DEVICE_STATE, account, n * sizeof *entry);
}

/* Registering the same endpoint again updates its timestamp, so that a GONE report about the
 * earlier registration does not remove it. */
OP_HANDLER(push_register)
{
	const struct caller *c = &req->caller;
	uint8_t device_key[12];
	struct device_entry *entry;
	uint32_t n;

	if (!req->endpoint.len) {
		remove_endpoint(m, c->account, c->device);
		return ST_OK;
	}
	row_set(m->store, T_PUSH_ENDPOINT, device_key,
		account_device_key(device_key, c->account, c->device), req->endpoint.data,
		req->endpoint.len);
	entry = find_device_entry(m, c->account, c->device);
	if (!entry) {
		get_devices_row(m, c->account, &n);
		entry = row_put_id(m->store, T_PUSH_DEVICE_STATE, c->account,
				   (n + 1) * sizeof *entry);
		entry += n;
		entry->device = c->device;
		memcpy(entry->salt, ctx->nonce, 16);
		account_set_flag(m, c->account, ACCOUNT_PUSH, true);
		entry = find_device_entry(m, c->account, c->device);
	}
	entry->registered_ms = m->time_ms;
	mark_devices_dirty(m, c->account);
	res->inbox_end = account_inbox_end(m, c->account);
	return ST_OK;
}

/* ---- Progress reports -------------------------------------------------------------------- */

/* The sequence number only increases, so a delayed report from a former leader cannot rewind
 * it. */
static void record_outcome(struct fsm *m, const struct push_report *report, uint32_t dead)
{
	struct device_entry *entry = find_device_entry(m, report->account, report->device);

	if (report->seq > entry->notified_seq)
		entry->notified_seq = report->seq;
	if (report->outcome == PUSH_REPORT_SENT) {
		entry->notified_ms = m->time_ms;
		entry->unread = report->badge;
	}
	entry->dead_letter = dead;
	mark_devices_dirty(m, report->account);
}

static void apply_report(struct fsm *m, const struct push_report *report)
{
	const struct device_entry *entry = find_device_entry(m, report->account, report->device);

	if (!entry) /* the endpoint has been removed since */
		return;
	if (report->outcome == PUSH_REPORT_GONE) {
		if (entry->registered_ms <= report->registered_ms)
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
	delete_dead_letter(m, report->account, report->device, entry->dead_letter);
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
	struct progress_row *row = get_progress_row(m, true);

	if (req->offset > row->end || !reports_are_valid(reports))
		return ST_BAD_REQUEST;
	/* Each change of a frozen row would prolong the pause of the move. The consumer retries. */
	if (reports_frozen_account(m, reports))
		return ST_MOVED;
	if (req->offset > row->committed) {
		row->committed = req->offset;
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
	struct device_entry *entry;

	delete_dead_letter(m, report.account, report.device, slot + 1);
	entry = find_device_entry(m, report.account, report.device);
	if (!entry || entry->dead_letter != slot + 1)
		return; /* superseded by a newer outcome */
	entry->dead_letter = 0;
	/* Make the record eligible for a notification again. */
	if (entry->notified_seq == report.seq)
		entry->notified_seq = report.seq - 1;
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
	const struct device_entry *entry;
	const uint8_t *p;
	uint32_t len;

	res->device_epoch = account_device_epoch(m, req->account, req->device);
	if (!res->device_epoch)
		return account_inactive_status(m, req->account, req->device);
	entry = find_device_entry(m, req->account, req->device);
	if (!entry)
		return ST_NOT_FOUND;
	res->registered_ms = entry->registered_ms;
	res->notified_ms = entry->notified_ms;
	res->notified_seq = entry->notified_seq;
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
	struct progress_row *row = get_progress_row(m, false);

	if (!row || offset <= row->committed)
		return;
	row->committed = min_u64(offset, row->end);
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
	struct device_entry entries[DEVICES_MAX];
	uint32_t size = (uint32_t)min_u64(row->len, sizeof entries);
	uint64_t account = get_be64(row->key);

	memcpy(entries, row->value, size);
	for (struct device_entry *entry = entries; entry < entries + size / sizeof *entry;
	     entry++) {
		struct push_dead_letter letter;

		if (!find_dead_letter(m, account, entry->device, entry->dead_letter, &letter))
			letter = (struct push_dead_letter){ 0 };
		buf_put(value, entry, sizeof *entry);
		push_dead_letter_put(value, &letter);
	}
}

static void purge_devices(struct fsm *m, const struct moved_row *row)
{
	uint64_t account = get_be64(row->key);
	const struct device_entry *entries;

	for (uint32_t i = 0, n; (entries = get_devices_row(m, account, &n)) && i < n; i++)
		delete_dead_letter(m, account, entries[i].device, entries[i].dead_letter);
}

static void import_devices(struct fsm *m, const struct moved_row *row)
{
	struct schema_reader reader = { .in = cursor_of(row->value, row->len) };

	purge_devices(m, row);
	row_del(m->store, T_PUSH_DEVICE_STATE, row->key, 8);
	for (uint32_t i = 0; cursor_left(&reader.in) && i < DEVICES_MAX; i++) {
		struct device_entry entry, *entries;
		struct push_dead_letter letter;

		cursor_copy(&reader.in, &entry, sizeof entry);
		if (schema_read(&reader, push_dead_letter_schema(), &letter))
			return;
		entry.dead_letter = letter.account ? put_dead_letter(m, &letter) : 0;
		entries = row_put(m->store, T_PUSH_DEVICE_STATE, row->key, 8,
				  (i + 1) * sizeof entry);
		entries[i] = entry;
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
