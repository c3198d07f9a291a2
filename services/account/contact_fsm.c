/* The contact service (contact.h): contact lists, blocking and privacy settings.
 *
 * Every send checks the recipient's contacts, so they are kept sorted in a single row. The
 * profile and the account state are handled in encrypted_state.c.
 *
 * The row is a header of CONTACTS_ROW bytes, followed by entries of (account u64, flags u32). The
 * list and the settings each have a version, which a change can require (as with If-Match) and
 * which r->n returns. An account without the row accepts every sender (SETTING_OPEN). */
#include "services/account/contact_impl.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "services/account/quota_fsm.h"
#include "services/events.h"

static uint8_t *get_contacts_row(struct fsm *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	return row_get(m->store, T_CONTACTS, &key, 8, len);
}

/* Returns the index at which `other` is stored or would be inserted. */
static uint32_t search_contacts(const uint8_t *row, uint64_t other, bool *found)
{
	uint32_t low = 0, high = get_u32(row + CR_COUNT);

	while (low < high) {
		uint32_t mid = (low + high) / 2;
		uint64_t account = get_u64(row + CONTACTS_ROW + mid * CONTACT_SIZE);

		if (account == other) {
			*found = true;
			return mid;
		}
		if (account < other)
			low = mid + 1;
		else
			high = mid;
	}
	*found = false;
	return low;
}

static uint32_t contact_flags(const uint8_t *row, uint64_t other)
{
	bool found;
	uint32_t i = search_contacts(row, other, &found);

	return found ? get_u32(row + CONTACTS_ROW + i * CONTACT_SIZE + 8) : 0;
}

bool contact_is_blocked(struct fsm *m, uint64_t account, uint64_t other)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, account, &len);

	return row && contact_flags(row, other) & CONTACT_BLOCKED;
}

/* Returns the CONTACT_* flags that `account` has set for `other`. Also returns the settings of
 * `account` and its last-seen time, in Unix milliseconds or 0. */
uint32_t contact_lookup(struct fsm *m, uint64_t account, uint64_t other, uint32_t *settings,
			uint64_t *seen_ms)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, account, &len);

	*settings = row ? get_u32(row + CR_SETTINGS) : SETTING_OPEN;
	*seen_ms = row ? get_u64(row + CR_SEEN) : 0;
	return row ? contact_flags(row, other) : 0;
}

static uint8_t *ensure_contacts_row(struct fsm *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = get_contacts_row(m, account, len);

	if (row)
		return row;
	row = account_get_row(m, account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_HAS_CONTACTS);
	row_dirty(m->store, row);
	*len = CONTACTS_ROW + 4 * CONTACT_SIZE;
	row = row_put(m->store, T_CONTACTS, &key, 8, *len);
	put_u64(row + CR_VERSION, 1);
	put_u64(row + CR_SETTINGS_VERSION, 1);
	return row;
}

/* Sets the flags of `other`. Flags of 0 remove the entry. */
static int set_contact_flags(struct fsm *m, uint64_t account, uint64_t other, uint32_t flags)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len, count, accepted, i;
	uint8_t *row = ensure_contacts_row(m, account, &len), *entry;
	bool found;

	count = get_u32(row + CR_COUNT);
	accepted = get_u32(row + CR_ACCEPTED);
	i = search_contacts(row, other, &found);
	entry = row + CONTACTS_ROW + i * CONTACT_SIZE;
	if (found && get_u32(entry + 8) & CONTACT_ACCEPTED)
		accepted--;
	if (flags & CONTACT_ACCEPTED)
		accepted++;
	if (flags && ((!found && count == CONTACTS_MAX) ||
		      (flags & CONTACT_ACCEPTED && accepted > CONTACTS_ACCEPTED_MAX)))
		return ST_CONTACTS_FULL;
	if (!found && flags) {
		if (CONTACTS_ROW + (count + 1) * CONTACT_SIZE > len) {
			len = count * 2 < CONTACTS_MAX ? count * 2 : CONTACTS_MAX;
			row = row_put(m->store, T_CONTACTS, &key, 8,
				      CONTACTS_ROW + len * CONTACT_SIZE);
			entry = row + CONTACTS_ROW + i * CONTACT_SIZE;
		}
		memmove(entry + CONTACT_SIZE, entry, (count - i) * CONTACT_SIZE);
		put_u64(entry, other);
		count++;
	} else if (found && !flags) {
		count--;
		memmove(entry, entry + CONTACT_SIZE, (count - i) * CONTACT_SIZE);
	}
	if (flags)
		put_u32(entry + 8, flags);
	put_u32(row + CR_COUNT, count);
	put_u32(row + CR_ACCEPTED, accepted);
	fsm_raise(m, EVENT_PRESENCE, account);
	put_u64(row + CR_VERSION, get_u64(row + CR_VERSION) + 1);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Runs after a registration. The phone number may have a new owner, so accepted contacts, the
 * profile and the state are dropped. Blocks are kept, because usually the same person has
 * registered a new phone. */
