/* A survey reads the state of the message log from the leaders of all shards, for the REST API and
 * the admin socket. Call the functions from the gateway's event loop. */
#ifndef QUIPU_GATEWAY_ROUTING_AUDIT_SURVEY_H
#define QUIPU_GATEWAY_ROUTING_AUDIT_SURVEY_H

#include "base/proto/msglog.h"
#include "gateway/routing/shard_batch.h"

struct conf;
struct sign_key;

enum audit_survey_kind {
	AUDIT_SURVEY_BOUNDS,
	/* Then raises the Lamport clock of each shard to the highest one (AUDIT_CLOSE). */
	AUDIT_SURVEY_CUT,
	/* Reads the bounds and the roots, and then asks each shard for a new checkpoint. */
	AUDIT_SURVEY_SIGNED_CUT,
	/* Reads the bounds and the signer sets. */
	AUDIT_SURVEY_TRUST,
	/* Also verifies the cosignatures, and finds the oldest unverifiable record. */
	AUDIT_SURVEY_HEALTH,
};

struct audit_shard_state {
	bool responded; /* if false, the other fields are meaningless */
	uint64_t start, end, signed_size, lamport;
	bool renewing;
	tlog_hash root; /* of the records before `end`; set by AUDIT_SURVEY_SIGNED_CUT */
	/* Set by AUDIT_SURVEY_TRUST and AUDIT_SURVEY_HEALTH. */
	bool has_head, has_witnessed;
	struct msglog_signers signers;
	uint64_t witnessed_size; /* of the latest checkpoint that outside witnesses cosigned */
	/* Set by AUDIT_SURVEY_HEALTH. */
	uint32_t cosigners;  /* bit i is set if signers.signer[i] signed the checkpoint */
	uint64_t signed_s;   /* Unix time of the earliest cosignature */
	uint64_t pending_ms; /* Unix time of the first record that is not verifiable, or 0 */
};

/* The caller zeroes the struct and sets the first five fields. */
struct audit_survey {
	struct router *router;
	enum audit_survey_kind kind;
	bool needs_witnesses; /* a record is verifiable only under a witnessed checkpoint */
	/* Runs once, possibly before audit_survey_start() returns. It may free the survey. */
	void (*done)(struct audit_survey *survey);
	void *arg;

	/* Results. */
	int error; /* of the first shard call that failed */
	uint32_t n_shards;
	struct audit_shard_state *shards;
	uint64_t lamport;    /* the highest clock */
	uint64_t started_ms; /* Unix time */

	struct shard_batch batch; /* private */
};

/* Starts a survey, which the caller must later release. */
void audit_survey_start(struct audit_survey *survey);

/* Cancels the survey if it is running, and frees its results. Accepts a zeroed survey. */
void audit_survey_release(struct audit_survey *survey);

/* Returns 0 if the survey has found a signer set in every shard, or else ERR_AGAIN. */
int audit_survey_check_heads(const struct audit_survey *survey, struct err *e);

/* Appends a trust file that pins those sets. `log_key` is the cluster's public log key. */
void audit_survey_put_trust(struct buf *out, const struct audit_survey *survey,
			    const struct conf *conf, const uint8_t *log_key);

/* Appends the signed cut (services/audit/cut.h) of a successful AUDIT_SURVEY_SIGNED_CUT. */
void audit_survey_put_cut(struct buf *out, const struct audit_survey *survey,
			  const struct conf *conf, const struct sign_key *log_key);

#endif
