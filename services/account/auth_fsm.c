/* The authentication service (auth.h). This file dispatches its commands, and applies those
 * that run in an account's shard: registration, the registration lock, token refresh and device
 * linking. */
#include "services/account/auth_impl.h"
#include "base/assert.h"
#include "services/chat/group.h"
#include "consensus/cluster/feature.h"
#include "services/keys/keys_impl.h"

#define DAY_MS 86400000ull

static uint8_t *auth_row(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	return row_get(m->store, T_AUTH, &key, 8, &len);
}

/* Creates the row if needed. An existing row keeps its optional fields. */
static uint8_t *ensure_auth_row(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = auth_row(m, account);

	return row ? row : row_put(m->store, T_AUTH, &key, 8, AUTH_ROW);
}

static uint8_t *credentials_row(struct machine *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];
	uint32_t len;

	machine_device_key(key, account, device);
	return row_get(m->store, T_AUTH_DEVICE, key, 12, &len);
}

static void store_credentials(struct machine *m, uint64_t account, uint32_t device,
			      const struct auth *a, const uint8_t link_id[16])
{
	uint8_t key[12], *row;

	machine_device_key(key, account, device);
	row = row_put(m->store, T_AUTH_DEVICE, key, 12, AUTH_DEVICE_ROW);
	memcpy(row + DR_KEY, a->key, 32);
	memcpy(row + DR_REFRESH, a->refresh, 32);
	memcpy(row + DR_OFFER, link_id, 16);
}

static void on_device_removed(struct machine *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];

	machine_device_key(key, account, device);
	row_del(m->store, T_AUTH_DEVICE, key, 12);
}

static void on_account_erased(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);

	row_del(m->store, T_AUTH, &key, 8);
	row_del(m->store, T_DISCOVERY_LIMIT, &key, 8);
	if (m->level >= FEATURE_ISOLATION)
		row_del(m->store, T_INBOX_START, &key, 8);
}

uint64_t machine_auth_since(struct machine *m, uint64_t account, uint64_t *last_n)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_INBOX_START, &key, 8, &len);

	if (row) {
		*last_n = get_u64(row);
		return UINT64_MAX;
	}
	/* Older registrations recorded only a time, which may be wrong. It must never hide
	 * an unacknowledged record. */
	row = machine_account(m, account);
	*last_n = row ? get_u64(row + A_FLOOR) : 0;
	row = auth_row(m, account);
	row = row ? machine_device_row(m, account, get_u32(row + AR_DEVICE)) : NULL;
	return row ? get_u64(row + D_CREATED) : 0;
}

static uint32_t active_device_epoch(struct machine *m, uint64_t account, uint32_t device)
{
	struct result r = { 0 };

	return machine_device(m, account, device, &r) ? r.epoch : 0;
}

/* Returns how long the account is known to have been unused, in milliseconds. */
static uint64_t account_idle_ms(struct machine *m, uint8_t *row)
{
	uint64_t seen_ms = get_u64(row + AR_SEEN);

	if (m->level < FEATURE_ISOLATION)
		return m->time_ms - seen_ms;
	if (machine_deadline(m, seen_ms, 0) != seen_ms) {
		/* The last use has a wrong date, so the idle period starts now. */
		put_u64(row + AR_SEEN, m->time_ms);
		row_dirty(m->store, row);
	}
	return m->expiry_ms > seen_ms ? m->expiry_ms - seen_ms : 0;
}

/* Checks the registration lock, limiting the rate of PIN attempts. Returns ST_OK, ST_RATE or
 * ST_LOCKED. */
static int check_registration_lock(struct machine *m, uint8_t *row, const struct auth *a,
				   struct result *r)
{
	uint64_t full_ms, idle = account_idle_ms(m, row);

	if (auth_is_zero(row + AR_LOCK, 32) || idle >= AUTH_LOCK_IDLE_MS)
		return ST_OK;
	r->n = AUTH_LOCK_IDLE_MS - idle;
	if (!auth_is_zero(a->proof, 32)) {
		full_ms = machine_deadline(m, get_u64(row + AR_LOCK_TAT), DAY_MS);
		idle = auth_permit(&full_ms, m->time_ms, AUTH_LOCK_TRIES, DAY_MS / AUTH_LOCK_TRIES);
		if (idle) {
			r->n = idle;
			return ST_RATE;
		}
		if (auth_same(row + AR_LOCK, a->proof, 32)) {
			r->n = 0;
			return ST_OK;
		}
		put_u64(row + AR_LOCK_TAT, full_ms);
		row_dirty(m->store, row);
	}
	machine_reply(m, r, row + AR_SALT, 16);
	return ST_LOCKED;
}

