/* How far the user has deleted each conversation, as CRDT_DELETED records it. See erase.c. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_DELETIONS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_DELETIONS_H

#include "client/content/crdt.h"
#include "client/timeline/model/rows.h"

/* Writes a key of CRDT_DELETED, and returns it. */
struct bytes deletion_key(uint8_t key[9], uint64_t conversation, enum deletion_limit limit);
/* These return 0 if the conversation was never deleted. */
uint64_t deletion_limit(struct quipu *q, uint64_t conversation, enum deletion_limit limit);
uint64_t deletion_highest_lamport(struct quipu *q, uint64_t conversation);

#endif
