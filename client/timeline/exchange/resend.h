/* Requests undecryptable messages again. Only for the process that holds the device lock. */
#ifndef QUIPU_CLIENT_TIMELINE_EXCHANGE_RESEND_H
#define QUIPU_CLIENT_TIMELINE_EXCHANGE_RESEND_H

#include "client/timeline/model/rows.h"

/* Stores the placeholder of an undecryptable record, and schedules the request for its message.
 * The security event "unreadable" includes `reason`, a sentence for the user. */
void resend_on_unreadable(struct quipu *q, const struct client_record *r, const char *reason);
/* The same without the event, for a record whose author cannot be asked. */
void resend_on_sender_gone(struct quipu *q, const struct client_record *r);
/* After a restore, schedules a request for all that the record's sender has resent unasked. */
void resend_on_unreadable_answer(struct quipu *q, const struct client_record *r);
/* Schedules such requests for the messages that a block or an invitation has dropped by mistake. */
void resend_on_consent(struct quipu *q, uint64_t conversation);
/* Repeats those requests, which another restore may have lost. */
void resend_repeat_missed(struct quipu *q);
/* Counts one round of requests to or from the account and returns 0, or returns the milliseconds
 * until the limits allow one. */
uint64_t resend_take_round(struct quipu *q, uint64_t account);
/* Handles CONTENT_RESEND. */
void resend_on_answer(struct quipu *q, const struct client_record *r, const struct content *c);
void resend_send_requests(struct quipu *q);
uint64_t resend_deadline_us(struct quipu *q);

#endif
