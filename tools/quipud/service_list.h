/* The services of a Quipu cluster. The server, the tools and the tests share this list. */
#ifndef QUIPU_TOOLS_QUIPUD_SERVICE_LIST_H
#define QUIPU_TOOLS_QUIPUD_SERVICE_LIST_H

#include "services/dispatch/dispatch.h"

/* The NULL-terminated list of services that make up a shard's state machine. Pass it as the
 * argument (fsm_arg) of services_fsm. */
extern const struct service_ops *const quipu_services[];

struct node;

/* Starts the parts of the services that run outside the state machine and need no configuration.
 * Call it after node_open(); they stop in node_close(). */
void quipu_services_start(struct node *node);

#endif
