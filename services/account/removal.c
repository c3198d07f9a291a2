/* Lists an account's restrictions (removal.h), and repeats removals in a restored shard. */
#include "services/account/removal.h"
#include "base/minmax.h"
#include "consensus/fsm/restriction.h"
#include "services/account/account_fsm.h"

#include <stdio.h>

void removal_append(struct fsm *m, struct removal_repeat_request removal)
{
	struct restriction r = { .key = removal.account, .subject = "erasure" };
	struct buf command = BUF_INIT;

	if (removal.device)
		snprintf(r.subject, sizeof r.subject, "removal of device %u", removal.device);
	operation_cmd(removal_repeat(&removal, NULL), &command);
	r.command = buf_bytes(&command);
	restriction_record(m, r);
	buf_release(&command);
}

OP_HANDLER(restriction_list)
{
	int rv = restriction_read(m, req->first,
				  min_u64(req->end, req->first + RESTRICTION_PAGE_MAX),
				  &ctx->scratch, ctx->err);

	res->restrictions = buf_bytes(&ctx->scratch);
	return rv;
}

static struct rank rank_of(const struct removal_repeat_request *removal)
{
	return device_rank(removal->origin, removal->epoch, removal->device);
}

static bool is_in_effect(struct fsm *m, const struct removal_repeat_request *removal)
{
	const struct account_row *account = account_get_row(m, removal->account);
	struct rank latest = account ? account->latest_rank : (struct rank){ 0 };
	const struct device_row *device;

	if (account && account->flags & ACCOUNT_ERASED)
		return true;
	device = account_get_device_row(m, removal->account, removal->device);
	if (!device || device->epoch == DEVICE_ANY_EPOCH)
		return device != NULL;
	if (removal->epoch == DEVICE_ANY_EPOCH || rank_exceeds(rank_of(removal), latest))
		return false;
	/* The latest registration may have taken the number from the removed device. */
	return device->flags & DEVICE_REMOVED ||
	       (device->epoch != removal->epoch &&
		device_order(device->epoch, removal->device) == latest.order);
}

/* The device was added after the backup. Contacts may know its keys, so its row keeps the number
 * from new devices. Lower numbers stay open for the lost devices that have them. */
static void add_removed_device(struct fsm *m, const struct removal_repeat_request *removal)
{
	struct device_row *row;
	uint8_t key[12];

	account_raise_rank(m, removal->account, rank_of(removal));
	row = row_put(m->store, T_DEVICE, key,
		      account_device_key(key, removal->account, removal->device), sizeof *row);
	row->created_ms = m->time_ms;
	row->epoch = removal->epoch;
	row->flags = DEVICE_REMOVED;
	removal_append(m, *removal);
}

OP_HANDLER(removal_repeat)
{
	uint32_t epoch = account_device_epoch(m, req->account, req->device);

	res->had_account = account_get_row(m, req->account) != NULL;
	res->had_device = account_get_device_row(m, req->account, req->device) != NULL;
	if (is_in_effect(m, req))
		return ST_EXISTS;
	account_create(m, req->account); /* in case it is newer than the backup */
	if (!req->device)
		return account_erase_now(m, req->account, ctx->nonce);
	if (account_remove_device(m, req->account, req->device) == ST_NOT_FOUND ||
	    epoch != req->epoch)
		add_removed_device(m, req);
	return ST_OK;
}
