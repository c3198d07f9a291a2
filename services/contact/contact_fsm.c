/* The contact service (contact.h): contact lists, blocking and privacy settings.
 *
 * Every send checks the recipient's contacts, so they are kept sorted in a single row. The
 * profile and the account state are handled in encrypted_state.c.
 *
 * The list and the settings each have a version, which a change can require (as with If-Match).
 * An account without the row accepts every sender (SETTING_OPEN). */
#include "services/contact/contact_fsm.h"
#include "services/account/account_fsm.h"
#include "services/contact/encrypted_state.h"
#include "services/contact/invitation.h"
#include "services/events.h"

static struct contacts_row *get_contacts_row(struct fsm *m, uint64_t account)
{
	return row_get_id(m->store, T_CONTACTS, account, NULL);
}

/* Returns the index at which `other` is stored or would be inserted. */
static uint32_t search_contacts(const struct contacts_row *row, uint64_t other, bool *found)
{
	uint32_t low = 0, high = row->count;

	while (low < high) {
		uint32_t mid = (low + high) / 2;
		uint64_t account = row->entries[mid].account;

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

static uint32_t flags_with_time(const struct contacts_row *row, uint64_t other)
{
	bool found;
	uint32_t i = search_contacts(row, other, &found);

	return found ? row->entries[i].flags : 0;
}

static uint32_t contact_flags(const struct contacts_row *row, uint64_t other)
{
	return flags_with_time(row, other) & CONTACT_FLAGS;
}

bool contact_is_blocked(struct fsm *m, uint64_t account, uint64_t other)
{
	const struct contacts_row *row = get_contacts_row(m, account);

	return row && contact_flags(row, other) & CONTACT_BLOCKED;
}

/* Returns the CONTACT_* flags that `account` has set for `other`. Also returns the settings of
 * `account` and its last-seen time, in Unix milliseconds or 0. */
uint32_t contact_lookup(struct fsm *m, uint64_t account, uint64_t other, uint32_t *settings,
			uint64_t *seen_ms)
{
	const struct contacts_row *row = get_contacts_row(m, account);

	*settings = row ? row->settings : SETTING_OPEN;
	*seen_ms = row ? row->seen_ms : 0;
	return row ? contact_flags(row, other) : 0;
}

struct contacts_row *contact_ensure_row(struct fsm *m, uint64_t account)
{
	struct contacts_row *row = get_contacts_row(m, account);

	if (row)
		return row;
	account_set_flag(m, account, ACCOUNT_HAS_CONTACTS, true);
	row = row_put_id(m->store, T_CONTACTS, account, sizeof *row + 4 * CONTACT_SIZE);
	row->version = 1;
	row->settings_version = 1;
	return row;
}

/* Sets the flags of `other`. Flags of 0 remove the entry. */
static int set_contact_flags(struct fsm *m, uint64_t account, uint64_t other, uint32_t flags)
{
	uint32_t len, count, accepted, i;
	struct contacts_row *row = contact_ensure_row(m, account);
	struct contact_entry *entry;
	bool found;

	count = row->count;
	accepted = row->accepted;
	i = search_contacts(row, other, &found);
	entry = &row->entries[i];
	if (found && entry->flags & CONTACT_ACCEPTED)
		accepted--;
	if (flags & CONTACT_ACCEPTED)
		accepted++;
	if (flags && ((!found && count == CONTACTS_MAX) ||
		      (flags & CONTACT_ACCEPTED && accepted > CONTACTS_ACCEPTED_MAX)))
		return ST_CONTACTS_FULL;
	if (!found && flags) {
		row = row_get_id(m->store, T_CONTACTS, account, &len);
		if (sizeof *row + (count + 1) * CONTACT_SIZE > len) {
			len = count * 2 < CONTACTS_MAX ? count * 2 : CONTACTS_MAX;
			row = row_put_id(m->store, T_CONTACTS, account,
					 sizeof *row + len * CONTACT_SIZE);
		}
		entry = &row->entries[i];
		memmove(entry + 1, entry, (count - i) * CONTACT_SIZE);
		count++;
	} else if (found && !flags) {
		count--;
		memmove(entry, entry + 1, (count - i) * CONTACT_SIZE);
	}
	if (flags)
		*entry = (struct contact_entry){ other, flags };
	row->count = count;
	row->accepted = accepted;
	fsm_raise(m, EVENT_PRESENCE, account);
	row->version++;
	row_dirty(m->store, row);
	return ST_OK;
}

/* Runs after a registration. The phone number may have a new owner, so accepted contacts, the
 * profile and the state are dropped. Blocks are kept, because usually the same person has
 * registered a new phone. */
void contact_reset_account(struct fsm *m, uint64_t account)
{
	uint32_t i, kept = 0, count;
	struct contacts_row *row = contact_ensure_row(m, account);

	count = row->count;
	for (i = 0; i < count; i++)
		if (row->entries[i].flags & CONTACT_BLOCKED)
			row->entries[kept++] = (struct contact_entry){
				row->entries[i].account, row->entries[i].flags & ~CONTACT_ACCEPTED
			};
	row->count = kept;
	row->accepted = 0;
	row->seen_ms = 0;
	fsm_raise(m, EVENT_PRESENCE, account);
	row->version += (count > 0);
	row_dirty(m->store, row);
	encrypted_state_clear(m, account);
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	if (!get_contacts_row(m, account))
		return; /* no profile or state exists without this row */
	encrypted_state_clear(m, account);
	row_del_id(m->store, T_CONTACTS, account);
	row_del_id(m->store, T_PROFILE, account);
	row_del_id(m->store, T_ACCOUNT_STATE, account);
}

OP_HANDLER(contact_auto_accept)
{
	const struct contacts_row *row = get_contacts_row(m, req->caller.account);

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
	const struct contacts_row *row = get_contacts_row(m, req->caller.account);
	uint32_t old = row ? flags_with_time(row, req->other) : 0, flags = req->flags;
	int st = ST_OK;

	if (req->other == req->caller.account)
		return ST_BAD_REQUEST;
	if (flags & CONTACT_BLOCKED && req->since_s > CONTACT_TIME_MIN_S)
		flags |= (req->since_s - CONTACT_TIME_MIN_S) << CONTACT_TIME_SHIFT;
	res->version = row ? row->version : 0;
	res->dup = (old & CONTACT_FLAGS) ==
		   req->flags; /* a retry must not fail the version check */
	if (!res->dup && !contact_version_matches(req->expect, res->version, row != NULL))
		return ST_IF_MATCH;
	if (!res->dup || flags > old || (flags < old && req->expect == res->version + 1))
		st = set_contact_flags(m, req->caller.account, req->other, flags);
	row = get_contacts_row(m, req->caller.account);
	res->version = row ? row->version : 0;
	return st;
}

OP_HANDLER(contact_set_settings)
{
	uint64_t first = account_next_version(m, 0); /* since the latest restore */
	struct contacts_row *row = get_contacts_row(m, req->caller.account);
	uint64_t version = row ? row->settings_version : 0;

	res->version = version;
	if (row && row->settings == req->settings && version >= (req->lost ? req->lost : first))
		return ST_OK;
	if (req->lost ? req->lost <= version || req->lost >= first :
			!contact_version_matches(req->expect, version, row != NULL))
		return ST_IF_MATCH;
	version = contact_ensure_row(m, req->caller.account)->settings_version;
	res->version = req->lost ? req->lost : account_next_version(m, version);
	row = get_contacts_row(m, req->caller.account);
	row->settings = req->settings;
	row->settings_version = res->version;
	fsm_raise(m, EVENT_PRESENCE, req->caller.account);
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(contact_mark_seen)
{
	struct contacts_row *row = get_contacts_row(m, req->caller.account);

	if (!row)
		return ST_NOT_FOUND;
	row->seen_ms = row->settings & SETTING_HIDE_PRESENCE ? 0 : m->time_ms;
	fsm_raise(m, EVENT_PRESENCE, req->caller.account);
	row_dirty(m->store, row);
	return ST_OK;
}

bool contact_has_settings(struct fsm *m, uint64_t account)
{
	const struct contacts_row *row = get_contacts_row(m, account);

	return row && row->settings_version;
}

OP_HANDLER(contact_get_settings)
{
	const struct contacts_row *row = get_contacts_row(m, req->caller.account);

	res->version = row ? row->settings_version : 0;
	res->settings = row ? row->settings : SETTING_OPEN;
	return ST_OK;
}

OP_HANDLER(contact_get_all)
{
	const struct contacts_row *row = get_contacts_row(m, req->caller.account);

	if (row) {
		res->version = row->version;
		res->contacts = bytes_of(row->entries, row->count * CONTACT_SIZE);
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
	res->last_n = account_inbox_end(m, req->caller.account);
	if (req->replay && req->accept && chat_is_group(req->group) &&
	    !invitation_get(m, req->caller.account, req->group).inviter)
		invitation_accept(m, req->caller.account, req->group);
	return invitation_resolve(m, req->caller.account, req->group, req->accept, req->expect);
}

OP_HANDLER(contact_get_invitation)
{
	const struct invitation_entry pending = invitation_get(m, req->caller.account, req->group);

	res->version = pending.version;
	res->inviter = pending.inviter;
	return pending.inviter ? ST_OK : ST_NOT_FOUND;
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
