/* Verifies a shard's checkpoints and pages for quipu-audit, and locates the first bad record.
 *
 * Every request names the tree size that it refers to, and a head carries its own signer set, so
 * the responses of different leaders fit together. Only two events make an honest cluster
 * contradict itself: a deposed leader may serve an older head for a moment, and a restore starts a
 * new epoch. Both are excluded before a failure is reported. */
#include "base/clock.h"
#include "base/minmax.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/reader/missing_payloads.h"
#include "tools/quipu-audit/reader/reader.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define HEAD_POLL_MS 100
#define STALE_HEAD_MS 10000 /* A head that stays outdated for longer is a rollback. */
#define PAGE_RECORDS_MAX 8192
#define RECORD_BYTES_GUESS 512
#define CACHE_LINE 64
#define HASH sizeof(tlog_hash)

const char *finding_name(enum finding_class class)
{
	static const char *const names[] = {
		[FINDING_NONE] = "none",
		[FINDING_UNAVAILABLE] = "unavailable",
		[FINDING_INTERRUPTED] = "interrupted",
		[FINDING_EPOCH] = "epoch",
		[FINDING_MALFORMED] = "malformed",
		[FINDING_SIGNERS] = "signers",
		[FINDING_SIGNATURE] = "signature",
		[FINDING_WITNESS] = "witness",
		[FINDING_ROLLBACK] = "rollback",
		[FINDING_FORK] = "fork",
		[FINDING_CUT] = "cut",
		[FINDING_CHANGED] = "changed",
		[FINDING_DROPPED] = "dropped",
		[FINDING_INSERTED] = "inserted",
		[FINDING_SWAPPED] = "swapped",
		[FINDING_TREE] = "tree",
		[FINDING_ORDER] = "order",
	};

	return names[class];
}

__attribute__((format(printf, 4, 5))) static enum finding_class fail(struct reader *r,
								     enum finding_class class,
								     uint64_t offset,
								     const char *fmt, ...)
{
	va_list ap;

	r->finding = (struct finding){ .class = class, .shard = r->shard, .offset = offset };
	va_start(ap, fmt);
	vsnprintf(r->finding.message, sizeof r->finding.message, fmt, ap);
	va_end(ap);
	return class;
}

/* Reports an error of the source. Only files can be malformed: an invalid response may come from
 * a proxy, and shows no more than a refusal would. */
static enum finding_class fail_source(struct reader *r, uint64_t offset, const struct err *e)
{
	bool malformed = !r->source->live && (e->code == ERR_CORRUPT || e->code == ERR_FORMAT);

	return fail(r,
		    e->code == ERR_CLOSED ? FINDING_INTERRUPTED :
		    malformed		  ? FINDING_MALFORMED :
					    FINDING_UNAVAILABLE,
		    offset, "%s", e->msg);
}

static enum finding_class fail_epoch(struct reader *r, uint32_t epoch)
{
	return fail(r, FINDING_EPOCH, FINDING_NO_OFFSET,
		    "the cluster was restored from a backup (epoch %u, previously %u), so records "
		    "that were verified may be lost",
		    epoch, r->state.epoch);
}

static int query(struct reader *r, struct audit_request request, struct buf *out, struct err *e)
{
	request.node = r->node;
	return source_query(r->source, r->shard, &request, out, e);
}

void reader_init(struct reader *r, struct source *source, const struct msglog_trust *trust,
		 uint32_t shard, const struct shard_state *previous)
{
	*r = (struct reader){ .page_bytes = AUDIT_PAGE_BYTES_MAX,
			      .stop = UINT64_MAX,
			      .source = source,
			      .trust = trust,
			      .shard = shard,
			      .record_bytes = RECORD_BYTES_GUESS };
	if (previous)
		r->state = *previous;
}

void reader_release(struct reader *r)
{
	buf_release(&r->head);
	buf_release(&r->rejected_head);
	buf_release(&r->page);
	buf_release(&r->leaves);
	buf_release(&r->permanent_pages);
}

