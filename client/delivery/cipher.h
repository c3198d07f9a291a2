/* The interface between the delivery engine and end-to-end encryption. It is implemented by
 * client/sessions/driver/cipher.c. An engine without a cipher passes bodies through unchanged.
 *
 * To send, the engine calls encrypt(), which builds an envelope for the recipient's current
 * devices. The envelope and the new ratchet state are stored in one transaction and synced
 * before transmission, and retransmissions reuse that envelope. If the server reports a device
 * mismatch (409 or 410), the engine calls on_mismatch() and then encrypt() again.
 *
 * To receive, the engine calls decrypt(), and stores the cursor and the new ratchet state in one
 * transaction before it acknowledges the record.
 *
 * The callbacks may write rows to the store, but must not re-enter the engine. */
#ifndef QUIPU_CLIENT_DELIVERY_CIPHER_H
#define QUIPU_CLIENT_DELIVERY_CIPHER_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "client/store/store.h"

struct delivery_cipher;

/* An encrypted inbox record. The pointers are borrowed. */
struct delivery_in_envelope {
	struct client_record record; /* its body is the ciphertext */
	uint64_t offset;	     /* log offset of a body that must be fetched; 0 if inline */
	uint32_t list_epoch; /* epoch of this account's device list, as used by the sender */
	uint8_t kind;	     /* 1 key exchange, 2 ratchet message, 0 no key for this device */
	const uint8_t *key;
	uint32_t key_len;
	uint32_t cutoff_epoch; /* set by the cipher when a group message arrives */
	/* Set by the cipher for a resent message that waits for this group. The record's body is
	 * then the content, and `key` is the identity key of the device that has encrypted it. */
	uint64_t resent_group;
};

enum delivery_encrypt_result {
	DELIVERY_ENCRYPT_OK, /* *out is valid until the next call */
	/* The message waits for keys until delivery_keys_ready(). If the wait may be long, *problem
	 * is set to the static name of its cause. */
	DELIVERY_ENCRYPT_DEFERRED,
	DELIVERY_ENCRYPT_REJECTED, /* *problem is set to a static problem name */
};

enum delivery_decrypt_result {
	DELIVERY_DECRYPT_OK,	   /* `content` is filled */
	DELIVERY_DECRYPT_DEFERRED, /* saved for delivery_decrypt_deferred() */
	DELIVERY_DECRYPT_SILENT,   /* internal, duplicate or invalid; not delivered */
	DELIVERY_DECRYPT_FAILED,   /* reported to the application as unreadable */
};

/* The server's report that an envelope does not cover the current devices (409 or 410). */
struct delivery_device_mismatch {
	bool own;	  /* concerns the copy for the sender's other devices */
	unsigned n_stale; /* removed devices for which the envelope has keys */
	uint32_t stale[DEVLIST_DEVICES_MAX];
};

struct delivery_cipher_ops {
	enum delivery_encrypt_result (*encrypt)(struct delivery_cipher *cipher,
						const struct client_entry *e,
						struct client_out_envelope *out,
						const char **problem);
	void (*on_mismatch)(struct delivery_cipher *cipher, const struct client_entry *e,
			    const struct delivery_device_mismatch *m);
	/* `content` receives the plaintext, which the engine wipes after delivery, and *identity
	 * the value for that field of the record. */
	enum delivery_decrypt_result (*decrypt)(struct delivery_cipher *cipher,
						const struct delivery_in_envelope *envelope,
						struct buf *content, uint64_t *identity);
	/* Optional. Called in the transaction that stores an encrypted message's outcome. */
	void (*on_settled)(struct delivery_cipher *cipher, const struct client_settled *d);
};

struct delivery_cipher {
	const struct delivery_cipher_ops *ops;
};

#endif
