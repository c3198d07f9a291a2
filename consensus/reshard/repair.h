/* Repeats the steps of a shard's latest slot move that other shards lost in an unsafe recovery.
 * This module chooses the requests, and driver.c sends them. Internal to consensus/. */
#ifndef QUIPU_CONSENSUS_RESHARD_REPAIR_H
#define QUIPU_CONSENSUS_RESHARD_REPAIR_H

#include "consensus/fsm/move_cmd.h"

/* Set the first two fields and zero the rest. Start again when fsm_last_move() changes. */
struct move_repair {
	uint64_t id;	       /* of the shard's latest move */
	uint64_t recovered_ms; /* Unix time of the recovery */
	const struct repair_step *step;
	bool table_changed; /* the slot table has assigned the slots to the target */
	bool done;
	bool resend; /* the source has released the slots, but must complete the copy */
};

/* Sets `c`, except c->term, to the next request, and returns the shard to which to send it. If
 * c->op is 0, the request is SYSTEM_QUERY_MOVES. */
uint32_t move_repair_request(const struct move_repair *r, struct fsm *m, struct move_cmd *c);

/* Handles the response to that request. Returns false if the next request should be delayed. */
bool move_repair_response(struct move_repair *r, struct fsm *m, const struct fsm_result *result);

#endif
