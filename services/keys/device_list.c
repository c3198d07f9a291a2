/* The key service (keys.h). This file stores signed device lists, and checks
 * that a message is encrypted for every device of its recipient.
 *
 * The server cannot forge a list: the account's identity key signs it, and it includes the hash
 * of its predecessor. A new list may name only active devices. A removed device stays on the
 * latest list until the account signs another; a send that still includes it fails with
 * ST_DEVICE_STALE.
 *
 * After a restore from a backup, the primary device replays the lost lists. Contacts have pinned
 * those, so they are stored as they are. A lost device that the primary device still lists becomes
 * active again, and other inactive devices count as removed. A list that was refused for such a
 * device is stored likewise, because an epoch has only one signed list. */
#include "services/keys/device_list.h"
#include "services/account/account_fsm.h"
#include "services/account/device_list_rows.h"
#include "services/account/fanout_queue.h"
#include "services/account/keylog_queue.h"
#include "services/account/quota_fsm.h"
#include "services/auth/auth_fsm.h"
#include "services/keys/keys.h"
#include "services/keys/prekey_pool.h"

/* How far a list may advance the account's device numbers, which must not wrap around. */
#define LOST_DEVICES_MAX 64

static_assert(DEVICES_MAX + 2 <= COMMAND_RECORDS_MAX,
	      "a list causes an event, a notice, and another notice for each dropped device");

static bool device_is_active(struct fsm *m, uint64_t account, uint32_t device)
{
	return account_device_epoch(m, account, device) != 0;
}

/* An identity key may be replaced without its own signature only after a re-registration, which
 * removes all devices. */
static bool all_devices_removed(struct fsm *m, const struct devlist *l)
{
	uint32_t i;

	for (i = 0; i < l->n; i++)
		if (device_is_active(m, l->account, l->devices[i].device))
			return false;
	return true;
}

/* No earlier list vouches for this identity. Without this check, a token stolen between
 * registration and the first list could publish the thief's keys for the account. After a restore,
 * the registered device also replays the lists of the identities before it, whose devices are gone.
 * Those have lower numbers than `replayer`, which is otherwise 0. */
static int check_new_identity(struct fsm *m, const struct devlist *l, uint32_t replayer)
{
	if (l->devices[l->n - 1].device < replayer && all_devices_removed(m, l))
		return ST_OK;
	return auth_endorses_list(m, l) ? ST_OK : ST_IDENTITY;
}

static bool load_list(struct fsm *m, uint64_t account, uint32_t epoch, struct devlist *l)
{
	uint32_t len;
	const uint8_t *row = device_list_row(m, account, epoch, &len);

	return row && !devlist_decode(l, row, len, NULL);
}

enum { FORMER_KEY_LEN = 8 + DEVLIST_FINGERPRINT_LEN };

static unsigned former_identity_key(uint8_t key[FORMER_KEY_LEN], const struct devlist *l)
{
	put_be64(key, l->account);
	memcpy(key + 8, l->fingerprint, sizeof l->fingerprint);
	return FORMER_KEY_LEN;
}

/* Devices reject a replaced identity key for ever, so it must not return. Returns false, and
 * changes nothing, if `l` has such a key. */
static bool replace_identity(struct fsm *m, const struct devlist *old, const struct devlist *l)
{
	uint8_t key[FORMER_KEY_LEN];

	if (row_get(m->store, T_FORMER_IDENTITY, key, former_identity_key(key, l), NULL))
		return false;
	put_u32(row_put(m->store, T_FORMER_IDENTITY, key, former_identity_key(key, old), 4),
		old->epoch);
	return true;
}

static int check_list_succession(struct fsm *m, const struct devlist *l, uint32_t replayer)
{
	uint32_t len, epoch = device_list_epoch(m, l->account);
	const uint8_t *row = epoch ? device_list_row(m, l->account, epoch, &len) : NULL;
	struct devlist old;
	struct err e;

	if (!row)
		return l->epoch == 1 ? check_new_identity(m, l, replayer) : ST_LIST_EPOCH;
	if (devlist_decode(&old, row, len, &e))
		return ST_LIST_EPOCH; /* the stored list is corrupt */
	switch (devlist_compare(&old, l)) {
	case DEVLIST_SAME:
		return ST_EXISTS;
	case DEVLIST_NEXT:
	case DEVLIST_ROTATED:
		return ST_OK;
	case DEVLIST_REPLACED:
		return all_devices_removed(m, &old) ? check_new_identity(m, l, replayer) :
						      ST_IDENTITY;
	case DEVLIST_REUSED:
		return ST_IDENTITY;
	case DEVLIST_FOREIGN:
		return ST_SIGNATURE;
	case DEVLIST_OLDER:
	case DEVLIST_GAP:
	case DEVLIST_FORKED:
		break;
	}
	return ST_LIST_EPOCH;
}

