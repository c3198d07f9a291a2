/* Verifies one shard for `quipu-audit verify`. The reader (tools/quipu-audit/reader/reader.h)
 * checks signatures, consistency and records. This file adds the comparison with earlier runs, and
 * the rule that every deletion must be authorized by a record in the log.
 *
 * Retention appends that record before it deletes anything, but the record may be newer than the
 * checkpoint that is being verified. A deletion is therefore a failure only after reading up to an
 * end of the log that the source reported after the deletion was observed. */
#include "base/assert.h"
#include "base/minmax.h"
#include "tools/quipu-audit/reader/missing_payloads.h"
#include "tools/quipu-audit/verify/certificate.h"
#include "tools/quipu-audit/verify/shard.h"
#include "tools/quipu-audit/verify/trees.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define EXTENSIONS_MAX 16  /* times that a pass reads further to find an authorization */
#define PROGRESS_STEP 1024 /* records */

struct pass {
	struct verifier *v;
	struct source *source;
	uint32_t shard;
	uint16_t node; /* Set in a pass of --replicas, which only yields an outcome. */
	const struct shard_history *history;
	struct shard_position *position;
	struct shard_result *result;

	struct reader reader;
	struct missing_payloads *missing;
	struct missing_summary summary;
	uint64_t deleted;     /* The source has claimed that the records before this are deleted. */
	uint64_t unseen_from; /* The latest gap is counted as unseen from this offset on. */
	uint64_t seen;	      /* Earlier runs have read the records before this. */
	unsigned n_prefixes;  /* Trees of the history that the log is known to extend. */
	uint64_t omitted;     /* The number of the first permanent record that is missing, or 0. */
	bool older;	      /* The source is a copy from before the history's checkpoint. */
	bool restored;	      /* The log is of a later epoch than the history. */
	uint64_t restore_end; /* The restored records end at or before this offset. */
};

/* Records a finding, unless there is a more severe one. Evaluates to false. */
#define report(p, ...)                                              \
	({                                                          \
		outcome_report(&(p)->result->outcome, __VA_ARGS__); \
		false;                                              \
	})

static bool report_error(struct pass *p, const struct err *e)
{
	if (e->code == ERR_CORRUPT)
		return report(p, VERDICT_FAILED, finding_name(FINDING_MALFORMED), FINDING_NO_OFFSET,
			      "%s", e->msg);
	return report(p, VERDICT_INCOMPLETE, finding_name(FINDING_UNAVAILABLE), FINDING_NO_OFFSET,
		      "%s", e->msg);
}

/* The reader must have decoded the head before. */
static struct audit_head decode_head(const struct buf *encoded)
{
	struct audit_head head;

	AZ(audit_head_get(&head, encoded->data, encoded->len, NULL));
	return head;
}

/* `verified_head` is the encoded head that the other one contradicts. If it is NULL or empty, that
 * is the checkpoint of the history. */
static void save_evidence(struct pass *p, const struct buf *verified_head,
			  const struct buf *conflicting_head)
{
	const struct shard_history *h = p->history;
	struct audit_head conflicting = decode_head(conflicting_head);
	struct audit_head verified = {
		.signers = cursor_of(h->signers_note.data, h->signers_note.len),
		.checkpoint = cursor_of(h->checkpoint_note.data, h->checkpoint_note.len),
	};
	struct err e;

	if (verified_head && verified_head->len)
		verified = decode_head(verified_head);
	if (!cursor_left(&verified.checkpoint) && !cursor_left(&conflicting.witnessed))
		return;
	p->result->outcome.evidence = history_save_evidence(&p->v->history, p->shard, &verified,
							    &conflicting, &e);
	if (!p->result->outcome.evidence)
		tool_report(AUDIT_FAILED, "cannot save the conflicting checkpoints: %s", e.msg);
}

/* Narrows a range with earlier audits and --compare, and adds it to the finding. */
static void locate_change(struct pass *p, struct suspect_range range)
{
	unsigned i;

	for (i = 0; i < p->n_prefixes; i++)
		suspect_range_narrow(&range, p->history->trees[i].size, p->history->trees[i].root);
	if (p->v->reference && p->shard < p->v->reference->shards)
		suspect_range_compare(&range, p->v->reference);
	if (range.end) {
		p->result->outcome.offset = range.first;
		p->result->outcome.offset_end = range.end;
	}
}

