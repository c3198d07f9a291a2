/* Collects the result of `quipu-audit verify`, and converts it to JSON and text. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/timestamp.h"
#include "tools/lib/display.h"
#include "tools/lib/table.h"
#include "tools/quipu-audit/sentence.h"
#include "tools/quipu-audit/verify/result.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#define TEXT_MAX 1024 /* bytes of one text from the log */
#define ERASURE_NOTES_MAX 10
#define SHARD_LIST_MAX 400 /* bytes; leaves room for the message within TEXT_MAX */

static const struct {
	const char *name, *headline;
} verdicts[] = {
	[VERDICT_VERIFIED] = { "verified", "Verified" },
	[VERDICT_DELETED] = { "deleted", "Records are missing" },
	[VERDICT_OUTDATED] = { "outdated", "The source ends too early" },
	[VERDICT_OVERDUE] = { "overdue", "An erasure is overdue" },
	[VERDICT_INCOMPLETE] = { "incomplete", "Could not check" },
	[VERDICT_RESTORED] = { "restored", "Restored from a backup" },
	[VERDICT_FAILED] = { "failed", "Verification failed" },
};

/* Returns a JSON string that is safe to print, whatever bytes the arguments have. */
static __attribute__((format(printf, 1, 2))) json_t *text(const char *fmt, ...)
{
	struct buf printable = BUF_INIT;
	char raw[TEXT_MAX];
	va_list args;
	json_t *v;

	va_start(args, fmt);
	vsnprintf(raw, sizeof raw, fmt, args);
	va_end(args);
	plain_printable(&printable, raw, strlen(raw), false);
	v = json_string((const char *)printable.data);
	buf_release(&printable);
	return v;
}

json_t *result_time(uint64_t unix_s)
{
	char text[TIMESTAMP_SIZE];

	timestamp_format(text, min_u64(unix_s, CLOCK_UNIX_MAX_MS / 1000) * 1000);
	return json_string(text);
}

static void set_number(json_t *o, const char *key, uint64_t n)
{
	json_object_set_new(o, key, json_integer((json_int_t)n));
}

static const char *get_text(const json_t *o, const char *key)
{
	const char *s = json_string_value(json_object_get(o, key));

	return s ? s : "-";
}

static uint64_t get_number(const json_t *o, const char *key)
{
	return (uint64_t)json_integer_value(json_object_get(o, key));
}

void result_init(struct audit_result *result, const struct tool *t)
{
	*result =
		(struct audit_result){ .tool = t,
				       .shards = xcalloc(MSGLOG_SHARDS_MAX, sizeof *result->shards),
				       .operator_actions = json_array(),
				       .signer_changes = json_array() };
}

void result_release(struct audit_result *result)
{
	uint32_t i;

	for (i = 0; i < result->tool->trust.shards; i++) {
		free(result->shards[i].outcome.evidence);
		free(result->shards[i].further);
	}
	free(result->shards);
	free(result->erasures);
	json_decref(result->operator_actions);
	json_decref(result->signer_changes);
}

bool outcome_report(struct outcome *outcome, enum verdict verdict, const char *check,
		    uint64_t offset, const char *fmt, ...)
{
	va_list args;

	if (outcome->check ? outcome->verdict >= verdict : outcome->verdict > verdict)
		return false;
	free(outcome->evidence);
	*outcome = (struct outcome){ .verdict = verdict, .check = check, .offset = offset };
	va_start(args, fmt);
	vsnprintf(outcome->message, sizeof outcome->message, fmt, args);
	va_end(args);
	return true;
}

bool outcome_report_finding(struct outcome *outcome, const struct finding *f)
{
	return outcome_report(outcome,
			      finding_is_tampering(f->class) ? VERDICT_FAILED :
			      f->class == FINDING_EPOCH	     ? VERDICT_RESTORED :
							       VERDICT_INCOMPLETE,
			      finding_name(f->class), f->offset, "%s", f->message);
}

struct outcome *result_add_outcome(struct shard_result *s)
{
	s->further = xrealloc(s->further, (s->n_further + 1) * sizeof *s->further);
	s->further[s->n_further] = (struct outcome){ 0 };
	return &s->further[s->n_further++];
}

