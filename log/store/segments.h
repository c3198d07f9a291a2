/* The list of a shard's segments, and their files. Private to log/store/. */
#ifndef QUIPU_LOG_STORE_SEGMENTS_H
#define QUIPU_LOG_STORE_SEGMENTS_H

#include "log/store/meta_row.h"
#include "log/store/store_impl.h"

/* Find the segment that contains an offset, or that starts at `base`. Return NULL if there is
 * none. */
struct segment *segment_by_offset(struct store *s, uint64_t offset);
struct segment *segment_by_base(struct store *s, uint64_t base);
void segment_path(const struct store *s, const struct segment *seg, const char *ext, char *path,
		  size_t size);
int segment_open_file(struct store *s, struct segment *seg, struct err *e);
/* Closes the least recently used sealed files beyond SEALED_FILES_MAX. */
void segments_close_idle(struct store *s);
struct segment *segment_new(struct store *s, uint64_t term, uint64_t index, uint64_t time_ms,
			    struct err *e);
int segment_seal(struct store *s, struct segment *seg, struct err *e);

/* Updates the segment's row in T_STORE_SEGMENT. */
void segment_save_row(struct store *s, const struct segment *seg);
/* Loads and verifies the list. s->trim must be set. */
int segments_open(struct store *s, const struct open_segment *open, struct err *e);
void segments_close(struct store *s);

/* Reads from a file as store_set_nonblocking() has selected. */
int store_pread(struct store *s, struct disk_file *file, void *p, size_t n, uint64_t off,
		size_t *n_read, struct err *e);

/* The same for a segment's file or object. The index of a remote segment follows its footer. */
int segment_pread(struct store *s, struct segment *seg, void *p, size_t n, uint64_t off,
		  size_t *n_read, struct err *e);

/* Frees what reads by key have remembered about remote segments. */
void segment_links_clear(struct store *s);

/* Calls `cb` for each frame before file offset `end`. Unless `chain` is NULL, it holds the
 * chain hash before the first frame, and is verified and advanced with each frame. */
int segment_scan(struct store *s, struct segment *seg, uint64_t end, uint8_t *chain,
		 int (*cb)(void *arg, const struct frame *f, uint32_t off, const struct buf *raw,
			   struct err *e),
		 void *arg, struct err *e);

#endif
