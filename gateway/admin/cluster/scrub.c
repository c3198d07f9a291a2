/* Admin commands that detect and repair corruption: "scrub" checks local files, "verify"
 * compares a shard's replicas, and "repair" rebuilds the local replica. */
#include "base/alloc.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/scrub_node.h"
#include "gateway/admin/commands.h"

#include <stdlib.h>

static void respond(struct admin_req *r, int rv, const char *reason)
{
	if (!rv)
		admin_ok(r, NULL);
	else
		admin_fail(r,
			   rv == ERR_NOT_FOUND ? "not-found" :
			   rv == ERR_BUSY      ? "busy" :
						 "rejected",
			   "%s", reason);
}

static json_t *info_json(const struct node_scrub_info *si)
{
	json_t *o = json_pack("{s:b,s:b,s:I,s:I}", "pending", si->requested, "running", si->running,
			      "bytes", (json_int_t)si->bytes, "ms", (json_int_t)si->ms);

	json_object_set_new(o, "ended_s", json_integer((json_int_t)si->ended_s));
	admin_set_bool(o, "corrupt", si->corrupt);
	return o;
}

static json_t *scrub_json(struct node *n, uint32_t shard)
{
	struct node_scrub_info si;
	json_t *o;

	node_scrub_info(n, shard, &si);
	o = info_json(&si);
	json_object_set_new(o, "shard", json_integer((json_int_t)shard));
	json_object_set_new(o, "records", json_integer((json_int_t)si.records));
	json_object_set_new(o, "total_records", json_integer((json_int_t)si.total_records));
	return o;
}

static json_t *node_files_json(struct node *n)
{
	struct node_scrub_info si;
	const char *reason;
	bool repairing;
	json_t *o;

	node_scrub_files_info(n, &si, &reason, &repairing);
	o = info_json(&si);
	admin_set_string(o, "reason", reason);
	admin_set_bool(o, "repairing", repairing);
	return o;
}

/* When no shard is given, shards that cannot be scrubbed are skipped without an error. */
void admin_scrub(struct admin_req *r)
{
	bool single_shard = json_object_get(r->in, "shard") != NULL;
	bool node_files_only = json_is_true(json_object_get(r->in, "node"));
	bool status_only = json_is_true(json_object_get(r->in, "status"));
	uint32_t i = 0, end = node_files_only ? 0 : node_shard_count(r->env->node);
	struct err e = { 0 };
	json_t *list, *o;
	int rv;

	if (single_shard) {
		if (!admin_require_shard(r, &i))
			return;
		end = i + 1;
	}
	list = json_array();
	for (; i < end; i++) {
		rv = status_only ? 0 : node_scrub(r->env->node, i, &e);
		if (rv && single_shard) {
			json_decref(list);
			respond(r, rv, e.msg);
			return;
		}
		if (!rv)
			json_array_append_new(list, scrub_json(r->env->node, i));
	}
	o = json_pack("{s:o}", "shards", list);
	if (!single_shard && !status_only)
		node_scrub_files(r->env->node);
	if (!single_shard)
		json_object_set_new(o, "node", node_files_json(r->env->node));
	admin_ok(r, o);
}

void admin_repair(struct admin_req *r)
{
	const json_t *force = json_object_get(r->in, "force");
	struct err e = { 0 };
	uint32_t shard;

	if (!admin_require_shard(r, &shard))
		return;
	if (force && !json_is_boolean(force))
		admin_fail(r, "bad-request", "\"force\" must be true or false");
	else
		respond(r,
			json_is_true(force) ? node_trust_replica(r->env->node, shard, &e) :
					      node_repair(r->env->node, shard, &e),
			e.msg);
}

/* ---- Replica consistency check ----------------------------------------------------------- */

static json_t *node_ids_json(struct node_set nodes)
{
	json_t *list = json_array();

	FOREACH_NODE(id, &nodes)
		json_array_append_new(list, json_integer(id));
	return list;
}

static void on_verified(struct node_verify *v, int status, const struct consistency_result *res)
{
	struct admin_req *r = v->arg;
	json_t *o;

	r->cleanup = NULL;
	r->state = NULL;
	free(v);
	if (status) {
		admin_fail(r,
			   status == ERR_NOT_LEADER ? "no-leader" :
			   status == ERR_BUSY	    ? "busy" :
						      "unavailable",
			   "%s",
			   status == ERR_TIMEOUT ?
				   "the shard's leader did not respond, or its version does "
				   "not support consistency checks" :
				   err_text(status));
		return;
	}
	o = json_object();
	admin_set_uint(o, "index", res->index);
	json_object_set_new(o, "same", node_ids_json(res->same));
	json_object_set_new(o, "differ", node_ids_json(res->differ));
	json_object_set_new(o, "unreachable", node_ids_json(res->unresponsive));
	admin_set_bool(o, "diverged", res->diverged);
	admin_ok(r, o);
}

static void cancel_verify(struct admin_req *r)
{
	node_verify_cancel(r->env->node, r->state);
	free(r->state);
}

void admin_verify(struct admin_req *r)
{
	struct node_verify *v;
	uint32_t shard;

	if (!admin_require_shard(r, &shard))
		return;
	v = xcalloc(1, sizeof *v);
	v->cb = on_verified;
	v->arg = r;
	r->state = v;
	r->cleanup = cancel_verify;
	node_verify(r->env->node, shard, v);
}
