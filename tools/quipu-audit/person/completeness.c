/* Determines what a verified account bundle proves about the records that it lacks, and states that
 * in sentences (docs/decisions/0111-questions-about-an-account.md). */
#include "base/clock.h"
#include "base/minmax.h"
#include "base/timestamp.h"
#include "tools/quipu-audit/person/answer.h"
#include "tools/quipu-audit/person/events.h"

#include <inttypes.h>
#include <stdlib.h>

struct statement {
	const struct account_bundle *bundle;
	bool scanned;
	json_t *proven, *not_proven, *missing;
	uint64_t deleted_until_ms; /* No deleted record is as new as this; 0 without a deletion. */
};

#define ADD(list, ...) json_array_append_new(list, json_sprintf(__VA_ARGS__))

/* A new cluster has epoch 1. A restore can lose an original and keep its copy. */
static bool was_restored(const struct account_bundle *b)
{
	return b->cut.epoch > 1;
}

static const char *format_time(char out[TIMESTAMP_SIZE], uint64_t unix_ms)
{
	return timestamp_format(out, min_u64(unix_ms, CLOCK_UNIX_MAX_MS));
}

static void state_deletions(struct statement *s)
{
	const struct account_bundle *b = s->bundle;
	char time[TIMESTAMP_SIZE];

	for (uint32_t i = 0; i < b->n_shards; i++) {
		const struct gap *gap = &b->shards[i].deleted;
		bool dated = gap->newest_ms <= CLOCK_UNIX_MAX_MS;

		if (!gap->end)
			continue;
		s->deleted_until_ms = max_u64(s->deleted_until_ms,
					      dated ? gap->newest_ms + 1 : UINT64_MAX);
		if (gap->newest_ms >= b->question.since_ms)
			ADD(s->missing,
			    "Offsets 0 to %" PRIu64
			    " of shard %u are missing, except for permanent records, %s%s.",
			    gap->end - 1, i,
			    dated ? "because retention has deleted them. Their latest time is " :
				    "and no signed record explains that",
			    dated ? format_time(time, gap->newest_ms) : "");
	}
}

/* ---- The inbox --------------------------------------------------------------------------- */

/* Checks the numbers between two records of the inbox. `previous` is NULL before the first. */
static enum finding_class check_gap(struct statement *s, const struct record *previous,
				    const struct account_record *next, struct finding *f)
{
	uint64_t first = previous ? previous->n + 1 : 1;

	if (s->deleted_until_ms > (previous ? event_time_ms(previous) : 0))
		return FINDING_NONE;
	if (!was_restored(s->bundle))
		return account_finding(
			f, FINDING_DROPPED, next->shard, next->r.offset,
			"numbers %" PRIu64 " to %" PRIu64
			" of the account's inbox precede this record, but are withheld",
			first, next->r.n - 1);
	ADD(s->missing,
	    "Numbers %" PRIu64 " to %" PRIu64
	    " of the account's inbox are missing. A restore may have lost them.",
	    first, next->r.n - 1);
	return FINDING_NONE;
}

/* [first, last] is the latest run of consecutive inbox numbers. */
static void state_inbox(struct statement *s, const struct record *first, const struct record *last)
{
	const struct account_question *q = &s->bundle->question;
	char from[TIMESTAMP_SIZE], to[TIMESTAMP_SIZE];
	bool has_start = first->n == 1 || event_time_ms(first) < q->since_ms;
	bool has_end = q->until_ms && event_time_ms(last) >= q->until_ms;

	format_time(from, event_time_ms(first));
	format_time(to, event_time_ms(last));
	if (event_time_ms(last) < q->since_ms ||
	    (!has_start && q->until_ms && event_time_ms(first) >= q->until_ms)) {
		ADD(s->not_proven, "That the list of received messages is complete.");
		return;
	}
	ADD(s->proven,
	    "No record that the account received from %s to %s is omitted: numbers %" PRIu64
	    " to %" PRIu64 " of its inbox are all present.",
	    has_start ? "the start of the period" : from, has_end ? "the end of the period" : to,
	    first->n, last->n);
	if (!has_start)
		ADD(s->not_proven,
		    "That the account received nothing in the period before number %" PRIu64
		    " of its inbox (%s).",
		    first->n, from);
	if (!has_end)
		ADD(s->not_proven,
		    "That the account received nothing in the period after number %" PRIu64
		    " of its inbox (%s).",
		    last->n, to);
}

static enum finding_class check_inbox(struct statement *s, struct finding *f)
{
	const struct account_bundle *b = s->bundle;
	struct record_list inbox = events_inbox(b->records, b->n_records, &b->question);
	size_t run = 0;

	if (inbox.n && inbox.at[0]->r.n > 1 &&
	    event_time_ms(&inbox.at[0]->r) >= b->question.since_ms)
		check_gap(s, NULL, inbox.at[0], f);
	for (size_t i = 1; i < inbox.n && !f->class; i++) {
		if (inbox.at[i]->r.n == inbox.at[i - 1]->r.n + 1)
			continue;
		check_gap(s, &inbox.at[i - 1]->r, inbox.at[i], f);
		run = i;
	}
	if (s->scanned)
		ADD(s->proven,
		    "This run has scanned every retained record, and has not used the server's "
		    "index. It lists every message of the period that the source has. A saved "
		    "bundle does not prove this to a third party.");
	else if (inbox.n)
		state_inbox(s, &inbox.at[run]->r, &inbox.at[inbox.n - 1]->r);
	else
		ADD(s->not_proven, "That the account received nothing, or that it exists.");
	free(inbox.at);
	return f->class;
}

