/* Admin commands that grant, revoke and list auditor credentials (services/audit/auditors.h). */
#include "base/codec/hex.h"
#include "consensus/retention/retention.h"
#include "gateway/admin/commands.h"
#include "services/audit/auditors.h"

#include <string.h>

#define SECRET_BYTES 24 /* random; the secret is their hexadecimal form */

static bool require_name(struct admin_req *r, char out[AUDITOR_NAME_MAX + 1])
{
	const json_t *name = json_object_get(r->in, "name");

	if (!auditor_name_valid(json_string_value(name), json_string_length(name))) {
		admin_fail(r, "bad-request",
			   "\"name\" must be 1 to %d letters, digits or characters of \"-_.@\"",
			   AUDITOR_NAME_MAX);
		return false;
	}
	memcpy(out, json_string_value(name), json_string_length(name));
	return true;
}

static void release_response(struct admin_req *r)
{
	json_decref(r->state);
}

static void on_granted(void *arg, const struct auditor_grant_response *res)
{
	struct admin_req *r = arg;

	if (res->status == ST_EXISTS)
		admin_fail(r, "exists", "auditor \"%s\" already has a credential; revoke it first",
			   json_string_value(json_object_get(r->in, "name")));
	else if (res->status == ST_TOO_LARGE)
		admin_fail(r, "rejected", "cannot grant a credential: the limit is %d auditors",
			   AUDITORS_MAX);
	else if (!admin_failed(r, res->status))
		admin_ok(r, json_incref(r->state));
}

void admin_auditor_grant(struct admin_req *r)
{
	struct auditor_grant_request req = { 0 };
	struct auditor_credential *credential = &req.credential;
	uint64_t seconds = AUDITOR_LIFETIME_S;
	struct node_retention_info retention;
	uint8_t random[SECRET_BYTES];
	char secret[2 * SECRET_BYTES + 1];

	if (!require_name(r, credential->name) ||
	    (json_object_get(r->in, "seconds") &&
	     !admin_require_uint(r, "seconds", 1, AUDITOR_LIFETIME_MAX_S, &seconds)))
		return;
	rand_fill(r->env->rand, random, sizeof random);
	hex_encode(secret, random, sizeof random);
	sha256(secret, strlen(secret), credential->secret_hash);
	credential->granted_ms = clock_wall_ms(r->env->clock);
	credential->expires_ms = credential->granted_ms + seconds * 1000;
	credential->epoch = shard_client_epoch(r->env->router->shards);
	r->state = json_pack("{s:s,s:s,s:I}", "name", credential->name, "secret", secret,
			     "expires_s", (json_int_t)(credential->expires_ms / 1000));
	r->cleanup = release_response;
	node_retention_info(r->env->node, 0, &retention);
	if (retention.ttl_ms) /* this node has a replica of the shard */
		admin_set_uint(r->state, "minimum_retention_s", retention.minimum_ms / 1000);
	admin_call(r, 0, auditor_grant(&req, on_granted));
}

static void on_revoked(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	bool maybe_revoked = c->outcome_unknown; /* by an earlier attempt */

	if (!admin_finish_call(r, err, res))
		return;
	if (!res->status || (res->status == ST_NOT_FOUND && maybe_revoked))
		admin_ok(r, NULL);
	else if (res->status == ST_NOT_FOUND)
		admin_fail(r, "not-found", "auditor \"%s\" has no credential",
			   json_string_value(json_object_get(r->in, "name")));
	else
		admin_fail_status(r, res->status);
}

void admin_auditor_revoke(struct admin_req *r)
{
	struct auditor_revoke_request req = { 0 };

	if (require_name(r, req.name) && admin_call(r, 0, auditor_revoke(&req, NULL)))
		r->call->cb = on_revoked;
}

static json_t *credential_json(const struct admin_env *env, const struct auditor_credential *c)
{
	uint32_t epoch = shard_client_epoch(env->router->shards);
	const char *state = "active";

	if (!auditor_credential_active(c, clock_wall_ms(env->clock), epoch))
		state = c->epoch == epoch ? "expired" : "invalidated";
	return json_pack("{s:s,s:s,s:I,s:I}", "name", c->name, "state", state, "granted_s",
			 (json_int_t)(c->granted_ms / 1000), "expires_s",
			 (json_int_t)(c->expires_ms / 1000));
}

static void on_listed(void *arg, const struct auditor_list_response *res)
{
	struct admin_req *r = arg;
	struct auditor_table table;
	json_t *list;

	if (admin_failed(r, res->status))
		return;
	if (auditor_table_get(&table, res->credentials)) {
		admin_fail(r, "internal", "cannot list auditors: shard 0 sent an invalid response");
		return;
	}
	list = json_array();
	for (unsigned i = 0; i < table.count; i++)
		json_array_append_new(list, credential_json(r->env, &table.credentials[i]));
	admin_ok(r, json_pack("{s:o}", "auditors", list));
}

void admin_auditor_list(struct admin_req *r)
{
	admin_call(r, 0, auditor_list(NULL, on_listed));
}
