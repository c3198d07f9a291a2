/* Verbs about damage: what looks for it, what compares, what cures. */
#include "base/alloc.h"
#include "consensus/node_admin.h"
#include "gateway/admin/admin_impl.h"

#include <stdlib.h>

static bool want_shard(struct admin_req *r, uint32_t *shard)
{
	uint64_t n;

	if (!admin_want_num(r, "shard", 0, node_shards(r->env->node) - 1, &n))
		return false;
	*shard = (uint32_t)n;
	return true;
}

static void answer(struct admin_req *r, int rv, const char *why)
{
	if (!rv)
		admin_ok(r, NULL);
	else
		admin_fail(r,
			   rv == ERR_NOT_FOUND ? "not-found" :
			   rv == ERR_BUSY      ? "busy" :
						 "refused",
			   "%s", why);
}

static json_t *info_json(const struct node_scrub_info *si)
{
	json_t *o = json_pack("{s:b,s:b,s:I,s:I}", "waits", si->waits, "runs", si->runs, "bytes",
			      (json_int_t)si->bytes, "ms", (json_int_t)si->ms);

	json_object_set_new(o, "ended_s", json_integer((json_int_t)si->ended_s));
	json_object_set_new(o, "found", json_boolean(si->found));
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
	json_object_set_new(o, "of", json_integer((json_int_t)si.of));
	return o;
}

static json_t *own_json(struct node *n)
{
	struct node_scrub_info si;
	const char *why;
	bool renews;
	json_t *o;

	node_scrub_own_info(n, &si, &why, &renews);
	o = info_json(&si);
	json_object_set_new(o, "why", json_string(why));
	json_object_set_new(o, "renews", json_boolean(renews));
	return o;
}

/* Of all shards, those that cannot be read are passed over. */
void admin_scrub(struct admin_req *r)
{
	bool one = json_object_get(r->in, "shard") != NULL;
	bool own = json_is_true(json_object_get(r->in, "node"));
	bool look = json_is_true(json_object_get(r->in, "status"));
	uint32_t i = 0, end = own ? 0 : node_shards(r->env->node);
	struct err e = { 0 };
	json_t *list, *o;
	int rv;

	if (one) {
		if (!want_shard(r, &i))
			return;
		end = i + 1;
	}
	list = json_array();
	for (; i < end; i++) {
		rv = look ? 0 : node_scrub(r->env->node, i, &e);
		if (rv && one) {
			json_decref(list);
			answer(r, rv, e.msg);
			return;
		}
		if (!rv)
			json_array_append_new(list, scrub_json(r->env->node, i));
	}
	o = json_pack("{s:o}", "shards", list);
	if (!one && !look)
		node_scrub_own(r->env->node);
	if (!one)
		json_object_set_new(o, "node", own_json(r->env->node));
	admin_ok(r, o);
}

void admin_repair(struct admin_req *r)
{
	const json_t *force = json_object_get(r->in, "force");
	struct err e = { 0 };
	uint32_t shard;

	if (!want_shard(r, &shard))
		return;
	if (force && !json_is_boolean(force))
		admin_fail(r, "bad-request", "\"force\" must be true or false");
	else
		answer(r,
		       json_is_true(force) ? node_believe(r->env->node, shard, &e) :
					     node_repair(r->env->node, shard, &e),
		       e.msg);
}

/* ---- comparing ---------------------------------------------------------------------- */

static json_t *nodes_of(uint64_t bits)
{
	json_t *list = json_array();
	unsigned i;

	for (i = 1; i < NET_NODE_MAX; i++)
		if (bits >> i & 1)
			json_array_append_new(list, json_integer(i));
	return list;
}

static void verified(struct node_verify *v, int status, const struct compare_result *res)
{
	struct admin_req *r = v->arg;
	json_t *o;

	r->drop = NULL;
	r->aside = NULL;
	free(v);
	if (status) {
		admin_fail(r,
			   status == ERR_NOT_LEADER ? "no-leader" :
			   status == ERR_BUSY	    ? "busy" :
						      "unavailable",
			   "%s",
			   status == ERR_TIMEOUT ?
				   "the leader gives no answer, or is of an older version" :
				   err_text(status));
		return;
	}
	o = json_object();
	json_object_set_new(o, "index", json_integer((json_int_t)res->index));
	json_object_set_new(o, "same", nodes_of(res->same));
	json_object_set_new(o, "differ", nodes_of(res->differ));
	json_object_set_new(o, "silent", nodes_of(res->silent));
	json_object_set_new(o, "split", json_boolean(res->split));
	admin_ok(r, o);
}

static void verify_dropped(struct admin_req *r)
{
	node_verify_cancel(r->env->node, r->aside);
	free(r->aside);
}

void admin_verify(struct admin_req *r)
{
	struct node_verify *v;
	uint32_t shard;

	if (!want_shard(r, &shard))
		return;
	v = xcalloc(1, sizeof *v);
	v->cb = verified;
	v->arg = r;
	r->aside = v;
	r->drop = verify_dropped;
	node_verify(r->env->node, shard, v);
}