static void locate_forged_hashes(struct pass *p)
{
	struct suspect_range range = { .source = p->source, .shard = p->shard };

	suspect_range_descend(&range, &p->reader.checkpoint, p->reader.finding.offset);
	locate_change(p, range);
}

/* The rejected checkpoint contradicts either the previous one or the witnessed one. */
static void locate_fork(struct pass *p)
{
	const struct shard_state *previous = &p->reader.state;
	struct cursor text = decode_head(&p->reader.rejected_head).witnessed;
	struct suspect_range range = { p->source, p->shard, 0, previous->size };
	struct note witnessed;

	if (!note_parse(&witnessed, text.p, cursor_left(&text), NULL))
		range.end = max_u64(range.end, witnessed.size);
	suspect_range_narrow(&range, previous->size, previous->root);
	locate_change(p, range);
}

static bool report_finding(struct pass *p)
{
	const struct finding *f = &p->reader.finding;

	if (!outcome_report_finding(&p->result->outcome, f))
		return false;
	if (f->class == FINDING_TREE)
		locate_forged_hashes(p);
	if (f->class == FINDING_FORK)
		locate_fork(p);
	if (f->class == FINDING_FORK || f->class == FINDING_ROLLBACK)
		save_evidence(p, &p->reader.head, &p->reader.rejected_head);
	return false;
}

/* ---- Checkpoints ------------------------------------------------------------------------- */

static uint64_t history_size(const struct shard_history *h)
{
	return h->n_trees ? h->trees[h->n_trees - 1].size : 0;
}

static enum finding_class open_reader(struct pass *p, bool with_history)
{
	const struct shard_history *h = p->history;
	struct shard_state previous = { .signers = h->signers,
					.epoch = h->id.epoch,
					.size = history_size(h),
					.next = p->position->next,
					.lamport = p->position->lamport };

	if (with_history)
		memcpy(previous.root, h->trees[h->n_trees - 1].root, sizeof previous.root);
	reader_init(&p->reader, p->source, &p->v->tool->trust, p->shard,
		    with_history ? &previous : NULL);
	/* check_restore() decides whether a new epoch is acceptable. */
	p->reader.accept_epoch = true;
	p->reader.node = p->node;
	p->reader.read_permanent = !p->node;
	return reader_update(&p->reader, 0);
}

/* Counts the trees of the history that the checkpoint provably extends. */
static bool count_prefixes(struct pass *p)
{
	bool is_prefix = false;
	struct err e;
	int rv;

	for (p->n_prefixes = p->history->n_trees; p->n_prefixes; p->n_prefixes--) {
		rv = tree_prove_prefix(p->source, &p->history->trees[p->n_prefixes - 1],
				       &p->reader.checkpoint, &is_prefix, &e);
		if (rv && rv != ERR_TRUNCATED)
			return report_error(p, &e);
		if (is_prefix)
			break;
	}
	return true;
}

/* A backup or bundle lacks the hashes that would link it to a later checkpoint, but it must agree
 * with the verified trees that it is large enough to contain. */
static bool check_older_copy(struct pass *p)
{
	const struct msglog_checkpoint *c = &p->reader.checkpoint;
	const struct shard_history *h = p->history;
	struct err e;
	unsigned i;
	bool is_prefix;

	for (i = 0; c->id.epoch == h->id.epoch && i < h->n_trees && h->trees[i].size <= c->size;
	     i++) {
		int rv = tree_prove_prefix(p->source, &h->trees[i], c, &is_prefix, &e);

		if (rv && rv != ERR_TRUNCATED)
			return report_error(p, &e);
		if (!rv && !is_prefix) {
			report(p, VERDICT_FAILED, finding_name(FINDING_FORK), FINDING_NO_OFFSET,
			       "the first %" PRIu64
			       " records differ from those of an earlier audit",
			       h->trees[i].size);
			locate_change(p, (struct suspect_range){ p->source, p->shard, 0,
								 h->trees[i].size });
			save_evidence(p, NULL, &p->reader.head);
			return false;
		}
	}
	p->older = true;
	return true;
}

/* Distinguishes an old copy from a longer log that has returned to an old signer set. */
static bool is_older_copy(const struct pass *p)
{
	struct audit_head head = decode_head(&p->reader.rejected_head);
	struct msglog_checkpoint c;

	return !p->source->live &&
	       !msglog_checkpoint_parse(&c, head.checkpoint.p, cursor_left(&head.checkpoint),
					NULL) &&
	       (c.id.epoch < p->history->id.epoch || c.size <= history_size(p->history));
}

