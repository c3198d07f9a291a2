/* The cluster, shard and node checks of quipuctl doctor. An unreachable node is reported once
 * and skipped by all other checks. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "base/server/key_files.h"
#include "gateway/routing/router.h"
#include "tools/quipuctl/common/ctl.h"
#include "tools/quipuctl/monitoring/doctor.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define DAY_S 86400
#define CERT_WARN_S (30 * DAY_S)
#define CERT_ERROR_S (7 * DAY_S)
#define BACKUP_WARN_S 60
#define BACKUP_SNAPSHOT_WARN_S (2 * DAY_S)
#define CLOCK_WARN_MS 500
#define CLOCK_ERROR_MS 30000 /* significant compared with the lifetime of a token */
#define LAG_WARN 2000	     /* entries; at most 256 are normally in flight */
#define ORIGIN_WARN_S 600    /* delay of uploads to the CDN origin */
#define LIMIT_WARN_PERCENT 80
#define PINNED_PERCENT 75    /* of journal.max */
#define REBALANCE_GRACE_S 90 /* time that leadership needs to rebalance after a start */
#define REVERTED_REPORT_S 3600
#define HUNG_WRITE_MS 5000
#define FSYNC_MIN_COUNT 500 /* with fewer samples, a single stall decides the percentile */

#define FOR_EACH_REACHABLE(d, nd)                                               \
	for (struct doctor_node *nd = (d)->node; nd < (d)->node + (d)->n; nd++) \
		if (!nd->error[0])

static const json_t *nested_field(const json_t *o, const char *outer, const char *name)
{
	return json_object_get(json_object_get(o, outer), name);
}

static uint64_t nested_uint(const json_t *o, const char *outer, const char *name)
{
	return (uint64_t)json_integer_value(nested_field(o, outer, name));
}

static uint64_t uint_setting(const struct doctor_node *nd, const char *name)
{
	return nested_uint(nd->config, "config", name);
}

static const char *text_setting(const struct doctor_node *nd, const char *name)
{
	const char *s = json_string_value(nested_field(nd->config, "config", name));

	return s ? s : "";
}

static const char *id_name(uint64_t id, char out[24])
{
	snprintf(out, 24, "node %" PRIu64, id);
	return out;
}

/* ---- Membership and connectivity --------------------------------------------------------- */

/* Returns 0 if the node has reported no valid ID. */
static uint64_t node_id_of(const struct doctor_node *nd)
{
	uint64_t id = ctl_uint(nd->status, "id");

	return id < NODE_ID_LIMIT ? id : 0;
}

/* The combined view of all queried nodes. A node is up if any of them reports it as up. */
struct membership {
	bool member[NODE_ID_LIMIT], up[NODE_ID_LIMIT];
	bool connected[NODE_ID_LIMIT]; /* to at least one other node */
	unsigned n_members, n_up;
};

static void merge_membership(struct doctor *d, struct membership *members)
{
	memset(members, 0, sizeof *members);
	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id == 0 || id >= NODE_ID_LIMIT)
				continue;
			members->n_members += !members->member[id];
			members->member[id] = true;
			if (!json_is_true(json_object_get(n, "up")) &&
			    strcmp(ctl_string(n, "link"), "cut") != 0)
				continue;
			members->n_up += !members->up[id];
			members->up[id] = true;
			if (id != node_id_of(nd))
				members->connected[id] = members->connected[node_id_of(nd)] = true;
		}
	}
}

static bool awaits_first_start(const struct doctor *d, uint64_t id)
{
	const json_t *row;
	size_t i;

	json_array_foreach(json_object_get(d->node_list, "nodes"), i, row)
		if (ctl_uint(row, "id") == id)
			return !*ctl_string(row, "disk") && !ctl_uint(row, "replicas");
	return false;
}

/* Reports the missing connections between running nodes. A rejected disk has its own finding. */
static void check_partitions(struct doctor *d, const struct membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		if (!members->connected[node_id_of(nd)]) {
			if (members->n_up > 1 && members->up[node_id_of(nd)] &&
			    !nested_uint(nd->status, "disk_rejected", "by"))
				doctor_report(d, DOCTOR_PARTITION, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "it is running, but is connected to no other node");
			continue;
		}
		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id < NODE_ID_LIMIT && members->connected[id] &&
			    !json_is_true(json_object_get(n, "up")))
				doctor_report(d, DOCTOR_PARTITION, DOCTOR_WARN,
					      doctor_node_name(nd, name),
					      "not connected to node %" PRIu64
					      ", although other nodes are",
					      id);
		}
	}
}

