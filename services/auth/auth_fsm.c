/* The authentication service (auth.h), and those of its operations that run in an account's shard:
 * registration, the registration lock, token refresh and device linking.
 *
 * A tag is the pseudonym under which a phone number is stored. Each claim of a verified number has
 * a higher generation, which orders registrations. The registration lock is a PIN that a
 * later registration must present. The primary device is the one that the latest device list
 * names, or without an entry there, the one that was not added by linking. A device epoch is
 * the counter in a device's access token, and changes on revocation.
 *
 * Rate limits are token buckets, stored as the time at which they are full again (full_ms).
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/auth/auth_fsm.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "services/account/device_list_rows.h"
#include "services/account/fanout_queue.h"
#include "services/account/quota_fsm.h"
#include "services/auth/rows.h"
#include "services/auth/verification.h"
#include "services/contact/contact_fsm.h"
#include "services/contact/encrypted_state.h"

#define DAY_MS 86400000ull

static const uint8_t no_link_id[16], no_token[32];

static struct auth_row *auth_row(struct fsm *m, uint64_t account)
{
	return row_get_id(m->store, T_REGISTRATION, account, NULL);
}

static struct credentials_row *credentials_row(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];

	account_device_key(key, account, device);
	return row_get(m->store, T_DEVICE_CREDENTIALS, key, 12, NULL);
}

static void store_credentials(struct fsm *m, uint64_t account, uint32_t device,
			      const uint8_t auth_key[32], const uint8_t refresh_hash[32],
			      const uint8_t link_id[16], uint32_t cluster_epoch)
{
	uint8_t key[12];
	struct credentials_row *row;

	account_device_key(key, account, device);
	row = row_put(m->store, T_DEVICE_CREDENTIALS, key, 12, sizeof *row);
	memcpy(row->auth_key, auth_key, 32);
	memcpy(row->refresh_hash, refresh_hash, 32);
	memcpy(row->link_id, link_id, 16);
	row->cluster_epoch = cluster_epoch;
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
	row_del_id(m->store, T_BACKUP_ROOT, account);
}

/* Returns how long the account is known to have been unused, in milliseconds. */
static uint64_t account_idle_ms(struct fsm *m, struct auth_row *row)
{
	uint64_t seen_ms = row->seen_ms;

	if (fsm_checked_deadline(m, seen_ms, 0) != seen_ms) {
		/* The last use has a wrong date, so the idle period starts now. */
		row->seen_ms = m->time_ms;
		row_dirty(m->store, row);
	}
	return m->expiry_ms > seen_ms ? m->expiry_ms - seen_ms : 0;
}

/* Checks the PIN proof against the registration lock, which expires when the account is idle.
 * Returns ST_OK, ST_RATE or ST_LOCKED. */
static int check_registration_lock(struct fsm *m, struct auth_row *row, const uint8_t pin_hash[32],
				   struct auth_register_response *res)
{
	uint64_t full_ms, idle_ms = account_idle_ms(m, row);

	if (auth_is_zero(row->pin_hash, 32) || idle_ms >= AUTH_LOCK_IDLE_MS)
		return ST_OK;
	if (!auth_is_zero(pin_hash, 32)) {
		full_ms = fsm_checked_deadline(m, row->lock_full_ms, DAY_MS);
		res->retry_ms = auth_bucket_take_one(&full_ms, m->time_ms, AUTH_LOCK_TRIES,
						     DAY_MS / AUTH_LOCK_TRIES);
		if (res->retry_ms)
			return ST_RATE;
		if (auth_equal(row->pin_hash, pin_hash, 32))
			return ST_OK;
		row->lock_full_ms = full_ms;
		row_dirty(m->store, row);
	}
	res->lock_remaining_ms = AUTH_LOCK_IDLE_MS - idle_ms;
	memcpy(res->pin_salt, row->pin_salt, 16);
	return ST_LOCKED;
}