void reader_seek(struct reader *r, uint64_t offset)
{
	r->state.next = offset;
	r->state.lamport = 0;
	r->records.n_read = r->n_verified = 0;
	r->pending.class = FINDING_NONE;
	r->gap = (struct gap){ 0 };
	r->permanent_next = r->permanent_run = 0;
	r->permanent_rest = (struct cursor){ 0 };
}

void reader_seek_after_gap(struct reader *r, uint64_t offset)
{
	reader_seek(r, offset);
	r->gap = (struct gap){ .end = offset, .newest_ms = UINT64_MAX };
}

/* ---- Checkpoints ------------------------------------------------------------------------- */

/* A head while it is being verified. */
struct update {
	struct reader *reader;
	struct buf bytes;
	struct audit_head head;
	struct msglog_signers signers;
	struct msglog_checkpoint checkpoint;
	uint64_t end, witnessed_s;
	bool fetch_failed, new_epoch, rewound;
};

static int fetch_head(struct update *u, struct err *e)
{
	struct audit_request request = { .op = AUDIT_Q_HEAD };
	int rv = query(u->reader, request, &u->bytes, e);

	if (!rv)
		rv = audit_head_get(&u->head, u->bytes.data, u->bytes.len, e);
	if (!rv)
		rv = msglog_signers_parse(&u->signers, u->head.signers.p,
					  cursor_left(&u->head.signers), e);
	return rv ? err_wrap(e, "cannot read the latest checkpoint") : 0;
}

static int fetch_signers(void *arg, uint64_t version, struct buf *out, struct err *e)
{
	struct audit_request request = { .op = AUDIT_Q_SIGNERS, .from = version };
	struct update *u = arg;
	struct buf note = BUF_INIT;
	int rv = 0;

	if (version == u->signers.version)
		buf_put(&note, u->head.signers.p, cursor_left(&u->head.signers));
	else
		rv = query(u->reader, request, &note, e);
	u->fetch_failed |= rv != 0;
	buf_put(out, note.data, note.len);
	buf_release(&note);
	return rv ? err_wrap(e, "cannot read signer set %" PRIu64, version) : 0;
}

static enum finding_class verify_signers(struct reader *r, struct update *u)
{
	const struct msglog_pin *pin = &r->trust->pins[r->shard], *seen = &r->state.signers;
	uint64_t version = u->signers.version;
	struct msglog_signers verified;
	struct err e;

	if (seen->version && u->signers.id.epoch < r->state.epoch)
		return fail(r, FINDING_ROLLBACK, FINDING_NO_OFFSET,
			    "the log has epoch %u, but epoch %u was verified before",
			    u->signers.id.epoch, r->state.epoch);
	/* A restore may have lost the set that was verified last. */
	u->new_epoch = seen->version && u->signers.id.epoch != r->state.epoch;
	if (!u->new_epoch && seen->version >= pin->version)
		pin = seen;
	/* A backup may predate the trust file, but a cluster must not return to retired keys. */
	if (version < pin->version && !u->new_epoch && (r->source->live || pin == seen))
		return fail(r, FINDING_ROLLBACK, FINDING_NO_OFFSET,
			    "the log has signer set %" PRIu64 ", but set %" PRIu64 " is known",
			    version, pin->version);
	if (version < pin->version)
		return fail(r, FINDING_UNAVAILABLE, FINDING_NO_OFFSET,
			    "the trust file pins signer set %" PRIu64
			    ", but %s ends with set %" PRIu64 "; use a trust file from that time",
			    pin->version, r->source->name, version);
	if (!msglog_signers_verify(&verified, r->trust, r->shard, pin, version, fetch_signers, u,
				   &e)) {
		u->signers = verified;
		return FINDING_NONE;
	}
	if (u->fetch_failed)
		return fail_source(r, FINDING_NO_OFFSET, &e);
	return fail(r, FINDING_SIGNERS, FINDING_NO_OFFSET, "%s%s", e.msg,
		    u->new_epoch ? "; the log claims a new epoch, and a restore onto new machines "
				   "requires a new trust file" :
				   "");
}

