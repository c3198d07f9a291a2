/* An account's consent to the groups that it was added to.
 *
 * Membership is decided by signed changes in the group's shard. Consent is private to the
 * member's shard, where a group is in one of three states:
 *
 *   accepted   in T_ACCOUNT_GROUPS only: its records are delivered
 *   pending    in T_INVITATIONS too: its records count against the inviter's rate limit
 *   ignored    in T_ACCOUNT_GROUPS with CHAT_GROUP_BIT cleared: its records are dropped
 *
 * In all three states the group is notified of a re-registration, a new device list or an
 * erasure. If there is no room to record an ignored group, the account is removed from it.
 *
 * A T_ACCOUNT_GROUPS row is a sorted array of group IDs. A T_INVITATIONS row is an array of
 * (group u64, inviter u64, version u32). The version is the epoch of the change that added the
 * account, and distinguishes successive invitations to one group. */
#include "services/contact/invitation.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "services/account/account_fsm.h"
#include "services/account/fanout_queue.h"
#include "services/account/quota.h"
#include "services/contact/contact.h"
#include "services/contact/contact_fsm.h"

enum trust { TRUST_BLOCKED, TRUST_NONE, TRUST_CONTACT };

/* Returns how `account` treats `other`. With SETTING_OPEN, any account that is not blocked counts
 * as a contact. */
static enum trust trust_in(struct fsm *m, uint64_t account, uint64_t other)
{
	uint64_t seen_ms;
	uint32_t settings, flags = contact_lookup(m, account, other, &settings, &seen_ms);

	if (flags & CONTACT_BLOCKED)
		return TRUST_BLOCKED;
	return flags & CONTACT_ACCEPTED || settings & SETTING_OPEN ? TRUST_CONTACT : TRUST_NONE;
}

static uint8_t *account_row(struct fsm *m, unsigned table, uint64_t account, uint32_t *len)
{
	*len = 0;
	return row_get_id(m->store, table, account, len);
}

/* Both tables are arrays of entries that begin with a group id. Returns the entry or NULL. */
static uint8_t *find_entry(uint8_t *row, uint32_t len, uint32_t size, uint64_t group)
{
	uint32_t at;

	for (at = 0; at < len; at += size)
		if (get_u64(row + at) == group)
			return row + at;
	return NULL;
}

static void remove_entry(struct fsm *m, unsigned table, uint32_t size, uint64_t account,
			 uint64_t group)
{
	uint32_t len;
	uint8_t *row = account_row(m, table, account, &len);
	uint8_t *entry = find_entry(row, len, size, group);

	if (!entry)
		return;
	if (len == size) {
		row_del_id(m->store, table, account);
		return;
	}
	memmove(entry, entry + size, len - size - (size_t)(entry - row));
	row_put_id(m->store, table, account, len - size);
}

/* Adds a group to T_ACCOUNT_GROUPS. CHAT_GROUP_BIT is clear in an ignored group's ID, and does not
 * affect the sort order. */
static void list_group(struct fsm *m, uint64_t account, uint64_t group)
{
	uint32_t len, at = 0;
	uint8_t *row = account_row(m, T_ACCOUNT_GROUPS, account, &len);

	while (at < len && (get_u64(row + at) | CHAT_GROUP_BIT) < (group | CHAT_GROUP_BIT))
		at += 8;
	if ((at < len && get_u64(row + at) == group) || len / 8 >= CHAT_GROUPS_MAX)
		return;
	row = row_put_id(m->store, T_ACCOUNT_GROUPS, account, len + 8);
	memmove(row + at + 8, row + at, len - at);
	put_u64(row + at, group);
}

/* *full is set if T_ACCOUNT_GROUPS has no room for another group. */
static bool is_listed(struct fsm *m, uint64_t account, uint64_t group, bool *full)
{
	uint32_t len;
	uint8_t *row = account_row(m, T_ACCOUNT_GROUPS, account, &len);

	*full = len / 8 >= CHAT_GROUPS_MAX;
	return find_entry(row, len, 8, group) != NULL;
}

