/* The admin command table, and the handlers for node status, accounts, devices and tokens.
 * docs/reference/admin-api.md describes the requests and responses. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/server/metric.h"
#include "base/version.h"
#include "consensus/node_admin.h"
#include "consensus/transport/peer.h"
#include "gateway/admin/admin_impl.h"
#include "gateway/ws/conn.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Request and response fields --------------------------------------------------------- */

static json_t *id_json(uint64_t id)
{
	char text[17];

	snprintf(text, sizeof text, "%016" PRIx64, id);
	return json_string(text);
}

bool admin_parse_id(const json_t *v, uint64_t *id)
{
	const char *s = json_string_value(v);
	unsigned i;

	if (!s || json_string_length(v) != 16)
		return false;
	*id = 0;
	for (i = 0; i < 16; i++) {
		const char *digits = "0123456789abcdef";
		const char *d = s[i] ? strchr(digits, s[i]) : NULL;

		if (!d)
			return false;
		*id = *id << 4 | (uint64_t)(d - digits);
	}
	return *id != 0;
}

static bool require_id(struct admin_req *r, const char *name, uint64_t *id)
{
	if (admin_parse_id(json_object_get(r->in, name), id))
		return true;
	admin_fail(r, "bad-request", "\"%s\" must be a nonzero ID of 16 lowercase hex digits",
		   name);
	return false;
}

bool admin_require_account(struct admin_req *r)
{
	return require_id(r, "account", &r->account);
}

bool admin_require_uint(struct admin_req *r, const char *name, uint64_t min, uint64_t max,
			uint64_t *n)
{
	const json_t *v = json_object_get(r->in, name);
	json_int_t i = json_integer_value(v);

	if (json_is_integer(v) && i >= 0 && (uint64_t)i >= min && (uint64_t)i <= max) {
		*n = (uint64_t)i;
		return true;
	}
	admin_fail(r, "bad-request", "\"%s\" must be a number from %" PRIu64 " to %" PRIu64, name,
		   min, max);
	return false;
}

void admin_set_uint(json_t *o, const char *name, uint64_t n)
{
	json_object_set_new(o, name, json_integer((json_int_t)n));
}

/* ---- Node status and control ------------------------------------------------------------- */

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
		json_object_set_new(o, "reason", json_string(reason));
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
	json_object_set_new(info, "dead", json_string(dead));
	admin_set_uint(info, "shards", shard_bitmap_count(rec->kept));
	admin_set_uint(info, "discarded", shard_bitmap_count(rec->discarded));
	admin_set_uint(info, "time_ms", rec->time_ms);
	json_object_set_new(info, "acknowledged",
			    json_boolean(rec->phase == RECOVERY_ACKNOWLEDGED));
	json_object_set_new(o, "recovered", info);
}

static void handle_recovery_acknowledge(struct admin_req *r)
{
	struct err e = { 0 };

	if (node_acknowledge_recovery(r->env->node, &e))
		admin_fail(r, e.code == ERR_NOT_FOUND ? "not-found" : "unavailable", "%s", e.msg);
	else
		admin_ok(r, NULL);
}

