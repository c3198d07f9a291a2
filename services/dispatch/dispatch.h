/* Implements the consensus layer's state machine interface with a list of services. */
#ifndef QUIPU_SERVICES_DISPATCH_DISPATCH_H
#define QUIPU_SERVICES_DISPATCH_DISPATCH_H

#include "services/service.h"

/* The state machine for node_env.fsm. Its fsm_arg is a NULL-terminated array of pointers to
 * struct service_ops, which must be the same on every node. */
extern const struct fsm_ops services_fsm;

struct decoded_operation {
	const struct operation *op;
	const struct service_ops *service;
	uint32_t level; /* the feature level that the operation and its present fields need */
	union schema_storage request;
};

/* Decodes the output of operation_cmd() for one of `services`, and checks its ranges. The request
 * points into the input. Returns 0 or ERR_FORMAT. */
int services_decode(const struct service_ops *const *services, struct decoded_operation *out,
		    const uint8_t *p, size_t n, struct err *e);

#endif