static bool device_may_be_lost(struct fsm *m, uint64_t account, uint32_t device)
{
	return device < account_get_row(m, account)->next_device + LOST_DEVICES_MAX &&
	       device < INT32_MAX;
}

/* Returns ST_DEVICE_MISMATCH if the list names an inactive device that no restore explains. */
static int check_devices_active(struct fsm *m, const struct devlist *l, bool replay,
				struct keys_mismatch *mismatch)
{
	mismatch->list_epoch = device_list_epoch(m, l->account);
	for (uint32_t i = 0; i < l->n; i++)
		if (!device_is_active(m, l->account, l->devices[i].device) &&
		    !(replay && device_may_be_lost(m, l->account, l->devices[i].device)))
			mismatch->extra[mismatch->n_extra++] = l->devices[i].device;
	return mismatch->n_extra ? ST_DEVICE_MISMATCH : ST_OK;
}

/* Contacts know the keys of a lost device by its number, and its token is still valid. */
static void reserve_device_numbers(struct fsm *m, const struct devlist *l)
{
	struct account_row *row = account_get_row(m, l->account);
	uint32_t last = l->devices[l->n - 1].device;

	if (last < row->next_device)
		return;
	row->next_device = last + 1;
	row_dirty(m->store, row);
}

static void store_list(struct fsm *m, const struct devlist *l, const uint8_t *p, uint32_t n)
{
	uint8_t key[12];
	struct list_summary *row;
	bool active[DEVLIST_DEVICES_MAX];
	uint32_t i, s;

	for (i = 0; i < l->n; i++)
		active[i] = device_is_active(m, l->account, l->devices[i].device);
	reserve_device_numbers(m, l);
	row_set(m->store, T_DEVICE_LIST, key, device_list_key(key, l->account, l->epoch), p, n);
	row = row_put_id(m->store, T_DEVICE_LIST_SUMMARY, l->account, sizeof *row);
	memset(row, 0, sizeof *row);
	row->epoch = l->epoch;
	row->n_devices = l->n;
	memcpy(row->hash, l->hash, SHA256_LEN);
	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];
		struct listed_device *to = &row->devices[i];

		to->number = d->device;
		to->removed = !active[i];
		for (s = 0; s < DEVLIST_SUITES_MAX; s++)
			if (d->suites[s] < 8)
				to->suites |= (uint8_t)(1u << d->suites[s]);
		to->suites &= (uint8_t)~1u;
		memcpy(to->identity, d->identity, SIGN_PUBLIC_LEN);
	}
	account_set_flag(m, l->account, ACCOUNT_HAS_DEVICE_LIST, true);
}

/* The first list, and one that revokes a device, must succeed even over the storage quota. */
static bool list_is_essential(struct fsm *m, const struct devlist *l)
{
	const struct list_summary *row = device_list_summary(m, l->account);
	uint32_t i;

	for (i = 0; row && i < row->n_devices; i++)
		if (row->devices[i].removed)
			return true;
	return !row || l->n < row->n_devices;
}

/* Charges a new list to the storage quota, including the permanent change that it causes in each
 * of the account's groups. Returns the number of groups. */
static unsigned charge_list(struct fsm *m, uint64_t account, uint32_t bytes)
{
	uint64_t groups[CHAT_GROUPS_MAX];
	unsigned n = chat_account_groups(m, account, groups);

	storage_quota_charge_permanent(m, account, bytes + n * QUOTA_RECORD_OVERHEAD);
	return n;
}

/* A primary device signs the list first, so that the server cannot prevent a removal.
 *
 * Groups get the notice that a separate removal would have caused, also for a device that a restore
 * has lost. Replaying the lists thus repeats the group changes that members have seen. */
static void remove_dropped_devices(struct fsm *m, const struct devlist *l)
{
	const struct list_summary *row = device_list_summary(m, l->account);
	const struct list_summary old = row ? *row : (struct list_summary){ 0 };

	for (uint32_t i = 0; i < old.n_devices; i++) {
		uint32_t device = old.devices[i].number;

		if (devlist_device(l, device))
			continue;
		if (account_get_device_row(m, l->account, device))
			account_remove_device(m, l->account, device);
		else
			chat_notify_groups(m, l->account, old.epoch);
	}
}

/* Only a number that was never assigned qualifies, so a removed device cannot return. */
static void restore_lost_devices(struct fsm *m, const struct devlist *l, unsigned keep)
{
	for (uint32_t i = 0; i < l->n; i++)
		if (keep >> i & 1 && !(l->devices[i].flags & DEVLIST_PRIMARY) &&
		    account_inactive_status(m, l->account, l->devices[i].device) == ST_DEVICE_LOST)
			auth_restore_device(m, l->account, &l->devices[i]);
}

