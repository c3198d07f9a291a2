/* The authentication service (auth.h), and those of its operations that run in an account's shard:
 * registration, the registration lock, token refresh and device linking.
 *
 * A tag is the pseudonym under which a phone number is stored. Each claim of a verified number has
 * a higher generation (AR_GEN), which orders registrations. The registration lock is a PIN that a
 * later registration must present. The primary device is the one that was not added by linking. A
 * device epoch is the counter in a device's access token, and changes on revocation.
 *
 * Rate limits are token buckets, stored as the time at which they are full again (full_ms).
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/auth/auth_fsm.h"
#include "base/assert.h"
#include "services/account/device_list_rows.h"
#include "services/account/fanout_queue.h"
#include "services/auth/rows.h"
#include "services/auth/verification.h"
#include "services/contact/contact_fsm.h"

#define DAY_MS 86400000ull

static uint8_t *auth_row(struct fsm *m, uint64_t account)
{
	return row_get_id(m->store, T_REGISTRATION, account, NULL);
}

/* Creates the row if needed. An existing row keeps its optional fields. */
static uint8_t *ensure_auth_row(struct fsm *m, uint64_t account)
{
	uint8_t *row = auth_row(m, account);

	return row ? row : row_put_id(m->store, T_REGISTRATION, account, AUTH_ROW);
}

static uint8_t *credentials_row(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];

	account_device_key(key, account, device);
	return row_get(m->store, T_DEVICE_CREDENTIALS, key, 12, NULL);
}

static void store_credentials(struct fsm *m, uint64_t account, uint32_t device,
			      const uint8_t auth_key[32], const uint8_t refresh_hash[32],
			      const uint8_t link_id[16])
{
	uint8_t key[12], *row;

	account_device_key(key, account, device);
	row = row_put(m->store, T_DEVICE_CREDENTIALS, key, 12, AUTH_DEVICE_ROW);
	memcpy(row + DR_KEY, auth_key, 32);
	memcpy(row + DR_REFRESH, refresh_hash, 32);
	memcpy(row + DR_LINK_ID, link_id, 16);
}

static void on_device_removed(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];

	account_device_key(key, account, device);
	row_del(m->store, T_DEVICE_CREDENTIALS, key, 12);
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	row_del_id(m->store, T_REGISTRATION, account);
	row_del_id(m->store, T_DISCOVERY_LIMIT, account);
	row_del_id(m->store, T_INBOX_START, account);
}

/* Returns how long the account is known to have been unused, in milliseconds. */
static uint64_t account_idle_ms(struct fsm *m, uint8_t *row)
{
	uint64_t seen_ms = get_u64(row + AR_SEEN);

	if (fsm_checked_deadline(m, seen_ms, 0) != seen_ms) {
		/* The last use has a wrong date, so the idle period starts now. */
		put_u64(row + AR_SEEN, m->time_ms);
		row_dirty(m->store, row);
	}
	return m->expiry_ms > seen_ms ? m->expiry_ms - seen_ms : 0;
}

/* Checks the PIN proof against the registration lock, which expires when the account is idle.
 * Returns ST_OK, ST_RATE or ST_LOCKED. */
static int check_registration_lock(struct fsm *m, uint8_t *row, const uint8_t pin_hash[32],
				   struct auth_register_response *res)
{
	uint64_t full_ms, idle_ms = account_idle_ms(m, row);

	if (auth_is_zero(row + AR_LOCK, 32) || idle_ms >= AUTH_LOCK_IDLE_MS)
		return ST_OK;
	if (!auth_is_zero(pin_hash, 32)) {
		full_ms = fsm_checked_deadline(m, get_u64(row + AR_LOCK_FULL_MS), DAY_MS);
		res->retry_ms = auth_bucket_take_one(&full_ms, m->time_ms, AUTH_LOCK_TRIES,
						     DAY_MS / AUTH_LOCK_TRIES);
		if (res->retry_ms)
			return ST_RATE;
		if (auth_equal(row + AR_LOCK, pin_hash, 32))
			return ST_OK;
		put_u64(row + AR_LOCK_FULL_MS, full_ms);
		row_dirty(m->store, row);
	}
	res->lock_remaining_ms = AUTH_LOCK_IDLE_MS - idle_ms;
	memcpy(res->pin_salt, row + AR_SALT, 16);
	return ST_LOCKED;
}

