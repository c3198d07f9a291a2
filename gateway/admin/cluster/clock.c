/* Admin commands for the cluster time (consensus/cluster/time_sync.h). A node that distrusts its
 * clock suspends the expiry of records. "clock" shows this state, and "clock-accept" confirms
 * the time, so that expiry resumes. */
#include "consensus/cluster/time_sync.h"
#include "gateway/admin/cluster/clock.h"
#include "gateway/admin/commands.h"

json_t *admin_clock_status(struct node *node)
{
	struct node_time_info t;

	node_time_info(node, &t);
	return json_pack("{s:I,s:I,s:I,s:I,s:s,s:b,s:s}", "system_ms", (json_int_t)t.system_ms,
			 "cluster_ms", (json_int_t)t.cluster_ms, "expiry_ms",
			 (json_int_t)t.expiry_ms, "skew_ms", (json_int_t)t.skew_ms, "source",
			 t.has_majority ? "majority" :
			 t.has_peers	? "no-majority" :
					  "single-node",
			 "suspended", t.suspension != NULL, "reason",
			 t.suspension ? t.suspension : "");
}

void admin_clock(struct admin_req *r)
{
	admin_ok(r, admin_clock_status(r->env->node));
}

void admin_clock_accept(struct admin_req *r)
{
	struct err e = { 0 };

	if (node_time_accept(r->env->node, &e))
		admin_fail(r, "bad-request", "%s", e.msg);
	else
		admin_clock(r);
}
