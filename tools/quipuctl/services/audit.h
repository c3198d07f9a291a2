/* Waiting for signed checkpoints, which a backup needs in order to be verifiable. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SERVICES_AUDIT_H
#define QUIPU_TOOLS_QUIPUCTL_SERVICES_AUDIT_H

#include "tools/quipuctl/common/ctl.h"

/* Waits a few seconds for signed checkpoints of all records that exist now. Returns the number of
 * shards that still lack one, or 0 if the node cannot report checkpoints. */
size_t ctl_await_checkpoints(struct ctl *c);

#endif
