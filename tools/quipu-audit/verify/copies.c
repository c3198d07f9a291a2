/* Decides which unmatched copies are findings.
 *
 * An original is committed before its copy, and a source is read after its signed cut was taken.
 * The source therefore has the original of every copy within the cut. A later copy can be newer
 * than the checkpoint of its original's shard. */
#include "tools/quipu-audit/verify/copies.h"

#include <inttypes.h>

static bool is_within_cut(const struct audit_cut *cut, const struct reference *copy)
{
	return copy->shard < cut->n_shards && copy->offset < cut->shards[copy->shard].size;
}

static void report_copy(struct verifier *v, const struct reference *copy, enum verdict verdict,
			const char *problem)
{
	outcome_report(&v->result.shards[copy->shard].outcome, verdict, "reference", copy->offset,
		       "the record is a copy of offset %" PRIu64 " of shard %u, which %s",
		       copy->original_offset, copy->original_shard, problem);
}

static bool on_unmatched(void *arg, const struct reference *copy, bool found)
{
	struct verifier *v = arg;
	const struct tool *t = v->tool;
	uint32_t shard = copy->original_shard;
	bool exists = shard < t->end_shard;
	const struct shard_result *original = &v->result.shards[exists ? shard : 0];

	/* A restore can lose an original and keep its copy (decision 87), and reuses the offset. */
	if (copy->offset < v->positions[copy->shard].restore) {
		v->result.orphaned_copies++;
	} else if (original->outcome.verdict == VERDICT_FAILED) {
		v->result.pending_copies++; /* The copy may be right, and the original forged. */
	} else if (found) {
		report_copy(v, copy, VERDICT_FAILED, "is another record");
	} else if (exists && copy->original_offset < v->positions[shard].next) {
		v->result.uncompared_copies++;
	} else if (original->outcome.verdict > VERDICT_DELETED || !is_within_cut(&t->cut, copy)) {
		v->result.pending_copies++;
		return true;
	} else if (exists && copy->original_offset < t->source->bounds[shard].end) {
		report_copy(v, copy, VERDICT_INCOMPLETE, "no accepted checkpoint covers");
		return true;
	} else {
		report_copy(v, copy, VERDICT_FAILED, "the source withholds");
	}
	return false;
}

void verify_copies(struct verifier *v)
{
	struct err e;

	v->result.pending_copies = 0;
	if (references_settle(v->references, on_unmatched, v, &e))
		outcome_report(&v->result.shards[0].outcome, VERDICT_INCOMPLETE,
			       finding_name(FINDING_UNAVAILABLE), FINDING_NO_OFFSET, "%s", e.msg);
}