/* Proves that the tree of `size` records with `root` is a prefix of the new checkpoint. */
static enum finding_class verify_prefix(struct reader *r, const struct msglog_checkpoint *c,
					uint64_t size, const tlog_hash root, const char *name)
{
	struct audit_request request = { AUDIT_Q_CONSISTENCY, .from = size, .size = c->size };
	enum finding_class class = FINDING_NONE;
	struct buf proof = BUF_INIT;
	struct err e;

	if (size > c->size)
		return fail(r, FINDING_ROLLBACK, c->size,
			    "the checkpoint has %" PRIu64 " records, but the %s one had %" PRIu64,
			    c->size, name, size);
	if (size && size < c->size && query(r, request, &proof, &e)) {
		err_wrap(&e,
			 "cannot prove consistency with the %s checkpoint of %" PRIu64 " records",
			 name, size);
		class = fail_source(r, FINDING_NO_OFFSET, &e);
	} else if (size && !tlog_verify_consistency(size, root, c->size, c->root,
						    (const tlog_hash *)proof.data,
						    (unsigned)(proof.len / HASH))) {
		class = fail(r, FINDING_FORK, FINDING_NO_OFFSET,
			     "the first %" PRIu64 " records differ from the %s checkpoint", size,
			     name);
	}
	buf_release(&proof);
	return class;
}

static enum finding_class verify_history(struct reader *r, struct update *u)
{
	enum finding_class class;

	if (u->new_epoch && !r->accept_epoch)
		return fail_epoch(r, u->signers.id.epoch);
	class = verify_prefix(r, &u->checkpoint, r->state.size, r->state.root, "previous");
	u->rewound = u->new_epoch && finding_is_tampering(class);
	return u->rewound ? FINDING_NONE : class;
}

/* Returns the replicas' timestamp of the witnessed checkpoint, or 0 unless the current signer set
 * has cosigned it. Retired keys must not date a checkpoint. */
static uint64_t witnessed_time_s(const struct reader *r, const struct update *u)
{
	const struct cursor *text = &u->head.witnessed;
	struct msglog_checkpoint c;

	if (msglog_checkpoint_verify(&c, text->p, cursor_left(text), r->trust, &u->signers, NULL))
		return 0;
	return c.time_s;
}

/* Limits u->end to the records that enough witnesses have cosigned. */
static enum finding_class verify_witnesses(struct reader *r, struct update *u)
{
	const struct cursor *text = &u->head.witnessed;
	char origin[NOTE_NAME_MAX];
	unsigned i, n = 0;
	struct note note;

	u->end = u->checkpoint.size;
	if (u->checkpoint.witnesses >= r->trust->witness_quorum || !u->end)
		return FINDING_NONE;
	msglog_origin(origin, &u->checkpoint.id);
	if (!note_parse(&note, text->p, cursor_left(text), NULL) && !strcmp(note.origin, origin))
		for (i = 0; i < r->trust->n_witnesses; i++)
			n += !note_verify(&note, &r->trust->witnesses[i], NULL);
	if (n >= r->trust->witness_quorum) {
		u->end = note.size;
		u->witnessed_s = witnessed_time_s(r, u);
		u->checkpoint.witnesses = n;
		return verify_prefix(r, &u->checkpoint, note.size, note.root, "witnessed");
	}
	u->end = 0;
	if (r->source->live)
		return FINDING_NONE; /* The witnesses may still respond. */
	return fail(r, FINDING_WITNESS, FINDING_NO_OFFSET,
		    "%u witnesses have cosigned the log, but the trust file requires %u", n,
		    r->trust->witness_quorum);
}

static void accept_update(struct reader *r, struct update *u)
{
	struct buf previous = r->head;

	r->head = u->bytes;
	u->bytes = previous;
	r->signers = u->signers;
	r->checkpoint = u->checkpoint;
	r->end = u->end;
	r->witnessed_s = u->witnessed_s;
	r->new_epoch |= u->new_epoch;
	r->rewound |= u->rewound;
	r->permanent_rest =
		(struct cursor){ 0 }; /* Their proofs are for the previous checkpoint. */
	r->state.signers.version = u->signers.version;
	memcpy(r->state.signers.hash, u->signers.hash, HASH);
	r->state.epoch = u->signers.id.epoch;
	r->state.size = u->checkpoint.size;
	memcpy(r->state.root, u->checkpoint.root, HASH);
	if (u->rewound)
		reader_seek(r, 0);
}

