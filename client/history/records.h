/* Merges the records of an export file or a backup into this device. */
#ifndef QUIPU_CLIENT_HISTORY_RECORDS_H
#define QUIPU_CLIENT_HISTORY_RECORDS_H

#include "client/runtime/runtime.h"

struct history_counts {
	uint64_t messages; /* that were new */
	uint64_t invalid;  /* records that are malformed, or settings that do not fit */
};

/* Merges an unpacked block (client/content/archive.h) in the open transaction, and adds to *counts.
 * It adds only what the device lacks, so it can be repeated. Only in the holder. */
void history_merge(struct quipu *q, struct bytes records, struct history_counts *counts);

#endif
