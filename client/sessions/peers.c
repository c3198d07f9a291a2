/* The identities, device lists and sessions of other accounts. An account's identity key is
 * pinned on first use, and later device lists are verified against it. */
#include "base/alloc.h"
#include "client/sessions/groups.h"

#include <stdlib.h>
#include <string.h>

#define ROW_VERSION 1
/* Enough for one session with 300 skipped messages. Larger ones of a stranger are discarded. */
#define STRANGER_SESSIONS_MAX (16 << 10)
#define DAY_MS 86400000ull

struct sessions_contact *contacts_find(const struct session_manager *m, uint64_t account)
{
	return map_get(&m->contacts, account);
}

struct sessions_contact *contacts_find_or_add(struct session_manager *m, uint64_t account)
{
	struct sessions_contact *contact = contacts_find(m, account);

	if (contact)
		return contact;
	contact = xcalloc(1, sizeof *contact);
	contact->account = account;
	map_put(&m->contacts, account, contact);
	return contact;
}

void contacts_store_entry(struct session_manager *m, const struct sessions_contact *contact)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, ROW_VERSION);
	buf_u8(&b, contact->flags);
	buf_u32(&b, contact->reset_day);
	buf_u8(&b, contact->resets);
	if (contact->has_list)
		devlist_encode(&b, &contact->list);
	sessions_row_put(m, KEYSTORE_CONTACT, contact->account, 0, b.data, b.len);
	buf_release(&b);
}

static int decode_entry(struct sessions_contact *contact, const struct buf *b)
{
	int rv;

	if (b->len < 7 || b->data[0] != ROW_VERSION)
		return ERR_VERSION;
	contact->flags = b->data[1];
	contact->reset_day = get_u32(b->data + 2);
	contact->resets = b->data[6];
	if (b->len == 7)
		return 0; /* the pinned list was lost (row_repair.c) */
	rv = devlist_decode(&contact->list, b->data + 7, b->len - 7, NULL);
	contact->has_list = rv == 0;
	return rv;
}

int contacts_load_entry(struct session_manager *m, uint64_t account)
{
	struct sessions_contact *contact = contacts_find_or_add(m, account);
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_CONTACT, account, 0, &b);

	if (!rv)
		rv = decode_entry(contact, &b);
	/* If the last key transparency check failed, repeat it before rejecting a send. */
	contact->recheck_proof = true;
	buf_release(&b);
	return rv;
}

/* Deletes the sessions with the pinned devices that `kept`, which may be NULL, lacks. */
static void delete_sessions(struct session_manager *m, const struct sessions_contact *contact,
			    const struct devlist *kept)
{
	for (unsigned i = 0; contact->has_list && i < contact->list.n; i++)
		if (!kept || !devlist_device(kept, contact->list.devices[i].device))
			sessions_row_put(m, KEYSTORE_SESSIONS, contact->account,
					 contact->list.devices[i].device, NULL, 0);
}

void contacts_free(struct sessions_contact *contact)
{
	device_history_clear(contact);
	free(contact->inbound.deferred.entries);
	free(contact);
}

void contacts_forget(struct session_manager *m, struct sessions_contact *contact)
{
	uint64_t account = contact->account;

	delete_sessions(m, contact, NULL);
	sessions_row_put(m, KEYSTORE_EARLY_KEYS, account, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_CONTACT, account, 0, NULL, 0);
	contacts_free(map_del(&m->contacts, account));
	sessions_emit(m, SESSIONS_EV_FORGOTTEN, account, NULL);
}

/* ---- device lists ------------------------------------------------------------------------ */

static void pin_list(struct session_manager *m, struct sessions_contact *contact,
		     const struct devlist *l)
{
	delete_sessions(m, contact, l);
	if (contact->account == m->cfg.account && !sessions_first_epoch(m))
		sessions_set_first_epoch(m, l->epoch);
	contact->list = *l;
	contact->has_list = true;
	contact->renew_mask = contact->removed_mask = contact->no_prekeys_mask = 0;
	device_history_clear(contact);
	contacts_store_entry(m, contact);
}

static bool lists_this_device(const struct session_manager *m, const struct devlist *l)
{
	const struct devlist_device *d = devlist_device(l, m->cfg.device);

	return d && memcmp(d->identity, m->self.ik.public, sizeof d->identity) == 0;
}

