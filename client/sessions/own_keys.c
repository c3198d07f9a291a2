/* Manages this device's keys and the account's device list, which the primary device signs. */
#include "base/assert.h"
#include "base/minmax.h"
#include "client/content/blob.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/removals.h"
#include "client/sessions/state_key.h"

#include <string.h>

/* IDs in KEYSTORE_PUBLISHED. The `sub` of an EARLIER_LIST_ROW is the list's epoch. */
enum {
	PUBLISHED_EPOCH_ROW,
	EARLIER_LIST_ROW,
	FIRST_EPOCH_ROW,
	REMOVAL_EPOCH_ROW,
	REPLAY_EPOCH_ROW,
	LAST_DEVICE_ROW, /* the highest device number that this device has ever listed */
	RECOVERED_ROW,	 /* own->recovered_s */
	TAKEOVER_EPOCH_ROW,
	LOOKUP_DUE_ROW /* 1 from a notice about the own list until its lookup */
};
#define EARLIER_LISTS_MAX 256

void sessions_store_keyring(struct session_manager *m)
{
	struct buf b = BUF_INIT;

	if (keyring_is_exhausted(&m->own->keyring))
		m->own->maintenance_us = 0;
	keyring_encode(&m->own->keyring, &b);
	sessions_row_put(m, KEYSTORE_KEYRING, 0, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

static void store_epoch(struct session_manager *m, uint64_t row, uint32_t epoch)
{
	uint8_t value[4];

	put_u32(value, epoch);
	sessions_row_put(m, KEYSTORE_PUBLISHED, row, 0, value, sizeof value);
}

static uint32_t load_epoch(const struct session_manager *m, uint64_t row)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_PUBLISHED, row, 0, &b);
	uint32_t epoch = rv == 0 && b.len == 4 ? get_u32(b.data) : 0;

	buf_release(&b);
	return epoch;
}

bool sessions_own_lookup_is_due(const struct session_manager *m)
{
	return load_epoch(m, LOOKUP_DUE_ROW);
}

void sessions_set_own_lookup_due(struct session_manager *m, bool due)
{
	if (due != sessions_own_lookup_is_due(m))
		store_epoch(m, LOOKUP_DUE_ROW, due);
}

void sessions_set_first_epoch(struct session_manager *m, uint32_t epoch)
{
	m->own->first_epoch = epoch;
	store_epoch(m, FIRST_EPOCH_ROW, epoch);
}

/* Makes this device the only one of a list that has the account and its identity key. */
static void list_only_this_device(const struct session_manager *m, struct devlist *l)
{
	struct devlist_device *d = &l->devices[0];

	memset(l->devices, 0, sizeof l->devices);
	l->n = 1;
	d->device = m->cfg.device;
	d->flags = DEVLIST_PRIMARY;
	memcpy(d->identity, m->own->self.ik.public, sizeof d->identity);
	memcpy(d->auth, m->own->self.auth.public, sizeof d->auth);
	d->suites[0] = SUITE_HYBRID;
	devlist_prove(d->proof, l->account, l->aik, d->auth, &m->own->self.ik);
}

void sessions_create_own_list(struct session_manager *m, const struct devlist *before)
{
	struct sessions_peer *peer = peers_find_or_add(m, m->cfg.account);
	struct devlist *l = &peer->list;
	uint8_t previous[SHA256_LEN] = { 0 };
	uint32_t epoch = before ? before->epoch + 1 : 1;

	if (before)
		memcpy(previous, before->hash, sizeof previous);
	memset(l, 0, sizeof *l);
	l->account = m->cfg.account;
	l->epoch = epoch;
	memcpy(l->previous, previous, sizeof l->previous);
	l->day = (uint32_t)(sessions_now_ms(m) / DAY_MS);
	memcpy(l->aik, m->own->aik.public, sizeof l->aik);
	list_only_this_device(m, l);
	devlist_sign(l, &m->own->aik);
	peer->has_list = true;
	peers_store_entry(m, peer);
	sessions_set_first_epoch(m, epoch);
}

static void store_account_key(struct session_manager *m, const uint8_t seed[SIGN_SEED_LEN])
{
	sign_key_from_seed(&m->own->aik, seed);
	m->own->primary = true;
	sessions_row_put(m, KEYSTORE_ACCOUNT_KEY, 0, 0, seed, SIGN_SEED_LEN);
}