static void check_restores_agree(struct doctor *d)
{
	const struct doctor_node *first = NULL;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *id = ctl_string(nd->status, "restore_id");

		if (*id && !first)
			first = nd;
		if (*id && strcmp(id, ctl_string(first->status, "restore_id")) != 0)
			doctor_report(d, DOCTOR_RESTORE, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "its restore ID is %s, but that of node %" PRIu64 " is %s",
				      id, ctl_uint(first->status, "id"),
				      ctl_string(first->status, "restore_id"));
	}
}

static void check_nodes(struct doctor *d, const struct membership *members)
{
	char name[24];
	unsigned i;

	for (i = 0; i < d->n; i++)
		if (d->node[i].error[0])
			doctor_report(d, DOCTOR_UNREACHABLE, DOCTOR_ERROR, d->node[i].address, "%s",
				      d->node[i].error);
	for (i = 1; i < NODE_ID_LIMIT; i++) {
		if (!members->member[i] || members->up[i])
			continue;
		if (awaits_first_start(d, i))
			doctor_report(d, DOCTOR_NOT_STARTED, DOCTOR_WARN, id_name(i, name),
				      "it has never connected");
		else
			doctor_report(d, DOCTOR_NODE_DOWN, DOCTOR_ERROR, id_name(i, name),
				      "no node has a connection to it");
	}
	if (members->n_members && members->n_up <= members->n_members / 2)
		doctor_report(d, DOCTOR_NO_QUORUM, DOCTOR_ERROR, "cluster", "%u of %u nodes are up",
			      members->n_up, members->n_members);
}

/* `n` is the entry for node `id` in some node's list. Returns true if there is a finding. */
static bool check_node_health(struct doctor *d, const json_t *n, uint64_t id, bool is_up)
{
	const char *cause = json_string_value(json_object_get(n, "health"));
	char name[24];

	id_name(id, name);
	if (json_object_get(n, "duplicate"))
		doctor_report(d, DOCTOR_DUPLICATE, DOCTOR_ERROR, name, "a second process is at %s",
			      ctl_string(n, "duplicate"));
	else if (!is_up && json_is_true(json_object_get(n, "stuck")))
		doctor_report(
			d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			"stuck: the process stopped responding while its host was reachable; "
			"a thread is blocked, as by a hung disk, or the process is suspended");
	else if (cause && !strcmp(cause, "network"))
		doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			      "network: most of its peer connections are lossy, slow or flapping");
	else if (cause && strcmp(cause, "ok") != 0)
		doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, name,
			      "%s: its latest delay is %" PRIu64 " ms", cause,
			      nested_uint(n, "delay_ms", cause));
	else if (nested_uint(n, "delay_ms", "disk-write") > HUNG_WRITE_MS)
		doctor_report(d, DOCTOR_FSYNC, DOCTOR_ERROR, name,
			      "a journal write takes %" PRIu64 " ms or more",
			      nested_uint(n, "delay_ms", "disk-write"));
	else
		return false;
	return true;
}

/* Peers report on a node too, because a degraded node may not respond itself. */
static void check_health(struct doctor *d, const struct membership *members)
{
	bool reported[NODE_ID_LIMIT] = { false };
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		if (ctl_uint(nd->status, "stuck_loops"))
			doctor_report(d, DOCTOR_DEGRADED, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "stuck: a gateway loop has not run for seconds");
		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id >= NODE_ID_LIMIT)
				continue;
			if (!reported[id])
				reported[id] = check_node_health(d, n, id, members->up[id]);
			if ((id > ctl_uint(nd->status, "id") || d->n == 1) &&
			    !strcmp(ctl_string(n, "link"), "lossy"))
				doctor_report(d, DOCTOR_LINK, DOCTOR_WARN,
					      doctor_node_name(nd, name),
					      "the link to node %" PRIu64, id);
		}
	}
}

