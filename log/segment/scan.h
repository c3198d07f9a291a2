/* Lists the metadata of the records in a sealed segment, from which retention decides what to
 * delete. A scan only reads the file, and runs in steps on the helper thread. */
#ifndef QUIPU_LOG_SEGMENT_SCAN_H
#define QUIPU_LOG_SEGMENT_SCAN_H

#include "log/disk.h"
#include "log/record.h"

/* A record without its contents. Fields without a comment are as in struct record. */
struct record_summary {
	uint64_t offset, key, n, time_ms, sender, seq;
	uint64_t lamport;     /* Lamport timestamp of the original, if this record is a copy. */
	uint64_t stamp;	      /* Lamport timestamp of this record. */
	uint32_t device, ttl; /* The TTL is in seconds; 0 selects the default. */
	/* The size of the nonce and payload, or 0 if redacted. The copies of a group message have
	 * equal shares of their stored payload. */
	uint32_t content_bytes;
	/* The space that is freed if all records from `first_copy` to this one are redacted. Only
	 * the last copy of a payload has any. */
	uint32_t reclaimable_bytes;
	uint64_t first_copy; /* Offset of the first record with the same stored payload. */
	uint8_t kind, part, mid[16];
	bool redacted;
	bool moved; /* RECORD_MOVED is set, and time_ms is the time of the first append. */
};

struct segment_scanner;
/* Opens a segment file for scanning. `bytes` is its size without the footer. Returns 0 or a
 * disk error. */
int segment_scanner_open(struct segment_scanner **out, struct disk *disk, const char *path,
			 uint64_t bytes, struct err *e);
void segment_scanner_free(struct segment_scanner *s);

/* Scans about `budget` bytes and returns *n summaries, valid until the next step. *n is 0 at
 * the end. Returns 0, ERR_CORRUPT or a read error. */
int segment_scanner_step(struct segment_scanner *s, uint64_t budget,
			 const struct record_summary **summaries, unsigned *n, struct err *e);

#endif