static void delete_account_key(struct session_manager *m)
{
	sign_key_wipe(&m->own->aik);
	m->own->primary = false;
	sessions_row_put(m, KEYSTORE_ACCOUNT_KEY, 0, 0, NULL, 0);
}

void sessions_resign_primary(struct session_manager *m)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);

	delete_account_key(m);
	sessions_row_put(m, KEYSTORE_PEER, m->cfg.account, 0, NULL, 0);
	sessions_set_first_epoch(m, 0);
	own_account->has_list = false;
	sessions_lookup(m, m->cfg.account);
}

void sessions_store_identity(struct session_manager *m)
{
	struct buf b = BUF_INIT;

	m->own->self.account = m->cfg.account;
	m->own->self.device = m->cfg.device;
	identity_encode(&m->own->self, &b);
	sessions_row_put(m, KEYSTORE_IDENTITY, 0, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

void sessions_create_account(struct session_manager *m)
{
	sign_key_generate(&m->own->aik, m->cfg.rand);
	m->own->primary = true;
	sessions_row_put(m, KEYSTORE_ACCOUNT_KEY, 0, 0, m->own->aik.secret, SIGN_SEED_LEN);
	sessions_create_own_list(m, NULL);
}

void sessions_sign_refresh(const struct session_manager *m, const uint8_t current[32],
			   const uint8_t next[32], uint8_t signature[64])
{
	struct buf b = BUF_INIT;

	sign_u64(&b, m->cfg.account);
	sign_u32(&b, m->cfg.device);
	buf_put(&b, current, 32);
	buf_put(&b, next, 32);
	sign_message(signature, SIGN_REFRESH, b.data, b.len, &m->own->self.auth);
	prim_wipe_buf(&b);
}

const struct device_identity *sessions_identity(const struct session_manager *m)
{
	return &m->own->self;
}

const struct sign_key *sessions_account_key(const struct session_manager *m)
{
	return m->own->primary ? &m->own->aik : NULL;
}

int sessions_load_own_keys(struct session_manager *m, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_IDENTITY, 0, 0, &b);

	if (rv == ERR_NOT_FOUND) {
		identity_generate(&m->own->self, SUITES_OFFERED, m->cfg.rand);
		sessions_store_identity(m);
		sessions_create_account(m);
		return 0;
	}
	if (!rv)
		rv = identity_decode(&m->own->self, b.data, b.len, e);
	else
		err_set(e, rv, "cannot decrypt the key store: the key file does not match it");
	prim_wipe_buf(&b);
	if (!rv && sessions_row_get(m, KEYSTORE_ACCOUNT_KEY, 0, 0, &b) == 0 &&
	    b.len == SIGN_SEED_LEN) {
		sign_key_from_seed(&m->own->aik, b.data);
		m->own->primary = true;
	}
	prim_wipe_buf(&b);
	if (!rv && sessions_row_get(m, KEYSTORE_KEYRING, 0, 0, &b) == 0)
		rv = keyring_decode(&m->own->keyring, b.data, b.len, e);
	prim_wipe_buf(&b);
	m->own->first_epoch = load_epoch(m, FIRST_EPOCH_ROW);
	m->own->published_epoch = load_epoch(m, PUBLISHED_EPOCH_ROW);
	m->own->removal_epoch = load_epoch(m, REMOVAL_EPOCH_ROW);
	m->own->replay_epoch = load_epoch(m, REPLAY_EPOCH_ROW);
	m->own->takeover_epoch = load_epoch(m, TAKEOVER_EPOCH_ROW);
	m->own->recovered_s = load_epoch(m, RECOVERED_ROW);
	return rv;
}

/* ---- adding and removing devices --------------------------------------------------------- */

static uint32_t next_primary_of(const struct devlist *l)
{
	for (unsigned i = 0; i < l->n; i++)
		if (l->devices[i].flags & DEVLIST_NEXT_PRIMARY)
			return l->devices[i].device;
	return 0;
}

/* Signs `l`, a changed copy of the current list, as its successor. If the current list names the
 * next primary device, that one signs the successor, unless the successor removes it. */
static int sign_list(struct session_manager *m, struct devlist *l, struct err *e)
{
	const struct devlist *current = &peers_find(m, m->cfg.account)->list;

	if (next_primary_of(current) && next_primary_of(l))
		return err_set(e, ERR_FULL,
			       "cannot change the device list: device %u is becoming the primary "
			       "device; connect it, or remove it",
			       next_primary_of(current));
	if (l->epoch > m->own->published_epoch + EARLIER_LISTS_MAX)
		return err_set(e, ERR_FULL,
			       "cannot change the device list: too many changes are unpublished");
	l->epoch++;
	memcpy(l->previous, current->hash, sizeof l->previous);
	state_key_distribute(m, current, l);
	l->has_succession = false;
	l->day = (uint32_t)(sessions_now_ms(m) / DAY_MS);
	devlist_sign(l, &m->own->aik);
	return devlist_verify(l, e);
}

static void keep_earlier_list(struct session_manager *m, const struct devlist *l)
{
	struct buf b = BUF_INIT;

	devlist_encode(&b, l);
	sessions_row_put(m, KEYSTORE_PUBLISHED, EARLIER_LIST_ROW, l->epoch, b.data, b.len);
	if (l->epoch > EARLIER_LISTS_MAX)
		sessions_row_put(m, KEYSTORE_PUBLISHED, EARLIER_LIST_ROW,
				 l->epoch - EARLIER_LISTS_MAX, NULL, 0);
	buf_release(&b);
}

/* Makes `l` the current list. Its predecessors are kept, because the server accepts lists only in
 * order, and a restore from a backup loses even those that it has accepted. */
static int store_list(struct session_manager *m, struct sessions_peer *own_account,
		      const struct devlist *l, struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv;

	if (sessions_list_drops_device(&own_account->list, l))
		m->own->removal_epoch = l->epoch;
	store->ops->begin(store);
	removals_on_list(m, own_account, l);
	keep_earlier_list(m, &own_account->list);
	peers_set_list(own_account, l);
	store_epoch(m, REMOVAL_EPOCH_ROW, m->own->removal_epoch);
	state_key_adopt(m, l);
	peers_store_entry(m, own_account);
	rv = store->ops->commit(store, e);
	return rv ? rv : store->ops->sync(store, e);
}

/* Signs and stores `l` as the successor of the current device list. */
static int sign_next_list(struct session_manager *m, struct sessions_peer *own_account,
			  struct devlist *l, struct err *e)
{
	int rv = sign_list(m, l, e);

	return rv ? rv : store_list(m, own_account, l, e);
}

/* To contacts and groups, this is a primary device that adds one device and removes all others. */
int sessions_recover_account(struct session_manager *m, const uint8_t aik_seed[SIGN_SEED_LEN],
			     const struct devlist *latest, struct err *e)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	struct devlist l = *latest;

	store_account_key(m, aik_seed);
	store_epoch(m, RECOVERED_ROW, (uint32_t)(sessions_now_ms(m) / 1000 + 1));
	m->own->published_epoch = latest->epoch;
	store_epoch(m, PUBLISHED_EPOCH_ROW, latest->epoch);
	sessions_set_first_epoch(m, latest->epoch + 1);
	peers_set_list(own_account, latest);
	list_only_this_device(m, &l);
	return sign_next_list(m, own_account, &l, e);
}

