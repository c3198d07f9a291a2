/* The shards' directory of phone number tags, in which contact discovery finds accounts. */
#ifndef QUIPU_SERVICES_AUTH_DISCOVERY_H
#define QUIPU_SERVICES_AUTH_DISCOVERY_H

#include "services/service.h"

/* Adds a number to the discovery directory, or removes it. The key log follows. */
void auth_directory_add(struct fsm *m, const uint8_t tag[16], const uint8_t masked_id[8]);
void auth_directory_remove(struct fsm *m, const uint8_t tag[16]);

/* Returns the number's entry of AUTH_BUCKET_ENTRY_SIZE bytes, which points into a row, or NULL. */
const uint8_t *auth_directory_find(struct fsm *m, const uint8_t tag[16]);

#endif
