/* Builds an account bundle from a cluster, a backup or an export bundle. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_PERSON_COLLECT_H
#define QUIPU_TOOLS_QUIPU_AUDIT_PERSON_COLLECT_H

#include "tools/quipu-audit/person/account_bundle.h"
#include "tools/quipu-audit/tool.h"

/* Appends the bundle that answers a question to `out`, which the caller has to verify. With `scan`,
 * reads every record instead of the cluster's index. Requires tool_open(). Returns FINDING_NONE or
 * the class of *f. */
enum finding_class collect_account(struct tool *t, const struct account_question *q, bool scan,
				   struct buf *out, struct finding *f);

#endif