static bool load_earlier_list(const struct session_manager *m, uint32_t epoch, struct devlist *l)
{
	struct buf b = BUF_INIT;
	bool found = !sessions_row_get(m, KEYSTORE_PUBLISHED, EARLIER_LIST_ROW, epoch, &b) &&
		     !devlist_decode(l, b.data, b.len, NULL);

	buf_release(&b);
	return found;
}

void sessions_keep_predecessor(struct session_manager *m, struct bytes list)
{
	struct devlist l, kept;

	if (m->own->primary && list.len && !devlist_decode(&l, list.data, list.len, NULL) &&
	    l.epoch < max_u64(m->own->first_epoch, m->own->takeover_epoch) &&
	    m->own->published_epoch - l.epoch < EARLIER_LISTS_MAX &&
	    !load_earlier_list(m, l.epoch, &kept))
		keep_earlier_list(m, &l);
}

bool sessions_disowns_list(const struct session_manager *m, const struct devlist *l)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);
	struct devlist kept;

	if (!m->own->primary || !own_account || !own_account->has_list)
		return false;
	if (l->epoch > own_account->list.epoch && sessions_next_primary(m))
		return false;
	if (l->epoch >= own_account->list.epoch)
		kept = own_account->list;
	else if (!load_earlier_list(m, l->epoch, &kept))
		return false;
	return memcmp(l->hash, kept.hash, sizeof kept.hash) != 0;
}