/* Reports each node with a rejected disk once, preferring its own report to that of a peer. */
static void check_rejected_disks(struct doctor *d)
{
	bool reported[NODE_ID_LIMIT] = { false };
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *reason =
			json_string_value(nested_field(nd->status, "disk_rejected", "reason"));
		uint64_t id = ctl_uint(nd->status, "id");

		if (!nested_uint(nd->status, "disk_rejected", "by"))
			continue;
		if (id < NODE_ID_LIMIT)
			reported[id] = true;
		doctor_report(d, DOCTOR_DISK_REJECTED, DOCTOR_ERROR, doctor_node_name(nd, name),
			      "%s", reason ? reason : "?");
	}
	FOR_EACH_REACHABLE(d, nd) {
		json_t *id;
		size_t i;

		json_array_foreach(nested_field(nd->status, "disk_rejected", "peers"), i, id) {
			uint64_t peer = (uint64_t)json_integer_value(id);

			if (peer == 0 || peer >= NODE_ID_LIMIT || reported[peer])
				continue;
			reported[peer] = true;
			doctor_report(d, DOCTOR_DISK_REJECTED, DOCTOR_ERROR, id_name(peer, name),
				      "node %" PRIu64 " rejects its disk ID",
				      ctl_uint(nd->status, "id"));
		}
	}
}

static void check_reversions(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *r = json_object_get(nd->status, "reverted");

		if (r && ctl_uint(r, "age_s") < REVERTED_REPORT_S)
			doctor_report(d, DOCTOR_REVERTED,
				      ctl_uint(r, "kept") ? DOCTOR_ERROR : DOCTOR_WARN,
				      doctor_node_name(nd, name),
				      "detected by node %" PRIu64 "; %" PRIu64
				      " replicas had already rejoined",
				      ctl_uint(r, "by"), ctl_uint(r, "kept"));
		if (json_is_true(json_object_get(nd->status, "conflict_undecided")))
			doctor_report(d, DOCTOR_DISPUTED, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "a peer's replica has another history");
		if (json_is_true(json_object_get(nd->status, "conflicts")))
			doctor_report(d, DOCTOR_CONFLICT, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "the records are kept in %s/conflicts",
				      text_setting(nd, "node.data"));
	}
}

static void check_recovered(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *r = json_object_get(nd->status, "recovered");

		if (r && !json_is_true(json_object_get(r, "acknowledged")))
			doctor_report(
				d, DOCTOR_RECOVERED, DOCTOR_WARN, doctor_node_name(nd, name),
				"%" PRIu64
				" shards were recovered without nodes %s (cluster epoch %" PRIu64
				")",
				ctl_uint(r, "shards"), ctl_string(r, "dead"), ctl_uint(r, "epoch"));
	}
}

/* ---- Shards ------------------------------------------------------------------------------ */

static void check_leaders(struct doctor *d)
{
	struct {
		bool seen, led;
	} shard[SHARDS_MAX] = { { false, false } };
	unsigned leaderless = 0, i;
	char list[128] = "";

	FOR_EACH_REACHABLE(d, nd) {
		json_t *s;
		size_t k;

		json_array_foreach(json_object_get(nd->shards, "shards"), k, s) {
			uint64_t id = ctl_uint(s, "shard");

			if (id >= SHARDS_MAX)
				continue;
			shard[id].seen = true;
			shard[id].led |= ctl_uint(s, "leader") != 0;
		}
	}
	for (i = 0; i < SHARDS_MAX; i++) {
		size_t at = strlen(list);

		if (!shard[i].seen || shard[i].led)
			continue;
		if (leaderless++ < 8)
			snprintf(list + at, sizeof list - at, "%s%u", at ? " " : "", i);
	}
	if (leaderless)
		doctor_report(d, DOCTOR_NO_LEADER, DOCTOR_ERROR, "cluster", "%u shard%s: %s%s",
			      leaderless, leaderless == 1 ? "" : "s", list,
			      leaderless > 8 ? " ..." : "");
}

static void check_corruption(struct doctor *d, const struct membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		json_t *s;
		size_t i;

		json_array_foreach(json_object_get(nd->shards, "shards"), i, s) {
			bool diverged = json_is_true(json_object_get(s, "diverged"));

			if (json_is_true(json_object_get(s, "faulty")))
				doctor_report(d, diverged ? DOCTOR_DIVERGED : DOCTOR_FAULTY,
					      DOCTOR_ERROR, doctor_node_name(nd, name),
					      "shard %" PRIu64 ": %s", ctl_uint(s, "shard"),
					      ctl_string(s, "reason"));
		}
		json_array_foreach(json_object_get(nd->scrub, "shards"), i, s)
			if (json_is_true(json_object_get(s, "corrupt")))
				doctor_report(d, DOCTOR_SCRUB,
					      members->n_members > 1 ? DOCTOR_WARN : DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "shard %" PRIu64 ": the last scrub found corruption",
					      ctl_uint(s, "shard"));
		s = json_object_get(nd->scrub, "node");
		if (json_is_true(json_object_get(s, "corrupt")))
			doctor_report(d, DOCTOR_SCRUB, DOCTOR_WARN, doctor_node_name(nd, name),
				      "%s%s", ctl_string(s, "reason"),
				      json_is_true(json_object_get(s, "repairing")) ?
					      "; do not stop the node until the file is repaired" :
					      "; the file has been repaired");
	}
}