static void handle_status(struct admin_req *r)
{
	const struct admin_env *env = r->env;
	struct node_info ni;
	json_t *o = json_object(), *journal = json_object(), *disk = json_object();
	json_t *rejected = json_object();
	struct gateway_info gi = gateway_info(env->gateway);

	node_info(env->node, &ni);
	admin_set_uint(o, "id", ni.id);
	json_object_set_new(o, "version", json_string(QUIPU_VERSION));
	json_object_set_new(o, "roles", json_string(env->conf->node.roles));
	admin_set_uint(o, "uptime_s", gi.uptime_s);
	admin_set_uint(o, "now_ms", clock_wall_ms(&clock_real));
	json_object_set_new(o, "clock", admin_clock_status(env->node));
	json_object_set_new(o, "ready",
			    json_boolean(!env->is_stopping(env->arg) && node_ready(env->node)));
	json_object_set_new(o, "draining", json_boolean(env->is_stopping(env->arg)));
	admin_set_uint(o, "shards", ni.shards);
	admin_set_uint(o, "present", ni.present);
	admin_set_uint(o, "led", ni.led);
	admin_set_uint(o, "faulty", ni.faulty);
	admin_set_uint(o, "calls", ni.calls);
	admin_set_uint(o, "subs", ni.subs);
	admin_set_uint(o, "sessions", gi.sessions);
	admin_set_uint(o, "http", gi.http_connections);
	admin_set_uint(o, "sends_open", env->router->n_open);
	json_object_set_new(o, "listen", json_string(gi.address));
	json_object_set_new(disk, "level", json_string(disk_pressure_name(ni.disk_pressure)));
	admin_set_uint(disk, "free_bytes", ni.disk_free);
	admin_set_uint(disk, "size_bytes", ni.disk_total);
	json_object_set_new(o, "disk", disk);
	add_disk_rejections(env, rejected);
	json_object_set_new(o, "disk_rejected", rejected);
	add_recovery_status(env, o);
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

static void handle_nodes(struct admin_req *r)
{
	struct node_info ni;
	json_t *list = json_array();
	unsigned i;

	node_info(r->env->node, &ni);
	for (i = 0; i < ni.n_nodes; i++) {
		json_t *o = json_object();

		admin_set_uint(o, "id", ni.nodes[i]);
		json_object_set_new(o, "self", json_boolean(ni.nodes[i] == ni.id));
		json_object_set_new(o, "up", json_boolean(ni.node_up[i]));
		json_object_set_new(o, "disk",
				    json_string(disk_pressure_name(ni.node_pressure[i])));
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
	json_object_set_new(o, "role",
			    json_string(si.present ? role_name(si.raft.role) : "absent"));
	admin_set_uint(o, "term", si.raft.term);
	admin_set_uint(o, "leader", si.raft.leader);
	admin_set_uint(o, "commit", si.raft.commit_index);
	admin_set_uint(o, "applied", si.raft.applied_index);
	admin_set_uint(o, "last", si.raft.last_index);
	admin_set_uint(o, "durable", si.durable_index);
	admin_set_uint(o, "records", si.records);
	hex_encode(root, si.root, 32);
	json_object_set_new(o, "root", json_string(root));
	json_object_set_new(o, "digest", id_json(si.digest));
	admin_set_uint(o, "subs", si.subs);
	json_object_set_new(o, "faulty", json_boolean(si.faulty));
	json_object_set_new(o, "diverged", json_boolean(si.diverged));
	json_object_set_new(o, "reason", json_string(si.reason));
	for (i = 0; i < si.raft.n_voters; i++) {
		json_t *v = json_object();

		admin_set_uint(v, "id", si.raft.voters[i]);
		admin_set_uint(v, "match", si.raft.match[i]);
		json_array_append_new(voters, v);
	}
	json_object_set_new(o, "voters", voters);
	return o;
}

static void handle_shards(struct admin_req *r)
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

static void handle_leaders(struct admin_req *r)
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

static void handle_transfer(struct admin_req *r)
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

static void handle_drain(struct admin_req *r)
{
	const struct admin_env *env = r->env;

	admin_ok(r, NULL);
	if (!env->is_stopping(env->arg))
		env->stop(env->arg);
}

static json_t *log_level_json(enum log_level l)
{
	static const char *const names[] = { "debug", "info", "warn", "error" };

	return json_string(names[l]);
}

/* Settings contain the paths of secrets, not the secrets themselves. A URL can nevertheless embed a
 * credential, such as a webhook's token or a proxy's password, so viewers do not receive URLs. */
static json_t *text_setting_json(const struct admin_req *r, const char *value)
{
	bool hide = r->actor->role == ADMIN_ROLE_VIEWER &&
		    (strstr(value, "://") || strchr(value, '@'));

	return json_string(hide ? "(hidden)" : value);
}

static void handle_config(struct admin_req *r)
{
	const struct conf *c = r->env->conf;
	json_t *o = json_object();
	char name[16];
	unsigned i;

#define SECTION(name, doc)
#define END(name)
#define VALUE_STR(v) text_setting_json(r, v)
#define VALUE_LIST(v) text_setting_json(r, v)
#define VALUE_U64(v) json_integer((json_int_t)(v))
#define VALUE_BOOL(v) json_boolean(v)
#define VALUE_LEVEL(v) log_level_json(v)
#define X(section, key, type, def, min, max, unit, doc) \
	json_object_set_new(o, #section "." #key, VALUE_##type(c->section.key));
#include "base/server/conf.tbl"
#undef SECTION
#undef END
#undef X
	for (i = 0; i < c->n_peers; i++) {
		snprintf(name, sizeof name, "peers.%" PRIu64, c->peer[i].id);
		json_object_set_new(o, name, json_string(c->peer[i].addr));
	}
	admin_ok(r, json_pack("{s:o}", "config", o));
}

/* handle_stats() selects one of these functions by pasting the kind from base/server/metric.tbl. */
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

/* Only /metrics reports the metrics with variable labels, and the CPU time, which is not an
 * integer. */
static void handle_stats(struct admin_req *r)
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

/* ---- Accounts and devices ---------------------------------------------------------------- */

static void fail_unavailable(struct admin_req *r, int err)
{
	admin_fail(r, "unavailable", "%s",
		   err == ERR_UNKNOWN_OUTCOME ?
			   "timed out waiting for the shard's leader; the outcome is "
			   "unknown" :
			   "timed out waiting for the shard's leader; nothing was "
			   "changed");
}

void admin_fail_status(struct admin_req *r, int status)
{
	const char *error = "internal";

	switch (status) {
	case ST_EXISTS:
		error = "exists";
		break;
	case ST_NOT_FOUND:
	case ST_DEVICE_REMOVED:
		error = "not-found";
		break;
	case ST_HELD:
		error = "held";
		break;
	case ST_TOO_MANY_DEVICES:
		error = "too-many-devices";
		break;
	case ST_CHANGED:
		error = "version-conflict";
		break;
	case ST_WRONG_STATE:
		error = "wrong-state";
		break;
	case ST_DISK_FULL:
		admin_fail_retryable(r, status_problem(status), DISK_FULL_RETRY_MS,
				     status_title(status));
		return;
	default:
		break;
	}
	admin_fail(r, error, "%s", status_title(status));
}

bool admin_finish_call(struct admin_req *r, int err, const struct result *res)
{
	router_free(r->env->router, r->call);
	r->call = NULL;
	if (err)
		fail_unavailable(r, err);
	return !err && res;
}

struct router_call *admin_new_call(struct admin_req *r, router_cb *cb)
{
	struct router_call *c = router_alloc(r->env->router);

	if (!c) {
		admin_fail(r, "busy", "too many shard requests are in flight");
		return NULL;
	}
	c->id = r->account;
	c->cb = cb;
	c->arg = r;
	r->call = c;
	return c;
}

static void propose_command(struct admin_req *r, enum cmd_type type, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	c->cmd.type = type;
	c->cmd.account = r->account;
	c->cmd.device = r->device;
	/* Only the creation of an account with a generated ID is safe to retry. */
	c->at_most_once = !r->generated_id;
	AZ(router_propose(r->env->router, c));
}

static void query_account(struct admin_req *r, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_ACCOUNT;
	c->query.account = r->account;
	c->query.device = r->device;
	router_query(r->env->router, c);
}

static void on_account_added(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	/* After a retry, ST_EXISTS means that an earlier attempt succeeded: a collision of 63
	 * random bits is negligible. */
	bool retried = r->generated_id && c->attempts > 0;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && !(res->status == ST_EXISTS && retried))
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:o}", "id", id_json(r->account)));
}

static void choose_account_id(struct admin_req *r)
{
	uint64_t id = 0;

	if (json_object_get(r->in, "id"))
		return;
	while (!id)
		id = rand_u64(r->env->rand) >> 1;
	json_object_set_new(r->in, "id", id_json(id));
	r->generated_id = true;
}

static void handle_account_add(struct admin_req *r)
{
	if (!require_id(r, "id", &r->account))
		return;
	if (r->account >> 63)
		admin_fail(r, "bad-request",
			   "account IDs with the top bit set are reserved for groups");
	else
		propose_command(r, CMD_ACCOUNT_ADD, on_account_added);
}

static void on_device_added(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status)
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:o,s:I,s:I}", "account", id_json(r->account), "device",
				      (json_int_t)res->device, "epoch", (json_int_t)res->epoch));
}