bool sessions_published_list(const struct session_manager *m, struct devlist *l)
{
	if (sessions_has_unpublished_list(m))
		return !m->own->replay_epoch && load_earlier_list(m, m->own->published_epoch, l);
	*l = peers_find(m, m->cfg.account)->list;
	return true;
}

void sessions_next_own_list(struct session_manager *m, struct devlist *l)
{
	const struct devlist *current = &peers_find_or_add(m, m->cfg.account)->list;
	uint32_t epoch = m->own->replay_epoch ? m->own->replay_epoch : m->own->published_epoch + 1;

	/* After a re-registration, the first list of this device does not have epoch 1. */
	if (!m->own->replay_epoch || !load_earlier_list(m, epoch, l))
		epoch = (uint32_t)max_u64(epoch, m->own->first_epoch);
	if (epoch >= current->epoch || !load_earlier_list(m, epoch, l))
		*l = *current;
}

void sessions_replay_lists(struct session_manager *m, uint32_t epoch)
{
	m->own->replay_epoch = epoch <= m->own->published_epoch ? epoch : 0;
	store_epoch(m, REPLAY_EPOCH_ROW, m->own->replay_epoch);
}

void sessions_on_list_published(struct session_manager *m, uint32_t epoch)
{
	if (epoch > m->own->published_epoch) {
		m->own->published_epoch = epoch;
		store_epoch(m, PUBLISHED_EPOCH_ROW, epoch);
	}
	if (m->own->replay_epoch)
		sessions_replay_lists(m, epoch + 1);
	m->own->lists_name_inactive &= sessions_has_unpublished_list(m);
}

/* Removes the devices in the bit mask, except this device. */
static void remove_devices(const struct session_manager *m, struct devlist *l, unsigned mask)
{
	unsigned i, n = 0;

	for (i = 0; i < l->n; i++)
		if (!(mask >> i & 1) || l->devices[i].device == m->cfg.device)
			l->devices[n++] = l->devices[i];
	memset(&l->devices[n], 0, (l->n - n) * sizeof *l->devices);
	l->n = n;
}

/* The next primary device may have signed lists before it was logged out. Removing it from this
 * device's list would fork them, so a lookup must follow that news. */
static bool may_have_been_succeeded(struct session_manager *m,
				    const struct sessions_peer *own_account)
{
	bool gone = own_account->removed_mask &
		    peers_device_bit(own_account, sessions_next_primary(m));

	if (gone && !m->own->next_primary_gone)
		sessions_lookup(m, m->cfg.account);
	m->own->next_primary_gone = gone;
	return gone && (sessions_lookup_pending(m, m->cfg.account) ||
			sessions_lookup_failed(m, m->cfg.account));
}

void sessions_prune_own_list(struct session_manager *m)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	struct devlist l = own_account->list;

	if (may_have_been_succeeded(m, own_account))
		return;
	remove_devices(m, &l, own_account->removed_mask);
	if (l.n == own_account->list.n)
		own_account->removed_mask = 0;
	else if (sign_next_list(m, own_account, &l, NULL) == 0)
		sessions_emit(m, SESSIONS_EV_DEVICES, own_account->account,
			      "the server has logged out a device, so its keys were revoked");
}

void sessions_on_inactive_devices(struct session_manager *m, const uint32_t *devices, unsigned n)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);

	for (unsigned i = 0; i < n; i++)
		own_account->removed_mask |= peers_device_bit(own_account, devices[i]);
	sessions_prune_own_list(m);
	m->own->lists_name_inactive = true;
}

bool sessions_has_unpublished_list(const struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	return own_account &&
	       (m->own->replay_epoch ||
		(m->own->primary && m->own->published_epoch < own_account->list.epoch));
}

bool sessions_is_primary(const struct session_manager *m)
{
	return m->own->primary;
}

void sessions_set_registered_devices(struct session_manager *m, const uint32_t *devices, unsigned n)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	unsigned i, registered = 0;

	for (i = 0; i < n; i++)
		registered |= peers_device_bit(own_account, devices[i]);
	own_account->removed_mask = own_account->has_list ?
					    ((1u << own_account->list.n) - 1) & ~registered :
					    0;
}

static bool has_auth_key(const struct devlist *l, const uint8_t auth[SIGN_PUBLIC_LEN])
{
	for (unsigned i = 0; i < l->n; i++)
		if (memcmp(l->devices[i].auth, auth, SIGN_PUBLIC_LEN) == 0)
			return true;
	return false;
}

