/* quipu-audit export: copies verified records, hashes and signed notes into a bundle. */
#include "base/minmax.h"
#include "tools/lib/progress.h"
#include "tools/quipu-audit/reader/bundle.h"
#include "tools/quipu-audit/tool.h"

#include <inttypes.h>
#include <string.h>

#define ATTEMPTS_MAX 5	  /* per shard, while retention deletes what is being copied */
#define EXTENSIONS_MAX 8  /* see copy_records() */
#define TICK_RECORDS 4096 /* between updates of the progress bar */
#define RETRY (-1)	  /* in place of an exit status */

struct exporter {
	struct tool *tool;
	struct bundle_writer *bundle;
	struct reader reader;
	struct buf response;
	struct progress progress;
	uint64_t records;  /* of the current shard */
	uint64_t signed_s; /* The least reader_complete_s() so far. */
	bool incomplete;   /* The bundle lacks records that were asked for. */
	struct err error;
};

static int query(struct exporter *x, struct audit_request request)
{
	int rv = source_query(x->tool->source, x->reader.shard, &request, &x->response, &x->error);

	if (!rv && request.op == AUDIT_Q_HASHES && x->response.len != request.count * SHA256_LEN)
		rv = err_set(&x->error, ERR_UNAVAILABLE, "received the wrong number of hashes");
	return rv;
}

static int query_hashes(struct exporter *x, unsigned level, uint64_t from, uint64_t count)
{
	return query(x, (struct audit_request){ AUDIT_Q_HASHES, from, .count = (uint32_t)count,
						.level = (uint8_t)level });
}

static int query_failed(struct exporter *x)
{
	if (x->error.code == ERR_TRUNCATED && x->tool->source->live)
		return RETRY;
	err_wrap(&x->error, "shard %u", x->reader.shard);
	return tool_report_source_error(&x->error);
}

/* Raises *first to the first offset whose leaf hash the source still has, but at most to `end`. */
static int find_first_leaf(struct exporter *x, uint64_t *first, uint64_t end)
{
	uint64_t probe = *first;

	for (; *first < end; probe = *first + (end - *first) / 2) {
		int rv = query_hashes(x, 0, probe, 1);

		if (rv && rv != ERR_TRUNCATED)
			return query_failed(x);
		if (rv)
			*first = probe + 1;
		else
			end = probe;
	}
	return AUDIT_OK;
}

/* Starts the shard with the oldest leaf that a consistency proof can need. */
static int begin_shard(struct exporter *x, uint64_t first_record)
{
	const struct shard_state *previous = &x->tool->state.shard[x->reader.shard];
	const struct audit_cut *cut = &x->tool->cut;
	struct frontier tree = { .size = min_u64(previous->size, first_record) };
	int status;

	if (x->reader.shard < cut->n_shards)
		tree.size = min_u64(tree.size, cut->shards[x->reader.shard].size);
	status = find_first_leaf(x, &tree.size, first_record);
	for (unsigned level = 63; !status && level-- > 0;) {
		if (!(tree.size >> level & 1))
			continue;
		if (query_hashes(x, level, (tree.size >> level) - 1, 1))
			return query_failed(x);
		memcpy(tree.peak[tree.n++], x->response.data, SHA256_LEN);
	}
	if (!status)
		bundle_begin_shard(x->bundle, &tree);
	return status;
}

/* Copies leaves whose records are not exported. The final root verifies them. */
static int copy_leaves(struct exporter *x, uint64_t end)
{
	const struct frontier *tree = bundle_tree(x->bundle);

	while (tree->size < end) {
		if (query_hashes(x, 0, tree->size, min_u64(end - tree->size, AUDIT_TILE_WIDTH)))
			return query_failed(x);
		for (size_t at = 0; at < x->response.len; at += SHA256_LEN)
			bundle_add_leaf(x->bundle, x->response.data + at);
	}
	return AUDIT_OK;
}

/* Verifies a checkpoint that covers the shard's current end. */
static int update(struct exporter *x)
{
	struct reader *r = &x->reader;

	if (source_refresh(r->source, NULL, &x->error))
		return query_failed(x);
	if (reader_update(r, r->source->bounds[r->shard].end))
		return tool_report_finding(&r->finding);
	tool_report_update(r);
	return AUDIT_OK;
}

/* A payload can be deleted during the export, under a retention entry that follows the
 * checkpoint. The bundle needs that entry, so it is then extended to a later checkpoint. */
static int copy_records(struct exporter *x)
{
	struct reader *r = &x->reader;
	enum reader_event event;
	struct record record;

	for (unsigned round = 0;; round++) {
		bool redacted = false;
		int status;

		while ((event = reader_next(r, &record)) == READER_RECORD) {
			bundle_add_record(x->bundle, &record, r->leaf);
			redacted |= record.flags & RECORD_REDACTED;
			if (++x->records % TICK_RECORDS)
				continue;
			progress_add(&x->progress, TICK_RECORDS, false);
			if (bundle_check(x->bundle, &x->error))
				return tool_report(AUDIT_USAGE, "%s", x->error.msg);
		}
		if (event != READER_END)
			return event == READER_GAP ? RETRY : tool_report_finding(&r->finding);
		if (!redacted || !r->source->live || round == EXTENSIONS_MAX)
			return AUDIT_OK;
		status = update(x);
		if (status || r->rewound)
			return status ? status : RETRY;
	}
}