/* ---- Sent records ------------------------------------------------------------------------ */

/* Returns true if the log must have the original of the account's own copy. */
static bool original_is_retained(const struct account_bundle *b, const struct account_record *copy)
{
	struct position at = event_origin(copy);

	return copy->r.sender == b->question.account && !was_restored(b) &&
	       at.shard < b->n_shards && at.offset >= b->shards[at.shard].deleted.end &&
	       at.offset < b->shards[at.shard].end;
}

static enum finding_class check_originals(const struct account_bundle *b, struct finding *f)
{
	struct record_list events = events_sort(b->records, b->n_records);

	for (size_t first = 0, end = 0; first < events.n && !f->class; first = end) {
		const struct account_record *a = events.at[first];
		bool has_original = false;

		for (; end < events.n && event_same(a, events.at[end]); end++)
			has_original |= !(events.at[end]->r.flags & RECORD_HAS_SOURCE);
		if (!has_original && original_is_retained(b, a))
			account_finding(f, FINDING_DROPPED, a->r.source_shard, a->r.source_offset,
					"the account has a copy of this record, which is withheld");
	}
	free(events.at);
	return f->class;
}

/* ---- Operators' actions ------------------------------------------------------------------ */

static enum finding_class check_actions(const struct account_bundle *b, struct finding *f)
{
	json_t *ids = json_object();

	for (size_t i = 0; i < b->n_records && !f->class; i++) {
		const struct account_record *a = &b->records[i];

		if (a->r.kind == RECORD_OPERATOR &&
		    !event_action_concerns(&a->r, b->question.account, ids))
			account_finding(f, FINDING_INSERTED, a->shard, a->r.offset,
					"the operator's action does not concern the account");
	}
	json_decref(ids);
	return f->class;
}

/* ---- The statement ----------------------------------------------------------------------- */

static void state_limits(struct statement *s, const struct msglog_trust *trust)
{
	static const char *const without_scan[] = {
		"That the list of sent messages is complete. That follows from the inbox only if "
		"the account has received its own copy of each, as it does in groups and with "
		"several devices.",
		"That the operators' actions, the holds, the steps of an erasure and the deletions "
		"by retention are all listed.",
		"Apart from what is proven above, completeness rests on the person who made this "
		"report, and on the server's index unless that person used `--scan`. An auditor "
		"can check it with `quipu-audit report --scan` and `quipu-audit verify`.",
	};
	static const char *const limits[] = {
		"That the devices and the memberships are complete. They follow from device lists "
		"and group changes, whose content retention may have deleted. The content of "
		"changes that concern other members is omitted, which is not verifiable.",
		"That an erasure was carried out. `quipu-audit certify` checks that.",
		"That the account belongs to a certain person or phone number.",
		"That senders and times are true, that a message was read, or what it said. The "
		"server records the metadata, and the messages are encrypted.",
	};

	if (s->scanned)
		ADD(s->not_proven,
		    "That the source has all permanent records among the deleted ones, "
		    "such as operators' actions. `quipu-audit verify` checks that.");
	for (size_t i = 0; !s->scanned && i < sizeof without_scan / sizeof *without_scan; i++)
		json_array_append_new(s->not_proven, json_string(without_scan[i]));
	for (size_t i = 0; i < sizeof limits / sizeof *limits; i++)
		json_array_append_new(s->not_proven, json_string(limits[i]));
	if (!trust->witness_quorum)
		ADD(s->not_proven, "That other readers were shown the same log, because the trust "
				   "file requires no witnesses.");
	if (was_restored(s->bundle))
		ADD(s->not_proven,
		    "Anything about records that a restore has lost. The cluster has been restored "
		    "or recovered, and is in epoch %u.",
		    s->bundle->cut.epoch);
}

enum finding_class answer_add_proof(json_t *report, const struct account_bundle *b,
				    const struct msglog_trust *trust, bool scanned,
				    struct finding *f)
{
	struct statement s = { b, scanned, json_array(), json_array(), json_array(), 0 };

	*f = (struct finding){ 0 };
	json_object_set_new(report, "missing", s.missing);
	json_object_set_new(report, "proven", s.proven);
	json_object_set_new(report, "not_proven", s.not_proven);
	ADD(s.proven, "Each listed record is in the log, unchanged, under a checkpoint that a "
		      "majority of its shard's replicas has signed.");
	ADD(s.proven,
	    "The checkpoints of all %u shards extend one cut, so no shard is older than "
	    "that.",
	    b->n_shards);
	state_deletions(&s);
	if (check_inbox(&s, f) || check_originals(b, f) || check_actions(b, f))
		return f->class;
	state_limits(&s, trust);
	return FINDING_NONE;
}