uint64_t result_signed_s(const struct audit_result *result)
{
	uint64_t signed_s = UINT64_MAX;

	for (uint32_t i = result->tool->first_shard; i < result->tool->end_shard; i++)
		signed_s = min_u64(signed_s, result->shards[i].complete_s);
	return signed_s;
}

static enum verdict shard_verdict(const struct shard_result *s)
{
	enum verdict worst = s->outcome.verdict;

	for (unsigned i = 0; i < s->n_further; i++)
		if (s->further[i].verdict > worst)
			worst = s->further[i].verdict;
	return worst;
}

enum verdict result_verdict(const struct audit_result *result)
{
	enum verdict worst = VERDICT_VERIFIED;
	uint32_t i;

	for (i = result->tool->first_shard; i < result->tool->end_shard; i++)
		if (shard_verdict(&result->shards[i]) > worst)
			worst = shard_verdict(&result->shards[i]);
	return worst;
}

/* ---- Operator actions and signer changes ------------------------------------------------- */

static void describe_action(json_t *event, const struct record *r)
{
	struct buf details = BUF_INIT;
	json_t *o = action_parse(r);

	json_object_set_new(event, "actor", text("%s", get_text(o, "actor")));
	json_object_set_new(event, "action", text("%s", get_text(o, "action")));
	sentence_put(&details, r);
	json_object_set_new(event, "details",
			    text("%.*s", (int)details.len, (const char *)details.data));
	buf_release(&details);
	json_decref(o);
}

static const struct msglog_signer *find_signer(const struct msglog_signers *set, unsigned node)
{
	unsigned i;

	for (i = 0; i < set->n; i++)
		if (set->signer[i].node == node)
			return &set->signer[i];
	return NULL;
}

static void put_difference(struct buf *out, const struct msglog_signers *from,
			   const struct msglog_signers *to)
{
	unsigned node;

	if (from->id.epoch != to->id.epoch)
		buf_printf(out, "restore or recovery after epoch %u", from->id.epoch);
	for (node = 0; node <= UINT8_MAX; node++) {
		const struct msglog_signer *a = find_signer(from, node), *b = find_signer(to, node);

		if (a == b || (a && b && !memcmp(a->key, b->key, sizeof a->key)))
			continue;
		buf_printf(out, "%snode %u %s", out->len ? ", " : "", node,
			   !a ? "added" :
			   !b ? "removed" :
				"has a new key");
	}
}

static void describe_signers(json_t *event, struct source *source, uint32_t shard,
			     const struct record *r)
{
	struct audit_request request = { .op = AUDIT_Q_SIGNERS };
	struct msglog_signers set, previous;
	struct buf b = BUF_INIT;
	struct err e;
	unsigned i;

	if (msglog_signers_parse(&set, r->payload, r->payload_len, &e))
		return;
	set_number(event, "version", set.version);
	set_number(event, "epoch", set.id.epoch);
	for (i = 0; i < set.n; i++)
		buf_printf(&b, "%s%u", i ? ", " : "", set.signer[i].node);
	json_object_set_new(event, "nodes", text("%.*s", (int)b.len, (const char *)b.data));
	request.from = set.version - 1;
	if (!source_query(source, shard, &request, &b, &e) &&
	    !msglog_signers_parse(&previous, b.data, b.len, &e) &&
	    !memcmp(previous.hash, set.previous, sizeof set.previous)) {
		if (previous.id.epoch != set.id.epoch)
			set_number(event, "previous_epoch", previous.id.epoch);
		buf_clear(&b);
		put_difference(&b, &previous, &set);
		json_object_set_new(event, "change",
				    text("%.*s", (int)b.len, (const char *)b.data));
	}
	buf_release(&b);
}

