/* Admin commands for this node's status, shards, settings and statistics, and for transferring
 * leadership and stopping the node. */
#include "base/codec/hex.h"
#include "base/server/metric.h"
#include "base/version.h"
#include "consensus/health/link_health.h"
#include "consensus/health/node_health.h"
#include "consensus/node_info.h"
#include "consensus/placement/membership_change.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/transport/peer.h"
#include "gateway/admin/cluster/clock.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "gateway/routing/key_check.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* Adds the number of peers that reject this node's disk ID, and the peers whose disk IDs this
 * node rejects. */
static void add_disk_rejections(const struct admin_env *env, json_t *o)
{
	json_t *list = json_array();
	struct peer_stats st;
	char reason[160] = "";
	unsigned rejected_by, i;

	rejected_by = env->net ? transport_disk_rejections(env->net, reason) : 0;
	admin_set_uint(o, "by", rejected_by);
	if (rejected_by)
		admin_set_string(o, "reason", reason);
	for (i = 1; env->net && i < NODE_ID_LIMIT; i++)
		if (transport_stats(env->net, i, &st) == 0 && st.rejected_locally)
			json_array_append_new(list, json_integer(i));
	if (json_array_size(list))
		json_object_set(o, "peers", list);
	json_decref(list);
}

/* Adds the details of an unsafe recovery, if this node has been through one. */
static void add_recovery_status(const struct admin_env *env, json_t *o)
{
	const struct recovery_marker *rec = node_recovery_marker(env->node);
	json_t *info;
	char dead[256] = "";
	unsigned id;

	if (!rec->phase)
		return;
	for (id = 1; id < NODE_ID_LIMIT; id++)
		if (node_set_has(&rec->dead, id))
			snprintf(dead + strlen(dead), sizeof dead - strlen(dead), "%s%u",
				 *dead ? "," : "", id);
	info = json_object();
	admin_set_uint(info, "epoch", rec->epoch);
	admin_set_string(info, "dead", dead);
	admin_set_uint(info, "shards", shard_bitmap_count(rec->kept));
	admin_set_uint(info, "discarded", shard_bitmap_count(rec->discarded));
	admin_set_uint(info, "time_ms", rec->time_ms);
	admin_set_bool(info, "acknowledged", rec->phase == RECOVERY_ACKNOWLEDGED);
	json_object_set_new(o, "recovered", info);
}

void admin_recovery_acknowledge(struct admin_req *r)
{
	struct err e = { 0 };

	if (node_acknowledge_recovery(r->env->node, &e))
		admin_fail(r, e.code == ERR_NOT_FOUND ? "not-found" : "unavailable", "%s", e.msg);
	else
		admin_ok(r, NULL);
}

static void add_wrong_key(const struct admin_env *env, json_t *o)
{
	struct wrong_key key = key_check_wrong_key(gateway_key_check(env->gateway));

	if (key.file)
		json_object_set_new(
			o, "wrong_key",
			json_pack("{s:s,s:o}", "file", key.file, "key_id", admin_id_json(key.id)));
}

static void add_reversion(const struct admin_env *env, json_t *o)
{
	struct reversion_status status = reversion_status(env->node);

	admin_set_bool(o, "conflict_undecided", conflict_is_undecided(env->node));
	admin_set_bool(o, "conflicts", conflict_files_exist(env->node));
	if (status.found_by)
		json_object_set_new(
			o, "reverted",
			json_pack("{s:I,s:I,s:i}", "by", (json_int_t)status.found_by, "age_s",
				  (json_int_t)(node_now_ms(env->node) - status.found_ms) / 1000,
				  "kept", (int)status.kept));
}

