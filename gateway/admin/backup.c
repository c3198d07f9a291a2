/* Admin commands for online backups. The client (tools/quipuctl/backup.c) copies the files
 * directly from the data directory.
 *
 *   backup        Describes the cluster.
 *   backup-index  Returns the log index that a shard's leader has applied.
 *   backup-shard  Pins a local snapshot that includes this index, and returns its manifest. The
 *                 client repeats the command until the response has "ready": true.
 *   backup-end    Unpins the snapshot. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "gateway/admin/admin_impl.h"

#include <string.h>

static bool require_shard(struct admin_req *r, uint32_t *shard)
{
	const json_t *v = json_object_get(r->in, "shard");
	json_int_t n = json_integer_value(v);

	if (!json_is_integer(v) || n < 0 || n >= node_shard_count(r->env->node)) {
		admin_fail(r, "bad-request", "\"shard\" must be a number below %u",
			   node_shard_count(r->env->node));
		return false;
	}
	*shard = (uint32_t)n;
	return true;
}

void admin_backup(struct admin_req *r)
{
	json_t *o = json_object(), *nodes = json_array();
	struct node_feature_info fi;
	struct node_info ni;
	uint8_t id[16];
	char hex[33];
	unsigned i;

	node_feature_info(r->env->node, &fi);
	node_info(r->env->node, &ni);
	conf_cluster_id(r->env->conf, id);
	hex_encode(hex, id, 16);
	json_object_set_new(o, "cluster", json_string(r->env->conf->node.cluster));
	json_object_set_new(o, "cluster_id", json_string(hex));
	admin_set_uint(o, "shards", node_shard_count(r->env->node));
	admin_set_uint(o, "level", fi.level);
	admin_set_uint(o, "epoch", fi.epoch);
	for (i = 0; i < ni.n_nodes; i++)
		json_array_append_new(nodes, json_integer((json_int_t)ni.nodes[i]));
	json_object_set_new(o, "nodes", nodes);
	admin_ok(r, o);
}

static void on_read_index(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status)
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:I,s:I}", "index", (json_int_t)res->n, "clock",
				      (json_int_t)res->lamport));
}

void admin_backup_index(struct admin_req *r)
{
	struct node_feature_info fi;
	struct router_call *c;
	uint32_t shard;
	uint64_t id = 1;

	node_feature_info(r->env->node, &fi);
	if (!require_shard(r, &shard))
		return;
	if (fi.level < 2) {
		admin_fail(r, "feature-level",
			   "cannot back up: the cluster needs feature level 2 (see "
			   "quipuctl feature status)");
		return;
	}
	c = admin_new_call(r, on_read_index);
	if (!c)
		return;
	/* Calls are routed by account ID, so find an ID that maps to the shard. */
	while (node_shard_of(r->env->node, id) != shard)
		id++;
	c->id = id;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_READ_INDEX;
	router_query(r->env->router, c);
}

void admin_backup_shard(struct admin_req *r)
{
	const json_t *v = json_object_get(r->in, "index");
	struct node_backup_info bi;
	struct buf text = BUF_INIT;
	struct err e = { 0 };
	json_t *o;
	uint32_t shard;
	int rv;

	if (!require_shard(r, &shard))
		return;
	if (!json_is_integer(v) || json_integer_value(v) < 1) {
		admin_fail(r, "bad-request",
			   "\"index\" must be the index that backup-index returned");
		return;
	}
	rv = node_backup(r->env->node, shard, (uint64_t)json_integer_value(v), &bi, &e);
	if (rv == ERR_AGAIN) {
		admin_ok(r, json_pack("{s:b}", "ready", 0));
		return;
	}
	if (rv) {
		admin_fail(r,
			   rv == ERR_NOT_FOUND	 ? "not-found" :
			   rv == ERR_UNAVAILABLE ? "unavailable" :
						   "rejected",
			   "%s", e.msg);
		return;
	}
	base64url_put(&text, bi.bytes, bi.len);
	o = json_pack("{s:b,s:s#}", "ready", 1, "manifest", (char *)text.data, (int)text.len);
	admin_set_uint(o, "generation", bi.generation);
	buf_release(&text);
	admin_ok(r, o);
}

void admin_backup_end(struct admin_req *r)
{
	uint32_t shard;

	if (!require_shard(r, &shard))
		return;
	node_backup_end(r->env->node, shard);
	metric_set(M_BACKUP_LAST, clock_wall_ms(r->env->clock) / 1000);
	admin_ok(r, NULL);
}
