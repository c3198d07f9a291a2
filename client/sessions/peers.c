/* Stores the device lists of accounts, and the sessions with their devices. See peers.h. */
#include "base/alloc.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"

#include <stdlib.h>
#include <string.h>

#define ROW_VERSION 5
/* Enough for one session with 300 skipped messages. Larger ones of a stranger are discarded. */
#define STRANGER_SESSIONS_MAX (16 << 10)

struct sessions_peer *peers_find(const struct session_manager *m, uint64_t account)
{
	return map_get(&m->peers, account);
}

struct sessions_peer *peers_find_or_add(struct session_manager *m, uint64_t account)
{
	struct sessions_peer *peer = peers_find(m, account);

	if (peer)
		return peer;
	peer = xcalloc(1, sizeof *peer);
	peer->account = account;
	map_put(&m->peers, account, peer);
	return peer;
}

void peers_store_entry(struct session_manager *m, const struct sessions_peer *peer)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, ROW_VERSION);
	buf_u8(&b, peer->flags);
	buf_put(&b, peer->imported, sizeof peer->imported);
	buf_u32(&b, peer->reset_day);
	buf_u8(&b, peer->resets);
	buf_u64(&b, peer->proven_ms);
	buf_u8(&b, peer->n_removals);
	for (unsigned i = 0; i < peer->n_removals; i++) {
		const struct device_removal *r = &peer->removals[i];

		buf_put(&b, r->fingerprint, sizeof r->fingerprint);
		buf_u32(&b, r->device);
		buf_u32(&b, r->list_epoch);
		buf_u8(&b, (uint8_t)r->phase);
		buf_u64(&b, r->wait.since_ms);
		buf_u64(&b, r->last_deferred);
	}
	for (unsigned i = 0; i < DEVLIST_DEVICES_MAX; i++)
		buf_varint(&b, peer->listed_since[i]);
	if (peer->has_list)
		devlist_encode(&b, &peer->list);
	sessions_row_put(m, KEYSTORE_PEER, peer->account, 0, b.data, b.len);
	buf_release(&b);
}

struct sessions_peer *peers_touch(struct session_manager *m, uint64_t account, enum origin origin)
{
	struct sessions_peer *peer = peers_find(m, account);

	if (!peer) {
		peer = peers_find_or_add(m, account);
		peer->flags = origin == ORIGIN_STRANGER ? PEER_FLAG_STRANGER : 0;
		m->count_strangers |= origin == ORIGIN_STRANGER;
	} else if (origin != ORIGIN_STRANGER && peer->flags & PEER_FLAG_STRANGER) {
		peer->flags &= (uint8_t)~PEER_FLAG_STRANGER;
		peer->inbound.origin = origin;
		if (peer->has_list)
			peers_store_entry(m, peer);
	}
	peer->inbound.active_us = clock_us(m->cfg.clock);
	return peer;
}

static void decode_removals(struct sessions_peer *peer, struct cursor *c)
{
	unsigned n = cursor_u8(c);

	c->bad |= n > PEER_REMOVALS_MAX;
	for (peer->n_removals = 0; !c->bad && peer->n_removals < n; peer->n_removals++) {
		struct device_removal *r = &peer->removals[peer->n_removals];
		const uint8_t *fingerprint = cursor_bytes(c, sizeof r->fingerprint);

		if (fingerprint)
			memcpy(r->fingerprint, fingerprint, sizeof r->fingerprint);
		r->device = cursor_u32(c);
		r->list_epoch = cursor_u32(c);
		r->phase = cursor_u8(c);
		r->wait.since_ms = cursor_u64(c);
		r->last_deferred = cursor_u64(c);
	}
}

static int decode_entry(struct sessions_peer *peer, const struct buf *b)
{
	struct cursor c = cursor_of(b->data, b->len);
	int rv;

	if (cursor_u8(&c) != ROW_VERSION)
		return ERR_VERSION;
	peer->flags = cursor_u8(&c);
	cursor_copy(&c, peer->imported, sizeof peer->imported);
	peer->reset_day = cursor_u32(&c);
	peer->resets = cursor_u8(&c);
	peer->proven_ms = cursor_u64(&c);
	decode_removals(peer, &c);
	for (unsigned i = 0; i < DEVLIST_DEVICES_MAX; i++)
		peer->listed_since[i] = cursor_varint32(&c);
	if (c.bad)
		return ERR_FORMAT;
	if (!cursor_left(&c))
		return 0; /* the pin was imported, or its list was lost (row_repair.c) */
	rv = devlist_decode(&peer->list, c.p, cursor_left(&c), NULL);
	peer->has_list = rv == 0;
	return rv;
}

