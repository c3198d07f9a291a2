/* Calls as messages of the timeline, and their outcomes. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_CALL_RECORDS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_CALL_RECORDS_H

#include "client/quipu_calls.h"
#include "client/timeline/model/rows.h"

/* The age of a record at which it stops ringing, in case the caller has vanished. */
#define CALL_RING_MS 50000

/* An incoming call that has no outcome yet, from an account that may ring. */
struct call_invitation {
	uint64_t id, caller;
	uint32_t device;
	uint8_t mid[CONTENT_MID_LEN];
	bool video;
	uint64_t age_ms; /* of its record, by the server's clock */
};

/* Sets ROW_ATTENDED in a row, which the caller writes, if it is a call with such an outcome. */
void call_records_update_flags(struct quipu *q, struct msgrow *row);
/* Returns true if `control` withdraws the call `row` in favor of a simultaneous one. */
bool call_records_is_withdrawn(struct quipu *q, const struct msgrow *row,
			       const struct msgrow *control);
void call_records_fill(struct quipu *q, void *result, const struct msgrow *row,
		       const struct content *c, struct quipu_message *m);
/* Completes *ring from the record that its caller and message ID name. Returns false if there is
 * no such record, if the call has an outcome, or if it is a message request. */
bool timeline_find_open_call(struct quipu *q, struct call_invitation *ring);
/* Causes QUIPU_EVENT_UPDATED for the record of a call that has timed out. */
void timeline_announce_call(struct quipu *q, uint64_t id);

#endif
