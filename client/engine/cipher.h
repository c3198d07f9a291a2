/* What the engine asks of end-to-end encryption, as a vtable: client/messenger/messenger.h is the one,
 * tests have others.  Without one the engine moves bodies as they are.
 *
 *	send	client_send() of a sealed content: a number and a message id, kept
 *		pack(): the content becomes a parcel for the devices of now; the ratchets'
 *		new states and the parcel are one step of the store, synced before a
 *		byte leaves.  Sent again: the same parcel
 *		409 or 410: outdated(), and pack() again, with the same number
 *	receive	open(): content and the ratchet's new state are one step of the store,
 *		then `recv`
 *
 *	end	settled(): what the cipher keeps of a send, and that it is settled, are one
 *		step of the store too
 *
 * All calls come from inside the engine.  They may write rows to the store and nothing
 * else; the engine's calls are for later. */
#ifndef QUIPU_CLIENT_ENGINE_CIPHER_H
#define QUIPU_CLIENT_ENGINE_CIPHER_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "client/store/store.h"

struct client_cipher;

/* An encrypted record as it came.  Borrowed. */
struct client_letter {
	struct client_record record; /* body: the ciphertext */
	uint64_t offset;	     /* a pointer (flag 32): where the body is; 0: here */
	uint32_t list;		     /* epoch of our device list that the sender knew */
	uint8_t kind;		     /* 1 key exchange, 2 ratchet message; 0: no key for us */
	const uint8_t *key;
	uint32_t key_len;
};

enum client_packed {
	CLIENT_PACKED,	     /* *out is filled, borrowed until the next call */
	CLIENT_PACK_LATER,   /* keys are missing: client_keys_ready() will come */
	CLIENT_PACK_REFUSED, /* it must not go out; *problem says why, a constant */
};

enum client_opened {
	CLIENT_OPENED,	    /* content and sealed are filled */
	CLIENT_OPEN_LATER,  /* kept in a row; client_open_late() will come */
	CLIENT_OPEN_SILENT, /* nothing for people in it, or had before */
	CLIENT_OPEN_FAILED, /* it cannot be read: shown as such */
};

/* What the server has against a parcel (409, 410). */
struct client_misfit {
	bool own;	  /* it is about the copy for our own devices */
	unsigned n_stale; /* removed devices that the parcel has keys for; else none */
	uint32_t stale[DEVLIST_DEVICES_MAX];
};

struct client_cipher_ops {
	enum client_packed (*pack)(struct client_cipher *x, const struct client_entry *e,
				   struct client_parcel *out, const char **problem);
	void (*outdated)(struct client_cipher *x, const struct client_entry *e,
			 const struct client_misfit *m);
	/* `content` is wiped by the engine, when it has told its owner. */
	enum client_opened (*open)(struct client_cipher *x, const struct client_letter *l,
				   struct buf *content, struct buf *sealed);
	/* A sealed send ended; NULL: no matter. */
	void (*settled)(struct client_cipher *x, const struct client_settled *d);
};

struct client_cipher {
	const struct client_cipher_ops *ops;
};

#endif
