/* Checks, in a shard, that a message is encrypted for the recipient's signed device list. */
#ifndef QUIPU_SERVICES_KEYS_DEVICE_LIST_H
#define QUIPU_SERVICES_KEYS_DEVICE_LIST_H

#include "services/service.h"

/* Checks that a send carries keys for exactly the recipient's listed devices, and returns the
 * status. On a mismatch, the result's data is a struct keys_mismatch. */
int device_list_check_send(struct fsm *m, const struct cmd_send *s);

#endif