/* Handles a retried registration by returning the device that the first attempt created. */
static int repeat_registration(struct fsm *m, const uint8_t *row,
			       const struct auth_register_request *req,
			       struct auth_register_response *res)
{
	uint32_t device = get_u32(row + AR_DEVICE);
	bool same_identity = auth_equal(row + AR_IDENTITY, req->identity, 32);
	const uint8_t *credentials = credentials_row(m, req->account, device);

	if (!credentials || !same_identity || !auth_equal(credentials + DR_KEY, req->auth_key, 32))
		return ST_EXISTS;
	res->dup = true;
	res->device = device;
	res->epoch = account_device_epoch(m, req->account, device);
	return ST_OK;
}

static void remove_all_devices(struct fsm *m, uint64_t account)
{
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = get_u32(account_get_row(m, account) + A_DEVICES + 4 * i);

		if (device)
			AZ(account_remove_device(m, account, device));
	}
}

_Static_assert(DEVICES_MAX + 1 <= COMMAND_RECORDS_MAX,
	       "a registration appends one record per removed device, and the demotion");

/* A registration without the PIN may come from a new owner of the phone number. Notifies the
 * account's groups, which then take away the account's privileges. */
static void demote_in_groups(struct fsm *m, uint64_t account)
{
	struct record *rec = chat_notify_groups(m, account, device_list_epoch(m, account) + 1);
	uint8_t *row;

	if (!rec)
		return;
	rec->msg_flags |= CHAT_FLAG_REREGISTERED;
	row = row_put_id(m->store, T_REGISTRATION, account, AUTH_ROW_DEMOTED);
	put_u64(row + AR_DEMOTION, rec->offset);
}

/* Returns true while the notice from demote_in_groups() may not have reached all groups. */
bool auth_demotion_pending(struct fsm *m, uint64_t account)
{
	uint64_t delivered, end;
	/* The previous shard delivers its notices before the slot has settled. */
	bool settling = fsm_key_state(m, account) == SLOT_SETTLING;
	const uint8_t *row;
	uint32_t len;

	if (!chat_fanout_pending(m, &delivered, &end) && !settling)
		return false;
	row = row_get_id(m->store, T_REGISTRATION, account, &len);
	if (!row || len < AUTH_ROW_DEMOTED)
		return false;
	return get_u64(row + AR_DEMOTION) == DEMOTED_ELSEWHERE ?
		       settling :
		       get_u64(row + AR_DEMOTION) >= delivered;
}

OP_HANDLER(auth_register)
{
	static const uint8_t no_link_id[16];
	uint64_t account = req->account, inbox_end;
	bool lock_expired = false, without_pin = false;
	uint8_t *row, *d;
	int st;

	d = account_get_row(m, account);
	if (d && get_u32(d + A_FLAGS) & ACCOUNT_ERASED)
		return ST_GONE;
	row = auth_row(m, account);
	/* The account has changed its number, and the old number has not been released yet. */
	if (row && !auth_equal(row + AR_TAG, req->tag, 16))
		return ST_GONE;
	if (row && req->generation < get_u64(row + AR_GEN))
		return ST_SUPERSEDED;
	if (row && req->generation == get_u64(row + AR_GEN))
		return repeat_registration(m, row, req, res);
	if (row) {
		st = check_registration_lock(m, row, req->pin_hash, res);
		if (st)
			return st;
		without_pin = auth_is_zero(row + AR_LOCK, 32) ||
			      !auth_equal(row + AR_LOCK, req->pin_hash, 32);
		lock_expired = account_idle_ms(m, row) >= AUTH_LOCK_IDLE_MS;
	}
	if (!account_get_row(m, account))
		AZ(account_create(m, account));
	remove_all_devices(m, account);
	AZ(account_add_device(m, account, &res->device));
	res->epoch = DEVICE_FIRST_EPOCH;
	inbox_end = account_inbox_end(m, account);
	put_u64(row_put_id(m->store, T_INBOX_START, account, 8), inbox_end);
	d = account_get_device_row(m, account, res->device);
	put_u64(d + D_CURSOR, inbox_end);
	row_dirty(m->store, d);
	account_update_floor(m, account);
	store_credentials(m, account, res->device, req->auth_key, req->refresh_hash, no_link_id);
	row = ensure_auth_row(m, account);
	memcpy(row + AR_TAG, req->tag, 16);
	memcpy(row + AR_IDENTITY, req->identity, 32);
	put_u64(row + AR_GEN, req->generation);
	put_u64(row + AR_SEEN, m->time_ms);
	put_u32(row + AR_DEVICE, res->device);
	if (lock_expired)
		memset(row + AR_LOCK, 0, 32);
	row_dirty(m->store, row);
	if (without_pin)
		demote_in_groups(m, account);
	contact_reset_account(m, account);
	return ST_OK;
}

