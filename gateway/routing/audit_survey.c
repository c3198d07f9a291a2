/* Reads the state of the signed message log for the audit API and the admin commands. Such a survey
 * is a batch of queries to all shards. For a cut or a health check, a second batch follows to the
 * shards that are behind, and for a signed cut to all. Both kinds of cut end with a check that no
 * shard has been added. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "gateway/routing/audit_survey.h"
#include "services/audit/audit.h"
#include "services/audit/cut.h"
#include "services/witness/witness.h"

#include <stdlib.h>
#include <string.h>

static struct audit_survey *survey_of(struct shard_batch *batch)
{
	return container_of(batch, struct audit_survey, batch);
}

static void record_outcome(struct audit_survey *s, int status)
{
	s->shards[s->batch.shard].responded = !status;
	if (!s->error)
		s->error = status > 0 ? ERR_UNAVAILABLE : status;
}

static void finish(struct shard_batch *batch)
{
	survey_of(batch)->done(survey_of(batch));
}

static void on_closed(void *batch, const struct audit_raise_clock_response *res)
{
	struct audit_survey *s = survey_of(batch);

	record_outcome(s, res->status);
	if (!res->status) {
		s->shards[s->batch.shard].end = res->end;
		s->shards[s->batch.shard].lamport = s->lamport;
	}
}

static void close_shard(struct shard_batch *batch, uint32_t shard)
{
	const struct audit_survey *s = survey_of(batch);
	struct audit_raise_clock_request req = { s->lamport };

	if (shard < s->n_shards && s->shards[shard].lamport != s->lamport)
		shard_batch_call(batch, audit_raise_clock(&req, on_closed));
}

static void renew_checkpoint(struct shard_batch *batch, uint32_t shard)
{
	if (shard < survey_of(batch)->n_shards)
		shard_batch_call(batch, audit_renew_checkpoint(NULL, NULL));
}

static void on_renewal(struct shard_batch *batch, int status)
{
	record_outcome(survey_of(batch), status);
}

static void on_count(void *batch, const struct audit_read_bounds_response *res)
{
	struct audit_survey *s = survey_of(batch);

	record_outcome(s, res->log.shard_count > s->n_shards ? ERR_UNAVAILABLE : res->status);
}

static void read_count(struct shard_batch *batch, uint32_t shard)
{
	if (shard == 0)
		shard_batch_call(batch, audit_read_bounds(NULL, on_count));
}

/* A shard that the survey has missed could hold messages before the cut. One that is added after
 * this check takes its clock from a shard that has been closed. */
static void check_shard_count(struct shard_batch *batch)
{
	static const struct shard_batch_ops ops = { read_count, .done = finish };

	shard_batch_start(batch, &ops, survey_of(batch)->router);
}

static void on_pending_record(void *batch, const struct audit_read_records_response *res)
{
	struct audit_survey *s = survey_of(batch);
	struct audit_page page;
	struct record record;

	if (!res->status && !audit_page_get(&page, res->page.data, res->page.len, NULL) &&
	    audit_page_next(&page, &record) == 1)
		s->shards[s->batch.shard].pending_ms = record.time_ms;
}

static void read_pending_record(struct shard_batch *batch, uint32_t shard)
{
	const struct audit_survey *s = survey_of(batch);
	struct audit_read_records_request req = { .count = 1 };
	const struct audit_shard_state *state;

	if (shard >= s->n_shards)
		return;
	state = &s->shards[shard];
	req.from = max_u64(state->start,
			   s->needs_witnesses ? state->witnessed_size : state->signed_size);
	if (state->responded && req.from < state->end)
		shard_batch_call(batch, audit_read_records(&req, on_pending_record));
}

static void start_second_batch(struct shard_batch *batch)
{
	static const struct shard_batch_ops cut = { close_shard, .done = check_shard_count };
	static const struct shard_batch_ops renew = { renew_checkpoint, on_renewal,
						      check_shard_count };
	static const struct shard_batch_ops health = { read_pending_record, .done = finish };
	struct audit_survey *s = survey_of(batch);

	if (s->kind == AUDIT_SURVEY_CUT && !s->error)
		shard_batch_start(batch, &cut, s->router);
	else if (s->kind == AUDIT_SURVEY_SIGNED_CUT && !s->error)
		shard_batch_start(batch, &renew, s->router);
	else if (s->kind == AUDIT_SURVEY_HEALTH)
		shard_batch_start(batch, &health, s->router);
	else
		finish(batch);
}

static void find_cosigners(struct audit_shard_state *state, const struct note *checkpoint)
{
	const struct msglog_signers *set = &state->signers;

	for (unsigned i = 0; i < set->n; i++) {
		const struct msglog_signer *signer = &set->signer[i];
		struct note_key key = msglog_node_key(set->id.cluster, signer->node, signer->key);
		uint64_t time_s;

		if (note_verify(checkpoint, &key, &time_s))
			continue;
		state->signed_s = state->cosigners ? min_u64(state->signed_s, time_s) : time_s;
		state->cosigners |= 1u << i;
	}
}

static int parse_head(struct audit_shard_state *state, struct bytes encoded, bool verify)
{
	struct audit_head head;
	struct note note;

	if (audit_head_get(&head, encoded.data, encoded.len, NULL) ||
	    msglog_signers_parse(&state->signers, head.signers.p, cursor_left(&head.signers),
				 NULL) ||
	    note_parse(&note, head.checkpoint.p, cursor_left(&head.checkpoint), NULL))
		return ERR_FORMAT;
	state->has_head = true;
	if (verify)
		find_cosigners(state, &note);
	state->has_witnessed = !note_parse(&note, head.witnessed.p, cursor_left(&head.witnessed),
					   NULL);
	state->witnessed_size = state->has_witnessed ? note.size : 0;
	return 0;
}

