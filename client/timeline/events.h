/* Delivers the changes of a device's timeline to the application and its durable consumers. */
#ifndef QUIPU_CLIENT_TIMELINE_EVENTS_H
#define QUIPU_CLIENT_TIMELINE_EVENTS_H

#include "client/timeline/model/rows.h"

void events_open(struct quipu *q);
void events_deliver(struct quipu *q);
void events_invalidate(struct quipu *q);

#endif
