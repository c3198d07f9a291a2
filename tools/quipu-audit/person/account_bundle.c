/* Encodes, decodes and verifies account bundles. For the signatures, a bundle acts as a source of
 * the reader, so it passes the same checks as a cluster. */
#include "tools/quipu-audit/person/account_bundle.h"
#include "base/alloc.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "base/proto/group_change.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/reader/missing_payloads.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MAGIC "QUIPUAR1"
#define MAGIC_LEN (sizeof MAGIC - 1)

/* ---- The format -------------------------------------------------------------------------- */

void account_bundle_put_header(struct buf *out, const uint8_t cluster[16],
			       const struct account_question *q, struct bytes cut_text,
			       uint32_t n_shards)
{
	buf_puts(out, MAGIC);
	buf_put(out, cluster, 16);
	buf_u64(out, q->account);
	buf_u64(out, q->since_ms);
	buf_u64(out, q->until_ms);
	buf_u8(out, q->all);
	buf_lv(out, cut_text.data, cut_text.len);
	buf_varint(out, n_shards);
}

void account_bundle_put_shard(struct buf *out, const struct account_shard *s)
{
	const struct bytes parts[] = { s->head, s->cut_proof, s->witnessed_proof, s->signers,
				       s->pages };

	buf_varint(out, s->start);
	for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
		buf_lv(out, parts[i].data, parts[i].len);
}

static struct bytes get_string(struct cursor *in)
{
	size_t len = 0;
	const uint8_t *p = cursor_lv(in, ACCOUNT_BUNDLE_BYTES_MAX, &len);

	return bytes_of(p, p ? len : 0);
}

bool account_record_get(struct account_record *out, uint32_t shard, struct bytes page)
{
	out->shard = shard;
	return !audit_page_get(&out->page, page.data, page.len, NULL) && out->page.count == 1 &&
	       audit_page_next(&out->page, &out->r) == 1 && cursor_done(&out->page.records);
}

static bool get_records(struct account_bundle *b, uint32_t shard, size_t *cap)
{
	struct cursor in = cursor_of(b->shards[shard].pages.data, b->shards[shard].pages.len);
	struct account_record record;

	for (uint64_t next = 0; cursor_left(&in); next = record.r.offset + 1) {
		if (!account_record_get(&record, shard, get_string(&in)) || record.r.offset < next)
			return false;
		ARRAY_MAKE_ROOM(b->records, b->n_records, *cap, 64);
		b->records[b->n_records++] = record;
	}
	return true;
}

bool account_bundle_has_magic(struct bytes bytes)
{
	return bytes.len >= MAGIC_LEN && !memcmp(bytes.data, MAGIC, MAGIC_LEN);
}

int account_bundle_get(struct account_bundle *b, struct bytes bytes, struct err *e)
{
	struct cursor in = cursor_of(bytes.data, bytes.len);
	struct account_question *q = &b->question;
	size_t cap = 0;

	*b = (struct account_bundle){ 0 };
	cursor_bytes(&in, MAGIC_LEN);
	cursor_copy(&in, b->cluster, sizeof b->cluster);
	q->account = cursor_u64(&in);
	q->since_ms = cursor_u64(&in);
	q->until_ms = cursor_u64(&in);
	q->all = cursor_varint_max(&in, 1);
	b->cut_text = get_string(&in);
	b->n_shards = (uint32_t)cursor_varint_max(&in, MSGLOG_SHARDS_MAX);
	if (!account_bundle_has_magic(bytes) || !b->n_shards || !q->account ||
	    is_group_id(q->account) || max_u64(q->since_ms, q->until_ms) > CLOCK_UNIX_MAX_MS ||
	    (q->until_ms && q->until_ms <= q->since_ms))
		return err_set(e, ERR_FORMAT, "cannot decode the account bundle: invalid header");
	b->shards = xcalloc(b->n_shards, sizeof *b->shards);
	for (uint32_t i = 0; i < b->n_shards; i++) {
		struct account_shard *s = &b->shards[i];

		s->start = cursor_varint_max(&in, TLOG_SIZE_MAX);
		s->head = get_string(&in);
		s->cut_proof = get_string(&in);
		s->witnessed_proof = get_string(&in);
		s->signers = get_string(&in);
		s->pages = get_string(&in);
		if (in.bad || !get_records(b, i, &cap))
			return err_set(e, ERR_FORMAT,
				       "cannot decode the account bundle: shard %u is malformed",
				       i);
	}
	if (!cursor_done(&in))
		return err_set(e, ERR_FORMAT,
			       "cannot decode the account bundle: bytes follow its last shard");
	return 0;
}

void account_bundle_release(struct account_bundle *b)
{
	free(b->shards);
	free(b->records);
	audit_cut_release(&b->cut);
}

/* ---- Verification ------------------------------------------------------------------------ */

enum finding_class account_finding(struct finding *f, enum finding_class class, uint32_t shard,
				   uint64_t offset, const char *fmt, ...)
{
	va_list ap;

	*f = (struct finding){ .class = class, .shard = shard, .offset = offset };
	va_start(ap, fmt);
	vsnprintf(f->message, sizeof f->message, fmt, ap);
	va_end(ap);
	return class;
}

struct bundle_source {
	struct source source;
	const struct account_bundle *bundle;
};