/* Returns false for the primary device, and for a device that an operator created. */
static bool is_linked(struct fsm *m, const struct caller *caller)
{
	const uint8_t *credentials = credentials_row(m, caller->account, caller->device);

	return credentials && !auth_is_zero(credentials + DR_LINK_ID, 16);
}

OP_HANDLER(auth_set_lock)
{
	uint8_t *row;

	if (is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	row = auth_row(m, req->caller.account);
	if (!row)
		return ST_NOT_FOUND; /* the account has no phone number */
	memcpy(row + AR_SALT, req->pin_salt, 16);
	memcpy(row + AR_LOCK, req->pin_hash, 32);
	put_u64(row + AR_LOCK_FULL_MS, 0);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Also assigns the first number of an account that an operator created. */
OP_HANDLER(auth_change_number)
{
	uint8_t *row;

	if (is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	row = ensure_auth_row(m, req->caller.account);
	memcpy(row + AR_TAG, req->tag, 16);
	put_u64(row + AR_GEN, req->generation);
	put_u64(row + AR_SEEN, m->time_ms);
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(auth_charge_lookups)
{
	uint64_t full_ms;
	uint8_t *row;

	row = row_get_id(m->store, T_DISCOVERY_LIMIT, req->caller.account, NULL);
	full_ms = row ? fsm_checked_deadline(m, get_u64(row), DAY_MS) : 0;
	res->retry_ms = auth_bucket_take(&full_ms, m->time_ms, AUTH_LOOKUPS_PER_DAY,
					 DAY_MS / AUTH_LOOKUPS_PER_DAY, req->lookups);
	if (res->retry_ms)
		return ST_RATE;
	put_u64(row_put_id(m->store, T_DISCOVERY_LIMIT, req->caller.account, 8), full_ms);
	return ST_OK;
}

static void record_activity(struct fsm *m, uint64_t account)
{
	uint8_t *row = auth_row(m, account);

	if (row) {
		put_u64(row + AR_SEEN, m->time_ms);
		row_dirty(m->store, row);
	}
}

/* Reuse of an old token means that two parties hold it. The server cannot determine which is
 * legitimate, so it removes the device (RFC 9700, section 4.14). */
OP_HANDLER(auth_refresh)
{
	uint8_t *credentials;

	res->epoch = account_device_epoch(m, req->account, req->device);
	/* Fetched last, because other lookups invalidate it. */
	credentials = credentials_row(m, req->account, req->device);
	if (!credentials || !res->epoch)
		return ST_DEVICE_REMOVED;
	if (auth_equal(credentials + DR_REFRESH, req->next_hash, 32)) {
		res->dup = true; /* a retry after a lost response */
	} else if (auth_equal(credentials + DR_REFRESH, req->current_hash, 32)) {
		memcpy(credentials + DR_REFRESH, req->next_hash, 32);
		row_dirty(m->store, credentials);
	} else {
		AZ(account_remove_device(m, req->account, req->device));
		return ST_DEVICE_REMOVED;
	}
	record_activity(m, req->account);
	return ST_OK;
}

/* A retry returns the device that was already added. */
OP_HANDLER(auth_link_device)
{
	unsigned i;
	int st;

	if (is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	for (i = 0; i < DEVICES_MAX; i++) {
		uint8_t *row = account_get_row(m, req->caller.account);
		uint32_t device = get_u32(row + A_DEVICES + 4 * i);

		row = device ? credentials_row(m, req->caller.account, device) : NULL;
		if (row && auth_equal(row + DR_LINK_ID, req->link_id, 16)) {
			res->dup = true;
			res->device = device;
			return ST_OK;
		}
	}
	st = account_add_device(m, req->caller.account, &res->device);
	if (!st)
		store_credentials(m, req->caller.account, res->device, req->auth_key,
				  req->refresh_hash, req->link_id);
	return st;
}

/* Reads a field of enum signing_device_row. It is 0 before the first signed request. */
static uint64_t signing_field(struct fsm *m, uint64_t account, uint32_t device,
			      enum signing_device_row field)
{
	uint8_t key[12];
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_DEVICE, key,
				     account_device_key(key, account, device), &len);

	return row && len >= SIGNING_DEVICE_ROW ? get_u64(row + field) : 0;
}

OP_HANDLER(auth_count_signed)
{
	uint8_t key[12], *row;

	if (!account_device_epoch(m, req->account, req->device))
		return ST_DEVICE_REMOVED;
	res->counter = signing_field(m, req->account, req->device, D_SIGNED_COUNT);
	if (res->counter != req->counter) {
		bool is_retry = res->counter == req->counter + 1 &&
				signing_field(m, req->account, req->device, D_SIGNED_ID) ==
					req->attempt_id;

		return is_retry ? ST_OK : ST_CHANGED;
	}
	row = row_put(m->store, T_DEVICE, key, account_device_key(key, req->account, req->device),
		      SIGNING_DEVICE_ROW);
	put_u64(row + D_SIGNED_COUNT, ++res->counter);
	put_u64(row + D_SIGNED_ID, req->attempt_id);
	return ST_OK;
}

/* A device that an operator created has no T_DEVICE_CREDENTIALS row. Its auth key is the one in the
 * account's signed device list. */
OP_HANDLER(auth_get_signer)
{
	const struct devlist_device *listed = NULL;
	struct devlist list;
	const uint8_t *row;
	uint32_t len;

	res->counter = signing_field(m, req->caller.account, req->caller.device, D_SIGNED_COUNT);
	row = credentials_row(m, req->caller.account, req->caller.device);
	if (row) {
		memcpy(res->auth_key, row + DR_KEY, SIGN_PUBLIC_LEN);
		res->has_key = true;
		return ST_OK;
	}
	row = device_list_latest(m, req->caller.account, &len);
	if (row && !devlist_decode(&list, row, len, NULL))
		listed = devlist_device(&list, req->caller.device);
	if (listed)
		memcpy(res->auth_key, listed->auth, SIGN_PUBLIC_LEN);
	res->has_key = listed != NULL;
	return ST_OK;
}

/* Returns true if a signed device list is consistent with the latest registration: the registered
 * identity key must be the list's account key (`aik`) or the key that it lists for the registered
 * device. Any list passes if there is no such device, or if it has been removed. */
bool auth_endorses_list(struct fsm *m, const struct devlist *list)
{
	const uint8_t *row = auth_row(m, list->account);
	uint32_t device = row ? get_u32(row + AR_DEVICE) : 0;
	const struct devlist_device *listed = devlist_device(list, device);

	if (!device || auth_equal(row + AR_IDENTITY, list->aik, SIGN_PUBLIC_LEN) ||
	    (listed && auth_equal(row + AR_IDENTITY, listed->identity, SIGN_PUBLIC_LEN)))
		return true;
	return !account_device_epoch(m, list->account, device);
}

OP_HANDLER(auth_get_device)
{
	const uint8_t *credentials = credentials_row(m, req->account, req->device);

	if (!credentials)
		return ST_NOT_FOUND;
	memcpy(res->auth_key, credentials + DR_KEY, 32);
	return ST_OK;
}

OP_HANDLER(auth_get_account)
{
	const uint8_t *row = auth_row(m, req->caller.account);

	if (row)
		memcpy(res->tag, row + AR_TAG, 16);
	res->linked = is_linked(m, &req->caller);
	return ST_OK;
}

#define TABLE "services/auth/auth.tbl"
#include "services/operation_define.inc"

const struct service_ops auth_service = {
	.operations = operations,
	.device_removed = on_device_removed,
	.account_erased = on_account_erased,
	.tables = auth_table_rules,
};