bool result_add_event(struct audit_result *result, uint32_t shard, const struct record *r)
{
	json_t *list = r->kind == RECORD_OPERATOR ? result->operator_actions :
						    result->signer_changes;
	json_t *event = json_pack("{s:o,s:I,s:I}", "time", result_time(r->time_ms / 1000), "shard",
				  (json_int_t)shard, "offset", (json_int_t)r->offset);
	size_t at = json_array_size(list);
	bool new_epoch;

	if (r->kind == RECORD_OPERATOR)
		describe_action(event, r);
	else
		describe_signers(event, result->tool->source, shard, r);
	new_epoch = json_object_get(event, "previous_epoch");
	/* The list is in time order, and keeps the latest events. */
	while (at &&
	       strcmp(get_text(json_array_get(list, at - 1), "time"), get_text(event, "time")) > 0)
		at--;
	json_array_insert_new(list, at, event);
	if (json_array_size(list) > RESULT_EVENTS_MAX) {
		json_array_remove(list, 0);
		result->omitted_events++;
	}
	return new_epoch;
}

/* ---- JSON -------------------------------------------------------------------------------- */

static json_t *shard_json(uint32_t shard, const struct shard_result *s)
{
	json_t *o = json_pack("{s:I,s:s}", "shard", (json_int_t)shard, "verdict",
			      verdicts[shard_verdict(s)].name);
	struct buf root = BUF_INIT;

	set_number(o, "records", s->records);
	set_number(o, "redacted", s->redacted);
	set_number(o, "unseen_records", s->unseen_records);
	set_number(o, "unseen_payloads", s->unseen_payloads);
	set_number(o, "unverified", s->unverified);
	if (!s->signers_version)
		return o;
	set_number(o, "start", s->start);
	set_number(o, "size", s->checkpoint.size);
	base64_put(&root, s->checkpoint.root, sizeof s->checkpoint.root);
	json_object_set_new(o, "root", json_stringn((const char *)root.data, root.len));
	buf_release(&root);
	set_number(o, "epoch", s->checkpoint.id.epoch);
	set_number(o, "signers", s->signers_version);
	set_number(o, "cosignatures", s->checkpoint.cosignatures);
	set_number(o, "witnesses", s->checkpoint.witnesses);
	json_object_set_new(o, "signed_at", result_time(s->checkpoint.time_s));
	if (s->restored) {
		set_number(o, "previous_epoch", s->previous_epoch);
		set_number(o, "lost_min", s->lost_min);
		set_number(o, "lost_max", s->lost_max);
	}
	return o;
}

static json_t *finding_json(uint32_t shard, const struct outcome *f)
{
	json_t *o = json_pack("{s:I,s:s,s:s,s:o}", "shard", (json_int_t)shard, "verdict",
			      verdicts[f->verdict].name, "check", f->check, "message",
			      text("%s", f->message));

	if (f->node)
		set_number(o, "node", f->node);
	if (f->offset != FINDING_NO_OFFSET)
		set_number(o, "offset", f->offset);
	if (f->offset_end)
		set_number(o, "offset_end", f->offset_end);
	if (f->evidence)
		json_object_set_new(o, "evidence", text("%s", f->evidence));
	return o;
}

/* Returns the findings, the most severe first. */
static json_t *findings_json(const struct audit_result *result)
{
	json_t *list = json_array();
	uint32_t i;
	int verdict;

	for (verdict = VERDICT_FAILED; verdict >= VERDICT_VERIFIED; verdict--)
		for (i = result->tool->first_shard; i < result->tool->end_shard; i++) {
			const struct shard_result *s = &result->shards[i];

			for (unsigned k = 0; k <= s->n_further; k++) {
				const struct outcome *f = k < s->n_further ? &s->further[k] :
									     &s->outcome;

				if (f->check && (int)f->verdict == verdict)
					json_array_append_new(list, finding_json(i, f));
			}
		}
	return list;
}

bool result_has_findings(const struct audit_result *result)
{
	json_t *findings = findings_json(result);
	bool any = json_array_size(findings);

	json_decref(findings);
	return any;
}

/* Findings that have no offset can be the same in many shards, and then share a line. */
static bool share_line(const json_t *a, const json_t *b)
{
	return !json_object_get(a, "offset") && !json_object_get(b, "offset") &&
	       !json_object_get(a, "evidence") && !json_object_get(b, "evidence") &&
	       !json_object_get(a, "node") && !json_object_get(b, "node") &&
	       !strcmp(get_text(a, "message"), get_text(b, "message"));
}

