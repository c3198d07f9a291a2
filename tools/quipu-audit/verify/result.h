/* The result of `quipu-audit verify`, and its three forms: text, JSON and HTML. The JSON form is
 * documented in docs/auditors-guide.md, and the other two are derived from it. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_RESULT_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_RESULT_H

#include "tools/quipu-audit/tool.h"
#include "tools/quipu-audit/verify/erasures.h"

#include <jansson.h>

#define RESULT_EVENTS_MAX 1000 /* operator actions, and as many signer changes and erasures */

/* In ascending order of severity. */
enum verdict {
	VERDICT_VERIFIED,
	VERDICT_DELETED,
	VERDICT_OUTDATED,
	VERDICT_OVERDUE, /* Up to this one, the log itself has passed. */
	VERDICT_INCOMPLETE,
	VERDICT_RESTORED,
	VERDICT_FAILED
};

/* The outcome of the latest pass over a shard. */
struct outcome {
	enum verdict verdict;
	const char *check;   /* The name of the finding, or NULL if there is none. */
	uint64_t offset;     /* The first offset that may be bad, or FINDING_NO_OFFSET. */
	uint64_t offset_end; /* The first bad offset is below this one, unless it is 0. */
	char message[ERR_MSG_MAX];
	char *evidence; /* The directory with conflicting checkpoints, or NULL; owned. */
	uint16_t node;	/* The node whose replica has the finding, or 0. */
};

struct shard_result {
	struct outcome outcome;
	struct outcome
		*further; /* The findings about single nodes, erasures and the period; owned. */
	unsigned n_further;

	/* The latest checkpoint with valid signatures. signers_version is 0 if there is none. */
	struct msglog_checkpoint checkpoint;
	uint64_t signers_version;
	uint32_t signed_shards; /* The shard count that the signer sets attest. */
	uint64_t complete_s;	/* The verified records include all that precede this Unix time. */
	uint64_t start;		/* The first readable offset. */
	uint64_t unverified;	/* Records of the source after the last verified one. */

	/* Totals of all passes. */
	uint64_t records, redacted;
	uint64_t unseen_records, unseen_payloads; /* Deleted before any run read them. */

	/* After a restore: the previous epoch, and bounds on the verified records that are lost. */
	bool restored;
	uint32_t previous_epoch;
	uint64_t lost_min, lost_max;
};

struct audit_result {
	const struct tool *tool;
	struct shard_result *shards; /* Indexed by shard. */
	json_t *operator_actions, *signer_changes;
	uint64_t omitted_events;
	uint32_t lost_shards; /* Shards of the state file that the source does not have. */
	/* Copies that were not compared, because the original is deleted, may have been lost in a
	 * restore, or is newer than the checkpoint of its shard. */
	uint64_t uncompared_copies, orphaned_copies, pending_copies;
	struct erasure_status *erasures; /* from erasures_list(); owned */
	size_t n_erasures;
	/* For `certify`: the account's inbox, and what it has sent to others. */
	uint64_t inbox_records, sent_payloads;
};

void result_init(struct audit_result *result, const struct tool *t);
void result_release(struct audit_result *result);

/* Records a finding, unless there is one of at least that severity. Returns true if it did. */
bool outcome_report(struct outcome *outcome, enum verdict verdict, const char *check,
		    uint64_t offset, const char *fmt, ...) __attribute__((format(printf, 5, 6)));
/* The same for a finding of a reader. */
bool outcome_report_finding(struct outcome *outcome, const struct finding *f);

/* Appends an outcome without a finding to s->further. It is valid until the next call. */
struct outcome *result_add_outcome(struct shard_result *s);

/* Returns the least complete_s of the selected shards. */
uint64_t result_signed_s(const struct audit_result *result);

/* Notes a verified RECORD_OPERATOR or RECORD_SIGNERS. Returns true if it starts a new epoch. */
bool result_add_event(struct audit_result *result, uint32_t shard, const struct record *r);

/* Returns the most severe verdict of any shard. */
enum verdict result_verdict(const struct audit_result *result);

/* Returns true if any shard has a finding. A warning counts, although it changes no verdict. */
bool result_has_findings(const struct audit_result *result);

/* Returns a new JSON string with a time in the form of RFC 3339. */
json_t *result_time(uint64_t unix_s);

/* Returns the JSON form, which the caller owns. */
json_t *result_json(const struct audit_result *result);

/* Prints the findings and the verdict to stdout, and with `details` also the shards and notes. */
void result_print(const json_t *result, bool details);
void result_put_html(struct buf *out, const json_t *result);

#endif