OP_HANDLER(keys_store_list)
{
	const uint8_t *p = req->list.data;
	uint32_t n = (uint32_t)req->list.len;
	struct devlist l, old;
	struct err e;
	bool new_identity;
	int st;

	if (!account_exists(m, req->account))
		return ST_UNKNOWN_RECIPIENT;
	if (devlist_decode(&l, p, n, &e) || l.account != req->account)
		return ST_BAD_REQUEST;
	if (!device_is_active(m, req->account, req->device))
		return account_inactive_status(m, req->account, req->device);
	st = check_list_succession(m, &l,
				   req->replay && fsm_last_restore(m).epoch ? req->device : 0);
	res->epoch = st == ST_OK ? l.epoch : device_list_epoch(m, req->account);
	if (st == ST_EXISTS) /* a retry after a lost response */
		return ST_OK;
	if (st == ST_OK)
		st = check_devices_active(m, &l, req->replay, &res->mismatch);
	if (st)
		return st;
	if (storage_quota_exhausted(m, req->account, false) && !list_is_essential(m, &l))
		return ST_STORAGE_QUOTA;
	/* The signature check is the most expensive one, so it comes last. */
	if (devlist_verify(&l, &e))
		return ST_SIGNATURE;
	new_identity = load_list(m, l.account, l.epoch - 1, &old) &&
		       memcmp(old.aik, l.aik, sizeof l.aik) != 0;
	if (new_identity && !replace_identity(m, &old, &l))
		return ST_IDENTITY;
	remove_dropped_devices(m, &l);
	restore_lost_devices(m, &l, req->keep);
	store_list(m, &l, p, n);
	res->groups = charge_list(m, req->account, n);
	keylog_enqueue(m, keylog_account_label(l.account));
	/* The event notifies the account's devices and commits the list to the Merkle log. */
	account_append_event(m, req->account, req->device, "devices-changed", ctx->nonce, p, n);
	/* The other members of its groups must encrypt for the new set of devices. */
	if (new_identity)
		chat_notify_new_identity(m, req->account, l.epoch);
	else
		chat_notify_groups(m, req->account, l.epoch);
	return ST_OK;
}

static void on_device_removed(struct fsm *m, uint64_t account, uint32_t device)
{
	struct list_summary *row;
	unsigned i;

	prekey_pool_delete(m, account, device);
	row = device_list_summary(m, account);
	for (i = 0; row && i < row->n_devices; i++) {
		struct listed_device *d = &row->devices[i];

		if (d->number != device)
			continue;
		d->removed = 1;
		row_dirty(m->store, row);
	}
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	uint32_t epoch = device_list_epoch(m, account);
	uint8_t key[FORMER_KEY_LEN];
	struct account_row *row;
	struct devlist l;

	if (epoch)
		keylog_enqueue(m, keylog_account_label(account));
	for (; epoch; epoch--) {
		if (load_list(m, account, epoch, &l))
			row_del(m->store, T_FORMER_IDENTITY, key, former_identity_key(key, &l));
		row_del(m->store, T_DEVICE_LIST, key, device_list_key(key, account, epoch));
	}
	row_del_id(m->store, T_DEVICE_LIST_SUMMARY, account);
	row_del_id(m->store, T_PREKEY_CLAIM_LIMIT, account);
	row = account_get_row(m, account);
	row->flags = row->flags & ~ACCOUNT_HAS_DEVICE_LIST;
	row_dirty(m->store, row);
}

/* Reads the devices for which the send carries keys into out->extra. gateway/messaging/deliver.h
 * describes the format. Returns false if it is malformed. */
static bool read_addressed_devices(struct keys_mismatch *out, const struct cmd_send *s)
{
	struct cursor c = cursor_of(s->headers, s->headers_len);
	uint32_t n, i;
	size_t len;

	if (!s->headers_len)
		return true;
	cursor_varint(&c); /* the sender's device list epoch */
	n = cursor_u8(&c);
	if (n > KEYS_ADDRESSED_MAX)
		return false;
	for (i = 0; i < n; i++) {
		out->extra[i] = (uint32_t)cursor_varint(&c);
		cursor_u8(&c); /* kind */
		cursor_lv(&c, RECORD_HEADERS_MAX, &len);
	}
	if (s->part)
		cursor_u64(&c); /* the time of the original */
	out->n_extra = n;
	return cursor_done(&c);
}