/* Describes the registration, as it concerns the primary device. */
static struct auth_registration describe(struct fsm *m, uint64_t account, uint32_t device)
{
	struct auth_registration r = { .account = account,
				       .device = device,
				       .epoch = account_device_epoch(m, account, device),
				       .issued_ms = m->time_ms,
				       .inbox_start = account_previous_owner_end(m, account) };
	const struct credentials_row *credentials = credentials_row(m, account, device);
	const struct device_row *device_row;
	const struct auth_row *row;

	if (credentials)
		memcpy(r.auth_key, credentials->auth_key, sizeof r.auth_key);
	device_row = account_get_device_row(m, account, device);
	r.origin = device_row ? device_row->origin : 0;
	row = auth_row(m, account);
	r.version = row->version;
	r.inherits_until_ms = row->inherits_until_ms;
	r.generation = row->generation;
	r.recovered = row->recovered;
	memcpy(r.tag, row->tag, sizeof r.tag);
	memcpy(r.mask, row->mask, sizeof r.mask);
	memcpy(r.pin_salt, row->pin_salt, sizeof r.pin_salt);
	memcpy(r.pin_hash, row->pin_hash, sizeof r.pin_hash);
	memcpy(r.identity, row->identity, sizeof r.identity);
	return r;
}

/* Returns the account's row, which it may create, for a change that needs a new seal. */
static struct auth_row *change_row(struct fsm *m, uint64_t account)
{
	struct auth_row *row = auth_row(m, account);
	uint64_t version = account_next_version(m, row ? row->version : 0);

	row = row_put_id(m->store, T_REGISTRATION, account, sizeof *row);
	row->version = version;
	return row;
}

/* Handles a retried registration by returning the device that the first attempt created. */
static int repeat_registration(struct fsm *m, const struct auth_row *row,
			       const struct auth_register_request *req,
			       struct auth_register_response *res)
{
	uint32_t device = row->device;
	bool same_identity = auth_equal(row->identity, req->identity, 32);
	const struct credentials_row *credentials = credentials_row(m, req->account, device);

	if (!credentials || !same_identity || !auth_equal(credentials->auth_key, req->auth_key, 32))
		return ST_EXISTS;
	res->dup = true;
	res->device = device;
	res->epoch = account_device_epoch(m, req->account, device);
	res->registration = describe(m, req->account, device);
	return ST_OK;
}

/* `kept` is a device that stays, or 0. */
static void remove_devices(struct fsm *m, uint64_t account, uint32_t kept)
{
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = account_get_row(m, account)->devices[i];

		if (device && device != kept)
			AZ(account_revoke_device(m, account, device));
	}
}

/* Makes a new device the only one. The arguments are those of account_add_device(). */
static void replace_devices(struct fsm *m, uint64_t account, uint32_t epoch, uint64_t origin,
			    uint32_t *device)
{
	account_create(m, account);
	remove_devices(m, account, 0);
	AZ(account_add_device(m, account, epoch, origin, device));
}

static void set_cursor(struct fsm *m, uint64_t account, uint32_t device, uint64_t cursor)
{
	struct device_row *d = account_get_device_row(m, account, device);

	d->cursor = cursor;
	row_dirty(m->store, d);
	account_update_floor(m, account);
}

/* Hides what belongs to the number's previous owner, up to this inbox number, from the device. */
static void start_afresh(struct fsm *m, uint64_t account, uint32_t device, uint64_t inbox_start)
{
	put_u64(row_put_id(m->store, T_INBOX_START, account, 8), inbox_start);
	set_cursor(m, account, device, inbox_start);
	contact_reset_account(m, account);
}

static struct bytes backup_root(struct fsm *m, uint64_t account)
{
	uint32_t len;
	const uint8_t *row = row_get_id(m->store, T_BACKUP_ROOT, account, &len);

	return bytes_of(row, row ? len : 0);
}

static int offer_backup(struct fsm *m, uint64_t account, struct buf *scratch,
			struct auth_register_response *res)
{
	const struct bytes root = backup_root(m, account);
	const uint8_t *list;
	uint32_t len;

	if (!root.len)
		return ST_OK;
	buf_put(scratch, root.data, root.len); /* the next lookup invalidates the row */
	res->backup_root = buf_bytes(scratch);
	list = device_list_latest(m, account, &len);
	res->list = bytes_of(list, list ? len : 0);
	return ST_BACKUP_EXISTS;
}

