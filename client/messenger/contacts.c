/* The identities, device lists and sessions of other accounts. An account's identity key is
 * pinned on first use, and later device lists are verified against it. */
#include "base/alloc.h"
#include "client/messenger/groups.h"

#include <stdlib.h>
#include <string.h>

#define ROW_VERSION 1
#define DAY_MS 86400000ull

struct person *crypt_find(const struct crypt *m, uint64_t account)
{
	return map_get(&m->people, account);
}

struct person *crypt_meet(struct crypt *m, uint64_t account)
{
	struct person *contact = crypt_find(m, account);

	if (contact)
		return contact;
	contact = xcalloc(1, sizeof *contact);
	contact->account = account;
	map_put(&m->people, account, contact);
	return contact;
}

void crypt_keep_person(struct crypt *m, const struct person *contact)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, ROW_VERSION);
	buf_u8(&b, contact->flags);
	buf_u32(&b, contact->reset_day);
	buf_u8(&b, contact->resets);
	devlist_encode(&b, &contact->list);
	crypt_row_put(m, CRYPT_PERSON, contact->account, 0, b.data, b.len);
	buf_release(&b);
}

int crypt_load_person(struct crypt *m, uint64_t account)
{
	struct person *contact = crypt_meet(m, account);
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(m, CRYPT_PERSON, account, 0, &b);

	if (!rv && (b.len < 7 || b.data[0] != ROW_VERSION))
		rv = ERR_VERSION;
	if (!rv) {
		contact->flags = b.data[1];
		contact->reset_day = get_u32(b.data + 2);
		contact->resets = b.data[6];
		rv = devlist_decode(&contact->list, b.data + 7, b.len - 7, NULL);
	}
	contact->has_list = rv == 0;
	contact->refused = true; /* if unproven, query the key log again before rejecting a send */
	buf_release(&b);
	return rv;
}

/* ---- device lists ------------------------------------------------------------------------ */

static void pin_list(struct crypt *m, struct person *contact, const struct devlist *l)
{
	contact->list = *l;
	contact->has_list = true;
	contact->renew = contact->gone = 0;
	crypt_past_forget(contact);
	crypt_keep_person(m, contact);
}

static bool lists_this_device(const struct crypt *m, const struct devlist *l)
{
	const struct devlist_device *d = devlist_device(l, m->cfg.device);

	return d && memcmp(d->identity, m->self.ik.public, sizeof d->identity) == 0;
}

int crypt_take_list(struct crypt *m, struct person *contact, const void *bytes, size_t n)
{
	struct devlist l;
	struct err e;
	enum devlist_step step;

	if (devlist_decode(&l, bytes, n, &e) || devlist_verify(&l, &e) ||
	    l.account != contact->account) {
		crypt_tell(m, CRYPT_EV_ALARM, contact->account,
			   "the server returned a device list that the account did not "
			   "sign");
		return ERR_SIGNATURE;
	}
	/* Ignore an older list of this account, which a lagging replica may return. */
	if (contact->account == m->cfg.account && contact->has_list &&
	    devlist_follows(&contact->list, &l) == DEVLIST_OLDER)
		return 0;
	/* An entry for this device contains a proof signed by this device, so it cannot be
	 * forged. If the entry is missing after re-registration, publish a successor to the
	 * list. */
	if (contact->account == m->cfg.account && !lists_this_device(m, &l) && m->succeeding) {
		crypt_make_list(m, &l);
		return 0;
	}
	if (contact->account == m->cfg.account && !lists_this_device(m, &l)) {
		m->unlisted = true;
		crypt_tell(m, CRYPT_EV_UNLISTED, contact->account, NULL);
		return ERR_NOT_FOUND;
	}
	if (!contact->has_list) {
		pin_list(m, contact, &l);
		if (contact->account == m->cfg.account)
			m->unlisted = false;
		else
			crypt_tell(m, CRYPT_EV_NEW, contact->account, NULL);
		return 0;
	}
	step = devlist_follows(&contact->list, &l);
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
			crypt_tell(m, CRYPT_EV_ALARM, contact->account,
				   "your account has a device list that this device did not "
				   "create; the account's identity key may be compromised");
		else
			crypt_tell(m, CRYPT_EV_DEVICES, contact->account, NULL);
		return 0;
	case DEVLIST_SUCCEEDED:
	case DEVLIST_REPLACED:
		if (contact->account == m->cfg.account)
			break; /* never accept a new identity for this account */
		if (step == DEVLIST_REPLACED)
			MAP_FOREACH(slot, &m->rooms)
				room_revoke_keys(m, slot->val, contact->account);
		contact->flags |= PERSON_CHANGED;
		pin_list(m, contact, &l);
		crypt_tell(m, CRYPT_EV_IDENTITY, contact->account,
			   step == DEVLIST_SUCCEEDED ? "signed by the previous identity key" :
						       NULL);
		return 0;
	case DEVLIST_OLDER:
		/* Keep the newer list. The response may come from a lagging replica. */
		return 0;
	default:
		break;
	}
	crypt_tell(m, CRYPT_EV_ALARM, contact->account, devlist_step_name(step));
	return ERR_SIGNATURE;
}