/* Removes a device from mismatch->extra. Returns false if it was not present. */
static bool remove_extra_device(struct keys_mismatch *mismatch, uint32_t device)
{
	uint32_t i;

	for (i = 0; i < mismatch->n_extra; i++)
		if (mismatch->extra[i] == device) {
			memmove(&mismatch->extra[i], &mismatch->extra[i + 1],
				(mismatch->n_extra - i - 1) * sizeof mismatch->extra[0]);
			mismatch->n_extra--;
			return true;
		}
	return false;
}

int device_list_check_send(struct fsm *m, const struct cmd_send *s)
{
	const struct list_summary *row = device_list_summary(m, s->to);
	struct keys_mismatch mismatch = { 0 };
	uint32_t stale = 0, i;

	if (!row)
		return ST_OK;
	if (!read_addressed_devices(&mismatch, s))
		return ST_BAD_REQUEST;
	mismatch.list_epoch = row->epoch;
	mismatch.own = s->part;
	for (i = 0; i < row->n_devices; i++) {
		const struct listed_device *d = &row->devices[i];
		uint32_t device = d->number, k;

		if (d->removed) {
			for (k = 0; k < mismatch.n_extra; k++)
				stale += mismatch.extra[k] == device;
			continue;
		}
		/* The sending device has no key for itself. */
		if (s->to == s->from && device == s->device)
			continue;
		if (!remove_extra_device(&mismatch, device))
			mismatch.missing[mismatch.n_missing++] = device;
	}
	if (!mismatch.n_missing && !mismatch.n_extra)
		return ST_OK;
	keys_mismatch_put(m->result_data, &mismatch);
	return mismatch.n_missing || mismatch.n_extra > stale ? ST_DEVICE_MISMATCH :
								ST_DEVICE_STALE;
}

OP_HANDLER(keys_get_lists)
{
	uint32_t len;

	res->epoch = device_list_epoch(m, req->account);
	if (!res->epoch)
		return ST_UNKNOWN_RECIPIENT;
	for (res->next = req->from ? req->from : res->epoch; res->next <= res->epoch; res->next++) {
		const uint8_t *row = device_list_row(m, req->account, (uint32_t)res->next, &len);

		if (!row || ctx->scratch.len + len > QUERY_BYTES_MAX)
			break;
		keys_signed_list_put(&ctx->scratch, &(struct keys_signed_list){ { row, len } });
	}
	res->lists = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_check)
{
	for (size_t at = 0; at < req->known.len; at += KEYS_KNOWN_LEN) {
		struct keys_changed latest = { .account = get_u64(req->known.data + at) };
		const struct list_summary *row;

		if (!fsm_key_readable(m, latest.account)) {
			res->unchecked = (req->known.len - at) / KEYS_KNOWN_LEN;
			break;
		}
		row = device_list_summary(m, latest.account);
		if (row) {
			latest.epoch = row->epoch;
			memcpy(latest.hash, row->hash, SHA256_LEN);
		}
		if (!row || memcmp(latest.hash, req->known.data + at + 8, KEYS_KNOWN_LEN - 8))
			keys_changed_put(&ctx->scratch, &latest);
	}
	res->changed = buf_bytes(&ctx->scratch);
	return ST_OK;
}

static bool is_listed(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct list_summary *row = device_list_summary(m, account);
	uint32_t i;

	for (i = 0; row && i < row->n_devices; i++)
		if (row->devices[i].number == device)
			return true;
	return false;
}

OP_HANDLER(keys_get_devices)
{
	const struct account_row *row = account_get_row(m, req->account);
	const uint8_t *list;
	uint32_t numbers[DEVICES_MAX], len = 0, i;

	if (!row || row->flags & ACCOUNT_ERASED)
		return ST_NOT_FOUND;
	memcpy(numbers, row->devices, sizeof numbers);
	for (i = 0; i < DEVICES_MAX; i++) {
		struct keys_device d = { .device = numbers[i] };
		const struct device_row *device_row;

		if (!d.device)
			continue;
		d.listed = is_listed(m, req->account, d.device);
		device_row = account_get_device_row(m, req->account, d.device);
		if (!device_row)
			continue;
		d.created_ms = device_row->created_ms;
		d.cursor = device_row->cursor;
		keys_device_put(&ctx->scratch, &d);
	}
	res->devices = buf_bytes(&ctx->scratch);
	res->list_epoch = device_list_epoch(m, req->account);
	list = device_list_latest(m, req->account, &len);
	res->list = bytes_of(list, list ? len : 0);
	return ST_OK;
}

#define TABLE "services/keys/keys.tbl"
#include "services/operation_define.inc"

const struct service_ops keys_service = {
	.operations = operations,
	.device_removed = on_device_removed,
	.account_erased = on_account_erased,
};
