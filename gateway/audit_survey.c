/* Queries all shards with a bounded number of calls in flight. Each call serves one shard after
 * another, until no shard is left. */
#include "gateway/audit_survey.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/conf.h"
#include "base/minmax.h"
#include "services/audit/audit.h"
#include "services/audit/witness.h"

#include <stdlib.h>
#include <string.h>

enum { PRIV_SLOT, PRIV_SHARD }; /* indexes in router_call.priv */

static void advance(struct audit_survey *s, unsigned slot);

static struct audit_shard_state *state_of(const struct router_call *c)
{
	const struct audit_survey *s = c->arg;

	return &s->shards[c->priv[PRIV_SHARD]];
}

static bool has_open_calls(const struct audit_survey *s)
{
	for (unsigned i = 0; i < AUDIT_SURVEY_CALLS_MAX; i++)
		if (s->calls[i])
			return true;
	return false;
}

static void fill_slots(struct audit_survey *s)
{
	s->next = 0;
	for (unsigned i = 0; i < AUDIT_SURVEY_CALLS_MAX; i++)
		advance(s, i);
}

static void finish_call(struct router_call *c, int err)
{
	struct audit_survey *s = c->arg;
	unsigned slot = (unsigned)c->priv[PRIV_SLOT];

	state_of(c)->responded = !err;
	if (!s->error)
		s->error = err;
	router_free(s->router, c);
	s->calls[slot] = NULL;
	advance(s, slot);
	if (s->kind == AUDIT_SURVEY_CUT && !s->closing && !has_open_calls(s)) {
		s->closing = true;
		fill_slots(s);
	}
	if (!has_open_calls(s))
		s->done(s);
}

static void on_closed(struct router_call *c, int err, const struct result *res)
{
	const struct audit_survey *s = c->arg;

	if (!err && res->status)
		err = ERR_UNAVAILABLE;
	if (!err) {
		state_of(c)->end = res->offset;
		state_of(c)->lamport = s->lamport;
	}
	finish_call(c, err);
}

static void on_unsigned_record(struct router_call *c, int err, const struct result *res)
{
	struct audit_page page;
	struct record record;

	if (!err && !res->status && !audit_page_get(&page, res->records, res->records_len, NULL) &&
	    audit_page_next(&page, &record) == 1)
		state_of(c)->unsigned_ms = record.time_ms;
	finish_call(c, err);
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

static int parse_head(struct audit_shard_state *state, const struct result *res, bool verify)
{
	struct audit_head head;
	struct note note;

	if (audit_head_get(&head, res->records, res->records_len, NULL) ||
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

static void on_state(struct router_call *c, int err, const struct result *res)
{
	struct audit_survey *s = c->arg;
	struct audit_shard_state *state = state_of(c);
	struct audit_request request = { .op = AUDIT_Q_RECORDS, .count = 1 };

	if (!err && res->status && res->status != ST_NOT_FOUND)
		err = ERR_UNAVAILABLE;
	if (!err && !res->status && s->kind >= AUDIT_SURVEY_TRUST)
		err = parse_head(state, res, s->kind == AUDIT_SURVEY_HEALTH);
	if (err) {
		finish_call(c, err);
		return;
	}
	state->start = res->inbox_oldest;
	state->end = res->offset;
	state->signed_size = res->n;
	state->lamport = res->lamport;
	s->lamport = max_u64(s->lamport, res->lamport);
	request.from = max_u64(state->start, state->signed_size);
	if (s->kind != AUDIT_SURVEY_HEALTH || request.from >= state->end) {
		finish_call(c, 0);
		return;
	}
	c->cb = on_unsigned_record;
	audit_query(&c->query, &request);
	router_query(s->router, c);
}

static void propose_close(struct audit_survey *s, struct router_call *c)
{
	struct buf bytes = BUF_INIT;

	audit_cmd_encode(&bytes, &(struct audit_cmd){ .op = AUDIT_CLOSE, .value = s->lamport });
	if (router_append_body(s->router, c, bytes.data, bytes.len)) {
		s->error = ERR_UNAVAILABLE;
		s->calls[c->priv[PRIV_SLOT]] = NULL;
		router_free(s->router, c);
	} else {
		c->cb = on_closed;
		c->cmd = (struct cmd){ .type = CMD_AUDIT,
				       .bytes = c->body.data,
				       .bytes_len = (uint32_t)c->body.len };
		router_propose(s->router, c); /* fails only for CMD_SEND */
	}
	buf_release(&bytes);
}

/* Starts the call for the next shard in a free slot. */
static void advance(struct audit_survey *s, unsigned slot)
{
	enum audit_query_op op = s->kind >= AUDIT_SURVEY_TRUST ? AUDIT_Q_HEAD : AUDIT_Q_BOUNDS;
	struct router_call *c;

	while (s->closing && s->next < s->n_shards && s->shards[s->next].lamport == s->lamport)
		s->next++;
	if (s->error || s->next == s->n_shards)
		return;
	c = s->calls[slot] = router_alloc(s->router);
	if (!c) {
		s->error = ERR_UNAVAILABLE;
		return;
	}
	c->id = router_shard_key(s->router, s->next);
	c->client = s->client;
	c->arg = s;
	c->priv[PRIV_SLOT] = slot;
	c->priv[PRIV_SHARD] = s->next++;
	if (s->closing) {
		propose_close(s, c);
		return;
	}
	c->cb = on_state;
	audit_query(&c->query, &(struct audit_request){ .op = op });
	router_query(s->router, c);
}

bool audit_survey_start(struct audit_survey *s)
{
	s->n_shards = shard_client_shard_count(s->router->shards);
	s->shards = xcalloc(s->n_shards, sizeof *s->shards);
	fill_slots(s);
	return has_open_calls(s);
}

void audit_survey_release(struct audit_survey *s)
{
	for (unsigned i = 0; i < AUDIT_SURVEY_CALLS_MAX; i++) {
		if (s->calls[i])
			router_cancel(s->router, s->calls[i]);
		s->calls[i] = NULL;
	}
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

	AZ(witness_config_parse(&witnesses, conf, NULL)); /* checked by witness_client_start() */
	conf_cluster_id(conf, trust.cluster);
	trust.has_log_key = log_key != NULL;
	if (log_key)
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