static bool open_checkpoint(struct pass *p)
{
	const struct shard_history *h = p->history;
	const struct msglog_checkpoint *c = &p->reader.checkpoint;
	enum finding_class class = open_reader(p, h->n_trees);

	if (class == FINDING_ROLLBACK && h->n_trees && is_older_copy(p)) {
		reader_release(&p->reader);
		return open_reader(p, false) ? report_finding(p) : check_older_copy(p);
	}
	if (class)
		return report_finding(p);
	p->reader.accept_epoch = false;
	p->restored = p->reader.new_epoch;
	if (!p->restored)
		return true;
	*p->position = (struct shard_position){ 0 };
	reader_seek(&p->reader, 0);
	p->restore_end = c->size;
	if (!count_prefixes(p))
		return false;
	p->seen = min_u64(p->seen, p->n_prefixes ? h->trees[p->n_prefixes - 1].size : 0);
	return true;
}

/* The lost records start after the last tree that the log still extends, and no later than the
 * record that announces the new epoch. */
static bool check_restore(struct pass *p)
{
	const struct shard_history *h = p->history;
	struct shard_result *s = p->result;
	uint64_t size = history_size(h);
	uint64_t kept = p->n_prefixes ? h->trees[p->n_prefixes - 1].size : 0;
	bool accepted = p->v->tool->accept_epoch;
	char loss[128] = "no verified record is lost";

	s->restored = true;
	s->previous_epoch = h->id.epoch;
	s->lost_max = size - kept;
	s->lost_min = min_u64(s->lost_max, max_u64(1, size - min_u64(size, p->restore_end)));
	if (s->lost_min < s->lost_max)
		snprintf(loss, sizeof loss,
			 "verified records lost: %" PRIu64 " to %" PRIu64 " of %" PRIu64,
			 s->lost_min, s->lost_max, size);
	else if (s->lost_max)
		snprintf(loss, sizeof loss, "verified records lost: %" PRIu64 " of %" PRIu64,
			 s->lost_max, size);
	report(p, accepted ? VERDICT_VERIFIED : VERDICT_RESTORED, finding_name(FINDING_EPOCH),
	       s->lost_max ? kept : FINDING_NO_OFFSET, "the epoch changed from %u to %u; %s",
	       h->id.epoch, p->reader.checkpoint.id.epoch, loss);
	if (s->lost_max && !strcmp(s->outcome.check, finding_name(FINDING_EPOCH))) {
		s->outcome.offset_end = size - s->lost_min + 1;
		save_evidence(p, NULL, &p->reader.head);
	}
	return accepted;
}

/* ---- Records ----------------------------------------------------------------------------- */

static void count_gap(struct pass *p, uint64_t first, uint64_t end)
{
	first = max_u64(first, max_u64(p->seen, p->position->counted));
	p->unseen_from = first;
	if (first < end)
		p->result->unseen_records += end - first;
	p->position->counted = max_u64(p->position->counted, end);
	p->deleted = max_u64(p->deleted, end);
}

/* A checkpoint does not name its signer set, so a source can pair it with an earlier set that has
 * the same keys and attests fewer shards. The log has the later sets too. */
static void count_signers(struct pass *p, const struct record *r)
{
	struct msglog_signers set;

	if (msglog_signers_parse(&set, r->payload, r->payload_len, NULL))
		return;
	p->result->signed_shards = (uint32_t)max_u64(p->result->signed_shards,
						     msglog_signed_shards(&set));
	if (p->restored && set.id.epoch > p->history->id.epoch)
		p->restore_end = min_u64(p->restore_end, r->offset);
}

static int count_record(struct pass *p, const struct record *r, struct err *e)
{
	bool redacted = r->flags & RECORD_REDACTED;

	if (r->offset < p->position->counted)
		return 0;
	p->position->counted = r->offset + 1;
	p->result->records++;
	p->result->redacted += redacted;
	p->result->unseen_payloads += redacted && r->offset >= p->seen;
	if (p->node)
		return 0;
	certificate_count(&p->v->result, r);
	return p->v->references ? references_add(p->v->references, p->shard, r, p->reader.leaf, e) :
				  0;
}

