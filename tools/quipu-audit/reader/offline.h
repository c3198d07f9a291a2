/* Answers quipu-audit's queries from a backup or an export bundle. Errors are as in source.h. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_OFFLINE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_OFFLINE_H

#include "tools/quipu-audit/reader/source.h"

/* Consecutive records in the encoding of record_encode(). */
struct record_run {
	uint64_t first, end; /* The requested offsets. */
	size_t max_bytes;
	uint32_t count;
	struct buf bytes;
};

static inline bool record_run_full(const struct record_run *run)
{
	return run->first + run->count >= run->end || run->bytes.len >= run->max_bytes;
}

/* The first member of an offline source, whose `query` operation is offline_query(). */
struct offline {
	struct source source;
	/* Appends the response to AUDIT_Q_HEAD, or if `version` is not 0, to AUDIT_Q_SIGNERS. */
	int (*read_note)(struct offline *o, uint32_t shard, uint64_t version, struct buf *out,
			 struct err *e);
	/* Reads a subtree hash as a tlog_read function does. Returns false if it is not stored. */
	bool (*read_hash)(struct offline *o, uint32_t shard, unsigned level, uint64_t i,
			  tlog_hash out);
	/* Appends records until the run is full, or the next record is missing or unreadable. An
	 * error is ignored if the run is not empty. */
	int (*read_records)(struct offline *o, uint32_t shard, struct record_run *run,
			    struct err *e);
	/* Appends the page of the first permanent record in [from, size), if there is one. */
	int (*read_permanent)(struct offline *o, uint32_t shard, uint64_t from, uint64_t size,
			      struct buf *page, struct err *e);
};

int offline_query(struct source *s, uint32_t shard, const struct audit_request *request,
		  struct buf *out, struct err *e);

struct offline_file {
	char *path; /* NULL if the file is not open */
	int fd;
	uint64_t size;
};

/* Opens a regular file for reading. Closing a file that is not open has no effect. */
int offline_file_open(struct offline_file *f, const char *path, struct err *e);
void offline_file_close(struct offline_file *f);
/* Reads exactly n bytes at `position`. Returns ERR_CORRUPT if the file is too short. */
int offline_file_read(const struct offline_file *f, uint64_t position, void *out, size_t n,
		      struct err *e);

#endif
