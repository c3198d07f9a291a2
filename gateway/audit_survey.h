/* A survey reads the state of the message log from the leaders of all shards, for the REST API and
 * the admin socket. Call the functions from the gateway's event loop. */
#ifndef QUIPU_GATEWAY_AUDIT_SURVEY_H
#define QUIPU_GATEWAY_AUDIT_SURVEY_H

#include "base/proto/msglog.h"
#include "gateway/router.h"

#define AUDIT_SURVEY_CALLS_MAX 16 /* shard calls in flight */

struct conf;

enum audit_survey_kind {
	AUDIT_SURVEY_BOUNDS,
	/* Then raises the Lamport clock of each shard to the highest one (AUDIT_CLOSE). */
	AUDIT_SURVEY_CUT,
	/* Reads the bounds and the signer sets. */
	AUDIT_SURVEY_TRUST,
	/* Also verifies the cosignatures, and finds the oldest unsigned record. */
	AUDIT_SURVEY_HEALTH,
};

struct audit_shard_state {
	bool responded; /* if false, the other fields are meaningless */
	uint64_t start, end, signed_size, lamport;
	/* Set by AUDIT_SURVEY_TRUST and AUDIT_SURVEY_HEALTH. */
	bool has_head, has_witnessed;
	struct msglog_signers signers;
	uint64_t witnessed_size; /* of the latest checkpoint that outside witnesses cosigned */
	/* Set by AUDIT_SURVEY_HEALTH. */
	uint32_t cosigners;   /* bit i is set if signers.signer[i] signed the checkpoint */
	uint64_t signed_s;    /* Unix time of the earliest cosignature */
	uint64_t unsigned_ms; /* Unix time of the first record after the checkpoint, or 0 */
};

/* The caller zeroes the struct and sets the first five fields. */
struct audit_survey {
	struct router *router;
	uint64_t client; /* see router_call.client */
	enum audit_survey_kind kind;
	/* Runs once, after audit_survey_start() has returned. It may release the survey. */
	void (*done)(struct audit_survey *survey);
	void *arg;

	/* Results. */
	int error; /* of the first shard call that failed, after which no more are started */
	uint32_t n_shards;
	struct audit_shard_state *shards;
	uint64_t lamport; /* the highest clock */

	/* Private. */
	struct router_call *calls[AUDIT_SURVEY_CALLS_MAX];
	uint32_t next;
	bool closing;
};

/* Starts a survey. The cluster must be at FEATURE_AUDIT. Returns false, and does not call done(),
 * if the router has no free call. In either case the caller must release the survey. */
bool audit_survey_start(struct audit_survey *survey);

/* Cancels the survey if it is running, and frees its results. Accepts a zeroed survey. */
void audit_survey_release(struct audit_survey *survey);

/* Returns 0 if the survey has found a signer set in every shard, or else ERR_AGAIN. */
int audit_survey_check_heads(const struct audit_survey *survey, struct err *e);

/* Appends a trust file that pins those sets. `log_key` is the cluster's public log key, or NULL. */
void audit_survey_put_trust(struct buf *out, const struct audit_survey *survey,
			    const struct conf *conf, const uint8_t *log_key);

#endif
