/* The authentication service (auth.h). This file dispatches its commands, and applies those
 * that run in an account's shard: registration, the registration lock, token refresh and device
 * linking.
 *
 * A tag is the pseudonym under which a phone number is stored. Each claim of a verified number has
 * a higher generation (AR_GEN), which orders registrations. The registration lock is a PIN that a
 * later registration must present. The primary device is the one that was not added by linking. A
 * device epoch is the counter in a device's access token, and changes on revocation.
 *
 * The meaning of the arguments a->n and a->m depends on the operation; see each handler. Rate
 * limits are token buckets, stored as the time at which they are full again (full_ms).
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/account/auth_impl.h"
#include "base/assert.h"
#include "services/chat/group.h"
#include "services/keys/keys_impl.h"

#define DAY_MS 86400000ull

static uint8_t *auth_row(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	return row_get(m->store, T_REGISTRATION, &key, 8, &len);
}

/* Creates the row if needed. An existing row keeps its optional fields. */
static uint8_t *ensure_auth_row(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = auth_row(m, account);

	return row ? row : row_put(m->store, T_REGISTRATION, &key, 8, AUTH_ROW);
}

static uint8_t *credentials_row(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];
	uint32_t len;

	account_device_key(key, account, device);
	return row_get(m->store, T_DEVICE_CREDENTIALS, key, 12, &len);
}

static void store_credentials(struct fsm *m, uint64_t account, uint32_t device,
			      const struct auth_cmd *a, const uint8_t link_id[16])
{
	uint8_t key[12], *row;

	account_device_key(key, account, device);
	row = row_put(m->store, T_DEVICE_CREDENTIALS, key, 12, AUTH_DEVICE_ROW);
	memcpy(row + DR_KEY, a->key, 32);
	memcpy(row + DR_REFRESH, a->refresh, 32);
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
	uint64_t key = __builtin_bswap64(account);

	row_del(m->store, T_REGISTRATION, &key, 8);
	row_del(m->store, T_DISCOVERY_LIMIT, &key, 8);
	row_del(m->store, T_INBOX_START, &key, 8);
}

uint64_t auth_previous_owner_end(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_INBOX_START, &key, 8, &len);

	return row ? get_u64(row) : 0;
}

/* Returns the device's epoch, or 0 if the device is unknown or removed. */
static uint32_t active_device_epoch(struct fsm *m, uint64_t account, uint32_t device)
{
	struct result r = { 0 };

	return account_device_active(m, account, device, &r) ? r.epoch : 0;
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
 * Returns ST_OK, ST_RATE (r->n is the wait in ms) or ST_LOCKED (r->n is the ms until the lock
 * expires, and the result's data is the PIN's salt). */
static int check_registration_lock(struct fsm *m, uint8_t *row, const struct auth_cmd *a,
				   struct result *r)
{
	uint64_t full_ms, wait_ms, idle_ms = account_idle_ms(m, row);

	if (auth_is_zero(row + AR_LOCK, 32) || idle_ms >= AUTH_LOCK_IDLE_MS)
		return ST_OK;
	r->n = AUTH_LOCK_IDLE_MS - idle_ms;
	if (!auth_is_zero(a->proof, 32)) {
		full_ms = fsm_checked_deadline(m, get_u64(row + AR_LOCK_FULL_MS), DAY_MS);
		wait_ms = auth_bucket_take_one(&full_ms, m->time_ms, AUTH_LOCK_TRIES,
					       DAY_MS / AUTH_LOCK_TRIES);
		if (wait_ms) {
			r->n = wait_ms;
			return ST_RATE;
		}
		if (auth_equal(row + AR_LOCK, a->proof, 32)) {
			r->n = 0;
			return ST_OK;
		}
		put_u64(row + AR_LOCK_FULL_MS, full_ms);
		row_dirty(m->store, row);
	}
	service_reply(m, r, row + AR_SALT, 16);
	return ST_LOCKED;
}

/* Handles a retried registration by returning the device that the first attempt created. */
static int repeat_registration(struct fsm *m, uint64_t account, const uint8_t *row,
			       const struct auth_cmd *a, struct result *r)
{
	uint32_t device = get_u32(row + AR_DEVICE);
	bool same_identity = auth_equal(row + AR_IDENTITY, a->identity, 32);
	const uint8_t *credentials = credentials_row(m, account, device);

	if (!credentials || !same_identity || !auth_equal(credentials + DR_KEY, a->key, 32))
		return ST_EXISTS;
	r->dup = true;
	r->device = device;
	r->epoch = active_device_epoch(m, account, device);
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
	uint64_t key = __builtin_bswap64(account);
	struct record *rec = chat_notify_groups(m, account, device_list_epoch(m, account) + 1);
	uint8_t *row;

	if (!rec)
		return;
	rec->msg_flags |= CHAT_FLAG_REREGISTERED;
	row = row_put(m->store, T_REGISTRATION, &key, 8, AUTH_ROW_DEMOTED);
	put_u64(row + AR_DEMOTION, rec->offset);
}

/* Returns true while the notice from demote_in_groups() may not have reached all groups. */
bool auth_demotion_pending(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account), delivered, end;
	/* The previous shard delivers its notices before the slot has settled. */
	bool settling = fsm_key_state(m, account) == SLOT_SETTLING;
	const uint8_t *row;
	uint32_t len;

	if (!chat_fanout_pending(m, &delivered, &end) && !settling)
		return false;
	row = row_get(m->store, T_REGISTRATION, &key, 8, &len);
	if (!row || len < AUTH_ROW_DEMOTED)
		return false;
	return get_u64(row + AR_DEMOTION) == DEMOTED_ELSEWHERE ?
		       settling :
		       get_u64(row + AR_DEMOTION) >= delivered;
}