/* Handles a retried registration by returning the device that the first attempt created. */
static int repeat_registration(struct machine *m, uint64_t account, const uint8_t *row,
			       const struct auth *a, struct result *r)
{
	uint32_t device = get_u32(row + AR_DEVICE);
	bool same = auth_same(row + AR_IDENTITY, a->identity, 32);
	const uint8_t *d = credentials_row(m, account, device);

	if (!d || !same || !auth_same(d + DR_KEY, a->key, 32))
		return ST_EXISTS;
	r->dup = true;
	r->device = device;
	r->epoch = active_device_epoch(m, account, device);
	return ST_OK;
}

static void remove_all_devices(struct machine *m, uint64_t account)
{
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++) {
		uint32_t d = get_u32(machine_account(m, account) + A_DEVICES + 4 * i);

		if (d)
			AZ(machine_remove_device(m, account, d));
	}
}

_Static_assert(DEVICES_MAX + 1 <= COMMAND_RECORDS_MAX,
	       "a registration appends one record per removed device, and the demotion");

static void demote_in_groups(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	struct record *rec = machine_groups_tell(m, account, machine_list_epoch(m, account) + 1);
	uint8_t *row;

	if (!rec)
		return;
	rec->msg_flags |= CHAT_FLAG_REREGISTERED;
	row = row_put(m->store, T_AUTH, &key, 8, AUTH_ROW_DEMOTED);
	put_u64(row + AR_DEMOTION, rec->offset);
}

bool machine_auth_demotion_pending(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account), delivered, end;
	const uint8_t *row;
	uint32_t len;

	if (!machine_fanout(m, &delivered, &end))
		return false;
	row = row_get(m->store, T_AUTH, &key, 8, &len);
	return row && len >= AUTH_ROW_DEMOTED && get_u64(row + AR_DEMOTION) >= delivered;
}

static int apply_register(struct machine *m, uint64_t account, const struct auth *a,
			  struct result *r)
{
	static const uint8_t no_link_id[16];
	uint64_t key = __builtin_bswap64(account), end;
	bool lock_expired = false, without_pin = false;
	uint8_t *row, *d;
	int st;

	if (auth_is_zero(a->key, 32) || auth_is_zero(a->refresh, 32) || !a->n)
		return ST_BAD_REQUEST;
	d = machine_account(m, account);
	if (d && get_u32(d + A_FLAGS) & ACCOUNT_ERASED)
		return ST_GONE;
	row = auth_row(m, account);
	/* The account has changed its number, and the old number has not been released yet. */
	if (row && !auth_same(row + AR_TAG, a->tag, 16))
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
			      !auth_same(row + AR_LOCK, a->proof, 32);
		lock_expired = account_idle_ms(m, row) >= AUTH_LOCK_IDLE_MS;
	}
	if (!machine_account(m, account))
		AZ(machine_add_account(m, account));
	remove_all_devices(m, account);
	AZ(machine_add_device(m, account, r));
	end = machine_inbox_end(m, account);
	if (m->level >= FEATURE_ISOLATION)
		put_u64(row_put(m->store, T_INBOX_START, &key, 8, 8), end);
	d = machine_device_row(m, account, r->device);
	put_u64(d + D_CURSOR, end);
	row_dirty(m->store, d);
	machine_floor(m, account);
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
	if (without_pin && m->level >= FEATURE_ISOLATION)
		demote_in_groups(m, account);
	machine_contact_registered(m, account);
	return ST_OK;
}

/* Returns ST_OK if the command comes from the primary device, with its current epoch. */
static int check_primary_device(struct machine *m, const struct cmd *c, const struct auth *a)
{
	const uint8_t *d;

	if (!a->n || active_device_epoch(m, c->account, c->device) != a->n)
		return ST_DEVICE_REMOVED;
	d = credentials_row(m, c->account, c->device);
	return d && !auth_is_zero(d + DR_OFFER, 16) ? ST_FORBIDDEN : ST_OK;
}

static int apply_lock(struct machine *m, const struct cmd *c, const struct auth *a)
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
	put_u64(row + AR_LOCK_TAT, 0);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Also assigns the first number of an account that an operator created. */
static int apply_change_number(struct machine *m, const struct cmd *c, const struct auth *a)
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

/* The daily limit prevents an account from enumerating all registered phone numbers. */
static int apply_charge_lookups(struct machine *m, const struct cmd *c, const struct auth *a,
				struct result *r)
{
	uint64_t key = __builtin_bswap64(c->account), full_ms;
	uint32_t len;
	uint8_t *row;

