/* Messages that vanish: their text goes from the stores of all devices when their time is
 * over, and edits and reactions with it.
 *
 *	how long    is in the content (`timer`).  crypt_send() fills in what holds for the
 *	            conversation: a CONTENT_TIMER of either side, the later one, but none of
 *	            a stranger who was not accepted yet; or for a group what its signed
 *	            changes say
 *	since when  an own one: since the server has it.  One that came: since it was read,
 *	            on any device of the account (CRDT_READ); with a `ttl` for the server too,
 *	            since that had it, read or not
 *	the end     a row says when; crypt_turn() and crypt_open() have the store forget it
 *
 * Nothing can be done about a device that lies in a drawer, or a recipient who copies. */
#ifndef QUIPU_CLIENT_MESSENGER_EXPIRY_H
#define QUIPU_CLIENT_MESSENGER_EXPIRY_H

#include "client/messenger/messenger.h"
#include "client/store/key_rows.h"

/* In seconds; 0: what is written there stays. */
uint32_t crypt_timer(struct crypt *x, uint64_t conversation);
/* For both sides, from now on; of a group it is GROUPCHANGE_TIMER. */
int crypt_set_timer(struct crypt *x, uint64_t account, uint32_t seconds, struct err *e);

/* For who only reads the store: rows of this table tell whether a record of the inbox (by
 * n), or an own send (by seq; the other one is 0), vanishes, and when: Unix ms, 0 while its
 * time has not begun. */
bool fading_row(uint8_t table);
bool fading_find(const struct keyrows *rows, const struct vault *v, uint64_t n, uint64_t seq,
		 uint64_t *end_ms);

#endif
