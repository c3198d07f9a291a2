/* Read-only queries for an account's devices and for pages of its inbox. */
#include "services/chat/chat_impl.h"

uint64_t account_inbox_end(struct fsm *m, uint64_t account)
{
	uint8_t *row = account_get_row(m, account);

	return row ? get_u64(row + A_LAST_N) : 0;
}

bool account_device_active(struct fsm *m, uint64_t account, uint32_t device, struct result *r)
{
	uint8_t *d = account_get_device_row(m, account, device);

	if (!d)
		return false;
	r->cursor = get_u64(d + D_CURSOR);
	r->epoch = get_u32(d + D_EPOCH);
	return !(get_u32(d + D_FLAGS) & DEVICE_REMOVED);
}

static void query_account(struct fsm *m, const struct query *q, struct result *r)
{
	uint8_t *row = account_get_row(m, q->account);
	unsigned i, at, n = 0;

	if (!row || (get_u32(row + A_FLAGS) & ACCOUNT_ERASED && !q->device)) {
		r->status = ST_NOT_FOUND;
		return;
	}
	r->inbox_end = get_u64(row + A_LAST_N);
	r->inbox_oldest = 1;
	r->n_devices = get_u32(row + A_N_DEVICES);
	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t d = get_u32(row + A_DEVICES + 4 * i);

		/* Slots are reused, so the numbers need an insertion sort. */
		for (at = n; d && at && r->devices[at - 1] > d; at--)
			r->devices[at] = r->devices[at - 1];
		if (d) {
			r->devices[at] = d;
			n++;
		}
	}
	if (q->device && !account_device_active(m, q->account, q->device, r))
		r->status = r->epoch ? ST_DEVICE_REMOVED : ST_NOT_FOUND;
}

struct page {
	struct result *r;
	struct buf *out;
	uint64_t since_ms, last_hidden; /* identify the records of the number's previous owner */
};

static bool add_to_page(void *arg, const struct record *rec)
{
	struct page *pg = arg;
	const struct record redacted = { .flags = RECORD_REDACTED, .n = rec->n };
	bool hidden = rec->n <= pg->last_hidden && rec->time_ms < pg->since_ms;

	/* The new owner of a phone number must not learn the previous owner's senders. */
	record_put_wire(pg->out, hidden ? &redacted : rec);
	pg->r->n_records++;
	pg->r->next = rec->n;
	return pg->out->len < RESULT_DATA_MAX - 2 * RECORD_PAYLOAD_MAX;
}

/* Finds the oldest retained sequence number. The value is exact only if it is past the reader's
 * position, which is the only case in which the reader needs it. */
static int query_oldest(struct fsm *m, const struct query *q, struct result *r, struct err *e)
{
	uint64_t from = q->from ? q->from : q->device ? r->cursor + 1 : 0;

	return r->status ? 0 : store_key_oldest(m->store, q->account, from, &r->inbox_oldest, e);
}

int inbox_query(struct fsm *m, const struct query *q, struct result *r, struct buf *records,
		struct err *e)
{
	struct page pg = { .r = r, .out = records };
	uint32_t limit = q->limit ? q->limit : 100;
	size_t bytes = q->max_bytes ? q->max_bytes : QUERY_BYTES_MAX;
	uint64_t oldest = 1;
	int rv;

	query_account(m, q, r);
	rv = store_check(m->store, e);
	if (!rv && q->type == QUERY_ACCOUNT)
		rv = query_oldest(m, q, r, e);
	if (rv || q->type == QUERY_ACCOUNT || r->status)
		return rv;
	if (q->device) /* operators query without a device and see all records */
		pg.since_ms = auth_previous_owner_records(m, q->account, &pg.last_hidden);
	if (!q->back) {
		uint64_t from = q->from ? q->from : 1;

		/* If the start was trimmed, report that and begin at the oldest record. */
		if (from <= r->inbox_end)
			rv = store_read_key(m->store, q->account, from, limit, bytes, add_to_page,
					    &pg, &oldest, e);
		if (rv == ERR_TRUNCATED) {
			r->inbox_oldest = from = oldest;
			rv = from <= r->inbox_end ?
				     store_read_key(m->store, q->account, from, limit, bytes,
						    add_to_page, &pg, &oldest, e) :
				     0;
		}
		if (!r->n_records)
			r->next = from - 1;
		r->next++;
		r->complete = r->next > r->inbox_end;
	} else {
		rv = store_read_key_back(m->store, q->account, q->from, limit, bytes, add_to_page,
					 &pg, &oldest, e);
		if (rv == ERR_TRUNCATED) {
			r->inbox_oldest = oldest;
			rv = 0;
		}
		r->complete = r->n_records == 0 || r->next <= oldest;
	}
	return rv;
}
