/* The replicated state of media objects and of the CDN origin's work queue. */
#ifndef QUIPU_MEDIA_FSM_H
#define QUIPU_MEDIA_FSM_H

#include "media/command.h"
#include "services/service.h"

extern const struct service_ops media_service;

void machine_media_todo(struct machine *m, struct media_todos *out);
bool machine_media_waits(struct machine *m, enum media_todo what, uint64_t place);

/* media/cdn/origin_fsm.c.  Its place there is given, or taken, by the state that its row has. */
static inline uint8_t *machine_media_row(struct machine *m, const uint8_t *id)
{
	uint32_t len;

	return row_get(m->store, T_MEDIA, id, MEDIA_ID, &len);
}
void machine_todo_put(struct machine *m, const uint8_t *id);
void machine_todo_del(struct machine *m, const uint8_t *id, enum media_place place);
void machine_origin_apply(struct machine *m, const struct media_cmd *x, struct result *r);
int machine_origin_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e);

#endif