static void check_replica_lag(struct doctor *d, const struct membership *members)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		uint64_t behind[NODE_ID_LIMIT] = { 0 };
		json_t *s, *v;
		size_t i, k;

		json_array_foreach(json_object_get(nd->shards, "shards"), i, s) {
			if (strcmp(ctl_string(s, "role"), "leader") != 0)
				continue;
			json_array_foreach(json_object_get(s, "voters"), k, v) {
				uint64_t id = ctl_uint(v, "id");
				uint64_t last = ctl_uint(s, "last"), at = ctl_uint(v, "match");

				if (id < NODE_ID_LIMIT && members->up[id] && last > at + LAG_WARN &&
				    last - at > behind[id])
					behind[id] = last - at;
			}
		}
		for (k = 1; k < NODE_ID_LIMIT; k++)
			if (behind[k])
				doctor_report(d, DOCTOR_LAG, DOCTOR_WARN, id_name(k, name),
					      "%" PRIu64 " entries behind node %" PRIu64, behind[k],
					      ctl_uint(nd->status, "id"));
	}
}

static void check_leader_balance(struct doctor *d, const struct membership *members)
{
	uint64_t led, shards, fair_share, max_led = 0, min_led = UINT64_MAX;
	const struct doctor_node *busiest = NULL;
	unsigned queried = 0;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		if (ctl_uint(nd->status, "uptime_s") < REBALANCE_GRACE_S)
			return;
		led = ctl_uint(nd->status, "led");
		queried++;
		if (led >= max_led) {
			max_led = led;
			busiest = nd;
		}
		if (led < min_led)
			min_led = led;
	}
	if (!busiest || queried != members->n_members || queried < 2 ||
	    members->n_up != members->n_members)
		return;
	shards = ctl_uint(busiest->status, "shards");
	fair_share = (shards + queried - 1) / queried;
	if (max_led > 2 * fair_share || (min_led == 0 && shards >= 2 * queried))
		doctor_report(d, DOCTOR_UNEVEN, DOCTOR_WARN, doctor_node_name(busiest, name),
			      "leads %" PRIu64 " of %" PRIu64
			      " shards, while another node leads %" PRIu64,
			      max_led, shards, min_led);
}

/* ---- Resources and settings of each node ------------------------------------------------- */

static enum doctor_severity disk_severity(const char *level)
{
	if (strcmp(level, "ok") == 0)
		return DOCTOR_OK;
	return strcmp(level, "warn") == 0 ? DOCTOR_WARN : DOCTOR_ERROR;
}

/* Uses a node's own report if there is one, and otherwise the value that its peers last
 * received. */
static void check_disks(struct doctor *d)
{
	bool reported[NODE_ID_LIMIT] = { false };
	enum doctor_severity severity;
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *level = json_string_value(nested_field(nd->status, "disk", "level"));
		uint64_t id = ctl_uint(nd->status, "id");

		if (id < NODE_ID_LIMIT)
			reported[id] = true;
		severity = disk_severity(level ? level : "ok");
		if (severity)
			doctor_report(d, DOCTOR_DISK, severity, doctor_node_name(nd, name),
				      "disk pressure level %s, %" PRIu64 " of %" PRIu64 " MiB free",
				      level, nested_uint(nd->status, "disk", "free_bytes") >> 20,
				      nested_uint(nd->status, "disk", "size_bytes") >> 20);
	}
	FOR_EACH_REACHABLE(d, nd) {
		json_t *n;
		size_t i;

		json_array_foreach(json_object_get(nd->nodes, "nodes"), i, n) {
			uint64_t id = ctl_uint(n, "id");

			if (id >= NODE_ID_LIMIT || reported[id] ||
			    !json_is_true(json_object_get(n, "up")))
				continue;
			reported[id] = true;
			severity = disk_severity(ctl_string(n, "disk"));
			if (severity)
				doctor_report(d, DOCTOR_DISK, severity, id_name(id, name),
					      "disk pressure level %s, as reported by its peers",
					      ctl_string(n, "disk"));
		}
	}
}