static void put_range(struct buf *list, uint64_t first, uint64_t last)
{
	if (list->len >= SHARD_LIST_MAX)
		return;
	buf_printf(list, "%s%" PRIu64, list->len ? ", " : "", first);
	if (last > first)
		buf_printf(list, "-%" PRIu64, last);
	if (list->len >= SHARD_LIST_MAX)
		buf_puts(list, ", ...");
}

/* Returns the line of finding number `index` and the later ones that share it, such as
 * "Shards 0, 2-5: ...". */
static json_t *shared_text(const json_t *findings, size_t index)
{
	const json_t *f = json_array_get(findings, index);
	uint64_t first = get_number(f, "shard"), last = first;
	struct buf list = BUF_INIT;
	json_t *line;

	for (size_t i = index + 1; i < json_array_size(findings); i++) {
		const json_t *other = json_array_get(findings, i);
		uint64_t shard = get_number(other, "shard");

		if (!share_line(f, other))
			continue;
		if (shard != last + 1) {
			put_range(&list, first, last);
			first = shard;
		}
		last = shard;
	}
	put_range(&list, first, last);
	line = text("Shards %.*s: %s", (int)list.len, (char *)list.data, get_text(f, "message"));
	buf_release(&list);
	return line;
}

/* Returns the line for finding number `index`, or NULL if an earlier line covers it. */
static json_t *finding_text(const json_t *findings, size_t index)
{
	const json_t *f = json_array_get(findings, index), *other;
	char node[32] = "", place[80] = "";
	size_t i;

	json_array_foreach(findings, i, other)
		if (i != index && share_line(f, other))
			return i < index ? NULL : shared_text(findings, index);
	if (json_object_get(f, "node"))
		snprintf(node, sizeof node, " on node %" PRIu64, get_number(f, "node"));
	if (get_number(f, "offset_end") > get_number(f, "offset") + 1)
		snprintf(place, sizeof place, ", between offsets %" PRIu64 " and %" PRIu64,
			 get_number(f, "offset"), get_number(f, "offset_end") - 1);
	else if (json_object_get(f, "offset"))
		snprintf(place, sizeof place, ", offset %" PRIu64, get_number(f, "offset"));
	return text("Shard %" PRIu64 "%s%s: %s", get_number(f, "shard"), node, place,
		    get_text(f, "message"));
}

static uint64_t total(const json_t *shards, const char *key)
{
	const json_t *shard;
	uint64_t sum = 0;
	size_t i;

	json_array_foreach(shards, i, shard)
		sum += get_number(shard, key);
	return sum;
}

static void add_count(json_t *notes, const char *label, uint64_t n)
{
	if (n)
		json_array_append_new(notes, text("%s: %" PRIu64 ".", label, n));
}

static json_t *erasure_text(const struct erasure_status *erasure)
{
	struct buf b = BUF_INIT;
	json_t *sentence;

	erasure_describe(&b, erasure);
	sentence = text("T%.*s.", (int)b.len - 1, (const char *)b.data + 1);
	buf_release(&b);
	return sentence;
}

static json_t *erasures_json(const struct audit_result *result)
{
	json_t *list = json_array();

	for (size_t i = 0; i < min_u64(result->n_erasures, RESULT_EVENTS_MAX); i++) {
		const struct erasure_status *s = &result->erasures[i];

		json_array_append_new(list, json_pack("{s:o,s:o,s:s,s:I,s:o}", "time",
						      result_time(s->parts->time_ms / 1000),
						      "account", text("%016" PRIx64, s->account),
						      "state", erasure_state_name(s->state),
						      "payloads", (json_int_t)s->payloads,
						      "message", erasure_text(s)));
	}
	return list;
}

