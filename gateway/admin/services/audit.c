/* Admin commands for the signed message log: its state, its public keys, and key rotation. */
#include "base/alloc.h"
#include "base/proto/keylog.h"
#include "consensus/cluster/feature.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "gateway/routing/audit_survey.h"

#include <stdlib.h>

static void free_survey(struct admin_req *r)
{
	audit_survey_release(r->state);
	free(r->state);
}

static void start_survey(struct admin_req *r, enum audit_survey_kind kind,
			 void (*done)(struct audit_survey *s))
{
	struct audit_survey *s;

	s = r->state = xmalloc(sizeof *s);
	r->cleanup = free_survey;
	*s = (struct audit_survey){ .router = r->env->router,
				    .kind = kind,
				    .needs_witnesses = r->env->conf->witness.quorum > 0,
				    .done = done,
				    .arg = r };
	audit_survey_start(s);
}

static uint64_t age_ms(uint64_t now_ms, uint64_t time_ms)
{
	return time_ms && time_ms < now_ms ? now_ms - time_ms : 0;
}

static void add_checkpoint(json_t *o, const struct audit_shard_state *state, uint64_t now_ms)
{
	json_t *cosigners = json_array();

	for (unsigned i = 0; i < state->signers.n; i++)
		if (state->cosigners >> i & 1)
			json_array_append_new(cosigners,
					      json_integer(state->signers.signer[i].node));
	admin_set_uint(o, "signed", state->signed_size);
	admin_set_uint(o, "age_ms", age_ms(now_ms, state->signed_s * 1000));
	admin_set_uint(o, "signers_version", state->signers.version);
	json_object_set_new(o, "cosigners", cosigners);
	if (state->has_witnessed)
		admin_set_uint(o, "witnessed", state->witnessed_size);
}

static void respond_with_status(struct audit_survey *s)
{
	struct admin_req *r = s->arg;
	const struct conf *conf = r->env->conf;
	uint64_t now_ms = clock_wall_ms(r->env->clock);
	json_t *shards = json_array();

	for (uint32_t i = 0; i < s->n_shards; i++) {
		const struct audit_shard_state *state = &s->shards[i];
		json_t *o = json_pack("{s:i,s:b}", "shard", (int)i, "available", state->responded);

		json_array_append_new(shards, o);
		if (!state->responded)
			continue;
		admin_set_uint(o, "start", state->start);
		admin_set_uint(o, "end", state->end);
		admin_set_uint(o, "lag_ms", age_ms(now_ms, state->pending_ms));
		if (state->has_head)
			add_checkpoint(o, state, now_ms);
	}
	admin_ok(r, json_pack("{s:I,s:I,s:o}", "checkpoint_ms",
			      (json_int_t)conf->audit.checkpoint_interval_ms, "witness_ms",
			      (json_int_t)(s->needs_witnesses ? conf->witness.interval_ms : 0),
			      "shards", shards));
}

void admin_audit_status(struct admin_req *r)
{
	start_survey(r, AUDIT_SURVEY_HEALTH, respond_with_status);
}

/* Fails the request unless the survey has found a signer set in every shard. */
static bool require_heads(struct audit_survey *s)
{
	struct err e = { 0 };

	if (!audit_survey_check_heads(s, &e))
		return true;
	admin_fail(s->arg, s->error ? "unavailable" : "not-signed", "%s", e.msg);
	return false;
}

static void respond_with_trust(struct audit_survey *s)
{
	struct admin_req *r = s->arg;
	struct buf text = BUF_INIT;

	if (!require_heads(s))
		return;
	audit_survey_put_trust(&text, s, r->env->conf, gateway_log_key(r->env->gateway)->public);
	admin_ok(r, json_pack("{s:s%}", "trust", (const char *)text.data, text.len));
	buf_release(&text);
}

void admin_audit_trust(struct admin_req *r)
{
	start_survey(r, AUDIT_SURVEY_TRUST, respond_with_trust);
}

static json_t *verifier_key_json(struct note_key key)
{
	struct buf text = BUF_INIT;
	json_t *o;

	note_key_put(&text, &key);
	o = json_stringn((const char *)text.data, text.len);
	buf_release(&text);
	return o;
}

static json_t *shard_keys_json(const struct msglog_signers *set, const uint8_t *log_key)
{
	json_t *nodes = json_array();
	char origin[NOTE_NAME_MAX];

	for (const struct msglog_signer *n = set->signer; n < set->signer + set->n; n++)
		json_array_append_new(nodes, verifier_key_json(msglog_node_key(set->id.cluster,
									       n->node, n->key)));
	msglog_origin(origin, &set->id);
	return json_pack("{s:i,s:s,s:o,s:o}", "shard", (int)set->id.shard, "origin", origin,
			 "node_keys", nodes, "log_key",
			 verifier_key_json(msglog_log_key(&set->id, log_key)));
}

static json_t *key_log_keys_json(const struct admin_req *r)
{
	struct keylog_head head = { .epoch = node_epoch(r->env->node) };
	struct note_key key;

	conf_cluster_id(r->env->conf, head.cluster);
	key = keylog_key(&head, NOTE_ED25519, gateway_log_key(r->env->gateway)->public);
	return json_pack("{s:s,s:o}", "origin", key.name, "log_key", verifier_key_json(key));
}

static void respond_with_keys(struct audit_survey *s)
{
	struct admin_req *r = s->arg;
	json_t *shards;

	if (!require_heads(s))
		return;
	shards = json_array();
	for (uint32_t i = 0; i < s->n_shards; i++)
		json_array_append_new(shards,
				      shard_keys_json(&s->shards[i].signers,
						      gateway_log_key(r->env->gateway)->public));
	admin_ok(r, json_pack("{s:o,s:o}", "shards", shards, "key_log", key_log_keys_json(r)));
}

void admin_audit_keys(struct admin_req *r)
{
	start_survey(r, AUDIT_SURVEY_TRUST, respond_with_keys);
}

void admin_audit_rotate_key(struct admin_req *r)
{
	struct err e = { 0 };

	if (r->env->rotate_audit_key(r->env->arg, &e))
		admin_fail(r, "rejected", "%s", e.msg);
	else
		admin_ok(r, NULL);
}
