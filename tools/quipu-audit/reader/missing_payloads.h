/* Matches the redacted records of one shard with the later records that authorize their
 * redaction: RECORD_REDACT, RECORD_ERASE and RECORD_TRIM. Memory use is constant, because the
 * bookkeeping is in unlinked files in $TMPDIR. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_MISSING_PAYLOADS_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_MISSING_PAYLOADS_H

#include "base/err.h"
#include "consensus/fsm/cmd.h"
#include "log/record.h"

struct missing_payloads;

/* Decodes the payload of a RECORD_TRIM or RECORD_REDACT. *out points into `storage`, which must be
 * empty and which the caller releases. Returns false if the payload is malformed. */
bool retention_record_decode(const struct record *r, struct buf *storage, struct cmd_retain *out);

/* What the records so far do and do not authorize. */
struct missing_summary {
	uint64_t trimmed; /* The log authorizes deleting every record before this offset. */
	uint64_t count;	  /* Redacted records without an authorization. */
	uint64_t first;	  /* Offset of the first of those. */
};

/* `start` is the offset of the first record that will be added. */
struct missing_payloads *missing_payloads_new(uint64_t start);
void missing_payloads_free(struct missing_payloads *m);

/* Takes the next record; offsets must ascend. A malformed retention record authorizes nothing.
 * Returns 0 or an I/O error. */
int missing_payloads_add(struct missing_payloads *m, const struct record *r, struct err *e);

/* Forgets the redactions that are now authorized, and summarizes the rest. More records may be
 * added afterward. Returns 0 or an I/O error. */
int missing_payloads_settle(struct missing_payloads *m, struct missing_summary *out, struct err *e);

#endif