unsigned crypt_bit(const struct person *contact, uint32_t device)
{
	const struct devlist_device *d = contact->has_list ?
						 devlist_device(&contact->list, device) :
						 NULL;

	return d ? 1u << (d - contact->list.devices) : 0;
}

bool crypt_has_readers(const struct crypt *m, const struct person *contact)
{
	unsigned all = contact->has_list ? (1u << contact->list.n) - 1 : 0;

	if (contact->account == m->cfg.account)
		all &= ~crypt_bit(contact, m->cfg.device);
	return all & ~contact->gone;
}

void crypt_peer(struct peer *out, uint64_t account, const struct devlist_device *d)
{
	unsigned i;

	out->account = account;
	out->device = d->device;
	out->suites = 0;
	for (i = 0; i < DEVLIST_SUITES_MAX && d->suites[i]; i++)
		if (d->suites[i] < 32)
			out->suites |= 1u << d->suites[i];
	memcpy(out->ik, d->identity, sizeof out->ik);
}

/* ---- sessions ------------------------------------------------------------- */

int crypt_sessions_get(const struct crypt *m, uint64_t account, uint32_t device, struct sessions *s)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(m, CRYPT_SESSIONS, account, device, &b);

	sessions_init(s);
	if (rv == 0)
		rv = sessions_decode(s, b.data, b.len, NULL);
	else if (rv == ERR_NOT_FOUND)
		rv = 0;
	prim_wipe_buf(&b);
	return rv;
}

void crypt_sessions_put(struct crypt *m, uint64_t account, uint32_t device,
			const struct sessions *s)
{
	struct buf b = BUF_INIT;

	sessions_encode(s, &b);
	crypt_row_put(m, CRYPT_SESSIONS, account, device, b.data, b.len);
	prim_wipe_buf(&b);
}

bool crypt_may_reset(struct crypt *m, struct person *contact)
{
	uint32_t day = (uint32_t)(crypt_now_ms(m) / DAY_MS);

	if (contact->reset_day != day) {
		contact->reset_day = day;
		contact->resets = 0;
	}
	if (contact->resets >= CRYPT_RESETS_MAX)
		return false;
	contact->resets++;
	if (contact->has_list)
		crypt_keep_person(m, contact);
	return true;
}

/* ---- application interface --------------------------------------------------------------- */

void crypt_person(const struct crypt *m, uint64_t account, struct crypt_person *out)
{
	const struct person *contact = crypt_find(m, account);
	unsigned i;

	memset(out, 0, sizeof *out);
	out->unproven = contact && contact->flags & PERSON_UNPROVEN;
	if (!contact || !contact->has_list)
		return;
	out->known = true;
	out->verified = contact->flags & PERSON_VERIFIED;
	out->changed = contact->flags & PERSON_CHANGED;
	memcpy(out->aik, contact->list.aik, sizeof out->aik);
	out->epoch = contact->list.epoch;
	out->devices = contact->list.n;
	for (i = 0; i < contact->list.n; i++) {
		out->device[i].device = contact->list.devices[i].device;
		memcpy(out->device[i].ik, contact->list.devices[i].identity, 32);
		out->device[i].primary = contact->list.devices[i].flags & DEVLIST_PRIMARY;
	}
}

int crypt_accept(struct crypt *m, uint64_t account, bool verified, struct err *e)
{
	struct person *contact = crypt_find(m, account);

	if (!contact || !contact->has_list)
		return err_set(e, ERR_NOT_FOUND,
			       "cannot accept the account's identity: no identity key is "
			       "known for it");
	contact->flags = (uint8_t)((contact->flags & PERSON_UNPROVEN) |
				   (verified ? PERSON_VERIFIED : 0));
	crypt_keep_person(m, contact);
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

void crypt_look_up(struct crypt *m, uint64_t account)
{
	struct person *contact = crypt_meet(m, account);

	contact->want_list = true;
	contact->tries = 0;
}

bool crypt_unlisted(const struct crypt *m)
{
	return m->unlisted;
}

int crypt_has_keys(const struct crypt *m, uint64_t account)
{
	const struct person *contact = crypt_find(m, account);

	return !contact ? -1 : contact->has_list ? 1 : contact->absent ? 0 : -1;
}