/* Passes each record to the erasures once, and checks the numbering of the permanent ones. */
static bool follow_record(struct pass *p, const struct record *r)
{
	struct shard_position *position = p->position;
	bool permanent = record_is_permanent(r->kind);

	if (p->node)
		erasures_count_payload(p->v->erasures, p->shard, r);
	if (p->node || r->offset < position->permanent_end)
		return true;
	position->permanent_end = r->offset + 1;
	if ((permanent || r->kind == RECORD_TRIM) && p->deleted && !p->omitted &&
	    r->seq > position->permanent + permanent)
		p->omitted = position->permanent + 1;
	position->permanent += permanent;
	if ((r->kind == RECORD_OPERATOR || r->kind == RECORD_SIGNERS) &&
	    result_add_event(&p->v->result, p->shard, r))
		position->restore = r->offset;
	if (r->kind == RECORD_SIGNERS)
		count_signers(p, r);
	return !erasures_add(p->v->erasures, &p->reader, r) || report_finding(p);
}

static bool read_records(struct pass *p)
{
	enum reader_event event;
	struct record r;
	struct err e;

	while ((event = reader_next(&p->reader, &r)) > READER_END) {
		if (event == READER_GAP) {
			count_gap(p, p->reader.gap.first, p->reader.gap.end);
			continue;
		}
		if (!follow_record(p, &r))
			return false;
		if (event == READER_PERMANENT) {
			p->result->unseen_records -= r.offset >= p->unseen_from;
			continue;
		}
		if (missing_payloads_add(p->missing, &r, &e) || count_record(p, &r, &e))
			return report_error(p, &e);
		if (r.offset % PROGRESS_STEP == 0)
			progress_add(&p->v->progress, PROGRESS_STEP, false);
	}
	return event == READER_END || report_finding(p);
}

/* Waits for a checkpoint that covers the records before `end`, and reads them. Reports a checkpoint
 * that does not come, but returns true then, because the records so far have passed. */
static bool read_until(struct pass *p, uint64_t end)
{
	struct reader *r = &p->reader;

	if (r->end >= end)
		return true;
	switch (reader_update(r, end)) {
	case FINDING_NONE:
		return read_records(p);
	case FINDING_UNAVAILABLE:
		report(p, VERDICT_INCOMPLETE, "stale", r->state.next,
		       "no accepted checkpoint covers the records from this offset to %" PRIu64
		       ": %s",
		       end - 1, r->finding.message);
		return true;
	default:
		return report_finding(p);
	}
}

/* ---- Deletions --------------------------------------------------------------------------- */

static bool settle(struct pass *p)
{
	struct err e;

	if (missing_payloads_settle(p->missing, &p->summary, &e))
		return report_error(p, &e);
	p->summary.trimmed = max_u64(p->summary.trimmed, p->position->trimmed);
	return true;
}

static bool all_authorized(const struct pass *p)
{
	return p->deleted <= p->summary.trimmed && !p->summary.count;
}

static bool report_deletion(struct pass *p, enum verdict verdict, const char *cause)
{
	if (p->deleted > p->summary.trimmed)
		return report(p, verdict, "trim", p->summary.trimmed,
			      "the records before offset %" PRIu64 " are missing, but %s",
			      p->deleted, cause);
	return report(p, verdict, "payload", p->summary.first,
		      "the payload is missing, but %s (records affected: %" PRIu64 ")", cause,
		      p->summary.count);
}

#define NOT_LOGGED "no record in the log authorizes the deletion"
#define NOT_SIGNED "no accepted checkpoint covers a record that authorizes the deletion"

static bool check_live_deletions(struct pass *p)
{
	unsigned i;
	struct err e;

	for (i = 0; i < EXTENSIONS_MAX && !all_authorized(p); i++) {
		uint64_t deleted = p->deleted, observed = p->reader.state.next, end;

		if (source_refresh(p->source, NULL, &e))
			return report_error(p, &e);
		end = p->source->bounds[p->shard].end;
		if (!read_until(p, end) || !settle(p))
			return false;
		if (p->reader.state.next < end)
			break;
		/* A trim that overtook the reader may have deleted the authorizations. */
		if (p->deleted == deleted && (deleted > p->summary.trimmed ||
					      (p->summary.count && p->summary.first < observed)))
			return report_deletion(p, VERDICT_FAILED, NOT_LOGGED);
	}
	return all_authorized(p) || report_deletion(p, VERDICT_INCOMPLETE, NOT_SIGNED);
}