void admin_status(struct admin_req *r)
{
	const struct admin_env *env = r->env;
	struct node_info ni;
	json_t *o = json_object(), *journal = json_object(), *disk = json_object();
	json_t *rejected = json_object();
	struct gateway_info gi = gateway_info(env->gateway);

	node_info(env->node, &ni);
	admin_set_uint(o, "id", ni.id);
	admin_set_string(o, "version", QUIPU_VERSION);
	admin_set_string(o, "roles", env->conf->node.roles);
	admin_set_uint(o, "uptime_s", gi.uptime_s);
	admin_set_uint(o, "now_ms", clock_wall_ms(&clock_real));
	json_object_set_new(o, "clock", admin_clock_status(env->node));
	admin_set_bool(o, "ready", env->is_ready(env->arg));
	admin_set_bool(o, "draining", env->is_stopping(env->arg));
	admin_set_uint(o, "shards", ni.shards);
	admin_set_uint(o, "present", ni.present);
	admin_set_uint(o, "led", ni.led);
	admin_set_uint(o, "faulty", ni.faulty);
	admin_set_uint(o, "calls", ni.calls);
	admin_set_uint(o, "subs", ni.subs);
	admin_set_uint(o, "sessions", gi.sessions);
	admin_set_uint(o, "stuck_loops", gi.stuck_loops);
	admin_set_uint(o, "http", gi.http_connections);
	admin_set_uint(o, "sends_open", env->router->n_open);
	admin_set_string(o, "listen", gi.address);
	admin_set_string(disk, "level", disk_pressure_name(ni.disk_pressure));
	admin_set_uint(disk, "free_bytes", ni.disk_free);
	admin_set_uint(disk, "size_bytes", ni.disk_total);
	json_object_set_new(o, "disk", disk);
	add_disk_rejections(env, rejected);
	json_object_set_new(o, "disk_rejected", rejected);
	if (node_config(env->node)->meta.restore_id)
		json_object_set_new(o, "restore_id",
				    admin_id_json(node_config(env->node)->meta.restore_id));
	add_recovery_status(env, o);
	add_reversion(env, o);
	add_wrong_key(env, o);
	admin_set_uint(journal, "batches", ni.journal.batches);
	admin_set_uint(journal, "requests", ni.journal.requests);
	admin_set_uint(journal, "entries", ni.journal.entries);
	admin_set_uint(journal, "bytes", ni.journal.bytes);
	admin_set_uint(journal, "syncs", ni.journal.syncs);
	admin_set_uint(journal, "sync_us_last", ni.journal.sync_us_last);
	admin_set_uint(journal, "files", ni.journal.files);
	admin_set_uint(journal, "files_used", ni.journal.files_used);
	admin_set_uint(journal, "queued_bytes", ni.journal.queued_bytes);
	admin_set_uint(journal, "torn_tails", ni.journal.torn_tails);
	json_object_set_new(o, "journal", journal);
	admin_ok(r, o);
}

static void add_health(json_t *o, const struct node *n, uint64_t id)
{
	const struct health_report *report = health_get(n, id);
	json_t *delays;

	admin_set_string(o, "link",
			 link_is_cut(n, id) ? "cut" : link_state_name(link_get(n, node_id(n), id)));
	admin_set_bool(o, "stuck", link_peer_is_stuck(n, id));
	if (!report)
		return;
	admin_set_string(o, "health", health_cause_name(report->cause));
	delays = json_object();
	for (enum health_cause cause = 0; cause < HEALTH_OK; cause++)
		admin_set_uint(delays, health_cause_name(cause), report->delay_us[cause] / 1000);
	json_object_set_new(o, "delay_ms", delays);
}

static void add_duplicate(json_t *o, const struct admin_env *env, uint64_t id)
{
	struct peer_stats stats;

	if (env->net && !transport_stats(env->net, id, &stats) && stats.up && stats.duplicate_ms &&
	    node_now_ms(env->node) < stats.duplicate_ms + 3 * PEER_RETRY_MAX_MS)
		admin_set_string(o, "duplicate", stats.duplicate_address);
}

