/* Describes the permanent records in sentences, for readers who do not know the log. The text has
 * bytes from the record, which the caller must escape. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_SENTENCE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_SENTENCE_H

#include "base/buf.h"
#include "log/record.h"

#include <jansson.h>

/* Returns the payload of a RECORD_OPERATOR, which the caller owns. Returns NULL for another kind of
 * record, and if the payload is missing or malformed. */
json_t *action_parse(const struct record *r);
/* Returns true if the target of an action is the account. Accepts NULL. */
bool action_has_target(const json_t *action, uint64_t account);

/* Appends the sentences for an operator's action, a hold or a step of an erasure, and nothing for
 * other records. Those of an erasure need no payload. */
void sentence_put(struct buf *out, const struct record *r);

/* Returns a JSON string with the text, without control characters, and releases `text`. */
json_t *sentence_take_json(struct buf *text);

#endif