struct invitation_entry invitation_get(struct fsm *m, uint64_t account, uint64_t group)
{
	uint32_t len;
	uint8_t *row = account_row(m, T_INVITATIONS, account, &len);
	const uint8_t *entry = find_entry(row, len, INVITATION_SIZE, group);

	if (!entry)
		return (struct invitation_entry){ 0 };
	return (struct invitation_entry){ get_u64(entry + 8), get_u32(entry + 16) };
}

static void forget_group(struct fsm *m, uint64_t account, uint64_t group)
{
	remove_entry(m, T_INVITATIONS, INVITATION_SIZE, account, group);
	remove_entry(m, T_ACCOUNT_GROUPS, 8, account, group);
	remove_entry(m, T_ACCOUNT_GROUPS, 8, account, group & ~CHAT_GROUP_BIT);
}

void invitation_accept(struct fsm *m, uint64_t account, uint64_t group)
{
	remove_entry(m, T_INVITATIONS, INVITATION_SIZE, account, group);
	remove_entry(m, T_ACCOUNT_GROUPS, 8, account, group & ~CHAT_GROUP_BIT);
	list_group(m, account, group);
}

static void ignore_group(struct fsm *m, uint64_t account, uint64_t group)
{
	uint32_t len, at, ignored = 0;
	const uint8_t *row;

	forget_group(m, account, group);
	row = account_row(m, T_ACCOUNT_GROUPS, account, &len);
	for (at = 0; at < len; at += 8)
		ignored += !chat_is_group(get_u64(row + at));
	if (ignored < CHAT_IGNORED_MAX && len / 8 < CHAT_GROUPS_MAX) {
		list_group(m, account, group & ~CHAT_GROUP_BIT);
		return;
	}
	chat_notify_group(m, account, group, 0); /* like an erasure, this ends the membership */
}

static void accept_or_ignore_group(struct fsm *m, uint64_t account, uint64_t group, bool accept)
{
	if (accept)
		invitation_accept(m, account, group);
	else
		ignore_group(m, account, group);
}

/* Resolves one invitation whose inviter has since been accepted or blocked. Returns false if
 * there is none. An undecided invitation is never dropped: other accounts could then cut the
 * invitee off from a group. */
static bool resolve_decided_invitation(struct fsm *m, uint64_t account)
{
	uint32_t len, at;

	for (at = 0; at < INVITATIONS_MAX * INVITATION_SIZE; at += INVITATION_SIZE) {
		const uint8_t *entry = account_row(m, T_INVITATIONS, account, &len) + at;
		uint64_t group = get_u64(entry);
		enum trust trust = trust_in(m, account, get_u64(entry + 8));

		if (trust != TRUST_NONE) {
			accept_or_ignore_group(m, account, group, trust == TRUST_CONTACT);
			return true;
		}
	}
	return false;
}

/* An inviter may have as many pending invitations as a non-contact may send messages. Returns
 * false if that limit is reached or the list is full. */
static bool add_invitation(struct fsm *m, const struct group_delivery *addition)
{
	uint64_t account = addition->account, group = addition->group, inviter = addition->sender;
	uint32_t len, at, pending = 0;
	uint8_t *row = account_row(m, T_INVITATIONS, account, &len);

	for (at = 0; at < len; at += INVITATION_SIZE)
		pending += get_u64(row + at + 8) == inviter;
	if (quota_of_batch(m).non_contact.burst && pending >= quota_of_batch(m).non_contact.burst)
		return false;
	if (len == INVITATIONS_MAX * INVITATION_SIZE) {
		if (!resolve_decided_invitation(m, account))
			return false;
		len -= INVITATION_SIZE;
	}
	row = row_put_id(m->store, T_INVITATIONS, account, len + INVITATION_SIZE);
	put_u64(row + len, group);
	put_u64(row + len + 8, inviter);
	put_u32(row + len + 16, addition->change->epoch);
	list_group(m, account, group);
	return true;
}

static bool adds_member(const struct group_delivery *delivery)
{
	const struct groupchange *c = delivery->change;
	uint32_t i;

	if (!c || (c->action != GROUPCHANGE_CREATE && c->action != GROUPCHANGE_ADD))
		return false;
	for (i = 0; i < c->n; i++)
		if (c->targets[i] == delivery->account)
			return true;
	return false;
}