int peers_load_entry(struct session_manager *m, uint64_t account)
{
	struct sessions_peer *peer = peers_find_or_add(m, account);
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_PEER, account, 0, &b);

	if (!rv)
		rv = decode_entry(peer, &b);
	/* If the last key transparency check failed, repeat it before rejecting a send. */
	peer->recheck_proof = true;
	if (peer->flags & PEER_FLAG_RESTORED && !(peer->flags & PEER_FLAG_STRANGER)) {
		peer->list_outdated = true;
		peer->inbound.origin = ORIGIN_MEMBER;
	}
	buf_release(&b);
	return rv;
}

void peers_delete_sessions(struct session_manager *m, const struct sessions_peer *peer,
			   const struct devlist *kept)
{
	for (unsigned i = 0; peer->has_list && i < peer->list.n; i++) {
		const struct devlist_device *d = &peer->list.devices[i];
		const struct devlist_device *same =
			kept ? devlist_find_identity(kept, d->identity) : NULL;

		if (!same || same->device != d->device)
			sessions_row_put(m, KEYSTORE_SESSIONS, peer->account, d->device, NULL, 0);
	}
}

void peers_free(struct sessions_peer *peer)
{
	free(peer->inbound.deferred.entries);
	free(peer);
}

void peers_forget(struct session_manager *m, struct sessions_peer *peer)
{
	uint64_t account = peer->account;

	sessions_emit(m, SESSIONS_EV_FORGOTTEN, account, NULL);
	peers_delete_sessions(m, peer, NULL);
	sessions_row_put(m, KEYSTORE_EARLY_KEYS, account, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_FORMER_IDENTITIES, account, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_UNPINNED_LIST, account, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_PEER, account, 0, NULL, 0);
	key_log_forget_account(m, account);
	peers_free(map_del(&m->peers, account));
}

/* ---- device lists ------------------------------------------------------------------------ */

void peers_set_list(struct sessions_peer *peer, const struct devlist *l)
{
	uint32_t since[DEVLIST_DEVICES_MAX] = { 0 };

	for (unsigned i = 0; peer->has_list && i < l->n; i++) {
		const struct devlist_device *known = devlist_find_identity(&peer->list,
									   l->devices[i].identity);

		since[i] = known ? peer->listed_since[known - peer->list.devices] : l->epoch;
	}
	memcpy(peer->listed_since, since, sizeof since);
	peer->list = *l;
	peer->has_list = true;
	peer->renew_mask = peer->removed_mask = peer->no_prekeys_mask = 0;
}

void peers_mark_unproven(struct session_manager *m, struct sessions_peer *peer, const char *reason)
{
	peer->flags |= PEER_FLAG_UNPROVEN;
	peer->recheck_proof = false;
	peer->not_found = !peer->has_list; /* do not block group messages on this member */
	if (peer->has_list)
		peers_store_entry(m, peer);
	sessions_emit(m, SESSIONS_EV_ALARM, peer->account, reason);
}

uint64_t peers_proof_age_ms(const struct session_manager *m, const struct sessions_peer *peer)
{
	if (!peer->has_list || (peer->account == m->cfg.account && m->own->primary))
		return 0;
	return sessions_now_ms(m) - peer->proven_ms;
}

unsigned peers_device_bit(const struct sessions_peer *peer, uint32_t device)
{
	const struct devlist_device *d = peer->has_list ? devlist_device(&peer->list, device) :
							  NULL;

	return d ? 1u << (d - peer->list.devices) : 0;
}

bool peers_has_other_devices(const struct session_manager *m, const struct sessions_peer *peer)
{
	unsigned all = peer->has_list ? (1u << peer->list.n) - 1 : 0;

	if (peer->account == m->cfg.account)
		all &= ~peers_device_bit(peer, m->cfg.device);
	return all & ~peer->removed_mask;
}

void peers_resume_messages(struct session_manager *m, const struct sessions_peer *peer)
{
	/* Every envelope depends on this account's own device list. */
	if (m->engine)
		delivery_keys_ready(m->engine, peer->account == m->cfg.account ? 0 : peer->account);
}

/* ---- sessions ------------------------------------------------------------- */