static void check_journal(struct doctor *d, struct doctor_node *nd, const char *name)
{
	uint64_t p99 = (uint64_t)json_integer_value(json_object_get(
		nested_field(nd->stats, "stats", "journal_fsync_seconds"), "p99_us"));
	uint64_t count = (uint64_t)json_integer_value(json_object_get(
		nested_field(nd->stats, "stats", "journal_fsync_seconds"), "count"));
	uint64_t election_us = conf_duration_ms(text_setting(nd, "raft.election_timeout")) * 1000;
	uint64_t used = nested_uint(nd->status, "journal", "files_used") *
			uint_setting(nd, "journal.file_size");
	uint64_t max = uint_setting(nd, "journal.max");

	if (count >= FSYNC_MIN_COUNT && p99 > election_us / 4)
		doctor_report(d, DOCTOR_FSYNC, p99 > election_us ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "p99 fsync latency since startup is %" PRIu64
			      " ms; raft.election_timeout is %" PRIu64 " ms",
			      p99 / 1000, election_us / 1000);
	if (max && used > max / 100 * PINNED_PERCENT)
		doctor_report(d, DOCTOR_PINNED, DOCTOR_WARN, name,
			      "%" PRIu64 " of at most %" PRIu64 " MiB are in use", used >> 20,
			      max >> 20);
}

static void check_cert(struct doctor *d, struct doctor_node *nd, const char *name,
		       const char *field, const char *label)
{
	uint64_t expires = ctl_uint(nd->certs, field), now = ctl_uint(nd->certs, "now");

	if (expires && expires <= now)
		doctor_report(d, DOCTOR_CERT, DOCTOR_ERROR, name, "the %s certificate has expired",
			      label);
	else if (expires && expires - now < CERT_WARN_S)
		doctor_report(d, DOCTOR_CERT,
			      expires - now < CERT_ERROR_S ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "the %s certificate expires in %" PRIu64 " days", label,
			      (expires - now) / DAY_S);
}

static void check_limit(struct doctor *d, const char *name, const char *label, uint64_t used,
			uint64_t limit)
{
	if (limit && used * 100 >= limit * LIMIT_WARN_PERCENT)
		doctor_report(d, DOCTOR_LIMITS, DOCTOR_WARN, name,
			      "%s: %" PRIu64 " of at most %" PRIu64, label, used, limit);
}

static void check_limits(struct doctor *d, struct doctor_node *nd, const char *name)
{
	check_limit(d, name, "client connections (gateway.max_connections)",
		    nested_uint(nd->stats, "stats", "connections"),
		    uint_setting(nd, "gateway.max_connections"));
	check_limit(d, name, "client sends and queries in flight",
		    ctl_uint(nd->status, "sends_open"), ROUTER_CALLS_MAX);
	check_limit(d, name, "shard requests in flight", ctl_uint(nd->status, "calls"),
		    SHARD_CLIENT_CALLS_MAX);
	check_limit(d, name, "bytes of unflushed rows (store.dirty_max per shard)",
		    nested_uint(nd->stats, "stats", "dirty_bytes"),
		    uint_setting(nd, "store.dirty_max") * ctl_uint(nd->status, "shards"));
	check_limit(d, name, "bytes queued for the journal (journal.queue)",
		    nested_uint(nd->status, "journal", "queued_bytes"),
		    uint_setting(nd, "journal.queue"));
}

static void check_key_permissions(struct doctor *d, struct doctor_node *nd, const char *name,
				  const char *field)
{
	const char *path = text_setting(nd, field);
	struct stat st;

	if (!d->remote && *path && stat(path, &st) == 0 && secret_is_exposed(path, st.st_mode))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "%s %s is accessible to other users (mode %04o); run chmod "
			      "600 on it",
			      field, path, st.st_mode & 07777);
}

/* The cosigning key may be anywhere: it identifies only this node, and protects no stored data. */
static bool key_protects_data(const struct doctor_node *nd, enum key_kind kind)
{
	switch (kind) {
	case KEY_NUMBER:
		return *text_setting(nd, "registration.provider");
	case KEY_PUSH_ADDRESS:
		return *text_setting(nd, "push.apns_key") ||
		       *text_setting(nd, "push.fcm_account") || *text_setting(nd, "push.web_key");
	default:
		return kind == KEY_TOKEN || kind == KEY_LOG;
	}
}

