/* Disappearing messages. Each device erases a message, with its edits and reactions, when the
 * message's timer expires.
 *
 * The timer is part of the content, and messenger_send() sets it from the conversation. In a
 * one-to-one conversation the latest CONTENT_TIMER of either party applies, unless its sender
 * is not an accepted contact. In a group the signed group state applies.
 *
 * The timer of a sent message starts when the server accepts it. That of a received message
 * starts when any device of the account reads it, or at the server's timestamp if the message
 * also has a server-side TTL. messenger_open() and messenger_poll() erase expired messages.
 *
 * Expiry cannot be enforced on a device that is switched off, or against a recipient that makes
 * a copy. */
#ifndef QUIPU_CLIENT_MESSENGER_EXPIRY_H
#define QUIPU_CLIENT_MESSENGER_EXPIRY_H

#include "client/messenger/messenger.h"
#include "client/store/key_rows.h"

/* Returns the conversation's timer in seconds, or 0 if messages do not expire. */
uint32_t expiry_get_timer(struct messenger *m, uint64_t conversation);

/* Sets the timer for future messages of both parties. For a group, use GROUPCHANGE_TIMER. */
int expiry_set_timer(struct messenger *m, uint64_t account, uint32_t seconds, struct err *e);

/* For read-only users of the store: returns true if expiry_find() needs this table's rows. */
bool expiry_uses_table(uint8_t table);

/* Returns true if inbox record n or sent message seq (the other must be 0) has a timer. Sets
 * *expires_ms to the Unix time of expiry, or to 0 if the timer has not started. */
bool expiry_find(const struct key_rows *rows, const struct vault *v, uint64_t n, uint64_t seq,
		 uint64_t *expires_ms);

#endif