static enum finding_class update_once(struct reader *r)
{
	struct update u = { .reader = r };
	enum finding_class class;
	struct err e;

	class = fetch_head(&u, &e) ? fail_source(r, FINDING_NO_OFFSET, &e) : verify_signers(r, &u);
	if (!class &&
	    msglog_checkpoint_verify(&u.checkpoint, u.head.checkpoint.p,
				     cursor_left(&u.head.checkpoint), r->trust, &u.signers, &e))
		class = fail(r, FINDING_SIGNATURE, FINDING_NO_OFFSET, "%s", e.msg);
	if (!class)
		class = verify_history(r, &u);
	if (!class)
		class = verify_witnesses(r, &u);
	if (!class)
		accept_update(r, &u);
	buf_release(class ? &r->rejected_head : &u.bytes);
	if (class)
		r->rejected_head = u.bytes;
	return class;
}

/* All shards catch up concurrently, so the wait for the records within the bounds began when the
 * bounds were read. Records beyond the bounds may have been appended just now. */
static uint64_t wait_begin_ms(const struct reader *r, uint64_t min_end)
{
	const struct source *s = r->source;

	return min_end <= s->bounds[r->shard].end ? s->bounds_ms : clock_ms(&clock_real);
}

enum finding_class reader_update(struct reader *r, uint64_t min_end)
{
	uint64_t patience = r->source->patience_ms, begin = wait_begin_ms(r, min_end),
		 stale_since = 0;
	bool confirmed = false;
	struct err e;

	r->new_epoch = r->rewound = false;
	for (;;) {
		enum finding_class class = update_once(r);
		uint64_t now = clock_ms(&clock_real);

		if (!class && (!r->source->live || r->end >= min_end))
			return r->finding.class = FINDING_NONE;
		if (!r->source->live || (class && !finding_is_tampering(class)))
			return class;
		if (class != FINDING_ROLLBACK || !stale_since)
			stale_since = class == FINDING_ROLLBACK ? now : 0;
		if (stale_since && now - stale_since >= min_u64(patience, STALE_HEAD_MS))
			return class;
		/* A restore between the head and its proof looks like a fork, but only once. */
		if (class && !stale_since) {
			if (confirmed || class == FINDING_SIGNATURE)
				return class;
			confirmed = true;
		}
		if (!class && (r->source->checkpoint_timed_out || now - begin >= patience)) {
			r->source->checkpoint_timed_out = true;
			return fail(r, FINDING_UNAVAILABLE, r->end,
				    "timed out waiting for a %s checkpoint of %" PRIu64 " records",
				    r->trust->witness_quorum ? "witnessed" : "signed", min_end);
		}
		if (source_sleep(HEAD_POLL_MS, &e))
			return fail_source(r, FINDING_NO_OFFSET, &e);
	}
}

enum finding_class reader_extend_trust(struct reader *r, struct msglog_trust *trust,
				       uint32_t shards)
{
	uint64_t begin = clock_ms(&clock_real);
	struct update u = { .reader = r };
	struct err e;

	while (!reader_update(r, 0)) {
		if (msglog_trust_extend(trust, &r->signers, fetch_signers, &u, &e))
			return u.fetch_failed ?
				       fail_source(r, FINDING_NO_OFFSET, &e) :
				       fail(r, FINDING_SIGNERS, FINDING_NO_OFFSET, "%s", e.msg);
		if (trust->shards >= shards)
			break;
		if (!r->source->live || clock_ms(&clock_real) - begin >= r->source->patience_ms)
			return fail(r, FINDING_UNAVAILABLE, FINDING_NO_OFFSET,
				    "neither the trust file nor the signer sets of shard 0 pin the "
				    "added shard %u yet",
				    trust->shards);
		if (source_sleep(HEAD_POLL_MS, &e))
			return fail_source(r, FINDING_NO_OFFSET, &e);
	}
	return r->finding.class;
}

enum finding_class reader_get_signers(struct reader *r, uint64_t version,
				      struct msglog_signers *set)
{
	struct update u = { .reader = r };
	struct err e;