	if (!a->n || active_device_epoch(m, c->account, c->device) != a->n)
		return ST_DEVICE_REMOVED;
	if (!a->m || a->m > AUTH_SEEKS)
		return ST_BAD_REQUEST;
	row = row_get(m->store, T_DISCOVERY_LIMIT, &key, 8, &len);
	full_ms = row ? machine_deadline(m, get_u64(row), DAY_MS) : 0;
	r->n = auth_permits(&full_ms, m->time_ms, AUTH_SEEKS, DAY_MS / AUTH_SEEKS, a->m);
	if (r->n)
		return ST_RATE;
	if (!row)
		row = row_put(m->store, T_DISCOVERY_LIMIT, &key, 8, 8);
	put_u64(row, full_ms);
	row_dirty(m->store, row);
	return ST_OK;
}

static void record_activity(struct machine *m, uint64_t account)
{
	uint8_t *row = auth_row(m, account);

	if (row) {
		put_u64(row + AR_SEEN, m->time_ms);
		row_dirty(m->store, row);
	}
}

/* Rotates the refresh token. Reuse of an old token means that two parties hold it. The server
 * cannot determine which is legitimate, so it removes the device (RFC 9700, section 4.14). */
static int apply_refresh(struct machine *m, const struct cmd *c, const struct auth *a,
			 struct result *r)
{
	uint8_t *d;

	r->epoch = active_device_epoch(m, c->account, c->device);
	/* Fetched last, because other lookups invalidate it. */
	d = credentials_row(m, c->account, c->device);
	if (!d || !r->epoch)
		return ST_DEVICE_REMOVED;
	if (auth_same(d + DR_REFRESH, a->proof, 32)) {
		r->dup = true; /* a retry after a lost response */
	} else if (auth_same(d + DR_REFRESH, a->refresh, 32)) {
		memcpy(d + DR_REFRESH, a->proof, 32);
		row_dirty(m->store, d);
	} else {
		AZ(machine_remove_device(m, c->account, c->device));
		return ST_DEVICE_REMOVED;
	}
	record_activity(m, c->account);
	return ST_OK;
}

static int apply_link(struct machine *m, const struct cmd *c, const struct auth *a,
		      struct result *r)
{
	int st = check_primary_device(m, c, a);
	unsigned i;

	if (st)
		return st;
	if (auth_is_zero(a->id, 16) || auth_is_zero(a->key, 32))
		return ST_BAD_REQUEST;
	for (i = 0; i < DEVICES_MAX; i++) {
		uint8_t *row = machine_account(m, c->account);
		uint32_t device = get_u32(row + A_DEVICES + 4 * i);

		row = device ? credentials_row(m, c->account, device) : NULL;
		if (row && auth_same(row + DR_OFFER, a->id, 16)) {
			r->dup = true;
			r->device = device;
			r->epoch = active_device_epoch(m, c->account, device);
			return ST_OK;
		}
	}
	st = machine_add_device(m, c->account, r);
	if (!st)
		store_credentials(m, c->account, r->device, a, a->id);
	return st;
}

/* Reads a field of enum signing_device_row. It is 0 before the first signed request. */
static uint64_t signing_field(struct machine *m, uint64_t account, uint32_t device,
			      enum signing_device_row field)
{
	uint8_t key[12];
	uint32_t len;
	const uint8_t *row = row_get(m->store, T_DEVICE, key,
				     machine_device_key(key, account, device), &len);

	return row && len >= SIGNING_DEVICE_ROW ? get_u64(row + field) : 0;
}

/* Compare and increment. The id distinguishes a gateway's retry from a replayed request. */
static int count_signed_request(struct machine *m, const struct cmd *c, const struct auth *a,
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
	row = row_put(m->store, T_DEVICE, key, machine_device_key(key, c->account, c->device),
		      SIGNING_DEVICE_ROW);
	put_u64(row + D_SIGNED_COUNT, ++r->n);
	put_u64(row + D_SIGNED_ID, a->m);
	row_dirty(m->store, row);
	return ST_OK;
}

/* A device that an operator created has no T_AUTH_DEVICE row. Its auth key is the one in the
 * account's signed device list. */
static void query_signer(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out)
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
	row = machine_newest_list(m, q->account, &len);
	if (row && !devlist_decode(&list, row, len, NULL))
		listed = devlist_device(&list, q->device);
	if (listed)
		buf_put(out, listed->auth, SIGN_PUBLIC_LEN);
}

