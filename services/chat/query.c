/* Read-only queries for an account's devices and for pages of its inbox.
 *
 * An inbox numbers its records from 1 (the field `n`). A device's cursor is the highest number that
 * it has acknowledged, and its epoch is a counter that changes when its tokens are revoked. */
#include "services/chat/chat_impl.h"

/* Returns the number of the account's latest inbox record, or 0. */
uint64_t account_inbox_end(struct fsm *m, uint64_t account)
{
	uint8_t *row = account_get_row(m, account);

	return row ? get_u64(row + A_LAST_N) : 0;
}

/* Returns false if the device is unknown or removed. Unless it is unknown, sets r->cursor and
 * r->epoch, which is never 0. */
bool account_device_active(struct fsm *m, uint64_t account, uint32_t device, struct result *r)
{
	uint8_t *device_row = account_get_device_row(m, account, device);

	if (!device_row)
		return false;
	r->cursor = get_u64(device_row + D_CURSOR);
	r->epoch = get_u32(device_row + D_EPOCH);
	return !(get_u32(device_row + D_FLAGS) & DEVICE_REMOVED);
}

static void query_account(struct fsm *m, const struct query *q, struct result *r)
{
	uint8_t *row = account_get_row(m, q->account);
	unsigned i, at, count = 0;

	if (!row || (get_u32(row + A_FLAGS) & ACCOUNT_ERASED && !q->device)) {
		r->status = ST_NOT_FOUND;
		return;
	}
	r->inbox_end = get_u64(row + A_LAST_N);
	r->inbox_oldest = 1;
	r->n_devices = get_u32(row + A_N_DEVICES);
	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = get_u32(row + A_DEVICES + 4 * i);

		/* Slots are reused, so the numbers need an insertion sort. */
		for (at = count; device && at && r->devices[at - 1] > device; at--)
			r->devices[at] = r->devices[at - 1];
		if (device) {
			r->devices[at] = device;
			count++;
		}
	}
	if (q->device && !account_device_active(m, q->account, q->device, r))
		r->status = r->epoch ? ST_DEVICE_REMOVED : ST_NOT_FOUND;
}

struct page {
	struct result *r;
	struct buf *out;
	uint64_t last_hidden; /* see auth_previous_owner_end() */
};

static bool add_to_page(void *arg, const struct record *rec)
{
	struct page *page = arg;
	const struct record redacted = { .flags = RECORD_REDACTED, .n = rec->n };
	bool hidden = rec->n <= page->last_hidden;

	/* The new owner of a phone number must not learn the previous owner's senders. */
	record_put_wire(page->out, hidden ? &redacted : rec);
	page->r->n_records++;
	page->r->next = rec->n;
	return page->out->len < RESULT_DATA_MAX - 2 * RECORD_PAYLOAD_MAX;
}

/* Finds the oldest retained sequence number. The value is exact only if it is past the reader's
 * position, which is the only case in which the reader needs it. */
static int query_oldest(struct fsm *m, const struct query *q, struct result *r, struct err *e)
{
	uint64_t from = q->from ? q->from : q->device ? r->cursor + 1 : 0;

	return r->status ? 0 : store_key_oldest(m->store, q->account, from, &r->inbox_oldest, e);
}

/* Executes QUERY_ACCOUNT, or QUERY_PAGE, which appends a page of the inbox to `records` (newest
 * first if q->back is set). r->next is the q->from of the following page. Returns 0 or a store
 * error; a rejection is reported in r->status. */
int inbox_query(struct fsm *m, const struct query *q, struct result *r, struct buf *records,
		struct err *e)
{
	struct page page = { .r = r, .out = records };
	uint32_t limit = q->limit ? q->limit : 100;
	size_t max_bytes = q->max_bytes ? q->max_bytes : QUERY_BYTES_MAX;
	uint64_t oldest = 1;
	int rv;

	query_account(m, q, r);
	rv = store_check(m->store, e);
	if (!rv && q->type == QUERY_ACCOUNT)
		rv = query_oldest(m, q, r, e);
	if (rv || q->type == QUERY_ACCOUNT || r->status)
		return rv;
	if (q->device) /* operators query without a device and see all records */
		page.last_hidden = auth_previous_owner_end(m, q->account);
	if (!q->back) {
		uint64_t from = q->from ? q->from : 1;

		/* If the start was trimmed, report that and begin at the oldest record. */
		if (from <= r->inbox_end)
			rv = store_read_key(m->store, q->account, from, limit, max_bytes,
					    add_to_page, &page, &oldest, e);
		if (rv == ERR_TRUNCATED) {
			r->inbox_oldest = from = oldest;
			rv = from <= r->inbox_end ?
				     store_read_key(m->store, q->account, from, limit, max_bytes,
						    add_to_page, &page, &oldest, e) :
				     0;
		}
		if (!r->n_records)
			r->next = from - 1;
		r->next++;
		r->complete = r->next > r->inbox_end;
	} else {
		rv = store_read_key_back(m->store, q->account, q->from, limit, max_bytes,
					 add_to_page, &page, &oldest, e);
		if (rv == ERR_TRUNCATED) {
			r->inbox_oldest = oldest;
			rv = 0;
		}
		r->complete = r->n_records == 0 || r->next <= oldest;
	}
	return rv;
}