/* Replaces all of the account's devices with a new one, which starts at the end of the inbox. a->n
 * is the generation of the number's claim. */
static int apply_register(struct fsm *m, uint64_t account, const struct auth_cmd *a,
			  struct result *r)
{
	static const uint8_t no_link_id[16];
	uint64_t key = __builtin_bswap64(account), inbox_end;
	bool lock_expired = false, without_pin = false;
	uint8_t *row, *d;
	int st;

	if (auth_is_zero(a->key, 32) || auth_is_zero(a->refresh, 32) || !a->n)
		return ST_BAD_REQUEST;
	d = account_get_row(m, account);
	if (d && get_u32(d + A_FLAGS) & ACCOUNT_ERASED)
		return ST_GONE;
	row = auth_row(m, account);
	/* The account has changed its number, and the old number has not been released yet. */
	if (row && !auth_equal(row + AR_TAG, a->tag, 16))
		return ST_GONE;
	if (row && a->n < get_u64(row + AR_GEN))
		return ST_SUPERSEDED;
	if (row && a->n == get_u64(row + AR_GEN))
		return repeat_registration(m, account, row, a, r);
	if (row) {
		st = check_registration_lock(m, row, a, r);
		if (st)
			return st;
		without_pin = auth_is_zero(row + AR_LOCK, 32) ||
			      !auth_equal(row + AR_LOCK, a->proof, 32);
		lock_expired = account_idle_ms(m, row) >= AUTH_LOCK_IDLE_MS;
	}
	if (!account_get_row(m, account))
		AZ(account_create(m, account));
	remove_all_devices(m, account);
	AZ(account_add_device(m, account, r));
	inbox_end = account_inbox_end(m, account);
	put_u64(row_put(m->store, T_INBOX_START, &key, 8, 8), inbox_end);
	d = account_get_device_row(m, account, r->device);
	put_u64(d + D_CURSOR, inbox_end);
	row_dirty(m->store, d);
	account_update_floor(m, account);
	store_credentials(m, account, r->device, a, no_link_id);
	row = ensure_auth_row(m, account);
	memcpy(row + AR_TAG, a->tag, 16);
	memcpy(row + AR_IDENTITY, a->identity, 32);
	put_u64(row + AR_GEN, a->n);
	put_u64(row + AR_SEEN, m->time_ms);
	put_u32(row + AR_DEVICE, r->device);
	if (lock_expired)
		memset(row + AR_LOCK, 0, 32);
	row_dirty(m->store, row);
	if (without_pin)
		demote_in_groups(m, account);
	contact_reset_account(m, account);
	return ST_OK;
}

