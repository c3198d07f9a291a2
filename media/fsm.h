/* The replicated state of media objects and of the CDN origin's work queue. */
#ifndef QUIPU_MEDIA_FSM_H
#define QUIPU_MEDIA_FSM_H

#include "media/command.h"
#include "services/service.h"

extern const struct service_ops media_service;

/* Reads the counters of the shard's origin queue. */
void machine_media_todo(struct machine *m, struct media_todos *out);

/* Returns true if the origin queue still has the entry at `position`. */
bool machine_media_waits(struct machine *m, enum media_todo action, uint64_t position);

/* The remaining functions are shared by media/fsm.c and media/cdn/origin_fsm.c. */
static inline uint8_t *machine_media_row(struct machine *m, const uint8_t *id)
{
	uint32_t len;

	return row_get(m->store, T_MEDIA, id, MEDIA_ID, &len);
}
/* Queues an existing object for upload or deletion, according to its state. */
void machine_todo_put(struct machine *m, const uint8_t *id);

/* Removes the object from the queue and from the stuck list, and sets its location. */
void machine_todo_del(struct machine *m, const uint8_t *id, enum media_place location);

/* Applies MEDIA_UPLOADED, MEDIA_STUCK or MEDIA_REQUEUE. */
void machine_origin_apply(struct machine *m, const struct media_cmd *args, struct result *r);

/* Executes a query about the origin. Returns 0 or a store error. */
int machine_origin_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e);

#endif