static struct bytes find_signers(const struct account_shard *s, uint64_t version)
{
	struct cursor in = cursor_of(s->signers.data, s->signers.len);

	for (; version > 1 && cursor_left(&in) && !in.bad; version--)
		get_string(&in);
	return get_string(&in);
}

static int query_bundle(struct source *source, uint32_t shard, const struct audit_request *q,
			struct buf *out, struct err *e)
{
	const struct account_bundle *b = ((struct bundle_source *)source)->bundle;
	const struct account_shard *s = &b->shards[shard];
	bool from_cut = shard < b->cut.n_shards && q->from == b->cut.shards[shard].size;
	struct bytes response = { 0 };

	if (q->op == AUDIT_Q_HEAD)
		response = s->head;
	else if (q->op == AUDIT_Q_SIGNERS)
		response = find_signers(s, q->from);
	else if (q->op == AUDIT_Q_CONSISTENCY)
		response = from_cut ? s->cut_proof : s->witnessed_proof;
	if (!response.len)
		return err_set(e, ERR_CORRUPT, "it is missing from the account bundle");
	buf_put(out, response.data, response.len);
	return 0;
}

static enum finding_class verify_checkpoint(struct account_bundle *b, struct source *source,
					    struct msglog_trust *trust, uint32_t shard,
					    struct finding *f)
{
	struct reader r;

	reader_init(&r, source, trust, shard, NULL);
	if (!shard && b->n_shards > trust->shards)
		reader_extend_trust(&r, trust, b->n_shards);
	else
		reader_update(&r, 0);
	if (!r.finding.class)
		reader_check_cut(&r, &b->cut);
	*f = r.finding;
	b->shards[shard].checkpoint = r.checkpoint;
	b->shards[shard].end = r.end;
	b->shards[shard].complete_s = reader_complete_s(&r);
	b->shards[shard].deleted = (struct gap){ .end = b->shards[shard].start,
						 .newest_ms = UINT64_MAX };
	reader_release(&r);
	return f->class;
}

static enum finding_class verify_checkpoints(struct account_bundle *b, struct msglog_trust *trust,
					     struct finding *f)
{
	static const struct source_ops ops = { .query = query_bundle };
	struct bundle_source s = { { .ops = &ops,
				     .name = "the account bundle",
				     .shards = b->n_shards,
				     .bounds = xcalloc(b->n_shards, sizeof(struct source_bounds)) },
				   b };

	for (uint32_t i = 0; i < b->n_shards; i++)
		s.source.bounds[i].present = true;
	for (uint32_t i = 0; i < b->n_shards && !verify_checkpoint(b, &s.source, trust, i, f); i++)
		continue;
	free(s.source.bounds);
	return f->class;
}

static void date_deletion(struct gap *deleted, const struct record *r)
{
	struct buf storage = BUF_INIT;
	struct cmd_retain trim;

	if (retention_record_decode(r, &storage, &trim) && trim.end >= deleted->end) {
		deleted->end = trim.end;
		deleted->newest_ms = trim.newest_ms;
	}
	buf_release(&storage);
}

static enum finding_class verify_record(struct account_bundle *b, const struct account_record *a,
					struct finding *f)
{
	struct account_shard *s = &b->shards[a->shard];
	const struct record *r = &a->r;
	tlog_hash leaf;

	record_leaf_hash(r, leaf);
	if (r->offset >= s->end || a->page.size != s->checkpoint.size ||
	    !tlog_verify_range(&leaf, r->offset, 1, s->checkpoint.size, s->checkpoint.root,
			       a->page.proof, a->page.n_proof) ||
	    (record_is_permanent(r->kind) && r->flags & RECORD_REDACTED))
		return account_finding(f, FINDING_CHANGED, a->shard, r->offset,
				       "the record differs from the one that was signed");
	if (!audit_concerns_account(r, b->question.account))
		return account_finding(f, FINDING_INSERTED, a->shard, r->offset,
				       "the record does not concern the account");
	if (r->kind == RECORD_TRIM)
		date_deletion(&s->deleted, r);
	return FINDING_NONE;
}

enum finding_class account_bundle_verify(struct account_bundle *b, struct msglog_trust *trust,
					 struct finding *f)
{
	struct err e;

	if (audit_cut_parse(&b->cut, b->cut_text.data, b->cut_text.len,
			    trust->has_log_key ? trust->log_key : NULL, &e))
		return account_finding(f, FINDING_CUT, 0, FINDING_NO_OFFSET, "%s", e.msg);
	if (memcmp(b->cut.cluster, trust->cluster, 16) || memcmp(b->cluster, trust->cluster, 16))
		return account_finding(f, FINDING_CUT, 0, FINDING_NO_OFFSET,
				       "the account bundle is of another cluster");
	if (b->n_shards < b->cut.n_shards)
		return account_finding(f, FINDING_CUT, b->n_shards, FINDING_NO_OFFSET,
				       "the account bundle lacks this shard of its signed cut");
	if (verify_checkpoints(b, trust, f))
		return f->class;
	if (b->n_shards < trust->shards)
		return account_finding(f, FINDING_UNAVAILABLE, b->n_shards, FINDING_NO_OFFSET,
				       "the account bundle lacks this shard; use a trust file from "
				       "the time of the bundle");
	for (size_t i = 0; i < b->n_records; i++)
		if (verify_record(b, &b->records[i], f))
			break;
	return f->class;
}
