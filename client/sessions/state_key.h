/* The state key is the secret from which an account's devices derive the keys of its snapshot and
 * its profile (client/content/blob.h).
 *
 * Each device list after the first holds it, encrypted to each listed device. A list that drops a
 * device has a new state key. A device therefore learns of a removal and of the new key in one
 * signed step, however long it was offline.
 *
 *   wrapping key  HKDF-SHA-256(salt: the device's IK, the seed of the AIK, "quipu/1 wrapping-key")
 *   in the list   random nonce (24) | XChaCha20-Poly1305 of the state key under the wrapping key
 *
 * A linked device receives its wrapping key in the grant (client/e2ee/account/linking.h). */
#ifndef QUIPU_CLIENT_SESSIONS_STATE_KEY_H
#define QUIPU_CLIENT_SESSIONS_STATE_KEY_H

#include "client/sessions/manager_impl.h"

/* Returns true if `next` lacks a device of `current`. */
bool sessions_list_drops_device(const struct devlist *current, const struct devlist *next);

/* On the primary device: encrypts the state key to the devices of `next`, the unsigned successor of
 * `current`. A new key takes effect only with state_key_adopt(). */
void state_key_distribute(struct session_manager *m, const struct devlist *current,
			  struct devlist *next);

/* Stores the state key of a verified list of this account, in the transaction that pins it. */
void state_key_adopt(struct session_manager *m, const struct devlist *l);

/* Returns the wrapping key of a listed device. A linked device has only its own, and returns false
 * if that is lost. */
bool state_key_wrapping_key(const struct session_manager *m, const struct devlist_device *d,
			    uint8_t key[PRIM_KEY]);
void state_key_store_wrapping_key(struct session_manager *m, const uint8_t key[PRIM_KEY]);

#endif
