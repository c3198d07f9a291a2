/* Converts a shard's error result to problem details (RFC 9457), for both REST and WebSocket. */
#ifndef QUIPU_GATEWAY_MESSAGING_PROBLEM_H
#define QUIPU_GATEWAY_MESSAGING_PROBLEM_H

#include "base/proto/wire.h"
#include "services/keys/keys.h"

struct shard_problem {
	struct wire_problem problem; /* points into `devices`, so do not copy the struct */
	struct keys_mismatch devices;
};

/* Returns the problem details of an enum status. */
struct wire_problem status_to_problem(int status);

/* Likewise for a status about a device list. The result points into `devices`. */
struct wire_problem mismatch_to_problem(int status, const struct keys_mismatch *devices);

/* Fills `out` from res->status, and adds the fields that the client needs to correct its
 * request, such as missing devices or the current epoch. */
void shard_problem_init(struct shard_problem *out, const struct fsm_result *res);

/* Returns true if an error response counts against the availability objective. `name` is the
 * problem type without its /problems/ prefix. */
bool problem_is_failure(unsigned status, const char *name);

#endif
