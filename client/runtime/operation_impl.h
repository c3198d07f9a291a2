/* libquipu's pending operations (operation.c) and their HTTP requests (requests.c). */
#ifndef QUIPU_CLIENT_RUNTIME_OPERATION_IMPL_H
#define QUIPU_CLIENT_RUNTIME_OPERATION_IMPL_H

#include "client/runtime/runtime_impl.h"

/* An operation's current request. */
struct runtime_call {
	char *method, *path, *headers, *idempotency_key;
	struct buf body;
	bool has_body, anonymous, sign, repeatable;
	char *token;	     /* as sent */
	bool retried;	     /* with a renewed token */
	void *handle;	     /* the host's, once the request has started */
	uint64_t delayed_us; /* it must not start before this time; 0 once that has passed */
	uint64_t started_us;
	bool late; /* it has been found late, which happens only once */
	void (*done)(struct runtime_op *op, const struct runtime_response *response);
};

struct operations {
	struct list ops;
	uint64_t response_us; /* how long the last HTTP response took */
};

#define FOR_EACH_OP(op, q)                                                                      \
	for (struct runtime_op *op =                                                            \
		     container_of((q)->runtime->operations->ops.next, struct runtime_op, link); \
	     &op->link != &(q)->runtime->operations->ops;                                       \
	     op = container_of(op->link.next, struct runtime_op, link))

/* Finishes an operation, with success if `error` is NULL. Only the first call has an effect. */
void op_finish(struct runtime_op *op, const struct quipu_error *error);
/* Cancels and frees its request, if it has one. */
void op_drop_call(struct runtime_op *op);
void op_free_token(struct runtime_call *call);

#endif
