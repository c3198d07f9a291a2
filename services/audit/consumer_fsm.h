/* Access to a replica's state of the consumer service (consumer_offsets.h), for retention, the
 * built-in consumers and the Kafka group coordinator. All functions invalidate row pointers. */
#ifndef QUIPU_SERVICES_AUDIT_CONSUMER_FSM_H
#define QUIPU_SERVICES_AUDIT_CONSUMER_FSM_H

#include "services/audit/consumer_offsets.h"
#include "services/service.h"

/* The replicated progress of a built-in consumer. Its service lists it in struct service_ops. */
struct builtin_consumer {
	const char *name; /* the same as consumer_ops.name */
	uint32_t event;	  /* makes the consumer check for work; see services/events.h */
	/* Sets state->offset and state->lag, which start as the end of the log and 0. */
	void (*position)(struct fsm *m, struct consumer_state *state);
	/* Skips any pending records before `offset`. NULL if the consumer must do all its work. */
	void (*skip)(struct fsm *m, uint64_t offset);
	const char *seek_rule; /* tells an operator why a seek was refused */
};

/* Returns the built-in consumer `name` from a NULL-terminated list of services, or NULL. */
const struct builtin_consumer *consumer_find_builtin(const struct service_ops *const *services,
						     const char *name);

/* Implements consumer_ops.is_paused. */
bool consumer_fsm_is_paused(struct fsm *m, const char *name);

/* Reads the state of a group. Returns false if the shard has none. state->metadata is valid until
 * the next access to a row. */
bool consumer_fsm_get(struct fsm *m, const struct consumer_id *id, struct consumer_state *state);

/* Appends a consumer_state without metadata for each group of `auditor`, or of all if it is "". */
void consumer_fsm_list(struct fsm *m, const char *auditor, struct buf *out);

/* Returns true if this is an added shard that has not applied consumer_end_inheritance yet. */
bool consumer_fsm_is_inheriting(struct fsm *m);

/* Returns the lowest committed offset of all groups, or CONSUMER_NO_OFFSET. */
uint64_t consumer_fsm_lowest_offset(struct fsm *m);

/* Returns true if retention must keep the record for a group. now_ms is Unix time. */
bool consumer_fsm_holds(struct fsm *m, const struct record_summary *record, uint64_t now_ms);

/* Deletes the groups that have expired. Call it only while a command is applied. */
void consumer_fsm_expire(struct fsm *m);

#endif