void admin_nodes(struct admin_req *r)
{
	struct node_info ni;
	json_t *list = json_array();
	unsigned i;

	node_info(r->env->node, &ni);
	for (i = 0; i < ni.n_nodes; i++) {
		json_t *o = json_object();

		admin_set_uint(o, "id", ni.nodes[i]);
		admin_set_bool(o, "self", ni.nodes[i] == ni.id);
		admin_set_bool(o, "up", ni.node_up[i]);
		admin_set_string(o, "disk", disk_pressure_name(ni.node_pressure[i]));
		add_health(o, r->env->node, ni.nodes[i]);
		add_duplicate(o, r->env, ni.nodes[i]);
		json_array_append_new(list, o);
	}
	admin_ok(r, json_pack("{s:o}", "nodes", list));
}

static const char *role_name(enum raft_group_role role)
{
	switch (role) {
	case RAFT_GROUP_LEADER:
		return "leader";
	case RAFT_GROUP_CANDIDATE:
		return "candidate";
	default:
		return "follower";
	}
}

static json_t *shard_json(struct node *n, uint32_t shard)
{
	struct node_shard_info si;
	json_t *o = json_object(), *voters = json_array();
	char root[65];
	unsigned i;

	node_shard_info(n, shard, &si);
	admin_set_uint(o, "shard", shard);
	admin_set_string(o, "role", si.present ? role_name(si.raft.role) : "absent");
	admin_set_uint(o, "term", si.raft.term);
	admin_set_uint(o, "leader", si.raft.leader);
	admin_set_uint(o, "commit", si.raft.commit_index);
	admin_set_uint(o, "applied", si.raft.applied_index);
	admin_set_uint(o, "last", si.raft.last_index);
	admin_set_uint(o, "durable", si.durable_index);
	admin_set_uint(o, "records", si.records);
	hex_encode(root, si.root, 32);
	admin_set_string(o, "root", root);
	json_object_set_new(o, "digest", admin_id_json(si.digest));
	admin_set_uint(o, "subs", si.subs);
	admin_set_bool(o, "faulty", si.faulty);
	admin_set_bool(o, "diverged", si.diverged);
	admin_set_string(o, "reason", si.reason);
	for (i = 0; i < si.raft.n_voters; i++) {
		json_t *v = json_object();

		admin_set_uint(v, "id", si.raft.voters[i]);
		admin_set_uint(v, "match", si.raft.match[i]);
		json_array_append_new(voters, v);
	}
	json_object_set_new(o, "voters", voters);
	return o;
}

void admin_shards(struct admin_req *r)
{
	uint32_t n = node_shard_count(r->env->node), i;
	json_t *list;
	uint64_t shard;

	if (json_object_get(r->in, "shard")) {
		if (!admin_require_uint(r, "shard", 0, n - 1, &shard))
			return;
		list = json_array();
		json_array_append_new(list, shard_json(r->env->node, (uint32_t)shard));
	} else {
		list = json_array();
		for (i = 0; i < n; i++)
			json_array_append_new(list, shard_json(r->env->node, i));
	}
	admin_ok(r, json_pack("{s:o}", "shards", list));
}

void admin_leaders(struct admin_req *r)
{
	uint32_t n = node_shard_count(r->env->node), i;
	json_t *list = json_array();

	for (i = 0; i < n; i++) {
		struct node_shard_info si;
		json_t *o = json_object();

		node_shard_info(r->env->node, i, &si);
		admin_set_uint(o, "shard", i);
		admin_set_uint(o, "leader", si.raft.leader);
		json_array_append_new(list, o);
	}
	admin_ok(r, json_pack("{s:o}", "leaders", list));
}

