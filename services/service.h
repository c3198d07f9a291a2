/* The interface of a service: a deterministic state machine for one command type.
 *
 * services_fsm implements the consensus layer's struct fsm_ops. It decodes commands and queries,
 * executes those for accounts and inboxes itself, and dispatches the others to a list of
 * services. Hooks let a service react to account and inbox changes, so the account and chat
 * code does not depend on it. The determinism rules of consensus/fsm/fsm.h apply throughout. */
#ifndef QUIPU_SERVICES_SERVICE_H
#define QUIPU_SERVICES_SERVICE_H

#include "base/bytes.h"
#include "consensus/fsm/slot_fsm.h"
#include "services/operation.h"

/* The tables of a shard's store. */
enum service_table {
#define X(NAME, number, name, moves, purpose) T_##NAME = number,
#include "services/table.tbl"
#undef X
};

struct service_ops {
	const struct operation *const *operations; /* from operation_define.inc */
	unsigned type; /* its command and query type, from service.tbl */
	/* Applies a command and sets r->status; malformed c->bytes give ST_BAD_REQUEST. Returns
	 * 0, or a store error or ERR_VERSION, which stop the replica. */
	int (*apply)(struct fsm *m, const struct cmd *c, const uint8_t nonce[16], struct result *r,
		     struct err *e);
	/* Executes a query and sets r->status. If it appends a response to `out`, it also sets
	 * r->n_records. Returns 0 or a store error. */
	int (*query)(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
		     struct err *e);
	/* Optional: adjusts the default cost of a command, whose request is valid. */
	void (*cost)(const struct operation *op, const void *request, struct command_cost *cost);
	/* Returns true if a worker may propose the command. Allow only what clients can request,
	 * not the commands of operators or consumers. c->bytes is not empty, but may be malformed.
	 * If NULL, only nodes may use the service's commands. */
	bool (*allows_worker)(const struct cmd *c);
	/* Optional: the service's consumer, for operators (services/audit/consumer_fsm.h). */
	const struct builtin_consumer *consumer;

	/* Optional hooks. They run while a command is applied, in the order of the service list. */

	/* The record at `offset` is being added to the inbox of an account with these flags. */
	void (*record_appended)(struct fsm *m, uint32_t account_flags, uint64_t offset);
	void (*device_removed)(struct fsm *m, uint64_t account, uint32_t device);
	/* Runs after device_removed() has run for each of the account's devices. */
	void (*account_erased)(struct fsm *m, uint64_t account);

	/* Optional members for slot moves (consensus/fsm/slot_fsm.h). */

	/* Return the key that the shard must serve, or 0 if the request is addressed to the shard
	 * itself. The default is the request's account. Its other fields may be malformed. */
	uint64_t (*command_key)(const struct cmd *c);
	uint64_t (*query_key)(const struct query *q);
	/* The rules for the service's CUSTOM tables (table.tbl), followed by a zeroed entry. */
	const struct table_rule *tables;
	/* See struct fsm_move_ops. */
	void (*slots_changed)(struct fsm *m, const struct slot_transfer *t);
	void (*record_imported)(struct fsm *m, const struct record *record, bool pending);
	bool (*record_pending)(struct fsm *m, const struct record *record);
	bool (*may_freeze)(struct fsm *m, uint64_t lag_ms);
	bool (*drained)(struct fsm *m);
};

/* Implements service_ops.allows_worker for a service whose commands all come from clients. */
bool service_allows_all(const struct cmd *c);

/* The state machine for node_env.fsm. Its fsm_arg is a NULL-terminated array of pointers to
 * struct service_ops, which must be the same on every node. */
extern const struct fsm_ops services_fsm;

extern const struct service_ops auth_service, keys_service, group_service, contact_service;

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

/* Copies `n` bytes into the result of the current command. Call it at most once per command. */
void service_reply(struct fsm *m, struct result *r, const void *p, size_t n);

/* Executes a query, other than a system query, on the local replica's applied state.
 * r->records points into `out`, which is cleared first. Returns 0, ERR_FORMAT for an unknown
 * type, or a store error. */
int services_query_local(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e);

/* These functions call the corresponding hook of every service. */
void services_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset);
void services_device_removed(struct fsm *m, uint64_t account, uint32_t device);
void services_account_erased(struct fsm *m, uint64_t account);

#endif