/* The list starts with the overdue erasures, which are findings, and ends with complete ones. */
static void add_erasure_notes(json_t *notes, const struct audit_result *result)
{
	size_t unlisted = 0;

	for (size_t i = 0; i < result->n_erasures && result->erasures[i].state != ERASURE_COMPLETE;
	     i++)
		if (result->erasures[i].state == ERASURE_OVERDUE)
			unlisted += i >= RESULT_EVENTS_MAX;
		else if (json_array_size(notes) < ERASURE_NOTES_MAX)
			json_array_append_new(notes, erasure_text(&result->erasures[i]));
		else
			unlisted++;
	add_count(notes, "Further erasures that are not complete", unlisted);
}

/* Returns true if a finding can be the fault of a single replica. */
static bool has_altered_record(const struct audit_result *result)
{
	for (uint32_t i = result->tool->first_shard; i < result->tool->end_shard; i++) {
		const char *check = result->shards[i].outcome.check;

		for (enum finding_class c = FINDING_CHANGED; check && c <= FINDING_TREE; c++)
			if (!strcmp(check, finding_name(c)))
				return true;
	}
	return false;
}

/* Returns the limits of this particular audit. */
static json_t *notes_json(const struct audit_result *result, const json_t *shards)
{
	const struct tool *t = result->tool;
	json_t *notes = json_array();

	add_erasure_notes(notes, result);
	add_count(notes,
		  "Records that were deleted before this auditor read them, without the "
		  "permanent ones",
		  total(shards, "unseen_records"));
	add_count(notes, "Payloads that were deleted before this auditor read them",
		  total(shards, "unseen_payloads"));
	add_count(notes, "Newest records that no accepted checkpoint covers",
		  total(shards, "unverified"));
	add_count(notes, "Copies whose originals were deleted before this run read them",
		  result->uncompared_copies);
	add_count(notes, "Copies whose originals a restore has lost", result->orphaned_copies);
	add_count(notes, "Copies whose originals were not verified", result->pending_copies);
	add_count(notes, "Shards that were not read", t->trust.shards - json_array_size(shards));
	add_count(notes, "Shards that were verified before, but are not in the source",
		  result->lost_shards);
	add_count(notes, "Older operator actions and signer changes that are not listed",
		  result->omitted_events);
	if (t->source->live && !t->verify.replicas && has_altered_record(result))
		json_array_append_new(notes,
				      text("Only the leader's replica was read. Repeat the command "
					   "with --replicas to name the nodes that differ."));
	if (!t->verify.history)
		json_array_append_new(notes, text("Without --state, a rollback or a fork since an "
						  "earlier audit is not detected."));
	if (t->cut.n_shards && !t->trust.has_log_key)
		json_array_append_new(
			notes, text("The trust file has no log key, so the signature of the cut "
				    "was not checked."));
	if (!t->trust.witness_quorum)
		json_array_append_new(notes, text("The trust file requires no witnesses, so other "
						  "readers may have been shown another history."));
	return notes;
}

/* Without a state from before a restore, only the log's own record shows it. */
static void describe_last_restore(char *out, size_t size, const struct audit_result *result)
{
	const json_t *event;
	size_t i;

	json_array_foreach(result->signer_changes, i, event)
		if (json_object_get(event, "previous_epoch"))
			snprintf(out, size,
				 " The log records a restore or recovery at %s (epoch %" PRIu64
				 ").",
				 get_text(event, "time"), get_number(event, "epoch"));
}

/* Returns the time before which no record is withheld, or NULL if the audit has not shown one. */
static json_t *complete_until_json(const struct audit_result *result)
{
	if (result_verdict(result) > VERDICT_OVERDUE)
		return NULL;
	return result_time(tool_complete_s(result->tool, result_signed_s(result)));
}

