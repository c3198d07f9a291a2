/* Admin commands that show and raise the feature level: the cluster-wide version that enables
 * new formats once all nodes support them (consensus/cluster/feature.h). */
#include "base/assert.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_info.h"
#include "gateway/admin/commands.h"

#include <inttypes.h>
#include <string.h>

void admin_feature(struct admin_req *r)
{
	json_t *o = json_object(), *list = json_array();
	struct node_feature_info fi;
	struct node_info ni;
	uint64_t id;

	node_feature_info(r->env->node, &fi);
	node_info(r->env->node, &ni);
	admin_set_uint(o, "level", fi.level);
	admin_set_uint(o, "max", fi.max);
	admin_set_uint(o, "supported", fi.possible);
	admin_set_bool(o, "auto", fi.automatic);
	admin_set_uint(o, "epoch", fi.epoch);
	for (id = 1; id < NODE_ID_LIMIT; id++) {
		uint32_t max = id == ni.id ? fi.max : fi.peer_max[id];
		json_t *n;

		if (!max && !node_set_has(&fi.lacking, id))
			continue;
		n = json_object();
		admin_set_uint(n, "id", id);
		admin_set_uint(n, "max", max);
		admin_set_bool(n, "blocking", node_set_has(&fi.lacking, id));
		json_array_append_new(list, n);
	}
	json_object_set_new(o, "nodes", list);
	admin_ok(r, o);
}

static void on_level_raised(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && res->status != ST_EXISTS) {
		admin_fail_status(r, res->status);
		return;
	}
	admin_ok(r, json_pack("{s:O}", "level", json_object_get(r->in, "level")));
}

void admin_feature_raise(struct admin_req *r)
{
	const json_t *v = json_object_get(r->in, "level");
	json_int_t target = json_integer_value(v);
	struct node_feature_info fi;
	struct router_call *c;

	node_feature_info(r->env->node, &fi);
	if (!json_is_integer(v) || target < 1 || target > FEATURE_LEVEL_MAX) {
		admin_fail(r, "bad-request", "\"level\" must be a number from 1 to %u",
			   FEATURE_LEVEL_MAX);
		return;
	}
	if (target <= fi.level) {
		admin_ok(r, json_pack("{s:I}", "level", (json_int_t)fi.level));
		return;
	}
	/* Every node must have reported support: a node that is down might restart with an
	 * older version. */
	if (target > fi.possible) {
		admin_fail(r, "feature-level",
			   "cannot raise the feature level to %" PRIu64
			   ": the highest level that all nodes and workers are known to support is "
			   "%u",
			   (uint64_t)target, fi.possible);
		return;
	}
	c = admin_new_call(r, on_level_raised);
	if (c)
		router_propose_system(
			c, 0,
			&(struct system_cmd){ SYSTEM_CMD_FEATURE, .level = (uint32_t)target });
}
