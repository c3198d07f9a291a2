/* Admin commands for the local process: certificate expiry, reloading and latency histograms. */
#include "base/alloc.h"
#include "base/metric.h"
#include "gateway/admin/admin_impl.h"
#include "consensus/cluster/workers.h"
#include "consensus/transport/peer.h"

#include <stdlib.h>

static json_t *cert_expiry_json(const struct admin_env *env)
{
	int64_t peer_s = env->net ? transport_cert_expires(env->net) : 0;

	return json_pack("{s:I,s:I}", "peer_expires", (json_int_t)(peer_s > 0 ? peer_s : 0),
			 "gateway_expires", (json_int_t)gateway_info(env->gateway).cert_expires_s);
}

void admin_certs(struct admin_req *r)
{
	json_t *o = cert_expiry_json(r->env);

	json_object_set_new(o, "now",
			    json_integer((json_int_t)(clock_wall_ms(r->env->clock) / 1000)));
	admin_ok(r, o);
}

void admin_reload(struct admin_req *r)
{
	struct err e = { 0 };

	if (r->env->reload(r->env->arg, &e))
		admin_fail(r, "rejected", "%s", e.msg);
	else
		admin_ok(r, cert_expiry_json(r->env));
}

static json_t *buckets_json(const struct hist *h)
{
	json_t *list = json_array();
	unsigned i;

	for (i = 0; i < HIST_BUCKETS; i++)
		if (h->buckets[i])
			json_array_append_new(
				list, json_pack("[i,I]", (int)i, (json_int_t)h->buckets[i]));
	return list;
}

/* admin_histograms() selects one of these functions by pasting the kind from base/metric.tbl. */
static void hist_COUNTER(json_t *o, const char *name, enum metric m)
{
	(void)o;
	(void)name;
	(void)m;
}
#define hist_GAUGE hist_COUNTER

static void hist_HISTOGRAM(json_t *o, const char *name, enum metric m)
{
	/* Work on a copy, because another thread may be recording values (see base/hist.h). */
	struct hist *h = xcalloc(1, sizeof *h);

	metric_hist(m, h);
	json_object_set_new(
		o, name,
		json_pack("{s:I,s:o}", "count", (json_int_t)h->count, "cells", buckets_json(h)));
	free(h);
}

/* The counts are cumulative since startup. A client subtracts two responses to get an interval. */
void admin_histograms(struct admin_req *r)
{
	json_t *o = json_object();

#define X(kind, id, name, help, label) \
	if (!label[0])                 \
		hist_##kind(o, name, id);
#include "base/metric.tbl"
#undef X
	admin_ok(r, json_pack("{s:o}", "histograms", o));
}

void admin_workers(struct admin_req *r)
{
	json_t *list = json_array();
	struct peer_stats st;

	for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++) {
		const struct worker_info *info = worker_get(r->env->node, peer);
		char name[64] = "", roles[101] = "", version[32] = "";

		if (!info || transport_stats(r->env->net, peer, &st))
			continue;
		/* tools/quipud/main.c composes the description. */
		sscanf(info->description, "%31s %63s %100[^\n]", version, name, roles);
		json_array_append_new(
			list,
			json_pack("{s:s,s:s,s:s,s:s,s:I,s:I}", "name", name, "roles", roles,
				  "version", version, "address", st.address, "feature_max",
				  (json_int_t)info->feature_max, "connected_s",
				  (json_int_t)((clock_ms(r->env->clock) - info->connected_ms) /
					       1000)));
	}
	admin_ok(r, json_pack("{s:o}", "workers", list));
}