static bool is_below(const char *path, const char *dir)
{
	size_t n = strlen(dir);

	while (n && dir[n - 1] == '/')
		n--;
	return n && !strncmp(path, dir, n) && path[n] == '/';
}

static void check_key_locations(struct doctor *d, struct doctor_node *nd, const char *name)
{
	struct conf *c = xcalloc(1, sizeof *c);
	struct buf found = BUF_INIT;
	struct err ignored;

	conf_set(c, "node.data", text_setting(nd, "node.data"), &ignored);
	conf_set(c, "node.keys", text_setting(nd, "node.keys"), &ignored);
	for (enum key_kind kind = 0; kind < KEY_KINDS; kind++) {
		struct key_file f = key_file_locate(c, kind);

		conf_set(c, f.setting, text_setting(nd, f.setting), &ignored);
		f = key_file_locate(c, kind);
		if (key_protects_data(nd, kind) && is_below(f.path, c->node.data))
			buf_printf(&found, "%s%s", found.len ? ", " : "", f.name);
	}
	if (found.len)
		doctor_report(d, DOCTOR_KEYS_IN_DATA, DOCTOR_WARN, name,
			      "the data directory %s contains %.*s", c->node.data, (int)found.len,
			      (const char *)found.data);
	buf_release(&found);
	free(c);
}

static void check_config(struct doctor *d, struct doctor_node *nd, const char *name)
{
	size_t members = json_array_size(json_object_get(nd->nodes, "nodes"));

	check_key_locations(d, nd, name);
	check_key_permissions(d, nd, name, "tls.key");
	check_key_permissions(d, nd, name, "gateway.tls_key");
	if (members > 1 && !*text_setting(nd, "tls.ca"))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "peer connections are not encrypted because tls.ca is not set");
	/* Without these roles, the port serves only health checks and metrics. */
	if (json_is_true(nested_field(nd->config, "config", "gateway.insecure")) &&
	    (doctor_has_role(nd, "gateway") || doctor_has_role(nd, "media")))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "gateway.insecure is enabled, which is safe only behind a "
			      "TLS proxy");
	if (!uint_setting(nd, "disk.reserve"))
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, name,
			      "disk.reserve is 0, so the process exits if the disk fills up");
}

/* ---- Clocks, CDN uploads and differences between nodes ----------------------------------- */

/* Formats a skew in the largest unit of which it has at least two. Returns `out`. */
static const char *format_skew(char out[32], int64_t ms)
{
	static const struct {
		int64_t ms;
		const char *name;
	} units[] = { { 86400000, "days" }, { 3600000, "h" }, { 60000, "min" }, { 1000, "s" } };
	size_t i = 0;

	while (i + 1 < sizeof units / sizeof units[0] && imaxabs(ms / units[i].ms) < 2)
		i++;
	snprintf(out, 32, "%+.1f %s", (double)ms / (double)units[i].ms, units[i].name);
	return out;
}

/* A node without peers cannot verify its clock, which is then not the fault. */
static void check_clock(struct doctor *d, struct doctor_node *nd, const char *name, bool cut_off)
{
	const json_t *clock = json_object_get(nd->status, "clock");
	int64_t skew = json_integer_value(json_object_get(clock, "skew_ms"));
	const char *baseline = "the cluster time";
	char text[32];

	if (!cut_off && json_is_true(json_object_get(clock, "suspended")))
		doctor_report(d, DOCTOR_EXPIRY, DOCTOR_WARN, name, "%s (skew %s)",
			      ctl_string(clock, "reason"), format_skew(text, skew));
	else if (!cut_off && !strcmp(ctl_string(clock, "source"), "no-majority"))
		doctor_report(d, DOCTOR_CLOCK, DOCTOR_WARN, name,
			      "no majority of the nodes currently agrees on the time");
	if (strcmp(ctl_string(clock, "source"), "majority") || imaxabs(skew) <= CLOCK_WARN_MS) {
		skew = nd->skew_ms;
		baseline = "this machine's clock";
	}
	if (imaxabs(skew) > CLOCK_WARN_MS)
		doctor_report(d, DOCTOR_CLOCK,
			      imaxabs(skew) > CLOCK_ERROR_MS ? DOCTOR_ERROR : DOCTOR_WARN, name,
			      "%s from %s", format_skew(text, skew), baseline);
}

