/* Extends the search index in the background, one segment at a time. */
#ifndef QUIPU_CLIENT_TIMELINE_INDEXER_H
#define QUIPU_CLIENT_TIMELINE_INDEXER_H

#include "client/runtime/runtime.h"

void indexer_open(struct quipu *q);
/* Call it after each commit. In the holder, it builds and commits a segment if one is due. */
void indexer_run(struct quipu *q);
uint64_t indexer_deadline_us(struct quipu *q);

#endif
