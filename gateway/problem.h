/* A shard's refusal as a problem (RFC 9457): its row of status.tbl, and the members by
 * which a client mends what it sent. */
#ifndef QUIPU_GATEWAY_PROBLEM_H
#define QUIPU_GATEWAY_PROBLEM_H

#include "base/proto/wire.h"
#include "services/keys/keys.h"

struct refusal {
	struct wire_problem problem; /* borrows from the refusal itself */
	struct keys_mismatch devices;
};
void refusal_of(struct refusal *f, const struct result *res);

#endif
