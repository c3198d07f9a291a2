/* The received envelopes that the client's session manager cannot decrypt yet. */
#ifndef QUIPU_CLIENT_SESSIONS_DEFERRED_H
#define QUIPU_CLIENT_SESSIONS_DEFERRED_H

#include "client/sessions/peers.h"

/* The envelope itself stays in the key store. */
struct deferred_entry {
	uint64_t n, from, group;
	uint64_t since_ms; /* Unix time at which it was deferred */
	uint32_t bytes;	   /* charged to `from` and to `origin` */
	uint32_t key_id;   /* the sender key for which it waits, or 0 */
	enum origin origin;
	bool reported; /* as undecryptable, although it still waits */
};

struct deferred {
	uint64_t bytes[ORIGINS];
	struct map sender_bytes[ORIGINS];
	uint64_t last_n;		 /* highest inbox number that has been deferred */
	struct deferred_entry *retrying; /* the entry that is being decrypted, or NULL */
	bool fetched;			 /* its body has just been fetched */
	struct deferred_queue loaded;	 /* between deferred_load() and deferred_resume() */
};

/* Indexes a decrypted KEYSTORE_DEFERRED row. deferred_resume() then schedules the work for all. */
void deferred_load(struct session_manager *m, const struct buf *row);
void deferred_resume(struct session_manager *m);
void deferred_free(struct deferred *d);
/* Keeps an envelope, which waits for the sender key `key_id` unless that is 0. If its sender or its
 * origin has reached the limit, returns the result of sessions_on_unreadable() instead. */
enum delivery_decrypt_result deferred_keep(struct session_manager *m,
					   const struct delivery_in_envelope *envelope,
					   uint32_t key_id);
/* Records that the envelope that is being retried has been reported, which happens only once. */
void deferred_mark_reported(struct session_manager *m, const struct delivery_in_envelope *envelope);
/* Deletes the envelope that is being retried, in the transaction that consumes it. */
void deferred_consume(struct session_manager *m);
/* Deletes the envelopes without reporting them. */
void deferred_discard(struct session_manager *m, struct deferred_queue *queue);
/* Decrypts the envelopes again, except those that wait for a sender key. */
void deferred_retry(struct session_manager *m, struct deferred_queue *queue);
/* Decrypts record n with its fetched body, which is empty if it was unavailable. A body
 * without the signature in the pointer counts as unavailable. */
void deferred_retry_fetched(struct session_manager *m, struct deferred_queue *queue, uint64_t n,
			    const struct buf *body);

#endif