void contact_reset_account(struct fsm *m, uint64_t account)
{
	uint32_t len, i, kept = 0, count;
	uint8_t *row = ensure_contacts_row(m, account, &len);

	count = get_u32(row + CR_COUNT);
	for (i = 0; i < count; i++) {
		uint8_t *entry = row + CONTACTS_ROW + i * CONTACT_SIZE;

		if (get_u32(entry + 8) & CONTACT_BLOCKED) {
			memmove(row + CONTACTS_ROW + kept * CONTACT_SIZE, entry, CONTACT_SIZE);
			put_u32(row + CONTACTS_ROW + kept++ * CONTACT_SIZE + 8, CONTACT_BLOCKED);
		}
	}
	put_u32(row + CR_COUNT, kept);
	put_u32(row + CR_ACCEPTED, 0);
	put_u64(row + CR_SEEN, 0);
	fsm_raise(m, EVENT_PRESENCE, account);
	put_u64(row + CR_VERSION, get_u64(row + CR_VERSION) + (count > 0));
	row_dirty(m->store, row);
	encrypted_state_clear(m, account);
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	if (!get_contacts_row(m, account, &len))
		return; /* no profile or state exists without this row */
	encrypted_state_clear(m, account);
	row_del(m->store, T_CONTACTS, &key, 8);
	row_del(m->store, T_PROFILE, &key, 8);
	row_del(m->store, T_ACCOUNT_STATE, &key, 8);
}

/* Accepts request->other as a contact because the account sends a message to it. */
static int apply_auto_accept(struct fsm *m, const struct cmd *c, const struct contact_cmd *request,
			     struct result *r)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	if (contact_flags(row, request->other)) {
		r->dup = true; /* sending does not unblock the recipient */
		return ST_OK;
	}
	return set_contact_flags(m, c->account, request->other, CONTACT_ACCEPTED);
}

static int apply_set(struct fsm *m, const struct cmd *c, const struct contact_cmd *request,
		     struct result *r)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, c->account, &len);
	int st = ST_OK;

	if (request->flags & ~(CONTACT_ACCEPTED | CONTACT_BLOCKED))
		return ST_BAD_REQUEST;
	r->n = row ? get_u64(row + CR_VERSION) : 0;
	if ((row ? contact_flags(row, request->other) : 0) == request->flags)
		r->dup = true; /* a retry must not fail the version check */
	else if (!contact_version_matches(request, r->n, row != NULL))
		return ST_IF_MATCH;
	else
		st = set_contact_flags(m, c->account, request->other, request->flags);
	row = get_contacts_row(m, c->account, &len);
	r->n = row ? get_u64(row + CR_VERSION) : 0;
	return st;
}

static int apply_settings(struct fsm *m, const struct cmd *c, const struct contact_cmd *request,
			  struct result *r)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, c->account, &len);

	r->n = row ? get_u64(row + CR_SETTINGS_VERSION) : 0;
	if (row && get_u32(row + CR_SETTINGS) == request->flags) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_version_matches(request, r->n, row != NULL))
		return ST_IF_MATCH;
	row = ensure_contacts_row(m, c->account, &len);
	r->n = get_u64(row + CR_SETTINGS_VERSION) + 1;
	put_u32(row + CR_SETTINGS, request->flags);
	put_u64(row + CR_SETTINGS_VERSION, r->n);
	fsm_raise(m, EVENT_PRESENCE, c->account);
	row_dirty(m->store, row);
	return ST_OK;
}

