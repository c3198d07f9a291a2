/* The contact service (contact.h): contact lists, blocking and privacy settings.
 *
 * Every send checks the recipient's contacts, so they are kept sorted in a single row. The
 * profile and the account state are handled in encrypted_state.c.
 *
 * The row is a header of CONTACTS_ROW bytes, followed by entries of (account u64, flags u32). The
 * list and the settings each have a version, which a change can require (as with If-Match).
 * An account without the row accepts every sender (SETTING_OPEN). */
#include "services/contact/contact_fsm.h"
#include "base/assert.h"
#include "services/account/account_fsm.h"
#include "services/contact/encrypted_state.h"
#include "services/contact/invitation.h"
#include "services/events.h"

static uint8_t *get_contacts_row(struct fsm *m, uint64_t account, uint32_t *len)
{
	return row_get_id(m->store, T_CONTACTS, account, len);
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

uint8_t *contact_ensure_row(struct fsm *m, uint64_t account, uint32_t *len)
{
	uint8_t *row = get_contacts_row(m, account, len);

	if (row)
		return row;
	row = account_get_row(m, account);
	put_u32(row + A_FLAGS, get_u32(row + A_FLAGS) | ACCOUNT_HAS_CONTACTS);
	row_dirty(m->store, row);
	*len = CONTACTS_ROW + 4 * CONTACT_SIZE;
	row = row_put_id(m->store, T_CONTACTS, account, *len);
	put_u64(row + CR_VERSION, 1);
	put_u64(row + CR_SETTINGS_VERSION, 1);
	return row;
}

/* Sets the flags of `other`. Flags of 0 remove the entry. */
static int set_contact_flags(struct fsm *m, uint64_t account, uint64_t other, uint32_t flags)
{
	uint32_t len, count, accepted, i;
	uint8_t *row = contact_ensure_row(m, account, &len), *entry;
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
			row = row_put_id(m->store, T_CONTACTS, account,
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
	uint8_t *row = contact_ensure_row(m, account, &len);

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
	uint32_t len;

	if (!get_contacts_row(m, account, &len))
		return; /* no profile or state exists without this row */
	encrypted_state_clear(m, account);
	row_del_id(m->store, T_CONTACTS, account);
	row_del_id(m->store, T_PROFILE, account);
	row_del_id(m->store, T_ACCOUNT_STATE, account);
}

OP_HANDLER(contact_auto_accept)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, req->caller.account, &len);

	if (req->other == req->caller.account)
		return ST_BAD_REQUEST;
	if (!row)
		return ST_NOT_FOUND;
	if (contact_flags(row, req->other)) {
		res->dup = true; /* sending does not unblock the recipient */
		return ST_OK;
	}
	return set_contact_flags(m, req->caller.account, req->other, CONTACT_ACCEPTED);
}

OP_HANDLER(contact_set)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, req->caller.account, &len);
	int st = ST_OK;

	if (req->other == req->caller.account)
		return ST_BAD_REQUEST;
	res->version = row ? get_u64(row + CR_VERSION) : 0;
	if ((row ? contact_flags(row, req->other) : 0) == req->flags)
		res->dup = true; /* a retry must not fail the version check */
	else if (!contact_version_matches(req->expect, res->version, row != NULL))
		return ST_IF_MATCH;
	else
		st = set_contact_flags(m, req->caller.account, req->other, req->flags);
	row = get_contacts_row(m, req->caller.account, &len);
	res->version = row ? get_u64(row + CR_VERSION) : 0;
	return st;
}

OP_HANDLER(contact_set_settings)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, req->caller.account, &len);

	res->version = row ? get_u64(row + CR_SETTINGS_VERSION) : 0;
	if (row && get_u32(row + CR_SETTINGS) == req->settings)
		return ST_OK;
	if (!contact_version_matches(req->expect, res->version, row != NULL))
		return ST_IF_MATCH;
	row = contact_ensure_row(m, req->caller.account, &len);
	res->version = get_u64(row + CR_SETTINGS_VERSION) + 1;
	put_u32(row + CR_SETTINGS, req->settings);
	put_u64(row + CR_SETTINGS_VERSION, res->version);
	fsm_raise(m, EVENT_PRESENCE, req->caller.account);
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(contact_mark_seen)
{
	uint32_t len;
	uint8_t *row = get_contacts_row(m, req->caller.account, &len);

	if (!row)
		return ST_NOT_FOUND;
	put_u64(row + CR_SEEN, get_u32(row + CR_SETTINGS) & SETTING_HIDE_PRESENCE ? 0 : m->time_ms);
	fsm_raise(m, EVENT_PRESENCE, req->caller.account);
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(contact_get_settings)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, req->caller.account, &len);

	res->version = row ? get_u64(row + CR_SETTINGS_VERSION) : 0;
	res->settings = row ? get_u32(row + CR_SETTINGS) : SETTING_OPEN;
	return ST_OK;
}

OP_HANDLER(contact_get_all)
{
	uint32_t len;
	const uint8_t *row = get_contacts_row(m, req->caller.account, &len);

	if (row) {
		res->version = get_u64(row + CR_VERSION);
		res->contacts = bytes_of(row + CONTACTS_ROW,
					 get_u32(row + CR_COUNT) * CONTACT_SIZE);
	}
	return ST_OK;
}

OP_HANDLER(contact_may_add)
{
	if (!account_exists(m, req->account) || contact_is_blocked(m, req->account, req->requester))
		return ST_NOT_FOUND; /* do not reveal a block */
	return ST_OK;
}

OP_HANDLER(contact_answer_invitation)
{
	return invitation_resolve(m, req->caller.account, req->group, req->accept);
}

OP_HANDLER(contact_get_invitations)
{
	invitation_list(m, req->caller.account, &ctx->scratch);
	res->invitations = buf_bytes(&ctx->scratch);
	return ST_OK;
}

#define TABLE "services/contact/contact.tbl"
#include "services/operation_define.inc"

const struct service_ops contact_service = {
	.operations = operations,
	.account_erased = on_account_erased,
};
