/* An encrypted content as it goes on the wire: the ciphertext once, and a key for
 * each device that may read it (e2ee.md 7).  It is made once for a list of devices and
 * only repeated after that: a ratchet must not encrypt two things with one key. */
#ifndef QUIPU_CLIENT_STORE_OUTGOING_ENVELOPE_H
#define QUIPU_CLIENT_STORE_OUTGOING_ENVELOPE_H

#include <stddef.h>
#include <stdint.h>

struct client_parcel {
	/* Epochs of the device lists it was made for; to a group: list is its gepoch, and
	 * there are no keys. */
	uint32_t list, ownlist;
	const uint8_t *body;	   /* NULL: no parcel */
	const uint8_t *keys, *own; /* fields of base/proto/wire.tbl, as CBOR */
	uint32_t body_len, keys_len, own_len;
};

#define CLIENT_KEYS_MAX (8 * 2100u) /* bytes of keys, and of own */

/* One allocation for all three, freed by release. */
void client_parcel_copy(struct client_parcel *to, const struct client_parcel *from);
void client_parcel_release(struct client_parcel *p);
static inline size_t client_parcel_size(const struct client_parcel *p)
{
	return (size_t)p->body_len + p->keys_len + p->own_len;
}

#endif
