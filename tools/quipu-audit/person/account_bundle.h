/* An account bundle has the records from which `quipu-audit report` answers a question about one
 * account, and all that is needed to verify them offline. docs/reference/audit-files.md specifies
 * the format. Every report is derived from a verified bundle, even if that is not saved. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_PERSON_ACCOUNT_BUNDLE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_PERSON_ACCOUNT_BUNDLE_H

#include "tools/quipu-audit/reader/reader.h"

#define ACCOUNT_BUNDLE_BYTES_MAX (1u << 30)

struct account_question {
	uint64_t account;
	uint64_t since_ms, until_ms; /* Unix times. `until_ms` is exclusive, and 0 for no limit. */
	bool all;		     /* Include keys, receipts and other control records. */
};

static inline bool question_covers(const struct account_question *q, uint64_t time_ms)
{
	return time_ms >= q->since_ms && (!q->until_ms || time_ms < q->until_ms);
}

/* A record that points into its page, which has only that record and its range proof. */
struct account_record {
	uint32_t shard;
	struct record r;
	struct audit_page page;
};

/* Decodes such a page. Returns false if it is malformed. */
bool account_record_get(struct account_record *out, uint32_t shard, struct bytes page);

/* The parts of a shard in a bundle. `signers` and `pages` are sequences of strings. */
struct account_shard {
	uint64_t start; /* The first readable offset, as the source has reported it. */
	struct bytes head, cut_proof, witnessed_proof, signers, pages;

	/* Set by account_bundle_verify(). */
	struct msglog_checkpoint checkpoint;
	uint64_t end;	     /* As in struct reader. */
	uint64_t complete_s; /* From reader_complete_s(). */
	struct gap deleted;
};

/* A decoded bundle, which points into its encoding. */
struct account_bundle {
	uint8_t cluster[16];
	struct account_question question;
	struct bytes cut_text;
	uint32_t n_shards;
	struct account_shard *shards;
	struct account_record *records; /* Ordered by shard and offset. */
	size_t n_records;

	struct audit_cut cut; /* Set by account_bundle_verify(). */
};

/* Append the start of a bundle, and then each of its shards in order. */
void account_bundle_put_header(struct buf *out, const uint8_t cluster[16],
			       const struct account_question *q, struct bytes cut_text,
			       uint32_t n_shards);
void account_bundle_put_shard(struct buf *out, const struct account_shard *s);

/* Returns true if `bytes` starts like an account bundle. */
bool account_bundle_has_magic(struct bytes bytes);
/* Decodes a bundle. Returns 0 or ERR_FORMAT. Call account_bundle_release() in either case. */
int account_bundle_get(struct account_bundle *b, struct bytes bytes, struct err *e);
void account_bundle_release(struct account_bundle *b);

/* Verifies the cut, that every shard has a signed checkpoint that extends it, and that every record
 * concerns the account and is under its checkpoint. Adds to `trust` the shards that were added
 * after it was written. Returns FINDING_NONE or the class of *f. */
enum finding_class account_bundle_verify(struct account_bundle *b, struct msglog_trust *trust,
					 struct finding *f);

/* Sets *f and returns `class`. */
enum finding_class account_finding(struct finding *f, enum finding_class class, uint32_t shard,
				   uint64_t offset, const char *fmt, ...)
	__attribute__((format(printf, 5, 6)));

#endif
