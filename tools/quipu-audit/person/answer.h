/* Derives the report on an account from a verified bundle. docs/reference/audit-files.md documents
 * the JSON form, from which the text and the HTML page are rendered. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_PERSON_ANSWER_H
#define QUIPU_TOOLS_QUIPU_AUDIT_PERSON_ANSWER_H

#include "tools/quipu-audit/person/account_bundle.h"

#include <jansson.h>

/* Adds `timeline`, `outside_period`, `devices`, `groups`, `sent` and `received` to the report. */
void answer_add_events(json_t *report, const struct account_bundle *b);

/* Checks that the bundle omits no record whose existence follows from the others, and has no
 * unrelated action of an operator. Adds the sentences `proven`, `not_proven` and `missing` to the
 * report. `scanned` means that this process has made the bundle from all retained records.
 * Returns FINDING_NONE or the class of *f. */
enum finding_class answer_add_proof(json_t *report, const struct account_bundle *b,
				    const struct msglog_trust *trust, bool scanned,
				    struct finding *f);

/* Return new JSON strings: a time in the form of RFC 3339, and the ID of an account or group. */
json_t *answer_time(uint64_t unix_ms);
json_t *answer_id(uint64_t id);

#endif