/* Copies the head and the signer chain, which is verified backward from the head's set. */
static int copy_notes(struct exporter *x)
{
	const struct reader *r = &x->reader;
	struct msglog_signers set;
	tlog_hash previous = { 0 };
	bool linked = true;

	bundle_add_note(x->bundle, r->head.data, r->head.len);
	for (uint64_t version = 1; linked && version <= r->signers.version; version++) {
		if (query(x, (struct audit_request){ AUDIT_Q_SIGNERS, .from = version }))
			return query_failed(x);
		linked = !msglog_signers_parse(&set, x->response.data, x->response.len, NULL) &&
			 !memcmp(set.previous, previous, sizeof previous);
		memcpy(previous, set.hash, sizeof previous);
		bundle_add_note(x->bundle, x->response.data, x->response.len);
	}
	if (linked && !memcmp(previous, r->signers.hash, sizeof previous))
		return AUDIT_OK;
	return tool_report_finding(&(struct finding){ FINDING_SIGNERS, r->shard, FINDING_NO_OFFSET,
						      "the signer sets do not form a chain" });
}

/* Copies the permanent records before `end`, with their proofs for the final checkpoint. */
static int copy_permanent(struct exporter *x, uint64_t end)
{
	struct reader *r = &x->reader;
	struct gap gap = r->gap;
	enum reader_event event;
	struct record record;

	reader_seek_after_gap(r, end);
	r->read_permanent = true;
	r->stop = end;
	for (uint64_t n = 0; (event = reader_next(r, &record)) == READER_PERMANENT; n++) {
		if (!n)
			bundle_add_note(x->bundle, "", 0);
		bundle_add_note(x->bundle, r->permanent_page.data, r->permanent_page.len);
	}
	r->read_permanent = false;
	r->stop = UINT64_MAX;
	gap.n_permanent = r->gap.n_permanent;
	gap.permanent_end = r->gap.permanent_end;
	r->gap = gap;
	return event == READER_END ? AUDIT_OK : tool_report_finding(&r->finding);
}

static int check_root(const struct exporter *x)
{
	tlog_hash root;

	frontier_root(bundle_tree(x->bundle), root);
	if (!memcmp(root, x->reader.checkpoint.root, sizeof root))
		return AUDIT_OK;
	return tool_report_finding(
		&(struct finding){ FINDING_TREE, x->reader.shard, FINDING_NO_OFFSET,
				   "the hashes of deleted records do not match the checkpoint" });
}

static int copy_shard(struct exporter *x)
{
	struct reader *r = &x->reader;
	char missing[ERR_MSG_MAX];
	uint64_t first;
	int status = update(x);

	if (status)
		return status;
	if (reader_check_cut(r, &x->tool->cut))
		return tool_report_finding(&r->finding);
	x->records = 0;
	first = min_u64(r->source->bounds[r->shard].start, r->checkpoint.size);
	reader_seek_after_gap(r, first);
	if ((status = begin_shard(x, first)) || (status = copy_leaves(x, first)) ||
	    (status = copy_records(x)) || (status = copy_leaves(x, r->checkpoint.size)) ||
	    (status = check_root(x)) || (status = copy_notes(x)) ||
	    (status = copy_permanent(x, first)))
		return status;
	bundle_end_shard(x->bundle, r->shard);
	progress_add(&x->progress, x->records % TICK_RECORDS, false);
	if (tool_misses_records(x->tool, r->gap,
				r->rewound ? 0 : x->tool->state.shard[r->shard].next, missing)) {
		tool_report(0, "shard %u: %s", r->shard, missing);
		x->incomplete = true;
	}
	return AUDIT_OK;
}

static int export_shard(struct exporter *x, uint32_t shard)
{
	int status = RETRY;

	tool_reader_init(x->tool, &x->reader, shard);
	for (unsigned i = 0; status == RETRY && i < ATTEMPTS_MAX; i++)
		status = copy_shard(x);
	x->signed_s = min_u64(x->signed_s, reader_complete_s(&x->reader));
	reader_release(&x->reader);
	/* The bundle would attest shards that it does not contain. */
	if (!status && x->tool->shard == ALL_SHARDS &&
	    msglog_signed_shards(&x->reader.signers) > x->tool->end_shard)
		return tool_report(AUDIT_UNAVAILABLE,
				   "%s did not list shard %u when the export began; repeat it",
				   x->tool->source->name, x->tool->end_shard);
	if (status == RETRY)
		return tool_report(AUDIT_UNAVAILABLE,
				   "shard %u: retention deletes records faster than they can be "
				   "exported",
				   shard);
	return status;
}

int cmd_export(struct tool *t)
{
	struct exporter x = { .tool = t, .signed_s = UINT64_MAX };
	uint64_t records = 0;
	struct finding f;
	int status = tool_open(t);

	if (status)
		return status;
	if (!tool_read_cut(t, &f) || !tool_add_shards(t, 0, &f))
		return tool_report_finding(&f);
	if (bundle_create(&x.bundle, t->argv[0], t->trust.cluster, t->source->shards, &t->cut_text,
			  &x.error))
		return tool_report(AUDIT_USAGE, "%s", x.error.msg);
	progress_begin(&x.progress, "export", 0, t->quiet);
	x.progress.unit = "records";
	for (uint32_t i = t->first_shard; i < t->end_shard; i++) {
		const struct source_bounds *b = &t->source->bounds[i];

		x.progress.total += b->end - min_u64(b->start, b->end);
	}
	for (uint32_t i = t->first_shard; !status && i < t->end_shard; i++) {
		status = export_shard(&x, i);
		records += x.records;
	}
	progress_end(&x.progress);
	if (!status && bundle_commit(x.bundle, &x.error))
		status = tool_report(AUDIT_USAGE, "%s", x.error.msg);
	if (!status && !t->quiet)
		tool_report(0, "exported %" PRIu64 " verified records to %s", records, t->argv[0]);
	if (!status)
		status = tool_report_end(t, x.signed_s);
	bundle_free(x.bundle);
	buf_release(&x.response);
	return !status && x.incomplete ? AUDIT_INCOMPLETE : status;
}
