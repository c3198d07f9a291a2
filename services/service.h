/* The interface of a service, one part of a shard's state machine: its operations and hooks.
 *
 * services/dispatch/ combines the services into a state machine. Hooks let a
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

/* These functions call the corresponding hook of every service. */
void services_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset);
void services_device_removed(struct fsm *m, uint64_t account, uint32_t device);
void services_account_erased(struct fsm *m, uint64_t account);

#endif
