/* The state of the cluster time, which the commands "clock" and "status" report. */
#ifndef QUIPU_GATEWAY_ADMIN_CLUSTER_CLOCK_H
#define QUIPU_GATEWAY_ADMIN_CLUSTER_CLOCK_H

#include "gateway/admin/request.h"

/* Returns a new reference. */
json_t *admin_clock_status(struct node *node);

#endif
