/* How an object gets into the bucket:
 *
 *	HEAD             it is there already: somebody died before he could say so
 *	hash the file, PUT it with its digest
 *	  or, above part_mib:
 *	end old uploads of this name, begin one; then for each part
 *	  hash it, PUT it with that digest, again if it must be
 *	compare the digest of all parts, complete
 *	HEAD             is it there, and is it that?
 *
 * Not every server compares a digest with what comes: a file that was damaged on our disk
 * would lie there as a good one.
 *
 * Who gives up after the beginning of an upload ends it: its parts cost money.  The file is
 * read on a lane, a chunk at a time, and libcurl waits for that. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "media/command.h"
#include "media/store/s3_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TAG_MAX 128

static void part_next(struct trip *t);

/* ---- the end --------------------------------------------------------------------- */

static void on_aborted(struct trip *t, unsigned status, const struct buf *answer)
{
	(void)status; /* if not now, then with the next upload of this name, or its end */
	(void)answer;
	t->err = t->left_err;
	s3_finish(t, t->status);
}

static void give_up(struct trip *t, int status)
{
	t->status = status;
	t->left_err = t->err;
	t->leaving = true;
	if (t->id.len <= 1) {
		s3_finish(t, status);
		return;
	}
	s3_ask(t, "DELETE", t->name, on_aborted);
	s3_query(t, "uploadId", (char *)t->id.data);
	s3_send(t);
}

bool s3_put_left(struct trip *t)
{
	if (t->id.len <= 1)
		return false;
	s3_hush(t);
	give_up(t, ERR_CLOSED);
	return true;
}

static bool is_same(struct trip *t)
{
	uint64_t size;
	uint8_t digest[32];

	return s3_object(t, &size, digest) && size == t->size && !memcmp(digest, t->digest, 32);
}

static void on_there(struct trip *t, unsigned status, const struct buf *answer)
{
	if (status == 200 && is_same(t))
		s3_finish(t, 0);
	else if (status == 200 || status == 404)
		s3_finish(t, err_set(&t->err, ERR_UNAVAILABLE, "object %s was taken, and is %s",
				     t->name, status == 404 ? "not there" : "another"));
	else
		s3_finish(t, s3_refused(t, status, answer, t->name));
}

static void verify(struct trip *t)
{
	s3_ask(t, "HEAD", t->name, on_there);
	s3_send(t);
}

/* ---- the file, on its lane ------------------------------------------------------- */

static void begin_work(struct trip *t, void (*run)(struct disk_work *w),
		       void (*done)(struct disk_work *w))
{
	AN(!t->working);
	t->working = true;
	t->work = (struct disk_work){ .run = run, .done = done, .arg = t };
	lanes_work(t->s3->lanes, t->name, &t->work);
}

/* What the lane did is over.  false: nobody goes on with it. */
static bool worked(struct trip *t)
{
	t->working = false;
	if (t->over)
		s3_finish(t, 0);
	else if (!t->leaving)
		return true;
	return false;
}

/* `n` bytes from `at` on; the file is as long as the caller says. */
static int read_all(struct trip *t, uint64_t at, size_t n)
{
	size_t got = 0;

	while (got < n) {
		ssize_t x = pread(t->fd, t->chunk + got, n - got, (off_t)(at + got));

		if (x < 0 && errno == EINTR)
			continue;
		if (x <= 0)
			return x ? err_errno(&t->lane_err, errno, "read %s", t->name) :
				   err_set(&t->lane_err, ERR_IO, "%s is shorter than it was",
					   t->name);
		got += (size_t)x;
	}
	return 0;
}

static size_t chunk_at(const struct trip *t, uint64_t at)
{
	uint64_t left = t->part_at + t->part_len - at;

	return left < S3_CHUNK ? (size_t)left : S3_CHUNK;
}

static void run_read(struct disk_work *w)
{
	struct trip *t = w->arg;

	t->result = read_all(t, t->job_at, t->job_len);
}

static void read_next(struct trip *t);

static void on_read(struct disk_work *w)
{
	struct trip *t = w->arg;

	if (!worked(t))
		return;
	if (t->stale) {
		t->stale = false;
		read_next(t);
	} else if (t->result) {
		s3_hush(t);
		t->err = t->lane_err;
		give_up(t, t->result);
	} else {
		t->have = t->job_len;
		t->read_at += t->have;
		t->sent = 0;
		fetch_go(&t->req);
	}
}

static void read_next(struct trip *t)
{
	if (t->read_at == t->part_at + t->part_len)
		return;
	t->job_at = t->read_at;
	t->job_len = chunk_at(t, t->read_at);
	begin_work(t, run_read, on_read);
}

