/* Verifies the device lists that the server returns. An account's identity key is pinned on first
 * use, and later lists are verified against it. */
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/removals.h"
#include "client/sessions/state_key.h"

/* A KEYSTORE_FORMER_IDENTITIES row has a fingerprint and the last pinned epoch (u32) for each
 * identity that was replaced; the epoch of an imported pin is 0. The server can cause any number of
 * these, so none is evicted: the entry after FORMER_MAX stands for every identity. */
#define FORMER_MAX 32
#define FORMER_LEN (DEVLIST_FINGERPRINT_LEN + 4)

static void remember_former_identity(struct session_manager *m, uint64_t account,
				     const uint8_t *fingerprint, uint32_t epoch)
{
	struct buf b = BUF_INIT;

	sessions_row_get(m, KEYSTORE_FORMER_IDENTITIES, account, 0, &b);
	if (b.len <= FORMER_MAX * FORMER_LEN) {
		buf_put(&b, fingerprint, DEVLIST_FINGERPRINT_LEN);
		buf_u32(&b, epoch);
	} else if (get_u32(b.data + b.len - 4) < epoch) {
		put_u32(b.data + b.len - 4, epoch);
	}
	sessions_row_put(m, KEYSTORE_FORMER_IDENTITIES, account, 0, b.data, b.len);
	buf_release(&b);
}

/* Returns true if the identity was replaced at this list epoch or a later one. */
static bool is_former_identity(const struct session_manager *m, uint64_t account,
			       const uint8_t *fingerprint, uint32_t epoch)
{
	struct buf b = BUF_INIT;
	bool former = false;

	sessions_row_get(m, KEYSTORE_FORMER_IDENTITIES, account, 0, &b);
	for (size_t i = 0; i < b.len / FORMER_LEN; i++) {
		const uint8_t *entry = b.data + i * FORMER_LEN;

		if (i == FORMER_MAX || memcmp(entry, fingerprint, DEVLIST_FINGERPRINT_LEN) == 0)
			former |= epoch <= get_u32(entry + DEVLIST_FINGERPRINT_LEN);
	}
	buf_release(&b);
	return former;
}

