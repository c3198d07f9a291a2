/* Admin commands for the signed message log: its state, its public keys, and key rotation. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "base/proto/keylog.h"
#include "consensus/cluster/feature.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "gateway/routing/audit_survey.h"
#include "services/keys/keys.h"
#include "services/witness/witness.h"

#include <stdlib.h>

/* The state of a request. */
struct audit_request {
	struct audit_survey survey;
	uint64_t witnessed;   /* size of the key log's cosigned tree */
	uint64_t cosigned_ms; /* Unix time of its oldest cosignature, or 0 if there is none */
};

static void free_survey(struct admin_req *r)
{
	struct audit_request *a = r->state;

	audit_survey_release(&a->survey);
	free(a);
}

static void start_survey(struct admin_req *r, enum audit_survey_kind kind,
			 void (*done)(struct audit_survey *s))
{
	struct audit_request *a = xcalloc(1, sizeof *a);
	struct audit_survey *s = &a->survey;

	r->state = a;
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

/* Takes over `key_log`, which is NULL if shard 0 is unavailable. */
static void respond_with_status(struct admin_req *r, json_t *key_log)
{
	const struct audit_survey *s = &((struct audit_request *)r->state)->survey;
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
		json_object_set_new(o, "renewing", json_boolean(state->renewing));
		admin_set_uint(o, "lag_ms", age_ms(now_ms, state->pending_ms));
		if (state->has_head)
			add_checkpoint(o, state, now_ms);
	}
	admin_ok(r, json_pack("{s:I,s:I,s:o,s:o*}", "checkpoint_ms",
			      (json_int_t)conf->audit.checkpoint_interval_ms, "witness_ms",
			      (json_int_t)(s->needs_witnesses ? conf->witness.interval_ms : 0),
			      "shards", shards, "key_log", key_log));
}

/* The entries start with the oldest one that lacks cosignatures. */
static void on_key_log_entries(void *arg, const struct keys_log_entries_response *res)
{
	struct admin_req *r = arg;
	const struct audit_request *a = r->state;
	const struct keylog_entry *oldest = (const void *)res->entries.data;
	uint64_t now_ms = clock_wall_ms(r->env->clock);
	json_t *o;

	if (res->status) {
		respond_with_status(r, NULL);
		return;
	}
	o = json_pack("{s:I}", "size", (json_int_t)res->size);
	if (*r->env->conf->witness.servers) {
		admin_set_uint(o, "witnessed", a->witnessed);
		admin_set_uint(o, "lag_ms",
			       res->entries.len ? age_ms(now_ms, get_be64(oldest->record.time_ms)) :
						  0);
	}
	if (a->cosigned_ms)
		admin_set_uint(o, "age_ms", age_ms(now_ms, a->cosigned_ms));
	respond_with_status(r, o);
}

static uint64_t oldest_cosignature_ms(const struct conf *conf, struct bytes checkpoint)
{
	struct witness_config witnesses;
	uint64_t time_s, oldest_s = 0;
	struct note note;

	if (witness_config_parse(&witnesses, conf, NULL) ||
	    note_parse(&note, checkpoint.data, checkpoint.len, NULL))
		return 0;
	for (unsigned i = 0; i < witnesses.n; i++)
		if (!note_verify(&note, &witnesses.witness[i].key, &time_s))
			oldest_s = oldest_s ? min_u64(oldest_s, time_s) : time_s;
	return oldest_s * 1000;
}

static void on_key_log_tree(void *arg, const struct keys_log_get_tree_response *res)
{
	struct keys_log_entries_request req = { 0 };
	struct admin_req *r = arg;
	struct audit_request *a = r->state;

	if (res->status && res->status != ST_WRONG_STATE) {
		respond_with_status(r, NULL);
		return;
	}
	if (!res->status) {
		req.from = a->witnessed = res->tree.size;
		a->cosigned_ms = oldest_cosignature_ms(r->env->conf, res->tree.checkpoint);
	}
	admin_call(r, KEYLOG_SHARD, keys_log_entries(&req, on_key_log_entries));
}

static void query_key_log(struct audit_survey *s)
{
	struct keys_log_get_tree_request req = { .witnessed = true };

	if (s->n_shards && s->shards[KEYLOG_SHARD].responded)
		admin_call(s->arg, KEYLOG_SHARD, keys_log_get_tree(&req, on_key_log_tree));
	else
		respond_with_status(s->arg, NULL);
}

void admin_audit_status(struct admin_req *r)
{
	start_survey(r, AUDIT_SURVEY_HEALTH, query_key_log);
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

static void respond_with_cut(struct audit_survey *s)
{
	struct admin_req *r = s->arg;
	struct buf text = BUF_INIT;

	if (s->error) {
		admin_fail(r, "unavailable", "cannot take a signed cut: a shard is unavailable");
		return;
	}
	audit_survey_put_cut(&text, s, r->env->conf, gateway_log_key(r->env->gateway));
	admin_ok(r, json_pack("{s:s%}", "cut", (const char *)text.data, text.len));
	buf_release(&text);
}

void admin_audit_cut(struct admin_req *r)
{
	start_survey(r, AUDIT_SURVEY_SIGNED_CUT, respond_with_cut);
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