static bool load_latest_list(struct fsm *m, uint64_t account, struct devlist *l)
{
	uint32_t len;
	const uint8_t *encoded = device_list_latest(m, account, &len);

	return encoded && !devlist_decode(l, encoded, len, NULL);
}

static uint32_t primary_of(const struct devlist *l)
{
	for (uint32_t i = 0; i < l->n; i++)
		if (l->devices[i].flags & DEVLIST_PRIMARY)
			return l->devices[i].device;
	return l->devices[0].device;
}

/* Returns the primary device of the latest list if the request proves the identity key of that
 * list, and otherwise 0. */
static uint32_t recovered_device(struct fsm *m, const struct auth_register_request *req)
{
	struct devlist l;

	if (!load_latest_list(m, req->account, &l) ||
	    !devlist_recovery_valid(req->recovery_proof, &l, req->identity, req->auth_key))
		return 0;
	return primary_of(&l);
}

/* Makes a new device the only one, and gives it the records that `recovered` has not acknowledged,
 * so that it can ask their senders for them. Removing that device last keeps them in the inbox.
 * The contacts stay, but the new device cannot decrypt the profile and the account state. */
static void take_over(struct fsm *m, uint64_t account, uint32_t recovered, uint32_t epoch,
		      uint64_t origin, uint32_t *device)
{
	const struct device_row *row = account_get_device_row(m, account, recovered);
	uint64_t cursor = row ? row->cursor : 0;

	remove_devices(m, account, recovered);
	replace_devices(m, account, epoch, origin, device);
	set_cursor(m, account, *device, max_u64(cursor, account_get_row(m, account)->floor));
	encrypted_state_clear(m, account);
}

OP_HANDLER(auth_register)
{
	uint64_t account = req->account;
	bool lock_expired = false;
	struct auth_row *row;
	const struct account_row *existing = account_get_row(m, account);
	uint64_t latest_origin = existing ? existing->latest_rank.origin : 0, origin = 0;
	uint32_t recovered = 0;
	int st;

	if (existing && existing->flags & ACCOUNT_ERASED)
		return ST_GONE;
	row = auth_row(m, account);
	/* The account has another number or none, and this one has not been released yet. */
	if (row ? !auth_equal(row->tag, req->tag, 16) : latest_origin != 0)
		return ST_GONE;
	if (row && req->generation < row->generation)
		return ST_SUPERSEDED;
	if (row && req->generation == row->generation)
		return repeat_registration(m, row, req, res);
	if (row) {
		st = check_registration_lock(m, row, req->pin_hash, res);
		if (st)
			return st;
		lock_expired = account_idle_ms(m, row) >= AUTH_LOCK_IDLE_MS;
		if (m->time_ms < row->inherits_until_ms &&
		    latest_origin < device_order(account_new_device_epoch(m), 0))
			origin = latest_origin;
	}
	if (req->offer_backup && offer_backup(m, account, &ctx->scratch, res))
		return ST_BACKUP_EXISTS;
	if (!auth_is_zero(req->recovery_proof, SIGN_LEN) && !(recovered = recovered_device(m, req)))
		return ST_SIGNATURE;
	res->epoch = account_new_device_epoch(m);
	if (recovered) {
		take_over(m, account, recovered, res->epoch, origin, &res->device);
	} else {
		replace_devices(m, account, res->epoch, origin, &res->device);
		start_afresh(m, account, res->device, account_inbox_end(m, account));
	}
	store_credentials(m, account, res->device, req->auth_key, req->refresh_hash, no_link_id,
			  req->cluster_epoch);
	row = change_row(m, account);
	memcpy(row->tag, req->tag, 16);
	memcpy(row->mask, req->mask, 8);
	memcpy(row->identity, req->identity, 32);
	row->generation = req->generation;
	row->seen_ms = m->time_ms;
	row->device = res->device;
	row->recovered = recovered != 0;
	if (lock_expired)
		memset(row->pin_hash, 0, 32);
	row_dirty(m->store, row);
	if (!recovered)
		chat_notify_new_identity(m, account, device_list_epoch(m, account) + 1);
	res->registration = describe(m, account, res->device);
	return ST_OK;
}

