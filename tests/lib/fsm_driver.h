/* Test helpers that run a shard's state machine, with all services but without a node or Raft. They
 * apply log entries, execute queries and decode the results. */
#ifndef QUIPU_TESTS_LIB_FSM_DRIVER_H
#define QUIPU_TESTS_LIB_FSM_DRIVER_H

#include "base/assert.h"
#include "consensus/cluster/feature.h"
#include "tests/lib/operation.h"
#include "tools/quipud/service_list.h"

/* Installs the services. The caller must set m->store, m->recs and m->result_data. */
static inline void fsm_driver_init(struct fsm *m)
{
	static struct fsm_result packed[BATCH_COMMANDS_MAX];

	m->ops = &services_fsm;
	m->arg = quipu_services;
	m->results = packed;
}

/* Applies a batch entry and decodes its *n results into `decoded`. */
static inline int fsm_driver_apply(struct fsm *m, struct entry *entry, struct result *decoded,
				   unsigned *n, struct err *e)
{
	int rv = fsm_apply(m, entry, n, e);
	unsigned i;

	for (i = 0; i < *n; i++)
		decoded[i] = result_of(&m->results[i]);
	return rv;
}

/* Returns true if a leader would append the command to its log. */
static inline bool fsm_driver_validate(const struct cmd *c, struct command_cost *cost)
{
	struct buf b = BUF_INIT;
	bool valid;

	cmd_encode(&b, c);
	valid = fsm_validate(&services_fsm, quipu_services, UINT32_MAX, b.data, b.len,
			     cost ? cost : &(struct command_cost){ 0 });
	buf_release(&b);
	return valid;
}

/* Executes a read-only operation. The result is valid until the next call; its status is negative
 * after a store error. */
static inline struct result fsm_driver_read(struct fsm *m, struct cmd c)
{
	static struct buf out;
	struct fsm_result packed;
	int rv = fsm_query(m, c.bytes, c.bytes_len, &packed, &out, &(struct err){ 0 });

	if (rv)
		return (struct result){ .status = rv };
	return result_of(&packed);
}

/* Executes the query `name` on the state machine `m`, and yields its response. */
#define READ(m, name, ...) RESPONSE_OF(name, fsm_driver_read(m, OP_CMD(name, __VA_ARGS__)))

/* Appends the header of a batch of `count` commands, which are subject to no quota. */
static inline void fsm_driver_begin_batch(struct buf *out, uint64_t time_ms, unsigned count)
{
	batch_header_encode(out,
			    &(struct batch_header){ .level = FEATURE_MAX,
						    .time_ms = time_ms,
						    .expiry_ms = time_ms,
						    .lamport_ceiling = time_ms * LAMPORT_PER_MS,
						    .count = count });
}

#endif
