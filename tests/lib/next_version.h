/* The state machine of an imaginary next release, with which the tests perform rolling upgrades.
 *
 * It adds one feature level to services_fsm. In a batch of that level, each command also increments
 * a counter row and inverts the nonce of its records. A replica that applied a batch by the wrong
 * rules would therefore differ in its state digest and its Merkle root. */
#ifndef QUIPU_TESTS_LIB_NEXT_VERSION_H
#define QUIPU_TESTS_LIB_NEXT_VERSION_H

#include "consensus/cluster/feature.h"
#include "consensus/fsm/fsm.h"

#define FEATURE_NEXT (FEATURE_MAX + 1)
/* The type and only byte of a command that needs FEATURE_NEXT. It only increments the counter.
 * The same byte is also a query of that level, with an empty result. */
#define NEXT_VERSION_COMMAND 255

/* Returns the state machine. Its argument is that of services_fsm. */
const struct fsm_ops *next_version_fsm(void);

/* Returns the number of commands that the shard has applied at FEATURE_NEXT. */
uint64_t next_version_count(struct fsm *m);

#endif