bool auth_is_linked(struct fsm *m, const struct caller *caller)
{
	const struct credentials_row *credentials;
	const struct devlist_device *listed;
	struct devlist l;

	if (load_latest_list(m, caller->account, &l) &&
	    (listed = devlist_device(&l, caller->device)))
		return !(listed->flags & DEVLIST_PRIMARY);
	credentials = credentials_row(m, caller->account, caller->device);
	return credentials && !auth_is_zero(credentials->link_id, 16);
}

/* Returns true if the device has signed another request since the one that advanced its counter to
 * `counter`. A delayed command must not restore an earlier PIN, or a device that was removed. */
static bool is_overtaken(struct fsm *m, const struct caller *caller, uint64_t counter)
{
	return account_get_device_row(m, caller->account, caller->device)->signed_count != counter;
}

OP_HANDLER(auth_set_lock)
{
	struct auth_row *row;

	if (auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	if (is_overtaken(m, &req->caller, req->counter))
		return ST_CHANGED;
	if (!auth_row(m, req->caller.account))
		return ST_NOT_FOUND; /* the account has no phone number */
	row = change_row(m, req->caller.account);
	memcpy(row->pin_salt, req->pin_salt, 16);
	memcpy(row->pin_hash, req->pin_hash, 32);
	row->lock_full_ms = 0;
	res->registration = describe(m, req->caller.account, req->caller.device);
	return ST_OK;
}

/* Only a registration can fetch the root for a new device, so a backup needs a phone number. */
OP_HANDLER(auth_set_backup)
{
	uint64_t account = req->caller.account;

	if (auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	if (is_overtaken(m, &req->caller, req->counter))
		return ST_CHANGED;
	if (req->root.len && !auth_row(m, account))
		return ST_NOT_FOUND;
	row_del_id(m->store, T_BACKUP_ROOT, account);
	if (req->root.len)
		memcpy(row_put_id(m->store, T_BACKUP_ROOT, account, (uint32_t)req->root.len),
		       req->root.data, req->root.len);
	return ST_OK;
}

OP_HANDLER(auth_get_backup)
{
	res->root = backup_root(m, req->caller.account);
	return res->root.len ? ST_OK : ST_NOT_FOUND;
}

/* Also assigns the first number of an account that an operator created.
 *
 * The number is only as trustworthy as the device. A lost seal may outrank a device from before the
 * restore, and must then also outrank those who register with this number. */
OP_HANDLER(auth_change_number)
{
	struct auth_row *row;

	if (auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	row = change_row(m, req->caller.account);
	memcpy(row->tag, req->tag, 16);
	memcpy(row->mask, req->mask, 8);
	row->generation = req->generation;
	row->seen_ms = m->time_ms;
	row->inherits_until_ms = m->time_ms + AUTH_SEAL_MS;
	res->registration = describe(m, req->caller.account, req->caller.device);
	return ST_OK;
}

static struct rank rank_of(const struct auth_registration *r)
{
	return device_rank(r->origin ? r->origin : device_order(r->epoch, r->device), r->epoch,
			   r->device);
}

/* Only use by other devices ages a seal, so it survives an old backup and a long absence. */
static bool has_expired(struct fsm *m, const struct auth_registration *r)
{
	const struct auth_row *row = auth_row(m, r->account);

	return row && fsm_checked_deadline(m, row->seen_ms, 0) > r->issued_ms + AUTH_SEAL_MS;
}

/* Returns ST_OK if the device is active, ST_DEVICE_LOST if it outranks all registrations that
 * the account knows, ST_SIGNATURE if it is from a later restore, or ST_DEVICE_REMOVED. */
static int replayed_device_status(struct fsm *m, const struct auth_registration *r)
{
	const struct caller caller = { r->account, r->device, r->epoch };
	const struct device_row *device;
	const struct account_row *account;

	if (account_is_from_later_restore(m, r->epoch, r->version))
		return ST_SIGNATURE;
	if (account_caller_active(m, &caller))
		return ST_OK;
	/* A linked device has a seal if it became the primary one. It returns by another route. */
	if (!r->account || !r->device || !r->epoch || r->epoch >= DEVICE_LINKED_EPOCH ||
	    !fsm_last_restore(m).epoch)
		return ST_DEVICE_REMOVED;
	device = account_get_device_row(m, r->account, r->device);
	if (device && (device->epoch == DEVICE_ANY_EPOCH || device->epoch == r->epoch))
		return ST_DEVICE_REMOVED;
	account = account_get_row(m, r->account);
	if (account &&
	    (account->flags & ACCOUNT_ERASED || !rank_exceeds(rank_of(r), account->latest_rank)))
		return ST_DEVICE_REMOVED;
	return has_expired(m, r) ? ST_DEVICE_REMOVED : ST_DEVICE_LOST;
}

static bool is_outdated(struct fsm *m, const struct auth_registration *r)
{
	const struct auth_row *row = auth_row(m, r->account);

	return row && row->version > r->version;
}

OP_HANDLER(auth_check_replay)
{
	int st = replayed_device_status(m, &req->registration);
	uint32_t settings;
	uint64_t seen_ms;

	contact_lookup(m, req->registration.account, 0, &settings, &seen_ms);
	res->undiscoverable = settings & SETTING_UNDISCOVERABLE;
	res->has_settings = contact_has_settings(m, req->registration.account);
	res->outdated = st == ST_OK && is_outdated(m, &req->registration);
	return st == ST_DEVICE_LOST ? ST_OK : st;
}

/* An operator's token names no number. The backup's number stays, unless the evicted devices have
 * changed the registration since the restore. */
static void drop_later_number(struct fsm *m, const struct auth_registration *r,
			      struct auth_replay_response *res)
{
	const struct auth_row *row = auth_row(m, r->account);

	if (!row || account_version_epoch(row->version) <= r->epoch)
		return;
	res->changes_number = true;
	memcpy(res->former_tag, row->tag, 16);
	row_del_id(m->store, T_REGISTRATION, r->account);
}

/* As recovered_device(). The restored account may still belong to the number's previous owner. */
static uint32_t replayed_recovered_device(struct fsm *m, const struct auth_registration *r)
{
	struct devlist l;

	if (!r->recovered || !load_latest_list(m, r->account, &l) ||
	    !auth_equal(l.aik, r->identity, sizeof l.aik))
		return 0;
	return primary_of(&l);
}

/* Groups get no notice: their members replay the original one, and the device's list causes
 * another. Cluster epoch 0 marks the refresh token as unknown; see refresh_effect(). */
OP_HANDLER(auth_replay)
{
	const struct auth_registration *r = &req->registration;
	bool registered = !auth_is_zero(r->auth_key, sizeof r->auth_key);
	int st = replayed_device_status(m, r);
	uint32_t device = r->device, recovered = replayed_recovered_device(m, r);
	struct auth_row *row;

	if (st == ST_OK ? is_outdated(m, r) : st != ST_DEVICE_LOST)
		return st;
	if (st == ST_DEVICE_LOST && recovered) {
		take_over(m, r->account, recovered, r->epoch, r->origin, &device);
	} else if (st == ST_DEVICE_LOST) {
		replace_devices(m, r->account, r->epoch, r->origin, &device);
		contact_ensure_row(m, r->account); /* as quipuctl invite does */
		if (!r->version)
			drop_later_number(m, r, res);
	}
	if (registered && !credentials_row(m, r->account, device)) {
		if (!recovered)
			start_afresh(m, r->account, device,
				     min_u64(r->inbox_start, account_inbox_end(m, r->account)));
		store_credentials(m, r->account, device, r->auth_key, no_token, no_link_id, 0);
	}
	if (!r->version)
		return ST_OK;
	row = row_put_id(m->store, T_REGISTRATION, r->account, sizeof *row);
	res->changes_number = row->version && !auth_equal(row->tag, r->tag, 16);
	memcpy(res->former_tag, row->tag, 16);
	memcpy(row->tag, r->tag, 16);
	memcpy(row->mask, r->mask, 8);
	memcpy(row->pin_salt, r->pin_salt, 16);
	memcpy(row->pin_hash, r->pin_hash, 32);
	memcpy(row->identity, r->identity, 32);
	row->device = registered ? device : 0;
	row->generation = r->generation;
	row->recovered = r->recovered;
	row->version = r->version;
	row->inherits_until_ms = r->inherits_until_ms;
	/* A repetition is no activity, or the holder of a seal could keep the lock alive. */
	if (st == ST_DEVICE_LOST || !row->seen_ms)
		row->seen_ms = m->time_ms;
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
	struct auth_row *row = auth_row(m, account);

	if (row) {
		row->seen_ms = m->time_ms;
		row_dirty(m->store, row);
	}
}

void auth_epoch_token(uint32_t cluster_epoch, uint8_t token[32])
{
	memset(token, 0, 32);
	put_u32(token, cluster_epoch);
}

static bool is_epoch_token(const uint8_t hash[32], uint32_t cluster_epoch)
{
	uint8_t token[32], expected[SHA256_LEN];

	auth_epoch_token(cluster_epoch, token);
	sha256(token, sizeof token, expected);
	return auth_equal(hash, expected, 32);
}

/* An old token comes either from a delayed request or from a second holder (RFC 9700, section
 * 4.14). Only the sender can tell which, so the device is removed only at its own request.
 *
 * A restore or an unsafe recovery may have lost rotations, so a hash from an earlier cluster epoch
 * proves nothing, and would make a recorded request valid again. The auth key alone then
 * authenticates one refresh. If a copy of the device makes that one, the device's own next refresh
 * is refused as usual. */
static enum auth_refresh_effect refresh_effect(const struct credentials_row *credentials,
					       const uint8_t current_hash[32],
					       const uint8_t next_hash[32], uint32_t cluster_epoch)
{
	if (auth_is_zero(next_hash, 32))
		return AUTH_REFRESH_REMOVES;
	if (credentials->cluster_epoch < cluster_epoch)
		return is_epoch_token(current_hash, cluster_epoch) ? AUTH_REFRESH_ROTATES :
								     AUTH_REFRESH_LOST;
	if (auth_equal(credentials->refresh_hash, next_hash, 32))
		return AUTH_REFRESH_REPEATS;
	return auth_equal(credentials->refresh_hash, current_hash, 32) ? AUTH_REFRESH_ROTATES :
									 AUTH_REFRESH_USED;
}

OP_HANDLER(auth_refresh)
{
	struct credentials_row *credentials;

	res->epoch = account_device_epoch(m, req->account, req->device);
	/* Fetched last, because other lookups invalidate it. */
	credentials = credentials_row(m, req->account, req->device);
	if (!credentials || !res->epoch)
		return ST_DEVICE_REMOVED;
	switch (refresh_effect(credentials, req->current_hash, req->next_hash,
			       req->cluster_epoch)) {
	case AUTH_REFRESH_USED:
		return ST_TOKEN_USED;
	case AUTH_REFRESH_LOST:
		return ST_TOKEN_LOST;
	case AUTH_REFRESH_REPEATS:
		res->dup = true;
		break;
	case AUTH_REFRESH_ROTATES:
		memcpy(credentials->refresh_hash, req->next_hash, 32);
		if (credentials->cluster_epoch < req->cluster_epoch)
			credentials->cluster_epoch = req->cluster_epoch;
		row_dirty(m->store, credentials);
		break;
	case AUTH_REFRESH_REMOVES:
		AZ(account_remove_device(m, req->account, req->device));
		return ST_DEVICE_REMOVED;
	}
	record_activity(m, req->account);
	return ST_OK;
}

/* The epoch derives from the auth key, which the device list has too. It thus survives a restore,
 * and differs from that of a lost device with the same number. */
static uint32_t linked_epoch(const uint8_t auth_key[32])
{
	return DEVICE_LINKED_EPOCH | get_u32(auth_key) >> 3;
}

/* The refresh token is unknown, which cluster epoch 0 expresses; see refresh_effect(). */
void auth_restore_device(struct fsm *m, uint64_t account, const struct devlist_device *d)
{
	static const uint8_t some_link_id[16] = { 1 };
	uint32_t device = d->device;

	if (account_add_device(m, account, linked_epoch(d->auth), 0, &device) == ST_OK)
		store_credentials(m, account, device, d->auth, no_token, some_link_id, 0);
}

/* A retry returns the device that was already added. */
OP_HANDLER(auth_link_device)
{
	unsigned i;
	int st;

	if (auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t device = account_get_row(m, req->caller.account)->devices[i];
		const struct credentials_row *row =
			device ? credentials_row(m, req->caller.account, device) : NULL;

		if (row && auth_equal(row->link_id, req->link_id, 16)) {
			res->dup = true;
			res->device = device;
			return ST_OK;
		}
	}
	if (is_overtaken(m, &req->caller, req->counter))
		return ST_CHANGED;
	/* A lost list may have the next device number. */
	if (req->list_epoch > device_list_epoch(m, req->caller.account))
		return ST_LIST_EPOCH;
	/* The device list would be refused, and later lists, such as a removal, wait behind it. */
	if (storage_quota_exhausted(m, req->caller.account, false))
		return ST_STORAGE_QUOTA;
	st = account_add_device(m, req->caller.account, linked_epoch(req->auth_key), 0,
				&res->device);
	if (!st)
		store_credentials(m, req->caller.account, res->device, req->auth_key,
				  req->refresh_hash, req->link_id, req->cluster_epoch);
	return st;
}

OP_HANDLER(auth_count_signed)
{
	struct device_row *row = account_get_device_row(m, req->caller.account, req->caller.device);

	res->counter = row->signed_count;
	if (res->counter == req->counter + 1 && row->signed_id == req->attempt_id)
		return ST_OK; /* a retry */
	if (res->counter != req->counter)
		return ST_CHANGED;
	row->signed_count = ++res->counter;
	row->signed_id = req->attempt_id;
	row_dirty(m->store, row);
	return ST_OK;
}

/* A device that an operator created has no T_DEVICE_CREDENTIALS row. Its auth key is the one in the
 * account's signed device list. */
OP_HANDLER(auth_get_signer)
{
	const struct devlist_device *listed = NULL;
	struct devlist list;
	const struct credentials_row *row;

	res->counter =
		account_get_device_row(m, req->caller.account, req->caller.device)->signed_count;
	row = credentials_row(m, req->caller.account, req->caller.device);
	if (row) {
		memcpy(res->auth_key, row->auth_key, SIGN_PUBLIC_LEN);
		res->has_key = true;
		return ST_OK;
	}
	if (load_latest_list(m, req->caller.account, &list))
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
	const struct auth_row *row = auth_row(m, list->account);
	uint32_t device = row ? row->device : 0;
	const struct devlist_device *listed = devlist_device(list, device);

	if (!device || auth_equal(row->identity, list->aik, SIGN_PUBLIC_LEN) ||
	    (listed && auth_equal(row->identity, listed->identity, SIGN_PUBLIC_LEN)))
		return true;
	return !account_device_epoch(m, list->account, device);
}

OP_HANDLER(auth_check_refresh)
{
	const struct credentials_row *credentials;

	res->epoch = account_device_epoch(m, req->account, req->device);
	credentials = credentials_row(m, req->account, req->device);
	if (!credentials)
		return account_inactive_status(m, req->account, req->device);
	memcpy(res->auth_key, credentials->auth_key, 32);
	res->effect = (uint8_t)refresh_effect(credentials, req->current_hash, req->next_hash,
					      req->cluster_epoch);
	return ST_OK;
}

OP_HANDLER(auth_get_account)
{
	const struct auth_row *row = auth_row(m, req->caller.account);

	res->linked = auth_is_linked(m, &req->caller);
	if (row)
		memcpy(res->tag, row->tag, 16);
	if (row && !res->linked) {
		uint64_t seen_ms = row->seen_ms;

		res->registration = describe(m, req->caller.account, req->caller.device);
		res->registration.issued_ms = seen_ms; /* a query has no time of its own */
	}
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
