/* Reads the rows and records of the moving slots on a shard's leader. Each call does a bounded
 * amount of work and changes no replicated state. Internal to consensus/. */
#ifndef QUIPU_CONSENSUS_RESHARD_EXPORT_H
#define QUIPU_CONSENSUS_RESHARD_EXPORT_H

#include "base/map.h"
#include "consensus/fsm/fsm.h"
#include "log/store/row_format.h"

/* The next row of a scan over all tables. Zeros are the start. */
struct row_scan {
	unsigned tables_done; /* ROW_TABLES at the end */
	unsigned key_len;
	uint8_t key[ROW_KEY_MAX];
};

/* How far the copy has come. The target stores it with each chunk, so any leader can resume. */
struct copy_position {
	struct row_scan scan;
	uint64_t offset, change;       /* in the source's log and in its change log */
	uint64_t rows, records, bytes; /* totals, for progress reports */
};

/* Zeros are a valid, unused exporter. */
struct exporter {
	struct copy_position position;
	struct map sent; /* hash of a row name -> struct sent_row */
	unsigned chunks;
};

/* Continues from the position that MOVE_OP_OPEN returned. Returns false if it is malformed. */
bool exporter_resume(struct exporter *x, const uint8_t *position, size_t len);
void exporter_release(struct exporter *x);

/* Returns true if the chunks so far contain all of the applied state. */
bool exporter_caught_up(const struct exporter *x, const struct fsm *m);

/* Estimates the progress of the copy, from 0 to 90. */
unsigned exporter_percent(const struct exporter *x, const struct fsm *m);

/* Appends the data of the next MOVE_OP_CHUNK to `out`. Returns 0, or a store error after which the
 * exporter must be resumed. With ERR_AGAIN (consensus/runtime/cold_read.h), the chunk is valid. */
int exporter_next_chunk(struct exporter *x, struct fsm *m, struct buf *out, struct err *e);

/* Advances an unfinished scan, and appends the names of the moving rows that it finds, if any.
 * `shared` includes the rows of shared tables. Returns 0 or a store error. */
int row_scan_next(struct row_scan *scan, struct fsm *m, bool shared, struct buf *names,
		  struct err *e);

#endif