/* Returns ST_OK if the command comes from the primary device and a->n is its current epoch. */
static int check_primary_device(struct fsm *m, const struct cmd *c, const struct auth_cmd *a)
{
	const uint8_t *credentials;

	if (!a->n || active_device_epoch(m, c->account, c->device) != a->n)
		return ST_DEVICE_REMOVED;
	credentials = credentials_row(m, c->account, c->device);
	return credentials && !auth_is_zero(credentials + DR_LINK_ID, 16) ? ST_FORBIDDEN : ST_OK;
}

/* Sets the registration lock to a->proof, with the salt a->id. Zeros clear the lock. */
static int apply_lock(struct fsm *m, const struct cmd *c, const struct auth_cmd *a)
{
	int st = check_primary_device(m, c, a);
	uint8_t *row;

	if (st)
		return st;
	row = auth_row(m, c->account);
	if (!row)
		return ST_NOT_FOUND; /* the account has no phone number */
	memcpy(row + AR_SALT, a->id, 16);
	memcpy(row + AR_LOCK, a->proof, 32);
	put_u64(row + AR_LOCK_FULL_MS, 0);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Changes the account's phone number to a->tag, which was claimed with generation a->m. Also
 * assigns the first number of an account that an operator created. */
static int apply_change_number(struct fsm *m, const struct cmd *c, const struct auth_cmd *a)
{
	int st = check_primary_device(m, c, a);
	uint8_t *row;

	if (st)
		return st;
	row = ensure_auth_row(m, c->account);
	memcpy(row + AR_TAG, a->tag, 16);
	put_u64(row + AR_GEN, a->m);
	put_u64(row + AR_SEEN, m->time_ms);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Charges a->m contact discovery lookups; a->n is the device epoch. The daily limit prevents an
 * account from enumerating all registered phone numbers. */
static int apply_charge_lookups(struct fsm *m, const struct cmd *c, const struct auth_cmd *a,
				struct result *r)
{
	uint64_t key = __builtin_bswap64(c->account), full_ms;
	uint32_t len;
	uint8_t *row;

	if (!a->n || active_device_epoch(m, c->account, c->device) != a->n)
		return ST_DEVICE_REMOVED;
	if (!a->m || a->m > AUTH_LOOKUPS_PER_DAY)
		return ST_BAD_REQUEST;
	row = row_get(m->store, T_DISCOVERY_LIMIT, &key, 8, &len);
	full_ms = row ? fsm_checked_deadline(m, get_u64(row), DAY_MS) : 0;
	r->n = auth_bucket_take(&full_ms, m->time_ms, AUTH_LOOKUPS_PER_DAY,
				DAY_MS / AUTH_LOOKUPS_PER_DAY, a->m);
	if (r->n)
		return ST_RATE;
	if (!row)
		row = row_put(m->store, T_DISCOVERY_LIMIT, &key, 8, 8);
	put_u64(row, full_ms);
	row_dirty(m->store, row);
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

/* Rotates the refresh token. Reuse of an old token means that two parties hold it. The server
 * cannot determine which is legitimate, so it removes the device (RFC 9700, section 4.14).
 * a->refresh is the hash of the presented token, and a->proof is that of its successor. */
static int apply_refresh(struct fsm *m, const struct cmd *c, const struct auth_cmd *a,
			 struct result *r)
{
	uint8_t *credentials;

	r->epoch = active_device_epoch(m, c->account, c->device);
	/* Fetched last, because other lookups invalidate it. */
	credentials = credentials_row(m, c->account, c->device);
	if (!credentials || !r->epoch)
		return ST_DEVICE_REMOVED;
	if (auth_equal(credentials + DR_REFRESH, a->proof, 32)) {
		r->dup = true; /* a retry after a lost response */
	} else if (auth_equal(credentials + DR_REFRESH, a->refresh, 32)) {
		memcpy(credentials + DR_REFRESH, a->proof, 32);
		row_dirty(m->store, credentials);
	} else {
		AZ(account_remove_device(m, c->account, c->device));
		return ST_DEVICE_REMOVED;
	}
	record_activity(m, c->account);
	return ST_OK;
}

/* Adds the device of link request a->id. A retry returns the device that was already added. */
static int apply_link(struct fsm *m, const struct cmd *c, const struct auth_cmd *a,
		      struct result *r)
{
	int st = check_primary_device(m, c, a);
	unsigned i;

	if (st)
		return st;
	if (auth_is_zero(a->id, 16) || auth_is_zero(a->key, 32))
		return ST_BAD_REQUEST;
	for (i = 0; i < DEVICES_MAX; i++) {
		uint8_t *row = account_get_row(m, c->account);
		uint32_t device = get_u32(row + A_DEVICES + 4 * i);

		row = device ? credentials_row(m, c->account, device) : NULL;
		if (row && auth_equal(row + DR_LINK_ID, a->id, 16)) {
			r->dup = true;
			r->device = device;
			r->epoch = active_device_epoch(m, c->account, device);
			return ST_OK;
		}
	}
	st = account_add_device(m, c->account, r);
	if (!st)
		store_credentials(m, c->account, r->device, a, a->id);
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

/* Increments the device's signed-request counter if it equals a->n. The ID in a->m
 * distinguishes a gateway's retry from a replayed request. */
static int count_signed_request(struct fsm *m, const struct cmd *c, const struct auth_cmd *a,
				struct result *r)
{
	uint8_t key[12], *row;

	if (!a->m)
		return ST_BAD_REQUEST;
	if (!active_device_epoch(m, c->account, c->device))
		return ST_DEVICE_REMOVED;
	r->n = signing_field(m, c->account, c->device, D_SIGNED_COUNT);
	if (r->n != a->n) {
		r->dup = r->n == a->n + 1 &&
			 signing_field(m, c->account, c->device, D_SIGNED_ID) == a->m;
		return r->dup ? ST_OK : ST_CHANGED;
	}
	row = row_put(m->store, T_DEVICE, key, account_device_key(key, c->account, c->device),
		      SIGNING_DEVICE_ROW);
	put_u64(row + D_SIGNED_COUNT, ++r->n);
	put_u64(row + D_SIGNED_ID, a->m);
	row_dirty(m->store, row);
	return ST_OK;
}

/* A device that an operator created has no T_DEVICE_CREDENTIALS row. Its auth key is the one in the
 * account's signed device list. */
static void query_signer(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	const struct devlist_device *listed = NULL;
	struct devlist list;
	const uint8_t *row;
	uint32_t len;

	r->epoch = active_device_epoch(m, q->account, q->device);
	if (!r->epoch) {
		r->status = ST_DEVICE_REMOVED;
		return;
	}
	r->n = signing_field(m, q->account, q->device, D_SIGNED_COUNT);
	row = credentials_row(m, q->account, q->device);
	if (row) {
		buf_put(out, row + DR_KEY, SIGN_PUBLIC_LEN);
		return;
	}
	row = device_list_latest(m, q->account, &len);
	if (row && !devlist_decode(&list, row, len, NULL))
		listed = devlist_device(&list, q->device);
	if (listed)
		buf_put(out, listed->auth, SIGN_PUBLIC_LEN);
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
	return !active_device_epoch(m, list->account, device);
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct auth_cmd a;
	bool by_tag, by_id;

	(void)nonce;
	(void)e;
	if (!auth_decode(&a, c->bytes, c->bytes_len) || !c->account) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	by_tag = auth_is_number_op(a.op);
	by_id = a.op >= AUTH_LINK_REQUEST && a.op <= AUTH_LINK_RESPOND;
	if ((by_tag && c->account != auth_number_shard_key(a.tag)) ||
	    (by_id && c->account != auth_link_shard_key(a.id))) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	switch (a.op) {
	case AUTH_CODE:
		auth_apply_code(m, &a, r);
		break;
	case AUTH_CHECK:
		auth_apply_check(m, &a, r);
		break;
	case AUTH_CLAIM:
		auth_apply_claim(m, &a, r);
		break;
	case AUTH_RELEASE:
		auth_apply_release(m, &a, r);
		break;
	case AUTH_REGISTER:
		r->status = apply_register(m, c->account, &a, r);
		break;
	case AUTH_LOCK:
		r->status = apply_lock(m, c, &a);
		break;
	case AUTH_REFRESH:
		r->status = apply_refresh(m, c, &a, r);
		break;
	case AUTH_LINK:
		r->status = apply_link(m, c, &a, r);
		break;
	case AUTH_LINK_REQUEST:
		auth_apply_link_request(m, &a, r);
		break;
	case AUTH_LINK_CLAIM:
		auth_apply_link_claim(m, &a, r);
		break;
	case AUTH_LINK_RESPOND:
		auth_apply_link_respond(m, &a, r);
		break;
	case AUTH_CHANGE_NUMBER:
		r->status = apply_change_number(m, c, &a);
		break;
	case AUTH_CHARGE_LOOKUPS:
		r->status = apply_charge_lookups(m, c, &a, r);
		break;
	case AUTH_SET_DISCOVERABLE:
		auth_apply_set_discoverable(m, &a, r);
		break;
	case AUTH_SIGNED:
		r->status = count_signed_request(m, c, &a, r);
		break;
	case AUTH_OPS:
		r->status = ST_BAD_REQUEST;
	}
	return 0;
}

static void query_device(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	const uint8_t *credentials = credentials_row(m, q->account, q->device);
	uint32_t linked;

	if (!credentials) {
		r->status = ST_NOT_FOUND;
		return;
	}
	linked = !auth_is_zero(credentials + DR_LINK_ID, 16);
	buf_put(out, credentials + DR_KEY, 32);
	buf_u32(out, active_device_epoch(m, q->account, q->device));
	buf_u32(out, linked);
}

static void query_account(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	uint8_t *response = buf_extend(out, AUTH_ACCOUNT_RESPONSE_SIZE);
	const uint8_t *row = account_get_row(m, q->account);

	memset(response, 0, AUTH_ACCOUNT_RESPONSE_SIZE);
	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED) {
		buf_clear(out);
		r->status = ST_NOT_FOUND;
		return;
	}
	put_u32(response + AA_EPOCH, active_device_epoch(m, q->account, q->device));
	row = credentials_row(m, q->account, q->device);
	put_u32(response + AA_LINKED, row && !auth_is_zero(row + DR_LINK_ID, 16));
	row = auth_row(m, q->account);
	if (row) {
		memcpy(response + AA_TAG, row + AR_TAG, 16);
		memcpy(response + AA_IDENTITY, row + AR_IDENTITY, 32);
		put_u32(response + AA_LOCK, !auth_is_zero(row + AR_LOCK, 32));
	}
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	const uint8_t *row;
	uint32_t len;

	(void)e;
	switch (q->key_len ? q->key[0] : 0) {
	case AUTH_QUERY_DEVICE:
		query_device(m, q, r, out);
		break;
	case AUTH_QUERY_ACCOUNT:
		query_account(m, q, r, out);
		break;
	case AUTH_QUERY_SIGNER:
		query_signer(m, q, r, out);
		break;
	case AUTH_QUERY_LINK:
		row = q->key_len == 17 ? row_get(m->store, T_LINK_REQUEST, q->key + 1, 16, &len) :
					 NULL;
		if (row)
			buf_put(out, row, len);
		else
			r->status = ST_NOT_FOUND;
		break;
	case AUTH_QUERY_BUCKET:
		r->status = auth_directory_query(m, q, out);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	r->n_records = out->len > 0;
	return 0;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	cost->needs_space = auth_needs_space(c->bytes, c->bytes_len);
}

const struct service_ops auth_service = {
	.type = CMD_AUTH,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = service_allows_all,
	.device_removed = on_device_removed,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
	.tables = auth_table_rules,
};