/* `former` is the tag of the key that was replaced. */
static void report_change(struct session_manager *m, const struct sessions_peer *peer,
			  uint64_t former, bool pin_unchanged, const char *reason)
{
	const struct sessions_event ev = { .type = SESSIONS_EV_IDENTITY,
					   .account = peer->account,
					   .reason = reason,
					   .former_identity = former,
					   .pin_unchanged = pin_unchanged };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

/* Epochs order only the lists of one identity. The key log proves an earlier or conflicting epoch
 * only after a restore from a backup, or after the user has reset it. */
static enum devlist_step classify_list(const struct session_manager *m,
				       const struct devlist *pinned, const struct devlist *l)
{
	enum devlist_step step = devlist_compare(pinned, l);

	if (memcmp(l->aik, pinned->aik, sizeof l->aik) == 0)
		return step == DEVLIST_GAP ? DEVLIST_NEXT : step;
	/* Such a list could have a removed device, under a safety number that the user knows. */
	if (is_former_identity(m, l->account, l->fingerprint, l->epoch))
		return DEVLIST_OLDER;
	if (step == DEVLIST_GAP || step == DEVLIST_OLDER || step == DEVLIST_FORKED)
		return DEVLIST_REPLACED;
	return step;
}

bool device_lists_is_older(const struct session_manager *m, const struct sessions_peer *peer,
			   const struct devlist *l)
{
	return peer->has_list && classify_list(m, &peer->list, l) == DEVLIST_OLDER;
}

static void pin_list(struct session_manager *m, struct sessions_peer *peer, const struct devlist *l)
{
	peers_delete_sessions(m, peer, l);
	if (peer->account == m->cfg.account && !m->own->first_epoch)
		sessions_set_first_epoch(m, l->epoch);
	if (peer->account == m->cfg.account)
		state_key_adopt(m, l);
	removals_on_list(m, peer, l);
	peers_set_list(peer, l);
	removals_on_pinned(m, peer);
	peers_store_entry(m, peer);
	rights_on_list(m, l);
}

static void pin_first_list(struct session_manager *m, struct sessions_peer *peer,
			   const struct devlist *l)
{
	uint64_t imported = sessions_identity_tag(peer->imported);
	bool changed = imported ?
			       memcmp(peer->imported, l->fingerprint, sizeof peer->imported) != 0 :
			       peer->flags & PEER_FLAG_CHANGED;

	if (changed)
		peer->flags |= PEER_FLAG_CHANGED;
	if (changed && imported)
		remember_former_identity(m, peer->account, peer->imported, 0);
	pin_list(m, peer, l);
	if (peer->account == m->cfg.account)
		m->own->unlisted = false;
	else if (changed)
		report_change(m, peer, imported, false,
			      imported ? NULL :
					 "this device's copy of the previous key was corrupt");
	else
		sessions_emit(m, SESSIONS_EV_NEW_CONTACT, peer->account, NULL);
}

static bool lists_this_device(const struct session_manager *m, const struct devlist *l)
{
	const struct devlist_device *d = devlist_device(l, m->cfg.device);

	return d && memcmp(d->identity, m->own->self.ik.public, sizeof d->identity) == 0;
}

int device_lists_accept(struct session_manager *m, struct sessions_peer *peer, const void *bytes,
			size_t n)
{
	const uint64_t former = sessions_identity_tag(peer->list.fingerprint);
	struct devlist l;
	struct err e;
	enum devlist_step step;

	if (devlist_decode(&l, bytes, n, &e) || devlist_verify(&l, &e) ||
	    l.account != peer->account) {
		sessions_emit(m, SESSIONS_EV_ALARM, peer->account,
			      "the server returned a device list that the account did not "
			      "sign");
		return ERR_SIGNATURE;
	}
	if (peer->account == m->cfg.account)
		sessions_check_takeover(m, &l);
	/* Lists are never signed anew, so this device's cannot return. The restore is only the
	 * server's claim, and does not excuse the other keys. */
	if (peer->account == m->cfg.account && m->own->replay_refused &&
	    !lists_this_device(m, &l) && sessions_disowns_list(m, &l)) {
		m->own->unlisted = true;
		sessions_emit(m, SESSIONS_EV_ALARM, peer->account,
			      "the key log has keys for this account that are not its own");
		sessions_emit(m, SESSIONS_EV_DISPLACED, peer->account, NULL);
		return ERR_NOT_FOUND;
	}
	/* This device may have a list of its account that the server lacks. */
	if (peer->account == m->cfg.account && peer->has_list &&
	    devlist_compare(&peer->list, &l) == DEVLIST_OLDER)
		return 0;
	/* An entry for this device contains a proof signed by this device, so it cannot be
	 * forged. If the entry is missing after re-registration, publish a successor to the
	 * list. */
	if (peer->account == m->cfg.account && !lists_this_device(m, &l) && m->own->reregistering) {
		sessions_create_own_list(m, &l);
		return 0;
	}
	if (peer->account == m->cfg.account && !lists_this_device(m, &l)) {
		if (sessions_list_is_provisional(m))
			return 0; /* the response to its publication decides */
		m->own->unlisted = true;
		sessions_emit(m, SESSIONS_EV_UNLISTED, peer->account, NULL);
		return ERR_NOT_FOUND;
	}
	if (!peer->has_list) {
		pin_first_list(m, peer, &l);
		return 0;
	}
	step = classify_list(m, &peer->list, &l);
	switch (step) {
	case DEVLIST_SAME:
		return 0;
	case DEVLIST_NEXT:
		pin_list(m, peer, &l);
		if (peer->account == m->cfg.account && m->own->primary)
			sessions_emit(m, SESSIONS_EV_ALARM, peer->account,
				      "your account has a device list that this device did not "
				      "create; the account's identity key may be compromised");
		else
			sessions_emit(m, SESSIONS_EV_DEVICES, peer->account, NULL);
		return 0;
	case DEVLIST_ROTATED:
	case DEVLIST_REPLACED:
		if (peer->account == m->cfg.account)
			break; /* never accept a new identity for this account */
		/* Keys and resent messages that are still waiting were meant for the old
		 * identity. */
		if (step == DEVLIST_REPLACED && m->engine)
			delivery_cancel_automatic(m->engine, peer->account);
		peer->flags |= PEER_FLAG_CHANGED;
		remember_former_identity(m, peer->account, peer->list.fingerprint,
					 peer->list.epoch);
		pin_list(m, peer, &l);
		report_change(m, peer, former, false,
			      step == DEVLIST_ROTATED ? "signed by the previous identity key" :
							NULL);
		return 0;
	case DEVLIST_OLDER:
		/* Keep the newer list. After a restore, its primary device publishes it again. */
		return 0;
	default:
		break;
	}
	sessions_emit(m, SESSIONS_EV_ALARM, peer->account, devlist_step_name(step));
	return ERR_SIGNATURE;
}

/* Nothing proves which of two different keys is the later one, so the difference counts as a
 * change, and a lookup follows. The user's decisions on this device take precedence: a
 * verification, and the review of a change. */
void sessions_import_pin(struct session_manager *m, uint64_t account,
			 const struct sessions_pin *pin)
{
	struct sessions_peer *peer = peers_touch(m, account, ORIGIN_CONTACT);
	bool reported = peer->flags & PEER_FLAG_CHANGED, differs, former;

	if (peer->flags & PEER_FLAG_VERIFIED)
		return;
	if (!sessions_identity_tag(peers_pin(peer)))
		memcpy(peer->imported, pin->fingerprint, sizeof peer->imported);
	differs = memcmp(peers_pin(peer), pin->fingerprint, sizeof pin->fingerprint) != 0;
	former = is_former_identity(m, account, pin->fingerprint, 0);
	if (differs && former && !reported)
		return;
	if (pin->verified)
		peer->flags = (uint8_t)(peer->flags & ~PEER_FLAG_CHANGED) | PEER_FLAG_VERIFIED;
	if (pin->changed || differs)
		peer->flags |= PEER_FLAG_CHANGED;
	peers_store_entry(m, peer);
	if (peer->flags & PEER_FLAG_CHANGED)
		groups_revoke_all_keys(m, account);
	if (!differs || !peer->has_list)
		return;
	if (!former)
		remember_former_identity(m, account, pin->fingerprint, 0);
	inbound_lookup(m, account, ORIGIN_CONTACT);
	if (!reported)
		report_change(m, peer, sessions_identity_tag(pin->fingerprint), true,
			      "another device or a backup has a different key");
}