int contacts_accept_list(struct session_manager *m, struct sessions_contact *contact,
			 const void *bytes, size_t n)
{
	struct devlist l;
	struct err e;
	enum devlist_step step;

	if (devlist_decode(&l, bytes, n, &e) || devlist_verify(&l, &e) ||
	    l.account != contact->account) {
		sessions_emit(m, SESSIONS_EV_ALARM, contact->account,
			      "the server returned a device list that the account did not "
			      "sign");
		return ERR_SIGNATURE;
	}
	/* Ignore an older list of this account, which a lagging replica may return. */
	if (contact->account == m->cfg.account && contact->has_list &&
	    devlist_compare(&contact->list, &l) == DEVLIST_OLDER)
		return 0;
	/* An entry for this device contains a proof signed by this device, so it cannot be
	 * forged. If the entry is missing after re-registration, publish a successor to the
	 * list. */
	if (contact->account == m->cfg.account && !lists_this_device(m, &l) && m->reregistering) {
		sessions_create_own_list(m, &l);
		return 0;
	}
	if (contact->account == m->cfg.account && !lists_this_device(m, &l)) {
		if (sessions_list_is_provisional(m))
			return 0; /* the response to its publication decides */
		m->unlisted = true;
		sessions_emit(m, SESSIONS_EV_UNLISTED, contact->account, NULL);
		return ERR_NOT_FOUND;
	}
	if (!contact->has_list) {
		pin_list(m, contact, &l);
		if (contact->account == m->cfg.account)
			m->unlisted = false;
		else if (contact->flags & CONTACT_FLAG_CHANGED)
			sessions_emit(m, SESSIONS_EV_IDENTITY, contact->account,
				      "this device's copy of the previous key was corrupt");
		else
			sessions_emit(m, SESSIONS_EV_NEW_CONTACT, contact->account, NULL);
		return 0;
	}
	step = devlist_compare(&contact->list, &l);
	/* Skipped epochs are acceptable if the pinned identity signed the list. Any other
	 * signer is an identity change. */
	if (step == DEVLIST_GAP && memcmp(l.aik, contact->list.aik, sizeof l.aik) == 0)
		step = DEVLIST_NEXT;
	else if (step == DEVLIST_GAP)
		step = DEVLIST_REPLACED;
	switch (step) {
	case DEVLIST_SAME:
		return 0;
	case DEVLIST_NEXT:
		pin_list(m, contact, &l);
		if (contact->account == m->cfg.account && m->primary)
			sessions_emit(m, SESSIONS_EV_ALARM, contact->account,
				      "your account has a device list that this device did not "
				      "create; the account's identity key may be compromised");
		else
			sessions_emit(m, SESSIONS_EV_DEVICES, contact->account, NULL);
		return 0;
	case DEVLIST_ROTATED:
	case DEVLIST_REPLACED:
		if (contact->account == m->cfg.account)
			break; /* never accept a new identity for this account */
		if (step == DEVLIST_REPLACED)
			MAP_FOREACH(slot, &m->groups)
				groups_revoke_keys(m, slot->val, contact->account);
		/* Keys and resent messages that are still waiting were meant for the old
		 * identity. */
		if (step == DEVLIST_REPLACED && m->client)
			delivery_cancel_automatic(m->client, contact->account);
		contact->flags |= CONTACT_FLAG_CHANGED;
		pin_list(m, contact, &l);
		sessions_emit(m, SESSIONS_EV_IDENTITY, contact->account,
			      step == DEVLIST_ROTATED ? "signed by the previous identity key" :
							NULL);
		return 0;
	case DEVLIST_OLDER:
		/* Keep the newer list. The response may come from a lagging replica. */
		return 0;
	default:
		break;
	}
	sessions_emit(m, SESSIONS_EV_ALARM, contact->account, devlist_step_name(step));
	return ERR_SIGNATURE;
}

unsigned contacts_device_bit(const struct sessions_contact *contact, uint32_t device)
{
	const struct devlist_device *d = contact->has_list ?
						 devlist_device(&contact->list, device) :
						 NULL;

	return d ? 1u << (d - contact->list.devices) : 0;
}

bool contacts_has_other_devices(const struct session_manager *m,
				const struct sessions_contact *contact)
{
	unsigned all = contact->has_list ? (1u << contact->list.n) - 1 : 0;

	if (contact->account == m->cfg.account)
		all &= ~contacts_device_bit(contact, m->cfg.device);
	return all & ~contact->removed_mask;
}

/* ---- sessions ------------------------------------------------------------- */

int contacts_load_sessions(const struct session_manager *m, uint64_t account, uint32_t device,
			   struct session_set *s)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_SESSIONS, account, device, &b);

	session_set_init(s);
	if (rv == 0)
		rv = session_set_decode(s, b.data, b.len, NULL);
	else if (rv == ERR_NOT_FOUND)
		rv = 0;
	prim_wipe_buf(&b);
	return rv;
}