void admin_transfer(struct admin_req *r)
{
	uint64_t shard, to;
	int rv;

	if (!admin_require_uint(r, "shard", 0, node_shard_count(r->env->node) - 1, &shard) ||
	    !admin_require_uint(r, "to", 1, NODE_ID_MAX, &to))
		return;
	rv = node_transfer(r->env->node, (uint32_t)shard, to);
	switch (rv) {
	case 0:
		admin_ok(r, NULL);
		break;
	case ERR_NOT_LEADER:
		admin_fail(r, "no-leader", "this node does not lead shard %" PRIu64, shard);
		break;
	case ERR_NOT_FOUND:
		admin_fail(r, "not-found",
			   "cannot transfer leadership: node %" PRIu64
			   " is not another voter of shard %" PRIu64 ", or the replica is faulty",
			   to, shard);
		break;
	case ERR_BUSY:
		admin_fail(r, "busy",
			   "a leadership transfer of shard %" PRIu64 " is already in progress",
			   shard);
		break;
	default:
		admin_fail(r, "internal", "cannot transfer leadership: %s", err_text(rv));
	}
}

void admin_drain(struct admin_req *r)
{
	const struct admin_env *env = r->env;

	admin_ok(r, NULL);
	if (!env->is_stopping(env->arg))
		env->stop(env->arg);
}

struct config_response {
	json_t *settings;
	bool hide_urls;
};

static void add_setting(void *arg, const struct conf_value *v)
{
	struct config_response *response = arg;
	bool hide = response->hide_urls && (strstr(v->text, "://") || strchr(v->text, '@'));
	char name[64];

	snprintf(name, sizeof name, "%s.%s", v->section, v->key);
	json_object_set_new(response->settings, name,
			    v->number ? json_integer((json_int_t)*v->number) :
			    v->flag   ? json_boolean(*v->flag) :
					json_string(hide ? "(hidden)" : v->text));
}

/* Settings contain the paths of secrets, not the secrets themselves. A URL can nevertheless embed a
 * credential, such as a webhook's token or a proxy's password, so viewers do not receive URLs. */
void admin_config(struct admin_req *r)
{
	const struct conf *c = r->env->conf;
	json_t *o = json_object();
	char name[16];
	unsigned i;

	conf_for_each(c, add_setting,
		      &(struct config_response){ o, r->actor->role == ADMIN_ROLE_VIEWER });
	for (i = 0; i < c->n_peers; i++) {
		snprintf(name, sizeof name, "peers.%" PRIu64, c->peer[i].id);
		json_object_set_new(o, name, json_string(c->peer[i].addr));
	}
	admin_ok(r, json_pack("{s:o}", "config", o));
}

/* admin_stats() selects one of these functions by pasting the kind from base/server/metric.tbl. */
static void stat_COUNTER(json_t *o, const char *name, enum metric m, const char *label)
{
	char key[128];

	snprintf(key, sizeof key, "%s{%s}", name, label);
	if (m != M_PROCESS_CPU && m != M_MAIN_LOOP_CPU && (!label[0] || strchr(label, '=')))
		admin_set_uint(o, label[0] ? key : name, metric_get(m));
}

static void stat_HISTOGRAM(json_t *o, const char *name, enum metric m, const char *label)
{
	struct hist h;

	if (label[0])
		return;
	metric_hist(m, &h);
	json_object_set_new(o, name,
			    json_pack("{s:I,s:I,s:I,s:I}", "count", (json_int_t)h.count, "p50_us",
				      (json_int_t)hist_percentile(&h, 0.5), "p99_us",
				      (json_int_t)hist_percentile(&h, 0.99), "max_us",
				      (json_int_t)h.max));
}
#define stat_GAUGE stat_COUNTER
#define stat_DURATION(o, name, m, label)

/* Only /metrics reports the metrics with variable labels, and the durations and CPU times, which
 * are not integers. */
void admin_stats(struct admin_req *r)
{
	json_t *o = json_object();

	r->env->update_gauges(r->env->arg);
#define X(kind, id, name, help, label) stat_##kind(o, name, id, label);
#include "base/server/metric.tbl"
#undef X
	admin_set_uint(o, "route_retries", r->env->router->retries);
	admin_set_uint(o, "route_timeouts", r->env->router->timeouts);
	admin_set_uint(o, "route_full", r->env->router->full);
	admin_ok(r, json_pack("{s:o}", "stats", o));
}