	if (!msglog_signers_verify(set, r->trust, r->shard, &r->state.signers, version,
				   fetch_signers, &u, &e))
		return FINDING_NONE;
	return u.fetch_failed ? fail_source(r, FINDING_NO_OFFSET, &e) :
				fail(r, FINDING_SIGNERS, FINDING_NO_OFFSET, "%s", e.msg);
}

enum finding_class reader_check_cut(struct reader *r, const struct audit_cut *cut)
{
	const struct msglog_checkpoint *c = &r->checkpoint;
	const struct audit_cut_shard *part;
	enum finding_class class;

	if (r->shard >= cut->n_shards)
		return FINDING_NONE;
	part = &cut->shards[r->shard];
	/* A restored shard needs a moment to sign its new epoch. */
	if (c->id.epoch != cut->epoch)
		return fail(r, r->source->live ? FINDING_UNAVAILABLE : FINDING_CUT,
			    FINDING_NO_OFFSET,
			    "the checkpoint has epoch %u, but the signed cut has epoch %u",
			    c->id.epoch, cut->epoch);
	if (r->end < part->size && r->source->bounds[r->shard].end >= part->size)
		return fail(r, FINDING_UNAVAILABLE, r->end,
			    "no accepted checkpoint covers offsets %" PRIu64 " to %" PRIu64
			    " of the signed cut",
			    r->end, part->size - 1);
	if (r->end < part->size)
		return fail(r, FINDING_CUT, r->end,
			    "the shard is older than the signed cut, and lacks offsets %" PRIu64
			    " to %" PRIu64,
			    r->end, part->size - 1);
	class = verify_prefix(r, c, part->size, part->root, "cut's");
	if (class == FINDING_FORK)
		return fail(r, FINDING_CUT, FINDING_NO_OFFSET,
			    "the first %" PRIu64 " records differ from the signed cut", part->size);
	return class;
}

uint64_t reader_complete_s(const struct reader *r)
{
	if (r->end == r->checkpoint.size)
		return r->checkpoint.time_s;
	/* The time of the checkpoint also counts records that no witness has cosigned. */
	return min_u64(r->checkpoint.time_s, max_u64(r->witnessed_s, r->newest_ms / 1000));
}

/* Replaces r->finding if a restore explains it. */
static void check_for_restore(struct reader *r)
{
	struct update u = { .reader = r };
	struct err e;

	if (r->source->live && !fetch_head(&u, &e) && u.signers.id.epoch > r->state.epoch)
		fail_epoch(r, u.signers.id.epoch);
	buf_release(&u.bytes);
}

/* ---- Locating a change ------------------------------------------------------------------- */

static bool verify_leaves(const struct reader *r, const struct audit_page *page, uint32_t count)
{
	return count && tlog_verify_range((const tlog_hash *)r->leaves.data, r->state.next, count,
					  r->checkpoint.size, r->checkpoint.root, page->proof,
					  page->n_proof);
}

/* Returns how many of the first `count` leaves can be proven, by bisection with the range proofs
 * of shorter pages. This works even if some of the stored hashes were changed as well. */
static uint32_t count_provable(struct reader *r, uint32_t count)
{
	struct audit_request request = { AUDIT_Q_RECORDS, r->state.next,
					 .size = r->checkpoint.size };
	struct buf bytes = BUF_INIT;
	struct audit_page page;
	uint32_t low = 0;
	struct err e;

	while (low < count) {
		request.count = count - (count - low) / 2;
		if (!query(r, request, &bytes, &e) &&
		    !audit_page_get(&page, bytes.data, bytes.len, &e) &&
		    verify_leaves(r, &page, request.count))
			low = request.count;
		else
			count = request.count - 1;
	}
	buf_release(&bytes);
	return low;
}