void contacts_store_sessions(struct session_manager *m, uint64_t account, uint32_t device,
			     const struct session_set *s)
{
	struct sessions_contact *contact = contacts_find(m, account);
	struct buf b = BUF_INIT;
	bool discard;

	/* The device has started a session itself, so no prekeys are needed. */
	if (contact && contact->no_prekeys_mask & contacts_device_bit(contact, device)) {
		contact->no_prekeys_mask &= ~contacts_device_bit(contact, device);
		contact->reclaim_us = 0;
	}
	session_set_encode(s, &b);
	discard = b.len > STRANGER_SESSIONS_MAX &&
		  contacts_find(m, account)->flags & CONTACT_FLAG_STRANGER;
	sessions_row_put(m, KEYSTORE_SESSIONS, account, device, b.data, discard ? 0 : b.len);
	prim_wipe_buf(&b);
}

void sessions_renew_session(struct session_manager *m, uint64_t account, uint32_t device)
{
	struct sessions_contact *contact = inbound_contact(m, account, ORIGIN_CONTACT);
	unsigned bit = contacts_device_bit(contact, device);
	uint32_t day = (uint32_t)(sessions_now_ms(m) / DAY_MS);

	if (contact->reset_day != day) {
		contact->reset_day = day;
		contact->resets = 0;
	}
	if (!bit || (contact->renew_mask & bit && contact->want_keys) ||
	    contact->resets >= SESSIONS_RESETS_MAX)
		return;
	contact->resets++;
	contacts_store_entry(m, contact);
	contact->renew_mask |= bit;
	contact->want_keys = true;
}

bool sessions_renewal_pending(const struct session_manager *m, uint64_t account)
{
	const struct sessions_contact *contact = contacts_find(m, account);

	return contact && contact->renew_mask && contact->want_keys && !contact->tries;
}

/* ---- application interface --------------------------------------------------------------- */

static void describe_contact(const struct sessions_contact *contact,
			     struct sessions_contact_info *out)
{
	unsigned i;

	memset(out, 0, sizeof *out);
	out->unproven = contact && contact->flags & CONTACT_FLAG_UNPROVEN;
	out->stranger = contact && contact->flags & CONTACT_FLAG_STRANGER;
	if (!contact || !contact->has_list)
		return;
	out->known = true;
	out->verified = contact->flags & CONTACT_FLAG_VERIFIED;
	out->changed = contact->flags & CONTACT_FLAG_CHANGED;
	memcpy(out->aik, contact->list.aik, sizeof out->aik);
	out->epoch = contact->list.epoch;
	out->devices = contact->list.n;
	for (i = 0; i < contact->list.n; i++) {
		out->device[i].device = contact->list.devices[i].device;
		memcpy(out->device[i].ik, contact->list.devices[i].identity, 32);
		out->device[i].primary = contact->list.devices[i].flags & DEVLIST_PRIMARY;
	}
}

void sessions_get_contact(const struct session_manager *m, uint64_t account,
			  struct sessions_contact_info *out)
{
	describe_contact(contacts_find(m, account), out);
}

uint8_t sessions_contact_table(void)
{
	return KEYSTORE_CONTACT;
}

void sessions_read_contact(const struct vault *v, const struct client_row *row,
			   struct sessions_contact_info *out)
{
	struct sessions_contact contact = { 0 };
	struct buf b = BUF_INIT;

	if (sessions_decrypt_row(v, row, KEYSTORE_CONTACT, &b) == 0 &&
	    decode_entry(&contact, &b) == 0)
		describe_contact(&contact, out);
	buf_release(&b);
}

int sessions_accept_identity(struct session_manager *m, uint64_t account, bool verified,
			     struct err *e)
{
	struct sessions_contact *contact = contacts_find(m, account);

	if (!contact || !contact->has_list)
		return err_set(e, ERR_NOT_FOUND,
			       "cannot accept the account's identity: no identity key is "
			       "known for it");
	contact->flags =
		(uint8_t)((contact->flags & (CONTACT_FLAG_UNPROVEN | CONTACT_FLAG_FORKED)) |
			  (verified ? CONTACT_FLAG_VERIFIED : 0));
	contacts_store_entry(m, contact);
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

bool sessions_has_other_devices(const struct session_manager *m)
{
	return contacts_has_other_devices(m, contacts_find(m, m->cfg.account));
}

void sessions_lookup(struct session_manager *m, uint64_t account)
{
	struct sessions_contact *contact = inbound_contact(m, account, ORIGIN_CONTACT);

	contact->want_list = true;
	contact->tries = 0;
	requests_outdate(m, CALL_GET_LIST, account);
}

bool sessions_lookup_pending(const struct session_manager *m, uint64_t account)
{
	const struct sessions_contact *contact = contacts_find(m, account);

	return contact && (contact->want_list || contact->list_outdated);
}

bool sessions_unlisted(const struct session_manager *m)
{
	return m->unlisted;
}

int sessions_has_keys(const struct session_manager *m, uint64_t account)
{
	const struct sessions_contact *contact = contacts_find(m, account);

	return !contact ? -1 : contact->has_list ? 1 : contact->not_found ? 0 : -1;
}
