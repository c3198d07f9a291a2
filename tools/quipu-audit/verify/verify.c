/* `quipu-audit verify`: runs passes over the shards, saves the state, and reports the result. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "tools/quipu-audit/verify/certificate.h"
#include "tools/quipu-audit/verify/copies.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

static const int exit_statuses[] = {
	[VERDICT_VERIFIED] = AUDIT_OK,
	[VERDICT_DELETED] = AUDIT_INCOMPLETE,
	[VERDICT_OUTDATED] = AUDIT_INCOMPLETE,
	[VERDICT_OVERDUE] = AUDIT_NOT_ERASED,
	[VERDICT_INCOMPLETE] = AUDIT_UNAVAILABLE,
	[VERDICT_RESTORED] = AUDIT_NEW_EPOCH,
	[VERDICT_FAILED] = AUDIT_FAILED,
};

static int open_reference(struct verifier *v, struct err *e)
{
	const struct tool *t = v->tool;
	struct source_live_config live = { .servers = { t->verify.compare },
					   .n_servers = 1,
					   .credential = t->live.credential,
					   .ca = t->live.ca,
					   .patience_ms = t->timeout_s * 1000ull };
	struct stat st;
	int rv;

	if (strstr(t->verify.compare, "://"))
		rv = source_open_live(&v->reference, &live, e);
	else if (!stat(t->verify.compare, &st) && S_ISDIR(st.st_mode))
		rv = source_open_backup(&v->reference, t->verify.compare, e);
	else
		rv = source_open_bundle(&v->reference, t->verify.compare, e);
	if (!rv && memcmp(v->reference->cluster, t->trust.cluster, sizeof t->trust.cluster))
		rv = err_set(e, ERR_FORMAT, "it is of another cluster");
	return rv ? err_wrap(e, "cannot compare with %s", t->verify.compare) : 0;
}

/* Extends the audit to added shards. A failure becomes the finding of the first selected shard. */
static bool add_shards(struct verifier *v)
{
	struct tool *t = v->tool;
	struct shard_result *first = &v->result.shards[t->first_shard];
	struct finding f;

	v->result.lost_shards = v->history.n_shards -
				(uint32_t)min_u64(v->history.n_shards, t->source->shards);
	t->state.shard[0].signers = v->history.shards[0].signers;
	t->state.shard[0].epoch = v->history.shards[0].id.epoch;
	if (tool_add_shards(t, first->signed_shards, &f)) {
		history_extend(&v->history, t->end_shard);
		return true;
	}
	f.offset = FINDING_NO_OFFSET;
	outcome_report_finding(&first->outcome, &f);
	return false;
}

/* A cut writes to every shard, so --follow keeps the previous one while the cluster is idle. Only a
 * new cut can show that an erasure has become overdue. */
static bool needs_cut(const struct verifier *v)
{
	const struct tool *t = v->tool;

	for (uint32_t i = 0; i < t->cut.n_shards; i++)
		if (t->source->bounds[i].end != v->positions[i].next)
			return true;
	for (size_t i = 0; i < v->result.n_erasures; i++)
		if (v->result.erasures[i].state == ERASURE_IN_PROGRESS)
			return true;
	return t->cut.n_shards != t->source->shards;
}

/* The checks that concern all shards. A finding about the cut itself is listed under shard 0. */
static void verify_cluster(struct verifier *v, const struct finding *cut_finding)
{
	struct outcome *first = &v->result.shards[0].outcome;
	const struct tool *t = v->tool;

	if (cut_finding->class)
		outcome_report_finding(first, cut_finding);
	else if (audit_cut_precedes(&t->cut, &v->history.cut))
		outcome_report(first, VERDICT_INCOMPLETE, "older", FINDING_NO_OFFSET,
			       "the signed cut is older than the one in the state file");
	verify_copies(v);
	if (result_verdict(&v->result) <= VERDICT_OVERDUE)
		AZ(history_set_cut(&v->history, t->cut_text.data, t->cut_text.len, NULL));
}

/* Judges the erasures as of the time of the source, so that an old bundle keeps its result. A
 * shard that has not passed may have withheld the attestations, and gets no further finding. */
static void check_erasures(struct verifier *v)
{
	struct audit_result *result = &v->result;

	/* Neither an old cut nor another, old shard may postpone a deadline. */
	for (uint32_t i = v->tool->first_shard; i < v->tool->end_shard; i++)
		erasures_set_time(v->erasures, i,
				  1000 * max_u64(result->shards[i].complete_s,
						 v->tool->cut.n_shards ? v->tool->cut.time_s : 0));
	free(result->erasures);
	result->erasures = erasures_list(v->erasures, &result->n_erasures);
	for (size_t i = 0; i < min_u64(result->n_erasures, RESULT_EVENTS_MAX) &&
			   result->erasures[i].state == ERASURE_OVERDUE;
	     i++) {
		const struct erasure_part *first = result->erasures[i].parts;
		struct shard_result *shard = &result->shards[first->shard];
		struct buf text = BUF_INIT;

		if (shard->outcome.verdict > VERDICT_OVERDUE)
			continue;
		erasure_describe(&text, &result->erasures[i]);
		outcome_report(result_add_outcome(shard), VERDICT_OVERDUE, "erasure", first->offset,
			       "%.*s", (int)text.len, (const char *)text.data);
		buf_release(&text);
	}
}

static void check_source_end(struct verifier *v)
{
	const struct tool *t = v->tool;
	char text[ERR_MSG_MAX];

	if (result_verdict(&v->result) <= VERDICT_OVERDUE &&
	    tool_ends_early(t, tool_complete_s(t, result_signed_s(&v->result)), text))
		outcome_report(result_add_outcome(&v->result.shards[t->first_shard]),
			       VERDICT_OUTDATED, "period", FINDING_NO_OFFSET, "%s", text);
}