/* Reads the stored leaf hashes from `offset`, and proves that the first one was signed. */
static bool read_signed_leaves(struct reader *r, uint64_t offset, struct buf *stored)
{
	const struct msglog_checkpoint *c = &r->checkpoint;
	struct audit_request hashes = { AUDIT_Q_HASHES, offset,
					.count = (uint32_t)min_u64(c->size - offset,
								   AUDIT_TILE_WIDTH) };
	struct audit_request inclusion = { AUDIT_Q_INCLUSION, offset, .size = c->size };
	struct buf proof = BUF_INIT;
	struct err e;
	bool ok = !query(r, hashes, stored, &e) && stored->len >= HASH &&
		  !query(r, inclusion, &proof, &e) &&
		  tlog_verify_inclusion(stored->data, offset, c->size, c->root,
					(const tlog_hash *)proof.data,
					(unsigned)(proof.len / HASH));

	buf_release(&proof);
	return ok;
}

/* Returns the index of `hash` among the hashes after the first, or 0. */
static size_t find_later(const uint8_t *hashes, size_t n, const uint8_t *hash)
{
	size_t i;

	for (i = 1; i < n; i++)
		if (!memcmp(hashes + i * HASH, hash, HASH))
			return i;
	return 0;
}

/* Describes the change at `offset`, given the n leaves that the source has from there. */
static void classify_change(struct reader *r, uint64_t offset, const uint8_t *leaves, size_t n)
{
	struct buf stored = BUF_INIT;
	size_t moved_from, moved_to;

	if (!read_signed_leaves(r, offset, &stored) || !memcmp(leaves, stored.data, HASH)) {
		fail(r, FINDING_TREE, offset,
		     "the source's hashes do not match the checkpoint, so this record or a later "
		     "one may have been changed");
		buf_release(&stored);
		return;
	}
	moved_from = find_later(stored.data, stored.len / HASH, leaves);
	moved_to = find_later(leaves, n, stored.data);
	if (moved_from && moved_to)
		fail(r, FINDING_SWAPPED, offset,
		     "record %" PRIu64 " is in the place of this record", offset + moved_from);
	else if (moved_from)
		fail(r, FINDING_DROPPED, offset,
		     "the record is missing; the source continues with record %" PRIu64,
		     offset + moved_from);
	else if (moved_to)
		fail(r, FINDING_INSERTED, offset, "a record was inserted before the signed one");
	else
		fail(r, FINDING_CHANGED, offset, "the record differs from the one that was signed");
	buf_release(&stored);
}

/* Sets r->n_verified to the valid part of a page that failed, and r->pending to the cause. */
static void locate_change(struct reader *r, uint32_t decoded)
{
	uint32_t valid = count_provable(r, decoded);
	uint64_t offset = r->state.next + valid;

	r->n_verified = valid;
	/* A change at the end of the page is easier to classify at the start of the next one. */
	if (valid && valid + 1 == r->records.count)
		return;
	if (valid == r->records.count)
		fail(r, FINDING_TREE, offset, "the page that ends here has an invalid proof");
	else if (valid == decoded)
		fail(r, FINDING_MALFORMED, offset, "the record cannot be decoded");
	else
		classify_change(r, offset, r->leaves.data + valid * HASH, decoded - valid);
	check_for_restore(r);
	r->pending = r->finding;
	r->finding.class = FINDING_NONE;
}

/* ---- Pages ------------------------------------------------------------------------------- */

static uint64_t read_limit(const struct reader *r)
{
	return min_u64(r->end, r->stop);
}

static struct audit_request page_request(const struct reader *r, uint64_t from)
{
	uint64_t count = min_u64(r->page_bytes / (r->record_bytes + HASH) + 1, PAGE_RECORDS_MAX);

	return (struct audit_request){ .op = AUDIT_Q_RECORDS,
				       .from = from,
				       .size = r->checkpoint.size,
				       .count = (uint32_t)min_u64(count, read_limit(r) - from),
				       .max_bytes = (uint32_t)r->page_bytes,
				       .node = r->node };
}

static void prefetch_page(const struct reader *r, uint64_t from)
{
	struct audit_request request;

	if (from >= read_limit(r))
		return;
	request = page_request(r, from);
	source_prefetch(r->source, r->shard, &request);
}

static uint64_t first_readable(const struct reader *r)
{
	return r->source->bounds[r->shard].start;
}

void reader_prefetch(const struct reader *r)
{
	if (r->records.n_read == r->n_verified)
		prefetch_page(r, max_u64(r->state.next, first_readable(r)));
}

