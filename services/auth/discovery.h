/* The shards' directory of phone number tags, in which contact discovery finds accounts. */
#ifndef QUIPU_SERVICES_AUTH_DISCOVERY_H
#define QUIPU_SERVICES_AUTH_DISCOVERY_H

#include "services/service.h"

/* Adds a number to the discovery directory, or removes it. */
void auth_directory_add(struct fsm *m, const uint8_t tag[16], const uint8_t masked_id[8]);
void auth_directory_remove(struct fsm *m, const uint8_t tag[16]);

#endif
