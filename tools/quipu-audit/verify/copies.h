/* The step of `quipu-audit verify` that follows the references between shards. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_COPIES_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_COPIES_H

#include "tools/quipu-audit/verify/shard.h"

/* After a pass over all shards, compares the copies that it has read with their originals. A
 * finding belongs to the shard of the copy. */
void verify_copies(struct verifier *v);

#endif
