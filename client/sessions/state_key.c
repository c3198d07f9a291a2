/* Distributes and replaces the account's state key. See state_key.h. */
#include "base/assert.h"
#include "base/minmax.h"
#include "client/sessions/account_state.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/state_key.h"

enum { STATE_KEY_ROW, WRAPPING_KEY_ROW, REPLACED_EPOCH_ROW }; /* IDs in KEYSTORE_STATE_KEY */

static_assert(DEVLIST_STATE_KEY_LEN == PRIM_AEAD_NONCE + PRIM_KEY + PRIM_AEAD_TAG,
	      "a device list must have room for the encrypted key");

static bool load_key(const struct session_manager *m, uint64_t row, uint8_t key[PRIM_KEY])
{
	struct buf b = BUF_INIT;
	bool found = sessions_row_get(m, KEYSTORE_STATE_KEY, row, 0, &b) == 0 && b.len == PRIM_KEY;

	if (found)
		memcpy(key, b.data, PRIM_KEY);
	prim_wipe_buf(&b);
	return found;
}

void sessions_state_key(struct session_manager *m, uint8_t key[32])
{
	if (load_key(m, STATE_KEY_ROW, key))
		return;
	rand_fill(m->cfg.rand, key, PRIM_KEY);
	sessions_row_put(m, KEYSTORE_STATE_KEY, STATE_KEY_ROW, 0, key, PRIM_KEY);
	m->cfg.store->ops->sync(m->cfg.store, NULL);
}

static void derive_wrapping_key(const struct session_manager *m, const uint8_t ik[32],
				uint8_t key[32])
{
	static const char label[] = "quipu/1 wrapping-key";

	AN(m->own->primary);
	AZ(prim_hkdf(key, PRIM_KEY, ik, SIGN_PUBLIC_LEN, m->own->aik.secret, SIGN_SEED_LEN, label,
		     sizeof label - 1));
}

bool sessions_make_grant(const struct session_manager *m, const uint8_t ik[32],
			 struct linking_grant *g)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	if (!m->own->primary || !devlist_find_identity(&own_account->list, ik))
		return false;
	g->list = own_account->list;
	derive_wrapping_key(m, ik, g->wrapping_key);
	g->key_log_len = key_log_export(m, g->key_log);
	return true;
}

bool state_key_wrapping_key(const struct session_manager *m, const struct devlist_device *d,
			    uint8_t key[PRIM_KEY])
{
	if (m->own->primary)
		derive_wrapping_key(m, d->identity, key);
	return m->own->primary || load_key(m, WRAPPING_KEY_ROW, key);
}

void state_key_store_wrapping_key(struct session_manager *m, const uint8_t key[PRIM_KEY])
{
	sessions_row_put(m, KEYSTORE_STATE_KEY, WRAPPING_KEY_ROW, 0, key, PRIM_KEY);
}

bool sessions_list_drops_device(const struct devlist *current, const struct devlist *next)
{
	for (unsigned i = 0; i < current->n; i++)
		if (!devlist_find_identity(next, current->devices[i].identity))
			return true;
	return false;
}

void state_key_distribute(struct session_manager *m, const struct devlist *current,
			  struct devlist *next)
{
	uint8_t key[PRIM_KEY], wrapping_key[PRIM_KEY];

	if (sessions_list_drops_device(current, next) || !load_key(m, STATE_KEY_ROW, key))
		rand_fill(m->cfg.rand, key, sizeof key);
	for (struct devlist_device *d = next->devices; d < next->devices + next->n; d++) {
		derive_wrapping_key(m, d->identity, wrapping_key);
		rand_fill(m->cfg.rand, d->state_key, PRIM_AEAD_NONCE);
		prim_aead_encrypt(d->state_key + PRIM_AEAD_NONCE, wrapping_key, d->state_key, NULL,
				  0, key, sizeof key);
		d->has_state_key = true;
	}
	prim_wipe(key, sizeof key);
	prim_wipe(wrapping_key, sizeof wrapping_key);
}

static bool decrypt_own_entry(const struct session_manager *m, const struct devlist *l,
			      uint8_t key[PRIM_KEY])
{
	const struct devlist_device *d = devlist_device(l, m->cfg.device);
	uint8_t wrapping_key[PRIM_KEY];
	int rv;

	if (!d || !d->has_state_key || !state_key_wrapping_key(m, d, wrapping_key))
		return false;
	rv = prim_aead_decrypt(key, wrapping_key, d->state_key, NULL, 0,
			       d->state_key + PRIM_AEAD_NONCE, PRIM_KEY + PRIM_AEAD_TAG);
	prim_wipe(wrapping_key, sizeof wrapping_key);
	return rv == 0;
}

void state_key_adopt(struct session_manager *m, const struct devlist *l)
{
	uint8_t key[PRIM_KEY], old[PRIM_KEY], epoch[4];
	bool replaced;

	if (!decrypt_own_entry(m, l, key))
		return;
	replaced = load_key(m, STATE_KEY_ROW, old) && !prim_equal(key, old, sizeof key);
	sessions_row_put(m, KEYSTORE_STATE_KEY, STATE_KEY_ROW, 0, key, sizeof key);
	prim_wipe(key, sizeof key);
	prim_wipe(old, sizeof old);
	if (replaced) {
		put_u32(epoch, l->epoch);
		sessions_row_put(m, KEYSTORE_STATE_KEY, REPLACED_EPOCH_ROW, 0, epoch, sizeof epoch);
		account_state_request_snapshot(m);
		sessions_emit(m, SESSIONS_EV_STATE_KEY, m->cfg.account, NULL);
	}
}

uint32_t sessions_state_key_epoch(const struct session_manager *m)
{
	uint32_t epoch = m->own->first_epoch;
	struct buf b = BUF_INIT;

	if (!sessions_row_get(m, KEYSTORE_STATE_KEY, REPLACED_EPOCH_ROW, 0, &b) && b.len == 4)
		epoch = (uint32_t)max_u64(epoch, get_u32(b.data));
	buf_release(&b);
	return epoch;
}