/* Looks for authorizations among the records that no checkpoint covers. */
static int add_unsigned_records(struct pass *p, struct err *e)
{
	const struct source_bounds *bounds = &p->source->bounds[p->shard];
	struct audit_request request = { .op = AUDIT_Q_RECORDS,
					 .from = max_u64(p->reader.state.next, bounds->start) };
	struct buf b = BUF_INIT;
	struct audit_page page;
	struct record r;
	int rv = 0;

	while (!rv && request.from < bounds->end) {
		rv = source_query(p->source, p->shard, &request, &b, e);
		if (rv || audit_page_get(&page, b.data, b.len, e) || page.first != request.from)
			break;
		while (!rv && audit_page_next(&page, &r) == 1) {
			request.from++;
			if (r.kind == RECORD_TRIM || r.kind == RECORD_REDACT ||
			    r.kind == RECORD_ERASE) {
				r.flags &= (uint8_t)~RECORD_REDACTED;
				rv = missing_payloads_add(p->missing, &r, e);
			}
		}
		if (request.from == page.first)
			break;
	}
	buf_release(&b);
	return rv;
}

/* A backup that was taken just after a deletion may end before the next checkpoint. Its unsigned
 * records then explain the deletion, but do not prove that it was authorized. */
static bool check_offline_deletions(struct pass *p)
{
	struct missing_summary signed_only = p->summary;
	struct err e;

	if (all_authorized(p))
		return true;
	if (add_unsigned_records(p, &e))
		return report_error(p, &e);
	if (!settle(p))
		return false;
	if (!all_authorized(p))
		return report_deletion(p, VERDICT_FAILED, NOT_LOGGED);
	p->summary = signed_only;
	return report_deletion(p, VERDICT_INCOMPLETE, NOT_SIGNED);
}

/* ---- The pass ---------------------------------------------------------------------------- */

/* This check runs last, because the others locate a change more precisely. */
static bool check_checksum(struct pass *p)
{
	struct err e;

	return !source_verify_checksum(p->source, p->shard, &e) || report_error(p, &e);
}

static bool check_permanent(struct pass *p)
{
	return !p->omitted || report(p, VERDICT_FAILED, "permanent", FINDING_NO_OFFSET,
				     "the source omits permanent record number %" PRIu64
				     ", such as an operator's action",
				     p->omitted);
}

static bool check_cut(struct pass *p)
{
	return p->node || !reader_check_cut(&p->reader, &p->v->tool->cut) || report_finding(p);
}

/* The deletions are authorized, but the auditor can no longer see those records. */
static void check_period(struct pass *p)
{
	struct gap gap = p->reader.gap;
	struct outcome *outcome = &p->result->outcome;
	char text[ERR_MSG_MAX];

	gap.first = 0; /* The pass may have met earlier gaps. */
	if (tool_misses_records(p->v->tool, gap, p->seen, text))
		outcome_report(outcome, VERDICT_DELETED, "deleted", FINDING_NO_OFFSET, "%s", text);
}

static void advance(struct pass *p)
{
	struct audit_head head = decode_head(&p->reader.head);

	p->position->next = p->reader.state.next;
	p->position->lamport = p->reader.state.lamport;
	p->position->trimmed = p->summary.trimmed;
	history_advance(&p->v->history, p->shard, p->n_prefixes,
			max_u64(p->seen, p->reader.state.next), head.checkpoint, head.signers);
}

static void run_pass(struct pass *p, const struct source_bounds *bounds)
{
	struct shard_result *s = p->result;
	bool live = p->source->live, passed;
	/* The bounds are not signed. A source that understates them must not avoid the wait for
	 * witnesses. */
	uint64_t end = max_u64(bounds->end, p->reader.checkpoint.size);

	p->missing = missing_payloads_new(p->reader.state.next);
	passed = read_records(p) && (!live || read_until(p, end)) && settle(p) &&
		 (live ? check_live_deletions(p) : check_offline_deletions(p)) &&
		 check_permanent(p) && check_cut(p) && check_checksum(p);
	s->checkpoint = p->reader.checkpoint;
	s->signers_version = p->reader.signers.version;
	s->signed_shards = (uint32_t)max_u64(s->signed_shards,
					     msglog_signed_shards(&p->reader.signers));
	s->start = p->deleted;
	s->complete_s = reader_complete_s(&p->reader) ?: s->complete_s;
	s->unverified = end - min_u64(end, p->reader.end);
	if (p->restored && !check_restore(p))
		return;
	if (p->older)
		report(p, VERDICT_INCOMPLETE, "older", FINDING_NO_OFFSET,
		       "this copy (epoch %u, size %" PRIu64 ") is older than the state file "
		       "(epoch %u, size %" PRIu64 "), so it cannot be proved to be the same "
		       "history; omit --state to verify the copy by itself",
		       s->checkpoint.id.epoch, s->checkpoint.size, p->history->id.epoch,
		       history_size(p->history));
	else if (p->reader.end < p->seen)
		/* An old witnessed checkpoint must not exempt known records from verification. */
		report(p, VERDICT_INCOMPLETE, "stale", p->reader.end,
		       "no witnessed checkpoint covers the records from this offset on, although "
		       "an earlier audit verified them");
	else if (passed && !p->node) {
		check_period(p);
		advance(p);
	}
}