static void check_origin(struct doctor *d, const struct doctor_node *nd, const char *name)
{
	const json_t *o = json_object_get(nd->media, "origin");
	uint64_t stuck = ctl_uint(o, "stuck"), lag_s = ctl_uint(o, "lag_ms") / 1000;

	if (stuck)
		doctor_report(d, DOCTOR_ORIGIN, DOCTOR_WARN, name,
			      "%" PRIu64 " objects could not be uploaded and need a manual retry",
			      stuck);
	if (json_is_true(json_object_get(o, "backing_off")) || lag_s > ORIGIN_WARN_S)
		doctor_report(d, DOCTOR_ORIGIN, DOCTOR_WARN, name,
			      "%" PRIu64 " objects are queued, %" PRIu64 " s behind%s%s",
			      ctl_uint(o, "to_upload"), lag_s, *ctl_string(o, "reason") ? ": " : "",
			      ctl_string(o, "reason"));
}

static void check_nodes_agree(struct doctor *d)
{
	static const char *const shared_settings[] = {
		"raft.election_timeout", "raft.heartbeat_interval", "node.cluster",
		"shards.count",		 "placement.replicas",	    "placement.automatic"
	};
	const struct doctor_node *first = NULL;
	char name[24];
	unsigned i;

	FOR_EACH_REACHABLE(d, nd) {
		if (!first) {
			first = nd;
			continue;
		}
		if (strcmp(ctl_string(nd->status, "version"),
			   ctl_string(first->status, "version")) != 0)
			doctor_report(d, DOCTOR_VERSION, DOCTOR_WARN, doctor_node_name(nd, name),
				      "runs version %s, but node %" PRIu64 " runs %s",
				      ctl_string(nd->status, "version"),
				      ctl_uint(first->status, "id"),
				      ctl_string(first->status, "version"));
		for (i = 0; i < sizeof shared_settings / sizeof shared_settings[0]; i++)
			if (!json_equal(nested_field(nd->config, "config", shared_settings[i]),
					nested_field(first->config, "config", shared_settings[i])))
				doctor_report(d, DOCTOR_CONFIG, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "%s differs from its value on node %" PRIu64,
					      shared_settings[i], ctl_uint(first->status, "id"));
	}
}

static void check_wrong_keys(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const json_t *key = json_object_get(nd->status, "wrong_key");

		if (key)
			doctor_report(d, DOCTOR_WRONG_KEY, DOCTOR_ERROR, doctor_node_name(nd, name),
				      "%s, with the ID %s, is not the key that this cluster uses",
				      ctl_string(key, "file"), ctl_string(key, "key_id"));
	}
}

/* Compares each key with that of the first node that has it. */
static void check_keys_agree(struct doctor *d)
{
	char name[24];

	FOR_EACH_REACHABLE(d, nd) {
		const char *file;
		json_t *fingerprint;

		json_object_foreach(json_object_get(nd->certs, "keys"), file, fingerprint) {
			const struct doctor_node *first = d->node;

			while (!nested_field(first->certs, "keys", file))
				first++;
			if (!json_equal(fingerprint, nested_field(first->certs, "keys", file)))
				doctor_report(d, DOCTOR_KEYS_DIFFER, DOCTOR_ERROR,
					      doctor_node_name(nd, name),
					      "%s differs from that of node %" PRIu64, file,
					      ctl_uint(first->status, "id"));
		}
	}
}

/* Returns the fingerprint of `file` on the first node that has it, or else on the first worker, and
 * sets *owner to the name of that process. */
static const json_t *first_fingerprint(struct doctor *d, json_t *workers, const char *file,
				       const char **owner, char name[24])
{
	json_t *w;
	size_t i;

	FOR_EACH_REACHABLE(d, nd) {
		*owner = doctor_node_name(nd, name);
		if (nested_field(nd->certs, "keys", file))
			return nested_field(nd->certs, "keys", file);
	}
	json_array_foreach(workers, i, w) {
		*owner = ctl_string(w, "name");
		if (nested_field(w, "keys", file))
			return nested_field(w, "keys", file);
	}
	return NULL;
}

