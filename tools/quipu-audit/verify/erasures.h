/* Follows holds, erasures and their attestations through the log, for `quipu-audit verify` and
 * `certify` (docs/decisions/0110-holds-and-erasure.md).
 *
 * An erasure has a part in each shard that had records of the account. It is complete if the
 * replicas have attested every part, and the audit has read no payload in the account's inbox. That
 * takes a counter for every inbox, because an erasure follows the records that it concerns. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_ERASURES_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_ERASURES_H

#include "tools/quipu-audit/reader/reader.h"

struct erasures;

/* In ascending order of urgency. */
enum erasure_state { ERASURE_COMPLETE, ERASURE_DEFERRED, ERASURE_IN_PROGRESS, ERASURE_OVERDUE };

struct erasure_part {
	struct erasure_part *next; /* of the same account */
	uint32_t shard;
	enum { PART_STARTED, PART_DEFERRED, PART_COMMITTED, PART_ATTESTED } step;
	uint64_t offset, time_ms; /* of the record that started it */
	uint64_t held_by;	  /* the account whose hold has deferred it last, or 0 */
	uint64_t committed;	  /* the offset of its RECORD_ERASE_COMMITTED */
	/* With PART_ATTESTED: the nodes, and the Unix time by which all of them had attested. */
	uint16_t nodes[MSGLOG_SIGNERS_MAX];
	unsigned n_nodes;
	uint64_t attested_s;	      /* by their own clocks, which the leader cannot alter */
	uint64_t attested, logged_ms; /* the offset and time of the last attestation's record */
};

struct erasure_status {
	uint64_t account;
	enum erasure_state state;
	const struct erasure_part *parts; /* The first is the earliest. */
	uint64_t payloads;		  /* in its inbox, that the latest pass has read */
	uint64_t held_by;		  /* with ERASURE_DEFERRED */
	/* The first part that is not attested, or NULL, and the nodes that it awaits. */
	const struct erasure_part *pending;
	uint16_t awaited[MSGLOG_SIGNERS_MAX];
	unsigned n_awaited;
};

/* An erasure is overdue deadline_ms after it, or after the release of a hold that deferred it. If
 * knows_holds is false, because shard 0 is not read, every deferral counts as justified. */
struct erasures *erasures_new(uint64_t deadline_ms, bool knows_holds);
void erasures_free(struct erasures *x);

/* Forgets the payloads that were read, which may have been deleted since. */
void erasures_begin_pass(struct erasures *x);

/* Adds the next verified record of the reader's shard, which may be a permanent one in a gap.
 * Returns FINDING_NONE, or the class of reader->finding if a signer set cannot be obtained. */
enum finding_class erasures_add(struct erasures *x, struct reader *reader, const struct record *r);

/* Adds only the payload of a record, such as one from another replica. */
void erasures_count_payload(struct erasures *x, uint32_t shard, const struct record *r);

/* Sets the Unix time up to which the shard is complete. Its erasures are judged as of that time. */
void erasures_set_time(struct erasures *x, uint32_t shard, uint64_t now_ms);

/* Returns all erasures, the most urgent and then the latest first. The caller frees the array,
 * which points into `x`. */
struct erasure_status *erasures_list(const struct erasures *x, size_t *n);

/* Appends a clause that gives the state and its cause. */
void erasure_describe(struct buf *out, const struct erasure_status *status);

/* Returns the name of a state in JSON. */
const char *erasure_state_name(enum erasure_state state);

#endif
