/* Builds pages and proofs for quipu-audit from the records and hashes in a backup or bundle. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/reader/offline.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int offline_file_open(struct offline_file *f, const char *path, struct err *e)
{
	/* Without O_NONBLOCK, a FIFO in place of the file would block forever. */
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
	struct stat st;

	if (fd < 0)
		return err_set(e, errno == ENOENT ? ERR_NOT_FOUND : ERR_UNAVAILABLE,
			       "cannot open %s: %s", path, strerror(errno));
	if (fstat(fd, &st) || !S_ISREG(st.st_mode)) {
		close(fd);
		return err_set(e, ERR_UNAVAILABLE, "cannot read %s: not a regular file", path);
	}
	f->path = xstrdup(path);
	f->fd = fd;
	f->size = (uint64_t)st.st_size;
	return 0;
}

void offline_file_close(struct offline_file *f)
{
	if (f->path)
		close(f->fd);
	free(f->path);
	f->path = NULL;
}

int offline_file_read(const struct offline_file *f, uint64_t position, void *out, size_t n,
		      struct err *e)
{
	ssize_t got = 0;

	if (position <= f->size && n <= f->size - position)
		got = pread(f->fd, out, n, (off_t)position);
	if (got < 0)
		return err_set(e, ERR_UNAVAILABLE, "cannot read %s: %s", f->path, strerror(errno));
	if ((size_t)got != n)
		return err_set(e, ERR_CORRUPT,
			       "cannot read %zu bytes at byte %" PRIu64
			       " of %s: the file is too short",
			       n, position, f->path);
	return 0;
}

struct hash_reader {
	struct offline *source;
	uint32_t shard;
	bool missing;
};

static void read_hash(void *arg, unsigned level, uint64_t i, tlog_hash out)
{
	struct hash_reader *h = arg;

	if (!h->source->read_hash(h->source, h->shard, level, i, out)) {
		memset(out, 0, sizeof(tlog_hash));
		h->missing = true;
	}
}

static int read_run(struct offline *o, uint32_t shard, struct record_run *run, struct err *e)
{
	int rv;

	run->count = 0;
	buf_clear(&run->bytes);
	if (run->first < o->source.bounds[shard].start)
		return err_set(e, ERR_TRUNCATED, "%s starts after record %" PRIu64, o->source.name,
			       run->first);
	rv = o->read_records(o, shard, run, e);
	if (run->count)
		return 0;
	return rv ? rv : err_set(e, ERR_NOT_FOUND, "%s lacks the record", o->source.name);
}

static int query_records(struct offline *o, uint32_t shard, const struct audit_request *q,
			 struct buf *out, struct err *e)
{
	struct record_run run = { .first = q->from,
				  .end = q->size ? q->size : o->source.bounds[shard].end,
				  .max_bytes = AUDIT_PAGE_BYTES_MAX };
	struct hash_reader hashes = { o, shard, false };
	tlog_hash proof[TLOG_RANGE_PROOF_MAX];
	struct audit_page page = { .first = q->from, .size = q->size, .proof = proof };
	int rv = 0;

	if (q->max_bytes)
		run.max_bytes = min_u64(run.max_bytes, q->max_bytes);
	if (q->count)
		run.end = min_u64(run.end, q->from + q->count);
	if (run.first < run.end)
		rv = read_run(o, shard, &run, e);
	/* A missing hash makes the proof invalid, which the reader then locates. */
	if (q->size && run.count)
		page.n_proof = tlog_prove_range(q->from, q->from + run.count, q->size, read_hash,
						&hashes, proof);
	page.count = run.count;
	page.records = cursor_of(run.bytes.data, run.bytes.len);
	if (!rv)
		audit_page_put(out, &page);
	buf_release(&run.bytes);
	return rv;
}

static int find_time(struct offline *o, uint32_t shard, uint64_t time_ms, struct buf *out,
		     struct err *e)
{
	const struct source_bounds *bounds = &o->source.bounds[shard];
	struct record_run run = { bounds->start, bounds->end, AUDIT_PAGE_BYTES_MAX, 0, BUF_INIT };
	struct cursor in = { 0 };
	struct record r;

	/* The search ends at an unreadable record, which the reader then reports. */
	for (; run.first < run.end; run.first++) {
		if (!cursor_left(&in)) {
			if (source_interrupted() || read_run(o, shard, &run, e))
				break;
			in = cursor_of(run.bytes.data, run.bytes.len);
		}
		if (record_decode(&r, &in) || r.time_ms >= time_ms)
			break;
	}
	buf_u64(out, run.first);
	buf_release(&run.bytes);
	return 0;
}

static int query_hashes(struct offline *o, uint32_t shard, const struct audit_request *q,
			struct buf *out, struct err *e)
{
	struct hash_reader hashes = { o, shard, false };
	tlog_hash result[AUDIT_TILE_WIDTH];
	unsigned n = 0;

	if (q->op == AUDIT_Q_HASHES && q->count <= AUDIT_TILE_WIDTH && q->level < 63 &&
	    q->from + q->count <= TLOG_SIZE_MAX >> q->level)
		for (; n < q->count; n++)
			read_hash(&hashes, q->level, q->from + n, result[n]);
	else if (q->op == AUDIT_Q_INCLUSION && q->from < q->size)
		n = tlog_prove_inclusion(q->from, q->size, read_hash, &hashes, result);
	else if (q->op == AUDIT_Q_CONSISTENCY && q->from && q->from <= q->size)
		n = tlog_prove_consistency(q->from, q->size, read_hash, &hashes, result);
	else
		return err_set(e, ERR_INVALID, "the requested hashes are out of range");
	if (hashes.missing)
		return err_set(
			e, q->from < o->source.bounds[shard].start ? ERR_TRUNCATED : ERR_NOT_FOUND,
			"%s lacks the required hashes", o->source.name);
	buf_put(out, result, n * sizeof *result);
	return 0;
}

static int query_permanent(struct offline *o, uint32_t shard, const struct audit_request *q,
			   struct buf *out, struct err *e)
{
	struct buf page = BUF_INIT;
	int rv = o->read_permanent(o, shard, q->from, q->size, &page, e);

	if (page.len)
		buf_lv(out, page.data, page.len);
	buf_release(&page);
	return rv;
}

int offline_query(struct source *s, uint32_t shard, const struct audit_request *q, struct buf *out,
		  struct err *e)
{
	struct offline *o = (struct offline *)s;

	if (q->from > TLOG_SIZE_MAX || q->size > TLOG_SIZE_MAX ||
	    (q->op == AUDIT_Q_SIGNERS && !q->from))
		return err_set(e, ERR_INVALID, "the request is out of range");
	switch (q->op) {
	case AUDIT_Q_HEAD:
		return o->read_note(o, shard, 0, out, e);
	case AUDIT_Q_SIGNERS:
		return o->read_note(o, shard, q->from, out, e);
	case AUDIT_Q_RECORDS:
		return query_records(o, shard, q, out, e);
	case AUDIT_Q_PERMANENT:
		return query_permanent(o, shard, q, out, e);
	case AUDIT_Q_FIND_TIME:
		return find_time(o, shard, q->from, out, e);
	default:
		return query_hashes(o, shard, q, out, e);
	}
}
