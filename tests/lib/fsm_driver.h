/* Test helpers that run a shard's state machine, with all services but without a node or Raft. They
 * apply log entries, execute queries and decode the results. */
#ifndef QUIPU_TESTS_LIB_FSM_DRIVER_H
#define QUIPU_TESTS_LIB_FSM_DRIVER_H

#include "base/assert.h"
#include "consensus/cluster/feature.h"
#include "tools/lib/service_list.h"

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
		AN(result_unpack(&decoded[i], &m->results[i]));
	return rv;
}

/* Encodes and executes a query of any type, and decodes its result. */
static inline int fsm_driver_query(struct fsm *m, const struct query *q, struct result *r,
				   struct buf *out, struct err *e)
{
	struct buf request = BUF_INIT;
	struct fsm_result packed;
	int rv;

	query_encode(&request, q);
	rv = fsm_query(m, request.data, request.len, &packed, out, e);
	AN(result_unpack(r, &packed) || rv);
	buf_release(&request);
	return rv;
}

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