/* Computes the leaves of the page, up to the first malformed record. Returns their number. */
static uint32_t hash_page(struct reader *r)
{
	struct audit_page page = r->records;
	struct record record;

	buf_clear(&r->leaves);
	while (audit_page_next(&page, &record) == 1)
		record_leaf_hash(&record, buf_extend(&r->leaves, HASH));
	return (uint32_t)(r->leaves.len / HASH);
}

/* The API limits a page by its number of records, so it can be much larger than expected. This
 * keeps only the records that fit, because a merge holds a page of every shard. */
static void shrink_page(struct reader *r)
{
	struct audit_page page = r->records;
	const uint8_t *start = page.records.p;
	struct buf kept = BUF_INIT;
	struct record record;

	while (page.n_read < r->n_verified && (size_t)(page.records.p - start) < r->page_bytes)
		audit_page_next(&page, &record);
	buf_put(&kept, start, (size_t)(page.records.p - start));
	buf_release(&r->page);
	r->page = kept;
	r->records.records = cursor_of(kept.data, kept.len);
	r->records.count = r->n_verified = page.n_read;
}

static enum reader_event skip_to(struct reader *r, uint64_t offset)
{
	r->gap = (struct gap){ r->state.next, min_u64(offset, read_limit(r)),
			       .newest_ms = UINT64_MAX };
	r->state.next = r->gap.end;
	r->permanent_next = r->gap.first;
	r->permanent_run = 0;
	r->permanent_rest = (struct cursor){ 0 };
	return READER_GAP;
}

static void date_gap(struct gap *gap, const struct record *record)
{
	struct buf storage = BUF_INIT;
	struct cmd_retain trim;

	if (record->offset == gap->end)
		gap->newest_ms = min_u64(gap->newest_ms, record->time_ms);
	if (record->kind != RECORD_TRIM)
		return;
	if (retention_record_decode(record, &storage, &trim) && trim.base < gap->end &&
	    gap->end <= trim.end)
		gap->newest_ms = min_u64(gap->newest_ms, trim.newest_ms);
	buf_release(&storage);
}

static enum reader_event handle_page_error(struct reader *r, struct err *e)
{
	const struct source_bounds *bounds = &r->source->bounds[r->shard];
	int code = e->code;

	if (code == ERR_TRUNCATED && !source_refresh(r->source, NULL, e) &&
	    bounds->start > r->state.next)
		return skip_to(r, bounds->start);
	if (code == ERR_NOT_FOUND && !r->source->live)
		fail(r, FINDING_DROPPED, r->state.next, "%s", e->msg);
	else
		fail_source(r, r->state.next, e);
	if (code == ERR_NOT_FOUND || code == ERR_INVALID)
		check_for_restore(r);
	return READER_FAILED;
}

/* Returns READER_RECORD if the page has verified records, or r->pending is set. */
static enum reader_event load_page(struct reader *r)
{
	struct audit_request request = page_request(r, r->state.next);
	struct audit_page *page = &r->records;
	bool oversized;
	uint32_t decoded;
	struct err e;
	int rv = query(r, request, &r->page, &e);

	if (!rv)
		rv = audit_page_get(page, r->page.data, r->page.len, &e);
	if (!rv && (page->first != request.from || !page->count || page->count > PAGE_RECORDS_MAX))
		rv = err_set(&e, ERR_FORMAT, "%s returned another page than the requested one",
			     r->source->name);
	page->n_read = r->n_verified = 0;
	if (rv)
		return handle_page_error(r, &e);
	r->record_bytes = cursor_left(&page->records) / page->count;
	oversized = cursor_left(&page->records) > 2 * r->page_bytes;
	if (!oversized)
		prefetch_page(r, page->first + page->count);
	decoded = hash_page(r);
	if (decoded == page->count && verify_leaves(r, page, decoded))
		r->n_verified = decoded;
	else
		locate_change(r, decoded);
	if (oversized && !r->pending.class)
		shrink_page(r);
	return READER_RECORD;
}

static bool is_proven_permanent(const struct reader *r, struct audit_page *page,
				struct record *record)
{
	tlog_hash leaf;