/* Returns true if the member consents, with a message that has the accept flag or with a signed
 * change. Changes that the server writes in the member's name (device 0) do not count. */
static bool is_own_action(const struct group_delivery *delivery)
{
	return delivery->sender == delivery->account && delivery->sender_consents;
}

/* Implements invitation_filter() for an account that has a contact list. */
static bool filter_by_consent(struct fsm *m, const struct group_delivery *delivery,
			      uint64_t *inviter)
{
	enum trust sender_trust = trust_in(m, delivery->account, delivery->sender), inviter_trust;
	bool full;

	if (is_own_action(delivery)) {
		invitation_accept(m, delivery->account, delivery->group);
		return true;
	}
	/* After a restore, the acceptance can return before the addition. */
	if (adds_member(delivery) &&
	    (!is_listed(m, delivery->account, delivery->group, &full) ||
	     invitation_get(m, delivery->account, delivery->group).inviter)) {
		forget_group(m, delivery->account, delivery->group);
		if (sender_trust != TRUST_NONE || !add_invitation(m, delivery))
			accept_or_ignore_group(m, delivery->account, delivery->group,
					       sender_trust == TRUST_CONTACT);
	}
	/* Changes by a blocked member are delivered: they decide who receives keys. */
	if (sender_trust == TRUST_BLOCKED && !delivery->is_event)
		return false;
	*inviter = invitation_get(m, delivery->account, delivery->group).inviter;
	if (!*inviter) /* if T_ACCOUNT_GROUPS is full, the records of contacts are delivered */
		return is_listed(m, delivery->account, delivery->group, &full) ||
		       (full && sender_trust == TRUST_CONTACT);
	inviter_trust = trust_in(m, delivery->account, *inviter);
	if (inviter_trust == TRUST_CONTACT) {
		invitation_accept(m, delivery->account, delivery->group);
		*inviter = 0;
	}
	return inviter_trust != TRUST_BLOCKED;
}

/* Updates the member's groups and invitations for one group record, and returns true if the record
 * is to be delivered. *inviter is then the inviting account if the group is pending, or else 0. An
 * account without a contact list accepts every group. */
bool invitation_filter(struct fsm *m, const struct group_delivery *delivery, uint64_t *inviter)
{
	const struct account_row *row = account_get_row(m, delivery->account);
	bool deliver = row && !(row->flags & ACCOUNT_ERASED);
	size_t n_recs_before = m->n_recs;

	*inviter = 0;
	if (deliver && row->flags & ACCOUNT_HAS_CONTACTS)
		deliver = filter_by_consent(m, delivery, inviter);
	else if (delivery->is_event && !delivery->leaves)
		invitation_accept(m, delivery->account, delivery->group);
	if (delivery->is_event && delivery->leaves)
		forget_group(m, delivery->account, delivery->group);
	/* An account that has just removed itself from the group gets no copy. */
	return deliver && m->n_recs == n_recs_before;
}

int invitation_resolve(struct fsm *m, uint64_t account, uint64_t group, bool accept,
		       uint64_t expect)
{
	const struct invitation_entry pending = invitation_get(m, account, group);
	bool full;

	if (!pending.inviter)
		return is_listed(m, account, group, &full) ? ST_OK : ST_NOT_FOUND;
	if (!contact_version_matches(expect, pending.version, true))
		return ST_IF_MATCH;
	accept_or_ignore_group(m, account, group, accept);
	return ST_OK;
}

/* Appends the pending invitations, except those whose inviter is now trusted or blocked. */
void invitation_list(struct fsm *m, uint64_t account, struct buf *out)
{
	uint8_t entries[INVITATIONS_MAX * INVITATION_SIZE];
	uint32_t len, at;
	const uint8_t *row = account_row(m, T_INVITATIONS, account, &len);

	if (!row)
		return;
	memcpy(entries, row, len);
	for (at = 0; at < len; at += INVITATION_SIZE)
		if (trust_in(m, account, get_u64(entries + at + 8)) == TRUST_NONE)
			buf_put(out, entries + at, INVITATION_SIZE);
}
