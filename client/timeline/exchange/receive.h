/* Stores received and imported messages, and gaps in the inbox, in a device's timeline. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_RECEIVE_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_RECEIVE_H

#include "client/timeline/model/rows.h"

/* Stores a chat or control message. `c` is NULL unless it was decrypted and is well-formed. */
void receive_message(struct quipu *q, const struct client_record *r, const struct content *c);
/* Handles another record of a stored message, without its content. */
void receive_repeated(struct quipu *q, const struct client_record *r);
/* A gap without a message only extends an adjacent one, so that a long absence makes one row. */
void receive_gap(struct quipu *q, const struct delivery_event *gap);
/* Describes a record, except for its content. Returns false if it belongs to no conversation. */
bool receive_describe(struct quipu *q, const struct client_record *r, struct msgrow *row);
/* Stores a received or imported row, or lets it replace an unreadable copy, and applies it.
 * A `replayed` row may have the timestamp of a resend's answer, which moves no stored message.
 * Returns false, having replaced *row with the stored one, if the message is known. */
bool receive_row(struct quipu *q, struct msgrow *row, struct bytes body, bool replayed);
/* Stores an undecryptable record as *row, unless its message is stored. Returns true if *row is
 * then a placeholder. `problem` may be empty. */
bool receive_placeholder(struct quipu *q, const struct client_record *r, const char *problem,
			 struct msgrow *row);
/* Inserts a received row that is not stored, and applies it. */
void receive_insert(struct quipu *q, struct msgrow *row, struct bytes body);
/* Returns a record like the one from which a row was made, without its body. */
struct client_record receive_record_of(const struct msgrow *row);
/* Causes QUIPU_EVENT_MESSAGE, once, for a row whose insertion did not: one that has replaced a
 * placeholder, or whose import has overtaken its record. */
void receive_announce(struct quipu *q, const struct msgrow *row);

#endif