	if (page->count != 1 || audit_page_next(page, record) != 1 ||
	    !record_is_permanent(record->kind) || record->flags & RECORD_REDACTED)
		return false;
	record_leaf_hash(record, leaf);
	return tlog_verify_range(&leaf, page->first, 1, r->checkpoint.size, r->checkpoint.root,
				 page->proof, page->n_proof);
}

/* Returns READER_END if the gap has no further permanent record. */
static enum reader_event next_permanent(struct reader *r, struct record *record)
{
	struct audit_request request = { AUDIT_Q_PERMANENT, r->permanent_next,
					 .size = r->checkpoint.size };
	struct bytes *bytes = &r->permanent_page;
	struct audit_page page;
	struct err e;

	if (!cursor_left(&r->permanent_rest)) {
		if (query(r, request, &r->permanent_pages, &e)) {
			err_wrap(&e, "cannot read the permanent records");
			fail_source(r, r->permanent_next, &e);
			return READER_FAILED;
		}
		r->permanent_rest = cursor_of(r->permanent_pages.data, r->permanent_pages.len);
	}
	if (!cursor_left(&r->permanent_rest))
		return READER_END;
	bytes->data = cursor_lv(&r->permanent_rest, SIZE_MAX, &bytes->len);
	if (!bytes->data || audit_page_get(&page, bytes->data, bytes->len, &e) ||
	    page.first < r->permanent_next) {
		err_set(&e, ERR_FORMAT, "a page of permanent records is malformed");
		fail_source(r, r->permanent_next, &e);
		return READER_FAILED;
	}
	if (page.first >= r->gap.end)
		return READER_END;
	if (!is_proven_permanent(r, &page, record)) {
		fail(r, FINDING_CHANGED, page.first,
		     "the permanent record differs from the one that was signed");
		check_for_restore(r);
		return READER_FAILED;
	}
	r->permanent_run = page.first == r->permanent_next ? r->permanent_run + 1 : 1;
	r->permanent_next = r->gap.permanent_end = page.first + 1;
	if (r->permanent_next == r->gap.end)
		r->gap.n_permanent = r->permanent_run;
	return READER_PERMANENT;
}

enum reader_event reader_next(struct reader *r, struct record *record)
{
	uint64_t start = first_readable(r);

	if (r->read_permanent && r->permanent_next < r->gap.end) {
		enum reader_event event = next_permanent(r, record);

		if (event != READER_END)
			return event;
		r->permanent_next = r->gap.end;
	}
	while (r->records.n_read == r->n_verified) {
		enum reader_event event;

		if (r->pending.class) {
			r->finding = r->pending;
			return READER_FAILED;
		}
		if (r->state.next >= read_limit(r))
			return READER_END;
		event = r->state.next < start ? skip_to(r, start) : load_page(r);
		if (event != READER_RECORD)
			return event;
	}
	if (r->state.next >= read_limit(r))
		return READER_END;
	r->leaf = r->leaves.data + r->records.n_read * HASH;
	audit_page_next(&r->records, record);
	/* A merge holds more pages than the CPU's cache, and returns to this one a little later. */
	__builtin_prefetch(r->records.records.p);
	if (cursor_left(&r->records.records) > CACHE_LINE)
		__builtin_prefetch(r->records.records.p + CACHE_LINE);
	if (r->state.lamport && record->lamport <= r->state.lamport) {
		fail(r, FINDING_ORDER, r->state.next,
		     "the Lamport timestamp %" PRIu64 " does not exceed the previous one, %" PRIu64,
		     record->lamport, r->state.lamport);
		r->pending = r->finding;
		r->n_verified = r->records.n_read;
		return READER_FAILED;
	}
	/* Redaction does not change the leaf, so only this check exposes it. */
	if (record_is_permanent(record->kind) && record->flags & RECORD_REDACTED) {
		fail(r, FINDING_CHANGED, r->state.next, "the permanent record lacks its payload");
		r->pending = r->finding;
		r->n_verified = r->records.n_read;
		return READER_FAILED;
	}
	r->state.lamport = record->lamport;
	r->newest_ms = record->time_ms;
	record->offset = r->state.next++;
	if (r->gap.end)
		date_gap(&r->gap, record);
	return READER_RECORD;
}
