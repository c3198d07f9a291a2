/* The interface of a service: a table of operations, and hooks.
 *
 * services_fsm implements the consensus layer's struct fsm_ops with a list of services. Hooks let a
 * service react to account and inbox changes, so the account and chat code does not depend on it.
 * The determinism rules of consensus/fsm/fsm.h apply throughout. */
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
	/* Optional: adjusts the default cost of a command, whose request is valid. */
	void (*cost)(const struct operation *op, const void *request, struct command_cost *cost);
	/* Optional: the service's consumer, for operators (services/audit/consumer_fsm.h). */
	const struct builtin_consumer *consumer;

	/* Optional hooks. They run while a command is applied, in the order of the service list. */

	/* The record at `offset` is being added to the inbox of an account with these flags. */
	void (*record_appended)(struct fsm *m, uint32_t account_flags, uint64_t offset);
	void (*device_removed)(struct fsm *m, uint64_t account, uint32_t device);
	/* Runs after device_removed() has run for each of the account's devices. */
	void (*account_erased)(struct fsm *m, uint64_t account);

	/* Optional members for slot moves (consensus/fsm/slot_fsm.h). */

	/* The rules for the service's CUSTOM tables (table.tbl), followed by a zeroed entry. */
	const struct table_rule *tables;
	/* See struct fsm_move_ops. */
	void (*slots_changed)(struct fsm *m, const struct slot_transfer *t);
	void (*record_imported)(struct fsm *m, const struct record *record, bool pending);
	bool (*record_pending)(struct fsm *m, const struct record *record);
	bool (*may_freeze)(struct fsm *m, uint64_t lag_ms);
	bool (*drained)(struct fsm *m);
};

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

/* These functions call the corresponding hook of every service. */
void services_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset);
void services_device_removed(struct fsm *m, uint64_t account, uint32_t device);
void services_account_erased(struct fsm *m, uint64_t account);

#endif