int sessions_add_device(struct session_manager *m, uint32_t device, const uint8_t ik[32],
			const uint8_t auth[32], const uint8_t proof[64], struct err *e)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	struct devlist l = own_account->list;
	const struct devlist_device *listed = devlist_find_identity(&l, ik);
	struct devlist_device *d;

	if (!m->own->primary || !own_account->has_list)
		return err_set(e, ERR_PERM,
			       "cannot add device: only the primary device can change the device "
			       "list");
	if (listed && listed->device == device)
		return 0;
	/* A reused number would bring back the sender keys of a removed device. */
	if (listed || device <= l.devices[l.n - 1].device ||
	    device <= load_epoch(m, LAST_DEVICE_ROW) || has_auth_key(&l, auth))
		return err_set(e, ERR_INVALID,
			       "cannot add device %u: its number or its keys are not new; start "
			       "again with a new link code",
			       device);
	remove_devices(m, &l, own_account->removed_mask);
	if (l.n == DEVLIST_DEVICES_MAX)
		return err_set(e, ERR_FULL, "cannot add device: an account has at most %u devices",
			       DEVLIST_DEVICES_MAX);
	d = &l.devices[l.n];
	memset(d, 0, sizeof *d);
	d->device = device;
	memcpy(d->identity, ik, sizeof d->identity);
	memcpy(d->auth, auth, sizeof d->auth);
	memcpy(d->proof, proof, sizeof d->proof);
	d->suites[0] = SUITE_HYBRID;
	l.n++;
	store_epoch(m, LAST_DEVICE_ROW, device);
	return sign_next_list(m, own_account, &l, e);
}

int sessions_remove_device(struct session_manager *m, uint32_t device, struct err *e)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	struct devlist l = own_account->list;

	if (!m->own->primary || !own_account->has_list || device == m->cfg.device)
		return err_set(e, ERR_PERM,
			       "cannot remove device: only the primary device can remove "
			       "devices, and it cannot remove itself");
	if (!devlist_device(&l, device))
		return 0;
	remove_devices(m, &l, own_account->removed_mask | peers_device_bit(own_account, device));
	return sign_next_list(m, own_account, &l, e);
}

int sessions_remove_unregistered_devices(struct session_manager *m, struct err *e)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	unsigned mask = own_account->removed_mask & ~peers_device_bit(own_account, m->cfg.device);
	struct devlist l = own_account->list;

	if (!m->own->primary || !mask)
		return 0;
	remove_devices(m, &l, mask);
	/* The next primary device will remove them. */
	return next_primary_of(&l) ? 0 : sign_next_list(m, own_account, &l, e);
}

void sessions_encode_own_list(const struct session_manager *m, struct buf *out)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	if (own_account && own_account->has_list)
		devlist_encode(out, &own_account->list);
}

/* ---- transferring the primary role ------------------------------------------------------- */

/* An offer is a blob (client/content/blob.h) of: the AIK's seed, the highest device number so far
 * (u32), the removal epoch (u32), and the caller's secrets. The list's hash covers its signature,
 * so the key is unknown until the primary device releases that list. */
static bool derive_offer_key(const struct session_manager *m, const struct devlist *l,
			     uint8_t key[PRIM_KEY])
{
	static const char label[] = "quipu/1 primary-offer";
	uint8_t wrapping_key[PRIM_KEY];

	if (!state_key_wrapping_key(m, devlist_device(l, next_primary_of(l)), wrapping_key))
		return false;
	AZ(prim_hkdf(key, PRIM_KEY, l->hash, sizeof l->hash, wrapping_key, sizeof wrapping_key,
		     label, sizeof label - 1));
	prim_wipe(wrapping_key, sizeof wrapping_key);
	return true;
}

uint32_t sessions_next_primary(const struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	return own_account && own_account->has_list ? next_primary_of(&own_account->list) : 0;
}

bool sessions_is_later_primary(const struct session_manager *m)
{
	return m->own->primary && m->own->takeover_epoch;
}

int sessions_offer_role(struct session_manager *m, uint32_t device, struct bytes secrets,
			struct devlist *l, struct buf *offer, struct err *e)
{
	struct buf plain = BUF_INIT;
	uint8_t key[PRIM_KEY];
	int rv;