/* Returns the number of records that it verified. */
static uint64_t verify_shards(struct verifier *v, bool show_progress)
{
	struct finding cut_finding = { 0 };
	struct tool *t = v->tool;
	uint64_t expected = 0, verified = 0;
	uint32_t i;

	source_begin_pass(t->source);
	erasures_begin_pass(v->erasures);
	if (needs_cut(v))
		tool_read_cut(t, &cut_finding);
	if (t->shard != ALL_SHARDS && !add_shards(v))
		return 0;
	for (i = t->first_shard; i < t->end_shard; i++) {
		const struct source_bounds *b = &t->source->bounds[i];

		expected += b->end - min_u64(b->start, b->end);
	}
	progress_begin(&v->progress, "verify", expected, !show_progress);
	v->progress.unit = "records";
	for (i = t->first_shard; i < t->end_shard && !source_interrupted(); i++) {
		verified -= v->result.shards[i].records;
		verify_shard(v, i);
		verified += v->result.shards[i].records;
		if (i == 0)
			add_shards(v);
	}
	for (; i < t->end_shard; i++) {
		free(v->result.shards[i].outcome.evidence);
		v->result.shards[i].outcome = (struct outcome){
			.verdict = VERDICT_INCOMPLETE,
			.check = finding_name(FINDING_INTERRUPTED),
			.offset = FINDING_NO_OFFSET,
			.message = "the audit was interrupted before it read this shard",
		};
	}
	if (t->shard == ALL_SHARDS)
		verify_cluster(v, &cut_finding);
	check_erasures(v);
	check_source_end(v);
	v->progress.total = v->progress.done = verified;
	progress_end(&v->progress);
	return verified;
}

static int publish(const struct verifier *v, bool first, struct err *e)
{
	const struct tool *t = v->tool;
	json_t *result = result_json(&v->result);
	struct buf html = BUF_INIT;
	int rv = 0;

	if (t->json) {
		json_dumpf(result, stdout, JSON_COMPACT);
		putchar('\n');
	} else if (!t->quiet || result_has_findings(&v->result)) {
		result_print(result, first && !t->quiet);
	}
	fflush(stdout);
	if (t->verify.report) {
		result_put_html(&html, result);
		if (file_write_atomic(t->verify.report, ".new", html.data, html.len, 0666, 0, e))
			rv = err_wrap(e, "cannot write the report");
	}
	buf_release(&html);
	json_decref(result);
	return rv;
}

/* Waits until the next pass is due and the cluster responds. Returns 0 or a permanent error. */
static int await_next_pass(const struct tool *t, struct err *e)
{
	for (;;) {
		int rv = source_sleep(t->verify.interval_s * 1000ull, e);

		if (!rv)
			rv = source_refresh(t->source, NULL, e);
		if (rv != ERR_UNAVAILABLE)
			return rv;
		tool_report(AUDIT_UNAVAILABLE, "%s; retrying", e->msg);
	}
}

static int run_passes(struct verifier *v)
{
	enum verdict verdict = VERDICT_VERIFIED;
	struct tool *t = v->tool;
	struct err e;
	bool first;

	for (first = true;; first = false) {
		bool news = verify_shards(v, first && !t->quiet) || first || verdict;
		int rv = 0;

		verdict = result_verdict(&v->result);
		if (source_interrupted() && verdict < VERDICT_RESTORED)
			return AUDIT_INTERRUPTED;
		if (t->verify.certify && verdict <= VERDICT_OVERDUE)
			return certificate_print(&v->result);
		if (verdict < VERDICT_RESTORED)
			rv = history_save(&v->history, &e);
		if (!rv && (news || result_has_findings(&v->result)))
			rv = publish(v, first, &e);
		if (rv)
			return tool_report(verdict == VERDICT_FAILED ? AUDIT_FAILED : AUDIT_USAGE,
					   "%s", e.msg);
		if (!t->verify.follow || verdict >= VERDICT_RESTORED)
			return exit_statuses[verdict];
		/* The option applies to a restore that has happened, not to future ones. */
		if (verdict <= VERDICT_OVERDUE)
			t->accept_epoch = false;
		if (await_next_pass(t, &e))
			return tool_report_source_error(&e);
	}
}

int cmd_verify(struct tool *t)
{
	struct verifier v = { .tool = t };
	struct err e;
	int status;

	if (t->verify.follow && !t->live.n_servers)
		return cli_usage_error("--follow requires --server");
	if (t->verify.replicas && (!t->live.n_servers || t->verify.follow))
		return cli_usage_error(
			"--replicas requires --server, and cannot be combined with --follow");
	status = tool_open(t);
	if (status)
		return status;
	result_init(&v.result, t);
	v.positions = xcalloc(MSGLOG_SHARDS_MAX, sizeof *v.positions);
	v.erasures = erasures_new(t->verify.erasure_deadline_s * 1000, t->first_shard == 0);
	if (t->shard == ALL_SHARDS)
		v.references = references_new();
	if (history_open(&v.history, t->verify.history, &t->trust, &e) ||
	    (t->verify.compare && open_reference(&v, &e)))
		status = tool_report(AUDIT_USAGE, "%s", e.msg);
	else
		status = run_passes(&v);
	source_close(v.reference);
	history_close(&v.history);
	result_release(&v.result);
	references_free(v.references);
	erasures_free(v.erasures);
	free(v.positions);
	return status;
}

int cmd_certify(struct tool *t)
{
	struct filter account = { 0 };
	struct err e;

	if (filter_add_id(&account, t->argv[0], false, &e))
		return cli_usage_error("invalid account \"%s\": %s", t->argv[0], e.msg);
	t->verify.certify = account.ids[0];
	return cmd_verify(t);
}