bool machine_auth_endorses(struct machine *m, const struct devlist *list)
{
	const uint8_t *row = auth_row(m, list->account);
	uint32_t device = row ? get_u32(row + AR_DEVICE) : 0;
	const struct devlist_device *listed = devlist_device(list, device);

	if (!device || auth_same(row + AR_IDENTITY, list->aik, SIGN_PUBLIC_LEN) ||
	    (listed && auth_same(row + AR_IDENTITY, listed->identity, SIGN_PUBLIC_LEN)))
		return true;
	return !active_device_epoch(m, list->account, device);
}

static int apply_command(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct auth a;
	bool by_tag, by_id;

	(void)nonce;
	(void)e;
	if (!auth_decode(&a, c->bytes, c->bytes_len) || !c->account) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	by_tag = auth_of_number(a.op);
	by_id = a.op >= AUTH_OFFER && a.op <= AUTH_SEAL;
	if ((by_tag && c->account != auth_number_home(a.tag)) ||
	    (by_id && c->account != auth_home(a.id))) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	switch (a.op) {
	case AUTH_CODE:
		auth_code(m, &a, r);
		break;
	case AUTH_CHECK:
		auth_check(m, &a, r);
		break;
	case AUTH_CLAIM:
		auth_claim(m, &a, r);
		break;
	case AUTH_RELEASE:
		auth_release(m, &a, r);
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
	case AUTH_OFFER:
		auth_offer(m, &a, r);
		break;
	case AUTH_TAKE:
		auth_take(m, &a, r);
		break;
	case AUTH_SEAL:
		auth_seal(m, &a, r);
		break;
	case AUTH_MOVE:
		r->status = apply_change_number(m, c, &a);
		break;
	case AUTH_SEEK:
		r->status = apply_charge_lookups(m, c, &a, r);
		break;
	case AUTH_SHOW:
		auth_show(m, &a, r);
		break;
	case AUTH_SIGNED:
		r->status = count_signed_request(m, c, &a, r);
		break;
	case AUTH_OPS:
		r->status = ST_BAD_REQUEST;
	}
	return 0;
}

static void query_device(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out)
{
	const uint8_t *d = credentials_row(m, q->account, q->device);
	uint32_t linked;

	if (!d) {
		r->status = ST_NOT_FOUND;
		return;
	}
	linked = !auth_is_zero(d + DR_OFFER, 16);
	buf_put(out, d + DR_KEY, 32);
	buf_u32(out, active_device_epoch(m, q->account, q->device));
	buf_u32(out, linked);
}

static void query_account(struct machine *m, const struct query *q, struct result *r,
			  struct buf *out)
{
	uint8_t *p = buf_extend(out, AUTH_ACCOUNT_ANSWER);
	const uint8_t *row = machine_account(m, q->account);

	memset(p, 0, AUTH_ACCOUNT_ANSWER);
	if (!row || get_u32(row + A_FLAGS) & ACCOUNT_ERASED) {
		buf_clear(out);
		r->status = ST_NOT_FOUND;
		return;
	}
	put_u32(p + AA_EPOCH, active_device_epoch(m, q->account, q->device));
	row = credentials_row(m, q->account, q->device);
	put_u32(p + AA_LINKED, row && !auth_is_zero(row + DR_OFFER, 16));
	row = auth_row(m, q->account);
	if (row) {
		memcpy(p + AA_TAG, row + AR_TAG, 16);
		memcpy(p + AA_IDENTITY, row + AR_IDENTITY, 32);
		put_u32(p + AA_LOCK, !auth_is_zero(row + AR_LOCK, 32));
	}
}

static int execute_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e)
{
	const uint8_t *row;
	uint32_t len;

	(void)e;
	switch (q->key_len ? q->key[0] : 0) {
	case AUTH_ASK_DEVICE:
		query_device(m, q, r, out);
		break;
	case AUTH_ASK_ACCOUNT:
		query_account(m, q, r, out);
		break;
	case AUTH_ASK_SIGNER:
		query_signer(m, q, r, out);
		break;
	case AUTH_ASK_OFFER:
		row = q->key_len == 17 ? row_get(m->store, T_LINK_REQUEST, q->key + 1, 16, &len) :
					 NULL;
		if (row)
			buf_put(out, row, len);
		else
			r->status = ST_NOT_FOUND;
		break;
	case AUTH_ASK_BUCKET:
		r->status = auth_find_ask(m, q, out);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	r->n_records = out->len > 0;
	return 0;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	cost->needs_space = auth_adds(c->bytes, c->bytes_len);
}

const struct service_ops auth_service = {
	.type = CMD_AUTH,
	.apply = apply_command,
	.query = execute_query,
	.device_removed = on_device_removed,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
};
