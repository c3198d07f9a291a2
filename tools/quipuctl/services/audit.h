/* The signed cut and the checkpoints that a backup needs in order to be verifiable. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SERVICES_AUDIT_H
#define QUIPU_TOOLS_QUIPUCTL_SERVICES_AUDIT_H

#include "tools/quipuctl/common/ctl.h"

/* Takes a signed cut, and waits a few seconds for checkpoints of all records that exist after it.
 * Sets *cut to a JSON string that the caller owns, or to NULL if the node cannot take a cut.
 * Returns true if the checkpoints exist. */
bool ctl_take_signed_cut(struct ctl *c, json_t **cut);

#endif
