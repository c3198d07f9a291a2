/* Read-only queries for an account's devices, for pages of its inbox, and for the shard's position.
 *
 * An inbox numbers its records from 1 (the field `n`). A device's cursor is the highest number that
 * it has acknowledged, and its epoch is a counter that changes when its tokens are revoked. */
#include "consensus/fsm/restriction.h"
#include "services/account/account_fsm.h"
#include "services/account/fanout_queue.h"

static int read_account(struct fsm *m, uint64_t account, uint32_t reader,
			struct account_get_response *r)
{
	const struct account_row *row;
	const struct device_row *reading;
	unsigned i, at, count = 0;

	if (reader && account_inactive_status(m, account, reader) == ST_DEVICE_LOST)
		return ST_DEVICE_LOST;
	row = account_get_row(m, account);
	r->erased = row && row->flags & ACCOUNT_ERASED;
	if (!row || (r->erased && !reader))
		return ST_NOT_FOUND;
	r->inbox_oldest = 1;
	r->n_devices = row->n_devices;
	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = row->devices[i];

		/* Slots are reused, so the numbers need an insertion sort. */
		for (at = count; device && at && r->devices[at - 1] > device; at--)
			r->devices[at] = r->devices[at - 1];
		if (device) {
			r->devices[at] = device;
			count++;
		}
	}
	r->inbox_end = account_inbox_end(m, account);
	if (!reader)
		return ST_OK;
	reading = account_get_device_row(m, account, reader);
	if (!reading)
		return ST_NOT_FOUND;
	r->cursor = reading->cursor;
	r->epoch = reading->epoch;
	return reading->flags & DEVICE_REMOVED ? ST_DEVICE_REMOVED : ST_OK;
}

OP_HANDLER(account_get)
{
	int status = read_account(m, req->account, req->device, res);
	uint64_t from = req->from ? req->from : req->device ? res->cursor + 1 : 0;

	res->shard = m->shard;
	if (!status)
		status = store_check(m->store, ctx->err);
	if (status)
		return status;
	/* A device must be able to connect and send while the bucket is down. */
	return store_key_oldest_local(m->store, req->account, from, &res->inbox_oldest, ctx->err);
}

struct page {
	struct inbox_read_response *res;
	struct buf *out;
	uint64_t last_hidden; /* see account_previous_owner_end() */
};

static bool add_to_page(void *arg, const struct record *rec)
{
	struct page *page = arg;
	const struct record redacted = { .flags = RECORD_REDACTED, .n = rec->n };
	bool hidden = rec->n <= page->last_hidden;

	/* The new owner of a phone number must not learn the previous owner's senders. */
	record_put_wire(page->out, hidden ? &redacted : rec);
	page->res->n_records++;
	page->res->next = rec->n;
	return page->out->len < RESULT_DATA_MAX - 2 * RECORD_PAYLOAD_MAX;
}

OP_HANDLER(inbox_read)
{
	struct page page = { .res = res, .out = &ctx->scratch };
	uint32_t limit = req->limit ? req->limit : 100;
	size_t max_bytes = req->max_bytes ? req->max_bytes : QUERY_BYTES_MAX;
	uint64_t oldest = 1;
	struct account_get_response account = { 0 };
	int rv = read_account(m, req->account, req->device, &account);

	if (!rv)
		rv = store_check(m->store, ctx->err);
	if (rv)
		return rv;
	res->epoch = account.epoch;
	res->inbox_end = account.inbox_end;
	res->inbox_oldest = 1;
	if (req->device) /* operators query without a device and see all records */
		page.last_hidden = account_previous_owner_end(m, req->account);
	if (!req->back) {
		uint64_t from = req->from ? req->from : 1;

		/* If the start was trimmed, report that and begin at the oldest record. */
		if (from <= res->inbox_end)
			rv = store_read_key(m->store, req->account, from, limit, max_bytes,
					    add_to_page, &page, &oldest, ctx->err);
		if (rv == ERR_TRUNCATED) {
			res->inbox_oldest = from = oldest;
			rv = from <= res->inbox_end ?
				     store_read_key(m->store, req->account, from, limit, max_bytes,
						    add_to_page, &page, &oldest, ctx->err) :
				     0;
		}
		if (!res->n_records)
			res->next = from - 1;
		res->next++;
		res->complete = res->next > res->inbox_end;
	} else {
		rv = store_read_key_back(m->store, req->account, req->from, limit, max_bytes,
					 add_to_page, &page, &oldest, ctx->err);
		if (rv == ERR_TRUNCATED) {
			res->inbox_oldest = oldest;
			rv = 0;
		}
		res->complete = res->n_records == 0 || res->next <= oldest;
	}
	res->records = buf_bytes(&ctx->scratch);
	return rv;
}

OP_HANDLER(shard_position)
{
	const struct slot_transfer *transfer = fsm_transfer(m);
	uint64_t committed, end;

	res->index = store_meta(m->store)->applied_index;
	res->records = store_meta(m->store)->next_offset;
	store_root(m->store, res->root);
	res->restrictions = restriction_count(m);
	res->fanout = chat_fanout_pending(m, &committed, &end) ? committed : res->records;
	res->shards = fsm_shard_count(m);
	res->phase = transfer ? transfer->phase : TRANSFER_NONE;
	res->target = transfer ? transfer->target : 0;
	res->move_state = fsm_move_state(m);
	res->history = fsm_history(m);
	return ST_OK;
}