static void handle_device_add(struct admin_req *r)
{
	if (require_id(r, "account", &r->account))
		propose_command(r, CMD_DEVICE_ADD, on_device_added);
}

static void on_device_removed(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status)
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:o,s:I}", "account", id_json(r->account), "device",
				      (json_int_t)r->device));
}

static bool require_device(struct admin_req *r)
{
	uint64_t device;

	if (!require_id(r, "account", &r->account) ||
	    !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return false;
	r->device = (uint32_t)device;
	return true;
}

static void handle_device_remove(struct admin_req *r)
{
	if (require_device(r))
		propose_command(r, CMD_DEVICE_REMOVE, on_device_removed);
}

static void on_account_read(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	json_t *o, *devices;
	unsigned i;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status) {
		admin_fail_status(r, res->status);
		return;
	}
	o = json_object();
	devices = json_array();
	json_object_set_new(o, "account", id_json(r->account));
	admin_set_uint(o, "shard", res->shard);
	admin_set_uint(o, "end", res->inbox_end);
	admin_set_uint(o, "oldest", res->inbox_oldest);
	admin_set_uint(o, "n_devices", res->n_devices);
	for (i = 0; i < DEVICES_MAX && res->devices[i]; i++)
		json_array_append_new(devices, json_integer(res->devices[i]));
	json_object_set_new(o, "devices", devices);
	admin_ok(r, o);
}