static void verify(struct pass *p)
{
	struct source_bounds bounds = p->source->bounds[p->shard];

	p->deleted = bounds.start;
	p->seen = p->history->seen;
	p->n_prefixes = p->history->n_trees;
	if (open_checkpoint(p))
		run_pass(p, &bounds);
	missing_payloads_free(p->missing);
	reader_release(&p->reader);
}

/* A node gets a further finding only if that is more severe. */
static void add_node_finding(struct shard_result *s, const struct outcome *finding)
{
	for (unsigned i = 0; i < s->n_further; i++)
		if (s->further[i].node == finding->node &&
		    s->further[i].verdict >= finding->verdict)
			return;
	*result_add_outcome(s) = *finding;
}

static bool is_unavailable(const struct outcome *outcome)
{
	return outcome->check && !strcmp(outcome->check, finding_name(FINDING_UNAVAILABLE));
}

/* Reports the faults that the nodes have named during a pass. Returns true if one of them explains
 * why the pass could not read the shard. Damage is worth a finding even if a retry has succeeded,
 * after an election or a repair, but a delay of the bucket is not. */
static bool report_faults(struct pass *p)
{
	bool stuck = is_unavailable(&p->result->outcome), explained = false;
	struct source_fault f;

	while (source_take_fault(p->source, p->shard, &f)) {
		struct outcome finding = { 0 };

		if (f.in_bucket && !stuck)
			continue;
		outcome_report(&finding,
			       stuck || p->v->tool->verify.replicas ? VERDICT_INCOMPLETE :
								      VERDICT_VERIFIED,
			       f.in_bucket ? "bucket" : "damaged",
			       f.records.end ? f.records.first : FINDING_NO_OFFSET, "%s%s",
			       f.in_bucket ? "" : "the replica is damaged: ", f.cause);
		finding.offset_end = f.records.end;
		finding.node = f.node;
		add_node_finding(&p->v->result.shards[p->shard], &finding);
		explained |= stuck && (!p->node || p->node == f.node);
	}
	return explained;
}

/* Repeats the checks of the records with those of one node. Earlier audits concern the checkpoint,
 * which is the same for all replicas. */
static void verify_replica(struct verifier *v, uint32_t shard, uint16_t node)
{
	struct shard_result result = { 0 };
	struct pass p = { .v = v,
			  .source = v->tool->source,
			  .shard = shard,
			  .node = node,
			  .history = &(struct shard_history){ 0 },
			  .position = &(struct shard_position){ 0 },
			  .result = &result };

	if (node >= NODE_ID_LIMIT || node_set_has(&v->unavailable, node))
		report(&p, VERDICT_INCOMPLETE, finding_name(FINDING_UNAVAILABLE), FINDING_NO_OFFSET,
		       "the replica was not read, because the node is unavailable");
	else
		verify(&p);
	free(result.outcome.evidence);
	if (report_faults(&p) || !result.outcome.check)
		return;
	if (node < NODE_ID_LIMIT && result.outcome.verdict == VERDICT_INCOMPLETE && !result.records)
		node_set_add(&v->unavailable, node);
	result.outcome.node = node;
	result.outcome.evidence = NULL;
	add_node_finding(&v->result.shards[shard], &result.outcome);
}

void verify_shard(struct verifier *v, uint32_t shard)
{
	struct pass p = { .v = v,
			  .source = v->tool->source,
			  .shard = shard,
			  .history = &v->history.shards[shard],
			  .position = &v->positions[shard],
			  .result = &v->result.shards[shard] };

	free(p.result->outcome.evidence);
	p.result->outcome = (struct outcome){ .verdict = VERDICT_VERIFIED };
	p.result->n_further = 0;
	verify(&p);
	if (report_faults(&p))
		p.result->outcome.check = NULL; /* The verdict stays. */
	for (unsigned i = 0; v->tool->verify.replicas && i < p.reader.signers.n; i++)
		verify_replica(v, shard, p.reader.signers.signer[i].node);
}