static json_t *summary_json(const struct audit_result *result, const json_t *shards,
			    const json_t *findings, const char *until)
{
	uint64_t records = total(shards, "records");
	char restore[128] = "";

	describe_last_restore(restore, sizeof restore, result);
	for (size_t i = 0; i < json_array_size(findings); i++)
		if (!strcmp(get_text(json_array_get(findings, i), "check"),
			    finding_name(FINDING_EPOCH)))
			snprintf(restore, sizeof restore, " The restore is accepted.");
	switch (result_verdict(result)) {
	case VERDICT_VERIFIED:
		return text("%" PRIu64 " %s signed checkpoints, and every deletion is logged "
			    "(shards read: %zu of %u).%s The log is complete up to %s.",
			    records, records == 1 ? "record matches the" : "records match the",
			    json_array_size(shards), result->tool->trust.shards, restore, until);
	case VERDICT_DELETED:
		return text("Retention has deleted records, and has logged that. The rest of the "
			    "log is verified, and complete up to %s.",
			    until);
	case VERDICT_RESTORED:
		return text("If the operator confirms the restore, pass --accept-epoch once.");
	default:
		return finding_text(findings, 0);
	}
}

json_t *result_json(const struct audit_result *result)
{
	const struct tool *t = result->tool;
	enum verdict verdict = result_verdict(result);
	json_t *shards = json_array(), *findings = findings_json(result);
	json_t *until = complete_until_json(result);
	char cluster[33], digest[2 * SHA256_LEN + 1];
	uint32_t i;

	for (i = t->first_shard; i < t->end_shard; i++)
		json_array_append_new(shards, shard_json(i, &result->shards[i]));
	return json_pack("{s:s,s:s,s:o,s:o?,s:o,s:s,s:o,s:s,s:o?,s:I,s:o,s:o,s:o,s:o,s:O,s:O}",
			 "verdict", verdicts[verdict].name, "headline", verdicts[verdict].headline,
			 "summary",
			 summary_json(result, shards, findings, json_string_value(until)),
			 "complete_until", until, "source", text("%s", t->source->name), "cluster",
			 hex_encode(cluster, t->trust.cluster, sizeof t->trust.cluster), "time",
			 result_time(clock_wall_ms(&clock_real) / 1000), "trust_sha256",
			 hex_encode(digest, t->trust_sha256, SHA256_LEN), "state",
			 t->verify.history ? text("%s", t->verify.history) : NULL, "records",
			 (json_int_t)total(shards, "records"), "findings", findings, "notes",
			 notes_json(result, shards), "shards", shards, "erasures",
			 erasures_json(result), "operator_actions", result->operator_actions,
			 "signer_changes", result->signer_changes);
}

/* ---- Text -------------------------------------------------------------------------------- */

static void print_shards(const json_t *shards)
{
	static const char *const numbers[] = { "start", "size", "records", "redacted",
					       "cosignatures" };
	const json_t *shard;
	struct table table;
	size_t i, k;

	table_init(&table, "shard result start size records redacted cosignatures signed_at");
	json_array_foreach(shards, i, shard) {
		table_cell(&table, "%" PRIu64, get_number(shard, "shard"));
		table_cell(&table, "%s", get_text(shard, "verdict"));
		for (k = 0; k < sizeof numbers / sizeof *numbers; k++)
			table_cell(&table, "%" PRIu64, get_number(shard, numbers[k]));
		table_cell(&table, "%s", get_text(shard, "signed_at"));
	}
	table_print(&table, stdout);
	putchar('\n');
}

void result_print(const json_t *result, bool details)
{
	const json_t *findings = json_object_get(result, "findings"), *v;
	size_t i;

	if (details)
		print_shards(json_object_get(result, "shards"));
	printf("%s. %s\n", get_text(result, "headline"), get_text(result, "summary"));
	json_array_foreach(findings, i, v) {
		json_t *line = finding_text(findings, i);
		bool restore = !strcmp(get_text(v, "check"), finding_name(FINDING_EPOCH));
		bool warning = !strcmp(get_text(v, "verdict"), verdicts[VERDICT_VERIFIED].name);

		if (line && !json_equal(line, json_object_get(result, "summary")))
			printf("%s%s\n", warning ? "Warning: " : "", json_string_value(line));
		if (json_object_get(v, "evidence"))
			printf("  The %s are in %s\n",
			       restore ? "checkpoints from before and after the restore" :
					 "conflicting checkpoints",
			       get_text(v, "evidence"));
		json_decref(line);
	}
	if (details)
		json_array_foreach(json_object_get(result, "notes"), i, v)
			printf("Note: %s\n", json_string_value(v));
}