static void handle_account(struct admin_req *r)
{
	if (require_id(r, "account", &r->account))
		query_account(r, on_account_read);
}

/* ---- Tokens ------------------------------------------------------------------------------ */

static void respond_with_token(struct admin_req *r, uint32_t epoch)
{
	const json_t *ttl = json_object_get(r->in, "ttl");
	uint64_t seconds = ttl ? (uint64_t)json_integer_value(ttl) : TOKEN_TTL_S;
	struct token_claims c = { .account = r->account, .device = r->device, .epoch = epoch };
	struct buf b = BUF_INIT;

	c.issued_s = clock_wall_ms(r->env->clock) / 1000;
	c.expires_s = c.issued_s + seconds;
	token_create(gateway_token_keys(r->env->gateway), &c, r->env->rand, &b);
	admin_ok(r, json_pack("{s:s%,s:I}", "token", (const char *)b.data, b.len, "expires_s",
			      (json_int_t)c.expires_s));
	buf_release(&b);
}

static void on_device_epoch(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status)
		admin_fail_status(r, res->status);
	else
		respond_with_token(r, res->epoch);
}

static void handle_token(struct admin_req *r)
{
	uint64_t n;

	if (!require_device(r))
		return;
	if (json_object_get(r->in, "ttl") && !admin_require_uint(r, "ttl", 1, TOKEN_TTL_MAX_S, &n))
		return;
	if (!json_object_get(r->in, "epoch"))
		query_account(r, on_device_epoch);
	else if (admin_require_uint(r, "epoch", 0, UINT32_MAX, &n))
		respond_with_token(r, (uint32_t)n);
}

/* ---- Dispatch ---------------------------------------------------------------------------- */

/* A command without a kind is an ADMIN_CHANGE, and is recorded in the log before it runs. A
 * command without .viewer is denied to viewers. */
