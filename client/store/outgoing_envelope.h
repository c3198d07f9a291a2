/* An encrypted message as it is sent: one ciphertext, and a key for each recipient device. The
 * envelope is built once per set of devices and stored, so that retransmissions do not advance
 * the ratchets. */
#ifndef QUIPU_CLIENT_STORE_OUTGOING_ENVELOPE_H
#define QUIPU_CLIENT_STORE_OUTGOING_ENVELOPE_H

#include <stddef.h>
#include <stdint.h>

struct client_out_envelope {
	/* Epochs of the recipient's and the sender's device lists. For a group message,
	 * list_epoch is the group epoch and there are no keys. */
	uint32_t list_epoch, own_list_epoch;
	const uint8_t *body; /* NULL if there is no envelope */
	/* CBOR arrays of the keys for the recipient's and the sender's devices. */
	const uint8_t *keys, *own_keys;
	uint32_t body_len, keys_len, own_keys_len;
};

#define CLIENT_KEYS_MAX (8 * 2100u) /* size limit of each key array, in bytes */

/* Makes a deep copy in one allocation, which client_out_envelope_release() frees. */
void client_out_envelope_copy(struct client_out_envelope *to,
			      const struct client_out_envelope *from);
void client_out_envelope_release(struct client_out_envelope *p);
static inline size_t client_out_envelope_size(const struct client_out_envelope *p)
{
	return (size_t)p->body_len + p->keys_len + p->own_keys_len;
}

#endif
