/* Serves other devices' requests for undecryptable messages. Requires the device lock. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_RESEND_ANSWERS_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_RESEND_ANSWERS_H

#include "client/timeline/model/rows.h"

/* Handles a CONTENT_RETRY with the reason CONTENT_MISSED. */
void resend_on_missed(struct quipu *q, const struct client_record *r, const struct content *c);
/* Handles any other CONTENT_RETRY. */
void resend_on_request(struct quipu *q, const struct client_record *r, const struct content *c);
/* These end an account's right to request the earlier messages of a group, or all of them. */
void resend_on_group_change(struct quipu *q, const struct groupchange *c);
void resend_on_unseen_group_change(struct quipu *q, const struct groupchange *c);
void resend_on_identity_change(struct quipu *q, uint64_t account);
/* Returns true if the outbox entry is an answer that this device of its recipient must not read. */
bool resend_withholds(struct quipu *q, const struct client_entry *entry, uint32_t device);
void resend_on_settled(struct quipu *q, const struct client_settled *d);
void resend_send_answers(struct quipu *q);
/* Resends what this device has sent since a time of the server, which may have lost it. */
void resend_on_restore(struct quipu *q, uint64_t since_ms);
/* Marks as `not-resent` the messages that have missed a new member, because they preceded the
 * replay of its admission at `lamport`. `change` is the admission's row, or a new one. */
void resend_on_lost_admission(struct quipu *q, const struct msgrow *change, uint64_t lamport);
/* Updates the flags and the problem of a row that has got its timestamp. The caller stores it. */
void resend_on_acknowledged(struct quipu *q, struct msgrow *row);
/* Returns true while the conversation's new messages would overtake those. */
bool resend_holds_back(struct quipu *q, uint64_t conversation);

#endif