static const struct admin_command commands[] = {
	{ "status", .run = handle_status, .kind = ADMIN_READ, .viewer = true },
	{ "nodes", .run = handle_nodes, .kind = ADMIN_READ, .viewer = true },
	{ "workers", .run = admin_workers, .kind = ADMIN_READ, .viewer = true },
	{ "members", .run = admin_members, .kind = ADMIN_READ, .viewer = true },
	{ "shards", .run = handle_shards, .kind = ADMIN_READ, .viewer = true },
	{ "leaders", .run = handle_leaders, .kind = ADMIN_READ, .viewer = true },
	{ "account-add", .run = handle_account_add, .prepare = choose_account_id },
	{ "accounts-provision", .run = admin_accounts_provision },
	{ "account-protect", .run = admin_account_protect },
	{ "device-add", .run = handle_device_add },
	{ "device-remove", .run = handle_device_remove },
	{ "account", .run = handle_account, .kind = ADMIN_READ },
	{ "transfer", .run = handle_transfer, .kind = ADMIN_REPAIR },
	{ "drain", .run = handle_drain, .kind = ADMIN_REPAIR },
	{ "reload", .run = admin_reload, .kind = ADMIN_REPAIR },
	{ "certs", .run = admin_certs, .kind = ADMIN_READ, .viewer = true },
	{ "histograms", .run = admin_histograms, .kind = ADMIN_READ, .viewer = true },
	{ "audit-status", .run = admin_audit_status, .kind = ADMIN_READ, .viewer = true },
	{ "audit-trust", .run = admin_audit_trust, .kind = ADMIN_READ, .viewer = true },
	{ "audit-keys", .run = admin_audit_keys, .kind = ADMIN_READ, .viewer = true },
	{ "audit-rotate-key", .run = admin_audit_rotate_key },
	{ "backup", .run = admin_backup, .kind = ADMIN_REPAIR },
	{ "backup-index", .run = admin_backup_index, .kind = ADMIN_READ },
	{ "backup-shard", .run = admin_backup_shard, .kind = ADMIN_READ },
	{ "backup-read", .run = admin_backup_read, .kind = ADMIN_READ },
	{ "backup-end", .run = admin_backup_end, .kind = ADMIN_READ },
	{ "clock", .run = admin_clock, .kind = ADMIN_READ, .viewer = true },
	{ "clock-accept", .run = admin_clock_accept, .kind = ADMIN_REPAIR },
	{ "feature", .run = admin_feature, .kind = ADMIN_READ, .viewer = true },
	{ "feature-raise", .run = admin_feature_raise },
	{ "media", .run = admin_media, .kind = ADMIN_READ, .viewer = true },
	{ "media-gc", .run = admin_media_gc, .kind = ADMIN_REPAIR },
	{ "media-verify", .run = admin_media_verify, .kind = ADMIN_READ },
	{ "media-stuck", .run = admin_media_stuck, .kind = ADMIN_READ },
	{ "media-retry", .run = admin_media_retry },
	{ "retention", .run = admin_retention, .kind = ADMIN_READ, .viewer = true },
	{ "retention-ttl", .run = admin_retention_ttl },
	{ "retention-minimum", .run = admin_retention_minimum },
	{ "retention-consumer-hold", .run = admin_retention_consumer_hold },
	{ "auditor-grant", .run = admin_auditor_grant },
	{ "auditor-revoke", .run = admin_auditor_revoke },
	{ "auditor-list", .run = admin_auditor_list, .kind = ADMIN_READ },
	{ "account-erase", .run = admin_account_erase },
	{ "account-hold", .run = admin_account_hold },
	{ "consumers", .run = admin_consumers, .kind = ADMIN_READ, .viewer = true },
	{ "consumer-seek", .run = admin_consumer_seek },
	{ "consumer-pause", .run = admin_consumer_pause },
	{ "consumer-resume", .run = admin_consumer_resume },
	{ "consumer-delete", .run = admin_consumer_delete },
	{ "push-status", .run = admin_push_status, .kind = ADMIN_READ, .viewer = true },
	{ "push-abandoned", .run = admin_push_abandoned, .kind = ADMIN_READ },
	{ "push-retry", .run = admin_push_retry },
	{ "push-test", .run = admin_push_test },
	{ "scrub", .run = admin_scrub, .kind = ADMIN_READ, .viewer_flag = "status" },
	{ "repair", .run = admin_repair, .kind = ADMIN_REPAIR },
	{ "verify", .run = admin_verify, .kind = ADMIN_READ },
	{ "recovery-acknowledge", .run = handle_recovery_acknowledge, .kind = ADMIN_REPAIR },
	{ "node-list", .run = admin_node_list, .kind = ADMIN_READ, .viewer = true },
	{ "node-set", .run = admin_node_set },
	{ "placement", .run = admin_placement, .kind = ADMIN_READ, .viewer = true },
	{ "plan", .run = admin_plan, .kind = ADMIN_READ, .viewer = true },
	{ "shard-move", .run = admin_shard_move, .kind = ADMIN_REPAIR, .read_flag = "dry_run" },
	{ "shard-add", .run = admin_shard_add, .read_flag = "dry_run" },
	{ "slots", .run = admin_slots, .kind = ADMIN_READ, .viewer = true },
	{ "slots-move", .run = admin_slots_move, .read_flag = "dry_run" },
	{ "slots-cancel", .run = admin_slots_cancel, .kind = ADMIN_REPAIR },
	{ "leaders-balance", .run = admin_leaders_balance, .kind = ADMIN_REPAIR,
	  .read_flag = "dry_run" },
	{ "config", .run = handle_config, .kind = ADMIN_READ, .viewer = true },
	{ "stats", .run = handle_stats, .kind = ADMIN_READ, .viewer = true },
	{ "token", .run = handle_token },
};

static bool is_permitted(const struct admin_req *r, const struct admin_command *command)
{
	return r->actor->role != ADMIN_ROLE_VIEWER || command->viewer ||
	       (command->viewer_flag && json_is_true(json_object_get(r->in, command->viewer_flag)));
}

void admin_dispatch(struct admin_req *r)
{
	const char *name = json_string_value(json_object_get(r->in, "command"));
	unsigned i;

	if (!name) {
		admin_fail(r, "bad-request", "the request has no \"command\" field");
		return;
	}
	for (i = 0; i < sizeof commands / sizeof commands[0]; i++) {
		if (strcmp(name, commands[i].name) == 0) {
			if (!is_permitted(r, &commands[i])) {
				admin_fail(r, "forbidden",
					   "cannot run \"%s\": %s is a read-only certificate", name,
					   r->actor->name);
				return;
			}
			r->command = &commands[i];
			if (r->command->prepare)
				r->command->prepare(r);
			operator_log_run(r);
			return;
		}
	}
	admin_fail(r, "bad-request", "unknown command");
}