int peers_load_sessions(const struct session_manager *m, uint64_t account, uint32_t device,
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

void peers_store_sessions(struct session_manager *m, uint64_t account, uint32_t device,
			  const struct session_set *s)
{
	struct sessions_peer *peer = peers_find(m, account);
	struct buf b = BUF_INIT;
	bool discard;

	/* The device has started a session itself, so no prekeys are needed. */
	if (peer && peer->no_prekeys_mask & peers_device_bit(peer, device)) {
		peer->no_prekeys_mask &= ~peers_device_bit(peer, device);
		peer->reclaim_us = 0;
	}
	session_set_encode(s, &b);
	discard = b.len > STRANGER_SESSIONS_MAX &&
		  peers_find(m, account)->flags & PEER_FLAG_STRANGER;
	sessions_row_put(m, KEYSTORE_SESSIONS, account, device, b.data, discard ? 0 : b.len);
	prim_wipe_buf(&b);
}

void sessions_renew_session(struct session_manager *m, uint64_t account, uint32_t device)
{
	struct sessions_peer *peer = peers_touch(m, account, ORIGIN_CONTACT);
	unsigned bit = peers_device_bit(peer, device);
	uint32_t day = (uint32_t)(sessions_now_ms(m) / DAY_MS);

	if (peer->reset_day != day) {
		peer->reset_day = day;
		peer->resets = 0;
	}
	if (!bit || (peer->renew_mask & bit && peer->want_keys) ||
	    peer->resets >= SESSIONS_RESETS_MAX)
		return;
	peer->resets++;
	peers_store_entry(m, peer);
	peer->renew_mask |= bit;
	peer->want_keys = true;
}

bool sessions_renewal_pending(const struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	return peer && peer->renew_mask && peer->want_keys && !peer->tries;
}

/* ---- application interface --------------------------------------------------------------- */

static void describe_peer(const struct sessions_peer *peer, struct sessions_peer_info *out)
{
	unsigned i;

	memset(out, 0, sizeof *out);
	out->unproven = peer && peer->flags & PEER_FLAG_UNPROVEN;
	out->stranger = peer && peer->flags & PEER_FLAG_STRANGER;
	if (!peer)
		return;
	out->verified = peer->flags & PEER_FLAG_VERIFIED;
	out->changed = peer->flags & PEER_FLAG_CHANGED;
	memcpy(out->fingerprint, peers_pin(peer), sizeof out->fingerprint);
	if (!peer->has_list)
		return;
	out->known = true;
	memcpy(out->aik, peer->list.aik, sizeof out->aik);
	out->epoch = peer->list.epoch;
	out->devices = peer->list.n;
	for (i = 0; i < peer->list.n; i++) {
		out->device[i].device = peer->list.devices[i].device;
		memcpy(out->device[i].ik, peer->list.devices[i].identity, 32);
		out->device[i].primary = peer->list.devices[i].flags & DEVLIST_PRIMARY;
		out->device[i].next_primary = peer->list.devices[i].flags & DEVLIST_NEXT_PRIMARY;
	}
}

void sessions_get_peer(const struct session_manager *m, uint64_t account,
		       struct sessions_peer_info *out)
{
	describe_peer(peers_find(m, account), out);
}

void sessions_read_peer(const struct vault *v, const struct client_row *row,
			struct sessions_peer_info *out)
{
	struct sessions_peer peer = { 0 };
	struct buf b = BUF_INIT;

	if (sessions_decrypt_row(v, row, KEYSTORE_PEER, &b) == 0 && decode_entry(&peer, &b) == 0)
		describe_peer(&peer, out);
	buf_release(&b);
}

int sessions_accept_identity(struct session_manager *m, uint64_t account, bool verified,
			     struct err *e)
{
	struct sessions_peer *peer = peers_find(m, account);

	if (!peer || !peer->has_list)
		return err_set(e, ERR_NOT_FOUND,
			       "cannot accept the account's identity: no identity key is "
			       "known for it");
	peer->flags = (uint8_t)((peer->flags &
				 ~(PEER_FLAG_VERIFIED | PEER_FLAG_CHANGED | PEER_FLAG_STRANGER)) |
				(verified ? PEER_FLAG_VERIFIED : 0));
	peers_store_entry(m, peer);
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

bool sessions_has_other_devices(const struct session_manager *m)
{
	return peers_has_other_devices(m, peers_find(m, m->cfg.account));
}

void sessions_lookup(struct session_manager *m, uint64_t account)
{
	struct sessions_peer *peer = peers_touch(m, account, ORIGIN_CONTACT);

	peer->want_list = true;
	peer->lookup_abandoned = false;
	peer->tries = 0;
	in_flight_outdate(m, CALL_GET_LIST, account);
}

bool sessions_lookup_pending(const struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	return peer && (peer->want_list || peer->list_outdated);
}

bool sessions_lookup_failed(const struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	if (sessions_lookup_pending(m, account))
		return peer->tries >= OUTAGE_TRIES;
	return !peer || peer->lookup_abandoned || peer->flags & PEER_FLAG_UNPROVEN;
}

bool sessions_unlisted(const struct session_manager *m)
{
	return m->own->unlisted;
}

int sessions_has_keys(const struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	return !peer ? -1 : peer->has_list ? 1 : peer->not_found ? 0 : -1;
}
