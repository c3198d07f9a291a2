/* The output formats of `quipu-audit replay` (docs/reference/audit-files.md). */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_FORMAT_H
#define QUIPU_TOOLS_QUIPU_AUDIT_FORMAT_H

#include "base/buf.h"
#include "log/record.h"

enum format { FORMAT_TABLE, FORMAT_JSONL, FORMAT_CSV };

/* Set `format` and `payload`, and zero the rest. */
struct formatter {
	enum format format;
	bool payload; /* Include payloads, in base64. */
	uint64_t day;
	char date[12]; /* YYYY-MM-DDT for `day`, or empty. */
};

/* Appends the column headings, if the format has any. */
void format_header(const struct formatter *f, struct buf *out);
/* Appends one line. Text from the record cannot break the format or control a terminal. */
void format_record(struct formatter *f, struct buf *out, uint32_t shard, const struct record *r);

#endif