/* No time is stored for an account that hides its presence. */
static int apply_seen(struct fsm *m, const struct cmd *c)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, c->account, &len);

	if (!row)
		return ST_NOT_FOUND;
	put_u64(row + CR_SEEN, get_u32(row + CR_SETTINGS) & SETTING_HIDE_PRESENCE ? 0 : m->time_ms);
	fsm_raise(m, EVENT_PRESENCE, c->account);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Returns true if the device is active and its access token, which carries `epoch`, is not
 * revoked. */
static int device_has_epoch(struct fsm *m, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct result r = { 0 };

	return account_get_row(m, account) && account_device_active(m, account, device, &r) &&
	       r.epoch == epoch;
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct contact_cmd request;
	uint32_t len;
	int st = ST_BAD_REQUEST;

	(void)nonce;
	(void)e;
	if (!contact_decode(&request, c->bytes, c->bytes_len) ||
	    (request.op <= CONTACT_SET && (!request.other || request.other == c->account))) {
		r->status = st;
		return 0;
	}
	if (!device_has_epoch(m, c->account, c->device, request.epoch)) {
		r->status = ST_DEVICE_REMOVED;
		return 0;
	}
	switch (request.op) {
	case CONTACT_AUTO_ACCEPT:
		st = apply_auto_accept(m, c, &request, r);
		break;
	case CONTACT_SET:
		st = apply_set(m, c, &request, r);
		break;
	case CONTACT_SETTINGS:
		st = apply_settings(m, c, &request, r);
		break;
	case CONTACT_SEEN:
		st = apply_seen(m, c);
		break;
	case CONTACT_PROFILE:
	case CONTACT_PART:
	case CONTACT_STATE:
		st = encrypted_state_apply(m, c->account, &request, r);
		if (!st) /* on_account_erased() relies on this row */
			ensure_contacts_row(m, c->account, &len);
		break;
	case CONTACT_INVITATION:
		st = invitation_resolve(m, c->account, request.other,
					request.flags & CONTACT_ACCEPTED);
		break;
	case CONTACT_OPS:
		break;
	}
	r->status = st;
	return 0;
}

static void query_contacts(struct fsm *m, const struct query *q, struct buf *out)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, q->account, &len);

	if (q->key[0] == CONTACT_QUERY_SETTINGS) {
		buf_u64(out, row ? get_u64(row + CR_SETTINGS_VERSION) : 0);
		buf_u32(out, row ? get_u32(row + CR_SETTINGS) : SETTING_OPEN);
		return;
	}
	buf_u64(out, row ? get_u64(row + CR_VERSION) : 0);
	if (row)
		buf_put(out, row + CONTACTS_ROW, get_u32(row + CR_COUNT) * CONTACT_SIZE);
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	uint8_t *account = account_get_row(m, q->account);
	uint8_t kind = q->key_len ? q->key[0] : 0;

	(void)e;
	if (!account || get_u32(account + A_FLAGS) & ACCOUNT_ERASED) {
		r->status = ST_NOT_FOUND;
		return 0;
	}
	if ((kind == CONTACT_QUERY_PROFILE || kind == CONTACT_QUERY_ADD) && q->key_len == 9) {
		uint64_t requester = get_be64(q->key + 1);

		if (contact_is_blocked(m, q->account, requester))
			r->status = ST_NOT_FOUND; /* do not reveal the block */
		else if (kind == CONTACT_QUERY_PROFILE)
			r->status = encrypted_state_read_profile(m, q->account, out);
	} else if (!account_device_active(m, q->account, q->device, r)) {
		r->status = ST_DEVICE_REMOVED;
	} else if ((kind == CONTACT_QUERY_ALL || kind == CONTACT_QUERY_SETTINGS) &&
		   q->key_len == 1) {
		query_contacts(m, q, out);
	} else if (kind == CONTACT_QUERY_INVITATIONS && q->key_len == 1) {
		invitation_list(m, q->account, out);
	} else if (kind == CONTACT_QUERY_STATE && q->key_len == 2) {
		r->status = encrypted_state_read_part(m, q->account, q->key[1], out);
	} else {
		r->status = ST_BAD_REQUEST;
	}
	r->n_records = out->len > 0;
	return 0;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	cost->needs_space = contact_needs_space(c->bytes, c->bytes_len);
}

const struct service_ops contact_service = {
	.type = CMD_CONTACT,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = service_allows_all,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
};
