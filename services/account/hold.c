/* Stores the holds on accounts, in shard 0.
 *
 * A hold keeps what an account has received, sent and uploaded. An account can have several, each
 * with its own name. Its row in T_HOLD is a LIST of them. The other shards need only the IDs of the
 * held accounts, and receive them with the retention policy (consensus/fsm/policy.h). */
#include "base/codec/big_endian.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/restriction.h"
#include "services/account/account.h"
#include "services/service.h"

#include <inttypes.h>
#include <stdio.h>

#define PAGE_BYTES (256u << 10)

/* Appends the account's other holds to `others`, and returns their number. Sets *status to ST_OK if
 * the hold exists with the same reason, and otherwise to ST_EXISTS or ST_NOT_FOUND. */
static unsigned find_hold(struct fsm *m, const struct hold *wanted, struct buf *others, int *status)
{
	uint32_t len = 0;
	const void *row = row_get_id(m->store, T_HOLD, wanted->account, &len);
	struct bytes list = bytes_of(row, row ? len : 0);
	struct hold hold;
	unsigned n = 0;

	*status = ST_NOT_FOUND;
	while (hold_next(&list, &hold)) {
		if (!strcmp(hold.name, wanted->name)) {
			*status = bytes_equal(hold.reason, wanted->reason) ? ST_OK : ST_EXISTS;
			continue;
		}
		hold_put(others, &hold);
		n++;
	}
	return n;
}

/* The record shows the change to auditors, and the restriction makes a restore repeat it. */
static void log_change(struct fsm *m, const struct hold *hold, struct bytes encoded,
		       const uint8_t nonce[16])
{
	struct record *record = fsm_add_record(m, RECORD_HOLD, nonce);
	struct account_hold_request request = { encoded };
	struct restriction restriction = { 0 };
	struct buf command = BUF_INIT;

	record->key = hold->account;
	record->payload = encoded.data;
	record->payload_len = (uint32_t)encoded.len;
	snprintf(restriction.subject, sizeof restriction.subject, "hold %016" PRIx64 " %s",
		 hold->account, hold->name);
	operation_cmd(account_hold(&request, NULL), &command);
	restriction.command = buf_bytes(&command);
	restriction_record(m, restriction);
	buf_release(&command);
}

OP_HANDLER(account_hold)
{
	struct buf *row = &ctx->scratch;
	struct hold hold;
	unsigned others;
	int status;

	if (m->shard != 0 || !hold_get(&hold, req->hold.data, req->hold.len))
		return ST_BAD_REQUEST;
	others = find_hold(m, &hold, row, &status);
	if (hold.released == (status == ST_NOT_FOUND))
		return status;
	if (!hold.released)
		hold_put(row, &hold);
	if (others >= ACCOUNT_HOLDS_MAX || !policy_set_held(m, hold.account, row->len))
		return ST_TOO_LARGE;
	if (row->len)
		memcpy(row_put_id(m->store, T_HOLD, hold.account, (uint32_t)row->len), row->data,
		       row->len);
	else
		row_del_id(m->store, T_HOLD, hold.account);
	log_change(m, &hold, req->hold, ctx->nonce);
	return ST_OK;
}

struct page {
	struct buf *holds;
	uint64_t next;
};

static bool add_to_page(void *arg, const void *key, unsigned key_len, const void *value,
			uint32_t len)
{
	struct page *page = arg;

	if (page->holds->len < PAGE_BYTES)
		buf_put(page->holds, value, len);
	else if (key_len == 8)
		page->next = get_be64(key);
	return !page->next;
}

OP_HANDLER(account_list_holds)
{
	struct page page = { .holds = &ctx->scratch };
	uint8_t first[8];
	int rv;

	put_be64(first, req->first);
	rv = row_walk_from(m->store, T_HOLD, first, sizeof first, add_to_page, &page, ctx->err);
	res->holds = buf_bytes(page.holds);
	res->next = page.next;
	return rv;
}