/* Each try sends the part from its beginning. */
static void rewind_part(struct trip *t)
{
	t->read_at = t->part_at;
	t->have = t->sent = 0;
	if (t->working)
		t->stale = true;
	else
		read_next(t);
}

static size_t give(struct fetch_req *r, void *to, size_t n)
{
	struct trip *t = r->arg;

	if (n > t->have - t->sent)
		n = t->have - t->sent;
	if (!n)
		return 0;
	memcpy(to, t->chunk + t->sent, n);
	t->sent += n;
	if (t->sent == t->have) {
		t->have = t->sent = 0;
		read_next(t);
	}
	return n;
}

/* Of the part, and along with it of the whole. */
static void run_hash(struct disk_work *w)
{
	struct trip *t = w->arg;
	uint64_t at = t->part_at;
	uint8_t digest[DIGEST_LEN];

	t->result = 0;
	t->part_hash = digest_new(DIGEST_SHA256);
	while (at < t->part_at + t->part_len && !t->result) {
		size_t n = chunk_at(t, at);

		t->result = read_all(t, at, n);
		if (t->result)
			return;
		digest_put(t->part_hash, t->chunk, n);
		digest_put(t->hash, t->chunk, n);
		at += n;
	}
	digest_end(t->part_hash, digest);
	t->part_hash = NULL;
	hex_encode(t->part_hex, digest, 32);
}

/* ---- requests -------------------------------------------------------------------- */

/* What it is for who reads it from the bucket: pictures that everybody may see are shown,
 * all else is to be saved.  It never changes. */
static void describe(struct trip *t, struct ask *a)
{
	uint8_t id[MEDIA_ID];
	bool shown = media_id(id, t->name) && media_is_shown(id);

	a->fields[a->n_fields++] = (struct sigv4_pair){ "content-type",
							shown ? "image/webp" :
								"application/octet-stream" };
	if (!shown)
		a->fields[a->n_fields++] = (struct sigv4_pair){ "content-disposition",
								"attachment" };
	a->fields[a->n_fields++] = (struct sigv4_pair){ "cache-control",
							"public, max-age=31536000, immutable" };
	a->fields[a->n_fields++] = (struct sigv4_pair){ S3_META, t->digest_hex };
}

static void send_part(struct trip *t, struct ask *a)
{
	a->len = t->part_len;
	if (t->part_len) {
		a->give = give;
		a->before = rewind_part;
	} else {
		a->body = "";
	}
	s3_send(t);
}

static bool all_sent(const struct trip *t)
{
	return !t->working && !t->have && t->read_at == t->part_at + t->part_len;
}

static int hasty(struct trip *t)
{
	return err_set(&t->err, ERR_UNAVAILABLE, "%s: taken before all of it was sent", t->name);
}

static int other_digest(struct trip *t)
{
	return err_set(&t->err, ERR_CHECKSUM, "object %s has another digest", t->name);
}

static void on_single(struct trip *t, unsigned status, const struct buf *answer)
{
	if (status / 100 != 2)
		s3_finish(t, s3_refused(t, status, answer, t->name));
	else if (!all_sent(t))
		s3_finish(t, hasty(t));
	else
		verify(t);
}

static void on_whole_hashed(struct disk_work *w)
{
	struct trip *t = w->arg;
	struct ask *a;

	if (!worked(t))
		return;
	if (t->result) {
		s3_finish(t, (t->err = t->lane_err).code);
		return;
	}
	if (strcmp(t->part_hex, t->digest_hex)) {
		s3_finish(t, other_digest(t));
		return;
	}
	a = s3_ask(t, "PUT", t->name, on_single);
	a->payload = t->digest_hex;
	describe(t, a);
	send_part(t, a);
}

static void put_single(struct trip *t)
{
	t->part_len = t->size;
	begin_work(t, run_hash, on_whole_hashed);
}

/* ---- parts ----------------------------------------------------------------------- */

static void on_complete(struct trip *t, unsigned status, const struct buf *answer)
{
	/* 404: the answer was lost, and this is that to the second try. */
	if (status / 100 == 2 || status == 404) {
		buf_clear(&t->id);
		verify(t);
	} else {
		give_up(t, s3_refused(t, status, answer, t->name));
	}
}