	*l = peers_find(m, m->cfg.account)->list;
	if (!m->own->primary || device == m->cfg.device || !devlist_device(l, device))
		return err_set(e, ERR_INVALID,
			       "cannot transfer the primary role: device %u is not a linked device",
			       device);
	l->devices[devlist_device(l, device) - l->devices].flags |= DEVLIST_NEXT_PRIMARY;
	rv = sign_list(m, l, e);
	if (rv)
		return rv;
	buf_reserve(&plain, SIGN_SEED_LEN + 8 + secrets.len);
	buf_put(&plain, m->own->aik.secret, SIGN_SEED_LEN);
	buf_u32(&plain, load_epoch(m, LAST_DEVICE_ROW));
	buf_u32(&plain, m->own->removal_epoch);
	buf_put(&plain, secrets.data, secrets.len);
	AN(derive_offer_key(m, l, key));
	blob_encrypt(key, m->cfg.account, plain.data, plain.len, m->cfg.rand, offer);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&plain);
	return 0;
}

int sessions_commit_offer(struct session_manager *m, const struct devlist *l, struct err *e)
{
	struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	if (memcmp(l->previous, own_account->list.hash, sizeof l->previous) != 0)
		return err_set(e, ERR_INVALID,
			       "cannot transfer the primary role: the device list has changed "
			       "meanwhile");
	return store_list(m, own_account, l, e);
}

static void take_role(struct session_manager *m, const uint8_t *seed, uint32_t last_device,
		      uint32_t removal_epoch)
{
	struct sessions_peer *own_account = peers_find(m, m->cfg.account);
	struct devlist l = own_account->list;

	store_account_key(m, seed);
	store_epoch(m, LAST_DEVICE_ROW, last_device);
	m->own->removal_epoch = removal_epoch;
	m->own->takeover_epoch = l.epoch + 1;
	store_epoch(m, TAKEOVER_EPOCH_ROW, m->own->takeover_epoch);
	m->own->published_epoch = l.epoch;
	store_epoch(m, PUBLISHED_EPOCH_ROW, l.epoch);
	own_account->flags &= (uint8_t)~PEER_FLAG_RESTORED;
	for (struct devlist_device *d = l.devices; d < l.devices + l.n; d++) {
		d->flags &= ~(uint32_t)(DEVLIST_PRIMARY | DEVLIST_NEXT_PRIMARY);
		d->flags |= d->device == m->cfg.device ? DEVLIST_PRIMARY : 0;
	}
	if (!sign_next_list(m, own_account, &l, NULL))
		sessions_emit(m, SESSIONS_EV_DEVICES, m->cfg.account,
			      "this is now the primary device");
}

bool sessions_take_role(struct session_manager *m, struct bytes offer,
			void (*adopt)(void *arg, struct bytes secrets), void *arg)
{
	enum { FIXED_LEN = SIGN_SEED_LEN + 8 };
	struct buf plain = BUF_INIT;
	uint8_t key[PRIM_KEY];
	bool valid = sessions_next_primary(m) == m->cfg.device &&
		     derive_offer_key(m, &peers_find(m, m->cfg.account)->list, key) &&
		     !blob_decrypt(key, m->cfg.account, offer.data, offer.len, &plain) &&
		     plain.len >= FIXED_LEN;

	if (valid) {
		adopt(arg, bytes_of(plain.data + FIXED_LEN, plain.len - FIXED_LEN));
		take_role(m, plain.data, get_u32(plain.data + SIGN_SEED_LEN),
			  get_u32(plain.data + SIGN_SEED_LEN + 4));
	}
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&plain);
	return valid;
}

/* The earlier lists stay. After a restore, this device may be the only one that can return them. */
void sessions_check_takeover(struct session_manager *m, const struct devlist *l)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);
	const struct devlist *current = &own_account->list;
	uint8_t key[PRIM_KEY];

	if (!m->own->primary || !sessions_next_primary(m) || l->epoch <= current->epoch ||
	    memcmp(l->aik, current->aik, sizeof l->aik) != 0)
		return;
	state_key_wrapping_key(m, devlist_device(current, m->cfg.device), key);
	state_key_store_wrapping_key(m, key);
	prim_wipe(key, sizeof key);
	keep_earlier_list(m, current);
	sessions_on_list_published(m, current->epoch);
	delete_account_key(m);
	sessions_emit(m, SESSIONS_EV_RESIGNED, m->cfg.account, NULL);
}