static void check_worker_keys(struct doctor *d, json_t *workers, json_t *w)
{
	const char *file, *owner = "";
	json_t *fingerprint;
	char name[24];

	json_object_foreach(json_object_get(w, "keys"), file, fingerprint)
		if (!json_equal(fingerprint, first_fingerprint(d, workers, file, &owner, name)))
			doctor_report(d, DOCTOR_KEYS_DIFFER, DOCTOR_ERROR, ctl_string(w, "name"),
				      "%s differs from that of %s", file, owner);
}

/* Every node lists the same workers, so the first one is enough. */
static void check_workers(struct doctor *d)
{
	FOR_EACH_REACHABLE(d, nd) {
		const char *version = ctl_string(nd->status, "version");
		json_t *workers = json_object_get(nd->workers, "workers"), *w;
		size_t i;

		json_array_foreach(workers, i, w) {
			check_worker_keys(d, workers, w);
			if (strcmp(ctl_string(w, "version"), version) != 0)
				doctor_report(d, DOCTOR_VERSION, DOCTOR_WARN, ctl_string(w, "name"),
					      "the worker runs version %s, but node %" PRIu64
					      " runs %s",
					      ctl_string(w, "version"), ctl_uint(nd->status, "id"),
					      version);
		}
		return;
	}
}

/* Returns the seconds since the Unix time in a metric, or UINT64_MAX if the metric is 0. */
static uint64_t metric_age_s(const struct doctor_node *nd, const char *name)
{
	uint64_t then_s = nested_uint(nd->stats, "stats", name);
	uint64_t now_s = ctl_uint(nd->status, "now_ms") / 1000;

	return then_s ? now_s - min_u64(now_s, then_s) : UINT64_MAX;
}

/* The backup reports to every node that it can reach, so the latest report counts. */
static void check_backup(struct doctor *d)
{
	uint64_t age_s = UINT64_MAX, snapshot_age_s = UINT64_MAX, uptime_s = 0;
	bool expected = false;

	FOR_EACH_REACHABLE(d, nd) {
		expected |= *text_setting(nd, "backup.location") != 0;
		age_s = min_u64(age_s, metric_age_s(nd, "backup_complete_seconds"));
		snapshot_age_s = min_u64(snapshot_age_s,
					 metric_age_s(nd, "backup_snapshot_seconds"));
		uptime_s = max_u64(uptime_s, ctl_uint(nd->status, "uptime_s"));
	}
	if (!expected && age_s <= BACKUP_WARN_S)
		doctor_report(d, DOCTOR_CONFIG, DOCTOR_WARN, "cluster",
			      "a continuous backup is running, but backup.location is not set, so "
			      "nothing would report its failure");
	else if (expected && age_s == UINT64_MAX && uptime_s > BACKUP_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "no continuous backup has reported since the nodes started, "
			      "or it has found its destination damaged");
	else if (expected && age_s != UINT64_MAX && age_s > BACKUP_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "the continuous backup is %" PRIu64 " s behind", age_s);
	else if (expected && age_s != UINT64_MAX && snapshot_age_s > BACKUP_SNAPSHOT_WARN_S)
		doctor_report(d, DOCTOR_BACKUP, DOCTOR_WARN, "cluster",
			      "the snapshots of the continuous backup are %" PRIu64 " hours old",
			      snapshot_age_s / 3600);
}

void doctor_run_checks(struct doctor *d)
{
	struct membership members;
	char name[24];

	merge_membership(d, &members);
	check_restores_agree(d);
	check_nodes(d, &members);
	check_partitions(d, &members);
	check_health(d, &members);
	check_rejected_disks(d);
	check_reversions(d);
	check_recovered(d);
	check_leaders(d);
	check_corruption(d, &members);
	check_replica_lag(d, &members);
	check_disks(d);
	FOR_EACH_REACHABLE(d, nd) {
		doctor_node_name(nd, name);
		check_journal(d, nd, name);
		check_clock(d, nd, name,
			    members.n_members > 1 && !members.connected[node_id_of(nd)]);
		check_cert(d, nd, name, "peer_expires", "peer");
		check_cert(d, nd, name, "gateway_expires", "gateway");
		check_limits(d, nd, name);
		check_config(d, nd, name);
		check_origin(d, nd, name);
	}
	check_nodes_agree(d);
	check_wrong_keys(d);
	check_keys_agree(d);
	check_workers(d);
	check_leader_balance(d, &members);
	doctor_check_placement(d, members.n_members);
	check_backup(d);
	doctor_check_push(d);
	doctor_check_media(d);
	doctor_check_audit(d);
}