static void record_bounds(struct audit_survey *s, int status, const struct audit_bounds *log)
{
	struct audit_shard_state *state = &s->shards[s->batch.shard];

	/* This gateway has yet to learn of an added shard. */
	if (log->shard_count > s->n_shards && s->kind != AUDIT_SURVEY_HEALTH)
		status = ERR_UNAVAILABLE;
	record_outcome(s, status);
	if (status)
		return;
	state->start = log->start;
	state->end = log->end;
	state->signed_size = log->signed_size;
	state->lamport = log->lamport;
	state->renewing = log->renewing;
	s->lamport = max_u64(s->lamport, log->lamport);
}

static void on_bounds(void *batch, const struct audit_read_bounds_response *res)
{
	record_bounds(survey_of(batch), res->status, &res->log);
}

static void on_root(void *batch, const struct audit_read_root_response *res)
{
	struct audit_survey *s = survey_of(batch);

	record_bounds(s, res->status, &res->log);
	memcpy(s->shards[s->batch.shard].root, res->root, SHA256_LEN);
}

static void on_head(void *batch, const struct audit_read_head_response *res)
{
	struct audit_survey *s = survey_of(batch);
	int status = res->status;

	if (!status)
		status = parse_head(&s->shards[s->batch.shard], res->head,
				    s->kind == AUDIT_SURVEY_HEALTH);
	record_bounds(s, status == ST_NOT_FOUND ? ST_OK : status, &res->log);
}

static void read_state(struct shard_batch *batch, uint32_t shard)
{
	const struct audit_survey *s = survey_of(batch);

	(void)shard;
	if (s->kind == AUDIT_SURVEY_TRUST || s->kind == AUDIT_SURVEY_HEALTH)
		shard_batch_call(batch, audit_read_head(NULL, on_head));
	else if (s->kind == AUDIT_SURVEY_SIGNED_CUT)
		shard_batch_call(batch, audit_read_root(NULL, on_root));
	else
		shard_batch_call(batch, audit_read_bounds(NULL, on_bounds));
}

void audit_survey_start(struct audit_survey *s)
{
	static const struct shard_batch_ops ops = { read_state, .done = start_second_batch };

	s->started_ms = clock_wall_ms(s->router->clock);
	s->n_shards = shard_client_shard_count(s->router->shards);
	s->shards = xcalloc(s->n_shards, sizeof *s->shards);
	shard_batch_start(&s->batch, &ops, s->router);
}

void audit_survey_release(struct audit_survey *s)
{
	shard_batch_cancel(&s->batch);
	free(s->shards);
	s->shards = NULL;
}

int audit_survey_check_heads(const struct audit_survey *s, struct err *e)
{
	for (uint32_t i = 0; i < s->n_shards; i++)
		if (!s->shards[i].responded || !s->shards[i].has_head)
			return err_set(e, ERR_AGAIN, "cannot read the signer sets: shard %u %s", i,
				       s->shards[i].responded ? "has no signed checkpoint yet" :
								"did not respond");
	return 0;
}

void audit_survey_put_trust(struct buf *out, const struct audit_survey *s, const struct conf *conf,
			    const uint8_t *log_key)
{
	struct msglog_trust trust = { .shards = s->n_shards, .quorum = MSGLOG_SIGNERS_MAX };
	struct witness_config witnesses;

	AZ(witness_config_parse(&witnesses, conf, NULL)); /* checked at startup */
	conf_cluster_id(conf, trust.cluster);
	trust.has_log_key = true;
	memcpy(trust.log_key, log_key, sizeof trust.log_key);
	trust.pins = xcalloc(s->n_shards, sizeof *trust.pins);
	for (uint32_t i = 0; i < s->n_shards; i++) {
		const struct msglog_signers *set = &s->shards[i].signers;

		trust.pins[i].version = set->version;
		memcpy(trust.pins[i].hash, set->hash, sizeof set->hash);
		trust.quorum = (unsigned)min_u64(trust.quorum, set->n / 2 + 1);
	}
	trust.n_witnesses = witnesses.n;
	trust.witness_quorum = (unsigned)conf->witness.quorum;
	for (unsigned i = 0; i < witnesses.n; i++)
		trust.witnesses[i] = witnesses.witness[i].key;
	msglog_trust_put(out, &trust);
	msglog_trust_release(&trust);
}

void audit_survey_put_cut(struct buf *out, const struct audit_survey *s, const struct conf *conf,
			  const struct sign_key *log_key)
{
	struct audit_cut cut = { .epoch = shard_client_epoch(s->router->shards),
				 .time_s = s->started_ms / 1000,
				 .n_shards = s->n_shards,
				 .shards = xcalloc(s->n_shards, sizeof *cut.shards) };

	conf_cluster_id(conf, cut.cluster);
	for (uint32_t i = 0; i < s->n_shards; i++) {
		cut.shards[i].size = s->shards[i].end;
		memcpy(cut.shards[i].root, s->shards[i].root, SHA256_LEN);
	}
	audit_cut_put(out, &cut, log_key);
	audit_cut_release(&cut);
}