static void complete(struct trip *t)
{
	const char *tag = (char *)t->tags.data;
	struct ask *a = s3_ask(t, "POST", t->name, on_complete);
	uint8_t digest[DIGEST_LEN];
	unsigned i;

	digest_end(t->hash, digest);
	t->hash = NULL;
	if (memcmp(digest, t->digest, 32)) {
		give_up(t, other_digest(t));
		return;
	}
	buf_puts(&t->list, "<CompleteMultipartUpload>");
	for (i = 1; i <= t->part; i++, tag += strlen(tag) + 1)
		buf_printf(&t->list, "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", i,
			   tag);
	buf_puts(&t->list, "</CompleteMultipartUpload>");
	sha256(t->list.data, t->list.len, digest);
	hex_encode(t->part_hex, digest, 32);
	s3_query(t, "uploadId", (char *)t->id.data);
	a->payload = t->part_hex;
	a->body = t->list.data;
	a->len = t->list.len;
	a->timeout_ms = S3_COMPLETE_MS;
	a->fields[a->n_fields++] = (struct sigv4_pair){ "content-type", "application/xml" };
	s3_send(t);
}

/* Its tag goes back into XML as it came. */
static void on_part(struct trip *t, unsigned status, const struct buf *answer)
{
	const char *tag = status / 100 == 2 ? fetch_field(&t->req, "etag") : NULL;

	if (status / 100 != 2) {
		give_up(t, s3_refused(t, status, answer, t->name));
	} else if (!all_sent(t)) {
		give_up(t, hasty(t));
	} else if (!tag || !*tag || strlen(tag) > TAG_MAX || strpbrk(tag, "<>&")) {
		give_up(t, err_set(&t->err, ERR_UNAVAILABLE, "%s: a part without a tag", t->name));
	} else {
		buf_put(&t->tags, tag, strlen(tag) + 1);
		part_next(t);
	}
}

static void on_hashed(struct disk_work *w)
{
	struct trip *t = w->arg;
	struct ask *a;

	if (!worked(t))
		return;
	if (t->result) {
		t->err = t->lane_err;
		give_up(t, t->result);
		return;
	}
	a = s3_ask(t, "PUT", t->name, on_part);
	snprintf(t->number, sizeof t->number, "%u", t->part);
	s3_query(t, "partNumber", t->number);
	s3_query(t, "uploadId", (char *)t->id.data);
	a->payload = t->part_hex;
	send_part(t, a);
}

static void part_next(struct trip *t)
{
	uint64_t most = t->s3->place.part, least = t->size / S3_PARTS_MAX + 1;

	t->part_at += t->part_len;
	if (t->part_at == t->size) {
		complete(t);
		return;
	}
	if (most < least)
		most = least;
	t->part_len = t->size - t->part_at < most ? t->size - t->part_at : most;
	t->part++;
	begin_work(t, run_hash, on_hashed);
}

static void on_begun(struct trip *t, unsigned status, const struct buf *answer)
{
	if (status != 200) {
		s3_finish(t, s3_refused(t, status, answer, t->name));
		return;
	}
	s3_upload_id(answer->data, answer->len, &t->id);
	if (t->id.len <= 1) {
		s3_finish(t, err_set(&t->err, ERR_UNAVAILABLE, "%s: an upload without an id",
				     t->name));
		return;
	}
	part_next(t);
}

static void put_parts(struct trip *t)
{
	struct ask *a = s3_ask(t, "POST", t->name, on_begun);

	a->body = "";
	s3_query(t, "uploads", "");
	describe(t, a);
	s3_send(t);
}

/* ---- the beginning --------------------------------------------------------------- */

static void on_looked(struct trip *t, unsigned status, const struct buf *answer)
{
	if (status == 200 && is_same(t)) {
		s3_finish(t, 0);
	} else if (status == 200) {
		s3_finish(t, err_set(&t->err, ERR_EXISTS, "object %s is another", t->name));
	} else if (status != 404) {
		s3_finish(t, s3_refused(t, status, answer, t->name));
	} else {
		t->chunk = xmalloc(S3_CHUNK);
		t->hash = digest_new(DIGEST_SHA256);
		if (t->size <= t->s3->place.part)
			put_single(t);
		else
			s3_tidy(t, put_parts);
	}
}

void s3_put(struct trip *t)
{
	/* The lane may still read when nobody waits any more. */
	t->fd = fcntl(t->c->fd, F_DUPFD_CLOEXEC, 0);
	if (t->fd < 0) {
		err_errno(&t->err, errno, "read %s", t->name);
		s3_ask(t, NULL, NULL, on_looked);
		s3_later(t);
		return;
	}
	t->size = t->c->len;
	memcpy(t->digest, t->c->digest, 32);
	hex_encode(t->digest_hex, t->digest, 32);
	s3_ask(t, "HEAD", t->name, on_looked);
	s3_send(t);
}
